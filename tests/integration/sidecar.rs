//! `mcpp proxy --as NAME` in its own container. The proxies here only have its command line and print its lines, so that
//! a test decides their order; `packaging.rs` runs the real one. Spans take a log's place in the same way.

use std::collections::BTreeSet;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::scrape::{get, port};
use crate::harness::services::{BUSYBOX, Container, ContainerBuilder, Engine, docker, podman, unique};
use crate::harness::tmux::Tmux;
use crate::harness::{Mcpp, containers, export, mcpp, test_dir, wait_until, write_file};

/// A server's name, and the containers that belong to it.
struct Shop {
    engine: Engine,
    name: String,
}

impl Shop {
    fn new(engine: Engine) -> Shop {
        Shop { engine, name: unique("shop") }
    }

    fn server(&self) -> ContainerBuilder {
        self.engine.shell(&self.name, "exec sleep 600").label("template", &self.template())
    }

    fn template(&self) -> String {
        format!("{}-template", self.name)
    }

    fn proxy_with(&self, flags: &[&str]) -> ContainerBuilder {
        let command = ["sh", "-c", "exec sleep 600", "mcpp", "proxy"];
        self.engine.container(format!("{}-proxy", self.name), BUSYBOX).command([&command, flags].concat())
    }

    fn proxy(&self) -> ContainerBuilder {
        self.proxy_with(&["--as", &self.name])
    }

    fn mcpp(&self, args: &[&str]) -> Mcpp {
        mcpp(args).env("DOCKER_HOST", self.engine.host())
    }

    fn logs(&self, args: &[&str]) -> Vec<Value> {
        self.mcpp(&["logs", "--format=json"]).args(args).output().assert_code(0).json()
    }
}

fn print(container: &Container, line: &str) {
    container.exec(["sh", "-c", "echo \"$0\" >/proc/1/fd/2", line]);
}

/// Prints the line with which a server names a call, without its outcome or duration.
fn log_call(server: &Container, tool: &str) {
    print(server, &format!("INFO tool_call: {tool}"));
}

fn call_line(message: &str, tool: &str) -> Value {
    json!({ "level": "info", "logger": "mcpp.proxy", "message": message, "mcpp.call": format!("0a-{tool}"),
        "mcp.method.name": "tools/call", "gen_ai.tool.name": tool })
}

/// Prints a call in the proxy's log and in those of the servers.
fn proxy_call(proxy: &Container, servers: &[&Container], tool: &str) {
    servers.iter().for_each(|server| log_call(server, tool));
    let mut line = call_line("tool call finished", tool);
    line["duration_ms"] = 12.5.into();
    print(proxy, &line.to_string());
}

/// The counted calls, sorted, as `TOOL DEPLOYMENT CONTAINER`.
fn calls(events: &[Value]) -> Vec<String> {
    let calls = events.iter().filter(|event| event["tool_call"] == true);
    let describe =
        |event: &Value| ["tool", "deployment", "container"].map(|key| event[key].as_str().unwrap()).join(" ");
    let mut calls: Vec<String> = calls.map(describe).collect();
    calls.sort();
    calls
}

fn expected(calls: &[(&str, &Container)]) -> Vec<String> {
    calls.iter().map(|(tool, one)| format!("{tool} {} {}", one.name(), one.id())).collect()
}

/// The sum of a metric's series that contain `part`.
pub fn sum(metrics: &str, name: &str, part: &str) -> f64 {
    let own = metrics.lines().filter(|line| line.starts_with(&format!("{name}{{")) && line.contains(part));
    own.map(|line| line.rsplit(' ').next().unwrap().parse::<f64>().unwrap()).sum()
}

