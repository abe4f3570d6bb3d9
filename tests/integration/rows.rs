//! Each row of a download becomes a record or a part of one, with its fields, its level and its origin.

use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::{ProcessOutput, mcpp, test_dir, wait_until, write_file};

const TRACEBACK: &str = "Traceback (most recent call last):\n  File \"a.py\", line 1, in b\nKeyError: 'c'";

fn run_on(text: &str, words: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", text);
    mcpp(words).args(["shop.log"]).current_dir(dir.path()).output().assert_code(0)
}

fn column(events: &[Value], key: &str) -> Value {
    events.iter().map(|event| event[key].clone()).collect()
}

fn line(level: &str) -> String {
    format!("2026-05-04 15:00:00,100 - api - {level} - order stored")
}

fn to_lines(rows: impl IntoIterator<Item = Value>) -> String {
    rows.into_iter().map(|row| format!("{row}\n")).collect()
}

/// A row as a service has it.
struct Stored {
    text: String,
    level: &'static str,
    status: u32,
    server: usize,
}

/// The rows in listed and unlisted layouts, a millisecond apart, each with a member that no layout knows.
fn forms_of(rows: &[Stored]) -> Vec<String> {
    let records = |time: &str, line: &str| {
        let to_record = |(number, row): (usize, &Stored)| {
            json!({
                time: format!("2026-05-04T15:00:{:02}.{:03}Z", number / 1000, number % 1000),
                line: row.text,
                "level": row.level,
                "code": row.status,
                "service": format!("shop{}", row.server),
                "zq": { "row": number },
            })
        };
        Vec::from_iter(rows.iter().enumerate().map(to_record))
    };
    let to_cells = |record: &Value| {
        let cell = |key: &str| format!("\"{}\"", record[key].as_str().unwrap().replace('"', "\"\""));
        format!("{},{}\n", ["time", "message", "level", "service"].map(cell).join(","), record["code"])
    };

    vec![
        to_lines(records("timestamp", "message")),
        to_lines(records("at", "out")),
        to_lines(records("timestamp", "textPayload")),
        to_lines(records("@timestamp", "message").into_iter().map(|record| json!({ "_source": record }))),
        format!("{:#}", json!(records("TimeUTC", "message"))),
        json!({ "events": records("timestamp", "message") }).to_string(),
        json!({ "page": { "items": records("at", "out") } }).to_string(),
        "time,message,level,service,code\n".to_owned()
            + &String::from_iter(records("time", "message").iter().map(to_cells)),
    ]
}

#[test]
fn the_account_balances_with_empty_messages_and_many_origins() {
    for (servers, records) in [(1, 100), (1000, 1200)] {
        let mut choices = Choices(servers as u64);
        let mut rows = Vec::new();
        for number in 0..records {
            let (texts, status) = match choices.below(4) {
                0 => (vec![String::new()], 500),
                1 => (vec![line("ERROR"), "    at pay (shop.js:1:2)".to_owned()], 0),
                2 => (vec![format!("{}\n{TRACEBACK}", line("ERROR"))], 0),
                _ => (vec![line("INFO")], 0),
            };
            rows.extend(texts.into_iter().map(|text| Stored {
                text,
                level: "info",
                status,
                server: number % servers,
            }));
        }
        let requests = rows.iter().filter(|row| row.status == 500).count();
        let expected = json!({ "rows": rows.len(), "split": 0, "records": records, "joined": rows.len() - records, "blank": 0 });

        for form in forms_of(&rows) {
            let report = run_on(&form, &["doctor", "--format=json"]).json_document();
            assert_eq!(
                report["rows"].as_object().and_then(|logs| logs.values().next()),
                Some(&expected),
                "{form:.300}"
            );

            let found =
                run_on(&form, &["logs", "--format=json", "--where=code == 500 and exists(timestamp)"]).json();
            assert_eq!(found.len(), requests, "{form:.300}");
        }
    }
}

