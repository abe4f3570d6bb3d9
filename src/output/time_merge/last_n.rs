//! Keeps the last N frames of a stream, for `--tail`.
//!
//! * Context frames do not count towards N; they are kept or dropped with their match.
//! * Frames of other partitions may be interleaved between a match and its context.
//! * A new frame is not part of the tail, and ends it.

use std::collections::VecDeque;

use rustc_hash::FxHashSet;

use super::Frame;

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

/// The last frames of a stream.
#[derive(Debug)]
pub struct LastFrames {
    limit: usize,
    frames: VecDeque<(Frame, Vec<u8>)>,
    bytes: usize,
    dropped: u64,
    /// Numbers of the retained matches, in order.
    matches: VecDeque<u32>,
    /// The same numbers, plus those of matches for which only leading context has arrived.
    retained: FxHashSet<u32>,
    /// Matches whose trailing context may also belong to the next match, which has not arrived yet.
    open: FxHashSet<u32>,
}

/// Memory limit of a tail. Beyond it the oldest frames are dropped, even if fewer than requested remain.
const MAX_TAIL_BYTES: usize = 64 << 20;

impl LastFrames {
    /// Keeps the last `limit` frames.
    pub fn new(limit: usize) -> LastFrames {
        LastFrames {
            limit,
            frames: VecDeque::new(),
            bytes: 0,
            dropped: 0,
            matches: VecDeque::new(),
            retained: FxHashSet::default(),
            open: FxHashSet::default(),
        }
    }

    /// Adds a frame, evicting the oldest if there are too many.
    pub fn push(&mut self, frame: &Frame, body: &[u8]) {
        let role = FrameRole::from_group(frame.group);
        if self.limit == 0 || matches!(role, FrameRole::After(number) if !self.retained.contains(&number)) {
            self.dropped += 1;
            return;
        }
        let limit = if role == FrameRole::Alone { self.limit } else { usize::MAX };
        let mut buffer = Vec::new();
        while self.frames.len() >= limit || self.bytes + body.len() > MAX_TAIL_BYTES {
            let Some(old) = self.drop_first() else { break };
            buffer = old;
        }
        buffer.clear();
        buffer.extend_from_slice(body);
        self.bytes += buffer.len();
        self.frames.push_back((*frame, buffer));
        match role {
            FrameRole::Before(number) => drop(self.retained.insert(number)),
            FrameRole::Between(number) => drop(self.open.insert(number)),
            FrameRole::Match(number) => {
                self.open.remove(&number.wrapping_sub(1));
                self.retained.insert(number);
                self.matches.push_back(number);
                self.evict_oldest_match();
            }
            FrameRole::Alone | FrameRole::New | FrameRole::After(_) => {}
        }
    }

    /// Evicts the oldest match and its context if there are too many matches.
    fn evict_oldest_match(&mut self) {
        if self.matches.len() <= self.limit {
            return;
        }
        if let Some(oldest) = self.matches.pop_front() {
            self.retained.remove(&oldest);
        }
        while self.frames.front().is_some_and(|(frame, _)| !self.may_keep(frame)) {
            self.drop_first();
        }
    }

    /// Whether a frame may still be part of the final tail.
    fn may_keep(&self, frame: &Frame) -> bool {
        let is_open = matches!(FrameRole::from_group(frame.group), FrameRole::Between(number) if self.open.contains(&number));
        is_open || self.keeps(frame)
    }

    fn drop_first(&mut self) -> Option<Vec<u8>> {
        let (_, body) = self.frames.pop_front()?;
        self.bytes -= body.len();
        self.dropped += 1;
        Some(body)
    }

    /// Whether a frame is in the tail or is context of a match in it.
    fn keeps(&self, frame: &Frame) -> bool {
        match FrameRole::from_group(frame.group) {
            FrameRole::Alone | FrameRole::New => true,
            FrameRole::Match(number) | FrameRole::Before(number) | FrameRole::After(number) => {
                self.retained.contains(&number)
            }
            FrameRole::Between(number) => {
                self.retained.contains(&number) || self.retained.contains(&(number + 1))
            }
        }
    }

    /// The frames, first to last.
    pub fn iter(&self) -> impl Iterator<Item = (&Frame, &[u8])> {
        let kept = self.frames.iter().filter(|(frame, _)| self.keeps(frame));
        kept.map(|(frame, body)| (frame, &body[..]))
    }

    /// Number of frames dropped before the tail.
    pub fn dropped(&self) -> u64 {
        self.dropped
    }
}
