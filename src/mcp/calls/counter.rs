//! The reducer that turns events into [`LogCounts`].

use std::collections::BTreeMap;
use std::sync::atomic::Ordering;

use rustc_hash::FxHashMap;

use super::access_log::{AccessCounts, PostRequest};
use super::call_details::Users;
use super::causes::{cause_key, is_class};
use super::conversation::{Conversation, for_each_relay_line};
use super::counts::{
    DurationSummary as _, Emitter, ErrorLine, LineWeight, LogState, MAX_ERROR_LINES, Merge as _, Occurrences,
    OpenCalls, Service, ToolCounts, Traffic, add_cause,
};
use super::event_values::{event_time, label_text};
use super::failure_evidence::for_each_entry;
use super::log_counts::LogCounts;
use super::periods::{COARSE_STEP, WEEK, window_end};
use super::refused_clients::RefusedClients;
use super::tally::CallTally;
use super::tool_events::ToolEvent;
use crate::base::event::field::USER_ID;
use crate::base::event::reducer::Reducer;
use crate::base::event::time::MAX_MTIME_LAG;
use crate::base::event::tool_calls::{ERROR_MARK, TOLERATED};
use crate::base::event::{
    Batch, DAY, ErrorClass, Event, Field, HOUR, Level, NO_TIME, Nanos, OutputStream, Row, RowFlags, SECOND,
    ServerId, Signals, Value,
};
use crate::base::lexer::error_words;
use crate::base::sorting::IntoMap as _;
use crate::base::text::human::{CallLine, failure_reason};

/// The weight of the window entries that wait to be applied. The way to a monitor has up to six such collections.
pub const MAX_LIVE_ENTRIES: usize = 20_000;
/// The same in a recording, which is evaluated as a whole.
const MAX_RECORDED_ENTRIES: usize = 1_000_000;
/// The window length of counts that are too old for anything but their day's durations.
const OLD_STEP: Nanos = 6 * HOUR;
/// Of error lines closer together than this, only the last can be the cause of an exit.
const ERROR_LINE_SPACING: Nanos = SECOND / 20;

/// Counts events in windows of their own time.
pub struct ActivityCounter {
    step: Nanos,
    horizon: Option<Nanos>,
    end: Nanos,
    team_field: String,
}

/// A live row with its time and the end of its window.
#[derive(Clone, Copy)]
pub struct TimedRow {
    /// The row's index in its batch.
    pub index: usize,
    /// The event's time.
    pub time: Nanos,
    /// The end of its window.
    pub end: Nanos,
}

impl ActivityCounter {
    /// Creates a counter with windows of length `step`. Events older than `horizon` serve only as history, and get longer
    /// windows. A recording has no horizon.
    pub fn new(step: Nanos, horizon: Option<Nanos>, team_label: &str) -> ActivityCounter {
        let horizon = horizon.map(|horizon| horizon + 2 * COARSE_STEP);
        ActivityCounter { step, horizon, end: Nanos::MAX, team_field: format!("labels.{team_label}") }
    }

    /// Omits the records that the container engine has received from `end` on.
    pub fn until(self, end: Option<Nanos>) -> ActivityCounter {
        ActivityCounter { end: end.unwrap_or(Nanos::MAX), ..self }
    }

    /// Whether it counts a recording.
    pub fn is_recording(&self) -> bool {
        self.horizon.is_none()
    }

    /// Counts a batch, and returns its rows, sorted by origin and window.
    pub fn count(&self, delta: &mut LogCounts, batch: &Batch) -> Vec<TimedRow> {
        let mut rows = self.timed_rows(batch, &mut delta.untimed);
        self.add_tools(delta, batch, &rows);
        let mut conversations = conversations(batch, &rows);
        let origin = |row: &TimedRow| batch.rows[row.index].origin;
        rows.sort_by_key(|row| (origin(row), row.end));
        for rows in rows.chunk_by(|a, b| origin(a) == origin(b)) {
            let emitter = self.emitter(batch, rows[0].index);
            let mut refused = RefusedClients::default();
            for window in rows.chunk_by(|a, b| a.end == b.end) {
                let end = window[0].end;
                delta.traffic.add(end, emitter.clone(), count_traffic(batch, window, &mut refused));
                if let Some(mut own) = conversations.remove(&(origin(&window[0]), end)) {
                    // No rule or view needs these.
                    (own.counts.requests, own.counts.results) = Default::default();
                    delta.conversations.add(end, emitter.clone(), own);
                }
            }
            let state = LogState { error_lines: error_lines(batch, rows), refused, ..LogState::default() };
            delta.states.entry(emitter.deployment).or_default().merge(state);
        }
        self.add_evidence(delta, batch);
        record_coverage(delta, batch);
        rows
    }

