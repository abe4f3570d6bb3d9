//! The JSON shapes of deployments.
//!
//! | command | shape |
//! |---|---|
//! | `status` | `{"deployments": […], "backend_health": {…}, "summary": {…}}`, nested |
//! | `status NAME` | one such deployment |
//! | `list` | `[…]`, flat, `id` = the deployment's name |
//! | `list-deployments` | `[…]`, flat, `id` = the container's short id |

use std::collections::BTreeMap;

use serde::Serialize;

use crate::watch::health::status_text;
use crate::watch::health::{DeploymentHealth, Health, HealthLevel};
use mcpp::base::event::pod::NODE_LABEL;
use mcpp::base::event::{Nanos, SECOND, time};
use mcpp::base::text::json_yaml::{Quoted, decimal, non_empty, object};
use mcpp::containers::EngineProduct;
use mcpp::containers::deployment::{ContainerState, Deployment, HealthCheck};
use mcpp::containers::probe::{Probe, ProbeError};
use mcpp::containers::resource_usage::memory_limit;
use mcpp::containers::status_collector::DeploymentStatus;
use mcpp::mcp::calls::deployments::RecentCalls;

use super::engines::ListedEngine;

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
    pub(in crate::cli) product: EngineProduct,
    pub(in crate::cli) statuses: Vec<DeploymentHealth>,
}

/// A deployment with its health by the list alone.
pub(in crate::cli) struct Listed {
    pub(in crate::cli) deployment: Deployment,
    pub(in crate::cli) health: HealthLevel,
    pub(in crate::cli) product: EngineProduct,
}

/// Iterates over the statuses of all engines.
pub(in crate::cli) fn each_status(
    all: &[EngineStatuses],
) -> impl Iterator<Item = (&DeploymentHealth, &EngineStatuses)> {
    all.iter().flat_map(|engine| engine.statuses.iter().map(move |status| (status, engine)))
}

/// Returns the template name, with a fallback because consumers expect the key to exist.
fn template(deployment: &Deployment) -> &str {
    deployment.template.as_deref().unwrap_or("unknown")
}

fn uptime_seconds(observed: &DeploymentHealth) -> Option<i64> {
    Some(observed.uptime()? / SECOND)
}

/// The causes of the worst findings.
pub(in crate::cli) fn causes(health: &Health) -> Option<Vec<Quoted<String>>> {
    non_empty(health.causes().into_iter().map(Quoted))
}

fn rfc3339(time: Option<Nanos>) -> Option<Quoted<String>> {
    time.map(time::to_rfc3339).map(Quoted)
}

/// Builds the `status` output for one deployment.
pub(in crate::cli) fn nested(
    observed: &DeploymentHealth,
    engine: &EngineStatuses,
    detail: DetailLevel,
) -> impl Serialize {
    let one = &observed.deployment;
    let details = one.details.as_deref();
    let runs = object! {
        restarts: details.and_then(|details| details.restarts),
        restarts_lately: observed.recent_restarts,
        exit_code: one.exit_code.filter(|_| one.state != ContainerState::Running),
        check: one.health.as_ref().map(HealthCheck::as_str).map(Quoted),
    };
    let times = object! {
        created: rfc3339(one.created),
        started: rfc3339(details.and_then(|details| details.started)),
        finished: rfc3339(details.and_then(|details| details.finished)),
    };
    let relayed = detail.detailed.then_some(&observed.calls.relayed);
    let clients = relayed.iter().flat_map(|own| own.named_clients()).map(|(name, own)| {
        object! { name: Some(name).filter(|name| !name.is_empty()).map(Quoted), calls: own.calls, errors: own.errors }
    });
    let figures = object! {
        container: container(observed, detail.detailed),
        tool_calls: observed.logged_calls().map(tool_calls),
        clients: non_empty(clients),
        open_sessions: relayed.and_then(|own| own.sessions).map(|(_, open)| open),
        backend_type: engine.product.as_str(),
    };
    object! {
        deployment_id: Quoted(&one.name),
        host: one.host.as_ref().map(Quoted),
        namespace: one.namespace().map(Quoted),
        template: object! { name: Quoted(template(one)) },
        status: object! {
            health: observed.health.level().as_str(),
            unverified: observed.only_runs().then_some(true),
            state: Quoted(one.state_name()),
            uptime_seconds: uptime_seconds(observed),
            reasons: non_empty(observed.health.reasons().into_iter().map(Quoted)),
            causes: causes(&observed.health),
            #[serde(flatten)] runs: (!detail.health_only).then_some(runs),
            #[serde(flatten)] times: detail.detailed.then_some(times),
        },
        group: group(observed),
        workload: workload(one),
        pods: non_empty(observed.pods.iter().filter(|_| detail.detailed).map(pod)),
        probe: observed.probe.as_ref().map(probe),
        #[serde(flatten)] figures: (!detail.health_only).then_some(figures),
    }
}

