//! Keeps up the groups whose balancers a monitor watches, after each poll.
//!
//! * Each group has its own task, so a replica that starts slowly delays neither the polls nor another group.
//! * A canary that turns out worse interrupts the start of a replica, because that can hold the group's lock for minutes.
//! * A group whose containers are all stopped is left alone.
//! * Changes use the same rollouts as the commands, with the verdicts of `bin/mcpp/watch/health/canary.rs` and `bin/mcpp/watch/health/scaling.rs`.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use tokio::time::Instant;

use super::{MonitorEvent, MonitorReporter};
use crate::deploy::group::{Group, Upkeep, find_balancer, has_running_replica};
use crate::deploy::{DeployError, Deployer, Reporter, secrets};
use crate::watch::health::EnginePoll;
use crate::watch::health::scaling::{Autoscaler, Load};
use crate::watch::monitor::group_calls::CanaryWatch;
use mcpp::base::event::{Nanos, SECOND, nanos, unix_now};
use mcpp::base::sorting::IntoMap as _;
use mcpp::containers::Client;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::group::managed_groups;
use mcpp::containers::liveness::ProbeFault;
use mcpp::containers::status_collector::DeploymentStatus;

/// The pause after chores that remain undone. It doubles up to [`MAX_BACKOFF`].
const FIRST_BACKOFF: Duration = Duration::from_secs(10);
const MAX_BACKOFF: Duration = Duration::from_secs(300);

/// How often a canary is judged during other chores.
const CANARY_INTERVAL: Duration = Duration::from_secs(5);

/// The time in which a call line reaches the log.
const LOG_DELAY: Nanos = SECOND;

/// The surroundings of one poll.
pub(super) struct PollContext {
    pub engine: EngineChoice,
    pub client: Client,
    pub poll: EnginePoll,
    /// The results of the triggers in PromQL, by group.
    pub queries: BTreeMap<String, bool>,
    pub report: MonitorReporter,
    pub is_dry_run: bool,
}

/// The memory about one group.
#[derive(Default)]
pub(super) struct Keeper {
    autoscaler: Autoscaler,
    canary: CanaryWatch,
    backoff: Option<Backoff>,
    /// The latest report that would otherwise repeat at every poll.
    reported: String,
}

/// The latest attempt. The same chores are tried again only after a pause.
struct Backoff {
    chores: Vec<String>,
    ended: Instant,
    pause: Duration,
}

/// The groups to keep up.
pub(super) fn watched_groups(poll: &EnginePoll) -> BTreeSet<String> {
    managed_groups(poll.statuses.iter().map(|one| &one.deployment).filter(|one| one.is_balancer()))
}

struct Timeline {
    group: String,
    report: MonitorReporter,
}

impl Timeline {
    fn add(&self, event: &'static str, text: &str) {
        (self.report)(MonitorEvent::Group {
            at: unix_now(),
            event,
            group: &self.group,
            text: &secrets::mask(text),
        });
    }
}

impl Reporter for Timeline {
    fn notice(&self, text: &str) {
        self.add("upkeep", text);
    }

    fn progress(&self, _: u64, _: u64) {}
}

impl Keeper {
    /// Makes the changes that the group needs after this poll.
    pub async fn step(&mut self, name: &str, context: &PollContext) {
        let timeline = Arc::new(Timeline { group: name.to_owned(), report: context.report.clone() });
        let deployer = Deployer::for_groups(context.client.clone(), timeline.clone(), true);
        let (event, text) = match self.keep_up(name, &deployer, context).await {
            Ok(chores) => ("would_change", chores.join("; ")),
            Err(DeployError::Busy(_) | DeployError::Interrupted) => return self.backoff = None,
            Err(error) => ("upkeep_failed", error.to_string()),
        };
        if !text.is_empty() && text != self.reported {
            timeline.add(event, &text);
        }
        self.reported = text;
    }

