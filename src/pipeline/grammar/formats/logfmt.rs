//! Lines of `key=value` pairs (logfmt, slog's text handler, logrus without a terminal, structlog's renderers).
//!
//! * Every word must be a pair, quotes and brackets must be balanced, and one key must be a standard log key (`level=`,
//!   `msg=`, `time=`). Prose with an equals sign is not logfmt.
//! * With two standard keys, bare words are allowed. They extend an unquoted message, or otherwise become empty fields.
//! * Spaces separate pairs. A tab does so only before a key or the end of the line, and is otherwise part of a value.
//! * Quoted values keep their JSON escapes. Python's values use single quotes or brackets.

use std::ops::Range;

use super::{FieldValue, ParsedLine};
use crate::base::event::Level;
use crate::base::lexer::key_value::{self, closing_bracket, closing_quote, is_json_string, is_number};
use crate::base::lexer::short_text::find_any;
use crate::base::lexer::timestamp;

/// Parses a line. `forced`: logfmt is configured, so no standard key is required.
pub fn parse_line(line: &[u8], forced: bool, out: &mut ParsedLine) -> bool {
    // Fast rejection: the first word has no `=`.
    let word = line.iter().take(64).position(|b| !is_key(*b));
    if !word.is_some_and(|at| at > 0 && line[at] == b'=') {
        return false;
    }
    out.clear();
    let mut at = 0;
    let mut standard = StandardKeys::default();
    let mut has_words = false;
    while at < line.len() {
        let Some((key, value, end)) = pair(line, at) else {
            let Some(end) = word_at(line, at) else { return false };
            has_words = true;
            match &mut standard.message {
                Some(message) if message.end + 1 == at && !is_quoted(line, message) => message.end = end,
                _ => out.fields.push((at..end, FieldValue::Text(end..end))),
            }
            at = skip_separator(line, end);
            continue;
        };
        at = skip_separator(line, end);
        standard.add(line, key, value, out);
    }

    if !forced
        && (standard.count == 0 || standard.count + out.fields.len() < 2 || has_words && standard.count < 2)
    {
        return false;
    }

    standard.finish(line, out);
    out.format = "logfmt";
    true
}

/// Sorts the pairs of a line into its time, level, message, logger and record fields.
#[derive(Default)]
pub(super) struct StandardKeys {
    /// The number of pairs that gave a time, level or message.
    count: usize,
    message: Option<Range<usize>>,
}

impl StandardKeys {
    /// Stores a pair in the field that its key names.
    #[inline(always)]
    pub(super) fn add(&mut self, line: &[u8], key: Range<usize>, value: FieldValue, out: &mut ParsedLine) {
        let text = match &value {
            FieldValue::Text(range) | FieldValue::Escaped(range) | FieldValue::Json(range) => range.clone(),
            _ => 0..0,
        };
        match &line[key.clone()] {
            b"time" | b"ts" | b"timestamp" | b"t" | b"@timestamp" if out.time.is_none() => {
                out.time = timestamp::parse_time(&line[text.clone()])
                    .or_else(|| timestamp::parse_epoch_text(&line[text]));
                if out.time.is_some() {
                    self.count += 1;
                    return;
                }
            }
            b"level" | b"lvl" | b"severity" | b"loglevel" if out.level.is_none() => {
                let word = line[text.clone()].trim_ascii();
                out.level = Level::parse(word).or_else(|| Level::parse_with_offset(word));
                if out.level.is_some() {
                    out.level_text = text;
                    self.count += 1;
                    return;
                }
            }
            b"msg" | b"message" if self.message.is_none() => {
                self.message = Some(text);
                self.count += 1;
                return;
            }
            b"logger" | b"component" | b"logger_name"
                if out.logger.is_empty() && !matches!(value, FieldValue::Escaped(_)) =>
            {
                out.logger = text;
                return;
            }
            _ => {}
        }
        out.fields.push((key, value));
    }

    /// Sets the message, which is the whole line if no pair has one.
    #[inline(always)]
    pub(super) fn finish(mut self, line: &[u8], out: &mut ParsedLine) {
        if self.message.is_none() && (out.time.is_some() || out.level.is_some()) {
            self.message = take_event(line, out);
        }
        out.message = self.message.unwrap_or(0..line.len());
    }
}

