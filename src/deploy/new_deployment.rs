//! Plans a single deployment from a template and flags, with the platform's names, labels, network and variables.

use std::collections::BTreeSet;

use serde_json::json;

use super::configuration::{ConfigValues, Configuration};
use super::engine_state::EngineState;
use super::host::Host;
use super::image::{self, Pull, check_reference, split_reference, with_tag};
use super::limits::{RecordedUsage, format_cpus};
use super::manifest::NetworkSpec;
use super::plan::Plan;
use super::previous_version::{COMMAND, GIVEN_LABEL, IMAGE, OWN_VARIABLES, PreviousVersion};
use super::secrets;
use super::spec::{
    ContainerSpec, ImageSpec, Limits, MountSource, MountSpec, NetworkAttachment, PortSpec, Readiness,
    elements, object, platform_labels, text,
};
use super::template::{Template, to_variable_text};
use super::{DeployError, Deployer, random_suffix};
use crate::config::suggest;

use crate::platform::group::balancer_name;
use crate::platform::probe;

/// The port inside the container if nothing names one.
const DEFAULT_PORT: u16 = 8080;

/// The transports of an image or template that lists none.
const TRANSPORTS: [&str; 3] = ["http", "streamable-http", "sse"];

/// What to deploy.
#[derive(Clone, Default)]
pub struct DeployRequest {
    /// The template's name, which becomes the label `template`.
    pub template_name: String,
    /// The template; empty for a bare image.
    pub template: Template,
    /// An image in place of the template's.
    pub image: Option<String>,
    /// The container's name.
    pub name: Option<String>,
    /// The values of the template's settings.
    pub values: ConfigValues,
    /// The words before the arguments that the template's settings give.
    pub command: Vec<String>,
    /// Further paths of the host, each with `INSIDE` or `INSIDE:OPTIONS`.
    pub volumes: Vec<(String, String)>,
    /// The address on which ports are published; empty for all.
    pub address: String,
    /// The published port.
    pub port: Option<u16>,
    /// The port on which the server listens, in place of the template's.
    pub container_port: Option<u16>,
    /// The transport, in place of the template's.
    pub transport: Option<String>,
    /// The server's path, if it is not `/mcp`.
    pub path: Option<String>,
    /// The network to join.
    pub network: String,
    /// The given limits.
    pub limits: Limits,
    /// The usage that the other limits follow from.
    pub usage: Option<RecordedUsage>,
    /// Whether a missing image may be pulled.
    pub may_pull: bool,
    /// Whether the image is pulled even if the engine has it.
    pub must_pull: bool,
    /// The version whose settings apply where no others are given.
    pub previous: Option<PreviousVersion>,
    /// For a replica: the containers whose ports its balancer may take. It publishes only the server's port.
    pub balancer_replaces: Option<Vec<String>>,
}

/// What the engine knows of the image.
#[derive(Default)]
struct ImageFacts {
    is_present: bool,
    /// Its TCP port, if it exposes exactly one.
    exposed_port: Option<u16>,
}

/// The name of the template that stands for a bare image: `search` for `example.com/team/search:2`.
pub fn template_name_of(image: &str) -> &str {
    split_reference(image).0.rsplit('/').next().unwrap_or(image)
}

/// A new name in the platform's style.
pub(super) fn generated_name(template: &str) -> String {
    format!("mcp-{template}-{}-{}", chrono::Local::now().format("%m%d-%H%M%S"), random_suffix())
}

impl Deployer {
    /// Plans a deployment. The port of a bare image may differ once the image is pulled.
    pub async fn plan_deployment(&self, request: &DeployRequest) -> Result<Plan, DeployError> {
        let reference = request.image_reference().map_err(DeployError::refused)?;
        let described = image::describe(&self.client, &reference).await?;
        let exposed =
            described.as_ref().map(|image| object(&image["Config"]["ExposedPorts"])).unwrap_or_default();
        let exposed: Vec<u16> =
            exposed.keys().filter_map(|key| key.strip_suffix("/tcp")?.parse().ok()).collect();
        let image = ImageFacts {
            is_present: described.is_some(),
            exposed_port: exposed.first().copied().filter(|_| exposed.len() == 1),
        };
        let mut plan =
            request.to_plan(reference, &image, &EngineState::read(&self.client).await?, &self.host)?;
        let is_open = plan.containers.iter().flat_map(|one| &one.ports).any(|port| port.address.is_empty());
        if is_open && request.balancer_replaces.is_none() {
            plan.notes
                .push("the port is published on all addresses; --host 127.0.0.1 keeps it local".to_owned());
        }
        Ok(plan)
    }
}

