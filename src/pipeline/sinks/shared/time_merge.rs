//! Merges the frames of all partitions in time order.
//!
//! * Frames are emitted by (time, partition, key). Within a partition they keep the read order, even if a multiline
//!   record was flushed late; see [`reorder_buffer`].
//! * A frame is emitted once no other partition can produce an earlier one: each has a buffered frame, has a later
//!   watermark, has ended, or is idle.
//! * A partition is idle if its source polled and found no new data. The merge does not wait for it until it sends
//!   again, and then emits its late frames immediately.
//! * With a reorder window, a new frame waits at most until its age reaches the window. Frames delayed by less are
//!   ordered correctly, including those of idle partitions. Frames older than the merge itself are the backlog: they
//!   wait until their order is certain, and new frames wait for them.
//! * In a text file, frames after the source's first end of file are new, regardless of their timestamps. New frames
//!   have the role [`FrameRole::New`].
//! * Buffered frames keep their lease, which applies backpressure to a partition that is far ahead and limits memory to
//!   the budget. Each partition may exceed that by one chunk, so long frames wait in a [`BodyStore`].
//! * With more than [`MAX_MERGED_PARTITIONS`] partitions and no window, the merge waits for none of them:
//!   [`external_sort`] sorts all frames and emits them at the end. Sources then read 512 partitions at a time, which
//!   bounds memory, open files and connections.
//!
//! The window of `logs --follow` is 300 ms. Its sources send `FlushReason::LivePause` after 110 ms, so that `parse`
//! flushes a record that has just started within the window.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use crate::base::event::{Lease, NO_TIME, Nanos};

use super::{Chunk, ChunkOrigin, Frame};

mod body_store;
pub mod external_sort;
mod frame_queue;
mod last_n;
mod reorder_buffer;

use body_store::{BodyStore, StoredBody};
use external_sort::{ExternalSort, SortLimits};
pub use frame_queue::FrameQueue;
pub use last_n::{FrameRole, LastFrames};
use reorder_buffer::ReorderBuffer;

/// With more partitions, frames are sorted through a temporary file, because each merged partition keeps a batch in
/// memory and a file or connection open.
const MAX_MERGED_PARTITIONS: usize = 512;

/// A frame of this length is longer than a batch of ordinary records.
const LONG_FRAME_BYTES: usize = 1 << 20;

/// New frames stop waiting for the backlog after this long without input. Longer than any source needs to report that
/// it has caught up.
const BACKLOG_TIMEOUT: Duration = Duration::from_secs(6);

/// Why the merge cannot emit frames.
#[derive(Debug)]
pub enum MergeError {
    /// A temporary file cannot be created, written or read.
    TempFile(io::Error),
    /// The consumer of the frames failed.
    Consumer(io::Error),
}

impl std::convert::From<io::Error> for MergeError {
    fn from(cause: io::Error) -> MergeError {
        MergeError::TempFile(cause)
    }
}

/// Buffers frames and emits them in time order.
#[derive(Debug, Default)]
pub struct TimeMerge {
    /// If false, frames are emitted in arrival order.
    in_order: bool,
    partitions: FxHashMap<usize, Box<MergePartition>>,
    /// The size of `partitions` at which the ended ones are dropped.
    sweep_at: usize,
    /// The first buffered frame of each partition that has one.
    heads: BinaryHeap<Reverse<(Nanos, usize)>>,
    /// Watermarks of the active partitions without buffered frames, which the merge must wait for.
    awaited: BTreeSet<(Nanos, usize)>,
    /// The partitions that have not caught up, by the arrival of their last chunk.
    lagging: BTreeSet<(Instant, usize)>,
    /// When a file last delivered backlog, even if it has caught up since.
    last_backlog_at: Option<Instant>,
    /// The partitions with frames in their reorder buffer.
    reordering: BTreeSet<usize>,
    window: Option<ReorderWindow>,
    /// The partition count above which the external sort is used, and its tail limit.
    sort_fallback: Option<(usize, Option<usize>)>,
    /// The external sort, once in use.
    sorter: Option<ExternalSort>,
    long_bodies: BodyStore,
    /// Why one of them could not be read back. The next call reports it.
    failure: Option<io::Error>,
}

