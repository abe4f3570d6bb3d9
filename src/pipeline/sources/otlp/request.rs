//! Converts an export request to the lines that [`decoder`](super::decoder) reads.
//!
//! * A request is converted entirely or not at all.
//! * A line is a JSON object. `{"resource":{…}}` holds the attributes of the resource of the lines after it, and its `schema_url`;
//!   any other line is a log record or a span.
//! * A span's event id hashes its trace and span id. A log record has no id of its own, so its event id hashes its
//!   resource, its content and its index in the request. A repeated request therefore has the same ids.

use std::io::Write as _;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use xxhash_rust::xxh3::{xxh3_64, xxh3_128, xxh3_128_with_seed};

use super::wire::{FieldName, RequestError, WireValue};
use crate::base::event::escape::escape_into;
use crate::base::event::{EventId, Level, span_fields};
use crate::base::net::otlp::{self, Signal, scope_fields};
use crate::pipeline::sources::shared::receiver::BodyLines;

/// Maximum nesting of lists and maps in a value.
const MAX_DEPTH: usize = 24;

/// The limits of a resource, which stages keep for a long time.
const MAX_RESOURCE_ATTRIBUTES: usize = 1024;
const MAX_RESOURCE_BYTES: usize = 128 << 10;

/// The attribute with the number of those that are beyond these limits.
const DROPPED_ATTRIBUTES: &str = "mcpp.dropped_attributes";

/// The names of `SpanKind` and `StatusCode`, by number.
const SPAN_KINDS: [&str; 6] = ["", "internal", "server", "client", "producer", "consumer"];
const STATUS_CODES: [&str; 3] = ["", "ok", "error"];

/// The bit of a span's flags that marks its parent as a span of another process.
const PARENT_IS_REMOTE: i64 = 0x200;

/// Converts a request to at most `limit` bytes of lines.
pub(super) fn to_lines(
    request: WireValue<'_>,
    signal: Signal,
    limit: usize,
) -> Result<BodyLines, RequestError> {
    let [resources, scopes, records] = match signal {
        Signal::Logs => ["resourceLogs", "scopeLogs", "logRecords"],
        Signal::Traces => ["resourceSpans", "scopeSpans", "spans"],
    };
    let mut writer = LineWriter { out: Vec::new(), limit };
    let mut count = 0;
    request.for_each((1, resources), |group| {
        let start = writer.out.len();
        let [resource, schema_url] = group.fields([(1, "resource"), (3, "schemaUrl")])?;
        writer.resource(resource, &schema_url.text()?)?;
        let resource_hash = xxh3_64(&writer.out[start..]);
        group.for_each((2, scopes), |scoped| {
            let [scope, schema_url] = scoped.fields([(1, "scope"), (3, "schemaUrl")])?;
            let logger = scope.fields([(1, "name")])?[0].text()?;
            let details = scope_details(scope, &schema_url.text()?)?;
            scoped.for_each((2, records), |record| {
                let start = writer.out.len();
                writer.out.push(b'{');
                writer.text("logger", &logger);
                let id = match signal {
                    Signal::Traces => writer.span(record)?,
                    Signal::Logs => writer.log_record(record).map(|()| None)?,
                };
                let by_content =
                    || xxh3_128_with_seed(&writer.out[start..], resource_hash.wrapping_add(count));
                let id = EventId(id.unwrap_or_else(by_content));
                writer.text("id", id.to_string().as_bytes());
                writer.out.extend_from_slice(&details);
                count += 1;
                writer.end_line()
            })
        })
    })?;
    Ok(BodyLines { text: writer.out, count, not_json: 0 })
}

/// The member `,"scope":{…}` with the [`scope_fields`], or nothing.
fn scope_details(scope: WireValue<'_>, schema_url: &[u8]) -> Result<Vec<u8>, RequestError> {
    let mut writer = LineWriter { out: Vec::new(), limit: MAX_RESOURCE_BYTES };
    writer.open("scope", b'{');
    writer.text(scope_fields::VERSION, &scope.fields([(2, "version")])?[0].text()?);
    writer.text(scope_fields::SCHEMA_URL, schema_url);

    let before = writer.out.len();
    writer.open(scope_fields::ATTRIBUTES, b'{');
    writer.attributes(scope, (3, "attributes"), MAX_DEPTH)?;
    writer.close_or_remove(before, b'}');
    writer.close_or_remove(0, b'}');
    writer.check_size().map(|()| writer.out)
}

/// Appends JSON to the lines of a request.
struct LineWriter {
    out: Vec<u8>,
    limit: usize,
}

