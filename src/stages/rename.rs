//! `rename`: renames fields.
//!
//! * All renames of a stage apply at once, so two fields can swap names.
//! * A value that does not fit the new field's type keeps its old name and is counted as a type miss.

use std::collections::BTreeMap;

use crate::config::{Diags, Settings};
use crate::event::batch::is_core;
use crate::event::field::RECORD_PREFIX;
use crate::event::{
    Batch, Cell, Column, Field, FieldType, NO_TIME, Presence, RecordField, Schema, Span, Value,
};
use crate::expr::field_refs;
use crate::stages::fields::field_writer::{as_level, as_time, read_only_reason};
use crate::stages::fields::labels;
use crate::stages::fields::miss_watch::MissWatch;
use crate::stages::fields::record_fields::{self, RecordFieldRef};

use super::drop::{clear, protection_reason};
use super::{Map, Stage, StageKind};

/// `rename`
pub const KIND: StageKind = StageKind {
    name: "rename",
    summary: "renames fields",
    schema: || schemars::schema_for!(RenameSettings),
    build,
};

/// Maps old names to new names, for example `rename: { msg: message, request_id: trace.id }`. A dotted old name also
/// matches a nested field. The new name is a top-level field, and replaces an existing one.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct RenameSettings(BTreeMap<String, String>);

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let RenameSettings(names) = settings.read(diags)?;
    let mut renames: Vec<Rename> = Vec::new();
    for (old, new) in names {
        if let Some(reason) = protection_reason(&old) {
            let range = settings.key_at(&[&old]);
            diags.error(range, format!("`{old}` cannot be renamed: {reason}"), "protected field", None);
            continue;
        }
        let range = settings.range_at(&[&old]);
        if let Some(reason) = invalid_target_reason(&new) {
            diags.error(range, format!("cannot rename a field to `{new}`: {reason}"), "invalid target", None);
            continue;
        }
        if renames.iter().any(|other| other.new == new) {
            diags.error(range, format!("two fields are renamed to `{new}`"), "duplicate", None);
            continue;
        }
        let from = Field::named(&old);
        // The prefix declares a field that only some records have.
        let watch = (!old.starts_with(RECORD_PREFIX)).then(|| {
            MissWatch::new(from, format!("`rename` has not set `{new}`: no event so far has a field `{old}`"))
        });
        renames.push(Rename { from, to: Field::named(&new), old, new, watch });
    }
    Some(Stage::Map(Box::new(Renames(renames))))
}

fn invalid_target_reason(name: &str) -> Option<&'static str> {
    match name {
        "tool.duration" => Some("the unit is not known; see the rules of `extract`"),
        _ => read_only_reason(name),
    }
}

struct Rename {
    old: String,
    new: String,
    from: Field,
    to: Field,
    watch: Option<MissWatch>,
}

struct Renames(Vec<Rename>);

/// Whether a value of type `from` may convert to type `to`. JSON may be of any type.
fn fits(from: FieldType, to: FieldType) -> bool {
    from == to
        || from == FieldType::Json
        || (from == FieldType::Text && matches!(to, FieldType::Level | FieldType::Time))
}

