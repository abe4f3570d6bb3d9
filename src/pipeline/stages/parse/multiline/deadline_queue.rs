//! Finds the open record that times out first, without a pass over all of them.
//!
//! * A slot's queued time is never later than its record's deadline.
//! * It may be earlier, or outlive the record, so that a further line costs one comparison. The caller checks each slot.

use std::cmp::Reverse;
use std::collections::BinaryHeap;

use crate::base::event::Nanos;

/// The slots of one batch, in the order of their deadlines.
#[derive(Default)]
pub(super) struct DeadlineQueue {
    /// An entry is outdated if `queued` has another time.
    heap: BinaryHeap<Reverse<(Nanos, usize)>>,
    /// The queued time of each slot, or `Nanos::MAX`.
    queued: Vec<Nanos>,
}

impl DeadlineQueue {
    pub(super) fn clear(&mut self) {
        self.heap.clear();
        self.queued.clear();
    }

    /// Queues a slot, unless it is queued for that time or an earlier one.
    #[inline(always)]
    pub(super) fn add(&mut self, slot: usize, deadline: Nanos) {
        if self.queued.get(slot).is_none_or(|queued| deadline < *queued) {
            self.push(slot, deadline);
        }
    }

    #[inline(never)]
    fn push(&mut self, slot: usize, deadline: Nanos) {
        if self.queued.len() <= slot {
            self.queued.resize(slot + 1, Nanos::MAX);
        }
        self.queued[slot] = deadline;
        self.heap.push(Reverse((deadline, slot)));
    }

    /// Removes the slot with the earliest time, and returns both.
    pub(super) fn pop(&mut self) -> Option<(Nanos, usize)> {
        loop {
            let Reverse((time, slot)) = self.heap.pop()?;
            if self.queued[slot] == time {
                self.queued[slot] = Nanos::MAX;
                return Some((time, slot));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_slot_comes_once_at_its_earliest_time() {
        let mut queue = DeadlineQueue::default();
        for (slot, deadline) in [(2, 30), (0, 20), (2, 10), (0, 50), (1, 40)] {
            queue.add(slot, deadline);
        }
        assert_eq!(Vec::from_iter(std::iter::from_fn(|| queue.pop())), [(10, 2), (20, 0), (40, 1)]);
    }
}
