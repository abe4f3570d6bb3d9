//! The file that a tail reads.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use memchr::memchr;

use super::super::descriptors::Descriptor;
use super::super::file_position::{FileId, FilePosition, Fingerprint};
use super::super::file_server::TailContext;
use super::super::text_file::TextFile;
use super::super::unwritten_zeros::{self, AfterZeros};
use super::SNIFF;
use crate::event::{Nanos, SECOND};

/// The file being read.
pub(super) struct OpenFile {
    pub(super) body: TextFile,
    pub(super) id: FileId,
    pub(super) _descriptor: Descriptor,
    pub(super) place: FilePosition,
    /// Path at which the file was found.
    pub(super) path: PathBuf,
    /// Length of the incomplete line at EOF.
    pub(super) half: usize,
    /// Minimum size of the next read, to get a complete line.
    pub(super) want: usize,
    /// The file will not grow, so an unterminated last line is delivered.
    pub(super) last: bool,
    /// The fingerprint and seed are set.
    pub(super) identified: bool,
    /// The mtime and ctime at the last content check, if they were old enough to be reliable. While they match, the
    /// content is unchanged.
    pub(super) untouched: Option<[Nanos; 2]>,
    /// Set if the content ends in zeros that may be overwritten without a size change. The zeros extend at least to
    /// this offset.
    pub(super) unwritten: Option<u64>,
}

/// A file's mtime and ctime.
pub(super) fn changed(there: &Metadata) -> [Nanos; 2] {
    [(there.mtime(), there.mtime_nsec()), (there.ctime(), there.ctime_nsec())]
        .map(|(seconds, nanos)| seconds.saturating_mul(SECOND).saturating_add(nanos))
}

impl OpenFile {
    /// Whether the file still has the content that was read, and was not truncated or rewritten.
    pub(super) fn is_same(&mut self, now: Nanos) -> io::Result<bool> {
        if self.body.is_packed() {
            return Ok(true);
        }
        let there = self.body.metadata()?;
        let changed = changed(&there);
        if there.size() < self.place.offset || self.untouched == Some(changed) {
            return Ok(there.size() >= self.place.offset);
        }
        let is_same = self.place.is_in(&mut self.body)?;
        // Two changes in quick succession may share a timestamp.
        let is_old = changed.iter().all(|time| now.saturating_sub(*time) > SECOND);
        self.untouched = (is_same && is_old).then_some(changed);
        Ok(is_same)
    }

    /// Whether the framing can be detected: there is a complete line, a full sniff buffer, or no more data to come.
    pub(super) fn has_line(&mut self, cx: &TailContext<'_>) -> io::Result<bool> {
        if self.place.offset > 0 {
            return Ok(true);
        }
        let head = unwritten_zeros::head(&mut self.body, SNIFF)?;
        let whole = head.len() >= SNIFF || memchr(b'\n', &head).is_some();
        Ok(whole || (!head.is_empty() && (cx.once || self.last || self.body.is_packed())))
    }

    /// Whether the trailing zeros may have been overwritten since they were read.
    pub(super) fn may_be_written(&self) -> io::Result<bool> {
        let there = self.body.metadata()?;
        Ok(self.unwritten.is_some() && self.untouched != Some(changed(&there)))
    }

    /// Whether text follows the zeros at an offset. Always true for encoded files, whose zeros are never overwritten.
    pub(super) fn is_text_behind(&mut self, zeros: u64) -> io::Result<bool> {
        // Text exactly at the offset was written after the zeros were read.
        Ok(self.body.is_packed()
            || matches!(unwritten_zeros::behind(&mut self.body, zeros)?, AfterZeros::Text(at) if at > zeros))
    }

    /// Advances past zeros to the next text. Returns `false` if there is none yet.
    pub(super) fn skip_zeros(&mut self, zeros: usize, bytes: &[u8]) -> io::Result<bool> {
        let offset = self.place.offset;
        let text = offset + zeros as u64;
        if self.body.is_packed() {
            self.body.give_back(text, &bytes[zeros..]);
        } else if zeros == bytes.len() {
            match unwritten_zeros::behind(&mut self.body, self.unwritten.unwrap_or(text).max(text))? {
                AfterZeros::Text(at) => {
                    // The zeros may have been overwritten meanwhile.
                    let mut first = Vec::new();
                    self.body.read_at(offset, 1, &mut first)?;
                    return Ok(first != [0] || self.move_to(at));
                }
                // A large file is scanned over several steps.
                AfterZeros::Zeros(at) => {
                    self.unwritten = Some(at);
                    return Ok(true);
                }
                AfterZeros::End(at) => {
                    self.unwritten = Some(at);
                    self.place.size = offset;
                    return Ok(false);
                }
            }
        }
        Ok(self.move_to(text))
    }

    fn move_to(&mut self, text: u64) -> bool {
        self.place.offset = text;
        self.place.before = Fingerprint::default();
        self.unwritten = None;
        // The zeros were counted as an incomplete line.
        self.half = 0;
        true
    }
}
