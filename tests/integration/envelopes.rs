//! Logs in layouts that no catalog lists: they are read like the bare log, or mcpp says what it did not understand.

use std::path::Path;
use std::process::Command;

use chrono::{DateTime, SecondsFormat, TimeDelta, Utc};
use serde_json::{Map, Value, json};

use crate::harness::choices::Choices;
use crate::harness::{ProcessOutput, mcpp, test_dir, wait_until, write_file};

const SAMPLES: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/samples");

/// The recorded logs that have at least five lines.
fn samples() -> Vec<(String, String)> {
    let cases: Value =
        serde_json::from_slice(&std::fs::read(format!("{SAMPLES}/cases.json")).unwrap()).unwrap();
    let read = |case: &Value| {
        let name = case["file"].as_str()?.to_owned();
        let text = std::fs::read_to_string(Path::new(SAMPLES).join(&name)).ok()?;
        (text.lines().count() >= 5 && text.len() < 100_000).then_some((name, text))
    };
    cases.as_array().unwrap().iter().filter_map(read).collect()
}

fn name(choices: &mut Choices) -> String {
    (0..4 + choices.below(5)).map(|_| choices.pick(&['b', 'f', 'k', 'o', 'q', 'u', 'w', 'z'])).collect()
}

/// A time for each line of a log, at which a prompt shipper would have read it.
fn read_times(log: &str) -> Vec<DateTime<Utc>> {
    let records =
        run_on(log, &["query", "where exists(timestamp) | fields timestamp, raw", "--format=json"]).json();
    let mut starts = records
        .iter()
        .filter_map(|record| {
            Some((
                record["raw"].as_str()?.lines().next()?,
                record["timestamp"].as_str()?.parse::<DateTime<Utc>>().ok()?,
            ))
        })
        .peekable();

    let mut now = starts.peek().map_or("2026-03-10T03:00:00Z".parse().unwrap(), |(_, time)| *time);
    let read = |line| {
        let own = starts.next_if(|(first, _)| *first == line).map(|(_, time)| time);
        now = own.unwrap_or(now).max(now) + TimeDelta::milliseconds(1);
        now
    };
    log.lines().map(read).collect()
}

fn time(times: &[DateTime<Utc>], number: usize, is_epoch: bool) -> Value {
    let time = times[number];
    if is_epoch {
        json!(time.timestamp_millis())
    } else {
        json!(time.to_rfc3339_opts(SecondsFormat::Millis, true))
    }
}

fn nested(names: &[String], value: Value) -> Value {
    names.iter().fold(value, |inner, name| json!({ name: inner }))
}

/// One record for each line, with random names.
fn to_records(log: &str, times: &[DateTime<Utc>], choices: &mut Choices) -> Vec<Value> {
    let [line_name, time_name, host_name, parent] = [(); 4].map(|()| name(choices));
    let (is_epoch, is_nested, has_stream_level) =
        (choices.below(2) == 0, choices.below(2) == 0, choices.below(4) == 0);
    let to_record = |(number, line): (usize, &str)| {
        let mut record = Map::from_iter([
            (time_name.clone(), time(times, number, is_epoch)),
            (host_name.clone(), json!("node-7")),
        ]);
        match is_nested {
            true => record.insert(parent.clone(), json!({ &line_name: line, "bytes": line.len() })),
            false => record.insert(line_name.clone(), json!(line)),
        };
        record.extend(has_stream_level.then(|| ("level".to_owned(), json!("info"))));
        Value::Object(record)
    };
    log.lines().enumerate().map(to_record).collect()
}

fn to_table(log: &str, times: &[DateTime<Utc>], choices: &mut Choices) -> String {
    let separator = choices.pick(&[",", ";", "\t"]);
    let (is_epoch, turn) = (choices.below(2) == 0, choices.below(3));
    let join = |mut cells: [String; 3]| {
        cells.rotate_left(turn);
        cells.join(separator) + "\n"
    };
    let row = |(number, line): (usize, &str)| {
        let time = time(times, number, is_epoch).to_string().replace('"', "");
        join([time, "node-7".to_owned(), format!("\"{}\"", line.replace('"', "\"\""))])
    };
    join([(); 3].map(|()| name(choices))) + &String::from_iter(log.lines().enumerate().map(row))
}

