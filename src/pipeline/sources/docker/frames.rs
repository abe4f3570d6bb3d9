//! Splits a log response into frames of one record each.
//!
//! * Without a TTY the container engine sends frames; with one it sends lines, which are framed here. The caller
//!   specifies which; it is never guessed.
//! * Buffering is bounded: an oversized record is truncated.
//! * Records at or before the resume position are skipped.
//! * A standby response continues where the previous response ended: see [`ReplayCursor::join`].
//! * Records that a follower repeats after a rotation are skipped: see [`ReplayCursor::with_rewinds`].
//! * The engine's own error messages are not records.

use memchr::memchr;
use xxhash_rust::xxh3::xxh3_64;

use crate::base::event::time::TimeReader;
use crate::base::event::{NO_TIME, Nanos, OutputStream, SECOND};
use crate::containers::log_frames::{HEADER_LEN, record_len};
use crate::pipeline::sources::shared::decode::StreamPositions;
use crate::pipeline::sources::shared::decode::docker_stream::{stream_of, time_of};

/// Allowance for a record's prefix: a timestamp and a space. Its surplus makes the decoder mark a cut record as truncated.
const MAX_TIMESTAMP_BYTES: usize = 64;

/// Docker splits lines into parts of this size.
const PART_BYTES: usize = 16 * 1024;

/// Larger buffers are swapped instead of copied, and freed when idle.
const LARGE_BUFFER_BYTES: usize = 4 * PART_BYTES;

/// The stream that carries the engine's own errors. In unframed responses, they are lines with this prefix and no
/// timestamp.
const ENGINE_ERROR_STREAM: u8 = 3;
const ENGINE_ERROR_PREFIX: &[u8] = b"Error grabbing logs: ";
const MAX_ERROR_BYTES: usize = 512;

/// Tracks delivered records and skips duplicates in overlapping responses.
#[derive(Debug, Default)]
pub(super) struct ReplayCursor {
    /// The last delivered record of each stream.
    pub(super) streams: StreamPositions,
    /// The value of `streams` when this response began.
    resume_from: StreamPositions,
    /// The last record of each stream in this response.
    window: StreamPositions,
    skipping: [bool; 3],
    /// Streams whose last delivered record has reappeared in this response.
    saw_last: [bool; 3],
    /// This response contained a record with the resume position's timestamp.
    overlaps: bool,
    /// Streams with records delivered from this response.
    delivering: [bool; 3],
    /// The response jumped backwards; the rest of it is skipped, unless `rewind` finds the last record again.
    desynced: bool,
    rewind: Option<ResponseOverlap>,
    /// If the engine may rewind: per stream, the hash of the last record that was checked for repetition.
    last_hashes: Option<[u64; 3]>,
    /// The stream and time of a record that this response has yet to contain.
    awaited: Option<(OutputStream, Nanos)>,
    /// The times of the records around a missing awaited one.
    skipped: Option<(Nanos, Nanos)>,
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
    engine_error: Option<String>,
    /// Per stream, the latest time before a desync.
    latest_before_desync: [Option<Nanos>; 3],
    /// The stream of the last record in this response.
    stream: OutputStream,
    /// Set while searching a standby for the end of the previous response.
    join: Option<ResponseOverlap>,
    /// Standby records skipped beyond the transport buffer.
    standby_lag: u64,
    /// A time between the container's previous run and its latest one.
    run_boundary: Option<Nanos>,
    /// The next record starts a new run.
    at_run_boundary: bool,
    clock: TimeReader,
}

impl ReplayCursor {
    /// A cursor that resumes after these records.
    pub(super) fn after(streams: StreamPositions) -> ReplayCursor {
        ReplayCursor { streams, ..ReplayCursor::default() }
    }

    /// Sets the time that separates two runs of the container.
    pub(super) fn with_run_boundary(self, run_boundary: Option<Nanos>) -> ReplayCursor {
        ReplayCursor { run_boundary, ..self }
    }

    /// Declares whether the engine may repeat the start of a new log file. A response then continues after the repeated
    /// records.
    pub(super) fn with_rewinds(self, may_rewind: bool) -> ReplayCursor {
        ReplayCursor { last_hashes: may_rewind.then_some([0; 3]), ..self }
    }

