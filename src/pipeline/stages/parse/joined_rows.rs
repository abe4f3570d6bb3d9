//! Keeps what the rows that join a record have beside their lines.
//!
//! * A record has the envelope of its first row. Each later row adds the members in which it differs from the row before it.
//! * A name that the record lacks becomes its field. The other members are listed in [`JOINED_ROWS`], with their own
//!   names and nesting, so that `redact` treats them as it treats the first row's.

use std::borrow::Cow;

use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use super::row_link::{MAX_PATH_LEN, is_bookkeeping, is_line_key, is_same};
use crate::base::event::envelope::JOINED_ROWS;
use crate::base::event::json::{self, JsonType};
use crate::base::event::{Batch, Cell, Level, RecordField, Row, escape};
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// A record with this many fields gains no more names. Further members are listed.
const MAX_FIELDS: usize = 256;

/// Only the members beside this one show whether it is a secret, as in `"name":"password"`. It is never taken from them.
const DESCRIBED_KEY: &[u8] = b"value";

/// The numbers of rows that are inside an object. Any other there, such as `user._id`, belongs to that object.
const NESTED_NUMBERS: [&str; 4] = ["log.offset", "log.record.uid", "._cd", "._serial"];

/// What the later rows of an open record have added.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct JoinedRows {
    /// A JSON object for each row that differs from the one before it.
    changes: Vec<String>,
    /// The total length of those objects and of the prefixes.
    bytes: usize,
    /// The worst level with which a service has marked a row as more serious than the first.
    mark: Option<Level>,
    /// The guessed prefixes of those rows, each with the offset of its line in the record.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    prefixes: Vec<(usize, String)>,
}

impl JoinedRows {
    pub(super) fn is_empty(&self) -> bool {
        self.changes.is_empty() && self.mark.is_none() && self.prefixes.is_empty()
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    /// Notes a row with the envelope `own` and this line, which follows a row with the envelope `previous`.
    pub(super) fn add_row(&mut self, previous: &str, own: &str, line: &[u8]) {
        if previous == own {
            return;
        }

        let line = line.trim_ascii();
        let changes = changed_members(previous.as_bytes(), own.as_bytes(), b"", line);
        if let Some(object) = to_text(&changes) {
            self.bytes += object.len();
            self.changes.push(lossy_str(&object).into_owned());
        }
    }

    pub(super) fn add_mark(&mut self, mark: Option<Level>) {
        self.mark = self.mark.max(mark);
    }

    pub(super) fn add_prefix(&mut self, offset: usize, prefix: &str) {
        if !prefix.is_empty() {
            self.bytes += prefix.len();
            self.prefixes.push((offset, prefix.to_owned()));
        }
    }

    /// Adds the rows of a record that has turned out to continue this one, from `start` on.
    pub(super) fn append(&mut self, other: JoinedRows, start: usize) {
        self.prefixes.extend(other.prefixes.into_iter().map(|(offset, prefix)| (start + offset, prefix)));
        self.changes.extend(other.changes);
        self.bytes += other.bytes;
        self.add_mark(other.mark);
    }

    /// Gives the parsed record the fields of its later rows, and their mark if its text has no level.
    #[cold]
    pub(super) fn complete(self, batch: &mut Batch, row: &mut Row) {
        row.level = row.level.or(self.mark);
        if !self.prefixes.is_empty() {
            let whole = self.with_prefixes(batch.text.stored(row.raw));
            row.raw = batch.text.push(&whole);
        }

        let mut fields = batch.record_fields(row).to_vec();
        let first = batch.origin(row).envelope.clone().into_bytes();
        // The value is unknown for a field of the line.
        let mut known: FxHashMap<Cow<'_, [u8]>, &[u8]> =
            fields.iter().map(|field| (batch.text.stored(field.key).to_vec().into(), &b""[..])).collect();
        known.extend(members_of(&first).into_iter().map(|member| (member.key.into(), member.value)));

        let mut gained = Vec::new();
        let mut listed: Vec<Vec<u8>> = Vec::new();
        for change in &self.changes {
            let mut others = Vec::new();
            let mut has_other_value = false;
            for Member { key, value, .. } in members_of(change.as_bytes()) {
                match known.get(key) {
                    None if known.len() < MAX_FIELDS && key != DESCRIBED_KEY => {
                        known.insert(key.into(), value);
                        gained.push(member_text(key, value));
                    }
                    other => {
                        has_other_value |= other != Some(&value);
                        others.push(member_text(key, value));
                    }
                }
            }
            if has_other_value {
                listed.extend(to_text(&others));
            }
        }

        if let Some(object) = to_text(&gained) {
            fields.extend(batch.store_members(&object));
        }
        if !listed.is_empty() {
            let list = batch.text.push(&[b"[", &listed.join(&b',')[..], b"]"].concat());
            let key = batch.text.push(JOINED_ROWS.as_bytes()).computed(true);
            fields.push(RecordField { key, value: Cell::Json(list) });
        }
        row.fields_start = batch.pairs.len() as u32;
        row.fields_len = u16::try_from(fields.len()).unwrap_or(u16::MAX);
        batch.pairs.extend_from_slice(&fields);
    }

    fn with_prefixes(&self, text: &[u8]) -> Vec<u8> {
        let mut whole = Vec::new();
        let mut copied = 0;
        for (offset, prefix) in &self.prefixes {
            let end = (*offset).clamp(copied, text.len());
            whole.extend([&text[copied..end], prefix.as_bytes()].concat());
            copied = end;
        }
        whole.extend_from_slice(&text[copied..]);
        whole
    }
}

/// A member of an object, as written.
#[derive(Clone, Copy)]
struct Member<'a> {
    key: &'a [u8],
    value: &'a [u8],
    kind: JsonType,
}

