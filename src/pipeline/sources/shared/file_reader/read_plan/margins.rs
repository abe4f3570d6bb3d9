//! Extends the hits in ordinary text, so that their records are those of a full read.
//!
//! * A margin is *safe* if it is longer than any record. A trial of `parse` may show that a shorter one is enough.
//! * An inherited time has no such bound. Unless a trial finds it, the log is read from its start.
//! * A record whose date, level or call may depend on any earlier line needs all of them.
//! * The log's first lines are always needed, because they decide its layout.

use std::ops::Range;

use super::super::text_file::TextFile;
use super::survey::Content;
use super::{PlacedFile, ReadPlanner, merged};
use crate::base::event::{NO_TIME, Nanos, SECOND, unix_now};
use crate::base::telemetry::TimeExtent;
use crate::pipeline::skipping::Dependence;
use crate::pipeline::sources::shared::backlog_limit::{Outline, OutlinedRecord};
use crate::pipeline::sources::shared::decode::{Framing, PrefixNaming};

/// By the engine's times, no line joins a record after a longer pause.
const JOIN_TIME: Nanos = 3 * SECOND;

/// The margins that are tried, as fractions of the limit's first window.
const TRIED_MARGINS: [u64; 3] = [128, 8, 1];

/// The margins of one log.
pub(super) struct Margins<'a> {
    planner: &'a ReadPlanner<'a>,
    files: &'a [PlacedFile<'a>],
    /// The log's text.
    log: Range<u64>,
    /// Whether a record without a time needs that of an earlier one.
    inherits_times: bool,
    /// The bytes left for trials, which keeps their cost to a fraction of a full read.
    budget: u64,
}

/// Parsed lines.
struct Excerpt {
    place: Range<u64>,
    text: Vec<u8>,
    outline: Outline,
}

