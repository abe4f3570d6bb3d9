//! The rules about what only a server's own lines show: why a tool fails, and the clients that a relay or a probe does not see.

use hyper::StatusCode;

use super::finding::about_tool;
use super::phrases::{past_time, quote_causes};
use super::thresholds::CORRECTION_TIME;
use super::{Facts, Finding, Rule, Severity, Subject};
use mcpp::base::event::{MINUTE, Nanos, SECOND, nanos};
use mcpp::base::wording::count;
use mcpp::mcp::calls::access_log::AccessFailures;
use mcpp::mcp::calls::causes::is_class;
use mcpp::mcp::calls::counts::{Merge as _, Service};
use mcpp::mcp::calls::deployments::DeploymentActivity;
use mcpp::mcp::calls::failure_evidence::Tally;

/// A relay's line about a call follows the server's within this time, unless it reports the call as running.
const RELAY_DELAY: Nanos = SECOND / 2;

/// The time between two probes of a monitor.
const PROBE_INTERVAL: Nanos = 30 * SECOND;

/// `mcpp doctor` tests a server's name with one request.
const MIN_REFUSALS: u64 = 2;

fn deployments_of<'a>(facts: &Facts<'a>, service: &Service) -> impl Iterator<Item = &'a DeploymentActivity> {
    facts.state.activity.deployments.values().filter(move |own| own.service == *service)
}

/// The causes of some failures.
#[derive(Default)]
pub(super) struct Account {
    /// What the failures have said, and what the server has logged with them.
    pub text: String,
    /// Whether the first line of that is a cause, and not only advice.
    pub has_words: bool,
    /// See [`Finding::evidence`].
    pub evidence: String,
}

impl Account {
    /// Makes this the cause of a finding.
    pub(super) fn explain(self, finding: Finding) -> Finding {
        Finding { cause: self.text, evidence: self.evidence, ..finding }
    }

    /// The account of some tools since a time. `said` has the texts of their failures, with their numbers.
    pub(super) fn of_failures<'t>(
        facts: &Facts<'_>,
        service: &Service,
        tools: impl IntoIterator<Item = &'t str>,
        since: Nanos,
        said: Vec<(&str, u64)>,
    ) -> Account {
        let mut tally = Tally::default();
        for own in deployments_of(facts, service) {
            tally.merge(
                own.log
                    .evidence
                    .to_tally(since.saturating_sub(RELAY_DELAY)..=facts.now.saturating_add(MINUTE)),
            );
        }
        let words = || said.iter().map(|(text, _)| *text).filter(|text| !is_class(text));
        let causes = tools.into_iter().filter_map(|tool| tally.cause_beside(tool, words()));
        let Some(logged) = causes.max_by_key(|cause| cause.in_failures) else {
            return Account {
                has_words: !said.is_empty(),
                text: quote_causes(said),
                evidence: String::new(),
            };
        };

        let line = format!("logged during these calls: {}", logged.text);
        let text = if words().next().is_some() {
            let mut quoted = quote_causes(said);
            quoted.insert_str(quoted.find('\n').unwrap_or(quoted.len()), &format!("; {line}"));
            quoted
        } else {
            line
        };
        Account { text, has_words: true, evidence: format!("logged {logged}") }
    }
}

/// Finds the tools that fail for clients who go past the server's relay.
pub(super) fn unrelayed_failures(facts: &Facts<'_>) -> Vec<Finding> {
    let mut all = Vec::new();
    for own in facts.state.activity.deployments.values().filter(|own| own.log.evidence.may_have_unrelayed()) {
        let within = nanos(facts.settings.tool_limits(&own.service, None).within.0);
        let tally = own.log.evidence.to_tally(facts.now - within..=facts.now - RELAY_DELAY);
        for (tool, failures) in tally.unrelayed() {
            let is_running = own.log.in_flight.as_ref().is_some_and(|open| open.contains_key(tool));
            if is_running || failures.count < facts.settings.tool_limits(&own.service, Some(tool)).failures {
                continue;
            }

            let (times, since) = (count(failures.count, "time"), past_time(failures.first, facts.now));
            let problem = format!("fails, {times} since {since}, for clients that go past the proxy");
            all.push(Finding {
                since: Some(failures.first),
                cause: format!("{}\nOnly the server's own lines show these calls; point its clients to the proxy's port.", failures.text()),
                ..about_tool(Rule::ToolFailing, Severity::Failing, &own.service, tool, &problem)
            });
        }
    }
    all
}

