//! Maps events to OpenTelemetry resources, scopes and log records, using the names in the field table.
//!
//! * The resource describes the deployment and where it runs; the scope is the logger. Events that share both are
//!   grouped.
//! * Attribute names are unique. A record field whose name is taken becomes `record.NAME`.
//! * Numbers, booleans, arrays and objects keep their types. Invalid UTF-8 gets replacement characters, and the raw
//!   record's bytes go into `log.record.original`.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{
    AnyValue, ArrayValue, InstrumentationScope, KeyValue, KeyValueList,
};
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use opentelemetry_proto::tonic::resource::v1::Resource;

use crate::event::{Event, EventId, Field, NO_TIME, Nanos, RowFlags, Value, time};
use crate::net::otlp::{self, otlp_name, severity};
use crate::output::event_fields;
use crate::output::template::{Template, write_value};

/// Fields that become resource attributes.
const RESOURCE: [Field; 3] = [Field::TEMPLATE, Field::HOST, Field::IMAGE];

/// Fields that become log record attributes.
const RECORD: [Field; 6] = [
    Field::STREAM,
    Field::TOOL_NAME,
    Field::TOOL_CALL,
    Field::TOOL_ERROR,
    Field::TOOL_DURATION,
    Field::EVENT_KIND,
];

/// Record fields in which tracing libraries write the trace id.
pub const TRACE_ID: [&str; 5] = ["trace_id", "traceId", "trace.id", "otelTraceID", "traceid"];
/// Record fields in which tracing libraries write the span id.
pub const SPAN_ID: [&str; 5] = ["span_id", "spanId", "span.id", "otelSpanID", "spanid"];
const TRACE_FLAGS: [&str; 2] = ["trace_flags", "traceFlags"];

/// Creates a string value.
pub fn text(text: impl Into<String>) -> AnyValue {
    AnyValue { value: Some(Any::StringValue(text.into())) }
}

/// Creates an attribute.
pub fn attribute(key: impl Into<String>, value: AnyValue) -> KeyValue {
    KeyValue { key: key.into(), value: Some(value), ..KeyValue::default() }
}

/// A built-in field as text; empty if it is missing.
pub fn text_of(event: &Event<'_>, field: Field) -> String {
    let mut bytes = Vec::new();
    write_value(event_fields::known(event, field), &mut bytes);
    String::from_utf8_lossy(&bytes).into_owned()
}

/// Builds an event's resource. `extra` holds the configured attributes, which take precedence.
pub fn resource(event: &Event<'_>, extra: &[(String, Template)]) -> Resource {
    let mut attributes = Vec::with_capacity(8 + extra.len());
    let deployment = text_of(event, Field::DEPLOYMENT);
    let container = text_of(event, Field::CONTAINER);
    let mut value = Vec::new();
    for (name, template) in extra {
        value.clear();
        template.write(event, &mut value);
        if !value.is_empty() {
            attributes.push(attribute(name.as_str(), text(String::from_utf8_lossy(&value))));
        }
    }
    let mut add = |name: &str, value: String| {
        if !value.is_empty() && !attributes.iter().any(|known| known.key == name) {
            attributes.push(attribute(name, text(value)));
        }
    };
    // `service.name` is required; this is OpenTelemetry's default for it.
    let service = if deployment.is_empty() { "unknown_service".to_owned() } else { deployment.clone() };
    add(otlp_name(Field::DEPLOYMENT), service);
    if !container.is_empty() {
        let is_id = container.len() >= 12 && container.bytes().all(|byte| byte.is_ascii_hexdigit());
        if is_id {
            add(otlp_name(Field::CONTAINER), container);
            add("container.name", deployment);
        } else {
            add("container.name", container);
        }
    }
    for field in RESOURCE {
        add(otlp_name(field), text_of(event, field));
    }
    if let Value::Json(labels) = event_fields::known(event, Field::LABELS)
        && let Ok(labels) = serde_json::from_slice::<serde_json::Map<String, serde_json::Value>>(labels)
    {
        for (label, value) in labels {
            let value = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
            add(&format!("{}.{label}", otlp_name(Field::LABELS)), value);
        }
    }
    Resource { attributes, ..Resource::default() }
}

