//! Splits a log response into frames of one record each.
//!
//! * Without a TTY the container engine sends frames; with one it sends lines, which are framed here. The caller
//!   specifies which; it is never guessed.
//! * Buffering is bounded: an oversized record is truncated.
//! * Records at or before the resume position are skipped.
//! * A standby response continues where the previous response ended: see [`ReplayCursor::join`].
//! * The engine's own error messages are not records.

use memchr::memchr;

use crate::event::time::TimeReader;
use crate::event::{NO_TIME, Nanos, OutputStream, SECOND};
use crate::input::decode::StreamPositions;
use crate::input::decode::docker_stream::{HEAD, stream_of, time_of};
use crate::telemetry::read_counters::READ;

/// Allowance for a record's prefix: a timestamp and a space.
const TIME: usize = 64;

/// Docker splits lines into parts of this size.
const PART: usize = 16 * 1024;

/// Larger buffers are swapped instead of copied, and freed when idle.
const MUCH: usize = 4 * PART;

/// The stream that carries the engine's own errors. In unframed responses, they are lines with this prefix and no
/// timestamp.
const ENGINE: u8 = 3;
const COMPLAINS: &[u8] = b"Error grabbing logs: ";
const LONGEST_WORDS: usize = 512;

/// Tracks delivered records and skips duplicates in overlapping responses.
#[derive(Debug, Default)]
pub(super) struct ReplayCursor {
    /// The last delivered record of each stream.
    pub(super) streams: StreamPositions,
    /// The value of `streams` when this response began.
    known: StreamPositions,
    /// The last record of each stream in this response.
    window: StreamPositions,
    skipping: [bool; 3],
    /// Streams whose last delivered record has reappeared in this response.
    met_last: [bool; 3],
    /// This response contained a record with the resume position's timestamp.
    met: bool,
    /// Streams with records delivered from this response.
    delivering: [bool; 3],
    /// The response jumped backwards; the rest of it is skipped.
    astray: bool,
    /// Records delivered from this response.
    delivered: u64,
    /// When counting omitted lines: how many records after `base` this response should repeat. `repeated` is the actual
    /// count.
    expected: Option<u64>,
    base: StreamPositions,
    repeated: u64,
    /// Time of the first record delivered from this response.
    first: Option<Nanos>,
    /// The engine's error message in this response.
    complaint: Option<String>,
    /// Per stream, the latest time before a desync.
    high: [Option<Nanos>; 3],
    /// The stream of the last record in this response.
    stream: OutputStream,
    /// Set while searching a standby for the end of the previous response.
    join: Option<ResponseOverlap>,
    /// Standby records skipped beyond the transport buffer.
    behind: u64,
    /// A time between the container's previous run and its latest one.
    turn: Option<Nanos>,
    /// The next record starts a new run.
    turned: bool,
    clock: TimeReader,
}

impl ReplayCursor {
    /// A cursor that resumes after these records.
    pub(super) fn after(streams: StreamPositions) -> ReplayCursor {
        ReplayCursor { streams, ..ReplayCursor::default() }
    }

    /// Sets the time that separates two runs of the container.
    pub(super) fn with_turn(self, turn: Option<Nanos>) -> ReplayCursor {
        ReplayCursor { turn, ..self }
    }

    /// Whether the cursor has reached the boundary between two runs. Returns `true` only once.
    pub(super) fn take_turn(&mut self) -> bool {
        std::mem::take(&mut self.turned)
    }

    /// Starts a new response. With `repeats`, it starts before the last delivered record. With `counts`, it also covers
    /// the whole previous response, so that omitted records can be counted.
    pub(super) fn begin(&mut self, repeats: bool, counts: bool) {
        self.expected = counts.then_some(self.delivered);
        (self.base, self.known) = (self.known, self.streams);
        self.window = StreamPositions::default();
        self.skipping = [repeats; 3];
        self.met = !repeats;
        self.met_last = [false; 3];
        self.delivering = [false; 3];
        self.astray = false;
        (self.delivered, self.repeated) = (0, 0);
        self.first = None;
        self.complaint = None;
        self.join = None;
    }

