//! The start of a run: it opens the checkpoint and the sinks, and starts the threads. [`supervisor`] takes over from there.
//!
//! A run checks that it can spawn its threads before it opens sources and sinks.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::Path;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Instant;

use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::checkpoint::data_dir::lost_checkpoint;
use crate::checkpoint::snapshot::Checkpoint;
use crate::input::{self, RunMode, SourceError, SourceSender};
use crate::output::SendError;
use crate::output::dead_letter::DeadLetters;
use crate::plan::{Branch, Plan, PlannedSource};
use crate::telemetry::health::SourceHealth;

use super::aggregate_state::{self, AggregateStore};
use super::checkpointer::{self, Checkpointer};
use super::external_commits::ExternalCommits;
use super::lane::LaneRunner;
use super::open_sinks::{self, SinkStart};
use super::partition_observer::StartupBarrier;
use super::save_failure::SaveFailure;
use super::single_record::has_own_date;
use super::sink_worker::{self, GivingUp, SinkEnd};
use super::stop_schedule::{Arrivals, StopFacts, StopSignal};
use super::tap::TapServer;
use super::{EngineOptions, EngineState, RunOutcome, StartError, dry_run, threads};

mod downstream;
mod stop_steps;
mod supervisor;

use downstream::{BranchTelemetry, DownstreamContext};
use stop_steps::StopSteps;
use supervisor::{SourceEnd, Supervisor, ThreadReport};

/// Runs a plan until its sources end or `stop` becomes true, then drains it.
///
/// Blocks, and creates its own runtime. The run sets `stop` itself on a fatal error.
pub fn run(plan: Plan, options: EngineOptions, stop: &watch::Sender<bool>) -> Result<RunOutcome, StartError> {
    run_with_context(plan, options, stop, None)
}

/// Like [`run`], with a context if this is a downstream run.
fn run_with_context(
    plan: Plan,
    options: EngineOptions,
    stop: &watch::Sender<bool>,
    context: Option<DownstreamContext>,
) -> Result<RunOutcome, StartError> {
    let _stop_on_panic = StopOnPanic(stop);
    let mut supervisor = start(plan, options, stop, context)?;
    supervisor.supervise();
    Ok(supervisor.drain())
}