#[test]
fn a_row_has_the_worst_level_of_its_text() {
    let texts = [
        format!("{}\n{TRACEBACK}", line("INFO")),
        format!("{}\n{TRACEBACK}", line("WARNING")),
        format!("{}\n{}", line("INFO"), line("CRITICAL")),
        format!("{}\nand more", line("INFO")),
    ];
    let rows = texts.map(|text| Stored { text, level: "error", status: 0, server: 0 });

    for form in forms_of(&rows) {
        let events = run_on(&form, &["logs", "--format=json"]).json();
        assert_eq!(column(&events, "level"), json!(["ERROR", "WARN", "FATAL", "INFO"]), "{form}");
    }
}

#[test]
fn a_blank_row_does_not_split_a_traceback() {
    let chained = format!(
        "{}\n{TRACEBACK}\n\nDuring handling of the above exception, another exception occurred:\n\n{TRACEBACK}\n",
        line("ERROR")
    );
    let log = (line("INFO") + "\n").repeat(9) + &chained;
    let rows = Vec::from_iter(log.lines().map(|text| Stored {
        text: text.to_owned(),
        level: "info",
        status: 0,
        server: 0,
    }));

    for form in forms_of(&rows) {
        assert_eq!(run_on(&form, &["logs", "--format=json", "--level=error"]).json().len(), 1, "{form}");
    }
}

#[test]
fn a_lines_level_outranks_that_of_stderr_however_few_have_one() {
    let row = |level: &str, text: &str| json!({ "timestamp": "2026-05-04T15:00:00Z", "level": level, "message": text });
    let of_stderr = [
        &line("INFO"),
        "INFO:     Started",
        &line("WARNING"),
        &line("ERROR"),
        "no route",
        "Info: is missing",
    ];
    let log =
        to_lines(vec![row("info", "starting"); 300]) + &to_lines(of_stderr.map(|text| row("error", text)));

    let events = run_on(&log, &["logs", "--format=json"]).json();
    assert_eq!(column(&events[300..], "level"), json!(["INFO", "INFO", "WARN", "ERROR", "ERROR", "ERROR"]));
    assert_eq!(events[300]["record.level"], "error");
    assert_eq!(run_on(&log, &["logs", "--format=json", "--where=level == WARN"]).json().len(), 1);
}

fn run_pipeline(log: &str) -> Vec<Value> {
    run_to_end(log).json()
}

fn run_to_end(log: &str) -> ProcessOutput {
    run_stages(log, "")
}

/// `later` has the stages after `parse`.
fn run_stages(log: &str, later: &str) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", log);
    let pipeline = "sources: { in: { file: { paths: [shop.log] } } }\nstages: [ { parse: auto }, LATER ]\n\
                    sinks: { out: { console: { format: json } } }\n";
    mcpp(["run", "--once", &write_file(dir.path(), "app.yaml", pipeline.replace("LATER", later))])
        .output()
        .assert_code(0)
}

#[test]
fn filebeats_file_has_the_same_origins_and_streams_by_every_route() {
    for text in [line("ERROR"), "order stored".to_owned()] {
        let log = to_lines(["stdout", "stderr", "stdout"].map(|stream| {
            json!({
                "@timestamp": "2026-05-04T15:00:00.100Z",
                "@metadata": { "beat": "filebeat" },
                "kubernetes": { "pod": { "name": "shop-7d4b9c6f88-x7k2p" }, "container": { "name": "app" } },
                "stream": stream,
                "message": text,
            })
        }));
        let dir = test_dir();
        let follower =
            mcpp(["logs", "--follow", "--format=json", &write_file(dir.path(), "a.log", &log)]).start();
        wait_until("the records", || follower.stdout_so_far().lines().count() == 3);

        for mut events in [
            run_on(&log, &["logs", "--format=json"]).json(),
            mcpp(["logs", "--format=json", "-"]).stdin(log.clone()).output().json(),
            follower.stop().json(),
            run_pipeline(&log),
        ] {
            events.sort_by_key(|event| event["stream"].to_string());
            assert_eq!(column(&events, "stream"), json!(["stderr", "stdout", "stdout"]), "{events:?}");
            assert_eq!(events[0]["deployment"], "shop");
            assert_eq!(events[0]["container"], "shop-7d4b9c6f88-x7k2p/app");
        }
    }
}

