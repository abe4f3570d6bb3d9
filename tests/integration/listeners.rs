//! Every listener, from the lists of kinds and commands: a port alone is loopback, and refused in a container.

use std::collections::BTreeSet;
use std::fs;

use serde_json::{Value, json};

use crate::harness::mock_engine::MockEngine;
use crate::harness::services::{FASTMCP, docker, unique};
use crate::harness::{Mcpp, TestDir, mcpp, scrape, spawn_in_pty, test_dir, wait_for, wait_until, write_file};

/// The kinds that open no port. Any other has to listen at its setting `listen`.
const CLOSED_SOURCES: &str = "container_files docker file journald kafka kubernetes stdin";
const CLOSED_SINKS: &str =
    "blackhole console elasticsearch file http kafka logstash loki otlp prometheus_remote_write s3 summary";

/// The flags with an address that mcpp connects to.
const CLIENT_FLAGS: [&str; 3] = ["--host", "--engine", "healthcheck --api"];

/// How `/proc/net` writes these addresses.
const LOOPBACK: u32 = u32::from_ne_bytes([127, 0, 0, 1]);
const EVERY_INTERFACE: u32 = 0;

/// A way to make mcpp listen.
struct Listener {
    /// Its command line, in which `ADDRESS` stands for the address.
    line: String,
    /// The file `p.yaml`, in which the string `ADDRESS` does.
    file: Value,
}

impl Listener {
    /// A pipeline with these keys.
    fn of_pipeline(keys: Value) -> Listener {
        let mut file = json!({
            "sources": { "in": { "file": { "paths": ["in.log"] } } },
            "sinks": { "out": { "blackhole": {} } },
        });
        file.as_object_mut().unwrap().extend(keys.as_object().unwrap().clone());
        Listener { line: "run p.yaml".to_owned(), file }
    }

    fn of_flag(flag: &str) -> Listener {
        let rest = match flag {
            "run --api" => "p.yaml",
            "dashboard --web" => "--no-probe",
            "metrics --serve" => "",
            "proxy --listen" => "--upstream http://127.0.0.1:1",
            _ => panic!("add the arguments of `{flag}` here, or the flag to CLIENT_FLAGS"),
        };
        Listener { line: format!("{flag} ADDRESS {rest}"), ..Listener::of_pipeline(json!({})) }
    }

    fn command(&self, address: &Value, dir: &TestDir, engine: &MockEngine) -> Mcpp {
        write_file(dir.path(), "in.log", "");
        write_file(dir.path(), "p.yaml", self.file.to_string().replace("\"ADDRESS\"", &address.to_string()));
        mcpp(self.line.replace("ADDRESS", address.to_string().trim_matches('"')).split_whitespace())
            .current_dir(dir.path())
            .env("DOCKER_HOST", &engine.host())
            .env("MCPP_DATA_DIR", "data")
    }
}

/// The flags of all commands that take an address to listen on, such as `proxy --listen`.
fn listening_flags() -> Vec<String> {
    // `help_texts_match_their_snapshots` keeps this file complete.
    let help = fs::read_to_string("fixtures/help/long.txt").unwrap();
    let with_address = regex::Regex::new(r"^ +(?:-\w, )?(--[\w-]+) \[?<ADDRESS>").unwrap();
    let (mut command, mut flags) = ("", Vec::new());
    for line in help.lines() {
        if let Some(words) = line.strip_prefix("$ mcpp ").and_then(|rest| rest.strip_suffix(" --help")) {
            command = words;
        } else if let Some(found) = with_address.captures(line) {
            flags.push(format!("{command} {}", &found[1]));
        }
    }
    flags.retain(|flag| !CLIENT_FLAGS.iter().any(|client| flag.ends_with(client)));
    assert!(flags.len() >= 4, "{flags:?}");
    flags
}

fn listeners() -> Vec<Listener> {
    let is_in = |list: &str, name: &str| list.split(' ').any(|one| one == name);
    let listen = json!({ "listen": "ADDRESS" });
    let mut all = Vec::from_iter(listening_flags().iter().map(|flag| Listener::of_flag(flag)));
    for kind in mcpp::pipeline::sources::KINDS.iter().filter(|kind| !is_in(CLOSED_SOURCES, kind.name)) {
        all.push(Listener::of_pipeline(json!({ "sources": { "in": { kind.name: listen } } })));
    }
    for kind in mcpp::pipeline::sinks::KINDS.iter().filter(|kind| !is_in(CLOSED_SINKS, kind.name)) {
        let stages = json!([{ "parse": "auto" }, { "extract": "tools" }, { "metrics": "tools" }]);
        all.push(Listener::of_pipeline(
            json!({ "sinks": { "out": { "stages": stages, kind.name: listen } } }),
        ));
    }
    all.extend(["api", "web"].map(|key| Listener::of_pipeline(json!({ key: listen }))));
    all.push(Listener { line: "monitor --alerts p.yaml".to_owned(), file: json!({ "web": listen }) });
    all
}

fn engine() -> MockEngine {
    MockEngine::with_containers(json!([]), |_| None)
}

