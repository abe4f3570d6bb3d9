//! The values of a log show which is its time and its message, under any name and in any form and order of its rows.

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::{ProcessOutput, mcpp, test_dir, write_file};

fn run_on(text: &str, words: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", text);
    mcpp(words).args(["--format=json", "shop.log"]).current_dir(dir.path()).output().assert_code(0)
}

fn to_lines(rows: &[Value]) -> String {
    rows.iter().map(|row| format!("{row}\n")).collect()
}

/// The rows as JSON lines, a list, a document and a table.
fn forms_of(rows: &[Value]) -> [String; 4] {
    let to_cell = |value: &Value| {
        let text = value.as_str().map_or_else(|| value.to_string(), str::to_owned);
        format!("\"{}\"", text.replace('"', "\"\""))
    };
    let to_row =
        |row: &Value| Vec::from_iter(row.as_object().unwrap().values().map(to_cell)).join(",") + "\n";
    let header = Vec::from_iter(rows[0].as_object().unwrap().keys().cloned()).join(",");
    [
        to_lines(rows),
        format!("{:#}", json!(rows)),
        json!({ "page": { "items": rows } }).to_string(),
        format!("{header}\n{}", String::from_iter(rows.iter().map(to_row))),
    ]
}

fn time(second: usize) -> String {
    format!("2026-05-04T15:{:02}:{:02}.000000000Z", second / 60, second % 60)
}

#[test]
fn time_level_message_and_objects_are_found_in_every_form_and_order() {
    for seed in 0..6 {
        let mut choices = Choices(seed << 32);
        let time_name = choices.pick(&["TimeUTC", "zq", "timestamp"]).to_lowercase();
        let text_name = choices.pick(&["event_message", "what", "message"]);
        let expected = Vec::from_iter((0..30).map(|second| {
            let level = choices.pick(&["INFO", "WARN", "ERROR"]);
            json!([time(second), level, format!("order {second} has changed"), choices.pick(&[200, 502])])
        }));
        let mut rows = Vec::from_iter(expected.iter().map(|one| {
            let id = 1_000_000_000 + 1_000_000 * choices.below(3000);
            json!({ "account": id, &time_name: one[0], "level": one[1], text_name: one[2], "http": { "code": one[3] } })
        }));
        match seed % 3 {
            0 => {}
            1 => rows.reverse(),
            _ => (1..rows.len()).for_each(|at| rows.swap(at, choices.below(at + 1))),
        }

        for form in forms_of(&rows) {
            let events = run_on(&form, &["logs"]).assert_no_stderr().json();
            let mut found = Vec::from_iter(
                events
                    .iter()
                    .map(|one| json!([one["timestamp"], one["level"], one["message"], one["http"]["code"]])),
            );
            if seed % 3 == 2 {
                found.sort_by_key(Value::to_string);
            }
            assert_eq!(found, expected, "{form}");
        }
    }
}

#[test]
fn a_log_of_requests_has_times_and_no_message() {
    for (key, text, level) in
        [("request", "GET /", None), ("client", "Mozilla/5.0 (X11) Firefox/", Some("info"))]
    {
        let to_row = |minute: usize| json!({ "time_local": format!("04/May/2026:15:{minute:02}:00 +0000"), key: format!("{text}{minute}"), "level": level });
        let rows = Vec::from_iter((0..9).map(to_row));

        let events = run_on(&to_lines(&rows), &["logs"]).assert_no_stderr().json();
        assert_eq!(
            json!([events[8]["timestamp"], events[8]["message"]]),
            json!([time(480), rows[8].to_string()])
        );
    }
}

#[test]
fn two_running_texts_name_the_flag() {
    let to_row = |second: usize| json!({ "time": time(second), "level": "error", "what": format!("order {second} failed"), "why": format!("card {second} is void") });
    let log = to_lines(&Vec::from_iter((0..9).map(to_row)));

    run_on(&log, &["logs"])
        .assert_stderr_contains("`what` or `why`")
        .assert_stderr_contains("--message-field");
    assert_eq!(
        run_on(&log, &["logs", "--message-field=why"]).assert_no_stderr().messages()[0],
        "card 0 is void"
    );
}

