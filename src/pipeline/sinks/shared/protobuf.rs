//! Writes protobuf fields straight into a buffer. A `tag` is the one byte that holds a field's number and wire type.

use crate::base::lexer::short_text::{BLOCK, PaddedText, append_with};

/// Appends a varint.
#[inline(always)]
pub fn write_varint(mut number: u64, out: &mut Vec<u8>) {
    const MORE: u64 = u64::from_ne_bytes([0x80; 8]);
    if number >> 56 != 0 {
        out.extend_from_slice(&(to_septets(number) | MORE).to_le_bytes());
        number >>= 56;
    }

    // The length is unpredictable, so no branch depends on it.
    let septets = to_septets(number);
    let last = (septets | 1).ilog2() & !7;
    append_with(out, |room| {
        *room = (septets | MORE & ((1 << last) - 1)).to_le_bytes();
        last as usize / 8 + 1
    });
}

/// Spreads the low 56 bits over eight bytes.
#[inline(always)]
fn to_septets(number: u64) -> u64 {
    let spread = |bits: u64, mask: u64, gap: u32| bits & mask | (bits >> (7 * gap) & mask) << (8 * gap);
    spread(spread(spread(number, 0x0fff_ffff, 4), 0x3fff_0000_3fff, 2), 0x007f_007f_007f_007f, 1)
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

#[cfg(test)]
mod tests {
    #[test]
    fn varints_of_every_length_equal_those_of_prost() {
        for number in (0..64).flat_map(|bit| [(1 << bit) - 1, 1 << bit, 0x9e37_79b9_7f4a_7c15 >> bit]) {
            let [mut own, mut expected] = [vec![1], vec![1]];
            super::write_varint(number, &mut own);
            prost::encoding::encode_varint(number, &mut expected);
            assert_eq!(own, expected, "{number}");
        }
    }
}
