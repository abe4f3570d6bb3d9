//! The ready-made pipelines for log services: ClickHouse's on its engine, the others on mocks of their documented answers.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{Peer, succeed};
use crate::harness::{Mcpp, append, mcpp, read_dead_letters, spooled, test_dir, write_file};

fn text_of(name: &str) -> String {
    mcpp(["init", name]).output().assert_code(0).text().to_owned()
}

/// Runs a ready-made pipeline from `shop.log` to a local server.
fn run(name: &str, dir: &Path, server: &str) -> Mcpp {
    let replace =
        |text: &str, pattern, new: &str| regex::Regex::new(pattern).unwrap().replace(text, new).into_owned();
    let text = replace(&text_of(name), "docker: .*", "file: { paths: [shop.log], deployment: shop }");
    write_file(dir, "p.yaml", replace(&text, "url: .*?://[^/\n]+", &format!("url: {server}")));
    mcpp(["run", "p.yaml", "--once", "--data-dir=data"]).current_dir(dir)
}

/// Tests all rows at once, because a job waits half a minute for a failing destination.
fn for_each_at_once<T: Send>(rows: impl IntoIterator<Item = T>, test: impl Fn(T) + Sync) {
    std::thread::scope(|scope| {
        for row in rows {
            scope.spawn(|| test(row));
        }
    });
}

/// Appends records that are `hours` old.
fn log(dir: &Path, hours: i64, message: &str, count: usize) {
    let time = (chrono::Utc::now() - chrono::Duration::hours(hours)).to_rfc3339();
    let record = json!({ "time": time, "level": "error", "status": 502, "message": message });
    append(dir.join("shop.log"), format!("{record}\n").repeat(count));
}

#[test]
fn what_a_service_discards_in_silence_becomes_a_dead_letter_also_after_an_outage() {
    for_each_at_once(["datadog", "victorialogs"], |name| {
        let (dir, server) = (test_dir(), MockServer::start(|_| HttpReply::status(202)));
        for (hours, message) in [(200, "old"), (1, "kept"), (-50, "early"), (1, &"x ".repeat(300_000))] {
            log(dir.path(), hours, message, 1);
        }
        run(name, dir.path(), &MockServer::start(|_| HttpReply::status(503)).url()).output();
        run(name, dir.path(), &server.url()).output();

        let letters = read_dead_letters(&dir.path().join("data"), name);
        let count = |limit| letters.iter().filter(|letter| letter.to_string().contains(limit)).count();
        assert_eq!(["older_than", "newer_than", "larger_than", "kept"].map(count), [1, 1, 1, 0], "{name}");
    });
}

#[test]
fn datadog_gets_its_attributes_within_its_limits() {
    let (dir, server) = (test_dir(), MockServer::start(|_| HttpReply::status(202)));
    log(dir.path(), 0, "no disk", 2500);
    run("datadog", dir.path(), &server.url()).env("DD_API_KEY", "geheim").output().assert_code(0);

    let mut all = Vec::new();
    for request in server.requests() {
        let events: Vec<Value> = serde_json::from_slice(&request.body).unwrap();
        assert!(events.len() <= 1000 && request.header("dd-api-key") == Some("geheim"));
        all.extend(events);
    }
    assert_eq!(
        json!([all.len(), all[0]["status"], all[0]["service"], all[0]["mcp"]["status"]]),
        json!([2500, "ERROR", "shop", 502])
    );
    assert!(all[0]["timestamp"].is_u64() && all[0]["hostname"] != "");
}

#[test]
fn events_wait_while_splunks_token_demands_a_channel() {
    let dir = test_dir();
    log(dir.path(), 0, "no disk", 3);
    let server = MockServer::start(|_| {
        HttpReply::json(400, &json!({ "text": "Data channel is missing", "code": 10 }))
    });
    run("splunk", dir.path(), &server.url()).output().assert_stderr_contains("indexer acknowledgment");

    assert_eq!(spooled(&dir.path().join("data")), 3);
    assert_eq!(server.requests()[0].lines()[0]["event"]["message"], "no disk");
}

#[test]
fn cloudwatch_gets_signed_requests_within_its_limit_and_its_rejections_count() {
    let dir = test_dir();
    log(dir.path(), 0, &"x ".repeat(300), 2000);
    let server = MockServer::start(|_| {
        HttpReply::json(200, &json!({ "partialSuccess": { "rejectedLogRecords": 2000 } }))
    });
    run("cloudwatch", dir.path(), &server.url())
        .env("AWS_ACCESS_KEY_ID", "AKID")
        .env("AWS_SECRET_ACCESS_KEY", "geheim")
        .output();

    assert_eq!(read_dead_letters(&dir.path().join("data"), "cloudwatch").len(), 2000);
    for request in server.requests() {
        assert!(request.header("authorization").unwrap().contains("/us-east-1/logs/aws4_request"));
        assert!(request.header("x-aws-log-group") == Some("mcp") && request.body.len() + 26 * 2000 < 1 << 20);
    }
}

