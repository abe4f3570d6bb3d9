//! OTLP's three transports: the framing of a request, and the responses that the specification prescribes.

use std::borrow::Cow;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD_NO_PAD;
use http_body_util::BodyExt as _;
use hyper::header::{CONTENT_TYPE, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode};
use prost::Message as _;

use crate::base::net::http_server::{ServerResponse, response};
use crate::base::net::otlp::{RetryDelay, RetryInfo, RpcStatus, StatusDetail};
use crate::pipeline::sources::shared::receiver::{ContentEncoding, Refusal};

const GRPC_STATUS: HeaderName = HeaderName::from_static("grpc-status");

/// How a request and its response are encoded.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Transport {
    Protobuf,
    Json,
    Grpc,
}

impl Transport {
    /// The transport that a request's `Content-Type` selects.
    pub(super) fn of(head: &Parts) -> Option<Transport> {
        let content_type = head.headers.get(CONTENT_TYPE)?.to_str().ok()?.split(';').next()?;
        match content_type.trim().to_ascii_lowercase().as_str() {
            "application/x-protobuf" | "application/protobuf" => Some(Transport::Protobuf),
            "application/json" => Some(Transport::Json),
            "application/grpc" | "application/grpc+proto" => Some(Transport::Grpc),
            _ => None,
        }
    }

    fn response(self, status: StatusCode, body: Vec<u8>) -> ServerResponse {
        let content_type = match self {
            Transport::Protobuf => "application/x-protobuf",
            Transport::Json => "application/json",
            Transport::Grpc => "application/grpc",
        };
        let mut response = response(status, content_type, body);
        if self == Transport::Grpc {
            response
                .headers_mut()
                .insert("grpc-accept-encoding", HeaderValue::from_static("identity,gzip,zstd"));
        }
        response
    }

    /// An empty export response, which means full success for every signal.
    pub(super) fn accept(self) -> ServerResponse {
        match self {
            Transport::Protobuf => self.response(StatusCode::OK, Vec::new()),
            Transport::Json => self.response(StatusCode::OK, b"{}".to_vec()),
            Transport::Grpc => {
                let trailers = HeaderMap::from_iter([(GRPC_STATUS, HeaderValue::from(0))]);
                // The prefix of an uncompressed message of length 0.
                self.response(StatusCode::OK, vec![0; 5])
                    .map(|body| body.with_trailers(std::future::ready(Some(Ok(trailers)))).boxed_unsync())
            }
        }
    }

    /// A `google.rpc.Status`: over HTTP in the body, over gRPC in the headers of a response without a message.
    pub(super) fn refuse(self, refusal: &Refusal) -> ServerResponse {
        let status = rpc_status(refusal);
        let body = match self {
            Transport::Protobuf => status.encode_to_vec(),
            Transport::Json => {
                serde_json::json!({ "code": status.code, "message": status.message }).to_string().into_bytes()
            }
            Transport::Grpc => return refuse_grpc(&status),
        };
        // Some exporters repeat a request only after 5xx.
        let is_temporary = refusal.retry_after().is_some();
        let mut response =
            self.response(if is_temporary { StatusCode::SERVICE_UNAVAILABLE } else { refusal.status }, body);
        refusal.add_headers(response.headers_mut(), "POST");
        response
    }
}

/// Translates a refusal. Clients repeat a request after `DEADLINE_EXCEEDED` and `UNAVAILABLE`, but not after
/// `RESOURCE_EXHAUSTED` without a `RetryInfo`.
fn rpc_status(refusal: &Refusal) -> RpcStatus {
    let code = match refusal.status.as_u16() {
        400 => 3,              // INVALID_ARGUMENT
        408 => 4,              // DEADLINE_EXCEEDED
        413 => 8,              // RESOURCE_EXHAUSTED
        404 | 405 | 415 => 12, // UNIMPLEMENTED
        429 | 503 => 14,       // UNAVAILABLE
        401 => 16,             // UNAUTHENTICATED
        _ => 13,               // INTERNAL
    };
    let retry = refusal.retry_after().map(|seconds| StatusDetail {
        type_url: "type.googleapis.com/google.rpc.RetryInfo".to_owned(),
        value: RetryInfo { delay: Some(RetryDelay { seconds: seconds.into(), nanos: 0 }) }.encode_to_vec(),
    });
    RpcStatus { code, message: refusal.message.clone(), details: retry.into_iter().collect() }
}

fn refuse_grpc(status: &RpcStatus) -> ServerResponse {
    let mut response = Transport::Grpc.response(StatusCode::OK, Vec::new());
    let is_plain = |_, byte| matches!(byte, b' '..=b'~') && byte != b'%';
    response.headers_mut().insert(GRPC_STATUS, status.code.into());
    for (name, text) in [
        ("grpc-message", crate::base::lexer::percent::encode_unless(&status.message, is_plain)),
        ("grpc-status-details-bin", STANDARD_NO_PAD.encode(status.encode_to_vec())),
    ] {
        response
            .headers_mut()
            .insert(name, HeaderValue::try_from(text).expect("the text is printable ASCII"));
    }
    response
}

/// The only message of a gRPC request, decompressed to at most `limit` bytes.
pub(super) fn grpc_message<'a>(head: &Parts, body: &'a [u8], limit: usize) -> Result<Cow<'a, [u8]>, Refusal> {
    let broken = || Refusal::unreadable("the body is not exactly one gRPC message");
    let ([flag, length @ ..], message) = body.split_first_chunk::<5>().ok_or_else(broken)?;
    if u32::from_be_bytes(*length) as usize != message.len() || *flag > 1 {
        return Err(broken());
    }
    if *flag == 0 {
        return Ok(Cow::Borrowed(message));
    }
    let encoding = head.headers.get("grpc-encoding").map_or(&b""[..], HeaderValue::as_bytes);
    match ContentEncoding::parse("grpc-encoding", encoding)? {
        ContentEncoding::None => {
            Err(Refusal::unreadable("the message is compressed, but grpc-encoding is not set"))
        }
        encoding => encoding.decompress(message, limit),
    }
}
