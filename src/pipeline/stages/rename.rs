//! `rename`: renames fields.
//!
//! * All renames of a stage apply at once, so two fields can swap names.
//! * The text keeps the old names. A value that is replaced also leaves the [text](TextEditor).
//! * A value that does not fit the new field's type keeps its old name and is counted as a type miss.
//! * The values of a record's joined rows get their new names in those rows.

use std::collections::{BTreeMap, BTreeSet};

use crate::base::config::{Diags, Settings};
use crate::base::event::escape::escape_into;
use crate::base::event::key_path::{KeyPath, PathReach};
use crate::base::event::{Batch, Cell, Field, FieldType, Presence, RecordField, Schema, Span, Value};
use crate::base::text::ndjson::{self, RESERVED};
use crate::pipeline::expr::field_refs;
use crate::pipeline::expr::json_edit::{self, JsonEdit};
use crate::pipeline::expr::value::elements;
use crate::pipeline::stages::fields::field_path::{
    BoundPath, FieldPath, ResolvedPath, is_joined_list, store, store_member,
};
use crate::pipeline::stages::fields::field_writer::{FieldWriter, as_level, as_time, read_only_reason};
use crate::pipeline::stages::fields::record_fields;
use crate::pipeline::stages::fields::text_edit::{NewMessage, TextEditor, field_of_key};
use crate::pipeline::stages::watch::{StepList, Steps};

use super::drop::{clear, protection_reason};
use super::{Concealment, Map, Stage, StageKind};

/// `rename`
pub const KIND: StageKind = StageKind {
    name: "rename",
    summary: "renames fields",
    schema: || schemars::schema_for!(RenameSettings),
    build,
};

/// Maps old names to new names. Both are [paths](../concepts/fields.md): everything below the old name moves, and replaces
/// what the new name held.
///
/// Example: `rename: { msg: message, request_id: trace.id }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct RenameSettings(BTreeMap<String, String>);

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let RenameSettings(names) = settings.read(diags)?;
    let mut renames: Vec<Rename> = Vec::new();
    for (old, new) in names {
        let from = FieldPath::new(&old);
        let to = FieldPath::new(&new);
        let is_message = from.field == Field::MESSAGE;
        if let Some(reason) =
            protection_reason(from.name).or(is_message.then_some("every event has a message"))
        {
            let range = settings.key_at(&[&old]);
            diags.error(range, format!("`{old}` cannot be renamed: {reason}"), "protected field", None);
            continue;
        }
        let range = settings.range_at(&[&old]);
        if let Some(reason) = invalid_target_reason(to.name) {
            diags.error(range, format!("cannot rename a field to `{new}`: {reason}"), "invalid target", None);
            continue;
        }
        if renames.iter().any(|other| other.to.field == to.field) {
            diags.error(range, format!("two fields are renamed to `{new}`"), "duplicate", None);
            continue;
        }
        renames.push(Rename {
            old,
            from,
            to,
            in_elements: ElementRename::new(&from, &to),
            steps: Steps::default(),
            fits: Steps::default(),
            listed_target: Steps::default(),
        });
    }

    // The elements of lists are edited first, which must not replace a value that another rename has yet to take.
    let taken_later = Vec::from_iter(
        renames.iter().filter(|rename| rename.in_elements.is_none()).map(|rename| rename.from.name),
    );
    for rename in renames.iter_mut().filter(|rename| taken_later.contains(&rename.to.name)) {
        rename.in_elements = None;
    }

    warn_of_nested_names(&renames, settings, diags);
    Some(Stage::Map(Box::new(Renames(renames))))
}

/// Renames apply at once, so a name below another one of the stage is copied, or may be overwritten.
fn warn_of_nested_names(renames: &[Rename], settings: &Settings<'_>, diags: &mut Diags) {
    let names_of = |side: fn(&Rename) -> FieldPath| {
        BTreeSet::from_iter(renames.iter().map(side).filter(|path| !path.is_literal()).map(|path| path.name))
    };
    let sources = names_of(|rename| rename.from);
    let targets = names_of(|rename| rename.to);

    for rename in renames {
        for (name, others, effect) in [
            (rename.from.name, &sources, "may keep a copy of it"),
            (rename.to.name, &targets, "may overwrite it"),
        ] {
            if let Some(parent) = name.match_indices('.').find_map(|(dot, _)| others.get(&name[..dot])) {
                let message = format!("`{name}` is below `{parent}`, whose rename {effect}");
                diags.warning(
                    settings.key_at(&[&rename.old]),
                    message,
                    "applies at the same time",
                    Some("use two `rename` stages".to_owned()),
                );
            }
        }
    }
}

