//! The JSON shapes of deployments.
//!
//! | command | shape |
//! |---|---|
//! | `status` | `{"deployments": […], "backend_health": {…}, "summary": {…}}`, nested |
//! | `status NAME` | one such deployment |
//! | `list` | `[…]`, flat, `id` = the deployment's name |
//! | `list-deployments` | `[…]`, flat, `id` = the container's short id |

use std::collections::BTreeMap;

use crate::event::{Nanos, SECOND, time};
use crate::platform::deployment::{ContainerState, Deployment, HealthCheck};
use crate::platform::health::{Health, HealthInputs, HealthLevel, Thresholds, ToolCalls, evaluate};
use crate::platform::probe::{Probe, ProbeError};
use crate::platform::resource_usage::{Machine, memory_limit};
use crate::platform::status_collector::DeploymentStatus;
use crate::platform::{Client, deployment};

use super::engines::ListedEngine;
use super::humanize;
use super::output_value::{OutputObject, OutputValue};

/// Selects the fields written for a deployment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(in crate::cli) struct DetailLevel {
    /// Health and state only.
    pub(in crate::cli) health_only: bool,
    /// Include network, disk and other details.
    pub(in crate::cli) detailed: bool,
}

/// The deployment statuses of one container engine.
pub(in crate::cli) struct EngineStatuses {
    pub(in crate::cli) client: Client,
    pub(in crate::cli) machine: Machine,
    pub(in crate::cli) statuses: Vec<DeploymentStatus>,
}

/// Iterates over the statuses of all engines.
pub(in crate::cli) fn each_status(
    all: &[EngineStatuses],
) -> impl Iterator<Item = (&DeploymentStatus, &EngineStatuses)> {
    all.iter().flat_map(|engine| engine.statuses.iter().map(move |status| (status, engine)))
}

/// Returns the template name, with a fallback because consumers expect the key to exist.
fn template(deployment: &Deployment) -> &str {
    deployment.template.as_deref().unwrap_or("unknown")
}

fn seconds(time: Nanos) -> i64 {
    time / SECOND
}

fn rfc3339(time: Option<Nanos>) -> Option<String> {
    time.map(time::to_rfc3339)
}

/// Builds the `status` output for one deployment.
pub(in crate::cli) fn nested(
    observed: &DeploymentStatus,
    machine: Machine,
    client: &Client,
    detail: DetailLevel,
) -> OutputValue {
    let one = &observed.deployment;
    let details = one.details.as_deref();
    let usage = observed.usage.as_ref();
    let mut status = OutputObject::default()
        .add("health", observed.health.level.as_str())
        .add("state", one.state_name())
        .maybe("uptime_seconds", observed.uptime().map(seconds))
        .list("reasons", observed.health.reasons.iter().map(String::as_str));
    if !detail.health_only {
        status = status
            .maybe("restarts", details.and_then(|details| details.restarts))
            .add("restarts_lately", i64::from(observed.recent_restarts))
            .maybe("exit_code", one.exit_code.filter(|_| one.state != ContainerState::Running))
            .maybe("check", one.health.as_ref().map(HealthCheck::as_str));
    }
    if detail.detailed {
        status = status
            .maybe("created", rfc3339(one.created))
            .maybe("started", rfc3339(details.and_then(|details| details.started)))
            .maybe("finished", rfc3339(details.and_then(|details| details.finished)));
    }
    let object = OutputObject::default()
        .add("deployment_id", one.name.as_str())
        .maybe("host", one.host.as_deref())
        .add("template", OutputObject::default().add("name", template(one)))
        .add("status", status)
        .maybe("probe", observed.probe.as_ref().map(probe));
    if detail.health_only {
        return object.into();
    }
    let mut container = OutputObject::default()
        .add("id", one.short_id())
        .maybe("image", one.image.as_deref())
        .maybe("memory_usage", usage.and_then(|usage| usage.memory))
        .maybe("memory_limit", memory_limit(one, usage, machine))
        .maybe("cpu_percent", usage.and_then(|usage| usage.cpu_percent));
    if detail.detailed {
        let cpus = details.and_then(|details| details.nano_cpus).map(|nano| nano as f64 / 1e9);
        let cpus = cpus.or_else(|| usage.and_then(|usage| usage.cpus.or(machine.cpus)).map(f64::from));
        container = container
            .maybe("cpu_limit", cpus)
            .maybe("processes", usage.and_then(|usage| usage.processes))
            .maybe("network_rx_bytes", usage.and_then(|usage| usage.received))
            .maybe("network_tx_bytes", usage.and_then(|usage| usage.sent))
            .maybe("disk_usage", one.written)
            .maybe("disk_read_bytes", usage.and_then(|usage| usage.disk_read))
            .maybe("disk_write_bytes", usage.and_then(|usage| usage.disk_write))
            .maybe("log_driver", details.and_then(|details| details.log_driver.as_deref()))
            .maybe("ports", Some(humanize::ports(&one.ports)).filter(|ports| !ports.is_empty()))
            .list("networks", details.iter().flat_map(|details| &details.networks).map(String::as_str));
    }
    let object = object.add("container", container).maybe("tool_calls", observed.tool_calls.map(tool_calls));
    object.add("backend_type", client.product().as_str()).into()
}