/// The instrumentation scope: the event's logger, if any.
pub fn scope(event: &Event<'_>) -> Option<InstrumentationScope> {
    let name = text_of(event, Field::LOGGER);
    (!name.is_empty()).then(|| InstrumentationScope { name, ..InstrumentationScope::default() })
}

/// Builds the log record. Its time stays unset if the event has none; `original` adds the raw record.
pub fn record(event: &Event<'_>, id: EventId, original: bool) -> LogRecord {
    let row = event.row();
    let nanos = |time: Nanos| if time == NO_TIME { 0 } else { u64::try_from(time).unwrap_or(0) };
    let happened = if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp };
    let observed = if row.engine_time == NO_TIME { event.batch.read_at } else { row.engine_time };
    let mut record = LogRecord {
        time_unix_nano: nanos(happened),
        observed_time_unix_nano: nanos(observed),
        ..LogRecord::default()
    };
    if let Some(level) = row.level {
        record.severity_number = severity(level);
        record.severity_text = level.as_str().to_owned();
    }
    let level_text = text_of(event, Field::LEVEL_TEXT);
    if !level_text.is_empty() {
        record.severity_text = level_text;
    }
    let mut lossy = false;
    record.body = Some(
        to_any_value(event_fields::known(event, Field::MESSAGE), &mut lossy).unwrap_or_else(|| text("")),
    );
    record.attributes.push(attribute(otlp_name(Field::ID), text(id.to_string())));
    for field in RECORD {
        if let Some(value) = to_any_value(event_fields::known(event, field), &mut lossy) {
            record.attributes.push(attribute(otlp_name(field), value));
        }
    }
    if row.flags.has(RowFlags::TRUNCATED) {
        record.attributes.push(attribute("log.record.cut", AnyValue { value: Some(Any::BoolValue(true)) }));
    }
    event_fields::for_each_custom(event, |key, value| {
        if set_trace_context(key, value, &mut record) {
            return;
        }
        let Some(value) = to_any_value(value, &mut lossy) else { return };
        let mut key = key.to_owned();
        while key.is_empty() || record.attributes.iter().any(|known| known.key == key) {
            key.insert_str(0, "record.");
        }
        record.attributes.push(attribute(key, value));
    });
    if (lossy || original) && !record.attributes.iter().any(|known| known.key == otlp_name(Field::RAW)) {
        let mut scratch = Vec::new();
        let raw = event.batch.text.plain(row.raw, &mut scratch);
        let value = match std::str::from_utf8(raw) {
            Ok(raw) => Any::StringValue(raw.to_owned()),
            Err(_) => Any::BytesValue(raw.to_vec()),
        };
        record.attributes.push(attribute(otlp_name(Field::RAW), AnyValue { value: Some(value) }));
    }
    record
}

/// Sets the trace id, span id or trace flags from a record field; returns whether the field was used.
fn set_trace_context(key: &str, value: Value<'_>, record: &mut LogRecord) -> bool {
    let mut bytes = Vec::new();
    if TRACE_ID.contains(&key) && record.trace_id.is_empty() {
        write_value(value, &mut bytes);
        record.trace_id = parse_hex(&bytes, 16).unwrap_or_default();
        return !record.trace_id.is_empty();
    }
    if SPAN_ID.contains(&key) && record.span_id.is_empty() {
        write_value(value, &mut bytes);
        record.span_id = parse_hex(&bytes, 8).unwrap_or_default();
        return !record.span_id.is_empty();
    }
    if TRACE_FLAGS.contains(&key) && record.flags == 0 {
        write_value(value, &mut bytes);
        // Two hex digits, as in W3C Trace Context.
        if let Some(flags) = parse_hex(&bytes, 1) {
            record.flags = u32::from(flags[0]);
            return true;
        }
    }
    false
}

