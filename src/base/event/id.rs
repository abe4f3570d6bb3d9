//! Event ids: stable 128-bit hashes of an event's origin and position.
//!
//! An id never depends on the read time, batching or reader, so an event replayed after a restart keeps its id. If a
//! source's position can name other text at another time, the source hashes the text into the seed or the position.
//!
//! Version 1 is XXH3-128 over these little-endian inputs: `b"mcpp1"`, the origin's seed (16 bytes), stream (1), engine
//! time or 0 (8), position (8), records joined (4), index (4). If a record carries an id, that id is the seed, and the
//! record's own event keeps it unchanged.

use std::fmt;

use xxhash_rust::xxh3::xxh3_128;

use super::batch::{Batch, Row};
use super::partition::Identity;

/// An event's id, stable across re-reads.
#[derive(Clone, Copy, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct EventId(pub u128);

impl EventId {
    /// The id of a row of a batch.
    pub fn from_row(batch: &Batch, row: &Row) -> EventId {
        let seed = batch.seeds[usize::from(row.seed)];
        if batch.partition.identity == Identity::Record && row.records == 1 && row.key.index == 0 {
            return EventId(seed);
        }
        let mut input = [0u8; 46];
        input[..5].copy_from_slice(b"mcpp1");
        input[5..21].copy_from_slice(&seed.to_le_bytes());
        let time = match batch.partition.identity {
            Identity::Container => row.engine_time,
            Identity::File | Identity::Stream | Identity::Content | Identity::Record => 0,
        };
        input[21] = row.source_stream() as u8;
        input[22..30].copy_from_slice(&time.to_le_bytes());
        input[30..38].copy_from_slice(&row.position.to_le_bytes());
        input[38..42].copy_from_slice(&row.records.to_le_bytes());
        input[42..46].copy_from_slice(&row.key.index.to_le_bytes());
        EventId(xxh3_128(&input))
    }

    /// Parses 32 hexadecimal digits.
    pub fn parse(text: &str) -> Option<EventId> {
        (text.len() == 32).then(|| u128::from_str_radix(text, 16).ok().map(EventId))?
    }
}

impl fmt::Display for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:032x}", self.0)
    }
}

impl fmt::Debug for EventId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}
