//! `mcpp deploy`: starts a server or a group from a template or an image, or renders it as a file.

use std::net::{IpAddr, Ipv4Addr};
use std::path::{Path, PathBuf};
use std::time::Duration;

use clap::{ArgGroup, Args, ValueEnum};
use serde_json::Value;

use super::changes::{self, launched_text, plan_text};
use super::engine_flags::{EngineBackend, EngineFlags};
use super::rollouts::{RolloutFlags, left_behind_text};
use super::status::parse_seconds;
use super::{
    BAD_FILE, CommandError, CommandResult, DONE, diagnostics, fail, print_data, print_notice,
    required_data_dir, usage,
};
use crate::deploy::configuration::{self, ConfigValues};
use crate::deploy::group::ha_config::{self, HaConfig};
use crate::deploy::group::{GroupRequest, MAX_REPLICAS, OnLoss, Strategy, balancer_image, split_colour};
use crate::deploy::host::Host;
use crate::deploy::limits::{NANO_CPU_STEP, RecordedUsage};
use crate::deploy::new_deployment::{DeployRequest, template_name_of};
use crate::deploy::previous_version::is_reserved_label;
use crate::deploy::render::{RenderTarget, Rendered, render};
use crate::deploy::secrets::mask;
use crate::deploy::spec::{Limits, MountSource, check_name};
use crate::deploy::template::TemplateDirs;
use crate::deploy::{Deployer, Intent, env_file};
use crate::watch::alerts::scale_query;
use crate::watch::trends;
use mcpp::containers::deployment::parse_size;
use mcpp::pipeline::plan::files::read_file;

const EXAMPLES: &str = "\
Examples:
  mcpp deploy demo --config hello_from=mcpp --dry-run
  mcpp deploy demo --memory 512m --cpu 0.5 --optimize
  mcpp deploy --image example.com/search:2 --name search --port 8000 --env API_TOKEN
  mcpp deploy demo --strategy rolling --instances 3
  mcpp deploy --name search --instances 3
  mcpp deploy demo --name demo-green
  mcpp deploy demo --canary 10%
  mcpp deploy demo --ha-config ha-config.yaml --render kubernetes

Templates come from $MCP_CUSTOM_TEMPLATES_DIR, then from an installed mcp-platform. The command ends when the server
answers tools/list and passes its HEALTHCHECK. Otherwise it shows the last log lines, removes what it made, and exits
with 1. These checks open sessions, in a rollout also on the live version, which can break a server that has only one.

An update is a copy of the running container, with the changes that the flags and the template name.";

/// The ids of the flags that describe a new version, and so need a template or an image.
const VERSION_FLAGS: &str = "command config_file config env env_file overrides volumes network user label address port \
                             transport url memory cpu optimize pull render strategy canary ha_config reset";

/// The smallest memory limit that Docker accepts.
const MIN_MEMORY: u64 = 6 << 20;