/// Limits how long new frames wait.
#[derive(Debug)]
struct ReorderWindow {
    max_delay: Duration,
    /// Frames at or after this time are new.
    new_from: Nanos,
    /// `new_from` on the monotonic clock.
    started_at: Instant,
    /// The earliest deadline of a buffered frame.
    due: Option<Instant>,
    /// Whether the merge has stopped waiting for the backlog.
    is_open: bool,
}

impl ReorderWindow {
    /// The deadline of a new frame, or `None` for a backlog frame. Counts from the frame's time, but at the latest from
    /// its arrival, because the container engine's clock may be skewed.
    fn deadline(&self, order: Nanos, arrived_at: Instant) -> Option<Instant> {
        if order < self.new_from {
            return None;
        }
        let since_start = Duration::from_nanos(order.abs_diff(self.new_from));
        Some((self.started_at + since_start).min(arrived_at) + self.max_delay)
    }

    /// Ensures that the next poll is no later than this frame's deadline.
    fn schedule(&mut self, order: Nanos, arrived_at: Instant) {
        let due = self.deadline(order, arrived_at);
        self.due = [self.due, due].into_iter().flatten().min();
    }
}

#[derive(Debug, Default)]
struct MergePartition {
    /// Frames that wait for an earlier record of this partition.
    reorder: ReorderBuffer,
    waiting: VecDeque<ChunkRemainder>,
    watermark: Nanos,
    ended: bool,
    idle: bool,
    /// Whether the whole backlog has arrived.
    caught_up: bool,
    /// Sequence number of the last backlog record, if the source reports it.
    backlog: Option<u64>,
    /// When the last chunk arrived.
    last_chunk_at: Option<Instant>,
}

/// The frames of a chunk that are not emitted yet.
#[derive(Debug)]
struct ChunkRemainder {
    bytes: Vec<u8>,
    frames: Vec<Frame>,
    next: usize,
    /// The bodies that are not in `bytes`, by the index of their frame.
    long_bodies: VecDeque<(usize, StoredBody)>,
    arrived_at: Instant,
    /// Dropped with the last frame.
    _lease: Option<Arc<dyn Lease>>,
}

impl ChunkRemainder {
    fn body(&self) -> &[u8] {
        let start = if self.next == 0 { 0 } else { self.frames[self.next - 1].end as usize };
        &self.bytes[start..self.frames[self.next].end as usize]
    }
}

/// Moves the long bodies of a chunk to a store. Their frames are then empty.
fn store_long_bodies(chunk: &mut Chunk, store: &mut BodyStore) -> VecDeque<(usize, StoredBody)> {
    let mut stored = VecDeque::new();
    let is_long = |at: usize| chunk.body(at).len() >= LONG_FRAME_BYTES;
    if chunk.bytes.len() < LONG_FRAME_BYTES || !(0..chunk.frames.len()).any(is_long) {
        return stored;
    }

    let bytes = std::mem::take(&mut chunk.bytes);
    let mut start = 0;
    for (at, frame) in chunk.frames.iter_mut().enumerate() {
        let body = &bytes[start..frame.end as usize];
        start = frame.end as usize;
        if body.len() >= LONG_FRAME_BYTES {
            stored.push_back((at, store.store(body)));
        } else {
            chunk.bytes.extend_from_slice(body);
        }
        frame.end = chunk.bytes.len() as u32;
    }
    stored
}

impl MergePartition {
    fn head(&self) -> Option<Nanos> {
        self.waiting.front().map(|segment| segment.frames[segment.next].order)
    }

    fn is_awaited(&self) -> bool {
        self.waiting.is_empty() && !self.ended && !self.idle
    }

    /// Whether no more frames from before `new_from` can arrive.
    fn has_caught_up(&self, new_from: Nanos) -> bool {
        self.ended || self.caught_up || (self.backlog.is_none() && self.watermark >= new_from)
    }

    /// Marks the frame as new if it follows the backlog.
    fn mark_if_new(&self, frame: Frame, new_from: Nanos) -> Frame {
        if !self.backlog.map_or(frame.order >= new_from, |last| frame.key.seq > last) {
            return frame;
        }
        // Without a window there is no time threshold, so the frame keeps its sort key.
        let order = if new_from == Nanos::MAX { frame.order } else { frame.order.max(new_from) };
        Frame { order, group: FrameRole::New.to_group(), ..frame }
    }
}

impl TimeMerge {
    /// Creates an empty merge. Without `in_order` it only tracks which partitions are idle.
    pub fn new(in_order: bool) -> TimeMerge {
        TimeMerge { in_order, ..TimeMerge::default() }
    }

