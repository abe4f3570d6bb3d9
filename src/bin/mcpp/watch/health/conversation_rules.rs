//! The rules about what only a relay sees: failed starts, and changes of the offered tools.

use super::phrases::{past_time, tool_name};
use super::{Facts, Finding, Rule, Severity, Subject};
use mcpp::base::event::nanos;
use mcpp::base::wording::count;
use mcpp::mcp::calls::conversation::starts::{Problem, ProblemKind};
use mcpp::mcp::calls::counts::Service;
use mcpp::mcp::calls::history::ServiceHistory;

/// The number of changes that a finding names.
const NAMED_CHANGES: usize = 5;

/// Finds the servers whose latest start or handshake has failed. Other rules report refused requests, an unreachable
/// server, and the exit of a lasting container.
pub fn start_failing(facts: &Facts<'_>) -> Vec<Finding> {
    let within = nanos(facts.settings.limits.tool_failing.within.0);
    let check = |(service, history): (&Service, &ServiceHistory)| {
        let is_polled = || {
            facts
                .containers()
                .any(|one| one.record.service == *service && !one.status.deployment.is_stand_in())
        };
        let severity = |problem: &Problem| match problem.kind {
            _ if facts.now - problem.seen.latest.0 >= within || history.starts.is_over(problem) => None,
            ProblemKind::Exit => (!is_polled()).then_some(Severity::Failing),
            ProblemKind::Handshake | ProblemKind::Stdout => Some(Severity::Warning),
            ProblemKind::Challenge
            | ProblemKind::Credentials
            | ProblemKind::Refused
            | ProblemKind::Unreachable => None,
        };
        let found =
            history.starts.problems.values().filter_map(|problem| Some((severity(problem)?, problem)));
        let (severity, problem) =
            found.min_by_key(|(severity, problem)| (*severity, -problem.seen.latest.0))?;
        let (times, since) = (count(problem.seen.count, "time"), past_time(problem.first, facts.now));
        let why = format!("{}; {times} since {since}", problem.seen.latest.1);
        Some(Finding {
            since: Some(problem.first),
            ..Finding::new(Rule::StartFailing, severity, service, Subject::Service, why)
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}

/// Finds the servers whose tools have changed recently.
pub fn tools_changed(facts: &Facts<'_>) -> Vec<Finding> {
    let check = |(service, history): (&Service, &ServiceHistory)| {
        let (since, _) = history.tool_changes.first()?;
        let latest = history.tool_changes.iter().rev().take(NAMED_CHANGES);
        let mut named = Vec::from_iter(
            latest.map(|(_, change)| format!("{} {}", tool_name(&change.tool), change.kind.as_str())),
        );
        let more = history.tool_changes.len().saturating_sub(NAMED_CHANGES);
        named.extend((more > 0).then(|| format!("and {more} more")));
        let why = format!("offers other tools since {}: {}", past_time(*since, facts.now), named.join(", "));
        Some(Finding {
            since: Some(*since),
            cause: "A model follows a tool's description, so check any change that you have not made."
                .to_owned(),
            ..Finding::new(Rule::ToolsChanged, Severity::Warning, service, Subject::Service, why)
        })
    };
    facts.state.history.services.iter().filter_map(check).collect()
}