    /// Expects this response to contain the last record of `other`, if that is new. Passing it without seeing it is a
    /// gap.
    pub(super) fn await_last_of(&mut self, other: &ReplayCursor) {
        let (stream, time) = (other.stream, other.streams.latest);
        self.awaited = (time > self.streams.last[stream as usize].0).then_some((stream, time));
    }

    /// Whether this response has yet to reach the record set by [`ReplayCursor::await_last_of`].
    pub(super) fn is_awaiting(&self) -> bool {
        self.awaited.is_some()
    }

    /// Whether the cursor has reached the boundary between two runs. Returns `true` only once.
    pub(super) fn take_run_boundary(&mut self) -> bool {
        std::mem::take(&mut self.at_run_boundary)
    }

    /// Starts a new response. With `repeats`, it starts before the last delivered record. With `counts`, it also covers
    /// the whole previous response, so that omitted records can be counted.
    pub(super) fn begin(&mut self, repeats: bool, counts: bool) {
        self.expected = counts.then_some(self.delivered);
        (self.base, self.resume_from) = (self.resume_from, self.streams);
        self.window = StreamPositions::default();
        self.skipping = [repeats; 3];
        self.overlaps = !repeats;
        self.saw_last = [false; 3];
        self.delivering = [false; 3];
        self.desynced = false;
        (self.delivered, self.repeated) = (0, 0);
        self.first = None;
        self.engine_error = None;
        (self.join, self.rewind, self.awaited) = (None, None, None);
    }

    /// Continues with a standby response, skipping up to the current response's last record, or records older than
    /// `since` if it was empty. The first `ahead` bytes may have been buffered by the transport and do not count as
    /// lag.
    pub(super) fn join(&mut self, since: Option<Nanos>, ahead: u64) {
        self.join = Some(ResponseOverlap { since: since.unwrap_or(NO_TIME), ahead, ..self.overlap() });
        self.standby_lag = 0;
    }

    /// A search for the current response's last record.
    fn overlap(&self) -> ResponseOverlap {
        let (time, ordinal) = self.window.last[self.stream as usize];
        ResponseOverlap {
            last: (time != NO_TIME).then_some((self.stream, time, ordinal)),
            since: NO_TIME,
            window: StreamPositions::default(),
            failed: false,
            ahead: 0,
        }
    }

    /// Standby records skipped beyond the transport buffer.
    pub(super) fn standby_lag(&self) -> u64 {
        self.standby_lag
    }

    /// Whether the standby has yet to reach the previous response's last record.
    pub(super) fn is_joining(&self) -> bool {
        self.join.is_some()
    }

    /// Whether the record to join at is missing from the standby or ambiguous.
    pub(super) fn join_failed(&self) -> bool {
        self.join.as_ref().is_some_and(|join| join.failed)
    }

    fn set_engine_error(&mut self, message: &[u8]) {
        let message = String::from_utf8_lossy(&message[..message.len().min(MAX_ERROR_BYTES)]);
        self.engine_error.get_or_insert_with(|| message.trim().to_owned());
    }

    /// Takes the engine's message about why it cannot read the log, if this response had one.
    pub(super) fn take_engine_error(&mut self) -> Option<String> {
        self.engine_error.take()
    }

    /// Time of the last record delivered before this response.
    pub(super) fn resume_time(&self) -> Nanos {
        self.resume_from.latest
    }

    /// Number of records delivered from this response.
    pub(super) fn delivered(&self) -> u64 {
        self.delivered
    }

    /// Whether this response overlaps the resume position, which proves that the log still exists.
    pub(super) fn overlaps(&self) -> bool {
        self.overlaps
    }

    /// Takes the number of records that the previous response omitted, if counted and non-zero. Call at the end of the
    /// response.
    pub(super) fn take_omitted(&mut self) -> Option<u64> {
        let omitted = self.repeated.saturating_sub(self.expected.take()?);
        (omitted > 0).then_some(omitted)
    }

    /// Takes the bounds of a gap: the time of the expected record and of the first delivered one. There is a gap if the
    /// resume record or an awaited one is missing, or the log's first record when reading from the start.
    pub(super) fn take_gap(&mut self) -> Option<(Nanos, Nanos)> {
        let Some(first) = self.first.filter(|_| !self.overlaps) else { return self.skipped.take() };
        self.overlaps = true;
        let last =
            if self.resume_from.latest == NO_TIME { self.streams.first } else { self.resume_from.latest };
        Some((last, first))
    }

