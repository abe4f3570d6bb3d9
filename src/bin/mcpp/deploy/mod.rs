//! Deploys, backs up and restores MCP servers. It uses only the library.
//!
//! Four rules hold for everything here:
//!
//! 1. **Only what was named exactly is stopped, replaced or removed.** A command that reads undoes nothing, and no volume
//!    or directory that a server may have written to is deleted.
//! 2. **A backup is consistent, or it says that it is not.**
//! 3. **A restore brings back all that it can**, to the places that it had, and changes no other container's data unasked.
//! 4. **An update is a copy of the running container with the named changes.** It is refused if that would lose a setting or
//!    data, and has succeeded only when clients get the new version at the old address.
//!
//! The parts:
//!
//! * Deciding changes nothing. [`new_deployment`] and [`restore`] turn a request and the [`engine_state`] into a
//!   [`plan::Plan`], which a dry run prints.
//! * The [`executor`] applies a plan in one [`transaction`]: after a failure, a signal or a kill, its steps are undone.
//! * A [`group`] has replicas behind a balancer, and plans of its own. [`render`] writes files for other programs instead.
//! * [`lifecycle`] stops and starts existing containers.
//! * A restore keeps the data that it replaces: a directory under another name, and a volume in a verified copy.

mod api_changes;
pub mod archive;
pub mod backup;
mod config_schema;
pub mod configuration;
mod container_health;
pub mod engine_state;
pub mod env_file;
pub mod executor;
pub mod group;
pub mod group_lock;
mod holdings;
pub mod host;
pub mod image;
mod journal;
pub mod lifecycle;
pub mod limits;
pub mod manifest;
mod mount_data;
pub mod new_deployment;
pub mod plan;
pub mod previous_version;
pub mod readiness;
pub mod render;
pub mod restore;
pub mod secrets;
mod sparse;
pub mod spec;
mod subnets;
pub mod template;
pub mod transaction;
mod volume_copy;

use std::io;
use std::path::Path;
use std::sync::Arc;

use futures_util::FutureExt as _;
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use mcpp::base::net::tasks;
use mcpp::containers::{Client, ClientError, Deployment};

/// Why a command did not finish.
#[derive(Clone, Debug, thiserror::Error)]
pub enum DeployError {
    /// The request cannot be carried out, for each of these reasons. Nothing was changed.
    #[error("{}", .0.join("; "))]
    Refused(Vec<String>),
    /// A step failed.
    #[error("{0}")]
    Failed(String),
    /// A server exited or did not answer.
    #[error("{why}")]
    NotReady {
        /// The server, what happened, and the remedy.
        why: String,
        /// Its last log lines.
        log: Vec<String>,
    },
    /// Another command has this group's lock.
    #[error("another command is changing the group {0}; wait until it has ended")]
    Busy(String),
    /// A signal arrived.
    #[error("interrupted")]
    Interrupted,
}

impl DeployError {
    fn refused(reason: impl Into<String>) -> DeployError {
        DeployError::Refused(vec![reason.into()])
    }

    /// A failed request. `action` completes "cannot …".
    fn from_engine(action: &str, error: &ClientError) -> DeployError {
        let cause = error.message().map_or_else(|| error.to_string(), str::to_owned);
        DeployError::Failed(format!("cannot {action}: {cause}"))
    }

    /// A failed file operation. `verb` completes "cannot … PATH".
    fn from_file(verb: &str, path: &Path, cause: &io::Error) -> DeployError {
        let remedy = match cause.kind() {
            io::ErrorKind::StorageFull | io::ErrorKind::QuotaExceeded => {
                "; free some space, or choose another disk"
            }
            _ => "",
        };
        DeployError::Failed(format!("cannot {verb} {}: {cause}{remedy}", path.display()))
    }
}

impl From<ClientError> for DeployError {
    fn from(error: ClientError) -> DeployError {
        DeployError::Failed(error.to_string())
    }
}

/// Receives what a command has to tell while it works. Texts may contain secrets; see [`secrets::mask`].
pub trait Reporter: Send + Sync {
    /// A step begins, or something needs the user's attention.
    fn notice(&self, text: &str);
    /// The current step has transferred `done` bytes. `total` is 0 if it is unknown.
    fn progress(&self, done: u64, total: u64);
}

