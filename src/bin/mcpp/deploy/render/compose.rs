//! The Compose file of a server, or of a fixed number of replicas behind a balancer.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::{Workload, escape_dollars};
use crate::deploy::group::replica::into_replica;
use crate::deploy::group::{GroupRequest, haproxy};
use crate::deploy::limits::format_cpus;
use crate::deploy::spec::{ContainerSpec, MountSpec, PortSpec};
use mcpp::base::sorting::IntoMap as _;
use mcpp::containers::group::{BALANCER_DIR, GroupState, Member, Role};

/// The network that Compose makes for a project.
pub(super) const DEFAULT_NETWORK: &str = "default";

pub(super) fn file(workload: &Workload<'_>, group: Option<&GroupRequest>, notes: &mut Vec<String>) -> Value {
    let Workload { name, template, server, secrets, .. } = workload;
    let project = name.to_lowercase().replace('.', "-");
    if !secrets.is_empty() {
        notes.push(format!(
            "the file has no secrets; set {} in the environment or in .env",
            secrets.join(", ")
        ));
    }
    let Some(group) = group else {
        let server = ContainerSpec { name: (*name).to_owned(), ..server.clone() };
        return with_outside_parts(
            json!({ "name": project, "services": { *name: service(&server, secrets) } }),
            &server,
        );
    };
    let port = server.ports[0].container_port;
    let member = |slot| Member { slot, revision: 1, name: format!("{name}-{slot}"), port, role: Role::Live };
    let members = (1..=workload.instances).map(member).collect();
    let state = GroupState { members, policy: workload.policy.cloned(), ..GroupState::default() };
    let replicas = state.members.iter().map(|member| into_replica(server.clone(), name, template, member));
    let mut services = replicas.map(|spec| (spec.name.clone(), service(&spec, secrets))).into_members();
    let (spec, files) = (
        haproxy::container(name, template, &group.balancer_image, server),
        haproxy::files(name, &state, haproxy::Purpose::Compose),
    );
    let mut balancer = service(&spec, &[]);
    balancer["depends_on"] = services.keys().cloned().collect();
    balancer["configs"] = files
        .iter()
        .map(|(file, _)| json!({ "source": file, "target": format!("{BALANCER_DIR}/{file}") }))
        .collect();
    services.insert(spec.name, balancer);
    notes.push(format!(
        "Compose runs a fixed number of replicas, and ends their sessions at an update; mcpp reads the calls of {name}, \
         but neither updates, scales nor repairs it"
    ));
    let configs =
        files.iter().map(|(file, text)| ((*file).to_owned(), json!({ "content": escape_dollars(text) })));
    with_outside_parts(
        json!({ "name": project, "services": services, "configs": configs.into_members() }),
        server,
    )
}

/// Declares the server's named volumes and networks, which Compose would otherwise prefix with the project's name.
fn with_outside_parts(mut file: Value, server: &ContainerSpec) -> Value {
    for volume in server.mounts.iter().filter_map(|mount| mount.source.volume_name()) {
        file["volumes"][volume] = json!({ "name": volume });
    }
    for network in server.networks.iter().filter(|network| network.name != DEFAULT_NETWORK) {
        file["networks"][&network.name] = json!({ "external": true });
    }
    file
}

fn service(spec: &ContainerSpec, secrets: &[String]) -> Value {
    let escaped = |all: &BTreeMap<String, String>| -> Map<String, Value> {
        all.iter().map(|(key, value)| (key.clone(), escape_dollars(value))).into_members()
    };
    let mut variables = escaped(&spec.variables);
    variables.extend(
        secrets.iter().map(|key| (key.clone(), format!("${{{key}:?it is a secret of the server}}").into())),
    );
    let port = |port: &PortSpec| {
        let address = Some(&port.address).filter(|address| !address.is_empty());
        json!({ "host_ip": address, "published": port.host_port.to_string(), "target": port.container_port })
    };
    let mount = |mount: &MountSpec| {
        let selinux = mount.options.iter().find(|option| option.eq_ignore_ascii_case("z"));
        let volume = mount.source.volume_name();
        json!({
            "type": if volume.is_some() { "volume" } else { "bind" },
            "source": volume.map_or_else(|| escape_dollars(&mount.source.to_string()), str::to_owned),
            "target": escape_dollars(&mount.target),
            "read_only": mount.is_read_only().then_some(true),
            "bind": volume.is_none().then(|| json!({ "create_host_path": true, "selinux": selinux })),
        })
    };
    let networks =
        spec.networks.iter().map(|network| (network.name.clone(), json!({ "aliases": network.aliases })));
    let is_usual =
        spec.networks.iter().all(|network| network.name == DEFAULT_NETWORK && network.aliases.is_empty());
    json!({
        "container_name": spec.name,
        "image": spec.image.reference,
        "entrypoint": spec.settings.get("Entrypoint"),
        "command": Value::from_iter(spec.arguments.iter().map(|word| escape_dollars(word))),
        "environment": (!variables.is_empty()).then_some(variables),
        "labels": escaped(&spec.labels),
        "ports": Value::from_iter(spec.ports.iter().map(port)),
        "volumes": Value::from_iter(spec.mounts.iter().map(mount)),
        "networks": (!is_usual).then(|| networks.into_members()),
        "user": spec.settings.get("User").and_then(Value::as_str).map(escape_dollars),
        "mem_limit": spec.limits.memory,
        "memswap_limit": spec.limits.memory,
        "cpus": spec.limits.nano_cpus.map(format_cpus),
        "restart": "unless-stopped",
        "stop_signal": spec.settings.get("StopSignal"),
        "logging": { "driver": "json-file", "options": { "max-size": "50m", "max-file": "5" } },
    })
}
