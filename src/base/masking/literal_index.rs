//! Finds a few hundred short literals in any letter case.
//!
//! * A table, indexed by a hash of three bytes, names the literals that may start at an offset. The lookups do not depend
//!   on each other, so the CPU overlaps them; each step of an automaton waits for the one before.
//! * The SIMD search of `parse` does not serve here: this many literals of three bytes would match almost everywhere.

use std::ops::{ControlFlow, Range};

use fearless_simd::{Level, dispatch, prelude::*, u8x16, u16x8};

/// The table has an entry for each hash. A smaller one has so many false hits that it is slower.
const SLOTS: usize = 1 << u16::BITS;

/// Offsets hashed at once.
const STEP: usize = 16;

/// The factors of a hash's first two bytes, and of the third.
const FACTORS: [u16; 2] = [0x9e37, 0x6b45];

/// Clearing this bit makes a letter upper case.
const CASE_BIT: u8 = 0x20;

/// A set of literals, each with a tag.
pub struct LiteralIndex<T> {
    /// The number of a bucket, or 0.
    table: Box<[u8; SLOTS]>,
    buckets: Vec<Vec<Literal<T>>>,
}

#[derive(Clone, PartialEq)]
struct Literal<T> {
    /// The bits of the [`first_word`] that count: those of the text, without the case of its letters.
    mask: u64,
    /// Their values.
    start: u64,
    text: Box<[u8]>,
    tag: T,
}

impl<T> Literal<T> {
    fn new(text: &[u8], tag: T) -> Literal<T> {
        let to_mask = |byte: &u8| if byte.is_ascii_alphabetic() { !CASE_BIT } else { u8::MAX };
        let mask = first_word(&Vec::from_iter(text.iter().map(to_mask)));
        Literal { mask, start: first_word(text) & mask, text: text.into(), tag }
    }

    /// `word` is the [`first_word`] of `text`.
    #[inline(always)]
    fn starts(&self, word: u64, text: &[u8]) -> bool {
        word & self.mask == self.start
            && text.get(..self.text.len()).is_some_and(|found| {
                found.len() <= size_of::<u64>() || found.eq_ignore_ascii_case(&self.text)
            })
    }
}

impl<T: Copy + PartialEq> LiteralIndex<T> {
    /// Indexes literals of at least two bytes.
    pub fn new(literals: &[(String, T)]) -> LiteralIndex<T> {
        let mut index = LiteralIndex { table: Box::new([0; SLOTS]), buckets: vec![Vec::new(); 256] };
        let mut numbers = (1..=u8::MAX).cycle();
        for (literal, tag) in literals {
            let (bytes, own) = (literal.as_bytes(), numbers.next().unwrap_or(1));
            for third in bytes.get(2).map_or(0..=u8::MAX, |third| *third..=*third) {
                let number = &mut index.table[slot([bytes[0], bytes[1], third])];
                *number = if *number == 0 { own } else { *number };
                let bucket = &mut index.buckets[usize::from(*number)];
                let entry = Literal::new(bytes, *tag);
                if !bucket.contains(&entry) {
                    bucket.push(entry);
                }
            }
        }
        index
    }

    /// Calls `f` with every occurrence, also overlapping ones, in the order of their starts.
    #[inline(always)]
    pub fn find<B>(
        &self,
        text: &[u8],
        mut f: impl FnMut(Range<usize>, T) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut first = 0;
        while first < text.len() {
            let offsets;
            (first, offsets) = self.next_candidates(text, first);
            self.confirm(text, first, offsets, &mut f)?;
            first += STEP;
        }
        ControlFlow::Continue(())
    }

    /// The start of the next block with a candidate, or of the last block, and the bucket at each of its offsets. Inlining
    /// would cost this loop its registers.
    #[inline(never)]
    fn next_candidates(&self, text: &[u8], first: usize) -> (usize, [u8; STEP]) {
        let mut rest = &text[first..];
        while let Some(block) = rest.first_chunk() {
            let slots = slots(block);
            if self.has_candidate(&slots) {
                return (text.len() - rest.len(), self.buckets_at(&slots));
            }
            rest = &rest[STEP..];
        }

        let mut last = [0; STEP + 3];
        last[..rest.len()].copy_from_slice(rest);
        (text.len() - rest.len(), self.buckets_at(&slots(&last)))
    }

