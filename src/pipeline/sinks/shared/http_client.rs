//! The HTTP client used by all sinks: TLS, proxies, credentials, compression and status classification.
//!
//! * Certificates, keys and URLs are validated when the pipeline is loaded, and errors point to their location in the
//!   file.
//! * Messages never contain credentials or URL queries, even if a server echoes them.
//! * Redirects are not followed: events go only to the configured URL.
//! * Responses are read up to a size limit. A response that the server cuts short counts as no response.
//!
//! Retries are handled by [`delivery`](super::delivery).

use std::sync::Arc;
use std::time::Duration;

use http_body_util::BodyExt as _;
use hyper::body::Bytes;
use reqwest::header::{AUTHORIZATION, HeaderMap, HeaderName, HeaderValue};
use reqwest::{Client, Method, RequestBuilder, StatusCode, Url};

use crate::base::config::{Diags, Settings, http_defaults};
use crate::base::telemetry::error_chain;

use super::network_sink::RequestError;

pub mod aws;
pub mod compression;
pub mod endpoint;
mod expiring;
pub mod headers;
mod oauth2;
mod response;
#[cfg(feature = "kafka")]
pub mod sasl_tokens;
mod secrets;
pub mod settings;
pub(crate) mod tls;

pub use super::request_body::RequestBody;
pub use compression::{Compression, GzipOrNone};
pub use endpoint::EndpointAddress;
pub use secrets::ResponseSecrets;
pub use settings::{AuthChoice, ConnectionSettings, TlsSettings};
pub use tls::read_certificates;

/// The HTTP version of a client.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum HttpVersion {
    /// HTTP/1.1.
    Http1,
    /// HTTP/2 only, even without TLS, as gRPC requires.
    Http2,
}

/// Read limit for responses whose full body is not needed.
pub const SHORT_RESPONSE_LIMIT: usize = 64 << 10;

/// Maximum length of response text quoted in a dead letter's reason.
const MAX_QUOTED_CHARS: usize = 1000;

/// Time limit of a request for credentials. It leaves the sink's request time to use the earlier ones.
const SIGN_IN_TIMEOUT: Duration = Duration::from_secs(10);

/// An authentication method whose credentials expire.
enum SignIn {
    Aws(Box<aws::AwsSigner>),
    OAuth2(Box<oauth2::OAuth2>),
}

impl std::fmt::Debug for SignIn {
    /// Omits the contents, which include secrets.
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("SignIn").finish_non_exhaustive()
    }
}

/// A client for one sink.
#[derive(Debug)]
pub struct HttpClient {
    client: Client,
    credentials: Option<(HeaderName, HeaderValue)>,
    sign_in: Option<SignIn>,
    /// Sent with every request.
    headers: HeaderMap,
    secrets: Arc<ResponseSecrets>,
}

/// A buffered HTTP response.
#[derive(Clone, Debug, Default)]
pub struct HttpResponse {
    /// Status code.
    pub status: StatusCode,
    /// Response headers.
    pub headers: HeaderMap,
    /// The body, possibly truncated.
    pub body: Bytes,
    /// Whether the body exceeded the read limit.
    pub is_truncated: bool,
    /// Secrets of the request, which the response may echo.
    pub secrets: Arc<ResponseSecrets>,
}

