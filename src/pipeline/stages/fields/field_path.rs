//! Resolves a name in a stage's settings to the fields of an event, in whichever store they are.
//!
//! * A name covers the value at its path and all below it: members, dotted keys, and those of the elements of lists.
//! * A name covers no built-in field but its own, and `record.NAME` only the record's fields.
//! * A name in backticks is *literal*: it means the one value that an expression would read.
//!
//! `docs/concepts/fields.md` explains the model.
//!
//! A container's label needs its full name, or a wildcard such as `labels.com.docker.*`.

use super::record_fields;
use crate::base::event::envelope::JOINED_ROWS;
use crate::base::event::field::RECORD_PREFIX;
use crate::base::event::key_path::{KeyPath, PathMatch, PathReach};
use crate::base::event::{Batch, Cell, Field, RecordField, Value, json};
use crate::base::text::ndjson::RESERVED;
use crate::base::text::template::to_utf8;
use crate::pipeline::expr::field_refs::without_backticks;
use crate::pipeline::expr::json_builder::JsonBuilder;
use crate::pipeline::expr::json_edit::{self, CoveredValue, JsonEdit, Visitor, json_of};

/// The list of [later rows](JOINED_ROWS) gets a prefix if the first row has a field of its name.
const JOINED_PREFIXES: [&str; 2] = ["", "log_"];

/// Whether a pair has the name of the list of [later rows](JOINED_ROWS).
pub fn is_joined_list(batch: &Batch, pair: usize) -> bool {
    let name = batch.text.stored(batch.pairs[pair].key).strip_suffix(JOINED_ROWS.as_bytes());
    JOINED_PREFIXES.iter().any(|prefix| name == Some(prefix.as_bytes()))
}

/// A name from the settings.
#[derive(Clone, Copy, Debug)]
pub struct FieldPath {
    /// The field of exactly this name.
    pub field: Field,
    /// The name without backticks.
    pub name: &'static str,
    reach: PathReach,
    is_literal: bool,
    /// The name after [`RECORD_PREFIX`], if it has that.
    unprefixed: Option<&'static str>,
    /// Whether the output shows a record's key of this name as `record.NAME`.
    pub is_reserved: bool,
}

/// What one event has at a path.
#[derive(Clone, Copy, Debug)]
pub struct ResolvedPath {
    /// The path's spelling in the record and in the columns.
    pub path: KeyPath<'static>,
    /// A source or a stage has given the field of this name a value outside the record.
    pub is_assigned: bool,
    /// The record, or an object in a column, has exactly this name.
    pub has_exact: bool,
    /// There are dotted keys below it.
    pub has_dotted: bool,
    /// The elements of a list have it.
    pub has_listed: bool,
    /// The index of the record's pair, if that has exactly the name and the path has no other value. An edit of the row
    /// invalidates it.
    pub only_pair: Option<usize>,
}

impl ResolvedPath {
    /// Notes a value at the path, which may be a whole pair of the record.
    #[inline]
    fn add(&mut self, covered: CoveredValue<'_>, pair: Option<usize>) {
        let is_first = !(self.has_exact || self.has_dotted || self.has_listed);
        self.only_pair = if is_first && covered.below.is_empty() { pair } else { None };

        match covered {
            CoveredValue { is_in_list: true, .. } => self.has_listed = true,
            CoveredValue { below: [], .. } => self.has_exact = true,
            _ => self.has_dotted = true,
        }
    }

    /// Whether the path covers anything beside the field's assigned value.
    pub fn covers_any(&self) -> bool {
        self.has_exact || self.has_listed || self.has_dotted
    }

    /// Whether the path's values are all in the elements of lists.
    pub fn is_only_listed(&self) -> bool {
        self.has_listed && !(self.is_assigned || self.has_exact || self.has_dotted)
    }
}

/// Whether a row may have further values of a field: from joined rows, or as `log_NAME` beside its envelope's.
#[inline(always)]
fn may_have_copies(batch: &Batch, row: usize) -> bool {
    let row = &batch.rows[row];
    row.records > 1 || row.origin != 0 && !batch.origin(row).envelope.is_empty()
}

