use proptest::prelude::*;
use serde_json::json;

use super::testing::{MAX_LEN, entry, read};

#[test]
fn fields_give_the_server_and_the_stream_or_severity() {
    for (fields, expected) in [
        (
            "_SYSTEMD_UNIT=shop.service SYSLOG_IDENTIFIER=sh PRIORITY=3",
            json!({ "deployment": "shop", "severity": "err", "stream": null }),
        ),
        (
            "_SYSTEMD_UNIT=init.scope SYSLOG_IDENTIFIER=systemd PRIORITY=9",
            json!({ "deployment": "systemd", "severity": null }),
        ),
        (
            "CONTAINER_ID_FULL=ab CONTAINER_NAME=till PRIORITY=3",
            json!({ "deployment": "till", "container": "ab", "stream": "stderr", "severity": null }),
        ),
        (
            "A=1 A=2 A=3 B= CONTAINER_LOG_ORDINAL=7",
            json!({ "A": ["1", "2", "3"], "B": "", "CONTAINER_LOG_ORDINAL": null }),
        ),
    ] {
        let event = &read(&entry(fields, b"x"), 5)[0];
        for (key, value) in expected.as_object().unwrap() {
            assert_eq!(&event[key], value, "{key} of {fields}: {event}");
        }
    }
}

#[test]
fn a_long_entry_is_truncated_and_spares_the_next() {
    let export =
        [entry(&format!("CORE={}", "c".repeat(100_000)), &[b'x'; 999]), entry("A=1", b"next")].concat();
    let events = read(&export, 4096);
    assert_eq!(json!([events[0]["message"], events[1]["message"]]), json!(["x".repeat(MAX_LEN), "next"]));
    assert_eq!(events[0]["CORE"].as_str().unwrap().len(), 64 << 10);
}

proptest! {
    #![proptest_config(crate::base::lexer::seeded())]

    #[test]
    fn interleaved_parts_are_joined_for_any_split(texts in prop::array::uniform3("[a=\nö+]{5,30}x"), cut in 1..6usize, step in 1..400usize) {
        let writers = [
            ("CONTAINER_ID_FULL=a PRIORITY=6", "CONTAINER_PARTIAL_MESSAGE=true"),
            ("CONTAINER_ID_FULL=a PRIORITY=3", "CONTAINER_PARTIAL_MESSAGE=true"),
            ("_STREAM_ID=b", "_LINE_BREAK=line-max"),
        ];
        let (mut starts, mut ends) = (Vec::new(), Vec::new());
        for ((fields, mark), text) in writers.iter().zip(&texts) {
            starts.extend(entry(&format!("{fields} {mark}"), &text.as_bytes()[..cut]));
            ends.extend(entry(fields, &text.as_bytes()[cut..]));
        }
        let events = read(&[starts, ends].concat(), step);
        prop_assert_eq!(Vec::from_iter(events.iter().map(|event| event["message"].as_str().unwrap())), texts);
    }
}
