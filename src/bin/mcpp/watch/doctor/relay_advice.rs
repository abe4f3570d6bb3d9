//! Builds the changes that put `mcpp wrap` or `mcpp proxy` in front of one particular server.
//!
//! * Each change is complete: it works without any other advice.
//! * Secrets in the server's command are masked. Environment values are never used.
//! * The proxy takes over the server's port if the change can move the server to another. Otherwise it listens beside
//!   the server, and only published ports lead to it.
//!
//! Behind a proxy that has taken over the port, a health check must send a request: an open port shows only that the proxy
//! runs.

pub mod compose_override;
mod pod_patch;
mod port_setting;

use std::collections::BTreeSet;
use std::path::Path;

use mcpp::base::masking::mask_text;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::deployment::{Deployment, Details, Port};
use mcpp::containers::{listeners, probe};
use mcpp::mcp::desktop::ServerEntry;
use mcpp::pipeline::stages::extract::program_catalog::{Fix, PasteTarget};

use super::evidence::Evidence;
use super::quoting::{compose_list, json_list, json_string, shell_line};
use super::rules::complete_fix;
use port_setting::CommandPort;

/// Path of the static binary or the bundle in the server's container.
const MOUNT: &str = "/mcpp";

/// Path of mcpp in a mounted folder.
const MOUNTED_PROGRAM: &str = "/mcpp/mcpp";

/// The port that is assumed for an HTTP server that reveals none.
const USUAL_PORT: u16 = 8000;

/// Networks in which containers cannot reach each other by name.
const UNNAMED_NETWORKS: [&str; 4] = ["bridge", "host", "none", "podman"];

/// Follows each new address for clients, which refuse a server whose OAuth metadata names another one.
const OAUTH: &str = ", and if the server uses OAuth, make that its resource URL";

/// The programs of s6-overlay, BusyBox, SysV, systemd, runit and OpenRC that work only as PID 1.
const INIT_PROGRAMS: [&str; 4] = ["init", "systemd", "runit-init", "openrc-init"];

/// Stands for a command that mcpp cannot know.
const UNKNOWN_COMMAND: [&str; 2] = ["COMMAND", "ARGS…"];

/// The form in which a container gets an mcpp that runs in any image.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum MountedKind {
    /// A statically linked mcpp.
    #[default]
    Static,
    /// The same, which the user must first take from a Linux package.
    MissingStatic,
    /// The folder of `mcpp bundle`.
    Bundle,
    /// The same, which the user must first write or update.
    MissingBundle,
}

/// The paths that snippets refer to.
#[derive(Clone, Debug, Default)]
pub struct Installation {
    /// The running program.
    pub program: String,
    /// The file or folder that containers mount.
    pub mounted: String,
    /// The form of `mounted`.
    pub mounted_kind: MountedKind,
    /// Whether the container engine mounts the files of another machine.
    pub is_remote: bool,
    /// The file for call lines of servers without a container log.
    pub call_log: String,
    /// The flags that name the cluster, in Kubernetes.
    pub cluster_flags: Vec<String>,
    /// Whether the reader may not inspect the container, so that all values of its command line are masked.
    pub masks_all_values: bool,
}

impl Installation {
    fn volume(&self) -> String {
        format!("{}:{MOUNT}:ro", self.mounted)
    }

    /// The path of mcpp in the container.
    fn entry_point(&self) -> &'static str {
        match self.mounted_kind {
            MountedKind::Static | MountedKind::MissingStatic => MOUNT,
            MountedKind::Bundle | MountedKind::MissingBundle => MOUNTED_PROGRAM,
        }
    }

    /// The steps that provide the mounted mcpp, each with a leading separator.
    fn preparation(&self) -> String {
        let path = shell_line([self.mounted.as_str()]);
        let mut steps = match self.mounted_kind {
            MountedKind::Static | MountedKind::Bundle => String::new(),
            MountedKind::MissingStatic => {
                format!(
                    "; first copy the mcpp of a Linux package to {path}, because only that one runs in any image"
                )
            }
            MountedKind::MissingBundle => format!("; first run `mcpp bundle`, which writes {path}"),
        };
        if self.is_remote {
            steps += &format!("; copy {} to the same path on the engine's host", self.mounted);
        }
        steps
    }
}

/// The ports of `mcpp proxy` inside an HTTP server's container.
#[derive(Clone, Copy, Debug)]
struct ProxyPorts {
    /// The server's port without a proxy, which its clients know.
    original: u16,
    server: u16,
    listen: u16,
    /// Whether `original` is only [`USUAL_PORT`].
    is_assumed: bool,
}