impl<'a> Margins<'a> {
    pub fn new(planner: &'a ReadPlanner<'a>, files: &'a [PlacedFile<'a>]) -> Margins<'a> {
        let start = files.first().map_or(0, |first| first.file.bounds.start);
        let end = files.last().map_or(0, |last| last.place.end);
        let budget = end.saturating_sub(start) / 6 + planner.limit.first_window;
        Margins { planner, files, log: start..end, inherits_times: planner.limit.need.has_period(), budget }
    }

    /// The needed ranges, in any order.
    pub fn needed_text(mut self) -> Vec<Range<u64>> {
        // Only a read of the whole text can tell the user that the period is what selects nothing.
        if self.misses_period() {
            return vec![self.log];
        }

        let window = self.planner.limit.first_window;
        let hits = merged(self.files.iter().flat_map(PlacedFile::hits).collect(), window / 16);
        if !hits.is_empty() && self.has_layout_per_server() {
            return vec![self.log];
        }

        let mut needed = Vec::new();
        let mut has_relative_dates = false;
        if self.files.first().is_some_and(|first| !matches!(first.content, Content::Indexed(_))) {
            let head =
                self.log.start..self.log.start + if hits.is_empty() { window / 16 } else { window / 4 };
            if let Some(excerpt) =
                hits.first().and_then(|_| self.excerpt(head.start, head.start..head.start + window / 64))
            {
                self.inherits_times |= excerpt.outline.records.iter().any(|record| record.time != NO_TIME);
                has_relative_dates = self.has_relative_dates(&excerpt.outline);
            }
            needed.push(head);
        }

        for hit in hits.into_iter().rev() {
            let is_covered =
                |later: &Range<u64>| later.start == 0 && later.end >= hit.end + self.planner.safe_margin();
            if needed.last().is_some_and(is_covered) {
                break;
            }
            let range = self.tried_margins(&hit).unwrap_or_else(|| self.safe_margins(&hit));
            needed.push(if has_relative_dates { 0..range.end } else { range });
        }
        needed
    }

    /// Whether the lines name their servers. The first lines of each decide the layout of its records, and may be anywhere.
    fn has_layout_per_server(&self) -> bool {
        let Framing::Lines(layout) = self.planner.format.framing else { return false };
        layout.naming != PrefixNaming::None
    }

    /// Whether both ends of a plain log are on the same side of the period.
    fn misses_period(&mut self) -> bool {
        let need = &self.planner.limit.need;
        let is_plain = |file: &PlacedFile<'_>| matches!(file.content, Content::Plain(_));
        if !need.has_period() || !self.files.iter().all(is_plain) {
            return false;
        }

        let length = self.planner.limit.first_window / 128;
        let mut times = TimeExtent::default();
        for start in [self.log.start, self.log.end.saturating_sub(length)] {
            let Some(excerpt) = self.excerpt(start, start..start + length) else { return false };
            let timed = excerpt.outline.records.iter().filter(|record| record.time != NO_TIME);
            timed.for_each(|record| times.add(record.time));
        }
        !need.overlaps(times)
    }

    /// Parses the whole lines of a range, as far as they are in the file that has the offset `at`. Of an encoded file,
    /// only the start can be parsed.
    fn excerpt(&mut self, at: u64, range: Range<u64>) -> Option<Excerpt> {
        let placed = self.files.get(self.files.partition_point(|file| file.place.end <= at))?;
        let first = placed.place.start + placed.file.bounds.start;
        let start = range.start.max(first);
        let end = range.end.min(placed.place.end);
        self.budget = self
            .budget
            .checked_sub(end.checked_sub(start)?)
            .filter(|_| !*self.planner.limit.shutdown.borrow())?;
        let mut file = TextFile::open(&placed.file.path).ok()?;
        if !file.is_plain() && (start > placed.place.start || !matches!(placed.content, Content::Encoded(_)))
        {
            return None;
        }

        let mut text = Vec::new();
        file.read_at(start - placed.place.start, (end - start) as usize, &mut text).ok()?;
        let cut = if start == first { 0 } else { memchr::memchr(b'\n', &text)? + 1 };
        text.drain(..cut);
        if end < placed.place.end {
            text.truncate(memchr::memrchr(b'\n', &text)? + 1);
        }

        let start = start + cut as u64;
        let decoder = self.planner.format.decoder();
        let outline = self.planner.limit.parser.outline(
            decoder,
            text.clone(),
            start,
            file.modified().min(unix_now()),
        )?;
        Some(Excerpt { place: start..start + text.len() as u64, text, outline })
    }

    /// A short hit with the shortest margins that a trial finds to be enough.
    fn tried_margins(&mut self, hit: &Range<u64>) -> Option<Range<u64>> {
        let window = self.planner.limit.first_window;
        for margin in TRIED_MARGINS
            .map(|fraction| window / fraction)
            .into_iter()
            .filter(|_| hit.end - hit.start <= window / 2)
        {
            let Some(excerpt) = self.excerpt(hit.start, hit.start.saturating_sub(margin)..hit.end + margin)
            else {
                continue;
            };
            let touched = touched_records(&excerpt.outline.records, hit);
            let has_lead = excerpt.place.start == self.log.start
                || excerpt.place.start <= hit.start && self.has_lead(&excerpt, &touched);
            let has_trail = excerpt.place.end == self.log.end
                || excerpt.place.end >= hit.end
                    && touched.last().is_some_and(|last| !excerpt.outline.records[*last].is_open);
            if has_lead && has_trail {
                let needs_past = self.has_relative_dates(&excerpt.outline)
                    || self.has_dependent_record(&excerpt, &touched);
                return Some(if needs_past { 0..excerpt.place.end } else { excerpt.place });
            }
        }
        None
    }

    /// Whether the touched records start as in a full read, and have their times before them.
    fn has_lead(&self, excerpt: &Excerpt, touched: &[usize]) -> bool {
        let records = &excerpt.outline.records[..];
        let Some(&first) = touched.first() else { return false };
        let begun = records.iter().map(|record| record.engine_time).min().filter(|time| *time != NO_TIME);
        let is_late = |record: &OutlinedRecord| {
            begun.is_some_and(|begun| record.engine_time.saturating_sub(begun) > JOIN_TIME)
        };

        // From a writer's first certain start on, its lines are joined as in a full read.
        let mut seen = Vec::new();
        let mut settled = Vec::new();
        for (at, record) in records.iter().enumerate().filter(|(at, _)| Some(at) <= touched.last()) {
            if settled.contains(&record.writer) {
                continue;
            }
            let previous = seen.iter().rev().find(|other: &&&OutlinedRecord| other.writer == record.writer);
            let follows_pause = previous.map_or(is_late(record), |other| {
                other.lines == 1 && begun.is_some() && record.engine_time - other.engine_time > JOIN_TIME
            });
            if record.has_header || follows_pause {
                settled.push(record.writer);
            } else if touched.binary_search(&at).is_ok() {
                return false;
            }
            seen.push(record);
        }

        !self.inherits_times || records[..=first].iter().any(|record| record.time != NO_TIME)
    }

    /// Whether records take their dates from earlier ones, or would if the skipped lines had any.
    fn has_relative_dates(&self, outline: &Outline) -> bool {
        let need = &self.planner.limit.need;
        outline.has_inherited_dates
            || outline.has_partial_times && (need.has_period() || need.dependence > Dependence::Text)
    }

    /// Whether the read needs exact calls and levels, and those of a record with the word may stem from earlier lines.
    fn has_dependent_record(&self, excerpt: &Excerpt, touched: &[usize]) -> bool {
        let limit = self.planner.limit;
        let records = &excerpt.outline.records;
        let is_dependent = |&at: &usize| {
            let record = &records[at];
            let rest = &excerpt.text[(record.position - excerpt.place.start) as usize..];
            let length = match record.lines {
                1 => memchr::memchr(b'\n', rest),
                _ => records[at + 1..]
                    .iter()
                    .find(|next| next.writer == record.writer)
                    .map(|next| next.position.saturating_sub(record.position) as usize),
            };
            let text = &rest[..length.unwrap_or(rest.len())];
            let parts = self.planner.format.framing.line_parts();
            record.is_dependent && limit.search().is_none_or(|words| words.may_match(text, parts))
        };
        limit.need.dependence > Dependence::Text && touched.iter().any(is_dependent)
    }

    fn safe_margins(&mut self, hit: &Range<u64>) -> Range<u64> {
        let need = &self.planner.limit.need;
        let margin = self.planner.safe_margin();
        let probe = margin / 32;
        let start = hit.start.saturating_sub(margin);

        let needs_time = need.has_period() && !self.planner.format.framing.has_engine_time();
        let lead = start + margin / 2;
        let has_lead = start > 0
            && need.dependence == Dependence::Text
            && (!needs_time || self.has_time(lead..lead + probe));
        (if has_lead { start } else { 0 })..hit.end + margin
    }

    /// Whether a range has a record with a time of its own.
    fn has_time(&mut self, range: Range<u64>) -> bool {
        self.excerpt(range.start, range).is_some_and(|Excerpt { outline, .. }| {
            outline.records.iter().any(|record| record.has_header && record.time != NO_TIME)
                && !self.has_relative_dates(&outline)
        })
    }
}

/// The indexes of the records that may have a line in a range.
fn touched_records(records: &[OutlinedRecord], range: &Range<u64>) -> Vec<usize> {
    let entered =
        records.iter().map(|record| record.position).filter(|position| *position <= range.start).max();
    let mut passed = Vec::new();
    let mut touched = Vec::new();
    for (at, record) in records.iter().enumerate().rev().filter(|(_, record)| record.position < range.end) {
        let is_last_before = record.position <= range.start && !passed.contains(&record.writer);
        passed.extend(is_last_before.then_some(record.writer));
        if Some(record.position) >= entered || is_last_before && record.lines > 1 {
            touched.push(at);
        }
    }
    touched.reverse();
    touched
}
