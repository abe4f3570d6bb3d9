//! Moves a delivery queue's events to the spool and back into memory.
//!
//! * A healthy sink bypasses the spool; batches beyond its part of `memory` wait for room.
//! * An error, or an event that is unacked for the sink's `spill_after`, spills all unacked events in order. New events
//!   then go through the spool until it is empty.
//! * In-flight requests continue, and ack their spool entry instead of their receipt.

use tokio::time::Instant;

use crate::base::telemetry::error_chain;
use std::collections::VecDeque;
use std::time::Duration;

use super::spool::{Spool, SpoolError};
use super::{
    AppendResult, CURSOR_SAVE_INTERVAL, Chunk, DISK_RETRY_DELAY, DeliveryContext, DeliveryQueue, PendingBatch,
};
use crate::pipeline::sinks::shared::network_sink::in_flight::{InFlightBatch, PendingAck};

impl DeliveryContext<'_> {
    /// Counts events that an earlier process left in a spool.
    pub(super) fn count_recovered(&self, events: u64) {
        let _moving = self.counters.update_guard();
        self.counters.recovered.add(events);
        self.counters.spooled.add(events);
    }

    /// Counts events that became durable in the spool.
    fn count_spooled(&self, events: u64) {
        let _moving = self.counters.update_guard();
        self.counters.in_flight.sub(events);
        self.counters.spooled.add(events);
    }

    /// Counts events dropped from the spool.
    fn count_dropped(&self, events: u64) {
        let _moving = self.counters.update_guard();
        self.counters.spooled.sub(events);
        self.counters.dropped.add(events);
    }
}

