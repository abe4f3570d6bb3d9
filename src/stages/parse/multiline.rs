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
use super::continuation::{ContinuationState, RecordClass};
use super::formats::ParsedLine;
use super::json::ExtraFields;
use super::record::{RecordContext, RecordParser, analyse_first_line, finish_record};
use super::settings::{Multiline, ParseFormat};
use super::state::{OpenRecordState, ParseState, origin_hash};
use crate::event::{Batch, Column, DropReason, FlushReason, Levels, Nanos, OutputStream, Row, RowFlags};
use crate::event::{NO_TIME, SECOND};
use crate::lexer::ansi::ESC;
use carry_over::push_plain;
use open_record::{LineHint, OpenRecord};
use plain_view::{multiline_view, plain_view};

/// Lines within this interval count as written together. The parts of one write reach the container engine microseconds
/// apart.
const SAME_WRITE_WINDOW: Nanos = 100_000_000;

/// A line that arrives later than this after the previous one starts a new record.
const JOIN_TIMEOUT: Nanos = SECOND;

/// The join timeout for engine times with whole-second precision.
const COARSE_JOIN_TIMEOUT: Nanos = 3 * SECOND;

/// Maximum number of physical lines in a record.
const MAX_LINES: u32 = 10_000;

/// Per-lane buffers reused across batches.
#[derive(Default)]
pub struct MultilineScratch {
    parser: RecordParser,
    first_line: ParsedLine,
    rows: Vec<Row>,
    /// Open records, indexed like the state's slots.
    open: Vec<OpenRecord>,
    /// Slot index for each batch origin and stream.
    slots: Vec<[u32; 3]>,
    view: Vec<u8>,
    joined: Vec<u8>,
    /// Maps old row indexes to new ones, if sparse columns need remapping.
    row_map: Vec<u32>,
}

/// Context for processing one batch.
pub struct MultilineBatch<'a> {
    parse: &'a Parse,
    state: &'a mut ParseState,
    batch: &'a mut Batch,
    scratch: &'a mut MultilineScratch,
    now: Nanos,
    has_ansi: bool,
    prefiltered: bool,
    /// The earliest engine time at which another open record can time out.
    deadline: Nanos,
    remap_rows: bool,
    /// One placeholder for all dropped rows that are not needed individually.
    skipped: Row,
}

fn join_timeout(last: Nanos) -> Nanos {
    if last % SECOND == 0 { COARSE_JOIN_TIMEOUT } else { JOIN_TIMEOUT }
}

