//! Supplies the evaluation with the polls of one container engine, and restarts containers between them. Each
//! poll also starts the [keepers](super::keeper) of groups.
//!
//! Polling is independent of evaluation, so a hanging engine delays no alert.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;
use std::rc::Rc;

use futures_util::StreamExt as _;
use futures_util::future::join_all;
use futures_util::stream::FuturesUnordered;
use tokio::sync::Notify;
use tokio::time::Instant;

use super::keeper::{Keeper, PollContext, watched_groups};
use super::{MonitorEvent, MonitorReporter};
use crate::watch::alerts::config::AlertsConfig;
use crate::watch::alerts::evaluator::Restart;
use crate::watch::health::EnginePoll;
use crate::watch::polls::{EngineWatch, ProbeSettings, WatchSettings};
use mcpp::base::event::unix_now;
use mcpp::containers::Deployment;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::select::{ResolvedSelection, Selection};

/// The poller of one container engine.
pub(super) struct Poller {
    /// The latest poll whose measurements are complete.
    pub latest: RefCell<EnginePoll>,
    /// The latest results of the groups' triggers in PromQL.
    pub scale_queries: RefCell<BTreeMap<String, bool>>,
    engine: EngineChoice,
    /// See [`EnginePoll::host`].
    host: String,
    watch: EngineWatch,
    restarts: RefCell<Vec<Restart>>,
    wake: Notify,
}

impl Poller {
    /// Starts watching the containers that the rules cover, among the `selections` of the engine's sources.
    pub fn start(
        (engine, selections): (EngineChoice, Vec<ResolvedSelection>),
        host: String,
        config: &AlertsConfig,
    ) -> Poller {
        let named = Selection { targets: config.deployments.clone(), ..Selection::default() };
        let named = (!named.is_empty()).then(|| named.to_matcher());
        let selects = move |one: &Deployment| {
            named.iter().all(|named| named.matches(one))
                && selections.iter().any(|selection| selection.matches(one))
        };
        let (refresh, mut probes) = (config.poll_interval.unwrap_or(config.step), ProbeSettings::default());
        probes.interval = probes.interval.min(refresh * 3 / 2);
        let (limits, probes) =
            (config.health_settings().limits, config.probes().map(|mode| ProbeSettings { mode, ..probes }));
        let watch = EngineWatch::start(
            engine.clone(),
            WatchSettings { limits, probes, ..WatchSettings::new(refresh, selects) },
        );
        let (restarts, wake, scale_queries) = Default::default();
        let latest = RefCell::new(EnginePoll { host: host.clone(), ..watch.to_poll() });
        Poller { latest, scale_queries, engine, host, watch, restarts, wake }
    }

    /// See [`EngineWatch::set_serving`].
    pub fn set_serving(&self, containers: BTreeSet<String>) {
        self.watch.set_serving(containers);
    }

    /// Queues a restart.
    pub fn request_restart(&self, restart: Restart) {
        self.restarts.borrow_mut().push(restart);
        self.wake.notify_one();
    }

    pub async fn run(&self, report: MonitorReporter, is_dry_run: bool) -> Infallible {
        let (mut after, mut working) = (None, FuturesUnordered::new());
        // A keeper is `None` while it works.
        let mut keepers: BTreeMap<String, Option<Keeper>> = BTreeMap::new();
        loop {
            tokio::select! {
                began = self.watch.wait_for_poll(after) => {
                    after = began;
                    let poll = EnginePoll { host: self.host.clone(), ..self.watch.to_poll() };
                    self.latest.replace(poll.clone());
                    let Some(client) = self.watch.state().client().filter(|_| poll.has_succeeded()) else { continue };
                    let (groups, queries) = (watched_groups(&poll), self.scale_queries.borrow().clone());
                    let (engine, report) = (self.engine.clone(), report.clone());
                    let context = Rc::new(PollContext { engine, client, poll, queries, report, is_dry_run });
                    keepers.retain(|name, keeper| groups.contains(name) || keeper.is_none());
                    for name in groups {
                        let (context, entry) = (context.clone(), keepers.entry(name.clone()));
                        let Some(mut keeper) = entry.or_insert_with(|| Some(Keeper::default())).take() else { continue };
                        working.push(async move {
                            keeper.step(&name, &context).await;
                            (name, keeper)
                        });
                    }
                }
                Some((name, keeper)) = working.next() => drop(keepers.insert(name, Some(keeper))),
                () = self.wake.notified() => {
                    join_all(self.restarts.take().iter().map(|restart| self.restart(restart, &report))).await;
                    // A poll during a restart shows a stop by request, or the failure once more.
                    after = Some(Instant::now());
                }
            }
        }
    }

    async fn restart(&self, Restart { status, summary, .. }: &Restart, report: &MonitorReporter) {
        let client = self.watch.state().client();
        let Some(client) = client.filter(|_| self.watch.state().error.is_none()) else { return };
        let (event, text) = match self.watch.restart_if_unchanged(&client, status).await {
            Ok(true) => ("restarted", summary.clone()),
            Ok(false) => ("restart_skipped", summary.clone()),
            Err(error) => ("restart_failed", format!("{summary}: {error}")),
        };
        report(MonitorEvent::Restart {
            at: unix_now(),
            event,
            deployment: &status.deployment.name,
            text: &text,
        });
    }
}
