//! The `logstash` sink against Elastic's go-lumber server.

use std::io::{Read, Write};
use std::net::{Shutdown, TcpListener};

use crate::harness::lumberjack::Lumberjack;
use crate::harness::{Mcpp, TestDir, mcpp, test_dir, wait_until, write_file};

const TLS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/tls");

fn log_of(count: usize) -> (TestDir, Vec<String>) {
    let (dir, lines) = (test_dir(), (0..count).map(|n| format!("line \"{n}\" é")).collect::<Vec<_>>());
    write_file(dir.path(), "app.log", lines.join("\n") + "\n");
    (dir, lines)
}

fn forward(dir: &TestDir, settings: &str) -> Mcpp {
    let text = format!(
        "sources: {{ app: {{ file: {{ paths: [app.log] }} }} }}\nsinks: {{ out: {{ logstash: {{ {settings} }} }} }}"
    );
    write_file(dir.path(), "p.yaml", text);
    mcpp(["run", "p.yaml", "--once", "--data-dir", "data"]).current_dir(dir.path())
}

#[test]
#[ignore = "needs beats"]
fn windows_arrive_in_order_with_and_without_compression() {
    for level in [0, 3] {
        let (server, (dir, lines)) = (Lumberjack::start(&["-delay", "20ms"]), log_of(4500));
        let settings = format!("hosts: ['{}'], compression_level: {level}, beat: shop", server.address);
        forward(&dir, &settings).output().assert_code(0);
        assert_eq!(server.messages(), lines);
        assert_eq!(server.events()[0]["@metadata"]["beat"], "shop");
    }
}

#[test]
#[ignore = "needs beats"]
fn mutual_tls_delivers_and_an_unknown_authority_is_refused() {
    let (server, (dir, lines)) = (Lumberjack::start(&["-tls", TLS]), log_of(3));
    let client = format!("cert: '{TLS}/client.pem', key: '{TLS}/client-key.pem'");
    let settings = |ca: &str| format!("hosts: ['{}'], tls: {{ ca: '{TLS}/{ca}', {client} }}", server.address);
    forward(&dir, &settings("ca.pem")).output().assert_code(0);
    assert_eq!(server.messages(), lines);
    forward(&dir, &settings("other-ca.pem"));
    let checked = mcpp(["check", "p.yaml", "--connect"]).current_dir(dir.path()).output().assert_code(1);
    assert!(checked.text().contains("certificate"), "{}", checked.text());
}

#[test]
#[ignore = "needs beats"]
fn unacknowledged_events_are_resent_after_a_kill_with_the_same_ids() {
    let (blocked, healthy) = (Lumberjack::start(&["-delay", "1h"]), Lumberjack::start(&[]));
    let (dir, lines) = log_of(3);
    let process = forward(&dir, &format!("hosts: ['{}']", blocked.address)).start();
    wait_until("the first window", || !blocked.events().is_empty());
    process.kill();
    forward(&dir, &format!("hosts: ['{}']", healthy.address)).output().assert_code(0);
    assert_eq!(healthy.messages(), lines);
    let id = |server: &Lumberjack| server.events()[0]["@metadata"]["_id"].as_str().unwrap().to_owned();
    assert_eq!(id(&healthy), id(&blocked));
}

#[test]
#[ignore = "needs beats"]
fn the_rest_of_a_partly_acknowledged_window_goes_to_the_next_host() {
    let listener = TcpListener::bind("127.0.0.1:0").unwrap();
    let (healthy, (dir, lines)) = (Lumberjack::start(&[]), log_of(5));
    let settings = format!("hosts: ['{}', '{}']", listener.local_addr().unwrap(), healthy.address);
    std::thread::spawn(move || {
        let (mut socket, _) = listener.accept().unwrap();
        socket.write_all(b"2A\0\0\0\x01").unwrap();
        socket.shutdown(Shutdown::Write).unwrap();
        socket.read_to_end(&mut Vec::new())
    });
    forward(&dir, &settings).output().assert_code(0);
    assert_eq!(healthy.messages(), lines[1..]);
}

#[test]
#[ignore = "needs beats"]
fn balancing_uses_every_host() {
    let (a, b, (dir, lines)) = (Lumberjack::start(&[]), Lumberjack::start(&[]), log_of(2500));
    forward(&dir, &format!("hosts: ['{}', '{}'], balance: true", a.address, b.address))
        .output()
        .assert_code(0);
    let (a, b) = (a.events().len(), b.events().len());
    assert!(a > 0 && b > 0 && a + b == lines.len(), "{a} and {b}");
}
