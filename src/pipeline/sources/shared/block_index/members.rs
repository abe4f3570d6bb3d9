//! Gzip files that carry their index: each block is a member, whose extra field has the block's entry (RFC 1952).
//!
//! Other programs skip extra fields and join the members. An entry describes only its own member, so files can be joined.

use std::fs::File;
use std::io::{self, BufRead, Write};
use std::ops::Range;
use std::os::unix::fs::FileExt;

use flate2::write::DeflateEncoder;
use flate2::{Compression, Crc};

use super::filter::FilterBuilder;
use super::{BlockSummary, index_block, read_block};

/// A header with deflate and an extra field, and without a time or a system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 4, 0, 0, 0, 0, 0, 255];

/// The id of the subfield.
const SUBFIELD: [u8; 2] = *b"Mi";

/// The offset of the entry, after the field's length and the subfield's id and length.
const ENTRY_AT: usize = HEADER.len() + 6;

/// A member that has an entry.
#[derive(Clone, Debug)]
pub(crate) struct GzipMember {
    /// Its bytes in the file.
    pub stored: Range<u64>,
    /// The offset of its text in that of the file.
    pub text_at: u64,
    pub(super) summary: BlockSummary,
}

impl GzipMember {
    pub(super) fn filter_at(&self) -> u64 {
        self.stored.start + (ENTRY_AT + BlockSummary::BYTES) as u64
    }
}

/// The members of a file, up to the first one without a valid entry.
pub(crate) fn list(file: &File) -> impl Iterator<Item = GzipMember> {
    let mut at = 0;
    let mut text_at = 0;
    std::iter::from_fn(move || {
        let mut head = [0; ENTRY_AT + BlockSummary::BYTES];
        file.read_exact_at(&mut head, at).ok().filter(|()| head.starts_with(&HEADER))?;
        let summary =
            BlockSummary::decode(&head[ENTRY_AT..], 0).filter(|summary| summary.stored_bytes > 0)?;
        let member = GzipMember { stored: at..at + u64::from(summary.stored_bytes), text_at, summary };
        at = member.stored.end;
        text_at += u64::from(summary.text_bytes);
        Some(member)
    })
}

/// Compresses a text in blocks of about `block_bytes`. One that is no export becomes ordinary gzip.
pub fn compress(mut text: impl BufRead, block_bytes: u64, mut out: impl Write) -> io::Result<()> {
    let mut block = Vec::new();
    read_block(&mut text, block_bytes, &mut block)?;
    if !block.split(|byte| *byte == b'\n').any(super::is_exported) {
        let mut encoder = flate2::write::GzEncoder::new(out, Compression::default());
        encoder.write_all(&block)?;
        io::copy(&mut text, &mut encoder)?;
        return encoder.finish()?.flush();
    }

    let mut filters = FilterBuilder::default();
    while !block.is_empty() {
        out.write_all(&to_member(&block, &mut filters)?)?;
        read_block(&mut text, block_bytes, &mut block)?;
    }
    out.flush()
}

fn to_member(block: &[u8], filters: &mut FilterBuilder) -> io::Result<Vec<u8>> {
    let mut encoder = DeflateEncoder::new(Vec::new(), Compression::default());
    encoder.write_all(block)?;
    let mut body = encoder.finish()?;
    let mut checksum = Crc::new();
    checksum.update(block);
    body.extend([checksum.sum(), checksum.amount()].into_iter().flat_map(u32::to_le_bytes));

    let (mut summary, filter) = index_block(block, body.len() as u64, Some(filters));
    let entry_bytes = BlockSummary::BYTES + filter.len();
    summary.stored_bytes = (ENTRY_AT + entry_bytes + body.len()) as u32;
    let [field_length, subfield_length] =
        [entry_bytes + 4, entry_bytes].map(|bytes| (bytes as u16).to_le_bytes());
    Ok([&HEADER[..], &field_length, &SUBFIELD, &subfield_length, &summary.encode(0), &filter, &body].concat())
}
