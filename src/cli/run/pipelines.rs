//! Starts and stops the pipelines of one loaded configuration.

use std::panic::{AssertUnwindSafe, catch_unwind, resume_unwind};
use std::path::PathBuf;
use std::sync::mpsc::Sender;
use std::sync::{Arc, OnceLock, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::watch;

use crate::cli::signals::RunSignal;
use crate::cli::timeline::TimelineFormat;
use crate::cli::{CommandError, DONE, fail, print_notice, progress, web};
use crate::engine::exit_code::{Ending, FinalAccount, Shortfall};
use crate::engine::{self, EngineOptions, Leftover, ReloadLeftovers, RunOutcome, StartError, StopSignal};
use crate::input::Source;
use crate::metrics::self_metrics::ObservedPipeline;
use crate::monitor::{self, MonitorOptions};
use crate::net::worker::Worker;
use crate::plan::Plan;
use crate::telemetry::Progress;
use crate::telemetry::error_chain;
use crate::trends::recorder::TrendRecorder;
use crate::web::WebServer;

use super::super::run_report::{DlqLocation, report_leftovers, report_losses, report_problems};
use super::RunArgs;
use super::api::{self, RunningPipelines};
use super::backlog::{BacklogReport, BacklogReporter};
use super::status::RunStatus;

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

/// A set of running pipelines.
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
    line: Option<progress::ProgressLine>,
    backlog_reporter: Option<BacklogReporter>,
    status: Option<RunStatus>,
    recorders: Vec<Worker>,
    monitors: Vec<Worker>,
    /// One per pipeline.
    dashboards: Vec<Option<WebServer>>,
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
    pub(super) fn start(&mut self, mut plans: Vec<Plan>) -> Result<ActivePipelines, CommandError> {
        // A dry run neither saves nor migrates state.
        let dir = self.data_dir.as_ref().filter(|_| !self.args.dry_run);
        let homes: Vec<Option<PathBuf>> = match dir {
            Some(dir) => {
                let claimed = engine::claim_pipeline_dirs(dir, &mut plans);
                claimed.map_err(|error| fail(&error_chain(&error)))?.into_iter().map(Some).collect()
            }
            None => vec![None; plans.len()],
        };
        homes.iter().flatten().for_each(|home| self.reload_leftovers.hand_over(home));
        let observed: Vec<ObservedPipeline> = plans
            .iter()
            .map(|plan| ObservedPipeline {
                pipeline: plan.name.clone(),
                progress: Arc::new(Progress::default()),
            })
            .collect();
        let mut running = self.running.write().unwrap_or_else(PoisonError::into_inner);
        for old in std::mem::replace(&mut *running, observed.clone()) {
            let heir = observed.iter().find(|new| new.pipeline == old.pipeline).or(observed.first());
            heir.inspect(|new| new.progress.carry_over(&old.progress));
        }
        drop(running);
        let listens: Vec<_> = match self.args.api {
            _ if self.args.dry_run => Vec::new(),
            Some(listen) => vec![listen],
            None => plans.iter().filter_map(|plan| plan.run.api).collect(),
        };
        for listen in listens {
            if self.served.contains(&listen) {
                continue;
            }
            match api::serve(listen, self.running.clone()) {
                Ok(address) => tracing::info!("listening on http://{address}/metrics"),
                Err(cause) => return Err(fail(&format!("api: cannot listen on {listen}: {cause}"))),
            }
            self.served.push(listen);
        }
        let monitors = self.start_monitors(&plans, &observed)?;
        let serve = |(plan, one): (&Plan, &ObservedPipeline)| {
            dir.filter(|_| !self.args.once)
                .map_or(Ok(None), |dir| web::start_beside(plan, &one.progress, dir))
        };
        let dashboards: Vec<_> = plans.iter().zip(&observed).map(serve).collect::<Result<_, _>>()?;
        let all = observed.iter().map(|one| one.progress.clone()).collect();
        let (mut line, mut backlog_reporter) = (None, None);
        if self.args.once {
            line = progress::show(all);
        } else {
            let saved = |(plan, home): (&Plan, &Option<PathBuf>)| {
                home.as_ref().is_some_and(|home| engine::has_checkpoint(home, &plan.name))
            };
            backlog_reporter =
                Some(BacklogReport::new(&plans, all, !plans.iter().zip(&homes).any(saved)).spawn());
        }
        let recorders = match self.args.once {
            true => Vec::new(),
            false => plans
                .iter()
                .zip(&homes)
                .filter_map(|(plan, home)| TrendRecorder::start(plan, home.as_ref()?))
                .collect(),
        };
        let dlq_location = |one: &ObservedPipeline| {
            dir.map(|dir| DlqLocation { data_dir: dir.clone(), pipeline: one.pipeline.clone() })
        };
        let observed: Vec<_> = observed.into_iter().map(|one| (one.clone(), dlq_location(&one))).collect();
        let status = RunStatus::start(observed.clone(), self.args.once);
        let (stop, _) = watch::channel(false);
        let stop_signal = Arc::<OnceLock<StopSignal>>::default();
        let mut branches = plans.iter().flat_map(|plan| &plan.branches);
        let stores_events = !self.args.dry_run && branches.any(|branch| branch.sink.stores_events());
        let mut threads = Vec::new();
        for ((plan, (observed, store)), home) in plans.into_iter().zip(observed).zip(homes) {
            let is_lossy = |source: &dyn Source| !source.resumes() && !source.acknowledges();
            let lossy = plan.sources.iter().find(|planned| is_lossy(&*planned.source));
            if let (Some(source), Some(_)) = (lossy, &self.data_dir) {
                let name = &source.name;
                print_notice(&format!(
                    "source {name} cannot be read again: in-flight events are lost if mcpp is killed"
                ));
            }
            let observer = dashboards[threads.len()].as_ref().and_then(|server| server.observer.clone());
            let options = EngineOptions {
                backlog_limit: None,
                end_time: None,
                tap: Arc::new(engine::tap::Tap::new(&plan).with_observer(observer)),
                once: self.args.once,
                dry_run: self.args.dry_run,
                fail_fast: false,
                live: false,
                splits_exports: false,
                is_view: false,
                exports: None,
                input_watch: None,
                data_dir: home,
                stop_signal: stop_signal.clone(),
                progress: observed.progress,
            };
            let (others, stop, sender) = (stop.clone(), stop.clone(), self.signal_sender.clone());
            let run = move || {
                let ended = catch_unwind(AssertUnwindSafe(|| engine::run(plan, options, &stop)));
                if !matches!(ended, Ok(Ok(_))) {
                    // Stop the other pipelines too, so that the failure is noticed.
                    stop.send_replace(true);
                }
                // The receiver lives until the process exits.
                let _ = sender.send(RunSignal::Ended);
                ended.unwrap_or_else(|panic| resume_unwind(panic))
            };
            let thread = std::thread::Builder::new().spawn(run).map_err(|cause| {
                // Those that have started save their positions before the process ends.
                others.send_replace(true);
                for (_, thread) in threads.drain(..) {
                    let _: std::thread::Result<_> = std::thread::JoinHandle::join(thread);
                }
                fail(&format!("cannot spawn a thread for a pipeline: {cause}"))
            })?;
            threads.push((store, thread));
        }
        let remaining = threads.len();
        Ok(ActivePipelines {
            stop,
            stop_signal,
            is_asked_to_stop: false,
            threads,
            stores_events,
            remaining,
            line,
            backlog_reporter,
            status,
            recorders,
            monitors,
            dashboards,
        })
    }

    /// Starts a monitor for each pipeline that has `alerts:`.
    fn start_monitors(
        &self,
        plans: &[Plan],
        observed: &[ObservedPipeline],
    ) -> Result<Vec<Worker>, CommandError> {
        if self.args.once && plans.iter().any(|plan| plan.alerts.is_some()) {
            print_notice("--once evaluates no alerts; `mcpp alerts test` runs rules over existing logs");
            return Ok(Vec::new());
        }
        let options = MonitorOptions {
            data_dir: self.data_dir.as_deref(),
            dry_run: self.args.dry_run,
            report: TimelineFormat::Log.to_reporter(),
        };
        let started =
            plans.iter().zip(observed).map(|(plan, one)| monitor::start(plan, &one.progress, &options));
        started
            .filter_map(Result::transpose)
            .collect::<Result<_, _>>()
            .map_err(|error| fail(&error.to_string()))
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
