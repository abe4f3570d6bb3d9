//! A gzip encoder (RFC 1951 and 1952) for request bodies.
//!
//! * A body is a series of similar records: long matches, between a few random bytes such as ids. One probe of a small
//!   hash table finds those matches, and each block gets its own Huffman codes for the rest.
//! * On such bodies it compresses as well as level 1 of libdeflate or level 2 of zlib, in half the time or less.
//!
//! Files and input are left to `flate2`.

use fearless_simd::{Level, Simd, dispatch, prelude::*, u8x32, u8x64};

use huffman::{Code, codes};

mod huffman;

/// Magic number, method, no flags or time, "fastest", and an unknown system.
const HEADER: [u8; 10] = [0x1f, 0x8b, 8, 0, 0, 0, 0, 0, 4, 255];

/// The longest distance of a match.
const WINDOW: usize = 32 << 10;

/// The range of match lengths. The format allows two bytes more, which are not worth a fifth vector.
const MIN_MATCH: usize = 3;
const MAX_MATCH: usize = 256;

/// A match this long also enters its second word into the table, so that its text stays within reach.
const LONG_MATCH: usize = 32;

/// The lengths of a hexadecimal id. Only its start is looked up, because the rest is random.
const MIN_ID: usize = 16;
const MAX_ID: usize = 32;

/// The table fits the first-level cache.
const TABLE_BITS: u32 = 13;

/// A block ends once it has this many tokens.
const BLOCK_TOKENS: usize = 64 << 10;

/// A literal, a match length or a distance: its kind in the low half, and the extra bits of a distance in the high half.
/// Writing tokens therefore takes no branch.
type Token = u32;

/// Kinds of tokens. Literals come first, then one kind per length, then one per distance symbol.
const FIRST_LENGTH: usize = 256;
const FIRST_DISTANCE: usize = 512;
const END_OF_BLOCK: usize = FIRST_DISTANCE + DISTANCE_SYMBOLS;
/// A power of two, so that a mask replaces the bounds check.
const KINDS: usize = 1024;

/// The sizes of the format's three alphabets, and the symbol that ends a block.
const LITERAL_SYMBOLS: usize = 286;
const DISTANCE_SYMBOLS: usize = 30;
const HEADER_SYMBOLS: usize = 19;
const END_SYMBOL: usize = 256;

/// Compresses `text` into one gzip member.
pub fn compress(text: &[u8]) -> Vec<u8> {
    let mut bits = BitWriter { out: Vec::with_capacity(text.len() / 5 + 128), pending: 0, count: 0 };
    bits.out.extend_from_slice(&HEADER);
    let mut matcher = Matcher { text, at: 0, table: [0; 1 << TABLE_BITS] };
    // A match with an id after it may start at the last token of a block.
    let mut tokens = vec![0; BLOCK_TOKENS.min(text.len()) + 2 + MAX_ID];
    loop {
        // The dispatch also gives the bit writer faster shifts.
        dispatch!(Level::new(), simd => {
            let count = matcher.tokenize(simd, &mut tokens);
            tokens[count] = END_OF_BLOCK as Token;
            write_block(&tokens[..=count], matcher.at == text.len(), &mut bits);
        });
        if matcher.at == text.len() {
            break;
        }
    }
    // Completes the last byte.
    bits.put(0, 7);
    let mut checksum = flate2::Crc::new();
    checksum.update(text);
    bits.out.extend_from_slice(&checksum.sum().to_le_bytes());
    bits.out.extend_from_slice(&(text.len() as u32).to_le_bytes());
    bits.out
}

/// Finds matches greedily.
struct Matcher<'a> {
    text: &'a [u8],
    /// The first byte that has no token yet.
    at: usize,
    /// The last position of each hash, plus more bits of that hash in the high half. Those make the distance too large
    /// for most other text, so a literal needs no access to the window.
    table: [u32; 1 << TABLE_BITS],
}

