//! Finds the parts of a message that are data and not the server's own words: a query, a file, arguments, a header.
//!
//! * Data is a string in quotes, the query string of a URL, an SQL condition, or the value after a label such as
//!   `arguments:`.
//! * Only the first line is read. Data that is still open at its end extends to the end of the record.

use std::ops::Range;

use crate::base::event::json;
use crate::base::lexer::key_value::closing_quote;

use super::js_object;

/// Labels of data that never holds the server's own traffic.
const FOREIGN: &[&str] = &["query", "sql", "statement", "content", "contents"];

/// Labels of headers that the client chooses.
const HEADERS: &[&str] = &["user-agent", "user_agent", "useragent", "ua", "referer"];

/// Labels that are also the names of loggers.
const LOGGERS: [&[u8]; 4] = [b"query", b"sql", b"config", b"command"];

/// Labels of other data.
#[rustfmt::skip]
const DATA: &[&str] = &[
    "args", "arguments", "params", "parameters", "input", "filter", "filters", "criteria",
    "text", "line", "row", "rows", "prompt", "headers", "command", "pattern", "config",
];

/// Labels of an answer. They may also head the server's own record of a call: `Tool result: tool=ship ok=true`.
const ANSWERS: &[&str] = &["result", "results", "response", "output", "returned", "returning"];

/// Words whose object is data: `called with {…}`.
const PREPOSITIONS: &[&str] = &["with", "for", "by", "from", "matching"];

/// Words that precede `column=value` in SQL.
const CONNECTIVES: &[&str] = &["where", "and", "or", "not", "set", "having", "when"];

/// The text before the quoted message of a record that `parse` has not read.
const MESSAGE_KEYS: [&[u8]; 5] = [b"\"msg\":", b"\"message\":", b"\"log\":", b"msg=", b"message="];

fn is_one_of(word: &[u8], list: &[&str]) -> bool {
    list.iter().any(|known| word.eq_ignore_ascii_case(known.as_bytes()))
}

/// Whether a field of this name holds data, whose members say nothing about the call.
pub fn is_data_key(key: &[u8]) -> bool {
    [FOREIGN, HEADERS, DATA, ANSWERS].iter().any(|labels| is_one_of(key, labels))
}

/// Whether a key or the text before a JSON-RPC message marks the message as part of a query, a file or a header.
pub fn is_foreign(head: &[u8]) -> bool {
    let (mut in_header, mut subject) = (is_one_of(head, HEADERS), &b""[..]);
    for word in head.split(|b| *b == b' ') {
        if let Some(label) = word.strip_suffix(b":") {
            if is_one_of(label, FOREIGN) && !is_own_stream(subject, label) {
                return true;
            }
            // A header ends at the next label: `User-Agent: node Body: {…}`.
            in_header = is_one_of(label, HEADERS);
        }
        subject = word;
    }
    in_header || is_one_of(head, FOREIGN)
}

/// Whether a label and the word before it introduce the server's own traffic or log.
fn is_own_stream(subject: &[u8], label: &[u8]) -> bool {
    is_one_of(label, &["content"]) && is_one_of(subject, &["request"])
        || is_one_of(label, &["output", "line"]) && is_one_of(subject, &["server", "stderr"])
}

/// Whether a text ends in words that speak of a call without naming the tool: `Received tool call`.
pub fn is_nameless_call(text: &[u8]) -> bool {
    let is_verb = |word: &[u8]| {
        (word.ends_with(b"ed") || word.ends_with(b"ing")) && word.iter().all(u8::is_ascii_alphabetic)
    };
    let mut words = text.rsplit(|b| *b == b' ').filter(|word| {
        !word.is_empty()
            && !is_verb(word)
            && !is_one_of(word, &["mcp", "call", "execution", "invocation", "request", "with"])
    });
    words.next().is_some_and(|word| is_one_of(word, &["tool", "tool_call", "tools/call"]))
        && words.next().is_none_or(|header| matches!(header.last(), Some(b':' | b']' | b'-' | b'|')))
}

/// Whether the byte at this offset of a message is data.
pub fn is_quoted(text: &[u8], at: usize) -> bool {
    at > 0 && Quotations::find_until(text, at).contains(at)
}

/// Returns the first `length` bytes of a message in lower case, with labelled data and SQL conditions blanked.
pub fn own_words(text: &[u8], length: usize) -> Vec<u8> {
    let head = &text[..text.len().min(length)];
    let mut words = head.to_ascii_lowercase();
    let mut blank =
        |data: Range<usize>| words[data.start.min(head.len())..data.end.min(head.len())].fill(b' ');
    if head.first() == Some(&b'{') {
        json::members(text, |member| {
            if is_data_key(&text[member.key.0..member.key.1]) {
                blank(member.value.0..member.value.1);
            }
        });
    } else {
        // A string without a label may be the statement itself: `event="call failed"`.
        scan(head, length, |data, is_labelled| {
            if is_labelled {
                blank(data);
            }
        });
    }
    words
}

