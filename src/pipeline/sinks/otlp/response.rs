//! Interprets OTLP responses.
//!
//! * Errors that OTLP defines as retryable are retried after the requested delay. So is HTTP 500, which OTLP would
//!   drop: duplicates are preferable to loss.
//! * A rejected request is halved to find the record at fault, if there is one.
//! * A partial success must not be retried and does not identify the rejected records, so all of the request's records
//!   become dead letters that state how many were rejected.

use std::io::Read as _;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, STANDARD_NO_PAD};
use hyper::body::Bytes;
use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsServiceResponse;
use prost::Message as _;
use reqwest::header::{CONTENT_TYPE, HeaderMap};

use crate::base::lexer::percent;
use crate::base::net::otlp::{RetryInfo, RpcStatus};
use crate::pipeline::sinks::loki::DISALLOWED;
use crate::pipeline::sinks::shared::http_client::HttpResponse;
use crate::pipeline::sinks::shared::network_sink::{RequestError, SinkResponse};
use crate::pipeline::sinks::shared::{FrameResult, Rejection};

/// Cap on the retry delay that a collector can request.
const MAX_RETRY_DELAY: Duration = Duration::from_secs(3600);

/// Size limit of a decompressed response; gRPC's default.
const MAX_MESSAGE_BYTES: u64 = 4 << 20;

/// How the gRPC libraries of Go and C, Java and Rust refuse a message for its size.
const TOO_LARGE: [&str; 4] =
    ["larger than max", "exceeds maximum size", "message length too large", "exceeded while decompressing"];

/// Interprets the HTTP response to a request of `sent` records. `to` is the display address.
pub(super) fn from_http(reply: &HttpResponse, sent: usize, to: &str) -> Result<SinkResponse, RequestError> {
    if !reply.status.is_success() {
        return with_plain_message(reply, to)?.check(to).map(|()| SinkResponse::AllStored);
    }
    // Only a partial success has much to say.
    if reply.is_truncated {
        let reason =
            format!("{to} has rejected some records of this request, in an answer that is too long to read");
        return Ok(SinkResponse::Each {
            results: vec![FrameResult::Rejected(Rejection::from_reason(reason)); sent],
            after: None,
        });
    }
    if is_json(reply) {
        // OTLP JSON encodes 64-bit integers as strings, but some servers send numbers.
        let response: serde_json::Value = serde_json::from_slice(&reply.body).unwrap_or_default();
        let partial = &response["partialSuccess"];
        let rejected = ["rejectedLogRecords", "rejectedSpans"].map(|key| &partial[key]);
        let rejected =
            rejected.into_iter().find_map(|count| count.as_i64().or_else(|| count.as_str()?.parse().ok()));
        let message = reply.quote(partial["errorMessage"].as_str().unwrap_or_default());
        return Ok(from_partial_success(rejected.unwrap_or(0), &message, sent, to));
    }
    // A success status counts as stored even if the body cannot be decoded.
    Ok(from_protobuf(reply, &reply.body, sent, to).unwrap_or(SinkResponse::AllStored))
}

fn is_json(reply: &HttpResponse) -> bool {
    reply.headers.get(CONTENT_TYPE).is_some_and(|value| value.as_bytes().starts_with(b"application/json"))
}

/// An error response with the message of its `Status` as the body. Fails if that asks for a change in Loki's settings.
pub(super) fn with_plain_message(reply: &HttpResponse, to: &str) -> Result<HttpResponse, RequestError> {
    // Loki sends protobuf errors without that content type.
    let message = match is_json(reply) {
        false => RpcStatus::decode(&reply.body[..]).ok().map(|status| status.message),
        true => serde_json::from_slice::<serde_json::Value>(&reply.body)
            .ok()
            .and_then(|status| Some(status.get("message")?.as_str()?.to_owned())),
    };
    let body = message.filter(|message| !message.is_empty()).map_or_else(|| reply.body.clone(), Bytes::from);
    let decoded = HttpResponse { body, ..reply.clone() };

    // Loki stores attributes as structured metadata. Every record has some, so no one record is the cause.
    if memchr::memmem::find(&decoded.body, DISALLOWED.as_bytes()).is_some()
        && let Err(RequestError::Rejected { reason, .. }) = decoded.check(to)
    {
        return Err(RequestError::Denied {
            reason: format!(
                "{reason}; set `allow_structured_metadata: true` under `limits_config` in Loki, or use the sink `loki`, which does not need it"
            ),
        });
    }
    Ok(decoded)
}

