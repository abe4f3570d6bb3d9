//! Keeps the last N frames of a stream, for `--tail`.
//!
//! * Context frames do not count towards N; they are kept or dropped with their match.
//! * Frames of other partitions may be interleaved between a match and its context.
//! * A new frame is not part of the tail, and ends it.

use std::collections::VecDeque;

use rustc_hash::FxHashSet;

use super::Frame;
use super::frame_queue::FrameQueue;

/// A frame's role in a tail, stored in [`Frame::group`].
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum FrameRole {
    /// A counted frame without context.
    Alone,
    /// A counted match with this number.
    Match(u32),
    /// Context before the match with this number.
    Before(u32),
    /// Context after the match with this number.
    After(u32),
    /// Context after this match, and possibly before the next one.
    Between(u32),
    /// A frame that arrived after the backlog.
    New,
}

impl FrameRole {
    /// Encodes the role as a group number. Only the low 29 bits of a match number are kept.
    pub fn to_group(self) -> u32 {
        match self {
            FrameRole::Alone => 0,
            FrameRole::Match(number) => number << 3 | 1,
            FrameRole::Before(number) => number << 3 | 2,
            FrameRole::After(number) => number << 3 | 3,
            FrameRole::Between(number) => number << 3 | 4,
            FrameRole::New => 5,
        }
    }

    /// The inverse of [`FrameRole::to_group`].
    pub fn from_group(group: u32) -> FrameRole {
        match (group & 7, group >> 3) {
            (1, number) => FrameRole::Match(number),
            (2, number) => FrameRole::Before(number),
            (3, number) => FrameRole::After(number),
            (4, number) => FrameRole::Between(number),
            (5, _) => FrameRole::New,
            _ => FrameRole::Alone,
        }
    }
}

/// Number of evicted matches that are remembered. A multiline match is emitted late and then moved back to its place, so
/// its leading context can arrive after its eviction.
const REMEMBERED_EVICTIONS: usize = 1 << 16;

/// The last frames of a stream.
#[derive(Debug)]
pub struct LastFrames {
    limit: usize,
    frames: FrameQueue,
    matches: TailMatches,
    /// Number of frames after the last removal of evicted matches and their context.
    compacted_len: usize,
}

/// The matches in a tail.
#[derive(Debug, Default)]
struct TailMatches {
    /// Their numbers, in order.
    numbers: VecDeque<u32>,
    /// The same numbers, plus those of matches for which only leading context has arrived.
    retained: FxHashSet<u32>,
    /// Matches whose trailing context may also belong to the next match, which has not arrived yet.
    open: FxHashSet<u32>,
    /// The latest evicted matches, and the generation before them.
    evicted: [FxHashSet<u32>; 2],
}

impl LastFrames {
    /// Keeps the last `limit` frames.
    pub fn new(limit: usize) -> LastFrames {
        LastFrames { limit, frames: FrameQueue::default(), matches: TailMatches::default(), compacted_len: 0 }
    }

    /// Adds a frame, evicting the oldest if there are too many.
    pub fn push(&mut self, frame: &Frame, body: &[u8]) {
        let role = FrameRole::from_group(frame.group);
        if self.limit == 0 || self.matches.is_orphan(role) {
            return;
        }
        while role == FrameRole::Alone && self.frames.len() >= self.limit {
            self.frames.drop_first();
        }
        self.frames.push(frame, body);
        self.matches.add(role, self.limit);
        // Evicted frames may be anywhere in the queue. Waiting until it has doubled keeps the cost linear.
        if self.frames.len() > 2 * self.compacted_len {
            self.frames.retain(|group| self.matches.may_keep(FrameRole::from_group(group)));
            self.compacted_len = self.frames.len();
        }
    }

    /// Ends the stream and returns the tail.
    pub fn finish(mut self) -> FrameQueue {
        self.frames.retain(|group| self.matches.keeps(FrameRole::from_group(group)));
        self.frames
    }
}

impl TailMatches {
    /// Records a frame's role, evicting the oldest match if there are more than `limit`.
    fn add(&mut self, role: FrameRole, limit: usize) {
        match role {
            FrameRole::Before(number) => drop(self.retained.insert(number)),
            FrameRole::Between(number) => drop(self.open.insert(number)),
            FrameRole::Match(number) => {
                // A match that shares no context with its predecessor skips a number.
                self.open.remove(&number.wrapping_sub(1));
                self.open.remove(&number.wrapping_sub(2));
                self.retained.insert(number);
                self.numbers.push_back(number);
                if self.numbers.len() > limit
                    && let Some(oldest) = self.numbers.pop_front()
                {
                    self.evict(oldest);
                }
            }
            FrameRole::Alone | FrameRole::New | FrameRole::After(_) => {}
        }
    }

    fn evict(&mut self, number: u32) {
        self.retained.remove(&number);
        if self.evicted[0].len() == REMEMBERED_EVICTIONS {
            self.evicted[1] = std::mem::take(&mut self.evicted[0]);
        }
        self.evicted[0].insert(number);
    }

    /// Whether an arriving frame is context of a match that has left the tail.
    fn is_orphan(&self, role: FrameRole) -> bool {
        match role {
            FrameRole::Before(number) => self.evicted.iter().any(|evicted| evicted.contains(&number)),
            FrameRole::After(number) => !self.retained.contains(&number),
            _ => false,
        }
    }

    /// Whether a frame may still be part of the final tail.
    fn may_keep(&self, role: FrameRole) -> bool {
        matches!(role, FrameRole::Between(number) if self.open.contains(&number)) || self.keeps(role)
    }

    /// Whether a frame is in the tail or is context of a match in it.
    fn keeps(&self, role: FrameRole) -> bool {
        match role {
            FrameRole::Alone | FrameRole::New => true,
            FrameRole::Match(number) | FrameRole::Before(number) | FrameRole::After(number) => {
                self.retained.contains(&number)
            }
            FrameRole::Between(number) => {
                self.retained.contains(&number) || self.retained.contains(&(number + 1))
            }
        }
    }
}
