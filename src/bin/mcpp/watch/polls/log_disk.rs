//! Measures the log files of local containers and their file systems.

use std::fs;
use std::io::ErrorKind;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;

use super::EngineState;

/// Updates the log sizes and the disk usage. Without access to a log file, its nearest accessible directory is measured.
pub(super) fn measure(state: &mut EngineState) {
    (state.log_bytes, state.disks) = Default::default();
    for deployment in state.containers.values().map(|known| &known.deployment) {
        let Some(path) = deployment.details.as_ref().and_then(|details| details.log_path.as_ref()) else {
            continue;
        };
        match fs::metadata(path) {
            Ok(file) => state.log_bytes.extend([(deployment.id.clone(), file.len())]),
            Err(error) if error.kind() == ErrorKind::PermissionDenied => {}
            // The engine's files are in another mount namespace or a virtual machine.
            Err(_) => continue,
        }
        state.disks.extend(usage(Path::new(path)));
    }
}

/// Returns the mount point of a path, and the figures of its file system.
pub fn file_system(path: &Path) -> Option<(String, rustix::fs::StatVfs)> {
    let mut accessible =
        path.ancestors().filter_map(|dir| Some((dir, fs::metadata(dir).ok()?.dev()))).peekable();
    let (_, device) = *accessible.peek()?;
    let (mount, _) = accessible.take_while(|(_, other)| *other == device).last()?;
    Some((mount.display().to_string(), rustix::fs::statvfs(mount).ok()?))
}

/// Returns the mount point of a path and its usage in percent, as `df` computes it.
fn usage(path: &Path) -> Option<(String, f64)> {
    let (mount, blocks) = file_system(path)?;
    let used = blocks.f_blocks.saturating_sub(blocks.f_bfree) as f64;
    (used > 0.0).then(|| (mount, 100.0 * used / (used + blocks.f_bavail as f64)))
}