impl ProxyPorts {
    /// The server keeps its port, and the proxy gets a spare one.
    fn beside(original: u16, used: &[Port]) -> ProxyPorts {
        ProxyPorts { original, server: original, listen: unused_port(original, used), is_assumed: false }
    }

    /// The proxy gets the server's port, and the server a spare one.
    fn taking_over(original: u16, used: &[Port]) -> ProxyPorts {
        ProxyPorts { original, server: unused_port(original, used), listen: original, is_assumed: false }
    }

    /// The ports of the proxy that one of these changes has put into a container.
    fn running_in(container: &Deployment) -> Option<ProxyPorts> {
        let listen = container.proxy_port()?;
        let server = container.relay_flag("--upstream")?.rsplit(':').next()?.parse().ok()?;

        // A container uses far fewer than a hundred consecutive ports.
        let is_beside = listen.checked_sub(first_spare_port(server)).is_some_and(|skipped| skipped < 100);
        let original = if is_beside { server } else { listen };
        Some(ProxyPorts { original, server, listen, is_assumed: false })
    }

    fn takes_over(self) -> bool {
        self.listen == self.original
    }
}

/// The change to one container.
#[derive(Clone)]
struct ContainerChange<'a> {
    deployment: &'a Deployment,
    details: &'a Details,
    installation: &'a Installation,
    /// The container's ports, each once.
    ports: Vec<Port>,
    /// `None` for a stdio server.
    proxy: Option<ProxyPorts>,
    /// Whether the server reports listening on 127.0.0.1.
    is_loopback: bool,
    /// Whether the proxy replaces a listener that IPv6 clients reach too, such as a health check of `localhost`.
    needs_ipv6: bool,
    /// The entry point and its arguments, with secrets masked.
    command: Vec<String>,
}

/// Returns the changes for a container, the most direct one first.
pub(super) fn for_container(
    deployment: &Deployment,
    details: &Details,
    evidence: &Evidence,
    installation: &Installation,
) -> Vec<Fix> {
    let change = ContainerChange::new(deployment, details, evidence, installation);
    if let Some(replica) = &deployment.replica {
        return vec![change.pod_patch(replica)];
    }
    // A Dockerfile cannot move the port, because a container's own command outranks the image's.
    let moved = change.with_port_moved_in_command();
    let direct = moved.as_ref().unwrap_or(&change);
    let mut all = vec![match &deployment.service {
        Some(service) => direct.compose(service),
        None => direct.docker_run(),
    }];
    all.push(change.dockerfile());
    all.extend(change.sidecar());
    all.extend(change.balancer());
    // A desktop client starts such a container with `docker run -i --rm`, or a server in it with `docker exec`.
    if change.proxy.map_or(details.auto_remove, |ports| ports.is_assumed) {
        all.push(client(&deployment.name, installation));
    }
    all
}

/// Returns the change for a server that is known only by its log.
pub(super) fn for_file(name: &str, evidence: &Evidence, installation: &Installation) -> Fix {
    let name = Path::new(name).file_stem().map_or(name.into(), |stem| stem.to_string_lossy());
    let Some(port) = evidence.port else { return client(&name, installation) };
    let listen = format!("127.0.0.1:{}", unused_port(port, &[]));
    let (program, log) = (installation.program.as_str(), installation.call_log.as_str());
    let upstream = format!("http://127.0.0.1:{port}");
    let words = [program, "proxy", "--as", &name, "--log", log, "--listen", &listen, "--upstream", &upstream];
    let description = format!(
        "run this beside the server and point its clients to {listen}{OAUTH}; {}",
        how_to_read(installation)
    );
    complete_fix("relay_shell", PasteTarget::Shell, &description, &shell_line(words))
}

/// The members of a client's entry that start `command` through `mcpp wrap`.
fn wrapped_members<'a>(
    name: &'a str,
    command: impl IntoIterator<Item = &'a str>,
    installation: &'a Installation,
) -> String {
    let words = ["wrap", "--as", name, "--log", &installation.call_log, "--"];
    format!(
        "\"command\": {},\n\"args\": {}",
        json_string(&installation.program),
        json_list(words.into_iter().chain(command))
    )
}