impl FieldPath {
    /// A name in which `*` has no meaning, as the target of a write.
    pub fn new(written: &str) -> FieldPath {
        let name = without_backticks(written);
        let reach = if name == written { PathReach::DottedKeys } else { PathReach::Value };
        FieldPath { reach, is_literal: name != written, ..FieldPath::literal(Field::named(name)) }
    }

    /// A name that may have wildcards.
    pub fn with_wildcards(written: &str) -> FieldPath {
        let mut path = FieldPath::new(written);
        if !path.is_literal() && path.name.split('.').any(|part| part == "*") {
            path.reach = PathReach::Wildcards;
        }
        path
    }

    /// The literal name of a field.
    pub fn literal(field: Field) -> FieldPath {
        let name = field.name();
        FieldPath {
            field,
            name,
            reach: PathReach::Value,
            is_literal: true,
            unprefixed: name.strip_prefix(RECORD_PREFIX).filter(|rest| *rest != "*"),
            is_reserved: RESERVED.contains(&name),
        }
    }

    /// The same name for only the value that an expression reads.
    pub fn to_single(self) -> FieldPath {
        FieldPath { reach: PathReach::Value, ..self }
    }

    /// Whether it is written in backticks.
    pub fn is_literal(&self) -> bool {
        self.is_literal
    }

    /// Whether it has a wildcard.
    pub fn has_wildcards(&self) -> bool {
        self.reach == PathReach::Wildcards
    }

    /// Whether it starts with `record.`.
    pub fn is_of_record(&self) -> bool {
        self.unprefixed.is_some()
    }

    /// The name in the record.
    pub fn own_name(&self) -> &'static str {
        self.unprefixed.unwrap_or(self.name)
    }

    /// The name as it is written, with its whole reach.
    pub fn as_written(&self) -> KeyPath<'static> {
        KeyPath { text: self.name.as_bytes(), reach: self.reach }
    }

    /// The name in the record, with its whole reach.
    pub fn in_record(&self) -> KeyPath<'static> {
        KeyPath { text: self.own_name().as_bytes(), reach: self.reach }
    }

    /// Visits the name's values in the [later rows](JOINED_ROWS) of a record, and under `log_NAME`.
    pub fn visit_joined(&self, batch: &Batch, row: usize, visit: Visitor<'_>) {
        if may_have_copies(batch, row) {
            for text in self.paths_of_copies(batch, row) {
                let path = KeyPath { text: text.as_bytes(), reach: self.reach.max(PathReach::Lists) };
                record_fields::visit(batch, row, path, |covered, _| visit(covered));
            }
        }
    }

    /// Removes those values. A stage that removes or replaces a field must not leave them readable.
    #[inline(always)]
    pub fn remove_joined(&self, batch: &mut Batch, row: usize) {
        if may_have_copies(batch, row) {
            for text in self.paths_of_copies(batch, row) {
                let path = KeyPath { text: text.as_bytes(), reach: self.reach.max(PathReach::Lists) };
                record_fields::edit(batch, row, path, JsonEdit::Remove);
            }
        }
    }

    #[cold]
    fn paths_of_copies(&self, batch: &Batch, row: usize) -> Vec<String> {
        let name = self.own_name();
        let mut paths = Vec::new();
        if batch.rows[row].records > 1 {
            paths.extend(JOINED_PREFIXES.map(|prefix| format!("{prefix}{JOINED_ROWS}.{name}")));
        }

        let has =
            |key: &str| record_fields::range(batch, row).any(|pair| record_fields::has_key(batch, pair, key));
        let root = name.split('.').next().unwrap_or(name);
        if !batch.origin(&batch.rows[row]).envelope.is_empty() && (has(root) || has(name)) {
            paths.push(format!("log_{name}"));
        }
        paths
    }

    /// Finds the batch's columns that are above or below the path.
    pub fn bind(&self, batch: &Batch) -> BoundPath {
        let is_related = |field: &Field| {
            let is_open = field.known().is_none()
                || *field == Field::LABELS && self.field.is_label() && self.has_wildcards();
            is_open
                && *field != self.field
                && self.as_written().match_key(field.name().as_bytes()) != PathMatch::Unrelated
        };

        let mut columns = Vec::new();
        if !self.is_literal() && !self.is_of_record() {
            columns.extend(batch.columns().iter().map(|(field, _)| *field).filter(is_related));
        }
        BoundPath { path: *self, columns }
    }
}

