//! Recognises the events that mcpp's own sinks have stored, and makes them lines of mcpp's export, so that no call counts twice.

use std::borrow::Cow;

use super::fields::{Value, write_object};
use super::layout::Part;
use super::parts::{Parts, lift, to_class, to_id, to_number, to_text, to_true};
use super::sampled_form::OpenedRow;
use crate::base::event::{NO_TIME, Nanos, time};

/// The evidence whether a sink has stored a row.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Provenance {
    /// It is only a line, or Filebeat has shipped it.
    Foreign,
    /// The other rows of its server decide.
    Unknown,
    /// It has an id as the sinks write it.
    OwnId,
    /// It is a container's event or a gap, which have no line to parse.
    OwnEvent,
}

impl Parts<'_, '_> {
    /// Whether mcpp has counted a call, a failure or a duration for the row.
    pub fn has_counts(&self) -> bool {
        self.has(Part::Call, to_true)
            || self.has(Part::Id, to_id)
                && (self.has(Part::Error, to_class)
                    || self.has(Part::Milliseconds, to_number)
                    || self.has(Part::Nanoseconds, to_number) && self.has(Part::Tool, to_text))
    }

    /// Whether a row without a line is a sink's event, whose message was empty.
    pub(super) fn is_own_event(&self) -> bool {
        self.has(Part::Id, to_id) && self.fields.get("mcp").is_some()
            || self.has_counts()
            || self.fields.get("mcp.kind").is_some()
    }
}

impl OpenedRow<'_> {
    pub fn provenance(&self) -> Provenance {
        let parts = &self.parts;
        let kind = parts.find(Part::Kind, to_text);
        // In Filebeat's place, mcpp writes a version that starts with 0.
        let version = parts.fields.get("agent.version").and_then(to_text);
        let is_from_beat = version.is_some_and(|version| !version.starts_with("0."));
        let is_bare =
            parts.fields.is_empty() && self.found.origin.deployment.is_none() && self.found.level.is_none();

        if kind.is_some_and(|(_, kind)| kind.starts_with("container_") || kind == "gap") {
            Provenance::OwnEvent
        } else if parts.has(Part::Id, to_id) {
            Provenance::OwnId
        } else if is_from_beat || is_bare {
            Provenance::Foreign
        } else {
            Provenance::Unknown
        }
    }

    /// Appends the row as a line of mcpp's export.
    pub fn write_as_export(self, time: Nanos, out: &mut Vec<u8>) {
        let OpenedRow { found, mut parts, .. } = self;
        let tool = parts.take(Part::Tool, to_text);
        let call = parts.take(Part::Call, to_true);
        let is_of_tool = tool.is_some() || call.is_some();
        let duration = parts.take(Part::Milliseconds, to_number).or_else(|| {
            parts.take(Part::Nanoseconds, |value| Some(to_number(value).filter(|_| is_of_tool)? / 1e6))
        });
        let duration = duration.and_then(serde_json::Number::from_f64);

        // No other field may have one of these names.
        let built_in = [
            ("timestamp", (time != NO_TIME).then(|| Value::text(time::to_rfc3339(time)))),
            ("level", found.level.map(|level| Value::text(level.as_str()))),
            ("message", Some(Value::String(found.line.unwrap_or_default()))),
            ("deployment", found.origin.deployment.map(Value::String)),
            ("template", parts.take(Part::Template, to_text).or(found.origin.template).map(Value::String)),
            ("container", found.origin.container.map(Value::String)),
            ("stream", found.stream.as_str().map(Value::text)),
            ("tool", tool.map(Value::String)),
            ("tool_call", call.map(Value::Bool)),
            ("tool_error", parts.take(Part::Error, to_class).map(Value::String)),
            ("tool_fault", parts.take(Part::Fault, to_text).map(Value::String)),
            ("tool_duration_ms", duration.map(|number| Value::Number(number.to_string().into()))),
            ("event.kind", parts.take(Part::Kind, to_text).map(Value::String)),
            ("cut", None),
            ("logger", parts.take(Part::Logger, to_text).map(Value::String)),
        ];
        let image = parts.take(Part::Image, to_text);
        let id = parts.take(Part::Id, to_id);

        let mut fields = parts.fields;
        lift(&mut fields, "mcp.fields");
        fields.take_member("_id");
        for (key, text) in [("image", image), ("id", id)] {
            fields.insert(
                key,
                text.map_or_else(|| fields.member(key).cloned().unwrap_or_default(), Value::String),
            );
        }

        let mut members = Vec::new();
        members
            .extend(built_in.iter().filter_map(|(key, value)| Some((Cow::Borrowed(*key), value.as_ref()?))));
        for (key, value) in fields.iter().filter(|(_, value)| **value != Value::Null) {
            let is_taken = built_in.iter().any(|(name, _)| *name == key);
            members.push((if is_taken { format!("record.{key}").into() } else { key.into() }, value));
        }
        write_object(members.iter().map(|(key, value)| (&**key, *value)), out);
    }
}
