//! Finds words that Python's Rich may have wrapped into its column.
//!
//! Every piece of such a word but the first follows an indentation, and every one but the last ends its line's text.
//! The order of the pieces is not checked, because the lines of other streams may be between them.

use fearless_simd::{Level, Simd, dispatch, prelude::*, u8x64};

use crate::pipeline::skipping::Word;

/// The words of a search, in lower case.
#[derive(Debug)]
pub(super) struct WrappedWords {
    words: Vec<Vec<u8>>,
    /// For each byte, the words and their places at which a later piece can start with it.
    starts: Vec<Vec<(usize, usize)>>,
}

impl WrappedWords {
    pub fn new(words: &[Word]) -> WrappedWords {
        let words = Vec::from_iter(words.iter().map(|word| word.text.as_bytes().to_ascii_lowercase()));
        let mut starts = vec![Vec::new(); 256];
        for (number, word) in words.iter().enumerate() {
            for (place, byte) in word.iter().enumerate().skip(1) {
                starts[usize::from(*byte)].push((number, place));
            }
        }
        WrappedWords { words, starts }
    }

    /// Whether a text has all pieces of a word.
    pub fn may_be_in(&self, text: &[u8]) -> bool {
        // For each word and place, a bit for the end of each piece that starts there.
        let mut pieces: Vec<[u64; 64]> = Vec::new();
        let mut note_pieces = |at: usize| {
            let line = &text[at..];
            for &(number, place) in &self.starts[usize::from(line[0].to_ascii_lowercase())] {
                let rest = &self.words[number][place..];
                let length = rest.iter().zip(line).take_while(|(a, b)| **a == b.to_ascii_lowercase()).count();
                if length == rest.len() || ends_piece(&line[rest[..length].trim_ascii_end().len()..]) {
                    pieces.resize(self.words.len(), [0; 64]);
                    pieces[number][place] |=
                        1 << (place + length + usize::from(rest.get(length) == Some(&b' ')));
                }
            }
        };
        dispatch!(Level::new(), simd => for_each_indented(simd, text, &mut note_pieces));
        self.words.iter().zip(&pieces).any(|(word, pieces)| is_complete(word, pieces, text))
    }
}

/// Whether the text has a first piece that the later `pieces` continue to the word's end.
fn is_complete(word: &[u8], pieces: &[u64; 64], text: &[u8]) -> bool {
    let mut reaching = 1 << word.len();
    (1..word.len()).rev().any(|place| {
        let reaches_end = pieces[place] & reaching != 0;
        reaching |= u64::from(reaches_end) << place;
        reaches_end && has_first_piece(word[..place].trim_ascii_end(), text)
    })
}

fn has_first_piece(piece: &[u8], text: &[u8]) -> bool {
    memchr::memchr2_iter(piece[0], piece[0].to_ascii_uppercase(), text).any(|at| {
        let found = text[at..].split_at_checked(piece.len());
        found.is_some_and(|(start, rest)| start.eq_ignore_ascii_case(piece) && ends_piece(rest))
    })
}

/// Whether padding, a line end or the end of an envelope's string follows.
fn ends_piece(rest: &[u8]) -> bool {
    rest.first().is_none_or(|next| next.is_ascii_whitespace() || matches!(next, b'\\' | b'"'))
}

/// Calls `visit` with the offset of each byte that ends a run of eight spaces or more.
#[inline(always)]
fn for_each_indented<S: Simd>(simd: S, text: &[u8], visit: &mut impl FnMut(usize)) {
    let (vectors, rest) = text.as_chunks::<64>();
    let mut last = [b' '; 64];
    last[..rest.len()].copy_from_slice(rest);

    let mut previous = 0;
    for (number, vector) in vectors.iter().chain([&last]).enumerate() {
        let spaces = u8x64::from_slice(simd, vector).simd_eq(b' ').to_bitmask();
        let mut runs = u128::from(spaces) << 64 | u128::from(previous);
        runs &= runs << 1;
        runs &= runs << 2;
        runs &= runs << 4;
        previous = spaces;

        let mut ends = (runs >> 63) as u64 & !spaces;
        while ends != 0 {
            visit(64 * number + ends.trailing_zeros() as usize);
            ends &= ends - 1;
        }
    }
}
