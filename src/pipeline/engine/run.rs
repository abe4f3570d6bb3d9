//! The start of a run: [`opening`] prepares the checkpoint and the sinks, this module starts the threads, and
//! [`supervisor`] takes over from there.

use std::any::Any;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::mpsc::{self, Sender};
use std::sync::{Arc, OnceLock};
use std::time::Instant;

use tokio::runtime::{Handle, Runtime};
use tokio::sync::watch;
use tokio::task::JoinHandle;

use crate::base::telemetry::health::SourceHealth;
use crate::pipeline::plan::Plan;
use crate::pipeline::sinks::shared::SendError;
use crate::pipeline::sources::shared::{InlineLane, RunMode, SourceBatch, SourceError, SourceSender};

use super::lane::LaneRunner;
use super::lane_totals::LaneTotals;
use super::open_sinks::SinkStart;
use super::partition_observer::StartupBarrier;
use super::single_record::has_own_date;
use super::sink_worker::{self, SinkEnd};
use super::stop_schedule::{StopFacts, StopSignal};
use super::tap::TapServer;
use super::{EngineOptions, EngineState, RunOutcome, StartError, threads};

mod downstream;
mod kill_marker;
mod opening;
mod stop_steps;
mod supervisor;

use downstream::DownstreamContext;
use kill_marker::KillMarker;
use opening::{OpenRun, RunInput};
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
    plan: Plan,
    options: EngineOptions,
    stop: &watch::Sender<bool>,
    context: Option<DownstreamContext>,
) -> Result<Supervisor<'_>, StartError> {
    plan.watch.start();
    let OpenRun { shared, input, inboxes, downstream_outcomes, outcome, lane_count, runtime } =
        opening::open(plan, options, stop, context)?;
    let handle = runtime.handle();

    let (mut tap_server, mut kill_marker) = (None, None);
    if let Some(dir) = shared.options.data_dir()
        && !shared.is_downstream
    {
        tap_server = TapServer::start(&shared.tap, dir, &handle);
        kill_marker = KillMarker::set(dir, &input);
    }
    // Save each sink's initial state before sending, as the baseline for the first replay.
    shared.save();

    let (reports, reported) = mpsc::channel();
    let abandon = |_: &StartError| opening::abandon(&shared.branches, stop, &handle);
    let (queues, lanes) = start_lanes(&shared, lane_count).inspect_err(abandon)?;
    let sinks = start_sinks(&shared, inboxes, &reports).inspect_err(abandon)?;

    let sources = input.sources.len();
    let runners = Vec::from_iter(lanes.iter().map(|(_, runner)| runner.clone() as Arc<dyn InlineLane>));
    let steps = start_sources(&shared, input, queues, runners, stop, &reports, &handle);

    Ok(Supervisor {
        stop,
        steps,
        saved_at: Instant::now(),
        warned_at: (!shared.options.ends_by_itself()).then(Instant::now),
        outcome,
        reported,
        sources,
        sinks,
        lanes,
        downstream_outcomes,
        tap_server,
        kill_marker,
        shared,
        runtime,
    })
}

/// A lane's thread, and its runner, which a source may also call directly.
type Lane = (std::thread::JoinHandle<LaneTotals>, Arc<LaneRunner>);

/// Starts the lanes. Returns their queues too.
fn start_lanes(
    shared: &Arc<EngineState>,
    count: usize,
) -> Result<(Vec<Sender<SourceBatch>>, Vec<Lane>), StartError> {
    let mut queues = Vec::new();
    let mut lanes = Vec::new();
    for number in 0..count {
        let (queue, batches) = mpsc::channel();
        let runner = Arc::new(LaneRunner::new(shared.clone()));
        let own = runner.clone();
        let thread = spawn(&format!("lane-{number}"), move || own.run(batches, count))?;
        queues.push(queue);
        lanes.push((thread, runner));
    }
    Ok((queues, lanes))
}

