//! Encoding detection, and decoders for gzip, zstd, xz, bzip2 and UTF-16.
//!
//! * The encoding is detected from the first bytes, never from a file name.
//! * A growing input returns `WouldBlock` at its current end. Every decoder here then keeps its state and resumes when
//!   more bytes arrive.

use std::io::{self, BufRead, BufReader, Read};

use bzip2::bufread::BzDecoder;
use liblzma::stream::{Action, Status, Stream};

use super::super::json_array::{is_array, may_be_array};
use super::gzip_member::GzipMember;

const GZIP: &[u8] = &[0x1f, 0x8b];
const ZSTD: &[u8] = &[0x28, 0xb5, 0x2f, 0xfd];
const XZ: &[u8] = b"\xfd7zXZ\0";

/// The memory that an xz stream may ask for. `xz -9` needs a quarter of it.
const MAX_XZ_MEMORY: u64 = 256 << 20;

/// The library's error for a window above 128 MiB, as `zstd --long=28` writes it.
const ZSTD_WINDOW_TOO_LARGE: &str = "Frame requires too much memory for decoding";

/// Byte order marks of UTF-16.
const BOM_LE: &[u8] = &[0xff, 0xfe];
const BOM_BE: &[u8] = &[0xfe, 0xff];

/// Number of leading bytes used to detect the encoding.
pub(super) const SNIFF_BYTES: usize = 512;

/// Bytes read at a time. Many small files may be open at once, so each gets a buffer of its own size.
const READ_SIZE: usize = 32 * 1024;
const MIN_READ_SIZE: usize = 1024;

/// How a file's text is encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum TextEncoding {
    /// A JSON array of objects, converted to lines.
    Array,
    /// One or more gzip members.
    Gzip,
    /// One or more zstd frames.
    Zstd,
    /// One or more xz streams.
    Xz,
    /// One or more bzip2 streams.
    Bzip2,
    /// UTF-16, little endian.
    LittleEndian,
    /// UTF-16, big endian.
    BigEndian,
}

/// Result of encoding detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileFormat {
    /// More bytes are needed.
    Unknown,
    /// Plain text.
    Plain,
    /// Text that needs decoding.
    Encoded(TextEncoding),
}

impl FileFormat {
    /// Detects the format from the first bytes.
    pub(super) fn detect(head: &[u8]) -> FileFormat {
        let magics = [
            (GZIP, TextEncoding::Gzip),
            (ZSTD, TextEncoding::Zstd),
            (XZ, TextEncoding::Xz),
            (BOM_LE, TextEncoding::LittleEndian),
            (BOM_BE, TextEncoding::BigEndian),
        ];
        if let Some((_, encoding)) = magics.iter().find(|(mark, _)| head.starts_with(mark)) {
            return FileFormat::Encoded(*encoding);
        }
        if let Some(format) = detect_bzip2(head) {
            return format;
        }
        let unmarked = detect_utf16_without_bom(head);
        if unmarked != FileFormat::Plain {
            return unmarked;
        }
        if is_array(head) {
            return FileFormat::Encoded(TextEncoding::Array);
        }
        let is_magic_prefix = magics.iter().any(|(mark, _)| mark.starts_with(head));
        if is_magic_prefix || head.len() < SNIFF_BYTES && may_be_array(head) {
            FileFormat::Unknown
        } else {
            FileFormat::Plain
        }
    }
}

/// The signature of bzip2 is text, so the mark of its first block or of its end must follow. `None` for other bytes.
fn detect_bzip2(head: &[u8]) -> Option<FileFormat> {
    let fits = |mark: &&[u8; 10]| {
        head.iter()
            .zip(*mark)
            .all(|(byte, wanted)| byte == wanted || *wanted == b'?' && byte.is_ascii_digit())
    };
    let mark = [b"BZh?1AY&SY", b"BZh?\x17rE8P\x90"].into_iter().find(fits)?;
    Some(if head.len() < mark.len() { FileFormat::Unknown } else { FileFormat::Encoded(TextEncoding::Bzip2) })
}