impl Map for Renames {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let mut output = input.clone();
        let names: Vec<String> = self.0.iter().map(|rename| rename.old.clone()).collect();
        field_refs::check_computed_members(&names, input, settings, diags);
        let mut types = Vec::new();
        for rename in &self.0 {
            field_refs::check_changed_field(&rename.old, settings.key_at(&[&rename.old]), input, diags);
            let unknown = (FieldType::Json, Presence::Maybe);
            let (ty, presence) = input.get(rename.from).map_or(unknown, |f| (f.ty, f.presence));
            let ty = match rename.to.known() {
                Some(known) if fits(ty, known.ty) => known.ty,
                Some(known) => {
                    let message = format!("`{}` is {ty}, `{}` is {}", rename.old, rename.new, known.ty);
                    diags.error(settings.range_at(&[&rename.old]), message, "type mismatch", None);
                    known.ty
                }
                None => ty,
            };
            types.push((rename, ty, presence));
            output.remove(rename.from, KIND.name);
            if rename.from == Field::STREAM {
                output.lost_by_joining = Some(KIND.name);
            }
        }
        for (rename, ty, presence) in types {
            output.set(rename.to, ty, presence, "rename");
        }
        output
    }

    fn apply(&self, batch: &mut Batch) {
        self.0.iter().flat_map(|rename| &rename.watch).for_each(|watch| watch.observe(batch));
        let assigned: Vec<Vec<(u32, Cell)>> = self.0.iter().map(|r| take_assigned(batch, r.from)).collect();
        let into_pairs: Vec<Option<Span>> = self.0.iter().map(|r| prepare_target(batch, r)).collect();
        let mut locations: Vec<Option<RecordFieldRef>> = Vec::new();
        let mut values: Vec<(usize, Cell)> = Vec::new();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            locations.clear();
            values.clear();
            for (at, rename) in self.0.iter().enumerate() {
                match assigned[at].binary_search_by_key(&(row as u32), |(row, _)| *row) {
                    Ok(found) => {
                        values.push((at, assigned[at][found].1));
                        locations.push(None);
                    }
                    Err(_) => {
                        let location = record_fields::find(batch, row, &rename.old);
                        if location.is_none() {
                            values.extend(aliased_value(batch, row, rename).map(|cell| (at, cell)));
                        }
                        locations.push(location);
                    }
                }
            }
            if values.is_empty() && locations.iter().all(Option::is_none) {
                continue;
            }
            self.rename_record_fields(batch, row, &locations, &into_pairs, &mut values);
            for &(at, value) in &values {
                self.put(batch, row, &self.0[at], value);
            }
        }
        batch.forget_consumed(|member| self.0.iter().any(|rename| rename.old == member));
    }
}

impl Renames {
    /// Renames a row's record fields in place if they remain record fields, and moves the other renamed ones to
    /// `values`.
    fn rename_record_fields(
        &self,
        batch: &mut Batch,
        row: usize,
        locations: &[Option<RecordFieldRef>],
        into_pairs: &[Option<Span>],
        values: &mut Vec<(usize, Cell)>,
    ) {
        let pairs = record_fields::range(batch, row);
        let mut end = pairs.start;
        for pair in pairs {
            let mut field = batch.pairs[pair];
            if let Some(at) =
                locations.iter().position(|location| *location == Some(RecordFieldRef::Pair(pair)))
            {
                match into_pairs[at] {
                    Some(key) => field.key = key,
                    None => {
                        values.push((at, field.value));
                        continue;
                    }
                }
            } else if self.0.iter().enumerate().any(|(at, rename)| {
                let moves = locations[at].is_some() || values.iter().any(|(with, _)| *with == at);
                moves
                    && (record_fields::has_key(batch, pair, &rename.old)
                        || record_fields::has_key(batch, pair, &rename.new))
            }) {
                continue;
            }
            batch.pairs[end] = field;
            end += 1;
        }
        batch.rows[row].fields_len = (end - batch.rows[row].fields_start as usize) as u16;
        for (at, location) in locations.iter().enumerate() {
            if let Some(RecordFieldRef::Nested(_, value)) = location {
                record_fields::remove(batch, row, &self.0[at].old);
                values.push((at, *value));
            }
        }
    }

    /// Stores a value under its new name, or under the old one if its type does not fit.
    fn put(&self, batch: &mut Batch, row: usize, rename: &Rename, value: Cell) {
        let fits = match (rename.to, value) {
            (Field::MESSAGE, Cell::Text(span)) => {
                batch.rows[row].message = span;
                true
            }
            (Field::LEVEL, _) => match as_level(batch.cell_value(value)) {
                Some(level) => {
                    batch.rows[row].level = Some(level);
                    true
                }
                None => false,
            },
            (Field::TIMESTAMP, _) => match as_time(batch.cell_value(value)) {
                Some(time) => {
                    batch.rows[row].timestamp = time;
                    true
                }
                None => false,
            },
            (Field::MESSAGE, _) => false,
            (to, _) => match (to.known().map(|known| known.ty), value) {
                (Some(FieldType::Text), Cell::Text(_)) | (Some(FieldType::Bool), Cell::Bool(_)) => {
                    batch.set(row, to, value);
                    true
                }
                (Some(_), _) => false,
                // A column takes precedence over the container's label.
                (None, _) if to.is_label() || batch.columns().iter().any(|(field, _)| *field == to) => {
                    batch.set(row, to, value);
                    true
                }
                (None, _) => {
                    let key = batch.text.push(rename.new.as_bytes());
                    record_fields::push(batch, row, RecordField { key, value })
                }
            },
        };
        if !fits {
            batch.counts.type_misses += 1;
            let key = batch.text.push(rename.old.as_bytes());
            record_fields::push(batch, row, RecordField { key, value });
        }
    }
}