impl DeployRequest {
    /// Plans the deployment for an unknown engine on another machine. The image's port is unknown, so the published
    /// one stands for it.
    pub(super) fn to_portable_plan(&self, host: &Host) -> Result<Plan, DeployError> {
        let (reference, image) = (
            self.image_reference().map_err(DeployError::refused)?,
            ImageFacts { is_present: true, exposed_port: self.port },
        );
        self.to_plan(reference, &image, &EngineState::default(), &Host { is_local: false, ..host.clone() })
    }

    /// The image in place of the template's, which the previous version may have had.
    fn given_image(&self) -> Option<&String> {
        let previous = self.previous.as_ref().filter(|previous| previous.was_given(IMAGE) == Some(true));
        self.image.as_ref().or(previous.map(|previous| &previous.spec.image.reference))
    }

    /// The command, followed by the `arguments` of the settings, or else those of the previous version. Completes `given`.
    fn choose_arguments(
        &self,
        arguments: Vec<String>,
        given: &mut BTreeSet<String>,
    ) -> Result<Vec<String>, String> {
        given.extend((!self.command.is_empty()).then(|| COMMAND.to_owned()));
        let own = [self.command.clone(), arguments].concat();
        let Some(previous) = self.previous.as_ref().filter(|old| !old.spec.arguments.is_empty()) else {
            return Ok(own);
        };
        let settings = self
            .template
            .properties()
            .filter(|(_, one)| one.command_arg)
            .map(|(name, one)| one.variable(name));
        let (repeated, mut missing): (Vec<_>, Vec<_>) =
            settings.chain([COMMAND.to_owned()]).partition(|part| given.contains(part));
        missing.retain(|part| previous.was_given(part).unwrap_or(repeated.is_empty()));
        if missing.is_empty() {
            return Ok(own);
        }
        if !repeated.is_empty() {
            return Err(format!(
                "the command of the live version also has words from `{}`; give all its parts again, or add --reset",
                missing.join("`, `")
            ));
        }
        given.extend(missing);
        Ok(previous.spec.arguments.clone())
    }

    /// The mounts of the previous version, except those of the settings that are `given` again.
    fn inherited_mounts(&self, given: &BTreeSet<String>) -> Vec<MountSpec> {
        let Some(PreviousVersion { spec, .. }) = &self.previous else { return Vec::new() };
        let mut mounts = spec.mounts.clone();
        for (name, one) in self
            .template
            .properties()
            .filter(|(name, one)| one.volume_mount && given.contains(&one.variable(name)))
        {
            let value = spec.variables.get(&one.variable(name)).map_or("", String::as_str);
            mounts.retain(|mount| {
                one.words(value).all(|word| word != mount.target)
                    && !(one.command_arg && spec.arguments.contains(&mount.target))
            });
        }
        mounts
    }

    fn image_reference(&self) -> Result<String, String> {
        let tag = self.template.docker_tag.as_ref().map(|tag| to_variable_text(tag, ""));
        let reference = match (self.given_image(), &self.template.docker_image) {
            (Some(image), _) => with_tag(image, "latest"),
            (None, Some(image)) => {
                with_tag(image, tag.as_deref().filter(|tag| !tag.is_empty()).unwrap_or("latest"))
            }
            (None, None) => {
                return Err(format!(
                    "the template {} has no `docker_image`; add it, or use --image",
                    self.template_name
                ));
            }
        };
        check_reference(&reference).map(|()| reference)
    }

