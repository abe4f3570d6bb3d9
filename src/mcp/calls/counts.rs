//! The facts from logs that rules need, counted in windows of the log's own time.
//!
//! Counts merge in any order, and every collection is bounded. Each merge applies the limits, so that no delta, parcel
//! or history grows with the number of names.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::hash::Hash;
use std::sync::{Arc, LazyLock};

use rustc_hash::FxHashMap;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use serde_with::{As, Same};

use super::access_log::AccessCounts;
use super::call_details::CallDetails;
use super::causes::is_class;
use super::failure_evidence::FailureEvidence;
pub use super::merge::Merge;
use super::periods::{COARSE_STEP, window_end};
use super::refused_clients::RefusedClients;
use super::tool_events::ToolEvent;
use crate::base::event::{ErrorClass, Fault, MINUTE, NO_TIME, Nanos, SECOND, ServerId, Signals};
use crate::base::lexer::error_words::names_failure;
use crate::base::metrics::histogram::DURATION_BOUNDS;
use crate::base::metrics::{Histogram, Percentiles};
use crate::base::sorting::IntoMap as _;

/// Distinct failure causes kept per tool and window.
const MAX_CAUSES: usize = 8;
/// Starts of open calls kept per tool.
pub const MAX_OPEN_STARTS: usize = 32;
/// Error lines kept per deployment, as candidates for the cause of an exit.
pub const MAX_ERROR_LINES: usize = 64;
/// How long an error line can become the cause of an exit.
pub const ERROR_LINE_RETENTION: Nanos = 10 * MINUTE;
/// An older line without a level is ordinary output, such as a banner, and does not explain an exit.
pub const MAX_STDERR_AGE: Nanos = 10 * SECOND;
/// Deployments, templates or tools tracked in one collection.
pub const MAX_TRACKED: usize = 20_000;
/// Tools tracked per service or deployment, so that invented names in one log cannot displace the tools of others.
pub const MAX_TOOLS: usize = MAX_TRACKED / 2;
/// Failing tools tracked beyond these limits, so that invented names cannot hide an outage.
const FAILING_TOOLS_RESERVE: usize = 500;
/// The [weight](Merge::weight) of all tools' recent windows in one collection, above which new windows are coarse.
const MAX_WINDOWS_WEIGHT: usize = 40_000;
/// Durations that are kept as a list, which is smaller than a histogram.
const MAX_LISTED_DURATIONS: usize = 16;
/// A name with fewer events may be invented.
const RARE_EVENTS: u64 = 5;

/// The tool or label value under which events beyond a limit count.
pub const OTHER: &str = "__other__";

/// Label names and values. No value is empty.
pub type Labels = BTreeMap<String, String>;

/// Saves a map as a list of pairs, because JSON has only text keys.
pub type Pairs = As<Vec<(Same, Same)>>;

/// The unit that default rules group by: a template, or a deployment without one, and its team.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Service {
    /// The template or deployment.
    #[serde(rename = "name")]
    pub id: ServerId,
    /// Whether the name is that of a template.
    pub is_template: bool,
    /// The team; empty if unknown.
    pub team: String,
}

impl Service {
    /// The service of a deployment. Empty texts are unknown.
    pub fn new(deployment: impl Into<ServerId>, template: &str, team: &str) -> Service {
        let deployment = deployment.into();
        let id = if template.is_empty() { deployment } else { deployment.with_name(template) };
        Service { id, is_template: !template.is_empty(), team: team.to_owned() }
    }

    /// The service of an alert.
    pub fn from_labels(labels: &Labels) -> Service {
        let label = |name| labels.get(name).map_or("", String::as_str);
        Service::new(labelled_server(label("deployment"), labels), label("template"), label("team"))
    }

    /// The template; empty if there is none.
    pub fn template(&self) -> &str {
        if self.is_template { &self.id.name } else { "" }
    }

    /// The labels of its alerts.
    pub fn to_labels(&self) -> Labels {
        let name = (if self.is_template { "template" } else { "deployment" }, &*self.id.name);
        let known = [name, ("team", &self.team)].into_iter().filter(|(_, value)| !value.is_empty());
        known
            .chain(self.id.scope_labels())
            .map(|(name, value)| (name.to_owned(), value.to_owned()))
            .into_map()
    }
}

