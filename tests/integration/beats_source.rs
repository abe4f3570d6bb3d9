//! The `beats` source, with the client of Elastic's go-lumber.

use std::io::{Read as _, Write as _};
use std::time::Duration;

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

    let connect = || std::net::TcpStream::connect(&address).unwrap();
    let mut stalled = [(); 5].map(|()| connect());
    for other in &mut stalled {
        other.write_all(&[&b"2C\0\x01\0\0"[..], &[0; 50_000]].concat()).unwrap();
        other.set_read_timeout(Some(Duration::from_millis(10))).unwrap();
    }
    // Four large batches are read at a time.
    wait_until("a keepalive for the fifth", || {
        stalled.iter_mut().any(|other| other.read(&mut [0; 6]).is_ok())
    });

    let mut client = connect();
    client.write_all(b"2W\0\0\0\x012J\0\0\0\x01\0\0\0\x0f{\"message\":\"x\"}").unwrap();
    let mut next_answer = || {
        let mut frame = [0; 6];
        client.read_exact(&mut frame).map(|()| frame).unwrap()
    };
    run.find("x", "id");
    assert_eq!([next_answer(), next_answer()], [*b"2A\0\0\0\0"; 2]);

    std::fs::write(run.dir.path().join("repaired"), "").unwrap();
    wait_until("the ack", || next_answer() == *b"2A\0\0\0\x01");
}
