//! `parse: { field: … }`: parses the text of one field.
//!
//! * It joins no lines. Earlier values matter only for the scale of the event's level.
//! * Text that does not have the format leaves the event unchanged and is counted as unparsed.

use std::sync::Arc;

use serde::Deserialize;

use super::Parse;
use super::json::{ExtraFields, push_members};
use super::record::{RecordContext, RecordParser};
use super::settings::{ParseFormat, ParseOptions};
use crate::base::config::{Diags, Settings};
use crate::base::event::time_resolution::ZoneState;
use crate::base::event::{
    Batch, Cell, EventKey, Field, FieldType, Levels, NO_TIME, Nanos, Presence, RecordField, Row, RowFlags,
    Schema, Span, StageState, Value, json,
};
use crate::base::lexer::date_order::DateOrders;
use crate::base::text::template::write_value;
use crate::pipeline::expr::field_refs;
use crate::pipeline::expr::json_builder::JsonBuilder;
use crate::pipeline::grammar::level_scale::LevelScale;
use crate::pipeline::stages::fields::field_writer::FieldWriter;
use crate::pipeline::stages::fields::record_fields;
use crate::pipeline::stages::watch::{StepList, Steps};
use crate::pipeline::stages::{Scan, Stage};

/// The built-in fields that a format may find.
const BUILT_IN: [Field; 4] = [Field::TIMESTAMP, Field::LEVEL, Field::MESSAGE, Field::LOGGER];

/// Where the result goes.
#[derive(Clone, Copy, PartialEq, Eq)]
enum ParseTarget {
    /// Built-in fields and record fields.
    Event,
    /// Record fields only.
    Record,
    Object(Field),
}

struct FieldParse {
    parse: Parse,
    field: Field,
    target: ParseTarget,
    steps: Steps,
}

/// The result for one value.
struct ParsedField {
    /// The values of [`BUILT_IN`].
    built_in: [Cell; 4],
    /// The index of its first pair. The pairs extend to the end of [`Batch::pairs`].
    first_pair: usize,
}

