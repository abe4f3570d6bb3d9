//! The `forward` source: Docker's log driver, acks, the shared key, and clients that misbehave.

use std::io::{Read, Write};
use std::net::TcpStream;

use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::peers::{SCRIPTS, pem, program, python, succeed};
use crate::harness::services::{docker, unique};
use crate::harness::{Process, TestDir, export, mcpp, test_dir, wait_for, wait_until, write_file};

struct Server {
    address: String,
    process: Process,
    dir: TestDir,
}

impl Server {
    fn start(settings: &str, sink: &str) -> Server {
        Server::with_stages(settings, "parse: auto, extract: tools", sink)
    }

    fn with_stages(settings: &str, stages: &str, sink: &str) -> Server {
        let (dir, address) = (test_dir(), format!("127.0.0.1:{}", crate::harness::scrape::port()));
        let text = format!(
            "sources: {{ in: {{ forward: {{ listen: '{address}', {settings} }} }} }}\n\
             stages: [ {stages} ]\nsinks: {{ out: {{ {sink} }} }}\nshutdown: 1s"
        );
        write_file(dir.path(), "p.yaml", text);
        let process = mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir.path()).start();
        let server = Server { address, process, dir };
        server.connect();
        server
    }

    fn with_file(settings: &str) -> Server {
        Server::start(settings, "file: { path: out }")
    }

    fn port(&self) -> u16 {
        self.address.rsplit(':').next().unwrap().parse().unwrap()
    }

    /// Sends records with Fluent's logger for Python.
    fn send_from_python(&self, records: &Value, options: &Value) {
        let script = "import json, sys; from fluent.sender import FluentSender
port, records, options = map(json.loads, sys.argv[1:])
with FluentSender('app', '127.0.0.1', port, **options) as sender: assert all(sender.emit('py', one) for one in records)";
        succeed(python().args([
            "-c",
            script,
            &self.port().to_string(),
            &records.to_string(),
            &options.to_string(),
        ]));
    }

    fn connect(&self) -> TcpStream {
        let stream = wait_for("the server", || TcpStream::connect(&self.address).ok());
        stream.set_read_timeout(Some(crate::harness::WAIT_TIMEOUT)).unwrap();
        stream
    }

    /// Sends bytes on a new connection and returns everything that the server answers.
    fn exchange(&self, bytes: &[u8]) -> Vec<u8> {
        let (mut stream, mut answer) = (self.connect(), Vec::new());
        // The server may have closed the connection already.
        let _ = stream.write_all(bytes).and_then(|()| stream.shutdown(std::net::Shutdown::Write));
        let _ = stream.read_to_end(&mut answer);
        answer
    }

    fn stored(&self) -> Vec<Value> {
        export::read(&self.dir.path().join("out"))
    }
}

fn text(text: impl AsRef<[u8]>) -> Vec<u8> {
    [&[0xdb][..], &(text.as_ref().len() as u32).to_be_bytes(), text.as_ref()].concat()
}

/// A compressed chunk of lines that asks for an ack.
fn chunk(id: &str, lines: &[&str]) -> Vec<u8> {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    for line in lines {
        packed
            .write_all(&[vec![0x92, 0xce, 0x69, 0x78, 0xec, 0x04, 0x81], text("log"), text(line)].concat())
            .unwrap();
    }
    let options = [vec![0x82], text("chunk"), text(id), text("compressed"), text("gzip")].concat();
    [vec![0x93], text("app"), text(packed.finish().unwrap()), options].concat()
}

fn ack(id: &str) -> Vec<u8> {
    [b"\x81\xa3ack", &[0xa0 + id.len() as u8][..], id.as_bytes()].concat()
}