fn workload(one: &Deployment) -> Option<impl Serialize> {
    let workload = &one.replica.as_ref()?.workload;
    Some(object! { kind: Quoted(&workload.kind), replicas: workload.desired, ready: workload.ready })
}

fn pod((status, health): &(DeploymentStatus, Health)) -> impl Serialize {
    let (one, usage) = (&status.deployment, status.usage.as_ref());
    object! {
        name: one.replica.as_ref().map(|own| Quoted(&own.pod)),
        node: one.label(NODE_LABEL).map(Quoted),
        health: health.level().as_str(),
        state: Quoted(one.state_name()),
        ready: one.replica.as_ref().map(|own| own.is_ready),
        reasons: non_empty(health.reasons().into_iter().map(Quoted)),
        causes: causes(health),
        restarts: one.details.as_ref().and_then(|details| details.restarts),
        memory_usage: usage.and_then(|usage| usage.memory),
        cpu_percent: usage.and_then(|usage| usage.cpu_percent).map(decimal),
    }
}

fn container(observed: &DeploymentHealth, is_detailed: bool) -> impl Serialize {
    let (one, usage, machine) = (&observed.deployment, observed.usage.as_ref(), observed.machine);
    let details = one.details.as_deref();
    let cpus = details.and_then(|details| details.nano_cpus).map(|nano| nano as f64 / 1e9);
    let more = object! {
        cpu_limit: cpus.or_else(|| usage?.cpus.or(machine.cpus).map(f64::from)).map(decimal),
        processes: usage.and_then(|usage| usage.processes),
        network_rx_bytes: usage.and_then(|usage| usage.received),
        network_tx_bytes: usage.and_then(|usage| usage.sent),
        disk_usage: one.written,
        disk_read_bytes: usage.and_then(|usage| usage.disk_read),
        disk_write_bytes: usage.and_then(|usage| usage.disk_write),
        log_driver: details.and_then(|details| details.log_driver.as_ref()).map(Quoted),
        ports: Some(status_text::ports(&one.ports)).filter(|ports| !ports.is_empty()).map(Quoted),
        networks: non_empty(details.iter().flat_map(|details| &details.networks).map(Quoted)),
    };
    object! {
        id: Quoted(one.short_id()),
        image: one.image.as_ref().map(Quoted),
        memory_usage: usage.and_then(|usage| usage.memory),
        memory_limit: memory_limit(one, usage, machine),
        cpu_percent: usage.and_then(|usage| usage.cpu_percent).map(decimal),
        #[serde(flatten)] more: is_detailed.then_some(more),
    }
}

fn group(observed: &DeploymentHealth) -> Option<impl Serialize> {
    let (one, status) = (&observed.deployment, observed.group.as_deref());
    let slot = status.and_then(|status| status.slots.get(&status.state.member(one)?.slot));
    Some(object! {
        name: Quoted(one.group()?),
        role: status.map(|status| status.role_of(one)),
        revision: one.revision(),
        weight: slot.map(|slot| slot.weight),
        share_percent: status.and_then(|status| status.share_of(one)).map(decimal),
        in_rotation: slot.map(|slot| slot.is_up),
        sessions: status.map(|status| status.sessions_of(one)),
    })
}

fn tool_calls(calls: &RecentCalls) -> impl Serialize {
    let durations = calls.counts.durations.mean_and_max();
    object! {
        calls: calls.calls(),
        errors: calls.errors(),
        mean_duration_ms: durations.map(|(mean, _)| decimal(mean as f64 / 1e6)),
        max_duration_ms: durations.map(|(_, max)| decimal(max as f64 / 1e6)),
        running: calls.running.map(|(count, _)| count),
        running_since: rfc3339(calls.running.map(|(_, since)| since)),
    }
}

