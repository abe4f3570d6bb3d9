//! Opens the checkpoint and the sinks of a run, and builds the state that its threads share.
//!
//! A run checks that it can spawn its threads before it opens sources and sinks.

use std::collections::HashMap;
use std::path::Path;
use std::sync::Arc;
use std::time::Instant;

use tokio::runtime::Handle;
use tokio::sync::watch;

use super::DetachedRuntime;
use super::downstream::{self, BranchTelemetry, DownstreamContext};
use crate::base::telemetry::Progress;
use crate::base::telemetry::health::SourceHealth;
use crate::pipeline::checkpoint::data_dir::lost_checkpoint;
use crate::pipeline::checkpoint::snapshot::{Checkpoint, SavedPartition};
use crate::pipeline::engine::aggregate_state::{self, AggregateStore};
use crate::pipeline::engine::checkpointer::{self, Checkpointer};
use crate::pipeline::engine::external_commits::ExternalCommits;
use crate::pipeline::engine::open_sinks::{self, SinkStart};
use crate::pipeline::engine::save_failure::SaveFailure;
use crate::pipeline::engine::{
    EngineOptions, EngineState, Remains, RunOutcome, StartError, Stopping, threads,
};
use crate::pipeline::plan::{Branch, Plan, PlannedSource, RunSettings};
use crate::pipeline::sinks::shared::AnySink;
use crate::pipeline::sinks::shared::dead_letter::DeadLetters;

/// Threads of the runtime that sinks and sources share.
const WORKERS: usize = 2;

/// A run whose sinks are open, and whose threads have not started.
pub(super) struct OpenRun {
    pub shared: Arc<EngineState>,
    pub input: RunInput,
    /// One per branch.
    pub inboxes: Vec<SinkStart>,
    pub downstream_outcomes: downstream::Outcomes,
    /// The part of the outcome that is known at the start.
    pub outcome: RunOutcome,
    pub lane_count: usize,
    pub runtime: DetachedRuntime,
}

/// The sources of a run, and what they must know of the plan.
pub(super) struct RunInput {
    pub sources: Vec<(PlannedSource, Arc<SourceHealth>)>,
    pub positions: HashMap<String, SavedPartition>,
    pub settings: RunSettings,
    pub multiplies_events: bool,
    /// Whether any sink stores events.
    pub stores_events: bool,
    /// Whether every sink only reduces events to totals.
    pub takes_any_order: bool,
}

