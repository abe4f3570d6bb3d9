//! Judges by its shape whether a value is a secret. The less its name says, the more a value must show.

/// Only this much of a value is judged.
pub const JUDGED_LEN: usize = 160;

/// The fewest characters in which chance can be told from a word or a short id.
pub const MIN_GENERATED_LEN: usize = 12;

/// The length of the shortest password that is recognised in a sentence.
const MIN_UNUSUAL_LEN: usize = 6;

/// The ways in which programs print the lack of a value. Any other word may be a password.
pub const LITERALS: &[&str] = &["null", "nil", "none", "undefined", "true", "false", "redacted"];

/// The words by which messages describe a value, and the modes of `fetch`'s `credentials`.
const STATES: &[&str] = &[
    "yes",
    "no",
    "ok",
    "set",
    "unset",
    "empty",
    "present",
    "missing",
    "required",
    "provided",
    "unknown",
    "valid",
    "invalid",
    "incorrect",
    "wrong",
    "expired",
    "failed",
    "include",
    "omit",
    "same-origin",
];

/// Words that stand for a value only in brackets or between stars: `[Filtered]`, `[object Object]`.
const MARKERS: &[&str] = &["filtered", "hidden", "masked", "object", "string"];

/// What a value must look like to be masked, from the least evidence to the most.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Evidence {
    /// Anything but a placeholder.
    Any,
    /// No word, as a password that a person has chosen: `hunter2`.
    Unusual,
    /// Made by a machine.
    Generated,
    /// Made by a machine, and neither a hash nor an id, which have one letter case.
    MixedCase,
}

impl Evidence {
    /// Whether the value is a secret.
    pub fn is_in(self, value: &[u8]) -> bool {
        let value = &value[..value.len().min(JUDGED_LEN)];
        match self {
            Evidence::Any => !is_placeholder(value),
            Evidence::Unusual => is_unusual(value) || is_generated(value),
            Evidence::Generated => is_generated(value),
            Evidence::MixedCase => is_generated(value) && runs(value).any(has_inner_capital),
        }
    }
}

/// Whether a word is in a list, in any letter case.
#[inline]
pub fn is_among(word: &[u8], list: &[&str]) -> bool {
    list.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes()))
}

/// Whether a word stands for a value if it is in brackets.
pub fn is_marker(word: &[u8]) -> bool {
    is_among(word, MARKERS)
}

/// Whether a word describes a value, as `null` or `expired` do.
pub fn is_state(word: &[u8]) -> bool {
    word.len() < MIN_GENERATED_LEN && (is_among(word, LITERALS) || is_among(word, STATES))
}

/// Whether a value only stands for a secret: `null`, `[REDACTED]`, `<token>`, `${TOKEN}`, `%s`.
fn is_placeholder(value: &[u8]) -> bool {
    let is_name =
        |name: &[u8]| name.iter().all(|byte| byte.is_ascii_alphabetic() || b"_-. })".contains(byte));
    match value {
        [] | [b'?'] | [b'$' | b'%', _] => true,
        [b'<', name @ .., b'>'] | [b'$' | b'{', b'{', name @ ..] | [b'%', b'(', name @ ..] => is_name(name),
        [b'$', name @ ..] if name.contains(&b'_') => {
            name.iter().all(|byte| byte.is_ascii_uppercase() || *byte == b'_')
        }
        [b'$', name @ ..] => is_among(name, &["token", "password", "secret"]),
        _ => {
            let mut words = value
                .split(|byte| matches!(byte, b'[' | b']' | b'(' | b')' | b'*' | b'.' | b':'))
                .filter(|word| !word.is_empty());
            words.all(|word| is_state(word) || word.len() < value.len() && is_marker(word))
        }
    }
}

/// Whether a value names a place or a person: an address, a path, a file or a mailbox.
pub fn is_location(value: &[u8]) -> bool {
    let is_word = |part: &[u8]| {
        part.len() >= 2 && part.iter().all(|byte| byte.is_ascii_lowercase() || b"._-".contains(byte))
    };
    let mut folders = value.rsplit(|byte| *byte == b'/').skip(1);
    let extension = value.rsplit(|byte| *byte == b'.').next().unwrap_or_default();

    memchr::memmem::find(value, b"://").is_some()
        || extension.len() < value.len() && extension.len() <= "parquet".len() && is_word(extension)
        || folders.any(|folder| is_word(folder) && (folder.len() > 4 || !has_inner_capital(value)))
}

fn is_unusual(value: &[u8]) -> bool {
    if value.len() < MIN_UNUSUAL_LEN || value.contains(&b' ') || is_location(value) || is_placeholder(value) {
        return false;
    }

    let letters = value.iter().filter(|byte| byte.is_ascii_alphabetic()).count();
    let has_symbol = value[..value.len() - 1].iter().any(|byte| b"!@#$%^&".contains(byte));
    let is_passphrase = value.split(|byte| *byte == b'-').filter(|word| word.len() >= 4).count() >= 4;
    // Times and quantities have at most two letters.
    letters > 2 && (has_symbol || is_passphrase || value.iter().any(u8::is_ascii_digit))
}

