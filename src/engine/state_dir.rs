//! The subdirectory of the data directory that holds a pipeline's positions, spools and dead letters.
//!
//! * It depends only on the pipeline's name, not on other pipelines or the location of its file.
//! * State in an older layout is migrated on first access.
//! * It has mode 0700, because it contains events, positions, and the URLs and headers of spooled requests.

use std::fs;
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::checkpoint::data_dir::migrate_v1::{self, Older};
use crate::checkpoint::data_dir::{DataDirError, create_folder, is_running};
use crate::output::dead_letter::files;
use crate::output::delivery::spool::Spool;

use super::StartError;

/// Prepares the directory of a pipeline that is about to run. Afterwards older mcpp versions refuse to run the pipeline
/// with this data directory.
///
/// # Errors
///
/// As [`pipeline_dir`].
pub fn claim_home(dir: &Path, pipeline: &str) -> Result<PathBuf, StartError> {
    let home = home(dir, pipeline)?;
    for folder in [dir, &home] {
        let failed = |cause| DataDirError::Io { path: folder.display().to_string(), cause };
        create_folder(folder).map_err(failed)?;
    }
    // Older versions created directories with mode 0755, and shared `spool` and `dead-letters` between pipelines.
    for folder in [home.clone(), dir.join("spool"), dir.join("dead-letters")] {
        make_private(dir, &folder);
    }
    migrate_v1::mark(dir, pipeline)?;
    if !has_positions(&home, pipeline) {
        tell_of_others(dir, pipeline);
    }
    Ok(home)
}

/// Removes other users' access to a subdirectory that mcpp created. The data directory itself and mounted volumes keep
/// their mode, because they may belong to another user.
fn make_private(dir: &Path, folder: &Path) {
    let (Ok(above), Ok(found)) = (fs::metadata(dir), fs::metadata(folder)) else { return };
    let mode = found.mode() & 0o7777;
    if mode & 0o077 == 0 {
        return;
    }
    let own = fs::Permissions::from_mode(mode & !0o077);
    if above.dev() != found.dev() || fs::set_permissions(folder, own).is_err() {
        tracing::warn!(
            folder = %folder.display(),
            "other users have access to events and positions in this directory (mode {mode:04o}); run `chmod 700` on it as its owner"
        );
    }
}

/// On a pipeline's first run, warns about spooled events of stopped pipelines, in case it is one of them renamed.
fn tell_of_others(dir: &Path, pipeline: &str) {
    for home in folders(dir) {
        let Some(other) = home.file_name().and_then(|name| name.to_str()).filter(|name| *name != pipeline)
        else {
            continue;
        };
        let spools = folders(&home.join("spool").join(other));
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
pub fn home(dir: &Path, pipeline: &str) -> Result<PathBuf, StartError> {
    let home = dir.join(pipeline);
    if let Some(older) = Older::find(dir, &home, pipeline)? {
        let spools = dir.join("spool").join(pipeline);
        for folder in folders(&spools) {
            let name = folder.file_name().unwrap_or_default().to_string_lossy().into_owned();
            let taken = Spool::take_over(&spool(&home, pipeline, &name), &folder);
            taken.map_err(|cause| StartError::Spool { name, cause })?;
        }
        // Remove the old directories if they are empty; other pipelines may still use them.
        drop(fs::remove_dir(&spools).and_then(|()| fs::remove_dir(dir.join("spool"))));
        let letters = dir.join("dead-letters");
        if older.was_alone()? {
            let failed = |cause| DataDirError::Io { path: letters.display().to_string(), cause };
            files::take_over(&home.join("dead-letters"), &letters).map_err(failed)?;
        } else if files::sinks(&letters).is_ok_and(|sinks| !sinks.is_empty()) {
            tracing::warn!(folder = %letters.display(), "this directory has dead letters of several pipelines; move each file to its pipeline's directory");
        }
        older.take_positions()?;
    }
    Ok(home)
}

/// Whether the pipeline's directory contains a checkpoint.
pub fn has_positions(home: &Path, pipeline: &str) -> bool {
    home.join(format!("{pipeline}.checkpoint")).exists()
}

/// The directory of a sink's spool.
pub(super) fn spool(home: &Path, pipeline: &str, sink: &str) -> PathBuf {
    home.join("spool").join(pipeline).join(sink)
}

fn folders(folder: &Path) -> Vec<PathBuf> {
    let entries = fs::read_dir(folder).into_iter().flatten().flatten();
    entries.map(|entry| entry.path()).filter(|path| path.is_dir()).collect()
}
