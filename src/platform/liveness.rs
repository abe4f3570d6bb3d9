//! Detects a server that runs but does not answer probes.
//!
//! * An unanswered probe is repeated until the threshold is reached, so a single check decides like a periodic one.
//! * An error response, such as 401, is an answer.
//! * A failed connection counts only if the server should be reachable from this host.

use std::time::Duration;

use tokio::time::{Instant, sleep_until};

use crate::event::Nanos;

use super::deployment::Deployment;

use super::mcp::McpError;
use super::probe::{LABEL, Probe, ProbeError, Prober};

/// Minimum time between the starts of two unanswered probes.
const RETRY_INTERVAL: Duration = Duration::from_secs(1);

/// The threshold of unanswered probes.
#[derive(Clone, Copy, Debug)]
pub struct ProbeLimits {
    /// Their number in a row.
    pub count: u32,
    /// The time in which they count.
    pub window: Duration,
}

/// The recent probes of one container.
#[derive(Clone, Debug, Default)]
pub struct Liveness {
    /// The latest result; `None` if the container cannot be probed.
    pub result: Option<Result<Probe, ProbeError>>,
    /// Duration of the latest probe.
    pub took: Duration,
    /// Start of the first unanswered probe, once their number has reached the threshold.
    pub unresponsive_since: Option<Nanos>,
    /// Start times of the unanswered probes since the last answer.
    unanswered: Vec<Instant>,
    /// Whether a connection has ever succeeded.
    has_connected: bool,
}

impl Liveness {
    /// Forgets the probes, but not that the server is reachable from this host.
    pub fn for_next_run(&self) -> Liveness {
        Liveness { has_connected: self.has_connected, ..Liveness::default() }
    }

    /// Probes the deployment. `now` is the time on the container engine's clock.
    pub async fn check(&mut self, prober: &Prober, deployment: &Deployment, limits: ProbeLimits, now: Nanos) {
        self.unanswered.retain(|time| time.elapsed() <= limits.window);
        let is_published =
            deployment.label(LABEL).is_some() || deployment.ports.iter().any(|port| port.published.is_some());
        loop {
            let begun = Instant::now();
            self.result = prober.measure(deployment).await;
            self.took = begun.elapsed();
            if !self.lacks_answer(is_published) {
                self.unanswered.clear();
                self.unresponsive_since = None;
                return;
            }
            self.unanswered.push(begun);
            if self.unanswered.len() >= limits.count as usize {
                self.unresponsive_since.get_or_insert(now);
                return;
            }
            sleep_until(begun + RETRY_INTERVAL).await;
        }
    }

    /// Classifies the latest result, and records whether it had a connection.
    fn lacks_answer(&mut self, is_published: bool) -> bool {
        let Some(Err(ProbeError::AllFailed(tried))) = &self.result else {
            self.has_connected |= matches!(self.result, Some(Ok(_)));
            return false;
        };
        let errors = tried.iter().map(|address| &address.error);
        let connected: Vec<_> = errors.filter(|error| !matches!(error, McpError::Unreachable(_))).collect();
        if connected.is_empty() {
            return is_published || self.has_connected;
        }
        self.has_connected = true;
        // A 404 may come from another port, such as one for metrics.
        connected.contains(&&McpError::Timeout)
            && connected.iter().all(|error| **error == McpError::Timeout || error.is_wrong_path())
    }
}

#[cfg(test)]
mod tests {
    use super::super::probe::FailedAddress;
    use super::*;

    #[test]
    fn error_responses_and_private_ports_are_not_missing_answers() {
        let status = |code: u16| McpError::Status { status: code.try_into().unwrap(), said: String::new() };
        let refused = || McpError::Unreachable("refused".into());
        for (errors, is_published, has_connected, expected) in [
            (vec![McpError::Timeout, status(404)], false, false, true),
            (vec![McpError::Timeout, status(401)], true, true, false),
            (vec![status(404)], true, true, false),
            (vec![refused()], true, false, true),
            (vec![refused()], false, true, true),
            (vec![refused()], false, false, false),
        ] {
            let tried = errors.iter().map(|error| FailedAddress { url: String::new(), error: error.clone() });
            let result = Some(Err(ProbeError::AllFailed(tried.collect())));
            let mut liveness = Liveness { result, has_connected, ..Liveness::default() };
            assert_eq!(liveness.lacks_answer(is_published), expected, "{errors:?}");
        }
    }
}
