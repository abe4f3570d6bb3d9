//! Counts recent tool calls as a health signal, using an internal pipeline over the deployments' logs.
//!
//! * A single poll reads the existing logs for at most a few seconds; after a timeout the counts are unknown.
//! * For repeated polls, a second pipeline follows the logs and each poll queries the window. The first poll gives the
//!   same result as a single one, and the counts stay unknown until the existing logs are read.
//! * Calls are bucketed by the second in which they ended, so that old ones expire from the window.

use std::collections::{BTreeMap, HashMap, HashSet};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde_json::json;

use crate::config::{Diags, Settings};
use crate::event::reducer::{AnyAggregate, Reducer};
use crate::event::unix_now;
use crate::event::{Batch, Cell, Column, Field, NO_TIME, Nanos, Row, SECOND, Schema};
use crate::output::{EventInterest, SendError, SummarySink};
use crate::platform::Deployment;
use crate::platform::deployment::ContainerState;
use crate::platform::health::ToolCalls;

use super::log_reader::{LogReader, LogRequest, docker_source};
use crate::platform::discovery::EngineChoice;

/// How long a poll waits for the logs to be read.
pub const READ_TIMEOUT: Duration = Duration::from_secs(4);

/// How far back the logs are searched for any tool call, as in `mcpp doctor`.
pub const LOOKBACK: Nanos = 6 * 3_600 * SECOND;

/// How long `status` waits for that search.
const LOOKBACK_TIMEOUT: Duration = Duration::from_secs(2);

/// Tool calls by container and second.
#[derive(Debug, Default)]
pub struct RecentCalls {
    window: Nanos,
    /// Per-second buckets by container id.
    by_container: Mutex<HashMap<Box<str>, BTreeMap<i64, ToolCalls>>>,
    running: Mutex<RunningCalls>,
}

/// The latest [`ToolCalls::running`] by container id.
type RunningCalls = HashMap<Box<str>, Option<(u64, Nanos)>>;

/// The calls of one batch.
#[derive(Default)]
struct BatchCalls {
    /// Container id, second and counts.
    ended: Vec<(Box<str>, i64, ToolCalls)>,
    running: RunningCalls,
}

impl RecentCalls {
    /// Creates an empty counter with a window of `window` nanoseconds.
    pub fn new(window: Nanos) -> Arc<RecentCalls> {
        Arc::new(RecentCalls { window, ..RecentCalls::default() })
    }

    /// Returns a sink that feeds this counter.
    pub fn sink(self: &Arc<RecentCalls>) -> impl SummarySink + use<> {
        CallCounterSink(self.clone())
    }

    /// Returns each container's calls in the current window.
    pub fn in_window(&self) -> HashMap<String, ToolCalls> {
        self.since(unix_now().saturating_sub(self.window))
    }

    fn add(&self, found: &mut BatchCalls) {
        self.running.lock().unwrap_or_else(PoisonError::into_inner).extend(found.running.drain());
        let mut by_container = self.by_container.lock().unwrap_or_else(PoisonError::into_inner);
        for (id, second, calls) in found.ended.drain(..) {
            let buckets = by_container.entry(id).or_default();
            buckets.entry(second).or_default().add(&calls);
            // Bound the number of buckets, whatever timestamps the log contains.
            while buckets.len() as i64 > self.window / SECOND + 1 {
                buckets.pop_first();
            }
        }
    }

    /// Raises each bucket to its count in `other`. Both may have read the same records, and neither overcounts.
    fn raise_to(&self, other: &RecentCalls) {
        let newer = other.running.lock().unwrap_or_else(PoisonError::into_inner).clone();
        self.running.lock().unwrap_or_else(PoisonError::into_inner).extend(newer);
        let mut by_container = self.by_container.lock().unwrap_or_else(PoisonError::into_inner);
        let first = unix_now().saturating_sub(self.window).div_euclid(SECOND);
        for (id, theirs) in other.by_container.lock().unwrap_or_else(PoisonError::into_inner).iter_mut() {
            *theirs = theirs.split_off(&first);
            let buckets = by_container.entry(id.clone()).or_default();
            for (second, calls) in theirs {
                let own = buckets.entry(*second).or_default();
                let (count, errors) = (own.calls.max(calls.calls), own.errors.max(calls.errors));
                let shows_errors = own.shows_errors || calls.shows_errors;
                *own = ToolCalls {
                    calls: count,
                    errors,
                    shows_errors,
                    ..if calls.timed > own.timed { *calls } else { *own }
                };
            }
        }
    }

