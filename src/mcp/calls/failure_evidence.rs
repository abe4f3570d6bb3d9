//! Compares a server's warnings and errors with its calls, to find what it logs when a tool fails.
//!
//! * A line belongs to the calls that are open at its time.
//! * The latest [entries](entry) wait, because a call's record follows its lines. Older ones are reduced to a [`Tally`].
//! * Memory is bounded. A call that began before the oldest kept line is not judged.
//!
//! The result depends on the order of a log's records. Those of several logs must arrive within [`WINDOW`] entries of each other.

mod entry;
mod tally;

use std::sync::Arc;

use rustc_hash::{FxHashMap, FxHashSet};

use super::merge::Merge;
use crate::base::event::{MINUTE, NO_TIME, Nanos, SECOND};
use crate::base::sorting::SharedSort as _;
use entry::{Call, Line, Outcome, Wording};
pub use entry::{Entry, for_each_entry};
pub use tally::{LoggedCause, Tally, UnrelayedFailures};

/// The entries that are tallied at once. As many later ones have arrived by then, and as many earlier lines are kept.
pub const WINDOW: usize = 512;

/// The tallies that are kept apart, so that a view can leave out those before an outage.
const MAX_TALLIES: usize = 4;

/// The clocks of a server and its relay agree within this time, and a server logs a failure no later after its answer.
const TOLERANCE: Nanos = SECOND;

/// The calls and lines of one deployment.
#[derive(Clone, Debug, Default)]
pub struct FailureEvidence {
    /// In the order of their arrival.
    entries: Vec<Entry>,
    /// The latest lines that are tallied already.
    earlier_lines: Vec<Line>,
    /// The time of the latest line that is no longer kept.
    forgotten_until: Option<Nanos>,
    /// The end of the latest tallied failure.
    failing_until: Option<Nanos>,
    /// The end of the latest tallied call, by its log.
    last_ends: FxHashMap<u64, Nanos>,
    /// Lets the waiting lines of one pattern share their text.
    wordings: FxHashMap<u64, Arc<Wording>>,
    /// Oldest first.
    tallies: Vec<Tally>,
}

impl FailureEvidence {
    /// Adds the next entry.
    pub fn add(&mut self, mut entry: Entry) {
        if let Entry::Line(line) = &mut entry {
            let known = self.wordings.entry(line.wording.key).or_insert_with(|| line.wording.clone());
            line.wording = known.clone();
        }
        self.entries.push(entry);
        if self.entries.len() >= 2 * WINDOW {
            self.settle(WINDOW, Nanos::MIN..=Nanos::MAX);
        }
    }

    /// The tally of the failures within a period, beside all known successes.
    pub fn to_tally(&self, period: std::ops::RangeInclusive<Nanos>) -> Tally {
        // A backtest has all of its recording here, and asks about each moment of it.
        let end = period.end().saturating_add(MINUTE);
        let is_within = |tally: &Tally| (*period.start()..=end).contains(&tally.until);
        if !self.tallies.iter().any(is_within) && self.entries.iter().all(|entry| entry.time() > end) {
            return Tally::default();
        }

        let mut all = self.clone();
        all.tallies.retain(is_within);
        all.settle(all.entries.len(), period);
        all.tallies.into_iter().fold(Tally::default(), |mut sum, tally| {
            sum.merge(tally);
            sum
        })
    }

    /// Whether a line reports a failure that the relay may not have seen. [`FailureEvidence::to_tally`] decides that.
    pub fn may_have_unrelayed(&self) -> bool {
        let is_candidate =
            |entry: &Entry| matches!(entry, Entry::Line(line) if line.unrelayed_tool.is_some());
        self.entries.iter().any(is_candidate) || self.tallies.iter().any(Tally::has_unrelayed)
    }

    /// Forgets everything if nothing has happened since `time`, and else the tallies before it.
    pub fn expire(&mut self, time: Nanos) {
        self.tallies.retain(|tally| tally.until >= time);
        if self.entries.last().is_some_and(|last| last.time() < time) {
            *self = FailureEvidence::default();
        }
    }

    /// Tallies the first `count` entries. Only the failures within `period` count.
    fn settle(&mut self, count: usize, period: std::ops::RangeInclusive<Nanos>) {
        self.place_lines(count);
        let failing = self.mark_lines();
        let mut lines =
            Vec::from_iter(self.earlier_lines.iter().chain(self.entries.iter().filter_map(Entry::line)));
        lines.shared_sort_by_key(|line| line.time);

        let mut tally = Tally::after(self.tallies.last());
        let mut keys = FxHashSet::default();
        for entry in &self.entries[..count] {
            tally.add_time(entry.time());
            let call = match entry {
                Entry::Line(line) if period.contains(&line.time) => {
                    tally.add_line(line);
                    continue;
                }
                Entry::Call(call) if Some(call.start) > self.forgotten_until => call,
                _ => continue,
            };

            let during = &lines[lines.partition_point(|line| line.time < call.start)..];
            let during = during.iter().take_while(|line| line.time <= call.end);
            keys.clear();
            if call.outcome == Outcome::Success {
                let unexplained = during.filter(|line| !line.is_in_failure && keys.insert(line.wording.key));
                let is_alone =
                    Some(call.start) > self.failing_until && !overlaps(&failing, call.start, call.end);
                tally.add_success(unexplained.map(|line| &line.wording), is_alone);
            } else if call.outcome.is_failure() && period.contains(&call.end) {
                let from = self.failing_until.unwrap_or(call.start).clamp(call.start, call.end);
                tally.add_failure(
                    call,
                    call.end - from,
                    during.filter(|line| keys.insert(line.wording.key)).copied(),
                );
                self.failing_until = self.failing_until.max(Some(call.end));
            }
        }
        self.add_tally(tally);
        self.keep_lines(count);
    }

