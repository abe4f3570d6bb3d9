//! Random access to a log and its rotated files, as if they were one file.
//!
//! * Offsets count the bytes on disk when the files were listed. Later writes are ignored.
//! * An encoded file can be entered only at its start, or at a gzip member that has an index.
//! * A method returns `None` at shutdown, and if a file is unreadable or was replaced. The file reader reports errors.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

use super::file_position::FileId;
use super::text_file::TextFile;
use crate::event::{Nanos, unix_now};
use crate::input::Shutdown;
use crate::input::backlog_limit::Trial;

/// Bytes read at a time.
const READ_SIZE: usize = 32 << 10;

/// Bytes passed to a trial at a time.
const BATCH_SIZE: usize = 512 << 10;

/// The files of one partition, oldest first.
pub(super) struct JoinedLog {
    files: Vec<JoinedFile>,
    max_len: usize,
    listed_at: Nanos,
    shutdown: Shutdown,
}

struct JoinedFile {
    path: PathBuf,
    id: FileId,
    range: Range<u64>,
}

impl JoinedLog {
    /// Joins files whose lines are truncated to `max_len` bytes.
    pub(super) fn new(
        listed: impl Iterator<Item = (PathBuf, Option<FileId>)>,
        max_len: usize,
        shutdown: Shutdown,
    ) -> Option<JoinedLog> {
        let mut log = JoinedLog { files: Vec::new(), max_len, listed_at: unix_now(), shutdown };
        for (path, id) in listed {
            let range = log.size()..log.size() + path.metadata().ok()?.len();
            log.files.push(JoinedFile { path, id: id?, range });
        }
        Some(log)
    }

    /// Total size in bytes.
    pub(super) fn size(&self) -> u64 {
        self.files.last().map_or(0, |file| file.range.end)
    }

    /// Opens the file that contains `offset`. Also returns its index and the offset in its text.
    pub(super) fn open_at(&self, offset: u64) -> Option<(TextFile, usize, u64)> {
        let index = self.files.partition_point(|file| file.range.end <= offset);
        let listed = self.files.get(index)?;
        let file = TextFile::open(&listed.path).ok()?;
        let is_same = FileId::from_metadata(&*file.metadata().ok()?) == listed.id;
        let (_, within) = file.entrance(offset - listed.range.start);
        is_same.then_some((file, index, within))
    }

    /// The size of each file.
    pub(super) fn sizes(&self) -> impl Iterator<Item = u64> {
        self.files.iter().map(|file| file.range.end - file.range.start)
    }

    /// The start of the first line from `offset` on, or the last entrance of an encoded file up to it.
    pub(super) fn line_start(&self, offset: u64) -> Option<u64> {
        let (file, index, within) = self.open_at(offset)?;
        if within == 0 || !file.is_plain() {
            let start = self.files[index].range.start;
            return Some(start + file.entrance(offset - start).0);
        }
        Some(offset - 1 + self.reader(file, index, within - 1).skip_until(b'\n').ok()? as u64)
    }

    /// Passes the lines from `start` to the end of the log to a trial.
    pub(super) fn read_to_end(&self, start: u64, trial: &mut dyn Trial) -> Option<()> {
        for file in self.files.iter().filter(|file| file.range.end > start.max(file.range.start)) {
            self.read_lines(start.max(file.range.start), u64::MAX, |lines, offset, written| {
                trial.push(lines, offset, written)
            })?;
        }
        Some(())
    }

    /// Passes the lines of one file that begin within `length` bytes of `start` to `take`, with their offset and time.
    pub(super) fn read_lines(
        &self,
        start: u64,
        length: u64,
        mut take: impl FnMut(Vec<u8>, u64, Nanos) -> Option<()>,
    ) -> Option<()> {
        let (file, index, mut offset) = self.open_at(start)?;
        let (end, written) = (offset.saturating_add(length), file.modified().min(self.listed_at));
        let mut reader = self.reader(file, index, offset);
        while offset < end {
            let size = (end - offset).min(BATCH_SIZE as u64);
            let mut bytes = Vec::with_capacity(size as usize + READ_SIZE);
            (&mut reader).take(size).read_to_end(&mut bytes).ok()?;
            (&mut reader).take(self.max_len as u64).read_until(b'\n', &mut bytes).ok()?;
            let truncated = match bytes.last() {
                None => break,
                Some(b'\n') => 0,
                Some(_) => reader.skip_until(b'\n').ok()?,
            };
            let next = offset + (bytes.len() + truncated) as u64;
            take(bytes, offset, written)?;
            offset = next;
        }
        Some(())
    }

    fn reader(&self, file: TextFile, index: usize, offset: u64) -> impl BufRead {
        let range = &self.files[index].range;
        let length = if file.is_plain() { range.end - range.start - offset } else { u64::MAX };
        let cursor = TextCursor { file, offset, buffer: Vec::new(), shutdown: &self.shutdown };
        BufReader::with_capacity(READ_SIZE, cursor.take(length))
    }
}

/// Reads a file's text sequentially.
struct TextCursor<'a> {
    file: TextFile,
    offset: u64,
    buffer: Vec<u8>,
    shutdown: &'a Shutdown,
}

impl Read for TextCursor<'_> {
    fn read(&mut self, out: &mut [u8]) -> io::Result<usize> {
        if *self.shutdown.borrow() {
            return Err(io::Error::other("shutting down"));
        }
        let length = self.file.read_at(self.offset, out.len(), &mut self.buffer)?;
        out[..length].copy_from_slice(&self.buffer[..length]);
        self.offset += length as u64;
        Ok(length)
    }
}