    /// Returns the chores that a dry run leaves undone.
    async fn keep_up(
        &mut self,
        name: &str,
        deployer: &Deployer,
        context: &PollContext,
    ) -> Result<Vec<String>, DeployError> {
        let (all, mut upkeep) = (deployer.client.containers(false).await?, Upkeep::default());
        let Some(balancer) = find_balancer(name, &all) else { return Ok(Vec::new()) };
        let polled = context.poll.statuses.iter().find(|one| one.deployment.id == balancer.id);
        let is_hung = match polled.filter(|one| one.group.is_none()).and_then(silent_for) {
            Some(time) => deployer.is_hung(name, balancer, time).await,
            None => false,
        };
        let mut on_trial = None;
        let chores = if is_hung {
            vec![format!("restarting {}", balancer.name)]
        } else if balancer.has_processes() {
            let group = match polled.and_then(|one| one.group.as_deref()) {
                Some(status) => Group::assemble(status.clone(), &all),
                None => deployer.find_group(name).await?,
            };
            let Some(group) = group else { return Ok(Vec::new()) };
            upkeep = self.assess(&group, polled, context).await;
            let chores = group.chores(&upkeep, unix_now());
            on_trial = Some(group).filter(|group| group.canary_stays(&upkeep));
            chores
        } else {
            Vec::from_iter(has_running_replica(name, &all).then(|| format!("starting {}", balancer.name)))
        };
        if context.is_dry_run || chores.is_empty() {
            self.backoff = None;
            return Ok(chores);
        }
        let pause = match self.backoff.as_ref().filter(|last| last.chores == chores) {
            Some(last) if last.ended.elapsed() < last.pause => return Ok(Vec::new()),
            Some(last) => (last.pause * 2).min(MAX_BACKOFF),
            None => FIRST_BACKOFF,
        };
        let result = if is_hung {
            deployer.restart_balancer(balancer).await
        } else {
            let verdict = self.await_worse_canary(on_trial.as_ref(), polled, context);
            deployer.until(verdict, async |deployer| deployer.keep_up(name, &upkeep).await).await
        };
        self.backoff = Some(Backoff { chores, ended: Instant::now(), pause });
        result.map(|()| Vec::new())
    }

    async fn assess(
        &mut self,
        group: &Group,
        balancer: Option<&DeploymentStatus>,
        context: &PollContext,
    ) -> Upkeep {
        let (status, now) = (&group.status, balancer.map_or_else(unix_now, |one| one.at));
        let load = Load::of(status, &context.poll.statuses, context.queries.get(&status.name).copied());
        let own = context.poll.statuses.iter().filter(|one| one.deployment.group() == Some(&status.name));
        let silent = own.filter_map(|one| {
            Some((one.deployment.slot().zip(one.deployment.revision())?, silent_for(one)?))
        });
        let instances = self.autoscaler.step(load, status.state.instances, now);
        Upkeep {
            instances,
            silent: silent.into_map(),
            worse_canary: self.worse_canary(group, now, context).await,
        }
    }

    /// The revision of a canary with traffic that is worse than the live version, and how. `now` is on the engine's clock.
    async fn worse_canary(
        &mut self,
        group: &Group,
        now: Nanos,
        context: &PollContext,
    ) -> Option<(u32, String)> {
        if group.status.state.canary_share() == 0.0 {
            return None;
        }
        let updated = self.canary.update(&context.engine, group, Some(now - LOG_DELAY)).await;
        let revision = updated
            .inspect_err(|why| tracing::warn!("cannot judge the canary of {}: {why}", group.status.name));
        revision.ok()?.zip(self.canary.trial.failure())
    }

    /// Keeps judging the group's canary, and returns once it is worse. Without a group, it never returns.
    async fn await_worse_canary(
        &mut self,
        group: Option<&Group>,
        balancer: Option<&DeploymentStatus>,
        context: &PollContext,
    ) {
        let Some(group) = group else { return std::future::pending().await };
        let (polled_at, began) = (balancer.map_or_else(unix_now, |one| one.at), Instant::now());
        loop {
            tokio::time::sleep(CANARY_INTERVAL).await;
            if self.worse_canary(group, polled_at + nanos(began.elapsed()), context).await.is_some() {
                return;
            }
        }
    }
}

/// How long a container has failed its probes. A replacement would not help one that has never passed them.
fn silent_for(status: &DeploymentStatus) -> Option<Duration> {
    if matches!(status.probe_fault, Some(ProbeFault::Doubtful | ProbeFault::Limited)) {
        return None;
    }
    Some(Duration::from_nanos((status.at - status.unresponsive_since?).max(0).unsigned_abs()))
}
