//! Defers the first call that ends without a tool name, because a line with the name may follow immediately. If it
//! does, its format takes precedence. Either way, no later call waits.

use super::super::observation::{CallFormat, Observation};
use super::super::tool_call::{NAMELESS, RecordRef, ToolCall};
use super::{CallSlot, ContainerCalls, MOMENT, RecordOutcome};
use crate::event::{Nanos, SECOND};

/// How long the call waits for its name.
pub const WAIT: Nanos = MOMENT + SECOND;

impl ContainerCalls {
    /// Defers counting this end if a name may follow, clearing `outcome`. Returns whether it was deferred.
    pub(super) fn waits_for_name(
        &mut self,
        seen: &Observation,
        found: Option<CallSlot>,
        call: &ToolCall,
        place: &RecordRef,
        outcome: &mut RecordOutcome,
    ) -> bool {
        let may_follow =
            matches!(seen.notation, CallFormat::Structured | CallFormat::KeyValue | CallFormat::Request);
        let is_first = !self.unnamed && outcome.call && call.name == NAMELESS;
        if !may_follow || !is_first || matches!(found, Some(CallSlot::Done(_))) {
            return false;
        }
        self.unnamed = true;
        let call = ToolCall {
            unnamed: Some(place.clock()),
            counted: false,
            failed: call.failed && outcome.error.is_none(),
            measured: call.measured && outcome.duration.is_none(),
            over: false,
            ..*call
        };
        if let Some(CallSlot::Open(at)) = found {
            self.open.remove(at);
        }
        // Queue it first, because its timeout is the shortest.
        self.open.push_front(call);
        *outcome = RecordOutcome::of(NAMELESS);
        true
    }
}

impl ToolCall {
    /// Whether a named error line belongs to this call, which has just failed and is waiting for its name.
    pub(super) fn is_unnamed_failure(&self, name: u32, place: &RecordRef) -> bool {
        self.unnamed.is_some() && name != NAMELESS && self.class.is_some() && self.is_near(place, WAIT)
    }
}
