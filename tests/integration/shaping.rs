//! Tests of `set`, `when`, `unnest`, grok, lookups, parsing one field, sources' stages, routes and webhook bodies.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value, json};

use crate::harness::forwarder::{Forwarder, numbered_lines};
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{Mcpp, append, export, mcpp, read_dead_letters, test_dir, wait_until, write_file};

const SOURCE: &str = "sources: { in: { file: { paths: [in.log], deployment: app } } }";

fn run(dir: &Path, pipeline: &str) -> Mcpp {
    write_file(dir, "p.yaml", pipeline);
    mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir)
}

/// Runs lines through `parse` and these stages.
fn shape(lines: &str, stages: &str) -> Vec<Value> {
    let dir = test_dir();
    write_file(dir.path(), "in.log", format!("{lines}\n"));
    let pipeline =
        format!("{SOURCE}\nsinks: {{ out: {{ file: {{ path: out }} }} }}\nstages:\n- parse: auto\n{stages}");
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    let mut events = export::read(&dir.path().join("out"));
    events.iter_mut().for_each(|event| drop(event.as_object_mut().unwrap().remove("id")));
    events
}

fn column(events: &[Value], key: &str) -> Value {
    events.iter().map(|event| event[key].clone()).collect()
}

#[test]
fn set_replaces_fields_in_order_and_without_a_result_removes_only_what_it_has_read() {
    let lines = r#"{"msg":"a","http":{"status":503,"ip":"x"},"n":"7"}
{"msg":"b","n":"many"}"#;
    let stages = "
- enrich: { fields: { env: test } }
- set:
    z: floor(http.status / 100)
    env: z + 1
    n: int(n)
    http.ip: upper(http.ip)
    level: if z == 5 then ERROR else INFO
    message: message + '!'
    one: 1";
    let first = json!({"level": "ERROR", "message": "a!", "deployment": "app", "env": 6, "n": 7, "one": 1,
        "z": 5, "http": {"status": 503, "ip": "X"}});
    let second = json!({"level": "INFO", "message": "b!", "deployment": "app", "env": "test", "one": 1});
    assert_eq!(shape(lines, stages), [first, second]);
}

#[test]
fn set_writes_into_the_objects_of_the_record() {
    let line = r#"{"msg":"q\"","a":{"b":{ },"c":"1"},"list":[1],"gone":{"x":1}}"#;
    let stages = "- set: { a.b.m: message, a.c: int(a.c), list.n: 2, gone.x: 3, copy: a }\n- drop: gone";
    let a = json!({"b": {"m": "q\""}, "c": 1});
    let expected =
        json!({"message": "q\"", "deployment": "app", "a": a, "copy": a, "list": [1], "list.n": 2});
    assert_eq!(shape(line, stages), [expected]);
}

#[test]
fn one_field_is_parsed_into_an_object_the_record_or_the_event() {
    let object = r#" {"level":"warn","msg":"inner","a":1}"#;
    for (text, settings, expected) in [
        (object, "format: json, into: q", json!({"q": {"level": "warn", "msg": "inner", "a": 1}})),
        (object, "into: record", json!({"record.level": "warn", "msg": "inner", "a": 1})),
        (object, "format: json", json!({"level": "WARN", "message": "inner", "a": 1})),
        ("a=1 b=\"x y\"", "format: logfmt, into: q", json!({"q": {"a": 1, "b": "x y"}})),
        ("a=1", "format: logfmt", json!({"a": 1})),
        ("odd 5", "pattern: '<level> <n:int>', into: q", json!({"q": {"level": "odd", "n": 5}})),
        ("{\"a\":", "format: json, into: q", json!({})),
    ] {
        let line = json!({"message": "outer", "a": 0, "p": text}).to_string();
        let mut event = json!({"message": "outer", "a": 0, "p": text, "deployment": "app"});
        event.as_object_mut().unwrap().extend(expected.as_object().unwrap().clone());
        assert_eq!(shape(&line, &format!("- parse: {{ field: p, {settings} }}")), [event], "{settings}");
    }
}

