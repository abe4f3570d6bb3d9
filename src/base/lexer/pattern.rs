//! Message patterns: text with its values replaced by `<*>`, so that messages from one log statement are equal.
//!
//! * [`mask`] reads one message, in linear time. Its rules describe kinds of values, never one program's messages.
//! * [`merge`] finds further values by comparing masks. Their order and their frequency have no effect.

mod dotted;
mod operands;

use std::ops::Range;

use hyper::StatusCode;
use rustc_hash::FxHashMap;
use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::{error_words, traceback};
use operands::{
    end_of, expects_reason, is_error_name, is_rejected_name, last_word, names_failure, quoted, rest_of_path,
};

/// Replaces a value.
const ANY: &str = "<*>";

/// A position with this many different words holds a value.
const MIN_DIFFERENT_WORDS: usize = 5;

/// A pattern keeps at least this many words.
const MIN_SHARED_WORDS: usize = 3;

/// Real logs are stable after three or four rounds of merging. The limit keeps the time linear for any input.
const MAX_ROUNDS: usize = 12;

/// A number after a word with one of these endings may be an HTTP status.
const BEFORE_STATUS: [&str; 12] = [
    "http",
    "api",
    "status",
    "code",
    "returned",
    "answered",
    "responded",
    "response",
    "error",
    "exception",
    "upstream",
    "failed",
];

/// The first parts of words with a slash that are no paths. Most are MCP's methods.
const NO_FOLDERS: [&str; 11] = [
    "and",
    "i",
    "input",
    "tools",
    "resources",
    "prompts",
    "notifications",
    "completion",
    "logging",
    "sampling",
    "roots",
];

/// Words that are values: booleans, nulls, and the names of days and months.
#[rustfmt::skip]
fn is_constant(word: &str) -> bool {
    matches!(
        word,
        "true" | "false" | "True" | "False" | "null" | "None" | "nil"
            | "Mon" | "Tue" | "Wed" | "Thu" | "Fri" | "Sat" | "Sun"
            | "Monday" | "Tuesday" | "Wednesday" | "Thursday" | "Friday" | "Saturday" | "Sunday"
            | "Jan" | "Feb" | "Mar" | "Apr" | "May" | "Jun" | "Jul" | "Aug" | "Sep" | "Oct" | "Nov" | "Dec"
            | "January" | "February" | "March" | "April" | "June" | "July" | "August" | "September"
            | "October" | "November" | "December"
    )
}

/// Units of size and time, which belong to the value before them.
#[rustfmt::skip]
fn is_unit(word: &str) -> bool {
    matches!(
        word,
        "B" | "kB" | "KB" | "MB" | "GB" | "TB" | "KiB" | "MiB" | "GiB" | "TiB" | "byte" | "bytes"
            | "ns" | "us" | "µs" | "ms" | "s" | "sec" | "secs" | "second" | "seconds"
            | "min" | "minute" | "minutes" | "hour" | "hours"
    )
}

/// The pattern of a message. Of several lines, only the one with the cause counts.
pub fn of_message(text: &str) -> String {
    let text = text.trim();
    if text.contains('\n') {
        return mask(&error_words::of_any(text));
    }
    mask(traceback::find(text).map_or(text, |found| found.exception))
}

/// Replaces the values in a text by `<*>`: words with a digit, quoted text, paths, URLs, hosts, addresses, booleans, the
/// name in `user=NAME` or that an error rejects, and the names of days and months.
///
/// A run of values, with its units and brackets, is one value. An HTTP failure status stays, because 403 and 502 are
/// different problems. Each run of white space becomes one blank, so padding makes no difference.
///
/// A text that has nothing but values keeps the words inside them, because its pattern would otherwise equal any other.
pub fn mask(text: &str) -> String {
    let masked = mask_values(text);
    if masked.contains(char::is_alphanumeric) {
        return masked;
    }
    let with_words = mask_within_words(text);
    let is_word = |word: &str| word.chars().count() > 1 && !is_unit(word);
    if with_words.split(|sign: char| !sign.is_alphanumeric()).any(is_word) { with_words } else { masked }
}

