//! Every reading command takes every kind of input, with the same flags, and finds the same calls.

use std::io::Write as _;
use std::path::Path;

use serde_json::{Value, json};

use crate::harness::peers::ObjectStore;
use crate::harness::services::{docker, unique};
use crate::harness::{Mcpp, ProcessOutput, mcpp, test_dir, write_file};

/// The calls in the log, one in each minute from 12:00.
const CALLS: u64 = 6;

/// Fires once for each order, and so for each call.
const ALERTS: &str = "defaults: false\nalerts:\n  - { name: call, logs: exists(tool.duration), by: [order], more_than: 0, within: 1m }\n";

fn stamp(minute: u64) -> String {
    format!("2026-03-10T12:0{minute}:00Z")
}

fn line(minute: u64) -> String {
    let mut call = json!({ "level": "info", "message": "tool call completed", "tool": "ship", "duration_ms": 20 + minute });
    call["time"] = stamp(minute).into();
    call["order"] = format!("o{minute}").into();
    call.to_string()
}

fn log() -> String {
    (0..CALLS).map(|minute| line(minute) + "\n").collect()
}

fn sum(list: &Value, pointer: &str) -> u64 {
    list.as_array().unwrap().iter().filter_map(|one| one.pointer(pointer)?.as_u64()).sum()
}

fn calls_in(command: &str, output: &ProcessOutput) -> u64 {
    let count = |key: &str, value: Value| output.json().iter().filter(|one| one[key] == value).count() as u64;
    match command {
        "logs" => count("tool_call", true.into()),
        "analyze" => sum(&output.json_document()["tools"], "/calls"),
        "query" => output.json_document()["count"].as_u64().unwrap(),
        "doctor" => sum(&output.json_document()["deployments"], "/calls/count"),
        "metrics" => sum(&output.json_document()["deployments"], "/tool_calls"),
        _ => count("event", "firing".into()),
    }
}