#[test]
fn computed_fields_are_redacted() {
    let line = r#"{"msg":"m","password":"hunter2-one","word":"two","p":"{\"token\":\"hunter2-three\"}"}"#;
    let stages = "
- parse: { field: p, into: q }
- set:
    copy: format('is {password}.')
    api_key: format('hunter2-{word}')
    list: '[q.token]'
- { when: exists(copy), stages: [ redact: {} ] }";
    let event = &shape(line, stages)[0];
    assert!(!event.to_string().contains("hunter2"), "{event}");
    assert_eq!(event["copy"], "is ***********.");
}

#[test]
fn the_prefilter_does_not_search_for_computed_values() {
    let lines = "{\"time\":\"2026-01-27T16:47:30Z\",\"level\":\"info\",\"msg\":\"k=abc\"}\n".repeat(20);
    for (stage, filter) in [
        ("set: { a: upper(message) }", "a == 'K=ABC'"),
        ("set: { a: upper(message) }", "record.a == 'K=ABC'"),
        ("set: { a: parse_query(upper(message)) }", "a.K == 'ABC'"),
        ("set: { message: upper(message) }", "message contains 'ABC'"),
        ("{ when: true, stages: [ set: { level: ERROR } ] }", "level == ERROR"),
        (
            "{ when: false, stages: [ filter: message contains 'xyz' ], else: [ set: { a: upper(message) } ] }",
            "a == 'K=ABC'",
        ),
    ] {
        assert_eq!(shape(&lines, &format!("- {stage}\n- filter: {filter}")).len(), 20, "{stage}");
    }
}

#[test]
fn stages_inside_when_change_only_the_selected_events() {
    let line =
        |n| json!({"level": "info", "logger": "app", "msg": format!("tool_call: t{n}"), "n": n}).to_string();
    let lines = (0..6).map(line).collect::<Vec<_>>().join("\n");
    let with = |stage: &str| shape(&lines, &format!("- enrich: {{ fields: {{ env: test }} }}\n{stage}"));
    let unchanged = with("");
    for stage in [
        "drop: [level, logger, env, deployment, n]",
        "keep: [n]",
        "rename: { env: e, logger: l, n: m }",
        "enrich: { fields: { env: prod, deployment: other, more: 1 } }",
        "set: { n: n + 1, env: n }",
        "extract: tools",
        "parse: { regex: 't(?P<number:int>[0-9])' }",
    ] {
        let changed = with(&format!("- {stage}"));
        let expected: Vec<Value> =
            (0..6).map(|n| if n % 2 == 0 || n == 3 { &changed } else { &unchanged }[n].clone()).collect();
        let nested = format!("{{ when: n == 3, stages: [ {stage} ] }}");
        assert_eq!(
            with(&format!("- {{ when: n % 2 == 0, stages: [ {stage} ], else: [ {nested} ] }}")),
            expected,
            "{stage}"
        );
    }
}

#[test]
fn state_inside_when_survives_a_kill() {
    let dir = test_dir();
    let pipeline = format!(
        "{SOURCE}
stages:
  - parse: auto
  - when: level == DEBUG
    stages: [ filter: {{ match: hit, before: 1 }}, set: {{ seen: true }} ]
    else: [ dedupe: {{ within: 1h }} ]
sinks: {{ out: {{ file: {{ path: out }} }} }}"
    );
    let log = |lines: &[&str]| {
        lines.iter().map(|line| format!("2026-01-27T16:47:30Z {line}\n")).collect::<String>()
    };
    let input = write_file(dir.path(), "in.log", log(&["DEBUG old", "DEBUG context", "INFO one"]));
    let out = dir.path().join("out");
    let start_until = |word| {
        let process = run(dir.path(), &pipeline).start();
        wait_until(word, || String::from_utf8_lossy(&export::bytes(&out)).contains(word));
        process
    };
    start_until("one").stop().assert_code(0);
    append(&input, log(&["INFO one", "DEBUG hit", "INFO two"]));
    start_until("two").kill();
    append(&input, log(&["INFO two", "INFO three"]));
    start_until("three").stop().assert_code(0);
    let events = export::read(&out);
    assert_eq!(column(&events, "message"), json!(["one", "context", "hit", "two", "three"]));
    assert_eq!(column(&events, "seen"), json!([null, true, true, null, null]));
}

