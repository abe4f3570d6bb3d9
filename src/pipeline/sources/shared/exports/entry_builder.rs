//! Turns a record of an export into an [`Entry`] for the sort: reads its time, and renders the fields that unwrapping leaves.

use std::borrow::Cow;

use super::ExportOptions;
use super::entry::{Entry, Provenance};
use crate::base::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::base::event::{Level, NO_TIME, Nanos, time};
use crate::base::lexer::timestamp::{self, LineTime};
use crate::pipeline::sources::shared::envelope::catalog::Form;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value};
use crate::pipeline::sources::shared::envelope::layout::{EnvelopeLayout, Part};
use crate::pipeline::sources::shared::envelope::parts::{
    Parts, to_class, to_id, to_number, to_text, to_true,
};
use crate::pipeline::sources::shared::envelope::unwrapper::{Unwrapped, Unwrapper};

/// Limit on the fields beside a line: half of the decoder's limit on both.
pub(super) const MAX_FIELD_BYTES: usize = crate::pipeline::sources::shared::decode::DEFAULT_LINE_LIMIT / 2;

/// The facts about a record that its [`Entry`] does not keep.
#[derive(Clone, Copy, Default)]
pub(super) struct RecordFacts {
    pub time: Option<Nanos>,
    /// Whether it had text in a field for its line.
    pub has_line: bool,
    /// Whether mcpp has counted a call, a failure or a duration for it.
    pub has_counts: bool,
    /// Whether it has lost long fields.
    pub is_shortened: bool,
}

/// Builds the entries of one export.
pub(super) struct EntryBuilder<'l> {
    layout: &'l EnvelopeLayout,
    /// Its values are all texts.
    is_table: bool,
    zone: Option<DefaultZone>,
    zone_state: ZoneState,
    unwrapper: Unwrapper,
    /// The writer of the first record. Its entries get the number 0, which takes no room in their lines.
    first_writer: Option<u64>,
    envelope: Vec<u8>,
    hidden: Vec<u8>,
}