#[test]
#[ignore = "needs docker"]
fn dockers_log_driver_delivers_records_with_their_container() {
    let script = r#"printf 'Traceback (most recent call last):\n  File "a.py", line 1\nKeyError: 1\n' >&2
        echo 'tool_call: search'; printf '{"msg":"long","text":"%s"}\n' "$(head -c 40000 /dev/zero | tr '\0' x)"; exec sleep 600"#;
    for acks in [false, true] {
        let server = Server::with_file("");
        let options = [
            format!("fluentd-address={}", server.address),
            format!("fluentd-request-ack={acks}"),
            format!("fluentd-async={acks}"),
            "labels=template".into(),
        ];
        let builder = docker()
            .shell(unique("forward"), script)
            .label("template", "demo")
            .option("--log-driver=fluentd");
        let container = options
            .iter()
            .fold(builder, |builder, option| builder.option(format!("--log-opt={option}")))
            .start();
        // With acks, the lines of the traceback stay apart.
        wait_until("all records", || server.stored().len() == if acks { 5 } else { 3 });
        let events = server.stored();
        let find = |start: &str| {
            events.iter().find(|event| event["message"].as_str().unwrap().starts_with(start)).unwrap()
        };
        assert_eq!(find("long")["text"], "x".repeat(40_000));
        assert_eq!(find("Traceback")["message"].as_str().unwrap().lines().count(), if acks { 1 } else { 3 });
        let call = find("tool_call");
        assert_eq!(
            json!([call["deployment"], call["container"], call["template"], call["stream"], call["tool"]]),
            json!([container.name(), container.id(), "demo", "stdout", "search"])
        );
        server.process.stop().assert_code(0);
    }
}

#[test]
fn an_acked_chunk_is_stored_and_a_repeated_one_has_the_same_ids() {
    let server = Server::with_file("");
    let large = "x".repeat(200_000);
    for (id, stored) in [("a", 2), ("a", 4), ("b", 6)] {
        assert_eq!(server.exchange(&chunk(id, &["INFO one", &large])), ack(id));
        assert_eq!(server.stored().len(), stored);
    }
    let ids: Vec<Value> = server.stored().iter().map(|event| event["id"].clone()).collect();
    assert!(ids[..2] == ids[2..4] && ids[0] != ids[1] && ids[0] != ids[4], "{ids:?}");
}

#[test]
fn a_chunk_that_is_not_delivered_gets_no_ack() {
    let web = MockServer::start(|_| HttpReply::status(503));
    let server = Server::start("timeout: 1s", &format!("http: {{ url: '{}' }}, spool: false", web.url()));
    assert_eq!(server.exchange(&chunk("a", &["one"])), b"");
    server.process.stop().assert_stderr_contains("has to send it again");
}

#[test]
fn bad_clients_lose_their_connection_and_nothing_else() {
    let server = Server::with_file("max_body: 64KiB, timeout: 2s");
    let plain = [vec![0x93], text("app"), vec![1, 0x81], text("log"), text("before")].concat();
    let mut stalled = server.connect();
    stalled.write_all(&plain[..8]).unwrap();
    let endless = [&[0x92, 0xa1, b'a', 0xdd, 0xff, 0xff, 0xff, 0xff][..], &[0xc0; 100_000]].concat();
    for bad in [&b"POST / HTTP/1.1\r\n\r\n"[..], &endless, &chunk("a", &[&"x".repeat(70_000)]), &plain[..8]] {
        assert_eq!(server.exchange(&[&plain, bad].concat()), b"");
    }
    assert_eq!(server.exchange(&chunk("b", &["good"])), ack("b"));
    assert_eq!(stalled.read(&mut [0]).unwrap(), 0);
    assert_eq!(server.stored().len(), 5);
    let output = server.process.stop().assert_code(0);
    for part in ["expected a message", "exceeds the limit of 64KiB", "in the middle", "longer than `timeout`"]
    {
        assert!(output.stderr.contains(part), "{part}: {}", output.stderr);
    }
}

#[test]
fn lines_without_acks_are_delivered_at_shutdown() {
    let server = Server::with_file("");
    let mut stream = server.connect();
    let line = |n: usize| [vec![0x93], text("app"), vec![0, 0x81], text("log"), text(n.to_string())].concat();
    stream.write_all(&(0..1000).flat_map(line).collect::<Vec<u8>>()).unwrap();
    wait_until("the first line", || !server.stored().is_empty());
    let Server { process, dir, .. } = server;
    process.stop().assert_code(0);
    let messages: Vec<Value> =
        export::read(&dir.path().join("out")).iter().map(|event| event["message"].clone()).collect();
    assert_eq!(messages, (0..1000).map(|n| n.to_string()).collect::<Vec<_>>());
}