    /// Whether the response has jumped backwards. An engine following a log through rotations may rewind to the start
    /// of a file or stall at the end of an old one. A new request returns the log in order.
    pub(super) fn is_desynced(&self) -> bool {
        self.desynced
    }

    fn advance(&mut self, stream: OutputStream, record: &[u8]) -> RecordResult {
        let time = time_of(&mut self.clock, record);
        if self.desynced {
            return self.skip_repeated(stream, time);
        }
        if let Some(boundary) = self.run_boundary
            && time.is_some_and(|time| time > boundary)
        {
            self.run_boundary = None;
            self.at_run_boundary = self.streams.latest != NO_TIME && self.streams.latest <= boundary;
            if self.at_run_boundary {
                return RecordResult::Wait;
            }
        }
        if let Some(join) = &mut self.join {
            let Some(time) = time else { return RecordResult::Skip };
            let (is_known, is_over) = join.advance(stream, time);
            self.standby_lag += u64::from(join.ahead == 0);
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
        // Parts of a long line may be equal, timestamp included. Complete lines are not.
        let is_repeated = self.last_hashes.as_mut().is_some_and(|hashes| {
            let hash = xxh3_64(record);
            std::mem::replace(&mut hashes[at], hash) == hash && record.ends_with(b"\n")
        });
        // Past the resume position, timestamps decrease only if the engine rewound or the clock was set back.
        if self.delivering[at] && (time < self.streams.last[at].0 || is_repeated) {
            (self.desynced, self.rewind) = (true, self.last_hashes.map(|_| self.overlap()));
            self.latest_before_desync[at] = self.latest_before_desync[at].max(Some(self.streams.last[at].0));
            return self.skip_repeated(stream, Some(time));
        }
        self.stream = stream;
        let ordinal = self.window.advance(stream, time);
        self.overlaps |= time == self.resume_from.latest;
        if self.skipping[at] {
            let (last, last_ordinal) = self.resume_from.last[at];
            // All records of a previously unread stream are new.
            if last != NO_TIME && self.resume_from.covers(stream, time, ordinal) {
                self.repeated += u64::from(!self.base.covers(stream, time, ordinal));
                self.saw_last[at] |= (time, ordinal) == (last, last_ordinal);
                self.stop_skipping();
                return RecordResult::Skip;
            }
            // Records from before a clock step are dated after the resume position, but were already delivered.
            if self.latest_before_desync[at].is_some_and(|high| time <= high)
                && !self.resume_from.covers(stream, time, 0)
            {
                return RecordResult::Skip;
            }
            self.skipping[at] = false;
        }
        if self.awaited == Some((stream, time)) {
            self.awaited = None;
        } else if self.awaited.take_if(|awaited| is_past(*awaited, stream, time)).is_some() {
            self.skipped = Some((self.streams.latest, time));
        }
        self.delivering[at] = true;
        self.delivered += 1;
        self.first.get_or_insert(time);
        if self.streams.latest == NO_TIME {
            self.overlaps = matches!(self.streams.first, NO_TIME) || self.streams.first == time;
            self.streams.first = if self.overlaps { time } else { self.streams.first };
        }
        self.streams.last[at] = (time, ordinal);
        self.streams.latest = time;
        RecordResult::Deliver
    }

    /// Skips a record after a backward jump. Once the last delivered record reappears, the response is in sync again.
    fn skip_repeated(&mut self, stream: OutputStream, time: Option<Nanos>) -> RecordResult {
        self.desynced =
            !self.rewind.as_mut().zip(time).is_some_and(|(rewind, time)| rewind.advance(stream, time).1);
        RecordResult::Skip
    }

    /// Every record after the overall last delivered one is new, regardless of its time.
    fn stop_skipping(&mut self) {
        let last = |at: usize| self.resume_from.last[at].0 == self.resume_from.latest;
        if (0..3).all(|at| !last(at) || self.saw_last[at]) {
            self.skipping = [false; 3];
        }
    }
}

/// Finds a response's last record in a standby response, or in the same response after a rewind.
#[derive(Debug)]
struct ResponseOverlap {
    /// That record's stream, time and ordinal; `None` if the response was empty.
    last: Option<(OutputStream, Nanos, u64)>,
    since: Nanos,
    /// The last record of each stream in the standby.
    window: StreamPositions,
    failed: bool,
    /// Bytes remaining before records count as lag.
    ahead: u64,
}

impl ResponseOverlap {
    /// Returns whether the record is a duplicate, and whether all following records are new.
    fn advance(&mut self, stream: OutputStream, time: Nanos) -> (bool, bool) {
        let (before, _) = self.window.last[stream as usize];
        let ordinal = self.window.advance(stream, time);
        let Some((last_stream, last, last_ordinal)) = self.last else {
            return (time < self.since, time >= self.since);
        };
        // Parts of a long line share a timestamp. If the standby starts among them, their ordinals are unknown.
        let is_ambiguous = (stream, time) == (last_stream, last) && before == NO_TIME && last_ordinal > 0;
        self.failed |= is_past((last_stream, last), stream, time) || is_ambiguous;
        (true, !self.failed && (stream, time, ordinal) == (last_stream, last, last_ordinal))
    }
}

/// Whether a record certainly follows the one with the stream and time `other`. Streams are ordered only roughly
/// relative to each other.
fn is_past(other: (OutputStream, Nanos), stream: OutputStream, time: Nanos) -> bool {
    time > if stream == other.0 { other.1 } else { other.1.saturating_add(SECOND) }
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
    max_record_bytes: usize,
    buffer: Vec<u8>,
    /// Bytes at the start of `buffer` that have been processed.
    consumed: usize,
    /// Trailing consumed bytes that hold records not yet moved to the output.
    pending: usize,
    /// Bytes of a frame that are still to be skipped.
    skip: usize,
    /// The rest of a line is to be skipped.
    skip_line: bool,
    /// How much of the first line has been searched for its end.
    scanned: usize,
}

impl RecordSplitter {
    /// Creates a splitter for a container with or without a TTY. Records over `max_line_bytes` are truncated.
    pub(super) fn new(terminal: bool, max_line_bytes: usize) -> RecordSplitter {
        RecordSplitter {
            terminal,
            max_record_bytes: max_line_bytes + MAX_TIMESTAMP_BYTES,
            buffer: Vec::new(),
            consumed: 0,
            pending: 0,
            skip: 0,
            skip_line: false,
            scanned: 0,
        }
    }