#[test]
#[ignore = "needs docker"]
fn one_shot_commands_count_each_call_once_for_the_server() {
    let shop = Shop::new(docker());
    let (name, server) = (shop.name.as_str(), shop.server().start());
    log_call(&server, "a_before");
    let proxy = shop.proxy_with(&[]).env("MCPP_AS", name).start();
    proxy_call(&proxy, &[&server], "b_during");

    let both = expected(&[("a_before", &server), ("b_during", &server)]);
    let label = format!("--label=template={}", shop.template());
    for args in [&[name, "--read=file"][..], &[name, "--read=api"], &["--all", &label], &[name, proxy.name()]]
    {
        let events = shop.logs(args);
        assert_eq!(calls(&events), both, "{args:?}");
        assert!(events.iter().all(|event| event["template"] == shop.template()));
    }
    // The ids in the proxy's log do not depend on its server.
    let ids = || -> BTreeSet<String> {
        let dir = test_dir();
        let pipeline = containers::pipeline(dir.path(), &format!("targets: [{name}]"));
        containers::run(&shop.engine, dir.path(), &pipeline).args(["--once"]).output().assert_code(0);
        containers::stored(dir.path()).iter().map(|event| export::id(event).to_owned()).collect()
    };
    let linked = ids();
    shop.engine.cli(["rename", server.id(), &unique("other")]);
    let remote = ids();
    assert!(linked.len() == 3 && remote.len() == 1 && remote.is_subset(&linked));
    shop.engine.cli(["rename", server.id(), name]);

    let metrics = shop.mcpp(&["metrics", name]).output().assert_code(0);
    assert_eq!(sum(metrics.text(), "mcp_tool_calls_total", &format!("\"{name}\"")), 2.0);
    assert_eq!(sum(metrics.text(), "mcpp_extract_coverage", name), 3.0, "{}", metrics.text());
    let doctor = shop.mcpp(&["doctor", name, "--format=json"]).output().json_document();
    assert_eq!(doctor["deployments"][0]["calls"]["count"], 2);
    assert_eq!(doctor["deployments"][0]["durations"]["count"], 1);

    proxy.kill();
    proxy.wait();
    log_call(&server, "c_after");
    let all = expected(&[("a_before", &server), ("b_during", &server), ("c_after", &server)]);
    let events = shop.logs(&[name, "--events"]);
    assert_eq!(calls(&events), all);
    let exit = events.iter().find(|event| event["event.kind"] == "container_exit").unwrap();
    assert_eq!((&exit["deployment"], &exit["container"]), (&json!(proxy.name()), &json!(proxy.id())));
    proxy.remove();
    assert_eq!(calls(&shop.logs(&[name])), all);
}

#[test]
#[ignore = "needs docker, podman"]
fn name_is_a_compose_service_or_a_remote_server() {
    for engine in [docker(), podman()] {
        let shop = Shop::new(engine);
        let in_project = |builder: ContainerBuilder| builder.label("com.docker.compose.project", &shop.name);
        let proxy = in_project(shop.proxy()).start();
        proxy_call(&proxy, &[], "ship");
        for target in [&shop.name, proxy.name()] {
            assert_eq!(calls(&shop.logs(&[target])), [format!("ship {} {}", shop.name, proxy.id())]);
        }
        let metrics = shop.mcpp(&["metrics", proxy.name()]).output();
        assert_eq!(sum(metrics.text(), "mcp_tool_calls_total", &format!("\"{}\"", shop.name)), 1.0);
        let table = shop.mcpp(&["metrics", proxy.name(), "--format=json"]).output().json_document();
        assert_eq!(table["deployments"][0]["tool_calls"], 1);

        let server = in_project(shop.engine.shell(unique("replica"), "exec sleep 600"));
        let server = server.label("com.docker.compose.service", &shop.name).start();
        log_call(&server, "ship");
        for target in [&shop.name, server.name()] {
            assert_eq!(calls(&shop.logs(&[target])), expected(&[("ship", &server)]));
        }
    }
}

