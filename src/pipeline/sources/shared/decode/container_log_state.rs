//! The state that the json-file, CRI and Docker stream decoders keep between batches.

use serde_json::{Value, json};

use super::Ordinals;
use super::partial_lines::PartialLines;
use crate::base::event::time::TimeReader;
use crate::base::event::{EventKey, NO_TIME, Nanos, StageState};

/// Per-partition state of a decoder whose records have an engine time and a stream.
#[derive(Clone, Debug)]
pub struct ContainerLogState {
    pub(super) clock: TimeReader,
    pub(super) last_time: Nanos,
    pub(super) ordinals: Ordinals,
    pub(super) parts: PartialLines,
}

impl Default for ContainerLogState {
    fn default() -> ContainerLogState {
        ContainerLogState {
            clock: TimeReader::default(),
            last_time: NO_TIME,
            ordinals: Ordinals::default(),
            parts: PartialLines::default(),
        }
    }
}

impl StageState for ContainerLogState {
    fn pending_keys(&self) -> Vec<EventKey> {
        self.parts.pending_keys()
    }

    fn save(&self) -> Value {
        json!({
            "version": 1,
            "last": self.last_time,
            "ordinals": self.ordinals,
            "parts": self.parts,
        })
    }

    fn restore(saved: &Value) -> Result<ContainerLogState, String> {
        let state = || {
            Some(ContainerLogState {
                clock: TimeReader::default(),
                last_time: saved["last"].as_i64()?,
                ordinals: serde_json::from_value(saved["ordinals"].clone()).ok()?,
                parts: serde_json::from_value(saved["parts"].clone()).ok()?,
            })
        };
        if saved["version"] != 1 {
            return Err(format!("unknown decoder state version {}", saved["version"]));
        }
        state().ok_or_else(|| "invalid decoder state".to_owned())
    }
}
