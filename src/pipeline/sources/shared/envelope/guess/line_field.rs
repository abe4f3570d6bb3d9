//! Guesses the field in which a shipper or a service has stored a server's lines: enough of its values parse as log lines.

use std::cmp::Reverse;
use std::collections::BTreeSet;

use memchr::memmem;

use super::super::sample::Sample;
use super::super::signs::{Signs, is_trace_line};
use super::{has_times, is_message, sentences_in};
use crate::base::event::Level;
use crate::pipeline::grammar::key_aliases::role;

/// Fewer values may look like lines by chance, as `ERROR: the child has failed` does.
const MIN_LINES: usize = 5;

/// The parts of a stack trace, or of a tool call, in a text without a header.
const HINTS: [&str; 6] = ["Traceback (", "    at ", "\tat ", "jsonrpc", "tools/call", "tool_call"];

/// The field whose values are most like log lines, if enough of them are. Many programs print few lines that have a header, so
/// two lesser signs count too.
pub(in super::super) fn guess(sample: &Sample) -> Option<&String> {
    let has_messages = sample.has_messages();
    let has_levels = sample.is_most(|row| row.own.level.is_some());
    let mut ranked = Vec::new();
    for name in &sample.names {
        let is_object = sample.count(|row| row.fields.get(name).is_some_and(|value| value.is_string)) == 0;
        // An object beside a message describes the row's subject, such as a request. So does a text, beside a level too.
        let is_subject = has_messages && (is_object || has_levels && !is_usual(name));
        if !is_subject && let Some(score) = score_of_lines(sample, name) {
            // An object may be a further envelope around a text.
            ranked.push((Reverse(if is_object { score } else { 4 * score }), name));
        }
    }

    let best = ranked.into_iter().min_by_key(|(score, _)| *score).map(|(_, name)| name);
    best.or_else(|| only_text(sample)).or_else(|| field_with_frames(sample))
}

fn is_usual(name: &str) -> bool {
    role(name.as_bytes()).is_some_and(is_message)
}

/// The sum of the values' scores, if enough of them are lines. Continuations count neither way.
fn score_of_lines(sample: &Sample, name: &str) -> Option<usize> {
    let found = sample.rows.iter().filter_map(|row| Some((row.own.level, Signs::of(row.value(name)?))));
    let found = Vec::from_iter(found);
    let count = |test: fn(&Signs) -> bool| found.iter().filter(|(_, signs)| test(signs)).count();
    let lines = count(Signs::is_line);
    let rows = sample.rows.len() - count(|signs| signs.is_continuation && !signs.is_line());

    let own_levels = sample.own_levels().len();
    let may_be_streams = own_levels <= 2;
    let levels = Vec::from_iter(found.iter().filter_map(|(outer, signs)| outer.zip(signs.level)));
    let is_proven = if own_levels > 0 {
        // Such rows are understood as they are, unless the texts show that their levels are only a service's.
        let has_news = levels.iter().any(|(outer, inner)| inner > outer || *inner != levels[0].1);
        count(Signs::has_whole_header) > 0
            || may_be_streams
                && (has_news && levels.len() >= MIN_LINES || count(|signs| signs.has_call) >= MIN_LINES)
    } else {
        // Any field may quote a call, and a client may even have chosen its text.
        is_usual(name) || lines >= MIN_LINES || count(|signs| signs.level.is_some() || signs.has_time) > 0
    };

    let is_contradicted = may_be_streams && !stream_levels(&levels, 1).is_empty();
    let is_enough =
        2 * lines > rows || is_contradicted && 3 * lines > rows || own_levels == 0 && 4 * lines > rows;
    (is_proven && is_enough).then(|| found.iter().map(|(_, signs)| signs.score()).sum())
}

/// The levels of envelopes that a tenth of their lines contradict, and at least `least`. Each pair has the envelope's and the line's.
/// If only the envelopes' vary, they are the real ones. No service calls a stream fatal.
pub(in super::super) fn stream_levels(pairs: &[(Level, Level)], least: usize) -> BTreeSet<Level> {
    let (mut outer, inner): (BTreeSet<_>, BTreeSet<_>) = pairs.iter().copied().unzip();
    if inner.len() == 1 && outer.len() > 1 {
        return BTreeSet::new();
    }

    outer.retain(|level| {
        let own = pairs.iter().filter(|(outer, _)| outer == level);
        let others = own.clone().filter(|(outer, inner)| outer != inner).count();
        *level != Level::Fatal && others >= least && 10 * others >= own.count()
    });
    outer
}

/// The only field of running text, if the rows have times but no levels of their own, and it has some sign of a log.
fn only_text(sample: &Sample) -> Option<&String> {
    let own_levels = sample.own_levels();
    let has_levels = own_levels.len() > usize::from(!sample.has_messages());
    if has_levels || !sample.names.iter().any(|name| has_times(sample, name)) {
        return None;
    }

    let texts = Vec::from_iter(sample.names.iter().filter(|name| sentences_in(sample, name) > 2));
    let [name] = texts[..] else { return None };
    let is_of_log = |text: &[u8]| {
        let signs = Signs::of(text);
        signs.has_time
            || signs.level > own_levels.first().copied()
            || signs.has_call
            || HINTS.iter().any(|hint| memmem::find(text, hint.as_bytes()).is_some())
    };
    sample.values(name).any(is_of_log).then_some(name)
}

/// The rows' message or other text, if it is a single stack frame in some. An application would keep its trace in one record, so
/// a shipper has cut this output into lines.
fn field_with_frames(sample: &Sample) -> Option<&String> {
    let has_messages = sample.has_messages();
    sample.names.iter().find(|name| {
        (!has_messages || is_usual(name))
            && sample.has_strings(name)
            && sample.values(name).any(is_trace_line)
            // A field that names each record's caller has nothing but frames.
            && sample.values(name).any(|text| text.first().is_some_and(u8::is_ascii_graphic))
    })
}
