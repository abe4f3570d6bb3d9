//! Keeps a dashboard's snapshot current, and carries out its user's changes.

use std::sync::Arc;
use std::time::Duration;

use super::calls::{SHOWN, ToolReport};
use super::feed::EngineFeed;
use super::log_line::LogFollower;
use super::scope::{EngineScope, FleetScope};
use super::{Fleet, FleetEntry};
use crate::watch::alerts::notify::{Silence, SilenceStore, SilenceTarget};
use crate::watch::fleet::health_tracker::SharedCounts;
use crate::watch::fleet::monitors;
use crate::watch::health::{DeploymentHealth, Facts, HealthSettings, HealthState};
use crate::watch::polls::{EngineWatch, ProbeSettings, WatchSettings};
use mcpp::base::event::{BoxFuture, Nanos, nanos, unix_now};
use mcpp::base::masking::mask_text;
use mcpp::mcp::calls::deployments::DeploymentActivity;
use mcpp::pipeline::engine::tap::BatchObserver;
use mcpp::read::LogReadError;

/// Time between two snapshots.
pub(crate) const TICK: Duration = Duration::from_millis(500);

/// Long, because the engine walks a layer's files to measure it.
const LAYER_SIZE_INTERVAL: Duration = Duration::from_secs(600);

/// Creates a sink that counts calls in the windows that a snapshot needs.
pub(crate) fn new_counts(settings: &HealthSettings) -> SharedCounts {
    SharedCounts::new(settings, SHOWN.sums.max(settings.limits.tool_rule_window()), None)
}

/// The background readers of one container engine, and the memory of the health rules.
pub(crate) struct EngineReaders {
    pub(crate) watch: EngineWatch,
    feed: LogFollower<EngineFeed>,
    counts: SharedCounts,
    health: HealthState,
}

impl EngineReaders {
    /// Starts watching the engine and following its logs.
    fn start(
        engine: &EngineScope,
        scope: &FleetScope,
        observer: Option<BatchObserver>,
    ) -> Result<EngineReaders, LogReadError> {
        let counts = new_counts(&scope.settings);
        let request =
            scope.request(std::slice::from_ref(engine), unix_now().saturating_sub(nanos(scope.history)));
        let feed = LogFollower::start(EngineFeed::default(), request, Some(counts.clone()), observer)?;
        let sources = engine.sources.clone();
        let settings = WatchSettings {
            limits: scope.settings.limits,
            probes: scope.probes.map(|mode| ProbeSettings { mode, ..ProbeSettings::default() }),
            probed: scope.probed.clone(),
            layer_sizes: Some(LAYER_SIZE_INTERVAL),
            is_live: true,
            ..WatchSettings::new(scope.refresh, move |one| {
                sources.iter().any(|(_, selection)| selection.matches(one))
            })
        };
        let watch = EngineWatch::start(engine.choice.clone(), settings);
        Ok(EngineReaders { watch, feed, counts, health: HealthState::default() })
    }

    /// Reports the calls of a container.
    pub(crate) fn report(&self, id: &str, now: Nanos) -> ToolReport {
        ToolReport::new(&self.feed.lock().lineage(id), &self.health.activity, now)
    }
}

/// The latest snapshot, and the readers that supply the next.
pub(crate) struct LiveFleet {
    pub(crate) scope: Arc<FleetScope>,
    /// In the order of the scope's engines.
    pub(crate) engines: Vec<EngineReaders>,
    /// The counts of the lines that a pipeline receives from elsewhere, and the memory of their rules.
    pub(crate) forwarded: Option<(SharedCounts, HealthState)>,
    pub(crate) fleet: Fleet,
}

impl LiveFleet {
    /// Starts collecting on the current tokio runtime. `observer` supplies a receiver of each engine's masked lines.
    pub(crate) fn start(
        scope: FleetScope,
        observer: impl Fn(usize) -> Option<BatchObserver>,
    ) -> Result<LiveFleet, LogReadError> {
        let start = |(at, engine)| EngineReaders::start(engine, &scope, observer(at));
        let engines = scope.engines.iter().enumerate().map(start).collect::<Result<_, _>>()?;
        Ok(LiveFleet {
            engines,
            forwarded: None,
            fleet: Fleet::new(scope.settings.clone()),
            scope: Arc::new(scope),
        })
    }

