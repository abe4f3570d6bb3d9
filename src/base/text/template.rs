//! Text templates such as `"{timestamp} {level} {message}"`.
//!
//! * `{name}` expands to the field's value, or to nothing if it is missing. `{{` and `}}` are literal braces.
//! * Values are written byte for byte. Callers that write to a terminal must sanitise them.

use std::borrow::Cow;
use std::io::Write as _;
use std::ops::Range;

use crate::base::config::suggest::near_miss;
use crate::base::config::variables::TemplateText;
use crate::base::config::{Diags, Settings};
use crate::base::event::escape::unescape_into;
use crate::base::event::time::TimeWriter;
use crate::base::event::{Event, Field, NO_TIME, Schema, Value};
use crate::base::lexer::short_text::{is_short_and_plain, is_utf8};

use super::event_fields::sent_time;
use super::ndjson;

/// A parsed template.
#[derive(Clone, Debug, PartialEq)]
pub struct Template {
    parts: Vec<TemplatePiece>,
}

/// A piece of a template.
#[derive(Clone, Debug, PartialEq)]
pub enum TemplatePiece {
    /// Literal text.
    Text(String),
    /// A field and the byte range of its name in the template.
    Field(Field, Range<usize>),
}

impl Template {
    /// Parses a template. An error is a byte range and a message. Variable values are treated as literal text.
    pub fn parse<'a>(source: impl Into<TemplateText<'a>>) -> Result<Template, (Range<usize>, String)> {
        let source = source.into();
        let text = source.text;
        let mut parts = Vec::new();
        let mut literal = String::new();
        // Start of the current literal, and the next byte to read.
        let (mut start, mut at) = (0, 0);
        while let Some(brace) = source.find(at, &['{', '}']) {
            literal.push_str(&text[at..brace]);
            let brace_char = char::from(text.as_bytes()[brace]);
            if source.find(brace + 1, &[brace_char]) == Some(brace + 1) {
                literal.push(brace_char);
                at = brace + 2;
                continue;
            }
            if brace_char == '}' {
                return Err((
                    brace..brace + 1,
                    "unmatched closing brace; write '}}' for a literal brace".to_owned(),
                ));
            }
            let Some(end) = source.find(brace, &['}']) else {
                return Err((
                    brace..text.len(),
                    "a brace is not closed; write '{{' for a literal brace".to_owned(),
                ));
            };
            let name = text[brace + 1..end].trim();
            if name.is_empty() {
                return Err((brace..end + 1, "the name of a field is missing".to_owned()));
            }
            if !literal.is_empty() {
                source.register_piece(start..brace, parts.len(), &literal);
                parts.push(TemplatePiece::Text(std::mem::take(&mut literal)));
            }
            parts.push(TemplatePiece::Field(Field::named(name), brace + 1..end));
            at = end + 1;
            start = at;
        }
        literal.push_str(&text[at..]);
        if !literal.is_empty() {
            source.register_piece(start..text.len(), parts.len(), &literal);
            parts.push(TemplatePiece::Text(literal));
        }
        Ok(Template { parts })
    }

    /// Parses the template of the setting at `path` and reports an error at its location in the file.
    pub fn from_setting(
        text: &str,
        settings: &Settings<'_>,
        path: &[&str],
        diags: &mut Diags,
    ) -> Option<Template> {
        let report = |(bytes, message)| diags.error(settings.range_in(path, bytes), message, "here", None);
        Template::parse(settings.text_at(path, text)).map_err(report).ok()
    }

    /// Reports fields that no event has. `key` is the setting that contains the template.
    pub fn check(&self, input: &Schema, settings: &Settings<'_>, key: &str, diags: &mut Diags) {
        self.check_at(input, settings, &[key], diags);
    }

    /// Like [`Template::check`], for a nested setting at `path`.
    pub fn check_at(&self, input: &Schema, settings: &Settings<'_>, path: &[&str], diags: &mut Diags) {
        check_fields(self.fields(), input, settings, path, diags);
    }

    /// The literals and fields, in order.
    pub fn pieces(&self) -> &[TemplatePiece] {
        &self.parts
    }

    /// The referenced fields with their byte ranges.
    pub fn fields(&self) -> impl Iterator<Item = (Field, Range<usize>)> {
        self.parts.iter().filter_map(|part| match part {
            TemplatePiece::Field(field, bytes) => Some((*field, bytes.clone())),
            TemplatePiece::Text(_) => None,
        })
    }

    /// The literal text, if the template has no fields.
    pub fn as_constant(&self) -> Option<&str> {
        match self.parts.as_slice() {
            [] => Some(""),
            [TemplatePiece::Text(text)] => Some(text),
            _ => None,
        }
    }

    /// The field, if the template consists of nothing else.
    pub fn as_field(&self) -> Option<Field> {
        if let [TemplatePiece::Field(field, _)] = self.parts.as_slice() { Some(*field) } else { None }
    }

    /// Appends an event's line, without a newline.
    pub fn write(&self, event: &Event<'_>, out: &mut Vec<u8>) {
        self.write_with(event, write_field, out);
    }

    /// Like [`Template::write`], for a network sink: see [`write_sent_field`].
    pub fn write_sent(&self, event: &Event<'_>, out: &mut Vec<u8>) {
        self.write_with(event, write_sent_field, out);
    }

    fn write_with(
        &self,
        event: &Event<'_>,
        write: impl Fn(&Event<'_>, Field, &mut Vec<u8>),
        out: &mut Vec<u8>,
    ) {
        for part in &self.parts {
            match part {
                TemplatePiece::Text(text) => out.extend_from_slice(text.as_bytes()),
                TemplatePiece::Field(field, _) => write(event, *field, out),
            }
        }
    }
}