/// Replaces only the numbers, ids and constants between a text's signs: `/orders/<*>/items`.
pub fn mask_within_words(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut rest = text.trim();
    while let Some(sign) = rest.chars().next() {
        let length = rest.find(|sign: char| !sign.is_alphanumeric()).unwrap_or(rest.len());
        let (word, after) = rest.split_at(length.max(sign.len_utf8()));
        rest = after;

        let value_end =
            out.strip_suffix(['-', '.', ':', '_']).filter(|value| value.ends_with(ANY)).map(str::len);
        let is_id =
            (word.len() >= 8 || value_end.is_some()) && word.bytes().all(|byte| byte.is_ascii_hexdigit());
        if sign.is_whitespace() {
            out.push(' ');
            rest = rest.trim_start();
        } else if length == 0 || dotted::is_word(word) && !is_id && !is_constant(word) {
            out.push_str(word);
        } else if let Some(end) = value_end {
            out.truncate(end);
        } else {
            out.push_str(ANY);
        }
    }
    out
}

fn mask_values(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    // The ends of the quotations that stay.
    let (mut at, mut is_spaced, mut closings) = (0, false, Vec::new());
    let mut follows_request = false;
    while let Some(&byte) = text.as_bytes().get(at) {
        if byte.is_ascii_whitespace() {
            (at, is_spaced) = (at + 1, !out.is_empty());
            continue;
        }
        let blank = if is_spaced { " " } else { "" };
        closings.retain(|closing: &Range<usize>| closing.end > at);
        if matches!(byte, b'"' | b'\'' | b'`' | b'\\' | 0xC2 | 0xE2)
            && !closings.iter().any(|closing| closing.contains(&at))
            && let Some(found) = quoted(&text[at..], &out)
        {
            let end = at + found.open.len() + found.text.len();
            if found.is_value
                && !found
                    .text
                    .split_at_checked(3)
                    .is_some_and(|(code, rest)| is_status(code, &out, rest, false))
            {
                let value = [found.open, ANY, found.close].concat();
                match out.strip_suffix(',').is_some_and(|list| list.ends_with(&value)) {
                    true => drop(out.pop()),
                    false => out.extend([blank, &value]),
                }
                let end = end + found.close.len();
                // Some programs shorten a long value.
                (at, is_spaced) = (end + if text[end..].starts_with("... ") { 3 } else { 0 }, false);
                continue;
            }
            closings.push(end..end + found.close.len());
        }
        let (token, is_value) = read_token(text, at);
        let after = &text[at + token.len()..];
        let is_value = match is_value {
            true => !is_status(token, &out, after, follows_request),
            false => {
                !is_spaced && is_user(token, &out)
                    || is_rejected_name(token, &out, after)
                    || dotted::is_operand(token, &out)
            }
        };
        if let Some(end) = joined_value_end(&out, token, is_value) {
            out.truncate(end);
        } else {
            out.extend([blank, if is_value { ANY } else { token }]);
        }
        follows_request = is_value && (token.contains("://") || token.starts_with("HTTP/"))
            || follows_request && matches!(token, "\"" | ":");
        (at, is_spaced) = (at + token.len(), false);
    }
    out
}

/// If the token is part of an earlier value in `out`, returns the end of that value.
fn joined_value_end(out: &str, token: &str, is_value: bool) -> Option<usize> {
    let before = match token {
        _ if is_value => out.strip_suffix([',', ':']).unwrap_or(out),
        ")" => out.strip_suffix(ANY).unwrap_or(out).trim_ascii_end().strip_suffix('(')?,
        _ if out.ends_with(ANY) && is_unit(token) => out,
        _ => return None,
    };
    let before = before.trim_ascii_end();
    before.ends_with(ANY).then_some(before.len())
}

