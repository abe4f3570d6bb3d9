//! Log text stays text: it moves no request, and controls no terminal.

use mcpp::base::lexer::percent::decode_lossy;
use serde_json::{Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{mcpp, spawn_in_pty, test_dir, write_file};

const VALUES: [&str; 12] = ["", ".", "..", "%2e", "%2E%2e", "2e", "e", "/", "../x", "..\\x", "?#", "ok"];

/// Sends an event for each pair of values in the fields `a` and `b`.
fn send_all_pairs(sink: Value) {
    let dir = test_dir();
    let pairs =
        VALUES.iter().flat_map(|a| VALUES.map(|b| format!("{}\n", json!({ "msg": "x", "a": a, "b": b }))));
    write_file(dir.path(), "in.log", String::from_iter(pairs));
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": "json" }],
        "sinks": { "out": sink },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());
    let run = mcpp(["run", "p.yaml", "--once"]).env("AWS_EC2_METADATA_DISABLED", "true");
    run.current_dir(dir.path()).output().assert_code(0);
}

#[test]
fn no_value_moves_the_request_of_an_http_sink() {
    for path in ["{a}/{b}", "{a}{b}/x", ".{a}/{b}.", "%2e{a}/%{b}", "%2{a}/{b};v=1", "{a}/x?q=/{b}"] {
        let server = MockServer::start(|_| HttpReply::status(200));
        send_all_pairs(json!({ "http": { "url": format!("{}/v1/logs/{path}", server.url()) } }));

        let requests = server.requests();
        assert_eq!(requests.iter().map(|request| request.lines().len()).sum::<usize>(), VALUES.len().pow(2));
        for request in requests {
            let sent = request.path.split('?').next().unwrap();
            let segments = Vec::from_iter(sent.strip_prefix("/v1/logs/").unwrap_or_default().split('/'));
            assert!(segments.len() == 2 && !segments.contains(&""), "{path} became {sent}");

            // nginx decodes a path before it resolves it, and Tomcat drops parameters.
            let has_dots = decode_lossy(sent).split(['/', '\\', ';']).any(|part| matches!(part, "." | ".."));
            assert!(!has_dots, "{path} became {sent}");
        }
    }
}

#[test]
fn a_query_keeps_its_values() {
    let server = MockServer::start(|_| HttpReply::status(200));
    send_all_pairs(json!({ "http": { "url": format!("{}/in?a={{a}}", server.url()) } }));

    for request in server.requests() {
        assert_eq!(request.lines()[0]["a"], decode_lossy(request.path.strip_prefix("/in?a=").unwrap()));
    }
}

/// Sets the title, clears the screen, colours, hides and reverses text, and returns to the start of the line.
const ESCAPES: &str = "\x1b]0;title\x07\x1b[2J\x1b[31mdyed\x1b[8m\u{9b}2J\u{202e}\u{2066}\x08\x7f\rEND";

/// The commands that read the logs in `logs/`, or report on a run over them.
const COMMANDS: &[&str] = &[
    "logs logs/*",
    "logs logs/* --format json",
    "logs logs/* --format raw",
    "logs logs/* --tools",
    "logs logs/* --grep value",
    "logs logs/* --fail-on 'level >= ERROR'",
    "logs logs/* --log debug",
    "logs broken/*",
    "logs -* logs/*",
    "analyze logs/*",
    "analyze logs/* --format json",
    "analyze logs/* --format csv",
    "analyze logs/* --format markdown",
    "analyze logs/* --format html",
    "analyze logs/* --assert 'errors == 0'",
    "query 'stats count() by deployment, tool.name, message, note' logs/*",
    "query 'stats count() by deployment, note' logs/* --format json",
    "query 'stats count() by deployment, note' logs/* --format csv",
    "metrics logs/*",
    "metrics logs/* --format json",
    "metrics logs/* --format csv",
    "metrics logs/* --format prometheus",
    "doctor logs/*",
    "doctor logs/* --format json",
    "check invalid/*",
    "check invalid/* --format json",
    "run p.yaml --once --dry-run",
    "run p.yaml --once --data-dir data",
    "dlq list --data-dir data",
    "dlq show refused --data-dir data",
];

