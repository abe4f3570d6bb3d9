//! A queue of frames that spills bodies to temporary files.
//!
//! * The files are unlinked, and each is closed with its last frame.
//! * If a file cannot be written, bodies stay in memory.

use std::collections::VecDeque;
use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

use crate::base::event::Nanos;
use crate::pipeline::sinks::shared::Frame;

/// Bytes of bodies in memory, and per temporary file.
const SEGMENT_SIZE: usize = 64 << 20;

/// Frames in arrival order.
#[derive(Debug, Default)]
pub struct FrameQueue {
    frames: VecDeque<QueuedFrame>,
    in_memory: usize,
    /// The file being written, and its length.
    segment: Option<(Arc<File>, usize)>,
    cannot_spill: bool,
}

#[derive(Debug)]
struct QueuedFrame {
    time: Nanos,
    group: u32,
    body: QueuedBody,
}

#[derive(Debug)]
enum QueuedBody {
    Memory(Box<[u8]>),
    Spilled { file: Arc<File>, offset: u32, length: u32 },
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
        let body = self.store(body);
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
        self.in_memory -= self.frames.pop_front().map_or(0, |frame| frame.body.memory());
    }

    /// Discards the frames whose group `keeps` rejects.
    pub(super) fn retain(&mut self, keeps: impl Fn(u32) -> bool) {
        self.frames.retain(|frame| keeps(frame.group));
        self.in_memory = self.frames.iter().map(|frame| frame.body.memory()).sum();
    }

    fn store(&mut self, body: &[u8]) -> QueuedBody {
        if self.in_memory + body.len() > SEGMENT_SIZE && !self.cannot_spill {
            match self.spill(body) {
                Ok(spilled) => return spilled,
                Err(cause) => {
                    self.cannot_spill = true;
                    tracing::warn!(%cause, "cannot write a temporary file, so the tail stays in memory; set TMPDIR to another directory");
                }
            }
        }
        self.in_memory += body.len();
        QueuedBody::Memory(body.into())
    }

    fn spill(&mut self, body: &[u8]) -> io::Result<QueuedBody> {
        let (file, offset) = match self.segment.take() {
            Some((file, length)) if length < SEGMENT_SIZE => (file, length),
            _ => (Arc::new(tempfile::tempfile()?), 0),
        };
        file.write_all_at(body, offset as u64)?;
        self.segment = Some((file.clone(), offset + body.len()));
        Ok(QueuedBody::Spilled { file, offset: offset as u32, length: body.len() as u32 })
    }
}

impl QueuedBody {
    fn memory(&self) -> usize {
        match self {
            QueuedBody::Memory(bytes) => bytes.len(),
            QueuedBody::Spilled { .. } => 0,
        }
    }

    fn read(&self) -> io::Result<Vec<u8>> {
        match self {
            QueuedBody::Memory(bytes) => Ok(bytes.to_vec()),
            QueuedBody::Spilled { file, offset, length } => {
                let mut bytes = vec![0; *length as usize];
                file.read_exact_at(&mut bytes, u64::from(*offset))?;
                Ok(bytes)
            }
        }
    }
}
