//! Searches and copies short text as one block of fixed size.
//!
//! Keys and most values have a few bytes, and their lengths vary from line to line. A loop or a library call then spends
//! its time on mispredicted branches. These functions use only the vector instructions that every CPU of the target has,
//! so they are inlined anywhere.

use std::borrow::Cow;

use fearless_simd::{Level, dispatch, prelude::*, u8x16, u8x32};

/// Bytes in a block.
pub const BLOCK: usize = 32;

/// The number of bytes before the first quote, backslash or control character.
#[inline(always)]
pub fn leading_string_bytes(block: &[u8; BLOCK]) -> usize {
    (string_stops(block) | 1 << BLOCK).trailing_zeros() as usize
}

/// The offset of the first quote, backslash or control character from `from` on.
#[inline(always)]
pub fn find_string_stop(text: &[u8], mut from: usize) -> Option<usize> {
    while let Some(block) = text.get(from..)?.first_chunk() {
        let stops = string_stops(block);
        if stops != 0 {
            return Some(from + stops.trailing_zeros() as usize);
        }
        from += BLOCK;
    }

    let rest = &text[from..];
    let Some(last) = text.last_chunk() else {
        return Some(from + rest.iter().position(|byte| matches!(byte, b'"' | b'\\' | ..b' '))?);
    };
    let stops = string_stops(last) >> (BLOCK - rest.len());
    (stops != 0).then(|| from + stops.trailing_zeros() as usize)
}

/// A bit for each quote, backslash and control character.
#[inline(always)]
pub fn string_stops(block: &[u8; BLOCK]) -> u64 {
    dispatch!(Level::baseline(), simd => {
        let bytes = u8x32::from_slice(simd, block);
        (bytes.simd_eq(b'"') | bytes.simd_eq(b'\\') | bytes.simd_lt(b' ')).to_bitmask()
    })
}

/// The number of leading bytes that are ASCII, and the same with and without JSON escapes.
#[inline(always)]
pub fn leading_plain_bytes(block: &[u8; BLOCK]) -> usize {
    let stops = dispatch!(Level::baseline(), simd => {
        let bytes = u8x32::from_slice(simd, block);
        (bytes.simd_eq(b'"') | bytes.simd_eq(b'\\') | (bytes - b' ').simd_gt(b'~' - b' ')).to_bitmask()
    });
    (stops | 1 << BLOCK).trailing_zeros() as usize
}

/// The number of leading digits.
#[inline(always)]
pub fn leading_digits(text: &[u8]) -> usize {
    if let Some(block) = text.first_chunk::<BLOCK>() {
        let others = dispatch!(Level::baseline(), simd => (u8x32::from_slice(simd, block) - b'0').simd_gt(9).to_bitmask());
        if others != 0 {
            return others.trailing_zeros() as usize;
        }
    }
    text.iter().take_while(|byte| byte.is_ascii_digit()).count()
}

/// The offset of the first backslash.
#[inline(always)]
pub fn find_backslash(text: &[u8]) -> Option<usize> {
    let mut rest = text;
    // A call pays only for longer text.
    for _ in 0..3 {
        let Some((block, later)) = rest.split_first_chunk::<BLOCK>() else { break };
        let found =
            dispatch!(Level::baseline(), simd => u8x32::from_slice(simd, block).simd_eq(b'\\').to_bitmask());
        if found != 0 {
            return Some(text.len() - rest.len() + found.trailing_zeros() as usize);
        }
        rest = later;
    }
    Some(text.len() - rest.len() + memchr::memchr(b'\\', rest)?)
}

/// The number of leading bytes that a `key=value` pair shows as they are: printable ASCII without blanks, quotes, equals
/// signs and backslashes.
#[inline(always)]
pub fn leading_bare_bytes(block: &[u8; BLOCK]) -> usize {
    let stops = dispatch!(Level::baseline(), simd => {
        let bytes = u8x32::from_slice(simd, block);
        let is_sign = bytes.simd_eq(b'"') | bytes.simd_eq(b'\\') | bytes.simd_eq(b'=');
        (is_sign | (bytes - b'!').simd_gt(b'~' - b'!')).to_bitmask()
    });
    (stops | 1 << BLOCK).trailing_zeros() as usize
}

