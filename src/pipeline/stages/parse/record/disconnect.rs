//! Client disconnects, which the Python SDK logs as errors with a traceback.
//!
//! Both the message and the exceptions must match: the same exception in a tool is a failure, and so is another
//! exception in the transport. The raw record keeps the traceback.

use crate::base::event::{Batch, Cell, Level, Row, RowFlags};
use crate::base::lexer::literals;
use crate::base::lexer::short_text::split_lines;
use crate::pipeline::grammar::line_shape::is_exception;

/// The only message that indicates a disconnect even without an exception.
const SSE_WRITER: &[u8] = b"Error in standalone SSE writer";

/// Messages of the HTTP transport's exception handlers.
const MESSAGES: [&[u8]; 8] = [
    SSE_WRITER,
    b"Error in standalone SSE response",
    b"Error in SSE writer",
    b"Error in message router",
    b"Error handling POST request",
    b"Exception in ASGI application",
    b"SSE response error",
    b"Stateless session crashed",
];

/// Makes the record a one-line INFO event if it reports a client disconnect.
#[inline(never)]
pub(super) fn downgrade(batch: &Batch, row: &mut Row) {
    let stored = batch.text.stored(row.message);
    let Some(&known) = MESSAGES.iter().find(|message| stored.starts_with(message)) else { return };
    let details = row.message.slice(known.len(), stored.len());
    // JSON loggers put the traceback in a field.
    let fields = batch.record_fields(row).iter().filter_map(|field| match field.value {
        Cell::Text(text) => Some(text),
        _ => None,
    });
    let (mut is_closed, mut has_details, mut scratch) = (false, !details.is_empty(), Vec::new());
    for span in fields.chain([details]) {
        let text = batch.text.plain(span, &mut scratch);
        has_details |= literals::find(text, b"Traceback").is_some();
        for line in split_lines(text) {
            // An exception group draws a margin. Other indented lines are source code.
            let margin = line.trim_ascii_start().strip_prefix(b"| ").or_else(|| line.strip_prefix(b": "));
            let line = margin.unwrap_or(line).trim_ascii_end();
            let path = &line[..memchr::memchr(b':', line).unwrap_or(line.len())];
            if path.contains(&b' ') {
                continue;
            }
            match path.rsplit(|b| *b == b'.').next().unwrap_or(path) {
                b"ClosedResourceError" | b"BrokenResourceError" | b"ClientDisconnect" => is_closed = true,
                b"ExceptionGroup" => {}
                _ if is_exception(line) || path == b"Exception" => return,
                _ => {}
            }
        }
    }
    if is_closed || known == SSE_WRITER && !has_details {
        row.level = Some(Level::Info);
        row.message = row.message.slice(0, known.len());
        row.flags.set(RowFlags::PARSED);
    }
}
