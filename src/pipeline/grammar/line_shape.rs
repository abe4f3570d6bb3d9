//! Heuristics that classify a single line before parsing.
//!
//! They run for every line, so each examines only a few bytes.

use std::sync::LazyLock;

use crate::base::lexer::literals::{self, LiteralSet};
use crate::base::lexer::short_text::find_outside;

/// Counts leading spaces and tabs.
pub fn indent(line: &[u8]) -> usize {
    find_outside(line, b' ', b' ', b'\t').unwrap_or(line.len())
}

/// Whether a line contains only whitespace.
pub fn is_blank(line: &[u8]) -> bool {
    line[indent(line)..].iter().all(u8::is_ascii_whitespace)
}

/// Removes trailing whitespace.
pub fn trim_end(mut line: &[u8]) -> &[u8] {
    // Rich pads each line to the width of its console.
    while let Some(rest) = line.strip_suffix(b"        ") {
        line = rest;
    }
    line.trim_ascii_end()
}

/// Whether `line` is an exception name, optionally followed by a colon and text: `ValueError: no`,
/// `java.io.UncheckedIOException: lookup failed`, `KeyboardInterrupt`.
pub fn is_exception(line: &[u8]) -> bool {
    let end = line.iter().position(|b| !is_dotted(*b)).unwrap_or(line.len());
    let (name, rest) = line.split_at(end);
    if name.is_empty() || !(rest.is_empty() || rest.starts_with(b":") || rest == b" ") {
        return false;
    }
    let last = name.rsplit(|b| *b == b'.').next().unwrap_or(name);
    const NAMES: [&[u8]; 5] =
        [b"SystemExit", b"StopIteration", b"StopAsyncIteration", b"GeneratorExit", b"ExceptionGroup"];
    const EXTENSIONS: [&[u8]; 7] =
        [b"Error", b"Exception", b"Throwable", b"Interrupt", b"Failure", b"Warning", b"Fault"];
    if !last.first().is_some_and(u8::is_ascii_uppercase) {
        return false;
    }
    // A bare `Error: text` is ordinary program output, so the suffix alone is not enough.
    NAMES.contains(&last)
        || EXTENSIONS
            .iter()
            .any(|end| last.ends_with(end) && (last.len() > end.len() || name.len() > last.len()))
}

fn is_dotted(b: u8) -> bool {
    b.is_ascii_alphanumeric() || matches!(b, b'_' | b'.' | b'$')
}

/// Whether a line is a Go function of a stack trace: `main.main()`, `net/http.(*conn).serve(0xc0, {0x1})`,
/// `created by net/http.(*Server).Serve in goroutine 1`.
pub fn is_go_function(line: &[u8]) -> bool {
    if line.starts_with(b"created by ") {
        return true;
    }
    let name = line.split(|b| *b == b'(').next().unwrap_or(line);
    let name = if name.is_empty() { line } else { name };
    if name.contains(&b' ') || name.contains(&b'"') || name.contains(&b'=') || name.len() < 3 {
        return false;
    }
    let dot = name.iter().rposition(|b| *b == b'.');
    // Exclude sentence endings and addresses.
    dot.is_some_and(|at| at > 0 && (at + 1 < name.len() || line.get(at + 1) == Some(&b'(')))
        && line.iter().all(|b| !b.is_ascii_control())
        && name[0].is_ascii_alphabetic()
        && !name.contains(&b':')
}

/// `goroutine 7 [running]:`
pub fn is_goroutine(line: &[u8]) -> bool {
    line.strip_prefix(b"goroutine ").is_some_and(|rest| {
        rest.first().is_some_and(u8::is_ascii_digit) && literals::find(rest, b" [").is_some()
    })
}

/// The first line of a Node crash report: `/srv/app/server.mjs:12`, `node:internal/process:288`,
/// `<anonymous_script>:1`.
pub fn is_script_line(line: &[u8]) -> bool {
    let Some(colon) = line.iter().rposition(|b| *b == b':') else { return false };
    let (path, number) = (&line[..colon], &line[colon + 1..]);
    if number.is_empty() || number.len() > 7 || !number.iter().all(u8::is_ascii_digit) {
        return false;
    }
    const EXTENSIONS: [&[u8]; 7] = [b".js", b".mjs", b".cjs", b".ts", b".mts", b".cts", b".tsx"];
    path.starts_with(b"node:")
        || path.starts_with(b"<anonymous")
        || path.starts_with(b"evalmachine.<")
        || path == b"[eval]"
        || ((path.starts_with(b"/") || path.starts_with(b"file://") || path.get(1) == Some(&b':'))
            && EXTENSIONS.iter().any(|end| path.ends_with(end)))
}

