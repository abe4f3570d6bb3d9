//! The rules about a server's probes, and the cause of a failed one.
//!
//! * Probes that have reached their threshold are an outage. Fewer are a warning, unless the log confirms them.
//! * An error in the log is a cause if it comes with the failed probes, or is new since the server last worked.

use std::collections::BTreeMap;

use super::containers::Container;
use super::phrases::{past_time, tool_name};
use super::{Finding, Rule, Severity};
use mcpp::base::event::{MINUTE, Nanos, SECOND, nanos};
use mcpp::containers::liveness::ProbeFault;
use mcpp::mcp::calls::causes::{cause_key, is_unanswered, top_causes};
use mcpp::mcp::calls::counts::ErrorLine;

/// How long before the first failed probe an error may have begun the outage.
pub const CAUSE_LEAD: Nanos = MINUTE;

/// A tool's latest success is known only by the end of its window, which is at most this long.
const COUNTING_WINDOW: Nanos = 15 * SECOND;

/// How well a pattern of error lines explains the failed probes. The greatest is the best explanation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Evidence {
    comes_with_probes: bool,
    has_level: bool,
    /// The log does not show it while the server worked.
    is_new: bool,
}

impl Container<'_> {
    /// A server may fail only the probe, which has no credentials, so a client's success makes that a warning.
    pub fn hang(&self) -> Option<Finding> {
        let first_failure = self.status.failed_probes.first().map(|period| period.start);
        let since = self.record.unresponsive_since.or(first_failure).filter(|_| self.is_running())?;
        let fault = match self.status.probe_fault {
            None | Some(ProbeFault::Doubtful) if self.record.is_broken => Some(ProbeFault::Broken),
            fault => fault,
        };
        // A server that has never passed the probe may be idle between its clients' calls.
        let idle_since = since.max(self.now - self.settings.limits.tool_window);
        let start = if fault == Some(ProbeFault::Doubtful) { idle_since } else { self.now };
        let start = start.min(self.now - MINUTE);
        let serves = self.activity.is_some_and(|own| own.has_success_after(start));

        let mut cause = self.probe_causes();
        let is_confirmed = self.record.unresponsive_since.is_some()
            || !serves && (!cause.is_empty() || self.has_waiting_clients());
        let (severity, why) = match (fault, &self.status.probe) {
            (Some(ProbeFault::Broken | ProbeFault::Doubtful | ProbeFault::Limited), Some(Err(error))) => {
                let is_down = fault != Some(ProbeFault::Limited) && !serves;
                let severity = if is_down { Severity::Down } else { Severity::Warning };
                (severity, format!("fails its probe: {}", error.worst()))
            }
            _ if self.is_in_start_period() => {
                (Severity::Warning, "has started but does not answer yet".to_owned())
            }
            (Some(ProbeFault::Broken), _) if !serves => (Severity::Down, "lists no tools".to_owned()),
            (Some(ProbeFault::Broken | ProbeFault::Doubtful), _) => {
                (Severity::Warning, "lists no tools".to_owned())
            }
            (_, Some(Err(error))) if !is_confirmed => {
                (Severity::Warning, format!("did not answer a probe: {}", error.worst()))
            }
            _ => (Severity::Hung, "runs but does not answer".to_owned()),
        };
        let severity = if is_confirmed && !self.is_in_start_period() { severity } else { Severity::Warning };

        if cause.is_empty() {
            cause = self.network_advice().or_else(|| self.first_unanswered_call()).unwrap_or_default();
        }
        Some(Finding { since: Some(since), cause, ..self.finding(Rule::NotAnswering, severity, why) })
    }

    /// The server lives, and a restart would not change its answers.
    pub(super) fn rejected_answer(&self) -> Option<Finding> {
        let rejection = self.status.probe.as_ref()?.as_ref().ok()?.rejection.as_ref()?;
        let serves = self
            .activity
            .is_some_and(|own| own.has_success_after(self.now - self.settings.limits.tool_window));
        let severity = if rejection.is_tolerated || serves { Severity::Warning } else { Severity::Failing };
        Some(self.finding(Rule::NotAnswering, severity, rejection.text.clone()))
    }

    /// Whether its relay has just logged a client's failed attempt, or has an overdue call.
    fn has_waiting_clients(&self) -> bool {
        let Some(own) = self.activity else { return false };
        let overdue = self.now - nanos(self.settings.limits.tool_failing.unanswered_for.0);
        let mut open = own.log.in_flight.iter().flat_map(BTreeMap::values).flat_map(|calls| &calls.starts);
        own.last_failed_attempt > self.now - MINUTE || open.any(|start| *start < overdue)
    }

    /// Names the tool with which a silent server has stopped answering. One that blocks the event loop logs nothing.
    fn first_unanswered_call(&self) -> Option<String> {
        let own = self.activity.filter(|_| self.status.probe_fault == Some(ProbeFault::Silent))?;
        let open = own.log.in_flight.iter().flatten();
        let open = open.flat_map(|(tool, calls)| calls.starts.iter().map(move |start| (*start, tool)));
        let abandoned = own.totals.iter().filter_map(|(tool, totals)| {
            let (time, text) = totals.last_error.as_ref()?;
            is_unanswered(text).then_some((*time, tool))
        });

        let successes = own.totals.values().map(|tool| tool.last_success - COUNTING_WINDOW);
        let last_worked = successes.chain(self.status.probe_passed_at).chain(self.details.started).max();
        let (time, tool) = open.chain(abandoned).filter(|(time, _)| Some(*time) >= last_worked).min()?;
        Some(format!(
            "The first call without an answer went to {}, at {}.",
            tool_name(tool),
            past_time(time, self.now)
        ))
    }

    /// The advice for a server that takes no connection in another container's network.
    fn network_advice(&self) -> Option<String> {
        let owner = self.status.deployment.shared_network.as_ref()?.owner.as_ref()?;
        let error = self.status.probe.as_ref()?.as_ref().err()?;
        error.has_no_connection().then(|| {
            format!(
                "It uses the network of {owner}, and loses it when that restarts; restart this server too."
            )
        })
    }

    /// The errors that explain the failed probes best, grouped.
    fn probe_causes(&self) -> String {
        let Some(first_probe) = self.status.failed_probes.first() else { return String::new() };
        let start = first_probe.start.min(self.status.unresponsive_since.unwrap_or(Nanos::MAX)) - CAUSE_LEAD;

        // An access log only repeats the probe's status.
        let lines = self.error_lines().iter().filter(|line| !line.text.contains(" HTTP/1."));
        let mut patterns: BTreeMap<String, Vec<&ErrorLine>> = BTreeMap::new();
        for line in lines {
            patterns.entry(cause_key(&line.text)).or_default().push(line);
        }

        let weighed = patterns.values().filter_map(|lines| Some((self.weigh(lines, start)?, lines)));
        let weighed = Vec::from_iter(weighed);
        let best = weighed.iter().map(|(evidence, _)| *evidence).max();
        let lines =
            weighed.iter().filter(|(evidence, _)| Some(*evidence) == best).flat_map(|(_, lines)| *lines);
        top_causes(lines.filter(|line| line.time >= start).map(|line| (line.text.as_str(), 1)))
    }

    /// Weighs the lines of one pattern for an outage that began after `start`; `None` if they explain nothing.
    fn weigh(&self, lines: &[&ErrorLine], start: Nanos) -> Option<Evidence> {
        let probes = &self.status.failed_probes;
        let accompanied = probes.iter().filter(|period| lines.iter().any(|line| period.contains(&line.time)));
        // Chance explains two of three, and the lines of the latest of many may not have been read yet.
        let needed = probes.len().min(3).max(probes.len() / 2 + 1);

        let successes =
            self.activity.iter().flat_map(|own| own.totals.values()).map(|tool| tool.last_success);
        let last_worked = successes.chain(self.status.probe_passed_at).filter(|time| *time > 0).max();
        let evidence = Evidence {
            comes_with_probes: accompanied.count() >= needed,
            has_level: lines.iter().any(|line| line.has_level),
            is_new: lines.iter().all(|line| Some(line.time) > last_worked),
        };

        // A probe without an answer lasts long enough for any line to accompany it.
        let is_answered = self.status.probe_fault != Some(ProbeFault::Silent);
        let has_begun_outage = last_worked.is_some() && lines.iter().all(|line| line.time >= start);
        let is_new_error = evidence.has_level && evidence.is_new;
        let explains = if evidence.comes_with_probes {
            is_answered || is_new_error
        } else {
            is_new_error && has_begun_outage
        };
        explains.then_some(evidence)
    }
}