    fn to_plan(
        &self,
        reference: String,
        image: &ImageFacts,
        state: &EngineState,
        host: &Host,
    ) -> Result<Plan, DeployError> {
        let transport = self.choose_transport().map_err(DeployError::refused)?;
        let previous = self.previous.as_ref().map(|previous| &previous.spec);
        let inherited = self.previous.iter().flat_map(PreviousVersion::variables).collect();
        let values = ConfigValues { inherited, ..self.values.clone() };
        let Configuration {
            mut variables,
            secret_variables,
            mut given,
            mounts,
            arguments,
            notes,
            mut problems,
        } = Configuration::new(&self.template, &values, |path| host.to_absolute(path).display().to_string());
        let mut plan = Plan { secret_variables, notes, ..Plan::default() };
        let name = self.name.clone().unwrap_or_else(|| generated_name(&self.template_name));
        if state.container(&name).is_some() {
            problems.push(format!(
                "a container {name} exists; choose another --name, or run `mcpp stop --remove {name}`"
            ));
        }
        let group = self.name.as_ref().unwrap_or(&self.template_name);
        if self.balancer_replaces.is_none() && state.container(&balancer_name(group)).is_some() {
            match self.name {
                Some(_) => {
                    let remedy = "update it with --strategy rolling, or choose another --name";
                    problems.push(format!("{group} is a group; {remedy}"));
                    // Its busy port would be reported too, with a wrong remedy.
                    return Err(DeployError::Refused(problems));
                }
                None => plan.notes.push(format!(
                    "this is a deployment beside the group {group}, which --strategy rolling would update"
                )),
            }
        }
        match (image.is_present && !self.must_pull, self.may_pull) {
            (true, _) => {}
            (false, true) => plan.pulls.push(Pull { reference: reference.clone(), tag_as: None }),
            (false, false) => {
                problems.push(format!("the engine has no image {reference}; load it, or leave out --no-pull"))
            }
        }
        if !state.networks.contains(&self.network) {
            plan.networks.insert(self.network.clone(), NetworkSpec::default());
        }
        let mut limits = self.limits;
        plan.notes.extend(
            self.usage.iter().flat_map(|usage| usage.fill(&mut limits, &self.template_name, state.cpus)),
        );
        if let Some(old) = previous.map(|spec| spec.limits) {
            limits = Limits {
                memory: limits.memory.or(old.memory),
                nano_cpus: limits.nano_cpus.or(old.nano_cpus),
            };
        }
        if let Some((wanted, count)) =
            limits.nano_cpus.zip(state.cpus).filter(|(wanted, count)| wanted.div_ceil(1_000_000_000) > *count)
        {
            problems.push(format!(
                "--cpu {} is more than the engine's {count} CPUs; lower it",
                format_cpus(wanted)
            ));
        }
        let configured_port = variables.get("MCP_PORT").and_then(|port| port.parse().ok());
        let (old_port, old_path) = previous.and_then(ContainerSpec::endpoint).unzip();
        let mut ports = self
            .choose_ports(configured_port.or(image.exposed_port).or(old_port))
            .map_err(DeployError::refused)?;
        if self.balancer_replaces.is_some() {
            let omitted = ports.drain(1..).map(|port| port.container_port);
            plan.notes.extend(omitted.map(|port| {
                format!("port {port} is not published, because a balancer has only the server's")
            }));
        }
        let leaving: Vec<&str> = self.balancer_replaces.iter().flatten().map(String::as_str).collect();
        for (at, port) in ports.iter_mut().enumerate() {
            let Some(holder) = state.port_holder(port, host, &leaving) else { continue };
            let busy = format!("port {} is used by {holder}", port.host_port);
            if at == 0 && self.port.is_some() {
                problems.push(format!("{busy}; choose another --port"));
            } else {
                port.host_port = host.free_port(&port.address);
                plan.notes.push(format!("{busy}, so a free one is published"));
            }
        }
        let port = ports[0].container_port.to_string();
        let own = [("0.0.0.0", "--host"), (transport, "--transport"), (&port, "--port PORT:INSIDE")];
        for (name, (value, flag)) in OWN_VARIABLES.into_iter().zip(own) {
            let replaced = variables.insert(name.to_owned(), value.to_owned()).filter(|old| old != value);
            if self
                .values
                .config
                .iter()
                .chain(&self.values.env)
                .any(|(_, given)| Some(given) == replaced.as_ref())
            {
                plan.notes.push(format!("{name} is {value}, not the given value; use {flag}"));
            }
        }
        let mut labels = platform_labels(&self.template_name);
        let unmarked = plan.secret_variables.iter().filter(|name| !secrets::is_secret(name, ""));
        let unmarked = Vec::from_iter(unmarked.map(String::as_str)).join(",");
        labels.extend((!unmarked.is_empty()).then(|| (secrets::LABEL.to_owned(), unmarked)));
        let path = self.path.as_deref().or(old_path.filter(|path| !path.is_empty()));
        labels.extend(path.map(|path| (probe::LABEL.to_owned(), path.to_owned())));
        let mounts = self.choose_mounts(self.inherited_mounts(&given), &mounts, host, &mut problems);
        let arguments = self.choose_arguments(arguments, &mut given).map_err(DeployError::refused)?;
        plan.hides_arguments = previous.is_some_and(|old| old.arguments == arguments);
        if self.balancer_replaces.is_some() {
            given.extend(values.inherited.into_keys().chain(self.given_image().map(|_| IMAGE.to_owned())));
            labels.insert(GIVEN_LABEL.to_owned(), Vec::from_iter(given).join(","));
        }
        let mut spec = ContainerSpec {
            name,
            image: ImageSpec { reference, ..ImageSpec::default() },
            variables,
            arguments,
            labels,
            group_state: None,
            was_crashing: false,
            ports,
            mounts,
            networks: vec![NetworkAttachment { name: self.network.clone(), ..NetworkAttachment::default() }],
            limits,
            readiness: if transport == "sse" { Readiness::AnswersHttp } else { Readiness::ListsTools },
            // Podman's API has no stop timeout by default, and would kill the server at once.
            settings: object(
                &json!({ "StopTimeout": 10, "HostConfig": { "RestartPolicy": { "Name": "unless-stopped" } } }),
            ),
        };
        secrets::register_arguments(&spec.arguments);
        spec.rotate_log(&state.log_driver);
        problems.extend(plan.provide_paths(&spec, host, |_| false));
        plan.containers.push(spec);
        if problems.is_empty() { Ok(plan) } else { Err(DeployError::Refused(problems)) }
    }

