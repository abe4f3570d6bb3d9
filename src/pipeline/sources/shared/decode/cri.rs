//! The CRI log format of Kubernetes container runtimes: one `TIME STREAM TAGS TEXT` per line.
//!
//! * Tag `P` marks a partial line that continues in the stream's next record, `F` a full one. Further tags after a
//!   colon are ignored.
//! * The text is unescaped and may contain any bytes.
//! * A malformed line is kept as text, with the time of the previous line.

use memchr::memchr;

use super::partial_lines::SourceRecord;
use super::{
    ContainerLogState, file_offset, first_record_start, record_position, restore_text, row, take_text,
    truncated_len,
};
use crate::base::event::time::{TimeReader, parse_rfc3339};
use crate::base::event::{Batch, FlushReason, Nanos, OutputStream, RowFlags, Span};
use crate::pipeline::sources::shared::Decoder;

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
            seq += 1;
            self.decode_line(state, batch, buf, at, end, seq);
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
    fn decode_line(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        buf: &[u8],
        at: usize,
        end: usize,
        seq: u64,
    ) {
        let line = &buf[at..end];
        let found = parse_header(line, &mut state.clock);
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
        }
        let span = Span::in_buf(at + from, at + length);
        batch.counts.misframed += u64::from(found.is_none());
        if flags.has(RowFlags::TRUNCATED) || (!partial && state.parts.is_idle(stream)) {
            let mut row = row(span, time, stream, seq, position);
            (row.flags, row.offset) = (flags, offset);
            batch.rows.push(row);
            return;
        }
        let part =
            SourceRecord { bytes: &line[from..length], span, time, stream, seq, position, offset, partial };
        state.parts.push(batch, &part, self.max_len, |_| true);
    }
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
