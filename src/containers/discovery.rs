//! Container engine discovery: tries candidate addresses in order.
//!
//! * An explicitly chosen engine has no fallback. The default sockets are tried only if none was chosen.
//! * The error lists every address tried, why it failed, and what to do.

use std::collections::BTreeMap;
use std::fmt;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::address::{Address, TlsFiles};
use super::client::{Client, ClientError, EngineProduct, Timeouts};
use super::docker_context;
use crate::base::sorting::IntoMap as _;

/// Connect timeout for a candidate; short because a user is waiting.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The user's choice of a Kubernetes cluster, and of the part of it to watch.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ClusterChoice {
    /// The kubeconfig file, instead of those in `KUBECONFIG` or the home directory.
    pub kubeconfig: Option<PathBuf>,
    /// The context, instead of the current one.
    pub context: Option<String>,
    /// The namespaces; empty for all that the user may read.
    pub namespaces: Vec<String>,
    /// The name of the server's container in each pod.
    pub container: Option<String>,
    /// The namespaces and containers to omit.
    pub exclusions: PodExclusions,
    /// Watch only the pods on this node.
    pub node: Option<String>,
    /// Do not watch the workloads of the pods.
    pub only_pods: bool,
    /// The limit of followed logs, instead of the source's default.
    pub max_streams: Option<u32>,
}

/// Names and globs of the parts of a cluster that are not read.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PodExclusions {
    /// The namespaces whose pods are not selected.
    pub namespaces: Vec<String>,
    /// The containers whose logs are not read.
    pub containers: Vec<String>,
}

impl ClusterChoice {
    /// The flags that name this cluster to kubectl, and to mcpp's commands but `logs`.
    pub fn to_flags(&self) -> Vec<String> {
        let kubeconfig =
            self.kubeconfig.iter().map(|path| ["--kubeconfig".to_owned(), path.display().to_string()]);
        kubeconfig
            .chain(self.context.iter().map(|name| ["--context".to_owned(), name.clone()]))
            .flatten()
            .collect()
    }
}

/// The user's choice of container engine or cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct EngineChoice {
    /// An address in `DOCKER_HOST` syntax.
    pub host: Option<String>,
    /// Only an engine of this product.
    pub product: Option<EngineProduct>,
    /// The cluster, if the product is Kubernetes.
    pub cluster: ClusterChoice,
    /// The names of an engine's containers that a command leaves out.
    pub excluded: Vec<String>,
}

impl EngineChoice {
    /// Chooses a Kubernetes cluster.
    pub fn for_cluster(cluster: ClusterChoice) -> EngineChoice {
        EngineChoice { product: Some(EngineProduct::Kubernetes), cluster, ..EngineChoice::default() }
    }

    /// Whether it is a Kubernetes cluster.
    pub fn is_cluster(&self) -> bool {
        self.product == Some(EngineProduct::Kubernetes)
    }

    /// The shortest name that tells this engine from the others of `all`. `None` for the only or the default engine.
    pub fn name_among(&self, all: &[&EngineChoice]) -> Option<String> {
        // Sources that read different namespaces of one cluster have the same servers.
        let is_same = |other: &EngineChoice| {
            other == self
                || self.is_cluster() && other.is_cluster() && other.cluster.context == self.cluster.context
        };
        let others = || all.iter().filter(|other| !is_same(other));
        others().next()?;
        if let Some(context) = &self.cluster.context {
            return Some(context.clone());
        }
        let Some(host) = &self.host else { return self.product.map(|product| product.as_str().to_owned()) };
        let is_taken = |name: &String| {
            others().flat_map(|other| &other.host).any(|other| short_names(other).contains(name))
        };
        Some(short_names(host).into_iter().find(|name| !is_taken(name)).unwrap_or_else(|| host.clone()))
    }
}

/// A host name without its domain.
fn machine_of(host: &str) -> String {
    host.split('.').next().filter(|first| first.starts_with(char::is_alphabetic)).unwrap_or(host).to_owned()
}

/// Possible names of an address, shortest first.
fn short_names(host: &str) -> Vec<String> {
    match Address::parse(host, None) {
        Ok(Address::Tcp { host, port } | Address::Tls { host, port, .. }) => {
            vec![machine_of(&host), host.clone(), format!("{host}:{port}")]
        }
        Ok(Address::Ssh(address)) => vec![machine_of(&address.host), address.host],
        Ok(Address::Unix(path)) => {
            let parts = [path.file_stem(), path.parent().and_then(|dir| dir.file_name())];
            parts.into_iter().flatten().map(|part| part.to_string_lossy().into_owned()).collect()
        }
        Err(_) => Vec::new(),
    }
}

/// The process environment used for discovery.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Environment {
    /// Environment variables.
    pub variables: BTreeMap<String, String>,
    /// User id.
    pub user: Option<u32>,
}

