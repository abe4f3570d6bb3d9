//! JSON bodies in a shape that the user gives.
//!
//! * Every string is a template, and its expansion is escaped, so no event can change the shape. The string
//!   `{NAME:json}` stands for one JSON value instead, and `{timestamp:unix}` for a number.
//! * Frames reach the spool and dead letters, so they contain `${NAME}` in place of a variable's value. The frame's
//!   header lists these references as pairs of offsets; log text that looks like one is not replaced.
//! * A reference gets its value from this body alone: in another pipeline, `${file:token}` is another file.

use std::borrow::Cow;
use std::collections::BTreeMap;

use crate::base::config::document::{Node, NodeValue};
use crate::base::config::variables::{self, TextPart};
use crate::base::config::{Diags, Settings};
use crate::base::event::escape::{escape_into, unescape_into};
use crate::base::event::{Event, Field, NO_TIME, Nanos, SECOND, Schema, Value};
use crate::base::text::event_fields::{is_absent, sent_time};
use crate::base::text::ndjson;
use crate::base::text::template::{Template, TemplatePiece, write_sent_field};
use crate::pipeline::sinks::shared::Chunk;
use crate::pipeline::sinks::shared::network_sink::RequestFrame;

/// Size of a reference in a header: its start and end in the body, each a little-endian `u32`.
const REFERENCE_LEN: usize = 8;

/// A compiled `body` setting.
#[derive(Debug, Default)]
pub(super) struct BodyTemplate {
    pieces: Vec<BodyPiece>,
    /// Each string's template, with its node for error locations.
    templates: Vec<(Template, Node)>,
    /// The value of each reference.
    values: BTreeMap<String, String>,
    index: Option<Template>,
}

#[derive(Debug)]
enum BodyPiece {
    Json(String),
    /// Constant text inside a string.
    Text(TextPart),
    Field(Field),
    /// A field with its type.
    Value(Field),
    /// The event's time as a number.
    UnixTime(UnixUnit),
    /// The whole event as an object.
    Event,
}

/// The unit of a Unix time.
#[derive(Clone, Copy, Debug)]
enum UnixUnit {
    /// Seconds with a fraction.
    Seconds,
    /// A whole number of periods of this length.
    Whole(Nanos),
}

impl UnixUnit {
    fn from_field(field: Field) -> Option<UnixUnit> {
        match field.name().strip_prefix("timestamp:")? {
            "unix" => Some(UnixUnit::Seconds),
            "unix_ms" => Some(UnixUnit::Whole(1_000_000)),
            "unix_us" => Some(UnixUnit::Whole(1_000)),
            "unix_ns" => Some(UnixUnit::Whole(1)),
            _ => None,
        }
    }

    fn to_value(self, time: Nanos) -> Value<'static> {
        if time == NO_TIME {
            return Value::Missing;
        }

        match self {
            // A float has no significant digits below microseconds.
            UnixUnit::Seconds => Value::Float((time / 1_000) as f64 / (SECOND / 1_000) as f64),
            UnixUnit::Whole(period) => Value::Int(time.div_euclid(period)),
        }
    }
}

/// Ends the name of a field that keeps its type.
const JSON_SUFFIX: &str = ":json";

/// The name of the whole event.
const EVENT: &str = "*";

impl BodyTemplate {
    /// Compiles the value of the setting.
    pub(super) fn from_settings(body: &Settings<'_>, diags: &mut Diags) -> BodyTemplate {
        let mut template = BodyTemplate::default();
        if matches!(body.node.value, NodeValue::Map(_) | NodeValue::List(_)) {
            template.add(body, diags);
            let index = body.node.get("index");
            let index = template
                .templates
                .iter()
                .find(|(_, node)| Some(&node.range) == index.map(|index| &index.range));
            template.index = index.map(|(index, _)| index.clone());
        } else {
            let help = Some("write body: { text: \"{message}\" }".to_owned());
            diags.error(
                body.range(),
                format!("expected a map or a list, found {}", body.node.describe()),
                "not a JSON shape",
                help,
            );
        }
        template
    }

