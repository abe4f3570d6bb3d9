//! External merge sort by time, for the frames of very many partitions.
//!
//! * Frames are buffered, sorted and written as runs. At the end the runs are merged, in several passes if there are
//!   many.
//! * Memory use is the sort buffer, or one read buffer per run while merging. One file is open, two during an
//!   intermediate pass.
//! * The temporary file is unlinked, so it disappears however the process ends.
//! * Frames are emitted by (time, partition, arrival), as in the in-memory merge.
//! * Rows of a query are emitted in the order of their bytes; see [`ExternalSort::push_row`].

use std::cmp::{Ordering, Reverse};
use std::collections::BinaryHeap;
use std::collections::binary_heap::PeekMut;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::base::event::{EventKey, Nanos};
use crate::pipeline::sinks::shared::{Chunk, Frame};

/// Memory limits of the sort.
#[derive(Clone, Copy, Debug)]
pub struct SortLimits {
    /// Bytes buffered before a run is written.
    pub buffer_size: usize,
    /// Maximum number of runs merged at once.
    pub fan_in: usize,
    /// Read buffer size per run; grows for a larger frame.
    pub read_size: usize,
}

impl Default for SortLimits {
    fn default() -> Self {
        SortLimits { buffer_size: 16 << 20, fan_in: 256, read_size: 32 << 10 }
    }
}

/// A frame's sort key, event time and body length.
#[derive(Clone, Copy, Debug, Default)]
struct FrameHeader {
    order: Nanos,
    partition: u64,
    arrival: u64,
    time: Nanos,
    length: u64,
}

/// Encoded size of a [`FrameHeader`].
const HEADER_SIZE: usize = 5 * 8;

impl FrameHeader {
    /// The bodies decide between equal keys.
    fn key(&self) -> (Nanos, u64, u64) {
        (self.order, self.partition, self.arrival)
    }

