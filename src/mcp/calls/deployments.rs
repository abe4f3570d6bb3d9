//! The calls of each deployment: totals for PromQL, and recent windows for health and display.
//!
//! The key has the name and no container id, so the counts continue when a container is recreated.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::access_log::AccessCounts;
use super::conversation::{Conversation, RelayCounts};
use super::counts::{
    Durations, ERROR_LINE_RETENTION, Emitter, LogState, MAX_TOOLS, MAX_TRACKED, Merge as _, OTHER, Service,
    ToolCounts,
};
use super::periods::{REMOVED_RETENTION, expire, rewind};
use crate::base::event::{DAY, HOUR, MINUTE, NO_TIME, Nanos, ServerId, Signals};

/// How long idle series are kept near a limit.
const CROWDED_RETENTION: Nanos = 15 * MINUTE;

/// How long the lines of a deployment can explain its failures.
const EVIDENCE_RETENTION: Nanos = 2 * HOUR;

/// The activity of all deployments.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Deployments {
    /// By identity.
    pub deployments: BTreeMap<ServerId, DeploymentActivity>,
    series_count: usize,
    #[serde(skip)]
    windows_weight: usize,
}

/// The activity of one deployment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct DeploymentActivity {
    /// Its template and team.
    pub service: Service,
    /// Whether it stands for the one-call containers of its template.
    #[serde(default)]
    pub is_stand_in: bool,
    /// Whether its container was removed.
    #[serde(default)]
    pub is_removed: bool,
    /// The latest state of its log.
    pub log: LogState,
    /// By tool.
    pub totals: BTreeMap<String, ToolTotals>,
    /// The calls and errors of all tools, by the end of their window.
    pub recent: BTreeMap<Nanos, ToolCounts>,
    /// The requests in its access log, by the end of their window.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub access: BTreeMap<Nanos, AccessCounts>,
    /// The end of the latest window in which its relay has logged a client's failed attempt.
    #[serde(default, rename = "last_refusal")]
    pub last_failed_attempt: Nanos,
    /// The time of its latest failed start.
    #[serde(default)]
    pub last_problem: Nanos,
    /// The latest number of its proxy's open sessions, after its time; for display.
    #[serde(skip)]
    sessions: Option<(Nanos, u64)>,
    /// Its relay's counts by the end of their window, for display.
    #[serde(skip)]
    relayed: BTreeMap<Nanos, RelayCounts>,
    /// When a line or a poll last showed it.
    pub last_seen: Nanos,
}

/// All calls of one tool of a deployment.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ToolTotals {
    /// Fixed at the first call, because under other labels the total would look like a burst.
    pub template: String,
    /// The number of calls.
    pub calls: u64,
    /// The number of errors, including the caller's mistakes.
    pub errors: u64,
    /// Those that callers have caused.
    #[serde(default)]
    pub caller_errors: u64,
    /// The durations.
    pub durations: Durations,
    /// The end of the latest window with an event.
    pub last_seen: Nanos,
    /// The end of the latest window with a failure.
    #[serde(default)]
    pub last_failure: Nanos,
    /// The end of the latest window with a rejection.
    #[serde(default)]
    pub last_rejection: Nanos,
    /// The end of the latest window with a success.
    #[serde(default)]
    pub last_success: Nanos,
    /// The time of the latest error. It is the end of its window if the line's own is unknown.
    #[serde(default)]
    pub last_error_at: Option<Nanos>,
    /// The time and text of the latest failure, for display.
    #[serde(skip)]
    pub last_error: Option<(Nanos, String)>,
    /// The recent windows, for display.
    #[serde(skip)]
    windows: BTreeMap<Nanos, ToolCounts>,
}

/// How long windows are kept.
#[derive(Clone, Copy, Debug, Default)]
pub struct WindowRetention {
    /// For the requests in access logs.
    pub access: Nanos,
    /// For [`DeploymentActivity::recent`].
    pub sums: Nanos,
    /// For [`DeploymentActivity::tools_after`], whose windows are much larger.
    pub tools: Nanos,
    /// For a removed deployment, if that is longer than [`REMOVED_RETENTION`] and `sums`.
    pub removed: Nanos,
}

