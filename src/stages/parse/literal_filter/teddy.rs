//! SIMD multi-literal search, a variant of the Teddy algorithm.
//!
//! * Each literal is represented by a few of its bytes, its [`window`](fingerprints), and belongs to a group with one
//!   bit. For each window position, a table maps a byte's low nibble to the matching groups. One vector instruction per
//!   table tests dozens of offsets. Offsets where a group matches in all tables are then verified.
//! * The false positive rate depends on the choice of windows and groups.
//! * All occurrences are found, including overlapping ones.
//! * JSON escapes that could hide a literal (`\u0074`) are searched for too, in separate groups.
//!
//! With the 35 literals of `extract: tools`, it is three times as fast as `aho-corasick`: 16 GB/s against 5.3 on an AMD
//! EPYC with AVX-512, line ends included. `cargo bench --bench stages -- prefilter` compares them.

mod fingerprints;

use fearless_simd::{Level, Simd, dispatch, prelude::*};

use fingerprints::{GROUPS, LiteralWindow, WINDOW};

use crate::lexer::ansi::ESC;

/// Bytes in the widest vector.
const MAX_VECTOR_BYTES: usize = 64;

/// Bytes per block, one for each bit of a `u64` mask.
const BLOCK: usize = 64;

/// Blocks scanned before candidates are verified, so that the tables stay in registers.
const BLOCKS_PER_ROUND: usize = 32;

/// Maps a low nibble to the groups that have it at one window position. Sixteen entries, repeated.
type NibbleTable = [u8; MAX_VECTOR_BYTES];

/// A set of literals.
#[derive(Clone, Debug)]
pub(super) struct LiteralSearch {
    tables: Box<[NibbleTable; WINDOW]>,
    /// Window length, limited by the shortest literal.
    length: usize,
    literals: Vec<SearchLiteral>,
    /// Hash table indexed by [`slot`]: the 1-based index of the first literal in each chain.
    slots: Box<[u16; SLOTS]>,
    /// Characters whose `\u` escape counts as a hit.
    escapable: Box<[bool; 256]>,
}

/// A literal, split around its window.
#[derive(Clone, Debug)]
struct SearchLiteral {
    window: u32,
    before: Box<[u8]>,
    after: Box<[u8]>,
    /// The 1-based index of the next literal in the hash chain.
    next: u16,
}

/// Hash table size. Much larger than the number of literals, so most false positives hit an empty slot.
const SLOTS: usize = 1 << 10;

/// The slot of a window.
fn slot(window: u32) -> usize {
    // Knuth's multiplicative hashing: the high bits depend on all input bits.
    (window.wrapping_mul(0x9e37_79b1) >> 22) as usize
}

impl LiteralSearch {
    /// Builds a search for literals of at least [`MIN_LITERAL_LEN`](fingerprints::MIN_LITERAL_LEN) bytes.
    ///
    /// The `\u` escapes of the characters in `escapable` are reported too, because they may hide a match.
    pub(super) fn new(literals: &[&[u8]], escapable: Box<[bool; 256]>) -> LiteralSearch {
        let length = literals.iter().map(|literal| literal.len()).min().unwrap_or(WINDOW).min(WINDOW);
        let mut tables = Box::new([[0; MAX_VECTOR_BYTES]; WINDOW]);
        let (mut known, mut slots) = (Vec::new(), Box::new([0; SLOTS]));
        for (literal, LiteralWindow { at, group }) in
            literals.iter().zip(fingerprints::choose(literals, length))
        {
            let window = &literal[at..at + length];
            add(&mut tables, group, window);
            let (before, after) = (literal[..at].into(), literal[at + length..].into());
            let window = key(window, length);
            let next = std::mem::replace(&mut slots[slot(window)], known.len() as u16 + 1);
            known.push(SearchLiteral { window, before, after, next });
        }
        for code in (0..=u8::MAX).filter(|code| escapable[usize::from(*code)]) {
            for digits in [format!("u{code:04x}"), format!("u{code:04X}")] {
                // Container engines always escape `<`, `>` and `&`. Codes that share a digit with them get a separate
                // group to limit false positives.
                match code >> 4 {
                    3 => add(&mut tables, GROUPS + 1, &digits.as_bytes()[1..]),
                    _ => add(&mut tables, GROUPS, digits.as_bytes()),
                }
            }
        }
        LiteralSearch { tables, length, literals: known, slots, escapable }
    }

    /// Appends the offsets of matching windows, relevant `\u` escapes and ANSI codes to `found`, and of newlines to
    /// `line_ends`. Both are ascending, without duplicates.
    pub(super) fn find(&self, text: &[u8], found: &mut Vec<u32>, line_ends: &mut Vec<u32>) {
        let level = Level::new();
        match self.length {
            WINDOW => dispatch!(level, simd => self.find_with::<_, { WINDOW }>(simd, text, found, line_ends)),
            _ => {
                dispatch!(level, simd => self.find_with::<_, { fingerprints::MIN_LITERAL_LEN }>(simd, text, found, line_ends))
            }
        }
    }

