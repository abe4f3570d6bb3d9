//! Calls real FastMCP servers in containers with a real client, and checks that mcpp extracts exactly the calls that
//! their logs show.
//!
//! The servers use FastMCP's built-in logging modes. [`SETTINGS`] lists the information that each mode logs. Names and
//! outcomes that are not logged must not be reported.

use std::collections::BTreeMap;
use std::path::Path;
use std::time::{Duration, Instant};

use serde_json::Value;

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::scrape::{get, port as free_port};
use crate::harness::services::{self, Container};
use crate::harness::{Process, mcpp, test_dir, wait_until, write_file};

type Counts = BTreeMap<String, u64>;

/// The calls that the client makes, and those of them that fail.
const CALLS: &[(&str, u64)] =
    &[("build_report", 2), ("charge_card", 2), ("refund_order", 1), ("search_orders", 4)];
const ERRORS: &[(&str, u64)] = &[("charge_card", 2), ("refund_order", 1), ("search_orders", 1)];

/// Which events a log shows.
enum Coverage {
    /// All events, with their tool names.
    All,
    /// All events, but only some with a tool name.
    Total,
    /// Only the listed events.
    Only(&'static [(&'static str, u64)]),
    /// None at all.
    Nothing,
}

use Coverage::{All, Nothing, Only, Total};

/// A logging mode: FastMCP major version, `LOGGING` for `server.py`, further variables and expected coverage.
struct Setting {
    generation: u32,
    logging: &'static str,
    env: &'static [(&'static str, &'static str)],
    calls: Coverage,
    errors: Coverage,
    durations: Coverage,
}

const DEBUG: &[(&str, &str)] = &[("FASTMCP_LOG_LEVEL", "DEBUG")];
const PLAIN: &[(&str, &str)] = &[("FASTMCP_ENABLE_RICH_LOGGING", "false"), ("NO_COLOR", "1")];

/// FastMCP 2 logs neither a tool's own error type nor invalid arguments; 3 and 4 do not log unknown tools.
const OF_2: Coverage = Only(&[("charge_card", 1), ("refund_order", 1)]);
const OF_3: Coverage = Only(&[("charge_card", 2), ("search_orders", 1)]);

#[rustfmt::skip]
const SETTINGS: &[Setting] = &[
    Setting { generation: 2, logging: "default",              env: &[],   calls: Nothing, errors: OF_2,  durations: Nothing },
    Setting { generation: 2, logging: "default",              env: DEBUG, calls: All,     errors: OF_2,  durations: Nothing },
    Setting { generation: 2, logging: "structured",           env: &[],   calls: All,     errors: All,   durations: Total },
    Setting { generation: 2, logging: "detailed-timing",      env: &[],   calls: All,     errors: All,   durations: All },
    Setting { generation: 2, logging: "all",                  env: &[],   calls: All,     errors: All,   durations: All },
    Setting { generation: 3, logging: "default",              env: &[],   calls: Nothing, errors: OF_3,  durations: Nothing },
    Setting { generation: 3, logging: "default",              env: DEBUG, calls: All,     errors: OF_3,  durations: Nothing },
    Setting { generation: 3, logging: "structured",           env: PLAIN, calls: All,     errors: All,   durations: Total },
    Setting { generation: 3, logging: "timing",               env: &[],   calls: Total,   errors: All,   durations: Total },
    Setting { generation: 4, logging: "default",              env: &[],   calls: Nothing, errors: OF_3,  durations: Nothing },
    Setting { generation: 4, logging: "structured",           env: &[],   calls: All,     errors: All,   durations: Total },
    Setting { generation: 4, logging: "structured-nopayload", env: PLAIN, calls: Total,   errors: Total, durations: Total },
    Setting { generation: 4, logging: "detailed-timing",      env: &[],   calls: All,     errors: All,   durations: All },
    Setting { generation: 4, logging: "errors",               env: &[],   calls: Nothing, errors: All,   durations: Nothing },
];

impl Setting {
    fn name(&self) -> String {
        format!("FastMCP {} {} {:?}", self.generation, self.logging, self.env)
    }
}