/// The server `name` in the scope of a series or an alert.
pub fn labelled_server(name: &str, labels: &Labels) -> ServerId {
    ServerId::from_labels(name, |key| labels.get(key).map(String::as_str))
}

/// The deployment that wrote an event.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct Emitter {
    /// Its identity.
    pub deployment: ServerId,
    /// Its template and team.
    pub service: Service,
}

/// Call durations.
#[derive(Clone, Debug, Serialize, Deserialize)]
#[serde(from = "serde_json::Value", into = "serde_json::Value")]
pub enum Durations {
    /// A few durations, as most windows and most tools have.
    Listed(Vec<Nanos>),
    /// More, in seconds.
    Counted(Box<Histogram>),
}

static BOUNDS: LazyLock<Arc<[f64]>> = LazyLock::new(|| DURATION_BOUNDS.into());

impl Default for Durations {
    fn default() -> Durations {
        Durations::Listed(Vec::new())
    }
}

impl DurationSummary for Durations {
    fn add(&mut self, duration: Nanos) {
        match self {
            Durations::Counted(histogram) => histogram.add_nanos(duration),
            Durations::Listed(list) => {
                list.push(duration);
                if list.len() > MAX_LISTED_DURATIONS {
                    *self = Durations::Counted(Box::new(to_histogram(list)));
                }
            }
        }
    }
}

fn to_histogram(durations: &[Nanos]) -> Histogram {
    let mut histogram = Histogram::new(BOUNDS.clone());
    durations.iter().for_each(|duration| histogram.add_nanos(*duration));
    histogram
}

impl Durations {
    /// The durations in seconds; `None` before the first.
    pub fn to_histogram(&self) -> Option<Cow<'_, Histogram>> {
        match self {
            Durations::Listed(list) => (!list.is_empty()).then(|| Cow::Owned(to_histogram(list))),
            Durations::Counted(histogram) => Some(Cow::Borrowed(histogram)),
        }
    }

    /// The mean and the longest duration.
    pub fn mean_and_max(&self) -> Option<(Nanos, Nanos)> {
        let all = self.to_histogram()?;
        let nanos = |seconds: f64| (seconds * 1e9).round() as Nanos;
        Some((nanos(all.sum() / all.count() as f64), nanos(all.max()?)))
    }

    /// The longest duration.
    pub fn max(&self) -> Option<Nanos> {
        match self {
            Durations::Listed(list) => list.iter().copied().max(),
            Durations::Counted(_) => self.mean_and_max().map(|(_, max)| max),
        }
    }

    /// The number of durations.
    pub fn count(&self) -> u64 {
        match self {
            Durations::Listed(list) => list.len() as u64,
            Durations::Counted(histogram) => histogram.count(),
        }
    }

    /// The durations in ascending order, each with its count. They are accurate to 5 %, and the last is exact.
    pub fn to_counts(&self) -> Vec<(Nanos, u64)> {
        let nanos = |seconds: f64| (seconds * 1e9).round() as Nanos;
        let mut counts: Vec<_> = match self {
            Durations::Listed(list) => list.iter().map(|duration| (*duration, 1)).collect(),
            Durations::Counted(histogram) => {
                let mut counts =
                    Vec::from_iter(histogram.values().map(|(value, count)| (nanos(value), count)));
                counts.last_mut().into_iter().for_each(|(_, count)| *count -= 1);
                counts.extend(histogram.max().map(|max| (nanos(max), 1)));
                counts
            }
        };
        counts.retain(|(_, count)| *count > 0);
        counts.sort_unstable();
        counts
    }

    /// A quantile in seconds, accurate to 5 %.
    pub fn quantile(&self, share: f64) -> Option<f64> {
        self.to_histogram()?.quantile(share)
    }
}

impl Merge for Durations {
    fn merge(&mut self, other: Durations) {
        match (&mut *self, other) {
            (Durations::Counted(own), Durations::Counted(mut other)) => own.merge(&mut other),
            (_, Durations::Listed(list)) => list.into_iter().for_each(|duration| self.add(duration)),
            (Durations::Listed(_), counted) => {
                let listed = std::mem::replace(self, counted);
                self.merge(listed);
            }
        }
    }
}

