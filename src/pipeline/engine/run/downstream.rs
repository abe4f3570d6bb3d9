//! Downstream runs: everything after an aggregator runs as a separate pipeline with an [`AggregateQueue`] as its
//! source.

use std::sync::mpsc;
use std::sync::{Arc, Mutex, PoisonError};
use std::thread::JoinHandle;

use tokio::sync::watch;

use crate::base::event::{BoxFuture, Schema};
use crate::base::metrics::MetricsSnapshot;
use crate::base::telemetry::health::SinkHealth;
use crate::base::telemetry::{BranchCounters, Progress, error_chain};
use crate::pipeline::checkpoint::snapshot::Checkpoint;
use crate::pipeline::engine::aggregate_queue::{AggregateQueue, AggregateQueues, QueueSource};
use crate::pipeline::engine::{EngineOptions, RunOutcome, StartError};
use crate::pipeline::plan::{Branch, Plan, PlannedSource, RunSettings};
use crate::pipeline::sinks::shared::delivery::DeliverySettings;
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::{AnySink, SendError};
use crate::pipeline::stages::watch::StepWatch;

/// In-flight byte budget of a downstream run.
const MEMORY_BUDGET: usize = 8 << 20;

/// A branch's counters and sink health.
pub(super) type BranchTelemetry = (Arc<BranchCounters>, Arc<SinkHealth>);

/// Outcomes of finished downstream runs.
pub(super) type Outcomes = Arc<Mutex<Vec<RunOutcome>>>;

/// One aggregator's downstream runs, acting as the sink of its branch.
struct DownstreamRuns {
    runs: Vec<DownstreamRun>,
    outcomes: Outcomes,
}

/// One downstream run.
struct DownstreamRun {
    queue: Arc<AggregateQueue>,
    /// Taken when the run starts.
    run: Mutex<Option<PendingRun>>,
    thread: Mutex<Option<JoinHandle<Result<RunOutcome, StartError>>>>,
}

struct PendingRun {
    plan: Plan,
    options: EngineOptions,
    context: DownstreamContext,
    stop: watch::Sender<bool>,
}

/// State that a downstream run shares with its upstream run.
pub(super) struct DownstreamContext {
    /// Name of its own checkpoint.
    pub(super) checkpoint: String,
    pub(super) telemetry: BranchTelemetry,
    /// Signalled once the run has started.
    pub(super) started: Option<mpsc::Sender<()>>,
}

/// Splits off downstream runs: one after each aggregator that emits events, and one for each branch in `late`, which
/// receives an aggregator's late events.
pub(super) fn split_downstream(
    plan: &mut Plan,
    shares: &[BranchTelemetry],
    mut late: Vec<(Branch, BranchTelemetry)>,
    saved: &Checkpoint,
    options: &EngineOptions,
    stop: &watch::Sender<bool>,
) -> (Vec<AggregateQueues>, Outcomes) {
    let outcomes = Outcomes::default();
    let mut queues = Vec::new();
    let persistent =
        options.data_dir().is_some() && plan.sources.iter().any(|source| source.source.resumes());
    let (name, settings) = (plan.name.clone(), plan.run.clone());
    let new_run = |kind: &'static str, schema: Schema, branch: Branch, share: BranchTelemetry| {
        let queue =
            Arc::new(AggregateQueue::new(&name, &branch.name, persistent, saved.made.get(&branch.name)));
        let source = QueueSource { queue: queue.clone(), schema, persistent };
        let checkpoint = format!("{name}~{}", branch.name);
        let plan = Plan {
            name: name.clone(),
            claim: None,
            sources: vec![PlannedSource { name: "made".into(), kind, source: Box::new(source) }],
            stages: Vec::new(),
            branches: vec![Branch { late_of: None, ..branch }],
            run: RunSettings { memory: MEMORY_BUDGET, lanes: Some(1), ..settings.clone() },
            web: None,
            // The upstream run reports on these stages too.
            watch: StepWatch::default(),
        };
        // The upstream run reports progress, including the failed checkpoints of this run.
        let progress = Progress { checkpoints: options.progress.checkpoints.clone(), ..Progress::default() };
        let options = EngineOptions { progress: Arc::new(progress), ..options.clone() };
        let run = PendingRun {
            plan,
            options,
            context: DownstreamContext { checkpoint, telemetry: share, started: None },
            stop: stop.clone(),
        };
        DownstreamRun { queue, run: Mutex::new(Some(run)), thread: Mutex::default() }
    };
    for (mut branch, share) in std::mem::take(&mut plan.branches).into_iter().zip(shares) {
        let mut branch_queues = AggregateQueues::default();
        let emits_events = !matches!(branch.sink, AnySink::Metrics(_));
        if let Some(aggregator) = branch.aggregator.take_if(|_| emits_events) {
            let downstream = Branch {
                name: branch.name.clone(),
                kind: branch.kind,
                stages: branch.downstream,
                aggregator: None,
                downstream: Vec::new(),
                late_of: None,
                delivery: branch.delivery,
                spool: branch.spool,
                sink: branch.sink,
            };
            let mut runs =
                vec![new_run(aggregator.kind, aggregator.schema.clone(), downstream, share.clone())];
            branch_queues.emitted = Some(runs[0].queue.clone());
            if let Some(at) = late.iter().position(|(late, _)| late.late_of.as_ref() == Some(&branch.name)) {
                let (late, share) = late.swap_remove(at);
                let run = new_run(aggregator.kind, Schema::default(), late, share);
                branch_queues.late = Some(run.queue.clone());
                runs.push(run);
            }
            branch = Branch {
                name: branch.name,
                kind: branch.kind,
                stages: branch.stages,
                aggregator: Some(aggregator),
                downstream: Vec::new(),
                late_of: None,
                delivery: DeliverySettings::default(),
                spool: None,
                sink: AnySink::Metrics(Box::new(DownstreamRuns { runs, outcomes: outcomes.clone() })),
            };
        }
        plan.branches.push(branch);
        queues.push(branch_queues);
    }
    (queues, outcomes)
}

