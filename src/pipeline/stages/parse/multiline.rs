//! Runs `parse` over one batch: groups lines into records and parses them.
//!
//! * A record is emitted when the next record of its origin and stream starts, or when a line's engine time shows that
//!   it has timed out. The output order therefore depends only on bytes and engine times.
//! * Single lines are not copied. Joined lines that are contiguous in the buffer become one span.
//! * Records still open at the end of the batch are buffered in the stage state.

mod adjacent_objects;
mod deadline_queue;
mod documents;
mod exported_lines;
mod join_decision;
mod message_lines;
mod next_line;
mod open_record;
mod plain_view;
mod row_lines;

use std::collections::BTreeSet;
use std::sync::Arc;

use memchr::{memchr, memmem};
use rustc_hash::FxHashSet;

use super::super::Scan;
use super::continuation::{ContinuationState, RecordClass};
use super::joined_rows::JoinedRows;
use super::json::ExtraFields;
use super::origin_hash::writer_hash;
use super::record::{RecordContext, RecordParser, finish_record};
use super::row_link::{self, RecordEnvelopes, RowLink};
use super::settings::{Multiline, ParseFormat};
use super::state::{MAX_SLOTS, OpenRecordState, ParseState, SlotIndex, StreamState};
use super::{Parse, interleaved};
use crate::base::event::NO_TIME;
use crate::base::event::{
    Batch, Cell, Column, Field, FileLead, FlushReason, Identity, Level, Levels, Nanos, OutputStream, Row,
    RowFlags, SharedOrigin, Span, Text, Wrapping, escape,
};
use crate::base::lexer::ansi::{self, ESC};
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::formats::ParsedLine;
use crate::pipeline::grammar::level_scale::LevelScale;
use crate::pipeline::grammar::line_prefix::{split_syslog, starts_with_progress};
use crate::pipeline::grammar::line_shape::{is_blank, is_call_line, is_documented_tool_line, trim_end};
use deadline_queue::DeadlineQueue;
use exported_lines::is_export_line;
use join_decision::{JoinDecision, JoinFacts, MarkedRow};
use next_line::{JOIN_TIMEOUT, NextLine, SAME_WRITE_WINDOW, join_deadline};
use open_record::{LineHint, OpenRecord, first_line};
use plain_view::{multiline_view, plain_view};

/// Maximum number of physical lines in a record.
const MAX_LINES: u32 = 10_000;

/// The number of lines after which a log has shown its format.
const HEADER_LINES: u64 = 100;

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
    slot_index: SlotIndex,
    deadlines: DeadlineQueue,
    view: Vec<u8>,
    joined: Vec<u8>,
    /// Maps old row indexes to new ones, if sparse columns need remapping.
    row_map: Vec<u32>,
    /// Old and new row index of each further event that a line was split into, in ascending order.
    split_rows: Vec<(u32, u32)>,
    /// The hashes of the deployments that this batch's exported lines have introduced.
    seen_deployments: FxHashSet<u64>,
}

/// Context for processing one batch.
pub struct MultilineBatch<'a> {
    parse: &'a Parse,
    state: &'a mut ParseState,
    batch: &'a mut Batch,
    scratch: &'a mut MultilineScratch,
    now: Nanos,
    /// The batch may contain ANSI codes.
    has_ansi: bool,
    prefiltered: bool,
    /// Pushdown does not apply to this batch.
    keeps_all: bool,
    /// The settings and the kind of partition allow lines of an export.
    reads_exports: bool,
    /// The earliest engine time at which another open record can time out.
    deadline: Nanos,
    remap_rows: bool,
    /// One placeholder for all dropped rows that are not needed individually.
    skipped: Row,
}

/// Whether the batch's text contains ANSI codes, escaped or not.
fn contains_ansi(batch: &Batch) -> bool {
    let buf = batch.text.buf();
    memchr(ESC, &batch.text.side).is_some()
        || batch.unicode_escapes
            && (memchr(ESC, buf).is_some()
                || memmem::find_iter(buf, b"\\u001").any(|at| matches!(buf.get(at + 5), Some(b'b' | b'B'))))
}

