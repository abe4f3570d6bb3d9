//! Reads requests within the limits and answers them.
//!
//! * Every wait has a timeout, so one client cannot block another.
//! * At shutdown, it takes the requests that the kernel has accepted, closes the listener, and lets them finish.

use std::net::{IpAddr, SocketAddr};
use std::os::fd::AsFd as _;
use std::sync::Arc;
use std::time::Instant;

use http_body_util::BodyExt as _;
use hyper::body::{Body as _, Incoming};
use hyper::header::{AUTHORIZATION, CONNECTION, CONTENT_ENCODING, HeaderValue};
use hyper::http::request::Parts;
use hyper::{HeaderMap, StatusCode, Version};
use tokio::net::TcpListener;
use tokio::sync::{OwnedSemaphorePermit, watch};
use tokio_rustls::TlsAcceptor;

use super::encoding::ContentEncoding;
use super::refusal::Refusal;
use super::{BodyLines, DRAIN_TIME, ServerState, buffer_limit, has_queue};
use crate::base::event::BoxFuture;
use crate::base::net::http_server::{Handler, HttpServer, ServerRequest, ServerResponse, stopped};
use crate::base::net::tasks;
use crate::base::telemetry::receive_counters::RECEIVE;
use crate::pipeline::sources::shared::Shutdown;

/// See [`HttpServer::max_connections`].
const MAX_CONNECTIONS: usize = 1024;

/// Serves until shutdown, then finishes in-flight requests.
pub(super) async fn run(
    listener: TcpListener,
    tls: Option<TlsAcceptor>,
    server: Arc<ServerState>,
    mut shutdown: Shutdown,
) {
    let header_timeout = server.settings.read_timeout.0;
    // A request waits for its body, its conversion and its acks. An HTTP/2 client may never confirm the shutdown.
    let drain_timeout = header_timeout.saturating_add(server.timeout.saturating_mul(2));
    let queue = listener.as_fd().try_clone_to_owned();
    let closed = watch::Sender::new(false);
    let http = HttpServer {
        handler: server.clone(),
        tls,
        max_connections: MAX_CONNECTIONS,
        header_timeout,
        drain_timeout,
    };

    let closing = async {
        stopped(&mut shutdown).await;
        tokio::time::sleep(DRAIN_TIME).await;
        let has_all_clients = queue.is_ok_and(|queue| !has_queue(&queue));
        closed.send_replace(true);
        has_all_clients
    };
    let ((), has_all_clients) = tokio::join!(http.serve(listener, closed.subscribe()), closing);
    if has_all_clients {
        server.intake.confirm_last_read();
    }
}

impl Handler for ServerState {
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        Box::pin(self.handle(peer.ip(), request))
    }
}

/// A fully read body whose request passed all checks.
struct BufferedBody {
    bytes: Vec<u8>,
    encoding: ContentEncoding,
    /// Its share of the body budget.
    share: Option<OwnedSemaphorePermit>,
}

impl ServerState {
    async fn handle(&self, from: IpAddr, request: ServerRequest) -> ServerResponse {
        RECEIVE.requests.add(1);
        let (head, mut incoming) = request.into_parts();
        let Ok(_permit) = self.requests.try_acquire() else {
            return self.refuse_unread(&head, incoming, &Refusal::busy("too many concurrent requests"));
        };
        let body = match self.read(&head, &mut incoming).await {
            Ok(body) => body,
            Err(refusal) => return self.refuse_unread(&head, incoming, &refusal),
        };
        let head = Arc::new(head);
        match self.deliver(from, &head, body).await {
            Ok(lines) => self.protocol.accept(&head, &lines),
            Err(refusal) => self.refuse(&head, &refusal),
        }
    }

    fn refuse(&self, head: &Parts, refusal: &Refusal) -> ServerResponse {
        refusal.count();
        self.protocol.refuse(head, refusal)
    }

    /// Refuses a request and discards the rest of its body. Most clients read the response only after sending all of
    /// it, and would take a reset connection for a reason to retry.
    fn refuse_unread(&self, head: &Parts, mut body: Incoming, refusal: &Refusal) -> ServerResponse {
        if refusal.status != StatusCode::REQUEST_TIMEOUT {
            let discard = async move { while let Some(Ok(_)) = body.frame().await {} };
            tasks::spawn(tokio::time::timeout(self.settings.read_timeout.0, discard));
        }
        let mut response = self.refuse(head, refusal);
        if head.version < Version::HTTP_2 {
            response.headers_mut().insert(CONNECTION, HeaderValue::from_static("close"));
        }
        response
    }

