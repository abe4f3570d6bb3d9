//! The thread that evaluates a pipeline's rules: observe, evaluate, save, notify, restart. It also keeps up groups.
//!
//! A full disk or a stalled pipeline does not stop it, because it has to report them.

pub mod command_flags;
mod forwarders;
pub mod group_calls;
mod keeper;
mod poller;

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::panic::AssertUnwindSafe;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::{join_all, join3};

use crate::watch::alerts::Transition;
use crate::watch::alerts::alert::Alert;
use crate::watch::alerts::config::AlertsConfig;
use crate::watch::alerts::evaluator::{Evaluator, EvaluatorState, LATENESS, Observations, Restart};
use crate::watch::alerts::handoff::Parcel;
use crate::watch::alerts::notify::Notification;
use crate::watch::alerts::notify::{Notifier, SilenceStore, Simulation};
use crate::watch::alerts::pipeline::PlannedAlerts;
use crate::watch::alerts::settings::FailureAction;
use crate::watch::alerts::status::{MonitorFiles, MonitorStatus, monitor_dir};
use command_flags::CommandFlags;
use forwarders::ForwarderPoller;
use mcpp::base::event::{Nanos, unix_now};
use mcpp::base::metrics::self_metrics::{self, ObservedPipeline};
use mcpp::base::net::worker::Worker;
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::telemetry::Progress;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::select::ResolvedSelection;
use mcpp::pipeline::plan::Plan;
use poller::Poller;

/// How long an evaluation waits for the pipeline's next checkpoint.
const PARCEL_TIMEOUT: Duration = Duration::from_secs(3);

