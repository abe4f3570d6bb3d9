//! Incremental decoding of an encoded file (compressed, UTF-16 or JSON array) that may still grow.
//!
//! * The file is decoded once, sequentially. Decoding resumes when it grows. Gzip members that have an index can be
//!   skipped.
//! * If the file ends inside compressed data, only complete lines are returned.
//! * Before resuming, the last bytes read are compared with the file. A mismatch means that it was rewritten, but
//!   counts only after [`GRACE`], because copying the same content over it causes a brief mismatch.
//! * At corrupt data, decoding stops with a warning until the file changes.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

use memchr::memrchr;

use super::super::json_array::ArrayReader;
use super::compression::{Decompressor, TextEncoding};
use crate::input::block_index::members;
use crate::input::decode::reserve;
use crate::telemetry::Progress;

/// Bytes decoded in advance, to find out whether EOF is near.
const READ_AHEAD: usize = 64 * 1024;

/// A file up to this size is decoded at once, because its text takes less memory than a decoder.
const SMALL_FILE: u64 = 4096;

/// Number of leading decoded bytes that are cached: enough for a fingerprint.
const HEAD_LEN: usize = 1024;

/// Number of bytes kept before the current offset, both raw and decoded.
const PRECEDING_LEN: usize = 256;

/// How long the content must mismatch before the file counts as rewritten.
const GRACE: Duration = Duration::from_secs(2);

/// Minimum interval between attempts to decode a corrupt file that keeps changing.
const CORRUPT_RETRY_INTERVAL: Duration = Duration::from_secs(60);

/// How long an incomplete compressed file must be unchanged before it is reported.
const INCOMPLETE_WARN_DELAY: Duration = Duration::from_secs(60);

/// File size and modification time.
type ChangeStamp = (u64, i64, i64);

fn stamp_of(file: &File) -> io::Result<ChangeStamp> {
    file.metadata().map(|metadata| (metadata.size(), metadata.mtime(), metadata.mtime_nsec()))
}

/// Raw reader of a growing file. Returns `WouldBlock` at EOF.
struct GrowingBytes {
    file: Arc<File>,
    at: u64,
    /// The last bytes before `at`.
    before: Vec<u8>,
}

impl GrowingBytes {
    fn rewind_by(&mut self, bytes: u64) {
        self.at = self.at.saturating_sub(bytes);
        let bytes = usize::try_from(bytes).unwrap_or(usize::MAX);
        self.before.truncate(self.before.len().saturating_sub(bytes));
    }

    /// Whether the file still contains the bytes read last.
    fn is_intact(&self) -> io::Result<bool> {
        let mut now = vec![0; self.before.len()];
        let start = self.at - now.len() as u64;
        let is_same = match self.file.read_exact_at(&mut now, start) {
            Ok(()) => now == self.before,
            Err(error) if error.kind() == io::ErrorKind::UnexpectedEof => false,
            Err(error) => return Err(error),
        };
        Ok(is_same && self.file.metadata()?.size() >= self.at)
    }
}

impl Read for GrowingBytes {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let got = self.file.read_at(buf, self.at)?;
        if got == 0 && !buf.is_empty() {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.at += got as u64;
        push_preceding(&mut self.before, &buf[..got], got);
        Ok(got)
    }
}

/// Appends `new` to a look-behind buffer, keeping [`PRECEDING_LEN`] bytes before offset `end` of `new`.
fn push_preceding(before: &mut Vec<u8>, new: &[u8], end: usize) {
    match end.checked_sub(PRECEDING_LEN) {
        Some(from) => {
            before.clear();
            before.extend_from_slice(&new[from..]);
        }
        None => {
            let needed = PRECEDING_LEN - end;
            before.drain(..before.len().saturating_sub(needed));
            before.extend_from_slice(new);
        }
    }
}