/// How the calls of a server in a desktop client's configuration can be recorded.
#[derive(Debug, PartialEq, Eq)]
pub enum EntryAdvice {
    /// It runs through `mcpp wrap` already.
    Wrapped,
    /// These members replace those of its entry.
    Replace(String),
    /// Why no change of its command helps.
    Unavailable(&'static str),
}

/// Returns the advice for an entry.
pub fn advise_entry(entry: &ServerEntry, is_on_windows: bool, installation: &Installation) -> EntryAdvice {
    let Some(command) = &entry.command else {
        return EntryAdvice::Unavailable(
            "it has a URL; run `mcpp proxy --upstream URL` and give the client the proxy's address",
        );
    };
    // Cursor accepts arguments in `command`.
    let is_line = command.split(' ').next().is_some_and(|first| !first.contains(['/', '\\']));
    let words = Vec::from_iter(
        command
            .split(|c| is_line && c == ' ')
            .filter(|word| !word.is_empty())
            .chain(entry.args.iter().map(String::as_str)),
    );
    let is_mcpp = |word: &str| {
        word == installation.program || word.rsplit('/').next().is_some_and(|name| name.starts_with("mcpp"))
    };
    if words.windows(2).any(|pair| is_mcpp(pair[0]) && pair[1] == "wrap") {
        EntryAdvice::Wrapped
    } else if is_on_windows {
        EntryAdvice::Unavailable(
            "mcpp does not run on Windows; start the server with `wsl.exe -e /PATH/mcpp wrap -- COMMAND`",
        )
    } else if is_line && command.contains(['"', '\'']) {
        EntryAdvice::Unavailable("its `command` has quotes; move the arguments to `args` first")
    } else {
        let words = masked(words.into_iter());
        EntryAdvice::Replace(wrapped_members(&entry.name, words.iter().map(String::as_str), installation))
    }
}

fn client(name: &str, installation: &Installation) -> Fix {
    let snippet = wrapped_members(name, UNKNOWN_COMMAND, installation);
    let description = format!(
        "if a client starts the server, replace these members of its entry, with their old values for COMMAND and \
         ARGS; {}",
        how_to_read(installation)
    );
    complete_fix("relay_client", PasteTarget::Client, &description, &snippet)
}

/// Says how to see the calls that a relay has recorded.
pub fn how_to_read(installation: &Installation) -> String {
    format!(
        "`mcpp logs --tools --file {}` then shows the calls",
        shell_line([installation.call_log.as_str()])
    )
}

impl<'a> ContainerChange<'a> {
    fn new(
        deployment: &'a Deployment,
        details: &'a Details,
        evidence: &Evidence,
        installation: &'a Installation,
    ) -> ContainerChange<'a> {
        let ports = distinct_ports(deployment, details);
        let proxy = proxy_ports(deployment, details, evidence, &ports);
        let mut command = if installation.masks_all_values {
            without_values(details.command())
        } else {
            masked(details.command())
        };
        if command.is_empty() {
            command.extend(UNKNOWN_COMMAND.map(str::to_owned));
        }
        ContainerChange {
            deployment,
            details,
            installation,
            ports,
            proxy,
            is_loopback: evidence.loopback,
            needs_ipv6: false,
            command,
        }
    }

