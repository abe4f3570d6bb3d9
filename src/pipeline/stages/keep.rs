//! `keep`: removes all fields except the listed ones.
//!
//! * `timestamp`, `message` and `stream` are always kept.
//! * The removed fields also leave the [text](TextEditor), unless the list names `message` or `raw`.
//! * A dotted name that refers to a nested field keeps only that member, under the dotted name. With a wildcard or through
//!   a list, the members stay in their objects.

use crate::base::config::{Diags, Settings};
use crate::base::event::key_path::KeyPath;
use crate::base::event::{
    Batch, Cell, Column, Field, FieldDemand, FieldType, Presence, RecordField, Schema, Value,
};
use crate::pipeline::expr::field_refs::{self, FieldNames};
use crate::pipeline::expr::json_edit::{any_covers, json_of, write_only};
use crate::pipeline::stages::fields::field_path::{BoundPath, FieldPath, store};
use crate::pipeline::stages::fields::labels;
use crate::pipeline::stages::fields::record_fields;
use crate::pipeline::stages::fields::text_edit::{NewMessage, TextEditor};
use crate::pipeline::stages::fields::unparsed_fields::{Selection, UnparsedFields};
use crate::pipeline::stages::watch::{StepList, Steps};

use super::drop::clear;
use super::{Concealment, Map, Stage, StageKind};

/// `keep`
pub const KIND: StageKind = StageKind {
    name: "keep",
    summary: "removes all fields except the listed ones",
    schema: || schemars::schema_for!(KeepSettings),
    build,
};

/// Keeps only the named fields, and always `timestamp`, `message` and `stream`. Use `drop` to remove the time or the stream.
/// A name is a [path](../concepts/fields.md), and a single member of an object becomes a key with a dot. The other fields
/// also leave `message` and `raw`, unless the list names one of these two.
///
/// Example: `keep: [level, deployment, tool.name]`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct KeepSettings(FieldNames);

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let KeepSettings(names) = settings.read(diags)?;
    let paths = Vec::from_iter(names.as_slice().iter().map(|name| FieldPath::with_wildcards(name)));
    let named = paths.iter().map(|path| Field::named(path.name.strip_suffix(".*").unwrap_or(path.name)));
    // An alias such as `severity` also keeps the field that it is parsed into.
    let fields = named.flat_map(|field| std::iter::once(field).chain(field.alias_target())).collect();
    let keeps_text = paths.iter().any(|path| matches!(path.field, Field::MESSAGE | Field::RAW));
    let unparsed = UnparsedFields::new(Selection::Keep, paths.iter().map(FieldPath::in_record));
    Some(Stage::Map(Box::new(Keep { names, paths, fields, keeps_text, unparsed, steps: Steps::default() })))
}

const ALWAYS: [Field; 6] =
    [Field::TIMESTAMP, Field::MESSAGE, Field::STREAM, Field::ENGINE_TIME, Field::RAW, Field::ID];

struct Keep {
    names: FieldNames,
    paths: Vec<FieldPath>,
    /// The fields that are kept whole.
    fields: Vec<Field>,
    keeps_text: bool,
    unparsed: UnparsedFields,
    steps: Steps,
}

impl Keep {
    fn keeps(&self, field: Field) -> bool {
        ALWAYS.contains(&field) || self.fields.contains(&field)
    }
}

