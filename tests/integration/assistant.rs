//! `mcpp mcp`, as a client sees it.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::services::{docker, unique};
use crate::harness::{Mcpp, Process, mcpp, test_dir, wait_for, wait_until, write_file};

const INCIDENT: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/incident.ndjson.gz");

pub struct Client {
    server: Process,
    last_id: u64,
}

impl Client {
    pub fn start(command: Mcpp) -> Client {
        let mut client = Client { server: command.start_open(true), last_id: 0 };
        let me = json!({ "name": "test", "version": "1" });
        client.ask(
            "initialize",
            json!({ "protocolVersion": "2025-11-25", "capabilities": {}, "clientInfo": me }),
        );
        client.send(&json!({ "jsonrpc": "2.0", "method": "notifications/initialized" }));
        client
    }

    fn send(&mut self, message: &Value) {
        self.server.write_stdin(format!("{message}\n").as_bytes());
    }

    fn begin(&mut self, method: &str, params: Value) -> u64 {
        self.last_id += 1;
        self.send(&json!({ "jsonrpc": "2.0", "id": self.last_id, "method": method, "params": params }));
        self.last_id
    }

    fn result_of(&self, id: u64) -> Value {
        wait_for("the answer", || {
            let all = self.server.stdout_so_far();
            let mut answers =
                all.lines().filter_map(|line| Some((line.len(), serde_json::from_str::<Value>(line).ok()?)));
            let (length, answer) = answers.find(|(_, answer)| answer["id"] == id)?;
            assert!(length <= 16 << 10, "{length} bytes");
            Some(answer["result"].clone())
        })
    }

    pub fn ask(&mut self, method: &str, params: Value) -> Value {
        let id = self.begin(method, params);
        self.result_of(id)
    }

    /// Returns mcpp's words, and the data.
    pub fn call(&mut self, tool: &str, arguments: Value) -> (String, String) {
        let result = self.ask("tools/call", json!({ "name": tool, "arguments": arguments }));
        assert_eq!(result["isError"], false, "{result}");
        let text = |at: usize| result["content"][at]["text"].as_str().unwrap_or_default().to_owned();
        (text(0), text(1))
    }

    fn assert_mistake(&mut self, tool: &str, arguments: Value, remedy: &str) {
        let result = self.ask("tools/call", json!({ "name": tool, "arguments": arguments }));
        assert!(result["isError"] == true && result.to_string().contains(remedy), "{result}");
    }

    /// The processes that answer calls.
    fn children(&self) -> usize {
        let tasks = glob::glob(&format!("/proc/{}/task/*/children", self.server.pid())).unwrap();
        let lists = Vec::from_iter(tasks.filter_map(|path| std::fs::read_to_string(path.ok()?).ok()));
        let is_alive =
            |pid: &&str| std::fs::read(format!("/proc/{pid}/cmdline")).is_ok_and(|line| !line.is_empty());
        lists.iter().flat_map(|list| list.split_whitespace()).filter(is_alive).count()
    }
}

