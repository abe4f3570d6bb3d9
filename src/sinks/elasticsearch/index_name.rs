//! Index name templates: literal text, parts of the event time in UTC, and fields.
//!
//! * Dates use strftime syntax (`%Y.%m.%d`) or Filebeat and Logstash syntax (`%{+yyyy.MM.dd}`).
//! * Values of fields such as `{deployment}` are lowercased, and invalid characters become `-`.
//! * An event gets the same name every time it is read.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::ops::Range;

use chrono::DateTime;
use chrono::format::{Item, StrftimeItems};

use crate::config::variables::TemplateText;
use crate::event::{Event, Field, NO_TIME, Nanos};
use crate::text::template::write_field;

/// The servers' length limit for an index name.
const MAX_NAME_BYTES: usize = 255;

/// Formatted dates are cached per hour, the finest unit in an index name.
const HOUR: Nanos = 3_600_000_000_000;

/// A parsed index name template.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexName {
    parts: Vec<IndexNamePart>,
    /// Identifies this template in the thread-local date cache.
    cache_key: u64,
}

#[derive(Clone, Debug, PartialEq)]
enum IndexNamePart {
    Text(String),
    /// A strftime format for the event time.
    Date(String),
    Field(Field, Range<usize>),
}

/// The formatted dates for the hour that this thread used last.
#[derive(Default)]
struct CachedDates {
    cache_key: u64,
    hour: Nanos,
    formatted: Vec<String>,
}

thread_local! {
    static DATES: RefCell<CachedDates> = RefCell::default();
}

type IndexNameError = (Range<usize>, String);

impl IndexName {
    /// Parses a template. The error holds the offending byte range and a message.
    pub fn parse<'a>(source: impl Into<TemplateText<'a>>) -> Result<IndexName, IndexNameError> {
        let given = source.into().with_dates();
        let text = given.text;
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut at = 0;
        while let Some(start) = given.find(at, &['%', '{', '}']) {
            plain.push_str(&text[at..start]);
            let (part, end) = match text.as_bytes()[start] {
                b'}' => return Err((start..start + 1, "unmatched closing brace".to_owned())),
                b'{' => parse_field(text, start)?,
                _ => parse_date(text, start)?,
            };
            if !plain.is_empty() {
                parts.push(IndexNamePart::Text(std::mem::take(&mut plain)));
            }
            parts.push(part);
            at = end;
        }
        plain.push_str(&text[at..]);
        if !plain.is_empty() {
            parts.push(IndexNamePart::Text(plain));
        }
        let mut offset = 0;
        for part in &parts {
            let IndexNamePart::Text(text_part) = part else { continue };
            let start = text[offset..].find(text_part.as_str()).map_or(0, |n| offset + n);
            offset = start + text_part.len();
            if let Some((n, letter)) = text_part.char_indices().find(|(_, c)| !is_valid_char(*c)) {
                let range = start + n..start + n + letter.len_utf8();
                return Err((range, format!("an index name cannot contain `{letter}`")));
            }
        }
        if text.starts_with(['-', '_', '+', '.']) {
            return Err((0..1, "an index name cannot start with this character".to_owned()));
        }
        if parts.is_empty() {
            return Err((0..0, "the index name is empty".to_owned()));
        }
        Ok(IndexName { parts, cache_key: xxhash_rust::xxh3::xxh3_64(text.as_bytes()) })
    }

    /// The referenced fields and their byte ranges in the template.
    pub fn fields(&self) -> impl Iterator<Item = (Field, Range<usize>)> {
        self.parts.iter().filter_map(|part| match part {
            IndexNamePart::Field(field, range) => Some((*field, range.clone())),
            _ => None,
        })
    }

    /// Whether it contains date placeholders.
    pub fn has_dates(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, IndexNamePart::Date(_)))
    }

    /// A wildcard pattern that matches every generated name: `mcp-platform-*`.
    pub fn pattern(&self) -> String {
        let mut pattern = String::new();
        for part in &self.parts {
            match part {
                IndexNamePart::Text(text) => pattern.push_str(text),
                _ if pattern.ends_with('*') => {}
                _ => pattern.push('*'),
            }
        }
        // Collapse a multi-part date into one wildcard.
        while let Some(at) = pattern.find("*.*") {
            pattern.replace_range(at..at + 3, "*");
        }
        pattern
    }

    /// Appends the name for an event. An event without a time uses `now`.
    pub fn write(&self, event: &Event<'_>, now: impl Fn() -> Nanos, out: &mut Vec<u8>) {
        let start = out.len();
        let row = event.row();
        let time = [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME);
        DATES.with_borrow_mut(|dates| {
            self.refresh_dates(time.unwrap_or_else(now), dates);
            let mut dates = dates.formatted.iter();
            for part in &self.parts {
                match part {
                    IndexNamePart::Text(text) => out.extend_from_slice(text.as_bytes()),
                    IndexNamePart::Date(_) => {
                        out.extend_from_slice(dates.next().map_or("", String::as_str).as_bytes())
                    }
                    IndexNamePart::Field(field, _) => {
                        let mut value = Vec::new();
                        write_field(event, *field, &mut value);
                        write_sanitized(&value, out.len() == start, out);
                    }
                }
            }
        });
        if out.len() - start > MAX_NAME_BYTES {
            let kept =
                out[start..start + MAX_NAME_BYTES].utf8_chunks().next().map_or(0, |text| text.valid().len());
            out.truncate(start + kept);
        }
    }

    fn refresh_dates(&self, time: Nanos, dates: &mut CachedDates) {
        let hour = time.div_euclid(HOUR);
        if (dates.cache_key, dates.hour) == (self.cache_key, hour) {
            return;
        }
        (dates.cache_key, dates.hour) = (self.cache_key, hour);
        dates.formatted.clear();
        let time = DateTime::from_timestamp_nanos(time);
        for part in &self.parts {
            if let IndexNamePart::Date(format) = part {
                let mut text = String::new();
                // The format was validated when parsed; a year that cannot be formatted is omitted.
                let _ = write!(text, "{}", time.format(format));
                dates.formatted.push(text);
            }
        }
    }
}

