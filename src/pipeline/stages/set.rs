//! `set`: computes fields.
//!
//! * Assignments run in file order, so an expression sees the results of earlier ones.
//! * A missing or oversized result leaves the field unchanged, unless the expression reads that field: it is then removed,
//!   because it was to be masked or converted, and counted. A built-in field keeps its value.
//! * The [text](TextEditor) shows the new value of a parsed field.
//! * Assignments that nothing uses are removed before the run.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::sync::OnceLock;

use super::fields::field_path::{BoundPath, FieldPath, store};
use super::fields::field_writer::{FieldWriter, read_only_reason};
use super::fields::record_fields;
use super::fields::text_edit::{NewMessage, TextEditor};
use super::watch::{StepList, Steps};
use super::{Concealment, Map, Stage, StageKind};
use crate::base::config::document::NodeValue;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, Field, FieldDemand, FieldType, Presence, Schema, Value};
use crate::pipeline::expr::field_refs::unquoted_word;
use crate::pipeline::expr::json_builder::MAX_COMPUTED_LEN;
use crate::pipeline::expr::{EvalScratch, Expr, ValueExpr, report};
use crate::pipeline::skipping::{PushdownHint, StageLiterals};

/// `set`
pub const KIND: StageKind = StageKind {
    name: "set",
    summary: "computes fields",
    schema: || schemars::schema_for!(SetSettings),
    build,
};

/// Maximum derived text of a batch. Only huge constants on tiny lines reach it.
const MAX_SIDE_LEN: usize = 256 << 20;

thread_local! {
    /// Per-lane buffers for evaluation and for the result.
    static SCRATCH: RefCell<(EvalScratch, Vec<u8>)> = RefCell::default();
}

/// Sets each field to the value of an [expression](../reference/expressions.md#computed-values), from top to bottom. The new
/// value of a parsed field also takes its place in `message` and `raw`. If an expression reads its own field and has no
/// result, a built-in field such as `message` keeps its value. Any other is removed with a warning, unless you add `?? NAME`.
///
/// Example: `set: { status_class: floor(status / 100), team: labels.team ?? "unknown" }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct SetSettings(BTreeMap<String, SetValue>);

/// An expression or a constant.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
enum SetValue {
    Expression(String),
    Number(serde_json::Number),
    Bool(bool),
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let SetSettings(mut values) = settings.read(diags)?;
    let NodeValue::Map(entries) = &settings.node.value else { return None };
    if entries.is_empty() {
        diags.error(
            settings.range(),
            "this stage sets nothing",
            "empty",
            Some("write NAME: EXPRESSION".into()),
        );
    }
    let mut assignments = Vec::new();
    for (name, range, _) in entries {
        if let Some(reason) = read_only_reason(FieldPath::new(name).name) {
            diags.error(range.clone(), format!("`{name}` cannot be set: {reason}"), "protected field", None);
            continue;
        }
        let text = match values.remove(name)? {
            SetValue::Expression(text) => text,
            SetValue::Number(number) => number.to_string(),
            SetValue::Bool(yes) => yes.to_string(),
        };
        let value = Expr::from_setting(&text, settings, &[name], diags);
        assignments.extend(value.map(|value| Assignment::new(name, value.into())));
    }
    (assignments.len() == entries.len()).then(|| Stage::Map(Box::new(Set { assignments, edits_text: true })))
}

/// A stage that computes one field, and leaves the text as it is.
pub fn assign(field: Field, value: ValueExpr) -> Box<dyn Map> {
    Box::new(Set {
        assignments: vec![Assignment::new(&format!("`{}`", field.name()), value)],
        edits_text: false,
    })
}