/// Whether a token is an HTTP failure status, judged by its number and the words around it. `follows_request`: a URL or
/// the protocol's version precedes it.
fn is_status(token: &str, before: &str, after: &str, follows_request: bool) -> bool {
    if token.len() != 3 || !matches!(token.parse(), Ok(400..=431 | 451 | 499..=511 | 520..=530)) {
        return false;
    }
    let next = after.strip_prefix(' ').filter(|rest| !rest.is_empty()).map_or("", first_word);
    let word = last_word(before.strip_suffix(" with").unwrap_or(before)).0.to_ascii_lowercase();
    let has_phrase = matches!(next.as_bytes(), [b'A'..=b'Z', b'a'..=b'z', b'a'..=b'z', ..]);
    !is_unit(next)
        && !after.starts_with(char::is_alphanumeric)
        && (has_phrase
            || follows_request
            || before.ends_with("->")
            || word == "got" && next.is_empty()
            || BEFORE_STATUS.iter().any(|known| word.ends_with(known))
            || is_beside_its_phrase(token, before, after)
            || is_remark_on_failure(before, after))
}

/// Whether the standard phrase of a status precedes or follows it: `Not Found: 404`, `(401) unauthorized`.
fn is_beside_its_phrase(status: &str, before: &str, after: &str) -> bool {
    const SIGNS: [char; 8] = [' ', ':', '-', ',', '(', ')', '[', ']'];
    let Some(phrase) = status.parse::<StatusCode>().ok().and_then(|status| status.canonical_reason()) else {
        return false;
    };
    let before = end_of(before).trim_end_matches(SIGNS);
    let after = after.trim_start_matches(SIGNS);
    let neighbours = [before.get(before.len().saturating_sub(phrase.len())..), after.get(..phrase.len())];
    neighbours.into_iter().flatten().any(|words| words.eq_ignore_ascii_case(phrase))
}

/// Whether a number is alone in brackets after words about a failure: `Rate limited (429)`.
fn is_remark_on_failure(before: &str, after: &str) -> bool {
    let is_alone =
        before.ends_with('(') && after.starts_with(')') || before.ends_with('[') && after.starts_with(']');
    // A process's id follows its name without a blank.
    is_alone
        && before[..before.len() - 1].ends_with(' ')
        && (names_failure(last_word(before).0) || error_words::names_failure(end_of(before).as_bytes()))
}

/// Whether a token is the name in `user=NAME`.
fn is_user(token: &str, before: &str) -> bool {
    let Some(key) = before.strip_suffix('=') else { return false };
    token.starts_with(char::is_alphabetic)
        && ["user", "username", "user_name"].iter().any(|end| key.ends_with(end))
}

/// Returns the token at `at`, and whether it is a value.
fn read_token(text: &str, at: usize) -> (&str, bool) {
    let (rest, bytes) = (&text[at..], &text.as_bytes()[at..]);
    let word = first_word(rest);
    let starts_path = bytes[0] == b'/' && (at == 0 || b" \t\n\"'=([".contains(&text.as_bytes()[at - 1]));
    if starts_path || bytes[word.len()..].starts_with(b"://") && bytes[0].is_ascii_alphabetic() {
        let len = count(bytes, |byte| !byte.is_ascii_whitespace() && !b"\"'<>,)]".contains(&byte));
        let len = len + if starts_path && len > 1 { rest_of_path(&rest[..len], &rest[len..]) } else { 0 };
        // A colon after a path belongs to the sentence.
        return (rest[..len].trim_end_matches(':'), len > 1);
    }
    let len = match &bytes[word.len()..] {
        // A bound, as in `<1 sec`.
        after @ [b'0'..=b'9', ..] if word == "<" => {
            let digits = count(after, |byte| byte.is_ascii_digit());
            (after.get(digits) == Some(&b' ')).then_some(1 + digits)
        }
        [b':', port @ ..] => hex_address_len(bytes).or_else(|| {
            let digits = count(port, |byte| byte.is_ascii_digit());
            (digits > 0 && word.contains('.')).then_some(word.len() + 1 + digits)
        }),
        _ => None,
    };
    len.map_or_else(|| (word, is_value(word)), |len| (&rest[..len], true))
}

