//! The store of a record's own fields: its pairs of key and value. [`FieldPath`](super::field_path::FieldPath) decides
//! which of them a name means.

use std::ops::Range;

use crate::base::event::key_path::{KeyPath, PathMatch};
use crate::base::event::{Batch, Cell, Field, RecordField, RowFlags, Value, json};
use crate::pipeline::expr::json_builder::JsonBuilder;
use crate::pipeline::expr::json_edit::{self, CoveredValue, JsonEdit, json_of};

/// The index range of a row's pairs.
pub fn range(batch: &Batch, row: usize) -> Range<usize> {
    let row = &batch.rows[row];
    let start = row.fields_start as usize;
    start..start + usize::from(row.fields_len)
}

/// Whether a pair's key is `name`.
#[inline(always)]
pub fn has_key(batch: &Batch, pair: usize, name: &str) -> bool {
    batch.text.view().equals(batch.pairs[pair].key, name.as_bytes())
}

/// The first of these pairs of a row that a path covers or enters.
#[inline(always)]
fn find_related<'p>(
    batch: &Batch,
    row: usize,
    mut pairs: Range<usize>,
    path: KeyPath<'p>,
) -> Option<(usize, PathMatch<'p>)> {
    loop {
        let at = pairs.start + find_initial(batch, &batch.pairs[pairs.clone()], path)?;
        let pair = &batch.pairs[at];
        pairs.start = at + 1;

        let mut scratch = Vec::new();
        let key = batch.text.plain(pair.key, &mut scratch);
        let json = match pair.value {
            Cell::Json(span) => batch.text.stored(span),
            _ => &[],
        };
        let found = path.match_member(key, json);

        // An export has the built-in `event.kind` as a pair, which `event` does not cover.
        let is_built_in = batch.rows[row].flags.has(RowFlags::EXTRACTED)
            && key == Field::EVENT_KIND.name().as_bytes()
            && key != path.text;
        if !matches!(found, PathMatch::Unrelated) && !is_built_in {
            return Some((at, found));
        }
    }
}

/// The index of the first key that may start as the path does. Most keys need no further look.
#[inline(always)]
fn find_initial(batch: &Batch, pairs: &[RecordField], path: KeyPath<'_>) -> Option<usize> {
    let text = batch.text.view();
    match path.text.first() {
        None | Some(b'*' | b'.') => (!pairs.is_empty()).then_some(0),
        Some(&initial) => pairs.iter().position(|pair| {
            text.onwards(pair.key).first().is_some_and(|first| *first == initial || *first == b'\\')
        }),
    }
}

