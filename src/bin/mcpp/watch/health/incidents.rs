//! Joins the failures of one server that have one cause into an *incident*, across its tools.
//!
//! Each tool keeps its finding, so that alerts keep their label `tool`. The findings of an incident share its id and its words,
//! and every view shows one of them.

use std::collections::{BTreeMap, BTreeSet};

use super::finding::Incident;
use super::outages::{has_worked, main_cause};
use super::phrases::{past_time, tool_name};
use super::thresholds::CORRECTION_TIME;
use super::{Facts, Finding, own_lines};
use mcpp::base::event::Nanos;
use mcpp::base::wording::{count, truncate};
use mcpp::mcp::calls::call_details::{MAX_USERS, Users};
use mcpp::mcp::calls::causes::without_lead_in;
use mcpp::mcp::calls::counts::{Service, ToolCounts};
use mcpp::mcp::calls::history::{Outage, ServiceHistory, ToolHistory};

/// The characters of the cause in an incident's one line.
const MAX_WORDS: usize = 100;
/// The tools that an incident names.
const NAMED_TOOLS: usize = 10;

fn incident_of(service: &Service, (cause, start): &(String, Nanos)) -> Incident {
    let identity = format!("{}\0{}\0{cause}\0{start}", service.id, service.team);
    Incident { id: format!("{:016x}", xxhash_rust::xxh3::xxh3_64(identity.as_bytes())), tools: String::new() }
}

fn outage_of<'a>(history: &'a ServiceHistory, finding: &Finding) -> Option<&'a Outage> {
    let tool = history.tools.get(finding.tool()?).filter(|tool| tool.has_outage_since(finding.since))?;
    tool.outage.as_ref()
}

/// Gives the findings about tools' outages their incidents.
pub(super) fn assign(facts: &Facts<'_>, findings: &mut [Finding]) {
    let mut members = BTreeMap::<_, Vec<_>>::new();
    for (at, finding) in findings.iter().enumerate() {
        let Some((service, history)) = facts.state.history.services.get_key_value(&finding.service) else {
            continue;
        };
        if let Some(outage) = outage_of(history, finding)
            && let Some(key) = &outage.incident
        {
            members.entry((service, key)).or_default().push((at, outage));
        }
    }

    for ((service, key), members) in members {
        let since = members.iter().map(|(_, outage)| outage.start_of_cause().0).min().unwrap_or_default();
        let reported = BTreeSet::from_iter(members.iter().filter_map(|(at, _)| findings[*at].tool()));
        let shared = describe(facts, service, key, since, &reported);
        for (at, _) in members {
            let finding = &mut findings[at];
            finding.incident = Some(incident_of(service, key));
            if let Some(shared) = &shared {
                shared.apply(finding);
            }
        }
    }
}

/// Gives a finding about all calls of a server the incident of their cause, unless that began while calls were still served.
pub(super) fn join(history: &ServiceHistory, finding: &mut Finding, reported: &[Finding]) {
    let since = finding.since.unwrap_or_default();
    let Some(cause) = main_cause(history.tools.values().flat_map(|tool| tool.after(since - 1))) else {
        return;
    };
    let known = history.tools.values().filter_map(|tool| tool.outage.as_ref()?.incident.as_ref());
    let known =
        known.filter(|(other, start)| *other == cause && *start >= since - CORRECTION_TIME).min().cloned();
    let incident = incident_of(&finding.service, &known.unwrap_or((cause, since)));

    let is_shared = |own: &Incident| own.id == incident.id && !own.tools.is_empty();
    match reported.iter().find(|other| other.incident.as_ref().is_some_and(is_shared)) {
        Some(other) => Description::of(other).apply(finding),
        None => finding.incident = Some(incident),
    }
}

/// The words about an incident of several tools.
struct Description {
    why: String,
    cause: String,
    evidence: String,
    incident: Option<Incident>,
}

impl Description {
    fn of(finding: &Finding) -> Description {
        let Finding { why, cause, evidence, incident, .. } = finding.clone();
        Description { why, cause, evidence, incident }
    }