impl Matcher<'_> {
    /// Notes the position of a word, and returns the distance to the last one with its hash. Shorter texts would match by
    /// chance in ids, and hide longer matches.
    #[inline(always)]
    fn enter(&mut self, word: [u8; 8], at: usize) -> usize {
        let (slot, entry) = self.look_up(word, at);
        entry.wrapping_sub(std::mem::replace(slot, entry)) as usize
    }

    /// The slot of a word, and its entry at this position.
    #[inline(always)]
    fn look_up(&mut self, word: [u8; 8], at: usize) -> (&mut u32, u32) {
        let hash = u64::from_le_bytes(word).wrapping_mul(0x9e37_79b1_85eb_ca87);
        let entry = ((hash >> 19) as u32 & 0xffff_0000).wrapping_add(at as u32);
        (&mut self.table[(hash >> (64 - TABLE_BITS)) as usize], entry)
    }

    /// Turns an id that the window lacks into literals, and returns its length.
    #[inline(always)]
    fn take_new_id<S: Simd>(&mut self, simd: S, at: usize, tokens: &mut [Token]) -> Option<usize> {
        let block = self.text[at..].first_chunk::<MAX_ID>()?;
        let bytes = u8x32::from_slice(simd, block);
        let digits = ((bytes - b'0').simd_le(9) | (bytes - b'a').simd_le(5)).to_bitmask();
        let length = Some(digits.trailing_ones() as usize).filter(|length| *length >= MIN_ID)?;

        let (slot, entry) = self.look_up(*block.first_chunk()?, at);
        (entry.wrapping_sub(*slot) as usize > WINDOW).then_some(())?;
        *slot = entry;
        for (token, byte) in tokens[..MAX_ID].iter_mut().zip(block) {
            *token = (*byte).into();
        }
        Some(length)
    }

    /// Fills `tokens` with the next block, and returns their number.
    #[inline(always)]
    fn tokenize<S: Simd>(&mut self, simd: S, tokens: &mut [Token]) -> usize {
        let (text, mut at, mut count) = (self.text, self.at, 0);
        while count < BLOCK_TOKENS
            && let Some(word) = text[at..].first_chunk()
        {
            let distance = self.enter(*word, at);
            if distance.wrapping_sub(1) < WINDOW
                && let Some(from) = at.checked_sub(distance)
                && let mut length @ MIN_MATCH.. = common_length(simd, &text[from..], &text[at..])
            {
                // The match may have begun among the literals before it.
                while length < MAX_MATCH
                    && at > distance
                    && tokens[..count].last() == Some(&text[at - distance - 1].into())
                {
                    (count, at, length) = (count - 1, at - 1, length + 1);
                }
                if length >= LONG_MATCH
                    && let Some(second) = text[at + 8..].first_chunk()
                {
                    self.enter(*second, at + 8);
                }
                tokens[count] = (FIRST_LENGTH + length - MIN_MATCH) as Token;
                tokens[count + 1] = distance_token(distance);
                (count, at) = (count + 2, at + length);
                if let Some(length) = self.take_new_id(simd, at, &mut tokens[count..]) {
                    (count, at) = (count + length, at + length);
                }
            } else {
                tokens[count] = word[0].into();
                (count, at) = (count + 1, at + 1);
            }
        }
        while count < BLOCK_TOKENS && at < text.len() {
            tokens[count] = text[at].into();
            (count, at) = (count + 1, at + 1);
        }
        self.at = at;
        count
    }
}

/// The length of the common prefix, up to [`MAX_MATCH`].
#[inline(always)]
fn common_length<S: Simd>(simd: S, earlier: &[u8], here: &[u8]) -> usize {
    let (Some(earlier), Some(here)) = (earlier.first_chunk::<MAX_MATCH>(), here.first_chunk::<MAX_MATCH>())
    else {
        return earlier.iter().zip(here).take_while(|(a, b)| a == b).count();
    };
    for at in [0, 64, 128, 192] {
        let earlier = u8x64::from_slice(simd, &earlier[at..at + 64]);
        let same = earlier.simd_eq(u8x64::from_slice(simd, &here[at..at + 64])).to_bitmask();
        if same != u64::MAX {
            return at + same.trailing_ones() as usize;
        }
    }
    MAX_MATCH
}

/// Each power of two has two symbols, and the bits below them are extra bits.
#[inline(always)]
fn distance_token(distance: usize) -> Token {
    let offset = distance as u32 - 1;
    let extra = (offset | 2).ilog2() - 1;
    (FIRST_DISTANCE as u32 + 2 * extra + (offset >> extra)) | (offset & ((1 << extra) - 1)) << 16
}

