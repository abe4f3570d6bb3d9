//! Finds the plain container whose place a new group takes, and separates its server from its address.
//!
//! The balancer gets the address: the published ports of the server, and its host names in the engine's networks.

use std::collections::BTreeSet;
use std::time::Duration;

use url::Url;

use super::haproxy::ServerAddress;
use super::succession::OnLoss;
use crate::deploy::image::split_reference;
use crate::deploy::new_deployment::DeployRequest;
use crate::deploy::spec::{ContainerSpec, NetworkAttachment, PortSpec, object, texts};
use crate::deploy::{DeployError, Deployer};
use mcpp::base::wording::shell_word;
use mcpp::containers::compose::files_of;
use mcpp::containers::probe::{self, Prober};
use mcpp::containers::{Deployment, EngineProduct};

const PROBE_TIMEOUT: Duration = Duration::from_secs(5);

/// Options of `podman run` that its Docker-compatible API does not report.
const UNREPORTED_OPTIONS: [&str; 10] = [
    "--gidmap",
    "--ip",
    "--ip6",
    "--mac-address",
    "--secret",
    "--sysctl",
    "--tz",
    "--uidmap",
    "--umask",
    "--userns",
];

/// The command that updates a container, if Compose owns it.
pub fn compose_command(container: &Deployment) -> Option<String> {
    let project = container.project.as_ref()?;
    let files = String::from_iter(files_of(container).map(|file| format!(" --file {}", shell_word(file))));
    let service =
        container.service.as_deref().map(|service| format!(" {}", shell_word(service))).unwrap_or_default();
    Some(format!("docker compose --project-name {}{files} up --detach{service}", shell_word(project)))
}

/// Whether a container is the Compose service of this name, and runs a version of the requested image.
fn is_service(one: &Deployment, name: &str, request: &DeployRequest) -> bool {
    let repository = |image: &str| split_reference(image).0.trim_start_matches("docker.io/").to_owned();
    let wanted = request.image_reference().ok();
    one.service.as_deref() == Some(name)
        && one.image.as_deref().map(repository) == wanted.as_deref().map(repository)
}

/// The container that a new group takes the place of: the one that `--name` names, or else the template's only plain
/// deployment, unless the group gets another port.
pub(super) fn find_adopted<'a>(
    request: &DeployRequest,
    all: &'a [Deployment],
) -> Result<Option<&'a Deployment>, DeployError> {
    let plain = all.iter().filter(|one| one.group().is_none());
    let Some(name) = &request.name else {
        let mut own = plain.filter(|one| {
            one.label("managed-by") == Some("mcp-template")
                && (one.template.as_ref() == Some(&request.template_name)
                    || request.template_name == one.name)
                && one.project.is_none()
                && one.has_processes()
                && one.ports.iter().any(|port| port.published.is_some())
        });
        let has_port = |one: &&Deployment| {
            let mut ports = one.ports.iter().filter_map(|port| Some(port.published.as_ref()?.1));
            request.port.is_none_or(|wanted| ports.any(|port| port == wanted))
        };
        return Ok(own.next().filter(|_| own.next().is_none()).filter(has_port));
    };

    let named = plain.clone().find(|one| one.name == *name);
    let Some(named) = named.or_else(|| plain.clone().find(|one| is_service(one, name, request))) else {
        return Ok(None);
    };
    if let Some(command) = compose_command(named) {
        return Err(DeployError::refused(format!(
            "{} belongs to Compose, which would undo the update; change its file, and run `{command}`",
            named.name
        )));
    }
    match named
        .template
        .as_ref()
        .filter(|own| !request.is_bare_image && **own != request.template_name && *own != name)
    {
        Some(own) if named.name != request.template_name => {
            Err(DeployError::refused(format!("{name} runs the template {own}; choose another --name")))
        }
        _ => Ok(Some(named)),
    }
}

/// The running plain containers that the user may take for updated, although the group does not replace them.
pub(super) fn find_left_behind(request: &DeployRequest, group: &str, all: &[Deployment]) -> Vec<Deployment> {
    let is_meant = |one: &Deployment| {
        one.name == group || one.template.as_deref() == Some(group) || is_service(one, group, request)
    };
    let plain = all.iter().filter(|one| one.group().is_none() && one.has_processes() && !one.is_one_call());
    plain.filter(|one| one.proxy_for.is_none() && is_meant(one)).cloned().collect()
}

/// Gives `spec` the ports that the engine has chosen for the container, because its clients know those.
fn fix_ports(spec: &mut ContainerSpec, container: &Deployment) {
    let publishes_all = spec.host_settings().remove("PublishAllPorts").is_some_and(|flag| flag == true);
    for port in &container.ports {
        let Some((_, number)) = port.published else { continue };
        let is_same =
            |own: &PortSpec| (own.container_port, &own.protocol) == (port.container_port, &port.protocol);
        let is_bound = spec.ports.iter().any(is_same);
        match spec.ports.iter_mut().find(|own| is_same(own) && [0, number].contains(&own.host_port)) {
            Some(own) => own.host_port = number,
            None if publishes_all && !is_bound => spec.ports.push(PortSpec {
                address: String::new(),
                host_port: number,
                container_port: port.container_port,
                protocol: port.protocol.clone(),
            }),
            None => {}
        }
    }
}