    fn apply(&self, finding: &mut Finding) {
        finding.why.clone_from(&self.why);
        finding.cause.clone_from(&self.cause);
        finding.evidence.clone_from(&self.evidence);
        finding.incident.clone_from(&self.incident);
    }
}

/// Describes an incident, unless it has only one tool. The tools with too few failures to be `reported` count too.
fn describe(
    facts: &Facts<'_>,
    service: &Service,
    key: &(String, Nanos),
    since: Nanos,
    reported: &BTreeSet<&str>,
) -> Option<Description> {
    let (cause, limits) = (key.0.as_str(), facts.settings.tool_limits(service, None));
    let (mut tools, mut calls, mut users, mut said) = (Vec::new(), 0, Users::default(), None);
    for (name, tool) in &facts.state.history.services.get(service)?.tools {
        if let Some(outage) = tool.outage.as_ref().filter(|_| reported.contains(name.as_str())) {
            calls += (tool.total() - outage.start_of_cause().1).failures.unsigned_abs();
            users.add(&outage.users);
        } else if tool.last_failure > tool.last_success
            && tool.after(since - 1).any(|own| own.has_cause(cause))
            && !has_worked(tool, since..facts.now, limits)
            && tool.streak.is_none_or(|(start, _)| start >= since - CORRECTION_TIME)
        {
            for counts in tool.after(since - 1).filter(|counts| counts.has_cause(cause)) {
                calls += counts.failures_of(cause);
                users.add(&counts.details.users);
            }
        } else {
            continue;
        }
        tools.push(name.as_str());
        let causes = ToolCounts::causes_of(tool.after(since - 1)).filter(|(key, _)| *key == cause);
        said = said.max(causes.map(|(_, found)| &found.latest).max());
    }
    if tools.len() < 2 {
        return None;
    }

    let said = Vec::from_iter(said.map(|(_, text)| (text.as_str(), 1)));
    let account = own_lines::Account::of_failures(facts, service, tools.iter().copied(), since, said);
    let (words, rest) = account.text.split_once('\n').unwrap_or((&account.text, ""));
    let (words, rest) = if account.has_words { (words, rest) } else { ("", &*account.text) };

    let mut why = format!("{} tools fail since {}", tools.len(), past_time(since, facts.now));
    if !words.is_empty() {
        why += &format!(": {}", truncate(without_lead_in(words), MAX_WORDS));
    }
    why += &format!(", {}", count(calls, "call"));
    match users.len() {
        0 => {}
        MAX_USERS.. => why += &format!(" of at least {MAX_USERS} users"),
        users => why += &format!(" of {}", count(users as u64, "user")),
    }

    let mut names = Vec::from_iter(tools.iter().take(NAMED_TOOLS).map(|name| tool_name(name).to_owned()));
    names.extend((tools.len() > NAMED_TOOLS).then(|| format!("and {} more", tools.len() - NAMED_TOOLS)));
    let tools = names.join(", ");
    let cut_words = if words.chars().count() > MAX_WORDS { words } else { "" };
    let lines = [cut_words, rest, &format!("Tools: {tools}")].map(str::to_owned);
    Some(Description {
        why,
        cause: Vec::from_iter(lines.into_iter().filter(|line| !line.is_empty())).join("\n"),
        evidence: account.evidence,
        incident: Some(Incident { tools, ..incident_of(service, key) }),
    })
}

/// The tools of the incident that an outage belongs to, each with its outage, ended or not.
pub fn tools_with<'a>(history: &'a ServiceHistory, own: &Outage) -> Vec<(&'a ToolHistory, &'a Outage)> {
    let all = history.tools.values().filter_map(|tool| Some((tool, tool.outage.as_ref()?)));
    all.filter(|(_, other)| {
        std::ptr::eq(*other, own) || own.incident.is_some() && other.incident == own.incident
    })
    .collect()
}

/// Keeps the first finding of each incident.
pub fn fold(findings: &mut Vec<Finding>) {
    let mut seen = BTreeSet::new();
    findings.retain(|finding| finding.incident.as_ref().is_none_or(|own| seen.insert(own.id.clone())));
}
