//! Multiline rules: decides whether a line continues the current record.
//!
//! * Only the bytes of the record and the next line count; the caller handles timing.
//! * Each line is tested once, in order, and updates the [`ContinuationState`], which is small, `Copy` and
//!   serialisable.
//! * The log formats define what a header is. They are consulted only for ambiguous lines.
//!
//! Strong continuations have a marker: indentation, `Caused by:`, a stack frame, a closing bracket. Weak continuations
//! are headerless lines immediately after a record that reports a failure, such as the second line of an error message.
//! No weak continuation follows the last stack frame, because the message has ended by then.

mod exception_message;
mod first_line;
mod json_lines;
mod markers;
mod phase;
mod prefixed;
mod runtimes;
mod text_rules;

pub use exception_message::awaits_frames;
pub use first_line::FirstLine;
pub use phase::SavedContinuation;

use serde::{Deserialize, Serialize};

use markers::{
    ends_with_open_bracket, is_ascii_art, is_database_note, is_gc_report, is_go_builtin_call, is_group_end,
    is_java_exception, is_pair, is_pem_line, is_register, is_strong_continuation, is_tool_line,
    mentions_validation_error, parse_jul_second_line, pem_line_budget, starts_record, starts_traceback,
};
use phase::Phase;
use runtimes::Runtime;
use text_rules::TextLine;

use crate::base::lexer::literals;
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::formats::python_rich;
use crate::pipeline::grammar::line_prefix::{is_own_record, may_have_prefix, split_syslog};
use crate::pipeline::grammar::line_shape::{
    indent, is_blank, is_documented_tool_line, is_exception, is_frame, is_go_function, is_goroutine,
    is_labelled, is_python_warning, is_script_line, starts_box, trim_end,
};

/// Maximum number of weak continuation lines.
const MAX_WEAK_LINES: u16 = 200;

/// Maximum lines of an exception message after its stack trace, since unrelated output may follow.
const MAX_EXCEPTION_LINES: u16 = 20;

/// The class of a record, which selects its multiline rules.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
pub enum RecordClass {
    /// A text line, with or without a header.
    #[default]
    Text,
    /// Cannot be continued: a single-line JSON object or a finished report.
    Complete,
    /// White space only, so far.
    Blank,
    /// A JSON document over several lines.
    Json,
    /// A Python traceback.
    Traceback,
    /// A Go panic and its goroutines.
    GoPanic,
    /// A Rust panic.
    RustPanic,
    /// Node's report of an uncaught exception.
    Node,
    /// Any other crash report.
    Crash,
    /// A Rich record with level and message columns.
    Rich,
    /// A record from Rich's exception handler, with text in the level column.
    RichBare,
    /// A box of box-drawing characters.
    Drawn,
    /// An ASCII-art banner.
    Banner,
    /// The first of the two lines of `java.util.logging`.
    Jul,
    /// Output of Python's `warnings`.
    Warning,
    /// A GlassFish record, from `[#|` to `|#]`.
    GlassFish,
    /// An Erlang report, from `=ERROR REPORT====` to a blank line.
    ErlangReport,
    /// A klog record with values between `=<` and ` >`.
    Klog,
    /// A record of a program that writes nothing but records. It ends at the next header or crash.
    UntilHeader,
}

/// What is known about a line besides its text.
#[derive(Clone, Copy, Debug, Default)]
pub struct Arrival {
    /// It has followed without delay, or the delay is unknown.
    pub is_immediate: bool,
    /// The recent text records of its stream all start with a time.
    pub is_in_timed_log: bool,
}

/// Multiline state of an open record.
#[derive(Clone, Copy, Default, PartialEq, Eq, Debug, Serialize, Deserialize)]
#[serde(default)]
pub struct ContinuationState {
    /// The record's class.
    pub kind: RecordClass,
    /// Saved by [`SavedContinuation`].
    #[serde(skip)]
    phase: Phase,
    /// Number of trailing blank lines.
    blanks: u16,
    /// Number of weak continuation lines.
    weak: u16,
    /// Number of lines examined after a traceback's final exception.
    texts: u16,
    /// Indentation of the first line.
    indent: u16,
    /// A bracket opened at the end of a line has not yet been closed in column 0.
    opener: bool,
    /// A stack frame was seen.
    pub frames: bool,
    /// The stack trace of the most recent error has been seen.
    told: bool,
    /// The latest frames follow their exception, as in Java and Node, so another exception is a new record.
    trace_ended: bool,
    /// Remaining lines allowed in a PEM block (`-----BEGIN …`).
    armour: u8,
    /// Rich: column of the level (or of the exception handler's text), in cells.
    pub column: u16,
    /// Rich: line width in cells.
    pub width: u16,
    /// Rich: where the text of the last line ends, in cells.
    last: u16,
    about: Option<FirstLine>,
    /// The runtime whose unindented lines continue a text record.
    runtime: Runtime,
    /// Hash of the request tags that Rails repeats on every line; 0 if there are none.
    tags: u16,
    /// Number of open brackets of a JSON document whose indentation does not show its end; otherwise 0.
    depth: u8,
    /// The first line has a prefix before the record.
    pub prefixed: bool,
    /// Hash of the server name that a gateway puts before every line; 0 if there is none.
    server: u16,
    /// Hash of the host and the program, if the first line is one of a syslog file; otherwise 0.
    pub syslog_writer: u16,
}