#[test]
fn sources_have_their_own_stages_and_sinks_their_routes() {
    let dir = test_dir();
    write_file(dir.path(), "a.log", "INFO one\nERROR two\n  more\n");
    write_file(dir.path(), "ab.log", "three|3\nfour|4\n");
    let pipeline = "
sources:
  a: { file: { paths: [a.log] }, stages: [ enrich: { fields: { team: core } }, parse: auto ] }
  ab: { file: { paths: [ab.log] }, stages: [ parse: { pattern: '<message>|<n:int>' }, filter: n > 3 ] }
sinks:
  rest: { otherwise: true, file: { path: rest } }
  core: { when: team == 'core', file: { path: core } }
  errors: { when: level >= ERROR, file: { path: errors } }
  all: { file: { path: all } }";
    run(dir.path(), pipeline).args(["--once"]).output().assert_code(0);
    let messages = |sink| column(&export::read(&dir.path().join(sink)), "message");
    assert_eq!(messages("core"), json!(["one", "two\n  more"]));
    assert_eq!(messages("errors"), json!(["two\n  more"]));
    assert_eq!(messages("rest"), json!(["four"]));
    assert_eq!(messages("all").as_array().unwrap().len(), 3);
}

#[test]
fn a_body_is_escaped_and_its_variables_stay_off_the_disk() {
    let is_first = AtomicBool::new(true);
    let web = MockServer::start(move |_| {
        HttpReply::status(if is_first.swap(false, Ordering::SeqCst) { 413 } else { 200 })
    });
    let (dir, message) = (test_dir(), "\",\"x\":\"\\\n${KEY} {level}");
    write_file(dir.path(), "in.log", format!("{}\n", json!({"msg": message})));
    let body = "{ text: '{deployment}: {message}', key: '${KEY}', more: [1, true, null, { n: '{n}' }] }";
    let sink = format!("{{ http: {{ url: '{}', body: {body} }} }}", web.url());
    let pipeline =
        format!("{SOURCE}\nstages: [ parse: auto, set: {{ n: 1 + 1 }} ]\nsinks: {{ out: {sink} }}");
    run(dir.path(), &pipeline).args(["--once"]).env("KEY", "hunter2\"old").output();
    let letters = read_dead_letters(&dir.path().join("data"), "out");
    assert!(letters.len() == 1 && !letters[0].to_string().contains("hunter2"), "{letters:?}");
    let replay =
        mcpp(["dlq", "replay", "out", "--pipeline", "p.yaml", "--data-dir", "data"]).current_dir(dir.path());
    replay.env("KEY", "hunter2-new").output().assert_code(0);
    let expected =
        |key| json!({"text": format!("app: {message}"), "key": key, "more": [1, true, null, {"n": "2"}]});
    let requests = web.requests();
    let bodies: Vec<Value> =
        requests.iter().map(|request| serde_json::from_slice(&request.body).unwrap()).collect();
    assert_eq!(bodies, [expected("hunter2\"old"), expected("hunter2-new")]);
    assert_eq!(requests[0].header("content-type"), Some("application/json"));
}

#[test]
fn pipelines_in_one_process_send_their_own_secrets() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(200)), test_dir());
    for name in ["a", "b"] {
        let home = dir.path().join(name);
        std::fs::create_dir(&home).unwrap();
        write_file(&home, "token", format!("secret-of-{name}"));
        write_file(&home, "in.log", format!("{name}\n"));
        let sink =
            format!("{{ http: {{ url: '{}', body: ['{{message}}', '${{file:token}}'] }} }}", web.url());
        write_file(&home, &format!("{name}.yaml"), format!("{SOURCE}\nsinks: {{ out: {sink} }}"));
    }
    let run = mcpp(["run", "a/a.yaml", "b/b.yaml", "--once", "--data-dir", "data"]);
    run.current_dir(dir.path()).output().assert_code(0);
    let mut bodies: Vec<Vec<String>> =
        web.requests().iter().map(|request| serde_json::from_slice(&request.body).unwrap()).collect();
    bodies.sort();
    assert_eq!(bodies, [["a", "secret-of-a"], ["b", "secret-of-b"]]);
}

