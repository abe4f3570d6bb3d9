//! Finds a deployment's MCP endpoint and lists its tools.
//!
//! * An explicit endpoint has no fallback. Without one, all ports are probed concurrently and the first valid MCP
//!   response wins.
//! * Each port is tried at its published address, then at the container's IP, which only the engine's host can reach.
//! * A container that publishes the port of its `mcpp proxy` is probed only through that.
//! * In a shared network, a container is probed at the owner's addresses, and only at the ports that it serves.
//! * A replica that has no route from here is reached through its balancer, and a pod through a port-forward.
//! * One timeout covers the whole probe.

mod served_ports;

use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use reqwest::Url;
use tokio::time::Instant;

use super::mcp_detection::{DATABASE_PORTS, is_database, is_evident};
use super::select::ResolvedSelection;
use crate::base::config::http_defaults::without_secrets;
use crate::mcp::answer_check::Violation;

use super::address::Address;
use super::backend::SharedBackend;
use super::client::Client;
use super::deployment::{ContainerState, Deployment};
use crate::mcp::client::{self, McpEndpoint, McpError, McpSession, ProbeMode, ToolListing};
use served_ports::served_ports;

/// Label that sets a deployment's endpoint; see [`Prober::list_tools`] for the syntax.
pub const LABEL: &str = "mcpp.url";

/// Paths to try if none is configured. The last is that of the old SSE transport.
const DEFAULT_PATHS: [&str; 3] = ["/mcp", "/mcp/", "/sse"];

/// Maximum ports probed per deployment.
const MAX_PORTS: usize = 16;

/// Maximum number of tool names retained per deployment.
const MAX_NAMES: usize = 500;

/// The length limit that MCP recommends for tool names.
const MAX_NAME_BYTES: usize = 128;

/// How long a check of a server may take.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ProbePace {
    /// It repeats a faulty probe until the threshold is reached.
    #[default]
    Thorough,
    /// It ends within one timeout, and repeats only a probe that got an error response.
    Quick,
}

/// Probes the deployments of one container engine.
#[derive(Clone, Debug)]
pub struct Prober {
    http: reqwest::Client,
    /// The container engine's host.
    host: String,
    /// Whether that host is this machine.
    is_local: bool,
    pub(super) timeout: Duration,
    pub(super) mode: ProbeMode,
    pub(super) pace: ProbePace,
    /// The only deployments that [`Prober::measure`] sends requests to, if not all.
    only: Option<ResolvedSelection>,
    /// The connection for tunnels.
    backend: Option<SharedBackend>,
    /// Whether a missing tunnel has been reported.
    has_warned: Arc<AtomicBool>,
}

/// The result of a successful probe.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Probe {
    /// How it has asked.
    pub mode: ProbeMode,
    /// Number of tools; `None` if the server lists them only in a session.
    pub tools: Option<usize>,
    /// Tool names, limited in number and length.
    pub names: Vec<String>,
    /// Whether the server has no tools, resources or prompts.
    pub offers_nothing: bool,
    /// Whether only the web framework has answered, and no MCP handler.
    pub shows_only_route: bool,
    /// Why a client would not get as far as the probe.
    pub rejection: Option<Violation>,
    /// Probe duration.
    pub took: Duration,
}

/// An address that was tried and failed.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{url} {error}")]
pub struct FailedAddress {
    /// The URL, with secrets removed.
    pub url: String,
    /// The error.
    pub error: McpError,
}

/// Failure to list a deployment's tools.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum ProbeError {
    /// The deployment is not running.
    #[error("it is not running: {0}")]
    NotRunning(String),
    /// A stdio server, or no port is reachable from this host.
    #[error("it has no port reachable from here; stdio servers have none")]
    NoPort,
    /// The cluster refuses a port-forward, which says nothing about the server.
    #[error("cannot open a port-forward: {0}")]
    NoTunnel(String),
    /// The configured endpoint is invalid. It is not shown because it may contain a password.
    #[error("invalid endpoint in --url or the label {LABEL}: use http://HOST:PORT/PATH, :PORT/PATH or /PATH")]
    InvalidEndpoint,
    /// No address returned a valid MCP response.
    #[error("{}", .0.iter().map(FailedAddress::to_string).collect::<Vec<_>>().join("; "))]
    AllFailed(Vec<FailedAddress>),
}

