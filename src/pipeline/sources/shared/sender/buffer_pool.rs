//! Pooled read buffers and their share of the memory budget.

use std::sync::{Arc, Mutex};

use tokio::sync::{OwnedSemaphorePermit, watch};

use super::MAX_BATCH_BYTES;
use super::budget::{self, Expansion};
use crate::base::event::{Buffer, Lease};

/// Maximum number of buffers kept for reuse.
const MAX_FREE_BUFFERS: usize = 16;

/// Recycles read buffers, because faulting in fresh pages costs more than processing them.
#[derive(Debug, Default)]
pub(super) struct BufferPool {
    free: Mutex<Vec<Vec<u8>>>,
    /// Changes whenever a batch has returned its permits.
    pub(super) released: watch::Sender<()>,
}

/// Capacity for one batch: a buffer and its share of the budget.
pub struct BufferPermit {
    /// The buffer to read into. It still has its previous contents, which the reader must overwrite; this is cheaper
    /// than clearing and zero-filling it.
    pub buffer: Vec<u8>,
    share: Arc<BudgetShare>,
}

#[derive(Debug)]
struct BudgetShare {
    /// The window and budget permits.
    permits: Mutex<[Option<OwnedSemaphorePermit>; 2]>,
    expansion: Arc<Expansion>,
    pool: Arc<BufferPool>,
}

impl BufferPool {
    /// Combines a buffer for `size` bytes with its window and budget permits.
    pub(super) fn permit(
        self: &Arc<BufferPool>,
        size: usize,
        window: OwnedSemaphorePermit,
        budget: Option<OwnedSemaphorePermit>,
        expansion: Arc<Expansion>,
    ) -> BufferPermit {
        let free = self.free.lock().unwrap_or_else(|e| e.into_inner()).pop();
        let mut buffer = free.unwrap_or_default();
        // The reader reports an allocation failure, naming the setting to lower.
        let _ = buffer.try_reserve(size.saturating_sub(buffer.len()));
        let permits = Mutex::new([Some(window), budget]);
        BufferPermit { buffer, share: Arc::new(BudgetShare { permits, expansion, pool: self.clone() }) }
    }
}

impl BufferPermit {
    /// Converts the permit into a batch buffer that keeps its share of the budget.
    pub(super) fn into_buffer(self) -> Buffer {
        Buffer { bytes: self.buffer, lease: Some(self.share) }
    }
}

impl Drop for BudgetShare {
    fn drop(&mut self) {
        self.permits = Mutex::default();
        self.pool.released.send_replace(());
    }
}

impl Lease for BudgetShare {
    fn charge(&self, input: usize, memory: usize) {
        self.expansion.record(input, memory);
        if let [_, Some(permit)] = &mut *self.permits.lock().unwrap_or_else(|e| e.into_inner()) {
            budget::correct(permit, memory.max(input));
        }
    }

    fn recycle(&self, bytes: Vec<u8>) {
        if bytes.capacity() <= 2 * MAX_BATCH_BYTES {
            let mut free = self.pool.free.lock().unwrap_or_else(|e| e.into_inner());
            if free.len() < MAX_FREE_BUFFERS {
                free.push(bytes);
            }
        }
    }
}
