//! The memory budget of the batches in flight, from their read until every sink has acknowledged them.
//!
//! * A batch costs what it takes once encoded for all sinks, which for short lines is many times its input. A source
//!   reserves an estimate, from the partition's last batch, and the lane corrects it.
//! * Half of the budget is a reserve for partitions with nothing in flight, so that stalled partitions do not stop the
//!   others. Batches shrink as the reserve is used.
//! * For a time-ordered merge the reserve is unlimited, because the merge needs a batch of every partition.
//!
//! The budget can be exceeded briefly, as when a log's lines suddenly become much shorter, or `unnest` multiplies them.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use super::{BYTES_PER_PERMIT, IN_FLIGHT, MAX_BATCH_BYTES, MIN_BATCH_BYTES};

/// Number of the largest batches that fit each half.
const BATCHES_PER_HALF: usize = 2 * IN_FLIGHT;

/// Batches do not shrink below this many permits, because each has a fixed cost in CPU time.
const MIN_BATCH_PERMITS: usize = 64;

/// Bytes that encoding is assumed to add to a line, before the first batch.
const LINE_OVERHEAD: usize = 384;

/// The expansion assumed without a batch or a preview: that of lines of three bytes.
const INITIAL_EXPANSION: usize = LINE_OVERHEAD / 3;

/// The least expansion assumed if a stage multiplies events. The lines that it multiplies may follow any others.
const MULTIPLIED_EXPANSION: usize = 128;

/// The memory that a partition's batches take, in bytes per permit of their input.
#[derive(Debug)]
pub(super) struct Expansion(AtomicUsize);

impl Default for Expansion {
    fn default() -> Expansion {
        Expansion(AtomicUsize::new(INITIAL_EXPANSION * BYTES_PER_PERMIT))
    }
}

impl Expansion {
    fn get(&self) -> usize {
        self.0.load(Ordering::Relaxed)
    }

    /// Estimates it from the length of these lines, unless it has a better value already.
    pub(super) fn preview(&self, input: &[u8]) {
        if self.get() == INITIAL_EXPANSION * BYTES_PER_PERMIT && !input.is_empty() {
            let memory = input.len() + memchr::memchr_iter(b'\n', input).count().max(1) * LINE_OVERHEAD;
            self.0.store(memory.saturating_mul(BYTES_PER_PERMIT) / input.len(), Ordering::Relaxed);
        }
    }

    /// Learns from a batch, unless it is too small to be typical.
    pub(super) fn record(&self, input: usize, memory: usize) {
        if input >= MIN_BATCH_BYTES / 2 {
            self.0.store(memory.max(input).saturating_mul(BYTES_PER_PERMIT) / input, Ordering::Relaxed);
        }
    }
}

/// The two halves of the budget.
pub(super) struct Budget {
    shared: Arc<Semaphore>,
    reserve: Arc<Semaphore>,
    is_merged: bool,
    /// Permits of the largest batch.
    max_batch: usize,
    /// Whether a stage may make many events of one.
    pub(super) has_multiplier: AtomicBool,
}

impl Budget {
    pub(super) fn new(bytes: usize, is_merged: bool) -> Budget {
        let half = (bytes / 2 / BYTES_PER_PERMIT).clamp(BATCHES_PER_HALF, u32::MAX as usize >> 3);
        let [shared, reserve] = [half; 2].map(|permits| Arc::new(Semaphore::new(permits)));
        Budget {
            shared,
            reserve,
            is_merged,
            max_batch: half / BATCHES_PER_HALF,
            has_multiplier: false.into(),
        }
    }

    /// The expansion to assume for a partition's next batch.
    fn expect(&self, expansion: &Expansion) -> usize {
        if self.has_multiplier.load(Ordering::Relaxed) {
            expansion.get().max(MULTIPLIED_EXPANSION * BYTES_PER_PERMIT)
        } else {
            expansion.get()
        }
    }

    /// Input bytes of a batch, if `partitions` share the budget.
    pub(super) fn batch_size(&self, partitions: usize, expansion: &Expansion) -> usize {
        let least = if self.is_merged { 0 } else { MIN_BATCH_PERMITS };
        let permits = (self.reserve.available_permits() / partitions.max(1)).max(least).min(self.max_batch);
        let size = permits.saturating_mul(BYTES_PER_PERMIT * BYTES_PER_PERMIT) / self.expect(expansion);
        size.clamp(MIN_BATCH_BYTES, MAX_BATCH_BYTES)
    }

    /// The permits to reserve for `size` bytes of input.
    pub(super) fn estimate(&self, size: usize, expansion: &Expansion) -> u32 {
        let memory = size.saturating_mul(self.expect(expansion)) / BYTES_PER_PERMIT;
        memory.div_ceil(BYTES_PER_PERMIT).clamp(1, self.max_batch) as u32
    }

    /// Whether even a partition with nothing in flight may have to wait.
    pub(super) fn is_exhausted(&self) -> bool {
        self.shared.available_permits().max(self.reserve.available_permits()) < self.max_batch
    }

    /// Takes permits without waiting. A partition with nothing in flight (`is_first`) may use the reserve; in a merge it
    /// needs no permit.
    pub(super) fn try_take(&self, permits: u32, is_first: bool) -> Option<Option<OwnedSemaphorePermit>> {
        if is_first && self.is_merged {
            return Some(None);
        }
        let take = |half: &Arc<Semaphore>| half.clone().try_acquire_many_owned(permits).ok();
        // Small batches must not keep the reserve too low for a large one.
        take(&self.shared)
            .or_else(|| (is_first && !self.is_exhausted()).then(|| take(&self.reserve))?)
            .map(Some)
    }

    /// Like [`Budget::try_take`], but waits in line. The reserve is used once `is_first` completes.
    pub(super) async fn take(
        &self,
        permits: u32,
        is_first: impl Future<Output = ()>,
    ) -> Option<OwnedSemaphorePermit> {
        let take = async |half: &Arc<Semaphore>| half.clone().acquire_many_owned(permits).await.ok();
        let reserve = async {
            is_first.await;
            if self.is_merged { None } else { take(&self.reserve).await }
        };
        tokio::select! {
            biased;
            permit = take(&self.shared) => permit,
            permit = reserve => permit,
        }
    }
}

/// Corrects a reservation to `memory` bytes, as far as its half has room.
pub(super) fn correct(permit: &mut OwnedSemaphorePermit, memory: usize) {
    let (held, needed) = (permit.num_permits(), memory.div_ceil(BYTES_PER_PERMIT));
    drop(permit.split(held.saturating_sub(needed)));
    let more = needed.saturating_sub(held).min(permit.semaphore().available_permits());
    if let Ok(more) = permit.semaphore().clone().try_acquire_many_owned(more as u32) {
        permit.merge(more);
    }
}