#[test]
fn the_tools_are_short_and_answer_as_their_commands_do() {
    let mut client = Client::start(mcpp(["mcp", INCIDENT, "--utc"]));
    let list = client.ask("tools/list", json!({}));
    assert!(list.to_string().len() < 1500 * 3, "over 1,500 tokens of three bytes");
    assert!(list["tools"].as_array().unwrap().iter().all(|tool| tool["annotations"]["readOnlyHint"] == true));

    let description = list["tools"][3]["description"].as_str().unwrap();
    for query in description.lines().rev().take(3) {
        let expected = mcpp(["query", query, INCIDENT, "--format=json"]).output().assert_code(0);
        assert_eq!(client.call("query", json!({ "query": query })).1, expected.text());
    }

    let flags = ["--utc", "--since=2026-03-10T02:00Z", "--compare=yesterday", "--top=10"];
    let expected = mcpp(["analyze", INCIDENT]).args(flags).output();
    assert_eq!(
        client.call("report", json!({ "since": "2026-03-10T02:00Z", "compare": "yesterday" })).1,
        expected.text()
    );

    let (notes, found) =
        client.call("search_logs", json!({ "text": "RATE limit", "server": "github", "level": "error" }));
    assert!(
        notes.contains("178 records in 2 groups") && found.starts_with(r#"{"count":86,"#),
        "{notes} {found}"
    );
    assert!(client.call("status", json!({})).0.contains("present state is unknown"));
    assert!(client.call("query", json!({ "query": "where level >= INFO" })).0.contains("Left out: over"));

    client.server.close_stdin();
    client.server.wait().assert_code(0).assert_no_stderr();
}

#[test]
fn a_mistake_is_a_tool_error_with_its_remedy() {
    let mut client = Client::start(mcpp(["mcp", INCIDENT]));
    for (tool, arguments, remedy) in [
        ("query", json!({ "query": "top 3 tool.nmae" }), "did you mean `tool.name`"),
        ("query", json!({ "query": "stats cuont()" }), "did you mean `count`"),
        ("query", json!({}), "`query`"),
        ("report", json!({ "server": "gthub" }), "did you mean `github`"),
        ("report", json!({ "sinse": "1h" }), "did you mean `since`"),
        ("report", json!({ "since": "soon" }), "`since`: 'soon'"),
        ("search_logs", json!({ "level": "loud" }), "WARN"),
        ("sessions", json!({ "failed": "yes" }), "boolean"),
        ("sessions", json!({ "id": "none" }), "no session"),
    ] {
        client.assert_mistake(tool, arguments, remedy);
    }
}

#[test]
fn no_call_reaches_a_secret_or_anything_that_the_user_has_not_named() {
    let dir = test_dir();
    let log = "2026-03-10T01:00:00Z ERROR early\n\
               2026-03-10T02:00:00Z ERROR login password=hunter2hunter2\n\
               2026-03-10T02:00:01Z INFO unselected\n\
               {\"time\":\"2026-03-10T02:00:02Z\",\"level\":\"error\",\"msg\":\"call\",\"auth\":{\"api_key\":\"hunter2hunter2\"}}\n";
    let [named, other] = ["shop.log", "other.log"].map(|name| write_file(dir.path(), name, log));
    let command = mcpp(["mcp", &named, "--since=2026-03-10T01:30Z", "--where=level >= ERROR"])
        .env("KEY", "hunter2hunter2");
    let mut client = Client::start(command);

    for query in [
        r#"where raw contains "hunter" or message contains "hunter" | stats count()"#,
        r#"where slice(auth.api_key, 0, 1) == "h" | stats count()"#,
        r#"where replace(raw, "=", " ") matches "hunter" | stats count()"#,
        r#"set key = "${KEY}" | where key contains "hunter" | stats count()"#,
        r#"where message == "early" or message == "unselected" | stats count()"#,
    ] {
        let (_, data) = client.call("query", json!({ "query": query, "since": "2020-01-01" }));
        assert_eq!(data, "{\"count\":0}\n", "{query}");
    }
    for text in ["hunter", r#"x") or ("a" == "a"#, "unselected"] {
        assert_eq!(client.call("search_logs", json!({ "text": text })).1, "", "{text}");
    }
    assert!(client.call("search_logs", json!({ "text": "login" })).1.contains("password=****"));

    client.assert_mistake("report", json!({ "compare": "yesterday" }), "outside the period");
    client.assert_mistake("search_logs", json!({ "server": other }), "no log of a server");
    Client::start(mcpp(["mcp", &named])).assert_mistake(
        "report",
        json!({ "compare": other }),
        "write yesterday",
    );
}

#[test]
fn a_server_is_selected_by_its_whole_name_and_its_labels_are_masked() {
    let dir = test_dir();
    let line = |service: &str, number: u32| {
        let line = json!({
            "timestamp": "2026-03-10T01:00:00Z", "level": "INFO", "message": "up", "deployment": format!("shop-{service}-{number}"),
            "container": format!("{number:064x}"), "compose_project": "shop", "compose_service": service, "labels": { "api_token": "hunter2hunter2" },
        });
        format!("{line}\n")
    };
    let log =
        write_file(dir.path(), "export.ndjson", [line("api", 1), line("api", 2), line("my-api", 3)].concat());
    let mut client = Client::start(mcpp(["mcp", &log]));

    for (server, count) in [("api", 2), ("API-2", 1), ("shop-my-api-3", 1), ("my-api", 1)] {
        let (_, data) = client.call("query", json!({ "query": "stats count()", "server": server }));
        assert_eq!(data, format!("{{\"count\":{count}}}\n"), "{server}");
    }
    client.assert_mistake("report", json!({ "server": "other/api" }), "no log of a server");
    let (_, data) = client.call("query", json!({ "query": "stats count() by labels.api_token" }));
    assert!(data.contains("****") && !data.contains("hunter"), "{data}");
    client.call("report", json!({ "top": "3" }));
}

#[test]
fn a_call_ends_with_its_server() {
    let dir = test_dir();
    let log = endless_log(dir.path());
    let mut client = Client::start(mcpp(["mcp", &log, "--time-limit=1h"]));
    client.begin("tools/call", json!({ "name": "report", "arguments": {} }));
    // This waits for the call to open the log.
    let mut writer = std::fs::File::options().write(true).open(&log).unwrap();

    drop(client);
    wait_until("its end", || std::io::Write::write_all(&mut writer, b"\n").is_err());
}

/// A log whose reading never ends.
fn endless_log(dir: &Path) -> String {
    let path = dir.join("endless.log");
    assert!(std::process::Command::new("mkfifo").arg(&path).status().unwrap().success());
    path.display().to_string()
}

#[test]
fn a_slow_call_holds_up_no_other_and_ends_when_it_is_cancelled() {
    let dir = test_dir();
    let mut client = Client::start(mcpp(["mcp", &endless_log(dir.path()), "--time-limit=1h"]));
    let slow = client.begin("tools/call", json!({ "name": "report", "arguments": {} }));
    wait_until("the slow call", || client.children() == 1);

    client.assert_mistake("query", json!({ "query": "stats cuont()" }), "did you mean");
    assert_eq!(client.children(), 1);
    client.send(
        &json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": slow } }),
    );
    wait_until("its end", || client.children() == 0);
}

#[test]
fn a_call_ends_at_the_time_limit() {
    let dir = test_dir();
    let mut client = Client::start(mcpp(["mcp", &endless_log(dir.path()), "--time-limit=1s"]));
    client.assert_mistake("report", json!({}), "no answer within 1 s");
    wait_until("its end", || client.children() == 0);
}

#[test]
#[ignore = "needs docker"]
fn status_says_what_is_broken_since_when_and_why() {
    let (engine, name) = (docker(), unique("pay"));
    let server = engine.shell(&name, "echo 'ERROR no database for password=hunter2hunter2'; exit 3").start();
    assert_eq!(server.wait(), 3);

    let mut client = Client::start(mcpp(["mcp", &name, "--host", engine.host()]));
    let row: Value = serde_json::from_str(&client.call("status", json!({})).1).unwrap();
    assert_eq!(
        json!([row["server"], row["health"], row["why"], row["causes"], row["since"].is_string()]),
        json!([
            name,
            "critical",
            ["ended with exit code 3"],
            ["no database for password=**************"],
            true
        ])
    );
}

#[test]
#[ignore = "needs docker"]
fn status_keeps_to_the_records_that_the_user_has_selected() {
    let (engine, name) = (docker(), unique("pay"));
    let server = engine.shell(&name, "echo 'INFO ready'; echo 'ERROR private cause'; exit 3").start();
    assert_eq!(server.wait(), 3);

    let mut client = Client::start(mcpp(["mcp", &name, "--host", engine.host(), "--where=level == INFO"]));
    let (notes, data) = client.call("status", json!({}));
    assert!(notes.contains("present state is unknown") && !data.contains("private cause"), "{notes} {data}");
}

#[test]
#[ignore = "needs docker"]
fn a_missing_server_reveals_no_other_container() {
    let (engine, other, missing) = (docker(), unique("other"), unique("label"));
    let _running = engine.shell(&other, "sleep 600").start();

    let mut client = Client::start(mcpp(["mcp", "--label", &missing, "--host", engine.host()]));
    for tool in ["status", "report", "search_logs", "sessions"] {
        let result = client.ask("tools/call", json!({ "name": tool, "arguments": {} })).to_string();
        assert!(!result.contains(&other), "{tool}: {result}");
    }
}

#[test]
#[ignore = "needs docker"]
fn a_period_that_starts_inside_a_private_key_shows_none_of_it() {
    let (engine, name) = (docker(), unique("key"));
    let (first, rest) = include_str!("../../fixtures/tls/server-key.pem").split_once('\n').unwrap();
    let script = format!("echo '{first}'; sleep 0.5; echo '{rest}'; echo 'INFO ready'");
    let server = engine.shell(&name, &script).start();
    assert_eq!(server.wait(), 0);

    let mut client = Client::start(mcpp(["mcp", &name, "--host", engine.host()]));
    let (_, start) =
        client.call("query", json!({ "query": "set at = engine_time + 1ms | fields at | head 1" }));
    let since = serde_json::from_str::<Value>(&start).unwrap()["at"].clone();
    let (_, data) = client.call("query", json!({ "query": "fields raw", "since": since }));
    assert!(rest.lines().take(2).all(|line| !data.contains(line)), "{data}");
}

#[test]
fn text_that_a_person_cannot_see_is_escaped() {
    let dir = test_dir();
    let hidden = "\u{e0041}\u{200b}\u{202e}\u{fe0f}\u{3164}\u{9b}";
    let line = json!({ "time": "2026-05-04T15:00:00Z", "level": "error", "msg": format!("größer{hidden}") });
    let mut client = Client::start(mcpp(["mcp", &write_file(dir.path(), "a.log", format!("{line}\n"))]));

    for (tool, arguments) in
        [("report", json!({})), ("search_logs", json!({})), ("query", json!({ "query": "head 9" }))]
    {
        let (_, data) = client.call(tool, arguments);
        assert!(
            data.contains("größer\\udb40\\udc41") && !data.contains(|one| hidden.contains(one)),
            "{data}"
        );
    }
}
