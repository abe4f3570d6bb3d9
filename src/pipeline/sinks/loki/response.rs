//! Derives per-entry results from Loki's responses.
//!
//! * Loki stores the valid entries of a request and rejects the rest with one error message. The ingester's lists one stream's
//!   first ten ignored entries with their times, and the total. The distributor's counts all entries that exceed a limit, and
//!   comes only if the ingester has no error.
//! * Entries that the message identifies are rejected, or busy if rate-limited. Entries that it proves stored are
//!   stored. The rest are busy and resent; Loki deduplicates them.
//! * An unrecognized message rejects the whole request, which is then split until the cause is isolated.

use std::mem::discriminant;
use std::time::Duration;

use crate::base::event::{Nanos, SECOND, time, unix_now};
use crate::base::sorting::SharedSort as _;
use crate::pipeline::sinks::shared::http_client::HttpResponse;
use crate::pipeline::sinks::shared::network_sink::{RequestError, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

use super::limits::{LINE_TOO_LONG, TOO_LARGE, TOO_MANY, number_after, split_at_phrase};
use super::push_streams::{Push, PushEntry};
use super::stream_states::{Cutoff, StreamStates};

/// Read limit for a response, which may have a message for each entry.
pub const RESPONSE_LIMIT: usize = 8 << 20;

/// Error text for a tenant whose ingestion is temporarily blocked. The status is configurable in Loki and may be 400.
const BLOCKED: &str = "ingestion blocked for user";

/// Error text for a new stream of a tenant that has too many.
const STREAM_LIMIT: &str = "active stream limit exceeded";

/// Follows the number of a distributor's errors with one message.
const COUNTED: &str = " errors like: ";

/// What a message says about a push.
struct Attribution {
    results: Vec<FrameResult>,
    cutoff: Option<Cutoff>,
}

/// Interprets a response, and notes what it shows about the streams. `to` is the display address.
pub fn interpret(
    reply: &HttpResponse,
    push: &Push<'_>,
    states: &StreamStates,
    to: &str,
) -> Result<SinkResponse, RequestError> {
    let status = reply.status.as_u16();
    if matches!(status, 200 | 204) {
        states.record_success(push, unix_now());
        return Ok(SinkResponse::AllStored);
    }

    let text = String::from_utf8_lossy(&reply.body);
    // An operator may configure any status for blocked tenants; nothing was stored.
    let Err(error) = reply.check(to) else {
        let reason =
            format!("{to} answered {status}, which does not confirm storage: {}", reply.body_excerpt());
        return Err(RequestError::Denied { reason });
    };
    if !matches!(status, 400 | 429) {
        return Err(error);
    }
    if split_at_phrase(&text, BLOCKED).is_some() {
        return Err(RequestError::Denied { reason: error.to_string() });
    }
    if status == 429 {
        states.record_omission(push);
        if split_at_phrase(&text, STREAM_LIMIT).is_some() {
            states.record_stream_limit(push, unix_now());
        }
    }

    let attribution = match from_ignored_list(&text, push, reply) {
        None if status == 400 => Some(from_limits(&text, push, reply)),
        found => found,
    };
    let Some(Attribution { mut results, cutoff }) = attribution else { return Err(error) };
    states.record_results(push, &mut results, cutoff, unix_now());
    if results.iter().all(|result| *result == FrameResult::Busy) {
        return Err(error);
    }
    let after = if status == 429 { reply.retry_after() } else { Some(Duration::ZERO) };
    Ok(SinkResponse::Each { results, after })
}

/// An ignored entry listed in the response.
struct RejectedEntry<'a> {
    at: Nanos,
    reason: &'a str,
}

/// `entry with timestamp T ignored, reason: 'R',` … `total ignored: N out of M for stream: S`.
struct IgnoredList<'a> {
    listed: Vec<RejectedEntry<'a>>,
    ignored: usize,
    stream_len: usize,
    stream: &'a str,
}

impl IgnoredList<'_> {
    fn parse(text: &str) -> Option<IgnoredList<'_>> {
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
        Some(IgnoredList {
            listed,
            ignored: ignored.parse().ok()?,
            stream_len: rest.split(|c: char| !c.is_ascii_digit()).next()?.parse().ok()?,
            stream: after_last("for stream: ")?.trim().trim_end_matches(','),
        })
    }
}

