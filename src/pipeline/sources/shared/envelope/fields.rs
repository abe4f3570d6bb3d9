//! The fields of an export's record: a JSON tree that borrows its keys, texts and numbers from the input.
//!
//! * Members are ordered by key, and the last of equal keys wins.
//! * A field's *name* is a key, or else one in another case, or a dotted path into objects.
//! * Numbers keep their digits.

use std::borrow::Cow;
use std::fmt;

use crate::base::lexer::escape::{escape_into, unescaped};
use crate::base::lexer::json::{self, JsonType};
use crate::base::lexer::json_repair::repair;
use crate::base::lexer::short_text::find_string_stop;

/// Up to this many keys, a comparison of each one's length is faster than a binary search.
const MAX_SCANNED_MEMBERS: usize = 16;

/// A record has room for this many members at first. Most need no more.
const USUAL_MEMBERS: usize = 12;

/// A text with more values is not parsed, because a tree may take fifty times the memory of its text.
const MAX_VALUES: usize = 250_000;

/// A JSON value.
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) enum Value<'a> {
    #[default]
    Null,
    Bool(bool),
    Number(Cow<'a, str>),
    String(Cow<'a, str>),
    Array(Vec<Value<'a>>),
    Object(Fields<'a>),
}

type Member<'a> = (Cow<'a, str>, Value<'a>);

/// The members of an object.
#[derive(Clone, Debug, Default)]
pub(crate) struct Fields<'a> {
    members: Vec<Member<'a>>,
    /// Has those of every key, so that most of the catalog's names need no search.
    initials: Initials,
}

/// A set of hashes of the first letters of names. A name and the key that it starts with have the same one.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Initials(u128);

impl Initials {
    #[inline]
    pub fn of(name: &str) -> Initials {
        let letters = name.bytes().take(6).take_while(|byte| *byte != b'.');
        let word = letters.fold(0, |word: u64, byte| word << 8 | u64::from(byte | 0x20));
        Initials(1 << (word.wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 57))
    }

    pub fn add(&mut self, other: Initials) {
        self.0 |= other.0;
    }

    pub fn meets(self, other: Initials) -> bool {
        self.0 & other.0 != 0
    }
}

impl<'a> Value<'a> {
    /// Parses a text that is one value.
    pub fn parse(text: &'a str) -> Option<Value<'a>> {
        let (value, end) = Value::parse_start(text)?;
        text[end..].trim_ascii().is_empty().then_some(value)
    }

    /// Also accepts what [`repair`] mends.
    pub fn parse_leniently(text: &'a str) -> Option<Value<'a>> {
        Value::parse(text)
            .or_else(|| Value::parse(str::from_utf8(&repair(text.as_bytes())?).ok()?).map(Value::into_owned))
    }

    /// Parses the value that a text starts with, and returns it with its end.
    pub fn parse_start(text: &'a str) -> Option<(Value<'a>, usize)> {
        let mut parser = TreeParser { text, at: 0, values_left: MAX_VALUES };
        Some((parser.value(json::MAX_DEPTH)?, parser.at))
    }

    pub fn text(text: impl Into<Cow<'a, str>>) -> Value<'a> {
        Value::String(text.into())
    }

    pub fn as_str(&self) -> Option<&str> {
        if let Value::String(text) = self { Some(text) } else { None }
    }

    pub fn as_object(&self) -> Option<&Fields<'a>> {
        if let Value::Object(fields) = self { Some(fields) } else { None }
    }

    pub fn as_number<T: std::str::FromStr>(&self) -> Option<T> {
        if let Value::Number(digits) = self { digits.parse().ok() } else { None }
    }

    /// Whether it is null, or an empty text or object.
    pub fn is_empty(&self) -> bool {
        match self {
            Value::Null => true,
            Value::String(text) => text.is_empty(),
            Value::Object(fields) => fields.is_empty(),
            Value::Bool(_) | Value::Number(_) | Value::Array(_) => false,
        }
    }

    pub fn into_owned(self) -> Value<'static> {
        match self {
            Value::Null => Value::Null,
            Value::Bool(is_true) => Value::Bool(is_true),
            Value::Number(digits) => Value::Number(digits.into_owned().into()),
            Value::String(text) => Value::text(text.into_owned()),
            Value::Array(items) => Value::Array(items.into_iter().map(Value::into_owned).collect()),
            Value::Object(fields) => Value::Object(fields.into_owned()),
        }
    }

    /// Appends it as compact JSON.
    pub fn write(&self, out: &mut Vec<u8>) {
        match self {
            Value::Null => out.extend_from_slice(b"null"),
            Value::Bool(true) => out.extend_from_slice(b"true"),
            Value::Bool(false) => out.extend_from_slice(b"false"),
            Value::Number(digits) => out.extend_from_slice(digits.as_bytes()),
            Value::String(text) => write_string(text, out),
            Value::Object(fields) => fields.write(out),
            Value::Array(items) => {
                out.push(b'[');
                for (at, item) in items.iter().enumerate() {
                    out.extend((at > 0).then_some(b','));
                    item.write(out);
                }
                out.push(b']');
            }
        }
    }
}

impl fmt::Display for Value<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut text = Vec::new();
        self.write(&mut text);
        f.write_str(&String::from_utf8_lossy(&text))
    }
}

#[inline]
fn write_string(text: &str, out: &mut Vec<u8>) {
    out.push(b'"');
    escape_into(text.as_bytes(), out);
    out.push(b'"');
}

/// Appends an object with these members, in their order.
pub(crate) fn write_object<'m>(members: impl Iterator<Item = (&'m str, &'m Value<'m>)>, out: &mut Vec<u8>) {
    out.push(b'{');
    for (at, (key, value)) in members.enumerate() {
        if at > 0 {
            out.push(b',');
        }
        write_string(key, out);
        out.push(b':');
        value.write(out);
    }
    out.push(b'}');
}