    fn add(&mut self, value: &Settings<'_>, diags: &mut Diags) {
        match &value.node.value {
            NodeValue::Map(members) => {
                self.add_json("{");
                for (at, (key, range, node)) in members.iter().enumerate() {
                    if members.len() == 1 && node.value == NodeValue::Null && node.range.is_empty() {
                        diags.error(
                            range.clone(),
                            format!("`{key}` has no value"),
                            "read as a key",
                            Some(format!("quote a template: \"{{{key}}}\"")),
                        );
                    }
                    self.add_json(if at > 0 { "," } else { "" });
                    self.add_json(&format!("{}:", serde_json::Value::from(key.as_str())));
                    self.add(&Settings { node, ..*value }, diags);
                }
                self.add_json("}");
            }
            NodeValue::List(items) => {
                self.add_json("[");
                for (at, node) in items.iter().enumerate() {
                    self.add_json(if at > 0 { "," } else { "" });
                    self.add(&Settings { node, ..*value }, diags);
                }
                self.add_json("]");
            }
            NodeValue::Text { text, .. } => {
                let Some(template) = Template::from_setting(text, value, &[], diags) else { return };
                if let Some(unit) = template.as_field().and_then(UnixUnit::from_field) {
                    self.pieces.push(BodyPiece::UnixTime(unit));
                    return self.add_reference(Field::TIMESTAMP.name(), value, diags);
                }

                let is_typed = |field: Field| {
                    field.name().ends_with(JSON_SUFFIX)
                        || field.name() == EVENT
                        || UnixUnit::from_field(field).is_some()
                };
                match template.as_field().and_then(|field| field.name().strip_suffix(JSON_SUFFIX)) {
                    Some(EVENT) => self.pieces.push(BodyPiece::Event),
                    Some(name) => {
                        self.pieces.push(BodyPiece::Value(Field::named(name)));
                        self.add_reference(name, value, diags);
                    }
                    None if template.fields().any(|(field, _)| is_typed(field)) => {
                        let help =
                            Some("write \"{NAME:json}\" or \"{*:json}\" without other text".to_owned());
                        diags.error(value.range(), "a JSON value must be the whole string", "here", help);
                    }
                    None => {
                        self.add_string(&template);
                        self.templates.push((template, value.node.clone()));
                    }
                }
            }
            _ => self.add_json(&value.node.to_json().to_string()),
        }
    }

    /// Records that the body reads a field, for the check and the sink's demand.
    fn add_reference(&mut self, name: &str, value: &Settings<'_>, diags: &mut Diags) {
        let plain = Template::from_setting(&format!("{{{name}}}"), value, &[], diags);
        self.templates.extend(plain.map(|plain| (plain, value.node.clone())));
    }

    fn add_string(&mut self, template: &Template) {
        self.add_json("\"");
        for piece in template.pieces() {
            match piece {
                TemplatePiece::Text(text) => {
                    for (part, value) in variables::split(text) {
                        if let TextPart::Setting { setting } = &part {
                            self.values.insert(setting.clone(), value.to_owned());
                        }
                        self.pieces.push(BodyPiece::Text(part));
                    }
                }
                TemplatePiece::Field(field, _) => self.pieces.push(BodyPiece::Field(*field)),
            }
        }
        self.add_json("\"");
    }

    fn add_json(&mut self, json: &str) {
        match self.pieces.last_mut() {
            Some(BodyPiece::Json(last)) => last.push_str(json),
            _ => self.pieces.push(BodyPiece::Json(json.to_owned())),
        }
    }

    /// The JSON of pieces, unless it depends on an event.
    fn to_constant(&self, pieces: &[BodyPiece]) -> Option<Vec<u8>> {
        let mut out = Vec::new();
        for piece in pieces {
            match piece {
                BodyPiece::Json(json) => out.extend_from_slice(json.as_bytes()),
                BodyPiece::Text(TextPart::Text(text)) => escape_into(text.as_bytes(), &mut out),
                BodyPiece::Text(TextPart::Setting { setting }) => {
                    escape_into(self.values.get(setting)?.as_bytes(), &mut out)
                }
                BodyPiece::Field(_) | BodyPiece::Value(_) | BodyPiece::UnixTime(_) | BodyPiece::Event => {
                    return None;
                }
            }
        }
        Some(out)
    }

    /// Reports fields that no event has.
    pub(super) fn check(&self, input: &Schema, given: &Settings<'_>, diags: &mut Diags) {
        for (template, node) in &self.templates {
            template.check_at(input, &Settings { node, ..*given }, &[], diags);
        }
    }

    /// The fields that the body contains; `None` if it has the whole event.
    pub(super) fn fields(&self) -> Option<impl Iterator<Item = Field>> {
        let fields =
            self.templates.iter().flat_map(|(template, _)| template.fields()).map(|(field, _)| field);
        (!self.pieces.iter().any(|piece| matches!(piece, BodyPiece::Event))).then_some(fields)
    }

    /// The member `index`, in which Splunk's collector reads an event's destination.
    pub(super) fn index(&self) -> Option<&Template> {
        self.index.as_ref()
    }

