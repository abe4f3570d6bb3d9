//! Finds the server's lines, and its other calls, from the start to the end of each failed call of a session.
//!
//! With `wrap --log`, the server's log must be an input too, and `--as` must give both logs one name.

use std::cmp::Reverse;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, PoisonError};

use serde::Serialize;

use super::SessionDetail;
use super::call::{CallRecords, Fields, Outcome, Reading, deployment_of};
use super::sorted_calls::OpenCalls;
use crate::analyze::log_name::log_name;
use crate::analyze::report::Timestamp;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{
    Batch, Event, Field, Level, MILLISECOND, MINUTE, NO_TIME, Nanos, Row, RowFlags, SECOND,
};
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::failure_reason;
use mcpp::mcp::calls::conversation::is_relay_logger;
use mcpp::mcp::calls::event_values::event_time;
use mcpp::mcp::calls::tool_events::for_each_tool_event;
use mcpp::pipeline::sinks::shared::SummarySink;

/// The most lines that are kept for a call. The most severe ones stay.
const MAX_LINES: usize = 12;

/// A line passes through pipes before the container engine gives it its time.
const ENGINE_DELAY: Nanos = 2 * MILLISECOND;

/// A call without an end may run this long after its latest report.
const REPORT_INTERVAL: Nanos = 10 * MINUTE;

/// A line of the server.
#[derive(Clone, Debug, Serialize)]
pub struct ServerLine {
    /// The earliest time at which it may have been written.
    pub time: Timestamp,
    /// Its level, if it has one.
    pub level: Option<&'static str>,
    /// Its words: masked, and on one line.
    pub text: String,
    #[serde(skip)]
    severity: Option<Level>,
}

/// The time of a failed call.
struct Window {
    start: Nanos,
    end: Nanos,
    /// The latest end of this and the earlier windows.
    reach: Nanos,
    /// The index of the call in its session.
    call: usize,
}

/// What a batch has for the calls, by their index.
#[derive(Default)]
pub struct Findings {
    lines: Vec<(usize, ServerLine)>,
    overlaps: Vec<usize>,
    long_calls: CallRecords,
}

/// The reducer that completes a session. Clones share it.
#[derive(Clone)]
pub struct EvidenceCollector {
    deployment: String,
    log: Option<String>,
    /// By their start.
    windows: Arc<[Window]>,
    detail: Arc<Mutex<Option<(SessionDetail, OpenCalls)>>>,
}

impl EvidenceCollector {
    /// Takes a session to complete.
    pub fn new(detail: SessionDetail) -> EvidenceCollector {
        let failed = detail.calls.iter().enumerate().filter(|(_, call)| call.outcome == Outcome::Failed);
        let mut windows = Vec::from_iter(failed.map(|(at, call)| Window {
            start: call.start.0,
            end: call.end,
            reach: 0,
            call: at,
        }));
        windows.shared_sort_by_key(|window| window.start);
        let mut reach = Nanos::MIN;
        for window in &mut windows {
            reach = reach.max(window.end);
            window.reach = reach;
        }

        EvidenceCollector {
            deployment: detail.session.deployment.clone(),
            log: detail.log.clone(),
            windows: windows.into(),
            detail: Arc::new(Mutex::new(Some((detail, OpenCalls::default())))),
        }
    }

    /// Returns the session, after the read.
    pub fn take(&self) -> SessionDetail {
        let detail = self.detail.lock().unwrap_or_else(PoisonError::into_inner).take();
        let (mut detail, mut open) = detail.expect("a session is taken once");
        for call in open.take().filter(|call| call.deployment == self.deployment) {
            for window in self.windows_in(call.start..=call.end.saturating_add(REPORT_INTERVAL)) {
                detail.calls[window.call].overlapping_calls += 1;
            }
        }
        detail.calls.iter_mut().for_each(|call| call.lines.shared_sort_by_key(|line| line.time));
        detail
    }

    /// The windows that have a part of this time.
    fn windows_in(&self, time: RangeInclusive<Nanos>) -> impl Iterator<Item = &Window> {
        let started = &self.windows[..self.windows.partition_point(|window| window.start <= *time.end())];
        let from = *time.start();
        started
            .iter()
            .rev()
            .take_while(move |window| window.reach >= from)
            .filter(move |window| window.end >= from)
    }
}

/// The times that a timestamp may stand for, if it has only whole seconds or milliseconds.
fn times_behind(time: Nanos) -> RangeInclusive<Nanos> {
    let resolution = [SECOND, MILLISECOND].into_iter().find(|unit| time % unit == 0).unwrap_or(1);
    time..=time.saturating_add(resolution - 1)
}

