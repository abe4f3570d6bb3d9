//! The aggregator that reduces a pipeline's events to [`LogCounts`].

use std::collections::BTreeMap;
use std::sync::Arc;

use memchr::memmem::Finder;
use rustc_hash::FxHashMap;
use serde::{Deserialize, Serialize};

use super::config::AlertsConfig;
use super::handoff::{Handoff, Parcel};
use super::rule::{EventCondition, Rule};
use crate::activity::causes::cause_key;
use crate::activity::counts::{
    Emitter, ErrorLine, LogCounts, LogState, MAX_ERROR_LINES, Merge as _, Occurrences, Service, ToolCounts,
    Traffic,
};
use crate::activity::periods::{COARSE_STEP, WEEK, window_end};
use crate::config::{Diags, Settings};
use crate::event::reducer::Reducer;
use crate::event::{Batch, DAY, Event, Field, Level, NO_TIME, Nanos, RowFlags, SECOND, Schema, Value, nanos};
use crate::expr::EvalScratch;
use crate::output::human::{self, CallLine, clean};
use crate::output::template::write_value;
use crate::stages::aggregator::{Aggregator, EmittedEvent, Watermark};

/// Window entries of each kind that wait for the monitor.
pub(super) const MAX_LIVE_ENTRIES: usize = 100_000;
/// Window entries of each kind in a recording, which is evaluated as a whole.
const MAX_RECORDED_ENTRIES: usize = 1_000_000;
/// Length limit of labels and quoted lines, in characters.
const MAX_TEXT: usize = 200;
/// Of error lines closer together than this, only the last can be the cause of an exit.
const ERROR_LINE_SPACING: Nanos = SECOND / 20;
const VERSION: u32 = 1;

/// Counts events for a monitor or a backtest.
pub struct LogCounter {
    step: Nanos,
    /// The age beyond which events serve only as history; `None` for a recording.
    horizon: Option<Nanos>,
    conditions: Vec<EventCondition>,
    team_field: String,
    post: Finder<'static>,
    handoff: Arc<Handoff>,
}

/// The counts that the monitor has not confirmed.
#[derive(Default, Serialize, Deserialize)]
pub struct UnconfirmedCounts {
    version: u32,
    open: LogCounts,
    sealed: Option<Parcel>,
}

/// A live row with its time and the end of its window.
#[derive(Clone, Copy)]
struct TimedRow {
    index: usize,
    time: Nanos,
    end: Nanos,
}

impl LogCounter {
    /// Creates a counter. The counts of a recording are handed over once, at the end of the input.
    pub fn new(config: &AlertsConfig, handoff: Arc<Handoff>, is_recording: bool) -> LogCounter {
        LogCounter {
            step: nanos(config.step),
            horizon: (!is_recording).then(|| config.replay_horizon() + 2 * COARSE_STEP),
            conditions: config.rules.iter().filter_map(Rule::event_condition).cloned().collect(),
            team_field: format!("labels.{}", config.team_label),
            post: Finder::new(b"POST /"),
            handoff,
        }
    }

    fn limit(&self) -> usize {
        if self.horizon.is_some() { MAX_LIVE_ENTRIES } else { MAX_RECORDED_ENTRIES }
    }

    /// Assigns rows to windows. A row without a time has that of the preceding row in a recording, else the read time.
    fn timed_rows(&self, batch: &Batch, untimed: &mut u64) -> Vec<TimedRow> {
        let (mut rows, mut previous) = (Vec::with_capacity(batch.rows.len()), batch.previous_time);
        for index in batch.alive() {
            let row = &batch.rows[index];
            let own = [row.timestamp, row.engine_time].into_iter().find(|time| *time != NO_TIME);
            let (time, step) = match self.horizon {
                None => (own.unwrap_or(previous), self.step),
                Some(horizon) => {
                    let time = own.unwrap_or(batch.read_at).min(batch.read_at);
                    match batch.read_at.saturating_sub(time) {
                        age if age > WEEK + DAY => continue,
                        age => (time, if age > horizon { COARSE_STEP } else { self.step }),
                    }
                }
            };
            previous = time;
            let is_usable = (0..Nanos::MAX / 2).contains(&time);
            *untimed += u64::from(own.is_none() || !is_usable);
            rows.extend(is_usable.then(|| TimedRow { index, time, end: window_end(time, step) }));
        }
        rows
    }

    fn emitter(&self, batch: &Batch, row: usize) -> Emitter {
        let deployment = label_text(batch.value(row, Field::DEPLOYMENT));
        let template = label_text(batch.value(row, Field::TEMPLATE));
        let team = label_text(batch.label(row, &self.team_field));
        Emitter { service: Service::new(&deployment, &template, &team), deployment }
    }

