//! The `http` source: a 200 response means delivered, and no client can disrupt others.

use std::io::{Read, Write};
use std::net::{TcpListener, TcpStream};
use std::path::Path;
use std::time::{Duration, Instant};

use crate::harness::mock_pipeline::{RecordedEvents, SinkMode, messages, recording_branch};
use crate::harness::{Process, export, mcpp, test_dir, wait_until, write_file};
use mcpp::pipeline::engine::{EngineOptions, Extent, Forwarding, Purpose};
use mcpp::pipeline::plan::Plan;
use tokio::sync::watch;

/// An unused local address.
fn free_address() -> String {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    listener.local_addr().unwrap().to_string()
}

fn connect(address: &str) -> TcpStream {
    let mut found = None;
    wait_until("the server listens", || {
        found = TcpStream::connect(address).ok();
        found.is_some()
    });
    let stream = found.unwrap();
    stream.set_read_timeout(Some(crate::harness::WAIT_TIMEOUT)).unwrap();
    stream
}

/// Sends a request and reads until the connection closes. Returns the status and the full response.
fn send(address: &str, headers: &str, body: &[u8]) -> (u16, String) {
    let mut stream = connect(address);
    let head = format!(
        "POST / HTTP/1.1\r\nHost: x\r\nConnection: close\r\nContent-Length: {}\r\n{headers}\r\n",
        body.len()
    );
    stream.write_all(head.as_bytes()).unwrap();
    // The server may already have rejected the request and closed.
    let _ = stream.write_all(body);
    read_response(stream)
}

fn read_response(mut stream: TcpStream) -> (u16, String) {
    let mut all = Vec::new();
    // The server may reset the connection if it did not read the whole request.
    let _ = stream.read_to_end(&mut all);
    let text = String::from_utf8_lossy(&all).into_owned();
    let status = text.split(' ').nth(1).and_then(|status| status.parse().ok()).unwrap_or(0);
    (status, text)
}

/// Starts `mcpp run` with this source and a file sink.
fn run(dir: &Path, address: &str, settings: &str) -> Process {
    let text = format!(
        "sources: {{ in: {{ http: {{ listen: \"{address}\"{settings} }} }} }}\n\
         stages: [ {{ parse: auto }} ]\n\
         sinks: {{ out: {{ file: {{ path: out.ndjson, id: true }} }} }}\n"
    );
    write_file(dir, "p.yaml", text);
    mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir).start()
}

fn stored(dir: &Path) -> Vec<serde_json::Value> {
    export::read(&dir.join("out.ndjson"))
}

fn gzip(text: &[u8]) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn accepted_requests_are_stored() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, ", deployment: demo");
    let (status, text) = send(
        &address,
        "Content-Type: application/x-ndjson\r\n",
        b"{\"message\":\"one\",\"n\":1}\nnot json {\n",
    );
    assert_eq!(status, 200, "{text}");
    assert!(text.contains("\"events\":2") && text.contains("\"not_json\":1"), "{text}");
    let now: Vec<String> = stored(dir.path()).iter().map(|e| export::message(e).to_owned()).collect();
    assert_eq!(now, ["one", "not json {"], "stored when the answer comes");
    let array = b"[ {\"message\": \"three\",\n \"level\": \"warning\"}, {\"message\":\"four\"} ]";
    assert_eq!(send(&address, "", array).0, 200);
    assert_eq!(send(&address, "Content-Encoding: gzip\r\n", &gzip(b"five\n")).0, 200);
    let zstd =
        zstd::encode_all(&b"Traceback (most recent call last):\n  File \"x\"\nKeyError: 1"[..], 1).unwrap();
    assert_eq!(send(&address, "Content-Encoding: zstd\r\nContent-Type: text/plain\r\n", &zstd).0, 200);
    let events = stored(dir.path());
    assert_eq!(events.len(), 6, "{events:?}");
    assert_eq!(events[2]["level"], "WARN");
    assert!(export::message(&events[5]).contains("KeyError"), "the end of a request ends its record");
    assert!(events.iter().all(|event| event["deployment"] == "demo" && event["timestamp"].is_string()));
    assert_eq!(send(&address, "", b"").0, 200);
    process.stop().assert_code(0);
    assert_eq!(stored(dir.path()).len(), 6);
}

