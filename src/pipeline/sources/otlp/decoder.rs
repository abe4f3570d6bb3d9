//! Decodes the lines of [`request`](super::request) into parsed rows, without copying their text.
//!
//! A resource becomes the [`Origin`] of its events:
//!
//! | Origin | Resource attribute |
//! |---|---|
//! | `deployment` | `service.name` |
//! | `container` | `container.id`, else `container.name` |
//! | `template`, `image` | `mcp.template`, `container.image.name` |
//! | `labels` | All but `service.name`, `container.id` and `mcp.template`, such as `host.name`, which in a container is its short id |
//!
//! If the pipeline also reads the resource's container, the origin is that container's, with the resource's labels added.

use std::sync::Arc;
use std::sync::atomic::Ordering;

use crate::base::event::escape::unescape_into;
use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::event::partition::to_name;
use crate::base::event::{
    Batch, Cell, EventId, EventKey, Field, Level, Nanos, ObservedElsewhere, Origin, ReceivedResource,
    RecordField, ResourceField, Row, RowFlags, SharedOrigin, Span, StageState, Value, span_fields,
    template_of, unix_now,
};
use crate::base::net::otlp::otlp_name;
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::sender::PartitionOrigins;

/// The built-in fields that stand for attributes of a resource.
const RESOURCE_FIELDS: [Field; 3] = [Field::DEPLOYMENT, Field::CONTAINER, Field::TEMPLATE];

/// The built-in fields that the sink `otlp` writes as attributes of a log record.
const EXPORTED: [Field; 6] = [
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_FAULT,
    Field::TOOL_DURATION,
    Field::EVENT_KIND,
];

/// Decodes resources, log records and spans.
#[derive(Debug, Default)]
pub(super) struct OtlpDecoder {
    pub(super) containers: Arc<PartitionOrigins>,
}

/// The origin from the last resource line, which an earlier batch of the request may have held.
#[derive(Clone, Debug, Default)]
pub(super) struct CurrentOrigin {
    origin: Arc<SharedOrigin>,
    /// The resource as it was sent, if it belongs to a container and has had no tool call yet.
    joined: Option<Origin>,
}

impl StageState for CurrentOrigin {
    fn pending_keys(&self) -> Vec<EventKey> {
        Vec::new()
    }

    // Every request starts with a resource, and none is resumed.
    fn save(&self) -> serde_json::Value {
        serde_json::Value::Null
    }

    fn restore(_saved: &serde_json::Value) -> Result<CurrentOrigin, String> {
        Ok(CurrentOrigin::default())
    }
}

impl Decoder for OtlpDecoder {
    type State = CurrentOrigin;

    fn decode(&self, state: &mut CurrentOrigin, batch: &mut Batch, mut seq: u64) -> u64 {
        let text = std::mem::take(&mut batch.text);
        let (buf, mut start) = (text.buf(), 0);
        for end in memchr::memchr_iter(b'\n', buf) {
            if buf[start..end].starts_with(b"{\"resource\":") {
                let (origin, received) = to_origin(&buf[start..end]);
                *state = self.join(origin, received);
            } else {
                if batch.origins.last().is_none_or(|last| !Arc::ptr_eq(last, &state.origin)) {
                    batch.origins.push(state.origin.clone());
                }
                seq += 1;
                push_event(batch, buf, start, seq);
                if let Some(resource) = &state.joined
                    && let Some(since) = call_start(batch, buf)
                {
                    self.containers.join_resource(resource, Some(since));
                    state.joined = None;
                }
            }
            start = end + 1;
        }
        batch.text = text;
        seq
    }
}

impl OtlpDecoder {
    fn join(&self, resource: Origin, mut received: ReceivedResource) -> CurrentOrigin {
        let Some(log) = self.containers.join_resource(&resource, None) else {
            return CurrentOrigin {
                origin: SharedOrigin::new(with_resource(resource, received)),
                joined: None,
            };
        };
        let mut container = log.origin.clone();
        container.labels.retain(|(name, _)| resource.labels.iter().all(|(own, _)| own != name));
        received.container_labels = container.labels.iter().map(|(name, _)| name.clone()).collect();
        container.labels.extend(resource.labels.iter().cloned());
        let container = with_resource(container, received);
        // Spans show neither a client's timeouts nor the rounds of a call, so a relay's lines count instead.
        if log.has_call_lines.load(Ordering::Relaxed) || log.observed.is_proxied(unix_now()) {
            let periods = Vec::from_iter(Some(Nanos::MIN..Nanos::MAX));
            let observed = ObservedElsewhere { periods, has_proxy: true, ..ObservedElsewhere::default() };
            return CurrentOrigin { origin: SharedOrigin::with_observed(container, observed), joined: None };
        }
        CurrentOrigin { origin: SharedOrigin::new(container), joined: Some(resource) }
    }
}

