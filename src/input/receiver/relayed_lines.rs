//! The lines that a connection passes to the lanes, and their decoder.
//!
//! | Line | Meaning |
//! |---|---|
//! | `@` and a [`LineOrigin`] as JSON | The origin of the following lines. Every run of lines starts with one. |
//! | `T` or `J`, stream, `+` if truncated, time in 16 hex digits, text | An event. After `T` the text is JSON-escaped. |

use std::io::Write as _;
use std::sync::Arc;

use crate::event::escape::escape_into;
use crate::event::{
    Batch, EventKey, FlushReason, NO_TIME, Nanos, Origin, OutputStream, Row, RowFlags, SharedOrigin, Span,
    StageState,
};
use crate::input::Decoder;
use crate::input::decode::truncated_len;

/// The bytes before an event's text.
const HEADER_LEN: usize = 19;

/// One event.
pub(crate) struct Line<'a> {
    pub text: &'a [u8],
    /// The text is JSON, so it has no line break.
    pub is_json: bool,
    pub is_truncated: bool,
    pub stream: OutputStream,
    pub time: Nanos,
}

/// An origin with its [envelope](SharedOrigin::envelope).
#[derive(Clone, Debug, Default, PartialEq, serde::Serialize, serde::Deserialize)]
pub(crate) struct LineOrigin {
    pub origin: Origin,
    pub envelope: String,
}

impl From<Origin> for LineOrigin {
    fn from(origin: Origin) -> LineOrigin {
        LineOrigin { origin, envelope: String::new() }
    }
}

/// Maximum size of a name that becomes part of an origin. Stages keep origins for a long time.
pub(crate) const MAX_NAME_BYTES: usize = 1024;

/// Maximum size of the members beside a line. Kubernetes allows 256 KiB of annotations.
pub(crate) const MAX_ENVELOPE_BYTES: usize = 512 << 10;

/// A sender's name for something, within [`MAX_NAME_BYTES`].
pub(crate) fn to_name(text: impl AsRef<[u8]>) -> String {
    let text = text.as_ref();
    String::from_utf8_lossy(&text[..truncated_len(text, MAX_NAME_BYTES)]).into_owned()
}

/// A run of lines under construction.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    pub bytes: Vec<u8>,
    pub events: u64,
    origin: Option<LineOrigin>,
}

impl Lines {
    /// Appends an event, whose text is truncated to `max_len` bytes.
    pub fn push(&mut self, origin: &LineOrigin, line: &Line<'_>, max_len: usize) {
        let out = &mut self.bytes;
        if self.origin.as_ref() != Some(origin) {
            out.push(b'@');
            serde_json::to_writer(&mut *out, origin).expect("an origin is valid JSON");
            out.push(b'\n');
            match &mut self.origin {
                // Each relayed line has another envelope.
                Some(last) if last.origin == origin.origin => last.envelope.clone_from(&origin.envelope),
                last => *last = Some(origin.clone()),
            }
        }
        let is_long = line.text.len() > max_len;
        let text = if is_long { &line.text[..truncated_len(line.text, max_len)] } else { line.text };
        let (kind, cut) =
            (if line.is_json { 'J' } else { 'T' }, if is_long || line.is_truncated { '+' } else { ' ' });
        write!(out, "{kind}{}{cut}{:016x}", line.stream as u8, line.time)
            .expect("writing to a Vec cannot fail");
        if line.is_json {
            out.extend_from_slice(text)
        } else {
            escape_into(text, out)
        }
        out.push(b'\n');
        self.events += 1;
    }
}

/// Decodes [`Lines`].
pub(crate) struct RelayedDecoder;

/// The origin from the last origin line, which an earlier batch of the run may have held.
#[derive(Clone, Debug, Default)]
pub(crate) struct CurrentOrigin(Arc<SharedOrigin>);

impl StageState for CurrentOrigin {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> serde_json::Value {
        serde_json::Value::Null
    }

    fn restore(_saved: &serde_json::Value) -> Result<CurrentOrigin, String> {
        Ok(CurrentOrigin::default())
    }
}

impl Decoder for RelayedDecoder {
    type State = CurrentOrigin;

    fn start(&self) -> CurrentOrigin {
        CurrentOrigin::default()
    }

    fn decode(&self, state: &mut CurrentOrigin, batch: &mut Batch, mut seq: u64) -> u64 {
        let first = batch.rows.len();
        let (buf, mut start, mut origin) = (batch.text.buf(), 0, None);
        for (number, end) in (batch.offset..).zip(memchr::memchr_iter(b'\n', buf)) {
            let at = std::mem::replace(&mut start, end + 1);
            let line = &buf[at..end];
            if let Some(json) = line.strip_prefix(b"@") {
                let next: LineOrigin = serde_json::from_slice(json).unwrap_or_default();
                (state.0, origin) = (SharedOrigin::with_envelope(next.origin, next.envelope), None);
                continue;
            }
            let origin = *origin.get_or_insert_with(|| {
                batch.origins.push(state.0.clone());
                // A batch is too small for 65,536 origins.
                (batch.origins.len() - 1) as u16
            });
            let time = std::str::from_utf8(&line[3..HEADER_LEN])
                .ok()
                .and_then(|digits| u64::from_str_radix(digits, 16).ok());
            let time = time.map(u64::cast_signed).filter(|time| *time != NO_TIME).unwrap_or(batch.read_at);
            let span = Span::in_buf(at + HEADER_LEN, end).escaped(line[0] == b'T');
            let stream =
                [OutputStream::None, OutputStream::Stdout, OutputStream::Stderr][usize::from(line[1] - b'0')];
            seq += 1;
            let mut row = Row {
                raw: span,
                message: span,
                engine_time: time,
                timestamp: time,
                key: EventKey { seq, index: 0 },
                position: number,
                records: 1,
                origin,
                stream,
                ..Row::default()
            };
            if line[2] == b'+' {
                row.flags.set(RowFlags::TRUNCATED);
                batch.counts.truncated += 1;
            }
            batch.rows.push(row);
        }
        batch.add_envelopes(&batch.rows_in_envelopes(first));
        seq
    }

    fn flush(&self, _state: &mut CurrentOrigin, _batch: &mut Batch, _now: Nanos, _end: FlushReason) {}
}