/// The ranges of data in a message, in order.
#[derive(Debug, Default)]
pub struct Quotations(Vec<Range<usize>>);

impl Quotations {
    /// Finds the data that starts at or before `last`.
    pub fn find_until(text: &[u8], last: usize) -> Quotations {
        let mut ranges = Vec::new();
        scan(text, last, |data, _| ranges.push(data));
        Quotations(ranges)
    }

    /// Whether the byte at this offset is data.
    pub fn contains(&self, at: usize) -> bool {
        self.0.get(self.0.partition_point(|range| range.end <= at)).is_some_and(|range| range.start <= at)
    }

    /// Whether the message has no data.
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// Calls `f` for the data that starts at or before `last`, and whether a word introduces it.
fn scan(text: &[u8], last: usize, mut f: impl FnMut(Range<usize>, bool)) {
    let line = text[..memchr::memchr(b'\n', text).unwrap_or(text.len())].trim_ascii_end();
    let mut at = 0;
    while at < line.len() && at <= last {
        let (before, rest) = line.split_at(at);
        let (data, next) = match rest[0] {
            b'"' if at == 0 || MESSAGE_KEYS.iter().any(|key| before.trim_ascii_end().ends_with(key)) => {
                (None, value_end(line, at))
            }
            b'"' | b'\'' | b'`' if opens_string(before) => (Some(at..value_end(line, at)), 0),
            b'{' | b'[' if at > 0 && line[0] == b'{' => (Some(at..value_end(line, at)), 0),
            b'?' if rest.get(1).is_some_and(u8::is_ascii_alphabetic) => (Some(at..value_end(line, at)), 0),
            b if b.is_ascii_alphanumeric() => {
                let end = at + word_length(rest);
                (data_after(line, at..end), end)
            }
            _ => (None, at + 1),
        };
        at = data.as_ref().map_or(next, |data| data.end);
        if let Some(data) = data {
            f(data, rest[0].is_ascii_alphanumeric());
        }
    }
}

/// Whether a quote after this text starts a string. In `can't` it does not, in Python's `b'…'` it does.
fn opens_string(before: &[u8]) -> bool {
    !before.strip_suffix(b"b").unwrap_or(before).last().is_some_and(u8::is_ascii_alphanumeric)
}

fn word_length(text: &[u8]) -> usize {
    text.iter().take_while(|b| b.is_ascii_alphanumeric() || b"_-.".contains(b)).count()
}

fn starts_with_pair(text: &[u8]) -> bool {
    let length = word_length(text);
    length > 0 && text.get(length) == Some(&b'=')
}

/// Returns the end of the string, group or word that starts at `at`.
fn value_end(line: &[u8], at: usize) -> usize {
    let end = match line.get(at) {
        Some(&quote @ (b'"' | b'\'' | b'`')) => {
            closing_quote(line, at + 1, line.len(), quote).map(|end| end + 1)
        }
        Some(b'{' | b'[' | b'(') => js_object::group_length(&line[at..]).map(|length| at + length),
        _ => Some(memchr::memchr(b' ', &line[at..]).map_or(line.len(), |length| at + length)),
    };
    end.unwrap_or(usize::MAX)
}

/// Returns the data that a word introduces, if any.
fn data_after(line: &[u8], word: Range<usize>) -> Option<Range<usize>> {
    let (before, text, rest) = (&line[..word.start], &line[word.clone()], &line[word.end..]);
    let separator = match rest {
        [b':'] | [b':', b' ', ..] | [b'=' | b' ', ..] => rest[0],
        [] if before.ends_with(b" with ") => b':',
        _ => return None,
    };
    if !matches!(before.last(), None | Some(b' ' | b'\t' | b'(' | b',')) {
        return None;
    }
    let value = rest.get(1..).unwrap_or_default().trim_ascii_start();
    let start = line.len() - value.len();
    if separator == b' ' && (is_one_of(text, CONNECTIVES) || text == b"ON") {
        return conditions(line, start);
    }
    let is_group = matches!(value.first(), Some(b'{' | b'['));
    if separator == b' ' && !is_group && text != b"file" {
        return None;
    }
    let token = value.split(|b| *b == b' ').next().unwrap_or_default();
    if text == b"file" && token.ends_with(b":") && token.contains(&b'.') {
        return Some(start..line.len());
    }
    // A header's value has spaces: `user_agent=Mozilla/5.0 (X11; Linux)`.
    if separator == b'=' && is_one_of(text, HEADERS) && value[token.len()..].starts_with(b" (") {
        return Some(start..value_end(line, start + token.len() + 1));
    }
    let subject = before.trim_ascii_end().rsplit(|b| *b == b' ').next().unwrap_or_default();
    let is_answer = is_one_of(text, ANSWERS) && separator != b'=';
    let is_label = if is_answer {
        !(starts_with_pair(value)
            || is_group && (is_one_of(subject, &["tool", "call"]) || is_nameless_call(before)))
    } else if is_group && (is_one_of(text, &["params"]) || is_one_of(text, PREPOSITIONS)) {
        // After a tool's name, the object holds its arguments. Otherwise it holds the name.
        let is_summary = is_one_of(text, PREPOSITIONS) && is_one_of(subject, &["completed", "finished"]);
        !is_summary && !is_nameless_call(before)
    } else {
        is_data_key(text)
    };
    let is_logger =
        before.is_empty() && LOGGERS.contains(&text) && matches!(value, [b'A'..=b'Z', b'a'..=b'z', ..]);
    match (separator, value.first()) {
        _ if !is_label || is_logger || is_own_stream(subject, text) => None,
        (b':', None) => Some(start..usize::MAX),
        (b':', Some(b'"' | b'\'' | b'`' | b'{')) => Some(start..value_end(line, start)),
        (b':', _) => match short_value_length(value).filter(|_| mentions_call(before)) {
            // A short answer is the call's outcome: `result: failed`.
            Some(length) => (!is_answer).then_some(start..start + length),
            None => Some(start..line.len()),
        },
        (b'=', Some(_)) if start == word.end + 1 => Some(start..value_end(line, start)),
        _ => is_group.then(|| start..value_end(line, start)),
    }
}

/// Whether the start of a text has the word "tool" or "MCP".
fn mentions_call(text: &[u8]) -> bool {
    let mut words = text[..text.len().min(200)].split(|b| b" =_".contains(b));
    words.any(|word| is_one_of(word, &["tool", "mcp"]))
}

/// Returns the length of a value of one or two words that the line's end or the server's own pairs follow.
fn short_value_length(value: &[u8]) -> Option<usize> {
    let mut rest = value;
    for _ in 0..2 {
        let after = &rest[word_length(rest)..];
        let length = value.len() - after.len();
        if after.is_empty() {
            return Some(length);
        }
        rest = after.strip_prefix(b", ").or_else(|| after.strip_prefix(b" "))?;
        if starts_with_pair(rest) {
            return Some(length);
        }
    }
    None
}

/// Returns the range of `a=1, b='x'` at `start`, if there is such a list.
fn conditions(line: &[u8], start: usize) -> Option<Range<usize>> {
    let mut end = start;
    loop {
        let rest = line.get(end..).unwrap_or_default();
        let gap = rest.iter().take_while(|b| b" ,(".contains(b)).count();
        let continues = end == start || rest.first() == Some(&b',') || line.get(end - 1) == Some(&b',');
        if !continues || !starts_with_pair(&rest[gap..]) {
            return (end > start).then_some(start..end);
        }
        end = value_end(line, end + gap + word_length(&rest[gap..]) + 1);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn data_is_told_from_the_servers_words() {
        for (text, expected) in [
            ("can't reach it: X", false),
            ("said \"a\" and X", false),
            ("said \"a X", true),
            ("chunk b'a X'", true),
            ("GET /a?q=X", true),
            ("why? X", false),
            ("args: {'a': '}'} X", false),
            ("args: {'a': '}', X}", true),
            ("File content:\n  X", true),
            ("query: a\nX", false),
            ("[query] X", false),
            ("update t set a='1', X=2", true),
            ("where a=1 X=2", false),
            ("Tool result: X=1", false),
            ("Result: X", true),
            ("Tool call rows: 3 X=1", false),
            ("Tool call rows: X a=1", true),
            ("Tool call args: a=1 X=1", true),
            ("Tool ship result: 09:00:00 INFO X=1", true),
            ("Calling tool with params {X}", false),
            ("Calling search tool with params {X}", true),
            (r#"{"msg":"X"}"#, false),
            (r#"{"echo":{"msg":"X"}}"#, true),
        ] {
            assert_eq!(is_quoted(text.as_bytes(), text.find('X').unwrap()), expected, "{text}");
        }
    }

    proptest::proptest! {
        #[test]
        fn ranges_are_ordered_and_a_prefix_agrees(text in "(args|with|where|result|tool|a|[ :=,?'\"{}()\\[\\]\\\\\n]){0,30}") {
            let all = Quotations::find_until(text.as_bytes(), usize::MAX);
            proptest::prop_assert!(all.0.windows(2).all(|pair| pair[0].end <= pair[1].start));
            for at in 1..text.len() {
                proptest::prop_assert_eq!(is_quoted(text.as_bytes(), at), all.contains(at));
            }
        }
    }
}
