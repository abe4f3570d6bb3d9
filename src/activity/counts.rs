//! The facts from logs that rules need, counted in windows of the log's own time.
//!
//! Counts merge in any order, and every collection is bounded.

use std::collections::BTreeMap;
use std::sync::{Arc, LazyLock};

use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_with::{As, Same};

use super::tool_events::ToolEvent;
use crate::event::{Nanos, Signals};
use crate::metrics::histogram::DURATION_BOUNDS;
use crate::metrics::{Histogram, Percentiles};

/// Distinct failure causes kept per tool and window.
const MAX_CAUSES: usize = 8;
/// Error lines kept per deployment, as candidates for the cause of an exit.
pub const MAX_ERROR_LINES: usize = 64;
/// Deployments, templates or tools tracked in one collection.
pub const MAX_TRACKED: usize = 20_000;
/// Tools tracked per service or deployment, so that invented names in one log cannot displace the tools of others.
pub const MAX_TOOLS: usize = MAX_TRACKED / 2;

/// Label names and values. No value is empty.
pub type Labels = BTreeMap<String, String>;

/// Saves a map as a list of pairs, because JSON has only text keys.
pub type Pairs = As<Vec<(Same, Same)>>;

/// A value that accumulates.
pub trait Merge: Default {
    /// Adds `other`.
    fn merge(&mut self, other: Self);
}

/// The unit that default rules group by: a template, or a deployment without one, and its team.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Service {
    /// The name of the template or deployment.
    pub name: String,
    /// Whether the name is that of a template.
    pub is_template: bool,
    /// The team; empty if unknown.
    pub team: String,
}

impl Service {
    /// Empty texts are unknown.
    pub fn new(deployment: &str, template: &str, team: &str) -> Service {
        let name = if template.is_empty() { deployment } else { template };
        Service { name: name.to_owned(), is_template: !template.is_empty(), team: team.to_owned() }
    }

    /// The service of an alert.
    pub fn from_labels(labels: &Labels) -> Service {
        let label = |name| labels.get(name).map_or("", String::as_str);
        Service::new(label("deployment"), label("template"), label("team"))
    }

    /// The template; empty if there is none.
    pub fn template(&self) -> &str {
        if self.is_template { self.name.as_str() } else { "" }
    }

    /// The labels of its alerts.
    pub fn to_labels(&self) -> Labels {
        let pairs =
            [(if self.is_template { "template" } else { "deployment" }, &self.name), ("team", &self.team)];
        let known = pairs.into_iter().filter(|(_, value)| !value.is_empty());
        known.map(|(name, value)| (name.to_owned(), value.clone())).collect()
    }
}

/// The deployment that wrote an event.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Emitter {
    /// Its name.
    pub deployment: String,
    /// Its template and team.
    pub service: Service,
}

/// Call durations in seconds; `None` before the first.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(from = "serde_json::Value", into = "serde_json::Value")]
pub struct Durations(pub Option<Box<Histogram>>);

static BOUNDS: LazyLock<Arc<[f64]>> = LazyLock::new(|| DURATION_BOUNDS.into());

impl DurationSummary for Durations {
    fn add(&mut self, duration: Nanos) {
        self.0.get_or_insert_with(|| Box::new(Histogram::new(BOUNDS.clone()))).add_nanos(duration);
    }
}

impl Durations {
    /// The mean and the longest duration.
    pub fn mean_and_max(&self) -> Option<(Nanos, Nanos)> {
        let all = self.0.as_ref()?;
        let nanos = |seconds: f64| (seconds * 1e9).round() as Nanos;
        Some((nanos(all.sum() / all.count() as f64), nanos(all.max()?)))
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        self.0.as_ref().map_or(0, |histogram| histogram.count())
    }

    /// A quantile in seconds, accurate to 5 %.
    pub fn quantile(&self, share: f64) -> Option<f64> {
        self.0.as_ref()?.quantile(share)
    }
}

impl Merge for Durations {
    fn merge(&mut self, other: Durations) {
        match (&mut self.0, other.0) {
            (Some(own), Some(mut other)) => own.merge(&mut other),
            (Some(_), None) => {}
            (None, other) => self.0 = other,
        }
    }
}

impl From<serde_json::Value> for Durations {
    fn from(saved: serde_json::Value) -> Durations {
        Durations(Histogram::from_json(BOUNDS.clone(), &saved).map(Box::new))
    }
}

impl From<Durations> for serde_json::Value {
    fn from(durations: Durations) -> serde_json::Value {
        durations.0.map(|histogram| histogram.to_json()).unwrap_or_default()
    }
}

/// Similar events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Occurrences {
    /// The number.
    pub count: u64,
    /// The time and text of the latest.
    pub latest: (Nanos, String),
}

impl Merge for Occurrences {
    fn merge(&mut self, other: Occurrences) {
        self.count += other.count;
        if other.latest > self.latest {
            self.latest = other.latest;
        }
    }
}