/// Asserts that each command finds `expected` calls with these arguments.
fn assert_calls(dir: &Path, arguments: &[&str], expected: u64, prepare: impl Fn(Mcpp) -> Mcpp) {
    write_file(dir, "alerts.yaml", ALERTS);
    for words in [
        &["logs"][..],
        &["analyze"],
        &["query", "where exists(tool.duration) | stats count()"],
        &["doctor"],
        &["metrics"],
        &["alerts", "test", "alerts.yaml"],
    ] {
        let command = mcpp(words).args(["--format", "json"]).args(arguments).current_dir(dir);
        let output = prepare(command).output().assert_code(0);
        assert_eq!(calls_in(words[0], &output), expected, "{words:?} {arguments:?}");
    }
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[test]
fn files_folders_exports_and_pipes_give_the_same_calls() {
    let dir = test_dir();
    let rows = (0..CALLS)
        .rev()
        .map(|minute| format!("{},shop,\"{}\"\n", stamp(minute), line(minute).replace('"', "\"\"")));
    let table = "@timestamp,@logStream,@message\n".to_owned() + &String::from_iter(rows);
    std::fs::create_dir(dir.path().join("kept")).unwrap();
    for name in ["shop.log", "kept/shop.log", "output"] {
        write_file(dir.path(), name, log());
    }
    write_file(dir.path(), "old.log.gz", gzip(&log()));
    write_file(dir.path(), "export.csv", &table);

    for arguments in [
        &["shop.log"][..],
        &["kept/"],
        &["--file", "kept"],
        &["--file", "output"],
        &["s*.log"],
        &["old.log.gz"],
        &["export.csv"],
    ] {
        assert_calls(dir.path(), arguments, CALLS, |command| command);
    }
    let servers =
        mcpp(["metrics", "export.csv", "--format=json"]).current_dir(dir.path()).output().json_document();
    assert_eq!(servers["deployments"].as_array().unwrap().len(), 1, "{servers}");
    assert_calls(dir.path(), &["-"], CALLS, |command| command.stdin(log()));
    assert_calls(dir.path(), &["--file", "-"], CALLS, |command| command.stdin(table.clone()));
}

#[test]
fn period_zone_condition_and_masking_select_the_same_calls() {
    let dir = test_dir();
    write_file(
        dir.path(),
        "shop.log",
        log().replace("\"order\"", "\"password\":\"hunter2hunter2\",\"order\""),
    );
    write_file(dir.path(), "local.log", log().replace("00Z", "00"));

    for (arguments, expected) in [
        (&["shop.log", "--since", "2026-03-10T13:01:30", "--until", "2026-03-10T13:04:30"][..], 3),
        (&["shop.log", "--since", "2026-03-10T12:03:30", "--utc"], 2),
        (&["local.log", "--timezone", "+02:00", "--until", "2026-03-10T10:00:30Z"], 1),
        (&["shop.log", "--where", "tool_duration_ms >= 22"], 4),
        (&["shop.log", "--where", "tool_duration_ms >= 22ms"], 4),
        (&["shop.log", "--redact", "--where", "password != \"hunter2hunter2\""], CALLS),
    ] {
        assert_calls(dir.path(), arguments, expected, |command| command.env("TZ", "Europe/Berlin"));
    }
}

#[test]
#[ignore = "needs peers"]
fn an_archive_gives_the_same_calls() {
    let store = ObjectStore::start();
    store.put("kept/shop.log.gz", gzip(&log()));
    assert_calls(test_dir().path(), &["s3://logs/kept/"], CALLS, |command| store.sign_in(command, "key"));
}

#[test]
#[ignore = "needs docker"]
fn a_container_and_its_compose_service_give_the_same_calls() {
    let engine = docker();
    let project = unique("project");
    let service = unique("service");
    let start = |service: &str, script: &str| {
        let container = engine.shell(format!("{project}-{service}-1"), script);
        container
            .label("com.docker.compose.project", &project)
            .label("com.docker.compose.service", service)
            .start()
    };
    let server = start(&service, &format!("printf %s '{}'", log()));
    let cache = start("cache", "echo ready to accept connections");
    let quiet = start("quiet", "echo POST /mcp 200");
    for container in [&server, &cache, &quiet] {
        container.wait();
    }

    let on_engine = |command: Mcpp| command.env("DOCKER_HOST", engine.host());
    for arguments in [&[server.name()][..], &[&service], &["--project", &project]] {
        assert_calls(test_dir().path(), arguments, CALLS, on_engine);
    }
    assert_calls(test_dir().path(), &[&service, "--where", "tool_duration_ms >= 22"], 4, on_engine);
    on_engine(mcpp(["stop", &service])).output().assert_code(1).assert_stderr_contains("no deployment");

    let report = on_engine(mcpp(["doctor", "--project", &project, "--format=json"])).output().json_document();
    let [of_cache, of_quiet, of_server] = &report["deployments"].as_array().unwrap()[..] else {
        panic!("{report}")
    };
    assert_eq!(of_cache["fixes"], json!([]));
    assert_ne!(of_quiet["fixes"], json!([]));
    assert_eq!(
        of_server["fixes"].as_array().unwrap().last().unwrap()["paste"],
        format!("services:\n  {service}:\n    labels:\n      mcpp.collect: \"true\"")
    );
}

#[test]
fn a_variable_for_logs_changes_no_count_of_another_command() {
    let dir = test_dir();
    let path = write_file(dir.path(), "shop.log", log());
    for command in ["metrics", "doctor"] {
        let run = mcpp([command, &path, "--format=json"])
            .env("MCPP_WHERE", "level >= ERROR")
            .env("MCPP_UNTIL", "2020-01-01");
        assert_eq!(calls_in(command, &run.output().assert_code(0)), CALLS);
    }
}

#[test]
fn a_condition_names_the_record_of_an_export_unless_it_is_not_unwrapped() {
    let payload = json!({ "message": "paid", "user": "ada" });
    let export = json!({ "insertId": "a", "logName": "projects/p/logs/a", "timestamp": stamp(0), "jsonPayload": payload });
    for (name, flags, expected) in
        [("user", &[][..], 1), ("jsonPayload.user", &[], 0), ("jsonPayload.user", &["--no-unwrap"], 1)]
    {
        let condition = format!("{name} == \"ada\"");
        let logs = mcpp(["logs", "-", "--format=json", "--where", &condition]).args(flags);
        assert_eq!(logs.stdin(format!("{export}\n")).output().json().len(), expected, "{name} {flags:?}");
    }
}

#[test]
fn a_missing_file_among_others_is_named() {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", log());
    for command in ["analyze", "doctor", "metrics"] {
        let run = mcpp([command, "shop.log", "no*.log"]).current_dir(dir.path());
        run.output().assert_code(1).assert_stderr_contains("no*.log");
    }
}

#[test]
fn links_that_lead_back_into_a_folder_are_followed_once() {
    let dir = test_dir();
    for folder in ["logs/a", "logs/b"] {
        std::fs::create_dir_all(dir.path().join(folder)).unwrap();
    }
    write_file(dir.path(), "logs/a/shop.log", log());
    for (link, target) in
        [("current", "."), ("latest", "."), ("a/next", "../b"), ("b/last", "../a"), ("b/up", "..")]
    {
        std::os::unix::fs::symlink(target, dir.path().join("logs").join(link)).unwrap();
    }
    assert_calls(dir.path(), &["logs/"], CALLS, |command| command);
}

#[test]
fn a_folder_that_cannot_be_listed_fails_a_report_and_a_check() {
    use std::os::unix::fs::PermissionsExt as _;

    let dir = test_dir();
    let closed = dir.path().join("logs/closed");
    std::fs::create_dir_all(&closed).unwrap();
    write_file(dir.path(), "logs/shop.log", log());
    write_file(&closed, "till.log", log());

    for (words, mode) in
        [&["analyze", "logs/"][..], &["doctor", "logs/"], &["logs", "logs/", "--fail-on", "level >= FATAL"]]
            .into_iter()
            .zip([0o000, 0o400, 0o600])
    {
        std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(mode)).unwrap();
        let run = mcpp(words).without_privileges().current_dir(dir.path());
        run.output().assert_code(1).assert_stderr_contains("cannot read directory");
    }
    std::fs::set_permissions(&closed, std::fs::Permissions::from_mode(0o700)).unwrap();
}

