//! Derives per-entry results from Loki's responses.
//!
//! * Loki stores the valid entries of a request and rejects the rest with one error message. That message either names
//!   an exceeded limit, or lists one stream's first ten ignored entries with their times, and the total.
//! * Entries that the message identifies are rejected, or busy if rate-limited. Entries that it proves stored are
//!   stored. The rest are busy and resent immediately; Loki deduplicates them.
//! * An unrecognized message rejects the whole request, which is then split until the cause is isolated.

use std::time::Duration;

use crate::base::event::{Nanos, time};
use crate::pipeline::sinks::shared::http_client::HttpResponse;
use crate::pipeline::sinks::shared::network_sink::{Request, RequestError, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

use super::entry;
use super::limits::{LINE_TOO_LONG, TOO_LARGE, TOO_MANY, number_after, split_at_phrase};

/// Error text for a tenant whose ingestion is temporarily blocked. The status is configurable in Loki and may be 400.
const BLOCKED: &str = "ingestion blocked for user";

/// Interprets a response. `to` is the display address.
pub(super) fn interpret(
    reply: &HttpResponse,
    request: &Request,
    to: &str,
) -> Result<SinkResponse, RequestError> {
    match reply.status.as_u16() {
        200 | 204 => return Ok(SinkResponse::AllStored),
        // An operator may configure such a status for blocked tenants; nothing was stored.
        status @ 201..=299 => {
            let reason =
                format!("{to} answered {status}, which does not confirm storage: {}", reply.body_excerpt());
            return Err(RequestError::Denied { reason });
        }
        400 | 429 => {}
        _ => {
            reply.check(to)?;
            return Ok(SinkResponse::AllStored);
        }
    }
    let status = reply.status.as_u16();
    let text = String::from_utf8_lossy(&reply.body);
    if split_at_phrase(&text, BLOCKED).is_some() {
        return Err(RequestError::Denied {
            reason: format!("{to} answered {}: {}", reply.status, reply.body_excerpt()),
        });
    }
    let results = match results_from_ignored_list(&text, request, reply) {
        Some(results) => Some(results),
        None if status == 400 => results_from_limits(&text, request, reply),
        None => None,
    };
    match results {
        // Retry immediately only if this attempt made progress.
        Some(results) if results.iter().any(|result| *result != FrameResult::Busy) => {
            let rate_limited = status == 429;
            let after = if rate_limited { reply.retry_after() } else { Some(Duration::ZERO) };
            Ok(SinkResponse::Each { results, after })
        }
        _ => Err(reply
            .check(to)
            .err()
            .unwrap_or(RequestError::Retryable { reason: text.into_owned(), after: None })),
    }
}

/// An ignored entry listed in the response.
struct RejectedEntry<'a> {
    at: Nanos,
    reason: &'a str,
}

