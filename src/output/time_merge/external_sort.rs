//! External merge sort by time, for the frames of very many partitions.
//!
//! * Frames are buffered, sorted and written as runs. At the end the runs are merged, in several passes if there are
//!   many.
//! * Memory use is the sort buffer, or one read buffer per run while merging. One file is open, two during an
//!   intermediate pass.
//! * The temporary file is unlinked, so it disappears however the process ends.
//! * Frames are emitted by (time, partition, arrival), as in the in-memory merge.

use std::cmp::Reverse;
use std::collections::BinaryHeap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};

use crate::event::{EventKey, Nanos};
use crate::output::{Chunk, Frame};

/// Memory limits of the sort.
#[derive(Clone, Copy, Debug)]
pub(super) struct SortLimits {
    /// Bytes buffered before a run is written.
    pub(super) gathered: usize,
    /// Maximum number of runs merged at once.
    pub(super) runs: usize,
    /// Read buffer size per run; grows for a larger frame.
    pub(super) window: usize,
}

impl Default for SortLimits {
    fn default() -> Self {
        SortLimits { gathered: 16 << 20, runs: 256, window: 32 << 10 }
    }
}

/// A frame's sort key, event time and body length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct FrameHeader {
    order: Nanos,
    partition: u64,
    arrival: u64,
    time: Nanos,
    length: u64,
}

/// Encoded size of a [`FrameHeader`].
const HEAD: usize = 5 * 8;

impl FrameHeader {
    fn write(&self, out: &mut Vec<u8>) {
        for number in [self.order as u64, self.partition, self.arrival, self.time as u64, self.length] {
            out.extend_from_slice(&number.to_le_bytes());
        }
    }

    fn read(bytes: &[u8; HEAD]) -> FrameHeader {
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
            head: 0,
        }
    }
}

/// Sorts frames, spilling to a temporary file.
#[derive(Debug)]
pub(super) struct ExternalSort {
    bounds: SortLimits,
    /// If set, only this many frames from the end are needed.
    last: Option<usize>,
    /// Concatenated bodies; `headers` has their offsets.
    bytes: Vec<u8>,
    heads: Vec<(FrameHeader, usize)>,
    arrived: u64,
    folder: PathBuf,
    spilled: Option<SpilledRuns>,
}

impl ExternalSort {
    /// Creates an empty sorter. With `last`, only that many of the latest frames are kept. Temporary files are created
    /// in `TMPDIR`.
    pub(super) fn new(bounds: SortLimits, last: Option<usize>) -> ExternalSort {
        ExternalSort {
            bounds,
            last,
            bytes: Vec::new(),
            heads: Vec::new(),
            arrived: 0,
            folder: std::env::temp_dir(),
            spilled: None,
        }
    }

    /// Overrides the directory for temporary files.
    #[cfg(test)]
    pub(super) fn in_folder(self, folder: &Path) -> ExternalSort {
        ExternalSort { folder: folder.to_owned(), ..self }
    }

    /// The directory for temporary files.
    pub(super) fn folder(&self) -> &Path {
        &self.folder
    }

    /// Writes a run if the buffer is full. Call before each [`ExternalSort::add`]; can be retried after an error.
    pub(super) fn make_room(&mut self) -> io::Result<()> {
        if self.gathered() >= self.bounds.gathered {
            self.sort();
            if self.gathered() >= self.bounds.gathered / 2 {
                self.spill()?;
            }
        }
        Ok(())
    }

    /// Buffers a partition's frames.
    pub(super) fn add(&mut self, partition: usize, chunk: &Chunk) {
        for (at, frame) in chunk.frames.iter().enumerate() {
            let body = chunk.body(at);
            let head = FrameHeader {
                order: frame.order,
                partition: partition as u64,
                arrival: self.arrived,
                time: frame.time,
                length: body.len() as u64,
            };
            self.heads.push((head, self.bytes.len()));
            self.bytes.extend_from_slice(body);
            self.arrived += 1;
        }
    }