/// Parses `{name}`.
fn parse_field(text: &str, start: usize) -> Result<(IndexNamePart, usize), IndexNameError> {
    let Some(end) = text[start..].find('}').map(|n| start + n) else {
        return Err((start..text.len(), "unclosed brace".to_owned()));
    };
    let name = text[start + 1..end].trim();
    if name.is_empty() {
        return Err((start..end + 1, "missing field name".to_owned()));
    }
    Ok((IndexNamePart::Field(Field::named(name), start + 1..end), end + 1))
}

/// Parses `%Y` or `%{+yyyy}`.
fn parse_date(text: &str, start: usize) -> Result<(IndexNamePart, usize), IndexNameError> {
    if text[start..].starts_with("%{") {
        let Some(end) = text[start..].find('}').map(|n| start + n) else {
            return Err((start..text.len(), "unclosed brace".to_owned()));
        };
        let Some(pattern) = text[start + 2..end].strip_prefix('+') else {
            let name = text[start + 2..end].trim_matches(['[', ']']);
            return Err((
                start..end + 1,
                format!("write a field as {{{name}}} and a date as %{{+yyyy.MM.dd}}"),
            ));
        };
        let format = from_joda(pattern).ok_or_else(|| {
            (
                start + 3..end,
                "only yyyy, yy, MM, dd, HH, DDD, xxxx and ww are supported in this date format".to_owned(),
            )
        })?;
        return Ok((IndexNamePart::Date(format), end + 1));
    }
    let letter = text[start + 1..].chars().next();
    let end = start + 1 + letter.map_or(0, char::len_utf8);
    let known = letter.is_some_and(|c| "YmdHjyVGgF".contains(c));
    let format = &text[start..end];
    let is_valid = known && !StrftimeItems::new(format).any(|item| matches!(item, Item::Error));
    if !is_valid {
        return Err((start..end, "unknown date specifier; use one of %Y %m %d %H %j %y %G %V %F".to_owned()));
    }
    Ok((IndexNamePart::Date(format.to_owned()), end))
}