/// The first line of a Python warning: `/srv/app.py:38: RuntimeWarning: text`.
pub fn is_python_warning(line: &[u8]) -> bool {
    // Hot path: check for the colon and line number first.
    let Some(colon) = memchr::memchr(b':', line) else { return false };
    let rest = &line[colon + 1..];
    let digits = rest.iter().take_while(|b| b.is_ascii_digit()).count();
    if colon == 0 || digits == 0 || !rest[digits..].starts_with(b": ") {
        return false;
    }
    let category = &rest[digits + 2..];
    let end =
        category.iter().position(|b| !b.is_ascii_alphanumeric() && *b != b'.').unwrap_or(category.len());
    category[..end].ends_with(b"Warning") && category[end..].starts_with(b": ")
}

/// Whether the line starts with a box-drawing character (U+2500…U+259F).
pub fn starts_box(line: &[u8]) -> bool {
    matches!(line, [0xE2, 0x94..=0x96, ..])
}

/// Whether the text mentions an error, exception or failure.
pub fn mentions_failure(text: &[u8]) -> bool {
    // Search only the start; the rest is payload.
    let text = &text[..text.len().min(400)];
    for at in memchr::memchr3_iter(b'r', b'e', b'a', text) {
        let rest = &text[at..];
        let found = match rest[0] {
            b'r' => {
                rest.len() >= 3
                    && rest[1..3].eq_ignore_ascii_case(b"or")
                    && at >= 2
                    && text[at - 1].eq_ignore_ascii_case(&b'r')
            }
            b'e' => rest.starts_with(b"exception") || rest.starts_with(b"eption"),
            _ => {
                (rest.starts_with(b"ailed") || rest.starts_with(b"ailure"))
                    && at >= 1
                    && text[at - 1].eq_ignore_ascii_case(&b'f')
            }
        };
        if found {
            return true;
        }
    }
    literals::find(text, b"ERROR").is_some() || literals::find(text, b"FAILED").is_some()
}

/// Whether the text mentions a typical error cause, such as "not found".
pub fn mentions_error_cause(text: &[u8]) -> bool {
    const WORDS: [&[u8]; 12] = [
        b"no such",
        b"not found",
        b"annot ",
        b"ould not",
        b"nable to",
        b"nvalid",
        b"xceeded",
        b"efused",
        b"enied",
        b"imed out",
        b"imeout",
        b"nknown",
    ];
    static CAUSES: LazyLock<LiteralSet> = LazyLock::new(|| LiteralSet::new(WORDS.map(|word| (word, 1))));
    CAUSES.bits_in(&text[..text.len().min(400)]) != 0
}

/// Whether a headerless line reports an error: `Error: no such key`, `tool_error: x`.
pub fn names_error(text: &[u8]) -> bool {
    let text = &text[..text.len().min(400)];
    ["rror: ", "xception: ", "xception (0x"].iter().any(|end| literals::find(text, end.as_bytes()).is_some())
}

/// Whether a line begins with one word and a colon: `tool_error: x`, `onError: ping`.
pub fn is_labelled(line: &[u8]) -> bool {
    let end = line.iter().position(|b| !(b.is_ascii_alphanumeric() || matches!(b, b'_' | b'-' | b'.')));
    end.is_some_and(|end| end > 0 && line[end] == b':')
}

