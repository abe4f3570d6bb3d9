//! Waits until a new container has reached its planned state.

use std::time::Duration;

use tokio::time::Instant;

use super::DeployError;
use super::spec::{ContainerSpec, Readiness};
use crate::config::units::Interval;
use crate::platform::deployment::ContainerState;
use crate::platform::mcp::McpError;
use crate::platform::probe::{ProbeError, Prober};
use crate::platform::{Client, ClientError, Deployment};

const POLL_INTERVAL: Duration = Duration::from_millis(200);

/// How long a container that cannot be probed has to run, as on the platform.
const SETTLE_TIME: Duration = Duration::from_secs(2);

/// The timeout of the first probe. It doubles whenever it expires.
const FIRST_PROBE_TIMEOUT: Duration = Duration::from_secs(2);

const LOG_LINES: usize = 20;

/// Returns the container's state in words. `listed` is its entry in the engine's list.
pub(super) async fn wait_until_ready(
    client: &Client,
    spec: &ContainerSpec,
    listed: Option<&Deployment>,
    timeout: Duration,
) -> Result<String, DeployError> {
    let (name, began, mut probe_timeout) = (&spec.name, Instant::now(), FIRST_PROBE_TIMEOUT);
    let removed = || DeployError::Failed(format!("{name} was removed while it started"));
    let mut container = listed.ok_or_else(removed)?.clone();
    if spec.readiness == Readiness::Created {
        return Ok("is created and stopped, as it was".to_owned());
    }
    let why = loop {
        match client.inspect_into(&mut container, false).await {
            Err(ClientError::NotFound { .. }) => return Err(removed()),
            other => other?,
        }
        if let Some(why) = describe_exit(&container) {
            break format!("{name} {why}");
        }
        let prober =
            Prober::new(client, probe_timeout).map_err(|error| DeployError::Failed(error.to_string()))?;
        let probed = match spec.readiness {
            Readiness::Runs => Err(ProbeError::NoPort),
            _ => prober.list_tools(&container, None).await,
        };
        let tried = match probed {
            Ok((url, listing)) => {
                let count = listing.tools.len();
                return Ok(format!("serves {count} tool{} at {url}", if count == 1 { "" } else { "s" }));
            }
            Err(ProbeError::AllFailed(tried)) => tried,
            Err(error @ ProbeError::InvalidEndpoint) => {
                return Err(DeployError::Failed(format!("{name}: {error}")));
            }
            Err(_) if began.elapsed() < SETTLE_TIME => Vec::new(),
            Err(_) if spec.readiness == Readiness::Runs => return Ok("runs".to_owned()),
            Err(_) => {
                return Ok(
                    "runs; its tools are not checked, because its port is not reachable from here".to_owned()
                );
            }
        };
        for attempt in &tried {
            match &attempt.error {
                McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403) => {
                    return Ok(format!(
                        "answers at {}; its tools are not checked, because it needs credentials",
                        attempt.url
                    ));
                }
                McpError::Status { status, .. }
                    if spec.readiness == Readiness::AnswersHttp && !status.is_server_error() =>
                {
                    let base = attempt.url.trim_end_matches('/').trim_end_matches("/mcp");
                    return Ok(format!("answers at {base}; its tools are not checked, because it uses SSE"));
                }
                _ => {}
            }
        }
        let remaining = timeout.saturating_sub(began.elapsed());
        if let Some(first) = tried.first().filter(|_| remaining.is_zero()) {
            let remedy = match (&first.error, spec.ports.first()) {
                (McpError::Unreachable(_), Some(port)) => {
                    format!(
                        "it has to listen on 0.0.0.0:{}; if it starts slowly, raise --timeout",
                        port.container_port
                    )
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

/// Says how a container has ended, even if its restart policy has started it again.
fn describe_exit(container: &Deployment) -> Option<String> {
    let details = container.details.as_deref()?;
    if container.state == ContainerState::Running && details.restarts.unwrap_or(0) == 0 {
        return None;
    }
    Some(match container.exit_code.filter(|code| *code != 0) {
        _ if details.out_of_memory => "ran out of memory; raise --memory".to_owned(),
        Some(code) => format!("exited with code {code}"),
        None => "exited".to_owned(),
    })
}