#[test]
fn a_pipeline_unwraps_any_number_of_containers() {
    let shipped = |number: usize| {
        let key = if number.is_multiple_of(2) { "out" } else { "text" };
        format!("shop{number:04}-1  | {}\n", json!({ "host": "a", key: line("ERROR") }))
    };

    let events = run_pipeline(&String::from_iter((0..1500).map(shipped)));
    assert_eq!(events.iter().filter(|event| event["level"] == "ERROR").count(), 1500);
}

#[test]
fn a_name_in_brackets_is_a_server_only_with_evidence() {
    let info = line("INFO");
    for (log, servers) in [
        (format!("[shop] {info}\n[till] ready\n"), json!(["shop", "till"])),
        ("[shop-7d4b9c6f88-x7k2p app] ready\n".to_owned(), json!(["shop"])),
        (
            "Starting deploy...\nWatching for changes...\n[shop] ready\n".to_owned(),
            json!([null, null, "shop"]),
        ),
        (format!("[shop] {info}\n[shop] {info}\n"), json!([null, null])),
        ("[db] INFO ready\n[http] INFO ready\n".to_owned(), json!([null, null])),
        (format!("[main] {info}\n[worker-1] {info}\n"), json!([null, null])),
    ] {
        assert_eq!(column(&run_on(&log, &["logs", "--format=json"]).json(), "deployment"), servers, "{log}");
    }
}

#[test]
fn daily_files_are_one_server_and_keep_their_names() {
    let dir = test_dir();
    for name in ["shop.log", "shop.2026-05-02.log", "shop.2026-05-03.log", "till.2026-05-03.log"] {
        write_file(dir.path(), name, format!("{} in {name}\n", line("ERROR")));
    }
    let run = |words: &[&str]| mcpp(words).args(["./", "--format=json"]).current_dir(dir.path()).output();

    for command in ["analyze", "doctor"] {
        assert_eq!(run(&[command]).json_document()["deployments"].as_array().unwrap().len(), 2, "{command}");
    }
    assert_eq!(run(&["query", "stats count() by @file"]).json().len(), 4);
}

#[test]
fn a_call_has_the_name_in_the_parameters_beside_its_method() {
    for (context, name) in [
        (json!({ "method": "tools/call", "data": { "name": "ship" } }), json!("ship")),
        (
            json!({ "method": "tools/call", "client": { "name": "a" }, "sent": { "name": "ship", "arguments": {} } }),
            json!("ship"),
        ),
        (json!({ "method": "prompts/get", "data": { "name": "ship", "arguments": {} } }), Value::Null),
    ] {
        let message = format!("Received: {}", context["method"].as_str().unwrap());
        let record = json!({ "level": "info", "message": message, "context": context });
        let events = run_on(&to_lines([record]), &["logs", "--format=json"]).json();
        assert_eq!(events[0]["tool"], name, "{context}");
    }
}

#[test]
fn a_clients_entries_may_have_unknown_members() {
    let entry = |key: &str, text: &str| json!({ "attempt": 1, "event": "dial", key: text, "timestamp": "2026-05-04T15:00:00.000Z", "sessionId": "1", "cwd": "/" });
    let log = to_lines([entry("debug", "Starting connection"), entry("error", "Server stderr: no database")]);

    assert_eq!(run_on(&log, &["logs", "--format=json"]).messages(), ["Starting connection", "no database"]);
}

#[test]
fn a_banner_is_no_unknown_format() {
    run_on("Shop MCP Server v1.2 running on stdio\nAllowed directories: [ '/data' ]\n", &["analyze"])
        .assert_no_stderr();

    for log in
        ["a|b|c\n", "Bus trap\n", "Shop is running\nIllegal instruction\n", &"Still running\n".repeat(50)]
    {
        run_on(log, &["analyze"]).assert_stderr_contains("was not understood");
    }
}

