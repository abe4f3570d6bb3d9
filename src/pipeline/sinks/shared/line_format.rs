//! Machine-readable line formats: JSON, the raw record, or a template.

use crate::base::config::{Diags, Settings};
use crate::base::event::{Event, EventId, Field, FieldDemand, RowFlags, Schema};

use super::beats;
use crate::base::text::template::Template;
use crate::base::text::{event_fields, ndjson};

/// A stateless line format.
#[derive(Clone, Debug, PartialEq)]
pub enum LineFormat {
    /// NDJSON, see [`ndjson`].
    Json,
    /// JSON in Filebeat's layout, see [`beats`].
    Beats,
    /// The record as it was read, without the source's framing.
    Raw,
    /// A user-defined template with fields.
    Template(Template),
}

impl LineFormat {
    /// Parses the `format` setting: `json`, `beats`, `raw`, or a template with fields in braces. Reports errors to `diags`.
    pub fn parse(
        text: &str,
        settings: &Settings<'_>,
        other_formats: &str,
        diags: &mut Diags,
    ) -> Option<LineFormat> {
        match text {
            "json" => Some(LineFormat::Json),
            "beats" => Some(LineFormat::Beats),
            "raw" => Some(LineFormat::Raw),
            _ if !text.contains(['{', '}']) => {
                let help = format!(
                    "write {other_formats}json, beats, raw, or a template such as \"{{timestamp}} {{level}} {{message}}\""
                );
                diags.error(
                    settings.range_at(&["format"]),
                    format!("unknown format '{text}'"),
                    "this",
                    Some(help),
                );
                None
            }
            _ => match Template::parse(settings.text_at(&["format"], text)) {
                Ok(template) => Some(LineFormat::Template(template)),
                Err((bytes, error)) => {
                    diags.error(settings.range_in(&["format"], bytes), error, "in this template", None);
                    None
                }
            },
        }
    }

    /// Reports fields of a template that no event has.
    pub fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        if let LineFormat::Template(template) = self {
            template.check(input, settings, "format", diags);
        } else if *self == LineFormat::Beats {
            event_fields::check_time_is_kept(input, settings, diags);
        }
    }

    /// The fields that a line contains.
    pub fn demand(&self) -> FieldDemand {
        match self {
            LineFormat::Json | LineFormat::Beats => FieldDemand::all(),
            LineFormat::Raw => FieldDemand::only([Field::RAW]),
            LineFormat::Template(template) => FieldDemand::only(template.fields().map(|(field, _)| field)),
        }
    }

    /// Appends an event's line, newline included. `id` is written by JSON only.
    pub fn write(&self, event: &Event<'_>, id: Option<EventId>, out: &mut Vec<u8>) {
        match self {
            LineFormat::Json => ndjson::encode(event, id, out),
            LineFormat::Beats => beats::encode(event, Some(beats::DEFAULT_BEAT), out),
            // A synthetic tool call event has no raw line.
            LineFormat::Raw if has_no_line(event) => {}
            LineFormat::Raw => {
                let raw = event.row().raw;
                let stored = event.batch.text.stored(raw);
                if raw.is_escaped() {
                    crate::base::event::escape::unescape_into(stored, out);
                } else {
                    out.extend_from_slice(stored);
                }
                end_line(out);
            }
            LineFormat::Template(template) => {
                template.write(event, out);
                end_line(out);
            }
        }
    }

    /// Like [`LineFormat::write`], for a network sink: a template always has a time. JSON stays as mcpp reads it back.
    pub fn write_sent(&self, event: &Event<'_>, out: &mut Vec<u8>) {
        let LineFormat::Template(template) = self else { return self.write(event, None, out) };
        template.write_sent(event, out);
        end_line(out);
    }
}

/// Whether the event is synthetic and has no raw line.
pub(crate) fn has_no_line(event: &Event<'_>) -> bool {
    event.row().flags.has(RowFlags::EMITTED) && event.row().raw.is_empty()
}

fn end_line(out: &mut Vec<u8>) {
    if out.last() != Some(&b'\n') {
        out.push(b'\n');
    }
}