/// Detects UTF-16 without a byte order mark if the first two characters are ASCII: no other text starts with
/// alternating zero bytes.
fn detect_utf16_without_bom(head: &[u8]) -> FileFormat {
    let is_text = |byte: u8| matches!(byte, b' '..=b'~' | b'\t' | b'\r' | b'\n');
    let fits = |zero: usize| {
        let is_first = |at: usize| at == 1 - zero;
        let fits = |(at, byte): (usize, &u8)| match at % 2 == zero {
            true => *byte == 0,
            false => is_text(*byte) && !(is_first(at) && byte.is_ascii_whitespace()),
        };
        head.iter().take(4).enumerate().all(fits)
    };
    match (fits(1), fits(0)) {
        (false, false) => FileFormat::Plain,
        _ if head.len() < 4 => FileFormat::Unknown,
        (true, _) => FileFormat::Encoded(TextEncoding::LittleEndian),
        (false, true) => FileFormat::Encoded(TextEncoding::BigEndian),
    }
}

/// Decodes the bytes read from `R`.
pub(super) enum Decompressor<R: Read + 'static> {
    Plain(R),
    Gzip(Box<CompressedMembers<GzipMember<R>, R>>),
    Zstd(CompressedMembers<zstd::Decoder<'static, BufReader<R>>, R>),
    Xz(Box<CompressedMembers<XzMember<R>, R>>),
    Bzip2(CompressedMembers<BzDecoder<BufReader<R>>, R>),
    Utf16(Utf16<R>),
}

impl<R: Read + 'static> Decompressor<R> {
    /// `size` is that of the input so far, if it is known.
    pub(super) fn new(encoding: TextEncoding, raw: R, size: Option<u64>) -> Decompressor<R> {
        let capacity =
            size.map_or(READ_SIZE, |size| size.clamp(MIN_READ_SIZE as u64, READ_SIZE as u64) as usize);
        let buffered = |raw| BufReader::with_capacity(capacity, raw);
        match encoding {
            TextEncoding::Array => Decompressor::Plain(raw),
            TextEncoding::Gzip => Decompressor::Gzip(Box::new(CompressedMembers::Between(buffered(raw)))),
            TextEncoding::Zstd => Decompressor::Zstd(CompressedMembers::Between(buffered(raw))),
            TextEncoding::Xz => Decompressor::Xz(Box::new(CompressedMembers::Between(buffered(raw)))),
            TextEncoding::Bzip2 => Decompressor::Bzip2(CompressedMembers::Between(buffered(raw))),
            TextEncoding::LittleEndian => Decompressor::Utf16(Utf16::new(raw, false)),
            TextEncoding::BigEndian => Decompressor::Utf16(Utf16::new(raw, true)),
        }
    }

    /// Whether the input could validly end here, outside a compressed member.
    pub(super) fn is_complete(&self) -> bool {
        match self {
            Decompressor::Plain(_) | Decompressor::Utf16(_) => true,
            Decompressor::Gzip(members) => matches!(**members, CompressedMembers::Between(_)),
            Decompressor::Zstd(members) => matches!(members, CompressedMembers::Between(_)),
            Decompressor::Xz(members) => matches!(**members, CompressedMembers::Between(_)),
            Decompressor::Bzip2(members) => matches!(members, CompressedMembers::Between(_)),
        }
    }

    /// The underlying reader; `None` if an error lost it.
    pub(super) fn raw(&self) -> Option<&R> {
        match self {
            Decompressor::Plain(raw) => Some(raw),
            Decompressor::Utf16(text) => Some(&text.raw),
            Decompressor::Gzip(members) => members.raw(),
            Decompressor::Zstd(members) => members.raw(),
            Decompressor::Xz(members) => members.raw(),
            Decompressor::Bzip2(members) => members.raw(),
        }
    }

    /// Prepares to rewind by `characters` ASCII characters: returns the underlying reader and the number of bytes to
    /// move it back. `None` for compressed input, which cannot be rewound.
    pub(super) fn prepare_rewind(&mut self, characters: u64) -> Option<(&mut R, u64)> {
        match self {
            Decompressor::Plain(raw) => Some((raw, characters)),
            Decompressor::Utf16(text) => {
                let partial_len = std::mem::take(&mut text.units).len() as u64;
                Some((&mut text.raw, 2 * characters + partial_len))
            }
            Decompressor::Gzip(_) | Decompressor::Zstd(_) | Decompressor::Xz(_) | Decompressor::Bzip2(_) => {
                None
            }
        }
    }
}