#[test]
#[cfg(target_os = "linux")]
fn a_file_whose_name_is_not_utf8_fails_a_report() {
    use std::os::unix::ffi::OsStrExt as _;

    let dir = test_dir();
    std::fs::create_dir(dir.path().join("logs")).unwrap();
    std::fs::write(dir.path().join(std::ffi::OsStr::from_bytes(b"logs/caf\xe9.log")), log()).unwrap();
    write_file(dir.path(), "logs/shop.log", log());
    mcpp(["analyze", "logs/"])
        .current_dir(dir.path())
        .output()
        .assert_code(1)
        .assert_stderr_contains("not UTF-8");
}

#[test]
fn the_working_directory_is_no_pattern_and_a_final_slash_matches_no_file() {
    let dir = test_dir();
    for (folder, text) in [("[prod]/logs", log()), ("p/logs", log().repeat(2))] {
        std::fs::create_dir_all(dir.path().join(folder)).unwrap();
        write_file(&dir.path().join(folder), "shop.log", text);
    }
    assert_calls(&dir.path().join("[prod]"), &["logs/"], CALLS, |command| command);
    mcpp(["analyze", "p/logs/*/"]).current_dir(dir.path()).output().assert_code(1);
}

#[test]
fn compressed_utf16_is_read() {
    let mut packed = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    packed.write_all(b"\xff\xfea\0\n\0").unwrap();
    let output = mcpp(["logs", "-", "--format", "raw"]).stdin(packed.finish().unwrap()).output();
    assert_eq!(output.assert_code(0).text(), "a\n");
}

#[test]
fn a_bound_within_a_clock_change_is_explained() {
    let since = |time| mcpp(["logs", "-", "--since", time]).env("TZ", "Europe/Berlin").stdin(log()).output();
    since("2026-10-25T02:20").assert_code(0).assert_stderr_contains("a clock change repeats --since");
    since("2026-03-29T02:20").assert_code(2).assert_stderr_contains("a clock change skips");
    assert!(!since("2026-10-25T03:20").stderr.contains("clock change"));
}

