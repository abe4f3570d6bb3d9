//! The HTTP server loop of the network sources, the scrape endpoint, the API and the proxy.
//!
//! * One port serves HTTP/1 and HTTP/2; a connection's first bytes decide.
//! * Response bodies are streams, and each chunk is sent at once.
//! * Connections, header size and the wait for headers are bounded.
//! * At the limit of connections, a new one replaces the one that has been idle longest. A connection is idle unless a
//!   handler runs or streams for it, so a client that is slow to send headers or to read a buffered body is idle too.
//! * Shutdown closes the listener and lets in-flight requests finish.

use std::collections::HashMap;
use std::net::SocketAddr;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use http_body_util::combinators::UnsyncBoxBody;
use http_body_util::{BodyExt as _, Full};
use hyper::StatusCode;
use hyper::body::{Body as _, Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::{http1, http2};
use hyper::service::service_fn;
use hyper_util::rt::{TokioExecutor, TokioIo, TokioTimer};
use rustix::net::sockopt;
use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, BufReader};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::{Notify, watch};
use tokio::task::{self, AbortHandle, JoinSet};
use tokio_rustls::TlsAcceptor;

use crate::base::event::BoxFuture;

const MAX_HEADER_BYTES: u32 = 32 << 10;

/// The first bytes of the HTTP/2 connection preface. No HTTP/1 method begins with them.
const HTTP2_METHOD: &[u8] = b"PRI";

/// Idle time after which a peer is probed, so that a stream to an unreachable one ends.
pub const KEEP_ALIVE: Duration = Duration::from_secs(60);

/// Delay after a failed `accept`, and between searches for an idle connection.
pub const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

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
    /// Further connections replace idle ones, or else wait in the listen backlog. Half the limit of open files applies
    /// if that is lower. It also limits the streams of an HTTP/2 connection.
    pub max_connections: usize,
    /// Time allowed for the TLS handshake and for the next request's headers.
    pub header_timeout: Duration,
    /// Time allowed for in-flight requests at shutdown.
    pub drain_timeout: Duration,
}

/// The number of connections to serve at once: `wanted`, or half the limit of open files if that is lower.
pub fn connection_limit(wanted: usize) -> usize {
    let open_files = rlimit::getrlimit(rlimit::Resource::NOFILE).map_or(u64::MAX, |(soft, _)| soft);
    wanted.min(usize::try_from(open_files / 2).unwrap_or(usize::MAX))
}

/// Makes an accepted connection answer without delay, and notice a client that has vanished.
pub fn tune(stream: &TcpStream) {
    let _ = stream.set_nodelay(true);
    let _ = sockopt::set_socket_keepalive(stream, true);
    let _ = sockopt::set_tcp_keepidle(stream, KEEP_ALIVE);
}

impl HttpServer {
    /// A plain HTTP server for scrapers and probes, which poll at least once a minute or reconnect.
    pub fn for_scrapers(handler: Arc<dyn Handler>) -> HttpServer {
        let (header_timeout, drain_timeout) = (Duration::from_secs(90), Duration::from_secs(2));
        HttpServer { handler, tls: None, max_connections: 64, header_timeout, drain_timeout }
    }

