//! The rule for a whole server: its clients try, and none is served.
//!
//! It counts the failed attempts of every tool, method and step since the latest success, and the calls that are overdue. If
//! some clients are served, the same rule applies to each kind of client.

use std::cell::LazyCell;

use hyper::StatusCode;

use super::containers::Container;
use super::open_calls::{self, OverdueCalls};
use super::own_lines::Account;
use super::phrases::past_time;
use super::thresholds::CORRECTION_TIME;
use super::{Facts, Finding, Rule, Severity, Subject, incidents, own_lines};
use mcpp::base::event::tool_calls::STATELESS_REVISION;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::wording::count;
use mcpp::mcp::calls::causes::is_class;
use mcpp::mcp::calls::conversation::attempts::{
    AttemptHistory, EMPTY_LIST, FailedAttempts, Handshakes, Step, UNKNOWN_REVISION,
};
use mcpp::mcp::calls::conversation::client_kinds::ClientKind;
use mcpp::mcp::calls::counts::{Merge as _, Service, ToolCounts};
use mcpp::mcp::calls::history::{ServiceHistory, ToolHistory};

/// The kinds of client that a finding names.
const NAMED_KINDS: usize = 2;

/// Finds the servers that serve none of their clients. A finding is marginal if `reported` has one for each tool involved,
/// and nothing else fails.
pub fn find(facts: &Facts<'_>, reported: impl FnOnce() -> Vec<Finding>) -> Vec<Finding> {
    let overdue = open_calls::overdue(facts);
    let reported = LazyCell::new(reported);

    let check = |(service, history): (&Service, &ServiceHistory)| {
        let limits = facts.settings.tool_limits(service, None);
        let attempts = &history.attempts;
        let failed = attempts.streak(facts.now, nanos(limits.within.0));
        let overdue = overdue.get(service).into_iter().flatten();
        let waiting = |(tool, calls): (&&str, &OverdueCalls)| {
            let starts = Vec::from_iter(calls.started_after(attempts.last_served(Step::Work)));
            (!starts.is_empty()).then(|| (tool.to_string(), starts))
        };
        let waiting: Vec<_> = overdue.filter_map(waiting).collect();
        let starts = || waiting.iter().flat_map(|(_, starts)| starts).copied();

        let since = starts().chain(failed.first).min()?;
        let until = if waiting.is_empty() { attempts.last_failure()? } else { facts.now };
        let unanswered = starts().count() as u64;
        let failures = failed.calls + failed.requests + unanswered;
        // A long call that reports progress counts as served, so at least as many attempts must fail.
        // A rejection may be the caller's own mistake, and counts as half a failure.
        let needed = limits.failures.max(attempts.progressing());
        if failures + failed.rejections / 2 < needed || until - since < CORRECTION_TIME {
            return None;
        }

        let has_errors = |(_, tool): &(&String, &ToolHistory)| {
            tool.errors_in_a_row.is_some_and(|streak| streak.until >= since)
        };
        let mut tools = history.tools.iter().filter(has_errors).map(|(name, _)| name).peekable();
        let is_reported = |name: &String| {
            let is_own = |one: &Finding| one.service == *service && one.tool() == Some(name);
            // The rule for tools has weighed the failures of an outage against the tool's past.
            let is_outage =
                |one: &Finding| history.tools.get(name).is_some_and(|tool| tool.has_outage_since(one.since));
            reported.iter().any(|one| is_own(one) && (one.severity == Severity::Failing || is_outage(one)))
        };
        let is_marginal = failed.requests == 0
            && (tools.peek().is_some() || !waiting.is_empty())
            && tools.all(is_reported)
            && waiting.iter().all(|(name, _)| is_reported(name));

        // Those whom a server without any success refuses may all be strangers.
        let is_refusing = failed.refusals >= failures + failed.rejections;
        let has_served = attempts.last_success().max(history.last_success) > 0;
        let is_harmless =
            is_refusing && !has_served || unanswered == 0 && affects_only_strangers(history, &failed, since);
        let severity = if is_harmless { Severity::Warning } else { Severity::Failing };
        let why =
            format!("{} since {}", describe(&failed, unanswered, is_refusing), past_time(since, facts.now));
        let found = Finding::new(Rule::RequestsRefused, severity, service, Subject::Service, why);
        let account = account(facts, service, history, &failed, since);
        let mut found = account.explain(Finding { since: Some(since), is_marginal, ..found });
        if failed.calls > failed.requests + failed.rejections + unanswered {
            incidents::join(history, &mut found, &reported);
        }
        Some(found)
    };
    let services = facts.state.history.services.iter();
    let mut all = Vec::from_iter(services.filter_map(|(service, history)| {
        check((service, history))
            .or_else(|| locked_out_kinds(facts, service, history))
            .or_else(|| flaky_handshakes(facts, service, history))
    }));

    let deployments = facts.state.activity.deployments.values();
    for found in deployments.filter_map(|own| {
        own_lines::refused_clients(facts, own).or_else(|| own_lines::failed_requests(facts, own))
    }) {
        if all.iter().all(|known| known.service != found.service) {
            all.push(found);
        }
    }
    all
}