/// The number of leading bytes that satisfy `test`.
fn count(bytes: &[u8], test: impl Fn(u8) -> bool) -> usize {
    bytes.iter().position(|byte| !test(*byte)).unwrap_or(bytes.len())
}

/// The first word of a text that is not empty, or else its first character.
///
/// Characters from U+2000 on are words of their own: they are punctuation, symbols, or scripts without blanks.
fn first_word(text: &str) -> &str {
    let bytes = text.as_bytes();
    let is_alphanumeric = |at: usize| bytes.get(at).is_some_and(u8::is_ascii_alphanumeric);
    let ends_word = |at: &usize| match bytes[*at] {
        b'\'' => *at == 0 || !is_alphanumeric(at - 1) || !is_alphanumeric(at + 1),
        b'=' | b',' | b';' | b':' | b'(' | b')' | b'[' | b']' | b'{' | b'}' | b'"' | b'`' | b'|' => true,
        b'<' | b'>' | ..=b' ' | 0xE2.. => true,
        _ => false,
    };
    let word = &text[..(0..bytes.len()).find(ends_word).unwrap_or(bytes.len())];
    match word.trim_end_matches(['.', '!', '?']) {
        _ if word.is_empty() => &text[..text.chars().next().map_or(0, char::len_utf8)],
        "" => word,
        without_full_stop => without_full_stop,
    }
}

/// The length of a leading IPv6 or MAC address: at least four groups of hex digits between colons.
fn hex_address_len(bytes: &[u8]) -> Option<usize> {
    let (mut groups, mut end, mut at) = (0, 0, 0);
    loop {
        let digits = count(&bytes[at..], |byte| byte.is_ascii_hexdigit());
        if !(1..=4).contains(&digits) || bytes.get(at + digits).is_some_and(u8::is_ascii_alphanumeric) {
            break;
        }
        (groups, end) = (groups + 1, at + digits);
        match count(&bytes[end..], |byte| byte == b':') {
            colons @ (1 | 2) => at = end + colons,
            _ => break,
        }
    }
    (groups >= 4).then_some(end)
}

fn is_value(word: &str) -> bool {
    let bytes = word.as_bytes();
    if bytes.iter().all(u8::is_ascii_alphabetic) {
        return is_constant(word) || bytes.len() >= 8 && bytes.iter().all(u8::is_ascii_hexdigit);
    }
    let occurs_twice = |sign: u8| bytes.iter().filter(|byte| **byte == sign).nth(1).is_some();
    let is_path = || {
        matches!(word.trim_start_matches(['~', '.']).as_bytes(), [b'/', _, ..])
            || word.split_once('/').is_some_and(|(head, _)| {
                !NO_FOLDERS.iter().any(|own| own.eq_ignore_ascii_case(head)) && !names_failure(word)
            })
            || occurs_twice(b'\\')
    };
    let has_number = || {
        bytes.iter().any(u8::is_ascii_digit)
            && !dotted::is_failure_event(word)
            && !traceback::is_exception_class(word)
    };
    // `redact` writes a star for each byte of a secret.
    let is_masked = || word.contains("****");
    has_number()
        || is_masked()
        || is_path()
        || word.trim_matches('@').contains('@')
        || dotted::is_address(word)
}

/// Returns the pattern of each mask, in the same order.
///
/// Among masks that differ in one word, that word is a value if it has five variants, or two after `=`,
/// and three other words remain. The names of errors and of failures' events stay. The result is merged again until it is stable.
pub fn merge(masks: &[&str]) -> Vec<String> {
    let mut patterns: Vec<String> = masks.iter().map(|mask| (*mask).to_owned()).collect();
    for _ in 0..MAX_ROUNDS {
        let variants = count_variants(&patterns);
        let mut is_stable = true;
        for pattern in &mut patterns {
            if let Some(wider) = widen(pattern, &variants) {
                (*pattern, is_stable) = (wider, false);
            }
        }
        if is_stable {
            break;
        }
    }
    patterns
}