    /// Counts the rows of one origin and window.
    fn count_window(&self, delta: &mut LogCounts, batch: &Batch, emitter: &Emitter, rows: &[TimedRow]) {
        let end = rows[0].end;
        let raw = rows.iter().map(|row| batch.text.stored(batch.rows[row.index].raw));
        let requests = raw.map(|line| self.request_weight(line)).sum();
        delta.traffic.add(end, emitter.clone(), Traffic { records: rows.len() as u64, requests });
        for (tool, counts) in count_tools(batch, rows) {
            delta.tools.add(end, (emitter.clone(), label_text(Value::Text(&tool))), counts);
        }
        for condition in &self.conditions {
            count_matches(delta, condition, batch, rows);
        }
    }

    /// An MCP handshake has one request with status 202, and two with 200 that are no tool calls.
    fn request_weight(&self, line: &[u8]) -> i64 {
        let Some(at) = self.post.find(line) else { return 0 };
        let weight = |word: &[u8]| match word {
            b"200" => Some(1),
            b"202" => Some(-2),
            _ => None,
        };
        line[at..].split(|byte| *byte == b' ').take(4).find_map(weight).unwrap_or(0)
    }
}

fn count_tools(batch: &Batch, rows: &[TimedRow]) -> FxHashMap<Vec<u8>, ToolCounts> {
    let mut tools: FxHashMap<Vec<u8>, ToolCounts> = FxHashMap::default();
    for &TimedRow { index, time, .. } in rows {
        let values = [Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION];
        let values @ [call, error, duration] = values.map(|field| batch.value(index, field));
        if values == [Value::Missing; 3] {
            continue;
        }
        let mut name = Vec::new();
        write_value(batch.value(index, Field::TOOL_NAME), &mut name);
        let counts = tools.entry(name).or_default();
        counts.calls += u64::from(call == Value::Bool(true));
        if let Value::Duration(nanos @ 0..) = duration {
            counts.durations.add(nanos);
        }
        match error {
            Value::Missing => {}
            Value::Text(b"invalid_params" | b"unknown_tool")
            | Value::Escaped(b"invalid_params" | b"unknown_tool") => counts.rejected += 1,
            _ => {
                counts.merge(ToolCounts { failures: 1, first_failure: Some(time), ..ToolCounts::default() });
                let reason = CallLine::from_event(&Event { batch, index }).reason;
                if !reason.is_empty() {
                    counts.add_cause(cause_key(&reason), Occurrences { count: 1, latest: (time, reason) });
                }
            }
        }
    }
    tools
}

fn count_matches(delta: &mut LogCounts, condition: &EventCondition, batch: &Batch, rows: &[TimedRow]) {
    let mut scratch = EvalScratch::default();
    let mut groups: FxHashMap<Vec<String>, (u64, TimedRow)> = FxHashMap::default();
    for row in rows.iter().filter(|row| condition.filter.eval(batch, row.index, &mut scratch)) {
        let values =
            condition.by.iter().map(|by| label_text(batch.value_named(row.index, by.field, &by.name)));
        let group = groups.entry(values.collect()).or_insert((0, *row));
        *group = (group.0 + 1, *row);
    }
    for (values, (count, last)) in groups {
        let labels = condition.by.iter().map(|by| by.label.clone()).zip(values);
        let key = (condition.fingerprint, labels.filter(|(_, value)| !value.is_empty()).collect());
        delta.matches.add(
            last.end,
            key,
            Occurrences { count, latest: (last.time, headline(batch, last.index)) },
        );
    }
}

/// The last error lines among the rows of one container.
fn error_lines(batch: &Batch, rows: &[TimedRow]) -> Vec<ErrorLine> {
    let mut lines: Vec<ErrorLine> = Vec::new();
    for timed in rows.iter().rev() {
        let row = &batch.rows[timed.index];
        let (has_level, time) = (row.level >= Some(Level::Error), row.engine_time);
        let is_error = has_level || row.level.is_none() && row.stream.as_str() == Some("stderr");
        if !is_error || time == NO_TIME || row.flags.has(RowFlags::EMITTED) {
            continue;
        }
        if lines
            .last()
            .is_none_or(|next| next.time - time > ERROR_LINE_SPACING || has_level && !next.has_level)
        {
            let text = headline(batch, timed.index);
            lines.extend(text.contains(char::is_alphanumeric).then_some(ErrorLine { has_level, time, text }));
        }
        if lines.len() == MAX_ERROR_LINES {
            break;
        }
    }
    lines
}

/// The most informative line of a row's message.
fn headline(batch: &Batch, row: usize) -> String {
    let mut scratch = Vec::new();
    let text = String::from_utf8_lossy(batch.text.plain(batch.rows[row].message, &mut scratch));
    label_text(Value::Text(human::headline(&text).as_bytes()))
}

