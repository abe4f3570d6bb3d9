//! Plans a single deployment from a template and flags.
//!
//! It starts from the previous version, or else from the platform's labels, network and variables. A new deployment is
//! published on loopback. A template gets the platform's shared directories, and a bare image its own.

use std::collections::{BTreeMap, BTreeSet};

use serde_json::{Value, json};

use super::configuration::{ConfigValues, Configuration};
use super::engine_state::EngineState;
use super::host::Host;
use super::image::{self, Pull, check_reference, split_reference, with_tag};
use super::limits::{RecordedUsage, format_cpus};
use super::manifest::NetworkSpec;
use super::plan::Plan;
use super::previous_version::{
    COMMAND, GIVEN_LABEL, IMAGE, OWN_VARIABLES, PreviousVersion, USER, is_reserved_label,
};
use super::secrets;
use super::spec::{
    ContainerSpec, ImageSpec, Limits, MountSource, MountSpec, PortSpec, Readiness, elements, object,
    platform_labels, text,
};
use super::template::{Template, to_variable_text};
use super::{DeployError, Deployer, random_suffix};
use mcpp::base::config::suggest;
use mcpp::base::sorting::IntoMap as _;

use mcpp::containers::group::balancer_name;
use mcpp::containers::probe;

/// The port inside the container if nothing names one.
const DEFAULT_PORT: u16 = 8080;

/// The published address if nothing names one. Few MCP servers have a sign-in.
const DEFAULT_ADDRESS: &str = "127.0.0.1";

/// The transports of an image or template that lists none.
const TRANSPORTS: [&str; 3] = ["http", "streamable-http", "sse"];