#[cfg(test)]
mod tests {
    use crate::watch::health::testing::{NOW, running};
    use crate::watch::health::{EnginePoll, Facts, HealthSettings, HealthState};
    use mcpp::base::event::{DAY, Nanos, SECOND};
    use mcpp::containers::liveness::ProbeFault;
    use mcpp::containers::probe::{FailedAddress, ProbeError};
    use mcpp::containers::status_collector::DeploymentStatus;
    use mcpp::mcp::calls::counts::{ErrorLine, OpenCalls};
    use mcpp::mcp::calls::log_counts::LogCounts;
    use mcpp::mcp::client::McpError;

    /// A server whose probes have failed with `error`. They began at these ages in seconds, and took one second.
    fn probed(error: McpError, ages: &[Nanos]) -> DeploymentStatus {
        let fault = if error == McpError::Timeout { ProbeFault::Silent } else { ProbeFault::Doubtful };
        DeploymentStatus {
            probe: Some(Err(ProbeError::AllFailed(vec![FailedAddress { url: "/mcp".into(), error }]))),
            probe_fault: Some(fault),
            failed_probes: ages.iter().map(|age| NOW - age * SECOND..NOW - (age - 1) * SECOND).collect(),
            unresponsive_since: (ages.len() >= 3).then(|| NOW - ages[0] * SECOND),
            at: NOW,
            ..running("web", "github:1", NOW - DAY)
        }
    }

