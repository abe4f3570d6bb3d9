//! TCP connections to the upstream, or to the forward proxy that leads to it.
//!
//! A server may refuse a large request, with 401 or 413, and close the connection before it has read the body. hyper
//! would report the failed write and discard that response. These connections drop the bytes instead, so the read
//! decides: it yields the response, or the error.

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll, ready};
use std::time::Duration;

use hyper::Uri;
use hyper::http::uri::Scheme;
use hyper::rt::{Read, ReadBufCursor, Write};
use hyper_util::client::legacy::connect::proxy::Tunnel;
use hyper_util::client::legacy::connect::{Connected, Connection, HttpConnector};
use hyper_util::client::proxy::matcher::Intercept;
use hyper_util::rt::TokioIo;
use tokio::net::TcpStream;
use tower_service::Service;

use crate::base::event::BoxFuture;
use crate::base::net::http_server::{BoxError, KEEP_ALIVE};

/// The time after which a host that does not answer counts as down.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(30);

/// Opens connections for the pool.
#[derive(Clone, Debug)]
pub(super) struct Connector {
    tcp: HttpConnector,
    forward_proxy: Option<Intercept>,
    /// Whether the server is on this machine, and may listen only on the loopback address.
    tries_loopback: bool,
}

/// A connection that ignores writes after the server has closed it.
#[derive(Debug)]
pub(super) struct UpstreamStream {
    tcp: TokioIo<TcpStream>,
    /// Whether a forward proxy reads the requests, which then need the server's full URL.
    is_proxied: bool,
}

impl Connector {
    pub fn new(forward_proxy: Option<Intercept>, tries_loopback: bool) -> Connector {
        let mut tcp = HttpConnector::new();
        tcp.enforce_http(false);
        tcp.set_nodelay(true);
        tcp.set_keepalive(Some(KEEP_ALIVE));
        tcp.set_connect_timeout(Some(CONNECT_TIMEOUT));
        Connector { tcp, forward_proxy, tries_loopback }
    }

    async fn connect(mut self, uri: Uri) -> Result<UpstreamStream, BoxError> {
        let is_proxied = self.forward_proxy.is_some() && uri.scheme() == Some(&Scheme::HTTP);
        let tcp = match self.forward_proxy {
            Some(proxy) if is_proxied => self.tcp.call(proxy.uri().clone()).await?,
            Some(proxy) => {
                let tunnel = Tunnel::new(proxy.uri().clone(), self.tcp);
                let mut tunnel = proxy.basic_auth().cloned().into_iter().fold(tunnel, Tunnel::with_auth);
                tokio::time::timeout(CONNECT_TIMEOUT, tunnel.call(uri)).await??
            }
            None => match self.tcp.call(uri.clone()).await {
                Err(_) if self.tries_loopback => {
                    self.tcp
                        .call(format!("http://127.0.0.1:{}", uri.port_u16().unwrap_or(80)).parse()?)
                        .await?
                }
                connected => connected?,
            },
        };
        Ok(UpstreamStream { tcp, is_proxied })
    }
}

impl Service<Uri> for Connector {
    type Response = UpstreamStream;
    type Error = BoxError;
    type Future = BoxFuture<'static, Result<UpstreamStream, BoxError>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), BoxError>> {
        self.tcp.poll_ready(context).map_err(BoxError::from)
    }

    fn call(&mut self, uri: Uri) -> Self::Future {
        Box::pin(self.clone().connect(uri))
    }
}

impl Connection for UpstreamStream {
    fn connected(&self) -> Connected {
        Connected::new().proxy(self.is_proxied)
    }
}

impl Read for UpstreamStream {
    fn poll_read(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: ReadBufCursor<'_>,
    ) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_read(context, buffer)
    }
}

impl Write for UpstreamStream {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        self.poll_write_vectored(context, &[IoSlice::new(bytes)])
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Poll::Ready(match ready!(Pin::new(&mut self.tcp).poll_write_vectored(context, slices)) {
            Err(error) if matches!(error.kind(), ErrorKind::BrokenPipe | ErrorKind::ConnectionReset) => {
                Ok(slices.iter().map(|slice| slice.len()).sum())
            }
            written => written,
        })
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.tcp).poll_shutdown(context)
    }
}
