//! Runs of lines that are each one JSON document.
//!
//! * While no record is open, such a line neither continues one nor starts one of several lines. It bypasses the multiline rules.
//! * If a command needs only some fields, a document gets a narrow read, unless `extract` may look at it.

use super::super::record::finish_record;
use super::{ContinuationState, Multiline, MultilineBatch, ParseFormat};
use crate::base::event::{NO_TIME, Row, RowFlags};
use crate::pipeline::skipping::field_need::FieldNeed;

impl<'a> MultilineBatch<'a> {
    /// Whether runs of documents may be read in this batch. Searches it for calls if a narrow read depends on that.
    pub(super) fn prepare_documents(&mut self) -> bool {
        let parse = self.parse;
        let is_allowed = matches!(parse.format, ParseFormat::Auto | ParseFormat::Json)
            && matches!(parse.multiline, Multiline::Auto | Multiline::Off)
            && !self.has_ansi
            && !self.remap_rows;
        if is_allowed
            && !self.batch.hits.is_searched()
            && let Some(tools) = &parse.tool_search
        {
            self.batch.hits.search(|at| tools.search(self.batch.text.buf(), at));
        }
        is_allowed
    }

    /// Whether the batch's hits include all literals of `extract: tools`.
    pub(super) fn has_tool_hits(&self) -> bool {
        match self.parse.prefilter {
            Some(_) => self.prefiltered && self.parse.searches_for_tools,
            None => self.parse.tool_search.is_some() && self.batch.hits.is_searched(),
        }
    }

    /// The fields to which the batch's documents may be narrowed. An envelope's rules read further ones.
    fn field_need(&self) -> Option<&'a FieldNeed> {
        if self.keeps_all || self.batch.layout.is_some() {
            return None;
        }
        let need = self.parse.field_need.as_deref()?;
        (!need.depends_on_extract || self.has_tool_hits()).then_some(need)
    }

    #[inline(always)]
    fn is_document(&self, row: &Row) -> bool {
        matches!(self.batch.text.stored(row.raw), [b'{', .., b'}'])
            && row.flags == RowFlags::default()
            && row.origin == 0
            && !row.raw.is_side()
            && (row.engine_time == NO_TIME || row.engine_time <= self.deadline)
    }

    /// Emits the documents from index `from` on. Returns the index of the first other row, unless that is `from`.
    #[inline(always)]
    pub(super) fn read_documents(&mut self, rows: &[Row], from: usize) -> Option<usize> {
        self.is_document(&rows[from]).then(|| self.read_document_run(rows, from)).filter(|next| *next > from)
    }

    #[inline(never)]
    fn read_document_run(&mut self, rows: &[Row], from: usize) -> usize {
        let (slot, stream) = (self.slot(&rows[from]), rows[from].stream);
        if self.scratch.open[slot].live || !self.state.slots[slot].undecided.is_empty() {
            return from;
        }

        let need = self.field_need();
        let skips_misses = self.prefiltered && self.parse.dropped_levels.is_empty();
        for (at, line) in rows.iter().enumerate().skip(from) {
            // An export's lines have a faster way.
            if line.stream != stream || !self.is_document(line) || at > from && self.may_be_exported(line) {
                return at;
            }
            let has_hit = self.batch.hits.is_searched() && self.batch.hits.any_in(line.raw);
            if skips_misses && !has_hit {
                return at;
            }

            let dropped_levels = self.dropped_levels(slot, line.key.seq, has_hit);
            let mut row = *line;
            if let Some(need) = need.filter(|need| !(need.depends_on_extract && has_hit)) {
                let cx = self.context(slot, false, dropped_levels);
                let zone_state = &mut self.state.slots[slot].zone_state;
                if let Some(extra) =
                    self.scratch.parser.read_narrow(self.batch, &mut row, zone_state, cx, need)
                {
                    finish_record(self.batch, &mut row, &ContinuationState::complete());
                    self.emit(slot, at as u32, row, extra, dropped_levels);
                    continue;
                }
            }
            self.parse_single(slot, at as u32, row, &ContinuationState::complete(), dropped_levels);
        }
        rows.len()
    }

    /// Sets the values that a narrow read has found inside the objects of the row `at`.
    #[inline(always)]
    pub(super) fn set_nested_columns(&mut self, at: usize, mut found: u8) {
        let Some(need) = &self.parse.field_need else { return };
        while found != 0 {
            let number = found.trailing_zeros() as usize;
            self.batch.set(at, need.nested[number], self.scratch.parser.nested(number));
            found &= found - 1;
        }
    }
}