/// An entry of a monitor's timeline.
pub enum MonitorEvent<'a> {
    /// The monitor starts with these rules.
    Started(&'a AlertsConfig),
    /// An alert fires or resolves. Except in a dry run, it comes again with complete commands.
    Transition(&'a Transition, Option<&'a Alert>),
    /// A dry run would send this message.
    Message(&'a Notification),
    /// The result of a restart.
    Restart {
        /// Local time.
        at: Nanos,
        /// `restarted`, `restart_skipped`, `restart_failed` or `would_restart`.
        event: &'static str,
        /// The container's name.
        deployment: &'a str,
        /// The reason, and any error.
        text: &'a str,
    },
    /// A change to a group.
    Group {
        /// Local time.
        at: Nanos,
        /// `upkeep`, `upkeep_failed` or `would_change`.
        event: &'static str,
        /// The group's name.
        group: &'a str,
        /// The change, or the error.
        text: &'a str,
    },
    /// The monitor has ended after a panic.
    Panicked,
}

/// Receives a monitor's timeline, on the monitor's thread.
pub type MonitorReporter = Arc<dyn Fn(MonitorEvent<'_>) + Send + Sync>;

/// Options of a monitor.
#[derive(Clone)]
pub struct MonitorOptions<'a> {
    /// The data directory of all pipelines. A dry run only reads its silences.
    pub data_dir: Option<&'a Path>,
    /// Report messages and restarts instead of performing them.
    pub dry_run: bool,
    /// The receiver of the timeline.
    pub report: MonitorReporter,
}

/// The destination of an evaluation's results.
enum Effects {
    /// The notifier comes first, so that it stops before the directory is unlocked.
    Live(Notifier, MonitorFiles),
    DryRun(Box<Simulation>, Option<SilenceStore>),
}

struct EvaluationLoop {
    alerts: PlannedAlerts,
    evaluator: Evaluator,
    effects: Effects,
    pipeline: ObservedPipeline,
    report: MonitorReporter,
    flags: CommandFlags,
    gaps: u64,
    can_save: bool,
    logged_problems: BTreeSet<String>,
}

/// Starts the monitor of a plan, if it has alerts. It evaluates until the result is dropped.
pub fn start(
    plan: &Plan,
    progress: &Arc<Progress>,
    options: &MonitorOptions<'_>,
) -> Result<Option<Worker>, String> {
    let Some(alerts) = PlannedAlerts::of(plan) else { return Ok(None) };
    let (effects, mut state) = Effects::open(alerts, &plan.name, options)?;
    let selections =
        Option::<Vec<_>>::from_iter(plan.sources.iter().map(|source| Some(source.containers()?.1)));
    state.select(selections.as_deref());
    (options.report)(MonitorEvent::Started(&alerts.config));
    let host = hostname::get().ok().map(|name| name.to_string_lossy().into_owned());
    let engines = selections_by_engine(plan);
    let restarts = alerts.config.actions.is_some_and(|actions| actions.on_failure == FailureAction::Restart);
    if restarts && engines.iter().any(|(engine, _)| engine.is_cluster()) {
        tracing::warn!("`on_failure: restart` does not apply to pods; give them a liveness probe");
    }
    let cluster = engines.iter().map(|(engine, _)| engine).find(|engine| engine.is_cluster());
    let forwarders = alerts.config.forwarders.clone().zip(cluster);
    let forwarders = forwarders.map(|(settings, engine)| ForwarderPoller::new(settings, &engine.cluster));
    if alerts.config.forwarders.is_some() && forwarders.is_none() {
        tracing::warn!("`forwarders` are not watched, because no source is of the kind `kubernetes`");
    }
    let mut evaluation = EvaluationLoop {
        alerts: alerts.clone(),
        evaluator: Evaluator::new(alerts.config.clone(), state, host),
        effects,
        pipeline: ObservedPipeline { pipeline: plan.name.clone(), progress: progress.clone() },
        report: options.report.clone(),
        flags: CommandFlags::new(
            &Vec::from_iter(engines.iter().map(|(engine, _)| engine)),
            options.data_dir,
            alerts.config.web.as_ref().and_then(|web| web.url.clone()),
        ),
        gaps: progress.read.gaps.get(),
        can_save: true,
        logged_problems: BTreeSet::new(),
    };
    let is_dry_run = options.dry_run;
    let work = async move || {
        let (config, report) = (evaluation.alerts.config.clone(), evaluation.report.clone());
        let all = Vec::from_iter(engines.iter().map(|(engine, _)| engine));
        let start = |own: &(EngineChoice, _)| {
            Poller::start(own.clone(), own.0.name_among(&all).unwrap_or_default(), &config)
        };
        let pollers: Vec<_> = engines.iter().map(start).collect();
        let polls = join_all(pollers.iter().map(|poller| poller.run(report.clone(), is_dry_run)));
        let checks =
            join_all(forwarders.iter().map(|poller| poller.run(config.poll_interval.unwrap_or(config.step))));
        let all = join3(polls, checks, evaluation.run(&pollers, forwarders.as_ref()));
        let Err(_) = AssertUnwindSafe(all).catch_unwind().await;
        report(MonitorEvent::Panicked);
    };
    Worker::start("monitor", work)
        .map(Some)
        .map_err(|cause| format!("cannot spawn a thread for the monitor: {cause}"))
}

/// Lists the container engines that a plan reads, each with the selections of its sources.
fn selections_by_engine(plan: &Plan) -> Vec<(EngineChoice, Vec<ResolvedSelection>)> {
    let mut all: Vec<(EngineChoice, Vec<_>)> = Vec::new();
    for (engine, selection) in plan.sources.iter().filter_map(|planned| planned.containers()) {
        match all.iter_mut().find(|(known, _)| known == engine) {
            Some((_, selections)) => selections.push(selection.to_matcher()),
            None => all.push((engine.clone(), vec![selection.to_matcher()])),
        }
    }
    all
}

impl Effects {
    fn open(
        alerts: &PlannedAlerts,
        pipeline: &str,
        options: &MonitorOptions<'_>,
    ) -> Result<(Effects, EvaluatorState), String> {
        let config = &alerts.config.notify;
        let Some(data_dir) = options.data_dir.filter(|_| !options.dry_run) else {
            let silences = options.data_dir.map(SilenceStore::new);
            return Ok((Effects::DryRun(Box::new(Simulation::new(config)), silences), Default::default()));
        };
        let dir = monitor_dir(data_dir, pipeline);
        let (files, mut state) = MonitorFiles::open(&dir)?;
        let notifier = Notifier::start(config.clone(), &dir, SilenceStore::new(data_dir));
        let notifier = notifier.map_err(|error| error.to_string())?;
        state.recover(notifier.firing(), unix_now());
        Ok((Effects::Live(notifier, files), state))
    }
}

impl EvaluationLoop {
    async fn run(&mut self, pollers: &[Poller], forwarders: Option<&ForwarderPoller>) -> Infallible {
        let step = self.alerts.config.step.as_nanos() as Nanos;
        let mut parcel = None;
        loop {
            self.evaluate(parcel, pollers, forwarders);
            let until_window_closes = step - (unix_now() - LATENESS).rem_euclid(step);
            tokio::time::sleep(Duration::from_nanos(until_window_closes.unsigned_abs())).await;
            let next = self.alerts.handoff.next(self.evaluator.parcel_id());
            parcel = tokio::time::timeout(PARCEL_TIMEOUT, next).await.ok();
            if parcel.is_none() && !self.can_save {
                // No checkpoint becomes durable on a full disk, and the log rules must continue.
                self.alerts.handoff.release_sealed();
                parcel = self.alerts.handoff.next(self.evaluator.parcel_id()).now_or_never();
            }
        }
    }

    fn evaluate(&mut self, parcel: Option<Parcel>, pollers: &[Poller], forwarders: Option<&ForwarderPoller>) {
        let seen = Observations {
            now: unix_now(),
            engines: pollers.iter().map(|poller| poller.latest.borrow().clone()).collect(),
            internal: self_metrics::snapshot(std::slice::from_ref(&self.pipeline)),
            receivers: match &self.effects {
                Effects::Live(notifier, _) => notifier.failures(),
                Effects::DryRun(..) => Vec::new(),
            },
            derived: self.alerts.handoff.metrics(),
            faults: self.pipeline.progress.to_account().faults,
            gaps: self.pipeline.progress.read.new_gaps(&mut self.gaps),
            forwarders: forwarders.map(|poller| poller.latest.borrow().clone()).unwrap_or_default(),
        };
        let decisions = self.evaluator.step(&seen, parcel);
        let serving = self.evaluator.serving_containers(&seen);
        for (at, poller) in pollers.iter().enumerate() {
            poller.set_serving(serving.clone());
            let own = decisions.scale_queries.iter().filter(|((engine, _), _)| *engine == at);
            poller.scale_queries.replace(own.map(|((_, group), holds)| (group.clone(), *holds)).into_map());
        }
        let alerts: Vec<_> =
            self.evaluator.to_notify().into_iter().map(|alert| self.flags.apply(alert)).collect();
        let ended =
            decisions.transitions.iter().map(|one| &one.alert).filter(|alert| alert.ends_at.is_some());
        self.save_and_notify(seen.now, &alerts, &Vec::from_iter(ended.cloned()));
        for transition in decisions.transitions {
            let described =
                matches!(self.effects, Effects::Live(..)).then(|| self.flags.apply(transition.alert.clone()));
            (self.report)(MonitorEvent::Transition(&transition, described.as_ref()));
        }
        if let Effects::DryRun(simulation, silences) = &mut self.effects {
            let silences =
                silences.as_ref().and_then(|store| store.active(seen.now).ok()).unwrap_or_default();
            for message in simulation.step(seen.now, &alerts, &silences) {
                (self.report)(MonitorEvent::Message(&message));
            }
            for Restart { status, summary, .. } in decisions.restarts {
                let (at, deployment) = (seen.now, &status.deployment.name);
                (self.report)(MonitorEvent::Restart {
                    at,
                    event: "would_restart",
                    deployment,
                    text: &summary,
                });
            }
        } else {
            decisions
                .restarts
                .into_iter()
                .for_each(|restart| pollers[restart.engine].request_restart(restart));
        }
    }

    fn save_and_notify(&mut self, now: Nanos, alerts: &[Alert], ended: &[Alert]) {
        let mut problems: BTreeSet<String> = self.evaluator.problems().cloned().collect();
        if let Effects::Live(notifier, files) = &self.effects {
            let status = MonitorStatus {
                pipeline: self.pipeline.pipeline.clone(),
                running: true,
                updated_at: now,
                firing: self.evaluator.alerts(true).cloned().collect(),
                pending: self.evaluator.alerts(false).cloned().collect(),
                problems: problems.iter().cloned().collect(),
                containers: self.evaluator.containers(),
                ended_runs: self.evaluator.ended_runs(),
            };
            let saved = files.save(self.evaluator.state(), &status, ended);
            self.can_save = saved.is_ok();
            problems.extend(saved.err());
            notifier.update(alerts.to_vec());
        }
        problems.difference(&self.logged_problems).for_each(|problem| tracing::warn!("{problem}"));
        self.logged_problems = problems;
    }
}