/// Starts the sources, and returns the steps that stop them.
fn start_sources(
    shared: &Arc<EngineState>,
    input: RunInput,
    queues: Vec<Sender<SourceBatch>>,
    runners: Vec<Arc<dyn InlineLane>>,
    stop: &watch::Sender<bool>,
    reports: &Sender<ThreadReport>,
    handle: &Handle,
) -> StopSteps {
    let options = &shared.options;
    let once = options.ends_by_itself();
    let mode = RunMode { once, from_now: input.settings.from_now, live: options.has_waiting_user() && !once };

    // One per source, plus one for the root sender that theirs are derived from.
    let barrier = Arc::new(StartupBarrier::new(shared.clone(), input.sources.len() as u64 + 1));
    let inline_lane = if runners.len() == 1 { runners.first().cloned() } else { None };
    let mut root_sender =
        SourceSender::new(queues, inline_lane, input.settings.batch_memory(), input.positions, barrier)
            .with_multiplier(input.multiplies_events)
            .with_progress(options.progress.clone());
    if options.reading().is_none() || input.stores_events {
        // Stored events need ids that outlast the run. Other records keep their offsets, which also order them.
        root_sender = root_sender.with_date_test(Some(has_own_date));
    }
    if let Some(reading) = options.reading() {
        root_sender = root_sender
            .with_backlog_limit(reading.backlog_limit.clone())
            .with_exports(reading.exports.clone());
        if once && input.takes_any_order {
            root_sender = root_sender.with_part_lanes(runners, reading.takes_records_alone);
        }
    }

    let stop_signal =
        options.forwarding().map(|forwarding| forwarding.stop_signal.clone()).unwrap_or_default();
    let shutdown = forward_stop(stop, stop_signal.clone(), reports.clone(), handle);
    let engines =
        Vec::from_iter(input.sources.iter().filter_map(|(planned, _)| Some(planned.containers()?.0)));
    let hosts =
        Vec::from_iter(input.sources.iter().map(|(planned, _)| planned.containers()?.0.name_among(&engines)));
    let facts = StopFacts { settings: input.settings, once, has_streams: !engines.is_empty() };

    for ((planned, health), host) in input.sources.into_iter().zip(hosts) {
        let sender = root_sender.for_source(&planned.name).with_host(host).with_health(health.clone());
        let is_finite = planned.source.is_finite();
        let source = planned.source.run(sender, mode, shutdown.subscribe());
        handle.spawn(report_source(health, is_finite, handle.spawn(source), reports.clone()));
    }
    StopSteps::new(facts, stop_signal, shutdown, root_sender.last_read().clone())
}

/// Returns the sources' shutdown signal. It follows `stop` at once, unless a signal leaves it to the [`StopSteps`]. The
/// supervisor is woken in both cases.
fn forward_stop(
    stop: &watch::Sender<bool>,
    signal: Arc<OnceLock<StopSignal>>,
    reports: Sender<ThreadReport>,
    handle: &Handle,
) -> watch::Sender<bool> {
    let shutdown = watch::Sender::new(*stop.borrow() && signal.get().is_none());
    let (mut stop, forwarded) = (stop.subscribe(), shutdown.clone());
    handle.spawn(async move {
        if stop.wait_for(|stop| *stop).await.is_ok() && signal.get().is_none() {
            forwarded.send_replace(true);
        }
        drop(reports.send(ThreadReport::StopRequested));
    });
    shutdown
}

/// Starts a thread for each sink that has an inbox, and returns their number.
fn start_sinks(
    shared: &Arc<EngineState>,
    inboxes: Vec<SinkStart>,
    reports: &Sender<ThreadReport>,
) -> Result<usize, StartError> {
    let mut started = 0;
    for (at, inbox) in inboxes.into_iter().enumerate() {
        let Some((inbox, storage)) = inbox else { continue };
        let (shared, reports) = (shared.clone(), reports.clone());
        spawn(&format!("sink-{}", shared.branches[at].name), move || {
            // Always report the sink's exit, even after a panic.
            let run = || sink_worker::run(&shared, at, inbox, storage);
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
