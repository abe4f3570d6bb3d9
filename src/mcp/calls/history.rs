//! Recent windows and the last week of each [`Service`], for the rules about tools.
//!
//! The key is the template, so the history survives a redeployment.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use super::call_details::Users;
use super::conversation::Conversation;
use super::conversation::attempts::{AttemptHistory, FailedAttempts, FailedRequest, Step};
use super::conversation::client_kinds::KindHistory;
use super::conversation::starts::Starts;
use super::counts::{
    Durations, Emitter, MAX_TOOLS, MAX_TRACKED, Merge as _, OTHER, Pairs, Service, ToolCounts, Traffic,
};
use super::periods::{COARSE_STEP, WEEK, expire, rewind, window_end};
use super::tool_lists::{KnownLists, MAX_LISTED_TOOLS, ToolChange};
use crate::base::event::{DAY, ErrorClass, HOUR, MINUTE, Nanos};

/// Durations that stand in for the usual ones until there is a previous day.
const EARLIEST_DURATIONS: u64 = 100;

/// The most probes in one window: that of a monitor and that of a dashboard.
const PROBES_PER_WINDOW: i64 = 2;

/// How long a change of the offered tools is a finding.
const CHANGE_RETENTION: Nanos = HOUR;

/// The history of all services.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    /// By service.
    #[serde(with = "Pairs")]
    pub services: BTreeMap<Service, ServiceHistory>,
    tool_count: usize,
    #[serde(skip)]
    windows_weight: usize,
}

/// The history of one service. Times are 0 if the event has never happened.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ServiceHistory {
    /// By tool.
    pub tools: BTreeMap<String, ToolHistory>,
    /// Calls of the last two days, per [`COARSE_STEP`].
    pub calls: BTreeMap<Nanos, u64>,
    /// The end of the latest window with a call.
    pub last_call: Nanos,
    /// The end of the latest window with a success.
    #[serde(default)]
    pub last_success: Nanos,
    /// Whether its clients are served.
    #[serde(default)]
    pub attempts: AttemptHistory,
    /// The same for each kind of client.
    #[serde(default)]
    pub client_kinds: KindHistory,
    /// The refused requests in the state of version 0.4.0, by the end of their window. They move to `attempts`.
    #[serde(default, skip_serializing)]
    refusals: BTreeMap<Nanos, SavedRefusals>,
    /// Its recent failed starts.
    #[serde(default)]
    pub starts: Starts,
    /// The recent changes of its tools, oldest first.
    #[serde(default)]
    pub tool_changes: Vec<(Nanos, ToolChange)>,
    #[serde(default)]
    tool_lists: KnownLists,
    last_duration: Nanos,
    last_seen: Nanos,
    /// Its newest container.
    pub release: Option<Release>,
}

#[derive(Debug, Deserialize)]
struct SavedRefusals {
    count: u64,
    status: u16,
}

/// The history of one tool.
#[derive(Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct ToolHistory {
    /// Recent counts by the end of their window.
    pub windows: BTreeMap<Nanos, ToolCounts>,
    /// Durations by the end of their UTC day.
    pub days: BTreeMap<Nanos, Durations>,
    /// The durations of the first windows that expired.
    pub earliest: Durations,
    total_accepted: i64,
    total_failures: i64,
    total_early: i64,
    total_about_input: i64,
    /// The calls of the outages that are no part of its usual past.
    pub unusual: Tally,
    /// In the state of 0.6.0, the latest results if they were error texts. Its windows have them as successes.
    #[serde(default, rename = "marked_in_a_row", skip_serializing)]
    uncounted_error_texts: Option<ErrorStreak>,
    /// The end of the latest window with a failure.
    pub last_failure: Nanos,
    /// The end of the latest window with a success.
    pub last_success: Nanos,
    /// The latest outage.
    pub outage: Option<Outage>,
    /// The first failure since the latest success, and the totals before it.
    pub streak: Option<(Nanos, Tally)>,
    /// The windows up to this time have not changed since they were applied to `outage`.
    pub tracked_until: Nanos,
    /// The errors since the latest success.
    pub errors_in_a_row: Option<ErrorStreak>,
    /// The time and text of the latest rejection that has a text.
    pub last_rejection: Option<(Nanos, String)>,
    /// The longest success of the last week, and the end of its window.
    pub longest_success: (Nanos, Nanos),
    /// The end of the latest window with a success that has a duration. At the end of a log, an open call counts without one.
    #[serde(default)]
    pub last_answer: Nanos,
    /// The lasting slowdown. Its durations stay out of `days` and `earliest`.
    pub slow_period: Option<SlowPeriod>,
}

