//! The multiplexed log stream of the Docker API. Each [frame](crate::containers::log_frames) has a record, `TIME text\n`.
//!
//! * The source splits the stream into these frames, also for TTY containers, and limits their length.
//! * Rows and ids are the same as when reading the container's log file.
//! * Partial lines are joined as in [`JsonFile`](super::JsonFile), or up to the next newline if timestamps have only
//!   whole seconds.

use memchr::memchr;

use super::json_file::SPLIT_LEN;
use super::partial_lines::{PartLink, SourceRecord};
use super::{
    ContainerLogState, Ordinals, StreamPositions, record_position, restore_text, row, take_text,
    truncated_len,
};
use crate::base::event::time::parse_rfc3339;
use crate::base::event::{Batch, FlushReason, Nanos, OutputStream, RowFlags, Span};
use crate::containers::log_frames::{HEADER_LEN, first_frame_len};
use crate::pipeline::sources::shared::Decoder;

/// Decodes frames.
#[derive(Debug)]
pub struct DockerStream {
    max_len: usize,
    until_newline: bool,
    resume_after: StreamPositions,
}

impl DockerStream {
    /// Creates a decoder that truncates records to `max_len` bytes. With `until_newline`, partial lines are joined up
    /// to the next newline regardless of their timestamps. Ordinals continue from `resume_after`.
    pub fn new(max_len: usize, until_newline: bool, resume_after: StreamPositions) -> DockerStream {
        DockerStream { max_len, until_newline, resume_after }
    }

    fn decode_frame(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        frame: &[u8],
        at: usize,
        seq: u64,
    ) {
        let stream = stream_of(frame[0]);
        let record = &frame[HEADER_LEN..];
        let (body, whole) = match record.strip_suffix(b"\n") {
            Some(body) => (body.strip_suffix(b"\r").unwrap_or(body), true),
            None => (record, false),
        };
        let space = memchr(b' ', &body[..body.len().min(40)]).unwrap_or(body.len());
        let head = &body[..space];
        let time = state.clock.read_utc(head).or_else(|| parse_rfc3339(head));
        let from = if time.is_some() { (space + 1).min(body.len()) } else { 0 };
        batch.counts.misframed += u64::from(time.is_none());
        let time = time.unwrap_or(state.last_time);
        state.last_time = time;
        let ordinal = state.ordinals.next(stream, time);
        let position = record_position(batch, at, ordinal, seq);
        let (mut text, mut flags) = (&body[from..], RowFlags::default());
        if text.len() > self.max_len {
            text = &text[..truncated_len(text, self.max_len)];
            flags.set(RowFlags::TRUNCATED);
            batch.counts.truncated += 1;
            state.parts.abandon(batch, stream);
        }
        let start = at + HEADER_LEN + from;
        let span = Span::in_buf(start, start + text.len());
        let partial = !whole && (self.until_newline || text.len() >= SPLIT_LEN);
        if flags.has(RowFlags::TRUNCATED) || !partial && state.parts.is_idle(stream) {
            let mut row = row(span, time, stream, seq, position);
            row.flags = flags;
            batch.rows.push(row);
            return;
        }
        let part =
            SourceRecord { bytes: text, span, time, stream, seq, position, offset: None.into(), partial };
        let link = if self.until_newline { PartLink::Order } else { PartLink::SameTime };
        state.parts.push(batch, &part, self.max_len, link);
    }
}

/// Maps the first byte of a frame header to its stream.
pub fn stream_of(byte: u8) -> OutputStream {
    match byte {
        1 => OutputStream::Stdout,
        2 => OutputStream::Stderr,
        _ => OutputStream::None,
    }
}

/// Parses the timestamp at the start of a record.
pub fn time_of(clock: &mut crate::base::event::time::TimeReader, record: &[u8]) -> Option<Nanos> {
    let head = &record[..record.len().min(40)];
    let end = memchr::memchr3(b' ', b'\n', b'\r', head).unwrap_or(head.len());
    clock.read_utc(&head[..end]).or_else(|| parse_rfc3339(&head[..end]))
}

impl Decoder for DockerStream {
    type State = ContainerLogState;

    fn start(&self) -> ContainerLogState {
        ContainerLogState { ordinals: Ordinals::after(&self.resume_after), ..ContainerLogState::default() }
    }

    fn decode(&self, state: &mut ContainerLogState, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = take_text(batch);
        let buf = text.buf();
        let mut at = 0;
        while at < buf.len() {
            let end = at + first_frame_len(&buf[at..]);
            if end - at >= HEADER_LEN {
                seq += 1;
                self.decode_frame(state, batch, &buf[at..end], at, seq);
            }
            at = end;
        }
        restore_text(batch, text);
        seq
    }

    fn flush(&self, state: &mut ContainerLogState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        state.parts.flush(batch, now, end);
    }

    fn first_record_len(&self, bytes: &[u8]) -> usize {
        first_frame_len(bytes)
    }
}

#[cfg(test)]
mod tests;
