//! Decides whether the text after a strong name and its colon is a value, or continues a sentence.

use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::secret_names::{NameKind, word_before};
use super::value_shapes::{Evidence, is_among, is_state};

/// How far before a name its message may start.
const MAX_CLAUSE_LEN: usize = 80;

/// More letters in a row are rarely a word.
const MAX_WORD_LEN: usize = 15;

/// The words by which a message reports a failure.
static FAILURE: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("(?i-u)fail|err|exception|invalid|unable|not |n't |missing|unexpected")
        .expect("the pattern is valid")
});

/// The further words of which error codes are made: `access_denied`, `NoSuchKey`, `ECONNRESET`.
static ERROR_CODE: LazyLock<Regex> = LazyLock::new(|| {
    let words = "denied|expired|revoked|refused|rejected|exceeded|required|unauth|unavail|unknown|unsupp|insufficient|mismatch|pending";
    Regex::new(&format!("(?-u)^(?:Not?[A-Z]|E[A-Z_]+$)|(?i:^(?:bad|no)_|^badreq|time_?out|not_?found|rate_?limit|too_?many|slow_?down|{words})")).expect("the pattern is valid")
});

/// Words that start a sentence about a name: `is required`, `too short`.
const OPENERS: &[&str] = &[
    "a", "an", "the", "is", "are", "was", "has", "can", "may", "no", "not", "too", "bad", "to", "of", "in",
    "on", "at", "for", "or", "and", "but", "if", "it", "use", "set", "min", "max",
];

/// The end of a clause whose object is the name, so that a cause follows: `failed to refresh the access `, `error getting `.
static FAILED_ACTION: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new("(?i-u)(?:(?: to|not|n't) [a-z]+| [a-z]+ing)(?: [a-z0-9]+){0,3} $")
        .expect("the pattern is valid")
});

/// Whether `rest`, the text in the place of a name's value, is prose: `cannot read password: permission denied`.
pub fn is_prose(text: &[u8], name: &Range<usize>, kind: NameKind, rest: &[u8]) -> bool {
    let line = rest.split(|byte| matches!(byte, b'\n' | b'"' | b'\\')).next().unwrap_or_default();
    let mut words = line.split(|byte| *byte == b' ');
    let first = words.next().unwrap_or_default();
    let second = words.next().unwrap_or_default();
    // These words rather follow a value: `password: swordfish from …`.
    let is_phrase = is_plain_word(first)
        && is_plain_word(second)
        && !is_among(second, &["for", "from", "on", "at", "user"]);

    if is_phrase && (is_among(first, OPENERS) || is_state(second) || is_among(second, &["be", "not"])) {
        return true;
    }

    let before = &text[name.start.saturating_sub(MAX_CLAUSE_LEN)..name.start];
    let verb = word_before(text, name.start);
    let announces_value = text[name.start] == b'-' || is_among(verb, &["with", "using", "and"]);
    if announces_value || kind == NameKind::Own {
        return false;
    }

    // An error names the path or the quoted field that it is about.
    let is_subject = before.ends_with(b"/") || before.ends_with(b"'") && is_phrase;
    let is_in_failure = is_subject || !verb.is_empty() && FAILURE.is_match(before);
    if kind == NameKind::Password {
        // A password may be an ordinary word, so one word alone is masked.
        return is_in_failure && (is_phrase || first.ends_with(b":"));
    }

    // In `bad setting, api_key: swordfish`, a word is the value unless it names a failure itself.
    let expects_cause =
        is_subject || FAILED_ACTION.is_match(before) || FAILURE.is_match(first) || first.ends_with(b":");
    if is_in_failure {
        return is_phrase || expects_cause && starts_cause(first);
    }

    // `secret: swordfish is used` speaks of the value, and `token: signature is invalid` of a failure.
    let is_about_value = is_among(second, &["is", "was"]) && !FAILURE.is_match(line) && !words.any(is_state);
    is_phrase && !is_about_value
}

/// Whether a string is a validator's sentence about a field: `{"password":["is too short"]}`.
pub fn is_complaint(text: &[u8]) -> bool {
    ["is too ", "is invalid", "is required", "can't be ", "must be ", "This field "]
        .iter()
        .any(|start| text.starts_with(start.as_bytes()))
}

/// Whether a word may start the cause of an error: `oauth2:`, `401`, `[Errno`, `invalid_grant`, `ConnectError(…`.
fn starts_cause(word: &[u8]) -> bool {
    let name = word
        .strip_prefix(b"[")
        .unwrap_or(word)
        .split(|byte| matches!(byte, b'(' | b','))
        .next()
        .unwrap_or_default();
    let is_status = name.len() == 3 && name.iter().all(u8::is_ascii_digit);
    let is_identifier = name.split(|byte| matches!(byte, b'_' | b'.')).all(|part| {
        part.iter().all(u8::is_ascii_alphabetic)
            && (part.len() <= MAX_WORD_LEN || part[0].is_ascii_uppercase())
    });

    // A chosen key such as `my_app_key` is an identifier too.
    let names_error = is_plain_word(name)
        || word.contains(&b'(')
        || FAILURE.is_match(name)
        || ERROR_CODE.is_match(name)
        || name.len() <= "HTTP".len() && !name.is_empty();

    word.ends_with(b":") || is_status || is_identifier && names_error && !Evidence::Generated.is_in(name)
}

fn is_plain_word(word: &[u8]) -> bool {
    let word = word.strip_suffix(b".").or(word.strip_suffix(b",")).unwrap_or(word);
    let [first, rest @ ..] = word else { return false };
    word.len() <= MAX_WORD_LEN && first.is_ascii_alphabetic() && rest.iter().all(u8::is_ascii_lowercase)
}
