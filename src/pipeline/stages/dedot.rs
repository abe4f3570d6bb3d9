//! `dedot`: replaces the dots in field names.
//!
//! * It covers the record's own fields, those that stages set, container labels, and the keys of objects at any depth.
//! * A new name that is taken gets underscores appended, so no value is lost.

use std::collections::{HashMap, HashSet};

use super::fields::record_fields;
use super::{Map, Stage, StageKind};
use crate::base::config::{Diags, Settings};
use crate::base::event::escape::{escape_into, unescape_into};
use crate::base::event::json;
use crate::base::event::{Batch, Cell, Column, Constant, Field, Schema, Value};
use crate::pipeline::expr::value::elements;

/// `dedot`
pub const KIND: StageKind = StageKind {
    name: "dedot",
    summary: "replaces the dots in field names",
    schema: || schemars::schema_for!(DedotSettings),
    build,
};

/// Replaces the dots in the names of fields, of labels and of the members of objects. An index
/// then accepts both `app` and `app.kubernetes.io/name`. The names of [built-in fields](fields.md) do not change, and
/// a name that is taken gets `_` appended.
///
/// Example: `dedot: {}`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DedotSettings {
    /// The text that replaces each dot, up to 8 characters.
    #[serde(default = "underscore")]
    with: String,
}

fn underscore() -> String {
    "_".to_owned()
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let DedotSettings { with } = settings.read(diags)?;
    if with.contains('.') || with.chars().count() > 8 {
        let help = Some("write `with: _`".to_owned());
        diags.error(settings.range_at(&["with"]), "expected up to 8 characters without a dot", "here", help);
        return None;
    }
    Some(Stage::Map(Box::new(Dedot { with })))
}

struct Dedot {
    with: String,
}

/// Replaces the dots in the names of one object. Equal names stay equal, and different ones different.
fn rename(names: &mut [String], with: &str) {
    let mut taken: HashSet<String> = names.iter().filter(|name| !name.contains('.')).cloned().collect();
    let mut renamed = HashMap::new();
    for (at, name) in names.iter_mut().enumerate().filter(|(_, name)| name.contains('.')) {
        let unique = || {
            let mut new = name.replace('.', with);
            if taken.contains(&new) {
                new.push('_');
            }
            // The number keeps the attempts few if many names collide.
            while !taken.insert(new.clone()) {
                new += &at.to_string();
            }
            new
        };
        *name = renamed.entry(name.clone()).or_insert_with(unique).clone();
    }
}

/// Labels with `with` for the dots in their names.
pub(super) fn rename_labels(labels: &[(String, String)], with: &str) -> Vec<(String, String)> {
    let (mut names, values): (Vec<String>, Vec<String>) = labels.iter().cloned().unzip();
    rename(&mut names, with);
    names.into_iter().zip(values).collect()
}

impl Dedot {
    /// The column for the values of `field`; `None` if its name does not change.
    fn renamed_field(&self, field: Field, is_taken: impl Fn(Field) -> bool) -> Option<Field> {
        let name = field.name();
        if field.known().is_some() || !name.contains('.') || name.starts_with("@metadata.") {
            return None;
        }
        let mut name = name.replace('.', &self.with);
        while Field::named(&name).known().is_some() || is_taken(Field::named(&name)) {
            name.push('_');
        }
        Some(Field::named(&name))
    }

    /// A JSON value with new keys; `None` if it has no key with a dot.
    fn rewritten(&self, value: &[u8]) -> Option<Vec<u8>> {
        if !matches!(value, [b'{' | b'[', ..]) || memchr::memchr2(b'.', b'\\', value).is_none() {
            return None;
        }
        let (mut names, mut values) = (Vec::new(), Vec::new());
        match elements(Value::Json(value)) {
            Some(items) => values.extend(items),
            None => {
                json::members(value, |member| {
                    let mut name = Vec::new();
                    unescape_into(&value[member.key.0..member.key.1], &mut name);
                    names.push(String::from_utf8_lossy(&name).into_owned());
                    values.push(&value[member.value.0..member.value.1]);
                })?;
            }
        }
        let nested: Vec<_> = values.iter().map(|value| self.rewritten(value)).collect();
        if nested.iter().all(Option::is_none) && !names.iter().any(|name| name.contains('.')) {
            return None;
        }
        rename(&mut names, &self.with);
        let mut out = Vec::with_capacity(value.len());
        for (at, (old, new)) in values.iter().zip(&nested).enumerate() {
            out.push(if at == 0 { value[0] } else { b',' });
            if let Some(name) = names.get(at) {
                out.push(b'"');
                escape_into(name.as_bytes(), &mut out);
                out.extend_from_slice(b"\":");
            }
            out.extend_from_slice(new.as_deref().unwrap_or(old));
        }
        out.push(if names.is_empty() { b']' } else { b'}' });
        Some(out)
    }

