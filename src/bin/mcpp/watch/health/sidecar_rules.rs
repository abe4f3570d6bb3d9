//! The rules about the containers beside a pod's server. While one of them is down, Services avoid the whole pod.
//!
//! A status has only a container's last exit, so the length of that run tells a crash loop from restarts over months.

use super::containers::{Container, describe_exit};
use super::{Finding, Rule, Severity};
use mcpp::base::event::{Nanos, SECOND, nanos};
use mcpp::base::wording::count;
use mcpp::containers::replica::RestartedSidecar;

/// A crash loop is over after a run of this length, and of twice that of the last one.
const STABLE_RUN: Nanos = 30 * SECOND;

impl Container<'_> {
    /// The crash loops and recent restarts of its pod's other containers.
    pub(super) fn sidecar_findings(&self) -> impl Iterator<Item = Finding> {
        let sidecars = self.replica().into_iter().flat_map(|replica| &replica.restarted_sidecars);
        sidecars.filter_map(|sidecar| self.sidecar_finding(sidecar))
    }

    fn sidecar_finding(&self, sidecar: &RestartedSidecar) -> Option<Finding> {
        let story = format!(
            "its container {} {}, and has had {}",
            sidecar.name,
            describe_exit(sidecar.exit_code, sidecar.is_out_of_memory),
            count(sidecar.restarts.into(), "restart"),
        );
        let found = if self.is_in_crash_loop(sidecar) {
            self.record.finding(Rule::CrashLoop, Severity::Down, format!("crash loop, {story}"))
        } else if sidecar.last_run.end >= self.restart_window_start() {
            self.record.finding(Rule::Restarted, Severity::Warning, story)
        } else {
            return None;
        };
        Some(Finding { since: Some(sidecar.last_run.end), ..found })
    }

    fn is_in_crash_loop(&self, sidecar: &RestartedSidecar) -> bool {
        let limits = self.settings.limits.crash_loop;
        let ran = sidecar.last_run.end - sidecar.last_run.start;
        let is_frequent = ran.saturating_mul(limits.restarts.into()) <= nanos(limits.within.0);
        let uptime = sidecar.running_since.map(|start| self.status.at - start);

        sidecar.restarts >= limits.restarts
            && is_frequent
            && uptime < Some(ran.saturating_mul(2).max(STABLE_RUN))
    }
}
