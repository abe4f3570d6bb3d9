//! The scale of a log whose JSON records have digits for levels.
//!
//! Syslog, journald and GELF count down from 7 (debug) to 0 (emergency). Many loggers count upwards from 0 instead, and a
//! `priority` may be the application's own. One record cannot show which is meant, so the log decides.
//!
//! * Only earlier records decide, so a record's level does not depend on batch boundaries.
//! * A decision is final, and is saved with the state of `parse`.
//! * Without a decision for syslog, each number gets its likeliest level, and a reading command calls that a guess.
//!
//! A condition selects the digit 2 as it was written with `record.level == 2`, despite the warning about that comparison.

use serde::{Deserialize, Serialize};

use crate::base::event::Level;
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// After this many JSON records without a digit for a level, only a digit that gives a level counts.
const SAMPLED_DOCUMENTS: u8 = 100;

/// A log counts upwards once it has this many records at 0 or 1. No program has so many emergencies before its first INFO.
const UPWARD_RECORDS: u8 = 20;

/// A `priority` shows syslog's scale after this many records at 6 or 7. A queue's own would also have had a low one.
const SYSLOG_PRIORITIES: u8 = 10;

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
    Open(Digits),
    /// 0 and 1 are harmless. Loggers disagree about the other digits.
    Upwards,
    /// 0, 1 and 2 are fatal.
    Syslog,
}

/// The digits of a log whose scale is open.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Digits {
    /// The number of records at 0 or 1.
    lowest: u8,
    /// The number of records with a `priority` of 6 or 7.
    high_priorities: u8,
    /// Whether a record had a digit that is fatal on syslog's scale.
    pub may_have_fatal: bool,
}

impl Digits {
    /// The scale after a further record.
    fn add(mut self, digit: u8, record: &[u8]) -> LevelScale {
        // Syslog has its members on every record. After a low digit without them, they are a coincidence.
        if !self.may_have_fatal && members(record).any(|(key, value)| is_syslog_member(key, value)) {
            return LevelScale::Syslog;
        }

        match digit {
            0 | 1 => self.lowest = self.lowest.saturating_add(1),
            6 | 7 if written_digit(record) == Some((b"priority", digit)) => {
                self.high_priorities = self.high_priorities.saturating_add(1);
            }
            // Syslog's INFO and DEBUG are its commonest numbers, and are above the top of the upward scales.
            6 | 7 => return LevelScale::Syslog,
            _ => {}
        }
        self.may_have_fatal |= digit <= 2;

        if self.lowest >= UPWARD_RECORDS {
            LevelScale::Upwards
        } else if self.high_priorities >= SYSLOG_PRIORITIES && !self.may_have_fatal {
            LevelScale::Syslog
        } else {
            LevelScale::Open(self)
        }
    }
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
        let digit = match level_text {
            [digit @ b'0'..=b'7'] => Some(digit - b'0'),
            // A low digit may have given no level.
            [] if !self.is_settled() => low_digit(record),
            _ => None,
        };
        match (self, digit) {
            (LevelScale::Unused { documents }, None) => {
                LevelScale::Unused { documents: SAMPLED_DOCUMENTS.min(documents.saturating_add(1)) }
            }
            (LevelScale::Unused { .. }, Some(digit)) => Digits::default().add(digit, record),
            (LevelScale::Open(digits), Some(digit)) => digits.add(digit, record),
            (LevelScale::Open(_), None) | (LevelScale::Upwards | LevelScale::Syslog, _) => self,
        }
    }

    /// Whether later levels may depend on a JSON record, which the prefilter must then not skip.
    #[inline]
    pub fn may_depend_on(self, record: &[u8]) -> bool {
        !self.is_settled() || matches!(self, LevelScale::Unused { .. }) && has_digit_for_level(record)
    }

    /// Whether only a record with a digit for its level can still change the scale, or none.
    #[inline]
    pub fn is_settled(self) -> bool {
        match self {
            LevelScale::Unused { documents } => documents >= SAMPLED_DOCUMENTS,
            LevelScale::Open(_) => false,
            LevelScale::Upwards | LevelScale::Syslog => true,
        }
    }

    /// Whether the log has digits for levels, but has not shown what they mean.
    pub fn is_guessed(self) -> bool {
        matches!(self, LevelScale::Open(_) | LevelScale::Upwards)
    }

    /// Whether it has seen no record, and need not be saved.
    pub fn is_new(&self) -> bool {
        *self == LevelScale::default()
    }
}

/// The level of a JSON record, if it is 0, 1 or 2 and therefore depends on the earlier records.
pub fn low_digit(record: &[u8]) -> Option<u8> {
    written_digit(record).map(|(_, digit)| digit).filter(|digit| *digit <= 2)
}

/// Like [`written_digit`], but fast enough for the lines that the prefilter skips.
fn has_digit_for_level(record: &[u8]) -> bool {
    let is_padding = |byte: &&u8| matches!(byte, b' ' | b'\\' | b'"');
    memchr::memchr_iter(b':', record).any(|colon| {
        let (before, after) = (&record[..colon], &record[colon + 1..]);
        let value = &after[after.iter().take_while(is_padding).count()..];
        if !matches!(value, [b'0'..=b'7', b',' | b'}' | b' ' | b'\\' | b'"', ..]) {
            return false;
        }

        let key_end = colon - before.iter().rev().take_while(is_padding).count();
        let key = before[..key_end].rsplit(|byte| *byte == b'"').next().unwrap_or_default();
        matches!(role(key), Some(KeyRole::Level(_)))
    })
}

