//! Request handling of the `http` source.
//!
//! * Every wait has a timeout, so one client cannot block another.
//! * Shutdown closes the listener and lets in-flight requests finish.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{
    ALLOW, AUTHORIZATION, CONNECTION, CONTENT_ENCODING, CONTENT_TYPE, HeaderValue, RETRY_AFTER,
    WWW_AUTHENTICATE,
};
use hyper::{HeaderMap, Method, Request, Response, StatusCode};
use tokio::net::TcpListener;
use tokio::sync::OwnedSemaphorePermit;
use tokio_rustls::TlsAcceptor;

use super::body::{BodyError, BodyLines, ContentEncoding, ContentType, to_lines};
use super::{RequestResult, ServerState};
use crate::event::BoxFuture;
use crate::input::Shutdown;
use crate::net::http_server::{Handler, HttpServer, ServerRequest, ServerResponse, full};
use crate::telemetry::receive_counters::RECEIVE;

/// Further connections wait in the listen backlog.
const MAX_CONNECTIONS: usize = 1024;

/// Serves until shutdown, then finishes in-flight requests.
pub(super) async fn run(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    server: Arc<ServerState>,
    shutdown: Shutdown,
) {
    let header_timeout = server.settings.read_timeout.0;
    // Requests have their own timeouts.
    let drain_timeout = Duration::MAX;
    HttpServer { handler: server, tls, max_connections: MAX_CONNECTIONS, header_timeout, drain_timeout }
        .serve(listener, shutdown)
        .await;
}

impl Handler for ServerState {
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        Box::pin(self.handle(peer.ip(), request))
    }
}

/// A fully read request that passed all checks.
struct AcceptedRequest {
    body: Vec<u8>,
    encoding: ContentEncoding,
    content_type: ContentType,
    key: Option<HeaderValue>,
    /// Its share of the body budget.
    _share: OwnedSemaphorePermit,
}

impl ServerState {
    async fn handle(&self, from: IpAddr, request: Request<Incoming>) -> ServerResponse {
        RECEIVE.requests.add(1);
        let Ok(_permit) = self.requests.clone().try_acquire_owned() else {
            RECEIVE.busy.add(1);
            return closing(busy("too many concurrent requests"));
        };
        let read = match self.read(request).await {
            Ok(read) => read,
            // The rest of the body is unread, so the connection cannot be reused.
            Err(response) => return closing(response),
        };
        let (encoding, content_type, limit) = (read.encoding, read.content_type, self.max_body);
        // Reserve separate budget for the output, then decompress on a blocking thread.
        let Ok(share) = self.body_budget.clone().try_acquire_many_owned(permits_for(
            if encoding == ContentEncoding::None { read.body.len() } else { limit },
        )) else {
            RECEIVE.busy.add(1);
            return busy("request buffer is full");
        };
        let body = read.body;
        let decoded =
            tokio::task::spawn_blocking(move || to_lines(&body, encoding, content_type, limit)).await;
        let lines = match decoded {
            Ok(Ok(lines)) => lines,
            Ok(Err(BodyError::TooLarge)) => {
                RECEIVE.too_large.add(1);
                return error_response(StatusCode::PAYLOAD_TOO_LARGE, &self.too_large());
            }
            Ok(Err(BodyError::Corrupt(error))) => {
                RECEIVE.unreadable.add(1);
                return error_response(
                    StatusCode::BAD_REQUEST,
                    &format!("the body cannot be decompressed: {error}"),
                );
            }
            Ok(Err(BodyError::UnclosedArray(bytes))) => {
                RECEIVE.unreadable.add(1);
                let why = format!("the JSON array ends after {bytes} bytes without its closing bracket");
                return error_response(StatusCode::BAD_REQUEST, &why);
            }
            Err(_) => return error_response(StatusCode::INTERNAL_SERVER_ERROR, "the body cannot be read"),
        };
        let response = self.deliver(from, read.key.as_ref(), &lines).await;
        drop(share);
        response
    }