/// The windows of a tool that have errors of any class, and no success.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct ErrorStreak {
    /// The end of the first.
    pub since: Nanos,
    /// The end of the latest.
    pub until: Nanos,
    /// The errors that are not the caller's mistake.
    pub failures: u64,
    /// The other errors.
    pub rejected: u64,
    /// The class of the latest of those.
    pub rejected_as: Option<ErrorClass>,
}

/// A period in which a tool is slower than usual.
#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub struct SlowPeriod {
    /// Its start.
    pub since: Nanos,
    /// The 95th percentile before it, in seconds.
    pub usual: f64,
}

/// Calls and failures without the caller's mistakes. Differences of running totals give those of a period.
#[derive(Clone, Copy, Debug, Default, Serialize, Deserialize)]
pub struct Tally {
    /// The logged calls, less the rejected ones.
    pub accepted: i64,
    /// The failures.
    pub failures: i64,
    /// The failures that the caller has caused by leaving.
    #[serde(default)]
    pub early: i64,
    /// The failures that are about the caller's input.
    #[serde(default)]
    pub about_input: i64,
}

impl Tally {
    /// The calls that were not cancelled early.
    pub fn awaited(self) -> Tally {
        Tally { accepted: self.accepted - self.early, failures: self.failures - self.early, early: 0, ..self }
    }

    /// The same calls with only the failures that are not about the caller's input.
    pub fn unexcused(self) -> Tally {
        Tally { failures: self.awaited().failures - self.about_input, about_input: 0, ..self.awaited() }
    }

    /// The number of calls, which is that of the failures if the log shows nothing else.
    pub fn calls(self) -> i64 {
        self.accepted.max(self.failures)
    }

    /// The share of calls that failed, from 0 to 1.
    pub fn share(self) -> f64 {
        self.failures as f64 / self.calls().max(1) as f64
    }
}

impl From<&ToolCounts> for Tally {
    fn from(counts: &ToolCounts) -> Tally {
        Tally {
            accepted: counts.accepted(),
            failures: counts.failures.cast_signed(),
            early: counts.details.early.cast_signed(),
            about_input: counts.details.about_input.cast_signed(),
        }
    }
}

impl std::ops::Add for Tally {
    type Output = Tally;

    fn add(self, other: Tally) -> Tally {
        Tally {
            accepted: self.accepted + other.accepted,
            failures: self.failures + other.failures,
            early: self.early + other.early,
            about_input: self.about_input + other.about_input,
        }
    }
}

impl std::ops::Sub for Tally {
    type Output = Tally;

    fn sub(self, other: Tally) -> Tally {
        Tally {
            accepted: self.accepted - other.accepted,
            failures: self.failures - other.failures,
            early: self.early - other.early,
            about_input: self.about_input - other.about_input,
        }
    }
}

/// A period in which a tool keeps failing.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Outage {
    /// The time of its first failure.
    pub since: Nanos,
    /// The end of its latest window with a failure.
    pub last_failure: Nanos,
    /// The tool's totals before it.
    pub start: Tally,
    /// The end of the window after which few calls have failed.
    pub calm_since: Nanos,
    /// The tool's totals at that time.
    pub calm: Tally,
    /// Whether the calls since then have shown that the tool works.
    pub is_over: bool,
    /// The keys of its causes.
    pub causes: BTreeSet<String>,
    /// The key of the cause of most of its recent failures. It is empty if they have no text, and `None` if they differ.
    #[serde(default)]
    pub main_cause: Option<String>,
    /// The cause and the start of its incident, which other tools may share.
    #[serde(default)]
    pub incident: Option<(String, Nanos)>,
    /// The users whose calls have failed.
    #[serde(default)]
    pub users: Users,
    /// When a new cause last displaced the others.
    pub new_cause_since: Option<Nanos>,
    /// The tool's totals at that time.
    #[serde(default)]
    pub new_cause_start: Option<Tally>,
    /// The share of failures in the milder outage that it has replaced.
    pub milder_share: Option<f64>,
    /// Whether it follows an outage that had only paused, with the calls or by chance.
    pub is_relapse: bool,
    /// The share of failures before it, at least the tolerated one, if the tool kept failing after its last outage expired.
    pub steady_share: Option<f64>,
    /// Whether it pages.
    #[serde(default)]
    pub urgency: Urgency,
    /// The time and the tool's totals at the end of the past that it is compared with; `None` for those of its start.
    pub end_of_past: Option<(Nanos, Tally)>,
}