    #[inline(always)]
    fn has_candidate(&self, slots: &BlockSlots) -> bool {
        slots.as_flattened().iter().fold(0, |any, slot| any | self.table[usize::from(*slot)]) != 0
    }

    #[inline(never)]
    fn buckets_at(&self, slots: &BlockSlots) -> [u8; STEP] {
        std::array::from_fn(|at| self.table[usize::from(slots[at % 2][at / 2])])
    }

    /// Calls `f` with the literals of a block's buckets that are really there.
    #[inline(always)]
    fn confirm<B>(
        &self,
        text: &[u8],
        first: usize,
        numbers: [u8; STEP],
        f: &mut impl FnMut(Range<usize>, T) -> ControlFlow<B>,
    ) -> ControlFlow<B> {
        let mut offsets =
            dispatch!(Level::baseline(), simd => u8x16::from_slice(simd, &numbers).simd_ne(0).to_bitmask());
        while offsets != 0 {
            let at = offsets.trailing_zeros() as usize % STEP;
            offsets &= offsets - 1;

            let start = first + at;
            let rest = text.get(start..).unwrap_or_default();
            let word = first_word(rest);
            for literal in &self.buckets[usize::from(numbers[at])] {
                if literal.starts(word, rest) {
                    f(start..start + literal.text.len(), literal.tag)?;
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// The first eight bytes of a text, and zeros after a shorter one.
#[inline(always)]
fn first_word(text: &[u8]) -> u64 {
    let padded = || std::array::from_fn(|at| text.get(at).copied().unwrap_or(0));
    u64::from_le_bytes(text.first_chunk().copied().unwrap_or_else(padded))
}

/// Hashes three bytes, regardless of their case.
fn slot(bytes: [u8; 3]) -> usize {
    let [a, b, c] = bytes.map(|byte| byte & !CASE_BIT);
    let hash = |bytes, factor: u16| u16::from_ne_bytes(bytes).wrapping_mul(factor);
    usize::from(hash([a, b], FACTORS[0]).wrapping_add(hash([c, 0], FACTORS[1])))
}

/// The [`slot`] of each even offset, and of each odd one.
type BlockSlots = [[u16; STEP / 2]; 2];

#[inline(always)]
fn slots(block: &[u8; STEP + 3]) -> BlockSlots {
    dispatch!(Level::baseline(), simd => [0, 1].map(|first| {
        let hash = |at: usize, mask, factor: u16| {
            let pairs: u16x8<_> = u8x16::from_slice(simd, &block[at..at + STEP]).bitcast();
            (pairs & u16::from_ne_bytes(mask)) * factor
        };
        let sum = hash(first, [!CASE_BIT; 2], FACTORS[0]) + hash(first + 2, [!CASE_BIT, 0], FACTORS[1]);
        sum.into()
    }))
}

#[cfg(test)]
mod tests {
    use aho_corasick::AhoCorasick;
    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn finds_what_an_automaton_finds(
            literals in prop::collection::vec("[abcdefKL_\\\\é]{2,5}", 1..300),
            long in "[abK_]{7,12}",
            text in "[abcdefABkL_\\\\|é\0 ]{0,70}",
        ) {
            let text = format!("{}!{text}{}", &long[..long.len() - 1], long.to_uppercase());
            let literals = [literals, vec![long]].concat();
            let automaton = AhoCorasick::builder().ascii_case_insensitive(true).build(&literals).unwrap();
            let hits = automaton.find_overlapping_iter(&text);
            let mut expected: Vec<_> = hits.map(|hit| (hit.start(), hit.end(), hit.pattern().as_usize())).collect();
            let (index, mut found) = (LiteralIndex::new(&literals.into_iter().zip(0..).collect::<Vec<_>>()), Vec::new());
            let _: ControlFlow<()> = index.find(text.as_bytes(), |range, tag| {
                found.push((range.start, range.end, tag));
                ControlFlow::Continue(())
            });
            prop_assert!(found.is_sorted_by_key(|hit| hit.0));
            expected.sort_unstable();
            found.sort_unstable();
            prop_assert_eq!(found, expected);
        }
    }
}
