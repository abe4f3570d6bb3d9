//! Tells the dotted names of hosts and files, which are values, from those of events, which are a message's words.
//!
//! A name stays unless its form or the word before it shows a value. A host that stays only divides a group, whereas a masked
//! event hides a new error in an old one.

use super::super::error_words;
use super::operands::{is_among, last_word, names_failure};

/// The domains and extensions that have more than three letters.
#[rustfmt::skip]
const LONG_ENDINGS: [&str; 30] = [
    "local", "localhost", "localdomain", "internal", "cluster", "cloud", "example", "test", "corp", "home", "prod", "consul", "arpa",
    "info", "tech", "site", "json", "jsonl", "ndjson", "yaml", "toml", "html", "conf", "sock", "docx", "xlsx", "jpeg", "webp", "java",
    "parquet",
];

/// The short words with which the name of an event may end.
#[rustfmt::skip]
const SHORT_WORDS: [&str; 20] = [
    "ack", "add", "bad", "del", "end", "eof", "err", "get", "hit", "low", "max", "new", "off", "ok", "on", "oom", "put", "run", "set",
    "up",
];

/// The first labels of hosts, and of names in the reverse order of a domain.
const STARTS: [&str; 5] = ["www", "com", "org", "java", "android"];

/// Words that are followed by a host, a file or another named thing.
#[rustfmt::skip]
const BEFORE_OPERAND: [&str; 13] = [
    "to", "from", "at", "host", "hostname", "server", "domain", "reach", "resolve", "lookup", "enotfound", "file", "table",
];

/// Whether letters and digits are a word and no id. A word may have one digit, as in `s3` and `oauth2`.
pub(super) fn is_word(text: &str) -> bool {
    text.starts_with(char::is_alphabetic) && text.matches(char::is_numeric).count() <= 1
}

/// Whether a word has several labels in lower case.
fn is_dotted(word: &str) -> bool {
    let is_label = |label: &str| {
        !label.is_empty() && label.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'_'))
    };
    word.contains('.') && word.split('.').all(is_label)
}

/// Whether a dotted word has the form of a host or a file.
pub(super) fn is_address(word: &str) -> bool {
    if !is_dotted(word) {
        return false;
    }
    let (first, last) =
        (word.split('.').next().unwrap_or_default(), word.rsplit('.').next().unwrap_or_default());
    last.len() <= 3 && !is_among(last, &SHORT_WORDS)
        || is_among(last, &LONG_ENDINGS)
        || is_among(first, &STARTS)
        || word.contains('-') && !is_failure_event(word)
}

/// Whether the pattern so far announces a dotted word as a value: `connect to redis.shop`.
pub(super) fn is_operand(word: &str, before: &str) -> bool {
    is_dotted(word) && is_among(last_word(before).0, &BEFORE_OPERAND) && !is_failure_event(word)
}

/// Whether a dotted word ends with what went wrong: `db.pool.exhausted`, `s3.upload_error`.
pub(super) fn is_failure_event(word: &str) -> bool {
    let last = word.rsplit(['.', '_']).next().unwrap_or_default();
    is_dotted(word)
        && word.split(['.', '-', '_']).all(is_word)
        && (names_failure(last) || error_words::names_failure(last.as_bytes()))
}