/// Puts a log into a random envelope.
fn wrap(log: &str, times: &[DateTime<Utc>], choices: &mut Choices) -> String {
    match choices.below(4) {
        0 => to_records(log, times, choices).iter().map(|record| format!("{record}\n")).collect(),
        1 => {
            let path = Vec::from_iter((0..1 + choices.below(3)).map(|_| name(choices)));
            let document = nested(&path, to_records(log, times, choices).into());
            if choices.below(2) == 0 { format!("{document:#}") } else { document.to_string() }
        }
        2 => to_table(log, times, choices),
        _ => {
            let layout = choices.pick(&[
                "TIME NAME ",
                "NAME stdout ",
                "TIME\tNAME\t",
                "[NAME] ",
                "NAME;TIME;",
                "TIME NAME eu-1 | ",
            ]);
            let layout = layout.replace("NAME", &name(choices));
            let prefix = |number| layout.replace("TIME", time(times, number, false).as_str().unwrap());
            log.lines().enumerate().map(|(number, line)| format!("{}{line}\n", prefix(number))).collect()
        }
    }
}

fn run_on(text: &str, words: &[&str]) -> ProcessOutput {
    let dir = test_dir();
    write_file(dir.path(), "shop.log", text);
    mcpp(words).args(["shop.log"]).current_dir(dir.path()).output()
}

/// The levels, calls and failures in a report. A line without a level may have got the envelope's INFO.
fn findings(report: &Value, has_stream_level: bool) -> Value {
    let mut levels = report["levels"].as_object().unwrap().clone();
    levels.retain(|level, _| level != "none" && !(has_stream_level && level == "INFO"));
    let sum = |key| {
        report["deployments"].as_array().unwrap().iter().filter_map(|one| one[key].as_u64()).sum::<u64>()
    };
    json!([levels, sum("calls"), sum("errors")])
}