/// The offset of the first byte that is outside `first..=last`, and is not `also`.
#[inline(always)]
pub fn find_outside(text: &[u8], first: u8, last: u8, also: u8) -> Option<usize> {
    let search = |block: &[u8; BLOCK]| {
        let found = dispatch!(Level::baseline(), simd => {
            let bytes = u8x32::from_slice(simd, block);
            ((bytes - first).simd_gt(last - first) & bytes.simd_ne(also)).to_bitmask()
        });
        (found != 0).then(|| found.trailing_zeros() as usize)
    };
    let Some(end) = text.last_chunk() else {
        return text.iter().position(|byte| !(first..=last).contains(byte) && *byte != also);
    };
    for (number, block) in text.as_chunks().0.iter().enumerate() {
        if let Some(at) = search(block) {
            return Some(number * BLOCK + at);
        }
    }
    Some(text.len() - BLOCK + search(end)?)
}

/// The offset of the first byte that is one of `wanted`.
#[inline(always)]
pub fn find_any<const N: usize>(text: &[u8], wanted: [u8; N]) -> Option<usize> {
    let (blocks, rest) = text.as_chunks::<16>();
    for (number, block) in blocks.iter().enumerate() {
        let found = dispatch!(Level::baseline(), simd => {
            let bytes = u8x16::from_slice(simd, block);
            wanted[1..].iter().fold(bytes.simd_eq(wanted[0]), |all, one| all | bytes.simd_eq(*one)).to_bitmask()
        });
        if found != 0 {
            return Some(number * 16 + found.trailing_zeros() as usize);
        }
    }
    let at = rest.iter().position(|byte| wanted.iter().fold(false, |found, one| found | (one == byte)))?;
    Some(text.len() - rest.len() + at)
}

/// The parts of a text between its line feeds.
pub fn split_lines(text: &[u8]) -> impl Iterator<Item = &[u8]> {
    let mut start = 0;
    memchr::memchr_iter(b'\n', text)
        .chain([text.len()])
        .map(move |end| &text[std::mem::replace(&mut start, end + 1)..end])
}

/// Whether the text is at most two blocks of ASCII without quotes, backslashes and control characters. Such text is the
/// same with and without JSON escapes.
#[inline]
pub fn is_short_and_plain(text: &[u8]) -> bool {
    let is_plain = |word: &[u8; 8]| {
        const ONES: u64 = u64::from_ne_bytes([1; 8]);
        let word = u64::from_ne_bytes(*word);
        // A subtraction sets the high bit of a byte that is too small. Its borrow affects others only after such a byte.
        let is_equal = |byte: u8| (word ^ (ONES * u64::from(byte))).wrapping_sub(ONES);
        (word | word.wrapping_sub(ONES * u64::from(b' ')) | is_equal(b'"') | is_equal(b'\\')) & ONES << 7 == 0
    };
    match (text.last_chunk(), text.first_chunk::<4>().zip(text.last_chunk::<4>())) {
        (Some(last), _) => {
            text.len() <= 2 * BLOCK && is_plain(last) && text.as_chunks().0.iter().all(is_plain)
        }
        (None, Some(([a, b, c, d], [e, f, g, h]))) => is_plain(&[*a, *b, *c, *d, *e, *f, *g, *h]),
        (None, None) => text.iter().all(|byte| matches!(byte, b' '..=0x7f) && !matches!(byte, b'"' | b'\\')),
    }
}

/// Whether the text is valid UTF-8. Most is ASCII, which takes a fraction of the time to recognise.
#[inline]
pub fn is_utf8(text: &[u8]) -> bool {
    is_ascii(text) || std::str::from_utf8(text).is_ok()
}

/// The standard library tests up to 63 last bytes one by one. Here, the last block overlaps the one before.
#[inline(always)]
fn is_ascii(text: &[u8]) -> bool {
    let is_low = |block: &[u8; BLOCK]| {
        dispatch!(Level::baseline(), simd => u8x32::from_slice(simd, block).simd_gt(0x7f).to_bitmask()) == 0
    };
    match text.last_chunk() {
        Some(last) => is_low(last) && text.as_chunks().0.iter().all(is_low),
        None => is_short_and_plain(text) || text.is_ascii(),
    }
}

/// Like [`String::from_utf8_lossy`], which takes several times as long for valid text.
#[inline]
pub fn lossy_str(text: &[u8]) -> Cow<'_, str> {
    simdutf8::basic::from_utf8(text).map_or_else(|_| String::from_utf8_lossy(text), Cow::Borrowed)
}

