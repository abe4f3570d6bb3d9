use proptest::prelude::*;
use serde_json::json;

use super::super::entry::{LokiLabel, labels, read};
use super::super::{DEFAULT_LABELS, DEFAULT_METADATA, tests};
use crate::base::event::{Event, Field};
use crate::base::text::event_fields::{reference, time_or_fallback};
use crate::base::text::template::{Template, write_value};
use crate::pipeline::sinks::shared::Chunk;
use crate::pipeline::sinks::shared::test_batch::{VARIED_CASES, varied_batch};

use super::*;

fn render(template: &str, event: &Event<'_>) -> Vec<u8> {
    let mut value = Vec::new();
    Template::parse(template).unwrap().write(event, &mut value);
    value
}

/// The plain implementation of the default labels and metadata.
fn plain(event: &Event<'_>) -> [Vec<LokiLabel>; 2] {
    let pair = |name: &str, value: &[u8]| LokiLabel {
        name: name.to_owned(),
        value: String::from_utf8_lossy(value).into(),
    };
    let [labels, mut metadata] = [DEFAULT_LABELS, DEFAULT_METADATA].map(|templates| {
        let pairs = templates.iter().map(|(name, template)| pair(name, &render(template, event)));
        pairs.filter(|pair| !pair.value.is_empty()).collect::<Vec<_>>()
    });
    let mut is_lossy = std::str::from_utf8(&render("{message}", event)).is_err();
    reference::for_each_custom(event, |field, value| {
        let mut name = match field.is_empty() || field.bytes().any(|b| b.is_ascii_alphanumeric()) {
            true => names::sanitize(field),
            false => field.chars().map(|c| format!("u{:04x}", u32::from(c))).collect::<Vec<_>>().join("_"),
        };
        let is_taken = |name: &str| labels.iter().chain(&metadata).any(|pair| pair.name == name);
        if is_taken(&name) {
            name.insert_str(0, "record_");
        }
        while is_taken(&name) {
            name.push('_');
        }
        let mut text = Vec::new();
        write_value(value, &mut text);
        is_lossy |= std::str::from_utf8(&text).is_err();
        metadata.push(pair(&name, &text));
    });
    if is_lossy {
        let mut raw = Vec::new();
        write_value(event.batch.value(event.index, Field::RAW), &mut raw);
        metadata.push(pair("raw_base64", STANDARD.encode(raw).as_bytes()));
    }
    [
        if labels.is_empty() { vec![pair(FALLBACK_LABEL.0, FALLBACK_LABEL.1.as_bytes())] } else { labels },
        metadata,
    ]
}

proptest! {
    #![proptest_config(VARIED_CASES())]

    #[test]
    fn frames_are_those_of_the_plain_implementation(batch in varied_batch()) {
        thread_local!(static SINK: Box<dyn crate::pipeline::sinks::shared::network_sink::NetworkSink> = tests::read("url: http://loki").unwrap());
        for event in batch.alive().map(|index| Event { batch: &batch, index }) {
            let ([stream, metadata], mut chunk) = (plain(&event), Chunk::default());
            SINK.with(|sink| sink.encode(event, &mut chunk));
            let stream: serde_json::Map<_, _> = stream.into_iter().map(|pair| (pair.name, json!(pair.value))).collect();
            prop_assert_eq!(labels(chunk.header(0)), stream);
            let entry = read(chunk.body(0)).unwrap();
            prop_assert_eq!(entry.time(), time_or_fallback(&event));
            let message = render("{message}", &event);
            prop_assert_eq!(entry.line, String::from_utf8_lossy(&message));
            prop_assert_eq!(entry.metadata, metadata);
        }
    }
}
