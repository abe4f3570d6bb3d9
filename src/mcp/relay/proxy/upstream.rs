//! The server behind the proxy: its address, the route to it and the connection pool.
//!
//! * An unspecified address, such as 0.0.0.0, stands for the address at which the client reaches this machine. A server
//!   therefore sees a remote client as remote: some refuse its `Host` on the loopback address, and some trust it there.
//! * `HTTP_PROXY`, `HTTPS_PROXY` and `NO_PROXY` apply, except to this machine and to a container's name. Docker sets them
//!   in every container, and no outside proxy can reach those.

use std::fmt;
use std::net::{IpAddr, SocketAddr, UdpSocket};
use std::str::FromStr;
use std::time::Duration;

use hyper::header::PROXY_AUTHORIZATION;
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper::{Request, Uri};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::{Client, ResponseFuture};
use hyper_util::client::proxy::matcher::{Intercept, Matcher};
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::bodies::RequestBody;
use super::connector::Connector;
use crate::base::net::host::{is_loopback, parse_address};
use crate::base::net::tls::ServerVerifier;
use crate::mcp::relay::RelayError;

/// Shorter than any common server keeps an idle connection. A request on one that the server is closing would fail,
/// and must not be repeated.
const POOL_TIMEOUT: Duration = Duration::from_secs(1);

/// The pool of connections to the upstream.
#[derive(Debug)]
pub(super) struct UpstreamClient {
    pool: Client<HttpsConnector<Connector>, RequestBody>,
    upstream: Upstream,
    forward_proxy: Option<Intercept>,
}

impl UpstreamClient {
    /// Sends a request of `peer`.
    pub fn send(&self, mut request: Request<RequestBody>, peer: SocketAddr) -> ResponseFuture {
        if self.upstream.is_this_machine()
            && let Some(own) = own_address_for(peer)
            && let Ok(authority) = SocketAddr::new(own, self.upstream.port()).to_string().parse()
            && let Some(target) = request.uri().path_and_query().cloned()
        {
            *request.uri_mut() = Upstream { authority, ..self.upstream.clone() }.uri(target);
        }
        // Over HTTPS the credentials go with the tunnel's request.
        if self.upstream.scheme == Scheme::HTTP
            && let Some(credentials) = self.forward_proxy.as_ref().and_then(Intercept::basic_auth)
        {
            request.headers_mut().insert(PROXY_AUTHORIZATION, credentials.clone());
        }
        self.pool.request(request)
    }

    /// Names the forward proxy, with a leading space; empty for a direct connection.
    pub fn describe_route(&self) -> String {
        let proxy = self.forward_proxy.as_ref().and_then(|proxy| proxy.uri().authority());
        proxy.map(|proxy| format!(" through the proxy {proxy}")).unwrap_or_default()
    }
}

/// The address of this machine that faces `peer`, unless that is a loopback address. No packet is sent.
///
/// Servers built with a Go SDK check `Host` on every connection to a loopback address, so the proxy connects to the address
/// that the client has reached.
fn own_address_for(peer: SocketAddr) -> Option<IpAddr> {
    let peer = SocketAddr::new(peer.ip().to_canonical(), peer.port());
    if peer.ip().is_loopback() {
        return None;
    }
    let socket = UdpSocket::bind(if peer.is_ipv4() { "0.0.0.0:0" } else { "[::]:0" }).ok()?;
    socket.connect(peer).ok()?;
    Some(socket.local_addr().ok()?.ip())
}

/// The scheme, host and port of the server.
#[derive(Clone, Debug)]
pub struct Upstream {
    scheme: Scheme,
    authority: Authority,
}

impl FromStr for Upstream {
    type Err = String;

    /// Parses the server's URL. Its path is ignored, because clients send their own.
    fn from_str(text: &str) -> Result<Upstream, String> {
        let expected = || "expected a URL such as http://127.0.0.1:8000".to_owned();
        let url = url::Url::parse(text)
            .ok()
            .filter(|url| matches!(url.scheme(), "http" | "https"))
            .ok_or_else(expected)?;
        if url.query().is_some() || !url.username().is_empty() || url.password().is_some() {
            return Err(
                "the proxy adds no credentials or query; put them in the client's configuration".to_owned()
            );
        }
        let scheme = if url.scheme() == "https" { Scheme::HTTPS } else { Scheme::HTTP };
        Ok(Upstream { scheme, authority: url.authority().parse().map_err(|_| expected())? })
    }
}

