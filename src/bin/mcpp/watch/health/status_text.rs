//! A deployment's status in words, for `mcpp status` and the dashboards.

use crate::watch::health::DeploymentHealth;
use mcpp::base::event::Nanos;
use mcpp::base::event::pod::NODE_LABEL;
use mcpp::base::text::human;
use mcpp::base::wording::{count, grouped};
use mcpp::containers::deployment::{ContainerState, Port};
use mcpp::containers::probe::Probe;
use mcpp::containers::resource_usage::memory_limit;
use mcpp::mcp::client::ProbeMode;

/// Lists a deployment's properties as names and unsanitised values.
pub fn to_facts(status: &DeploymentHealth, detailed: bool) -> Vec<(&'static str, String)> {
    let one = &status.deployment;
    let details = one.details.as_deref();
    let usage = status.usage.clone().unwrap_or_default();
    let mut rows: Vec<(&str, String)> = Vec::new();
    let mut add = |name: &'static str, value: Option<String>| {
        rows.extend(value.filter(|value| !value.is_empty()).map(|value| (name, value)));
    };
    add("Template", one.template.clone());
    add("Group", group(status));
    let uptime = status.uptime().map(|time| format!(", up {}", human::time_span(time)));
    add("State", Some(format!("{}{}", one.state_name(), uptime.unwrap_or_default())));
    add("Image", one.image.clone());
    match &one.replica {
        Some(own) => add(
            "Workload",
            Some(format!("{}, {}", own.workload.kind, one.status.as_deref().unwrap_or_default())),
        ),
        None => add("Container", Some(one.short_id().to_owned())),
    }
    add("Ports", Some(ports(&one.ports)));
    let of_limit = |share: Option<f64>| {
        share.map(|share| format!(" ({} of its limit)", human::percent(share))).unwrap_or_default()
    };
    let (cpu, memory) = status.sample.map_or((None, None), |sample| (sample.cpu, sample.memory));
    add("CPU", usage.cpu_percent.map(|share| format!("{share:.2}% of one CPU{}", of_limit(cpu))));
    let limit = memory_limit(one, Some(&usage), status.machine);
    add(
        "Memory",
        usage.memory.map(|used| match limit {
            Some(limit) => {
                format!("{} / {}{}", human::bytes(used), human::bytes(limit), of_limit(memory))
            }
            None => human::bytes(used),
        }),
    );
    if let Some(restarts) = details.and_then(|details| details.restarts) {
        let actor = if one.replica.is_some() { "kubelet" } else { "engine" };
        add("Restarts", Some(format!("{restarts} by the {actor}, {} recent", status.recent_restarts)));
    }
    add("Calls", recent_calls(status));
    add("Tools", tools(status).or_else(|| Some(format!("– {}", probe_error(status)?))));
    add(
        "Exit code",
        one.exit_code.filter(|_| one.state != ContainerState::Running).map(|code| code.to_string()),
    );
    if detailed {
        status.health.0.iter().for_each(|finding| add("Evidence", Some(finding.evidence.clone())));
        pods(status).for_each(|pod| add("Pod", Some(pod)));
        clients(status).for_each(|client| add("Client", Some(client)));
        add("Sessions", open_sessions(status));
        let when = |time: Option<i64>| time.map(mcpp::base::event::time::to_rfc3339);
        add("Created", when(one.created));
        add("Started", when(details.and_then(|details| details.started)));
        add("Finished", when(details.and_then(|details| details.finished)));
        add("Health check", one.health.as_ref().map(|check| check.as_str().to_owned()));
        add("Network in / out", Some(traffic(usage.received, usage.sent)));
        add("Devices read / written", Some(traffic(usage.disk_read, usage.disk_write)));
        add("Written to its layer", one.written.map(human::bytes));
        add("Processes", usage.processes.map(|count| count.to_string()));
        add("Log driver", details.and_then(|details| details.log_driver.clone()));
        add("Networks", details.map(|details| details.networks.join(", ")));
        add("Compose", one.project.as_ref().zip(one.service.as_ref()).map(|(a, b)| format!("{a} / {b}")));
    }
    rows
}

/// Formats two byte counts, such as received and sent.
pub fn traffic(first: Option<u64>, second: Option<u64>) -> String {
    match (first, second) {
        (None, None) => String::new(),
        (first, second) => {
            let text = |count: Option<u64>| count.map_or_else(|| "-".to_owned(), human::bytes);
            format!("{} / {}", text(first), text(second))
        }
    }
}

/// Formats the probe's tool count and latency.
pub fn tools(status: &DeploymentHealth) -> Option<String> {
    let Some(Ok(Probe { tools, took, .. })) = &status.probe else { return None };
    Some(match tools {
        Some(tools) => format!("{tools} in {} ms", took.as_millis()),
        None => format!("not listed without a session; answered in {} ms", took.as_millis()),
    })
}

