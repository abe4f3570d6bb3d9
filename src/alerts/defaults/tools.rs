//! The parts of the messages about tool calls that only an alert has.

use super::RuleFacts;
use crate::activity::counts::Service;
use crate::alerts::instances::{Instance, Violation};
use crate::health::Finding;
use crate::health::tool_rules::tool_name;
use crate::health::wording::{count, past_time, time_of_day};
use crate::output::human::time_span;

/// Prefixes a text with the service, which a plain log file does not have.
pub(super) fn about(service: &Service, text: &str) -> String {
    if service.name.is_empty() { text.to_owned() } else { format!("{}: {text}", service.name) }
}

/// Adds the state of the other tools, and announces a new cause.
pub(super) fn failing(finding: &Finding, facts: &RuleFacts<'_>) -> Option<Violation> {
    let (name, tools) = (finding.tool()?, &facts.health.state.history.services.get(&finding.service)?.tools);
    let mut others = tools.iter().filter(|(other, _)| *other != name);
    let others_work = others.clone().all(|(_, tool)| Some(tool.last_failure) < finding.since)
        && others.any(|(other, tool)| !other.is_empty() && Some(tool.last_success) >= finding.since);
    let before = [facts.redeployment(&finding.service), others_work.then(|| "Other tools work.".to_owned())];
    let outage = tools.get(name)?.outage.as_ref()?;
    let update = match outage.new_cause_since {
        Some(since) => Some(format!("It has a new cause since {}.", time_of_day(since))),
        None => {
            outage.milder_share.map(|_| format!("It fails more often since {}.", time_of_day(outage.since)))
        }
    };
    let found = facts.to_violation(finding).annotate("update", update.unwrap_or_default());
    Some(found.annotate("before", before.into_iter().flatten().collect::<Vec<_>>().join(" ")))
}

pub(super) fn failing_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let name = instance.alert.label("tool").unwrap_or_default();
    let tool = facts.health.state.history.services.get(&service)?.tools.get(name)?;
    let outage = tool.outage.as_ref()?;
    let outcome = match outage.is_over || tool.last_success >= tool.last_failure {
        true => "works again".to_owned(),
        false => format!("has not failed since {}", past_time(tool.last_failure, facts.health.now)),
    };
    let time = time_span(outage.calm_since - instance.alert.starts_at);
    let calls = count((outage.calm - outage.start).failures.unsigned_abs(), "call");
    Some(about(&service, &format!("{} {outcome}. Failed for {time}, {calls}.", tool_name(name))))
}

pub(super) fn silent_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let text = match facts.health.state.history.services.get(&service)?.last_call - instance.alert.starts_at {
        ..=0 => "has had no calls for a day, so none are expected.".to_owned(),
        pause => format!("has calls again after {}.", time_span(pause)),
    };
    Some(about(&service, &text))
}
