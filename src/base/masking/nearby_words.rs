//! The words after a name that may be its value, whatever punctuation lies between.
//!
//! * The first word may be. So may one inside a wrapper, after `is` or a colon, or after the key `value`.
//! * The search ends at another key, at the end of the clause or string, and after a few words.

use std::ops::Range;

use super::secret_names::describes_secret;
use super::value_extent::{is_quote, skip_string_prefix};
use super::value_shapes::{JUDGED_LEN, MIN_GENERATED_LEN, is_among};
use crate::base::lexer::ansi::ESC;

const MAX_WORDS: usize = 8;

/// The most punctuation and indentation between two words.
const MAX_GAP: usize = 48;

/// Keys that lead to a value: `{name, value}` objects, Go's `sql.NullString`, lengths in dumps, PHP's `s:7:"…"`.
const VALUE_KEYS: &[&str] = &[
    "value",
    "values",
    "val",
    "data",
    "default",
    "string",
    "stringvalue",
    "parametervalue",
    "input_value",
    "len",
    "type",
    "s",
    "base64",
];

/// A word that may start a value.
#[derive(Clone, Debug)]
pub struct NearbyWord {
    /// Its text.
    pub word: Range<usize>,
    /// The punctuation before it.
    pub gap: Range<usize>,
    /// How it relates to the name.
    pub place: WordPlace,
}

/// How a word relates to the name before it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WordPlace {
    /// Only punctuation and wrappers lie between them.
    Adjacent,
    /// A sentence leads to it: `token for bob is …`.
    Announced,
    /// It is the second of a pair, such as a user and a password.
    Second,
    /// It is any other word of the sentence.
    InSentence,
}

fn is_punctuation(byte: u8) -> bool {
    byte <= b' '
        || is_quote(byte)
        || !byte.is_ascii()
        || matches!(
            byte,
            b'(' | b')'
                | b'['
                | b']'
                | b'{'
                | b'}'
                | b'<'
                | b'>'
                | b','
                | b';'
                | b':'
                | b'='
                | b'|'
                | b'&'
                | b'\\'
        )
}

/// The offset of the next word.
fn skip_gap(text: &[u8], start: usize) -> Option<usize> {
    let mut at = start;
    while at < start + MAX_GAP {
        at += match text[at..] {
            // A later layer has the text without these.
            [] | [b'\\', b'u', ..] | [ESC, ..] | [b'&', b'q', b'u', b'o', b't', b';', ..] => return None,
            [b'\\', b'n' | b'r' | b't', ..] | [b'-', b'>' | b' ', ..] => 2,
            // A form has `+` for a blank.
            [b'+', b'"' | b'\'', ..] => 1,
            [byte, ..] if is_punctuation(byte) || skip_string_prefix(text, at) > at => 1,
            _ => return Some(at),
        };
    }
    None
}

/// Whether the word before `rest` is the key of a value. Padding is no assignment.
pub fn is_key(rest: &[u8]) -> bool {
    let quotes = rest.iter().take(MAX_GAP).take_while(|byte| is_quote(**byte) || **byte == b'\\').count();
    match rest[quotes..] {
        [b':', ..] => quotes > 0,
        [b'=', next, ..] if next.is_ascii_alphanumeric() || matches!(next, b'>' | b'/' | b'[' | b'{') => true,
        [b'=', b'\\', quote, next, ..] | [b'=', quote, next, ..] => is_quote(quote) && !is_punctuation(next),
        _ => false,
    }
}

/// Returns the first result of `judge` for the words that may start the value of the name that ends at `name_end`.
pub fn find_nearby<T>(
    text: &[u8],
    name_end: usize,
    mut judge: impl FnMut(NearbyWord) -> Option<T>,
) -> Option<T> {
    let mut previous = name_end..name_end;
    let mut previous_place = None;
    // Whether a `to` in the place of `previous` announces a value: `set password to`, `password changed to`.
    let mut is_change = true;

    for _ in 0..MAX_WORDS {
        let start = skip_gap(text, previous.end)?;
        let len = text[start..].iter().take(JUDGED_LEN).take_while(|byte| !is_punctuation(**byte)).count();
        let gap = previous.end..start;
        let word = start..start + len;
        let before = &text[previous.clone()];
        let between = &text[gap.clone()];

        let place = match Step::classify(before, between, previous_place) {
            Step::End => return None,
            Step::Sentence if text[name_end] == b'=' => return None,
            Step::To(place) => Some(place),
            Step::Sentence if is_change && before == b"to" => Some(WordPlace::Announced),
            // The next word names the secret's owner.
            Step::Sentence
                if matches!(before, b"for" | b"by" | b"to" | b"of" | b"in")
                    || len >= MIN_GENERATED_LEN && describes_secret(before) =>
            {
                None
            }
            Step::Sentence => Some(WordPlace::InSentence),
        };
        if is_key(&text[word.end..]) {
            if !is_among(&text[word.clone()], VALUE_KEYS) {
                return None;
            }
        } else if let Some(found) =
            place.and_then(|place| judge(NearbyWord { word: word.clone(), gap, place }))
        {
            return Some(found);
        }

        is_change = matches!(before, b"" | b"set" | b"reset" | b"changed" | b"updated" | b"rotated");
        (previous, previous_place) = (word, place);
    }
    None
}

/// What a word and the punctuation after it lead to.
enum Step {
    To(WordPlace),
    /// A further word of the sentence.
    Sentence,
    /// Something that has no relation to the name.
    End,
}

impl Step {
    /// `word` is empty directly after the name.
    fn classify(word: &[u8], gap: &[u8], place: Option<WordPlace>) -> Step {
        let has = |marks: &[u8]| gap.iter().any(|byte| marks.contains(byte));
        if word.is_empty() {
            // `[auth] …` is a logger, and `/token/…` a path.
            let is_detached = gap.is_empty() || has(b"]);") && !has(b":=");
            return if is_detached { Step::End } else { Step::To(WordPlace::Adjacent) };
        }

        let is_adjacent = place == Some(WordPlace::Adjacent);
        if has(b",;&\n]}") || word.ends_with(b".") {
            return if is_adjacent && has(b",") && has(b"\"'") {
                Step::To(WordPlace::Second)
            } else {
                Step::End
            };
        }
        if matches!(word, b"is" | b"was" | b"now" | b"got")
            || word == b"value" && !(is_adjacent && gap != b" ")
        {
            return Step::To(WordPlace::Announced);
        }

        let is_length = word.len() <= 4 && word.iter().all(u8::is_ascii_digit) && has(b"\"'");
        let wraps = is_length
            || matches!(gap, [b'(' | b'[' | b'{', ..] | [b' ', b'{', ..] | [.., b'>'])
            || gap != b" " && is_among(word, VALUE_KEYS);
        if is_adjacent && wraps {
            return Step::To(WordPlace::Adjacent);
        }

        match gap {
            [b':'] if is_adjacent => Step::To(WordPlace::Second),
            _ if !has(b":=") => Step::Sentence,
            _ if describes_secret(word) => Step::End,
            _ => Step::To(WordPlace::Announced),
        }
    }
}
