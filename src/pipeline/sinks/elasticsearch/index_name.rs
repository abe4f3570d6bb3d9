//! The rules for index names.
//!
//! * Values of fields such as `{deployment}` are lowercased, and invalid characters become `-`.
//! * An event gets the same name every time it is read.
//!
//! A name with `agent.version` is the exception: an event that is resent after an upgrade reaches a second index.

use crate::base::config::variables::TemplateText;
use crate::base::event::{Event, NO_TIME, Nanos};
use crate::base::text::dated_name::{DatedName, DatedNameError};

/// The servers' length limit for an index name.
const MAX_NAME_BYTES: usize = 255;

/// A template whose results are valid index names.
#[derive(Clone, Debug, PartialEq)]
pub struct IndexName {
    /// The dates, fields and literal text.
    pub template: DatedName,
}

impl IndexName {
    /// Parses a template.
    pub fn parse<'a>(source: impl Into<TemplateText<'a>>) -> Result<IndexName, DatedNameError> {
        let source = source.into();
        let text = source.text;
        let template = DatedName::parse(source, "an index name", is_valid_char)?;
        if text.starts_with(['-', '_', '+', '.']) {
            return Err((0..1, "an index name cannot start with this character".to_owned()));
        }
        if text.is_empty() {
            return Err((0..0, "the index name is empty".to_owned()));
        }
        Ok(IndexName { template })
    }

    /// Appends the name for an event. An event without a time uses `now`.
    pub fn write(&self, event: &Event<'_>, now: impl Fn() -> Nanos, out: &mut Vec<u8>) {
        let (start, row) = (out.len(), event.row());
        let time = [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME);
        let sanitize = |value: &[u8], out: &mut Vec<u8>| write_sanitized(value, out.len() == start, out);
        self.template.write(event, time.unwrap_or_else(now), sanitize, out);
        if out.len() - start > MAX_NAME_BYTES {
            let kept =
                out[start..start + MAX_NAME_BYTES].utf8_chunks().next().map_or(0, |text| text.valid().len());
            out.truncate(start + kept);
        }
    }
}

/// Whether the character is allowed in an index name.
fn is_valid_char(letter: char) -> bool {
    !letter.is_uppercase()
        && !letter.is_whitespace()
        && !letter.is_control()
        && !r#"\/*?"<>|,#:"#.contains(letter)
}

