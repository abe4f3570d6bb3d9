//! Classifies a record by its first line.

use super::super::line_shape::{
    indent, is_blank, is_documented_tool_line, is_goroutine, is_python_warning, is_script_line, starts_box,
    trim_end,
};
use super::super::{formats, python_rich};
use super::markers::{ends_with_open_bracket, is_ascii_art, is_frame, pem_line_budget, starts_traceback};
use super::{ContinuationState, RecordClass};

impl ContinuationState {
    /// Creates the state for a record that starts with `line`.
    pub fn begin(line: &[u8]) -> ContinuationState {
        let mut state = ContinuationState::new(RecordClass::Text);
        state.kind = state.classify(line);
        state.armour = pem_line_budget(line);
        state
    }

    /// Blank lines belong to the banner or crash report that follows them.
    pub(super) fn follow_blank(&mut self, line: &[u8]) -> bool {
        let next = ContinuationState::begin(line);
        let joins = matches!(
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
        ContinuationState {
            kind,
            phase: 0,
            blanks: 0,
            weak: 0,
            texts: 0,
            indent: 0,
            opener: false,
            frames: false,
            told: false,
            armour: 0,
            column: 0,
            width: 0,
            last: 0,
            about: None,
        }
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
                    self.frames = true;
                    return RecordClass::Traceback;
                }
                if starts_box(rest) {
                    return RecordClass::Drawn;
                }
                if is_ascii_art(rest) {
                    return RecordClass::Banner;
                }
            }
            b'T' if starts_traceback(line) => {
                self.frames = true;
                return RecordClass::Traceback;
            }
            b'T' if line.starts_with(b"Task exception was never retrieved") => return RecordClass::Crash,
            b't' if is_documented_tool_line(line) => {
                self.opener = ends_with_open_bracket(line);
                return RecordClass::Text;
            }
            b'p' if line.starts_with(b"panic: ") => return RecordClass::GoPanic,
            b'f' if line.starts_with(b"fatal error: ") => return RecordClass::GoPanic,
            b'S' if line.starts_with(b"SIG")
                && memchr::memmem::find(line, b": ").is_some_and(|at| at < 12) =>
            {
                return RecordClass::GoPanic;
            }
            b'g' if is_goroutine(line) => {
                self.frames = true;
                return RecordClass::GoPanic;
            }
            b't' if line.starts_with(b"thread '")
                && memchr::memmem::find(line, b" panicked at ").is_some() =>
            {
                return RecordClass::RustPanic;
            }
            b'/' | b'<' | b'n' | b'e' | b'A'..=b'Z' if is_script_line(trim_end(line)) => {
                return RecordClass::Node;
            }
            b'f' if line.starts_with(b"file:") && is_script_line(trim_end(line)) => return RecordClass::Node,
            b'E' | b'U' | b'F' | b'u' | b't' | b'm' | b'f' | b'#' | b'P' if is_crash_line(line) => {
                return RecordClass::Crash;
            }
            0xE2 if starts_traceback(line) => {
                self.frames = true;
                return RecordClass::Traceback;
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
        RecordClass::Text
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
        && (!line.starts_with(b"PHP Fatal error: ") || memchr::memmem::find(line, b"Uncaught ").is_some())
}
