//! Guesses from a sample's values which fields have the parts that `parse` does not find.
//!
//! A field is the time if nearly all its values are times, the level if they are levels, and the message if they are running
//! text. Names only break ties.

pub(super) mod line_field;

use std::collections::BTreeSet;

use super::layout::Part;
use super::place::LinePlace;
use super::sample::{Sample, SampledRow};
use crate::base::event::{Level, Nanos, SECOND, json};
use crate::base::lexer::timestamp::{self, LineTime};
use crate::pipeline::grammar::key_aliases::{KeyRole, role};

/// The times that a number in an unknown field may stand for: 2001 to 2100.
const PLAUSIBLE_TIMES: std::ops::Range<Nanos> = 1_000_000_000 * SECOND..4_100_000_000 * SECOND;

/// Times in no order are within this period of each other. Random ids and birthdays are not.
const MAX_UNORDERED_PERIOD: u64 = 366 * 86_400 * SECOND.unsigned_abs();

/// The parts of a name that speak for a time.
const TIME_WORDS: [&str; 2] = ["time", "date"];

/// The most fields that tell writers apart.
const MAX_WRITER_FIELDS: usize = 4;

fn is_message(role: KeyRole) -> bool {
    matches!(role, KeyRole::Message(_) | KeyRole::Log)
}

fn has_word(name: &str, words: &[&str]) -> bool {
    let name = name.to_lowercase();
    words.iter().any(|word| name.contains(word))
}

/// The only field of running text, or else the key that `parse` would take from a framed row that has no usual one.
pub(super) fn message(sample: &Sample) -> Option<String> {
    if let Ok([name]) = <[String; 1]>::try_from(message_candidates(sample)) {
        return Some(name);
    }

    let is_present = |usual: &str| sample.names.iter().any(|name| name.eq_ignore_ascii_case(usual));
    if sample.listed?.layout.names(Part::Line).any(is_present) {
        return None;
    }
    sample.names.iter().find(|name| matches!(role(name.as_bytes()), Some(KeyRole::Message(_)))).cloned()
}

/// The fields of which any may be the message of a sample of JSON records, if nothing decides between them.
pub(crate) fn rival_messages(rows: &[&[u8]]) -> Vec<String> {
    let mut has_message = false;
    let Some(first) = rows.first() else { return Vec::new() };
    let end = json::members(first, |member| {
        has_message |= role(&first[member.key.0..member.key.1]).is_some_and(is_message)
    });
    if end.is_none() || has_message {
        return Vec::new();
    }

    let candidates = message_candidates(&Sample::new(rows));
    if candidates.len() > 1 { candidates } else { Vec::new() }
}

/// The fields of running text in JSON records that have no message under a usual name. In a log with neither levels nor such a
/// name, as that of requests, a text is only a detail.
fn message_candidates(sample: &Sample) -> Vec<String> {
    if !sample.is_most(|row| row.text.starts_with(b"{") && !row.has_role(is_message) && !row.is_complete()) {
        return Vec::new();
    }

    let has_levels = sample.is_most(|row| row.own.level.is_some())
        || sample.names.iter().any(|name| has_levels(sample, name));
    let is_text = |name: &String| {
        sentences_in(sample, name) > 0 && sample.values(name).all(|value| !value.starts_with(b"{"))
    };
    let texts = sample.names.iter().filter(|name| is_text(name)).cloned();
    let (named, mut others): (Vec<_>, Vec<_>) = texts.partition(|name| has_word(name, &["message", "msg"]));
    if !named.is_empty() && (has_levels || best_time(sample).is_some()) {
        return named;
    }

    others.retain(|name| {
        let prose = sample.values(name).filter(|value| is_prose(value)).count();
        has_levels && sentences_in(sample, name) > 1 && 2 * prose > sample.rows.len()
    });
    others
}

/// The number of different texts of several words in a field that nearly all rows have as a text, and that is no time.
fn sentences_in(sample: &Sample, name: &str) -> usize {
    if !sample.has_strings(name) || 2 * times_in(sample, name).len() > sample.rows.len() {
        return 0;
    }
    BTreeSet::from_iter(sample.values(name).filter(|value| value.contains(&b' '))).len()
}

/// Whether a text has several words, and a plain one after its first. A name, a list of pairs and a user agent have none.
fn is_prose(text: &[u8]) -> bool {
    let is_plain =
        |word: &[u8]| word.len() > 1 && word.iter().all(|byte| byte.is_ascii_lowercase() || !byte.is_ascii());
    let mut words = text.split(|byte| *byte == b' ');
    let is_product = words
        .next()
        .is_some_and(|first| first.windows(2).any(|pair| pair[0] == b'/' && pair[1].is_ascii_digit()));
    !is_product && words.any(is_plain)
}

/// The field with the times, if no row has one that `parse` finds.
pub(super) fn time(sample: &Sample, is_log: bool) -> Option<String> {
    let has_own = |row: &SampledRow| {
        let is_time = |name: &&String| matches!(role(name.as_bytes()), Some(KeyRole::Time(_)));
        !row.text.starts_with(b"{") && row.own.has_time
            || row.fields.keys().filter(is_time).any(|name| time_of(row, name).is_some())
    };
    if sample.rows.iter().any(has_own) {
        return None;
    }
    // One or two rows cannot show that a time changes as that of a log does.
    best_time(sample).filter(|name| is_log || sample.rows.len() > 2 || has_word(name, &TIME_WORDS))
}

