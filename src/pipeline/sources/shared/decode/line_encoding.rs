//! Decodes the lines of a file or of standard input from an encoding that keeps ASCII as it is.
//!
//! Lines are decoded after they are split, so positions and ids count the stored bytes, whichever encoding is named.

use std::sync::{Arc, Once};

use serde_json::Value;

use super::Framing;
use crate::base::event::stage_state::DynStageState;
use crate::base::event::{Batch, FlushReason, Nanos};
use crate::base::lexer::encoding::TextEncoding;
use crate::pipeline::sources::shared::DynDecoder;

/// A decoder wrapper that converts rows to UTF-8, or mentions those that should be UTF-8 and are not.
pub struct LineEncoding {
    decoder: Arc<dyn DynDecoder>,
    encoding: TextEncoding,
}

impl LineEncoding {
    /// Wraps the decoder of `framing`. A container's log is not checked, because no setting names its encoding.
    pub fn wrap(
        decoder: Arc<dyn DynDecoder>,
        framing: Framing,
        encoding: TextEncoding,
    ) -> Arc<dyn DynDecoder> {
        if encoding.is_utf8() && !matches!(framing, Framing::Lines(_)) {
            return decoder;
        }
        Arc::new(LineEncoding { decoder, encoding })
    }

    fn convert(&self, batch: &mut Batch, first_row: usize) {
        if self.encoding.is_utf8() && simdutf8::basic::from_utf8(batch.text.buf()).is_ok() {
            return;
        }

        let mut scratch = Vec::new();
        // The inside of a JSON string is UTF-8.
        for row in batch.rows[first_row..].iter_mut().filter(|row| !row.raw.is_escaped()) {
            let line = batch.text.plain(row.raw, &mut scratch);
            if self.encoding.is_utf8() {
                if simdutf8::basic::from_utf8(line).is_err() {
                    return mention_invalid_bytes(&batch.partition.name);
                }
            } else if !line.is_ascii() {
                let text = self.encoding.decode_line(line).into_owned();
                row.raw = batch.text.push(text.as_bytes());
                row.message = row.raw;
            }
        }
    }
}

/// Warns of the first input of the process that is not UTF-8.
pub(crate) fn mention_invalid_bytes(input: &str) {
    static MENTION: Once = Once::new();
    MENTION.call_once(|| {
        tracing::warn!(
            "{input} has bytes that are not UTF-8, shown as \u{fffd}; name its encoding, as in \
             `--encoding windows-1252` or the source's `encoding: windows-1252`"
        );
    });
}

impl DynDecoder for LineEncoding {
    fn start(&self) -> Box<dyn DynStageState> {
        self.decoder.start()
    }
    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        self.decoder.restore(saved)
    }
    fn decode(&self, state: &mut dyn DynStageState, batch: &mut Batch, seq: u64) -> u64 {
        let first_row = batch.rows.len();
        let seq = self.decoder.decode(state, batch, seq);
        self.convert(batch, first_row);
        seq
    }
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        let first_row = batch.rows.len();
        self.decoder.flush(state, batch, now, end);
        self.convert(batch, first_row);
    }
    fn first_record_len(&self, bytes: &[u8]) -> usize {
        self.decoder.first_record_len(bytes)
    }
}
