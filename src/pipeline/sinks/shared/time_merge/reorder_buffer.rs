//! Restores the read order of one partition's frames.
//!
//! * A lane buffers a record that may continue, so later records of other streams can overtake it. The lane reports the
//!   first buffered record, and later ones wait here, so that order and `--tail` match `docker logs`.
//! * A record moves back by at most [`MAX_REORDER_DISTANCE`] records; if it arrives later, it goes before the frames
//!   that are still buffered. This bounds the buffer and makes the order independent of chunk boundaries.
//! * An event derived from a much older record keeps its arrival position.

use std::time::Instant;

use super::{Chunk, Frame, Nanos};

/// How many records may overtake an earlier one: about one second of a busy container.
pub(super) const MAX_REORDER_DISTANCE: u64 = 4096;

/// Frames that wait for earlier records.
#[derive(Debug, Default)]
pub(super) struct ReorderBuffer {
    bytes: Vec<u8>,
    frames: Vec<OrderedFrame>,
    /// The highest position assigned so far.
    highest: u64,
}

#[derive(Debug)]
struct OrderedFrame {
    /// Sequence number of the frame's record, or of the record that it arrived after.
    position: u64,
    frame: Frame,
    start: usize,
    end: usize,
    arrived_at: Instant,
}

impl ReorderBuffer {
    /// Adds a chunk that arrived at `now`. Unless `numbered` is set, frames keep their arrival order.
    pub(super) fn add(&mut self, chunk: &Chunk, numbered: bool, now: Instant) {
        let before = self.bytes.len();
        self.frames.reserve(chunk.frames.len());
        for (at, frame) in chunk.frames.iter().enumerate() {
            let position = match frame.key.index {
                0 if numbered => frame.key.seq.max(self.highest.saturating_sub(MAX_REORDER_DISTANCE)),
                _ => self.highest,
            };
            self.highest = self.highest.max(position);
            let (start, end) = (before + chunk.start(at), before + frame.end as usize);
            self.frames.push(OrderedFrame { position, frame: *frame, start, end, arrived_at: now });
        }
        self.bytes.extend_from_slice(&chunk.bytes);
        // Stable sort: frames with equal positions keep their arrival order.
        self.frames.sort_by_key(|entry| entry.position);
    }

    /// Removes and returns the frames whose order is final, given that `first_missing` is the first record still to
    /// arrive.
    pub(super) fn take_ready(&mut self, first_missing: u64) -> Chunk {
        let ready = self.frames.partition_point(|entry| {
            entry.position < first_missing || entry.position + MAX_REORDER_DISTANCE <= self.highest
        });
        let rest = self.frames.split_off(ready);
        let ready = std::mem::replace(&mut self.frames, rest);
        let mut left = Vec::new();
        for entry in &mut self.frames {
            let start = left.len();
            left.extend_from_slice(&self.bytes[entry.start..entry.end]);
            (entry.start, entry.end) = (start, left.len());
        }

        let mut bytes = std::mem::replace(&mut self.bytes, left);
        let mut end = 0;
        let is_in_order = ready.iter().all(|entry| entry.start == std::mem::replace(&mut end, entry.end));
        if is_in_order && 2 * end >= bytes.len() {
            // Usually the frames have arrived in order, and need no copy.
            bytes.truncate(end);
        } else {
            bytes = Vec::from_iter(ready.iter().map(|entry| &bytes[entry.start..entry.end])).concat();
        }

        let frames = ready.iter().scan(0, |end, entry| {
            *end += (entry.end - entry.start) as u32;
            Some(Frame { end: *end, ..entry.frame })
        });
        Chunk { bytes, frames: frames.collect(), ..Chunk::default() }
    }

    /// The sort key and arrival time of each buffered frame.
    pub(super) fn waiting(&self) -> impl Iterator<Item = (Nanos, Instant)> {
        self.frames.iter().map(|entry| (entry.frame.order, entry.arrived_at))
    }
}
