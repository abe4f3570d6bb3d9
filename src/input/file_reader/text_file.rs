//! Reads a file's decoded text by offset.
//!
//! * A file is *encoded* if it is compressed, UTF-16, or a JSON array of objects, as detected from its first bytes.
//! * Plain files allow random access. Encoded files are read sequentially, with pushback of unused bytes.
//! * Any file may grow, including encoded ones: EOF only means that nothing more is written yet.

use std::cell::{RefCell, RefMut};
use std::fs::{File, Metadata};
use std::io::{self, Cursor, Read};
use std::ops::Deref;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::json_array::ArrayReader;
use crate::event::{Nanos, SECOND};
use crate::input::block_index::members;
use crate::input::decode::reserve;
use crate::telemetry::Progress;
pub(crate) use archive::{is_tar, is_zip};
use compression::{Decompressor, FileFormat, SNIFF_BYTES, TextEncoding};
use growing_file::GrowingFile;

mod archive;
mod compression;
mod growing_file;
mod gzip_member;

/// Files from this size on are not cached.
const MAX_CACHED_BYTES: usize = 8 << 10;

/// An open file.
pub(super) struct TextFile {
    file: Arc<File>,
    path: PathBuf,
    text: RefCell<TextSource>,
    /// The whole content of a small file; see [`TextFile::cache_head`].
    cached: Option<Vec<u8>>,
    progress: Option<Arc<Progress>>,
}

/// How the text is obtained.
enum TextSource {
    /// Too few bytes to detect the encoding. Reads return them without trailing whitespace, so that no line is
    /// complete.
    Unknown,
    /// Read directly from the file.
    Plain,
    /// Decoded from the file.
    Encoded(Box<GrowingFile>),
}

/// File metadata, with the decoded length as its size.
pub(super) struct TextMetadata {
    file: Metadata,
    size: u64,
}

impl TextMetadata {
    /// Length of the text. It may be longer if the file is not fully decoded yet.
    pub(super) fn size(&self) -> u64 {
        self.size
    }
}

impl Deref for TextMetadata {
    type Target = Metadata;

    fn deref(&self) -> &Metadata {
        &self.file
    }
}

impl TextFile {
    /// Opens a file. Fails unless it is a regular file.
    pub(super) fn open(path: &Path) -> io::Result<TextFile> {
        TextFile::new(File::open(path)?, path.to_owned())
    }

    /// Wraps an open file.
    pub(super) fn from_file(file: File) -> io::Result<TextFile> {
        TextFile::new(file, PathBuf::new())
    }