    /// Continues with a standby response, skipping up to the current response's last record, or records older than
    /// `since` if it was empty. The first `ahead` bytes may have been buffered by the transport and do not count as
    /// lag.
    pub(super) fn join(&mut self, since: Option<Nanos>, ahead: u64) {
        let (time, ordinal) = self.window.last[self.stream as usize];
        self.join = Some(ResponseOverlap {
            last: (time != NO_TIME).then_some((self.stream, time, ordinal)),
            since: since.unwrap_or(NO_TIME),
            window: StreamPositions::default(),
            lost: false,
            ahead,
        });
        self.behind = 0;
    }

    /// Standby records skipped beyond the transport buffer.
    pub(super) fn was_behind(&self) -> u64 {
        self.behind
    }

    /// Whether the standby has yet to reach the previous response's last record.
    pub(super) fn is_joining(&self) -> bool {
        self.join.is_some()
    }

    /// Whether the record to join at is missing from the standby or ambiguous.
    pub(super) fn is_lost(&self) -> bool {
        self.join.as_ref().is_some_and(|join| join.lost)
    }

    fn complain(&mut self, words: &[u8]) {
        let words = String::from_utf8_lossy(&words[..words.len().min(LONGEST_WORDS)]);
        self.complaint.get_or_insert_with(|| words.trim().to_owned());
    }

    /// Takes the engine's message about why it cannot read the log, if this response had one.
    pub(super) fn take_complaint(&mut self) -> Option<String> {
        self.complaint.take()
    }

    /// Time of the last record delivered before this response.
    pub(super) fn known(&self) -> Nanos {
        self.known.latest
    }

    /// Number of records delivered from this response.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Whether this response overlaps the resume position, which proves that the log still exists.
    pub(super) fn has_met(&self) -> bool {
        self.met
    }

    /// Takes the number of records that the previous response omitted, if counted and non-zero. Call at the end of the
    /// response.
    pub(super) fn take_left_out(&mut self) -> Option<u64> {
        let left_out = self.repeated.saturating_sub(self.expected.take()?);
        (left_out > 0).then_some(left_out)
    }

    /// Takes the bounds of a gap: the time of the expected record and of the first delivered one. There is a gap if the
    /// resume record is missing, or the log's first record when reading from the start.
    pub(super) fn take_gap(&mut self) -> Option<(Nanos, Nanos)> {
        let first = self.first.filter(|_| !self.met)?;
        self.met = true;
        let last = if self.known.latest == NO_TIME { self.streams.first } else { self.known.latest };
        Some((last, first))
    }

    /// Whether the response has jumped backwards. An engine following a log through rotations may rewind to the start
    /// of a file or stall at the end of an old one. A new request returns the log in order.
    pub(super) fn is_astray(&self) -> bool {
        self.astray
    }

    fn take(&mut self, stream: OutputStream, record: &[u8]) -> RecordResult {
        if self.astray {
            return RecordResult::Skip;
        }
        let time = time_of(&mut self.clock, record);
        if let Some(turn) = self.turn
            && time.is_some_and(|time| time > turn)
        {
            self.turn = None;
            self.turned = self.streams.latest != NO_TIME && self.streams.latest <= turn;
            if self.turned {
                return RecordResult::Wait;
            }
        }
        if let Some(join) = &mut self.join {
            let Some(time) = time else { return RecordResult::Skip };
            let (is_known, is_over) = join.take(stream, time);
            self.behind += u64::from(join.ahead == 0);
            join.ahead = join.ahead.saturating_sub(record.len() as u64);
            if is_over {
                self.join = None;
            }
            if is_known {
                return RecordResult::Skip;
            }
        }
        let Some(time) = time else { return RecordResult::Deliver };
        let at = stream as usize;
        self.stream = stream;
        let ordinal = self.window.take(stream, time);
        self.met |= time == self.known.latest;
        if self.skipping[at] {
            let (last, last_ordinal) = self.known.last[at];
            // All records of a previously unread stream are new.
            if last != NO_TIME && self.known.covers(stream, time, ordinal) {
                self.repeated += u64::from(!self.base.covers(stream, time, ordinal));
                self.met_last[at] |= (time, ordinal) == (last, last_ordinal);
                self.stop_skipping();
                return RecordResult::Skip;
            }
            // Records from before a clock step are dated after the resume position, but were already delivered.
            if self.high[at].is_some_and(|high| time <= high) && !self.known.covers(stream, time, 0) {
                return RecordResult::Skip;
            }
            self.skipping[at] = false;
        }
        // Past the resume position, timestamps decrease only if the clock was set back.
        if self.delivering[at] && time < self.streams.last[at].0 {
            self.astray = true;
            self.high[at] = self.high[at].max(Some(self.streams.last[at].0));
            return RecordResult::Skip;
        }
        self.delivering[at] = true;
        self.delivered += 1;
        self.first.get_or_insert(time);
        if self.streams.latest == NO_TIME {
            self.met = matches!(self.streams.first, NO_TIME) || self.streams.first == time;
            self.streams.first = if self.met { time } else { self.streams.first };
        }
        self.streams.last[at] = (time, ordinal);
        self.streams.latest = time;
        RecordResult::Deliver
    }

