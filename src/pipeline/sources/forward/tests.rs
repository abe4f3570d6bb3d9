use proptest::prelude::*;
use serde_json::{Value, json};

use super::message::{Converter, Message};
use super::msgpack::Token::{self, Array, Bytes, Extension, Float, Int, Map, Nil};
use super::msgpack::{Framer, Reader, encode};
use crate::base::event::{Batch, Buffer, Event, Text};
use crate::base::text::ndjson;
use crate::pipeline::sources::shared::Decoder;
use crate::pipeline::sources::shared::receiver::relayed_lines::{Lines, RelayedDecoder};
use crate::pipeline::stages::testing::partition;

const TIME: Token<'static> = Extension(0, &[0x69, 0x78, 0xec, 0x04, 0, 0, 0, 5]);

fn tokens(value: &Value) -> Vec<Token<'_>> {
    match value {
        Value::Null => vec![Nil],
        Value::Bool(yes) => vec![Token::Bool(*yes)],
        Value::Number(number) => vec![number.as_i128().map_or_else(|| Float(number.as_f64().unwrap()), Int)],
        Value::String(text) => vec![Bytes(text.as_bytes())],
        Value::Array(items) => {
            [Array(items.len() as u32)].into_iter().chain(items.iter().flat_map(tokens)).collect()
        }
        Value::Object(members) => {
            let each =
                members.iter().flat_map(|(key, value)| [vec![Bytes(key.as_bytes())], tokens(value)].concat());
            [Map(members.len() as u32)].into_iter().chain(each).collect()
        }
    }
}

/// The events of one connection's messages, or the first refusal.
fn events(messages: &[Vec<u8>]) -> Result<Vec<Value>, String> {
    let (mut converter, mut lines) = (Converter::new(1 << 10, 64), Lines::default());
    for bytes in messages {
        if let Some(message) = Message::parse(bytes).map_err(|refusal| refusal.message)? {
            converter.convert(&message, &mut lines).map_err(|refusal| refusal.message)?;
        }
    }
    converter.finish(&mut lines);
    let mut batch = Batch::new(partition(), Text::new(Buffer { bytes: lines.bytes, lease: None }));
    batch.read_at = 0;
    RelayedDecoder.decode(&mut Default::default(), &mut batch, 0);
    let event = |index| {
        let mut line = Vec::new();
        ndjson::encode(&Event { batch: &batch, index }, None, &mut line);
        serde_json::from_slice(&line).unwrap()
    };
    Ok((0..batch.rows.len()).map(event).collect())
}

fn single(record: &Value) -> Vec<u8> {
    encode(&[&[Array(3), Bytes(b"app"), TIME], &tokens(record)[..]].concat())
}

#[test]
fn every_mode_gives_the_same_event() {
    let record = [Map(1), Bytes(b"log"), Bytes(b"a \"line\"\n")];
    let entry = [&[Array(2), TIME][..], &record].concat();
    let (packed, tag) = (encode(&entry), Bytes(b"app"));
    let zstd = zstd::encode_all(&packed[..], 1).unwrap();
    let expected = json!({ "timestamp": "2026-01-27T16:47:00.000000005Z", "message": "a \"line\"", "deployment": "app" });
    for message in [
        [&[Array(3), tag, TIME][..], &record].concat(),
        [&[Array(4), tag, Array(2), TIME, Map(0)][..], &record, &[Nil]].concat(),
        [&[Array(2), tag, Array(1)][..], &entry].concat(),
        [&[Array(2), tag, Array(1), Array(2), Array(2), TIME, Map(0)][..], &record].concat(),
        vec![Array(3), tag, Bytes(&packed), Map(1), Bytes(b"compressed"), Bytes(b"text")],
        vec![Array(3), tag, Bytes(&zstd), Map(1), Bytes(b"compressed"), Bytes(b"zstd")],
    ] {
        assert_eq!(
            events(&[encode(&[Nil]), encode(&message)]).unwrap(),
            std::slice::from_ref(&expected),
            "{message:?}"
        );
    }
}

#[test]
fn split_lines_of_docker_are_joined_per_stream_and_truncated() {
    let part = |source, id: &str, log: &str, is_last: bool| {
        single(&json!({
            "container_id": "abc", "container_name": "/shop", "source": source, "log": log, "template": "demo",
            "partial_message": "true", "partial_id": id, "partial_last": is_last.to_string(),
        }))
    };
    let long = "x".repeat(60);
    let messages = [
        part("stdout", "1", "one ", false),
        part("stderr", "2", &long, false),
        part("stdout", "1", "line", true),
        part("stderr", "2", &long, false),
    ];
    let summary = |e: &Value| json!([e["deployment"], e["template"], e["stream"], e["message"], e["cut"]]);
    assert_eq!(
        events(&messages).unwrap().iter().map(summary).collect::<Value>(),
        json!([
            ["shop", "demo", "stdout", "one line", null],
            ["shop", "demo", "stderr", "x".repeat(64), true]
        ])
    );
}