    /// Emits all frames in order, leaving the sorter empty.
    pub(super) fn finish<E: From<io::Error>>(
        &mut self,
        mut each: impl FnMut(&Frame, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        self.sort();
        if self.spilled.is_none() {
            for (head, start) in std::mem::take(&mut self.heads) {
                each(&head.to_frame(), &self.bytes[start..start + head.length as usize])?;
            }
            return Ok(());
        }
        self.spill()?;
        (self.bytes, self.heads) = Default::default();
        let Some(mut spilled) = self.spilled.take() else { return Ok(()) };
        while spilled.runs.len() > self.bounds.runs {
            let mut next = SpilledRuns::new(&self.folder)?;
            for some in spilled.runs.chunks(self.bounds.runs) {
                next.begin();
                spilled.merge::<io::Error>(some, self.bounds.window, |head, body| next.push(head, body))?;
                next.end()?;
            }
            spilled = next;
        }
        spilled.merge(&spilled.runs, self.bounds.window, |head, body| each(&head.to_frame(), body))
    }

    fn gathered(&self) -> usize {
        self.bytes.len() + self.heads.len() * size_of::<(FrameHeader, usize)>()
    }

    /// Sorts the buffer and drops frames beyond the `last` limit.
    fn sort(&mut self) {
        self.heads.sort_unstable();
        let Some(surplus) = self.last.and_then(|last| self.heads.len().checked_sub(last)) else { return };
        self.heads.drain(..surplus);
        let mut kept = Vec::new();
        for (head, start) in &mut self.heads {
            let body = &self.bytes[*start..*start + head.length as usize];
            *start = kept.len();
            kept.extend_from_slice(body);
        }
        self.bytes = kept;
    }

    /// Writes the sorted buffer as a run.
    fn spill(&mut self) -> io::Result<()> {
        if self.heads.is_empty() {
            return Ok(());
        }
        if self.spilled.is_none() {
            self.spilled = Some(SpilledRuns::new(&self.folder)?);
        }
        let Some(spilled) = &mut self.spilled else { return Ok(()) };
        spilled.begin();
        for (head, start) in &self.heads {
            spilled.push(*head, &self.bytes[*start..*start + head.length as usize])?;
        }
        spilled.end()?;
        self.heads.clear();
        self.bytes.clear();
        Ok(())
    }
}

const WRITTEN: usize = 256 << 10;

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
    fn new(folder: &Path) -> io::Result<SpilledRuns> {
        let file = tempfile::tempfile_in(folder)?;
        Ok(SpilledRuns { file, runs: Vec::new(), start: 0, end: 0, unwritten: Vec::new() })
    }

    /// Starts a run, overwriting any partial run from a failed attempt.
    fn begin(&mut self) {
        self.start = self.runs.last().map_or(0, |run| run.end);
        self.end = self.start;
        self.unwritten.clear();
    }

    fn push(&mut self, head: FrameHeader, body: &[u8]) -> io::Result<()> {
        head.write(&mut self.unwritten);
        self.unwritten.extend_from_slice(body);
        if self.unwritten.len() >= WRITTEN { self.write() } else { Ok(()) }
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
        window: usize,
        mut each: impl FnMut(FrameHeader, &[u8]) -> Result<(), E>,
    ) -> Result<(), E> {
        let mut readers: Vec<RunReader> = runs.iter().map(|run| RunReader::new(run.clone())).collect();
        let mut heap = BinaryHeap::new();
        for (at, reader) in readers.iter_mut().enumerate() {
            heap.extend(reader.next(&self.file, window)?.map(|head| Reverse((head, at))));
        }
        while let Some(Reverse((head, at))) = heap.pop() {
            let reader = &mut readers[at];
            each(head, reader.take(&self.file, head.length as usize, window)?)?;
            heap.extend(reader.next(&self.file, window)?.map(|head| Reverse((head, at))));
        }
        Ok(())
    }
}

/// Buffered reader for one run.
#[derive(Debug)]
struct RunReader {
    left: Range<u64>,
    held: Vec<u8>,
    done: usize,
}

impl RunReader {
    fn new(run: Range<u64>) -> RunReader {
        RunReader { left: run, held: Vec::new(), done: 0 }
    }

    /// Reads the next frame header. The caller must then read the body.
    fn next(&mut self, file: &File, window: usize) -> io::Result<Option<FrameHeader>> {
        if self.done == self.held.len() && self.left.is_empty() {
            return Ok(None);
        }
        let head = self.take(file, HEAD, window)?;
        Ok(head.first_chunk().map(FrameHeader::read))
    }

    /// Consumes and returns the next `bytes` bytes.
    fn take(&mut self, file: &File, bytes: usize, window: usize) -> io::Result<&[u8]> {
        if self.held.len() - self.done < bytes {
            self.held.drain(..self.done);
            self.done = 0;
            let missing = bytes.max(window) - self.held.len();
            let left = usize::try_from(self.left.end - self.left.start).unwrap_or(usize::MAX);
            let (have, more) = (self.held.len(), missing.min(left));
            self.held.resize(have + more, 0);
            file.read_exact_at(&mut self.held[have..], self.left.start)?;
            self.left.start += more as u64;
        }
        let start = self.done;
        self.done = (start + bytes).min(self.held.len());
        Ok(&self.held[start..self.done])
    }
}

#[cfg(test)]
mod tests;
