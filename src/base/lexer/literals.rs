//! Searches a line for constant words. General searchers take longer to start than these take for the whole line.

use fearless_simd::{Level, dispatch, prelude::*, u8x16};

/// A longer needle could make the comparisons quadratic, and a longer text repays the preparation of `memmem`.
const MAX_NEEDLE: usize = 40;
const MAX_TEXT: usize = 2048;

/// The offset of the first occurrence of `needle`, like `memmem::find`.
pub fn find(text: &[u8], needle: &[u8]) -> Option<usize> {
    let places = text.len().checked_sub(needle.len())? + 1;
    let (&[first, .., last], ..=MAX_NEEDLE, ..=MAX_TEXT) = (needle, needle.len(), text.len()) else {
        return memchr::memmem::find(text, needle);
    };
    let ends = &text[needle.len() - 1..];
    let Some(last_start) = places.checked_sub(16) else {
        return text.windows(needle.len()).position(|word| word[0] == first && word == needle);
    };

    let mut start = 0;
    loop {
        let mut candidates = dispatch!(Level::baseline(), simd => {
            let firsts = u8x16::from_slice(simd, &text[start..start + 16]).simd_eq(first);
            (firsts & u8x16::from_slice(simd, &ends[start..start + 16]).simd_eq(last)).to_bitmask()
        });
        while candidates != 0 {
            let at = start + candidates.trailing_zeros() as usize;
            if text[at..].starts_with(needle) {
                return Some(at);
            }
            candidates &= candidates - 1;
        }
        if start == last_start {
            return None;
        }
        start = last_start.min(start + 16);
    }
}

/// The text before and after the first `separator`, like `str::split_once`.
pub fn split_once<'t>(text: &'t str, separator: &str) -> Option<(&'t str, &'t str)> {
    let at = find(text.as_bytes(), separator.as_bytes())?;
    Some((&text[..at], &text[at + separator.len()..]))
}

const TABLE_BITS: u32 = 13;

/// Literals that each stand for some bits.
///
/// The search looks up the three bytes at every second offset. Unlike an automaton's steps, these lookups do not wait
/// for each other.
#[derive(Debug)]
pub struct LiteralSet {
    /// For each hash, its number in `buckets`. The first of those is empty.
    table: Box<[u16; 1 << TABLE_BITS]>,
    buckets: Vec<Vec<Candidate>>,
    /// The literals of under four bytes.
    short: Vec<(Vec<u8>, u64)>,
}

#[derive(Debug)]
struct Candidate {
    literal: Vec<u8>,
    /// Its first bytes.
    head: [u8; 4],
    /// The offset of the hashed bytes in it.
    offset: usize,
    bits: u64,
}

/// Hashes the three low bytes.
#[inline(always)]
fn hash(word: u32) -> usize {
    (word.wrapping_mul(0x9e37_7900) >> (32 - TABLE_BITS)) as usize
}

impl LiteralSet {
    /// Takes each literal with its bits.
    pub fn new<'a>(literals: impl IntoIterator<Item = (&'a [u8], u64)>) -> LiteralSet {
        let mut set = LiteralSet {
            table: Box::new([0; 1 << TABLE_BITS]),
            buckets: vec![Vec::new()],
            short: Vec::new(),
        };
        for (literal, bits) in literals {
            let Some(&head) = literal.first_chunk() else {
                set.short.push((literal.to_vec(), bits));
                continue;
            };
            for offset in 0..2 {
                let number = &mut set.table[hash(u32::from_le_bytes(head) >> (8 * offset))];
                if *number == 0 {
                    *number = set.buckets.len() as u16;
                    set.buckets.push(Vec::new());
                }
                set.buckets[usize::from(*number)].push(Candidate {
                    literal: literal.to_vec(),
                    head,
                    offset,
                    bits,
                });
            }
        }
        set
    }

    /// The bits of all literals that occur in a text.
    pub fn bits_in(&self, text: &[u8]) -> u64 {
        let short = self.short.iter().filter(|(literal, _)| find(text, literal).is_some());
        let mut found = short.fold(0, |all, (_, bits)| all | bits);
        let mut at = 0;
        while let Some(bytes) = text[at..].first_chunk() {
            let word = u64::from_le_bytes(*bytes);
            let first = self.table[hash(word as u32)];
            let second = self.table[hash((word >> 16) as u32)];
            let third = self.table[hash((word >> 32) as u32)];
            if first | second | third != 0 {
                found |= self.verify(first, text, at)
                    | self.verify(second, text, at + 2)
                    | self.verify(third, text, at + 4);
            }
            at += 6;
        }
        while let Some(&[a, b, c]) = text[at..].first_chunk() {
            found |= self.verify(self.table[hash(u32::from_le_bytes([a, b, c, 0]))], text, at);
            at += 2;
        }
        found
    }

    #[inline(always)]
    fn verify(&self, bucket: u16, text: &[u8], at: usize) -> u64 {
        let mut found = 0;
        for Candidate { literal, head, offset, bits } in &self.buckets[usize::from(bucket)] {
            let rest = &text[at.saturating_sub(*offset)..];
            if rest.first_chunk() == Some(head) && rest.starts_with(literal) {
                found |= bits;
            }
        }
        found
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn both_searches_agree_with_the_standard_one(text in "[ab]{0,60}", needles in proptest::collection::vec("[ab]{0,8}", 1..20)) {
            let set = LiteralSet::new(needles.iter().enumerate().map(|(at, needle)| (needle.as_bytes(), 1 << at)));
            for (at, needle) in needles.iter().enumerate() {
                assert_eq!(find(text.as_bytes(), needle.as_bytes()), text.find(needle));
                assert_eq!(set.bits_in(text.as_bytes()) >> at & 1 == 1, text.contains(needle));
            }
        }
    }
}