impl Map for Keep {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        field_refs::check_changed_fields(&self.names, input, settings, diags);
        let mut output = Schema::default();
        output.unnested = input.unnested;
        output.redacted = input.redacted;
        output.keeps_text = input.keeps_text;
        output.has_set_text = input.has_set_text;
        (output.filtered, output.parsed) = (input.filtered, input.parsed);
        (output.conditional, output.lost_by_joining) = (input.conditional, input.lost_by_joining);
        (output.partly_parsed, output.edited_by) = (input.partly_parsed, input.parsed.then_some(KIND.name));
        if let Some(by) = input.removed_by(Field::TIMESTAMP.name()) {
            output.remove(Field::TIMESTAMP, by);
        }
        if self.keeps(Field::LABELS) {
            output.copy_labels(input);
        }
        for field in input.iter() {
            let is_covered = |path: &FieldPath| path.as_written().covers(field.field.name().as_bytes());
            if self.keeps(field.field) {
                output.set(field.field, field.ty, field.presence, &field.from);
            } else if field.field.known().is_none() && self.paths.iter().any(is_covered) {
                output.set(field.field, field.ty, Presence::Maybe, &field.from);
            }
        }
        for &field in &self.fields {
            if field.name().contains('*') {
                output.open = true;
            } else if output.get(field).is_none() {
                let ty = field.known().map_or(FieldType::Json, |known| known.ty);
                output.set(field, ty, Presence::Maybe, "keep");
            }
        }
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        list.paths().lock().hides_others = true;
        self.steps = list.selection(&self.paths, &self.names);
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        let has_any_root = self.paths.iter().any(|path| path.own_name().starts_with('*'));
        *demand =
            if has_any_root { FieldDemand::all() } else { FieldDemand::only(self.fields.iter().copied()) };
    }

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::EditsFields)
    }

    fn apply(&self, batch: &mut Batch) {
        self.steps.observe(batch);
        for field in self.fields.iter().filter(|field| field.is_label()) {
            // An individually kept label becomes a regular field.
            if !batch.columns().iter().any(|(name, _)| name == field) {
                let cells = labels::cells(batch, *field);
                if !cells.is_empty() {
                    batch.set_column(*field, Column::Sparse(cells));
                }
            }
        }

        let bound = Vec::from_iter(self.paths.iter().map(|path| path.bind(batch)));
        let is_partial = |field: &Field| bound.iter().any(|path| path.columns.contains(field));
        let columns = Vec::from_iter(
            batch.columns().iter().map(|(field, _)| *field).filter(|field| !self.keeps(*field)),
        );
        let partial = Vec::from_iter(columns.iter().copied().filter(is_partial));
        let mut kept = KeptParts::default();
        let mut editor = TextEditor::default();
        let edits_text = !self.keeps_text && !batch.keeps_text;
        let removes_logger = columns.contains(&Field::LOGGER);
        for row in 0..batch.rows.len() {
            let has_fields = batch.rows[row].fields_len > 0 || !partial.is_empty() || removes_logger;
            if !batch.rows[row].alive() || !has_fields {
                continue;
            }

            if edits_text {
                editor.begin(batch, row);
                if removes_logger {
                    editor.note_logger(batch, row, Cell::Missing);
                }
                // The text has the kept members in their objects.
                kept.find(batch, row, &bound, Members::Stay);
                kept.remove_others(batch, row, &partial);
                editor.finish(batch, row, NewMessage::Moved);
            }
            if !edits_text || kept.has_members {
                kept.find(batch, row, &bound, Members::Lift);
                kept.remove_others(batch, row, &partial);
            }
        }

        if edits_text {
            self.unparsed.edit(batch);
        }
        for field in columns {
            if !partial.contains(&field) {
                batch.remove_column(field);
            }
        }
        if !self.keeps(Field::LEVEL) {
            clear(batch, Field::LEVEL);
        }
        batch.change_origins(|origin| {
            if !self.keeps(Field::LABELS) {
                let wildcards =
                    self.paths.iter().filter(|path| path.has_wildcards()).filter_map(labels::path_of);
                origin
                    .labels
                    .retain(|(label, _)| wildcards.clone().any(|path| path.covers(label.as_bytes())));
            }
            for (field, value) in [
                (Field::DEPLOYMENT, &mut origin.deployment),
                (Field::TEMPLATE, &mut origin.template),
                (Field::CONTAINER, &mut origin.container),
            ] {
                if !self.keeps(field) {
                    *value = None;
                }
            }
        });
    }
}

/// What the names keep of one event. The buffers serve all rows of a batch.
#[derive(Default)]
struct KeptParts {
    /// The indexes of the pairs that are a name's only value.
    pairs: Vec<usize>,
    /// The other paths whose values stay in their places.
    paths: Vec<KeyPath<'static>>,
    /// The members of objects that become dotted keys.
    lifted: Vec<RecordField>,
    /// Whether there are such members, also if they stay.
    has_members: bool,
    inner: Vec<KeyPath<'static>>,
    buffer: Vec<u8>,
}

/// What happens to a single member of an object that a name keeps.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Members {
    Stay,
    /// It becomes a dotted key.
    Lift,
}

/// How much of a value is kept.
enum Kept {
    Nothing,
    /// The part is in [`KeptParts::buffer`].
    Part,
    Whole,
}