/// Builds the output for a tool probe: its result or its error.
fn probe(result: &Result<Probe, ProbeError>) -> impl Serialize {
    object! {
        tools: result.as_ref().ok().and_then(|probe| probe.tools),
        duration_ms: result.as_ref().ok().map(|probe| decimal(probe.took.as_secs_f64() * 1e3)),
        error: result.as_ref().err().map(|error| Quoted(error.to_string())),
    }
}

/// Builds the `status` output for all deployments.
pub(in crate::cli) fn status(
    collected: &[EngineStatuses],
    engines: &[ListedEngine],
    detail: DetailLevel,
) -> impl Serialize {
    let all = || each_status(collected).map(|(seen, _)| seen);
    let count = |level: HealthLevel| all().filter(|seen| seen.health.level() == level).count();
    let mut backends = BTreeMap::new();
    for engine in collected {
        let backend = backends.entry(engine.product.as_str());
        backend.or_insert(object! { status: "healthy", deployment_count: 0 }).deployment_count +=
            engine.statuses.len();
    }
    object! {
        deployments: Vec::from_iter(each_status(collected).map(|(seen, engine)| nested(seen, engine, detail))),
        backend_health: backends,
        unreachable_hosts: non_empty(engines.iter().filter_map(|engine| {
            Some(object! { host: engine.name.as_ref().map(Quoted), error: Quoted(engine.error()?) })
        })),
        summary: object! {
            total_deployments: all().count(),
            running_deployments: all().filter(|seen| seen.deployment.state == ContainerState::Running).count(),
            healthy: count(HealthLevel::Healthy),
            warning: count(HealthLevel::Warning),
            critical: count(HealthLevel::Critical),
            unknown: count(HealthLevel::Unknown),
        },
    }
}

fn flat(one: &Deployment, id: &str, health: HealthLevel, product: EngineProduct) -> impl Serialize {
    let outside = one.ports.iter().find_map(|port| port.published.as_ref().map(|(_, port)| *port));
    let transport = one.details.as_ref().and_then(|details| details.transport.as_deref());
    // Platform convention: a server without ports uses the stdio transport.
    let guessed = if one.ports.is_empty() { "stdio" } else { "http" };
    let since = one.status.as_deref().and_then(|status| status.strip_prefix("Up "));
    object! {
        id: id,
        name: &one.name,
        host: &one.host,
        namespace: one.namespace(),
        workload: workload(one),
        template: template(one),
        state: one.state_name(),
        status: &one.status,
        running: one.state == ContainerState::Running,
        created: format_created(one),
        since: since.map(|since| since.split(" (").next().unwrap_or(since)),
        image: &one.image,
        ports: status_text::ports(&one.ports),
        endpoint: outside.map(|port| format!("http://localhost:{port}")),
        transport: transport.unwrap_or(guessed),
        health: health.as_str(),
        backend_type: product.as_str(),
    }
}

/// Formats the creation time like the platform: `2026-11-22 12:00:01 +0000 UTC`.
fn format_created(one: &Deployment) -> Option<String> {
    let time = chrono::DateTime::from_timestamp(one.created?.div_euclid(SECOND), 0)?;
    Some(time.format("%Y-%m-%d %H:%M:%S +0000 UTC").to_string())
}

/// `list --format json`.
pub(in crate::cli) fn list(all: &[Listed]) -> impl Serialize {
    Vec::from_iter(all.iter().map(|one| flat(&one.deployment, &one.deployment.name, one.health, one.product)))
}

/// `list --status --format json`: the `list` fields plus health and usage.
pub(in crate::cli) fn list_status(all: &[EngineStatuses]) -> impl Serialize {
    Vec::from_iter(each_status(all).map(|(seen, engine)| {
        let (one, usage) = (&seen.deployment, seen.usage.as_ref());
        object! {
            #[serde(flatten)] listed: flat(one, &one.name, seen.health.level(), engine.product),
            reasons: non_empty(seen.health.reasons()),
            causes: causes(&seen.health),
            unverified: seen.only_runs().then_some(true),
            uptime_seconds: uptime_seconds(seen),
            cpu_percent: usage.and_then(|usage| usage.cpu_percent).map(decimal),
            memory_usage: usage.and_then(|usage| usage.memory),
            memory_limit: memory_limit(one, usage, seen.machine),
        }
    }))
}

/// `list-deployments --format json`.
pub(in crate::cli) fn list_deployments(all: &[Listed]) -> impl Serialize {
    Vec::from_iter(
        all.iter().map(|one| flat(&one.deployment, one.deployment.short_id(), one.health, one.product)),
    )
}