impl Environment {
    /// The environment of this process.
    pub fn current() -> Environment {
        let variables = std::env::vars_os()
            .filter_map(|(key, value)| Some((key.into_string().ok()?, value.into_string().ok()?)));
        let user = Some(rustix::process::geteuid().as_raw());
        Environment { variables: variables.into_map(), user }
    }

    fn get(&self, key: &str) -> Option<&str> {
        self.variables.get(key).map(String::as_str).filter(|value| !value.is_empty())
    }

    /// Docker's config directory.
    fn docker_config_dir(&self) -> Option<PathBuf> {
        let configured = self.get("DOCKER_CONFIG").map(PathBuf::from);
        configured.or_else(|| self.get("HOME").map(|home| Path::new(home).join(".docker")))
    }

    /// The user's runtime directory, which holds rootless sockets.
    fn runtime_dir(&self) -> Option<PathBuf> {
        let configured = self.get("XDG_RUNTIME_DIR").map(PathBuf::from);
        configured.or_else(|| {
            self.user.filter(|user| *user != 0).map(|user| PathBuf::from(format!("/run/user/{user}")))
        })
    }

    /// The existing API sockets that `podman machine` forwards from its virtual machines.
    fn podman_machine_sockets(&self) -> Vec<PathBuf> {
        let data = self.get("XDG_DATA_HOME").map(PathBuf::from);
        let data = data.or_else(|| Some(Path::new(self.get("HOME")?).join(".local/share")));
        let mut sockets = Vec::new();
        for (dir, pattern) in [
            (self.runtime_dir(), "podman/*-api.sock"),
            (self.get("TMPDIR").map(PathBuf::from), "podman/*-api.sock"),
            (data.clone(), "containers/podman/machine/podman.sock"),
            (data, "containers/podman/machine/*/podman.sock"),
        ] {
            let Some(dir) = dir else { continue };
            let pattern = format!("{}/{pattern}", glob::Pattern::escape(&dir.to_string_lossy()));
            sockets.extend(glob::glob(&pattern).into_iter().flatten().flatten());
        }
        // Other users can create sockets in a shared temporary directory.
        sockets
            .retain(|path| path.metadata().is_ok_and(|meta| self.user.is_none_or(|user| user == meta.uid())));
        sockets
    }

    /// The certificates for TCP, if TLS is enabled.
    fn tls(&self) -> Option<TlsFiles> {
        self.get("DOCKER_TLS_VERIFY").or_else(|| self.get("DOCKER_TLS"))?;
        let dir = self.get("DOCKER_CERT_PATH").map(PathBuf::from).or_else(|| self.docker_config_dir());
        Some(dir.map(|dir| TlsFiles::from_dir(&dir)).unwrap_or_default())
    }
}

/// An address that was tried and failed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct FailedCandidate {
    /// The address, or the original text if it is invalid.
    pub address: String,
    /// User-facing reason.
    pub why: String,
    /// Suggested fix.
    pub advice: Option<String>,
}

/// No container engine responded.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct NotFound {
    /// The flag, variable or context that has set the address; `None` for the default sockets.
    pub by: Option<String>,
    /// Every address tried, in order.
    pub tried: Vec<FailedCandidate>,
}

impl fmt::Display for NotFound {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.by {
            None => f.write_str("cannot reach a container engine")?,
            Some(by) => write!(f, "cannot reach the container engine set by {by}")?,
        }
        for FailedCandidate { address: place, why, .. } in &self.tried {
            write!(f, "\n  {place}: {why}")?;
        }
        let mut advice: Vec<&str> = Vec::new();
        for line in self.tried.iter().filter_map(|tried| tried.advice.as_deref()) {
            if !advice.contains(&line) {
                advice.push(line);
            }
        }
        for line in advice {
            write!(f, "\n  try: {line}")?;
        }
        Ok(())
    }
}

