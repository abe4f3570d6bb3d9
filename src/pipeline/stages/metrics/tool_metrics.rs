//! The tool metrics, and which of them a deployment's output covers.
//!
//! * A signal is covered if `extract` has seen a format that reports it, or if events already contain its values. Calls
//!   and durations are covered from their first value; errors from the first error or the first event that finishes a
//!   call with its outcome.
//! * Calls in flight are known if both starts and ends are logged.
//! * An uncovered signal is unknown and has no series. A covered one starts at 0.
//! * Coverage describes a deployment's newest container, so a redeployment can lose it. The one-call containers of a
//!   template add up their coverage. Their calls in flight are unknown, because each reports only its own.

use std::collections::{BTreeMap, HashSet};

use serde_json::{Value as Json, json};

use super::definition::{LabelSet, MetricDefinition, MetricSource, deployment_of};
use super::deployment_labels::{DeploymentLabels, LabelValues, TEMPLATE};
use crate::base::event::{
    Batch, CallInFlight, CallSignal, Field, Identity, NO_FORMAT, NO_TIME, Nanos, RowFlags, Signals,
    is_container_id, template_of,
};
use crate::base::metrics::catalog::{MetricInfo, lookup};
use crate::base::metrics::{MetricFamily, MetricLabel, MetricValue as Number, Series, histogram};
use crate::base::sorting::IntoMap as _;
use crate::mcp::calls::signal_evidence::SignalEvidence;
use crate::mcp::calls::tool_events::for_each_tool_event;

/// The signal that each of the group's metrics needs.
pub const NEEDED_SIGNALS: [CallSignal; 4] =
    [CallSignal::Calls, CallSignal::Errors, CallSignal::Durations, CallSignal::Errors];

/// The signals, in the order of [`CallSignal::ALL`].
pub const SIGNALS: [&str; 3] = ["calls", "errors", "duration"];

/// Returns the definitions of the tool metrics.
pub fn group() -> LabelSet {
    let labels = vec![("deployment".into(), Field::DEPLOYMENT), ("tool".into(), Field::TOOL_NAME)];
    let meter = |metric: &MetricInfo, source, bounds| {
        MetricDefinition::new(metric.name, metric.help, metric.kind, source, bounds)
    };
    LabelSet::new(
        labels,
        vec![
            meter(const { lookup("mcp_tool_calls_total") }, MetricSource::Numbers(Field::TOOL_CALL), &[]),
            meter(const { lookup("mcp_tool_errors_total") }, MetricSource::Having(Field::TOOL_ERROR), &[]),
            meter(
                const { lookup("mcp_tool_duration_seconds") },
                MetricSource::Numbers(Field::TOOL_DURATION),
                histogram::DURATION_BOUNDS,
            ),
            meter(const { lookup("mcp_tool_caller_errors_total") }, MetricSource::CallersFaults, &[]),
        ],
    )
}

/// A deployment's signal coverage and in-flight calls.
#[derive(Clone, Debug, Default)]
pub struct DeploymentTools {
    /// Whether the output reports each signal.
    pub covered: Signals<bool>,
    /// When the deployment became idle; [`NO_TIME`] if it had input since the last expiry check.
    pub idle_since: Nanos,
    /// The calls in flight; `None` if the output does not report them.
    pub running: Option<CallsInFlight>,
    /// The calls in flight of each pod's container, of which `running` is then the sum.
    pub replicas: BTreeMap<String, CallsInFlight>,
    /// The template and the selected container labels.
    pub labels: LabelValues,
    /// Whether the deployment consists of one-call containers.
    pub is_one_call: bool,
    /// The container's id and the engine time of its latest record, if the deployment is a single container.
    container: Option<(Box<str>, Nanos)>,
    /// Whether `extract` reported `covered` for the container's current run, which supersedes earlier runs.
    is_reported: bool,
}

/// Per tool, the number of calls in flight and the start time of the oldest.
pub type CallsInFlight = BTreeMap<Box<str>, (u64, Nanos)>;