    /// Returns a cursor after the records of another complete response for the same container.
    pub(super) fn skim(&self, response: Vec<u8>) -> ReplayCursor {
        let mut splitter =
            RecordSplitter { buffer: response, ..RecordSplitter::new(self.terminal, PART_BYTES) };
        let mut cursor = ReplayCursor::default();
        splitter.drain_into(&mut Vec::new(), usize::MAX, &mut cursor);
        cursor
    }

    /// The buffer to append response data to. Unless data is expected `soon`, frees a large empty buffer so that idle
    /// containers use little memory.
    pub(super) fn buffer(&mut self, soon: bool) -> &mut Vec<u8> {
        self.buffer.drain(..self.consumed);
        self.consumed = 0;
        if !soon && self.buffer.is_empty() && self.buffer.capacity() > LARGE_BUFFER_BYTES {
            self.buffer = Vec::new();
        }
        &mut self.buffer
    }

    /// Skips the rest of a truncated record. Returns `false` if it extends beyond the buffer.
    fn skip_rest(&mut self) -> bool {
        if self.skip == 0 && !self.skip_line {
            return true;
        }
        let unread = &self.buffer[self.consumed..];
        let end = if self.skip_line { memchr(b'\n', unread).map(|at| at + 1) } else { Some(self.skip) };
        let skipped = end.unwrap_or(unread.len()).min(unread.len());
        self.skip -= if self.skip_line { 0 } else { skipped };
        self.skip_line &= end.is_none();
        self.consumed += skipped;
        self.skip == 0 && !self.skip_line
    }

    /// Buffered bytes not yet processed.
    pub(super) fn buffered_len(&self) -> usize {
        self.buffer.len() - self.consumed
    }

    /// Moves complete records to `out`, up to `limit` bytes or the end of a container run. Returns `false` if none are
    /// left.
    pub(super) fn drain_into(&mut self, out: &mut Vec<u8>, limit: usize, cursor: &mut ReplayCursor) -> bool {
        let mut more = true;
        while more && !cursor.at_run_boundary && out.len() + self.pending < limit {
            more = self.skip_rest()
                && if self.terminal { self.take_line(out, cursor) } else { self.take_frame(out, cursor) };
        }
        self.flush_pending(out);
        more
    }