#[test]
fn nested_keys_match_whether_or_not_they_are_escaped() {
    let plain = r#"{"msg":"m","user":{"prénom":"Zoé","a/b":{"c":1},"ü":2}}"#;
    let escaped = r#"{"msg":"m","user":{"pr\u00e9nom":"Zo\u00e9","a\/b":{"c":1},"\u00fc":2}}"#;
    for (stage, key, expected) in [
        ("drop: [user.prénom, user.a/b.c]", "user", json!({ "a/b": {}, "ü": 2 })),
        (r#"set: { user.prénom: '"*"' }"#, "user", json!({ "prénom": "*", "a/b": { "c": 1 }, "ü": 2 })),
        ("keep: user.prénom", "user.prénom", json!("Zoé")),
        ("rename: { user.a/b.c: n }", "n", json!(1)),
        (r#"set: { n: 'user["ü"] + `user.a/b.c`' }"#, "n", json!(3)),
        (r#"filter: '`user.prénom` == "Zoé"'"#, "message", json!("m")),
    ] {
        let events = shape(&format!("{plain}\n{escaped}"), &format!("- {stage}"));
        assert_eq!(column(&events, key), json!([expected, expected]), "{stage}");
    }
}

#[test]
fn a_start_pattern_matches_container_text_without_its_escapes() {
    let line =
        |text| format!("{{\"log\":\"{text}\\n\",\"stream\":\"stdout\",\"time\":\"2020-01-02T03:04:05Z\"}}\n");
    let start = r#"^\d "a"#;
    let dir = test_dir();
    write_file(dir.path(), "in.log", [r#"1 \"a"#, r#"2 \"b"#, r#"3 \"a"#].map(line).concat());
    let stages = format!("[ parse: {{ format: text, multiline: {{ start: '{start}' }} }} ]");
    let pipeline = format!("{SOURCE}\nstages: {stages}\nsinks: {{ out: {{ console: {{ format: json }} }} }}");
    assert_eq!(run(dir.path(), &pipeline).args(["--once"]).output().messages(), ["1 \"a\n2 \"b", "3 \"a"]);
}

#[test]
fn masking_a_field_leaves_no_original_under_another_name() {
    let line = r#"{"msg":"one","target":"db","host":"web"}"#;
    let events = shape(line, "- set: { msg: upper(msg), target: upper(target), host: upper(host) }");
    assert_eq!(events, [json!({"message": "ONE", "logger": "DB", "host": "WEB", "deployment": "app"})]);
}

#[test]
fn a_body_has_typed_values_and_the_whole_event() {
    let (web, dir) = (MockServer::start(|_| HttpReply::status(200)), test_dir());
    let line = r#"{"time":"2026-01-27T16:47:00.5Z","msg":"a\"b","n":7,"user":{"id":18446744073709551615}}"#;
    write_file(dir.path(), "in.log", format!("{line}\n"));
    let body = "{ time: '{epoch:json}', values: ['{n:json}', '{user:json}', '{message:json}', '{no:json}'], event: '{*:json}' }";
    let stages =
        "[ parse: auto, set: { epoch: float(timestamp), copy: user.id }, rename: { user.id: moved } ]";
    let pipeline = format!(
        "{SOURCE}\nstages: {stages}\nsinks: {{ out: {{ http: {{ url: '{}', body: {body} }} }} }}",
        web.url()
    );
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
    let sent: Value = serde_json::from_slice(&web.requests()[0].body).unwrap();
    assert_eq!(json!([sent["time"], sent["values"]]), json!([1_769_532_420.5, [7, {}, "a\"b", null]]));
    assert_eq!(json!([sent["event"]["copy"], sent["event"]["moved"]]), json!([u64::MAX, u64::MAX]));
    run(dir.path(), &pipeline.replace("'{n:json}'", "'n={n:json}'"))
        .output()
        .assert_code(78)
        .assert_stderr_contains("whole string");
}

#[test]
fn a_record_that_starts_with_log_keeps_its_members() {
    let line = r#"{"log":"paid","stream":"stdout","time":"2026-01-27T16:47:00Z","kubernetes":{"app.kubernetes.io/name":"a"}}"#;
    let events = shape(line, "- dedot: {}");
    assert_eq!(
        json!([events[0]["message"], events[0]["kubernetes"]]),
        json!(["paid", { "app_kubernetes_io/name": "a" }])
    );
}

#[test]
fn a_zone_name_in_a_time_is_read() {
    let zones = ["CEST", "UTC", "+03", "America/New_York", "CST"]
        .map(|zone| json!({ "at": format!("2026-06-01 12:00 {zone}") }).to_string());
    let events = shape(&zones.join("\n"), r#"- set: { hour: 'format_time(time(at, "%F %R %Z"), "%H")' }"#);
    assert_eq!(column(&events, "hour"), json!(["10", "12", "09", "16", null]));
}

#[test]
fn the_local_zone_keeps_its_daylight_saving_time_if_it_is_a_path() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "2026-01-27 10:00:00 INFO a\n2026-07-27 10:00:00 INFO b\n");
    let pipeline = format!(
        "{SOURCE}\nstages: [parse: {{ timezone: Local }}]\nsinks: {{ out: {{ console: {{ format: json }} }} }}"
    );
    let run = run(dir.path(), &pipeline).args(["--once"]).env("TZ", ":/usr/share/zoneinfo/Europe/Berlin");
    let expected = json!(["2026-01-27T09:00:00.000000000Z", "2026-07-27T08:00:00.000000000Z"]);
    assert_eq!(column(&run.output().json(), "timestamp"), expected);
}

#[test]
fn each_stream_can_join_lines_in_its_own_way() {
    let dir = test_dir();
    let lines = ["stdout F a", "stderr F 1", "stdout F b", "stderr F 2", "stderr F 3", "stdout F a"];
    write_file(
        dir.path(),
        "in.log",
        lines.map(|line| format!("2026-01-27T16:47:30.124550668Z {line}\n")).concat(),
    );
    let stage = "{ when: 'stream == \"stdout\"', stages: [ parse: { multiline: { start: a } } ], else: [ parse: { multiline: { lines: 2 } } ] }";
    let pipeline =
        format!("{SOURCE}\nstages: [ {stage} ]\nsinks: {{ out: {{ console: {{ format: json }} }} }}");
    let mut messages = run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0).messages();
    messages.sort();
    assert_eq!(messages, ["1\n2", "3", "a", "a\nb"]);
    run(dir.path(), &pipeline.replace("stream ==", "message =="))
        .output()
        .assert_code(78)
        .assert_stderr_contains("cannot join lines");
}

#[test]
fn the_first_grok_pattern_that_matches_counts() {
    let lines = r#"192.0.2.7 - bob [27/Jan/2026:16:47:30 +0100] "GET /a?b=1 HTTP/1.1" 200 512 "-" "curl/8"
order ORD-7 took 12 ms
other text"#;
    let stages = "
- parse:
    grok: ['%{COMBINEDAPACHELOG}', '%{ORDER:[order][id]} took %{INT:n:int} ms%{GREEDYDATA:rest}', '%{INT:never}']
    grok_definitions: { ORDER: 'ORD-%{POSINT}' }";
    let events = shape(lines, stages);

    assert_eq!(events[0]["timestamp"], "2026-01-27T15:47:30.000000000Z");
    assert_eq!(column(&events, "request"), json!(["/a?b=1", null, null]));
    assert_eq!(column(&events, "order.id"), json!([null, "ORD-7", null]));
    assert_eq!(column(&events, "n"), json!([null, 12, null]));
    assert!(events.iter().all(|event| event["rest"].is_null() && event["never"].is_null()));
}

#[test]
fn unnest_loses_no_event_and_counts_a_call_once() {
    let lines = [
        json!({ "msg": "tool_call: save", "items": ["pen", { "token": "hunter26" }] }),
        json!({ "msg": "none", "items": [] }),
        json!({ "items": ["ink"] }),
        json!({ "msg": "long", "items": vec![1; 4001] }),
        json!({ "msg": "skip", "items": [1, 2] }),
    ];
    let stages = "- extract: tools\n- redact: {}\n- { when: 'message != \"skip\"', stages: [ unnest: items as item ] }";
    let events = shape(&lines.each_ref().map(Value::to_string).join("\n"), stages);

    assert_eq!(column(&events, "item"), json!(["pen", { "token": "********" }, null, "ink", null, null]));
    assert_eq!(column(&events, "items"), json!([null, null, [], null, lines[3]["items"], [1, 2]]));
    assert_eq!(column(&events, "tool_call"), json!([true, null, null, null, null, null]));
    assert_eq!(events[3]["message"], "ink");
}

#[test]
fn kills_lose_and_double_no_element() {
    let dir = test_dir();
    let path = write_file(dir.path(), "in.log", "");
    let pipeline = format!(
        "{SOURCE}\nstages: [ parse: auto, unnest: lists as list, unnest: list as n ]\nsinks: {{ out: {{ file: {{ path: out }} }} }}"
    );
    for (round, point) in (0..).zip(["file-half-written", "file-written", "deliver-settled"]) {
        let firsts = (400 * round..400 * (round + 1)).step_by(4);
        append(
            &path,
            String::from_iter(
                firsts.map(|n| format!("{}\n", json!({ "msg": "m", "lists": [[n, n + 1], [n + 2, n + 3]] }))),
            ),
        );
        run(dir.path(), &pipeline).failpoint(point, 1).output().assert_aborted_at(point);
    }
    run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0);

    let events = export::read(&dir.path().join("out"));
    export::assert_unique_ids(&events);
    assert_eq!(column(&events, "n"), Value::from_iter(0..1200));
}

#[test]
fn a_lookup_takes_the_longest_prefix_and_reports_that_nothing_matches() {
    let dir = test_dir();
    let peers = [
        "192.0.2.1",
        "192.0.2.200:443",
        "::ffff:192.0.2.9",
        "[2001:db8::1]:80",
        "::1",
        "[fe80::1%eth0]:80",
        "10.0.0.1",
        "host",
    ];
    write_file(dir.path(), "in.log", peers.join("\n") + "\n");
    let look_up = |table: &str, more: &str| {
        write_file(dir.path(), "t.csv", table);
        let stage = format!("enrich: {{ lookup: {{ file: t.csv, key: message, {more} }} }}");
        write_file(
            dir.path(),
            "p.yaml",
            format!("{SOURCE}\nstages: [ {stage} ]\nsinks: {{ out: {{ console: {{ format: json }} }} }}"),
        );
        mcpp(["run", "p.yaml", "--once"]).current_dir(dir.path()).output()
    };

    let table = "net,site\n192.0.2.130/25,lab\n192.0.2.0/24,office\n192.0.2.9,desk\n2001:DB8::/32,six\n::ffff:0.0.0.0/96,any\nfe80::/10,link\n";
    let events = look_up(table, "match: network").assert_code(0).assert_no_stderr().json();
    assert_eq!(column(&events, "site"), json!(["office", "lab", "desk", "six", null, "link", "any", null]));
    look_up(table, "")
        .assert_stderr_contains("match: network")
        .assert_stderr_contains("has matched no event");
    look_up("net,site\n192.0.2.0/33,a\n", "match: network")
        .assert_code(78)
        .assert_stderr_contains("192.0.2.0/33");
    for table in
        ["192.0.2.0/24,a\n10.0.0.0/8,b\n", r#"{"192.0.2.0/24":"a"}"#, "'192.0.2.0/24' : a\n10.0.0.0/8: b\n"]
    {
        look_up(table, "match: network").assert_code(78).assert_stderr_contains("header row");
    }
}

#[test]
fn each_request_has_its_envelope_within_the_limit_also_after_a_split() {
    let is_first = AtomicBool::new(true);
    let server = MockServer::start(move |_| {
        HttpReply::status(if is_first.swap(false, Ordering::Relaxed) { 413 } else { 200 })
    });
    let source = "s".repeat(600);
    let http = json!({ "url": server.url(), "envelope": { "data": { "records": "{events:json}" }, "source": source } });
    let forwarder = Forwarder::new(
        json!({ "http": http, "delivery": { "bytes": "2KiB", "in_flight": 1 } }),
        &numbered_lines(0..100),
    );
    forwarder.once().output().assert_code(0);

    let mut events = Vec::new();
    for request in &server.requests()[1..] {
        let body: Value = serde_json::from_slice(&request.body).unwrap();
        assert_eq!(body["source"], source);
        events.extend_from_slice(body["data"]["records"].as_array().unwrap());
    }
    assert!(server.requests().iter().all(|request| request.body.len() <= 2048));
    assert_eq!(events.len(), 100);
    export::assert_unique_ids(&events);

    let wrong =
        Forwarder::new(json!({ "http": { "url": server.url(), "envelope": { "records": "{events}" } } }), "");
    wrong.once().output().assert_code(78).assert_stderr_contains("an envelope needs");
}

#[test]
fn a_namespace_has_its_own_multiline_rule() {
    let dir = test_dir();
    for namespace in ["java", "web"] {
        let lines = ["A", "b", "A", "c"].map(|text| format!("2026-01-27T16:47:30Z stdout F {text}\n"));
        write_file(
            dir.path(),
            &format!(
                "pods/{namespace}_shop_0a1b2c3d-0000-4000-8000-00000000000{}/app/0.log",
                namespace.len()
            ),
            lines.concat(),
        );
    }
    let pipeline = "
sources: { in: { container_files: { paths: ['pods/*/*/*.log'] } } }
stages:
- when: namespace == \"java\" and pod == \"shop\"
  stages: [ parse: { multiline: { start: ^A } } ]
  else: [ parse: { multiline: off } ]
sinks: { out: { console: { format: json } } }";
    let events = run(dir.path(), pipeline).args(["--once"]).output().assert_code(0).json();

    let of = |namespace: &str| {
        Vec::from_iter(events.iter().filter(|event| event["namespace"] == namespace).map(export::message))
    };
    assert_eq!(of("java"), ["A\nb", "A\nc"]);
    assert_eq!(of("web"), ["A", "b", "A", "c"]);
}

#[test]
fn a_grok_message_keeps_the_lines_outside_the_match() {
    let events =
        shape("ERROR boom\n\tat a.b(C.java:1)", "- parse: { grok: '^%{LOGLEVEL:level} %{DATA:message}$' }");
    assert_eq!(column(&events, "message"), json!(["boom\n\tat a.b(C.java:1)"]));
}

#[test]
fn a_short_secret_is_masked_in_a_grok_message_of_several_lines() {
    let events =
        shape("ERROR pin 1234\n  at x", "- parse: { grok: '(?<message>pin %{INT:password})' }\n- redact: {}");
    assert_eq!(column(&events, "message"), json!(["pin ****\n  at x"]));
}

#[test]
fn grok_reads_numbers_and_times_as_logstash_does() {
    let events = shape(
        "2020-01-02T03:04:05Z 27.20\nnoon 3",
        "- parse: { grok: '%{NOTSPACE:@timestamp} %{NUMBER:n:int}' }",
    );
    assert_eq!(column(&events, "n"), json!([27, 3]));
    assert_eq!(events[0]["timestamp"], "2020-01-02T03:04:05.000000000Z");
    assert_eq!(events[1]["record.timestamp"], "noon");
}

#[test]
fn unnest_keeps_any_message_and_the_order_of_the_elements() {
    let line = r#"{"time":"2020-01-02T03:04:05Z","msg":"{order} failed","l":[5,9,1,7]}"#;
    assert_eq!(column(&shape(line, "- unnest: l"), "message"), json!(vec!["{order} failed"; 4]));

    let dir = test_dir();
    write_file(dir.path(), "in.log", format!("{line}\n"));
    let sink = "{ console: { format: json }, stages: [ aggregate: { window: 1m, fields: { a: first(l), z: last(l) } } ] }";
    let pipeline = format!("{SOURCE}\nstages: [ parse: auto, unnest: l ]\nsinks: {{ out: {sink} }}");
    let windows = run(dir.path(), &pipeline).args(["--once"]).output().assert_code(0).json();
    assert_eq!([&windows[0]["a"], &windows[0]["z"]], [5, 7]);
}

#[test]
fn a_dropped_element_leaves_the_message() {
    let events = shape(r#"{"l":[{"card":4111,"a":1}]}"#, "- unnest: l as i\n- drop: i.card");
    assert_eq!(column(&events, "message"), json!([r#"{"a":1}"#]));
}

#[test]
fn later_stages_see_and_mask_the_element() {
    let stages = "
- enrich: { fields: { item: none } }
- redact: {}
- unnest: l as item
- redact: { patterns: [bb] }";
    let events = shape("{\"msg\":\"m\",\"l\":[\"aa\",\"bb\"]}\nno list", stages);
    assert_eq!(column(&events, "item"), json!(["aa", "**", "none"]));
}

#[test]
#[cfg(feature = "kafka")]
fn check_names_raw_options_that_prevent_a_sign_in() {
    for options in [
        "librdkafka: { sasl.mechanism: aws_msk_iam }",
        "librdkafka: { sasl.mechanisms: OAUTHBEARER }",
        "librdkafka: { security.protocol: ssl }, sasl: { user: a, password: b }",
        "librdkafka: { sasl.oauthbearer.client.secret: hunter2 }",
    ] {
        let dir = test_dir();
        let pipeline =
            format!("{SOURCE}\nsinks: {{ out: {{ kafka: {{ brokers: ['b:1'], topic: t, {options} }} }} }}");
        let output = mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline)]).output();
        assert!(output.stderr.contains("oauth2`") && !output.stderr.contains("hunter2"), "{}", output.stderr);
    }
}

#[test]
fn check_warns_of_stages_that_would_drop_or_repeat_events() {
    for (stages, remedy) in [
        ("unnest: a, extract: tools", "before `unnest`"),
        ("unnest: a, dedupe: { within: 1m }", "name the element"),
        ("filter: PRIORITY <= 4", "int(level.text)"),
    ] {
        let dir = test_dir();
        let pipeline =
            format!("{SOURCE}\nstages: [ parse: auto, {stages} ]\nsinks: {{ out: {{ console: {{}} }} }}");
        mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline)])
            .output()
            .assert_code(0)
            .assert_stderr_contains(remedy);
    }
}

#[test]
fn redact_cannot_follow_unnest() {
    let pipeline = format!(
        "{SOURCE}\nstages: [ parse: auto, unnest: a, keep: a ]\nsinks: {{ out: {{ console: {{}}, stages: [ redact: {{}} ] }} }}"
    );
    run(test_dir().path(), &pipeline)
        .args(["--once"])
        .output()
        .assert_code(78)
        .assert_stderr_contains("before `unnest`");
}

#[test]
fn a_pipelines_test_sees_pods_elements_and_paths() {
    let pipeline = r#"
sources: { in: { kubernetes: {} } }
stages:
- { when: 'namespace == "shop"', stages: [ parse: { grok: "sold %{NOTSPACE:items}" } ], else: [ parse: auto ] }
- unnest: split(items, ",") as item
sinks: { out: { file: { path: "out/{namespace}/{item}.json" } } }
tests:
- name: a file per item
  input: { namespace: shop, lines: "sold pen,ink" }
  expect: { out: [ { _path: shop/pen.json }, { _path: shop/ink.json } ] }"#;
    let dir = test_dir();
    mcpp(["test", &write_file(dir.path(), "p.yaml", pipeline)]).output().assert_code(0);
}
