//! Finds the records whose level, time or duration was there, but not understood.

use std::sync::LazyLock;

use regex::bytes::Regex;

use crate::event::{Batch, Cell, Field, Level, NO_TIME, RecordField, RowFlags, Value};
use crate::stages::extract::duration::unit_of_key;
use crate::stages::fields::key_aliases::{KeyRole, role};
use crate::wording::count;

/// An error's level in capitals, as a value, or as a cell; the start of a traceback or a panic; a failed Go test.
static ERROR_MARK: LazyLock<Regex> = LazyLock::new(|| {
    let marks = [
        // An escape or a colour code may precede the word.
        r"(?:\b|\\[nrt]|[0-9]m|#0[0-9]{2})(?:ERROR|FATAL|CRITICAL|SEVERE|PANIC)\b",
        r#"(?i:(?:level|severity|lvl)\w*[\\"']*\s?[=:]\s?[\\"']*(?:err|fatal|crit|[56]0\b))"#,
        r#"[,;|\t\[<]"?(?i:error|fatal|critical)"?[,;|\t\]>]"#,
        r"=(?:error|fatal)\b",
        r"Traceback \(most recent",
        r"\bpanic: |--- FAIL: ",
    ];
    Regex::new(&format!("(?-u){}", marks.join("|"))).expect("the marks are valid")
});

/// A reason to distrust what a record seems to say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    /// It has no level, but the mark of an error.
    UnmarkedError,
    /// The same for a line whose envelope has a harmless level, while other lines have their own.
    EnvelopedError,
    UnusableLevel,
    /// Its level is 0 or 1, which is fatal on syslog's scale, and its log has numbers of that scale.
    AmbiguousScale,
    UnusableTime,
    /// No record of its log has a usable one.
    UnusableDuration,
    /// Its duration has a comma, so no other record can have given it.
    OddDuration,
}

impl Doubt {
    pub(super) const ALL: [Doubt; 7] = [
        Doubt::UnmarkedError,
        Doubt::UnusableLevel,
        Doubt::AmbiguousScale,
        Doubt::UnusableTime,
        Doubt::UnusableDuration,
        Doubt::OddDuration,
        Doubt::EnvelopedError,
    ];

    /// The field that may be wrong.
    pub(super) fn field(self) -> Field {
        match self {
            Doubt::UnmarkedError | Doubt::EnvelopedError | Doubt::UnusableLevel | Doubt::AmbiguousScale => {
                Field::LEVEL
            }
            Doubt::UnusableTime => Field::TIMESTAMP,
            Doubt::UnusableDuration | Doubt::OddDuration => Field::TOOL_DURATION,
        }
    }

    /// The levels that the record may have.
    pub(super) fn possible_levels(self) -> &'static [Level] {
        match self {
            Doubt::UnmarkedError | Doubt::EnvelopedError => &[Level::Error, Level::Fatal],
            Doubt::UnusableLevel => &Level::ALL,
            Doubt::AmbiguousScale => &[Level::Fatal],
            Doubt::UnusableTime | Doubt::UnusableDuration | Doubt::OddDuration => &[],
        }
    }

    /// Whether it applies to a row. A row has at most one doubt about its level.
    #[inline]
    pub(super) fn applies(self, batch: &Batch, at: usize) -> bool {
        let row = &batch.rows[at];
        let has = |field| batch.assigned_value(at, field) != Value::Missing;
        // A call's result is read from its message, whatever words that has.
        let seems_error = || {
            let text = batch.text.stored(row.raw);
            has_error_mark(text)
                && !has(Field::TOOL_NAME)
                && !has(Field::TOOL_ERROR)
                && !is_protocol_message(text)
        };
        match self {
            Doubt::UnmarkedError => row.level.is_none() && seems_error() && !has_stated(batch, at, is_level),
            Doubt::EnvelopedError => {
                row.flags.has(RowFlags::LEVEL_OF_ENVELOPE)
                    && row.level.is_some_and(|level| level < Level::Warn)
                    && seems_error()
            }
            Doubt::OddDuration => {
                let is_odd = |field: &RecordField| {
                    matches!(field.value, Cell::Text(span) if span.len() < 32 && batch.text.stored(span).contains(&b','))
                        && unit_of_key(batch.text.stored(field.key)).is_some()
                };
                batch.record_fields(row).iter().any(is_odd) && Doubt::UnusableDuration.applies(batch, at)
            }
            Doubt::UnusableLevel => row.level.is_none() && has_stated(batch, at, is_level),
            Doubt::AmbiguousScale => {
                row.level < Some(Level::Warn) && matches!(level_digit(batch, at), Some(0 | 1))
            }
            Doubt::UnusableTime => {
                row.timestamp == NO_TIME
                    && has_stated(batch, at, |key| matches!(role(key), Some(KeyRole::Time(_))))
            }
            Doubt::UnusableDuration => {
                row.fields_len > 0
                    && has(Field::TOOL_NAME)
                    && !has(Field::TOOL_DURATION)
                    && has_stated(batch, at, |key| unit_of_key(key).is_some())
            }
        }
    }

    /// Says what a log's `records` have, and what helps.
    pub(super) fn describe(self, log: &str, records: u64, example: &str) -> String {
        let records = count(records, "record");
        let (problem, remedy) = match self {
            Doubt::UnmarkedError | Doubt::EnvelopedError => (
                format!("{records} without a level may be errors"),
                "--level-field or --message-field names their place, and --filter finds them as text",
            ),
            Doubt::UnusableLevel => {
                (format!("the level of {records} was not understood"), "--level-field names another field")
            }
            Doubt::AmbiguousScale => (
                format!("{records} with the level 0 or 1 may be fatal, as on syslog's scale"),
                "--where 'level.text in [\"0\", \"1\"]' selects them",
            ),
            Doubt::UnusableTime => {
                (format!("the time of {records} was not understood"), "--time-field names another field")
            }
            Doubt::UnusableDuration | Doubt::OddDuration => (
                format!("the duration of {records} was not understood"),
                "`mcpp doctor` shows the known forms",
            ),
        };
        format!("{log}: {problem}; {remedy}. One is: {example}")
    }
}