/// Reads `entry with timestamp T ignored, reason: 'R',` … `total ignored: N out of M for stream: S`.
fn results_from_ignored_list(
    text: &str,
    request: &Request,
    reply: &HttpResponse,
) -> Option<Vec<FrameResult>> {
    let mut listed = Vec::new();
    let mut unread = text;
    while let Some((_, part)) = split_at_phrase(unread, "entry with timestamp ") {
        let (at, rest) = split_at_phrase(part, " ignored, reason: '")?;
        let end = rest.find("',\n").or_else(|| rest.find("' for stream")).or_else(|| rest.rfind('\''))?;
        listed.push(RejectedEntry { at: parse_go_time(at)?, reason: &rest[..end] });
        unread = &rest[end..];
    }
    let lower = text.to_ascii_lowercase();
    let after_last = |phrase: &str| Some(&text[lower.rfind(phrase)? + phrase.len()..]);
    let (ignored, rest) = split_at_phrase(after_last("total ignored: ")?, " out of ")?;
    let ignored: usize = ignored.parse().ok()?;
    let stream_len: usize = rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?;
    let name = after_last("for stream: ")?.trim().trim_end_matches(',');
    let streams = entry::streams(request);
    let indices = match streams.iter().find(|(head, _)| entry::label_text(head) == name) {
        Some((_, indices)) => indices,
        // Loki may have added labels of its own.
        None if streams.len() == 1 => &streams[0].1,
        None => return None,
    };
    // The frame of an event without a time has none, unlike its entry.
    let times = request.iter_frames().map(|piece| entry::read(piece.body).ok().map(|entry| entry.time()));
    let times: Vec<Nanos> = times.collect::<Option<_>>()?;
    let mut results = vec![FrameResult::Busy; times.len()];
    let mut entries = indices.iter();
    let mut marked = 0;
    let mut cutoff = None;
    let count_matches = indices.len() == stream_len;
    for rejected in &listed {
        // The list is in request order, so entries between listed ones were not ignored.
        for index in entries.by_ref() {
            if times[*index] == rejected.at {
                marked += 1;
                results[*index] = classify_reason(rejected.reason, reply);
                break;
            }
            if count_matches {
                results[*index] = FrameResult::Stored;
            }
        }
        cutoff = oldest_acceptable(rejected.reason).map(|oldest| (oldest, rejected.reason)).or(cutoff);
    }
    if marked < listed.len() || marked > ignored {
        return None;
    }
    // The cutoff never decreases, so subsequent entries older than it were ignored too.
    let rest: Vec<usize> = entries.copied().collect();
    for index in &rest {
        if let Some((oldest, reason)) = cutoff
            && times[*index] < oldest
            && marked < ignored
        {
            marked += 1;
            results[*index] = classify_reason(reason, reply);
        }
    }
    if marked == ignored && count_matches {
        for index in rest {
            if results[index] == FrameResult::Busy {
                results[index] = FrameResult::Stored;
            }
        }
    }
    Some(results)
}

/// Maps Loki's reason to the entry's result.
fn classify_reason(reason: &str, reply: &HttpResponse) -> FrameResult {
    if reason.to_ascii_lowercase().contains("rate limit") {
        return FrameResult::Busy;
    }
    let status = reply.status.as_u16();
    let status = if status == 429 { 400 } else { status };
    FrameResult::Rejected(Rejection { status: Some(status), reason: reply.quote(reason) })
}

/// Parses per-entry limits from the response and rejects the entries that exceed them.
fn results_from_limits(text: &str, request: &Request, reply: &HttpResponse) -> Option<Vec<FrameResult>> {
    let rejection = || FrameResult::Rejected(Rejection { status: Some(400), reason: reply.quote(text) });
    let max_line = number_after(text, "", LINE_TOO_LONG);
    let max_metadata_size = number_after(text, TOO_LARGE, "limit: '");
    let max_pairs = number_after(text, TOO_MANY, "limit: '");
    let oldest = split_at_phrase(text, "timestamp too old").and_then(|(_, rest)| oldest_acceptable(rest));
    let mut results = Vec::with_capacity(request.len());
    for piece in request.iter_frames() {
        let entry = entry::read(piece.body).ok()?;
        let exceeds = max_line.is_some_and(|limit| entry.line.len() > limit)
            || max_metadata_size.is_some_and(|limit| entry.metadata_size() > limit)
            || max_pairs.is_some_and(|limit| entry.metadata.len() > limit)
            || oldest.is_some_and(|oldest| entry.time() < oldest);
        results.push(if exceeds { rejection() } else { FrameResult::Busy });
    }
    Some(results)
}

/// Parses the time, in whole seconds, after `oldest acceptable timestamp is: `.
fn oldest_acceptable(text: &str) -> Option<Nanos> {
    let rest = split_at_phrase(text, "oldest acceptable timestamp is: ")?.1;
    let end = rest.find(|c: char| !(c.is_ascii_alphanumeric() || "-:.+".contains(c))).unwrap_or(rest.len());
    time::parse_rfc3339(rest[..end].trim_end_matches('.').as_bytes())
}