#[test]
fn only_a_client_with_the_shared_key_is_served() {
    let server = Server::with_file("shared_key: hunter2");
    for (key, is_accepted) in [("hunter2", true), ("hunter3", false)] {
        let (mut stream, mut helo, mut answer) = (server.connect(), [0; 47], Vec::new());
        stream.read_exact(&mut helo).unwrap();
        let sign = |name: &[u8]| -> String {
            let hash = ring::digest::digest(
                &ring::digest::SHA512,
                &[b"salt", name, &helo[14..30], key.as_bytes()].concat(),
            );
            hash.as_ref().iter().map(|byte| format!("{byte:02x}")).collect()
        };
        let ping = ["PING", "client", "salt", &sign(b"client"), "", ""].map(text).concat();
        stream.write_all(&[vec![0x96], ping, chunk("a", &[key])].concat()).unwrap();
        let _ = stream.shutdown(std::net::Shutdown::Write).and_then(|()| stream.read_to_end(&mut answer));
        assert_eq!(answer.ends_with(&[sign(b"mcpp").into_bytes(), ack("a")].concat()), is_accepted);
    }
    server.exchange(&chunk("a", &["no handshake"]));
    server.exchange(&[vec![0x93], text("app"), text("x".repeat(100_000))].concat());
    assert_eq!(server.stored().len(), 1);
    let output = server.process.stop().assert_stderr_contains("does not have the `shared_key`");
    assert!(!output.stderr.contains("exceeds"), "{}", output.stderr);
}

#[test]
#[ignore = "needs docker"]
fn dockers_log_driver_loses_no_line_over_a_restart() {
    for is_async in [false, true] {
        let mut server = Server::with_file("");
        let container = docker()
            .shell(unique("forward"), "exec sleep 600")
            .option("--log-driver=fluentd")
            .option(format!("--log-opt=fluentd-address={}", server.address))
            .option(format!("--log-opt=fluentd-async={is_async}"))
            .start();
        for round in 0..3 {
            let last = format!("<<n-{}>>", 2 * round + 1);
            container.exec([
                "sh",
                "-c",
                &format!("printf 'INFO <<n-{}>>\\nINFO {last}\\n' >/proc/1/fd/1", 2 * round),
            ]);
            wait_until("the lines", || {
                server.stored().iter().any(|event| export::message(event).contains(&last))
            });
            if round == 0 {
                server.process.stop().assert_code(0)
            } else {
                server.process.kill()
            };
            server.process =
                mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(server.dir.path()).start();
            server.connect();
        }
        export::assert_all_numbers(&server.stored(), "n", 6);
    }
}

#[test]
#[ignore = "needs peers"]
fn the_node_logger_is_served_in_every_mode() {
    let tls = format!(
        "shared_key: geheim, tls: {{ certificate: '{}', key: '{}' }}",
        pem("server"),
        pem("server-key")
    );
    for settings in ["", "shared_key: geheim", &tls] {
        let server = Server::with_file(settings);
        let mut clients = Vec::new();
        for mode in ["Message", "Forward", "PackedForward", "CompressedPackedForward"] {
            for has_acks in [false, true] {
                let mut client = json!({ "socket": { "host": "127.0.0.1", "port": server.port() }, "eventMode": mode, "milliseconds": has_acks });
                if has_acks {
                    client["ack"] = json!({ "ackTimeout": 240_000 });
                }
                if !settings.is_empty() {
                    client["security"] = json!({ "clientHostname": "shop", "sharedKey": "geheim" });
                }
                if settings == tls {
                    client["socket"]["tls"] = json!({ "ca": std::fs::read_to_string(pem("ca")).unwrap() });
                }
                clients.push(client);
            }
        }
        succeed(program("node").args([format!("{SCRIPTS}/logger.cjs"), json!(clients).to_string()]));
        wait_until("all records", || server.stored().len() == clients.len());
        for event in server.stored() {
            assert_eq!(
                json!([event["message"], event["level"], event["deployment"]]),
                json!(["größe", "ERROR", "app.node"])
            );
            assert!(event["timestamp"].as_str().unwrap().starts_with("20"), "{event}");
        }
    }
}