    /// Dates each line that has no container engine's time by the records of the calls around it in its log. A server may write
    /// no time, whole seconds, or the time of another zone.
    fn place_lines(&mut self, count: usize) {
        let mut last_ends = self.last_ends.clone();
        let mut waiting = FxHashMap::<u64, Vec<usize>>::default();
        for at in 0..self.entries.len() {
            match &self.entries[at] {
                Entry::Line(line) if !line.is_placed => waiting.entry(line.log).or_default().push(at),
                Entry::Line(_) => {}
                &Entry::Call(Call { log, end, .. }) => {
                    let earliest =
                        last_ends.insert(log, end).map_or(NO_TIME + 1, |last| last.saturating_sub(TOLERANCE));
                    if at < count {
                        self.last_ends.insert(log, end);
                    }
                    for at in waiting.remove(&log).unwrap_or_default() {
                        let Entry::Line(line) = &mut self.entries[at] else { continue };
                        let is_plausible = (earliest..=end.saturating_add(TOLERANCE)).contains(&line.time);
                        line.time = if is_plausible { line.time.min(end) } else { end };
                        line.is_placed = true;
                    }
                }
            }
        }
    }

    /// Marks the lines that a waiting call accounts for. Returns the periods in which any of those was failing, in order.
    fn mark_lines(&mut self) -> Vec<(Nanos, Nanos)> {
        let calls = Vec::from_iter(self.entries.iter().filter_map(Entry::call).cloned());
        let mut periods = Vec::from_iter(
            calls.iter().filter(|call| call.outcome != Outcome::Success).map(|call| (call.start, call.end)),
        );
        periods.shared_sort();
        periods.dedup_by(|next, kept| {
            let is_within = next.0 <= kept.1;
            if is_within {
                kept.1 = kept.1.max(next.1);
            }
            is_within
        });

        for entry in &mut self.entries {
            let Entry::Line(line) = entry else { continue };
            line.is_in_failure |= overlaps(&periods, line.time, line.time);
            // A mounted server logs a tool under another name than its clients use.
            let time = line.time;
            line.unrelayed_tool.take_if(|tool| {
                let is_own = |call: &&Call| call.outcome != Outcome::Success || call.tool == *tool;
                calls
                    .iter()
                    .filter(is_own)
                    .any(|call| (call.start..=call.end.saturating_add(TOLERANCE)).contains(&time))
            });
        }
        periods
    }

    fn add_tally(&mut self, tally: Tally) {
        self.tallies.push(tally);
        if self.tallies.len() > MAX_TALLIES {
            let second = self.tallies.remove(1);
            self.tallies[0].merge(second);
        }
    }

    /// Removes the first `count` entries, and keeps the latest of their lines for the calls that are still open.
    fn keep_lines(&mut self, count: usize) {
        for entry in self.entries.drain(..count) {
            if let Entry::Line(line) = entry {
                self.earlier_lines.push(line);
            }
        }
        let surplus = self.earlier_lines.len().saturating_sub(WINDOW);
        let forgotten = self.earlier_lines.drain(..surplus).map(|line| line.time).max();
        self.forgotten_until = self.forgotten_until.max(forgotten);
        self.wordings.clear();
        if self.last_ends.len() > WINDOW {
            self.last_ends.clear();
        }
    }
}

/// Whether any of some periods, which are in order and apart, has a time from `start` to `end`.
fn overlaps(periods: &[(Nanos, Nanos)], start: Nanos, end: Nanos) -> bool {
    periods.get(periods.partition_point(|(_, until)| *until < start)).is_some_and(|(from, _)| *from <= end)
}

impl Merge for FailureEvidence {
    fn merge(&mut self, later: FailureEvidence) {
        if later.tallies.is_empty() {
            return later.entries.into_iter().for_each(|entry| self.add(entry));
        }

        self.settle(self.entries.len(), Nanos::MIN..=Nanos::MAX);
        let mut tallies = std::mem::take(&mut self.tallies);
        *self = later;
        std::mem::swap(&mut tallies, &mut self.tallies);
        tallies.into_iter().for_each(|tally| self.add_tally(tally));
    }
}

#[cfg(test)]
mod tests;
