//! Finds and reads pipeline files and alerts files.

use std::path::{Path, PathBuf};

use crate::base::config::source_files::read_text;
use crate::base::sorting::SharedSort as _;

/// A pipeline file's text.
#[derive(Clone, Debug)]
pub struct PipelineText {
    /// Its name in messages.
    pub name: String,
    /// The base directory for relative paths.
    pub folder: PathBuf,
    /// The file's contents.
    pub text: String,
}

/// Why a pipeline file could not be read.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// No file was given and no default file exists.
    #[error("no pipeline file: neither mcpp.yaml nor /etc/mcpp/*.yaml exists")]
    NotFound,
    /// A file cannot be read.
    #[error("cannot read {path}")]
    Unreadable {
        /// The file's path.
        path: String,
        /// The I/O error.
        #[source]
        cause: std::io::Error,
    },
}

/// Returns the default pipeline files: `./mcpp.yaml`, else `/etc/mcpp/*.yaml` sorted by name.
pub fn default_files() -> Vec<PathBuf> {
    let here = PathBuf::from("mcpp.yaml");
    if here.is_file() {
        return vec![here];
    }
    yaml_files(Path::new("/etc/mcpp"))
}

/// Returns the YAML files in a directory, sorted by name.
pub fn yaml_files(dir: &Path) -> Vec<PathBuf> {
    let Ok(entries) = std::fs::read_dir(dir) else { return Vec::new() };
    let mut found: Vec<PathBuf> = entries.flatten().map(|entry| entry.path()).collect();
    found.retain(|path| path.extension().is_some_and(|ending| ending == "yaml" || ending == "yml"));
    found.shared_sort();
    found
}

/// Reads pipeline files, or the [`default_files`] if `paths` is empty. `-` is standard input.
pub fn read_files(paths: &[PathBuf]) -> Result<Vec<PipelineText>, LoadError> {
    let found;
    let paths = if paths.is_empty() {
        found = default_files();
        found.as_slice()
    } else {
        paths
    };
    if paths.is_empty() {
        return Err(LoadError::NotFound);
    }
    paths.iter().map(|path| read_file(path)).collect()
}

/// Reads one file. `-` is standard input.
pub fn read_file(path: &Path) -> Result<PipelineText, LoadError> {
    let failed = |cause| LoadError::Unreadable { path: path.display().to_string(), cause };
    let text = match path.as_os_str() == "-" {
        true => read_text(std::io::stdin().lock()).map_err(failed)?,
        false => std::fs::File::open(path).and_then(read_text).map_err(failed)?,
    };
    let folder = path.parent().unwrap_or(Path::new("")).to_owned();
    Ok(PipelineText { name: path.display().to_string(), folder, text })
}