#[test]
fn same_idempotency_key_and_body_give_same_ids() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, "");
    for header in ["Idempotency-Key: a\r\n", "Idempotency-Key: a\r\n", "Idempotency-Key: b\r\n", "", ""] {
        assert_eq!(send(&address, header, b"x\nx\n").0, 200);
    }
    assert_eq!(send(&address, "Idempotency-Key: a\r\n", b"y\n").0, 200);
    process.stop().assert_code(0);
    let events = stored(dir.path());
    let ids: Vec<&str> = events.iter().map(export::id).collect();
    assert_eq!(ids.len(), 11);
    assert_eq!(ids[..2], ids[2..4], "the same key");
    let different: std::collections::BTreeSet<&str> = ids.iter().copied().collect();
    assert_eq!(different.len(), 9);
}

#[test]
fn bad_requests_are_rejected_without_affecting_others() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, ", token: s3cret, max_body: 1KiB, read_timeout: 1s");
    let good = "Authorization: Bearer s3cret\r\n";
    assert_eq!(send(&address, "", b"x").0, 401);
    assert_eq!(send(&address, "Authorization: Bearer s3creT\r\n", b"x").0, 401);
    assert_eq!(send(&address, good, &[b'x'; 1025]).0, 413);
    assert_eq!(
        send(&address, &format!("{good}Content-Encoding: gzip\r\n"), &gzip(&[b'x'; 1_000_000])).0,
        413
    );
    assert_eq!(send(&address, &format!("{good}Content-Encoding: gzip\r\n"), b"no").0, 400);
    assert_eq!(send(&address, &format!("{good}Content-Encoding: br\r\n"), b"no").0, 415);
    let (status, why) = send(&address, good, br#"[{"msg":"a1"},{"msg""#);
    assert_eq!(status, 400);
    assert!(why.contains("ends after 20 bytes"), "{why}");
    let mut get = connect(&address);
    get.write_all(format!("GET / HTTP/1.1\r\nHost: x\r\nConnection: close\r\n{good}\r\n").as_bytes())
        .unwrap();
    assert_eq!(read_response(get).0, 405);
    let mut chunked = connect(&address);
    let head = format!("POST / HTTP/1.1\r\nHost: x\r\nTransfer-Encoding: chunked\r\n{good}\r\n");
    chunked.write_all(head.as_bytes()).unwrap();
    for _ in 0..3 {
        let _ = chunked.write_all(format!("200\r\n{}\r\n", "x".repeat(512)).as_bytes());
    }
    assert_eq!(read_response(chunked).0, 413);
    // Clients that send nothing, a partial header, or a partial body.
    let since = Instant::now();
    let silent = connect(&address);
    let mut half_header = connect(&address);
    half_header.write_all(b"POST / HTTP/1.1\r\nHo").unwrap();
    let mut half_body = connect(&address);
    half_body.write_all(format!("POST / HTTP/1.1\r\nContent-Length: 9\r\n{good}\r\nab").as_bytes()).unwrap();
    assert_eq!(read_response(half_body).0, 408);
    read_response(silent);
    read_response(half_header);
    assert!(since.elapsed() < Duration::from_secs(15), "{:?}", since.elapsed());
    let mut garbage = connect(&address);
    garbage.write_all(b"\x00\xff\xfe\r\n\r\n").unwrap();
    assert!(matches!(read_response(garbage).0, 0 | 400));
    assert_eq!(send(&address, good, b"fine\n").0, 200);
    process.stop().assert_code(0);
    let events = stored(dir.path());
    assert_eq!(events.iter().map(export::message).collect::<Vec<_>>(), ["fine"]);
}

#[test]
fn exceeding_max_requests_returns_429() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, ", max_requests: 2, read_timeout: 60s");
    // Partial bodies occupy the request slots. One may itself be rejected while a complete request is in flight, so
    // keep adding them until a complete request is rejected.
    let mut slow = Vec::new();
    let mut busy = (0, String::new());
    wait_until("a request is refused", || {
        let mut stream = connect(&address);
        stream.write_all(b"POST / HTTP/1.1\r\nContent-Length: 9\r\n\r\nab").unwrap();
        slow.push(stream);
        busy = send(&address, "", b"");
        busy.0 == 429
    });
    assert!(busy.1.to_lowercase().contains("retry-after: 1"), "{}", busy.1);
    drop(slow);
    wait_until("there is room again", || send(&address, "", b"fine\n").0 == 200);
    process.stop().assert_code(0);
}

#[test]
fn exceeding_the_rate_limit_returns_429() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, ", rate: 1");
    assert_eq!(send(&address, "", b"a\n").0, 200);
    let (status, text) = send(&address, "", b"b\n");
    assert_eq!(status, 429, "{text}");
    process.stop().assert_code(0);
}

