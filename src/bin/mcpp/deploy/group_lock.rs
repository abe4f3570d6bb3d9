//! The right to change a group. A process in the balancer holds it for as long as the command's connection lasts.
//!
//! A monitor's lock *yields*: a command that needs it ends that process, so no repair delays a rollback.

use std::time::Duration;

use futures_util::StreamExt as _;
use tokio::sync::watch;
use tokio::task::JoinSet;
use tokio::time::{Instant, timeout};

use super::{DeployError, Deployer};
use mcpp::containers::client::Exec;
use mcpp::containers::group::{BALANCER_DIR, balancer_name};

/// How long a command waits for another one's lock.
const PATIENCE: Duration = Duration::from_secs(10);

const POLL_INTERVAL: Duration = Duration::from_millis(500);

const ANSWER_TIMEOUT: Duration = Duration::from_secs(60);

/// Ends the holders of yielding locks. The brackets keep the pattern from matching `grep` itself.
const PREEMPT: &str =
    "for p in /proc/[0-9]*; do if grep -qs 'mcpp-[y]ields' $p/cmdline; then kill ${p#/proc/} || :; fi; done";

/// A group's lock. Dropping it releases it, and so does a kill.
pub struct GroupLock {
    group: String,
    /// Becomes `true` when the holding process has ended.
    pub(super) is_lost: watch::Receiver<bool>,
    _holder: JoinSet<()>,
}

impl GroupLock {
    fn hold(group: &str, mut exec: Exec) -> GroupLock {
        let (lost, is_lost) = watch::channel(false);
        let holder = async move {
            while let Some(Ok(_)) = exec.output.next().await {}
            lost.send_replace(true);
            drop(exec);
        };
        GroupLock { group: group.to_owned(), is_lost, _holder: JoinSet::from_iter([holder]) }
    }

    /// Fails if another command may have had the lock meanwhile.
    pub(super) fn check(&self) -> Result<(), DeployError> {
        let why = || format!("{} has stopped or restarted meanwhile; try again", balancer_name(&self.group));
        if *self.is_lost.borrow() { Err(DeployError::Failed(why())) } else { Ok(()) }
    }
}

impl Deployer {
    /// Takes a group's lock. An unattended deployer does not wait for it, and yields it.
    pub async fn lock_group(&self, group: &str) -> Result<GroupLock, DeployError> {
        let (balancer, began) = (balancer_name(group), Instant::now());
        let (file, name) = (
            format!("OPEN:{BALANCER_DIR}/lock,creat,flock-ex-nb"),
            if self.is_unattended { "-lpmcpp-yields" } else { "-lpmcpp" },
        );
        loop {
            let command = ["socat", name, "-d", "-d", "-u", "-", &file].map(str::to_owned).to_vec();
            let mut output = String::new();
            match self.client.exec(&balancer, command).await {
                Ok(mut exec) => {
                    while let Ok(Some(Ok(piece))) = timeout(ANSWER_TIMEOUT, exec.output.next()).await {
                        output += &piece.to_string();
                        if output.contains("starting data transfer loop") {
                            return Ok(GroupLock::hold(group, exec));
                        }
                    }
                }
                Err(error) => output = error.message().map_or(error.to_string(), str::to_owned),
            }
            if !output.contains(" flock(") {
                let cause = output.lines().next_back().unwrap_or("no answer");
                let needs = "it has to run, with HAProxy 2.6 or later, Lua, sh and socat";
                return Err(self
                    .with_log(&balancer, format!("cannot lock {balancer}: {cause}; {needs}"))
                    .await);
            }
            if self.is_unattended || began.elapsed() >= PATIENCE {
                return Err(DeployError::Busy(group.to_owned()));
            }
            if let Err(why) = self.client.run_script(&balancer, PREEMPT).await {
                tracing::debug!(why, "cannot end a monitor's lock");
            }
            self.pause(POLL_INTERVAL).await?;
        }
    }
}
