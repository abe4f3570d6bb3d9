//! Container lifecycle events, which the source generates as JSON lines.
//!
//! An event has its container's `image`, and an exit has `exit_code` and `stop_requested`, so that an export explains itself.

use memchr::memchr;
use serde_json::{Value, json};

use super::row;
use crate::base::event::{
    Batch, Cell, EventKey, Field, Level, NO_TIME, OutputStream, RecordField, RowFlags, StageState,
};
use crate::pipeline::sources::shared::Decoder;

/// Decodes lifecycle events.
#[derive(Debug)]
pub struct LifecycleDecoder;

/// Empty state: the decoder is stateless.
#[derive(Clone, Debug, Default)]
pub struct LifecycleState;

impl Decoder for LifecycleDecoder {
    type State = LifecycleState;

    fn decode(&self, _state: &mut LifecycleState, batch: &mut Batch, mut seq: u64) -> u64 {
        // Copying is cheap: these lines are few and short.
        let all = batch.text.buf().to_vec();
        let mut rest = all.as_slice();
        let image = batch.partition.origin.origin.image.as_ref().map(|name| batch.text.push(name.as_bytes()));
        while !rest.is_empty() {
            let end = memchr(b'\n', rest).map_or(rest.len(), |at| at + 1);
            let line: Value = serde_json::from_slice(&rest[..end]).unwrap_or_default();
            rest = &rest[end..];
            seq += 1;
            let message = batch.text.push(line["text"].as_str().unwrap_or_default().as_bytes());
            let kind = batch.text.push(line["kind"].as_str().unwrap_or_default().as_bytes());
            let time = line["time"].as_i64().unwrap_or(NO_TIME);
            let mut row = row(message, time, OutputStream::None, seq, 0);
            row.level = line["level"].as_str().and_then(|level| Level::parse(level.as_bytes()));
            row.flags.set(RowFlags::EMITTED);
            // A record field has no type in the schema, so it cannot conflict with a log line's `exit_code`.
            let code = line["exit_code"].as_i64().map(|code| ("exit_code", Cell::Int(code)));
            let requested = line["stop_requested"].as_bool().map(|is| ("stop_requested", Cell::Bool(is)));
            row.fields_start = batch.pairs.len() as u32;
            for (name, value) in code.into_iter().chain(requested) {
                let key = batch.text.push(name.as_bytes());
                batch.pairs.push(RecordField { key, value });
                row.fields_len += 1;
            }
            batch.rows.push(row);
            batch.set(batch.rows.len() - 1, Field::EVENT_KIND, Cell::Text(kind));
            if let Some(image) = image {
                batch.set(batch.rows.len() - 1, Field::IMAGE, Cell::Text(image));
            }
        }
        seq
    }
}

impl StageState for LifecycleState {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> Value {
        json!({ "version": 1 })
    }

    fn restore(_saved: &Value) -> Result<LifecycleState, String> {
        Ok(LifecycleState)
    }
}
