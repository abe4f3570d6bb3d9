//! Records of `journalctl -o json`.
//!
//! * A message with control characters or invalid UTF-8 is written as a list of bytes.
//! * A level in the message overrides `PRIORITY`, which often only reflects the output stream.

use super::{JsonReader, JsonRecord, PickedMembers};
use crate::base::event::json::JsonType;
use crate::base::event::{Batch, Span};
use crate::base::lexer::ansi;
use crate::pipeline::grammar::formats;

impl JsonReader {
    /// Decodes the message of the document in `span` and applies its level.
    #[cold]
    pub(super) fn read_journal(
        &self,
        batch: &mut Batch,
        span: Span,
        doc: &mut JsonRecord,
        picked: &PickedMembers,
    ) {
        let Some(mut message) = doc.message else { return };
        doc.is_journal = true;
        if self.members[picked.message as usize].0.kind == JsonType::Array
            && let Ok(bytes) = serde_json::from_slice::<Vec<u8>>(batch.text.stored(message))
        {
            let mut text = Vec::with_capacity(bytes.len());
            ansi::strip_into(&bytes, &mut text);
            message = batch.text.push(String::from_utf8_lossy(text.trim_ascii_end()).as_bytes());
            doc.message = Some(message);
        }
        let level = self.members.get(picked.level as usize);
        if level.is_some_and(|(m, _)| &batch.text.stored(span)[m.key.0..m.key.1] != b"PRIORITY") {
            return;
        }
        let message = batch.text.make_plain(message);
        if let Some((level, word)) = formats::own_level(batch.text.stored(message)) {
            (doc.level, doc.extra.level_text) = (Some(level), message.slice(word.start, word.end));
        }
    }
}
