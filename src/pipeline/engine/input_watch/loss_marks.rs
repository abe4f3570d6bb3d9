//! Finds the records in which a log itself says that it lacks something, and reports them as holes.
//!
//! These are a relay's count of dropped lines, and the gaps and truncated records in an export. A filter does not hide them.

use crate::base::event::tool_calls::DROPPED_LINES;
use crate::base::event::{Batch, Cell, Identity, Level, NO_TIME, Nanos, Row, RowFlags};
use crate::base::lexer::literals;
use crate::base::telemetry::coverage::{Hole, HoleCause, InputCoverage};

/// Reports the marks in a batch.
pub(super) fn report(batch: &Batch, coverage: &InputCoverage) {
    // A container's reader counts its own gaps and truncated records.
    let may_be_export = batch.partition.identity != Identity::Container;

    for (at, row) in batch.rows.iter().enumerate() {
        if !row.flags.has(RowFlags::JSON) {
            continue;
        }
        if may_be_export && row.flags.has(RowFlags::EXTRACTED) && is_marked_as_cut(batch, row) {
            add(batch, row, HoleCause::CutRecords(1), Some(row.timestamp), coverage);
        }
        // A narrow read may have skipped the level.
        if row.level.is_some_and(|level| level != Level::Warn) {
            continue;
        }

        if let Some(lines) = dropped_lines(batch, row) {
            add(batch, row, HoleCause::DroppedLines(lines), previous_time(batch, at), coverage);
        } else if may_be_export && batch.lifecycle_kind(at) == Some(b"gap") {
            add(batch, row, HoleCause::RecordedGaps(1), previous_time(batch, at), coverage);
        }
    }
}

/// Reports a hole that begins at `from` and ends at the time of its mark.
#[cold]
fn add(batch: &Batch, mark: &Row, cause: HoleCause, from: Option<Nanos>, coverage: &InputCoverage) {
    let mut hole = Hole::anywhere(&batch.partition.name, cause);
    let end = mark.engine_time.max(mark.timestamp);
    if end != NO_TIME {
        hole.times = from.filter(|from| *from <= end).unwrap_or(Nanos::MIN)..=end;
    }
    coverage.add(hole);
}

/// The time of the record that the mark's writer has logged before it, if the batch has that.
fn previous_time(batch: &Batch, at: usize) -> Option<Nanos> {
    let mark = &batch.rows[at];
    let is_earlier =
        |row: &&Row| row.origin == mark.origin && row.flags.has(RowFlags::JSON) && row.timestamp != NO_TIME;
    batch.rows[..at].iter().rfind(is_earlier).map(|row| row.timestamp)
}

/// The key `cut` precedes an exported record's own fields.
fn is_marked_as_cut(batch: &Batch, row: &Row) -> bool {
    let first = batch.record_fields(row).first();
    first.is_some_and(|field| {
        matches!(field.value, Cell::Bool(true)) && batch.text.stored(field.key) == b"cut"
    })
}

/// The number in a relay's report. Within a string, as in a call's arguments, the key's quotes would be escaped.
fn dropped_lines(batch: &Batch, row: &Row) -> Option<u64> {
    literals::find(batch.text.stored(row.raw), DROPPED_LINES.as_bytes())?;

    let mut scratch = Vec::new();
    let line = String::from_utf8_lossy(batch.text.plain(row.raw, &mut scratch));
    let (_, rest) = line.split_once(&format!("\"{DROPPED_LINES}\":"))?;
    let digits = rest.trim_start().split(|sign: char| !sign.is_ascii_digit()).next()?;
    digits.parse().ok().filter(|lines| *lines > 0)
}
