//! The relay for HTTP servers: a reverse proxy for streamable HTTP and the old SSE transport.
//!
//! * Every method, path, query and end-to-end header is forwarded, and each chunk is sent at once.
//! * When one side closes or breaks a connection, the proxy does the same to the other side.
//! * While the server is unreachable, a request gets 502. That for an event stream loses its connection, as without the
//!   proxy, because any status would end an `EventSource` for good.
//! * A request is never sent twice, and a redirect is never followed.
//!
//! hyper and its connection pool do the forwarding. Clients may use HTTP/1 or HTTP/2; the upstream gets HTTP/1.1.
//!
//! A request may have 100 headers of 32 KiB in all. It takes about 40 KiB of memory, plus up to 256 KiB while a message is
//! checked.

mod bodies;
mod connector;
mod endpoint_event;
mod exchange;
mod headers;
mod requester;
mod upstream;

use std::collections::HashMap;
use std::ffi::OsString;
use std::net::SocketAddr;
use std::sync::atomic::{AtomicBool, AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use hyper::header::{HeaderValue, LOCATION};
use hyper::upgrade::OnUpgrade;
use hyper::{Method, Request, StatusCode};
use hyper_util::rt::TokioIo;
use ipnet::IpNet;
use tokio::net::TcpListener;
use tokio::signal::unix::{SignalKind, signal};
use tokio::sync::watch;

use super::call_log::Transport;
use super::child::Server;
use super::watcher::Watcher;
use super::{LogOptions, RelayError};
use crate::base::config::http_defaults::root_cause;
use crate::base::event::BoxFuture;
use crate::base::net::host::{requested_host, split_origin};
use crate::base::net::http_server::{
    Handler, HttpServer, ServerRequest, ServerResponse, dropped_connection, text_response,
};
use crate::base::net::tasks;
use crate::base::net::tls;
use bodies::{RequestBody, ResponseBody};
use exchange::Exchange;
pub use headers::HostRewrite;
use requester::{Requester, asks_for_stream};
pub use upstream::Upstream;
use upstream::UpstreamClient;

/// Longer than clients and load balancers keep an idle connection, so that they close it first.
const IDLE_TIMEOUT: Duration = Duration::from_secs(620);

/// How long a stopping proxy waits for answers. Container engines kill it after 10 s.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// How long the proxy waits for the last bytes of a server that has exited.
const LAST_BYTES_TIMEOUT: Duration = Duration::from_secs(1);

/// How long connections wait in the listen backlog while the server starts.
const STARTUP_TIMEOUT: Duration = Duration::from_secs(10);

/// Interval of the checks during the waits above.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// How long the proxy reads a request that it cannot forward, to count its calls.
const UNSENT_BODY_TIMEOUT: Duration = Duration::from_secs(5);

/// The settings of a proxy.
#[derive(Clone, Debug)]
pub struct ProxyOptions {
    /// The address that clients connect to.
    pub listen: SocketAddr,
    /// The server.
    pub upstream: Upstream,
    /// Replaces the `Host` header, if set.
    pub host: Option<HostRewrite>,
    /// The reverse proxies whose `X-Forwarded-For` names the client.
    pub trusted_proxies: Vec<IpNet>,
    /// The header in which those proxies name the user.
    pub user_header: Option<hyper::header::HeaderName>,
    /// The server's command; empty if it runs elsewhere.
    pub command: Vec<OsString>,
}

/// The state that all exchanges share.
#[derive(Debug)]
struct Proxy {
    options: ProxyOptions,
    client: UpstreamClient,
    watcher: Arc<Watcher>,
    /// The number of open streams of the old SSE transport, by the hash of their endpoint.
    endpoints: Mutex<HashMap<u64, usize>>,
    last_exchange: AtomicU64,
    /// Number of unfinished exchanges other than GETs, which may be endless.
    unfinished: AtomicUsize,
    is_upstream_down: AtomicBool,
    has_reported_redirect: AtomicBool,
    has_explained_host: AtomicBool,
    has_reported_compression: AtomicBool,
}

/// Serves until the server exits or, without a command, until SIGTERM or SIGINT. Returns the exit code.
pub fn run(options: ProxyOptions, log: LogOptions) -> Result<u8, RelayError> {
    let address = options.listen;
    let listener = listen(address).map_err(|cause| RelayError::Listen { address, cause })?;
    let client = options.upstream.client()?;
    let watcher = Watcher::start(log, Transport::Http)?;
    let proxy = Arc::new(Proxy {
        options,
        client,
        watcher: watcher.clone(),
        endpoints: Mutex::default(),
        last_exchange: AtomicU64::new(0),
        unfinished: AtomicUsize::new(0),
        is_upstream_down: AtomicBool::new(false),
        has_reported_redirect: AtomicBool::new(false),
        has_explained_host: AtomicBool::new(false),
        has_reported_compression: AtomicBool::new(false),
    });
    watcher.run(proxy.serve(listener))
}

impl Proxy {
    async fn serve(self: Arc<Proxy>, listener: std::net::TcpListener) -> Result<u8, RelayError> {
        let command = &self.options.command;
        let server =
            (!command.is_empty()).then(|| Server::start(command, false, &self.watcher)).transpose()?;
        // Each call holds two descriptors. The server, which has started, keeps the inherited limit.
        drop(rlimit::increase_nofile_limit(u64::MAX));
        let (stop, stopped) = watch::channel(false);
        tasks::spawn(self.clone().accept(TcpListener::from_std(listener)?, stopped));
        let (code, timeout) = match server {
            Some(server) => (server.wait().await, LAST_BYTES_TIMEOUT),
            None => {
                let (mut terminate, mut interrupt) =
                    (signal(SignalKind::terminate())?, signal(SignalKind::interrupt())?);
                tokio::select! {
                    _ = terminate.recv() => (0, DRAIN_TIMEOUT),
                    _ = interrupt.recv() => (128 + SignalKind::interrupt().as_raw_value() as u8, DRAIN_TIMEOUT),
                }
            }
        };
        stop.send_replace(true);
        let is_idle = async || {
            self.unfinished.load(Ordering::Relaxed) == 0 && !self.watcher.table().has_waiting_client()
        };
        poll_until(timeout, is_idle).await;
        // The connections still have to write their last bytes.
        tokio::time::sleep(POLL_INTERVAL).await;
        Ok(code)
    }

    async fn accept(self: Arc<Proxy>, listener: TcpListener, stopped: watch::Receiver<bool>) {
        if !self.options.command.is_empty() {
            let address = self.options.upstream.socket_address();
            poll_until(STARTUP_TIMEOUT, || async { tokio::net::TcpStream::connect(&address).await.is_ok() })
                .await;
        }
        let server = HttpServer {
            handler: Arc::new(self),
            tls: None,
            max_connections: usize::MAX,
            header_timeout: IDLE_TIMEOUT,
            drain_timeout: Duration::MAX,
        };
        server.serve(listener, stopped).await;
    }

    async fn forward(self: &Arc<Proxy>, peer: SocketAddr, mut request: ServerRequest) -> ServerResponse {
        let client_upgrade =
            headers::is_websocket(request.headers()).then(|| hyper::upgrade::on(&mut request));
        let (mut head, body) = request.into_parts();
        let address = headers::client_address(peer.ip(), &head.headers, &self.options.trusted_proxies);
        let from =
            Requester::new(address, headers::user(peer.ip(), &head.headers, &self.options), &head.headers);
        let (is_post, host) = (head.method == Method::POST, requested_host(&head));
        if let Err(refusal) = headers::prepare_request(&mut head, &self.options) {
            let status = refusal.status();
            let is_locked_out = is_post && !from.is_probe;
            self.watcher.table().reporter.warn_refused(&refusal.to_string(), status, address, is_locked_out);
            return text_response(status, format!("{refusal}\n"));
        }
        let is_compressed = headers::is_compressed(&head.headers);
        let is_stream = asks_for_stream(&head);
        let exchange = Exchange::begin(self, &from, &head);
        let body = RequestBody::new(body, exchange.clone());
        let mut response = match self.client.send(Request::from_parts(head, body.clone()), peer).await {
            Ok(response) => response,
            Err(error) => {
                let response = self.bad_gateway(&error, body, &exchange).await;
                return if is_stream { dropped_connection() } else { response };
            }
        };
        self.is_upstream_down.store(false, Ordering::Relaxed);
        self.report_refusal(response.status(), from, is_post);
        if is_post
            && (is_compressed || headers::is_compressed(response.headers()))
            && !self.has_reported_compression.swap(true, Ordering::Relaxed)
        {
            self.warn(
                "compressed bodies pass unread, so calls or failures may be missing; turn compression off",
            );
        }
        match client_upgrade.filter(|_| response.status() == StatusCode::SWITCHING_PROTOCOLS) {
            Some(client) => drop(tasks::spawn(tunnel(client, hyper::upgrade::on(&mut response)))),
            None => headers::remove_hop_by_hop(response.headers_mut()),
        }
        let status = response.status();
        let moves_calls = is_post && matches!(status.as_u16(), 307 | 308) || exchange.has_request();
        if let Some(location) = response
            .headers_mut()
            .get_mut(LOCATION)
            .filter(|_| status.is_redirection() || self.options.host.is_some())
        {
            self.keep_redirect(location, host.as_ref(), moves_calls);
        }
        let (mut head, body) = response.into_parts();
        let body = ResponseBody::boxed(&mut head, body, exchange);
        ServerResponse::from_parts(head, body)
    }

    async fn bad_gateway(
        &self,
        error: &hyper_util::client::legacy::Error,
        body: RequestBody,
        exchange: &Exchange,
    ) -> ServerResponse {
        if body.has_failed() {
            return text_response(StatusCode::BAD_REQUEST, "the request's body is incomplete\n");
        }
        exchange.break_off();
        drop(tokio::time::timeout(UNSENT_BODY_TIMEOUT, body.drain()).await);
        if !self.is_upstream_down.swap(true, Ordering::Relaxed) {
            let cause =
                tls::explain(error, tls::NO_SETTINGS).unwrap_or_else(|| root_cause(error).to_string());
            let (upstream, route) = (&self.options.upstream, self.client.describe_route());
            self.warn(&format!(
                "no answer from {upstream}{route}: {cause}; clients get 502 until the server is back"
            ));
        }
        text_response(StatusCode::BAD_GATEWAY, "the MCP server does not answer\n")
    }

    /// Makes a redirect to the server itself relative, and reports one that leads calls past the proxy. `host` is the
    /// one that the client has asked for.
    fn keep_redirect(&self, location: &mut HeaderValue, host: Option<&HeaderValue>, moves_calls: bool) {
        let Some((target, _)) = split_origin(location.as_bytes()) else { return };
        let leaves = host.is_none_or(|host| host != target.as_str());
        // The server builds any redirect from a replaced `Host`, under which the client cannot reach it.
        if (leaves || self.options.host.is_some())
            && let Some(length) = headers::own_origin(location.as_bytes(), &self.options)
            && let Ok(relative) = location.as_bytes()[length..].try_into()
        {
            *location = relative;
        } else if leaves && moves_calls && !self.has_reported_redirect.swap(true, Ordering::Relaxed) {
            self.warn(&format!(
                "the server redirects requests to {}, so calls may go past this proxy uncounted; give clients the \
                 server's exact path, or make the proxy's address the server's public URL",
                target.host()
            ));
        }
    }

    fn report_refusal(&self, status: StatusCode, from: Requester, is_post: bool) {
        // Clients routinely try a stream, a DELETE or OAuth metadata that the server does not offer.
        let is_routine = !is_post && matches!(status, StatusCode::NOT_FOUND | StatusCode::METHOD_NOT_ALLOWED);
        // A probe has no session and no credentials, and searches for the path.
        if !status.is_client_error() || is_routine || from.is_probe {
            return;
        }

        let mut message = format!("the server refused a request with {status}");
        let may_be_host = matches!(status, StatusCode::MISDIRECTED_REQUEST | StatusCode::FORBIDDEN);
        if may_be_host
            && self.options.host.is_none()
            && !self.has_explained_host.swap(true, Ordering::Relaxed)
        {
            let host = self.options.upstream.own_host();
            message +=
                &format!("; if it accepts only its own name in the Host header, add --host-header {host}");
        }
        self.watcher.table().reporter.warn_refused(&message, status, from.address, false);
    }

    fn warn(&self, message: &str) {
        self.watcher.table().reporter.warn(message);
    }
}

impl Handler for Arc<Proxy> {
    fn call(&self, peer: SocketAddr, request: ServerRequest) -> BoxFuture<'_, ServerResponse> {
        Box::pin(self.forward(peer, request))
    }
}

async fn poll_until<F: Future<Output = bool>>(timeout: Duration, condition: impl Fn() -> F) {
    let polling = async {
        while !condition().await {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    };
    drop(tokio::time::timeout(timeout, polling).await);
}

/// Copies a WebSocket connection, whose messages are not scanned.
async fn tunnel(client: OnUpgrade, server: OnUpgrade) {
    let Ok((client, server)) = tokio::try_join!(client, server) else { return };
    drop(tokio::io::copy_bidirectional(&mut TokioIo::new(client), &mut TokioIo::new(server)).await);
}

fn listen(address: SocketAddr) -> std::io::Result<std::net::TcpListener> {
    let listener = crate::base::net::listen(address)?;
    // The default backlog of 128 would drop connections in a burst. The system caps this one.
    rustix::net::listen(&listener, i32::MAX)?;
    listener.set_nonblocking(true)?;
    Ok(listener)
}
