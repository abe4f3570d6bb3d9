//! Settings of a container that have come or moved between versions of the engine's API.

use serde_json::{Value, json};

use super::spec::{ContainerSpec, object, text};
use mcpp::containers::client::ApiVersion;

const MAC_PER_NETWORK: ApiVersion = ApiVersion { major: 1, minor: 44 };
const SYSCTLS_PER_NETWORK: ApiVersion = ApiVersion { major: 1, minor: 46 };
const GATEWAY_PRIORITY: ApiVersion = ApiVersion { major: 1, minor: 48 };

const SYSCTLS_OPTION: &str = "com.docker.network.endpoint.sysctls";

/// Moves settings to where `api` takes them, and describes those that it would ignore.
pub(super) fn adapt_to_api(spec: &mut ContainerSpec, api: ApiVersion) -> Vec<String> {
    if api >= MAC_PER_NETWORK
        && let Some(address) = spec.settings.remove("MacAddress")
        && let Some(primary) = spec.networks.first_mut()
    {
        primary.settings.insert("MacAddress".into(), address);
    }
    if api >= SYSCTLS_PER_NETWORK && !spec.networks.is_empty() {
        move_interface_sysctls(spec);
    }

    let mut lost = Vec::new();
    for network in &spec.networks {
        if api < GATEWAY_PRIORITY && network.settings.get("GwPriority").is_some_and(|priority| *priority != 0)
        {
            lost.push(format!("its gw-priority in {}, which needs Docker 28", network.name));
        }
    }
    lost
}

fn move_interface_sysctls(spec: &mut ContainerSpec) {
    let Some(Value::Object(sysctls)) = spec.host_settings().get_mut("Sysctls") else { return };
    let mut moved = Vec::new();
    sysctls.retain(|name, value| {
        let is_of_interface = name.starts_with("net.") && name.split('.').nth(3) == Some("eth0");
        if is_of_interface {
            moved.push(format!("{}={}", name.replacen(".eth0.", ".IFNAME.", 1), text(value)));
        }
        !is_of_interface
    });
    if moved.is_empty() {
        return;
    }

    let settings = &mut spec.networks[0].settings;
    let mut options = settings.get("DriverOpts").map(object).unwrap_or_default();
    moved.extend(options.get(SYSCTLS_OPTION).map(text));
    options.insert(SYSCTLS_OPTION.into(), json!(moved.join(",")));
    settings.insert("DriverOpts".into(), Value::Object(options));
}

#[cfg(test)]
mod tests {
    use super::super::spec::Readiness;
    use super::*;

    #[test]
    fn each_version_gets_a_setting_where_it_takes_it() {
        let sysctls = json!({ "net.ipv6.conf.eth0.accept_ra": "2", "net.ipv4.ip_forward": "1" });
        let described = json!({
            "Config": { "MacAddress": "02:42:00:00:00:01" },
            "HostConfig": { "NetworkMode": "vpn", "Sysctls": sysctls },
            "NetworkSettings": { "Networks": { "vpn": { "GwPriority": 100 } } },
        });
        let adapted = |minor| {
            let mut spec = ContainerSpec::from_engine(&described, &Value::Null, Readiness::Runs);
            let lost = adapt_to_api(&mut spec, ApiVersion { major: 1, minor });
            (spec.to_create_body(), lost)
        };

        let (old, lost) = adapted(41);
        assert_eq!(
            json!([old["MacAddress"], old["HostConfig"]["Sysctls"]]),
            json!(["02:42:00:00:00:01", sysctls])
        );
        assert_eq!(lost, ["its gw-priority in vpn, which needs Docker 28"]);

        let (new, lost) = adapted(52);
        let endpoint = &new["NetworkingConfig"]["EndpointsConfig"]["vpn"];
        assert_eq!(json!([new["MacAddress"], endpoint["MacAddress"]]), json!([null, "02:42:00:00:00:01"]));
        assert_eq!(new["HostConfig"]["Sysctls"], json!({ "net.ipv4.ip_forward": "1" }));
        assert_eq!(endpoint["DriverOpts"][SYSCTLS_OPTION], "net.ipv6.conf.IFNAME.accept_ra=2");
        assert_eq!((&endpoint["GwPriority"], lost.len()), (&json!(100), 0));
    }
}
