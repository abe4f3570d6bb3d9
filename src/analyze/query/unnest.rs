//! `unnest`: one row per element of a list.

use crate::event::{Batch, Column, RecordField, Row, Value};
use crate::expr::{EvalScratch, ValueExpr, elements, plain};

/// The rows of one output batch stand for about this many bytes, because each repeats its record.
const MAX_BATCH_BYTES: usize = 4 << 20;

/// Passes on batches in which each element of `list` is the field `name` of a copy of its row. Any other value counts as
/// a list of one.
pub(super) fn unnest(batch: &Batch, list: &ValueExpr, name: &str, next: &mut dyn FnMut(Batch)) {
    let mut empty = batch.clone();
    (empty.rows, empty.pairs) = Default::default();
    let key = empty.text.push(name.as_bytes());
    let (mut out, mut sources, mut size) = (empty.clone(), Vec::new(), 0);
    let (mut scratch, mut text) = (EvalScratch::default(), Vec::new());
    for at in batch.alive() {
        let (row, Some(value)) = (batch.rows[at], list.eval(batch, at, &mut scratch)) else { continue };
        let listed = elements(value);
        let single = listed.is_none().then_some(value);
        for element in listed.into_iter().flatten().map(Value::Json).chain(single) {
            let start = out.pairs.len();
            let others = batch
                .record_fields(&row)
                .iter()
                .filter(|pair| !batch.text.view().equals(pair.key, name.as_bytes()));
            out.pairs.extend(others.take(usize::from(u16::MAX) - 1));
            let element = plain(element, &mut text).map(|value| value.to_cell(&mut out.text.side));
            out.pairs.extend(element.map(|value| RecordField { key, value }));
            out.rows.push(Row {
                fields_start: start as u32,
                fields_len: (out.pairs.len() - start) as u16,
                ..row
            });
            sources.push(at as u32);
            size += size_of::<Row>() + size_of_val(&out.pairs[start..]) + row.raw.len();
            if size > MAX_BATCH_BYTES {
                next(with_columns(std::mem::replace(&mut out, empty.clone()), batch, &sources));
                (sources, size) = (Vec::new(), 0);
            }
        }
    }
    next(with_columns(out, batch, &sources));
}

/// Gives each row the cells of its source row.
fn with_columns(mut out: Batch, batch: &Batch, sources: &[u32]) -> Batch {
    for (field, column) in batch.columns() {
        let Column::Sparse(cells) = column else { continue };
        let cell =
            |(row, source)| Some((row, cells[cells.binary_search_by_key(source, |(at, _)| *at).ok()?].1));
        out.set_column(*field, Column::Sparse((0..).zip(sources).filter_map(cell).collect()));
    }
    out
}
