//! The dashboard in the browser, and its API in the setups that need no browser.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::services::{docker, podman, unique};
use crate::harness::web::{Dashboard, cursor, run_in_browser};
use crate::harness::{append, mcpp, scrape, test_dir, wait_until, write_file};

#[test]
#[ignore = "needs docker, podman, browser"]
fn the_page_works_in_a_browser() {
    run_in_browser("--dashboard");
}

#[test]
#[ignore = "slow; needs docker, podman, browser, root"]
fn the_page_withstands_floods_restarts_and_proxies() {
    run_in_browser("--dashboard-slow");
}

/// Runs a pipeline that masks customer numbers, and writes small files.
fn run(dir: &Path, source: Value, mut web: Value) -> Dashboard {
    write_file(dir, "in.log", "");
    web["listen"] = json!(format!("127.0.0.1:{}", scrape::port()));
    let pipeline = json!({
        "sources": { "in": source },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }, { "redact": { "patterns": ["CUST-[0-9]+"] } }],
        "sinks": { "archive": { "file": { "path": "out[1]/logs", "sequence": true, "rotate": { "size": "32KiB", "gzip": true } } } },
        "web": web,
    });
    write_file(dir, "p.yaml", pipeline.to_string());
    Dashboard::start(mcpp(["run", "p.yaml", "--data-dir", "data"]).current_dir(dir))
}

fn file_source() -> Value {
    json!({ "file": { "paths": ["in.log"], "deployment": "remote" } })
}

fn live_lines(events: impl Iterator<Item = Value>) -> impl Iterator<Item = Value> {
    events.flat_map(|event| event.as_array().cloned().unwrap_or_default())
}

#[test]
#[ignore = "needs curl"]
fn pages_of_the_archive_have_each_live_line_once_whatever_their_times() {
    const LINES: usize = 1_100;
    const RANGE: &str = "since=2026-01-01&until=2026-02-01";
    let dir = test_dir();
    let page = run(dir.path(), file_source(), json!({ "history": "archive" }));
    let events = page.stream("after=1m");
    let line = |n| format!("2026-01-{:02}T11:00:00Z INFO line {n}\n", 1 + n / 50 * 7 % 11);
    append(dir.path().join("in.log"), String::from_iter((0..LINES).map(line)));
    let mut live = Vec::from_iter(live_lines(events).take(LINES));
    // Lines with the same time keep their order.
    live.sort_by_key(|line| line["time"].to_string());
    assert!(live.is_sorted_by_key(cursor));
    let count = || page.get(&format!("query?{RANGE}&q=| stats count()&format=csv"))["text"].clone();
    wait_until("the archive", || count() == format!("count\n{LINES}\n"));
    for (direction, start, has_more, search) in [
        ("before", "2026-02-01", "has_older", ""),
        ("after", "2026-01-01", "has_newer", ""),
        ("before", "2026-02-01", "has_older", "&q=line"),
        ("after", "2026-01-01", "has_newer", "&q=line"),
    ] {
        let (mut found, mut next) = (Vec::new(), Some(start.to_owned()));
        while let Some(from) = next {
            let part = page.get(&format!("lines?{RANGE}&limit=275&{direction}={from}{search}"));
            let lines = part["lines"].as_array().unwrap();
            assert_eq!((lines.len(), &part["coverage"]["notes"]), (275, &json!([])));
            next =
                (part[has_more] == true).then(|| cursor(&lines[if direction == "before" { 0 } else { 274 }]));
            found.extend_from_slice(lines);
        }
        found.sort_by_key(cursor);
        assert!(found.iter().map(cursor).eq(live.iter().map(cursor)), "{direction}{search}");
        // A search adds its marks.
        assert!(found == live || !search.is_empty(), "{direction}");
    }
    assert_eq!(
        page.get(&format!("lines?{RANGE}&limit=4&around={}", cursor(&live[500])))["lines"],
        json!(live[498..502])
    );
    assert_eq!(page.get(&format!("record?at={}", cursor(&live[7])))["text"], live[7]["text"]);
    assert_eq!(page.texts(&format!("{RANGE}&q=LINE 403")), ["line 403"]);
    let table = page.get(&format!("query?{RANGE}&q=| fields message"));
    assert_eq!((table["rows"].as_array().unwrap().len(), &table["is_cut"]), (1_000, &json!(true)));

    let compared = page.get(&format!("report?{RANGE}&compare=true"));
    assert!(compared["coverage"]["notes"].to_string().contains("earlier period"));

    assert_eq!(page.get(&format!("report?{RANGE}"))["data"]["report"]["partial"], false);
    let damaged = dir.path().join("out[1]/logs.2.gz");
    std::fs::write(&damaged, &std::fs::read(&damaged).unwrap()[..500]).unwrap();
    assert_eq!(page.get(&format!("report?{RANGE}"))["data"]["report"]["partial"], true);
}