    fn new(file: File, path: PathBuf) -> io::Result<TextFile> {
        if !file.metadata()?.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "is not a regular file"));
        }
        let body = TextFile {
            file: Arc::new(file),
            path,
            text: RefCell::new(TextSource::Unknown),
            cached: None,
            progress: None,
        };
        body.text()?;
        Ok(body)
    }

    /// Counts damaged and incomplete data in `progress`. Files that are opened only for a comparison count nothing.
    pub(super) fn count_failures_in(&mut self, progress: &Arc<Progress>) {
        self.progress = Some(progress.clone());
        if let TextSource::Encoded(encoded) = self.text.get_mut() {
            encoded.count_failures_in(progress);
        }
    }

    /// Returns the text source, after checking for changes and retrying encoding detection.
    fn text(&self) -> io::Result<RefMut<'_, TextSource>> {
        let mut text = self.text.borrow_mut();
        if let TextSource::Encoded(encoded) = &mut *text {
            encoded.poll()?;
            if encoded.is_rewritten_unread() {
                *text = TextSource::Unknown;
            }
        }
        if matches!(*text, TextSource::Unknown) {
            let head = self.raw_head(SNIFF_BYTES)?;
            archive::refuse(&head, None)?;
            *text = match FileFormat::detect(&head) {
                FileFormat::Unknown => TextSource::Unknown,
                FileFormat::Plain => TextSource::Plain,
                FileFormat::Encoded(encoding) => {
                    archive::refuse(&growing_file::peek(&self.file, encoding, SNIFF_BYTES), Some(encoding))?;
                    let mut growing = GrowingFile::new(self.file.clone(), self.path.clone(), encoding);
                    self.progress.iter().for_each(|progress| growing.count_failures_in(progress));
                    TextSource::Encoded(Box::new(growing))
                }
            };
        }
        Ok(text)
    }

    /// Reads a small file once for the following calls of [`TextFile::head`], which see no change to the file until
    /// [`TextFile::uncache_head`].
    pub(super) fn cache_head(&mut self) {
        self.cached = self.raw_head(MAX_CACHED_BYTES).ok().filter(|head| head.len() < MAX_CACHED_BYTES);
    }

    pub(super) fn uncache_head(&mut self) {
        self.cached = None;
    }

    fn raw_head(&self, limit: usize) -> io::Result<Vec<u8>> {
        if let Some(cached) = &self.cached {
            return Ok(cached[..limit.min(cached.len())].to_vec());
        }
        let mut head = vec![0; limit];
        let have = read_full(&self.file, 0, &mut head)?;
        head.truncate(have);
        Ok(head)
    }

    /// The text to expose while the encoding is unknown.
    fn undetected_text(&self) -> io::Result<Vec<u8>> {
        let mut head = self.raw_head(SNIFF_BYTES)?;
        head.truncate(head.trim_ascii_end().len());
        Ok(head)
    }

    /// Whether encoded data remains, so that the length is unknown and only sequential reads work. A fully decoded file
    /// behaves like a plain one.
    pub(super) fn needs_decoding(&self) -> bool {
        matches!(&*self.text.borrow(), TextSource::Encoded(packed) if !packed.is_fully_decoded())
    }

    /// Whether the text is stored as it is, so that a read at any offset is cheap.
    pub(super) fn is_plain(&self) -> bool {
        matches!(&*self.text.borrow(), TextSource::Plain)
    }

    /// The last place up to an offset on disk at which reading can start, and its offset in the text.
    pub(super) fn entrance(&self, stored: u64) -> (u64, u64) {
        if self.is_plain() {
            return (stored, stored);
        }
        let member = members::list(&self.file).take_while(|member| member.stored.start <= stored).last();
        member.map_or((0, 0), |member| (member.stored.start, member.text_at))
    }

    /// Modification time; 0 if unknown.
    pub(super) fn modified(&self) -> Nanos {
        self.file.metadata().map_or(0, |m| m.mtime().saturating_mul(SECOND).saturating_add(m.mtime_nsec()))
    }

    /// Whether the file had a rotation suffix when it was removed. Only Linux knows the last name of an open file.
    pub(super) fn was_rotated_and_removed(&self) -> bool {
        let name =
            std::fs::read_link(format!("/proc/self/fd/{}", std::os::fd::AsRawFd::as_raw_fd(&*self.file)));
        let last = name.ok().and_then(|name| Some(PathBuf::from(name.to_str()?.strip_suffix(" (deleted)")?)));
        last.is_some_and(|last| super::rotated_files::original_path(&last).is_some())
    }

    pub(super) fn metadata(&self) -> io::Result<TextMetadata> {
        let file = self.file.metadata()?;
        let size = match &*self.text.borrow() {
            TextSource::Encoded(encoded) => encoded.size(file.size()),
            _ => file.size(),
        };
        Ok(TextMetadata { file, size })
    }

    /// Bytes available from `offset`; `u64::MAX` while encoded data remains.
    pub(super) fn available(&self, offset: u64) -> io::Result<u64> {
        match &mut *self.text()? {
            TextSource::Plain => Ok(self.file.metadata()?.size().saturating_sub(offset)),
            TextSource::Unknown => Ok((self.undetected_text()?.len() as u64).saturating_sub(offset)),
            TextSource::Encoded(encoded) => encoded.available(offset),
        }
    }

    /// Replaces the contents of `out` with up to `limit` bytes from `offset`. Leaves it empty at EOF.
    pub(super) fn read_at(&mut self, offset: u64, limit: usize, out: &mut Vec<u8>) -> io::Result<usize> {
        match &mut *self.text()? {
            TextSource::Plain => {
                // Overwrite the old contents instead of clearing them, so that `resize` rarely has to zero-fill.
                reserve(out, limit.saturating_sub(out.len()))?;
                out.resize(limit, 0);
                let got = read_full(&self.file, offset, out);
                out.truncate(*got.as_ref().unwrap_or(&0));
                got
            }
            TextSource::Unknown => {
                let text = self.undetected_text()?;
                let rest = usize::try_from(offset).ok().and_then(|offset| text.get(offset..));
                out.clear();
                out.extend(rest.unwrap_or_default().iter().take(limit));
                Ok(out.len())
            }
            TextSource::Encoded(encoded) => {
                out.clear();
                encoded.read_at(offset, limit, out)
            }
        }
    }

    /// Offset of the data after a sparse-file hole at `offset`, as left by a writer whose file was truncated. `None` if
    /// there is no hole or no data after it.
    pub(super) fn data_after_hole(&self, offset: u64) -> Option<u64> {
        let plain = !matches!(&*self.text.borrow(), TextSource::Encoded(_));
        let text = plain.then(|| rustix::fs::seek(&self.file, rustix::fs::SeekFrom::Data(offset)).ok())?;
        text.filter(|text| *text > offset)
    }

    /// Pushes back the unused end of the last read: `bytes`, which start at `offset`.
    pub(super) fn unread(&mut self, offset: u64, bytes: &[u8]) {
        if let TextSource::Encoded(encoded) = self.text.get_mut() {
            encoded.unread(offset, bytes);
        }
    }

    /// Peeks at the first bytes of the text.
    pub(super) fn head(&mut self, limit: usize) -> io::Result<Vec<u8>> {
        match &mut *self.text()? {
            TextSource::Plain => self.raw_head(limit),
            TextSource::Unknown => self.undetected_text(),
            TextSource::Encoded(encoded) => encoded.head(limit),
        }
    }
}

