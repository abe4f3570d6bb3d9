//! `aggregate`: emits one event per time window and group.
//!
//! * Windows use event time; the [`Watermark`] decides when they close.
//! * The engine counts each event exactly once and restores open windows after a restart; see
//!   [`aggregator`](super::aggregator).
//! * By default every event is in a result: that of its window, a correction of it, or one of [`saved_windows`].
//! * The number of groups, the number of open windows and the state of each are bounded.
//!
//! An event without a timestamp is counted with the previous event of its partition, or at its read time if no event has one.
//! With `late: drop` or `late.to`, an event of a tumbling window is late once its own partition has passed the window's end
//! plus `lateness`, so that results do not depend on the speed of reading. `late.to` does not forward an event that an
//! overlapping window still counts.
//!
//! A line dated over an hour ahead closes no window: the next three records of its partition must confirm the jump. The line
//! itself is counted in the window of its timestamp. If that is more than a day ahead of the wall clock, it is emitted at
//! once, like a late event.
//!
//! A sink that is only renamed continues its open windows. If the stage or its sink is removed, their results wait in the
//! checkpoint until a sink of that name has the stage again, and each start says so.

use serde_json::value::{RawValue, to_raw_value};
use serde_json::{Value as Json, json};

use super::StageKind;
use super::aggregator::{
    AggregationProblems, Aggregator, EmitEvents, EmittedEvent, LateEvent, OwnedValue, PartitionWatermark,
    Watermark, parse_saved,
};
use crate::base::config::{Diags, Settings};
use crate::base::event::reducer::Reducer;
use crate::base::event::{Batch, Field, FieldType, NO_TIME, Nanos, Presence, Row, RowFlags, SECOND, Schema};
use crate::base::sorting::{IntoMap as _, SharedSort as _};
use crate::pipeline::expr::field_refs::{self, FieldNames};
use crate::pipeline::skipping::{PushdownHint, StageLiterals};
use crate::pipeline::stages::watch::{StepList, Steps};
use std::sync::Arc;

mod accumulator;
mod deferred_events;
mod distinct_count;
mod event_order;
mod function;
mod group_key;
mod late_events;
mod quantiles;
mod saved_windows;
mod settings;
mod spread;
mod value_list;
mod window;

pub use accumulator::{Accumulator, AccumulatorKind};
use deferred_events::DeferredEvents;
pub use distinct_count::DistinctCounter;
pub use function::AggregateFunction;
use group_key::GroupKey;
pub use group_key::{as_number, owned_value};
use late_events::{LatenessBound, LatenessBounds, min_bound};
pub use saved_windows::close_saved_windows;
use settings::{AggregateSettings, LatePolicy};
pub use value_list::MAX_LISTED_VALUES;
use window::{Window, WindowKind, WindowRules, Windows};

/// `aggregate`
pub const KIND: StageKind = StageKind {
    name: "aggregate",
    summary: "aggregates events into one event per time window and group",
    schema: || schemars::schema_for!(AggregateSettings),
    build: settings::build,
};

/// Fields that emitted events may have in addition to the configured ones.
const RESERVED_FIELDS: [&str; 3] = ["window.end", "window.estimates", "late"];

/// A delta with more panes than this is added to the total immediately.
const MAX_DELTA_PANES: usize = 20_000;

/// The same threshold for bytes of retained events.
const MAX_DELTA_RETAINED_BYTES: usize = 1 << 20;

/// A batch counts this many groups, and defers the events of further ones.
const MAX_BATCH_GROUPS: usize = 64;

/// A delta counts its deferred events once it has more.
const MAX_DEFERRED_EVENTS: usize = 8192;

/// Plausible event times: 1970 to 2116.
const VALID_TIMES: std::ops::Range<Nanos> = 0..1 << 62;

/// How far an event may be ahead of the wall clock; this allows for a missing time zone. An event dated years ahead
/// would occupy a group slot until then, or close the current windows.
const MAX_AHEAD: Nanos = 24 * 3_600 * SECOND;

/// Format version of the saved state.
const VERSION: u64 = 2;

