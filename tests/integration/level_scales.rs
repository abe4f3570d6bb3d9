//! Digits as levels: the log decides their scale, and a guess is said.

use std::path::Path;

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::{ProcessOutput, append, mcpp, test_dir, write_file};

fn record(level: usize, number: usize) -> String {
    let time = 1_773_111_600 + number;
    let message = if level <= 3 { "database" } else { "request" };
    json!({ "time": time, "level": level, "message": format!("{message} {number}") }).to_string()
}

fn log_of(levels: &[usize]) -> String {
    levels.iter().enumerate().map(|(number, level)| record(*level, number) + "\n").collect()
}

/// Runs a pipeline on `shop.log`, from where its last run has ended.
fn forward(dir: &Path, stages: &Value) -> ProcessOutput {
    let pipeline = json!({
        "sources": { "shop": { "file": { "paths": ["shop.log"] } } },
        "stages": stages,
        "sinks": { "pager": { "console": { "format": "json" } } },
    });
    let path = write_file(dir, "errors.yaml", pipeline.to_string());
    mcpp(["run", &path, "--once", "--data-dir", "data"]).current_dir(dir).output().assert_code(0)
}

/// The severities of RFC 5424 from "error" on are 3 to 0.
#[test]
fn a_pipeline_forwards_syslogs_errors_through_any_route_and_after_a_restart() {
    for seed in 0..12 {
        let choices = &mut Choices(seed << 32);
        let mut levels = Vec::from_iter((0..50).map(|_| choices.pick(&[4, 6, 7])));
        levels.extend((0..20).map(|_| choices.below(4)));

        // The word lets the prefilter skip the records that show the scale.
        let filter = json!({ "filter": choices.pick(&["level >= ERROR", "level >= ERROR and message contains 'database'"]) });
        let mut stages = json!([{ "parse": "auto" }, filter]);
        let mut lines = vec!["2026-03-10 03:00:00 INFO ready\n".to_owned()];
        for (number, level) in levels.iter().enumerate() {
            let line = record(*level, number);
            let time = format!("2026-03-10T03:{:02}:{:02}.5Z", number / 60, number % 60);
            let stream = if *level <= 3 { "stderr" } else { "stdout" };
            lines.push(match seed % 4 {
                0 => line + "\n",
                1 => format!("{}\n", json!({ "log": line + "\n", "stream": stream, "time": time })),
                2 => format!("{time} {stream} F {line}\n"),
                _ => format!("{}\n", json!({ "inner": line })),
            });
        }
        match seed % 4 {
            0 => {}
            1 | 2 => drop(lines.remove(0)),
            _ => stages = json!([{ "parse": "auto" }, { "parse": { "field": "inner" } }, filter]),
        }

        let dir = test_dir();
        let (earlier, later) = lines.split_at(lines.len() - 20 + choices.below(2) * 10);
        let path = write_file(dir.path(), "shop.log", earlier.concat());
        let mut found = forward(dir.path(), &stages).messages();
        append(&path, later.concat());
        found.extend(forward(dir.path(), &stages).messages());

        let expected = Vec::from_iter((50..70).map(|number| format!("database {number}")));
        assert_eq!(found, expected, "seed {seed}");
    }
}

#[test]
fn a_pipeline_says_that_it_has_misread_the_records_before_the_scale() {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", log_of(&[2, 6, 1]));
    let done = forward(dir.path(), &json!([{ "parse": "auto" }, { "filter": "level >= ERROR" }]));
    assert_eq!(done.assert_stderr_contains("earlier records at 0, 1 or 2").messages(), ["database 2"]);
}

#[test]
fn a_search_for_a_word_keeps_the_scale_of_the_text_that_it_skips() {
    let filler = format!("2026-03-10 03:00:00 INFO {}\n", "x".repeat(1000)).repeat(1500);
    let dir = test_dir();
    let path =
        write_file(dir.path(), "shop.log", [filler.clone(), log_of(&[6]), filler, log_of(&[1])].concat());

    let query = "where message contains 'database' and level >= ERROR | stats count()";
    assert_eq!(mcpp(["query", query, &path, "--format=json"]).output().json_document()["count"], 1);
}

#[test]
fn a_log_that_counts_upwards_has_no_errors() {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", log_of(&[[0, 1].repeat(25), vec![6, 0, 1]].concat()));
    assert_eq!(forward(dir.path(), &json!([{ "parse": "auto" }, { "filter": "level >= ERROR" }])).text(), "");
}

#[test]
fn a_guess_is_said_and_fails_a_check() {
    for (log, is_guess, code) in [
        (r#"{"time":1773111600,"priority":3,"msg":"job queued"}"#.to_owned(), true, 4),
        (r#"{"time":1773111600,"PRIORITY":"3","MESSAGE":"down"}"#.to_owned(), false, 4),
        (log_of(&[4, 5, 6, 7]), false, 0),
        (log_of(&[4, 5]), true, 1),
        (log_of(&[0, 1, 1]), true, 1),
        (log_of(&[6, 1]), false, 4),
        (log_of(&[1, 6]), true, 1),
        (log_of(&[2, 6]), false, 1),
        (log_of(&[0, 1, 2]), true, 1),
        // Upwards the 4 is an error, and downwards the 1.
        (log_of(&[1, 4]), true, 1),
        (log_of(&[vec![1; 30], vec![6, 0]].concat()), true, 1),
    ] {
        let dir = test_dir();
        let path = write_file(dir.path(), "shop.log", &log);
        for words in [&["analyze"][..], &["logs", "--format=json"], &["query", "stats count() by level"]] {
            let stderr = mcpp(words).args([&path]).output().assert_code(0).stderr;
            assert_eq!(stderr.contains("is a guess"), is_guess, "{words:?} on {log}: {stderr}");
        }
        println!("{log}");
        mcpp(["logs", &path, "--fail-on", "level >= ERROR"]).output().assert_code(code);
    }
}
