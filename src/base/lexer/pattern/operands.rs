//! Finds the values that look like ordinary words: quoted text, paths with blanks, and the name that an error is about.
//!
//! `before` is the pattern so far. Every search has a fixed reach, which keeps masking linear.

/// The longest quotation.
const MAX_QUOTED: usize = 1000;

/// The reach of the other searches.
const NEAR: usize = 120;

/// Keys whose value says what went wrong.
const REASON_KEYS: [&str; 15] = [
    "event",
    "error",
    "err",
    "message",
    "msg",
    "reason",
    "detail",
    "details",
    "cause",
    "desc",
    "description",
    "code",
    "status",
    "kind",
    "failed",
];

/// Words with which an error rejects a name.
const COMPLAINTS: [&str; 19] = [
    "such",
    "no",
    "not",
    "unknown",
    "invalid",
    "unsupported",
    "unrecognized",
    "unrecognised",
    "unexpected",
    "undefined",
    "uninitialized",
    "missing",
    "duplicate",
    "illegal",
    "bad",
    "malformed",
    "ambiguous",
    "find",
    "resolve",
];

/// Things that have names.
#[rustfmt::skip]
const NOUNS: [&str; 36] = [
    "address", "algorithm", "argument", "attribute", "branch", "bucket", "class", "column", "command", "constant", "database",
    "directory", "encoding", "field", "file", "flag", "function", "host", "index", "key", "method", "module", "name", "named",
    "option", "package", "parameter", "project", "property", "repository", "scheme", "table", "tool", "user", "variable", "zone",
];

/// Words that continue a sentence after such a noun.
#[rustfmt::skip]
const LINKS: [&str; 28] = [
    "a", "an", "and", "as", "at", "by", "for", "found", "from", "given", "has", "in", "is", "not", "of", "on", "or", "provided",
    "specified", "the", "to", "type", "value", "was", "with", "format", "length", "id",
];

/// Words that form a compound with such a noun: `invalid file permissions`.
#[rustfmt::skip]
const COMPOUNDS: [&str; 30] = [
    "access", "call", "configuration", "connection", "content", "contents", "count", "credentials", "definition", "definitions",
    "descriptor", "details", "extension", "information", "input", "list", "mapping", "metadata", "mode", "output", "path",
    "permissions", "profile", "response", "result", "schema", "settings", "signature", "size", "syntax",
];

/// Phrases that follow a name, and those that follow a noun and a name.
const AFTER_NAME: [&str; 7] = [
    " ENOENT",
    " is not defined",
    " is not a function",
    " is not iterable",
    ": command not found",
    ": no such ",
    ": not found",
];
const AFTER_NOUN: [&str; 6] =
    [" not found", " was not found", " does not exist", " already exists", " has no ", ": missing "];

/// `words` are in lower case.
#[inline(always)]
pub(super) fn is_among<const N: usize>(word: &str, words: &[&str; N]) -> bool {
    for known in words {
        if known.len() == word.len() && known.eq_ignore_ascii_case(word) {
            return true;
        }
    }
    false
}

fn start_of(text: &str, length: usize) -> &str {
    &text[..text.floor_char_boundary(length)]
}

pub(super) fn end_of(text: &str) -> &str {
    &text[text.ceil_char_boundary(text.len().saturating_sub(NEAR))..]
}

/// The last word, and the signs after it.
pub(super) fn last_word(before: &str) -> (&str, &str) {
    let before = end_of(before);
    let (head, signs) =
        before.split_at(before.trim_end_matches([' ', '=', ':', '"', '\'', '(', '[', '\\']).len());
    (head.rsplit(|c: char| !c.is_ascii_alphabetic()).next().unwrap_or_default(), signs)
}

/// Whether a word names a kind of error: `TypeError`, `ECONNRESET`.
pub(super) fn is_error_name(word: &str) -> bool {
    word.ends_with("Error")
        || word.ends_with("Exception")
        || word.len() > 2
            && word.starts_with('E')
            && word.bytes().all(|byte| byte.is_ascii_uppercase() || byte == b'_')
}

/// Whether the text that follows is the value of a key such as `error`.
pub(super) fn expects_reason(before: &str) -> bool {
    let (key, signs) = last_word(before);
    let is_assigned = signs.contains('=') || signs.starts_with(['"', '\'']) && signs.contains(':');
    let ends_in =
        |end: &&str| key.len() >= end.len() && key[key.len() - end.len()..].eq_ignore_ascii_case(end);
    signs.contains([':', '=']) && is_among(key, &REASON_KEYS)
        || is_assigned && ["message", "error", "errors", "exception", "reason"].iter().any(ends_in)
        || signs.starts_with(['"', '\'', '=']) && signs.contains([':', '=']) && matches!(key, "type" | "text")
}

/// Whether a word may say what went wrong: `expired`, `socket.timeout`, `auth/user-not-found`.
pub(super) fn names_failure(word: &str) -> bool {
    const WORDS: [&str; 12] = [
        "timeout",
        "forbidden",
        "unavailable",
        "invalid",
        "missing",
        "empty",
        "not",
        "too",
        "was",
        "is",
        "from",
        "to",
    ];
    word.split(['.', '/', '-']).any(|part| {
        is_among(part, &WORDS) || part.len() > 4 && (part.ends_with("ed") || part.ends_with("error"))
    })
}

/// A quotation.
pub(super) struct Quoted<'a> {
    pub open: &'a str,
    pub text: &'a str,
    pub close: &'a str,
    /// It is no key, and no message of its own.
    pub is_value: bool,
}