/// The first key of a level whose value is one digit, and that digit.
fn written_digit(record: &[u8]) -> Option<(&[u8], u8)> {
    members(record).find_map(|(key, value)| match value {
        [digit @ b'0'..=b'9'] if matches!(role(key), Some(KeyRole::Level(_))) => Some((key, digit - b'0')),
        _ => None,
    })
}

/// Whether a record's keys or names suggest syslog. That is enough for the record itself, but not for its log.
fn names_syslog(record: &[u8]) -> bool {
    members(record).any(|(key, value)| {
        let is_named = contains(value, "syslog") && !value.contains(&b' ');
        is_named || is_syslog_member(key, value) || contains(key, "syslog") || contains(key, "facility")
    })
}

/// Whether only syslog, journald and GELF write this member.
fn is_syslog_member(key: &[u8], value: &[u8]) -> bool {
    let is_facility = value.first().is_some_and(u8::is_ascii_digit)
        || value.starts_with(b"local")
        || matches!(
            value,
            b"kern" | b"user" | b"daemon" | b"auth" | b"authpriv" | b"cron" | b"mail" | b"syslog"
        );
    key.starts_with(b"SYSLOG_")
        || matches!(key, b"PRIORITY" | b"short_message")
        || key == b"facility" && is_facility
}

/// The keys of a JSON record at any depth, each with its text or number. The record may be escaped.
fn members(record: &[u8]) -> impl Iterator<Item = (&[u8], &[u8])> {
    let pieces = record.split(|byte| *byte == b'"').map(|piece| piece.strip_suffix(b"\\").unwrap_or(piece));
    let following = pieces.clone().skip(1).zip(pieces.clone().skip(2).chain([&b""[..]]));

    pieces.zip(following).filter_map(|(key, (between, quoted))| {
        let bare = between.trim_ascii_start().strip_prefix(b":")?.trim_ascii();
        let number = bare.split(|byte| b",} ".contains(byte)).next()?;
        Some((key, if bare.is_empty() { quoted } else { number }))
    })
}

fn contains(text: &[u8], word: &str) -> bool {
    text.windows(word.len()).any(|part| part.eq_ignore_ascii_case(word.as_bytes()))
}

/// `info`, `INFO+2`, `"6"`, Google's `DEFAULT` (none).
pub fn level_word(word: &[u8], key: &[u8], record: &[u8], scale: LevelScale) -> Option<Level> {
    if let Some(level) = Level::parse(word) {
        return Some(level);
    }
    match word {
        // NestJS and winston.
        b"log" => Some(Level::Info),
        b"http" => Some(Level::Debug),
        // Elasticsearch.
        b"DEPRECATION" => Some(Level::Warn),
        _ => Level::parse_with_offset(word)
            .or_else(|| scale.level_of(std::str::from_utf8(word).ok()?.parse().ok()?, key, record)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The initial of each record's level, or `-`.
    fn levels(key: &str, digits: &str, members: &str) -> String {
        let mut scale = LevelScale::default();
        let mut initials = String::new();
        for digit in digits.bytes() {
            let record = format!(r#"{{"{key}":{},{members}}}"#, char::from(digit));
            let level = scale.level_of((digit - b'0').into(), key.as_bytes(), record.as_bytes());
            scale = scale.after(&[digit][..usize::from(level.is_some())], record.as_bytes());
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
            assert_eq!(levels("level", digits, members), expected, "{digits} {members}");
        }
    }

    #[test]
    fn a_late_digit_for_a_level_is_not_skipped() {
        let scale = LevelScale::Unused { documents: SAMPLED_DOCUMENTS };
        for (record, is_needed) in [
            (r#"{"level":6,"msg":"a"}"#, true),
            (r#"{"msg":"a", "severity" : "7"}"#, true),
            (r#"{\"log\":{\"level\":\"0\"}}"#, true),
            (r#"{"level":30,"id":6,"time":"10:00:06"}"#, false),
            (r#"{"level":"info","retries":1}"#, false),
        ] {
            assert_eq!(scale.may_depend_on(record.as_bytes()), is_needed, "{record}");
            assert!(!LevelScale::Syslog.may_depend_on(record.as_bytes()));
        }
    }

    #[test]
    fn the_priorities_of_a_queue_are_not_fatal() {
        let message = r#""msg":"a""#;
        assert_eq!(levels("priority", "71", message), "D-");
        assert!(levels("priority", &format!("2{}1", "67".repeat(10)), message).ends_with("D-"));
        assert!(levels("priority", &format!("4{}1", "67".repeat(10)), message).ends_with("DF"));
    }

    #[test]
    fn a_name_that_only_suggests_syslog_decides_nothing_for_later_records() {
        for member in [r#""logger":"syslog-input""#, r#""facility_id":12"#, r#""facility":"gym""#] {
            let scale = LevelScale::default().after(b"1", format!(r#"{{"level":1,{member}}}"#).as_bytes());
            assert_eq!(scale.level_of(1, b"level", br#"{"level":1}"#), Some(Level::Info), "{member}");
        }
    }

    #[test]
    fn a_late_six_does_not_make_an_upward_log_fatal() {
        assert!(levels("level", &format!("{}61", "01".repeat(10)), r#""msg":"a""#).ends_with("II"));
    }
}
