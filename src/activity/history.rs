//! Recent windows and the last week of each [`Service`], for the default rules about tools.
//!
//! The key is the template, so the history survives a redeployment.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use super::counts::{Durations, Emitter, MAX_TRACKED, Merge as _, Pairs, Service, ToolCounts, Traffic};
use super::periods::{COARSE_STEP, WEEK, expire, rewind, window_end};
use crate::event::{DAY, MINUTE, Nanos};

/// Tools tracked per service, so that invented names in one log cannot displace the tools of others.
const MAX_TOOLS: usize = MAX_TRACKED / 2;

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct History {
    #[serde(with = "Pairs")]
    pub services: BTreeMap<Service, ServiceHistory>,
    tool_count: usize,
}

/// Times are 0 if the event has never happened.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ServiceHistory {
    pub tools: BTreeMap<String, ToolHistory>,
    /// Calls of the last two days, per [`COARSE_STEP`].
    pub calls: BTreeMap<Nanos, u64>,
    pub last_call: Nanos,
    last_duration: Nanos,
    last_seen: Nanos,
    pub release: Option<Release>,
}

#[derive(Debug, Default, Serialize, Deserialize)]
pub struct ToolHistory {
    pub windows: BTreeMap<Nanos, ToolCounts>,
    /// Durations by the end of their UTC day.
    pub days: BTreeMap<Nanos, Durations>,
    pub total_failures: u64,
    pub last_failure: Nanos,
    pub last_success: Nanos,
}

/// The newest container of a service.
#[derive(Debug, Default, Serialize, Deserialize)]
pub struct Release {
    pub deployment: String,
    pub created: Nanos,
    pub image: String,
    /// The image of the container before; `None` if this is the first that mcpp has seen.
    pub previous_image: Option<String>,
    /// Whether probes, which a server may log, reach it.
    pub is_probed: bool,
    /// Whether calls and durations were logged before it, and not by it.
    pub missing: [bool; 2],
    pub traffic: Traffic,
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

    /// Adds a window of one tool. Returns `false` if a limit prevents it.
    pub fn add_tool(&mut self, end: Nanos, emitter: Emitter, tool: String, counts: ToolCounts) -> bool {
        let is_full = self.tool_count >= MAX_TRACKED;
        let Some(service) = self.service(emitter.service, end) else { return false };
        service.add_signals(end, &emitter.deployment, &counts);
        let is_new = !service.tools.contains_key(&tool);
        // Callers can invent any number of tool names.
        if is_new && counts.failures == 0 && counts.rejected >= counts.calls.max(1) {
            return true;
        }
        if is_new && (is_full || service.tools.len() >= MAX_TOOLS) {
            return false;
        }
        service.tools.entry(tool).or_default().add(end, counts);
        self.tool_count += usize::from(is_new);
        true
    }

    pub fn add_traffic(&mut self, end: Nanos, emitter: &Emitter, traffic: Traffic) {
        let service = self.services.get_mut(&emitter.service);
        // The first minute has the lines of the start.
        if let Some(release) =
            service.and_then(|service| service.release_at(end - MINUTE, &emitter.deployment))
        {
            release.traffic.merge(traffic);
        }
    }

    /// Records the newest container of a service.
    pub fn observe_release(&mut self, service: Service, mut release: Release, now: Nanos) {
        let Some(service) = self.service(service, now) else { return };
        match &mut service.release {
            Some(known) if known.created == release.created => {
                known.is_probed |= release.is_probed;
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

    /// Drops windows older than `window`, and history older than a week.
    pub fn expire(&mut self, now: Nanos, window: Nanos) {
        self.services.retain(|_, service| {
            expire(&mut service.calls, now - 2 * DAY);
            service.tools.retain(|_, tool| {
                expire(&mut tool.windows, now - window);
                expire(&mut tool.days, now - WEEK);
                !tool.windows.is_empty() || !tool.days.is_empty() || now - tool.last_failure < window + DAY
            });
            now - service.last_seen < WEEK
        });
        self.tool_count = self.services.values().map(|service| service.tools.len()).sum();
    }

    pub fn rewind(&mut self, by: Nanos) {
        for service in self.services.values_mut() {
            rewind(&mut service.calls, by);
            service.last_call -= by;
            for tool in service.tools.values_mut() {
                rewind(&mut tool.windows, by);
                tool.last_failure -= by;
                tool.last_success -= by;
            }
        }
    }
}

impl ServiceHistory {
    fn release_at(&mut self, time: Nanos, deployment: &str) -> Option<&mut Release> {
        self.release.as_mut().filter(|release| release.deployment == deployment && time > release.created)
    }

    fn add_signals(&mut self, end: Nanos, deployment: &str, counts: &ToolCounts) {
        let measured = counts.durations.count();
        if counts.calls > 0 {
            *self.calls.entry(window_end(end, COARSE_STEP)).or_default() += counts.calls;
            self.last_call = self.last_call.max(end);
        }
        if measured > 0 {
            self.last_duration = self.last_duration.max(end);
        }
        // An earlier window may include the last calls of a predecessor with the same name.
        if let Some(release) = self.release_at(end - MINUTE, deployment) {
            release.missing[0] &= counts.calls == 0;
            release.missing[1] &= measured == 0;
            release.tool_events += counts.calls.max(measured).max(counts.failures + counts.rejected);
        }
    }
}

impl ToolHistory {
    fn add(&mut self, end: Nanos, counts: ToolCounts) {
        self.total_failures += counts.failures;
        if counts.failures > 0 {
            self.last_failure = self.last_failure.max(end);
        }
        if counts.calls > counts.failures + counts.rejected {
            self.last_success = self.last_success.max(end);
        }
        if counts.durations.count() > 0 {
            self.days.entry(window_end(end, DAY)).or_default().merge(counts.durations.clone());
        }
        self.windows.entry(end).or_default().merge(counts);
    }

    /// The windows that end after `time`, oldest first.
    pub fn after(&self, time: Nanos) -> impl Iterator<Item = &ToolCounts> + Clone {
        self.windows.range(time + 1..).map(|(_, counts)| counts)
    }
}