/// The start time of the batch's last row, if that is a server's `tools/call` span.
fn call_start(batch: &Batch, buf: &[u8]) -> Option<Nanos> {
    let text = |span: Span| &buf[span.start()..][..span.len()];
    let row = batch.rows.last()?;
    let fields = &batch.pairs[row.fields_start as usize..];
    let field =
        |name: &str| fields.iter().find(|pair| text(pair.key) == name.as_bytes()).map(|pair| pair.value);
    let has = |name, value: &[u8]| matches!(field(name), Some(Cell::Text(span)) if text(span) == value);
    let is_call = text(row.message).starts_with(b"tools/call") || has("mcp.method.name", b"tools/call");
    let millis = match field(span_fields::DURATION) {
        Some(Cell::Int(millis)) => millis as f64,
        Some(Cell::Float(millis)) => millis,
        _ => 0.0,
    };
    let is_server_span = field(span_fields::KIND).is_some() && !has(span_fields::KIND, b"client");
    (is_call && is_server_span)
        .then(|| row.timestamp.saturating_sub((millis * 1e6) as i64).min(batch.read_at))
}

/// Reads a resource's line.
fn to_origin(line: &[u8]) -> (Origin, ReceivedResource) {
    let plain = |escaped: &[u8]| {
        let mut plain = Vec::new();
        unescape_into(escaped, &mut plain);
        String::from_utf8_lossy(&plain).into_owned()
    };
    let (mut origin, mut received) = (Origin::default(), ReceivedResource::default());
    let (mut attributes, mut sent) = (&line[..0], [None, None, None]);
    json::members(line, |member| {
        let (start, end) = content(&member);
        match member.kind {
            JsonType::String => received.schema_url = plain(&line[start..end]),
            _ => attributes = &line[start..end],
        }
    });

    json::members(attributes, |member| {
        let (key, (start, end)) = (plain(&attributes[member.key.0..member.key.1]), content(&member));
        let is_text = member.kind == JsonType::String;
        let value = &attributes[start..end];
        let value = if is_text { plain(value) } else { String::from_utf8_lossy(value).into_owned() };
        let field = RESOURCE_FIELDS.iter().position(|field| key == otlp_name(*field));
        match field.filter(|_| !value.is_empty() && member.kind != JsonType::Null) {
            Some(at) => sent[at] = Some(value),
            None => {
                received.typed_labels.extend((!is_text).then(|| key.clone()));
                origin.labels.push((key, value));
            }
        }
    });

    let label =
        |name: &str| origin.labels.iter().find(|(key, _)| key == name).map(|(_, value)| to_name(value));
    let [deployment, container, template] = sent.each_ref().map(|value| value.as_ref().map(to_name));
    origin.image = label(otlp_name(Field::IMAGE));
    origin.container = container.or_else(|| label("container.name"));
    // OpenTelemetry's default.
    let deployment = origin.deployment.insert(deployment.unwrap_or_else(|| "unknown_service".to_owned()));
    origin.template = template.or_else(|| template_of(deployment).map(str::to_owned));

    let to_field =
        |(field, sent)| ResourceField { name: otlp_name(field), field, sent, initial: String::new() };
    received.fields = RESOURCE_FIELDS.into_iter().zip(sent).map(to_field).collect();
    (origin, received)
}

/// Completes an origin with its resource, which notes the values that the fields start with.
fn with_resource(origin: Origin, mut received: ReceivedResource) -> Origin {
    for (field, value) in
        received.fields.iter_mut().zip([&origin.deployment, &origin.container, &origin.template])
    {
        field.initial = value.clone().unwrap_or_default();
    }
    Origin { resource: Some(Arc::new(received)), ..origin }
}

