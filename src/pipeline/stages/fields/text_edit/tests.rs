use serde_json::{Value, json};

use crate::base::event::FlushReason;
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::testing::{apply, apply_with, batch, show, stage, start};

/// The message and the raw text of one record after `parse` and further stages.
fn texts(parse: &Value, line: &str, stages: &Value) -> [String; 2] {
    let mut batch = batch(&Vec::from_iter(line.lines()));
    let parse = stage("parse", parse.clone()).unwrap();
    let mut state = start(&parse);
    apply_with(&parse, &mut state, &mut batch);
    let Stage::Scan(scan) = &parse else { panic!("`parse` has a state") };
    scan.flush(state.as_mut().unwrap().as_mut(), &mut batch, 0, FlushReason::Stop);

    for one in stages.as_array().unwrap() {
        let (kind, settings) = one.as_object().unwrap().iter().next().unwrap();
        apply(&stage(kind, settings.clone()).unwrap(), &mut batch);
    }
    let row = batch.alive().next().unwrap();
    ["message", "raw"].map(|name| show(&batch, row, name))
}

#[test]
fn a_removed_field_leaves_its_place_and_no_other() {
    for (line, name, expected) in [
        ("INFO ann signed in user=ann owner=ann", "user", "INFO ann signed in owner=ann"),
        ("INFO 3 tries left=3 of=3", "of", "INFO 3 tries left=3"),
        (r#"level=info user="a \"b\"" msg=hi"#, "user", "level=info msg=hi"),
        (r#"{"user":"ann","msg":"hi ann"}"#, "user", r#"{"msg":"hi ann"}"#),
        (r#"{"a": 1, "user": "ann"}"#, "user", r#"{"a": 1}"#),
        (r#"{"user":true}"#, "user", "{}"),
        (r#"{"order":{"id":7},"id":7}"#, "record.id", r#"{"order":{"id":7}}"#),
        (r#"{"order":{"n":7,"m":1},"n":7}"#, "order.n", r#"{"order":{"m":1},"n":7}"#),
        (r#"{"user":"a","user.id":1,"users":2}"#, "user", r#"{"users":2}"#),
        (r#"{"msg":"error: late","error":"late"}"#, "error", r#"{"msg":"error: late"}"#),
        (r#"{"a":1,"o":{"x":NaN,"s":"t"}}"#, "o", r#"{"a":1,"o":{"x":NaN}}"#),
        (r#"{"msg":"GET /?n=1","n":1,"sql":"if n=1"}"#, "n", r#"{"msg":"GET /?n=1","sql":"if n=1"}"#),
        (r#"msg=hi sql="if n=1" url=/?n=1 n=1"#, "n", r#"msg=hi sql="if n=1" url=/?n=1"#),
        (r#"{"log":"secret","level":"info"}"#, "log", r#"{"level":"info"}"#),
        ("INFO hi a=1 a=2 a=1 b=1", "a", "INFO hi b=1"),
        (
            r#"10.9.8.7 - ann lee [10/Mar/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 2"#,
            "user",
            r#"10.9.8.7 -  [10/Mar/2026:10:00:00 +0000] "GET / HTTP/1.1" 200 2"#,
        ),
        (r#"{"msg":"hi","logger":"app","a":1}"#, "logger", r#"{"msg":"hi","a":1}"#),
        (
            r#"INFO:     192.0.2.7:200 - "GET /a HTTP/1.1" 200 OK"#,
            "http.status",
            r#"INFO:     192.0.2.7:200 - "GET /a HTTP/1.1"  OK"#,
        ),
    ] {
        assert_eq!(texts(&json!("auto"), line, &json!([{ "drop": name }]))[1], expected);
    }
}

#[test]
fn the_text_shows_a_new_value_in_its_own_syntax() {
    for (line, value, expected) in [
        ("INFO hi user=ann a=1", "upper(user)", "INFO hi user=ANN a=1"),
        ("INFO hi user=ann a=1", r#""x y""#, r#"INFO hi user="x y" a=1"#),
        (r#"{"user":"ann","a":1}"#, "length(user)", r#"{"user":3,"a":1}"#),
        (r#"{"user":7,"a":1}"#, r#""a\"b""#, r#"{"user":"a\"b","a":1}"#),
        (r#"{"user":"ann","a":1}"#, "int(user)", r#"{"a":1}"#),
        (r#"{"user":"ann","a":1}"#, "int(user) ?? user", r#"{"user":"ann","a":1}"#),
    ] {
        assert_eq!(texts(&json!("auto"), line, &json!([{ "set": { "user": value } }]))[1], expected);
    }
}

#[test]
fn places_last_through_other_stages() {
    let csv = json!({ "csv": ["a:int", "b", "c", "d:int"] });
    for (parse, line, stages, expected) in [
        (&csv, "5,5,5,5", json!([{ "drop": "a" }, { "drop": "c" }]), [",5,,5"; 2]),
        (&csv, "007,x,y,1", json!([{ "set": { "b": "upper(b)" } }, { "drop": ["a", "b"] }]), [",,y,1"; 2]),
        (
            &json!("auto"),
            "INFO hi user=ann n=12",
            json!([{ "rename": { "user": "who", "n": "m" } }, { "drop": ["who", "m"] }]),
            ["hi n=", "INFO hi n="],
        ),
        (
            &json!("auto"),
            "INFO ann paid a=1 b=2",
            json!([{ "set": { "who": "\"ann\"" } }, { "keep": "a" }]),
            ["ann paid a=1", "INFO ann paid a=1"],
        ),
        (
            &json!("auto"),
            "INFO hi user=ann b=2",
            json!([{ "set": { "message": "format(\"user={user}\")" } }, { "keep": "b" }]),
            ["user=ann", "INFO"],
        ),
        (
            &json!("auto"),
            "INFO ann paid 5",
            json!([{ "parse": { "field": "message", "pattern": "<who> paid <sum>", "into": "o" } }, { "drop": "o.who" }]),
            [" paid 5", "INFO  paid 5"],
        ),
        (
            &json!("auto"),
            r#"{"user":{"id":7,"name":"ann"},"a":1}"#,
            json!([{ "keep": "user.id" }]),
            [r#"{"user":{"id":7}}"#; 2],
        ),
        (
            &json!("auto"),
            "I0310 10:00:00.000000 1 a.go:1] \"paid\" card=<\n\tline1\n\tline2\n >",
            json!([{ "drop": "card" }]),
            ["paid\n\t\n\t\n >", "I0310 10:00:00.000000 1 a.go:1] \"paid\" card=<\n\t\n\t\n >"],
        ),
        (&json!("auto"), r#"{"msg":"hi","a":1}"#, json!([{ "drop": "msg" }]), ["", r#"{"a":1}"#]),
        (
            &json!("auto"),
            r#"{"msg":"hi","a":{"text":1}}"#,
            json!([{ "drop": "text" }]),
            ["hi", r#"{"msg":"hi","a":{"text":1}}"#],
        ),
    ] {
        assert_eq!(texts(parse, line, &stages), expected, "{stages}");
    }
}

#[test]
fn a_value_leaves_the_text_after_it_has_been_reshaped() {
    let list = r#"{"l":[{"n":1},{"n":2}],"o":{"n":1,"m":[1]},"z":1}"#;
    let body = r#"{"b":"{\"e\":\"x\",\"f\":1}","z":1}"#;
    let parse_body = json!({ "parse": { "field": "b", "into": "o" } });
    for (line, stages, expected) in [
        (list, json!([{ "rename": { "l.n": "all" } }, { "drop": ["all", "o"] }]), r#"{"l":[{},{}],"z":1}"#),
        (list, json!([{ "rename": { "l.n": "l.k" } }, { "drop": ["l.k", "o"] }]), r#"{"l":[{},{}],"z":1}"#),
        (list, json!([{ "rename": { "o.n": "k" } }, { "drop": ["l", "o"] }]), r#"{"z":1}"#),
        (body, json!([parse_body, { "drop": "o.e" }]), r#"{"b":"{\"f\":1}","z":1}"#),
        (body, json!([parse_body, { "drop": "b" }, { "drop": "o" }]), r#"{"z":1}"#),
        (
            "INFO Hi e=Ann k=1",
            json!([{ "set": { "message": "upper(message)" } }, { "drop": "e" }]),
            "INFO HI K=1",
        ),
        (r#"{"a\"b":1,"k":1}"#, json!([{ "keep": "k" }]), r#"{"a\"b":null,"k":1}"#),
    ] {
        let [message, raw] = texts(&json!("auto"), line, &stages);
        assert_eq!(raw, expected, "{stages}");
        assert!(raw.ends_with(&message), "{stages}: {message}");
    }
}

#[test]
fn the_text_stays_if_the_user_asks_for_it() {
    let line = "INFO hi user=ann a=1";
    for (parse, stage) in [
        (json!("auto"), json!({ "keep": ["message", "a"] })),
        (json!("auto"), json!({ "keep": "raw" })),
        (json!({ "keep_text": true }), json!({ "drop": "user" })),
        (json!({ "keep_text": true }), json!({ "set": { "user": 1 } })),
    ] {
        assert_eq!(texts(&parse, line, &json!([stage])), ["hi user=ann a=1", line]);
    }
}
