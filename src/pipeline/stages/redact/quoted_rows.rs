//! Selects the records whose text a report may quote, so that the others cost no search for secrets.

use rustc_hash::FxHashMap;

use crate::base::event::{Batch, Field, Level, RowFlags, Value};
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
    let has = |at: usize, field| batch.assigned_value(at, field) != Value::Missing;

    let mut clients = ClientNames::default();
    let mut selected = vec![false; batch.rows.len()];
    for (at, row) in batch.rows.iter().enumerate() {
        selected[at] = row.level.is_none_or(|level| level >= Level::Warn)
            || is_of_client[usize::from(row.origin)]
            || has(at, Field::TOOL_ERROR)
            || batch.lifecycle_kind(at).is_some()
            || is_relay_logger(batch.assigned_value(at, Field::LOGGER))
                && (!has(at, Field::TOOL_NAME) || clients.has_secret(batch.own_value(row, CLIENT_FIELD)));

        // A private key may have begun in the record before.
        if at > 0 && row.level.is_none() && !row.flags.has(RowFlags::JSON) {
            selected[at - 1] = true;
        }
    }
    selected
}