impl<R: Read + 'static> Read for Decompressor<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self {
            Decompressor::Plain(raw) => raw.read(buf),
            Decompressor::Gzip(members) => members.read(buf),
            Decompressor::Zstd(members) => members.read(buf).map_err(|error| {
                if error.to_string() == ZSTD_WINDOW_TOO_LARGE {
                    beyond_limit("zstd -dc --long=31")
                } else {
                    error
                }
            }),
            Decompressor::Xz(members) => members.read(buf),
            Decompressor::Bzip2(members) => members.read(buf),
            Decompressor::Utf16(text) => text.read(buf),
        }
    }
}

/// The error for a sound file whose decoder needs too much memory.
fn beyond_limit(command: &str) -> io::Error {
    let message = format!("its compression needs more memory than mcpp allows; unpack it with `{command}`");
    io::Error::new(io::ErrorKind::OutOfMemory, message)
}

/// A decoder of one gzip member, zstd frame, or stream of xz or bzip2.
pub(super) trait CompressedMember<R>: Read + Sized {
    /// Whether the format allows zeros after a member.
    const IS_PADDED: bool = false;

    fn begin(raw: BufReader<R>) -> Result<Self, (BufReader<R>, io::Error)>;
    fn get(&self) -> &R;
    fn end(self) -> BufReader<R>;
}

impl<R: Read + 'static> CompressedMember<R> for GzipMember<R> {
    fn begin(raw: BufReader<R>) -> Result<Self, (BufReader<R>, io::Error)> {
        Ok(GzipMember::new(raw))
    }
    fn get(&self) -> &R {
        self.get_ref()
    }
    fn end(self) -> BufReader<R> {
        self.into_inner()
    }
}

impl<R: Read> CompressedMember<R> for zstd::Decoder<'static, BufReader<R>> {
    fn begin(raw: BufReader<R>) -> Result<Self, (BufReader<R>, io::Error)> {
        zstd::Decoder::try_with_buffer(raw).map(zstd::Decoder::single_frame)
    }
    fn get(&self) -> &R {
        self.get_ref().get_ref()
    }
    fn end(self) -> BufReader<R> {
        self.into_inner()
    }
}

impl<R: Read> CompressedMember<R> for BzDecoder<BufReader<R>> {
    fn begin(raw: BufReader<R>) -> Result<Self, (BufReader<R>, io::Error)> {
        Ok(BzDecoder::new(raw))
    }
    fn get(&self) -> &R {
        self.get_ref().get_ref()
    }
    fn end(self) -> BufReader<R> {
        self.into_inner()
    }
}

/// One xz stream. The library's reader asks for more input after the end, which a growing file does not have.
pub(super) struct XzMember<R> {
    raw: BufReader<R>,
    stream: Stream,
    has_ended: bool,
}

impl<R: Read> CompressedMember<R> for XzMember<R> {
    const IS_PADDED: bool = true;

    fn begin(raw: BufReader<R>) -> Result<Self, (BufReader<R>, io::Error)> {
        match Stream::new_stream_decoder(MAX_XZ_MEMORY, 0) {
            Ok(stream) => Ok(XzMember { raw, stream, has_ended: false }),
            Err(error) => Err((raw, error.into())),
        }
    }
    fn get(&self) -> &R {
        self.raw.get_ref()
    }
    fn end(self) -> BufReader<R> {
        self.raw
    }
}

impl<R: Read> Read for XzMember<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        // The decoder may still hold text while no input is left.
        let mut input: &[u8] = self.raw.buffer();
        while !self.has_ended {
            let (read_before, written_before) = (self.stream.total_in(), self.stream.total_out());
            let status = self.stream.process(input, buf, Action::Run);
            let written = (self.stream.total_out() - written_before) as usize;
            self.raw.consume((self.stream.total_in() - read_before) as usize);
            match status {
                Ok(status) => self.has_ended = status == Status::StreamEnd,
                // The next call repeats the error.
                Err(_) if written > 0 => {}
                Err(liblzma::stream::Error::MemLimit) => return Err(beyond_limit("xz -dc")),
                Err(error) => return Err(io::Error::new(io::ErrorKind::InvalidData, error)),
            }
            if written > 0 || self.has_ended {
                return Ok(written);
            }

            input = self.raw.fill_buf()?;
            if input.is_empty() {
                return Err(io::ErrorKind::UnexpectedEof.into());
            }
        }
        Ok(0)
    }
}

/// A sequence of compressed members. No decoder is allocated between two members.
pub(super) enum CompressedMembers<D, R> {
    Between(BufReader<R>),
    Inside(D),
    /// Placeholder during a state transition.
    Lost,
}