/// Reads the ingester's message. The other streams stay busy, because it hides the distributor's.
fn from_ignored_list(text: &str, push: &Push<'_>, reply: &HttpResponse) -> Option<Attribution> {
    let IgnoredList { listed, ignored, stream_len, stream: name } = IgnoredList::parse(text)?;
    // Loki may have added labels of its own.
    let stream = match push.streams.len() {
        1 => 0,
        _ => {
            push.streams.iter().position(|stream| push.format.name(stream.header).as_deref() == Some(name))?
        }
    };
    let mut entries = push.streams[stream].entries.iter();
    let are_all_valid = entries.len() == stream_len;

    let mut results = vec![FrameResult::Busy; push.len];
    let (mut marked, mut cutoff) = (0, None);
    for rejected in &listed {
        // The list is in request order, so entries between listed ones were not ignored.
        for entry in entries.by_ref() {
            if entry.time == rejected.at {
                marked += 1;
                results[entry.index] = classify_reason(rejected.reason, reply);
                break;
            }
            if are_all_valid {
                results[entry.index] = FrameResult::Stored;
            }
        }
        cutoff = oldest_acceptable(rejected.reason).map(|oldest| (oldest, rejected.reason)).or(cutoff);
    }
    if marked < listed.len() || marked > ignored {
        return None;
    }

    // The cutoff never decreases, so later entries before it were ignored too. Within its second, the count decides.
    let mut rest = Vec::from_iter(entries);
    if let Some((oldest, reason)) = cutoff {
        let is_exact = are_all_valid && reply.status.as_u16() == 400;
        let end = if is_exact { oldest + SECOND } else { oldest };
        let rejection = classify_reason(reason, reply);
        rest.shared_sort_by_key(|entry| entry.time);
        for entry in rest.iter().take_while(|entry| entry.time < end).take(ignored - marked) {
            marked += 1;
            results[entry.index] = rejection.clone();
        }
    }
    if marked == ignored && are_all_valid {
        store_busy(rest.into_iter(), &mut results);
    }

    Some(Attribution {
        results,
        cutoff: cutoff.map(|(time, _)| Cutoff::Behind { stream, time, are_all_valid }),
    })
}

fn store_busy<'a>(entries: impl Iterator<Item = &'a PushEntry<'a>>, results: &mut [FrameResult]) {
    for entry in entries {
        if results[entry.index] == FrameResult::Busy {
            results[entry.index] = FrameResult::Stored;
        }
    }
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

/// A limit of the distributor.
#[derive(Clone, Copy, PartialEq)]
enum EntryLimit {
    Line(usize),
    MetadataBytes(usize),
    MetadataPairs(usize),
    /// The oldest acceptable time, in whole seconds.
    Oldest(Nanos),
    /// The time of an entry that is too far ahead, in whole seconds.
    TooNew(Nanos),
}

impl EntryLimit {
    fn parse(message: &str) -> Option<EntryLimit> {
        let time_after = |phrase| leading_time(split_at_phrase(message, phrase)?.1);
        split_at_phrase(message, "timestamp too old")
            .and_then(|(_, rest)| oldest_acceptable(rest))
            .map(EntryLimit::Oldest)
            .or_else(|| time_after("timestamp too new: ").map(EntryLimit::TooNew))
            .or_else(|| number_after(message, "", LINE_TOO_LONG).map(EntryLimit::Line))
            .or_else(|| number_after(message, TOO_LARGE, "limit: '").map(EntryLimit::MetadataBytes))
            .or_else(|| number_after(message, TOO_MANY, "limit: '").map(EntryLimit::MetadataPairs))
    }

    fn is_exceeded_by(self, entry: &PushEntry<'_>, push: &Push<'_>) -> bool {
        match self {
            EntryLimit::Line(limit) => entry.body.len() > limit && push.format.size(entry.body).line > limit,
            EntryLimit::MetadataBytes(limit) => push.format.size(entry.body).metadata > limit,
            EntryLimit::MetadataPairs(limit) => push.format.size(entry.body).pairs > limit,
            EntryLimit::Oldest(limit) => entry.time < limit,
            EntryLimit::TooNew(limit) => entry.time >= limit,
        }
    }
}

