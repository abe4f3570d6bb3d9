//! Selects the records whose text a report may quote, so that the others cost no search for secrets.

use rustc_hash::FxHashMap;

use crate::base::event::{Batch, Column, Field, Level, RowFlags, Value};
use crate::base::masking::mask_text;
use crate::mcp::calls::conversation::is_relay_logger;
use crate::mcp::desktop::is_client_log;

/// A report also names the clients of the calls that have succeeded.
const CLIENT_FIELD: &[u8] = b"mcpp.client";

/// Whether each of a batch's few names of clients has a secret.
#[derive(Default)]
struct ClientNames<'a>(FxHashMap<&'a [u8], bool>);

impl<'a> ClientNames<'a> {
    fn has_secret(&mut self, name: Value<'a>) -> bool {
        let (Value::Text(name) | Value::Escaped(name)) = name else { return false };
        *self.0.entry(name).or_insert_with(|| {
            let name = String::from_utf8_lossy(name);
            mask_text(&name) != name
        })
    }
}

/// For each row, whether a report may quote it: all but the ordinary lines below WARN and the calls that have succeeded.
pub(super) fn select(batch: &Batch) -> Vec<bool> {
    let is_of_client = Vec::from_iter(batch.origins.iter().map(|origin| is_client_log(origin)));
    let mut selected = vec![false; batch.rows.len()];
    for (at, row) in batch.rows.iter().enumerate() {
        selected[at] = row.level.is_none_or(|level| level >= Level::Warn)
            || is_of_client[usize::from(row.origin)]
            || batch.lifecycle_kind(at).is_some();

        // A private key may have begun in the record before.
        if at > 0 && row.level.is_none() && !row.flags.has(RowFlags::JSON) {
            selected[at - 1] = true;
        }
    }

    for_each_value(batch, Field::TOOL_ERROR, |at, error| selected[at] |= error != Value::Missing);
    let mut clients = ClientNames::default();
    for_each_value(batch, Field::LOGGER, |at, logger| {
        selected[at] |= is_relay_logger(logger)
            && (batch.assigned_value(at, Field::TOOL_NAME) == Value::Missing
                || clients.has_secret(batch.own_value(&batch.rows[at], CLIENT_FIELD)));
    });
    selected
}

/// Calls `f` with the rows of a field's column. A lookup for each row would cost a search.
fn for_each_value<'a>(batch: &'a Batch, field: Field, mut f: impl FnMut(usize, Value<'a>)) {
    match batch.column(field) {
        Some(Column::Sparse(cells)) => {
            cells.iter().for_each(|(at, cell)| f(*at as usize, batch.cell_value(*cell)))
        }
        Some(Column::All(constant)) => (0..batch.rows.len()).for_each(|at| f(at, constant.as_value())),
        None => {}
    }
}