    /// Serves until `shutdown` is true or closed.
    pub async fn serve(self, listener: TcpListener, mut shutdown: watch::Receiver<bool>) {
        let limit = connection_limit(self.max_connections);
        let mut connections = JoinSet::new();
        let mut usage: HashMap<task::Id, (AbortHandle, Arc<Usage>)> = HashMap::new();
        let mut newest = None;
        loop {
            let is_over_limit = connections.len() > limit;
            if is_over_limit {
                let others = usage.iter().filter(|(id, _)| Some(**id) != newest);
                let idle = others.filter_map(|(_, (task, usage))| Some((usage.idle_since()?, task)));
                if let Some((_, task)) = idle.min_by_key(|(since, _)| *since) {
                    task.abort();
                }
            }
            let accepted = tokio::select! {
                biased;
                () = stopped(&mut shutdown) => break,
                Some(ended) = connections.join_next_with_id() => {
                    usage.remove(&ended.map_or_else(|error| error.id(), |(id, ())| id));
                    continue;
                }
                () = tokio::time::sleep(ACCEPT_RETRY_DELAY), if is_over_limit => continue,
                accepted = listener.accept(), if !is_over_limit => accepted,
            };
            match accepted {
                Ok((stream, peer)) => {
                    let own = Arc::new(Usage(Mutex::new((0, Instant::now()))));
                    let handler =
                        Arc::new(TrackedHandler { inner: self.handler.clone(), usage: own.clone() });
                    let server = HttpServer { handler, ..self.clone() };
                    let task = connections.spawn(server.handshake(stream, peer, shutdown.clone()));
                    newest = Some(task.id());
                    usage.insert(task.id(), (task, own));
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
        tune(&stream);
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
        let service = service_fn(|request| async { unless_dropped(self.handler.call(peer, request).await) });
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
            async move { unless_dropped(handler.call(peer, request).await) }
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

/// A connection's requests in progress, and when it was opened or last finished one.
struct Usage(Mutex<(usize, Instant)>);

impl Usage {
    fn lock(&self) -> MutexGuard<'_, (usize, Instant)> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn idle_since(&self) -> Option<Instant> {
        let (requests, since) = *self.lock();
        (requests == 0).then_some(since)
    }
}

/// Counts a request as in progress until it is dropped.
struct ActiveRequest(Arc<Usage>);

impl Drop for ActiveRequest {
    fn drop(&mut self) {
        let mut usage = self.0.lock();
        *usage = (usage.0 - 1, Instant::now());
    }
}

/// The handler of one connection, which keeps its [`Usage`].
struct TrackedHandler {
    inner: Arc<dyn Handler>,
    usage: Arc<Usage>,
}

impl Handler for TrackedHandler {
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        self.usage.lock().0 += 1;
        let active = ActiveRequest(self.usage.clone());
        Box::pin(async move {
            let response = self.inner.call(peer, request).await;
            if response.body().size_hint().exact().is_some() {
                return response;
            }
            // The closure owns the guard, so the request lasts as long as its stream.
            let hold = move |error| {
                let _active = &active;
                error
            };
            response.map(|body| body.map_err(hold).boxed_unsync())
        })
    }
}

/// A plain or encrypted connection.
trait Connection: AsyncRead + AsyncWrite + Unpin + Send + 'static {}

impl<T: AsyncRead + AsyncWrite + Unpin + Send + 'static> Connection for T {}

/// Waits for the shutdown.
pub async fn stopped(shutdown: &mut watch::Receiver<bool>) {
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

/// Marks a response that is not sent.
#[derive(Clone, Copy, Debug, thiserror::Error)]
#[error("the handler has dropped the connection")]
struct DroppedConnection;

/// In place of a response, closes the connection, or resets the stream of HTTP/2.
pub fn dropped_connection() -> ServerResponse {
    let mut response = text_response(StatusCode::BAD_GATEWAY, "");
    response.extensions_mut().insert(DroppedConnection);
    response
}

fn unless_dropped(response: ServerResponse) -> Result<ServerResponse, DroppedConnection> {
    response.extensions().get().copied().map_or(Ok(response), Err)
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

#[cfg(test)]
mod tests {
    use hyper::body::Frame;
    use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

    use super::*;

    /// Answers `/stream` with a body that never ends, `/large` with more than a socket buffers, and all else briefly.
    struct Routes;

    impl Handler for Routes {
        fn call(&self, _: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
            let endless = futures_util::stream::pending::<Result<Frame<Bytes>, BoxError>>();
            Box::pin(std::future::ready(hyper::Response::new(match request.uri().path() {
                "/stream" => http_body_util::StreamBody::new(endless).boxed_unsync(),
                "/large" => full(vec![b'x'; 16 << 20]),
                _ => full("ok"),
            })))
        }
    }

    async fn send(address: SocketAddr, text: &str) -> TcpStream {
        let mut stream = TcpStream::connect(address).await.unwrap();
        stream.write_all(text.as_bytes()).await.unwrap();
        stream
    }

    async fn get(address: SocketAddr, path: &str) -> TcpStream {
        let mut stream = send(address, &format!("GET {path} HTTP/1.1\r\nHost: x\r\n\r\n")).await;
        let mut start = [0; 12];
        stream.read_exact(&mut start).await.unwrap();
        assert_eq!(&start, b"HTTP/1.1 200");
        stream
    }

    #[tokio::test]
    async fn new_connections_replace_idle_and_slow_ones_but_no_stream() {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let (address, (_stop, shutdown)) = (listener.local_addr().unwrap(), watch::channel(false));
        let server = HttpServer {
            max_connections: 3,
            header_timeout: Duration::from_secs(3600),
            ..HttpServer::for_scrapers(Arc::new(Routes))
        };
        tokio::spawn(server.serve(listener, shutdown));
        let test = async {
            let mut streaming = get(address, "/stream").await;
            let mut stalled = Vec::new();
            for _ in 0..3 {
                for start in ["", "GET / HT", "PRI * HTTP/2.0\r\n\r\nSM\r\n\r\n"] {
                    stalled.push(send(address, start).await);
                }
                stalled.extend([get(address, "/").await, get(address, "/large").await]);
            }
            let _last = (get(address, "/").await, get(address, "/").await);
            for mut stream in stalled {
                // Returns once the server has closed or reset the connection.
                drop(tokio::io::copy(&mut stream, &mut tokio::io::sink()).await);
            }
            let mut sink = tokio::io::sink();
            let closed = tokio::io::copy(&mut streaming, &mut sink);
            assert!(tokio::time::timeout(Duration::from_millis(50), closed).await.is_err());
        };
        tokio::time::timeout(Duration::from_secs(120), test).await.unwrap();
    }
}