/// Arguments of `mcpp deploy`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
#[command(group = ArgGroup::new("version").multiple(true).args(["template", "image"]))]
#[command(group = ArgGroup::new("settings").multiple(true).args(VERSION_FLAGS.split(' ')).requires("version"))]
pub struct DeployArgs {
    /// The template to deploy.
    #[arg(value_name = "TEMPLATE", required_unless_present_any = ["image", "instances"], value_parser = check_name)]
    template: Option<String>,
    /// Run this command in place of the image's, or pass it to the image's entry point.
    #[arg(last = true, value_name = "COMMAND")]
    command: Vec<String>,
    /// Run this image instead of the template's. It needs no template.
    #[arg(long)]
    image: Option<String>,
    /// Name the container or the group. GROUP-blue or GROUP-green is a colour of a group.
    #[arg(long, value_parser = check_name)]
    name: Option<String>,
    /// Read the template's settings from a JSON or YAML file.
    #[arg(long, short = 'f', value_name = "FILE")]
    config_file: Option<PathBuf>,
    /// Set one of the template's settings; repeatable.
    #[arg(long, short, value_name = "NAME=VALUE")]
    config: Vec<String>,
    /// Set an environment variable, or with only NAME pass on mcpp's own; repeatable.
    #[arg(long, short, value_name = "NAME=VALUE")]
    env: Vec<String>,
    /// Read environment variables from a file with NAME=VALUE lines; repeatable.
    #[arg(long, value_name = "FILE")]
    env_file: Vec<PathBuf>,
    /// Set OVERRIDE_NAME, which the platform's servers apply to their template; repeatable.
    #[arg(long = "override", short, value_name = "NAME=VALUE")]
    overrides: Vec<String>,
    /// Mount a path of the host as HOST:INSIDE, or a named volume as NAME:INSIDE; repeatable. Add `:ro` for a read-only
    /// mount. Several paths are '{"HOST": "INSIDE"}' or '["PATH"]'.
    #[arg(long, short, value_name = "MOUNTS", value_parser = parse_volumes)]
    volumes: Vec<VolumeList>,
    /// Join this existing network instead of mcp-platform; repeatable. An update adds it to the present ones.
    #[arg(long, value_name = "NAME", value_parser = parse_network)]
    network: Vec<String>,
    /// Run the server as this user instead of the image's.
    #[arg(long, short, value_name = "USER[:GROUP]", value_parser = clap::builder::NonEmptyStringValueParser::new())]
    user: Option<String>,
    /// Set a label of the container; repeatable.
    #[arg(long, short, value_name = "KEY=VALUE", value_parser = parse_label)]
    label: Vec<(String, String)>,
    /// Publish the port on this address of the host; 0.0.0.0 is every interface. Default: the group's, else 127.0.0.1.
    #[arg(long = "host", value_name = "IP", value_parser = parse_address)]
    address: Option<IpAddr>,
    /// Publish the server on this port. PORT:INSIDE also names the port on which it listens. Default: the group's,
    /// else the template's.
    #[arg(long, short, value_name = "PORT[:INSIDE]", value_parser = parse_ports)]
    port: Option<(u16, Option<u16>)>,
    /// Use this transport instead of the template's: http, streamable-http or sse.
    #[arg(long, short)]
    transport: Option<String>,
    /// Look for the server at this path instead of /mcp.
    #[arg(long, value_name = "/PATH", value_parser = parse_path)]
    url: Option<String>,
    /// Limit memory, without swap: 512m, 2g.
    #[arg(long, value_name = "SIZE", value_parser = parse_memory)]
    memory: Option<u64>,
    /// Limit CPU to this many cores: 0.5.
    #[arg(long, alias = "cpus", value_name = "CORES", value_parser = parse_cpus)]
    cpu: Option<u64>,
    /// Take the limits that are not given from the template's recorded usage.
    #[arg(long)]
    optimize: bool,
    /// Read the usage for --optimize from this data directory of `mcpp monitor` or `mcpp run`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Fail instead of pulling a missing image.
    #[arg(long)]
    no_pull: bool,
    /// Pull the image even if the engine has it, because its tag may have moved.
    #[arg(long, conflicts_with = "no_pull")]
    pull: bool,
    #[command(flatten)]
    rollout: RolloutFlags,
    /// Container engine address, which other commands take as --host.
    #[arg(long = "engine", value_name = "ADDRESS")]
    host: Option<String>,
    /// Use only this kind of container engine.
    #[arg(long, value_enum)]
    backend: Option<EngineBackend>,
    /// Print a file for this program, and change nothing.
    #[arg(long, value_enum, value_name = "PROGRAM", conflicts_with_all = ["canary", "dry_run"])]
    render: Option<RenderFlag>,
    /// Put the objects of --render kubernetes into this namespace.
    #[arg(long, value_name = "NAME", requires = "render")]
    namespace: Option<String>,
    #[command(flatten)]
    group: GroupFlags,
}

/// The flags that make a group.
#[derive(Clone, Debug, Args)]