/// Reports the fields that no event has. Each comes with its byte range in the setting at `path`.
pub fn check_fields(
    fields: impl Iterator<Item = (Field, Range<usize>)>,
    input: &Schema,
    settings: &Settings<'_>,
    path: &[&str],
    diags: &mut Diags,
) {
    for (field, bytes) in fields {
        if field == Field::ID || input.get(field).is_some() {
            continue;
        }
        let name = field.name();
        if let Some(stage) = input.removed_by(name) {
            let message = format!("no event has a field `{name}` here: `{stage}` has removed it");
            diags.warning(settings.range_in(path, bytes), message, "always empty", None);
            continue;
        }
        let names = input.names();
        let exported = input.iter().filter_map(|found| found.field.known()).find(|known| known.json == name);
        let near =
            exported.map(|known| known.name).or_else(|| near_miss(name, names.iter().map(String::as_str)));
        let help = match field.known() {
            Some(known) => Some(format!("`{name}` is set by `{}`", known.from)),
            None => near.map(|near| format!("did you mean `{near}`?")),
        };
        let range = settings.range_in(path, bytes);
        if !input.open {
            diags.error(range, format!("no event has a field `{name}` here"), "unknown field", help);
        } else if let Some(known) = field.known() {
            diags.warning(
                range,
                format!("no source or earlier stage sets `{name}`"),
                "possibly always empty",
                Some(known.help(true)),
            );
        } else if near.is_some_and(|near| near != name) {
            // Only a warning: a record may have its own field of this name.
            diags.warning(range, format!("no field `{name}`"), "not known", help);
        }
    }
}

/// Appends a field as text. The id is computed on demand, and the timestamp falls back to engine time.
pub fn write_field(event: &Event<'_>, field: Field, out: &mut Vec<u8>) {
    match field {
        Field::ID => ndjson::hex(event.id(), out),
        Field::TIMESTAMP => {
            let time = event.row().written_time();
            if time != NO_TIME {
                TimeWriter::default().write(time, out);
            }
        }
        field => write_value(event.batch.value(event.index, field), out),
    }
}

/// Like [`write_field`], but an event without a time gets the time of reading, because stores refuse an empty time.
pub fn write_sent_field(event: &Event<'_>, field: Field, out: &mut Vec<u8>) {
    match field {
        Field::TIMESTAMP => write_value(Value::Time(sent_time(event)), out),
        field => write_field(event, field, out),
    }
}

/// A value as [`write_value`] writes it, with invalid UTF-8 replaced. The result is owned only in that case.
#[inline(always)]
pub fn to_utf8<'a>(value: Value<'a>, scratch: &'a mut Vec<u8>) -> Cow<'a, [u8]> {
    match value {
        Value::Text(text) | Value::Json(text) | Value::Escaped(text) if is_short_and_plain(text) => {
            text.into()
        }
        _ => {
            scratch.clear();
            write_value(value, scratch);
            lossy_utf8(scratch)
        }
    }
}