/// Decodes an export response; traces and logs use the same layout.
fn from_protobuf(reply: &HttpResponse, body: &[u8], sent: usize, to: &str) -> Option<SinkResponse> {
    let partial = ExportLogsServiceResponse::decode(body).ok()?.partial_success.unwrap_or_default();
    Some(from_partial_success(partial.rejected_log_records, &reply.quote(&partial.error_message), sent, to))
}

/// Builds the result for a request of which `rejected` records were rejected.
fn from_partial_success(rejected: i64, message: &str, sent: usize, to: &str) -> SinkResponse {
    let rejected = usize::try_from(rejected).unwrap_or(0);
    if rejected == 0 {
        if !message.is_empty() {
            tracing::warn!(sink = "otlp", "{to} accepted all records with a warning: {message}");
        }
        return SinkResponse::AllStored;
    }
    let detail = if message.is_empty() { "no reason" } else { message };
    let reason = match rejected {
        all if all >= sent => detail.to_owned(),
        some => {
            format!(
                "{some} of {sent} records of this request were rejected, but the receiver did not identify them: {detail}"
            )
        }
    };
    let rejection = FrameResult::Rejected(Rejection { status: None, reason });
    SinkResponse::Each { results: vec![rejection; sent], after: None }
}

/// Interprets a gRPC response and its trailers.
pub(super) fn from_grpc(
    reply: &HttpResponse,
    trailers: &HeaderMap,
    sent: usize,
    to: &str,
) -> Result<SinkResponse, RequestError> {
    reply.check(to)?;
    // A response without a body has its status in the headers.
    let header = |name: &str| {
        trailers.get(name).or_else(|| reply.headers.get(name)).and_then(|value| value.to_str().ok())
    };
    let Some(code) = header("grpc-status").and_then(|code| code.trim().parse::<u16>().ok()) else {
        let reason =
            format!("{to} answered without a status: it does not speak gRPC, or the response was truncated");
        return Err(RequestError::Retryable { reason, after: None });
    };
    if code == 0 {
        // The status means stored, so a repeat would only make duplicates.
        let response = unframe(&reply.body).and_then(|message| from_protobuf(reply, &message, sent, to));
        return Ok(response.unwrap_or_else(|| {
            tracing::warn!(
                sink = "otlp",
                "{to} answered OK with an unreadable message, which may report rejected records"
            );
            SinkResponse::AllStored
        }));
    }
    let details = header("grpc-status-details-bin").and_then(decode_status);
    let after = details.as_ref().and_then(retry_info);
    let message = reply.quote(&percent::decode_lossy(header("grpc-message").unwrap_or_default()));
    let reason = format!("{to} answered {}: {message}", code_name(code));
    Err(match code {
        8 | 11 if TOO_LARGE.iter().any(|text| message.contains(text)) => RequestError::TooLarge { reason },
        8 if after.is_none() => RequestError::Denied { reason },
        1 | 4 | 8 | 10 | 11 | 14 | 15 => RequestError::Retryable { reason, after },
        5 | 7 | 12 | 16 => RequestError::Denied { reason },
        _ => RequestError::Rejected { status: Some(code), reason },
    })
}

/// Extracts the message from a unary gRPC body: compression flag, length, message.
fn unframe(body: &[u8]) -> Option<Vec<u8>> {
    let (head, rest) = body.split_first_chunk::<5>()?;
    let length = u32::from_be_bytes([head[1], head[2], head[3], head[4]]) as usize;
    let message = rest.get(..length)?;
    if head[0] == 0 {
        return Some(message.to_vec());
    }
    // Go's gRPC compresses a response like its request, whatever the client accepts.
    let mut plain = Vec::new();
    flate2::read::GzDecoder::new(message).take(MAX_MESSAGE_BYTES).read_to_end(&mut plain).ok()?;
    Some(plain)
}

/// Prepends the five-byte gRPC prefix to a message.
pub(super) fn frame(compressed: bool, message: &[u8]) -> Result<Bytes, String> {
    let length = u32::try_from(message.len()).map_err(|_| "the body is too large".to_owned())?;
    let mut out = Vec::with_capacity(message.len() + 5);
    out.push(u8::from(compressed));
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(message);
    Ok(Bytes::from(out))
}

/// Decodes the `grpc-status-details-bin` header.
fn decode_status(text: &str) -> Option<RpcStatus> {
    let bytes = STANDARD_NO_PAD.decode(text.trim_end_matches('=')).or_else(|_| STANDARD.decode(text)).ok()?;
    RpcStatus::decode(&bytes[..]).ok()
}

