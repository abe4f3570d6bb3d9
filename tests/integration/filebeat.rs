//! Filebeat configurations, run as they are and after `mcpp import`.

use std::process::Command;

use serde_json::{Value, json};

use crate::harness::lumberjack::Lumberjack;
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::search::{both, opensearch};
use crate::harness::services::{docker, unique};
use crate::harness::{Mcpp, TestDir, append, mcpp, test_dir, wait_until, write_file};

/// Removes the fields that depend on the machine.
const DROP_METADATA: &str = "drop_fields.fields: [agent, ecs, host, input, log.file, log.offset]";

fn setup(config: &str, log: &str) -> TestDir {
    let dir = test_dir();
    write_file(dir.path(), "filebeat.yml", config);
    write_file(dir.path(), "app.log", log);
    dir
}

fn run(dir: &TestDir, file: &str) -> Mcpp {
    mcpp(["run", file, "--data-dir", &format!("{file}.data")]).current_dir(dir.path())
}

fn run_once(dir: &TestDir, file: &str) -> Vec<Value> {
    run(dir, file).args(["--once"]).output().assert_code(0).json()
}

/// The events of one input, which the imported file must produce too. Times are kept only if they are from the log.
fn events(options: &str, log: &str) -> Value {
    events_in(&setup("", log), &format!("paths: [app.log], {options}"))
}

/// The events of a Docker container that wrote two lines to stderr and a JSON object to stdout.
fn container_events(options: &str) -> Value {
    container_events_at("lib/docker/containers", options)
}

fn container_events_at(root: &str, options: &str) -> Value {
    let (dir, id) = (test_dir(), "a".repeat(64));
    let home = dir.path().join(root).join(&id);
    std::fs::create_dir_all(&home).unwrap();
    let line = |(stream, text): (&str, &str)| {
        format!("{}\n", json!({ "log": text, "stream": stream, "time": "2021-01-02T03:04:05Z" }))
    };
    let lines = [("stderr", "failed\n"), ("stderr", "\tat b\n"), ("stdout", "{\"n\":1,\"pin\":2}\n")];
    write_file(&home, &format!("{id}-json.log"), lines.map(line).concat());
    let labels = json!({ "my.team": "ops", "com.example.api_key": "k", "app.tier": "web" });
    let config = json!({ "ID": id, "Name": "/shop", "Config": { "Image": "shop:1", "Labels": labels } });
    write_file(&home, "config.v2.json", config.to_string());
    events_in(&dir, &format!("paths: ['{root}/*/*.log'], {options}"))
}

fn events_in(dir: &TestDir, input: &str) -> Value {
    let config = format!("filebeat.inputs: [{{ {input} }}]\nprocessors: [{DROP_METADATA}]\noutput.console:");
    write_file(dir.path(), "filebeat.yml", config);
    mcpp(["import", "filebeat.yml", "-o", "mcpp.yaml"]).current_dir(dir.path()).output().assert_code(0);
    let [direct, imported] = ["filebeat.yml", "mcpp.yaml"].map(|file| {
        let mut events = run_once(dir, file);
        for event in &mut events {
            let is_logged = event["@timestamp"].as_str().unwrap().starts_with("2020");
            event
                .as_object_mut()
                .unwrap()
                .retain(|key, _| key != "@metadata" && (key != "@timestamp" || is_logged));
        }
        events
    });
    assert_eq!(direct, imported);
    direct.into()
}

#[test]
fn every_multiline_mode_joins_as_in_filebeat() {
    for (mode, expected) in [
        ("negate: false, match: after", ["a\n{\n{", "c", "d\n{"].as_slice()),
        ("negate: true, match: after", ["a", "{", "{\nc\nd", "{"].as_slice()),
        ("negate: false, match: before", ["a", "{\n{\nc", "d", "{"].as_slice()),
        ("negate: true, match: before", ["a\n{", "{", "c\nd\n{"].as_slice()),
    ] {
        let expected: Value = expected.iter().map(|message| json!({ "message": message })).collect();
        assert_eq!(
            events(&format!("multiline: {{ pattern: '^{{', {mode} }}"), "a\n{\n{\nc\nd\n{\n"),
            expected,
            "{mode}"
        );
    }
}

#[test]
fn json_members_keep_their_names_and_values() {
    let line = r#"{"level":"info","message":"hi","id":7,"@timestamp":"2020-01-02T03:04:05Z"}"#;
    let object: Value = serde_json::from_str(line).unwrap();
    let merged =
        json!({ "level": "info", "message": "hi", "id": 7, "@timestamp": "2020-01-02T03:04:05.000000000Z" });
    for (options, expected) in [
        ("json.ignore_decoding_error: true", json!({ "json": object })),
        ("type: filestream, parsers: [ndjson.overwrite_keys: true]", merged.clone()),
        ("processors: [decode_json_fields: { fields: [message], target: '', overwrite_keys: true }]", merged),
        (
            "processors: [decode_json_fields: { fields: [message], target: a.b }]",
            json!({ "message": line, "a": { "b": object } }),
        ),
        ("processors: [decode_json_fields.fields: [message]]", json!({ "message": object })),
    ] {
        assert_eq!(
            events(options, &format!("{line}\n\n{{broken\n")),
            json!([expected, { "message": "{broken" }]),
            "{options}"
        );
    }
}

#[test]
fn object_with_too_many_members_stays_text() {
    let line = format!("{{{}\"a\":1}}", "\"a\":1,".repeat(70_000));
    assert!(events("json.keys_under_root: true", &format!("{line}\n"))[0]["message"] == line);
}