    /// Limits the wait of frames at or after `new_from` to `max_delay`.
    pub fn with_window(self, max_delay: Duration, new_from: Nanos) -> TimeMerge {
        TimeMerge {
            window: Some(ReorderWindow {
                max_delay,
                new_from,
                started_at: Instant::now(),
                due: None,
                is_open: false,
            }),
            ..self
        }
    }

    /// Enables sorting through a temporary file if there are too many partitions. With `last`, only that many frames
    /// from the end are needed.
    pub fn with_external_sort(self, last: Option<usize>) -> TimeMerge {
        TimeMerge { sort_fallback: Some((MAX_MERGED_PARTITIONS, last)), ..self }
    }

    /// Removes the tail limit of the external sort, for a consumer that selects frames itself.
    pub fn keep_all_frames(&mut self) {
        self.sort_fallback = self.sort_fallback.map(|(threshold, _)| (threshold, None));
    }

    /// The directory for temporary files, if the external sort is in use.
    pub fn temp_dir(&self) -> Option<&Path> {
        self.sorter.as_ref().map(ExternalSort::temp_dir)
    }

    /// When to call [`TimeMerge::flush_expired`] if no chunk arrives first.
    pub fn next_deadline(&self) -> Option<Instant> {
        let window = self.window.as_ref()?;
        if window.is_open || self.partitions.is_empty() {
            return window.due;
        }
        match self.lagging.last() {
            Some(&(last_chunk_at, _)) => {
                window.due.max(self.last_backlog_at.max(Some(last_chunk_at)).map(|at| at + BACKLOG_TIMEOUT))
            }
            None => window.due.into_iter().chain([window.started_at + BACKLOG_TIMEOUT]).min(),
        }
    }

    /// The time from which frames count as new.
    fn new_from(&self) -> Nanos {
        self.window.as_ref().map_or(Nanos::MAX, |window| window.new_from)
    }

    /// Emits every frame whose deadline has passed at `now`, and all frames ordered before it.
    pub fn flush_expired(&mut self, now: Instant, mut emit: impl FnMut(&Frame, &[u8])) {
        if self.next_deadline().is_none_or(|due| due > now) {
            return;
        }
        let Some(window) = &mut self.window else { return };
        // Stop waiting for the rest of the backlog, and flush the frames that waited for it.
        let mut until = (!std::mem::replace(&mut window.is_open, true)).then_some(window.new_from);
        let is_expired = |order, arrived_at| window.deadline(order, arrived_at).is_some_and(|due| due <= now);
        let mut expired = Vec::new();
        for number in &self.reordering {
            let part = &self.partitions[number];
            let early = part.reorder.waiting().filter(|(order, arrived_at)| is_expired(*order, *arrived_at));
            if let Some((order, _)) = early.max() {
                until = until.max(Some(order));
                expired.push(*number);
            }
        }
        // Expired frames also stop waiting for earlier records of their own partition.
        for number in expired {
            self.enqueue_ready(number, u64::MAX, now, None);
        }
        let Some(window) = &mut self.window else { return };
        window.due = None;
        for (order, arrived_at) in
            self.reordering.iter().flat_map(|number| self.partitions[number].reorder.waiting())
        {
            window.schedule(order, arrived_at);
        }
        for segment in self.heads.iter().flat_map(|Reverse((_, number))| &self.partitions[number].waiting) {
            let left = &segment.frames[segment.next..];
            let waits =
                |frame: &Frame| window.deadline(frame.order, segment.arrived_at).is_some_and(|due| due > now);
            let done = left.partition_point(|frame| !waits(frame));
            let last = left[..done].last().filter(|last| last.order >= window.new_from);
            until = until.max(last.map(|last| last.order));
            if let Some(next) = left.get(done) {
                window.schedule(next.order, segment.arrived_at);
            }
        }
        self.advance(until, &mut emit);
    }

    /// Whether the backlog is complete: no more of it can arrive, and none of it is buffered.
    pub fn has_caught_up(&self) -> bool {
        let new_from = self.new_from();
        let is_new = |number| self.partitions[number].reorder.waiting().all(|(order, _)| order >= new_from);
        let has_backlog = self.heads.peek().is_some_and(|Reverse((order, _))| *order < new_from);
        let is_open = self.window.as_ref().is_some_and(|window| window.is_open);
        let is_over =
            is_open || !has_backlog && self.lagging.is_empty() && self.reordering.iter().all(is_new);
        self.sorter.is_none() && !self.partitions.is_empty() && is_over
    }

