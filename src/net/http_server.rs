//! The HTTP server loop of the network sources, the scrape endpoint, the API and the proxy.
//!
//! * One port serves HTTP/1 and HTTP/2; a connection's first bytes decide.
//! * Response bodies are streams, and each chunk is sent at once.
//! * Connections, header size and the wait for headers are bounded.
//! * Shutdown closes the listener and lets in-flight requests finish.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustix::net::sockopt;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::event::BoxFuture;

const MAX_HEADER_BYTES: u32 = 32 << 10;

/// The first bytes of the HTTP/2 connection preface. No HTTP/1 method begins with them.
const HTTP2_METHOD: &[u8] = b"PRI";

/// Idle time after which a peer is probed, so that a stream to an unreachable one ends.
pub const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A request whose body has not been read yet.
pub type ServerRequest = hyper::Request<Incoming>;

/// The reason why a body broke off. The server then aborts the response instead of ending it.
pub type BoxError = Box<dyn std::error::Error + Send + Sync>;

/// A response body: buffered (see [`full`]) or a stream, optionally with trailers.
pub type ServerBody = UnsyncBoxBody<Bytes, BoxError>;

/// A response whose body has not been sent yet.
pub type ServerResponse = hyper::Response<ServerBody>;

/// Responds to requests.
pub trait Handler: Send + Sync {
    /// Responds to one request from `peer`.
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse>;
}

/// A handler and the limits of its server.
#[derive(Clone)]
pub struct HttpServer {
    /// Responds to the requests.
    pub handler: Arc<dyn Handler>,
    /// Terminates TLS; `None` for plain HTTP.
    pub tls: Option<TlsAcceptor>,
    /// Further connections wait in the listen backlog. It also limits the streams of an HTTP/2 connection.
    pub max_connections: usize,
    /// Time allowed for the TLS handshake and for the next request's headers.
    pub header_timeout: Duration,
    /// Time allowed for in-flight requests at shutdown.
    pub drain_timeout: Duration,
}

impl HttpServer {
    /// A plain HTTP server for scrapers and probes, which poll at least once a minute or reconnect.
    pub fn for_scrapers(handler: Arc<dyn Handler>) -> HttpServer {
        let (header_timeout, drain_timeout) = (Duration::from_secs(90), Duration::from_secs(2));
        HttpServer { handler, tls: None, max_connections: 64, header_timeout, drain_timeout }
    }

