//! Tool statistics and recent errors from the logs of one container engine.
//!
//! * Memory is bounded per container, and only a fixed number of removed containers is retained.
//! * A container inherits the history of its *predecessors*: older containers of its template that have ended.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use super::log_line::{LineKind, LogFollower, LogLine, LogStore, field_text, kind_of, text_of, time_of};
use super::tool_stats::{CHART_MINUTES, CallCounts, DurationCounts, MINUTE, ToolStats};
use crate::event::{Batch, Event, Field, Level, Nanos, RowFlags, SECOND, Value};
use crate::fleet::watch::WatchedContainer;
use crate::output::human::{CallLine, clean, headline};
use crate::platform::Deployment;

/// The window of the counts and percentiles on display.
pub(super) const DISPLAY_WINDOW: Nanos = 15 * MINUTE;

/// Tools per container. Further names count as [`OTHER_TOOLS`].
pub(super) const MAX_TOOLS: usize = 200;
const OTHER_TOOLS: &str = "(other)";
const MAX_NAME_BYTES: usize = 128;

/// Distinct problem lines per container.
const MAX_PROBLEMS: usize = 40;

const MAX_REMOVED_CONTAINERS: usize = 200;

pub(super) type ActivityReader = LogFollower<EngineActivity>;

/// The facts of one record about a tool call.
#[derive(Clone, Default)]
pub(super) struct CallRecord {
    /// Empty if the log does not name the tool.
    pub(super) tool: String,
    pub(super) time: Nanos,
    pub(super) counts: CallCounts,
    pub(super) duration: Option<Nanos>,
    pub(super) reason: String,
}

impl CallRecord {
    fn from_event(event: &Event<'_>) -> Option<CallRecord> {
        let value = |field| event.batch.assigned_value(event.index, field);
        let error = field_text(event, Field::TOOL_ERROR);
        let is_rejected = matches!(error, Some(b"invalid_params" | b"unknown_tool"));
        let counts = CallCounts {
            calls: u64::from(value(Field::TOOL_CALL) == Value::Bool(true)),
            failures: u64::from(error.is_some() && !is_rejected),
            rejected: u64::from(is_rejected),
        };
        let duration =
            if let Value::Duration(nanos) = value(Field::TOOL_DURATION) { Some(nanos) } else { None };
        if counts == CallCounts::default() && duration.is_none() {
            return None;
        }
        let name = field_text(event, Field::TOOL_NAME).unwrap_or_default();
        let tool = clean(&name[..name.len().min(MAX_NAME_BYTES)], true).into_owned();
        let reason = if counts.failures > 0 { CallLine::from_event(event).reason } else { String::new() };
        Some(CallRecord { tool, time: time_of(event), counts, duration, reason })
    }
}

/// Summarises an error, a failed call or an exit in one line.
fn to_problem(event: &Event<'_>) -> Option<LogLine> {
    let level = event.row().level;
    let is_problem = match kind_of(event) {
        LineKind::FailedCall => {
            let call = CallLine::from_event(event);
            return Some(LogLine::new(event, &format!("✗ {}  {}", call.name, call.reason)));
        }
        LineKind::Lifecycle => {
            level >= Some(Level::Warn)
                || matches!(field_text(event, Field::EVENT_KIND), Some(b"container_exit"))
        }
        LineKind::Record | LineKind::Continuation => level >= Some(Level::Error),
    };
    is_problem.then(|| to_headline(event))
}

fn to_headline(event: &Event<'_>) -> LogLine {
    LogLine::new(event, headline(&text_of(event)))
}

/// The contribution of one batch.
#[derive(Default)]
pub(super) struct ActivityUpdate {
    pub(super) id: String,
    /// The container's template, or else its name.
    pub(super) service: String,
    pub(super) calls: Vec<CallRecord>,
    pub(super) problems: Vec<LogLine>,
    pub(super) last_line: Option<LogLine>,
}

/// The activity in one container's log.
#[derive(Default)]
pub(super) struct ContainerActivity {
    /// The container's template, or else its name.
    pub(super) service: String,
    pub(super) tools: BTreeMap<String, ToolStats>,
    pub(super) shows_calls: bool,
    /// The latest occurrence of each problem and the number of occurrences, oldest first.
    pub(super) problems: Vec<(Arc<LogLine>, u64)>,
    pub(super) last_line: Option<LogLine>,
    created: Option<Nanos>,
    has_ended: bool,
}

impl ContainerActivity {
    fn add_call(&mut self, call: CallRecord) {
        self.shows_calls |= call.counts.calls > 0;
        let has_room = self.tools.len() < MAX_TOOLS || self.tools.contains_key(&call.tool);
        let stats = self.tools.entry(if has_room { call.tool } else { OTHER_TOOLS.to_owned() }).or_default();
        stats.add(call.time, call.counts, call.duration);
        if call.counts.failures > 0 {
            stats.last_error = Some((call.time, call.reason));
        }
    }

    fn add_problem(&mut self, line: LogLine) {
        let same = self.problems.iter().position(|(known, _)| known.text == line.text);
        let count = same.map_or(0, |at| self.problems.remove(at).1) + 1;
        let at = self.problems.partition_point(|(known, _)| known.time <= line.time);
        self.problems.insert(at, (Arc::new(line), count));
        self.problems.drain(..self.problems.len().saturating_sub(MAX_PROBLEMS));
    }

    /// The calls of all tools in the window on display.
    pub(super) fn counts(&self, now: Nanos) -> CallCounts {
        self.tools
            .values()
            .map(|tool| tool.counts(now - DISPLAY_WINDOW))
            .fold(CallCounts::default(), CallCounts::plus)
    }