    /// Adds a chunk and emits every frame that is ready. After an error, the call can be retried.
    pub fn add(
        &mut self,
        from: &ChunkOrigin,
        chunk: &Chunk,
        mut emit: impl FnMut(&Frame, &[u8]),
    ) -> Result<(), MergeError> {
        self.failure.take().map_or(Ok(()), Err)?;
        if self.in_order && !chunk.frames.is_empty() {
            // All initial partitions are registered before the first frame arrives.
            if let Some((_, last)) =
                self.sort_fallback.take().filter(|(threshold, _)| self.partitions.len() > *threshold)
            {
                self.sorter = Some(ExternalSort::new(SortLimits::default(), last));
            }
        }
        if let Some(sorter) = &mut self.sorter {
            sorter.spill_if_full()?;
        }
        self.push_chunk(from, chunk, &mut emit);
        let part = &self.partitions[&from.partition];
        if !part.has_caught_up(self.new_from()) {
            self.lagging.extend(part.last_chunk_at.map(|at| (at, from.partition)));
        }
        // The choice of the external sort counts ended partitions too.
        if self.partitions.len() >= self.sweep_at && (!self.in_order || self.sort_fallback.is_none()) {
            // One stays, because a merge without partitions has not started.
            self.partitions
                .retain(|number, part| !part.ended || part.head().is_some() || *number == from.partition);
            self.sweep_at = 2 * self.partitions.len();
        }
        Ok(())
    }

    fn push_chunk(&mut self, from: &ChunkOrigin, chunk: &Chunk, emit: &mut impl FnMut(&Frame, &[u8])) {
        let (number, new_from, now) = (from.partition, self.new_from(), Instant::now());
        let part = self
            .partitions
            .entry(number)
            .or_insert_with(|| Box::new(MergePartition { watermark: NO_TIME, ..MergePartition::default() }));
        if part.is_awaited() {
            self.awaited.remove(&(part.watermark, number));
        }
        part.idle = from.caught_up;
        part.ended |= from.ended;
        part.caught_up |= from.caught_up || from.backlog.is_some_and(|backlog| backlog.sent);
        part.backlog = from.backlog.map(|backlog| backlog.last);
        if let Some(before) = part.last_chunk_at.replace(now)
            && self.lagging.remove(&(before, number))
            && from.backlog.is_some_and(|backlog| backlog.last > 0)
        {
            self.last_backlog_at = Some(now);
        }
        if !self.in_order {
            for (at, frame) in chunk.frames.iter().enumerate() {
                emit(&part.mark_if_new(*frame, new_from), chunk.body(at));
            }
            part.watermark = part.watermark.max(from.watermark);
            return;
        }
        let is_alone = self.window.is_none()
            && self.sorter.is_none()
            && self.awaited.is_empty()
            && self.heads.is_empty();
        if is_alone && from.first_buffered.is_none() && self.reordering.is_empty() {
            // No other frame can come first, so these need no copy.
            for (at, frame) in chunk.frames.iter().enumerate() {
                part.watermark = part.watermark.max(frame.order);
                emit(&part.mark_if_new(Frame { order: part.watermark, ..*frame }, new_from), chunk.body(at));
            }
        } else {
            part.reorder.add(chunk, from.first_buffered.is_some(), now);
        }
        let first_buffered = from.first_buffered.filter(|_| !from.ended).unwrap_or(u64::MAX);
        self.enqueue_ready(number, first_buffered, now, from.lease.clone());
        let Some(part) = self.partitions.get_mut(&number) else { return };
        if let Some(window) = &mut self.window {
            part.reorder.waiting().for_each(|(order, arrived_at)| window.schedule(order, arrived_at));
            if part.caught_up {
                // The backlog is complete. For new frames, wait for this partition like for any other.
                part.idle = false;
                part.watermark = part.watermark.max(new_from);
            }
        }
        part.watermark = part.watermark.max(from.watermark);
        if part.is_awaited() {
            self.awaited.insert((part.watermark, number));
        }
        self.advance(None, emit);
    }