/// If `parse` moved the record field with the old name to a built-in field, returns a copy of that value. The built-in
/// field is kept.
fn aliased_value(batch: &Batch, row: usize, rename: &Rename) -> Option<Cell> {
    let r = &batch.rows[row];
    if rename.old == "log" && rename.to != Field::MESSAGE && batch.has_consumed(r, "log") {
        return Some(Cell::Text(r.raw));
    }

    let field = rename.from.alias_target().filter(|field| *field != rename.to)?;
    if !batch.has_raw_key(r, rename.old.strip_prefix(RECORD_PREFIX).unwrap_or(&rename.old)) {
        return None;
    }
    match field {
        Field::MESSAGE => Some(Cell::Text(r.message)),
        Field::LEVEL => r.level.map(Cell::Level),
        Field::TIMESTAMP => (r.timestamp != NO_TIME).then_some(Cell::Time(r.timestamp)),
        _ => {
            let (_, column) = batch.columns().iter().find(|(name, _)| *name == field)?;
            let Column::Sparse(cells) = column else { return None };
            let at = cells.binary_search_by_key(&(row as u32), |(row, _)| *row).ok()?;
            Some(cells[at].1).filter(|cell| *cell != Cell::Missing)
        }
    }
}

/// Returns the new key if a renamed record field remains one. A constant column with the new name is converted to
/// per-row values.
fn prepare_target(batch: &mut Batch, rename: &Rename) -> Option<Span> {
    if let Some((_, Column::All(constant))) = batch.columns().iter().find(|(field, _)| *field == rename.to) {
        let constant = constant.clone();
        let cells = batch.spread(&constant);
        batch.set_column(rename.to, Column::Sparse(cells));
        return None;
    }
    let stays = rename.to.known().is_none()
        && !rename.to.is_label()
        && !batch.columns().iter().any(|(field, _)| *field == rename.to);
    stays.then(|| batch.text.push(rename.new.as_bytes()))
}