    /// Every record after the overall last delivered one is new, regardless of its time.
    fn stop_skipping(&mut self) {
        let last = |at: usize| self.known.last[at].0 == self.known.latest;
        if (0..3).all(|at| !last(at) || self.met_last[at]) {
            self.skipping = [false; 3];
        }
    }
}

/// Finds a response's last record in a standby response.
#[derive(Debug)]
struct ResponseOverlap {
    /// That record's stream, time and ordinal; `None` if the response was empty.
    last: Option<(OutputStream, Nanos, u64)>,
    since: Nanos,
    /// The last record of each stream in the standby.
    window: StreamPositions,
    lost: bool,
    /// Bytes remaining before records count as lag.
    ahead: u64,
}

impl ResponseOverlap {
    /// Returns whether the record is a duplicate, and whether all following records are new.
    fn take(&mut self, stream: OutputStream, time: Nanos) -> (bool, bool) {
        let (before, _) = self.window.last[stream as usize];
        let ordinal = self.window.take(stream, time);
        let Some((last_stream, last, last_ordinal)) = self.last else {
            return (time < self.since, time >= self.since);
        };
        let is_late = if stream == last_stream { time > last } else { time > last.saturating_add(SECOND) };
        // Parts of a long line share a timestamp. If the standby starts among them, their ordinals are unknown.
        let is_unclear = (stream, time) == (last_stream, last) && before == NO_TIME && last_ordinal > 0;
        self.lost |= is_late || is_unclear;
        (true, !self.lost && (stream, time, ordinal) == (last_stream, last, last_ordinal))
    }
}

/// How to handle a record.
#[derive(Debug, PartialEq, Eq)]
enum RecordResult {
    Skip,
    Deliver,
    /// A run ends before this record; pass it in again afterwards.
    Wait,
}

/// Splits a response into records.
#[derive(Debug)]
pub(super) struct RecordSplitter {
    terminal: bool,
    longest: usize,
    held: Vec<u8>,
    /// Bytes at the start of `buffer` that have been processed.
    done: usize,
    /// Trailing consumed bytes that hold records not yet moved to the output.
    run: usize,
    /// Bytes of a frame that are still to be skipped.
    skip: usize,
    /// The rest of a line is to be skipped.
    skip_line: bool,
    /// How much of the first line has been searched for its end.
    looked: usize,
}

impl RecordSplitter {
    /// Creates a splitter for a container with or without a TTY. Records over `max_line_bytes` are truncated.
    pub(super) fn new(terminal: bool, longest: usize) -> RecordSplitter {
        RecordSplitter {
            terminal,
            longest: longest + TIME,
            held: Vec::new(),
            done: 0,
            run: 0,
            skip: 0,
            skip_line: false,
            looked: 0,
        }
    }

    /// The buffer to append response data to. Unless data is expected `soon`, frees a large empty buffer so that idle
    /// containers use little memory.
    pub(super) fn buffer(&mut self, soon: bool) -> &mut Vec<u8> {
        self.held.drain(..self.done);
        self.done = 0;
        if !soon && self.held.is_empty() && self.held.capacity() > MUCH {
            self.held = Vec::new();
        }
        &mut self.held
    }

    /// Skips the rest of a truncated record. Returns `false` if it extends beyond the buffer.
    fn skip_rest(&mut self) -> bool {
        if self.skip == 0 && !self.skip_line {
            return true;
        }
        let held = &self.held[self.done..];
        let end = if self.skip_line { memchr(b'\n', held).map(|at| at + 1) } else { Some(self.skip) };
        let skipped = end.unwrap_or(held.len()).min(held.len());
        self.skip -= if self.skip_line { 0 } else { skipped };
        self.skip_line &= end.is_none();
        self.done += skipped;
        READ.skipped.add(skipped as u64);
        self.skip == 0 && !self.skip_line
    }

    /// Buffered bytes not yet processed.
    pub(super) fn waiting(&self) -> usize {
        self.held.len() - self.done
    }