fn counts(pairs: &[(&str, u64)]) -> Counts {
    pairs.iter().map(|(tool, n)| ((*tool).to_owned(), *n)).collect()
}

/// Counts matching events by tool. Events without a tool use the empty name.
fn count(events: &[Value], has: impl Fn(&Value) -> bool) -> Counts {
    let mut found = Counts::new();
    for event in events.iter().filter(|event| has(event)) {
        *found.entry(event["tool"].as_str().unwrap_or_default().to_owned()).or_default() += 1;
    }
    found
}

/// Compares the extracted counts with the part of the ground truth that the log covers.
fn compare(
    what: &str,
    found: &Counts,
    coverage: &Coverage,
    truth: &[(&str, u64)],
    failures: &mut Vec<String>,
) {
    let truth = counts(truth);
    let good = match coverage {
        All => *found == truth,
        Only(these) => *found == counts(these),
        Nothing => found.is_empty(),
        Total => {
            let within = found
                .iter()
                .all(|(tool, n)| tool.is_empty() || truth.get(tool).is_some_and(|most| n <= most));
            within && found.values().sum::<u64>() == truth.values().sum::<u64>()
        }
    };
    if !good {
        failures.push(format!("{what}: {found:?}"));
    }
}

/// Checks the events of one server and appends mismatches to `failures`.
fn check(setting: &Setting, events: &[Value], failures: &mut Vec<String>) {
    let mut say = Vec::new();
    let calls = count(events, |event| event["tool_call"] == true);
    compare("calls", &calls, &setting.calls, CALLS, &mut say);
    let errors = count(events, |event| event["tool_error"].is_string());
    compare("errors", &errors, &setting.errors, ERRORS, &mut say);
    let measured = |event: &Value| event["tool_duration_ms"].as_f64();
    let durations = count(events, |event| measured(event).is_some());
    compare("durations", &durations, &setting.durations, CALLS, &mut say);

    // The client waits 600 ms in one report and 300 ms in the other; nothing else takes that long on any machine.
    let mut long: Vec<f64> = match setting.durations {
        All => events.iter().filter(|event| event["tool"] == "build_report").filter_map(measured).collect(),
        Total => events.iter().filter_map(measured).collect(),
        _ => Vec::new(),
    };
    long.sort_by(|a, b| b.total_cmp(a));
    if let [first, second, ..] = long[..]
        && !(first >= 599.0 && second >= 299.0)
    {
        say.push(format!("the longest took {first} ms and {second} ms"));
    }
    for event in events.iter().filter(|event| event["tool_error"].is_string()) {
        // Any explicit level is kept, even INFO.
        if !event["level"].is_string() {
            say.push(format!("an error without a level: {event}"));
        }
    }
    failures.extend(say.into_iter().map(|what| format!("{}: {what}", setting.name())));
}

/// Starts the servers of one FastMCP version in containers on a private network, each on its own port.
fn start(settings: &[&Setting]) -> Vec<Container> {
    let docker = services::docker();
    let directory = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/services");
    let mut containers: Vec<Container> = Vec::new();
    for (index, setting) in settings.iter().enumerate() {
        let mut new = docker
            .deployment("orders", services::FASTMCP)
            .file(directory.join("server.py"), "/srv/server.py")
            .file(directory.join("client.py"), "/srv/client.py")
            .env("LOGGING", setting.logging)
            .env("PORT", &port(index))
            .env("PYTHONUNBUFFERED", "1")
            .env("FASTMCP_CHECK_FOR_UPDATES", "off")
            .command([format!("/opt/fastmcp{}/bin/python", setting.generation), "/srv/server.py".to_owned()]);
        for (key, value) in setting.env {
            new = new.env(key, value);
        }
        if let Some(first) = containers.first() {
            new = new.network(format!("container:{}", first.id()));
        }
        containers.push(new.start());
    }
    containers
}

fn port(index: usize) -> String {
    (8000 + index).to_string()
}