impl ProbeError {
    /// Whether the server has asked for credentials.
    pub fn needs_credentials(&self) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().any(|one| {
            matches!(one.error, McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403))
        }))
    }

    /// Whether the server lives, but lists its tools only in a session.
    pub fn needs_session(&self) -> bool {
        self.has(&McpError::NeedsSession) || self.has(&McpError::UnopenedStream)
    }

    fn has(&self, error: &McpError) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().any(|one| one.error == *error))
    }

    /// Whether an address has answered in HTTP.
    pub fn has_http_answer(&self) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().any(|one| !matches!(one.error, McpError::Unreachable(_) | McpError::Timeout)))
    }

    /// Whether no address has kept a connection.
    pub fn has_no_connection(&self) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().all(|one| matches!(one.error, McpError::Unreachable(_))))
    }

    /// Whether the server has refused the `Host` header.
    pub fn refuses_host(&self) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().any(|one| one.error.is_refused_host()))
    }

    /// Whether an answer has exceeded a limit that only the probe has.
    pub fn exceeds_probe_limit(&self) -> bool {
        matches!(self, ProbeError::AllFailed(tried) if tried.iter().any(|one| one.error.is_probe_limit()))
    }

    /// The most telling of the failed addresses: an answer to the right path, else any answer.
    pub fn worst(&self) -> String {
        let ProbeError::AllFailed(tried) = self else { return self.to_string() };
        let rank =
            |one: &&FailedAddress| (matches!(one.error, McpError::Unreachable(_)), one.error.is_wrong_path());
        tried.iter().min_by_key(rank).map(FailedAddress::to_string).unwrap_or_default()
    }
}

/// The endpoints to probe for one deployment.
#[derive(Debug, PartialEq, Eq)]
struct ProbeTargets {
    /// The container's ports; none for a full URL.
    numbers: Vec<u16>,
    /// Candidate addresses for each port.
    ports: Vec<Vec<String>>,
    /// Tried at each address.
    paths: Vec<String>,
}

impl Prober {
    /// Creates a prober that opens no sessions. `timeout` applies to each deployment.
    pub fn new(backend: &SharedBackend, timeout: Duration) -> Result<Prober, McpError> {
        let here = Address::Unix(Default::default());
        let prober =
            Prober::from_address(backend.engine().map_or(&here, |engine| engine.address()), timeout)?;
        Ok(Prober { is_local: backend.is_local(), backend: Some(backend.clone()), ..prober })
    }

    /// Creates a prober for the containers of an engine.
    pub fn for_engine(client: &Client, timeout: Duration) -> Result<Prober, McpError> {
        Prober::new(&(Arc::new(client.clone()) as SharedBackend), timeout)
    }

    /// Whether a deployment is meant to be reachable from this host.
    pub(super) fn is_published(&self, deployment: &Deployment) -> bool {
        let served = served_ports(deployment);
        let mut ports =
            deployment.network_ports().iter().filter(|port| served.contains(&port.container_port));
        let is_published = deployment.label(LABEL).is_some() || ports.any(|port| port.published.is_some());
        is_published && self.reaches_published_ports()
    }

    /// Whether published ports must be reachable. A host behind SSH may be an alias, or have only that port open.
    pub fn reaches_published_ports(&self) -> bool {
        let engine = self.backend.as_ref().and_then(|backend| backend.engine());
        !engine.is_some_and(|engine| matches!(engine.address(), Address::Ssh(_)))
    }

    /// The same prober with another mode.
    pub fn with_mode(self, mode: ProbeMode) -> Prober {
        Prober { mode, ..self }
    }

    /// The same prober with another pace.
    pub fn with_pace(self, pace: ProbePace) -> Prober {
        Prober { pace, ..self }
    }