    /// Moves complete records to `out`, up to `limit` bytes or the end of a container run. Returns `false` if none are
    /// left.
    pub(super) fn take(&mut self, out: &mut Vec<u8>, limit: usize, cursor: &mut ReplayCursor) -> bool {
        let mut more = true;
        while more && !cursor.turned && out.len() + self.run < limit {
            more = self.skip_rest()
                && if self.terminal { self.take_line(out, cursor) } else { self.take_frame(out, cursor) };
        }
        self.take_run(out);
        more
    }

    /// Moves pending records to `out` unchanged. If they make up most of the buffer, swaps the buffers and copies only
    /// the remainder.
    fn take_run(&mut self, out: &mut Vec<u8>) {
        let run = self.done - std::mem::take(&mut self.run)..self.done;
        if out.is_empty() && run.start == 0 && run.len() > MUCH.max(self.waiting()) {
            std::mem::swap(out, &mut self.held);
            self.held.extend_from_slice(&out[run.end..]);
            self.done = 0;
            out.truncate(run.end);
        } else {
            out.extend_from_slice(&self.held[run]);
        }
    }

    fn take_frame(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) -> bool {
        let held = &self.held[self.done..];
        let Some(head) = held.first_chunk::<HEAD>() else { return false };
        let length = u32::from_be_bytes([head[4], head[5], head[6], head[7]]) as usize;
        let kept = length.min(self.longest);
        let Some(record) = held.get(HEAD..HEAD + kept) else { return false };
        let (stream, whole) = (head[0], kept == length);
        let delivers = if stream == ENGINE {
            cursor.complain(record);
            false
        } else {
            match cursor.take(stream_of(stream), record) {
                RecordResult::Wait => return true,
                fate => fate == RecordResult::Deliver,
            }
        };
        if delivers && whole {
            self.run += HEAD + kept;
            self.done += HEAD + kept;
            return true;
        }
        self.take_run(out);
        if delivers {
            let from = self.done + HEAD;
            push_frame(out, stream, &self.held[from..from + kept]);
        }
        if !whole {
            READ.cut.add(1);
        }
        self.skip = length - kept;
        self.done += HEAD + kept;
        true
    }

    fn take_line(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) -> bool {
        let held = &self.held[self.done..];
        let found = memchr(b'\n', &held[self.looked.min(held.len())..]).map(|at| self.looked + at + 1);
        self.looked = held.len();
        let (mut length, mut cut) = match found {
            Some(length) if length <= self.longest => (length, false),
            None if held.len() <= self.longest => return false,
            _ => (self.longest, true),
        };
        // Parts of a long line follow each other without a newline, each with the same time.
        if let Some(space) = memchr(b' ', &held[..length.min(TIME)]) {
            let next = space + 1 + PART;
            if held[..length].get(next..next + space + 1) == Some(&held[..=space]) {
                (length, cut) = (next, false);
            }
        }
        let line = &held[..length];
        self.looked = 0;
        if line.starts_with(COMPLAINS) {
            cursor.complain(line);
        } else {
            match cursor.take(OutputStream::Stdout, line) {
                RecordResult::Deliver => push_frame(out, 1, line),
                RecordResult::Skip => {}
                RecordResult::Wait => return true,
            }
        }
        self.done += length;
        if cut {
            READ.cut.add(1);
            self.skip_line = true;
        }
        true
    }

    /// Ends a complete response: a trailing partial line is a record, a partial frame is discarded.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) {
        let held = &self.held[self.done..];
        if self.terminal && !held.is_empty() {
            let mut fate = cursor.take(OutputStream::Stdout, held);
            if fate == RecordResult::Wait {
                fate = cursor.take(OutputStream::Stdout, held);
            }
            if fate == RecordResult::Deliver {
                push_frame(out, 1, held);
            }
        }
        self.clear();
    }

    /// Discards the buffer after a truncated response. A partial record will be read again.
    pub(super) fn clear(&mut self) {
        self.held = Vec::new();
        (self.done, self.skip, self.skip_line, self.looked) = (0, 0, false, 0);
    }
}

fn push_frame(out: &mut Vec<u8>, stream: u8, record: &[u8]) {
    out.extend_from_slice(&[stream, 0, 0, 0]);
    let length = u32::try_from(record.len()).expect("records are shorter than the longest line");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(record);
}

#[cfg(test)]
mod tests;
