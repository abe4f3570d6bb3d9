//! Passes log counts from a pipeline to its monitor, exactly once.
//!
//! 1. The monitor requests counts, and names the parcel that its saved state includes.
//! 2. The pipeline drops that parcel, and seals its new counts into the next one within a checkpoint.
//! 3. Once the checkpoint is durable, the monitor receives the parcel.
//!
//! After a kill the pipeline offers its sealed parcel again, and the monitor recognises it by its id.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tokio::sync::Notify;

use mcpp::base::event::Nanos;
use mcpp::base::metrics::MetricsSnapshot;
use mcpp::mcp::calls::log_counts::LogCounts;

/// The counts between two requests.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct Parcel {
    /// Differs from the id of the previous parcel.
    pub id: i64,
    /// The counts.
    pub counts: LogCounts,
    /// The time up to which all logs had been read; `None` if unknown.
    pub read_until: Option<Nanos>,
}

/// The connection between a pipeline and its monitor.
#[derive(Debug, Default)]
pub struct Handoff {
    slots: Mutex<HandoffSlots>,
    published: Notify,
}

#[derive(Debug, Default)]
pub(super) struct HandoffSlots {
    /// An open request, with the id of the last parcel that the monitor has applied.
    pub request: Option<i64>,
    /// A parcel whose checkpoint is being written.
    pub sealed: Option<Parcel>,
    pub durable: Option<Parcel>,
    pub metrics: Vec<Arc<MetricsSnapshot>>,
}

impl Handoff {
    pub(super) fn lock(&self) -> MutexGuard<'_, HandoffSlots> {
        self.slots.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Passes the sealed parcel to the monitor. Unless its checkpoint is durable, a kill may repeat its counts.
    pub fn release_sealed(&self) {
        let mut slots = self.lock();
        if let Some(parcel) = slots.sealed.take() {
            slots.durable = Some(parcel);
            self.published.notify_one();
        }
    }

    /// Waits for the parcel after the one with the id `applied`. Cancelling the wait loses nothing.
    pub async fn next(&self, applied: i64) -> Parcel {
        loop {
            {
                let mut slots = self.lock();
                let parcel = slots.durable.take().filter(|parcel| parcel.id != applied);
                slots.request = parcel.is_none().then_some(applied);
                if let Some(parcel) = parcel {
                    return parcel;
                }
            }
            self.published.notified().await;
        }
    }

    /// The checkpointed metrics of the pipeline's branches.
    pub fn metrics(&self) -> Vec<Arc<MetricsSnapshot>> {
        self.lock().metrics.clone()
    }

    /// Returns the counts of a recording, once its pipeline has ended.
    pub fn take_recording(&self) -> LogCounts {
        self.lock().durable.take().unwrap_or_default().counts
    }
}