    /// Moves pending records to `out` unchanged. If they make up most of the buffer, swaps the buffers and copies only
    /// the remainder.
    fn flush_pending(&mut self, out: &mut Vec<u8>) {
        let range = self.consumed - std::mem::take(&mut self.pending)..self.consumed;
        if out.is_empty() && range.start == 0 && range.len() > LARGE_BUFFER_BYTES.max(self.buffered_len()) {
            std::mem::swap(out, &mut self.buffer);
            self.buffer.extend_from_slice(&out[range.end..]);
            self.consumed = 0;
            out.truncate(range.end);
        } else {
            out.extend_from_slice(&self.buffer[range]);
        }
    }

    fn take_frame(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) -> bool {
        let unread = &self.buffer[self.consumed..];
        let Some(length) = record_len(unread) else { return false };
        let kept = length.min(self.max_record_bytes);
        let Some(record) = unread.get(HEADER_LEN..HEADER_LEN + kept) else { return false };
        let (stream, whole) = (unread[0], kept == length);
        let delivers = if stream == ENGINE_ERROR_STREAM {
            cursor.set_engine_error(record);
            false
        } else {
            match cursor.advance(stream_of(stream), record) {
                RecordResult::Wait => return true,
                result => result == RecordResult::Deliver,
            }
        };
        if delivers && whole {
            self.pending += HEADER_LEN + kept;
            self.consumed += HEADER_LEN + kept;
            return true;
        }
        self.flush_pending(out);
        if delivers {
            let from = self.consumed + HEADER_LEN;
            push_frame(out, stream, &self.buffer[from..from + kept]);
        }
        self.skip = length - kept;
        self.consumed += HEADER_LEN + kept;
        true
    }

    fn take_line(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) -> bool {
        let unread = &self.buffer[self.consumed..];
        let found = memchr(b'\n', &unread[self.scanned.min(unread.len())..]).map(|at| self.scanned + at + 1);
        self.scanned = unread.len();
        let (length, cut) = match (first_part_len(&unread[..found.unwrap_or(unread.len())]), found) {
            (Some(length), _) => (length, false),
            (None, Some(length)) if length <= self.max_record_bytes => (length, false),
            (None, None) if unread.len() <= self.max_record_bytes => return false,
            (None, _) => (self.max_record_bytes, true),
        };
        let line = &unread[..length];
        self.scanned = 0;
        if line.starts_with(ENGINE_ERROR_PREFIX) {
            cursor.set_engine_error(line);
        } else {
            match cursor.advance(OutputStream::Stdout, line) {
                RecordResult::Deliver => push_frame(out, 1, line),
                RecordResult::Skip => {}
                RecordResult::Wait => return true,
            }
        }
        self.consumed += length;
        self.skip_line = cut;
        true
    }

    /// Ends a complete response: a trailing partial line is a record, a partial frame is discarded.
    pub(super) fn finish(&mut self, out: &mut Vec<u8>, cursor: &mut ReplayCursor) {
        let unread = &self.buffer[self.consumed..];
        if self.terminal && !unread.is_empty() {
            let mut result = cursor.advance(OutputStream::Stdout, unread);
            if result == RecordResult::Wait {
                result = cursor.advance(OutputStream::Stdout, unread);
            }
            if result == RecordResult::Deliver {
                push_frame(out, 1, unread);
            }
        }
        self.clear();
    }

    /// Discards the buffer after a truncated response. A partial record will be read again.
    pub(super) fn clear(&mut self) {
        self.buffer = Vec::new();
        (self.consumed, self.skip, self.skip_line, self.scanned) = (0, 0, false, 0);
    }
}

/// Parts of a long line follow each other without a newline, each with the same time.
fn first_part_len(line: &[u8]) -> Option<usize> {
    let space = memchr(b' ', &line[..line.len().min(MAX_TIMESTAMP_BYTES)])?;
    let next = space + 1 + PART_BYTES;
    line.get(next..)?.starts_with(&line[..=space]).then_some(next)
}

fn push_frame(out: &mut Vec<u8>, stream: u8, record: &[u8]) {
    out.extend_from_slice(&[stream, 0, 0, 0]);
    let length = u32::try_from(record.len()).expect("records are shorter than the longest line");
    out.extend_from_slice(&length.to_be_bytes());
    out.extend_from_slice(record);
}

#[cfg(test)]
mod tests;