#[test]
#[ignore = "needs peers"]
fn a_relayed_line_is_parsed_and_belongs_to_its_pod() {
    let pod = json!({ "pod_name": "shop-7d9f8b6c5d-x2x4z", "namespace_name": "prod", "container_name": "app", "container_image": "shop:1" });
    let relayed = |line: &str| json!({ "log": line, "stream": "stderr", "time": "2026-01-27T16:47:00Z", "kubernetes": pod, "cluster": "eu" });
    let records = json!([
        relayed(r#"{"level":"error","msg":"failed","order":7}"#),
        { "message": "WARNING in ", "stream": "stdout", "logtag": "P" },
        { "message": "parts", "stream": "stdout", "logtag": "F" },
        { "message": "own event", "log": "audit", "level": "info" },
        relayed("Traceback (most recent call last):"), relayed("  File \"a.py\", line 1"), relayed("KeyError: 1"),
    ]);
    for has_nanoseconds in [false, true] {
        let server = Server::with_file("");
        server.send_from_python(&records, &json!({ "nanosecond_precision": has_nanoseconds }));
        wait_until("all records", || server.stored().len() >= 4);
        let find = |start: &str, keys: &str| -> Value {
            let events = server.stored();
            let event = events.iter().find(|event| export::message(event).starts_with(start));
            keys.split(' ')
                .map(|key| event.unwrap_or_else(|| panic!("{start}: {events:?}"))[key].clone())
                .collect()
        };
        assert_eq!(
            find("failed", "level order deployment stream cluster kubernetes"),
            json!(["ERROR", 7, "shop", "stderr", "eu", pod])
        );
        assert_eq!(find("Traceback", "level cluster"), json!(["ERROR", "eu"]));
        assert_eq!(find("in parts", "level deployment"), json!(["WARN", "app.py"]));
        assert_eq!(find("own event", "level log"), json!(["INFO", "audit"]));
    }
}

#[test]
#[ignore = "needs peers"]
fn no_record_vanishes_in_another_and_no_member_displaces_one() {
    let server = Server::with_file("");
    let part =
        |text, logtag, path| json!({ "message": text, "stream": "stdout", "logtag": logtag, "path": path });
    let records = json!([
        { "log": "INFO ok", "job": 1 }, { "log": "  indented", "job": 2, "level": "error" }, { "log": "", "job": 3 },
        { "log": "died", "job": 4, "level": 50 }, { "log": r#"{"msg":"a","node":"db","ids": [1, 2]}"#, "ids": [1, 2], "job": 5, "node": "n1" },
        { "log": "ERROR B", "job": 6, "path": "b" }, { "log": "  at of.B(B.java:1)", "job": 7, "path": "b" },
        { "log": "  at of.A(A.java:1)", "job": 8, "path": "a" },
        part("AAA", "P", "a"), part("BBB", "F", "b"), part("aaa", "F", "a"),
    ]);
    server.send_from_python(&records, &json!({}));
    wait_until("all records", || server.stored().len() == 9);
    let (jobs, parts): (Vec<_>, Vec<_>) =
        server.stored().into_iter().partition(|event| event.get("job").is_some());
    assert_eq!(
        jobs.iter().map(|event| event["job"].clone()).collect::<Value>(),
        json!([1, 2, 3, 4, 5, 6, 8])
    );
    assert_eq!(
        json!([jobs[1]["level"], jobs[3]["level"], jobs[4]["node"], jobs[4]["log_node"]]),
        json!(["ERROR", "ERROR", "n1", "db"])
    );
    assert_eq!(json!([jobs[4]["ids"], jobs[4]["log_ids"]]), json!([[1, 2], null]));
    assert_eq!(parts.iter().map(export::message).collect::<Vec<_>>(), ["BBB", "AAAaaa"]);
}

#[test]
#[ignore = "needs peers"]
fn errors_pass_a_filter_whatever_stands_beside_their_line() {
    let server = Server::with_stages("", "parse: auto, filter: level >= ERROR", "file: { path: out }");
    let timed = |line, second| json!({ "log": line, "@timestamp": format!("2026-01-27T16:47:00.{second}Z") });
    let records = json!([
        { "message": "ERROR cri", "stream": "stderr" }, { "message": "ERROR tail", "tailed_path": "/a.log" },
        timed("Traceback (most recent call last):", 1), timed("  File \"a.py\", line 1", 2), timed("KeyError: 1", 3),
    ]);
    server.send_from_python(&records, &json!({}));
    wait_until("all errors", || server.stored().len() == 3);
    let events = server.stored();
    let mut ends = Vec::from_iter(events.iter().map(|event| export::message(event).lines().last().unwrap()));
    ends.sort_unstable();
    assert_eq!(ends, ["KeyError: 1", "cri", "tail"]);
}

#[test]
#[ignore = "needs peers"]
fn parse_restores_no_secret_beside_a_line() {
    let server = Server::with_stages("", "redact: {}, parse: auto", "file: { path: out }");
    let record = json!({ "log": "INFO hi", "stream": "stdout", "password": "hunter2", "job": 7, "user": { "token": "hunter2abcdefgh" } });
    server.send_from_python(&json!([record, record]), &json!({}));
    wait_until("the records", || server.stored().len() == 2);
    for event in server.stored() {
        assert!(
            event["job"] == 7 && event["password"].is_string() && !event.to_string().contains("hunter2"),
            "{event}"
        );
    }
}
