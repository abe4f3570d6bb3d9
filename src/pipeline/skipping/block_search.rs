//! Decides from the raw bytes of a block whether one of its records may have a word.
//!
//! It never says no for a word that decoding would show. Between the bytes and the record there may be:
//!
//! | Change | Test |
//! |---|---|
//! | Unicode escapes and colours | The block is searched again without them; see [`reveal`]. |
//! | Wrapping into a column | The word's pieces end and start lines; see [`wrapped`]. |
//! | A line that the container engine has split | A part ends with the start of the word. |
//! | The journal's lists of bytes | The block counts as a hit. |

mod wrapped;

use std::collections::BTreeSet;

use fearless_simd::{Level, Simd, dispatch, prelude::*, u8x64};
use memchr::{memchr, memchr_iter, memmem};
use regex::bytes::Regex;

use super::Word;
use crate::base::lexer::ansi::{self, ESC};
use crate::base::lexer::escape::unescape_into;
use crate::base::lexer::json;
use crate::base::requirement::ASCII_VARIANTS;
use wrapped::WrappedWords;

/// The bytes of the previous block that a block must start with, so that a word and its disguises are in one of them.
pub const OVERLAP: usize = 4096;

/// The bytes at the end of a line's part that may belong to an escape or a colour code.
const SPLIT_REACH: usize = 64;

/// The journal's key for a message. It exports one that is not printable as a list of bytes, in which no word shows.
const JOURNAL_KEY: &[u8] = b"MESSAGE";

/// How a log has the parts of a line that the container engine has split.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LineParts {
    /// As json-file records, of which only the last has a line end.
    JsonFile,
    /// As CRI records with the tag `P`.
    Cri,
    /// In one line, each behind its time, as `docker logs -t` prints them.
    Timed,
    /// It has none.
    Whole,
}

/// A search for any of several words.
#[derive(Debug)]
pub struct BlockSearch {
    words: Vec<Word>,
    plain: Regex,
    disguises: Disguises,
    wrapped: WrappedWords,
}

impl BlockSearch {
    /// Returns `None` if the words are too many for a search.
    pub fn new(words: Vec<Word>) -> Option<BlockSearch> {
        let to_pattern = |word: &Word| {
            format!("(?{}-u:{})", if word.ignores_case { "i" } else { "" }, regex::escape(&word.text))
        };
        let plain = Regex::new(&Vec::from_iter(words.iter().map(to_pattern)).join("|")).ok()?;
        let disguises = Disguises::new(&words);
        Some(BlockSearch { wrapped: WrappedWords::new(&words), words, plain, disguises })
    }

    /// Whether a record that has text in the block may have a word. The block may start and end within lines.
    pub fn may_match(&self, block: &[u8], parts: LineParts) -> bool {
        if self.has_word(block) || self.may_be_split(block, parts) {
            return true;
        }

        let mut is_disguised = false;
        let mut has_byte_list = false;
        let mut inspect = |at: usize| {
            if block[at] == JOURNAL_KEY[0] {
                has_byte_list |= starts_byte_list(&block[at..]);
            } else {
                is_disguised |= self.disguises.is_at_start_of(&block[at..]);
            }
        };
        dispatch!(Level::new(), simd => for_each_suspect(simd, block, self.disguises.has_common_escape(), &mut inspect));
        has_byte_list || is_disguised && self.has_word(&reveal(block))
    }

    fn has_word(&self, text: &[u8]) -> bool {
        self.plain.is_match(text) || self.wrapped.may_be_in(text)
    }

    /// Whether a word may continue in the next part of a line.
    fn may_be_split(&self, block: &[u8], parts: LineParts) -> bool {
        match parts {
            LineParts::JsonFile => self.has_split_json(block),
            LineParts::Cri => memmem::find_iter(block, b" P").any(|at| {
                let is_part = block[..at].ends_with(b"stdout") || block[..at].ends_with(b"stderr");
                is_part
                    && memchr(b'\n', &block[at..])
                        .is_none_or(|length| self.may_continue(&block[at..at + length]))
            }),
            LineParts::Timed => {
                block.as_chunks::<OVERLAP>().0.iter().any(|part| memchr(b'\n', part).is_none())
            }
            LineParts::Whole => false,
        }
    }