    /// Moves frames that need not wait for the record `first_buffered` from the partition's reorder buffer into the
    /// merge.
    fn enqueue_ready(
        &mut self,
        number: usize,
        first_buffered: u64,
        now: Instant,
        lease: Option<Arc<dyn Lease>>,
    ) {
        let new_from = self.new_from();
        let Some(part) = self.partitions.get_mut(&number) else { return };
        let mut chunk = part.reorder.take_ready(first_buffered);
        if part.reorder.waiting().next().is_some() {
            self.reordering.insert(number);
        } else {
            self.reordering.remove(&number);
        }
        if chunk.frames.is_empty() {
            return;
        }
        if part.is_awaited() {
            self.awaited.remove(&(part.watermark, number));
        }
        for frame in &mut chunk.frames {
            *frame = part.mark_if_new(Frame { order: frame.order.max(part.watermark), ..*frame }, new_from);
            part.watermark = frame.order;
            if let Some(window) = &mut self.window {
                window.schedule(frame.order, now);
            }
        }
        if let Some(sorter) = &mut self.sorter {
            sorter.add(number, &chunk);
            return;
        }
        if part.waiting.is_empty() {
            self.heads.push(Reverse((chunk.frames[0].order, number)));
        }
        let long_bodies = store_long_bodies(&mut chunk, &mut self.long_bodies);
        let Chunk { bytes, frames, .. } = chunk;
        // Thousands of partitions may have a small chunk and its flushed last record each.
        if part.waiting.len() < 2 {
            part.waiting.reserve_exact(1);
        }
        part.waiting.push_back(ChunkRemainder {
            bytes,
            frames,
            next: 0,
            long_bodies,
            arrived_at: now,
            _lease: lease,
        });
    }

    /// Emits all remaining frames at the end of the input.
    pub fn finish(
        &mut self,
        mut emit: impl FnMut(&Frame, &[u8]) -> io::Result<()>,
    ) -> Result<(), MergeError> {
        let mut numbers: Vec<usize> = self.partitions.keys().copied().collect();
        numbers.sort_unstable();
        for number in numbers {
            if let Some(sorter) = &mut self.sorter {
                sorter.spill_if_full()?;
            }
            self.enqueue_ready(number, u64::MAX, Instant::now(), None);
        }
        if let Some(sorter) = &mut self.sorter {
            return sorter.finish(|frame, body| emit(frame, body).map_err(MergeError::Consumer));
        }
        let mut result = Ok(());
        self.advance(Some(Nanos::MAX), &mut |frame: &Frame, body: &[u8]| {
            if result.is_ok() {
                result = emit(frame, body);
            }
        });
        self.failure.take().map_or(Ok(()), Err)?;
        result.map_err(MergeError::Consumer)
    }

    /// Emits the frames that are ready. Frames up to `until` are emitted without waiting for other partitions.
    fn advance(&mut self, until: Option<Nanos>, emit: &mut impl FnMut(&Frame, &[u8])) {
        let is_forced = |order| until.is_some_and(|until| order <= until);
        while let Some(&Reverse((order, number))) = self.heads.peek() {
            let awaited = self.awaited.first().copied().filter(|_| !is_forced(order));
            if awaited.is_some_and(|awaited| awaited <= (order, number)) {
                return;
            }
            self.heads.pop();
            let next = self.heads.peek().map(|Reverse(head)| *head);
            let limit = [awaited, next].into_iter().flatten().min();
            let Some(part) = self.partitions.get_mut(&number) else { continue };
            // Emit this partition's frames until another partition is next.
            while let Some(head) = part.head() {
                if limit.is_some_and(|limit| (head, number) >= limit)
                    || (is_forced(order) && !is_forced(head))
                {
                    self.heads.push(Reverse((head, number)));
                    break;
                }
                let Some(segment) = part.waiting.front_mut() else { break };
                let frame = &segment.frames[segment.next];
                match segment.long_bodies.pop_front_if(|(at, _)| *at == segment.next) {
                    None => emit(frame, segment.body()),
                    Some((_, stored)) => {
                        self.long_bodies.release(&stored);
                        match stored.read() {
                            Ok(body) => emit(frame, &body),
                            Err(cause) => self.failure = Some(cause),
                        }
                    }
                }
                segment.next += 1;
                if segment.next == segment.frames.len() {
                    part.waiting.pop_front();
                }
            }
            if part.is_awaited() {
                self.awaited.insert((part.watermark, number));
            }
        }
    }
}

#[cfg(test)]
mod tests;
