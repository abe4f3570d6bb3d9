//! The default rule about mcpp itself.
//!
//! The label `node` or `pod` names a silent forwarder, and `receiver` a failing receiver.

use std::collections::BTreeMap;

use super::RuleFacts;
use crate::watch::alerts::alert::{Alert, Labels};
use crate::watch::alerts::instances::Violation;
use crate::watch::alerts::notify::ReceiverFailure;
use crate::watch::health::forwarders::{ForwarderId, ForwarderPoll, ForwarderProblem};
use crate::watch::health::phrases::time_of_day;
use crate::watch::health::thresholds::Blind;
use crate::watch::health::{EnginePoll, Severity};
use mcpp::base::event::{MINUTE, Nanos, nanos};
use mcpp::base::masking::mask_text;
use mcpp::base::telemetry::account::{Component, Fault, Impact};
use mcpp::base::telemetry::read_counters::GapCause;
use mcpp::base::text::human::time_span;

/// How long a gap or another loss keeps its alert firing.
pub const GAP_DURATION: Nanos = 15 * MINUTE;

/// How long the cause of an alert must be absent after a start, before it counts as gone.
pub(super) fn detection_time(alert: &Alert) -> Nanos {
    if matches!(alert.label("cause"), Some("gap" | "removal" | "suspected_gap" | "retention" | "loss")) {
        GAP_DURATION
    } else {
        MINUTE
    }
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
    let engine_for = nanos(limits.engine_for.0);
    let sink_for = nanos(limits.sink_for.0);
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
    all.extend(facts.faults.iter().filter_map(|fault| component(fault, limits, facts)));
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
    all.extend(forwarders(limits, facts));
    all.extend(forwarder_losses(facts).filter(|_| limits.gaps));
    all
}

fn about_forwarder(found: Violation, id: &ForwarderId, severity: Severity, why: &str) -> Violation {
    let found = found.label("severity", severity.alert_severity()).annotate("description", mask_text(why));
    match id {
        ForwarderId::Agent(node) => found.label("node", node),
        ForwarderId::Aggregator(pod) => found.label("pod", pod),
    }
}

fn forwarders(limits: Blind, facts: &RuleFacts<'_>) -> Vec<Violation> {
    let engine_for = nanos(limits.engine_for.0);
    let sink_for = nanos(limits.sink_for.0);
    if let ForwarderPoll::Failed(why) = facts.forwarders
        && facts.health.engines.iter().all(EnginePoll::has_succeeded)
    {
        let found = violation(
            "forwarder",
            engine_for,
            "cannot watch its agents and aggregators",
            "watches its agents and aggregators again",
        );
        return vec![found.annotate("description", why.clone())];
    }

    let to_violations = |(id, problem): (ForwarderId, ForwarderProblem)| {
        let (severity, wait, text, why) = match &problem {
            ForwarderProblem::Stopped(why) => {
                (Severity::Lost, engine_for, "does not forward its logs", why.as_str())
            }
            ForwarderProblem::Undelivered(why) => (Severity::Lost, sink_for, "cannot deliver", why.as_str()),
            ForwarderProblem::Partial(why) => {
                (Severity::Warning, sink_for, "forwards only a part of its logs", why.as_str())
            }
            ForwarderProblem::Unreachable(why) => {
                (Severity::Warning, engine_for, "does not answer, so its losses are unknown", why.as_str())
            }
            ForwarderProblem::Recovering => (Severity::Lost, 0, "", ""),
        };
        let found = violation("forwarder", wait, &format!("{id} {text}"), &format!("no logs wait for {id}"));
        let only_sustains = problem == ForwarderProblem::Recovering;
        let [found, other] =
            Violation { only_sustains, ..about_forwarder(found, &id, severity, why) }.with_other_severity();
        // A lasting warning must not keep a page open.
        std::iter::once(found).chain((severity == Severity::Lost).then_some(other))
    };
    facts
        .forwarders
        .problems(facts.health.engines, facts.health.now)
        .into_iter()
        .flat_map(to_violations)
        .collect()
}

fn forwarder_losses(facts: &RuleFacts<'_>) -> impl Iterator<Item = Violation> {
    let mut texts = BTreeMap::<_, Vec<&str>>::new();
    for loss in facts.forwarder_losses.after(facts.health.now - GAP_DURATION) {
        texts.entry((&loss.id, !loss.is_suspected)).or_default().push(&loss.text);
    }

    texts.into_iter().map(|((id, is_confirmed), texts)| {
        let (severity, verb) =
            if is_confirmed { (Severity::Lost, "has") } else { (Severity::Warning, "may have") };
        let recovery = format!("{id} has reported no further loss for {}", time_span(GAP_DURATION));
        let found = violation("loss", 0, &format!("{id} {verb} lost records"), &recovery);
        about_forwarder(found, id, severity, &texts.join("; "))
    })
}

/// The violation for a source or sink that does not work, unless a failed poll of its backend has one.
fn component(fault: &Fault, limits: Blind, facts: &RuleFacts<'_>) -> Option<Violation> {
    let engine_for = nanos(limits.engine_for.0);
    let found = match &fault.component {
        Component::Pipeline => return None,
        Component::Sink(name) => {
            let problem = format!("sink {name} cannot deliver");
            violation("sink", nanos(limits.sink_for.0), &problem, &format!("sink {name} delivers again"))
                .label("sink", name)
        }
        Component::Source { name, kind } => {
            let is_polled = matches!(*kind, "docker" | "kubernetes");
            let has_failed_poll =
                !facts.uninspected.is_empty() || !facts.health.engines.iter().all(EnginePoll::has_succeeded);
            if is_polled && has_failed_poll {
                return None;
            }

            // A start may be slow, and a source reconnects later than the poll of its backend.
            let wait = if is_polled || fault.impact == Impact::Starting {
                engine_for.max(2 * MINUTE)
            } else {
                engine_for
            };
            let problem = format!("source {name} cannot read, so rules miss its events");
            let severity = if fault.impact == Impact::Partial { Severity::Warning } else { Severity::Lost };
            let found = violation("source", wait, &problem, &format!("source {name} reads again"));
            found.label("source", name).label("severity", severity.alert_severity())
        }
    };
    Some(found.annotate("description", mask_text(&fault.reason)))
}

/// A suspected loss only warns. A removal is routine for containers that serve one call.
fn gap(cause: GapCause, time: Nanos, log: &str) -> Violation {
    let (severity, label, description) = match cause {
        GapCause::Rotation => (
            Severity::Lost,
            "gap",
            "Lines were rotated away before they were read; keep more or larger files.",
        ),
        GapCause::Overflow => {
            (Severity::Lost, "overflow", "Datagrams were dropped before they were read; send over TCP.")
        }
        GapCause::Retention => (
            Severity::Lost,
            "retention",
            "Records expired before they were read; increase the topic's retention.",
        ),
        GapCause::SuspectedRotation | GapCause::LostPosition => (
            Severity::Warning,
            "suspected_gap",
            "The log was emptied, was rotated or starts late, so some lines may be missing.",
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
