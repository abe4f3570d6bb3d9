//! Decodes the lines of a file or of standard input from an encoding that keeps ASCII as it is.
//!
//! Lines are decoded after they are split, so positions and ids count the stored bytes, whichever encoding is named.

use std::sync::{Arc, Once};

use super::{Framing, edit_rows};
use crate::base::event::Batch;
use crate::base::lexer::encoding::TextEncoding;
use crate::pipeline::sources::shared::DynDecoder;

/// Makes the decoder of `framing` convert rows to UTF-8, or mention those that should be UTF-8 and are not. A container's log is
/// not checked, because no setting names its encoding.
pub(crate) fn with_encoding(
    decoder: Arc<dyn DynDecoder>,
    framing: Framing,
    encoding: TextEncoding,
) -> Arc<dyn DynDecoder> {
    if encoding.is_utf8() && !matches!(framing, Framing::Lines(_)) {
        return decoder;
    }
    edit_rows(decoder, move |batch, first_row| convert(encoding, batch, first_row))
}

fn convert(encoding: TextEncoding, batch: &mut Batch, first_row: usize) {
    if encoding.is_utf8() && simdutf8::basic::from_utf8(batch.text.buf()).is_ok() {
        return;
    }

    let mut scratch = Vec::new();
    // The inside of a JSON string is UTF-8.
    for row in batch.rows[first_row..].iter_mut().filter(|row| !row.raw.is_escaped()) {
        let line = batch.text.plain(row.raw, &mut scratch);
        if encoding.is_utf8() {
            if simdutf8::basic::from_utf8(line).is_err() {
                return mention_invalid_bytes(&batch.partition.name);
            }
        } else if !line.is_ascii() {
            let text = encoding.decode_line(line).into_owned();
            row.raw = batch.text.push(text.as_bytes());
            row.message = row.raw;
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