#[test]
fn recorded_logs_in_random_envelopes_give_their_levels_and_calls_or_a_warning() {
    const ROUNDS: usize = 120;

    let samples = samples();
    let (mut warned, mut silent) = (Vec::new(), Vec::new());
    for seed in 0..ROUNDS {
        let mut choices = Choices((seed as u64) << 32);
        let (name, log) = &samples[choices.below(samples.len())];
        let bare = run_on(log, &["analyze", "--format=json"]).json_document();
        let wrapped = wrap(log, &read_times(log), &mut choices);
        let output = run_on(&wrapped, &["analyze", "--format=json"]);

        let has_stream_level =
            wrapped.replace(' ', "").matches(r#""level":"info""#).count() == log.lines().count();
        let [expected, found] =
            [bare, output.json_document()].map(|report| findings(&report, has_stream_level));
        if found != expected {
            let list = if output.stderr.is_empty() { &mut silent } else { &mut warned };
            list.push(format!("seed {seed}, {name}: {found} instead of {expected}"));
        }
    }
    assert!(silent.is_empty() && 20 * warned.len() <= ROUNDS, "silent: {silent:#?}\nwarned: {warned:#?}");
}

#[test]
fn recorded_logs_are_no_envelopes_and_raise_no_doubt() {
    let paths = Vec::from_iter(
        samples().into_iter().map(|(name, _)| name).filter(|name| !name.ends_with(".wire.log")),
    );
    let read = |flags: &[&str]| {
        mcpp(["logs", "--format=json"]).args(flags).args(&paths).current_dir(Path::new(SAMPLES)).output()
    };
    let (plain, unwrapped) = (read(&["--no-unwrap"]), read(&[]));

    let sorted = |output: &ProcessOutput| {
        std::collections::BTreeSet::from_iter(output.text().lines().map(str::to_owned))
    };
    assert_eq!(sorted(&unwrapped).symmetric_difference(&sorted(&plain)).next(), None);
    assert!(!unwrapped.stderr.contains("One is:"), "{}", unwrapped.stderr);
}

/// Twelve records, in which `LINE`, `LEVEL` and `{N}` are replaced. Three are errors.
fn log_of(layout: &str) -> String {
    let record = |number: usize| {
        let level = if number.is_multiple_of(4) { "ERROR" } else { "INFO" };
        let line = format!("2026-03-10 03:00:{number:02},123 - shop - {level} - order {number} stored");
        layout.replace("LINE", &line).replace("LEVEL", level).replace("{N}", &format!("{number:02}")) + "\n"
    };
    (0..12).map(record).collect()
}

#[test]
fn an_unwrapped_record_keeps_its_envelopes_fields_and_matches() {
    let log =
        log_of(r#"{"timestamp":"2026-03-10T04:00:{N}Z","level":"info","message":"LINE","host":"node-7"}"#);
    let first = run_on(&log.replace("T04", "T03"), &["logs", "--format=json"]).json().remove(0);
    assert_eq!(
        first,
        json!({
            "timestamp": "2026-03-10T03:00:00.123000000Z", "level": "ERROR", "message": "order 0 stored", "logger": "shop",
            "host": "node-7", "record.level": "info",
        })
    );

    let log = log_of(r#"{"at":"2026-03-10T04:00:{N}Z","text":"LINE","host":"node-7"}"#);
    assert_eq!(run_on(&log, &["logs", "--filter", "node-7", "--format=json"]).json().len(), 12);
    let decided = "shop.log: the line is in `text`, the time is in `at`";
    assert!(run_on(&log, &["doctor"]).text().contains(decided));
}

#[test]
fn unwrapping_costs_no_record_and_no_error() {
    let many = |layout: &str| log_of(layout).repeat(20);
    let shipped = |name, second| {
        format!(
            r#"{{"timestamp":"2026-03-10T04:00:{second}Z","container_name":"{name}","message":"INFO a"}}"#
        ) + "\n"
    };
    for (log, records, errors) in [
        (log_of("2026-03-10T03:00:{N}Z connect ECONNREFUSED 10.0.0.{N}:5432"), 12, 0),
        (many("node-7 stdout LINE") + "disk full\nagain 2\n", 242, 60),
        (
            log_of(
                r#"{"time":17731116{N},"level":"LEVEL","msg":"refused","body":"2026-03-10 03:00:00,123 - a - DEBUG - b"}"#,
            ),
            12,
            3,
        ),
        (log_of(r#"{"time":17731116{N},"level":"LEVEL","msg":"INFO: stored"}"#), 12, 3),
        (
            many(r#"{"time":17731116{N},"level":"info","msg":"DEBUG: a"}"#)
                + r#"{"time":1773111700,"level":"error","msg":"DEBUG: b"}"#,
            241,
            1,
        ),
        (log_of(r#"{"at":17731116{N},"level":"error","log":"LINE"}"#), 12, 3),
        (
            log_of(
                r#"{"ts":17731116{N},"steps":[{"time":17731116{N},"message":"a"},{"time":17731116{N},"message":"b"}]}"#,
            ),
            12,
            0,
        ),
    ] {
        let report = run_on(&log, &["analyze", "--format=json"]).json_document();
        let found = (report["records"].as_u64(), report["levels"]["ERROR"].as_u64().unwrap_or(0));
        assert_eq!(found, (Some(records), errors), "{}", log.lines().last().unwrap());
    }

    let log = [
        shipped("shop", 10),
        shipped("till", 11),
        shipped("shop", 20).replace("INFO a", r#"{\"level\":50,\"msg\":\"a\"}"#),
    ]
    .concat();
    assert_eq!(run_on(&log, &["logs", "--tail=1", "--format=json"]).json()[0]["deployment"], "shop");
}

#[test]
fn an_applications_calls_survive_the_texts_and_banners_around_them() {
    let call = r#""time":17731116{N},"tool":"search","status":"error","duration_ms":5"#;
    let text = "2026-03-10 03:00:{N}.000 | INFO     | app:run:1 - tool_call: search a, b";
    for (log, flags) in [
        (log_of(&format!(r#"{{{call},"query":"LINE"}}"#)), &[][..]),
        (
            log_of(&format!(r#"{{{call},"level":"error","msg":"tool call finished"}}"#)),
            &["--message-field=msg"],
        ),
        ("Shop, starting up\n".to_owned() + &log_of(text), &[]),
        ("Shop | production | ready\n".to_owned() + &log_of(text), &[]),
    ] {
        let report = run_on(&log, &[&["analyze", "--format=json"], flags].concat()).json_document();
        assert_eq!(report["tools"][0]["calls"], 12, "{log}");
    }
}

#[test]
fn an_envelope_within_an_envelope_is_read() {
    for layout in [
        r#"{"log":"LINE\n","stream":"stderr","time":"2026-03-10T03:00:{N}.123456789Z"}"#,
        "2026-03-10T03:00:{N}.123456789Z stderr F LINE",
    ] {
        let ship =
            |line| format!("{}\n", json!({ "file": "0.log", "message": line, "timestamp": 1773111600 }));
        let inner = log_of(layout);
        let errors =
            run_on(&String::from_iter(inner.lines().map(ship)), &["logs", "--level=error", "--format=json"])
                .json();
        assert_eq!(errors.len(), 3, "{layout}");
        assert_eq!(json!([errors[0]["message"], errors[0]["stream"]]), json!(["order 0 stored", "stderr"]));
    }
}

#[test]
fn the_lines_of_two_hosts_are_not_joined() {
    let record = |host: &str, line: &str| format!("{}\n", json!({ "box": host, "text": line }));
    let mut log = log_of(r#"{"box":"b","text":"LINE"}"#);
    log += &record("a", "2026-03-10 03:01:00,000 - shop - ERROR - cannot pay");
    log += &record("b", "2026-03-10 03:01:00,000 - shop - INFO - fine");
    log += &record("a", "    at pay (shop.js:1:2)");
    let found = run_on(&log, &["logs", "--filter=shop.js", "--format=json"]).json();
    assert_eq!(json!([found[0]["box"], found[0]["level"]]), json!(["a", "ERROR"]));
}

#[test]
fn a_guess_invents_no_level_and_no_date() {
    for (layout, level) in [
        (r#"{"time":17731116{N},"msg":"listed","alert":{"kind":"critical"}}"#, Value::Null),
        (r#"{"timestamp":17731116{N},"level":3,"short_message":"LINE"}"#, json!("INFO")),
    ] {
        assert_eq!(run_on(&log_of(layout), &["logs", "--format=json"]).json()[1]["level"], level, "{layout}");
    }

    let events = run_on(&log_of(r#"a b: {"log"=>"LINE"}"#), &["logs", "--format=json"]).json();
    assert!(
        events[0]["timestamp"].as_str().is_none_or(|time| time.starts_with("2026-03-10")),
        "{}",
        events[0]
    );
    run_on(&log_of(r#"{"text":"LINE"}"#), &["logs", "--message-field=txet"])
        .assert_stderr_contains("no field `txet`");
}

#[test]
fn flags_name_the_fields_of_lines_and_of_tables() {
    let flags = ["--message-field=b", "--level-field=c", "--time-field=d", "--server-field=e"];
    for log in [
        log_of(
            r#"{"time":1773000000,"level":"debug","msg":"x","b":"stored","c":"LEVEL","d":"2026-03-10T04:00:{N}Z","e":"till"}"#,
        ),
        "time,level,msg,b,c,d,e\n".to_owned()
            + &log_of("1773000000,debug,x,stored,LEVEL,2026-03-10T04:00:{N}Z,till"),
    ] {
        let first = run_on(&log, &[&["logs", "--format=json"][..], &flags].concat()).json().remove(0);
        let found = json!([first["message"], first["level"], first["timestamp"], first["deployment"]]);
        assert_eq!(found, json!(["stored", "ERROR", "2026-03-10T04:00:00.000000000Z", "till"]), "{first}");
    }
}

#[test]
fn a_pipeline_unwraps_unless_it_opts_out_and_masks_the_inner_line() {
    let dir = test_dir();
    let log = log_of(r#"{"text":"LINE"}"#)
        + r#"{"text":"2026-03-10 03:01:00,000 - a - ERROR - tool_error: pay password=hunter2hunter2"}"#;
    for (parse, errors) in
        [("auto", 4), ("{ unwrap: false }", 0), ("json", 0), ("{ unwrap: { message: text } }", 4)]
    {
        let text = format!(
            "sources: {{ in: {{ stdin: {{}} }} }}\nstages: [ {{ parse: {parse} }}, {{ redact: {{}} }}, {{ extract: tools }} ]\n\
             sinks: {{ out: {{ console: {{ format: json }} }} }}\n"
        );
        let output = mcpp([
            "run",
            &write_file(dir.path(), "app.yaml", text),
            "--data-dir",
            dir.path().to_str().unwrap(),
        ])
        .stdin(log.clone())
        .output()
        .assert_code(0);
        assert_eq!(output.json().iter().filter(|event| event["level"] == "ERROR").count(), errors, "{parse}");
        assert!(!output.text().contains("hunter2"), "{}", output.text());
    }
}

#[test]
fn a_doubt_is_told_if_it_could_change_the_answer() {
    let unmarked = "2026-03-10T03:00:00Z INFO ready\n2026-03-10T03:00:09Z the till says ERROR 7\n";
    let odd_level = r#"{"time":"2026-03-10T03:00:00Z","level":"grave","msg":"a"}"#;
    let odd_scale = "{\"level\":1,\"msg\":\"a\"}\n{\"level\":6,\"msg\":\"b\"}\n";
    let odd_time = r#"{"time":"last tuesday","level":"info","msg":"a"}"#;
    let odd_duration =
        r#"{"time":1773111600,"level":"info","msg":"tool call completed","tool":"a","duration":"long"}"#;
    for (log, words, doubt) in [
        (unmarked, &["analyze"][..], Some("1 record without a level may be errors")),
        (unmarked, &["logs", "--level=error"], Some("--level-field")),
        (unmarked, &["query", "stats count() by level"], Some("the till says ERROR 7")),
        (unmarked, &["query", "stats count()"], None),
        (unmarked, &["logs", "--level=error", "--until=2026-03-10T03:00:05Z"], None),
        ("2026-03-10T03:00:00Z ready\n2026-03-10T03:00:01Z no errors\n", &["analyze"], None),
        ("2026-03-10T03:00:00Z GET /logs?level=error 200\n", &["analyze"], None),
        (r#"2026-03-10T03:00:00Z part of "{\"level\":50,"#, &["analyze"], Some("may be errors")),
        (
            "2026-03-10T03:00:00Z done: WARN=0 ERROR=0, GET /a/ERROR/b, npm ci --loglevel=error\n",
            &["analyze"],
            None,
        ),
        ("INFO ready\ncompression=zstd level=3 time=12ms\n", &["analyze"], None),
        ("2026-03-10T03:00:00Z the jsonrpc handler says ERROR 7\n", &["analyze"], Some("may be errors")),
        (
            r#"{"Time":"2026-03-10T03:00:00Z","Output":"--- FAIL: TestPay (0.1s)"}"#,
            &["analyze"],
            Some("may be errors"),
        ),
        (odd_scale, &["analyze"], Some("may be fatal")),
        (odd_scale, &["logs", "--level=error"], Some("may be fatal")),
        ("2026-03-10 05:00:00 INFO a\n2026-03-10T03:00:01Z INFO b\n", &["logs"], Some("--timezone")),
        (odd_level, &["alerts", "test"], Some("the level of 1 record")),
        (odd_time, &["logs", "--since=1h"], Some("--time-field")),
        (odd_duration, &["metrics"], Some("the duration of 1 record")),
    ] {
        let stderr = run_on(log, words).stderr;
        assert!(
            doubt.map_or(!stderr.contains("One is:"), |doubt| stderr.contains(doubt)),
            "{words:?}: {stderr}"
        );
    }
    let report = run_on(unmarked, &["analyze", "--format=json"]).json_document();
    assert!(report["not_understood"][0].as_str().unwrap().ends_with("shop.log"));

    let unmarked = &unmarked.replace("the till says", "~ till ~");
    for (condition, code) in
        [("level >= ERROR", 1), ("level >= ERROR and message contains \"bank\"", 0), ("level == WARN", 0)]
    {
        run_on(unmarked, &["logs", "-q", "--fail-on", condition]).assert_code(code);
    }
}

#[test]
fn a_check_passes_no_error_that_a_layout_could_hide() {
    let harmless = |layout: &str| log_of(layout).replace("ERROR", "INFO");
    let list = |log: String| Vec::from_iter(log.lines()).join(",");
    let record = r#"{"at":17731116{N},"text":"LINE"}"#;
    let shipped = r#"{"time":17731116{N},"level":"info","log":"LINE"}"#;
    let late =
        |level: &str, line: &str| format!("{}\n", json!({ "time": 1773111700, "level": level, "log": line }));
    let twice = shipped.replace("LINE", r#"{\"time\":17731116{N},\"log\":\"LINE\"}"#);
    let call =
        r#"{"time":17731116{N},"level":"info","msg":"tool call completed","tool":"a","duration_ms":12}"#;
    for (log, code) in [
        (harmless(shipped), 0),
        (format!(r#"{{"out":[{}],"err":[{}]}}"#, list(harmless(record).repeat(2)), list(log_of(record))), 4),
        (harmless(shipped) + &late("warn", "  slow") + &late("fatal", "  down"), 4),
        (harmless(&twice) + &late("fatal", r#"{"time":1773111700,"log":"  down"}"#), 4),
        (log_of(&shipped.replace(r#""log""#, r#""toolchain":"a","log""#)), 4),
        (harmless(shipped) + &late("info", r#"{"level":50,"msg":"cu"#), 1),
        (log_of("2026-03-10T03:00:{N}Z node-7 shop: #033[31mLEVEL#033[0m stored"), 1),
        (log_of(r#"{"time":17731116{N},"msg":"output:\nLEVEL down"}"#), 1),
    ] {
        println!("{log}");
        run_on(&log, &["logs", "--fail-on", "level >= ERROR"]).assert_code(code);
    }

    let odd = log_of(call) + &call.replace("{N}", "20").replace(":12}", r#":"9,500.0"}"#);
    for gate in [["logs", "--fail-on", "tool.duration > 5s"], ["analyze", "--assert", "max < 5s"]] {
        run_on(&log_of(call), &gate).assert_code(0);
        run_on(&odd, &gate).assert_code(1);
    }

    let page = format!(r#"{{"items":[{}],"has_more":true}}"#, list(log_of(record)));
    assert_eq!(run_on(&page, &["analyze", "--format=json"]).json_document()["partial"], true);
}

#[test]
fn a_check_fails_only_for_text_that_could_be_an_error() {
    const READY: &str = "2026-03-10 09:00:01,000 INFO shop: ready\n";
    let clean = [
        "LOG_LEVEL=ERROR",
        "Using log level ERROR for httpx",
        "Retry on ERROR responses",
        r#"{"time":1773111600,"msg":"logging enabled","levels":["info","error"]}"#,
        r#"{"time":1773111600,"msg":"settings","logging":{"level":"error"}}"#,
        r#"{"time":1773111600,"level":"audit","msg":"signed in"}"#,
        r#"{"time":1773111600,"level":"override","msg":"signed in"}"#,
        r#"{"time":1773111600,"level":200,"msg":"signed in"}"#,
        "2026-03-10 09:00:00,000 INFO 10 %\r2026-03-10 09:00:00,500 INFO 90 %",
    ];
    let unread = [
        "~ shop ~ 7 ~ ERROR ~ down",
        r#"~ shop ~ 7 ~ ERROR ~ bad request {"jsonrpc":"2.0"}"#,
        r#"{"time":1773111600,"level":"ERROR_DB","msg":"down"}"#,
        r#"{"time":1773111600,"level":400,"msg":"down"}"#,
        "2026-03-10 09:00:00,000 INFO up\r2026-03-10 09:00:00,500 ERROR down",
    ];
    let check = |log: String| run_on(&log, &["logs", "--fail-on", "level >= ERROR"]);

    for (lines, code) in [(&clean[..], 0), (&unread[..], 1)] {
        for line in lines {
            println!("{line}");
            check(format!("{line}\n{READY}")).assert_code(code);
        }
    }
    check(format!("{}\n", clean[2])).assert_code(0);
    check(clean.join("\n") + "\n" + READY).assert_code(0);

    // Only the other records show that these have their levels there.
    for (layout, code) in
        [("03:00:{N} stored it LEVEL", 1), (r#"{"time":17731116{N},"kind":"LEVEL","msg":"stored"}"#, 4)]
    {
        check(log_of(layout) + READY).assert_code(code);
        check(log_of(layout).replace("ERROR", "INFO") + READY).assert_code(0);
    }
}

#[test]
fn a_followed_log_tells_each_doubt_once() {
    let dir = test_dir();
    let path =
        write_file(dir.path(), "shop.log", log_of(r#"{"time":17731116{N},"msg":"output:\nLEVEL down"}"#));
    let process = mcpp(["logs", "--follow", "--level=error", &path]).start();
    wait_until("the doubt", || process.stderr_so_far().contains("may be errors"));
    assert_eq!(process.stop().stderr.matches("may be errors").count(), 1);
}

#[test]
fn a_filter_shows_fatal_records_and_searches_fields() {
    let log = "{\"level\":60,\"msg\":\"down\"}\n{\"level\":30,\"msg\":\"retry\",\"err\":{\"code\":\"ECONNREFUSED\"}}\n";
    let shown = |words: &[&str]| run_on(log, words).text().lines().count();
    assert_eq!(shown(&["logs", "--filter", "ERROR|WARN"]), 1);
    assert_eq!(shown(&["logs", "--exclude", "ERROR"]), 2);
    assert_eq!(shown(&["logs", "-w", "--filter", "ECONNREFUSED"]), 1);
    assert_eq!(shown(&["logs", "--filter", "ECONNREFUSED"]), 1);
    assert_eq!(shown(&["logs", "--grep", "ECONNREFUSED"]), 1);
}

#[test]
fn patterns_search_the_fields_as_they_are_printed() {
    let json = r#"{"level":"info","msg":"request","method":"GET","path":"PATH","ERROR_COUNT":0}"#;
    let logfmt = r#"level=info msg=request method=GET path="PATH" ERROR_COUNT=0"#;
    for layout in [json, logfmt] {
        let log =
            String::from_iter(["/health", "/mcp", "/health"].map(|path| layout.replace("PATH", path) + "\n"));
        let shown = |flag: &str, pattern: &str| run_on(&log, &["logs", flag, pattern]).text().lines().count();

        for (pattern, matches) in [
            ("/health", 2),
            ("path=/health", 2),
            ("GET path=/mcp", 1),
            ("request meth", 3),
            ("ERROR_COUNT=0", 3),
            ("ERROR|WARN", 0),
            ("(?i)error|/MCP", 1),
            ("msg", 0),
        ] {
            assert_eq!(shown("--filter", pattern), matches, "{pattern} in {layout}");
            assert_eq!(shown("--grep", pattern), matches, "{pattern} in {layout}");
            assert_eq!(shown("--exclude", pattern), 3 - matches, "{pattern} in {layout}");
        }
    }
}

#[test]
fn a_quiet_containers_last_record_stays_in_its_place() {
    let line = |name, minute| format!("{name}-1  | 2026-03-10 03:{minute:02}:00,000 ERROR {name} {minute}\n");
    let log = String::from_iter(
        [("shop", 0), ("till", 1), ("shop", 2), ("shop", 3), ("shop", 4)].map(|(name, at)| line(name, at)),
    );
    let messages = |words: &[&str]| {
        Value::from_iter(run_on(&log, words).json().iter().map(|event| event["message"].clone()))
    };
    assert_eq!(
        messages(&["logs", "--format=json"]),
        json!(["shop 0", "till 1", "shop 2", "shop 3", "shop 4"])
    );
    assert_eq!(messages(&["logs", "--format=json", "--tail=2"]), json!(["shop 3", "shop 4"]));
}

#[test]
fn small_numbers_pairs_and_durations_as_text_are_read() {
    for (line, key, expected) in [
        (r#"{"level":0,"msg":"a"}"#, "level", json!("DEBUG")),
        (r#"{"level":2,"msg":"a"}"#, "level", Value::Null),
        (r#"{"priority":1,"msg":"a"}"#, "level", Value::Null),
        (r#"{"level":2,"short_message":"a"}"#, "level", json!("FATAL")),
        ("user=ann status=200", "status", json!(200)),
        ("PATH=/bin", "PATH", Value::Null),
        (
            r#"{"level":"info","msg":"tool call completed","tool":"a","duration":"0:01:01.5"}"#,
            "tool_duration_ms",
            json!(61500),
        ),
        (
            r#"{"message":"a","tool":"a","tool_call":true,"tool_duration_ms":"12"}"#,
            "tool_duration_ms",
            json!(12),
        ),
    ] {
        assert_eq!(run_on(line, &["logs", "--format=json"]).json()[0][key], expected, "{line}");
    }
}

#[test]
fn a_program_that_owns_its_log_has_records_up_to_the_next_header_or_crash() {
    for log in [
        "[stats:info,2026-03-10T03:00:00.123Z,n@a:b]up\nAll is well\nERROR:root:down\n",
        "2026-03-10T03:00:00.123+0000: 9.3: [GC]\nException in thread \"main\" java.lang.OutOfMemoryError: heap\n",
        "2026-03-10T03:00:00.123+0000: 9.3: [Full GC\n[Old: 4K->2K]\n5K->2K]\n2026-03-10T03:00:01.123+0000: 10.3: [GC]\n",
        "2026-03-10T03:00:00Z ERROR failed to store\nReason: it is full\nListening on port 80\n",
    ] {
        assert_eq!(run_on(log, &["logs", "--format=json"]).json().len(), 2, "{log}");
    }
}

#[test]
fn derived_calls_are_no_records_of_the_log() {
    let log = std::fs::read_to_string(format!("{SAMPLES}/postgres-mcp/default.log")).unwrap();
    let export = run_on(&log, &["logs", "--format=json"]).text().to_owned();
    let lines = export.lines().filter(|line| !line.contains(r#""event.kind":"tool_call""#)).count();
    assert!(lines < export.lines().count());

    for text in [&log, &export] {
        assert_eq!(run_on(text, &["analyze", "--format=json"]).json_document()["records"], lines);
        assert_eq!(
            run_on(text, &["query", "stats count()", "--format=json"]).json_document()["count"],
            lines
        );
    }
}

#[test]
#[ignore = "needs python"]
fn rotated_logs_as_xz_and_bzip2_are_read_in_order_and_a_cut_one_fails() {
    let dir = test_dir();
    let script = "import bz2, lzma\n\
                  open('a.log.2.bz2', 'wb').write(bz2.compress(b'INFO 1\\n') + bz2.compress(b'INFO 2\\n'))\n\
                  open('a.log.1.xz', 'wb').write(lzma.compress(b'INFO 3\\n') + bytes(8) + lzma.compress(b'INFO 4\\n'))\n\
                  open('a.log', 'w').write('INFO 5\\n')";
    assert!(Command::new("python3").args(["-c", script]).current_dir(dir.path()).status().unwrap().success());
    let read = |path| mcpp(["logs", "--format=raw", path]).current_dir(dir.path()).output();
    assert_eq!(read("./").assert_code(0).text(), "INFO 1\nINFO 2\nINFO 3\nINFO 4\nINFO 5\n");

    for name in ["a.log.2.bz2", "a.log.1.xz"] {
        let whole = std::fs::read(dir.path().join(name)).unwrap();
        write_file(dir.path(), "cut.log", &whole[..whole.len() - 8]);
        read("cut.log").assert_code(1);
    }
}

#[test]
fn a_file_that_needs_too_much_memory_to_unpack_is_not_called_damaged() {
    // Both headers ask for a window of 1 GiB.
    let zstd = b"\x28\xb5\x2f\xfd\x00\xa0\x39\x00\x00INFO 1\n".to_vec();
    let block = b"\x02\x00\x21\x01\x24\x00\x00\x00";
    let mut checksum = flate2::Crc::new();
    checksum.update(block);
    let xz = [
        &b"\xfd7zXZ\0\0\0\xff\x12\xd9\x41"[..],
        block,
        &checksum.sum().to_le_bytes(),
        b"\x01\x00\x06INFO 1\n",
    ]
    .concat();

    for (bytes, remedy) in [(zstd, "unpack it with `zstd -dc --long=31`"), (xz, "unpack it with `xz -dc`")] {
        let dir = test_dir();
        let output = mcpp(["logs", &write_file(dir.path(), "a.log", bytes)]).output();
        let output = output.assert_code(1).assert_stderr_contains(remedy);
        assert!(!output.stderr.contains("damaged"), "{}", output.stderr);
    }
}

#[test]
fn a_serious_row_does_not_vanish_in_a_harmless_record() {
    let listed = |level: &str, text: &str| {
        let resource = json!({ "labels": { "container_name": "shop" } });
        json!({ "insertId": "a", "logName": "projects/p/logs/a", "resource": resource, "severity": level, "timestamp": "2026-03-10T04:00:00Z", "textPayload": text })
    };
    let unlisted = |level: &str, text: &str| json!({ "at": 1773111600, "level": level, "log": text });

    for row in [listed as fn(&str, &str) -> Value, unlisted] {
        for (first, records) in [("INFO", 14), ("CRITICAL", 13)] {
            let mut rows = vec![row("INFO", "2026-03-10 04:00:00,000 - shop - INFO - stored"); 12];
            rows.push(row(first, &format!("2026-03-10 04:00:00,000 - shop - {first} - connecting")));
            rows.push(row("CRITICAL", "Caused by: java.io.IOException: disk is full"));
            let log = String::from_iter(rows.iter().map(|row| format!("{row}\n")));

            let report = run_on(&log, &["analyze", "--format=json"]).json_document();
            assert_eq!(json!([report["records"], report["levels"]["FATAL"]]), json!([records, 1]), "{log}");
        }
    }
}

#[test]
fn a_crash_stays_whole_if_a_service_marks_its_rows_by_their_words() {
    let lines =
        ["/app/a.js:3", "throw new Error('boom');", "^", "Error: boom", "    at main (/app/a.js:3:7)"];
    let row = |text: &str| {
        let level = if text.contains("Error") { "ERROR" } else { "INFO" };
        json!({ "insertId": "a", "logName": "projects/p/logs/a", "severity": level, "timestamp": "2026-03-10T04:00:00Z", "textPayload": text })
    };
    let log = String::from_iter(lines.map(|text| format!("{}\n", row(text))));

    let found = run_on(&log, &["logs", "--format=json"]).json();

    assert_eq!(found.len(), 1, "{found:?}");
    assert_eq!(found[0]["level"], "ERROR");
}