/// Whether a line's mark would vanish in the open record.
fn would_hide(mark: Level, open: &OpenRecord, line: &NextLine<'_>) -> bool {
    let (stored, is_escaped) = first_line(open.buffered.as_ref(), &open.row, line.text);
    let header = formats::own_level(&plain_view(stored, is_escaped, true, &mut Vec::new()));
    MarkedRow {
        mark,
        header: header.map(|(level, _)| level),
        is_indented: line.view.first().is_some_and(u8::is_ascii_whitespace),
        is_crash: open.state.as_ref().is_some_and(ContinuationState::may_be_crash),
    }
    .would_vanish()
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
        scratch.parser.next_batch(parse.field_need.as_ref());
        scratch.seen_deployments.clear();
        state.batches += 1;
        // An envelope may have the level or the text that a condition asks for.
        let held = state.slots.iter().filter_map(|slot| slot.buffered.as_ref()?.origin.as_ref());
        let keeps_all =
            batch.is_tapped || batch.origins.iter().chain(held).any(|origin| origin.wrapping.is_some());
        let prefiltered = parse.prefilter.is_some() && !batch.rows.is_empty() && !keeps_all;
        if prefiltered && !batch.hits.is_searched() {
            parse.search(batch);
        }
        scratch.open.resize_with(scratch.open.len().max(state.slots.len()), OpenRecord::default);
        scratch.slot_index.rebuild(&state.slots);
        scratch.deadlines.clear();
        let mut deadline = Nanos::MAX;
        for (at, (slot, open)) in state.slots.iter_mut().zip(&mut scratch.open).enumerate() {
            (open.live, open.hint) = (false, LineHint::None);
            open.lines.clear();
            let Some(buffered) = slot.buffered.take() else { continue };
            if buffered.last_time != NO_TIME {
                let end = join_deadline(buffered.last_time);
                deadline = deadline.min(end);
                scratch.deadlines.add(at, end);
            }
            open.resume(*buffered);
        }
        scratch.slots.clear();
        let remap_rows = batch.columns().iter().any(|(_, column)| matches!(column, Column::Sparse(_)));
        let skipped = Row { flags: RowFlags::DEAD, ..Row::default() };
        MultilineBatch {
            reads_exports: exported_lines::reads_exports(parse, batch),
            parse,
            state,
            batch,
            scratch,
            now,
            has_ansi: true,
            prefiltered,
            keeps_all,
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
        for field in PARSED_COLUMNS {
            self.batch.remove_column(field);
        }
        self.scratch.row_map.clear();
        self.scratch.split_rows.clear();
        if self.remap_rows {
            self.scratch.row_map.resize(rows.len(), u32::MAX);
        }
        // The lines of an export need no search for ANSI codes.
        let mut at = self.read_exported(&rows, 0);
        self.has_ansi = at < rows.len() && contains_ansi(self.batch);
        let use_fast_path = self.can_use_fast_path();
        let reads_documents = self.prepare_documents();
        while let Some(row) = rows.get(at) {
            if reads_documents && let Some(next) = self.read_documents(&rows, at) {
                at = self.read_exported(&rows, next);
                continue;
            }
            if !(use_fast_path && self.try_fast_path(at as u32, row)) {
                self.push_line(at as u32, row);
            }
            at = self.read_exported(&rows, at + 1);
        }
        self.buffer_open_records();
        if self.skipped.records > 0 {
            self.batch.counts.prefiltered += u64::from(self.skipped.records);
            self.batch.rows.push(self.skipped);
        }
        if self.remap_rows {
            self.remap_columns();
        }
        self.scratch.rows = rows;
        self.batch.hits.finish(self.has_tool_hits());
        self.evict();
    }

    /// Flushes the open records that are due.
    pub fn flush(mut self, reason: FlushReason) {
        let mut due: Vec<(u64, usize)> = Vec::new();
        for (slot, open) in self.scratch.open.iter().enumerate().take(self.state.slots.len()) {
            let Some(buffered) = open.buffered.as_ref().filter(|_| open.live) else { continue };
            let is_due = match (reason, buffered.last_time) {
                (FlushReason::Idle, NO_TIME) => self.now > buffered.seen_at.saturating_add(JOIN_TIMEOUT),
                // An envelope's clock may be ahead.
                (FlushReason::Idle, last)
                    if buffered.origin.as_ref().is_some_and(|own| own.is_unwrapped()) =>
                {
                    self.now > join_deadline(last).min(buffered.seen_at.saturating_add(JOIN_TIMEOUT))
                }
                (FlushReason::Idle, last) => self.now > join_deadline(last),
                // An old record is part of a backlog, so its next line may not have been read yet.
                (FlushReason::LivePause, last) => {
                    let is_new = last == NO_TIME || self.now <= join_deadline(last);
                    is_new && self.now > buffered.seen_at.saturating_add(SAME_WRITE_WINDOW)
                }
                (
                    FlushReason::ContainerExit
                    | FlushReason::EndOfText
                    | FlushReason::EndOfInput
                    | FlushReason::Stop,
                    _,
                ) => true,
            };
            if is_due {
                due.push((buffered.key.seq, slot));
            }
        }
        due.sort_unstable();
        self.close_all(due.into_iter().map(|(_, slot)| slot));
    }

    /// Closes these slots' records, and buffers the others again.
    fn close_all(&mut self, slots: impl IntoIterator<Item = usize>) {
        self.prefiltered = false;
        slots.into_iter().for_each(|slot| self.close(slot));
        self.buffer_open_records();
    }

    /// Flushes the open records that the batch's rows, which are in order, show to have ended.
    pub fn flush_ended(mut self) {
        let times = interleaved::BatchTimes::new(self.batch);
        let has_ended = |open: &OpenRecord| {
            let record = open.buffered.as_ref().filter(|_| open.live);
            record.is_some_and(|record| interleaved::has_ended(record, self.batch, &times, self.now))
        };
        let ended =
            Vec::from_iter((0..self.state.slots.len()).filter(|slot| has_ended(&self.scratch.open[*slot])));
        self.close_all(ended);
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
        let hash = if origin == 0 { 0 } else { writer_hash(&self.batch.origins[origin]) };
        let found = self.scratch.slot_index.find(hash, row.stream);
        let slot = found.unwrap_or_else(|| self.state.add(&mut self.scratch.slot_index, hash, row.stream));
        self.state.slots[slot].last_used = self.state.batches;
        let given = self.parse.date_order.unwrap_or(self.batch.date_orders);
        let orders = &mut self.state.slots[slot].zone_state.date_orders;
        *orders = orders.common(given).unwrap_or(given);
        self.state.slots[slot].zone_state.adopt(self.batch, row);
        let shared = &self.batch.origins[origin];
        if let Some(Wrapping::Envelope(marks)) = shared.wrapping {
            // A shipper passes on the container engine's time together with the stream.
            self.state.slots[slot].zone_state.may_be_shipped = marks.stream == OutputStream::None;
        }
        while self.scratch.open.len() <= slot {
            self.scratch.open.push(OpenRecord::default());
        }
        self.scratch.slots[origin][row.stream as usize] = slot as u32;
        slot
    }

    /// Processes the next physical line.
    fn push_line(&mut self, at: u32, row: &Row) {
        // Dropped rows, synthetic events and events that their source has parsed pass through unchanged.
        if !row.alive() || row.flags.has(RowFlags::EMITTED) || row.flags.has(RowFlags::OTLP) {
            self.push_row(at, *row);
            return;
        }
        if row.origin == 0 || !self.push_lines_of_row(at, row) {
            self.place_line(at, row, None);
        }
    }

    /// Joins a line, or starts a record with it. A later line of a row has a `known` link.
    #[inline(always)]
    fn place_line(&mut self, at: u32, row: &Row, known: Option<RowLink>) -> JoinDecision {
        let slot = self.slot(row);
        if row.engine_time != NO_TIME && row.engine_time > self.deadline {
            self.expire(row.engine_time, slot);
        }
        if !self.state.slots[slot].undecided.is_empty() {
            self.join_undecided(slot, row);
        }

        let mut scratch = std::mem::take(&mut self.scratch.view);
        let open = &self.scratch.open[slot];
        let stored = self.batch.text.stored(row.raw);
        let view = if self.parse.line_pattern.is_some()
            || open.live && open.state.as_ref().is_some_and(ContinuationState::reads_whole_lines)
        {
            plain_view(stored, row.raw.is_escaped(), self.has_ansi, &mut scratch)
        } else {
            multiline_view(stored, row.raw.is_escaped(), self.has_ansi, &mut scratch)
        };

        let line = NextLine { row, view: &view, text: &self.batch.text };
        let stream = &self.state.slots[slot];
        let text_continues =
            line.continues(self.parse, stream, &mut self.scratch.open[slot], &mut self.scratch.first_line);
        let open = &self.scratch.open[slot];
        let may_belong = text_continues
            || row.origin != 0 && (self.batch.origin(row).wrapping.is_some() || self.may_await_frames(slot));
        let mark = if text_continues { self.more_serious_mark(open, &line) } else { None };
        let link = if let Some(link) = known.filter(|_| !is_call_line(line.view)) {
            link
        } else if !may_belong {
            RowLink::Unknown
        } else if mark.is_some_and(|mark| would_hide(mark, open, &line)) {
            RowLink::Apart
        } else {
            self.link(open, &line)
        };
        let decision = JoinFacts {
            open_lines: if open.live { open.line_count() } else { 0 },
            is_crash: text_continues && open.state.as_ref().is_some_and(ContinuationState::is_crash),
            is_full: open.bytes + row.raw.len() + 1 > self.parse.max_record
                || open.records >= MAX_LINES
                || open.joined_rows.bytes() > self.parse.max_record,
            text_continues,
            link,
        }
        .decide();

        let ends_record = line.ends_record(self.parse, open, decision);
        match decision {
            JoinDecision::Join => {
                if row.origin != 0 && known.is_none() {
                    self.keep_envelope(slot, row);
                    self.scratch.open[slot].joined_rows.add_mark(mark);
                }
                self.append_line(slot, row);
            }
            JoinDecision::Beside => {
                self.parse_single(slot, at, *row, &ContinuationState::complete(), Levels::default())
            }
            JoinDecision::Start | JoinDecision::Cut => {
                let state = self.first_state(&line, link);
                if line.is_untimed() {
                    self.state.slots[slot].last_untimed = Some(row.key.seq);
                }
                if decision == JoinDecision::Cut {
                    self.scratch.open[slot].mark_cut();
                    self.batch.counts.split += 1;
                } else if link == RowLink::Unknown && self.may_continue_message(slot, &line) {
                    self.leave_undecided(slot);
                }
                self.start_record(slot, at, row, state);
            }
        }

        self.scratch.view = scratch;
        if ends_record && self.scratch.open[slot].live {
            self.close(slot);
        }
        decision
    }

    /// The level of a row that its service has marked as more serious than the open record's first.
    fn more_serious_mark(&self, open: &OpenRecord, line: &NextLine<'_>) -> Option<Level> {
        if line.row.origin == 0 || is_blank(line.view) {
            return None;
        }
        row_link::more_serious_mark(self.first_origin(open), self.batch.origin(line.row))
    }

    /// Keeps what the envelope of a joining row adds to the open record.
    #[cold]
    fn keep_envelope(&mut self, slot: usize, row: &Row) {
        let mut joined_rows = std::mem::take(&mut self.scratch.open[slot].joined_rows);
        let previous = self.envelopes_of(&self.scratch.open[slot]).latest();
        let own = &self.batch.origin(row).envelope;
        joined_rows.add_row(previous, own, self.batch.text.plain(row.raw, &mut Vec::new()));
        joined_rows.add_prefix(self.scratch.open[slot].bytes + 1, &self.batch.origin(row).prefix);
        self.scratch.open[slot].joined_rows = joined_rows;
    }

    /// What is known about a line and the open record, apart from the rules for text.
    fn link(&self, open: &OpenRecord, line: &NextLine<'_>) -> RowLink {
        // A call line may fall between the lines of the server's record, and must not vanish in it.
        if is_call_line(line.view) || self.reads_exports && is_export_line(line.row, line.stored()) {
            return RowLink::Apart;
        }
        if line.row.origin == 0 {
            return RowLink::Unknown;
        }

        match RowLink::between(self.envelopes_of(open), self.batch.origin(line.row), is_blank(line.view)) {
            // The time of an export's row is not in its envelope.
            RowLink::SameFields if open.delay_of(line.row) > JOIN_TIMEOUT => RowLink::OwnFields,
            link => link,
        }
    }

    /// The origin of an open record's first line.
    fn first_origin<'o>(&'o self, open: &'o OpenRecord) -> Option<&'o SharedOrigin> {
        match &open.buffered {
            _ if !open.live => None,
            Some(held) => held.origin.as_deref(),
            None => Some(&self.batch.origins[usize::from(open.row.origin)]),
        }
    }

    fn envelopes_of<'o>(&'o self, open: &'o OpenRecord) -> RecordEnvelopes<'o> {
        let Some(first) = self.first_origin(open) else { return RecordEnvelopes::default() };
        let last = match (open.last_origin, &open.buffered) {
            (0, Some(held)) => &held.last_envelope,
            (0, None) => "",
            (origin, _) => self.batch.origins[usize::from(origin)].envelope.as_str(),
        };
        RecordEnvelopes { first: &first.envelope, last }
    }

    /// The state of a record that starts with a line.
    #[inline(always)]
    fn first_state(&self, line: &NextLine<'_>, link: RowLink) -> ContinuationState {
        if self.parse.line_pattern.is_some() {
            let kind = if is_call_line(line.view) { RecordClass::Complete } else { RecordClass::Text };
            return ContinuationState::new(kind);
        }
        // A cut line does not open a document of several lines.
        let is_complete = matches!(self.parse.multiline, Multiline::Off)
            || line.row.is_fragment() && line.view.starts_with(b"{")
            || self.reads_exports
                && !line.stored().ends_with(b"}")
                && is_export_line(line.row, line.stored())
            || matches!(link, RowLink::OwnFields | RowLink::SameFields);
        if is_complete { ContinuationState::complete() } else { ContinuationState::begin(line.view) }
    }

    /// Closes the open record, and opens one with this line.
    #[inline(always)]
    fn start_record(&mut self, slot: usize, at: u32, row: &Row, state: ContinuationState) {
        if self.scratch.open[slot].live {
            self.close(slot);
        }

        let hit = self.prefiltered
            && !row.flags.has(RowFlags::PREFILTER_MISS)
            && (row.raw.is_side() || self.batch.hits.any_in(row.raw));
        self.scratch.open[slot].begin(at, row, state, hit);
        if state.is_complete() {
            self.close(slot);
        } else {
            self.update_deadline(slot, row.engine_time);
        }
    }

    /// Adds a line to the open record.
    fn append_line(&mut self, slot: usize, row: &Row) {
        let open = &mut self.scratch.open[slot];
        if open.buffered.is_none() && open.lines.is_empty() {
            open.lines.push(open.row.raw);
        }
        open.lines.push(row.raw);
        open.hint = LineHint::None;
        open.bytes += row.raw.len() + 1;
        open.records += row.records.max(1);
        if row.origin != 0 {
            open.last_origin = row.origin;
        }

        let position = open.buffered.as_mut().map_or(&mut open.row.position, |held| &mut held.position);
        if self.batch.partition.identity == Identity::Content {
            // Only the last line's hash covers the whole record.
            *position = row.position;
        } else if self.batch.lead.is_some() {
            *position = FileLead::joined_position(*position, row.position);
        }

        if row.engine_time != NO_TIME {
            open.last_time = row.engine_time;
        }
        if row.flags.has(RowFlags::TRUNCATED) {
            open.mark_cut();
        }

        self.update_deadline(slot, row.engine_time);
        // If the line had several fragments, they were joined earlier.
        self.batch.counts.joined += 1;
    }

    /// Closes the records in other slots that have timed out by engine time `time`.
    fn expire(&mut self, time: Nanos, current: usize) {
        self.deadline = Nanos::MAX;
        if self.state.slots.len() == 1 {
            return;
        }

        let mut due: Vec<(u64, usize)> = Vec::new();
        while let Some((queued, slot)) = self.scratch.deadlines.pop() {
            let open = &self.scratch.open[slot];
            if !open.live || open.last_time == NO_TIME || slot == current {
                continue;
            }
            let end = join_deadline(open.last_time);
            if time > end {
                let seq = open.buffered.as_ref().map_or(open.row.key.seq, |h| h.key.seq);
                due.push((seq, slot));
                continue;
            }
            self.scratch.deadlines.add(slot, end);
            if end == queued {
                self.deadline = end;
                break;
            }
        }
        self.queue_deadline(current);

        due.sort_unstable();
        for (_, slot) in due {
            self.close(slot);
        }
    }

    /// Lets `expire` find the slot's open record.
    fn queue_deadline(&mut self, slot: usize) {
        let open = &self.scratch.open[slot];
        if open.live && open.last_time != NO_TIME {
            self.scratch.deadlines.add(slot, join_deadline(open.last_time));
        }
    }

    /// Parses the slot's open record and emits it as a row.
    fn close(&mut self, slot: usize) {
        if !self.state.slots[slot].undecided.is_empty() {
            self.close_undecided(slot);
        }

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
            self.batch.counts.blank += 1;
            open.joined_rows = JoinedRows::default();
            let (from, records, held) = (open.input_row, open.records, open.buffered.take());
            let row = held.map_or(open.row, |held| self.rebuild(slot, held).0);
            return self.discard(from, Row { records, ..row });
        }
        let alone = open.lines.is_empty();
        let stream = &self.state.slots[slot];
        let zone_state = &stream.zone_state;
        let is_line = alone
            && matches!(state.kind, RecordClass::Text | RecordClass::Complete)
            && open.buffered.as_ref().is_none_or(|held| held.first_len as usize == held.len());
        let has_no_hit = self.prefiltered && open.buffered.as_ref().map_or(!open.hit, |held| held.unseen);
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let can_skip = zone_state.warm && !zone_state.partial;
        let may_show_scale = || {
            let (first, _) = first_line(open.buffered.as_ref(), &open.row, &self.batch.text);
            first.starts_with(b"{") && stream.scale.may_depend_on(first)
        };
        if has_no_hit && is_line && can_skip && self.parse.dropped_levels.is_empty() && !may_show_scale() {
            let from = open.input_row;
            let row = open.buffered.take().map_or(open.row, |held| {
                let OpenRecordState { engine_time, timestamp, key, records, .. } = held;
                Row { engine_time, timestamp, key, records, ..Row::default() }
            });
            return self.discard(from, row);
        }
        // With a prefilter, a record that it cannot rule out may be wanted regardless of its level.
        let was_searched = open.buffered.is_none() && is_line;
        let (may_be_wanted, seq) = (open.hit || !was_searched, open.row.key.seq);
        let dropped_levels = self.dropped_levels(slot, seq, may_be_wanted);
        let open = &mut self.scratch.open[slot];
        let from = open.input_row;
        if open.buffered.is_none() && alone {
            let mut row = open.row;
            self.mark_lone_brace(&mut row, &state);
            return self.parse_single(slot, from, row, &state, dropped_levels);
        }
        let (mut row, first) = match open.buffered.take() {
            Some(buffered) => self.rebuild(slot, buffered),
            None => self.join_lines(slot),
        };
        let extra = if alone && first == row.raw.len() {
            self.read_single(slot, &mut row, &state, self.context(slot, true, dropped_levels))
        } else {
            self.parse_joined(slot, &mut row, first, &state, dropped_levels)
        };
        self.mark_lone_brace(&mut row, &state);
        finish_record(self.batch, &mut row, &state);
        let joined_rows = &mut self.scratch.open[slot].joined_rows;
        if !joined_rows.is_empty() {
            std::mem::take(joined_rows).complete(self.batch, &mut row);
        }
        self.emit(slot, from, row, extra, dropped_levels);
    }

    /// The levels at which the record `seq` is dropped.
    #[inline(always)]
    fn dropped_levels(&self, slot: usize, seq: u64, may_be_wanted: bool) -> Levels {
        // A record of a dropped level still gives its time, so a log without times need not wait for one.
        let zone_state = &self.state.slots[slot].zone_state;
        let can_skip = !zone_state.partial && (zone_state.warm || seq > HEADER_LINES);
        match &self.parse.prefilter {
            _ if self.keeps_all => Levels::default(),
            Some(_) if may_be_wanted || !can_skip => Levels::default(),
            _ => self.parse.dropped_levels,
        }
    }

    #[inline(always)]
    fn context(&self, slot: usize, has_ansi: bool, dropped_levels: Levels) -> RecordContext<'a> {
        let scale = self.state.slots[slot].scale;
        RecordContext { format: &self.parse.format, zone: self.parse.zone, has_ansi, dropped_levels, scale }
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
        let extra =
            self.read_single(slot, &mut row, state, self.context(slot, self.has_ansi, dropped_levels));
        if state.is_complete()
            && !row.flags.has(RowFlags::JSON)
            && (!row.flags.has(RowFlags::PARSED) && self.split_objects(slot, from, row)
                || self.reads_exports && self.split_damaged(slot, from, row))
        {
            return;
        }
        finish_record(self.batch, &mut row, state);
        self.emit(slot, from, row, extra, dropped_levels);
    }

    #[inline(always)]
    fn read_single(
        &mut self,
        slot: usize,
        row: &mut Row,
        state: &ContinuationState,
        cx: RecordContext<'a>,
    ) -> ExtraFields {
        if matches!(cx.format, ParseFormat::Auto) && state.needs_unwrapping() {
            return self.parse_joined(slot, row, 0, state, cx.dropped_levels);
        }
        self.scratch.parser.read_line(self.batch, row, &mut self.state.slots[slot].zone_state, cx)
    }

    fn parse_joined(
        &mut self,
        slot: usize,
        row: &mut Row,
        first: usize,
        state: &ContinuationState,
        dropped_levels: Levels,
    ) -> ExtraFields {
        let cx = self.context(slot, true, dropped_levels);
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
    fn emit(&mut self, slot: usize, from: u32, row: Row, extra: ExtraFields, dropped_levels: Levels) {
        self.note_scale(slot, &row, extra);
        self.batch.counts.with_level += u64::from(row.level.is_some());
        if dropped_levels.has(row.level) && !(self.parse.serves_reader && self.may_be_misread(&row, extra)) {
            return self.discard(from, row);
        }
        let at = self.batch.rows.len();
        self.push_row(from, row);
        self.set_extra_columns(at, extra);
    }

    /// Lets a parsed record show the scale of its log's levels.
    #[inline(always)]
    fn note_scale(&mut self, slot: usize, row: &Row, extra: ExtraFields) {
        let scale = self.state.slots[slot].scale;
        if !row.flags.has(RowFlags::JSON) || extra.level_text.len() != 1 && scale.is_settled() {
            return;
        }

        let text = &self.batch.text;
        let next = scale.after(text.stored(extra.level_text), text.stored(row.raw));
        let has_misread =
            matches!((scale, next), (LevelScale::Open(digits), LevelScale::Syslog) if digits.may_have_fatal);
        // A reader reports the records themselves.
        if has_misread && !self.parse.serves_reader {
            tracing::warn!(
                log = %self.batch.partition.name,
                "levels are on syslog's scale, so earlier records at 0, 1 or 2 were fatal but not read as such; check the log's first records"
            );
        }
        self.state.set_scale(&self.scratch.slot_index, slot, next);
    }

    /// Whether a reader must see a record in order to doubt its level: it has none, a digit, or a line behind a CR.
    fn may_be_misread(&self, row: &Row, extra: ExtraFields) -> bool {
        row.level.is_none()
            || extra.level_text.len() == 1
            || self.batch.text.may_have_carriage_return(row.raw)
    }

    /// Drops an event that no downstream stage needs.
    fn discard(&mut self, from: u32, mut row: Row) {
        if self.prefiltered && !self.remap_rows {
            return self.skip_row(&row);
        }
        self.batch.counts.dropped += 1;
        self.batch.counts.prefiltered += 1;
        row.flags.set(RowFlags::DEAD);
        self.push_row(from, row);
    }

    /// Drops an event without keeping its row. Downstream stages see only the latest time of all such rows.
    #[inline]
    fn skip_row(&mut self, row: &Row) {
        self.batch.counts.dropped += 1;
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

/// Maximum total size of a partition's open records.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// Columns that `parse` produces.
const PARSED_COLUMNS: [Field; 7] = [
    Field::LOGGER,
    Field::LEVEL_TEXT,
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_FAULT,
    Field::TOOL_DURATION,
];

/// Records that span lines or batches: joining their text, buffering them between batches, and remapping columns.
impl MultilineBatch<'_> {
    /// Joins lines of this batch. Returns the row and the length of its first line.
    fn join_lines(&mut self, slot: usize) -> (Row, usize) {
        let open = &mut self.scratch.open[slot];
        let mut row = open.row;
        row.records = open.records;
        let (first, last) = (open.lines[0], open.lines[open.lines.len() - 1]);
        let buf = self.batch.text.buf();
        let contiguous = !first.is_escaped()
            && !first.is_side()
            && open.lines.windows(2).all(|two| {
                let end = two[0].start() + two[0].len();
                !two[1].is_escaped() && !two[1].is_side() && two[1].start() == end + 1 && buf[end] == b'\n'
            });
        if contiguous {
            row.raw = Span::in_buf(first.start(), last.start() + last.len());
            return (row, first.len());
        }
        self.scratch.joined.clear();
        push_plain(&self.batch.text, first, &mut self.scratch.joined);
        let length = self.scratch.joined.len();
        push_further_lines(&self.batch.text, &open.lines[1..], &mut self.scratch.joined);
        row.raw = self.batch.text.push(&self.scratch.joined);
        (row, length)
    }

    /// Builds a row for a record that began in an earlier batch.
    fn rebuild(&mut self, slot: usize, mut buffered: OpenRecordState) -> (Row, usize) {
        let open = &self.scratch.open[slot];
        if !open.lines.is_empty() {
            buffered.make_plain();
        }
        let joined = &mut self.scratch.joined;
        joined.clear();
        buffered.pieces.iter().for_each(|piece| joined.extend_from_slice(piece));
        push_further_lines(&self.batch.text, &open.lines, joined);

        let raw = self.batch.text.push(joined);
        let is_unsearched = buffered.escaped && buffered.unseen;
        let raw =
            if is_unsearched { self.batch.text.mark_escaped(raw) } else { raw.escaped(buffered.escaped) };
        let seed = self.batch.seeds.iter().position(|seed| *seed == buffered.seed).unwrap_or_else(|| {
            self.batch.seeds.push(buffered.seed);
            self.batch.seeds.len() - 1
        });
        let mut row = Row {
            raw,
            message: raw,
            engine_time: buffered.engine_time,
            timestamp: buffered.timestamp,
            key: buffered.key,
            position: buffered.position,
            offset: buffered.offset,
            records: open.records,
            seed: seed.min(usize::from(u16::MAX)) as u16,
            stream: self.state.slots[slot].stream,
            origin: self.origin_index(buffered.origin.as_ref()),
            ..Row::default()
        };
        if buffered.cut {
            row.flags.set(RowFlags::TRUNCATED);
        }
        if buffered.partial {
            row.flags.set(RowFlags::PARTIAL);
        }
        (row, buffered.first_len as usize)
    }

    /// Adds a buffered record's origin to the batch, which may have an equal one.
    fn origin_index(&mut self, origin: Option<&Arc<SharedOrigin>>) -> u16 {
        let Some(origin) = origin else { return 0 };
        self.batch.origins.push(origin.clone());
        u16::try_from(self.batch.origins.len() - 1).unwrap_or(0)
    }

    /// Moves the records that are still open into the stage state.
    fn buffer_open_records(&mut self) {
        for slot in 0..self.state.slots.len() {
            if self.scratch.open[slot].live {
                self.state.slots[slot].buffered = Some(Box::new(self.take_open_record(slot)));
            }
        }
    }

    /// Copies a slot's open record out of the batch.
    fn take_open_record(&mut self, slot: usize) -> OpenRecordState {
        let open = &mut self.scratch.open[slot];
        open.live = false;
        let state = open.state.expect("an open record has a state");
        let text = &self.batch.text;
        let mut buffered = match open.buffered.take() {
            Some(held) => held,
            None => {
                let row = &open.row;
                let several = !open.lines.is_empty();
                let stored = text.stored(row.raw);
                let mut first = Vec::with_capacity(stored.len());
                if several {
                    push_plain(text, row.raw, &mut first);
                    open.lines.remove(0);
                } else {
                    first.extend_from_slice(stored);
                }
                OpenRecordState {
                    escaped: row.raw.is_escaped() && !several,
                    first_len: first.len() as u32,
                    pieces: vec![first.into()],
                    key: row.key,
                    position: row.position,
                    offset: row.offset,
                    lines: 1,
                    seed: self.batch.seeds[usize::from(row.seed)],
                    engine_time: row.engine_time,
                    timestamp: row.timestamp,
                    last_time: row.engine_time,
                    records: 0,
                    cut: false,
                    partial: row.flags.has(RowFlags::PARTIAL),
                    origin: (row.origin != 0).then(|| self.batch.origins[usize::from(row.origin)].clone()),
                    last_envelope: String::new(),
                    joined_rows: JoinedRows::default(),
                    state,
                    seen_at: self.now,
                    unseen: self.prefiltered && !open.hit,
                }
            }
        };
        if !open.lines.is_empty() {
            // Unescape the first line before appending to it.
            buffered.make_plain();
            let mut more = Vec::with_capacity(open.lines.iter().map(|l| l.len() + 1).sum());
            push_further_lines(text, &open.lines, &mut more);
            buffered.push(more);
            buffered.lines += open.lines.len() as u32;
            buffered.seen_at = self.now;
        }
        if open.last_origin != 0 {
            buffered.last_envelope.clone_from(&self.batch.origins[usize::from(open.last_origin)].envelope);
        }
        buffered.cut |= open.row.flags.has(RowFlags::TRUNCATED) && buffered.key == open.row.key;
        buffered.joined_rows = std::mem::take(&mut open.joined_rows);
        buffered.records = open.records;
        buffered.last_time = open.last_time;
        buffered.state = state;
        open.lines.clear();
        buffered
    }

    /// Evicts the least recently used open records and slots until their total size and count are within the limits.
    fn evict(&mut self) {
        let size_of_record = |slot: &StreamState| {
            let records = slot.buffered.as_deref().into_iter().chain(&slot.undecided);
            records.map(OpenRecordState::memory).sum::<usize>()
        };
        let mut bytes: usize = self.state.slots.iter().map(size_of_record).sum();
        let max_bytes = self.parse.max_record.max(MAX_BUFFERED_BYTES);
        let count = self.state.slots.len();
        if count <= 1 || count <= MAX_SLOTS && bytes <= max_bytes {
            return;
        }

        let mut by_age = BTreeSet::from_iter(self.state.slots.iter().map(|slot| slot.last_used).zip(0..));
        for &(_, slot) in &by_age {
            if bytes > max_bytes && self.state.slots[slot].buffered.is_some() {
                bytes -= size_of_record(&self.state.slots[slot]);
                self.flush_slot(slot);
                self.batch.counts.evicted += 1;
            }
        }

        while self.state.slots.len() > MAX_SLOTS
            && let Some((_, slot)) = by_age.pop_first()
        {
            self.flush_slot(slot);
            self.state.swap_remove(&mut self.scratch.slot_index, slot);
            self.scratch.open.swap_remove(slot);
            self.batch.counts.evicted += 1;
            if let Some(moved) = self.state.slots.get(slot) {
                by_age.remove(&(moved.last_used, self.state.slots.len()));
                by_age.insert((moved.last_used, slot));
            }
        }
    }

    /// Flushes the slot's buffered record.
    fn flush_slot(&mut self, slot: usize) {
        let Some(buffered) = self.state.slots[slot].buffered.take() else { return };
        self.scratch.open[slot].resume(*buffered);
        self.close(slot);
    }

    /// Sets the columns that belong to a record.
    #[inline(always)]
    fn set_extra_columns(&mut self, at: usize, extra: ExtraFields) {
        if !extra.logger.is_empty() {
            self.batch.set(at, Field::LOGGER, Cell::Text(extra.logger));
        }
        if !extra.level_text.is_empty() {
            self.batch.set(at, Field::LEVEL_TEXT, Cell::Text(extra.level_text));
        }
        if extra.nested != 0 {
            self.set_nested_columns(at, extra.nested);
        }
        if !extra.tool {
            return;
        }
        let tool = self.scratch.parser.tool();
        for (field, cell) in crate::base::event::field::EXPORTED_TOOL_FIELDS.into_iter().zip(tool) {
            if cell != Cell::Missing {
                self.batch.set(at, field, cell);
            }
        }
    }

    /// Updates sparse columns to the new row indexes.
    fn remap_columns(&mut self) {
        let row_map = &self.scratch.row_map;
        let sparse = Vec::from_iter(self.batch.columns().iter().filter_map(|(field, column)| match column {
            Column::Sparse(cells) if !PARSED_COLUMNS.contains(field) => Some((*field, cells.clone())),
            _ => None,
        }));
        for (field, cells) in sparse {
            let copies = self.scratch.split_rows.iter().filter_map(|&(from, to)| {
                Some((to, cells[cells.binary_search_by_key(&from, |(row, _)| *row).ok()?].1))
            });
            let moved = cells.iter().filter_map(|&(row, cell)| Some((*row_map.get(row as usize)?, cell)));
            let mut cells = Vec::from_iter(moved.filter(|(to, _)| *to != u32::MAX).chain(copies));
            cells.sort_unstable_by_key(|(row, _)| *row);
            self.batch.set_column(field, Column::Sparse(cells));
        }
    }
}

fn push_plain(text: &Text, span: Span, out: &mut Vec<u8>) {
    let stored = text.stored(span);
    if span.is_escaped() { escape::unescape_into(stored, out) } else { out.extend_from_slice(stored) }
}

/// Appends each line after a line feed.
fn push_further_lines(text: &Text, lines: &[Span], out: &mut Vec<u8>) {
    for line in lines {
        out.push(b'\n');
        push_plain(text, *line, out);
    }
}

/// How a line begins.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LineStart {
    /// A digit, as in a date.
    Date,
    /// A JSON document.
    Document,
    /// `tool_call: …`
    Call,
}