impl LineWriter {
    fn resource(&mut self, resource: WireValue<'_>, schema_url: &[u8]) -> Result<(), RequestError> {
        let (start, mut kept, mut dropped) = (self.out.len(), 0, 0);
        self.out.extend_from_slice(b"{\"resource\":{");
        resource.for_each((1, "attributes"), |attribute| {
            let before = self.out.len();
            self.attribute(attribute, MAX_DEPTH)?;
            // A refusal would lose the request's other resources too, because senders do not repeat it.
            if kept == MAX_RESOURCE_ATTRIBUTES || self.out.len() - start > MAX_RESOURCE_BYTES {
                self.out.truncate(before);
                dropped += 1;
            } else {
                kept += 1;
            }
            Ok(())
        })?;
        if dropped > 0 {
            self.literal(DROPPED_ATTRIBUTES, dropped);
        }
        self.out.push(b'}');
        self.text("schema_url", schema_url);
        self.end_line()
    }

    fn log_record(&mut self, record: WireValue<'_>) -> Result<(), RequestError> {
        let [time, severity, level_text, body, trace_id, span_id, observed, event_name] = record.fields([
            (1, "timeUnixNano"),
            (2, "severityNumber"),
            (3, "severityText"),
            (5, "body"),
            (9, "traceId"),
            (10, "spanId"),
            (11, "observedTimeUnixNano"),
            (12, "eventName"),
        ])?;
        let (level_text, event_name) = (level_text.text()?, event_name.text()?);
        let severity = severity.enumeration(|name| {
            let level = Level::parse(name.trim_end_matches(['2', '3', '4']).as_bytes())?;
            Some(otlp::severity(level).into())
        })?;
        let level = i32::try_from(severity).ok().and_then(otlp::level).or_else(|| Level::parse(&level_text));
        let time = time.integer()?;
        self.literal("time", if time > 0 { time } else { observed.integer()? });
        self.text("level", level.map_or("", Level::as_str).as_bytes());
        self.text("level_text", &level_text);
        if body.is_present() {
            self.key(b"message");
            self.value(body, MAX_DEPTH)?;
        } else {
            self.text("message", &event_name);
        }
        self.open("fields", b'{');
        self.attributes(record, (6, "attributes"), MAX_DEPTH)?;
        self.text("event.name", &event_name);
        self.text(span_fields::TRACE_ID, hex::encode(trace_id.id(16)?).as_bytes());
        self.text(span_fields::SPAN_ID, hex::encode(span_id.id(8)?).as_bytes());
        self.out.push(b'}');
        Ok(())
    }

    /// Writes a span, and returns its event id if it has a span id.
    fn span(&mut self, span: WireValue<'_>) -> Result<Option<u128>, RequestError> {
        let [trace_id, span_id, parent, name, kind, start, end, status, flags] = span.fields([
            (1, "traceId"),
            (2, "spanId"),
            (4, "parentSpanId"),
            (5, "name"),
            (6, "kind"),
            (7, "startTimeUnixNano"),
            (8, "endTimeUnixNano"),
            (15, "status"),
            (16, "flags"),
        ])?;
        let [description, code] = status.fields([(2, "message"), (3, "code")])?;
        let (trace_id, span_id) = (trace_id.id(16)?, span_id.id(8)?);
        let (start, end, status) = (start.integer()?, end.integer()?, enum_name(code, &STATUS_CODES)?);
        self.text("kind", span_fields::EVENT_KIND.as_bytes());
        self.literal("time", if end > 0 { end } else { start });
        if status == "error" {
            self.text("level", Level::Error.as_str().as_bytes());
        }
        self.text("message", &name.text()?);
        self.open("fields", b'{');
        self.attributes(span, (9, "attributes"), MAX_DEPTH)?;
        self.text(span_fields::TRACE_ID, hex::encode(&trace_id).as_bytes());
        self.text(span_fields::SPAN_ID, hex::encode(&span_id).as_bytes());
        self.text(span_fields::PARENT_ID, hex::encode(parent.id(8)?).as_bytes());
        if flags.integer()? & PARENT_IS_REMOTE != 0 {
            self.literal(span_fields::REMOTE_PARENT, true);
        }
        self.text(span_fields::KIND, enum_name(kind, &SPAN_KINDS)?.as_bytes());
        if start > 0 && end >= start {
            self.literal(span_fields::DURATION, (end - start) as f64 / 1e6);
        }
        self.text(span_fields::STATUS, status.as_bytes());
        self.text(span_fields::STATUS_MESSAGE, &description.text()?);
        self.span_events(span)?;
        self.out.push(b'}');
        Ok((!span_id.is_empty()).then(|| xxh3_128(&[trace_id, span_id].concat())))
    }

    fn span_events(&mut self, span: WireValue<'_>) -> Result<(), RequestError> {
        let before = self.out.len();
        self.open(span_fields::EVENTS, b'[');
        span.for_each((11, "events"), |event| {
            self.separate();
            self.out.push(b'{');
            self.text("name", &event.fields([(2, "name")])?[0].text()?);
            self.attributes(event, (3, "attributes"), MAX_DEPTH)?;
            self.out.push(b'}');
            self.check_size()
        })?;
        self.close_or_remove(before, b']');
        Ok(())
    }

