//! Follows a relay's long calls in mcpp's own export, so that a pipeline behind Kafka sees the calls in flight.
//!
//! It counts nothing, because the exporting pipeline has. A relay repeats its line about an open call, so a call whose end
//! was not exported expires.

use serde::{Deserialize, Serialize};

use super::observation::{CallFormat, CallPhase, Observation};
use crate::base::event::tool_calls::{CallInFlight, Signals, ToolCallCoverage};
use crate::base::event::{Batch, Field, MINUTE, NO_TIME, Nanos, Origin, SharedOrigin, Value};

/// The message with which a call begins here.
pub(super) const RUNNING: &[u8] = b"tool call running";

/// A minute more than the time between a relay's lines about one call.
const LIFETIME: Nanos = 11 * MINUTE;

/// Maximum number of calls. The oldest is dropped first.
const MAX_CALLS: usize = 256;

#[derive(Clone, Debug, Serialize, Deserialize)]
struct ExportedCall {
    origin: Origin,
    id: u64,
    tool: String,
    since: Nanos,
    /// The time of its latest line.
    seen: Nanos,
    /// The time of its latest progress; 0 if it has reported none.
    #[serde(default)]
    progressed: Nanos,
}

/// The open calls of one partition.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct ExportedCalls {
    open: Vec<ExportedCall>,
    /// The origins whose calls have changed in this batch.
    #[serde(skip)]
    changed: Vec<Origin>,
}

fn is_same_container(one: &Origin, other: &Origin) -> bool {
    (&one.container, &one.deployment, one.pod()) == (&other.container, &other.deployment, other.pod())
}

impl ExportedCalls {
    pub(super) fn is_empty(&self) -> bool {
        self.open.is_empty()
    }

    /// Applies an exported record. `line` is its observation and tool, if it is a call line.
    pub(super) fn apply(&mut self, batch: &Batch, at: usize, line: Option<(&Observation, &[u8])>) {
        let (row, time) = (&batch.rows[at], batch.rows[at].timestamp);
        if time == NO_TIME {
            return;
        }
        let origin = &batch.origin(row).origin;
        let running = line.filter(|(seen, _)| seen.phase == CallPhase::Running);
        if let Some((seen, _)) = running
            && let Some(call) = self
                .open
                .iter_mut()
                .find(|call| call.id == seen.id && is_same_container(origin, &call.origin))
        {
            call.seen = time;
            if seen.duration.is_none() {
                call.progressed = time;
            }
            return self.changed.push(origin.clone());
        }

        // The exporter reports a call that was lost with its container as an event at the call's start.
        let is_lost = batch.value(at, Field::TOOL_CALL) != Value::Missing;
        self.end(|call| {
            let is_ended = match line {
                Some((seen, _)) => seen.phase == CallPhase::Watching || seen.id == call.id,
                None => is_lost && time.abs_diff(call.since) < 1_000_000,
            };
            time.saturating_sub(call.seen) > LIFETIME || is_ended && is_same_container(origin, &call.origin)
        });
        let Some((seen, tool)) = running else { return };
        if let Some(oldest) = self.open.first().map(|call| call.id).filter(|_| self.open.len() >= MAX_CALLS) {
            self.end(|call| call.id == oldest);
        }
        let (tool, since) =
            (String::from_utf8_lossy(tool).into_owned(), time.saturating_sub(seen.duration.unwrap_or(0)));
        self.open.push(ExportedCall {
            origin: origin.clone(),
            id: seen.id,
            tool,
            since,
            seen: time,
            progressed: 0,
        });
        self.changed.push(origin.clone());
    }

    /// Ends the calls for which `is_over` holds.
    fn end(&mut self, is_over: impl Fn(&ExportedCall) -> bool) {
        self.changed.extend(self.open.extract_if(.., |call| is_over(call)).map(|call| call.origin));
    }

    /// Ends all calls, because their further lines will not be read here.
    pub(super) fn end_all(&mut self) {
        self.end(|_| true);
    }

    /// Adds the calls in flight of the origins that have changed.
    pub(super) fn report(&mut self, batch: &mut Batch) {
        while let Some(origin) = self.changed.pop() {
            self.changed.retain(|other| !is_same_container(&origin, other));
            let own = self.open.iter().filter(|call| is_same_container(&origin, &call.origin));
            let running = own.map(|call| CallInFlight {
                tool: Some(call.tool.as_str().into()),
                since: call.since,
                quiet_since: Some(call.since.max(call.progressed)),
            });
            let running = Some(running.collect());
            let Ok(origin) = batch.origin_index(&SharedOrigin::new(origin)).try_into() else { continue };
            let formats = Signals::all(CallFormat::CallLine.rank());
            batch.calls.push(ToolCallCoverage { origin, shows: Signals::all(true), formats, running });
        }
    }
}
