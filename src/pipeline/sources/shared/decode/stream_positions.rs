//! Tracks the last record of each stream, to resume by (time, ordinal) instead of by offset.

use memchr::{memmem, memrchr};
use serde::{Deserialize, Serialize};

use super::{Framing, cri, json_file};
use crate::base::event::time::TimeReader;
use crate::base::event::{NO_TIME, Nanos, OutputStream};

/// Time and ordinal of each stream's last record. The ordinal counts earlier records of the stream with the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct StreamPositions {
    /// Indexed by [`OutputStream`]; [`NO_TIME`] if nothing was read.
    pub last: [(Nanos, u64); 3],
    /// Time of the last record of any stream.
    pub latest: Nanos,
    /// Time of the first record; [`NO_TIME`] if unknown.
    #[serde(default = "unknown")]
    pub first: Nanos,
}

fn unknown() -> Nanos {
    NO_TIME
}

impl Default for StreamPositions {
    fn default() -> Self {
        StreamPositions { last: [(NO_TIME, 0); 3], latest: NO_TIME, first: NO_TIME }
    }
}

impl StreamPositions {
    /// Advances past the next record of a stream and returns its ordinal.
    pub fn advance(&mut self, stream: OutputStream, time: Nanos) -> u64 {
        let (last, ordinal) = &mut self.last[stream as usize];
        *ordinal = if *last == time { *ordinal + 1 } else { 0 };
        *last = time;
        self.latest = time;
        *ordinal
    }

    /// Whether a record is at or before the last one of its stream.
    pub fn covers(&self, stream: OutputStream, time: Nanos, ordinal: u64) -> bool {
        let (last, last_ordinal) = self.last[stream as usize];
        last != NO_TIME && (time, ordinal) <= (last, last_ordinal)
    }

