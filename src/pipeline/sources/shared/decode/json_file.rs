//! Docker's json-file: one JSON object per line, `{"log":"text\n","stream":"stdout","time":"…"}`.
//!
//! * The slow path accepts keys in any order and is the reference. The fast path matches the fixed line suffix and
//!   returns a result only if the slow path would return the same (checked by property tests).
//! * Text stays escaped.
//! * A malformed line is kept as text, with the time of the previous line.
//! * A crash or a full disk leaves a line without its end, and the next record follows it directly. Both are kept.
//! * Docker splits long lines into parts of 16,384 bytes that share one timestamp. A part is joined to the next record
//!   of its stream only if it has no newline, is at least that long when decoded, and the timestamps match, because a
//!   container's final write may also lack a newline.

mod string_scan;

use std::ops::Range;

use memchr::{memchr, memmem, memrchr};

use string_scan::{has_unicode_escapes, scan_string};

use super::partial_lines::{PartLink, SourceRecord};
use super::{
    ContainerLogState, file_offset, first_record_start, record_position, restore_text, row, take_text,
    truncated_len,
};
use crate::base::event::json::{self, JsonType};
use crate::base::event::time::{TimeReader, parse_rfc3339};
use crate::base::event::{Batch, FlushReason, Nanos, OutputStream, Row, RowFlags, Span, escape};
use crate::base::lexer::cut_text::whole_escapes_len;
use crate::base::lexer::literals;
use crate::pipeline::sources::shared::Decoder;

/// Decoded length at which Docker splits a line (`defaultBufSize` of its copier).
pub(super) const SPLIT_LEN: usize = 16 * 1024;

/// The start of a line in Docker's layout. No valid line has it elsewhere, because the quotes of its text are escaped.
const LINE_START: &[u8] = br#"{"log":""#;

/// Decodes json-file.
#[derive(Debug)]
pub struct JsonFile {
    max_len: usize,
    is_verbatim: bool,
}

impl JsonFile {
    /// Creates a decoder that truncates records to `max_len` bytes.
    pub fn new(max_len: usize) -> JsonFile {
        JsonFile { max_len, is_verbatim: false }
    }

    /// Creates a decoder whose records are the whole lines.
    pub(super) fn verbatim(max_len: usize) -> JsonFile {
        JsonFile { max_len, is_verbatim: true }
    }
}

/// A parsed line: the still escaped `log` value, the stream and the time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct JsonFileLine {
    /// Byte range of the value in the line, including its trailing newline.
    log: (usize, usize),
    stream: OutputStream,
    time: Nanos,
    /// See [`Batch::unicode_escapes`].
    unicode_escapes: bool,
}

impl Decoder for JsonFile {
    type State = ContainerLogState;

    fn decode(&self, state: &mut ContainerLogState, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = take_text(batch);
        let buf = text.buf();
        let mut hits = std::mem::take(&mut batch.hits);
        batch.unicode_escapes = false;
        let mut at = first_record_start(batch, buf, seq);
        while at < buf.len() {
            let end = memchr(b'\n', &buf[at..]).map_or(buf.len(), |length| at + length);
            seq += 1;
            let wanted = !hits.is_searched() || hits.any_within(at, end);
            if !self.decode_line(state, batch, buf, at..end, seq, wanted) {
                seq = self.decode_malformed(state, batch, buf, at..end, seq);
            }
            at = end + 1;
        }
        batch.hits = hits;
        restore_text(batch, text);
        seq
    }

    fn flush(&self, state: &mut ContainerLogState, batch: &mut Batch, now: Nanos, end: FlushReason) {
        state.parts.flush(batch, now, end);
    }
}