    fn rewritten_cell(&self, batch: &mut Batch, cell: Cell) -> Cell {
        let Cell::Json(span) = cell else { return cell };
        self.rewritten(batch.text.stored(span)).map_or(cell, |new| Cell::Json(batch.text.push(&new)))
    }

    fn apply_to_columns(&self, batch: &mut Batch) {
        for (field, mut column) in batch.columns().to_vec() {
            match &mut column {
                Column::All(Constant::Json(json)) => {
                    if let Some(new) = self.rewritten(json.as_bytes()) {
                        *json = String::from_utf8_lossy(&new).into();
                    }
                }
                Column::All(_) => {}
                Column::Sparse(cells) => {
                    cells.iter_mut().for_each(|(_, cell)| *cell = self.rewritten_cell(batch, *cell))
                }
            }
            let new = self.renamed_field(field, |new| batch.column(new).is_some());
            if new.is_some() {
                batch.remove_column(field);
            }
            batch.set_column(new.unwrap_or(field), column);
        }
    }

    fn apply_to_record(&self, batch: &mut Batch, row: usize) {
        let (pairs, mut scratch) = (record_fields::range(batch, row), Vec::new());
        for pair in pairs.clone() {
            batch.pairs[pair].value = self.rewritten_cell(batch, batch.pairs[pair].value);
        }
        if !pairs.clone().any(|pair| batch.text.plain(batch.pairs[pair].key, &mut scratch).contains(&b'.')) {
            return;
        }
        let name = |pair: usize| {
            String::from_utf8_lossy(batch.text.plain(batch.pairs[pair].key, &mut scratch)).into_owned()
        };
        let mut names: Vec<String> = pairs.clone().map(name).collect();
        rename(&mut names, &self.with);
        for (pair, name) in pairs.zip(names) {
            if !record_fields::has_key(batch, pair, &name) {
                let is_computed = batch.pairs[pair].key.is_computed();
                batch.pairs[pair].key = batch.text.push(name.as_bytes()).computed(is_computed);
            }
        }
    }
}

impl Map for Dedot {
    fn check(&self, input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        let mut output = input.clone();
        for old in input.iter() {
            if let Some(new) =
                self.renamed_field(old.field, |new| output.iter().any(|other| other.field == new))
            {
                output.remove(old.field, KIND.name);
                output.set(new, old.ty, old.presence, &old.from);
            }
        }
        output.lost_by_joining = Some(KIND.name);
        output.edited_by = output.edited_by.or(input.open.then_some(KIND.name));
        output
    }

    fn apply(&self, batch: &mut Batch) {
        self.apply_to_columns(batch);
        batch.change_origins(|origin| origin.labels = rename_labels(&origin.labels, &self.with));
        for row in 0..batch.rows.len() {
            if batch.rows[row].alive() {
                self.apply_to_record(batch, row);
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;
    use crate::pipeline::stages::testing::{apply, json_batch, show, stage};

    #[test]
    fn keys_lose_their_dots_and_values_keep_them() {
        let mut batch = json_batch(&[r#"{"a.b":1.5,"a_b":2,"k":{"x.y":[{"p\u002eq":"v.w"},[]],"e":{}}}"#]);
        batch.set_column(Field::named("log.file.path"), Column::All(Constant::Text("a.log".into())));
        apply(&stage("dedot", json!({})).unwrap(), &mut batch);
        let shown = ["a_b_", "a_b", "k", "log_file_path", "log.file.path"].map(|name| show(&batch, 0, name));
        assert_eq!(shown, ["1.5", "2", r#"{"x_y":[{"p_q":"v.w"},[]],"e":{}}"#, "a.log", "-"]);
        assert!(stage("dedot", json!({ "with": "." })).is_err());
    }

    /// Collects the keys, and counts the values without members.
    fn parts(value: &Value, keys: &mut String) -> usize {
        match value {
            Value::Object(members) => members
                .iter()
                .map(|(key, value)| {
                    keys.push_str(key);
                    parts(value, keys)
                })
                .sum(),
            Value::Array(items) => items.iter().map(|item| parts(item, keys)).sum(),
            _ => 1,
        }
    }

    proptest! {
        #[test]
        fn no_value_is_lost(value in Just(json!(0.5)).prop_recursive(3, 24, 6, |inner| prop_oneof![
            prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            prop::collection::btree_map("[._1\"]{1,3}", inner, 0..8).prop_map(|members| json!(members)),
        ])) {
            let new = Dedot { with: underscore() }.rewritten(value.to_string().as_bytes());
            let new = new.map_or(value.clone(), |new| serde_json::from_slice(&new).unwrap());
            let mut keys = String::new();
            prop_assert_eq!(parts(&new, &mut keys), parts(&value, &mut String::new()));
            prop_assert!(!keys.contains('.'), "{}", new);
        }
    }
}