impl From<serde_json::Value> for Durations {
    fn from(saved: serde_json::Value) -> Durations {
        match Histogram::from_json(BOUNDS.clone(), &saved) {
            Some(histogram) => Durations::Counted(Box::new(histogram)),
            None => Durations::Listed(serde_json::from_value(saved).unwrap_or_default()),
        }
    }
}

impl From<Durations> for serde_json::Value {
    fn from(durations: Durations) -> serde_json::Value {
        match durations {
            Durations::Listed(list) => list.into(),
            Durations::Counted(histogram) => histogram.to_json(),
        }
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

    fn weight(&self) -> usize {
        3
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
    /// The errors of calls that the tool has accepted. `details` counts those that the caller has caused.
    pub failures: u64,
    /// The calls that were rejected for the caller's wrong arguments, or as those of an unknown tool.
    pub rejected: u64,
    /// The time of the first failure.
    pub first_failure: Option<Nanos>,
    /// How the failures are spread among the calls.
    #[serde(skip_serializing_if = "FailureRuns::is_empty")]
    pub runs: FailureRuns,
    /// The durations.
    pub durations: D,
    /// The failures' texts, by [`cause_key`](super::causes::cause_key).
    pub causes: Causes,
    /// The same from the server's own error lines, if another line counts the failures.
    #[serde(skip_serializing_if = "BTreeMap::is_empty")]
    pub logged_causes: Causes,
    /// The class of the latest rejection.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rejected_as: Option<ErrorClass>,
    /// The time and text of the latest rejection that has a text.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub last_rejection: Option<Box<(Nanos, String)>>,
    /// What decides how serious the failures are.
    #[serde(skip_serializing_if = "CallDetails::is_empty")]
    pub details: CallDetails,
    /// The calls whose end their relay has not seen.
    pub unknown: u64,
}

/// Error texts by their key.
pub type Causes = BTreeMap<String, Occurrences>;

/// Records failures with one cause. At the limit, a cause that occurred once makes room, so that errors with ever new
/// texts cannot hide a frequent one.
pub fn add_cause(causes: &mut Causes, key: String, cause: Occurrences) {
    if causes.len() >= MAX_CAUSES && !causes.contains_key(&key) {
        let rarest = causes.iter().min_by_key(|(_, known)| (known.count, known.latest.0));
        let Some((rarest, _)) = rarest.filter(|(_, known)| known.count <= cause.count) else { return };
        causes.remove(&rarest.clone());
    }
    causes.entry(key).or_default().merge(cause);
}

impl<D: DurationSummary> ToolCounts<D> {
    /// Counts an event.
    #[inline]
    pub fn add(&mut self, event: &ToolEvent) {
        self.add_outcome(event);
        if let Some(duration) = event.duration {
            self.durations.add(duration);
        }
    }

    #[inline]
    fn add_outcome(&mut self, event: &ToolEvent) {
        self.calls += u64::from(event.is_call);
        self.unknown += u64::from(event.is_unknown());
        match event.error.zip(event.fault) {
            None => {}
            Some((class, Fault::Caller)) if class.is_callers_fault() => self.rejected += 1,
            Some((class, fault)) => {
                self.failures += 1;
                self.details.early += u64::from(fault == Fault::Caller && class == ErrorClass::Cancelled);
                self.details.about_input +=
                    u64::from(fault == Fault::Caller && class != ErrorClass::Cancelled);
            }
        }
    }

    /// All errors.
    pub fn errors(&self) -> u64 {
        self.failures + self.rejected
    }

    /// The errors that callers have caused.
    pub fn caller_errors(&self) -> u64 {
        self.rejected + self.details.about_input + self.details.early
    }

    /// The calls whose outcome is known.
    pub fn ended(&self) -> u64 {
        self.calls.saturating_sub(self.unknown)
    }

    /// The ended calls, less the rejected ones.
    pub fn accepted(&self) -> i64 {
        self.ended().cast_signed() - self.rejected.cast_signed()
    }

    fn surplus(&self) -> i64 {
        2 * self.failures.cast_signed() - self.accepted()
    }

    /// Adds later calls, without their durations and causes.
    pub fn append(&mut self, later: &ToolCounts<D>) {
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
        self.unknown += later.unknown;
        self.details.add(&later.details);
        self.rejected += later.rejected;
        self.rejected_as = later.rejected_as.or(self.rejected_as);
        self.failures += later.failures;
        self.first_failure = self.first_failure.into_iter().chain(later.first_failure).min();
    }
}

impl ToolCounts {
    /// Whether a call has succeeded.
    pub fn has_success(&self) -> bool {
        self.ended() > self.errors()
    }

    /// Whether it counts a call, an error or a duration.
    pub fn has_events(&self) -> bool {
        self.calls + self.errors() + self.durations.count() > 0
    }

    /// The causes of its failures. A relay logs only their class, so the server's own lines then add the texts.
    pub fn all_causes(&self) -> impl Iterator<Item = (&String, &Occurrences)> {
        ToolCounts::causes_of([self])
    }

    /// The same for several windows. The server's line may be in the window before or after the relay's.
    pub fn causes_of<'a>(
        windows: impl IntoIterator<Item = &'a ToolCounts>,
    ) -> impl Iterator<Item = (&'a String, &'a Occurrences)> {
        let windows = Vec::from_iter(windows);
        let has_no_text = |one: &ToolCounts| one.causes.values().all(|cause| is_class(&cause.latest.1));
        let lacks_texts = windows.iter().any(|one| one.failures > 0 && has_no_text(one));
        windows.into_iter().flat_map(move |one| {
            let adds_texts = lacks_texts && has_no_text(one);
            one.causes.iter().chain(one.logged_causes.iter().filter(move |_| adds_texts))
        })
    }

    /// The number of its failures with the cause of this key.
    pub fn failures_of(&self, cause: &str) -> u64 {
        let found = self.causes.get(cause).or_else(|| self.logged_causes.get(cause));
        found.map_or(0, |found| found.count.min(self.failures))
    }

    /// Whether any failure has that cause.
    pub fn has_cause(&self, cause: &str) -> bool {
        self.failures_of(cause) > 0
    }

    /// The same counts without error texts.
    pub fn without_causes(self) -> ToolCounts {
        ToolCounts { causes: Causes::new(), logged_causes: Causes::new(), last_rejection: None, ..self }
    }

    /// The counts of one event.
    pub fn of_event(event: &ToolEvent, time: Nanos) -> ToolCounts {
        let mut own = ToolCounts::default();
        own.add_outcome(event);
        let best = own.surplus().clamp(0, own.failures.cast_signed() * 2);
        let runs = FailureRuns { calls_before: 0, best, leading: best, trailing: best };
        let rejected_as = event.error.filter(|_| own.rejected > 0);
        ToolCounts { first_failure: (own.failures > 0).then_some(time), runs, rejected_as, ..own }
    }

    /// Whether a new tool with these counts is tracked, if its server has `own` tools and its collection `all`.
    pub fn is_admitted(&self, own: usize, all: usize) -> bool {
        let reserve = if self.failures > 0 { FAILING_TOOLS_RESERVE } else { 0 };
        own < MAX_TOOLS + reserve && all < MAX_TRACKED + reserve
    }

    /// Adds the counts to a tool's recent windows, and their weight to that of all tools' windows. Above the limit, a
    /// tool keeps one window per [`COARSE_STEP`] and one cause.
    pub fn add_to(self, windows: &mut BTreeMap<Nanos, ToolCounts>, end: Nanos, total_weight: &mut usize) {
        let is_crowded = *total_weight > MAX_WINDOWS_WEIGHT;
        if is_crowded
            && let Some(last) = windows.last_entry().filter(|last| *last.key() < end)
            && window_end(*last.key(), COARSE_STEP) == window_end(end, COARSE_STEP)
        {
            let earlier = last.remove();
            windows.insert(end, earlier);
        }
        let before = windows.get(&end).map_or(0, Merge::weight);
        let replaces_causes = is_crowded && self.weight() > 1;
        windows.entry(end).or_default().merge(self);
        for (time, counts) in windows.iter_mut().filter(|_| replaces_causes) {
            for causes in [&mut counts.causes, &mut counts.logged_causes] {
                let top = std::mem::take(causes).into_iter().max_by_key(|(_, cause)| cause.count);
                causes.extend(top.filter(|_| *time == end));
            }
        }
        *total_weight += windows[&end].weight().saturating_sub(before);
    }

    /// Adds up the values of a map.
    pub fn sum<'a, K>(entries: impl Iterator<Item = (K, &'a ToolCounts)>) -> ToolCounts {
        let mut sum = ToolCounts::default();
        entries.for_each(|(_, counts)| sum.merge(counts.clone()));
        sum
    }
}