/// Removes and returns the values that the source or stages set for a field, in row order.
fn take_assigned(batch: &mut Batch, field: Field) -> Vec<(u32, Cell)> {
    let is_origin_field = matches!(field, Field::DEPLOYMENT | Field::TEMPLATE | Field::CONTAINER);
    if field.is_label() && !batch.columns().iter().any(|(name, _)| *name == field) {
        let cells = labels::cells(batch, field);
        labels::remove(batch, field);
        return cells;
    }
    if !is_core(field) && !is_origin_field {
        return match batch.remove_column(field) {
            None => Vec::new(),
            Some(Column::Sparse(cells)) => cells.into_iter().filter(|(_, c)| *c != Cell::Missing).collect(),
            Some(Column::All(constant)) => batch.spread(&constant),
        };
    }
    let mut cells = Vec::new();
    let mut names: Vec<Option<Cell>> = vec![None; batch.origins.len()];
    for row in 0..batch.rows.len() {
        let r = batch.rows[row];
        let cell = match field {
            Field::LEVEL => r.level.map_or(Cell::Missing, Cell::Level),
            Field::TIMESTAMP if r.timestamp != NO_TIME => Cell::Time(r.timestamp),
            Field::STREAM => {
                r.written_stream().map_or(Cell::Missing, |name| Cell::Text(batch.text.push(name.as_bytes())))
            }
            _ if is_origin_field => *names[usize::from(r.origin)].get_or_insert_with(|| {
                let Value::Text(name) = batch.value(row, field) else { return Cell::Missing };
                let name = name.to_vec();
                Cell::Text(batch.text.push(&name))
            }),
            _ => Cell::Missing,
        };
        if cell != Cell::Missing {
            cells.push((row as u32, cell));
        }
    }
    clear(batch, field);
    cells
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::event::{Constant, Level};
    use serde_json::json;

    #[test]
    fn record_fields_are_renamed() {
        let line = r#"{"level":"INFO","message":"m","a":1,"b":"t","user":{"id":7,"n":"x"}}"#;
        let cases = [
            (json!({"a": "z"}), "z=1 b=t user={\"id\":7,\"n\":\"x\"}"),
            (json!({"a": "b", "b": "a"}), "b=1 a=t user={\"id\":7,\"n\":\"x\"}"),
            (json!({"a": "b"}), "b=1 user={\"id\":7,\"n\":\"x\"}"),
            (json!({"user.id": "uid"}), "a=1 b=t user={\"n\":\"x\"} uid=7"),
            (json!({"none": "z"}), "a=1 b=t user={\"id\":7,\"n\":\"x\"}"),
        ];
        for (settings, expected) in cases {
            let mut batch = json_batch(&[line, line]);
            apply(&stage("rename", settings.clone()).unwrap(), &mut batch);
            assert_eq!(show_own(&batch, 0), expected, "{settings}");
            assert_eq!(show_own(&batch, 1), expected, "{settings}");
        }
    }

    #[test]
    fn core_fields_can_be_renamed() {
        let line = r#"{"level":"INFO","message":"m","msg":"real","sev":"warn","at":"2025-01-27T16:47:30Z","t":"x","n":1}"#;
        let mut batch = json_batch(&[line]);
        let settings = json!({"msg": "message", "level": "was", "sev": "level", "at": "timestamp",
            "t": "tool.name", "n": "logger", "deployment": "service"});
        apply(&stage("rename", settings).unwrap(), &mut batch);
        let shown: Vec<String> =
            ["message", "was", "level", "timestamp", "tool.name", "logger", "n", "deployment", "service"]
                .iter()
                .map(|name| show(&batch, 0, name))
                .collect();
        let expected = ["real", "INFO", "WARN", "1737996450000000000", "x", "-", "1", "-"];
        assert_eq!(shown[..8], expected);
        assert_eq!(shown[8], "mcp-demo-0127-164730-abcdef12");
        assert_eq!(batch.counts.type_misses, 1, "a number is no logger");
    }

    #[test]
    fn alias_of_a_built_in_field_is_found_in_records_that_use_it() {
        let mut batch = json_batch(&[r#"{"severity":"warn","target":"app"}"#, r#"{"x":"severity"}"#]);
        for row in 0..2 {
            batch.rows[row].flags.set(crate::event::RowFlags::PARSED);
            batch.rows[row].level = Some(Level::Warn);
            batch.rows[row].fields_len = 0;
            let logger = batch.text.push(b"app");
            batch.set(row, Field::LOGGER, Cell::Text(logger));
        }
        let settings = json!({"severity": "how_bad", "target": "service", "ts": "timestamp"});
        apply(&stage("rename", settings).unwrap(), &mut batch);
        let shown = |row| ["how_bad", "service", "level", "logger"].map(|name| show(&batch, row, name));
        assert_eq!(shown(0), ["WARN", "app", "WARN", "app"]);
        assert_eq!(shown(1), ["-", "-", "WARN", "app"]);
    }

    #[test]
    fn constants_of_other_stages_are_renamed_and_replaced_row_by_row() {
        let mut batch = json_batch(&[r#"{"x":"own"}"#, "{}"]);
        batch.set_column(Field::named("env"), Column::All(Constant::Text("prod".into())));
        apply(&stage("rename", json!({"x": "env"})).unwrap(), &mut batch);
        assert_eq!([show(&batch, 0, "env"), show(&batch, 1, "env")], ["own", "prod"]);
        apply(&stage("rename", json!({"env": "stage"})).unwrap(), &mut batch);
        assert_eq!([show(&batch, 0, "stage"), show(&batch, 1, "stage")], ["own", "prod"]);
        assert_eq!([show(&batch, 0, "env"), show(&batch, 1, "env")], ["-", "-"]);
    }

    #[test]
    fn invalid_renames_are_rejected() {
        for (settings, message) in [
            (json!({"message": "m"}), "`message` cannot be renamed: every event has a message"),
            (json!({"a": "id"}), "cannot rename a field to `id`: the source sets it"),
            (json!({"a": "c", "b": "c"}), "two fields are renamed to `c`"),
            (json!({"timestamp": "level"}), "`timestamp` is time, `level` is level"),
        ] {
            let Err(findings) = stage("rename", settings.clone()) else { panic!("{settings}") };
            assert_eq!(findings[0], message, "{settings}");
        }
    }
}
