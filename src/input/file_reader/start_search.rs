//! Finds where to start and to stop reading a long log under a [`BacklogLimit`].
//!
//! * By count: trials start ever further from the end, until two agree on the last events. Ids are compared too, so a
//!   start among container records of equal time, which would number them differently, is never confirmed.
//! * By time: a binary search for the ends that a [`TimeSearch`] allows, provided that all sampled times rise.
//! * If a search is inconclusive, nothing is skipped.

use std::collections::BTreeMap;
use std::sync::Arc;

use super::date_probes::date_orders;
use super::joined_log::JoinedLog;
use super::open_file::SNIFF_BYTES;
use super::text_file::TextFile;
use super::unwritten_zeros;
use crate::event::{Identity, NO_TIME, Nanos};
use crate::input::DynDecoder;
use crate::input::backlog_limit::{BacklogLimit, TailLimit, TrialEvent, WINDOW_GROWTH};
use crate::input::decode::{Framing, PrefixLayout, has_late_prefix, sniff};
use crate::lexer::date_order::DateOrders;
use crate::skipping::TimeSearch;
use crate::telemetry::{Progress, TimeExtent};

/// Number of evenly spaced intervals whose ends are sampled before a binary search.
const SAMPLED_INTERVALS: u64 = 32;

/// Bytes per sample.
const SAMPLE_SIZE: u64 = 16 << 10;

/// The latest time of each sample, by offset.
type SampledTimes = BTreeMap<u64, Nanos>;

/// The form of a log's lines, as a read from its start detects it.
#[derive(Clone, Copy)]
pub(super) struct LogFormat {
    pub framing: Framing,
    date_orders: DateOrders,
    pub max_len: usize,
}

impl LogFormat {
    /// Returns `None` if the log that starts with this file can be decoded only from its start.
    pub fn detect(first: &mut TextFile, max_len: usize) -> Option<LogFormat> {
        let head = unwritten_zeros::head(first, SNIFF_BYTES).ok().filter(|head| !head.is_empty())?;
        let framing = sniff(&head);
        let is_late = framing == Framing::Lines(PrefixLayout::default()) && has_late_prefix(&head);
        (!is_late).then(|| LogFormat { framing, date_orders: date_orders(Some(first)), max_len })
    }

    pub fn decoder(self) -> Arc<dyn DynDecoder> {
        self.framing.sampling_decoder(self.max_len, || self.date_orders)
    }
}

/// A search in one log. Its results are offsets in that.
pub(super) struct StartSearch<'a> {
    pub log: &'a JoinedLog,
    pub limit: &'a BacklogLimit,
    pub format: LogFormat,
    pub identity: Identity,
    pub progress: &'a Progress,
}

impl StartSearch<'_> {
    /// Whether the file at `start` suggests the same order of day and month as the oldest file.
    fn reads_dates_alike(&self, start: u64) -> bool {
        self.format.framing.has_engine_time()
            || self
                .log
                .open_at(start)
                .is_some_and(|(mut file, ..)| date_orders(Some(&mut file)) == self.format.date_orders)
    }

    /// The start of the last events, if it is within `max_window` of the end.
    pub fn by_count(&self, tail: &TailLimit, max_window: u64) -> Option<u64> {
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
                    return self.reads_dates_alike(start).then_some(start);
                }
                (previous_start, previous) = (start, (found.len() == tail.events).then_some(found));
            }
            window = (window * WINDOW_GROWTH).max(size - start + 1);
        }
        None
    }

    /// The start and the end of the period's records, as far as they are found.
    pub fn by_time(&self, search: TimeSearch) -> (Option<u64>, Option<u64>) {
        // The stages get as much text to build their state from as after a search by count.
        let margin = WINDOW_GROWTH * self.limit.first_window;
        if self.log.size() < 2 * margin {
            return (None, None);
        }

        let mut times = SampledTimes::new();
        let last = self.log.size().saturating_sub(SAMPLE_SIZE);
        let start = search.starts_before.and_then(|time| {
            let early = self.farthest(0, last, |latest| latest < time, &mut times)?;
            Some(self.sample(early.checked_sub(margin)?, &mut times)?.0)
                .filter(|start| *start > 0 && self.reads_dates_alike(*start))
        });
        let end = search.ends_after.and_then(|time| {
            let late = self.farthest(last, 0, |latest| latest > time, &mut times)?;
            Some(late + SAMPLE_SIZE + margin).filter(|end| *end < last)
        });
        if start.is_none() && end.is_none() {
            return (None, None);
        }

        for interval in 0..=SAMPLED_INTERVALS {
            self.sample(last / SAMPLED_INTERVALS * interval, &mut times);
        }
        if times.values().is_sorted() { (start, end) } else { (None, None) }
    }

    /// The offset nearest to `other` whose sample passes a test, unless that at `passing` fails it.
    fn farthest(
        &self,
        mut passing: u64,
        mut other: u64,
        test: impl Fn(Nanos) -> bool,
        times: &mut SampledTimes,
    ) -> Option<u64> {
        if self.sample(passing, times).is_some_and(|(_, latest)| !test(latest)) {
            return None;
        }
        while passing.abs_diff(other) > SAMPLE_SIZE {
            let middle = passing.midpoint(other);
            match self.sample(middle, times) {
                Some((_, latest)) if test(latest) => passing = middle,
                _ => other = middle,
            }
        }
        Some(passing)
    }

    /// Returns the offset of a sample's first dated record, and its latest time, which is also added to `times`. A start
    /// at an undated record would let that record pass any time filter.
    fn sample(&self, offset: u64, times: &mut SampledTimes) -> Option<(u64, Nanos)> {
        let start = self.log.line_start(offset)?;
        let mut records = Vec::new();
        self.log.read_lines(start, SAMPLE_SIZE, |lines, offset, written| {
            let outline = self.limit.parser.outline(self.format.decoder(), lines, offset, written)?;
            records.extend(outline.records.into_iter().filter(|record| record.time != NO_TIME));
            Some(())
        })?;

        // The stage `period` never sees the skipped ends of the log.
        let mut extent = TimeExtent::default();
        records.iter().for_each(|record| extent.add(record.time));
        self.progress.record_period(0, extent);

        let (_, latest) = extent.0?;
        times.insert(start, latest);
        let first = records.iter().map(|record| record.position).min()?;
        let (file, _, within) = self.log.open_at(start)?;
        Some((if file.is_plain() { start - within + first } else { start }, latest))
    }
}