    /// Whether the body has the event's time.
    pub(super) fn has_time(&self) -> bool {
        self.fields().is_none_or(|mut fields| fields.any(|field| field == Field::TIMESTAMP))
    }

    /// Appends an event's header and body line, and returns the length of the header.
    pub(super) fn encode(&self, event: &Event<'_>, chunk: &mut Chunk) -> usize {
        let Chunk { bytes, scratch, .. } = chunk;
        let (start, mut header) = (bytes.len(), Vec::new());
        for piece in &self.pieces {
            match piece {
                BodyPiece::Json(json) => bytes.extend_from_slice(json.as_bytes()),
                BodyPiece::Text(TextPart::Text(text)) => escape_into(text.as_bytes(), bytes),
                BodyPiece::Text(TextPart::Setting { setting }) => {
                    header.extend(((bytes.len() - start) as u32).to_le_bytes());
                    escape_into(setting.as_bytes(), bytes);
                    header.extend(((bytes.len() - start) as u32).to_le_bytes());
                }
                BodyPiece::Event => {
                    ndjson::encode_sent(event, event.id(), bytes);
                    bytes.pop();
                }
                BodyPiece::Value(field) => {
                    let id;
                    let value = match *field {
                        Field::ID => {
                            id = ndjson::hex_digits(event.id());
                            Value::Text(&id)
                        }
                        Field::TIMESTAMP => Value::Time(sent_time(event)),
                        field => event.batch.value(event.index, field),
                    };
                    ndjson::value(if is_absent(value) { Value::Missing } else { value }, bytes);
                }
                BodyPiece::UnixTime(unit) => ndjson::value(unit.to_value(sent_time(event)), bytes),
                BodyPiece::Field(field) => {
                    scratch.clear();
                    write_sent_field(event, *field, scratch);
                    escape_into(scratch, bytes);
                }
            }
        }
        bytes.push(b'\n');
        bytes.splice(start..start, header.iter().copied());
        header.len()
    }
}

/// The JSON around the array of a request's events. It is added when a request is built, so no frame has it.
#[derive(Debug, Default)]
pub(super) struct RequestEnvelope {
    pub(super) before: Vec<u8>,
    pub(super) after: Vec<u8>,
}

impl RequestEnvelope {
    /// Compiles the value of the setting.
    pub(super) fn from_settings(given: &Settings<'_>, diags: &mut Diags) -> Option<RequestEnvelope> {
        let mut template = BodyTemplate::default();
        template.add(given, diags);

        let is_events =
            |piece: &BodyPiece| matches!(piece, BodyPiece::Value(field) if field.name() == "events");
        let sides = template.pieces.split(is_events).map(|pieces| template.to_constant(pieces));
        let Ok([Some(before), Some(after)]) = <[_; 2]>::try_from(Vec::from_iter(sides)) else {
            let message = "an envelope needs \"{events:json}\" once, and can have no fields";
            let help = Some(
                "write envelope: { records: \"{events:json}\" }, and shape each event with `body`".to_owned(),
            );
            diags.error(given.range(), message, "this envelope", help);
            return None;
        };
        Some(RequestEnvelope { before, after })
    }

    /// The bytes that a request has besides its frames, whose line ends become commas and the closing bracket.
    pub(super) fn size(&self) -> usize {
        self.before.len() + "[".len() + self.after.len()
    }
}

/// A frame's body with the values that its variables have in the sink's `template`.
pub(super) fn expand<'a>(
    frame: &RequestFrame<'a>,
    template: Option<&BodyTemplate>,
) -> Result<Cow<'a, [u8]>, String> {
    if frame.header.is_empty() {
        return Ok(Cow::Borrowed(frame.body));
    }
    let part = |start, end| frame.body.get(start..end).ok_or("the stored body is damaged");
    let (mut body, mut done) = (Vec::new(), 0);
    for reference in frame.header.as_chunks::<REFERENCE_LEN>().0 {
        let offsets = u64::from_le_bytes(*reference);
        let (start, end) = (offsets as u32 as usize, (offsets >> 32) as usize);
        body.extend_from_slice(part(done, start)?);
        let mut setting = Vec::new();
        unescape_into(part(start, end)?, &mut setting);
        let setting = String::from_utf8_lossy(&setting);
        let value = template.and_then(|template| template.values.get(&*setting));
        let value = value.ok_or_else(|| variables::describe_missing(&setting))?;
        escape_into(value.as_bytes(), &mut body);
        done = end;
    }
    body.extend_from_slice(&frame.body[done..]);
    Ok(Cow::Owned(body))
}
