//! A window that moves forwards over the text of an encoded file.
//!
//! * A read before the window starts again at the file's beginning. Gzip members that have an index can be skipped.
//! * If the file is cut or damaged, the text ends with its last whole line.

use std::fs::File;
use std::io::{self, Read};
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use memchr::memrchr;

use super::super::json_array::ArrayReader;
use super::super::{FINGERPRINT_LEN, PRECEDING_LEN};
use super::packing::Packing;
use crate::base::lexer::encoding::TextEncoding;
use crate::pipeline::sources::shared::block_index::members;
use crate::pipeline::sources::shared::decode::reserve;

/// Bytes decoded in advance, to find out whether the end is near.
pub(super) const READ_AHEAD: usize = 64 * 1024;

/// A file, and how it stores its text.
#[derive(Clone)]
pub(super) struct PackedFile {
    pub(super) file: Arc<File>,
    pub(super) packing: Packing,
    pub(super) encoding: TextEncoding,
}

impl PackedFile {
    /// The decompressed bytes from the offset `at` on disk.
    pub(super) fn bytes_from(&self, at: u64) -> io::Result<Box<dyn Read + Send>> {
        let may_continue = self.packing == Packing::Wide;
        self.packing.decompress(StoredBytes { file: self.file.clone(), at, may_continue })
    }
}

/// Reads a file without moving its cursor.
struct StoredBytes {
    file: Arc<File>,
    at: u64,
    /// The end is `WouldBlock`, so that the decoder keeps half a character and can continue.
    may_continue: bool,
}

impl Read for StoredBytes {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        let got = self.file.read_at(buf, self.at)?;
        if got == 0 && self.may_continue {
            return Err(io::ErrorKind::WouldBlock.into());
        }
        self.at += got as u64;
        Ok(got)
    }
}

pub(super) struct TextWindow {
    pub(super) source: PackedFile,
    /// Exists only while it may yield more text, because many files may be open.
    reader: Option<ArrayReader<Box<dyn Read + Send>>>,
    /// The offset of `text` in the whole text.
    pub(super) start: u64,
    pub(super) text: Vec<u8>,
    /// The first bytes of the whole text, as far as they were decoded.
    pub(super) head: Vec<u8>,
    /// All that the file had is decoded.
    pub(super) has_ended: bool,
    /// Why the text ends early.
    pub(super) damage: Option<io::Error>,
    /// The offsets on disk and in the text of the gzip members that have an index, once text was skipped.
    members: Option<Vec<(u64, u64)>>,
}

impl TextWindow {
    pub(super) fn new(source: PackedFile) -> TextWindow {
        let (text, head) = (Vec::new(), Vec::new());
        TextWindow {
            source,
            reader: None,
            start: 0,
            text,
            head,
            has_ended: false,
            damage: None,
            members: None,
        }
    }

    /// The offset up to which the text is decoded.
    pub(super) fn end(&self) -> u64 {
        self.start + self.text.len() as u64
    }

    /// Whether the file ends within compressed data.
    pub(super) fn is_cut(&self) -> bool {
        self.damage.as_ref().is_some_and(|damage| damage.kind() == io::ErrorKind::UnexpectedEof)
    }

    /// Whether decoding can continue with bytes that are appended to the file.
    pub(super) fn can_continue(&self) -> bool {
        self.source.packing == Packing::Wide && self.reader.as_ref().is_some_and(|reader| !reader.is_array())
    }

    /// Up to `limit` bytes from `offset`.
    pub(super) fn read(&mut self, offset: u64, limit: usize) -> io::Result<&[u8]> {
        if offset < self.start {
            *self = TextWindow::new(self.source.clone());
        }
        if offset > self.end() && !self.has_ended {
            self.skip_members(offset)?;
        }
        while offset > self.end() && !self.has_ended {
            self.forget_before(offset);
            self.decode(READ_AHEAD)?;
        }
        self.forget_before(offset);
        self.decode((offset + limit as u64).saturating_sub(self.end()) as usize)?;

        let rest = self.text.get((offset - self.start) as usize..).unwrap_or_default();
        Ok(&rest[..limit.min(rest.len())])
    }

    /// Drops the text before `offset`, except for the bytes by which a position is recognised.
    pub(super) fn forget_before(&mut self, offset: u64) {
        let start = offset.saturating_sub(PRECEDING_LEN as u64).clamp(self.start, self.end());
        self.text.drain(..(start - self.start) as usize);
        self.start = start;
    }

    /// Continues at the member that has the text at `offset`, if that is a later one.
    fn skip_members(&mut self, offset: u64) -> io::Result<()> {
        let file = &self.source.file;
        let list = || members::list(file).map(|member| (member.stored.start, member.text_at)).collect();
        let members: &Vec<(u64, u64)> = self.members.get_or_insert_with(list);
        if let Some(&(stored, text_at)) = members[..members.partition_point(|(_, at)| *at <= offset)].last()
            && text_at > self.end()
        {
            self.reader = Some(self.open_at(stored)?);
            self.start = text_at;
            self.text.clear();
        }
        Ok(())
    }

    fn open_at(&self, stored: u64) -> io::Result<ArrayReader<Box<dyn Read + Send>>> {
        Ok(ArrayReader::new(Box::new(self.source.encoding.to_reader(self.source.bytes_from(stored)?))))
    }

    /// Decodes up to `limit` more bytes.
    fn decode(&mut self, limit: usize) -> io::Result<()> {
        if self.has_ended || limit == 0 {
            return Ok(());
        }
        reserve(&mut self.text, limit)?;
        let mut reader = self.reader.take().map_or_else(|| self.open_at(0), Ok)?;
        let result = (&mut reader).take(limit as u64).read_to_end(&mut self.text);
        self.reader = Some(reader);
        match result {
            Ok(got) => self.has_ended = got < limit,
            Err(error) if error.kind() == io::ErrorKind::WouldBlock => self.has_ended = true,
            Err(error) if error.raw_os_error().is_some() => return Err(error),
            Err(damage) => {
                self.text.truncate(memrchr(b'\n', &self.text).map_or(0, |at| at + 1));
                self.has_ended = true;
                self.damage = Some(damage);
            }
        }

        if self.start == 0 {
            self.head = self.text[..FINGERPRINT_LEN.min(self.text.len())].to_vec();
        }
        if self.has_ended {
            self.text.shrink_to_fit();
            if !self.can_continue() {
                self.reader = None;
            }
        }
        Ok(())
    }
}