/// Whether an outage pages.
#[derive(Clone, Copy, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Urgency {
    /// Nothing explains its failures.
    #[default]
    Unexplained,
    /// The tool's past, its callers' input or early cancellations explain them.
    Explained,
    /// The tool fails more often than that explains.
    Worse {
        /// The share of failures that was explained.
        usual: f64,
    },
    /// It was worse, and is as usual again.
    Eased,
}

impl Urgency {
    /// Whether the outage is more than a warning.
    pub fn pages(self) -> bool {
        matches!(self, Urgency::Unexplained | Urgency::Worse { .. })
    }
}

impl Outage {
    /// When its present cause began, and the tool's totals at that time.
    pub fn start_of_cause(&self) -> (Nanos, Tally) {
        self.new_cause_since.zip(self.new_cause_start).unwrap_or((self.since, self.start))
    }
}

/// The newest container of a service.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Release {
    /// Its name.
    pub deployment: String,
    /// Its creation time.
    pub created: Nanos,
    /// Its image.
    pub image: String,
    /// The image of the container before; `None` if this is the first that mcpp has seen.
    pub previous_image: Option<String>,
    /// Whether probes, which a server may log, reach it.
    pub is_probed: bool,
    /// Whether its access log shows a probe like a call: as one successful request.
    #[serde(default)]
    pub has_probe_requests: bool,
    /// Whether calls and durations were logged before it, and not by it.
    pub missing: [bool; 2],
    /// Its traffic after its first minute.
    pub traffic: Traffic,
    /// The calls that its log has shown in any way.
    pub tool_events: u64,
}

impl Release {
    /// A lower estimate of the requests that the container has served.
    pub fn requests(&self) -> u64 {
        let records = if self.is_probed { 0 } else { self.traffic.records };
        self.tool_events.max(records).max(self.traffic.requests.try_into().unwrap_or(0))
    }
}

impl History {
    fn service(&mut self, service: Service, time: Nanos) -> Option<&mut ServiceHistory> {
        if self.services.len() >= MAX_TRACKED && !self.services.contains_key(&service) {
            return None;
        }
        let history = self.services.entry(service).or_default();
        history.last_seen = history.last_seen.max(time);
        Some(history)
    }

    /// Adds a window of one tool. Returns `false` if a limit omits it, or counts it under [`OTHER`].
    pub fn add_tool(&mut self, end: Nanos, emitter: Emitter, tool: String, counts: ToolCounts) -> bool {
        let (tool_count, mut weight) = (self.tool_count, self.windows_weight);
        let Some(service) = self.service(emitter.service, end) else { return false };
        service.add_signals(end, &emitter.deployment.name, &counts);
        let known = service.tools.get(&tool);
        service.attempts.add_calls(end, &counts, known.is_some_and(|known| known.last_success > 0));
        let is_new = known.is_none();
        // Callers can invent any number of tool names.
        if is_new && (counts.failures == 0 && counts.rejected >= counts.calls.max(1) || !counts.has_events())
        {
            return true;
        }
        let before = service.tools.len();
        let is_admitted = !is_new || counts.is_admitted(before, tool_count);
        let tool = if is_admitted { tool } else { OTHER.to_owned() };
        let history = service.tools.entry(tool).or_default();
        history.add(end, counts, &mut weight);
        (self.tool_count, self.windows_weight) = (tool_count + service.tools.len() - before, weight);
        is_admitted
    }

    /// Adds a window of a deployment's traffic.
    pub fn add_traffic(&mut self, end: Nanos, emitter: &Emitter, traffic: Traffic) {
        let service = self.services.get_mut(&emitter.service);
        // The first minute has the lines of the start.
        if let Some(release) =
            service.and_then(|service| service.release_at(end - MINUTE, &emitter.deployment.name))
        {
            let probes =
                if release.has_probe_requests { traffic.requests.clamp(0, PROBES_PER_WINDOW) } else { 0 };
            release.traffic.merge(Traffic {
                records: traffic.records,
                requests: traffic.requests - probes,
                ..Traffic::default()
            });
        }
    }

    /// Adds a window of a relay's lines.
    pub fn add_conversation(&mut self, end: Nanos, service: Service, conversation: Conversation) {
        let Some(service) = self.service(service, end) else { return };
        service.starts.merge(conversation.starts);
        service.attempts.add(end, conversation.attempts);
        service.client_kinds.add(end, conversation.client_kinds);
        service.tool_changes.extend(conversation.listings.changes(&mut service.tool_lists));
        service.tool_changes.drain(..service.tool_changes.len().saturating_sub(MAX_LISTED_TOOLS));
    }

