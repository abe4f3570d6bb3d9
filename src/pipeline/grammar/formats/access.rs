//! Web server logs: common and combined format, uvicorn, morgan, gin, Envoy, nginx's error log.
//!
//! * Access lines have no level.
//! * The message starts at the request; client details become fields.

use std::ops::Range;

use super::FieldValue;
use super::message::trimmed;
use super::scanner::{LineScanner, word_end};
use crate::base::lexer::key_value::{closing_quote, quoted_value, unquoted_value};
use crate::base::lexer::timestamp::{self, TimeFormat};

/// Parses `127.0.0.1 - - [22/Nov/2026:20:00:21 +0000] "POST /mcp HTTP/1.1" 200 237 "-" "agent"`, optionally prefixed
/// with a virtual host, and the shorter lines of uvicorn and morgan.
pub(super) fn line(f: &mut LineScanner) -> bool {
    let first = f.word_end(0);
    if f.at(first) != Some(b' ') {
        return false;
    }
    if f.starts(first, b" - \"") && is_address(&f.line[..first]) {
        let request = first + 3;
        if request_and_response(f, request).is_none() {
            return false;
        }
        client(f, 0..first);
        return f.done("access", request);
    }
    let Some(open) = f.find(first, b'[', 200) else { return false };
    if !f.starts(open.saturating_sub(1), b" [") {
        return false;
    }
    let words = f.line[..open].iter().filter(|c| **c == b' ').count();
    // A fourth word is a virtual host before the client, or a part of the user's name.
    let has_long_user = words > 3
        && f.starts(first, b" - ")
        && is_address(&f.line[..first])
        && !f.line[first + 2..open].windows(3).any(|bytes| bytes == b" - ");
    let client_at = if words == 4 && !has_long_user { first + 1 } else { 0 };
    let client_end = word_end(f.line, client_at);
    if !(3..=4).contains(&words) && !has_long_user
        || client_end >= open
        || !is_host(&f.line[client_at..client_end])
    {
        return false;
    }
    let Some(stamp) = timestamp::parse_at(f.line, open + 1) else { return false };
    if f.at(stamp.end) != Some(b']') || !matches!(stamp.format, TimeFormat::Month | TimeFormat::Dashes) {
        return false;
    }
    let request = f.skip(stamp.end + 1);
    if f.at(request) != Some(b'"') || request_and_response(f, request).is_none() {
        return false;
    }
    f.set_time(stamp);
    client(f, client_at..client_end);
    let user = word_end(f.line, (client_end + 1).min(open)) + 1;
    let name = trimmed(f.line, user.min(open)..open);
    if f.line[name.clone()] != b"-"[..] {
        f.add_text("user.name", name);
    }
    f.done("access", request)
}

/// Parses `"METHOD path HTTP/1.1" status bytes "referrer" "agent"` at `at`. Returns `None` on a mismatch.
fn request_and_response(f: &mut LineScanner, at: usize) -> Option<()> {
    let close = quote_end(f.line, at)?;
    let status = f.skip(close + 1);
    let digits = timestamp::count_digits(f.line, status, 4);
    if digits != 3 {
        return None;
    }
    request(f, at + 1..close);
    f.add_number("http.status", status..status + 3);
    let bytes = status + 4;
    let digits = timestamp::count_digits(f.line, bytes, 18);
    if digits == 0 && f.at(bytes) != Some(b'-') {
        return Some(()); // uvicorn: `200 OK`
    }
    f.add_number("http.bytes", bytes..bytes + digits);
    let referrer = f.skip(bytes + digits.max(1));
    let Some(referrer_end) = quote_end(f.line, referrer) else { return Some(()) };
    quoted(f, "http.referrer", referrer + 1..referrer_end);
    let agent = f.skip(referrer_end + 1);
    let Some(agent_end) = quote_end(f.line, agent) else { return Some(()) };
    quoted(f, "user_agent", agent + 1..agent_end);
    Some(())
}

