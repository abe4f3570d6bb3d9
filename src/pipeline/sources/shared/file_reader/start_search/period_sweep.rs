//! Decides for each block of a log, from the first on, whether it may have a record of a period.
//!
//! * It assumes no order of the times.
//! * A block whose raw times are all outside the period is not parsed. A trial of `parse` judges any other.
//! * A record without a time has the previous one's, so parsing continues until a record is outside the period.

use super::{LogFormat, StartSearch};
use crate::base::event::time::TimeReader;
use crate::base::event::{NO_TIME, Nanos};
use crate::base::telemetry::TimeExtent;
use crate::pipeline::skipping::{RecordNeed, raw_time_bounds};
use crate::pipeline::sources::shared::decode::read_line;

/// The result for one block.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct SweptBlock {
    /// Whether it may have text of a record of the period.
    pub has_period: bool,
    /// Whether parsing has shown a record that may depend on any earlier line.
    pub has_dependent: bool,
    /// Bounds for its times.
    pub times: TimeExtent,
}

/// One pass over a log.
pub(super) struct PeriodSweep<'a> {
    search: &'a StartSearch<'a>,
    period: &'a RecordNeed,
    /// See [`Outline::layout`](crate::pipeline::sources::shared::backlog_limit::Outline::layout). The log's first records decide it.
    layout: Option<u64>,
    /// The text before the next block in which that block's first record may start.
    lead: Vec<u8>,
    /// Whether the last time is in the period, or unknown.
    is_inside: bool,
    /// Whether the lead may have a time of the period that belongs to an unfinished record.
    has_open_time: bool,
}

impl<'a> PeriodSweep<'a> {
    pub fn new(search: &'a StartSearch<'a>, period: &'a RecordNeed, layout: Option<u64>) -> PeriodSweep<'a> {
        PeriodSweep { search, period, layout, lead: Vec::new(), is_inside: false, has_open_time: false }
    }

    /// Judges the next whole lines, which were written by `written`. Returns `None` if `parse` panics.
    pub fn add(&mut self, mut lines: Vec<u8>, written: Nanos) -> Option<SweptBlock> {
        if !lines.ends_with(b"\n") {
            lines.push(b'\n');
        }
        if !self.is_inside
            && !self.has_open_time
            && let Some(times) = self.times_outside(&lines)
        {
            self.lead = lines;
            return Some(SweptBlock { times, ..SweptBlock::default() });
        }

        let mut text = std::mem::take(&mut self.lead);
        text.append(&mut lines);
        let outline =
            self.search.limit.parser.outline(self.search.format.decoder(), text.clone(), 0, written)?;

        // A read from the log's start would complete these dates, or unwrap these lines, in another way.
        let is_misread = outline.layout != self.layout;
        let is_uncertain = outline.has_partial_times || is_misread;
        let mut block = SweptBlock {
            has_period: self.is_inside || is_uncertain,
            has_dependent: is_misread,
            ..Default::default()
        };
        for record in &outline.records {
            block.has_dependent |= record.is_dependent;
            if record.time != NO_TIME {
                self.is_inside = self.period.contains(record.time);
                block.has_period |= self.is_inside;
                block.times.add(record.time);
            }
        }
        self.is_inside |= is_uncertain;

        let open = outline.records.iter().filter(|record| record.is_open).map(|record| record.position).min();
        self.lead = text.split_off(open.map_or(text.len(), |at| text.len().min(at as usize)));
        self.has_open_time = self.times_outside(&self.lead).is_none();
        Some(block)
    }

    /// Bounds for the times in raw lines, if those rule out the period.
    fn times_outside(&self, lines: &[u8]) -> Option<TimeExtent> {
        let times = if self.search.format.framing.has_engine_time() {
            engine_times(lines, self.search.format)?
        } else if self.layout.is_none() {
            raw_time_bounds(lines, self.search.limit.zone.or(self.search.format.zone.to_zone()))?
        } else {
            // An envelope may have its line in an encoding.
            return None;
        };
        (times.0.is_none() || !self.period.overlaps(times)).then_some(times)
    }
}

/// The times in a container engine's lines; `None` if one is damaged.
fn engine_times(lines: &[u8], format: LogFormat) -> Option<TimeExtent> {
    let mut times = TimeExtent::default();
    let mut clock = TimeReader::default();
    let mut start = 0;
    for end in memchr::memchr_iter(b'\n', lines) {
        let (time, _) = read_line(format.framing, &lines[start..end], &mut clock)?;
        times.add(time);
        start = end + 1;
    }
    Some(times)
}