#[test]
fn no_command_passes_a_logs_escapes_to_the_terminal() {
    let dir = test_dir();
    let write = |folder: &str, name: &str, text: &[u8]| {
        std::fs::create_dir_all(dir.path().join(folder)).unwrap();
        write_file(dir.path(), &format!("{folder}/{name}"), text);
    };
    let [server, tool, key, value] =
        ["shop", "search", "key", "value"].map(|word| format!("{word}{ESCAPES}"));
    let call = json!({
        "time": "2026-05-04T15:00:01Z", "level": "error", "msg": format!("failed{ESCAPES}"), "logger": value,
        "tool": tool, "error": value, "duration_ms": 4, "note": value, key.as_str(): value,
    });
    let row = json!({ "timestamp": "2026-05-04T15:00:01Z", "service": server, "stream": "stderr", "message": call.to_string() });
    let mut counted = row.clone();
    counted["message"] = json!(format!("ERROR Tool 'search' failed after 5ms: {value}"));
    write("logs", "export.log", format!("{row}\n{counted}\n").as_bytes());
    write("logs", &format!("{server}.log"), format!("{call}\nERROR plain{ESCAPES}\n").as_bytes());
    write("broken", &format!("{server}.log.gz"), b"\x1f\x8b\x08 damaged");
    write("invalid", &format!("{server}.yaml"), json!({ key.as_str(): value }).to_string().as_bytes());
    write(".", &format!("--{server}"), b"");

    let refusal = json!({ "error": value });
    let destination = MockServer::start(move |request| {
        let has_note = String::from_utf8_lossy(&request.body).contains("\"note\"");
        if has_note { HttpReply::json(400, &refusal) } else { HttpReply::status(200) }
    });
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["logs/*"] } } },
        "stages": [{ "parse": "auto" }, { "extract": "tools" }],
        "sinks": {
            "screen": { "console": { "format": "{deployment} {note}" } },
            "table": { "summary": {} },
            "refused": { "http": { "url": destination.url(), "format": "event" } },
        },
    });
    write_file(dir.path(), "p.yaml", pipeline.to_string());

    // mcpp's colours, its status line, and the terminal's line ends.
    let own = regex::Regex::new(r"\x1b\[[0-79;]*m|\x1b\[38;[\d;]*m|\r?\x1b\[2?K|\r+\n|\t").unwrap();
    let is_control = |c: char| c.is_control() && c != '\r' || matches!(c, '\u{202e}' | '\u{2066}');
    let mut wrong = Vec::new();
    for command in COMMANDS {
        let done = spawn_in_pty(&format!("\"$MCPP\" {command}"), dir.path()).wait();
        let shown = String::from_utf8_lossy(&done.stdout);
        let has_escapes = own.replace_all(&shown, "").contains(is_control)
            || shown.contains("\x1b[31mdyed")
            || shown.contains("\rEND");
        // Otherwise the command has not shown the text at all.
        if has_escapes || !shown.contains("dyed") {
            wrong.push(format!("{command}: {:.1500}", shown.escape_debug().to_string()));
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}

#[test]
fn own_colours_stay_on_a_terminal() {
    let dir = test_dir();
    write_file(dir.path(), "in.log", "ERROR Tool 'search' failed after 5ms: no index\n");
    for command in ["logs in.log", "analyze in.log", "doctor in.log", "check in.log"] {
        let done = spawn_in_pty(&format!("env -u NO_COLOR \"$MCPP\" {command}"), dir.path()).wait();
        assert!(done.text().contains("\x1b[0m") && !done.text().contains('␛'), "{command}: {}", done.text());
    }
}
