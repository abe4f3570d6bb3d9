//! Recognises archives and compression formats that mcpp cannot read, so that they are refused instead of shown as text.

use std::io;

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

/// Fails if `head` starts an unsupported format.
pub(super) fn refuse(head: &[u8]) -> io::Result<()> {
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
