//! Tool call counts of deployments, taken from a running pipeline if possible, else from their logs.
//!
//! * A running pipeline's counts survive log rotation. Those of a stopped pipeline are stale and ignored.
//! * A pipeline's counts apply only to containers whose position it has saved, not to namesakes on another container
//!   engine.
//! * With `--since`, only the logs are used.

use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex, PoisonError};

use crate::checkpoint::data_dir;
use crate::event::{BoxFuture, Nanos, time};
use crate::metrics::MetricsSnapshot;
use crate::output::metric_sink::MetricSink;
use crate::output::{AnySink, SendError};
use crate::platform::Deployment;
use crate::platform::health::ToolCalls;
use crate::stages::metrics::saved_tools;
use crate::telemetry::error_chain;
use crate::telemetry::read_counters::READ;

use super::super::data_dirs::{data_dir, pipeline_dirs};
use super::super::deployments::log_pipeline::LogPipeline;
use super::super::deployments::recent_calls::{CallPipeline, RecentCalls};
use super::super::run_report::report;
use super::super::{CommandError, DONE, FAILED, existing_data_dir, fail};
use super::{MetricsArgs, sinks};

/// Tool call counts for a set of deployments.
pub(super) struct CountedCalls {
    /// The output of the `metrics` stage.
    pub(super) counted: MetricsSnapshot,
    /// Recent calls by container; `None` if incomplete.
    pub(super) recent: Option<HashMap<String, ToolCalls>>,
    /// Exit code; non-zero if reading the logs failed.
    pub(super) code: u8,
}

/// Counts tool calls and prints the source of the counts to stderr.
pub(super) async fn count(
    args: &MetricsArgs,
    since: Option<Nanos>,
    chosen: &[Deployment],
    window: Nanos,
) -> Result<CountedCalls, CommandError> {
    let dir = match &args.data_dir {
        Some(dir) => Some(existing_data_dir(Some(dir))?),
        None => data_dir(None),
    };
    let running = match (since, dir) {
        (None, Some(dir)) => SavedCounts::load(&pipeline_dirs(&dir), chosen),
        _ => SavedCounts::default(),
    };
    let (covered, uncovered): (Vec<_>, Vec<_>) =
        chosen.iter().cloned().partition(|one| running.pipeline_by_deployment.contains_key(&one.name));
    let mut all = CountedCalls { counted: running.counted, recent: Some(HashMap::new()), code: DONE };
    if !covered.is_empty() {
        let pipelines: BTreeSet<&str> = running.pipeline_by_deployment.values().map(String::as_str).collect();
        eprintln!(
            "mcpp: tool calls of {} of {} deployments are counted by mcpp run ({}); --since TIME reads the logs",
            covered.len(),
            chosen.len(),
            pipelines.into_iter().collect::<Vec<_>>().join(", ")
        );
        // Health depends on the recent error rate, which the saved totals do not provide.
        all.recent = CallPipeline::read(&args.engine, &covered, window).finish().await;
    }
    if !uncovered.is_empty() {
        let mut read = count_in_logs(args, since, &uncovered, window, !covered.is_empty()).await?;
        // A proxy's log counts for its target, which a pipeline may cover.
        let is_covered = |name: &str| running.pipeline_by_deployment.contains_key(name);
        for family in &mut read.counted.families {
            family.series.retain(|one| !one.label("deployment").is_some_and(is_covered));
        }
        all.counted.merge(read.counted);
        all.recent = all.recent.zip(read.recent).map(|(kept, read)| read.into_iter().chain(kept).collect());
        all.code = read.code;
    }
    Ok(all)
}

/// Counts tool calls in the logs. `others` is set if a running pipeline covers other deployments.
async fn count_in_logs(
    args: &MetricsArgs,
    since: Option<Nanos>,
    deployments: &[Deployment],
    window: Nanos,
    others: bool,
) -> Result<CountedCalls, CommandError> {
    let (last, recent_calls) = (LastMetrics::default(), RecentCalls::new(window));
    let ids = deployments.iter().map(|one| format!("id:{}", one.id)).collect();
    let replace = |name: &str, _| match name {
        "metrics" => AnySink::Metrics(Box::new(last.clone())),
        _ => recent_calls.sink(),
    };
    let failed = READ.failed.get();
    let mut reader = LogPipeline::start("metrics", args.to_source(ids, since), &sinks(None), replace, true)?;
    let ended = reader.wait().await;
    let (all, unreadable) = (deployments.len() as u64, READ.failed.get() - failed);
    let code = match ended {
        // An unreadable log makes its counts unknown; that is not a failure.
        Some(Ok(_)) if unreadable >= all => DONE,
        Some(Ok(outcome)) => report(&outcome).min(FAILED),
        Some(Err(error)) => return Err(fail(&error_chain(&error))),
        None => return Err(CommandError::reported(FAILED)),
    };
    if unreadable < all {
        let subject = if others { format!("those of the other {all}") } else { "tool calls".to_owned() };
        eprintln!("mcpp: {subject} are counted in {}", describe_range(since));
    }
    if unreadable > 0 {
        eprintln!("mcpp: {}", unreadable_message(deployments, unreadable));
    }
    let counted = last.snapshot();
    Ok(CountedCalls { counted, recent: Some(recent_calls.in_window()), code })
}

