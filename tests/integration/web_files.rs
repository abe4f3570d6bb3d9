//! `mcpp dashboard FILE --web`, and the routes that search, count and download lines.

use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::peers::succeed;
use crate::harness::web::{Dashboard, cursor, run_in_browser};
use crate::harness::{mcpp, test_dir, write_file};

const FIXTURES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures");

fn open(dir: &Path, input: &str) -> Dashboard {
    Dashboard::start(
        mcpp(["dashboard", input, "--web", "127.0.0.1:0", "--data-dir", "data"]).current_dir(dir),
    )
}

fn list(value: &Value) -> &[Value] {
    value.as_array().unwrap_or_else(|| panic!("{value}"))
}

fn count(page: &Dashboard, params: &str) -> u64 {
    list(&page.get(&format!("histogram?{params}"))["totals"]).iter().filter_map(Value::as_u64).sum()
}

/// Pages from the last line to the first.
fn all_lines(page: &Dashboard, limit: usize) -> Vec<Value> {
    let mut all = Vec::new();
    loop {
        let part =
            page.get(&format!("lines?limit={limit}&before={}", all.first().map(cursor).unwrap_or_default()));
        all.splice(..0, list(&part["lines"]).to_vec());
        if part["has_older"] == false {
            return all;
        }
    }
}

#[test]
#[ignore = "needs browser"]
fn the_log_viewer_works_in_a_browser() {
    run_in_browser("--viewer");
}

#[test]
#[ignore = "needs curl"]
fn the_report_is_that_of_analyze_and_each_group_leads_to_its_errors() {
    let dir = test_dir();
    let path = format!("{FIXTURES}/incident.ndjson.gz");
    let page = open(dir.path(), &path);

    let report = &page.get("report")["data"]["report"];
    assert_eq!(*report, mcpp(["analyze", &path, "--redact", "--format=json"]).output().json_document());
    assert!(list(&report["error_groups"]).len() > 1);
    for group in list(&report["error_groups"]) {
        let [server, error, tool, frame] =
            ["server", "pattern", "tool", "frame"].map(|key| group[key].as_str().unwrap_or_default());
        assert_eq!(
            count(&page, &format!("server={server}&error={error}&tool={tool}&frame={frame}")),
            group["count"],
            "{group}"
        );
    }
    page.process.stop().assert_code(0);
}

#[test]
#[ignore = "slow; needs curl, python"]
fn every_export_has_each_record_once_and_opens_it() {
    let dir = test_dir();
    succeed(Command::new("python3").arg(format!("{FIXTURES}/exports/generate.py")).arg(dir.path()));

    for entry in Vec::from_iter(std::fs::read_dir(dir.path()).unwrap()) {
        let path = entry.unwrap().path();
        let page = open(dir.path(), path.to_str().unwrap());
        let lines = all_lines(&page, 50);
        let records = count(&page, "where=not event.kind == 'tool_call'");
        assert_eq!(records, page.get("report")["data"]["report"]["records"], "{path:?}");
        assert_eq!(lines.len() as u64, count(&page, ""), "{path:?}");

        let line = lines.iter().find(|line| line["folded"].is_object()).unwrap();
        let target = format!("record?at={}&server={}", cursor(line), line["server"].as_str().unwrap());
        assert_eq!(page.get(&target)["text"], line["text"], "{path:?}");
    }
}

#[test]
#[ignore = "needs curl"]
fn a_folder_shows_lines_without_times_and_out_of_order() {
    let dir = test_dir();
    std::fs::create_dir(dir.path().join("saved-logs")).unwrap();
    write_file(dir.path(), "saved-logs/a.log", "INFO one\nINFO two\nINFO three\n");
    write_file(
        dir.path(),
        "saved-logs/b.log",
        "2026-03-02T10:00:00Z INFO last\n2026-03-01T10:00:00Z INFO four\nINFO five\n",
    );
    let page = open(dir.path(), "saved-logs");

    let lines = all_lines(&page, 2);
    assert_eq!(
        Vec::from_iter(lines.iter().map(|line| &line["text"])),
        ["one", "two", "three", "four", "five", "last"]
    );
    for line in &lines {
        assert_eq!(page.get(&format!("record?at={}", cursor(line)))["text"], line["text"]);
    }
    assert_eq!(page.texts("server=saved-logs/b.log&since=1h"), ["last"]);
    assert_eq!(page.get("histogram")["servers"], json!(["saved-logs/a.log", "saved-logs/b.log"]));

    let elsewhere = test_dir();
    let path = dir.path().join("saved-logs/a.log").display().to_string();
    assert_eq!(open(elsewhere.path(), &path).texts(&format!("server={path}")).len(), 3);
}

