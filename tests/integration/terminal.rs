//! Terminal output: records appear as they arrive, and progress is shown while there is no other output.

use serde_json::json;
use unicode_width::UnicodeWidthStr;

use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::{mcpp, spawn_in_pty, test_dir, wait_until, write_file};

/// A shell command that prints one record, and a second once the file `seen` exists.
const SLOWLY: &str = "{ echo 'INFO first'; until [ -e seen ]; do sleep 0.02; done; echo 'INFO last'; }";

#[test]
fn piped_input_is_shown_as_it_arrives() {
    let dir = test_dir();
    for flags in ["", "--follow", "--filter INFO"] {
        let process = spawn_in_pty(&format!("{SLOWLY} | \"$MCPP\" logs - {flags}"), dir.path());
        wait_until("the first record", || process.stdout_so_far().contains("first"));
        write_file(dir.path(), "seen", "");
        assert!(process.wait().assert_code(0).text().contains("last"), "{flags}");
        std::fs::remove_file(dir.path().join("seen")).unwrap();
    }
}

#[test]
fn progress_is_shown_while_nothing_else_is() {
    let dir = test_dir();
    write_file(
        dir.path(),
        "p.yaml",
        "sources: { in: { stdin: {} } }\nsinks: { out: { file: { path: out.ndjson } } }\n",
    );
    for command in ["logs - --output out.log", "run p.yaml --once"] {
        let process = spawn_in_pty(&format!("{SLOWLY} | \"$MCPP\" {command}"), dir.path());
        wait_until("progress", || process.stdout_so_far().contains("B/s"));
        write_file(dir.path(), "seen", "");
        process.wait().assert_code(0);
        std::fs::remove_file(dir.path().join("seen")).unwrap();
    }
}

#[test]
fn progress_is_not_mixed_with_output_piped_to_another_program() {
    let dir = test_dir();
    let line = "{ echo 'INFO first'; sleep 1.5; echo 'INFO last'; } | \"$MCPP\" logs - | cat";
    let output = spawn_in_pty(line, dir.path()).wait().assert_code(0);
    let (_, behind) = output.text().split_once("first").unwrap();
    assert!(behind.contains("last") && !behind.contains("B/s"), "{behind:?}");
}

const LONG_NAME: &str = "mcp-knowledge-graph-0301-101500-9f8e7d6c";

/// A mock container engine with a crashed deployment of this template.
fn engine(template: &str) -> MockEngine {
    let all = json!([{ "Id": "aa11", "Names": [LONG_NAME], "State": "exited", "Labels": { "template": template },
        "Status": "Exited (137) About an hour ago", "Image": "registry.example.org/servers/knowledge-graph:2.4" }]);
    MockEngine::with_containers(all, |path| {
        path.starts_with("/containers/aa11/json")
            .then(|| Reply::Json(200, json!({ "State": { "OOMKilled": true } })))
    })
}

#[test]
fn tables_fit_80_columns() {
    let (dir, engine) = (test_dir(), engine("knowledge-graph"));
    for command in ["status", "status --detailed", "list", "list-deployments", "metrics --data-dir ."] {
        let line = format!(
            "stty cols 80 rows 24; NO_COLOR=1 \"$MCPP\" {command} --host '{}' 2>/dev/null",
            engine.host()
        );
        let done = spawn_in_pty(&line, dir.path()).wait().assert_code(0);
        let text = done.text();
        assert!(text.contains('┌') && text.lines().all(|line| line.width() <= 80), "{text}");
    }
}

#[test]
fn q_ends_watch_and_restores_the_terminal() {
    let (dir, engine) = (test_dir(), engine("graph"));
    let line = format!(
        "before=$(stty -g); \"$MCPP\" status --watch --host '{}' && [ $before = $(stty -g) ]",
        engine.host()
    );
    let mut process = spawn_in_pty(&line, dir.path());
    wait_until("the first frame", || process.stdout_so_far().contains("q: quit"));
    process.write_stdin(b"xq");
    wait_until("the exit", || !process.is_running());
    assert!(process.wait().assert_code(0).text().ends_with("\x1b[?25h"));
}

