//! Keeps the keys of an object apart that masking has made equal, because a reader would keep only the last one's value.

use std::collections::HashMap;
use std::collections::hash_map::Entry;
use std::ops::Range;

use crate::base::event::{Batch, Cell, RecordField, escape};
use crate::base::masking::json_layout::{self, ScalarKind};
use crate::pipeline::stages::fields::record_fields;

/// The masked keys of one object, each with the number of its uses.
#[derive(Default)]
struct MaskedKeys(HashMap<Vec<u8>, usize>);

impl MaskedKeys {
    /// Records a key, and returns it with a number if it is masked and taken.
    fn number(&mut self, key: &[u8]) -> Option<Vec<u8>> {
        // The number follows the stars, because the end of a name shows whether its value is a secret.
        let (masked, rest) = key.split_at(memchr::memrchr(b'*', key)? + 1);

        loop {
            let uses = self.0.entry(escape::unescaped(key)).or_default();
            *uses += 1;
            if *uses == 1 {
                return None;
            }

            let numbered = [masked, format!("#{uses}").as_bytes(), rest].concat();
            if let Entry::Vacant(free) = self.0.entry(escape::unescaped(&numbered)) {
                free.insert(1);
                return Some(numbered);
            }
        }
    }
}

/// Numbers the equal masked keys of an event, at any depth. The last one keeps its name.
pub(super) fn number_equal_keys(batch: &mut Batch, row: usize) {
    let mut keys = MaskedKeys::default();
    for at in record_fields::range(batch, row).rev() {
        let RecordField { key, value } = batch.pairs[at];
        if let Some(numbered) = keys.number(batch.text.stored(key)) {
            batch.pairs[at].key = batch.text.push(&numbered).escaped(key.is_escaped());
        }
        batch.pairs[at].value = number_in_cell(batch, value).unwrap_or(value);
    }

    for (field, cell) in batch.column_cells(row) {
        if let Some(numbered) = number_in_cell(batch, cell) {
            batch.set(row, field, numbered);
        }
    }
}

/// A copy of a JSON value with numbered keys, if it needs any.
fn number_in_cell(batch: &mut Batch, cell: Cell) -> Option<Cell> {
    let Cell::Json(span) = cell else { return None };
    let json = batch.text.stored(span);
    let new_keys = find_new_keys(json);
    if new_keys.is_empty() {
        return None;
    }

    let mut numbered = Vec::with_capacity(json.len());
    let mut copied = 0;
    for (old, new) in new_keys.into_iter().rev() {
        numbered.extend_from_slice(&json[copied..old.start]);
        numbered.extend_from_slice(&new);
        copied = old.end;
    }
    numbered.extend_from_slice(&json[copied..]);
    Some(Cell::Json(batch.text.push(&numbered)))
}

/// Whether a star may be in a key: a colon follows its string, or an escape hides that string's end.
fn may_have_masked_key(json: &[u8]) -> bool {
    let mut rest = json;
    while let Some(star) = memchr::memchr(b'*', rest) {
        let Some(end) = memchr::memchr2(b'"', b'\\', &rest[star..]) else { return false };
        let after = &rest[star + end + 1..];
        if rest[star + end] == b'\\' || after.trim_ascii_start().starts_with(b":") {
            return true;
        }
        rest = after;
    }
    false
}

/// The place of each key that needs a number, with its new text, from the last to the first.
fn find_new_keys(json: &[u8]) -> Vec<(Range<usize>, Vec<u8>)> {
    let mut new_keys = Vec::new();
    if !may_have_masked_key(json) {
        return new_keys;
    }

    let mut open_objects: Vec<MaskedKeys> = Vec::new();
    let mut unread = json.len();
    for scalar in json_layout::scalars(json).into_iter().rev() {
        // Between two scalars, a brace is never text.
        for byte in json[scalar.range.end..unread].iter().rev() {
            match byte {
                b'}' => open_objects.push(MaskedKeys::default()),
                b'{' => _ = open_objects.pop(),
                _ => {}
            }
        }
        unread = scalar.range.start;

        if scalar.kind == ScalarKind::Key
            && let Some(keys) = open_objects.last_mut()
            && let Some(numbered) = keys.number(&json[scalar.range.clone()])
        {
            new_keys.push((scalar.range, numbered));
        }
    }
    new_keys
}
