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
//!   the budget.
//! * With more than [`MAX_MERGED_PARTITIONS`] partitions and no window, the merge waits for none of them:
//!   [`external_sort`] sorts all frames and emits them at the end.

use std::cmp::Reverse;
use std::collections::{BTreeSet, BinaryHeap, VecDeque};
use std::io;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

use rustc_hash::FxHashMap;

use crate::event::{Lease, NO_TIME, Nanos};

use super::{Chunk, ChunkOrigin, Frame};

mod external_sort;
mod last_n;
mod reorder_buffer;

use external_sort::{ExternalSort, SortLimits};
pub use last_n::{FrameRole, LastFrames};
use reorder_buffer::ReorderBuffer;

/// With more partitions, frames are sorted through a temporary file, because each merged partition keeps a batch in
/// memory and a file or connection open.
const MANY: usize = 512;

/// New frames stop waiting for the backlog after this long without input. Longer than any source needs to report that
/// it has caught up.
const SILENT: Duration = Duration::from_secs(6);

/// Why the merge cannot emit frames.
#[derive(Debug)]
pub enum Blocked {
    /// A temporary file cannot be created, written or read.
    Temporary(io::Error),
    /// The consumer of the frames failed.
    Taker(io::Error),
}

impl std::convert::From<io::Error> for Blocked {
    fn from(cause: io::Error) -> Blocked {
        Blocked::Temporary(cause)
    }
}

/// Buffers frames and emits them in time order.
#[derive(Debug, Default)]
pub struct TimeMerge {
    /// If false, frames are emitted in arrival order.
    in_order: bool,
    parts: FxHashMap<usize, MergePartition>,
    /// The first buffered frame of each partition that has one.
    heads: BinaryHeap<Reverse<(Nanos, usize)>>,
    /// Watermarks of the active partitions without buffered frames, which the merge must wait for.
    awaited: BTreeSet<(Nanos, usize)>,
    window: Option<ReorderWindow>,
    /// The partition count above which the external sort is used, and its tail limit.
    many: Option<(usize, Option<usize>)>,
    /// The external sort, once in use.
    runs: Option<ExternalSort>,
}

/// Limits how long new frames wait.
#[derive(Debug)]
struct ReorderWindow {
    longest: Duration,
    /// Frames at or after this time are new.
    new_from: Nanos,
    /// `new_from` on the monotonic clock.
    began: Instant,
    /// The earliest deadline of a buffered frame.
    due: Option<Instant>,
    /// Whether the merge has stopped waiting for the backlog.
    is_open: bool,
}

impl ReorderWindow {
    /// The deadline of a new frame, or `None` for a backlog frame. Counts from the frame's time, but at the latest from
    /// its arrival, because the container engine's clock may be skewed.
    fn due(&self, order: Nanos, came: Instant) -> Option<Instant> {
        if order < self.new_from {
            return None;
        }
        let happened = Duration::from_nanos(order.abs_diff(self.new_from));
        Some((self.began + happened).min(came) + self.longest)
    }

    /// Ensures that the next poll is no later than this frame's deadline.
    fn expect(&mut self, order: Nanos, came: Instant) {
        let due = self.due(order, came);
        self.due = [self.due, due].into_iter().flatten().min();
    }
}

#[derive(Debug, Default)]
struct MergePartition {
    /// Frames that wait for an earlier record of this partition.
    early: ReorderBuffer,
    waiting: VecDeque<ChunkRemainder>,
    frontier: Nanos,
    ended: bool,
    idle: bool,
    /// Whether the whole backlog has arrived.
    caught_up: bool,
    /// Sequence number of the last backlog record, if the source reports it.
    backlog: Option<u64>,
    /// When the last chunk arrived.
    heard: Option<Instant>,
}

/// The frames of a chunk that are not emitted yet.
#[derive(Debug)]
struct ChunkRemainder {
    bytes: Vec<u8>,
    frames: Vec<Frame>,
    next: usize,
    came: Instant,
    /// Dropped with the last frame.
    _lease: Option<Arc<dyn Lease>>,
}