/// Fast path for prefiltered batches: classifies most lines by their first bytes.
///
/// * Dates, JSON documents and tool lines start a record unless the open record can continue with them.
/// * A line without a prefilter hit is dropped unparsed as soon as the next line arrives.
/// * Uncertain lines take the normal path, which gives the same result.
impl MultilineBatch<'_> {
    /// Whether the fast path applies to this batch. It requires automatic multiline rules and no level filter.
    fn can_use_fast_path(&self) -> bool {
        let parse = self.parse;
        let by_lines = parse.line_pattern.is_none() && matches!(parse.multiline, Multiline::Auto);
        self.prefiltered && by_lines && parse.dropped_levels.is_empty() && !self.remap_rows && !self.has_ansi
    }

    /// Processes a row that definitely starts a record. Returns `false` if the normal path must handle it.
    #[inline(always)]
    fn try_fast_path(&mut self, at: u32, row: &Row) -> bool {
        let is_unseen = row.flags == RowFlags::PREFILTER_MISS;
        if !is_unseen && row.flags != RowFlags::default() || row.origin != 0 || row.raw.is_side() {
            return false;
        }
        let slot = self.scratch.slots.first().map_or(u32::MAX, |slots| slots[row.stream as usize]) as usize;
        let Some(known) = self.state.slots.get(slot) else { return false };
        let stored = self.batch.text.stored(row.raw);
        let Some(line_start) = classify_start(stored) else { return false };
        let time = row.engine_time;
        if time != NO_TIME && time > self.deadline {
            return false;
        }
        // Every line must be parsed until a timestamp is known, or if timestamps are incomplete.
        let can_skip = || {
            let may_show_scale = line_start == LineStart::Document && known.scale.may_depend_on(stored);
            known.zone_state.warm && !known.zone_state.partial && !may_show_scale
        };
        let open = &self.scratch.open[slot];
        let is_over = !open.live
            || open.state.as_ref().is_some_and(|state| state.ends_before(line_start == LineStart::Call));
        let hit = !is_unseen && self.batch.hits.any_in(row.raw);
        if !is_over || !(hit || can_skip()) || !known.undecided.is_empty() {
            return false;
        }
        let hint = match line_start {
            _ if !hit => LineHint::NoHit,
            LineStart::Call if self.is_headerless(stored, row.raw.is_escaped()) => LineHint::Call,
            _ => LineHint::None,
        };
        if self.scratch.open[slot].live {
            self.close_with_hint(slot);
        }
        if line_start == LineStart::Document {
            // A JSON document has no continuation lines.
            if hit {
                self.parse_single(slot, at, *row, &ContinuationState::complete(), Levels::default());
            } else {
                self.skip_row(row);
            }
            return true;
        }
        let open = &mut self.scratch.open[slot];
        open.begin(at, row, ContinuationState::new(RecordClass::Text), hit);
        open.hint = hint;
        self.update_deadline(slot, time);
        true
    }

    /// Updates the deadline for an open record whose last line arrived at `time`.
    #[inline(always)]
    fn update_deadline(&mut self, slot: usize, time: Nanos) {
        if time != NO_TIME {
            let end = join_deadline(time);
            self.deadline = self.deadline.min(end);
            self.scratch.deadlines.add(slot, end);
        }
    }

    /// Closes a record, without parsing it if its hint is sufficient.
    #[inline(always)]
    fn close_with_hint(&mut self, slot: usize) {
        let open = &mut self.scratch.open[slot];
        match open.hint {
            LineHint::None => self.close(slot),
            LineHint::NoHit if self.state.slots[slot].zone_state.partial => self.close(slot),
            LineHint::NoHit => {
                open.live = false;
                let row = open.row;
                self.skip_row(&row);
            }
            LineHint::Call => {
                open.live = false;
                self.batch.counts.unparsed += 1;
                // Without a header, the whole line is the message.
                self.batch.rows.push(Row { message: open.row.raw, ..open.row });
            }
        }
    }

    fn is_headerless(&self, line: &[u8], escaped: bool) -> bool {
        let is_literal = !escaped || !self.batch.unicode_escapes;
        matches!(self.parse.format, ParseFormat::Auto) && is_literal && formats::is_headerless_tool_line(line)
    }
}

