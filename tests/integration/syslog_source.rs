//! The `syslog` source, with Docker's log driver, rsyslog and `logger`.

use std::io::Write as _;
use std::net::{TcpStream, UdpSocket};
use std::process::Command;

use serde_json::json;

use crate::harness::peers::{Peer, pem, succeed};
use crate::harness::services::{docker, unique};
use crate::harness::source_run::SourceRun;
use crate::harness::{export, mcpp, scrape, wait_for, wait_until, write_file};

fn prepare() -> (SourceRun, u16) {
    let port = scrape::port();
    (SourceRun::new(json!({ "syslog": { "listen": format!("127.0.0.1:{port}") } })), port)
}

#[test]
#[ignore = "needs docker"]
fn dockers_log_driver_delivers_records_with_their_container() {
    let script = r#"printf 'Traceback (most recent call last):\n  File "a.py", line 1\nKeyError: 1\ntool_call: search\n' >&2; exec sleep 600"#;
    for (scheme, format) in [("udp", ""), ("tcp", "rfc3164"), ("tcp+tls", "rfc5424micro")] {
        let (mut run, port) = prepare();
        if scheme == "tcp+tls" {
            run.pipeline["sources"]["in"]["syslog"]["tls"] =
                json!({ "certificate": pem("server"), "key": pem("server-key") });
        }
        let _process = run.start();
        let container = docker()
            .shell(unique("syslog"), script)
            .option("--log-driver=syslog")
            .option(format!("--log-opt=syslog-address={scheme}://127.0.0.1:{port}"))
            .option(format!("--log-opt=syslog-format={format}"))
            .option(format!("--log-opt=syslog-tls-ca-cert={}", pem("ca")))
            .option("--log-opt=tag={{.ImageName}}/{{.Name}}/{{.ID}}")
            .start();

        let expected = json!([container.name(), container.id()[..12], "stderr", "search", null]);
        assert_eq!(run.find("tool_call", "deployment container stream tool level"), expected);
        assert_eq!(run.find("Traceback", "level"), json!(["ERROR"]));
    }
}

