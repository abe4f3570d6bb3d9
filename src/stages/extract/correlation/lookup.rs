//! Finds the open or finished call that a line belongs to.

use super::super::json_rpc::may_answer;
use super::super::observation::{CallFormat, CallPhase, Observation};
use super::super::tool_call::{NAMELESS, RecordRef, ToolCall, between};
use super::{CallSlot, ContainerCalls, MOMENT, again, by_id};
use crate::event::SECOND;

impl ContainerCalls {
    /// Finds the call whose start was already reported in another format, or was logged twice.
    pub(super) fn beginning(&self, seen: &Observation, name: u32, place: &RecordRef) -> Option<CallSlot> {
        let bit = seen.notation.bit();
        let mut best: Option<(u8, CallSlot)> = None;
        let mut offer = |score: u8, slot: CallSlot| {
            if best.is_none_or(|(s, _)| score > s) {
                best = Some((score, slot));
            }
        };
        for (at, call) in self.open.iter().enumerate() {
            if !call.may_be(name) {
                continue;
            }
            if call.starts & bit != 0 {
                // The same request, logged twice with different wording.
                if seen.id != 0 && call.id == seen.id && call.views.0 != seen.view {
                    return Some(CallSlot::Open(at));
                }
                continue;
            }
            if call.ends & bit == 0 && call.is_near(place, MOMENT) {
                offer(if call.name == name { 3 } else { 2 }, CallSlot::Open(at));
            }
        }
        if seen.phase == CallPhase::Call {
            for (at, call) in self.done.iter().enumerate() {
                if !call.stub
                    && call.name == name
                    && !call.told_by(seen.notation)
                    && call.is_near(place, MOMENT)
                {
                    offer(1, CallSlot::Done(at));
                }
            }
        }
        best.map(|(_, slot)| slot)
    }

    /// Finds the open call that this line ends.
    pub(super) fn running(&self, seen: &Observation, name: u32, place: &RecordRef) -> Option<CallSlot> {
        let bit = seen.notation.bit();
        let mut best: Option<((u8, i64), usize)> = None;
        for (at, call) in self.open.iter().enumerate() {
            if call.ends & bit != 0 || !call.may_be(name) {
                continue;
            }
            let own = call.starts & bit != 0;
            if own && seen.id != 0 && call.id != 0 && seen.id != call.id {
                continue;
            }
            if name == NAMELESS && !seen.adopts && call.name != NAMELESS {
                continue;
            }
            let same_id = own && seen.id != 0 && seen.id == call.id;
            if by_id(seen) && !same_id {
                continue;
            }
            if seen.notation == CallFormat::Rpc && !may_answer(call.views.0, seen.view) {
                continue;
            }
            let off = seen
                .duration
                .and_then(|d| between(call.place.when(), place.when()).map(|gap| (gap - d).abs()));
            let class = match (same_id, own, call.name == name && name != NAMELESS) {
                (true, ..) => 5,
                (_, true, true) => 4,
                (_, true, false) => 3,
                (_, false, true) => 2,
                (_, false, false) => 1,
            };
            // A call from another format matches only if the times agree.
            if class <= 2 && off.is_some_and(|off| off > MOMENT + SECOND) {
                continue;
            }
            // Prefer the oldest call. For an end without name or id prefer the newest, because short calls overtake
            // long ones.
            let order = if own && name == NAMELESS && seen.id == 0 { at as i64 } else { -(at as i64) };
            let score = (class, off.map_or(order, |off| -off));
            if best.is_none_or(|(s, _)| score > s || (score == s && order > 0)) {
                best = Some((score, at));
            }
        }
        best.map(|(_, at)| CallSlot::Open(at))
    }

    /// Removes the recent error stub that belongs to this failing call: an error line whose tool name matched no call.
    /// If the call is still unnamed, the error must have been logged after it started.
    pub(super) fn take_error(
        &mut self,
        call: &ToolCall,
        seen: &Observation,
        name: u32,
        place: &RecordRef,
    ) -> Option<ToolCall> {
        let known = if name == NAMELESS { call.name } else { name };
        let at = self.done.iter().rposition(|error| {
            error.stub
                && error.name != NAMELESS
                && error.errors & seen.notation.bit() == 0
                && (error.name == known || known == NAMELESS && error.place.key.seq > call.place.key.seq)
                && error.is_near(place, MOMENT)
        })?;
        self.done.remove(at)
    }

    /// Finds the finished call or error stub that this end reports again.
    pub(super) fn over(&self, seen: &Observation, name: u32, place: &RecordRef) -> Option<CallSlot> {
        if by_id(seen) {
            return None;
        }
        let bit = seen.notation.bit();
        for (at, call) in self.done.iter().enumerate().rev() {
            if !call.may_be(name) {
                continue;
            }
            if call.stub {
                let fits = call.errors & bit == 0 && seen.error.is_some();
                let deferred = call.errors == bit && !call.failed && call.name == name;
                if (fits || deferred) && call.is_near(place, MOMENT + SECOND) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if call.ends & bit != 0 {
                if again(call, seen, name, place) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if name == NAMELESS && !seen.adopts {
                continue;
            }
            if call.ends != 0 && seen.outcome && call.class.is_some() != seen.error.is_some() {
                continue;
            }
            let near = if call.ends != 0 { call.is_near(place, MOMENT) } else { call.name == name };
            if near {
                return Some(CallSlot::Done(at));
            }
        }
        None
    }
}