/// An incremental decoder for one encoded file.
pub(super) struct GrowingFile {
    file: Arc<File>,
    path: PathBuf,
    encoding: TextEncoding,
    reader: ArrayReader<Decompressor<GrowingBytes>>,
    /// Offset of the first byte of `buffered`.
    at: u64,
    /// Decoded text that is unread or was pushed back.
    buffered: Vec<u8>,
    /// The first bytes of the text.
    head: Vec<u8>,
    /// The last bytes before `at`.
    before: Vec<u8>,
    /// Highest offset requested; the text was once at least this long.
    max_requested: u64,
    /// `head` was called since the last read, so the caller is comparing content.
    comparing: bool,
    /// The whole file is decoded.
    at_end: bool,
    /// The file's stamp just before the last decode.
    stamp: ChangeStamp,
    /// Since when the file has differed from the bytes read.
    differs_since: Option<Instant>,
    /// When corrupt data was found.
    corrupt_since: Option<Instant>,
    /// The file is being read, not just fingerprinted.
    is_read: bool,
    /// The incomplete-file warning was logged.
    reported: bool,
    /// The offsets on disk and in the text of the gzip members that have an index, once text was skipped.
    members: Option<Vec<(u64, u64)>>,
    progress: Option<Arc<Progress>>,
}

impl GrowingFile {
    pub(super) fn new(file: Arc<File>, path: PathBuf, encoding: TextEncoding) -> GrowingFile {
        GrowingFile {
            reader: reader(&file, encoding, 0),
            file,
            path,
            encoding,
            at: 0,
            buffered: Vec::new(),
            head: Vec::new(),
            before: Vec::new(),
            max_requested: 0,
            comparing: false,
            at_end: false,
            stamp: (0, 0, 0),
            differs_since: None,
            corrupt_since: None,
            is_read: false,
            reported: false,
            members: None,
            progress: None,
        }
    }

    /// Counts its failures in `progress`, including damage that it has already found.
    pub(super) fn count_failures_in(&mut self, progress: &Arc<Progress>) {
        self.progress = Some(progress.clone());
        if self.corrupt_since.is_some() {
            self.count_damage();
        }
    }

    fn count_damage(&self) {
        if let Some(progress) = &self.progress {
            progress.read.failed.add(1);
        }
    }

    /// Whether the whole file is decoded and, during a comparison, reaches the requested offset. A restarted copy may
    /// be shorter than the part already read.
    pub(super) fn is_fully_decoded(&self) -> bool {
        let is_short = self.max_requested > self.at + self.buffered.len() as u64;
        self.at_end && !(self.comparing && is_short)
    }

    /// Whether the file was rewritten before any of it was read.
    pub(super) fn is_rewritten_unread(&self) -> bool {
        self.differs_since.is_some() && self.max_requested == 0 && self.at == 0
    }

    /// Length of the text as far as known; 0 if the file was rewritten.
    pub(super) fn size(&self, file_size: u64) -> u64 {
        if self.differs_since.is_some_and(|since| since.elapsed() >= GRACE) {
            return 0;
        }
        let known = self.max_requested.max(self.at + self.buffered.len() as u64);
        if self.at_end { known } else { known.max(file_size) }
    }

    /// Whether the text can validly end at EOF. True for a corrupt file, which yields nothing more.
    fn is_complete(&self) -> bool {
        self.corrupt_since.is_some() || self.reader.inner().is_complete()
    }

    /// Checks whether the file has grown or was rewritten.
    pub(super) fn poll(&mut self) -> io::Result<()> {
        if !self.at_end {
            return Ok(());
        }
        let now = stamp_of(&self.file)?;
        if now == self.stamp && self.differs_since.is_none() {
            self.warn_if_incomplete(Some(now));
            return Ok(());
        }
        match self.corrupt_since {
            Some(found) if found.elapsed() < CORRUPT_RETRY_INTERVAL => return Ok(()),
            Some(_) => {
                self.restart();
                return Ok(());
            }
            None => {}
        }
        self.reader.reopen(|text, characters| match text.prepare_rewind(characters) {
            Some((bytes, length)) => {
                bytes.rewind_by(length);
                true
            }
            None => false,
        });
        let is_same = self.reader.inner().raw().map_or(Ok(false), GrowingBytes::is_intact)?;
        if is_same {
            (self.at_end, self.differs_since) = (false, None);
        } else {
            self.differs_since.get_or_insert_with(Instant::now);
        }
        Ok(())
    }