impl JsonFile {
    /// Returns `false`, and adds nothing, if the line is malformed.
    #[inline(always)]
    fn decode_line(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        buf: &[u8],
        range: Range<usize>,
        seq: u64,
        wanted: bool,
    ) -> bool {
        let at = range.start;
        let line = &buf[range];
        let found = if line.len() <= self.max_len {
            parse_fast(line, &mut state.clock, wanted).or_else(|| parse_slow(line))
        } else {
            None
        };
        let Some(found) = found else { return false };
        state.last_time = found.time;
        batch.unicode_escapes |= found.unicode_escapes;
        let ordinal = state.ordinals.next(found.stream, found.time);
        let position = record_position(batch, at, ordinal, seq);
        let offset = file_offset(batch, at);
        if self.is_verbatim {
            let span = Span::in_buf(at, at + line.strip_suffix(b"\r").unwrap_or(line).len());
            batch.unicode_escapes = true;
            batch.rows.push(Row { offset, ..row(span, found.time, found.stream, seq, position) });
            return true;
        }
        let (from, to) = found.log;
        let (length, whole) = without_newline(&line[from..to]);
        let span = Span::in_buf(at + from, at + from + length).escaped(true);
        let partial = !whole && length >= SPLIT_LEN && decoded_length(&line[from..to]) >= SPLIT_LEN;
        if !partial && state.parts.is_idle(found.stream) {
            let mut row = Row { offset, ..row(span, found.time, found.stream, seq, position) };
            if !wanted {
                row.flags.set(RowFlags::PREFILTER_MISS);
            }
            batch.rows.push(row);
            return true;
        }
        let bytes = &line[from..from + length];
        let part = SourceRecord {
            bytes,
            span,
            time: found.time,
            stream: found.stream,
            seq,
            position,
            offset,
            partial,
        };
        state.parts.push(batch, &part, self.max_len, PartLink::SameTime);
        true
    }

    /// Adds a malformed line, or the records of a torn one. Returns the last one's seq.
    #[cold]
    fn decode_malformed(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        buf: &[u8],
        range: Range<usize>,
        mut seq: u64,
    ) -> u64 {
        let line = &buf[range.clone()];
        let last = memmem::rfind(line, LINE_START).filter(|start| *start > 0);
        let is_torn = !self.is_verbatim && last.is_some_and(|start| is_line(&line[start..]));
        if !is_torn {
            self.push_malformed(state, batch, line, range.start, seq);
            return seq;
        }

        let mut start = range.start;
        let ends = memmem::find_iter(line, LINE_START).filter(|at| *at > 0).map(|at| range.start + at);
        for end in ends.chain([range.end]) {
            if !self.decode_line(state, batch, buf, start..end, seq, true) {
                self.push_malformed(state, batch, &buf[start..end], start, seq);
            }
            start = end;
            seq += 1;
        }
        seq - 1
    }

    fn push_malformed(
        &self,
        state: &mut ContainerLogState,
        batch: &mut Batch,
        line: &[u8],
        at: usize,
        seq: u64,
    ) {
        batch.unicode_escapes = true;
        let ordinal = state.ordinals.next(OutputStream::None, state.last_time);
        let position = record_position(batch, at, ordinal, seq);
        let mut flags = RowFlags::default();
        let mut length = line.strip_suffix(b"\r").unwrap_or(line).len();
        let mut span = Span::in_buf(at, at + length);
        if length > self.max_len {
            length = truncated_len(line, self.max_len);
            span = match text_of_cut_line(&line[..length]) {
                Some(text) if !self.is_verbatim => Span::in_buf(at + text.start, at + text.end).escaped(true),
                _ => Span::in_buf(at, at + length),
            };
            flags.set(RowFlags::TRUNCATED);
            batch.counts.truncated += 1;
        } else if line.starts_with(LINE_START) && !line.trim_ascii_end().ends_with(b"}") {
            flags.set(RowFlags::PARTIAL);
        }
        batch.counts.misframed += 1;
        let mut row = row(span, state.last_time, OutputStream::None, seq, position);
        (row.flags, row.offset) = (flags, file_offset(batch, at));
        batch.rows.push(row);
    }
}

/// The escaped text of a line that the length limit has cut within it.
fn text_of_cut_line(line: &[u8]) -> Option<Range<usize>> {
    let text = line.strip_prefix(LINE_START)?;
    let length = whole_escapes_len(text);
    escape::is_escaped(&text[..length]).then_some(LINE_START.len()..LINE_START.len() + length)
}