#[test]
#[ignore = "needs curl"]
fn a_forwarded_server_has_calls_and_findings_but_no_state_or_history() {
    let dir = test_dir();
    let tls = |name| format!("{}/fixtures/tls/{name}", env!("CARGO_MANIFEST_DIR"));
    let page = run(
        dir.path(),
        file_source(),
        json!({ "tls": { "certificate": tls("server.pem"), "key": tls("server-key.pem") } }),
    );
    let row = || page.get("servers/remote")["row"].clone();
    append(dir.path().join("in.log"), "INFO Tool 'read' completed in 12ms\n");
    wait_until("the call", || row()["calls"] == 1);
    assert_eq!((&row()["state"], &row()["can_restart"]), (&json!("–"), &json!(false)));
    append(dir.path().join("in.log"), "ERROR Tool 'push' failed after 6ms: no quota for CUST-17\n".repeat(6));
    wait_until("the finding", || row()["reasons"][0]["cause"] == "no quota for ******* (×6)");
    assert_eq!(page.get("session")["history"], "none");
    assert!(page.get("report")["error"].as_str().unwrap().contains("web.history"));

    page.process.signal("HUP");
    wait_until("the reload", || {
        page.process.stderr_so_far().matches("the dashboard is at https:").count() == 2
    });
    assert_eq!(page.get("session")["history"], "none");
    page.process.stop().assert_code(0);
}

#[test]
#[ignore = "needs docker, curl"]
fn the_pipelines_own_masks_apply_to_every_answer_before_the_search() {
    let (engine, name) = (docker(), unique("masked"));
    let script = "while :; do echo 'ERROR CUST-4711 has password=hunter22'; sleep 1; done";
    let builder = engine.shell(&name, "").env("SCRIPT", script).option("--stop-timeout=0");
    let _server = builder.command(["sh", "-c", "eval \"$SCRIPT\"", "-p", "hunter22"]).start();
    for web in [json!({}), json!({ "history": "archive" })] {
        let dir = test_dir();
        let page = run(
            dir.path(),
            json!({ "docker": { "host": engine.host(), "targets": [name], "events": true, "since": "1h" } }),
            web,
        );
        let line = live_lines(page.stream("after=1m&q=password")).next().unwrap();
        assert_eq!(line["text"], "********* has password=********");
        wait_until("the row", || page.get(&format!("servers/{name}"))["facts"][0].is_array());
        wait_until("the start", || page.texts("q=started") == ["started"]);
        for search in ["4711", "hunter", "raw contains 'CUST-4'", "message matches 'hunter2[0-9]'"] {
            assert_eq!(page.texts(&format!("q={search}")), [""; 0], "{search}");
        }
        for target in [
            "report",
            "query?q=| fields raw",
            &format!("record?at={}", cursor(&line)),
            &format!("servers/{name}/advice"),
        ] {
            let body = page.get(target).to_string();
            assert!(
                body.contains("********") && !body.contains("hunter") && !body.contains("CUST"),
                "{target}: {body}"
            );
        }
    }
}

#[test]
#[ignore = "needs docker, podman, curl"]
fn namesakes_on_two_engines_keep_their_lines_and_changes_apart() {
    let (dir, name) = (test_dir(), unique("twin"));
    let engines = [("one", docker()), ("two", podman())];
    let servers = engines.each_ref().map(|(host, engine)| {
        let script = format!("echo hello {host}; exec sleep 3600");
        engine.shell(&name, &script).label("team", host).option("--stop-timeout=0").start()
    });
    let hosts = engines.each_ref().map(|(host, engine)| dir.host_flag(host, engine.host())).join(" ");
    let line = format!(
        "dashboard {name} --web 127.0.0.1:0 --allow restart --data-dir data {hosts} --host {}/lost.sock",
        dir.path().display()
    );
    let page = Dashboard::start(mcpp(line.split(' ')).current_dir(dir.path()));
    for (host, _) in &engines {
        wait_until("the row", || page.get(&format!("servers/{name}@{host}"))["row"]["host"] == *host);
        for scope in [format!("server={name}@{host}"), format!("host={host}"), format!("team={host}")] {
            wait_until(&scope, || page.texts(&format!("q=hello&{scope}")) == [format!("hello {host}")]);
        }
    }
    let report = page.get("report");
    assert_eq!(report["data"]["report"]["partial"], true);
    assert_eq!(report["data"]["report"]["changes"], json!([]));
    assert_eq!(
        report["coverage"]["notes"],
        json!(["the logs of lost are missing, because it is unreachable"])
    );
    assert_eq!(page.post(&format!("servers/{name}/stop"))["error"], "no listed server has this name");
    assert_eq!(page.post(&format!("servers/{name}@one/stop"))["done"], format!("stopped {name}@one"));
    assert_eq!(servers.each_ref().map(|server| server.inspect("{{.State.Running}}")), ["false", "true"]);
    page.process
        .stop()
        .assert_code(0)
        .assert_stderr_contains("@one user=\"the token's holder at 127.0.0.1\"");
}