    /// Serves until `shutdown` is true or closed.
    pub async fn serve(self, listener: TcpListener, mut shutdown: watch::Receiver<bool>) {
        let mut connections = JoinSet::new();
        loop {
            let accepted = tokio::select! {
                biased;
                () = stopped(&mut shutdown) => break,
                Some(_) = connections.join_next() => continue,
                accepted = listener.accept(), if connections.len() < self.max_connections => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    drop(connections.spawn(self.clone().handshake(stream, peer, shutdown.clone())))
                }
                Err(error) => {
                    tracing::warn!("cannot accept a connection: {error}");
                    tokio::time::sleep(ACCEPT_RETRY_DELAY).await;
                }
            }
        }
        drop(listener);
        let drained = async { while connections.join_next().await.is_some() {} };
        // A client that reads too slowly gets a truncated response.
        drop(tokio::time::timeout(self.drain_timeout, drained).await);
    }

    async fn handshake(self, stream: TcpStream, peer: SocketAddr, shutdown: watch::Receiver<bool>) {
        let _ = stream.set_nodelay(true);
        let _ = sockopt::set_socket_keepalive(&stream, true);
        let _ = sockopt::set_tcp_keepidle(&stream, KEEP_ALIVE);
        let Some(tls) = &self.tls else { return self.serve_connection(stream, peer, shutdown).await };
        match tokio::time::timeout(self.header_timeout, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve_connection(stream, peer, shutdown).await,
            _ => tracing::debug!(%peer, "TLS handshake failed"),
        }
    }

    async fn serve_connection(
        &self,
        stream: impl Connection,
        peer: SocketAddr,
        mut shutdown: watch::Receiver<bool>,
    ) {
        // Larger reads bypass the buffer.
        let mut stream = BufReader::with_capacity(HTTP2_METHOD.len(), stream);
        let is_http2 = tokio::select! {
            first = tokio::time::timeout(self.header_timeout, stream.fill_buf()) => match first {
                Ok(Ok(first)) => first == HTTP2_METHOD,
                _ => return,
            },
            () = stopped(&mut shutdown) => return,
        };
        let ended = match is_http2 {
            true => self.serve_http2(stream, peer, shutdown).await,
            false => self.serve_http1(stream, peer, shutdown).await,
        };
        if let Err(error) = ended {
            tracing::debug!(%peer, "connection ended: {error}");
        }
    }

    async fn serve_http1(
        &self,
        stream: impl Connection,
        peer: SocketAddr,
        mut shutdown: watch::Receiver<bool>,
    ) -> hyper::Result<()> {
        let service =
            service_fn(|request| async { Ok::<_, Infallible>(self.handler.call(peer, request).await) });
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout)
            .max_header_size(MAX_HEADER_BYTES as usize)
            .serve_connection(TokioIo::new(stream), service)
            .with_upgrades();
        let mut serving = std::pin::pin!(serving);
        tokio::select! {
            ended = &mut serving => return ended,
            () = stopped(&mut shutdown) => serving.as_mut().graceful_shutdown(),
        }
        serving.await
    }

    async fn serve_http2(
        &self,
        stream: impl Connection,
        peer: SocketAddr,
        mut shutdown: watch::Receiver<bool>,
    ) -> hyper::Result<()> {
        let requested = Notify::new();
        let service = service_fn(|request| {
            requested.notify_one();
            let handler = self.handler.clone();
            async move { Ok::<_, Infallible>(handler.call(peer, request).await) }
        });
        let serving = http2::Builder::new(TokioExecutor::new())
            .timer(TokioTimer::new())
            .keep_alive_interval(KEEP_ALIVE)
            .max_concurrent_streams(u32::try_from(self.max_connections).ok())
            .max_header_list_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut serving = std::pin::pin!(serving);
        let mut is_used = false;
        loop {
            tokio::select! {
                biased;
                ended = &mut serving => return ended,
                () = requested.notified() => is_used = true,
                () = tokio::time::sleep(self.header_timeout) => break,
                () = stopped(&mut shutdown) => break,
            }
        }
        // A graceful shutdown would wait for a client that never completes the handshake.
        if !is_used {
            return Ok(());
        }
        serving.as_mut().graceful_shutdown();
        serving.await
    }
}

/// A plain or encrypted connection.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection for T {}

async fn stopped(shutdown: &mut watch::Receiver<bool>) {
    // A closed channel also means shutdown.
    let _ = shutdown.wait_for(|stop| *stop).await;
}

/// A buffered body.
pub fn full(bytes: impl Into<Bytes>) -> ServerBody {
    Full::new(bytes.into()).map_err(|never| match never {}).boxed_unsync()
}

/// Builds a response.
pub fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> ServerResponse {
    let mut response = hyper::Response::new(full(body));
    *response.status_mut() = status;
    response.headers_mut().insert(CONTENT_TYPE, HeaderValue::from_static(content_type));
    response
}

/// Builds a plain-text response.
pub fn text_response(status: StatusCode, text: impl Into<Bytes>) -> ServerResponse {
    response(status, "text/plain; charset=utf-8", text)
}

/// The 405 response of a read-only route.
pub fn get_only() -> ServerResponse {
    let mut response = text_response(StatusCode::METHOD_NOT_ALLOWED, "use GET\n");
    response.headers_mut().insert(ALLOW, HeaderValue::from_static("GET, HEAD"));
    response
}