/// A path in one batch.
pub struct BoundPath {
    /// The name.
    pub path: FieldPath,
    /// The columns that it covers or enters, except its own.
    pub columns: Vec<Field>,
}

impl BoundPath {
    /// Looks the path up in an event. `record.NAME` means `NAME` unless the record has the whole name, as an export does.
    #[inline]
    pub fn resolve(&self, batch: &Batch, row: usize) -> ResolvedPath {
        let found = self.resolve_as(batch, row, self.path.as_written());
        if self.path.is_of_record() && !found.covers_any() {
            return self.resolve_as(batch, row, self.path.in_record());
        }
        found
    }

    /// Looks up one spelling of the path.
    pub fn resolve_as(&self, batch: &Batch, row: usize, path: KeyPath<'static>) -> ResolvedPath {
        let mut found = self.find_values(batch, row, path);
        self.complete(batch, row, &mut found);
        found
    }

    /// Like [`BoundPath::resolve`], but only for a path that covers anything beside the field's assigned value.
    #[inline]
    pub fn resolve_covered(&self, batch: &Batch, row: usize) -> Option<ResolvedPath> {
        if self.path.is_of_record() {
            return Some(self.resolve(batch, row)).filter(ResolvedPath::covers_any);
        }

        let mut found = self.find_values(batch, row, self.path.as_written());
        if found.covers_any() {
            self.complete(batch, row, &mut found);
        }
        found.covers_any().then_some(found)
    }

    /// Looks in the record and in the other fields' columns.
    #[inline(always)]
    fn find_values(&self, batch: &Batch, row: usize, path: KeyPath<'static>) -> ResolvedPath {
        let mut found = ResolvedPath {
            path,
            is_assigned: false,
            has_exact: false,
            has_dotted: false,
            has_listed: false,
            only_pair: None,
        };
        record_fields::visit(batch, row, path, |covered, pair| found.add(covered, pair));
        self.visit_columns(batch, row, path, &mut |covered| found.add(covered, None));
        found
    }

    /// Looks for the field's assigned value.
    #[inline(always)]
    fn complete(&self, batch: &Batch, row: usize, found: &mut ResolvedPath) {
        let field = self.path.field;
        let has_store = field.known().is_some() || batch.columns().iter().any(|(other, _)| *other == field);
        found.is_assigned = has_store && !matches!(batch.assigned_value(row, field), Value::Missing);
    }

    /// Whether the record's key of this name is another field than the built-in one, as `record.level` is beside `level`.
    #[inline]
    pub fn has_namesake(&self, batch: &Batch, row: usize, found: &ResolvedPath) -> bool {
        if !(self.path.is_reserved && found.is_assigned && found.has_exact) || self.path.is_literal() {
            return false;
        }

        // An envelope may repeat the built-in field.
        let own = batch.own_value(&batch.rows[row], self.path.name.as_bytes());
        to_utf8(own, &mut Vec::new()) != to_utf8(batch.assigned_value(row, self.path.field), &mut Vec::new())
    }

    /// Visits the values that a spelling of the path covers, except the field's assigned one.
    pub fn visit(&self, batch: &Batch, row: usize, path: KeyPath<'_>, visit: Visitor<'_>) {
        record_fields::visit(batch, row, path, |covered, _| visit(covered));
        self.visit_columns(batch, row, path, visit);
    }

    #[inline(always)]
    fn visit_columns(&self, batch: &Batch, row: usize, path: KeyPath<'_>, visit: Visitor<'_>) {
        for field in &self.columns {
            let value = batch.assigned_value(row, *field);
            if value != Value::Missing {
                json_edit::visit_member(path, field.name().as_bytes(), value, visit);
            }
        }
    }

    /// The value with exactly this spelling, in the record or in an object of a column.
    pub fn exact_value<'b>(&self, batch: &'b Batch, row: usize, path: KeyPath<'_>) -> Value<'b> {
        let in_columns =
            self.columns.iter().filter_map(|field| match path.match_key(field.name().as_bytes()) {
                PathMatch::Enters(rest) => {
                    Some(json::get_path(json_of(batch.assigned_value(row, *field)), rest.text))
                }
                _ => None,
            });
        let mut values = std::iter::once(batch.own_value(&batch.rows[row], path.text)).chain(in_columns);
        values.find(|value| *value != Value::Missing).unwrap_or(Value::Missing)
    }