/// Runs the source in-process with mock sinks.
fn with_sinks(
    address: &str,
    answers: &[SinkMode],
    test: impl FnOnce(&[RecordedEvents]),
) -> mcpp::pipeline::engine::RunOutcome {
    let text = format!(
        "shutdown: 1s\nsources: {{ in: {{ http: {{ listen: \"{address}\", timeout: 300ms }} }} }}\n\
         sinks: {{ out: {{ blackhole: {{}} }} }}\n"
    );
    let mut plan: Plan =
        Plan::from_text("p.yaml", &text, &mcpp::pipeline::plan::CheckOptions::default()).plan.unwrap();
    let (branches, kept): (Vec<_>, Vec<_>) = answers
        .iter()
        .enumerate()
        .map(|(at, answer)| recording_branch(&format!("keep{at}"), *answer))
        .unzip();
    plan.branches = branches;
    let (stop, _) = watch::channel(false);
    std::thread::scope(|scope| {
        let stops = stop.clone();
        let run = scope.spawn(move || {
            mcpp::pipeline::engine::run(
                plan,
                EngineOptions::new(Purpose::Forward(Forwarding::default()), Extent::Follow),
                &stops,
            )
            .unwrap()
        });
        test(&kept);
        stop.send_replace(true);
        run.join().unwrap()
    })
}

#[test]
fn no_200_unless_every_branch_has_stored_the_events() {
    let address = free_address();
    let outcome = with_sinks(&address, &[SinkMode::Stored, SinkMode::Down], |kept| {
        let (status, text) = send(&address, "", b"one\n");
        assert_eq!(status, 503, "{text}");
        assert!(text.to_lowercase().contains("retry-after:"), "{text}");
        assert_eq!(messages(&kept[0]), ["one"]);
    });
    assert_eq!(outcome.undelivered, 1);
}

#[test]
fn retried_or_rejected_events_get_a_response_once_acked() {
    let address = free_address();
    with_sinks(&address, &[SinkMode::Mixed("bad"), SinkMode::Stored], |kept| {
        let (status, text) = send(&address, "", b"one\ntwo\nbad\nfour\n");
        assert_eq!(status, 200, "{text}");
        let mut stored = messages(&kept[0]);
        stored.sort();
        assert_eq!(stored, ["four", "one", "two"]);
        assert_eq!(kept[0].lock().unwrap().len() + 1, kept[1].lock().unwrap().len());
    });
}

#[test]
fn a_large_body_goes_through_a_small_budget() {
    let dir = test_dir();
    let address = free_address();
    let process = run(dir.path(), &address, ", timeout: 1h, read_timeout: 1h");
    let body: String = (0..40_000)
        .map(|n| format!("{{\"message\":\"m\",\"n\":{n},\"pad\":\"{}\"}}\n", "x".repeat(200)))
        .collect();
    std::thread::scope(|scope| {
        for key in ["a", "b", "c"] {
            let (address, body) = (&address, &body);
            scope.spawn(move || {
                let (status, text) = send(address, &format!("Idempotency-Key: {key}\r\n"), body.as_bytes());
                assert_eq!(status, 200, "{text}");
            });
        }
    });
    process.stop().assert_code(0);
    let events = stored(dir.path());
    assert_eq!(events.len(), 120_000);
    export::assert_unique_ids(&events);
}

#[test]
fn retrying_client_loses_nothing_across_kills() {
    let dir = test_dir();
    let address = free_address();
    let mut lives = 0;
    let mut next = 0;
    while next < 200 {
        let process = run(dir.path(), &address, "");
        lives += 1;
        // Four runs are killed after some requests; the fifth completes.
        let until = if lives < 5 { next + 37 } else { 200 };
        while next < until {
            let body = format!("{{\"message\":\"n\",\"n\":{next}}}\n");
            if send(&address, &format!("Idempotency-Key: {next}\r\n"), body.as_bytes()).0 == 200 {
                next += 1;
            }
        }
        if lives < 5 {
            // One request is in flight at the kill.
            let mut stream = connect(&address);
            let body = format!("{{\"message\":\"n\",\"n\":{next}}}\n");
            let head = format!(
                "POST / HTTP/1.1\r\nIdempotency-Key: {next}\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            stream.write_all(head.as_bytes()).unwrap();
            process.kill();
        } else {
            process.stop().assert_code(0);
        }
    }
    let events = stored(dir.path());
    let by_id: std::collections::BTreeMap<&str, u64> =
        events.iter().map(|event| (export::id(event), event["n"].as_u64().unwrap())).collect();
    let numbers: std::collections::BTreeSet<u64> = by_id.values().copied().collect();
    assert_eq!(numbers, (0..200).collect(), "lost");
    assert_eq!(by_id.len(), 200, "one event has one id");
    println!("{} repeats", events.len() - 200);
}
