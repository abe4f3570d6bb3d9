//! Markers that show that a line continues a record, or cannot continue one.
//!
//! Each function examines a single line; [`ContinuationState`](super::ContinuationState) interprets the result.

use memchr::memmem;

use crate::base::event::Level;
use crate::base::lexer::literals;
use crate::pipeline::grammar::line_shape::{
    is_documented_tool_line, is_goroutine, is_python_warning, starts_box, trim_end,
};
use crate::pipeline::stages::extract::phrases::begins_with_phrase;

/// Whether a line is a first frame like `0. f(int) @ 0x1f`, or a numbered line directly after another frame.
pub(super) fn is_numbered_frame(line: &[u8], follows_frame: bool) -> bool {
    if !follows_frame {
        return line.starts_with(b"0. ") && literals::find(line, b" @ 0x").is_some();
    }
    let digits = line.iter().take(3).take_while(|b| b.is_ascii_digit()).count();
    digits > 0 && line[digits..].starts_with(b". ")
}

/// Whether the line starts with a logfmt pair: `time=… level=…`.
pub(super) fn is_pair(line: &[u8]) -> bool {
    let end = line.iter().position(|b| !(b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'@')));
    end.is_some_and(|end| end > 0 && line[end] == b'=')
}

/// Whether the line starts a new record regardless of context.
pub(super) fn starts_record(line: &[u8]) -> bool {
    starts_traceback(line) || line.starts_with(b"panic: ") || starts_box(line) || is_python_warning(line)
}

/// Whether a line's label says that it explains the line before: `Reason: …`, `Further details: …`.
pub(super) fn gives_detail(line: &[u8]) -> bool {
    let Some(colon) = line.iter().take(24).position(|byte| *byte == b':') else { return false };
    let word = line[..colon].rsplit(|byte| *byte == b' ').next().unwrap_or_default();
    ["detail", "details", "reason", "cause"].iter().any(|label| word.eq_ignore_ascii_case(label.as_bytes()))
}

/// A report of the JVM's garbage collector, with the time and the uptime: `2026-01-27T16:47:30.123+0000: 9.344: [GC`.
pub(super) fn is_gc_report(line: &[u8]) -> bool {
    let Some([b':', b' ', rest @ ..]) = line.get("2026-01-27T16:47:30.123+0000".len()..) else {
        return false;
    };
    let uptime = rest.iter().take_while(|byte| byte.is_ascii_digit() || **byte == b'.').count();
    uptime > 0 && rest[uptime..].starts_with(b": [")
}

/// Also matches a traceback in a Rich box.
pub(super) fn starts_traceback(line: &[u8]) -> bool {
    line.starts_with(b"Traceback (most recent call last)")
        || starts_box(line) && literals::find(line, b" Traceback (most recent call last) ").is_some()
        || line.starts_with(b"+ Exception Group Traceback (most recent call last)")
        || line.starts_with(b"Exception Group Traceback (most recent call last)")
}

/// Whether the line continues any preceding record.
pub(super) fn is_strong_continuation(line: &[u8]) -> bool {
    match line[0] {
        b'C' => line.starts_with(b"Caused by:"),
        b'T' => starts_traceback(line) || line.starts_with(b"The above exception was"),
        b'D' => line.starts_with(b"During handling of the above exception"),
        b'S' => {
            line.starts_with(b"Suppressed:")
                || line.starts_with(b"Stack trace:")
                || line.starts_with(b"Stacktrace:")
        }
        b's' => line.starts_with(b"stack backtrace:"),
        b'E' => line.starts_with(b"Emitted 'error' event on "),
        0xE2 => starts_traceback(line),
        b'n' => line.starts_with(b"note: run with `RUST_BACKTRACE"),
        b'f' => line.starts_with(b"future: <"),
        b'g' => is_goroutine(line),
        b'W' => line.starts_with(b"Wrapped by:"),
        b'-' => line.starts_with(b"--- End of "),
        b'.' => line.starts_with(b"... ") && line.ends_with(b" more"),
        _ => false,
    }
}

/// A Go stack frame without a package: `panic({0x5f3a80?, 0x6b4d10?})`.
pub(super) fn is_go_builtin_call(line: &[u8]) -> bool {
    let name = line.iter().take_while(|b| b.is_ascii_alphanumeric() || **b == b'_').count();
    name > 0 && line.get(name) == Some(&b'(') && trim_end(line).ends_with(b")")
}

pub(super) fn is_register(line: &[u8]) -> bool {
    let end = line.iter().position(|b| *b == b' ').unwrap_or(line.len());
    end <= 6 && line[end..].trim_ascii_start().starts_with(b"0x")
}

