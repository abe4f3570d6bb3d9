//! Moves a new tail past the part of its backlog that the run does not need.

use super::super::file_position::{FINGERPRINT_LEN, Fingerprint};
use super::super::joined_log::JoinedLog;
use super::super::resume::{PendingFile, StartAt};
use super::super::start_search::StartSearch;
use super::super::unwritten_zeros;
use super::{PartitionState, Tail, TailContext};
use crate::input::backlog_limit::SKIPPED_RECORDS;

impl Tail {
    /// Applies the run's backlog limit before the first file is opened. Returns `None` if nothing is skipped.
    pub(super) fn skip_backlog(&mut self, cx: &TailContext<'_>) -> Option<()> {
        let is_unread = |file: &PendingFile| matches!(file.start, StartAt::Zero);
        let limit =
            cx.sender.backlog_limit().filter(|_| self.position.is_none() && self.state.open().is_none())?;
        let listed = self.files.iter().map(|file| (file.path.clone(), file.id.filter(|_| is_unread(file))));
        let log = JoinedLog::new(listed, cx.max_len, limit.shutdown.clone())?;
        let search = StartSearch::new(&log, &limit, cx.max_len)?;
        let start = search.find(self.target.container.is_some())?;
        let (mut file, index, offset) = log.open_at(start)?;
        let head = unwritten_zeros::head(&mut file, FINGERPRINT_LEN).ok()?;

        let PendingFile { path, id, .. } = &self.files[index];
        let first = PendingFile { id: *id, ..PendingFile::new(path, StartAt::Zero) };
        let mut position = self.open_file(&first, cx).ok()?.position;
        (position.offset, position.at) = (offset, cx.clock.unix_now());
        position.fingerprint = Fingerprint::from_head(&head);
        self.start_within(&mut position, search.format, &head, cx);
        self.partition = PartitionState::resuming(None, SKIPPED_RECORDS, false);
        self.files[index].start = StartAt::Position(Box::new(position));
        self.files.drain(..index);
        tracing::debug!(partition = %self.target.name, size = start, "skipping the start of the log");
        Some(())
    }
}
