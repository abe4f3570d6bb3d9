//! Encodes events as Loki stream entries, following Loki's `logproto.PushRequest` definition.
//!
//! * A frame's header identifies the stream: its labels as a JSON object, sorted by name. Its body is one
//!   `EntryAdapter`, so a protobuf request is assembled by copying; JSON requests are converted from the same bytes.
//! * The stream with the most entries comes last, because Loki reports only that one's rate limit.

use std::borrow::Cow;

use prost::Message as _;
use serde_json::{Map, Value as Json};

use super::push_streams::{EntryFormat, EntrySize, Push, PushStream};
use crate::base::event::{Nanos, time};
use crate::base::lexer::short_text::{PaddedText, append_prefix};
use crate::base::sorting::IntoMap as _;
use crate::base::text::event_fields::ShortValue;
use crate::pipeline::sinks::shared::network_sink::{Request, RequestFrame};
use crate::pipeline::sinks::shared::protobuf::{
    begin_field, begin_pair, field_len, varint_len, write_field, write_varint,
};

/// A point in time: `google.protobuf.Timestamp`.
#[derive(Clone, Copy, PartialEq, Eq, prost::Message)]
pub struct LokiTimestamp {
    /// Seconds since the epoch.
    #[prost(int64, tag = "1")]
    pub seconds: i64,
    /// Nanoseconds of that second.
    #[prost(int32, tag = "2")]
    pub nanos: i32,
}

/// A name and its value: `logproto.LabelPairAdapter`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LokiLabel {
    /// The name.
    #[prost(string, tag = "1")]
    pub name: String,
    /// The value.
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A line with its time: `logproto.EntryAdapter`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LokiEntry {
    /// The event time.
    #[prost(message, optional, tag = "1")]
    pub timestamp: Option<LokiTimestamp>,
    /// The line.
    #[prost(string, tag = "2")]
    pub line: String,
    /// Structured metadata.
    #[prost(message, repeated, tag = "3")]
    pub metadata: Vec<LokiLabel>,
}

impl LokiEntry {
    /// The timestamp in nanoseconds.
    pub fn time(&self) -> Nanos {
        let Some(at) = self.timestamp else { return 0 };
        at.seconds.saturating_mul(time::SECOND).saturating_add(i64::from(at.nanos))
    }

    /// Size as counted against Loki's structured metadata limit.
    pub fn metadata_size(&self) -> usize {
        self.metadata.iter().map(|pair| pair.name.len() + pair.value.len()).sum()
    }
}

/// Entries of one set of labels: `logproto.StreamAdapter`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct LokiStream {
    /// The labels as `{name="value", …}`.
    #[prost(string, tag = "1")]
    pub labels: String,
    /// The entries.
    #[prost(message, repeated, tag = "2")]
    pub entries: Vec<LokiEntry>,
}

/// A request: `logproto.PushRequest`.
#[derive(Clone, PartialEq, Eq, prost::Message)]
pub struct PushRequest {
    /// The streams.
    #[prost(message, repeated, tag = "1")]
    pub streams: Vec<LokiStream>,
}

/// Protobuf tag of a structured metadata pair in an entry.
const METADATA_TAG: u8 = 0x1a;

/// A pair takes at least this many bytes: three tags with their lengths.
pub const MIN_METADATA_BYTES: usize = 6;

/// Appends an entry in the encoding of [`LokiEntry`], without its allocations.
pub struct EntryWriter<'a> {
    out: &'a mut Vec<u8>,
}

impl<'a> EntryWriter<'a> {
    /// Begins an entry.
    pub fn new(at: Nanos, line: &[u8], out: &'a mut Vec<u8>) -> EntryWriter<'a> {
        let (seconds, nanos) = (at.div_euclid(time::SECOND), at.rem_euclid(time::SECOND));
        let length = varint_len(seconds as u64) + varint_len(nanos as u64) + 2;
        begin_field(0x0a, length, out);
        out.push(0x08);
        write_varint(seconds as u64, out);
        out.push(0x10);
        write_varint(nanos as u64, out);
        write_field(0x12, line, out);
        EntryWriter { out }
    }

    /// Adds a name and its value, both UTF-8, to the structured metadata.
    #[inline(always)]
    pub fn metadata(&mut self, name: &PaddedText, value: &[u8]) {
        begin_pair(METADATA_TAG, name, value.len(), self.out);
        self.out.extend_from_slice(value);
    }

    /// Like [`EntryWriter::metadata`], for a short value.
    #[inline(always)]
    pub fn short_metadata(&mut self, name: &PaddedText, value: ShortValue<'_>) {
        begin_pair(METADATA_TAG, name, value.length, self.out);
        append_prefix(value.block, value.length, self.out);
    }
}

/// The tags and contents of a protobuf message whose fields are all length-delimited.
fn fields(mut message: &[u8]) -> impl Iterator<Item = (u8, &[u8])> {
    std::iter::from_fn(move || {
        let (tag, mut rest) = message.split_first()?;
        let length = usize::try_from(prost::encoding::decode_varint(&mut rest).ok()?).ok()?;
        let content;
        (content, message) = rest.split_at_checked(length)?;
        Some((*tag, content))
    })
}

/// The names of an encoded entry's structured metadata, without decoding it.
pub fn metadata_names(body: &[u8]) -> impl Iterator<Item = &[u8]> {
    let pairs = fields(body).filter(|(tag, _)| *tag == METADATA_TAG);
    pairs.map(|(_, pair)| fields(pair).next().map_or(&[][..], |(_, name)| name))
}

/// The frames of the sink `loki`.
pub struct LokiFormat;

impl EntryFormat for LokiFormat {
    fn stream<'a>(&self, header: &'a [u8]) -> &'a [u8] {
        header
    }

    fn family(&self, stream: &[u8]) -> u64 {
        xxhash_rust::xxh3::xxh3_64(stream)
    }

    fn name(&self, stream: &[u8]) -> Option<String> {
        Some(label_text(stream))
    }

    /// [`EntryWriter`] begins with both parts of the time.
    #[inline]
    fn time(&self, body: &[u8]) -> Nanos {
        let [0x0a, _, 0x08, rest @ ..] = body else { return 0 };
        let mut rest = rest;
        let seconds = prost::encoding::decode_varint(&mut rest).unwrap_or(0) as i64;
        let nanos =
            rest.strip_prefix(&[0x10]).and_then(|mut rest| prost::encoding::decode_varint(&mut rest).ok());
        seconds.saturating_mul(time::SECOND).saturating_add(nanos.unwrap_or(0) as i64)
    }

    fn size(&self, body: &[u8]) -> EntrySize {
        let entry = read(body).unwrap_or_default();
        EntrySize { line: entry.line.len(), pairs: entry.metadata.len(), metadata: entry.metadata_size() }
    }
}