    fn choose_transport(&self) -> Result<&str, String> {
        let (settings, name) = (&self.template.transport, &self.template_name);
        let mut usable: Vec<&str> = settings.supported.iter().map(String::as_str).collect();
        if usable.is_empty() {
            usable.extend(TRANSPORTS);
        }
        usable.retain(|transport| *transport != "stdio");
        match self.transport.as_deref().or(settings.default.as_deref()).unwrap_or("http") {
            "stdio" if usable.is_empty() => {
                Err(format!("{name} supports only stdio, so its client has to start it"))
            }
            "stdio" => Err(format!(
                "a stdio server is started by its client; deploy {name} with --transport {}",
                usable[0]
            )),
            transport if usable.contains(&transport) => Ok(transport),
            transport => {
                let help = suggest::help(transport, usable.iter().copied())
                    .unwrap_or("its client has to start it".into());
                Err(format!("{name} does not support the transport '{transport}'; {help}"))
            }
        }
    }

    /// The published ports, the server's first. `fallback` is the port inside if the template names none.
    fn choose_ports(&self, fallback: Option<u16>) -> Result<Vec<PortSpec>, String> {
        let mut pairs: Vec<(u16, u16)> = Vec::new();
        for (host, inside) in &self.template.ports {
            let pair =
                host.parse().ok().zip(to_variable_text(inside, "").parse().ok().filter(|port| *port > 0));
            pairs.push(pair.ok_or_else(|| {
                format!("the template's port \"{host}\": {inside} is invalid; write \"7071\": 7071")
            })?);
        }
        let own = self.template.transport.port;
        let at = pairs.iter().position(|(_, inside)| Some(*inside) == own).unwrap_or(0);
        let listed = (!pairs.is_empty()).then(|| pairs.remove(at));
        let inside = self
            .container_port
            .or(listed.map(|(_, inside)| inside))
            .or(own)
            .or(fallback)
            .unwrap_or(DEFAULT_PORT);
        pairs.insert(0, (self.port.or(listed.map(|(host, _)| host)).unwrap_or(inside), inside));
        let to_spec = |(host_port, container_port)| PortSpec {
            address: self.address.clone(),
            host_port,
            container_port,
            protocol: "tcp".into(),
        };
        Ok(pairs.into_iter().map(to_spec).collect())
    }

    /// The platform's mounts, then those of the previous version, the settings and `--volumes`. A later one replaces one
    /// with its target.
    fn choose_mounts(
        &self,
        inherited: Vec<MountSpec>,
        of_settings: &[(String, String)],
        host: &Host,
        problems: &mut Vec<String>,
    ) -> Vec<MountSpec> {
        let mut all = Vec::from(host.shared_mounts().map(|(path, target)| (path, target.to_owned())));
        let data = all[0].0.clone();
        for (name, property) in
            self.template.properties().filter(|(name, _)| name.to_lowercase().contains("directories"))
        {
            let targets = elements(&property.default);
            let source = |at| {
                if targets.len() > 1 {
                    data.join(format!("{}_{at}", name.replace('/', "_")))
                } else {
                    data.clone()
                }
            };
            all.extend(targets.iter().enumerate().map(|(at, target)| (source(at), text(target))));
        }
        let defaults = all.len();
        all.extend(
            of_settings
                .iter()
                .chain(&self.volumes)
                .map(|(path, inside)| (host.to_absolute(path), inside.clone())),
        );
        let mut mounts = inherited.clone();
        for (at, (path, inside)) in all.into_iter().enumerate() {
            let (target, options) = inside.split_once(':').unwrap_or((&inside, ""));
            let options: Vec<String> =
                options.split(',').filter(|one| !matches!(*one, "" | "rw")).map(str::to_owned).collect();
            let target = target.trim_end_matches('/');
            if !target.starts_with('/') || options.iter().any(|one| !matches!(one.as_str(), "ro" | "z" | "Z"))
            {
                problems
                    .push(format!("cannot mount {} at '{inside}'; write /PATH or /PATH:ro", path.display()));
            }
            if at < defaults && inherited.iter().any(|mount| mount.target == target) {
                continue;
            }
            mounts.retain(|mount| mount.target != target);
            mounts.push(MountSpec {
                source: MountSource::Path(path),
                target: target.to_owned(),
                options,
                subpath: None,
            });
        }
        mounts
    }
}

#[cfg(test)]
mod tests;