impl<D: CompressedMember<R>, R: Read> CompressedMembers<D, R> {
    fn raw(&self) -> Option<&R> {
        match self {
            CompressedMembers::Between(raw) => Some(raw.get_ref()),
            CompressedMembers::Inside(member) => Some(member.get()),
            CompressedMembers::Lost => None,
        }
    }
}

impl<D: CompressedMember<R>, R: Read> Read for CompressedMembers<D, R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        if buf.is_empty() {
            return Ok(0);
        }
        loop {
            match self {
                CompressedMembers::Between(raw) => {
                    let bytes = raw.fill_buf()?;
                    if bytes.is_empty() {
                        return Ok(0);
                    }
                    let padding = bytes.iter().take_while(|byte| D::IS_PADDED && **byte == 0).count();
                    if padding > 0 {
                        raw.consume(padding);
                        continue;
                    }
                }
                CompressedMembers::Inside(member) => match member.read(buf)? {
                    0 => {}
                    got => return Ok(got),
                },
                CompressedMembers::Lost => return Ok(0),
            }
            *self = match std::mem::replace(self, CompressedMembers::Lost) {
                CompressedMembers::Inside(member) => CompressedMembers::Between(member.end()),
                CompressedMembers::Between(raw) => match D::begin(raw) {
                    Ok(member) => CompressedMembers::Inside(member),
                    Err((raw, error)) => {
                        *self = CompressedMembers::Between(raw);
                        return Err(error);
                    }
                },
                CompressedMembers::Lost => CompressedMembers::Lost,
            };
        }
    }
}

/// Transcodes UTF-16 to UTF-8. Unpaired surrogates become U+FFFD.
pub(super) struct Utf16<R> {
    raw: R,
    big_endian: bool,
    /// The next unit may be a byte order mark.
    at_start: bool,
    /// Input bytes that do not form a complete character yet.
    units: Vec<u8>,
    text: Vec<u8>,
    text_pos: usize,
}

impl<R: Read> Utf16<R> {
    fn new(raw: R, big_endian: bool) -> Utf16<R> {
        Utf16 { raw, big_endian, at_start: true, units: Vec::new(), text: Vec::new(), text_pos: 0 }
    }

    fn unit(&self, at: usize) -> Option<u16> {
        let pair = [*self.units.get(at)?, *self.units.get(at + 1)?];
        Some(if self.big_endian { u16::from_be_bytes(pair) } else { u16::from_le_bytes(pair) })
    }

    fn decode(&mut self) {
        let mut at = 0;
        while let Some(unit) = self.unit(at) {
            let is_bom = std::mem::take(&mut self.at_start) && unit == 0xfeff;
            let character = match unit {
                0..0x80 => {
                    self.text.push(unit as u8);
                    at += 2;
                    continue;
                }
                0xd800..0xdc00 => match self.unit(at + 2) {
                    None => break,
                    Some(low @ 0xdc00..0xe000) => {
                        at += 2;
                        let high = u32::from(unit - 0xd800) << 10;
                        char::from_u32(0x10000 + (high | u32::from(low - 0xdc00)))
                    }
                    Some(_) => None,
                },
                _ => char::from_u32(u32::from(unit)),
            };
            at += 2;
            if !is_bom {
                let character = character.unwrap_or(char::REPLACEMENT_CHARACTER);
                self.text.extend_from_slice(character.encode_utf8(&mut [0; 4]).as_bytes());
            }
        }
        self.units.drain(..at);
    }
}

impl<R: Read> Read for Utf16<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        while self.text_pos == self.text.len() {
            (self.text_pos, self.text) = (0, std::mem::take(&mut self.text));
            self.text.clear();
            let partial_len = self.units.len();
            self.units.resize(partial_len + READ_SIZE, 0);
            let got = self.raw.read(&mut self.units[partial_len..]);
            self.units.truncate(partial_len + *got.as_ref().unwrap_or(&0));
            if got? > 0 {
                self.decode();
            } else if partial_len > 0 {
                // The text ends inside a character.
                self.units.clear();
                self.text.extend_from_slice("\u{fffd}".as_bytes());
            } else {
                return Ok(0);
            }
        }
        let got = buf.len().min(self.text.len() - self.text_pos);
        buf[..got].copy_from_slice(&self.text[self.text_pos..self.text_pos + got]);
        self.text_pos += got;
        Ok(got)
    }
}