impl DeploymentTools {
    /// Merges a later observation into this one.
    pub fn merge(&mut self, later: DeploymentTools) {
        // Any input resets the idle timer, however old its timestamps are.
        self.idle_since = NO_TIME;
        match (&mut self.container, &later.container) {
            (Some((id, time)), Some((other, other_time))) if id != other => {
                // The last records of a replaced container may arrive after the first of its successor.
                if *other_time > *time {
                    *self = later;
                }
                return;
            }
            (Some((_, time)), Some((_, other_time))) => *time = (*time).max(*other_time),
            (None, Some(_)) => self.container = later.container,
            (_, None) => {}
        }
        if later.is_reported {
            (self.covered, self.is_reported) = (Signals::all(false), true);
        }
        self.covered |= later.covered;
        self.is_one_call |= later.is_one_call;
        self.labels.extend(later.labels);
        self.running = later.running.or(self.running.take());
        if !later.replicas.is_empty() {
            self.replicas.extend(later.replicas);
            let calls = self.replicas.values().flatten();
            self.running = Some(sum_by_tool(calls.map(|(tool, (count, since))| (&**tool, *count, *since))));
        }
    }

    /// The id of its newest container, if a container engine has assigned one.
    pub fn container_id(&self) -> Option<&str> {
        self.container.as_ref().map(|(id, _)| &**id).filter(|id| is_container_id(id))
    }

    /// Serializes the state for the checkpoint.
    pub fn to_json(&self) -> Json {
        json!([self.covered, self.running, self.container, self.labels, self.is_one_call])
    }

    /// Restores saved state with a new idle timer.
    pub fn from_json(name: &str, saved: &Json) -> DeploymentTools {
        let shows = serde_json::from_value(saved[0].clone()).unwrap_or_default();
        let running = serde_json::from_value(saved[1].clone()).unwrap_or_default();
        // Without saved labels, the series would change their identity at the deployment's next record.
        let from_name = template_of(name).map(|template| (TEMPLATE.to_owned(), template.to_owned()));
        let labels = serde_json::from_value(saved[3].clone()).unwrap_or_else(|_| from_name.into_map());
        let container = serde_json::from_value(saved[2].clone()).unwrap_or_default();
        DeploymentTools {
            covered: shows,
            idle_since: NO_TIME,
            running,
            // Each pod reports its calls again with its next record.
            replicas: BTreeMap::new(),
            labels,
            is_one_call: saved[4] == true,
            container,
            is_reported: false,
        }
    }
}

/// Calls `f` with each deployment of a batch and the state observed for it.
pub fn for_each_deployment(
    batch: &Batch,
    labels: &DeploymentLabels,
    mut f: impl FnMut(&str, DeploymentTools),
) {
    let unseen = DeploymentTools { idle_since: NO_TIME, ..DeploymentTools::default() };
    let mut found = vec![unseen; batch.origins.len()];
    for (origin, found) in found.iter_mut().enumerate() {
        found.is_one_call = batch.origins[origin].origin.is_one_call;
        found.container = sole_container(batch, origin).filter(|_| !found.is_one_call);
        found.labels = labels.values(&batch.origins[origin].origin);
    }
    // A proxy or spans report every signal, also for a container that is newer than their last call.
    found[0].covered = Signals::all(batch.partition.origin.has_observer());
    let mut has_coverage = vec![false; batch.origins.len()];
    for calls in &batch.calls {
        let Some(found) = found.get_mut(usize::from(calls.origin)) else { continue };
        has_coverage[usize::from(calls.origin)] = true;
        let running =
            calls.running.as_ref().filter(|_| !found.is_one_call).map(|running| group_by_tool(running));
        let is_reported = found.container.is_some() && calls.formats != Signals::all(NO_FORMAT);
        let origin = &batch.origins[usize::from(calls.origin)].origin;
        let replica = origin.pod().and(origin.container.clone());
        found.merge(DeploymentTools {
            covered: calls.shows,
            replicas: replica.zip(running.clone()).into_map(),
            running,
            is_reported,
            ..DeploymentTools::default()
        });
    }
    // Exported records have no coverage information, so infer it from their fields.
    if has_coverage.contains(&false) {
        let mut evidence = vec![SignalEvidence::default(); found.len()];
        for_each_tool_event(batch, |event| {
            evidence[usize::from(batch.rows[event.index].origin)].observe(&event)
        });
        for origin in (0..found.len()).filter(|origin| !has_coverage[*origin]) {
            found[origin].covered |= evidence[origin].shows();
        }
    }
    // A Kafka partition only carries the records of deployments.
    let is_carrier = batch.partition.identity == Identity::Record
        && batch.origins[0].origin.deployment.is_none()
        && batch.rows.iter().all(|row| row.origin > 0 || !row.alive());
    for (origin, found) in found.into_iter().enumerate().skip(is_carrier.into()) {
        f(&deployment_of(batch, origin), found);
    }
}