/// Replaces invalid UTF-8. The result is owned only in that case.
pub fn lossy_utf8(text: &[u8]) -> Cow<'_, [u8]> {
    match is_utf8(text) {
        true => text.into(),
        false => String::from_utf8_lossy(text).into_owned().into_bytes().into(),
    }
}

/// Appends a value as text: without quotes, durations in milliseconds, times in RFC 3339.
pub fn write_value(value: Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Missing => {}
        Value::Text(text) | Value::Json(text) => out.extend_from_slice(text),
        Value::Escaped(text) => unescape_into(text, out),
        Value::Int(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Bytes(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        Value::Float(n) => write!(out, "{n:?}").expect("writing to a Vec cannot fail"),
        Value::Bool(yes) => write!(out, "{yes}").expect("writing to a Vec cannot fail"),
        Value::Level(level) => out.extend_from_slice(level.as_str().as_bytes()),
        Value::Time(NO_TIME) => {}
        Value::Time(t) => TimeWriter::default().write(t, out),
        Value::Duration(ns) => ndjson::milliseconds(ns, out),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::{Level, Presence};
    use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

    #[test]
    fn placeholders_expand_to_field_values() {
        let mut sample = TestBatch::for_deployment("demo", "");
        sample.log(Level::Warn, "slow").timestamp = TIME;
        sample.text_field("user", "7");
        sample.tool("read_file", false, None, Some(1_500_000));
        let event = Event { batch: &sample.batch, index: 0 };
        for (template, line) in [
            ("{timestamp} {level} {message}", "2026-01-27T16:47:30.124550668Z WARN slow"),
            ("{{{user}}} {none}|{tool.duration} {deployment}", "{7} |1.5 demo"),
            ("plain", "plain"),
        ] {
            let mut out = Vec::new();
            Template::parse(template).unwrap().write(&event, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), line);
        }
    }

    #[test]
    fn values_of_variables_are_literal_text() {
        let mut sample = TestBatch::for_deployment("demo", "");
        sample.log(Level::Warn, "slow");
        let event = Event { batch: &sample.batch, index: 0 };
        let mut diags = Diags::default();
        for (setting, value, line) in [
            ("${V}/{deployment}", "a{level}}{{b", "a{level}}{{b/demo"),
            ("{{${V}{deployment}", "}", "{}demo"),
            ("{deployment}${V}", "{", "demo{"),
            ("${V}", "mcp-{deployment}", "mcp-demo"),
        ] {
            let mut node =
                crate::base::config::document::parse(&format!("a: '{setting}'"), 0, &mut diags).unwrap();
            let variables = |_: &str| Some(value.to_owned());
            let mut secrets = crate::base::config::expand::Secrets::default();
            let directory = std::path::Path::new(".");
            crate::base::config::expand::expand(&mut node, directory, &variables, &mut secrets, &mut diags);
            let json = node.to_json();
            let text = Settings { node: &node, dir: directory }.text_at(&["a"], json["a"].as_str().unwrap());
            let mut out = Vec::new();
            Template::parse(text).unwrap().write(&event, &mut out);
            assert_eq!(String::from_utf8(out).unwrap(), line, "{setting}");
        }
    }

    #[test]
    fn invalid_template_is_rejected_with_its_range() {
        for (template, range) in [("a}", 1..2), ("a {b", 2..4), ("{}", 0..2), ("{ }x", 0..3)] {
            assert_eq!(Template::parse(template).unwrap_err().0, range, "{template}");
        }
    }

    #[test]
    fn unknown_fields_are_reported_with_a_suggestion() {
        let node = crate::base::config::document::Node {
            value: crate::base::config::document::NodeValue::Null,
            range: 0..1,
        };
        let given = Settings { node: &node, dir: std::path::Path::new(".") };
        let mut schema = Schema::default();
        schema.set_known(Field::MESSAGE, Presence::Always, "source");
        let template = Template::parse("{mesage} {id}").unwrap();
        let mut diags = Diags::default();
        template.check(&schema, &given, "format", &mut diags);
        assert_eq!(diags.findings.len(), 1);
        assert_eq!(diags.findings[0].help.as_deref(), Some("did you mean `message`?"));
        schema.open = true;
        let mut diags = Diags::default();
        template.check(&schema, &given, "format", &mut diags);
        assert!(!diags.has_errors());
    }
}
