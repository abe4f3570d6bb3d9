//! A queue of frames that spills bodies to temporary files.

use std::collections::VecDeque;
use std::io;

use super::body_store::{BodyStore, StoredBody};
use crate::base::event::Nanos;
use crate::pipeline::sinks::shared::Frame;

/// Frames in arrival order.
#[derive(Debug, Default)]
pub struct FrameQueue {
    frames: VecDeque<QueuedFrame>,
    bodies: BodyStore,
}

#[derive(Debug)]
struct QueuedFrame {
    time: Nanos,
    group: u32,
    body: StoredBody,
}

impl FrameQueue {
    /// Number of frames.
    pub fn len(&self) -> usize {
        self.frames.len()
    }

    /// Whether there are no frames.
    pub fn is_empty(&self) -> bool {
        self.frames.is_empty()
    }

    /// Appends a frame.
    pub fn push(&mut self, frame: &Frame, body: &[u8]) {
        let body = self.bodies.store(body);
        self.frames.push_back(QueuedFrame { time: frame.time, group: frame.group, body });
    }

    /// Removes the first frame and returns its time and body. After an error, the call can be retried.
    pub fn pop(&mut self) -> io::Result<Option<(Nanos, Vec<u8>)>> {
        let Some(QueuedFrame { time, body, .. }) = self.frames.front() else { return Ok(None) };
        let first = (*time, body.read()?);
        self.drop_first();
        Ok(Some(first))
    }

    /// Discards the first frame.
    pub(super) fn drop_first(&mut self) {
        if let Some(first) = self.frames.pop_front() {
            self.bodies.release(&first.body);
        }
    }

    /// Discards the frames whose group `keeps` rejects.
    pub(super) fn retain(&mut self, keeps: impl Fn(u32) -> bool) {
        self.frames.retain(|frame| {
            let is_kept = keeps(frame.group);
            if !is_kept {
                self.bodies.release(&frame.body);
            }
            is_kept
        });
    }
}