/// The id and latest engine time of the container whose log this batch is from. `None` for other origins, and for
/// Kubernetes' `POD/CONTAINER`, because replicas and sidecars share a deployment without replacing each other.
fn sole_container(batch: &Batch, origin: usize) -> Option<(Box<str>, Nanos)> {
    let id = batch.partition.origin.origin.container.as_deref()?;
    let is_own = batch.origins[origin].origin.container.as_deref() == Some(id);
    if batch.partition.identity != Identity::Container || !is_own || id.contains('/') {
        return None;
    }
    let last = batch.rows.iter().rfind(|row| !row.flags.has(RowFlags::EMITTED));
    Some((id.into(), last.map_or(NO_TIME, |row| row.engine_time)))
}

fn group_by_tool(running: &[CallInFlight]) -> CallsInFlight {
    sum_by_tool(running.iter().map(|call| (call.tool.as_deref().unwrap_or(""), 1, call.since)))
}

/// Sums numbers of calls, each with its tool and the start of the oldest.
fn sum_by_tool<'a>(calls: impl Iterator<Item = (&'a str, u64, Nanos)>) -> CallsInFlight {
    let mut flight = CallsInFlight::new();
    for (tool, more, since) in calls {
        let (count, first) = flight.entry(tool.into()).or_insert((0, since));
        *count += more;
        *first = (*first).min(since);
    }
    flight
}

/// Builds the in-flight count and oldest start time metrics. Known tools without running calls have a count of 0.
pub fn in_flight<'a>(
    deployments: impl Iterator<Item = (&'a str, &'a DeploymentTools)> + Clone,
    known_tools: impl Iterator<Item = (&'a str, &'a str)>,
) -> [MetricFamily; 2] {
    let covered: HashSet<&str> =
        deployments.clone().filter(|(_, one)| one.running.is_some()).map(|(name, _)| name).collect();
    let mut all: BTreeMap<(&str, &str), (u64, Nanos)> =
        known_tools.filter(|(name, _)| covered.contains(name)).map(|key| (key, (0, NO_TIME))).into_map();
    for (name, one) in deployments {
        all.extend(one.running.iter().flatten().map(|(tool, flight)| ((name, &**tool), *flight)));
    }
    let series = |(deployment, tool): &(&str, &str), value: f64| {
        let labels = [MetricLabel::new("deployment", deployment), MetricLabel::new("tool", tool)];
        let labels = labels.into_iter().filter(|label| !label.value.is_empty()).collect();
        Series { labels, value: Number::Number(value), exemplar: None }
    };
    let since = all.iter().filter(|(_, (_, since))| *since != NO_TIME);
    let since = since.map(|(key, (_, since))| series(key, *since as f64 / 1e9)).collect();
    let count = all.iter().map(|(key, (count, _))| series(key, *count as f64)).collect();
    [
        const { lookup("mcp_tool_calls_in_flight") }.with_series(count),
        const { lookup("mcp_tool_oldest_call_start_time_seconds") }.with_series(since),
    ]
}
