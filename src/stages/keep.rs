//! `keep`: removes all fields except the listed ones.
//!
//! * `timestamp`, `message` and `stream` are always kept.
//! * A dotted name that refers to a nested field keeps only that member, under the dotted name.

use crate::config::{Diags, Settings};
use crate::event::{Batch, Column, Field, FieldDemand, FieldType, Presence, RecordField, Schema};
use crate::expr::field_refs::{self, FieldNames};
use crate::stages::fields::labels;
use crate::stages::fields::line_watch::LineWatch;
use crate::stages::fields::record_fields::{self, RecordFieldRef};

use super::drop::clear;
use super::{Map, Stage, StageKind};

/// `keep`
pub const KIND: StageKind = StageKind {
    name: "keep",
    summary: "removes all fields except the listed ones",
    schema: || schemars::schema_for!(KeepSettings),
    build,
};

/// Keeps only the named fields, for example `keep: [level, deployment, tool.name]`. `timestamp`, `message` and `stream`
/// are always kept; `drop` removes the first and the last. `user.*` has the same meaning as in `drop`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct KeepSettings(FieldNames);

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let KeepSettings(names) = settings.read(diags)?;
    let parents = names.without_wildcards();
    let named = parents.as_slice().iter().map(|name| Field::named(name));
    // An alias such as `severity` also keeps the field that it is parsed into.
    let fields = named.flat_map(|field| std::iter::once(field).chain(field.alias_target())).collect();
    Some(Stage::Map(Box::new(Keep { names, fields, watch: LineWatch::new(KIND.name) })))
}

const ALWAYS: [Field; 6] =
    [Field::TIMESTAMP, Field::MESSAGE, Field::STREAM, Field::ENGINE_TIME, Field::RAW, Field::ID];

struct Keep {
    names: FieldNames,
    fields: Vec<Field>,
    watch: LineWatch,
}

impl Keep {
    fn keeps(&self, field: Field) -> bool {
        ALWAYS.contains(&field) || self.fields.contains(&field)
    }
}

impl Map for Keep {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        field_refs::check_changed_fields(&self.names.without_wildcards(), input, settings, diags);
        field_refs::check_computed_members(self.names.as_slice(), input, settings, diags);
        let mut output = Schema::default();
        output.unnested = input.unnested;
        output.redacted = input.redacted;
        (output.filtered, output.parsed) = (input.filtered, input.parsed);
        (output.conditional, output.lost_by_joining) = (input.conditional, input.lost_by_joining);
        (output.partly_parsed, output.edited_by) = (input.partly_parsed, input.parsed.then_some(KIND.name));
        if let Some(by) = input.removed_by(Field::TIMESTAMP.name()) {
            output.remove(Field::TIMESTAMP, by);
        }
        if self.keeps(Field::LABELS) {
            output.copy_labels(input);
        }
        input.required().iter().filter(|field| self.keeps(**field)).for_each(|field| output.require(*field));
        for field in input.iter().filter(|f| self.keeps(f.field)) {
            output.set(field.field, field.ty, field.presence, &field.from);
        }
        for &field in &self.fields {
            if output.get(field).is_none() {
                let ty = field.known().map_or(FieldType::Json, |known| known.ty);
                output.set(field, ty, Presence::Maybe, "keep");
            }
        }
        output
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        *demand = FieldDemand::only(self.fields.iter().copied());
    }

    fn apply(&self, batch: &mut Batch) {
        for field in self.fields.iter().filter(|field| field.is_label()) {
            // An individually kept label becomes a regular field.
            if !batch.columns().iter().any(|(name, _)| name == field) {
                let cells = labels::cells(batch, *field);
                if !cells.is_empty() {
                    batch.set_column(*field, Column::Sparse(cells));
                }
            }
        }
        let columns: Vec<Field> = batch.columns().iter().map(|(field, _)| *field).collect();
        for field in columns {
            if !self.keeps(field) {
                batch.remove_column(field);
            }
        }
        batch.forget_consumed(|member| self.names.as_slice().iter().all(|name| name != member));
        if !self.keeps(Field::LEVEL) {
            clear(batch, Field::LEVEL);
        }
        batch.change_origins(|origin| {
            if !self.keeps(Field::LABELS) {
                origin.labels.clear();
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
        for row in 0..batch.rows.len() {
            if batch.rows[row].fields_len > 0 && batch.rows[row].alive() {
                self.retain_record_fields(batch, row);
            }
        }
    }
}

impl Keep {
    fn retain_record_fields(&self, batch: &mut Batch, row: usize) {
        let names = self.names.as_slice();
        let mut inside = Vec::new();
        for name in names.iter().filter(|name| name.contains('.')) {
            match record_fields::find(batch, row, name) {
                Some(RecordFieldRef::Nested(_, value)) => {
                    inside.push((batch.text.push(name.as_bytes()), value))
                }
                // The record has the field under its exported name.
                Some(RecordFieldRef::Pair(pair)) if !record_fields::has_key(batch, pair, name) => {
                    inside.push((batch.pairs[pair].key, batch.pairs[pair].value));
                }
                _ => {}
            }
        }
        let is_listed = |batch: &Batch, pair| {
            names.iter().any(|name| match record_fields::wildcard_prefix(name) {
                Some(prefix) => record_fields::is_below(batch, pair, prefix),
                None => record_fields::has_key(batch, pair, name),
            })
        };
        if self.watch.applies(batch, row)
            && let Some(pair) = record_fields::range(batch, row).find(|pair| !is_listed(batch, *pair))
        {
            self.watch.observe(
                batch,
                row,
                &String::from_utf8_lossy(batch.text.stored(batch.pairs[pair].key)),
            );
        }
        record_fields::retain(batch, row, is_listed);
        for (key, value) in inside {
            record_fields::push(batch, row, RecordField { key, value });
        }
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::event::{Column, Constant};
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