/// The type of a field after it is set to values of the type `found`. The error is a message and its help.
pub fn stored_type(field: Field, found: Option<FieldType>) -> Result<FieldType, (String, String)> {
    let Some(wanted) = field.known().map(|known| known.ty) else {
        return Ok(found.unwrap_or(FieldType::Json));
    };
    let converts = matches!(
        (found, wanted),
        (_, FieldType::Text) | (Some(FieldType::Text), FieldType::Level | FieldType::Time)
    );
    let Some(found) = found.filter(|found| *found != wanted && !converts) else { return Ok(wanted) };
    let help = match wanted {
        FieldType::Level => "write a level, such as WARN".to_owned(),
        _ => format!("convert it with {wanted}(…)"),
    };
    Err((format!("`{}` is {wanted}, this value is {found}", field.name()), help))
}

struct Set {
    assignments: Vec<Assignment>,
    edits_text: bool,
}

struct Assignment {
    /// The key in the settings.
    key: String,
    target: FieldPath,
    field: Field,
    value: ValueExpr,
    /// The expression reads the field that it sets, as when masking it.
    is_update: bool,
    /// The expression reads the message, under any name.
    reads_message: bool,
    /// What is removed if the expression has no result.
    unset: Option<FieldPath>,
    /// Set if the expression only names a field. All that its path covers is then copied.
    copied: Option<FieldPath>,
    steps: Steps,
    removals: Steps,
    /// Set once a type miss was logged.
    warned: OnceLock<()>,
}

impl Assignment {
    fn new(key: &str, value: ValueExpr) -> Assignment {
        let target = FieldPath::new(key);
        let field = target.field;
        let mut demand = FieldDemand::default();
        value.add_demand(&mut demand);

        // An update replaces only what it can read, or `user ?? "none"` would remove `user.id`.
        let is_update = demand.reads(field);
        let unset = (is_update && value.last_resort() != Some(field)).then_some(target);
        let target = if is_update { target.to_single() } else { target };
        let is_plain = |copied: &Field| {
            copied.known().is_none() && !is_update && !target.is_literal() && field.known().is_none()
        };
        let copied = value.as_bare_field().filter(is_plain).map(|copied| FieldPath::new(copied.name()));
        // These act on all that a name covers, and `user.id` is only a part of that.
        let value = if is_update || copied.is_some() { value.without_user_alias() } else { value };
        Assignment {
            key: key.to_owned(),
            target,
            field,
            value,
            is_update,
            reads_message: is_update
                || [Field::MESSAGE, Field::RAW, Field::named("msg")]
                    .into_iter()
                    .any(|text| demand.reads(text)),
            unset,
            copied,
            steps: Steps::default(),
            removals: Steps::default(),
            warned: OnceLock::new(),
        }
    }

    /// Writes an update to where the name was read from, so that the old value does not remain under another name.
    fn update(
        &self,
        writer: &FieldWriter,
        batch: &mut Batch,
        row: usize,
        cell: Cell,
        editor: &mut TextEditor,
    ) {
        let name = self.field.name();
        if let Some(target @ (Field::MESSAGE | Field::LOGGER)) = self.field.alias_target()
            && batch.assigned_value(row, self.field) == Value::Missing
            && !writer.target.resolve(batch, row).has_exact
            && batch.value(row, self.field) != Value::Missing
        {
            if target == Field::LOGGER {
                editor.note_logger(batch, row, cell);
            }
            return FieldWriter::new(batch, target).write(batch, row, cell);
        }
        let is_text = self.field.known().is_some_and(|known| known.ty == FieldType::Text);
        if is_text && batch.assigned_value(row, self.field) == Value::Missing {
            record_fields::remove(batch, row, name);
        }
        writer.write(batch, row, cell);
    }

    /// Checks the expression and returns the field's type.
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> FieldType {
        let name = self.key.as_str();
        let (found, problems) = self.value.check(input);
        report(problems, settings, &[name], diags);
        self.check_quotes(input, settings, diags);
        stored_type(self.field, found).unwrap_or_else(|(message, help)| {
            diags.error(settings.range_at(&[name]), message, "type mismatch", Some(help));
            self.field.known().map_or(FieldType::Json, |known| known.ty)
        })
    }

