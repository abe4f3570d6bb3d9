//! `mcpp proxy` fails the answers that the official clients reject, and no others. `tests/verdicts/record` asks the clients.

use std::fs::File;
use std::io::{BufReader, Read as _, Write as _};
use std::net::TcpStream;
use std::path::Path;
use std::process::Command;
use std::sync::Arc;

use serde::Deserialize;
use serde_json::Value;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::succeed;
use crate::harness::scrape::port;
use crate::harness::{mcpp, test_dir, wait_for};

/// A conversation whose last answer is mutated.
#[derive(Deserialize)]
struct Case {
    name: String,
    revision: String,
    exchanges: Vec<Exchange>,
    typescript: String,
    python: String,
}

#[derive(Deserialize)]
struct Exchange {
    request: String,
    content_type: Option<String>,
    body: String,
}

/// Returns the proxy's line about the last answer of each case.
fn replay(cases: Arc<Vec<Case>>) -> Vec<Value> {
    let served = cases.clone();
    let server = MockServer::start(move |http| {
        let case = &served[http.path[1..].parse::<usize>().unwrap()];
        let exchange = case.exchanges.iter().find(|one| one.request.as_bytes() == http.body).unwrap();
        let headers = exchange.content_type.iter().map(|kind| ("Content-Type", kind.clone()));
        HttpReply::Full(200, headers.collect(), exchange.body.clone().into_bytes())
    });
    let listen = format!("127.0.0.1:{}", port());
    let proxy = mcpp(["proxy", "--listen", &listen, "--upstream", &server.url()]).start();

    for (number, case) in cases.iter().enumerate() {
        for (step, Exchange { request, .. }) in case.exchanges.iter().enumerate() {
            let trace = if step + 1 == case.exchanges.len() { number + 1 } else { 0 };
            let headers =
                format!("MCP-Protocol-Version: {}\r\ntraceparent: 00-{trace:032x}-1-00", case.revision);
            let length = request.len();
            let text = format!(
                "POST /{number} HTTP/1.0\r\nHost: a\r\n{headers}\r\nContent-Length: {length}\r\n\r\n{request}"
            );

            let mut stream = wait_for("the proxy", || TcpStream::connect(&listen).ok());
            stream.write_all(text.as_bytes()).unwrap();
            stream.read_to_end(&mut Vec::new()).unwrap();
        }
    }

    let mut last_lines = vec![Value::Null; cases.len()];
    for line in proxy.stop().stderr.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()) {
        if let Some(trace) = line["trace_id"].as_str().map(|trace| usize::from_str_radix(trace, 16).unwrap())
        {
            last_lines[trace - 1] = line;
        }
    }
    last_lines
}

fn compare(recording: &Path) {
    let text = BufReader::new(flate2::read::GzDecoder::new(File::open(recording).unwrap()));
    let mut cases: Vec<Case> =
        serde_json::Deserializer::from_reader(text).into_iter().map(Result::unwrap).collect();
    // Without a common revision, the clients fall back to the handshake, which is a normal start.
    cases.retain(|case| !case.name.contains("supportedVersions = ["));
    let cases = Arc::new(cases);

    let mut agreed = 0;
    let mut wrong = Vec::new();
    for (case, line) in cases.iter().zip(replay(cases.clone())) {
        let acceptances =
            [&case.typescript, &case.python].into_iter().filter(|verdict| *verdict == "accepted").count();
        let has_failed = line["error.type"].is_string();
        let is_right = match acceptances {
            0 => has_failed,
            1 => !has_failed || line["mcpp.tolerated"] == true,
            _ => !has_failed,
        };

        agreed += usize::from(acceptances != 1);
        if !is_right || line.is_null() && acceptances != 1 {
            wrong.push(format!(
                "{}: {acceptances} accept it; {} {}",
                case.name, line["error.type"], line["error.message"]
            ));
        }
    }
    assert!(agreed >= 1000 && wrong.is_empty(), "of {agreed}:\n{}", wrong.join("\n"));
}

#[test]
fn failures_equal_the_recorded_ones_of_the_official_clients() {
    compare(Path::new(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/verdicts.ndjson.gz")));
}

#[test]
#[ignore = "slow; needs python, root"]
fn failures_equal_those_of_the_official_clients_for_other_mutations() {
    let dir = test_dir();
    let recording = dir.path().join("verdicts.ndjson.gz");
    succeed(
        Command::new(concat!(env!("CARGO_MANIFEST_DIR"), "/tests/verdicts/record")).arg(&recording).arg("2"),
    );
    compare(&recording);
}
