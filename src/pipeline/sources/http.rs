//! `http`: a server that accepts lines, NDJSON or a JSON array, and responds once the events are acknowledged.
//!
//! * Invalid lines in a body declared as JSON are kept as text and counted.
//!
//! The shared receiver in `pipeline/sources/shared/` handles limits and delivery, [`body`] converts a body to lines, and [`decoder`]
//! decodes them.
//!
//! With an `Idempotency-Key` header, the event ids derive from the key, the body and the position in it. Otherwise they are
//! random.

use std::sync::Arc;
use std::time::Duration;

use hyper::header::{CONTENT_TYPE, HeaderValue};
use hyper::http::request::Parts;
use hyper::{Method, StatusCode};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::json;

use crate::base::config::units::{Interval, Size};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Identity, Origin, PartitionId, Schema, SharedOrigin};
use crate::base::net::http_server::{ServerResponse, response};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::receiver::{BodyLines, Protocol, ReceiverSettings, Refusal};
use crate::pipeline::sources::shared::sender::PartitionOrigins;
use crate::pipeline::sources::shared::{DynDecoder, Source, SourceKind, stream_schema};

mod body;
mod decoder;

use body::ContentType;
use decoder::request_decoder;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "http",
    summary: "receives lines and JSON over HTTP",
    schema: || schemars::schema_for!(HttpSettings),
    build,
};

/// Receives events by `POST` or `PUT`: NDJSON, lines of text, or a JSON array of objects, optionally compressed with gzip or
/// zstd. A body of the type `text/plain` is always lines. [Receiving logs](../reference/receiving.md#http-responses) lists
/// the responses.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HttpSettings {
    #[serde(flatten)]
    receiver: ReceiverSettings,
    /// Path that events are sent to.
    #[serde(default = "root")]
    pub path: String,
    /// Maximum body size, both before and after decompression. Up to four times this amount may be buffered in total.
    #[serde(default = "max_body")]
    pub max_body: Size,
    /// How long to wait for delivery before responding with 503.
    #[serde(default = "timeout")]
    pub timeout: Interval,
    /// Deployment name for lines that do not carry one.
    pub deployment: Option<String>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// Clients are hashed over this many partitions, so that several lanes can serve one source.
const PARTITIONS: usize = 8;

fn root() -> String {
    "/".to_owned()
}
fn max_body() -> Size {
    Size(16 << 20)
}
fn timeout() -> Interval {
    Interval(Duration::from_secs(30))
}

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: HttpSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line);
    if !settings.path.starts_with('/') {
        diags.error(given.range_at(&["path"]), "the path must start with /", "this", None);
        return None;
    }
    let protocol = LineProtocol {
        listen: settings.receiver.listen.to_string(),
        path: settings.path,
        deployment: settings.deployment,
        max_line_bytes: longest?,
    };
    settings.receiver.build(Arc::new(protocol), settings.max_body, settings.timeout, given, diags)
}

/// Lines in, a JSON object out.
struct LineProtocol {
    listen: String,
    path: String,
    deployment: Option<String>,
    max_line_bytes: usize,
}

impl Protocol for LineProtocol {
    fn kind(&self) -> &'static str {
        KIND.name
    }

    fn schema(&self) -> Schema {
        stream_schema(KIND.name)
    }

    fn check(&self, head: &Parts) -> Result<(), Refusal> {
        if head.uri.path() != self.path {
            return Err(Refusal::new(StatusCode::NOT_FOUND, format!("send events to {}", self.path)));
        }
        if !matches!(head.method, Method::POST | Method::PUT) {
            return Err(Refusal::new(StatusCode::METHOD_NOT_ALLOWED, "send events with POST"));
        }
        Ok(())
    }

    fn to_lines(&self, head: &Parts, body: &[u8], _limit: usize) -> Result<BodyLines, Refusal> {
        let content_type = head.headers.get(CONTENT_TYPE).map_or(&b""[..], HeaderValue::as_bytes);
        body::to_lines(body, ContentType::parse(content_type))
    }

    fn accept(&self, _head: &Parts, lines: &BodyLines) -> ServerResponse {
        let mut text = json!({ "events": lines.count });
        if lines.not_json > 0 {
            text["not_json"] = lines.not_json.into();
        }
        json_response(StatusCode::OK, &text)
    }

    fn refuse(&self, _head: &Parts, refusal: &Refusal) -> ServerResponse {
        let mut response = json_response(refusal.status, &json!({ "error": refusal.message }));
        refusal.add_headers(response.headers_mut(), "POST, PUT");
        response
    }

    fn partitions(&self) -> usize {
        PARTITIONS
    }

    fn partition(&self, slot: usize, _origins: &Arc<PartitionOrigins>) -> (PartitionId, Arc<dyn DynDecoder>) {
        let origin = Origin::of_deployment(self.deployment.clone());
        let partition = PartitionId {
            key: format!("http/{slot}"),
            name: format!("http {}", self.listen),
            path: None,
            identity: Identity::Stream,
            origin: SharedOrigin::new(origin),
        };
        (partition, request_decoder(self.max_line_bytes))
    }
}

fn json_response(status: StatusCode, text: &serde_json::Value) -> ServerResponse {
    response(status, "application/json", format!("{text}\n"))
}
