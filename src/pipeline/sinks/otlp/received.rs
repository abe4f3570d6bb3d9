//! Writes the resource and the scope of an event that the source `otlp` has received: as they came, unless a stage has changed them.

use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::common::v1::{AnyValue, InstrumentationScope, KeyValue};
use opentelemetry_proto::tonic::resource::v1::Resource;
use rustc_hash::FxHashSet;

use super::record::{self, attribute, text, text_of, to_any_value};
use super::request;
use crate::base::event::field::LABEL_PREFIX;
use crate::base::event::{Event, Field, ReceivedResource, Value};
use crate::base::net::otlp::{otlp_name, scope_fields};
use crate::base::text::template::{Template, to_utf8};

/// Appends the encoded resource. `extra` holds the configured attributes, which take precedence.
pub fn write_resource(
    event: &Event<'_>,
    received: &ReceivedResource,
    extra: &[(String, Template)],
    out: &mut Vec<u8>,
) {
    let mut attributes = record::configured_attributes(event, extra);
    for field in &received.fields {
        let value = text_of(event, field.field);
        let value = if value == field.initial { field.sent.clone() } else { Some(value) };
        attributes
            .extend(value.filter(|value| !value.is_empty()).map(|value| attribute(field.name, text(value))));
    }

    // A label that a stage has set has a column of its own.
    for (field, _) in event.batch.columns().iter().filter(|(field, _)| field.is_label()) {
        let value = to_any_value(event.batch.assigned_value(event.index, *field), &mut false);
        attributes.extend(value.map(|value| attribute(&field.name()[LABEL_PREFIX.len()..], value)));
    }
    add_labels(event, received, &mut attributes);
    for field in [Field::HOST, Field::IMAGE] {
        let value = Some(text_of(event, field)).filter(|value| !value.is_empty());
        attributes.extend(value.map(|value| attribute(otlp_name(field), text(value))));
    }

    let mut names = FxHashSet::default();
    attributes.retain(|pair| names.insert(pair.key.clone()));
    request::write_schema_url(received.schema_url.as_bytes(), out);
    request::append(&Resource { attributes, ..Resource::default() }, out);
}

/// The labels of the resource's container are added only after `enrich` has asked for them.
fn add_labels(event: &Event<'_>, received: &ReceivedResource, attributes: &mut Vec<KeyValue>) {
    let enriched = match event.batch.assigned_value(event.index, Field::LABELS) {
        Value::Json(labels) => serde_json::from_slice::<serde_json::Map<_, _>>(labels).ok(),
        _ => None,
    };
    for (name, value) in &event.batch.origin(event.row()).origin.labels {
        // Stages edit that field, once it is there.
        let value = match &enriched {
            Some(labels) => labels.get(name).and_then(serde_json::Value::as_str),
            None => Some(value.as_str()),
        };
        let Some(value) = value else { continue };

        if received.container_labels.contains(name) {
            let name = format!("{}.{name}", otlp_name(Field::LABELS));
            attributes.extend(enriched.is_some().then(|| attribute(name, text(value))));
        } else if received.typed_labels.contains(name) {
            let value = to_any_value(Value::Json(value.as_bytes()), &mut false);
            attributes.push(attribute(name, value.unwrap_or_default()));
        } else {
            attributes.push(attribute(name, text(value)));
        }
    }
}

/// Appends the encoded scope.
pub fn write_scope(event: &Event<'_>, scratch: &mut Vec<u8>, out: &mut Vec<u8>) {
    let own = |name: &str| event.batch.own_value(event.row(), name.as_bytes());
    let attributes = match to_any_value(own(scope_fields::ATTRIBUTES), &mut false) {
        Some(AnyValue { value: Some(Any::KvlistValue(list)) }) => list.values,
        _ => Vec::new(),
    };
    let version = String::from_utf8_lossy(&to_utf8(own(scope_fields::VERSION), scratch)).into_owned();

    request::write_schema_url(&to_utf8(own(scope_fields::SCHEMA_URL), scratch), out);
    let name = text_of(event, Field::LOGGER);
    request::append(
        &InstrumentationScope { name, version, attributes, ..InstrumentationScope::default() },
        out,
    );
}