    /// Converts a body to lines, sends them and returns once they are acknowledged.
    async fn deliver(
        &self,
        from: IpAddr,
        head: &Arc<Parts>,
        body: BufferedBody,
    ) -> Result<BodyLines, Refusal> {
        let BufferedBody { bytes, encoding, mut share } = body;
        let (protocol, request, limit) = (self.protocol.clone(), head.clone(), self.max_body);
        let turn = tokio::time::timeout(self.timeout, self.conversions.clone().acquire_owned()).await;
        let turn = turn.map_err(|_| Refusal::busy("too many requests wait for decoding"))?;
        let converted = tasks::spawn_blocking(move || {
            let _turn = turn;
            protocol.to_lines(&request, &encoding.decompress(&bytes, limit)?, limit)
        });
        let failed = |_| Refusal::new(StatusCode::INTERNAL_SERVER_ERROR, "the body cannot be read");
        let lines = converted.await.map_err(failed)??;
        self.grow(&mut share, lines.text.len().min(buffer_limit(limit)))?;
        RECEIVE.not_json.add(lines.not_json);
        if lines.count > 0 {
            let key = head.headers.get("idempotency-key").filter(|key| !key.is_empty());
            self.send_and_wait(from, key.map(HeaderValue::as_bytes), &lines.text).await?;
        }
        RECEIVE.events.add(lines.count);
        Ok(lines)
    }

    /// Validates and reads a request.
    async fn read(&self, head: &Parts, incoming: &mut Incoming) -> Result<BufferedBody, Refusal> {
        if let Some(token) = &*self.token.current()
            && !is_allowed(&head.headers, token)
        {
            return Err(Refusal::new(
                StatusCode::UNAUTHORIZED,
                "a token is needed: Authorization: Bearer TOKEN",
            ));
        }
        self.protocol.check(head)?;
        if self.rate.as_ref().is_some_and(|rate| !rate.try_acquire(Instant::now())) {
            return Err(Refusal::busy("too many requests per second"));
        }
        let encoding = head.headers.get(CONTENT_ENCODING).map_or(&b""[..], HeaderValue::as_bytes);
        let encoding = ContentEncoding::parse("Content-Encoding", encoding)?;
        if incoming.size_hint().lower() > self.max_body as u64 {
            return Err(Refusal::too_large(self.max_body));
        }
        let mut body = BufferedBody { bytes: Vec::new(), encoding, share: None };
        tokio::time::timeout(self.settings.read_timeout.0, self.read_body(incoming, &mut body))
            .await
            .map_err(|_| Refusal::new(StatusCode::REQUEST_TIMEOUT, "timed out reading the body"))??;
        Ok(body)
    }

    async fn read_body(&self, incoming: &mut Incoming, body: &mut BufferedBody) -> Result<(), Refusal> {
        while let Some(frame) = incoming.frame().await {
            let frame =
                frame.map_err(|error| Refusal::unreadable(format!("the body cannot be read: {error}")))?;
            let Ok(data) = frame.into_data() else { continue };
            if body.bytes.len() + data.len() > self.max_body {
                return Err(Refusal::too_large(self.max_body));
            }
            body.bytes.extend_from_slice(&data);
            self.grow(&mut body.share, body.bytes.len())?;
        }
        Ok(())
    }

    /// Grows `share` to cover `bytes`, unless the body budget is exhausted.
    fn grow(&self, share: &mut Option<OwnedSemaphorePermit>, bytes: usize) -> Result<(), Refusal> {
        let has = share.as_ref().map_or(0, OwnedSemaphorePermit::num_permits) as u32;
        let more = permits_for(bytes).saturating_sub(has);
        if more == 0 {
            return Ok(());
        }
        let more = self.body_budget.clone().try_acquire_many_owned(more);
        let more = more.map_err(|_| Refusal::busy("request buffer is full"))?;
        match share {
            Some(share) => share.merge(more),
            None => *share = Some(more),
        }
        Ok(())
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(1024).max(1)).unwrap_or(u32::MAX)
}

/// Checks the bearer token.
fn is_allowed(headers: &HeaderMap, token: &str) -> bool {
    let Some(given) = headers.get(AUTHORIZATION) else { return false };
    let given = given.as_bytes();
    let Some((scheme, given)) = given.split_at_checked(7) else { return false };
    let given = given.trim_ascii();
    scheme.eq_ignore_ascii_case(b"bearer ") && is_same_secret(given, token.as_bytes())
}

/// Compares every byte, so that timing does not reveal which one differs.
pub fn is_same_secret(given: &[u8], expected: &[u8]) -> bool {
    let differs = given.iter().zip(expected).fold(0, |differs, (a, b)| differs | (a ^ b));
    given.len() == expected.len() && differs == 0
}
