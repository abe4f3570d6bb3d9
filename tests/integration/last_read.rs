//! Every kind of source looks for unread input at a stop, and delivers or reports it.

use std::io::{Read as _, Write as _};
use std::net::{TcpStream, UdpSocket};
use std::os::unix::fs::PermissionsExt as _;

use serde_json::{Value, json};

use crate::harness::journal::Journal;
use crate::harness::mock_cluster::MockCluster;
use crate::harness::mock_engine::{MockEngine, Reply, log_response};
use crate::harness::source_run::SourceRun;
use crate::harness::{Process, ProcessOutput, scrape, wait_until, write_file};

/// No step of its stop runs out of time.
fn patient(source: Value) -> SourceRun {
    let mut run = SourceRun::new(source);
    run.pipeline["shutdown"] = json!("10m");
    run
}

fn assert_nothing_left(done: ProcessOutput) {
    done.assert_code(0).assert_stderr_contains("nothing left");
}

/// Lets `send` fill the kernel's queues while the process is frozen, and gives it the signal before it continues.
fn send_before<T>(signal: &str, process: &Process, send: impl FnOnce() -> T) -> T {
    process.signal("STOP");
    let sent = send();
    process.signal(signal);
    process.signal("CONT");
    sent
}

#[test]
fn bytes_that_the_kernel_has_accepted_survive_a_stop_and_a_reload() {
    const CLIENTS: usize = 20;
    const MESSAGES: usize = 100;
    let syslog = &b"<14>shop: paid\n"[..];
    let forward = &b"\x93\xa4shop\x01\x81\xa3log\xa4paid"[..];

    for signal in ["TERM", "HUP"] {
        for (kind, message, is_udp) in
            [("syslog", syslog, false), ("syslog", syslog, true), ("forward", forward, false)]
        {
            let address = format!("127.0.0.1:{}", scrape::port());
            let mut run = patient(json!({ kind: { "listen": address } }));
            let process = run.start();
            run.pipeline["stages"] = json!([]);
            drop(run.command());

            let (_clients, count) = send_before(signal, &process, || {
                if is_udp {
                    let socket = UdpSocket::bind("127.0.0.1:0").unwrap();
                    for _ in 0..MESSAGES {
                        socket.send_to(message, &address).unwrap();
                    }
                    return (Vec::new(), MESSAGES);
                }
                let mut clients = Vec::from_iter((0..CLIENTS).map(|_| TcpStream::connect(&address).unwrap()));
                for client in &mut clients {
                    client.write_all(&message.repeat(MESSAGES)).unwrap();
                }
                (clients, CLIENTS * MESSAGES)
            });

            if signal == "HUP" {
                wait_until("the messages", || run.stored().len() == count);
                process.signal("TERM");
            }
            process.wait().assert_code(0);
            assert_eq!(run.stored().len(), count, "{signal}, {kind}, UDP: {is_udp}");
        }
    }
}

#[test]
fn a_request_in_the_accept_queue_is_answered() {
    let address = format!("127.0.0.1:{}", scrape::port());
    let run = patient(json!({ "http": { "listen": address } }));
    let process = run.start();
    let mut client = send_before("TERM", &process, || {
        let mut client = TcpStream::connect(&address).unwrap();
        client.write_all(b"POST / HTTP/1.1\r\nHost: a\r\nContent-Length: 5\r\n\r\npaid\n").unwrap();
        client
    });

    let mut answer = String::new();
    client.read_to_string(&mut answer).unwrap();
    assert!(answer.starts_with("HTTP/1.1 2"), "{answer}");
    assert_nothing_left(process.wait());
    assert_eq!(run.stored().len(), 1);
}

#[test]
fn half_a_message_is_reported() {
    for (kind, start, report) in [
        ("forward", &b"\x93\xa4shop"[..], "they are lost"),
        ("beats", b"2W\0\0\0\x01", "not read from client 127.0.0.1"),
    ] {
        let address = format!("127.0.0.1:{}", scrape::port());
        let run = patient(json!({ kind: { "listen": address } }));
        let process = run.start();
        let mut client = TcpStream::connect(&address).unwrap();
        client.write_all(start).unwrap();

        let done = process.stop().assert_stderr_contains(report);
        assert!(!done.stderr.contains("nothing left"), "{}", done.stderr);
    }
}