#[test]
#[ignore = "needs docker"]
fn pipeline_follows_the_recreation_of_proxy_and_server() {
    for read in ["file", "api"] {
        let (shop, dir, port) = (Shop::new(docker()), test_dir(), port());
        let pipeline = json!({
            "name": "boxes",
            "sources": { "boxes": { "docker": { "targets": [shop.template()], "read": read, "events": true } } },
            "stages": [{ "parse": "auto" }, { "extract": "tools" }],
            "sinks": {
                "out": { "file": { "path": dir.path().join("out.ndjson") } },
                "scrape": { "stages": [{ "metrics": "tools" }], "prometheus": { "listen": format!("127.0.0.1:{port}") } },
            },
        });
        let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        let mut wanted = Vec::new();
        let mut expect = |tool: &str, server: &Container| {
            wanted.extend(expected(&[(tool, server)]));
            wait_until(tool, || calls(&containers::stored(dir.path())).len() >= wanted.len());
            assert_eq!(calls(&containers::stored(dir.path())), wanted, "{read}");
        };
        // Lifecycle events follow the change of links that they cause.
        let await_event = |kind: &str, id: &str| {
            let is_it = |event: &Value| event["event.kind"] == kind && event["container"] == id;
            wait_until(kind, || containers::stored(dir.path()).iter().any(is_it));
        };
        let scrape =
            |name: &str| sum(&get(port, "/metrics").unwrap_or_default(), name, &format!("\"{}\"", shop.name));

        let proxy = shop.proxy().start();
        let process = containers::run(&shop.engine, dir.path(), &pipeline).start();
        wait_until("the start", || get(port, "/metrics").is_some());
        let server = shop.server().start();
        proxy_call(&proxy, &[&server], "a_proxy_first");
        expect("a_proxy_first", &server);

        server.remove();
        let server = shop.server().start();
        await_event("container_start", server.id());
        proxy_call(&proxy, &[&server], "b_new_server");
        expect("b_new_server", &server);

        print(&proxy, &call_line("tool call running", "c_slow").to_string());
        wait_until("a running call", || scrape("mcp_tool_calls_in_flight") == 1.0);
        log_call(&server, "c_slow");
        containers::wait_for_text(dir.path(), "tool_call: c_slow");
        assert_eq!((scrape("mcpp_extract_coverage"), scrape("mcp_tool_calls_in_flight")), (3.0, 1.0));
        proxy_call(&proxy, &[], "c_slow");
        expect("c_slow", &server);

        let id = proxy.id().to_owned();
        proxy.remove();
        await_event("container_remove", &id);
        log_call(&server, "d_no_proxy");
        expect("d_no_proxy", &server);

        let proxy = shop.proxy().start();
        proxy_call(&proxy, &[], "e_new_proxy");
        expect("e_new_proxy", &server);
        log_call(&server, "e_new_proxy");
        process.stop().assert_code(0);

        proxy_call(&proxy, &[&server], "f_while_down");
        let process = containers::run(&shop.engine, dir.path(), &pipeline).start();
        containers::wait_for_text(dir.path(), "tool_call: f_while_down");
        expect("f_while_down", &server);
        wait_until("the totals", || scrape("mcp_tool_calls_total") == 6.0);
        // The pipeline covers the server, and the proxy's log is read in addition.
        let metrics = shop.mcpp(&["metrics", &shop.name, proxy.name(), "--data-dir"]);
        let metrics = metrics.args([dir.path().join("data")]).output();
        assert_eq!(sum(metrics.text(), "mcp_tool_calls_total", &shop.name), 6.0, "{}", metrics.text());
        process.stop().assert_code(0);
        export::assert_unique_ids(&containers::stored(dir.path()));
    }
}

#[test]
#[ignore = "needs docker, tmux"]
fn status_dashboard_and_monitor_show_the_failures_for_the_server() {
    let (shop, dir) = (Shop::new(docker()), test_dir());
    let (server, template) = (shop.server().start(), shop.template());
    let proxy = shop.proxy().label("template", &template).start();
    for number in 0..12 {
        let mut line = call_line("tool call failed", "ship");
        (line["mcpp.call"], line["error.type"]) = (format!("0a-{number}").into(), "tool".into());
        print(&proxy, &line.to_string());
    }
    log_call(&server, "ship");
    print(&server, "ERROR Error calling tool 'ship': the warehouse is closed");

    let status = shop.mcpp(&["status", &template, "--format=json"]).output().json_document().to_string();
    assert_eq!(status.matches("ship fails, 12 of 12").count(), 1, "{status}");
    assert!(!shop.mcpp(&["status", &template]).output().text().contains("not visible"));

    let command = format!("$MCPP dashboard --data-dir data --host {} {template}", shop.engine.host());
    Tmux::start(dir.path(), &command).expect(r"WARN +shop-[0-9a-f]+ .*ship fails, 12 of 12.*: the w");

    let rule = "{ name: calls, condition: 'mcp_tool_calls_total > 0', annotations: { summary: 'saw {{ $labels.deployment }}!' } }";
    write_file(dir.path(), "alerts.yaml", format!("evaluation_interval: 1s\nalerts: [ {rule} ]"));
    let monitor =
        shop.mcpp(&["monitor", &shop.name, "--alerts=alerts.yaml", "--data-dir=data", "--format=json"]);
    let monitor = monitor.current_dir(dir.path()).start();
    wait_until("the alert", || {
        proxy_call(&proxy, &[], &unique("tool").replace('-', "_"));
        monitor.stdout_so_far().contains(&format!("saw {}!", shop.name))
    });
}

