//! Starts and stops the pipelines of one loaded configuration.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::watch;

use crate::cli::signals::RunSignal;
use crate::cli::status_thread::StatusThread;
use crate::cli::timeline::{Timeline, TimelineFormat};
use crate::cli::{CommandError, DONE, fail, print_notice, progress, web};
use crate::dashboard::web::WebServer;
use crate::watch::alerts::pipeline::PlannedAlerts;
use crate::watch::monitor::{self, MonitorOptions};
use crate::watch::trends::recorder::TrendRecorder;
use mcpp::base::metrics::self_metrics::ObservedPipeline;
use mcpp::base::net::worker::Worker;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};
use mcpp::pipeline::engine::{
    self, EngineOptions, Extent, Forwarding, Leftover, Purpose, ReloadLeftovers, RunOutcome, StartError,
    StopSignal,
};
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::sources::shared::Source;

use super::super::run_report::{DlqLocation, report_leftovers, report_losses, report_problems};
use super::RunArgs;
use super::api::{self, RunningPipelines};
use super::backlog::BacklogReport;
use super::status;

/// State needed to start pipelines, kept across reloads.
pub(super) struct PipelineStarter<'a> {
    pub(super) args: &'a RunArgs,
    pub(super) data_dir: Option<PathBuf>,
    pub(super) signal_sender: Sender<RunSignal>,
    pub(super) running: RunningPipelines,
    /// Addresses on which the API already listens.
    pub(super) served: Vec<std::net::SocketAddr>,
    /// Whether the pipelines that have ended, also before a reload, have lost records.
    pub(super) has_losses: bool,
    pub(super) reload_leftovers: ReloadLeftovers,
}

/// The thread of a pipeline.
type PipelineThread = JoinHandle<Result<RunOutcome, StartError>>;

/// A pipeline that is about to start.
struct Pipeline {
    plan: Plan,
    /// The directory of its state, if it saves any.
    home: Option<PathBuf>,
    observed: ObservedPipeline,
    dashboard: Option<WebServer>,
}

impl Pipeline {
    fn has_checkpoint(&self) -> bool {
        self.home.as_ref().is_some_and(|home| engine::has_checkpoint(home, &self.plan.name))
    }
}

/// A set of running pipelines.
#[derive(Default)]
pub(super) struct ActivePipelines {
    stop: watch::Sender<bool>,
    stop_signal: Arc<OnceLock<StopSignal>>,
    /// Whether a signal has asked for a stop or a reload.
    is_asked_to_stop: bool,
    threads: Vec<(Option<DlqLocation>, PipelineThread)>,
    /// Whether a sink stores events, so that it misses the rest if a closed pipe ends the run.
    stores_events: bool,
    /// Number of pipelines that have not reported their end.
    remaining: usize,
    line: Option<StatusThread>,
    backlog_reporter: Option<StatusThread>,
    status: Option<StatusThread>,
    recorders: Vec<Worker>,
    monitors: Vec<Worker>,
    dashboards: Vec<WebServer>,
}

/// The combined outcome of a set of pipelines.
#[derive(Debug)]
pub(super) struct PipelineResults {
    pub(super) account: FinalAccount,
    /// Whether all pipelines started successfully.
    pub(super) all_started: bool,
    leftovers: Vec<Leftover>,
    /// Whether no run follows for some of the leftovers.
    is_final: bool,
}

