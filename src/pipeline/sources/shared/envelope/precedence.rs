//! Decides whether the rows of a log are envelopes, and where they have their parts.
//!
//! * The user's names come first, then a known layout or format, and only then a [guess](super::guess).
//! * A guess is made from the rows that the grammar has not understood, and [applies](SampledForm::open) only to such rows.

use std::collections::BTreeSet;

use super::catalog::CATALOG;
use super::guess::{self, line_field};
use super::layout::Part;
use super::place::LinePlace;
use super::sample::Sample;
use super::sampled_form::SampledForm;
use super::signs::Signs;
use super::unwrapper::Unwrapper;
use super::{prefix, service_prefix};
use crate::base::event::envelope::EnvelopeFields;
use crate::base::lexer::short_text::lossy_str;

/// The most envelopes around one line.
const MAX_ENVELOPES: usize = 3;

/// One row in so many is enough to recognise an application's own log, which a folder may have by the thousand. It is a prime, so
/// that rows which take turns are all seen.
const GLANCE_STEP: usize = 13;

/// Fewer lines may start with another level than their row's by chance, as `DEBUG mode is forbidden` does.
const MIN_CONTRADICTIONS: usize = 3;

/// Where the rows have their lines; `None` if the catalog knows it, or if the rows are their own lines.
fn decide_line(sample: &Sample, named: &EnvelopeFields) -> Option<LinePlace> {
    if let Some(name) = &named.line {
        return Some(LinePlace::Field(sample.spelling(name)));
    }
    if sample.is_in_catalog(Part::Line) || sample.is_an_applications_log() {
        return None;
    }
    if service_prefix::is_skaffolds_log(sample) {
        return Some(LinePlace::AfterService);
    }
    match line_field::guess(sample) {
        Some(name) => Some(LinePlace::Field(name.clone())),
        None => prefix::guess(sample).map(|_| LinePlace::Rest {}),
    }
}

/// The field with another part, in the same order.
fn decide_field(
    sample: &Sample,
    part: Part,
    named: Option<&String>,
    guess: impl FnOnce() -> Option<String>,
) -> Option<String> {
    if let Some(name) = named {
        return Some(sample.spelling(name));
    }
    if sample.is_in_catalog(part) { None } else { guess() }
}

impl SampledForm {
    /// Returns `None` for an ordinary log.
    pub fn infer(rows: &[&[u8]], named: &EnvelopeFields) -> Option<SampledForm> {
        if *named == EnvelopeFields::default() && rows.len() > 4 * GLANCE_STEP {
            let few = Vec::from_iter(rows.iter().copied().step_by(GLANCE_STEP));
            if Sample::new(&few).has_only_whole_records() {
                return None;
            }
        }
        SampledForm::infer_nested(rows, named, MAX_ENVELOPES)
    }

    /// Looks for up to `depth` envelopes within each other.
    fn infer_nested(rows: &[&[u8]], named: &EnvelopeFields, depth: usize) -> Option<SampledForm> {
        let mut form = SampledForm::infer_outermost(&Sample::new(rows), named)?;
        if form.is_own_line() {
            return Some(form);
        }

        let mut unwrapper = Unwrapper::default();
        let mut lines = Vec::new();
        let mut levels = Vec::new();
        let mut counted = BTreeSet::new();
        for row in rows.iter().map(|row| lossy_str(row)) {
            let Some(opened) = form.open(&row, &mut unwrapper) else { continue };
            if opened.parts.has_counts() {
                counted.insert(opened.found.origin.deployment.as_deref().unwrap_or_default().to_owned());
            }
            levels.extend(opened.found.level.zip(Signs::of(opened.line().as_bytes()).level));
            lines.push(opened.line().to_owned());
        }

        // A sink has stored only the messages.
        let lines = Vec::from_iter(lines.iter().map(String::as_bytes));
        if depth > 1
            && counted.is_empty()
            && let Some(inner) = SampledForm::infer_nested(&lines, &EnvelopeFields::default(), depth - 1)
        {
            form.description += &format!("; within that line, {}", inner.describe());
            form.inner = Some(Box::new(inner));
        }
        let stream_levels = line_field::stream_levels(&levels, MIN_CONTRADICTIONS);
        Some(SampledForm { counted, stream_levels, ..form })
    }

