//! The logs and configurations of desktop clients. The lines are written after those in public bug reports.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::peers::succeed;
use crate::harness::{ProcessOutput, mcpp, test_dir};

fn write(home: &Path, name: &str, text: &str) {
    fs::create_dir_all(home.join(name).parent().unwrap()).unwrap();
    fs::write(home.join(name), text).unwrap();
}

fn run(home: &Path, command: &str, flags: &[&str]) -> ProcessOutput {
    let path = format!("/usr/bin:{}/c/Users/u/AppData/Local/Microsoft/WindowsApps", home.display());
    let run = mcpp([command, "--desktop", "--format=json"]).args(flags).current_dir(home);
    run.env("HOME", home.to_str().unwrap())
        .env("PATH", &path)
        .env("TZ", "Asia/Tokyo")
        .env("XDG_CONFIG_HOME", "")
        .env("XDG_CACHE_HOME", "")
        .env("CLAUDE_CONFIG_DIR", "")
        .output()
}

/// Some fields of the events that `logs` prints.
fn events(home: &Path, flags: &[&str], keys: &[&str]) -> Value {
    let events = run(home, "logs", flags).json().into_iter();
    events.map(|event| Value::from_iter(keys.iter().map(|key| event[key].clone()))).collect()
}

/// A call of 30 ms, and one that the client cancels. `between` precedes the first response.
fn desktop_log(groups: &str, between: &str) -> String {
    let call =
        |id| json!({ "method": "tools/call", "params": { "name": "ship" }, "jsonrpc": "2.0", "id": id });
    let result = json!({ "jsonrpc": "2.0", "id": 1, "result": { "content": [] } });
    let cancel =
        json!({ "jsonrpc": "2.0", "method": "notifications/cancelled", "params": { "requestId": 2 } });
    let line = |time, from, message: Value| {
        format!("2026-05-04T09:00:{time}Z {groups} Message from {from}: {message}\n")
    };
    [
        line("00.001", "client", call(1)),
        between.to_owned(),
        line("00.031", "server", result),
        line("01.001", "client", call(2)),
        line("09.001", "client", cancel),
    ]
    .concat()
}

#[test]
fn a_call_in_two_files_counts_once_on_each_system() {
    for folder in ["Library/Logs/Claude", ".config/Claude/logs", "c/Users/u/AppData/Roaming/Claude/logs"] {
        let home = test_dir();
        let own = desktop_log("[my shop] [info]", "2026-05-04T09:00:00.010Z [error] [db] pool is empty\n");
        write(home.path(), &format!("{folder}/mcp-server-my shop.log"), &own);
        write(
            home.path(),
            &format!("{folder}/mcp.log"),
            &desktop_log("[info] [my shop]", &desktop_log("[info] [notes]", "")),
        );
        let report = run(home.path(), "analyze", &[]).assert_code(0).assert_no_stderr().json_document();
        let tools =
            report["tools"].as_array().unwrap().iter().map(|tool| json!([tool["calls"], tool["errors"]]));
        assert_eq!(Value::from_iter(tools), json!([[2, 1], [2, 1]]), "{folder}");
        assert_eq!(
            events(home.path(), &["--grep=pool"], &["container"]),
            json!([["claude-desktop/my shop"]])
        );
    }
}

#[test]
fn a_servers_traceback_is_one_error_with_the_clients_time() {
    let home = test_dir();
    let trace = "Traceback (most recent call last):\n  File \"s.py\", line 3, in <module>\nModuleNotFoundError: No module named 'httpx'";
    let output = format!("INFO: starting\n{trace}\n");
    let prefixed = String::from_iter(
        output.lines().map(|line| format!("2026-05-04 18:00:00.250 [warning] [server stderr] {line}\n")),
    );
    let state = "Connection state: Error Process exited with code 1";
    write(
        home.path(),
        ".config/Code/logs/20260504T180000/window1/mcpServer.mcp.config.ws0.tides.log",
        &format!("{prefixed}2026-05-04 18:00:00.300 [info] {state}\n"),
    );
    let entry = format!(
        r#"{{"error":{},"timestamp":"2026-05-04T09:00:01.000Z","sessionId":"1","cwd":"/"}}"#,
        json!(format!("Server stderr: {output}"))
    );
    write(
        home.path(),
        ".cache/claude-cli-nodejs/-app/mcp-logs-tides/2026-05-04T09-00-00-000Z.jsonl",
        &(entry + "\n"),
    );
    let refused = "Client error for command spawn uv ENOENT";
    write(
        home.path(),
        ".config/Cursor/logs/20260504T180000/window1/exthost/anysphere.cursor-mcp/MCP user-tides.log",
        &format!("2026-05-04 18:00:02.000 [error] {refused}\n"),
    );
    assert_eq!(
        events(home.path(), &["--level=error"], &["timestamp", "container", "message"]),
        json!([
            ["2026-05-04T09:00:00.250000000Z", "vs-code/tides", trace],
            ["2026-05-04T09:00:00.300000000Z", "vs-code/tides", state],
            ["2026-05-04T09:00:01.000000000Z", "claude-code/tides", trace],
            ["2026-05-04T09:00:02.000000000Z", "cursor/tides", refused],
        ])
    );
}

