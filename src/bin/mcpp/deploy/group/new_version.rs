//! Plans the deployment of a new version in a group: rolling, as a colour, or as a canary.

use std::time::Duration;

use serde_json::{Value, json};

use super::adoption::{find_adopted, find_left_behind};
use super::haproxy::ServerAddress;
use super::replica::{into_standby, split};
use super::succession::{OnLoss, Predecessor, Succession};
use super::tool_changes::ToolCheck;
use super::{Group, Rollout, haproxy, has_running_replica};
use crate::deploy::engine_state::EngineState;
use crate::deploy::holdings::Holdings;
use crate::deploy::image::{self, Pull};
use crate::deploy::new_deployment::DeployRequest;
use crate::deploy::spec::{ContainerSpec, PortSpec, Readiness, object};
use crate::deploy::{DeployError, Deployer};
use mcpp::base::event::unix_now;
use mcpp::containers::group::{Canary, GroupState, Policy, Role, SLOT, balancer_name};
use mcpp::containers::{Deployment, EngineProduct, probe};

/// The label with a hash of a canary's settings and image.
const FINGERPRINT: &str = "mcpp.fingerprint";

/// How a new version gets its traffic.
#[derive(Clone, Debug)]
pub enum Strategy {
    /// It replaces all replicas.
    Rolling {
        /// The number of replicas, in place of the group's.
        instances: Option<u16>,
        /// The policy, in place of the group's.
        policy: Option<Policy>,
    },
    /// It is one container with this name, and idle unless it is the first.
    Colour(String),
    /// It is one more replica, with this percentage of the new sessions.
    Canary(f64),
}

/// The group to deploy in.
#[derive(Clone, Debug)]
pub struct GroupRequest {
    /// Its name.
    pub name: String,
    /// The strategy.
    pub strategy: Strategy,
    /// The image of a new balancer.
    pub balancer_image: String,
    /// Whether the old replicas stop before the new ones start, in place of the group's setting.
    pub is_exclusive: Option<bool>,
    /// Whether the settings of the live version are carried over.
    pub inherits: bool,
    /// What happens if the new replicas cannot take over data or addresses.
    pub on_loss: OnLoss,
    /// How long a version that replaces another is watched.
    pub watch: Duration,
}

/// The group's name in `GROUP-blue` or `GROUP-green`.
pub fn split_colour(name: &str) -> Option<&str> {
    name.strip_suffix("-blue").or_else(|| name.strip_suffix("-green"))
}

impl Strategy {
    /// The number of live replicas after a rolling update of a group in this state.
    pub(in crate::deploy) fn instances(&self, state: &GroupState) -> Result<u16, DeployError> {
        let Strategy::Rolling { instances, policy } = self else { return Ok(1) };
        let wanted =
            instances.or(policy.as_ref().map(|new| new.min_replicas)).unwrap_or(state.instances.max(1));
        match policy.as_ref().or(state.policy.as_ref()) {
            Some(Policy { min_replicas, max_replicas, .. })
                if !(*min_replicas..=*max_replicas).contains(&wanted) =>
            {
                Err(DeployError::refused(format!(
                    "--instances {wanted} is outside the group's {min_replicas} to {max_replicas} replicas; \
                     change those with --ha-config"
                )))
            }
            _ => Ok(wanted),
        }
    }
}

/// Refuses a server whose sessions no balancer can follow.
pub(in crate::deploy) fn check_transport(server: &ContainerSpec) -> Result<(), DeployError> {
    if server.readiness != Readiness::AnswersHttp {
        return Ok(());
    }
    Err(DeployError::refused(
        "replicas need streamable HTTP, because SSE has no session header; use --transport http",
    ))
}

/// What runs under a group's name before the new version.
struct Present {
    /// The settings of the live version.
    version: Option<(ContainerSpec, Holdings)>,
    /// Where clients reach it.
    address: Option<ServerAddress>,
    /// The containers whose data and addresses the new replicas take over.
    predecessors: Vec<Predecessor>,
    notes: Vec<String>,
}

/// The balancer's address: the present one, as far as the user's `request` names no other.
fn next_address(
    present: Option<ServerAddress>,
    request: &DeployRequest,
    server: &ContainerSpec,
) -> ServerAddress {
    let of_server = server.ports.iter().take(1).cloned().collect();
    let Some(mut address) = present else {
        return ServerAddress { ports: of_server, networks: Vec::new() };
    };

    match (request.port, &request.address) {
        (None, None) => {}
        // The server moves to another port on each of its interfaces.
        (Some(port), None) if !address.ports.is_empty() => {
            address.ports.iter_mut().for_each(|own| own.host_port = port);
            address.ports.dedup();
        }
        _ => address.ports = of_server,
    }
    address
}