    /// The same prober, which measures only these deployments and the evident MCP servers, if any are given.
    pub fn limited_to(self, only: Option<ResolvedSelection>) -> Prober {
        Prober { only, ..self }
    }

    fn from_address(engine: &Address, timeout: Duration) -> Result<Prober, McpError> {
        let host = match engine {
            Address::Unix(_) => "127.0.0.1",
            Address::Ssh(address) => &address.host,
            Address::Tcp { host, .. } | Address::Tls { host, .. } => host,
        };
        Ok(Prober {
            http: client::client()?,
            host: host.to_owned(),
            is_local: engine.is_local(),
            timeout,
            mode: ProbeMode::Sessionless,
            pace: ProbePace::Thorough,
            only: None,
            backend: None,
            has_warned: Arc::default(),
        })
    }

    /// Lists a deployment's tools and returns the URL that responded. `endpoint` overrides the label [`LABEL`]. Both
    /// take a full URL, or `:PORT`, `:PORT/PATH` or `/PATH` on the container.
    pub async fn list_tools(
        &self,
        deployment: &Deployment,
        endpoint: Option<&str>,
    ) -> Result<(String, ToolListing), ProbeError> {
        if deployment.state != ContainerState::Running {
            return Err(ProbeError::NotRunning(deployment.state_name().to_owned()));
        }
        let inspected = self.inspect_if_shared(deployment).await;
        let deployment = inspected.as_deref().unwrap_or(deployment);

        let until = Instant::now() + self.timeout;
        let endpoint = endpoint.or_else(|| deployment.label(LABEL));
        let targets = self.targets(deployment, endpoint)?;
        if deployment.replica.is_some() && !self.is_local && !targets.numbers.is_empty() {
            let probe = |port: &u16| self.probe_tunnel(deployment, *port, &targets.paths, until);
            let mut probes: FuturesUnordered<_> = targets.numbers.iter().map(probe).collect();
            let mut tried = Vec::new();
            while let Some(result) = probes.next().await {
                match result {
                    Err(ProbeError::AllFailed(failed)) => tried.extend(failed),
                    other => return other,
                }
            }
            return Err(ProbeError::AllFailed(tried));
        }
        let mut probes: FuturesUnordered<_> = targets
            .ports
            .iter()
            .map(|addresses| self.probe_port(deployment, addresses, &targets.paths, until))
            .collect();
        let mut tried = Vec::new();
        while let Some(result) = probes.next().await {
            match result {
                Ok(found) => return Ok(found),
                Err(failed) => tried.extend(failed),
            }
        }
        let labelled_port = || split_endpoint(deployment.label(LABEL)?).ok()?.0;
        if tried.iter().all(|address| address.error.may_lack_route())
            && let Some(port) = labelled_port().filter(|_| deployment.slot().is_some())
        {
            match self.probe_tunnel(deployment, port, &targets.paths, until).await {
                Err(ProbeError::NoPort) => {}
                other => return other,
            }
        }
        if tried.is_empty() { Err(ProbeError::NoPort) } else { Err(ProbeError::AllFailed(tried)) }
    }

    /// Inspects a listed container in a shared network, because its details show which ports it serves.
    async fn inspect_if_shared(&self, listed: &Deployment) -> Option<Box<Deployment>> {
        if listed.shared_network.is_none() || listed.details.is_some() {
            return None;
        }

        let mut inspected = Box::new(listed.clone());
        self.backend.as_ref()?.inspect(&mut inspected, false).await.ok()?;
        Some(inspected)
    }

