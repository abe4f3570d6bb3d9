//! Compares the envelopes of two rows, so that the joiner needs to know no shipper and no export.
//!
//! A blank line proves nothing by its text, so its row may join only if it has no other field of its own than an id or a
//! counter in which the record's rows differ.

use std::collections::BTreeMap;

use crate::base::event::envelope::text_members;
use crate::base::event::json::{self, JsonType};
use crate::base::event::{Level, Nanos, SECOND, SharedOrigin, Wrapping};
use crate::pipeline::grammar::formats::parse_time;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The keys under which shippers and services number each row.
const BOOKKEEPING: [&str; 9] =
    ["offset", "insertId", "eventId", "_id", "seq", "sequence", "__CURSOR", "_cd", "_serial"];

/// The same, but only at the top of a row. Inside an object, they identify that object.
const ROW_IDS: [&[u8]; 2] = [b"id", b"uuid"];

/// OpenTelemetry's. Any other `uid` may be a user's.
const RECORD_UID: &[u8] = b"log.record.uid";

/// An object below a longer path is compared as a whole.
pub(super) const MAX_PATH_LEN: usize = 100;

/// What the envelopes show about a line and the open record.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum RowLink {
    /// Nothing, so the text decides.
    Unknown,
    /// A service has stored them as one row with one level.
    SameRow,
    /// They have different writers, or the record would hide the level of the line's row.
    Apart,
    /// The line is blank, and the record has all fields of its row.
    SameFields,
    /// The line is blank, and its row has a field or a time that the record lacks.
    OwnFields,
}

/// The envelopes of an open record's first and last row. Each is empty if there is none.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct RecordEnvelopes<'a> {
    pub first: &'a str,
    pub last: &'a str,
}

impl<'a> RecordEnvelopes<'a> {
    /// The last one that has members.
    pub(super) fn latest(self) -> &'a str {
        if self.last.is_empty() { self.first } else { self.last }
    }
}

impl RowLink {
    pub(super) fn between(record: RecordEnvelopes<'_>, own: &SharedOrigin, is_blank: bool) -> RowLink {
        let first = record.first;
        match own.wrapping {
            Some(_) if is_blank => RowLink::of_blank_line(record, &own.envelope),
            // A shipper may relay several files under one tag.
            None if first != own.envelope && text_members(first) != text_members(&own.envelope) => {
                RowLink::Apart
            }
            _ => RowLink::Unknown,
        }
    }

    fn of_blank_line(record: RecordEnvelopes<'_>, own: &str) -> RowLink {
        let own = fields_of(own.as_bytes());
        if own.values().all(|value| to_time(value).is_some()) {
            return RowLink::Unknown;
        }

        let first = fields_of(record.first.as_bytes());
        let last = fields_of(record.last.as_bytes());
        let is_known = own
            .iter()
            .all(|(name, value)| is_expected(value, first.get(name).copied(), last.get(name).copied()));
        if is_known { RowLink::SameFields } else { RowLink::OwnFields }
    }
}

/// Whether a blank row's value is like those that the record's first and last row have in that field.
fn is_expected(value: &[u8], first: Option<&[u8]>, last: Option<&[u8]>) -> bool {
    if [first, last].into_iter().flatten().any(|other| is_same(value, other)) {
        return true;
    }

    // A service that guesses each row's level gives a blank one its default.
    if let Some(level) = Level::parse(value).filter(|_| first.and_then(Level::parse).is_some()) {
        return level < Level::Warn;
    }

    let Some((first, last)) = first.zip(last) else { return false };
    first != last && may_be_id(value) && (!is_failure_status(value) || is_next_number(value, last))
}

fn may_be_id(value: &[u8]) -> bool {
    value.iter().any(u8::is_ascii_digit) && !value.contains(&b' ') && to_time(value).is_none()
}

fn is_failure_status(value: &[u8]) -> bool {
    matches!(value, [b'4' | b'5', b'0'..=b'9', b'0'..=b'9'])
}

/// A counter of lines passes through the numbers of HTTP's failures too.
fn is_next_number(value: &[u8], last: &[u8]) -> bool {
    let number = |text: &[u8]| str::from_utf8(text).ok()?.parse::<u16>().ok();
    number(last).is_some_and(|last| number(value) == last.checked_add(1))
}

/// The level with which a service has marked a row, if that is a warning or worse, and more serious than the mark of the row
/// with the origin `first`.
pub(super) fn more_serious_mark(first: Option<&SharedOrigin>, own: &SharedOrigin) -> Option<Level> {
    let level_of = |origin: &SharedOrigin| match origin.wrapping? {
        Wrapping::Envelope(marks) => marks.level,
        Wrapping::Client { .. } => None,
    };
    level_of(own).filter(|level| *level >= Level::Warn && Some(*level) > first.and_then(level_of))
}

/// The values of an envelope by their paths, without the line, the empty ones and the row's ids.
fn fields_of(envelope: &[u8]) -> BTreeMap<Vec<u8>, &[u8]> {
    let mut fields = BTreeMap::new();
    add_members(envelope, b"", &mut fields);

    fields.retain(|path, value| {
        let is_empty = matches!(value.trim_ascii(), b"" | br"\n" | br"\r\n");
        !is_line_key(path) && !is_empty && !is_bookkeeping(path)
    });
    fields
}

/// Whether shippers put the line under this key.
pub(super) fn is_line_key(key: &[u8]) -> bool {
    matches!(role(key), Some(KeyRole::Message(0) | KeyRole::Log))
}

/// Whether a field only numbers its row.
pub(super) fn is_bookkeeping(path: &[u8]) -> bool {
    let key = path.rsplit(|byte| *byte == b'.').next().unwrap_or(path);
    BOOKKEEPING.iter().any(|known| key.eq_ignore_ascii_case(known.as_bytes()))
        || ROW_IDS.iter().any(|known| path.eq_ignore_ascii_case(known))
        || path.ends_with(RECORD_UID)
}

fn add_members<'a>(object: &'a [u8], parent: &[u8], fields: &mut BTreeMap<Vec<u8>, &'a [u8]>) {
    json::members(object, |member| {
        let path = [parent, &object[member.key.0..member.key.1]].concat();
        let value = &object[member.value.0..member.value.1];
        match member.kind {
            JsonType::Null => {}
            JsonType::Object if path.len() < MAX_PATH_LEN => {
                add_members(value, &[&path[..], b"."].concat(), fields)
            }
            JsonType::String => _ = fields.insert(path, &value[1..value.len() - 1]),
            _ => _ = fields.insert(path, value),
        }
    });
}

/// Two lines of one record may be up to a second apart.
pub(super) fn is_same(a: &[u8], b: &[u8]) -> bool {
    a == b || to_time(a).zip(to_time(b)).is_some_and(|(a, b)| a.abs_diff(b) <= SECOND.unsigned_abs())
}

fn to_time(value: &[u8]) -> Option<Nanos> {
    parse_time(value)?.to_nanos().filter(|_| value.len() >= "1773111600".len())
}