#[test]
fn the_parts_of_a_long_line_lose_their_repeated_times() {
    let (time, part) = ("2026-03-10T03:00:00.123456789Z ", "x".repeat(16 << 10));
    let output =
        mcpp(["logs", "-", "--format=json"]).stdin(format!("{time}{part}{time}{part}{time}end\n")).output();
    assert_eq!(output.json()[0]["message"], format!("{part}{part}end"));
}

#[test]
fn metrics_keep_the_calls_of_a_tool_that_was_idle_for_months() {
    let old = line(0).replace("2026-03", "2025-03").replace("ship", "pack");
    let output = mcpp(["metrics", "-", "--format=json"]).stdin(format!("{old}\n{}", log())).output();
    assert_eq!(calls_in("metrics", &output.assert_code(0)), CALLS + 1);
}

#[test]
fn metrics_count_a_deployment_that_is_named_like_its_log() {
    let output = mcpp(["metrics", "-", "--as", "stdin", "--format=json"]).stdin(log()).output();
    assert_eq!(calls_in("metrics", &output.assert_code(0)), CALLS);
}

#[test]
fn a_broken_alerts_file_is_not_taken_for_a_log() {
    let dir = test_dir();
    let path = write_file(dir.path(), "shop.log", log());
    for text in [r#"{"alerts": {"a": {"when": "level >= ERROR"}}"#, r#"{"alert": {}}"#] {
        mcpp(["alerts", "test", &write_file(dir.path(), "rules.json", text), &path]).output().assert_code(78);
    }
}

#[test]
fn a_word_that_names_a_folder_is_explained_and_not_read_in_place_of_a_deployment() {
    let dir = test_dir();
    std::fs::create_dir(dir.path().join("shop")).unwrap();
    for command in ["logs", "doctor", "metrics"] {
        let run = mcpp([command, "shop", "--host", "unix:///nonexistent.sock"]).current_dir(dir.path());
        run.output().assert_code(1).assert_stderr_contains("use --file shop");
    }
}

#[test]
fn the_format_table_is_text() {
    let dir = test_dir();
    let path = write_file(dir.path(), "shop.log", log());
    for words in
        [&["logs"][..], &["analyze"], &["query", "head 1"], &["doctor"], &["metrics"], &["alerts", "test"]]
    {
        let text =
            |name| mcpp(words).args([&path, "--format", name]).output().assert_code(0).text().to_owned();
        assert_eq!(text("table"), text("text"), "{words:?}");
    }
}

#[test]
fn logs_shows_times_and_reads_a_bound_in_a_named_zone() {
    let run = mcpp(["logs", "-", "--zone", "Asia/Tokyo", "--since", "2026-03-10T21:05"]).env("TZ", "UTC");
    let output = run.stdin(log()).output().assert_no_stderr();
    assert!(output.text().lines().nth(1).unwrap().contains("21:05:00"), "{}", output.text());
}

#[test]
fn check_takes_each_kind_of_file() {
    let dir = test_dir();
    let files = [
        ("a.yaml", "sources: { in: { stdin: {} } }\nsinks: { out: { console: { format: text } } }\n"),
        ("b.yaml", ALERTS),
        ("c.json", r#"{"deployments": ["shop"]}"#),
        ("d.yaml", "programs: []\n"),
    ];
    for (name, text) in files {
        write_file(dir.path(), name, text);
    }
    let check = || mcpp(["check"]).args(files.map(|(name, _)| name)).current_dir(dir.path()).output();

    let output = check().assert_code(0);
    assert!(
        files.iter().all(|(name, _)| output.text().contains(&format!("{name}: good"))),
        "{}",
        output.text()
    );
    write_file(dir.path(), "b.yaml", ALERTS.replace("within", "withn"));
    check().assert_code(78).assert_stderr_contains("did you mean `within`");
}