impl<'a> Fields<'a> {
    /// An empty record with room for the usual number of members.
    pub fn for_record() -> Fields<'a> {
        Fields { members: Vec::with_capacity(USUAL_MEMBERS), initials: Initials::default() }
    }

    /// Parses a text that is one object.
    pub fn parse(text: &'a str) -> Option<Fields<'a>> {
        if let Value::Object(fields) = Value::parse(text)? { Some(fields) } else { None }
    }

    fn from_members(mut members: Vec<Member<'a>>) -> Fields<'a> {
        if !members.is_sorted_by(|a, b| compare(&a.0, &b.0).is_lt()) {
            members.sort_by(|a, b| compare(&a.0, &b.0));
            members.dedup_by(|later, kept| {
                let is_same = later.0 == kept.0;
                if is_same {
                    std::mem::swap(later, kept);
                }
                is_same
            });
        }

        let mut initials = Initials::default();
        members.iter().for_each(|(key, _)| initials.add(Initials::of(key)));
        Fields { members, initials }
    }

    pub fn len(&self) -> usize {
        self.members.len()
    }

    pub fn is_empty(&self) -> bool {
        self.members.is_empty()
    }

    /// Those of all keys, and perhaps of removed ones.
    pub fn initials(&self) -> Initials {
        self.initials
    }

    pub fn iter(&self) -> impl Iterator<Item = (&str, &Value<'a>)> {
        self.members.iter().map(|(key, value)| (&**key, value))
    }

    pub fn values_mut(&mut self) -> impl Iterator<Item = &mut Value<'a>> {
        self.members.iter_mut().map(|(_, value)| value)
    }

    #[inline]
    fn position(&self, key: &str) -> Option<usize> {
        if self.members.len() <= MAX_SCANNED_MEMBERS {
            return self.members.iter().position(|(other, _)| other == key);
        }
        self.search(key).ok()
    }

    fn search(&self, key: &str) -> Result<usize, usize> {
        self.members.binary_search_by(|(other, _)| compare(other, key))
    }

    /// The value of exactly this key.
    #[inline]
    pub fn member(&self, key: &str) -> Option<&Value<'a>> {
        Some(&self.members[self.position(key)?].1)
    }

    /// Removes the member with exactly this key.
    #[inline]
    pub fn take_member(&mut self, key: &str) -> Option<Value<'a>> {
        Some(self.members.remove(self.position(key)?).1)
    }

    pub fn insert(&mut self, key: impl Into<Cow<'a, str>>, value: Value<'a>) {
        let key = key.into();
        self.initials.add(Initials::of(&key));
        match self.search(&key) {
            Ok(at) => self.members[at].1 = value,
            Err(at) => self.members.insert(at, (key, value)),
        }
    }

    /// Adds the members of `other`, which replace those with equal keys.
    pub fn merge(&mut self, mut other: Fields<'a>) {
        if self.is_empty() {
            *self = other;
        } else if !other.is_empty() {
            self.members.append(&mut other.members);
            *self = Fields::from_members(std::mem::take(&mut self.members));
        }
    }

    pub fn retain(&mut self, mut keeps: impl FnMut(&str, &mut Value<'a>) -> bool) {
        self.members.retain_mut(|(key, value)| keeps(key, value));
    }

    /// A field's value, unless it is null.
    pub fn get(&self, name: &str) -> Option<&Value<'a>> {
        if let Some(value) = self.member(name).filter(|value| !matches!(value, Value::Null)) {
            return Some(value);
        }
        for (key, value) in &self.members {
            let found = match (after_key(name, key), value) {
                (None, _) | (_, Value::Null) => None,
                (Some(""), _) => Some(value),
                (Some(rest), Value::Object(inner)) => inner.get(rest),
                _ => None,
            };
            if found.is_some() {
                return found;
            }
        }
        None
    }

    /// Removes a field, and the objects that it leaves empty. Returns the value that [`Fields::get`] finds.
    pub fn take(&mut self, name: &str) -> Option<Value<'a>> {
        let mut found = None;
        if !self.initials.meets(Initials::of(name)) {
            return found;
        }
        if let Some(value) = self.take_member(name).filter(|value| !matches!(value, Value::Null)) {
            return Some(value);
        }

        self.retain(|key, value| {
            let (taken, keeps) = match (after_key(name, key), value) {
                _ if found.is_some() => return true,
                (Some(""), Value::Null) => (None, false),
                (Some(""), value) => (Some(std::mem::take(value)), false),
                (Some(rest), Value::Object(inner)) => (inner.take(rest), !inner.is_empty()),
                _ => return true,
            };
            found = taken;
            keeps
        });
        found
    }

    pub fn into_owned(self) -> Fields<'static> {
        let members =
            self.members.into_iter().map(|(key, value)| (key.into_owned().into(), value.into_owned()));
        Fields { members: members.collect(), initials: self.initials }
    }

    /// Appends it as compact JSON.
    pub fn write(&self, out: &mut Vec<u8>) {
        write_object(self.iter(), out);
    }
}

