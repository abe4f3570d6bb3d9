//! Locates the data directory and the pipelines' directories in it.

use std::path::{Path, PathBuf};

use crate::base::sorting::SharedSort as _;

/// Returns the given data directory, or the default one.
pub fn data_dir(named: Option<&Path>) -> Option<PathBuf> {
    let default = || default_data_dir(|name| std::env::var_os(name).map(PathBuf::from));
    named.map(Path::to_owned).or_else(default)
}

/// Lists the pipeline directories in a data directory, with their names.
pub fn pipeline_dirs(dir: &Path) -> Vec<(String, PathBuf)> {
    let entries = std::fs::read_dir(dir).into_iter().flatten().flatten().map(|entry| entry.path());
    let mut all: Vec<_> = entries
        .filter(|path| path.is_dir())
        .filter_map(|path| Some((path.file_name()?.to_string_lossy().into_owned(), path)))
        .collect();
    all.shared_sort();
    all
}

/// Returns `/var/lib/mcpp` for root, else `mcpp` in the XDG state directory.
fn default_data_dir(env: impl Fn(&str) -> Option<PathBuf>) -> Option<PathBuf> {
    // Only root can write there.
    let system = Path::new("/var/lib");
    if rustix::process::geteuid().is_root() {
        return Some(system.join("mcpp"));
    }
    let state = env("XDG_STATE_HOME").filter(|p| p.is_absolute());
    Some(state.or_else(|| Some(env("HOME")?.join(".local/state")))?.join("mcpp"))
}