/// Parses a line in Docker's usual layout. On `None`, fall back to [`parse_slow`]. The text is validated only if the
/// line is `wanted`: see [`PrefilterHits`](crate::base::event::PrefilterHits).
// Inlined because returning the result through memory costs more than the parsing.
#[inline(always)]
fn parse_fast(line: &[u8], clock: &mut TimeReader, wanted: bool) -> Option<JsonFileLine> {
    const HEAD: usize = LINE_START.len();
    let rest = line.strip_prefix(LINE_START)?;
    let (log, stream, time) = match parse_fixed_suffix(rest, clock) {
        Some(found) => found,
        None => parse_suffix(rest, clock)?,
    };
    // Validation finds a torn line too. One without a hit may still hide a record that a level filter selects.
    if !wanted && literals::find(&rest[..log], LINE_START).is_some() {
        return None;
    }
    let log = (HEAD, HEAD + log);
    let unicode_escapes = wanted && validate_log(line, log.0, log.1)?;
    Some(JsonFileLine { log, stream, time, unicode_escapes })
}

/// Parses the suffix after the text if the timestamp has nine fractional digits (90% of lines). Returns the end of the
/// text, the stream and the time.
#[inline(always)]
fn parse_fixed_suffix(rest: &[u8], clock: &mut TimeReader) -> Option<(usize, OutputStream, Nanos)> {
    const STREAM: &[u8] = br#"","stream":""#;
    const TIME: &[u8] = br#"","time":""#;
    const TAIL: usize =
        STREAM.len() + "stdout".len() + TIME.len() + "2025-01-27T16:47:30.124550668Z\"}".len();
    // The length is fixed, so every field has a constant offset.
    let (log, tail) = rest.split_last_chunk::<TAIL>()?;
    let (name, tail) = tail.split_at(STREAM.len());
    let (stream, tail) = tail.split_at("stdout".len());
    let (label, tail) = tail.split_at(TIME.len());
    let (time, end) = tail.split_at(tail.len() - 2);
    if name != STREAM || label != TIME || end != b"\"}" || !time[0].is_ascii_digit() {
        return None;
    }
    let stream = match stream {
        b"stdout" => OutputStream::Stdout,
        b"stderr" => OutputStream::Stderr,
        _ => return None,
    };
    Some((log.len(), stream, clock.read_utc(time)?))
}

