use proptest::prelude::*;
use serde_json::{Value, json};

use super::frames::FrameReader;
use super::testing::{read, read_within, window};

#[test]
fn an_event_names_its_server_and_keeps_its_fields() {
    let file = json!({ "offset": 3, "file": { "path": "/var/log/shop.log" } });
    let pod = json!({ "namespace": "prod", "pod": { "name": "pay-7d9f8b6c5d-x2x4z" }, "container": { "name": "app" } });
    for (sent, expected) in [
        (
            json!({ "message": "x", "log": file, "tags": ["a"] }),
            json!({ "message": "x", "deployment": "shop", "log": file, "tags": ["a"] }),
        ),
        (
            json!({ "message": "x", "log": file, "container": { "name": "till" }, "stream": "stderr" }),
            json!({ "deployment": "till", "stream": "stderr" }),
        ),
        (json!({ "message": "x", "kubernetes": pod }), json!({ "deployment": "pay", "kubernetes": pod })),
        (
            json!({ "level": "warn", "message": "x" }),
            json!({ "message": r#"{"level":"warn","message":"x"}"# }),
        ),
        (json!({ "body": "x" }), json!({ "message": r#"{"body":"x"}"# })),
        (json!({ "code": 7, "message": "" }), json!({ "message": r#"{"code":7,"message":""}"# })),
        (json!([1]), json!({ "message": "[1]" })),
    ] {
        let event = &read(&window(&[sent.to_string()], true), 9)[0];
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(&event[key], value, "{key} of {sent}: {event}");
        }
    }
}

#[test]
fn another_protocol_is_refused_by_its_first_bytes() {
    for mut start in [&b"G"[..], b"\x16", b"1W", b"2D"] {
        assert!(FrameReader::default().next(&mut start).is_err(), "{start:?}");
    }
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn every_event_arrives_for_any_split(
        windows in prop::collection::vec((prop::collection::vec("[a2W\"\\\\\nö]{0,20}x", 0..12), any::<bool>()), 1..4),
        step in 1..99usize,
        max_body in 60..300usize,
    ) {
        let to_event = |text: &String| json!({ "message": text }).to_string();
        let stream = windows.iter().flat_map(|(texts, is_compressed)| window(&Vec::from_iter(texts.iter().map(to_event)), *is_compressed));
        let found: Value = read_within(max_body, &Vec::from_iter(stream), step).iter().map(|event| event["message"].clone()).collect();
        prop_assert_eq!(found, windows.into_iter().flat_map(|(texts, _)| texts).collect::<Value>());
    }

    #[test]
    fn an_event_above_the_limit_keeps_its_start_and_its_members(
        text in "x[a\"\\\\\u{1}ö€]{400,600}",
        is_compressed: bool,
        step in 1..99usize,
    ) {
        let sent = [json!({ "message": text, "tags": ["last"] }), json!({ "message": "next" })];
        let events = read_within(400, &window(&sent.map(|event| event.to_string()), is_compressed), step);
        let kept = events[0]["message"].as_str().unwrap();
        prop_assert!(kept.len() > 10 && text.starts_with(kept), "{kept}");
        prop_assert_eq!((&events[0]["tags"], &events[1]["message"]), (&json!(["last"]), &json!("next")));
    }
}