    /// Takes the next snapshot.
    pub(crate) fn update(&mut self) {
        let (now, dir) = (unix_now(), self.scope.data_dir.as_deref());
        let mut monitors = dir.map(|dir| monitors::read(dir, now)).unwrap_or_default();
        let mut fleet = Fleet { notes: std::mem::take(&mut monitors.notes), ..self.fleet.next(now) };
        for (EngineReaders { watch, feed, counts, health }, engine) in
            self.engines.iter_mut().zip(&self.scope.engines)
        {
            health.add_counts(counts.take(), now);
            let poll = watch.to_poll();
            health.adopt_ended_runs(&monitors.ended_runs, &poll);
            watch.set_serving(health.serving_containers(std::slice::from_ref(&poll), now));
            fleet.add_engine(engine.name.as_deref(), &watch.state(), poll, health, &mut feed.lock());
            if let Some(host) = fleet.hosts.last().filter(|_| feed.pipeline.has_ended()) {
                fleet.notes.push(format!("the reader of the logs of {host} has failed; restart mcpp"));
            }
        }
        if let Some((counts, health)) = &mut self.forwarded {
            if let Some(engine) = self.engines.get_mut(self.scope.forwarded_engine()) {
                engine.health.add_counts(counts.take(), now);
            } else {
                health.add_counts(counts.take(), now);
                fleet.add_forwarded(health);
            }
        }
        for engine in 0..self.engines.len() {
            let containers =
                fleet.entries.iter().filter(|entry| entry.engine == engine).filter_map(FleetEntry::id);
            let label = monitors.engine_label(containers, self.scope.engine_label(engine));
            let entries = fleet.entries.iter_mut().filter(|entry| entry.engine == engine);
            entries.for_each(|entry| entry.engine_label.clone_from(&label));
        }
        for one in monitors.alerts {
            // The labels of a removed container are gone, and its alert has few of them.
            let is_selected = self.scope.selects(&one.alert)
                || self.scope.pipeline.as_ref() == Some(&one.pipeline)
                || self.fleet.alert_labels.contains(&one.alert.labels);
            fleet.add_alert(one, is_selected);
        }
        // Changing a silence reports an unreadable store; the list is useful without it.
        let silences = dir.and_then(|dir| SilenceStore::new(dir).active(now).ok()).unwrap_or_default();
        fleet.selection_notice.clone_from(&self.scope.notice);
        fleet.finish(&self.fleet, &silences);
        self.fleet = fleet;
    }

    /// The calls that an entry's log shows.
    pub(crate) fn activity(&self, entry: &FleetEntry) -> Option<&DeploymentActivity> {
        let health = match self.engines.get(entry.engine) {
            Some(engine) => &engine.health,
            None => &self.forwarded.as_ref()?.1,
        };
        health.activity.by_name(&entry.key().1)
    }

    /// An entry's status as `mcpp status` has it. Its pods, clients and durations are too costly for every snapshot.
    pub(crate) fn full_status(&self, entry: &FleetEntry) -> Option<DeploymentHealth> {
        let (id, engine) = (entry.id()?, self.engines.get(entry.engine)?);
        let engines = &[engine.watch.to_poll()];
        let facts =
            Facts { now: self.fleet.now, settings: &self.fleet.settings, state: &engine.health, engines };
        facts.deployments().into_iter().find(|one| one.deployment.id == id)
    }

    /// Restarts or stops a container. The result is a message for the user.
    pub(crate) fn send(&self, request: ContainerRequest) -> BoxFuture<'static, Result<String, ChangeError>> {
        let ContainerRequest { operation, engine, id, name } = request;
        let watch = &self.engines[engine].watch;
        let Some(client) = watch.state().client() else {
            let error = ChangeError::Container(operation, name, "its engine is unreachable".to_owned());
            return Box::pin(std::future::ready(Err(error)));
        };
        let (request, done): (BoxFuture<'static, _>, _) = match operation {
            Operation::Stop => (watch.stop(client, id), "stopped"),
            Operation::Restart => (Box::pin(async move { client.restart(&id, None).await }), "restarted"),
        };
        Box::pin(async move {
            let Err(error) = request.await else { return Ok(format!("{done} {name}")) };
            let why = error.message().map_or_else(|| error.to_string(), str::to_owned);
            Err(ChangeError::Container(operation, name, mask_text(&why)))
        })
    }

    /// Adds a silence, or removes it if there is no duration. The result is a message for the user.
    pub(crate) fn set_silence(
        &self,
        target: &SilenceTarget,
        duration: Option<Nanos>,
        comment: Option<String>,
    ) -> Result<String, ChangeError> {
        let store = SilenceStore::new(self.scope.data_dir.as_deref().ok_or(ChangeError::NoDataDir)?);
        let now = unix_now();
        let result = match duration {
            Some(duration) => {
                let silence =
                    Silence { target: target.clone(), ends_at: now.saturating_add(duration), comment };
                store.add(silence, now).map(|()| format!("silenced {target}"))
            }
            None => store.remove(target, now).map(|_| format!("ended the silence of {target}")),
        };
        result.map_err(|error| ChangeError::Silence(error.to_string()))
    }
}

/// Why a change was not made.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ChangeError {
    /// With the server's name and the reason.
    #[error("cannot {0} {1}: {2}")]
    Container(Operation, String, String),
    #[error("no data directory: HOME is not set; name one with --data-dir")]
    NoDataDir,
    #[error("{0}")]
    Silence(String),
}

/// A change of a container.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::Display)]
#[strum(serialize_all = "lowercase")]
pub(crate) enum Operation {
    Restart,
    Stop,
}

/// An operation and its container.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct ContainerRequest {
    pub(crate) operation: Operation,
    pub(crate) engine: usize,
    pub(crate) id: String,
    pub(crate) name: String,
}

impl ContainerRequest {
    /// The request for an entry's container.
    pub(crate) fn new(operation: Operation, entry: &FleetEntry, fleet: &Fleet) -> Result<Self, ChangeError> {
        let refuse = |why: &str| ChangeError::Container(operation, entry.name.clone(), why.to_owned());
        let id = entry.changeable_id().map_err(refuse)?.to_owned();
        Ok(ContainerRequest { operation, engine: entry.engine, id, name: fleet.full_name(entry) })
    }
}
