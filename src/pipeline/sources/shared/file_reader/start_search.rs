//! Finds where to start and to stop reading a long log under a [`BacklogLimit`].
//!
//! * By count: trials start ever further from the end, until two agree on the last events. Ids are compared too, so a
//!   start among container records of equal time, which would number them differently, is never confirmed.
//! * By time: a [`PeriodSweep`] finds the first and the last block that may have a record of the period.
//! * If a search is inconclusive, or a needed record may depend on skipped text, nothing is skipped.

use std::ops::Range;
use std::sync::Arc;

use super::date_probes::date_orders;
use super::joined_log::JoinedLog;
use super::open_file::SNIFF_BYTES;
use super::text_file::TextFile;
use super::unwritten_zeros;
use crate::base::event::log_zone::LogZone;
use crate::base::event::{Identity, NO_TIME, Nanos};
use crate::base::lexer::date_order::DateOrders;
use crate::base::telemetry::{Progress, TimeExtent};
use crate::pipeline::skipping::{Dependence, RecordNeed};
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::sources::shared::backlog_limit::{
    BacklogLimit, FIRST_WINDOW, Outline, OutlinedRecord, TailLimit, TrialEvent, WINDOW_GROWTH,
};
use crate::pipeline::sources::shared::decode::{Framing, PrefixLayout, has_late_prefix, sniff};
use period_sweep::PeriodSweep;

mod period_sweep;

/// The stage `period` gives at least this many records before a log's first time that time.
const MAX_UNTIMED_HEAD: usize = 100;

/// The number of blocks that are tried for a start.
const START_BLOCKS: u64 = 16;

/// A sweep parses at most this fraction of a log within the period.
const MAX_PARSED_SHARE: u64 = 4;

/// The form of a log's lines, as a read from its start detects it.
#[derive(Clone, Copy)]
pub(super) struct LogFormat {
    pub framing: Framing,
    date_orders: DateOrders,
    zone: LogZone,
    pub max_len: usize,
}

impl LogFormat {
    /// Returns `None` if the log that starts with this file can be decoded only from its start.
    pub fn detect(first: &mut TextFile, zone: LogZone, max_len: usize) -> Option<LogFormat> {
        let head = unwritten_zeros::head(first, SNIFF_BYTES).ok().filter(|head| !head.is_empty())?;
        let framing = sniff(&head);
        let is_late = framing == Framing::Lines(PrefixLayout::default()) && has_late_prefix(&head);
        (!is_late).then(|| LogFormat { framing, date_orders: date_orders(Some(first)), zone, max_len })
    }

    pub fn decoder(self) -> Arc<dyn DynDecoder> {
        self.framing.sampling_decoder(self.max_len, Some(self.zone), || self.date_orders)
    }

    /// The margin that holds any record.
    pub fn safe_margin(self, limit: &BacklogLimit) -> u64 {
        4 * limit.first_window * (self.max_len as u64).div_ceil(4 * FIRST_WINDOW)
    }
}

/// The part of a log that has a period's records. An end without a value is that of the log.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Stretch {
    pub start: Option<u64>,
    pub end: Option<u64>,
}

/// A search in one log. Its results are offsets in that.
pub(super) struct StartSearch<'a> {
    pub log: &'a JoinedLog,
    pub limit: &'a BacklogLimit,
    pub format: LogFormat,
    pub identity: Identity,
    /// Whether the decoder drops the lines before the period, so that no record depends on those.
    pub drops_earlier_lines: bool,
    /// Whether the records are merged with those of other logs.
    pub is_merged: bool,
    /// Whether mcpp has exported the records, with their calls.
    pub is_export: bool,
    pub progress: &'a Progress,
}