    /// Ends the open object or list, or removes its member from `start` on if it is empty.
    fn close_or_remove(&mut self, start: usize, bracket: u8) {
        match self.out.last() {
            Some(b'[' | b'{') => self.out.truncate(start),
            _ => self.out.push(bracket),
        }
    }

    /// Writes a message's list of `KeyValue` as members of the open object.
    fn attributes(
        &mut self,
        message: WireValue<'_>,
        list: FieldName,
        depth: usize,
    ) -> Result<(), RequestError> {
        message.for_each(list, |attribute| self.attribute(attribute, depth))
    }

    fn attribute(&mut self, attribute: WireValue<'_>, depth: usize) -> Result<(), RequestError> {
        let [key, value] = attribute.fields([(1, "key"), (2, "value")])?;
        self.key(&key.text()?);
        self.value(value, depth)
    }

    /// Writes an `AnyValue`. Bytes become base64, and numbers that JSON lacks become strings.
    fn value(&mut self, value: WireValue<'_>, depth: usize) -> Result<(), RequestError> {
        let depth = depth.checked_sub(1).ok_or_else(|| value.malformed("a value of at most 24 levels"))?;
        let [text, boolean, integer, double, list, map, bytes] = value.fields([
            (1, "stringValue"),
            (2, "boolValue"),
            (3, "intValue"),
            (4, "doubleValue"),
            (5, "arrayValue"),
            (6, "kvlistValue"),
            (7, "bytesValue"),
        ])?;
        if text.is_present() {
            self.string(&text.text()?);
        } else if boolean.is_present() {
            self.display(boolean.boolean()?);
        } else if integer.is_present() {
            self.display(integer.integer()?);
        } else if double.is_present() {
            let double = double.double()?;
            match serde_json::Number::from_f64(double) {
                Some(number) => self.display(number),
                None => self.string(double.to_string().as_bytes()),
            }
        } else if list.is_present() {
            self.out.push(b'[');
            list.for_each((1, "values"), |element| {
                self.separate();
                self.value(element, depth)
            })?;
            self.out.push(b']');
        } else if map.is_present() {
            self.out.push(b'{');
            self.attributes(map, (1, "values"), depth)?;
            self.out.push(b'}');
        } else if bytes.is_present() {
            self.string(STANDARD.encode(bytes.bytes()?).as_bytes());
        } else {
            self.display("null");
        }
        self.check_size()
    }

    /// Writes a member with a string, unless that is empty.
    fn text(&mut self, key: &str, text: &[u8]) {
        if !text.is_empty() {
            self.key(key.as_bytes());
            self.string(text);
        }
    }

    /// Writes a member with a number or a boolean.
    fn literal(&mut self, key: &str, value: impl std::fmt::Display) {
        self.key(key.as_bytes());
        self.display(value);
    }

    /// Starts a member with an object or a list.
    fn open(&mut self, key: &str, bracket: u8) {
        self.key(key.as_bytes());
        self.out.push(bracket);
    }

    fn key(&mut self, key: &[u8]) {
        self.separate();
        self.string(key);
        self.out.push(b':');
    }

    /// Writes a comma unless the open object or list is empty.
    fn separate(&mut self) {
        if !matches!(self.out.last(), Some(b'{' | b'[')) {
            self.out.push(b',');
        }
    }

    fn string(&mut self, text: &[u8]) {
        self.out.push(b'"');
        // Text beyond the limit only needs to fail the next size check.
        let room = (self.limit + 1).saturating_sub(self.out.len());
        escape_into(&text[..text.len().min(room)], &mut self.out);
        self.out.push(b'"');
    }

    fn display(&mut self, value: impl std::fmt::Display) {
        write!(self.out, "{value}").expect("writing to a Vec cannot fail");
    }

    fn end_line(&mut self) -> Result<(), RequestError> {
        self.out.extend_from_slice(b"}\n");
        self.check_size()
    }

    fn check_size(&self) -> Result<(), RequestError> {
        if self.out.len() > self.limit { Err(RequestError::TooLarge) } else { Ok(()) }
    }
}

/// The name of an enum's value; empty if it is unset or unknown.
fn enum_name(value: WireValue<'_>, names: &[&'static str]) -> Result<&'static str, RequestError> {
    let number_of = |word: &str| Some(names.iter().position(|name| name.eq_ignore_ascii_case(word))? as i64);
    let number = value.enumeration(number_of)?;
    Ok(usize::try_from(number).ok().and_then(|at| names.get(at)).copied().unwrap_or_default())
}