/// The retry delay in the status details.
fn retry_info(status: &RpcStatus) -> Option<Duration> {
    let found = status.details.iter().find(|detail| detail.type_url.ends_with("/google.rpc.RetryInfo"))?;
    let delay = RetryInfo::decode(&found.value[..]).ok()?.delay?;
    let (seconds, nanos) = (u64::try_from(delay.seconds).ok()?, u32::try_from(delay.nanos).ok()?);
    Some(Duration::new(seconds.min(MAX_RETRY_DELAY.as_secs()), nanos.min(999_999_999)))
}

/// The name of a gRPC status code.
fn code_name(code: u16) -> String {
    const NAMES: [&str; 17] = [
        "OK",
        "CANCELLED",
        "UNKNOWN",
        "INVALID_ARGUMENT",
        "DEADLINE_EXCEEDED",
        "NOT_FOUND",
        "ALREADY_EXISTS",
        "PERMISSION_DENIED",
        "RESOURCE_EXHAUSTED",
        "FAILED_PRECONDITION",
        "ABORTED",
        "OUT_OF_RANGE",
        "UNIMPLEMENTED",
        "INTERNAL",
        "UNAVAILABLE",
        "DATA_LOSS",
        "UNAUTHENTICATED",
    ];
    NAMES.get(usize::from(code)).map_or_else(|| format!("code {code}"), |name| (*name).to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::net::otlp::{RetryDelay, StatusDetail};
    use reqwest::StatusCode;
    use reqwest::header::{HeaderName, HeaderValue};

    fn headers(all: &[(&str, &str)]) -> HeaderMap {
        let name = |name: &str| HeaderName::from_bytes(name.as_bytes()).unwrap();
        all.iter().map(|(key, value)| (name(key), HeaderValue::from_str(value).unwrap())).collect()
    }

    fn reply(status: u16, kind: &str, body: impl Into<Bytes>) -> HttpResponse {
        let status = StatusCode::from_u16(status).unwrap();
        HttpResponse {
            status,
            headers: headers(&[("content-type", kind)]),
            body: body.into(),
            ..HttpResponse::default()
        }
    }

    fn partial(rejected: i64, message: &str) -> Vec<u8> {
        use opentelemetry_proto::tonic::collector::logs::v1::ExportLogsPartialSuccess;
        let partial =
            ExportLogsPartialSuccess { rejected_log_records: rejected, error_message: message.to_owned() };
        ExportLogsServiceResponse { partial_success: Some(partial) }.encode_to_vec()
    }

    /// How many are rejected and why.
    fn rejected(response: Result<SinkResponse, RequestError>) -> (usize, String) {
        match response.unwrap() {
            SinkResponse::Stopped { .. } => unreachable!("a receiver reads the whole request"),
            SinkResponse::AllStored => (0, String::new()),
            SinkResponse::Each { results: verdicts, .. } => {
                let FrameResult::Rejected(refusal) = &verdicts[0] else { panic!("{verdicts:?}") };
                (verdicts.len(), refusal.reason.clone())
            }
        }
    }

    #[test]
    fn partial_success_is_reported_and_not_retried() {
        let protobuf = "application/x-protobuf";
        let some =
            "2 of 5 records of this request were rejected, but the receiver did not identify them: too old"
                .to_owned();
        for (kind, body, means) in [
            (protobuf, partial(0, ""), (0, String::new())),
            (protobuf, partial(0, "deprecated"), (0, String::new())),
            (protobuf, vec![], (0, String::new())),
            (protobuf, b"\xff\xff".to_vec(), (0, String::new())),
            (protobuf, partial(2, "too\nold"), (5, some.clone())),
            (protobuf, partial(5, "too old"), (5, "too old".to_owned())),
            (protobuf, partial(-1, ""), (0, String::new())),
            ("application/json", b"{}".to_vec(), (0, String::new())),
            (
                "application/json; charset=utf-8",
                br#"{"partialSuccess":{"rejectedLogRecords":"2","errorMessage":"too old"}}"#.to_vec(),
                (5, some.clone()),
            ),
            (
                "application/json",
                br#"{"partialSuccess":{"rejectedLogRecords":2,"errorMessage":"too old"}}"#.to_vec(),
                (5, some),
            ),
            (
                "application/json",
                br#"{"partialSuccess":{"rejectedSpans":"5","errorMessage":"no"}}"#.to_vec(),
                (5, "no".to_owned()),
            ),
            ("text/plain", b"ok".to_vec(), (0, String::new())),
        ] {
            assert_eq!(rejected(from_http(&reply(200, kind, body), 5, "http://a")), means, "{kind}");
        }
    }

    #[test]
    fn error_includes_the_server_message() {
        let status =
            RpcStatus { code: 3, message: "bad attribute".to_owned(), details: Vec::new() }.encode_to_vec();
        for (kind, body) in [
            ("application/x-protobuf", status),
            ("application/json", br#"{"code":3,"message":"bad attribute"}"#.to_vec()),
            ("text/plain", b"bad attribute".to_vec()),
        ] {
            let refused = RequestError::Rejected {
                status: Some(400),
                reason: "http://a answered 400 Bad Request: bad attribute".to_owned(),
            };
            assert_eq!(from_http(&reply(400, kind, body), 1, "http://a"), Err(refused), "{kind}");
        }
    }

    #[test]
    fn grpc_codes_map_to_request_errors() {
        let delay = RetryInfo { delay: Some(RetryDelay { seconds: 7, nanos: 0 }) }.encode_to_vec();
        let detail =
            StatusDetail { type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(), value: delay };
        let details = RpcStatus { code: 8, message: String::new(), details: vec![detail] }.encode_to_vec();
        let details = STANDARD_NO_PAD.encode(details);
        let read = |code: &str, message: &str, details: Option<&str>| {
            let mut trailers = headers(&[("grpc-status", code), ("grpc-message", message)]);
            if let Some(details) = details {
                trailers.insert("grpc-status-details-bin", HeaderValue::from_str(details).unwrap());
            }
            let body = frame(false, &partial(0, "")).unwrap();
            match from_grpc(&reply(200, "application/grpc", body), &trailers, 1, "a") {
                Ok(_) => "ok".to_owned(),
                Err(RequestError::Retryable { after, .. }) => {
                    format!("later {:?}", after.map(|after| after.as_secs()))
                }
                Err(RequestError::ServerError { reason, .. }) => format!("failed {reason}"),
                Err(RequestError::Denied { reason }) => format!("denied {reason}"),
                Err(RequestError::TooLarge { .. }) => "too large".to_owned(),
                Err(RequestError::Rejected { reason, .. }) => format!("refused {reason}"),
            }
        };
        for (code, message, details, means) in [
            ("0", "", None, "ok"),
            ("14", "down", None, "later None"),
            ("4", "", None, "later None"),
            ("8", "", Some(&details[..]), "later Some(7)"),
            ("8", "quota", None, "denied a answered RESOURCE_EXHAUSTED: quota"),
            ("8", "received message larger than max (5 vs. 4)", None, "too large"),
            ("8", "gRPC message exceeds maximum size 4194304: 5000000", None, "too large"),
            ("11", "Error, decoded message length too large: found 5 bytes", None, "too large"),
            ("16", "who%20are%0Ayou", None, "denied a answered UNAUTHENTICATED: who are you"),
            ("3", "bad 100%", None, "refused a answered INVALID_ARGUMENT: bad 100%"),
            ("99", "", None, "refused a answered code 99: "),
            ("x", "", None, "later None"),
        ] {
            assert_eq!(read(code, message, details), means, "{code}");
        }
    }

    #[test]
    fn only_a_grpc_response_without_a_status_is_retried() {
        let ok = headers(&[("grpc-status", "0")]);
        let judge = |body: Vec<u8>, trailers: &HeaderMap| {
            from_grpc(&reply(200, "application/grpc", body), trailers, 5, "a")
        };
        let whole = frame(false, &partial(5, "no")).unwrap().to_vec();
        assert_eq!(rejected(judge(whole.clone(), &ok)), (5, "no".to_owned()));
        let mut packed = Vec::new();
        flate2::read::GzEncoder::new(&whole[5..], flate2::Compression::fast())
            .read_to_end(&mut packed)
            .unwrap();
        assert_eq!(rejected(judge(frame(true, &packed).unwrap().to_vec(), &ok)), (5, "no".to_owned()));
        for body in [vec![], whole[..4].to_vec(), whole[..6].to_vec(), [&[1], &whole[1..]].concat()] {
            assert!(matches!(judge(body, &ok), Ok(SinkResponse::AllStored)));
        }
        assert!(matches!(judge(whole, &HeaderMap::new()), Err(RequestError::Retryable { .. })));
    }
}
