//! Web server logs: common and combined format, uvicorn, morgan, gin, Envoy, HAProxy, nginx's error log.
//!
//! * Access lines have no level.
//! * The message starts at the request; client details become fields.

use std::ops::Range;

use chrono::{DateTime, Datelike as _, NaiveDate, NaiveTime};

use super::message::trimmed;
use super::scanner::{LineScanner, word_end};
use super::{FieldValue, LineTime};
use crate::base::event::Nanos;
use crate::base::lexer::key_value::{closing_quote, quoted_value, unquoted_value};
use crate::base::lexer::timestamp::{self, ParsedTime, TimeFormat};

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
    if let Some((stamp, frontend)) = haproxy(f, 0..first) {
        f.set_time(stamp);
        return f.done("access", frontend);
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

/// Extracts the fields of HAProxy's `option httplog` and `httpslog`, whose first word is `address`. Returns the time of the
/// request and the offset of the frontend. See section 8.2.3 of HAProxy's configuration manual:
///
/// `10.0.1.2:33317 [06/Feb/2009:12:14:14.655] in static/srv1 10/0/30/69/109 200 2750 - - ---- 1/1/1/1/0 0/0 {a} "GET / HTTP/1.1"`
fn haproxy(f: &mut LineScanner, address: Range<usize>) -> Option<(ParsedTime, usize)> {
    if !f.starts(address.end, b" [") {
        return None;
    }
    let line = f.line;
    let colon = address.start + memchr::memrchr(b':', &line[address.clone()])?;
    let stamp = timestamp::parse_at(line, address.end + 2).filter(|stamp| f.starts(stamp.end, b"] "))?;

    let mut end = stamp.end + 1;
    let [frontend, server, timers, status, bytes, _, _, termination, connections, queues] =
        std::array::from_fn(|_| {
            let start = f.skip(end);
            end = word_end(line, start);
            start..end
        });
    let slash = server.start + memchr::memchr(b'/', &line[server.clone()])?;
    let numbers = [(&timers, 5), (&status, 1), (&bytes, 1), (&connections, 5), (&queues, 2)];
    if numbers.iter().any(|(word, count)| count_numbers(&line[(*word).clone()]) != Some(*count)) {
        return None;
    }

    // Captured headers have their quotes encoded. The length limit of a log line may have cut the request.
    if let Some(quote) = f.find(queues.end, b'"', usize::MAX) {
        request(f, quote + 1..f.find(quote + 1, b'"', usize::MAX).unwrap_or(line.len()));
    }
    // A status of -1 means that no response was sent. With `option logasap`, a sum so far starts with `+`.
    let without_plus =
        |number: Range<usize>| number.start + usize::from(line[number.start] == b'+')..number.end;
    let total_time = timers.start + memchr::memrchr(b'/', &line[timers.clone()])? + 1..timers.end;
    f.add_number("http.status", status);
    f.add_number("http.bytes", without_plus(bytes));
    if line[total_time.start] != b'-' {
        duration(f, without_plus(total_time));
    }
    // An IPv6 address has no brackets. A Unix socket has its id in place of a port.
    if is_address(&line[address.start..colon]) {
        f.add_text("client.ip", address.start..colon);
        f.add_number("client.port", colon + 1..address.end);
    }
    f.add_text("haproxy.frontend", frontend.clone());
    f.add_text("haproxy.backend", server.start..slash);
    f.add_text("haproxy.server", slash + 1..server.end);
    f.add_text("haproxy.termination_state", termination);
    Some((stamp, frontend.start))
}

/// The number of integers in a word such as `10/-1/+3`; `None` if it has anything else.
fn count_numbers(word: &[u8]) -> Option<usize> {
    let mut count = 0;
    for number in word.split(|byte| *byte == b'/') {
        let digits = number.strip_prefix(b"-").or(number.strip_prefix(b"+")).unwrap_or(number);
        if digits.is_empty() || !digits.iter().all(u8::is_ascii_digit) {
            return None;
        }
        count += 1;
    }
    Some(count)
}

/// Extracts the fields of HAProxy's HTTP log from the text after a syslog header. The header has the time at which the
/// request ended, so the request's own time only completes it.
pub(super) fn after_syslog(f: &mut LineScanner, at: usize) {
    if !f.extract_fields {
        return;
    }
    let Some((request, _)) = haproxy(f, at..f.word_end(at)) else { return };

    f.out.time = match (f.out.time, request.time) {
        (None, own) => Some(own),
        (Some(LineTime::NoYear { month, day, of_day }), LineTime::Local(own)) => {
            nearest_date(month, day, own).map(|date| LineTime::Local(date + of_day)).or(f.out.time)
        }
        (header, _) => header,
    };
}

/// The start of the day with this date in the year that is nearest to `time`.
fn nearest_date(month: u8, day: u8, time: Nanos) -> Option<Nanos> {
    let year = DateTime::from_timestamp_nanos(time).year();
    let start_in = |year| {
        NaiveDate::from_ymd_opt(year, month.into(), day.into())?
            .and_time(NaiveTime::MIN)
            .and_utc()
            .timestamp_nanos_opt()
    };
    (year - 1..=year + 1).filter_map(start_in).min_by_key(|start| start.abs_diff(time))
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