impl<'a> Member<'a> {
    /// The value without the quotes and escapes of a string.
    fn text(self) -> Cow<'a, [u8]> {
        let is_string = self.kind == JsonType::String;
        if is_string {
            escape::unescaped(&self.value[1..self.value.len() - 1]).into()
        } else {
            self.value.into()
        }
    }
}

/// The members that are not null.
fn members_of(object: &[u8]) -> Vec<Member<'_>> {
    let mut all = Vec::new();
    json::members(object, |found| {
        if found.kind != JsonType::Null {
            let key = &object[found.key.0..found.key.1];
            let value = &object[found.value.0..found.value.1];
            all.push(Member { key, value, kind: found.kind });
        }
    });
    all
}

/// The text of each member of `own` that `previous` lacks or has with another value.
///
/// An inner object with such a member keeps its unchanged ones too, for `redact` to see. So does a row with [`DESCRIBED_KEY`].
fn changed_members(previous: &[u8], own: &[u8], parent: &[u8], line: &[u8]) -> Vec<Vec<u8>> {
    let previous = FxHashMap::from_iter(members_of(previous).into_iter().map(|member| (member.key, member)));
    let own = members_of(own);
    let stays_whole = !parent.is_empty() || own.iter().any(|member| member.key == DESCRIBED_KEY);
    let mut kept = Vec::new();
    let mut has_change = false;

    for member in own {
        let before = previous.get(member.key);
        if before.is_some_and(|before| before.value == member.value) {
            kept.extend(stays_whole.then(|| member_text(member.key, member.value)));
            continue;
        }

        let path = [parent, member.key].concat();
        let before = before.map(|before| before.text()).unwrap_or_default();
        let text = member.text();
        if is_dispensable(&path, text.trim_ascii(), &before, line) {
            continue;
        }

        // An envelope within an envelope is an object in a string.
        let value =
            if text.starts_with(b"{") && path.len() < MAX_PATH_LEN && json::is_value(text.trim_ascii()) {
                to_text(&changed_members(&before, &text, &[&path[..], b"."].concat(), line))
            } else {
                Some(member.value.to_vec())
            };
        has_change |= value.is_some();
        kept.extend(value.map(|value| member_text(member.key, &value)));
    }
    if has_change { kept } else { Vec::new() }
}

