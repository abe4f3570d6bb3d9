//! Runs `parse` over one batch: groups lines into records and parses them.
//!
//! * A record is emitted when the next record of its origin and stream starts, or when a line's engine time shows that
//!   it has timed out. The output order therefore depends only on bytes and engine times.
//! * Single lines are not copied. Joined lines that are contiguous in the buffer become one span.
//! * Records still open at the end of the batch are buffered in the stage state.

mod carry_over;
mod fast_path;
mod open_record;
mod plain_view;
mod replay;

use memchr::{memchr, memmem};

use super::super::Scan;
use super::Parse;
use super::ansi::ESC;
use super::continuation::{ContinuationState, RecordClass};
use super::formats::ParsedLine;
use super::json::ExtraFields;
use super::record::{RecordContext, RecordParser, conclude, read_about};
use super::settings::{Multiline, ParseFormat};
use super::state::{OpenRecordState, ParseState, origin_hash};
use crate::event::{Batch, Column, DropReason, FlushReason, Levels, Nanos, OutputStream, Row, RowFlags};
use crate::event::{NO_TIME, SECOND};
use carry_over::push_plain;
use open_record::{LineHint, OpenRecord};
use plain_view::{plain_view, view_of};

/// Lines within this interval count as written together. The parts of one write reach the container engine microseconds
/// apart.
const AT_ONCE: Nanos = 100_000_000;

/// A line that arrives later than this after the previous one starts a new record.
const GAP: Nanos = SECOND;

/// The join timeout for engine times with whole-second precision.
const COARSE_GAP: Nanos = 3 * SECOND;

/// Maximum number of physical lines in a record.
const MOST_LINES: u32 = 10_000;

/// Per-lane buffers reused across batches.
#[derive(Default)]
pub struct MultilineScratch {
    reader: RecordParser,
    about: ParsedLine,
    rows: Vec<Row>,
    /// Open records, indexed like the state's slots.
    open: Vec<OpenRecord>,
    /// Slot index for each batch origin and stream.
    slots: Vec<[u32; 3]>,
    view: Vec<u8>,
    joined: Vec<u8>,
    /// Maps old row indexes to new ones, if sparse columns need remapping.
    moved: Vec<u32>,
}

/// Context for processing one batch.
pub struct MultilineBatch<'a> {
    parse: &'a Parse,
    memory: &'a mut ParseState,
    batch: &'a mut Batch,
    desk: &'a mut MultilineScratch,
    now: Nanos,
    codes: bool,
    guarded: bool,
    /// The earliest engine time at which another open record can time out.
    deadline: Nanos,
    tracked: bool,
    /// One placeholder for all dropped rows that are not needed individually.
    gone: Row,
}

fn gap_after(last: Nanos) -> Nanos {
    if last % SECOND == 0 { COARSE_GAP } else { GAP }
}

