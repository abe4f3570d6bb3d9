//! The parts of the messages about tool calls that only an alert has.

use super::RuleFacts;
use crate::watch::alerts::alert::LAST_FAILURE;
use crate::watch::alerts::instances::{Instance, Violation};
use crate::watch::health::phrases::tool_name;
use crate::watch::health::phrases::{past_time, time_of_day};
use crate::watch::health::{Finding, incidents, tool_rules, unserved};
use mcpp::base::event::time::to_rfc3339;
use mcpp::base::text::human::time_span;
use mcpp::base::wording::count;
use mcpp::mcp::calls::conversation::attempts::Step;
use mcpp::mcp::calls::counts::Service;
use mcpp::mcp::calls::history::Urgency;

/// Prefixes a text with the service, which a plain log file does not have.
pub(super) fn about(service: &Service, text: &str) -> String {
    if service.id.name.is_empty() { text.to_owned() } else { format!("{}: {text}", service.id) }
}

pub(super) fn failing(facts: &RuleFacts<'_>) -> Vec<Violation> {
    let mut all = Vec::new();
    for finding in tool_rules::failing(&facts.health) {
        let service = facts.health.state.history.services.get(&finding.service);
        let tool = service
            .and_then(|own| own.tools.get(finding.tool()?))
            .filter(|tool| tool.has_outage_since(finding.since));
        let has_eased =
            tool.and_then(|tool| tool.outage.as_ref()).is_some_and(|outage| outage.urgency == Urgency::Eased);

        // A tool that fails as often as it always has must not keep its page firing.
        let violation = describe_failing(&finding, facts);
        if has_eased {
            all.push(violation);
        } else {
            all.extend(violation.with_other_severity());
        }
    }
    all
}

/// Reports the servers that serve no client, unless the alerts about their tools say it all.
pub(super) fn unserved(facts: &RuleFacts<'_>) -> Vec<Violation> {
    let has_tool_rule = facts.rules.iter().any(|rule| rule.name() == "tool_failing");
    let reported = || if has_tool_rule { tool_rules::failing(&facts.health) } else { Vec::new() };
    let findings = unserved::find(&facts.health, reported);
    findings.iter().flat_map(|finding| facts.to_violation(finding).with_other_severity()).collect()
}

/// Clients that have given up are no recovery.
pub(super) fn unserved_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let attempts = &facts.health.state.history.services.get(&service)?.attempts;
    if attempts.last_success() == 0
        && facts
            .health
            .state
            .activity
            .deployments
            .values()
            .any(|own| own.service == service && !own.access.is_empty())
    {
        return Some(about(&service, "its access log shows no more failing requests."));
    }
    let text = match attempts.last_served(Step::Work) > instance.alert.starts_at {
        true => "serves its clients again.",
        false if attempts.last_success() > instance.alert.starts_at => {
            "has accepted a client since, but has had no successful call yet."
        }
        false => "has had no successful call, and no further attempt; its clients may have given up.",
    };
    Some(about(&service, text))
}

/// Clients that have given up are no recovery here either.
pub(super) fn start_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let starts = &facts.health.state.history.services.get(&service)?.starts;
    let text = if starts.has_recovered() {
        "completes its handshakes again."
    } else {
        "has had no failed start lately; it may not have been started again."
    };
    Some(about(&service, text))
}

/// Adds the state of the other tools, and announces a new cause.
fn describe_failing(finding: &Finding, facts: &RuleFacts<'_>) -> Violation {
    let (name, found) = (finding.tool().unwrap_or_default(), facts.to_violation(finding));
    let Some(history) = facts.health.state.history.services.get(&finding.service) else { return found };
    let mut others = history.tools.iter().filter(|(other, _)| *other != name);
    let others_work = others.clone().all(|(_, tool)| Some(tool.last_failure) < finding.since)
        && others.any(|(other, tool)| !other.is_empty() && Some(tool.last_success) >= finding.since);
    let before = [facts.redeployment(&finding.service), others_work.then(|| "Other tools work.".to_owned())];
    let tool = history.tools.get(name).filter(|tool| tool.has_outage_since(finding.since));
    let update = tool.and_then(|tool| tool.outage.as_ref()).and_then(|outage| match outage.new_cause_since {
        Some(since) => Some(format!("It has a new cause since {}.", time_of_day(since))),
        None => {
            outage.milder_share.map(|_| format!("It fails more often since {}.", time_of_day(outage.since)))
        }
    });
    let last_failure = tool.map(|tool| to_rfc3339(tool.last_failure)).unwrap_or_default();
    let found = found.annotate("update", update.unwrap_or_default()).annotate(LAST_FAILURE, last_failure);
    found.annotate("before", before.into_iter().flatten().collect::<Vec<_>>().join(" "))
}

pub(super) fn failing_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let name = instance.alert.label("tool").unwrap_or_default();
    let history = facts.health.state.history.services.get(&service)?;
    let tool = history.tools.get(name)?;
    let Some(outage) = tool.outage.as_ref().filter(|outage| outage.last_failure >= instance.alert.starts_at)
    else {
        let outcome =
            if tool.last_success > instance.alert.starts_at { "works again" } else { "has no more calls" };
        return Some(about(&service, &format!("{} {outcome}.", tool_name(name))));
    };
    let (tools, all): (Vec<_>, Vec<_>) = incidents::tools_with(history, outage).into_iter().unzip();
    let (subject, [works, has]) = match all.len() {
        1 => (tool_name(name).to_owned(), ["works", "has"]),
        tools => (format!("{tools} tools"), ["work", "have"]),
    };
    let outcome =
        if tools.iter().zip(&all).all(|(tool, own)| own.is_over || tool.last_success >= tool.last_failure) {
            format!("{works} again")
        } else {
            let last_failure = tools.iter().map(|tool| tool.last_failure).max()?;
            format!("{has} not failed since {}", past_time(last_failure, facts.health.now))
        };

    let others = all.iter().filter(|other| !std::ptr::eq(**other, outage));
    let start = others.map(|other| other.since).fold(instance.alert.starts_at, i64::min);
    let time = time_span(all.iter().map(|one| one.calm_since).max()? - start);
    let calls = count(all.iter().map(|one| (one.calm - one.start).failures.unsigned_abs()).sum(), "call");
    Some(about(&service, &format!("{subject} {outcome}. Failed for {time}, {calls}.")))
}

pub(super) fn silent_resolution(instance: &Instance, facts: &RuleFacts<'_>) -> Option<String> {
    let service = Service::from_labels(&instance.alert.labels);
    let text = match facts.health.state.history.services.get(&service)?.last_call - instance.alert.starts_at {
        ..=0 => "has had no calls for a day, so none are expected.".to_owned(),
        pause => format!("has calls again after {}.", time_span(pause)),
    };
    Some(about(&service, &text))
}
