//! The lifecycle of a run: thread startup, supervision and drain.
//!
//! * A run checks that it can spawn its threads before it opens sources and sinks.
//! * A panic in a source ends the run. A source that misses the shutdown deadline is abandoned: the batches it has sent
//!   are still delivered, and positions are saved.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;

use crate::checkpoint::snapshot::Checkpoint;
use crate::input::{self, RunMode, SourceError, SourceSender};
use crate::output::SendError;
use crate::output::dead_letter::DeadLetters;
use crate::plan::{Branch, Plan};
use crate::telemetry::error_chain;
use crate::telemetry::failpoint;

use super::aggregate_state::{self, AggregateStore};
use super::checkpointer::{self, Checkpointer};
use super::external_commits::ExternalCommits;
use super::lane::LaneRunner;
use super::partition_observer::StartupBarrier;
use super::shutdown::ShutdownWatch;
use super::sink_worker::{self, GivingUp, SinkEnd};
use super::tap::TapServer;
use super::threads::{self, ThreadLimitWatch};
use super::{EngineOptions, EngineState, RunOutcome, StartError, dry_run, lane_totals, open_sinks};

mod downstream;

use downstream::{BranchTelemetry, DownstreamContext};

/// The exit report of a source or sink, sent to the supervising thread.
enum ThreadReport {
    Source(String, Result<(), SourceEnd>),
    Sink(usize, SinkEnd),
}

/// Why a source ended abnormally.
enum SourceEnd {
    Failed(SourceError),
    Panicked(String),
}

/// Runs a plan until its sources end or `stop` becomes true, then drains it.
///
/// Blocks, and creates its own runtime. The run sets `stop` itself on a fatal error.
pub fn run(plan: Plan, options: EngineOptions, stop: &watch::Sender<bool>) -> Result<RunOutcome, StartError> {
    run_with_context(plan, options, stop, None)
}