/// Whether a changed value says nothing about the record: it is the line, or only the row's number, time or harmless level.
fn is_dispensable(path: &[u8], text: &[u8], before: &[u8], line: &[u8]) -> bool {
    let key = path.rsplit(|byte| *byte == b'.').next().unwrap_or(path);
    let is_line = text == line || is_line_key(key) && !line.is_empty() && text.ends_with(line);
    let is_of_row = key == path || NESTED_NUMBERS.iter().any(|end| path.ends_with(end.as_bytes()));
    let is_number = is_of_row && is_bookkeeping(path) && !before.is_empty();
    // Any large number can be read as a time.
    let is_time = is_same(text, before) && (names_time(key) || !text.iter().all(u8::is_ascii_digit));
    // A service that guesses each row's level gives a stack frame its default.
    let is_harmless = names_level(key) && Level::parse(text).is_some_and(|level| level < Level::Warn);

    text.is_empty() || is_line || is_number || is_time || is_harmless
}

fn names_time(key: &[u8]) -> bool {
    let key = lossy_str(key).to_ascii_lowercase();
    key.contains("time") || key.ends_with("_at") || matches!(&*key, "at" | "date" | "ts" | "tsns")
}

fn names_level(key: &[u8]) -> bool {
    let has_word = lossy_str(key).to_ascii_lowercase().contains("level");
    has_word || key == b"status" || matches!(role(key), Some(KeyRole::Level(_)))
}

fn member_text(key: &[u8], value: &[u8]) -> Vec<u8> {
    [b"\"", key, b"\":", value].concat()
}

/// The object of these members, if there are any.
fn to_text(members: &[Vec<u8>]) -> Option<Vec<u8>> {
    (!members.is_empty()).then(|| [b"{", &members.join(&b',')[..], b"}"].concat())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_row_adds_what_neither_its_line_nor_the_row_before_has() {
        let previous = r#"{"at":"2026-05-04T15:00:01.1Z","out":"x","status":"error","offset":6,
            "user":{"_id":"a"},"mode":"error","name":"password","value":"a",
            "pod":{"a":1,"b":2},"account":1773111600,"ingestionTime":1773111600000}"#;
        for (own, expected) in [
            (r#"{"at":"2026-05-04T15:00:01.9Z","out":"  at \"y\"\n","status":"info","offset":7}"#, None),
            (r#"{"message":"stdout F   at \"y\"","note":"","gone":null,"pod":{"b":2,"a":1}}"#, None),
            (r#"{"at":"2026-05-04T15:00:03Z"}"#, Some(r#"{"at":"2026-05-04T15:00:03Z"}"#)),
            (r#"{"status":"fatal","mode":"debug"}"#, Some(r#"{"status":"fatal","mode":"debug"}"#)),
            (r#"{"pod":{"a":1,"b":3,"id":"k"}}"#, Some(r#"{"pod":{"a":1,"b":3,"id":"k"}}"#)),
            (r#"{"account":1773111601,"ingestionTime":1773111600001}"#, Some(r#"{"account":1773111601}"#)),
            (r#"{"user":{"_id":"b"},"mode":"info"}"#, Some(r#"{"user":{"_id":"b"},"mode":"info"}"#)),
            (r#"{"name":"password","value":"b"}"#, Some(r#"{"name":"password","value":"b"}"#)),
            (r#"{"out":"{\"log\":\"at \\\"y\\\"\",\"n\":1}"}"#, Some(r#"{"out":{"n":1}}"#)),
            (r#"{"note":"{not json"}"#, Some(r#"{"note":"{not json"}"#)),
        ] {
            let mut rows = JoinedRows::default();
            rows.add_row(previous, own, b"  at \"y\"");
            assert_eq!(rows.changes, Vec::from_iter(expected), "{own}");
        }
    }
}
