//! Decides which spans are calls of their own: those that are new and not inside another call of their service.
//!
//! * A span ends before its parent, so it usually arrives first. A call whose ancestors in its process are not all known
//!   waits for them, and counts anyway when it times out like a started call.
//! * The result does not depend on the order of the spans, unless one times out.

use super::super::observation::{CallPhase, Observation, hash};
use super::super::span_history::{Ancestry, WaitingCall};
use super::super::state::{ExtractState, ToolNames};
use super::super::synthetic_events::SyntheticEvent;
use super::super::tool_call::{NAMELESS, RecordRef, ToolCall};
use super::{NO_ID, call_observation};

/// Remembers a span and returns whether it counts now. Waiting calls that it decides become events before row `before`.
pub fn admit(
    state: &mut ExtractState,
    container: usize,
    seen: &Observation,
    name: u32,
    record: &RecordRef,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) -> bool {
    let key = state.containers[container].key.clone();
    // The key may be the service's name too, so the two hashes must not cancel out.
    let service = seen.wording.key().0.rotate_left(7) ^ hash(key.as_bytes()) as u32;
    let is_call = seen.phase == CallPhase::End;
    if seen.id != NO_ID && !state.spans.insert(seen.id, (seen.parent, service, is_call), record.clock()) {
        return false;
    }
    let mut decided = state.spans.resolve(seen.id);
    let counts = is_call
        && match state.spans.ancestry(seen.parent, service) {
            Ancestry::Outermost => true,
            Ancestry::Nested => false,
            Ancestry::Missing(awaits) => {
                let (id, duration, class) = (seen.id, seen.duration, seen.error);
                let call = ToolCall { id, duration, class, ..ToolCall::new(*record, NAMELESS) };
                let tool = state.names.get(name).map(str::to_owned);
                let container = key.to_string();
                decided.extend(state.spans.wait(WaitingCall { container, tool, service, awaits, call }));
                state.schedule_timeout(&call);
                false
            }
        };
    count(state, decided, before, synthetic);
    counts
}

/// Counts a container's waiting calls for which `due` is true, as events before row `before`.
pub fn flush_due(
    state: &mut ExtractState,
    container: usize,
    due: impl Fn(&ToolCall) -> bool,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) {
    let calls = state.spans.take_due(&state.containers[container].key, due);
    count(state, calls, before, synthetic);
}

fn count(
    state: &mut ExtractState,
    calls: Vec<WaitingCall>,
    before: usize,
    synthetic: &mut Vec<SyntheticEvent>,
) {
    for WaitingCall { container, tool, call, .. } in calls {
        let Some(calls) = state.containers.iter_mut().find(|calls| *calls.key == container) else { continue };
        let name = tool.map_or(NAMELESS, |tool| ToolNames::intern(&mut state.names, tool.as_bytes()));
        let seen = Observation { id: call.id, ..call_observation(call.class, call.duration) };
        let outcome = calls.observe(&seen, name, &call.place);
        if outcome.counts() {
            synthetic.push(SyntheticEvent {
                before,
                record: call.place,
                origin: calls.origin.clone(),
                outcome,
            });
        }
    }
}