/// Parses the default access log of Envoy and Istio after the timestamp: `"POST /mcp HTTP/1.1" status flags`, Istio's
/// details, then `received sent duration upstream_time "forwarded_for" "agent" …`.
pub(super) fn envoy(f: &mut LineScanner, at: usize) -> bool {
    let Some(close) = quote_end(f.line, at) else { return false };
    let line = f.line;
    let mut end = close + 1;
    let columns: [Range<usize>; 12] = std::array::from_fn(|_| {
        let start = f.skip(end);
        end = quote_end(line, start).map_or_else(|| word_end(line, start), |quote| quote + 1);
        start..end
    });
    let is_number = |column: &Range<usize>| timestamp::number(line, column.start, column.len()).is_some();
    if !is_method(&line[at + 1..word_end(line, at)]) || !is_number(&columns[0]) {
        return false;
    }
    request(f, at + 1..close);
    f.add_number("http.status", columns[0].clone());
    if let Some([_, sent, millis, _, _, agent]) =
        columns[2..].windows(6).find(|six| six[..3].iter().all(is_number))
    {
        f.add_number("http.bytes", sent.clone());
        duration(f, millis.clone());
        if let Some(quote) = quote_end(line, agent.start) {
            quoted(f, "user_agent", agent.start + 1..quote);
        }
    }
    f.done("access", at)
}

fn quoted(f: &mut LineScanner, name: &'static str, range: Range<usize>) {
    if f.line[range.clone()] != b"-"[..] && !range.is_empty() {
        let value = quoted_value(f.line, range);
        f.add_field(name, value);
    }
}

/// Returns the offset of the quote that closes the one at `at`.
fn quote_end(b: &[u8], at: usize) -> Option<usize> {
    if b.get(at) != Some(&b'"') {
        return None;
    }
    closing_quote(b, at + 1, b.len(), b'"')
}

/// `METHOD path HTTP/1.1`.
fn request(f: &mut LineScanner, range: Range<usize>) {
    let b = f.line;
    let method = range.start..word_end(b, range.start).min(range.end);
    if !is_method(&b[method.clone()]) {
        return;
    }
    let path = (method.end + 1).min(range.end);
    let path_end = word_end(b, path).min(range.end);
    f.add_text("http.method", method);
    f.add_text("http.path", path..path_end);
    if b[path_end..range.end].starts_with(b" HTTP/") {
        f.add_text("http.version", path_end + 6..range.end);
    }
}

fn is_method(word: &[u8]) -> bool {
    matches!(
        word,
        b"GET" | b"POST" | b"PUT" | b"PATCH" | b"DELETE" | b"HEAD" | b"OPTIONS" | b"CONNECT" | b"TRACE"
    )
}

/// Parses the client address and optional port.
fn client(f: &mut LineScanner, range: Range<usize>) {
    let text = &f.line[range.clone()];
    let colon = text.iter().position(|c| *c == b':').filter(|at| !text[at + 1..].contains(&b':'));
    let (ip, port) = match (text.starts_with(b"["), text.iter().position(|c| *c == b']'), colon) {
        (true, Some(close), _) => (1..close, text.len().min(close + 2)),
        (false, _, Some(colon)) => (0..colon, colon + 1),
        _ => (0..text.len(), text.len()),
    };
    f.add_text("client.ip", range.start + ip.start..range.start + ip.end);
    f.add_number("client.port", range.start + port..range.end);
}

/// Whether `word` looks like an IP address with an optional port.
fn is_address(word: &[u8]) -> bool {
    word.len() >= 3
        && word.iter().all(|c| c.is_ascii_hexdigit() || matches!(c, b'.' | b':' | b'[' | b']'))
        && word.iter().any(|c| matches!(c, b'.' | b':'))
}

fn is_host(word: &[u8]) -> bool {
    word == b"-"
        || !word.is_empty()
            && word
                .iter()
                .all(|c| c.is_ascii_alphanumeric() || matches!(c, b'.' | b':' | b'-' | b'_' | b'[' | b']'))
}

/// Extracts fields from a request inside a message: `127.0.0.1:53628 - "POST /mcp HTTP/1.1" 200 OK`.
pub(super) fn message(f: &mut LineScanner, at: usize) {
    if !f.at(at).is_some_and(|c| c.is_ascii_digit() || c == b'[') {
        return;
    }
    let end = f.word_end(at);
    if f.starts(end, b" - \"") && is_address(&f.line[at..end]) && request_and_response(f, end + 3).is_some() {
        client(f, at..end);
    }
}