/// The stage.
#[derive(Debug)]
pub struct Aggregate {
    rules: WindowRules,
    by: GroupKey,
    names: Option<FieldNames>,
    columns: Vec<AggregateFunction>,
    /// The input field of each accumulator; `None` counts events.
    inputs: Vec<Option<(Field, &'static str)>>,
    lateness: Nanos,
    late: LatePolicy,
    idle: Nanos,
    /// Decides which events to retain if late events go to another sink.
    bounds: LatenessBounds,
    steps: Steps,
}

/// Returns the accumulators that the columns need. Columns may share one.
fn accumulators_for(columns: &[AggregateFunction]) -> Vec<(AccumulatorKind, Option<(Field, &'static str)>)> {
    let mut accumulators = Vec::new();
    for column in columns {
        let accumulator = accumulator_for(column);
        if !accumulators.contains(&accumulator) {
            accumulators.push(accumulator);
        }
    }
    // Sorted so that the saved state does not depend on the output field names.
    accumulators.shared_sort_by_key(|keep| format!("{keep:?}"));
    accumulators
}

fn accumulator_for(column: &AggregateFunction) -> (AccumulatorKind, Option<(Field, &'static str)>) {
    let field = column.field.as_ref().map(|name| Field::named(name));
    (column.accumulator, field.map(|field| (field, field.name())))
}

/// The delta contributed by some events.
#[derive(Debug, Default)]
pub struct PartialAggregate {
    windows: Windows,
    deferred: DeferredEvents,
    /// Events that are late according to their own partition's watermark.
    late: Windows,
    rejected: u64,
    /// The lateness bound that the delta started with.
    bound: Option<Arc<LatenessBound>>,
    /// Size of the retained events.
    retained_bytes: usize,
}

/// All open windows.
#[derive(Debug)]
pub struct OpenWindows {
    windows: Windows,
    /// Windows that end at or before this time are closed.
    closed: Nanos,
    /// Late events to be emitted as separate aggregates.
    late: Windows,
    /// How many times late aggregates were emitted.
    late_emissions: u64,
    /// Late events to forward. Drained before every save.
    retained: Vec<LateEvent>,
    problems: AggregationProblems,
}

impl OpenWindows {
    fn new(closed: Nanos, late_emissions: u64) -> OpenWindows {
        OpenWindows {
            windows: Windows::default(),
            closed,
            late: Windows::default(),
            late_emissions,
            retained: Vec::new(),
            problems: AggregationProblems::default(),
        }
    }
}

impl Aggregate {
    /// Identifies the settings that saved windows must match to be restored.
    fn fingerprint(&self) -> String {
        let WindowRules { kind: shape, accumulators: keeps, overflow_key: rest, .. } = &self.rules;
        format!(
            "{shape:?} {keeps:?} of {:?} by {rest} {:?}",
            self.inputs,
            self.names.as_ref().map(FieldNames::as_slice)
        )
    }

    /// Whether the partition's own watermark has passed the window's close time. This makes results independent of how
    /// the input was read. Always false for sliding and session windows and if late events are kept: an open window then
    /// accepts every event.
    fn has_passed(&self, watermark: Nanos, closes_at: Nanos) -> bool {
        let shape = self.rules.kind;
        let is_tumbling = matches!(shape, WindowKind::Grid { .. }) && !shape.overlaps();
        is_tumbling
            && !self.late.keeps()
            && watermark != NO_TIME
            && closes_at <= watermark.saturating_sub(self.lateness)
    }

    /// Reads a total that was saved with the same windows, accumulators and groups.
    fn read_saved(&self, saved: &Json) -> Option<OpenWindows> {
        if saved["version"] != VERSION || saved["shape"] != self.fingerprint() {
            return None;
        }
        let windows = |name: &str| Windows::from_json(&self.rules, &saved[name]);
        Some(OpenWindows {
            windows: windows("open")?,
            late: windows("late")?,
            ..OpenWindows::new(saved["closed"].as_i64()?, saved["made_late"].as_u64()?)
        })
    }

    /// Removes the late events, and returns a correction for each closed window that missed some.
    fn take_corrections(&self, total: &mut OpenWindows) -> Vec<EmittedEvent> {
        // Open windows have counted theirs.
        let missed = if self.rules.kind.overlaps() { total.closed } else { Nanos::MAX };
        let late = std::mem::take(&mut total.late);
        self.corrections(total, late, missed)
    }

    /// The events that add `panes` to their windows that end by `until`.
    fn corrections(&self, total: &mut OpenWindows, mut panes: Windows, until: Nanos) -> Vec<EmittedEvent> {
        if panes.len() == 0 {
            return Vec::new();
        }
        total.late_emissions += 1;
        let windows = panes.close(&self.rules, until, false, &mut NO_TIME.clone());
        windows.iter().map(|(key, window)| self.event(key, window, Some(total.late_emissions))).collect()
    }

    /// Reads an event's input for each accumulator.
    fn read_inputs(&self, batch: &Batch, at: usize, inputs: &mut Vec<Option<OwnedValue>>) {
        inputs.clear();
        inputs.extend(self.rules.accumulators.iter().zip(&self.inputs).map(|(kind, source)| {
            match source {
                // A synthetic event only adds detail to one that was already counted.
                None if batch.rows[at].flags.has(RowFlags::EMITTED) => None,
                None => Some(OwnedValue::Int(1)),
                Some((field, name)) => owned_value(batch.value_named(at, *field, name))
                    .map(|value| if kind.wants_numbers() { as_number(value) } else { value }),
            }
        }));
    }

    /// Counts deferred events in `windows`, and returns the number of rejected ones.
    fn count_deferred(&self, events: &mut DeferredEvents, windows: &mut Windows) -> u64 {
        let mut rejected = 0;
        for (key, order @ (time, _), inputs) in std::mem::take(events).iter() {
            rejected += u64::from(!windows.pane_mut(&self.rules, time, key).add(order, inputs));
        }
        rejected
    }

    fn event(&self, key: &str, window: &Window, late: Option<u64>) -> EmittedEvent {
        let mut fields = self.by.values(key);
        fields.reserve(self.columns.len() + 2);
        let length = window.end - window.start;
        let mut estimates = Vec::new();
        for column in &self.columns {
            let accumulator = accumulator_for(column);
            let at = self
                .rules
                .accumulators
                .iter()
                .zip(&self.inputs)
                .position(|(kept, source)| (*kept, *source) == accumulator);
            if let Some(value) = at.and_then(|at| column.compute(&window.cells[at], length)) {
                fields.push((column.name.clone(), value));
            }
            if at.is_some_and(|at| window.cells[at].is_estimate()) {
                estimates.push(column.name.as_str());
            }
        }
        if !estimates.is_empty() {
            fields.push((
                "window.estimates".to_owned(),
                OwnedValue::Json(serde_json::Value::from(estimates).to_string()),
            ));
        }
        fields.push(("window.end".to_owned(), OwnedValue::Time(window.end)));
        let mut name = format!("{}/{}/{key}", window.start, window.end);
        if let Some(number) = late {
            name += &format!("/{number}");
            fields.push(("late".to_owned(), OwnedValue::Bool(true)));
        }
        fields.push((Field::EVENT_KIND.name().to_owned(), OwnedValue::Text("window".to_owned())));
        EmittedEvent { name, time: window.start, fields }
    }
}

/// The event's timestamp, falling back to the container engine's time.
fn time_of(row: &Row) -> Nanos {
    if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp }
}

/// The time for events that have no timestamp and follow none in this run: the last time of an earlier run, else the
/// next timestamp in the batch, else the read time.
fn fallback_time(batch: &Batch) -> Nanos {
    let is_valid = |time: &Nanos| *time != NO_TIME && (batch.read_at == NO_TIME || *time <= batch.read_at);
    let next = || batch.rows.iter().map(time_of).find(is_valid);
    Some(batch.previous_time).filter(is_valid).or_else(next).unwrap_or(batch.read_at)
}

impl Reducer for Aggregate {
    type Delta = PartialAggregate;

    fn absorb(&self, delta: &mut PartialAggregate, batch: &Batch) {
        self.steps.observe(batch);
        let mut key = String::new();
        let mut inputs = Vec::new();
        let bound = self.late.forwards().then(|| self.bounds.newest());
        let mut watermark = PartitionWatermark {
            latest: batch.watermark,
            ahead: batch.unconfirmed_times,
            ..PartitionWatermark::default()
        };
        let mut first = None;
        for (at, row) in batch.rows.iter().enumerate() {
            watermark.observe(row, batch.read_at);
            if !row.alive() {
                continue;
            }
            let time = match (time_of(row), watermark.inferred_time(batch.read_at)) {
                (NO_TIME, NO_TIME) => *first.get_or_insert_with(|| fallback_time(batch)),
                (NO_TIME, nearest) => nearest,
                (reported, _) => reported,
            };
            if !VALID_TIMES.contains(&time) {
                delta.rejected += 1;
                continue;
            }
            self.by.write(batch, at, &mut key);
            let closes_at = self.rules.kind.close_time_for(time);
            let is_late = self.has_passed(watermark.late_cutoff(batch.read_at), closes_at);
            let is_retained = bound.as_ref().is_some_and(|line| is_late || line.may_miss(closes_at));
            self.read_inputs(batch, at, &mut inputs);
            if !is_late && !is_retained && delta.windows.would_exceed(MAX_BATCH_GROUPS, &key) {
                delta.deferred.push(&key, (time, row.key.to_ordinal()), &mut inputs);
                continue;
            }

            let windows = if is_late { &mut delta.late } else { &mut delta.windows };
            let pane = windows.pane_mut(&self.rules, time, &key);
            delta.rejected += u64::from(!pane.add((time, row.key.to_ordinal()), &inputs));
            if is_retained {
                let retained = LateEvent::from_row(batch, at);
                delta.retained_bytes += retained.event.size();
                pane.retained.push(retained);
            }
        }
        delta.bound = min_bound(delta.bound.take(), bound);
    }

    fn merge(&self, into: &mut PartialAggregate, from: &mut PartialAggregate) {
        into.rejected += std::mem::take(&mut from.rejected);
        into.retained_bytes += std::mem::take(&mut from.retained_bytes);
        into.bound = min_bound(into.bound.take(), from.bound.take());
        into.windows.merge(&self.rules, std::mem::take(&mut from.windows), None);
        into.late.merge(&self.rules, std::mem::take(&mut from.late), None);

        into.deferred.append(&mut from.deferred);
        if into.deferred.len() > MAX_DEFERRED_EVENTS {
            into.rejected += self.count_deferred(&mut into.deferred, &mut into.windows);
        }
    }
}

impl Aggregator for Aggregate {
    type Total = OpenWindows;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let mut output = Schema::default();
        let always = [Field::TIMESTAMP, Field::MESSAGE, Field::ID, Field::EVENT_KIND];
        always.into_iter().for_each(|field| output.set_known(field, Presence::Always, KIND.name));
        if let Some(by) = &self.names {
            field_refs::check_fields(by, &["by"], input, settings, diags);
            for (at, name) in by.as_slice().iter().enumerate() {
                let field = Field::named(name);
                if matches!(field, Field::ID | Field::RAW | Field::TIMESTAMP | Field::ENGINE_TIME) {
                    let message =
                        format!("nearly every `{name}` is unique: each event would form its own group");
                    let range = by.range(settings, &["by"], at);
                    diags.error(range, message, "cannot group by this", Some("remove it".into()));
                }
                let ty = input.get(field).map_or(FieldType::Json, |found| found.ty);
                output.set(field, ty, Presence::Maybe, KIND.name);
            }
        }
        for column in &self.columns {
            let range = settings.range_at(&["fields", &column.name]);
            if let Some(field) = &column.field {
                field_refs::check_field(field, range.clone(), input, diags);
            }
            match column.check(input) {
                Ok(ty) => output.set(Field::named(&column.name), ty, Presence::Maybe, KIND.name),
                Err(message) => {
                    diags.error(
                        range,
                        message,
                        "not numeric",
                        Some("use a numeric field, such as `tool.duration`".into()),
                    );
                }
            }
        }
        output.set(Field::named("window.end"), FieldType::Time, Presence::Always, KIND.name);
        if self.columns.iter().any(|column| column.accumulator.may_estimate()) {
            output.set(Field::named("window.estimates"), FieldType::Json, Presence::Maybe, KIND.name);
        }
        if self.late.keeps() {
            output.set(Field::named("late"), FieldType::Bool, Presence::Maybe, KIND.name);
        }
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        if let Some(by) = &self.names {
            self.steps.add(list.fields(by, &["by"]));
        }
        for column in &self.columns {
            if let Some(field) = &column.field {
                self.steps.add(list.field(field, &["fields", &column.name]));
            }
        }
    }

    fn pushdown_hint(&self, _input: &Schema, _stage_literals: StageLiterals<'_>) -> PushdownHint {
        PushdownHint::Opaque("it counts every event")
    }

    fn is_large(&self, delta: &PartialAggregate) -> bool {
        delta.windows.len() + delta.late.len() > MAX_DELTA_PANES
            || delta.retained_bytes > MAX_DELTA_RETAINED_BYTES
    }

    fn continues(&self, saved: &RawValue) -> bool {
        self.read_saved(&parse_saved(saved)).is_some()
    }

    fn restore(&self, saved: Option<&RawValue>) -> OpenWindows {
        let Some(saved) = saved.map(parse_saved) else { return OpenWindows::new(NO_TIME, 0) };
        let total = self.read_saved(&saved).unwrap_or_else(|| {
            // Closed windows stay closed, and `close_saved_windows` has used two numbers at most.
            let emissions = saved["made_late"].as_u64().map_or(0, |emissions| emissions + 2);
            OpenWindows::new(saved["closed"].as_i64().unwrap_or(NO_TIME), emissions)
        });
        self.bounds.start(total.closed);
        total
    }

    fn add(&self, total: &mut OpenWindows, mut delta: PartialAggregate) {
        // Lateness is decided by the pane, and a later event may extend a session.
        let deferred_times = delta.deferred.iter().map(|(_, (time, _), _)| time);
        if delta.windows.ends().chain(deferred_times).any(|time| time < total.closed) {
            delta.rejected += self.count_deferred(&mut delta.deferred, &mut delta.windows);
        }

        total.problems.rejected += delta.rejected;
        if self.late.keeps() {
            total.late.merge(&self.rules, delta.windows.partly_late(&self.rules, total.closed), None);
        }
        let mut late = total.windows.merge(&self.rules, delta.windows, Some(total.closed));
        late.merge(&self.rules, delta.late, None);
        // Last, so that the group limit spares the first groups of each batch, which tend to be the busiest.
        total.problems.rejected += self.count_deferred(&mut delta.deferred, &mut total.windows);
        total.problems.overflowed += std::mem::take(&mut total.windows.overflowed);
        total.problems.late += late.events();
        if self.late.keeps() {
            total.late.merge(&self.rules, late, None);
        } else if self.late.forwards() {
            total.retained.extend(late.into_retained());
        }
    }

    fn take_late(&self, total: &mut OpenWindows) -> Vec<LateEvent> {
        let mut late = std::mem::take(&mut total.retained);
        late.shared_sort_by_key(|whole| (whole.event.timestamp, whole.id));
        late
    }

    fn take_due(&self, total: &mut OpenWindows, watermark: &Watermark<'_>, emit: EmitEvents<'_>) {
        emit(self.take_corrections(total));
        let ahead = total.windows.split_from(&self.rules, watermark.now.saturating_add(MAX_AHEAD));
        if self.late.keeps() {
            emit(self.corrections(total, ahead, Nanos::MAX));
        } else {
            total.problems.rejected += ahead.events();
        }

        let reached = match watermark.current(self.idle) {
            known @ (NO_TIME | Nanos::MAX) => known,
            reached => reached.saturating_sub(self.lateness),
        };
        let mut reached = reached.max(total.windows.forced_watermark(&self.rules));
        if self.late.forwards() && !watermark.ended {
            reached = self.bounds.advance(reached);
        }
        // A watermark based only on the wall clock must not make older events late.
        let is_event_time = !watermark.ended && watermark.has_event_time();
        let stops = total.windows.stops_before(&self.rules, reached);
        for (until, is_event_time) in
            stops.into_iter().map(|stop| (stop, false)).chain([(reached, is_event_time)])
        {
            let finished = total.windows.close(&self.rules, until, is_event_time, &mut total.closed);
            emit(Vec::from_iter(finished.into_iter().map(|(key, window)| self.event(&key, &window, None))));
        }
        if watermark.ended && !watermark.resumable {
            // The next run reads unrelated input, which must not count as late.
            total.closed = NO_TIME;
        }
    }

    fn problems(&self, total: &OpenWindows) -> AggregationProblems {
        total.problems
    }

    fn save(&self, total: &OpenWindows) -> Box<RawValue> {
        let saved = json!({
            "version": VERSION,
            "shape": self.fingerprint(),
            "fields": self.columns.iter().map(|column| (column.name.clone(), column.text.clone())).into_members(),
            "open": total.windows.to_json(),
            "events": total.windows.events(),
            "closed": total.closed,
            "late": total.late.to_json(),
            "made_late": total.late_emissions,
        });
        to_raw_value(&saved).expect("a value is JSON")
    }
}

#[cfg(test)]
mod tests;