/// A request's streams in the order in which they are sent.
fn streams(request: &Request) -> Vec<PushStream<'_>> {
    let mut streams = Push::new(request, &LokiFormat).streams;
    if let Some(largest) = (0..streams.len()).max_by_key(|at| streams[*at].entries.len()) {
        streams[largest..].rotate_left(1);
    }
    streams
}

/// Parses the labels in a frame header.
pub fn labels(header: &[u8]) -> Map<String, Json> {
    serde_json::from_slice(header).unwrap_or_default()
}

/// Formats a frame header in Loki's label syntax: `{a="b", c="d"}`.
pub fn label_text(header: &[u8]) -> String {
    let mut text = String::from("{");
    for (name, value) in &labels(header) {
        if text.len() > 1 {
            text += ", ";
        }
        text += name;
        text += "=\"";
        for letter in value.as_str().unwrap_or_default().chars() {
            match letter {
                '"' => text += "\\\"",
                '\\' => text += "\\\\",
                '\n' => text += "\\n",
                '\r' => text += "\\r",
                '\t' => text += "\\t",
                c if c.is_control() => text += &format!("\\u{:04x}", u32::from(c)),
                c => text.push(c),
            }
        }
        text.push('"');
    }
    text.push('}');
    text
}

/// Appends an uncompressed `PushRequest`. `bodies` holds the entry of each frame.
pub fn write_protobuf(request: &Request, bodies: &[Cow<'_, [u8]>], out: &mut Vec<u8>) {
    for stream in streams(request) {
        let labels = label_text(stream.header);
        let entries = stream.entries.iter().map(|entry| &bodies[entry.index]);
        let length: usize = entries.clone().map(|entry| field_len(entry.len())).sum();
        begin_field(0x0a, field_len(labels.len()) + length, out);
        write_field(0x0a, labels.as_bytes(), out);
        entries.for_each(|entry| write_field(0x12, entry, out));
    }
}

/// Encodes the request as JSON.
pub fn json(request: &Request, bodies: &[Cow<'_, [u8]>]) -> Result<Vec<u8>, String> {
    let mut all = Vec::new();
    for PushStream { header, entries, .. } in streams(request) {
        let mut values = Vec::with_capacity(entries.len());
        for entry in entries {
            let entry = read(&bodies[entry.index])?;
            let mut value = vec![Json::from(entry.time().to_string()), Json::from(entry.line)];
            if !entry.metadata.is_empty() {
                let pairs = entry.metadata.into_iter().map(|pair| (pair.name, Json::from(pair.value)));
                value.push(Json::Object(pairs.into_members()));
            }
            values.push(Json::Array(value));
        }
        all.push(serde_json::json!({ "stream": labels(header), "values": values }));
    }
    Ok(serde_json::json!({ "streams": all }).to_string().into_bytes())
}

/// Decodes the entry in a frame body.
pub fn read(body: &[u8]) -> Result<LokiEntry, String> {
    LokiEntry::decode(body).map_err(|error| format!("cannot decode the Loki entry: {error}"))
}

/// Renders a frame as JSON for a dead letter, using the export's key names where known.
pub fn dead_letter_json<'a>(piece: &RequestFrame<'a>) -> Cow<'a, [u8]> {
    let Ok(entry) = read(piece.body) else { return Cow::Borrowed(b"{}") };
    let mut event = Map::new();
    event.insert("timestamp".to_owned(), time::to_rfc3339(entry.time()).into());
    event.insert("message".to_owned(), entry.line.into());
    for (name, value) in labels(piece.header) {
        event.entry(name).or_insert(value);
    }
    for pair in entry.metadata {
        event.entry(pair.name).or_insert(pair.value.into());
    }
    Cow::Owned(Json::Object(event).to_string().into_bytes())
}