    #[inline(always)]
    fn find_with<S: Simd, const LENGTH: usize>(
        &self,
        simd: S,
        text: &[u8],
        found: &mut Vec<u32>,
        line_ends: &mut Vec<u32>,
    ) {
        let tables: [S::u8s; LENGTH] =
            std::array::from_fn(|position| S::u8s::from_slice(simd, &self.tables[position][..S::u8s::LEN]));
        let (mut starts, mut ends) = ([(0, 0); BLOCKS_PER_ROUND + 1], [0; BLOCKS_PER_ROUND + 1]);
        // Zero-padded copy of the final bytes.
        let mut last = [0; BLOCKS_PER_ROUND * BLOCK + WINDOW];
        let mut at = 0;
        while at < text.len() {
            let bytes = text.get(at..at + BLOCKS_PER_ROUND * BLOCK + LENGTH).unwrap_or_else(|| {
                let rest = &text[at..];
                last[..rest.len()].copy_from_slice(rest);
                &last[..rest.len().min(BLOCKS_PER_ROUND * BLOCK).next_multiple_of(BLOCK) + LENGTH]
            });
            // Branchless, because the CPU would often mispredict whether a block has candidates.
            let (mut count, mut lines) = (0, 0);
            for block in (0..bytes.len() - LENGTH).step_by(BLOCK) {
                let (candidates, mut newlines) =
                    scan_block(simd, &tables, &bytes[block..block + BLOCK + LENGTH]);
                let base = (at + block) as u32;
                starts[count] = (base, candidates);
                count += usize::from(candidates != 0);
                ends[lines] = base + newlines.trailing_zeros();
                lines += usize::from(newlines != 0);
                while newlines & newlines.wrapping_sub(1) != 0 {
                    // Lines this short are rare.
                    newlines &= newlines - 1;
                    line_ends.extend_from_slice(&ends[..lines]);
                    (ends[0], lines) = (base + newlines.trailing_zeros(), 1);
                }
            }
            line_ends.extend_from_slice(&ends[..lines]);
            self.verify(text, &starts[..count], found);
            at += BLOCKS_PER_ROUND * BLOCK;
        }
    }

    /// Verifies candidates and appends the matches. Each block is a base offset and a bit mask.
    fn verify(&self, text: &[u8], blocks: &[(u32, u64)], found: &mut Vec<u32>) {
        for (base, candidates) in blocks {
            let mut candidates = *candidates;
            while candidates != 0 {
                let at = base + candidates.trailing_zeros();
                candidates &= candidates - 1;
                if self.matches_at(text, at as usize) {
                    found.push(at);
                }
            }
        }
    }

    /// Whether a literal's window, or an escape that may hide one, starts at `at`.
    #[inline]
    fn matches_at(&self, text: &[u8], at: usize) -> bool {
        // The zero padding can produce candidates, since it shares its low nibble with `0` and `p`.
        let Some((before, rest)) = text.split_at_checked(at).filter(|(_, rest)| !rest.is_empty()) else {
            return false;
        };
        let window = key(rest, self.length);
        let mut number = self.slots[slot(window)];
        while let Some(literal) = self.literals.get(usize::from(number).wrapping_sub(1)) {
            if literal.window == window && literal.matches_context(before, &rest[self.length..]) {
                return true;
            }
            number = literal.next;
        }
        rest[0] == ESC || self.is_escape_at(text, at)
    }

    /// Whether `at` points to the `u` or the digits of a relevant `\u` escape.
    fn is_escape_at(&self, text: &[u8], at: usize) -> bool {
        let at = at + usize::from(text[at] == b'u');
        let Some([b'0', b'0', upper, lower]) = text.get(at..at + 4) else { return false };
        let digit = |digit: u8| char::from(digit).to_digit(16);
        let code = digit(*upper).zip(digit(*lower)).map(|(upper, lower)| upper << 4 | lower);
        code.is_some_and(|code| self.escapable[code as usize]) && text[..at].ends_with(b"\\u")
    }
}

/// Adds a window's nibbles to the tables for `group`.
fn add(tables: &mut [NibbleTable; WINDOW], group: usize, window: &[u8]) {
    for (table, byte) in tables.iter_mut().zip(window) {
        table.iter_mut().skip(usize::from(byte & 15)).step_by(16).for_each(|groups| *groups |= 1 << group);
    }
}

impl SearchLiteral {
    fn matches_context(&self, before: &[u8], after: &[u8]) -> bool {
        // These are usually a few bytes, so a loop is faster than `memcmp`.
        let is_same = |text: &[u8], own: &[u8]| text.iter().zip(own).all(|(a, b)| a == b);
        after.len() >= self.after.len()
            && before.len() >= self.before.len()
            && is_same(after, &self.after)
            && is_same(&before[before.len() - self.before.len()..], &self.before)
    }
}

