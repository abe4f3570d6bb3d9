//! Flags for selecting and connecting to a container engine.

use clap::{Args, ValueEnum};
use tokio::runtime::Runtime;
use tokio::sync::watch;

use crate::platform::discovery::{self, EngineChoice, Environment};
use crate::platform::{Client, EngineProduct};

use super::{CommandError, CommandResult, DONE, INTERRUPTED, fail, signals, usage};

/// Flags of every command that talks to a container engine.
#[derive(Clone, Debug, Default, Args)]
pub struct EngineFlags {
    /// Container engine address: unix:///path, tcp://host:port or https://host:port. Default: DOCKER_HOST, the Docker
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
                    "--backend kubernetes: mcpp reads Docker and Podman; for Kubernetes pipe \
                            `kubectl logs --prefix --timestamps …` into `mcpp logs -`",
                ));
            }
        };
        Ok(EngineChoice { host: self.host.clone(), product })
    }

    /// Connects to the container engine.
    pub async fn connect(&self) -> Result<Client, CommandError> {
        let choice = self.to_choice()?;
        discovery::find(&choice, &Environment::current()).await.map_err(|error| fail(&error.to_string()))
    }
}

/// Runs a command until it finishes or Ctrl-C is pressed, and returns its exit code.
pub(super) fn block_on(command: impl Future<Output = CommandResult>) -> CommandResult {
    let runtime = runtime()?;
    let (stop, mut stopped) = watch::channel(false);
    let caught = signals::listen(stop, INTERRUPTED)?;
    runtime.block_on(async {
        tokio::select! {
            ended = command => ended,
            // An error means that the listener was dropped, which happens only at process exit.
            _ = stopped.wait_for(|stop| *stop) => Ok(if caught.interrupted() { INTERRUPTED } else { DONE }),
        }
    })
}

/// Builds a runtime for container engine requests.
pub(super) fn runtime() -> Result<Runtime, CommandError> {
    let built = crate::net::local_runtime();
    built.map_err(|cause| fail(&format!("cannot start: {cause}")))
}