/// Parses a line of two or more pairs and nothing else, whatever their keys.
pub fn parse_pairs(line: &[u8], out: &mut ParsedLine) -> bool {
    let is_pair = |(key, _): &(Range<usize>, FieldValue)| line.get(key.end) == Some(&b'=');
    parse_line(line, true, out) && out.fields.len() >= 2 && out.fields.iter().all(is_pair)
}

/// Removes and returns `event`, structlog's message field.
fn take_event(line: &[u8], out: &mut ParsedLine) -> Option<Range<usize>> {
    let at = out.fields.iter().position(|(key, _)| &line[key.clone()] == b"event")?;
    match out.fields.remove(at).1 {
        FieldValue::Text(range) | FieldValue::Escaped(range) | FieldValue::Json(range) => Some(range),
        FieldValue::Int(_) | FieldValue::Float(_) => None,
    }
}

/// Whether the message is quoted and so may contain escapes.
pub fn is_quoted(line: &[u8], message: &Range<usize>) -> bool {
    let Some(quote @ (b'"' | b'\'')) = line.get(message.end) else { return false };
    message.start > 0
        && line[message.start - 1] == *quote
        && (*quote == b'"' || is_json_string(&line[message.clone()]))
}

/// A key may also contain colons, which in prose would belong to a label or a URL.
fn is_key(b: u8) -> bool {
    const IS_KEY: [bool; 256] = {
        let mut table = [false; 256];
        let mut byte = 0u8;
        while byte.is_ascii() {
            table[byte as usize] = key_value::is_key(byte) || byte == b':';
            byte += 1;
        }
        table
    };

    IS_KEY[b as usize]
}

/// Returns the end of the bare word at `at`, unless it contains `=` or a quote.
fn word_at(line: &[u8], at: usize) -> Option<usize> {
    let end = bare_end(line, at)?;
    let is_word = end > at && !line[at..end].contains(&b'=');
    is_word.then_some(end)
}

/// Returns the end of the unquoted text at `at`, unless it contains a quote.
#[inline(always)]
fn bare_end(line: &[u8], mut at: usize) -> Option<usize> {
    while let Some(length) = find_any(&line[at..], *b" \"\t") {
        at += length;
        match line[at] {
            b' ' => return Some(at),
            b'"' => return None,
            _ if tab_separator_end(line, at).is_some() => return Some(at),
            _ => at += line[at..].iter().take_while(|byte| **byte == b'\t').count(),
        }
    }
    Some(line.len())
}

/// Whether a separator or the end of the line is at `at`.
#[inline(always)]
fn ends_value(line: &[u8], at: usize) -> bool {
    match line.get(at) {
        None | Some(b' ') => true,
        Some(b'\t') => tab_separator_end(line, at).is_some(),
        Some(_) => false,
    }
}

/// Returns the start of the next pair or word.
#[inline(always)]
fn skip_separator(line: &[u8], mut at: usize) -> usize {
    loop {
        match line.get(at) {
            Some(b' ') => at += 1,
            Some(b'\t') => return tab_separator_end(line, at).unwrap_or(at),
            _ => return at,
        }
    }
}

/// Returns the end of the tabs at `at` and of the spaces after them, if a key or the end of the line follows.
#[cold]
fn tab_separator_end(line: &[u8], at: usize) -> Option<usize> {
    let tabs_end = at + line[at..].iter().take_while(|byte| **byte == b'\t').count();
    let end = tabs_end + line[tabs_end..].iter().take_while(|byte| **byte == b' ').count();

    let key_length = line[end..].iter().take_while(|byte| is_key(**byte)).count();
    let has_key = key_length > 0 && line.get(end + key_length) == Some(&b'=');
    (has_key || end == line.len()).then_some(end)
}