/// The symbol and the number of extra bits for a length above [`MIN_MATCH`]. Each power of two has four symbols.
fn length_symbol(excess: usize) -> (usize, u8) {
    let extra = (excess | 4).ilog2() as usize - 2;
    (END_SYMBOL + 1 + 4 * extra + (excess >> extra), extra as u8)
}

/// How one kind of token is written.
#[derive(Clone, Copy, Default)]
struct TokenCode {
    bits: u32,
    /// The position of the token's own extra bits.
    shift: u8,
    /// The length including extra bits, at most 28.
    length: u8,
}

#[inline(always)]
fn write_block(tokens: &[Token], is_last: bool, bits: &mut BitWriter) {
    let mut counts = [0; KINDS];
    tokens.iter().for_each(|token| counts[*token as usize % KINDS] += 1);
    let table = write_header(&counts, is_last, bits);
    let encode = |token: Token| {
        let code = table[token as usize % KINDS];
        (u64::from(code.bits | (token >> 16) << code.shift), u32::from(code.length))
    };
    let size: usize =
        counts.iter().zip(&table).map(|(count, code)| *count as usize * usize::from(code.length)).sum();
    let (mut at, mut pending, mut count) = (bits.out.len(), bits.pending, bits.count);
    bits.out.resize(at + size / 8 + 16, 0);
    let (out, (pairs, rest)) = (bits.out.as_mut_slice(), tokens.as_chunks());
    // Two tokens and an incomplete byte fit one word.
    for [first, second] in pairs {
        let ((first, first_length), (second, second_length)) = (encode(*first), encode(*second));
        pending |= (first | second << first_length) << count;
        count += first_length + second_length;
        out[at..at + 8].copy_from_slice(&pending.to_le_bytes());
        (at, pending, count) = (at + count as usize / 8, pending >> (count & 56), count & 7);
    }
    bits.out.truncate(at);
    (bits.pending, bits.count) = (pending, count);
    for (code, length) in rest.iter().copied().map(encode) {
        bits.put(code, length);
    }
}

/// Chooses the codes for a block with these numbers of tokens, and writes its header.
fn write_header(counts: &[u32; KINDS], is_last: bool, bits: &mut BitWriter) -> [TokenCode; KINDS] {
    let excesses = 0..=MAX_MATCH - MIN_MATCH;
    let mut symbols = [0; LITERAL_SYMBOLS];
    symbols[..END_SYMBOL].copy_from_slice(&counts[..FIRST_LENGTH]);
    symbols[END_SYMBOL] = 1;
    excesses.clone().for_each(|excess| symbols[length_symbol(excess).0] += counts[FIRST_LENGTH + excess]);
    let (literals, distances) = (codes(&symbols, 15), codes(&counts[FIRST_DISTANCE..END_OF_BLOCK], 15));

    bits.put(is_last.into(), 1);
    // A block with its own codes, and the size of each alphabet above its minimum.
    for (value, length) in
        [(2, 2), (LITERAL_SYMBOLS - 257, 5), (DISTANCE_SYMBOLS - 1, 5), (HEADER_SYMBOLS - 4, 4)]
    {
        bits.put(value as u64, length);
    }
    write_code_lengths(&[&literals[..], &distances].concat(), bits);

    let with_extra =
        |Code { bits, length }, extra: u8| TokenCode { bits, shift: length, length: length + extra };
    let mut table = [TokenCode::default(); KINDS];
    for (byte, code) in literals[..END_SYMBOL].iter().enumerate() {
        table[byte] = with_extra(*code, 0);
    }
    for excess in excesses {
        let (symbol, extra) = length_symbol(excess);
        let code = &mut table[FIRST_LENGTH + excess];
        *code = with_extra(literals[symbol], extra);
        code.bits |= (excess as u32 & ((1 << extra) - 1)) << code.shift;
    }
    for (symbol, code) in distances.iter().enumerate() {
        table[FIRST_DISTANCE + symbol] = with_extra(*code, (symbol as u8 / 2).saturating_sub(1));
    }
    table[END_OF_BLOCK] = with_extra(literals[END_SYMBOL], 0);
    table
}