#[test]
fn a_newest_first_log_gives_the_events_of_the_ordinary_one() {
    let trace = "Traceback (most recent call last):\n  File \"a.py\", line 1, in b\nKeyError: 'c'";
    let mut records = Vec::from_iter((0..900).map(|second| format!("{} INFO order {second}", time(second))));
    records[3] = format!("{} ERROR cannot pay\n{trace}", time(3));
    let shipped = records.iter().enumerate().flat_map(|(second, record)| {
        record.lines().map(move |line| json!({ "ts": time(second), "svc": "shop", "line": line }).to_string())
    });
    let own = (0..900)
        .map(|second| json!({ "time": time(second), "level": "info", "msg": "paid", "logger": "api" }));

    for mut rows in [records.clone(), shipped.collect(), own.map(|row| row.to_string()).collect()] {
        let expected = run_on(&(rows.join("\n") + "\n"), &["logs"]).json();
        assert_eq!(expected.len(), 900);

        rows.reverse();
        let log = rows.join("\n");
        assert_eq!(run_on(&log, &["logs"]).assert_no_stderr().json(), expected);
        assert_eq!(run_on(&log, &["logs", "--tail=2"]).json(), expected[898..]);
        assert_eq!(mcpp(["logs", "--format=json", "-"]).stdin(log).output().json(), expected);
    }
}

#[test]
fn streams_that_name_no_server_are_not_joined() {
    let rows = [
        ("a1", "Traceback (most recent call last):"),
        ("b2", "END RequestId: 7"),
        ("b2", "REPORT RequestId: 7"),
    ];
    let events = rows.map(|(stream, text)| {
        json!({ "logStreamName": format!("2026/05/04/[$LATEST]{stream}"), "timestamp": 1_777_906_800_000_u64, "message": text })
    });

    let mut found = run_on(&json!({ "events": events }).to_string(), &["logs"]).messages();
    found.sort();
    assert_eq!(found, [rows[1].1, rows[2].1, rows[0].1]);
}

#[test]
fn a_record_with_very_many_keys_keeps_its_roles() {
    let mut row = Value::from_iter((0..32_000).map(|number| (format!("a{number}"), json!(number))));
    row["log"] = json!(format!("{} ERROR cannot pay", time(0)));

    let event = &run_on(&to_lines(&[row]), &["logs"]).json()[0];
    assert_eq!(json!([event["level"], event["a31999"]]), json!(["ERROR", 31_999]));
}