    /// Restarts decoding from the beginning.
    fn restart(&mut self) {
        self.reader = reader(&self.file, self.encoding, 0);
        self.members = None;
        (self.at, self.at_end, self.corrupt_since) = (0, false, None);
        for bytes in [&mut self.buffered, &mut self.head, &mut self.before] {
            bytes.clear();
        }
    }

    /// Continues at the member that has the text at `offset`, if that is a later one.
    fn skip_members(&mut self, offset: u64) -> io::Result<()> {
        if self.encoding != TextEncoding::Gzip || offset <= self.at + self.buffered.len() as u64 {
            return Ok(());
        }
        self.fill(HEAD_LEN)?;

        let list = || members::list(&self.file).map(|member| (member.stored.start, member.text_at)).collect();
        let members = self.members.get_or_insert_with(list);
        let member = members[..members.partition_point(|(_, text)| *text <= offset)].last();
        if let Some(&(stored, text)) =
            member.filter(|(_, text)| !self.at_end && *text > self.at + self.buffered.len() as u64)
        {
            self.reader = reader(&self.file, self.encoding, stored);
            self.at = text;
            self.buffered.clear();
            self.before.clear();
        }
        Ok(())
    }

    /// Decodes up to `limit` more bytes.
    fn decode(&mut self, limit: usize, out: &mut Vec<u8>) -> io::Result<()> {
        if self.at_end || limit == 0 {
            return Ok(());
        }
        self.stamp = stamp_of(&self.file)?;
        let start = out.len();
        reserve(out, limit)?;
        let read = self.reader.by_ref().take(limit as u64).read_to_end(out);
        let missing = HEAD_LEN - self.head.len();
        self.head.extend(out[start..].iter().take(missing));
        match read {
            Ok(got) => self.at_end = got < limit,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.at_end = true,
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            Err(cause) => {
                (self.at_end, self.corrupt_since) = (true, Some(Instant::now()));
                self.count_damage();
                let path = self.path.display();
                if cause.kind() == io::ErrorKind::OutOfMemory {
                    tracing::warn!("cannot read {path}: {cause}");
                } else {
                    tracing::warn!(%path, %cause, "compressed file is damaged; reading stops at the damaged data");
                }
            }
        }
        Ok(())
    }

    /// Decodes until `min_len` bytes are buffered, or EOF.
    fn fill(&mut self, min_len: usize) -> io::Result<()> {
        let mut buffered = std::mem::take(&mut self.buffered);
        let result = self.decode(min_len.saturating_sub(buffered.len()), &mut buffered);
        if self.at_end {
            buffered.shrink_to_fit();
        }
        self.buffered = buffered;
        result
    }

    /// Bytes available from `offset`; `u64::MAX` while encoded data remains.
    pub(super) fn available(&mut self, offset: u64) -> io::Result<u64> {
        (self.is_read, self.comparing) = (true, false);
        if offset < self.at {
            self.restart();
        }
        if offset == self.at && !self.at_end {
            self.fill(READ_AHEAD.max(self.buffered.len()))?;
        }
        if !self.at_end {
            return Ok(u64::MAX);
        }
        let skip = usize::try_from(offset - self.at).unwrap_or(usize::MAX);
        let rest = self.buffered.get(skip..).unwrap_or_default();
        let whole = if self.is_complete() { rest.len() } else { complete_lines_len(rest) };
        Ok(whole as u64)
    }

