//! Reads an envelope's text of several lines. With a level, it is one record. Without one, a header or a crash starts another.

use super::super::continuation::is_bare_text;
use super::adjacent_objects::INDEX_STEP;
use super::{JoinDecision, MultilineBatch, RowLink};
use crate::base::event::{Row, Wrapping};

/// The records that one row may start before further lines join the last. Each needs a key of its own.
const MAX_RECORDS: u64 = 1000;

impl MultilineBatch<'_> {
    /// Processes each line of such a row. Returns `false` for any other row.
    #[inline(never)]
    pub(super) fn push_lines_of_row(&mut self, at: u32, row: &Row) -> bool {
        let Some(Wrapping::Envelope(marks)) = self.batch.origin(row).wrapping else { return false };
        let text = self.batch.text.stored(row.raw);
        let mut ends = Vec::from_iter(memchr::memchr_iter(b'\n', text));
        if ends.is_empty() {
            return false;
        }
        ends.push(text.len());

        let earlier = self.batch.counts.emitted;
        let mut start = 0;
        for end in ends {
            let has_return = self.batch.text.stored(row.raw)[start..end].ends_with(b"\r");
            let raw = row.raw.slice(start, end - usize::from(has_return));
            let mut line = Row { raw, message: raw, ..*row };
            if std::mem::replace(&mut start, end + 1) == 0 {
                self.place_line(at, &line, None);
                continue;
            }

            let further = self.batch.counts.emitted - earlier;
            line.key.index += (further + 1).min(2 * MAX_RECORDS) as u32 * INDEX_STEP;
            let text = self.batch.text.stored(raw);
            let is_text = || text.first().is_some_and(u8::is_ascii_alphabetic) && is_bare_text(text);
            let is_one_record = marks.level.is_some() || further >= MAX_RECORDS || is_text();
            let link = if is_one_record { RowLink::SameRow } else { RowLink::Unknown };
            if self.place_line(u32::MAX, &line, Some(link)) == JoinDecision::Join {
                // The decoder has not counted the line.
                self.batch.counts.joined -= 1;
            } else {
                self.batch.counts.emitted += 1;
                self.batch.counts.further_records += 1;
            }
        }
        true
    }
}
