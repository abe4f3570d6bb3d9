//! Writes protobuf fields straight into a buffer. A `tag` is the one byte that holds a field's number and wire type.

use crate::lexer::short_text::{BLOCK, PaddedText, append_with};

/// Appends a varint.
#[inline(always)]
pub fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    while number >= 0x80 {
        out.push(number as u8 | 0x80);
        number >>= 7;
    }
    out.push(number as u8);
}

/// The length of a varint.
#[inline(always)]
pub fn varint_len(number: u64) -> usize {
    prost::encoding::encoded_len_varint(number)
}

/// Appends the start of a length-delimited field, whose content of `length` bytes must follow.
#[inline(always)]
pub fn begin_field(tag: u8, length: usize, out: &mut Vec<u8>) {
    if length < 0x80 {
        return out.extend_from_slice(&[tag, length as u8]);
    }
    out.push(tag);
    write_varint(length as u64, out);
}

/// Appends a length-delimited field.
#[inline(always)]
pub fn write_field(tag: u8, content: &[u8], out: &mut Vec<u8>) {
    begin_field(tag, content.len(), out);
    out.extend_from_slice(content);
}

/// The length of a length-delimited field whose content has `length` bytes.
#[inline(always)]
pub fn field_len(length: usize) -> usize {
    length + if length < 0x80 { 2 } else { 1 + varint_len(length as u64) }
}

/// Appends a message with `name` as field 1, up to the content of field 2, whose `length` bytes must follow.
#[inline(always)]
pub fn begin_pair(tag: u8, name: &PaddedText, length: usize, out: &mut Vec<u8>) {
    let name_len = name.as_bytes().len();
    if let Some(block) = name.as_block()
        && name_len + length + 4 < 0x80
    {
        return append_with::<{ BLOCK + 6 }>(out, |room| {
            room[..4].copy_from_slice(&[tag, (name_len + length + 4) as u8, 0x0a, name_len as u8]);
            room[4..4 + BLOCK].copy_from_slice(block);
            room[4 + name_len..][..2].copy_from_slice(&[0x12, length as u8]);
            name_len + 6
        });
    }
    begin_field(tag, field_len(name_len) + field_len(length), out);
    write_field(0x0a, name.as_bytes(), out);
    begin_field(0x12, length, out);
}
