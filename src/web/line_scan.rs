//! Reads the selected lines of a period, and gives each its place in the order of the page.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::xxh3_64;

use super::history::{History, ReadNotes, Source};
use super::line::{UNTIMED, line_id};
use super::params::{Cursor, TimeRange};
use super::problem::Problem;
use super::read_queue::Stop;
use crate::config::{Diags, Settings};
use crate::event::reducer::{AnyAggregate, Reducer};
use crate::event::{Batch, EventId, NO_TIME, Nanos, Row, RowFlags, SECOND, Schema};
use crate::lexer::export_line::parse_id;
use crate::output::{SendError, SummarySink};
use crate::sinks::file::parse_sequence;
use crate::wording::count;

/// Reading starts this much earlier, so that a window does not begin inside a traceback.
const LEAD: Nanos = 10 * SECOND;

/// Receives the lines of a read, in no order of batches.
pub(super) trait LineCollector: Send + 'static {
    /// Takes the rows of a batch, sorted by their cursors.
    fn add(&mut self, batch: &Batch, lines: &[(Cursor, usize)]);
}

/// Reads the lines of `window` into a new collector.
pub(super) fn scan<C: LineCollector>(
    history: &History,
    window: &TimeRange,
    stop: &Stop,
    new_collector: impl Fn() -> C,
) -> Result<(C, ReadNotes), Problem> {
    let range = (window.start() - LEAD).max(0)..=*window.end();
    let (shared, mut notes) = history.read(&range, stop, |logs| {
        let state = ScanState { collector: Some(new_collector()), last_times: HashMap::new(), untimed: 0 };
        let shared = Arc::new(Mutex::new(state));
        let sink =
            ScanSink { window: window.clone(), source: history.source.clone(), shared: shared.clone() };
        Ok((logs.reduce(sink), shared))
    })?;

    let mut state = lock(&shared);
    if state.untimed > 0 {
        let records = count(state.untimed, "record");
        notes.add_loss(format!("the list lacks {records} without a time; `| head 100` shows such records"));
    }
    Ok((state.collector.take().expect("only this function takes the collector"), notes))
}

struct ScanState<C> {
    collector: Option<C>,
    /// By partition, the time that a record without one inherits.
    last_times: HashMap<String, Nanos>,
    /// Records without a place in the order.
    untimed: u64,
}

struct ScanSink<C> {
    window: TimeRange,
    source: Source,
    shared: Arc<Mutex<ScanState<C>>>,
}

fn lock<T>(shared: &Mutex<T>) -> MutexGuard<'_, T> {
    shared.lock().unwrap_or_else(PoisonError::into_inner)
}

impl<C> ScanSink<C> {
    /// The time of a log's records before its first timed one. It keeps the lines of each file together.
    fn leading_time(&self, batch: &Batch) -> Nanos {
        match self.source {
            Source::Files(_) => (xxh3_64(batch.partition.name.as_bytes()) % UNTIMED as u64) as Nanos,
            Source::Archive(_) | Source::Containers(_) => NO_TIME,
        }
    }

    fn id_of(&self, batch: &Batch, row: &Row) -> EventId {
        let stored = Some(batch.text.stored(row.raw));
        let (sequence, id) = match self.source {
            Source::Archive(_) => (stored.and_then(parse_sequence), stored.and_then(parse_id)),
            // Two files may have the same exported line, and `analyze` counts both.
            Source::Files(_) if row.flags.has(RowFlags::EXTRACTED) => (stored.and_then(parse_sequence), None),
            Source::Files(_) | Source::Containers(_) => (None, None),
        };
        line_id(sequence.unwrap_or(row.position), id.map_or_else(|| EventId::from_row(batch, row), EventId))
    }
}

impl<C: LineCollector> Reducer for ScanSink<C> {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let key = batch.partition.key.to_string();
        let inherited = lock(&self.shared).last_times.get(&key).copied();
        let mut time = inherited.unwrap_or_else(|| self.leading_time(batch));
        let mut lines = Vec::new();
        let mut untimed = 0;

        for (index, row) in batch.rows.iter().enumerate() {
            let own = [row.engine_time, row.timestamp].into_iter().find(|own| *own != NO_TIME);
            time = own.map_or(time, |own| own.max(0));
            if row.alive() && time == NO_TIME {
                untimed += 1;
            } else if row.alive() && self.window.contains(&time) {
                lines.push(((time, self.id_of(batch, row)), index));
            }
        }
        lines.sort_unstable();

        let mut state = lock(&self.shared);
        state.last_times.insert(key, time);
        state.untimed += untimed;
        state.collector.iter_mut().for_each(|collector| collector.add(batch, &lines));
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl<C: LineCollector> SummarySink for ScanSink<C> {
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn finish(&self, _: &AnyAggregate) -> Result<(), SendError> {
        Ok(())
    }
}