#[test]
fn imported_file_resumes_where_the_original_stopped() {
    let dir = setup("filebeat.inputs: [paths: [app.log]]\noutput.console:", "one\n");
    let command = |line: &str| mcpp(line.split(' ')).current_dir(dir.path()).output();
    assert_eq!(command("run filebeat.yml --once --data-dir data").messages(), ["one"]);
    command("import filebeat.yml -o mcpp.yaml").assert_code(0);
    command("import filebeat.yml -o mcpp.yaml").assert_code(1).assert_stderr_contains("exists");
    command("import mcpp.yaml").assert_code(78).assert_stderr_contains("not a Filebeat configuration");
    append(dir.path().join("app.log"), "two\n");
    assert_eq!(command("run mcpp.yaml --once --data-dir data").messages(), ["two"]);
}

#[test]
fn conditions_select_events() {
    let log = "{\"n\":1,\"level\":\"debug\",\"ip\":\"10.1.2.3\"}\n{\"n\":2,\"level\":\"info\",\"http\":{\"code\":503}}\n";
    for (condition, remaining) in [
        ("equals.level: debug", 2),
        ("not.contains.level: bug", 1),
        ("range.http.code: { gte: 500, lt: 600 }", 1),
        ("network.ip: [loopback, private]", 2),
        ("has_fields: [http.code, input]", 1),
        ("or: [equals.n: 7, and: [regexp.level: '^in', regexp.tags: '^b$', contains.tags: a]]", 1),
    ] {
        let processors = format!("drop_event.when: {{ {condition} }}, include_fields.fields: [n]");
        let options = format!("tags: [a, b], json.keys_under_root: true, processors: [{processors}]");
        assert_eq!(events(&options, log), json!([{ "n": remaining }]), "{condition}");
    }
}

#[test]
fn processors_shape_events() {
    let options = "exclude_lines: ['^#'], fields: { level: 1 }, fields_under_root: true, tags: [a], processors: [
        dissect: { tokenizer: '%{at} %{+at} [%{kind->} %{?pid}] %{code|integer} %{text}', target_prefix: p },
        timestamp: { field: p.at, layouts: [UNIX, '02/Jan/2006 15:04:05'], timezone: '+0100' },
        { if.range.p.code.gte: 500, then: [add_tags.tags: [b], add_labels.labels.team: ops], else: [add_fields.fields.ok: true] },
        rename.fields: [{ from: p.kind, to: log.level }, { from: message, to: event.original }],
        copy_fields.fields: [{ from: p.text, to: message }],
        replace.fields: [{ field: message, pattern: 'o+', replacement: '0' }],
        convert.fields: [{ from: p.code, to: status, type: string }],
        drop_fields.fields: [p] ]";
    let line = "02/Jan/2020 03:04:05.5 [warn   12] 503 too slow";
    let expected = json!([
        {
            "@timestamp": "2020-01-02T02:04:05.500000000Z", "message": "t0 sl0w", "event": { "original": line },
            "level": 1, "log": { "level": "warn" }, "status": "503", "tags": ["a", "b"], "labels": { "team": "ops" },
        },
        {
            "event": { "original": "other" }, "level": 1, "log": { "flags": ["dissect_parsing_error"] }, "tags": ["a"],
            "fields": { "ok": true },
        },
    ]);
    assert_eq!(events(options, &format!("# header\n{line}\nother\n")), expected);
}