/// Maximum lines in a PEM block. A 16384-bit key has 200.
const MAX_PEM_LINES: u8 = 250;

/// Returns the number of lines allowed to follow if the line opens a PEM block, otherwise 0.
pub(super) fn pem_line_budget(line: &[u8]) -> u8 {
    let begins = trim_end(line).ends_with(b"-----") && memmem::rfind(line, b"-----BEGIN ").is_some();
    if begins && literals::find(line, b"-----END ").is_none() { MAX_PEM_LINES } else { 0 }
}

/// Whether the line is valid inside a PEM block: base64, a header or the end marker.
pub(super) fn is_pem_line(line: &[u8]) -> bool {
    const HEADERS: [&[u8]; 5] = [b"-----END ", b"Proc-Type: ", b"DEK-Info: ", b"Version: ", b"Comment: "];
    let line = line.trim_ascii();
    line.iter().all(|b| b.is_ascii_alphanumeric() || matches!(b, b'+' | b'/' | b'='))
        || HEADERS.iter().any(|header| line.starts_with(header))
}

/// Whether the text introduces a list of per-argument validation errors.
pub(super) fn mentions_validation_error(text: &[u8]) -> bool {
    literals::find(text, b"validation error").is_some()
}

/// Whether the line is a note that PostgreSQL or SQLAlchemy appends to an exception message.
pub(super) fn is_database_note(line: &[u8]) -> bool {
    const PREFIXES: [&[u8]; 6] = [
        b"DETAIL:  ",
        b"HINT:  ",
        b"CONTEXT:  ",
        b"[SQL: ",
        b"[parameters: ",
        b"(Background on this error at: ",
    ];
    PREFIXES.iter().any(|start| line.starts_with(start))
}

/// `[stacktrace]`: the start of the stack trace that Monolog appends to a message.
pub(super) fn is_monolog_stack(line: &[u8]) -> bool {
    line.starts_with(b"[stacktrace]") || line.starts_with(b"[previous exception]")
}

/// `com.acme.UserNotFound: no such user`: a Java exception of any name, printed before its stack trace.
pub(super) fn is_java_exception(line: &[u8]) -> bool {
    let Some(colon) = literals::find(line, b": ") else { return false };
    let mut parts = line[..colon].split(|b| *b == b'.');
    let last = parts.next_back().unwrap_or_default();
    let is_name =
        |part: &[u8]| !part.is_empty() && part.iter().all(|b| b.is_ascii_alphanumeric() || *b == b'_');
    last.first().is_some_and(u8::is_ascii_uppercase)
        && is_name(last)
        && parts.clone().count() >= 2
        && parts.all(|part| is_name(part) && part[0].is_ascii_lowercase())
}

/// Whether the line ends with an opening bracket.
pub(super) fn ends_with_open_bracket(line: &[u8]) -> bool {
    matches!(trim_end(line).last(), Some(b'{' | b'[' | b'('))
}

/// `INFO: Starting service`: the second line of `java.util.logging`.
pub(super) fn parse_jul_second_line(line: &[u8]) -> Option<(Level, &[u8])> {
    let end = line.iter().position(|b| !b.is_ascii_uppercase())?;
    let level = Level::parse(&line[..end])?;
    let rest = line[end..].strip_prefix(b":")?;
    Some((level, rest.trim_ascii_start()))
}

/// Whether the line consists mostly of symbols.
pub(super) fn is_ascii_art(line: &[u8]) -> bool {
    let (mut letters, mut symbols) = (0, 0);
    for b in line {
        match b {
            b'a'..=b'z' | b'A'..=b'Z' | b'0'..=b'9' => letters += 1,
            b' ' | b'\t' => {}
            _ => symbols += 1,
        }
    }
    symbols >= 3 && symbols > letters
}

/// The last line of a Python exception group: `+------------------------------------`.
pub(super) fn is_group_end(line: &[u8]) -> bool {
    let line = trim_end(line);
    line.len() > 20 && line[0] == b'+' && line[1..].iter().all(|b| *b == b'-')
}

/// Whether a line starts with a snake-case word and a colon, or with a framework's tool call phrase. Such a line always
/// starts a new record.
pub(super) fn is_tool_line(line: &[u8]) -> bool {
    if is_documented_tool_line(line) || begins_with_phrase(line) {
        return true;
    }
    let end = line.iter().position(|b| !(b.is_ascii_alphanumeric() || *b == b'_')).unwrap_or(line.len());
    line.get(end) == Some(&b':') && line[..end].contains(&b'_')
}