/// Reports a server that breaks at each handshake since its start, as `doctor` does when its own fails. A status above 500 may be
/// the proxy's during a restart. Only the views have this finding; the alert waits for the [`CORRECTION_TIME`].
pub fn broken_handshakes(facts: &Facts<'_>, container: &Container<'_>) -> Option<Finding> {
    let service = &container.record.service;
    let history = facts.state.history.services.get(service)?;
    let failed =
        history.attempts.streak(facts.now, nanos(facts.settings.tool_limits(service, None).within.0));
    let (since, latest) = (failed.first?, failed.latest.as_ref()?);

    let own = container.activity.filter(|_| container.is_running())?;
    let is_current = own.last_failed_attempt >= since && Some(latest.time) > container.details.started;
    let is_broken = latest.name == "`initialize`" && latest.status == Some(500);
    if !is_current || !is_broken || failed.requests - failed.refusals.min(failed.requests) < 2 {
        return None;
    }

    let why = format!("{} since {}", describe(&failed, 0, false), past_time(since, facts.now));
    let found = Finding::new(Rule::RequestsRefused, Severity::Down, service, Subject::Service, why);
    Some(account(facts, service, history, &failed, since).explain(Finding { since: Some(since), ..found }))
}

/// Whether only kinds of client get nothing that were never served, such as an uptime check, and that is no news.
fn affects_only_strangers(history: &ServiceHistory, failed: &FailedAttempts, since: Nanos) -> bool {
    let served_kinds = &history.client_kinds.0;
    failed.is_refusal_or_empty_list()
        && history.attempts.has_had_strangers(since)
        && !served_kinds.is_empty()
        && served_kinds.values().all(|kind| kind.last_failure().is_none())
}

/// Whether a client has continued after handshakes in which the server has chosen a newer revision. Its later requests have that
/// revision, and without a session no name.
fn has_accepted_revision(history: &ServiceHistory, kind: &ClientKind, failed: &FailedAttempts) -> bool {
    let has_continued = |(other, attempts): (&ClientKind, &AttemptHistory)| {
        let last_use = attempts.last_served(Step::Listing).max(attempts.last_served(Step::Work));
        other.revision > kind.revision
            && (other.name == kind.name || other.name.is_empty())
            && Some(last_use) >= failed.first
    };
    failed.latest.as_ref().is_some_and(|latest| latest.text == UNKNOWN_REVISION)
        && history.client_kinds.0.iter().any(has_continued)
}

/// Reports the kinds of client that were served and no longer are. It pages if no other kind is served.
fn locked_out_kinds(facts: &Facts<'_>, service: &Service, history: &ServiceHistory) -> Option<Finding> {
    let limits = facts.settings.tool_limits(service, None);
    let mut locked_out = Vec::new();
    let mut all = FailedAttempts::default();
    for (kind, attempts) in &history.client_kinds.0 {
        let failed = attempts.streak(facts.now, nanos(limits.within.0));
        let has_lasted = attempts
            .last_failure()
            .zip(failed.first)
            .is_some_and(|(last, first)| last - first >= CORRECTION_TIME);
        let is_frequent = failed.requests >= limits.failures.max(attempts.progressing());
        if has_lasted && is_frequent && !has_accepted_revision(history, kind, &failed) {
            locked_out.push(kind);
            all.merge(failed);
        }
    }
    let since = all.first?;
    let lately = since.max(facts.now - nanos(limits.within.0));

    let is_served = |(kind, attempts): (&ClientKind, &AttemptHistory)| {
        // The old sessions of a locked-out client may look like another kind, which has never had a handshake: their calls have no
        // name, or the revision that the server has chosen.
        let may_be_old_session = attempts.last_served(Step::Initialize) == 0
            && kind.revision.as_str() < STATELESS_REVISION
            && (kind.name.is_empty() || locked_out.iter().any(|other| other.name == kind.name));
        attempts.last_success() >= lately && !locked_out.contains(&kind) && !may_be_old_session
    };

    // One user with an expired token, or without permissions, looks like this too.
    let latest = all.latest.as_ref()?;
    let is_about_credentials = matches!(latest.status, Some(401 | 403)) || latest.text == EMPTY_LIST;
    let severity = if is_about_credentials || history.client_kinds.0.iter().any(is_served) {
        Severity::Warning
    } else {
        Severity::Failing
    };

    let mut names = Vec::from_iter(locked_out.iter().take(NAMED_KINDS).map(ToString::to_string));
    names.extend((locked_out.len() > NAMED_KINDS).then(|| "others".to_owned()));
    let why = format!(
        "no longer serves {}, {} since {}",
        names.join(" and "),
        describe_requests(&all)?,
        past_time(since, facts.now)
    );
    Some(Finding {
        since: Some(since),
        cause: all.latest?.text,
        ..Finding::new(Rule::RequestsRefused, severity, service, Subject::Service, why)
    })
}