/// Whether [`merge`] may turn a mask into a pattern.
pub fn covers(mut pattern: &str, mut mask: &str) -> bool {
    while !mask.is_empty() && mask != pattern {
        let word = if mask.starts_with(ANY) { ANY } else { first_word(mask) };
        let may_be_value = word.contains(char::is_alphabetic) && !is_error_name(word);
        let Some(rest) = pattern.strip_prefix(word).or(pattern.strip_prefix(ANY).filter(|_| may_be_value))
        else {
            return false;
        };
        pattern = rest;
        mask = &mask[word.len()..];
    }
    mask == pattern
}

/// A word or value of a pattern.
struct Slot<'a> {
    start: usize,
    text: &'a str,
    /// A hash of the pattern without this slot.
    context: u64,
}

/// The words and values of a pattern. A status is neither, so it is never merged.
fn slots(pattern: &str) -> Vec<Slot<'_>> {
    let (mut slots, mut start, mut position, mut whole) = (Vec::new(), 0, 0, 0_u64);
    while start < pattern.len() {
        let text = if pattern[start..].starts_with(ANY) { ANY } else { first_word(&pattern[start..]) };
        let hash = xxh3_64_with_seed(text.as_bytes(), position);
        if text == ANY || text.chars().any(char::is_alphabetic) {
            slots.push(Slot { start, text, context: hash });
        }
        (start, position, whole) = (start + text.len(), position + 1, whole.wrapping_add(hash));
    }
    slots.iter_mut().for_each(|slot| slot.context = whole.wrapping_sub(slot.context));
    slots
}

/// The number of different words in each context that has several.
fn count_variants(patterns: &[String]) -> FxHashMap<u64, usize> {
    let mut distinct: Vec<&String> = patterns.iter().collect();
    distinct.sort_unstable();
    distinct.dedup();
    let mut contexts: Vec<u64> =
        distinct.into_iter().flat_map(|pattern| slots(pattern)).map(|slot| slot.context).collect();
    contexts.sort_unstable();
    contexts.chunk_by(|a, b| a == b).filter(|run| run.len() > 1).map(|run| (run[0], run.len())).collect()
}