impl ContinuationState {
    /// Whether no further line can join the record.
    pub fn is_complete(&self) -> bool {
        self.kind == RecordClass::Complete
    }

    /// Whether the rules need all of the next line unescaped, rather than only its start and end.
    pub fn reads_whole_lines(&self) -> bool {
        matches!(self.kind, RecordClass::Json | RecordClass::ErlangReport)
    }

    /// Whether even a single line needs the multiline parser, which removes prefixes and Rich's columns.
    pub fn needs_unwrapping(&self) -> bool {
        self.prefixed || matches!(self.kind, RecordClass::Rich | RecordClass::RichBare)
    }

    /// Whether the record is crash output, whose level defaults to ERROR.
    pub fn is_crash(&self) -> bool {
        match self.kind {
            RecordClass::Traceback | RecordClass::GoPanic | RecordClass::RustPanic | RecordClass::Crash => {
                true
            }
            RecordClass::Node => matches!(self.phase, Phase::AfterCaret | Phase::Ended),
            _ => self.frames,
        }
    }

    /// The same, or the record starts like Node's report. The caret that proves it comes later.
    pub fn may_be_crash(&self) -> bool {
        self.is_crash() || self.kind == RecordClass::Node
    }

    /// Whether the record definitely ends before a line that starts with a digit or brace (a possible header) or, if
    /// `call` is set, before a tool call line.
    pub fn ends_before(&self, call: bool) -> bool {
        match self.kind {
            RecordClass::Complete => true,
            RecordClass::Text => !self.frames && self.armour == 0 && (call || self.about.is_none()),
            _ => false,
        }
    }

    /// Returns whether `line` continues this record and, if so, updates the state.
    /// `first_line` parses the record's first line.
    #[inline(always)]
    pub fn joins(
        &mut self,
        line: &[u8],
        arrival: Arrival,
        mut first_line: impl FnMut() -> FirstLine,
    ) -> bool {
        if self.syslog_writer != 0
            && let Some((writer, text)) = split_syslog(line)
        {
            return self.joins_in_syslog(writer, text, &mut first_line);
        }
        // Most lines start with a date, and follow a record of one line.
        let is_dated = matches!(line.first(), Some(b'1'..=b'9')) && !may_have_prefix(line);
        if is_dated && self.server == 0 && self.depth == 0 && self.ends_before(false) {
            return false;
        }
        self.joins_by_rules(line, arrival, &mut first_line)
    }