impl PartialEq for Fields<'_> {
    fn eq(&self, other: &Self) -> bool {
        self.members == other.members
    }
}

impl<'a, K: Into<Cow<'a, str>>> FromIterator<(K, Value<'a>)> for Fields<'a> {
    fn from_iter<I: IntoIterator<Item = (K, Value<'a>)>>(members: I) -> Fields<'a> {
        Fields::from_members(members.into_iter().map(|(key, value)| (key.into(), value)).collect())
    }
}

/// Most keys differ in their first bytes, where a loop is faster than a call of `memcmp`.
#[inline]
fn compare(a: &str, b: &str) -> std::cmp::Ordering {
    a.bytes().cmp(b.bytes())
}

/// The rest of a name that starts with this key.
#[inline(always)]
fn after_key<'n>(name: &'n str, key: &str) -> Option<&'n str> {
    let (head, rest) = name.as_bytes().split_at_checked(key.len())?;
    let is_match = matches!(rest, [] | [b'.', ..]) && is_same_name(head, key.as_bytes());
    is_match.then(|| name.get(key.len() + 1..).unwrap_or_default())
}

/// Most keys differ in their first letter, or else have the name's case.
#[inline(always)]
fn is_same_name(a: &[u8], b: &[u8]) -> bool {
    let initial = |name: &[u8]| name.first().map(|letter| letter | 0x20);
    initial(a) == initial(b) && (a == b || a.eq_ignore_ascii_case(b))
}

/// Builds the tree in one pass, from the tokens of [`json`].
struct TreeParser<'a> {
    text: &'a str,
    at: usize,
    values_left: usize,
}

