//! Joins the parts of split lines.
//!
//! * Parts are buffered until the last one arrives, up to the record length limit per stream.
//! * After a timeout flush, the rest of the line becomes a separate record.
//! * The joined record has the key, time and position of its first part.

use serde::{Deserialize, Serialize};

use crate::base::event::escape::unescape_into;
use crate::base::event::{
    Batch, EventKey, FileOffset, FlushReason, Nanos, OutputStream, Row, RowFlags, SECOND, Span,
};

/// Timeout after which a partial line is flushed, so that it is visible if the program stalls mid-line. The same as for
/// multiline records joined by time.
const FLUSH_TIMEOUT: Nanos = SECOND;

/// The unfinished records of a partition, one per stream.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(transparent)]
pub(crate) struct PartialLines {
    buffered: [Option<PartialLine>; 3],
}

#[derive(Clone, Debug, Serialize, Deserialize)]
struct PartialLine {
    #[serde(rename = "text", with = "base64_text")]
    bytes: Vec<u8>,
    escaped: bool,
    time: Nanos,
    seq: u64,
    #[serde(rename = "place")]
    position: u64,
    #[serde(default)]
    offset: FileOffset,
    #[serde(with = "super::hex_seed")]
    seed: u128,
    records: u32,
    /// The record length limit was reached.
    #[serde(rename = "full")]
    truncated: bool,
}

/// One record of the source, a whole line or a part.
pub(crate) struct SourceRecord<'a> {
    pub(crate) bytes: &'a [u8],
    /// Location of `bytes` in the batch.
    pub(crate) span: Span,
    pub(crate) time: Nanos,
    pub(crate) stream: OutputStream,
    pub(crate) seq: u64,
    pub(crate) position: u64,
    pub(crate) offset: FileOffset,
    /// The line continues in the next record.
    pub(crate) partial: bool,
}

impl SourceRecord<'_> {
    /// Its row, as a whole line.
    #[inline(always)]
    pub(crate) fn to_row(&self) -> Row {
        Row { offset: self.offset, ..super::row(self.span, self.time, self.stream, self.seq, self.position) }
    }
}

impl PartialLines {
    /// Whether nothing is buffered for this stream.
    #[inline]
    pub(crate) fn is_idle(&self, stream: OutputStream) -> bool {
        self.buffered[stream as usize].is_none()
    }

    /// Adds a record as a row, or buffers it. `joins` receives the time of the buffered line and decides whether the
    /// record continues it.
    pub(crate) fn push(
        &mut self,
        batch: &mut Batch,
        part: &SourceRecord<'_>,
        max_len: usize,
        joins: impl Fn(Nanos) -> bool,
    ) {
        let slot = &mut self.buffered[part.stream as usize];
        if let Some(mut line) = slot.take() {
            if joins(line.time) {
                line.append(part, max_len);
                batch.counts.joined += 1;
                if part.partial {
                    *slot = Some(line);
                } else {
                    line.emit(batch, part.stream, false);
                }
                return;
            }
            line.emit(batch, part.stream, false);
        }
        if part.partial {
            *slot = Some(PartialLine::new(part, batch.seeds[0]));
            return;
        }
        batch.rows.push(part.to_row());
    }

    pub(crate) fn flush(&mut self, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        for stream in [OutputStream::None, OutputStream::Stdout, OutputStream::Stderr] {
            let slot = &mut self.buffered[stream as usize];
            let is_due = |line: &mut PartialLine| match reason {
                // The source may be reading a backlog, so the rest of the line may still arrive.
                FlushReason::LivePause => false,
                FlushReason::Idle => line.time.saturating_add(FLUSH_TIMEOUT) < now,
                FlushReason::ContainerExit
                | FlushReason::EndOfText
                | FlushReason::EndOfInput
                | FlushReason::Stop => true,
            };
            if let Some(line) = slot.take_if(is_due) {
                line.emit(batch, stream, true);
            }
        }
    }

    pub(crate) fn pending_keys(&self) -> Vec<EventKey> {
        self.buffered.iter().flatten().map(|held| EventKey { seq: held.seq, index: 0 }).collect()
    }
}

impl PartialLine {
    fn new(part: &SourceRecord<'_>, seed: u128) -> PartialLine {
        PartialLine {
            bytes: part.bytes.to_vec(),
            escaped: part.span.is_escaped(),
            time: part.time,
            seq: part.seq,
            position: part.position,
            offset: part.offset,
            seed,
            records: 1,
            truncated: false,
        }
    }

    fn append(&mut self, part: &SourceRecord<'_>, max_len: usize) {
        // Escaping differs if the reader switched between the log file and the API mid-line.
        let mut unescaped = Vec::new();
        let mut bytes = part.bytes;
        if self.escaped != part.span.is_escaped() {
            let escaped = if self.escaped { &self.bytes } else { part.bytes };
            unescape_into(escaped, &mut unescaped);
            if std::mem::take(&mut self.escaped) {
                self.bytes = std::mem::take(&mut unescaped);
            } else {
                bytes = &unescaped;
            }
        }
        // A part is added whole or not at all: escapes and characters are never split.
        self.truncated |= self.bytes.len() + bytes.len() > max_len;
        if !self.truncated {
            self.bytes.extend_from_slice(bytes);
        }
        self.records += 1;
    }

    fn emit(self, batch: &mut Batch, stream: OutputStream, incomplete: bool) {
        let span = batch.text.push(&self.bytes).escaped(self.escaped);
        let mut row = super::row(span, self.time, stream, self.seq, self.position);
        (row.records, row.offset) = (self.records, self.offset);
        if self.truncated {
            row.flags.set(RowFlags::TRUNCATED);
            batch.counts.truncated += 1;
        }
        if incomplete {
            row.flags.set(RowFlags::PARTIAL);
        }
        row.seed = match batch.seeds.iter().position(|&seed| seed == self.seed) {
            Some(at) => at as u16,
            None => {
                batch.seeds.push(self.seed);
                (batch.seeds.len() - 1) as u16
            }
        };
        batch.rows.push(row);
    }
}

mod base64_text {
    use base64::prelude::{BASE64_STANDARD, Engine as _};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub(super) fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&BASE64_STANDARD.encode(bytes))
    }

    pub(super) fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        BASE64_STANDARD.decode(String::deserialize(d)?).map_err(D::Error::custom)
    }
}