    /// Records the newest container of a service.
    pub fn observe_release(&mut self, service: Service, mut release: Release, now: Nanos) {
        let Some(service) = self.service(service, now) else { return };
        match &mut service.release {
            Some(known) if known.created == release.created => {
                known.is_probed |= release.is_probed;
                known.has_probe_requests |= release.has_probe_requests;
                known.deployment = release.deployment;
                return;
            }
            Some(known) if known.created < release.created => {
                release.previous_image = Some(known.image.clone());
                release.missing = [service.last_call, service.last_duration].map(|last| now - last < WEEK);
            }
            _ => {}
        }
        service.release = Some(release);
    }

    /// Drops windows older than `window`, and history older than a week. At a limit, rarely called tools and services
    /// without a container make room sooner.
    pub fn expire(&mut self, now: Nanos, window: Nanos) {
        let is_full = self.tool_count.max(self.services.len()) >= MAX_TRACKED;
        self.services.retain(|_, service| {
            let needs_room = is_full || service.tools.len() >= MAX_TOOLS;
            expire(&mut service.calls, now - 2 * DAY);
            service.adopt_refusals();
            service.attempts.expire(now, window);
            service.client_kinds.expire(now, window);
            service.starts.problems.retain(|_, problem| now - problem.seen.latest.0 < window);
            service.tool_changes.retain(|(time, _)| now - time < CHANGE_RETENTION);
            service.tools.retain(|_, tool| {
                while let Some(old) = tool.windows.first_entry().filter(|old| *old.key() <= now - window) {
                    let durations = old.remove().durations;
                    if tool.earliest.count() < EARLIEST_DURATIONS && tool.slow_period.is_none() {
                        tool.earliest.merge(durations);
                    }
                }
                expire(&mut tool.days, now - WEEK);
                let is_rare =
                    tool.outage.is_none() && tool.total().calls() < EARLIEST_DURATIONS.cast_signed();
                let has_history = !tool.days.is_empty()
                    || tool.slow_period.is_some()
                    || now - tool.last_failure.max(tool.last_success) < window + DAY;
                !tool.windows.is_empty() || has_history && !(needs_room && is_rare)
            });
            now - service.last_seen < if is_full { window.max(HOUR) } else { WEEK }
        });
        let tools = self.services.values().flat_map(|service| service.tools.values());
        self.windows_weight = tools.flat_map(|tool| tool.windows.values()).map(ToolCounts::weight).sum();
        self.tool_count = self.services.values().map(|service| service.tools.len()).sum();
    }

    /// Follows a clock that was set back.
    pub fn rewind(&mut self, by: Nanos) {
        for service in self.services.values_mut() {
            rewind(&mut service.calls, by);
            service.attempts.rewind(by);
            service.client_kinds.rewind(by);
            service.starts = Starts::default();
            service.tool_changes.iter_mut().for_each(|(time, _)| *time -= by);
            service.last_call -= by;
            service.last_success -= by;
            for tool in service.tools.values_mut() {
                rewind(&mut tool.windows, by);
                tool.last_failure -= by;
                tool.last_success -= by;
                tool.last_answer -= by;
                tool.tracked_until -= by;
                (tool.streak, tool.errors_in_a_row, tool.last_rejection) = (None, None, None);
                tool.slow_period.iter_mut().for_each(|period| period.since -= by);
                if let Some(Outage { since, last_failure, calm_since, new_cause_since, .. }) =
                    &mut tool.outage
                {
                    [since, last_failure, calm_since]
                        .into_iter()
                        .chain(new_cause_since)
                        .for_each(|time| *time -= by);
                }
            }
        }
    }
}

impl ServiceHistory {
    fn adopt_refusals(&mut self) {
        for (end, SavedRefusals { count, status }) in
            std::mem::take(&mut self.refusals).split_off(&(self.last_success + 1))
        {
            let latest = FailedRequest {
                time: end,
                name: "a request".to_owned(),
                status: Some(status),
                text: String::new(),
            };
            let failed = FailedAttempts {
                first: Some(end),
                requests: count,
                refusals: count,
                latest: Some(latest),
                ..Default::default()
            };
            self.attempts.add_failures(end, Step::Work, failed);
        }
    }

    fn release_at(&mut self, time: Nanos, deployment: &str) -> Option<&mut Release> {
        self.release.as_mut().filter(|release| release.deployment == deployment && time > release.created)
    }

