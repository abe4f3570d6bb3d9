//! Finds out how far a tail is from the end of its log when the run stops.

use std::collections::VecDeque;
use std::{fs, io};

use super::super::file_position::FileId;
use super::super::resume::{self, PendingFile, StartAt};
use super::super::text_file::TextFile;
use super::{Tail, TailContext};
use crate::base::event::Nanos;
use crate::pipeline::sources::shared::last_read::UnreadText;

const READ_BYTES: usize = 256 * 1024;

impl Tail {
    /// Whether a read since `time` has taken all that the log's newest file had then.
    pub(in super::super) fn has_reached_end_since(&self, time: Nanos) -> bool {
        let Some(open) = self.state.open() else { return false };
        open.position.at >= time
            && open.position.offset >= open.position.size
            && !open.file.needs_decoding()
            && (self.is_renamed() || FileId::from_path(&self.target.path) == Some(open.id))
    }

    /// Whether the log has newer text, which the tail reads after a grace period.
    pub(in super::super) fn waits_to_switch(&self) -> bool {
        self.rotation.replaced_since.is_some()
            || self.state.open().is_some_and(|open| open.file.is_unsettled())
            || self.overwritten.as_ref().is_some_and(|overwritten| overwritten.since.is_some())
    }

    /// Keeps the stop from ending the partition's held records.
    pub(in super::super) fn keep_held_records(&mut self) {
        if let Some(partition) = self.partition.open_mut() {
            partition.sender.keep_held_records();
        }
    }

    /// The text after the position, if there is any. Counting its lines uses up `countable_bytes`.
    pub(in super::super) fn measure_rest(
        &mut self,
        countable_bytes: &mut u64,
        cx: &TailContext<'_>,
    ) -> Option<UnreadText> {
        let mut rest = RestCount { bytes: 0, lines: Some(0), countable_bytes };
        if self.count_rest(&mut rest, cx).is_err() {
            return Some(UnreadText::Unknown);
        }
        match rest.lines {
            Some(0) => None,
            Some(lines) => Some(UnreadText::Lines(lines)),
            None => Some(UnreadText::Bytes(rest.bytes)),
        }
    }

    fn count_rest(&mut self, rest: &mut RestCount<'_>, cx: &TailContext<'_>) -> io::Result<()> {
        // This queues a closed file that has unread text.
        if self.stays_closed(true) {
            return Ok(());
        }
        if let Some(open) = self.state.open_mut() {
            let offset = if open.is_intact(cx.clock.unix_now())? { open.position.offset } else { 0 };
            rest.add(&mut open.file, offset)?;
        }

        for pending in self.files.iter().chain(&self.unqueued_files(cx)) {
            let offset = match &pending.start {
                StartAt::Zero => 0,
                StartAt::Position(position) => position.offset,
                StartAt::End => continue,
            };
            rest.add(&mut resume::open(pending, &self.target.path, &cx.known_paths)?, offset)?;
        }
        Ok(())
    }

    /// The files that the tail has not noticed yet, or cannot open.
    fn unqueued_files(&self, cx: &TailContext<'_>) -> VecDeque<PendingFile> {
        let Ok(metadata) = fs::metadata(&self.target.path) else { return VecDeque::new() };
        let at_path = FileId::from_metadata(&metadata);
        if self.is_renamed() || !metadata.is_file() || cx.owners.is_taken(at_path, &self.target.key) {
            return VecDeque::new();
        }

        let mut files = match self.state.open() {
            Some(open) if open.id == at_path => VecDeque::new(),
            Some(_) => self.successors(cx).0,
            None => self.restart(&metadata, cx),
        };
        let id_of = |file: &PendingFile| file.id.or_else(|| FileId::from_path(&file.path));
        files.retain(|file| self.files.iter().all(|queued| id_of(queued) != id_of(file)));
        files
    }
}

/// The sum of a log's unread text.
struct RestCount<'a> {
    bytes: u64,
    /// `None` once a file was too long to count.
    lines: Option<u64>,
    countable_bytes: &'a mut u64,
}

impl RestCount<'_> {
    /// Adds a file's text from `offset` on.
    fn add(&mut self, file: &mut TextFile, offset: u64) -> io::Result<()> {
        let bytes = file.available(offset)?;
        if bytes > 0 && file.needs_decoding() || file.is_unsettled() {
            return Err(io::Error::other("the size of encoded text is unknown"));
        }
        self.bytes += bytes;

        match &mut self.lines {
            Some(lines) if bytes <= *self.countable_bytes => {
                *self.countable_bytes -= bytes;
                *lines += count_lines(file, offset, offset + bytes)?;
            }
            _ => self.lines = None,
        }
        Ok(())
    }
}

/// Counts an incomplete last line too, but not the zeros of a preallocated file.
fn count_lines(file: &mut TextFile, mut offset: u64, end: u64) -> io::Result<u64> {
    let mut text = Vec::new();
    let mut lines = 0;
    let mut last_byte = b'\n';
    while offset < end && file.read_at(offset, READ_BYTES.min((end - offset) as usize), &mut text)? > 0 {
        lines += memchr::memchr_iter(b'\n', &text).count() as u64;
        last_byte = text.iter().copied().rfind(|byte| *byte != 0).unwrap_or(last_byte);
        offset += text.len() as u64;
    }
    Ok(lines + u64::from(last_byte != b'\n'))
}
