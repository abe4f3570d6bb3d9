//! Reads the requests in a server's own access log, which is the only evidence of its clients if it has no relay.
//!
//! * A status of 429 or from 500 on is a failure. A 2xx shows no outcome, because a tool's error has it too.
//! * A 404 is a failure unless a new handshake follows it, or it is part of a search for the endpoint, as by mcpp's probes. One
//!   that directly follows a handshake always is: the server does not know the session that it has just opened.
//! * Other refusals are normal: 401 before a sign-in, 405 for a stream, and 400 for a probe without a session.

use std::sync::LazyLock;

use memchr::memmem::Finder;
use regex::bytes::Regex;
use serde::{Deserialize, Serialize};

use super::merge::Merge;
use crate::base::event::{Batch, MINUTE, Nanos};

static POST: LazyLock<Finder<'static>> = LazyLock::new(|| Finder::new(b"POST"));

/// The paths of a server's MCP endpoint.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Endpoint {
    /// It ends with `/mcp`.
    Plain,
    /// It ends with `/mcp/`.
    Slashed,
    /// That of the old SSE transport, which answers every message with 202.
    Messages,
}

impl Endpoint {
    fn of(target: &[u8]) -> Option<Endpoint> {
        let (path, query) = target.split_at(memchr::memchr(b'?', target).unwrap_or(target.len()));
        match path {
            [.., b'/', b'm', b'c', b'p'] => Some(Endpoint::Plain),
            [.., b'/', b'm', b'c', b'p', b'/'] => Some(Endpoint::Slashed),
            _ => (path.starts_with(b"/message") && query.starts_with(b"?session"))
                .then_some(Endpoint::Messages),
        }
    }
}

/// A `POST` request in an access log.
#[derive(Clone, Copy, Debug)]
pub struct PostRequest<'a> {
    /// The text before the method.
    pub(super) head: &'a [u8],
    pub(super) status: u16,
    endpoint: Option<Endpoint>,
}

impl PostRequest<'_> {
    /// Whether a batch may have any.
    pub fn may_be_in(batch: &Batch) -> bool {
        POST.find(batch.text.buf()).or_else(|| POST.find(&batch.text.side)).is_some()
    }

    /// Reads a request line, or the fields of a JSON or logfmt record about the MCP endpoint.
    pub fn parse(line: &[u8]) -> Option<PostRequest<'_>> {
        static FIELDS: LazyLock<[Regex; 2]> = LazyLock::new(|| {
            [
                r#"(?-u)["=](/(?:[\w.-]+/)*mcp/?)[\s"?\\]"#,
                r#"(?i-u)\bstatus(?:_?code)?\\?"?\s*[:=]\s*\\?"?(\d{3})\b"#,
            ]
            .map(|pattern| Regex::new(pattern).expect("the pattern is valid"))
        });
        let to_status = |word: &[u8]| str::from_utf8(word).ok()?.parse().ok().filter(|_| word.len() == 3);

        let (head, request) = line.split_at(POST.find(line)?);
        if let Some(rest) = request.strip_prefix(b"POST ").filter(|rest| rest.starts_with(b"/")) {
            let mut words = rest.split(|byte| *byte == b' ');
            let endpoint = Endpoint::of(words.next()?);
            return Some(PostRequest { head, status: words.take(2).find_map(to_status)?, endpoint });
        }

        let [path, status] = &*FIELDS;
        memchr::memmem::find(line, b"/mcp")?;
        let endpoint = Endpoint::of(path.captures(line)?.get(1)?.as_bytes());
        Some(PostRequest { head, status: to_status(status.captures(line)?.get(1)?.as_bytes())?, endpoint })
    }
}

/// The requests to the MCP endpoint in one window.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default)]
pub struct AccessCounts {
    /// Those with a 2xx, and among them the notifications that end handshakes.
    answered: u64,
    handshakes: u64,
    /// Those with a refusal that is normal.
    refused: u64,
    /// Those with 404, without and with a slash at the path's end.
    not_found: u64,
    not_found_slashed: u64,
    /// Those with 404 that directly follow a handshake.
    after_handshake: u64,
    /// Whether the first request has 404, and whether the last ends a handshake.
    starts_not_found: bool,
    ends_with_handshake: bool,
    /// Those with 429 or from 500 on.
    failed: u64,
    /// The time of the first of these two kinds, and the time and status of the latest.
    first_failure: Option<Nanos>,
    latest_failure: Option<(Nanos, u16)>,
}

impl AccessCounts {
    /// The counts of one request.
    pub fn of(request: PostRequest<'_>, time: Nanos) -> AccessCounts {
        let none = AccessCounts::default();
        let failure =
            AccessCounts { first_failure: Some(time), latest_failure: Some((time, request.status)), ..none };
        match (request.endpoint, request.status) {
            (None, _) | (_, ..200 | 300..400 | 600..) => none,
            (Some(Endpoint::Plain | Endpoint::Slashed), 202) => {
                AccessCounts { answered: 1, handshakes: 1, ends_with_handshake: true, ..none }
            }
            (_, 200..300) => AccessCounts { answered: 1, ..none },
            (Some(Endpoint::Slashed), 404) => {
                AccessCounts { not_found_slashed: 1, starts_not_found: true, ..failure }
            }
            (_, 404) => AccessCounts { not_found: 1, starts_not_found: true, ..failure },
            // Python's simplest server answers every POST with 501.
            (_, 429 | 500 | 502..) => AccessCounts { failed: 1, ..failure },
            _ => AccessCounts { refused: 1, ..none },
        }
    }

    /// Whether it has no request.
    pub fn is_empty(&self) -> bool {
        *self == AccessCounts::default()
    }
}