#[test]
#[ignore = "needs docker, curl"]
fn the_archived_lines_of_a_removed_container_stay_with_its_team() {
    let (dir, template) = (test_dir(), unique("wiki"));
    let start = |team: &str, text: &str| {
        let server = docker().shell(unique("server"), &format!("echo {text}; exec sleep 3600"));
        server.label("template", &template).label("team", team).option("--stop-timeout=0").start()
    };
    let source = json!({ "docker": { "host": docker().host(), "labels": { "template": template } } });
    let (_east, old) = (start("east", "fine"), start("west", "disk is full"));
    let page = run(dir.path(), source.clone(), json!({ "history": "archive" }));
    wait_until("the line", || page.texts("q=disk&team=west").len() == 1);
    page.process.stop().assert_code(0);

    drop(old);
    let _new = start("west", "new version");
    let page = run(dir.path(), source, json!({ "history": "archive" }));
    wait_until("the successor", || page.texts("q=version&team=west").len() == 1);
    assert_eq!(["east", "west"].map(|team| page.texts(&format!("q=disk&team={team}")).len()), [0, 1]);
}

#[test]
fn plain_http_beyond_loopback_needs_consent() {
    mcpp(["dashboard", "--web", "0.0.0.0:0"]).output().assert_code(2).assert_stderr_contains("--insecure");
}

#[test]
#[ignore = "needs docker, curl"]
fn a_log_that_cannot_be_read_is_named_in_the_searches_that_select_it() {
    let (engine, name) = (docker(), unique("mute"));
    let _servers = [("a", "none"), ("b", "json-file")].map(|(team, driver)| {
        let builder = engine.shell(format!("{name}-{team}"), "echo hello; exec sleep 3600");
        builder.label("run", &name).label("team", team).option(format!("--log-driver={driver}")).start()
    });
    for web in [json!({}), json!({ "history": "archive" })] {
        let dir = test_dir();
        let page =
            run(dir.path(), json!({ "docker": { "host": engine.host(), "labels": { "run": name } } }), web);
        let names = |team: &str| {
            page.get(&format!("lines?team={team}"))
                .to_string()
                .contains(&format!("cannot read the log of {name}-a"))
        };
        wait_until("the note", || names("a") && !names("b"));
        wait_until("the other log", || page.texts("team=b").iter().any(|text| text == "hello"));
    }
}

#[test]
fn a_line_of_another_archive_keeps_its_number() {
    let dir = test_dir();
    let pipeline = "{ sources: { in: { stdin: {} } }, stages: [parse: auto], sinks: { out: { file: { path: out, sequence: true } } } }";
    write_file(dir.path(), "p.yaml", pipeline);
    mcpp(["run", "p.yaml", "--once"])
        .current_dir(dir.path())
        .stdin(r#"{"message":"m","mcpp_seq":7}"#)
        .output()
        .assert_code(0);
    let line: Value = serde_json::from_slice(&std::fs::read(dir.path().join("out")).unwrap()).unwrap();
    assert_eq!([&line["record.mcpp_seq"], &line["mcpp_seq"]], [7, 1]);
}

#[test]
#[ignore = "needs curl"]
fn archived_lines_look_like_live_ones_and_are_found_as_their_server_has_logged_them() {
    const RANGE: &str = "since=2026-01-01&until=2026-02-01";
    let lines = [
        r#"10.0.0.7 - - [27/Jan/2026:16:47:00 +0000] "GET /a?b=1 HTTP/1.1" 200 12 "-" "curl/8""#,
        r#"{"time":"2026-01-27T16:47:01Z","level":"info","msg":"received request","id":7}"#,
        "2026-01-27 16:47:02,120 - shop.db - WARNING - connect() failed",
        "2026-01-27T16:47:03Z INFO Calling tool push with arguments: {}",
        "2026-01-27T16:47:04Z ERROR Error calling tool 'push'",
        "2026-01-27T16:47:04Z INFO Tool 'push' failed after 66ms: no key",
        "INFO without a time",
    ];
    let dir = test_dir();
    let page = run(dir.path(), file_source(), json!({ "history": "archive" }));
    let events = page.stream("after=1m");
    append(dir.path().join("in.log"), lines.join("\n") + "\n");

    let live = Vec::from_iter(live_lines(events).take(lines.len()).map(|line| line["text"].clone()));
    wait_until("the archive", || page.texts(RANGE).len() >= lines.len());
    assert_eq!(live[..], page.texts(&format!("{RANGE}&server=remote"))[..lines.len()]);
    for (line, shown) in lines.iter().zip(live) {
        assert_eq!(json!(page.texts(&format!("{RANGE}&q={line}"))), json!([shown]), "{line}");
    }
}