/// Builds the message for counts that are unknown because logs are unreadable.
fn unreadable_message(deployments: &[Deployment], unreadable: u64) -> String {
    match deployments {
        [one] => format!("tool calls of {} are not known: its log cannot be read", one.name),
        _ => format!(
            "tool calls of {unreadable} of {} deployments are not known: their logs cannot be read",
            deployments.len()
        ),
    }
}

/// Describes the range of logs that was read.
fn describe_range(since: Option<Nanos>) -> String {
    match since {
        Some(since) => format!("logs since {}", time::to_rfc3339(since)),
        None => "all retained logs; use --since TIME to read less".to_owned(),
    }
}

/// Counts from the checkpoints of running pipelines.
#[derive(Default)]
struct SavedCounts {
    counted: MetricsSnapshot,
    /// Names of the pipelines, by deployment.
    pipeline_by_deployment: BTreeMap<String, String>,
}

impl SavedCounts {
    fn load(homes: &[(Option<String>, PathBuf)], deployments: &[Deployment]) -> SavedCounts {
        let mut all = SavedCounts::default();
        for (name, home) in homes.iter().filter_map(|(name, home)| Some((name.as_ref()?, home))) {
            if !data_dir::is_running(home, name) {
                continue;
            }
            let left: Vec<&Deployment> = deployments
                .iter()
                .filter(|one| !all.pipeline_by_deployment.contains_key(&one.name))
                .collect();
            let counted = load_saved(home, name, &left);
            all.pipeline_by_deployment
                .extend(deployment_names(&counted).into_iter().map(|one| (one.to_owned(), name.clone())));
            all.counted.merge(counted);
        }
        all
    }
}

/// Loads a pipeline's checkpointed tool metrics for those of `deployments` that it reads.
pub(super) fn load_saved(home: &Path, pipeline: &str, deployments: &[&Deployment]) -> MetricsSnapshot {
    let saved = data_dir::peek(home, pipeline).unwrap_or_else(|error| {
        tracing::warn!("cannot read the saved counts of pipeline {pipeline}: {}", error_chain(&error));
        None
    });
    let saved = saved.unwrap_or_default();
    let read: HashSet<&str> = saved.partitions.keys().filter_map(|key| key.rsplit('/').next()).collect();
    let mut left: HashSet<&str> =
        deployments.iter().filter(|one| read.contains(&*one.id)).map(|one| &*one.name).collect();
    let mut all = MetricsSnapshot::default();
    // Two sinks may count the same deployment; use the first.
    for aggregator in saved.folds.into_iter().collect::<BTreeMap<_, _>>().values() {
        let Some(mut counted) = saved_tools(&aggregator.get()) else { continue };
        for family in &mut counted.families {
            family.series.retain(|one| one.label("deployment").is_some_and(|name| left.contains(name)));
        }
        left.retain(|name| !deployment_names(&counted).contains(name));
        all.merge(counted);
    }
    all
}

/// Returns the deployment names that occur in the metrics.
fn deployment_names(metrics: &MetricsSnapshot) -> BTreeSet<&str> {
    let series = metrics.families.iter().flat_map(|family| &family.series);
    series.filter_map(|series| series.label("deployment")).collect()
}

/// A sink that keeps the last metrics for the command.
#[derive(Clone, Default)]
pub(super) struct LastMetrics(Arc<Mutex<Arc<MetricsSnapshot>>>);

impl LastMetrics {
    /// Returns a copy of the last metrics.
    pub(super) fn snapshot(&self) -> MetricsSnapshot {
        MetricsSnapshot::clone(&self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl MetricSink for LastMetrics {
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = metrics;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async { Ok(()) })
    }
}