    /// Edits the values that [`BoundPath::visit`] visits.
    pub fn edit(&self, batch: &mut Batch, row: usize, path: KeyPath<'_>, edit: JsonEdit<'_>) {
        record_fields::edit(batch, row, path, edit);
        for field in &self.columns {
            edit_column(batch, row, *field, path, edit);
        }
    }

    /// Removes the values that have just been found.
    #[inline]
    pub fn remove(&self, batch: &mut Batch, row: usize, found: &ResolvedPath) {
        match found.only_pair {
            Some(pair) => record_fields::remove_pair(batch, row, pair),
            None => self.edit(batch, row, found.path, JsonEdit::Remove),
        }
    }

    /// The same, but a [namesake](BoundPath::has_namesake) stays.
    #[inline]
    pub fn remove_except_namesake(&self, batch: &mut Batch, row: usize, found: &ResolvedPath) {
        if !self.has_namesake(batch, row, found) {
            return self.remove(batch, row, found);
        }
        record_fields::retain(batch, row, |batch, pair| {
            let is_covered = found.path.covers(batch.text.plain(batch.pairs[pair].key, &mut Vec::new()));
            !is_covered || record_fields::has_key(batch, pair, self.path.name)
        });
    }

    /// Writes the values of a path that has no single one: those of lists as a list, and dotted keys as an object.
    pub fn gather<'o>(&self, batch: &Batch, row: usize, out: &'o mut Vec<u8>) -> Option<Value<'o>> {
        let found = self.resolve(batch, row);
        if found.is_assigned || found.has_exact || !found.covers_any() {
            return None;
        }

        let mut all = if found.has_listed { JsonBuilder::list(out) } else { JsonBuilder::object(out) };
        let mut fits = true;
        self.visit(batch, row, found.path, &mut |CoveredValue { value, below, .. }| {
            let added = match below {
                [] => all.push(value),
                [_dot, key @ ..] if found.has_listed => {
                    let mut buffer = Vec::new();
                    let mut element = JsonBuilder::object(&mut buffer);
                    element.insert(key, value).and_then(|()| all.push(element.finish()))
                }
                [_dot, key @ ..] => all.insert(key, value),
            };
            fits &= added.is_some();
        });
        fits.then(|| all.finish())
    }
}

/// Edits what a path covers of a row's value in a column.
pub fn edit_column(batch: &mut Batch, row: usize, field: Field, path: KeyPath<'_>, edit: JsonEdit<'_>) {
    let json = json_of(batch.assigned_value(row, field));
    let mut edited = Vec::new();
    let cell = match path.match_member(field.name().as_bytes(), json) {
        PathMatch::Covers { .. } if matches!(edit, JsonEdit::Remove) => Cell::Missing,
        PathMatch::Enters(rest) if json_edit::write_edited(json, rest, edit, &mut edited) => {
            Cell::Json(batch.text.push(&edited))
        }
        _ => return,
    };

    batch.spread_column(field);
    batch.set(row, field, cell);
}

/// Stores JSON after a key, as a record has it, and returns both. The key shows where the text has the value.
pub fn store_member(batch: &mut Batch, escaped_key: &[u8], json: &[u8]) -> RecordField {
    let member = batch.text.push(&[b"\"", escaped_key, b"\":", json].concat());
    RecordField {
        key: member.slice(1, 1 + escaped_key.len()).escaped(true),
        value: Cell::Json(member.slice(member.len() - json.len(), member.len())),
    }
}

/// Moves a cell's text from `buffer`, in which [`Value::to_cell`] has put it, into the batch. A value that borrows from the
/// batch cannot be stored in one step.
pub fn store(batch: &mut Batch, cell: Cell, buffer: &[u8]) -> Cell {
    match cell {
        Cell::Text(span) => {
            Cell::Text(batch.text.push(&buffer[span.start()..][..span.len()]).escaped(span.is_escaped()))
        }
        Cell::Json(span) => Cell::Json(batch.text.push(&buffer[span.start()..][..span.len()])),
        scalar => scalar,
    }
}