    /// Drops buckets before `start` and sums the rest per container.
    fn since(&self, start: Nanos) -> HashMap<String, ToolCalls> {
        let mut by_container = self.by_container.lock().unwrap_or_else(PoisonError::into_inner);
        let first = start.div_euclid(SECOND);
        let mut sums = HashMap::with_capacity(by_container.len());
        for (id, buckets) in by_container.iter_mut() {
            *buckets = buckets.split_off(&first);
            let mut sum = ToolCalls::default();
            buckets.values().for_each(|calls| sum.add(calls));
            sums.insert(id.to_string(), sum);
        }
        for (id, running) in self.running.lock().unwrap_or_else(PoisonError::into_inner).iter() {
            sums.entry(id.to_string()).or_default().running = *running;
        }
        sums
    }
}

/// Sink that counts tool calls.
struct CallCounterSink(Arc<RecentCalls>);

impl Reducer for CallCounterSink {
    type Delta = BatchCalls;

    fn absorb(&self, scratch: &mut BatchCalls, batch: &Batch) {
        let mut count = |field: Field, to_calls: fn(&Cell) -> Option<ToolCalls>| {
            let column = batch.columns().iter().find(|(name, _)| *name == field);
            let Some((_, Column::Sparse(cells))) = column else { return };
            for (number, cell) in cells {
                let row = &batch.rows[*number as usize];
                let Some(mut calls) = to_calls(cell).filter(|_| row.alive()) else { continue };
                calls.shows_errors =
                    batch.calls.iter().any(|coverage| coverage.origin == row.origin && coverage.shows.errors);
                let origin = &batch.origins[usize::from(row.origin)].origin;
                if let Some(id) = &origin.container {
                    scratch.ended.push((id.as_str().into(), time_of(row).div_euclid(SECOND), calls));
                }
            }
        };
        for coverage in &batch.calls {
            let id = batch
                .origins
                .get(usize::from(coverage.origin))
                .and_then(|origin| origin.origin.container.as_deref());
            let (Some(id), Some(running)) = (id, &coverage.running) else { continue };
            let oldest = running.iter().map(|call| call.since).filter(|since| *since != NO_TIME).min();
            scratch.running.insert(id.into(), oldest.map(|since| (running.len() as u64, since)));
        }
        count(Field::TOOL_CALL, |cell| (*cell == Cell::Bool(true)).then(|| ToolCalls::new(1, 0)));
        count(Field::TOOL_ERROR, |cell| (*cell != Cell::Missing).then(|| ToolCalls::new(0, 1)));
        count(Field::TOOL_DURATION, |cell| match *cell {
            Cell::Duration(took) => {
                Some(ToolCalls { timed: 1, total_duration: took, max_duration: took, ..ToolCalls::default() })
            }
            _ => None,
        });
    }

    /// Adds to the shared counts, because they are read while the pipeline runs.
    fn merge(&self, _: &mut BatchCalls, from: &mut BatchCalls) {
        self.0.add(from);
    }
}

impl SummarySink for CallCounterSink {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn wants(&self) -> EventInterest {
        EventInterest::ToolEvents
    }

    fn finish(&self, _: &AnyAggregate) -> Result<(), SendError> {
        Ok(())
    }
}

/// Returns the container engine's time, falling back to the record's own timestamp.
fn time_of(row: &Row) -> Nanos {
    if row.engine_time == NO_TIME { row.timestamp } else { row.engine_time }
}

/// A pipeline that counts tool calls.
pub struct CallPipeline {
    counts: Arc<RecentCalls>,
    /// `None` once the pipeline has ended.
    reader: Option<LogReader>,
    is_complete: bool,
}

impl CallPipeline {
    /// Starts reading the existing logs of these deployments.
    pub fn read(engine: &EngineChoice, chosen: &[Deployment], window: Nanos) -> CallPipeline {
        CallPipeline::start(engine, chosen, &[], window, true)
    }

    /// Starts reading the logs of these deployments. Unless `once`, also follows new deployments that match `names`, or
    /// all new ones if `names` is empty.
    fn start(
        engine: &EngineChoice,
        chosen: &[Deployment],
        names: &[String],
        window: Nanos,
        once: bool,
    ) -> CallPipeline {
        let start = unix_now().saturating_sub(window);
        let settings = if once || !names.is_empty() {
            let running =
                chosen.iter().filter(|one| one.state == ContainerState::Running).map(|one| one.id.as_str());
            let names = names.iter().map(String::as_str).filter(|_| !once);
            json!({ "targets": running.chain(names).collect::<Vec<_>>() })
        } else {
            json!({ "all": true })
        };
        let counts = RecentCalls::new(window);
        let request =
            LogRequest::new("status", docker_source(engine, Some(start), settings)).reduce(counts.sink());
        let reader = if once { request.read() } else { request.follow() };
        CallPipeline { counts, reader: reader.ok(), is_complete: false }
    }

    /// Waits for the final counts. Returns `None` on timeout or failure.
    pub async fn finish(mut self) -> Option<HashMap<String, ToolCalls>> {
        self.wait(READ_TIMEOUT).await.then(|| self.counts.in_window())
    }