struct GroupFlags {
    /// Run replicas behind a balancer. `rolling` starts the new ones first, and cuts the sessions that outlast --drain.
    /// `recreate` stops the old ones first, for a server that locks its data or has volumes or addresses of its own.
    #[arg(long, value_parser = parse_strategy)]
    strategy: Option<String>,
    /// Run this many replicas. With only --name, the others keep running. Default: the group's, else 1.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=i64::from(MAX_REPLICAS)))]
    instances: Option<u16>,
    /// Give one more replica, with this version, a share of the new sessions: 10%.
    #[arg(long, value_name = "PERCENT", value_parser = parse_percent, conflicts_with_all = ["strategy", "instances", "ha_config"])]
    canary: Option<f64>,
    /// Balance, scale and repair the replicas as this YAML file says. `mcpp monitor` has to run.
    #[arg(long, value_name = "FILE")]
    ha_config: Option<PathBuf>,
    /// Deploy a version that fails its health check, offers nothing or removes a tool in use, or a canary with other
    /// protocol versions.
    #[arg(long)]
    force: bool,
    /// Update although the new replicas cannot take over the files in an image's volumes, fixed addresses or further ports.
    #[arg(long)]
    allow_loss: bool,
    /// Carry over nothing from the live version but its address.
    #[arg(long)]
    reset: bool,
    /// Keep the old replicas this long, and return to them if the new version fails meanwhile.
    #[arg(long, value_name = "TIME", default_value = "10s", value_parser = parse_seconds)]
    watch: Duration,
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum RenderFlag {
    /// Deployment, Service, autoscaler and disruption budget.
    Kubernetes,
    /// A file for `docker compose`.
    Compose,
}

fn parse_strategy(text: &str) -> Result<String, String> {
    let others = "write rolling or recreate; for the others, use --canary 10% or --name GROUP-blue";
    if matches!(text, "rolling" | "recreate") { Ok(text.to_owned()) } else { Err(others.to_owned()) }
}

fn parse_percent(text: &str) -> Result<f64, String> {
    let percent = text.strip_suffix('%').unwrap_or(text).trim().parse().ok();
    percent.filter(|percent| (1.0..=99.0).contains(percent)).ok_or_else(|| "write 1% to 99%".to_owned())
}

/// Paths of the host and volumes, each with its path inside.
type VolumeList = Vec<(MountSource, String)>;

fn parse_volumes(text: &str) -> Result<VolumeList, String> {
    let pair = |host: &str, inside: &Value| {
        (!host.is_empty()).then_some((MountSource::Path(host.into()), inside.as_str()?.to_owned()))
    };
    let pairs = match serde_json::from_str(text) {
        Ok(Value::Object(all)) => all.iter().map(|(host, inside)| pair(host, inside)).collect(),
        Ok(Value::Array(all)) => all.iter().map(|path| pair(path.as_str()?, path)).collect(),
        _ => text.split_once(':').and_then(|(source, inside)| {
            // As for Docker, a source that is no path is a volume. A single letter is a drive of Windows.
            let source = match source.starts_with(['/', '.', '~']) {
                true => MountSource::Path(source.into()),
                false => MountSource::Volume(check_name(source).ok().filter(|name| name.len() > 1)?),
            };
            Some(vec![(source, inside.to_owned())])
        }),
    };
    pairs.ok_or_else(|| {
        r#"write /host/path:/path/inside, VOLUME:/path/inside, '{"/host/path": "/path/inside"}' or '["/path"]'"#.to_owned()
    })
}

fn parse_network(text: &str) -> Result<String, String> {
    match text {
        "host" | "none" => Err("name a network in which the server's port can be published".to_owned()),
        _ => check_name(text),
    }
}

fn parse_label(text: &str) -> Result<(String, String), String> {
    match text.split_once('=').unwrap_or((text, "")) {
        ("", _) => Err("write KEY=VALUE".to_owned()),
        (key, _) if is_reserved_label(key) || key.starts_with("com.docker.compose.") => {
            Err("mcpp or Compose maintains this label; choose another key".to_owned())
        }
        (key, value) => Ok((key.to_owned(), value.to_owned())),
    }
}

fn parse_address(text: &str) -> Result<IpAddr, String> {
    let parsed = if text == "localhost" { "127.0.0.1" } else { text }.parse();
    parsed.map_err(|_| "write an IP address of the host; --engine names the container engine".to_owned())
}

fn parse_ports(text: &str) -> Result<(u16, Option<u16>), String> {
    let port = |text: &str| {
        text.parse().ok().filter(|port| *port > 0).ok_or("write a port from 1 to 65535, or PORT:INSIDE")
    };
    match text.split_once(':') {
        Some((host, inside)) => Ok((port(host)?, Some(port(inside)?))),
        None => Ok((port(text)?, None)),
    }
}

fn parse_path(text: &str) -> Result<String, String> {
    if text.starts_with('/') { Ok(text.to_owned()) } else { Err("write a path such as /api/mcp".to_owned()) }
}

fn parse_memory(text: &str) -> Result<u64, String> {
    let bytes = parse_size(text, 1024).filter(|bytes| (MIN_MEMORY..1 << 60).contains(bytes));
    bytes.ok_or_else(|| "write a size of at least 6m, such as 512m or 2g".to_owned())
}

fn parse_cpus(text: &str) -> Result<u64, String> {
    let nano_cpus = text.parse::<f64>().ok().map(|cores| (cores * 1e9).round() as u64);
    nano_cpus
        .filter(|nano| (NANO_CPU_STEP..1 << 60).contains(nano))
        .ok_or_else(|| "write 0.01 or more cores, such as 0.5".to_owned())
}

/// Splits the values of a flag. No message quotes one, since it may be a secret.
fn parse_pairs(flag: &str, values: &[String]) -> Result<Vec<(String, String)>, CommandError> {
    let parse = |(at, value): (usize, &String)| {
        let inherited = || Some((value.clone(), std::env::var(value).ok().filter(|_| flag == "--env")?));
        let pair =
            value.split_once('=').map(|(name, value)| (name.to_owned(), value.to_owned())).or_else(inherited);
        pair.filter(|(name, _)| !name.is_empty() && !name.contains(char::is_whitespace)).ok_or_else(|| {
            let other = if flag == "--env" { ", or the NAME of a variable that is set" } else { "" };
            usage(format!("{flag} number {}: write NAME=VALUE{other}", at + 1))
        })
    };
    values.iter().enumerate().map(parse).collect()
}

impl DeployArgs {
    /// The variables of `--env-file`, then those of `--env`.
    fn variables(&self) -> Result<Vec<(String, String)>, CommandError> {
        let mut variables = Vec::new();
        for path in &self.env_file {
            let file = env_file::read(path).map_err(fail)?;
            file.notes.iter().for_each(|note| print_notice(note));
            variables.extend(file.variables);
        }
        variables.extend(parse_pairs("--env", &self.env)?);
        Ok(variables)
    }