    fn write(&self, out: &mut Vec<u8>) {
        for number in [self.order as u64, self.partition, self.arrival, self.time as u64, self.length] {
            out.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn read(bytes: &[u8; HEADER_SIZE]) -> FrameHeader {
        let mut numbers = [0; 5];
        for (number, bytes) in numbers.iter_mut().zip(bytes.as_chunks::<8>().0) {
            *number = u64::from_le_bytes(*bytes);
        }
        let [order, partition, arrival, time, length] = numbers;
        FrameHeader { order: order as i64, partition, arrival, time: time as i64, length }
    }

    fn to_frame(self) -> Frame {
        let end = u32::try_from(self.length).unwrap_or(u32::MAX);
        Frame {
            end,
            group: 0,
            time: self.time,
            order: self.order,
            key: EventKey::default(),
            id: None,
            header_len: 0,
        }
    }
}

/// Sorts frames, spilling to a temporary file.
#[derive(Debug)]
pub struct ExternalSort {
    limits: SortLimits,
    /// If set, only this many frames from the end are needed.
    last: Option<usize>,
    /// Concatenated bodies; `headers` has their offsets.
    bytes: Vec<u8>,
    headers: Vec<(FrameHeader, usize)>,
    arrived: u64,
    /// The length of the longest body that was spilled.
    longest: usize,
    temp_dir: PathBuf,
    spilled: Option<SpilledRuns>,
}

impl ExternalSort {
    /// Creates an empty sorter. With `last`, only that many of the latest frames are kept. Temporary files are created
    /// in `TMPDIR`.
    pub fn new(limits: SortLimits, last: Option<usize>) -> ExternalSort {
        ExternalSort {
            limits,
            last,
            bytes: Vec::new(),
            headers: Vec::new(),
            arrived: 0,
            longest: 0,
            temp_dir: std::env::temp_dir(),
            spilled: None,
        }
    }

    /// Overrides the directory for temporary files.
    #[cfg(test)]
    pub(crate) fn with_temp_dir(self, dir: &Path) -> ExternalSort {
        ExternalSort { temp_dir: dir.to_owned(), ..self }
    }

    /// The directory for temporary files.
    pub(crate) fn temp_dir(&self) -> &Path {
        &self.temp_dir
    }

    /// Writes a run if the buffer is full. Call before each [`ExternalSort::add`]; can be retried after an error.
    pub fn spill_if_full(&mut self) -> io::Result<()> {
        if self.buffered_bytes() >= self.limits.buffer_size {
            self.sort();
            if self.buffered_bytes() >= self.limits.buffer_size / 2 {
                self.spill()?;
            }
        }
        Ok(())
    }

    /// Buffers a partition's frames.
    pub(crate) fn add(&mut self, partition: usize, chunk: &Chunk) {
        for (at, frame) in chunk.frames.iter().enumerate() {
            self.push(partition, frame.order, frame.time, chunk.body(at));
        }
    }

    /// Buffers one frame with its sort key and its time.
    pub(crate) fn push(&mut self, partition: usize, order: Nanos, time: Nanos, body: &[u8]) {
        let header = FrameHeader {
            order,
            partition: partition as u64,
            arrival: self.arrived,
            time,
            length: body.len() as u64,
        };
        self.headers.push((header, self.bytes.len()));
        self.bytes.extend_from_slice(body);
        self.arrived += 1;
    }

    /// Buffers a row that is sorted by its bytes, and emitted with `tag` as its time. A sorter takes either rows or frames.
    pub fn push_row(&mut self, row: &[u8], tag: i64) {
        // The header has the first bytes, which decide most comparisons.
        let mut start = [0; 24];
        let length = row.len().min(start.len());
        start[..length].copy_from_slice(&row[..length]);
        let word = |at: usize| u64::from_be_bytes(start.as_chunks().0[at]);

        let header = FrameHeader {
            order: (word(0) ^ 1 << 63).cast_signed(),
            partition: word(1),
            arrival: word(2),
            time: tag,
            length: row.len() as u64,
        };
        self.headers.push((header, self.bytes.len()));
        self.bytes.extend_from_slice(row);
    }

    /// Emits all frames in order, leaving the sorter empty.
    pub fn finish<E: From<io::Error>>(
        &mut self,
        mut emit: impl FnMut(&Frame, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.sort();
        if self.spilled.is_none() {
            for (header, start) in std::mem::take(&mut self.headers) {
                emit(&header.to_frame(), &self.bytes[start..start + header.length as usize])?;
            }
            return Ok(());
        }
        self.spill()?;
        (self.bytes, self.headers) = Default::default();
        let Some(mut spilled) = self.spilled.take() else { return Ok(()) };
        // Each run's reader may hold the longest frame.
        let fan_in = (MERGE_BYTES / self.longest.max(1)).max(2).min(self.limits.fan_in);
        while spilled.runs.len() > fan_in {
            let mut next = SpilledRuns::new(&self.temp_dir)?;
            for group in spilled.runs.chunks(fan_in) {
                next.begin();
                spilled.merge::<io::Error>(group, self.limits.read_size, |header, body| {
                    next.push(header, body)
                })?;
                next.end()?;
            }
            spilled = next;
        }
        spilled.merge(&spilled.runs, self.limits.read_size, |header, body| emit(&header.to_frame(), body))
    }

    fn buffered_bytes(&self) -> usize {
        self.bytes.len() + self.headers.len() * size_of::<(FrameHeader, usize)>()
    }

    /// Sorts the buffer and drops frames beyond the `last` limit.
    fn sort(&mut self) {
        let body = |(header, start): &(FrameHeader, usize)| &self.bytes[*start..][..header.length as usize];
        // Logs have long ordered stretches, which the stable sort merges.
        self.headers.sort_by(|a, b| a.0.key().cmp(&b.0.key()).then_with(|| body(a).cmp(body(b))));
        let Some(surplus) = self.last.and_then(|last| self.headers.len().checked_sub(last)) else { return };
        self.headers.drain(..surplus);
        let mut kept = Vec::new();
        for (header, start) in &mut self.headers {
            let body = &self.bytes[*start..*start + header.length as usize];
            *start = kept.len();
            kept.extend_from_slice(body);
        }
        self.bytes = kept;
    }

    /// Writes the sorted buffer as a run.
    fn spill(&mut self) -> io::Result<()> {
        if self.headers.is_empty() {
            return Ok(());
        }
        if self.spilled.is_none() {
            self.spilled = Some(SpilledRuns::new(&self.temp_dir)?);
        }
        let Some(spilled) = &mut self.spilled else { return Ok(()) };
        spilled.begin();
        for (header, start) in &self.headers {
            self.longest = self.longest.max(header.length as usize);
            spilled.push(*header, &self.bytes[*start..*start + header.length as usize])?;
        }
        spilled.end()?;
        self.headers.clear();
        self.bytes.clear();
        Ok(())
    }
}

/// Limit on the frames that the readers of a merge hold at once.
const MERGE_BYTES: usize = 64 << 20;

const WRITE_BUFFER_SIZE: usize = 256 << 10;

/// Runs in a temporary file.
#[derive(Debug)]
struct SpilledRuns {
    file: File,
    runs: Vec<Range<u64>>,
    /// `start..end` is the written part of the current run; `unwritten` is its buffered rest.
    start: u64,
    end: u64,
    unwritten: Vec<u8>,
}

impl SpilledRuns {
    fn new(dir: &Path) -> io::Result<SpilledRuns> {
        let file = tempfile::tempfile_in(dir)?;
        Ok(SpilledRuns { file, runs: Vec::new(), start: 0, end: 0, unwritten: Vec::new() })
    }

    /// Starts a run, overwriting any partial run from a failed attempt.
    fn begin(&mut self) {
        self.start = self.runs.last().map_or(0, |run| run.end);
        self.end = self.start;
        self.unwritten.clear();
    }

    fn push(&mut self, header: FrameHeader, body: &[u8]) -> io::Result<()> {
        header.write(&mut self.unwritten);
        self.unwritten.extend_from_slice(body);
        if self.unwritten.len() >= WRITE_BUFFER_SIZE { self.write() } else { Ok(()) }
    }

    fn write(&mut self) -> io::Result<()> {
        self.file.write_all_at(&self.unwritten, self.end)?;
        self.end += self.unwritten.len() as u64;
        self.unwritten.clear();
        Ok(())
    }

    fn end(&mut self) -> io::Result<()> {
        self.write()?;
        self.runs.push(self.start..self.end);
        Ok(())
    }

    /// Merges the given runs and emits their frames in order.
    fn merge<E: From<io::Error>>(
        &self,
        runs: &[Range<u64>],
        read_size: usize,
        mut emit: impl FnMut(FrameHeader, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut heap = BinaryHeap::new();
        for run in runs {
            let mut reader = Box::new(RunReader::new(run.clone()));
            heap.extend(reader.advance(&self.file, read_size)?.then_some(Reverse(reader)));
        }
        while let Some(mut first) = heap.peek_mut() {
            emit(first.0.header, first.0.body())?;
            if !first.0.advance(&self.file, read_size)? {
                PeekMut::pop(first);
            }
        }
        Ok(())
    }
}

/// Buffered reader for one run. Readers compare by their current frames.
#[derive(Debug)]
struct RunReader {
    unread: Range<u64>,
    buffer: Vec<u8>,
    consumed: usize,
    header: FrameHeader,
}

impl Ord for RunReader {
    fn cmp(&self, other: &RunReader) -> Ordering {
        self.header.key().cmp(&other.header.key()).then_with(|| self.body().cmp(other.body()))
    }
}

impl PartialOrd for RunReader {
    fn partial_cmp(&self, other: &RunReader) -> Option<Ordering> {
        Some(self.cmp(other))
    }
}

impl PartialEq for RunReader {
    fn eq(&self, other: &RunReader) -> bool {
        self.cmp(other).is_eq()
    }
}

impl Eq for RunReader {}

impl RunReader {
    fn new(run: Range<u64>) -> RunReader {
        RunReader { unread: run, buffer: Vec::new(), consumed: 0, header: FrameHeader::default() }
    }

    /// Reads the next frame. Returns `false` at the end of the run.
    fn advance(&mut self, file: &File, read_size: usize) -> io::Result<bool> {
        let Some(header) = self.read_bytes(file, HEADER_SIZE, read_size)?.first_chunk() else {
            return Ok(false);
        };
        self.header = FrameHeader::read(header);
        self.header.length = self.read_bytes(file, self.header.length as usize, read_size)?.len() as u64;
        Ok(true)
    }

    fn body(&self) -> &[u8] {
        &self.buffer[self.consumed - self.header.length as usize..self.consumed]
    }

    /// Consumes and returns the next `bytes` bytes.
    fn read_bytes(&mut self, file: &File, bytes: usize, read_size: usize) -> io::Result<&[u8]> {
        if self.buffer.len() - self.consumed < bytes {
            self.buffer.drain(..self.consumed);
            self.consumed = 0;
            let missing = bytes.max(read_size) - self.buffer.len();
            let left = usize::try_from(self.unread.end - self.unread.start).unwrap_or(usize::MAX);
            let (have, more) = (self.buffer.len(), missing.min(left));
            self.buffer.resize(have + more, 0);
            file.read_exact_at(&mut self.buffer[have..], self.unread.start)?;
            self.unread.start += more as u64;
        }
        let start = self.consumed;
        self.consumed = (start + bytes).min(self.buffer.len());
        Ok(&self.buffer[start..self.consumed])
    }
}

#[cfg(test)]
mod tests;