/// What a command is for, which limits what it may undo of a killed one. Its JSON form is part of the journal.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Intent {
    /// It only reads deployments.
    Read,
    /// It deploys under this name, or else this template.
    Deploy(String),
    /// It restores a backup.
    Restore,
    /// It changes deployments in another way.
    #[default]
    Change,
}

/// The container engine, its machine, and the user of a command.
#[derive(Clone)]
pub struct Deployer {
    /// The container engine.
    pub client: Client,
    /// Its machine.
    pub host: host::Host,
    /// Receives notices and progress.
    pub reporter: Arc<dyn Reporter>,
    /// Becomes `true` when the command has to end.
    pub stop: watch::Receiver<bool>,
    /// Whether it works for a monitor. It then yields to other commands, and keeps no journal: a group's state reveals
    /// the leftovers of a kill.
    pub is_unattended: bool,
    /// What its command is for.
    pub intent: Intent,
}

impl Deployer {
    /// A deployer for work on existing groups, which needs no file of the host, and ignores signals.
    pub fn for_groups(client: Client, reporter: Arc<dyn Reporter>, is_unattended: bool) -> Deployer {
        let stop = watch::channel(false).1;
        Deployer {
            client,
            host: host::Host::default(),
            reporter,
            stop,
            is_unattended,
            intent: Intent::Change,
        }
    }

    /// A failure that a container's last log lines may explain.
    async fn with_log(&self, container: &str, why: String) -> DeployError {
        DeployError::NotReady { why, log: self.client.last_lines(container, readiness::LOG_LINES).await }
    }

    /// Describes the container with this name or id. Only the engine's list has the published ports that a probe needs.
    async fn find_container(&self, name: &str) -> Result<Deployment, DeployError> {
        let listed =
            self.client.containers(false).await?.into_iter().find(|one| one.name == name || one.id == name);
        let mut container =
            listed.ok_or_else(|| DeployError::Failed(format!("{name} was removed meanwhile")))?;
        self.client.inspect_into(&mut container, false).await?;
        Ok(container)
    }

    /// Cancels `work` at a signal. Requests that create something must not be cancelled, since their result would be
    /// unknown.
    async fn interruptible<T>(
        &self,
        work: impl Future<Output = Result<T, DeployError>>,
    ) -> Result<T, DeployError> {
        let mut stop = self.stop.clone();
        tokio::select! {
            biased;
            Ok(_) = stop.wait_for(|stop| *stop) => Err(DeployError::Interrupted),
            done = work => done,
        }
    }

    /// Runs `work` with a deployer that also stops when `event` happens. `work` can then undo its changes.
    pub async fn until<T>(
        &self,
        event: impl Future<Output = ()>,
        work: impl AsyncFnOnce(&Deployer) -> T,
    ) -> T {
        let (sender, stop) = watch::channel(false);
        let interrupt = async {
            drop(self.interruptible(event.map(Ok)).await);
            sender.send_replace(true);
            std::future::pending().await
        };
        let deployer = Deployer { stop, ..self.clone() };
        tokio::select! {
            biased;
            never = interrupt => never,
            done = work(&deployer) => done,
        }
    }

    async fn pause(&self, time: std::time::Duration) -> Result<(), DeployError> {
        self.interruptible(tokio::time::sleep(time).map(Ok)).await
    }

    /// The same deployer, for work that no signal may interrupt.
    fn steady(&self) -> Deployer {
        Deployer { stop: watch::channel(false).1, ..self.clone() }
    }

    fn check_interrupted(&self) -> Result<(), DeployError> {
        if *self.stop.borrow() { Err(DeployError::Interrupted) } else { Ok(()) }
    }

    /// Runs work on an archive in a thread. It reports its position, which fails after a signal.
    fn in_thread<T: Send + 'static>(
        &self,
        total: u64,
        work: impl FnOnce(archive::Progress<'_>) -> T + Send + 'static,
    ) -> impl Future<Output = T> {
        let deployer = self.clone();
        let thread = tasks::spawn_blocking(move || {
            work(&|done| {
                deployer.reporter.progress(done, total);
                deployer.check_interrupted().map_err(io::Error::other)
            })
        });
        async { thread.await.unwrap_or_else(|error| std::panic::resume_unwind(error.into_panic())) }
    }
}

/// Eight random hex digits, which make a name unique.
fn random_suffix() -> String {
    use std::hash::BuildHasher as _;
    format!("{:08x}", std::hash::RandomState::new().hash_one(std::process::id()) as u32)
}
