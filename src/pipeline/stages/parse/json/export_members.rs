//! Reads the origin and the call of a record that mcpp has exported, in any order of its members.

use super::member_use::Ranks;
use super::{
    JsonReader, JsonRecord, PickedMembers, RecordSource, duration_of_milliseconds, has_text, scalar,
};
use crate::base::event::json::{JsonMember, JsonType};
use crate::base::event::{Cell, ErrorClass, Span};
use crate::base::lexer::key_value::is_number;
use crate::pipeline::grammar::key_aliases::KeyRole;
use crate::pipeline::stages::fields::export_keys::is_export;

/// The indexes of the members that have an export's key and type.
#[derive(Default)]
struct ExportMembers {
    deployment: Option<u32>,
    template: Option<u32>,
    container: Option<u32>,
    stream: Option<u32>,
    tool: Option<u32>,
    call: Option<u32>,
    error: Option<u32>,
    fault: Option<u32>,
    duration: Option<u32>,
    /// A program that has rewritten the export may have quoted its numbers.
    quoted_duration: Option<u32>,
}

impl ExportMembers {
    fn find(text: &[u8], members: &[(JsonMember, Option<KeyRole>)]) -> ExportMembers {
        let mut found = ExportMembers::default();
        for (at, (m, role)) in (0..).zip(members) {
            let Some(role) = role else { continue };
            let place = match (role, m.kind) {
                (KeyRole::Deployment, _) if has_text(m) => &mut found.deployment,
                (KeyRole::Template, _) if has_text(m) => &mut found.template,
                (KeyRole::Container, _) if has_text(m) => &mut found.container,
                (KeyRole::Stream, _)
                    if matches!(&text[m.value.0..m.value.1], b"\"stdout\"" | b"\"stderr\"") =>
                {
                    &mut found.stream
                }
                (KeyRole::Tool, JsonType::String) => &mut found.tool,
                (KeyRole::ToolCall, JsonType::Bool) => &mut found.call,
                (KeyRole::ToolError, JsonType::String) => &mut found.error,
                (KeyRole::ToolFault, JsonType::String) => &mut found.fault,
                (KeyRole::ToolDuration, JsonType::Number) => &mut found.duration,
                (KeyRole::ToolDuration, JsonType::String) if is_number(unquoted(text, *m)) => {
                    &mut found.quoted_duration
                }
                _ => continue,
            };
            *place = Some(at);
        }
        found
    }
}

fn unquoted(text: &[u8], member: JsonMember) -> &[u8] {
    let quote = usize::from(member.kind == JsonType::String);
    &text[member.value.0 + quote..member.value.1 - quote]
}

impl JsonReader {
    /// Decides whether the record is an export, and takes those of its members that are then no fields.
    pub(super) fn read_export_keys(
        &mut self,
        text: &[u8],
        span: Span,
        source: RecordSource,
        ranks: Ranks,
        doc: &mut JsonRecord,
        picked: &mut PickedMembers,
    ) {
        let found = ExportMembers::find(text, &self.members);
        let value = |at: u32| unquoted(text, self.members[at as usize].0);
        let span_of = |at: u32| scalar(span, self.members[at as usize].0);

        let origin = [found.deployment, found.template, found.container, found.stream];
        let has_mark = found.tool.is_some() || origin.iter().any(Option::is_some);
        doc.exported = has_mark && is_export(text, &self.members, source.is_file);

        // Another program may have reordered the keys of an export.
        let names_origin = found.deployment.is_some() || found.container.is_some() && found.stream.is_some();
        let has_usual_keys = ranks.time == Some(0) && ranks.message == Some(0);
        if !source.has_container && (doc.exported || names_origin && has_usual_keys) {
            doc.origin = Some(origin.map(|at| at.map_or(Span::EMPTY, span_of)));
            picked.origin = origin.map(|at| at.unwrap_or(u32::MAX));
        }

        let has_failed =
            found.error.is_some_and(|at| doc.origin.is_some() || ErrorClass::parse(value(at)).is_some());
        let has_count = found.call.is_some() || found.duration.is_some() || has_failed;
        if has_count || doc.exported && found.tool.is_some() {
            let duration = found.duration.or(found.quoted_duration);
            self.tool = [
                found.tool.map_or(Cell::Missing, |at| Cell::Text(span_of(at))),
                found.call.map_or(Cell::Missing, |at| Cell::Bool(value(at) == b"true")),
                found.error.map_or(Cell::Missing, |at| Cell::Text(span_of(at))),
                found.fault.map_or(Cell::Missing, |at| Cell::Text(span_of(at))),
                duration.map_or(Cell::Missing, |at| duration_of_milliseconds(value(at))),
            ];
            picked.tool =
                [found.tool, found.call, found.error, found.fault, duration].map(|at| at.unwrap_or(u32::MAX));
            doc.exported = true;
            doc.extra.tool = true;
        }
    }
}