/// morgan's `dev` and `tiny`: `POST /mcp 200 12.3 ms - 45`, `POST /mcp 200 237 - 1.2 ms`.
pub(super) fn morgan(f: &mut LineScanner) -> bool {
    let method = f.word_end(0);
    if !is_method(&f.line[..method]) || !matches!(f.at(method + 1), Some(b'/' | b'h' | b'*')) {
        return false;
    }
    let path = f.word_end(method + 1);
    let status = path + 1;
    if timestamp::count_digits(f.line, status, 4) != 3 || f.at(status + 3) != Some(b' ') {
        return false;
    }
    let milliseconds = f.line[status + 4..].windows(3).any(|three| three == b" ms");
    if !milliseconds && f.at(status + 4) != Some(b'-') {
        return false;
    }
    request(f, 0..path);
    f.add_number("http.status", status..status + 3);
    let first = status + 4..f.word_end(status + 4);
    if f.starts(first.end, b" ms - ") {
        duration(f, first.clone());
        let bytes = first.end + 6;
        f.add_number("http.bytes", bytes..f.word_end(bytes));
    } else if f.starts(first.end, b" - ") {
        f.add_number("http.bytes", first.clone());
        let time = first.end + 3;
        duration(f, time..f.word_end(time));
    }
    f.done("access", 0)
}

fn duration(f: &mut LineScanner, range: Range<usize>) {
    match unquoted_value(f.line, range) {
        FieldValue::Int(n) => f.add_field("http.duration_ms", FieldValue::Float(n as f64)),
        found @ FieldValue::Float(_) => f.add_field("http.duration_ms", found),
        _ => {}
    }
}

/// Parses an nginx error after the level: `12#12: *1 text, client: 10.0.0.1, …`. Returns the message offset.
pub(super) fn nginx_error(f: &mut LineScanner, at: usize) -> Option<usize> {
    let at = f.skip(at);
    let pid = timestamp::count_digits(f.line, at, 10);
    let thread = at + pid + 1;
    let digits = timestamp::count_digits(f.line, thread, 10);
    if pid == 0 || digits == 0 || f.at(thread - 1) != Some(b'#') || f.at(thread + digits) != Some(b':') {
        return None;
    }
    f.add_number("process.pid", at..at + pid);
    f.add_number("thread.id", thread..thread + digits);
    let mut message = f.skip(thread + digits + 1);
    let connection = timestamp::count_digits(f.line, message + 1, 18);
    if f.at(message) == Some(b'*') && connection > 0 {
        f.add_number("nginx.connection", message + 1..message + 1 + connection);
        message = f.skip(message + 1 + connection);
    }
    let client_at =
        f.line[message..].windows(10).position(|ten| ten == b", client: ").map(|n| message + n + 10);
    if let Some(start) = client_at {
        let end =
            f.line[start..].iter().position(|c| matches!(c, b',' | b' ')).map_or(f.line.len(), |n| start + n);
        f.add_text("client.ip", start..end);
    }
    Some(message)
}

/// Parses a gin line after its first `|`: `2026/11/22 - 19:46:55 | 200 | 1.2ms | 127.0.0.1 | POST "/mcp"`, optionally
/// prefixed with `[GIN]`.
pub(super) fn gin(f: &mut LineScanner, at: usize) -> bool {
    let start = f.skip(at);
    if timestamp::count_digits(f.line, start, 4) != 3 {
        return false;
    }
    let mut parts = [0..0, 0..0, 0..0];
    let mut at = start;
    for part in &mut parts {
        let Some(bar) = f.find(at, b'|', 120) else { return false };
        *part = trimmed(f.line, at..bar);
        at = bar + 1;
    }
    let method = f.skip(at);
    let method_end = f.word_end(method);
    let path = f.skip(method_end);
    if !is_method(&f.line[method..method_end]) {
        return false;
    }
    let [status, _, ip] = parts;
    f.add_text("http.method", method..method_end);
    let quoted = usize::from(f.at(path) == Some(b'"') && f.line.len() > path + 1 && f.line.ends_with(b"\""));
    f.add_text("http.path", path + quoted..f.line.len() - quoted);
    f.add_number("http.status", status);
    client(f, ip);
    f.done("access", start)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn bracketed_client_needs_no_port() {
        for (text, ip) in [("[2001:db8::1]", 1..12), ("[:", 0..2)] {
            let mut out = Default::default();
            client(&mut LineScanner::new(text.as_bytes(), &mut out, true), 0..text.len());
            assert_eq!(out.implied_fields, [("client.ip", FieldValue::Text(ip))]);
        }
    }
}
