//! State shared by a source's API readers: the client, the sender and concurrency limits.

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use tokio::sync::{Semaphore, SemaphorePermit};

use super::lifecycle::LifecycleSender;
use crate::event::Nanos;
use crate::input::{Shutdown, SourceSender};
use crate::platform::Client;

/// Containers read concurrently in `once` mode; each uses a connection to the container engine.
pub(super) const TURNS: usize = 512;

/// Containers that may have standby responses at the same time; each uses memory in the container engine.
pub(super) const KEPT: usize = 32;

/// If no reader makes progress for this long, a waiting one proceeds without a permit: the sink may be waiting for its
/// partition.
const TURN: Duration = Duration::from_secs(10);

/// State shared by a source's API readers.
pub(super) struct ReaderContext {
    pub(super) emit: Arc<SourceSender>,
    pub(super) client: Mutex<Client>,
    pub(super) shutdown: Shutdown,
    pub(super) once: bool,
    pub(super) live: bool,
    pub(super) longest: usize,
    pub(super) since: Option<Nanos>,
    pub(super) lives: Option<LifecycleSender>,
    pub(super) turns: Semaphore,
    /// Limits the number of containers with standby responses.
    pub(super) kept: Arc<Semaphore>,
    /// Batches sent so far, across all containers.
    pub(super) delivered: AtomicU64,
}

impl ReaderContext {
    /// Waits for a read permit in `once` mode.
    pub(super) async fn turn(&self) -> Option<SemaphorePermit<'_>> {
        if !self.once {
            return None;
        }
        loop {
            let before = self.delivered.load(Ordering::Relaxed);
            match tokio::time::timeout(TURN, self.turns.acquire()).await {
                Ok(turn) => return turn.ok(),
                Err(_) if self.delivered.load(Ordering::Relaxed) == before => return None,
                Err(_) => {}
            }
        }
    }

    /// The most recently connected client.
    pub(super) fn client(&self) -> Client {
        self.client.lock().unwrap_or_else(|e| e.into_inner()).clone()
    }
}
