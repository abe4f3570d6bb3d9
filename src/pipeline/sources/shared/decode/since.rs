//! Drops records older than a given time.

use std::sync::Arc;

use serde_json::Value;

use crate::base::event::stage_state::DynStageState;
use crate::base::event::{Batch, DropReason, FlushReason, NO_TIME, Nanos};
use crate::pipeline::sources::shared::DynDecoder;

/// A decoder wrapper that drops records before `since`. Records without an engine time are kept.
pub struct SinceFilter {
    decoder: Arc<dyn DynDecoder>,
    since: Nanos,
}

impl SinceFilter {
    /// Wraps `decoder`.
    pub fn wrap(decoder: Arc<dyn DynDecoder>, since: Nanos) -> Arc<dyn DynDecoder> {
        Arc::new(SinceFilter { decoder, since })
    }

    fn filter(&self, batch: &mut Batch, from: usize) {
        for row in from..batch.rows.len() {
            let time = batch.rows[row].engine_time;
            if time != NO_TIME && time < self.since {
                batch.drop_row(row, DropReason::Filtered);
            }
        }
    }
}

impl DynDecoder for SinceFilter {
    fn start(&self) -> Box<dyn DynStageState> {
        self.decoder.start()
    }
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        self.decoder.restore(saved)
    }
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64 {
        let from = batch.rows.len();
        let seq = self.decoder.decode(state, batch, seq);
        self.filter(batch, from);
        seq
    }
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let from = batch.rows.len();
        self.decoder.flush(state, batch, now, end);
        self.filter(batch, from);
    }
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        self.decoder.first_record_len(bytes)
    }
}
