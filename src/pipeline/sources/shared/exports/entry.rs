//! A record of an export on its way through the sort, and the lines that it becomes for the decoder.

use std::borrow::Cow;

use crate::base::event::envelope::{CONTINUATION, FURTHER_LINE};
use crate::base::event::{Level, NO_TIME, Nanos, time};
use crate::pipeline::sources::shared::decode::UnwrappedPrefix;
use crate::pipeline::sources::shared::envelope::fields::{Fields, Value, write_object};
use crate::pipeline::sources::shared::envelope::layout::{EnvelopeLayout, Part};
use crate::pipeline::sources::shared::envelope::parts::{
    Parts, lift, to_class, to_id, to_number, to_text, to_true,
};

/// The names of the built-in fields in an exported line, which no other field may have.
const BUILT_IN: [&str; 14] = [
    "timestamp",
    "level",
    "message",
    "deployment",
    "template",
    "container",
    "stream",
    "tool",
    "tool_call",
    "tool_error",
    "tool_duration_ms",
    "event.kind",
    "cut",
    "logger",
];

/// The evidence whether one of mcpp's sinks has stored a record, whose calls are then extracted already.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum Provenance {
    /// It is only a line, or Filebeat has shipped it.
    #[default]
    Foreign,
    /// The other records of its server decide.
    Unknown,
    /// It has an id as the sinks write it.
    OwnId,
    /// It is a container's event or a gap, which have no line to parse.
    OwnEvent,
}

impl Provenance {
    const ALL: [Provenance; 4] =
        [Provenance::Foreign, Provenance::Unknown, Provenance::OwnId, Provenance::OwnEvent];
}

/// One record without its service's structure. Its texts are UTF-8, and empty if they are absent.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Entry<'a> {
    pub provenance: Provenance,
    /// Whether it has the field `error`.
    pub has_error: bool,
    pub level: Option<Level>,
    pub sequence: Option<u64>,
    /// Tells the hosts and files of one origin apart.
    pub writer: u64,
    pub stream: &'a [u8],
    /// The deployment, the template and the container.
    pub origin: [&'a [u8]; 3],
    /// The level and the remaining fields, as a JSON object.
    pub envelope: &'a [u8],
    /// The fields that the envelope omits or changes, likewise.
    pub hidden: &'a [u8],
    pub line: &'a [u8],
    /// The rows of an ordinary log, which are written in place of all else.
    pub verbatim: &'a [u8],
}

impl<'a> Entry<'a> {
    /// Appends the form that [`Entry::decode`] reads.
    pub fn encode(&self, out: &mut Vec<u8>) {
        let level =
            Level::ALL.iter().position(|level| Some(*level) == self.level).map_or(u8::MAX, |at| at as u8);
        out.extend_from_slice(&[
            self.provenance as u8,
            self.has_error.into(),
            level,
            self.sequence.is_some().into(),
        ]);
        out.extend_from_slice(&self.sequence.unwrap_or_default().to_le_bytes());
        out.extend_from_slice(&self.writer.to_le_bytes());

        let [deployment, template, container] = self.origin;
        for text in [
            self.stream,
            deployment,
            template,
            container,
            self.envelope,
            self.hidden,
            self.line,
            self.verbatim,
        ] {
            out.extend_from_slice(&(text.len() as u32).to_le_bytes());
            if !text.is_empty() {
                out.extend_from_slice(text);
            }
        }
    }