impl Merge for AccessCounts {
    fn merge(&mut self, other: AccessCounts) {
        if other.is_empty() {
            return;
        }
        self.after_handshake +=
            other.after_handshake + u64::from(self.ends_with_handshake && other.starts_not_found);
        self.starts_not_found |= self.is_empty() && other.starts_not_found;
        self.ends_with_handshake = other.ends_with_handshake;
        self.answered += other.answered;
        self.handshakes += other.handshakes;
        self.refused += other.refused;
        self.not_found += other.not_found;
        self.not_found_slashed += other.not_found_slashed;
        self.failed += other.failed;
        self.first_failure = self.first_failure.into_iter().chain(other.first_failure).min();
        self.latest_failure = self.latest_failure.max(other.latest_failure);
    }
}

/// The failed requests of a period.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct AccessFailures {
    /// Those with 404.
    pub not_found: u64,
    /// The others.
    pub failed: u64,
    /// The requests with a 2xx in the whole period, and from the window of the first failure on.
    pub answered: u64,
    /// See `answered`.
    pub answered_since: u64,
    /// Whether any request has got a refusal that is normal.
    pub has_refusals: bool,
    /// The time of the first.
    pub first: Option<Nanos>,
    /// The time and status of the latest.
    pub latest: Option<(Nanos, u16)>,
}

impl AccessFailures {
    /// Judges windows, each with its time, oldest first.
    pub fn find(windows: impl Iterator<Item = (Nanos, AccessCounts)>) -> AccessFailures {
        let mut all = AccessFailures::default();
        let mut windows = windows.peekable();
        let mut used_handshakes = 0;
        let mut last_handshake = None;
        while let Some((time, window)) = windows.next() {
            // A search tries both spellings of the path.
            let not_found = window.not_found.abs_diff(window.not_found_slashed);
            let follows_handshake =
                last_handshake.is_some_and(|last: Nanos| time.saturating_sub(last) <= MINUTE);
            let certain = not_found
                .min(window.after_handshake + u64::from(follows_handshake && window.starts_not_found));
            last_handshake = window.ends_with_handshake.then_some(time);

            let not_found = (not_found - certain).saturating_sub(window.handshakes - used_handshakes);
            let next = windows.peek().filter(|(next, _)| next.saturating_sub(time) <= MINUTE);
            used_handshakes = not_found.min(next.map_or(0, |(_, next)| next.handshakes));

            if window.failed + certain + not_found > used_handshakes {
                all.not_found += certain + not_found - used_handshakes;
                all.failed += window.failed;
                all.first = all.first.or(window.first_failure);
                all.latest = window.latest_failure;
            }
            all.answered += window.answered;
            all.answered_since += if all.first.is_some() { window.answered } else { 0 };
            all.has_refusals |= window.refused > 0;
        }
        all
    }

    /// Their number.
    pub fn count(&self) -> u64 {
        self.not_found + self.failed
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::SECOND;

    /// Lines without a pause share their window.
    fn failures(lines: &[String], pause: Nanos) -> u64 {
        let mut windows = std::collections::BTreeMap::<Nanos, AccessCounts>::new();
        for (at, line) in (0..).zip(lines) {
            let request = PostRequest::parse(line.as_bytes());
            windows
                .entry(at * pause)
                .or_default()
                .merge(request.map(|one| AccessCounts::of(one, 0)).unwrap_or_default());
        }
        AccessFailures::find(windows.into_iter()).count()
    }

    #[test]
    fn every_format_shows_the_same_failures() {
        let formats = [
            r#"INFO:     10.0.0.1:5 - "POST PATH HTTP/1.1" STATUS Text"#,
            r#"10.0.0.1 - - [10/Jan/2027:10:00:00 +0000] \"POST PATH HTTP/1.1\" STATUS 153"#,
            "POST PATH STATUS 3.1 ms",
            r#"{"req":{"method":"POST","url":"PATH"},"res":{"statusCode":STATUS},"msg":"request completed"}"#,
            "level=info method=POST path=PATH status=STATUS",
        ];
        let situations = [
            (&[("/mcp", 504), ("/v1/mcp/", 429), ("/mcp", 200)][..], 0, 2),
            (&[("/mcp", 404), ("/mcp", 404), ("/mcp", 200)], 0, 2),
            (&[("/mcp/", 404), ("/mcp/", 404)], 0, 2),
            (&[("/mcp", 404), ("/mcp", 202)], 0, 0),
            (&[("/mcp", 404), ("/mcp", 202)], 15 * SECOND, 0),
            (&[("/mcp", 404), ("/mcp", 202)], 5 * MINUTE, 1),
            (&[("/mcp", 202), ("/mcp", 404), ("/mcp", 202), ("/mcp", 404), ("/mcp", 202)], 0, 2),
            (&[("/mcp", 202), ("/mcp", 404), ("/mcp", 202), ("/mcp", 404), ("/mcp", 202)], 15 * SECOND, 2),
            (&[("/mcp", 202), ("/mcp", 200), ("/mcp", 404), ("/mcp", 202)], 15 * SECOND, 0),
            (&[("/mcp", 404), ("/mcp/", 404), ("/sse", 405)], 0, 0),
            (&[("/mcp", 401), ("/mcp", 400), ("/mcp", 405), ("/mcp", 307)], 0, 0),
            (&[("/login", 500), ("/mcp.php", 404)], 0, 0),
        ];
        for (format, (requests, pause, expected)) in
            formats.iter().flat_map(|one| situations.map(|all| (one, all)))
        {
            let line = |(path, status): &(&str, u16)| {
                format.replace("PATH", path).replace("STATUS", &status.to_string())
            };
            let lines = Vec::from_iter(requests.iter().map(line));
            assert_eq!(failures(&lines, pause), expected, "{lines:?}");
        }
    }
}