    /// The level and the causes, with a log such as `5 ERROR no pool, 3 plain text`, whose numbers are ages.
    fn judge(status: DeploymentStatus, log: &str) -> String {
        let lines = log.split(", ").filter_map(|line| line.split_once(' ')).map(|(age, text)| ErrorLine {
            has_level: text.starts_with("ERROR "),
            time: NOW - age.parse::<Nanos>().unwrap() * SECOND,
            text: text.trim_start_matches("ERROR ").to_owned(),
            repeats_since: None,
        });
        let mut counts = LogCounts::default();
        counts.states.entry("web".into()).or_default().error_lines = lines.collect();
        judge_counts(status, counts)
    }

    fn judge_counts(status: DeploymentStatus, counts: LogCounts) -> String {
        let engines = &[EnginePoll { statuses: vec![status], ..EnginePoll::default() }];
        let (mut state, settings) = (HealthState::default(), &HealthSettings::default());
        state.add_counts(counts, NOW);
        state.update(engines, NOW, settings);
        let (_, health) = Facts { now: NOW, settings, state: &state, engines }.health().remove(0);
        format!("{} {}", health.level().as_str(), health.causes().join("; ")).trim_end().to_owned()
    }

    #[test]
    fn one_missed_probe_is_a_warning_unless_a_new_error_confirms_it() {
        for (passed_age, log, expected) in [
            (None, "", "warning"),
            (None, "30 ERROR no telemetry", "warning"),
            (None, "2 listening on port 8000", "warning"),
            (None, "2 ERROR no pool", "critical no pool"),
            (Some(20), "30 ERROR no telemetry, 2 ERROR no telemetry", "warning"),
            (Some(20), "30 ERROR no telemetry, 10 ERROR no pool", "critical no pool"),
            (Some(300), "200 ERROR no pool", "warning"),
        ] {
            let probe_passed_at = passed_age.map(|age: Nanos| NOW - age * SECOND);
            let status = DeploymentStatus { probe_passed_at, ..probed(McpError::Timeout, &[2]) };
            assert_eq!(judge(status, log), expected, "{log}");
        }
    }

    #[test]
    fn a_silent_server_names_its_first_open_call() {
        let open = |tool: &str, age: Nanos| (tool.to_owned(), OpenCalls::new(vec![NOW - age * SECOND]));
        let mut counts = LogCounts::default();
        counts.states.entry("web".into()).or_default().in_flight = Some([open("a", 9), open("b", 20)].into());
        let said = judge_counts(probed(McpError::Timeout, &[6, 4, 2]), counts);
        assert!(said.starts_with("critical The first call without an answer went to b, at "), "{said}");
    }

    #[test]
    fn the_cause_of_an_error_response_comes_with_every_probe() {
        for (log, expected) in [
            (
                "6 ERROR no pool, 4 ERROR no pool, 4 ERROR no telemetry, 2 ERROR no pool",
                "critical no pool (×3)",
            ),
            ("6 db refuses, 4 db refuses, 3 ERROR no telemetry, 2 db refuses", "critical db refuses (×3)"),
            ("6 ERROR no telemetry, 2 ERROR no telemetry", "critical"),
            ("6 POST /mcp HTTP/1.1 500, 4 POST /mcp HTTP/1.1 500, 2 POST /mcp HTTP/1.1 500", "critical"),
        ] {
            assert_eq!(judge(probed(McpError::CutStream, &[6, 4, 2]), log), expected, "{log}");
        }
    }
}