impl<'a> MultilineBatch<'a> {
    /// Prepares the scratch space for a batch and restores the open records.
    pub fn new(
        parse: &'a Parse,
        memory: &'a mut ParseState,
        batch: &'a mut Batch,
        desk: &'a mut MultilineScratch,
        now: Nanos,
    ) -> MultilineBatch<'a> {
        desk.reader.next_batch();
        memory.batches += 1;
        let buf = batch.text.buf();
        let codes = memchr(ESC, &batch.text.side).is_some()
            || batch.unicode_escapes
                && (memchr(ESC, buf).is_some()
                    || memmem::find_iter(buf, b"\\u001")
                        .any(|at| matches!(buf.get(at + 5), Some(b'b' | b'B'))));
        let guarded = parse.guard.is_some() && !batch.rows.is_empty();
        if guarded && !batch.hits.are_known() {
            parse.search(batch);
        }
        while desk.open.len() < memory.slots.len() {
            desk.open.push(OpenRecord::default());
        }
        let mut deadline = Nanos::MAX;
        for (slot, open) in memory.slots.iter_mut().zip(&mut desk.open) {
            (open.live, open.glance) = (false, LineHint::None);
            open.lines.clear();
            let Some(held) = slot.held.take() else { continue };
            open.live = true;
            open.state = Some(held.state);
            open.last_time = held.last_time;
            open.bytes = held.len();
            open.records = held.records;
            open.hit = parse.guard.is_some();
            open.from = u32::MAX;
            if held.last_time != NO_TIME {
                deadline = deadline.min(held.last_time + gap_after(held.last_time));
            }
            open.held = Some(held);
        }
        desk.slots.clear();
        let tracked = batch.columns().iter().any(|(_, column)| matches!(column, Column::Sparse(_)));
        let gone = Row { flags: RowFlags::DEAD, ..Row::default() };
        MultilineBatch { parse, memory, batch, desk, now, codes, guarded, deadline, tracked, gone }
    }

    /// Groups and parses the rows of the batch.
    pub fn apply(mut self) {
        let rows = std::mem::replace(&mut self.batch.rows, std::mem::take(&mut self.desk.rows));
        self.batch.rows.clear();
        // These columns are rebuilt below with the new row indexes.
        for field in carry_over::PARSED {
            self.batch.remove_column(field);
        }
        self.desk.moved.clear();
        if self.tracked {
            self.desk.moved.resize(rows.len(), u32::MAX);
        }
        let may_pass = self.may_pass();
        for (at, row) in rows.iter().enumerate() {
            if !(may_pass && self.pass(at as u32, row)) {
                self.take(at as u32, row);
            }
        }
        self.hold();
        if self.gone.records > 0 {
            self.batch.rows.push(self.gone);
        }
        if self.tracked {
            self.move_columns();
        }
        self.desk.rows = rows;
        self.batch.hits.clear();
        self.evict();
    }

    /// Flushes the open records that are due.
    pub fn release(mut self, end: FlushReason) {
        let mut due: Vec<(u64, usize)> = Vec::new();
        for (slot, open) in self.desk.open.iter().enumerate().take(self.memory.slots.len()) {
            let Some(held) = open.held.as_ref().filter(|_| open.live) else { continue };
            let over = match (end, held.last_time) {
                (FlushReason::Clock, NO_TIME) => self.now > held.seen_at.saturating_add(GAP),
                (FlushReason::Clock, last) => self.now > last.saturating_add(gap_after(last)),
                // An old record is part of a backlog, so its next line may not have been read yet.
                (FlushReason::Pause, last) => {
                    let is_new = last == NO_TIME || self.now <= last.saturating_add(gap_after(last));
                    is_new && self.now > held.seen_at.saturating_add(AT_ONCE)
                }
                (FlushReason::Life | FlushReason::Text | FlushReason::Input, _) => true,
            };
            if over {
                due.push((held.key.seq, slot));
            }
        }
        due.sort_unstable();
        self.guarded = false;
        for (_, slot) in due {
            self.close(slot);
        }
        self.hold();
    }

    fn slot(&mut self, row: &Row) -> usize {
        let origin = usize::from(row.origin);
        while self.desk.slots.len() <= origin {
            self.desk.slots.push([u32::MAX; 3]);
        }
        let known = self.desk.slots[origin][row.stream as usize];
        if known != u32::MAX {
            return known as usize;
        }
        let hash = match origin {
            0 => 0,
            _ => origin_hash(&self.batch.origins[origin].origin),
        };
        let slot = match self.memory.find(hash, row.stream) {
            Some(slot) => slot,
            None => self.memory.add(hash, row.stream),
        };
        self.memory.slots[slot].used = self.memory.batches;
        while self.desk.open.len() <= slot {
            self.desk.open.push(OpenRecord::default());
        }
        self.desk.slots[origin][row.stream as usize] = slot as u32;
        slot
    }

    /// Processes the next physical line.
    fn take(&mut self, at: u32, row: &Row) {
        // Dropped rows and synthetic events pass through unchanged.
        if !row.alive() || row.flags.has(RowFlags::MADE) {
            self.put(at, *row);
            return;
        }
        let slot = self.slot(row);
        let time = row.engine_time;
        if time != NO_TIME && time > self.deadline {
            self.expire(time, slot);
        }
        let mut scratch = std::mem::take(&mut self.desk.view);
        let stored = self.batch.text.stored(row.raw);
        let view = view_of(stored, row.raw.is_escaped(), self.codes, &mut scratch);
        let open = &mut self.desk.open[slot];
        let mut joins = false;
        let mut cut = false;
        if open.live {
            let last = open.last_time;
            let distance = if time == NO_TIME || last == NO_TIME { 0 } else { time - last };
            let state = open.state.as_mut().expect("an open record has a state");
            if distance <= gap_after(last) || distance == 0 {
                let near = distance <= AT_ONCE;
                joins = match &self.parse.starts {
                    Some(start) => !start.is_match(&view),
                    None => {
                        let (held, text) = (&open.held, &self.batch.text);
                        let (first_raw, codes, about) = (open.row.raw, self.codes, &mut self.desk.about);
                        state.joins(&view, near, || {
                            let mut scratch = Vec::new();
                            match held {
                                Some(held) => {
                                    let first = &held.pieces[0][..held.first as usize];
                                    let first = view_of(first, held.escaped, true, &mut scratch);
                                    read_about(&first, about)
                                }
                                None => {
                                    let first = text.stored(first_raw);
                                    let plain =
                                        plain_view(first, first_raw.is_escaped(), codes, &mut scratch);
                                    read_about(&plain, about)
                                }
                            }
                        })
                    }
                };
            }
            if joins && (open.bytes + row.raw.len() + 1 > self.parse.longest || open.records >= MOST_LINES) {
                (joins, cut) = (false, true);
            }
        }
        if joins {
            if open.held.is_none() && open.lines.is_empty() {
                open.lines.push(open.row.raw);
            }
            open.lines.push(row.raw);
            open.glance = LineHint::None;
            open.bytes += row.raw.len() + 1;
            open.records += row.records.max(1);
            open.last_time = if time == NO_TIME { open.last_time } else { time };
            if row.flags.has(RowFlags::CUT) {
                open.row.flags.set(RowFlags::CUT);
                if let Some(held) = &mut open.held {
                    held.cut = true;
                }
            }
            self.begun(time);
            // If the line had several fragments, they were joined earlier.
            self.batch.tally.joined += 1;
            self.desk.view = scratch;
            return;
        }
        let state = match (&self.parse.starts, &self.parse.multiline) {
            (None, Multiline::Off) => ContinuationState::of(RecordClass::Complete),
            (Some(_), _) => ContinuationState::of(RecordClass::Text),
            _ => ContinuationState::begin(&view),
        };
        let live = open.live;
        self.desk.view = scratch;
        if live {
            if cut {
                self.mark_cut(slot);
            }
            self.close(slot);
        }
        let (from, to) = (row.raw.start(), row.raw.start() + row.raw.len());
        let hit = self.guarded
            && !row.flags.has(RowFlags::UNSEEN)
            && (row.raw.is_side() || self.batch.hits.within(from, to));
        self.desk.open[slot].begin(at, row, state, hit);
        if state.is_complete() {
            self.close(slot);
        } else {
            self.begun(time);
        }
    }

    fn mark_cut(&mut self, slot: usize) {
        let open = &mut self.desk.open[slot];
        open.row.flags.set(RowFlags::CUT);
        if let Some(held) = &mut open.held {
            held.cut = true;
        }
        self.batch.tally.cut += 1;
    }

    /// Closes the records in other slots that have timed out by engine time `time`.
    fn expire(&mut self, time: Nanos, mine: usize) {
        let mut deadline = Nanos::MAX;
        let mut due: Vec<(u64, usize)> = Vec::new();
        for (slot, open) in self.desk.open.iter().enumerate().take(self.memory.slots.len()) {
            if !open.live || open.last_time == NO_TIME || slot == mine {
                continue;
            }
            let end = open.last_time + gap_after(open.last_time);
            if time > end {
                let seq = open.held.as_ref().map_or(open.row.key.seq, |h| h.key.seq);
                due.push((seq, slot));
            } else {
                deadline = deadline.min(end);
            }
        }
        due.sort_unstable();
        for (_, slot) in due {
            self.close(slot);
        }
        self.deadline = deadline;
    }

    /// Parses the slot's open record and emits it as a row.
    fn close(&mut self, slot: usize) {
        let read_at = self.batch.read_at;
        if let Some(held) = &self.desk.open[slot].held
            && held.seen_at > 0
        {
            // Use the record's original read time: for an old file that is when it was written, while its final flush
            // carries the current time.
            self.batch.read_at = held.seen_at;
        }
        self.close_now(slot);
        self.batch.read_at = read_at;
    }

    fn close_now(&mut self, slot: usize) {
        let open = &mut self.desk.open[slot];
        open.live = false;
        let state = open.state.expect("an open record has a state");
        if state.kind == RecordClass::Blank {
            // Blank lines between records are dropped.
            let (from, records, held) = (open.from, open.records, open.held.take());
            let row = held.map_or(open.row, |held| self.rebuild(slot, held).0);
            return self.discard(from, Row { records, ..row });
        }
        let alone = open.lines.is_empty();
        let clock = &mut self.memory.slots[slot].clock;
        let is_line = alone
            && matches!(state.kind, RecordClass::Text | RecordClass::Complete)
            && open.held.as_ref().is_none_or(|held| held.first as usize == held.len());
        let is_idle = self.guarded && open.held.as_ref().map_or(!open.hit, |held| held.unseen);
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let is_told = clock.warm && !clock.partial;
        if is_idle && is_line && is_told && self.parse.dull.is_empty() {
            let from = open.from;
            let row = open.held.take().map_or(open.row, |held| {
                let OpenRecordState { engine_time, timestamp, key, records, .. } = held;
                Row { engine_time, timestamp, key, records, ..Row::default() }
            });
            return self.discard(from, row);
        }
        // With a prefilter, a record that it cannot rule out may be wanted regardless of its level.
        let clear = open.held.is_none() && is_line;
        let dull = match &self.parse.guard {
            Some(_) if open.hit || !clear => Levels::default(),
            _ => self.parse.dull,
        };
        let from = open.from;
        if open.held.is_none() && alone {
            let row = open.row;
            return self.read_alone(slot, from, row, &state, dull);
        }
        let (mut row, first) = match open.held.take() {
            Some(held) => self.rebuild(slot, held),
            None => self.join_lines(slot),
        };
        let single = alone && first == row.raw.len();
        let extra = if single && !matches!(state.kind, RecordClass::Rich | RecordClass::RichBare) {
            let cx = RecordContext { format: &self.parse.format, zone: self.parse.zone, codes: true, dull };
            let clock = &mut self.memory.slots[slot].clock;
            self.desk.reader.read_line(self.batch, &mut row, clock, cx)
        } else {
            self.read_joined(slot, &mut row, first, &state, dull)
        };
        conclude(self.batch, &mut row, &state);
        self.emit(from, row, extra, dull);
    }

    /// Parses a single-line record from this batch.
    #[inline(always)]
    fn read_alone(&mut self, slot: usize, from: u32, mut row: Row, state: &ContinuationState, dull: Levels) {
        let format = &self.parse.format;
        let cx = RecordContext { format, zone: self.parse.zone, codes: self.codes, dull };
        let clock = &mut self.memory.slots[slot].clock;
        let extra = match (format, state.kind) {
            // Rich records use the same parser whether or not they were wrapped.
            (ParseFormat::Auto, RecordClass::Rich | RecordClass::RichBare) => {
                self.read_joined(slot, &mut row, 0, state, dull)
            }
            _ => self.desk.reader.read_line(self.batch, &mut row, clock, cx),
        };
        conclude(self.batch, &mut row, state);
        self.emit(from, row, extra, dull);
    }

    fn read_joined(
        &mut self,
        slot: usize,
        row: &mut Row,
        first: usize,
        state: &ContinuationState,
        dull: Levels,
    ) -> ExtraFields {
        let cx = RecordContext { format: &self.parse.format, zone: self.parse.zone, codes: true, dull };
        let raw = row.raw;
        if raw.is_escaped() {
            row.raw = self.batch.text.make_plain(raw);
        }
        // Only single-line records can still be escaped.
        let first = if first == 0 || raw.is_escaped() { row.raw.len() } else { first };
        let clock = &mut self.memory.slots[slot].clock;
        let extra = self.desk.reader.read_lines(self.batch, row, first, state, clock, cx);
        row.raw = raw;
        extra
    }

    /// Adds an event and its columns to the batch, unless its level is dropped.
    #[inline(always)]
    fn emit(&mut self, from: u32, row: Row, extra: ExtraFields, dull: Levels) {
        if dull.has(row.level) {
            return self.discard(from, row);
        }
        let at = self.batch.rows.len();
        self.put(from, row);
        self.put_extra(at, extra);
    }

    /// Drops an event that no downstream stage needs.
    fn discard(&mut self, from: u32, mut row: Row) {
        if self.guarded && !self.tracked {
            return self.pass_over(&row);
        }
        self.batch.tally.dropped[DropReason::Filtered as usize] += 1;
        row.flags.set(RowFlags::DEAD);
        self.put(from, row);
    }

    /// Drops an event without keeping its row. Downstream stages see only the latest time of all such rows.
    #[inline]
    fn pass_over(&mut self, row: &Row) {
        self.batch.tally.dropped[DropReason::Filtered as usize] += 1;
        let gone = &mut self.gone;
        if gone.records == 0 || row.timestamp >= gone.timestamp {
            (gone.timestamp, gone.engine_time, gone.key) = (row.timestamp, row.engine_time, row.key);
        }
        gone.records += row.records.max(1);
    }

    #[inline(always)]
    fn put(&mut self, from: u32, row: Row) {
        if let Some(moved) = self.desk.moved.get_mut(from as usize) {
            *moved = self.batch.rows.len() as u32;
        }
        self.batch.rows.push(row);
    }
}

/// Streams are used as indexes into arrays of three.
const _: () = assert!(OutputStream::Stderr as usize == 2);