/// The balancer finds a replica by its name, so both must be in a network that resolves names.
fn join_balancer_network(server: &mut ContainerSpec, balancer: &ServerAddress) {
    let is_balancers = |name: &str| balancer.networks.iter().any(|network| network.name == name);
    let shares_network = server.networks.iter().any(|own| own.has_dns() && is_balancers(&own.name));
    if !shares_network && let Some(network) = balancer.networks.first() {
        server.join(&network.name);
    }
}

/// Refuses a colour whose name a container outside the group has.
fn check_colour_is_free(
    wanted: &GroupRequest,
    group: Option<&Group>,
    all: &[Deployment],
) -> Result<(), DeployError> {
    let Strategy::Colour(colour) = &wanted.strategy else { return Ok(()) };
    let is_member = |one: &Deployment| group.is_some() && one.group() == Some(&wanted.name);
    if all.iter().any(|one| one.name == *colour && !is_member(one)) {
        return Err(DeployError::refused(format!(
            "a container {colour} exists; run `mcpp stop --remove {colour}`"
        )));
    }
    Ok(())
}

impl Deployer {
    /// Plans a new version for `group`, or for a new group.
    pub async fn plan_version(
        &self,
        request: &DeployRequest,
        wanted: &GroupRequest,
        group: Option<&Group>,
    ) -> Result<Rollout, DeployError> {
        let all = self.client.containers(false).await?;
        let mut rollout = Rollout::begin(request, wanted, group, &all)?;
        let present = self.read_present(&rollout, request, wanted, group, &all).await?;
        let previous = match present.version.clone() {
            Some((spec, holdings)) => Some(self.previous_version(spec, holdings).await?),
            None => None,
        };

        // The server.
        let mut replica_request = rollout.to_replica_request(request, present.address.as_ref());
        replica_request.previous = if wanted.inherits { previous.clone() } else { None };
        rollout.changes = self.plan_deployment(&replica_request).await?;
        rollout.changes.notes.extend(present.notes);
        let mut server = rollout.changes.containers.remove(0);
        check_transport(&server)?;

        let address = next_address(present.address, request, &server);
        join_balancer_network(&mut server, &address);
        let image = image::describe(&self.client, &server.image.reference).await?.unwrap_or_default();
        server.image.id = image["Id"].as_str().map(str::to_owned);
        if let Some(previous) = &previous {
            rollout.changes.notes.extend(previous.compare(&server, image.get("Config")));
        }

        // The balancer. It takes over an adopted container's port, on which the neighbours in its networks call it.
        let adopted = if rollout.adopted.is_some() { present.version } else { None };
        if rollout.adopted.is_some() && !address.networks.is_empty() {
            rollout.after.adopted_port = adopted.as_ref().and_then(|(old, _)| Some(old.endpoint()?.0));
        }
        let balancer = haproxy::container_at(
            address,
            &wanted.name,
            &request.template_name,
            &wanted.balancer_image,
            &server,
        );
        let keeps_balancer = match group {
            Some(group) => self.can_keep_balancer(group, &balancer, wanted, &all).await?,
            None => false,
        };
        if rollout.after.live.is_none() || !keeps_balancer {
            self.plan_balancer(&mut rollout, balancer, request.may_pull).await?;
        }

        // The replicas.
        if let Some((old, holdings)) = adopted {
            rollout.adopt(self.with_same_build(old).await?, holdings, &wanted.strategy)?;
        }
        check_colour_is_free(wanted, group, &all)?;
        if rollout.has_live_replica() && matches!(wanted.strategy, Strategy::Rolling { .. }) {
            rollout.watch = wanted.watch;
        }
        rollout.after.is_rolling_back = false;
        rollout.checks_health = server.checks_health;
        rollout.add_version(server.clone(), &wanted.strategy)?;

        if !rollout.changes.containers.is_empty() {
            let succession = Succession {
                predecessors: present.predecessors,
                server: &server,
                standby: None,
                inherits: wanted.inherits,
                on_loss: wanted.on_loss,
            };
            self.pass_on(&mut rollout, succession).await?;
        }
        rollout.note_unshared_volumes(&image);
        Ok(rollout)
    }