impl<'l> EntryBuilder<'l> {
    pub fn new(form: &'l Form, options: &ExportOptions) -> EntryBuilder<'l> {
        let mut zone_state = ZoneState::default();
        zone_state.date_orders = options.date_orders.unwrap_or(zone_state.date_orders);
        EntryBuilder {
            layout: &form.layout,
            is_table: form.table,
            zone: options.zone.filter(|_| !form.utc),
            zone_state,
            unwrapper: Unwrapper::default(),
            first_writer: None,
            envelope: Vec::new(),
            hidden: Vec::new(),
        }
    }

    /// Whether a date's day and month may be swapped.
    pub fn has_guessed_order(&self) -> bool {
        self.zone_state.guessed_order
    }

    /// Appends a record's encoded [`Entry`] to `out`. A record without a line is its own line.
    pub fn build(&mut self, fields: Fields<'_>, out: &mut Vec<u8>) -> RecordFacts {
        let mut parts = Parts::open(fields, self.layout);
        let time = self.take_time(&mut parts);
        let Unwrapped { line, origin, stream, level, writer, copied } = self.unwrapper.unwrap(&mut parts);
        let sequence = parts.find(Part::Sequence, to_number).map(|(_, number)| number as u64);
        parts.fields.retain(|key, value| {
            copied.binary_search_by(|other| other.as_str().cmp(key)).is_err() && !value.is_empty()
        });

        if self.is_table {
            parts.fields.values_mut().for_each(open_object);
        }

        let has_line = line.as_ref().is_some_and(|line| !line.is_empty());
        let text = match line {
            Some(line) => line,
            None if is_own_event(&parts) => "".into(),
            None => Value::Object(std::mem::take(&mut parts.fields)).to_string().into(),
        };
        let has_counts = has_counts(&parts);
        let provenance = find_provenance(&parts, origin.deployment.is_some() || level.is_some());
        let has_error = parts.fields.member("error").is_some();

        let is_shortened = self.render_fields(parts.fields, level);
        let entry = Entry {
            provenance,
            has_error,
            level,
            sequence,
            writer: writer ^ *self.first_writer.get_or_insert(writer),
            stream: stream.as_str().unwrap_or_default().as_bytes(),
            origin: [&origin.deployment, &origin.template, &origin.container].map(as_bytes),
            envelope: &self.envelope,
            hidden: &self.hidden,
            line: text.as_bytes(),
            verbatim: b"",
        };
        entry.encode(out);
        RecordFacts { time, has_line, has_counts, is_shortened }
    }

    /// Fills `envelope` and `hidden`. Returns whether fields were dropped to leave room for the line.
    fn render_fields(&mut self, mut fields: Fields<'_>, level: Option<Level>) -> bool {
        let mut hidden = Fields::default();
        // An event's id would be taken for a request's.
        for key in ["_id", "id"] {
            if let Some(id) = fields.member(key).and_then(to_id) {
                hidden.insert(key, Value::String(id));
                fields.take_member(key);
            }
        }
        fields.take_member("_id");

        if let Some(level) = level {
            if let Some(own) = fields.take_member("level") {
                hidden.insert("level", own);
            }
            fields.insert("level", Value::text(level.as_str()));
        }

        render_limited(hidden, &mut self.hidden) | render_limited(fields, &mut self.envelope)
    }

    fn read_time(&mut self, value: &Value<'_>) -> Option<Nanos> {
        let text = match value {
            Value::Number(digits) if digits.contains(['e', 'E']) => {
                value.as_number::<f64>()?.to_string().into()
            }
            // A spreadsheet's `1.77311E+12` has lost its digits.
            _ => to_text(value).filter(|text| !text.contains("E+"))?,
        };
        let kibana = || chrono::NaiveDateTime::parse_from_str(&text, "%b %d, %Y @ %H:%M:%S%.f").ok();
        let found = timestamp::parse_time(text.as_bytes())
            .or_else(|| timestamp::parse_epoch_text(text.as_bytes()))
            .or_else(|| timestamp::parse_time(kibana()?.to_string().as_bytes()))
            .or_else(|| timestamp::parse_time(format!("{text}:00").as_bytes()))
            .filter(|found| !matches!(found, LineTime::OfDay(_) | LineTime::NoYear { .. }))?;
        self.resolve(found)
    }

    /// Completes a time with the zone and the dates of the export.
    pub fn resolve(&mut self, found: LineTime) -> Option<Nanos> {
        resolve(found, NO_TIME, time::process_start(), self.zone, &mut self.zone_state).0
    }

    /// Takes the time, and the service's other spellings of it.
    fn take_time(&mut self, parts: &mut Parts<'_, '_>) -> Option<Nanos> {
        if let Some(Value::String(date)) = parts.fields.member("date")
            && let Some(Value::String(time)) = parts.fields.member("time")
            && !date.contains(':')
            && time.find(':').is_some_and(|colon| colon <= 2)
        {
            parts.fields.insert("time", Value::text(format!("{} {time}", date.trim())));
            parts.fields.take_member("date");
        }

        let time = parts.take(Part::Time, |value| self.read_time(value))?;
        for key in ["date", "time"] {
            let other = parts.fields.member(key).and_then(|value| self.read_time(value));
            if other.is_some_and(|other| other.abs_diff(time) < 1_000_000) {
                parts.fields.take_member(key);
            }
        }
        Some(time)
    }
}

/// Replaces a cell that holds a JSON object by that object.
fn open_object(cell: &mut Value<'_>) {
    let text = cell.as_str().filter(|text| text.starts_with('{'));
    if let Some(members) = text.and_then(Fields::parse).map(Fields::into_owned) {
        *cell = Value::Object(members);
    }
}

fn as_bytes<'t>(text: &'t Option<Cow<'_, str>>) -> &'t [u8] {
    text.as_deref().unwrap_or_default().as_bytes()
}

/// Replaces `out` by the fields, or by nothing if there are none. Returns whether the longest ones did not fit.
fn render_limited(mut fields: Fields<'_>, out: &mut Vec<u8>) -> bool {
    out.clear();
    if !fields.is_empty() {
        fields.write(out);
    }
    if out.len() <= MAX_FIELD_BYTES {
        return false;
    }

    let sizes =
        fields.iter().map(|(key, value)| Value::text(key).to_string().len() + value.to_string().len() + 2);
    let mut by_size = Vec::from_iter(sizes.zip(fields.iter()));
    by_size.sort_by_key(|(size, _)| *size);
    let mut total = 1;
    by_size.retain(|(size, _)| {
        total += size;
        total <= MAX_FIELD_BYTES
    });
    fields = by_size.into_iter().map(|(_, (key, value))| (key.to_owned(), value.clone())).collect();
    render_limited(fields, out);
    true
}

/// Whether one of mcpp's sinks has stored a record that has no line.
fn is_own_event(parts: &Parts<'_, '_>) -> bool {
    parts.has(Part::Id, to_id) && parts.fields.get("mcp").is_some()
        || has_counts(parts)
        || parts.fields.get("mcp.kind").is_some()
}

fn has_counts(parts: &Parts<'_, '_>) -> bool {
    parts.has(Part::Call, to_true)
        || parts.has(Part::Id, to_id)
            && (parts.has(Part::Error, to_class)
                || parts.has(Part::Milliseconds, to_number)
                || parts.has(Part::Nanoseconds, to_number) && parts.has(Part::Tool, to_text))
}

/// `has_other_parts` is whether the record had a server or a level.
fn find_provenance(parts: &Parts<'_, '_>, has_other_parts: bool) -> Provenance {
    // In Filebeat's place, mcpp writes a version that starts with 0.
    let is_from_beat =
        parts.fields.get("agent.version").and_then(to_text).is_some_and(|version| !version.starts_with("0."));
    if parts
        .find(Part::Kind, to_text)
        .is_some_and(|(_, kind)| kind.starts_with("container_") || kind == "gap")
    {
        Provenance::OwnEvent
    } else if parts.has(Part::Id, to_id) {
        Provenance::OwnId
    } else if is_from_beat || parts.fields.is_empty() && !has_other_parts {
        Provenance::Foreign
    } else {
        Provenance::Unknown
    }
}