impl fmt::Display for Upstream {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}://{}", self.scheme, self.authority)
    }
}

impl Upstream {
    /// The host, and the port unless it is the scheme's default.
    pub fn authority(&self) -> &Authority {
        &self.authority
    }

    /// The port, also if it is the scheme's default.
    pub fn port(&self) -> u16 {
        self.authority.port_u16().unwrap_or(if self.scheme == Scheme::HTTPS { 443 } else { 80 })
    }

    /// Whether it is a plain HTTP server on any address of this machine.
    fn is_this_machine(&self) -> bool {
        self.scheme == Scheme::HTTP
            && parse_address(self.authority.host()).is_some_and(|ip| ip.is_unspecified())
    }

    /// The `Host` that the server most likely accepts.
    pub(super) fn own_host(&self) -> String {
        if self.is_this_machine() { format!("localhost:{}", self.port()) } else { self.authority.to_string() }
    }

    /// The forward proxy that the environment names for it, if that speaks plain HTTP.
    fn forward_proxy(&self) -> Option<Intercept> {
        let host = self.authority.host();
        let is_local = matches!(host, "host.docker.internal" | "host.containers.internal")
            || is_loopback(host)
            || parse_address(host).map_or(!host.contains('.'), |ip| ip.is_unspecified());
        // The matcher reads `HTTP_PROXY`, `HTTPS_PROXY`, `ALL_PROXY` and `NO_PROXY`.
        let found = Matcher::from_env().intercept(&self.uri(PathAndQuery::from_static("/")));
        found.filter(|proxy| !is_local && proxy.uri().scheme() == Some(&Scheme::HTTP))
    }

    /// `HOST:PORT`.
    pub(super) fn socket_address(&self) -> String {
        format!("{}:{}", self.authority.host(), self.port())
    }

    /// The URI of a request's target on this server.
    pub(super) fn uri(&self, target: PathAndQuery) -> Uri {
        let uri = Uri::builder()
            .scheme(self.scheme.clone())
            .authority(self.authority.clone())
            .path_and_query(target);
        uri.build().expect("a scheme, an authority and a path make a URI")
    }

    /// Creates the pool.
    pub(super) fn client(&self) -> Result<UpstreamClient, RelayError> {
        let mut verifier = ServerVerifier::default();
        // Loading the system's certificates takes longer than the rest of the start.
        if self.scheme == Scheme::HTTPS && !verifier.trust_system() {
            return Err(RelayError::NoRootCertificates);
        }
        let tls = verifier.into_config().with_no_client_auth();
        let forward_proxy = self.forward_proxy();
        let connector = Connector::new(forward_proxy.clone(), self.is_this_machine());
        let mut builder = Client::builder(TokioExecutor::new());
        builder.pool_timer(TokioTimer::new()).pool_idle_timeout(POOL_TIMEOUT);
        Ok(UpstreamClient {
            pool: builder.build((connector, tls).into()),
            upstream: self.clone(),
            forward_proxy,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::env;
    use std::process::Command;

    use super::*;

    #[test]
    fn the_host_of_a_container_is_reached_without_the_forward_proxy() {
        const PROXY: &str = "http://proxy.invalid:3128";
        // Setting a variable is unsafe, so the test repeats itself in a process that has it.
        if env::var("HTTP_PROXY").as_deref() != Ok(PROXY) {
            let mut child = Command::new(env::current_exe().unwrap());
            child.arg("the_host_of_a_container_is_reached_without_the_forward_proxy");
            let output = child.env("HTTP_PROXY", PROXY).env("NO_PROXY", "other.invalid").output().unwrap();
            assert!(String::from_utf8_lossy(&output.stdout).contains("ok. 1 passed"), "{output:?}");
            return;
        }
        for (host, is_direct) in
            [("host.docker.internal", true), ("host.containers.internal", true), ("mcp.invalid", false)]
        {
            let upstream: Upstream = format!("http://{host}:8000").parse().unwrap();
            assert_eq!(upstream.forward_proxy().is_none(), is_direct, "{host}");
        }
    }
}