#[test]
fn a_line_without_the_header_stays_with_its_server() {
    let header = |server: &str| format!("2026-05-04T15:00:00.137000+00:00 ecs/{server}/0a1b");
    let events = run_pipeline(&format!(
        "{} {}\n{} {}\n{TRACEBACK}\n",
        header("till"),
        line("INFO"),
        header("shop"),
        line("ERROR")
    ));
    assert_eq!(column(&events, "deployment"), json!(["till", "shop"]));
    assert!(events[1]["message"].as_str().unwrap().ends_with(TRACEBACK));
}

#[test]
fn a_line_end_that_a_shipper_has_kept_is_no_blank_line() {
    let texts = [line("INFO"), line("ERROR"), "    at pay (shop.js:1:2)".to_owned()];
    let events = run_pipeline(&to_lines(texts.map(|text| json!({ "host": "a", "message": text + "\n" }))));
    assert_eq!(events[1]["message"], "order stored\n    at pay (shop.js:1:2)");
}

#[test]
fn a_frame_joins_the_record_of_its_stream() {
    let rows = [
        ("stderr", line("ERROR")),
        ("stdout", line("INFO")),
        ("stderr", "    at pay (shop.js:1:2)".to_owned()),
    ];
    let events =
        run_pipeline(&to_lines(rows.map(|(stream, text)| json!({ "stream": stream, "message": text }))));
    let joined = events.iter().find(|event| event["message"].as_str().unwrap().contains("at pay"));
    assert_eq!(joined.unwrap()["level"], "ERROR");
}

#[test]
fn a_pipeline_reads_the_level_in_a_label() {
    let events = run_pipeline("2026-05-04T15:00:00Z {app=\"shop\", level=\"error\"} no route\n");
    assert_eq!(column(&events, "level"), json!(["ERROR"]));
}

#[test]
fn the_lines_of_two_writers_are_never_joined() {
    let writers: [fn(&str) -> Value; 6] = [
        |name| json!({ "host": name }),
        |name| json!({ "file": format!("/var/log/{name}.log") }),
        |name| json!({ "kubernetes": { "pod_name": name, "container_name": "app" } }),
        |name| json!({ "@metadata": { "beat": "filebeat" }, "host": { "name": name } }),
        |name| json!({ "@metadata": { "beat": "filebeat" }, "log": { "file": { "path": name } } }),
        |name| json!({ "timestamp": "2026-05-04T15:00:00Z", "logName": name }),
    ];

    // In the long log, the second writer is not in the sample.
    for (describe, earlier) in writers.into_iter().flat_map(|describe| [(describe, 1), (describe, 300)]) {
        let mut lines = vec![("a", line("WARNING")); earlier];
        lines.extend(TRACEBACK.lines().map(|text| ("b", text.to_owned())));
        let log = to_lines(lines.into_iter().map(|(name, text)| {
            let mut row = describe(name);
            row["@timestamp"] = json!("2026-05-04T15:00:00Z");
            row["message"] = json!(text);
            row
        }));

        for events in [run_on(&log, &["logs", "--format=json"]).json(), run_pipeline(&log)] {
            let count = |level: &str| events.iter().filter(|event| event["level"] == level).count();
            assert_eq!([count("WARN"), count("ERROR")], [earlier, 1], "{log:.400}");
        }
    }
}

#[test]
fn a_listed_services_level_holds_by_every_route_if_the_line_has_none() {
    let texts = [line("INFO"), line("INFO"), line("INFO"), "no route".to_owned()];
    let log = to_lines(texts.map(
        |text| json!({ "timestamp": "2026-05-04T15:00:00Z", "severity": "ERROR", "textPayload": text }),
    ));

    for events in [run_on(&log, &["logs", "--format=json"]).json(), run_pipeline(&log)] {
        assert_eq!(column(&events, "level"), json!(["INFO", "INFO", "INFO", "ERROR"]));
    }
}

#[test]
fn an_attribute_replaces_no_message_and_is_not_lost() {
    let attributes = json!({ "message": "inner", "search.keyword": "shoes" });
    let row = json!({ "_id": "a", "date": "2026-05-04T15:00:00Z", "status": "error", "message": "no route", "attributes": attributes });

    let event = &run_on(&to_lines([row]), &["logs", "--format=json"]).json()[0];
    let found = ["message", "log_message", "search.keyword"].map(|key| &event[key]);
    assert_eq!(json!(found), json!(["no route", "inner", "shoes"]));
}

