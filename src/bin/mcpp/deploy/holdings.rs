//! A container's *holdings*: the parts of its settings that only one container can have at a time.
//!
//! They are its anonymous volumes, its fixed addresses, and the ports that it publishes beside its server's.

use std::collections::BTreeMap;

use serde_json::{Map, Value, json};

use super::spec::{ContainerSpec, MountSpec, PortSpec, object, text};
use mcpp::base::sorting::IntoMap as _;

const MAC_ADDRESS: &str = "MacAddress";

/// The holdings of one container.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Holdings {
    /// The volumes that the engine has made for it, as for an image's `VOLUME`.
    pub volumes: Vec<MountSpec>,
    /// The fixed addresses, by network.
    addresses: BTreeMap<String, Map<String, Value>>,
    mac_address: Option<Value>,
    pub ports: Vec<PortSpec>,
}

impl Holdings {
    /// Takes them out of `spec`, of which any number of containers can then run. Each gets empty volumes of its own.
    pub fn take(spec: &mut ContainerSpec) -> Holdings {
        let volumes = Vec::from_iter(spec.mounts.extract_if(.., |mount| mount.is_anonymous()));
        for volume in &volumes {
            let mut declared = spec.settings.get("Volumes").map(object).unwrap_or_default();
            declared.insert(volume.target.clone(), json!({}));
            spec.settings.insert("Volumes".into(), Value::Object(declared));
        }

        let fixed = spec.networks.iter_mut().filter(|network| !network.addresses.is_empty());
        let addresses = fixed.map(|one| (one.name.clone(), std::mem::take(&mut one.addresses))).into_map();

        let server = spec.endpoint().map(|(port, _)| port);
        let is_other = |port: &mut PortSpec| Some(port.container_port) != server || port.protocol != "tcp";
        let ports = spec.ports.extract_if(.., is_other).collect();
        Holdings { volumes, addresses, mac_address: spec.settings.remove(MAC_ADDRESS), ports }
    }

    pub fn of_volumes(volumes: Vec<MountSpec>) -> Holdings {
        Holdings { volumes, ..Holdings::default() }
    }

    /// Gives them to `spec`, as far as it has nothing else in their place.
    pub fn give(mut self, spec: &mut ContainerSpec) {
        self.volumes.retain(|volume| spec.mount_at(&volume.target).is_none());
        spec.mounts.extend(self.volumes);

        for network in spec.networks.iter_mut().filter(|network| network.addresses.is_empty()) {
            network.addresses = self.addresses.remove(&network.name).unwrap_or_default();
        }
        if let Some(address) = self.mac_address {
            spec.settings.entry(MAC_ADDRESS).or_insert(address);
        }
        if spec.ports.is_empty() {
            spec.ports = self.ports;
        }
    }

    /// Names each of them. `would` is the word for what is about to happen: "would" or "will".
    pub fn describe_loss(&self, would: &str) -> Vec<String> {
        let mut lost = Vec::new();
        for (network, addresses) in &self.addresses {
            let all =
                addresses.values().map(|one| one.as_str().map_or_else(|| one.to_string(), str::to_owned));
            lost.push(format!("the address {} in the network {network}", Vec::from_iter(all).join(" and ")));
        }
        lost.extend(self.mac_address.iter().map(|address| format!("the MAC address {}", text(address))));
        lost.extend(
            self.ports
                .iter()
                .map(|port| format!("the published port {}/{}", port.container_port, port.protocol)),
        );
        lost.dedup();

        let volumes = self
            .volumes
            .iter()
            .map(|one| format!("the files in {} {would} stay behind in the {}", one.target, one.source));
        volumes.chain(lost.iter().map(|one| format!("{one} {would} be lost"))).collect()
    }
}