impl Deployer {
    /// Describes an adopted container as a replica would run it, and its address.
    pub(super) async fn read_adopted(
        &self,
        container: &Deployment,
        request: &DeployRequest,
        on_loss: OnLoss,
        notes: &mut Vec<String>,
    ) -> Result<(ContainerSpec, ServerAddress), DeployError> {
        let name = &container.name;
        let mut spec = self.spec_of(container).await?;
        let remedy = format!("run `mcpp stop --remove {name}`, and deploy it with all its settings");
        if spec.host_settings().get("AutoRemove").is_some_and(|flag| *flag == true) {
            return Err(DeployError::refused(format!(
                "{name} has --rm, so it could not return if the update failed; {remedy}"
            )));
        }
        if spec.networks.is_empty() {
            return Err(DeployError::refused(format!(
                "{name} has no network of its own, which a balancer needs; {remedy}"
            )));
        }
        if self.client.product() == EngineProduct::Podman && container.label("managed-by").is_none() {
            notes.push(format!("Podman does not report all settings; the new version lacks those of {name} that `docker inspect` omits"));
            let lost = self.unreported_options(container, &spec).await?.join(", ");
            if on_loss == OnLoss::Refuse && !lost.is_empty() {
                return Err(DeployError::refused(format!(
                    "{name} would lose {lost}, which Podman's API cannot copy; to keep that, repeat its `podman run` with the new image, or add --allow-loss"
                )));
            }
        }

        fix_ports(&mut spec, container);
        let (port, path) = self.find_endpoint(container, &spec, request).await?;
        spec.labels.insert(probe::LABEL.to_owned(), format!(":{port}{path}"));
        let ports = spec.ports.iter().filter(|one| one.container_port == port && one.protocol == "tcp");
        // The engine publishes no port of a container that is only in internal networks.
        let is_published =
            !container.has_processes() || container.ports.iter().any(|one| one.published.is_some());
        let ports = ports.filter(|_| is_published);
        let mut address = ServerAddress { ports: ports.cloned().collect(), networks: Vec::new() };

        for network in spec.networks.iter_mut().filter(|network| network.has_dns()) {
            let aliases = BTreeSet::from_iter(network.aliases.drain(..).chain([name.clone()]));
            address.networks.push(NetworkAttachment {
                aliases: Vec::from_iter(aliases),
                ..NetworkAttachment::new(&network.name)
            });
        }
        if address.networks.is_empty() {
            notes.push(format!(
                "the replicas also join the network {}, because the default bridge has no DNS",
                request.network
            ));
            spec.join(&request.network);
        }
        Ok((spec, address))
    }

    /// The [`UNREPORTED_OPTIONS`] in the command that has created a container on Podman.
    async fn unreported_options(
        &self,
        container: &Deployment,
        spec: &ContainerSpec,
    ) -> Result<Vec<&'static str>, DeployError> {
        let described = self.client.describe(&format!("/libpod/containers/{}/json", container.id)).await?;
        let words = texts(&described.unwrap_or_default()["Config"]["CreateCommand"]);
        let words = words.strip_suffix(&spec.arguments[..]).unwrap_or(&words);
        let is_given = |option: &&str| words.iter().any(|word| word.split('=').next() == Some(option));
        Ok(UNREPORTED_OPTIONS.into_iter().filter(is_given).collect())
    }

    /// The port on which a container's server listens, and its path if that is not the default.
    async fn find_endpoint(
        &self,
        container: &Deployment,
        spec: &ContainerSpec,
        request: &DeployRequest,
    ) -> Result<(u16, String), DeployError> {
        let label = container.label(probe::LABEL).unwrap_or_default();
        let (labelled, path) = match Url::parse(label) {
            Ok(url) => (None, url.path().to_owned()),
            Err(_) => {
                probe::split_endpoint(label).map(|(port, path)| (port, path.to_owned())).unwrap_or_default()
            }
        };
        let configured = spec.variables.get("MCP_PORT").and_then(|port| port.parse().ok());

        let published = spec.ports.iter().filter(|one| one.protocol == "tcp").map(|one| one.container_port);
        let mut candidates = BTreeSet::from_iter(published);
        if candidates.is_empty() {
            let exposed = spec.settings.get("ExposedPorts").map(object).unwrap_or_default();
            candidates.extend(exposed.keys().filter_map(|key| key.strip_suffix("/tcp")?.parse::<u16>().ok()));
        }
        let is_possible = |port: &u16| candidates.is_empty() || candidates.contains(port);
        let only = candidates.first().copied().filter(|_| candidates.len() == 1);
        if let Some(port) = labelled
            .or(configured.filter(is_possible))
            .or(request.container_port.filter(is_possible))
            .or(only)
        {
            return Ok((port, path));
        }

        let prober = Prober::for_engine(&self.client, PROBE_TIMEOUT)
            .map_err(|error| DeployError::Failed(error.to_string()))?;
        for port in candidates {
            let endpoint = format!(":{port}{}", request.path.as_deref().unwrap_or(&path));
            let answer = prober.list_tools(container, Some(&endpoint)).await;
            if answer.err().is_none_or(|error| error.needs_session() || error.needs_credentials()) {
                return Ok((port, path));
            }
        }
        Err(DeployError::refused(format!(
            "cannot find the port of the server in {}; name it with --port PORT:INSIDE",
            container.name
        )))
    }
}
