//! What a stage removes leaves in no form of a record: torn, inside a message or a field, or after a header.

use serde_json::{Value, json};

use crate::harness::{mcpp, test_dir, write_file};

/// The events, and the raw text of all of them.
fn run(stages: &[Value], line: &str) -> (Vec<Value>, String) {
    let dir = test_dir();
    write_file(dir.path(), "in.log", format!("{line}\n"));
    let stages = [&[json!({ "parse": "auto" }), json!({ "extract": "tools" })], stages].concat();
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": stages,
        "sinks": {
            "events": { "console": { "format": "json" } },
            "raw": { "file": { "path": "raw.log", "format": "raw" } },
        },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    let events = mcpp(["run", "p.yaml", "--once"]).current_dir(dir.path()).output().assert_code(0).json();
    (events, std::fs::read_to_string(dir.path().join("raw.log")).unwrap())
}

/// The ways in which a log has a document.
fn forms(document: &str) -> Vec<String> {
    let in_docker = |line: &str| json!({ "log": format!("{line}\n"), "stream": "stdout", "time": "2026-05-04T15:00:00Z" });
    let plain = [
        document.to_owned(),
        document[..document.len() - 3].to_owned(),
        format!("[{document},{document}]"),
        format!("2026-05-04 15:00:00 INFO got {document} at last"),
        json!({ "level": "info", "msg": document }).to_string(),
        json!({ "level": "info", "msg": format!("got {document}") }).to_string(),
        format!("level=info msg={}", json!(format!("got {document}"))),
    ];
    Vec::from_iter(plain.iter().flat_map(|line| [line.clone(), in_docker(line).to_string()]))
}

#[track_caller]
fn assert_only_others_stay(stages: &[Value], line: &str, others: &[&str]) {
    let (events, raw) = run(stages, line);
    for text in [json!(events).to_string(), raw] {
        assert!(!text.contains("salary"), "{stages:?}, {line}: {text}");
        assert!(others.iter().all(|other| text.contains(other)), "{stages:?}, {line}: {text}");
    }
}

#[test]
fn a_dropped_field_leaves_every_form_of_a_record() {
    let document =
        r#"{"email":"salary@example.com","user":{"name":"other","mail":"salary"},"note":"the end"}"#;
    for line in forms(document) {
        for stage in [json!({ "drop": ["email", "user.mail"] }), json!({ "keep": ["level", "user.name"] })] {
            assert_only_others_stay(&[stage], &line, &["other"]);
        }
    }
}

#[test]
fn a_field_with_the_same_document_does_not_protect_a_message() {
    let document = r#"{"email":"salary","name":"other"}"#;
    let line = json!({ "msg": format!("got {document}"), "body": document });
    let (events, _) = run(&[json!({ "drop": "email" })], &line.to_string());
    assert_eq!(events[0]["message"], r#"got {"name":"other"}"#);
}

#[test]
fn a_path_enters_the_json_in_a_text_field() {
    let line = json!({ "msg": "posted", "body": r#"{"email":"salary","name":"other"}"# });
    assert_only_others_stay(&[json!({ "drop": "body.email" })], &line.to_string(), &["other", "posted"]);
}

#[test]
fn a_renamed_message_leaves_with_its_new_name() {
    let stages = [json!({ "rename": { "msg": "x" } }), json!({ "drop": "x" })];
    for line in [r#"{"msg":"the \"salary\"","a":"other"}"#, r#"level=info msg="the salary" a=other"#] {
        assert_only_others_stay(&stages, line, &["other"]);
    }
}

#[test]
fn a_protocol_message_leaves_without_its_arguments_and_results() {
    let stages = [json!({ "redact": { "payloads": "remove" } })];
    for (message, others) in [
        (
            r#"{"jsonrpc":"2.0","id":77,"method":"tools/call","params":{"name":"read","arguments":{"a":"salary"}}}"#,
            &["77", "tools/call", "read"][..],
        ),
        (
            r#"{"jsonrpc":"2.0","id":77,"result":{"content":[{"type":"text","text":"salary"}],"structuredContent":{"salary":1}}}"#,
            &["77"],
        ),
        (
            r#"{"jsonrpc":"2.0","id":77,"result":{"isError":true,"content":[{"type":"text","text":"no file"},{"data":"salary"}]}}"#,
            &["no file"],
        ),
        (
            r#"{"jsonrpc":"2.0","id":77,"error":{"code":-32602,"message":"no path","data":{"input":"salary"}}}"#,
            &["-32602", "no path"],
        ),
        (
            r#"{"jsonrpc":"2.0","id":77,"method":"sampling/createMessage","params":{"messages":["salary"]}}"#,
            &["sampling"],
        ),
    ] {
        let in_field = format!(r#"{{"level":"debug","msg":"sent","payload":{message}}}"#);
        for line in forms(message).into_iter().chain([in_field]) {
            assert_only_others_stay(&stages, &line, others);
        }
        assert_eq!(run(&stages, message).0[0]["message_bytes"], message.len());
        assert!(run(&[json!({ "redact": { "payloads": "keep" } })], message).1.contains("salary"));
    }

    // The TypeScript SDK writes `jsonrpc` last.
    assert_only_others_stay(
        &stages,
        r#"{"result":{"content":[{"type":"text","text":"salary and so o"#,
        &["result"],
    );
    let second_part = r#"and salary=7 level=x"},{"text":"salary"}]},"structuredContent":{"salary":1}},"jsonrpc":"2.0","id":77}"#;
    assert_only_others_stay(&stages, second_part, &["77"]);
    assert_only_others_stay(&stages, r#"sent {"meta":{"n":1},"jsonrpc":"2.0","id":77}"#, &["sent", "meta"]);
    for line in [
        r#"2026-05-04T15:00:00.000Z [fs] [info] Message from server: {"result":{"content":[{"text":"salary and"#,
        r#"{"msg":"sent","payload":"{\"result\":{\"content\":[{\"text\":\"salary..."}"#,
        "DEBUG Sending: root=JSONRPCResponse(jsonrpc='2.0', id=1, result={'content': [{'text': 'salary'}]})",
        "INFO sent { jsonrpc: '2.0', id: 1, result: { content: [ { text: 'salary' } ] } }",
    ] {
        assert_only_others_stay(&stages, line, &["result"]);
    }

    for own in [
        r#"{"result":{"rows":3},"params":["a"],"msg":"no jsonrpc here"}"#,
        r#"{"method":"GET","params":{"page":2},"result":"denied","agent":"Moz"#,
    ] {
        assert_eq!(run(&stages, own).1.trim_end(), own);
    }
}