    /// Waits for the pipeline to finish. Returns `false` on failure, or if it is still reading after `timeout`.
    async fn wait(&mut self, timeout: Duration) -> bool {
        if let Some(reader) = &mut self.reader {
            match tokio::time::timeout(timeout, reader.wait()).await {
                Ok(ended) => (self.reader, self.is_complete) = (None, ended.is_ok()),
                Err(_) => tracing::info!("counting tool calls timed out: the logs are too long"),
            }
        }
        self.is_complete
    }
}

/// Counts tool calls across repeated polls.
pub struct CallWatcher {
    /// Reads the logs that existed at the first poll.
    first: CallPipeline,
    /// Counts from the followed logs.
    following: Arc<RecentCalls>,
    /// The pipeline that follows the logs, unless the caller runs it.
    _follower: Option<LogReader>,
    /// How long the next poll waits for `first`.
    timeout: Duration,
    started: Nanos,
}

impl CallWatcher {
    /// Starts following the logs of these deployments and of new ones that match `names`, or of all new ones if `names`
    /// is empty.
    pub fn start(
        engine: &EngineChoice,
        chosen: &[Deployment],
        names: &[String],
        window: Nanos,
    ) -> CallWatcher {
        let CallPipeline { counts, reader, .. } = CallPipeline::start(engine, chosen, names, window, false);
        CallWatcher {
            _follower: reader,
            ..CallWatcher::new(CallPipeline::read(engine, chosen, window), counts)
        }
    }

    /// Combines a read of the existing logs with the counts of a pipeline that follows them.
    pub fn new(first: CallPipeline, following: Arc<RecentCalls>) -> CallWatcher {
        CallWatcher { first, following, _follower: None, timeout: READ_TIMEOUT, started: unix_now() }
    }

    /// Returns the current counts, or `None` while the window includes logs that are not read.
    pub async fn in_window(&mut self) -> Option<HashMap<String, ToolCalls>> {
        let is_complete = self.first.wait(std::mem::take(&mut self.timeout)).await;
        if !is_complete {
            let is_followed = unix_now().saturating_sub(self.started) >= self.following.window;
            return is_followed.then(|| self.following.in_window());
        }
        self.first.counts.raise_to(&self.following);
        Some(self.first.counts.in_window())
    }
}

/// Finds the running deployments whose logs show no tool calls.
#[derive(Default)]
pub struct CallVisibility {
    /// Ids of the containers that were running at the last update.
    checked: HashSet<String>,
    /// Ids of those without a logged call.
    pub invisible: HashSet<String>,
}

impl CallVisibility {
    /// Applies the `recent` counts. Searches the older log of a container without calls once, because it may be idle.
    pub async fn update(
        &mut self,
        engine: &EngineChoice,
        chosen: &[Deployment],
        recent: Option<&HashMap<String, ToolCalls>>,
    ) {
        let Some(recent) = recent else { return };
        let lacks_calls = |counts: &HashMap<String, ToolCalls>, id: &String| {
            counts.get(id).is_none_or(|own| own.calls == 0)
        };
        let running = chosen.iter().filter(|one| one.state == ContainerState::Running);
        let new =
            running.clone().filter(|one| !self.checked.contains(&one.id) && lacks_calls(recent, &one.id));
        let new: Vec<Deployment> = new.cloned().collect();
        self.checked = running.map(|one| one.id.clone()).collect();
        self.invisible.retain(|id| self.checked.contains(id) && lacks_calls(recent, id));
        if new.is_empty() {
            return;
        }
        let mut search = CallPipeline::read(engine, &new, LOOKBACK);
        if search.wait(LOOKBACK_TIMEOUT).await {
            let older = search.counts.in_window();
            self.invisible.extend(new.into_iter().map(|one| one.id).filter(|id| lacks_calls(&older, id)));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Nanos = 3_600 * SECOND;

    /// A watcher whose two pipelines have each counted two of three calls.
    fn watcher(is_complete: bool) -> CallWatcher {
        let now = unix_now() / SECOND;
        let [counts, following] = [[3, 2], [2, 1]].map(|ages| {
            let counts = RecentCalls::new(WINDOW);
            let ended = ages.map(|age| ("a".into(), now - age, ToolCalls::new(1, 0))).to_vec();
            counts.add(&mut BatchCalls { ended, ..BatchCalls::default() });
            counts
        });
        CallWatcher::new(CallPipeline { counts, reader: None, is_complete }, following)
    }

    #[tokio::test]
    async fn overlapping_reads_count_each_call_once() {
        assert_eq!(watcher(true).in_window().await.unwrap()["a"].calls, 3);
    }

    #[tokio::test]
    async fn partial_counts_stay_unknown_for_one_window() {
        let mut watcher = watcher(false);
        assert_eq!((watcher.in_window().await, watcher.in_window().await), (None, None));
        watcher.started -= WINDOW;
        assert!(watcher.in_window().await.is_some());
    }
}