    fn to_request(&self) -> Result<DeployRequest, CommandError> {
        let values = ConfigValues {
            config: parse_pairs("--config", &self.config)?,
            env: self.variables()?,
            overrides: parse_pairs("--override", &self.overrides)?,
            file: self
                .config_file
                .as_deref()
                .map(configuration::read_file)
                .transpose()
                .map_err(fail)?
                .unwrap_or_default(),
            ..ConfigValues::default()
        };
        let dirs = TemplateDirs::current();
        let (template_name, template) = match &self.template {
            Some(name) => (name.clone(), dirs.read(name).map_err(fail)?),
            None => (template_name_of(self.image.as_deref().unwrap_or_default()).to_owned(), None),
        };
        match (&template, &self.image) {
            (None, None) => return Err(fail(dirs.describe_missing(&template_name))),
            (None, Some(_)) if self.template.is_some() => {
                print_notice(&format!(
                    "there is no template '{template_name}', so it only names the deployment"
                ));
            }
            _ => {}
        }
        let network = std::env::var("MCP_PLATFORM_NETWORK_NAME").ok().filter(|name| !name.is_empty());
        let network = check_name(network.as_deref().unwrap_or("mcp-platform"));
        for (source, _) in self.volumes.iter().flatten() {
            if let MountSource::Volume(name) = source
                && Path::new(name).exists()
            {
                print_notice(&format!("{name} names a volume; write ./{name} for the path"));
            }
        }
        // Before the first `mcpp run` there is none.
        if let Some(dir) = self.data_dir.as_ref().filter(|dir| self.optimize && !dir.is_dir()) {
            print_notice(&format!("there is no data directory {}", dir.display()));
        }
        Ok(DeployRequest {
            usage: self.usage_of(&template_name)?,
            template_name,
            is_bare_image: template.is_none(),
            template: template.unwrap_or_default(),
            image: self.image.clone(),
            name: self.name.clone(),
            values,
            command: self.command.clone(),
            volumes: self.volumes.concat(),
            user: self.user.clone(),
            labels: self.label.clone(),
            networks: self.network.clone(),
            allows_unhealthy: self.group.force,
            address: self.address.map(|address| {
                if address == Ipv4Addr::UNSPECIFIED { String::new() } else { address.to_string() }
            }),
            port: self.port.map(|(host, _)| host),
            container_port: self.port.and_then(|(_, inside)| inside),
            transport: self.transport.clone(),
            path: self.url.clone(),
            network: network.map_err(|why| fail(format!("MCP_PLATFORM_NETWORK_NAME: {why}")))?,
            limits: Limits { memory: self.memory, nano_cpus: self.cpu },
            may_pull: !self.no_pull,
            must_pull: self.pull,
            ..DeployRequest::default()
        })
    }