/// Packs the first `length` bytes into an integer. Shorter text is zero-padded and so matches no window.
#[inline]
fn key(text: &[u8], length: usize) -> u32 {
    let first = text.first_chunk().copied().unwrap_or_else(|| {
        let mut first = [0; WINDOW];
        first[..text.len()].copy_from_slice(text);
        first
    });
    u32::from_le_bytes(first) & (u32::MAX >> (8 * (WINDOW - length)))
}

/// Returns bit masks of the candidates and newlines in a block. `bytes` is the block plus one window length.
#[inline(always)]
fn scan_block<S: Simd, const LENGTH: usize>(simd: S, tables: &[S::u8s; LENGTH], bytes: &[u8]) -> (u64, u64) {
    let width = S::u8s::LEN;
    let (mut candidates, mut newlines) = (0, 0);
    for at in (0..BLOCK).step_by(width) {
        let first = S::u8s::from_slice(simd, &bytes[at..at + width]);
        let mut groups = S::u8s::splat(simd, u8::MAX);
        for (position, table) in tables.iter().enumerate() {
            let bytes = S::u8s::from_slice(simd, &bytes[at + position..at + position + width]);
            // Literals are ASCII. Bytes from 0x80 index out of range, where any result is harmless.
            groups &= table.swizzle_dyn_within_blocks(bytes & 0x8f);
        }
        candidates |= (groups.simd_ne(0) | first.simd_eq(ESC)).to_bitmask() << at;
        newlines |= first.simd_eq(b'\n').to_bitmask() << at;
    }
    (candidates, newlines)
}

#[cfg(test)]
mod tests {
    use super::*;
    use proptest::prelude::*;

    #[test]
    fn finds_unicode_escapes() {
        let mut hidden = Box::new([false; 256]);
        [ESC, b'"', b'.', b'o', b'=', b'J'].iter().for_each(|code| hidden[usize::from(*code)] = true);
        for literal in [&b"tool"[..], b"too"] {
            let search = LiteralSearch::new(&[literal], hidden.clone());
            for code in 0..=u16::MAX {
                for text in [format!("a\\u{code:04x} b"), format!("a\\u{code:04X}")] {
                    let mut found = vec![];
                    search.find(text.as_bytes(), &mut found, &mut vec![]);
                    let is_hidden = hidden.get(usize::from(code)).copied().unwrap_or(false);
                    assert_eq!(found.is_empty(), !is_hidden, "{text}");
                    assert!(found.iter().all(|at| matches!(at, 2 | 3)), "{text}");
                }
            }
            let mut found = vec![];
            search.find(b"x006f \x1b[1m", &mut found, &mut vec![]);
            assert_eq!(found, [6]);
        }
    }

    fn agree(literals: &[Vec<u8>], text: &[u8]) {
        let literals: Vec<&[u8]> = literals.iter().map(Vec::as_slice).collect();
        let (mut found, mut line_ends) = (vec![], vec![]);
        let search = LiteralSearch::new(&literals, Box::new([false; 256]));
        search.find(text, &mut found, &mut line_ends);
        let chosen = fingerprints::choose(&literals, search.length);
        let is_there = |at: &u32| {
            literals.iter().zip(&chosen).any(|(literal, window)| {
                (*at as usize).checked_sub(window.at).is_some_and(|at| text[at..].starts_with(literal))
            })
        };
        let all: Vec<u32> = (0..text.len() as u32).filter(is_there).collect();
        assert_eq!(found, all, "{literals:?} in {text:?}");
        let all: Vec<u32> = (0..text.len() as u32).filter(|at| text[*at as usize] == b'\n').collect();
        assert_eq!(line_ends, all, "{text:?}");
    }

    #[test]
    fn finds_literals_at_any_offset() {
        let literals = [b"abcd".to_vec(), b"tool_x".to_vec(), b"ol_x".to_vec(), b"zzzz".to_vec()];
        for length in (0..300).chain(4000..4200) {
            let mut text = vec![b'.'; length];
            agree(&literals, &text);
            text.extend_from_slice(b"tool_xabcdzzzzz");
            agree(&literals, &text);
            text.extend(vec![b'.'; length % 70]);
            agree(&literals, &text);
        }
        agree(&[], b"text");
    }

    #[test]
    fn finds_nothing_past_the_end() {
        for literal in [&b"000"[..], b"pp0@", b"   "] {
            for length in 0..70 {
                agree(&[literal.to_vec()], &b"0p".repeat(length));
                agree(&[literal.to_vec()], &[b"x".repeat(length), literal.to_vec()].concat());
            }
        }
    }

    proptest! {
        #[test]
        fn no_false_negatives_or_positives(
            literals in proptest::collection::vec(proptest::collection::vec(97..101u8, 3..7), 1..30),
            text in proptest::collection::vec(prop_oneof![96..102u8, Just(0xe3), Just(b'\n')], 0..400),
            before in 0..9000usize,
        ) {
            agree(&literals, &[vec![b'.'; before], text].concat());
        }
    }
}