    fn add_signals(&mut self, end: Nanos, deployment: &str, counts: &ToolCounts) {
        let measured = counts.durations.count();
        if counts.calls > 0 {
            *self.calls.entry(window_end(end, COARSE_STEP)).or_default() += counts.calls;
            self.last_call = self.last_call.max(end);
        }
        if counts.has_success() {
            self.last_success = self.last_success.max(end);
        }
        if measured > 0 {
            self.last_duration = self.last_duration.max(end);
        }
        // An earlier window may include the last calls of a predecessor with the same name.
        if let Some(release) = self.release_at(end - MINUTE, deployment) {
            release.missing[0] &= counts.calls == 0;
            release.missing[1] &= measured == 0;
            release.tool_events += counts.calls.max(measured).max(counts.errors());
        }
    }
}

impl ToolHistory {
    fn add(&mut self, end: Nanos, mut counts: ToolCounts, windows_weight: &mut usize) {
        Tally {
            accepted: self.total_accepted,
            failures: self.total_failures,
            early: self.total_early,
            about_input: self.total_about_input,
        } = self.total() + Tally::from(&counts);
        self.tracked_until = self.tracked_until.min(end - 1);
        // A late window belongs to the totals that were taken after its end.
        let marks = self
            .outage
            .iter_mut()
            .flat_map(|one| [(one.since - 1, &mut one.start), (one.calm_since, &mut one.calm)]);
        for (time, totals) in marks.chain(self.streak.iter_mut().map(|(since, totals)| (*since - 1, totals)))
        {
            if end <= time {
                *totals = *totals + Tally::from(&counts);
            }
        }
        if counts.failures > 0 {
            self.last_failure = self.last_failure.max(end);
        }
        self.follow_errors(end, &counts);
        self.last_rejection =
            self.last_rejection.take().max(counts.last_rejection.take().map(|latest| *latest));
        if counts.durations.count() > 0 && self.slow_period.is_none() {
            self.days.entry(window_end(end, DAY)).or_default().merge(counts.durations.clone());
        }
        counts.add_to(&mut self.windows, end, windows_weight);
    }

    /// Applies a window to the latest success and the errors since.
    fn follow_errors(&mut self, end: Nanos, counts: &ToolCounts) {
        let longest = counts.durations.max().unwrap_or(0);
        if counts.has_success() {
            self.last_success = self.last_success.max(end);
            if counts.durations.count() > counts.errors() {
                self.last_answer = self.last_answer.max(end);
            }
            self.errors_in_a_row.take_if(|streak| streak.since <= end);
            if counts.failures == 0
                && (longest >= self.longest_success.0 || end - self.longest_success.1 > WEEK)
            {
                self.longest_success = (longest, end);
            }
        } else if counts.errors() > 0 && end > self.last_success {
            let streak =
                self.errors_in_a_row.get_or_insert(ErrorStreak { since: end, ..ErrorStreak::default() });
            streak.until = streak.until.max(end);
            streak.failures += counts.failures;
            streak.rejected += counts.rejected;
            streak.rejected_as = counts.rejected_as.or(streak.rejected_as);
        }
    }

    /// Migrates a state that has error texts as successes.
    pub fn count_stored_error_texts(&mut self) {
        let Some(ErrorStreak { since, until, failures: mut left, .. }) = self.uncounted_error_texts.take()
        else {
            return;
        };
        for (end, counts) in self.windows.range_mut(since..).take_while(|(end, _)| **end <= until) {
            let count = left.min(counts.ended().saturating_sub(counts.errors()));
            left -= count;
            counts.failures += count;
            counts.details.error_texts += count;
            counts.first_failure = counts.first_failure.or((count > 0).then_some(*end));
            self.total_failures += count.cast_signed();
        }
        self.last_failure = self.last_failure.max(until);
    }

    /// Whether its latest outage began at this time.
    pub fn has_outage_since(&self, time: Option<Nanos>) -> bool {
        self.outage.as_ref().is_some_and(|outage| Some(outage.since) == time)
    }

    /// The running totals.
    pub fn total(&self) -> Tally {
        Tally {
            accepted: self.total_accepted,
            failures: self.total_failures,
            early: self.total_early,
            about_input: self.total_about_input,
        }
    }

    /// The windows that end after `time`, oldest first.
    pub fn after(&self, time: Nanos) -> impl Iterator<Item = &ToolCounts> + Clone {
        self.windows.range(time + 1..).map(|(_, counts)| counts)
    }
}