    /// Probes a port through the backend's tunnel.
    async fn probe_tunnel(
        &self,
        deployment: &Deployment,
        port: u16,
        paths: &[String],
        until: Instant,
    ) -> Result<(String, ToolListing), ProbeError> {
        // The time that a cluster takes to open the tunnel is not the server's.
        let began = Instant::now();
        let tunnel = self.backend.as_ref().ok_or(ProbeError::NoPort)?.tunnel(deployment, port).await;
        let tunnel = Arc::new(tunnel.ok_or(ProbeError::NoPort)?.map_err(ProbeError::NoTunnel)?);
        let until = until + began.elapsed();
        let name = deployment.replica.as_ref().map_or(&deployment.name, |replica| &replica.pod);
        let mut failed = None;
        for path in paths.iter().filter(|path| !path.is_empty()) {
            let url = Url::parse(&format!("http://localhost:{port}{path}"))
                .map_err(|_| ProbeError::InvalidEndpoint)?;
            let shown = format!("http://{name}:{port}{path}");
            match client::list_tools_through(&tunnel, &url, self.mode, until).await {
                Ok(listing) => return Ok((shown, listing)),
                Err(error) if error.is_wrong_path() => {
                    failed = failed.or(Some(FailedAddress { url: shown, error }));
                }
                Err(error) => return Err(ProbeError::AllFailed(vec![FailedAddress { url: shown, error }])),
            }
        }
        Err(failed.map_or(ProbeError::NoPort, |failed| ProbeError::AllFailed(vec![failed])))
    }

    /// Measures `mcp_deployment_tools` and `mcp_deployment_probe_seconds`. `None` if the deployment is not running or
    /// has no port.
    pub async fn measure(&self, deployment: &Deployment) -> Option<Result<Probe, ProbeError>> {
        if self.only.as_ref().is_some_and(|only| !only.matches(deployment)) && !is_evident(deployment) {
            return None;
        }

        let begun = Instant::now();
        match self.list_tools(deployment, None).await {
            Ok((_, offer)) => {
                let names = offer
                    .tools
                    .iter()
                    .map(|tool| &tool.name)
                    .filter(|name| (1..=MAX_NAME_BYTES).contains(&name.len()));
                let names = names.take(MAX_NAMES).cloned().collect();
                let offers_nothing = self.offers_nothing(&offer).await;
                Some(Ok(Probe {
                    mode: self.mode,
                    tools: Some(offer.tools.len()),
                    names,
                    offers_nothing,
                    shows_only_route: false,
                    rejection: offer.rejection(),
                    took: offer.took,
                }))
            }
            Err(error) if error.needs_session() => {
                let shows_only_route = !error.has(&McpError::NeedsSession);
                Some(Ok(Probe {
                    mode: self.mode,
                    shows_only_route,
                    took: begun.elapsed(),
                    ..Probe::default()
                }))
            }
            Err(ProbeError::NotRunning(_) | ProbeError::NoPort) => None,
            Err(error @ ProbeError::NoTunnel(_)) => {
                // A quick probe is a side effect of a command, which a user without that permission may run too.
                if self.pace == ProbePace::Thorough && !self.has_warned.swap(true, Ordering::Relaxed) {
                    tracing::warn!("servers are not probed: {error}");
                }
                None
            }
            Err(error) => Some(Err(error)),
        }
    }

    /// Whether the server of a listing has no tools, resources or prompts.
    pub async fn offers_nothing(&self, listing: &ToolListing) -> bool {
        if !listing.tools.is_empty() {
            return false;
        }
        let mut session = McpSession::new(&listing.endpoint);
        let asked = async { session.open().await.is_ok() && session.has_only_tools().await };
        let answer = tokio::time::timeout(self.timeout, asked).await;
        session.close().await;
        answer.unwrap_or(false)
    }

    /// The address that has answered that it needs a session.
    pub fn sessionless_endpoint(&self, error: &ProbeError) -> Option<McpEndpoint> {
        let ProbeError::AllFailed(tried) = error else { return None };
        let found = tried
            .iter()
            .find(|one| matches!(one.error, McpError::NeedsSession | McpError::UnopenedStream))?;
        Some(McpEndpoint::sessionless(&self.http, Url::parse(&found.url).ok()?))
    }

    /// The error of a server that has answered, if it refuses a client that calls it `host`.
    pub async fn refusal_of_host(&self, endpoint: &McpEndpoint, host: &str) -> Option<McpError> {
        let mut session = McpSession::new(&endpoint.with_host(host));
        let listed = tokio::time::timeout(self.timeout, session.list()).await;
        session.close().await;
        listed.ok()?.err().filter(McpError::is_refused_host)
    }