    /// Sends the lines and responds once they are acknowledged.
    async fn deliver(&self, from: IpAddr, key: Option<&HeaderValue>, lines: &BodyLines) -> ServerResponse {
        RECEIVE.not_json.add(lines.not_json);
        let result = match lines.count {
            0 => RequestResult::Acked,
            _ => self.send_and_wait(from, key.map(HeaderValue::as_bytes), &lines.text).await,
        };
        match result {
            RequestResult::Acked => {
                RECEIVE.events.add(lines.count);
                let mut text = serde_json::json!({ "events": lines.count });
                if lines.not_json > 0 {
                    text["not_json"] = lines.not_json.into();
                }
                with_body(StatusCode::OK, &text)
            }
            RequestResult::Unconfirmed | RequestResult::PipelineClosed => {
                RECEIVE.unacknowledged.add(1);
                let why = match result {
                    RequestResult::PipelineClosed => "the pipeline has ended",
                    _ => "not delivered in time; send it again",
                };
                let mut response = error_response(StatusCode::SERVICE_UNAVAILABLE, why);
                response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("5"));
                response
            }
        }
    }

    /// Validates and reads a request, or returns the error response.
    async fn read(&self, request: Request<Incoming>) -> Result<AcceptedRequest, ServerResponse> {
        let (head, mut body) = request.into_parts();
        if let Some(token) = &self.settings.token
            && !is_allowed(&head.headers, token)
        {
            RECEIVE.unauthorized.add(1);
            let mut response =
                error_response(StatusCode::UNAUTHORIZED, "a token is needed: Authorization: Bearer TOKEN");
            response.headers_mut().insert(WWW_AUTHENTICATE, HeaderValue::from_static("Bearer"));
            return Err(response);
        }
        if head.uri.path() != self.settings.path {
            let hint = format!("send events to {}", self.settings.path);
            return Err(error_response(StatusCode::NOT_FOUND, &hint));
        }
        if !matches!(head.method, Method::POST | Method::PUT) {
            let mut response = error_response(StatusCode::METHOD_NOT_ALLOWED, "send events with POST");
            response.headers_mut().insert(ALLOW, HeaderValue::from_static("POST, PUT"));
            return Err(response);
        }
        if self.rate.as_ref().is_some_and(|rate| !rate.try_acquire(Instant::now())) {
            RECEIVE.busy.add(1);
            return Err(busy("too many requests per second"));
        }
        let header = |name| head.headers.get(name).map_or(&b""[..], HeaderValue::as_bytes);
        let Some(encoding) = ContentEncoding::parse(header(CONTENT_ENCODING)) else {
            RECEIVE.unreadable.add(1);
            let why = "Content-Encoding may be identity, gzip or zstd";
            return Err(error_response(StatusCode::UNSUPPORTED_MEDIA_TYPE, why));
        };
        if body.size_hint().lower() > self.max_body as u64 {
            RECEIVE.too_large.add(1);
            return Err(error_response(StatusCode::PAYLOAD_TOO_LARGE, &self.too_large()));
        }
        let timeout = self.settings.read_timeout.0;
        let Ok(read) = tokio::time::timeout(timeout, self.read_body(&mut body)).await else {
            RECEIVE.unreadable.add(1);
            return Err(error_response(StatusCode::REQUEST_TIMEOUT, "timed out reading the body"));
        };
        let (body, share) = read?;
        Ok(AcceptedRequest {
            body,
            encoding,
            content_type: ContentType::parse(header(CONTENT_TYPE)),
            key: head.headers.get("idempotency-key").filter(|key| !key.is_empty()).cloned(),
            _share: share,
        })
    }

    async fn read_body(
        &self,
        body: &mut Incoming,
    ) -> Result<(Vec<u8>, OwnedSemaphorePermit), ServerResponse> {
        let mut bytes = Vec::new();
        let mut share: Option<OwnedSemaphorePermit> = None;
        loop {
            let frame = match body.frame().await {
                Some(Ok(frame)) => frame,
                Some(Err(error)) => {
                    RECEIVE.unreadable.add(1);
                    return Err(error_response(
                        StatusCode::BAD_REQUEST,
                        &format!("the body cannot be read: {error}"),
                    ));
                }
                None => break,
            };
            let Ok(data) = frame.into_data() else { continue };
            if bytes.len() + data.len() > self.max_body {
                RECEIVE.too_large.add(1);
                return Err(error_response(StatusCode::PAYLOAD_TOO_LARGE, &self.too_large()));
            }
            bytes.extend_from_slice(&data);
            if !self.grow(&mut share, bytes.len()) {
                return Err(busy("request buffer is full"));
            }
        }
        if !self.grow(&mut share, bytes.len().max(1)) {
            return Err(busy("request buffer is full"));
        }
        let share = share.ok_or_else(|| busy("request buffer is full"))?;
        Ok((bytes, share))
    }

    /// Grows `share` to cover `bytes`. Returns `false` if the body budget is exhausted.
    fn grow(&self, share: &mut Option<OwnedSemaphorePermit>, bytes: usize) -> bool {
        let has = share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) as u32;
        let more = permits_for(bytes).saturating_sub(has);
        if more == 0 {
            return true;
        }
        let Ok(more) = self.body_budget.clone().try_acquire_many_owned(more) else {
            RECEIVE.busy.add(1);
            return false;
        };
        match share {
            Some(share) => share.merge(more),
            None => *share = Some(more),
        }
        true
    }

    fn too_large(&self) -> String {
        format!("the body exceeds the limit of {}", self.settings.max_body)
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024).max(1)).unwrap_or(u32::MAX)
}

/// Checks the bearer token. Compares every byte, so that timing does not reveal which one differs.
fn is_allowed(headers: &HeaderMap, token: &str) -> bool {
    let Some(given) = headers.get(AUTHORIZATION) else { return false };
    let given = given.as_bytes();
    let Some((scheme, given)) = given.split_at_checked(7) else { return false };
    let given = given.trim_ascii();
    let differs = given.iter().zip(token.as_bytes()).fold(0, |differs, (a, b)| differs | (a ^ b));
    scheme.eq_ignore_ascii_case(b"bearer ") && given.len() == token.len() && differs == 0
}

fn busy(why: &str) -> ServerResponse {
    let mut response = error_response(StatusCode::TOO_MANY_REQUESTS, why);
    response.headers_mut().insert(RETRY_AFTER, HeaderValue::from_static("1"));
    response
}

fn closing(mut response: ServerResponse) -> ServerResponse {
    response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
    response
}

fn error_response(status: StatusCode, why: &str) -> ServerResponse {
    with_body(status, &serde_json::json!({ "error": why }))
}

fn with_body(status: StatusCode, text: &serde_json::Value) -> ServerResponse {
    let mut response = Response::new(full(format!("{text}\n")));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static("application/json"));
    response
}
