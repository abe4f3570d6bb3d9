//! `unnest`: one event per element of a list, for pipelines and for `mcpp query`.
//!
//! * Any value but a list counts as a list of one.
//! * The stage loses nothing: an event without elements, or beyond a limit, passes as it is. A query has no limits,
//!   and gives no row for an event without elements.
//! * An element's id depends only on its record's id and its place in the list.
//!
//! With two nested `unnest` stages, the `kafka` source may not recognise all events that are repeated after a kill.

use std::sync::OnceLock;

use xxhash_rust::xxh3::xxh3_64_with_seed;

use super::fields::field_path::FieldPath;
use super::fields::record_fields;
use super::{Map, Stage, StageKind};
use crate::base::config::{Diags, Settings};
use crate::base::event::{
    Batch, Cell, Column, EventId, Field, FieldType, Presence, RecordField, Row, RowFlags, Schema, Span, Value,
};
use crate::base::text::human::message_is_whole_record;
use crate::base::text::template::write_value;
use crate::pipeline::expr::json_edit::JsonEdit;
use crate::pipeline::expr::{EvalScratch, Expr, ValueExpr, elements, plain, report};
use crate::pipeline::stages::watch::{StepList, Steps};

/// `unnest`
pub const KIND: StageKind = StageKind {
    name: "unnest",
    summary: "makes one event of each element of a list",
    schema: || schemars::schema_for!(UnnestSettings),
    build,
};

/// The most elements of one list. Their numbers must fit into an [`EventKey`](crate::base::event::EventKey).
const MAX_ELEMENTS: usize = 4000;

/// The most bytes that the copies of one event, and those of a batch, may repeat.
const MAX_EVENT_BYTES: usize = 16 << 20;
const MAX_BATCH_BYTES: usize = 256 << 20;

/// The rows of one batch of a query stand for about this many bytes.
const PART_BYTES: usize = 4 << 20;

/// The fields that count a call. Only the first copy has them.
const COUNTED: [Field; 5] =
    [Field::TOOL_CALL, Field::TOOL_ERROR, Field::TOOL_FAULT, Field::TOOL_DURATION, Field::TOOL_END];

/// Makes one event of each element of a list, each with its own stable id. Without `as`, the element is named like the last
/// part of the field. Put it after `extract` and `redact`, which need the whole record. An event passes unchanged if its list
/// is empty or missing. It also does, with a warning, if it has over 4,000 elements or its copies would exceed 16 MiB.
///
/// Example: `unnest: items as item`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct UnnestSettings(String);

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let UnnestSettings(text) = settings.read(diags)?;
    let is_name =
        |name: &str| name.trim().chars().all(|letter| letter.is_alphanumeric() || "_.`".contains(letter));
    let (list, name) = text.rsplit_once(" as ").filter(|(_, name)| is_name(name)).unzip();
    let list = ValueExpr::from(Expr::from_setting(list.unwrap_or(&text), settings, &[], diags)?);

    let name = name.or_else(|| list.as_field()?.name().rsplit('.').next()).unwrap_or_default();
    let name = Field::named(name.trim().trim_matches('`'));
    if name.name().is_empty() || name.known().is_some() {
        let help = Some("end it with `as item`".to_owned());
        diags.error(settings.range(), "the elements need a name that is not built in", "here", help);
        return None;
    }

    Some(Stage::Map(Box::new(Unnest { steps: Steps::default(), list, name, warned: OnceLock::new() })))
}

struct Unnest {
    list: ValueExpr,
    name: Field,
    steps: Steps,
    /// Set once a limit was logged.
    warned: OnceLock<()>,
}

impl Map for Unnest {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let (ty, problems) = self.list.check(input);
        report(problems, settings, &[], diags);
        if let Some(ty) = ty.filter(|ty| *ty != FieldType::Json) {
            let help = Some("make a list with split(…) or parse_json(…)".to_owned());
            diags.error(settings.range(), format!("expected a list, found {ty}"), "no list", help);
        }

