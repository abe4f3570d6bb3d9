//! Container engine client: HTTP/1.1 over a unix socket, TCP or TLS.
//!
//! * `/_ping` shows whether an engine is alive, because a busy engine still answers it at once.
//! * The API version is negotiated once: the newest that both sides support. Settings are sent with the engine's newest, because it
//!   drops those that a request's version lacks.
//! * Connecting has a timeout. So does reading, except for followed responses.
//! * Buffered responses have a size limit; all others are streamed.
//! * Each request has its own connection, closed when the response is dropped.
//! * Retries are up to the caller.
//!
//! Requests go through bollard (`bollard_transport`), unless a test or measurement rules it out:
//!
//! | Request | Read by | Reason |
//! |---|---|---|
//! | List, inspect, version, info | `api_types` | bollard rejects a response for one unknown state or missing field. |
//! | Events | `events` | An unknown event type or a malformed line would end bollard's stream. |
//! | Logs | `response` | bollard yields each line on its own, and does not limit its length. |

mod actions;
mod bollard_transport;
mod connect;
mod error;
mod exec;
mod response;
mod ssh;
mod transfers;

use std::fmt;
use std::sync::Arc;
use std::time::Duration;

use chrono::DateTime;
use hyper::http::response::Parts;
use serde::de::DeserializeOwned;

use super::address::Address;
use super::api_types::{ApiError, SystemInfo, VersionInfo};
use crate::base::event::Nanos;

use connect::Dialer;
pub use error::ClientError;
pub(crate) use error::ENGINE_TLS;
pub use exec::{Exec, Shell};

/// Oldest supported API version.
const MIN_API_VERSION: ApiVersion = ApiVersion { major: 1, minor: 24 };

/// Newest API version with known response formats. From 1.52 on, a container's description does not tell a fixed MAC address from one
/// that the engine has chosen.
const MAX_API_VERSION: ApiVersion = ApiVersion { major: 1, minor: 51 };

/// Maximum wait for `/_ping`; short because a user is waiting.
const PING_TIMEOUT: Duration = Duration::from_secs(5);

/// Size limit for `/version` and `/info` responses.
const MAX_INFO_BYTES: usize = 1 << 20;

/// Size limit for a list. Ten thousand fully labelled containers use a tenth of it.
pub(super) const MAX_LIST_BYTES: usize = 256 << 20;

/// Size limit for an error body.
const MAX_ERROR_BYTES: usize = 16 << 10;

/// Client timeouts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timeouts {
    /// Connect timeout, including the TLS handshake.
    pub connect: Duration,
    /// Maximum wait for the start of a response and between two reads.
    pub read: Duration,
}

impl Default for Timeouts {
    fn default() -> Self {
        // A busy engine takes seconds to list thousands of containers, and tens of seconds with layer sizes.
        Timeouts { connect: Duration::from_secs(5), read: Duration::from_secs(60) }
    }
}

/// Whether the read timeout applies to a response.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReadTimeout {
    /// An ordinary response: fails after [`Timeouts::read`] without data.
    Enabled,
    /// A followed response (`follow=1`, `/events`): may idle indefinitely, even before its headers.
    Disabled,
}

/// A version of the engine's API.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct ApiVersion {
    /// Always 1 so far.
    pub major: u32,
    /// Such as 41.
    pub minor: u32,
}

impl ApiVersion {
    /// Parses a version such as `1.41`.
    pub fn parse(text: &str) -> Option<ApiVersion> {
        let (major, minor) = text.trim().trim_start_matches('v').split_once('.')?;
        Some(ApiVersion { major: major.parse().ok()?, minor: minor.parse().ok()? })
    }
}

impl fmt::Display for ApiVersion {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}.{}", self.major, self.minor)
    }
}

/// The kind of backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
pub enum EngineProduct {
    /// Docker or a compatible engine.
    Docker,
    /// Podman.
    Podman,
    /// A Kubernetes cluster, which has no [`Client`].
    Kubernetes,
}

impl EngineProduct {
    /// The name used in flags and output.
    pub fn as_str(self) -> &'static str {
        match self {
            EngineProduct::Docker => "docker",
            EngineProduct::Podman => "podman",
            EngineProduct::Kubernetes => "kubernetes",
        }
    }
}

/// A client for one container engine. Cheap to clone; all methods may run concurrently.
#[derive(Clone)]
pub struct Client {
    inner: Arc<ClientState>,
    timeouts: Timeouts,
}

struct ClientState {
    dialer: Dialer,
    identity: Identity,
}

/// An engine's product and version, and the negotiated API version.
struct Identity {
    product: EngineProduct,
    version: String,
    api: ApiVersion,
    newest_api: ApiVersion,
}

impl Identity {
    /// Reads Podman's headers. Its `/version` queries the package manager and every container, which takes half a second
    /// on an idle host. Returns `None` for other engines, and if negotiating needs the engine's oldest API version.
    fn of_podman(ping: &Parts) -> Option<Identity> {
        let api = ApiVersion::parse(header(ping, "api-version")?)?;
        let version = header(ping, "libpod-api-version")?.to_owned();
        let identity = Identity { product: EngineProduct::Podman, version, api, newest_api: api };
        (MIN_API_VERSION..=MAX_API_VERSION).contains(&api).then_some(identity)
    }

