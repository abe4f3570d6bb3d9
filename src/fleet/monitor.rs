//! The thread that evaluates a pipeline's rules: observe, evaluate, save, notify, restart.
//!
//! A full disk or a stalled pipeline does not stop it, because it has to report them.

use std::collections::BTreeSet;
use std::convert::Infallible;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use futures_util::FutureExt as _;
use futures_util::future::join_all;
use tokio::sync::oneshot;

use super::command_flags::CommandFlags;
use super::poller::Poller;
use crate::alerts::alert::Alert;
use crate::alerts::evaluator::{Evaluator, EvaluatorState, LATENESS, Observations, Restart};
use crate::alerts::handoff::Parcel;
use crate::alerts::notify::{Notifier, SilenceStore, Simulation};
use crate::alerts::status::{MonitorFiles, MonitorStatus, monitor_dir};
use crate::cli::engine_flags::runtime;
use crate::cli::timeline::TimelineFormat;
use crate::cli::{CommandError, fail, print_notice};
use crate::event::{Nanos, unix_now};
use crate::metrics::self_metrics::{self, ObservedPipeline};
use crate::plan::Plan;
use crate::plan::alerting::PlannedAlerts;
use crate::telemetry::Progress;
use crate::telemetry::read_counters::READ;

/// How long an evaluation waits for the pipeline's next checkpoint.
const PARCEL_TIMEOUT: Duration = Duration::from_secs(3);

/// Options of a monitor.
#[derive(Clone, Copy)]
pub(in crate::cli) struct MonitorOptions<'a> {
    /// The data directory of all pipelines. A dry run only reads its silences.
    pub data_dir: Option<&'a Path>,
    pub dry_run: bool,
    pub format: TimelineFormat,
}

/// Evaluates rules until dropped.
pub(in crate::cli) struct Monitor(Option<(oneshot::Sender<()>, JoinHandle<()>)>);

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
    format: TimelineFormat,
    flags: CommandFlags,
    gaps: u64,
    can_save: bool,
    logged_problems: BTreeSet<String>,
}

impl Monitor {
    /// Starts the monitor of a plan, if it has alerts.
    pub(in crate::cli) fn start(
        plan: &Plan,
        progress: &Arc<Progress>,
        options: MonitorOptions<'_>,
    ) -> Result<Option<Monitor>, CommandError> {
        let Some(alerts) = &plan.alerts else { return Ok(None) };
        let (effects, state) =
            Effects::open(alerts, &plan.name, options).map_err(|message| fail(&message))?;
        print_notice(&alerts.config.describe());
        let host = hostname::get().ok().map(|name| name.to_string_lossy().into_owned());
        let (pollers, runtime) = (pollers(plan, alerts, options.format), runtime()?);
        let engines: Vec<_> = pollers.iter().map(|poller| &poller.engine).collect();
        let mut evaluation = EvaluationLoop {
            alerts: alerts.clone(),
            evaluator: Evaluator::new(alerts.config.clone(), state, host),
            effects,
            pipeline: ObservedPipeline { pipeline: plan.name.clone(), progress: progress.clone() },
            format: options.format,
            flags: CommandFlags::new(&engines, options.data_dir),
            gaps: READ.gaps.get(),
            can_save: true,
            logged_problems: BTreeSet::new(),
        };
        let (stop, stopped) = oneshot::channel();
        let work = move || {
            let all = async {
                tokio::select! {
                    _ = stopped => {}
                    _ = join_all(pollers.iter().map(Poller::run)), if !pollers.is_empty() => {}
                    never = evaluation.run(&pollers) => match never {},
                }
            };
            // A process that seems to monitor and does not is worse than one that its supervisor restarts.
            if catch_unwind(AssertUnwindSafe(|| runtime.block_on(all))).is_err() {
                std::process::exit(fail("the monitor panicked").print().into());
            }
            runtime.shutdown_background();
        };
        let thread = std::thread::Builder::new().name("monitor".to_owned()).spawn(work);
        let thread =
            thread.map_err(|cause| fail(&format!("cannot spawn a thread for the monitor: {cause}")))?;
        Ok(Some(Monitor(Some((stop, thread)))))
    }
}

impl Drop for Monitor {
    fn drop(&mut self) {
        if let Some((stop, thread)) = self.0.take() {
            drop(stop);
            drop(thread.join());
        }
    }
}

