//! The multiplexed log stream of the Docker API. Each frame is an 8-byte header (stream, three zeros, big-endian
//! length) and a record, `TIME text\n`.
//!
//! * The source splits the stream into these frames, also for TTY containers, and limits their length.
//! * Rows and ids are the same as when reading the container's log file.
//! * Partial lines are joined as in [`JsonFile`](super::JsonFile), or up to the next newline if timestamps have only
//!   whole seconds.

use memchr::memchr;

use super::json_file::{JsonFileState, PART};
use super::partial_lines::SourceRecord;
use super::{Ordinals, StreamPositions, cut_at, place, put_back, row, take_text};
use crate::event::time::parse_rfc3339;
use crate::event::{Batch, FlushReason, Nanos, OutputStream, RowFlags, Span};
use crate::input::Decoder;

/// Length of a frame header.
pub const HEAD: usize = 8;

/// Decodes frames.
#[derive(Debug)]
pub struct DockerStream {
    longest: usize,
    until_newline: bool,
    begin: StreamPositions,
}

impl DockerStream {
    /// Creates a decoder that truncates records to `max_len` bytes. With `until_newline`, partial lines are joined up
    /// to the next newline regardless of their timestamps. Ordinals continue from `resume_after`.
    pub fn new(longest: usize, until_newline: bool, begin: StreamPositions) -> DockerStream {
        DockerStream { longest, until_newline, begin }
    }

    fn frame(&self, memory: &mut JsonFileState, batch: &mut Batch, frame: &[u8], at: usize, seq: u64) {
        let stream = stream_of(frame[0]);
        let record = &frame[HEAD..];
        let (body, whole) = match record.strip_suffix(b"\n") {
            Some(body) => (body.strip_suffix(b"\r").unwrap_or(body), true),
            None => (record, false),
        };
        let space = memchr(b' ', &body[..body.len().min(40)]).unwrap_or(body.len());
        let head = &body[..space];
        let time = memory.clock.read_utc(head).or_else(|| parse_rfc3339(head));
        let from = if time.is_some() { (space + 1).min(body.len()) } else { 0 };
        batch.tally.misframed += u64::from(time.is_none());
        let time = time.unwrap_or(memory.last);
        memory.last = time;
        let ordinal = memory.ordinals.next(stream, time);
        let place = place(batch, at, ordinal, seq);
        let (mut text, mut flags) = (&body[from..], RowFlags::default());
        if text.len() > self.longest {
            text = &text[..cut_at(text, self.longest)];
            flags.set(RowFlags::CUT);
            batch.tally.cut += 1;
        }
        let start = at + HEAD + from;
        let span = Span::in_buf(start, start + text.len());
        let more = !whole && (self.until_newline || text.len() >= PART);
        if flags.has(RowFlags::CUT) || !more && memory.parts.is_idle(stream) {
            let mut row = row(span, time, stream, seq, place);
            row.flags = flags;
            batch.rows.push(row);
            return;
        }
        let part = SourceRecord { bytes: text, span, time, stream, seq, place, more };
        memory.parts.take(batch, &part, self.longest, |first| self.until_newline || first == time);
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
pub fn time_of(clock: &mut crate::event::time::TimeReader, record: &[u8]) -> Option<Nanos> {
    let head = &record[..record.len().min(40)];
    let end = memchr::memchr3(b' ', b'\n', b'\r', head).unwrap_or(head.len());
    clock.read_utc(&head[..end]).or_else(|| parse_rfc3339(&head[..end]))
}

/// Length of the first frame: at most `bytes.len()`, and 0 only for empty input.
fn length(bytes: &[u8]) -> usize {
    let Some(head) = bytes.first_chunk::<HEAD>() else { return bytes.len() };
    let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
    HEAD.saturating_add(length).min(bytes.len())
}

impl Decoder for DockerStream {
    type State = JsonFileState;

    fn start(&self) -> JsonFileState {
        JsonFileState { ordinals: Ordinals::after(&self.begin), ..JsonFileState::default() }
    }

    fn decode(&self, memory: &mut JsonFileState, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = take_text(batch);
        let buf = text.buf();
        let mut at = 0;
        while at < buf.len() {
            let end = at + length(&buf[at..]);
            if end - at >= HEAD {
                seq += 1;
                self.frame(memory, batch, &buf[at..end], at, seq);
            }
            at = end;
        }
        put_back(batch, text);
        seq
    }

    fn release(&self, memory: &mut JsonFileState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        memory.parts.release(batch, now, end);
    }

    fn first_record(&self, bytes: &[u8]) -> usize {
        length(bytes)
    }
}

#[cfg(test)]
mod tests;