/// Replaces the words that are values; `None` if there are none.
fn widen(pattern: &str, variants: &FxHashMap<u64, usize>) -> Option<String> {
    let mut words = slots(pattern);
    words.retain(|slot| slot.text != ANY);
    if words.len() <= MIN_SHARED_WORDS {
        return None;
    }
    let (mut wider, mut copied) = (String::new(), 0);
    for Slot { start, text, context } in words {
        let Some(&different) = variants.get(&context) else { continue };
        let before = &pattern[..start];
        let is_reason = is_error_name(text)
            || dotted::is_failure_event(text)
            || expects_reason(before) && !before.ends_with(": ");
        if !is_reason && (different >= MIN_DIFFERENT_WORDS || before.trim_ascii_end().ends_with('=')) {
            wider.extend([&pattern[copied..start], ANY]);
            copied = start + text.len();
        }
    }
    (copied > 0).then(|| wider + &pattern[copied..])
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn values_are_masked_and_the_rest_stays_readable() {
        for (text, pattern) in [
            (
                "GitHub API 403: rate limit exceeded for installation 81234, resets in 12 s",
                "GitHub API 403: rate limit exceeded for installation <*>, resets in <*>",
            ),
            ("GET https://a.example/v1 404", "GET <*> 404"),
            ("HTTP/1.1 502", "<*> 502"),
            ("request to /v1 -> 401", "request to <*> -> 401"),
            ("lookup: got 500", "lookup: got 500"),
            (r#"upstream said "certificate has expired""#, r#"upstream said "certificate has expired""#),
            (
                r#"call failed with "access denied" stderr="no space""#,
                r#"call failed with "access denied" stderr="no space""#,
            ),
            ("No such file: '/data/my notes.txt'", "No such file: '<*>'"),
            ("open /data/my old notes.txt: permission denied", "open <*>: permission denied"),
            (
                r#"can't parse "it's a b" or ‘c d’ in ['e', 'f g']"#,
                r#"can't parse "<*>" or ‘<*>’ in ['<*>']"#,
            ),
            (
                r#"{"error":"disk full","name":"a b"} err="no route""#,
                r#"{"error":"disk full","name":"<*>"} err="no route""#,
            ),
            ("Client error '404 Not Found' for url 'x'", "Client error '404 Not Found' for url '<*>'"),
            ("GET x: 502 Bad Gateway, error 500 ms", "GET x: 502 Bad Gateway, error <*>"),
            ("no such table: orders", "no such table: <*>"),
            ("unknown column total in tools/call", "unknown column <*> in tools/call"),
            ("ReferenceError: cart is not defined", "ReferenceError: <*> is not defined"),
            ("request failed: timeout", "request failed: timeout"),
            ("could not connect: refused", "could not connect: refused"),
            ("GET /a timed out calling api.example.com", "GET <*> timed out calling <*>"),
            (
                r#"failed with error "no route" errorMessage="a b""#,
                r#"failed with error "no route" errorMessage="a b""#,
            ),
            ("Invalid token: expired", "Invalid token: expired"),
            ("socket.timeout (auth/user-not-found)", "socket.timeout (auth/user-not-found)"),
            ("user not found", "user not found"),
            ("GET https://example.com/a?b=c&d=e failed.", "GET <*> failed."),
            (r"open C:\Users\ann or ./notes, not and/or", "open C:<*> or <*>, not and/or"),
            ("peer fe80::aa:bb:cc (db.example.com) at cache.local:6379", "peer <*> at <*>"),
            ("mail for ann@example.com, id deadbeef, ok=true", "mail for <*>, id <*>, ok=<*>"),
            ("sent 1234 bytes (1.2 KB) in <1 sec on Fri Jun 17 20:55:06", "sent <*> in <*> on <*>"),
            ("  took    5ms.\n\tdon't retry ", "took <*>. don't retry"),
            (r#"{"status": 502, "rows": 502}"#, r#"{"status": 502, "rows": <*>}"#),
            ("returned 450 rows, HTTP 200", "returned <*> rows, HTTP <*>"),
            ("重试3次 für Größe", "重试<*>次 für Größe"),
            ("denied: user=ann reason=expired user= x", "denied: user=<*> reason=expired user= x"),
            ("", ""),
        ] {
            assert_eq!(mask(text), pattern);
        }
    }

    #[test]
    fn dotted_names_of_events_stay_and_those_of_hosts_and_files_do_not() {
        for name in [
            "db.pool.exhausted",
            "auth.login.failure",
            "cache.miss",
            "job.run.end",
            "s3.upload.failed",
            "user.sign_up",
        ] {
            for text in
                [name.to_owned(), format!("worker reports {name} again"), format!("event={name} in worker")]
            {
                assert_eq!(mask(&text), text);
            }
        }
        for name in [
            "api.example.com",
            "shared.io",
            "redis.shop.svc.cluster.local",
            "my-db.shop",
            "notes.json",
            "com.acme.shop",
        ] {
            assert_eq!(mask(&format!("no answer: {name} again")), "no answer: <*> again");
        }
        assert_eq!(mask("cannot connect to redis.shop, host=db.shop"), "cannot connect to <*>, host=<*>");

        let events = ["failed", "refused", "expired", "timeout", "denied"]
            .map(|end| format!("the worker reports db.{end} again"));
        assert_eq!(merge(&events.each_ref().map(String::as_str)), events);
    }

    #[test]
    fn a_text_of_values_keeps_their_words() {
        for (text, pattern) in [
            ("queue.disk.io", "queue.disk.io"),
            ("worker-12.crashed", "worker-<*>.crashed"),
            ("/v1/orders/6f1c2a9e-beef-4c1d-9a77-0242ac120002/items", "/v1/orders/<*>/items"),
            ("10.0.0.1:80 5 ms", "<*>"),
            ("6f1c2a9e-beef-4c1d-9a77-0242ac120002", "<*>"),
        ] {
            assert_eq!(mask(text), pattern);
        }
    }

    #[test]
    fn statuses_and_plain_words_of_a_failure_stay() {
        for text in [
            "Unauthorized (401)",
            "sync: Too Many Requests [429]",
            "Not Found: 404",
            "403 - forbidden",
            "Rate limited (429)",
            "Cannot read the profile (503), giving up",
            "psycopg2.OperationalError: server closed the connection",
            "Could not load field definitions",
            "Could not read user profile",
            "Invalid file permissions",
            "project settings not found",
        ] {
            assert_eq!(mask(text), text);
        }
        for (text, pattern) in [
            ("worker (404) is ready", "worker (<*>) is ready"),
            ("cannot start sshd[404]", "cannot start sshd[<*>]"),
            ("Could not load field unit_price", "Could not load field <*>"),
            ("Could not find module yaml", "Could not find module <*>"),
        ] {
            assert_eq!(mask(text), pattern);
        }
    }

    #[test]
    fn a_wrapped_exception_has_its_root_cause() {
        let text = "RuntimeException: call failed\n\tat a.B.c(B.java:1)\nCaused by: A: x\nCaused by: OutOfMemoryError: heap";
        assert_eq!(of_message(text), "RuntimeException: call failed: OutOfMemoryError: heap");
    }

    #[test]
    fn words_with_enough_variants_are_merged() {
        let merged = |template: &str, words: &[&str]| {
            let masks: Vec<String> = words.iter().map(|word| template.replace("{}", word)).collect();
            let mut patterns = merge(&masks.iter().map(String::as_str).collect::<Vec<_>>());
            patterns.dedup();
            patterns
        };
        let names = ["ann", "bob", "cy", "dee", "<*>"];
        assert_eq!(merged("login of {} was refused.", &names), ["login of <*> was refused."]);
        assert_eq!(merged("login of {} was refused", &["ann", "bob", "cy", "dee", "dee"]).len(), 4);
        assert_eq!(merged("{} was refused", &names).len(), 5);
        assert_eq!(merged("the call failed, code = {}", &["NotFound", "Unavailable"]).len(), 2);
        assert_eq!(merged("login refused, user={}", &names[..2]), ["login refused, user=<*>"]);
        assert_eq!(merged("the call failed, status={}", &["400", "403", "404", "500", "502"]).len(), 5);
    }

    #[test]
    fn merging_repeats_until_it_is_stable() {
        let masks = ["copy from=a to=b", "copy from=a to=c", "copy from=d to=e", "copy from=d to=f"];
        assert_eq!(merge(&masks), ["copy from=<*> to=<*>"; 4]);
    }

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn any_text_is_masked_without_its_numbers(text in r#"([a-f0-3 :/.,()<>'"=@\\\n]|://|é|→|語){0,40}"#) {
            let masked = mask(&text);
            // A word such as `ec2` keeps its digit.
            let is_number = |word: &str| word.starts_with(|c: char| c.is_ascii_digit()) || word.matches(char::is_numeric).count() > 1;
            prop_assert!(!masked.split(|c: char| !c.is_alphanumeric()).any(is_number), "{masked}");
            prop_assert_eq!(masked.is_empty(), text.trim().is_empty());
        }

        #[test]
        fn order_and_duplicates_do_not_change_a_pattern(
            masks in prop::collection::vec("x [a-f] y=[a-c] z ('[a-b]'|<\\*>|é→)", 0..30)
        ) {
            let masks: Vec<&str> = masks.iter().map(String::as_str).collect();
            let others: Vec<&str> = masks.iter().rev().chain(&masks).copied().collect();
            prop_assert_eq!(&merge(&others)[masks.len()..], merge(&masks));
        }
    }
}
