//! Detects groups whose matches never parse as their declared type, so that the field is always missing.
//!
//! Each group is tested against sample texts. If it matches an invalid sample and no valid one, it lacks something,
//! such as a duration's unit.

use std::ops::Range;

use regex::bytes::Regex;
use regex_syntax::hir::{Hir, HirKind};

use super::{GroupReader, GroupTarget, PatternError, to_cell};
use crate::base::config::units::{self, Unit};
use crate::base::event::{FieldType, Span};

/// Sample numbers of many lengths, since a pattern may require any number of digits.
const NUMBERS: [&str; 18] = [
    "12",
    "0",
    "7",
    "123",
    "1234",
    "12345",
    "123456",
    "1234567",
    "12345678",
    "123456789",
    "0.5",
    "1.25",
    "0.123",
    "12.34",
    "12.345",
    "123.456",
    "0.123456",
    "1.0",
];

const TIMES: [&str; 10] = [
    "2026-01-27T16:47:30Z",
    "2026-01-27T16:47:30.123Z",
    "2026-01-27T16:47:30.123456+01:00",
    "2026-01-27T16:47:30",
    "2026-01-27 16:47:30",
    "2026-01-27 16:47:30.123",
    "2026-01-27 16:47:30,123",
    "27/Jan/2026:16:47:30 +0000",
    "1769532450",
    "1769532450123",
];

/// Returns valid and invalid samples for a type; [`to_cell`] distinguishes them.
fn samples_for(ty: FieldType) -> Vec<String> {
    let words = |words: &[&str]| words.iter().map(|word| (*word).to_owned()).collect::<Vec<_>>();
    let mut texts = words(&NUMBERS);
    match ty {
        FieldType::Duration | FieldType::Bytes => {
            let units: &[&str] = match ty {
                FieldType::Duration => &["ns", "us", "µs", "ms", "s", "m", "min", "h", "d"],
                _ => &["B", "kB", "KB", "MB", "GB", "KiB", "MiB", "GiB"],
            };
            let numbers = NUMBERS.iter().flat_map(|number| units.iter().map(move |unit| (number, unit)));
            texts.extend(
                numbers.flat_map(|(number, unit)| [format!("{number}{unit}"), format!("{number} {unit}")]),
            );
            texts.extend(words(&["1m30s", "1m30.5s", "1h2m3s", "1h 2m 3s"]));
        }
        FieldType::Int | FieldType::Float => {
            texts.extend(words(&["-1", "-12", "-0.5", "1e5", "12ms", "12%", "1,234", "1,5"]))
        }
        FieldType::Bool => {
            let more = ["true", "false", "True", "False", "TRUE", "FALSE", "yes", "no", "1", "0"];
            texts.extend(words(&more));
            texts.extend(words(&[
                "on", "off", "ok", "OK", "YES", "NO", "success", "failure", "failed", "error",
            ]));
        }
        FieldType::Time => {
            texts.extend(words(&TIMES));
            texts.extend(words(&["16:47", "16:47:30", "16:47:30.123", "16:47:30,123"]));
        }
        FieldType::Text | FieldType::Level | FieldType::Json => texts.clear(),
    }
    texts
}

/// Checks the regex group `g{number}`. `location` is the range of its name and type.
pub(super) fn check_group(
    regex: &str,
    number: usize,
    target: &GroupTarget,
    location: Range<usize>,
) -> Option<PatternError> {
    let GroupTarget::Custom(name, read) = target else { return None };
    let whole = regex_syntax::ParserBuilder::new().utf8(false).build().parse(regex).ok()?;
    let group = find(&whole, &format!("g{number}"))?;
    let group = Regex::new(&format!("^(?:{group})$")).ok()?;
    let (mut rejected, mut any_valid) = (None, false);
    for text in samples_for(read.ty) {
        if group.is_match(text.as_bytes()) {
            match to_cell(text.as_bytes(), Span::EMPTY, *read) {
                Some(_) => any_valid = true,
                None => rejected = rejected.or(Some(text)),
            }
        }
    }
    let rejected = rejected.filter(|_| !any_valid)?;
    let help = match read.ty {
        FieldType::Duration => format!(
            "name the unit of the number, (?P<{name}:ms>…), or include the unit in the group, (?P<{name}:duration>\\d+ms)"
        ),
        FieldType::Int => format!("write (?P<{name}:float>…) for a number with a fraction"),
        FieldType::Time => {
            "a time of day has no date: name the group `timestamp`, or capture it as text".to_owned()
        }
        FieldType::Bool => {
            "bool accepts true, yes, 1, false, no and 0; capture other words as text and compare them"
                .to_owned()
        }
        _ => "capture only the number, or capture it as text".to_owned(),
    };
    Some(PatternError {
        part: location,
        message: format!("`{name}` matches {}, such as {rejected}", describe_mismatch(*read)),
        help,
    })
}

