//! Records that can still receive continuation lines.

use super::super::continuation::ContinuationState;
use super::super::joined_rows::JoinedRows;
use super::super::state::OpenRecordState;
use crate::base::event::{NO_TIME, Nanos, Row, RowFlags, Span, Text};

/// The fast path's classification of an unparsed single-line record.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum LineHint {
    /// Not classified.
    #[default]
    None,
    /// No prefilter hit.
    NoHit,
    /// A headerless tool line.
    Call,
}

/// The open record of one origin and stream.
#[derive(Default)]
pub(super) struct OpenRecord {
    pub(super) live: bool,
    pub(super) row: Row,
    /// Text and key of a record that began in an earlier batch. If set, `row` is stale.
    pub(super) buffered: Option<OpenRecordState>,
    /// The record's lines in this batch. The first line is added only when a second joins.
    pub(super) lines: Vec<Span>,
    pub(super) state: Option<ContinuationState>,
    pub(super) last_time: Nanos,
    /// The origin of the last line that has joined in this batch; 0 if there is none.
    pub(super) last_origin: u16,
    /// Empty unless the record is open and has several rows.
    pub(super) joined_rows: JoinedRows,
    pub(super) bytes: usize,
    pub(super) records: u32,
    /// The first line matches, or may match, the prefilter.
    pub(super) hit: bool,
    /// Set by the fast path and cleared when another line joins.
    pub(super) hint: LineHint,
    /// Index of the record's row in the input batch.
    pub(super) input_row: u32,
}

/// An open record's first line as it is stored, and whether it is escaped.
#[inline(always)]
pub(super) fn first_line<'a>(
    held: Option<&'a OpenRecordState>,
    row: &Row,
    text: &'a Text,
) -> (&'a [u8], bool) {
    match held {
        Some(held) => (&held.pieces[0][..held.first_len as usize], held.escaped),
        None => (text.stored(row.raw), row.raw.is_escaped()),
    }
}

impl OpenRecord {
    pub(super) fn mark_cut(&mut self) {
        self.row.flags.set(RowFlags::TRUNCATED);
        if let Some(held) = &mut self.buffered {
            held.cut = true;
        }
    }

    /// The number of lines joined so far.
    pub(super) fn line_count(&self) -> u32 {
        let in_batch = self.lines.len() as u32;
        self.buffered.as_ref().map_or(in_batch.max(1), |earlier| earlier.lines + in_batch)
    }

    /// The time from the last line to a row; 0 if it is unknown.
    #[inline(always)]
    pub(super) fn delay_of(&self, row: &Row) -> Nanos {
        if row.engine_time == NO_TIME || self.last_time == NO_TIME {
            0
        } else {
            row.engine_time.saturating_sub(self.last_time)
        }
    }

    /// Continues a record whose text was copied out of its batch. No prefilter has seen that text.
    pub(super) fn resume(&mut self, mut buffered: OpenRecordState) {
        self.live = true;
        self.hint = LineHint::None;
        self.lines.clear();
        self.state = Some(buffered.state);
        self.last_time = buffered.last_time;
        self.last_origin = 0;
        self.joined_rows = std::mem::take(&mut buffered.joined_rows);
        self.bytes = buffered.len();
        self.records = buffered.records;
        self.hit = true;
        self.input_row = u32::MAX;
        self.buffered = Some(buffered);
    }

    /// Starts a record with `row`, which has index `input_row` in the input batch.
    #[inline(always)]
    pub(super) fn begin(&mut self, input_row: u32, row: &Row, state: ContinuationState, hit: bool) {
        self.live = true;
        self.row = *row;
        self.row.flags.clear(RowFlags::PREFILTER_MISS);
        self.buffered = None;
        self.lines.clear();
        self.state = Some(state);
        self.last_time = row.engine_time;
        self.last_origin = 0;
        self.bytes = row.raw.len();
        self.records = row.records.max(1);
        (self.hit, self.hint) = (hit, LineHint::None);
        self.input_row = input_row;
    }
}