/// Like `parse_fixed_suffix`, for a timestamp of any length.
fn parse_suffix(rest: &[u8], clock: &mut TimeReader) -> Option<(usize, OutputStream, Nanos)> {
    let rest = rest.strip_suffix(b"\"}")?;
    let start = rest.len().saturating_sub(36);
    let (rest, time) = rest.split_at(memrchr(b'"', &rest[start..])? + start);
    let time = &time[1..];
    if !time.first().is_some_and(u8::is_ascii_digit) {
        return None;
    }
    let time = clock.read_utc(time)?;
    let rest = rest.strip_suffix(br#"","time":"#)?;
    let (stream, rest) = match rest.strip_suffix(b"stdout") {
        Some(rest) => (OutputStream::Stdout, rest),
        None => (OutputStream::Stderr, rest.strip_suffix(b"stderr")?),
    };
    Some((rest.strip_suffix(br#"","stream":""#)?.len(), stream, time))
}

/// Returns whether `line[from..to]` has unusual Unicode escapes, or `None` if it is not the complete body of a UTF-8
/// JSON string.
#[inline]
fn validate_log(line: &[u8], from: usize, to: usize) -> Option<bool> {
    let scan = scan_string(&line[from..to]);
    if scan.valid {
        return Some(scan.unicode_escapes);
    }
    is_string_body(line, from, to).then(|| has_unicode_escapes(&line[from..to]))
}

/// Whether `line[from..to]` is the complete body of a UTF-8 JSON string.
fn is_string_body(line: &[u8], from: usize, to: usize) -> bool {
    std::str::from_utf8(&line[from..to]).is_ok() && json::string(line, from - 1) == Some(to + 1)
}

/// Parses a line as general JSON; the reference implementation. Returns `None` if it is not a json-file line.
///
/// `time` is required; `log` (an empty line if missing), `stream` and `attrs` are optional. Docker writes no other key,
/// so a line with one is a program's record. The last of duplicate keys wins, as in Go.
fn parse_slow(line: &[u8]) -> Option<JsonFileLine> {
    if std::str::from_utf8(line).is_err() {
        return None;
    }
    let (mut log, mut stream, mut time) = (Some((0, 0)), Some(OutputStream::None), None);
    let (mut scratch, mut has_other_key) = (Vec::new(), false);
    let end = json::members(line, |member| {
        scratch.clear();
        escape::unescape_into(&line[member.key.0..member.key.1], &mut scratch);
        let inside = (member.value.0 + 1, member.value.1.wrapping_sub(1));
        match &*scratch {
            b"log" => {
                log = match member.kind {
                    JsonType::String => Some(inside),
                    JsonType::Null => Some((0, 0)),
                    _ => None,
                }
            }
            b"stream" => {
                stream = match (member.kind, unescape_string(line, inside, member.kind).as_slice()) {
                    (JsonType::String, b"stdout") => Some(OutputStream::Stdout),
                    (JsonType::String, b"stderr") => Some(OutputStream::Stderr),
                    (JsonType::Null, _) => Some(OutputStream::None),
                    _ => None,
                }
            }
            b"time" => time = parse_rfc3339(&unescape_string(line, inside, member.kind)),
            b"attrs" => {}
            _ => has_other_key = true,
        }
    })?;
    let blank = line[end..].iter().all(|b| matches!(b, b' ' | b'\t' | b'\r'));
    if !blank || has_other_key {
        return None;
    }
    let log: (usize, usize) = log?;
    Some(JsonFileLine {
        log,
        stream: stream?,
        time: time?,
        unicode_escapes: has_unicode_escapes(&line[log.0..log.1]),
    })
}

/// The time and the stream of a line.
pub(super) fn time_and_stream(line: &[u8], clock: &mut TimeReader) -> Option<(Nanos, OutputStream)> {
    parse_fast(line, clock, true).or_else(|| parse_slow(line)).map(|line| (line.time, line.stream))
}

/// Whether a line may continue in the next record of its stream.
pub(super) fn is_part(line: &[u8]) -> bool {
    let lacks_newline = |found: JsonFileLine| !without_newline(&line[found.log.0..found.log.1]).1;
    line.len() > SPLIT_LEN && parse_fast(line, &mut TimeReader::default(), false).is_some_and(lacks_newline)
}

/// Whether a line is unambiguously json-file. Requires `log`, because application JSON logs have a `time` too.
pub(super) fn is_line(line: &[u8]) -> bool {
    if parse_fast(line, &mut TimeReader::default(), true).is_some() {
        return true;
    }
    let mut has_text = false;
    let whole = json::members(line, |member| has_text |= &line[member.key.0..member.key.1] == b"log");
    has_text && whole.is_some() && parse_slow(line).is_some()
}

fn unescape_string(line: &[u8], inside: (usize, usize), kind: JsonType) -> Vec<u8> {
    let mut out = Vec::new();
    if kind == JsonType::String {
        escape::unescape_into(&line[inside.0..inside.1], &mut out);
    }
    out
}

/// Returns the length of escaped text without its trailing `\n` or `\r\n`, and whether it had one.
#[inline]
fn without_newline(log: &[u8]) -> (usize, bool) {
    let Some(length) = without_escape(log, b'n', b"000a") else {
        return (log.len(), false);
    };
    (without_escape(&log[..length], b'r', b"000d").unwrap_or(length), true)
}

/// Returns the length without a trailing escape such as `\n` or `\u000a` (case-insensitive hex).
#[inline(always)]
fn without_escape(log: &[u8], letter: u8, code: &[u8]) -> Option<usize> {
    let length = match log {
        [.., b'\\', last] if *last == letter => log.len() - 2,
        [.., b'\\', b'u', a, b, c, d] if [*a, *b, *c, *d].eq_ignore_ascii_case(code) => log.len() - 6,
        _ => return None,
    };
    // It is an escape only after an even number of backslashes, usually zero.
    let is_escape = log[..length].last() != Some(&b'\\')
        || log[..length].iter().rev().take_while(|&&b| b == b'\\').count().is_multiple_of(2);
    is_escape.then_some(length)
}

/// Length of the text after unescaping.
fn decoded_length(log: &[u8]) -> usize {
    let mut out = Vec::with_capacity(log.len());
    escape::unescape_into(log, &mut out);
    out.len()
}

#[cfg(test)]
mod tests;