/// Reads from `offset` until `out` is full or EOF. Returns the number of bytes read.
fn read_full(file: &File, offset: u64, out: &mut [u8]) -> io::Result<usize> {
    let mut have = 0;
    while have < out.len() {
        match file.read_at(&mut out[have..], offset + have as u64) {
            Ok(0) => break,
            Ok(n) => have += n,
            Err(e) if e.kind() == io::ErrorKind::Interrupted => {}
            Err(e) => return Err(e),
        }
    }
    Ok(have)
}

/// Wraps a stream in a decoder for any encoding that a file may have. Plain text passes through unbuffered.
pub fn decode_stream(raw: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    let (text, encoding) = with_decoder(raw)?;
    refuse_archive(text, encoding)
}

/// Like [`decode_stream`], but passes an archive on.
pub(crate) fn decompress_stream(raw: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    Ok(with_decoder(raw)?.0)
}

fn with_decoder(
    mut raw: impl Read + Send + 'static,
) -> io::Result<(Box<dyn Read + Send>, Option<TextEncoding>)> {
    let head = read_head(&mut raw, |head| FileFormat::detect(head) != FileFormat::Unknown)?;
    let form = FileFormat::detect(&head);
    let raw = Cursor::new(head).chain(raw);
    Ok(match form {
        FileFormat::Encoded(encoding) => {
            (Box::new(ArrayReader::new(Decompressor::new(encoding, raw, None))), Some(encoding))
        }
        FileFormat::Plain | FileFormat::Unknown => (Box::new(raw), None),
    })
}

/// The longest signature at the start of an archive.
const MAX_SIGNATURE_LEN: usize = 6;

/// Returns the stream unless it is an archive. Waits for no more than the first line.
fn refuse_archive(
    mut text: impl Read + Send + 'static,
    outer: Option<TextEncoding>,
) -> io::Result<Box<dyn Read + Send>> {
    // A log's first line may never end. An archive is written in blocks, the first of which has zeros.
    let is_plain_text =
        |head: &[u8]| outer.is_none() && head.len() >= MAX_SIGNATURE_LEN && !head.contains(&0);
    let head = read_head(&mut text, |head| head.contains(&b'\n') || is_plain_text(head))?;
    archive::refuse(&head, outer)?;
    Ok(Box::new(Cursor::new(head).chain(text)))
}

/// Reads until `is_enough` accepts the bytes, up to [`SNIFF_BYTES`] or EOF.
fn read_head(stream: &mut impl Read, is_enough: impl Fn(&[u8]) -> bool) -> io::Result<Vec<u8>> {
    let mut head = vec![0; SNIFF_BYTES];
    let mut have = 0;
    while have < head.len() && !is_enough(&head[..have]) {
        match stream.read(&mut head[have..]) {
            Ok(0) => break,
            Ok(more) => have += more,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    head.truncate(have);
    Ok(head)
}

#[cfg(test)]
mod tests;
