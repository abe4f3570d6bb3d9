//! Decides whether an unindented line continues a text record. The first of [`RULES`] that has a verdict decides; without one,
//! the line starts a record.

use super::markers::{
    ends_with_open_bracket, gives_detail, is_java_exception, is_monolog_stack, is_numbered_frame, is_pair,
    is_strong_continuation, is_tool_line, starts_traceback,
};
use super::{Arrival, ContinuationState, FirstLine, Phase, RecordClass, Runtime, is_bare_text};
use crate::base::event::Level;
use crate::pipeline::grammar::formats::has_header;
use crate::pipeline::grammar::line_shape::{is_exception, is_go_function, is_goroutine, trim_end};

/// What a rule says about a line: whether it joins, or `None` to ask the next rule.
type Verdict = Option<bool>;

/// Markers that need no look at the record's first line come first, and the weakest evidence last.
const RULES: [fn(&mut ContinuationState, &mut TextLine<'_>) -> Verdict; 10] = [
    numbered_frame,
    start_of_record,
    trace_marker,
    line_of_owned_log,
    report_of_runtime,
    exception_below_header,
    message_below_empty_header,
    go_function,
    heading_below_error,
    message_of_failure,
];

/// A line that is not blank.
pub(super) struct TextLine<'a> {
    pub text: &'a [u8],
    pub arrival: Arrival,
    /// Parses the open record's first line.
    pub first_line: &'a mut dyn FnMut() -> FirstLine,
}

impl ContinuationState {
    pub(super) fn joins_text(&mut self, mut line: TextLine<'_>) -> bool {
        RULES.iter().find_map(|rule| rule(self, &mut line)).unwrap_or(false)
    }
}

fn is_php_frame(text: &[u8]) -> bool {
    matches!(text, [b'#', b'0'..=b'9', ..])
}

/// The frames of PHP and of native code, and the end of the JSON around Monolog's.
fn numbered_frame(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    if is_monolog_stack(line.text) || is_numbered_frame(line.text, record.frames && record.blanks == 0) {
        (record.frames, record.told) = (true, true);
        return Some(true);
    }
    (record.frames && (is_php_frame(line.text) || trim_end(line.text) == b"\"}")).then_some(true)
}

/// Most records start with a date, a JSON document, a bracket, a tool's phrase, or the header of uvicorn or of Go.
fn start_of_record(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    match line.text[0] {
        b'[' if record.runtime != Runtime::Unknown && record.joins_ruby(line.text) => Some(true),
        b'0'..=b'9' | b'{' | b'[' | b'<' | b'"' | b'(' => {
            let awaits_message = record.texts == 0 && record.about.is_some_and(|first| first.empty);
            Some(awaits_message && !has_header(line.text))
        }
        _ if is_tool_line(line.text) => Some(false),
        _ if line.text.starts_with(b"INFO:     ") || line.text.starts_with(b"time=2") => Some(false),
        _ => None,
    }
}

/// `Caused by:`, `Traceback` and the like. A traceback below a harmless record is a crash of its own.
fn trace_marker(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    if !is_strong_continuation(line.text) {
        return None;
    }
    if starts_traceback(line.text) {
        if !record.frames && record.weak == 0 && !record.about(line.first_line).may_have_trace() {
            return Some(false);
        }
        (record.kind, record.phase) = (RecordClass::Traceback, Phase::Start);
    } else if is_goroutine(line.text) {
        record.kind = RecordClass::GoPanic;
    }

    record.frames |= !line.text.starts_with(b"future: <");
    record.told = line.text.starts_with(b"note: ");
    record.weak += 1;
    Some(true)
}

/// Any text, in the log of a program that writes nothing but records.
fn line_of_owned_log(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    if !record.about(line.first_line).owns_log || !is_bare_text(line.text) {
        return None;
    }
    record.kind = RecordClass::UntilHeader;
    Some(true)
}

/// The unindented reports of Ruby, Elixir and Erlang.
fn report_of_runtime(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    let first = record.about(line.first_line);
    if record.joins_ruby(line.text) || line.arrival.is_immediate && record.joins_beam(line.text, first) {
        record.opener = ends_with_open_bracket(line.text);
        return Some(true);
    }
    None
}

/// An exception's class directly below a header. Without a package, it must follow an error at once.
fn exception_below_header(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    let first = record.about(line.first_line);
    if !first.headed || record.weak > 0 {
        return None;
    }

    let joins = if line.arrival.is_immediate && first.level >= Some(Level::Error) {
        is_exception(line.text) || line.text.starts_with(b"Error: ") || is_java_exception(line.text)
    } else {
        is_exception(line.text) && line.text.contains(&b'.')
    };
    if !joins {
        return None;
    }
    record.weak += 1;
    record.frames = true;
    Some(true)
}

/// A header without a message has it in the next lines. An indented one ends at the first unindented line.
fn message_below_empty_header(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    if !record.about(line.first_line).empty {
        return None;
    }
    Some(record.texts == 0 && !is_pair(line.text) && !has_header(line.text))
}

/// A function of Go's stack. zap prints a stack, without arguments, below warnings too.
fn go_function(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    let first = record.about(line.first_line);
    let is_of_zap = first.level >= Some(Level::Warn) && !line.text.contains(&b' ');
    let may_follow = is_of_zap || first.headed && first.reports_failure();
    if !may_follow || !is_go_function(line.text) || has_header(line.text) {
        return None;
    }
    (record.frames, record.told) = (true, true);
    Some(true)
}

/// A heading such as Playwright's `Call log:`, in a log whose records start with a time.
fn heading_below_error(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    let first = record.about(line.first_line);
    let is_error = first.level >= Some(Level::Error) || first.reports_failure();
    let may_follow = is_error && line.arrival.is_immediate && line.arrival.is_in_timed_log;
    (may_follow && trim_end(line.text).ends_with(b":") && is_bare_text(line.text)).then_some(true)
}

/// The rest of a failure's message: its exception, the fields that were invalid, or text that starts no new sentence.
fn message_of_failure(record: &mut ContinuationState, line: &mut TextLine<'_>) -> Verdict {
    let first = record.about(line.first_line);
    if !first.reports_failure() {
        return None;
    }
    if is_exception(line.text) && first.caught && !first.announces && record.weak == 0 {
        return Some(false);
    }
    if is_exception(line.text) || is_php_frame(line.text) {
        record.told = false;
        return Some(true);
    }
    if first.validation && !line.text.contains(&b' ') && !has_header(line.text) {
        return Some(true);
    }

    let continues = first.announces || !line.text[0].is_ascii_uppercase() || gives_detail(line.text);
    let may_follow = line.arrival.is_immediate && record.blanks == 0 && !first.caught;
    Some(continues && may_follow && record.joins_weakly(line.text, first.headed))
}
