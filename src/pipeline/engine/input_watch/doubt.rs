//! Finds the records whose level, time or duration was there, but not understood.

use super::error_mark::{Place, place_of_error};
use crate::base::event::{Batch, Cell, Field, Level, NO_TIME, RecordField, RowFlags, Value};
use crate::base::lexer::literals;
use crate::base::wording::count;
use crate::pipeline::grammar::formats::own_level;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};
use crate::pipeline::grammar::level_scale::low_digit;
use crate::pipeline::stages::extract::duration::unit_of_key;

/// A reason to distrust what a record seems to say.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Doubt {
    /// It has no level, but the mark of an error.
    UnmarkedError,
    /// The same for a line whose envelope has a harmless level, while other lines have their own.
    EnvelopedError,
    UnusableLevel,
    /// Its level is 0 or 1, and was read as harmless. On syslog's scale it is fatal.
    AmbiguousScale,
    /// Its level is 3, 4 or 5, and was read as syslog's. Its log has not shown that scale.
    GuessedScale,
    /// Its text has further records, behind line ends of CR alone.
    Unsplit,
    UnusableTime,
    /// No record of its log has a usable one.
    UnusableDuration,
    /// Its duration has a comma, so no other record can have given it.
    OddDuration,
}

/// The case in which a doubtful record could itself be one that a check seeks.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Suspicion {
    Always,
    /// If its log has a level in most records, which `parse` does not find.
    IfLevelsAreUnread,
    /// Unless its log shows syslog's scale later.
    UnlessSyslog,
}

impl Doubt {
    pub(super) const ALL: [Doubt; 9] = [
        Doubt::UnmarkedError,
        Doubt::UnusableLevel,
        Doubt::AmbiguousScale,
        Doubt::GuessedScale,
        Doubt::Unsplit,
        Doubt::UnusableTime,
        Doubt::UnusableDuration,
        Doubt::OddDuration,
        Doubt::EnvelopedError,
    ];

    /// The field that may be wrong.
    pub(super) fn field(self) -> Field {
        match self {
            Doubt::UnmarkedError
            | Doubt::EnvelopedError
            | Doubt::UnusableLevel
            | Doubt::AmbiguousScale
            | Doubt::GuessedScale
            | Doubt::Unsplit => Field::LEVEL,
            Doubt::UnusableTime => Field::TIMESTAMP,
            Doubt::UnusableDuration | Doubt::OddDuration => Field::TOOL_DURATION,
        }
    }

    /// The levels that a row may really have. None are known if the doubt is about another field.
    pub(super) fn possible_levels(self, batch: &Batch, at: usize) -> Vec<Level> {
        match self {
            Doubt::UnmarkedError | Doubt::EnvelopedError | Doubt::UnusableLevel => {
                vec![Level::Error, Level::Fatal]
            }
            Doubt::AmbiguousScale | Doubt::GuessedScale => Level::ALL.to_vec(),
            Doubt::Unsplit => levels_behind_carriage_returns(batch, at),
            Doubt::UnusableTime | Doubt::UnusableDuration | Doubt::OddDuration => Vec::new(),
        }
    }

    /// When a row to which it applies can fail a check; `None` if it is only worth a warning.
    pub(super) fn suspicion(self, batch: &Batch, at: usize) -> Option<Suspicion> {
        let of_text = || match place_of_error(batch.text.stored(batch.rows[at].raw)) {
            Place::Level => Some(Suspicion::Always),
            Place::Possible => Some(Suspicion::IfLevelsAreUnread),
            Place::Elsewhere => None,
        };
        match self {
            Doubt::UnusableLevel if low_digit(batch.text.stored(batch.rows[at].raw)).is_some() => {
                Some(Suspicion::Always)
            }
            Doubt::UnusableLevel
                if stated_values(batch, at, is_level).any(|value| may_mean_error(batch, value)) =>
            {
                Some(Suspicion::Always)
            }
            Doubt::UnmarkedError | Doubt::EnvelopedError | Doubt::UnusableLevel => of_text(),
            Doubt::GuessedScale => Some(Suspicion::UnlessSyslog),
            Doubt::AmbiguousScale
            | Doubt::Unsplit
            | Doubt::UnusableTime
            | Doubt::UnusableDuration
            | Doubt::OddDuration => Some(Suspicion::Always),
        }
    }