/// Splits `2 errors like: A; 1 errors like: B` into messages with their counts. A single error has no count.
fn counted_messages(text: &str) -> Vec<(usize, &str)> {
    let mut parts = text.split(COUNTED);
    let first = parts.next().unwrap_or_default();
    let Ok(mut count) = first.parse() else { return vec![(1, text)] };

    let mut messages = Vec::new();
    for part in parts {
        let next = part.rsplit_once("; ").and_then(|(message, count)| Some((message, count.parse().ok()?)));
        let (message, next_count) = next.unwrap_or((part, 1));
        messages.push((count, message));
        count = next_count;
    }
    messages
}

/// Reads the distributor's message. The other entries are stored if those over its limits are as many as it has counted.
fn from_limits(text: &str, push: &Push<'_>, reply: &HttpResponse) -> Attribution {
    let messages = counted_messages(text);
    let mut limits: Vec<(EntryLimit, &str)> = Vec::new();
    for (limit, message) in
        messages.iter().filter_map(|(_, message)| Some((EntryLimit::parse(message)?, *message)))
    {
        let known = limits.iter_mut().find(|(known, _)| discriminant(known) == discriminant(&limit));
        match (known, limit) {
            (None, _) => limits.push((limit, message)),
            (Some((EntryLimit::TooNew(first), _)), EntryLimit::TooNew(time)) => *first = time.min(*first),
            _ => {}
        }
    }

    let mut results = vec![FrameResult::Busy; push.len];
    let mut unexplained = messages.iter().map(|(count, _)| *count as i128).sum::<i128>();
    let mut cutoff = None;
    for (limit, message) in &limits {
        let rejection = FrameResult::Rejected(Rejection { status: Some(400), reason: reply.quote(message) });
        for entry in push.entries().filter(|entry| limit.is_exceeded_by(entry, push)) {
            if results[entry.index] == FrameResult::Busy {
                results[entry.index] = rejection.clone();
                unexplained -= 1;
            }
        }
        if let EntryLimit::Oldest(time) = limit {
            cutoff = Some(Cutoff::TooOld(*time));
        }
    }

    // The message may have been cut, or may count a whole stream as one error.
    let is_complete =
        !reply.is_truncated && messages.iter().all(|(_, message)| EntryLimit::parse(message).is_some());
    if is_complete && unexplained == 0 {
        store_busy(push.entries(), &mut results);
    } else if let [(count, message)] = messages[..]
        && is_complete
        && count == push.len
        && count > 1
    {
        // Loki has counted every entry, for example because of attributes that they share.
        results.fill(FrameResult::Rejected(Rejection { status: Some(400), reason: reply.quote(message) }));
    }
    Attribution { results, cutoff }
}

/// Parses the time, in whole seconds, after `oldest acceptable timestamp is: `.
fn oldest_acceptable(text: &str) -> Option<Nanos> {
    leading_time(split_at_phrase(text, "oldest acceptable timestamp is: ")?.1)
}

fn leading_time(text: &str) -> Option<Nanos> {
    let end = text.find(|c: char| !(c.is_ascii_alphanumeric() || "-:.+".contains(c))).unwrap_or(text.len());
    time::parse_rfc3339(text[..end].trim_end_matches('.').as_bytes())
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
    use super::super::entry;
    use super::*;
    use crate::base::event::EventKey;
    use crate::base::lexer::short_text::PaddedText;
    use crate::pipeline::sinks::shared::network_sink::Request;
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

    fn interpret(reply: &HttpResponse, request: &Request, to: &str) -> Result<SinkResponse, RequestError> {
        super::interpret(reply, &Push::new(request, &entry::LokiFormat), &StreamStates::default(), to)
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
                "srs",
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
        }

        let too_new = "entry for stream '{a=\"2\"}' has timestamp too new: 2026-01-27T16:47:31Z";
        let too_long = "max entry size '5' bytes exceeded for stream '{a=\"1\"}'";
        for (text, means) in [
            (format!("1 errors like: {too_new}; 1 errors like: {too_long}"), "srr"),
            (
                format!(
                    "1 errors like: {too_new}; 1 errors like: stream '{{}}' has label name too long: 'a'"
                ),
                "bbr",
            ),
            (too_long.to_uppercase(), "srs"),
        ] {
            assert_eq!(read(400, &text, &all), means, "{text}");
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
