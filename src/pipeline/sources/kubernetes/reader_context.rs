//! What the supervisor and the readers of a source share: the names and positions of runs, limits and reports.

use std::sync::atomic::{AtomicI64, AtomicU64};
use std::sync::{Arc, Mutex};

use serde::{Deserialize, Serialize};
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, Interval};

use super::cursor::Cursor;
use crate::base::event::SharedOrigin;
use crate::base::telemetry::health::SourceHealth;
use crate::base::telemetry::read_counters::GapCause;
use crate::containers::kubernetes::{Cluster, ClusterError, ContainerRun, LogQuery, Pod, ResponseBody};
use crate::pipeline::sources::shared::lifecycle::{LifecycleSender, report_gap};
use crate::pipeline::sources::shared::{RunMode, Shutdown, SourceSender};

/// Names a run. It is part of the position, so that a run that is gone after a restart can still be reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunName {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    /// The container runtime's id.
    pub id: String,
    pub number: u32,
    pub deployment: String,
}

impl RunName {
    pub(super) fn new(pod: &Pod, run: &ContainerRun) -> RunName {
        RunName {
            namespace: pod.namespace().to_owned(),
            pod: pod.name().to_owned(),
            uid: pod.uid().to_owned(),
            container: run.container.clone(),
            id: run.id.clone(),
            number: run.number,
            deployment: pod.deployment(),
        }
    }

    /// The partition's key. It ends in the deployment's id, as for a container engine.
    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.id, self.uid)
    }

    /// `NAMESPACE/POD/CONTAINER`
    pub(super) fn shown(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.pod, self.container)
    }
}

/// The saved position of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RunPosition {
    pub run: RunName,
    pub cursor: Cursor,
    /// Whether the log has been read to its end, or its loss reported.
    pub is_done: bool,
}

impl RunPosition {
    /// Decodes the saved position of the partition `key`. An undecodable one is reported, and its run is read like a
    /// new one.
    pub(super) fn decode(key: &str, saved: serde_json::Value) -> Option<RunPosition> {
        let report = |error: &serde_json::Error| {
            tracing::warn!(
                "cannot decode the saved position of {key}: {error}; lines of that container may be sent again"
            );
        };
        RunPosition::deserialize(saved).inspect_err(report).ok()
    }
}

/// Shared by the readers of a source.
pub(super) struct ReaderContext {
    pub cluster: Arc<Cluster>,
    pub sender: Arc<SourceSender>,
    pub lifecycle: Option<LifecycleSender>,
    pub health: Arc<SourceHealth>,
    pub shutdown: Shutdown,
    pub mode: RunMode,
    pub max_line_bytes: usize,
    /// One for each followed response.
    pub streams: Semaphore,
    /// One for each request that waits for its response.
    pub requests: Semaphore,
    /// Limits the rate of all polls.
    pub poll_turns: tokio::sync::Mutex<Interval>,
    /// The longest that a poll waits for its turn.
    pub poll_delay: AtomicI64,
    /// The logs that have just been left without a stream.
    pub polled: Mutex<Vec<String>>,
    /// The time from which the cache agrees with the kubelets; `None` during an outage.
    pub current_from: watch::Sender<Option<Instant>>,
    /// The readers whose requests keep failing.
    pub failing: AtomicU64,
    /// The latest missing permission that was reported.
    pub denial: Mutex<Option<ClusterError>>,
}

impl ReaderContext {
    /// Requests the log of a run's container.
    pub(super) async fn request(&self, run: &RunName, query: LogQuery) -> Result<ResponseBody, ClusterError> {
        self.cluster.log([&run.namespace, &run.pod, &run.container], query).await
    }

    /// The last line of the container's latest or previous run; `None` after a failure.
    pub(super) async fn last_line(&self, run: &RunName, is_previous: bool) -> Option<Vec<u8>> {
        let mut body =
            self.request(run, LogQuery { is_previous, tail: Some(1), ..LogQuery::default() }).await.ok()?;
        let mut line = Vec::new();
        while let Some(piece) = body.next().await.ok()?.filter(|_| line.len() < self.max_line_bytes) {
            line.extend_from_slice(&piece);
        }
        line.truncate(memchr::memchr(b'\n', &line).unwrap_or(line.len()));
        Some(line)
    }

    /// Reports lines of a pod that are lost.
    pub(super) fn report_gap(&self, cause: GapCause, run: &RunName, origin: &SharedOrigin, text: &str) {
        let name = run.shown();
        let progress = self.sender.progress();
        let text = format!("gap in the log of {name}: {text}");
        report_gap(
            progress,
            cause,
            self.lifecycle.as_ref(),
            &run.uid,
            &name,
            Some(origin.origin.clone()),
            text,
        );
    }
}
