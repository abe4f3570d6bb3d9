//! The HTTP/1.1 server loop of the `http` source, the scrape endpoint and the API.
//!
//! * Connections, header size and the wait for headers are bounded.
//! * Shutdown closes the listener and lets in-flight requests finish.

use std::convert::Infallible;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;

use http_body_util::Full;
use hyper::StatusCode;
use hyper::body::{Bytes, Incoming};
use hyper::header::{ALLOW, CONTENT_TYPE, HeaderValue};
use hyper::server::conn::http1;
use hyper::service::service_fn;
use hyper_util::rt::{TokioIo, TokioTimer};
use tokio::io::{AsyncRead, AsyncWrite};
use tokio::net::{TcpListener, TcpStream};
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio_rustls::TlsAcceptor;

use crate::event::BoxFuture;

const MAX_HEADER_BYTES: usize = 32 << 10;

/// Delay after a failed `accept`.
const ACCEPT_RETRY_DELAY: Duration = Duration::from_millis(100);

/// A request whose body has not been read yet.
pub type ServerRequest = hyper::Request<Incoming>;

/// A response with a buffered body.
pub type ServerResponse = hyper::Response<Full<Bytes>>;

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
    /// Further connections wait in the listen backlog.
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
        let Some(tls) = &self.tls else { return self.serve_connection(stream, peer, shutdown).await };
        match tokio::time::timeout(self.header_timeout, tls.accept(stream)).await {
            Ok(Ok(stream)) => self.serve_connection(stream, peer, shutdown).await,
            _ => tracing::debug!(%peer, "TLS handshake failed"),
        }
    }

    async fn serve_connection(
        &self,
        stream: impl AsyncRead + AsyncWrite + Unpin,
        peer: SocketAddr,
        mut shutdown: watch::Receiver<bool>,
    ) {
        let service =
            service_fn(|request| async { Ok::<_, Infallible>(self.handler.call(peer, request).await) });
        let serving = http1::Builder::new()
            .timer(TokioTimer::new())
            .header_read_timeout(self.header_timeout)
            .max_header_size(MAX_HEADER_BYTES)
            .serve_connection(TokioIo::new(stream), service);
        let mut serving = std::pin::pin!(serving);
        let ended = tokio::select! {
            ended = &mut serving => ended,
            () = stopped(&mut shutdown) => {
                serving.as_mut().graceful_shutdown();
                serving.await
            }
        };
        if let Err(error) = ended {
            tracing::debug!(%peer, "connection ended: {error}");
        }
    }
}

async fn stopped(shutdown: &mut watch::Receiver<bool>) {
    // A closed channel also means shutdown.
    let _ = shutdown.wait_for(|stop| *stop).await;
}

/// Builds a response.
pub fn response(status: StatusCode, content_type: &'static str, body: impl Into<Bytes>) -> ServerResponse {
    let mut response = hyper::Response::new(Full::new(body.into()));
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