/// Opens the sinks and starts the lanes, the sinks' threads and the sources.
fn start(
    mut plan: Plan,
    mut options: EngineOptions,
    stop: &watch::Sender<bool>,
    context: Option<DownstreamContext>,
) -> Result<Supervisor<'_>, StartError> {
    plan.watch.start();
    let multiplies_events = plan.multiplies_events();
    if options.dry_run {
        options.data_dir = None;
        let wrap = |b: Branch| Branch { sink: dry_run::wrap(&b.name, b.sink), ..b };
        plan.branches = plan.branches.into_iter().map(wrap).collect();
    }
    let orphaned_spools = match (&options.data_dir, &context) {
        (Some(dir), None) => open_sinks::find_orphaned_spools(&plan, dir),
        _ => Vec::new(),
    };
    // Late-event branches receive nothing from this run's sources.
    let late: Vec<Branch> = plan.branches.extract_if(.., |branch| branch.late_of.is_some()).collect();
    let resumes = plan.sources.iter().any(|s| s.source.resumes());
    let can_replay = options.data_dir.is_some() && plan.sources.iter().all(|s| s.source.resumes());
    let name = context.as_ref().map_or(&plan.name, |context| &context.checkpoint);
    let (checkpointer, mut saved) = open_checkpoint(&plan, name, &options)?;
    if let Some(aside) = options.data_dir.as_ref().and_then(|dir| lost_checkpoint(dir, name)) {
        resume_without_checkpoint(&mut plan, &mut saved, &aside);
    }
    let lanes = plan.run.lanes.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |n| n.get()));
    let lanes = lanes.max(1);
    // Each source needs a reader thread and one for file notifications. One more runs short blocking tasks.
    threads::check_available(WORKERS + lanes + plan.branches.len() + 2 * plan.sources.len() + 1)?;
    let runtime = DetachedRuntime(Some(threads::start_runtime(WORKERS)?));
    let handle = runtime.handle();
    let telemetry: Vec<BranchTelemetry> = match &context {
        Some(context) => vec![context.telemetry.clone()],
        None => plan.branches.iter().map(|_| Default::default()).collect(),
    };
    let late: Vec<(Branch, BranchTelemetry)> =
        late.into_iter().map(|branch| (branch, BranchTelemetry::default())).collect();
    // Telemetry covers all sinks, including those for late events.
    let all = plan.branches.iter().zip(&telemetry).chain(late.iter().map(|(branch, share)| (branch, share)));
    let all: Vec<(String, BranchTelemetry)> =
        all.map(|(branch, share)| (branch.name.clone(), share.clone())).collect();
    let (queues, downstream_outcomes) =
        downstream::split_downstream(&mut plan, &telemetry, late, &saved, &options, stop);
    let (counters, health): (Vec<_>, Vec<_>) = telemetry.into_iter().unzip();
    let (sinks, inboxes) =
        open_sinks::open_all(&plan, &saved, &options, &health, &handle).inspect_err(|_| {
            // Close any downstream runs that have started, because the next run needs their files.
            stop.send_replace(true);
            aggregate_state::close(&plan.branches, &handle);
        })?;
    let saves_positions = checkpointer.is_some() && resumes;
    let aggregates =
        AggregateStore::new(&plan.branches, &saved, queues, &counters, saves_positions, stop.subscribe())
            .with_end_time(options.end_time);
    let is_downstream = context.is_some();
    if let Some(started) = context.and_then(|place| place.started) {
        // The upstream run waits for this signal.
        let _ = started.send(());
    }
    let branches: Vec<_> = all.iter().map(|(name, (counters, _))| (name.clone(), counters.clone())).collect();
    let add_source = |planned: &PlannedSource| options.progress.sources.add(&planned.name, planned.kind);
    let source_health: Vec<_> = plan.sources.iter().map(add_source).collect();
    // Reusing a `Progress` is a caller error; it keeps the first run's counters.
    let _ = options.progress.branches.set(branches.clone());
    let _ = options.progress.sinks.set(all.into_iter().map(|(name, (_, health))| (name, health)).collect());
    let shared = Arc::new(EngineState {
        started: Instant::now(),
        tap: options.tap.clone(),
        input_watch: options.input_watch.clone(),
        step_watch: plan.watch,
        is_downstream,
        stages: plan.stages,
        branches: plan.branches,
        sinks,
        counters,
        progress: options.progress.clone(),
        saves_positions,
        checkpointer,
        aggregates,
        external_commits: ExternalCommits::default(),
        dead_letters: DeadLetters::new(options.data_dir.as_deref()),
        dead_letter_count: AtomicU64::new(0),
        poison_records: Mutex::default(),
        spooled: Mutex::default(),
        orphaned_spools,
        health,
        fail_fast: options.fail_fast,
        once: options.once,
        giving_up: GivingUp::new(options.fail_fast),
        stopping: AtomicBool::new(false),
        last_retries: OnceLock::new(),
        arrivals: Arrivals::default(),
        save_failure: SaveFailure::new(options.progress.checkpoints.clone()),
        sync_errors: Mutex::default(),
    });
    let tap_dir = options.data_dir.as_ref().filter(|_| !is_downstream);
    let tap_server = tap_dir.and_then(|dir| TapServer::start(&options.tap, dir, &handle));
    // Save each sink's initial state before sending, as the baseline for the first replay.
    shared.save();

    let (reports, reported) = mpsc::channel();
    let not_started = |_: &StartError| {
        stop.send_replace(true);
        aggregate_state::close(&shared.branches, &handle);
    };
    let (mut senders, mut lane_threads) = (Vec::new(), Vec::new());
    for number in 0..lanes {
        let (sender, batches) = mpsc::channel();
        senders.push(sender);
        let runner = Arc::new(LaneRunner::new(shared.clone()));
        let own = runner.clone();
        let thread =
            spawn(&format!("lane-{number}"), move || own.run(batches, lanes)).inspect_err(not_started)?;
        lane_threads.push((thread, runner));
    }
    let runners = || lane_threads.iter().map(|(_, runner)| runner.clone() as Arc<dyn input::InlineLane>);
    let inline_lane = runners().next().filter(|_| lanes == 1);
    let splits_exports = options.splits_exports && options.once && options.data_dir.is_none();
    let sinks = start_sinks(&shared, inboxes, &reports, &handle).inspect_err(not_started)?;
    let mode = RunMode { once: options.once, from_now: plan.run.from_now, live: options.live };
    // One per source, plus one for the root sender that theirs are derived from.
    let barrier = Arc::new(StartupBarrier::new(shared.clone(), plan.sources.len() as u64 + 1));
    let root_sender =
        SourceSender::new(senders, inline_lane, plan.run.batch_memory(), saved.partitions, barrier)
            .with_multiplier(multiplies_events)
            .with_progress(shared.progress.clone())
            .with_backlog_limit(options.backlog_limit.clone())
            .with_date_test(if options.is_view { None } else { Some(has_own_date) })
            .with_exports(options.exports.clone())
            .with_part_lanes(runners().filter(|_| splits_exports).collect());
    let sources = plan.sources.len();
    let engines = || plan.sources.iter().map(|planned| planned.containers().map(|(engine, _)| engine));
    let all = Vec::from_iter(engines().flatten());
    let hosts = Vec::from_iter(engines().map(|engine| engine?.name_among(&all)));
    let facts = StopFacts { settings: plan.run.clone(), once: options.once, has_streams: !all.is_empty() };
    let shutdown = forward_stop(stop, options.stop_signal.clone(), &handle);
    for ((planned, host), health) in plan.sources.into_iter().zip(hosts).zip(source_health) {
        let sender = root_sender.for_source(&planned.name).with_host(host).with_health(health.clone());
        let is_finite = planned.source.is_finite();
        let source = planned.source.run(sender, mode, shutdown.subscribe());
        handle.spawn(report_source(health, is_finite, handle.spawn(source), reports.clone()));
    }
    let steps = StopSteps::new(facts, options.stop_signal, shutdown, root_sender.last_read().clone());
    drop(root_sender);
    Ok(Supervisor {
        stop,
        steps,
        saved_at: Instant::now(),
        warned_at: (!options.once).then(Instant::now),
        outcome: RunOutcome { branches, can_replay, ..RunOutcome::default() },
        reported,
        sources,
        sinks,
        lanes: lane_threads,
        downstream_outcomes,
        tap_server,
        shared,
        runtime,
    })
}

