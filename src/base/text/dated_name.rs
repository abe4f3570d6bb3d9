//! Templates for the names of indices, objects and files: literal text, parts of the event time in UTC, and fields.
//!
//! Dates use strftime syntax (`%Y.%m.%d`) or Filebeat and Logstash syntax (`%{+yyyy.MM.dd}`). The destination decides which
//! characters a name may have.

use std::cell::RefCell;
use std::fmt::Write as _;
use std::ops::Range;

use chrono::DateTime;

use crate::base::config::variables::TemplateText;
use crate::base::event::{Event, Field, Nanos};
use crate::base::text::template::write_field;

/// Formatted dates are cached per hour, the finest unit in a name.
const HOUR: Nanos = 3_600_000_000_000;

/// A parsed template.
#[derive(Clone, Debug, PartialEq)]
pub struct DatedName {
    parts: Vec<DatedNamePart>,
    /// Identifies this template in the thread-local date cache.
    cache_key: u64,
}

#[derive(Clone, Debug, PartialEq)]
enum DatedNamePart {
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

/// The offending byte range of a template, and a message.
pub type DatedNameError = (Range<usize>, String);

impl DatedName {
    /// Parses a template. `noun` names its result in errors.
    pub fn parse<'a>(
        source: impl Into<TemplateText<'a>>,
        noun: &str,
        is_valid_char: fn(char) -> bool,
    ) -> Result<DatedName, DatedNameError> {
        let given = source.into().with_dates();
        let text = given.text;
        let mut parts = Vec::new();
        let mut plain = String::new();
        let mut at = 0;
        while let Some(start) = given.find(at, &['%', '{', '}']) {
            plain.push_str(&text[at..start]);
            let (part, end) = match text.as_bytes()[start] {
                b'}' => {
                    return Err((
                        start..start + 1,
                        "unmatched closing brace; write a field as {name}".to_owned(),
                    ));
                }
                b'{' => parse_field(text, start)?,
                _ => parse_date(text, start, is_valid_char)?,
            };
            if !plain.is_empty() {
                parts.push(DatedNamePart::Text(std::mem::take(&mut plain)));
            }
            parts.push(part);
            at = end;
        }
        plain.push_str(&text[at..]);
        if !plain.is_empty() {
            parts.push(DatedNamePart::Text(plain));
        }
        let mut offset = 0;
        for part in &parts {
            let DatedNamePart::Text(text_part) = part else { continue };
            let start = text[offset..].find(text_part.as_str()).map_or(0, |n| offset + n);
            offset = start + text_part.len();
            if let Some((n, letter)) = text_part.char_indices().find(|(_, c)| !is_valid_char(*c)) {
                let range = start + n..start + n + letter.len_utf8();
                return Err((range, format!("{noun} cannot contain `{letter}`")));
            }
        }
        Ok(DatedName { parts, cache_key: xxhash_rust::xxh3::xxh3_64(text.as_bytes()) })
    }

    /// The referenced fields and their byte ranges in the template.
    pub fn fields(&self) -> impl Iterator<Item = (Field, Range<usize>)> {
        self.parts.iter().filter_map(|part| match part {
            DatedNamePart::Field(field, range) => Some((*field, range.clone())),
            _ => None,
        })
    }

    /// Whether it contains date placeholders.
    pub fn has_dates(&self) -> bool {
        self.parts.iter().any(|part| matches!(part, DatedNamePart::Date(_)))
    }