fn describe_mismatch(reader: GroupReader) -> String {
    match reader.ty {
        FieldType::Duration => "numbers without a unit, which are not durations".to_owned(),
        ty => format!("only text that is not of type {ty}"),
    }
}

/// Checks a placeholder. `after` is the text that follows it in the pattern.
pub(super) fn check_placeholder(
    target: &GroupTarget,
    after: &str,
    location: Range<usize>,
) -> Option<PatternError> {
    let GroupTarget::Custom(name, GroupReader { ty: FieldType::Duration, unit: None }) = target else {
        return None;
    };
    let after = after.strip_prefix(' ').unwrap_or(after);
    let word = &after[..after.find(|c: char| !c.is_alphanumeric()).unwrap_or(after.len())];
    let Some(Unit::Nanos(_)) = units::unit(word) else { return None };
    Some(PatternError {
        part: location,
        message: format!(
            "`{name}` matches numbers without a unit, which are not durations: `{word}` follows the placeholder"
        ),
        help: format!("write <{name}:{word}>"),
    })
}

/// Finds the capture group called `name`.
fn find<'a>(hir: &'a Hir, name: &str) -> Option<&'a Hir> {
    match hir.kind() {
        HirKind::Capture(capture) if capture.name.as_deref() == Some(name) => Some(&capture.sub),
        HirKind::Capture(capture) => find(&capture.sub, name),
        HirKind::Repetition(repetition) => find(&repetition.sub, name),
        HirKind::Concat(parts) | HirKind::Alternation(parts) => {
            parts.iter().find_map(|part| find(part, name))
        }
        HirKind::Empty | HirKind::Literal(_) | HirKind::Class(_) | HirKind::Look(_) => None,
    }
}

#[cfg(test)]
mod tests {
    use super::super::PatternRule;

    #[test]
    fn reports_group_that_never_matches_its_type() {
        for (regex, reported) in [
            (r"took (?P<took:duration>\d+)", Some("(?P<took:ms>…)")),
            (r"took (?P<took:duration>\d+)ms", Some("(?P<took:ms>…)")),
            (r"took (?P<took:duration>[\d.]+) ", Some("(?P<took:ms>…)")),
            (r"took (?P<took:duration>\d{3})", Some("(?P<took:ms>…)")),
            (r"took (?P<took:duration>\d+ms)", None),
            (r"took (?P<took:duration>\d+\s?(?:ms|s))", None),
            (r"took (?P<took:duration>\S+)", None),
            (r"took (?P<took:ms>\d+)", None),
            (r"(?P<size:bytes>\d+) (?P<size2:KiB>\d+) (?P<s:bytes>\S+)", None),
            (r"(?P<n:int>\d+\.\d+)", Some("float")),
            (r"(?P<n:int>-?\d+) (?P<m:int>[\d,]+) (?P<o:int>\d{11})", None),
            (r"(?P<n:float>\d+%)", Some("only the number")),
            (r"(?P<n:float>\d+(\.\d+)?)", None),
            (r"(?P<up:bool>on|off)", Some("compare them")),
            (r"(?P<up:bool>true|false) (?P<down:bool>\w+)", None),
            (r"(?P<at:time>\d\d:\d\d:\d\d)", Some("timestamp")),
            (r"(?P<at:time>\d{4}-\d\d-\d\d \d\d:\d\d:\d\d) (?P<b:time>\d{2}/\w{3}/\d{4}:\S+ \S+)", None),
            (r"(?P<timestamp>\d\d:\d\d:\d\d) (?P<level>\w+) (?P<x>\d+)", None),
        ] {
            let warnings = PatternRule::from_regex(regex).unwrap().warnings();
            assert_eq!(warnings.len(), usize::from(reported.is_some()), "{regex}: {warnings:?}");
            assert!(
                warnings.iter().all(|warning| warning.help.contains(reported.unwrap())),
                "{regex}: {warnings:?}"
            );
        }
    }

    #[test]
    fn reports_unit_outside_the_placeholder() {
        for (pattern, help) in [
            ("took <took:duration>ms", Some("write <took:ms>")),
            ("took <took:duration> s, <rest>", Some("write <took:s>")),
            ("took <took:duration>, <rest>", None),
            ("took <took:duration> so far", None),
            ("took <took:ms>ms", None),
        ] {
            let warnings = PatternRule::from_pattern(pattern).unwrap().warnings();
            assert_eq!(warnings.first().map(|warning| warning.help.as_str()), help, "{pattern}");
        }
    }
}