impl ChunkRemainder {
    fn body(&self) -> &[u8] {
        let start = if self.next == 0 { 0 } else { self.frames[self.next - 1].end as usize };
        &self.bytes[start..self.frames[self.next].end as usize]
    }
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
        self.ended || self.caught_up || (self.backlog.is_none() && self.frontier >= new_from)
    }

    /// Marks the frame as new if it follows the backlog.
    fn judge(&self, frame: Frame, new_from: Nanos) -> Frame {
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
    pub fn with_window(self, longest: Duration, new_from: Nanos) -> TimeMerge {
        TimeMerge {
            window: Some(ReorderWindow {
                longest,
                new_from,
                began: Instant::now(),
                due: None,
                is_open: false,
            }),
            ..self
        }
    }

    /// Enables sorting through a temporary file if there are too many partitions. With `last`, only that many frames
    /// from the end are needed.
    pub fn with_runs(self, last: Option<usize>) -> TimeMerge {
        TimeMerge { many: Some((MANY, last)), ..self }
    }

    /// The directory for temporary files, if the external sort is in use.
    pub fn folder(&self) -> Option<&Path> {
        self.runs.as_ref().map(ExternalSort::folder)
    }

    /// When to call [`TimeMerge::flush_expired`] if no chunk arrives first.
    pub fn due(&self) -> Option<Instant> {
        let window = self.window.as_ref()?;
        if window.is_open || self.parts.is_empty() {
            return window.due;
        }
        let missing = self.parts.values().filter(|part| !part.has_caught_up(window.new_from));
        match missing.filter_map(|part| part.heard).max() {
            Some(heard) => window.due.max(Some(heard + SILENT)),
            None => window.due.into_iter().chain([window.began + SILENT]).min(),
        }
    }

    /// The time from which frames count as new.
    fn new_from(&self) -> Nanos {
        self.window.as_ref().map_or(Nanos::MAX, |window| window.new_from)
    }

    /// Emits every frame whose deadline has passed at `now`, and all frames ordered before it.
    pub fn look(&mut self, now: Instant, mut each: impl FnMut(&Frame, &[u8])) {
        if self.due().is_none_or(|due| due > now) {
            return;
        }
        let Some(window) = &mut self.window else { return };
        // Stop waiting for the rest of the backlog, and flush the frames that waited for it.
        let mut until = (!std::mem::replace(&mut window.is_open, true)).then_some(window.new_from);
        let is_over = |order, came| window.due(order, came).is_some_and(|due| due <= now);
        let mut over = Vec::new();
        for (number, part) in &self.parts {
            let early = part.early.waiting().filter(|(order, came)| is_over(*order, *came));
            if let Some((order, _)) = early.max() {
                until = until.max(Some(order));
                over.push(*number);
            }
        }
        // Expired frames also stop waiting for earlier records of their own partition.
        for number in over {
            self.line_up(number, u64::MAX, now, None);
        }
        let Some(window) = &mut self.window else { return };
        window.due = None;
        for (order, came) in self.parts.values().flat_map(|part| part.early.waiting()) {
            window.expect(order, came);
        }
        for segment in self.parts.values().flat_map(|part| &part.waiting) {
            let left = &segment.frames[segment.next..];
            let waits = |frame: &Frame| window.due(frame.order, segment.came).is_some_and(|due| due > now);
            let done = left.partition_point(|frame| !waits(frame));
            let last = left[..done].last().filter(|last| last.order >= window.new_from);
            until = until.max(last.map(|last| last.order));
            if let Some(next) = left.get(done) {
                window.expect(next.order, segment.came);
            }
        }
        self.advance(until, &mut each);
    }

    /// Whether the backlog is complete: no more of it can arrive, and none of it is buffered.
    pub fn has_caught_up(&self) -> bool {
        let new_from = self.new_from();
        let done = |part: &MergePartition| {
            part.has_caught_up(new_from) && part.early.waiting().all(|(order, _)| order >= new_from)
        };
        let waits = self.heads.peek().is_some_and(|Reverse((order, _))| *order < new_from);
        let is_open = self.window.as_ref().is_some_and(|window| window.is_open);
        let is_over = is_open || !waits && self.parts.values().all(done);
        self.runs.is_none() && !self.parts.is_empty() && is_over
    }

    /// Adds a chunk and emits every frame that is ready. After an error, the call can be retried.
    pub fn add(
        &mut self,
        from: &ChunkOrigin,
        chunk: &Chunk,
        mut each: impl FnMut(&Frame, &[u8]),
    ) -> Result<(), Blocked> {
        if self.in_order && !chunk.frames.is_empty() {
            // All initial partitions are registered before the first frame arrives.
            if let Some((_, last)) = self.many.take().filter(|(many, _)| self.parts.len() > *many) {
                self.runs = Some(ExternalSort::new(SortLimits::default(), last));
            }
        }
        if let Some(runs) = &mut self.runs {
            runs.make_room()?;
        }
        self.take(from, chunk, &mut each);
        Ok(())
    }

    fn take(&mut self, from: &ChunkOrigin, chunk: &Chunk, each: &mut impl FnMut(&Frame, &[u8])) {
        let (number, new_from, now) = (from.partition, self.new_from(), Instant::now());
        let part = self
            .parts
            .entry(number)
            .or_insert_with(|| MergePartition { frontier: NO_TIME, ..MergePartition::default() });
        if part.is_awaited() {
            self.awaited.remove(&(part.frontier, number));
        }
        part.idle = from.caught_up;
        part.ended |= from.ended;
        part.caught_up |= from.caught_up || from.backlog.is_some_and(|backlog| backlog.sent);
        part.backlog = from.backlog.map(|backlog| backlog.last);
        part.heard = Some(now);
        if !self.in_order {
            for (at, frame) in chunk.frames.iter().enumerate() {
                each(&part.judge(*frame, new_from), chunk.body(at));
            }
            part.frontier = part.frontier.max(from.frontier);
            return;
        }
        part.early.add(chunk, from.held.is_some(), now);
        let held = from.held.filter(|_| !from.ended).unwrap_or(u64::MAX);
        self.line_up(number, held, now, from.lease.clone());
        let Some(part) = self.parts.get_mut(&number) else { return };
        if let Some(window) = &mut self.window {
            part.early.waiting().for_each(|(order, came)| window.expect(order, came));
            if part.caught_up {
                // The backlog is complete. For new frames, wait for this partition like for any other.
                part.idle = false;
                part.frontier = part.frontier.max(new_from);
            }
        }
        part.frontier = part.frontier.max(from.frontier);
        if part.is_awaited() {
            self.awaited.insert((part.frontier, number));
        }
        self.advance(None, each);
    }

    /// Moves frames that need not wait for the record `first_buffered` from the partition's reorder buffer into the
    /// merge.
    fn line_up(&mut self, number: usize, held: u64, now: Instant, lease: Option<Arc<dyn Lease>>) {
        let new_from = self.new_from();
        let Some(part) = self.parts.get_mut(&number) else { return };
        let mut chunk = part.early.take(held);
        if chunk.frames.is_empty() {
            return;
        }
        if part.is_awaited() {
            self.awaited.remove(&(part.frontier, number));
        }
        for frame in &mut chunk.frames {
            *frame = part.judge(Frame { order: frame.order.max(part.frontier), ..*frame }, new_from);
            part.frontier = frame.order;
            if let Some(window) = &mut self.window {
                window.expect(frame.order, now);
            }
        }
        if let Some(runs) = &mut self.runs {
            runs.add(number, &chunk);
            return;
        }
        if part.waiting.is_empty() {
            self.heads.push(Reverse((chunk.frames[0].order, number)));
        }
        let Chunk { bytes, frames, .. } = chunk;
        part.waiting.push_back(ChunkRemainder { bytes, frames, next: 0, came: now, _lease: lease });
    }

    /// Emits all remaining frames at the end of the input.
    pub fn finish(&mut self, mut each: impl FnMut(&Frame, &[u8]) -> io::Result<()>) -> Result<(), Blocked> {
        let mut numbers: Vec<usize> = self.parts.keys().copied().collect();
        numbers.sort_unstable();
        for number in numbers {
            if let Some(runs) = &mut self.runs {
                runs.make_room()?;
            }
            self.line_up(number, u64::MAX, Instant::now(), None);
        }
        if let Some(runs) = &mut self.runs {
            return runs.finish(|frame, body| each(frame, body).map_err(Blocked::Taker));
        }
        let mut taken = Ok(());
        self.advance(Some(Nanos::MAX), &mut |frame: &Frame, body: &[u8]| {
            if taken.is_ok() {
                taken = each(frame, body);
            }
        });
        taken.map_err(Blocked::Taker)
    }

    /// Emits the frames that are ready. Frames up to `until` are emitted without waiting for other partitions.
    fn advance(&mut self, until: Option<Nanos>, each: &mut impl FnMut(&Frame, &[u8])) {
        let hurried = |order| until.is_some_and(|until| order <= until);
        while let Some(&Reverse((order, number))) = self.heads.peek() {
            let awaited = self.awaited.first().copied().filter(|_| !hurried(order));
            if awaited.is_some_and(|awaited| awaited <= (order, number)) {
                return;
            }
            self.heads.pop();
            let next = self.heads.peek().map(|Reverse(head)| *head);
            let limit = [awaited, next].into_iter().flatten().min();
            let Some(part) = self.parts.get_mut(&number) else { continue };
            // Emit this partition's frames until another partition is next.
            while let Some(head) = part.head() {
                if limit.is_some_and(|limit| (head, number) >= limit) || (hurried(order) && !hurried(head)) {
                    self.heads.push(Reverse((head, number)));
                    break;
                }
                let Some(segment) = part.waiting.front_mut() else { break };
                each(&segment.frames[segment.next], segment.body());
                segment.next += 1;
                if segment.next == segment.frames.len() {
                    part.waiting.pop_front();
                }
            }
            if part.is_awaited() {
                self.awaited.insert((part.frontier, number));
            }
        }
    }
}

#[cfg(test)]
mod tests;