    /// A wildcard pattern that matches every generated name: `mcp-platform-*`.
    pub fn pattern(&self) -> String {
        let mut pattern = String::new();
        for part in &self.parts {
            match part {
                DatedNamePart::Text(text) => pattern.push_str(text),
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

    /// Wildcard patterns that match the names of this century and of time zero, and as few others as such patterns can.
    ///
    /// They spell out the first digits of the date, and after a year also a day, month, hour or week that ends the name:
    /// `logs-20*.*.01`, …
    pub fn narrow_patterns(&self) -> Vec<String> {
        let format = self.to_format(str::to_owned);
        let Some((before, date)) = format.split_once('%') else { return vec![to_wildcards(&format)] };
        let (first, rest) = date.split_at(1);
        if !matches!(first, "Y" | "G") {
            return (0..10).map(|digit| to_wildcards(&format!("{before}{digit}*{rest}"))).collect();
        }

        let last = [("%d", 1..=31), ("%m", 1..=12), ("%H", 0..=23), ("%V", 1..=53)]
            .into_iter()
            .find_map(|(specifier, values)| Some((rest.strip_suffix(specifier)?, values)));
        let mut formats = match last {
            Some((middle, values)) => values.map(|value| format!("{before}20*{middle}{value:02}")).collect(),
            None => vec![format!("{before}20*{rest}")],
        };
        formats.push(self.to_format(|date| DateTime::UNIX_EPOCH.format(date).to_string()));
        formats.iter().map(|format| to_wildcards(format)).collect()
    }

    /// A name in which `value` stands for each field, and for the date after its century. A date without a year is today's.
    pub fn example(&self, value: &str) -> String {
        let mut has_year = false;
        let fill = |part: &DatedNamePart| match part {
            DatedNamePart::Date(format) if matches!(format.as_str(), "%Y" | "%F") => {
                has_year = true;
                DatedNamePart::Text(format!("20{value}"))
            }
            DatedNamePart::Date(format) if has_year && !format.contains('/') => {
                DatedNamePart::Text(value.to_owned())
            }
            DatedNamePart::Field(..) => DatedNamePart::Text(value.to_owned()),
            other => other.clone(),
        };
        let filled = DatedName { parts: self.parts.iter().map(fill).collect(), ..*self };
        filled.name_at(crate::base::event::unix_now()).unwrap_or_default()
    }

    /// The name for a time, unless it depends on fields.
    pub fn name_at(&self, time: Nanos) -> Option<String> {
        let time = DateTime::from_timestamp_nanos(time);
        let parts = self.parts.iter().map(|part| match part {
            DatedNamePart::Text(text) => Some(text.clone()),
            DatedNamePart::Date(format) => Some(time.format(format).to_string()),
            DatedNamePart::Field(..) => None,
        });
        parts.collect()
    }

    /// The template with the fields' values in `name`, which is one of its results. Only dates remain variable.
    pub fn with_values_of(&self, name: &str) -> DatedName {
        let to_expression = |part: &DatedNamePart| match part {
            DatedNamePart::Text(text) => regex::escape(text),
            DatedNamePart::Date(format) => {
                let example = DateTime::UNIX_EPOCH.format(format).to_string();
                regex::escape(&example).replace(|letter: char| letter.is_ascii_digit(), r"\d")
            }
            DatedNamePart::Field(..) => "(.*)".to_owned(),
        };
        let expression = format!("^{}$", String::from_iter(self.parts.iter().map(to_expression)));
        let found = regex::Regex::new(&expression).ok().and_then(|expression| expression.captures(name));

        let parts = match found {
            Some(found) => {
                let mut values = found.iter().skip(1).flatten();
                let to_part = |part: &DatedNamePart| match part {
                    DatedNamePart::Field(..) => {
                        DatedNamePart::Text(values.next().map_or("", |value| value.as_str()).to_owned())
                    }
                    _ => part.clone(),
                };
                self.parts.iter().map(to_part).collect()
            }
            // The name was shortened, or comes from a spool of other settings.
            None => vec![DatedNamePart::Text(name.to_owned())],
        };
        DatedName { parts, cache_key: xxhash_rust::xxh3::xxh3_64_with_seed(name.as_bytes(), self.cache_key) }
    }

    /// The template with what `write` makes of each date's strftime format, and wildcards for fields and literal percent signs.
    fn to_format(&self, write: impl Fn(&str) -> String) -> String {
        let parts = self.parts.iter().map(|part| match part {
            DatedNamePart::Text(text) => text.replace('%', "*"),
            DatedNamePart::Date(format) => write(&format.replace("%F", "%Y-%m-%d")),
            DatedNamePart::Field(..) => "*".to_owned(),
        });
        parts.collect()
    }

    /// Appends the name for an event of that time. `sanitize` appends a field's value.
    pub fn write(
        &self,
        event: &Event<'_>,
        time: Nanos,
        sanitize: impl Fn(&[u8], &mut Vec<u8>),
        out: &mut Vec<u8>,
    ) {
        DATES.with_borrow_mut(|dates| {
            self.refresh_dates(time, dates);
            let mut dates = dates.formatted.iter();
            for part in &self.parts {
                match part {
                    DatedNamePart::Text(text) => out.extend_from_slice(text.as_bytes()),
                    DatedNamePart::Date(_) => {
                        out.extend_from_slice(dates.next().map_or("", String::as_str).as_bytes())
                    }
                    DatedNamePart::Field(field, _) => {
                        let mut value = Vec::new();
                        write_field(event, *field, &mut value);
                        sanitize(&value, out);
                    }
                }
            }
        });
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
            if let DatedNamePart::Date(format) = part {
                let mut text = String::new();
                // The format was validated when parsed; a year that cannot be formatted is omitted.
                let _ = write!(text, "{}", time.format(format));
                dates.formatted.push(text);
            }
        }
    }
}

/// Replaces each run of strftime specifiers and wildcards by one wildcard.
fn to_wildcards(format: &str) -> String {
    let mut pattern = String::new();
    let mut letters = format.chars();
    while let Some(letter) = letters.next() {
        if letter == '%' {
            letters.next();
        }
        match letter {
            '%' | '*' if pattern.ends_with('*') => {}
            '%' => pattern.push('*'),
            _ => pattern.push(letter),
        }
    }
    pattern
}

/// Parses `{name}`.
fn parse_field(text: &str, start: usize) -> Result<(DatedNamePart, usize), DatedNameError> {
    let Some(end) = text[start..].find('}').map(|n| start + n) else {
        return Err((start..text.len(), "unclosed brace".to_owned()));
    };
    let name = text[start + 1..end].trim();
    if name.is_empty() {
        return Err((start..end + 1, "missing field name".to_owned()));
    }
    Ok((DatedNamePart::Field(Field::named(name), start + 1..end), end + 1))
}

/// Parses `%Y` or `%{+yyyy}`.
fn parse_date(
    text: &str,
    start: usize,
    is_valid_char: fn(char) -> bool,
) -> Result<(DatedNamePart, usize), DatedNameError> {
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
        let format = from_joda(pattern, is_valid_char).ok_or_else(|| {
            (
                start + 3..end,
                "only yyyy, yy, MM, dd, HH, DDD, xxxx and ww are supported in this date format".to_owned(),
            )
        })?;
        return Ok((DatedNamePart::Date(format), end + 1));
    }
    let letter = text[start + 1..].chars().next();
    let end = start + 1 + letter.map_or(0, char::len_utf8);
    if !letter.is_some_and(|c| "YmdHjyVGgF".contains(c)) {
        return Err((start..end, "unknown date specifier; use one of %Y %m %d %H %j %y %G %V %F".to_owned()));
    }
    Ok((DatedNamePart::Date(text[start..end].to_owned()), end))
}

/// Converts a Filebeat (Joda) date pattern to strftime.
fn from_joda(pattern: &str, is_valid_char: fn(char) -> bool) -> Option<String> {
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