/// Like [`run`], with a context if this is a downstream run.
fn run_with_context(
    mut plan: Plan,
    mut options: EngineOptions,
    stop: &watch::Sender<bool>,
    context: Option<DownstreamContext>,
) -> Result<RunOutcome, StartError> {
    if options.dry_run {
        options.data_dir = None;
        let wrap = |b: Branch| Branch { sink: dry_run::wrap(&b.name, b.sink), ..b };
        plan.branches = plan.branches.into_iter().map(wrap).collect();
    }
    if let (Some(dir), None) = (&options.data_dir, &context) {
        open_sinks::warn_orphaned_spools(&plan, dir);
    }
    // Late-event branches receive nothing from this run's sources.
    let late: Vec<Branch> = plan.branches.extract_if(.., |branch| branch.late_of.is_some()).collect();
    let resumes = plan.sources.iter().any(|s| s.source.resumes());
    let (checkpointer, mut saved) = match &options.data_dir {
        Some(dir) => {
            let name = context.as_ref().map_or(&plan.name, |place| &place.checkpoint);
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
    let lanes = plan.run.lanes.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, |n| n.get()));
    let lanes = lanes.max(1);
    // Each source needs a reader thread and one for file notifications. One more runs short blocking tasks.
    threads::check_available(WORKERS + lanes + plan.branches.len() + 2 * plan.sources.len() + 1)?;
    let runtime = threads::start_runtime(WORKERS)?;
    let runtime = DetachedRuntime(Some(runtime));
    let handle = runtime.handle();
    let telemetry: Vec<BranchTelemetry> = match &context {
        Some(context) => vec![context.telemetry.clone()],
        None => plan.branches.iter().map(|_| Default::default()).collect(),
    };
    // The runtime waits for the sources, so they must be stopped even if this thread panics.
    let _stop_on_panic = StopOnPanic(stop);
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
    // Reusing a `Progress` is a caller error; it keeps the first run's counters.
    let _ = options.progress.branches.set(branches.clone());
    let _ = options.progress.sinks.set(all.into_iter().map(|(name, (_, health))| (name, health)).collect());
    let shared = Arc::new(EngineState {
        started: Instant::now(),
        tap: options.tap.clone(),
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
        spooled: AtomicU64::new(0),
        health,
        fail_fast: options.fail_fast,
        giving_up: GivingUp::new(options.fail_fast),
        stopping: AtomicBool::new(false),
        errors: Mutex::default(),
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
    let mut senders = Vec::new();
    let mut lane_threads = Vec::new();
    let mut runners = Vec::new();
    for number in 0..lanes {
        let (sender, batches) = mpsc::channel();
        senders.push(sender);
        let runner = Arc::new(LaneRunner::new(shared.clone()));
        runners.push(runner.clone());
        let thread = spawn(&format!("lane-{number}"), move || runner.run(&batches));
        lane_threads.push(thread.inspect_err(not_started)?);
    }
    let inline_lane =
        runners.first().filter(|_| lanes == 1).map(|runner| runner.clone() as Arc<dyn input::InlineLane>);
    let mut sink_threads = 0;
    for (at, inbox) in inboxes.into_iter().enumerate() {
        let Some((inbox, storage)) = inbox else { continue };
        let (shared, reports, handle) = (shared.clone(), reports.clone(), handle.clone());
        let name = format!("sink-{}", shared.branches[at].name);
        let body = move || {
            // Always report the sink's exit, even after a panic.
            let run = || sink_worker::run(&shared, at, inbox, storage, &handle);
            let ended = catch_unwind(AssertUnwindSafe(run)).unwrap_or_else(|panic| {
                let reason = format!("panicked: {}", threads::panic_text(&*panic));
                SinkEnd::Failed(SendError::Refused { destination: shared.branches[at].name.clone(), reason })
            });
            drop(reports.send(ThreadReport::Sink(at, ended)));
        };
        spawn(&name, body).inspect_err(not_started)?;
        sink_threads += 1;
    }
    let mode = RunMode { once: options.once, from_now: plan.run.from_now, live: options.live };
    // One per source, plus one for the root sender that theirs are derived from.
    let barrier = Arc::new(StartupBarrier::new(shared.clone(), plan.sources.len() as u64 + 1));
    let root_sender = SourceSender::new(senders, inline_lane, plan.run.memory, saved.partitions, barrier)
        .with_progress(shared.progress.clone())
        .with_backlog_limit(options.backlog_limit.clone());
    let mut sources = plan.sources.len();
    for planned in plan.sources {
        let source = planned.source.run(root_sender.for_source(&planned.name), mode, stop.subscribe());
        let (name, reports) = (planned.name, reports.clone());
        let source = handle.spawn(source);
        handle.spawn(async move {
            let result = match source.await {
                Ok(result) => result.map_err(SourceEnd::Failed),
                Err(error) => {
                    let text = |panic: Box<dyn Any + Send>| threads::panic_text(&*panic).to_owned();
                    Err(SourceEnd::Panicked(
                        error.try_into_panic().map_or_else(|error| error.to_string(), text),
                    ))
                }
            };
            drop(reports.send(ThreadReport::Source(name, result)));
        });
    }
    drop(root_sender);

    let mut shutdown = ShutdownWatch {
        shared: &shared,
        stop,
        deadline: plan.run.shutdown,
        stopped: None,
        outcome: RunOutcome::default(),
        enforce_deadline: !is_downstream,
    };
    let mut saved_at = Instant::now();
    let mut thread_limit = ThreadLimitWatch::new(&handle);
    while sources > 0 && !shutdown.sources_timed_out() {
        match reported.recv_timeout(Duration::from_millis(100)) {
            Ok(ThreadReport::Source(name, result)) => {
                sources -= 1;
                let cause = match result {
                    Ok(()) => continue,
                    Err(SourceEnd::Failed(error)) => error_chain(&error),
                    Err(SourceEnd::Panicked(text)) => {
                        // Stop the other sources too, so that the failure is not hidden.
                        stop.send_replace(true);
                        format!("panicked: {text}")
                    }
                };
                shutdown.outcome.failed.push(format!("source {name}: {cause}"));
            }
            Ok(ThreadReport::Sink(at, ended)) => {
                sink_threads -= 1;
                shutdown.sink_ended(at, ended);
            }
            Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        shutdown.poll();
        if !*stop.borrow() && thread_limit.poll_exhausted() {
            shutdown.outcome.failed.push(StartError::ThreadLimit.to_string());
            stop.send_replace(true);
        }
        if shared.is_save_due(saved_at) {
            shared.save();
            saved_at = Instant::now();
        }
    }
    if sources > 0 {
        // Their batches are still delivered and positions saved. The sources end with the process.
        let late = format!("{sources} of the sources did not stop in time and were abandoned");
        shutdown.outcome.failed.push(late);
    }
    let ended = lane_threads.into_iter().zip(runners).map(|(thread, runner)| match sources {
        0 => thread.join().ok(),
        _ => runner.close(),
    });
    let totals = ended
        .map(|totals| {
            totals.unwrap_or_else(|| {
                shared.report_error("a lane panicked".to_owned());
                shared.branches.iter().map(|_| None).collect()
            })
        })
        .collect();
    failpoint::point("lanes-done");
    for sink in &shared.sinks {
        sink.close();
    }
    while sink_threads > 0 {
        match reported.recv_timeout(Duration::from_millis(100)) {
            Ok(ThreadReport::Sink(at, ended)) => {
                sink_threads -= 1;
                shutdown.sink_ended(at, ended);
            }
            Ok(ThreadReport::Source(..)) | Err(RecvTimeoutError::Timeout) => {}
            Err(RecvTimeoutError::Disconnected) => break,
        }
        shutdown.poll();
        if shared.is_save_due(saved_at) {
            shared.save();
            saved_at = Instant::now();
        }
    }
    failpoint::point("sinks-done");
    let mut outcome = std::mem::take(&mut shutdown.outcome);
    for (name, error) in lane_totals::finish(&shared.branches, totals) {
        match error {
            SendError::Closed { .. } => outcome.closed = true,
            error => outcome.failed.push(format!("sink {name}: {}", error_chain(&error))),
        }
    }
    // A stopped run may have unread input, so its windows stay open for the next run.
    shared.aggregates.input_ended(*stop.borrow() && shared.checkpointer.is_some());
    shared.save();
    for (name, error) in aggregate_state::close(&shared.branches, &handle) {
        outcome.failed.push(format!("sink {name}: {}", error_chain(&error)));
    }
    for downstream in downstream_outcomes.lock().unwrap_or_else(|e| e.into_inner()).drain(..) {
        // Remove the events that the downstream run delivered from the checkpoint.
        shared.save();
        outcome.merge(downstream);
    }
    outcome.failed.append(&mut shared.errors.lock().unwrap_or_else(|e| e.into_inner()));
    outcome.dead_letters += shared.dead_letter_count.load(Ordering::Relaxed);
    outcome.spooled += shared.spooled.load(Ordering::Relaxed);
    outcome.dead_letters_lost = outcome.dead_letters > 0 && options.data_dir.is_none();
    outcome.undelivered =
        branches.iter().map(|(_, c)| c.in_flight.get()).sum::<u64>() + shared.aggregates.lost_events();
    outcome.truncated = shared.progress.truncated.get() + shared.progress.read.truncated_lines.get();
    outcome.unreadable = shared.progress.read.failed.get();
    outcome.branches = branches;
    // Once the directory is unlocked, the socket belongs to the next run.
    drop(tap_server);
    if let Some(checkpointer) = &shared.checkpointer {
        checkpointer.release();
    }
    Ok(outcome)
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
