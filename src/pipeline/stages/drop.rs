//! `drop`: removes fields.
//!
//! * Removes both fields set by stages and the record's own fields. The latter also leave the [text](TextEditor).
//! * A row keeps the values that its id is derived from, so this stage never changes an id.

mod empty_values;

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, Field, FieldDemand, NO_TIME, RowFlags, Schema, Span};
use crate::pipeline::expr::field_refs::{self, FieldNames};
use crate::pipeline::stages::fields::field_path::{BoundPath, FieldPath};
use crate::pipeline::stages::fields::labels;
use crate::pipeline::stages::fields::text_edit::{NewMessage, TextEditor, field_of_key};
use crate::pipeline::stages::fields::unparsed_fields::{Selection, UnparsedFields};
use crate::pipeline::stages::watch::{StepList, Steps};

use super::{Concealment, Map, Stage, StageKind};
use empty_values::DropEmpty;

/// `drop`
pub const KIND: StageKind = StageKind {
    name: "drop",
    summary: "removes fields",
    schema: || schemars::schema_for!(DropSettings),
    build,
};

/// Removes fields. A name is a [path](../concepts/fields.md): it covers
/// everything below it, and `*` stands for any one part.
/// A parsed field also leaves `message` and `raw`. Dropping the message, or the key that `parse` has read it from, empties it.
/// To remove a key that `parse` has read as the time or level, name `timestamp` or `level`; some sinks always write a time.
///
/// Example: `drop: [request_id, user.email]`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum DropSettings {
    /// Remove the fields of these names.
    Names(FieldNames),
    /// Remove fields by their value.
    Values(DroppedValues),
}

/// The values to remove, for example `drop: { empty: true }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DroppedValues {
    /// Remove `null`, `""`, `[]` and `{}` at any depth, and the lists and objects that have nothing else. `0` and `false` stay.
    empty: bool,
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let names = match settings.read(diags)? {
        DropSettings::Names(names) => names,
        DropSettings::Values(DroppedValues { empty: true }) => return Some(Stage::Map(Box::new(DropEmpty))),
        DropSettings::Values(DroppedValues { empty: false }) => FieldNames::Many(Vec::new()),
    };
    for (at, name) in names.as_slice().iter().enumerate() {
        if let Some(reason) = protection_reason(field_refs::without_backticks(name)) {
            let range = names.range(settings, &[], at);
            diags.error(range, format!("`{name}` cannot be dropped: {reason}"), "protected field", None);
        }
    }
    let paths = Vec::from_iter(names.as_slice().iter().map(|name| FieldPath::with_wildcards(name)));
    let unparsed = UnparsedFields::new(Selection::Drop, paths.iter().map(FieldPath::in_record));
    Some(Stage::Map(Box::new(Drop { names, paths, unparsed, steps: Steps::default() })))
}

/// Returns the reason why a field cannot be removed or renamed, if any.
pub(super) fn protection_reason(name: &str) -> Option<&'static str> {
    match name {
        "engine_time" | "id" => Some("event ids depend on it"),
        "raw" => Some("dead letters and raw output need it"),
        _ => None,
    }
}

struct Drop {
    names: FieldNames,
    paths: Vec<FieldPath>,
    unparsed: UnparsedFields,
    steps: Steps,
}

impl Map for Drop {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        field_refs::check_changed_fields(&self.names, input, settings, diags);
        let mut output = input.clone();
        for path in self.paths.iter().filter(|path| path.field != Field::MESSAGE) {
            output.remove(path.field, KIND.name);
            if path.field == Field::STREAM {
                output.lost_by_joining = Some(KIND.name);
            }
        }
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.steps = list.selection(&self.paths, &self.names);
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        self.paths.iter().for_each(|path| demand.remove(path.field));
    }

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::EditsFields)
    }

    fn apply(&self, batch: &mut Batch) {
        self.steps.observe(batch);
        for path in self.paths.iter().filter(|path| path.has_wildcards()) {
            labels::remove(batch, path);
        }

        let bound = Vec::from_iter(self.paths.iter().map(|path| path.bind(batch)));
        let mut editor = TextEditor::default();
        for row in 0..batch.rows.len() {
            if batch.rows[row].alive() {
                editor.begin(batch, row);
                bound.iter().for_each(|path| remove_covered(batch, row, path, &mut editor));
                editor.finish(batch, row, NewMessage::Moved);
            }
        }

        self.unparsed.edit(batch);
        self.paths.iter().for_each(|path| clear(batch, path.field));
    }
}

