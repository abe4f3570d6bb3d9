//! Repeats the files that an earlier run read beyond the saved position, in the same order and with the same ids.
//!
//! A file's seed depends on its inode, which a copy or a compressed file does not have, and a name such as `app.2.log` does
//! not show that the file once was `app.log`. The lane therefore journals the first position in each file of a log.

use std::collections::HashSet;

use super::super::file_owners::parent_key;
use super::super::file_position::{FileId, FilePosition};
use super::super::gaps::Suspicion;
use super::super::resume::{self, PendingFile, StartAt};
use super::{PartitionState, Tail, TailContext};
use crate::pipeline::checkpoint::snapshot::SavedPartition;

/// The first positions in the files that earlier runs began after a saved position, oldest first.
#[derive(Default)]
pub(super) struct BegunFiles(Vec<FilePosition>);

impl BegunFiles {
    pub(super) fn after(position: &FilePosition, saved: &SavedPartition) -> BegunFiles {
        let starts = saved.cuts.iter().filter_map(|record| record.file_start.clone());
        let mut starts: Vec<FilePosition> =
            starts.filter_map(|start| serde_json::from_value(start).ok()).collect();
        // A replay may have journalled a file again.
        let mut seeds = HashSet::new();
        starts.retain(|start| seeds.insert(start.seed));
        if let Some(own) = starts.iter().position(|start| start.seed == position.seed) {
            starts.drain(..=own);
        }
        BegunFiles(starts)
    }

    /// The offset from which a renamed-file partition reads such a file.
    pub(super) fn handover_offset(&self, id: FileId) -> Option<u64> {
        self.0.iter().find(|start| start.inode == id.inode)?.until
    }
}

impl Tail {
    /// Queues the begun files whose names do not show that they belong to the log.
    pub(super) fn queue_begun_files(&mut self, cx: &TailContext<'_>) {
        if self.begun_files.0.is_empty() {
            return;
        }
        let keys = cx.sender.unclaimed().into_iter().filter(|key| parent_key(key) == Some(&*self.target.key));
        let renamed: Vec<FilePosition> =
            keys.filter_map(|key| serde_json::from_value(cx.sender.peek(&key)?).ok()).collect();

        // They follow the saved position, unless that is at the start of the log's present file.
        let is_read_first = |file: &PendingFile| match &file.start {
            StartAt::Position(position) => file.path != *self.target.path || !position.is_before_text(),
            StartAt::Zero | StartAt::End => false,
        };
        let mut next = usize::from(self.files.front().is_some_and(is_read_first));
        for start in &mut self.begun_files.0 {
            let handed_over = renamed.iter().find(|position| position.seed == start.seed);
            let mut located =
                resume::locate(handed_over.unwrap_or(start), &self.target.path, &cx.known_paths);
            let Some(file) = located.files.pop_front().filter(|_| located.exact) else { continue };

            start.inode = file.id.map_or(start.inode, |id| id.inode);
            start.until = handed_over.and_then(|position| position.begun);
            match self.files.iter().position(|queued| queued.id == file.id) {
                Some(at) => next = next.max(at + 1),
                None => {
                    self.files.insert(next, PendingFile { start: StartAt::Zero, ..file });
                    next += 1;
                }
            }
        }
    }

    /// Takes the journalled position of the file that starts with `head`. The files before it are gone.
    pub(super) fn take_begun_file(&mut self, head: &[u8], cx: &TailContext<'_>) -> Option<FilePosition> {
        let BegunFiles(starts) = &mut self.begun_files;
        let Some(at) = starts.iter().position(|start| start.fingerprint.is_prefix_of(head)) else {
            self.report_begun_files(cx);
            return None;
        };

        let start = starts.drain(..=at).next_back();
        if at > 0 {
            self.skip_lost_file(cx);
        }
        start
    }

    /// Reports the files that an earlier run began, if this one has passed their place without finding them.
    pub(super) fn report_begun_files(&mut self, cx: &TailContext<'_>) {
        if !std::mem::take(&mut self.begun_files.0).is_empty() {
            self.skip_lost_file(cx);
        }
    }

    /// A sink that had got further must not take the next file's records for those of the lost one.
    fn skip_lost_file(&mut self, cx: &TailContext<'_>) {
        self.target.report_suspected_gap(Suspicion::Removed, cx.sender.progress());
        match &mut self.partition {
            PartitionState::Open(partition) => drop(partition.sender.skip_gap(cx.clock.unix_now())),
            PartitionState::Unopened(opening) => opening.get_or_insert_default().gap = true,
            PartitionState::Ended => {}
        }
    }
}
