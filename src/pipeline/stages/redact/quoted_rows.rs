//! Selects the records whose text a report may quote, so that the others cost no search for secrets.

use crate::base::event::{Batch, Field, Level, RowFlags, Value};
use crate::mcp::calls::conversation::is_relay_logger;
use crate::mcp::desktop::is_client_log;

/// For each row, whether a report may quote it: all but the ordinary lines below WARN and the calls that have succeeded.
pub(super) fn select(batch: &Batch) -> Vec<bool> {
    let is_of_client = Vec::from_iter(batch.origins.iter().map(|origin| is_client_log(origin)));
    let has = |at: usize, field| batch.assigned_value(at, field) != Value::Missing;

    let mut selected = vec![false; batch.rows.len()];
    for (at, row) in batch.rows.iter().enumerate() {
        selected[at] = row.level.is_none_or(|level| level >= Level::Warn)
            || is_of_client[usize::from(row.origin)]
            || has(at, Field::TOOL_ERROR)
            || batch.lifecycle_kind(at).is_some()
            || is_relay_logger(batch.assigned_value(at, Field::LOGGER)) && !has(at, Field::TOOL_NAME);

        // A private key may have begun in the record before.
        if at > 0 && row.level.is_none() && !row.flags.has(RowFlags::JSON) {
            selected[at - 1] = true;
        }
    }
    selected
}
