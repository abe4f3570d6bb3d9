//! Describes a failed HTTP request whose record has no message, as hosting services and proxies write them.
//!
//! The end of a key and the form of its value identify a field together, so `RequestMethod`, `cs-method` and
//! `http.request.method` need no list of their own.

use std::fmt;

use hyper::StatusCode;

use crate::base::event::{Event, Value};
use crate::base::lexer::pattern;
use crate::base::text::template::write_value;

use super::super::{clean, is_document};
use super::{leaves, truncated};

const METHODS: [&str; 9] = ["GET", "POST", "PUT", "PATCH", "DELETE", "HEAD", "OPTIONS", "CONNECT", "TRACE"];

/// The ends of the keys that may have the path or the URL, best first.
const PATH_KEYS: [&str; 11] = [
    "path",
    "pathname",
    "uristem",
    "uri",
    "url",
    "url.original",
    "url.full",
    "target",
    "request",
    "route",
    "endpoint",
];

/// Words in the key of a value that is about another hop. It counts only if the request has none of its own.
const OTHER_HOPS: [&str; 5] = ["upstream", "origin", "backend", "targetstatus", "integration"];

/// Words in the key of a path that is not the request's.
const OTHER_PATHS: [&str; 5] = ["refer", "redirect", "file", "source", "log."];

/// A request that has ended with a status from 400 on.
#[derive(Debug, PartialEq, Eq)]
pub struct FailedRequest {
    method: Option<&'static str>,
    /// It has no query, which may hold a secret.
    path: Option<String>,
    status: StatusCode,
}

/// The best value so far for one part of a request. The lowest rank is the best.
struct Best<T>(Option<(usize, T)>);

impl<T> Best<T> {
    fn offer(&mut self, rank: usize, value: T) {
        if self.0.as_ref().is_none_or(|(best, _)| rank < *best) {
            self.0 = Some((rank, value));
        }
    }

    fn into_value(self) -> Option<T> {
        self.0.map(|(_, value)| value)
    }
}

impl FailedRequest {
    /// Reads a record that has no message, a failure's status, and a method or a path.
    pub fn from_event(event: &Event<'_>) -> Option<FailedRequest> {
        let batch = event.batch;
        let row = event.row();
        let has_message = !matches!(batch.text.stored(row.message), b"" | b"-") && !is_document(batch, row);
        if has_message {
            return None;
        }

        let mut method = Best(None);
        let mut path = Best(None);
        let mut status = Best(None);
        let mut bytes = Vec::new();
        leaves::for_each(event, &mut |key, value: Value<'_>| {
            bytes.clear();
            write_value(value, &mut bytes);
            let text = clean(&bytes, true);
            let is_other_hop = OTHER_HOPS.iter().any(|hop| key.trim_end_matches("original").contains(hop));
            let hop_rank = if is_other_hop { PATH_KEYS.len() } else { 0 };

            if let Some(found) = read_status(key, &text) {
                status.offer(hop_rank + usize::from(!key.contains("status")), found);
            }
            // A request line has both: `POST /pay HTTP/1.1`.
            let (first_word, rest) = text.split_once(' ').unwrap_or((&text, ""));
            let named = METHODS.into_iter().find(|known| known.eq_ignore_ascii_case(first_word));
            if let Some(named) = named
                && ["method", "verb", "request"].iter().any(|end| key.ends_with(end))
            {
                method.offer(hop_rank, named);
            }
            if let Some(rank) = PATH_KEYS.iter().position(|end| key.ends_with(end))
                && !OTHER_PATHS.iter().any(|other| key.replace("resource", "").contains(other))
                && let Some(found) = read_path(if named.is_some() { rest } else { &text })
            {
                path.offer(hop_rank + rank, found);
            }
        });

        let status = status.into_value().filter(|status| status.as_u16() >= 400)?;
        let request = FailedRequest { method: method.into_value(), path: path.into_value(), status };
        (request.method.is_some() || request.path.is_some()).then_some(request)
    }

    /// The description with the values in its path masked: `GET /orders/<*>: HTTP 502 Bad Gateway`.
    pub fn to_mask(&self) -> String {
        FailedRequest { path: self.path.as_deref().map(pattern::mask_within_words), ..*self }.to_string()
    }
}

impl fmt::Display for FailedRequest {
    /// `POST /api/pay: HTTP 502 Bad Gateway`
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let parts = Vec::from_iter(self.method.into_iter().chain(self.path.as_deref()));
        write!(f, "{}: HTTP {}", parts.join(" "), self.status.as_u16())?;
        match self.status.canonical_reason() {
            Some(phrase) => write!(f, " {phrase}"),
            None => Ok(()),
        }
    }
}

fn read_status(key: &str, text: &str) -> Option<StatusCode> {
    if !["status", "code", "response"].iter().any(|end| key.ends_with(end)) {
        return None;
    }
    text.parse().ok().filter(|status: &StatusCode| status.as_u16() < 600)
}

/// The path in a URL, with or without its scheme and host.
fn read_path(text: &str) -> Option<String> {
    let url = text.split([' ', '?', '#', '\n']).next()?;
    let path = match url.split_once("://") {
        Some((_, address)) => address.find('/').map_or("/", |at| &address[at..]),
        None => {
            let (host, _) = url.split_once('/')?;
            // `tools/call` is no address.
            if !host.is_empty() && !host.contains(['.', ':']) {
                return None;
            }
            &url[host.len()..]
        }
    };
    Some(truncated(path))
}