#[test]
#[ignore = "needs rsyslog"]
fn logger_and_rsyslog_are_read_in_every_framing_and_format() {
    let (run, port) = prepare();
    let _process = run.start();
    let log = |flags: &str| {
        succeed(
            Command::new("logger")
                .args(flags.split(' '))
                .args(["-t", "shop", "--id=7", "-p", "local3.err", "no disk"])
                .current_dir(run.dir.path()),
        )
    };

    let mut config = r#"module(load="imuxsock" SysSock.Name="./log")"#.to_owned();
    for (flags, settings) in [
        ("--udp", r#""udp""#),
        ("--tcp", r#""tcp""#),
        ("--tcp --octet-count", r#""tcp" TCP_Framing="octet-counted""#),
    ] {
        for (format, template) in
            [("--rfc3164", ""), ("--rfc5424", r#"template="RSYSLOG_SyslogProtocol23Format""#)]
        {
            log(&format!("--server 127.0.0.1 --port {port} {flags} {format}"));
            config += &format!(
                "\nlocal3.* action(type=\"omfwd\" target=\"127.0.0.1\" port=\"{port}\" {template} protocol={settings})"
            );
        }
    }
    config += &format!("\nlocal4.* @@127.0.0.1:{port}");
    write_file(run.dir.path(), "rsyslog.conf", config);
    let script =
        r#"echo starting; exec "$0"/sbin/rsyslogd -n -C -i NONE -f rsyslog.conf -M "$0"/lib/*/rsyslog"#;
    let package = concat!(env!("CARGO_MANIFEST_DIR"), "/target/test-services/rsyslog/usr");
    let _rsyslog = Peer::start(Command::new("sh").args(["-c", script, package]).current_dir(run.dir.path()));
    wait_until("rsyslog's socket", || run.dir.path().join("log").exists());
    log("--socket log");

    wait_until("all messages", || run.stored().len() == 12);
    for event in run.stored() {
        let found =
            ["message", "deployment", "level", "process.pid", "syslog.facility"].map(|key| &event[key]);
        assert_eq!(json!(found), json!(["no disk", "shop", "ERROR", 7, 19]), "{event}");
    }

    // What Docker's driver gives rsyslog for a service of Compose.
    let line = "\x1b[33mWARN\x1b[0m tray is low\tagain";
    let tag = "shop-mcp-server-one-1/0123456789ab";
    let flags = ["--socket", "log", "--id=812", "-p", "local4.info", "-t", tag, line];
    succeed(Command::new("logger").args(flags).current_dir(run.dir.path()));
    let expected = json!(["shop-mcp-server-one-1", "WARN", "tray is low\tagain"]);
    assert_eq!(run.find("tray", "deployment level message"), expected);
}

#[test]
fn every_datagram_is_stored_or_counted_as_lost() {
    const SENT: usize = 1000;
    let (run, port) = prepare();
    let process = run.start();
    process.signal("STOP");
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    let message = format!("<14>shop: INFO x{}", "\0".repeat(60_000));
    for _ in 0..SENT {
        client.send_to(message.as_bytes(), ("127.0.0.1", port)).unwrap();
    }
    process.signal("CONT");

    wait_until("a balanced account", || {
        let loss = format!("datagrams that the kernel dropped: {}\"", SENT - run.stored().len());
        scrape::get(run.api, "/readyz").is_some_and(|body| body.contains(&loss))
    });
}

#[test]
fn the_records_of_two_hosts_stay_apart_and_a_stop_keeps_the_last_message() {
    let (run, port) = prepare();
    let process = run.start();
    let lines = [
        ("a", "ERROR a"),
        ("b", "ERROR b"),
        ("a", "\tat of.A(A.java:1)"),
        ("b", "\tat of.B(B.java:1)"),
        ("c", "unended"),
    ];
    let text =
        lines.map(|(host, line)| format!("<14>1 2026-01-27T16:47:00Z {host} shop - - - {line}")).join("\n");
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.write_all(text.as_bytes()).unwrap();
    run.find("of.B", "id");
    process.stop().assert_code(0);

    let events = run.stored();
    assert_eq!(
        Vec::from_iter(events.iter().map(export::message)),
        ["a\n\tat of.A(A.java:1)", "b\n\tat of.B(B.java:1)", "unended"]
    );
}

#[test]
fn filebeats_inputs_share_a_port_and_give_its_fields() {
    let (run, port) = prepare();
    let input =
        |protocol| format!("{{ type: syslog, format: auto, protocol.{protocol}.host: 'localhost:{port}' }}");
    write_file(
        run.dir.path(),
        "filebeat.yml",
        format!("filebeat.inputs: [{}, {}]\noutput.console: {{}}", input("udp"), input("tcp")),
    );
    let mut process = mcpp(["run", "filebeat.yml", "--data-dir=data"]).current_dir(run.dir.path()).start();
    let client = UdpSocket::bind("127.0.0.1:0").unwrap();
    wait_until("an event", || {
        client.send_to(b"<11>Jan 27 16:47:00 node shop[7]: no disk", ("127.0.0.1", port)).unwrap();
        process.stdout_so_far().contains("disk") || !process.is_running()
    });

    let event = &process.stop().assert_code(0).json()[0];
    let found = ["message", "hostname", "process", "event"].map(|key| &event[key]);
    assert_eq!(json!(found), json!(["no disk", "node", { "pid": 7, "program": "shop" }, { "severity": 3 }]));
}

#[test]
fn a_stop_reads_the_backlog_or_reports_its_loss() {
    const SENT: usize = 50_000;
    let (mut run, port) = prepare();
    run.pipeline["shutdown"] = json!("4s");
    let process = run.start();
    let mut client = TcpStream::connect(("127.0.0.1", port)).unwrap();
    client.write_all("<14>1 - - - - - [a action=\"login\"]\n".repeat(SENT).as_bytes()).unwrap();
    assert_eq!(run.find("login", "action level"), json!(["login", "INFO"]));

    let said = process.stop().stderr;
    assert!(
        run.stored().len() == SENT
            || said.contains("they are lost")
            || !said.contains("nothing left to deliver"),
        "{said}"
    );
}

#[test]
fn a_stop_reads_the_clients_that_wait_for_their_turn() {
    let (run, port) = prepare();
    let process = run.command().max_open_files(256).start();
    let send = || {
        let mut client = wait_for("the port", || TcpStream::connect(("127.0.0.1", port)).ok());
        client.write_all(b"<14>shop: INFO x\n").unwrap();
        client
    };

    let mut clients = Vec::new();
    wait_until("the limit", || {
        // The kernel's queue of waiting clients is short.
        if clients.len() < run.stored().len() + 50 {
            clients.push(send());
        }
        process.stderr_so_far().contains("further ones wait")
    });
    clients.extend((0..20).map(|_| send()));

    process.stop().assert_code(0);
    assert_eq!(run.stored().len(), clients.len());
}
