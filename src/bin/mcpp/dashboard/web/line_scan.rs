//! Reads the selected lines of a period, and gives each its place in the order of the page.

use std::collections::{BTreeMap, HashMap};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use xxhash_rust::xxh3::{xxh3_64, xxh3_128_with_seed};

use super::history::{History, ReadNotes, Source};
use super::line::{UNTIMED, line_id};
use super::params::{Cursor, TimeRange};
use super::problem::Problem;
use super::read_queue::Stop;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, EventId, NO_TIME, Nanos, Row, RowFlags, SECOND};
use mcpp::base::lexer::export_line::parse_id;
use mcpp::base::wording::count;
use mcpp::pipeline::sinks::file::parse_sequence;
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::pipeline::skipping::Dependence;

/// Reading starts this much earlier, so that a window does not begin inside a traceback.
const LEAD: Nanos = 10 * SECOND;

/// The records of one time keep their order if at most half this many other times are among them.
const COUNTED_TIMES: usize = 64;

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
        let state = ScanState { collector: Some(new_collector()), logs: HashMap::new(), untimed: 0 };
        let shared = Arc::new(Mutex::new(state));
        let sink =
            ScanSink { window: window.clone(), source: history.source.clone(), shared: shared.clone() };
        Ok((logs.depends_on(Dependence::Calls).reduce(sink), shared))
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
    /// By the key of their partition.
    logs: HashMap<String, LogPlace>,
    /// Records without a place in the order.
    untimed: u64,
}

/// How far a read is in one log.
struct LogPlace {
    /// The time that a record without one inherits.
    time: Nanos,
    /// The number of records at each of the nearest times.
    counts: BTreeMap<Nanos, u64>,
}

impl LogPlace {
    /// Numbers a record among those of its time. Unlike its offset, that continues across a rotation, and is the same
    /// in each sorted copy of a log service's export.
    fn next_number(&mut self) -> u64 {
        if self.counts.len() > COUNTED_TIMES && !self.counts.contains_key(&self.time) {
            // The clock may have been set back.
            let is_earlier = self.counts.range(self.time..).nth(COUNTED_TIMES / 2).is_some();
            if is_earlier {
                self.counts.pop_last()
            } else {
                self.counts.pop_first()
            };
        }
        let count = self.counts.entry(self.time).or_default();
        *count += 1;
        *count
    }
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

    /// The number that orders a record of a file, unless a read may skip its neighbours.
    fn number_of(&self, row: &Row, place: &mut LogPlace) -> Option<u64> {
        match self.source {
            Source::Files(_) if row.flags.has(RowFlags::EMITTED) => Some(u32::MAX.into()),
            Source::Files(_) if !row.flags.has(RowFlags::EXTRACTED) || row.engine_time != NO_TIME => {
                Some(place.next_number())
            }
            _ => None,
        }
    }

    fn id_of(&self, batch: &Batch, row: &Row, number: Option<u64>) -> EventId {
        let raw = batch.text.stored(row.raw);
        let stored_number = || parse_sequence(raw).unwrap_or(row.position);
        match self.source {
            Source::Containers(_) => line_id(row.position, EventId::from_row(batch, row)),
            Source::Archive(_) => {
                line_id(stored_number(), parse_id(raw).map_or_else(|| EventId::from_row(batch, row), EventId))
            }
            Source::Files(_) => line_id(number.unwrap_or_else(stored_number), id_in_file(batch, row)),
        }
    }
}

/// An event's own id depends on its file's path, and each read unpacks a bundle or an export to another one.
fn id_in_file(batch: &Batch, row: &Row) -> EventId {
    let origin = batch.origin(row);
    let place =
        [xxh3_64(batch.partition.name.as_bytes()), xxh3_64(&origin.json), row.position, row.key.index.into()];
    let seed = xxh3_64(place.map(u64::to_le_bytes).as_flattened());
    EventId(xxh3_128_with_seed(
        batch.text.plain(row.message, &mut Vec::new()),
        seed ^ row.written_time().cast_unsigned(),
    ))
}

impl<C: LineCollector> Reducer for ScanSink<C> {
    type Delta = ();

    fn absorb(&self, (): &mut (), batch: &Batch) {
        let key = batch.partition.key.to_string();
        let known = lock(&self.shared).logs.remove(&key);
        let mut place =
            known.unwrap_or_else(|| LogPlace { time: self.leading_time(batch), counts: BTreeMap::new() });
        let mut lines = Vec::new();
        let mut untimed = 0;

        for (index, row) in batch.rows.iter().enumerate() {
            let own = [row.engine_time, row.timestamp].into_iter().find(|own| *own != NO_TIME);
            let time = own.map_or(place.time, |own| own.max(0));
            place.time = time;
            let number = self.number_of(row, &mut place);

            if row.alive() && time == NO_TIME {
                untimed += 1;
            } else if row.alive() && self.window.contains(&time) {
                lines.push(((time, self.id_of(batch, row, number)), index));
            }
        }
        lines.sort_unstable();

        let mut state = lock(&self.shared);
        state.logs.insert(key, place);
        state.untimed += untimed;
        state.collector.iter_mut().for_each(|collector| collector.add(batch, &lines));
    }

    fn merge(&self, (): &mut (), (): &mut ()) {}
}

impl<C: LineCollector> SummarySink for ScanSink<C> {}
