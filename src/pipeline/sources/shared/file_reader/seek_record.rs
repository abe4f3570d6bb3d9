//! Converts an API position to a file position: finds the last record that the API returned in the container's log
//! files.
//!
//! * The API returns records in file order, so exactly the records up to that one were read.
//! * Uses binary search: records are sorted by time to within a few seconds.

use std::io;
use std::os::unix::fs::MetadataExt;

use memchr::memchr;

use super::file_position::{FilePosition, Fingerprint};
use super::file_target::FileTarget;
use super::resume::stable_listing;
use super::text_file::TextFile;
use crate::base::event::time::TimeReader;
use crate::base::event::{NO_TIME, Nanos, SECOND};
use crate::pipeline::sources::shared::decode::{Framing, StreamPositions, read_line, sniff};

/// How far records may be out of time order.
const MAX_DISORDER: Nanos = 2 * SECOND;

/// Bytes read at a time.
const READ_SIZE: usize = 256 * 1024;

/// The file position after the last record in `streams`. `None` if no existing uncompressed file contains it.
pub(super) fn position_after(streams: &StreamPositions, target: &FileTarget) -> Option<FilePosition> {
    let seed = target.container.as_ref()?.seed;
    if streams.latest == NO_TIME {
        return None;
    }
    for (path, _) in stable_listing(&target.path).into_iter().rev() {
        let Ok(mut file) = TextFile::open(&path) else { continue };
        let Ok(head) = file.head(64 * 1024) else { continue };
        let format = sniff(&head);
        if file.needs_decoding() || !format.has_engine_time() {
            continue;
        }
        let Ok(Some(offset)) = offset_after(&mut file, format, streams) else { continue };
        let metadata = file.metadata().ok()?;
        return Some(FilePosition {
            dev: metadata.dev(),
            inode: metadata.ino(),
            fingerprint: Fingerprint::from_head(&head),
            offset,
            size: metadata.size(),
            seed,
            at: streams.latest,
            streams: Some(Box::new(*streams)),
            ..FilePosition::new(target.path.clone(), format)
        });
    }
    None
}

/// The offset after the last record in `streams`, if this file contains it.
fn offset_after(file: &mut TextFile, format: Framing, streams: &StreamPositions) -> io::Result<Option<u64>> {
    // If the API reports whole seconds, re-read the last second rather than risk missing records.
    let whole_seconds = streams.latest % SECOND == 0;
    let mut seen = StreamPositions::default();
    let mut last = None;
    let mut clock = TimeReader::default();
    let mut at = lower_bound(file, format, streams.latest - MAX_DISORDER)?;
    let mut bytes = Vec::new();
    loop {
        let lines = lines_at(file, at, &mut bytes)?;
        if lines == 0 {
            return Ok(last);
        }
        let mut from = 0;
        while from < lines {
            let end = from + memchr(b'\n', &bytes[from..lines]).map_or(lines - from, |length| length + 1);
            let line = bytes[from..end].trim_ascii_end();
            if let Some((time, stream)) = read_line(format, line, &mut clock) {
                if time > streams.latest + MAX_DISORDER {
                    return Ok(last);
                }
                let ordinal = seen.advance(stream, time);
                let is_last = time == streams.latest && streams.last[stream as usize] == (time, ordinal);
                if is_last || whole_seconds && time < streams.latest {
                    last = Some(at + end as u64);
                }
            }
            from = end;
        }
        at += lines as u64;
    }
}

/// Reads a block and returns the length of its complete lines. A full block without a newline counts as one line.
fn lines_at(file: &mut TextFile, at: u64, bytes: &mut Vec<u8>) -> io::Result<usize> {
    let got = file.read_at(at, READ_SIZE, bytes)?;
    match memchr::memrchr(b'\n', bytes) {
        Some(newline) => Ok(newline + 1),
        None if got == READ_SIZE => Ok(got),
        None => Ok(0),
    }
}

/// Binary-searches for a line start before which all records are earlier than `time`.
fn lower_bound(file: &mut TextFile, format: Framing, time: Nanos) -> io::Result<u64> {
    let (mut low, mut high) = (0, file.metadata()?.size());
    let mut bytes = Vec::new();
    while high - low > 4 * READ_SIZE as u64 {
        let middle = low + (high - low) / 2;
        file.read_at(middle, READ_SIZE, &mut bytes)?;
        match first_line(&bytes, format) {
            Some((at, line_time)) if line_time < time => low = middle + at as u64,
            _ => high = middle,
        }
    }
    Ok(low)
}

/// Offset and time of the first complete, timestamped line in a block.
fn first_line(bytes: &[u8], format: Framing) -> Option<(usize, Nanos)> {
    let mut clock = TimeReader::default();
    let mut at = memchr(b'\n', bytes)? + 1;
    while let Some(length) = memchr(b'\n', &bytes[at..]) {
        if let Some((time, _)) = read_line(format, &bytes[at..at + length], &mut clock) {
            return Some((at, time));
        }
        at += length + 1;
    }
    None
}
