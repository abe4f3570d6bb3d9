//! The `beats` source, with the client of Elastic's go-lumber.

use std::io::{Read as _, Write as _};

use serde_json::json;

use crate::harness::lumberjack::Lumberjack;
use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::pem;
use crate::harness::source_run::SourceRun;
use crate::harness::{export, scrape, wait_until};

#[test]
#[ignore = "needs beats"]
fn kills_lose_nothing_that_was_acknowledged() {
    for has_tls in [false, true] {
        let address = format!("127.0.0.1:{}", scrape::port());
        let mut settings = json!({ "listen": address });
        if has_tls {
            settings["tls"] = json!({ "certificate": pem("server"), "key": pem("server-key") });
        }
        let run = SourceRun::new(json!({ "beats": settings }));
        let client = Lumberjack::start(&["-send", &address, "-tls", if has_tls { "yes" } else { "" }]);
        let acknowledged = || client.events().last().map_or(0, |count| count.as_u64().unwrap());

        for _ in 0..4 {
            let (process, before) = (run.start(), acknowledged());
            wait_until("more acks", || acknowledged() > before + 100);
            process.kill();
        }
        let count = acknowledged();
        drop(client);
        run.start().stop().assert_code(0);

        let mut ids = std::collections::HashSet::new();
        let mut events = run.stored();
        events.retain(|event| ids.insert(export::id(event).to_owned()));
        export::assert_all_numbers(&events[..count as usize], "n", count);
        assert_eq!(run.find("<<n-0>>", "deployment level tool"), json!(["shop", "WARN", "search"]));
    }
}

#[test]
fn a_client_gets_only_keepalives_until_every_sink_has_its_events() {
    let address = format!("127.0.0.1:{}", scrape::port());
    let mut run = SourceRun::new(json!({ "beats": { "listen": address, "timeout": "1h" } }));
    let repaired = run.dir.path().join("repaired");
    let slow = MockServer::start(move |_| HttpReply::status(if repaired.exists() { 200 } else { 503 }));
    run.pipeline["sinks"]["slow"] =
        json!({ "http": { "url": slow.url() }, "spool": false, "delivery": { "retry_most": "100ms" } });
    let _process = run.start();

    let mut client = std::net::TcpStream::connect(&address).unwrap();
    client.write_all(b"2W\0\0\0\x012J\0\0\0\x01\0\0\0\x0f{\"message\":\"x\"}").unwrap();
    client.write_all(&window(["y", "z"].map(str::to_owned).into_iter(), true)).unwrap();
    let mut next_answer = || {
        let mut frame = [0; 6];
        client.read_exact(&mut frame).map(|()| frame).unwrap()
    };
    // The second batch is read before the first has its ack.
    run.find("z", "id");
    assert_eq!([next_answer(), next_answer()], [*b"2A\0\0\0\0"; 2]);

    std::fs::write(run.dir.path().join("repaired"), "").unwrap();
    let acks = std::iter::repeat_with(next_answer).map(|frame| frame[5]).filter(|count| *count > 0);
    assert_eq!(Vec::from_iter(acks.take(2)), [1, 2]);
}

#[test]
fn stalled_senders_keep_no_other_waiting() {
    let (run, address) = without_stages(json!({ "timeout": "1h" }));
    let _process = run.start();
    let batch = window((0..1600).map(|number| format!("order {number}")), false);

    // The larger ones use up the shared bytes and all permits.
    for (count, size) in [(50, 50_000), (6, 17 << 20)] {
        let stalled = Vec::from_iter((0..count).map(|_| {
            let mut other = std::net::TcpStream::connect(&address).unwrap();
            other.write_all(&[&b"2C\x01\xf0\0\0"[..], &vec![0; size]].concat()).unwrap();
            other
        }));
        exchange(&address, &batch, 1600);
        drop(stalled);
    }
}

/// A window of Filebeat with these lines.
fn window(lines: impl ExactSizeIterator<Item = String>, is_compressed: bool) -> Vec<u8> {
    let number = |number: usize| (number as u32).to_be_bytes();
    let header = [&b"2W"[..], &number(lines.len())].concat();
    let mut frames = Vec::new();
    for (at, line) in lines.enumerate() {
        let event = format!(
            r#"{{"@timestamp":"2026-03-01T10:00:00.000Z","message":"{line}","log":{{"offset":{at}}}}}"#
        );
        frames.extend([&b"2J"[..], &number(at + 1), &number(event.len()), event.as_bytes()].concat());
    }
    if !is_compressed {
        return [header, frames].concat();
    }

    let mut encoder = flate2::write::ZlibEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(&frames).unwrap();
    let packed = encoder.finish().unwrap();
    [&header, &b"2C"[..], &number(packed.len()), &packed].concat()
}

/// Sends bytes, and returns the acks up to the first for `count` events or more.
fn exchange(address: &str, bytes: &[u8], count: u32) -> Vec<u32> {
    let mut client = std::net::TcpStream::connect(address).unwrap();
    client.write_all(bytes).unwrap();
    let mut acks = Vec::new();
    while acks.last() < Some(&count) {
        let mut frame = [0; 6];
        client.read_exact(&mut frame).unwrap();
        acks.push(u32::from_be_bytes(frame[2..].try_into().unwrap()));
    }
    acks
}

fn without_stages(mut settings: serde_json::Value) -> (SourceRun, String) {
    let address = format!("127.0.0.1:{}", scrape::port());
    settings["listen"] = json!(address);
    let mut run = SourceRun::new(json!({ "beats": settings }));
    run.pipeline["stages"] = json!([]);
    (run, address)
}

#[test]
fn no_batch_and_no_event_is_too_large_for_the_defaults() {
    let (run, address) = without_stages(json!({}));
    let process = run.start();
    let long_lines = (0..1600).map(|number| format!("{number} {}", "word ".repeat(4900)));
    assert!(exchange(&address, &window(long_lines, true), 1600).is_sorted());
    // JSON makes six bytes of a control character.
    let huge_line = [format!("huge{}", r"\u0001".repeat(6 << 20)), "after".to_owned()];
    exchange(&address, &window(huge_line.into_iter(), false), 2);

    process.stop().assert_code(0).assert_stderr_contains("truncated");
    let stored = run.stored();
    assert_eq!(stored.len(), 1602);
    assert!(export::message(&stored[1600]).starts_with("huge\u{1}"));
    assert_eq!(export::message(&stored[1601]), "after");
}

#[test]
fn a_repeated_batch_continues_after_its_delivered_parts() {
    let (run, address) = without_stages(json!({ "max_body": "4KiB" }));
    let process = run.start();
    let batch = window((0..200).map(|number| format!("order {number}")), false);
    exchange(&address, &batch[..batch.len() - 1], 100);
    exchange(&address, &batch, 200);

    process.stop().assert_code(0);
    let ids = std::collections::HashSet::<_>::from_iter(
        run.stored().iter().map(|event| export::id(event).to_owned()),
    );
    assert_eq!(ids.len(), 200);
    assert!(run.stored().len() <= 300, "{}", run.stored().len());
}

#[test]
fn a_batch_within_max_body_has_the_ids_of_the_release() {
    let (run, address) = without_stages(json!({}));
    let _process = run.start();
    exchange(&address, &window((0..1600).map(|number| format!("order {number}")), true), 1600);
    assert_eq!(run.find("order 1599", "id"), json!(["e80a2915f5584024e236e4e19ffc5ff8"]));
}