#[test]
fn the_parts_of_a_line_that_fluent_bit_relays_are_joined() {
    for key in ["logtag", "_p"] {
        let part = |log: &str, tag: &str| single(&json!({ "log": log, "stream": "stdout", key: tag }));
        let joined = events(&[part("in ", "P"), part("parts", "F")]).unwrap();
        assert_eq!(
            joined.iter().map(|event| event["message"].clone()).collect::<Value>(),
            json!(["in parts"]),
            "{key}"
        );
    }
}

#[test]
fn unusual_entries_are_kept_and_broken_messages_refused() {
    let odd = encode(&[Array(3), Bytes(b"app"), Nil, Map(1), Int(7), Extension(1, b"a")]);
    let event = &events(&[odd]).unwrap()[0];
    assert_eq!(
        json!([event["timestamp"], event["message"]]),
        json!(["1970-01-01T00:00:00.000000000Z", r#"{"7":"YQ=="}"#])
    );
    let deep = [vec![Array(3), Bytes(b"app"), TIME], vec![Array(1); 100_000], vec![Nil]].concat();
    assert_eq!(events(&[encode(&deep)]).unwrap()[0]["cut"], true);
    let bomb = zstd::encode_all(&[0; 2 << 10][..], 1).unwrap();
    for (message, refusal) in [
        (vec![Array(2), Int(1), Nil], "expected a message"),
        (vec![Array(2), Bytes(b"app"), Bytes(&[0x92, 1])], "expected a message"),
        (vec![Array(2), Bytes(&[b'a'; 2000]), Array(0)], "a tag or chunk id"),
        (
            vec![Array(3), Bytes(b"app"), Bytes(&bomb), Map(1), Bytes(b"compressed"), Bytes(b"zstd")],
            "exceeds the limit",
        ),
    ] {
        assert!(events(&[encode(&message)]).unwrap_err().contains(refusal), "{message:?}");
    }
}

#[test]
fn encodings_that_mcpp_does_not_write_are_read() {
    for (bytes, token) in [
        (&[0xc1][..], Nil),
        (&[0xca, 0x3f, 0xc0, 0, 0], Float(1.5)),
        (&[0xd3, 0, 0, 0, 0, 0, 0, 0, 7], Int(7)),
        (&[0xc4, 1, 0xff], Bytes(b"\xff")),
        (&[0xc6, 0, 0, 0, 1, b'a'], Bytes(b"a")),
        (&[0xdb, 0, 0, 0, 1, 0xff], Bytes(b"\xff")),
        (&[0xc7, 1, 0xff, b'a'], Extension(-1, b"a")),
        (&[0xc9, 0, 0, 0, 1, 0, b'a'], Extension(0, b"a")),
        (&[0xdf, 0, 0, 0, 0], Map(0)),
    ] {
        assert_eq!(Reader(bytes).token(), Some(token), "{bytes:x?}");
        let mut framer = Framer::default();
        assert_eq!(
            (0..=bytes.len()).find_map(|end| framer.length(&bytes[..end])),
            Some(bytes.len()),
            "{bytes:x?}"
        );
    }
}

#[test]
fn a_forged_length_is_an_incomplete_value() {
    for marker in [0xc6, 0xc9, 0xdb, 0xdd, 0xdf] {
        let bytes = [marker, 0xff, 0xff, 0xff, 0xff, 0, 0];
        assert_eq!(Framer::default().length(&bytes), None, "{marker:x}");
        assert_eq!(Reader(&bytes).write_json(0, &mut Vec::new()), None, "{marker:x}");
    }
}

proptest! {
    #[test]
    fn values_are_framed_and_written_as_json(value in prop_oneof![
        Just(Value::Null), any::<bool>().prop_map(Value::from), any::<u64>().prop_map(Value::from),
        (any::<i64>(), 0..64).prop_map(|(number, shift)| Value::from(number >> shift)),
        (-1e9..1e9).prop_map(Value::from), "(?s).{0,300}".prop_map(Value::from),
    ].prop_recursive(3, 40, 20, |inner| prop_oneof![
        prop::collection::vec(inner.clone(), 0..20).prop_map(Value::from),
        prop::collection::btree_map(".{0,3}", inner, 0..20).prop_map(|members| json!(members)),
    ])) {
        let (bytes, mut framer, mut text) = (encode(&tokens(&value)), Framer::default(), Vec::new());
        prop_assert_eq!((0..=bytes.len()).find_map(|end| framer.length(&bytes[..end])), Some(bytes.len()));
        prop_assert_eq!(Reader(&bytes).write_json(0, &mut text), Some(true));
        prop_assert_eq!(serde_json::from_slice::<Value>(&text).unwrap(), value);
    }

    #[test]
    fn damaged_messages_give_valid_events_or_a_refusal(changes in prop::collection::vec((0..60usize, any::<u8>()), 1..4)) {
        let mut bytes = single(&json!({ "container_id": "a", "container_name": "b", "source": "stdout", "log": "c" }));
        changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        prop_assert!(events(&[bytes]).map_or(true, |events| events.iter().all(|event| event["message"].is_string())));
    }
}
