//! The default rule about mcpp itself.

use super::RuleFacts;
use crate::alerts::alert::{Alert, Labels};
use crate::alerts::instances::Violation;
use crate::alerts::notify::ReceiverFailure;
use crate::event::{MINUTE, Nanos, nanos};
use crate::health::phrases::time_of_day;
use crate::health::thresholds::Blind;
use crate::health::{EnginePoll, Severity};
use crate::masking::mask_text;
use crate::telemetry::read_counters::GapCause;
use crate::text::human::time_span;

/// How long a gap keeps its alert firing.
const GAP_DURATION: Nanos = 15 * MINUTE;

/// How long the cause of an alert must be absent after a start, before it counts as gone.
pub(super) fn detection_time(alert: &Alert) -> Nanos {
    if matches!(alert.label("cause"), Some("gap" | "removal")) { GAP_DURATION } else { MINUTE }
}

fn violation(cause: &str, pending_for: Nanos, problem: &str, recovery: &str) -> Violation {
    let found =
        Violation::new(Labels::new(), Severity::Lost, format!("mcpp: {problem}")).label("cause", cause);
    Violation { pending_for, ..found.annotate("resolved", format!("mcpp: {recovery}.")) }
}

pub(super) fn receivers(facts: &RuleFacts<'_>) -> Vec<Violation> {
    let all = facts.receivers.iter().map(|ReceiverFailure { receiver, error, is_lasting, .. }| {
        let problem = format!("cannot notify the receiver {receiver}");
        let recovery = format!("reaches the receiver {receiver} again");
        let found = violation("receiver", 0, &problem, &recovery).label("receiver", receiver);
        Violation { only_sustains: !is_lasting, ..found.annotate("description", mask_text(error)) }
    });
    all.collect()
}

pub(super) fn evaluate(limits: Blind, facts: &RuleFacts<'_>) -> Vec<Violation> {
    let (engine_for, sink_for) = (nanos(limits.engine_for.0), nanos(limits.sink_for.0));
    let mut all = receivers(facts);
    for poll in facts.health.engines.iter().filter(|poll| !poll.has_succeeded()) {
        let backend = if poll.is_cluster { "cluster" } else { "container engine" };
        let problem = format!("cannot reach the {backend}, so its deployments are not monitored");
        let wait = if poll.began.is_some() { engine_for } else { Nanos::MAX };
        let found = violation("engine", wait, &problem, &format!("reaches the {backend} again"));
        all.push(
            found
                .label("engine", &poll.engine)
                .annotate("description", poll.error.clone().unwrap_or_default()),
        );
    }
    for (container, _) in facts.uninspected.iter().filter(|(one, _)| one.is_running()) {
        let id = container.record.id();
        let problem = format!("the container engine does not answer for {id}, so it is not monitored");
        let found = violation("container", engine_for, &problem, &format!("monitors {id} again"));
        all.push(
            id.scope_labels()
                .fold(found.label("deployment", &id.name), |found, (key, value)| found.label(key, value)),
        );
    }
    for (sink, error) in facts.sink_errors {
        let (problem, recovery) =
            (format!("sink {sink} cannot deliver"), format!("sink {sink} delivers again"));
        let found = violation("sink", sink_for, &problem, &recovery).label("sink", sink);
        all.push(found.annotate("description", mask_text(error)));
    }
    if facts.is_lagging {
        let problem = "reading the logs lags, so rules miss recent events";
        let only_sustains = !facts.health.engines.iter().all(EnginePoll::has_succeeded);
        all.push(Violation {
            only_sustains,
            ..violation("lag", sink_for.max(5 * MINUTE), problem, "has caught up")
        });
    }
    let recent =
        facts.gaps.iter().filter(|(_, (time, _))| limits.gaps && facts.health.now - time < GAP_DURATION);
    all.extend(recent.map(|(cause, (time, log))| gap(*cause, *time, log)));
    all
}

/// A removal only warns, because it is routine for containers that serve one call.
fn gap(cause: GapCause, time: Nanos, log: &str) -> Violation {
    let (severity, label, description) = match cause {
        GapCause::Rotation => (
            Severity::Lost,
            "gap",
            "Lines were rotated away before they were read; keep more or larger files.",
        ),
        GapCause::Removal => {
            (Severity::Warning, "removal", "The container was removed, so its last lines may be missing.")
        }
    };
    Violation::new(Labels::new(), severity, format!("mcpp: gap in the log of {log} at {}", time_of_day(time)))
        .label("cause", label)
        .annotate("description", description.to_owned())
        .annotate("resolved", format!("mcpp: no further gap for {}.", time_span(GAP_DURATION)))
}