impl Merge for ToolCounts {
    fn merge(&mut self, other: ToolCounts) {
        self.append(&other);
        self.durations.merge(other.durations);
        self.last_rejection = self.last_rejection.take().max(other.last_rejection);
        other.causes.into_iter().for_each(|(key, cause)| add_cause(&mut self.causes, key, cause));
        other
            .logged_causes
            .into_iter()
            .for_each(|(key, cause)| add_cause(&mut self.logged_causes, key, cause));
    }

    fn weight(&self) -> usize {
        1 + self.causes.values().chain(self.logged_causes.values()).map(Merge::weight).sum::<usize>()
    }
}

/// Signs of traffic that do not depend on recognising tool calls.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Traffic {
    /// The number of records.
    pub records: u64,
    /// `POST` requests in an access log, less those that handshakes and probes explain.
    pub requests: i64,
    /// The requests to the MCP endpoint in that log, unless a relay logs them.
    #[serde(default, skip_serializing_if = "AccessCounts::is_empty")]
    pub access: AccessCounts,
}

impl Merge for Traffic {
    fn merge(&mut self, other: Traffic) {
        self.records += other.records;
        self.requests += other.requests;
        self.access.merge(other.access);
    }
}

/// A line that may explain an exit. The greatest is the best explanation.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct ErrorLine {
    /// Whether it has the level ERROR or above; otherwise it is a line on stderr without a level.
    pub has_level: bool,
    /// The container engine's time.
    pub time: Nanos,
    /// Its most informative line.
    pub text: String,
    /// The time of the first such line, if the log has repeated it without a pause of [`ERROR_LINE_RETENTION`].
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub repeats_since: Option<Nanos>,
}

