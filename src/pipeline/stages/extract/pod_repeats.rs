//! Takes from an outcome what another container of the pod has counted.

use super::correlation::RecordOutcome;
use super::state::ToolNames;
use super::synthetic_events::SyntheticEvent;
use super::tool_call::RecordRef;
use crate::base::event::Batch;
use crate::base::event::pod_calls::{CallReport, PodMember};

/// The part of a record's outcome that is new to its pod.
#[inline(never)]
pub(super) fn unrepeated(
    outcome: RecordOutcome,
    record: &RecordRef,
    pod: &PodMember,
    names: &ToolNames,
) -> RecordOutcome {
    let admit = |report| pod.admit(report, names.get(outcome.name).unwrap_or_default(), record.clock());
    RecordOutcome {
        call: outcome.call && admit(CallReport::Call),
        error: outcome.error.filter(|_| admit(CallReport::Error)),
        duration: outcome.duration.filter(|_| admit(CallReport::Duration)),
        finished: outcome.finished.filter(|_| admit(CallReport::End)),
        name: outcome.name,
    }
}

/// Applies the pod's view to the coverage of a batch and to its synthetic events.
pub(super) fn reconcile(batch: &mut Batch, synthetic: &mut Vec<SyntheticEvent>, names: &ToolNames) {
    let Some(pod) = &batch.partition.origin.pod_member else { return };
    batch.calls.iter_mut().for_each(|coverage| pod.share(coverage));
    synthetic.retain_mut(|event| {
        event.outcome = unrepeated(event.outcome, &event.record, pod, names);
        event.outcome.counts() || event.outcome.finished.is_some()
    });
}
