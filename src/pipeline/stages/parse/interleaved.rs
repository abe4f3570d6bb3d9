//! Keeps the order of a log that has the lines of several containers, but no engine times, as from `docker compose logs`.
//!
//! A record is complete when its container's next one starts, which may be hours later in the log. So the open record of a
//! quiet container is closed once the others have clearly moved on, and each batch is put back into the order of its lines.

use super::state::{OpenRecordState, ParseState};
use crate::base::event::{Batch, EventKey, Identity, MINUTE, NO_TIME, Nanos, SECOND};
use crate::pipeline::grammar::formats::{parse_time, parse_time_prefix};
use crate::pipeline::sources::shared::envelope::text_fields::flat_values;

/// The time after which no further line of a record is expected, by the log's own times or by the clock.
const QUIET_TIME: Nanos = SECOND;

/// The same by the times in a pipe, whose writer may be catching up while the rest of a record is on its way.
const QUIET_TIME_IN_PIPE: Nanos = MINUTE;

/// The number of other records after which none is expected, whatever their times.
const QUIET_RECORDS: u64 = 10_000;

/// Whether a parsed batch belongs to such a log.
pub(super) fn is_interleaved(state: &ParseState, batch: &Batch) -> bool {
    state.slots.len() > 1 && batch.rows.iter().all(|row| row.engine_time == NO_TIME)
}

/// The times of a batch whose rows are in their order.
pub(super) struct BatchTimes(Vec<(EventKey, Nanos)>);

impl BatchTimes {
    pub(super) fn new(batch: &Batch) -> BatchTimes {
        let timed = batch.rows.iter().filter(|row| row.timestamp != NO_TIME);
        let times = Vec::from_iter(timed.map(|row| (row.key, row.timestamp)));
        // The histories of several containers are printed side by side, and their times then say nothing about each other.
        BatchTimes(if times.is_sorted_by_key(|(_, time)| *time) { times } else { Vec::new() })
    }

    /// The first and the last time after a record.
    fn after(&self, record: EventKey) -> Option<(Nanos, Nanos)> {
        let later = &self.0[self.0.partition_point(|(key, _)| *key <= record)..];
        Some((later.first()?.1, later.last()?.1))
    }
}

/// Whether an open record has ended, given its batch with the rows in their order, and the batch's arrival time.
pub(super) fn has_ended(record: &OpenRecordState, batch: &Batch, times: &BatchTimes, now: Nanos) -> bool {
    let rows = &batch.rows[..];
    let later = &rows[rows.partition_point(|row| row.key <= record.key)..];
    let Some(last) = later.last().filter(|_| record.last_time == NO_TIME) else { return false };
    if now > record.seen_at.saturating_add(QUIET_TIME)
        || last.key.seq - record.key.seq > QUIET_RECORDS + u64::from(record.records)
    {
        return true;
    }

    let Some((first, last)) = times.after(record.key) else { return false };
    let is_file = batch.partition.identity == Identity::File;
    let quiet_time = if is_file { QUIET_TIME } else { QUIET_TIME_IN_PIPE };
    let is_long_ago = |time: Nanos| last.saturating_sub(time) > quiet_time;
    is_long_ago(first) || is_file && record.lines == 1 && own_time(record).is_some_and(is_long_ago)
}

/// The time of an open record, taken for UTC if it has no zone.
fn own_time(record: &OpenRecordState) -> Option<Nanos> {
    let line = record.pieces.first()?;
    let of_field = || flat_values(line).iter().find_map(|(_, value)| parse_time(&value.text));
    let at_start = parse_time_prefix(line.strip_prefix(b"[").unwrap_or(line));
    at_start.map(|(time, _)| time).or_else(of_field)?.to_nanos()
}