impl DeliveryQueue<'_> {
    /// Accepts new batches, into memory or into the spool.
    pub(super) fn accept(&mut self, batches: Vec<PendingBatch>) {
        // An empty spool entry would never be acknowledged.
        let (mut batches, empty): (VecDeque<_>, VecDeque<_>) =
            batches.into_iter().partition(|batch| !batch.chunk.frames.is_empty());
        empty.into_iter().for_each(|batch| self.ack_upstream(batch.pending_ack));
        self.blocked.append(&mut batches);
        self.buffer_blocked();
        self.append_blocked();
    }

    /// Queues the blocked batches in memory, unless they go to the spool.
    ///
    /// A spill releases the sources' budget but not the queue's memory, so the queue must stay within its limit. While it
    /// is healthy, further batches wait for room. Otherwise it spills.
    fn buffer_blocked(&mut self) {
        let now = Instant::now();
        let can_wait = self.fills_requests()
            || self.group.is_none()
                && self.spool.is_some()
                && self.disk_retry_at.is_none()
                && self.is_healthy();
        while !self.spooling
            && (!can_wait || self.unacked.is_empty() || self.has_buffer_capacity())
            && let Some(PendingBatch { chunk, mut pending_ack, arrived_at }) = self.blocked.pop_front()
        {
            if self.fills_requests()
                && let PendingAck::Receipt(_, lease) = &mut pending_ack
            {
                *lease = None;
            }
            let batch = InFlightBatch::new(chunk, pending_ack, &self.context.pool);
            // The wait for the pace is not the destination's delay, and it ends with a batch that may not wait.
            let late_from = self.dispatcher.paced_time(&batch, arrived_at);
            let later = self.unacked.iter_mut().rev().take_while(|(time, _)| *time > late_from);
            later.for_each(|(time, _)| *time = late_from);
            self.unacked.push_back((late_from, batch.clone()));
            self.enqueue(&batch, now);
            if !can_wait && self.context.pool.bytes() > self.max_buffered_bytes {
                self.spill();
            }
        }
    }

    /// Sends the upstream ack for a batch that is empty or spooled.
    fn ack_upstream(&mut self, pending_ack: PendingAck) {
        match pending_ack {
            PendingAck::Receipt(receipt, lease) => {
                receipt.ack();
                drop(lease);
            }
            PendingAck::Delegated(delegated) => self.acked_delegations.push(delegated),
            PendingAck::Spooled(_) | PendingAck::Nothing => {}
        }
    }

    /// Writes all unacknowledged events to the spool in arrival order. In-flight requests continue.
    pub(super) fn spill(&mut self) {
        if self.spooling || !self.may_spool() || self.disk_retry_at.is_some() {
            return;
        }
        self.open_spool();
        if let Err(error) = self.try_spill() {
            self.handle_disk_error(&error);
        }
    }

    fn try_spill(&mut self) -> Result<(), SpoolError> {
        let Some(spool) = &mut self.spool else { return Ok(()) };
        self.unacked.retain(|(_, batch)| batch.remaining() > 0);
        let mut entries = Vec::new();
        let mut dropped = 0;
        let mut written = Ok(());
        for (_, batch) in &self.unacked {
            match spool.append(batch.chunk(), &batch.unacked_ranges(), &mut dropped) {
                Ok(AppendResult::Entry(entry)) => {
                    // The batch is still in memory, so it need not be read back.
                    spool.skip(entry);
                    entries.push(entry);
                }
                Ok(AppendResult::Full) => {
                    match &mut self.group {
                        Some(group) => group.is_full = !spool.is_drain_only(),
                        None if spool.is_drain_only() => {}
                        None => self.outage_log.log_full(self.context.name),
                    }
                    break;
                }
                Err(error) => {
                    written = Err(error);
                    break;
                }
            }
        }
        let durable = spool.sync();
        if let (false, Err(error)) = (entries.is_empty(), durable) {
            // Discard the entries; the batches keep their receipts.
            for ((_, batch), entry) in self.unacked.iter().zip(entries) {
                spool.count_acked(batch.remaining() as u64);
                spool.ack(entry)?;
            }
            return Err(error);
        }
        self.spooling = true;
        // Batches that did not fit keep their receipts, which blocks their sources.
        for ((_, batch), entry) in self.unacked.drain(..entries.len()).zip(entries) {
            let events = batch.remaining() as u64;
            self.acked_delegations.extend(batch.spill(entry));
            self.context.count_spooled(events);
        }
        self.count_dropped(dropped);
        written
    }

    /// Appends batches that were blocked by a full spool or a disk error, and acknowledges them once they are durable.
    pub(super) fn append_blocked(&mut self) {
        if !self.spooling || !self.has_unacked() || self.disk_retry_at.is_some() {
            return;
        }
        if let Err(error) = self.try_append_blocked() {
            self.handle_disk_error(&error);
        }
    }

    fn try_append_blocked(&mut self) -> Result<(), SpoolError> {
        // Older batches that could not be spilled go first.
        if !self.unacked.is_empty() {
            self.try_spill()?;
            if !self.unacked.is_empty() {
                return Ok(());
            }
        }
        let Some(spool) = &mut self.spool else { return Ok(()) };
        let mut entries = Vec::new();
        let mut dropped = 0;
        let mut failed = None;
        for batch in &self.blocked {
            let frames = batch.chunk.frames.len() as u32;
            match spool.append(&batch.chunk, &[(0, frames)], &mut dropped) {
                Ok(AppendResult::Entry(entry)) => entries.push(entry),
                Ok(AppendResult::Full) => {
                    match &mut self.group {
                        Some(group) => group.is_full = !spool.is_drain_only(),
                        None if spool.is_drain_only() => {}
                        None => self.outage_log.log_full(self.context.name),
                    }
                    break;
                }
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
        }
        if let Err(error) = spool.sync() {
            for (batch, entry) in self.blocked.iter().zip(entries) {
                spool.count_acked(batch.chunk.frames.len() as u64);
                spool.ack(entry)?;
            }
            return Err(error);
        }
        let now = Instant::now();
        let durable: Vec<_> = self.blocked.drain(..entries.len()).zip(entries).collect();
        for (PendingBatch { chunk, pending_ack: owes, .. }, entry) in durable {
            self.ack_upstream(owes);
            self.context.count_spooled(chunk.frames.len() as u64);
            let batch = InFlightBatch::new(chunk, PendingAck::Spooled(entry), &self.context.pool);
            let has_capacity = self.has_buffer_capacity();
            // If no older entry is unread, send from memory instead of reading it back.
            if let Some(spool) = &mut self.spool
                && spool.is_next(entry)
                && has_capacity
            {
                spool.skip(entry);
                self.enqueue(&batch, now);
            }
        }
        self.count_dropped(dropped);
        failed.map_or(Ok(()), Err)
    }

    fn count_dropped(&mut self, dropped: u64) {
        if dropped > 0 {
            self.context.count_dropped(dropped);
            self.context.health.spool_dropped.add(dropped);
            self.outage_log.record_dropped(self.context.name, dropped);
        }
    }

    /// Counts events lost to spool damage.
    fn count_lost(&mut self) {
        let lost = self.spool.as_mut().map_or(0, Spool::take_lost);
        if lost > 0 {
            self.context.count_dropped(lost);
            self.context.health.spool_lost.add(lost);
            self.outage_log.record_lost(lost);
        }
    }

    /// Acknowledges `events` events of a spool entry. `is_done` tells that they were its last.
    pub(super) fn ack_spooled(&mut self, entry: u64, ranges: &[(u32, u32)], events: u64, is_done: bool) {
        let Some(spool) = &mut self.spool else { return };
        spool.count_acked(events);
        if !is_done {
            spool.ack_partial(entry, ranges);
        } else if let Err(error) = spool.ack(entry) {
            self.handle_disk_error(&error);
        }
    }

    /// Whether the memory limit allows reading more from the spool.
    pub(super) fn has_buffer_capacity(&self) -> bool {
        self.context.pool.bytes() < self.max_buffered_bytes
    }

    /// Whether the spool has unread entries and the queue has room for them.
    pub(super) fn can_refill(&self) -> bool {
        self.spooling
            && self.read_retry_at.is_none()
            && self.spool.as_ref().is_some_and(|spool| !spool.is_read())
            && self.dispatcher.needs_events()
            && self.has_buffer_capacity()
    }

    /// Reads entries from the spool, within the memory limit.
    pub(super) fn refill(&mut self, now: Instant) {
        if !self.spooling || self.read_retry_at.is_some_and(|retry_at| now < retry_at) {
            return;
        }
        self.read_retry_at = None;
        while self.read_retry_at.is_none() && self.dispatcher.needs_events() && self.has_buffer_capacity() {
            let Some(spool) = &mut self.spool else { return };
            match spool.read() {
                Ok(Some((entry, chunk))) => self.enqueue_entry(entry, chunk, now),
                Ok(None) => return,
                Err(error) => return self.handle_read_error(now, &error),
            }
        }
    }

    /// Queues an entry that was read from the spool.
    pub(super) fn enqueue_entry(&mut self, entry: u64, chunk: Chunk, now: Instant) {
        let frames = chunk.frames.len() as u32;
        let batch = InFlightBatch::new(chunk, PendingAck::Spooled(entry), &self.context.pool);
        let Some(spool) = &mut self.spool else { return };
        // Skip frames that an earlier process acknowledged.
        for (from, to) in spool.acked_events(entry) {
            batch.ack(from.min(frames), to.min(frames));
        }
        if batch.remaining() == 0 {
            if let Err(error) = spool.ack(entry) {
                self.handle_read_error(now, &error);
            }
            return;
        }
        self.enqueue(&batch, now);
    }

    fn handle_read_error(&mut self, now: Instant, error: &SpoolError) {
        self.read_retry_at = Some(now + DISK_RETRY_DELAY);
        self.handle_disk_error(error);
    }

    /// Starts spooling if a batch has waited too long, stops once the spool is empty, and saves the cursor.
    pub(super) fn maintain_spool(&mut self, now: Instant) {
        if self.disk_retry_at.is_some_and(|retry_at| now >= retry_at) {
            self.disk_retry_at = None;
        }
        self.count_lost();
        if self.spool.take_if(|spool| spool.is_drain_only() && spool.is_empty()).is_some() {
            self.context.health.spool_bytes.set(0);
            self.stop_spooling();
        }
        self.buffer_blocked();
        let is_late =
            self.unacked.front().is_some_and(|(arrived_at, _)| now >= *arrived_at + self.options.spill_after);
        if is_late || (self.closing && self.dispatcher.is_failing()) {
            self.spill();
        }
        if self.spooling && self.spool.is_none() && self.disk_retry_at.is_none() {
            self.open_spool();
        }
        if self.spool.is_none() {
            return self.log_recovery();
        }
        self.append_blocked();
        // Batches that are still blocked found the spool unwritable. It has no older events, so send them from memory.
        if self.spooling && self.unacked.is_empty() && self.spool.as_ref().is_some_and(Spool::is_empty) {
            self.stop_spooling();
        }
        let Some(spool) = &mut self.spool else { return };
        if self.group.is_none() {
            self.context.health.spool_bytes.set(spool.bytes() + spool.reserved());
        }
        if now >= self.cursor_saved_at + CURSOR_SAVE_INTERVAL {
            self.cursor_saved_at = now;
            if let Err(error) = spool.save() {
                return self.handle_disk_error(&error);
            }
        }
        // While requests are being filled, the spool is rarely empty.
        if !self.spooling
            || self.options.fills_requests && spool.is_read() && self.dispatcher.in_flight() == 0
        {
            self.log_recovery();
        }
    }

    fn stop_spooling(&mut self) {
        self.spooling = false;
        self.buffer_blocked();
    }

    fn log_recovery(&mut self) {
        if !self.dispatcher.is_failing() {
            let name = self.group.as_ref().map_or(self.context.name, |group| &group.name);
            self.outage_log.log_recovery(name, self.unacked.front().map(|(arrived_at, _)| *arrived_at));
        }
    }

    pub(super) fn handle_disk_error(&mut self, error: &SpoolError) {
        self.disk_retry_at = Some(Instant::now() + DISK_RETRY_DELAY);
        let text = error_chain(error);
        self.outage_log.log_disk_error(self.context.name, &text);
    }

    /// Persists as many pending events as possible at shutdown.
    pub(super) fn persist(&mut self, aborted: bool) {
        if aborted {
            self.disk_retry_at = None;
            self.write_dead_letters(Instant::now() + DISK_RETRY_DELAY);
            self.spill();
            self.append_blocked();
        }
        self.count_lost();
        self.outage_log.log_dropped(self.context.name);
        if let Some(spool) = &mut self.spool
            && let Err(error) = spool.sync().and_then(|()| spool.save())
        {
            let text = error_chain(&error);
            self.outage_log.log_disk_error(self.context.name, &text);
        }
    }

    /// Whether any events are neither acknowledged nor durable.
    pub(super) fn has_unacked(&self) -> bool {
        !self.unacked.is_empty() || !self.blocked.is_empty()
    }

    /// Closes the sink's connections, with a short timeout.
    pub(super) async fn close(&self) {
        let _ = tokio::time::timeout(Duration::from_secs(5), self.sink.close()).await;
    }
}
