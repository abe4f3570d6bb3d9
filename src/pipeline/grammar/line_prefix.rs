//! Text before a record on the same line: a gateway's server name, syslog's header, a progress bar, or indentation.
//!
//! The multiline rules see the line without it, and so do the log formats, unless it is syslog's. The raw record keeps it.

use memchr::{memchr, memmem, memrchr};

use crate::base::event::Level;
use crate::pipeline::grammar::formats::{self, LineTime};
use crate::pipeline::grammar::line_shape::{is_documented_tool_line, is_exception};

/// Maximum length of a server's name.
const MAX_NAME_BYTES: usize = 100;

/// The text before the first line of each piece of output that supergateway relays.
const SUPERGATEWAY: &[u8] = b"[supergateway] Child stderr: ";

/// Splits `- NAME: text`, as Docker's MCP gateway relays a server's output, into name and text.
#[inline]
pub fn split_server(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let rest = line.strip_prefix(b"- ")?;
    let is_name = |b: &&u8| b.is_ascii_alphanumeric() || matches!(b, b'-' | b'_' | b'.' | b'/');
    match rest.split_at(rest.iter().take(MAX_NAME_BYTES).take_while(is_name).count()) {
        ([], _) => None,
        (name, [b':', b' ', text @ ..]) => Some((name, text)),
        (name, [b':']) => Some((name, &[])),
        _ => None,
    }
}

/// Splits `Mar 28 06:21:01 HOST TAG: text`, or the same with a process id after a time with an offset, into writer and text.
#[inline(always)]
pub fn split_syslog(line: &[u8]) -> Option<(&[u8], &[u8])> {
    let start = line.first_chunk::<27>()?;
    let has_month = start[9] == b':' && start[3] == b' ' && start[0].is_ascii_uppercase();
    let has_offset =
        start[10] == b'T' && (matches!(start[19], b'+' | b'-') || matches!(start[26], b'+' | b'-'));
    if has_month || has_offset { split_writer(line, has_offset) } else { None }
}

#[inline(never)]
fn split_writer(line: &[u8], needs_pid: bool) -> Option<(&[u8], &[u8])> {
    let rest = &line["Mar 28 06:21:01".len()..];
    let rest = &rest[memchr(b' ', rest)? + 1..];
    let mut words = rest.splitn(3, |byte| *byte == b' ');
    let (host, tag) = (words.next()?, words.next()?);
    let is_tag = tag.ends_with(if needs_pid { b"]:" } else { b":" }) && Level::parse(host).is_none();
    is_tag.then(|| (&rest[..host.len() + tag.len()], words.next().unwrap_or_default()))
}

/// Whether a line that starts with a digit starts with progress: `45%` or `3/10 `.
#[inline(always)]
pub fn starts_with_progress(line: &[u8]) -> bool {
    match line {
        [_, _, _, _, b'-', ..] => false,
        [_, b'%', ..] | [_, _, b'%', ..] | [_, _, _, b'%', ..] | [_, _, _, _, b'%', ..] => true,
        [_, b'/', total @ ..] | [_, _, b'/', total @ ..] | [_, _, _, b'/', total @ ..] => {
            total.iter().find(|b| !b.is_ascii_digit()) == Some(&b' ')
        }
        _ => false,
    }
}

/// Whether the line may have a prefix. Its first bytes rule out dates, documents and tool lines.
#[inline(always)]
pub fn may_have_prefix(line: &[u8]) -> bool {
    match line.first() {
        Some(b'0'..=b'9') => starts_with_progress(line),
        None | Some(b'{') => false,
        Some(b'[') if line.starts_with(SUPERGATEWAY) => true,
        Some(b'-' | b' ' | b'\t') => true,
        _ => !is_documented_tool_line(line) && memchr(b'\r', line).is_some(),
    }
}

/// Returns the record that follows a progress bar, which redraws itself with `\r` and never ends its line.
pub fn after_progress_bar(line: &[u8]) -> Option<&[u8]> {
    memchr::memchr(b'\r', line)?;
    let (bar, last) = line.split_at(memrchr(b'\r', line.trim_ascii_end())? + 1);
    // A carriage return inside a record must not replace its level or hide its message.
    if bar.split(|b| *b == b'\r').any(is_report) {
        return None;
    }
    // tqdm returns before it draws, so the record follows the rate.
    let after_rate = |rate: &[u8]| Some(&last[memmem::find(last, rate)? + rate.len()..]);
    [Some(last), after_rate(b"/s]"), after_rate(b"/it]")]
        .into_iter()
        .flatten()
        .map(<[u8]>::trim_ascii_start)
        .find(|text| is_report(text))
}

/// Whether the text starts with a level, an exception or a tool line.
fn is_report(text: &[u8]) -> bool {
    formats::own_level(text).is_some()
        || is_exception(text)
        || is_documented_tool_line(text)
        || [&b"Error: "[..], b"Traceback (most", b"panic: "].iter().any(|start| text.starts_with(start))
}

/// Whether a text is a record of its own, whatever precedes it: it has a date and a level, or is JSON with a level.
pub fn is_own_record(text: &[u8]) -> bool {
    let is_candidate = match text {
        [b'0'..=b'9' | b'[', ..] => {
            formats::parse_time_prefix(text).is_some_and(|(time, _)| !matches!(time, LineTime::OfDay(_)))
        }
        [b'{', b'"', .., b'}'] => true,
        _ => text.starts_with(b"time=") || text.starts_with(b"ts="),
    };
    is_candidate && formats::own_level(text).is_some()
}

/// Returns a record's first line without its prefixes.
pub fn strip(line: &[u8]) -> &[u8] {
    if !may_have_prefix(line) {
        return line;
    }
    let line = split_server(line).map_or(line, |(_, text)| text);
    let line = line.strip_prefix(SUPERGATEWAY).filter(|text| !text.trim_ascii().is_empty()).unwrap_or(line);
    let text = line.trim_ascii_start();
    let is_indented = text.len() < line.len() && is_own_record(text) && !formats::has_header(line);
    if is_indented { text } else { after_progress_bar(line).unwrap_or(line) }
}
