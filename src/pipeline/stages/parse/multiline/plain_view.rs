//! Views of a line for the multiline rules and log formats: ANSI codes stripped, JSON escapes decoded if they matter.

use std::borrow::Cow;

use memchr::memchr;

use crate::base::lexer::escape::unescape_into;
use crate::base::lexer::{ansi, literals};
use crate::pipeline::grammar::line_prefix::{split_syslog, starts_with_progress};
use crate::pipeline::grammar::line_shape::is_documented_tool_line;

/// Returns the line for the multiline rules: without ANSI codes, and unescaped if escapes could affect the result.
pub(super) fn multiline_view<'a>(
    stored: &'a [u8],
    escaped: bool,
    has_ansi: bool,
    scratch: &'a mut Vec<u8>,
) -> Cow<'a, [u8]> {
    // The result must not depend on other lines in the batch.
    let has_ansi = has_ansi && (!escaped || literals::find(stored, b"\\u001").is_some());
    // Most lines are dates, documents or tool calls, for which the first bytes suffice.
    let start_suffices = || match stored.first() {
        None => true,
        Some(b'0'..=b'9') => !starts_with_progress(stored) && split_syslog(stored).is_none(),
        Some(b'{') => stored.ends_with(b"}"),
        Some(b't') => is_documented_tool_line(stored),
        _ => false,
    };
    if !has_ansi && (!escaped || start_suffices() && !may_end_with_escaped_space(stored)) {
        return Cow::Borrowed(stored);
    }
    plain_view(stored, escaped, has_ansi, scratch)
}

/// Whether the text ends with an escape that may encode trailing whitespace.
fn may_end_with_escaped_space(stored: &[u8]) -> bool {
    matches!(stored, [.., b'\\', b't' | b'r' | b'n'] | [.., b'\\', b'u', b'0', b'0', _, _])
}

/// Returns a first line for format detection: unescaped and without ANSI codes.
pub(super) fn plain_view<'a>(
    stored: &'a [u8],
    escaped: bool,
    has_ansi: bool,
    scratch: &'a mut Vec<u8>,
) -> Cow<'a, [u8]> {
    let mut text = stored;
    if escaped && memchr(b'\\', stored).is_some() {
        scratch.clear();
        unescape_into(stored, scratch);
        text = scratch;
    }
    if has_ansi { ansi::stripped(text) } else { Cow::Borrowed(text) }
}