#[test]
#[ignore = "needs clickhouse"]
fn clickhouse_stores_a_resent_event_once() {
    let (dir, text) = (test_dir(), text_of("clickhouse").replace("\n#", "\n"));
    let statement = |start| text[text.find(start).unwrap()..].split(';').next().unwrap();
    let mut python =
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/target/test-services/clickhouse/bin/python"));
    python.arg(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/services/clickhouse.py"));
    let server = Peer::start(python.arg(dir.path().join("tables")).arg(statement("CREATE TABLE")));

    // Without its positions, the second run sends everything again, in another batch.
    for count in [1999, 1] {
        log(dir.path(), 0, "Tool 'search' failed after 9ms: \"größe\"", count);
        run("clickhouse", dir.path(), &server.greeting).args(["--strict"]).output().assert_code(0);
        std::fs::remove_dir_all(dir.path().join("data")).unwrap();
    }

    for query in [
        "SELECT toUInt32(count()) AS count FROM mcp_logs FINAL WHERE time > now() - 3600",
        statement("SELECT"),
    ] {
        succeed(Command::new("curl").args([
            "--fail",
            "--noproxy",
            "*",
            "--data-binary",
            query,
            &server.greeting,
        ]));
    }
    let rows =
        server.json().into_iter().map(|row| Value::from_iter(row.as_object().unwrap().values().cloned()));
    assert_eq!(Value::from_iter(rows), json!([[2000], [9, "search"]]));
}

#[test]
fn events_wait_for_a_missing_destination_whatever_it_answers() {
    let rows = [
        ("cloudwatch", 1, 400, json!({ "message": "The specified log group does not exist." })),
        ("splunk", 200, 400, json!({ "text": "Incorrect index", "code": 7, "invalid-event-number": 1 })),
        ("splunk", 200, 403, json!({ "text": "Token disabled", "code": 1 })),
        (
            "clickhouse",
            200,
            400,
            json!("Code: 117. Unknown field found while parsing JSONEachRow format: tool"),
        ),
        ("clickhouse", 200, 404, json!("Code: 60. Table default.mcp_logs does not exist. (UNKNOWN_TABLE)")),
        ("datadog", 2, 400, json!({})),
        ("loki", 200, 400, json!("a reason that no release knows")),
    ];
    for_each_at_once(rows, |(name, count, status, answer)| {
        let dir = test_dir();
        log(dir.path(), 0, "no disk", count);
        let send = |server: &MockServer| {
            let command = run(name, dir.path(), &server.url());
            command.env("AWS_ACCESS_KEY_ID", "AKID").env("AWS_SECRET_ACCESS_KEY", "geheim").output()
        };
        let data = dir.path().join("data");

        send(&MockServer::start(move |_| HttpReply::json(status, &answer)));
        assert_eq!(spooled(&data), count as u64, "{name}");
        send(&MockServer::start(|_| HttpReply::status(200))).assert_code(0);
        assert_eq!((spooled(&data), read_dead_letters(&data, name).len()), (0, 0), "{name}");
    });
}

#[test]
fn an_index_that_splunk_refuses_pauses_only_its_own_events() {
    let dir = test_dir();
    let line = |n: usize| {
        format!("{}\n", json!({ "msg": "m", "team": if n.is_multiple_of(2) { "red" } else { "blue" } }))
    };
    write_file(dir.path(), "in.log", String::from_iter((0..20).map(line)));
    let server =
        MockServer::start(|request| match request.lines().iter().position(|event| event["index"] == "red") {
            Some(at) => HttpReply::json(
                400,
                &json!({ "text": "Incorrect index", "code": 7, "invalid-event-number": at + 1 }),
            ),
            None => HttpReply::status(200),
        });
    let http = json!({ "url": server.url(), "format": "ndjson", "body": { "index": "{team}", "event": "{message}" } });
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": "json" }],
        "sinks": { "out": { "http": http } },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    mcpp(["run", "p.yaml", "--once", "--data-dir=data"]).current_dir(dir.path()).output();

    let sent = server.requests().into_iter().flat_map(|request| request.lines());
    assert_eq!(sent.filter(|event| event["index"] == "blue").count(), 10);
    let data = dir.path().join("data");
    assert_eq!((spooled(&data), read_dead_letters(&data, "out").len()), (10, 0));
}

#[test]
fn a_plain_line_keeps_the_time_of_its_reading_through_an_outage() {
    for_each_at_once([("victorialogs", "/timestamp"), ("splunk", "/event/timestamp")], |(name, time)| {
        let (dir, before) = (test_dir(), chrono::Utc::now());
        append(dir.path().join("shop.log"), "a plain line\n");
        let down = MockServer::start(|_| HttpReply::status(503));
        run(name, dir.path(), &down.url()).output();
        let (server, after) = (MockServer::start(|_| HttpReply::status(200)), chrono::Utc::now());
        run(name, dir.path(), &server.url()).output().assert_code(0);

        let (first, second) = (down.requests()[0].lines(), server.requests()[0].lines());
        let time =
            chrono::DateTime::parse_from_rfc3339(second[0].pointer(time).unwrap().as_str().unwrap()).unwrap();
        assert!(first == second && before <= time && time <= after, "{second:?}");
    });
}
