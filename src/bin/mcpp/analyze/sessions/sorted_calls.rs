//! Sorts calls by session and time, and walks through them.
//!
//! A call takes about 600 bytes in the temporary file.

use std::io;

use rustc_hash::{FxHashMap, FxHashSet};

use super::call::{CallRecords, SessionCall, deployment_key};
use super::tally::Tally;
use mcpp::base::event::nanos;
use mcpp::base::event::tool_calls::SESSION_PAUSE;
use mcpp::pipeline::sinks::shared::time_merge::external_sort::{ExternalSort, SortLimits};

/// With more long calls than this, those that have not ended are omitted.
const MAX_LONG_CALLS: usize = 1 << 20;
/// The most calls that are kept while their end is not known.
const MAX_RUNNING: usize = 1 << 15;

/// The calls that a relay reports as running, and whose end was not read. Lines may come in any order.
#[derive(Default)]
pub(super) struct OpenCalls {
    running: FxHashMap<u64, SessionCall>,
    closed: FxHashSet<u64>,
}

impl OpenCalls {
    pub(super) fn add(&mut self, running: Vec<(u64, SessionCall)>, closed: Vec<u64>) {
        for id in closed {
            self.running.remove(&id);
            if self.closed.len() < MAX_LONG_CALLS {
                self.closed.insert(id);
            }
        }
        for (id, call) in running {
            let is_latest =
                self.running.get(&id).map_or(self.running.len() < MAX_RUNNING, |known| known.end < call.end);
            if is_latest && self.closed.len() < MAX_LONG_CALLS && !self.closed.contains(&id) {
                self.running.insert(id, call);
            }
        }
    }

    /// Each ends with its latest report.
    pub(super) fn take(&mut self) -> impl Iterator<Item = SessionCall> + use<> {
        std::mem::take(&mut self.running).into_values()
    }
}

/// A step through the sessions.
pub(super) enum Step<'a> {
    /// The next call of the current session.
    Call { call: &'a SessionCall, is_repeat: Option<bool> },
    /// The current session has no further call.
    End(&'a Tally),
}

/// Sorts rows by their bytes, and keeps a failure of its temporary file for the end.
pub(super) struct RowSort {
    rows: ExternalSort,
    failure: Option<io::Error>,
}

impl Default for RowSort {
    fn default() -> RowSort {
        RowSort { rows: ExternalSort::new(SortLimits::default(), None), failure: None }
    }
}

impl RowSort {
    pub(super) fn push(&mut self, row: &[u8]) {
        if self.failure.is_some() {
            return;
        }
        match self.rows.spill_if_full() {
            Ok(()) => self.rows.push_row(row, 0),
            Err(cause) => self.failure = Some(cause),
        }
    }

    pub(super) fn finish(mut self, mut visit: impl FnMut(&[u8]) -> io::Result<()>) -> io::Result<()> {
        match self.failure {
            Some(cause) => Err(cause),
            None => self.rows.finish(|_, row| visit(row)),
        }
    }
}

/// The calls that were read so far.
#[derive(Default)]
pub(super) struct SortedCalls {
    rows: RowSort,
    open: OpenCalls,
    relayed: FxHashSet<u64>,
    pub(super) untimed: u64,
}

impl SortedCalls {
    /// Takes the calls of a batch.
    pub(super) fn add(&mut self, records: &mut CallRecords) {
        let CallRecords { rows, running, closed, relayed, untimed } = std::mem::take(records);
        self.untimed += untimed;
        self.relayed.extend(relayed);
        rows.iter().for_each(|row| self.rows.push(row));
        self.open.add(running, closed);
    }

    pub(super) fn walk(mut self, mut visit: impl FnMut(Step<'_>) -> io::Result<()>) -> io::Result<()> {
        self.open.take().for_each(|call| self.rows.push(&call.encode()));

        let mut current: Option<Tally> = None;
        self.rows.finish(|row| {
            let call = SessionCall::decode(row)?;
            // It stands for a running call, whose own line has its session.
            if call.is_derived && self.relayed.contains(&deployment_key(&call.deployment)) {
                return Ok(());
            }

            let is_over = |tally: &mut Tally| {
                let has_paused = call.start.saturating_sub(tally.end) >= nanos(SESSION_PAUSE);
                tally.first.group != call.group || call.session.is_none() && has_paused
            };
            if let Some(ended) = current.take_if(is_over) {
                visit(Step::End(&ended))?;
            }
            let is_repeat = current.get_or_insert_with(|| Tally::new(call.clone())).add(&call);
            visit(Step::Call { call: &call, is_repeat })
        })?;
        current.map_or(Ok(()), |last| visit(Step::End(&last)))
    }
}
