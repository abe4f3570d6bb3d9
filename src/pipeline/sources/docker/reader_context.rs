//! State shared by a source's API readers: the client, the sender and concurrency limits.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit, watch};

use crate::base::event::{Nanos, Origin};
use crate::base::telemetry::coverage::{Hole, HoleCause};
use crate::base::telemetry::follow_status::FollowStatus;
use crate::base::telemetry::read_counters::GapCause;
use crate::containers::Client;
use crate::pipeline::sources::shared::lifecycle::{LifecycleSender, report_gap};
use crate::pipeline::sources::shared::{Shutdown, SourceSender};

/// Containers read concurrently in `once` mode; each uses a connection to the container engine.
pub(super) const MAX_CONCURRENT_READS: usize = 512;

/// Containers that may have standby responses at the same time; each uses memory in the container engine.
pub(super) const MAX_STANDBY_CONTAINERS: usize = 32;

/// If no reader makes progress for this long, a waiting one proceeds without a permit: the sink may be waiting for its
/// partition.
const PERMIT_TIMEOUT: Duration = Duration::from_secs(10);

/// State shared by a source's API readers.
pub(super) struct ReaderContext {
    pub(super) sender: Arc<SourceSender>,
    pub(super) client: Mutex<Client>,
    pub(super) shutdown: Shutdown,
    pub(super) once: bool,
    pub(super) live: bool,
    pub(super) max_line_bytes: usize,
    pub(super) since: Option<Nanos>,
    pub(super) lifecycle: Option<LifecycleSender>,
    pub(super) read_permits: Semaphore,
    /// Limits the number of containers with standby responses.
    pub(super) standby_permits: Arc<Semaphore>,
    /// Batches sent so far, across all containers.
    pub(super) delivered: AtomicU64,
    /// The error of each container whose latest request for its log has failed, by id.
    pub(super) refusals: watch::Sender<BTreeMap<String, String>>,
}

impl ReaderContext {
    /// Waits for a read permit in `once` mode.
    pub(super) async fn acquire_read_permit(&self) -> Option<SemaphorePermit<'_>> {
        if !self.once {
            return None;
        }
        loop {
            let before = self.delivered.load(Ordering::Relaxed);
            match tokio::time::timeout(PERMIT_TIMEOUT, self.read_permits.acquire()).await {
                Ok(permit) => return permit.ok(),
                Err(_) if self.delivered.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    /// The counters and notices of followed containers.
    pub(super) fn follow(&self) -> &FollowStatus {
        &self.sender.progress().follow
    }

    /// Reports lines of a container that are lost.
    pub(super) fn report_gap(&self, cause: GapCause, id: &str, name: &str, origin: Origin, text: String) {
        report_gap(self.sender.progress(), cause, self.lifecycle.as_ref(), id, name, Some(origin), text);
    }

    /// Reports a container whose logging driver keeps no readable log.
    pub(super) fn report_no_log(&self, name: &str) {
        let progress = self.sender.progress();
        progress.read.without_log.add(1);
        progress.coverage.add(Hole::anywhere(name, HoleCause::NoLog));
    }

    /// Whether the source must say what its logs cover. A follower sees each gap when it opens.
    pub(super) fn reports_coverage(&self) -> bool {
        self.once && self.sender.progress().coverage.is_asked()
    }

    /// The most recently connected client.
    pub(super) fn client(&self) -> Client {
        self.client.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }
}
