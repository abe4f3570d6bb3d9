//! The subdirectory of the data directory that holds a pipeline's positions, spools and dead letters.
//!
//! * It has the pipeline's name, which [`state_owner`](super::state_owner) makes unique to a pipeline file.
//! * It has mode 0700, because it contains events, positions, and the URLs and headers of spooled requests.

use std::fs::{self, File};
use std::os::unix::fs::{MetadataExt as _, PermissionsExt as _};
use std::path::{Path, PathBuf};

use crate::pipeline::checkpoint::data_dir::{DataDirError, create_private_dir};
use crate::pipeline::plan::Plan;

use super::{StartError, state_owner};

/// Prepares the directories of pipelines that are about to run, and gives each plan the name of its own.
///
/// # Errors
///
/// A directory cannot be used, or a plan's `name:` is that of another pipeline.
pub fn claim_pipeline_dirs(dir: &Path, plans: &mut [Plan]) -> Result<Vec<PathBuf>, StartError> {
    create_dir(dir)?;
    // Two pipelines that start together must not choose the same name. The checkpoint's lock backs this one up.
    let _claiming = File::open(dir).and_then(|dir| dir.lock().map(|()| dir));

    let mut homes = Vec::new();
    for plan in plans.iter_mut() {
        let name = state_owner::state_name(dir, plan)?;
        let home = dir.join(&name);
        create_dir(&home)?;
        // The first release created it with mode 0755.
        make_private(dir, &home);

        state_owner::record(&home, &name, plan)?;
        plan.name = name;
        homes.push(home);
    }

    for (plan, home) in plans.iter().zip(&homes) {
        state_owner::report_left_states(dir, plan, !has_checkpoint(home, &plan.name), &homes);
    }
    Ok(homes)
}

fn create_dir(path: &Path) -> Result<(), DataDirError> {
    create_private_dir(path).map_err(|cause| DataDirError::Io { path: path.display().to_string(), cause })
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

/// Whether the pipeline's directory contains a checkpoint.
pub fn has_checkpoint(home: &Path, pipeline: &str) -> bool {
    home.join(format!("{pipeline}.checkpoint")).exists()
}

/// The directory of a sink's spool.
pub(super) fn spool_dir(home: &Path, pipeline: &str, sink: &str) -> PathBuf {
    home.join("spool").join(pipeline).join(sink)
}