/// Visits the values that a path covers, in the record's order. One that is a whole pair comes with the pair's index.
#[inline(always)]
pub fn visit(
    batch: &Batch,
    row: usize,
    path: KeyPath<'_>,
    mut visit: impl FnMut(CoveredValue<'_>, Option<usize>),
) {
    let mut rest = range(batch, row);
    while let Some((pair, found)) = find_related(batch, row, rest.clone(), path) {
        let value = batch.cell_value(batch.pairs[pair].value);
        match found {
            PathMatch::Unrelated => {}
            PathMatch::Covers { len } => {
                let mut scratch = Vec::new();
                let key = batch.pairs[pair].key;
                let below = if len == key.len() { &[] } else { &batch.text.plain(key, &mut scratch)[len..] };
                visit(CoveredValue { value, below, is_in_list: false }, Some(pair));
            }
            PathMatch::Enters(inner) => {
                json_edit::visit_inside(inner, json_of(value), &mut |covered| visit(covered, None))
            }
        }
        rest.start = pair + 1;
    }
}

/// Whether a path leads to one of the record's fields that no stage has computed.
pub fn is_parsed(batch: &Batch, row: usize, path: KeyPath<'_>) -> bool {
    find_related(batch, row, range(batch, row), path)
        .is_some_and(|(pair, _)| !batch.pairs[pair].key.is_computed())
}

/// Edits the members that a path covers inside the row's objects and lists. [`JsonEdit::Remove`] also removes pairs.
pub fn edit(batch: &mut Batch, row: usize, path: KeyPath<'_>, edit: JsonEdit<'_>) {
    let mut covered = Vec::new();
    let mut rest = range(batch, row);
    while let Some((pair, found)) = find_related(batch, row, rest.clone(), path) {
        rest.start = pair + 1;
        if let PathMatch::Enters(inner) = found {
            let json = json_of(batch.cell_value(batch.pairs[pair].value));
            let mut edited = Vec::with_capacity(json.len());
            if json_edit::write_edited(json, inner, edit, &mut edited) {
                batch.pairs[pair].value = Cell::Json(batch.text.push(&edited));
            }
        } else {
            covered.push(pair);
        }
    }

    if matches!(edit, JsonEdit::Remove) && !covered.is_empty() {
        retain(batch, row, |_, pair| covered.binary_search(&pair).is_err());
    }
}

/// Removes one of a row's pairs. The later ones move up.
pub fn remove_pair(batch: &mut Batch, row: usize, pair: usize) {
    let end = range(batch, row).end;
    batch.pairs.copy_within(pair + 1..end, pair);
    batch.rows[row].fields_len -= 1;
}

/// Removes the value with exactly this name, be it a pair or a member.
pub fn remove(batch: &mut Batch, row: usize, name: &str) {
    edit(batch, row, KeyPath::to_value(name.as_bytes()), JsonEdit::Remove);
}

/// Retains the row's pairs for which `keep`, given the batch and the pair's index, returns true.
#[inline]
pub fn retain(batch: &mut Batch, row: usize, mut keep: impl FnMut(&mut Batch, usize) -> bool) {
    let pairs = range(batch, row);
    let mut end = pairs.start;
    for pair in pairs {
        if keep(batch, pair) {
            batch.pairs[end] = batch.pairs[pair];
            end += 1;
        }
    }
    let row = &mut batch.rows[row];
    row.fields_len = (end - row.fields_start as usize) as u16;
}

/// Stores the edited text of a value. JSON that is no longer valid becomes text.
pub fn store_like(batch: &mut Batch, old: Cell, text: &[u8]) -> Cell {
    let span = batch.text.push(text);
    if matches!(old, Cell::Json(_)) && json::is_value(text) { Cell::Json(span) } else { Cell::Text(span) }
}

/// Appends a pair to a row. Returns `false` if the row is full.
pub fn push(batch: &mut Batch, row: usize, pair: RecordField) -> bool {
    let old = range(batch, row);
    if batch.rows[row].fields_len == u16::MAX {
        return false;
    }
    if old.end != batch.pairs.len() {
        batch.rows[row].fields_start = batch.pairs.len() as u32;
        batch.pairs.extend_from_within(old);
    }
    batch.pairs.push(pair);
    batch.rows[row].fields_len += 1;
    true
}

/// Adds `a.b` to the row's innermost object that the name leads into. Returns `None` if there is no such object, or if
/// JSON cannot keep the value's type.
pub fn push_nested(batch: &mut Batch, row: usize, name: &str, value: Cell) -> Option<()> {
    if !matches!(value, Cell::Text(_) | Cell::Json(_) | Cell::Int(_) | Cell::Float(_) | Cell::Bool(_)) {
        return None;
    }

    let dots = name.bytes().enumerate().rev().filter(|(_, byte)| *byte == b'.');
    let mut parents = dots.map(|(dot, _)| (dot, batch.own_value(&batch.rows[row], &name.as_bytes()[..dot])));
    let (dot, Value::Json(parent)) = parents.find(|(_, parent)| *parent != Value::Missing)? else {
        return None;
    };
    let text_of = |pair: usize| json_of(batch.cell_value(batch.pairs[pair].value));
    let pair = range(batch, row).rfind(|pair| text_of(*pair).as_ptr_range().contains(&parent.as_ptr()))?;
    let outer = text_of(pair);

    let [b'{', members @ .., b'}'] = parent else { return None };
    let closing_brace = members.as_ptr_range().end.addr() - outer.as_ptr().addr();
    let mut buffer = Vec::with_capacity(outer.len() + name.len());
    let mut added = JsonBuilder::object(&mut buffer);
    added.insert(&name.as_bytes()[dot + 1..], batch.cell_value(value))?;
    added.finish();
    // The new object's closing brace becomes the parent's.
    let comma = (!members.trim_ascii().is_empty()).then_some(b',');
    buffer.splice(..1, outer[..closing_brace].iter().copied().chain(comma));
    buffer.extend_from_slice(&outer[closing_brace + 1..]);
    batch.pairs[pair].value = Cell::Json(batch.text.push(&buffer));
    Some(())
}
