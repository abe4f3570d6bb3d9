//! The file that a tail reads.

use std::fs::Metadata;
use std::io;
use std::os::unix::fs::MetadataExt;
use std::path::PathBuf;

use memchr::{memchr, memrchr};

use super::descriptors::Descriptor;
use super::file_position::{FileId, FilePosition, Fingerprint};
use super::text_file::TextFile;
use super::unwritten_zeros::{self, AfterZeros};
use crate::base::event::{FileLead, Nanos, SECOND};

/// Number of leading bytes used to detect the framing.
pub(super) const SNIFF_BYTES: usize = 64 * 1024;

/// The file being read.
pub(super) struct OpenFile {
    pub(super) file: TextFile,
    pub(super) id: FileId,
    pub(super) _descriptor: Descriptor,
    pub(super) position: FilePosition,
    /// Path at which the file was found.
    pub(super) path: PathBuf,
    /// Wall-clock time of the opening.
    pub(super) opened_at: Nanos,
    /// Length of the incomplete line at EOF.
    pub(super) partial_len: usize,
    /// Minimum size of the next read, to get a complete line.
    pub(super) min_read: usize,
    /// The file will not grow, so an unterminated last line is delivered.
    pub(super) is_final: bool,
    /// The fingerprint and seed are set.
    pub(super) identified: bool,
    /// The mtime and ctime at the last content check, if they were old enough to be reliable. While they match, the
    /// content is unchanged.
    pub(super) verified_times: Option<[Nanos; 2]>,
    /// The mtime just before the last content check. A later one may belong to other content.
    pub(super) checked_modified: Nanos,
    /// Set if the content ends in zeros that may be overwritten without a size change. The zeros extend at least to
    /// this offset.
    pub(super) unwritten: Option<u64>,
}

/// The length of a file's last line if that has no line feed, up to 4 KiB; otherwise 0.
pub(super) fn unfinished_len(path: &std::path::Path) -> std::io::Result<u64> {
    let file = std::fs::File::open(path)?;
    let size = file.metadata()?.len();
    let mut end = vec![0; size.min(4 << 10) as usize];
    let start = size - end.len() as u64;
    std::os::unix::fs::FileExt::read_exact_at(&file, &mut end, start)?;
    Ok(memchr::memrchr(b'\n', &end).map_or(0, |at| (end.len() - at - 1) as u64))
}

/// A file's mtime and ctime.
pub(super) fn change_times(metadata: &Metadata) -> [Nanos; 2] {
    [(metadata.mtime(), metadata.mtime_nsec()), (metadata.ctime(), metadata.ctime_nsec())]
        .map(|(seconds, nanos)| seconds.saturating_mul(SECOND).saturating_add(nanos))
}

impl OpenFile {
    /// Starts reading at `position`, which counts as identified if it has a fingerprint.
    pub(super) fn new(
        file: TextFile,
        id: FileId,
        path: PathBuf,
        position: FilePosition,
        now: Nanos,
    ) -> OpenFile {
        OpenFile {
            file,
            id,
            _descriptor: Descriptor::new(),
            identified: !position.fingerprint.is_empty(),
            position,
            path,
            opened_at: now,
            partial_len: 0,
            min_read: 0,
            is_final: false,
            verified_times: None,
            checked_modified: 0,
            unwritten: None,
        }
    }

    /// Sets the position to just after the last complete line.
    pub(super) fn seek_to_end(&mut self) -> io::Result<()> {
        let OpenFile { file, position, .. } = self;
        let (mut end, mut chunk) = (position.size, Vec::new());
        let mut seek_in = |from: u64, chunk: &[u8]| {
            let Some(at) = memrchr(b'\n', chunk) else { return false };
            position.offset = from + at as u64 + 1;
            position.before = Fingerprint::from_tail(&chunk[..=at]);
            true
        };
        if file.needs_decoding() {
            // An encoded file can only be read forwards.
            let mut from = 0;
            while file.read_at(from, SNIFF_BYTES, &mut chunk)? > 0 {
                seek_in(from, &chunk);
                from += chunk.len() as u64;
            }
        } else {
            while end > 0 {
                let from = end.saturating_sub(SNIFF_BYTES as u64);
                file.read_at(from, (end - from) as usize, &mut chunk)?;
                if seek_in(from, &chunk) {
                    break;
                }
                end = from;
            }
        }
        Ok(())
    }

    /// Adds the text that the reader has skipped to the position's lead.
    pub(super) fn complete_lead(&mut self) -> io::Result<()> {
        let offset = self.position.offset;
        if let Some(lead) = &mut self.position.lead
            && !lead.reaches(offset)
        {
            *lead = lead.after(0, &self.file.head(offset.min(FileLead::MAX_LEN as u64) as usize)?);
        }
        Ok(())
    }

