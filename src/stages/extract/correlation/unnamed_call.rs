//! Defers the first call that ends without a tool name, because a line with the name may follow immediately. If it
//! does, its format takes precedence. Either way, no later call waits.

use super::super::observation::{CallFormat, Observation};
use super::super::tool_call::{NAME_TIMEOUT, NAMELESS, RecordRef, ToolCall};
use super::{CallSlot, ContainerCalls, RecordOutcome};

impl ContainerCalls {
    /// Defers counting this end if a name may follow, clearing `outcome`. Returns whether it was deferred.
    pub(super) fn defer_until_named(
        &mut self,
        seen: &Observation,
        found: Option<CallSlot>,
        call: &ToolCall,
        record: &RecordRef,
        outcome: &mut RecordOutcome,
    ) -> bool {
        let may_follow =
            matches!(seen.format, CallFormat::Structured | CallFormat::KeyValue | CallFormat::Request);
        let is_first = !self.waited_for_name && outcome.call && call.name == NAMELESS;
        if !may_follow || !is_first || matches!(found, Some(CallSlot::Done(_))) {
            return false;
        }
        self.waited_for_name = true;
        let call = ToolCall {
            unnamed: Some(record.clock()),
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
        *outcome = RecordOutcome::uncounted(NAMELESS);
        true
    }
}

impl ToolCall {
    /// Whether a named error line belongs to this call, which has just failed and is waiting for its name.
    pub(super) fn is_unnamed_failure(&self, name: u32, record: &RecordRef) -> bool {
        self.unnamed.is_some()
            && name != NAMELESS
            && self.class.is_some()
            && self.is_near(record, NAME_TIMEOUT)
    }
}