    /// Reads what the new version follows: an adopted container, the group's live revision, or the replicas of a removed balancer.
    async fn read_present(
        &self,
        rollout: &Rollout,
        request: &DeployRequest,
        wanted: &GroupRequest,
        group: Option<&Group>,
        all: &[Deployment],
    ) -> Result<Present, DeployError> {
        let mut notes = Vec::new();
        if let Some(container) = &rollout.adopted {
            let (spec, address) = self.read_adopted(container, request, wanted.on_loss, &mut notes).await?;
            let (spec, holdings) = split(spec);
            let predecessors = vec![Predecessor { container: container.clone(), holdings: holdings.clone() }];
            return Ok(Present {
                version: Some((spec, holdings)),
                address: Some(address),
                predecessors,
                notes,
            });
        }

        if let Some(group) = group {
            let ContainerSpec { ports, networks, .. } = self.copy_of(&group.balancer).await?;
            let predecessors = self.predecessors(&group.live_sources()).await?;
            let source = rollout.after.live.and_then(|revision| group.source_of(revision));
            let version = self.spec_of_any(source).await?.map(split);
            return Ok(Present {
                version,
                address: Some(ServerAddress { ports, networks }),
                predecessors,
                notes,
            });
        }

        // After the removal of its balancer, a group's newest revision stands for the live one.
        let members = all.iter().filter(|one| one.group() == Some(&wanted.name));
        let newest = members.max_by_key(|one| (one.revision(), !one.is_standby()));
        let version = self.spec_of_any(newest).await?.map(split);
        Ok(Present {
            version,
            address: None,
            predecessors: self.predecessors(newest.as_slice()).await?,
            notes,
        })
    }

    /// Whether the group's balancer already does what `new` would.
    async fn can_keep_balancer(
        &self,
        group: &Group,
        new: &ContainerSpec,
        wanted: &GroupRequest,
        all: &[Deployment],
    ) -> Result<bool, DeployError> {
        let old = self.spec_of(&group.balancer).await?;
        let is_stopped = !group.balancer.has_processes() && !has_running_replica(&wanted.name, all);
        // A colour or a canary runs beside the live version, whose path stays.
        let changes_path = matches!(wanted.strategy, Strategy::Rolling { .. })
            && old.labels.get(probe::LABEL) != new.labels.get(probe::LABEL);
        Ok(!is_stopped && !changes_path && old.ports == new.ports)
    }

    async fn spec_of_any(
        &self,
        container: Option<&Deployment>,
    ) -> Result<Option<ContainerSpec>, DeployError> {
        match container {
            Some(container) => self.spec_of(container).await.map(Some),
            None => Ok(None),
        }
    }

    async fn plan_balancer(
        &self,
        rollout: &mut Rollout,
        mut spec: ContainerSpec,
        may_pull: bool,
    ) -> Result<(), DeployError> {
        let reference = spec.image.reference.clone();
        image::check_reference(&reference)
            .map_err(|why| DeployError::refused(format!("MCPP_BALANCER_IMAGE: {why}")))?;
        match (image::describe(&self.client, &reference).await?, may_pull) {
            (Some(_), _) => {}
            (None, true) => rollout
                .changes
                .pulls
                .push(Pull { reference: image::with_tag(&reference, "latest"), tag_as: None }),
            (None, false) => {
                let remedy = "load it, set MCPP_BALANCER_IMAGE, or leave out --no-pull";
                return Err(DeployError::refused(format!(
                    "the engine has no image {reference} for the balancer; {remedy}"
                )));
            }
        }
        if self.client.product() == EngineProduct::Docker {
            // Docker would pass the names of dead replicas to outside resolvers.
            spec.settings["HostConfig"]["Dns"] = json!(["127.0.0.1"]);
            // With this option it answers for such names at once. Silence then means that dockerd restarts, and the
            // replicas keep their addresses.
            spec.settings["HostConfig"]["DnsOptions"] = json!(["ndots:1"]);
            spec.variables.insert("HOLD_WITHOUT_DNS".to_owned(), "24h".to_owned());
        }
        if rollout.after.adopted_port.is_some_and(|port| port < 1024) {
            // HAProxy does not run as root.
            spec.settings["HostConfig"]["Sysctls"] = json!({ "net.ipv4.ip_unprivileged_port_start": "0" });
        }
        spec.rotate_log(&EngineState::read(&self.client).await?.log_driver);
        if rollout.has_live_replica() && rollout.adopted.is_none() {
            rollout
                .changes
                .notes
                .push(format!("{} is replaced for its new address, which ends open requests", spec.name));
        }
        rollout.balancer = Some(spec);
        Ok(())
    }
}

