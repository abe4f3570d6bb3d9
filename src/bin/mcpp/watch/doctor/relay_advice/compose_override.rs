//! The text of a Compose override file that labels servers, and puts a relay in front of those that need one.
//!
//! * A service gets a relay only if its command and its published ports stay the same. Otherwise it gets the label alone.
//! * No word comes from the container's command, in which Compose has replaced variables by their values. A `command` stays
//!   in its own file, an `entrypoint` is repeated as it is written, and the rest comes from the image.
//! * The server keeps its port inside the container, which health checks and other containers use.

use std::sync::LazyLock;

use regex::Regex;
use serde_json::Value;

use super::{ContainerChange, Installation, MountedKind, ProxyPorts, masked};
use crate::watch::doctor::evidence::Evidence;
use crate::watch::doctor::quoting::{compose_list, json_list, json_string};
use mcpp::containers::deployment::Deployment;

const HEAD: &str = "\
# Written by `mcpp doctor --fix`. To undo it, delete this file and start the project as you did before.
# It replaces these services' entry points, ports and images' commands, so undo it and write it again when those change.
services:
";

/// The first version of Compose with the tag `!override`. Without it, the old ports would stay published too.
const OVERRIDE_VERSION: [u32; 3] = [2, 24, 4];

/// `$NAME`, `${NAME}` or `${NAME:?error}`, or the start of one with a default value.
static VARIABLE: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r"\$+(\w+|\{\w+(\}|:?[-+]|:?\?[^}]*\}?))").expect("the pattern is valid"));

/// Why a service gets no relay.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Obstacle {
    #[error("it does not run; repeat this when it does")]
    NotRunning,
    #[error("the project's local files do not have it")]
    Undefined,
    #[error("its log driver stores nothing")]
    NoLog,
    #[error("the engine does not describe it or its image")]
    Uninspected,
    #[error("this mcpp cannot run in its container")]
    OtherMachine,
    #[error("it starts an init system")]
    InitSystem,
    #[error("its port is unknown; name it in the label mcpp.url, as \":8000\"")]
    UnknownPort,
    #[error("its port {0} does not answer in HTTP; repeat this when it does")]
    NoHttp(u16),
    #[error("moving its port needs Compose 2.24.4")]
    OldCompose,
    #[error("the files do not have its present entry point; start it again, and repeat this")]
    UnknownEntryPoint,
    #[error("its entry point or its image's command has a secret; move that to `command` or a variable")]
    Secret,
}

/// The places that define a service's command and ports.
pub struct ServiceSources {
    /// The engine's description of the container.
    pub container: Value,
    /// That of its image.
    pub image: Value,
    /// The service in each of the project's files, in their order.
    pub definitions: Vec<Value>,
}

/// The keys that put a relay in front of a service.
pub struct RelayKeys {
    lines: Vec<String>,
    proxy: Option<ProxyPorts>,
    /// The server's port, if the proxy takes over its published ports.
    pub moved_port: Option<u16>,
}

impl RelayKeys {
    /// Decides the keys for a running container.
    pub fn new(
        deployment: &Deployment,
        evidence: &Evidence,
        installation: &Installation,
        sources: &ServiceSources,
    ) -> Result<RelayKeys, Obstacle> {
        let details = deployment.details.as_deref().ok_or(Obstacle::Uninspected)?;
        let change = ContainerChange::new(deployment, details, evidence, installation);
        if installation.is_remote
            || installation.mounted_kind == MountedKind::MissingStatic
            || !sources.has_own_architecture()
        {
            return Err(Obstacle::OtherMachine);
        }
        if change.may_start_init_system() {
            return Err(Obstacle::InitSystem);
        }
        if change.proxy.is_some_and(|proxy| proxy.is_assumed) {
            return Err(Obstacle::UnknownPort);
        }

        let mut relay = change.relay();
        relay.insert(1, "--errors".to_owned());
        relay.insert(0, installation.entry_point().to_owned());
        let mut lines = vec![format!("entrypoint: {}", sources.entry_point_behind(&relay)?)];
        if let Some(command) = sources.inherited_command() {
            refuse_secrets(&command)?;
            lines.push(format!("command: {}", compose_list(&command)));
        }
        lines.push(format!("volumes: {}", compose_list(&[installation.volume()])));

        let moved = change.proxy.filter(|_| !change.moved_mappings().is_empty());
        if let Some(proxy) = moved {
            if lacks_override_tag(deployment) {
                return Err(Obstacle::OldCompose);
            }
            lines.push(format!("ports: !override {}", sources.ports_through(proxy)));
        }
        Ok(RelayKeys { lines, proxy: change.proxy, moved_port: moved.map(|proxy| proxy.server) })
    }

