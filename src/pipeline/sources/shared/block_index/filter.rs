//! The Bloom filters of a block's servers and of its case-folded 4-grams, which serve any part of a word.
//!
//! Ids and times make up most different 4-grams. They have a filter of their own, which gets the room that is left, so
//! that they cannot crowd out the words. An id is long enough to be ruled out by a crowded filter.
//!
//! The stored form is the size of the words' filter in two bytes, the number of probes of each filter, and the two.

use memchr::memmem;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::pipeline::skipping::block_search::reveal;
use crate::pipeline::skipping::{SearchTerm, SearchTerms};

/// The size of a key, which is the hash of a 4-gram.
const KEY_BITS: u32 = 20;

/// Bounds on the size of both filters. The upper one leaves room in a gzip header's extra field.
const MIN_BYTES: usize = 64;
const MAX_BYTES: usize = 60_000;

const HEADER_BYTES: usize = 4;

/// Stands for the server of a line that may have any.
const ANY_SERVER: &[u8] = b"";

/// The bit 1 marks what is no digit, and the bit 2 a hexadecimal letter.
const CLASSES: [u8; 256] = {
    let mut classes = [1; 256];
    let mut byte = 0_u8;
    while byte < 128 {
        if byte.is_ascii_hexdigit() {
            classes[byte as usize] = if byte.is_ascii_digit() { 0 } else { 3 };
        }
        byte += 1;
    }
    classes
};

/// Calls `visit` with the key of each 4-gram. Those of ids have the bit above [`KEY_BITS`].
#[inline(always)]
fn for_each_key(text: &[u8], mut visit: impl FnMut(u32)) {
    let mut gram = 0_u32;
    let mut classes = 0_u8;
    for (at, &byte) in text.iter().enumerate() {
        gram = gram << 8 | u32::from(byte | 0x20);
        classes = classes << 2 | CLASSES[usize::from(byte)];
        let is_of_id = (classes & 0x55 != 0x55) | (classes == 0xff);
        if at >= 3 {
            visit(u32::from(is_of_id) << KEY_BITS | gram.wrapping_mul(0x9e37_79b1) >> (32 - KEY_BITS));
        }
    }
}

/// A server counts as four 4-grams of a word.
fn server_keys(name: &[u8]) -> [u32; 4] {
    [0, 1, 2, 3].map(|seed| (xxh3_64_with_seed(name, seed) >> (64 - KEY_BITS)) as u32)
}

/// The byte and the bit of each of a key's probes in a filter of this many bytes.
fn probes(key: u32, count: u8, bytes: usize) -> impl Iterator<Item = (usize, u8)> {
    (0..count).map(move |probe| {
        let bit = ((xxh3_64_with_seed(&key.to_le_bytes(), probe.into()) >> 32) * 8 * bytes as u64) >> 32;
        (bit as usize / 8, 1 << (bit % 8))
    })
}

/// Whether the block of a stored filter may have a record with the terms.
pub(super) fn allows(filter: &[u8], terms: &SearchTerms) -> bool {
    let Some((&[low, high, word_probes, id_probes], both)) = filter.split_first_chunk::<HEADER_BYTES>()
    else {
        return true;
    };
    let Some((words, ids)) = both.split_at_checked(u16::from_le_bytes([low, high]).into()) else {
        return true;
    };
    let has = |key: u32| {
        let (bits, count) = if key >> KEY_BITS == 0 { (words, word_probes) } else { (ids, id_probes) };
        probes(key, count, bits.len()).all(|(at, bit)| bits.get(at).is_none_or(|byte| byte & bit != 0))
    };

    terms.allow(|term| match term {
        SearchTerm::Server(name) => {
            [name.as_bytes(), ANY_SERVER].iter().any(|name| server_keys(name).into_iter().all(has))
        }
        SearchTerm::Word(word) => {
            let mut has_all = true;
            for_each_key(word.text.as_bytes(), |key| has_all = has_all && has(key));
            has_all
        }
    })
}

/// Collects the keys of one block at a time, as a bit each.
pub(super) struct FilterBuilder(Vec<u64>);

impl Default for FilterBuilder {
    fn default() -> FilterBuilder {
        FilterBuilder(vec![0; (2 << KEY_BITS) / 64])
    }
}

impl FilterBuilder {
    #[inline(always)]
    fn add(&mut self, key: u32) {
        self.0[key as usize / 64] |= 1 << (key % 64);
    }

    pub fn add_server(&mut self, name: Option<&[u8]>) {
        server_keys(name.unwrap_or(ANY_SERVER)).into_iter().for_each(|key| self.add(key));
    }

    /// Adds a block's text, and returns its filter of about `room` bytes at most.
    pub fn finish(&mut self, block: &[u8], room: usize) -> Vec<u8> {
        for_each_key(block, |key| self.add(key));
        let may_hide = |text: &&[u8]| {
            !text.is_ascii()
                || [&b"\\u"[..], b"\\/", b"\x1b"].iter().any(|mark| memmem::find(text, mark).is_some())
        };
        if may_hide(&block) {
            for line in block.split(|byte| *byte == b'\n').filter(may_hide) {
                for_each_key(&reveal(line), |key| self.add(key));
            }
        }

        let keys = self.take_keys();
        let (words, ids) = keys.split_at(keys.partition_point(|key| key >> KEY_BITS == 0));
        let room = room.clamp(MIN_BYTES, MAX_BYTES);
        let word_bytes = words.len().clamp(1, (room / 3).max(room * words.len() / (keys.len() + 1)));
        let id_bytes = ids.len().clamp(1, room - word_bytes);

        let mut filter = vec![0; HEADER_BYTES + word_bytes + id_bytes];
        filter[..2].copy_from_slice(&(word_bytes as u16).to_le_bytes());
        filter[2] = fill(&mut filter[HEADER_BYTES..][..word_bytes], words);
        filter[3] = fill(&mut filter[HEADER_BYTES + word_bytes..], ids);
        filter
    }

    /// The keys in ascending order.
    fn take_keys(&mut self) -> Vec<u32> {
        let mut keys = Vec::new();
        for (at, bits) in self.0.iter_mut().enumerate() {
            while *bits != 0 {
                keys.push(64 * at as u32 + bits.trailing_zeros());
                *bits &= *bits - 1;
            }
        }
        keys
    }
}

/// Sets the keys' bits, and returns the number of probes: about ln 2 times the bits per key, which is best.
fn fill(bits: &mut [u8], keys: &[u32]) -> u8 {
    let count = (11 * bits.len() / (2 * keys.len() + 1)).clamp(1, 4) as u8;
    for key in keys {
        probes(*key, count, bits.len()).for_each(|(at, bit)| bits[at] |= bit);
    }
    count
}