#[test]
fn no_client_is_a_failure() {
    for command in ["logs", "analyze", "doctor"] {
        assert!(run(test_dir().path(), command, &[]).assert_code(1).stderr.contains("Cursor or VS Code"));
    }
}

#[test]
fn doctors_entry_starts_the_server_and_no_file_changes() {
    let home = test_dir();
    let config = r#"{ // servers
        "servers": { "a": { "command": "echo one", "args": ["t \"w\" o"], "env": { "KEY": "hunter2" } }, "b": { "url": "http://localhost/hunter2" }, } }"#;
    write(home.path(), ".vscode/mcp.json", config);
    let found = run(home.path(), "doctor", &[]).assert_code(0).json_document();
    assert!(!found.to_string().contains("hunter2"));
    assert_eq!(fs::read_to_string(home.path().join(".vscode/mcp.json")).unwrap(), config);
    let members = found["configurations"][0]["servers"][0]["paste"].as_str().unwrap();
    let entry: Value = serde_json::from_str(&format!("{{{members}}}")).unwrap();
    let args = entry["args"].as_array().unwrap().iter().map(|word| word.as_str().unwrap());
    assert_eq!(succeed(Command::new(entry["command"].as_str().unwrap()).args(args)).trim(), "one t \"w\" o");

    write(
        home.path(),
        ".claude.json",
        &json!({ "projects": { "/app": { "mcpServers": { "a": entry } } } }).to_string(),
    );
    write(home.path(), ".config/Claude/claude_desktop_config.json", "{\"mcpServers\": {},\n}");
    let found = run(home.path(), "doctor", &[]).assert_code(1).json_document();
    assert!(found["configurations"][0]["error"].as_str().unwrap().contains("trailing comma at line 2"));
    assert_eq!(found["configurations"][1]["servers"][0]["wrapped"], true);
}

#[test]
fn calls_before_a_servers_own_file_and_a_failed_spawn_are_reported() {
    let home = test_dir();
    let earlier = desktop_log("[info] [shop]", "").replace("05-04", "05-03");
    write(home.path(), "Library/Logs/Claude/mcp.log", &(earlier + &desktop_log("[info] [shop]", "")));
    let own = desktop_log("[shop] [info]", "") + "Failed to spawn process: No such file or directory\n";
    write(home.path(), "Library/Logs/Claude/mcp-server-shop.log", &own);
    let report = run(home.path(), "analyze", &[]).assert_code(0).json_document();
    assert_eq!(report["tools"][0]["calls"], 4);
    assert!(report["error_groups"].to_string().contains("No such file or directory"), "{report}");
}

#[test]
fn a_failed_start_has_the_servers_last_words_and_a_stopped_server_is_none() {
    let home = test_dir();
    let start = |name: &str, words: &str, ending: &[&str]| {
        let own = |text: &&str| format!("2026-05-04T09:00:00.100Z [{name}] [info] {text}\n");
        let lines = own(&"Initializing server...") + words + &String::from_iter(ending.iter().map(own));
        write(home.path(), &format!("Library/Logs/Claude/mcp-server-{name}.log"), &lines);
    };
    start("shop", "token=HUSHHUSHHUSH\nSHOP_URL is not set\n", &["Server transport closed"]);
    start(
        "chat",
        "",
        &[
            "Message from client: {}",
            r#"Unexpected token 'W', "Welcome" is not valid JSON"#,
            "Client transport closed",
        ],
    );
    let notification = r#"Message from server: {"method":"notifications/message","params":{"error":1}}"#;
    start("mail", "no mailbox\n", &[notification, notification, "Server transport closed"]);
    start("maps", "", &[r#"Message from server: {"id":0,"error":{"code":-32602,"message":"too old"}}"#]);
    start("wiki", "listening\n", &["Shutting down server...", "Server transport closed"]);

    let problems = run(home.path(), "analyze", &[]).json_document()["start_problems"].to_string();
    assert!(problems.contains("SHOP_URL is not set") && !problems.contains("wiki"), "{problems}");
    assert!(!problems.contains("HUSH"), "{problems}");
    assert!(problems.contains("no mailbox") && problems.contains("too old"), "{problems}");
    assert!(problems.contains("text to stdout") && problems.contains("Welcome"), "{problems}");
}

#[test]
fn doctor_masks_secrets_in_arguments() {
    let home = test_dir();
    let args =
        ["mcp-remote", "--header", "Authorization: Bearer HUSHHUSHHUSHHUSH", "postgres://bob:HUSHHUSH@db/x"];
    write(
        home.path(),
        ".mcp.json",
        &json!({ "mcpServers": { "db": { "command": "npx", "args": args } } }).to_string(),
    );
    let output = run(home.path(), "doctor", &[]).assert_code(0);
    assert!(output.text().contains("mcp-remote") && !output.text().contains("HUSH"), "{}", output.text());
}