        let mut schema = input.clone();
        schema.set(self.name, FieldType::Json, Presence::Maybe, KIND.name);
        schema.open = true;
        schema.unnested = true;
        schema.lost_by_joining = Some(KIND.name);
        schema
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.steps = list.value(&self.list, &[], true);
    }

    fn apply(&self, batch: &mut Batch) {
        self.steps.observe(batch);

        let mut copies = Copies::new(batch, self.name.name());
        let mut scratch = EvalScratch::default();
        let mut element_rows = Vec::new();
        let mut room = MAX_BATCH_BYTES;
        for (at, row) in batch.rows.iter().enumerate() {
            let list = if row.alive() { self.list.eval(batch, at, &mut scratch) } else { None };
            let values = Vec::from_iter(list.into_iter().flat_map(values_of).take(MAX_ELEMENTS + 1));
            if values.is_empty() {
                copies.push(at, *row);
                continue;
            }

            let shared = self.without_list(&mut copies.out, batch, row);
            let bytes = values.len() * size_of_copy(&copies.out, &shared);
            if values.len() > MAX_ELEMENTS || bytes > room.min(MAX_EVENT_BYTES) {
                self.report_limit(&mut copies.out);
                copies.push(at, *row);
                continue;
            }

            room -= bytes;
            copies.out.counts.emitted += values.len() as u64 - 1;
            let id = EventId::from_row(batch, row).0.to_le_bytes();
            for (number, value) in (0_u32..).zip(values) {
                let position = xxh3_64_with_seed(&id, number.into());
                let copy = Row { key: row.key.to_element(number), position, ..shared };
                let copy = with_own_text(&mut copies.out, copy, value);
                element_rows.push(copies.out.rows.len() as u32);
                copies.push_element(at, copy, value);
            }
        }
        *batch = copies.finish(batch, &COUNTED);

        // A column would hide the element, or repeat the list.
        for field in self.list.as_field().into_iter().chain([self.name]) {
            let mut cells = match batch.column(field).cloned() {
                Some(Column::Sparse(cells)) => cells,
                Some(Column::All(constant)) => batch.spread(&constant),
                None => continue,
            };
            cells.retain(|(row, _)| element_rows.binary_search(row).is_err());
            batch.set_column(field, Column::Sparse(cells));
        }
    }
}

impl Unnest {
    /// The row without its list, and without a message that is the whole record. Each copy would repeat them.
    fn without_list(&self, out: &mut Batch, batch: &Batch, row: &Row) -> Row {
        let mut shared = Row { fields_start: out.pairs.len() as u32, ..*row };
        out.pairs.extend_from_slice(batch.record_fields(row));
        let is_source = |pair: &RecordField| row.message == row.raw || row.message.contains(pair.key);
        if row.flags.has(RowFlags::JSON)
            && batch.record_fields(row).first().is_some_and(is_source)
            && message_is_whole_record(batch, row)
        {
            shared.message = Span::EMPTY;
        }

        let Some(field) = self.list.as_field() else { return shared };
        let at = out.rows.len();
        out.rows.push(shared);
        let list = FieldPath::literal(field).bind(out).resolve(out, at).path;
        record_fields::edit(out, at, list, JsonEdit::Remove);
        out.rows.remove(at)
    }

    fn report_limit(&self, batch: &mut Batch) {
        batch.counts.type_misses += 1;
        if self.warned.set(()).is_ok() {
            tracing::warn!(
                log = %batch.partition.name,
                "`unnest` leaves an event whole that has over {MAX_ELEMENTS} elements, or whose copies would be too large; \
                 log shorter lists, or drop large fields first"
            );
        }
    }
}

fn size_of_copy(batch: &Batch, row: &Row) -> usize {
    let size = |pair: &RecordField| match pair.value {
        Cell::Text(span) | Cell::Json(span) => size_of::<RecordField>() + pair.key.len() + span.len(),
        _ => size_of::<RecordField>() + pair.key.len(),
    };
    size_of::<Row>() + row.message.len() + batch.record_fields(row).iter().map(size).sum::<usize>()
}