pub(super) fn open(
    mut plan: Plan,
    options: EngineOptions,
    stop: &watch::Sender<bool>,
    context: Option<DownstreamContext>,
) -> Result<OpenRun, StartError> {
    // These are facts about the plan as the user wrote it, before the branches behind aggregators leave it.
    let multiplies_events = plan.multiplies_events();
    let stores_events = plan.branches.iter().any(|branch| branch.sink.stores_events());
    let takes_any_order = plan.branches.iter().all(|branch| matches!(branch.sink, AnySink::Summary(_)));
    let orphaned_spools = match (options.data_dir(), &context) {
        (Some(dir), None) => open_sinks::find_orphaned_spools(&plan, dir),
        _ => Vec::new(),
    };

    // Late-event branches receive nothing from this run's sources.
    let late = plan.branches.extract_if(.., |branch| branch.late_of.is_some());
    let late = Vec::from_iter(late.map(|branch| (branch, BranchTelemetry::default())));

    let name = context.as_ref().map_or(&plan.name, |context| &context.checkpoint).clone();
    let (checkpointer, mut saved) = open_checkpoint(&plan, &name, &options)?;
    if let Some(aside) = options.data_dir().and_then(|dir| lost_checkpoint(dir, &name)) {
        resume_without_checkpoint(&mut plan, &mut saved, &aside);
    }
    let saves_positions = checkpointer.is_some() && plan.sources.iter().any(|one| one.source.resumes());
    let can_replay = checkpointer.is_some() && plan.sources.iter().all(|one| one.source.resumes());

    let (lane_count, runtime) = reserve_threads(&plan)?;
    let handle = runtime.handle();

    let telemetry: Vec<BranchTelemetry> = match &context {
        Some(context) => vec![context.telemetry.clone()],
        None => plan.branches.iter().map(|_| BranchTelemetry::default()).collect(),
    };
    let of_every_sink = plan.branches.iter().zip(&telemetry).chain(late.iter().map(|(one, own)| (one, own)));
    let of_every_sink = Vec::from_iter(of_every_sink.map(|(one, own)| (one.name.clone(), own.clone())));
    let (queues, downstream_outcomes) =
        downstream::split_downstream(&mut plan, &telemetry, late, &saved, &options, stop);
    let (counters, health): (Vec<_>, Vec<_>) = telemetry.into_iter().unzip();

    let (sinks, inboxes) = open_sinks::open_all(&plan, &saved, &options, &health, &handle)
        .inspect_err(|_| abandon(&plan.branches, stop, &handle))?;
    let aggregates =
        AggregateStore::new(&plan.branches, &saved, queues, &counters, saves_positions, stop.subscribe())
            .with_end_time(options.forwarding().and_then(|forwarding| forwarding.end_time));

    let is_downstream = context.is_some();
    if let Some(started) = context.and_then(|context| context.started) {
        // The upstream run waits for this signal.
        let _ = started.send(());
    }

    let branches = of_every_sink.iter().map(|(name, (counters, _))| (name.clone(), counters.clone()));
    let outcome = RunOutcome { branches: branches.collect(), can_replay, ..RunOutcome::default() };
    let input = RunInput {
        sources: show_components(&options.progress, plan.sources, &outcome, of_every_sink),
        positions: saved.partitions,
        settings: plan.run,
        multiplies_events,
        stores_events,
        takes_any_order,
    };
    let shared = Arc::new(EngineState {
        started: Instant::now(),
        tap: options.forwarding().map(|forwarding| forwarding.tap.clone()).unwrap_or_default(),
        step_watch: plan.watch,
        is_downstream,
        stages: plan.stages,
        branches: plan.branches,
        sinks,
        counters,
        health,
        saves_positions,
        checkpointer,
        aggregates,
        external_commits: ExternalCommits::default(),
        dead_letters: DeadLetters::new(options.data_dir()),
        remains: Remains { orphaned_spools, ..Remains::default() },
        stopping: Stopping::new(options.has_waiting_user()),
        save_failure: SaveFailure::new(options.progress.checkpoints.clone()),
        options,
    });
    Ok(OpenRun { shared, input, inboxes, downstream_outcomes, outcome, lane_count, runtime })
}

/// Ends a run that cannot start. It closes any downstream runs that have started, because the next run needs their files.
pub(super) fn abandon(branches: &[Branch], stop: &watch::Sender<bool>, handle: &Handle) {
    stop.send_replace(true);
    aggregate_state::close(branches, handle);
}

/// Returns the number of lanes and the runtime, if the system has threads for the whole run.
fn reserve_threads(plan: &Plan) -> Result<(usize, DetachedRuntime), StartError> {
    let cores = || std::thread::available_parallelism().map_or(1, |cores| cores.get());
    let lanes = plan.run.lanes.unwrap_or_else(cores).max(1);

    // Each source needs a reader thread and one for file notifications. One more runs short blocking tasks.
    threads::check_available(WORKERS + lanes + plan.branches.len() + 2 * plan.sources.len() + 1)?;
    Ok((lanes, DetachedRuntime(Some(threads::start_runtime(WORKERS)?))))
}

/// Adds the sources and the sinks to the live counters. Returns each source with the place for its faults.
fn show_components(
    progress: &Progress,
    sources: Vec<PlannedSource>,
    outcome: &RunOutcome,
    sinks: Vec<(String, BranchTelemetry)>,
) -> Vec<(PlannedSource, Arc<SourceHealth>)> {
    let mut shown = Vec::new();
    for planned in sources {
        let health = progress.sources.add(&planned.name, planned.kind);
        shown.push((planned, health));
    }

    // Reusing a `Progress` is a caller error; it keeps the first run's counters.
    let _ = progress.branches.set(outcome.branches.clone());
    let _ = progress.sinks.set(sinks.into_iter().map(|(name, (_, health))| (name, health)).collect());
    shown
}

/// Opens the checkpoint `name` if there is a data directory, and returns the saved state that still fits the plan.
fn open_checkpoint(
    plan: &Plan,
    name: &str,
    options: &EngineOptions,
) -> Result<(Option<Checkpointer>, Checkpoint), StartError> {
    let (checkpointer, mut saved) = match options.data_dir() {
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