/// Parses exactly `count` bytes from hex digits. All zeros is invalid unless `count` is 1.
pub fn parse_hex(digits: &[u8], count: usize) -> Option<Vec<u8>> {
    let bytes = otlp::parse_hex(digits).filter(|bytes| bytes.len() == count);
    bytes.filter(|bytes| count == 1 || bytes.iter().any(|byte| *byte != 0))
}

/// Converts a value; `None` if it is missing.
fn to_any_value(value: Value<'_>, lossy: &mut bool) -> Option<AnyValue> {
    let value = match value {
        Value::Missing | Value::Time(NO_TIME) => return None,
        Value::Text(_) | Value::Escaped(_) => {
            let mut bytes = Vec::new();
            write_value(value, &mut bytes);
            match String::from_utf8(bytes) {
                Ok(text) => Any::StringValue(text),
                Err(error) => {
                    *lossy = true;
                    Any::StringValue(String::from_utf8_lossy(error.as_bytes()).into_owned())
                }
            }
        }
        Value::Json(json) => match serde_json::from_slice(json) {
            Ok(value) => return from_json(value),
            Err(_) => {
                *lossy |= std::str::from_utf8(json).is_err();
                Any::StringValue(String::from_utf8_lossy(json).into_owned())
            }
        },
        Value::Int(number) => Any::IntValue(number),
        Value::Bytes(number) => Any::IntValue(i64::try_from(number).unwrap_or(i64::MAX)),
        Value::Float(number) => Any::DoubleValue(number),
        Value::Bool(yes) => Any::BoolValue(yes),
        Value::Level(level) => Any::StringValue(level.as_str().to_owned()),
        Value::Time(at) => Any::StringValue(time::to_rfc3339(at)),
        Value::Duration(nanos) => Any::IntValue(nanos),
    };
    Some(AnyValue { value: Some(value) })
}

/// Converts JSON, keeping its types; `None` for null.
fn from_json(value: serde_json::Value) -> Option<AnyValue> {
    use serde_json::Value as Json;
    let value = match value {
        Json::Null => return None,
        Json::Bool(yes) => Any::BoolValue(yes),
        Json::Number(number) => match number.as_i64() {
            Some(number) => Any::IntValue(number),
            None => Any::DoubleValue(number.as_f64().unwrap_or_default()),
        },
        Json::String(text) => Any::StringValue(text),
        Json::Array(values) => {
            let values = values.into_iter().map(|value| from_json(value).unwrap_or_default()).collect();
            Any::ArrayValue(ArrayValue { values })
        }
        Json::Object(members) => {
            let members =
                members.into_iter().filter_map(|(key, value)| Some(attribute(key, from_json(value)?)));
            Any::KvlistValue(KeyValueList { values: members.collect() })
        }
    };
    Some(AnyValue { value: Some(value) })
}

/// A value as JSON.
pub fn to_json(value: &AnyValue) -> serde_json::Value {
    use serde_json::Value as Json;
    match &value.value {
        None => Json::Null,
        Some(Any::StringValue(text)) => text.as_str().into(),
        Some(Any::BoolValue(yes)) => (*yes).into(),
        Some(Any::IntValue(number)) => (*number).into(),
        Some(Any::DoubleValue(number)) => (*number).into(),
        Some(Any::ArrayValue(array)) => array.values.iter().map(to_json).collect(),
        Some(Any::KvlistValue(list)) => Json::Object(members(&list.values).collect()),
        Some(Any::BytesValue(bytes)) => String::from_utf8_lossy(bytes).into(),
        Some(Any::StringValueStrindex(number)) => (*number).into(),
    }
}

/// Converts attributes to JSON members.
pub fn members(pairs: &[KeyValue]) -> impl Iterator<Item = (String, serde_json::Value)> {
    pairs.iter().map(|pair| (pair.key.clone(), pair.value.as_ref().map_or(serde_json::Value::Null, to_json)))
}
