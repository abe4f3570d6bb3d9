//! Random access to a log and its rotated files, as if they were one file.
//!
//! * Offsets count the bytes on disk when the files were listed. Later writes are ignored.
//! * An encoded file can be entered only at its start, or at a gzip member that has an index.
//! * A method fails at shutdown, and if a file is unreadable or was replaced. The file reader reports errors.

use std::io::{self, BufRead, BufReader, Read};
use std::ops::Range;
use std::path::PathBuf;

use super::file_position::FileId;
use super::text_file::TextFile;
use crate::base::event::{Nanos, unix_now};
use crate::pipeline::sources::shared::Shutdown;
use crate::pipeline::sources::shared::backlog_limit::{BacklogLimit, Trial};

/// Bytes read at a time.
const READ_SIZE: usize = 32 << 10;

/// The files of one partition, oldest first.
pub(super) struct JoinedLog {
    files: Vec<JoinedFile>,
    max_len: usize,
    block_bytes: u64,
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
        limit: &BacklogLimit,
    ) -> Option<JoinedLog> {
        let mut log = JoinedLog {
            files: Vec::new(),
            max_len,
            block_bytes: limit.first_window / 4,
            listed_at: unix_now(),
            shutdown: limit.shutdown.clone(),
        };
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

    /// The bytes that are passed on at a time. They hold the sample from which `parse` takes a log's layout.
    pub(super) fn block_bytes(&self) -> u64 {
        self.block_bytes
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

    /// Passes all blocks of whole lines to `test`, with their place and time, and returns its first result, if it has
    /// any. The place of an encoded file's block is the whole file.
    pub(super) fn find_in_blocks<T>(
        &self,
        mut test: impl FnMut(Vec<u8>, Range<u64>, Nanos) -> Option<T>,
    ) -> io::Result<Option<T>> {
        let mut found = None;
        for JoinedFile { range, .. } in self.files.iter().filter(|file| !file.range.is_empty()) {
            let is_plain = self.open_at(range.start).is_some_and(|(file, ..)| file.is_plain());
            let whole = self.read_lines(range.start, u64::MAX, |lines, offset, written| {
                let start = range.start + offset;
                let place = if is_plain { start..start + lines.len() as u64 } else { range.clone() };
                found = test(lines, place, written);
                found.is_none().then_some(())
            });
            if found.is_some() {
                break;
            }
            whole.ok_or_else(|| io::Error::other("a file is unreadable"))?;
        }
        Ok(found)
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
            let size = (end - offset).min(self.block_bytes);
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
