//! Content-based record ids for named standard input, which has no positions.
//!
//! * A record's position is a chained hash of its text and all earlier records. Repeated lines get distinct ids,
//!   identical input gets identical ids, and two inputs diverge at their first difference.
//! * `parse` gives a multi-line record the position of its last line, which covers all of its text.
//! * The hash includes the engine time and the origin, which container engines write next to the text.

use std::sync::Arc;

use serde_json::{Value, json};
use xxhash_rust::xxh3::Xxh3;

use crate::base::event::stage_state::{DynStageState, downcast_state};
use crate::base::event::{Batch, EventKey, FlushReason, Nanos};
use crate::pipeline::sources::shared::DynDecoder;

/// A decoder wrapper that replaces record positions with content hashes.
pub struct ContentIds(Arc<dyn DynDecoder>);

struct ContentState {
    decoder: Box<dyn DynStageState>,
    /// Hash of the last record.
    last: u64,
}

impl ContentIds {
    /// Wraps `decoder`.
    pub fn wrap(decoder: Arc<dyn DynDecoder>) -> Arc<dyn DynDecoder> {
        Arc::new(ContentIds(decoder))
    }
}

impl ContentState {
    fn assign_hashes(&mut self, batch: &mut Batch, from: usize) {
        let mut scratch = Vec::new();
        for at in from..batch.rows.len() {
            let row = batch.rows[at];
            let mut hash = Xxh3::new();
            hash.update(&self.last.to_le_bytes());
            hash.update(&row.engine_time.to_le_bytes());
            hash.update(&batch.origin(&row).json);
            hash.update(b"\0");
            hash.update(batch.text.plain(row.raw, &mut scratch));
            self.last = hash.digest();
            batch.rows[at].position = self.last;
        }
    }
}

impl DynDecoder for ContentIds {
    fn start(&self) -> Box<dyn DynStageState> {
        Box::new(ContentState { decoder: self.0.start(), last: 0 })
    }
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        let last = saved["last"].as_u64().ok_or("invalid decoder state")?;
        Ok(Box::new(ContentState { decoder: self.0.restore(&saved["decoder"])?, last }))
    }
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64 {
        let (state, from) = (downcast_state::<ContentState>(state), batch.rows.len());
        let seq = self.0.decode(state.decoder.as_mut(), batch, seq);
        state.assign_hashes(batch, from);
        seq
    }
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let (state, from) = (downcast_state::<ContentState>(state), batch.rows.len());
        self.0.flush(state.decoder.as_mut(), batch, now, end);
        state.assign_hashes(batch, from);
    }
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        self.0.first_record_len(bytes)
    }
}

impl DynStageState for ContentState {
    fn snapshot(&self) -> Box<dyn DynStageState> {
        Box::new(ContentState { decoder: self.decoder.snapshot(), last: self.last })
    }
    fn pending_keys(&self) -> Vec<EventKey> {
        self.decoder.pending_keys()
    }
    fn save(&self) -> Value {
        json!({ "decoder": self.decoder.save(), "last": self.last })
    }
}
