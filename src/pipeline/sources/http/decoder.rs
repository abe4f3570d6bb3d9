//! Decodes request bodies into lines, numbered per request.

use std::sync::Arc;

use crate::base::event::{Batch, NO_TIME};
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::sources::shared::decode::{LineDecoder, edit_rows};

/// Creates a decoder of request lines, which truncates them at `max_line_bytes`.
pub(super) fn request_decoder(max_line_bytes: usize) -> Arc<dyn DynDecoder> {
    edit_rows(Arc::new(LineDecoder::plain(max_line_bytes)), number_rows)
}

/// A line's position is its index in the request, starting at [`Batch::offset`] for each batch. Its timestamp defaults to the
/// request time.
fn number_rows(batch: &mut Batch, first_row: usize) {
    let (offset, read_at) = (batch.offset, batch.read_at);
    for (number, row) in batch.rows[first_row..].iter_mut().enumerate() {
        row.position = offset + number as u64;
        if row.timestamp == NO_TIME {
            row.timestamp = read_at;
        }
    }
}
