//! The CRI log format of Kubernetes container runtimes: one `TIME STREAM TAGS TEXT` per line.
//!
//! * Tag `P` marks a partial line that continues in the stream's next record, `F` a full one. Further tags after a
//!   colon are ignored.
//! * The text is unescaped and may contain any bytes.
//! * A malformed line is kept as text, with the time of the previous line.
//! * A crash or a full disk leaves a line without its end, and the next record follows it directly. That record has a
//!   header that is not older than the torn line's, unless the runtime has stamped both streams at once. A header that a program
//!   quotes is older.

use std::ops::Range;

use memchr::{memchr, memrchr};

use super::partial_lines::{PartLink, SourceRecord};
use super::{
    ContainerLogState, file_offset, first_record_start, record_position, restore_text, row, take_text,
    truncated_len,
};
use crate::base::event::time::{TimeReader, parse_rfc3339};
use crate::base::event::{Batch, FlushReason, Nanos, OutputStream, RowFlags, Span};
use crate::base::lexer::literals;
use crate::pipeline::sources::shared::Decoder;

/// The length of the date with which a header starts.
const DATE_LEN: usize = "2026-01-27".len();

/// The greatest length of the time that follows it.
const MAX_CLOCK_LEN: usize = "T16:47:30.123456789+02:00".len();

/// Decodes the CRI log format.
#[derive(Debug)]
pub struct Cri {
    max_len: usize,
    is_verbatim: bool,
}

impl Cri {
    /// Creates a decoder that truncates records to `max_len` bytes.
    pub fn new(max_len: usize) -> Cri {
        Cri { max_len, is_verbatim: false }
    }

    /// Creates a decoder whose records are the whole lines.
    pub(super) fn verbatim(max_len: usize) -> Cri {
        Cri { max_len, is_verbatim: true }
    }
}

pub(super) struct CriLine {
    pub(super) time: Nanos,
    pub(super) stream: OutputStream,
    partial: bool,
    text_start: usize,
}

impl Decoder for Cri {
    type State = ContainerLogState;

    fn decode(&self, state: &mut ContainerLogState, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = take_text(batch);
        let buf = text.buf();
        let mut at = first_record_start(batch, buf, seq);
        while at < buf.len() {
            let end = memchr(b'\n', &buf[at..]).map_or(buf.len(), |length| at + length);
            loop {
                seq += 1;
                at = self.decode_record(state, batch, buf, at..end, seq);
                if at == end {
                    break;
                }
            }
            at = end + 1;
        }
        restore_text(batch, text);
        seq
    }

    fn flush(&self, state: &mut ContainerLogState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        state.parts.flush(batch, now, end);
    }
}

impl Cri {
    /// Decodes the first record of a line, and returns its end. That is the line's, unless the record is torn.
    fn decode_record(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        buf: &[u8],
        range: Range<usize>,
        seq: u64,
    ) -> usize {
        let at = range.start;
        let line = &buf[range];
        let found = parse_header(line, &mut state.clock);
        let next_record = if self.is_verbatim { None } else { find_next_record(line, found.as_ref()) };
        let is_torn = next_record.is_some();
        let line = &line[..next_record.unwrap_or(line.len())];
        let end = at + line.len();

        let (time, stream) =
            found.as_ref().map_or((state.last_time, OutputStream::None), |f| (f.time, f.stream));
        state.last_time = time;
        let ordinal = state.ordinals.next(stream, time);
        let position = record_position(batch, at, ordinal, seq);
        let offset = file_offset(batch, at);
        let (partial, text_start) =
            found.as_ref().filter(|_| !self.is_verbatim).map_or((false, 0), |f| (f.partial, f.text_start));
        // Strip a terminal's carriage return only at the end of a full line.
        let mut length = if partial { line.len() } else { line.strip_suffix(b"\r").unwrap_or(line).len() };
        let from = text_start.min(length);
        let mut flags = RowFlags::default();
        if length > self.max_len {
            length = truncated_len(line, self.max_len).max(from);
            flags.set(RowFlags::TRUNCATED);
            batch.counts.truncated += 1;
            state.parts.abandon(batch, stream);
        }
        let span = Span::in_buf(at + from, at + length);
        batch.counts.misframed += u64::from(found.is_none() || is_torn);
        let is_fragment = partial || is_torn && found.is_some();
        if flags.has(RowFlags::TRUNCATED) || (!is_fragment && state.parts.is_idle(stream)) {
            let mut row = row(span, time, stream, seq, position);
            (row.flags, row.offset) = (flags, offset);
            batch.rows.push(row);
            return end;
        }

        let bytes = &line[from..length];
        let part = SourceRecord { bytes, span, time, stream, seq, position, offset, partial: is_fragment };
        state.parts.push(batch, &part, self.max_len, PartLink::Order);
        if is_torn {
            state.parts.abandon(batch, stream);
        }
        end
    }
}

/// The longest time between a runtime's stamp on a line and its write, during which the other stream may write a later line.
const MAX_STREAM_LAG: Nanos = 100_000_000;

/// The start of a record that was appended to a torn line. `header` is the line's own, unless that is torn too.
#[inline]
fn find_next_record(line: &[u8], header: Option<&CriLine>) -> Option<usize> {
    let text_start = header.map_or(1, |header| header.text_start);
    let mut stream_at = text_start + DATE_LEN;
    loop {
        stream_at += literals::find(line.get(stream_at..)?, b" std")?;
        let clock_from = stream_at.saturating_sub(MAX_CLOCK_LEN).max(text_start + DATE_LEN);
        if let Some(clock_at) = memrchr(b'T', &line[clock_from..stream_at]) {
            let start = clock_from + clock_at - DATE_LEN;
            let next = parse_header(&line[start..], &mut TimeReader::default());
            let follows = |next: CriLine, own: &CriLine| {
                next.time >= own.time || next.stream != own.stream && own.time - next.time < MAX_STREAM_LAG
            };
            if next.is_some_and(|next| header.is_none_or(|own| follows(next, own))) {
                return Some(start);
            }
        }
        stream_at += 1;
    }
}

/// Whether a line continues in the next record of its stream.
pub(super) fn is_part(line: &[u8]) -> bool {
    parse_header(line, &mut TimeReader::default()).is_some_and(|header| header.partial)
}

/// Parses the header of a line.
pub(super) fn parse_header(line: &[u8], clock: &mut TimeReader) -> Option<CriLine> {
    let time_end = memchr(b' ', line.get(..40.min(line.len()))?)?;
    let head = &line[..time_end];
    if !head.first()?.is_ascii_digit() {
        return None;
    }
    let rest = line.get(time_end + 1..)?;
    let (stream, rest) = match rest.strip_prefix(b"stdout ") {
        Some(rest) => (OutputStream::Stdout, rest),
        None => (OutputStream::Stderr, rest.strip_prefix(b"stderr ")?),
    };
    let tags = &rest[..memchr(b' ', rest).unwrap_or(rest.len())];
    let more = match tags {
        [b'F'] | [b'F', b':', ..] => false,
        [b'P'] | [b'P', b':', ..] => true,
        // A carriage return follows the tag only if the text is empty.
        [b'F', b'\r'] => false,
        _ => return None,
    };
    let text = (line.len() - rest.len() + tags.len() + 1).min(line.len());
    let time = clock.read_utc(head).or_else(|| parse_rfc3339(head))?;
    Some(CriLine { time, stream, partial: more, text_start: text })
}

#[cfg(test)]
mod tests;