/// The addresses to try, in order of preference, and [where they came from](NotFound::by).
pub fn candidates(
    choice: &EngineChoice,
    env: &Environment,
) -> (Option<String>, Vec<Result<Address, FailedCandidate>>) {
    let one = |by: &str, text: &str, read: Result<Address, String>| {
        let read = read.map_err(|why| FailedCandidate { address: text.to_owned(), why, advice: None });
        (Some(by.to_owned()), vec![read])
    };
    // Podman requires a URL. Other programs use this variable for a host name.
    let podman_host = env.get("CONTAINER_HOST").filter(|text| text.contains("://"));
    let podman = |text| one("CONTAINER_HOST", text, Address::parse(text, None));
    if let (Some(text), None, Some(EngineProduct::Podman)) = (podman_host, &choice.host, choice.product) {
        return podman(text);
    }
    for (by, text) in [("--host", choice.host.as_deref()), ("DOCKER_HOST", env.get("DOCKER_HOST"))] {
        if let Some(text) = text {
            return one(by, text, Address::parse(text, env.tls()));
        }
    }
    if let Some(dir) = env.docker_config_dir() {
        // The `default` context is the same as no context.
        let context = env.get("DOCKER_CONTEXT");
        if let Some(name) = context.filter(|name| *name != "default") {
            return one(&format!("DOCKER_CONTEXT={name}"), name, docker_context::address(&dir, name));
        }
        if let Some(name) = docker_context::current(&dir).filter(|_| context.is_none()) {
            let read = docker_context::address(&dir, &name);
            return one(&format!("Docker's current context '{name}'"), &name, read);
        }
    }
    if let (Some(text), None) = (podman_host, choice.product) {
        return podman(text);
    }
    let runtime = env.runtime_dir();
    let mut paths = vec![PathBuf::from("/var/run/docker.sock")];
    paths.extend(runtime.iter().map(|dir| dir.join("docker.sock")));
    paths.push(PathBuf::from("/run/podman/podman.sock"));
    paths.extend(runtime.iter().map(|dir| dir.join("podman/podman.sock")));
    paths.extend(env.podman_machine_sockets());
    (None, paths.into_iter().map(|path| Ok(Address::Unix(path))).collect())
}

/// Connects to the first container engine that responds. Needs a tokio runtime.
pub async fn find(choice: &EngineChoice, env: &Environment) -> Result<Client, NotFound> {
    let (by, addresses) = candidates(choice, env);
    let mut tried = Vec::new();
    for candidate in addresses {
        let address = match candidate {
            Ok(address) => address,
            Err(failed) => {
                tried.push(failed);
                continue;
            }
        };
        match Client::connect(&address, Timeouts { connect: CONNECT_TIMEOUT, ..Timeouts::default() }).await {
            Ok(client) => {
                let product = client.product();
                match choice.product {
                    Some(other) if other != product => tried.push(FailedCandidate {
                        address: address.to_string(),
                        why: format!("found {product}, expected {other}"),
                        advice: None,
                    }),
                    _ => return Ok(client.with_timeouts(Timeouts::default())),
                }
            }
            Err(error) => tried.push(describe_failure(&address, &error)),
        }
    }
    Err(NotFound { by, tried })
}

fn describe_failure(address: &Address, error: &ClientError) -> FailedCandidate {
    let tried = |why: String, advice: Option<&str>| FailedCandidate {
        address: address.to_string(),
        why,
        advice: advice.map(str::to_owned),
    };
    let podman = matches!(address, Address::Unix(path) if path.ends_with("podman.sock"));
    let rootless = matches!(address, Address::Unix(path) if path.starts_with("/run/user"));
    let is_machine = |path: &str| {
        path.contains("/podman/machine/") || path.contains("/podman/") && path.ends_with("-api.sock")
    };
    let start = match (address, podman, rootless) {
        (Address::Unix(path), ..) if is_machine(&path.to_string_lossy()) => "podman machine start",
        (Address::Unix(_), true, true) => "systemctl --user start podman.socket",
        (Address::Unix(_), true, false) => "sudo systemctl start podman.socket",
        (Address::Unix(_), false, true) => "systemctl --user start docker",
        (Address::Unix(_), false, false) => "sudo systemctl start docker",
        (Address::Ssh(_), ..) => "check that `ssh HOST docker version` works without a password",
        _ => "contact the engine's administrator, or choose another engine with --host",
    };
    match error {
        ClientError::Unreachable { cause, .. } => {
            let why = crate::base::net::tls::describe_io_error(cause, super::client::ENGINE_TLS);
            let advice = match cause.kind() {
                std::io::ErrorKind::PermissionDenied if podman => {
                    "systemctl --user start podman.socket (the user's own Podman), or run mcpp as root"
                }
                std::io::ErrorKind::PermissionDenied => "sudo usermod -aG docker $USER, then log in again",
                _ => start,
            };
            tried(why, Some(advice))
        }
        ClientError::Timeout { after, .. } => {
            let why = format!("connected, but no response within {} s", after.as_secs());
            tried(why, Some("check the engine's log and load, and restart it if it hangs"))
        }
        ClientError::InvalidResponse { why, .. } => tried(format!("not a container engine: {why}"), None),
        ClientError::Disconnected { .. } => tried("connection closed unexpectedly".to_owned(), Some(start)),
        ClientError::Certificates { why, .. } => tried(why.clone(), None),
        ClientError::Version { theirs, oldest, .. } => {
            tried(format!("supports API {theirs}, but mcpp needs {oldest} or later"), None)
        }
        other => tried(other.to_string(), None),
    }
}

#[cfg(test)]
mod tests;
