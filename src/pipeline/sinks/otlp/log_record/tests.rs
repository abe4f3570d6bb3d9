use opentelemetry_proto::tonic::common::v1::AnyValue;
use opentelemetry_proto::tonic::common::v1::any_value::Value as Any;
use opentelemetry_proto::tonic::logs::v1::LogRecord;
use proptest::prelude::*;

use super::super::record::{attribute, resource, text, text_of, write_resource};
use super::*;
use crate::base::text::event_fields::reference;
use crate::base::text::template::{Template, write_value};
use crate::pipeline::sinks::shared::test_batch::{VARIED_CASES, varied_batch};

/// The plain implementation, which builds the message.
fn record(event: &Event<'_>, id: EventId, original: bool) -> LogRecord {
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
    for field in ATTRIBUTES {
        if let Some(value) = to_any_value(event_fields::known(event, field), &mut lossy) {
            record.attributes.push(attribute(otlp_name(field), value));
        }
    }
    if row.flags.has(RowFlags::TRUNCATED) {
        record.attributes.push(attribute("log.record.cut", AnyValue { value: Some(Any::BoolValue(true)) }));
    }
    reference::for_each_custom(event, |key, value| {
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

proptest! {
    #![proptest_config(VARIED_CASES())]

    #[test]
    fn records_have_the_bytes_of_the_plain_implementation(batch in varied_batch(), original: bool) {
        for event in batch.alive().map(|index| Event { batch: &batch, index }) {
            let (expected, mut out) = (record(&event, event.id(), original), Vec::new());
            write(&event, event.id(), original, &mut Vec::new(), &mut out);
            prop_assert!(out == expected.encode_to_vec(), "{:?}\n{expected:?}", LogRecord::decode(&out[..]));
        }
    }

    #[test]
    fn a_resource_is_never_that_of_an_earlier_event(batch in varied_batch(), name in "[ab]") {
        let extra = [(name, Template::parse("{user_id}").unwrap())];
        for event in batch.alive().map(|index| Event { batch: &batch, index }) {
            let mut out = Vec::new();
            write_resource(&event, &extra, &mut Vec::new(), &mut out);
            prop_assert_eq!(out, resource(&event, &extra).encode_to_vec());
        }
    }
}

#[test]
fn short_numbers_of_every_length_are_parsed() {
    for block in [
        b"92233720368547758071234567890123",
        b"92233720368547758081234567890123",
        b"1234567891.5e3456789012345678901",
    ] {
        for length in 1..=block.len() {
            let expected = str::from_utf8(&block[..length]).unwrap().parse().ok().map(i64::unsigned_abs);
            assert_eq!(as_natural(ShortValue { block, length, is_text: false }), expected);
        }
    }
}
