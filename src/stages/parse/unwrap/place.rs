//! The places at which a record can have a line: a JSON member, a logfmt value, or the rest after a prefix.

use std::fmt;
use std::ops::Range;

use serde::{Deserialize, Serialize};

use super::service_prefix::ServicePrefix;
use crate::event::escape::unescape_into;
use crate::event::json::{self, JsonMember, JsonType};
use crate::grammar::formats::{FieldValue, ParsedLine, logfmt};

/// The depth up to which members are searched.
const MAX_DEPTH: usize = 6;

/// Where each record has its line.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum LinePlace {
    /// The member or the logfmt value of this name. Dots lead into objects.
    Field(String),
    /// The text after this many separators. A run of spaces is one separator.
    Rest { separator: u8, count: usize, padding: Padding },
    /// The text after Skaffold's `[container]` or `[pod container]`.
    AfterService,
    /// The record is its own line.
    Whole,
}

/// The spaces between a prefix and its line.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Padding {
    /// At most one. Further ones indent the line.
    One,
    /// Any number, which align the lines.
    Aligned,
}

/// A line within its record.
pub(super) struct FoundLine {
    pub range: Range<usize>,
    /// Whether it is the inside of a JSON string.
    pub is_escaped: bool,
}

impl FoundLine {
    pub(super) fn to_text(&self, record: &[u8]) -> Vec<u8> {
        let stored = &record[self.range.clone()];
        if !self.is_escaped {
            return stored.to_vec();
        }
        let mut text = Vec::new();
        unescape_into(stored, &mut text);
        text
    }

    pub(super) fn is_blank(&self, record: &[u8]) -> bool {
        record[self.range.clone()].trim_ascii().is_empty()
    }

    /// Removes the line end that a shipper has kept.
    fn without_line_end(mut self, record: &[u8]) -> FoundLine {
        for end in [br"\n", br"\r"].into_iter().filter(|_| self.is_escaped) {
            let Some(rest) = record[self.range.clone()].strip_suffix(end) else { continue };
            if rest.iter().rev().take_while(|byte| **byte == b'\\').count() % 2 == 0 {
                self.range.end -= end.len();
            }
        }
        self
    }
}

impl LinePlace {
    /// Returns `None` if the record has nothing there.
    pub(super) fn find(&self, record: &[u8]) -> Option<FoundLine> {
        match self {
            LinePlace::Field(name) => Some(find_field(record, name)?.without_line_end(record)),
            LinePlace::Rest { separator, count, padding } => {
                let start = start_of_rest(record, *separator, *count, *padding)?;
                Some(FoundLine { range: start..record.len(), is_escaped: false })
            }
            LinePlace::AfterService => {
                Some(FoundLine { range: ServicePrefix::parse(record)?.len..record.len(), is_escaped: false })
            }
            LinePlace::Whole => {
                is_structured(record).then_some(FoundLine { range: 0..record.len(), is_escaped: false })
            }
        }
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
            LinePlace::Whole => f.write_str("is the record"),
        }
    }
}

fn is_structured(record: &[u8]) -> bool {
    json::is_object(record) || logfmt::parse_line(record, true, &mut ParsedLine::default())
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

/// The text, number or object that a record has under a name.
pub(super) fn find_field(record: &[u8], name: &str) -> Option<FoundLine> {
    if !record.starts_with(b"{") {
        return pairs(record).into_iter().find(|(key, _)| key == name).map(|(_, value)| value);
    }
    to_found(find_member(record, 0, name.as_bytes())?)
}

/// The text of a field, unless it is blank.
pub(super) fn text_of(record: &[u8], name: &str) -> Option<String> {
    let text = find_field(record, name)?.to_text(record);
    Some(String::from_utf8_lossy(text.trim_ascii()).into_owned()).filter(|text| !text.is_empty())
}

/// A hash of the values that a record has under these names.
pub(super) fn hash_of(record: &[u8], names: &[String]) -> u64 {
    let hash = |sum, value: &[u8]| xxhash_rust::xxh3::xxh3_64_with_seed(value, sum);
    let values = names.iter().filter_map(|name| find_field(record, name));
    values.fold(0, |sum, found| hash(sum, &record[found.range]))
}

/// All fields of a record, also the nested ones, with their dotted names.
pub(super) fn fields(record: &[u8]) -> Vec<(String, FoundLine)> {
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

/// The member of the object at `start`. A key may have dots itself.
fn find_member(record: &[u8], start: usize, name: &[u8]) -> Option<JsonMember> {
    let mut found = None;
    let end = json::members(&record[start..], |member| {
        let member = shifted(member, start);
        match name.strip_prefix(&record[member.key.0..member.key.1]) {
            Some([]) => found = Some(member),
            Some([b'.', rest @ ..]) if member.kind == JsonType::Object && found.is_none() => {
                found = find_member(record, member.value.0, rest);
            }
            _ => {}
        }
    })?;
    // Two records on one line are left to `parse`.
    found.filter(|_| start > 0 || record[end..].trim_ascii().is_empty())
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

/// The names and the stored values of a logfmt line.
pub(in super::super) fn pairs_of(record: &[u8]) -> impl Iterator<Item = (Vec<u8>, &[u8])> {
    pairs(record).into_iter().map(|(name, found)| (name.into_bytes(), &record[found.range]))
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

    #[test]
    fn a_line_keeps_its_indentation_and_loses_its_line_end() {
        let field = |name: &str| LinePlace::Field(name.to_owned());
        let rest = |separator, count| LinePlace::Rest { separator, count, padding: Padding::One };
        for (place, record, line) in [
            (field("a.b.c"), r#"{"a":{"x":1},"a.b":{"c":"  at f()\r\n"}}"#, Some("  at f()")),
            (field("a"), r#"{"a":"C:\\n"}"#, Some(r"C:\n")),
            (field("a"), r#"{"a":"x"}{"a":"y"}"#, None),
            (field("text"), r#"host=h text="say \"a\"""#, Some(r#"say "a""#)),
            (rest(b' ', 2), "web-1   h   at f()", Some("  at f()")),
            (rest(b' ', 2), "web-1 h", Some("")),
            (rest(b'|', 1), "web-1 |   at f()", Some("  at f()")),
            (rest(b'|', 2), "web-1 | a", None),
        ] {
            let found = place.find(record.as_bytes()).map(|found| found.to_text(record.as_bytes()));
            assert_eq!(found.as_deref(), line.map(str::as_bytes), "{record}");
        }
    }

    proptest::proptest! {
        #![proptest_config(crate::lexer::seeded())]

        #[test]
        fn every_place_is_within_its_record(record in r#"([{}":, =|a.\\n]|"a":){0,16}"#, count in 1..4usize) {
            let rests = b" |".map(|separator| LinePlace::Rest { separator, count, padding: Padding::One });
            let names = fields(record.as_bytes()).into_iter().map(|(name, _)| LinePlace::Field(name));
            for found in names.chain(rests).filter_map(|place| place.find(record.as_bytes())) {
                assert!(record.as_bytes().get(found.range).is_some());
            }
        }
    }
}