    /// Leaves an incomplete line in the file until more than `len` bytes follow the position, or the zeros at `unwritten`
    /// may have been overwritten.
    pub(super) fn hold_line(&mut self, len: u64, unwritten: Option<u64>) {
        self.partial_len = usize::try_from(len).unwrap_or(usize::MAX);
        self.unwritten = unwritten;
    }

    /// Skips the rest of a truncated line. Returns `false` if its end is not written yet.
    pub(super) fn skip_rest(&mut self) -> io::Result<bool> {
        let mut scratch = Vec::new();
        while self.position.skipping {
            scratch.clear();
            let offset = self.position.offset;
            let got = self.file.read_at(offset, 64 * 1024, &mut scratch)?;
            let used = memchr(b'\n', &scratch).map_or(got, |at| at + 1);
            self.position.offset += used as u64;
            self.position.before = Fingerprint::default();
            if got == 0 {
                return Ok(false);
            }
            self.position.skipping = scratch[used - 1] != b'\n';
        }
        Ok(true)
    }

    /// Whether the file still has the content that was read, and was not truncated or rewritten.
    pub(super) fn is_intact(&mut self, now: Nanos) -> io::Result<bool> {
        let metadata = self.file.metadata()?;
        let changed = change_times(&metadata);
        [self.checked_modified, _] = changed;
        if let Some(is_rewritten) = self.file.is_rewritten() {
            return Ok(!is_rewritten);
        }
        if metadata.size() < self.position.offset || self.verified_times == Some(changed) {
            return Ok(metadata.size() >= self.position.offset);
        }
        let is_same = self.position.matches_content(&mut self.file)?;
        // Two changes in quick succession may share a timestamp.
        let is_old = changed.iter().all(|time| now.saturating_sub(*time) > SECOND);
        self.verified_times = (is_same && is_old).then_some(changed);
        Ok(is_same)
    }

    /// Whether the file may have been written since [`OpenFile::is_intact`] last compared it.
    pub(super) fn may_have_changed(&self) -> io::Result<bool> {
        Ok(self.verified_times != Some(change_times(&*self.file.metadata()?)))
    }

    /// Whether the framing can be detected: there is a complete line, a full sniff buffer, or no more data to come.
    pub(super) fn has_line(&mut self, once: bool) -> io::Result<bool> {
        if self.position.offset > 0 {
            return Ok(true);
        }
        let head = unwritten_zeros::head(&mut self.file, SNIFF_BYTES)?;
        let whole = head.len() >= SNIFF_BYTES || memchr(b'\n', &head).is_some();
        Ok(whole || (!head.is_empty() && (once || self.is_final || self.file.needs_decoding())))
    }

    /// Whether the trailing zeros may have been overwritten since they were read.
    pub(super) fn may_be_written(&self) -> io::Result<bool> {
        Ok(self.unwritten.is_some() && self.may_have_changed()?)
    }

    /// Whether text follows the zeros at an offset. Always true for encoded files, whose zeros are never overwritten.
    pub(super) fn has_text_after(&mut self, zeros: u64) -> io::Result<bool> {
        // Text exactly at the offset was written after the zeros were read.
        Ok(self.file.needs_decoding()
            || matches!(unwritten_zeros::skip(&mut self.file, zeros)?, AfterZeros::Text(at) if at > zeros))
    }

    /// Advances past zeros to the next text. Returns `false` if there is none yet.
    pub(super) fn skip_zeros(&mut self, zeros: usize, bytes: &[u8]) -> io::Result<bool> {
        let offset = self.position.offset;
        let text = offset + zeros as u64;
        if zeros == bytes.len() && !self.file.needs_decoding() {
            match unwritten_zeros::skip(&mut self.file, self.unwritten.unwrap_or(text).max(text))? {
                AfterZeros::Text(at) => {
                    // The zeros may have been overwritten meanwhile.
                    let mut first = Vec::new();
                    self.file.read_at(offset, 1, &mut first)?;
                    return Ok(first != [0] || self.move_to(at));
                }
                // A large file is scanned over several steps.
                AfterZeros::Zeros(at) => {
                    self.unwritten = Some(at);
                    return Ok(true);
                }
                AfterZeros::End(at) => {
                    self.unwritten = Some(at);
                    self.position.size = offset;
                    return Ok(false);
                }
            }
        }
        Ok(self.move_to(text))
    }

    fn move_to(&mut self, text: u64) -> bool {
        self.position.offset = text;
        self.position.before = Fingerprint::default();
        self.unwritten = None;
        // The zeros were counted as an incomplete line.
        self.partial_len = 0;
        true
    }
}