/// A summary of durations.
pub trait DurationSummary: Default {
    /// Records a duration that is not negative.
    fn add(&mut self, duration: Nanos);
}

impl DurationSummary for Percentiles {
    #[inline]
    fn add(&mut self, duration: Nanos) {
        Percentiles::add(self, duration.unsigned_abs());
    }
}

/// The order of a window's failures, which its totals do not show. A *surplus* is the number of failures less that of
/// successes in consecutive calls. Unlike the counts, it is exact only if the parts of a log merge in their order.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct FailureRuns {
    /// The calls before the first failure.
    pub calls_before: i64,
    /// The greatest surplus.
    pub best: i64,
    /// The greatest surplus of the first calls.
    leading: i64,
    /// The greatest surplus of the last calls.
    trailing: i64,
}

impl FailureRuns {
    fn is_empty(&self) -> bool {
        self.calls_before == 0 && self.best == 0
    }
}

/// The calls of one tool. A list `[calls, failures]` also deserialises, which saved state relies on.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ToolCounts<D: Default = Durations> {
    /// The number of calls.
    pub calls: u64,
    /// Errors that are not the caller's mistake.
    pub failures: u64,
    /// Errors that are the caller's mistake: wrong arguments and unknown tools.
    pub rejected: u64,
    /// The time of the first failure.
    pub first_failure: Option<Nanos>,
    /// How the failures are spread among the calls.
    #[serde(skip_serializing_if = "FailureRuns::is_empty")]
    pub runs: FailureRuns,
    /// The durations.
    pub durations: D,
    /// The failures' texts, by [`cause_key`](super::causes::cause_key).
    pub causes: BTreeMap<String, Occurrences>,
}

impl<D: DurationSummary> ToolCounts<D> {
    /// Counts an event.
    #[inline]
    pub fn add(&mut self, event: &ToolEvent) {
        self.calls += u64::from(event.is_call);
        match event.error {
            Some(class) if class.is_callers_fault() => self.rejected += 1,
            Some(_) => self.failures += 1,
            None => {}
        }
        if let Some(duration) = event.duration {
            self.durations.add(duration);
        }
    }

    /// All errors.
    pub fn errors(&self) -> u64 {
        self.failures + self.rejected
    }
}

impl ToolCounts {
    /// The logged calls, less the rejected ones.
    pub fn accepted(&self) -> i64 {
        self.calls.cast_signed() - self.rejected.cast_signed()
    }

    fn surplus(&self) -> i64 {
        2 * self.failures.cast_signed() - self.accepted()
    }

    /// The counts of one event.
    pub fn of_event(event: &ToolEvent, time: Nanos) -> ToolCounts {
        let mut own = ToolCounts::default();
        own.add(&ToolEvent { duration: None, ..*event });
        let best = own.surplus().clamp(0, own.failures.cast_signed() * 2);
        let runs = FailureRuns { calls_before: 0, best, leading: best, trailing: best };
        ToolCounts { first_failure: (own.failures > 0).then_some(time), runs, ..own }
    }

    /// Adds later calls, without their durations and causes.
    pub fn append(&mut self, later: &ToolCounts) {
        let (own, next) = (self.runs, later.runs);
        self.runs = FailureRuns {
            calls_before: if self.failures == 0 && later.failures > 0 {
                self.accepted() + next.calls_before
            } else {
                own.calls_before
            },
            best: own.best.max(next.best).max(own.trailing + next.leading),
            leading: own.leading.max(self.surplus() + next.leading),
            trailing: next.trailing.max(own.trailing + later.surplus()),
        };
        self.calls += later.calls;
        self.rejected += later.rejected;
        self.failures += later.failures;
        self.first_failure = self.first_failure.into_iter().chain(later.first_failure).min();
    }

    /// Adds up the values of a map.
    pub fn sum<'a, K>(entries: impl Iterator<Item = (K, &'a ToolCounts)>) -> ToolCounts {
        let mut sum = ToolCounts::default();
        entries.for_each(|(_, counts)| sum.merge(counts.clone()));
        sum
    }

    /// Records failures with one cause. At the limit, a cause that occurred once makes room, so that errors with
    /// ever new texts cannot hide a frequent one.
    pub fn add_cause(&mut self, key: String, cause: Occurrences) {
        if self.causes.len() >= MAX_CAUSES && !self.causes.contains_key(&key) {
            let rarest = self.causes.iter().min_by_key(|(_, known)| (known.count, known.latest.0));
            let Some((rarest, _)) = rarest.filter(|(_, known)| known.count <= cause.count) else { return };
            self.causes.remove(&rarest.clone());
        }
        self.causes.entry(key).or_default().merge(cause);
    }
}

