//! Finds the open or finished call that a line belongs to.

use super::super::json_rpc::directions_match;
use super::super::observation::{CallFormat, CallPhase, Observation};
use super::super::tool_call::{NAMELESS, RecordRef, ToolCall, elapsed};
use super::{CallSlot, ContainerCalls, MAX_LINE_GAP, is_repeated_end, needs_id_match};
use crate::event::SECOND;

impl ContainerCalls {
    /// Finds the call whose start was already reported in another format, or was logged twice.
    pub(super) fn find_started(&self, seen: &Observation, name: u32, record: &RecordRef) -> Option<CallSlot> {
        let bit = seen.format.bit();
        let mut best: Option<(u8, CallSlot)> = None;
        let mut offer = |score: u8, slot: CallSlot| {
            if best.is_none_or(|(s, _)| score > s) {
                best = Some((score, slot));
            }
        };
        for (at, call) in self.open.iter().enumerate() {
            if !call.matches_name(name) {
                continue;
            }
            if call.starts & bit != 0 {
                // The same request, logged twice with different wording.
                if seen.id != 0 && call.id == seen.id && call.views.0 != seen.wording {
                    return Some(CallSlot::Open(at));
                }
                continue;
            }
            if call.ends & bit == 0 && call.is_near(record, MAX_LINE_GAP) {
                offer(if call.name == name { 3 } else { 2 }, CallSlot::Open(at));
            }
        }
        if seen.phase == CallPhase::Call {
            for (at, call) in self.done.iter().enumerate() {
                if !call.stub
                    && call.name == name
                    && !call.reported_by(seen.format)
                    && call.is_near(record, MAX_LINE_GAP)
                {
                    offer(1, CallSlot::Done(at));
                }
            }
        }
        best.map(|(_, slot)| slot)
    }

    /// Finds the open call that this line ends.
    pub(super) fn find_open(&self, seen: &Observation, name: u32, record: &RecordRef) -> Option<CallSlot> {
        let bit = seen.format.bit();
        let mut best: Option<((u8, i64), usize)> = None;
        for (at, call) in self.open.iter().enumerate() {
            if call.ends & bit != 0 || !call.matches_name(name) {
                continue;
            }
            let own = call.starts & bit != 0;
            if own && seen.id != 0 && call.id != 0 && seen.id != call.id {
                continue;
            }
            if name == NAMELESS && !seen.inherits_name && call.name != NAMELESS {
                continue;
            }
            let same_id = own && seen.id != 0 && seen.id == call.id;
            if needs_id_match(seen) && !same_id {
                continue;
            }
            if seen.format == CallFormat::Rpc && !directions_match(call.views.0, seen.wording) {
                continue;
            }
            let off = seen.duration.and_then(|d| {
                elapsed(call.place.event_time(), record.event_time()).map(|gap| (gap - d).abs())
            });
            let class = match (same_id, own, call.name == name && name != NAMELESS) {
                (true, ..) => 5,
                (_, true, true) => 4,
                (_, true, false) => 3,
                (_, false, true) => 2,
                (_, false, false) => 1,
            };
            // A call from another format matches only if the times agree.
            if class <= 2 && off.is_some_and(|off| off > MAX_LINE_GAP + SECOND) {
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
        record: &RecordRef,
    ) -> Option<ToolCall> {
        let known = if name == NAMELESS { call.name } else { name };
        let at = self.done.iter().rposition(|error| {
            error.stub
                && error.name != NAMELESS
                && error.errors & seen.format.bit() == 0
                && (error.name == known || known == NAMELESS && error.place.key.seq > call.place.key.seq)
                && error.is_near(record, MAX_LINE_GAP)
        })?;
        self.done.remove(at)
    }

    /// Finds the finished call or error stub that this end reports again.
    pub(super) fn find_finished(
        &self,
        seen: &Observation,
        name: u32,
        record: &RecordRef,
    ) -> Option<CallSlot> {
        if needs_id_match(seen) {
            return None;
        }
        let bit = seen.format.bit();
        for (at, call) in self.done.iter().enumerate().rev() {
            if !call.matches_name(name) {
                continue;
            }
            if call.stub {
                let fits = call.errors & bit == 0 && seen.error.is_some();
                let deferred = call.errors == bit && !call.failed && call.name == name;
                if (fits || deferred) && call.is_near(record, MAX_LINE_GAP + SECOND) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if call.ends & bit != 0 {
                if is_repeated_end(call, seen, name, record) {
                    return Some(CallSlot::Done(at));
                }
                continue;
            }
            if name == NAMELESS && !seen.inherits_name {
                continue;
            }
            if call.ends != 0 && seen.has_outcome && call.class.is_some() != seen.error.is_some() {
                continue;
            }
            let near = if call.ends != 0 { call.is_near(record, MAX_LINE_GAP) } else { call.name == name };
            if near {
                return Some(CallSlot::Done(at));
            }
        }
        None
    }
}