impl Rollout {
    /// Starts the plan of a new version, or refuses one that does not fit the group.
    fn begin(
        request: &DeployRequest,
        wanted: &GroupRequest,
        group: Option<&Group>,
        all: &[Deployment],
    ) -> Result<Rollout, DeployError> {
        let name = &wanted.name;
        let template = &request.template_name;
        let mut rollout =
            group.map_or_else(|| Rollout { name: name.clone(), ..Rollout::default() }, Rollout::of);
        if rollout.after.live.is_none() {
            rollout.after.template.clone_from(template);
            if !matches!(wanted.strategy, Strategy::Colour(_)) {
                rollout.adopted = find_adopted(request, all)?.cloned();
            }
            // The replicas of a balancer that was removed stay until the new ones serve.
            let known = all.iter().filter(|one| one.group() == Some(name)).filter_map(Deployment::revision);
            rollout.after.last_revision = known.max().unwrap_or(0);
            if rollout.after.last_revision > 0 && group.is_none() && request.address.is_none() {
                return Err(DeployError::refused(format!(
                    "the balancer of {name} was removed, with the group's address and policy; give --host, and as needed \
                     --port, --instances or --ha-config"
                )));
            }
        } else if rollout.after.template != *template {
            let own = &rollout.after.template;
            return Err(DeployError::refused(format!(
                "the group {name} runs the template {own}; choose another --name"
            )));
        }

        rollout.after.is_exclusive = wanted.is_exclusive.unwrap_or(rollout.after.is_exclusive);
        if rollout.after.is_exclusive && !matches!(wanted.strategy, Strategy::Rolling { .. }) {
            return Err(DeployError::refused(format!(
                "{name} runs one version at a time; use --strategy recreate, or end that with --strategy rolling"
            )));
        }

        rollout.left_behind = find_left_behind(request, name, all);
        rollout.left_behind.retain(|one| rollout.adopted.as_ref().is_none_or(|adopted| adopted.id != one.id));
        Ok(rollout)
    }

    /// Names the volumes of the `image` that each new replica gets for itself.
    fn note_unshared_volumes(&mut self, image: &Value) {
        let Some(replica) = self.changes.containers.iter().rfind(|spec| spec.labels.contains_key(SLOT))
        else {
            return;
        };
        for (path, _) in object(&image["Config"]["Volumes"]) {
            if replica.mount_at(&path).is_none() {
                let note =
                    format!("{path} starts empty in each replica; share data with --volumes NAME:{path}");
                self.changes.notes.push(note);
            }
        }
    }

    /// The request for one replica, at the present `address` as far as the user has named no other.
    fn to_replica_request(&self, request: &DeployRequest, address: Option<&ServerAddress>) -> DeployRequest {
        let replaced =
            [balancer_name(&self.name)].into_iter().chain(self.adopted.iter().map(|one| one.name.clone()));
        let mut request = DeployRequest {
            name: None,
            directory_name: Some(self.name.clone()),
            balancer_replaces: Some(replaced.collect()),
            ..request.clone()
        };

        match address.map(|address| address.ports.first()) {
            Some(Some(PortSpec { address, host_port, .. })) => {
                request.port.get_or_insert(*host_port);
                request.address.get_or_insert_with(|| address.clone());
            }
            // The port is not published, so it cannot be busy.
            Some(None) if request.address.is_none() => request.port = request.port.or(Some(0)),
            Some(None) | None => {}
        }
        if let Some(network) = address.and_then(|address| address.networks.first()) {
            request.network.clone_from(&network.name);
        }
        request
    }

    /// Makes a plain deployment the group's first revision.
    fn adopt(
        &mut self,
        old: ContainerSpec,
        holdings: Holdings,
        strategy: &Strategy,
    ) -> Result<(), DeployError> {
        let revision = self.next_revision();
        self.go_live(revision, 1);
        self.changes.notes.push(format!(
            "the group {} takes the place of {}; its port changes hands once, which ends its sessions",
            self.name, old.name
        ));
        self.changes.hide_settings_of(&old);
        match strategy {
            Strategy::Canary(_) => drop(self.add(&old, revision, Role::Live, None)?),
            _ => self.changes.containers.push(into_standby(old, holdings, &self.name, revision)),
        }
        Ok(())
    }