/// A bit for each offset at which two blocks differ.
#[inline(always)]
pub fn differing_bytes(a: &[u8; BLOCK], b: &[u8; BLOCK]) -> u32 {
    let same = dispatch!(Level::baseline(), simd => u8x32::from_slice(simd, a).simd_eq(u8x32::from_slice(simd, b)).to_bitmask());
    !(same as u32)
}

/// Whether two blocks have the same first `length` bytes.
#[inline(always)]
pub fn have_prefix(a: &[u8; BLOCK], b: &[u8; BLOCK], length: usize) -> bool {
    differing_bytes(a, b).trailing_zeros() as usize >= length
}

/// Appends the first `length` bytes of `text`. It is fastest if `text` has a whole block.
#[inline(always)]
pub fn append_prefix(text: &[u8], length: usize, out: &mut Vec<u8>) {
    match text.first_chunk::<BLOCK>() {
        Some(block) if length <= BLOCK => {
            let end = out.len() + length;
            out.extend(*block);
            out.truncate(end);
        }
        _ => out.extend_from_slice(&text[..length]),
    }
}

/// Text that is written or compared often, with a copy of its first block.
#[derive(Clone, Debug, Default)]
pub struct PaddedText {
    block: [u8; BLOCK],
    text: Box<[u8]>,
}

impl PaddedText {
    /// Pads the text.
    pub fn new(text: impl Into<Box<[u8]>>) -> PaddedText {
        let (text, mut block): (Box<[u8]>, _) = (text.into(), [0; BLOCK]);
        block.iter_mut().zip(&text).for_each(|(to, from)| *to = *from);
        PaddedText { block, text }
    }

    /// The text without its padding.
    #[inline(always)]
    pub fn as_bytes(&self) -> &[u8] {
        &self.text
    }

    /// The padded text, if it fits a block.
    #[inline(always)]
    pub fn as_block(&self) -> Option<&[u8; BLOCK]> {
        (self.text.len() <= BLOCK).then_some(&self.block)
    }

    /// Appends the text.
    #[inline(always)]
    pub fn append_to(&self, out: &mut Vec<u8>) {
        match self.as_block() {
            Some(block) => append_prefix(block, self.text.len(), out),
            None => out.extend_from_slice(&self.text),
        }
    }
}

/// Lets `write` fill the start of `ROOM` new bytes, and keeps as many as it returns. One check of the capacity thus covers
/// several pieces.
#[inline(always)]
pub fn append_with<const ROOM: usize>(out: &mut Vec<u8>, write: impl FnOnce(&mut [u8; ROOM]) -> usize) {
    let start = out.len();
    out.extend_from_slice(&[0; ROOM]);
    if let Some(room) = out.last_chunk_mut() {
        let length = write(room);
        out.truncate(start + length);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn any_byte_at_any_offset_gives_the_result_of_a_loop() {
        let is_stop = |byte: &u8| *byte < b' ' || matches!(byte, b'"' | b'\\');
        for length in [1, 3, 4, 7, 8, 9, 31, 32, 33, 64, 65] {
            for (at, byte) in (0..length).flat_map(|at| (0..=u8::MAX).map(move |byte| (at, byte))) {
                let mut text = vec![b'7'; length];
                text[at] = byte;
                assert_eq!(leading_digits(&text), if byte.is_ascii_digit() { length } else { at });
                assert_eq!(find_any(&text, *b"( ]"), b"( ]".contains(&byte).then_some(at));
                assert_eq!(is_utf8(&text), byte.is_ascii());
                assert_eq!(find_backslash(&text), (byte == b'\\').then_some(at));
                assert_eq!(is_short_and_plain(&text), length <= 64 && byte.is_ascii() && !is_stop(&byte));
                if let Some(block) = text.first_chunk() {
                    assert_eq!(have_prefix(block, &[b'7'; BLOCK], 20), at >= 20 || byte == b'7');
                    assert_eq!(leading_string_bytes(block), block.iter().position(is_stop).unwrap_or(BLOCK));
                }
            }
        }
    }

    #[test]
    fn padding_is_never_written() {
        for length in [0, 1, 31, 32, 33, 100] {
            let (text, mut out) = (vec![b'a'; length], b"x".to_vec());
            PaddedText::new(text.clone()).append_to(&mut out);
            assert_eq!(out, [b"x", &text[..]].concat());
        }
    }
}