    /// Names the relay, and the clients that pass it by.
    pub fn describe(&self) -> String {
        let Some(ProxyPorts { server, listen, .. }) = self.proxy else { return "mcpp wrap".to_owned() };
        let clients = if self.moved_port.is_some() { "other containers" } else { "its clients" };
        format!("mcpp proxy; point {clients} to port {listen}, not {server}")
    }
}

impl ServiceSources {
    /// The last value of a key in the files; null if they have none.
    fn written(&self, key: &str) -> &Value {
        self.definitions.iter().rev().find_map(|own| own.get(key)).unwrap_or(&Value::Null)
    }

    fn has_own_architecture(&self) -> bool {
        let own = match std::env::consts::ARCH {
            "x86_64" => "amd64",
            "aarch64" => "arm64",
            other => other,
        };
        self.image["Architecture"] == own
    }

    /// The value of `entrypoint`: the relay, then the present one.
    fn entry_point_behind(&self, relay: &[String]) -> Result<String, Obstacle> {
        if self.written("entrypoint").is_null() {
            let inherited = words_of(&self.image["Config"]["Entrypoint"]);
            if inherited != words_of(&self.container["Config"]["Entrypoint"]) {
                return Err(Obstacle::UnknownEntryPoint);
            }
            refuse_secrets(&inherited)?;
            return Ok(compose_list(&[relay, &inherited].concat()));
        }

        let mut written = words_of(self.written("entrypoint"));
        refuse_secrets(&written)?;
        // For Docker this means no entry point.
        if written == [""] {
            written.clear();
        }
        let words = [relay, &written].concat();
        if self.written("entrypoint").is_string() {
            return Ok(json_string(&words.join(" ")));
        }
        Ok(json_list(words.iter().map(String::as_str)))
    }

    /// The image's command, if the container runs it. A new entry point would drop it.
    fn inherited_command(&self) -> Option<Vec<String>> {
        let command = words_of(&self.image["Config"]["Cmd"]);
        let is_inherited = words_of(self.written("command")).concat().is_empty()
            && command == words_of(&self.container["Config"]["Cmd"]);
        (is_inherited && !command.is_empty()).then_some(command)
    }

    /// The value of `ports`: the written list, with its variables and later edits. The container's ports replace a list
    /// that Compose merges from several, or that hides the server's port in a variable or a range.
    fn ports_through(&self, proxy: ProxyPorts) -> String {
        let lists = Vec::from_iter(self.definitions.iter().filter_map(|own| own["ports"].as_array()));
        let written = Vec::from_iter(lists.iter().copied().flatten());
        let is_merged = lists.len() > 1 || lists.is_empty() && !self.written("extends").is_null();
        let is_hidden = written.iter().all(|port| redirect(port, proxy).is_none())
            && written.iter().any(|port| port.to_string().contains(['$', '-']));

        if is_merged || is_hidden {
            return compose_list(&self.bindings_through(proxy));
        }
        Value::from_iter(
            written.into_iter().map(|port| redirect(port, proxy).unwrap_or_else(|| port.clone())),
        )
        .to_string()
    }

    /// The configured ports, with the server's leading to the proxy. A port that the engine chooses stays its choice.
    fn bindings_through(&self, proxy: ProxyPorts) -> Vec<String> {
        let mut ports = Vec::new();
        for (inside, bindings) in
            self.container["HostConfig"]["PortBindings"].as_object().into_iter().flatten()
        {
            let inside = inside.trim_end_matches("/tcp");
            let inside =
                if inside == proxy.server.to_string() { proxy.listen.to_string() } else { inside.to_owned() };
            for binding in bindings.as_array().into_iter().flatten() {
                let public = binding["HostPort"].as_str().unwrap_or_default();
                ports.push(match binding["HostIp"].as_str().unwrap_or_default() {
                    "" if public.is_empty() => inside.clone(),
                    "" => format!("{public}:{inside}"),
                    address if address.contains(':') => format!("[{address}]:{public}:{inside}"),
                    address => format!("{address}:{public}:{inside}"),
                });
            }
        }
        ports
    }
}