    /// The command that updates a group with the same template or image.
    fn to_update_command(&self, group: &str, is_exclusive: bool) -> String {
        let mut words = vec!["mcpp", "deploy"];
        words.extend(self.template.as_deref());
        words.extend(self.image.iter().flat_map(|image| ["--image", image]));
        if self.template.as_deref() != Some(group) {
            words.extend(["--name", group]);
        }
        words.extend(["--strategy", if is_exclusive { "recreate" } else { "rolling" }]);
        words.join(" ")
    }

    fn usage_of(&self, template: &str) -> Result<Option<RecordedUsage>, CommandError> {
        let data_dir = self.optimize.then(|| required_data_dir(self.data_dir.as_deref())).transpose()?;
        Ok(data_dir.map(|dir| trends::usage::of_template(&dir, template)))
    }

    /// Returns `None` for a plain deployment.
    fn to_group_request(&self, template: &str) -> Result<Option<GroupRequest>, CommandError> {
        let GroupFlags { strategy, instances, canary, ha_config, .. } = &self.group;
        let name = self.name.as_deref().unwrap_or(template);
        let is_rolling = strategy.is_some() || instances.is_some();
        let colour = self.name.as_deref().and_then(split_colour);
        if colour.is_some() && (is_rolling || canary.is_some() || ha_config.is_some()) {
            return Err(usage(format!(
                "{name} is a colour, which is one container; name the group without it"
            )));
        }
        let strategy = match (colour, canary, ha_config.as_deref().map(read_ha_config).transpose()?) {
            (Some(_), ..) => Strategy::Colour(name.to_owned()),
            (_, Some(percent), _) => Strategy::Canary(*percent),
            (.., Some(HaConfig { has_balancer: false, .. })) if is_rolling => {
                return Err(usage(
                    "--strategy and --instances need the load balancer; enable it in the file",
                ));
            }
            (.., Some(HaConfig { has_balancer: false, .. })) => {
                print_notice(
                    "without a load balancer this is a plain deployment, and `failover` has no effect",
                );
                return Ok(None);
            }
            (.., None) if !is_rolling => return Ok(None),
            (.., config) => {
                Strategy::Rolling { instances: *instances, policy: config.map(|config| config.policy) }
            }
        };
        Ok(Some(GroupRequest {
            name: check_name(colour.unwrap_or(name)).map_err(usage)?,
            strategy,
            balancer_image: balancer_image(),
            is_exclusive: self.group.strategy.as_ref().map(|strategy| strategy == "recreate"),
            inherits: !self.group.reset,
            on_loss: if self.group.allow_loss || self.group.reset { OnLoss::Accept } else { OnLoss::Refuse },
            watch: self.group.watch,
        }))
    }
}

fn read_ha_config(path: &Path) -> Result<HaConfig, CommandError> {
    let file = read_file(path).map_err(|error| fail(diagnostics::describe(&error)))?;
    let (config, report) = ha_config::parse(&file.name, &file.text, scale_query::check);
    diagnostics::print_report(&report);
    config.ok_or(CommandError::reported(BAD_FILE))
}

/// Plans the deployment, and prints or applies the plan.
pub fn run(args: &DeployArgs) -> CommandResult {
    // Docker's `--pull` takes these values, which would be a template's name here.
    if args.pull && matches!(args.template.as_deref(), Some("never" | "missing")) {
        return Err(usage("--pull takes no value; write --no-pull for never, and omit it for missing"));
    }
    if args.template.is_none() && args.image.is_none() {
        return scale(args);
    }

    let mut request = args.to_request()?;
    let group = args.to_group_request(&request.template_name)?;
    if let Some(target) = args.render {
        let target = match target {
            RenderFlag::Kubernetes => RenderTarget::Kubernetes(args.namespace.as_deref()),
            RenderFlag::Compose if args.namespace.is_some() => {
                return Err(usage("--namespace needs --render kubernetes"));
            }
            RenderFlag::Compose => RenderTarget::Compose,
        };
        let host = Host::current(false).map_err(fail)?;
        let Rendered { text, notes } = render(target, &request, group.as_ref(), &host, args.rollout.drain)?;
        notes.iter().for_each(|note| print_notice(&mask(note)));
        return Ok(print_data(&text));
    }
    let (engine, flags) = (EngineFlags { host: args.host.clone(), backend: args.backend }, &args.rollout);
    let intent = Intent::Deploy(args.name.as_ref().unwrap_or(&request.template_name).clone());
    changes::run(&engine, intent, flags.dry_run, async |deployer| {
        let Some(wanted) = &group else { return deploy_plain(deployer, request, flags).await };
        let group = deployer.find_group(&wanted.name).await?;
        // Views and alerts call a group by its template, so one of a bare image takes its own name for that.
        let template = group.as_ref().map_or(&wanted.name, |group| &group.status.state.template);
        if args.template.is_none() && *template != request.template_name {
            (request.template_name, request.usage) = (template.clone(), args.usage_of(template)?);
        }
        if !flags.dry_run {
            // A long pull must not hold the lock.
            deployer
                .pull_all(&deployer.plan_version(&request, wanted, group.as_ref()).await?.changes)
                .await?;
            request.must_pull = false;
        }
        let (group, lock) = flags.open(deployer, &wanted.name).await?;
        let rollout = deployer.plan_version(&request, wanted, group.as_ref()).await?;
        let left_behind =
            left_behind_text(&rollout, &args.to_update_command(&wanted.name, rollout.after.is_exclusive));
        let (output, code) =
            flags.finish(deployer, &engine.to_choice()?, (rollout, lock), args.group.force).await?;
        Ok((output + &left_behind, code))
    })
}

/// Changes only the number of a group's replicas.
fn scale(args: &DeployArgs) -> CommandResult {
    let (Some(name), Some(instances)) = (&args.name, args.group.instances) else {
        return Err(usage("--instances needs a template, --image, or the --name of a group"));
    };

    let engine = EngineFlags { host: args.host.clone(), backend: args.backend };
    changes::run(&engine, Intent::Change, args.rollout.dry_run, async |deployer| {
        let (Some(group), lock) = args.rollout.open(deployer, name).await? else {
            return Err(fail(format!("there is no group {name}; add its template or --image to create it")));
        };
        let rollout = deployer.plan_scaling(&group, instances).await?;
        args.rollout.finish(deployer, &engine.to_choice()?, (rollout, lock), args.group.force).await
    })
}

async fn deploy_plain(
    deployer: &Deployer,
    mut request: DeployRequest,
    flags: &RolloutFlags,
) -> Result<(String, u8), CommandError> {
    let mut plan = deployer.plan_deployment(&request).await?;
    if !flags.dry_run && !plan.pulls.is_empty() {
        // The image names its port, and the engine may change during a long pull.
        deployer.pull_all(&plan).await?;
        request.must_pull = false;
        plan = deployer.plan_deployment(&request).await?;
    }
    plan.notes.iter().for_each(|note| deployer.reporter.notice(note));
    let output = match flags.dry_run {
        true => plan_text(&plan, &[]),
        false => launched_text(&deployer.apply(&plan, None, flags.timeout).await?),
    };
    Ok((output, DONE))
}
