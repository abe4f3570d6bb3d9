//! Finds, removes and adds a record's own fields by name.
//!
//! * A name matches the pair with that key; `a.b` also matches member `b` of object `a`.
//! * If a key is repeated, the last one wins, as in other JSON parsers.
//! * Removing a member from an object leaves valid JSON.

use crate::event::escape::unescape_into;
use crate::event::field::RECORD_PREFIX;
use crate::event::json::{self, JsonMember};
use crate::event::{Batch, Cell, RecordField, Span, Value};
use crate::expr::json_builder::JsonBuilder;

/// The location of a record field.
#[derive(Clone, Copy, Debug, PartialEq)]
pub enum RecordFieldRef {
    /// A top-level field: its index in [`Batch::pairs`].
    Pair(usize),
    /// A nested field: the index of the enclosing pair, and the value.
    Nested(usize, Cell),
}

/// The index range of a row's pairs.
pub fn range(batch: &Batch, row: usize) -> std::ops::Range<usize> {
    let row = &batch.rows[row];
    let start = row.fields_start as usize;
    start..start + usize::from(row.fields_len)
}

/// Whether a pair's key is `name`.
#[inline(always)]
pub fn has_key(batch: &Batch, pair: usize, name: &str) -> bool {
    batch.text.view().equals(batch.pairs[pair].key, name.as_bytes())
}

/// For a name such as `user.*`: the start of the keys that it stands for.
pub fn wildcard_prefix(name: &str) -> Option<&str> {
    let prefix = name.strip_suffix('*').filter(|prefix| prefix.ends_with('.'))?;
    Some(prefix.strip_prefix(RECORD_PREFIX).filter(|rest| !rest.is_empty()).unwrap_or(prefix))
}

/// Whether a pair has a dotted key that begins with `prefix`, or is the object that it names.
pub fn is_below(batch: &Batch, pair: usize, prefix: &str) -> bool {
    let RecordField { key, value } = batch.pairs[pair];
    let mut plain = Vec::new();
    let key = match batch.text.stored(key) {
        stored if key.is_escaped() && stored.contains(&b'\\') => {
            unescape_into(stored, &mut plain);
            &plain
        }
        stored => stored,
    };
    key.starts_with(prefix.as_bytes())
        || key == &prefix.as_bytes()[..prefix.len() - 1]
            && matches!(value, Cell::Json(span) if batch.text.stored(span).starts_with(b"{"))
}

/// Finds a row's field by name. `record.NAME`, which exports use if `NAME` is built in, also matches `NAME`.
pub fn find(batch: &Batch, row: usize, name: &str) -> Option<RecordFieldRef> {
    find_exact(batch, row, name).or_else(|| find_exact(batch, row, name.strip_prefix(RECORD_PREFIX)?))
}

fn find_exact(batch: &Batch, row: usize, name: &str) -> Option<RecordFieldRef> {
    for pair in range(batch, row).rev() {
        if has_key(batch, pair, name) {
            return Some(RecordFieldRef::Pair(pair));
        }
    }
    for dot in dots(name) {
        for pair in range(batch, row).rev() {
            let Cell::Json(object) = batch.pairs[pair].value else { continue };
            if has_key(batch, pair, &name[..dot])
                && let Some(cell) = find_nested(batch, object, &name.as_bytes()[dot + 1..])
            {
                return Some(RecordFieldRef::Nested(pair, cell));
            }
        }
    }
    None
}

/// The offsets of a name's dots. For short names, a loop is faster than a search.
fn dots(name: &str) -> impl Iterator<Item = usize> {
    name.bytes().enumerate().filter(|(_, byte)| *byte == b'.').map(|(at, _)| at)
}

/// Looks up a dotted path in a JSON object.
fn find_nested(batch: &Batch, object: Span, path: &[u8]) -> Option<Cell> {
    let text = batch.text.stored(object);
    let (mut exact, mut deeper) = (None, None);
    json::members(text, |m| {
        let key = &*json::key_of(text, m);
        if key == path {
            exact = Some(m);
        } else if m.kind == json::JsonType::Object && leads_into(path, key) {
            let found = find_nested(batch, object.slice(m.value.0, m.value.1), &path[key.len() + 1..]);
            deeper = found.or(deeper);
        }
    });
    exact.map(|m| as_cell(text, object, m)).or(deeper)
}