    /// The same change with the proxy on `port`; `None` if the proxy's address would lock out some of that port's clients.
    fn taking_over(&self, port: u16) -> Option<ContainerChange<'a>> {
        let present = self.proxy.filter(|_| self.listen_address() == "0.0.0.0")?.original;
        Some(ContainerChange {
            proxy: Some(ProxyPorts::taking_over(port, &self.ports)),
            needs_ipv6: listeners::is_on_all_ipv6(self.deployment, present) == Some(true),
            ..self.clone()
        })
    }

    /// The same change with the proxy on the server's port, if the command states that.
    fn with_port_moved_in_command(&self) -> Option<ContainerChange<'a>> {
        let port = self.proxy?.original;
        let CommandPort::Stated(name) = port_setting::find_in_command(&self.command, port, &[]) else {
            return None;
        };

        let moved = self.taking_over(port)?;
        let command = port_setting::with_port(&self.command, &name, moved.proxy?.server)?;
        Some(ContainerChange { command, ..moved })
    }

    /// A group of one, for a deployment that `mcpp deploy` can adopt.
    fn balancer(&self) -> Option<Fix> {
        let one = self.deployment;
        let is_adoptable = one.label("managed-by") == Some("mcp-template") && one.project.is_none();
        let template = one.template.as_deref().filter(|_| is_adoptable && self.details.publishes_ports)?;
        let description =
            "deploy it behind a balancer, which logs every call; add the settings that it was deployed with";
        let line = shell_line(["mcpp", "deploy", template, "--instances", "1"]);
        let is_streamable = !matches!(self.details.transport.as_deref(), Some("sse" | "stdio"));
        is_streamable.then(|| complete_fix("balancer", PasteTarget::Run, description, &line))
    }

    /// The arguments of mcpp, up to the server's command.
    fn relay(&self) -> Vec<String> {
        let line = match self.proxy {
            None => "wrap --".to_owned(),
            Some(ProxyPorts { server, listen, .. }) => {
                let address = self.listen_address();
                // On the loopback address, servers built with a Go SDK refuse every host name but `localhost`.
                let host = if self.is_loopback { "127.0.0.1" } else { address };
                let address = if self.needs_ipv6 { "[::]" } else { address };
                format!("proxy --listen {address}:{listen} --upstream http://{host}:{server} --")
            }
        };
        line.split(' ').map(str::to_owned).collect()
    }

    /// A proxy on all interfaces would expose a server that is bound to the loopback address, as one on the host's
    /// network may be.
    fn listen_address(&self) -> &'static str {
        let is_private = self.is_loopback && self.moved_mappings().is_empty();
        let is_on_host = self.details.networks.iter().any(|network| network == "host");
        if is_private || is_on_host { "127.0.0.1" } else { "0.0.0.0" }
    }

    fn is_proxied(&self, port: &Port) -> bool {
        port.protocol == "tcp" && self.proxy.is_some_and(|proxy| proxy.original == port.container_port)
    }

    /// The published ports in the syntax of `-p`, after the change.
    fn mappings(&self, is_wanted: impl Fn(&Port) -> bool) -> Vec<String> {
        let mapping = |port: &Port| {
            let (address, public) = port.published.as_ref()?;
            let address = match address.as_str() {
                "" => String::new(),
                ip if ip.contains(':') => format!("[{ip}]:"),
                ip => format!("{ip}:"),
            };
            let proxy = self.proxy.filter(|_| self.is_proxied(port));
            let private = proxy.map_or(port.container_port, |proxy| proxy.listen);
            let protocol = if port.protocol == "tcp" { String::new() } else { format!("/{}", port.protocol) };
            Some(format!("{address}{public}:{private}{protocol}"))
        };
        self.ports.iter().filter(|port| is_wanted(port)).filter_map(mapping).collect()
    }

    fn moved_mappings(&self) -> Vec<String> {
        self.mappings(|port| self.is_proxied(port))
    }

    fn redirects_published_ports(&self) -> bool {
        self.proxy.is_some_and(|proxy| !proxy.takes_over()) && !self.moved_mappings().is_empty()
    }

    fn has_secrets(&self) -> bool {
        self.details.command().zip(&self.command).any(|(word, masked)| word != masked && masked.contains('*'))
    }

    /// The remaining steps of a change inside the container, each with a leading separator.
    fn remarks(&self) -> String {
        let mut remarks = String::new();
        if self.has_secrets() {
            remarks += match self.installation.masks_all_values {
                true => "; put back the values that are masked with `*`, which `mcpp doctor` shows",
                false => "; put back the secrets that are masked with `*`",
            };
        }
        if let Some(ProxyPorts { server, listen, is_assumed, .. }) =
            self.proxy.filter(|ports| !ports.takes_over())
        {
            if is_assumed {
                remarks += &format!("; replace {server} if the server listens on another port");
            }
            if self.listen_address() != "0.0.0.0" {
                remarks += &format!("; point clients to {}:{listen}{OAUTH}", self.listen_address());
            } else if self.moved_mappings().is_empty() {
                remarks += &format!("; point clients to port {listen} instead of {server}{OAUTH}");
            } else if self.named_network().is_some() {
                remarks += &format!(
                    "; clients in other containers go past the proxy, so point them to port {listen} instead of {server}{OAUTH}"
                );
            }
        }
        remarks + &self.init_remark() + &self.installation.preparation() + &self.final_check()
    }

    fn may_start_init_system(&self) -> bool {
        INIT_PROGRAMS.iter().any(|name| Path::new(&self.command[0]).ends_with(name))
    }

    /// The alternative for an image with an init system, with a leading separator. The name alone does not prove one.
    fn init_remark(&self) -> String {
        let program = self.command[0].as_str();
        if !self.may_start_init_system() {
            return String::new();
        }

        format!(
            "; if {} is an init system, which must be PID 1, keep the entry point and the command, and put `{} {}` \
             before the server's command where that system starts it",
            shell_line([program]),
            self.installation.entry_point(),
            self.relay().join(" "),
        )
    }

    /// The step that tests a proxy, with a leading separator.
    fn final_check(&self) -> String {
        let name = shell_line([self.deployment.name.as_str()]);
        self.proxy
            .map(|_| format!("; then `mcpp doctor {name}` checks that a client gets through"))
            .unwrap_or_default()
    }

    fn named_network(&self) -> Option<&str> {
        self.details.networks.iter().map(String::as_str).find(|network| !UNNAMED_NETWORKS.contains(network))
    }

    fn image(&self) -> &str {
        self.deployment.image.as_deref().unwrap_or("IMAGE")
    }

    fn compose(&self, service: &str) -> Fix {
        let mut snippet = format!(
            "{}entrypoint: {}\n    command: {}\n    volumes: {}",
            super::compose::service_head(service),
            compose_list(&[vec![self.installation.entry_point().to_owned()], self.relay()].concat()),
            compose_list(&self.command),
            compose_list(&[self.installation.volume()]),
        );
        if self.redirects_published_ports() {
            snippet += &format!("\n    ports: {}", compose_list(&self.mappings(|_| true)));
        }
        let description = format!(
            "replace these keys of the service, but keep its other volumes, and run `docker compose up -d`{}",
            self.remarks()
        );
        complete_fix("relay_compose", PasteTarget::Compose, &description, &snippet)
    }

    fn docker_run(&self) -> Fix {
        let (volume, moved, relay) = (self.installation.volume(), self.moved_mappings(), self.relay());
        let mut words = vec!["-v", &volume];
        words.extend(moved.iter().flat_map(|mapping| ["-p", mapping]));
        // `--entrypoint` drops the image's CMD, so the whole command follows.
        words.extend(["--entrypoint", self.installation.entry_point(), self.image()]);
        words.extend(relay.iter().chain(&self.command).map(String::as_str));
        let old_mapping = match self.proxy.filter(|_| !moved.is_empty()) {
            Some(proxy) => format!(", and without its `-p` for port {}", proxy.original),
            None => String::new(),
        };
        let description = format!(
            "recreate the container with this in place of the image and all that follows it{old_mapping}{}",
            self.remarks()
        );
        complete_fix("relay_run", PasteTarget::Run, &description, &shell_line(words))
    }

    fn dockerfile(&self) -> Fix {
        let relay = self.relay();
        let (entry_point, arguments) = self.command.split_at(self.details.entry_point.0.len());
        let words = [self.installation.entry_point()]
            .into_iter()
            .chain(relay.iter().chain(entry_point).map(String::as_str));
        let mut snippet = format!("COPY mcpp {MOUNT}\nENTRYPOINT {}", json_list(words));
        // ENTRYPOINT drops an inherited CMD. Arguments with secrets belong to the container, not to its image.
        let is_secret = arguments != self.details.arguments.0.as_slice();
        if !arguments.is_empty() && !is_secret {
            snippet += &format!("\nCMD {}", json_list(arguments.iter().map(String::as_str)));
        }
        let mut description =
            format!("append these lines, with a copy of {} as `mcpp` beside it", self.installation.mounted);
        let moved = self.moved_mappings();
        if !moved.is_empty() {
            description += &format!(", and publish {} instead", moved.join(" and "));
        }
        description += &self.remarks();
        complete_fix("relay_dockerfile", PasteTarget::Dockerfile, &description, &snippet)
    }

    /// Clients of an unpublished port need a new URL in any case, so the server's container can stay as it is.
    fn sidecar(&self) -> Option<Fix> {
        let port = self
            .proxy
            .filter(|proxy| !proxy.is_assumed && !self.is_loopback && self.moved_mappings().is_empty())?
            .server;
        let server = self.deployment.name.as_str();
        let (name, volume) = (format!("{server}-proxy"), self.installation.volume());
        let (listen, upstream) = (format!("0.0.0.0:{port}"), format!("http://{server}:{port}"));
        let docker =
            ["docker", "run", "-d", "--name", &name, "--network", self.named_network()?, "-v", &volume];
        // With the label, `status` and `monitor` report the proxy's own exit. The image's health check is the server's.
        let watching = ["--no-healthcheck", "--label", "mcpp.collect=true"];
        let image = ["--entrypoint", self.installation.entry_point(), self.image()];
        let proxy = ["proxy", "--as", server, "--listen", &listen, "--upstream", &upstream];
        let description = format!(
            "leave the server as it is, start a proxy container, and point clients to {name}:{port}{OAUTH}{}{}",
            self.installation.preparation(),
            self.final_check(),
        );
        let snippet = shell_line(docker.into_iter().chain(watching).chain(image).chain(proxy));
        Some(complete_fix("relay_sidecar", PasteTarget::Shell, &description, &snippet))
    }
}

