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

use super::super::deployments::log_pipeline::LogPipeline;
use super::super::deployments::recent_calls::{CallPipeline, RecentCalls};
use super::super::run::{data_dir, homes, report};
use super::super::{DONE, FAILED, fail, kept_in};
use super::{MetricsArgs, sinks};

/// Tool call counts for a set of deployments.
pub(super) struct CountedCalls {
    /// The output of the `metrics` stage.
    pub(super) counted: MetricsSnapshot,
    /// Recent calls by container; `None` if incomplete.
    pub(super) lately: Option<HashMap<String, ToolCalls>>,
    /// Exit code; non-zero if reading the logs failed.
    pub(super) code: u8,
}

/// Counts tool calls and prints the source of the counts to stderr.
pub(super) async fn count(
    args: &MetricsArgs,
    since: Option<Nanos>,
    chosen: &[Deployment],
    window: Nanos,
) -> Result<CountedCalls, u8> {
    let dir = match &args.data_dir {
        Some(dir) => Some(kept_in(Some(dir))?),
        None => data_dir(None),
    };
    let running = match (since, dir) {
        (None, Some(dir)) => SavedCounts::look(&homes(&dir), chosen),
        _ => SavedCounts::default(),
    };
    let (kept, unread): (Vec<_>, Vec<_>) =
        chosen.iter().cloned().partition(|one| running.by.contains_key(&one.name));
    let mut all = CountedCalls { counted: running.counted, lately: Some(HashMap::new()), code: DONE };
    if !kept.is_empty() {
        let pipelines: BTreeSet<&str> = running.by.values().map(String::as_str).collect();
        eprintln!(
            "mcpp: tool calls of {} of {} deployments are counted by mcpp run ({}); --since TIME reads the logs",
            kept.len(),
            chosen.len(),
            pipelines.into_iter().collect::<Vec<_>>().join(", ")
        );
        // Health depends on the recent error rate, which the saved totals do not provide.
        all.lately = CallPipeline::read(&args.engine, &kept, window).all().await;
    }
    if !unread.is_empty() {
        let read = read(args, since, &unread, window, !kept.is_empty()).await?;
        all.counted.add(read.counted);
        all.lately = all.lately.zip(read.lately).map(|(kept, read)| kept.into_iter().chain(read).collect());
        all.code = read.code;
    }
    Ok(all)
}

/// Counts tool calls in the logs. `others` is set if a running pipeline covers other deployments.
async fn read(
    args: &MetricsArgs,
    since: Option<Nanos>,
    deployments: &[Deployment],
    window: Nanos,
    others: bool,
) -> Result<CountedCalls, u8> {
    let (last, tally) = (LastMetrics::default(), RecentCalls::new(window));
    let ids = deployments.iter().map(|one| format!("id:{}", one.id)).collect();
    let replace = |name: &str, _| match name {
        "metrics" => AnySink::Metrics(Box::new(last.clone())),
        _ => tally.sink(),
    };
    let failed = READ.failed.get();
    let mut reader = LogPipeline::start("metrics", args.to_source(ids, since), &sinks(None), replace, true)?;
    let ended = reader.ended().await;
    let (all, unreadable) = (deployments.len() as u64, READ.failed.get() - failed);
    let code = match ended {
        // An unreadable log makes its counts unknown; that is not a failure.
        Some(Ok(_)) if unreadable >= all => DONE,
        Some(Ok(outcome)) => report(&outcome).min(FAILED),
        Some(Err(error)) => return Err(fail(&error_chain(&error))),
        None => return Err(FAILED),
    };
    if unreadable < all {
        let whose = if others { format!("those of the other {all}") } else { "tool calls".to_owned() };
        eprintln!("mcpp: {whose} are counted in {}", range(since));
    }
    if unreadable > 0 {
        eprintln!("mcpp: {}", unknown(deployments, unreadable));
    }
    let counted = MetricsSnapshot::clone(&last.0.lock().unwrap_or_else(PoisonError::into_inner));
    Ok(CountedCalls { counted, lately: Some(tally.lately()), code })
}

/// Builds the message for counts that are unknown because logs are unreadable.
fn unknown(deployments: &[Deployment], unreadable: u64) -> String {
    match deployments {
        [one] => format!("tool calls of {} are not known: its log cannot be read", one.name),
        _ => format!(
            "tool calls of {unreadable} of {} deployments are not known: their logs cannot be read",
            deployments.len()
        ),
    }
}

/// Describes the range of logs that was read.
fn range(since: Option<Nanos>) -> String {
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
    by: BTreeMap<String, String>,
}

impl SavedCounts {
    fn look(homes: &[(Option<String>, PathBuf)], deployments: &[Deployment]) -> SavedCounts {
        let mut all = SavedCounts::default();
        for (name, home) in homes.iter().filter_map(|(name, home)| Some((name.as_ref()?, home))) {
            if !data_dir::is_running(home, name) {
                continue;
            }
            let left: Vec<&Deployment> =
                deployments.iter().filter(|one| !all.by.contains_key(&one.name)).collect();
            let counted = saved(home, name, &left);
            all.by.extend(names(&counted).into_iter().map(|one| (one.to_owned(), name.clone())));
            all.counted.add(counted);
        }
        all
    }
}

/// Loads a pipeline's checkpointed tool metrics for those of `deployments` that it reads.
pub(super) fn saved(home: &Path, pipeline: &str, deployments: &[&Deployment]) -> MetricsSnapshot {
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
    for fold in saved.folds.into_iter().collect::<BTreeMap<_, _>>().values() {
        let Some(mut counted) = saved_tools(&fold.get()) else { continue };
        for family in &mut counted.families {
            family.series.retain(|one| one.label("deployment").is_some_and(|name| left.contains(name)));
        }
        left.retain(|name| !names(&counted).contains(name));
        all.add(counted);
    }
    all
}

/// Returns the deployment names that occur in the metrics.
fn names(metrics: &MetricsSnapshot) -> BTreeSet<&str> {
    let series = metrics.families.iter().flat_map(|family| &family.series);
    series.filter_map(|series| series.label("deployment")).collect()
}

/// A sink that keeps the last metrics for the command.
#[derive(Clone, Default)]
struct LastMetrics(Arc<Mutex<Arc<MetricsSnapshot>>>);

impl MetricSink for LastMetrics {
    fn open(&self) -> Result<(), SendError> {
        Ok(())
    }

    fn show(&self, metrics: Arc<MetricsSnapshot>) {
        *self.0.lock().unwrap_or_else(PoisonError::into_inner) = metrics;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        Box::pin(async { Ok(()) })
    }
}