/// Parses Go's default time format: `2026-01-27 16:47:30.124550668 +0000 UTC`.
fn parse_go_time(text: &str) -> Option<Nanos> {
    let mut words = text.split(' ');
    let (day, clock, zone) = (words.next()?, words.next()?, words.next()?);
    let read = chrono::DateTime::parse_from_str(&format!("{day} {clock} {zone}"), "%Y-%m-%d %H:%M:%S%.f %z");
    read.ok()?.timestamp_nanos_opt()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::EventKey;
    use crate::base::lexer::short_text::PaddedText;
    use crate::pipeline::sinks::shared::{Chunk, Frame};
    use hyper::body::Bytes;
    use reqwest::StatusCode;

    const START: Nanos = 1_769_532_450_000_000_000;

    /// A request with entries in the streams `{a="N"}`; times are seconds after a base time.
    fn request(entries: &[(u32, i64, &str)]) -> Request {
        let mut chunk = Chunk { groups: vec![String::new()], ..Chunk::default() };
        for (stream, seconds, line) in entries {
            let (start, time) = (chunk.bytes.len(), START + seconds * time::SECOND);
            chunk.bytes.extend_from_slice(format!("{{\"a\":\"{stream}\"}}").as_bytes());
            let head = (chunk.bytes.len() - start) as u32;
            entry::EntryWriter::new(time, line.as_bytes(), &mut chunk.bytes)
                .metadata(&PaddedText::new(*b"id"), b"12345678");
            let end = chunk.bytes.len() as u32;
            let key = EventKey { seq: 0, index: 0 };
            // As for an event without a time, only the entry has one.
            let time = crate::base::event::NO_TIME;
            chunk.frames.push(Frame { end, header_len: head, group: 0, time, order: 0, key, id: None });
        }
        Request::from_chunk(chunk)
    }

    fn reply(status: u16, body: &str) -> HttpResponse {
        let status = StatusCode::from_u16(status).unwrap();
        HttpResponse { status, body: Bytes::from(body.to_owned()), ..HttpResponse::default() }
    }

    /// `s`tored, `b`usy or `r`ejected for each entry, or the kind of request error.
    fn read(status: u16, body: &str, request: &Request) -> String {
        match interpret(&reply(status, body), request, "loki") {
            Ok(SinkResponse::Stopped { .. }) => unreachable!("Loki reads the whole request"),
            Ok(SinkResponse::AllStored) => "all".to_owned(),
            Ok(SinkResponse::Each { results: verdicts, .. }) => verdicts
                .iter()
                .map(|verdict| match verdict {
                    FrameResult::Stored => 's',
                    FrameResult::Busy | FrameResult::Retry(_) => 'b',
                    FrameResult::Rejected(_) => 'r',
                })
                .collect(),
            Err(RequestError::Retryable { .. } | RequestError::ServerError { .. }) => "later".to_owned(),
            Err(RequestError::Denied { .. }) => "denied".to_owned(),
            Err(RequestError::TooLarge { .. }) => "too large".to_owned(),
            Err(RequestError::Rejected { .. }) => "refused".to_owned(),
        }
    }

    const BEHIND: &str = "entry with timestamp 2026-01-27 16:47:31 +0000 UTC ignored, reason: 'entry too far behind, entry \
        timestamp is: 2026-01-27T16:47:31Z, oldest acceptable timestamp is: 2026-01-27T16:47:35Z',\n";

    #[test]
    fn listed_entries_are_rejected_and_the_rest_of_the_stream_is_stored() {
        let five = request(&[(1, 10, "a"), (1, 1, "b"), (1, 11, "c"), (1, 2, "d"), (1, 12, "e")]);
        let second = BEHIND.replace("16:47:31", "16:47:32");
        let total =
            |ignored| format!("user 'fake', total ignored: {ignored} out of 5 for stream: {{a=\"1\"}}");
        assert_eq!(read(400, &format!("{BEHIND}{second}{}", total(2)), &five), "srsrs");
        // Only the first is listed; the other is identified by its time.
        assert_eq!(read(400, &format!("{BEHIND}{}", total(2)), &five), "srsrs");
        let capitalised = format!("{BEHIND}{}", total(2)).replace("entry", "Entry").replace("total", "Total");
        assert_eq!(read(400, &capitalised, &five), "srsrs");
        // More were ignored than can be identified, so unidentified entries after the last listed one are retried.
        assert_eq!(read(400, &format!("{BEHIND}{}", total(3)), &five), "srbrb");
        let Ok(SinkResponse::Each { results: verdicts, after }) =
            interpret(&reply(400, &format!("{BEHIND}{}", total(1))), &five, "loki")
        else {
            panic!("each has a verdict")
        };
        assert_eq!(after, Some(Duration::ZERO));
        let FrameResult::Rejected(refusal) = &verdicts[1] else { panic!("{verdicts:?}") };
        assert!(
            refusal.reason.starts_with("entry too far behind") && refusal.status == Some(400),
            "{refusal:?}"
        );
    }

    #[test]
    fn unmentioned_streams_are_retried() {
        let all = request(&[(1, 10, "a"), (2, 1, "b"), (1, 1, "c"), (2, 2, "d")]);
        let text = format!("{BEHIND}user 'fake', total ignored: 1 out of 2 for stream: {{a=\"1\"}}");
        assert_eq!(read(400, &text, &all), "sbrb");
        // With an unknown stream or a different entry count, nothing counts as stored.
        assert_eq!(read(400, &text.replace("a=\"1\"", "a=\"3\""), &all), "refused");
        assert_eq!(read(400, &text.replace("of 2", "of 7"), &all), "bbrb");
    }

    #[test]
    fn rate_limited_entries_are_retried_after_a_delay() {
        let text = "entry with timestamp 2026-01-27 16:47:31.000000000 +0000 UTC ignored, reason: 'Per stream rate limit exceeded \
            (limit: 3MB/sec) while attempting to ingest for stream '{a=\"1\"}' totaling 1kB, consider splitting a stream via \
            additional labels',\nuser 'fake', total ignored: 1 out of 2 for stream: {a=\"1\"}";
        assert_eq!(read(429, text, &request(&[(1, 0, "a"), (1, 1, "b")])), "sb");
        assert_eq!(read(429, text, &request(&[(1, 1, "b"), (1, 2, "c")])), "bs");
        let whole = "Ingestion rate limit exceeded for user fake (limit: 4 bytes/sec) while attempting to ingest '2' lines";
        assert_eq!(read(429, whole, &request(&[(1, 0, "a")])), "later");
    }

    #[test]
    fn entries_over_a_limit_are_identified() {
        let all = request(&[(1, -100, "a"), (1, 0, "bbbbbbbb"), (2, 1, "c")]);
        for (text, means) in [
            (
                "Max entry size '5' bytes exceeded for stream '{a=\"1\"}' while adding an entry with length '8' bytes",
                "brb",
            ),
            (
                "2 errors like: entry for stream '{a=\"1\"}' has timestamp too old: 2026-01-27T16:45:50Z, oldest acceptable \
              timestamp is: 2026-01-27T16:47:00Z",
                "rbb",
            ),
            (
                "stream '{a=\"1\"}' has structured metadata too large: '10' bytes, limit: '9' bytes. Please see",
                "rrr",
            ),
            (
                "stream '{a=\"1\"}' has too many structured metadata labels: '1', limit: '0'. Please see",
                "rrr",
            ),
            (
                "stream '{a=\"1\"}' has too many structured metadata labels: '1', limit: '1'. Please see",
                "refused",
            ),
            ("error at least one label pair is required per stream", "refused"),
            ("entry with timestamp", "refused"),
            ("", "refused"),
        ] {
            assert_eq!(read(400, text, &all), means, "{text}");
            assert_eq!(read(400, &text.to_uppercase(), &all), means, "{text}");
        }
    }

    #[test]
    fn only_two_statuses_mean_stored() {
        let one = request(&[(1, 0, "a")]);
        let blocked = "ingestion blocked for user fake until '2026-01-28T00:00:00Z' with status code '400'";
        assert_eq!(read(400, blocked, &one), "denied");
        for (status, means) in [
            (204, "all"),
            (200, "all"),
            (260, "denied"),
            (202, "denied"),
            (401, "denied"),
            (413, "too large"),
            (422, "refused"),
            (429, "later"),
            (500, "later"),
        ] {
            assert_eq!(read(status, "said", &one), means, "{status}");
        }
    }
}