    fn has_split_json(&self, block: &[u8]) -> bool {
        // The members after the text have the same length on most lines.
        let mut suffix = 0;
        let mut start = 0;
        memchr_iter(b'\n', block).any(|end| {
            let line = &block[std::mem::replace(&mut start, end + 1)..end];
            if ends_whole_text(&line[..line.len().saturating_sub(suffix)]) {
                return false;
            }
            if let Some(quote) =
                memchr::memrchr_iter(b'"', line).take(64).find(|at| ends_whole_text(&line[..=*at]))
            {
                suffix = line.len() - quote - 1;
                return false;
            }
            match memmem::rfind(line, br#"","stream":"#) {
                // The previous block has all of this line's end.
                _ if line.len() == end && end < OVERLAP && !line.starts_with(b"{") => false,
                Some(text_end) => self.may_continue(&line[..text_end]),
                None => true,
            }
        })
    }

    /// Whether the part of a line may end within a word. A short one may be a piece of a wrapped line.
    fn may_continue(&self, part: &[u8]) -> bool {
        let ends_in = |start: &[u8]| part[part.len() - start.len()..].eq_ignore_ascii_case(start);
        let starts_word =
            |word: &Word| (1..word.text.len()).any(|length| ends_in(&word.text.as_bytes()[..length]));
        let is_disguised = |end: &[u8]| {
            end.contains(&ESC)
                || end.ends_with(b"\\")
                || memmem::find(end, b"\\u").is_some()
                || memmem::find(end, b"\\/").is_some()
                || !end.is_ascii()
        };
        part.len() < OVERLAP / 2
            || is_disguised(&part[part.len() - SPLIT_REACH..])
            || self.words.iter().any(starts_word)
    }
}

/// Whether a JSON string ends here, in a line end.
#[inline]
fn ends_whole_text(text: &[u8]) -> bool {
    matches!(text, [.., before, b'\\', b'n', b'"'] if *before != b'\\')
}

/// Calls `visit` with each offset at which a disguise or a list of bytes may start. It looks at two bytes, or at an
/// escape's last two digits, and leaves the exact test to `visit`.
#[inline(always)]
fn for_each_suspect<S: Simd>(simd: S, text: &[u8], with_common_escapes: bool, visit: &mut impl FnMut(usize)) {
    const WIDTH: usize = 64;
    const ESCAPE_LEN: usize = r"\u003c".len();
    // The first bytes in UTF-8 of the `ASCII_VARIANTS`. Arrows and box drawings share the Kelvin sign's first one.
    const LONG_S: u8 = "\u{17f}".as_bytes()[0];
    const KELVIN: &[u8] = "\u{212a}".as_bytes();

    let mut at = 0;
    while let Some(bytes) = text[at..].first_chunk::<{ WIDTH + ESCAPE_LEN - 1 }>() {
        let first = u8x64::from_slice(simd, &bytes[..WIDTH]);
        let second = u8x64::from_slice(simd, &bytes[1..][..WIDTH]);

        let mut is_unicode_escape = second.simd_eq(b'u');
        if !with_common_escapes {
            // Docker's logs are full of `\u000X` for tabs, and of `\u003c` and `\u003e` for angle brackets.
            let third_digit = u8x64::from_slice(simd, &bytes[4..][..WIDTH]);
            let last_digit = u8x64::from_slice(simd, &bytes[5..]);
            let is_no_control = third_digit.simd_ne(b'0');
            let is_no_bracket =
                third_digit.simd_ne(b'3') | (last_digit.simd_ne(b'c') & last_digit.simd_ne(b'e'));
            is_unicode_escape &= is_no_control & is_no_bracket;
        }

        let escapes = first.simd_eq(b'\\') & (is_unicode_escape | second.simd_eq(b'/'));
        let colours = first.simd_eq(ESC);
        let ascii_variants = first.simd_eq(LONG_S) | (first.simd_eq(KELVIN[0]) & second.simd_eq(KELVIN[1]));
        let journal_keys = first.simd_eq(JOURNAL_KEY[0]) & second.simd_eq(JOURNAL_KEY[1]);

        let mut suspects = (escapes | colours | ascii_variants | journal_keys).to_bitmask();
        while suspects != 0 {
            visit(at + suspects.trailing_zeros() as usize);
            suspects &= suspects - 1;
        }
        at += WIDTH;
    }
    (at..text.len()).for_each(visit);
}