pub(super) fn build(
    mut parse: Parse,
    options: ParseOptions,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<Stage> {
    let Some(field) = options.field.as_deref().map(Field::named) else {
        diags.error(
            settings.key_at(&["into"]),
            "`into` needs `field`",
            "nothing to parse",
            Some("add `field: message`".into()),
        );
        return None;
    };
    if field == Field::ID {
        let help = Some("write `record.id` for a record's own field".into());
        diags.warning(
            settings.range_at(&["field"]),
            "the event's `id` has nothing to parse",
            "has no effect",
            help,
        );
    }
    for key in ["multiline", "flush_pattern", "max_record"]
        .into_iter()
        .filter(|key| settings.node.get(key).is_some())
    {
        let help = Some("move it to the `parse` that reads the lines".into());
        diags.error(
            settings.key_at(&[key]),
            format!("`{key}` does not apply to one field"),
            "joins lines",
            help,
        );
    }
    let target = match options.into.as_deref() {
        None => ParseTarget::Event,
        Some("record") => ParseTarget::Record,
        Some(name) if name.is_empty() || Field::named(name).known().is_some() => {
            let help = Some("choose a name that is not built in, or leave out `into`".into());
            diags.error(
                settings.range_at(&["into"]),
                format!("`{name}` cannot hold an object"),
                "invalid target",
                help,
            );
            return None;
        }
        Some(name) => ParseTarget::Object(Field::named(name)),
    };
    if let ParseFormat::Rule(rule) = &mut parse.format
        && target != ParseTarget::Event
    {
        *rule = Arc::new(rule.without_built_in_fields());
    }
    Some(Stage::Scan(Box::new(FieldParse { parse, field, target, steps: Steps::default() })))
}

/// The scale of the levels in a partition's values.
#[derive(Clone, Debug, Default)]
struct FieldScale(LevelScale);

impl StageState for FieldScale {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    fn save(&self) -> serde_json::Value {
        match self.0 {
            LevelScale::Unused { .. } => serde_json::Value::Null,
            scale => serde_json::json!(scale),
        }
    }

    fn restore(saved: &serde_json::Value) -> Result<FieldScale, String> {
        let scale = Option::<LevelScale>::deserialize(saved).map_err(|error| format!("parse: {error}"))?;
        Ok(FieldScale(scale.unwrap_or_default()))
    }
}

impl Scan for FieldParse {
    type State = FieldScale;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        field_refs::check_field(self.field.name(), settings.range_at(&["field"]), input, diags);
        let mut schema = input.clone();
        (schema.open, schema.lost_by_joining) = (true, Some("parse"));
        match self.target {
            ParseTarget::Object(field) => schema.set(field, FieldType::Json, Presence::Maybe, "parse"),
            ParseTarget::Record => {}
            ParseTarget::Event => {
                for field in BUILT_IN.into_iter().filter(|field| input.get(*field).is_none()) {
                    schema.set_known(field, Presence::Maybe, "parse");
                }
                if let ParseFormat::Rule(rule) = &self.parse.format {
                    rule.describe(&mut schema);
                }
            }
        }
        schema
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.steps = list.field(self.field.name(), &["field"]);
        self.parse.watch_format(list);
    }

    fn apply(&self, state: &mut FieldScale, batch: &mut Batch, _now: Nanos) {
        self.steps.observe(batch);
        batch.keeps_text |= self.parse.keeps_text;
        batch.parsed_fields.push(self.field);
        let fields = match &self.target {
            ParseTarget::Event => &BUILT_IN[..],
            ParseTarget::Record => &[],
            ParseTarget::Object(field) => std::slice::from_ref(field),
        };
        let writers =
            fields.iter().map(|field| FieldWriter::new(batch, *field).for_parsed_values()).collect();
        let mut work = FieldParseBatch {
            stage: self,
            writers,
            parser: RecordParser::default(),
            scale: &mut state.0,
            buffer: Vec::new(),
        };
        let name = self.field.name();
        let mut has_matched = false;
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            let value = batch.value_named(row, self.field, name);
            if value != Value::Missing {
                work.buffer.clear();
                write_value(value, &mut work.buffer);
                let text = batch.text.push(&work.buffer);
                match work.parse(batch, row, text) {
                    Some(()) => has_matched = true,
                    None => batch.counts.unparsed += 1,
                }
            }
        }
        self.parse.matches.report(batch, self.field, |_| has_matched);
    }
}

/// Context for processing one batch.
struct FieldParseBatch<'a> {
    stage: &'a FieldParse,
    /// For the target's built-in fields, or for its object.
    writers: Vec<FieldWriter>,
    parser: RecordParser,
    scale: &'a mut LevelScale,
    buffer: Vec<u8>,
}

