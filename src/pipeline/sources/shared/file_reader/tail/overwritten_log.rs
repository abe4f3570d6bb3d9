//! Decides whether text was lost at the rotations of a Podman log.
//!
//! Podman's log writer, conmon, keeps no rotated file. It closes the full one, creates an empty one and renames that over it.
//!
//! * An open file is still read to its end, so only whole files after it can be lost.
//! * The rename is the last change of the old inode. Its direct successor was created before that, and any later file after it.
//!
//! A file that was filled, synced and replaced within one tick of the file system's clock goes unnoticed.

use std::collections::VecDeque;
use std::os::unix::fs::MetadataExt;

use super::super::file_position::created;
use super::super::gaps::{Gap, Suspicion, first_time};
use super::super::open_file::{OpenFile, change_times};
use super::super::resume::{MTIME_SLACK, PendingFile, StartAt};
use super::{Tail, TailContext};
use crate::base::event::{NO_TIME, Nanos};
use crate::pipeline::sources::shared::decode::Framing;

/// How a file relates to an earlier one at the same path.
#[derive(Debug, PartialEq, Eq)]
enum Succession {
    Direct,
    /// At least one file was at the path between them.
    Later,
    Unknown,
}

impl Succession {
    /// Compares the time at which the earlier file was replaced with the file's creation and its first record.
    fn classify(replaced_at: Nanos, created_at: Option<Nanos>, first_record: Nanos) -> Succession {
        match created_at {
            Some(created_at) if created_at > replaced_at => Succession::Later,
            Some(_) => Succession::Direct,
            // conmon dates a line before it finds that the line needs a new file.
            None if first_record != NO_TIME && first_record <= replaced_at.saturating_add(MTIME_SLACK) => {
                Succession::Direct
            }
            None => Succession::Unknown,
        }
    }
}

impl Tail {
    /// Whether conmon writes the log. Podman is the only container engine whose API names a file in the CRI format.
    fn is_podman_log(&self) -> bool {
        self.format == Some(Framing::Cri)
            && self.target.container.is_some()
            && (self.target.tracks_streams || self.target.path.ends_with("ctr.log"))
    }

    /// The time at which conmon renamed another file over this one, if it has.
    pub(super) fn overwritten_at(&self, open: &OpenFile) -> Option<Nanos> {
        if !self.is_podman_log() {
            return None;
        }

        let metadata = open.file.metadata().ok()?;
        if metadata.nlink() > 0 || open.file.was_rotated_and_removed() {
            return None;
        }

        let [_, changed] = change_times(&metadata);
        Some(changed)
    }

    /// Reports the files that were at the path between an overwritten one and `next`.
    pub(super) fn report_overwritten_files(&mut self, next: &OpenFile, cx: &TailContext<'_>) {
        let Some(replaced_at) = self.rotation.overwritten_at.take() else { return };
        let created_at = next.file.metadata().ok().and_then(|metadata| created(&metadata)?.try_into().ok());

        match Succession::classify(replaced_at, created_at, first_time(&next.path)) {
            Succession::Direct => {}
            Succession::Later => {
                let read = self.position.as_ref().and_then(|position| position.streams.as_deref());
                let available = VecDeque::from([PendingFile::new(&next.path, StartAt::Zero)]);
                self.target.report_gap(Gap::new(0, read, &available), 0, cx.sender.progress());
            }
            Succession::Unknown => {
                self.target.report_suspected_gap(Suspicion::Replaced, cx.sender.progress())
            }
        }
    }

    /// Reports a file that was overwritten while the reader had closed it, because it may have grown before that.
    pub(super) fn report_overwritten_while_closed(&self, cx: &TailContext<'_>) {
        if self.is_podman_log() && !self.has_files() && self.target.path.exists() {
            self.target.report_suspected_gap(Suspicion::Replaced, cx.sender.progress());
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::SECOND;

    #[test]
    fn only_a_later_creation_time_confirms_a_loss() {
        let replaced_at = 100 * SECOND;
        for (created_at, first_record, expected) in [
            (Some(replaced_at - 1), NO_TIME, Succession::Direct),
            (Some(replaced_at), replaced_at + SECOND, Succession::Direct),
            (Some(replaced_at + 1), replaced_at, Succession::Later),
            (None, replaced_at + 1, Succession::Direct),
            (None, replaced_at + SECOND, Succession::Unknown),
            (None, NO_TIME, Succession::Unknown),
        ] {
            let found = Succession::classify(replaced_at, created_at, first_record);
            assert_eq!(found, expected, "{created_at:?}, {first_record}");
        }
    }
}
