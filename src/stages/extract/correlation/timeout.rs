//! Calls that finish without an end line: by timeout, container exit or eviction.

use super::super::observation::ErrorClass;
use super::super::tool_call::ToolCall;
use super::{CallSignal, ContainerCalls, RecordOutcome};

impl ContainerCalls {
    /// Flushes the pending calls for which `due` is true. `f` receives each one that changes the counts, with its
    /// outcome. `lost` means that the container has exited.
    pub fn flush_due(
        &mut self,
        lost: bool,
        due: impl Fn(&ToolCall) -> bool,
        mut f: impl FnMut(&ToolCall, RecordOutcome),
    ) {
        let mut at = 0;
        while at < self.open.len() {
            let mut call = self.open[at];
            if call.counted && !lost {
                at += 1;
                continue;
            }
            if !due(&call) {
                break;
            }
            let class = (lost && self.lacks_end(&call)).then_some(ErrorClass::Lost);
            let counts =
                !call.counted && call.best_rank() <= self.best_rank_for(CallSignal::Calls, call.name);
            let stays = counts && !lost && call.unnamed.is_none() && self.end_formats & call.starts != 0;
            if counts || (call.counted && class.is_some()) {
                call.class = call.class.or(class);
                let over = if stays { None } else { call.close() };
                // The error and duration that the end line reported but that are not counted yet.
                let error = class.or(call.class.filter(|_| call.unnamed.is_some() && !call.failed));
                let duration = call.duration.filter(|_| call.unnamed.is_some() && !call.measured);
                (call.failed, call.measured) =
                    (call.failed || error.is_some(), call.measured || duration.is_some());
                f(
                    &call,
                    RecordOutcome {
                        call: counts,
                        error,
                        duration,
                        finished: over,
                        ..RecordOutcome::uncounted(call.name)
                    },
                );
            }
            if stays {
                call.counted = true;
                self.open[at] = call;
                at += 1;
                continue;
            }
            self.open.remove(at);
            if counts {
                call.counted = true;
                self.finish(call);
            }
        }
    }

    /// Whether the call has no end although its format logs ends.
    pub fn lacks_end(&self, call: &ToolCall) -> bool {
        !call.failed && call.ends == 0 && self.end_formats & call.starts != 0
    }

    /// Evicts the oldest open call, and passes it to `f` if it must still be counted.
    pub fn evict(&mut self, mut f: impl FnMut(&ToolCall, RecordOutcome)) {
        if let Some(mut call) = self.open.pop_front()
            && !call.counted
            && call.best_rank() <= self.best_rank_for(CallSignal::Calls, call.name)
        {
            let over = call.close();
            f(&call, RecordOutcome { call: true, finished: over, ..RecordOutcome::uncounted(call.name) });
        }
    }

    /// The oldest open call that is not counted yet.
    pub fn first_pending(&self) -> Option<&ToolCall> {
        self.open.iter().find(|call| !call.counted)
    }

    /// Resets the state after a container run, because the next run may log differently.
    pub fn reset(&mut self) {
        let (key, origin, changes) = (self.key.clone(), self.origin.clone(), self.changes);
        *self = ContainerCalls { changes, ..ContainerCalls::new(key, origin) };
    }
}