/// Parses the pair at `at`. Returns its key, value and end offset.
fn pair(line: &[u8], at: usize) -> Option<(Range<usize>, FieldValue, usize)> {
    let mut end = at;
    while end < line.len() && is_key(line[end]) {
        end += 1;
    }
    if end == at || line.get(end) != Some(&b'=') {
        return None;
    }
    let key = at..end;
    let start = end + 1;
    let mut end = start;
    match line.get(start) {
        Some(quote @ (b'"' | b'\'')) => {
            let close = closing_quote(line, start + 1, line.len(), *quote);
            if let Some(close) = close.filter(|close| ends_value(line, close + 1)) {
                let inside = start + 1..close;
                let json = is_json_string(&line[inside.clone()]);
                return Some((
                    key,
                    if json { FieldValue::Escaped(inside) } else { FieldValue::Text(inside) },
                    close + 1,
                ));
            }
        }
        Some(b'[' | b'{' | b'(') => end = closing_bracket(line, start, line.len())?,
        _ => {}
    }
    let end = bare_end(line, end)?;
    Some((key, plain_value(line, start..end), end))
}

/// A bare value: a number, true or false as JSON, else text.
#[inline]
pub(super) fn plain_value(line: &[u8], range: Range<usize>) -> FieldValue {
    let text = &line[range.clone()];
    let json = match text.first() {
        Some(b'0'..=b'9' | b'-') => is_number(text),
        Some(b't') => text == b"true",
        Some(b'f') => text == b"false",
        _ => false,
    };
    if json { FieldValue::Json(range) } else { FieldValue::Text(range) }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn parse(line: &str) -> Option<ParsedLine> {
        let mut out = ParsedLine::default();
        parse_line(line.as_bytes(), false, &mut out).then_some(out)
    }

    #[test]
    fn parses_pairs_and_rejects_prose() {
        let line =
            r#"time=2026-11-22T19:46:55.898Z level=INFO msg="tool \"x\" done" tool=read_file n=3 ok=true"#;
        let parsed = parse(line).unwrap();
        assert_eq!(parsed.level, Some(Level::Info));
        assert_eq!(&line[parsed.message.clone()], r#"tool \"x\" done"#);
        assert!(is_quoted(line.as_bytes(), &parsed.message));
        assert_eq!(parsed.fields.len(), 3);
        for prose in [
            "a=b",
            "x=1 then text",
            "event=request_start method=ping",
            "level=",
            "msg=\"open",
            "k=\"v\"x level=info",
        ] {
            assert!(parse(prose).is_none(), "{prose}");
        }
        let line = "level=info time=2026-11-22T19:46:55Z retry msg=hello wide, world n=1 msg2";
        let parsed = parse(line).unwrap();
        assert_eq!(&line[parsed.message.clone()], "hello wide, world");
        let names: Vec<&str> = parsed.fields.iter().map(|(key, _)| &line[key.clone()]).collect();
        assert_eq!((names, parsed.level), (vec!["retry", "n", "msg2"], Some(Level::Info)));
    }

    #[test]
    fn a_tab_separates_only_before_a_key() {
        for (line, message, field_count) in [
            ("a=11\tb=\tmsg=done\tc=33", "done", 3),
            ("msg=\"a\tb=c\"\t\tn=1", "a\tb=c", 1),
            ("level=info\tmsg=two words\tn=1", "two words", 1),
            ("n=1 \t msg=done\t", "done", 1),
            ("level=info msg=left\tright n=1", "left\tright", 1),
            ("level=info msg=a b\t\tc", "a b\t\tc", 0),
        ] {
            let parsed = parse(line).unwrap();
            assert_eq!(&line[parsed.message], message);
            assert_eq!(parsed.fields.len(), field_count, "{line}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn tabs_and_spaces_give_the_same_pairs(
            pairs in proptest::collection::vec(r#"(a|msg|level)=(|1|info|"x \ty=z"|\[1, 2\])"#, 1..6),
        ) {
            assert_eq!(parse(&pairs.join("\t")), parse(&pairs.join(" ")));
        }

        #[test]
        fn logfmt_and_trailing_pairs_agree_on_what_is_text(
            pair in r#"[a$][a#/.]{0,2}=(-?[01]{1,2}(\.5)?(e-?)?1|"(\\n|\\"|\\x1b|\\ud800){1,2}")"#,
        ) {
            let (line, mut whole, mut tail) = (pair.as_bytes(), ParsedLine::default(), Vec::new());
            assert!(parse_line(line, true, &mut whole));
            super::super::key_values::parse_strict(line, 0, line.len(), &mut tail).unwrap();
            let [a, b] = [&whole.fields[0], &tail[0]].map(|(key, v)| (key, matches!(v, FieldValue::Text(_))));
            assert_eq!(a, b);
        }
    }
}
