//! Every view gives the same account of a failure: its own words, the line that the server logs with it, and one count.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::peers::{self, succeed};
use crate::harness::scrape::{self, port};
use crate::harness::services::{self, Container, ContainerBuilder, docker, unique};
use crate::harness::tmux::Tmux;
use crate::harness::web::Dashboard;
use crate::harness::{mcpp, test_dir, wait_for, wait_until, write_file};

pub const PROGRAMS: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/integration/causes");

/// A broken tool, what its clients are told, and what its server logs besides.
type Fault = (&'static str, &'static str, Option<&'static str>);

const OF_PYTHON: [Fault; 6] = [
    ("raises", "the certificate of the bank has expired", None),
    ("warns", "warns failed, try again", Some("the archive replica is unreachable")),
    ("hides", "something went wrong", Some("PermissionError: the ledger is locked")),
    ("heading", "no browser is installed", None),
    ("page", "the gateway is in maintenance", None),
    ("retries", "not sent", Some("the mail relay is refusing connections")),
];
const OF_TYPESCRIPT: [Fault; 6] = [
    ("throws", "the token of the tracker is revoked", None),
    ("prints", "Something went wrong", Some("cannot open the index of the wiki")),
    ("fields", "No result", Some("no price: the price feed has stalled")),
    ("body", "the quota of the team is used up", None),
    ("stack", "Internal error", Some("RangeError: the calendar has too many events")),
    ("status", "the geocoder is overloaded", None),
];

/// Starts a server behind a proxy, and returns it with its URL once it answers.
pub fn start(builder: ContainerBuilder, bundle: &Path, command: &str) -> (Container, String) {
    let port = port();
    let proxy = "/mcpp/mcpp proxy --errors --listen 0.0.0.0:18000 --upstream http://127.0.0.1:8000 --";
    let container = builder
        .network("bridge")
        .option(format!("--publish=127.0.0.1:{port}:18000"))
        .option(format!("--volume={}:/mcpp:ro", bundle.display()))
        .option(format!("--volume={PROGRAMS}:/srv:ro"))
        .option("--stop-timeout=0")
        .command(proxy.split(' ').chain(command.split(' ')))
        .start();
    let url = format!("http://127.0.0.1:{port}/mcp");
    wait_until("the server", || mcpp(["tools", &url]).output().status.success());
    (container, url)
}

/// Mounts this machine's Node.js with its libraries, and the peers' packages.
pub fn with_node(mut builder: ContainerBuilder) -> (ContainerBuilder, String) {
    let node = std::fs::canonicalize(format!("{}/node", peers::INSTALLED)).unwrap();
    let libraries = succeed(Command::new("ldd").arg(&node));
    let mut loader = String::new();
    for path in libraries.split_whitespace().filter(|word| word.starts_with('/')) {
        let name = path.rsplit('/').next().unwrap();
        builder = builder.option(format!("--volume={path}:/node/{name}:ro"));
        if name.starts_with("ld-") {
            loader = format!("/node/{name} --library-path /node /node/node");
        }
    }
    let builder = builder
        .option(format!("--volume={}:/node/node:ro", node.display()))
        .option(format!("--volume={}/node_modules:/node_modules:ro", peers::INSTALLED));
    (builder, loader)
}

/// What a view lacks or has wrongly.
fn faults_of_view(text: &str, faults: &[Fault], counted: &dyn Fn(&str) -> String) -> Vec<String> {
    let text = Vec::from_iter(text.split_whitespace()).join(" ");
    let mut wrong = Vec::new();
    for (tool, said, logged) in faults {
        let expected = [Some(counted(tool)), Some((*said).to_owned()), logged.map(str::to_owned)];
        wrong.extend(expected.into_iter().flatten().filter(|part| !text.contains(part)));
    }
    wrong.extend(text.contains("these calls: NOISE").then(|| "noise is named".to_owned()));
    wrong
}

fn assert_report(report: &Value, server: &str, faults: &[Fault]) {
    let of_tool = |list: &str, tool: &str| {
        let rows = report[list].as_array().unwrap().iter();
        Vec::from_iter(rows.filter(|row| row["server"] == server && row["tool"] == tool).cloned())
    };
    for (tool, said, logged) in faults {
        let [row] = &of_tool("tools", tool)[..] else { panic!("{report}") };
        assert_eq!(json!([row["calls"], row["errors"], row["last_error"]]), json!([6, 6, said]));
        match logged {
            Some(line) => {
                assert!(row["logged"]["text"].as_str().unwrap_or_default().ends_with(line), "{row}")
            }
            None => assert_eq!(row["logged"], Value::Null, "{row}"),
        }
        let groups = of_tool("error_groups", tool);
        assert_eq!(groups.iter().map(|group| group["count"].as_u64().unwrap()).sum::<u64>(), 6, "{groups:?}");
    }
}

#[test]
#[ignore = "needs docker, peers, tmux, curl"]
fn every_view_has_the_planted_causes_of_real_servers_under_concurrent_clients() {
    let (dir, engine) = (test_dir(), docker());
    let bundle = dir.path().join("bundle");
    mcpp(["bundle"]).args([&bundle]).output().assert_code(0);
    let python = engine.container(unique("shop"), services::FASTMCP).env("FASTMCP_CHECK_FOR_UPDATES", "off");
    let (typescript, node) = with_node(engine.container(unique("till"), services::FASTMCP));
    let servers = [
        (start(python, &bundle, "/opt/fastmcp4/bin/python /srv/server.py"), OF_PYTHON),
        (start(typescript, &bundle, &format!("{node} /srv/server.cjs")), OF_TYPESCRIPT),
    ];

    for ((container, url), faults) in &servers {
        let name = container.name();
        let data = dir.path().join(name).display().to_string();
        let command = |args: &[&str]| {
            mcpp(args)
                .args([name])
                .env("DOCKER_HOST", engine.host())
                .env("MCPP_DATA_DIR", &data)
                .env("COLUMNS", "400")
        };
        let mut clients = peers::program("node");
        succeed(clients.arg(format!("{PROGRAMS}/clients.cjs")).arg(url).args(faults.map(|(tool, ..)| tool)));

        let assert_view = |view: &str, counted: &dyn Fn(&str) -> String, text: &mut dyn FnMut() -> String| {
            let mut last = Vec::new();
            wait_until(view, || {
                let wrong = faults_of_view(&text(), faults, counted);
                if wrong != last {
                    eprintln!("{view} of {name}: {wrong:?}");
                }
                last = wrong;
                last.is_empty()
            });
        };
        let finding = |tool: &str| format!("{tool} fails, 6 of 6");
        for args in [&["status"][..], &["status", "--format=json"], &["doctor"], &["doctor", "--format=json"]]
        {
            assert_view(&args.join(" "), &finding, &mut || command(args).output().text().to_owned());
        }
        let row = |tool: &str| format!("{name}/{tool} 6 6 100%");
        assert_view("analyze", &row, &mut || command(&["analyze", "--top=20"]).output().text().to_owned());
        assert_report(&command(&["analyze", "--format=json"]).output().json_document(), name, faults);

        let page = Dashboard::start(command(&["dashboard", &format!("--web=127.0.0.1:{}", scrape::port())]));
        assert_view("the page", &finding, &mut || page.get_text(&format!("servers/{name}")));
        let report = wait_for("the page's report", || {
            Some(page.get("report?since=1h")["data"]["report"].take()).filter(Value::is_object)
        });
        assert_report(&report, name, faults);

        let script = format!("$MCPP dashboard --host {} --data-dir {data} {name}", engine.host());
        let terminal = Tmux::start(Path::new(&data).parent().unwrap(), &script);
        terminal.resize(400, 60);
        terminal.expect("WARN");
        terminal.press("Enter", "fails, 6 of 6");
        assert_view("the terminal", &finding, &mut || terminal.screen());
        drop(terminal);

        let rules = write_file(dir.path(), "alerts.yaml", "evaluation_interval: 1s\n");
        let monitor = command(&["monitor", "--alerts", &rules]).start();
        // An alert fires with the fifth failure if an evaluation comes before the sixth.
        let alerts = || monitor.stdout_so_far() + &monitor.stderr_so_far();
        assert_view("the alerts", &finding, &mut || alerts().replace("fails, 5 of 5", "fails, 6 of 6"));
    }
}

/// A log in which a relay reports three good calls, and the server itself reports `own` lines later.
fn server_with_relay(own: &str) -> Container {
    let script = format!(
        r#"for n in 1 2 3; do
            echo '{{"level":"info","logger":"mcpp.proxy","message":"tool call finished","mcpp.call":"5f2c9a1e-'$n'","mcp.method.name":"tools/call","gen_ai.tool.name":"ship","duration_ms":4}}'
        done
        for n in 1 2 3 4 5 6; do {own}; done; echo done; exec sleep 600"#
    );
    let container = docker().shell(unique("shop"), &script).option("--stop-timeout=0").start();
    wait_until("the log", || container.text([""; 0]).contains("done"));
    container
}

fn wait_for_status(container: &Container, parts: &[&str]) {
    wait_until(parts[0], || {
        let output = mcpp(["status", "--format=json", "--host", docker().host(), container.name()]).output();
        parts.iter().all(|part| output.text().contains(part))
    });
}

#[test]
#[ignore = "needs docker"]
fn the_failures_of_clients_that_go_past_the_proxy_count() {
    let server = server_with_relay(r#"echo "ERROR Error calling tool 'pay': the bank does not answer""#);
    wait_for_status(&server, &["pay fails, 6 times", "past the proxy", "the bank does not answer"]);

    let report =
        mcpp(["analyze", "--format=json", "--host", docker().host(), server.name()]).output().json_document();
    let pay = &report["tools"][0];
    assert_eq!(json!([pay["tool"], pay["errors"], pay["past_proxy"]]), json!(["pay", 6, 6]));
}

#[test]
#[ignore = "needs docker"]
fn a_server_that_refuses_its_own_name_is_not_healthy() {
    let server = server_with_relay(
        r#"echo 'WARNING:mcp.server.transport_security:Invalid Host header: shop:8000'
        echo 'INFO:     172.20.0.3:50302 - "POST /mcp HTTP/1.1" 421 Misdirected Request'"#,
    );
    wait_for_status(
        &server,
        &["refuses clients, 6 requests", "Invalid Host header: shop:8000", "\"warning\""],
    );
}

#[test]
fn a_start_that_hangs_or_ends_with_a_hint_is_explained() {
    let dir = test_dir();
    let begin = "2026-05-04 09:00:00.003 [info] Starting server tides\n2026-05-04 09:00:00.010 [info] Connection state: Running\n";
    let waiting = |time: &str| {
        format!("2026-05-04 {time}.050 [info] Waiting for server to respond to `initialize` request...\n")
    };
    let exit = "2026-05-04 09:00:00.381 [warning] [server stderr] docker: Cannot connect to the daemon.\n\
                2026-05-04 09:00:00.381 [warning] [server stderr] See 'docker run --help'.\n\
                2026-05-04 09:00:00.384 [info] Connection state: Error Process exited with code 125\n";
    let connected = "2026-05-04 09:01:05.000 [info] Discovered 3 tools\n";
    for (rest, cause) in [
        (waiting("09:00:05"), Value::Null),
        (waiting("09:01:00"), json!("the server did not answer `initialize`")),
        (waiting("09:01:00") + connected, Value::Null),
        (
            exit.to_owned(),
            json!("the server exited before the handshake: docker: Cannot connect to the daemon."),
        ),
    ] {
        let path = write_file(dir.path(), "tides.log", [begin, &rest].concat());
        let report = mcpp(["analyze", "--format=json", &path]).output().json_document();
        assert_eq!(report["start_problems"][0]["cause"], cause, "{rest}");
    }
}

#[test]
#[ignore = "needs docker"]
fn status_shows_a_tool_that_returns_only_error_texts() {
    let line = r#"echo '{"level":"info","logger":"mcpp.proxy","message":"tool call finished","mcpp.call":"5f2c9a1e-'$n$m'","mcp.method.name":"tools/call","gen_ai.tool.name":"fetch","duration_ms":4,"mcpp.result.error_mark":true}'"#;
    let server = server_with_relay(&format!("for m in 1 2; do {line}; done"));
    wait_for_status(&server, &["fetch fails, 12 of 12 since"]);
}

#[test]
fn a_filter_that_compares_the_level_is_a_condition() {
    let output = mcpp(["logs", "-", "--format=json", "--filter", "level >= WARN"])
        .stdin("INFO one\nERROR two\n")
        .output();
    assert_eq!(output.messages(), ["two"]);
}
