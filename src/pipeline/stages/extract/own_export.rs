//! Detects records that mcpp itself exported. Their tool calls were already extracted, and extracting them again would
//! count each call twice.
//!
//! `parse` flags most exported lines, but not those without a timestamp. These are recognised by context: after a
//! flagged line, every line of the same shape counts as exported until the text ends. If another tool has rewritten
//! the export, `parse` flags only the lines with counts, and the shape is checked less strictly.

use crate::base::event::{Batch, Cell, Field, Identity, RowFlags, Value};
use crate::pipeline::stages::fields::export_keys::{may_be_export, may_be_rewritten_export};

/// Whether a record that `parse` flagged as exported implies that others in its partition may be too.
pub(super) fn implies_export(batch: &Batch, at: usize) -> bool {
    batch.partition.identity != Identity::Container && may_be_export(batch.text.stored(batch.rows[at].raw))
}

/// Whether a flagged record has the counts of an export, but not its exact format.
pub(super) fn implies_rewritten(batch: &Batch, at: usize) -> bool {
    let line = batch.text.stored(batch.rows[at].raw);
    let counts = batch.value(at, Field::TOOL_CALL) == Value::Bool(true)
        || batch.value(at, Field::TOOL_ERROR) != Value::Missing;
    counts
        && batch.partition.identity != Identity::Container
        && !may_be_export(line)
        && may_be_rewritten_export(line)
}

/// Marks a record as exported if it has the export's shape, and returns whether it did.
pub(super) fn mark_if_exported(batch: &mut Batch, at: usize, rewritten: bool) -> bool {
    let row = batch.rows[at];
    let has_shape = if rewritten { may_be_rewritten_export } else { may_be_export };
    if !row.flags.has(RowFlags::JSON) || !has_shape(batch.text.stored(row.raw)) {
        return false;
    }
    batch.rows[at].flags.set(RowFlags::EXTRACTED);
    let named = batch.record_fields(&row).iter().find(|pair| batch.text.stored(pair.key) == b"tool");
    if let Some(cell @ Cell::Text(_)) = named.map(|pair| pair.value) {
        batch.set(at, Field::TOOL_NAME, cell);
    }
    true
}