/// Classifies the start of a line. Returns `None` for any other start, or if the line's end suggests a continuation.
fn classify_start(line: &[u8]) -> Option<LineStart> {
    let (first, [.., before, last]) = (line.first()?, line) else { return None };
    match first {
        b'{' => (*last == b'}').then_some(LineStart::Document),
        // The first of numbered stack frames.
        b'0' if line.starts_with(b"0. ") => None,
        b'0'..=b'9' if starts_with_progress(line) || split_syslog(line).is_some() => None,
        b'0'..=b'9' | b't' => {
            let opens = matches!(last, b'{' | b'[' | b'(' | b'-') || last.is_ascii_whitespace();
            // A trailing escape may encode whitespace. The very common escapes of `<`, `>` and `&` do not.
            let number = line[line.len().saturating_sub(6)..].strip_prefix(b"\\u");
            let escape =
                *before == b'\\' || number.is_some_and(|code| !matches!(code, b"003c" | b"003e" | b"0026"));
            let quote = *before == b'\\' && *last == b'"';
            let start = if *first == b't' { LineStart::Call } else { LineStart::Date };
            (!opens && (!escape || quote) && (start == LineStart::Date || is_documented_tool_line(line)))
                .then_some(start)
        }
        _ => None,
    }
}

/// A second `parse` stage: parses each record's text again and merges the results.
///
/// * Records are already complete, so nothing is joined or buffered and row indexes do not change.
/// * New values override those of the first `parse`; all others are kept.
impl MultilineBatch<'_> {
    /// Parses every record in the batch again.
    pub fn reparse(mut self) {
        self.has_ansi = contains_ansi(self.batch);
        // Saved state may contain an open record from a run in which this stage joined lines.
        for slot in 0..self.state.slots.len() {
            if self.scratch.open[slot].live {
                self.close(slot);
            }
        }
        for at in 0..self.batch.rows.len() {
            let before = self.batch.rows[at];
            if !before.alive() || before.flags.has(RowFlags::EMITTED) {
                continue;
            }
            let mut row = Row { level: None, fields_len: 0, ..before };
            row.flags.clear(RowFlags::PARSED);
            let implausible = self.batch.counts.implausible_times;
            let slot = self.slot(&row);
            let extra = self.read_record(slot, &mut row);
            self.note_scale(slot, &row, extra);
            if !row.flags.has(RowFlags::PARSED) {
                self.batch.counts.unparsed += 1;
                continue;
            }
            if row.timestamp == NO_TIME || self.batch.counts.implausible_times > implausible {
                row.timestamp = before.timestamp;
            }
            if self.message_is_whole_text(&row) {
                // This stage found no message.
                row.message = before.message;
            }
            row.level = row.level.or(before.level);
            row.flags.set(before.flags);
            self.merge_fields(&before, &mut row);
            self.batch.rows[at] = row;
            self.set_extra_columns(at, extra);
        }
        self.evict();
    }

    fn read_record(&mut self, slot: usize, row: &mut Row) -> ExtraFields {
        let stored = self.batch.text.stored(row.raw);
        // Joined lines are plain text.
        let first = memchr(b'\n', stored).filter(|_| !row.raw.is_escaped()).unwrap_or(stored.len());
        let view =
            multiline_view(&stored[..first], row.raw.is_escaped(), self.has_ansi, &mut self.scratch.view);
        let state = ContinuationState::begin(&view);
        if first < row.raw.len() {
            return self.parse_joined(slot, row, first, &state, Levels::default());
        }
        self.read_single(slot, row, &state, self.context(slot, self.has_ansi, Levels::default()))
    }

    /// Whether a record's message is its whole text.
    fn message_is_whole_text(&mut self, row: &Row) -> bool {
        let raw = ansi::stripped(self.batch.text.plain(row.raw, &mut self.scratch.joined));
        trim_end(&raw) == trim_end(self.batch.text.plain(row.message, &mut Vec::new()))
    }

    /// Puts the record's existing fields before the new ones, because the last of equal names wins.
    fn merge_fields(&mut self, before: &Row, row: &mut Row) {
        if row.fields_len == 0 {
            (row.fields_start, row.fields_len) = (before.fields_start, before.fields_len);
            return;
        }
        if before.fields_len == 0 {
            return;
        }
        let range =
            |row: &Row| row.fields_start as usize..row.fields_start as usize + usize::from(row.fields_len);
        let at = self.batch.pairs.len();
        self.batch.pairs.extend_from_within(range(before));
        self.batch.pairs.extend_from_within(range(row));
        row.fields_start = at as u32;
        row.fields_len = row.fields_len.saturating_add(before.fields_len);
    }
}
