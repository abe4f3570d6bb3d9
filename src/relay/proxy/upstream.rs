//! The server behind the proxy: its address and the connection pool.

use std::fmt;
use std::str::FromStr;
use std::time::Duration;

use hyper::Uri;
use hyper::http::uri::{Authority, PathAndQuery, Scheme};
use hyper_rustls::HttpsConnector;
use hyper_util::client::legacy::Client;
use hyper_util::rt::{TokioExecutor, TokioTimer};

use super::bodies::RequestBody;
use super::connector::Connector;
use crate::net::tls::ServerVerifier;
use crate::relay::RelayError;

/// Shorter than any common server keeps an idle connection. A request on one that the server is closing would fail,
/// and must not be repeated.
const POOL_TIMEOUT: Duration = Duration::from_secs(1);

/// The pool of connections to the upstream.
pub(super) type UpstreamClient = Client<HttpsConnector<Connector>, RequestBody>;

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
        let mut pool = Client::builder(TokioExecutor::new());
        Ok(pool
            .pool_timer(TokioTimer::new())
            .pool_idle_timeout(POOL_TIMEOUT)
            .build((Connector::new(), tls).into()))
    }
}