/// Removes what a path covers, except the assigned value of its own field.
fn remove_covered(batch: &mut Batch, row: usize, bound: &BoundPath, editor: &mut TextEditor) {
    let path = &bound.path;
    path.remove_joined(batch, row);

    let found = bound.resolve(batch, row);
    // `parse` may have made a key such as `msg` or `target` a built-in field.
    let alias_of = path.field.alias_target();
    let read_as = match path.field {
        Field::MESSAGE | Field::LOGGER => Some(path.field),
        _ if found.covers_any() && alias_of.is_none() || found.has_exact => None,
        _ => field_of_key(batch, row, path.own_name(), alias_of),
    };
    if read_as == Some(Field::MESSAGE) {
        batch.rows[row].message = Span::EMPTY;
    } else if read_as == Some(Field::LOGGER) {
        editor.note_logger(batch, row, Cell::Missing);
        if path.field != Field::LOGGER {
            batch.set(row, Field::LOGGER, Cell::Missing);
        }
    }

    if found.covers_any() {
        bound.remove_except_namesake(batch, row, &found);
    }
}

/// Clears the value that a stage or the source set. A record field of the same name is unaffected.
pub(super) fn clear(batch: &mut Batch, field: Field) {
    match field {
        Field::MESSAGE => {}
        Field::LEVEL => batch.rows.iter_mut().for_each(|row| row.level = None),
        Field::TIMESTAMP => batch.rows.iter_mut().for_each(|row| {
            row.timestamp = NO_TIME;
            row.flags.set(RowFlags::TIMESTAMP_REMOVED);
        }),
        Field::STREAM => batch.rows.iter_mut().for_each(|row| row.flags.set(RowFlags::STREAM_REMOVED)),
        Field::DEPLOYMENT => batch.change_origins(|origin| origin.deployment = None),
        Field::TEMPLATE => batch.change_origins(|origin| origin.template = None),
        Field::CONTAINER => batch.change_origins(|origin| origin.container = None),
        Field::LABELS => {
            batch.remove_column(field);
            batch.change_origins(|origin| origin.labels.clear());
        }
        _ => {
            batch.remove_column(field);
            labels::remove(batch, &FieldPath::literal(field));
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::base::event::{Column, Constant};
    use serde_json::json;

    #[test]
    fn fields_are_removed_at_any_depth() {
        let line = r#"{"level":"INFO","message":"m","a":1,"user":{"id":7,"name":"x"},"a":2,"user.id":8}"#;
        let cases = [
            (json!("a"), "user={\"id\":7,\"name\":\"x\"} user.id=8"),
            (json!(["a", "user.id"]), "user={\"name\":\"x\"}"),
            (json!(["user"]), "a=1 a=2"),
            (json!(["`user`"]), "a=1 a=2 user.id=8"),
            (json!(["user.*"]), "a=1 a=2"),
            (json!(["a.*", "us.*"]), "a=1 user={\"id\":7,\"name\":\"x\"} a=2 user.id=8"),
            (json!([]), "a=1 user={\"id\":7,\"name\":\"x\"} a=2 user.id=8"),
        ];
        for (settings, expected) in cases {
            let mut batch = json_batch(&[line, line]);
            apply(&stage("drop", settings.clone()).unwrap(), &mut batch);
            assert_eq!(show_own(&batch, 0), expected, "{settings}");
            assert_eq!(show_own(&batch, 1), expected, "{settings}");
            assert_eq!(show(&batch, 0, "level"), "INFO");
        }
    }

    /// What is left of a value, by serde's reading of it.
    fn without_empty(value: &serde_json::Value) -> Option<serde_json::Value> {
        use serde_json::Value::{Array, Object};
        let left = match value {
            Array(list) => Array(list.iter().filter_map(without_empty).collect()),
            Object(members) => Object(
                members
                    .iter()
                    .filter_map(|(key, value)| Some((key.clone(), without_empty(value)?)))
                    .collect(),
            ),
            other => other.clone(),
        };
        (![json!(null), json!(""), json!([]), json!({})].contains(&left)).then_some(left)
    }

    #[test]
    fn empty_values_leave_the_fields_and_the_text() {
        let leaves =
            [json!(null), json!(""), json!([]), json!({}), json!(0), json!(false), json!(" "), json!("null")];
        for a in &leaves {
            for b in &leaves {
                let record = json!({ "a": a, "b": b, "c": { "d": a, "e": [b, { "f": a }] }, "message": "m" });
                let mut batch = json_batch(&[&record.to_string()]);
                apply(&stage("drop", json!({ "empty": true })).unwrap(), &mut batch);

                let expected = without_empty(&record).unwrap();
                let raw: serde_json::Value = serde_json::from_str(&show(&batch, 0, "raw")).unwrap();
                assert_eq!(raw, expected, "{record}");
                assert_eq!(
                    usize::from(batch.rows[0].fields_len),
                    expected.as_object().unwrap().len() - 1,
                    "{record}"
                );
                assert_eq!(
                    show(&batch, 0, "c"),
                    expected.get("c").map_or("-".to_owned(), ToString::to_string)
                );
            }
        }
    }

    #[test]
    fn fields_set_by_stages_and_sources_are_removed() {
        let mut batch = json_batch(&[r#"{"level":"INFO","message":"m","host":"own"}"#]);
        batch.set_column(Field::HOST, Column::All(Constant::Text("made".into())));
        apply(&stage("drop", json!(["level", "host", "template"])).unwrap(), &mut batch);
        for name in ["level", "host", "template"] {
            assert_eq!(show(&batch, 0, name), "-", "{name}");
        }
        assert_eq!(show(&batch, 0, "deployment"), "mcp-demo-0127-164730-abcdef12");
        assert_eq!(
            batch.origins[0].json,
            br#","deployment":"mcp-demo-0127-164730-abcdef12","container":"c0ffee""#
        );
    }

    #[test]
    fn dropping_a_logger_alias_drops_the_logger_if_the_record_uses_it() {
        let mut batch = json_batch(&[r#"{"target":"a"}"#, r#"{"x":1}"#, r#"{"target":"own"}"#]);
        for row in 0..3 {
            batch.rows[row].flags.set(crate::base::event::RowFlags::PARSED);
            let logger = batch.text.push(b"app");
            batch.set(row, Field::LOGGER, Cell::Text(logger));
        }
        // The first row is as `parse` leaves it; the third has both a logger and a `target`.
        batch.rows[0].fields_len = 0;
        apply(&stage("drop", json!("target")).unwrap(), &mut batch);
        assert_eq!([0, 1, 2].map(|row| show(&batch, row, "logger")), ["-", "app", "app"]);
        assert_eq!(show_own(&batch, 2), "");
    }

    #[test]
    fn id_inputs_cannot_be_dropped() {
        for name in ["raw", "id", "engine_time"] {
            let Err(findings) = stage("drop", json!([name])) else { panic!("{name} was dropped") };
            assert!(findings[0].starts_with(&format!("`{name}` cannot be dropped")), "{findings:?}");
        }
    }

    #[test]
    fn dropped_field_is_removed_from_the_schema() {
        let (_, schema) =
            stage_in("drop", json!("level"), std::path::Path::new("."), &open_schema()).unwrap();
        assert!(schema.get(Field::LEVEL).is_none() && schema.get(Field::MESSAGE).is_some());
    }
}
