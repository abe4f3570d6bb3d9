//! Moves a delivery queue's events to the spool and back into memory.

use crate::telemetry::error_chain;
use std::collections::VecDeque;
use std::time::{Duration, Instant};

use super::in_flight::{InFlightBatch, PendingAck};
use super::spool::{Spool, SpoolError};
use super::{
    AppendResult, Chunk, DISK_AGAIN, DeliveryContext, DeliveryQueue, PATIENCE, PendingBatch, SAVE_EVERY,
    SpoolSettings,
};

/// Number of failing requests in memory at which reading from the spool pauses.
const FAILING_AT_HAND: usize = 16;

impl DeliveryContext<'_> {
    /// Counts events that became durable in the spool.
    fn to_spool(&self, events: u64) {
        let _moving = self.counters.moving();
        self.counters.in_flight.sub(events);
        self.counters.spooled.add(events);
    }

    /// Counts events dropped from the spool.
    fn drops(&self, events: u64) {
        let _moving = self.counters.moving();
        self.counters.spooled.sub(events);
        self.counters.dropped.add(events);
    }
}

impl DeliveryQueue<'_> {
    /// Accepts new batches, into memory or into the spool.
    pub(super) fn take(&mut self, all: Vec<PendingBatch>) {
        // An empty spool entry would never be acknowledged.
        let (mut all, empty): (VecDeque<_>, VecDeque<_>) =
            all.into_iter().partition(|arrived| !arrived.chunk.frames.is_empty());
        empty.into_iter().for_each(|arrived| self.acknowledge(arrived.owes));
        while !self.spooling
            && let Some(arrived) = all.pop_front()
        {
            self.take_at_hand([arrived]);
        }
        self.blocked.append(&mut all);
        self.append_blocked();
    }

    fn take_at_hand(&mut self, all: impl IntoIterator<Item = PendingBatch>) {
        let now = Instant::now();
        for PendingBatch { chunk, owes } in all {
            let frames = chunk.frames.len() as u32;
            let load = InFlightBatch::new(chunk, owes, &self.place.yard);
            self.unsettled.push_back((now, load.clone()));
            self.enqueue(&load, 0, frames, now);
        }
        if self.place.yard.bytes() > self.at_hand {
            self.spill();
        }
    }

    /// Sends the upstream ack for a batch that is empty or spooled.
    fn acknowledge(&mut self, owes: PendingAck) {
        match owes {
            PendingAck::Receipt(receipt, lease) => {
                receipt.delivered();
                drop(lease);
            }
            PendingAck::Delegated(delegated) => self.released.push(delegated),
            PendingAck::Spooled(_) | PendingAck::Nothing => {}
        }
    }

    /// Writes all unacknowledged events to the spool in arrival order. In-flight requests continue.
    pub(super) fn spill(&mut self) {
        if self.spooling || !self.may_spool() || self.disk_again.is_some() {
            return;
        }
        self.open_spool();
        if let Err(error) = self.try_shelve() {
            self.disk_failed(&error);
        }
    }

    fn try_shelve(&mut self) -> Result<(), SpoolError> {
        let Some(spool) = &mut self.spool else { return Ok(()) };
        self.unsettled.retain(|(_, load)| load.left() > 0);
        let mut entries = Vec::new();
        let mut dropped = 0;
        let mut written = Ok(());
        for (_, load) in &self.unsettled {
            match spool.append(load.chunk(), &load.unsettled(), &mut dropped) {
                Ok(AppendResult::Entry(entry)) => {
                    // The batch is still in memory, so it need not be read back.
                    spool.skip(entry);
                    entries.push(entry);
                }
                Ok(AppendResult::Full) => {
                    self.group.iter_mut().for_each(|group| group.is_full = !spool.is_closed());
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
            for ((_, load), entry) in self.unsettled.iter().zip(entries) {
                spool.settle_events(load.left() as u64);
                spool.settle(entry)?;
            }
            return Err(error);
        }
        self.spooling = true;
        // Batches that did not fit keep their receipts, which blocks their sources.
        for ((_, load), entry) in self.unsettled.drain(..entries.len()).zip(entries) {
            let events = load.left() as u64;
            self.released.extend(load.spill(entry));
            self.place.to_spool(events);
        }
        self.count_dropped(dropped);
        written
    }

    /// Appends batches that were blocked by a full spool or a disk error, and acknowledges them once they are durable.
    pub(super) fn append_blocked(&mut self) {
        let waits = !self.blocked.is_empty() || (self.spooling && !self.unsettled.is_empty());
        if !waits || self.disk_again.is_some() {
            return;
        }
        if let Err(error) = self.try_append_blocked() {
            self.disk_failed(&error);
        }
    }

    fn try_append_blocked(&mut self) -> Result<(), SpoolError> {
        // Older batches that could not be spilled go first.
        if !self.unsettled.is_empty() {
            self.try_shelve()?;
            if !self.unsettled.is_empty() {
                return Ok(());
            }
        }
        let Some(spool) = &mut self.spool else { return Ok(()) };
        let mut entries = Vec::new();
        let mut dropped = 0;
        let mut failed = None;
        for arrived in &self.blocked {
            let frames = arrived.chunk.frames.len() as u32;
            match spool.append(&arrived.chunk, &[(0, frames)], &mut dropped) {
                Ok(AppendResult::Entry(entry)) => entries.push(entry),
                Ok(AppendResult::Full) => {
                    self.group.iter_mut().for_each(|group| group.is_full = !spool.is_closed());
                    break;
                }
                Err(error) => {
                    failed = Some(error);
                    break;
                }
            }
        }
        if let Err(error) = spool.sync() {
            for (arrived, entry) in self.blocked.iter().zip(entries) {
                spool.settle_events(arrived.chunk.frames.len() as u64);
                spool.settle(entry)?;
            }
            return Err(error);
        }
        let now = Instant::now();
        let durable: Vec<_> = self.blocked.drain(..entries.len()).zip(entries).collect();
        for (PendingBatch { chunk, owes }, entry) in durable {
            self.acknowledge(owes);
            let frames = chunk.frames.len() as u32;
            self.place.to_spool(u64::from(frames));
            let load = InFlightBatch::new(chunk, PendingAck::Spooled(entry), &self.place.yard);
            let has_room = self.has_room_at_hand();
            // If no older entry is unread, send from memory instead of reading it back.
            if let Some(spool) = &mut self.spool
                && spool.is_next(entry)
                && has_room
            {
                spool.skip(entry);
                self.enqueue(&load, 0, frames, now);
            }
        }
        self.count_dropped(dropped);
        failed.map_or(Ok(()), Err)
    }

    fn count_dropped(&mut self, dropped: u64) {
        if dropped > 0 {
            self.place.drops(dropped);
            self.place.health.spool_dropped.add(dropped);
            self.reporter.dropped(self.place.name, dropped);
        }
    }

    /// Counts events lost to spool damage.
    fn count_lost(&mut self) {
        let lost = self.spool.as_mut().map_or(0, Spool::take_lost);
        if lost > 0 {
            self.place.drops(lost);
            self.place.health.spool_lost.add(lost);
            self.reporter.lost(lost);
        }
    }

    /// Whether the only queued requests are repeatedly failing ones, and their number is below the limit.
    fn is_short(&self) -> bool {
        let fails = self.again.iter().all(|request| request.attempts >= 2);
        self.batcher.is_empty() && fails && self.again.len() < FAILING_AT_HAND
    }

    /// Whether the memory limit allows reading more from the spool. Batches retained for suspects do not count, so that
    /// suspects block nothing.
    fn has_room_at_hand(&self) -> bool {
        let bytes = self.place.yard.bytes();
        bytes < self.at_hand || bytes.saturating_sub(self.suspects.bytes()) < self.at_hand
    }

    /// Reads entries from the spool, within the memory limit.
    pub(super) fn refill(&mut self, now: Instant) {
        if !self.spooling || self.read_again.is_some_and(|again| now < again) {
            return;
        }
        self.read_again = None;
        while self.read_again.is_none() && self.is_short() && self.has_room_at_hand() {
            let Some(spool) = &mut self.spool else { return };
            match spool.read() {
                Ok(Some((entry, chunk))) => self.read_entry(entry, chunk, now),
                Ok(None) => return,
                Err(error) => return self.cannot_read(now, &error),
            }
        }
    }

    /// Queues an entry that was read from the spool.
    pub(super) fn read_entry(&mut self, entry: u64, chunk: Chunk, now: Instant) {
        let frames = chunk.frames.len() as u32;
        let load = InFlightBatch::new(chunk, PendingAck::Spooled(entry), &self.place.yard);
        let Some(spool) = &mut self.spool else { return };
        // Skip frames that an earlier process acknowledged.
        for (from, to) in spool.settled_of(entry) {
            load.settle(from.min(frames), to.min(frames));
        }
        if load.left() == 0 {
            if let Err(error) = spool.settle(entry) {
                self.cannot_read(now, &error);
            }
            return;
        }
        for (from, to) in load.unsettled() {
            self.enqueue(&load, from, to, now);
        }
    }

    fn cannot_read(&mut self, now: Instant, error: &SpoolError) {
        self.read_again = Some(now + DISK_AGAIN);
        self.disk_failed(error);
    }

    /// Starts spooling if a batch has waited too long, stops once the spool is empty, and saves the cursor.
    pub(super) fn look_after_spool(&mut self, now: Instant) {
        if self.disk_again.is_some_and(|again| now >= again) {
            self.disk_again = None;
        }
        self.count_lost();
        if self.spool.take_if(|spool| spool.is_closed() && spool.is_empty()).is_some() {
            self.place.health.spool_bytes.set(0);
            self.spooling = false;
            let all = std::mem::take(&mut self.blocked);
            self.take_at_hand(all);
        }
        let is_late = self.unsettled.front().is_some_and(|(came, _)| now >= *came + PATIENCE);
        if is_late || (self.closing && self.failures > 0) {
            self.spill();
        }
        if self.spooling && self.spool.is_none() && self.disk_again.is_none() {
            self.open_spool();
        }
        if self.spool.is_none() {
            return self.tell_caught_up();
        }
        self.append_blocked();
        let Some(spool) = &mut self.spool else { return };
        if self.spooling && self.unsettled.is_empty() && spool.is_empty() && !self.blocked.is_empty() {
            // The spool is unwritable but has no older events, so send from memory.
            self.spooling = false;
            let all = std::mem::take(&mut self.blocked);
            self.take_at_hand(all);
        }
        let Some(spool) = &mut self.spool else { return };
        if self.group.is_none() {
            self.place.health.spool_bytes.set(spool.bytes() + spool.reserved());
        }
        if now >= self.saved + SAVE_EVERY {
            self.saved = now;
            if let Err(error) = spool.save() {
                return self.disk_failed(&error);
            }
        }
        if self.spooling && self.blocked.is_empty() && self.unsettled.is_empty() && spool.is_empty() {
            self.spooling = false;
        }
        if !self.spooling {
            self.tell_caught_up();
        }
    }

    fn tell_caught_up(&mut self) {
        if self.failures == 0 {
            self.reporter.caught_up(self.group.as_ref().map_or(self.place.name, |group| &group.name));
        }
    }

    pub(super) fn disk_failed(&mut self, error: &SpoolError) {
        self.disk_again = Some(Instant::now() + DISK_AGAIN);
        let text = error_chain(error);
        self.reporter.disk(self.place.name, &text);
    }

    /// Opens a fallback spool for unacknowledged events if others were delivered. Otherwise the sources would resume
    /// before the oldest unacknowledged event and resend the delivered ones.
    fn spill_at_shutdown(&mut self) {
        let has_refuge = self.refuge.is_some() && self.spool.is_none();
        if !has_refuge || self.unsettled.is_empty() || self.place.counters.delivered.get() == 0 {
            return;
        }
        let Some(folder) = &self.refuge else { return };
        match Spool::open(folder, SpoolSettings::default()) {
            Ok(spool) => self.spool = Some(spool),
            Err(error) => self.disk_failed(&error),
        }
        self.disk_again = None;
    }

    /// Persists as many pending events as possible at shutdown.
    pub(super) fn keep(&mut self, given_up: bool) {
        if given_up {
            // The group queues have stopped accepting events.
            self.routes.clear();
            self.disk_again = None;
            self.write_letters(Instant::now() + DISK_AGAIN);
            self.spill_at_shutdown();
            self.spill();
            self.append_blocked();
        }
        self.count_lost();
        self.reporter.tell_dropped(self.place.name);
        if let Some(spool) = &mut self.spool
            && let Err(error) = spool.sync().and_then(|()| spool.save())
        {
            let text = error_chain(&error);
            self.reporter.disk(self.place.name, &text);
        }
    }

    /// Whether any events are neither acknowledged nor durable.
    pub(super) fn has_left(&self) -> bool {
        !self.unsettled.is_empty() || !self.blocked.is_empty()
    }

    /// Closes the sink's connections, with a short timeout.
    pub(super) async fn close(&self) {
        let _ = tokio::time::timeout(Duration::from_secs(5), self.remote.close()).await;
    }
}