/// Returns the sources' shutdown signal. It follows `stop` at once, unless a signal leaves it to the [`StopSteps`].
fn forward_stop(
    stop: &watch::Sender<bool>,
    signal: Arc<OnceLock<StopSignal>>,
    handle: &Handle,
) -> watch::Sender<bool> {
    let shutdown = watch::Sender::new(*stop.borrow() && signal.get().is_none());
    let (mut stop, forwarded) = (stop.subscribe(), shutdown.clone());
    handle.spawn(async move {
        if stop.wait_for(|stop| *stop).await.is_ok() && signal.get().is_none() {
            forwarded.send_replace(true);
        }
    });
    shutdown
}

/// Opens the checkpoint `name` if there is a data directory, and returns the saved state that still fits the plan.
fn open_checkpoint(
    plan: &Plan,
    name: &str,
    options: &EngineOptions,
) -> Result<(Option<Checkpointer>, Checkpoint), StartError> {
    let (checkpointer, mut saved) = match &options.data_dir {
        Some(dir) => {
            let (checkpointer, saved) = Checkpointer::open(dir, name, &plan.branches)?;
            (Some(checkpointer), saved)
        }
        None => (None, Checkpoint::default()),
    };
    let branch_stages = plan.branches.iter().flat_map(|b| &b.stages);
    let aggregating = plan.branches.iter().filter(|b| b.aggregator.is_some()).map(|b| b.name.as_str());
    checkpointer::validate_saved(
        &mut saved,
        &plan.stages.iter().chain(branch_stages).collect::<Vec<_>>(),
        &aggregating.collect::<Vec<_>>(),
    );
    Ok((checkpointer, saved))
}

