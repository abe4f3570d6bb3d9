//! Log text stays text: it moves no request, and controls no terminal.

use mcpp::lexer::percent::decode_lossy;
use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{mcpp, test_dir, write_file};

const VALUES: [&str; 12] = ["", ".", "..", "%2e", "%2E%2e", "2e", "e", "/", "../x", "..\\x", "?#", "ok"];

/// Sends an event for each pair of values in the fields `a` and `b`.
fn send_all_pairs(sink: Value) {
    let dir = test_dir();
    let pairs =
        VALUES.iter().flat_map(|a| VALUES.map(|b| format!("{}\n", json!({ "msg": "x", "a": a, "b": b }))));
    write_file(dir.path(), "in.log", String::from_iter(pairs));
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": "json" }],
        "sinks": { "out": sink },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    let run = mcpp(["run", "p.yaml", "--once"]).env("AWS_EC2_METADATA_DISABLED", "true");
    run.current_dir(dir.path()).output().assert_code(0);
}

#[test]
fn no_value_moves_the_request_of_an_http_sink() {
    for path in ["{a}/{b}", "{a}{b}/x", ".{a}/{b}.", "%2e{a}/%{b}", "%2{a}/{b};v=1", "{a}/x?q=/{b}"] {
        let server = MockServer::start(|_| HttpReply::status(200));
        send_all_pairs(json!({ "http": { "url": format!("{}/v1/logs/{path}", server.url()) } }));

        let requests = server.requests();
        assert_eq!(requests.iter().map(|request| request.lines().len()).sum::<usize>(), VALUES.len().pow(2));
        for request in requests {
            let sent = request.path.split('?').next().unwrap();
            let segments = Vec::from_iter(sent.strip_prefix("/v1/logs/").unwrap_or_default().split('/'));
            assert!(segments.len() == 2 && !segments.contains(&""), "{path} became {sent}");

            // nginx decodes a path before it resolves it, and Tomcat drops parameters.
            let has_dots = decode_lossy(sent).split(['/', '\\', ';']).any(|part| matches!(part, "." | ".."));
            assert!(!has_dots, "{path} became {sent}");
        }
    }
}

#[test]
fn a_query_keeps_its_values() {
    let server = MockServer::start(|_| HttpReply::status(200));
    send_all_pairs(json!({ "http": { "url": format!("{}/in?a={{a}}", server.url()) } }));

    for request in server.requests() {
        assert_eq!(request.lines()[0]["a"], decode_lossy(request.path.strip_prefix("/in?a=").unwrap()));
    }
}
