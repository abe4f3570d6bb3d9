//! The JSON of several files says which file each record is from, and has the servers of those files.

use std::collections::BTreeMap;
use std::path::Path;

use serde_json::json;

use crate::harness::{mcpp, test_dir, write_file};

/// Each file with its server, and whether its lines have times. The n-th has n calls.
const FILES: [(&str, &str, bool); 7] = [
    ("a/app.log", "a/app.log", true),
    ("a/app.log.1", "a/app.log", true),
    ("b/app.log", "b/app.log", true),
    ("b/shop.2026-05-03.log", "b/shop.log", true),
    ("b/shop.2026-05-04.log", "b/shop.log", true),
    ("b/untimed.log", "b/untimed.log", false),
    ("b/mcp-mail-0504-100000-0a1b2c3d.log", "mail", true),
];

/// Writes the files below `logs`, and returns the calls of each server.
fn write_logs(dir: &Path) -> BTreeMap<&'static str, u64> {
    let mut calls = BTreeMap::new();
    for (count, (name, server, has_times)) in (1..).zip(FILES) {
        let line = |number| {
            let mut call =
                json!({ "level": "info", "msg": name, "tool": "pay", "isError": false, "duration_ms": 5 });
            if has_times {
                call["time"] = json!(format!("2026-05-04T10:{:02}:{number:02}Z", 30 - count));
            }
            format!("{call}\n")
        };
        std::fs::create_dir_all(dir.join("logs").join(name).parent().unwrap()).unwrap();
        write_file(&dir.join("logs"), name, String::from_iter((0..count).map(line)));
        *calls.entry(server).or_default() += count;
    }
    calls
}

fn calls_by_server(dir: &Path, inputs: &[&str]) -> BTreeMap<String, u64> {
    let command = mcpp(["analyze", "--format=json"]).args(inputs).current_dir(dir);
    let report = command.output().assert_code(0).json_document();
    let rows = report["tools"].as_array().unwrap().iter();
    rows.map(|row| (row["server"].as_str().unwrap().to_owned(), row["calls"].as_u64().unwrap())).collect()
}

#[test]
fn an_export_has_the_servers_and_the_files_of_its_inputs() {
    let dir = test_dir();
    let expected = write_logs(dir.path());
    let mut bundle = tar::Builder::new(Vec::new());
    bundle.append_dir_all("logs", dir.path().join("logs")).unwrap();
    write_file(dir.path(), "all.tar", bundle.into_inner().unwrap());

    for inputs in [&["logs/"][..], &["logs/*/*"], &["logs/a/", "logs/b/*.log"], &["all.tar"]] {
        let export = |inputs: &[&str], to: &str| {
            let output = mcpp(["logs", "--format=json"]).args(inputs).current_dir(dir.path()).output();
            write_file(dir.path(), to, &output.stdout);
            output.assert_code(0).json()
        };
        let events = export(inputs, "once.ndjson");
        for event in &events {
            let name = event["message"].as_str().unwrap().trim_end_matches(".1");
            assert!(event["@file"].as_str().unwrap().trim_end_matches(".1").ends_with(name), "{event}");
        }
        assert_eq!(export(&["./once.*"], "twice.ndjson"), events);

        let servers = calls_by_server(dir.path(), inputs);
        assert_eq!(servers.len(), expected.len(), "{servers:?}");
        for (server, calls) in &expected {
            assert!(servers.iter().any(|(name, own)| name.ends_with(server) && own == calls), "{servers:?}");
        }
        assert_eq!(calls_by_server(dir.path(), &["once.ndjson"]), servers);
    }
}

#[test]
fn the_json_of_one_log_has_no_names() {
    let dir = test_dir();
    write_logs(dir.path());
    let path = dir.path().join("logs/b/app.log");

    for input in ["logs/b/app.log", "./logs/a/../b/app.log", path.to_str().unwrap(), "-"] {
        let command = mcpp(["logs", "--format=json", input]).current_dir(dir.path());
        let events = command.stdin(std::fs::read(&path).unwrap()).output().assert_code(0).json();
        assert_eq!(
            (events.len(), events[0].get("@file"), events[0].get("deployment")),
            (3, None, None),
            "{input}"
        );
    }
}