    fn infer_outermost(sample: &Sample, named: &EnvelopeFields) -> Option<SampledForm> {
        if sample.rows.is_empty() || *named == EnvelopeFields::default() && sample.is_complete() {
            return None;
        }

        let mut lines = Vec::from_iter(decide_line(sample, named));
        let has_line = !lines.is_empty() || sample.is_in_catalog(Part::Line);
        let message = if has_line { None } else { guess::message(sample) };
        // A framed row is no line of a server, so its message stands in for one.
        if sample.listed.is_some() {
            lines.extend(message.clone().map(LinePlace::Field));
        }

        let is_envelope = !lines.is_empty() || sample.listed.is_some();
        let is_log = is_envelope || message.is_some() || sample.has_messages_or_levels();
        let time = decide_field(sample, Part::Time, named.time.as_ref(), || guess::time(sample, is_log));
        let level = decide_field(sample, Part::Level, named.level.as_ref(), || {
            if is_log || time.is_some() { guess::level(sample, &lines) } else { None }
        });
        let server = decide_field(sample, Part::Server, named.server.as_ref(), || {
            let has = |name: &&str| sample.is_most(|row| row.value(name).is_some());
            let is_unlisted = sample.listed.is_none_or(|form| form.layout.is_inferred);
            if is_envelope && is_unlisted {
                CATALOG.server_names().find(has).map(str::to_owned)
            } else {
                None
            }
        });

        let prefixes = if lines == [LinePlace::Rest {}] { prefix::guess(sample) } else { None };
        let description =
            describe(&lines, &message, [("time", &time), ("level", &level), ("server", &server)]);
        if !is_envelope {
            lines.push(LinePlace::Whole);
        }
        (is_envelope || !description.is_empty()).then(|| SampledForm {
            named: named.clone(),
            message,
            time,
            level,
            server,
            stream: guess::stream(sample),
            listed: sample.listed.map(|form| form.key().into_owned()),
            prefixes: prefixes.unwrap_or_default(),
            writer: guess::writers(sample, &lines),
            lines,
            description,
            ..SampledForm::default()
        })
    }
}

fn describe(lines: &[LinePlace], message: &Option<String>, fields: [(&str, &Option<String>); 3]) -> String {
    let line = lines.first().map(|place| format!("the line is {place}"));
    let line = line.or_else(|| Some(format!("the message is in `{}`", message.as_ref()?)));
    let others =
        fields.into_iter().filter_map(|(part, name)| Some(format!("the {part} is in `{}`", name.as_ref()?)));
    Vec::from_iter(line.into_iter().chain(others)).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The description for twelve records, in which `LINE`, `LEVEL` and `N` are replaced.
    fn decide(layout: &str) -> Option<String> {
        let record = |n: usize| {
            let level = if n.is_multiple_of(4) { "ERROR" } else { "INFO" };
            let line = format!("2026-03-10 03:00:{n:02},123 - shop - {level} - order {n} stored");
            layout.replace("LINE", &line).replace("LEVEL", level).replace("{N}", &format!("{n:02}"))
        };
        let records = Vec::from_iter((0..12).map(record));
        let sample = Vec::from_iter(records.iter().map(String::as_bytes));
        SampledForm::infer(&sample, &EnvelopeFields::default()).map(|layout| layout.description)
    }

    #[test]
    fn parts_are_found_by_their_content() {
        for (layout, expected) in [
            (r#"{"timestamp":"2026-03-10T03:00:{N}Z","message":"LINE"}"#, "the line is in `message`"),
            (
                r#"{"a":{"b":"LINE","c":17731116{N}},"app":"x"}"#,
                "the line is in `a.b`, the time is in `a.c`, the server is in `app`",
            ),
            (r#"{"level":"error","x":"LINE"}"#, "the line is in `x`"),
            (
                r#"{"msg":"stored","at":"2026-03-10T03:00:{N}Z","sv":"LEVEL"}"#,
                "the time is in `at`, the level is in `sv`",
            ),
            (r#"host=a text="LINE""#, "the line is in `text`"),
            ("node-7 stdout LINE", "the line is after a prefix"),
            ("a;b;LINE", "the line is after a prefix"),
        ] {
            assert_eq!(decide(layout).as_deref(), Some(expected), "{layout}");
        }
    }

    #[test]
    fn an_applications_own_log_is_no_envelope() {
        for layout in [
            "LINE",
            r#"{"time":17731116{N},"level":"LEVEL","msg":"stored","req":{"time":1,"msg":"a"}}"#,
            "order {N} stored",
            "\x1b[32mINFO\x1b[39m [03:00:{N}.465] (22553): \x1b[36morder stored\x1b[39m",
        ] {
            assert_eq!(decide(layout), None, "{layout}");
        }

        let lines: [&[u8]; 2] = [
            b"2026/03/10 03:00:00 Calling tool search with arguments none",
            b"2026/03/10 03:00:01 Tool search returned an error: no index",
        ];
        assert!(SampledForm::infer(&lines.repeat(3), &EnvelopeFields::default()).is_none());

        let record = |n: usize| {
            let message = if n.is_multiple_of(5) { "ERROR: the child has failed" } else { "order stored" };
            format!(r#"{{"time":1773111600,"level":"info","msg":"{message}"}}"#)
        };
        let records = Vec::from_iter((0..20).map(record));
        let sample = Vec::from_iter(records.iter().map(String::as_bytes));
        assert!(SampledForm::infer(&sample, &EnvelopeFields::default()).is_none());
    }
}