    /// Reads up to `limit` bytes from `offset` into the empty `out`.
    pub(super) fn read_at(&mut self, offset: u64, limit: usize, out: &mut Vec<u8>) -> io::Result<usize> {
        if let Some(back) = self.at.checked_sub(offset).filter(|back| *back > 0) {
            let start = usize::try_from(back).ok().and_then(|back| self.before.len().checked_sub(back));
            if let Some(start) = start {
                out.extend(self.before[start..].iter().chain(&self.buffered).take(limit));
                return Ok(out.len());
            }
            self.restart();
        }
        (self.max_requested, self.comparing) = (self.max_requested.max(offset), false);
        self.skip_members(offset)?;
        while self.at < offset {
            if self.buffered.is_empty() {
                self.fill(READ_AHEAD)?;
                if self.buffered.is_empty() {
                    return Ok(0);
                }
            }
            let skip = (offset - self.at).min(self.buffered.len() as u64) as usize;
            push_preceding(&mut self.before, &self.buffered[..skip], skip);
            self.buffered.drain(..skip);
            self.at += skip as u64;
        }
        let buffered = self.buffered.len().min(limit);
        out.extend(self.buffered.drain(..buffered));
        self.decode(limit - buffered, out)?;
        if out.len() < limit && !self.is_complete() {
            self.buffered = out.split_off(complete_lines_len(out));
        }
        self.at += out.len() as u64;
        // The caller will push back an incomplete last line.
        let end = complete_lines_len(out);
        push_preceding(&mut self.before, out, end);
        Ok(out.len())
    }

    /// Pushes back the end of the last read: `bytes`, which start at `offset`.
    pub(super) fn unread(&mut self, offset: u64, bytes: &[u8]) {
        if bytes.is_empty() || offset + bytes.len() as u64 != self.at {
            return;
        }
        // These bytes precede any that are still buffered.
        self.buffered.splice(..0, bytes.iter().copied());
        self.at = offset;
        self.before.truncate(self.before.len().saturating_sub(bytes.len()));
    }

    /// The first bytes of the text.
    pub(super) fn head(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        self.comparing = true;
        if self.at == 0 {
            let is_small = self.file.metadata()?.len() <= SMALL_FILE;
            self.fill(limit.max(if is_small { READ_AHEAD } else { 0 }))?;
            return Ok(self.buffered[..limit.min(self.buffered.len())].to_vec());
        }
        if limit <= self.head.len() || self.at_end && self.head.len() < HEAD_LEN {
            return Ok(self.head[..limit.min(self.head.len())].to_vec());
        }
        GrowingFile::new(self.file.clone(), self.path.clone(), self.encoding).head(limit)
    }

    /// Warns once if the file ends inside compressed data: on drop, or after it has stopped changing.
    fn warn_if_incomplete(&mut self, stamp: Option<ChangeStamp>) {
        if self.reported
            || !self.is_read
            || !self.at_end
            || self.differs_since.is_some()
            || self.is_complete()
        {
            return;
        }
        let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_secs() as i64;
        if stamp.is_some_and(|(_, changed, _)| {
            now.saturating_sub(changed) < INCOMPLETE_WARN_DELAY.as_secs() as i64
        }) {
            return;
        }
        self.reported = true;
        self.count_damage();
        let path = self.path.display();
        let effect = match stamp {
            Some(_) => "the remaining lines will be read once they are written",
            None => "it was read up to its last complete line",
        };
        tracing::warn!(%path, "compressed file is incomplete (still being copied, or truncated); {effect}");
    }
}

impl Drop for GrowingFile {
    fn drop(&mut self) {
        self.warn_if_incomplete(None);
    }
}

/// Decodes up to `limit` leading bytes of a file.
pub(super) fn peek(file: &Arc<File>, encoding: TextEncoding, limit: usize) -> Vec<u8> {
    let mut head = Vec::new();
    // The regular read reports damaged and incomplete data.
    drop(reader(file, encoding, 0).take(limit as u64).read_to_end(&mut head));
    head
}

fn reader(file: &Arc<File>, encoding: TextEncoding, at: u64) -> ArrayReader<Decompressor<GrowingBytes>> {
    let bytes = GrowingBytes { file: file.clone(), at, before: Vec::new() };
    ArrayReader::new(Decompressor::new(encoding, bytes, file.metadata().ok().map(|metadata| metadata.len())))
}

/// Total length of the complete lines.
fn complete_lines_len(text: &[u8]) -> usize {
    memrchr(b'\n', text).map_or(0, |at| at + 1)
}
