//! Joins the parts of split lines.
//!
//! * Parts are buffered until the last one arrives, up to the record length limit per stream.
//! * After a timeout flush, the rest of the line becomes a separate record.
//! * A line whose last part never comes does not absorb the next record: see [`PartLink`].
//! * The joined record has the key, time and position of its first part.

mod part_text;

use serde::{Deserialize, Serialize};

use crate::base::event::escape::unescape_into;
use crate::base::event::{
    Batch, EventKey, FileOffset, FlushReason, Nanos, OutputStream, Row, RowFlags, SECOND, Span,
};
use crate::base::lexer::json;
use crate::pipeline::grammar::record_start::RecordStart;
use part_text::PartText;

/// Parts that a runtime logs within this time may stem from one call of a logger.
const SAME_WRITE: Nanos = SECOND / 1000;

/// A part of about this length has filled the buffer of a runtime, which has therefore split the line at an arbitrary
/// byte. conmon's is the smallest, with 8 KiB.
const FULL_PART_LEN: usize = 8000;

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
    text: PartText,
    escaped: bool,
    time: Nanos,
    /// The time of its last part, if it has several.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    last_time: Option<Nanos>,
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

/// What shows that a record continues the unfinished line of its stream.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum PartLink {
    /// All parts of a line have the same time.
    SameTime,
    /// Only their order. A text that starts a record by itself then shows that the line was torn.
    Order,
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

    /// Adds a record as a row, or buffers it.
    pub(crate) fn push(
        &mut self,
        batch: &mut Batch,
        part: &SourceRecord<'_>,
        max_len: usize,
        link: PartLink,
    ) {
        let slot = &mut self.buffered[part.stream as usize];
        if let Some(mut line) = slot.take() {
            if line.is_continued_by(part, link) {
                line.append(part, max_len);
                batch.counts.joined += 1;
                if part.partial {
                    *slot = Some(line);
                } else {
                    line.emit(batch, part.stream, false);
                }
                return;
            }
            line.emit(batch, part.stream, true);
        }
        if part.partial {
            *slot = Some(PartialLine::new(part, batch.seeds[0]));
            return;
        }
        batch.rows.push(part.to_row());
    }

    /// Emits the unfinished line of a stream, whose end cannot come any more.
    pub(crate) fn abandon(&mut self, batch: &mut Batch, stream: OutputStream) {
        if let Some(line) = self.buffered[stream as usize].take() {
            line.emit(batch, stream, true);
        }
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
            text: PartText::from(part.bytes),
            escaped: part.span.is_escaped(),
            time: part.time,
            last_time: None,
            seq: part.seq,
            position: part.position,
            offset: part.offset,
            seed,
            records: 1,
            truncated: false,
        }
    }

    fn is_continued_by(&self, part: &SourceRecord<'_>, link: PartLink) -> bool {
        if link == PartLink::SameTime {
            return part.time == self.time;
        }

        let is_same_write =
            part.time.abs_diff(self.last_time.unwrap_or(self.time)) < SAME_WRITE.unsigned_abs();
        if is_same_write && self.text.len() >= FULL_PART_LEN {
            return true;
        }

        let starts_record = match RecordStart::of(part.bytes) {
            RecordStart::Certain => true,
            // An unbuffered program writes the parts of its header one by one.
            RecordStart::Likely => !is_same_write,
            RecordStart::Unknown => false,
        };
        !starts_record || json::is_object(&[&self.text.to_bytes(), part.bytes].concat())
    }

    fn append(&mut self, part: &SourceRecord<'_>, max_len: usize) {
        self.records += 1;
        self.last_time = Some(part.time);
        if self.truncated {
            return;
        }

        // Escaping differs if the reader switched between the log file and the API mid-line. The limit counts no escapes.
        let fits = self.text.len() + part.bytes.len() <= max_len;
        if self.escaped && !(part.span.is_escaped() && fits) {
            let mut plain = Vec::new();
            unescape_into(&self.text.to_bytes(), &mut plain);
            self.text = PartText::from(&*plain);
            self.escaped = false;
        }
        let mut unescaped = Vec::new();
        let mut bytes = part.bytes;
        if part.span.is_escaped() && !self.escaped {
            unescape_into(bytes, &mut unescaped);
            bytes = &unescaped;
        }

        // A part is added whole or not at all: escapes and characters are never split.
        self.truncated = self.text.len() + bytes.len() > max_len;
        if !self.truncated {
            self.text.push(bytes);
        }
    }

    fn emit(self, batch: &mut Batch, stream: OutputStream, incomplete: bool) {
        let span = batch.text.push(&self.text.to_bytes()).escaped(self.escaped);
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