    fn joins_by_rules(
        &mut self,
        line: &[u8],
        arrival: Arrival,
        first_line: &mut dyn FnMut() -> FirstLine,
    ) -> bool {
        if self.kind == RecordClass::Complete || self.kind == RecordClass::Node && self.phase == Phase::Ended
        {
            return false;
        }
        let mut line = line;
        if self.server != 0 || may_have_prefix(line) {
            let Some(text) = self.strip_prefix(line, first_line) else { return false };
            line = text;
        }
        let Some(&first) =
            line.first().filter(|first| !matches!(first, b' ' | b'\t' | b'\r') || !is_blank(line))
        else {
            self.blanks = self.blanks.saturating_add(1);
            return true;
        };
        if self.kind == RecordClass::Blank {
            return self.follow_blank(line);
        }
        if self.armour > 0 && is_pem_line(line) {
            self.armour = if line.trim_ascii_start().starts_with(b"-----") { 0 } else { self.armour - 1 };
            return true;
        }
        let is_delimited =
            matches!(self.kind, RecordClass::GlassFish | RecordClass::ErlangReport | RecordClass::Klog);
        let joins = match first {
            _ if self.depth > 0 => self.joins_json(line),
            _ if is_delimited => self.joins_delimited(line),
            _ if !matches!(self.kind, RecordClass::Text | RecordClass::Json) && is_own_record(line) => false,
            _ if self.kind == RecordClass::UntilHeader => is_bare_text(line),
            b' ' | b'\t' => self.joins_indented(line, first_line),
            b'}' | b')' | b']' => self.joins_closing_bracket(line),
            _ if self.trace_ended && starts_error(line) => false,
            _ => self.joins_unindented(line, arrival, first_line),
        };
        if joins {
            let rest = line.trim_ascii_start();
            let ends_trace =
                || is_frame(rest) && !rest.starts_with(b"File ") && self.kind != RecordClass::Traceback;
            self.trace_ended =
                matches!(first, b' ' | b'\t' | b'}' | b')' | b']') && (self.trace_ended || ends_trace());
            self.armour = pem_line_budget(line);
            self.blanks = 0;
            if self.kind == RecordClass::Json {
                self.phase = Phase::SecondLine;
            }
            self.last = if self.width > 0 { python_rich::cells(trim_end(line)) as u16 } else { 0 };
        }
        joins
    }

    fn about(&mut self, about: &mut dyn FnMut() -> FirstLine) -> FirstLine {
        *self.about.get_or_insert_with(about)
    }

    fn joins_indented(&mut self, line: &[u8], first_line: &mut dyn FnMut() -> FirstLine) -> bool {
        let n = indent(line);
        let rest = &line[n..];
        if matches!(self.kind, RecordClass::Rich | RecordClass::RichBare) {
            let column = usize::from(self.column);
            let is_text = || python_rich::parse_header(line).is_none_or(|head| head.level.is_none());
            let is_bare = self.kind == RecordClass::RichBare;
            return n > column || n == column && is_bare && is_text() && !self.is_bare_error(rest);
        }
        if n >= 8 && python_rich::parse_header(line).is_some()
            || self.is_independent(rest, first_line)
            || self.kind != RecordClass::Json && is_indented_header(line, n, rest)
        {
            return false;
        }
        // Without a chaining line, an exception group after a finished traceback is a separate crash.
        if self.kind == RecordClass::Traceback
            && self.phase == Phase::ExceptionMessage
            && n == 2
            && rest.starts_with(b"+")
            && starts_traceback(rest)
        {
            return false;
        }
        match self.kind {
            RecordClass::Traceback
            | RecordClass::GoPanic
            | RecordClass::RustPanic
            | RecordClass::Node
            | RecordClass::Json
            | RecordClass::Crash => {
                self.frames |= is_frame(rest);
                self.told |= (is_frame(rest) || rest.starts_with(b"thrown in "))
                    && self.kind != RecordClass::Traceback;
                if self.kind == RecordClass::Traceback && is_group_end(rest) {
                    self.phase = Phase::ExceptionMessage;
                }
                if self.kind == RecordClass::Node && trim_end(rest).iter().all(|b| *b == b'^') {
                    self.phase = Phase::AfterCaret;
                }
                return true;
            }
            RecordClass::Drawn | RecordClass::Banner => return true,
            RecordClass::Warning => {
                self.phase = Phase::SecondLine;
                return true;
            }
            _ => {}
        }
        if is_frame(rest) {
            let starts_crash = n == 2 && rest.starts_with(b"File \"");
            if starts_crash && !self.frames && !self.about(first_line).may_have_trace() {
                return false;
            }
            (self.frames, self.told) = (true, true);
            return true;
        }
        if starts_traceback(rest) && !self.about(first_line).may_have_trace() {
            return false;
        }
        if n <= usize::from(self.indent) && !self.opener {
            return false;
        }
        self.opener |= ends_with_open_bracket(line);
        self.texts = self.texts.saturating_add(1);
        true
    }

    /// FastMCP's bare ToolError report. It starts a new record if its first word would have fitted on the previous
    /// line.
    fn is_bare_error(&self, rest: &[u8]) -> bool {
        let text = trim_end(rest);
        let has_whole_name = text.ends_with(b"'") || memchr::memmem::find(text, b"':").is_some();
        python_rich::starts_bare_error(text) && has_whole_name && self.last + 6 <= self.width
    }