    /// Whether it applies to a row.
    #[inline]
    pub(super) fn applies(self, batch: &Batch, at: usize) -> bool {
        let row = &batch.rows[at];
        let has = |field| batch.assigned_value(at, field) != Value::Missing;
        // A call's result is read from its message, whatever words that has.
        let seems_error = || {
            !has(Field::TOOL_NAME)
                && !has(Field::TOOL_ERROR)
                && place_of_error(before_protocol_message(batch.text.stored(row.raw))) > Place::Elsewhere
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
            Doubt::GuessedScale => matches!(level_digit(batch, at), Some(3..=5)),
            Doubt::Unsplit => {
                batch.text.may_have_carriage_return(row.raw)
                    && !levels_behind_carriage_returns(batch, at).is_empty()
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
                format!(
                    "the level of {records} is a guess: 0 and 1 are read as harmless, but may be fatal, as on syslog's scale"
                ),
                "--where 'level.text in [\"0\", \"1\"]' selects them",
            ),
            Doubt::GuessedScale => (
                format!(
                    "the level of {records} is a guess: 3, 4 and 5 are read as on syslog's scale, which the log does not show"
                ),
                "--where 'level.text == \"3\"' selects by the number, and --level-field names another field",
            ),
            Doubt::Unsplit => (
                format!("further records follow a CR in {records}"),
                r"convert the line ends with `tr '\r' '\n'`",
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
fn level_digit(batch: &Batch, at: usize) -> Option<u8> {
    match batch.assigned_value(at, Field::LEVEL_TEXT) {
        Value::Text([digit @ b'0'..=b'9']) | Value::Escaped([digit @ b'0'..=b'9']) => Some(digit - b'0'),
        _ => None,
    }
}

/// The levels of the lines that follow a CR in a row's text. Any may be in the part that was cut off.
fn levels_behind_carriage_returns(batch: &Batch, at: usize) -> Vec<Level> {
    let row = &batch.rows[at];
    let mut scratch = Vec::new();
    let mut levels = Vec::new();
    for part in batch.text.plain(row.raw, &mut scratch).split(|byte| *byte == b'\r').skip(1) {
        let line = part.split(|byte| *byte == b'\n').next().unwrap_or_default();
        if let Some((level, _)) = own_level(line) {
            levels.push(level);
        } else if place_of_error(line) == Place::Level {
            levels.extend([Level::Error, Level::Fatal]);
        }
    }

    if !levels.is_empty() && row.flags.has(RowFlags::TRUNCATED) {
        return Level::ALL.to_vec();
    }
    levels.sort_unstable();
    levels.dedup();
    levels
}

/// Whether a level that was not understood has an error's name in it, or is an error's number on a common scale.
fn may_mean_error(batch: &Batch, value: Cell) -> bool {
    let text = match value {
        Cell::Text(span) | Cell::Json(span) => {
            String::from_utf8_lossy(batch.text.stored(span)).to_lowercase()
        }
        Cell::Int(number) => number.to_string(),
        _ => return false,
    };
    match text.trim().parse::<f64>() {
        // Syslog and Application Insights, slog, OpenTelemetry, pino, Monolog, java.util.logging, and Logback.
        Ok(number) => {
            matches!(number as i64, 2..=4 | 8 | 17..=24 | 50..=60 | 400..=600 | 1000 | 40_000 | 50_000)
        }
        Err(_) => {
            let starts = ["err", "fatal", "crit", "severe", "panic", "emerg", "fail"];
            let is_error = |word: &str| {
                starts.iter().any(|start| word.starts_with(start))
                    || word.ends_with("error")
                    || word.ends_with("exception")
            };
            matches!(text.trim(), "e" | "f" | "c")
                || text.split(|sign: char| !sign.is_alphabetic()).any(is_error)
        }
    }
}

/// Whether a key names a level. A `priority` may be the application's own.
fn is_level(key: &[u8]) -> bool {
    let is_named = |name: &&str| key.eq_ignore_ascii_case(name.as_bytes());
    matches!(role(key), Some(KeyRole::Level(0..3)))
        || key.get(.."log_level".len()).is_some_and(|start| start.eq_ignore_ascii_case(b"log_level"))
        || ["severityLevel", "severity_level", "severityNumber", "loglevel"].iter().any(is_named)
}

/// A record's text without the JSON-RPC message that it prints, whose words are a client's or a tool's.
fn before_protocol_message(text: &[u8]) -> &[u8] {
    let keys = [&b"\"jsonrpc\""[..], b"\"jsonrpc\\\""];
    if keys.iter().all(|key| literals::find(text, key).is_none()) {
        return text;
    }
    &text[..memchr::memchr(b'{', text).unwrap_or(0)]
}

fn has_stated(batch: &Batch, at: usize, is_wanted: impl Fn(&[u8]) -> bool) -> bool {
    stated_values(batch, at, is_wanted).next().is_some()
}

/// The values of a row's fields with such a key, unless they are ways of saying "none". mcpp's own export has no doubts.
fn stated_values(batch: &Batch, at: usize, is_wanted: impl Fn(&[u8]) -> bool) -> impl Iterator<Item = Cell> {
    let row = &batch.rows[at];
    let is_stated = |value: &Cell| match *value {
        Cell::Text(span) | Cell::Json(span) => {
            !matches!(batch.text.stored(span).trim_ascii(), b"" | b"-" | b"DEFAULT" | b"null")
        }
        value => value != Cell::Missing,
    };
    // In a line of mere pairs, `level` and `time` may mean anything.
    let is_pairs =
        row.message == row.raw && !row.flags.has(RowFlags::JSON) && batch.origin(row).envelope.is_empty();
    let fields = if is_pairs || row.flags.has(RowFlags::EXTRACTED) { &[] } else { batch.record_fields(row) };

    let wanted = fields.iter().filter(move |field| is_wanted(batch.text.stored(field.key)));
    wanted.map(|field| field.value).filter(is_stated)
}