impl DownstreamRun {
    fn start(&self) -> Result<(), SendError> {
        let Some(PendingRun { plan, options, context, stop }) =
            self.run.lock().unwrap_or_else(PoisonError::into_inner).take()
        else {
            return Ok(());
        };
        let destination = plan.branches[0].name.clone();
        let (started, started_rx) = mpsc::channel();
        let context = DownstreamContext { started: Some(started), ..context };
        let body = move || super::run_with_context(plan, options, &stop, Some(context));
        let thread = std::thread::Builder::new().name(format!("downstream-{destination}")).spawn(body);
        let thread =
            thread.map_err(|cause| SendError::Unreachable { destination: destination.clone(), cause })?;
        if started_rx.recv().is_ok() {
            *self.thread.lock().unwrap_or_else(PoisonError::into_inner) = Some(thread);
            return Ok(());
        }
        Err(match thread.join() {
            Ok(Err(StartError::Sink { cause, .. })) => cause,
            Ok(Err(error)) => SendError::Refused { destination, reason: error_chain(&error) },
            Ok(Ok(_)) | Err(_) => {
                SendError::Refused { destination, reason: "the downstream run did not start".to_owned() }
            }
        })
    }
}

impl MetricSink for DownstreamRuns {
    fn open(&self) -> Result<(), SendError> {
        self.runs.iter().try_for_each(DownstreamRun::start)
    }

    fn publish(&self, _metrics: Arc<MetricsSnapshot>) {
        self.runs.iter().for_each(|run| run.queue.publish());
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        self.runs.iter().for_each(|run| run.queue.close());
        for run in &self.runs {
            let thread = run.thread.lock().unwrap_or_else(PoisonError::into_inner).take();
            // Blocking is fine: the caller only waits for this.
            let failed = match thread.map(JoinHandle::join) {
                None => continue,
                Some(Ok(Ok(outcome))) => {
                    self.outcomes.lock().unwrap_or_else(PoisonError::into_inner).push(outcome);
                    continue;
                }
                Some(Ok(Err(error))) => error_chain(&error),
                Some(Err(_)) => "the downstream run panicked".to_owned(),
            };
            let failed = vec![format!("sink {}: {failed}", run.queue.sink)];
            let outcome = RunOutcome { failed, ..RunOutcome::default() };
            self.outcomes.lock().unwrap_or_else(PoisonError::into_inner).push(outcome);
        }
        Box::pin(std::future::ready(Ok(())))
    }
}