impl KeptParts {
    fn find(&mut self, batch: &mut Batch, row: usize, names: &[BoundPath], members: Members) {
        self.has_members = false;
        self.pairs.clear();
        self.paths.clear();
        for name in names {
            let Some(found) = name.resolve_covered(batch, row) else { continue };
            if let Some(pair) = found.only_pair {
                self.pairs.push(pair);
                continue;
            }

            let is_key = |pair: &RecordField| batch.text.view().equals(pair.key, found.path.text);
            let is_parent = |other: &BoundPath| {
                other.path.name != name.path.name && other.path.in_record().covers(found.path.text)
            };
            let is_member = found.has_exact
                && !found.has_listed
                && found.path.text.contains(&b'.')
                && !batch.record_fields(&batch.rows[row]).iter().any(is_key)
                && !names.iter().any(is_parent);
            let is_lifted = is_member && !name.path.has_wildcards();
            self.has_members |= is_lifted;
            if !is_lifted || members == Members::Stay {
                self.paths.push(found.path);
                continue;
            }

            let is_computed = !record_fields::is_parsed(batch, row, found.path);
            let value = name.exact_value(batch, row, found.path);
            let value = match batch.cell_of(value) {
                Some(cell) => cell,
                None => {
                    self.buffer.clear();
                    let cell = value.to_cell(&mut self.buffer);
                    store(batch, cell, &self.buffer)
                }
            };
            let key = batch.text.push(name.path.name.as_bytes()).computed(is_computed);
            self.lifted.push(RecordField { key, value });
        }
    }

    /// Removes the rest of the record, and of these columns.
    fn remove_others(&mut self, batch: &mut Batch, row: usize, columns: &[Field]) {
        record_fields::retain(batch, row, |batch, pair| {
            if self.pairs.contains(&pair) {
                return true;
            }

            let RecordField { key, value } = batch.pairs[pair];
            if !self.paths.iter().any(|path| path.may_match(batch.text.stored(key))) {
                return false;
            }
            match self.judge(batch.text.plain(key, &mut Vec::new()), batch.cell_value(value)) {
                Kept::Nothing => return false,
                Kept::Part => batch.pairs[pair].value = Cell::Json(batch.text.push(&self.buffer)),
                Kept::Whole => {}
            }
            true
        });
        for pair in self.lifted.drain(..) {
            record_fields::push(batch, row, pair);
        }

        for field in columns {
            let cell = match self.judge(field.name().as_bytes(), batch.assigned_value(row, *field)) {
                Kept::Nothing => Cell::Missing,
                Kept::Part => Cell::Json(batch.text.push(&self.buffer)),
                Kept::Whole => continue,
            };
            batch.spread_column(*field);
            batch.set(row, *field, cell);
        }
    }

    fn judge(&mut self, key: &[u8], value: Value<'_>) -> Kept {
        if any_covers(&self.paths, key, json_of(value), &mut self.inner) {
            return Kept::Whole;
        }

        self.buffer.clear();
        let has_part = !self.inner.is_empty() && write_only(json_of(value), &self.inner, &mut self.buffer);
        if has_part { Kept::Part } else { Kept::Nothing }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::base::event::{Column, Constant};
    use serde_json::json;

    #[test]
    fn only_listed_fields_are_kept() {
        let line = r#"{"level":"INFO","message":"m","a":1,"user":{"id":7,"name":"x"},"b":"t"}"#;
        let cases = [
            (json!(["b", "a"]), "a=1 b=t"),
            (json!("user.id"), "user.id=7"),
            (json!(["user.none", "user.name"]), "user.name=x"),
            (json!(["user"]), "user={\"id\":7,\"name\":\"x\"}"),
            (json!(["user.*", "b.*"]), "user={\"id\":7,\"name\":\"x\"}"),
            (json!([]), ""),
        ];
        for (settings, expected) in cases {
            let mut batch = json_batch(&[line, line]);
            apply(&stage("keep", settings.clone()).unwrap(), &mut batch);
            assert_eq!(show_own(&batch, 0), expected, "{settings}");
            assert_eq!(show_own(&batch, 1), expected, "{settings}");
            assert_eq!(show(&batch, 0, "message"), "m");
            assert_eq!(show(&batch, 0, "level"), "-");
        }
    }

    #[test]
    fn columns_and_origins_are_removed_unless_listed() {
        let mut batch = batch(&["x"]);
        batch.set_column(Field::HOST, Column::All(Constant::Text("h".into())));
        batch.set_column(Field::LOGGER, Column::All(Constant::Text("l".into())));
        apply(&stage("keep", json!(["host", "template"])).unwrap(), &mut batch);
        let shown: Vec<String> =
            ["host", "logger", "template", "deployment"].iter().map(|n| show(&batch, 0, n)).collect();
        assert_eq!(shown, ["h", "-", "demo", "-"]);
    }

    #[test]
    fn output_schema_is_closed() {
        let (_, schema) =
            stage_in("keep", json!(["user.id", "level"]), std::path::Path::new("."), &open_schema()).unwrap();
        let names: Vec<&str> = schema.iter().map(|f| f.field.name()).collect();
        assert!(!schema.open);
        assert_eq!(names, ["timestamp", "level", "message", "stream", "engine_time", "raw", "id", "user.id"]);
    }
}
