//! The log lines inside a batch's records, for the stages that must see them as they were logged.
//!
//! `parse` leaves an unwrapped record with the text and the fields of its envelope, and keeps those of the line here.

use rustc_hash::FxHashMap;

use crate::base::event::{Batch, Cell, EventKey, Field, Row, RowFlags, Span};

/// The results of unwrapping a batch.
#[derive(Clone, Debug, Default)]
pub struct InnerLines {
    views: FxHashMap<EventKey, RowView>,
    /// The loggers of the lines whose envelopes have their own.
    loggers: FxHashMap<EventKey, Cell>,
    /// The envelopes of the lines whose fields a service has moved into an object of its own.
    pub lifted_from: FxHashMap<EventKey, Span>,
    /// Describes where the records have their parts, if `parse` has inferred that.
    pub layout: Option<String>,
}

/// The parts of a row that differ between a line and its envelope.
#[derive(Clone, Copy, Debug)]
struct RowView {
    raw: Span,
    message: Span,
    fields_start: u32,
    fields_len: u16,
    is_json: bool,
}

impl RowView {
    fn of(row: &Row) -> RowView {
        let Row { raw, message, fields_start, fields_len, .. } = *row;
        RowView { raw, message, fields_start, fields_len, is_json: row.flags.has(RowFlags::JSON) }
    }

    fn apply(self, row: &mut Row) {
        row.raw = self.raw;
        row.message = self.message;
        row.fields_start = self.fields_start;
        row.fields_len = self.fields_len;
        if self.is_json { row.flags.set(RowFlags::JSON) } else { row.flags.clear(RowFlags::JSON) }
    }
}

impl InnerLines {
    /// Keeps the parsed line of the row that has the same key, unless one further inside is kept already.
    pub fn insert(&mut self, line: &Row) {
        self.views.entry(line.key).or_insert(RowView::of(line));
    }

    /// The text of the line inside a row.
    pub fn raw_of(&self, row: &Row) -> Option<Span> {
        self.views.get(&row.key).map(|view| view.raw)
    }

    /// Whether no row has a line inside.
    pub fn is_empty(&self) -> bool {
        self.views.is_empty()
    }

    pub(super) fn clear(&mut self) {
        self.views.clear();
        self.loggers.clear();
        self.lifted_from.clear();
        self.layout = None;
    }
}

impl Batch {
    /// Gives a row the logger of its envelope, and keeps that of its line. Returns the latter if it is another one.
    pub fn set_outer_logger(&mut self, at: usize, logger: Span) -> Option<Cell> {
        let own = self.replace_logger(at, Cell::Text(logger));
        self.inner_lines.loggers.entry(self.rows[at].key).or_insert(own);

        let Cell::Text(text) = own else { return None };
        (self.text.stored(text) != self.text.stored(logger)).then_some(own)
    }

    fn replace_logger(&mut self, at: usize, logger: Cell) -> Cell {
        let old = self.cursor(Field::LOGGER).at(at as u32);
        self.set(at, Field::LOGGER, logger);
        old
    }

    /// Runs `work` while the unwrapped rows have the text and the fields of their inner lines.
    pub fn with_inner_lines(&mut self, work: impl FnOnce(&mut Batch)) {
        self.swap_inner_lines();
        work(self);
        self.swap_inner_lines();
    }

    /// The same for one row and without its logger. `work` runs only if the row has a line inside.
    pub fn with_inner_line(&mut self, at: usize, work: impl FnOnce(&mut Batch)) {
        if self.swap_inner_line(at) {
            work(self);
            self.swap_inner_line(at);
        }
    }

    fn swap_inner_line(&mut self, at: usize) -> bool {
        let row = &mut self.rows[at];
        let Some(view) = self.inner_lines.views.get_mut(&row.key) else { return false };
        if row.flags.has(RowFlags::EMITTED) {
            return false;
        }
        std::mem::replace(view, RowView::of(row)).apply(row);
        true
    }

    fn swap_inner_lines(&mut self) {
        if self.inner_lines.is_empty() {
            return;
        }
        for at in 0..self.rows.len() {
            self.swap_inner_line(at);
        }

        let mut loggers = std::mem::take(&mut self.inner_lines.loggers);
        for at in 0..self.rows.len() {
            let row = &self.rows[at];
            if let Some(logger) = loggers.get_mut(&row.key).filter(|_| !row.flags.has(RowFlags::EMITTED)) {
                *logger = self.replace_logger(at, *logger);
            }
        }
        self.inner_lines.loggers = loggers;
    }
}