fn tool_calls(calls: ToolCalls) -> OutputObject {
    let milliseconds = |time: Nanos| time as f64 / 1e6;
    OutputObject::default()
        .add("calls", calls.calls)
        .maybe("errors", calls.known_errors())
        .maybe("mean_duration_ms", calls.durations().map(|(mean, _)| milliseconds(mean)))
        .maybe("max_duration_ms", calls.durations().map(|(_, max)| milliseconds(max)))
        .maybe("running", calls.running.map(|(count, _)| count))
        .maybe("running_since", rfc3339(calls.running.map(|(_, since)| since)))
}

/// Builds the output for a tool probe: its result or its error.
fn probe(result: &Result<Probe, ProbeError>) -> OutputObject {
    match result {
        Ok(Probe { tools, took, .. }) => {
            OutputObject::default().add("tools", *tools as i64).add("duration_ms", took.as_secs_f64() * 1e3)
        }
        Err(error) => OutputObject::default().add("error", error.to_string()),
    }
}

/// Builds the `status` output for all deployments.
pub(in crate::cli) fn status(
    collected: &[EngineStatuses],
    engines: &[ListedEngine],
    detail: DetailLevel,
) -> OutputValue {
    let each = each_status(collected)
        .map(|(seen, engine)| nested(seen, engine.machine, &engine.client, detail))
        .collect();
    let all: Vec<&DeploymentStatus> = each_status(collected).map(|(seen, _)| seen).collect();
    let count = |level: HealthLevel| all.iter().filter(|seen| seen.health.level == level).count() as i64;
    let running = all.iter().filter(|seen| seen.deployment.state == ContainerState::Running).count() as i64;
    let unreachable: Vec<OutputValue> = engines.iter().filter_map(unreachable_host).collect();
    OutputObject::default()
        .add("deployments", OutputValue::List(each))
        .add("backend_health", backend_health(collected))
        .maybe("unreachable_hosts", (!unreachable.is_empty()).then_some(OutputValue::List(unreachable)))
        .add(
            "summary",
            OutputObject::default()
                .add("total_deployments", all.len() as i64)
                .add("running_deployments", running)
                .add("healthy", count(HealthLevel::Healthy))
                .add("warning", count(HealthLevel::Warning))
                .add("critical", count(HealthLevel::Critical))
                .add("unknown", count(HealthLevel::Unknown)),
        )
        .into()
}

fn unreachable_host(engine: &ListedEngine) -> Option<OutputValue> {
    Some(OutputObject::default().maybe("host", engine.name.as_deref()).add("error", engine.error()?).into())
}