impl<'a> TreeParser<'a> {
    /// Skips white space, and `sign` if it is next.
    #[inline(always)]
    fn skip(&mut self, sign: u8) -> bool {
        self.at = json::skip_whitespace(self.text.as_bytes(), self.at);
        let is_next = self.text.as_bytes().get(self.at) == Some(&sign);
        self.at += usize::from(is_next);
        is_next
    }

    fn value(&mut self, depth: usize) -> Option<Value<'a>> {
        if self.skip(b'"') {
            return self.rest_of_string().map(Value::String);
        }
        if self.skip(b'{') {
            let depth = depth.checked_sub(1)?;
            let room = if depth + 1 == json::MAX_DEPTH { USUAL_MEMBERS } else { 0 };
            let members = self.list(b'}', Vec::with_capacity(room), |parser| {
                let key = parser.skip(b'"').then(|| parser.rest_of_string())??;
                Some((key, parser.skip(b':').then(|| parser.value(depth))??))
            })?;
            return Some(Value::Object(Fields::from_members(members)));
        }
        if self.skip(b'[') {
            let depth = depth.checked_sub(1)?;
            return self.list(b']', Vec::new(), |parser| parser.value(depth)).map(Value::Array);
        }

        let (end, kind) = json::value(self.text.as_bytes(), self.at, 0)?;
        let word = &self.text[std::mem::replace(&mut self.at, end)..end];
        Some(match kind {
            JsonType::Number => Value::Number(word.into()),
            JsonType::Bool => Value::Bool(word == "true"),
            _ => Value::Null,
        })
    }

    fn list<T>(
        &mut self,
        end: u8,
        mut items: Vec<T>,
        mut item: impl FnMut(&mut Self) -> Option<T>,
    ) -> Option<Vec<T>> {
        while !self.skip(end) {
            if !items.is_empty() && !self.skip(b',') {
                return None;
            }
            self.values_left = self.values_left.checked_sub(1)?;
            items.push(item(self)?);
        }
        Some(items)
    }

    /// Reads the string whose opening quote was the last byte.
    #[inline(always)]
    fn rest_of_string(&mut self) -> Option<Cow<'a, str>> {
        let start = self.at;
        let stop = find_string_stop(self.text.as_bytes(), start)?;
        if self.text.as_bytes()[stop] == b'"' {
            self.at = stop + 1;
            return Some(self.text[start..stop].into());
        }

        self.at = json::string(self.text.as_bytes(), start - 1)?;
        String::from_utf8(unescaped(&self.text.as_bytes()[start..self.at - 1])).ok().map(Cow::Owned)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_tree_has_a_limited_number_of_values() {
        let list = |length| format!("[{}0]", "0,".repeat(length - 1));
        assert!(Value::parse(&list(MAX_VALUES)).is_some() && Value::parse(&list(MAX_VALUES + 1)).is_none());
    }

    #[test]
    fn a_name_is_a_key_in_any_case_or_a_path() {
        let mut fields = Fields::parse(r#"{"A":{"b.c":12345678901234567890123},"x":1,"x":null}"#).unwrap();
        assert_eq!(fields.get("x"), None);
        assert_eq!(fields.member("a"), None);
        assert_eq!(fields.take("a.B.c").unwrap().to_string(), "12345678901234567890123");
        assert_eq!(Value::Object(fields).to_string(), r#"{"x":null}"#);
    }

    proptest::proptest! {
        #![proptest_config(proptest::prelude::ProptestConfig { cases: 5000, ..crate::base::lexer::seeded() })]

        #[test]
        fn trees_are_those_of_serde_json(
            inside in r#"("[abé]":(1|null|true|"\\n\\u00e9"|\[1, ?\{\}\]|\{"b":2,"a":\[\]\}),){0,4}[\[\]{}",: \\]?"#,
        ) {
            let text = format!(r#"{{{inside}"a":"z"}}"#);
            let theirs = serde_json::from_str::<serde_json::Value>(&text).ok();
            assert_eq!(Value::parse(&text).map(|value| value.to_string()), theirs.map(|value| value.to_string()));
        }
    }
}