impl Merge for ToolCounts {
    fn merge(&mut self, other: ToolCounts) {
        self.append(&other);
        self.durations.merge(other.durations);
        other.causes.into_iter().for_each(|(key, cause)| self.add_cause(key, cause));
    }
}

/// Signs of traffic that do not depend on recognising tool calls.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// The number of records.
    pub records: u64,
    /// `POST` requests in an access log, less those that handshakes and probes explain.
    pub requests: i64,
}

impl Merge for Traffic {
    fn merge(&mut self, other: Traffic) {
        self.records += other.records;
        self.requests += other.requests;
    }
}

/// A line that may explain an exit. The greatest is the best explanation.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct ErrorLine {
    /// Whether it has the level ERROR or above; otherwise it is a line on stderr without a level.
    pub has_level: bool,
    /// The container engine's time.
    pub time: Nanos,
    /// Its most informative line.
    pub text: String,
}

/// The latest state of a deployment's log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogState {
    /// Whether the log shows calls, errors and durations.
    pub coverage: Option<Signals<bool>>,
    /// Per tool, the number of calls in flight and the start of the oldest.
    pub in_flight: Option<BTreeMap<String, (u64, Nanos)>>,
    /// Oldest first.
    pub error_lines: Vec<ErrorLine>,
}

impl Merge for LogState {
    fn merge(&mut self, later: LogState) {
        self.coverage = later.coverage.or(self.coverage);
        self.in_flight = later.in_flight.or(self.in_flight.take());
        self.error_lines.extend(later.error_lines);
        self.error_lines.sort_by_key(|line| line.time);
        self.error_lines.drain(..self.error_lines.len().saturating_sub(MAX_ERROR_LINES));
    }
}

/// Values by the end of their window and a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(bound = "K: Ord + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned")]
pub struct Windowed<K, V>(#[serde(with = "Pairs")] BTreeMap<(Nanos, K), V>);

impl<K: Ord, V: Merge> Windowed<K, V> {
    /// Adds a value to the window that ends at `end`.
    pub fn add(&mut self, end: Nanos, key: K, value: V) {
        self.0.entry((end, key)).or_default().merge(value);
    }

    /// The window end and key of the oldest entry.
    pub fn first(&self) -> Option<&(Nanos, K)> {
        self.0.keys().next()
    }

    /// The key of each entry, oldest first.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.0.keys().map(|(_, key)| key)
    }

    /// Removes the oldest entry if its window ends at or before `time`.
    pub fn pop_until(&mut self, time: Nanos) -> Option<((Nanos, K), V)> {
        self.0.first_entry().filter(|entry| entry.key().0 <= time).map(|entry| entry.remove_entry())
    }

    /// Adds `other` with its times moved by `shift`, drops the oldest entries beyond `limit`, and returns their number.
    fn merge(&mut self, other: Windowed<K, V>, shift: Nanos, limit: usize) -> usize {
        other.0.into_iter().for_each(|((end, key), value)| self.add(end + shift, key, value));
        let excess = self.0.len().saturating_sub(limit);
        for _ in 0..excess {
            self.0.pop_first();
        }
        excess
    }
}

/// The counts of some events.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogCounts {
    /// By deployment and tool.
    pub tools: Windowed<(Emitter, String), ToolCounts>,
    /// By deployment. Every window with an event has an entry.
    pub traffic: Windowed<Emitter, Traffic>,
    /// Matches of `logs:` rules, by the rule's fingerprint and the group's labels.
    pub matches: Windowed<(u64, Labels), Occurrences>,
    /// By deployment.
    pub states: BTreeMap<String, LogState>,
    /// Window entries dropped at the size limit.
    pub dropped: usize,
    /// Events without a usable time of their own.
    pub untimed: u64,
}

impl LogCounts {
    /// Adds later counts, keeping at most `limit` window entries of each kind.
    pub fn merge(&mut self, other: LogCounts, limit: usize) {
        self.merge_shifted(other, 0, limit);
    }

    /// Moves all windows into the past, after the clock was set back.
    pub fn rewind(&mut self, by: Nanos) {
        let old = std::mem::take(self);
        self.merge_shifted(old, -by, usize::MAX);
    }

    fn merge_shifted(&mut self, other: LogCounts, shift: Nanos, limit: usize) {
        self.untimed += other.untimed;
        self.dropped += other.dropped
            + self.tools.merge(other.tools, shift, limit)
            + self.traffic.merge(other.traffic, shift, limit)
            + self.matches.merge(other.matches, shift, limit);
        for (deployment, state) in other.states {
            if self.states.len() < MAX_TRACKED || self.states.contains_key(&deployment) {
                self.states.entry(deployment).or_default().merge(state);
            }
        }
    }

    /// The ends of the first and the last window; `None` without events.
    pub fn span(&self) -> Option<(Nanos, Nanos)> {
        Some((self.traffic.first()?.0, self.traffic.0.last_key_value()?.0.0))
    }
}
