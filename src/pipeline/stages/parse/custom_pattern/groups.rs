//! The places of a rule's groups in a record, whichever kind of rule has found them.

use std::ops::Range;

/// The groups of the last match. Group 0 is the whole match.
#[derive(Debug, Default)]
pub(super) struct Groups {
    /// `None` for a group that took no part in the match.
    pub(super) places: Vec<Option<Range<usize>>>,
    /// The cells of the last CSV row that differ from their text in the record. Their places count on from the record's end.
    pub(super) cells: Vec<u8>,
}

impl Groups {
    /// The place of a group that took part in the match.
    pub(super) fn get(&self, group: usize) -> Option<Range<usize>> {
        self.places.get(group)?.clone()
    }

    /// Takes the cells of a record as the groups from 1 on. A cell stays a part of the record if it can, so that masking
    /// it also masks the record.
    pub(super) fn set_cells<'c>(
        &mut self,
        record: &[u8],
        separator: u8,
        cells: impl Iterator<Item = &'c [u8]>,
    ) {
        self.cells.clear();
        self.set([None]);

        let mut at = 0;
        for cell in cells {
            let rest = &record[at..];
            let padding =
                rest.iter().take_while(|byte| **byte != separator && byte.is_ascii_whitespace()).count();
            let is_quoted = rest.get(padding) == Some(&b'"');
            let in_record = at + padding + usize::from(is_quoted);
            let doubled = if is_quoted { memchr::memchr_iter(b'"', cell).count() } else { 0 };

            let mut start = in_record;
            if doubled > 0 || !record[in_record..].starts_with(cell) {
                start = record.len() + self.cells.len();
                self.cells.extend_from_slice(cell);
            }
            self.places.push(Some(start..start + cell.len()));

            let end = record.len().min(in_record + cell.len() + doubled);
            at = memchr::memchr(separator, &record[end..]).map_or(record.len(), |len| end + len + 1);
        }
    }

    /// Takes the groups of a match.
    pub(super) fn set(&mut self, places: impl IntoIterator<Item = Option<Range<usize>>>) {
        self.places.clear();
        self.places.extend(places);
    }
}