/// A deployment's calls in a period, as far as its log shows them.
#[derive(Clone, Debug, Default)]
pub struct RecentCalls {
    /// The sum of all tools.
    pub counts: ToolCounts,
    /// The signals that the log shows. Any other count of 0 means unknown.
    pub shows: Signals<bool>,
    /// The number of open calls, and the start of the oldest.
    pub running: Option<(u64, Nanos)>,
    /// The clients and the open sessions, if a relay shows them.
    pub relayed: RelayCounts,
}

impl RecentCalls {
    /// The number of calls, if it is known.
    pub fn calls(&self) -> Option<u64> {
        (self.shows.calls || self.counts.calls > 0).then_some(self.counts.calls)
    }

    /// The number of errors including the caller's mistakes, if it is known.
    pub fn errors(&self) -> Option<u64> {
        (self.shows.errors || self.counts.errors() > 0).then_some(self.counts.errors())
    }

    /// The number of errors without the caller's mistakes, if it is known.
    pub fn failures(&self) -> Option<u64> {
        self.errors().map(|_| self.counts.failures)
    }
}

impl Deployments {
    /// Looks up a deployment of a single backend by its name, or by `NAMESPACE/NAME`.
    pub fn by_name(&self, name: &str) -> Option<&DeploymentActivity> {
        let (namespace, name) = name.split_once('/').unwrap_or(("", name));
        let wanted =
            ServerId { name: name.to_owned(), namespace: namespace.to_owned(), ..ServerId::default() };
        let (id, own) = self.deployments.range(wanted..).next()?;
        (id.name == name && (namespace.is_empty() || id.namespace == namespace)).then_some(own)
    }

    /// Returns a deployment's entry and marks it as active at `time`; `None` at the limit.
    pub fn touch(&mut self, deployment: &ServerId, time: Nanos) -> Option<&mut DeploymentActivity> {
        if self.deployments.len() >= MAX_TRACKED && !self.deployments.contains_key(deployment) {
            return None;
        }
        let own = self.deployments.entry(deployment.clone()).or_default();
        own.last_seen = own.last_seen.max(time);
        Some(own)
    }

    /// Adds a window of one tool. `is_shown` also keeps it for display. Returns `false` if a limit omits it, or counts it
    /// under [`OTHER`].
    pub fn add(
        &mut self,
        end: Nanos,
        emitter: &Emitter,
        tool: &str,
        counts: &ToolCounts,
        is_shown: bool,
    ) -> bool {
        let (series_count, mut weight) = (self.series_count, self.windows_weight);
        let Some(own) = self.touch(&emitter.deployment, end) else { return false };
        if !counts.has_events() && !own.totals.contains_key(tool) {
            return true;
        }
        let ToolCounts { calls, failures, rejected, unknown, .. } = *counts;
        own.recent.entry(end).or_default().merge(ToolCounts {
            calls,
            failures,
            rejected,
            unknown,
            ..Default::default()
        });
        let is_admitted = own.totals.contains_key(tool) || counts.is_admitted(own.totals.len(), series_count);
        let tool = if is_admitted { tool } else { OTHER };
        let is_new = !own.totals.contains_key(tool);
        let totals = own.totals.entry(tool.to_owned()).or_default();
        if is_new {
            emitter.service.template().clone_into(&mut totals.template);
        }
        totals.calls += calls;
        totals.errors += counts.errors();
        totals.caller_errors += counts.caller_errors();
        totals.durations.merge(counts.durations.clone());
        totals.last_seen = totals.last_seen.max(end);
        totals.last_failure = totals.last_failure.max(if failures > 0 { end } else { 0 });
        totals.last_rejection = totals.last_rejection.max(if rejected > 0 { end } else { 0 });
        totals.last_success = totals.last_success.max(if counts.has_success() { end } else { 0 });
        if counts.errors() > 0 {
            let logged = counts.all_causes().map(|(_, cause)| cause.latest.0).max().filter(|_| rejected == 0);
            totals.last_error_at = totals.last_error_at.max(Some(logged.unwrap_or(end)));
        }
        if is_shown {
            let latest = counts.all_causes().map(|(_, cause)| &cause.latest).max();
            totals.last_error = totals.last_error.take().max(latest.cloned());
            counts.clone().without_causes().add_to(&mut totals.windows, end, &mut weight);
        }
        (self.series_count, self.windows_weight) = (series_count + usize::from(is_new), weight);
        is_admitted
    }

