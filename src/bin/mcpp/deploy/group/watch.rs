//! Checks a group after its traffic has moved to a new version, and returns to the previous one if that fails.
//!
//! It holds no lock meanwhile, so a rollback stays possible. [`GroupState::watched_until`] keeps the old replicas.

use std::time::Duration;

use futures_util::future::try_join_all;
use tokio::time::Instant;
use url::Url;

use super::rollout::MIN_JOIN_TIME;
use super::{OnLoss, Rollout, RolloutOptions};
use crate::deploy::container_health::{describe_exit, describe_failed_check};
use crate::deploy::readiness::wait_until_ready;
use crate::deploy::{DeployError, Deployer};
use mcpp::base::config::Interval;
use mcpp::base::self_container;
use mcpp::containers::group::{GroupState, Role, balancer_name};
use mcpp::containers::probe::{ProbeError, Prober};
use mcpp::containers::{ClientError, Deployment};
use mcpp::mcp::client::McpError;
use mcpp::mcp::client::ProbeMode;

const POLL_INTERVAL: Duration = Duration::from_millis(250);

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

impl Deployer {
    /// Checks the published port after a deployment, and watches its new live replicas. A signal only ends that.
    pub async fn confirm(&self, rollout: &Rollout, options: RolloutOptions) -> Result<(), DeployError> {
        let checked = async {
            let began = Instant::now();
            self.check_published_port(&rollout.name).await?;
            if rollout.watch.is_zero() {
                Ok(())
            } else {
                self.watch_replicas(rollout, began, options.timeout).await
            }
        };
        match self.interruptible(checked).await {
            Ok(()) if rollout.watch.is_zero() => Ok(()),
            Ok(()) => {
                let end = |state: &mut GroupState| {
                    state.watched_until = state.watched_until.filter(|_| state.live != rollout.after.live);
                };
                self.amend(&rollout.name, end).await
            }
            Err(DeployError::Interrupted) => {
                self.reporter.notice("the new version is live, but was not watched to the end");
                Ok(())
            }
            Err(error) => {
                if let Err(other) = self.retreat(rollout, options).await {
                    self.reporter.notice(&format!("cannot return to the previous version: {other}"));
                }
                Err(error)
            }
        }
    }

    /// Lists the tools as a client would, through the balancer's published port.
    async fn check_published_port(&self, group: &str) -> Result<(), DeployError> {
        let (name, began) = (balancer_name(group), Instant::now());
        let balancer = Deployment { addresses: Vec::new(), ..self.find_container(&name).await? };
        if balancer.details.as_ref().is_some_and(|details| !details.publishes_ports) {
            return Ok(());
        }
        let prober = Prober::for_engine(&self.client, PROBE_TIMEOUT)
            .map(|prober| prober.with_mode(ProbeMode::Handshake))
            .map_err(|error| DeployError::Failed(error.to_string()))?;
        let has_route = self.client.address().is_local() && !self_container::has_engine_mark();
        loop {
            let error = match prober.list_tools(&balancer, None).await {
                Ok((url, listing)) => {
                    // The probe tries several `Host` headers, and a client only its own.
                    let port = Url::parse(&url).ok().and_then(|url| url.port()).unwrap_or(80);
                    let host = format!("localhost:{port}");
                    if let Some(refusal) = prober.refusal_of_host(&listing.endpoint, &host).await {
                        self.reporter.notice(&format!(
                            "the server refuses clients that call it {host}: {refusal}; add that to its allowed hosts"
                        ));
                    }
                    return Ok(());
                }
                Err(error) => error,
            };
            let is_unreachable = match &error {
                _ if error.needs_credentials() && !error.refuses_host() => return Ok(()),
                ProbeError::AllFailed(tried) => {
                    !has_route && tried.iter().all(|one| matches!(one.error, McpError::Unreachable(_)))
                }
                _ => !has_route,
            };
            if is_unreachable {
                self.reporter.notice(&format!(
                    "the port of {name} is not checked, because it is not reachable from here"
                ));
                return Ok(());
            }
            if began.elapsed() >= MIN_JOIN_TIME {
                return Err(DeployError::Failed(format!(
                    "clients do not get through the port of {name}: {}; check --host, --port and the hosts that the \
                     server accepts",
                    error.worst()
                )));
            }
            self.pause(POLL_INTERVAL).await?;
        }
    }

    /// Fails if a live replica exits or turns unhealthy before the watch ends, or does not answer then.
    async fn watch_replicas(
        &self,
        rollout: &Rollout,
        began: Instant,
        timeout: Duration,
    ) -> Result<(), DeployError> {
        self.reporter.notice(&format!("watching the new version for {}", Interval(rollout.watch)));
        let watches = rollout.after.with_role(Role::Live).map(async |member| {
            loop {
                let container = match self.client.inspect(&member.name).await {
                    Err(ClientError::NotFound { .. }) => {
                        return Err(DeployError::Failed(format!(
                            "{} was removed after it was ready",
                            member.name
                        )));
                    }
                    other => other?,
                };
                if let Some(how) = describe_exit(&container, 0) {
                    return Err(self
                        .with_log(&container.id, format!("{} {how} after it was ready", member.name))
                        .await);
                }
                if let Some(how) = describe_failed_check(&container).filter(|_| rollout.checks_health) {
                    return Err(self.with_log(&container.id, format!("{} {how}", member.name)).await);
                }
                if began.elapsed() >= rollout.watch {
                    let spec = rollout.to_checked(&member.name);
                    let container = self.find_container(&container.id).await?;
                    return wait_until_ready(&self.client, &spec, Some(&container), timeout).await;
                }
                self.pause(POLL_INTERVAL).await?;
            }
        });
        let Err(error) = try_join_all(watches).await else { return Ok(()) };
        // Another command may have replaced the version, and removed its replicas.
        let is_replaced = self.existing_group(&rollout.name).await?.status.state.live != rollout.after.live;
        if is_replaced { Ok(()) } else { Err(error) }
    }

    /// Returns to the version that was live before a rollout, as if that had not happened.
    async fn retreat(&self, failed: &Rollout, options: RolloutOptions) -> Result<(), DeployError> {
        let before = failed.group.as_ref().map(|group| group.status.state.clone()).unwrap_or_default();
        let Some(revision) = failed.after.previous.filter(|_| failed.after.live != before.live) else {
            return Ok(());
        };
        let Some((group, lock @ Some(_))) = self.open_group(&failed.name).await? else { return Ok(()) };
        if group.status.state.live != failed.after.live {
            return Ok(());
        }
        self.reporter.notice(&format!("returning to revision {revision}"));
        let mut rollout = Rollout::of(&group);
        let GroupState { policy, instances, previous, is_exclusive, .. } = before;
        rollout.after.is_exclusive |= is_exclusive;
        (rollout.after.policy, rollout.after.instances) = (policy, instances);
        self.plan_switch(&mut rollout, &group, revision, OnLoss::StopFirst).await?;
        rollout.changes.notes.iter().for_each(|note| self.reporter.notice(note));
        rollout.after.previous = previous.filter(|previous| group.source_of(*previous).is_some());
        let no_calls = async |_: &str, _| Ok(Default::default());
        let options = RolloutOptions { drain: Some(Duration::ZERO), ..options };
        self.roll_out(&rollout, lock, options, no_calls).await.map(drop)
    }
}