    async fn probe_port(
        &self,
        deployment: &Deployment,
        addresses: &[String],
        paths: &[String],
        until: Instant,
    ) -> Result<(String, ToolListing), Vec<FailedAddress>> {
        let mut tried = Vec::new();
        'addresses: for address in addresses {
            for path in paths {
                let endpoint = format!("{address}{path}");
                let Ok(url) = Url::parse(&endpoint) else { continue };
                let shown = without_secrets(&url);
                let error = match client::list_tools(
                    &self.http,
                    &url,
                    container_port(deployment, &url),
                    self.mode,
                    until,
                )
                .await
                {
                    Ok(offer) => return Ok((shown, offer)),
                    Err(error) => error,
                };
                let (is_unreachable, is_wrong_path) =
                    (matches!(error, McpError::Unreachable(_)), error.is_wrong_path());
                tried.push(FailedAddress { url: shown, error });
                if is_unreachable {
                    continue 'addresses;
                }
                if !is_wrong_path {
                    break 'addresses;
                }
            }
            // The port's other addresses lead to the same server.
            break;
        }
        Err(tried)
    }

    fn targets(&self, deployment: &Deployment, endpoint: Option<&str>) -> Result<ProbeTargets, ProbeError> {
        let endpoint = endpoint.unwrap_or_default().trim();
        if endpoint.contains("://") {
            let url = Url::parse(endpoint).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
            let url = url.filter(Url::has_host).ok_or(ProbeError::InvalidEndpoint)?;
            return Ok(ProbeTargets {
                numbers: Vec::new(),
                ports: vec![vec![url.into()]],
                paths: vec![String::new()],
            });
        }
        let (port, path) = split_endpoint(endpoint)?;
        // The server's own port would answer although clients do not get through the proxy.
        let is_published = |port: &u16| {
            deployment.replica.is_some()
                || deployment
                    .network_ports()
                    .iter()
                    .any(|open| open.container_port == *port && open.published.is_some())
        };
        let port = port.or(deployment.proxy_port().filter(is_published));
        let paths =
            if path.is_empty() { DEFAULT_PATHS.map(str::to_owned).to_vec() } else { vec![path.to_owned()] };
        let mut ports: Vec<u16> = Vec::new();
        for served in served_ports(deployment) {
            if port.is_none() && !ports.contains(&served) && ports.len() < MAX_PORTS {
                ports.push(served);
            }
        }
        if is_database(deployment) {
            ports.retain(|port| !DATABASE_PORTS.contains(port));
        }
        ports.extend(port);
        Ok(ProbeTargets {
            ports: ports.iter().map(|port| self.addresses(deployment, *port)).collect(),
            numbers: ports,
            paths,
        })
    }

    /// Candidate addresses for a container port.
    fn addresses(&self, deployment: &Deployment, port: u16) -> Vec<String> {
        let open = deployment
            .network_ports()
            .iter()
            .filter(|open| open.container_port == port && open.protocol == "tcp");
        let published = open.filter_map(|open| {
            let (address, port) = open.published.as_ref()?;
            let host = match address.parse::<IpAddr>() {
                Ok(ip) if ip.is_loopback() && !self.is_local => return None,
                Ok(ip) if !ip.is_unspecified() => ip.to_string(),
                _ => self.host.clone(),
            };
            Some((host, *port))
        });
        let own =
            deployment.network_addresses().iter().filter(|_| self.is_local).map(|ip| (ip.to_string(), port));
        let mut all = Vec::new();
        for (host, port) in published.chain(own) {
            let host = if host.contains(':') { format!("[{host}]") } else { host };
            let address = format!("http://{host}:{port}");
            // The engine lists a port twice, for IPv4 and IPv6.
            if !all.contains(&address) {
                all.push(address);
            }
        }
        all
    }
}

