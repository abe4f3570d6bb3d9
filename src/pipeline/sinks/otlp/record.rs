//! Maps events and their values to OpenTelemetry's types, using the names in the field table.
//!
//! * The resource describes the deployment and where it runs; the scope is the logger. Events that share both are
//!   grouped.
//! * Numbers, booleans, arrays and objects keep their types. Invalid UTF-8 gets replacement characters.

use std::cell::RefCell;

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, ArrayValue, KeyValue, KeyValueList};
use opentelemetry_proto::tonic::resource::v1::Resource;
use prost::Message as _;

use crate::base::event::{Event, Field, NO_TIME, Value, time};
use crate::base::net::otlp::otlp_name;
use crate::base::sorting::IntoMap as _;
use crate::base::text::event_fields;
use crate::base::text::template::{Template, write_value};
use crate::pipeline::sinks::shared::memo::Memo;

/// Fields that become resource attributes.
const RESOURCE: [Field; 3] = [Field::TEMPLATE, Field::HOST, Field::IMAGE];

/// Record fields in which tracing libraries write the trace id.
pub const TRACE_ID: [&str; 5] = ["trace_id", "traceId", "trace.id", "otelTraceID", "traceid"];
/// Record fields in which tracing libraries write the span id.
pub const SPAN_ID: [&str; 5] = ["span_id", "spanId", "span.id", "otelSpanID", "spanid"];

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

thread_local! {
    static LAST_RESOURCE: RefCell<Memo<Vec<u8>>> = RefCell::default();
}

/// The fields that [`resource`] reads.
pub fn resource_fields(extra: &[(String, Template)]) -> Vec<Field> {
    let configured = extra.iter().flat_map(|(_, template)| template.fields()).map(|(field, _)| field);
    [Field::DEPLOYMENT, Field::CONTAINER, Field::LABELS]
        .into_iter()
        .chain(RESOURCE)
        .chain(configured)
        .collect()
}

/// Appends the encoded [`resource`]. It is built only if one of its values differs from the last event's.
pub fn write_resource(
    event: &Event<'_>,
    extra: &[(String, Template)],
    scratch: &mut Vec<u8>,
    out: &mut Vec<u8>,
) {
    // With its end after each, different values give different bytes.
    let end_value = |values: &mut Vec<u8>| values.extend_from_slice(&(values.len() as u32).to_le_bytes());
    scratch.clear();
    for field in [Field::DEPLOYMENT, Field::CONTAINER].into_iter().chain(RESOURCE) {
        write_value(event_fields::known(event, field), scratch);
        end_value(scratch);
    }
    if let Value::Json(labels) = event_fields::known(event, Field::LABELS) {
        scratch.extend_from_slice(labels);
    }
    end_value(scratch);
    for (name, template) in extra {
        scratch.extend_from_slice(name.as_bytes());
        end_value(scratch);
        template.write(event, scratch);
        end_value(scratch);
    }
    LAST_RESOURCE.with_borrow_mut(|last| {
        out.extend_from_slice(last.get(scratch, || resource(event, extra).encode_to_vec()))
    });
}

/// The attributes of the setting `resource` that are not empty.
pub fn configured_attributes(event: &Event<'_>, extra: &[(String, Template)]) -> Vec<KeyValue> {
    let (mut attributes, mut value) = (Vec::with_capacity(8 + extra.len()), Vec::new());
    for (name, template) in extra {
        value.clear();
        template.write(event, &mut value);
        if !value.is_empty() {
            attributes.push(attribute(name.as_str(), text(String::from_utf8_lossy(&value))));
        }
    }
    attributes
}

/// Builds an event's resource. `extra` holds the configured attributes, which take precedence.
pub fn resource(event: &Event<'_>, extra: &[(String, Template)]) -> Resource {
    let mut attributes = configured_attributes(event, extra);
    let deployment = text_of(event, Field::DEPLOYMENT);
    let container = text_of(event, Field::CONTAINER);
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

/// Parses exactly `count` bytes from hex digits. All zeros is invalid unless `count` is 1.
pub fn parse_hex(digits: &[u8], count: usize) -> Option<Vec<u8>> {
    if digits.len() != 2 * count {
        return None;
    }
    hex::decode(digits).ok().filter(|bytes| count == 1 || bytes.iter().any(|byte| *byte != 0))
}

/// Converts a value; `None` if it is missing.
pub fn to_any_value(value: Value<'_>, lossy: &mut bool) -> Option<AnyValue> {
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
        Some(Any::KvlistValue(list)) => Json::Object(members(&list.values).into_members()),
        Some(Any::BytesValue(bytes)) => String::from_utf8_lossy(bytes).into(),
        Some(Any::StringValueStrindex(number)) => (*number).into(),
    }
}

/// Converts attributes to JSON members.
pub fn members(pairs: &[KeyValue]) -> impl Iterator<Item = (String, serde_json::Value)> {
    pairs.iter().map(|pair| (pair.key.clone(), pair.value.as_ref().map_or(serde_json::Value::Null, to_json)))
}