/// The quotation that starts `rest` and ends on the same line.
pub(super) fn quoted<'a>(rest: &'a str, before: &str) -> Option<Quoted<'a>> {
    const QUOTES: [(&str, &str); 8] = [
        ("\"", "\""),
        ("'", "'"),
        ("`", "'"),
        ("`", "`"),
        ("\\\"", "\\\""),
        ("‘", "’"),
        ("“", "”"),
        ("«", "»"),
    ];
    let closed = |(open, close): (&'a str, &'a str)| {
        let inside = start_of(rest.strip_prefix(open)?, MAX_QUOTED).lines().next()?;
        // An apostrophe is followed by a letter.
        let ends = |at: &usize| {
            !inside[..*at].ends_with('\\')
                && !inside[at + close.len()..].starts_with(|c: char| c.is_ascii_alphanumeric())
        };
        Some((open, &inside[..inside.match_indices(close).map(|(at, _)| at).find(ends)?], close))
    };
    let (open, text, close) = QUOTES.into_iter().filter_map(closed).min_by_key(|(_, text, _)| text.len())?;
    let after = &rest[open.len() + text.len() + close.len()..];
    let is_key = after.starts_with(':') && before.ends_with(['{', ',']);
    let (word, signs) = last_word(before);
    let is_subject = after.starts_with([' ', ':']) && signs == ":" && !after.starts_with(" }");
    let is_argument = is_error_name(word) && word != "KeyError" && !signs.is_empty()
        || before.is_empty() && after.is_empty();
    let is_announced = is_among(word, &["error", "reason", "message", "said", "replied", "stderr", "body"])
        || before.ends_with("` value:")
        || before.ends_with("failed with");
    let is_message =
        !is_subject && (expects_reason(before) || (is_argument || is_announced) && text.contains(' '));
    Some(Quoted { open, text, close, is_value: !is_key && !is_message })
}

/// The length of the words that continue a path, up to one with a file's extension or a slash.
pub(super) fn rest_of_path(path: &str, after: &str) -> usize {
    let has_extension = |word: &str| {
        word.rsplit_once('.')
            .is_some_and(|(_, end)| (1..=5).contains(&end.len()) && end.starts_with(char::is_lowercase))
    };
    let Some(words) =
        start_of(after, NEAR).strip_prefix(' ').filter(|_| !has_extension(path) && !path.ends_with(':'))
    else {
        return 0;
    };
    let end = words.find(|c: char| !c.is_alphanumeric() && !" _-./".contains(c)).unwrap_or(words.len());
    let mut length = 0;
    for word in words[..end]
        .split(' ')
        .take(6)
        .take_while(|word| word.starts_with(char::is_alphanumeric) && !names_failure(word))
    {
        length += 1 + word.len();
        if has_extension(word) || word.contains('/') && !word.starts_with("HTTP/") {
            return length;
        }
    }
    0
}

/// Whether a word is the name that an error rejects: `no such table: NAME`, `unknown column NAME`, `NAME is not defined`.
pub(super) fn is_rejected_name(word: &str, before: &str, after: &str) -> bool {
    let is_followed = |phrases: &[&str]| {
        let third = after.as_bytes().get(2).map(|byte| byte | 0x20);
        let mut similar = phrases.iter().filter(|phrase| Some(phrase.as_bytes()[2] | 0x20) == third);
        similar
            .any(|phrase| after.get(..phrase.len()).is_some_and(|start| start.eq_ignore_ascii_case(phrase)))
    };
    if !word.contains(char::is_alphabetic) || is_error_name(word) || is_among(word, &["error", "fatal"]) {
        return false;
    }
    if is_followed(&AFTER_NAME)
        || word.starts_with('$')
        || after.starts_with("()") && before.ends_with(" function")
    {
        return true;
    }
    // A symbol starts with a colon.
    let before = end_of(before.strip_suffix(" :").unwrap_or(before));
    if let Some(clause) =
        before.strip_suffix(':').or(before.strip_suffix(" -")).or(before.strip_suffix(" --"))
    {
        let mut words = clause.rsplit(": ").next().unwrap_or_default().split([' ', '.']);
        let is_class = |word: &str| {
            is_error_name(word)
                && ["NoSuch", "NotFound", "Unknown", "Unsupported"].iter().any(|part| word.contains(part))
        };
        let is_last = matches!(after, "" | "." | "()") || after.starts_with(" (");
        // After `could not connect:` comes a reason.
        return is_last
            && !expects_reason(before)
            && !names_failure(word)
            && !clause.contains("ould not ")
            && words.any(|word| is_among(word, &COMPLAINTS) || is_class(word));
    }
    // In `could not load field labels`, the complaint is about the verb, so only the spelling shows a name.
    let is_plain = word.bytes().skip(1).all(|byte| byte.is_ascii_lowercase());
    let rejects =
        |complaint: &str| is_among(complaint, &COMPLAINTS) && !(is_plain && is_among(complaint, &["not"]));
    let mut words = before.rsplit([' ']);
    words.next().is_some_and(|noun| is_among(noun, &NOUNS))
        && !is_among(word, &LINKS)
        && !is_among(word, &COMPOUNDS)
        && !(is_among(word, &NOUNS) && after.starts_with([' ', ':']) && !is_followed(&AFTER_NOUN))
        && (is_followed(&AFTER_NOUN) || words.take(2).any(rejects))
}
