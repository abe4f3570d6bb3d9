//! Guesses a prefix that an unknown tool has put before each line: the place after which the grammar understands the most.
//!
//! * Only the rows that the grammar has not understood are evidence. Another row is cut only if such a prefix ends in
//!   a stream, or precedes a second header or an indented line, as in no known format.
//! * No cut costs a row its time, its level or its fields. `raw` keeps the prefix.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::LazyLock;

use regex::bytes::Regex;

use super::fields::Value;
use super::sample::{Sample, SampledRow};
use super::signs::Signs;
use super::text_fields::{TextFields, parsed_values};
use crate::base::event::Level;
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::grammar::formats::{self, LineTime, ParsedLine, parse_time_prefix};

/// The separators that may end a prefix, and the most bytes that it may have.
const SEPARATORS: [u8; 7] = *b" \t|;,:]";
const MAX_LEN: usize = 200;

/// Fewer rows may start alike by chance.
const MIN_ROWS: usize = 5;

/// The least sum of [`gain`]s: one header with a time and a level, or two lesser signs.
const MIN_GAIN: usize = 3;

/// The parts of a prefix that change with the time or the stream.
static VARIABLE: LazyLock<Regex> = LazyLock::new(|| {
    let names =
        "Jan|Feb|Mar|Apr|May|Jun|Jul|Aug|Sep|Oct|Nov|Dec|Mon|Tue|Wed|Thu|Fri|Sat|Sun|stdin|stdout|stderr";
    Regex::new(&format!("(?-u)[0-9]+|{names}")).expect("the pattern is valid")
});

fn shape(prefix: &[u8]) -> Vec<u8> {
    VARIABLE.replace_all(prefix, b"0").into_owned()
}

/// The shapes of the prefixes after which more is understood, if most rows have one of them.
pub(super) fn guess(sample: &Sample) -> Option<BTreeSet<Vec<u8>>> {
    let mut shapes = BTreeSet::new();
    let mut total = 0;
    for row in sample.rows.iter().filter(|row| !row.own.is_known) {
        if let Some((start, gain)) = best_start(&row.text, row.own) {
            shapes.insert(shape(&row.text[..start]));
            total += gain;
        }
    }

    let is_shown = sample.rows.len() >= MIN_ROWS && total >= MIN_GAIN;
    let has_prefix = |row: &SampledRow| usual_start(&row.text, &shapes).is_some();
    (is_shown && 2 * sample.count(has_prefix) > sample.rows.len()).then_some(shapes)
}

/// The places after the separators at the start of a row.
fn starts(row: &[u8]) -> impl Iterator<Item = usize> {
    (1..=row.len().min(MAX_LEN)).filter(|at| SEPARATORS.contains(&row[at - 1]))
}

/// The first place with the highest gain, and that gain. A blank after a sign belongs to the prefix.
fn best_start(row: &[u8], own: Signs) -> Option<(usize, usize)> {
    let ends = starts(row).filter(|at| row[at - 1].is_ascii_whitespace() || row.get(*at) != Some(&b' '));
    let gains = ends.map(|start| (start, gain(row, own, start)));
    gains
        .filter(|(start, gain)| *gain > 0 && is_harmless(row, own, *start))
        .min_by_key(|(_, gain)| Reverse(*gain))
}

/// The end of the shortest prefix that has one of these shapes. That of a blank line may have lost its last space.
fn usual_start(row: &[u8], shapes: &BTreeSet<Vec<u8>>) -> Option<usize> {
    let is_blank = || row.len() < MAX_LEN && shapes.contains(&shape(&[row, b" "].concat()));
    starts(row)
        .find(|start| shapes.contains(&shape(&row[..*start])))
        .or_else(|| is_blank().then_some(row.len()))
}

/// How much more of a row is understood from `start` on.
fn gain(row: &[u8], own: Signs, start: usize) -> usize {
    let (prefix, line) = row.split_at(start);
    let rest = Signs::of(line);
    // `Tool error: …` and `Sending INFO to …` are sentences.
    let word = &line[..line.iter().take_while(|byte| byte.is_ascii_alphabetic()).count()];
    let follows_word = matches!(prefix, [.., b'a'..=b'z', b' ']) && line.get(word.len()) == Some(&b' ');
    let is_failure = word.iter().all(u8::is_ascii_lowercase) && Level::parse(word) >= Some(Level::Warn);

    let has_level = rest.level > own.level && (rest.has_time || !follows_word && !is_failure);
    // `extract` finds a protocol message after any prefix.
    let has_call = rest.has_call && !line.starts_with(br#"{"jsonrpc""#);
    let has_time = rest.has_time && (rest.is_known || !own.has_time);
    if has_level || has_call || has_time { rest.score() } else { 2 * usize::from(rest.is_trace) }
}

/// Whether a cut leaves a row its level, its time and its known format.
fn is_harmless(row: &[u8], own: Signs, start: usize) -> bool {
    let rest = Signs::of(&row[start..]);
    let follows_stream = row[..start].ends_with(b" stdout ") || row[..start].ends_with(b" stderr ");
    (!own.is_known || rest.has_whole_header() || row[start..].starts_with(b"   ") || follows_stream)
        && (own.level.is_none() || own.level == rest.level)
        && first_time(row, start).is_none_or(|(_, place)| place.end <= start)
}

/// The first time that begins before `start`.
fn first_time(row: &[u8], start: usize) -> Option<(LineTime, Range<usize>)> {
    let mut words = (0..start).filter(|at| *at == 0 || !row[at - 1].is_ascii_alphanumeric());
    words.find_map(|at| parse_time_prefix(&row[at..]).map(|(time, length)| (time, at..at + length)))
}

/// The values in a row's prefix, and its length, if the row may be cut. Words that no parser knows are the field
/// `prefix`.
pub(super) fn cut<'a>(row: &'a str, shapes: &BTreeSet<Vec<u8>>) -> Option<(TextFields<'a>, usize)> {
    let bytes = row.as_bytes();
    let own = Signs::of(bytes);
    let start = match usual_start(bytes, shapes) {
        Some(start) if is_harmless(bytes, own, start) => start,
        // Any text can be cut after some words, so another prefix needs more than a level after it.
        None if !own.is_known => best_start(bytes, own).filter(|(_, gain)| *gain >= MIN_GAIN)?.0,
        _ => return None,
    };

    let mut parsed = ParsedLine::default();
    formats::parse_line(bytes, &mut parsed);
    let end = if Signs::of(&bytes[start..]).is_known { start } else { row.len() };
    let mut fields = parsed_values(row, &parsed, end);

    let (time, place) = first_time(bytes, start).unzip();
    let place = place.unwrap_or_default();
    let rest = [&bytes[..place.start], &bytes[place.end..start]].join(&b' ');
    let rest = lossy_str(&rest);
    let mut others = Vec::new();
    for word in rest.split_ascii_whitespace() {
        match word.trim_matches(|sign: char| sign.is_ascii_punctuation()) {
            "" => {}
            stream @ ("stdout" | "stderr") => fields.insert("stream", Value::text(stream.to_owned())),
            // `redact` knows a secret by the sign after its name.
            _ => others.push(word),
        }
    }
    fields.insert("prefix", Value::text(others.join(" ").trim_matches([':', ';', ',', '|']).to_owned()));
    Some((TextFields { fields, time }, start))
}