    /// Takes the first entry off `bytes`; `None` at their end.
    #[inline]
    pub fn decode(bytes: &mut &'a [u8]) -> Option<Entry<'a>> {
        let (&[provenance, has_error, level, has_sequence], rest) = bytes.split_first_chunk()?;
        let (sequence, rest) = rest.split_first_chunk()?;
        let (writer, rest) = rest.split_first_chunk()?;
        *bytes = rest;

        let mut text = || {
            let (length, rest) = bytes.split_first_chunk()?;
            let (text, rest) = rest.split_at_checked(u32::from_le_bytes(*length) as usize)?;
            *bytes = rest;
            Some(text)
        };
        Some(Entry {
            provenance: *Provenance::ALL.get(usize::from(provenance))?,
            has_error: has_error != 0,
            level: Level::ALL.get(usize::from(level)).copied(),
            sequence: (has_sequence != 0).then(|| u64::from_le_bytes(*sequence)),
            writer: u64::from_le_bytes(*writer),
            stream: text()?,
            origin: [text()?, text()?, text()?],
            envelope: text()?,
            hidden: text()?,
            line: text()?,
            verbatim: text()?,
        })
    }

    pub fn deployment(&self) -> &[u8] {
        self.origin[0]
    }

    /// Writes the original lines, each with the origin and the other fields.
    pub fn write_original(mut self, time: Nanos, out: &mut Vec<u8>) {
        if self.has_error && self.line.trim_ascii().is_empty() {
            self.line = br#"{"message":""}"#;
        }

        let mut start = self.line.iter().take_while(|byte| matches!(byte, b'\r' | b'\n')).count();
        while start <= self.line.len() {
            let end =
                memchr::memchr(b'\n', &self.line[start..]).map_or(self.line.len(), |length| start + length);
            UnwrappedPrefix::write(time, self.stream, self.origin, self.envelope, self.writer, out);
            out.extend_from_slice(&self.line[start..end]);
            out.push(b'\n');

            // A service that gives a text one level takes it for one record.
            self.envelope =
                if self.level.is_some() { CONTINUATION.as_bytes() } else { FURTHER_LINE.as_bytes() };
            start = end + 1;
        }
    }

    /// The record's remaining fields.
    fn to_fields(self) -> Fields<'a> {
        let parse = |text| str::from_utf8(text).ok().and_then(Fields::parse).unwrap_or_default();
        let mut fields = parse(self.envelope);
        if self.level.is_some() {
            fields.take_member("level");
        }
        fields.merge(parse(self.hidden));
        fields
    }

    /// Writes an event that one of mcpp's sinks has stored as a line of mcpp's export, so that nothing is counted again.
    pub fn write_counted(self, time: Nanos, layout: &EnvelopeLayout, out: &mut Vec<u8>) {
        let mut parts = Parts { fields: self.to_fields(), layout };
        let built_in = self.take_built_in(time, &mut parts);
        let image = parts.take(Part::Image, to_text);
        let id = parts.take(Part::Id, to_id);

        let mut fields = parts.fields;
        lift(&mut fields, "mcp.fields");
        fields.take_member("_id");
        for (key, text) in [("image", image), ("id", id)] {
            text.into_iter().for_each(|text| fields.insert(key, Value::String(text)));
        }

        let own = Vec::from_iter(fields.iter().map(|(key, value)| match BUILT_IN.contains(&key) {
            true => (Cow::Owned(format!("record.{key}")), value),
            false => (Cow::Borrowed(key), value),
        }));
        let built_in =
            BUILT_IN.into_iter().zip(&built_in).filter_map(|(key, value)| Some((key, value.as_ref()?)));
        let members = built_in.chain(own.iter().map(|(key, value)| (&**key, *value)));
        UnwrappedPrefix::write(time, b"", Default::default(), b"", 0, out);
        write_object(members.filter(|(_, value)| **value != Value::Null), out);
        out.push(b'\n');
    }

    /// The values for [`BUILT_IN`].
    fn take_built_in(self, time: Nanos, parts: &mut Parts<'a, '_>) -> [Option<Value<'a>>; 14] {
        let tool = parts.take(Part::Tool, to_text);
        let call = parts.take(Part::Call, to_true);
        let is_of_tool = tool.is_some() || call.is_some();
        let duration = parts.take(Part::Milliseconds, to_number).or_else(|| {
            parts.take(Part::Nanoseconds, |value| Some(to_number(value).filter(|_| is_of_tool)? / 1e6))
        });

        let stated =
            |text: &'a [u8]| (!text.is_empty()).then(|| Value::String(String::from_utf8_lossy(text)));
        let [deployment, template, container] = self.origin.map(stated);
        [
            (time != NO_TIME).then(|| Value::text(time::to_rfc3339(time))),
            self.level.map(|level| Value::text(level.as_str())),
            Some(Value::String(String::from_utf8_lossy(self.line))),
            deployment,
            parts.take(Part::Template, to_text).map(Value::String).or(template),
            container,
            stated(self.stream),
            tool.map(Value::String),
            call.map(Value::Bool),
            parts.take(Part::Error, to_class).map(Value::String),
            duration
                .and_then(serde_json::Number::from_f64)
                .map(|number| Value::Number(number.to_string().into())),
            parts.take(Part::Kind, to_text).map(Value::String),
            None,
            parts.take(Part::Logger, to_text).map(Value::String),
        ]
    }
}