#[test]
fn processors_treat_decoded_members_as_filebeat_does() {
    let masks = r"replace.fields: [{ field: message, pattern: '\b\d{4}\b', replacement: X }]";
    let dotted = r#"{"message":"m","user.email":"a","user":{"id":1},"users":2}"#;
    for (options, processor, line, expected) in [
        ("", masks, r#"{"message":"卡4111号"}"#, json!([{ "message": r#"{"message":"卡X号"}"# }])),
        ("expand_keys: true", "drop_fields.fields: [user, message]", dotted, json!([{ "users": 2 }])),
        (
            "expand_keys: true",
            "include_fields.fields: [user]",
            r#"{"user.email":"a","b":1}"#,
            json!([{ "user": { "email": "a" } }]),
        ),
        ("", "drop_event.when.regexp.roles: '^adm'", r#"{"roles":["x","admin"]}"#, json!([])),
        ("", "drop_event.when.regexp.roles: '^adm'", r#"{"roles":"admin"}"#, json!([])),
        (
            "",
            "convert.fields: [{ from: a, to: x, type: ip }, { from: b, to: y, type: ip }], include_fields.fields: [x, y]",
            r#"{"a":"-","b":"::1"}"#,
            json!([{ "y": "::1" }]),
        ),
        (
            "",
            "dissect: { field: a, tokenizer: '%{x|integer} %{y|integer}' }, include_fields.fields: [dissect]",
            r#"{"a":"- 5"}"#,
            json!([{ "dissect": { "x": "-", "y": 5 } }]),
        ),
    ] {
        let decode = format!("decode_json_fields: {{ fields: [message], target: '', {options} }}");
        assert_eq!(
            events(&format!("processors: [{decode}, {processor}]"), &format!("{line}\n")),
            expected,
            "{processor}"
        );
    }
}

#[test]
fn a_variable_can_hold_a_list_but_not_name_a_written_field() {
    let options = r#"exclude_lines: "${NOT_SET:['^DEBUG', 'x{1,2}$']}", tags: '${NOT_SET:web,prod}'"#;
    assert_eq!(
        events(options, "ERROR full\nDEBUG a\nbox\n"),
        json!([{ "message": "ERROR full", "tags": ["web", "prod"] }])
    );
    let copy = "copy_fields.fields: [{ from: message, to: '${NOT_SET:a}' }]";
    let dir =
        setup(&format!("filebeat.inputs: [paths: [app.log]]\nprocessors: [{copy}]\noutput.console:"), "");
    run(&dir, "filebeat.yml")
        .args(["--once"])
        .output()
        .assert_code(78)
        .assert_stderr_contains("a variable cannot name a field");
}

#[test]
#[ignore = "needs beats"]
fn included_inputs_reach_logstash_with_their_own_fields() {
    let server = Lumberjack::start(&[]);
    let config = "filebeat.config.inputs.path: ${path.config}/inputs.d/*.yml\nname: shop\noutput.logstash.hosts: ['${LOGSTASH}']";
    let dir = setup(config, "2020-01-02 03:04:05 ERROR unparsed\n");
    std::fs::create_dir(dir.path().join("inputs.d")).unwrap();
    write_file(
        dir.path(),
        "inputs.d/a.yml",
        "- paths: ['*.log']\n  exclude_files: ['old|new']\n  fields.app: a\n  colour: red",
    );
    write_file(dir.path(), "inputs.d/b.yml", "- { type: stdin, pipeline: p }");
    write_file(dir.path(), "old.log", "excluded\n");
    let command =
        run(&dir, "filebeat.yml").args(["--once"]).env("LOGSTASH", &server.address).stdin("piped\n");
    command.output().assert_code(0).assert_stderr_contains("inputs.d/a.yml:4:3");
    let mut events = server.events();
    events.sort_by_key(|event| event["message"].to_string());
    let summary =
        |e: &Value| json!([e["message"], e["fields"]["app"], e["host"]["name"], e["@metadata"]["pipeline"]]);
    let expected =
        json!([["2020-01-02 03:04:05 ERROR unparsed", "a", "shop", null], ["piped", null, "shop", "p"]]);
    assert_eq!(events.iter().map(summary).collect::<Value>(), expected);
    assert!(events[0]["log"]["file"]["path"].as_str().unwrap().ends_with("app.log"));
}

#[test]
#[ignore = "needs search"]
fn the_first_matching_rule_selects_the_index() {
    let search = opensearch();
    let indices = search.indices("filebeat");
    let config = "
filebeat.inputs: [{ paths: [app.log], json.keys_under_root: true }]
output.elasticsearch:
  hosts: ['${SEARCH}']
  index: ${NAME}-%{[zone]:rest}
  indices: [{ index: '${NAME}-Errors', when.equals.level: error }, { index: '${NAME}-%{[team]}' }]";
    let lines = [
        json!({ "message": "errors", "level": "error", "team": "ops" }),
        json!({ "message": "ops", "team": "ops" }),
        json!({ "message": "rest", "size": "no number" }),
    ];
    search.create(&format!("{}-rest", indices.name), json!({ "size": { "type": "long" } }));
    let dir = setup(config, &lines.map(|line| format!("{line}\n")).concat());
    run(&dir, "filebeat.yml")
        .args(["--once"])
        .env("SEARCH", search.url())
        .env("NAME", &indices.name)
        .output()
        .assert_code(0);
    for name in ["errors", "ops", "rest"] {
        assert_eq!(search.messages(&format!("{}-{name}", indices.name)), [name]);
    }
}

#[cfg(feature = "kafka")]
#[test]
#[ignore = "needs kafka"]
fn events_pass_through_kafka_into_a_file() {
    use crate::harness::kafka;

    let (broker, topic) = (kafka::shared(), unique("filebeat"));
    kafka::create(&broker, &topic, 1);
    let input = format!("filebeat.inputs: [{{ paths: [app.log], fields.to: {topic} }}]");
    let dir = setup(
        &format!("{input}\noutput.kafka: {{ hosts: ['{broker}'], topic: '%{{[fields.to]}}' }}"),
        "one\n",
    );
    run_once(&dir, "filebeat.yml");
    let input = format!(
        "type: kafka, hosts: ['{broker}'], topics: [{topic}], group_id: {topic}, parsers: [ndjson.target: k]"
    );
    let output = "output.file: { path: out, codec.format.string: '%{[k.message]} %{[k][input][type]}' }";
    write_file(dir.path(), "reader.yml", format!("filebeat.inputs: [{{ {input} }}]\n{output}"));
    let reader = run(&dir, "reader.yml").start();
    let written = || std::fs::read_to_string(dir.path().join("out/filebeat")).unwrap_or_default();
    wait_until("the record", || written().ends_with('\n'));
    reader.stop().assert_code(0);
    assert_eq!(written(), "one log\n");
}

#[test]
#[ignore = "needs curl"]
fn http_endpoint_decodes_requests() {
    let port = crate::harness::scrape::port();
    let dir = setup(
        &format!(
            "filebeat.inputs: [{{ type: http_endpoint, listen_port: {port}, url: /in }}]\noutput.console:"
        ),
        "",
    );
    let process = run(&dir, "filebeat.yml").start();
    let mut post = Command::new("curl");
    post.args([
        "-sf",
        "-H",
        "Content-Type: application/json",
        "-d",
        "{\n  \"a\": 1\n}",
        &format!("http://127.0.0.1:{port}/in"),
    ]);
    wait_until("an accepted request", || post.output().unwrap().status.success());
    assert_eq!(process.stop().json()[0]["json"], json!({ "a": 1 }));
}

/// A proxy that passes bulk requests for `elasticsearch:9200` to the test node.
fn search_proxy() -> MockServer {
    MockServer::start(|request| {
        assert!(request.path.starts_with("http://elasticsearch:9200/_bulk"), "{}", request.path);
        let mut curl = Command::new("curl");
        curl.args(["-sS", "-H", "Content-Type: application/x-ndjson", "--data-binary"]);
        curl.arg(std::str::from_utf8(&request.body).unwrap()).arg(format!("{}/_bulk", opensearch().url()));
        HttpReply::json(200, &serde_json::from_slice(&curl.output().unwrap().stdout).unwrap())
    })
}

#[test]
#[ignore = "needs docker, search, root"]
fn the_platforms_file_forwards_a_container_to_opensearch() {
    let script = r#"echo '{"level":"INFO","message":"called","tool":"echo"}'; echo hidden >&2; echo plain"#;
    let container = docker().shell(unique("filebeat"), script).label("com.example.team", "ops").start();
    container.wait();
    let (dir, proxy, search) =
        (setup(include_str!("../../fixtures/filebeat/platform.yml"), ""), search_proxy(), opensearch());
    // The file reads every container, so a private mount namespace shows it only this one.
    let isolated = r#"own=lib/docker/containers/$(basename "$1"); mkdir -p "$own"; mount --bind "$1" "$own"
        mount --rbind lib /var/lib; exec "$0" run filebeat.yml --once --data-dir data"#;
    let mut command = Command::new("unshare");
    command
        .args(["--mount", "sh", "-ec", isolated, env!("CARGO_BIN_EXE_mcpp")])
        .arg(container.log_path().parent().unwrap());
    command.env_clear().env("PATH", "/usr/bin:/bin").env("HTTP_PROXY", proxy.url()).current_dir(dir.path());
    let output = command.output().unwrap();
    assert!(output.status.success(), "{}", String::from_utf8_lossy(&output.stderr));

    let mut documents = search.documents("mcp-platform-2*");
    search.request(
        "POST",
        &format!("mcp-platform-2*/_delete_by_query?q=container.id:{}", container.id()),
        None,
    );
    documents.retain(|document| document["_source"]["container"]["id"] == container.id());
    documents.sort_by_key(|document| document["_source"]["message"].to_string());
    assert_eq!(documents.len(), 2, "{documents:?}");
    let (called, plain) = (&documents[0]["_source"], &documents[1]["_source"]);
    assert_eq!(
        json!([called["message"], called["level"], called["tool"]]),
        json!(["called", "INFO", "echo"])
    );
    assert_eq!(json!([plain["message"], plain["error"]["type"]]), json!(["plain", "json"]));
    assert_eq!(called["container"]["name"], container.name());
    assert_eq!(called["container"]["labels"]["com_example_team"], "ops");
    let day = called["@timestamp"].as_str().unwrap()[..10].replace('-', ".");
    assert_eq!(documents[0]["_index"], format!("mcp-platform-{day}"));
}

#[test]
fn container_inputs_join_lines_and_shape_labels() {
    let multiline = r"multiline: { pattern: '^\t', match: after }";
    let processors = "processors: [add_docker_metadata: ~,
        rename.fields: [{ from: container.labels.my_team, to: team }],
        drop_fields.fields: [container.id, container.labels.com_example_api_key]]";
    let container = json!({ "name": "shop", "image": { "name": "shop:1" }, "labels": { "app_tier": "web" } });
    let expected =
        json!([{ "message": "failed\n\tat b", "stream": "stderr", "team": "ops", "container": container }]);
    for input in [
        format!("type: container, stream: stderr, {multiline}"),
        format!("type: filestream, parsers: [container.stream: stderr, {{ {multiline} }}]"),
    ] {
        assert_eq!(container_events(&format!("{input}, {processors}")), expected, "{input}");
    }
}

#[test]
fn removed_and_overwritten_values_are_not_sent() {
    let object = json!({ "message": "m", "pin": 1, "user": { "pin": 2 } });
    let (to_root, in_place) =
        ("decode_json_fields: { fields: [message], target: '' }", "decode_json_fields.fields: [message]");
    for (decode, processors, expected) in [
        (to_root, "drop_fields.fields: [message, user]", json!({ "pin": 1 })),
        (in_place, "drop_fields.fields: [message]", json!({})),
        (in_place, "include_fields.fields: [message]", json!({ "message": object })),
        (
            to_root,
            "add_fields: { target: '', fields: { pin: x, user.pin: z } }, drop_fields.fields: [message]",
            json!({ "pin": "x", "user": { "pin": "z" } }),
        ),
        (
            to_root,
            "convert.fields: [{ from: user.pin, type: string }], rename.fields: [{ from: user, to: u }],
            drop_fields.fields: [message, pin]",
            json!({ "u": { "pin": "2" } }),
        ),
    ] {
        assert_eq!(
            events(&format!("processors: [{decode}, {processors}]"), &format!("{object}\n")),
            json!([expected]),
            "{processors}"
        );
    }
}

#[test]
fn a_line_too_long_for_replace_is_not_sent_unmasked() {
    let long = "x".repeat(1 << 20);
    let options =
        "processors: [replace.fields: [{ field: message, pattern: 'pin=1', replacement: 'pin=*' }]]";
    let expected = json!([{ "message": "[removed: over 1 MiB]" }, { "message": format!("no {long}") }]);
    assert!(events(options, &format!("pin=1 {long}\nno {long}\n")) == expected);
}

#[test]
fn a_log_input_sees_dockers_wrapper_wherever_the_files_are_mounted() {
    let (json, cleanup) =
        ("json: { message_key: log, keys_under_root: true }", "drop_fields.fields: [container, time]");
    let mask = "replace.fields: [{ field: log, pattern: 'pin.*', replacement: '*' }], drop_event.when.regexp.log: '^fa'";
    let masked =
        |log| json!([{ "log": log, "stream": "stderr" }, { "log": "{\"n\":1,\"*", "stream": "stdout" }]);
    let decode = "decode_json_fields: { fields: [message], target: '' }";
    for (options, expected) in [
        (format!("{json}, processors: [{mask}, {cleanup}]"), masked("\tat b")),
        (format!("processors: [{decode}, {mask}, {cleanup}, drop_fields.fields: [message]], exclude_lines: [stdout]"), json!([{ "log": "\tat b\n", "stream": "stderr" }])),
        (
            format!(r"{json}, multiline.pattern: '^\t', include_lines: ['b$'], processors: [{cleanup}]"),
            json!([{ "log": "failed\n\tat b", "stream": "stderr" }]),
        ),
        (
            format!("json.message_key: log, include_lines: ['failed$'], processors: [{cleanup}]"),
            json!([{ "json": { "log": "failed", "stream": "stderr", "time": "2021-01-02T03:04:05Z" } }]),
        ),
        (
            format!("{json}, include_lines: [failed], processors: [add_docker_metadata: ~,
                rename.fields: [{{ from: log, to: message }}], include_fields.fields: [message, container.name]]"),
            json!([{ "message": "failed", "container": { "name": "shop" } }]),
        ),
    ] {
        for root in ["lib/docker/containers", "mounted"] {
            assert_eq!(container_events_at(root, &options), expected, "{root}: {options}");
        }
    }
}

#[test]
fn a_log_input_takes_lines_as_they_are() {
    for line in
        ["2026-01-27 | INFO | started", "2026-01-27T16:47:30.124550668Z stdout F text", "[pod/a-0/app] text"]
    {
        assert_eq!(
            events("", &format!("{line}\n{line}\n")),
            json!([{ "message": line }, { "message": line }])
        );
    }
}

#[test]
fn events_have_their_file_offset_and_the_agent() {
    let line = |text: &str| format!("2026-01-27T16:47:30.124550668Z stdout {text}\n");
    let lines = [line("F one"), line("P t"), line("F wo"), line("F  more"), line("F three")];
    let config = r"filebeat.inputs: [{ type: container, paths: [app.log], multiline.pattern: '^ ' }]";
    let events = run_once(&setup(&format!("{config}\noutput.console:"), &lines.concat()), "filebeat.yml");
    let offsets: Value = events.iter().map(|event| event["log"]["offset"].clone()).collect();
    assert_eq!(offsets, json!([0, lines[0].len(), lines[..4].concat().len()]));
    assert!(events[2]["log"]["file"]["path"].as_str().unwrap().ends_with("/app.log"));
    let agent = events[2]["agent"].as_object().unwrap();
    assert_eq!(
        agent.keys().collect::<Vec<_>>(),
        ["ephemeral_id", "hostname", "id", "name", "type", "version"]
    );
    assert_eq!(json!([agent["type"], events[2]["ecs"]["version"]]), json!(["filebeat", "8.0.0"]));
}

#[test]
fn multiline_records_end_by_pattern_or_count() {
    for (options, expected) in [
        ("pattern: '^a', negate: true, flush_pattern: '^end'", json!(["a\nb\nend", "c", "a\nd"])),
        ("type: count, count_lines: 4", json!(["a\nb\nend\nc", "a\nd"])),
        ("pattern: '^a', negate: true, max_lines: 2", json!(["a\nb", "a\nd"])),
        ("pattern: '^a', negate: true, skip_newline: true", json!(["abendc", "ad"])),
    ] {
        let events = events(&format!("multiline: {{ {options} }}"), "a\nb\nend\nc\na\nd\n");
        let messages: Value =
            events.as_array().unwrap().iter().map(|event| event["message"].clone()).collect();
        assert_eq!(messages, expected, "{options}");
        assert_eq!(events[0]["log"]["flags"] == json!(["truncated"]), options.contains("max_lines"));
    }
}

#[test]
fn dissect_takes_names_from_the_line() {
    let fields = json!({ "user": "ada", "pin": "1", "id": "abc", "rest": "d" });
    for (prefix, expected) in [("p", json!({ "p": fields })), ("''", fields.clone())] {
        let dissect = format!(
            "dissect: {{ tokenizer: '%{{*k}}=%{{&k}} %{{?l}}=%{{&l}} %{{id#3}}%{{rest}}', target_prefix: {prefix} }}"
        );
        assert_eq!(
            events(
                &format!("processors: [{dissect}, drop_fields.fields: [message]]"),
                "user=ada pin=1 abcd\n"
            ),
            json!([expected])
        );
    }
}

#[test]
fn time_layouts_are_read_as_go_reads_them() {
    for (layout, zone, text, expected) in [
        ("15:04:05.000", "UTC", "12:00:00,123", "12:00:00.123"),
        ("15:04:05,000", "UTC", "12:00:00.123", "12:00:00.123"),
        ("15:04:05 MST", "Europe/Berlin", "12:00:00 UTC", "12:00:00.000"),
        ("15:04:05 MST", "Europe/Berlin", "12:00:00,5 CET", "11:00:00.500"),
        ("15:04:05 MST", "Asia/Shanghai", "12:00:00 CST", "04:00:00.000"),
        ("15:04:05 MST", "UTC", "12:00:00 GMT+3", "09:00:00.000"),
        ("15:04:05 -0700 MST", "UTC", "12:00:00 -0300 -03", "15:00:00.000"),
        ("15:04:05", "Local", "12:00:00", "03:00:00.000"),
    ] {
        let processor =
            format!("timestamp: {{ field: message, layouts: ['2006-01-02 {layout}'], timezone: {zone} }}");
        let config =
            format!("filebeat.inputs: [paths: [app.log]]\nprocessors: [{processor}]\noutput.console:");
        let dir = setup(&config, &format!("2020-06-01 {text}\n"));
        let events = run(&dir, "filebeat.yml").args(["--once"]).env("TZ", "Asia/Tokyo").output().json();
        assert_eq!(events[0]["@timestamp"], format!("2020-06-01T{expected}000000Z"), "{text}");
    }
}

#[test]
fn a_final_double_star_reads_the_files_at_every_depth() {
    let dir = test_dir();
    std::fs::create_dir_all(dir.path().join("logs/a/b")).unwrap();
    write_file(dir.path(), "logs/top", "line\n");
    write_file(dir.path(), "logs/a/b/deep", "line\n");
    assert_eq!(events_in(&dir, "paths: ['logs/**']"), json!([{ "message": "line" }, { "message": "line" }]));
}

#[test]
fn decoded_tags_replace_the_configured_ones_only_on_request() {
    for (overwrites, expected) in [(false, "ours"), (true, "theirs")] {
        let decode = format!("{{ fields: [message], target: '', overwrite_keys: {overwrites} }}");
        let options = format!("tags: [ours], processors: [decode_json_fields: {decode}]");
        let events = events(&options, "{\"tags\":[\"theirs\"]}\n{}\ntext\n");
        assert_eq!(events[0]["tags"], json!([expected]));
        assert_eq!(events[1], json!({ "message": "{}", "tags": ["ours"] }));
        assert_eq!(events[2], json!({ "message": "text", "tags": ["ours"] }));
    }
}

#[test]
fn old_files_are_ignored_until_they_grow() {
    let dir = setup("filebeat.inputs: [{ paths: ['*.log*'], ignore_older: 24h }]\noutput.console:", "new\n");
    for name in ["old.log", "app.log.1"] {
        let file = std::fs::File::options().write(true).open(write_file(dir.path(), name, "old\n")).unwrap();
        file.set_modified(std::time::SystemTime::now() - std::time::Duration::from_secs(25 * 3600)).unwrap();
    }
    let messages = || run(&dir, "filebeat.yml").args(["--once"]).output().assert_code(0).messages();
    assert_eq!(messages(), ["new"]);
    append(dir.path().join("old.log"), "added\n");
    assert_eq!(messages(), ["added"]);
}

#[test]
fn a_modules_files_are_read_with_a_warning() {
    let module = "filebeat.modules: [{ module: nginx, access.enabled: false, error.var.paths: [app.log] }]";
    let dir = setup(&format!("{module}\noutput.console:"), "2026/01/27 16:47:30 [error] one\ntwo\n");
    let output = run(&dir, "filebeat.yml").args(["--once"]).output().assert_stderr_contains("sent unparsed");
    assert_eq!(output.messages(), ["2026/01/27 16:47:30 [error] one\ntwo"]);
    assert_eq!(output.json()[0]["event"], json!({ "module": "nginx", "dataset": "nginx.error" }));
}

#[test]
fn a_module_without_paths_has_its_default_ones_or_is_refused() {
    for (module, code, expected) in
        [("auditd", 0, "/var/log/audit/audit.log*"), ("redis", 78, "the default paths of `redis.log`")]
    {
        let dir = setup(
            &format!("filebeat.modules: [{{ module: {module}, log.enabled: true }}]\noutput.console:"),
            "",
        );
        let output = mcpp(["import", "filebeat.yml"]).current_dir(dir.path()).output().assert_code(code);
        assert!((output.text().to_owned() + &output.stderr).contains(expected), "{}", output.stderr);
    }
}

#[test]
#[ignore = "needs search"]
fn the_default_index_maps_text_as_keywords() {
    for search in both() {
        let name = unique("Shop-Api");
        let config = format!(
            "filebeat.inputs: [{{ paths: [app.log], fields.app: {name} }}]\noutput.elasticsearch.hosts: ['{}']",
            search.url()
        );
        // Every release writes to these indices.
        let pattern = "filebeat-0.1.0-*".to_owned();
        search.request("DELETE", &pattern, None);
        // The second run finds the template installed.
        for _ in 0..2 {
            let output = run(&setup(&config, "Disk is full\n"), "filebeat.yml")
                .args(["--once"])
                .output()
                .assert_code(0);
            assert!(!output.stderr.contains("template"), "{}", output.stderr);
        }
        assert_eq!(search.count(&pattern), 2);
        let query = json!({ "query": { "match": { "message": "disk" } }, "aggs": { "apps": { "terms": { "field": "fields.app" } } } });
        let (_, found) = search.request("POST", &format!("{pattern}/_search"), Some(&query));
        assert_eq!(
            found["aggregations"]["apps"]["buckets"],
            json!([{ "key": name, "doc_count": 2 }]),
            "{found}"
        );
        search.request("DELETE", &pattern, None);
        search.request("DELETE", "_template/mcpp-filebeat-010", None);
    }
}

#[test]
fn an_account_that_may_only_write_still_delivers() {
    let server = MockServer::start(|request| match request.path.starts_with("/_bulk") {
        true => HttpReply::json(200, &json!({ "errors": false, "items": [{ "create": { "status": 201 } }] })),
        false => HttpReply::status(403),
    });
    let dir = setup(
        &format!("filebeat.inputs: [paths: [app.log]]\noutput.elasticsearch.hosts: ['{}']", server.url()),
        "a\n",
    );
    run(&dir, "filebeat.yml")
        .args(["--once"])
        .output()
        .assert_code(0)
        .assert_stderr_contains("manage_index_templates");
    assert_eq!(server.requests().last().unwrap().lines()[1]["message"], "a");
}

#[test]
fn rules_and_inputs_select_the_ingest_pipeline() {
    let server = MockServer::start(|_| {
        HttpReply::json(200, &json!({ "errors": false, "items": [{ "create": { "status": 201 } }] }))
    });
    let config = "
filebeat.inputs: [{ paths: [app.log] }, { type: stdin, pipeline: own }]
output.elasticsearch:
  hosts: ['${SEARCH}']
  pipeline: rest
  pipelines: [{ pipeline: first, when.contains.message: a }, { pipeline: second, when.contains.message: b }]";
    let dir = setup(config, "ab\nb\nc\n");
    run(&dir, "filebeat.yml")
        .args(["--once"])
        .env("SEARCH", &server.url())
        .stdin("a\n")
        .output()
        .assert_code(0);
    let mut sent = Vec::new();
    for request in server.requests() {
        let pipeline = request.path.split(['?', '&']).find_map(|part| part.strip_prefix("pipeline="));
        let Some(pipeline) = pipeline else { continue };
        sent.extend(
            request
                .lines()
                .iter()
                .filter_map(|line| Some(format!("{} {pipeline}", line["message"].as_str()?))),
        );
    }
    sent.sort();
    assert_eq!(sent, ["a own", "ab first", "b second", "c rest"]);
}

#[cfg(feature = "kafka")]
#[test]
#[ignore = "needs kafka"]
fn the_first_matching_rule_selects_the_topic() {
    use crate::harness::kafka;

    let (broker, topics) = (kafka::shared(), [unique("filebeat-a"), unique("filebeat-b")]);
    topics.iter().for_each(|topic| kafka::create(&broker, topic, 1));
    let [a, b] = &topics;
    let rules =
        format!("{{ topic: {a}, when.contains.message: a }}, {{ topic: {b}, when.contains.message: b }}");
    let config = format!(
        "filebeat.inputs: [paths: [app.log]]\noutput.kafka: {{ hosts: ['{broker}'], topics: [{rules}] }}"
    );
    run_once(&setup(&config, "none\nab\nb\n"), "filebeat.yml");
    assert_eq!(topics.map(|topic| kafka::read(&broker, &topic, 1)[0].json()["message"].clone()), ["ab", "b"]);
}

#[test]
fn add_error_key_marks_what_filebeat_marks() {
    let lines = [r#"{"m":"a"}"#, r#"{"m":1}"#, "{}", "[1]", "7", "text", r#"{"m":"a","@timestamp":"today"}"#];
    for (options, marked) in [
        ("json: { add_error_key: true, keys_under_root: true }", [3, 4, 5].as_slice()),
        (
            "json: { add_error_key: true, keys_under_root: true, overwrite_keys: true, message_key: m }",
            &[1, 2, 3, 4, 5, 6],
        ),
        (
            "processors: [decode_json_fields: { fields: [message, other], target: d, add_error_key: true }]",
            &[5],
        ),
    ] {
        let events = events(options, &(lines.join("\n") + "\n"));
        let found: Vec<_> = (0..lines.len()).filter(|at| events[at]["error"]["type"] == "json").collect();
        assert_eq!(found, marked, "{options}: {events}");
    }
}

#[test]
fn a_disk_queue_becomes_a_spool_and_headers_are_sent() {
    let web = MockServer::start(|_| HttpReply::status(503));
    let output = format!("output.elasticsearch: {{ hosts: ['{}'], headers.X-Team: web }}", web.url());
    let dir =
        setup(&format!("filebeat.inputs: [paths: [app.log]]\nqueue.disk.max_size: 10GB\n{output}"), "a\nb\n");
    let _process = run(&dir, "filebeat.yml").start();
    wait_until("the spool", || {
        crate::harness::spooled(&dir.path().join("filebeat.yml.data")) == 2 && !web.requests().is_empty()
    });
    assert_eq!(web.requests()[0].header("x-team"), Some("web"));
}

#[test]
fn bulk_requests_carry_the_parameters_also_after_an_import() {
    let stored = json!({ "errors": false, "items": [{ "create": { "status": 201 } }] });
    let (web, dir) = (MockServer::start(move |_| HttpReply::json(200, &stored)), test_dir());
    let parameters =
        json!({ "_stream_fields": "a.b,c &é", "debug": 1, "filter_path": "took", "pipeline": "general" });
    let config = json!({
        "filebeat.inputs": [{ "type": "stdin" }],
        "output.elasticsearch": { "hosts": [web.url()], "index": "logs", "pipeline": "own", "parameters": parameters },
    });
    let config = write_file(dir.path(), "filebeat.yml", config.to_string());
    let imported = mcpp(["import", &config]).output().assert_code(0);

    for file in [config, write_file(dir.path(), "p.yaml", imported.text())] {
        mcpp(["run", &file, "--once"]).current_dir(dir.path()).stdin("ready\n").output().assert_code(0);
        let path = web.requests().pop().unwrap().path;
        assert_eq!(
            path.split_once('&').unwrap().1,
            "_stream_fields=a.b%2Cc%20%26%C3%A9&debug=1&pipeline=own"
        );
    }
    assert_eq!(web.requests().iter().filter(|request| request.path.starts_with("/_bulk")).count(), 2);
}

/// The documents of one input, and the warnings of the run.
fn documents(input: &str, processors: &str, log: &str) -> (Vec<Value>, Vec<String>) {
    let config = format!(
        "name: own\nfilebeat.inputs: [{{ type: log, paths: [app.log], {input} }}]\nprocessors: [{processors}]\noutput.console:"
    );
    let done = run(&setup(&config, log), "filebeat.yml").args(["--once"]).output().assert_code(0);
    (done.json(), done.stderr.lines().filter(|line| line.contains("WARN")).map(str::to_owned).collect())
}

/// The truth is `Create` in libbeat's `publisher/processing/default.go`, and `WriteJSONKeys`.
#[test]
fn a_line_keeps_its_agent_and_host_where_filebeat_keeps_them() {
    const LOG: &str = r#"{"timestamp":"x","agent":{"name":"web-1","ip":"::1"},"host":{"name":"db-1","os":"bsd"}}
{"agent":{"name":"noisy"},"host":{"name":"noisy"}}
{"n":1}
"#;
    let decode = |overwrites| {
        format!("decode_json_fields: {{ fields: [message], target: '', overwrite_keys: {overwrites} }}")
    };
    for (input, processors, keeps_own) in [
        ("json.keys_under_root: true".to_owned(), String::new(), true),
        (format!("processors: [{}]", decode(false)), String::new(), true),
        (String::new(), format!("{},", decode(true)), true),
        (String::new(), format!("{},", decode(false)), false),
    ] {
        for field in ["agent.name", "host.name"] {
            let (found, warnings) =
                documents(&input, &format!("{processors} drop_event.when.equals.{field}: noisy"), LOG);
            let names =
                Value::from_iter(found.iter().map(|one| json!([one["agent"]["name"], one["host"]["name"]])));
            let expected = if keeps_own {
                json!([["web-1", "db-1"], ["own", "own"]])
            } else {
                json!(vec![["own", "own"]; 3])
            };
            assert_eq!((names, warnings), (expected, Vec::new()), "{input} {processors}");
            assert_eq!(
                [&found[0]["agent"]["type"], &found[0]["agent"]["ip"], &found[0]["host"]["os"]],
                ["filebeat", "::1", "bsd"]
            );
            assert_eq!(found[0]["record"].is_null(), keeps_own, "{}", found[0]);
        }
    }

    let (found, _) = documents("", &decode(true), "{\"agent\":\"curl\",\"host\":\"shop\"}\n");
    assert_eq!([&found[0]["agent"], &found[0]["host"]], ["curl", "shop"]);

    let (found, _) =
        documents("json.keys_under_root: true", "drop_fields.fields: [host.name, agent.name]", LOG);
    assert_eq!(found[0]["host"], json!({ "os": "bsd" }));
    assert!(!found[0].to_string().contains("web-1"), "{}", found[0]);
}

#[test]
fn rename_and_copy_fields_overwrite_nothing() {
    let log = "{\"a\":1,\"b\":2,\"c\":3}\n{\"a\":1,\"c\":3}\n";
    let pairs = "fields: [{ from: c, to: d }, { from: a, to: b }]";
    let error = |verb| json!({ "message": format!("failed to {verb} fields in processor: target field b already exists, drop or rename this field first") });
    for (processor, expected) in [
        (
            format!("rename: {{ {pairs} }}"),
            json!([{ "a": 1, "b": 2, "c": 3, "error": error("rename") }, { "b": 1, "d": 3 }]),
        ),
        (
            format!("rename: {{ {pairs}, fail_on_error: false }}"),
            json!([{ "a": 1, "b": 2, "d": 3 }, { "b": 1, "d": 3 }]),
        ),
        (
            format!("copy_fields: {{ {pairs} }}"),
            json!([{ "a": 1, "b": 2, "c": 3, "error": error("copy") }, { "a": 1, "b": 1, "c": 3, "d": 3 }]),
        ),
        (
            "rename.fields: [{ from: a, to: b }, { from: c, to: b }]".to_owned(),
            json!([{ "a": 1, "b": 2, "c": 3, "error": error("rename") }, { "a": 1, "c": 3, "error": error("rename") }]),
        ),
        (
            "rename.fields: [{ from: c, to: e }, { from: a, to: c }]".to_owned(),
            json!([{ "b": 2, "c": 1, "e": 3 }, { "c": 1, "e": 3 }]),
        ),
    ] {
        assert_eq!(
            events(&format!("json.keys_under_root: true, processors: [{processor}]"), log),
            expected,
            "{processor}"
        );
    }
}

/// The truth is the order of the setups in `Create`.
#[test]
fn the_processors_of_an_input_run_before_the_host_and_the_agent_are_added() {
    let log = "{\"n\":1}\n{\"n\":2,\"host\":\"shop\"}\n";
    for (processor, expected) in [
        ("drop_event.when.has_fields: [agent.name]", json!([["own", "own", null], ["own", "own", null]])),
        ("drop_fields.fields: [host, agent]", json!([["own", "own", null], ["own", "own", null]])),
        (
            "rename: { fields: [{ from: host, to: vhost }], ignore_missing: true }",
            json!([["own", "own", null], ["own", "own", "shop"]]),
        ),
        (
            "add_fields: { target: host, fields.name: set, when.equals.n: 1 }",
            json!([["own", "set", null], ["own", "own", null]]),
        ),
    ] {
        let (found, _) =
            documents(&format!("json.keys_under_root: true, processors: [{processor}]"), "", log);
        let names = found.iter().map(|one| json!([one["agent"]["name"], one["host"]["name"], one["vhost"]]));
        assert_eq!(Value::from_iter(names), expected, "{processor}");
    }
}
