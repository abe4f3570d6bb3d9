//! Encodes an event as a frame: its tenant, the labels of its stream, and its entry.

use std::borrow::Cow;
use std::cell::RefCell;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;

use crate::base::event::escape::escape_into;
use crate::base::event::{Event, EventId, Field, MINUTE, NO_TIME, Nanos, Value, unix_now};
use crate::base::lexer::short_text::PaddedText;
use crate::base::text::event_fields::{CustomFieldWriter, ShortValue};
use crate::base::text::field_names::{NameId, NameTable};
use crate::base::text::template::{lossy_utf8, to_utf8, write_value};
use crate::base::text::{event_fields, ndjson};
use crate::pipeline::sinks::shared::Chunk;
use crate::pipeline::sinks::shared::shared_parts::PartFields;

use super::entry::EntryWriter;
use super::names::{self, MetadataName};
use super::{FALLBACK_LABEL, LabelTemplate, Loki};

thread_local! {
    static NAMES: RefCell<NameTable<MetadataName>> = RefCell::default();
}

/// Age up to which a replayed event keeps its fallback time. Loki rejects entries an hour behind their stream's newest,
/// and a duplicate is better than a dead letter.
const MAX_FALLBACK_AGE: Nanos = 50 * MINUTE;

/// Appends the event's frame.
pub(super) fn encode(sink: &Loki, event: &Event<'_>, chunk: &mut Chunk) {
    let (id, start, mut scratch) = (event.id(), chunk.bytes.len(), std::mem::take(&mut chunk.scratch));
    scratch.clear();
    let group = match &sink.tenant {
        Some(tenant) => {
            tenant.write(event, &mut scratch);
            chunk.group(String::from_utf8_lossy(&scratch).trim())
        }
        None => chunk.group(""),
    };
    let header_len = NAMES.with_borrow_mut(|names| {
        names.begin();
        names.read_keys(event);
        let has_built_in_key = names.keys().iter().any(|key| names[*key].info.is_like_built_in);
        let writer = FrameWriter { sink, event, id, has_built_in_key };
        writer.write_shared_labels(names, &mut scratch, chunk);
        let header_len = chunk.bytes.len() - start;
        writer.write_entry(names, &mut scratch, &mut chunk.bytes);
        header_len
    });
    chunk.scratch = scratch;
    chunk.end_frame_with(event, Some(id), header_len, group);
}

struct FrameWriter<'a> {
    sink: &'a Loki,
    event: &'a Event<'a>,
    id: EventId,
    /// A record field may stand in for a built-in field that no stage has set.
    has_built_in_key: bool,
}