/// Formats a failed probe. Only that with the handshake, which the user has asked for, names every address.
pub fn probe_error(status: &DeploymentHealth) -> Option<String> {
    let error = status.probe.as_ref()?.as_ref().err()?;
    Some(match status.probe_mode {
        ProbeMode::Handshake => error.to_string(),
        ProbeMode::Sessionless => error.worst(),
    })
}

/// Formats the calls in the window, as far as the log shows them: `12, 7 failed, mean 211 ms, max 713 ms`.
pub fn recent_calls(status: &DeploymentHealth) -> Option<String> {
    let calls = status.logged_calls()?;
    let mut parts = Vec::from_iter(calls.calls().map(grouped));
    parts.extend(calls.errors().map(|errors| format!("{} failed", grouped(errors))));
    let durations = calls.counts.durations.mean_and_max();
    parts.extend(
        durations.map(|(mean, max)| format!("mean {}, max {}", human::duration(mean), human::duration(max))),
    );
    let age = |since: Nanos| human::time_span(status.at.saturating_sub(since).max(0));
    parts.extend(calls.running.map(|(count, since)| format!("{count} running for {}", age(since))));
    Some(parts.join(", "))
}

/// Formats each client's calls in the window: `inspector: 12 calls, 1 failed`.
pub fn clients(status: &DeploymentHealth) -> impl Iterator<Item = String> {
    status.calls.relayed.named_clients().map(|(name, own)| {
        let name = if name.is_empty() { "(not named)" } else { name };
        format!("{name}: {}, {} failed", count(own.calls, "call"), grouped(own.errors))
    })
}

/// The number of open sessions, if a relay reports it.
pub fn open_sessions(status: &DeploymentHealth) -> Option<String> {
    status.calls.relayed.sessions.map(|(_, open)| format!("{} open", count(open, "session")))
}

/// Formats a container's place in its group: `demo: canary 10%, 4 sessions`.
pub fn group(status: &DeploymentHealth) -> Option<String> {
    let (one, name) = (&status.deployment, status.deployment.group()?);
    let Some(group) = &status.group else { return Some(name.to_owned()) };
    let share = group.share_of(one).map(|share| format!(" {share:.0}%")).unwrap_or_default();
    Some(format!("{name}: {}{share}, {}", group.role_of(one), count(group.sessions_of(one), "session")))
}

/// Formats each pod of a workload: `github-7d9c-x2k4p on node-1: running, 2 restarts, 3% CPU, 41 MB`.
pub fn pods(status: &DeploymentHealth) -> impl Iterator<Item = String> {
    status.pods.iter().filter_map(|(pod, health)| {
        let (one, replica) = (&pod.deployment, pod.deployment.replica.as_ref()?);
        let node = one.label(NODE_LABEL).map(|name| format!(" on {name}")).unwrap_or_default();
        let mut parts = vec![if replica.is_ready { "ready" } else { one.state_name() }.to_owned()];
        let of_server = one.details.as_ref().and_then(|details| details.restarts);
        let of_sidecars = replica.restarted_sidecars.iter().map(|sidecar| u64::from(sidecar.restarts));
        let restarts: u64 = of_sidecars.chain(of_server).sum();
        parts.extend((restarts > 0).then(|| count(restarts, "restart")));
        parts.extend(
            pod.usage
                .iter()
                .flat_map(|usage| usage.cpu_percent)
                .map(|share| format!("{} CPU", human::percent(share))),
        );
        parts.extend(pod.usage.iter().flat_map(|usage| usage.memory).map(human::bytes));
        let reasons = String::from_iter(health.reasons().iter().map(|why| format!("; {why}")));
        Some(format!("{}{node}: {}{reasons}", replica.pod, parts.join(", ")))
    })
}

/// Formats ports as `HOST->CONTAINER`, published ports first, without duplicates.
pub fn ports(ports: &[Port]) -> String {
    let mut texts: Vec<String> = Vec::new();
    let open = ports.iter().filter_map(|port| Some((port, port.published.as_ref()?.1)));
    let open = open.map(|(port, outside)| format!("{outside}->{}{}", port.container_port, protocol(port)));
    let closed = ports.iter().filter(|port| port.published.is_none());
    for text in open.chain(closed.map(|port| format!("{}{}", port.container_port, protocol(port)))) {
        // A port is listed once for IPv4 and once for IPv6.
        if !texts.contains(&text) {
            texts.push(text);
        }
    }
    texts.join(", ")
}

fn protocol(port: &Port) -> String {
    if port.protocol == "tcp" { String::new() } else { format!("/{}", port.protocol) }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn dual_stack_port_is_listed_once() {
        let port = |inside, outside: Option<(&str, u16)>, protocol: &str| Port {
            container_port: inside,
            protocol: protocol.to_owned(),
            published: outside.map(|(address, port)| (address.to_owned(), port)),
        };
        let all = [
            port(9, None, "udp"),
            port(7071, Some(("0.0.0.0", 7071)), "tcp"),
            port(7071, Some(("::", 7071)), "tcp"),
        ];
        assert_eq!(ports(&all), "7071->7071, 9/udp");
    }
}
