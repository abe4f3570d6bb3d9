//! The places at which a record can have a line: a JSON member, a logfmt value, or the rest after a prefix.

use std::borrow::Cow;
use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::fields::Value;
use crate::base::event::escape::unescape_into;
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::pipeline::grammar::formats::{FieldValue, ParsedLine, logfmt};

/// The separators that may end a prefix.
pub(super) const SEPARATORS: [u8; 7] = *b" \t|;,:]";

/// The depth up to which members are searched.
const MAX_DEPTH: usize = 6;

/// Where each record has its line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum LinePlace {
    /// The member or the logfmt value of this name. Dots lead into objects.
    Field(String),
    /// The text after this many separators. A run of spaces is one separator.
    Rest { separator: u8, count: usize, padding: Padding },
    /// The text after Skaffold's `[container]` or `[pod container]`.
    AfterService,
    /// The text after the header of a form in the catalog.
    AfterHeader,
    /// The record is its own line.
    Whole,
}

/// The spaces between a prefix and its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Padding {
    /// At most one. Further ones indent the line.
    One,
    /// Any number, which align the lines.
    Aligned,
}

/// A line within its record.
pub(crate) struct FoundLine {
    pub range: Range<usize>,
    /// Whether it is the inside of a JSON string.
    pub is_escaped: bool,
}

impl FoundLine {
    pub fn to_text(&self, record: &[u8]) -> Vec<u8> {
        let stored = &record[self.range.clone()];
        if !self.is_escaped {
            return stored.to_vec();
        }
        let mut text = Vec::with_capacity(stored.len() + 32);
        unescape_into(stored, &mut text);
        text
    }

    pub(super) fn to_value<'a>(&self, record: &'a str) -> Value<'a> {
        let stored = record.get(self.range.clone()).unwrap_or_default();
        if !self.is_escaped || memchr::memchr(b'\\', stored.as_bytes()).is_none() {
            return Value::text(stored);
        }
        let text = String::from_utf8(self.to_text(record.as_bytes()));
        Value::String(Cow::Owned(
            text.unwrap_or_else(|error| String::from_utf8_lossy(error.as_bytes()).into_owned()),
        ))
    }

    pub(crate) fn is_blank(&self, record: &[u8]) -> bool {
        record[self.range.clone()].trim_ascii().is_empty()
    }
}

impl LinePlace {
    /// The text after the prefix, for [`LinePlace::Rest`].
    pub(crate) fn find_rest(&self, record: &[u8]) -> Option<FoundLine> {
        let LinePlace::Rest { separator, count, padding } = *self else { return None };
        let start = start_of_rest(record, separator, count, padding)?;
        Some(FoundLine { range: start..record.len(), is_escaped: false })
    }
}

impl fmt::Display for LinePlace {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            LinePlace::Field(name) => write!(f, "in `{name}`"),
            LinePlace::Rest { separator: b' ', count, .. } => write!(f, "after word {count}"),
            LinePlace::Rest { separator, count, .. } => {
                write!(f, "after separator {count} ({:?})", char::from(*separator))
            }
            LinePlace::AfterService => f.write_str("after its server's name in brackets"),
            LinePlace::AfterHeader => f.write_str("after its header"),
            LinePlace::Whole => f.write_str("is the record"),
        }
    }
}

fn start_of_rest(record: &[u8], separator: u8, count: usize, padding: Padding) -> Option<usize> {
    let after_spaces = |at: usize| at + record[at..].iter().take_while(|byte| **byte == b' ').count();
    let mut at = 0;
    for number in 1..=count {
        let start = if separator == b' ' { after_spaces(at) } else { at };
        at = match memchr::memchr(separator, &record[start..]) {
            Some(length) => start + length + 1,
            // The prefix of a blank line may have lost its last space.
            None if separator == b' ' && number == count && start < record.len() => record.len(),
            None => return None,
        };
    }
    Some(match padding {
        Padding::Aligned => after_spaces(at),
        Padding::One if separator != b' ' && separator != b'\t' && record.get(at) == Some(&b' ') => at + 1,
        Padding::One => at,
    })
}

/// The text before a line, without digits and final blanks.
pub(crate) fn prefix_shape(record: &[u8], line: &FoundLine) -> impl Iterator<Item = u8> {
    record[..line.range.start].trim_ascii_end().iter().copied().filter(|byte| !byte.is_ascii_digit())
}

/// All fields of a record, also the nested ones, with their dotted names.
pub(crate) fn fields(record: &[u8]) -> Vec<(String, FoundLine)> {
    if !record.starts_with(b"{") {
        return pairs(record);
    }
    let mut all = Vec::new();
    if json::is_object(record) {
        add_members(record, 0..record.len(), "", &mut all);
    }
    all
}

fn add_members(record: &[u8], object: Range<usize>, parent: &str, all: &mut Vec<(String, FoundLine)>) {
    json::members(&record[object.clone()], |member| {
        let member = shifted(member, object.start);
        let name = format!("{parent}{}", String::from_utf8_lossy(&record[member.key.0..member.key.1]));
        if member.kind == JsonType::Object && name.matches('.').count() < MAX_DEPTH {
            add_members(record, member.value.0..member.value.1, &format!("{name}."), all);
        }
        all.extend(to_found(member).map(|found| (name, found)));
    });
}

fn shifted(member: JsonMember, by: usize) -> JsonMember {
    let shift = |(start, end): (usize, usize)| (start + by, end + by);
    JsonMember { key: shift(member.key), value: shift(member.value), kind: member.kind }
}

fn to_found(member: JsonMember) -> Option<FoundLine> {
    let (start, end) = member.value;
    match member.kind {
        JsonType::String => Some(FoundLine { range: start + 1..end - 1, is_escaped: true }),
        JsonType::Object | JsonType::Number => Some(FoundLine { range: start..end, is_escaped: false }),
        JsonType::Bool | JsonType::Null | JsonType::Array => None,
    }
}

/// The values of a logfmt line. Its message is called `msg`.
fn pairs(record: &[u8]) -> Vec<(String, FoundLine)> {
    let mut parsed = ParsedLine::default();
    if !logfmt::parse_line(record, true, &mut parsed) {
        return Vec::new();
    }

    let mut all = Vec::new();
    if parsed.message.len() < record.len() {
        let is_escaped = logfmt::is_quoted(record, &parsed.message);
        all.push(("msg".to_owned(), FoundLine { range: parsed.message.clone(), is_escaped }));
    }
    for (key, value) in parsed.fields {
        let is_escaped = matches!(value, FieldValue::Escaped(_));
        if let FieldValue::Text(range) | FieldValue::Escaped(range) | FieldValue::Json(range) = value {
            all.push((String::from_utf8_lossy(&record[key]).into_owned(), FoundLine { range, is_escaped }));
        }
    }
    all
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn every_place_is_within_its_record(record in r#"([{}":, =|a.\\n]|"a":){0,16}"#, count in 1..4usize) {
            let rests = b" |".map(|separator| LinePlace::Rest { separator, count, padding: Padding::One });
            for (name, _) in fields(record.as_bytes()) {
            assert!(super::super::text_fields::text_of(record.as_bytes(), &name).is_some(), "{name}");
        }
        for found in rests.iter().filter_map(|place| place.find_rest(record.as_bytes())) {
            assert!(record.as_bytes().get(found.range).is_some());
            }
        }
    }
}
