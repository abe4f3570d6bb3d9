//! Reads the rejections of Splunk's HTTP Event Collector, which stores a request's events up to the first invalid one.
//!
//! * `invalid-event-number` is documented as that event's index from 0, but counts from 1 for an incorrect index.
//! * An unknown code or an impossible number proves nothing, so the request is split like any other rejected one.
//!
//! After such a split, Splunk may store the events before the invalid one twice.

use reqwest::header::SERVER;

use crate::pipeline::sinks::shared::http_client::HttpResponse;
use crate::pipeline::sinks::shared::network_sink::Request;

const INVALID_DATA_FORMAT: u32 = 6;
const INCORRECT_INDEX: u32 = 7;
const CHANNEL_MISSING: u32 = 10;
const INVALID_CHANNEL: u32 = 11;
const EVENT_MISSING: u32 = 12;
const EVENT_BLANK: u32 = 13;
const INVALID_INDEXED_FIELDS: u32 = 15;
const INVALID_TOKEN: u32 = 21;
const TOKEN_DISABLED: u32 = 22;

#[derive(serde::Deserialize)]
#[serde(rename_all = "kebab-case")]
struct CollectorError {
    code: u32,
    #[serde(default)]
    text: String,
    #[serde(default)]
    invalid_event_number: usize,
}

/// The number of events that were stored before an invalid one, if the response shows that there are any.
pub(super) fn stored_events(reply: &HttpResponse, request: &Request) -> Option<usize> {
    // A frame that is a list may be several events to the collector.
    if reply.status != 400 || !request.iter_frames().all(|frame| frame.body.starts_with(b"{")) {
        return None;
    }

    // serde would also read the struct from another server's list of two numbers.
    if !reply.body.trim_ascii_start().starts_with(b"{") {
        return None;
    }

    let error: CollectorError = serde_json::from_slice(&reply.body).ok()?;
    let stored = match error.code {
        INVALID_DATA_FORMAT | EVENT_MISSING | EVENT_BLANK => error.invalid_event_number,
        INCORRECT_INDEX => error.invalid_event_number.checked_sub(1)?,
        // The OpenTelemetry Collector's receiver gives a number for this code too, but stores nothing.
        INVALID_INDEXED_FIELDS if is_splunk(reply) => error.invalid_event_number,
        _ => return None,
    };

    (1..request.len()).contains(&stored).then_some(stored)
}

/// The remedy, if a rejection is about the token or, with `has_index`, about the index that all events of the request have.
pub(super) fn remedy(reply: &HttpResponse, has_index: bool) -> Option<&'static str> {
    let error: CollectorError = serde_json::from_slice(&reply.body).ok()?;
    match error.code {
        INCORRECT_INDEX if has_index && error.text.eq_ignore_ascii_case("incorrect index") => {
            Some("add the index to those that the token allows")
        }
        _ if !is_splunk(reply) && !error.text.to_lowercase().contains("data channel") => None,
        CHANNEL_MISSING | INVALID_CHANNEL => Some("turn off the token's indexer acknowledgment"),
        INVALID_TOKEN | TOKEN_DISABLED => Some("check the token"),
        _ => None,
    }
}

fn is_splunk(reply: &HttpResponse) -> bool {
    reply.headers.get(SERVER).is_some_and(|name| name.as_bytes().starts_with(b"Splunkd"))
}