impl PipelineStarter<'_> {
    /// Starts the pipelines.
    pub(super) fn start(&mut self, plans: Vec<Plan>) -> Result<ActivePipelines, CommandError> {
        let mut pipelines = self.claim_state(plans)?;
        self.carry_over_counters(&pipelines);
        self.serve_api(&pipelines)?;

        let monitors = self.start_monitors(&pipelines)?;
        if let Some(dir) = self.state_dir()
            && !self.args.once
        {
            for one in &mut pipelines {
                one.dashboard = web::start_beside(&one.plan, &one.observed.progress, dir)?;
            }
        }

        let mut active = ActivePipelines { monitors, ..ActivePipelines::default() };
        let counters = Vec::from_iter(pipelines.iter().map(|one| one.observed.progress.clone()));
        if self.args.once {
            active.line = progress::show(counters);
        } else {
            let plans = Vec::from_iter(pipelines.iter().map(|one| &one.plan));
            let is_first = !pipelines.iter().any(Pipeline::has_checkpoint);
            active.backlog_reporter = Some(BacklogReport::start(&plans, counters, is_first));
            active.recorders = pipelines
                .iter()
                .filter_map(|one| TrendRecorder::start(&one.plan, one.home.as_ref()?))
                .collect();
        }
        let shown = pipelines.iter().map(|one| (one.observed.clone(), self.dlq_location(one)));
        active.status = status::start(shown.collect(), self.args.once);

        for one in pipelines {
            if let Err(cause) = self.spawn(one, &mut active) {
                // Those that have started save their positions before the process ends.
                active.stop.send_replace(true);
                for (_, thread) in active.threads {
                    let _: std::thread::Result<_> = thread.join();
                }
                return Err(fail(format!("cannot spawn a thread for a pipeline: {cause}")));
            }
        }
        Ok(active)
    }

    /// The data directory, unless this is a dry run, which neither saves nor migrates state.
    fn state_dir(&self) -> Option<&Path> {
        if self.args.dry_run { None } else { self.data_dir.as_deref() }
    }

    fn dlq_location(&self, one: &Pipeline) -> Option<DlqLocation> {
        Some(DlqLocation { data_dir: self.state_dir()?.to_owned(), pipeline: one.plan.name.clone() })
    }

    /// Gives each plan its directory, and the name of its state.
    fn claim_state(&mut self, mut plans: Vec<Plan>) -> Result<Vec<Pipeline>, CommandError> {
        let homes = match self.state_dir() {
            Some(dir) => {
                engine::claim_pipeline_dirs(dir, &mut plans).map_err(|error| fail(error_chain(&error)))?
            }
            None => Vec::new(),
        };
        homes.iter().for_each(|home| self.reload_leftovers.hand_over(home));

        let mut homes = homes.into_iter();
        let to_pipeline = |plan: Plan| Pipeline {
            observed: ObservedPipeline { pipeline: plan.name.clone(), progress: Arc::default() },
            home: homes.next(),
            dashboard: None,
            plan,
        };
        Ok(plans.into_iter().map(to_pipeline).collect())
    }

    /// Shows the new pipelines in the API. Each continues the counters of its namesake; the first gets the rest.
    fn carry_over_counters(&self, pipelines: &[Pipeline]) {
        let observed = Vec::from_iter(pipelines.iter().map(|one| one.observed.clone()));
        let mut running = self.running.write().unwrap_or_else(PoisonError::into_inner);
        for old in std::mem::replace(&mut *running, observed) {
            if let Some(heir) = running.iter().find(|new| new.pipeline == old.pipeline).or(running.first()) {
                heir.progress.carry_over(&old.progress);
            }
        }
    }

    /// Listens on the addresses of the API that no earlier configuration has opened.
    fn serve_api(&mut self, pipelines: &[Pipeline]) -> Result<(), CommandError> {
        let addresses: Vec<_> = match self.args.api {
            _ if self.args.dry_run => Vec::new(),
            Some(listen) => vec![listen],
            None => pipelines.iter().filter_map(|one| one.plan.run.api).collect(),
        };
        for listen in addresses {
            if self.served.contains(&listen) {
                continue;
            }
            match api::serve(listen, self.running.clone()) {
                Ok(address) => tracing::info!("listening on http://{address}/metrics"),
                Err(cause) => return Err(fail(format!("api: cannot listen on {listen}: {cause}"))),
            }
            self.served.push(listen);
        }
        Ok(())
    }

    /// Starts a monitor for each pipeline that has `alerts:`.
    fn start_monitors(&self, pipelines: &[Pipeline]) -> Result<Vec<Worker>, CommandError> {
        if self.args.once && pipelines.iter().any(|one| PlannedAlerts::of(&one.plan).is_some()) {
            print_notice("--once evaluates no alerts; `mcpp alerts test` runs rules over existing logs");
            return Ok(Vec::new());
        }
        let options = MonitorOptions {
            data_dir: self.data_dir.as_deref(),
            dry_run: self.args.dry_run,
            report: Timeline::reporter(TimelineFormat::Log),
        };
        let started = pipelines.iter().map(|one| monitor::start(&one.plan, &one.observed.progress, &options));
        started.filter_map(Result::transpose).collect::<Result<_, _>>().map_err(fail)
    }

    /// Runs a pipeline on its own thread.
    fn spawn(&self, one: Pipeline, active: &mut ActivePipelines) -> std::io::Result<()> {
        let dlq_location = self.dlq_location(&one);
        let Pipeline { mut plan, home, observed, dashboard } = one;

        let is_lossy = |source: &dyn Source| !source.resumes() && !source.acknowledges();
        if self.data_dir.is_some()
            && let Some(lossy) = plan.sources.iter().find(|planned| is_lossy(&*planned.source))
        {
            let name = &lossy.name;
            print_notice(&format!(
                "source {name} cannot be read again: in-flight events are lost if mcpp is killed"
            ));
        }

        let observer = dashboard.as_ref().and_then(|server| server.observer.clone());
        active.dashboards.extend(dashboard);
        let forwarding = Forwarding {
            data_dir: home,
            tap: Arc::new(engine::tap::Tap::new(&plan).with_observer(observer)),
            stop_signal: active.stop_signal.clone(),
            end_time: None,
        };
        let extent = if self.args.once { Extent::ToEnd } else { Extent::Follow };
        let options =
            EngineOptions { purpose: Purpose::Forward(forwarding), extent, progress: observed.progress };

        if self.args.dry_run {
            plan.print_instead_of_sending();
        } else {
            active.stores_events |= plan.branches.iter().any(|branch| branch.sink.stores_events());
        }

        let stop = active.stop.clone();
        let signals = self.signal_sender.clone();
        let thread = std::thread::Builder::new().spawn(move || {
            let ended = catch_unwind(AssertUnwindSafe(|| engine::run(plan, options, &stop)));
            if !matches!(ended, Ok(Ok(_))) {
                // Stop the other pipelines too, so that the failure is noticed.
                stop.send_replace(true);
            }
            // The receiver lives until the process exits.
            let _ = signals.send(RunSignal::Ended);
            ended.unwrap_or_else(|panic| resume_unwind(panic))
        })?;
        active.threads.push((dlq_location, thread));
        active.remaining += 1;
        Ok(())
    }

    /// Waits for the pipelines to finish.
    pub(super) fn finish(&mut self, current: ActivePipelines) -> PipelineResults {
        let is_signalled = current.stop_signal.get().is_some();
        let ending = if current.is_asked_to_stop { Ending::Stopped } else { Ending::Finished };
        let mut finished = current.finish(ending, &mut self.reload_leftovers);
        let mut has_losses = false;
        for one in self.running.read().unwrap_or_else(PoisonError::into_inner).iter() {
            let account = one.progress.to_account();
            report_losses(&account);
            has_losses |= account.has_losses();
            if one.progress.read.unmatched.get() > 0 {
                print_notice(&format!(
                    "pipeline {}: a selected container is missing; check its name and the labels",
                    one.pipeline
                ));
                finished.account.add(Shortfall::Loss);
            }
        }
        self.has_losses |= finished.account.has(Shortfall::Loss);

        report_leftovers(&finished.leftovers, finished.is_final);
        if is_signalled
            && !self.args.once
            && finished.leftovers.is_empty()
            && finished.account.exit_code() == DONE
            && !has_losses
        {
            tracing::info!(target: "mcpp::status", "stopped with nothing left to deliver");
        }
        finished
    }

    /// Returns the process exit code, given the account of its last pipelines.
    pub(super) fn exit_code(&self, mut account: FinalAccount) -> u8 {
        account.add_if(self.has_losses, Shortfall::Loss);
        account.add_if(self.reload_leftovers.has_lost_events(), Shortfall::Undelivered);
        if account.ending == Ending::Stopped && self.args.once {
            print_notice("interrupted before the job was done; run it again");
            account.ending = Ending::Interrupted;
        } else if account.ending == Ending::Stopped {
            account.ending = Ending::of_service(self.args.strict);
        }
        account.exit_code()
    }
}

