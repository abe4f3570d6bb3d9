//! Judges a started container by its exits and by its own health check, its `HEALTHCHECK`.
//!
//! mcpp runs the check's command itself. By default the engine has its first result after 30 seconds and calls a container
//! unhealthy after 90, and Podman without systemd runs no check at all.

use std::time::Duration;

use tokio::time::Instant;

use super::secrets::mask_value;
use super::spec::texts;
use mcpp::base::lexer::percent::percent_encode;
use mcpp::containers::deployment::{ContainerState, HealthCheck};
use mcpp::containers::{Client, ClientError, Deployment};

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// The engines' timeout for a check that names none.
const DEFAULT_TIMEOUT: Duration = Duration::from_secs(30);

/// Says how a container has ended, even if its restart policy has started it again.
pub(super) fn describe_exit(container: &Deployment, earlier_restarts: u64) -> Option<String> {
    let details = container.details.as_deref()?;
    if container.state == ContainerState::Running && details.restarts.unwrap_or(0) <= earlier_restarts {
        return None;
    }
    Some(match container.exit_code.filter(|code| *code != 0) {
        _ if container.has_died_of_memory() => "ran out of memory; raise --memory".to_owned(),
        Some(code) => format!("exited with code {code}"),
        None => "exited".to_owned(),
    })
}

/// Waits up to `patience` for the check to pass. Returns why it does not, which completes "NAME …".
pub(super) async fn wait_for_check(
    client: &Client,
    id: &str,
    patience: Duration,
) -> Result<Option<String>, ClientError> {
    let began = Instant::now();
    let mut earlier_restarts = None;
    loop {
        let container = client.inspect(id).await?;
        let restarts = container.details.as_ref().and_then(|details| details.restarts).unwrap_or(0);
        if let Some(how) = describe_exit(&container, *earlier_restarts.get_or_insert(restarts)) {
            return Ok(Some(how));
        }
        if !matches!(container.health, Some(HealthCheck::Starting | HealthCheck::Unhealthy)) {
            return Ok(None);
        }

        let is_late = began.elapsed() >= patience;
        match run(client, id).await? {
            Some(output) if is_unhealthy(&container) || is_late => {
                return Ok(Some(describe_failure(&output)));
            }
            // The engine's verdict is from the server's start, and may have a long interval.
            None if !is_unhealthy(&container) || is_late => return Ok(None),
            _ => tokio::time::sleep(POLL_INTERVAL).await,
        }
    }
}

/// Says how an inspected container fails its check, if the engine has come to that verdict.
pub(super) fn describe_failed_check(container: &Deployment) -> Option<String> {
    let output = container.details.as_ref().and_then(|details| details.checks.last());
    is_unhealthy(container).then(|| describe_failure(output.map_or("", String::as_str)))
}

/// Docker also says `unhealthy` from a pause until the next check.
fn is_unhealthy(container: &Deployment) -> bool {
    let has_failed = container.details.as_ref().is_some_and(|details| details.failed_checks != Some(0));
    container.health == Some(HealthCheck::Unhealthy) && has_failed
}

fn describe_failure(output: &str) -> String {
    let line = output.lines().map(str::trim).find(|line| !line.is_empty());
    let quote = line.map(|line| format!(": {:.200}", mask_value(line))).unwrap_or_default();
    format!(
        "fails its health check{quote}; if it starts slowly, raise --timeout, and if the check is wrong, add --force"
    )
}

/// Runs the check once. Returns its output if it fails.
async fn run(client: &Client, id: &str) -> Result<Option<String>, ClientError> {
    let described =
        client.describe(&format!("/containers/{}/json", percent_encode(id))).await?.unwrap_or_default();
    let check = &described["Config"]["Healthcheck"];
    let test = texts(&check["Test"]);
    let command = match test.split_first() {
        Some((kind, words)) if kind == "CMD" => words.to_vec(),
        Some((kind, words)) if kind == "CMD-SHELL" => {
            let shell = Some(texts(&described["Config"]["Shell"])).filter(|shell| !shell.is_empty());
            [shell.unwrap_or_else(|| vec!["/bin/sh".into(), "-c".into()]), vec![words.join(" ")]].concat()
        }
        Some((kind, _)) if kind != "NONE" => test,
        _ => return Ok(None),
    };

    let timeout =
        check["Timeout"].as_u64().filter(|nanos| *nanos > 0).map_or(DEFAULT_TIMEOUT, Duration::from_nanos);
    match tokio::time::timeout(timeout, client.failure_of(id, command)).await {
        Ok(Err(error)) => error.message().map(|message| Some(message.to_owned())).ok_or(error),
        Ok(result) => result,
        Err(_) => Ok(Some("it timed out".to_owned())),
    }
}