/// The addresses of the sockets that wait for clients on `port`, in the text of `/proc/net/tcp` and its siblings.
fn bound_addresses(tables: &str, port: u16) -> BTreeSet<String> {
    let rows = tables.lines().map(|row| Vec::from_iter(row.split_whitespace()));
    let waiting = rows.filter(|row| row.len() > 2 && row[2].ends_with(":0000"));
    let addresses = waiting.filter_map(|row| Some(row[1].strip_suffix(&format!(":{port:04X}"))?.to_owned()));
    // `scrape::port` reserves its ports there.
    addresses.filter(|address| *address != format!("{:08X}", u32::from_ne_bytes([127, 0, 0, 9]))).collect()
}

fn only(address: u32) -> BTreeSet<String> {
    [format!("{address:08X}")].into()
}

#[test]
fn a_port_alone_is_loopback_for_every_listener() {
    let engine = engine();
    for listener in listeners() {
        for is_number in [true, false] {
            let (dir, port) = (test_dir(), scrape::port());
            let address = match (mcpp::base::self_container::is_contained(), is_number) {
                // The tests themselves run in a container, where loopback needs its name.
                (true, _) => json!(format!("localhost:{port}")),
                (false, true) => json!(port),
                (false, false) => json!(port.to_string()),
            };
            let mut process = listener.command(&address, &dir, &engine).start();
            let bound = wait_for("the socket", || {
                assert!(process.is_running(), "{}: {}", listener.line, process.stderr_so_far());
                let tables = ["tcp", "tcp6", "udp", "udp6"]
                    .map(|table| fs::read_to_string(format!("/proc/net/{table}")).unwrap_or_default());
                Some(bound_addresses(&tables.concat(), port)).filter(|all| !all.is_empty())
            });
            assert_eq!(bound, only(LOOPBACK), "{} with {}", listener.line, listener.file);
            process.kill();
        }
    }
}

#[test]
fn every_default_address_is_loopback() {
    let sources =
        mcpp::pipeline::sources::KINDS.iter().map(|kind| (kind.name, (kind.schema)(), CLOSED_SOURCES));
    let sinks = mcpp::pipeline::sinks::KINDS.iter().map(|kind| (kind.name, (kind.schema)(), CLOSED_SINKS));
    for (name, schema, closed) in sources.chain(sinks) {
        let listen = &schema.as_value()["properties"]["listen"];
        assert_eq!(listen.is_null(), closed.split(' ').any(|one| one == name), "{name}");
        assert!(listen["default"].as_str().is_none_or(|address| address.starts_with("127.0.0.1:")), "{name}");
    }
}

#[test]
fn every_listener_refuses_a_port_alone_in_a_pod() {
    let engine = engine();
    for listener in listeners() {
        let (dir, port) = (test_dir(), scrape::port());
        let command = listener.command(&json!(port), &dir, &engine);
        let output = command.env("KUBERNETES_SERVICE_HOST", "127.0.0.1").output();
        assert!(!output.status.success(), "{}", listener.line);
        output.assert_stderr_contains(&format!("write :{port} or"));
    }
}

#[test]
#[ignore = "needs docker, python"]
fn a_container_listens_only_on_a_named_address() {
    let start = |address: &str| {
        docker()
            .container(unique("listen"), FASTMCP)
            .network("none")
            .option(format!("--volume={}:/mcpp:ro", env!("CARGO_BIN_EXE_mcpp")))
            .command(["/mcpp", "proxy", "--listen", address, "--upstream", "http://127.0.0.1:1"])
            .start()
    };
    let refused = start("9000");
    assert_eq!(refused.wait(), 2);
    assert!(refused.logs::<&str>([]).1.contains("write :9000 or"));

    for (address, expected) in [(":9000", EVERY_INTERFACE), ("127.0.0.1:9000", LOOPBACK)] {
        let container = start(address);
        let bound = wait_for("the socket", || {
            Some(bound_addresses(&container.exec(["cat", "/proc/net/tcp"]), 9000))
                .filter(|all| !all.is_empty())
        });
        assert_eq!(bound, only(expected), "{address}");
    }
}

#[test]
fn the_pages_token_is_printed_only_on_a_terminal() {
    let (dir, line) = (test_dir(), "dashboard a.log --web 127.0.0.1:0 --data-dir data");
    write_file(dir.path(), "a.log", "INFO one\n");

    let piped = mcpp(line.split(' ')).current_dir(dir.path()).start();
    wait_until("the address", || piped.stderr_so_far().contains("/data/web-token\n"));
    let token = fs::read_to_string(dir.path().join("data/web-token")).unwrap().trim().to_owned();
    let output = piped.stop();
    assert!(!output.stderr.contains(&token) && !output.text().contains(&token));

    let mut terminal = spawn_in_pty(&format!("exec $MCPP {line}"), dir.path());
    wait_until("the link", || terminal.stdout_so_far().contains(&format!("/#token={token}")));
    terminal.write_stdin(b"\x03");
    terminal.wait();
}