impl<'a> MultilineBatch<'a> {
    /// Prepares the scratch space for a batch and restores the open records.
    pub fn new(
        parse: &'a Parse,
        state: &'a mut ParseState,
        batch: &'a mut Batch,
        scratch: &'a mut MultilineScratch,
        now: Nanos,
    ) -> MultilineBatch<'a> {
        scratch.parser.next_batch();
        state.batches += 1;
        let buf = batch.text.buf();
        let has_ansi = memchr(ESC, &batch.text.side).is_some()
            || batch.unicode_escapes
                && (memchr(ESC, buf).is_some()
                    || memmem::find_iter(buf, b"\\u001")
                        .any(|at| matches!(buf.get(at + 5), Some(b'b' | b'B'))));
        let prefiltered = parse.prefilter.is_some() && !batch.rows.is_empty();
        if prefiltered && !batch.hits.is_searched() {
            parse.search(batch);
        }
        while scratch.open.len() < state.slots.len() {
            scratch.open.push(OpenRecord::default());
        }
        let mut deadline = Nanos::MAX;
        for (slot, open) in state.slots.iter_mut().zip(&mut scratch.open) {
            (open.live, open.hint) = (false, LineHint::None);
            open.lines.clear();
            let Some(buffered) = slot.buffered.take() else { continue };
            open.live = true;
            open.state = Some(buffered.state);
            open.last_time = buffered.last_time;
            open.bytes = buffered.len();
            open.records = buffered.records;
            open.hit = parse.prefilter.is_some();
            open.input_row = u32::MAX;
            if buffered.last_time != NO_TIME {
                deadline = deadline.min(buffered.last_time + join_timeout(buffered.last_time));
            }
            open.buffered = Some(buffered);
        }
        scratch.slots.clear();
        let remap_rows = batch.columns().iter().any(|(_, column)| matches!(column, Column::Sparse(_)));
        let skipped = Row { flags: RowFlags::DEAD, ..Row::default() };
        MultilineBatch {
            parse,
            state,
            batch,
            scratch,
            now,
            has_ansi,
            prefiltered,
            deadline,
            remap_rows,
            skipped,
        }
    }

    /// Groups and parses the rows of the batch.
    pub fn apply(mut self) {
        let rows = std::mem::replace(&mut self.batch.rows, std::mem::take(&mut self.scratch.rows));
        self.batch.rows.clear();
        // These columns are rebuilt below with the new row indexes.
        for field in carry_over::PARSED_COLUMNS {
            self.batch.remove_column(field);
        }
        self.scratch.row_map.clear();
        if self.remap_rows {
            self.scratch.row_map.resize(rows.len(), u32::MAX);
        }
        let use_fast_path = self.can_use_fast_path();
        for (at, row) in rows.iter().enumerate() {
            if !(use_fast_path && self.try_fast_path(at as u32, row)) {
                self.push_line(at as u32, row);
            }
        }
        self.buffer_open_records();
        if self.skipped.records > 0 {
            self.batch.rows.push(self.skipped);
        }
        if self.remap_rows {
            self.remap_columns();
        }
        self.scratch.rows = rows;
        self.batch.hits.clear();
        self.evict();
    }

    /// Flushes the open records that are due.
    pub fn flush(mut self, reason: FlushReason) {
        let mut due: Vec<(u64, usize)> = Vec::new();
        for (slot, open) in self.scratch.open.iter().enumerate().take(self.state.slots.len()) {
            let Some(buffered) = open.buffered.as_ref().filter(|_| open.live) else { continue };
            let is_due = match (reason, buffered.last_time) {
                (FlushReason::Idle, NO_TIME) => self.now > buffered.seen_at.saturating_add(JOIN_TIMEOUT),
                (FlushReason::Idle, last) => self.now > last.saturating_add(join_timeout(last)),
                // An old record is part of a backlog, so its next line may not have been read yet.
                (FlushReason::LivePause, last) => {
                    let is_new = last == NO_TIME || self.now <= last.saturating_add(join_timeout(last));
                    is_new && self.now > buffered.seen_at.saturating_add(SAME_WRITE_WINDOW)
                }
                (FlushReason::ContainerExit | FlushReason::EndOfText | FlushReason::EndOfInput, _) => true,
            };
            if is_due {
                due.push((buffered.key.seq, slot));
            }
        }
        due.sort_unstable();
        self.prefiltered = false;
        for (_, slot) in due {
            self.close(slot);
        }
        self.buffer_open_records();
    }

    fn slot(&mut self, row: &Row) -> usize {
        let origin = usize::from(row.origin);
        while self.scratch.slots.len() <= origin {
            self.scratch.slots.push([u32::MAX; 3]);
        }
        let known = self.scratch.slots[origin][row.stream as usize];
        if known != u32::MAX {
            return known as usize;
        }
        let hash = match origin {
            0 => 0,
            _ => origin_hash(&self.batch.origins[origin].origin),
        };
        let slot = match self.state.find(hash, row.stream) {
            Some(slot) => slot,
            None => self.state.add(hash, row.stream),
        };
        self.state.slots[slot].last_used = self.state.batches;
        while self.scratch.open.len() <= slot {
            self.scratch.open.push(OpenRecord::default());
        }
        self.scratch.slots[origin][row.stream as usize] = slot as u32;
        slot
    }

    /// Processes the next physical line.
    fn push_line(&mut self, at: u32, row: &Row) {
        // Dropped rows and synthetic events pass through unchanged.
        if !row.alive() || row.flags.has(RowFlags::EMITTED) {
            self.push_row(at, *row);
            return;
        }
        let slot = self.slot(row);
        let time = row.engine_time;
        if time != NO_TIME && time > self.deadline {
            self.expire(time, slot);
        }
        let mut scratch = std::mem::take(&mut self.scratch.view);
        let stored = self.batch.text.stored(row.raw);
        let view = multiline_view(stored, row.raw.is_escaped(), self.has_ansi, &mut scratch);
        let open = &mut self.scratch.open[slot];
        let mut joins = false;
        let mut cut = false;
        if open.live {
            let last = open.last_time;
            let distance = if time == NO_TIME || last == NO_TIME { 0 } else { time - last };
            let state = open.state.as_mut().expect("an open record has a state");
            if distance <= join_timeout(last) || distance == 0 {
                let immediate = distance <= SAME_WRITE_WINDOW;
                joins = match &self.parse.start_pattern {
                    Some(start) => !start.is_match(&view),
                    None => {
                        let (held, text) = (&open.buffered, &self.batch.text);
                        let (first_raw, has_ansi, first_line) =
                            (open.row.raw, self.has_ansi, &mut self.scratch.first_line);
                        state.joins(&view, immediate, || {
                            let mut scratch = Vec::new();
                            match held {
                                Some(held) => {
                                    let first = &held.pieces[0][..held.first_len as usize];
                                    let first = multiline_view(first, held.escaped, true, &mut scratch);
                                    analyse_first_line(&first, first_line)
                                }
                                None => {
                                    let first = text.stored(first_raw);
                                    let plain =
                                        plain_view(first, first_raw.is_escaped(), has_ansi, &mut scratch);
                                    analyse_first_line(&plain, first_line)
                                }
                            }
                        })
                    }
                };
            }
            if joins && (open.bytes + row.raw.len() + 1 > self.parse.max_record || open.records >= MAX_LINES)
            {
                (joins, cut) = (false, true);
            }
        }
        if joins {
            if open.buffered.is_none() && open.lines.is_empty() {
                open.lines.push(open.row.raw);
            }
            open.lines.push(row.raw);
            open.hint = LineHint::None;
            open.bytes += row.raw.len() + 1;
            open.records += row.records.max(1);
            open.last_time = if time == NO_TIME { open.last_time } else { time };
            if row.flags.has(RowFlags::TRUNCATED) {
                open.row.flags.set(RowFlags::TRUNCATED);
                if let Some(held) = &mut open.buffered {
                    held.cut = true;
                }
            }
            self.update_deadline(time);
            // If the line had several fragments, they were joined earlier.
            self.batch.counts.joined += 1;
            self.scratch.view = scratch;
            return;
        }
        let state = match (&self.parse.start_pattern, &self.parse.multiline) {
            (None, Multiline::Off) => ContinuationState::new(RecordClass::Complete),
            (Some(_), _) => ContinuationState::new(RecordClass::Text),
            _ => ContinuationState::begin(&view),
        };
        let live = open.live;
        self.scratch.view = scratch;
        if live {
            if cut {
                self.mark_cut(slot);
            }
            self.close(slot);
        }
        let (from, to) = (row.raw.start(), row.raw.start() + row.raw.len());
        let hit = self.prefiltered
            && !row.flags.has(RowFlags::PREFILTER_MISS)
            && (row.raw.is_side() || self.batch.hits.any_within(from, to));
        self.scratch.open[slot].begin(at, row, state, hit);
        if state.is_complete() {
            self.close(slot);
        } else {
            self.update_deadline(time);
        }
    }

    fn mark_cut(&mut self, slot: usize) {
        let open = &mut self.scratch.open[slot];
        open.row.flags.set(RowFlags::TRUNCATED);
        if let Some(held) = &mut open.buffered {
            held.cut = true;
        }
        self.batch.counts.truncated += 1;
    }

    /// Closes the records in other slots that have timed out by engine time `time`.
    fn expire(&mut self, time: Nanos, current: usize) {
        let mut deadline = Nanos::MAX;
        let mut due: Vec<(u64, usize)> = Vec::new();
        for (slot, open) in self.scratch.open.iter().enumerate().take(self.state.slots.len()) {
            if !open.live || open.last_time == NO_TIME || slot == current {
                continue;
            }
            let end = open.last_time + join_timeout(open.last_time);
            if time > end {
                let seq = open.buffered.as_ref().map_or(open.row.key.seq, |h| h.key.seq);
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
        if let Some(buffered) = &self.scratch.open[slot].buffered
            && buffered.seen_at > 0
        {
            // Use the record's original read time: for an old file that is when it was written, while its final flush
            // carries the current time.
            self.batch.read_at = buffered.seen_at;
        }
        self.close_now(slot);
        self.batch.read_at = read_at;
    }

    fn close_now(&mut self, slot: usize) {
        let open = &mut self.scratch.open[slot];
        open.live = false;
        let state = open.state.expect("an open record has a state");
        if state.kind == RecordClass::Blank {
            // Blank lines between records are dropped.
            let (from, records, held) = (open.input_row, open.records, open.buffered.take());
            let row = held.map_or(open.row, |held| self.rebuild(slot, held).0);
            return self.discard(from, Row { records, ..row });
        }
        let alone = open.lines.is_empty();
        let zone_state = &mut self.state.slots[slot].zone_state;
        let is_line = alone
            && matches!(state.kind, RecordClass::Text | RecordClass::Complete)
            && open.buffered.as_ref().is_none_or(|held| held.first_len as usize == held.len());
        let has_no_hit = self.prefiltered && open.buffered.as_ref().map_or(!open.hit, |held| held.unseen);
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let can_skip = zone_state.warm && !zone_state.partial;
        if has_no_hit && is_line && can_skip && self.parse.dropped_levels.is_empty() {
            let from = open.input_row;
            let row = open.buffered.take().map_or(open.row, |held| {
                let OpenRecordState { engine_time, timestamp, key, records, .. } = held;
                Row { engine_time, timestamp, key, records, ..Row::default() }
            });
            return self.discard(from, row);
        }
        // With a prefilter, a record that it cannot rule out may be wanted regardless of its level.
        let was_searched = open.buffered.is_none() && is_line;
        let dropped_levels = match &self.parse.prefilter {
            Some(_) if open.hit || !was_searched => Levels::default(),
            _ => self.parse.dropped_levels,
        };
        let from = open.input_row;
        if open.buffered.is_none() && alone {
            let row = open.row;
            return self.parse_single(slot, from, row, &state, dropped_levels);
        }
        let (mut row, first) = match open.buffered.take() {
            Some(buffered) => self.rebuild(slot, buffered),
            None => self.join_lines(slot),
        };
        let single = alone && first == row.raw.len();
        let extra = if single && !matches!(state.kind, RecordClass::Rich | RecordClass::RichBare) {
            let cx = RecordContext {
                format: &self.parse.format,
                zone: self.parse.zone,
                has_ansi: true,
                dropped_levels,
            };
            let zone_state = &mut self.state.slots[slot].zone_state;
            self.scratch.parser.read_line(self.batch, &mut row, zone_state, cx)
        } else {
            self.parse_joined(slot, &mut row, first, &state, dropped_levels)
        };
        finish_record(self.batch, &mut row, &state);
        self.emit(from, row, extra, dropped_levels);
    }

    /// Parses a single-line record from this batch.
    #[inline(always)]
    fn parse_single(
        &mut self,
        slot: usize,
        from: u32,
        mut row: Row,
        state: &ContinuationState,
        dropped_levels: Levels,
    ) {
        let format = &self.parse.format;
        let cx = RecordContext { format, zone: self.parse.zone, has_ansi: self.has_ansi, dropped_levels };
        let zone_state = &mut self.state.slots[slot].zone_state;
        let extra = match (format, state.kind) {
            // Rich records use the same parser whether or not they were wrapped.
            (ParseFormat::Auto, RecordClass::Rich | RecordClass::RichBare) => {
                self.parse_joined(slot, &mut row, 0, state, dropped_levels)
            }
            _ => self.scratch.parser.read_line(self.batch, &mut row, zone_state, cx),
        };
        finish_record(self.batch, &mut row, state);
        self.emit(from, row, extra, dropped_levels);
    }

    fn parse_joined(
        &mut self,
        slot: usize,
        row: &mut Row,
        first: usize,
        state: &ContinuationState,
        dropped_levels: Levels,
    ) -> ExtraFields {
        let cx = RecordContext {
            format: &self.parse.format,
            zone: self.parse.zone,
            has_ansi: true,
            dropped_levels,
        };
        let raw = row.raw;
        if raw.is_escaped() {
            row.raw = self.batch.text.make_plain(raw);
        }
        // Only single-line records can still be escaped.
        let first = if first == 0 || raw.is_escaped() { row.raw.len() } else { first };
        let zone_state = &mut self.state.slots[slot].zone_state;
        let extra = self.scratch.parser.read_lines(self.batch, row, first, state, zone_state, cx);
        row.raw = raw;
        extra
    }

    /// Adds an event and its columns to the batch, unless its level is dropped.
    #[inline(always)]
    fn emit(&mut self, from: u32, row: Row, extra: ExtraFields, dropped_levels: Levels) {
        if dropped_levels.has(row.level) {
            return self.discard(from, row);
        }
        let at = self.batch.rows.len();
        self.push_row(from, row);
        self.set_extra_columns(at, extra);
    }

    /// Drops an event that no downstream stage needs.
    fn discard(&mut self, from: u32, mut row: Row) {
        if self.prefiltered && !self.remap_rows {
            return self.skip_row(&row);
        }
        self.batch.counts.dropped[DropReason::Filtered as usize] += 1;
        row.flags.set(RowFlags::DEAD);
        self.push_row(from, row);
    }

    /// Drops an event without keeping its row. Downstream stages see only the latest time of all such rows.
    #[inline]
    fn skip_row(&mut self, row: &Row) {
        self.batch.counts.dropped[DropReason::Filtered as usize] += 1;
        let skipped = &mut self.skipped;
        if skipped.records == 0 || row.timestamp >= skipped.timestamp {
            (skipped.timestamp, skipped.engine_time, skipped.key) = (row.timestamp, row.engine_time, row.key);
        }
        skipped.records += row.records.max(1);
    }

    #[inline(always)]
    fn push_row(&mut self, from: u32, row: Row) {
        if let Some(moved) = self.scratch.row_map.get_mut(from as usize) {
            *moved = self.batch.rows.len() as u32;
        }
        self.batch.rows.push(row);
    }
}

/// Streams are used as indexes into arrays of three.
const _: () = assert!(OutputStream::Stderr as usize == 2);