/// Runs the client in a container and checks that its results match the ground truth.
fn call(settings: &[&Setting], containers: &[Container]) {
    let mut command = vec![format!("/opt/fastmcp{}/bin/python", settings[0].generation)];
    command.push("/srv/client.py".to_owned());
    command.extend((0..settings.len()).map(port));
    let seen = containers[0].exec(&command);
    assert_eq!(seen.lines().count(), settings.len(), "{seen}");
    for line in seen.lines() {
        let seen: Value = serde_json::from_str(line).unwrap();
        assert_eq!(seen["calls"], serde_json::to_value(counts(CALLS)).unwrap());
        assert_eq!(seen["errors"], serde_json::to_value(counts(ERRORS)).unwrap());
    }
}

/// Returns the events that mcpp extracts from a container selected by name.
fn events(container: &Container) -> Vec<Value> {
    let docker = services::docker();
    let output =
        mcpp(["logs", "--format", "json", container.name()]).env("DOCKER_HOST", docker.host()).output();
    let events = output.assert_code(0).assert_no_stderr().json();
    assert!(events.iter().all(|e| e["deployment"] == container.name() && e["template"] == "orders"));
    events
}

/// Checks that `mcpp doctor` reports the same signals and explains how to enable the others.
fn check_doctor(setting: &Setting, container: &Container, failures: &mut Vec<String>) {
    let docker = services::docker();
    let output = mcpp(["doctor", "--format", "json", "--host", docker.host(), container.name()]).output();
    let reported: Value = serde_json::from_slice(&output.assert_code(0).stdout).unwrap();
    let one = &reported["deployments"][0];
    let signals = [("calls", &setting.calls), ("errors", &setting.errors), ("durations", &setting.durations)];
    for (signal, shown) in signals {
        let right = one[signal]["shown"] == !matches!(shown, Nothing);
        if !right || one["server"] != "fastmcp" {
            failures.push(format!("{}: mcpp doctor says of {signal}: {one}", setting.name()));
        }
    }
    let lacks = signals.iter().any(|(_, shown)| matches!(shown, Nothing)) || !matches!(setting.calls, All);
    let ids: Vec<&Value> = one["fixes"].as_array().unwrap().iter().map(|fix| &fix["id"]).collect();
    if lacks && (one["fixes"][0]["id"] != "relay_run" || !ids.contains(&&"fastmcp_detailed_timing".into())) {
        failures.push(format!("{}: mcpp doctor has no advice: {one}", setting.name()));
    }
}

/// Starts a pipeline that counts calls live, exports them as spans and serves metrics on `port`.
fn count_live(dir: &Path, port: u16, spans: &MockServer, containers: &[Container]) -> Process {
    let names: Vec<&str> = containers.iter().map(Container::name).collect();
    let pipeline = format!(
        "sources: {{ boxes: {{ docker: {{ targets: [{}] }} }} }}\nstages: [ {{ parse: auto }}, {{ extract: tools }} ]\n\
         sinks:\n  out: {{ stages: [ {{ metrics: tools }} ], prometheus: {{ listen: '127.0.0.1:{port}' }} }}\n  \
         spans: {{ otlp: {{ url: '{}', signal: traces, protocol: http/json }} }}\n",
        names.join(", "),
        spans.url()
    );
    let run =
        mcpp(["run", &write_file(dir, "pipeline.yaml", pipeline), "--data-dir"]).args([dir.join("data")]);
    run.env("DOCKER_HOST", services::docker().host()).start()
}

