//! Keeps an event that an earlier process has spooled from entering the spool again.
//!
//! A kill after a spill and before the next checkpoint leaves events both in the spool and after the saved position. Their
//! replay is dropped on arrival. Dropping a second copy only when it is sent would not survive another kill: by then the
//! first copy, the position and the sink's record of what it has written may all have moved on.

use std::ops::ControlFlow;

use rustc_hash::FxHashSet;

use super::spool::Spool;
use crate::pipeline::sinks::shared::{Chunk, Frame};

/// A replay has at most this many events: more than the sources read between two checkpoints.
const MAX_REPLAY: usize = 900_000;

/// The ids of at least the last [`MAX_REPLAY`] recovered events, cut to 64 bits.
#[derive(Debug, Default)]
pub(super) struct RecoveredIds {
    newer: FxHashSet<u64>,
    older: FxHashSet<u64>,
    /// The events that have arrived since the start.
    arrived: usize,
}

impl RecoveredIds {
    /// Adds the events that wait in a spool.
    pub(super) fn read(&mut self, spool: &Spool) {
        // Delivery reports an unreadable spool, and the replay of its events is then welcome.
        let _ = spool.peek(0, |entry, chunk| {
            let mut ids = Vec::from_iter(chunk.frames.iter().map(|frame| frame.id));
            for (from, to) in spool.acked_events(entry) {
                ids.iter_mut().take(to as usize).skip(from as usize).for_each(|id| *id = None);
            }

            if self.newer.len() >= MAX_REPLAY {
                self.older = std::mem::take(&mut self.newer);
            }
            self.newer.extend(ids.into_iter().flatten().map(|id| id.0 as u64));
            ControlFlow::Continue(())
        });
    }

    /// Removes the recovered events from a chunk, and returns their number.
    pub(super) fn remove_from(&mut self, chunk: &mut Chunk) -> usize {
        if self.newer.is_empty() && self.older.is_empty() {
            return 0;
        }

        let before = chunk.frames.len();
        let (mut start, mut kept_end) = (0, 0);
        chunk.frames.retain_mut(|frame| {
            let bytes = start..frame.end as usize;
            start = bytes.end;
            if self.take(frame) {
                return false;
            }
            chunk.bytes.copy_within(bytes.clone(), kept_end);
            kept_end += bytes.len();
            frame.end = kept_end as u32;
            true
        });
        chunk.bytes.truncate(kept_end);

        self.arrived += chunk.frames.len();
        if self.arrived > MAX_REPLAY {
            *self = RecoveredIds::default();
        }
        before - chunk.frames.len()
    }

    fn take(&mut self, frame: &Frame) -> bool {
        let Some(id) = frame.id.map(|id| id.0 as u64) else { return false };
        self.newer.remove(&id) || self.older.remove(&id)
    }
}
