//! Tells a run that the last one was killed while it received input that no sender repeats.

use std::fs::{self, File};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use super::opening::RunInput;
use crate::pipeline::sources::{forward, stdin, syslog};

/// A file that exists from the start of a run to its orderly end.
pub(super) struct KillMarker(PathBuf);

impl KillMarker {
    /// Warns if the last run has left its marker, and sets this run's. The directory must be locked.
    pub(super) fn set(home: &Path, input: &RunInput) -> Option<KillMarker> {
        let kinds = [stdin::KIND.name, syslog::KIND.name, forward::KIND.name];
        let (source, _) = input.sources.iter().find(|(source, _)| kinds.contains(&source.kind))?;

        let path = home.join("receiving");
        if path.exists() {
            tracing::warn!(
                "possible gap: the last run was killed, so the last events of the source {} are lost, unless their sender waited for an ack",
                source.name
            );
        }
        // The checkpoint reports a directory that cannot be written.
        File::options().create(true).append(true).mode(0o600).open(&path).ok().map(|_| KillMarker(path))
    }
}

impl Drop for KillMarker {
    fn drop(&mut self) {
        if !std::thread::panicking() {
            drop(fs::remove_file(&self.0));
        }
    }
}