/// Starts a run whose `journalctl` prints nothing if its arguments match `pattern`.
fn start_with_silent_journalctl(run: &SourceRun, pattern: &str) -> Process {
    let path = std::env::var("PATH").unwrap();
    let script = format!(
        "#!/bin/sh\ncase \"$*\" in {pattern}) : >silent; exec sleep 600;; esac\nPATH='{path}' exec journalctl \"$@\"\n"
    );
    let program = write_file(run.dir.path(), "journalctl", script);
    std::fs::set_permissions(program, std::fs::Permissions::from_mode(0o755)).unwrap();

    let process = run.command().env("PATH", &format!("{}:{path}", run.dir.path().display())).start();
    wait_until("journalctl", || run.dir.path().join("silent").exists());
    process
}

#[test]
#[ignore = "needs journal"]
fn entries_that_the_follower_has_not_printed_are_delivered() {
    let run = patient(json!({ "journald": { "directory": "journal" } }));
    Journal::new(run.dir.path()).write((0..1000).map(|number| format!("MESSAGE=order {number}")));

    assert_nothing_left(start_with_silent_journalctl(&run, "*--follow*").stop());
    assert_eq!(run.stored().len(), 1000);
}

#[test]
fn a_source_that_could_not_look_has_an_unknown_rest() {
    let mut run = SourceRun::new(json!({ "journald": {} }));
    run.pipeline["shutdown"] = json!("4s");
    run.pipeline["final_stop"] = json!({ "quiet": "100ms" });

    let done = start_with_silent_journalctl(&run, "*").stop();
    done.assert_code(3).assert_stderr_contains("an unknown rest not read from source in");
}

/// Follows a container whose engine sends one of its three lines, and stops. Other requests for the log get `answer`.
fn stop_behind_a_slow_engine(run: &SourceRun, answer: fn(&str) -> Reply) -> ProcessOutput {
    let engine = MockEngine::with_one_log("json-file", move |path| {
        if path.contains("follow=1") { Reply::Hang(log_response(0..1, 0, false)) } else { answer(path) }
    });
    let process = run.command().env("DOCKER_HOST", &engine.host()).start();
    wait_until("the first line", || !run.stored().is_empty());
    process.stop()
}

#[test]
fn lines_that_an_engine_has_not_sent_are_delivered_or_reported() {
    let run = patient(json!({ "docker": { "targets": ["shop"] } }));
    assert_nothing_left(stop_behind_a_slow_engine(&run, |path| {
        Reply::Bytes(log_response(if path.contains("tail=1") { 2..3 } else { 0..3 }, 0, true))
    }));
    assert_eq!(run.stored().len(), 3);

    let mut run = SourceRun::new(json!({ "docker": { "targets": ["shop"] } }));
    run.pipeline["shutdown"] = json!("4s");
    stop_behind_a_slow_engine(&run, |_| Reply::Hang(Vec::new()))
        .assert_stderr_contains("an unknown rest not read from shop");
}

#[test]
fn a_pods_log_is_requested_once_more() {
    let cluster = MockCluster::start();
    let pod = cluster.objects().find("Pod", "github-66d7b857f5")["metadata"].clone();
    let (name, namespace) = (pod["name"].as_str().unwrap(), &pod["namespace"]);
    let write = |text: &str| cluster.objects().logs.insert(format!("{name}/server"), text.to_owned());
    let run =
        patient(json!({ "kubernetes": { "namespaces": [namespace], "targets": [format!("pod:{name}")] } }));

    write("2026-12-29T03:16:01.5Z INFO one\n");
    let process = run.command().env("KUBECONFIG", cluster.kubeconfig().to_str().unwrap()).start();
    wait_until("the first line", || run.stored().len() == 1);
    write("2026-12-29T03:16:01.5Z INFO one\n2026-12-29T03:16:02.5Z INFO two\n");

    assert_nothing_left(process.stop());
    assert_eq!(run.stored().len(), 2);
}