/// Appends a field value, sanitized for an index name.
fn write_sanitized(value: &[u8], first: bool, out: &mut Vec<u8>) {
    let text = String::from_utf8_lossy(value);
    let mut any = false;
    for letter in text.chars().flat_map(char::to_lowercase) {
        let begins_badly = first && !any && matches!(letter, '-' | '_' | '+' | '.');
        let letter = if !is_valid_char(letter) { '-' } else { letter };
        let letter = if begins_badly || (first && !any && letter == '-') { 'x' } else { letter };
        any = true;
        let mut buffer = [0; 4];
        out.extend_from_slice(letter.encode_utf8(&mut buffer).as_bytes());
    }
    if !any {
        out.extend_from_slice(b"none");
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::Level;
    use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

    fn name(index: &str, deployment: &str, time: Nanos) -> String {
        let mut sample = TestBatch::for_deployment(deployment, "");
        sample.log(Level::Info, "x").timestamp = time;
        let mut out = Vec::new();
        let event = Event { batch: &sample.batch, index: 0 };
        IndexName::parse(index).unwrap().write(&event, || 0, &mut out);
        String::from_utf8(out).unwrap()
    }

    #[test]
    fn names_support_both_date_syntaxes_and_fields() {
        let before_new_year = 1_767_225_599_999_999_999; // 2025-12-31T23:59:59.999999999Z
        for (index, time, want) in [
            ("mcp-platform-%Y.%m.%d", TIME, "mcp-platform-2026.01.27"),
            ("mcp-platform-%{+yyyy.MM.dd}", TIME, "mcp-platform-2026.01.27"),
            ("a-%Y.%m.%d-%H", before_new_year, "a-2025.12.31-23"),
            ("a-%Y.%m.%d-%H", before_new_year + 1, "a-2026.01.01-00"),
            ("a-%{+xxxx.ww}", before_new_year, "a-2026.01"),
            ("a-%G.%V-%j", TIME, "a-2026.05-027"),
            ("logs", TIME, "logs"),
            ("logs-{deployment}-%F", TIME, "logs-my-server-é-2026-01-27"),
            ("{deployment}-{none}", TIME, "my-server-é-none"),
        ] {
            assert_eq!(name(index, "My Server/É", time), want, "{index}");
            assert_eq!(name(index, "My Server/É", time), want, "{index} again");
        }
        assert_eq!(name("{deployment}", "_x", TIME), "xx");
        assert!(name("a-{deployment}", &"é".repeat(300), TIME).len() <= 255);
    }

    #[test]
    fn invalid_name_is_rejected_with_its_range() {
        for (text, range) in [
            ("Logs", 0..1),
            ("a b", 1..2),
            ("_a", 0..1),
            ("a-%Q", 2..4),
            ("a-%{yyyy}", 2..9),
            ("a-%{+yyyy-QQ}", 5..12),
            ("a-{", 2..3),
            ("a}", 1..2),
            ("", 0..0),
            ("a-%M", 2..4),
            ("a-%", 2..3),
        ] {
            assert_eq!(IndexName::parse(text).unwrap_err().0, range, "{text}");
        }
    }

    #[test]
    fn pattern_matches_every_generated_name() {
        for (text, pattern) in [
            ("mcp-platform-%Y.%m.%d", "mcp-platform-*"),
            ("mcp-platform-%{+yyyy.MM.dd}", "mcp-platform-*"),
            ("a-{deployment}-b-%Y", "a-*-b-*"),
            ("a", "a"),
        ] {
            assert_eq!(IndexName::parse(text).unwrap().template.pattern(), pattern);
        }
    }

    #[test]
    fn the_values_of_one_name_give_the_names_of_other_days() {
        let later = 20_000 * 24 * crate::base::event::HOUR;
        for text in ["a-{deployment}", "a+{deployment}-%Y.%m.%d", "a-%F-{deployment}-{deployment}.%H"] {
            for value in ["wiki", "2026.01.02", "a-b.c+"] {
                let template = IndexName::parse(text).unwrap().template;

                let fixed = template.with_values_of(&name(text, value, 1));

                assert_eq!(fixed.name_at(later), Some(name(text, value, later)), "{text}");
                assert_eq!(template.with_values_of("other").name_at(later).as_deref(), Some("other"));
            }
        }
    }

    #[test]
    fn narrow_patterns_match_every_generated_name_and_no_similar_one() {
        for (text, similar) in [
            ("logs-%Y.%m.%d", &["logs-web-default", "logs-web-2026.01.15", "logs-2026.01.15-000001"][..]),
            ("logs-%F-%H", &["logs-2026-01-15-web", "logs-8.1-2026-01-15-01"]),
            ("logs-%{+xxxx.ww}", &["logs-web.01", "logs-2026.01.old"]),
            ("logs-%y%j", &["logs-web"]),
            ("logs-%Y%m%d-web", &["logs-20260115-db"]),
            ("logs-{deployment}-%Y.%m", &["logs-web-default"]),
            ("logs", &["logs-web"]),
        ] {
            let patterns = IndexName::parse(text).unwrap().template.narrow_patterns();
            let patterns: Vec<_> =
                patterns.iter().map(|pattern| glob::Pattern::new(pattern).unwrap()).collect();
            let matches = |name: &str| patterns.iter().any(|pattern| pattern.matches(name));

            for hours in (31 * 365 * 24..129 * 365 * 24).step_by(997).chain([0]) {
                let own = name(text, "wiki", hours * crate::base::event::HOUR + 1);
                assert!(matches(&own), "{text}: {own}");
            }
            assert_eq!(similar.iter().find(|name| matches(name)), None, "{text}");
        }
    }
}
