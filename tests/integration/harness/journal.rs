//! Journal files, written by systemd's own program.

use std::path::{Path, PathBuf};
use std::process::Command;

use super::peers::succeed;
use super::write_file;

/// A directory of journal files.
pub struct Journal {
    /// The directory.
    pub path: PathBuf,
    last_time: i64,
}

impl Journal {
    /// An empty journal below `dir`.
    pub fn new(dir: &Path) -> Journal {
        std::fs::create_dir(dir.join("journal")).unwrap();
        Journal { path: dir.join("journal"), last_time: 0 }
    }

    /// Appends entries, whose fields are separated by `|`.
    pub fn write(&mut self, entries: impl IntoIterator<Item = impl AsRef<str>>) {
        let mut export = String::new();
        self.last_time = self.last_time.max(chrono::Utc::now().timestamp_micros());
        for entry in entries {
            self.last_time += 1;
            export += &format!(
                "__REALTIME_TIMESTAMP={0}\n__MONOTONIC_TIMESTAMP={0}\n_BOOT_ID={1:032}\n",
                self.last_time, 1
            );
            export += &format!("{}\n\n", entry.as_ref().replace('|', "\n"));
        }

        let input = write_file(self.path.parent().unwrap(), "export", export);
        succeed(
            Command::new("/lib/systemd/systemd-journal-remote").arg("--output").arg(self.file()).arg(input),
        );
    }

    /// The current file.
    pub fn file(&self) -> PathBuf {
        self.path.join("remote.journal")
    }
}
