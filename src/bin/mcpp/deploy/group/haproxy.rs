//! Turns a group's state into the balancer's container, its files and its runtime commands.
//!
//! Replicas come and go through runtime commands, because a reload may fail requests. The files describe the same, for the
//! next start.

use serde_json::json;

use crate::deploy::spec::{
    ContainerSpec, ImageSpec, NetworkAttachment, PortSpec, Readiness, object, platform_labels,
};
use mcpp::base::event::ErrorClass;
use mcpp::base::event::partition::BALANCER;
use mcpp::containers::group::{
    Algorithm, BALANCER_DIR, GROUP, GroupState, GroupStatus, Member, balancer_host, balancer_name,
    replica_host,
};
use mcpp::containers::probe;

/// The port on which HAProxy listens in its container.
pub const PORT: u16 = 8080;

/// The port on which it passes its sessions to the next process.
const PEER_PORT: u16 = 8081;

/// The file whose first line is the state.
pub const CONFIG: &str = "haproxy.cfg";

/// Counts the changes to `haproxy.cfg` and `outcome.lua` that running balancers should load.
const GENERATION: u32 = 3;

/// The image of new balancers: `MCPP_BALANCER_IMAGE`, or else the official one.
pub fn balancer_image() -> String {
    let named = std::env::var("MCPP_BALANCER_IMAGE").ok().filter(|image| !image.is_empty());
    named.unwrap_or_else(|| "docker.io/library/haproxy:3.0".to_owned())
}

/// Where clients reach a server.
#[derive(Clone, Debug, Default)]
pub(super) struct ServerAddress {
    pub ports: Vec<PortSpec>,
    /// The networks in which containers find it by name, with those names.
    pub networks: Vec<NetworkAttachment>,
}

/// The use of a balancer's files.
#[derive(Clone, Copy)]
pub enum Purpose<'a> {
    /// A start. HAProxy resolves the replicas' names only afterwards, because that of a dead one would block it.
    Start,
    /// A reload, which keeps the addresses of this status so that no request finds the balancer without replicas.
    Reload(&'a GroupStatus),
    /// A group that mcpp does not manage, without a state and free slots.
    Compose,
}

/// The values that only a reload can change, by their placeholders.
fn settings(state: &GroupState) -> [(&'static str, String); 3] {
    let policy = state.effective_policy();
    // Clients send two requests per handshake, so a strict round robin may give a replica no session at all. `leastconn`
    // ignores the weights of idle replicas, and so a canary's share.
    let is_least = policy.algorithm == Algorithm::LeastConnections && state.canary_share() == 0.0;
    [
        ("{algorithm}", if is_least { "leastconn" } else { "random(1)" }.to_owned()),
        ("{interval}", policy.check_interval.0.as_millis().to_string()),
        ("{failures}", policy.max_failures.to_string()),
    ]
}

/// HAProxy would report a text with commas in quotes.
fn describe_settings(state: &GroupState) -> String {
    settings(state).map(|(_, value)| value).join("/")
}

/// Whether HAProxy has loaded the settings of its state. Two releases of mcpp agree on the later generation.
pub fn has_settings(status: &GroupStatus) -> bool {
    let (generation, values) = status.description.split_once('/').unwrap_or_default();
    generation.parse().is_ok_and(|loaded: u32| loaded >= GENERATION)
        && values == describe_settings(&status.state)
}

/// The Lua filter, with the phrases that classify a failure.
fn outcome_filter() -> String {
    let entry = |(phrase, class): (&str, ErrorClass)| format!("{{ {phrase:?}, {:?} }}", class.as_str());
    let phrases: Vec<String> = ErrorClass::blame_phrases().map(entry).collect();
    include_str!("outcome.lua").replace("{phrases}", &phrases.join(", "))
}

/// The balancer's files by name: the filter, the replicas' names and [`CONFIG`].
pub fn files(group: &str, state: &GroupState, purpose: Purpose<'_>) -> [(&'static str, String); 3] {
    let adopted = state.adopted_port.filter(|port| *port != PORT).map(|port| format!(",:{port}"));
    let peer_port = if state.adopted_port == Some(PEER_PORT) { PEER_PORT + 1 } else { PEER_PORT };
    let template = include_str!("haproxy.cfg")
        .replace("{dir}", BALANCER_DIR)
        .replace("{port}", &format!("{PORT}{}", adopted.unwrap_or_default()))
        .replace("{peer_port}", &peer_port.to_string());
    let mut config = settings(state).iter().fold(template, |text, (name, value)| text.replace(name, value));
    let (mut names, is_managed) = (String::new(), !matches!(purpose, Purpose::Compose));
    for slot in 1..=GroupState::SLOTS {
        let (name, server) = match state.members.iter().find(|member| member.slot == slot) {
            Some(Member { revision, name, port, role, .. }) => {
                let known =
                    if let Purpose::Reload(status) = purpose { status.slots.get(&slot) } else { None };
                let address = known
                    .and_then(|known| Some(format!(" init-addr {}", known.address?)))
                    .unwrap_or_default();
                (
                    name.as_str(),
                    format!(
                        "{}:{port} weight {}{address}",
                        replica_host(group, *revision, slot),
                        state.weight(*role)
                    ),
                )
            }
            None if is_managed => ("-", "127.0.0.1:1 weight 0 disabled".to_owned()),
            None => continue,
        };
        names += &format!("s{slot} {name}\n");
        config += &format!("  server s{slot} {server}\n");
    }
    if is_managed {
        config = format!(
            "{}\n{config}\nglobal\n  description {GENERATION}/{}\n",
            state.to_line(),
            describe_settings(state)
        );
    }
    [("outcome.lua", outcome_filter()), ("names.map", names), (CONFIG, config)]
}