/// Makes the message and the element a copy's raw text. Without a message, the element stands in for it.
fn with_own_text(batch: &mut Batch, row: Row, element: Value<'_>) -> Row {
    let mut text = Vec::new();
    write_value(batch.cell_value(Cell::Text(row.message)), &mut text);
    let message_len = text.len();
    text.extend((message_len > 0).then_some(b' '));
    write_value(plain(element, &mut Vec::new()).unwrap_or(element), &mut text);

    let raw = batch.text.push(&text);
    Row { raw, message: if message_len > 0 { raw.slice(0, message_len) } else { raw }, ..row }
}

/// Passes on batches of limited size, in which each element of `list` is the field `name` of a copy of its row.
pub fn in_parts(batch: &Batch, list: &ValueExpr, name: &str, next: &mut dyn FnMut(Batch)) {
    let mut copies = Copies::new(batch, name);
    let mut size = 0;
    let mut scratch = EvalScratch::default();
    for at in batch.alive() {
        let row = batch.rows[at];
        for value in list.eval(batch, at, &mut scratch).into_iter().flat_map(values_of) {
            copies.push_element(at, row, value);
            size += size_of::<Row>() + size_of_val(batch.record_fields(&row)) + row.raw.len();
            if size > PART_BYTES {
                next(std::mem::replace(&mut copies, Copies::new(batch, name)).finish(batch, &[]));
                size = 0;
            }
        }
    }
    next(copies.finish(batch, &[]));
}

fn values_of(list: Value<'_>) -> impl Iterator<Item = Value<'_>> {
    let listed = elements(list);
    let single = listed.is_none().then_some(list);
    listed.into_iter().flatten().map(Value::Json).chain(single)
}

/// A batch whose rows are made from those of another.
struct Copies<'a> {
    out: Batch,
    /// The source of each row.
    sources: Vec<u32>,
    name: &'a str,
    key: Span,
    scratch: Vec<u8>,
}

impl<'a> Copies<'a> {
    fn new(batch: &Batch, name: &'a str) -> Copies<'a> {
        let mut out = batch.clone();
        out.rows.clear();
        let key = out.text.push(name.as_bytes());
        Copies { out, sources: Vec::new(), name, key, scratch: Vec::new() }
    }

    fn push(&mut self, source: usize, row: Row) {
        self.out.rows.push(row);
        self.sources.push(source as u32);
    }

    fn push_element(&mut self, source: usize, row: Row, element: Value<'_>) {
        let Batch { pairs, text, .. } = &mut self.out;
        let start = pairs.len();
        for at in (row.fields_start as usize..).take(row.fields_len.min(u16::MAX - 1).into()) {
            if !text.view().equals(pairs[at].key, self.name.as_bytes()) {
                pairs.push(pairs[at]);
            }
        }
        let value = plain(element, &mut self.scratch).map(|value| value.to_cell(&mut text.side));
        pairs.extend(value.map(|value| RecordField { key: self.key, value }));

        let fields_len = (pairs.len() - start) as u16;
        self.push(source, Row { fields_start: start as u32, fields_len, ..row });
    }

    /// Gives each row the cells of its source. Only the first copy gets those of the `unique` fields.
    fn finish(mut self, batch: &Batch, unique: &[Field]) -> Batch {
        for (field, column) in batch.columns() {
            let Column::Sparse(cells) = column else { continue };
            let mut copied = Vec::new();
            for (source, cell) in cells {
                let first = self.sources.partition_point(|other| other < source);
                let rows = (first..self.sources.len()).take_while(|row| self.sources[*row] == *source);
                let count = if unique.contains(field) { 1 } else { usize::MAX };
                copied.extend(rows.take(count).map(|row| (row as u32, *cell)));
            }
            self.out.set_column(*field, Column::Sparse(copied));
        }
        self.out
    }
}