    /// Advances past complete lines of a log file. Parses only the last few.
    pub fn advance_lines(&mut self, format: Framing, bytes: &[u8]) {
        let markers: [(OutputStream, &[u8]); 2] = match format {
            Framing::Docker => [
                (OutputStream::Stdout, br#""stream":"stdout""#),
                (OutputStream::Stderr, br#""stream":"stderr""#),
            ],
            Framing::Cri => [(OutputStream::Stdout, b" stdout "), (OutputStream::Stderr, b" stderr ")],
            Framing::Lines(_) => return,
        };
        let mut latest = (0, self.latest);
        for (stream, marker) in markers {
            let Some((at, time, count)) = last_record(format, bytes, stream, marker) else { continue };
            let (before, ordinal) = &mut self.last[stream as usize];
            *ordinal = if *before == time { ordinal.saturating_add(count) } else { count - 1 };
            *before = time;
            if at >= latest.0 {
                latest = (at, time);
            }
        }
        self.latest = latest.1;
    }
}

/// Parses the time and stream of a log file line.
pub fn read_line(format: Framing, line: &[u8], clock: &mut TimeReader) -> Option<(Nanos, OutputStream)> {
    match format {
        Framing::Docker => json_file::time_and_stream(line, clock),
        Framing::Cri => cri::parse_header(line, clock).map(|line| (line.time, line.stream)),
        Framing::Lines(_) => None,
    }
}

/// Offset of the first line later than `time`. `bytes` must consist of complete lines.
pub fn first_after(format: Framing, bytes: &[u8], time: Nanos) -> Option<usize> {
    let mut clock = TimeReader::default();
    let mut is_later =
        |line: &[u8]| read_line(format, line, &mut clock).is_some_and(|(line_time, _)| line_time > time);
    // Usually no line is later, so check the last one first.
    let body = bytes.strip_suffix(b"\n").unwrap_or(bytes);
    let last = memrchr(b'\n', body).map_or(0, |newline| newline + 1);
    if !is_later(&body[last..]) {
        return None;
    }
    let mut at = 0;
    while at < last {
        let end = memchr::memchr(b'\n', &bytes[at..]).map_or(bytes.len(), |length| at + length);
        if is_later(&bytes[at..end]) {
            return Some(at);
        }
        at = end + 1;
    }
    Some(last)
}

/// Returns the offset and time of a stream's last record, and the number of its trailing records with that time.
fn last_record(
    format: Framing,
    bytes: &[u8],
    stream: OutputStream,
    marker: &[u8],
) -> Option<(usize, Nanos, u64)> {
    let finder = memmem::Finder::new(marker);
    let mut clock = TimeReader::default();
    let mut found: Option<(usize, Nanos, u64)> = None;
    let mut end = bytes.len();
    while let Some(at) = last_match(&finder, &bytes[..end]) {
        let from = memrchr(b'\n', &bytes[..at]).map_or(0, |newline| newline + 1);
        let to = memchr::memchr(b'\n', &bytes[at..]).map_or(bytes.len(), |length| at + length);
        end = from;
        let line = &bytes[from..to];
        let Some((time, line_stream)) = read_line(format, line, &mut clock) else { continue };
        if line_stream != stream {
            continue;
        }
        match &mut found {
            None => found = Some((from, time, 1)),
            Some((_, last, count)) if *last == time => *count += 1,
            Some(_) => break,
        }
    }
    found
}

/// Block size of the backward search.
const SEARCH_BLOCK: usize = 16 * 1024;

/// Offset of the last match. Works in blocks because SIMD search only runs forwards, and an unused stream requires
/// scanning the whole buffer.
fn last_match(finder: &memmem::Finder<'_>, bytes: &[u8]) -> Option<usize> {
    let overlap = finder.needle().len() - 1;
    let mut end = bytes.len();
    while end > 0 {
        let start = end.saturating_sub(SEARCH_BLOCK);
        let piece = &bytes[start..(end + overlap).min(bytes.len())];
        if let Some(at) = finder.find_iter(piece).last() {
            return Some(start + at);
        }
        end = start;
    }
    None
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn last_match_is_found_at_any_offset() {
        let finder = memmem::Finder::new("mark");
        assert_eq!(last_match(&finder, b""), None);
        assert_eq!(last_match(&finder, &[b'x'; 3 * SEARCH_BLOCK]), None);
        for at in [
            0,
            4,
            SEARCH_BLOCK - 4,
            SEARCH_BLOCK - 2,
            SEARCH_BLOCK,
            2 * SEARCH_BLOCK - 1,
            3 * SEARCH_BLOCK - 4,
        ] {
            let mut text = vec![b'x'; 3 * SEARCH_BLOCK];
            text[at..at + 4].copy_from_slice(b"mark");
            assert_eq!(last_match(&finder, &text), Some(at), "{at}");
            text[..4].copy_from_slice(b"mark");
            assert_eq!(last_match(&finder, &text), Some(at), "{at} with one before");
        }
    }

    #[test]
    fn last_records_are_found_for_any_batch_boundaries() {
        let line = |stream: &str, second: u32| {
            format!(
                "{{\"log\":\"say \\\"stream\\\":\\\"stderr\\\"\\n\",\"stream\":\"{stream}\",\"time\":\"2026-01-27T16:47:{second:02}.5Z\"}}\n"
            )
        };
        let lines = [
            line("stderr", 1),
            line("stdout", 2),
            line("stdout", 2),
            line("stderr", 1),
            line("stdout", 3),
            line("stdout", 3),
            line("stdout", 3),
        ];
        let all = lines.concat();
        let mut whole = StreamPositions::default();
        whole.advance_lines(Framing::Docker, all.as_bytes());
        let base = 1_769_532_420_500_000_000;
        assert_eq!(whole.last[2], (base + 1_000_000_000, 1));
        assert_eq!(whole.last[1], (base + 3_000_000_000, 2));
        assert_eq!(whole.latest, base + 3_000_000_000);
        for cut in 0..=lines.len() {
            let mut two = StreamPositions::default();
            two.advance_lines(Framing::Docker, lines[..cut].concat().as_bytes());
            two.advance_lines(Framing::Docker, lines[cut..].concat().as_bytes());
            assert_eq!(two, whole, "{cut}");
        }
        let mut one_by_one = StreamPositions::default();
        for (stream, second) in [(2, 1), (1, 2), (1, 2), (2, 1), (1, 3), (1, 3), (1, 3)] {
            let stream = if stream == 1 { OutputStream::Stdout } else { OutputStream::Stderr };
            one_by_one.advance(stream, base + second * 1_000_000_000);
        }
        assert_eq!(one_by_one, whole);
    }
}
