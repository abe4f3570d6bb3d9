//! Polls the monitored containers of one container engine, and restarts them between polls.
//!
//! Polling is independent of evaluation, so a hanging engine delays no alert.

use std::cell::RefCell;
use std::collections::HashMap;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::join_all;
use tokio::sync::Notify;
use tokio::time::{Instant, timeout_at};

use super::log_disk;
use crate::alerts::config::AlertsConfig;
use crate::alerts::evaluator::Restart;
use crate::cli::metrics::{PROBE_INTERVAL, PROBE_TIMEOUT, containers};
use crate::cli::timeline::TimelineFormat;
use crate::event::unix_now;
use crate::health::EnginePoll;
use crate::platform::address::Address;
use crate::platform::discovery::{EngineChoice, Environment, find};
use crate::platform::health::ToolCalls;
use crate::platform::probe::Prober;
use crate::platform::select::{ResolvedSelection, Selection};
use crate::platform::status_collector::{StatusCollector, TIMEOUTS};
use crate::platform::{Client, ClientError, Deployment, EngineProduct};

/// The poller of one container engine.
pub(super) struct Poller {
    pub engine: EngineChoice,
    /// The selections of the sources that read this engine.
    pub selections: Vec<ResolvedSelection>,
    pub latest: RefCell<EnginePoll>,
    /// Recent tool calls by deployment name, an input of health.
    pub calls: RefCell<HashMap<String, ToolCalls>>,
    restarts: RefCell<Vec<Restart>>,
    wake: Notify,
    config: Arc<AlertsConfig>,
    format: TimelineFormat,
}

impl Poller {
    pub fn new(engine: &EngineChoice, config: Arc<AlertsConfig>, format: TimelineFormat) -> Poller {
        let name = engine.host.clone().or(engine.product.map(|product| product.to_string()));
        Poller {
            engine: engine.clone(),
            selections: Vec::new(),
            latest: RefCell::new(EnginePoll { engine: name.unwrap_or_default(), ..EnginePoll::default() }),
            calls: RefCell::default(),
            restarts: RefCell::default(),
            wake: Notify::new(),
            config,
            format,
        }
    }

    /// Queues a restart, which is performed before the next poll.
    pub fn request_restart(&self, restart: Restart) {
        self.restarts.borrow_mut().push(restart);
        self.wake.notify_one();
    }

    pub async fn run(&self) -> Infallible {
        loop {
            let Err(error) = self.poll_while_reachable().await;
            self.restarts.take();
            self.publish(EnginePoll { began: Some(unix_now()), error: Some(error), ..EnginePoll::default() });
            tokio::time::sleep(self.config.step).await;
        }
    }

    fn interval(&self) -> Duration {
        self.config.poll_interval.unwrap_or(self.config.step)
    }

    fn publish(&self, poll: EnginePoll) {
        self.latest.replace_with(|old| EnginePoll { engine: old.engine.clone(), ..poll });
    }

    async fn poll_while_reachable(&self) -> Result<Infallible, String> {
        let client = find(&self.engine, &Environment::current()).await.map_err(|error| error.to_string())?;
        let client = client.with_timeouts(TIMEOUTS);
        let mut collector = StatusCollector::start(&client, self.config.thresholds()).await;
        if self.config.needs_probes() {
            let prober = Prober::new(&client, PROBE_TIMEOUT).map_err(|error| error.to_string())?;
            collector = collector.with_prober(prober, PROBE_INTERVAL.min(self.interval() * 3 / 2));
        }
        loop {
            let next = Instant::now() + self.interval();
            self.publish(self.poll(&client, &mut collector).await.map_err(|error| error.to_string())?);
            while timeout_at(next, self.wake.notified()).await.is_ok() {
                join_all(
                    self.restarts.take().iter().map(|restart| self.restart(&client, &collector, restart)),
                )
                .await;
            }
        }
    }

    async fn poll(
        &self,
        client: &Client,
        collector: &mut StatusCollector,
    ) -> Result<EnginePoll, ClientError> {
        let began = Some(unix_now());
        let targets = &self.config.deployments;
        let named = Selection { targets: targets.clone(), ..Selection::default() }.to_matcher();
        let mut chosen = client.containers(false).await?;
        chosen.retain(|one| targets.is_empty() || named.matches(one));
        chosen.retain(|one| self.selections.iter().any(|selection| selection.matches(one)));
        let by_id = |one: &Deployment| Some((one.id.clone(), *self.calls.borrow().get(&one.name)?));
        let calls = chosen.iter().filter_map(by_id).collect();
        let statuses = collector.collect(chosen, false, async { Some(calls) }).await;
        let metrics = containers::snapshot(&statuses, collector.machine());
        let omits_stops = client.product() == EngineProduct::Podman;
        let mut poll = EnginePoll { began, omits_stops, statuses, metrics, ..EnginePoll::default() };
        if matches!(client.address(), Address::Unix(_)) {
            log_disk::measure(&mut poll);
        }
        Ok(poll)
    }

    /// Restarts a container, unless it was started or stopped after its poll.
    async fn restart(
        &self,
        client: &Client,
        collector: &StatusCollector,
        Restart { status, summary, .. }: &Restart,
    ) {
        let polled = &status.deployment;
        let run = |one: &Deployment| (one.state.clone(), one.details.as_ref().map(|details| details.started));
        let attempt = async {
            if collector.is_stop_requested(&polled.id).await
                || run(&client.inspect(&polled.id).await?) != run(polled)
            {
                return Ok("restart_skipped");
            }
            client.restart(&polled.id).await.map(|()| "restarted")
        };
        let (event, text) = match attempt.await {
            Ok(event) => (event, summary.clone()),
            Err(error) => ("restart_failed", format!("{summary}: {error}")),
        };
        self.format.print_restart(unix_now(), event, &polled.name, &text);
    }
}