/// Splits `:PORT`, `:PORT/PATH` or `/PATH`.
pub fn split_endpoint(endpoint: &str) -> Result<(Option<u16>, &str), ProbeError> {
    let (port, path) = match endpoint.strip_prefix(':') {
        Some(rest) => {
            let (port, path) = rest.split_at(rest.find('/').unwrap_or(rest.len()));
            (Some(port.parse().map_err(|_| ProbeError::InvalidEndpoint)?), path)
        }
        None => (None, endpoint),
    };
    if path.is_empty() || path.starts_with('/') { Ok((port, path)) } else { Err(ProbeError::InvalidEndpoint) }
}

/// The container port that is published at the port of `url`.
fn container_port(deployment: &Deployment, url: &Url) -> Option<u16> {
    deployment.network_ports().iter().find_map(|port| {
        let (_, published) = port.published.as_ref()?;
        (url.port_or_known_default() == Some(*published)).then_some(port.container_port)
    })
}

#[cfg(test)]
mod tests {
    use super::super::deployment::Port;
    use super::*;

    fn deployment() -> Deployment {
        let port = |inside, outside: Option<(&str, u16)>, protocol: &str| Port {
            container_port: inside,
            protocol: protocol.to_owned(),
            published: outside.map(|(address, port)| (address.to_owned(), port)),
        };
        let ports = vec![
            port(8000, Some(("0.0.0.0", 7071)), "tcp"),
            port(8000, Some(("::", 7071)), "tcp"),
            port(53, Some(("0.0.0.0", 53)), "udp"),
            port(9000, Some(("127.0.0.1", 9001)), "tcp"),
            port(9090, None, "tcp"),
        ];
        Deployment { ports, addresses: vec!["172.17.0.2".parse().unwrap()], ..Deployment::default() }
    }

    fn targets(engine: &str, endpoint: Option<&str>) -> Result<(Vec<String>, String), ProbeError> {
        let engine = Address::parse(engine, None).unwrap();
        let places =
            Prober::from_address(&engine, Duration::ZERO).unwrap().targets(&deployment(), endpoint)?;
        let ports = places.ports.iter().map(|addresses| addresses.join(" ").replace("http://", ""));
        Ok((ports.collect(), places.paths.join(" ")))
    }

    #[test]
    fn published_address_is_tried_before_container_ip() {
        let usual = "/mcp /mcp/ /sse".to_owned();
        let here = ["127.0.0.1:7071 172.17.0.2:8000", "127.0.0.1:9001 172.17.0.2:9000", "172.17.0.2:9090"];
        assert_eq!(targets("/run/x.sock", None), Ok((here.map(str::to_owned).to_vec(), usual.clone())));
        // Addresses local to a remote engine's host are unreachable.
        let away = ["engine:7071", "", ""].map(str::to_owned).to_vec();
        assert_eq!(targets("tcp://engine:2375", None), Ok((away, usual.clone())));
        let six = targets("tcp://[fd00::1]", None).unwrap().0;
        assert_eq!(six[0], "[fd00::1]:7071");
    }

    #[test]
    fn explicit_endpoint_overrides_discovery() {
        let reported =
            |text: &str| targets("/run/x.sock", Some(text)).map(|(ports, paths)| (ports.join(","), paths));
        let is = |ports: &str, paths: &str| Ok((ports.to_owned(), paths.to_owned()));
        assert_eq!(reported("https://a.b/c?d=1"), is("https://a.b/c?d=1", ""));
        assert_eq!(reported(":8000"), is("127.0.0.1:7071 172.17.0.2:8000", "/mcp /mcp/ /sse"));
        assert_eq!(reported(":81/x"), is("172.17.0.2:81", "/x"));
        let all = "127.0.0.1:7071 172.17.0.2:8000,127.0.0.1:9001 172.17.0.2:9000,172.17.0.2:9090";
        assert_eq!(reported("/x/"), is(all, "/x/"));
        for wrong in ["ftp://a/b", "http://", ":x", ":99999/mcp", "mcp", ":80x"] {
            assert_eq!(reported(wrong), Err(ProbeError::InvalidEndpoint), "{wrong}");
        }
    }
}