/// The spellings that may stand for a character of the words, or between two of them.
#[derive(Debug)]
struct Disguises {
    /// A bit for each ASCII character whose escape matters.
    ascii: u128,
    /// The first UTF-16 unit of each other such character.
    units: BTreeSet<u32>,
    /// The letters that equal one in ASCII if case is ignored.
    variants: BTreeSet<String>,
}

impl Disguises {
    fn new(words: &[Word]) -> Disguises {
        let mut letters = BTreeSet::from([char::from(ESC), '\\']);
        let mut variants = BTreeSet::new();
        for word in words {
            for letter in word.text.chars() {
                letters.extend([letter.to_ascii_lowercase(), letter.to_ascii_uppercase()]);
                for (variant, ascii) in ASCII_VARIANTS {
                    if word.ignores_case && letter.eq_ignore_ascii_case(&ascii) {
                        letters.insert(variant);
                        variants.insert(variant.to_string());
                    }
                }
            }
        }

        let others = letters.split_off(&'\u{80}');
        Disguises {
            ascii: letters.into_iter().fold(0, |bits, letter| bits | 1 << u32::from(letter)),
            units: others.iter().map(|letter| letter.encode_utf16(&mut [0; 2])[0].into()).collect(),
            variants,
        }
    }

    /// Whether one of the escapes ends like those that fill Docker's logs: of tabs and angle brackets.
    fn has_common_escape(&self) -> bool {
        let is_common = |low_byte: u8| matches!(low_byte, ..0x10 | b'<' | b'>');
        (0..0x80).any(|byte| is_common(byte) && self.has_ascii(byte))
            || self.units.iter().any(|unit| is_common(*unit as u8))
    }

    #[inline(always)]
    fn is_at_start_of(&self, text: &[u8]) -> bool {
        match *text {
            [b'\\', b'u', b'0', b'0', high @ b'0'..=b'7', low, ..] => {
                // Bit 6 marks a letter among the hexadecimal digits.
                let digit = ((low & 0xf) + 9 * (low >> 6)) & 0xf;
                self.has_ascii((high - b'0') << 4 | digit)
            }
            [b'\\', b'u', ..] => json::utf16_unit(text, 0).is_some_and(|unit| self.units.contains(&unit)),
            [b'\\', b'/', ..] => self.has_ascii(b'/'),
            [ESC, ..] => true,
            _ => self.variants.iter().any(|variant| text.starts_with(variant.as_bytes())),
        }
    }

    #[inline(always)]
    fn has_ascii(&self, byte: u8) -> bool {
        self.ascii >> byte & 1 == 1
    }
}

/// Whether a text starts with the journal's key for the message, and a list as its value.
fn starts_byte_list(text: &[u8]) -> bool {
    let after_key =
        text.strip_prefix(JOURNAL_KEY).and_then(|rest| skip_backslashes(rest).strip_prefix(b"\""));
    let value = after_key.and_then(|rest| rest.trim_ascii_start().strip_prefix(b":"));
    value.is_some_and(|value| value.trim_ascii_start().starts_with(b"["))
}

/// The text without colours, and with the characters that Unicode escapes and `\/` stand for, however often they are
/// escaped. Other escapes keep one backslash.
pub fn reveal(mut text: &[u8]) -> Vec<u8> {
    let mut single = Vec::with_capacity(text.len());
    while let Some(at) = memchr(b'\\', text) {
        single.extend_from_slice(&text[..at]);
        text = skip_backslashes(&text[at..]);
        match text.first() {
            Some(b'/') => {}
            Some(b'u') => text = push_unicode_escape(text, &mut single),
            _ => single.push(b'\\'),
        }
    }
    single.extend_from_slice(text);

    let mut plain = Vec::with_capacity(single.len());
    ansi::strip_into(&single, &mut plain);
    for (variant, ascii) in ASCII_VARIANTS {
        if memmem::find(&plain, variant.encode_utf8(&mut [0; 4]).as_bytes()).is_some() {
            plain =
                String::from_utf8_lossy(&plain).replace(variant, ascii.encode_utf8(&mut [0; 4])).into_bytes();
        }
    }
    plain
}

