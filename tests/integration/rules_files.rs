//! Rules files: `--rules` and its default places, in the commands that find tool calls and in `mcpp check`.

use serde_json::Value;

use crate::harness::{Mcpp, mcpp, services, test_dir, wait_until, write_file};

const LOG: &str = "Shop server ready\nHandled ship in 12ms: ok\nHandled ship in 3ms: timeout\n";

/// The manual's example.
fn example() -> String {
    let page = std::fs::read_to_string("docs/reference/tool-calls.md").unwrap();
    let start = page.find("programs:\n").unwrap();
    page[start..].split("```").next().unwrap().to_owned()
}

fn failures(command: Mcpp) -> Vec<Value> {
    let events = command.stdin(LOG).output().assert_code(0).assert_no_stderr().json();
    events
        .iter()
        .filter(|event| event["tool_call"] == true)
        .map(|event| event["tool_error"].clone())
        .collect()
}

#[test]
fn flag_variable_and_default_places_name_the_file() {
    let (dir, home) = (test_dir(), test_dir());
    let rules = write_file(dir.path(), "mcpp-rules.yaml", example());
    std::fs::create_dir(home.path().join("mcpp")).unwrap();
    write_file(home.path(), "mcpp/rules.yaml", example());
    let logs = || mcpp(["logs", "-", "--format", "json"]);
    assert!(failures(logs()).is_empty());
    for command in [
        logs().args(["--rules", &rules]),
        logs().args(["--tools", "--rules", &rules]),
        logs().env("MCPP_RULES", &rules),
        logs().current_dir(dir.path()),
        logs().env("XDG_CONFIG_HOME", home.path().to_str().unwrap()),
    ] {
        assert_eq!(failures(command), [Value::Null, "timeout".into()]);
    }
}

#[test]
#[ignore = "needs docker"]
fn rules_apply_to_containers_and_pipelines() {
    let (dir, docker) = (test_dir(), services::docker());
    let rules = write_file(dir.path(), "rules.yaml", example());
    let script = format!("printf '{LOG}'; exec sleep 600");
    let container = docker.deployment("rules", services::BUSYBOX).command(["sh", "-c", &script]).start();
    wait_until("the log", || container.text([""; 0]).contains("timeout"));
    let run = |args: &[&str]| {
        let command = mcpp(["--rules", &rules]).args(args).args([container.name(), "--host", docker.host()]);
        command.output().assert_code(0)
    };
    let metrics = run(&["metrics", "--format", "prometheus"]);
    assert!(metrics.text().contains("tool=\"ship\"} 2"), "{}", metrics.text());
    let report = run(&["doctor", "--format", "json"]).json_document()["deployments"][0].clone();
    assert_eq!((&report["program"], &report["calls"]["count"]), (&"Shop".into(), &2.into()));

    let pipeline = "sources: { in: { stdin: {} } }\nstages: [{ parse: auto }, { extract: tools }]\n\
                    sinks: { out: { console: {} } }\n\
                    tests: [{ name: t, input: 'Handled a in 1s: ok', expect: { out: [{ tool: a }] } }]\n";
    mcpp(["test", &write_file(dir.path(), "p.yaml", pipeline), "--rules", &rules]).output().assert_code(0);
}

#[test]
fn check_runs_the_samples() {
    let dir = test_dir();
    let check = |text: String, format: &str| {
        write_file(dir.path(), "r.yaml", text);
        mcpp(["check", "--rules", "r.yaml", "--format", format]).current_dir(dir.path()).output()
    };
    assert_eq!(check(example(), "text").assert_code(0).text(), "r.yaml: good\n");
    check("# programs:\n".to_owned(), "text").assert_code(0);
    let wrong = || example().replace("ship: [12]", "ship: [13]");
    check(wrong(), "text").assert_code(78).assert_stderr_contains("a sample of Shop gives `durations_ms");
    assert_eq!(check(wrong(), "json").assert_code(78).json_document()["files"][0]["file"], "r.yaml");
}

#[test]
fn invalid_file_stops_the_command_with_a_located_error() {
    let dir = test_dir();
    for (entry, message) in [
        ("rulez: []", "did you mean `rules`"),
        ("parser: serena", "parser"),
        ("detect: { log: [''] }", "an empty text detects every server"),
        ("rules: [{ phrase: 'a {tol}' }]", "unknown group `tol`"),
        ("rules: [{ phrase: '{tool} a' }]", "a phrase must start with text"),
        ("rules: [{ phrase: 'a {*}{tool}' }]", "a placeholder cannot follow"),
        ("rules: [{ phrase: a, regex: a }]", "both `phrase` and `regex`"),
        ("rules: [{ regex: '(' }]", "not a regular expression"),
        ("rules: [{ fields: { 'a?': b } }]", "matches every line"),
        ("rules: [{ fields: { a: '{duration:x}' } }]", "cannot be of type `x`"),
        ("rules: [{ phrase: a, outcome: okay }]", "unknown outcome `okay`"),
        ("rules: [{ phrase: a, kind: duration }]", "has no group `duration`"),
        ("rules: [{ phrase: a, notation: error }]", "for failures only"),
    ] {
        write_file(dir.path(), "r.yaml", format!("programs:\n  - name: a\n    {entry}\n"));
        let output = mcpp(["logs", "-", "--rules", "r.yaml"]).current_dir(dir.path()).stdin(LOG).output();
        output.assert_code(78).assert_stderr_contains(message).assert_stderr_contains("r.yaml:3:");
    }
    mcpp(["status", "--rules", "none.yaml"]).output().assert_code(1).assert_stderr_contains("none.yaml");
    // Commands that find no tool calls do not read the file.
    mcpp(["completions", "bash", "--rules", "none.yaml"]).output().assert_code(0);
}