fn invalid_target_reason(name: &str) -> Option<&'static str> {
    match name {
        "tool.duration" => Some("the unit is not known; see the rules of `extract`"),
        _ => read_only_reason(name),
    }
}

struct Rename {
    /// The key in the settings.
    old: String,
    from: FieldPath,
    to: FieldPath,
    in_elements: Option<ElementRename>,
    steps: Steps,
    /// Whether any value has the type of a built-in new name.
    fits: Steps,
    listed_target: Steps,
}

/// A rename that changes only the last part. Values in a list then stay in their elements.
struct ElementRename {
    parent: &'static str,
    temporary: String,
    last: &'static str,
}

impl ElementRename {
    fn new(from: &FieldPath, to: &FieldPath) -> Option<ElementRename> {
        let (parent, last) = to.own_name().rsplit_once('.')?;
        let is_sibling = from.own_name().rsplit_once('.')?.0 == parent;
        is_sibling.then(|| ElementRename { parent, temporary: format!("\0{last}"), last })
    }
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
        let mut types = Vec::new();
        for rename in &self.0 {
            field_refs::check_changed_field(rename.from.name, settings.key_at(&[&rename.old]), input, diags);
            let unknown = (FieldType::Json, Presence::Maybe);
            let (ty, presence) = input.get(rename.from.field).map_or(unknown, |f| (f.ty, f.presence));
            let ty = match rename.to.field.known() {
                Some(known) if fits(ty, known.ty) => known.ty,
                Some(known) => {
                    let message =
                        format!("`{}` is {ty}, `{}` is {}", rename.from.name, rename.to.name, known.ty);
                    diags.error(settings.range_at(&[&rename.old]), message, "type mismatch", None);
                    known.ty
                }
                None => ty,
            };
            types.push((rename, ty, presence));
            output.remove(rename.from.field, KIND.name);
            if rename.from.field == Field::STREAM {
                output.lost_by_joining = Some(KIND.name);
            }
        }
        for (rename, ty, presence) in types {
            output.set(rename.to.field, ty, presence, "rename");
        }
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        for rename in &mut self.0 {
            let range = list.settings.key_at(&[&rename.old]);
            rename.steps = if list.is_outside_record(rename.to.field) {
                list.single_source(rename.from, range.clone())
            } else {
                list.source(rename.from, range.clone())
            };
            rename.steps.add(list.namesake(rename.from, range.clone()));
            rename.steps.add(list.namesake(rename.to, range.clone()));
            if let Some(known) = rename.to.field.known()
                && !rename.from.is_of_record()
            {
                let failure = format!("no value so far fits `{}`, which is {}", known.name, known.ty);
                rename.fits = list.effect(&[&rename.old], failure, "convert it with `set`");
            }
            rename.listed_target = list.fault(range);
        }
    }

    fn concealment(&self) -> Option<Concealment> {
        Some(Concealment::EditsFields)
    }

    fn apply(&self, batch: &mut Batch) {
        self.0.iter().for_each(|rename| rename.steps.observe(batch));
        let moves = Vec::from_iter(self.0.iter().map(|rename| Move::new(batch, rename, &self.0)));

        let mut by_parent: BTreeMap<&str, Vec<_>> = BTreeMap::new();
        for one in &moves {
            if let Some(rename) = &one.rename.in_elements {
                by_parent.entry(rename.parent).or_default().push((&one.source, rename));
            }
        }

        // Fields outside the record are cleared for the whole batch, so all rows give up their values before any gets one.
        let mut taken = TakenValues::default();
        for row in 0..batch.rows.len() {
            if batch.rows[row].alive() {
                if batch.rows[row].records > 1 {
                    rename_in_joined_rows(batch, row, &moves);
                }
                // Members get their new names before their parents do.
                by_parent.values().rev().for_each(|siblings| rename_in_elements(batch, row, siblings));
                taken.take_row(batch, row, &moves);
            }
        }
        self.0.iter().for_each(|rename| clear(batch, rename.from.field));

        let mut have_fitted = vec![None; moves.len()];
        let mut editor = TextEditor::default();
        for of_row in taken.values.chunk_by(|a, b| a.row == b.row) {
            let row = of_row[0].row;
            editor.begin(batch, row);
            for of_rename in of_row.chunk_by(|a, b| a.rename == b.rename) {
                moves[of_rename[0].rename].clear_target(batch, &of_rename[0]);
            }
            editor.finish(batch, row, NewMessage::Moved);

            for value in of_row {
                let fits = moves[value.rename].put(batch, value, &mut editor);
                *have_fitted[value.rename].get_or_insert(false) |= fits;
            }
        }

        for (rename, has_fitted) in self.0.iter().zip(have_fitted) {
            if let Some(has_fitted) = has_fitted {
                rename.fits.report(batch, rename.from.field, |_| has_fitted);
            }
        }
    }
}