impl FieldParseBatch<'_> {
    fn parse(&mut self, batch: &mut Batch, row: usize, text: Span) -> Option<()> {
        let may_be_json = matches!(self.stage.parse.format, ParseFormat::Auto | ParseFormat::Json);
        // An object's members are validated as they are added.
        if may_be_json
            && self.stage.target == ParseTarget::Record
            && let Some((first_pair, _)) = push_members(batch, text)
        {
            return append_pairs(batch, row, first_pair as usize);
        }
        let json = may_be_json.then(|| as_json(batch, text)).flatten();
        match (self.stage.target, json) {
            (ParseTarget::Object(_), Some(json)) => self.writers[0].write(batch, row, Cell::Json(json)),
            (ParseTarget::Object(_), None) => {
                let first_pair = self.read_pairs(batch, row, text)?;
                let (mut object, mut key) = (JsonBuilder::object(&mut self.buffer), Vec::new());
                for pair in &batch.pairs[first_pair..] {
                    object.insert(batch.text.plain(pair.key, &mut key), batch.cell_value(pair.value))?;
                }
                let object = object.finish().to_cell(&mut batch.text.side);
                self.writers[0].write(batch, row, object);
            }
            (ParseTarget::Record, _) => {
                let first_pair = match json {
                    Some(json) => push_members(batch, json)?.0 as usize,
                    None => self.read_pairs(batch, row, text)?,
                };
                append_pairs(batch, row, first_pair)?;
            }
            (ParseTarget::Event, _) => {
                let parsed = self.read(batch, row, json.unwrap_or(text))?;
                append_pairs(batch, row, parsed.first_pair)?;
                for (writer, cell) in
                    self.writers.iter().zip(parsed.built_in).filter(|(_, cell)| *cell != Cell::Missing)
                {
                    writer.write(batch, row, cell);
                }
            }
        }
        Some(())
    }

    /// Parses text as a record of its own.
    fn read(&mut self, batch: &mut Batch, row: usize, text: Span) -> Option<ParsedField> {
        let Parse { format, zone, date_order, .. } = &self.stage.parse;
        let mut line =
            Row { raw: text, message: text, engine_time: NO_TIME, timestamp: NO_TIME, ..Row::default() };
        let date_orders = date_order.unwrap_or(DateOrders::ANY);
        let mut zone_state =
            ZoneState { last: batch.rows[row].timestamp, date_orders, ..ZoneState::default() };
        let context = RecordContext {
            format,
            zone: *zone,
            has_ansi: false,
            dropped_levels: Levels::default(),
            scale: *self.scale,
        };
        let ExtraFields { logger, level_text, .. } =
            self.parser.read_line(batch, &mut line, &mut zone_state, context);
        if line.flags.has(RowFlags::JSON) {
            *self.scale = self.scale.after(batch.text.stored(level_text), batch.text.stored(text));
        }
        if line.origin != 0 {
            batch.rows[row].origin = line.origin;
        }
        let (first_pair, start) = (batch.pairs.len(), line.fields_start as usize);
        batch.pairs.extend_from_within(start..start + usize::from(line.fields_len));
        let built_in = [
            (line.timestamp != NO_TIME).then_some(Cell::Time(line.timestamp)),
            line.level.map(Cell::Level),
            (1..text.len()).contains(&line.message.len()).then_some(Cell::Text(line.message)),
            (!logger.is_empty()).then_some(Cell::Text(logger)),
        ];
        line.flags
            .has(RowFlags::PARSED)
            .then(|| ParsedField { built_in: built_in.map(Option::unwrap_or_default), first_pair })
    }

    /// Like [`Self::read`], with the built-in fields as further pairs. Returns the index of the first pair.
    fn read_pairs(&mut self, batch: &mut Batch, row: usize, text: Span) -> Option<usize> {
        let parsed = self.read(batch, row, text)?;
        for (field, value) in
            BUILT_IN.into_iter().zip(parsed.built_in).filter(|(_, cell)| *cell != Cell::Missing)
        {
            let key = batch.text.push(field.name().as_bytes());
            batch.pairs.push(RecordField { key, value });
        }
        Some(parsed.first_pair)
    }
}

/// The text without surrounding white space, if it is a JSON object or list.
fn as_json(batch: &Batch, text: Span) -> Option<Span> {
    let stored = batch.text.stored(text);
    let (start, trimmed) = (stored.len() - stored.trim_ascii_start().len(), stored.trim_ascii());
    (matches!(trimmed, [b'{' | b'[', ..]) && json::is_value(trimmed))
        .then(|| text.slice(start, start + trimmed.len()))
}

/// Adds the pairs from `first` on after a row's own, because the last of equal names wins. `None` if they are too many.
fn append_pairs(batch: &mut Batch, row: usize, first: usize) -> Option<()> {
    let own = record_fields::range(batch, row);
    let len = u16::try_from(batch.pairs.len() - first + own.len()).ok().filter(|len| *len < u16::MAX)?;
    batch.pairs.extend_from_within(own.clone());
    batch.pairs[first..].rotate_right(own.len());
    (batch.rows[row].fields_start, batch.rows[row].fields_len) = (first as u32, len);
    Some(())
}