fn is_generated(value: &[u8]) -> bool {
    let is_pointer = value.starts_with(b"0x") && value.len() <= 2 + 16;
    if value.len() < MIN_GENERATED_LEN || is_pointer || value.contains(&b' ') || is_location(value) {
        return false;
    }
    if runs(value).any(|run| run.len() >= MIN_GENERATED_LEN && is_irregular(run)) {
        return true;
    }

    // Separators cut base64, UUIDs and licence keys into shorter runs.
    let is_grouped =
        runs(value).count() >= 4 && runs(value).all(|run| run.len() >= 4) && !runs(value).all(is_like_word);
    let has_one_alphabet = value.iter().all(|byte| !byte.is_ascii_lowercase() || byte.is_ascii_hexdigit());
    is_grouped && has_one_alphabet || has_inner_capital(value) && is_irregular(value)
}

/// The runs of letters and digits.
fn runs(value: &[u8]) -> impl Iterator<Item = &[u8]> {
    value.split(|byte| !byte.is_ascii_alphanumeric()).filter(|run| !run.is_empty())
}

/// Whether a text is not made of words and numbers, as `NoCredentialProviders` or `report2026final` are.
fn is_irregular(text: &[u8]) -> bool {
    let is_same_piece =
        |a: &u8, b: &u8| a.is_ascii_digit() == b.is_ascii_digit() && !has_inner_capital(&[*a, *b]);
    let mut pieces = 0;
    let mut letters = 0;
    let mut letters_in_words = 0;
    for piece in runs(text).flat_map(|run| run.chunk_by(is_same_piece)) {
        pieces += 1;
        if piece[0].is_ascii_alphabetic() {
            letters += piece.len();
            letters_in_words += if is_like_word(piece) { piece.len() } else { 0 };
        }
    }

    let numbers =
        text.windows(2).filter(|two| two[0].is_ascii_digit() && two[1].is_ascii_alphabetic()).count();
    let is_hex = letters > 0 && text.iter().all(u8::is_ascii_hexdigit);
    let is_fragmented = pieces * 3 > text.len() || numbers > 2 || letters_in_words * 5 < letters * 3;
    is_hex || letters > 2 && is_fragmented && (pieces > 3 || text.len() >= 2 * MIN_GENERATED_LEN)
}

/// Whether letters can be pronounced, and have capitals as a word has.
fn is_like_word(letters: &[u8]) -> bool {
    let is_vowel = |letter: &u8| b"aeiouy".contains(&letter.to_ascii_lowercase());
    let has_one_case =
        letters.iter().all(u8::is_ascii_uppercase) || letters[1..].iter().all(u8::is_ascii_lowercase);

    (3..=16).contains(&letters.len())
        && has_one_case
        && letters.iter().filter(|letter| is_vowel(letter)).count() * 5 >= letters.len()
        && letters.split(is_vowel).all(|consonants| consonants.len() <= 4)
}

/// Whether a capital follows a small letter.
pub fn has_inner_capital(text: &[u8]) -> bool {
    text.windows(2).any(|two| two[0].is_ascii_lowercase() && two[1].is_ascii_uppercase())
}

/// Whether a text may be prose, which has no digits and only leading capitals. A known prefix or position needs no more
/// evidence than the contrary.
pub fn may_be_prose(text: &[u8]) -> bool {
    text.len() < 48
        && !text.iter().any(u8::is_ascii_digit)
        && !has_inner_capital(text)
        && !text.ends_with(b"=")
}

#[cfg(test)]
mod tests {
    use proptest::collection::vec;
    use proptest::sample::select;
    use proptest::strategy::{Strategy as _, ValueTree as _};
    use proptest::test_runner::TestRunner;
    use regex::bytes::Regex;

    use super::*;

    #[test]
    fn nearly_all_random_values_look_generated() {
        let mut runner = TestRunner::deterministic();
        for (alphabet, len) in [
            ("a-zA-Z0-9", 20),
            ("a-zA-Z0-9+/", 40),
            ("a-zA-Z0-9_-", 32),
            ("a-f0-9", 32),
            ("a-z0-9", 24),
            ("A-Z2-7", 32),
        ] {
            let class = Regex::new(&format!("[{alphabet}]")).unwrap();
            let values = vec(select(Vec::from_iter((0..128).filter(|byte| class.is_match(&[*byte])))), len);
            let found =
                (0..1000).filter(|_| is_generated(&values.new_tree(&mut runner).unwrap().current())).count();
            assert!(found >= 970, "{alphabet}: {found}");
        }
    }

    #[test]
    fn names_and_times_do_not_look_generated() {
        let names = "NoCredentialProviders PROJ-1234 reports/2026/a1b2c3d4e5f6a7b8.csv user:1234:profile 2026-01-27T10:00:00.123Z \
                     shop-7d9f8b6c5-x2x4z ECONNREFUSED 1769508000123456 SSLHandshakeException HTTPSConnectionPool";
        for name in names.split(' ') {
            assert!(!is_generated(name.as_bytes()), "{name}");
        }
    }
}