/// Of the fields that have times, the first whose times are in order, or else the first whose name says so.
fn best_time(sample: &Sample) -> Option<String> {
    let candidates = sample.names.iter().filter(|name| has_times(sample, name));
    candidates
        .min_by_key(|name| (!is_ordered(&times_in(sample, name)), !has_word(name, &TIME_WORDS)))
        .cloned()
}

/// A time with its date. Only its order matters here, so the zone does not.
fn time_of(row: &SampledRow, name: &str) -> Option<Nanos> {
    match timestamp::parse_time(row.value(name)?)? {
        LineTime::Known(time) | LineTime::Local(time) => PLAUSIBLE_TIMES.contains(&time).then_some(time),
        LineTime::NoYear { of_day, .. } | LineTime::Unordered(_, of_day) => Some(of_day),
        LineTime::OfDay(_) => None,
    }
}

fn times_in(sample: &Sample, name: &str) -> Vec<Nanos> {
    sample.rows.iter().filter_map(|row| time_of(row, name)).collect()
}

/// Whether a field has the times of its rows. A constant is a start time or an id, unless the sample is too small to tell.
fn has_times(sample: &Sample, name: &str) -> bool {
    let times = times_in(sample, name);
    let Some((first, last)) = times.iter().min().zip(times.iter().max()) else { return false };
    10 * times.len() >= 9 * sample.rows.len()
        && (first < last || times.len() < 3)
        && (is_ordered(&times) || first.abs_diff(*last) <= MAX_UNORDERED_PERIOD)
}

/// Whether times mostly rise or mostly fall.
fn is_ordered(times: &[Nanos]) -> bool {
    let rises = times.windows(2).filter(|pair| pair[0] < pair[1]).count();
    let falls = times.windows(2).filter(|pair| pair[0] > pair[1]).count();
    3 * rises.min(falls) <= rises.max(falls)
}

/// The field with the levels, if `parse` finds none in most rows.
pub(super) fn level(sample: &Sample, lines: &[LinePlace]) -> Option<String> {
    if 2 * sample.count(|row| row.own.level.is_some()) >= sample.rows.len() {
        return None;
    }
    beside(sample, lines).find(|name| has_levels(sample, name)).cloned()
}

/// Whether a field has levels. A row's subject may have a `kind` such as `critical`, so the name must fit, or else the field
/// must be at the top of nearly all rows and also have ordinary levels.
fn has_levels(sample: &Sample, name: &str) -> bool {
    let levels = Vec::from_iter(sample.values(name).filter_map(|value| Level::parse(value.trim_ascii())));
    if has_word(name, &["lev", "lvl", "sev"]) && 2 * levels.len() >= sample.rows.len() {
        return 10 * levels.len() >= 9 * sample.values(name).count();
    }
    let is_ordinary = !name.contains('.') && levels.iter().any(|level| *level < Level::Warn);
    is_ordinary && 10 * levels.len() >= 9 * sample.rows.len()
}

/// A field whose values are streams, such as `source` of Docker's log drivers.
pub(super) fn stream(sample: &Sample) -> Option<String> {
    // A row whose line is an object may have any field inside that.
    let mut outer = sample.names.iter().filter(|name| !name.contains('.'));
    outer.find(|name| sample.is_most(|row| matches!(row.value(name), Some(b"stdout" | b"stderr")))).cloned()
}

/// The fields that tell writers apart, besides those with a usual name: any text that every row has, if it names a log file or has
/// several values, but few.
pub(super) fn writers(sample: &Sample, lines: &[LinePlace]) -> Vec<String> {
    let is_name = |value: &&[u8]| {
        // The test for digits also rejects an empty value, so a column that is empty in stack frames identifies no writer.
        !value.starts_with(b"{")
            && !value.iter().all(u8::is_ascii_digit)
            && Level::parse(value).is_none()
            && timestamp::parse_time(value).is_none()
    };
    let names_writers = |name: &&String| {
        let values: Option<BTreeSet<_>> = sample.rows.iter().map(|row| row.value(name)).collect();
        values.is_some_and(|values| {
            let are_few = (2..=sample.rows.len() / 4).contains(&values.len());
            are_few && values.iter().all(is_name) || values.iter().all(|value| value.ends_with(b".log"))
        })
    };

    if sample.listed.is_none() && !matches!(lines, [LinePlace::Field(_), ..]) {
        return Vec::new();
    }
    beside(sample, lines).filter(names_writers).take(MAX_WRITER_FIELDS).cloned().collect()
}

/// The fields that can neither be the line nor inside it. The `log` of the Elastic Common Schema is metadata.
fn beside<'s>(sample: &'s Sample, lines: &'s [LinePlace]) -> impl Iterator<Item = &'s String> {
    let mut taken = Vec::from_iter(sample.listed.into_iter().flat_map(|form| form.layout.names(Part::Line)));
    for place in lines {
        if let LinePlace::Field(name) = place {
            taken.push(name);
        }
    }

    let is_within = |name: &str, line: &str| {
        name.strip_prefix(line).is_some_and(|rest| rest.is_empty() || rest.starts_with('.') && line != "log")
    };
    sample.names.iter().filter(move |name| !taken.iter().any(|line| is_within(name, line)))
}