impl ActivePipelines {
    /// Starts a graceful shutdown.
    pub(super) fn stop(&mut self) {
        self.is_asked_to_stop = true;
        self.stop.send_replace(true);
        // Backlog progress is irrelevant during shutdown.
        self.backlog_reporter = None;
    }

    /// Like [`ActivePipelines::stop`], but the pipelines first read and deliver the rest of their input.
    pub(super) fn stop_for_exit(&mut self, signal: StopSignal) {
        self.stop_signal.get_or_init(|| signal);
        self.stop();
    }

    /// Records that one pipeline ended and returns whether it was the last.
    pub(super) fn one_ended(&mut self) -> bool {
        self.remaining = self.remaining.saturating_sub(1);
        self.remaining == 0
    }

    /// Joins the pipelines and reports their outcomes.
    fn finish(self, ending: Ending, reload_leftovers: &mut ReloadLeftovers) -> PipelineResults {
        let is_reload = self.is_asked_to_stop && self.stop_signal.get().is_none();
        let ended: Vec<_> = self.threads.into_iter().map(|(store, thread)| (store, thread.join())).collect();
        drop((self.line, self.backlog_reporter, self.status, self.recorders, self.monitors, self.dashboards));
        let mut finished = PipelineResults {
            account: FinalAccount::new(ending),
            all_started: true,
            leftovers: if is_reload { Vec::new() } else { reload_leftovers.as_slice().to_vec() },
            is_final: false,
        };
        for (store, ended) in ended {
            match ended {
                Ok(Ok(outcome)) => {
                    // A source that fails before reading anything (a port in use, for example) counts as a failed
                    // start.
                    let has_read = outcome.branches.iter().any(|(_, counters)| counters.read.get() > 0);
                    finished.all_started &=
                        !outcome.has_unstarted_source && (has_read || outcome.failed.is_empty());
                    report_problems(&outcome, store.as_ref());
                    finished.account.merge(&outcome.to_final_account(ending));
                    if outcome.closed && self.stores_events {
                        print_notice(
                            "the output was closed, so the other sinks may lack the rest of the input",
                        );
                        finished.account.add(Shortfall::Loss);
                    }
                    if outcome.dead_letters_lost {
                        print_notice("to keep dead letters, set a directory with --data-dir");
                    }
                    finished.is_final |= outcome.is_final && !outcome.leftovers.is_empty();
                    if is_reload {
                        reload_leftovers.add(&outcome);
                    }
                    finished.leftovers.extend(outcome.leftovers);
                }
                Ok(Err(error)) => {
                    finished.all_started = false;
                    print_notice(&error_chain(&error));
                    finished.account.add(Shortfall::Failure);
                }
                Err(_) => {
                    print_notice("a pipeline panicked");
                    finished.account.add(Shortfall::Failure);
                }
            }
        }
        finished
    }
}