/// The ports in use, or for a stopped container the configured ones. The engine lists a port for IPv4 and for IPv6.
fn distinct_ports(deployment: &Deployment, details: &Details) -> Vec<Port> {
    let mut ports = Vec::new();
    for port in if deployment.ports.is_empty() { &details.ports } else { &deployment.ports } {
        let mut port = port.clone();
        if let Some((address, _)) = &mut port.published
            && matches!(address.as_str(), "0.0.0.0" | "::")
        {
            address.clear();
        }
        if !ports.contains(&port) {
            ports.push(port);
        }
    }
    ports.shared_sort_by_key(|port| (port.published.is_none(), port.container_port));
    ports
}

/// Finds the server's port. Returns `None` for a stdio server.
fn proxy_ports(
    deployment: &Deployment,
    details: &Details,
    evidence: &Evidence,
    ports: &[Port],
) -> Option<ProxyPorts> {
    let tcp = || ports.iter().filter(|port| port.protocol == "tcp");
    let published: BTreeSet<u16> =
        tcp().filter(|port| port.published.is_some()).map(|port| port.container_port).collect();
    // Images for both transports expose their port in either case.
    let serves_http = !published.is_empty() || evidence.port.is_some();
    let answers_on_stdout = evidence.protocol && !details.tty;
    if details.transport.as_deref() == Some("stdio")
        || details.open_stdin && (!serves_http || answers_on_stdout)
    {
        return None;
    }
    let labelled = deployment.label(probe::LABEL).and_then(|url| url.strip_prefix(':')?.split('/').next());
    let words: Vec<&str> = details.command().flat_map(|word| word.split([' ', '='])).collect();
    let from_flag = words.windows(2).find(|pair| pair[0] == "--port").and_then(|pair| pair[1].parse().ok());
    let is_plausible = |port: &u16| published.is_empty() || published.contains(port);
    let known = labelled
        .and_then(|port| port.parse().ok())
        .or_else(|| [evidence.port, from_flag].into_iter().flatten().find(is_plausible))
        .or_else(|| tcp().next().map(|port| port.container_port));
    Some(ProxyPorts { is_assumed: known.is_none(), ..ProxyPorts::beside(known.unwrap_or(USUAL_PORT), ports) })
}

