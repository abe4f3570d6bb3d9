//! Detects a data directory on a container's writable layer, which is deleted with the container.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use mcpp::base::self_container;

/// Returns a warning if the data directory is on the writable layer.
pub(super) fn warning(data_dir: &Path) -> Option<String> {
    if !self_container::has_engine_mark() {
        return None;
    }
    // A directory that does not exist yet will be on its nearest ancestor's device.
    let path = std::path::absolute(data_dir).ok()?;
    let existing = path.ancestors().find_map(|dir| fs::metadata(dir).ok())?;
    let root = fs::metadata("/").ok()?;
    (existing.dev() == root.dev()).then(|| {
        format!(
            "the data directory {} is on this container's writable layer: positions, spool and dead letters are lost when the \
             container is replaced; mount a volume there",
            data_dir.display()
        )
    })
}
