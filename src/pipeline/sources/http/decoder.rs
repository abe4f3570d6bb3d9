//! Decodes request bodies into lines, numbered per request.

use crate::base::event::{Batch, FlushReason, NO_TIME, Nanos};
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::decode::{LineDecoder, LineState};

/// Decodes request lines. A line's position is its index in the request, starting at [`Batch::offset`] for each batch.
/// Its timestamp defaults to the request time.
#[derive(Debug)]
pub(super) struct RequestDecoder(LineDecoder);

impl RequestDecoder {
    /// Creates a decoder that truncates lines at `max_line_bytes`.
    pub(super) fn new(max_line_bytes: usize) -> RequestDecoder {
        RequestDecoder(LineDecoder::plain(max_line_bytes))
    }
}

impl Decoder for RequestDecoder {
    type State = LineState;

    fn start(&self) -> LineState {
        self.0.start()
    }

    fn decode(&self, state: &mut LineState, batch: &mut Batch, seq: u64) -> u64 {
        let before = batch.rows.len();
        let seq = self.0.decode(state, batch, seq);
        let (offset, read_at) = (batch.offset, batch.read_at);
        for (number, row) in batch.rows[before..].iter_mut().enumerate() {
            row.position = offset + number as u64;
            if row.timestamp == NO_TIME {
                row.timestamp = read_at;
            }
        }
        seq
    }

    fn flush(&self, state: &mut LineState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        self.0.flush(state, batch, now, end);
    }
}