impl Ord for ErrorLine {
    fn cmp(&self, other: &ErrorLine) -> std::cmp::Ordering {
        (self.weight(), self.time, &self.text).cmp(&(other.weight(), other.time, &other.text))
    }
}

impl PartialOrd for ErrorLine {
    fn partial_cmp(&self, other: &ErrorLine) -> Option<std::cmp::Ordering> {
        Some(self.cmp(other))
    }
}

/// How much a line says about an exit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum LineWeight {
    /// It has no level, and may be a usage text that follows the error.
    Plain,
    /// It has no level, but the words of a failure.
    Complaint,
    /// It has the level ERROR or above.
    Error,
}

impl LineWeight {
    /// The weight of a text without a level.
    pub fn of_plain(text: &str) -> LineWeight {
        if names_failure(text.as_bytes()) { LineWeight::Complaint } else { LineWeight::Plain }
    }
}

impl ErrorLine {
    /// Creates a line that repeats no other.
    pub fn new(has_level: bool, time: Nanos, text: String) -> ErrorLine {
        ErrorLine { has_level, time, text, repeats_since: None }
    }

    /// The time of the first line that it repeats, or else its own.
    pub fn first_time(&self) -> Nanos {
        self.repeats_since.unwrap_or(self.time)
    }

    /// How much it says about an exit.
    pub fn weight(&self) -> LineWeight {
        if self.has_level { LineWeight::Error } else { LineWeight::of_plain(&self.text) }
    }

    /// Whether the line belongs to the run between two exits, and is recent enough to explain the second.
    pub fn may_explain(&self, previous_exit: Nanos, exit: Nanos) -> bool {
        let max_age = if self.has_level { ERROR_LINE_RETENTION } else { MAX_STDERR_AGE };
        previous_exit < self.time && self.time <= exit && exit.saturating_sub(self.time) <= max_age
    }
}

/// The calls of a tool that are in flight. The list `[count, oldest]` also deserialises, which saved state relies on.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct OpenCalls {
    /// The number.
    pub count: u64,
    /// The start of the oldest.
    pub oldest: Nanos,
    /// The starts or latest progress of up to [`MAX_OPEN_STARTS`] of them, oldest first, if a relay vouches that they are open.
    #[serde(default)]
    pub starts: Vec<Nanos>,
}

