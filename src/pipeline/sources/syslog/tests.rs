use proptest::prelude::*;
use serde_json::{Value, json};

use super::testing::{MAX_LEN, read};

#[test]
fn the_header_becomes_origin_time_and_fields() {
    for (message, expected) in [
        (
            "<11>Jan 27 16:40:00 config-1 shop[7]:   at a",
            json!({ "message": "  at a", "deployment": "shop", "severity": "err", "syslog.host": "config-1", "process.pid": 7 }),
        ),
        (
            "<27>Jan 27 16:47:00 lab/shop:1/till/0123456789ab[9]: x",
            json!({ "deployment": "till", "container": "0123456789ab", "stream": "stderr", "severity": null }),
        ),
        (
            "<30> 2026-01-27T16:47:00Z node docker/0123456789ab[9]: x",
            json!({ "deployment": "0123456789ab", "stream": "stdout" }),
        ),
        ("<14>1 - node shop - pay - \u{feff}größe", json!({ "message": "größe", "syslog.msgid": "pay" })),
        (
            r#"<14>1 - node - - - [a ip="1" ip="2"][b path="C:\new\]\""] x"#,
            json!({ "deployment": "node", "ip": "1", "ip_2": "2", "path": "C:\\new]\"" }),
        ),
        ("<14>1 - node - - - [job7] x", json!({ "message": "x", "syslog.structured_data": "[job7]" })),
        (r#"<14>{"event": "paid"}"#, json!({ "message": r#"{"event": "paid"}"#, "deployment": "127.0.0.1" })),
        (r#"<14>Jan 27 16:40:00 node {"a": 1}"#, json!({ "message": r#"{"a": 1}"#, "deployment": "node" })),
        ("<14>Jan 27 16:40:00 INFO-01 shop: x", json!({ "deployment": "shop", "syslog.host": "INFO-01" })),
        ("<14>1 - node shop - - -  relayed", json!({ "message": "relayed" })),
        ("<14>1 - node shop - - -   at a", json!({ "message": "  at a" })),
        ("<14>ERROR: full", json!({ "message": "ERROR: full", "deployment": "127.0.0.1" })),
        ("<999>no header", json!({ "message": "<999>no header", "syslog.peer": "127.0.0.1" })),
        ("12 <3 apples and a pear", json!({ "message": "12 <3 apples and a pear" })),
        (
            "<190>5892: Feb  8 18:55:31: up",
            json!({ "message": "5892: Feb  8 18:55:31: up", "deployment": "127.0.0.1" }),
        ),
        ("<190>Jan 27 16:40:00 sw1 5892: up", json!({ "message": "5892: up", "deployment": "sw1" })),
        ("<14>Jan 27 16:40:00 fw01 CEF:0|a|b", json!({ "message": "CEF:0|a|b", "syslog.host": "fw01" })),
        ("<14>shop: first\n  second", json!({ "message": "  second", "deployment": "shop" })),
    ] {
        let event = read(format!("{message}\r\n").as_bytes(), 7).pop().unwrap();
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(&event[key], value, "{key} of {message}: {event}");
        }
    }
}

#[test]
fn a_tag_that_rsyslog_has_cut_names_its_server() {
    for length in 1..=31 {
        let name = "n".repeat(length);
        let tag = format!("{name}/0123456789ab[812]:");
        let message = format!("<27>Jan 27 16:47:00 node {} no disk\n", &tag[..tag.len().min(32)]);
        let event = &read(message.as_bytes(), 99)[0];
        let found = ["deployment", "message", "stream", "syslog.host"].map(|key| &event[key]);
        assert_eq!(json!(found), json!([name, "no disk", "stderr", "node"]), "{message}");
        assert!(event["process.pid"].is_null() || event["process.pid"] == 812, "{event}");
    }
}

#[test]
fn only_a_cut_tag_or_one_with_a_pid_may_lack_its_colon() {
    let token = "9f86d081884c7d659a2feaa0c55ad015";
    for (message, expected) in [
        ("Jan 27 16:47:00 node shop[77] no disk".to_owned(), json!(["shop", "no disk", null])),
        (format!("Jan 27 16:47:00 node {token} ends"), json!(["node", format!("{token} ends"), null])),
        (
            "1 - node payments-service-production/cafe - - - up".to_owned(),
            json!(["payments-service-production/cafe", "up", null]),
        ),
    ] {
        let event = &read(format!("<27>{message}\n").as_bytes(), 99)[0];
        assert_eq!(json!([event["deployment"], event["message"], event["container"]]), expected, "{message}");
    }
}

#[test]
fn a_zero_byte_ends_a_message_of_several_lines() {
    let messages = |stream: &str, step| {
        Vec::from_iter(read(stream.as_bytes(), step).iter().map(|event| event["message"].clone()))
    };
    assert_eq!(messages("<11>shop: a\n b\0<11>shop: c\nd\0", 99), ["a\n b", "c\nd"]);
    assert_eq!(messages("<11>shop: a\0<11>shop: b\n<11>shop: c\n", 99), ["a", "b", "c"]);
    assert_eq!(messages("<11>shop: a\0<11>shop: b\nlong line\0", 27), ["a", "b\nlong line"]);
}

#[test]
fn a_time_is_completed_by_the_arrival_and_is_never_after_it() {
    for (stated, expected) in [
        ("Jan 27 16:40:00", "2026-01-27T16:40:00"),
        ("Jan 27 11:46:55", "2026-01-27T16:46:55"),
        ("Dec 31 23:59:59", "2025-12-31T23:59:59"),
        ("Jan 27 16:47:00", "2026-01-27T16:47:00.5"),
        ("2036-01-01T00:00:00Z", "2026-01-27T16:47:00.5"),
    ] {
        let event = &read(format!("<14>{stated} node shop: x\n").as_bytes(), 99)[0];
        assert!(event["timestamp"].as_str().unwrap().starts_with(expected), "{stated}: {event}");
    }
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn each_message_is_one_event_in_any_framing(
        messages in prop::collection::vec(("[a1<>][a1 <>]{0,500}x", prop::option::of("[\n\0]")), 1..6),
        step in 1..300usize,
    ) {
        const HEADER: &str = "<14>1 - - - - - - ";
        let (mut stream, mut expected) = (String::new(), Vec::new());
        for (text, end) in &messages {
            let count = if end.is_none() { format!("{} ", HEADER.len() + text.len()) } else { String::new() };
            stream += &[&count, HEADER, text, end.as_deref().unwrap_or_default()].concat();
            expected.push(json!(text[..text.len().min(MAX_LEN - HEADER.len() - count.len())]));
        }
        let found: Vec<Value> = read(stream.as_bytes(), step).iter().map(|event| event["message"].clone()).collect();
        prop_assert_eq!(found, expected);
    }
}