/// When a line may have been written. `after` and `before` are the times of the relay's lines around it.
///
/// A server's own clock may be coarse, in another zone, or absent, so its place among those lines also counts.
fn possible_times(row: &Row, after: Option<Nanos>, before: Option<Nanos>) -> Option<RangeInclusive<Nanos>> {
    if row.engine_time != NO_TIME {
        // A server may hold its lines back in a buffer.
        let own = event_time(row).map(times_behind).filter(|own| *own.end() < row.engine_time - ENGINE_DELAY);
        // A relay's line, from whose time a call's start follows, may be late too.
        return own.or(Some(row.engine_time - ENGINE_DELAY..=row.engine_time + ENGINE_DELAY));
    }

    let place = after.map_or(Nanos::MIN, |time| time + 1)..=before.map_or(Nanos::MAX, |time| time - 1);
    let is_bounded = after.is_some() && before.is_some() && !place.is_empty();
    if row.timestamp == NO_TIME {
        return if is_bounded { Some(place) } else { after.map(|time| time + 1..=time + SECOND) };
    }

    let own = times_behind(row.timestamp);
    let both = *own.start().max(place.start())..=*own.end().min(place.end());
    let distance = place.start().saturating_sub(*own.end()).max(own.start().saturating_sub(*place.end()));
    if !both.is_empty() {
        Some(both)
    } else if is_bounded && distance > 60 * SECOND && !row.flags.has(RowFlags::EXTRACTED) {
        Some(place)
    } else {
        Some(own)
    }
}

impl Reducer for EvidenceCollector {
    type Delta = Findings;

    fn absorb(&self, found: &mut Findings, batch: &Batch) {
        // With `--as`, only the relay's lines in a file name their server.
        let is_own_log = self.log.as_deref() == Some(log_name(batch));
        let is_own = Vec::from_iter(batch.origins.iter().map(|shared| {
            deployment_of(batch, &shared.origin) == self.deployment
                || is_own_log && shared.origin.deployment.is_none()
        }));
        if !is_own.contains(&true) {
            return;
        }

        let mut is_call = vec![false; batch.rows.len()];
        for_each_tool_event(batch, |event| {
            let row = &batch.rows[event.index];
            is_call[event.index] = true;
            found.long_calls.close(batch, &event);
            let end = Fields::new(Event { batch, index: event.index }).end();
            let Some((end, duration)) = end.zip(event.duration) else { return };
            if is_own[usize::from(row.origin)] {
                let others = self
                    .windows_in(end.saturating_sub(duration) + 1..=end - 1)
                    .filter(|window| window.end != end);
                found.overlaps.extend(others.map(|window| window.call));
            }
        });

        found.long_calls.add_open_calls(batch, Reading::Figures);

        let is_relayed = |index: &usize| is_relay_logger(batch.assigned_value(*index, Field::LOGGER));
        let relayed = Vec::from_iter((0..batch.rows.len()).filter(is_relayed));
        let time_of = |index: Option<&usize>| event_time(&batch.rows[*index?]);
        for (index, row) in batch.rows.iter().enumerate() {
            let Err(next) = relayed.binary_search(&index) else { continue };
            if !row.alive() || !is_own[usize::from(row.origin)] || is_call[index] {
                continue;
            }

            let after = time_of(relayed[..next].last());
            let after = after
                .or(Some(batch.previous_time).filter(|time| *time != NO_TIME && row.timestamp == NO_TIME));
            let Some(times) = possible_times(row, after, time_of(relayed.get(next))) else {
                continue;
            };
            for window in self.windows_in(times.clone()) {
                let text = failure_reason::of_record(&Event { batch, index });
                let (time, severity) = (Timestamp(window.start.max(*times.start())), row.level);
                if !text.is_empty() {
                    found.lines.push((
                        window.call,
                        ServerLine { time, level: severity.map(Level::as_str), text, severity },
                    ));
                }
            }
        }
    }

    fn merge(&self, _lane_total: &mut Findings, found: &mut Findings) {
        let mut detail = self.detail.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((SessionDetail { calls, .. }, open)) = &mut *detail else { return };
        let CallRecords { running, closed, .. } = std::mem::take(&mut found.long_calls);
        open.add(running, closed);
        found.overlaps.drain(..).for_each(|call| calls[call].overlapping_calls += 1);
        for (call, line) in found.lines.drain(..) {
            let call = &mut calls[call];
            call.lines.push(line);
            if call.lines.len() > MAX_LINES {
                // A line without a level may be an exception.
                let rank = |line: &ServerLine| {
                    (line.severity.unwrap_or(Level::Info), line.severity.is_none(), line.time)
                };
                let least = call.lines.iter().enumerate().max_by_key(|(at, line)| Reverse((rank(line), *at)));
                let least = least.map_or(0, |(at, _)| at);
                call.lines.remove(least);
                call.omitted_lines += 1;
            }
        }
    }
}

impl SummarySink for EvidenceCollector {}
