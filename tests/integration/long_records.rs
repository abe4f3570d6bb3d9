//! A record of more than a MiB is read on every route. One beyond the limit keeps what its start shows, and is a loss.

use std::io::Write as _;

use serde_json::{Value, json};

use crate::harness::{mcpp, test_dir, write_file};

const TIME: &str = "2026-05-04T15:00:01.000000000Z";

/// The length at which container engines split a line.
const PART_LEN: usize = 16 << 10;

fn failed_call(picture: &str) -> String {
    format!(
        r#"{{"time":"{TIME}","level":"error","msg":"cannot save","tool":"shot","isError":true,"duration_ms":9,"result":{{"data":["{picture}"]}},"last":"the end"}}"#
    )
}

/// The lines as a plain file, in Docker's json-file and in the CRI format.
fn framings(lines: &[&str]) -> [String; 3] {
    let mut logs = [lines.join("\n") + "\n", String::new(), String::new()];
    for line in lines {
        for start in (0..line.len()).step_by(PART_LEN) {
            let part = &line[start..line.len().min(start + PART_LEN)];
            let (end, tag) = if start + part.len() == line.len() { ("\n", 'F') } else { ("", 'P') };
            let text = json!(format!("{part}{end}"));
            logs[1] += &format!("{{\"log\":{text},\"stream\":\"stdout\",\"time\":\"{TIME}\"}}\n");
            logs[2] += &format!("{TIME} stdout {tag} {part}\n");
        }
    }
    logs
}

fn gzip(text: &str) -> Vec<u8> {
    let mut encoder = flate2::write::GzEncoder::new(Vec::new(), flate2::Compression::fast());
    encoder.write_all(text.as_bytes()).unwrap();
    encoder.finish().unwrap()
}

#[track_caller]
fn assert_is_failed_call(event: &Value) {
    let found =
        [&event["timestamp"], &event["level"], &event["message"], &event["tool"], &event["tool_call"]];
    assert_eq!(json!(found), json!([TIME, "ERROR", "cannot save", "shot", true]));
    assert!(event["tool_error"].is_string());
}

#[test]
fn a_long_record_is_whole_on_every_route_and_in_its_export() {
    let dir = test_dir();
    let picture = "QUJD".repeat(5 << 16);
    for log in framings(&["INFO before", &failed_call(&picture), "INFO after"]) {
        let plain = write_file(dir.path(), "app.log", &log);
        let packed = write_file(dir.path(), "other.log.gz", gzip(&log));
        let export = mcpp(["logs", &plain, "--format=json"]).output().assert_code(0).stdout;

        for command in [
            mcpp(["logs", &plain]),
            mcpp(["logs", &plain, "--filter=the end", "--whole-record"]),
            mcpp(["logs", &packed]),
            mcpp(["logs", "-"]).stdin(log),
            mcpp(["logs", "-"]).stdin(export),
        ] {
            let output = command.args(["--format=json", "--level=error"]).output();
            let events = output.assert_code(0).assert_no_stderr().json();
            assert_eq!(events.len(), 1);
            assert_is_failed_call(&events[0]);
            assert!(events[0]["result"]["data"][0] == picture && events[0]["last"] == "the end");
        }
    }
}

#[test]
fn a_record_beyond_the_limit_keeps_its_start_and_fails_the_command() {
    let dir = test_dir();
    for log in framings(&[&failed_call(&"QUJD".repeat(17 << 18)), "INFO after"]) {
        let path = write_file(dir.path(), "app.log", log);
        let output = mcpp(["logs", &path, "--format=json"]).output();
        let events = output.assert_code(1).assert_stderr_contains("truncated: 1").json();

        assert_is_failed_call(&events[0]);
        assert_eq!(json!([events.len(), events[0]["cut"], events[1]["message"]]), json!([2, true, "after"]));
    }
}

#[test]
fn a_job_fails_for_a_cut_record_of_any_format_but_not_for_a_split_one() {
    let dir = test_dir();
    let pipeline = write_file(
        dir.path(),
        "job.yaml",
        "sources: { in: { stdin: { longest_line: 128KiB } } }\n\
         stages: [{ parse: { format: auto, max_record: 4KiB } }, { extract: tools }]\n\
         sinks: { out: { console: { format: json } } }\n",
    );
    let run = |log: String| mcpp(["run", "--once", &pipeline]).stdin(log).output();

    let long = r#"a \"b\" \u00e9 "#.repeat(10_000);
    for line in [
        format!(r#"{{"time":"{TIME}","level":"error","tool":"shot","msg":"{long}"}}"#),
        format!(r#"time={TIME} level=error msg=failed tool=shot result="{long}""#),
        format!(r#"{TIME} ERROR {{"tool":"shot","result":"{long}"}}"#),
        format!("{TIME}\tERROR\tfailed\t{{\"tool\": \"shot\", \"result\": \"{long}\"}}"),
    ] {
        let events = run(line.clone() + "\n").assert_code(1).assert_stderr_contains("truncated: 1").json();
        let found = json!([events[0]["timestamp"], events[0]["level"], events[0]["tool"], events[0]["cut"]]);
        assert_eq!(found, json!([TIME, "ERROR", "shot", true]), "{}", &line[..80]);
        assert!(!events[0]["message"].as_str().unwrap().ends_with('}'), "{}", &line[..80]);
    }

    let trace = format!("{TIME} ERROR failed\n{}", "    at shop.Cart.add(Cart.java:7)\n".repeat(200));
    let output = run(trace).assert_code(0).assert_stderr_contains("split: 1");
    assert_eq!(output.text().matches("Cart.java").count(), 200);
}