impl OpenCalls {
    /// Summarises the starts of calls.
    pub fn new(mut starts: Vec<Nanos>) -> OpenCalls {
        starts.sort_unstable();
        let (count, oldest) = (starts.len() as u64, starts.first().copied().unwrap_or(NO_TIME));
        let known = starts.into_iter().filter(|start| *start != NO_TIME);
        OpenCalls { count, oldest, starts: known.take(MAX_OPEN_STARTS).collect() }
    }

    fn add(&mut self, other: &OpenCalls) {
        (self.count, self.oldest) = (self.count + other.count, self.oldest.min(other.oldest));
        self.starts.extend(&other.starts);
        self.starts.sort_unstable();
        self.starts.truncate(MAX_OPEN_STARTS);
    }
}

/// The latest state of a deployment's log.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct LogState {
    /// Whether the log shows calls, errors and durations.
    pub coverage: Option<Signals<bool>>,
    /// By tool.
    pub in_flight: Option<BTreeMap<String, OpenCalls>>,
    /// The open calls of each pod's container, of which `in_flight` is then the sum.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub replicas: BTreeMap<String, BTreeMap<String, OpenCalls>>,
    /// Oldest first.
    pub error_lines: Vec<ErrorLine>,
    /// Its calls beside its warnings and errors.
    #[serde(skip)]
    pub evidence: FailureEvidence,
    /// The clients that it refuses.
    #[serde(skip)]
    pub refused: RefusedClients,
}

impl Merge for LogState {
    fn merge(&mut self, later: LogState) {
        self.coverage = later.coverage.or(self.coverage);
        self.in_flight = later.in_flight.or(self.in_flight.take());
        if !later.replicas.is_empty() {
            self.replicas.extend(later.replicas);
            let mut sum = BTreeMap::<String, OpenCalls>::new();
            for (tool, calls) in self.replicas.values().flatten() {
                sum.entry(tool.clone()).and_modify(|all| all.add(calls)).or_insert_with(|| calls.clone());
            }
            self.in_flight = Some(sum);
        }
        self.evidence.merge(later.evidence);
        self.refused.merge(later.refused);
        self.error_lines.extend(later.error_lines);
        self.error_lines.sort_by_key(|line| line.time);
        self.error_lines.dedup_by(|next, line| (next.time, &next.text) == (line.time, &line.text));
        for at in 1..self.error_lines.len() {
            let (earlier, [line, ..]) = self.error_lines.split_at_mut(at) else { continue };
            let mut recent =
                earlier.iter().rev().take_while(|one| line.time - one.time <= ERROR_LINE_RETENTION);
            if let Some(same) = recent.find(|one| one.text == line.text) {
                line.repeats_since = Some(same.first_time().min(line.first_time()));
            }
        }
        self.error_lines.drain(..self.error_lines.len().saturating_sub(MAX_ERROR_LINES));
    }
}

/// Values by the end of their window and a key.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent, bound = "K: Ord + Serialize + DeserializeOwned, V: Serialize + DeserializeOwned")]
pub struct Windowed<K, V> {
    #[serde(with = "Pairs")]
    entries: BTreeMap<(Nanos, K), V>,
    /// The weight of the entries, without those that were loaded.
    #[serde(skip)]
    weight: usize,
}

impl<K: Ord, V: Merge> Windowed<K, V> {
    /// The end of the last window.
    pub(super) fn last_end(&self) -> Option<Nanos> {
        Some(self.entries.last_key_value()?.0.0)
    }

    /// Adds a value to the window that ends at `end`.
    pub fn add(&mut self, end: Nanos, key: K, value: V) {
        let own = self.entries.entry((end, key)).or_insert_with(|| {
            self.weight += V::default().weight();
            V::default()
        });
        let before = own.weight();
        own.merge(value);
        self.weight += own.weight().saturating_sub(before);
    }

    /// The window end and key of the oldest entry.
    pub fn first(&self) -> Option<&(Nanos, K)> {
        self.entries.keys().next()
    }

    /// The key of each entry, oldest first.
    pub fn keys(&self) -> impl Iterator<Item = &K> {
        self.entries.keys().map(|(_, key)| key)
    }

    /// Removes the oldest entry if its window ends at or before `time`.
    pub fn pop_until(&mut self, time: Nanos) -> Option<((Nanos, K), V)> {
        let (key, value) = self.entries.first_entry().filter(|entry| entry.key().0 <= time)?.remove_entry();
        self.weight = self.weight.saturating_sub(value.weight());
        Some((key, value))
    }