#[test]
fn an_envelope_gives_its_stream_under_any_name_and_hides_no_logger() {
    let log = to_lines(
        ["stdout", "stderr"]
            .map(|stream| json!({ "source": stream, "logger": "shipper", "log": line("INFO") })),
    );

    for events in [run_on(&log, &["logs", "--format=json"]).json(), run_pipeline(&log)] {
        let event = events.iter().find(|event| event["stream"] == "stderr").unwrap();
        assert_eq!(json!([event["logger"], event["record.logger"]]), json!(["api", "shipper"]));
    }
}

#[test]
fn a_pipeline_says_that_it_splits_no_list_of_records() {
    let record = json!({ "timeUnixNano": "1777906800000000000", "body": { "stringValue": line("ERROR") } });
    let log = to_lines([json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": [record] }] }] })]);

    run_to_end(&log).assert_stderr_contains("is a list of OpenTelemetry's records");
    assert!(!run_on(&log, &["logs"]).stderr.contains("is a list"));
}

#[test]
fn rows_with_different_fields_for_their_lines_are_all_unwrapped() {
    let log = to_lines([("textPayload", json!("listening")), ("jsonPayload", json!({ "message": "paid" })), ("jsonPayload", json!({ "level": 50, "msg": "no route" }))].map(
        |(key, line)| json!({ "timestamp": "2026-05-04T15:00:00Z", "severity": "INFO", "resource": { "labels": { "container_name": "shop" } }, key: line }),
    ));

    for events in [run_on(&log, &["logs", "--format=json"]).json(), run_pipeline(&log)] {
        let mut levels = Vec::from_iter(events.iter().map(|event| event["level"].as_str()));
        levels.sort();
        assert_eq!(levels, ["ERROR", "INFO", "INFO"].map(Some));
        assert_eq!(column(&events, "deployment"), json!(["shop", "shop", "shop"]));
    }
}

#[test]
fn the_journals_container_is_the_server() {
    let rows =
        [("shop", line("ERROR")), ("cart", line("INFO")), ("shop", "    at pay (shop.js:1:2)".to_owned())];
    let log = to_lines(rows.map(|(name, text)| json!({ "__REALTIME_TIMESTAMP": "1777906800000000", "CONTAINER_NAME": name, "MESSAGE": text })));

    let errors = run_on(&log, &["logs", "--format=json", "--filter=at pay"]).json();
    assert_eq!(
        json!([column(&errors, "deployment"), column(&errors, "level")]),
        json!([["shop"], ["ERROR"]])
    );
}

#[test]
fn a_crash_cut_into_rows_gives_the_records_of_the_plain_log() {
    let crashes = [
        format!("{TRACEBACK}\n\nDuring handling of the above exception, another exception occurred:\n\n{TRACEBACK}"),
        "panic: no route\n\ngoroutine 1 [running]:\nmain.main()\n\t/app/main.go:5 +0x2a".to_owned(),
        "java.lang.IllegalStateException: no card\n\tat a.Pay.run(Pay.java:10)\n\tat a.Main.main(Main.java:3)".to_owned(),
        "/app/a.js:3\n  throw e;\n  ^\n\nError: x\n    at pay (/app/a.js:3:9)\n\nNode.js v20.1.0".to_owned(),
    ];
    let envelopes: [fn(usize, &str, &str) -> Value; 4] = [
        |row, text, level| json!({ "timestamp": 1_777_906_800_000 + row, "message": text, "level": level, "eventId": row }),
        |row, text, level| json!({ "id": format!("r{row}"), "date": "2026-05-04T15:00:00Z", "status": level, "message": text }),
        |row, text, level| json!({ "_id": row, "date": "2026-05-04T15:00:00Z", "status": level, "message": text }),
        |row, text, level| {
            let mut entry = json!({ "insertId": row, "logName": "l", "timestamp": "2026-05-04T15:00:00Z", "severity": level });
            if !text.is_empty() {
                entry["textPayload"] = json!(text);
            }
            entry
        },
    ];
    // The ways in which a service marks the rows of a crash.
    let marks: [fn(usize, &str) -> &'static str; 3] = [
        |_, _| "error",
        |at, _| if at == 0 { "error" } else { "info" },
        |at, text| if at == 0 || text.contains("at ") { "error" } else { "info" },
    ];
    let others =
        [("Order taken", "info"), ("Slow answer", "warn"), ("Cache hit", "debug"), ("Order stored", "info")];

    for (envelope, mark) in envelopes.into_iter().flat_map(|envelope| marks.map(|mark| (envelope, mark))) {
        let mut rows = Vec::new();
        for crash in &crashes {
            rows.extend(others);
            rows.extend(crash.lines().enumerate().map(|(at, text)| (text, mark(at, text))));
        }
        let log = to_lines(rows.iter().enumerate().map(|(row, (text, level))| envelope(row, text, level)));

        for events in [run_on(&log, &["logs", "--format=json"]).json(), run_pipeline(&log)] {
            let errors = events.iter().filter(|event| event["level"] == "ERROR" || event["level"] == "FATAL");
            assert_eq!(
                [events.len(), errors.count()],
                [crashes.len() * (others.len() + 1), crashes.len()],
                "{log}"
            );
        }
    }
}

#[test]
fn a_blank_row_joins_only_if_it_differs_as_the_records_rows_do() {
    let log = (line("INFO") + "\n").repeat(9) + &format!("{}\n{TRACEBACK}\n\n", line("ERROR"));
    for (status, records) in [(0, 10), (500, 11)] {
        let to_row = |text: &str| Stored {
            text: text.to_owned(),
            level: "error",
            status: if text.is_empty() { status } else { 0 },
            server: 0,
        };
        for form in forms_of(&Vec::from_iter(log.lines().map(to_row))) {
            assert_eq!(run_on(&form, &["logs", "--format=json"]).json().len(), records, "{form}");
        }
    }
}

#[test]
fn a_blank_row_with_a_failure_stays_although_the_records_rows_differ() {
    for [first, last, blank] in [
        [200, 204, 500].map(Value::from),
        [200, 404, 500].map(Value::from),
        ["a1", "b2", "db down"].map(Value::from),
    ] {
        let rows =
            [(line("ERROR"), first), ("    at pay (shop.js:1:2)".to_owned(), last), (String::new(), blank)];
        let log = to_lines(rows.map(|(text, outcome)| json!({ "message": text, "outcome": outcome })));
        assert_eq!(run_on(&log, &["logs", "--format=json"]).json().len(), 2, "{log}");
    }
}

#[test]
fn a_frame_in_an_applications_own_records_costs_no_record_or_level() {
    let frame = "    at handler (/app/s.js:3:5)";
    let records = [("info", "start"), ("error", "db down"), ("error", "INFO: job failed"), ("warn", "slow")];
    let with_caller = |key: &str| {
        to_lines(records.map(|(level, text)| json!({ "level": level, key: text, "caller": frame })))
    };
    let with_frame = to_lines(
        records.iter().chain(&[("warn", frame)]).map(|(level, text)| json!({ "level": level, "msg": text })),
    );

    for log in [with_caller("msg"), with_caller("what"), with_frame] {
        let events = run_on(&log, &["logs", "--format=json"]).json();
        assert_eq!(column(&events[..3], "level"), json!(["INFO", "ERROR", "ERROR"]), "{log}");
    }
}

#[test]
fn an_indented_or_empty_error_in_a_table_stays_a_record() {
    let log = "Date, Time, Level, Message\n2026-01-27, 10:00:00, INFO, a\n2026-01-27, 10:00:00.1, ERROR,   c\n\
               2026-01-27, 10:00:00.2, INFO, d\n2026-01-27, 10:00:00.3, ERROR,\n";
    let events = run_on(log, &["logs", "--format=json"]).json();
    assert_eq!(column(&events, "level"), json!(["INFO", "ERROR", "INFO", "ERROR"]));
}

#[test]
fn the_crashes_of_two_replicas_stay_apart_whatever_their_field_is_called() {
    let log = (line("INFO") + "\n").repeat(4) + TRACEBACK;
    for field in ["pod_name", "file", "ContainerGroupName_s"] {
        let rows = Vec::from_iter(log.lines().flat_map(|text| [("shop-a", text), ("shop-b", text)]));
        let time = |row: usize| format!("2026-05-04T15:00:00.{row:03}Z");
        let mut table = format!("at,{field},out\n");
        let mut records = Vec::new();
        for (row, (replica, text)) in rows.iter().enumerate() {
            table += &format!("{},{replica},\"{}\"\n", time(row), text.replace('"', "\"\""));
            records.push(json!({ "at": time(row), field: replica, "out": text }));
        }

        for form in [table, json!({ "page": { "items": records } }).to_string(), to_lines(records)] {
            let errors = run_on(&form, &["logs", "--format=json", "--level=error"]).messages();
            assert_eq!(errors, [TRACEBACK, TRACEBACK], "{form}");
        }
    }
}

#[test]
fn a_serious_row_does_not_vanish_in_a_record_without_a_header() {
    let exception = [("error", "java.lang.IllegalStateException: x"), ("error", "\tat a.B.c(B.java:1)")];
    let node = |source| {
        let start = [("info", "/app/a.js:3"), ("error", source), ("info", "  ^")];
        [&start[..], &[("error", "Error: x"), ("info", "    at b (/app/a.js:3:9)")]].concat()
    };
    for (rows, levels) in [
        (vec![("info", "/app/a.js:3"), ("error", "  disk is full")], json!(["ERROR"])),
        (
            [&exception[..], &[("fatal", "Caused by: java.lang.OutOfMemoryError")]].concat(),
            json!(["ERROR", "FATAL"]),
        ),
        (node("  throw new Error('x');"), json!(["ERROR"])),
        (node("  reject(new Error('x'));"), json!(["ERROR"])),
    ] {
        let start = line("INFO");
        let rows = [vec![("info", start.as_str()); 9], vec![("info", "plain")], rows].concat();
        for key in ["level", "status"] {
            let log = to_lines(rows.iter().map(
                |(level, text)| json!({ "timestamp": "2026-05-04T15:00:00Z", key: level, "message": text }),
            ));

            let events = run_on(&log, &["logs", "--format=json", "--level=error"]).json();
            assert_eq!(column(&events, "level"), levels, "{log}");
        }
    }
}

#[test]
fn every_value_of_a_joined_row_is_in_its_record() {
    let texts = [
        vec![line("ERROR"), "    at pay (shop.js:1:2)".to_owned(), "    at run (shop.js:5:6)".to_owned()],
        TRACEBACK.lines().map(str::to_owned).collect(),
    ];
    let mut choices = Choices(1);
    let mut rows = Vec::new();
    // The values of each record. The log is larger than a batch.
    let mut values = Vec::new();
    for _ in 0..3000 {
        let mut own = Vec::new();
        for text in [line("INFO")].iter().chain(&texts[choices.below(2)]) {
            let value = format!("v{}v", rows.len());
            let mut row = json!({ "timestamp": "2026-05-04T15:00:00Z", "service": "shop", "message": text });
            match choices.below(3) {
                0 => row["order"] = json!(value),
                1 => row["cart"] = json!({ "kind": "web", "item": value }),
                _ => row[format!("k{}", choices.below(3))] = json!([value]),
            }
            rows.push(row);
            own.push(value);
        }
        values.extend([own[..1].to_vec(), own[1..].to_vec()]);
    }

    let log = to_lines(rows.clone());
    for events in [
        run_on(&log, &["logs", "--format=json"]).json(),
        run_on(&json!({ "events": rows }).to_string(), &["logs", "--format=json"]).json(),
        run_pipeline(&log),
    ] {
        assert_eq!(events.len(), values.len());
        for (event, own) in events.iter().zip(&values) {
            let text = event.to_string();
            assert!(own.iter().all(|value| text.contains(value)), "{own:?} in {text}");
        }
    }
}

#[test]
fn a_joined_rows_fields_can_be_asked_for_and_are_masked() {
    let pair = |value: &str| json!({ "name": "password", "value": format!("Xq7{value}") });
    let rows = [
        json!({ "message": line("ERROR"), "user": "ann", "password": "first-secret", "env": pair("one-secret") }),
        json!({ "message": "    at pay (shop.js:1:2)", "user": "bob", "order": "A77" }),
        json!({ "message": "    at run (shop.js:5:6)", "user": "bob", "password": "other-secret", "env": pair("two-secret") }),
    ];
    let log = to_lines(rows);

    let events = run_on(&log, &["logs", "--format=json", "--redact", "--where=order == \"A77\""]).json();
    assert_eq!(column(&events, "user"), json!(["ann"]));
    assert_eq!(events[0]["joined_rows"][0], json!({ "user": "bob" }));
    assert_eq!(events[0]["joined_rows"][1]["password"], events[0]["password"]);
    assert!(!events[0].to_string().contains("-secret"), "{events:?}");

    for first in [pair("one-secret"), json!({ "name": "password" })] {
        let mut rows = [first, pair("two-secret")];
        rows[0]["message"] = json!(line("ERROR"));
        rows[1]["message"] = json!("    at pay (shop.js:1:2)");
        let output = run_on(&to_lines(rows), &["logs", "--format=json", "--redact"]).json()[0].to_string();
        assert!(output.contains("joined_rows") && !output.contains("-secret"), "{output}");
    }

    for stage in [
        "{ drop: [user] }",
        "{ redact: { fields: [user] } }",
        "{ set: { user: '\"hidden\"' } }",
        "{ rename: { user: who } }, { drop: [who] }",
        "{ rename: { user: who } }, { redact: { fields: [who] } }",
        "{ rename: { env: user } }",
    ] {
        let event = run_stages(&log, stage).json()[0].to_string();
        assert!(event.contains("A77") && !event.contains("bob"), "{stage}: {event}");
    }
}

#[test]
fn a_trace_is_joined_in_either_order_and_apart_from_another_files_lines() {
    let trace = ["java.lang.IllegalStateException: x", "\tat a.B.c(B.java:1)", "\tat a.B.d(B.java:2)"];
    let info = line("INFO");
    for (rounds, is_newest_first) in [(1, false), (1, true), (30, true)] {
        let texts = trace.iter().cycle().take(3 * rounds).flat_map(|text| [("shop", *text), ("till", &info)]);
        let mut rows = Vec::from_iter(texts.enumerate().map(|(row, (file, text))| {
            let time = format!("2026-05-04T15:00:00.{row:03}Z");
            json!({ "result": { "_raw": text, "_time": time, "source": format!("/var/log/{file}.log") } })
        }));
        if is_newest_first {
            rows.reverse();
        }

        let log = to_lines(rows);
        for log in [log.replace("\\t", "\\u0009"), log] {
            let errors = run_on(&log, &["logs", "--format=json", "--level=error"]).messages();
            assert_eq!(errors, vec![trace.join("\n"); rounds]);
        }
    }
}

#[test]
fn a_column_is_named_as_its_header_shows_it() {
    let table = "Made At [UTC],Log Text,n\n".to_owned() + &"2026-05-04T15:00:01Z,paid,1\n".repeat(4);
    let flags = ["logs", "--format=json", "--time-field=Made At [UTC]", "--message-field=Log Text"];

    let event = &run_on(&table, &flags).json()[0];
    assert_eq!(
        json!([event["timestamp"], event["message"]]),
        json!(["2026-05-04T15:00:01.000000000Z", "paid"])
    );
}

#[test]
fn a_scripts_path_does_not_swallow_the_next_record() {
    let events = run_on(&format!("/app/x.js:12\n{}\n", line("ERROR")), &["logs", "--format=json"]).json();
    assert_eq!(column(&events, "level"), json!([null, "ERROR"]));
}