#[test]
fn shell_completion_offers_deployments() {
    let dir = test_dir();
    let script = |shell: &str| mcpp(["completions", shell]).output().assert_code(0).text().to_owned();
    assert_eq!(script("zsh").matches("compadd -- $(mcpp").count(), 6);
    assert!(script("fish").contains("(mcpp completions"));
    let press_tab = r#"mcpp() { "$MCPP" "$@"; }; COMP_WORDS=(mcpp "$@"); COMP_CWORD=$#
        _mcpp_targets mcpp "${COMP_WORDS[-1]}" "${COMP_WORDS[-2]}"; echo "${COMPREPLY[*]}""#;
    write_file(dir.path(), "complete", script("bash") + press_tab);
    for (template, words, expected) in [
        ("graph", "status mcp-k", LONG_NAME),
        ("graph", "logs --follow gr", "graph"),
        ("jira", "status --format j", "json"),
        ("graph", "stat", "status"),
        ("$(echo expanded)", "tools ''", LONG_NAME),
    ] {
        let engine = engine(template);
        let line = format!("MCPP_HOST='{}' bash complete {words}", engine.host());
        assert_eq!(spawn_in_pty(&line, dir.path()).wait().assert_code(0).text().trim(), expected, "{words}");
    }
}

#[test]
fn json_for_a_terminal_has_no_control_characters() {
    let dir = test_dir();
    write_file(dir.path(), "a.log", "INFO a\u{9b}2J\n");
    for command in ["logs --file a.log", "query 'fields message' a.log"] {
        let output =
            spawn_in_pty(&format!("\"$MCPP\" {command} --format json"), dir.path()).wait().assert_code(0);
        assert!(output.text().contains(r"a\u009b2J"), "{command}: {}", output.text());
    }
}

#[test]
fn tools_shows_one_line_per_call_on_a_terminal() {
    let dir = test_dir();
    let log = [
        "INFO tool_call: scan {\"dpi\": 300}",
        "INFO tool_call: print",
        "ERROR tool_error: print tray \x1b[2J is empty",
        "INFO tool_duration: print 0.004s",
        "INFO tool_duration: scan 1.5s",
        &format!("WARN Tool 'copy' failed after 7ms: {}", "jam ".repeat(50)),
        "INFO tool_call: fax\n",
    ];
    write_file(dir.path(), "a.log", log.join("\n"));
    let shown = |variables: &str, flags: &str| -> Vec<String> {
        let line =
            format!("stty cols 80 rows 24; {variables} \"$MCPP\" logs -q --no-color --file a.log {flags}");
        let output = spawn_in_pty(&line, dir.path()).wait().assert_code(0);
        assert!(!output.text().contains("\x1b[2J"));
        output.text().lines().map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")).collect()
    };
    let calls = shown("", "--tools");
    let [scan, print, copy, fax] = &calls[..] else { panic!("{calls:?}") };
    assert_eq!([scan, fax], ["✓ scan 1.5 s", "→ fax"]);
    assert!(print.starts_with("✗ print 4 ms tray") && print.ends_with("is empty"), "{print}");
    assert!(copy.starts_with("✗ copy 7 ms jam") && copy.ends_with('…'), "{copy}");
    assert_eq!(shown("MCPP_TOOLS=yes", "--tail 3"), calls[1..]);
    for flags in ["--tools=full", "--tools | cat", "--tools --format json"] {
        assert!(shown("", flags)[0].contains("dpi"), "{flags}");
    }
}

#[test]
fn a_running_call_is_shown_before_its_outcome() {
    let dir = test_dir();
    let server = SLOWLY.replace("first", "tool_call: scan").replace("last", "tool_error: scan lid is open");
    let process = spawn_in_pty(&format!("{server} | \"$MCPP\" logs - -q --no-color --tools"), dir.path());
    wait_until("the call", || process.stdout_so_far().contains("→ scan"));
    write_file(dir.path(), "seen", "");
    assert!(process.wait().assert_code(0).text().contains("✗ scan"));
}
