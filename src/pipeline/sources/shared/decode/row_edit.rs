//! Wraps a decoder, and changes the rows that it adds. The saved state is that of the wrapped decoder.

use std::sync::Arc;

use serde_json::Value;

use crate::base::event::stage_state::DynStageState;
use crate::base::event::{Batch, FlushReason, Nanos};
use crate::pipeline::sources::shared::DynDecoder;

/// Calls `edit` after each decoding and each flush, with the index of the first new row.
pub(crate) fn edit_rows(
    decoder: Arc<dyn DynDecoder>,
    edit: impl Fn(&mut Batch, usize) + Send + Sync + 'static,
) -> Arc<dyn DynDecoder> {
    Arc::new(RowEditor { decoder, edit })
}

struct RowEditor<F> {
    decoder: Arc<dyn DynDecoder>,
    edit: F,
}

impl<F: Fn(&mut Batch, usize) + Send + Sync> DynDecoder for RowEditor<F> {
    fn start(&self) -> Box<dyn DynStageState> {
        self.decoder.start()
    }
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        self.decoder.restore(saved)
    }
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64 {
        let first_row = batch.rows.len();
        let seq = self.decoder.decode(state, batch, seq);
        (self.edit)(batch, first_row);
        seq
    }
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let first_row = batch.rows.len();
        self.decoder.flush(state, batch, now, end);
        (self.edit)(batch, first_row);
    }
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        self.decoder.first_record_len(bytes)
    }
}