/// Reports a server that refuses the name by which clients call it. They may be strangers, so that is only a warning.
pub(super) fn refused_clients(facts: &Facts<'_>, own: &DeploymentActivity) -> Option<Finding> {
    let (service, log) = (&own.service, &own.log.refused);
    let within = nanos(facts.settings.tool_limits(service, None).within.0);
    let refusals = log.current();
    if refusals.count < MIN_REFUSALS || facts.now - refusals.last >= within {
        return None;
    }

    let why = format!(
        "refuses clients, {} since {}",
        count(refusals.count, "request"),
        past_time(refusals.first, facts.now)
    );
    let words = if log.words.is_empty() { "421 Misdirected Request" } else { &log.words };
    Some(Finding {
        since: Some(refusals.first),
        cause: format!(
            "{words}\nAdd the name that its clients use to the server's allowed hosts or origins."
        ),
        ..Finding::new(Rule::RequestsRefused, Severity::Warning, service, Subject::Service, why)
    })
}

/// Reports a server whose access log shows failed requests. That is critical only if it has answered no other for a while.
pub(super) fn failed_requests(facts: &Facts<'_>, own: &DeploymentActivity) -> Option<Finding> {
    let (service, limits) = (&own.service, facts.settings.tool_limits(&own.service, None));
    let windows =
        || own.access.range(facts.now - nanos(limits.within.0) + 1..).map(|(end, counts)| (*end, *counts));
    let mut failures = AccessFailures::find(windows());
    let (since, (last, status)) = failures.first.zip(failures.latest)?;

    // Some servers refuse a probe without a session with 404.
    let release = facts.state.history.services.get(service).and_then(|history| history.release.as_ref());
    if !failures.has_refusals && release.is_some_and(|release| release.is_probed) {
        failures.not_found =
            failures.not_found.saturating_sub(((last - since) / PROBE_INTERVAL + 1).unsigned_abs());
    }
    let (failed, all) = (failures.count(), failures.count() + failures.answered_since);
    if failed < limits.failures || 100.0 * failed as f64 <= limits.percent * all as f64 {
        return None;
    }

    // An outage that has ended needs no attention, unlike a lasting share of failures.
    let last_minute = AccessFailures::find(windows().filter(|(end, _)| *end > last - CORRECTION_TIME));
    let afterwards = AccessFailures::find(windows().filter(|(end, _)| *end > last + CORRECTION_TIME / 4));
    if afterwards.answered >= limits.failures && failures.answered_since - afterwards.answered < failed / 4 {
        return None;
    }
    // A client that gets 404 from a server that has answered no request may be a scanner.
    let is_outage = last_minute.answered + afterwards.answered == 0
        && last - since >= CORRECTION_TIME
        && (failures.failed >= limits.failures || failures.answered > 0);

    let reason = StatusCode::from_u16(status).map_or(status.to_string(), |status| status.to_string());
    let why =
        format!("answers POST /mcp with {reason}, {failed} of {all} since {}", past_time(since, facts.now));
    let cause = match status {
        404 => {
            "Its clients use a wrong path, or sessions that it does not know, as behind a balancer without affinity."
        }
        _ => "Only its access log shows these requests; `mcpp doctor` says how to log the calls.",
    };
    let severity = if is_outage { Severity::Failing } else { Severity::Warning };
    let found = Finding::new(Rule::RequestsRefused, severity, service, Subject::Service, why);
    Some(Finding { since: Some(since), cause: cause.to_owned(), ..found })
}