#[test]
fn a_field_that_a_stage_names_is_not_unwrapped_by_default() {
    let text = r#"ann has \"paid\""#;
    for (members, name) in [
        (format!(r#""level":"info","event_message":"{text}""#), "event_message"),
        (format!(r#""out":"{} INFO {text}""#, time(0)), "out"),
        (format!(r#""a":{{"out":"{} INFO {text}","n":1}}"#, time(0)), "a.out"),
    ] {
        let row: Value = format!(r#"{{"time":"{}","user":"bob",{members}}}"#, time(0)).parse().unwrap();
        let run = |stage: Value| forward(std::slice::from_ref(&row), &stage);

        let event = run(json!({ "drop": "user" })).assert_no_stderr().json().remove(0);
        assert_eq!(event["message"], r#"ann has "paid""#, "{members}");
        for stage in [
            json!({ "drop": name }),
            json!({ "set": { name: 1 } }),
            json!({ "redact": { "fields": [name] } }),
        ] {
            let output = run(stage).assert_stderr_contains("are not unwrapped");
            assert!(output.text().contains("bob") && !output.text().contains("paid"), "{}", output.text());
        }
    }
}

/// Runs `parse: auto` and a stage over rows.
fn forward(rows: &[Value], stage: &Value) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", to_lines(rows));
    let pipeline = json!({
        "sources": { "in": { "file": { "paths": ["shop.log"] } } },
        "stages": [{ "parse": "auto" }, stage],
        "sinks": { "out": { "console": { "format": "json" } } },
    });
    mcpp(["run", "--once", &write_file(dir.path(), "app.yaml", pipeline.to_string())]).output().assert_code(0)
}

#[test]
fn no_value_escapes_a_stage_by_getting_a_role_or_another_name() {
    let with = |name: &str, value: fn(usize) -> Value| {
        Vec::from_iter(
            (0..3).map(|second| json!({ "time": time(second), "level": "info", name: value(second) })),
        )
    };
    let text = |number| json!(format!("hidden in the horse {number}"));
    let google = |name: &str, value| json!({ "timestamp": time(0), "logName": "a", name: value });
    let mut late = vec![google("textPayload", json!("INFO ready")); 200];
    late.push(google("jsonPayload", json!({ "message": "paid", "email": "hidden" })));
    let twice = vec![json!({ "email": "a@b", "message": format!("{} INFO login email=hidden", time(0)) })];

    for (rows, stage) in [
        (with("passphrase", text), json!({ "redact": {} })),
        (with("note", text), json!({ "keep": ["level"] })),
        (with("customer_note", text), json!({ "redact": { "names": ["note"] } })),
        (
            with("a", |number| json!({ "note": format!("hidden in the horse {number}") })),
            json!({ "drop": "*.note" }),
        ),
        (late, json!({ "drop": "jsonPayload.email" })),
        (twice.clone(), json!({ "drop": "email" })),
        (twice.clone(), json!({ "set": { "email": 1 } })),
        (twice, json!({ "redact": { "fields": ["email"] } })),
    ] {
        let output = forward(&rows, &stage);
        assert!(
            output.json().len() == rows.len() && !output.text().contains("hidden"),
            "{stage}: {:.500}",
            output.text()
        );
    }
}

#[test]
fn a_first_word_hides_no_serious_level_in_any_form() {
    for level in ["ERROR", "FATAL"] {
        let rows = [("INFO", "start"), (level, "DEBUG mode is forbidden")];
        for form in forms_of(
            &rows.map(|(level, text)| json!({ "timestamp": time(0), "level": level, "message": text })),
        ) {
            let events = run_on(&form, &["logs", "--level=error"]).json();
            assert_eq!(
                json!([events[0]["level"], events[0]["message"]]),
                json!([level, rows[1].1]),
                "{form}"
            );
        }
    }
}

#[test]
fn any_key_of_an_applications_record_has_its_role_in_every_form() {
    let rows = Vec::from_iter(
        (0..3).map(|second| json!({ "TRACE_ID": "a", "ts": time(second), "sev": "error", "text": "down" })),
    );
    let indented = Vec::from_iter(rows.iter().map(|row| format!("{row:#}"))).join(" ");
    for form in forms_of(&rows).into_iter().chain([indented]) {
        let last = run_on(&form, &["logs"]).json().remove(2);
        assert_eq!(
            json!([last["timestamp"], last["level"], last["message"]]),
            json!([time(2), "ERROR", "down"]),
            "{form}"
        );
    }
}

#[test]
fn a_value_is_not_lost_beside_one_of_a_like_name() {
    let line = json!({ "level": "info", "msg": "paid", "host": "inner" }).to_string();
    for row in [
        json!({ "@timestamp": time(0), "@metadata": { "beat": "filebeat" }, "host": { "name": "outer" }, "message": line }),
        json!({ "_id": "a", "date": time(0), "status": "info", "message": "paid", "host": "outer", "attributes": { "host": "inner" } }),
        json!({ "Message": "outer", "message": format!("{} INFO inner", time(0)) }),
    ] {
        let event = run_on(&to_lines(&[row]), &["logs"]).json()[0].to_string();
        assert!(event.contains("inner") && event.contains("outer"), "{event}");
    }
}