/// Keeps a run from discarding what only a first start may discard: the logs' backlog, and a sink's file. That outlasts one
/// run, which may end before it has opened every log.
fn resume_without_checkpoint(plan: &mut Plan, saved: &mut Checkpoint, aside: &Path) {
    for branch in &plan.branches {
        saved.sinks.entry(branch.name.clone()).or_insert(serde_json::Value::Null);
    }

    if plan.run.from_now {
        plan.run.from_now = false;
        tracing::warn!(
            "`start: now` skips nothing, because a checkpoint was lost; remove {} once the backlog is delivered",
            aside.display()
        );
    }
}

/// Starts a thread for each sink that has an inbox, and returns their number.
fn start_sinks(
    shared: &Arc<EngineState>,
    inboxes: Vec<SinkStart>,
    reports: &Sender<ThreadReport>,
    handle: &Handle,
) -> Result<usize, StartError> {
    let mut started = 0;
    for (at, inbox) in inboxes.into_iter().enumerate() {
        let Some((inbox, storage)) = inbox else { continue };
        let (shared, reports, handle) = (shared.clone(), reports.clone(), handle.clone());
        spawn(&format!("sink-{}", shared.branches[at].name), move || {
            // Always report the sink's exit, even after a panic.
            let run = || sink_worker::run(&shared, at, inbox, storage, &handle);
            let ended = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
                let reason = format!("panicked: {}", threads::panic_text(&*panic));
                SinkEnd::Failed(SendError::Refused { destination: shared.branches[at].name.clone(), reason })
            });
            // Stages give their last warnings when they are dropped, and the process may exit right after the report.
            drop(shared);
            drop(reports.send(ThreadReport::Sink(at, ended)));
        })?;
        started += 1;
    }
    Ok(started)
}

/// Waits for a source's task and reports how it ended.
async fn report_source(
    health: Arc<SourceHealth>,
    is_finite: bool,
    task: JoinHandle<Result<(), SourceError>>,
    reports: Sender<ThreadReport>,
) {
    let result = match task.await {
        Ok(result) => result.map_err(if is_finite { SourceEnd::Incomplete } else { SourceEnd::Failed }),
        Err(error) => {
            let text = |panic: Box<dyn Any + Send>| threads::panic_text(&*panic).to_owned();
            Err(SourceEnd::Panicked(error.try_into_panic().map_or_else(|error| error.to_string(), text)))
        }
    };
    drop(reports.send(ThreadReport::Source(health, result)));
}

/// Threads of the runtime that sinks and sources share.
const WORKERS: usize = 2;

/// A runtime that shuts down without waiting, so that a blocked read (a stalled network file) cannot delay the exit.
struct DetachedRuntime(Option<Runtime>);

impl DetachedRuntime {
    fn handle(&self) -> Handle {
        self.0.as_ref().expect("the runtime is only taken on drop").handle().clone()
    }
}

impl Drop for DetachedRuntime {
    fn drop(&mut self) {
        if let Some(runtime) = self.0.take() {
            runtime.shutdown_background();
        }
    }
}

/// Stops the sources if the thread panics.
struct StopOnPanic<'a>(&'a watch::Sender<bool>);

impl Drop for StopOnPanic<'_> {
    fn drop(&mut self) {
        if std::thread::panicking() {
            self.0.send_replace(true);
        }
    }
}

fn spawn<T: Send + 'static>(
    name: &str,
    body: impl FnOnce() -> T + Send + 'static,
) -> Result<std::thread::JoinHandle<T>, StartError> {
    std::thread::Builder::new().name(name.to_owned()).spawn(body).map_err(StartError::Thread)
}