    /// Drops old windows, removed deployments, and idle series: after a day, or sooner near the limit. Every poll that
    /// shows a deployment marks it as active.
    pub fn expire(&mut self, now: Nanos, retention: WindowRetention) {
        let is_crowded = self.series_count.max(self.deployments.len()) > MAX_TRACKED * 3 / 4;
        let oldest = now - if is_crowded { CROWDED_RETENTION } else { DAY };
        let oldest_removed = now - REMOVED_RETENTION.max(retention.removed).max(retention.sums);
        self.deployments.retain(|_, own| {
            let needs_room = is_crowded || own.totals.len() >= MAX_TOOLS;
            expire(&mut own.recent, now - retention.sums);
            expire(&mut own.access, now - retention.access);
            expire(&mut own.relayed, now - retention.tools);
            own.log.evidence.expire(now - EVIDENCE_RETENTION);
            own.log.refused.expire(now - EVIDENCE_RETENTION);
            // The last line may explain an exit that no poll has shown yet.
            let lines = &mut own.log.error_lines;
            let old = lines.partition_point(|line| line.time <= now - ERROR_LINE_RETENTION);
            lines.drain(..old.min(lines.len().saturating_sub(1)));
            own.totals.retain(|_, totals| {
                expire(&mut totals.windows, now - retention.tools);
                !needs_room || totals.last_seen > now - CROWDED_RETENTION
            });
            own.last_seen > oldest && (!own.is_removed || own.last_seen > oldest_removed)
        });
        let all = self.deployments.values().flat_map(|own| own.totals.values());
        self.windows_weight = all.map(|totals| totals.windows.len()).sum();
        self.series_count = self.deployments.values().map(|own| own.totals.len()).sum();
    }

    /// Follows a clock that was set back.
    pub fn rewind(&mut self, by: Nanos) {
        for own in self.deployments.values_mut() {
            rewind(&mut own.recent, by);
            own.access.clear();
            own.log.error_lines.clear();
            own.log.evidence = Default::default();
            own.log.refused = Default::default();
            own.last_failed_attempt -= by;
            own.last_problem -= by;
            for totals in own.totals.values_mut() {
                totals.last_failure -= by;
                totals.last_rejection -= by;
                totals.last_success -= by;
                totals.last_error_at = totals.last_error_at.map(|time| time - by);
            }
        }
    }
}

impl DeploymentActivity {
    /// Adds a window of a relay's lines. `is_shown` also keeps its counts for display.
    pub fn add_conversation(&mut self, end: Nanos, conversation: &Conversation, is_shown: bool) {
        self.last_problem = self.last_problem.max(conversation.starts.last_problem());
        if conversation.attempts.has_failures() {
            self.last_failed_attempt = self.last_failed_attempt.max(end);
        }
        if is_shown {
            self.sessions = self.sessions.max(conversation.counts.sessions);
            self.relayed.entry(end).or_default().merge(conversation.counts.clone());
        }
    }

    /// Its relay's counts in the windows that end after `time`, with the latest number of sessions.
    pub fn relayed_after(&self, time: Nanos) -> RelayCounts {
        let mut all = RelayCounts { sessions: self.sessions, ..RelayCounts::default() };
        self.relayed.range(time + 1..).for_each(|(_, counts)| all.merge(counts.clone()));
        all
    }

    /// The counts of each tool in the windows that end after `time`.
    pub fn tools_after(&self, time: Nanos) -> impl Iterator<Item = (&String, ToolCounts)> {
        let tools = self.totals.iter();
        tools.map(move |(name, totals)| (name, ToolCounts::sum(totals.windows.range(time + 1..))))
    }

    /// Whether a window that ends after `time` is known to have a successful call.
    pub fn has_success_after(&self, time: Nanos) -> bool {
        self.totals.values().any(|tool| tool.last_success > time)
    }

    /// The calls in the windows that end after `time`, without their durations and causes.
    pub fn calls_after(&self, time: Nanos) -> RecentCalls {
        let open = || self.log.in_flight.iter().flat_map(BTreeMap::values);
        let oldest = open().map(|calls| calls.oldest).filter(|since| *since != NO_TIME).min();
        RecentCalls {
            counts: ToolCounts::sum(self.recent.range(time + 1..)),
            shows: self.log.coverage.unwrap_or_default(),
            running: oldest.map(|since| (open().map(|calls| calls.count).sum(), since)),
            relayed: RelayCounts::default(),
        }
    }
}