/// A level that is written as one digit.
pub(super) fn level_digit(batch: &Batch, at: usize) -> Option<u8> {
    match batch.assigned_value(at, Field::LEVEL_TEXT) {
        Value::Text([digit @ b'0'..=b'9']) | Value::Escaped([digit @ b'0'..=b'9']) => Some(digit - b'0'),
        _ => None,
    }
}

/// A mark does not count as a status, a setting, a counter, or part of an address or of a command's option.
fn has_error_mark(text: &[u8]) -> bool {
    ERROR_MARK.find_iter(text).any(|mark| {
        let before = &text[..mark.start()];
        let after = &text[mark.end()..];
        let mut words = before[before.len().saturating_sub(200)..].rsplit(|byte| matches!(byte, b' ' | b'"'));
        let word = words.next().unwrap_or_default();
        let previous = words.next().unwrap_or_default();

        let is_option = word.starts_with(b"-") || previous.starts_with(b"--") && previous.len() > 2;
        let is_address = word.starts_with(b"/") || word.contains(&b'?');
        let is_count = matches!(
            after,
            [b'=', b'0'..=b'9', ..] | [b':', b' ', b'0'] | [b':', b' ', b'0', b' ' | b',' | b')', ..]
        );
        let is_value = before.ends_with(b"tatus: ") || before.ends_with(b"evel to ");
        !(is_option || is_address || is_count || is_value)
    })
}

/// Whether a key names a level. A `priority` may be the application's own.
fn is_level(key: &[u8]) -> bool {
    let is_named = |name: &&str| key.eq_ignore_ascii_case(name.as_bytes());
    matches!(role(key), Some(KeyRole::Level(0..3)))
        || key.get(.."log_level".len()).is_some_and(|start| start.eq_ignore_ascii_case(b"log_level"))
        || ["severityLevel", "severity_level", "severityNumber", "loglevel"].iter().any(is_named)
}

fn is_protocol_message(text: &[u8]) -> bool {
    [&b"\"jsonrpc\""[..], b"\"jsonrpc\\\""].iter().any(|key| memchr::memmem::find(text, key).is_some())
}

/// Whether a row has a field with such a key, whose value is no way of saying "none". mcpp's own export has no doubts.
fn has_stated(batch: &Batch, at: usize, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
    let row = &batch.rows[at];
    let is_stated = |value: Cell| match value {
        Cell::Text(span) | Cell::Json(span) => {
            !matches!(batch.text.stored(span).trim_ascii(), b"" | b"-" | b"DEFAULT" | b"null")
        }
        value => value != Cell::Missing,
    };
    // In a line of mere pairs, `level` and `time` may mean anything.
    let is_pairs =
        row.message == row.raw && !row.flags.has(RowFlags::JSON) && batch.origin(row).envelope.is_empty();
    !row.flags.has(RowFlags::EXTRACTED)
        && !is_pairs
        && batch
            .record_fields(row)
            .iter()
            .any(|field| is_wanted(batch.text.stored(field.key)) && is_stated(field.value))
}
