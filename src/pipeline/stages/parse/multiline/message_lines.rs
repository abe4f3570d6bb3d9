//! Joins the lines between an exception of Java or Node and its stack frames.
//!
//! Such a line is any text, so only a later frame shows that it belongs to the exception's message. Until then, the exception
//! and the records after it are *undecided*. If anything else follows, they are emitted as they are.

use super::super::continuation::awaits_frames;
use super::super::state::OpenRecordState;
use super::next_line::{NextLine, SAME_WRITE_WINDOW};
use super::plain_view::plain_view;
use super::{MultilineBatch, RowLink, push_further_lines, push_plain};
use crate::base::event::{Row, RowFlags};
use crate::pipeline::grammar::line_shape::is_call_frame;

/// Limits on the undecided records of one stream.
const MAX_RECORDS: usize = 32;
const MAX_BYTES: usize = 32 << 10;

impl MultilineBatch<'_> {
    /// Whether a line that starts a record may yet turn out to continue an exception's message.
    #[inline(always)]
    pub(super) fn may_continue_message(&self, slot: usize, line: &NextLine<'_>) -> bool {
        self.may_await_frames(slot) && self.follows_exception(slot, line)
    }

    /// Rules out most open records, without a look at their text.
    #[inline(always)]
    pub(super) fn may_await_frames(&self, slot: usize) -> bool {
        let open = &self.scratch.open[slot];
        open.live
            && (open.state.as_ref().is_some_and(|state| state.may_await_frames())
                || !self.state.slots[slot].undecided.is_empty())
    }

    #[inline(never)]
    fn follows_exception(&self, slot: usize, line: &NextLine<'_>) -> bool {
        let open = &self.scratch.open[slot];
        let undecided = &self.state.slots[slot].undecided;
        // A record that leaves its batch would lose the columns that its source has set.
        if self.remap_rows || undecided.len() >= MAX_RECORDS || !self.has_room_and_time(slot, line.row) {
            return false;
        }

        let first = undecided.first().map(|record| &record.state).or(open.state.as_ref());
        if !first.is_some_and(|state| state.may_have_in_message(line.view))
            || RowLink::between(self.envelopes_of(open), self.batch.origin(line.row), true)
                == RowLink::OwnFields
        {
            return false;
        }
        if !undecided.is_empty() {
            return true;
        }

        let mut text = open.buffered.as_ref().map(|held| held.pieces.concat()).unwrap_or_default();
        if open.buffered.is_none() && open.lines.is_empty() {
            push_plain(line.text, open.row.raw, &mut text);
        } else if open.buffered.as_ref().is_some_and(|held| held.escaped) {
            text = plain_view(&text, true, false, &mut Vec::new()).into_owned();
        }
        push_further_lines(line.text, &open.lines, &mut text);
        awaits_frames(&plain_view(&text, false, true, &mut Vec::new()))
    }

    /// Whether a row was written together with the slot's records, and all would fit into one.
    fn has_room_and_time(&self, slot: usize, row: &Row) -> bool {
        let open = &self.scratch.open[slot];
        let earlier: usize = self.state.slots[slot].undecided.iter().map(|record| record.len() + 1).sum();
        open.delay_of(row) <= SAME_WRITE_WINDOW
            && earlier + open.bytes + row.raw.len() < MAX_BYTES.min(self.parse.max_record)
    }

    /// Sets the open record aside. The caller starts the next one.
    #[cold]
    pub(super) fn leave_undecided(&mut self, slot: usize) {
        let record = self.take_open_record(slot);
        self.state.slots[slot].undecided.push(record);
    }

    /// If a row is a stack frame, makes the undecided records and the open one a single open record.
    #[cold]
    pub(super) fn join_undecided(&mut self, slot: usize, row: &Row) {
        let mut scratch = Vec::new();
        let view = plain_view(self.batch.text.stored(row.raw), row.raw.is_escaped(), true, &mut scratch);
        let line = NextLine { row, view: &view, text: &self.batch.text };
        if !is_call_frame(&view)
            || !self.has_room_and_time(slot, row)
            || self.link(&self.scratch.open[slot], &line) == RowLink::Apart
        {
            return;
        }

        self.leave_undecided(slot);
        let mut records = std::mem::take(&mut self.state.slots[slot].undecided);
        self.scratch.open[slot].resume(records.remove(0));
        self.queue_deadline(slot);
        for mut record in records {
            let row = self.push_as_line(&mut record);
            let first_line = row.raw.slice(0, record.first_len as usize);
            self.keep_envelope(slot, &Row { raw: first_line, ..row });
            let open = &mut self.scratch.open[slot];
            open.joined_rows.append(record.joined_rows, open.bytes + 1);
            self.append_line(slot, &row);
        }
    }

    fn push_as_line(&mut self, record: &mut OpenRecordState) -> Row {
        record.make_plain();
        Row {
            raw: self.batch.text.push(&record.pieces.concat()),
            engine_time: record.last_time,
            position: record.position,
            records: record.records,
            origin: self.origin_index(record.origin.as_ref()),
            flags: if record.cut { RowFlags::TRUNCATED } else { RowFlags::default() },
            ..Row::default()
        }
    }

    /// Emits the undecided records one by one, ahead of the open one.
    #[cold]
    pub(super) fn close_undecided(&mut self, slot: usize) {
        let newest = std::mem::take(&mut self.scratch.open[slot]);
        for record in std::mem::take(&mut self.state.slots[slot].undecided) {
            self.scratch.open[slot].resume(record);
            self.close(slot);
        }
        self.scratch.open[slot] = newest;
    }
}
