//! Records that span lines or batches: joining their text, buffering them between batches, and remapping columns.

use std::sync::Arc;

use super::super::json::ExtraFields;
use super::super::state::{MAX_SLOTS, OpenRecordState, StreamState};
use super::MultilineBatch;
use crate::event::{Cell, Column, Field, Row, RowFlags, SharedOrigin, Span, Text, escape};

/// Maximum total size of a partition's open records.
const MAX_BUFFERED_BYTES: usize = 8 << 20;

/// Columns that `parse` produces.
pub(super) const PARSED_COLUMNS: [Field; 6] = [
    Field::LOGGER,
    Field::LEVEL_TEXT,
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_DURATION,
];

impl MultilineBatch<'_> {
    /// Joins lines of this batch. Returns the row and the length of its first line.
    pub(super) fn join_lines(&mut self, slot: usize) -> (Row, usize) {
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
        let mut length = 0;
        for (at, line) in open.lines.iter().enumerate() {
            if at > 0 {
                self.scratch.joined.push(b'\n');
            }
            push_plain(&self.batch.text, *line, &mut self.scratch.joined);
            if at == 0 {
                length = self.scratch.joined.len();
            }
        }
        row.raw = self.batch.text.push(&self.scratch.joined);
        (row, length)
    }

    /// Builds a row for a record that began in an earlier batch.
    pub(super) fn rebuild(&mut self, slot: usize, buffered: OpenRecordState) -> (Row, usize) {
        let open = &self.scratch.open[slot];
        let joined = &mut self.scratch.joined;
        joined.clear();
        let mut first = buffered.first_len as usize;
        let mut escaped = buffered.escaped;
        if escaped && !open.lines.is_empty() {
            let mut stored = Vec::with_capacity(buffered.len());
            buffered.pieces.iter().for_each(|p| stored.extend_from_slice(p));
            escape::unescape_into(&stored, joined);
            (first, escaped) = (joined.len(), false);
        } else {
            buffered.pieces.iter().for_each(|p| joined.extend_from_slice(p));
        }
        for line in &open.lines {
            joined.push(b'\n');
            push_plain(&self.batch.text, *line, joined);
        }
        let raw = self.batch.text.push(joined);
        let raw = match escaped && buffered.unseen {
            true => self.batch.text.mark_escaped(raw),
            false => raw.escaped(escaped),
        };
        let seed = match self.batch.seeds.iter().position(|s| *s == buffered.seed) {
            Some(at) => at,
            None => {
                self.batch.seeds.push(buffered.seed);
                self.batch.seeds.len() - 1
            }
        };
        let mut row = Row {
            raw,
            message: raw,
            engine_time: buffered.engine_time,
            timestamp: buffered.timestamp,
            key: buffered.key,
            position: buffered.position,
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
        (row, first)
    }

    fn origin_index(&mut self, origin: Option<&Arc<SharedOrigin>>) -> u16 {
        let Some(origin) = origin else { return 0 };
        let origins = &mut self.batch.origins;
        let at = match origins.iter().position(|o| o.origin == origin.origin) {
            Some(at) => at,
            None => {
                origins.push(origin.clone());
                origins.len() - 1
            }
        };
        u16::try_from(at).unwrap_or(0)
    }

    /// Moves the records that are still open into the stage state.
    pub(super) fn buffer_open_records(&mut self) {
        let slots = self.state.slots.len();
        for slot in 0..slots {
            let open = &mut self.scratch.open[slot];
            if !open.live {
                continue;
            }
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
                        seed: self.batch.seeds[usize::from(row.seed)],
                        engine_time: row.engine_time,
                        timestamp: row.timestamp,
                        last_time: row.engine_time,
                        records: 0,
                        cut: false,
                        partial: row.flags.has(RowFlags::PARTIAL),
                        origin: (row.origin != 0)
                            .then(|| self.batch.origins[usize::from(row.origin)].clone()),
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
                for line in &open.lines {
                    more.push(b'\n');
                    push_plain(text, *line, &mut more);
                }
                buffered.push(more);
                buffered.seen_at = self.now;
            }
            buffered.cut |= open.row.flags.has(RowFlags::TRUNCATED) && buffered.key == open.row.key;
            buffered.records = open.records;
            buffered.last_time = open.last_time;
            buffered.state = state;
            open.lines.clear();
            self.state.slots[slot].buffered = Some(buffered);
        }
    }

    /// Evicts the least recently used open records and slots until their total size and count are within the limits.
    pub(super) fn evict(&mut self) {
        let buffered_bytes = |slots: &[StreamState]| {
            slots.iter().filter_map(|s| s.buffered.as_ref()).map(OpenRecordState::len).sum::<usize>()
        };
        while self.state.slots.len() > 1
            && buffered_bytes(&self.state.slots) > self.parse.max_record.max(MAX_BUFFERED_BYTES)
        {
            let open = self.state.slots.iter().enumerate().filter(|(_, slot)| slot.buffered.is_some());
            let Some(slot) = open.min_by_key(|(at, slot)| (slot.last_used, *at)).map(|(at, _)| at) else {
                break;
            };
            self.flush_slot(slot);
            self.batch.counts.evicted += 1;
        }
        while self.state.slots.len() > MAX_SLOTS {
            let oldest = self.state.slots.iter().enumerate().min_by_key(|(at, slot)| (slot.last_used, *at));
            let Some(slot) = oldest.map(|(at, _)| at) else { return };
            self.flush_slot(slot);
            self.state.slots.swap_remove(slot);
            self.scratch.open.swap_remove(slot);
            self.batch.counts.evicted += 1;
        }
    }

    /// Flushes the slot's buffered record.
    fn flush_slot(&mut self, slot: usize) {
        let Some(buffered) = self.state.slots[slot].buffered.take() else { return };
        let open = &mut self.scratch.open[slot];
        open.live = true;
        open.lines.clear();
        open.state = Some(buffered.state);
        open.records = buffered.records;
        open.input_row = u32::MAX;
        open.buffered = Some(buffered);
        self.close(slot);
    }

    /// Sets the columns that belong to a record.
    #[inline(always)]
    pub(super) fn set_extra_columns(&mut self, at: usize, extra: ExtraFields) {
        if !extra.logger.is_empty() {
            self.batch.set(at, Field::LOGGER, Cell::Text(extra.logger));
        }
        if !extra.level_text.is_empty() {
            self.batch.set(at, Field::LEVEL_TEXT, Cell::Text(extra.level_text));
        }
        if !extra.tool {
            return;
        }
        let tool = self.scratch.parser.tool();
        let fields = [Field::TOOL_NAME, Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_DURATION];
        for (field, cell) in fields.into_iter().zip(tool) {
            if cell != Cell::Missing {
                self.batch.set(at, field, cell);
            }
        }
    }

    /// Updates sparse columns to the new row indexes.
    pub(super) fn remap_columns(&mut self) {
        let row_map = &self.scratch.row_map;
        let sparse: Vec<(Field, Vec<_>)> = self
            .batch
            .columns()
            .iter()
            .filter_map(|(field, column)| match column {
                Column::Sparse(cells) if !PARSED_COLUMNS.contains(field) => Some((*field, cells.clone())),
                _ => None,
            })
            .collect();
        for (field, cells) in sparse {
            let mut cells: Vec<_> = cells
                .into_iter()
                .filter_map(|(row, cell)| match row_map.get(row as usize) {
                    Some(&u32::MAX) | None => None,
                    Some(&to) => Some((to, cell)),
                })
                .collect();
            cells.sort_unstable_by_key(|(row, _)| *row);
            self.batch.set_column(field, Column::Sparse(cells));
        }
    }
}

pub(super) fn push_plain(text: &Text, span: Span, out: &mut Vec<u8>) {
    let stored = text.stored(span);
    if span.is_escaped() {
        escape::unescape_into(stored, out);
    } else {
        out.extend_from_slice(stored);
    }
}