    /// Warns about `env: prod`, and about `env: "prod"`, where YAML removes the quotes. Both name a field.
    fn check_quotes(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        let Some(field) = self.value.as_bare_field().filter(|field| input.get(*field).is_none()) else {
            return;
        };
        let word = field.name();
        let path = [self.key.as_str()];
        let range = settings.range_at(&path);

        let has_yaml_quotes = settings.range_in(&path, 0..1).start == range.start + 1;
        let help = Some(format!("write '\"{word}\"' for the text, or \"`{word}`\" for the field"));
        if has_yaml_quotes {
            diags.warning(
                range,
                format!("this copies the field `{word}`"),
                "these quotes belong to YAML",
                help,
            );
        } else if input.open && self.copied.is_some() && is_plain_word(field) {
            diags.warning(range, unquoted_word(word), "this copies a field", help);
        }
    }

    fn compute(
        &self,
        batch: &mut Batch,
        row: usize,
        copied: Option<&BoundPath>,
        scratch: &mut EvalScratch,
        text: &mut Vec<u8>,
    ) -> Option<Cell> {
        // The value may borrow the side buffer, so its text is copied out first.
        text.clear();
        let cell = match self.value.eval(batch, row, scratch) {
            Some(value) => value.to_cell(text),
            None => copy_covered(batch, row, copied?, text)?,
        };
        if text.len() > MAX_COMPUTED_LEN || batch.text.side.len() > MAX_SIDE_LEN {
            batch.counts.type_misses += 1;
            return None;
        }
        Some(store(batch, cell, text))
    }

    fn write(
        &self,
        writer: &FieldWriter,
        copied: Option<&BoundPath>,
        batch: &mut Batch,
        row: usize,
        cell: Cell,
        editor: &mut TextEditor,
    ) {
        // Each element would get the values of all.
        let is_listed = |path: &BoundPath| path.resolve(batch, row).is_only_listed();
        if matches!(cell, Cell::Json(_)) && copied.is_some_and(is_listed) && is_listed(&writer.target) {
            batch.counts.type_misses += 1;
            return;
        }

        editor.note_write(self.target.own_name(), cell);
        if self.field == Field::LOGGER {
            editor.note_logger(batch, row, cell);
        }
        if self.is_update {
            self.update(writer, batch, row, cell, editor);
        } else {
            writer.write(batch, row, cell);
        }
    }

    fn new_message(&self) -> NewMessage {
        if self.reads_message { NewMessage::Updated } else { NewMessage::Composed }
    }
}

/// Whether a name has nothing that marks it as a field's.
fn is_plain_word(field: Field) -> bool {
    let is_provided = field.is_export_key() || field.is_pattern() || field.alias_target().is_some();
    !is_provided && !field.name().contains(['.', '_', '@'])
}

/// Removes the field of an update that has no result.
fn unset(batch: &mut Batch, row: usize, path: &BoundPath) {
    let field = path.path.field;
    let found = path.resolve(batch, row);
    if found.is_assigned && (field.known().is_some() || field.is_label()) {
        return;
    }

    path.path.remove_joined(batch, row);
    if found.covers_any() {
        path.remove(batch, row, &found);
    }
    if found.is_assigned {
        batch.set(row, field, Cell::Missing);
    }
}

/// Copies a path that an expression cannot read: dotted keys, the values in a list, or a member of an object of `enrich`.
fn copy_covered(batch: &Batch, row: usize, source: &BoundPath, text: &mut Vec<u8>) -> Option<Cell> {
    match source.exact_value(batch, row, source.path.as_written()) {
        Value::Missing | Value::Json(b"null") => {
            Some(source.gather(batch, row, &mut Vec::new())?.to_cell(text))
        }
        value => Some(value.to_cell(text)),
    }
}