/// What to deploy.
#[derive(Clone, Default)]
pub struct DeployRequest {
    /// The template's name, which becomes the label `template`.
    pub template_name: String,
    /// The template; empty for a bare image.
    pub template: Template,
    /// Whether there is no template, which could change a previous version's defaults.
    pub is_bare_image: bool,
    /// An image in place of the template's.
    pub image: Option<String>,
    /// The container's name.
    pub name: Option<String>,
    /// The values of the template's settings.
    pub values: ConfigValues,
    /// The words before the arguments that the template's settings give.
    pub command: Vec<String>,
    /// Further mounts, each with `INSIDE` or `INSIDE:OPTIONS`. A path may be relative.
    pub volumes: Vec<(MountSource, String)>,
    /// The user, in place of the image's.
    pub user: Option<String>,
    /// Further labels.
    pub labels: Vec<(String, String)>,
    /// The name of a bare image's directory, in place of the container's.
    pub directory_name: Option<String>,
    /// The address on which ports are published, in place of loopback; empty for all.
    pub address: Option<String>,
    /// The published port.
    pub port: Option<u16>,
    /// The port on which the server listens, in place of the template's.
    pub container_port: Option<u16>,
    /// The transport, in place of the template's.
    pub transport: Option<String>,
    /// The server's path, if it is not `/mcp`.
    pub path: Option<String>,
    /// Existing networks to join.
    pub networks: Vec<String>,
    /// The network to join if there is no other. It is created if it is missing.
    pub network: String,
    /// Whether a server counts as ready although `mcpp status` would call it critical.
    pub allows_unhealthy: bool,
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

/// The TCP port that an image's `Config` exposes, if there is exactly one.
fn exposed_port(config: &Value) -> Option<u16> {
    let exposed = object(&config["ExposedPorts"]);
    let mut ports = exposed.keys().filter_map(|key| key.strip_suffix("/tcp")?.parse().ok());
    ports.next().filter(|_| ports.next().is_none())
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
        let exposed_port = described.as_ref().and_then(|image| exposed_port(&image["Config"]));
        let image = ImageFacts { is_present: described.is_some(), exposed_port };
        let mut plan =
            request.to_plan(reference, &image, &EngineState::read(&self.client).await?, &self.host)?;
        let is_published = request.port != Some(0);
        if is_published && request.address.is_none() && !self.client.address().is_local() {
            plan.notes.push(format!(
                "the port is published on {DEFAULT_ADDRESS} of the engine's machine, so only programs there reach it; \
                 --host 0.0.0.0 opens it to the network"
            ));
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
        let volumes = self.volumes.iter().filter_map(|(source, _)| source.volume_name());
        let state = EngineState {
            networks: self.networks.iter().cloned().collect(),
            volumes: volumes.map(str::to_owned).collect(),
            ..EngineState::default()
        };
        self.to_plan(reference, &image, &state, &Host { is_local: false, ..host.clone() })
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
        if self.is_bare_image && own.is_empty() {
            given.extend(previous.was_given(COMMAND).is_none().then(|| COMMAND.to_owned()));
            return Ok(previous.spec.arguments.clone());
        }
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

    pub(super) fn image_reference(&self) -> Result<String, String> {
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
        let inherited = self.inherited_variables();
        let values = ConfigValues { inherited, ..self.values.clone() };
        let Configuration { variables, secret_variables, mut given, mounts, arguments, notes, mut problems } =
            Configuration::new(&self.template, &values, |path| host.to_absolute(path).display().to_string());
        let mut plan = Plan { secret_variables, notes, ..Plan::default() };
        let name = self.name.clone().unwrap_or_else(|| generated_name(&self.template_name));
        if state.container(&name).is_some() {
            problems.push(format!(
                "a container {name} exists; choose another --name, or run `mcpp stop --remove {name}`; --strategy rolling updates it"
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

        let mut spec = ContainerSpec {
            name,
            image: ImageSpec { reference, ..ImageSpec::default() },
            variables,
            readiness: if transport == "sse" { Readiness::AnswersHttp } else { Readiness::ListsTools },
            checks_health: !self.allows_unhealthy,
            ..previous.cloned().unwrap_or_else(|| ContainerSpec {
                // Podman's API has no stop timeout by default, and would kill the server at once.
                settings: object(
                    &json!({ "StopTimeout": 10, "HostConfig": { "RestartPolicy": { "Name": "unless-stopped" } } }),
                ),
                ..ContainerSpec::default()
            })
        };
        self.set_networks(&mut spec, state, &mut plan, &mut problems);
        self.set_limits(&mut spec, state, &mut plan, &mut problems);
        spec.ports = self.choose_ports(self.default_port(&spec, image)).map_err(DeployError::refused)?;
        self.check_ports(&mut spec.ports, state, host, &mut plan, &mut problems);
        self.set_own_variables(&mut spec, transport, &mut plan);
        spec.settings.extend(self.user.iter().map(|user| ("User".to_owned(), json!(user))));

        spec.mounts =
            self.choose_mounts(&spec.name, self.inherited_mounts(&given), &mounts, host, &mut problems);
        let volumes = spec.mounts.iter().filter_map(|mount| mount.source.volume_name());
        let missing = volumes.filter(|name| !state.volumes.contains(*name));
        plan.notes.extend(missing.map(|name| format!("the volume {name} is new, and starts empty")));

        spec.arguments = self.choose_arguments(arguments, &mut given).map_err(DeployError::refused)?;
        plan.hides_arguments = previous.is_some_and(|old| old.arguments == spec.arguments);
        secrets::register_arguments(&spec.arguments);
        self.set_labels(&mut spec, given, &mut plan);

        if previous.is_none() || state.hides_log_limits {
            spec.rotate_log(&state.log_driver);
        }
        problems.extend(plan.provide_paths(&spec, host, |_| false));
        plan.containers.push(spec);
        if problems.is_empty() { Ok(plan) } else { Err(DeployError::Refused(problems)) }
    }

    /// The previous version, if no template has a say in its successor.
    fn sole_origin(&self) -> Option<&ContainerSpec> {
        self.previous.as_ref().filter(|_| self.is_bare_image).map(|previous| &previous.spec)
    }

    /// The previous version's variables, except those that come from a template or from mcpp.
    fn inherited_variables(&self) -> BTreeMap<String, String> {
        let Some(old) = self.sole_origin() else {
            return self.previous.iter().flat_map(PreviousVersion::given_variables).into_map();
        };
        let mut variables = old.variables.clone();
        variables.retain(|name, _| !OWN_VARIABLES.contains(&name.as_str()));
        variables
    }

    fn set_networks(
        &self,
        spec: &mut ContainerSpec,
        state: &EngineState,
        plan: &mut Plan,
        problems: &mut Vec<String>,
    ) {
        for network in &self.networks {
            spec.join(network);
            if !state.networks.contains(network) {
                problems
                    .push(format!("there is no network {network}; run `docker network create {network}`"));
            }
        }

        let lacks_dns = self.balancer_replaces.is_some() && !spec.networks.iter().any(|one| one.has_dns());
        if spec.networks.is_empty() || lacks_dns {
            spec.join(&self.network);
        }
        if spec.networks.iter().any(|one| one.name == self.network) && !state.networks.contains(&self.network)
        {
            plan.networks.insert(self.network.clone(), NetworkSpec::default());
        }
    }

    fn set_limits(
        &self,
        spec: &mut ContainerSpec,
        state: &EngineState,
        plan: &mut Plan,
        problems: &mut Vec<String>,
    ) {
        let mut limits = self.limits;
        plan.notes.extend(
            self.usage.iter().flat_map(|usage| usage.fill(&mut limits, &self.template_name, state.cpus)),
        );

        // The engine refuses these beside the new limits.
        spec.host_settings().retain(|key, _| match key.as_str() {
            "MemorySwap" => limits.memory.is_none(),
            "CpuPeriod" | "CpuQuota" => limits.nano_cpus.is_none(),
            _ => true,
        });
        spec.limits.memory = limits.memory.or(spec.limits.memory);
        spec.limits.nano_cpus = limits.nano_cpus.or(spec.limits.nano_cpus);

        if let Some((wanted, count)) = spec.limits.nano_cpus.zip(state.cpus)
            && wanted.div_ceil(1_000_000_000) > count
        {
            problems.push(format!(
                "--cpu {} is more than the engine's {count} CPUs; lower it",
                format_cpus(wanted)
            ));
        }
    }

    /// The server's port inside the container, if neither a flag nor the template names one.
    fn default_port(&self, spec: &ContainerSpec, image: &ImageFacts) -> Option<u16> {
        let configured = spec.variables.get("MCP_PORT").and_then(|port| port.parse().ok());
        let old = self.previous.as_ref().and_then(|previous| {
            let port = previous.spec.endpoint()?.0;
            let follows_image = exposed_port(&previous.image) == Some(port);
            Some(image.exposed_port.filter(|_| follows_image).unwrap_or(port))
        });
        configured.or(old).or(image.exposed_port)
    }

    /// Leaves a replica only its server's port, and replaces the busy ports that the user has not named.
    fn check_ports(
        &self,
        ports: &mut Vec<PortSpec>,
        state: &EngineState,
        host: &Host,
        plan: &mut Plan,
        problems: &mut Vec<String>,
    ) {
        if self.balancer_replaces.is_some() {
            let held = Vec::from_iter(
                self.previous.iter().flat_map(|old| &old.holdings.ports).map(|one| one.container_port),
            );
            let omitted =
                ports.drain(1..).map(|port| port.container_port).filter(|port| !held.contains(port));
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
    }

    /// Sets [`OWN_VARIABLES`]. The copy of a container without a template gets only those whose values are named.
    fn set_own_variables(&self, spec: &mut ContainerSpec, transport: &str, plan: &mut Plan) {
        let port = spec.ports[0].container_port;
        let has_moved =
            self.sole_origin().and_then(ContainerSpec::endpoint).is_some_and(|(old, _)| old != port);
        let own = [
            ("0.0.0.0", false, "--host"),
            (transport, self.transport.is_some(), "--transport"),
            (&port.to_string(), has_moved, "--port PORT:INSIDE"),
        ];

        for (name, (value, is_named, flag)) in OWN_VARIABLES.into_iter().zip(own) {
            if let Some(old) = self.sole_origin().filter(|_| !is_named) {
                if let Some(value) = old.variables.get(name) {
                    spec.variables.entry(name.to_owned()).or_insert_with(|| value.clone());
                }
                continue;
            }
            let replaced =
                spec.variables.insert(name.to_owned(), value.to_owned()).filter(|old| old != value);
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
    }

    /// Renews mcpp's labels, and adds the user's. `given` has the variables and the command that the user has given.
    fn set_labels(&self, spec: &mut ContainerSpec, mut given: BTreeSet<String>, plan: &mut Plan) {
        let previous = self.previous.as_ref();
        let listed = spec.labels.get(secrets::LABEL).into_iter().flat_map(|all| all.split(','));
        plan.secret_variables
            .extend(listed.filter(|name| spec.variables.contains_key(*name)).map(str::to_owned));

        spec.labels.retain(|key, _| !is_reserved_label(key));
        spec.labels.extend(self.labels.iter().cloned().chain(platform_labels(&self.template_name)));

        let unmarked = plan.secret_variables.iter().filter(|name| !secrets::is_secret(name, ""));
        let unmarked = Vec::from_iter(unmarked.map(String::as_str)).join(",");
        spec.labels.extend((!unmarked.is_empty()).then(|| (secrets::LABEL.to_owned(), unmarked)));

        let old_path = previous.and_then(|old| old.spec.endpoint()).map(|(_, path)| path);
        let path = self.path.as_deref().or(old_path.filter(|path| !path.is_empty()));
        spec.labels.extend(path.map(|path| (probe::LABEL.to_owned(), path.to_owned())));

        if self.balancer_replaces.is_some() {
            let flags = [
                (IMAGE, self.image.is_some()),
                (USER, self.user.is_some()),
                ("MCP_TRANSPORT", self.transport.is_some() || self.inherited_transport().is_some()),
            ];
            given.extend(
                flags.into_iter().filter(|(_, is_given)| *is_given).map(|(entry, _)| entry.to_owned()),
            );
            given.extend(previous.into_iter().flat_map(PreviousVersion::given).map(str::to_owned));
            given.extend(previous.into_iter().flat_map(|old| old.given_variables().into_keys()));
            spec.labels.insert(GIVEN_LABEL.to_owned(), Vec::from_iter(given).join(","));
        }
    }

    /// The previous version's transport, unless that was a template's default.
    fn inherited_transport(&self) -> Option<&str> {
        let previous = self.previous.as_ref()?;
        let transport = previous.spec.variables.get("MCP_TRANSPORT")?;
        let is_default = || self.template.transport.default.as_deref().unwrap_or("http") == transport;
        previous.was_given("MCP_TRANSPORT").unwrap_or_else(|| !is_default()).then_some(transport)
    }

    fn choose_transport(&self) -> Result<&str, String> {
        let (settings, name) = (&self.template.transport, &self.template_name);
        let mut usable: Vec<&str> = settings.supported.iter().map(String::as_str).collect();
        if usable.is_empty() {
            usable.extend(TRANSPORTS);
        }
        usable.retain(|transport| *transport != "stdio");
        let inherited = self.inherited_transport().filter(|transport| usable.contains(transport));
        match self.transport.as_deref().or(inherited).or(settings.default.as_deref()).unwrap_or("http") {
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
            address: self.address.as_deref().unwrap_or(DEFAULT_ADDRESS).to_owned(),
            host_port,
            container_port,
            protocol: "tcp".into(),
        };
        Ok(pairs.into_iter().map(to_spec).collect())
    }

    /// The mounts of the previous version or else the default ones, then the template's, the settings' and `--volumes`. A
    /// given one replaces one with its target.
    fn choose_mounts(
        &self,
        container: &str,
        inherited: Vec<MountSpec>,
        of_settings: &[(String, String)],
        host: &Host,
        problems: &mut Vec<String>,
    ) -> Vec<MountSpec> {
        let directories = if self.is_bare_image {
            host.own_mounts(self.directory_name.as_deref().unwrap_or(container))
        } else {
            host.shared_mounts()
        };
        let mut all = Vec::from(directories.map(|(path, target)| (path, target.to_owned())));
        let data = all[0].0.clone();
        if self.previous.is_some() {
            all.clear();
        }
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
        let mut all = Vec::from_iter(all.into_iter().map(|(path, inside)| (MountSource::Path(path), inside)));
        all.extend(
            of_settings
                .iter()
                .map(|(path, inside)| (MountSource::Path(host.to_absolute(path)), inside.clone())),
        );
        all.extend(self.volumes.iter().map(|(source, inside)| match source {
            MountSource::Path(path) => {
                (MountSource::Path(host.to_absolute(&path.to_string_lossy())), inside.clone())
            }
            volume => (volume.clone(), inside.clone()),
        }));

        let held = self.previous.iter().flat_map(|previous| &previous.holdings.volumes);
        let taken = Vec::from_iter(inherited.iter().chain(held).map(|mount| mount.target.clone()));
        let mut mounts = inherited;
        for (at, (source, inside)) in all.into_iter().enumerate() {
            let (target, options) = inside.split_once(':').unwrap_or((&inside, ""));
            let options: Vec<String> =
                options.split(',').filter(|one| !matches!(*one, "" | "rw")).map(str::to_owned).collect();
            let target = target.trim_end_matches('/');
            if !target.starts_with('/') || options.iter().any(|one| !matches!(one.as_str(), "ro" | "z" | "Z"))
            {
                problems.push(format!("cannot mount {source} at '{inside}'; write /PATH or /PATH:ro"));
            }
            if at < defaults && taken.iter().any(|other| other == target) {
                continue;
            }
            mounts.retain(|mount| mount.target != target);
            mounts.push(MountSpec::new(source, target, options));
        }
        mounts
    }
}

#[cfg(test)]
mod tests;