/// One rename in one batch.
struct Move<'a> {
    rename: &'a Rename,
    source: BoundPath,
    writer: FieldWriter,
    /// The new name.
    key: Span,
    /// The key of the old pair until it has the new name, which keeps its place in the record. Only a pair with exactly the old
    /// name gets it. That pair's value is always taken, and `try_put` then finds the pair by this span, not by its text.
    placeholder: Span,
    /// The record's key for a value that does not fit: the old name, unless another rename takes that.
    unfit_name: &'static str,
    /// Whether the new name is one of the record's fields, and so can have dotted keys below it.
    is_into_record: bool,
}

/// A value on the way to its new name.
struct MovedValue {
    row: usize,
    /// The index of its rename.
    rename: usize,
    /// The new name, or a dotted key below it.
    key: Span,
    value: Cell,
    /// Whether the value has a place in the text.
    is_parsed: bool,
}

/// The values that the rows of a batch have given up, in the order of rows and renames.
#[derive(Default)]
struct TakenValues {
    values: Vec<MovedValue>,
    /// The paths that the current row must still lose, each with the index of its rename.
    old_paths: Vec<(usize, ResolvedPath)>,
    editor: TextEditor,
    buffer: Vec<u8>,
}

impl TakenValues {
    /// Reads the values of all renames before it removes any, because one old name may be below another.
    fn take_row(&mut self, batch: &mut Batch, row: usize, moves: &[Move<'_>]) {
        for (at, one) in moves.iter().enumerate() {
            let found = one.source.resolve(batch, row);
            let is_parsed = !one.reads_assigned(&found)
                && (record_fields::is_parsed(batch, row, found.path)
                    || one.reads_message(batch, row, &found));
            let moved = MovedValue { row, rename: at, key: one.key, value: Cell::Missing, is_parsed };
            let has_moved = self.read(batch, moved, one, &found);
            if has_moved && found.covers_any() && !one.source.has_namesake(batch, row, &found) {
                self.old_paths.push((at, found));
            }
        }

        for (at, found) in self.old_paths.drain(..) {
            // The values of a list's elements become a new list, which has no place. So they leave the text now.
            let is_gathered = found.is_only_listed();
            if is_gathered {
                self.editor.begin(batch, row);
            }
            moves[at].remove_source(batch, row, &found);
            if is_gathered {
                self.editor.finish(batch, row, NewMessage::Moved);
            }
        }
    }

    /// Adds the values of one old name, for which `moved` lacks only the value. Returns whether there are any.
    fn read(&mut self, batch: &mut Batch, moved: MovedValue, one: &Move<'_>, found: &ResolvedPath) -> bool {
        let row = moved.row;
        if let Some(pair) = found.only_pair
            && !one.reads_assigned(found)
        {
            self.values.push(MovedValue { value: batch.pairs[pair].value, ..moved });
            return true;
        }

        self.buffer.clear();
        let single = one.single_value(batch, row, found);
        let has_single = single != Value::Missing || found.has_exact;
        if has_single {
            // The text around a parsed value shows its place.
            let is_member_number =
                matches!(single, Value::Int(_) | Value::Float(_)) && found.path.text.contains(&b'.');
            let in_place = if moved.is_parsed { batch.cell_of(single) } else { None };
            let value = match in_place {
                Some(cell) => cell,
                None if moved.is_parsed && is_member_number => {
                    ndjson::value(single, &mut self.buffer);
                    let key = one.rename.from.own_name().rsplit('.').next().unwrap_or_default();
                    store_member(batch, key.as_bytes(), &self.buffer).value
                }
                None => {
                    let cell = single.to_cell(&mut self.buffer);
                    store(batch, cell, &self.buffer)
                }
            };
            self.values.push(MovedValue { value, ..moved });
            if !found.has_dotted || !one.is_into_record || one.source.has_namesake(batch, row, found) {
                return true;
            }
        }

        let stays_in_elements = one.rename.in_elements.is_some() && found.is_only_listed();
        if !found.covers_any() || !one.is_into_record || stays_in_elements {
            return false;
        }

        if found.has_listed && !has_single {
            let Some(list) = one.source.gather(batch, row, &mut self.buffer) else {
                batch.counts.type_misses += 1;
                return false;
            };
            self.values.push(MovedValue {
                value: list.to_cell(&mut batch.text.side),
                is_parsed: false,
                ..moved
            });
            return true;
        }

        let mut dotted = Vec::new();
        one.source.visit(batch, row, found.path, &mut |covered| {
            if !covered.below.is_empty() && !covered.is_in_list {
                let key = [one.rename.to.name.as_bytes(), covered.below].concat();
                dotted.push((key, batch.cell_of(covered.value), covered.value.to_cell(&mut self.buffer)));
            }
        });
        for (key, in_place, copied) in dotted {
            let value = in_place.unwrap_or_else(|| store(batch, copied, &self.buffer));
            self.values.push(MovedValue { key: batch.text.push(&key), value, ..moved });
        }
        true
    }
}

/// Applies renames with the same parent to the elements of a list. Each key first gets a temporary name, so two can swap.
fn rename_in_elements(batch: &mut Batch, row: usize, siblings: &[(&BoundPath, &ElementRename)]) {
    let mut started = Vec::new();
    for (source, rename) in siblings {
        let found = source.resolve_as(batch, row, source.path.in_record());
        if found.is_only_listed() {
            source.edit(batch, row, found.path, JsonEdit::Rename(rename.temporary.as_bytes()));
            started.push((source, rename));
        }
    }

    for (source, rename) in started {
        let temporary = format!("{}.{}", rename.parent, rename.temporary);
        let path = KeyPath { text: temporary.as_bytes(), ..source.path.in_record() };
        source.edit(batch, row, path, JsonEdit::Rename(rename.last.as_bytes()));
    }
}

/// Applies the renames to the values that a record lists for its later rows.
#[cold]
fn rename_in_joined_rows(batch: &mut Batch, row: usize, moves: &[Move<'_>]) {
    for pair in record_fields::range(batch, row) {
        if !is_joined_list(batch, pair) {
            continue;
        }
        let old = batch.cell_value(batch.pairs[pair].value);
        let objects: Vec<&[u8]> = elements(old).into_iter().flatten().collect();

        let mut renames = Vec::new();
        for one in moves {
            renames
                .push(JoinedRename { rename: one.rename, replaces_target: one.replaces_target(batch, row) });
        }
        let renamed = Vec::from_iter(objects.iter().map(|object| rename_in_object(object, &renames)));
        if renamed != objects {
            let list = format_list(&renamed);
            batch.pairs[pair].value = Cell::Json(batch.text.push(&list));
        }
    }
}

/// One rename in the later rows of one record.
#[derive(Clone, Copy)]
struct JoinedRename<'a> {
    rename: &'a Rename,
    /// The record loses what the new name held, so its later rows do too.
    replaces_target: bool,
}

/// The JSON object of a later row with the new names.
fn rename_in_object(object: &[u8], renames: &[JoinedRename<'_>]) -> Vec<u8> {
    let mut object = object.to_vec();
    if !object.starts_with(b"{") {
        return object;
    }

    let mut by_parent: BTreeMap<&str, Vec<(FieldPath, &ElementRename)>> = BTreeMap::new();
    let mut others = Vec::new();
    for one in renames {
        match &one.rename.in_elements {
            Some(names) if is_only_listed(&object, one.rename.from) => {
                by_parent.entry(names.parent).or_default().push((one.rename.from, names));
            }
            _ => others.push(*one),
        }
    }
    for siblings in by_parent.values().rev() {
        for (from, names) in siblings {
            edit_object(&mut object, from.in_record(), JsonEdit::Rename(names.temporary.as_bytes()));
        }
        for (from, names) in siblings {
            let temporary = format!("{}.{}", names.parent, names.temporary);
            let path = KeyPath { text: temporary.as_bytes(), ..from.in_record() };
            edit_object(&mut object, path, JsonEdit::Rename(names.last.as_bytes()));
        }
    }

    let moved = Vec::from_iter(others.iter().map(|one| renamed_members(&object, one.rename)));
    for (one, members) in others.iter().zip(&moved) {
        edit_object(&mut object, one.rename.from.in_record(), JsonEdit::Remove);
        if one.replaces_target || !members.is_empty() {
            edit_object(&mut object, one.rename.to.in_record(), JsonEdit::Remove);
        }
    }
    for member in moved.iter().flatten() {
        object.pop();
        if object.len() > 1 {
            object.push(b',');
        }
        object.extend_from_slice(member);
        object.push(b'}');
    }
    object
}

/// Whether an object has a name, and only in the elements of lists.
fn is_only_listed(object: &[u8], name: FieldPath) -> bool {
    let mut is_listed = None;
    json_edit::visit_inside(name.in_record(), object, &mut |covered| {
        *is_listed.get_or_insert(true) &= covered.is_in_list;
    });
    is_listed == Some(true)
}

fn edit_object(object: &mut Vec<u8>, path: KeyPath<'_>, edit: JsonEdit<'_>) {
    let mut edited = Vec::with_capacity(object.len());
    if json_edit::write_edited(object.as_slice(), path, edit, &mut edited) {
        *object = edited;
    }
}

/// The text of a member for each key that the old name covers in an object. Values from lists become a list.
fn renamed_members(object: &[u8], rename: &Rename) -> Vec<Vec<u8>> {
    let mut by_key: BTreeMap<Vec<u8>, Vec<Vec<u8>>> = BTreeMap::new();
    let mut has_listed = false;
    json_edit::visit_inside(rename.from.in_record(), object, &mut |covered| {
        let mut json = Vec::new();
        ndjson::value(covered.value, &mut json);
        by_key.entry([rename.to.own_name().as_bytes(), covered.below].concat()).or_default().push(json);
        has_listed |= covered.is_in_list;
    });

    let mut members = Vec::new();
    for (key, values) in by_key {
        let mut member = vec![b'"'];
        escape_into(&key, &mut member);
        member.extend_from_slice(b"\":");
        match values.as_slice() {
            [only] if !has_listed => member.extend_from_slice(only),
            all => member.extend(format_list(all)),
        }
        members.push(member);
    }
    members
}

fn format_list(values: &[Vec<u8>]) -> Vec<u8> {
    [b"[", &values.join(&b',')[..], b"]"].concat()
}

impl<'a> Move<'a> {
    fn new(batch: &mut Batch, rename: &'a Rename, all: &[Rename]) -> Move<'a> {
        let Rename { from, to, .. } = rename;
        let has_column =
            batch.column(to.field).is_some() && all.iter().all(|other| other.from.field != to.field);
        Move {
            rename,
            source: from.bind(batch),
            writer: FieldWriter::at(batch, *to),
            key: batch.text.push(to.name.as_bytes()),
            placeholder: batch.text.push(b"\0"),
            unfit_name: if all.iter().any(|other| other.to.field == from.field) {
                to.name
            } else {
                from.name
            },
            is_into_record: to.field.known().is_none() && !to.field.is_label() && !has_column,
        }
    }

    /// Removes the values that have been read. A key of exactly the old name leaves its placeholder.
    fn remove_source(&self, batch: &mut Batch, row: usize, found: &ResolvedPath) {
        // A field outside the record takes one value, so the dotted keys stay.
        let moves_dotted = found.has_dotted && self.is_into_record;
        let path = if moves_dotted {
            found.path
        } else {
            KeyPath { reach: found.path.reach.min(PathReach::Lists), ..found.path }
        };
        let is_old = |batch: &Batch, pair: usize| batch.text.view().equals(batch.pairs[pair].key, path.text);
        let Some(last) = record_fields::range(batch, row).rfind(|pair| is_old(batch, *pair)) else {
            return self.source.edit(batch, row, path, JsonEdit::Remove);
        };

        if self.is_into_record {
            batch.pairs[last].key = self.placeholder;
            if found.only_pair.is_some() {
                return;
            }
        }
        record_fields::retain(batch, row, |batch, pair| !is_old(batch, pair));
        if moves_dotted {
            self.source.edit(batch, row, path, JsonEdit::Remove);
        }
    }

    /// Whether the value is outside the record.
    fn reads_assigned(&self, found: &ResolvedPath) -> bool {
        found.is_assigned || self.rename.from.field.is_label()
    }

    /// Whether the old name is the key that `parse` has read the message from.
    fn reads_message(&self, batch: &Batch, row: usize, found: &ResolvedPath) -> bool {
        let from = &self.rename.from;
        let alias_of = from.field.alias_target();
        alias_of == Some(Field::MESSAGE)
            && !found.covers_any()
            && field_of_key(batch, row, from.own_name(), alias_of) == alias_of
    }

    /// The value of exactly the old name. If `parse` has read that key as a built-in field, this is a copy of the field.
    fn single_value<'b>(&self, batch: &'b Batch, row: usize, found: &ResolvedPath) -> Value<'b> {
        let Rename { from, to, .. } = self.rename;
        if self.reads_assigned(found) {
            return batch.value_named(row, from.field, from.name);
        }
        if found.has_exact {
            return self.source.exact_value(batch, row, found.path);
        }

        let record = &batch.rows[row];
        let read_as = from.field.alias_target().filter(|field| *field != to.field);
        if read_as.is_some() && batch.has_raw_key(record, from.own_name()) {
            batch.value_named(row, from.field, from.name)
        } else {
            Value::Missing
        }
    }

    /// Whether the event has a value that will replace the record's field of the new name.
    fn replaces_target(&self, batch: &Batch, row: usize) -> bool {
        let to = &self.rename.to;
        if to.is_reserved && to.field.known().is_some() && !to.is_literal() {
            return false;
        }

        let found = self.source.resolve(batch, row);
        !found.is_only_listed()
            && (found.covers_any() || self.single_value(batch, row, &found) != Value::Missing)
    }

    /// Removes what the new name holds.
    fn clear_target(&self, batch: &mut Batch, moved: &MovedValue) {
        let target = &self.writer.target;
        let to = &target.path;

        // The output shows the record's own `level` as `record.level`. That name replaces it, and `level` does not.
        if to.is_of_record() && RESERVED.contains(&to.own_name()) {
            record_fields::remove(batch, moved.row, to.own_name());
        }
        if to.is_reserved && to.field.known().is_some() && !to.is_literal() {
            return;
        }

        let path =
            if to.field.known().is_some() { KeyPath::to_value(to.name.as_bytes()) } else { to.as_written() };
        let found = target.resolve_as(batch, moved.row, path);
        if found.is_only_listed() {
            self.rename.listed_target.report_fault(|| format!("does not cover `{}` in the elements of a list, and writes it beside them; use `set` to replace those", to.name));
        } else if found.covers_any() {
            target.remove(batch, moved.row, &found);
        }
    }

    /// Stores a value under its new name, or under the old one if its type does not fit. Returns whether it fits.
    fn put(&self, batch: &mut Batch, moved: &MovedValue, editor: &mut TextEditor) -> bool {
        let to = self.rename.to.field;
        let replaces_text =
            matches!(to, Field::MESSAGE | Field::LOGGER) && matches!(moved.value, Cell::Text(_));
        if replaces_text {
            editor.begin(batch, moved.row);
            if to == Field::LOGGER {
                editor.note_logger(batch, moved.row, Cell::Missing);
            }
        }
        let fits = self.try_put(batch, moved).is_some();
        if replaces_text {
            editor.finish(
                batch,
                moved.row,
                if moved.is_parsed { NewMessage::Moved } else { NewMessage::Composed },
            );
        }

        if !fits {
            batch.counts.type_misses += 1;
            let key = batch.text.push(self.unfit_name.as_bytes()).computed(!moved.is_parsed);
            record_fields::push(batch, moved.row, RecordField { key, value: moved.value });
        }
        fits
    }

    fn try_put(
        &self,
        batch: &mut Batch,
        &MovedValue { row, key, value, is_parsed, .. }: &MovedValue,
    ) -> Option<()> {
        if self.is_into_record {
            let place = if key == self.key {
                record_fields::range(batch, row).find(|pair| batch.pairs[*pair].key == self.placeholder)
            } else {
                None
            };
            let key = key.computed(!is_parsed);
            return match place {
                Some(pair) => {
                    batch.pairs[pair] = RecordField { key, value };
                    Some(())
                }
                None => record_fields::push(batch, row, RecordField { key, value }).then_some(()),
            };
        }

        let to = self.rename.to.field;
        match (to.known().map(|known| known.ty), value) {
            (Some(FieldType::Level), _) => batch.rows[row].level = Some(as_level(batch.cell_value(value))?),
            (Some(FieldType::Time), _) => batch.rows[row].timestamp = as_time(batch.cell_value(value))?,
            (Some(FieldType::Text), Cell::Text(_)) | (Some(FieldType::Bool), Cell::Bool(_)) => {
                self.writer.write(batch, row, value)
            }
            (Some(_), _) => return None,
            (None, _) if to.is_label() => self.writer.write(batch, row, value),
            (None, _) => batch.set(row, to, value),
        }
        Some(())
    }
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use super::*;
    use crate::base::event::{Column, Constant, Level};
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
            batch.rows[row].flags.set(crate::base::event::RowFlags::PARSED);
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
    fn one_rename_does_not_lose_the_value_of_another() {
        for (settings, line, expected) in [
            (json!({"i.a": "i.b", "i.b": "z"}), r#"{"i":[{"a":1,"b":2}]}"#, "i=[{}] i.b=[1] z=[2]"),
            (json!({"a": "level", "b": "a"}), r#"{"a":"zzz","b":2}"#, "a=2 level=zzz"),
            (json!({"i.a": "i.b"}), r#"{"i":[{"a.x":1,"b.x":2}]}"#, r#"i=[{"b.x":1}]"#),
        ] {
            let mut batch = json_batch(&[line]);
            apply(&stage("rename", settings).unwrap(), &mut batch);
            assert_eq!(show_own(&batch, 0), expected);
        }
    }

    #[test]
    fn joined_rows_keep_their_values_under_the_new_names() {
        for (settings, later, expected) in [
            (json!({"a": "z"}), r#"{"a":"x\"y"},{"b":4}"#, r#"{"z":"x\"y"},{"b":4}"#),
            (json!({"a": "b", "b": "a"}), r#"{"a":3,"b":4},{"b":5}"#, r#"{"b":3,"a":4},{"a":5}"#),
            (json!({"a": "b"}), r#"{"a":3,"b":4},{"b":5}"#, r#"{"b":3},{}"#),
            (json!({"none": "b"}), r#"{"b":5}"#, r#"{"b":5}"#),
            (json!({"a": "logger"}), r#"{"a":"x"}"#, r#"{"logger":"x"}"#),
            (json!({"u.id": "uid"}), r#"{"u":{"id":7,"n":8}}"#, r#"{"u":{"n":8},"uid":7}"#),
            (json!({"u": "v"}), r#"{"u.id":7}"#, r#"{"v.id":7}"#),
            (json!({"i.a": "i.b"}), r#"{"i":[{"a":3}]}"#, r#"{"i":[{"b":3}]}"#),
            (json!({"i.a": "z"}), r#"{"i":[{"a":3},{"a":4}]}"#, r#"{"i":[{},{}],"z":[3,4]}"#),
        ] {
            let line = format!(r#"{{"a":"first","b":2,"joined_rows":[{later}]}}"#);
            let mut batch = json_batch(&[line.as_str()]);
            batch.rows[0].records = 3;
            apply(&stage("rename", settings.clone()).unwrap(), &mut batch);
            assert_eq!(show(&batch, 0, "joined_rows"), format!("[{expected}]"), "{settings}");
        }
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