/// Counts the deployments of each kind of container engine.
fn backend_health(collected: &[EngineStatuses]) -> OutputObject {
    let mut counts: BTreeMap<&str, i64> = BTreeMap::new();
    for engine in collected {
        *counts.entry(engine.client.product().as_str()).or_default() += engine.statuses.len() as i64;
    }
    counts.into_iter().fold(OutputObject::default(), |all, (product, count)| {
        all.add(product, OutputObject::default().add("status", "healthy").add("deployment_count", count))
    })
}

/// Evaluates health from the container list alone, without usage samples or history.
pub(in crate::cli) fn listed_health(deployment: &Deployment) -> Health {
    let signs =
        HealthInputs { deployment, samples: &[], recent: None, tools: None, unresponsive: false, now: 0 };
    evaluate(&signs, &Thresholds::default())
}

fn flat(one: &Deployment, id: &str, health: HealthLevel, client: &Client) -> OutputObject {
    let ports = humanize::ports(&one.ports);
    let outside = one.ports.iter().find_map(|port| port.published.as_ref().map(|(_, port)| *port));
    let transport = one.details.as_ref().and_then(|details| details.transport.as_deref());
    // Platform convention: a server without ports uses the stdio transport.
    let guessed = if one.ports.is_empty() { "stdio" } else { "http" };
    let since = one.status.as_deref().and_then(|status| status.strip_prefix("Up "));
    let since = since.map(|since| since.split(" (").next().unwrap_or(since));
    OutputObject::default()
        .add("id", id)
        .add("name", one.name.as_str())
        .maybe("host", one.host.as_deref())
        .add("template", template(one))
        .add("state", one.state_name())
        .maybe("status", one.status.as_deref())
        .add("running", one.state == ContainerState::Running)
        .maybe("created", format_created(one))
        .maybe("since", since)
        .maybe("image", one.image.as_deref())
        .add("ports", ports)
        .maybe("endpoint", outside.map(|port| format!("http://localhost:{port}")))
        .add("transport", transport.unwrap_or(guessed))
        .add("health", health.as_str())
        .add("backend_type", client.product().as_str())
}

/// Formats the creation time like the platform: `2026-11-22 12:00:01 +0000 UTC`.
fn format_created(one: &Deployment) -> Option<String> {
    let time = chrono::DateTime::from_timestamp(one.created?.div_euclid(SECOND), 0)?;
    Some(time.format("%Y-%m-%d %H:%M:%S +0000 UTC").to_string())
}

/// `list --format json`.
pub(in crate::cli) fn list(all: &[(Deployment, &Client)]) -> OutputValue {
    let each = all.iter().map(|(one, client)| flat(one, &one.name, listed_health(one).level, client).into());
    OutputValue::List(each.collect())
}

/// `list --status --format json`: the `list` fields plus health and usage.
pub(in crate::cli) fn list_status(all: &[EngineStatuses]) -> OutputValue {
    let each = each_status(all).map(|(seen, &EngineStatuses { ref client, machine, .. })| {
        let usage = seen.usage.as_ref();
        flat(&seen.deployment, &seen.deployment.name, seen.health.level, client)
            .list("reasons", seen.health.reasons.iter().map(String::as_str))
            .maybe("uptime_seconds", seen.uptime().map(seconds))
            .maybe("cpu_percent", usage.and_then(|usage| usage.cpu_percent))
            .maybe("memory_usage", usage.and_then(|usage| usage.memory))
            .maybe("memory_limit", memory_limit(&seen.deployment, usage, machine))
            .into()
    });
    OutputValue::List(each.collect())
}

/// `list-deployments --format json`.
pub(in crate::cli) fn list_deployments(all: &[deployment::Deployment], client: &Client) -> OutputValue {
    let each = all.iter().map(|one| flat(one, one.short_id(), listed_health(one).level, client).into());
    OutputValue::List(each.collect())
}
