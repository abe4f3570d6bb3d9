//! The `file` sink with fields and dates in its path.

use std::collections::BTreeMap;
use std::fs::File;
use std::time::{Duration, SystemTime};

use serde_json::json;

use crate::harness::forwarder::Forwarder;
use crate::harness::{append, export, mcpp, test_dir, wait_until, write_file};

fn line(day: u32, app: &str, number: u32) -> String {
    format!(
        "{}\n",
        json!({ "time": format!("2026-01-{day:02}T10:00:00Z"), "app": app, "msg": format!("<<n-{number}>>") })
    )
}

/// The text of each visible file below `out`.
fn files(forwarder: &Forwarder) -> BTreeMap<String, String> {
    let out = forwarder.dir.path().join("out");
    let paths =
        glob::glob(&format!("{}/**/[!.]*", out.display())).unwrap().flatten().filter(|path| path.is_file());
    paths
        .map(|path| {
            (path.strip_prefix(&out).unwrap().display().to_string(), std::fs::read_to_string(path).unwrap())
        })
        .collect()
}

#[test]
fn log_text_stays_in_the_folder_and_out_of_other_files() {
    let long = "x".repeat(5000);
    let log =
        ["shop", "..", "../../a", "/etc", "a\0\n", "", "mine", &long].map(|app| line(2, app, 0)).concat();
    let forwarder = Forwarder::new(json!({ "file": { "path": "out/{app}/%F.json" } }), &log);
    write_file(forwarder.dir.path(), "out/mine/2026-01-02.json", "notes");
    forwarder.once().output().assert_code(0).assert_stderr_contains("has not created mine/");

    let mut files = files(&forwarder);
    assert_eq!(files.remove("mine/2026-01-02.json").unwrap(), "notes");
    assert!(files.values().all(|text| export::numbers("n", text) == [0]));
    assert!(files.pop_last().unwrap().0.starts_with("xxx"));
    let folders = ["%2E.%2F..%2Fa/", "%2E./", "%2Fetc/", "a%00%0A/", "mine/mcpp-", "shop/", "unknown/"];
    assert_eq!(Vec::from_iter(files.into_keys()), folders.map(|folder| format!("{folder}2026-01-02.json")));
}

#[test]
fn kills_double_no_event_although_the_files_exceed_the_open_ones() {
    let forwarder =
        Forwarder::new(json!({ "file": { "path": "out/{app}.json", "rotate": { "size": "512B" } } }), "");
    for (round, (point, count)) in
        (0..).zip([("file-half-written", 300), ("file-written", 350), ("file-renamed", 5)])
    {
        let numbers = 800 * round..800 * (round + 1);
        let log = String::from_iter(numbers.map(|number| line(2, &(number % 400).to_string(), number)));
        append(forwarder.dir.path().join("app.log"), log);
        forwarder.once().max_open_files(128).failpoint(point, count).output().assert_aborted_at(point);
    }
    forwarder.once().max_open_files(128).output().assert_code(0);

    let text = String::from_iter(files(&forwarder).into_values());
    let mut numbers = export::numbers("n", &text);
    numbers.sort_unstable();
    assert_eq!(numbers, Vec::from_iter(0..2400));
    export::assert_unique_ids(&export::parse(text.as_bytes()));
}

#[test]
fn files_that_were_closed_for_others_are_synced_later() {
    let log = String::from_iter((0..100).map(|number| line(2, &number.to_string(), number)));
    let forwarder = Forwarder::new(json!({ "file": { "path": "out/{app}.json" } }), &log);

    // Only eight files stay open.
    let output = forwarder.once().max_open_files(128).failpoint("file-synced", 100).output();

    output.assert_aborted_at("file-synced");
}