    /// Requests `/version`.
    async fn request(dialer: &Dialer, timeouts: Timeouts) -> Result<Identity, ClientError> {
        let mut body = get(dialer, timeouts, "/version", ReadTimeout::Enabled).await?;
        let info: VersionInfo = body.read_json(MAX_INFO_BYTES).await?;
        let ResponseBody { host, resource, .. } = body;
        let Some(theirs) = info.api_version.as_deref().and_then(ApiVersion::parse) else {
            let why = "the API version is missing".to_owned();
            return Err(ClientError::InvalidResponse { host, resource, why });
        };
        let min_api = info.min_api_version.as_deref().and_then(ApiVersion::parse).unwrap_or(MIN_API_VERSION);
        let Some(api) = negotiate_version(theirs, min_api) else {
            return Err(ClientError::Version { host, theirs, oldest: MIN_API_VERSION });
        };
        let podman = info.components.iter().filter_map(|c| c.name.as_deref()).any(|n| n.contains("Podman"));
        let product = if podman { EngineProduct::Podman } else { EngineProduct::Docker };
        Ok(Identity { product, version: info.version.unwrap_or_default(), api, newest_api: theirs })
    }
}

impl fmt::Debug for Client {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{} {} (API {}) at {}", self.product(), self.version(), self.api(), self.address())
    }
}

impl Client {
    /// Connects and negotiates the API version. Like all requests, this needs a tokio runtime.
    pub async fn connect(address: &Address, timeouts: Timeouts) -> Result<Client, ClientError> {
        let dialer = Dialer::new(address)?;
        let brief = Timeouts { read: timeouts.read.min(PING_TIMEOUT), ..timeouts };
        let from_ping = match request(&dialer, brief, "/_ping", ReadTimeout::Enabled).await {
            Ok((head, _)) => Identity::of_podman(&head),
            Err(error @ (ClientError::Unreachable { .. } | ClientError::Timeout { .. })) => {
                return Err(error);
            }
            // A filtering proxy may close the connection and still allow `/version`.
            Err(_) => None,
        };
        let identity = match from_ping {
            Some(identity) => identity,
            None => Identity::request(&dialer, timeouts).await?,
        };
        Ok(Client { inner: Arc::new(ClientState { dialer, identity }), timeouts })
    }

    /// Returns the client with different timeouts.
    pub fn with_timeouts(self, timeouts: Timeouts) -> Client {
        Client { timeouts, ..self }
    }

    /// The engine's address.
    pub fn address(&self) -> &Address {
        self.inner.dialer.address()
    }

    /// Docker or Podman.
    pub fn product(&self) -> EngineProduct {
        self.inner.identity.product
    }

    /// Whether a stop request may leave no event, as in Podman 4.
    pub fn omits_stops(&self) -> bool {
        self.product() == EngineProduct::Podman
    }

    /// The engine's version, such as `20.10.24`.
    pub fn version(&self) -> &str {
        &self.inner.identity.version
    }

    /// The negotiated API version.
    pub fn api(&self) -> ApiVersion {
        self.inner.identity.api
    }

    /// The API version in which containers and networks are created.
    pub fn newest_api(&self) -> ApiVersion {
        self.inner.identity.newest_api
    }

    /// Requests a path without the version prefix, such as `/containers/ID/logs?stdout=1`. A status other than 2xx
    /// is an error, with the engine's message.
    pub async fn get(&self, path: &str, wait: ReadTimeout) -> Result<ResponseBody, ClientError> {
        let path = format!("/v{}{path}", self.inner.identity.api);
        get(&self.inner.dialer, self.timeouts, &path, wait).await
    }

    /// Requests a path and decodes a JSON response of at most `limit` bytes.
    pub async fn get_json<T: DeserializeOwned>(&self, path: &str, limit: usize) -> Result<T, ClientError> {
        self.get(path, ReadTimeout::Enabled).await?.read_json(limit).await
    }

    /// Fetches the description of a container, image, network or volume; `None` if it does not exist.
    pub async fn describe(&self, path: &str) -> Result<Option<serde_json::Value>, ClientError> {
        match self.get_json(path, MAX_LIST_BYTES).await {
            Err(ClientError::NotFound { .. }) => Ok(None),
            other => other.map(Some),
        }
    }

    /// Fetches information about the engine's host.
    pub async fn info(&self) -> Result<SystemInfo, ClientError> {
        self.get_json("/info", MAX_INFO_BYTES).await
    }
}

/// The newest version that both sides support, if any. If the engine has dropped all known versions, uses its oldest:
/// the fields mcpp reads have been stable across versions.
fn negotiate_version(theirs: ApiVersion, their_min: ApiVersion) -> Option<ApiVersion> {
    (theirs >= MIN_API_VERSION).then(|| theirs.min(MAX_API_VERSION).max(their_min))
}