/// Adds the row for the line at `start`, with the batch's last origin.
fn push_event(batch: &mut Batch, buf: &[u8], start: usize, seq: u64) {
    let at = batch.rows.len();
    // A batch is too small for 65,536 of these lines.
    let (origin, seed) = ((batch.origins.len() - 1) as u16, batch.seeds.len() as u16);
    let mut row = Row {
        engine_time: batch.read_at,
        timestamp: batch.read_at,
        key: EventKey { seq, index: 0 },
        records: 1,
        origin,
        seed,
        ..Row::default()
    };
    row.flags.set(RowFlags::PARSED);
    row.flags.set(RowFlags::OTLP);
    let (first_field, mut id, mut is_span) = (batch.pairs.len(), None, false);
    let line = &buf[start..];
    json::members(line, |member| {
        let (from, to) = content(&member);
        let text = &line[from..to];
        let span = Span::in_buf(start + from, start + to).escaped(member.kind == JsonType::String);
        match &line[member.key.0..member.key.1] {
            b"id" => id = parse_id(text),
            b"time" => {
                if let Value::Int(time @ 1..) = json::parse_number(text) {
                    row.timestamp = time;
                }
            }
            b"level" => row.level = Level::parse(text),
            b"level_text" => batch.set(at, Field::LEVEL_TEXT, Cell::Text(span)),
            b"logger" => batch.set(at, Field::LOGGER, Cell::Text(span)),
            b"kind" => {
                is_span = true;
                batch.set(at, Field::EVENT_KIND, Cell::Text(span));
            }
            b"message" if member.kind != JsonType::Null => (row.raw, row.message) = (span, span),
            b"fields" | b"scope" => push_fields(batch, text, start + from),
            _ => {}
        }
    });
    if !is_span && let Some(exported) = take_exported_fields(batch, buf, first_field) {
        row.flags.set(RowFlags::EXTRACTED);
        id = Some(exported);
    }
    // The fields that identify a span come last.
    let kept = first_field.max(batch.pairs.len().saturating_sub(u16::MAX.into()));
    if kept > first_field {
        row.flags.set(RowFlags::TRUNCATED);
        batch.counts.truncated += 1;
    }
    (row.fields_start, row.fields_len) = (kept as u32, (batch.pairs.len() - kept) as u16);
    batch.seeds.push(id.map_or(0, |id| id.0));
    batch.rows.push(row);
}

/// Adds the members of the object at `offset` in the buffer as record fields.
fn push_fields(batch: &mut Batch, object: &[u8], offset: usize) {
    let span = |(start, end): (usize, usize)| Span::in_buf(offset + start, offset + end);
    json::members(object, |member| {
        let value = match member.kind {
            JsonType::Null => return,
            JsonType::String => Cell::Text(span(content(&member)).escaped(true)),
            _ => match json::as_value(object, member) {
                Value::Int(number) => Cell::Int(number),
                Value::Float(number) => Cell::Float(number),
                Value::Bool(yes) => Cell::Bool(yes),
                _ => Cell::Json(span(member.value)),
            },
        };
        batch.pairs.push(RecordField { key: span(member.key).escaped(true), value });
    });
}

/// If mcpp exported the record, moves its counts from the record fields at `first` to the next row's built-in fields,
/// and returns its id.
fn take_exported_fields(batch: &mut Batch, buf: &[u8], first: usize) -> Option<EventId> {
    let text = |span: Span| &buf[span.start()..][..span.len()];
    let is_named = |pair: &RecordField, field| text(pair.key) == otlp_name(field).as_bytes();
    // The sink writes the id first.
    let uid = batch.pairs.get(first).filter(|pair| is_named(pair, Field::ID))?;
    let Cell::Text(uid) = uid.value else { return None };
    let id = parse_id(text(uid))?;
    for pair in batch.pairs.split_off(first).into_iter().skip(1) {
        match (EXPORTED.into_iter().find(|field| is_named(&pair, *field)), pair.value) {
            (Some(field @ Field::TOOL_DURATION), Cell::Int(nanos)) => {
                batch.set(batch.rows.len(), field, Cell::Duration(nanos));
            }
            (Some(field), value) => batch.set(batch.rows.len(), field, value),
            (None, _) => batch.pairs.push(pair),
        }
    }
    Some(id)
}

/// The range of a member's value, without the quotes of a string.
fn content(member: &JsonMember) -> (usize, usize) {
    let quote = usize::from(member.kind == JsonType::String);
    (member.value.0 + quote, member.value.1 - quote)
}

fn parse_id(text: &[u8]) -> Option<EventId> {
    EventId::parse(std::str::from_utf8(text).ok()?)
}
