//! The subdirectory of the data directory that holds a pipeline's positions, spools and dead letters.
//!
//! * It depends only on the pipeline's name, not on other pipelines or the location of its file.
//! * State in an older layout is migrated on first access.
//! * It has mode 0700, because it contains events, positions, and the URLs and headers of spooled requests.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::checkpoint::data_dir::migrate_v1::{self, Older};
use crate::checkpoint::data_dir::{DataDirError, create_private_dir, is_running};
use crate::output::dead_letter::files;
use crate::output::delivery::spool::Spool;

use super::StartError;

/// Prepares the directory of a pipeline that is about to run. Afterwards older mcpp versions refuse to run the pipeline
/// with this data directory.
///
/// # Errors
///
/// As [`pipeline_dir`].
pub fn claim_pipeline_dir(dir: &Path, pipeline: &str) -> Result<PathBuf, StartError> {
    let home = pipeline_dir(dir, pipeline)?;
    for path in [dir, &home] {
        let failed = |cause| DataDirError::Io { path: path.display().to_string(), cause };
        create_private_dir(path).map_err(failed)?;
    }
    // Older versions created directories with mode 0755, and shared `spool` and `dead-letters` between pipelines.
    for path in [home.clone(), dir.join("spool"), dir.join("dead-letters")] {
        make_private(dir, &path);
    }
    migrate_v1::mark(dir, pipeline)?;
    if !has_checkpoint(&home, pipeline) {
        warn_if_renamed(dir, pipeline);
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
fn warn_if_renamed(dir: &Path, pipeline: &str) {
    for home in subdirs(dir) {
        let Some(other) = home.file_name().and_then(|name| name.to_str()).filter(|name| *name != pipeline)
        else {
            continue;
        };
        let spools = subdirs(&home.join("spool").join(other));
        let left: u64 =
            spools.iter().filter_map(|folder| Spool::inspect(folder).ok()).map(|left| left.events).sum();
        if left > 0 && !is_running(&home, other) {
            tracing::warn!(
                "{left} events are spooled for pipeline `{other}`, which is not running; if `{pipeline}` is its \
                 new name, run it once more under the old one to deliver them"
            );
        }
    }
}

/// The pipeline's directory. Migrates state from an older layout into it.
///
/// # Errors
///
/// The data directory cannot be used, or another process has locked the state to migrate.
pub fn pipeline_dir(dir: &Path, pipeline: &str) -> Result<PathBuf, StartError> {
    let home = dir.join(pipeline);
    if let Some(older) = Older::find(dir, &home, pipeline)? {
        let spools = dir.join("spool").join(pipeline);
        for old_spool in subdirs(&spools) {
            let name = old_spool.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let migrated = Spool::take_over(&spool_dir(&home, pipeline, &name), &old_spool);
            migrated.map_err(|cause| StartError::Spool { name, cause })?;
        }
        // Remove the old directories if they are empty; other pipelines may still use them.
        drop(fs::remove_dir(&spools).and_then(|()| fs::remove_dir(dir.join("spool"))));
        let letters = dir.join("dead-letters");
        if older.was_alone()? {
            let failed = |cause| DataDirError::Io { path: letters.display().to_string(), cause };
            files::import_from(&home.join("dead-letters"), &letters).map_err(failed)?;
        } else if files::sinks(&letters).is_ok_and(|sinks| !sinks.is_empty()) {
            tracing::warn!(folder = %letters.display(), "this directory has dead letters of several pipelines; move each file to its pipeline's directory");
        }
        older.take_positions()?;
    }
    Ok(home)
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