impl<'a> FrameWriter<'a> {
    /// The value of a label or of structured metadata, unless it is empty. Takes its name.
    #[inline(always)]
    fn render<'s>(
        &self,
        named: &LabelTemplate,
        names: &mut NameTable<MetadataName>,
        scratch: &'s mut Vec<u8>,
    ) -> Option<&'s [u8]>
    where
        'a: 's,
    {
        scratch.clear();
        let mut text = None;
        match named.template.as_field() {
            Some(Field::ID) => ndjson::hex(self.id, scratch),
            // Most of the default fields are missing, and searching the record for each would take most of the time.
            Some(field) if field.known().is_some() && field != Field::TIMESTAMP && !self.has_built_in_key => {
                match self.event.batch.assigned_value(self.event.index, field) {
                    Value::Missing => return None,
                    Value::Text(own) => text = Some(own),
                    Value::Level(level) => text = Some(level.as_str().as_bytes()),
                    value => write_value(value, scratch),
                }
            }
            _ => named.template.write(self.event, scratch),
        }
        let text = Some(text.unwrap_or(scratch)).filter(|text| !text.is_empty())?;
        let name = names.intern_padded(&named.padded_name);
        names.take(name);
        Some(text)
    }

    /// Like [`FrameWriter::write_labels`], but once for all events of a batch that are in one stream.
    fn write_shared_labels(
        &self,
        names: &mut NameTable<MetadataName>,
        scratch: &mut Vec<u8>,
        chunk: &mut Chunk,
    ) {
        let Loki { labels, label_fields, .. } = self.sink;
        if labels.len() > u64::BITS as usize {
            self.write_labels(names, scratch, &mut chunk.bytes);
            return;
        }

        let may_read_record = self.has_built_in_key || !label_fields.are_built_in;
        let fields = PartFields { all: &label_fields.all, may_read_record };
        let written = chunk
            .shared
            .write(self.event, fields, &mut chunk.bytes, |out| self.write_labels(names, scratch, out));
        for (_, label) in labels.iter().enumerate().filter(|(at, _)| written >> at & 1 != 0) {
            let name = names.intern_padded(&label.padded_name);
            names.take(name);
        }
    }

    /// Writes the stream's labels as a JSON object. Returns a bit for each of the first 64 that has a value.
    fn write_labels(
        &self,
        names: &mut NameTable<MetadataName>,
        scratch: &mut Vec<u8>,
        out: &mut Vec<u8>,
    ) -> u64 {
        let start = out.len();
        let mut written = 0;
        for (at, label) in self.sink.labels.iter().enumerate() {
            if let Some(value) = self.render(label, names, scratch) {
                write_member(&label.padded_name, value, out);
                written |= 1u64.unbounded_shl(at as u32);
            }
        }
        if out.len() == start {
            write_member(&PaddedText::new(FALLBACK_LABEL.0.as_bytes()), FALLBACK_LABEL.1.as_bytes(), out);
        }
        out[start] = b'{';
        out.push(b'}');
        written
    }

    fn write_entry(&self, names: &mut NameTable<MetadataName>, scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
        let FrameWriter { sink, event, id, .. } = *self;
        scratch.clear();
        sink.line.write(event, Some(id), scratch);
        scratch.pop_if(|last| *last == b'\n');
        let line = lossy_utf8(scratch);
        let mut lossy = matches!(line, Cow::Owned(_));
        let mut entry = EntryWriter::new(entry_time(event), &line, out);
        for named in &sink.metadata {
            if let Some(value) = self.render(named, names, scratch) {
                entry.metadata(&named.padded_name, &lossy_utf8(value));
            }
        }
        if sink.fields {
            let mut writer = MetadataWriter { entry: &mut entry, scratch, lossy: &mut lossy };
            event_fields::for_each_custom(event, names, &mut writer);
        }
        if lossy {
            let raw = event.batch.text.plain(event.row().raw, scratch);
            entry.metadata(&PaddedText::new(*b"raw_base64"), STANDARD.encode(raw).as_bytes());
        }
    }
}

struct MetadataWriter<'a, 'o> {
    entry: &'a mut EntryWriter<'o>,
    scratch: &'a mut Vec<u8>,
    /// Some text was not UTF-8.
    lossy: &'a mut bool,
}

impl CustomFieldWriter<MetadataName> for MetadataWriter<'_, '_> {
    fn write(&mut self, names: &mut NameTable<MetadataName>, field: NameId, value: Value<'_>) {
        let name = names::take_for_field(names, field);
        let text = to_utf8(value, self.scratch);
        *self.lossy |= matches!(text, Cow::Owned(_));
        self.entry.metadata(&names[name].info.padded, &text);
    }

    #[inline(always)]
    fn write_short(
        &mut self,
        names: &mut NameTable<MetadataName>,
        field: NameId,
        value: ShortValue<'_>,
    ) -> bool {
        let name = names::take_for_field(names, field);
        self.entry.short_metadata(&names[name].info.padded, value);
        true
    }
}

/// Appends `,"NAME":"VALUE"`.
#[inline(always)]
fn write_member(name: &PaddedText, value: &[u8], out: &mut Vec<u8>) {
    out.extend_from_slice(b",\"");
    name.append_to(out);
    out.extend_from_slice(b"\":\"");
    escape_into(value, out);
    out.push(b'"');
}

/// The event's time, or that of its reading unless a replay comes too late for it.
fn entry_time(event: &Event<'_>) -> Nanos {
    let (row, time) = (event.row(), event_fields::time_or_fallback(event));
    if row.timestamp != NO_TIME || row.engine_time != NO_TIME {
        return time;
    }
    let now = unix_now();
    if now.saturating_sub(time) > MAX_FALLBACK_AGE { now } else { time }
}

#[cfg(test)]
mod tests;
