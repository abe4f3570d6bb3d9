//! The scale of a log whose JSON records have digits for levels.
//!
//! Syslog, journald and GELF count down from 7 (debug) to 0 (emergency). Many loggers count upwards from 0 instead, and a
//! `priority` may be the application's own. One record cannot show which is meant, so the log decides.
//!
//! * Only earlier records decide, so a record's level does not depend on batch boundaries.
//! * A decision is final, and is saved with the state of `parse`.
//! * Without a decision for syslog, each number gets its likeliest level, and a reading command calls that a guess.

use serde::{Deserialize, Serialize};

use crate::event::Level;

/// The prefilter skips no JSON record until this many have shown that a stream has no digits for levels.
const SAMPLED_DOCUMENTS: u8 = 100;

/// A log counts upwards once it has this many records at 0 or 1. No program has so many emergencies before its first INFO.
const UPWARD_RECORDS: u8 = 20;

/// The scale, as far as the records have shown it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum LevelScale {
    /// No JSON record has had a digit for its level.
    Unused {
        /// Their number, up to [`SAMPLED_DOCUMENTS`].
        documents: u8,
    },
    /// The digits fit both scales.
    Open {
        /// The number of records at 0 or 1.
        lowest: u8,
    },
    /// 0 and 1 are harmless. Loggers disagree about the other digits.
    Upwards,
    /// 0, 1 and 2 are fatal.
    Syslog,
}

impl Default for LevelScale {
    fn default() -> LevelScale {
        LevelScale::Unused { documents: 0 }
    }
}

impl LevelScale {
    /// The level of a number under a `key` of a `record`. pino and bunyan count from 10 to 60.
    pub fn level_of(self, number: i64, key: &[u8], record: &[u8]) -> Option<Level> {
        let names_level = || contains(key, "level") || key == b"lvl";
        match number {
            0..=2 if self == LevelScale::Syslog || names_syslog(record) => Some(Level::Fatal),
            0 if names_level() => Some(Level::Debug),
            1 if names_level() => Some(Level::Info),
            3..=7 => Level::from_syslog(number as u8),
            10..=99 => Level::from_pino(number),
            // Upwards, 2 may be INFO or WARN.
            _ => None,
        }
    }

    /// The scale after a JSON `record` whose level is written as `level_text`.
    #[inline]
    pub fn after(self, level_text: &[u8], record: &[u8]) -> LevelScale {
        use LevelScale::{Open, Syslog, Unused, Upwards};

        let digit = match level_text {
            [digit @ b'0'..=b'7'] => Some(digit - b'0'),
            _ => None,
        };
        match (self, digit) {
            (Unused { documents }, None) => {
                Unused { documents: SAMPLED_DOCUMENTS.min(documents.saturating_add(1)) }
            }
            (Syslog | Upwards, _) | (Open { .. }, None) => self,
            // Syslog's INFO and DEBUG are its commonest numbers, and are above the top of the upward scales.
            (_, Some(6 | 7)) => Syslog,
            (Unused { .. }, Some(_)) if names_syslog(record) => Syslog,
            (Unused { .. }, Some(digit)) => Open { lowest: u8::from(digit <= 1) },
            (Open { lowest }, Some(0 | 1)) if lowest >= UPWARD_RECORDS - 1 => Upwards,
            (Open { lowest }, Some(digit)) => Open { lowest: lowest + u8::from(digit <= 1) },
        }
    }

    /// Whether a JSON record may go unparsed, because later levels do not depend on it.
    #[inline]
    pub fn is_settled(self) -> bool {
        match self {
            LevelScale::Unused { documents } => documents >= SAMPLED_DOCUMENTS,
            LevelScale::Open { .. } => false,
            LevelScale::Upwards | LevelScale::Syslog => true,
        }
    }

    /// Whether the log has digits for levels, but has not shown what they mean.
    pub fn is_guessed(self) -> bool {
        matches!(self, LevelScale::Open { .. } | LevelScale::Upwards)
    }

    /// Whether it has seen no record, and need not be saved.
    pub fn is_new(&self) -> bool {
        *self == LevelScale::default()
    }
}

/// Whether a record, which may be escaped, has a key of syslog, journald or GELF, or syslog's name as a value.
fn names_syslog(record: &[u8]) -> bool {
    let mut pieces = record.split(|byte| *byte == b'"').peekable();
    while let Some(piece) = pieces.next() {
        if piece.contains(&b' ') {
            continue;
        }

        let is_key = pieces.peek().is_some_and(|next| next.trim_ascii_start().starts_with(b":"));
        let is_known_key = matches!(piece, b"PRIORITY" | b"PRIORITY\\")
            || contains(piece, "facility")
            || contains(piece, "short_message");
        if is_key && is_known_key || contains(piece, "syslog") {
            return true;
        }
    }
    false
}

fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The initial of each record's level, or `-`.
    fn levels(digits: &str, members: &str) -> String {
        let mut scale = LevelScale::default();
        let mut initials = String::new();
        for digit in digits.bytes() {
            let record = format!(r#"{{"level":{},{members}}}"#, char::from(digit));
            let level = scale.level_of((digit - b'0').into(), b"level", record.as_bytes());
            scale = scale.after(&[digit], record.as_bytes());
            initials.push_str(level.map_or("-", |level| &level.as_str()[..1]));
        }
        initials
    }

    #[test]
    fn the_earlier_records_decide_what_the_lowest_digits_mean() {
        let message = r#""msg":"a""#;
        for (digits, members, expected) in [
            ("463210", message, "WIEFFF"),
            ("72", message, "DF"),
            ("0123", message, "DI-E"),
            ("1261", message, "I-IF"),
            ("10", r#""short_message":"a""#, "FF"),
            ("10", r#""facility" : 3"#, "FF"),
            ("2", r#""source":"syslog""#, "F"),
            ("10", r#""msg":"sent to syslog","path":"/facility/7""#, "ID"),
        ] {
            assert_eq!(levels(digits, members), expected, "{digits} {members}");
        }
    }

    #[test]
    fn a_late_six_does_not_make_an_upward_log_fatal() {
        assert!(levels(&format!("{}61", "01".repeat(10)), r#""msg":"a""#).ends_with("II"));
    }
}
