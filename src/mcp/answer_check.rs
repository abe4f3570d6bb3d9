//! Judges a server's answer as the official clients do. The relay and mcpp's own client both ask [`check`].
//!
//! An answer is rejected if the specification forbids it and an official client rejects it. `fixtures/verdicts.ndjson.gz` has
//! the clients' verdicts.

mod block_texts;
mod output_schema;
mod result_shapes;
mod schema_cost;
mod shape;

use hyper::StatusCode;
use serde::de::IgnoredAny;
use serde_json::Value;

pub use output_schema::OutputSchema;
pub use shape::Violation;

use crate::base::event::tool_calls::STATELESS_REVISION;

/// The revisions that a server may choose in its answer to `initialize`.
const HANDSHAKE_REVISIONS: [&str; 5] = ["2024-10-07", "2024-11-05", "2025-03-26", "2025-06-18", "2025-11-25"];

/// How an answer has arrived.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Delivery {
    /// On stdout, as JSON, or in an event that clients read.
    #[default]
    Usual,
    /// In a body that is declared as neither JSON nor an event stream.
    OtherContentType,
    /// In an event with another name than `message`.
    OtherEvent,
    /// In the body of a status at which clients read no result.
    OtherStatus,
    /// In a body or an event that has further text, such as a PHP warning or a second message.
    WithSurplus,
}

impl Delivery {
    /// For a body that is no event stream.
    pub fn of_body(status: StatusCode, content_type: &[u8]) -> Delivery {
        if status == StatusCode::ACCEPTED || !status.is_success() {
            return Delivery::OtherStatus;
        }

        const JSON: &[u8] = b"application/json";
        let is_json = content_type.get(..JSON.len()).is_some_and(|start| start.eq_ignore_ascii_case(JSON));
        if is_json { Delivery::Usual } else { Delivery::OtherContentType }
    }

    /// For an event.
    pub fn of_event(name: &[u8]) -> Delivery {
        if matches!(name, b"" | b"message") { Delivery::Usual } else { Delivery::OtherEvent }
    }
}

/// What an answer is judged by.
#[derive(Clone, Copy, Debug)]
pub struct Expectation<'a> {
    /// The request's method.
    pub method: &'a str,
    /// The negotiated revision, or for `initialize` the requested one; empty if it is unknown.
    pub revision: &'a str,
    /// How the answer has arrived.
    pub delivery: Delivery,
    /// That of the called tool; `None` if the client has not listed it.
    pub output: Option<&'a OutputSchema>,
}

/// What a client makes of an answer.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub enum Verdict {
    /// Its caller gets the result.
    #[default]
    Accepted,
    /// mcpp cannot tell.
    Unchecked(Unchecked),
    /// Its caller gets an exception, or nothing.
    Rejected(Violation),
}

/// Why an answer is not checked in full.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum Unchecked {
    /// It is too long, or nested too deeply.
    Size,
    /// The tool's schema was not seen, or cannot be applied within the limits.
    Schema,
    /// The revision is newer than mcpp, or the server has not confirmed it.
    Revision,
    /// The client has accepted an answer that the official ones reject.
    Client,
}

impl Unchecked {
    /// Its word in a relay's line.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// Judges a JSON-RPC message that has a final result. `text` is `None` if it was too long to keep.
pub fn check(text: Option<&[u8]>, expected: Expectation<'_>) -> Verdict {
    let by_all = |text: &str| Verdict::Rejected(Violation { text: text.to_owned(), is_tolerated: false });
    match expected.delivery {
        Delivery::Usual => {}
        Delivery::OtherContentType => {
            return by_all("the Content-Type is neither application/json nor text/event-stream");
        }
        Delivery::OtherEvent => return by_all("the event's name is not `message`"),
        Delivery::OtherStatus => return by_all("the result has an HTTP status at which clients read none"),
        Delivery::WithSurplus => return by_all("the body or event has further text beside the answer"),
    }
    if expected.revision > STATELESS_REVISION {
        return Verdict::Unchecked(Unchecked::Revision);
    }

    let Some(text) = text else { return Verdict::Unchecked(Unchecked::Size) };
    let message: Value = match serde_json::from_slice(&block_texts::empty(text)) {
        Ok(message) => message,
        Err(_) if serde_json::from_slice::<IgnoredAny>(text).is_ok() => {
            return Verdict::Unchecked(Unchecked::Size);
        }
        // Python reads NaN and Infinity.
        Err(_) => {
            return Verdict::Rejected(Violation {
                text: "the answer is not valid JSON, as with NaN".to_owned(),
                is_tolerated: true,
            });
        }
    };

    let is_stateless = expected.revision == STATELESS_REVISION && expected.method != "initialize";
    if let Some(violation) = result_shapes::find_violation(&message, expected.method, is_stateless) {
        return Verdict::Rejected(violation);
    }

    let result = &message["result"];
    let is_known = |chosen: &str| HANDSHAKE_REVISIONS.contains(&chosen) || chosen == expected.revision;
    match (expected.method, expected.output) {
        ("initialize", _) if !result["protocolVersion"].as_str().is_some_and(is_known) => {
            by_all("`protocolVersion` is an unknown revision")
        }
        ("tools/call", _) if result["isError"] == true => Verdict::Accepted,
        ("tools/call", Some(schema)) => schema.check(result.get("structuredContent")),
        ("tools/call", None) => Verdict::Unchecked(Unchecked::Schema),
        _ => Verdict::Accepted,
    }
}
