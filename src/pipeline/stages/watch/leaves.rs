//! Walks the scalar values of an event, with their dotted names.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::event::field::LABEL_PREFIX;
use crate::base::event::{Batch, Value, json};
use crate::pipeline::expr::elements;

/// A longer part of a name is rather data.
const MAX_WORD_LEN: usize = 28;

/// The same for a whole name.
const MAX_NAME_LEN: usize = 100;

/// Receives a name and its value.
pub type LeafVisitor<'v> = &'v mut dyn FnMut(&[u8], Value<'_>);

/// Visits the scalars of a record's own fields, and each list before its elements.
pub fn of_record(batch: &Batch, row: usize, visit: LeafVisitor<'_>) {
    let mut name = Vec::new();
    for pair in batch.record_fields(&batch.rows[row]) {
        batch.text.plain(pair.key, &mut Vec::new()).clone_into(&mut name);
        of_value(&mut name, batch.cell_value(pair.value), visit);
    }
}

/// The names of the values that some rows have, each with whether it is a list.
pub(super) fn names_in(batch: &Batch, rows: &[usize]) -> BTreeMap<Vec<u8>, bool> {
    let mut names = BTreeMap::new();
    let mut add = |name: &[u8], value: Value<'_>| {
        if name.len() <= MAX_NAME_LEN && value != Value::Json(b"null") && !names.contains_key(name) {
            names.insert(name.to_vec(), matches!(value, Value::Json([b'[', ..])));
        }
    };

    rows.iter().for_each(|row| of_record(batch, *row, &mut add));
    for origin in BTreeSet::from_iter(rows.iter().map(|row| usize::from(batch.rows[*row].origin))) {
        for (label, _) in batch.origins.get(origin).into_iter().flat_map(|shared| &shared.origin.labels) {
            add(format!("{LABEL_PREFIX}{label}").as_bytes(), Value::Bool(true));
        }
    }
    for (field, _) in batch.columns().iter().filter(|(field, _)| field.known().is_none()) {
        add(field.name().as_bytes(), Value::Bool(true));
    }
    names
}

/// Visits the scalars of one value, whose name is in `name`.
fn of_value(name: &mut Vec<u8>, value: Value<'_>, visit: LeafVisitor<'_>) {
    if let Some(list) = elements(value) {
        visit(name, value);
        return list.for_each(|element| of_value(name, Value::Json(element), visit));
    }
    let Value::Json(object @ [b'{', ..]) = value else { return visit(name, value) };

    let len = name.len();
    json::members(object, |member| {
        name.push(b'.');
        name.extend_from_slice(&json::key_of(object, member));
        of_value(name, json::as_value(object, member), visit);
        name.truncate(len);
    });
}

/// A name from a log as a warning may show it. A key may be data, such as an address or a token, and then becomes `*`.
pub(crate) fn to_shown(name: &str) -> String {
    let is_word = |part: &str| {
        part.len() <= MAX_WORD_LEN
            && part.bytes().filter(u8::is_ascii_digit).count() <= 3
            && part
                .trim_start_matches('@')
                .chars()
                .all(|letter| letter.is_alphanumeric() || "_-/".contains(letter))
    };

    // An address has dots of its own, so the parts around it may belong to it.
    if name.trim_start_matches('@').contains('@')
        || name.split('.').any(|part| part.starts_with(char::is_numeric))
    {
        let root = name.split('.').next().filter(|root| is_word(root) && !root.starts_with(char::is_numeric));
        return root.map_or("*".to_owned(), |root| format!("{root}.*"));
    }
    Vec::from_iter(name.split('.').map(|part| if is_word(part) { part } else { "*" })).join(".")
}
