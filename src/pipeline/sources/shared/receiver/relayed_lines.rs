//! The lines that a connection passes to the lanes, and their decoder.
//!
//! | Line | Meaning |
//! |---|---|
//! | `@` and a [`LineOrigin`] as JSON | The origin of the following lines. Every run of lines starts with one. |
//! | `T` or `J`, stream, `+` if truncated, time in 16 hex digits, text | An event. After `T` the text is JSON-escaped. |
//!
//! The ids of a chunk's events hash these lines, so their form must not change.

use std::sync::Arc;

use crate::base::event::escape::{escape_into, unescape_into};
use crate::base::event::{
    Batch, EventKey, NO_TIME, Nanos, Origin, OutputStream, Row, RowFlags, SharedOrigin, Span, StageState,
};
use crate::base::lexer::literals;
use crate::base::lexer::short_text::BLOCK;
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::decode::truncated_len;

/// The bytes before an event's text.
const HEADER_LEN: usize = 19;

/// The texts before the two values of an origin's line, and after the last. No JSON string has the second.
const BEFORE_ORIGIN: &[u8] = br#"@{"origin":"#;
const BEFORE_ENVELOPE: &[u8] = br#","envelope":""#;
const AFTER_ENVELOPE: &[u8] = br#""}"#;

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
#[derive(Clone, Debug, Default, PartialEq)]
pub(crate) struct LineOrigin {
    pub origin: Origin,
    pub envelope: String,
}

impl From<Origin> for LineOrigin {
    fn from(origin: Origin) -> LineOrigin {
        LineOrigin { origin, envelope: String::new() }
    }
}

/// Maximum size of the members beside a line. Kubernetes allows 256 KiB of annotations.
pub(crate) const MAX_ENVELOPE_BYTES: usize = 512 << 10;

/// A run of lines under construction.
#[derive(Debug, Default)]
pub(crate) struct Lines {
    pub bytes: Vec<u8>,
    pub events: u64,
    last: LineOrigin,
    /// The JSON of the last origin, without its envelope. It is empty before the first line.
    last_json: Vec<u8>,
}

impl Lines {
    /// Appends an event, whose text is truncated to `max_len` bytes.
    pub fn push(&mut self, origin: &LineOrigin, line: &Line<'_>, max_len: usize) {
        self.set_origin(origin);

        let out = &mut self.bytes;
        let is_long = line.text.len() > max_len;
        let text = if is_long { &line.text[..truncated_len(line.text, max_len)] } else { line.text };
        let kind = if line.is_json { b'J' } else { b'T' };
        let cut = if is_long || line.is_truncated { b'+' } else { b' ' };
        out.extend_from_slice(&[kind, b'0' + line.stream as u8, cut]);
        out.extend((0..16).rev().map(|place| b"0123456789abcdef"[(line.time >> (4 * place)) as usize & 15]));
        if line.is_json {
            out.extend_from_slice(text)
        } else {
            escape_into(text, out)
        }
        out.push(b'\n');
        self.events += 1;
    }

    /// Appends an origin's line, unless it equals the last. Each relayed line may have another envelope.
    fn set_origin(&mut self, next: &LineOrigin) {
        if self.last_json.is_empty() || self.last.origin != next.origin {
            self.last_json = serde_json::to_vec(&next.origin).expect("an origin is valid JSON");
            self.last.origin.clone_from(&next.origin);
        } else if self.last.envelope == next.envelope {
            return;
        }
        self.last.envelope.clone_from(&next.envelope);

        for part in [BEFORE_ORIGIN, &self.last_json, BEFORE_ENVELOPE] {
            self.bytes.extend_from_slice(part);
        }
        escape_into(next.envelope.as_bytes(), &mut self.bytes);
        self.bytes.extend_from_slice(AFTER_ENVELOPE);
        self.bytes.push(b'\n');
    }
}

/// Reads the origins' lines of a batch.
#[derive(Default)]
struct OriginReader<'a> {
    last_json: &'a [u8],
    /// It has no envelope.
    last: Arc<SharedOrigin>,
}

impl<'a> OriginReader<'a> {
    fn read(&mut self, line: &'a [u8]) -> Option<Arc<SharedOrigin>> {
        let values = line.strip_prefix(BEFORE_ORIGIN)?.strip_suffix(AFTER_ENVELOPE)?;
        let (json, rest) = values.split_at(literals::find(values, BEFORE_ENVELOPE)?);
        if json != self.last_json {
            self.last = SharedOrigin::with_envelope(serde_json::from_slice(json).ok()?, String::new());
            self.last_json = json;
        }

        let mut envelope = Vec::with_capacity(rest.len() + BLOCK);
        unescape_into(&rest[BEFORE_ENVELOPE.len()..], &mut envelope);
        let envelope = String::from_utf8(envelope).ok()?;
        Some(Arc::new(SharedOrigin { envelope, ..SharedOrigin::clone(&self.last) }))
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

    fn decode(&self, state: &mut CurrentOrigin, batch: &mut Batch, mut seq: u64) -> u64 {
        let first = batch.rows.len();
        let (buf, mut start, mut origin) = (batch.text.buf(), 0, None);
        let mut origins = OriginReader::default();
        for (number, end) in (batch.offset..).zip(memchr::memchr_iter(b'\n', buf)) {
            let at = std::mem::replace(&mut start, end + 1);
            let line = &buf[at..end];
            if line.starts_with(b"@") {
                state.0 = origins.read(line).unwrap_or_default();
                origin = None;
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
}

/// Decodes the [`Lines`] of a shipper, whose times say when it read them.
pub(crate) struct ShippedDecoder;

impl Decoder for ShippedDecoder {
    type State = CurrentOrigin;

    fn decode(&self, state: &mut CurrentOrigin, batch: &mut Batch, seq: u64) -> u64 {
        batch.is_shipped = true;
        Decoder::decode(&RelayedDecoder, state, batch, seq)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::lexer::short_text::lossy_str;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn an_origins_line_is_that_of_serde_json_and_is_read_back(
            origins in proptest::collection::vec((r#"(a|,"envelope":"|"\}|\\|é){0,2}"#, r#"(\{"a":"(\\"|\\n|é){0,40}"\})?"#), 1..6),
        ) {
            let line = Line { text: b"x", is_json: false, is_truncated: false, stream: OutputStream::None, time: 1 };
            let mut lines = Lines::default();
            let mut expected = Vec::new();
            for (name, envelope) in origins {
                let origin = Origin { labels: vec![(name.clone(), name)], ..Origin::default() };
                let next = LineOrigin { origin, envelope };
                lines.push(&next, &line, 10);
                expected.push(next);
            }
            expected.dedup();

            let written = Vec::from_iter(lines.bytes.split(|byte| *byte == b'\n').filter(|line| line.starts_with(b"@")));
            assert_eq!(written.len(), expected.len());
            let mut reader = OriginReader::default();
            for (line, LineOrigin { origin, envelope }) in written.into_iter().zip(expected) {
                let theirs = [serde_json::to_string(&origin).unwrap(), serde_json::to_string(&envelope).unwrap()];
                assert_eq!(lossy_str(line), format!(r#"@{{"origin":{},"envelope":{}}}"#, theirs[0], theirs[1]));
                let read = reader.read(line).unwrap();
                assert_eq!((&read.origin, &read.envelope), (&origin, &envelope));
            }
        }
    }
}