    /// Adds `other` with its times moved by `shift`.
    pub(super) fn merge(&mut self, other: Windowed<K, V>, shift: Nanos) {
        other.entries.into_iter().for_each(|((end, key), value)| self.add(end + shift, key, value));
    }

    /// Drops the oldest entries beyond `limit`, and returns their number.
    pub(super) fn drop_oldest(&mut self, limit: usize) -> usize {
        let excess = self.entries.len().saturating_sub(limit);
        for _ in 0..excess {
            self.pop_until(Nanos::MAX);
        }
        excess
    }
}

/// Counts under a name that a log can invent.
pub(super) trait NamedCounts: Merge {
    type Name: Ord + Hash;

    fn events(&self) -> u64;

    fn is_other(name: &Self::Name) -> bool;

    /// Replaces the name with [`OTHER`].
    fn into_other(self, name: &Self::Name) -> (Self::Name, Self);
}

impl NamedCounts for ToolCounts {
    type Name = String;

    fn events(&self) -> u64 {
        self.calls.max(self.errors())
    }

    fn is_other(name: &String) -> bool {
        name == OTHER
    }

    fn into_other(self, _: &String) -> (String, ToolCounts) {
        (OTHER.to_owned(), self.without_causes())
    }
}

impl NamedCounts for Occurrences {
    type Name = Labels;

    fn events(&self) -> u64 {
        self.count
    }

    fn is_other(labels: &Labels) -> bool {
        labels.values().any(|value| value == OTHER)
    }

    fn into_other(self, labels: &Labels) -> (Labels, Occurrences) {
        (labels.keys().map(|name| (name.clone(), OTHER.to_owned())).into_map(), self)
    }
}

/// The keys are an owner, which is a deployment or a rule, and a name.
impl<O: Ord + Hash + Clone + Default, N: Ord + Hash + Default, V: Merge> Windowed<(O, N), V> {
    /// Above the weight `limit`, moves a quarter of it to [`OTHER`], which keeps the owners' totals. Returns the number
    /// of entries moved or dropped.
    pub(super) fn fold(&mut self, limit: usize) -> usize
    where
        V: NamedCounts<Name = N>,
    {
        if self.weight.max(self.entries.len()) <= limit {
            return 0;
        }
        let is_folded = self.choose_folded(limit);
        let (mut flags, mut others) = (is_folded.iter(), Windowed::<(O, N), V>::default());
        self.entries.retain(|(end, (owner, name)), value| {
            let is_moved = flags.next() == Some(&true) || V::is_other(name);
            if is_moved {
                let (name, value) = std::mem::take(value).into_other(name);
                others.add(*end, (owner.clone(), name), value);
            }
            !is_moved
        });
        self.weight = self.entries.values().map(Merge::weight).sum();
        let dropped = others.drop_oldest(limit / 8 / V::default().weight());
        self.merge(others, 0);
        dropped + is_folded.iter().filter(|flag| **flag).count()
    }

    /// Decides for each entry whether it loses its name. Owners with very many names come first, starting with their
    /// rarest, so that invented names displace neither real ones nor other owners. Then the oldest entries follow.
    fn choose_folded(&self, limit: usize) -> Vec<bool>
    where
        V: NamedCounts<Name = N>,
    {
        let (mut events, mut names) = (FxHashMap::<_, u64>::default(), FxHashMap::<_, usize>::default());
        self.entries.iter().for_each(|((_, key), value)| *events.entry(key).or_default() += value.events());
        events.keys().for_each(|(owner, _)| *names.entry(owner).or_default() += 1);
        let mut ranked = Vec::new();
        for (at, ((_, key), value)) in self.entries.iter().enumerate() {
            let rank = if names[&key.0] > limit / 16 { events[key].min(RARE_EVENTS) } else { u64::MAX };
            ranked.extend((!V::is_other(&key.1)).then_some((rank, at, value.weight())));
        }
        ranked.sort_unstable();
        let (mut is_folded, mut kept) = (vec![false; self.entries.len()], 0);
        for (_, at, weight) in ranked.into_iter().rev() {
            kept += weight;
            is_folded[at] = kept > limit / 4 * 3;
        }
        is_folded
    }
}
