//! Recognises the archives, compressions and encodings that mcpp cannot read as they are, so that they are refused instead of shown
//! as text. No filter, check or mask would see their words.

use std::io;

use super::packing::is_wide;
use crate::base::lexer::encoding::TextEncoding;

/// Offset of the magic in a tar header.
const TAR_MAGIC_AT: usize = 257;

/// Whether `head` starts a tar archive.
pub(crate) fn is_tar(head: &[u8]) -> bool {
    head.get(TAR_MAGIC_AT..)
        .is_some_and(|magic| magic.starts_with(b"ustar\0") || magic.starts_with(b"ustar  \0"))
}

/// Whether `head` starts a zip archive.
pub(crate) fn is_zip(head: &[u8]) -> bool {
    matches!(head, [b'P', b'K', 3, 4, ..] | [b'P', b'K', 5, 6, ..])
}

/// The name of the UTF-16 in which `head` is mostly Latin letters, each with a zero beside it.
fn find_utf16(head: &[u8]) -> Option<&'static str> {
    let units = head.as_chunks::<2>().0;
    let has_zeros_at = |high: usize| {
        let letters = units.iter().filter(|unit| unit[high] == 0 && unit[1 - high].is_ascii_graphic());
        2 * letters.count() > units.len().max(4)
    };
    [(1, "utf-16le"), (0, "utf-16be")].into_iter().find(|(high, _)| has_zeros_at(*high)).map(|(_, name)| name)
}

/// Fails if `head`, for which the user has named `encoding`, starts an unsupported format.
pub(super) fn refuse(head: &[u8], encoding: TextEncoding) -> io::Result<()> {
    if !is_wide(head, encoding)
        && let Some(name) = find_utf16(head)
    {
        let message = format!(
            "it looks like UTF-16 without a byte order mark; add `--encoding {name}` or the source's `encoding: {name}`"
        );
        return Err(io::Error::new(io::ErrorKind::InvalidData, message));
    }

    let (name, command) = match head {
        _ if is_zip(head) => ("zip", "unzip"),
        [b'7', b'z', 0xbc, 0xaf, 0x27, 0x1c, ..] => ("7z", "7z x"),
        [0x04, 0x22, 0x4d, 0x18, ..] => ("lz4", "lz4 -d"),
        _ if is_tar(head) => ("tar", "tar -xf"),
        _ => return Ok(()),
    };
    let message = format!("the {name} format is not supported; unpack it with `{command} FILE`");
    Err(io::Error::new(io::ErrorKind::InvalidData, message))
}
