//! Flags for selecting and connecting to a container engine or a Kubernetes cluster.

use std::path::PathBuf;

use clap::{Args, ValueEnum};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use mcpp::base::net::tasks;
use mcpp::containers::discovery::{self, ClusterChoice, EngineChoice, Environment, PodExclusions};
use mcpp::containers::{Client, EngineProduct, SharedBackend, backend};

use super::{CommandError, CommandResult, DONE, INTERRUPTED, fail, signals, usage};

/// Flags of the commands that change a container engine.
#[derive(Clone, Debug, Default, Args)]
pub struct EngineFlags {
    /// Container engine address: unix:///path, tcp://host:port, https://host:port or ssh://user@host. Default: DOCKER_HOST, the Docker
    /// context, CONTAINER_HOST, then the usual Docker and Podman sockets.
    #[arg(long, value_name = "ADDRESS")]
    pub host: Option<String>,
    /// Use only this kind of container engine.
    #[arg(long, value_enum)]
    pub backend: Option<EngineBackend>,
}

/// A kind of container engine.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum EngineBackend {
    /// Docker.
    Docker,
    /// Podman.
    Podman,
    /// Not supported; reports an error.
    #[value(hide = true)]
    Kubernetes,
}

impl EngineFlags {
    /// Converts the flags to a container engine choice.
    pub fn to_choice(&self) -> Result<EngineChoice, CommandError> {
        let product = match self.backend {
            None => None,
            Some(EngineBackend::Docker) => Some(EngineProduct::Docker),
            Some(EngineBackend::Podman) => Some(EngineProduct::Podman),
            Some(EngineBackend::Kubernetes) => {
                return Err(usage(
                    "--backend kubernetes: mcpp only reads a cluster; change it with kubectl, for which \
                     `mcpp deploy --render kubernetes` prints a manifest",
                ));
            }
        };
        Ok(EngineChoice { host: self.host.clone(), product, ..EngineChoice::default() })
    }

    /// Connects to the container engine.
    pub async fn connect(&self) -> Result<Client, CommandError> {
        let choice = self.to_choice()?;
        discovery::find(&choice, &Environment::current()).await.map_err(fail)
    }
}

/// Flags of the commands that observe one container engine or cluster.
#[derive(Clone, Debug, Default, Args)]
pub struct BackendFlags {
    /// Container engine address: unix:///path, tcp://host:port, https://host:port or ssh://user@host. Default: DOCKER_HOST, the Docker
    /// context, CONTAINER_HOST, then the usual Docker and Podman sockets.
    #[arg(long, value_name = "ADDRESS")]
    pub host: Option<String>,
    /// The kind of backend, and the cluster.
    #[command(flatten)]
    pub kind: BackendKindFlags,
}

impl BackendFlags {
    /// Converts the flags to a choice of engine or cluster.
    pub fn to_choice(&self) -> Result<EngineChoice, CommandError> {
        self.kind.to_choice(self.host.clone())
    }

    /// Connects to the container engine or the cluster.
    pub async fn connect(&self) -> Result<SharedBackend, CommandError> {
        backend::connect(&self.to_choice()?).await.map_err(fail)
    }
}

/// A kind of backend.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum BackendKind {
    /// Docker.
    Docker,
    /// Podman.
    Podman,
    /// A Kubernetes cluster.
    Kubernetes,
}

/// The flags beside `--host`. Each flag about a cluster implies `--backend kubernetes`.
#[derive(Clone, Debug, Default, Args)]
pub struct BackendKindFlags {
    /// Use only this kind of backend. Kubernetes is never chosen by itself.
    #[arg(long, value_enum)]
    pub backend: Option<BackendKind>,
    /// Read this Kubernetes namespace; repeatable. Default with --backend kubernetes: all, or without that permission
    /// the context's and mcp-servers.
    #[arg(long, value_name = "NAME")]
    pub namespace: Vec<String>,
    /// Read the cluster of this context of the kubeconfig, instead of the current one.
    #[arg(long, visible_alias = "context", value_name = "NAME")]
    pub kube_context: Option<String>,
    /// Use this kubeconfig file. Default: KUBECONFIG, ~/.kube/config, then the pod's service account.
    #[arg(long, value_name = "FILE")]
    pub kubeconfig: Option<PathBuf>,
    /// Take the container of this name in each pod as the server, and read only its log.
    #[arg(long, value_name = "NAME")]
    pub container: Option<String>,
    /// Omit this Kubernetes namespace; accepts globs, repeatable.
    #[arg(long, value_name = "NAME")]
    pub exclude_namespace: Vec<String>,
    /// Omit the containers of this name, also within pods; accepts globs, repeatable.
    #[arg(long, value_name = "NAME")]
    pub exclude_container: Vec<String>,
    /// Follow at most N logs of pods, and read further ones every few seconds. Default: 50.
    #[arg(long, value_name = "N")]
    pub max_streams: Option<u32>,
}

impl BackendKindFlags {
    fn to_cluster(&self) -> ClusterChoice {
        ClusterChoice {
            kubeconfig: self
                .kubeconfig
                .as_ref()
                .map(|path| std::path::absolute(path).unwrap_or(path.clone())),
            context: self.kube_context.clone(),
            namespaces: self.namespace.clone(),
            container: self.container.clone(),
            exclusions: PodExclusions {
                namespaces: self.exclude_namespace.clone(),
                containers: self.exclude_container.clone(),
            },
            node: None,
            only_pods: false,
            max_streams: self.max_streams,
        }
    }

    /// Whether the flags choose a Kubernetes cluster.
    pub fn is_cluster(&self) -> bool {
        self.backend.map_or_else(|| self.has_cluster_flag(), |kind| kind == BackendKind::Kubernetes)
    }

    fn has_cluster_flag(&self) -> bool {
        let mut cluster = self.to_cluster();
        cluster.exclusions.containers.clear();
        cluster != ClusterChoice::default()
    }

    /// The choice of the cluster, or of the engine at `host`.
    pub fn to_choice(&self, host: Option<String>) -> Result<EngineChoice, CommandError> {
        let product = match self.backend {
            _ if self.is_cluster() && host.is_some() => {
                return Err(usage(
                    "--host names a container engine; for Kubernetes, name the cluster with --kube-context",
                ));
            }
            _ if self.is_cluster() => return Ok(EngineChoice::for_cluster(self.to_cluster())),
            _ if self.has_cluster_flag() => {
                return Err(usage(
                    "--namespace, --kube-context, --kubeconfig, --container, --exclude-namespace and --max-streams need --backend kubernetes",
                ));
            }
            Some(BackendKind::Podman) => Some(EngineProduct::Podman),
            kind => kind.map(|_| EngineProduct::Docker),
        };
        Ok(EngineChoice {
            host,
            product,
            excluded: self.exclude_container.clone(),
            ..EngineChoice::default()
        })
    }
}

/// Runs a command until it finishes or Ctrl-C is pressed, and returns its exit code.
pub(super) fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    let runtime = runtime()?;
    let (stop, mut stopped) = watch::channel(false);
    let caught = signals::listen(stop, INTERRUPTED)?;
    tasks::block_on(&runtime, async {
        tokio::select! {
            ended = command => ended,
            // An error means that the listener was dropped, which happens only at process exit.
            _ = stopped.wait_for(|stop| *stop) => Ok(if caught.interrupted() { INTERRUPTED } else { DONE }),
        }
    })
}

/// Builds a runtime for container engine requests.
pub(super) fn runtime() -> Result<Runtime, CommandError> {
    let built = mcpp::base::net::local_runtime();
    built.map_err(|cause| fail(format!("cannot start: {cause}")))
}
