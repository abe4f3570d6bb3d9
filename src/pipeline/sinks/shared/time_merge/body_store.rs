//! Keeps the bodies of waiting frames: in memory up to a limit, and then in temporary files.
//!
//! * The files are unlinked, and each is closed with its last body.
//! * If a file cannot be written, bodies stay in memory.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;
use std::sync::Arc;

/// Bytes of bodies in memory, and per temporary file.
const SEGMENT_SIZE: usize = 64 << 20;

#[derive(Debug, Default)]
pub(super) struct BodyStore {
    in_memory: usize,
    /// The file being written, and its length.
    segment: Option<(Arc<File>, usize)>,
    cannot_spill: bool,
}

#[derive(Debug)]
pub(super) enum StoredBody {
    Memory(Box<[u8]>),
    Spilled { file: Arc<File>, offset: u32, length: u32 },
}

impl BodyStore {
    /// Returns the room of a body that is no longer needed.
    pub fn release(&mut self, body: &StoredBody) {
        self.in_memory -= body.memory();
    }

    pub fn store(&mut self, body: &[u8]) -> StoredBody {
        if self.in_memory + body.len() > SEGMENT_SIZE && !self.cannot_spill {
            match self.spill(body) {
                Ok(spilled) => return spilled,
                Err(cause) => {
                    self.cannot_spill = true;
                    tracing::warn!(%cause, "cannot write a temporary file, so waiting records stay in memory; set TMPDIR to another directory");
                }
            }
        }
        self.in_memory += body.len();
        StoredBody::Memory(body.into())
    }

    fn spill(&mut self, body: &[u8]) -> io::Result<StoredBody> {
        let (file, offset) = match self.segment.take() {
            Some((file, length)) if length < SEGMENT_SIZE => (file, length),
            _ => (Arc::new(tempfile::tempfile()?), 0),
        };
        file.write_all_at(body, offset as u64)?;
        self.segment = Some((file.clone(), offset + body.len()));
        Ok(StoredBody::Spilled { file, offset: offset as u32, length: body.len() as u32 })
    }
}

impl StoredBody {
    fn memory(&self) -> usize {
        match self {
            StoredBody::Memory(bytes) => bytes.len(),
            StoredBody::Spilled { .. } => 0,
        }
    }

    pub fn read(&self) -> io::Result<Vec<u8>> {
        match self {
            StoredBody::Memory(bytes) => Ok(bytes.to_vec()),
            StoredBody::Spilled { file, offset, length } => {
                let mut bytes = vec![0; *length as usize];
                file.read_exact_at(&mut bytes, u64::from(*offset))?;
                Ok(bytes)
            }
        }
    }
}