#[test]
fn retention_spans_the_sinks_own_files_of_all_days() {
    for limit in [json!({ "max_age": "60h" }), json!({ "max_total_size": "20B" })] {
        let log = String::from_iter((1..5).map(|day| line(day, "shop", day)));
        let forwarder = Forwarder::new(
            json!({ "file": { "path": "out/%d/{app}", "format": "{message}", "rotate": limit } }),
            &log,
        );
        forwarder.once().output().assert_code(0);
        let out = forwarder.dir.path().join("out");
        write_file(&out, "01/notes", "mine");
        for (name, days) in [("01/notes", 9), ("01/shop", 4), ("02/shop", 3), ("03/shop", 2), ("04/shop", 1)]
        {
            File::open(out.join(name))
                .unwrap()
                .set_modified(SystemTime::now() - Duration::from_hours(24 * days))
                .unwrap();
        }

        forwarder.once().output().assert_code(0);
        assert_eq!(Vec::from_iter(files(&forwarder).into_keys()), ["01/notes", "03/shop", "04/shop"]);
        assert!(!out.join("02").exists());
    }
}

#[test]
fn no_value_can_make_an_output_file_an_input() {
    for (input, code) in [
        ("out/app*/2020-02/*.log", 78),
        ("**/today.log", 78),
        ("out/*/*/*.txt", 0),
        ("out/*/old/*.log", 0),
        ("in/*/*.log", 0),
    ] {
        let dir = test_dir();
        let pipeline = format!(
            "sources: {{ in: {{ file: {{ paths: ['{input}'] }} }} }}\nsinks: {{ out: {{ file: {{ path: 'out/{{message}}/%Y-%m/{{message}}.log' }} }} }}"
        );
        mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline)]).output().assert_code(code);
    }
}

#[test]
fn a_restart_with_limits_keeps_the_files_in_use() {
    let apps = ["web", "web.1", "web.2", "web.3"];
    let forwarder =
        Forwarder::new(json!({ "file": { "path": "out/{app}" } }), &apps.map(|app| line(2, app, 0)).concat());
    forwarder.once().output().assert_code(0);

    let path = forwarder.dir.path().join("out/{app}");
    let rotate = json!({ "size": "4KiB", "keep": 1, "max_total_size": "20B" });
    Forwarder::new(json!({ "file": { "path": path, "rotate": rotate } }), &line(2, "web", 1))
        .once()
        .output()
        .assert_code(0);

    let files = files(&forwarder);
    assert_eq!(export::numbers("n", &files["web"]), [0, 1]);
    assert_eq!(Vec::from_iter(files.into_keys()), apps);
}

#[test]
fn a_removed_folder_is_created_again() {
    let forwarder = Forwarder::new(json!({ "file": { "path": "out/{app}/log" } }), &line(2, "web", 0));
    let has =
        |number| files(&forwarder).get("web/log").is_some_and(|text| export::numbers("n", text) == [number]);
    let running = forwarder.follow().start();
    wait_until("the first event", || has(0));

    std::fs::remove_dir_all(forwarder.dir.path().join("out")).unwrap();
    append(forwarder.dir.path().join("app.log"), line(2, "web", 1));
    wait_until("the second event", || has(1));
    drop(running);

    append(forwarder.dir.path().join("app.log"), line(2, "web", 2));
    forwarder.once().output().assert_code(0);
    assert_eq!(Vec::from_iter(files(&forwarder).into_keys()), ["web/log"]);
}

#[test]
fn only_retention_removes_a_folder() {
    let forwarder = Forwarder::new(json!({ "file": { "path": "out/{app}/log" } }), &line(2, "web", 0));
    let folder = forwarder.dir.path().join("out/web");
    forwarder.once().output().assert_code(0);
    std::fs::remove_file(folder.join("log")).unwrap();

    forwarder.once().output().assert_code(0);
    assert!(folder.exists());
}

#[test]
fn check_warns_if_a_value_can_name_another_sinks_file() {
    let dir = test_dir();
    let sinks = json!({ "a": { "file": { "path": "out/{message}.log" } }, "b": { "file": { "path": "out/errors.log" } } });
    let pipeline = json!({ "sources": { "in": { "stdin": {} } }, "sinks": sinks });
    mcpp(["check", &write_file(dir.path(), "p.yaml", pipeline.to_string())])
        .output()
        .assert_stderr_contains("its own folder");
}
