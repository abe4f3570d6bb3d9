//! Detects from the first bytes, never from a name, how a file stores its text, and picks the library that unpacks it.

use std::io::{self, BufReader, Read};

use bzip2::bufread::MultiBzDecoder;
use flate2::bufread::MultiGzDecoder;
use liblzma::bufread::XzDecoder;
use liblzma::stream::{CONCATENATED, Stream};

use super::super::json_array::{is_array, may_be_array};
use crate::base::lexer::encoding::TextEncoding;

/// Number of leading bytes used to detect the format.
pub(super) const SNIFF_BYTES: usize = 512;

/// Bytes read at a time.
const READ_SIZE: usize = 32 * 1024;

/// The length of the longest byte order mark.
const MAX_MARK_LEN: usize = 3;

/// The memory that an xz stream may ask for. `xz -9` needs a quarter of it.
const MAX_XZ_MEMORY: u64 = 256 << 20;

/// The first bytes of each compression; `?` is any byte. Those of bzip2 are text, so its first block or its end follows.
const SIGNATURES: [(&[u8], Packing); 6] = [
    (b"\x1f\x8b", Packing::Gzip),
    (b"\x28\xb5\x2f\xfd", Packing::Zstd),
    // pzstd starts with a skippable frame.
    (b"\x50\x2a\x4d\x18", Packing::Zstd),
    (b"\xfd7zXZ\0", Packing::Xz),
    (b"BZh?1AY&SY", Packing::Bzip2),
    (b"BZh?\x17rE8P\x90", Packing::Bzip2),
];

/// The outermost reason why a file's lines cannot be read as they are stored.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Packing {
    /// A JSON array of objects.
    Array,
    /// An encoding that does not keep ASCII as it is, such as UTF-16.
    Wide,
    Gzip,
    Zstd,
    Xz,
    Bzip2,
}

/// Result of the detection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum FileFormat {
    /// More bytes are needed.
    Unknown,
    Plain,
    Encoded(Packing),
}

impl FileFormat {
    /// Detects the format of a file that starts with `head`, and for which the user has named `encoding`.
    pub(super) fn detect(head: &[u8], encoding: TextEncoding) -> FileFormat {
        for (signature, packing) in SIGNATURES {
            if head.iter().zip(signature).all(|(byte, wanted)| byte == wanted || *wanted == b'?') {
                let is_whole = head.len() >= signature.len();
                return if is_whole { FileFormat::Encoded(packing) } else { FileFormat::Unknown };
            }
        }

        let is_wide = is_wide(head, encoding);
        if head.len() < MAX_MARK_LEN && (is_wide || !head.is_ascii()) {
            FileFormat::Unknown
        } else if is_wide {
            FileFormat::Encoded(Packing::Wide)
        } else if is_array(head) {
            FileFormat::Encoded(Packing::Array)
        } else if head.len() < SNIFF_BYTES && may_be_array(head) {
            FileFormat::Unknown
        } else {
            FileFormat::Plain
        }
    }
}

/// Whether text that starts with `head` must be decoded before its lines can be split.
pub(super) fn is_wide(head: &[u8], encoding: TextEncoding) -> bool {
    !TextEncoding::from_mark(head).unwrap_or(encoding).is_ascii_compatible()
}

impl Packing {
    /// Decompresses all members of `stored`. Input that ends within one gives the error `UnexpectedEof`.
    pub(super) fn decompress(self, stored: impl Read + Send + 'static) -> io::Result<Box<dyn Read + Send>> {
        let buffered = |stored| BufReader::with_capacity(READ_SIZE, stored);
        Ok(match self {
            Packing::Array | Packing::Wide => Box::new(stored),
            Packing::Gzip => Box::new(MultiGzDecoder::new(buffered(stored))),
            Packing::Bzip2 => Box::new(MultiBzDecoder::new(buffered(stored))),
            // The decoder refuses a window above 128 MiB.
            Packing::Zstd => Box::new(MemoryLimit {
                decoder: zstd::Decoder::with_buffer(buffered(stored))?,
                error: "Frame requires too much memory for decoding",
                command: "zstd -dc --long=31",
            }),
            Packing::Xz => {
                let stream = Stream::new_stream_decoder(MAX_XZ_MEMORY, CONCATENATED)?;
                let decoder = XzDecoder::new_stream(buffered(stored), stream);
                Box::new(MemoryLimit { decoder, error: "memory limit reached", command: "xz -dc" })
            }
        })
    }
}

/// Tells a sound file whose decoder needs too much memory from a damaged one.
struct MemoryLimit<R> {
    decoder: R,
    /// The library's message for such a file.
    error: &'static str,
    /// The command that unpacks it.
    command: &'static str,
}

impl<R: Read> Read for MemoryLimit<R> {
    fn read(&mut self, buf: &mut [u8]) -> io::Result<usize> {
        match self.decoder.read(buf) {
            Err(error) if error.to_string() == self.error => {
                let command = self.command;
                let message =
                    format!("its compression needs more memory than mcpp allows; unpack it with `{command}`");
                Err(io::Error::new(io::ErrorKind::OutOfMemory, message))
            }
            result => result,
        }
    }
}
