//! Decodes request bodies into lines, numbered per request.

use crate::event::{Batch, FlushReason, NO_TIME, Nanos};
use crate::input::Decoder;
use crate::input::decode::{LineDecoder, LineState};

/// Decodes request lines. A line's position is its index in the request, starting at [`Batch::offset`] for each batch.
/// Its timestamp defaults to the request time.
#[derive(Debug)]
pub(super) struct RequestDecoder(LineDecoder);

impl RequestDecoder {
    /// Creates a decoder that truncates lines at `max_line_bytes`.
    pub(super) fn new(longest: usize) -> RequestDecoder {
        RequestDecoder(LineDecoder::plain(longest))
    }
}

impl Decoder for RequestDecoder {
    type State = LineState;

    fn start(&self) -> LineState {
        self.0.start()
    }

    fn decode(&self, memory: &mut LineState, batch: &mut Batch, seq: u64) -> u64 {
        let before = batch.rows.len();
        let seq = self.0.decode(memory, batch, seq);
        let (offset, read_at) = (batch.offset, batch.read_at);
        for (number, row) in batch.rows[before..].iter_mut().enumerate() {
            row.place = offset + number as u64;
            if row.timestamp == NO_TIME {
                row.timestamp = read_at;
            }
        }
        seq
    }

    fn release(&self, memory: &mut LineState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        self.0.release(memory, batch, now, end);
    }
}