impl HttpClient {
    /// Builds a client; `settings` provides the locations for diagnostics. Reads the referenced files but does not
    /// connect.
    pub fn from_settings(
        connection: &ConnectionSettings,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<HttpClient> {
        HttpClient::with_version(HttpVersion::Http1, connection, settings, diags)
    }

    /// Like [`HttpClient::from_settings`], for a specific HTTP version.
    pub fn with_version(
        version: HttpVersion,
        connection: &ConnectionSettings,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<HttpClient> {
        let before = diags.findings.len();
        let auth = connection.auth.as_ref().map(AuthChoice::to_settings);
        let credentials = auth.as_ref().and_then(|auth| auth.to_header(settings, diags));
        let mut tls = connection.tls.clone();
        tls.trusts_aws_bundle |= auth.as_ref().is_some_and(|auth| auth.aws.is_some());
        let tls = tls::client_config(&tls, version, settings, diags);
        let proxy = match &connection.proxy {
            Some(url) => endpoint::read_proxy(url, settings, diags).map(Some),
            None => Some(None),
        };
        let (tls, proxy) = (tls?, proxy?);
        let auth = auth.unwrap_or_default();
        let sign_in = match (&auth.aws, &auth.oauth2) {
            (Some(own), _) => Some(SignIn::Aws(
                aws::AwsSigner::new(own, connection, &settings.at(&["auth", "aws"]), diags)?.into(),
            )),
            (_, Some(own)) => Some(SignIn::OAuth2(
                oauth2::OAuth2::new(own, connection, &settings.at(&["auth", "oauth2"]), diags)?.into(),
            )),
            _ => None,
        };
        if diags.has_errors_after(before) {
            return None;
        }
        let mut builder = http_defaults::client()
            .connect_timeout(connection.connect_timeout.0)
            .pool_idle_timeout(Duration::from_secs(60))
            .tcp_keepalive(Duration::from_secs(30))
            .tls_backend_preconfigured(tls);
        builder = match version {
            HttpVersion::Http1 => builder.http1_only(),
            // Keep-alive pings detect dead connections.
            HttpVersion::Http2 => {
                builder.http2_prior_knowledge().http2_keep_alive_interval(Duration::from_secs(30))
            }
        };
        if let Some(proxy) = proxy {
            builder = builder.proxy(proxy);
        }
        match builder.build() {
            Ok(client) => {
                let mut secrets = ResponseSecrets::default();
                auth.secrets().for_each(|secret| secrets.add(secret));
                if let Some((_, value)) = &credentials {
                    add_credentials(value, &mut secrets);
                }
                Some(HttpClient {
                    client,
                    credentials,
                    sign_in,
                    headers: HeaderMap::new(),
                    secrets: Arc::new(secrets),
                })
            }
            Err(error) => {
                let why = error_chain(&error.without_url());
                diags.error(
                    settings.range(),
                    format!("cannot create the HTTP client: {why}"),
                    "these settings",
                    None,
                );
                None
            }
        }
    }

    /// Uses the endpoint's credentials unless others are configured, and masks its secrets in responses.
    pub fn use_endpoint(&mut self, endpoint: &EndpointAddress) {
        if self.credentials.is_none() {
            self.credentials.clone_from(&endpoint.credentials);
        }
        let secrets = Arc::make_mut(&mut self.secrets);
        if let Some((_, value)) = &endpoint.credentials {
            add_credentials(value, secrets);
        }
        if let Some(password) = &endpoint.password {
            secrets.add(&password.0);
        }
        secrets.add_path_tokens(endpoint.url.as_str());
        for (name, value) in endpoint.url.query_pairs() {
            secrets.add_parameter(&name, &value);
        }
    }

    /// Masks the secrets of `headers: {NAME: TEXT}` in responses.
    pub fn mask_header(&mut self, name: &str, text: &str, settings: &Settings<'_>) {
        Arc::make_mut(&mut self.secrets).add_header(name, text, settings);
    }

    /// Whether it obtains and renews its own credentials.
    pub fn signs_in(&self) -> bool {
        self.sign_in.is_some()
    }

    /// Names the AWS service for an address that shows none.
    pub fn set_usual_aws_service(&mut self, service: &'static str) {
        if let Some(SignIn::Aws(signer)) = &mut self.sign_in {
            signer.usual_service = Some(service);
        }
    }

    /// The AWS service for which requests to this address are signed, if they are.
    pub fn aws_service<'a>(&'a self, url: &'a Url) -> Option<&'a str> {
        let Some(SignIn::Aws(signer)) = &self.sign_in else { return None };
        signer.service(url)
    }

    /// Makes the next request get new credentials, if they are of a kind that expires.
    pub fn discard_credentials(&self) {
        match &self.sign_in {
            Some(SignIn::Aws(signer)) => signer.credential.discard(),
            Some(SignIn::OAuth2(client)) => client.header.discard(),
            None => {}
        }
    }

    /// Masks another secret in responses.
    pub fn mask_secret(&mut self, secret: &str) {
        Arc::make_mut(&mut self.secrets).add(secret);
    }

    /// Formats a URL for messages. Also masks short secrets in its path.
    pub fn display_url(&self, url: &Url) -> String {
        let text = http_defaults::display_url(url);
        let path = path_start(&text);
        format!("{}{}", &text[..path], self.secrets.mask(&text[path..]))
    }

    /// Masks variable values in the path and query of the setting at `key`, and tokens next to its fields. The host is not
    /// masked, nor are ordinary path segments if the whole URL is one variable.
    pub fn mask_path(&mut self, url: &str, settings: &Settings<'_>, key: &[&str]) {
        let secrets = Arc::make_mut(&mut self.secrets);
        secrets.add_path_tokens(url);
        secrets.add_expanded(url, path_start(url), settings, key);
    }

    /// Starts a request with the credentials attached.
    pub fn request(&self, method: Method, url: Url) -> RequestBuilder {
        let request = self.client.request(method, url);
        let request = match &self.credentials {
            Some((name, value)) => request.header(name, value),
            None => request,
        };
        request.headers(self.headers.clone())
    }

    /// Turns a built request back into one that can be sent.
    pub fn resume(&self, request: reqwest::Request) -> RequestBuilder {
        RequestBuilder::from_parts(self.client.clone(), request)
    }

    /// Sends a request and reads up to `limit` bytes of the response, regardless of its status. `target` is the address
    /// shown in messages.
    pub async fn send(
        &self,
        request: RequestBuilder,
        target: &str,
        limit: usize,
    ) -> Result<HttpResponse, RequestError> {
        Ok(self.send_with_trailers(request, target, limit).await?.0)
    }

    /// Like [`HttpClient::send`], but also returns the trailers.
    pub async fn send_with_trailers(
        &self,
        request: RequestBuilder,
        target: &str,
        limit: usize,
    ) -> Result<(HttpResponse, HeaderMap), RequestError> {
        let Some(sign_in) = &self.sign_in else { return self.execute(request, target, limit).await };
        let mut request = request.build().map_err(|error| response::transport_error(error, target))?;
        let authorized = match sign_in {
            // Whatever the cause, no event is at fault.
            SignIn::Aws(signer) => {
                signer.sign(&mut request).await.map_err(|reason| RequestError::Denied { reason })
            }
            SignIn::OAuth2(client) => client.authorize(&mut request).await,
        };
        authorized?;
        let mut secrets = ResponseSecrets::clone(&self.secrets);
        for value in [AUTHORIZATION.as_str(), aws::SECURITY_TOKEN]
            .into_iter()
            .filter_map(|name| request.headers().get(name))
        {
            add_credentials(value, &mut secrets);
        }
        let (reply, trailers) = self.execute(self.resume(request), target, limit).await?;
        let is_unauthenticated =
            |headers: &HeaderMap| headers.get("grpc-status").is_some_and(|code| code == "16");
        if response::refuses_credentials(&reply)
            || is_unauthenticated(&reply.headers)
            || is_unauthenticated(&trailers)
        {
            self.discard_credentials();
        }
        Ok((HttpResponse { secrets: Arc::new(secrets), ..reply }, trailers))
    }

    /// Sends a request as it is.
    async fn execute(
        &self,
        request: RequestBuilder,
        target: &str,
        limit: usize,
    ) -> Result<(HttpResponse, HeaderMap), RequestError> {
        let response = request.send().await.map_err(|error| response::transport_error(error, target))?;
        let (head, mut frames) = hyper::Response::<reqwest::Body>::from(response).into_parts();
        let (mut body, mut trailers, mut is_truncated) = (Vec::new(), HeaderMap::new(), false);
        // Only gRPC's status is worth reading on for.
        let is_grpc = head
            .headers
            .get("content-type")
            .is_some_and(|name| name.as_bytes().starts_with(b"application/grpc"));
        while (!is_truncated || is_grpc)
            && let Some(frame) = frames.frame().await
        {
            match frame.map_err(|error| response::transport_error(error, target))?.into_data() {
                Ok(data) => {
                    let length = limit.saturating_sub(body.len()).min(data.len());
                    body.extend_from_slice(&data[..length]);
                    is_truncated |= length < data.len();
                }
                Err(frame) => trailers.extend(frame.into_trailers().unwrap_or_default()),
            }
        }
        let secrets = self.secrets.clone();
        let body = Bytes::from(body);
        Ok((
            HttpResponse { status: head.status, headers: head.headers, body, is_truncated, secrets },
            trailers,
        ))
    }
}

impl HttpResponse {
    /// The start of the body for messages: one line, with secrets masked.
    pub fn body_excerpt(&self) -> String {
        // Mask first: a truncated secret would not be recognised.
        let text = String::from_utf8_lossy(&self.body[..self.body.len().min(SHORT_RESPONSE_LIMIT)]);
        http_defaults::body_excerpt(self.secrets.mask(&text).as_bytes())
    }

    /// Formats text from the response for messages: one line, limited in length, with secrets masked.
    pub fn quote(&self, text: &str) -> String {
        let line: String =
            self.secrets.mask(text).chars().take(MAX_QUOTED_CHARS).map(control_to_space).collect();
        line.trim().to_owned()
    }
}

/// Offset of the URL's path, or the URL's length if it has none.
pub(crate) fn path_start(url: &str) -> usize {
    let host = url.find("://").map_or(0, |at| at + 3);
    url[host..].find('/').map_or(url.len(), |path| host + path)
}

/// Control characters could break the line or affect a terminal.
fn control_to_space(c: char) -> char {
    if c.is_control() { ' ' } else { c }
}

/// Registers a credentials header value as a secret, with and without its scheme.
fn add_credentials(value: &HeaderValue, secrets: &mut ResponseSecrets) {
    if let Ok(text) = value.to_str() {
        secrets.add(text);
        secrets.add(text.rsplit(' ').next().unwrap_or_default());
    }
}

#[cfg(test)]
mod tests;
