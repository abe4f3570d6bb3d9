use proptest::prelude::*;
use serde_json::{Value, json};

use super::*;

fn scan(stream: &[u8], piece_length: usize) -> Vec<Message> {
    let (mut scanner, mut found) = (Scanner::new(true), Vec::new());
    for piece in stream.chunks(piece_length) {
        scanner.push_lines(piece, |message| found.push(message));
    }
    found
}

fn one(text: &str) -> Message {
    let mut found = scan(text.as_bytes(), usize::MAX);
    assert_eq!(found.len(), 1, "{text}");
    found.remove(0)
}

/// JSON with white space, and the members of each object in reverse order.
fn reversed(value: &Value) -> String {
    match value {
        Value::Object(members) => {
            let members =
                members.iter().rev().map(|(key, value)| format!("{} : {}", json!(key), reversed(value)));
            format!("{{ {} }}", Vec::from_iter(members).join(" , "))
        }
        Value::Array(items) => format!("[ {} ]", Vec::from_iter(items.iter().map(reversed)).join(" , ")),
        scalar => scalar.to_string(),
    }
}

#[test]
fn a_hash_covers_the_whole_of_large_and_deep_values() {
    let long = "x".repeat(1 << 20);
    let hashes = |value: String| {
        let [arguments, result] = ["\"params\":{\"arguments\":", "\"id\":1,\"result\":{\"b\":"]
            .map(|start| scan(format!("{{{start}{{\"a\":{value}}}}}}}").as_bytes(), 4096).remove(0));
        (arguments.arguments_hash, result.result_hash.unwrap())
    };

    for shape in [format!("\"{long}VALUE\""), format!("{}VALUE{}", "[".repeat(200), "]".repeat(200))] {
        let [one, same, other] = ["1", "1", "2"].map(|value| hashes(shape.replace("VALUE", value)));
        assert!(one == same && one.0 != other.0 && one.1 != other.1);
    }
    assert_eq!(one(r#"{"params":{"arguments":{}}}"#).arguments_hash, one(r#"{"params":{}}"#).arguments_hash);
}

#[test]
fn members_count_only_at_their_own_depth() {
    let request = one(
        r#" {"params":{"arguments":{"name":"decoy","id":7},"n\u0061me":"gr\u00f6ße"},"method":"tools\/call","id":"3"}"#,
    );
    assert_eq!((&request.method[..], &request.name[..]), (&b"tools/call"[..], "größe".as_bytes()));
    assert_eq!(request.id, Some(RequestId { text: b"3".to_vec(), is_string: true }));
    assert_eq!(request.excerpt, br#"{"name":"decoy","id":7}"#);

    let response = one(
        r#"{"result":{"content":[{"type":"image"},{"text":"a \"isError\":true"},{"text":"b"}],"error":{"code":1},
        "structuredContent":{"isError":true}},"error":null,"id":9007199254740993}"#
            .replace('\n', "")
            .as_str(),
    );
    assert_eq!(response.answer, Some(Answer { text: br#"a "isError":true"#.to_vec(), ..Answer::default() }));
    assert_eq!(response.id, Some(RequestId { text: b"9007199254740993".to_vec(), is_string: false }));
}

#[test]
fn text_that_is_no_message_is_ignored_until_the_next_line() {
    let deep = "[".repeat(100_000);
    for junk in [
        "Listening {\"id\":1}",
        "{'id': 1}",
        "{\"id\":1,\"result\":{\"a\":\"half",
        "}{}",
        "\"{}\"",
        "{1:2}",
        "{\"a\"}",
        &deep,
    ] {
        let found = scan(format!("{junk}\n{{\"id\":2}}\n").as_bytes(), 7);
        assert_eq!(found, [one("{\"id\":2}")], "{junk:.40}");
    }
}

#[test]
fn large_values_are_truncated_and_later_members_are_found() {
    let blob = "x\\\"".repeat(100_000);
    let text = format!(r#"{{"result":{{"content":[{{"text":"{blob}"}}],"isError":true}},"id":1}}"#);
    let [message] = &scan(text.as_bytes(), 1000)[..] else { panic!() };
    let answer = message.answer.as_ref().unwrap();
    assert!(answer.is_tool_error && message.id.is_some());
    assert_eq!(
        (answer.text.len(), message.excerpt.len(), message.size),
        (1600, MAX_EXCERPT, text.len() as u64)
    );
}

/// JSON whose keys are those that the scanner looks for.
fn any_json() -> impl Strategy<Value = Value> {
    let keys =
        &["id", "name", "method", "params", "result", "error", "isError", "content", "text", "code"][..];
    let scalar = prop_oneof![
        Just(Value::Null),
        any::<bool>().prop_map(Value::from),
        any::<i64>().prop_map(Value::from),
        "[a\"\\\\{}\\[\\]\n,:ö🙂]{0,8}".prop_map(Value::from),
        "[a\"\\\\\n]{30,60}".prop_map(Value::from),
    ];
    scalar.prop_recursive(4, 24, 4, move |inner| {
        prop_oneof![
            proptest::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
            proptest::collection::vec((proptest::sample::select(keys), inner), 0..4)
                .prop_map(Value::from_iter),
        ]
    })
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 500, ..crate::base::lexer::seeded() })]

    #[test]
    fn batch_is_read_as_serde_reads_it(parts in proptest::array::uniform4(any_json()), length in 1..40usize) {
        let [id, name, other, failed] = &parts;
        let request = json!({ "id": id, "params": { "arguments": [other], "name": name }, "z": other });
        let response = json!({ "id": 1, "result": { "extra": other, "isError": failed } });
        let found = scan(json!([request, response]).to_string().as_bytes(), length);
        prop_assert_eq!(found.len(), 2);
        let text = match id {
            Value::String(text) => Some(text.clone()),
            Value::Bool(_) | Value::Number(_) => Some(id.to_string()),
            _ => None,
        };
        prop_assert_eq!(&found[0].id, &text.map(|text| RequestId { text: text.into(), is_string: id.is_string() }));
        prop_assert_eq!(&found[0].name[..], name.as_str().unwrap_or_default().as_bytes());
        prop_assert_eq!(&found[0].excerpt, &json!([other]).to_string().into_bytes());
        prop_assert_eq!(found[0].size as usize, request.to_string().len());
        prop_assert_eq!(found[1].answer.as_ref().map(|answer| answer.is_tool_error), Some(*failed == json!(true)));
    }

    #[test]
    fn arguments_have_one_hash_exactly_if_they_are_equal(values in [any_json(), any_json()], length in 1..9usize) {
        let hash = |arguments: String, length| {
            scan(format!(r#"{{"params":{{"arguments":{{"a": {arguments}}}}}}}"#).as_bytes(), length)[0].arguments_hash
        };
        let [first, second] = &values;

        prop_assert_eq!(hash(reversed(first), length), hash(first.to_string(), usize::MAX));
        prop_assert_eq!(hash(first.to_string(), length) == hash(second.to_string(), length), first == second);
    }

    #[test]
    fn damaged_text_gives_the_same_messages_for_any_split(
        value in any_json(),
        damage in proptest::collection::vec((any::<usize>(), proptest::sample::select(&b"{}[]\"\\:,x\n\xff"[..])), 0..4),
        length in 1..9usize,
    ) {
        let mut text = json!({ "params": { "arguments": value }, "result": value }).to_string().into_bytes();
        for (at, byte) in damage {
            let at = at % text.len();
            text[at] = byte;
        }
        text.extend_from_slice(b"\n{\"id\":2}");
        let found = scan(&text, length);
        prop_assert_eq!(found.last(), Some(&one("{\"id\":2}")));
        prop_assert_eq!(found, scan(&text, usize::MAX));
    }
}

#[test]
fn only_the_announcement_of_an_error_is_a_mark() {
    let has_mark =
        |text: &&str| Answer { text: text.as_bytes().to_vec(), ..Answer::default() }.has_error_mark();
    let errors = [
        "Error: 401 Unauthorized",
        " ERROR",
        "Error opening /data/a.txt: is a directory",
        "Failed to connect",
        "❌ no node",
        "Kimai API Error: 404",
        "ValueError: no rows",
        "Error 502 from the gateway",
        "Traceback (most recent call last):",
        "missing required parameter: owner",
        "{\n  \"error\": \"no quota\"}",
        r#"{"status": "error", "reason": "x"}"#,
    ];
    let results = [
        "Failed: 0, Passed: 12",
        "Errors: 0",
        "Error handling in Rust\nhttps://example.com",
        "Error when saving a draft",
        "No errors found: 3 files",
        "Fatal Attraction (1987)",
        r#"{"error":null}"#,
        r#"{"error":""}"#,
        r#"{"id":7,"status":"error"}"#,
    ];
    assert_eq!(errors.into_iter().find(|text| !has_mark(text)), None);
    assert_eq!(results.into_iter().find(has_mark), None);
}