/// Writes the lengths of the codes, with runs of unused symbols shortened, in a Huffman code of their own.
fn write_code_lengths(all: &[Code], bits: &mut BitWriter) {
    // Symbol, extra bits and their number.
    let mut items = Vec::with_capacity(all.len());
    for run in all.chunk_by(|a, b| a.length + b.length == 0).flat_map(|run| run.chunks(138)) {
        match run.len() {
            unused @ 11.. => items.push((18, unused - 11, 7)),
            unused @ 3.. => items.push((17, unused - 3, 3)),
            _ => items.extend(run.iter().map(|code| (usize::from(code.length), 0, 0))),
        }
    }
    let mut counts = [0; HEADER_SYMBOLS];
    items.iter().for_each(|(symbol, ..)| counts[*symbol] += 1);
    let own = codes(&counts, 7);
    for symbol in [16, 17, 18, 0, 8, 7, 9, 6, 10, 5, 11, 4, 12, 3, 13, 2, 14, 1, 15] {
        bits.put(own[symbol].length.into(), 3);
    }
    for (symbol, extra, length) in items {
        bits.put(own[symbol].bits.into(), own[symbol].length.into());
        bits.put(extra as u64, length);
    }
}

/// Packs bits from the lowest up.
struct BitWriter {
    out: Vec<u8>,
    /// The `count` bits of an incomplete byte.
    pending: u64,
    count: u32,
}

impl BitWriter {
    fn put(&mut self, value: u64, length: u32) {
        self.pending |= value << self.count;
        self.count += length;
        while self.count >= 8 {
            self.out.push(self.pending as u8);
            (self.pending, self.count) = (self.pending >> 8, self.count - 8);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::io::Read as _;

    use proptest::prelude::*;
    use proptest::test_runner::RngSeed;
    use xxhash_rust::xxh3::xxh3_128;

    use super::*;

    /// Compresses the text, checks that zlib restores it from all bytes of the result, and returns their number.
    fn round_trip(text: &[u8]) -> usize {
        let (compressed, mut restored) = (compress(text), Vec::new());
        let mut decoder = flate2::bufread::GzDecoder::new(compressed.as_slice());
        decoder.read_to_end(&mut restored).unwrap();
        assert!(restored == text && decoder.into_inner().is_empty(), "{} bytes", text.len());
        compressed.len()
    }

    fn noise(seed: usize, length: usize) -> Vec<u8> {
        let words = (0u64..).flat_map(|at| xxh3_128(&(at | (seed as u64) << 32).to_le_bytes()).to_le_bytes());
        words.take(length).collect()
    }

    #[test]
    fn every_match_length_and_the_limits_of_each_distance_symbol_are_restored() {
        (0..600).for_each(|length| _ = round_trip(&vec![b'a'; length]));
        let limits = (0..=15).flat_map(|bit| [1usize << bit, (3 << bit) / 2]).flat_map(|at| [at, at + 1]);
        for distance in limits {
            let mut text = noise(1, distance.min(100));
            text.resize(distance, 0);
            let text: Vec<u8> = text.iter().cycle().take(distance + 300).copied().collect();
            round_trip(&text);
        }
    }

    #[test]
    fn noise_barely_grows_wherever_a_block_ends() {
        for length in (BLOCK_TOKENS - 9..BLOCK_TOKENS + 9).chain([1 << 20]) {
            let text = noise(2, length);
            assert!(round_trip(&text) < length + length / 100);
            round_trip(&[&text[..], &text[length - 50..]].concat());
            round_trip(&[&text[..], &text[length - 50..], b"9340e5e70afd1a24c5cead385a0a1e3f"].concat());
        }
    }

    #[test]
    fn records_shrink_to_little_more_than_their_ids() {
        let line =
            |at: u32| format!(r#"{{"level":"INFO","n":{at},"id":"{:032x}"}}"#, xxh3_128(&at.to_le_bytes()));
        let text: String = (0..10_000).map(line).collect();
        assert!(round_trip(text.as_bytes()) < 10_000 * 26);
    }

    proptest! {
        #![proptest_config(ProptestConfig { rng_seed: RngSeed::Fixed(1), ..Default::default() })]

        #[test]
        fn any_mix_of_repetitions_is_restored(pieces in prop::collection::vec((0..6usize, 0..900usize, any::<u8>()), 0..120)) {
            let piece = |(seed, length, mask): (usize, usize, u8)| noise(seed, length).into_iter().map(move |byte| byte & mask);
            round_trip(&pieces.into_iter().flat_map(piece).collect::<Vec<u8>>());
        }
    }
}