/// Converts a value to one short line without control characters.
fn label_text(value: Value<'_>) -> String {
    let mut bytes = Vec::new();
    write_value(value, &mut bytes);
    bytes.truncate(4 * MAX_TEXT);
    clean(&bytes, true).chars().take(MAX_TEXT).map(|c| if c == '\n' { ' ' } else { c }).collect()
}

fn record_coverage(delta: &mut LogCounts, batch: &Batch) {
    for calls in &batch.calls {
        let origin = batch.origins.get(usize::from(calls.origin));
        let Some(deployment) = origin.and_then(|shared| shared.origin.deployment.as_ref()) else { continue };
        let in_flight = calls.running.as_ref().map(|running| {
            let mut tools = BTreeMap::new();
            for call in running {
                let tool = label_text(Value::Text(call.tool.as_deref().unwrap_or_default().as_bytes()));
                let (count, oldest) = tools.entry(tool).or_insert((0, call.since));
                (*count, *oldest) = (*count + 1, call.since.min(*oldest));
            }
            tools
        });
        let state = delta.states.entry(label_text(Value::Text(deployment.as_bytes()))).or_default();
        (state.coverage, state.in_flight) = (Some(calls.shows), in_flight);
    }
}

/// The time up to which all logs have been read. Unlike [`Watermark::current`], it follows the container engine's clock
/// and ignores idle partitions, so that one log with old timestamps does not delay every alert.
fn read_until(watermark: &Watermark<'_>) -> Option<Nanos> {
    let mut time = watermark.ready.then_some(watermark.now)?;
    for partition in watermark.partitions.values().filter(|partition| partition.idle_since.is_none()) {
        match partition.inferred_time(watermark.now) {
            NO_TIME if partition.untimed_since.is_some() => {}
            NO_TIME => return None,
            own => time = time.min(own.saturating_add(partition.clock_lag.unwrap_or(0).max(0))),
        }
    }
    Some(time.max(0))
}

impl Reducer for LogCounter {
    type Delta = LogCounts;

    fn absorb(&self, delta: &mut LogCounts, batch: &Batch) {
        let mut rows = self.timed_rows(batch, &mut delta.untimed);
        let origin = |row: &TimedRow| batch.rows[row.index].origin;
        rows.sort_by_key(|row| (origin(row), row.end));
        for rows in rows.chunk_by(|a, b| origin(a) == origin(b)) {
            let emitter = self.emitter(batch, rows[0].index);
            for window in rows.chunk_by(|a, b| a.end == b.end) {
                self.count_window(delta, batch, &emitter, window);
            }
            let state = LogState { error_lines: error_lines(batch, rows), ..LogState::default() };
            delta.states.entry(emitter.deployment).or_default().merge(state);
        }
        record_coverage(delta, batch);
    }

    fn merge(&self, into: &mut LogCounts, from: &mut LogCounts) {
        into.merge(std::mem::take(from), self.limit());
    }
}

impl Aggregator for LogCounter {
    type Total = UnconfirmedCounts;

    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        Schema::default()
    }

    fn restore(&self, saved: Option<&serde_json::Value>) -> UnconfirmedCounts {
        let saved = saved.and_then(|saved| UnconfirmedCounts::deserialize(saved).ok());
        let total = saved.filter(|total| total.version == VERSION).unwrap_or_default();
        self.handoff.lock().sealed.clone_from(&total.sealed);
        self.handoff.release_sealed();
        UnconfirmedCounts { version: VERSION, ..total }
    }

    fn add(&self, total: &mut UnconfirmedCounts, delta: LogCounts) {
        total.open.merge(delta, self.limit());
    }

    fn before_checkpoint(&self, total: &mut UnconfirmedCounts, watermark: &Watermark<'_>) -> bool {
        let mut slots = self.handoff.lock();
        if self.horizon.is_none() {
            if watermark.ended && slots.durable.is_none() {
                slots.durable = Some(Parcel { counts: std::mem::take(&mut total.open), ..Parcel::default() });
            }
            return false;
        }
        let is_confirmed =
            |applied: &mut i64| total.sealed.as_ref().is_none_or(|parcel| parcel.id == *applied);
        let Some(applied) = slots.request.take_if(is_confirmed) else { return false };
        let counts = std::mem::take(&mut total.open);
        total.sealed =
            Some(Parcel { id: applied.wrapping_add(1), counts, read_until: read_until(watermark) });
        slots.sealed.clone_from(&total.sealed);
        true
    }

    fn take_due(&self, _: &mut UnconfirmedCounts, _: &Watermark<'_>) -> Vec<EmittedEvent> {
        Vec::new()
    }

    fn save(&self, total: &UnconfirmedCounts) -> serde_json::Value {
        serde_json::to_value(total).expect("all map keys are texts")
    }
}
