//! Waits until a new container has reached its planned state.

use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::DeployError;
use super::container_health::{self, describe_exit};
use super::spec::{ContainerSpec, Readiness};
use mcpp::base::config::units::Interval;
use mcpp::base::wording::count;
use mcpp::containers::probe::{ProbeError, Prober};
use mcpp::containers::{Client, ClientError, Deployment};
use mcpp::mcp::client::ProbeMode;
use mcpp::mcp::client::{McpError, ToolListing};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a container that cannot be probed has to run, as on the platform.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The timeout of the first probe. It doubles whenever it expires.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) const LOG_LINES: usize = 20;

/// A container that was to reach a planned state.
#[derive(Clone, Debug)]
pub struct Launched {
    /// Its name.
    pub name: String,
    /// That state, in words: `serves 3 tools at http://…`.
    pub state: String,
    /// Its tools, if they were checked.
    pub listing: Option<Arc<ToolListing>>,
    /// Why it has not reached that state, for commands that continue then.
    pub failure: Option<DeployError>,
}

impl Launched {
    pub(super) fn failed(name: &str, error: DeployError) -> Launched {
        let state = "does not serve; see the error above".to_owned();
        Launched { name: name.to_owned(), state, listing: None, failure: Some(error) }
    }
}

/// `listed` is the container's entry in the engine's list. If that is inspected, its earlier restarts are no failure.
pub(super) async fn wait_until_ready(
    client: &Client,
    spec: &ContainerSpec,
    listed: Option<&Deployment>,
    timeout: Duration,
) -> Result<Launched, DeployError> {
    let began = Instant::now();
    let launched = wait_until_serving(client, spec, listed, timeout).await?;
    if let Some(container) = listed.filter(|_| spec.checks_health && spec.readiness != Readiness::Created)
        && let Some(why) =
            container_health::wait_for_check(client, &container.id, timeout.saturating_sub(began.elapsed()))
                .await?
    {
        let log = client.last_lines(&container.id, LOG_LINES).await;
        return Err(DeployError::NotReady { why: format!("{} {why}", spec.name), log });
    }
    Ok(launched)
}

async fn wait_until_serving(
    client: &Client,
    spec: &ContainerSpec,
    listed: Option<&Deployment>,
    timeout: Duration,
) -> Result<Launched, DeployError> {
    let (name, began, mut probe_timeout) = (&spec.name, Instant::now(), FIRST_PROBE_TIMEOUT);
    let removed = || DeployError::Failed(format!("{name} was removed while it started"));
    let mut container = listed.ok_or_else(removed)?.clone();
    let restarts = container.details.as_ref().and_then(|details| details.restarts).unwrap_or(0);
    let reached = |state: String| Launched { name: name.clone(), state, listing: None, failure: None };
    if spec.readiness == Readiness::Created {
        return Ok(reached("is created and stopped, as it was".to_owned()));
    }
    let why = loop {
        match client.inspect_into(&mut container, false).await {
            Err(ClientError::NotFound { .. }) => return Err(removed()),
            other => other?,
        }
        if let Some(why) = describe_exit(&container, restarts) {
            break format!("{name} {why}");
        }
        let prober = Prober::for_engine(client, probe_timeout)
            .map(|prober| prober.with_mode(ProbeMode::Handshake))
            .map_err(|error| DeployError::Failed(error.to_string()))?;
        let probed = match spec.readiness {
            Readiness::Runs => Err(ProbeError::NoPort),
            _ => prober.list_tools(&container, None).await,
        };
        let tried = match probed {
            Ok((_, listing)) if spec.checks_health && prober.offers_nothing(&listing).await => {
                if began.elapsed() >= timeout {
                    break format!(
                        "{name} offers no tools, resources or prompts; check its settings, or add --force"
                    );
                }
                Vec::new()
            }
            Ok(found) => {
                // The server may have started after the try at its published port, which is the address to show.
                let (url, listing) = match spec.ports.is_empty() {
                    true => found,
                    false => prober.list_tools(&container, None).await.unwrap_or(found),
                };
                if let Some(rejection) = listing.rejection() {
                    tracing::warn!("{name}: {}", rejection.text);
                }
                let state = format!("serves {} at {url}", count(listing.tools.len() as u64, "tool"));
                return Ok(Launched { listing: Some(Arc::new(listing)), ..reached(state) });
            }
            Err(ProbeError::AllFailed(tried)) => tried,
            Err(error @ ProbeError::InvalidEndpoint) => {
                return Err(DeployError::Failed(format!("{name}: {error}")));
            }
            Err(_) if began.elapsed() < SETTLE_TIME => Vec::new(),
            Err(_) if spec.readiness == Readiness::Runs => {
                let port = spec.ports.first().map(|port| port.host_port).filter(|port| *port != 0);
                return Ok(reached(port.map_or("runs".to_owned(), |port| format!("runs on port {port}"))));
            }
            Err(_) => {
                return Ok(reached(
                    "runs; its tools are not checked, because its port is not reachable from here".to_owned(),
                ));
            }
        };
        for attempt in &tried {
            match &attempt.error {
                McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403) => {
                    return Ok(reached(format!(
                        "answers at {}; its tools are not checked, because it needs credentials",
                        attempt.url
                    )));
                }
                McpError::Status { status, .. }
                    if spec.readiness == Readiness::AnswersHttp && !status.is_server_error() =>
                {
                    let base = attempt.url.trim_end_matches('/').trim_end_matches("/mcp");
                    return Ok(reached(format!(
                        "answers at {base}; its tools are not checked, because it uses SSE"
                    )));
                }
                _ => {}
            }
        }
        let remaining = timeout.saturating_sub(began.elapsed());
        if let Some(first) = tried.first().filter(|_| remaining.is_zero()) {
            let remedy = match (&first.error, spec.endpoint()) {
                (McpError::Unreachable(_), Some((port, _))) => {
                    format!("it has to listen on 0.0.0.0:{port}; if it starts slowly, raise --timeout")
                }
                (error, _) if error.is_wrong_path() => {
                    "if it serves another path, name that with --url".to_owned()
                }
                _ => "if it starts slowly, raise --timeout".to_owned(),
            };
            break format!(
                "{name} did not answer tools/list within {}: {first}; {remedy}",
                Interval(timeout)
            );
        }
        if tried.iter().any(|attempt| attempt.error == McpError::Timeout) {
            probe_timeout = (probe_timeout * 2).min(remaining.max(FIRST_PROBE_TIMEOUT));
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    };
    Err(DeployError::NotReady { why, log: client.last_lines(&container.id, LOG_LINES).await })
}