    /// The likely cause of an exit: the last error of its last minute, or else a line written just before it.
    pub(super) fn exit_cause(&self, exited: Nanos) -> Option<&str> {
        let errors = || {
            let newest_first = self.problems.iter().rev();
            newest_first
                .filter(move |(line, _)| line.kind == LineKind::Record && line.time >= exited - MINUTE)
        };
        // A repeated error has the time of its latest occurrence, which may be in the next run.
        let error = errors()
            .find(|(line, _)| line.time <= exited + SECOND)
            .or_else(|| errors().find(|(_, count)| *count > 1))
            .map(|(line, _)| &**line);
        let last = self
            .last_line
            .as_ref()
            .filter(|line| (exited - 5 * SECOND..=exited + SECOND).contains(&line.time));
        error.or(last).map(|line| line.text.as_str())
    }

    /// Adds the calls of all tools to a chart that ends at `now`.
    pub(super) fn add_to_chart(&self, chart: &mut CallChart, now: Nanos) {
        let start = now - (CHART_MINUTES as i64 - 1) * MINUTE;
        for (minute, counts) in self.tools.values().flat_map(|tool| tool.by_minute(start)) {
            // The engine's clock may be ahead.
            let sum = &mut chart.0[(now / MINUTE - minute).max(0) as usize];
            *sum = sum.plus(counts);
        }
    }
}

/// Calls by their age in minutes.
pub(super) struct CallChart(pub(super) [CallCounts; CHART_MINUTES]);

impl Default for CallChart {
    fn default() -> CallChart {
        CallChart([CallCounts::default(); CHART_MINUTES])
    }
}

/// One tool in the window on display.
pub(super) struct ToolRow {
    pub(super) name: String,
    pub(super) counts: CallCounts,
    pub(super) durations: DurationCounts,
    pub(super) last_error: Option<(Nanos, String)>,
}

/// The tool calls of one container.
#[derive(Default)]
pub(super) struct ToolReport {
    /// Most failures first, then most calls.
    pub(super) rows: Vec<ToolRow>,
    /// Includes the predecessors.
    pub(super) chart: CallChart,
    /// Creation times of the container and its predecessors.
    pub(super) deployments: Vec<Nanos>,
}

/// The activity of an engine's containers.
#[derive(Default)]
pub(super) struct EngineActivity {
    /// By container id.
    pub(super) containers: HashMap<String, ContainerActivity>,
}

/// The name that a deployment shares with its successors.
pub(super) fn service_of(deployment: &Deployment) -> &str {
    deployment.template.as_deref().unwrap_or(&deployment.name)
}

impl EngineActivity {
    /// Applies the current container list, and drops the oldest removed containers.
    pub(super) fn sync(&mut self, listed: &BTreeMap<String, WatchedContainer>) {
        for (id, WatchedContainer { deployment, .. }) in listed {
            let own = self.containers.entry(id.clone()).or_default();
            service_of(deployment).clone_into(&mut own.service);
            (own.created, own.has_ended) = (deployment.created, !deployment.state.is_active());
        }
        let mut removed = Vec::new();
        for (id, own) in self.containers.iter_mut().filter(|(id, _)| !listed.contains_key(*id)) {
            own.has_ended = true;
            removed.push((own.last_line.as_ref().map(|line| line.time), id.clone()));
        }
        removed.sort_unstable();
        for (_, id) in removed.iter().rev().skip(MAX_REMOVED_CONTAINERS) {
            self.containers.remove(id);
        }
    }

    /// A container and its predecessors.
    pub(super) fn lineage<'a>(
        &'a self,
        own: &'a ContainerActivity,
    ) -> impl Iterator<Item = &'a ContainerActivity> {
        let precedes = move |other: &&ContainerActivity| {
            other.has_ended && other.created < own.created && other.service == own.service
        };
        self.containers.values().filter(precedes).chain([own])
    }

    pub(super) fn report(&self, id: &str, now: Nanos) -> ToolReport {
        let mut report = ToolReport::default();
        let Some(own) = self.containers.get(id) else { return report };
        for container in self.lineage(own) {
            container.add_to_chart(&mut report.chart, now);
            report.deployments.extend(container.created);
        }
        report.rows.extend(own.tools.iter().map(|(name, stats)| ToolRow {
            name: name.clone(),
            counts: stats.counts(now - DISPLAY_WINDOW),
            durations: stats.durations(now - DISPLAY_WINDOW),
            last_error: stats.last_error.clone(),
        }));
        report.rows.sort_by_key(|row| std::cmp::Reverse((row.counts.failures, row.counts.calls)));
        report
    }
}

impl LogStore for EngineActivity {
    type Update = ActivityUpdate;

    fn extract(batch: &Batch) -> ActivityUpdate {
        let events = || batch.alive().map(|index| Event { batch, index });
        let origin = &batch.partition.origin.origin;
        let id = origin.container.clone().unwrap_or_default();
        // A proxy's line must not replace the server's last one, which may explain its exit.
        let is_own_log = batch.partition.key.contains(&id);
        let last = events().filter(|event| is_own_log && !event.row().flags.has(RowFlags::EMITTED)).last();
        ActivityUpdate {
            id,
            service: origin.template.clone().or_else(|| origin.deployment.clone()).unwrap_or_default(),
            calls: events().filter_map(|event| CallRecord::from_event(&event)).collect(),
            problems: events().filter_map(|event| to_problem(&event)).collect(),
            last_line: last.as_ref().map(to_headline),
        }
    }

    fn add(&mut self, update: ActivityUpdate) {
        let own = self.containers.entry(update.id).or_default();
        own.service = update.service;
        own.last_line = update.last_line.or(own.last_line.take());
        update.calls.into_iter().for_each(|call| own.add_call(call));
        update.problems.into_iter().for_each(|line| own.add_problem(line));
    }
}
