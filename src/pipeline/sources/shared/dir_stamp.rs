//! Detects changes to a directory's entries without listing it.

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use crate::base::event::{Nanos, SECOND, unix_now};

/// Changes within this time may get the same timestamp: two ticks of the slowest kernel clock.
const RESOLUTION: Nanos = SECOND / 50;

/// A directory's identity and change time. Read it before the listing that it stands for.
#[derive(Clone, Copy, Debug)]
pub(crate) struct DirStamp {
    /// Inode and change time; `None` if the directory is missing.
    version: Option<(u64, Nanos)>,
    read_at: Nanos,
}

impl DirStamp {
    pub(crate) fn read(dir: &Path) -> DirStamp {
        let read_at = unix_now();
        let version = fs::metadata(dir)
            .ok()
            .map(|m| (m.ino(), m.ctime().saturating_mul(SECOND).saturating_add(m.ctime_nsec())));
        DirStamp { version, read_at }
    }

    /// Whether the directory was there.
    pub(crate) fn exists(&self) -> bool {
        self.version.is_some()
    }

    /// Whether the directory had been unchanged for `time` when the stamp was read.
    pub(crate) fn was_quiet_for(&self, time: Nanos) -> bool {
        self.version.is_none_or(|(_, changed)| {
            // Some file systems store only even seconds.
            let slack = if changed % SECOND == 0 { 2 * SECOND } else { 0 };
            self.read_at.saturating_sub(changed) > time + slack
        })
    }

    /// Whether no entry was added, removed or renamed since the stamp was read.
    pub(crate) fn is_current(&self, dir: &Path) -> bool {
        self.was_quiet_for(RESOLUTION) && DirStamp::read(dir).version == self.version
    }

    /// Waits until the directory's last change is distinguishable from the next.
    #[cfg(test)]
    pub(crate) fn wait_until_reliable(dir: &Path) {
        while !DirStamp::read(dir).was_quiet_for(RESOLUTION) {
            std::thread::sleep(std::time::Duration::from_millis(5));
        }
    }
}