    /// Assigns rows to windows. A row without a time has that of the preceding row in a recording, else the read time.
    fn timed_rows(&self, batch: &Batch, untimed: &mut u64) -> Vec<TimedRow> {
        let (mut rows, mut previous) = (Vec::with_capacity(batch.rows.len()), batch.previous_time);
        let latest = batch.processed_at.clamp(batch.read_at, batch.read_at.saturating_add(MAX_MTIME_LAG));
        for index in batch.alive().filter(|index| batch.rows[*index].engine_time < self.end) {
            let own = event_time(&batch.rows[index]);
            let (time, step) = match self.horizon {
                None => (own.unwrap_or(previous), self.step),
                Some(horizon) => {
                    let time = own.unwrap_or(batch.read_at).min(latest);
                    match batch.read_at.saturating_sub(time) {
                        age if age > WEEK + DAY => continue,
                        age if age > 2 * DAY + OLD_STEP => (time, OLD_STEP),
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
        let deployment = counted_deployment(batch, row);
        let template = label_text(batch.value(row, Field::TEMPLATE));
        let team = label_text(batch.label(row, &self.team_field));
        Emitter { service: Service::new(deployment.clone(), &template, &team), deployment }
    }

    /// Adds the counts of each tool in each window. `rows` are in their original order.
    fn add_tools(&self, delta: &mut LogCounts, batch: &Batch, rows: &[TimedRow]) {
        let timed = |index: usize| rows.binary_search_by_key(&index, |row| row.index).ok().map(|at| rows[at]);
        let (mut tally, mut windows, mut groups) = (CallTally::default(), Vec::new(), FxHashMap::default());
        let mut group_of = |row: TimedRow| {
            *groups.entry((batch.rows[row.index].origin, row.end)).or_insert_with(|| {
                windows.push((row.end, self.emitter(batch, row.index)));
                windows.len() - 1
            })
        };
        tally.count(
            batch,
            |event| timed(event.index).map(&mut group_of),
            |row, event| add_call(&mut row.value, batch, event, timed(event.index).map_or(0, |row| row.time)),
        );
        for row in rows {
            if let Some((tool, reason)) = logged_cause(batch, row.index) {
                add_logged_cause(tally.entry(group_of(*row), tool), reason, row.time);
            }
        }

        for row in tally.rows_mut() {
            let (end, emitter) = windows[row.group].clone();
            delta.tools.add(
                end,
                (emitter, label_text(Value::Text(&row.tool))),
                std::mem::take(&mut row.value),
            );
        }
    }

    /// Adds the calls and the lines that may explain their failures.
    fn add_evidence(&self, delta: &mut LogCounts, batch: &Batch) {
        let mut entries = Vec::new();
        for_each_entry(
            batch,
            |_| None,
            |index, entry| {
                if batch.rows[index].engine_time < self.end {
                    entries.push((index, entry));
                }
            },
        );

        let mut entries = entries.into_iter().peekable();
        while let Some(&(first, _)) = entries.peek() {
            let state = delta.states.entry(counted_deployment(batch, first)).or_default();
            let is_same = |(index, _): &(usize, _)| batch.rows[*index].origin == batch.rows[first].origin;
            while let Some((_, entry)) = entries.next_if(is_same) {
                state.evidence.add(entry);
            }
        }
    }
}

/// Follows the requests and the warnings of a window.
fn count_traffic(batch: &Batch, window: &[TimedRow], refused: &mut RefusedClients) -> Traffic {
    let origin = &batch.partition.origin;
    let has_relay = origin.observed.has_proxy || origin.has_call_lines.load(Ordering::Relaxed);
    let mut traffic = Traffic { records: window.len() as u64, ..Traffic::default() };
    for &TimedRow { index, time, .. } in window {
        if batch.rows[index].level >= Some(Level::Warn) {
            refused.add_warning(&Event { batch, index }, time);
        }

        let Some(request) = PostRequest::parse(batch.text.stored(batch.rows[index].raw)) else { continue };
        refused.add_request(request.head, request.status, time);
        // An MCP handshake has one request with status 202, and two with 200 that are no tool calls.
        traffic.requests += match request.status {
            200 => 1,
            202 => -2,
            _ => 0,
        };
        if !has_relay {
            traffic.access.merge(AccessCounts::of(request, time));
        }
    }
    traffic
}

/// Counts an event with the text of its error.
fn add_call(counts: &mut ToolCounts, batch: &Batch, event: &ToolEvent, time: Nanos) {
    let mut own = ToolCounts::of_event(event, time);
    let reason = || CallLine::from_event(&Event { batch, index: event.index }).reason;
    if own.failures > 0 {
        let member = |key: &str| batch.own_value(&batch.rows[event.index], key.as_bytes());
        own.details.error_texts = u64::from(member(ERROR_MARK) != Value::Missing);
        own.details.tolerated = u64::from(member(TOLERATED) != Value::Missing);
        if let Value::Text(user) | Value::Escaped(user) = member(USER_ID) {
            own.details.users = Users::named(user);
        }
        let reason = reason();
        if !reason.is_empty() {
            add_cause(
                &mut counts.causes,
                cause_key(&reason),
                Occurrences { count: 1, latest: (time, reason) },
            );
        }
    } else if own.rejected > 0 && counts.last_rejection.is_none() {
        let reason = reason();
        counts.last_rejection = (!reason.is_empty() && !is_class(&reason)).then(|| Box::new((time, reason)));
    }
    counts.append(&own);
    event.duration.into_iter().for_each(|duration| counts.durations.add(duration));
}

/// The facts in a relay's lines, by origin and window end. `rows` are in their original order.
fn conversations(batch: &Batch, rows: &[TimedRow]) -> FxHashMap<(u16, Nanos), Conversation> {
    let mut all = FxHashMap::<_, Conversation>::default();
    for_each_relay_line(batch, |mut line| {
        let Ok(at) = rows.binary_search_by_key(&line.index, |row| row.index) else { return };
        line.time = rows[at].time;
        all.entry((batch.rows[line.index].origin, rows[at].end)).or_default().add(&line);
    });
    all
}

/// The tool and the text of a warning or an error that counts nothing, as a server's own line beside a relay's.
fn logged_cause(batch: &Batch, index: usize) -> Option<(&[u8], String)> {
    let row = Some(&batch.rows[index]).filter(|row| row.level >= Some(Level::Warn))?;
    // An export has the name of such a line as an ordinary field.
    let names = [batch.assigned_value(index, Field::TOOL_NAME), batch.own_value(row, b"tool")];
    let (Value::Text(tool) | Value::Escaped(tool)) =
        names.into_iter().find(|name| *name != Value::Missing)?
    else {
        return None;
    };
    let is_set = |field| batch.assigned_value(index, field) != Value::Missing;
    if [Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION].into_iter().any(is_set) {
        return None;
    }
    Some((tool, failure_reason::of_tool_error(&Event { batch, index }, tool)))
        .filter(|(_, text)| !text.is_empty())
}

fn add_logged_cause(counts: &mut ToolCounts, reason: String, time: Nanos) {
    if ErrorClass::from_text(reason.as_bytes()).is_callers_fault() {
        counts.last_rejection = Some(Box::new((time, reason)));
    } else {
        add_cause(
            &mut counts.logged_causes,
            cause_key(&reason),
            Occurrences { count: 1, latest: (time, reason) },
        );
    }
}

/// For a line that may explain an exit, whether it has a level; `None` for other rows.
#[inline]
pub fn error_line_has_level(row: &Row) -> Option<bool> {
    let has_level = row.level >= Some(Level::Error);
    let is_error = has_level || row.level.is_none() && row.stream == OutputStream::Stderr;
    (is_error && !row.flags.has(RowFlags::EMITTED)).then_some(has_level)
}

/// The last error lines among the rows of one container.
fn error_lines(batch: &Batch, rows: &[TimedRow]) -> Vec<ErrorLine> {
    let mut lines: Vec<ErrorLine> = Vec::new();
    for timed in rows.iter().rev() {
        let row = &batch.rows[timed.index];
        let time = row.engine_time;
        let Some(has_level) = error_line_has_level(row).filter(|_| time != NO_TIME) else { continue };
        let weight = if has_level {
            LineWeight::Error
        } else {
            LineWeight::of_plain(&String::from_utf8_lossy(batch.text.stored(row.message)))
        };
        if lines.last().is_none_or(|next| next.time - time > ERROR_LINE_SPACING || weight > next.weight()) {
            let text = failure_reason::of_record(&Event { batch, index: timed.index });
            lines.extend((!text.is_empty()).then(|| ErrorLine::new(has_level, time, text)));
        }
        if lines.len() == MAX_ERROR_LINES {
            break;
        }
    }
    lines
}

/// The deployment under which a row counts.
pub fn counted_deployment(batch: &Batch, row: usize) -> ServerId {
    let origin = &batch.origin(&batch.rows[row]).origin;
    let template = origin.counted_as().filter(|_| origin.is_one_call);
    let name = template.map_or(batch.value(row, Field::DEPLOYMENT), |name| Value::Text(name.as_bytes()));
    batch.server_id(origin, label_text(name))
}

/// The most informative line of a row's message.
pub fn headline(batch: &Batch, row: usize) -> String {
    let mut scratch = Vec::new();
    let text = String::from_utf8_lossy(batch.text.plain(batch.rows[row].message, &mut scratch));
    label_text(Value::Text(error_words::of_any(&text).as_bytes()))
}

fn record_coverage(delta: &mut LogCounts, batch: &Batch) {
    for calls in &batch.calls {
        let Some(origin) = batch.origins.get(usize::from(calls.origin)).map(|shared| &shared.origin) else {
            continue;
        };
        // A one-call container knows neither the open calls of its template, nor the signals before its own call.
        let is_informative = !origin.is_one_call || calls.shows != Signals::all(false);
        let Some(deployment) = origin.counted_as().filter(|_| is_informative) else { continue };
        let in_flight = calls.running.as_ref().filter(|_| !origin.is_one_call).map(|running| {
            let mut starts = BTreeMap::<_, (Vec<_>, Vec<_>)>::new();
            for call in running {
                let tool = label_text(Value::Text(call.tool.as_deref().unwrap_or_default().as_bytes()));
                let (all, watched) = starts.entry(tool).or_default();
                all.push(call.since);
                watched.extend(call.quiet_since);
            }
            let summarise = |(tool, (all, watched))| {
                (tool, OpenCalls { starts: OpenCalls::new(watched).starts, ..OpenCalls::new(all) })
            };
            starts.into_iter().map(summarise).into_map()
        });
        let id = batch.server_id(origin, label_text(Value::Text(deployment.as_bytes())));
        let state = delta.states.entry(id).or_default();
        // A proxy or spans report every signal in place of the server's own log.
        let is_observed = batch.partition.origin.has_observer();
        state.coverage = Some(if is_observed { [true; 3].into() } else { calls.shows });
        match (in_flight.filter(|_| !is_observed), origin.pod().and(origin.container.as_ref())) {
            (Some(calls), Some(container)) => {
                state
                    .merge(LogState { replicas: [(container.clone(), calls)].into(), ..LogState::default() });
            }
            (calls, _) => state.in_flight = calls,
        }
    }
}

impl Reducer for ActivityCounter {
    type Delta = LogCounts;

    fn absorb(&self, delta: &mut LogCounts, batch: &Batch) {
        self.count(delta, batch);
    }

    fn merge(&self, into: &mut LogCounts, from: &mut LogCounts) {
        let limit = if self.is_recording() { MAX_RECORDED_ENTRIES } else { MAX_LIVE_ENTRIES };
        into.merge(std::mem::take(from), limit);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::pipeline::stages::testing;

    #[test]
    fn a_record_just_after_the_modification_time_keeps_its_time_but_none_is_in_the_future() {
        let time_of = |own: Nanos, now: Nanos| {
            let mut batch = testing::batch(&["line"]);
            (batch.read_at, batch.processed_at) = (WEEK, WEEK + now);
            (batch.rows[0].timestamp, batch.rows[0].engine_time) = (WEEK + own, NO_TIME);
            ActivityCounter::new(SECOND, Some(HOUR), "team").timed_rows(&batch, &mut 0)[0].time - WEEK
        };
        assert_eq!(time_of(SECOND / 250, SECOND), SECOND / 250);
        assert_eq!(time_of(SECOND, DAY), SECOND);
        assert_eq!(time_of(HOUR, SECOND), SECOND);
        assert_eq!(time_of(HOUR, DAY), MAX_MTIME_LAG);
    }
}