fn words_of(value: &Value) -> Vec<String> {
    match value {
        Value::Null => Vec::new(),
        Value::Array(words) => words.iter().flat_map(words_of).collect(),
        Value::String(word) => vec![word.clone()],
        other => vec![other.to_string()],
    }
}

/// Fails if masking would hide anything but the names of variables.
fn refuse_secrets(command: &[String]) -> Result<(), Obstacle> {
    let words = Vec::from_iter(command.iter().flat_map(|word| word.split_whitespace()));
    // Masking spares a word that looks like a variable, even with a secret as its default value.
    let literal = Vec::from_iter(words.iter().map(|word| VARIABLE.replace_all(word, "0")));
    let own_letters = |word: &str| word.chars().filter(|c| c.is_alphanumeric() && *c != '0').count();

    let masked = masked(literal.iter().map(|word| &**word));
    let has_secret =
        literal.iter().zip(&masked).any(|(word, masked)| own_letters(word) != own_letters(masked));
    if has_secret { Err(Obstacle::Secret) } else { Ok(()) }
}

/// A written port with the proxy's port in place of the server's; `None` if it is another port.
fn redirect(port: &Value, proxy: ProxyPorts) -> Option<Value> {
    if let Some(target) = port.get("target") {
        let mut moved = port.clone();
        moved["target"] = proxy.listen.into();
        return (words_of(target) == [proxy.server.to_string()] && port["protocol"] != "udp")
            .then_some(moved);
    }

    let written = words_of(port).concat();
    let outside = written.trim_end_matches("/tcp").strip_suffix(&proxy.server.to_string())?;
    (outside.is_empty() || outside.ends_with(':')).then(|| format!("{outside}{}", proxy.listen).into())
}

/// Whether a version of Compose without `!override` has created the container.
fn lacks_override_tag(container: &Deployment) -> bool {
    let version = container.label("com.docker.compose.version").unwrap_or_default();
    let numbers: Vec<u32> = version.split(['.', '-', '+']).map_while(|number| number.parse().ok()).collect();
    !numbers.is_empty() && numbers[..] < OVERRIDE_VERSION[..]
}

/// The file for these services, each with its relay if it gets one.
pub fn to_text<'a>(services: impl Iterator<Item = (&'a str, Option<&'a RelayKeys>)>) -> String {
    let mut text = HEAD.to_owned();
    for (service, relay) in services {
        text += &format!("  {}:\n    labels: {{ mcpp.collect: \"true\" }}\n", json_string(service));
        text.extend(relay.iter().flat_map(|relay| &relay.lines).map(|line| format!("    {line}\n")));
    }
    text
}

#[cfg(test)]
mod tests {
    use serde_json::json;

    use super::*;

    #[test]
    fn a_literal_secret_is_one_beside_any_variable() {
        for place in
            ["--token VALUE", "--password=VALUE", "postgres://app:VALUE@${HOST}/db", "API_KEY=VALUE serve"]
        {
            for value in [
                "$A",
                "$$A",
                "${A}",
                "${A:?unset}",
                "plum4711",
                "${A-plum4711}",
                "${A:-plum4711}",
                "${A}plum4711",
            ] {
                let command = [place.replace("VALUE", value)];
                assert_eq!(refuse_secrets(&command).is_err(), value.contains("plum"), "{command:?}");
            }
        }
    }

    #[test]
    fn ports_keep_their_variables_where_the_files_explain_them() {
        let container =
            json!({ "HostConfig": { "PortBindings": { "80/tcp": [{ "HostIp": "::1", "HostPort": "9" }] } } });
        for (written, expected) in [
            (json!(["${P:-80}:80/tcp"]), json!(["${P:-80}:10080"])),
            (json!([80]), json!(["10080"])),
            (json!([{ "target": 80, "published": "$P" }]), json!([{ "target": 10080, "published": "$P" }])),
            (json!(["9:${P}"]), json!(["[::1]:9:10080"])),
            (json!(["8:80", "7:180"]), json!(["8:10080", "7:180"])),
            (json!([]), json!([])),
        ] {
            let service = json!({ "ports": written });
            let sources = ServiceSources {
                container: container.clone(),
                image: Value::Null,
                definitions: vec![service],
            };
            let ports = sources.ports_through(ProxyPorts { server: 80, listen: 10080, is_assumed: false });
            assert_eq!(serde_json::from_str::<Value>(&ports).unwrap(), expected);
        }
    }
}