/// The runtime commands that make the servers match `state`. Weights rise before others fall, so some replica always has one.
pub fn commands(status: &GroupStatus, state: &GroupState) -> Vec<String> {
    let (mut first, mut last) = (Vec::new(), Vec::new());
    let set = |slot: u16, change: &str| format!("set server mcp/s{slot} {change}");
    for member in &state.members {
        let (slot, weight) = (member.slot, state.weight(member.role));
        let host = replica_host(&status.name, member.revision, slot);
        let known = status.slots.get(&slot).filter(|known| known.host == host);
        if known.is_none() {
            let address = format!("addr 127.0.0.1 port {}", member.port);
            let changes = [&*address, &format!("fqdn {host}"), "weight 0", "state ready"];
            first.extend(changes.map(|change| set(slot, change)));
        }
        let before = known.map_or(0, |known| known.weight);
        if weight != before {
            (if weight > before { &mut first } else { &mut last })
                .push(set(slot, &format!("weight {weight}")));
        }
    }
    for slot in status.slots.keys().filter(|slot| state.members.iter().all(|one| one.slot != **slot)) {
        // HAProxy cannot forget a host name. This one resolves without leaving the network.
        let host = format!("fqdn {}", balancer_host(&status.name));
        last.extend(
            ["state maint", "weight 0", &host, "addr 127.0.0.1 port 1"].map(|change| set(*slot, change)),
        );
    }
    [first, last].concat()
}

/// The runtime commands that set the replicas' names for the log.
pub fn name_commands(state: &GroupState) -> impl Iterator<Item = String> {
    state.members.iter().map(|one| format!("set map {BALANCER_DIR}/names.map s{} {}", one.slot, one.name))
}

/// The balancer in front of servers like `server`, in its networks and published as its first port.
pub fn container(group: &str, template: &str, image: &str, server: &ContainerSpec) -> ContainerSpec {
    let address =
        ServerAddress { ports: server.ports.iter().take(1).cloned().collect(), networks: Vec::new() };
    container_at(address, group, template, image, server)
}

/// Like [`container`], with these ports and further host names.
pub(super) fn container_at(
    address: ServerAddress,
    group: &str,
    template: &str,
    image: &str,
    server: &ContainerSpec,
) -> ContainerSpec {
    let mut labels = platform_labels(template);
    labels
        .extend([(GROUP, group), (BALANCER, "true")].map(|(key, value)| (key.to_owned(), value.to_owned())));
    labels.extend(server.labels.get_key_value(probe::LABEL).map(|(key, path)| (key.clone(), path.clone())));
    let mut spec = ContainerSpec {
        name: balancer_name(group),
        image: ImageSpec { reference: image.to_owned(), ..ImageSpec::default() },
        arguments: ["-W", "-db", "-f", &format!("{BALANCER_DIR}/{CONFIG}")].map(str::to_owned).to_vec(),
        labels,
        ports: address.ports.into_iter().map(|port| PortSpec { container_port: PORT, ..port }).collect(),
        networks: address.networks,
        readiness: Readiness::Runs,
        // The official image's stop signal would wait for open streams.
        settings: object(&json!({
            "Entrypoint": ["haproxy"],
            "StopSignal": "SIGTERM",
            "StopTimeout": 10,
            "HostConfig": { "RestartPolicy": { "Name": "unless-stopped" } },
        })),
        ..ContainerSpec::default()
    };

    server.networks.iter().filter(|network| network.has_dns()).for_each(|network| spec.join(&network.name));
    spec.networks
        .iter_mut()
        .filter(|one| one.has_dns())
        .for_each(|one| one.aliases.push(balancer_host(group)));
    // The others may be internal, and the port is then published through the default bridge.
    server.networks.iter().for_each(|network| spec.join(&network.name));
    spec
}