fn skip_backslashes(mut text: &[u8]) -> &[u8] {
    while let [b'\\', rest @ ..] | [b'u', b'0', b'0', b'5', b'c' | b'C', rest @ ..] = text {
        text = rest;
    }
    text
}

/// Appends the character of the escape whose `u` starts `text`. Returns the rest.
fn push_unicode_escape<'t>(text: &'t [u8], out: &mut Vec<u8>) -> &'t [u8] {
    let mut pair = [b'\\'; 12];
    let (first, after_first) = text.split_at(text.len().min(5));
    let later = skip_backslashes(after_first);
    let (second, after_second) = later.split_at(later.len().min(5));
    pair[1..][..first.len()].copy_from_slice(first);
    pair[7..][..second.len()].copy_from_slice(second);

    let Some(length) = json::escape(&pair, 0) else {
        out.push(b'\\');
        return text;
    };
    unescape_into(&pair[..length], out);
    if length == pair.len() { after_second } else { after_first }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::skipping::Requirement;

    #[test]
    fn a_word_is_found_in_every_disguise_and_its_mere_pieces_are_not() {
        let text = LineParts::Whole;
        let long = "x".repeat(16_000);
        let docker = |log: &str| format!("{{\"log\":\"{long}{log}\",\"stream\":\"stdout\",\"time\":\"\"}}\n");
        for (pattern, block, format, expected) in [
            ("zeppelin", "a Zeppelin, a zepp elin".to_owned(), text, false),
            ("(?i)disks", "DI\u{17f}\\u212As".to_owned(), text, true),
            ("(?i)disks", "di\u{17f}ks".to_owned(), text, true),
            ("(?i)disks", "dis\u{212a}s".to_owned(), text, true),
            ("<init>", r"\u003cinit\u003e".to_owned(), text, true),
            ("upĀ", r"up\u0100".to_owned(), text, true),
            ("id42", r"id\u00342".to_owned(), text, true),
            ("a/bc", r"a\/bc".to_owned(), text, true),
            ("a/b=c", r"a\\\/b\\u003Dc".to_owned(), text, true),
            ("up𠮷", r"up\\ud842\\udfb7".to_owned(), text, true),
            ("zeppelin", "z\x1b[1mepp\\u001b[0melin".to_owned(), text, true),
            ("zeppelin", "\x1b[1mzepp\x1b[0m elin".to_owned(), text, false),
            ("zeppelin", r#"{"MESSAGE":[122]}"#.to_owned(), text, true),
            ("zeppelin is up", "zep a.py:1\n         pelin  \n         is up".to_owned(), text, true),
            ("zeppelin is up", "zep a.py:1\n         is up".to_owned(), text, false),
            ("zeppelin", docker("zep"), LineParts::JsonFile, true),
            ("zeppelin", docker("zap") + &docker(r"zep\n"), LineParts::JsonFile, false),
            ("zeppelin", format!("0 stderr P {long}z\n"), LineParts::Cri, true),
            ("zeppelin", format!("0 stderr P {long}\n0 stderr F z\n"), LineParts::Cri, false),
        ] {
            let search =
                BlockSearch::new(Requirement::of_pattern(pattern).to_terms().rarest_words().unwrap())
                    .unwrap();
            // Every place in a vector, and after the last one.
            for padding in (0..80).map(|length| " ".repeat(length)) {
                let block = format!("{padding}{block}{padding}");
                assert_eq!(
                    search.may_match(block.as_bytes(), format),
                    expected,
                    "{}",
                    block.replace(&long, "")
                );
            }
        }
    }

    #[test]
    fn the_escapes_of_a_words_characters_are_disguises_and_no_others() {
        let disguises = Disguises::new(&Requirement::of_pattern("j<o=ző").to_terms().rarest_words().unwrap());
        for letter in '\0'..'\u{200}' {
            let unit = u32::from(letter);
            for escape in [format!("\\u{unit:04x}"), format!("\\u{unit:04X}")] {
                assert_eq!(
                    disguises.is_at_start_of(escape.as_bytes()),
                    "jJ<oO=zZő\\\x1b".contains(letter),
                    "{escape}"
                );
            }
        }
    }
}