fn leads_into(path: &[u8], key: &[u8]) -> bool {
    path.len() > key.len() && path.starts_with(key) && path[key.len()] == b'.'
}

/// Converts a member's value to a cell.
fn as_cell(text: &[u8], object: Span, m: JsonMember) -> Cell {
    let (start, end) = m.value;
    match m.kind {
        json::JsonType::String => Cell::Text(object.slice(start + 1, end - 1).escaped(true)),
        json::JsonType::Object | json::JsonType::Array => Cell::Json(object.slice(start, end)),
        json::JsonType::Null => Cell::Missing,
        json::JsonType::Bool => Cell::Bool(&text[start..end] == b"true"),
        json::JsonType::Number => match json::as_value(text, m) {
            Value::Int(n) => Cell::Int(n),
            Value::Float(n) => Cell::Float(n),
            _ => Cell::Json(object.slice(start, end)),
        },
    }
}

/// Retains the row's pairs for which `keep`, given the batch and the pair's index, returns true.
pub fn retain(batch: &mut Batch, row: usize, mut keep: impl FnMut(&Batch, usize) -> bool) {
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
    let (dot, found) =
        name.rmatch_indices('.').find_map(|(dot, _)| Some((dot, find_exact(batch, row, &name[..dot])?)))?;
    let (pair, parent) = match found {
        RecordFieldRef::Pair(pair) => (pair, batch.pairs[pair].value),
        RecordFieldRef::Nested(pair, parent) => (pair, parent),
    };
    let (Cell::Json(outer), Cell::Json(parent)) = (batch.pairs[pair].value, parent) else { return None };
    let (outer, parent) = (batch.text.stored(outer), batch.text.stored(parent));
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

/// Removes every occurrence of a field from a row, top-level or nested.
pub fn remove(batch: &mut Batch, row: usize, name: &str) {
    let name = match name.strip_prefix(RECORD_PREFIX) {
        Some(own) if find_exact(batch, row, name).is_none() => own,
        _ => name,
    };
    retain(batch, row, |batch, pair| !has_key(batch, pair, name));
    for dot in dots(name) {
        for pair in range(batch, row) {
            let Cell::Json(object) = batch.pairs[pair].value else { continue };
            if !has_key(batch, pair, &name[..dot]) {
                continue;
            }
            let mut rest = Vec::new();
            if write_without(batch.text.stored(object), &name.as_bytes()[dot + 1..], &mut rest) {
                batch.pairs[pair].value = Cell::Json(batch.text.push(&rest));
            }
        }
    }
}

/// Writes an object without the member at `path`. Returns `false` if there is no such member.
pub fn write_without(object: &[u8], path: &[u8], out: &mut Vec<u8>) -> bool {
    let (mut removed, mut first) = (false, true);
    out.push(b'{');
    json::members(object, |m| {
        let key = &*json::key_of(object, m);
        if key == path {
            removed = true;
            return;
        }
        if !first {
            out.push(b',');
        }
        first = false;
        out.push(b'"');
        out.extend_from_slice(&object[m.key.0..m.key.1]);
        out.extend_from_slice(b"\":");
        let value = &object[m.value.0..m.value.1];
        let mark = out.len();
        if m.kind == json::JsonType::Object && leads_into(path, key) {
            if write_without(value, &path[key.len() + 1..], out) {
                removed = true;
                return;
            }
            out.truncate(mark);
        }
        out.extend_from_slice(value);
    });
    out.push(b'}');
    removed
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn removing_a_member_keeps_the_rest_as_valid_json() {
        let cases = [
            (r#"{"a":1,"b":2}"#, "a", r#"{"b":2}"#),
            (r#"{"a":1}"#, "a", "{}"),
            (r#"{ "a" : {"b":[1,{}],"c":"x\"y"} , "d":null}"#, "a.b", r#"{"a":{"c":"x\"y"},"d":null}"#),
            (r#"{"a.b":1,"a":{"b":2}}"#, "a.b", r#"{"a":{}}"#),
        ];
        for (object, path, expected) in cases {
            let mut out = Vec::new();
            assert!(write_without(object.as_bytes(), path.as_bytes(), &mut out), "{object}");
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{object} without {path}");
        }
        assert!(!write_without(br#"{"a":{"c":1}}"#, b"a.b", &mut Vec::new()));
    }
}