    fn joins_closing_bracket(&mut self, line: &[u8]) -> bool {
        match self.kind {
            RecordClass::Json => {
                self.kind = RecordClass::Complete;
                true
            }
            RecordClass::Node | RecordClass::Crash => true,
            RecordClass::Rich | RecordClass::RichBare | RecordClass::Drawn => false,
            _ if self.opener => {
                self.opener = ends_with_open_bracket(line);
                true
            }
            _ => self.frames && trim_end(line).len() <= 3,
        }
    }

    fn joins_unindented(
        &mut self,
        line: &[u8],
        arrival: Arrival,
        first_line: &mut dyn FnMut() -> FirstLine,
    ) -> bool {
        let first = line[0];
        let immediate = arrival.is_immediate;
        match self.kind {
            RecordClass::Text => self.joins_text(TextLine { text: line, arrival, first_line }),
            RecordClass::Traceback => self.joins_traceback(line, immediate, first_line),
            RecordClass::Drawn => starts_box(line),
            RecordClass::Banner => is_ascii_art(line) && !formats::has_header(line),
            RecordClass::Json if first == b'"' && self.phase == Phase::Start => {
                self.depth = 1;
                self.joins_json(line)
            }
            // An unindented document continues with members and elements.
            RecordClass::Json => matches!(first, b'"' | b'{' | b'['),
            RecordClass::Jul => {
                let Some((level, message)) = parse_jul_second_line(line) else { return false };
                self.kind = RecordClass::Text;
                self.about = Some(FirstLine::new(true, Some(level), message));
                true
            }
            RecordClass::Warning => {
                if is_exception(line) && self.phase == Phase::SecondLine {
                    return true;
                }
                self.phase == Phase::Start && immediate && self.joins_weakly(line, true)
            }
            RecordClass::GoPanic => {
                if is_goroutine(line) {
                    self.frames = true;
                    return true;
                }
                if line.starts_with(b"[signal ")
                    || line.starts_with(b"exit status ")
                    || line.starts_with(b"goroutine ")
                    || self.frames && (is_go_function(line) || is_go_builtin_call(line) || is_register(line))
                {
                    return true;
                }
                !self.frames && immediate && self.joins_weakly(line, true)
            }
            RecordClass::RustPanic => {
                if line.starts_with(b"note: ") || line.starts_with(b"stack backtrace:") {
                    (self.frames, self.told) = (true, true);
                    return true;
                }
                // The panic message is on the next line.
                immediate && self.blanks == 0 && self.weak == 0 && self.joins_weakly(line, true)
            }
            RecordClass::Node => {
                if self.phase == Phase::Start {
                    self.phase = Phase::SecondLine;
                    // No source line starts with a time.
                    return formats::parse_time_prefix(line.strip_prefix(b"[").unwrap_or(line)).is_none();
                }
                if line.starts_with(b"Node.js v") {
                    self.phase = Phase::Ended;
                    return true;
                }
                if trim_end(line).iter().all(|b| *b == b'^') {
                    self.phase = Phase::AfterCaret;
                    return true;
                }
                if is_strong_continuation(line) {
                    return true;
                }
                // Node prints no caret below minified code. Without one, a JSON line is a record, not a thrown value.
                let is_json = self.phase != Phase::AfterCaret && line.starts_with(b"{\"");
                immediate && !self.told && !is_json && !is_tool_line(line) && !formats::has_header(line)
            }
            RecordClass::Crash => {
                if is_strong_continuation(line) || is_exception(line) {
                    self.told = false;
                    self.frames |= starts_traceback(line);
                    if starts_traceback(line) {
                        self.kind = RecordClass::Traceback;
                        self.phase = Phase::Start;
                    }
                    return true;
                }
                immediate && self.joins_weakly(line, true)
            }
            _ => false,
        }
    }

    fn joins_traceback(
        &mut self,
        line: &[u8],
        immediate: bool,
        read_first_line: &mut dyn FnMut() -> FirstLine,
    ) -> bool {
        if line.starts_with(b"During handling of the above exception")
            || line.starts_with(b"The above exception was the direct cause")
        {
            self.phase = Phase::Chained;
            return true;
        }
        if starts_traceback(line) {
            // Without a chaining line, a second traceback is a separate crash.
            let is_chained = self.phase == Phase::Chained;
            self.phase = Phase::Start;
            return is_chained;
        }
        let mut first_line = self.about(read_first_line);
        if self.phase == Phase::Start {
            if line.starts_with(b"> File ") || starts_box(line) {
                if line.starts_with("╰".as_bytes()) {
                    self.width = python_rich::cells(trim_end(line)) as u16;
                }
                return true;
            }
            if is_exception(line) || !formats::has_header(line) {
                self.phase = Phase::ExceptionMessage;
                first_line.validation |= mentions_validation_error(line);
                self.about = Some(first_line);
                return true;
            }
            return false;
        }
        if is_exception(line) || line.starts_with(b"Error: ") {
            return false;
        }
        // Rich wraps the exception message at the width of its box.
        let word = line.split(|b| *b == b' ').next().unwrap_or(line);
        let is_wrapped =
            self.width > 0 && usize::from(self.last) + python_rich::cells(word) >= usize::from(self.width);
        // If records have headers, a headerless line is part of the exception message.
        let is_text = (is_wrapped || first_line.headed || first_line.validation && !line.contains(&b' '))
            && self.texts < MAX_EXCEPTION_LINES;
        self.texts += 1;
        immediate
            && (is_database_note(line) && self.blanks <= 1
                || self.blanks == 0 && is_text && self.joins_weakly(line, true))
    }