fn header<'a>(head: &'a Parts, name: &str) -> Option<&'a str> {
    head.headers.get(name)?.to_str().ok()
}

/// Like [`request`], but turns a status other than 2xx into the matching error.
async fn get(
    dialer: &Dialer,
    timeouts: Timeouts,
    path: &str,
    wait: ReadTimeout,
) -> Result<ResponseBody, ClientError> {
    let (head, mut body) = request(dialer, timeouts, path, wait).await?;
    if head.status.is_success() {
        return Ok(body);
    }
    let text = body.read_start(MAX_ERROR_BYTES).await;
    let api_error: ApiError = serde_json::from_slice(&text).unwrap_or_default();
    let message = api_error.message.unwrap_or_else(|| String::from_utf8_lossy(&text).trim().to_owned());
    Err(ClientError::from_status(body.host, body.resource, head.status.as_u16(), message))
}

async fn request(
    dialer: &Dialer,
    timeouts: Timeouts,
    path: &str,
    wait: ReadTimeout,
) -> Result<(Parts, ResponseBody), ClientError> {
    let (host, resource) = (dialer.address().to_string(), path.to_owned());
    let Ok(uri) = path.parse() else {
        let why = "the request path contains invalid characters".to_owned();
        return Err(ClientError::InvalidResponse { host, resource, why });
    };
    let connection = dialer.dial(timeouts.connect).await?;
    let read_timeout = (wait == ReadTimeout::Enabled).then_some(timeouts.read);
    let Some(result) = with_timeout(read_timeout, response::get(connection, uri)).await else {
        return Err(ClientError::Timeout { host, resource, after: timeouts.read });
    };
    let (head, stream) = result.map_err(|cause| ClientError::from_http(&host, path, cause.into()))?;
    let date =
        header(&head, "date").and_then(|date| DateTime::parse_from_rfc2822(date).ok()?.timestamp_nanos_opt());
    Ok((head, ResponseBody { date, stream, read_timeout, host, resource }))
}

/// Waits for at most `limit`, if there is one.
async fn with_timeout<T>(limit: Option<Duration>, future: impl Future<Output = T>) -> Option<T> {
    match limit {
        Some(limit) => tokio::time::timeout(limit, future).await.ok(),
        None => Some(future.await),
    }
}

/// A streamed response body. Dropping it closes the connection.
pub struct ResponseBody {
    /// The second in which the engine answered, by its own clock.
    pub date: Option<Nanos>,
    stream: response::BodyStream,
    read_timeout: Option<Duration>,
    host: String,
    resource: String,
}

impl ResponseBody {
    /// The whole body, of at most `limit` bytes.
    pub async fn read_all(&mut self, limit: usize) -> Result<Vec<u8>, ClientError> {
        let mut all = Vec::new();
        while self.read(&mut all).await? {
            if all.len() > limit {
                let (host, resource) = (self.host.clone(), self.resource.clone());
                return Err(ClientError::TooLarge { host, resource, limit });
            }
        }
        Ok(all)
    }

    /// Decodes the whole body. Bytes that are not UTF-8 are replaced.
    async fn read_json<T: DeserializeOwned>(&mut self, limit: usize) -> Result<T, ClientError> {
        let bytes = self.read_all(limit).await?;
        serde_json::from_str(&String::from_utf8_lossy(&bytes)).map_err(|cause| {
            let (host, resource) = (self.host.clone(), self.resource.clone());
            ClientError::InvalidResponse { host, resource, why: cause.to_string() }
        })
    }

    /// Reads up to `limit` bytes of the body, stopping at the first error.
    pub async fn read_start(&mut self, limit: usize) -> Vec<u8> {
        let mut all = Vec::new();
        while all.len() < limit && self.read(&mut all).await.unwrap_or(false) {}
        all.truncate(limit);
        all
    }

    /// Waits for data and appends it to `out`. Returns `false` at the end of the body. Cancel safe.
    pub async fn read(&mut self, out: &mut Vec<u8>) -> Result<bool, ClientError> {
        match with_timeout(self.read_timeout, self.stream.read(out)).await {
            Some(more) => more.map_err(|cause| ClientError::from_http(&self.host, &self.resource, cause)),
            None => {
                let (host, resource) = (self.host.clone(), self.resource.clone());
                Err(ClientError::Timeout { host, resource, after: self.read_timeout.unwrap_or_default() })
            }
        }
    }

    /// Whether recent throughput is high, so that more data is likely to follow at once.
    pub fn is_high_volume(&self) -> bool {
        self.stream.is_high_volume
    }

    /// Appends data to `out` until `time` has passed or `out` holds `limit` bytes. Returns `false` at the end of the
    /// body. Cancel safe.
    pub async fn read_coalesced(
        &mut self,
        out: &mut Vec<u8>,
        limit: usize,
        time: Duration,
    ) -> Result<bool, ClientError> {
        let more = self.stream.read_coalesced(out, limit, time).await;
        more.map_err(|cause| ClientError::from_http(&self.host, &self.resource, cause))
    }
}

#[cfg(test)]
mod tests;