#[test]
#[ignore = "needs docker, curl"]
fn call_spans_count_for_their_container_in_place_of_its_log_but_not_of_a_relay() {
    for (source, key) in
        [("docker", "host.name"), ("docker", "service.name"), ("container_files", "container.id")]
    {
        let (shop, dir, port) = (Shop::new(docker()), test_dir(), port());
        let server = shop.server().start();
        let (settings, value) = match key {
            "host.name" => (json!({ "targets": [shop.name] }), &server.id()[..12]),
            "service.name" => (json!({ "targets": [shop.name], "read": "api" }), server.name()),
            _ => (json!({ "paths": [server.log_path()] }), server.id()),
        };
        let pipeline = json!({
            "sources": {
                "logs": { source: settings, "stages": [{ "parse": "auto" }] },
                "spans": { "otlp": { "listen": format!("127.0.0.1:{port}") } },
            },
            "stages": [{ "extract": "tools" }],
            "sinks": { "out": { "file": { "path": dir.path().join("out.ndjson") } } },
        });
        let pipeline = write_file(dir.path(), "pipeline.yaml", pipeline.to_string());
        let process = containers::run(&shop.engine, dir.path(), &pipeline).start();
        let log = |tool: &str| {
            log_call(&server, tool);
            containers::wait_for_text(dir.path(), &format!("tool_call: {tool}"));
        };
        let export = |name: &str, kind: u8| {
            let now = chrono::Utc::now().timestamp_nanos_opt().unwrap();
            let span = json!({ "traceId": format!("{now:032x}"), "spanId": format!("{now:016x}"), "name": name,
                "kind": kind, "startTimeUnixNano": now - 1_000_000, "endTimeUnixNano": now });
            let resource = json!({ "attributes": [{ "key": key, "value": { "stringValue": value } }] });
            let body =
                json!({ "resourceSpans": [{ "resource": resource, "scopeSpans": [{ "spans": [span] }] }] });
            let mut curl = Command::new("curl");
            curl.args([
                "-sf",
                "--noproxy",
                "*",
                "-H",
                "content-type: application/json",
                "-d",
                &body.to_string(),
            ]);
            curl.arg(format!("http://127.0.0.1:{port}/v1/traces"));
            wait_until("an export", || curl.output().unwrap().status.success());
        };
        let (server_kind, client_kind) = (2, 3);
        log("a_no_spans");
        export("tools/list", server_kind);
        export("tools/call elsewhere", client_kind);
        log("b_other_spans");
        export("tools/call c_first", server_kind);
        log("d_both");
        export("tools/call d_both", server_kind);
        print(&server, &call_line("tool call finished", "e_relayed").to_string());
        containers::wait_for_text(dir.path(), "e_relayed");
        export("tools/call e_relayed", server_kind);
        export("tools/call f_round", server_kind);
        process.stop().assert_code(0);
        let all =
            ["a_no_spans", "b_other_spans", "c_first", "d_both", "e_relayed"].map(|tool| (tool, &server));
        assert_eq!(calls(&containers::stored(dir.path())), expected(&all), "{key}");
    }
}

#[test]
#[ignore = "needs docker"]
fn a_server_is_down_while_its_unlabelled_proxy_does_not_run() {
    let shop = Shop::new(docker());
    let _server = shop.server().start();
    let proxy =
        shop.proxy_with(&["--as", &shop.name, "--listen", "9000", "--upstream", "http://shop:8000"]).start();
    let status =
        || shop.mcpp(&["status", &shop.name, "--format=json"]).output().json_document()["status"].clone();
    assert_eq!((&status()["health"], &status()["unverified"]), (&json!("healthy"), &json!(true)));
    proxy.kill();
    let reason = format!("its proxy {} does not run, so no call gets through it", proxy.name());
    wait_until("the finding", || status()["reasons"] == json!([reason]));
    assert_eq!(status()["health"], "critical");
    let report = shop.mcpp(&["doctor", &shop.name, "--format=json"]).output().json_document();
    assert_eq!(report["deployments"][0]["clients"]["get_through"], false);
}