impl StartSearch<'_> {
    /// Parses the block that starts at a line of the log. Positions are offsets in that block.
    fn sample(&self, start: u64) -> Option<Outline> {
        let mut outline = None;
        self.log.read_lines(start, self.log.block_bytes(), |lines, _, written| {
            outline = self.limit.parser.outline(self.format.decoder(), lines, 0, written);
            Some(())
        })?;
        outline
    }

    /// The text that is read before a period's first record. It need not hold a record, because the records that it cuts are
    /// before the period.
    fn lead(&self) -> u64 {
        4 * self.limit.first_window
    }

    /// Whether a read from `start` unwraps the lines, and orders day and month, as one from the log's start does.
    fn reads_alike(&self, start: u64) -> bool {
        let has_same_dates = |mut file: TextFile| date_orders(Some(&mut file)) == self.format.date_orders;
        self.sample(0).zip(self.sample(start)).is_some_and(|(head, later)| head.layout == later.layout)
            && (self.format.framing.has_engine_time()
                || self.log.open_at(start).is_some_and(|(file, ..)| has_same_dates(file)))
    }

    /// The start of the last events, if it is within `max_window` of the end.
    pub fn by_count(&self, tail: &TailLimit, max_window: u64) -> Option<u64> {
        if tail.dependence == Dependence::Log && !self.is_export {
            return None;
        }

        let size = self.log.size();
        let (mut window, mut previous) = (self.limit.first_window, None::<Vec<TrialEvent>>);
        let mut previous_start = size;
        // Without a complete earlier result, a trial is useful only if a larger one can confirm it.
        while window * if previous.is_some() { 1 } else { WINDOW_GROWTH } <= max_window {
            let start = self.log.line_start(size - window).filter(|start| size - start <= max_window)?;
            if start < previous_start {
                let mut trial = tail.stages.start(self.format.decoder(), self.identity, tail.events);
                self.log.read_to_end(start, trial.as_mut())?;
                let found = trial.finish()?;
                if tail.is_confirmed(previous.as_deref(), &found) {
                    let is_exact = self.reads_alike(start)
                        && found.first().is_none_or(|first| self.keeps_its_place(first, start));
                    return is_exact.then_some(start);
                }
                (previous_start, previous) = (start, (found.len() == tail.events).then_some(found));
            }
            window = (window * WINDOW_GROWTH).max(size - start + 1);
        }
        None
    }

    /// Whether the times before `start` move a tail's first event neither out of the period nor within a merge, which
    /// places each record at the latest time that its log has had so far.
    fn keeps_its_place(&self, first: &TrialEvent, start: u64) -> bool {
        if first.time == NO_TIME && self.limit.need.has_period() {
            return false;
        }
        if !self.is_merged {
            return true;
        }

        let later = RecordNeed { since: Some(first.time.saturating_add(1)), ..RecordNeed::default() };
        let Some(head) = self.sample(0) else { return false };
        let mut sweep = PeriodSweep::new(self, &later, head.layout);
        let is_reached = self.log.find_in_blocks(|lines, place, written| {
            if place.start >= start {
                return Some(true);
            }
            let is_earlier = sweep.add(lines, written).is_some_and(|block| !block.has_period);
            (!is_earlier).then_some(false)
        });
        matches!(is_reached, Ok(Some(true)))
    }

    /// The stretch that has the period's records. It has an end only if the read has one.
    pub fn by_time(&self, read_ends: bool) -> Option<Stretch> {
        let need = &self.limit.need;
        let size = self.log.size();
        if !need.has_period() || size < 2 * self.lead() {
            return None;
        }

        let reads_calls = need.dependence > Dependence::Text;
        let needs_past = reads_calls && !self.drops_earlier_lines;
        if needs_past && (need.dependence == Dependence::Log || self.ends_with_dependent()?) {
            return None;
        }
        // Records that are long before the first time belong to every period.
        let head = self.sample(0)?;
        if head.records.iter().take(MAX_UNTIMED_HEAD).all(|record| record.time == NO_TIME) {
            return None;
        }

        let mut may_end = read_ends && need.until.is_some() && need.dependence < Dependence::Log;
        let mut sweep = PeriodSweep::new(self, need, head.layout);
        let mut extremes = ExtremeBlocks::default();
        let mut found: Option<Range<u64>> = None;
        let mut first_decoded = size;
        let mut parsed = 0;
        let verdict = self.log.find_in_blocks(|lines, place, written| {
            let length = lines.len() as u64;
            let Some(block) = sweep.add(lines, written) else { return Some(SweepEnd::NeedsAll) };
            extremes.add(block.times, place.start);
            if block.times.0.is_some_and(|(_, last)| Some(last) >= need.since) {
                first_decoded = first_decoded.min(place.start);
            }
            if block.has_period {
                found.get_or_insert(place.clone()).end = place.end;
                parsed += length;
            }

            // Parsing a large share twice would cost more than skipping the rest can save.
            if block.has_dependent && reads_calls || parsed > size / MAX_PARSED_SHARE {
                if needs_past {
                    return Some(SweepEnd::NeedsAll);
                }
                may_end = false;
            }
            let first = found.as_ref().filter(|_| !may_end)?.start;
            if needs_past {
                return (first < size / 2).then_some(SweepEnd::NeedsAll);
            }
            Some(SweepEnd::NeedsRest)
        });
        if verdict.ok()? == Some(SweepEnd::NeedsAll) {
            return None;
        }

        let Some(found) = found else {
            self.report_times(&extremes);
            return Some(Stretch { start: self.start_before(size), end: None });
        };
        // Before a clock was set back, lines after the period's end may have begun its calls.
        let start = if reads_calls && !needs_past { found.start.min(first_decoded) } else { found.start };
        let end = found.end + self.format.safe_margin(self.limit);
        Some(Stretch { start: self.start_before(start), end: (may_end && end < size).then_some(end) })
    }

    /// Whether the last block has a dependent record. Most periods include it, so a sweep would be in vain.
    fn ends_with_dependent(&self) -> Option<bool> {
        let last = self.sample(self.log.line_start(self.log.size().saturating_sub(self.log.block_bytes()))?);
        Some(last.is_some_and(|outline| outline.records.iter().any(|record| record.is_dependent)))
    }

    /// The start of a record with a time that is at least the lead before `offset`.
    fn start_before(&self, offset: u64) -> Option<u64> {
        let latest = offset.checked_sub(self.lead())?;
        let mut blocks =
            (0..START_BLOCKS).map_while(|count| latest.checked_sub(count * self.log.block_bytes()));
        let start = blocks.find_map(|block| self.timed_record(block))?;
        (start > 0 && (self.drops_earlier_lines || self.reads_alike(start))).then_some(start)
    }

    /// The start of the first record with a time in the block at `offset`. The lines of a cut record would lack theirs.
    fn timed_record(&self, offset: u64) -> Option<u64> {
        let block = self.log.line_start(offset)?;
        let is_start = |record: &&OutlinedRecord| {
            record.engine_time != NO_TIME || record.has_header && record.time != NO_TIME
        };
        let within =
            self.sample(block)?.records.iter().filter(is_start).map(|record| record.position).min()?;

        let (file, ..) = self.log.open_at(block)?;
        (file.is_plain() || within == 0).then_some(block + within)
    }

    /// Reports the earliest and the latest time of the log, which the stage `period` does not get to see.
    fn report_times(&self, extremes: &ExtremeBlocks) {
        let mut times = TimeExtent::default();
        for (_, start) in extremes.earliest.into_iter().chain(extremes.latest) {
            let records = self.sample(start).map(|outline| outline.records).unwrap_or_default();
            records.iter().filter(|record| record.time != NO_TIME).for_each(|record| times.add(record.time));
        }
        self.progress.record_period(0, times);
    }
}

/// Why a sweep has stopped before the end of its log.
#[derive(Clone, Copy, PartialEq, Eq)]
enum SweepEnd {
    NeedsAll,
    /// All text from the period's first record on is needed.
    NeedsRest,
}

/// The earliest and the latest time of a sweep, each with the offset of its block.
#[derive(Default)]
struct ExtremeBlocks {
    earliest: Option<(Nanos, u64)>,
    latest: Option<(Nanos, u64)>,
}

impl ExtremeBlocks {
    fn add(&mut self, times: TimeExtent, start: u64) {
        let Some((first, last)) = times.0 else { return };
        self.earliest = Some(self.earliest.unwrap_or((first, start)).min((first, start)));
        self.latest = self.latest.max(Some((last, start)));
    }
}