    fn joins_weakly(&mut self, line: &[u8], has_header: bool) -> bool {
        if self.told
            || self.weak >= MAX_WEAK_LINES
            || matches!(line[0], b'0'..=b'9' | b'{' | b'[' | b'<')
            || is_tool_line(line)
            || !has_header && is_labelled(line)
            || starts_record(line)
            || is_pair(line)
            || formats::has_header(line)
        {
            return false;
        }
        self.weak += 1;
        true
    }
}

/// Short Rust log headers are indented by one or two spaces.
fn is_indented_header(line: &[u8], n: usize, rest: &[u8]) -> bool {
    let is_candidate = match rest {
        [b'0'..=b'9', b'0'..=b'9', ..] => n <= 4,
        [b'T' | b'D' | b'I' | b'W' | b'E' | b'F', b'A'..=b'Z', ..] => n <= 2,
        _ => false,
    };
    is_candidate && (formats::has_header(line) || formats::has_header(rest))
}

fn starts_error(line: &[u8]) -> bool {
    is_exception(line) || is_java_exception(line) || starts_traceback(line) || line.starts_with(b"Error: ")
}

/// Whether a line has no header and no time, and starts no report of its own.
pub(super) fn is_bare_text(line: &[u8]) -> bool {
    ContinuationState::begin(line).kind == RecordClass::Text
        && !formats::has_header(line)
        && !is_own_record(line)
        && formats::parse_time_prefix(line).is_none()
        && !(is_tool_line(line) || is_exception(line) || is_java_exception(line))
}

/// Classifies a record by its first line.
impl ContinuationState {
    /// Creates the state for a record that starts with `line`.
    pub fn begin(line: &[u8]) -> ContinuationState {
        if may_have_prefix(line) {
            ContinuationState::begin_prefixed(line)
        } else if let Some((writer, text)) = split_syslog(line) {
            ContinuationState::begin_in_syslog(writer, text)
        } else {
            ContinuationState::begin_bare(line)
        }
    }

    fn begin_bare(line: &[u8]) -> ContinuationState {
        let mut state = ContinuationState::new(RecordClass::Text);
        state.kind = state.classify(line);
        state.armour = pem_line_budget(line);
        state
    }

    /// Blank lines belong to the banner or crash report that follows them.
    fn follow_blank(&mut self, line: &[u8]) -> bool {
        let next = ContinuationState::begin(line);
        let joins = !next.prefixed
            && matches!(
                next.kind,
                RecordClass::Drawn
                    | RecordClass::Banner
                    | RecordClass::Traceback
                    | RecordClass::GoPanic
                    | RecordClass::RustPanic
                    | RecordClass::Crash
            );
        if joins {
            *self = next;
        }
        joins
    }

    /// Creates the initial state for a record of class `kind`.
    pub fn new(kind: RecordClass) -> ContinuationState {
        ContinuationState { kind, ..ContinuationState::default() }
    }

    /// The state of a record that no line can continue.
    pub fn complete() -> ContinuationState {
        ContinuationState::new(RecordClass::Complete)
    }

    /// Notes that the first line is part of a stack trace.
    fn with_frames(&mut self, kind: RecordClass) -> RecordClass {
        self.frames = true;
        kind
    }

