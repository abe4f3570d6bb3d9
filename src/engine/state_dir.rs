//! The subdirectory of the data directory that holds a pipeline's positions, spools and dead letters.
//!
//! * It depends only on the pipeline's name, not on other pipelines or the location of its file.
//! * It has mode 0700, because it contains events, positions, and the URLs and headers of spooled requests.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::checkpoint::data_dir::{DataDirError, check_version, create_private_dir, is_running};
use crate::output::delivery::spool::Spool;

use super::StartError;

/// Prepares the directory of a pipeline that is about to run, together with the pipelines `siblings`.
///
/// # Errors
///
/// As [`pipeline_dir`].
pub fn claim_pipeline_dir(dir: &Path, pipeline: &str, siblings: &[&str]) -> Result<PathBuf, StartError> {
    let home = pipeline_dir(dir, pipeline)?;
    for path in [dir, &home] {
        let failed = |cause| DataDirError::Io { path: path.display().to_string(), cause };
        create_private_dir(path).map_err(failed)?;
    }
    // The first release created it with mode 0755.
    make_private(dir, &home);
    if !has_checkpoint(&home, pipeline) {
        warn_if_renamed(dir, pipeline, siblings);
    }
    Ok(home)
}

/// Removes other users' access to a subdirectory that mcpp created. The data directory itself and mounted volumes keep
/// their mode, because they may belong to another user.
fn make_private(dir: &Path, folder: &Path) {
    let (Ok(parent), Ok(found)) = (fs::metadata(dir), fs::metadata(folder)) else { return };
    let mode = found.mode() & 0o7777;
    if mode & 0o077 == 0 {
        return;
    }
    let private = fs::Permissions::from_mode(mode & !0o077);
    if parent.dev() != found.dev() || fs::set_permissions(folder, private).is_err() {
        tracing::warn!(
            folder = %folder.display(),
            "other users have access to events and positions in this directory (mode {mode:04o}); run `chmod 700` on it as its owner"
        );
    }
}

/// On a pipeline's first run, warns about spooled events of stopped pipelines, in case it is one of them renamed.
fn warn_if_renamed(dir: &Path, pipeline: &str, siblings: &[&str]) {
    for home in subdirs(dir) {
        let Some(other) = home.file_name().and_then(|name| name.to_str()).filter(|name| *name != pipeline)
        else {
            continue;
        };
        let spools = subdirs(&home.join("spool").join(other));
        let left: u64 =
            spools.iter().filter_map(|folder| Spool::inspect(folder).ok()).map(|left| left.events).sum();
        if left > 0 && !siblings.contains(&other) && !is_running(&home, other) {
            tracing::warn!(
                "{left} events are spooled for pipeline `{other}`, which is not running; if `{pipeline}` is its \
                 new name, run it once more under the old one to deliver them"
            );
        }
    }
}

/// The pipeline's directory.
///
/// # Errors
///
/// A checkpoint beside the directory shows that the state has another version's layout.
pub fn pipeline_dir(dir: &Path, pipeline: &str) -> Result<PathBuf, StartError> {
    check_version(dir, pipeline)?;
    Ok(dir.join(pipeline))
}

/// Whether the pipeline's directory contains a checkpoint.
pub fn has_checkpoint(home: &Path, pipeline: &str) -> bool {
    home.join(format!("{pipeline}.checkpoint")).exists()
}

/// The directory of a sink's spool.
pub(super) fn spool_dir(home: &Path, pipeline: &str, sink: &str) -> PathBuf {
    home.join("spool").join(pipeline).join(sink)
}

fn subdirs(dir: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(dir).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