    fn next_revision(&mut self) -> u32 {
        self.after.last_revision += 1;
        self.after.last_revision
    }

    pub(super) fn add_version(
        &mut self,
        mut server: ContainerSpec,
        strategy: &Strategy,
    ) -> Result<(), DeployError> {
        let (group, has_live) = (self.name.clone(), self.has_live_replica());
        let candidate = match strategy {
            Strategy::Rolling { policy, .. } => {
                let (instances, revision) = (strategy.instances(&self.after)?, self.next_revision());
                self.drain(|_| true);
                self.go_live(revision, instances);
                self.after.policy = policy.clone().or(self.after.policy.take());
                let names = (0..instances).map(|_| self.add(&server, revision, Role::Live, None));
                names.collect::<Result<Vec<_>, _>>()?.remove(0)
            }
            Strategy::Colour(name)
                if has_live && self.after.with_role(Role::Live).any(|one| one.name == *name) =>
            {
                let other = if name.ends_with("-blue") { "green" } else { "blue" };
                return Err(DeployError::refused(format!(
                    "{name} is live; deploy {group}-{other}, then run `mcpp promote {group}-{other}`"
                )));
            }
            Strategy::Colour(name) => {
                let revision = self.next_revision();
                self.drain(|one| one.role != Role::Live || !has_live);
                if !has_live {
                    self.go_live(revision, 1);
                }
                self.add(&server, revision, if has_live { Role::Idle } else { Role::Live }, Some(name))?
            }
            Strategy::Canary(_) if !has_live => {
                return Err(DeployError::refused(format!(
                    "a canary needs one live version, and {group} has none; deploy it with --strategy rolling first"
                )));
            }
            Strategy::Canary(percent) => {
                let settings = serde_json::to_vec(&ContainerSpec { name: String::new(), ..server.clone() });
                let fingerprint =
                    format!("{:016x}", xxhash_rust::xxh3::xxh3_64(&settings.unwrap_or_default()));
                if self.has_canary(&fingerprint) {
                    self.after.canary.iter_mut().for_each(|canary| canary.percent = *percent);
                    return Ok(());
                }
                server.labels.insert(FINGERPRINT.to_owned(), fingerprint);
                self.drain(|one| one.role == Role::Canary);
                self.after.canary = Some(Canary { percent: *percent, since: unix_now(), failure: None });
                let revision = self.next_revision();
                self.add(&server, revision, Role::Canary, None)?
            }
        };
        let moves_traffic = !matches!(strategy, Strategy::Colour(_));
        self.compare_tools(candidate, moves_traffic, matches!(strategy, Strategy::Canary(_)));
        Ok(())
    }

    /// The running containers of the version that is live before the rollout.
    fn live_containers(&self) -> impl Iterator<Item = &Deployment> {
        let members = self.group.iter().flat_map(|group| {
            group.status.state.with_role(Role::Live).filter_map(move |member| group.container(member))
        });
        members.chain(&self.adopted).filter(|one| one.has_processes())
    }

    fn has_live_replica(&self) -> bool {
        self.live_containers().next().is_some()
    }

    /// Whether a canary with this fingerprint is in traffic.
    fn has_canary(&self, fingerprint: &str) -> bool {
        let Some(group) = self.group.as_ref().filter(|_| self.after.canary_share() > 0.0) else {
            return false;
        };
        let mut containers = self.after.with_role(Role::Canary).filter_map(|member| group.container(member));
        containers.any(|one| one.has_processes() && one.label(FINGERPRINT) == Some(fingerprint))
    }

    /// Plans the comparison of a replica's tools with the live ones. `protects_usage` refuses to remove a tool in use.
    pub(super) fn compare_tools(&mut self, candidate: String, protects_usage: bool, is_mixed: bool) {
        let log = self.adopted.as_ref().or(self.group.as_ref().map(|group| &group.balancer));
        let usage_log = log.filter(|_| protects_usage).map(|one| one.id.clone());
        self.tool_check = Some(ToolCheck {
            live: self.live_containers().cloned().collect(),
            candidate,
            usage_log,
            is_mixed,
        });
    }
}