/// Creates one poller per container engine that the plan reads.
fn pollers(plan: &Plan, alerts: &PlannedAlerts, format: TimelineFormat) -> Vec<Poller> {
    let mut all: Vec<Poller> = Vec::new();
    for (engine, selection) in plan.sources.iter().filter_map(|planned| planned.source.containers()) {
        let at = all.iter().position(|poller| poller.engine == *engine).unwrap_or_else(|| {
            all.push(Poller::new(engine, alerts.config.clone(), format));
            all.len() - 1
        });
        all[at].selections.push(selection.to_matcher());
    }
    all
}

impl Effects {
    fn open(
        alerts: &PlannedAlerts,
        pipeline: &str,
        options: MonitorOptions<'_>,
    ) -> Result<(Effects, EvaluatorState), String> {
        let config = &alerts.config.notify;
        let Some(data_dir) = options.data_dir.filter(|_| !options.dry_run) else {
            let silences = options.data_dir.map(SilenceStore::new);
            return Ok((Effects::DryRun(Box::new(Simulation::new(config)), silences), Default::default()));
        };
        let dir = monitor_dir(data_dir, pipeline);
        let (files, state) = MonitorFiles::open(&dir)?;
        let notifier = Notifier::start(config.clone(), &dir, SilenceStore::new(data_dir));
        Ok((Effects::Live(notifier.map_err(|error| error.to_string())?, files), state))
    }
}

impl EvaluationLoop {
    async fn run(&mut self, pollers: &[Poller]) -> Infallible {
        let step = self.alerts.config.step.as_nanos() as Nanos;
        let mut parcel = None;
        loop {
            self.evaluate(parcel, pollers);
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

    fn evaluate(&mut self, parcel: Option<Parcel>, pollers: &[Poller]) {
        let sinks = self.pipeline.progress.sinks.get().into_iter().flatten();
        let seen = Observations {
            now: unix_now(),
            engines: pollers.iter().map(|poller| poller.latest.borrow().clone()).collect(),
            internal: self_metrics::snapshot(std::slice::from_ref(&self.pipeline)),
            sink_errors: sinks
                .filter_map(|(name, health)| Some((name.clone(), health.failing()?.reason)))
                .collect(),
            gaps: READ.new_gaps(&mut self.gaps),
        };
        let decisions = self.evaluator.step(&seen, parcel);
        let alerts: Vec<_> =
            self.evaluator.to_notify().into_iter().map(|alert| self.flags.apply(alert)).collect();
        self.save_and_notify(seen.now, &alerts);
        for transition in decisions.transitions {
            self.format.print_transition(&transition);
            if matches!(self.effects, Effects::Live(..)) {
                self.format.print_details(&self.flags.apply(transition.alert));
            }
        }
        if let Effects::DryRun(simulation, silences) = &mut self.effects {
            let silences =
                silences.as_ref().and_then(|store| store.active(seen.now).ok()).unwrap_or_default();
            for message in simulation.step(seen.now, &alerts, &silences) {
                self.format.print_message(&message);
            }
            for Restart { status, summary, .. } in decisions.restarts {
                self.format.print_restart(seen.now, "would_restart", &status.deployment.name, &summary);
            }
        } else {
            decisions
                .restarts
                .into_iter()
                .for_each(|restart| pollers[restart.engine].request_restart(restart));
        }
        for poller in pollers {
            poller.calls.replace(self.evaluator.recent_calls());
        }
    }

    fn save_and_notify(&mut self, now: Nanos, alerts: &[Alert]) {
        let mut problems: BTreeSet<String> = self.evaluator.problems().cloned().collect();
        if let Effects::Live(notifier, files) = &self.effects {
            let status = MonitorStatus {
                pipeline: self.pipeline.pipeline.clone(),
                running: true,
                updated_at: now,
                firing: self.evaluator.alerts(true).cloned().collect(),
                pending: self.evaluator.alerts(false).cloned().collect(),
                problems: problems.iter().cloned().collect(),
            };
            let saved = files.save(self.evaluator.state(), &status);
            self.can_save = saved.is_ok();
            problems.extend(saved.err());
            notifier.update(alerts.to_vec());
        }
        problems.difference(&self.logged_problems).for_each(|problem| tracing::warn!("{problem}"));
        self.logged_problems = problems;
    }
}