impl Map for Set {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let mut schema = input.clone();
        schema.lost_by_joining = Some(KIND.name);
        schema.has_set_text |= !input.keeps_text;
        for assignment in &self.assignments {
            let ty = assignment.check(&schema, settings, diags);
            let presence = match schema.get(assignment.field) {
                _ if assignment.value.is_always_present(&schema) => Presence::Always,
                _ if assignment.unset.is_some() && assignment.field.known().is_none() => Presence::Maybe,
                old => old.map_or(Presence::Maybe, |old| old.presence),
            };
            schema.set(assignment.field, ty, presence, KIND.name);
            if assignment.is_update && input.keeps_text
                || matches!(assignment.field, Field::LEVEL | Field::TIMESTAMP)
            {
                schema.edited_by.get_or_insert(KIND.name);
            }
            // The members of an object are unknown.
            schema.open |= ty == FieldType::Json;
        }
        schema
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        for assignment in &mut self.assignments {
            let range = list.settings.key_at(&[&assignment.key]);
            let may_remove = assignment.unset.is_some() && assignment.field.known().is_none();
            if may_remove {
                assignment.removals = list.conversion(assignment.field, range.clone());
            }
            assignment.steps = match assignment.copied {
                Some(copied) => list.copy(copied, range.clone()),
                None => list.value(&assignment.value, &[&assignment.key], !may_remove),
            };
            if assignment.field.known().is_none() {
                assignment.steps.add(list.namesake(assignment.target, range.clone()));
            }
            if let Some(copied) = assignment.copied {
                assignment.steps.add(list.namesake(copied, range));
            }
            if assignment.field.known().is_none_or(|known| known.ty == FieldType::Text) {
                list.hide_values();
            }
            list.declare(assignment.field);
        }
    }

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::EditsFields)
    }

    fn apply(&self, batch: &mut Batch) {
        let writers = Vec::from_iter(
            self.assignments.iter().map(|assignment| FieldWriter::at(batch, assignment.target)),
        );
        let sources =
            Vec::from_iter(self.assignments.iter().map(|assignment| Some(assignment.copied?.bind(batch))));
        let unsets =
            Vec::from_iter(self.assignments.iter().map(|assignment| Some(assignment.unset?.bind(batch))));
        let mut editor = TextEditor::default();
        SCRATCH.with_borrow_mut(|(scratch, text)| {
            for row in 0..batch.rows.len() {
                if !batch.rows[row].alive() {
                    continue;
                }
                for (at, assignment) in self.assignments.iter().enumerate() {
                    assignment.steps.observe_row(batch, row);
                    let misses = batch.counts.type_misses;
                    editor.begin(batch, row);
                    if let Some(cell) = assignment.compute(batch, row, sources[at].as_ref(), scratch, text) {
                        assignment.write(&writers[at], sources[at].as_ref(), batch, row, cell, &mut editor);
                    } else if let Some(path) = &unsets[at] {
                        assignment.removals.count_removed(batch.value(row, assignment.field));
                        unset(batch, row, path);
                    }
                    if self.edits_text {
                        editor.finish(batch, row, assignment.new_message());
                    }
                    if batch.counts.type_misses > misses && assignment.warned.set(()).is_ok() {
                        tracing::warn!("`set` does not write `{}` where the result is too large or does not fit its type", assignment.field.name());
                    }
                }
            }
        });
    }

    fn pushdown_hint(&self, _input: &Schema, _stage_literals: StageLiterals<'_>) -> PushdownHint {
        match self.assignments.iter().any(|assignment| assignment.field.known().is_some()) {
            true => PushdownHint::Opaque("it changes a built-in field"),
            false => PushdownHint::Adds,
        }
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        self.assignments.reverse();
        self.assignments.retain(|assignment| {
            let is_needed = demand.needs(assignment.field) || self.edits_text && demand.reads_text();
            if is_needed {
                assignment.value.add_demand(demand);
            }
            is_needed
        });
        self.assignments.reverse();
    }
}
