//! Reads a file's decoded text by offset.
//!
//! * A file is *encoded* if it is compressed, UTF-16, or a JSON array of objects, as detected from its first bytes.
//! * Plain files allow random access. Encoded files are read forwards.
//! * Offsets count the stored bytes of a plain file, and the decoded ones of an encoded file.

use std::cell::{RefCell, RefMut};
use std::fs::{File, Metadata};
use std::io::{self, Cursor, Read};
use std::ops::Deref;
use std::os::unix::fs::{FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use super::json_array::ArrayReader;
use crate::base::event::{Nanos, SECOND};
use crate::base::lexer::encoding::TextEncoding;
use crate::base::telemetry::Progress;
use crate::pipeline::sources::shared::block_index::members;
use crate::pipeline::sources::shared::decode::reserve;
pub(crate) use archive::{is_tar, is_zip};
use encoded_file::EncodedFile;
use packing::{FileFormat, SNIFF_BYTES, is_wide};
use text_window::{PackedFile, READ_AHEAD};

mod archive;
mod encoded_file;
mod packing;
mod text_window;

/// Files from this size on are not cached.
const MAX_CACHED_BYTES: usize = 8 << 10;

/// An open file.
pub(super) struct TextFile {
    file: Arc<File>,
    path: PathBuf,
    /// The encoding that the user has named, if the file must be decoded before its lines are split.
    encoding: TextEncoding,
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
    Encoded(Box<EncodedFile>),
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
    /// Opens a file in UTF-8, or with a byte order mark. Fails unless it is a regular file.
    pub(super) fn open(path: &Path) -> io::Result<TextFile> {
        TextFile::open_as(path, TextEncoding::default())
    }

    /// Like [`TextFile::open`], for a named encoding. If that keeps ASCII as it is, the lines stay in it.
    pub(super) fn open_as(path: &Path, encoding: TextEncoding) -> io::Result<TextFile> {
        let encoding = if encoding.is_ascii_compatible() { TextEncoding::default() } else { encoding };
        TextFile::new(File::open(path)?, path.to_owned(), encoding)
    }

    /// Wraps an open file.
    pub(super) fn from_file(file: File) -> io::Result<TextFile> {
        TextFile::new(file, PathBuf::new(), TextEncoding::default())
    }

    fn new(file: File, path: PathBuf, encoding: TextEncoding) -> io::Result<TextFile> {
        if !file.metadata()?.is_file() {
            return Err(io::Error::new(io::ErrorKind::InvalidInput, "is not a regular file"));
        }
        let body = TextFile {
            file: Arc::new(file),
            path,
            encoding,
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
            encoded.progress = Some(progress.clone());
        }
    }

    /// Returns the text source, after checking for changes and retrying encoding detection.
    fn text(&self) -> io::Result<RefMut<'_, TextSource>> {
        let mut text = self.text.borrow_mut();
        if let TextSource::Encoded(encoded) = &mut *text {
            encoded.poll()?;
            if encoded.is_rewritten() && encoded.read_to == 0 {
                *text = TextSource::Unknown;
            }
        }
        if matches!(*text, TextSource::Unknown) {
            let head = self.raw_head(SNIFF_BYTES)?;
            archive::refuse(&head, self.encoding)?;
            *text = match FileFormat::detect(&head, self.encoding) {
                FileFormat::Unknown => TextSource::Unknown,
                FileFormat::Plain => TextSource::Plain,
                FileFormat::Encoded(packing) => {
                    let source = PackedFile { file: self.file.clone(), packing, encoding: self.encoding };
                    archive::refuse(&unpacked_head(&source), self.encoding)?;
                    let mut encoded = EncodedFile::new(source, self.path.clone())?;
                    encoded.progress = self.progress.clone();
                    TextSource::Encoded(Box::new(encoded))
                }
            };
        }
        Ok(text)
    }

    /// The encoding of the lines that reads return, if the user has named `encoding`.
    pub(super) fn line_encoding(&self, encoding: TextEncoding) -> TextEncoding {
        if encoding.is_utf8() || !encoding.is_ascii_compatible() {
            return TextEncoding::default();
        }
        let head = match &*self.text.borrow() {
            TextSource::Encoded(encoded) => unpacked_head(&encoded.window.source),
            TextSource::Plain | TextSource::Unknown => self.raw_head(SNIFF_BYTES).unwrap_or_default(),
        };
        if TextEncoding::from_mark(&head).is_some() { TextEncoding::default() } else { encoding }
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
        head.truncate(if is_wide(&head, self.encoding) { 0 } else { head.trim_ascii_end().len() });
        Ok(head)
    }

    /// Whether encoded data remains, so that the length is unknown and only sequential reads work. A fully decoded file
    /// behaves like a plain one.
    pub(super) fn needs_decoding(&self) -> bool {
        matches!(&*self.text.borrow(), TextSource::Encoded(encoded) if !encoded.window.has_ended)
    }

    /// Whether an encoded file seems to be being written. Its next lines are available once it has stopped growing.
    pub(super) fn is_unsettled(&self) -> bool {
        matches!(&*self.text.borrow(), TextSource::Encoded(encoded) if encoded.is_unsettled())
    }

    /// Whether an encoded file has lost the text that was read. `None` for other files, which the caller compares.
    pub(super) fn is_rewritten(&self) -> Option<bool> {
        match &*self.text.borrow() {
            TextSource::Encoded(encoded) => Some(encoded.is_rewritten()),
            TextSource::Plain | TextSource::Unknown => None,
        }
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
            TextSource::Encoded(encoded) => encoded.size(),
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
                let text = encoded.window.read(offset, limit)?;
                reserve(out, text.len())?;
                out.extend_from_slice(text);
                Ok(out.len())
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

    /// Frees the decoded text before `offset`, which has been delivered.
    pub(super) fn release(&mut self, offset: u64) {
        if let TextSource::Encoded(encoded) = self.text.get_mut() {
            encoded.read_to = offset;
            encoded.window.forget_before(offset);
            encoded.window.text.shrink_to(READ_AHEAD);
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

/// The first decompressed bytes of a file. The regular read reports damaged and incomplete data.
fn unpacked_head(source: &PackedFile) -> Vec<u8> {
    let mut head = Vec::new();
    drop(source.bytes_from(0).and_then(|bytes| bytes.take(SNIFF_BYTES as u64).read_to_end(&mut head)));
    head
}

/// Like [`decode_stream_as`], for UTF-8 or text with a byte order mark.
pub fn decode_stream(raw: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
    decode_stream_as(raw, TextEncoding::default())
}

/// Decodes a stream in any format that a file may have, and refuses an archive. Waits for no more than the first line.
pub(crate) fn decode_stream_as(
    raw: impl Read + Send + 'static,
    encoding: TextEncoding,
) -> io::Result<Box<dyn Read + Send>> {
    /// The longest signature at the start of an archive.
    const MAX_SIGNATURE_LEN: usize = 6;

    let mut text = decompress_stream(raw, encoding)?;
    // A log's first line may never end. An archive is written in blocks, the first of which has zeros.
    let is_text = |head: &[u8]| head.len() >= MAX_SIGNATURE_LEN && !head.contains(&0);
    let head = read_head(&mut text, |head| head.contains(&b'\n') || is_text(head))?;
    archive::refuse(&head, TextEncoding::default())?;
    Ok(Box::new(Cursor::new(head).chain(text)))
}

/// Like [`decode_stream_as`], but passes an archive on. Plain UTF-8 passes through unbuffered.
pub(crate) fn decompress_stream(
    mut raw: impl Read + Send + 'static,
    encoding: TextEncoding,
) -> io::Result<Box<dyn Read + Send>> {
    let head = read_head(&mut raw, |head| FileFormat::detect(head, encoding) != FileFormat::Unknown)?;
    let format = FileFormat::detect(&head, encoding);
    let is_utf8 = TextEncoding::from_mark(&head).unwrap_or(encoding).is_utf8();
    let raw = Cursor::new(head).chain(raw);
    Ok(match format {
        FileFormat::Encoded(packing) => {
            Box::new(ArrayReader::new(encoding.to_reader(packing.decompress(raw)?)))
        }
        FileFormat::Plain | FileFormat::Unknown if is_utf8 => Box::new(raw),
        FileFormat::Plain | FileFormat::Unknown => Box::new(encoding.to_reader(raw)),
    })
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