/// Compares a scrape with the ground truth. Covered signals must be exact, and others must not overcount.
fn differences(setting: &Setting, container: &Container, text: &str) -> Vec<String> {
    let mut wrong = Vec::new();
    let of_it = |name: &str| {
        let head = format!("{name}{{deployment=\"{}\"", container.name());
        text.lines().filter_map(move |line| line.strip_prefix(head.as_str())?.rsplit_once(' ')).map(
            |(labels, value)| {
                (
                    labels
                        .replace(",template=\"orders\"", "")
                        .split('"')
                        .nth(1)
                        .unwrap_or_default()
                        .to_owned(),
                    value.parse::<f64>().unwrap() as u64,
                )
            },
        )
    };
    let covered: Counts = of_it("mcpp_extract_coverage").collect();
    for (signal, name, shown, truth) in [
        ("calls", "mcp_tool_calls_total", &setting.calls, CALLS),
        ("errors", "mcp_tool_errors_total", &setting.errors, ERRORS),
        ("duration", "mcp_tool_duration_seconds_count", &setting.durations, CALLS),
    ] {
        let all = matches!(shown, All | Total);
        if covered.get(signal) != Some(&u64::from(all)) {
            wrong.push(format!("coverage of {signal}: {covered:?}"));
        }
        let found: Counts = of_it(name).filter(|(_, count)| all || *count > 0).collect();
        if all && found.values().sum::<u64>() != counts(truth).values().sum::<u64>() {
            wrong.push(format!("{signal}: {found:?}"));
        }
        let zeros = of_it(name).any(|(_, count)| count == 0);
        let counted = found.into_iter().filter(|(_, count)| *count > 0).collect();
        compare(signal, &counted, shown, truth, &mut wrong);
        if !all && zeros {
            wrong.push(format!("{signal} is 0 but unknown"));
        }
    }
    wrong
}

/// Counts the received spans by deployment.
fn spans(web: &MockServer) -> Counts {
    let mut found = Counts::new();
    for requests in web.requests() {
        let request: Value = serde_json::from_slice(&requests.body).unwrap();
        for one in request["resourceSpans"].as_array().unwrap() {
            let attributes = one["resource"]["attributes"].as_array().unwrap();
            let name = attributes.iter().find(|one| one["key"] == "service.name").unwrap();
            let count = one["scopeSpans"]
                .as_array()
                .unwrap()
                .iter()
                .map(|scope| scope["spans"].as_array().unwrap().len());
            *found.entry(name["value"]["stringValue"].as_str().unwrap().to_owned()).or_default() +=
                count.sum::<usize>() as u64;
        }
    }
    found
}

fn generation(generation: u32) {
    let settings: Vec<&Setting> = SETTINGS.iter().filter(|s| s.generation == generation).collect();
    assert!(settings.len() >= 4);
    let containers = start(&settings);
    let (dir, port) = (test_dir(), free_port());
    let web = MockServer::start(|_| HttpReply::status(200));
    let live = count_live(dir.path(), port, &web, &containers);
    call(&settings, &containers);
    let mut wrong = Vec::new();
    for (setting, container) in settings.iter().zip(&containers) {
        container.kill();
        wait_until("the end of a server", || container.inspect("{{.State.Running}}") == "false");
        let before = wrong.len();
        check(setting, &events(container), &mut wrong);
        check_doctor(setting, container, &mut wrong);
        if wrong.len() > before {
            let (stdout, stderr) = container.logs([""; 0]);
            println!("--- {}\n{stdout}\n{stderr}", setting.name());
        }
    }
    // The last calls are counted when their container has ended.
    let deadline = Instant::now() + Duration::from_secs(60);
    loop {
        let text = get(port, "/metrics").unwrap_or_default();
        let (pairs, spans) = (settings.iter().zip(&containers), spans(&web));
        let reported = |(setting, container): (&&Setting, &Container)| {
            let mut found = differences(setting, container, &text);
            // Each call that the log shows produces one span.
            let calls = if matches!(setting.calls, All | Total) { 9 } else { 0 };
            let sent = spans.get(container.name()).copied().unwrap_or(0);
            if sent != calls {
                found.push(format!("{sent} spans"));
            }
            (!found.is_empty()).then(|| format!("{} in metrics: {}", setting.name(), found.join("; ")))
        };
        let found: Vec<String> = pairs.filter_map(reported).collect();
        if found.is_empty() || Instant::now() > deadline {
            wrong.extend(found);
            break;
        }
        std::thread::sleep(Duration::from_millis(200));
    }
    live.stop().assert_code(0);
    assert!(wrong.is_empty(), "{}", wrong.join("\n"));
}

#[test]
#[ignore = "slow; needs docker"]
fn extracts_logged_calls_of_fastmcp_2() {
    generation(2);
}

#[test]
#[ignore = "slow; needs docker"]
fn extracts_logged_calls_of_fastmcp_3() {
    generation(3);
}

#[test]
#[ignore = "needs docker"]
fn extracts_logged_calls_of_fastmcp_4() {
    generation(4);
}