/// Reports a server that serves some handshakes and fails others, as one whose workers do not share their sessions.
fn flaky_handshakes(facts: &Facts<'_>, service: &Service, history: &ServiceHistory) -> Option<Finding> {
    let limits = facts.settings.tool_limits(service, None);
    let Handshakes { failed, served } = history.attempts.flaky_handshakes()?;
    let (since, latest) = (failed.first?, failed.latest.as_ref()?);
    let share = failed.requests as f64 / (failed.requests + served) as f64;
    if failed.requests < limits.failures || 100.0 * share <= limits.percent {
        return None;
    }

    let why = format!(
        "fails some of its clients, {} since {}",
        describe_requests(&failed)?,
        past_time(since, facts.now)
    );
    let said = Vec::from_iter(Some((latest.text.as_str(), 1)).filter(|(text, _)| !text.is_empty()));
    let account = Account::of_failures(facts, service, [latest.name.as_str()], since, said);
    let found = Finding::new(Rule::RequestsRefused, Severity::Warning, service, Subject::Service, why);
    Some(account.explain(Finding { since: Some(since), ..found }))
}

fn describe_requests(failed: &FailedAttempts) -> Option<String> {
    let latest = failed.latest.as_ref().filter(|_| failed.requests > 0)?;
    let status = latest.status.and_then(|code| StatusCode::from_u16(code).ok());
    let status = status.map(|status| format!(" with {status}")).unwrap_or_default();
    Some(format!("{} failed{status} {}", latest.name, count(failed.requests, "time")))
}

fn describe(failed: &FailedAttempts, unanswered: u64, is_refusing: bool) -> String {
    let status = failed.latest.as_ref().and_then(|latest| StatusCode::from_u16(latest.status?).ok());
    if let Some(status) = status.filter(|_| is_refusing) {
        return format!("refuses its clients with {status}, {}", count(failed.refusals, "request"));
    }

    let calls = failed.calls + failed.rejections;
    let parts = [
        describe_requests(failed),
        (calls > 0).then(|| format!("{} failed", count(calls, "call"))),
        (unanswered > 0).then(|| format!("{} unanswered", count(unanswered, "call"))),
    ];
    format!("serves no client, {}", Vec::from_iter(parts.into_iter().flatten()).join(", "))
}

/// The words of the failures, or else the server's own errors during them.
fn account(
    facts: &Facts<'_>,
    service: &Service,
    history: &ServiceHistory,
    failed: &FailedAttempts,
    since: Nanos,
) -> Account {
    let of_tools = history.tools.values().flat_map(|tool| ToolCounts::causes_of(tool.after(since - 1)));
    let mut texts = Vec::from_iter(of_tools.map(|(_, cause)| (cause.latest.1.as_str(), cause.count)));
    let rejections = history.tools.values().filter_map(|tool| tool.last_rejection.as_ref());
    texts.extend(rejections.filter(|(time, _)| *time >= since).map(|(_, text)| (text.as_str(), 1)));
    texts.extend(failed.latest.iter().filter(|one| !one.text.is_empty()).map(|one| (one.text.as_str(), 1)));

    if texts.iter().all(|(text, _)| is_class(text)) {
        let deployments = facts.state.activity.deployments.values().filter(|own| own.service == *service);
        let lines = deployments.flat_map(|own| &own.log.error_lines);
        texts.extend(
            lines.filter(|line| line.has_level && line.time >= since).map(|line| (line.text.as_str(), 1)),
        );
    }
    if texts.is_empty() && failed.calls + failed.requests + failed.rejections == 0 {
        return Account::default();
    }
    let names = history.tools.keys().chain(failed.latest.iter().map(|latest| &latest.name));
    Account::of_failures(facts, service, names.map(String::as_str), since, texts)
}