#[test]
#[ignore = "needs curl"]
fn each_value_of_a_record_keeps_and_excludes_its_line() {
    let dir = test_dir();
    let record = json!({
        "level": "warn", "msg": "é got {\"a\":[1,\"x\\\\y\"]}", "id": 9_007_199_254_740_993_u64, "in": true, "a b": -1.5,
        "user": { "name": "o'\"b\"\n\\d", "tags": ["", 7] }, "raw": "r", "body": "{\"k\":\"v\"}",
    });
    write_file(dir.path(), "a.log", format!("{record}\nINFO other\n"));
    let page = open(dir.path(), "a.log");

    let line = &all_lines(&page, 9)[0];
    let mut nodes = list(&page.get(&format!("record?at={}", cursor(line)))["tree"]).to_vec();
    let mut checked = 0;
    while let Some(node) = nodes.pop() {
        nodes.extend_from_slice(list(&node["children"]));
        let Some(condition) = node["condition"].as_str() else { continue };
        assert_eq!(json!(page.texts(&format!("where={condition}"))), json!([line["text"]]), "{condition}");
        assert_eq!(page.texts(&format!("where=not {condition}")), ["other"], "{condition}");
        checked += 1;
    }
    assert_eq!(checked, 13);
}

#[test]
#[ignore = "needs curl"]
fn a_download_has_whole_masked_records_and_says_what_it_lacks() {
    let dir = test_dir();
    let long = "x ".repeat(3000);
    let lines = (0..1500).map(|n| format!("2026-03-01T10:00:00Z INFO line {n} password=hunter22\n"));
    write_file(
        dir.path(),
        "a.log",
        String::from_iter(lines) + &format!("2026-03-01T09:00:00Z ERROR {long}end\n"),
    );
    let page = open(dir.path(), "a.log");

    let text = page.get_text("download?zone=Asia/Tokyo");
    assert!(text.starts_with(&format!("2026-03-01 18:00:00.000+09:00 a.log ERROR {long}end\n")));
    assert!(text.ends_with("INFO line 1499 password=********\n") && text.lines().count() == 1501);
    let export = page.get_text("download?format=ndjson&level=INFO&q=NOT 1499");
    assert!(export.lines().count() == 1499 && !export.contains("hunter"));
    assert!(export.lines().all(|line| serde_json::from_str::<Value>(line).unwrap()["deployment"] == "a.log"));

    write_file(
        dir.path(),
        "cut.gz",
        &std::fs::read(format!("{FIXTURES}/incident.ndjson.gz")).unwrap()[..20_000],
    );
    let page = open(dir.path(), "cut.gz");
    for format in ["text", "ndjson"] {
        let text = page.get_text(&format!("download?format={format}"));
        assert!(text.lines().next_back().unwrap().contains("this download is incomplete"));
    }
}

#[test]
#[ignore = "needs curl"]
fn searches_find_the_same_lines_in_a_rotated_log_and_in_its_export() {
    let dir = test_dir();
    write_file(
        dir.path(),
        "a.log.1",
        "2026-03-01T10:00:01Z WARNING a disk full\n2026-03-01T10:15:01Z INFO b user=bob status=200\n",
    );
    write_file(
        dir.path(),
        "a.log",
        "2026-03-01T10:15:01Z INFO c user=bobby status=500\n2026-03-01T10:30:01Z CRITICAL d\n",
    );
    write_file(dir.path(), "export.ndjson", open(dir.path(), "./a.log*").get_text("download?format=ndjson"));

    for input in ["./a.log*", "export.ndjson"] {
        let page = open(dir.path(), input);
        for (search, expected) in [
            ("", "abcd"),
            ("WARNING OR critical", "ad"),
            ("ERROR|WARNING", "a"),
            ("-WARNING", "bcd"),
            ("\"WARNING a disk\"", "a"),
            ("WARNING -\"disk full\"", ""),
            ("-status=200", "acd"),
            ("-user=bob", "acd"),
            ("10:00:01", "a"),
            ("10:00:01 OR 10:30:01", "ad"),
            ("NOT 10:15", "ad"),
            ("-(disk full)", "bcd"),
            ("level:warn,fatal", "ad"),
            ("19:30:01.000&zone=Asia/Tokyo", "d"),
            ("2025-01-01T10:00:01Z", ""),
        ] {
            let found = page.texts(&format!("q={search}"));
            assert_eq!(
                String::from_iter(found.iter().map(|text| &text[..1])),
                expected,
                "{search} in {input}"
            );
        }
    }
}

#[test]
fn input_that_the_page_cannot_show_is_refused_with_a_remedy() {
    let dir = test_dir();
    write_file(dir.path(), "a.log", "INFO one\n");
    for (line, code, message) in [
        ("dashboard a.log", 2, "add --web"),
        ("dashboard - --web 127.0.0.1:0", 2, "save it as a file"),
        ("dashboard a.log shop --web 127.0.0.1:0", 2, "either files or deployments"),
        ("dashboard ./b.log --web 127.0.0.1:0", 1, "b.log"),
    ] {
        mcpp(line.split(' '))
            .current_dir(dir.path())
            .output()
            .assert_code(code)
            .assert_stderr_contains(message);
    }
}

#[test]
fn the_variables_of_other_commands_name_no_files() {
    let command = ["FILE", "DESKTOP", "SINCE", "TIMEZONE", "NO_SEEK", "TIME_FIELD"]
        .iter()
        .fold(mcpp(["dashboard"]), |command, name| command.env(format!("MCPP_{name}").as_str(), "1"));
    command.output().assert_code(2).assert_stderr_contains("needs a terminal");
}