/// A port that resembles `server`, such as 18000 for 8000. Neighbouring ports often belong to the same program.
fn first_spare_port(server: u16) -> u16 {
    10_000 + server % 10_000
}

fn unused_port(server: u16, used: &[Port]) -> u16 {
    let is_free = |port: &u16| *port != server && used.iter().all(|used| used.container_port != *port);
    (first_spare_port(server)..=u16::MAX).find(is_free).unwrap_or(u16::MAX)
}

/// Keeps only the program and the names of flags. Any other word may be a secret, as after `-p`.
fn without_values<'a>(command: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mask = |(at, word): (usize, &str)| {
        let name_end = word.find(|letter: char| !letter.is_ascii_alphanumeric() && !"-_./".contains(letter));
        let kept = match word.as_bytes() {
            _ if at == 0 || word.starts_with("--") => {
                name_end.map_or(word.len(), |end| end + usize::from(word[end..].starts_with('=')))
            }
            [b'-', letter, ..] if letter.is_ascii_alphabetic() => 2,
            _ => 0,
        };
        if kept == word.len() { mask_text(word) } else { format!("{}********", &word[..kept]) }
    };
    command.enumerate().map(mask).collect()
}

/// Masks the secrets in a command, including those in the word after a flag such as `--token`.
fn masked<'a>(command: impl Iterator<Item = &'a str>) -> Vec<String> {
    let mut words = Vec::new();
    let mut flag = "";
    for word in command {
        let both = mask_text(&format!("{flag} {word}"));
        words.push(both.split_once(' ').map_or("", |(_, word)| word).to_owned());
        flag = if word.starts_with('-') && !word.contains(['=', ' ']) { word } else { "" };
    }
    words
}

#[cfg(test)]
mod tests;