/// Whether `mcpp wrap` or `mcpp proxy` wrote the line, which may still be escaped.
#[inline]
pub fn is_call_line(line: &[u8]) -> bool {
    let has_logger = |member: &[u8]| literals::find(&line[..line.len().min(100)], member).is_some();
    line.starts_with(br#"{"time":"#) && has_logger(br#","logger":"mcpp."#)
        || line.starts_with(br#"{\"time\":"#) && has_logger(br#",\"logger\":\"mcpp."#)
}

/// Whether a line has the documented, headerless tool format: `tool_call: NAME …`, `tool_error: …`, `tool_duration: …`.
#[inline]
pub fn is_documented_tool_line(line: &[u8]) -> bool {
    line.strip_prefix(b"tool_").is_some_and(|rest| {
        rest.starts_with(b"call:") || rest.starts_with(b"duration:") || rest.starts_with(b"error:")
    })
}

/// Matches a stack frame after the indentation: `at f (file:1:2)`, `File "x", line 1`, `... 12 more`.
pub fn is_frame(rest: &[u8]) -> bool {
    match rest.first() {
        Some(b'a') => rest.starts_with(b"at ") && memchr::memchr3(b'(', b':', b'.', rest).is_some(),
        Some(b'F') => rest.starts_with(b"File \"") || rest.starts_with(b"File '"),
        Some(b'f') => rest.starts_with(b"from ") && is_ruby_frame(rest),
        // Java: `... 12 more`, `... 12 common frames omitted`.
        Some(b'.') => {
            rest.starts_with(b"... ")
                && (trim_end(rest).ends_with(b" more") || trim_end(rest).ends_with(b" frames omitted"))
        }
        _ => false,
    }
}

/// A Ruby stack frame: `lib/mill.rb:4:in 'turn'`.
pub fn is_ruby_frame(line: &[u8]) -> bool {
    line.ends_with(b"'")
        && literals::find(line, b":in ").is_some_and(|at| at > 0 && line[at - 1].is_ascii_digit())
}

/// Whether a line is indented, and has the form `at FUNCTION (PLACE)`.
pub fn is_call_frame(line: &[u8]) -> bool {
    let text = line.trim_ascii_start();
    text.len() < line.len() && text.starts_with(b"at ") && is_frame(text)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn recognises_exception_names() {
        for yes in [
            "KeyError: 'zzz'",
            "KeyboardInterrupt",
            "java.io.UncheckedIOException: lookup failed",
            "fastmcp.exceptions.ToolError: x",
            "builtins.Error: x",
            "System.InvalidOperationException: no",
        ] {
            assert!(is_exception(yes.as_bytes()), "{yes}");
        }
        for no in ["Error: x", "ERROR: x", "some text", "An Exception", "tool_error: x", "Warning: x", ""] {
            assert!(!is_exception(no.as_bytes()), "{no}");
        }
    }

    #[test]
    fn distinguishes_go_functions_from_text() {
        for yes in [
            "main.main()",
            "main.main.func10",
            "github.com/x/go-sdk/mcp.(*ServerSession).handle",
            "net/http.(*conn).serve(0xc000, {0x1, 0x2})",
            "created by main.main in goroutine 1",
            "github.com/x/mcp.handleReceive[...]",
        ] {
            assert!(is_go_function(yes.as_bytes()), "{yes}");
        }
        for no in ["done.", "a sentence. With more", "http://x.y/z", "127.0.0.1:80", "key=a.b", ""] {
            assert!(!is_go_function(no.as_bytes()), "{no}");
        }
    }

    #[test]
    fn recognises_common_failure_words() {
        for yes in ["tool failed: x", "an Error occurred", "ERROR x", "Failure", "UncheckedException"] {
            assert!(mentions_failure(yes.as_bytes()), "{yes}");
        }
        for no in ["slow query", "Invalid HTTP request received.", "", "reading terrain"] {
            assert!(!mentions_failure(no.as_bytes()), "{no}");
        }
    }

    #[test]
    fn recognises_script_lines_and_warnings() {
        assert!(is_script_line(b"/srv/server.mjs:152"));
        assert!(is_script_line(b"node:internal/process/promises:288"));
        assert!(is_script_line(b"<anonymous_script>:1"));
        assert!(!is_script_line(b"http://localhost:3000"));
        assert!(!is_script_line(b"localhost:3000"));
        assert!(is_python_warning(b"/srv/a.py:38: RuntimeWarning: x"));
        assert!(is_python_warning(b"<string>:1: DeprecationWarning: x"));
        assert!(!is_python_warning(b"2026-11-22 10:00:00 Warning: x"));
    }
}