/// Converts a Filebeat (Joda) date pattern to strftime.
fn from_joda(pattern: &str) -> Option<String> {
    let mut out = String::new();
    let mut rest = pattern;
    while let Some(letter) = rest.chars().next() {
        let run = rest.chars().take_while(|c| *c == letter).count();
        if letter.is_ascii_alphabetic() {
            out.push_str(match (letter, run) {
                ('y' | 'Y', 4) => "%Y",
                ('y' | 'Y', 2) => "%y",
                ('M', 2) => "%m",
                ('d', 2) => "%d",
                ('H', 2) => "%H",
                ('D', 3) => "%j",
                ('x', 4) => "%G",
                ('w', 2) => "%V",
                _ => return None,
            });
        } else if is_valid_char(letter) && letter != '%' {
            out.extend(std::iter::repeat_n(letter, run));
        } else {
            return None;
        }
        rest = &rest[run * letter.len_utf8()..];
    }
    (!out.is_empty()).then_some(out)
}

/// Whether the character is allowed in an index name.
fn is_valid_char(letter: char) -> bool {
    !letter.is_uppercase()
        && !letter.is_whitespace()
        && !letter.is_control()
        && !r#"\/*?"<>|,#:"#.contains(letter)
}

/// Appends a field value, sanitized for an index name.
fn write_sanitized(value: &[u8], first: bool, out: &mut Vec<u8>) {
    let text = String::from_utf8_lossy(value);
    let mut any = false;
    for letter in text.chars().flat_map(char::to_lowercase) {
        let begins_badly = first && !any && matches!(letter, '-' | '_' | '+' | '.');
        let letter = if !is_valid_char(letter) { '-' } else { letter };
        let letter = if begins_badly || (first && !any && letter == '-') { 'x' } else { letter };
        any = true;
        let mut buffer = [0; 4];
        out.extend_from_slice(letter.encode_utf8(&mut buffer).as_bytes());
    }
    if !any {
        out.extend_from_slice(b"none");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::Level;
    use crate::output::test_batch::{TIME, TestBatch};

    fn name(index: &str, deployment: &str, time: Nanos) -> String {
        let mut sample = TestBatch::for_deployment(deployment, "");
        sample.log(Level::Info, "x").timestamp = time;
        let mut out = Vec::new();
        let event = Event { batch: &sample.batch, index: 0 };
        IndexName::parse(index).unwrap().write(&event, || 0, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn names_support_both_date_syntaxes_and_fields() {
        let before_new_year = 1_767_225_599_999_999_999; // 2025-12-31T23:59:59.999999999Z
        for (index, time, want) in [
            ("mcp-platform-%Y.%m.%d", TIME, "mcp-platform-2026.01.27"),
            ("mcp-platform-%{+yyyy.MM.dd}", TIME, "mcp-platform-2026.01.27"),
            ("a-%Y.%m.%d-%H", before_new_year, "a-2025.12.31-23"),
            ("a-%Y.%m.%d-%H", before_new_year + 1, "a-2026.01.01-00"),
            ("a-%{+xxxx.ww}", before_new_year, "a-2026.01"),
            ("a-%G.%V-%j", TIME, "a-2026.05-027"),
            ("logs", TIME, "logs"),
            ("logs-{deployment}-%F", TIME, "logs-my-server-é-2026-01-27"),
            ("{deployment}-{none}", TIME, "my-server-é-none"),
        ] {
            assert_eq!(name(index, "My Server/É", time), want, "{index}");
            assert_eq!(name(index, "My Server/É", time), want, "{index} again");
        }
        assert_eq!(name("{deployment}", "_x", TIME), "xx");
        assert!(name("a-{deployment}", &"é".repeat(300), TIME).len() <= 255);
    }

    #[test]
    fn invalid_name_is_rejected_with_its_range() {
        for (text, range) in [
            ("Logs", 0..1),
            ("a b", 1..2),
            ("_a", 0..1),
            ("a-%Q", 2..4),
            ("a-%{yyyy}", 2..9),
            ("a-%{+yyyy-QQ}", 5..12),
            ("a-{", 2..3),
            ("a}", 1..2),
            ("", 0..0),
            ("a-%M", 2..4),
            ("a-%", 2..3),
        ] {
            assert_eq!(IndexName::parse(text).unwrap_err().0, range, "{text}");
        }
    }

    #[test]
    fn pattern_matches_every_generated_name() {
        for (text, pattern) in [
            ("mcp-platform-%Y.%m.%d", "mcp-platform-*"),
            ("mcp-platform-%{+yyyy.MM.dd}", "mcp-platform-*"),
            ("a-{deployment}-b-%Y", "a-*-b-*"),
            ("a", "a"),
        ] {
            assert_eq!(IndexName::parse(text).unwrap().pattern(), pattern);
        }
    }
}