    fn classify(&mut self, line: &[u8]) -> RecordClass {
        let Some(&first) = line.first() else { return RecordClass::Blank };
        match first {
            b'{' | b'[' => {
                let end = trim_end(line);
                if first == b'{' && end.last() == Some(&b'}') && end.len() > 1 {
                    return RecordClass::Complete;
                }
                if end.len() == 1 {
                    self.opener = true;
                    return RecordClass::Json;
                }
                if first == b'{'
                    && let Some(depth) = json_lines::opening_depth(end)
                {
                    (self.depth, self.opener) = (depth, json_lines::expects_value(end));
                    return RecordClass::Json;
                }
                if first == b'['
                    && let Some(head) = python_rich::parse_header(line)
                {
                    return self.start_rich(&head, line);
                }
            }
            b' ' | b'\t' => {
                if is_blank(line) {
                    return RecordClass::Blank;
                }
                self.indent = indent(line).min(usize::from(u16::MAX)) as u16;
                let rest = &line[usize::from(self.indent)..];
                if let Some(head) = python_rich::parse_header(line) {
                    return self.start_rich(&head, line);
                }
                if starts_traceback(rest) || is_frame(rest) && rest.starts_with(b"File ") {
                    return self.with_frames(RecordClass::Traceback);
                }
                if starts_box(rest) {
                    return RecordClass::Drawn;
                }
                if is_ascii_art(rest) {
                    return RecordClass::Banner;
                }
            }
            b'2' if is_gc_report(line) => return RecordClass::UntilHeader,
            b'T' | 0xE2 if starts_traceback(line) => return self.with_frames(RecordClass::Traceback),
            b'T' if line.starts_with(b"Task exception was never retrieved") => return RecordClass::Crash,
            b't' if is_documented_tool_line(line) => {
                self.opener = ends_with_open_bracket(line);
                return RecordClass::Text;
            }
            b'p' if line.starts_with(b"panic: ") => return RecordClass::GoPanic,
            b'f' if line.starts_with(b"fatal error: ") => return RecordClass::GoPanic,
            b'S' if line.starts_with(b"SIG") && literals::find(line, b": ").is_some_and(|at| at < 12) => {
                return RecordClass::GoPanic;
            }
            b'g' if is_goroutine(line) => return self.with_frames(RecordClass::GoPanic),
            b't' if line.starts_with(b"thread '") && literals::find(line, b" panicked at ").is_some() => {
                return RecordClass::RustPanic;
            }
            b'/' | b'<' | b'n' | b'e' | b'A'..=b'Z' if is_script_line(trim_end(line)) => {
                return RecordClass::Node;
            }
            b'f' if line.starts_with(b"file:") && is_script_line(trim_end(line)) => return RecordClass::Node,
            b'E' | b'U' | b'F' | b'u' | b't' | b'm' | b'f' | b'#' | b'P' if is_crash_line(line) => {
                return RecordClass::Crash;
            }
            0xE2 if starts_box(line) => return RecordClass::Drawn,
            _ => {}
        }
        if !first.is_ascii_digit() && is_python_warning(line) {
            return RecordClass::Warning;
        }
        if first.is_ascii_uppercase() && formats::is_jul_first(line) {
            return RecordClass::Jul;
        }
        self.opener = ends_with_open_bracket(line);
        if first.is_ascii_digit() {
            RecordClass::Text
        } else {
            self.classify_runtime(trim_end(line), line.ends_with(b"  "))
        }
    }

    fn start_rich(&mut self, header: &python_rich::RichHeader, line: &[u8]) -> RecordClass {
        self.column = header.column;
        self.width = python_rich::cells(line) as u16;
        self.last = python_rich::cells(trim_end(line)) as u16;
        if header.level.is_some() { RecordClass::Rich } else { RecordClass::RichBare }
    }
}

/// Whether the line starts a crash report that has no dedicated class.
fn is_crash_line(line: &[u8]) -> bool {
    const PREFIXES: [&[u8]; 17] = [
        b"Exception in thread ",
        b"Exception ignored in",
        b"Exception caught by ",
        b"Unhandled exception",
        b"Unhandled Exception",
        b"Unhandled rejection",
        b"Unhandled promise rejection",
        b"Uncaught ",
        b"uncaught exception",
        b"Fatal Python error: ",
        b"FATAL ERROR: ",
        b"fatal runtime error: ",
        b"terminate called after throwing",
        b"memory allocation of ",
        b"PHP Fatal error: ",
        b"Fatal error: ",
        b"# A fatal error has been detected",
    ];
    // Hot path: the first two letters rule out almost every line.
    line.len() > 1
        && PREFIXES.iter().any(|start| start[..2] == line[..2] && line.starts_with(start))
        // PHP prints a stack trace only for uncaught exceptions.
        && (!line.starts_with(b"PHP Fatal error: ") || literals::find(line, b"Uncaught ").is_some())
}
