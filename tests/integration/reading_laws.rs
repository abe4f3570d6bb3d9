//! The laws of reading, on generated logs whose truth is the generator's values.
//!
//! * Precedence: a guess takes no time, level or field away, and the user's settings outrank a known format.
//! * Independence: a line of a known format reads the same alone and in any log, on any date and on every route.
//! * Conservation: `raw` has all text, and a search finds each part of it.

mod formats;

use std::collections::BTreeMap;
use std::path::Path;

use chrono::{DateTime, SecondsFormat, TimeDelta, TimeZone, Utc};
use serde_json::{Value, json};

use crate::harness::choices::Choices;
use crate::harness::mock_engine::{MockEngine, Reply};
use crate::harness::{Mcpp, mcpp, test_dir, write_file};
use formats::{FORMATS, Format, Record};

const TRACEBACK: &str = "Traceback (most recent call last):\n  File \"/app/loans.py\", line 9, in lend\n    check(card)\nValueError: expired";
const JAVA_TRACE: &str = "java.lang.IllegalStateException: no card\n\tat com.acme.Pay.run(Pay.java:10)\n\tat com.acme.Main.main(Main.java:3)";

type Log = Vec<Record>;

struct Generator {
    choices: Choices,
    records: usize,
    logs: u32,
}

impl Generator {
    fn new(seed: u64) -> Generator {
        Generator { choices: Choices(seed << 32), records: 0, logs: 0 }
    }

    /// The next start of a log: any 31 in a row have all days, months and hours.
    fn start(&mut self) -> DateTime<Utc> {
        self.logs += 1;
        let day = 1 + self.logs % 31;
        let at = |month: u32| Utc.with_ymd_and_hms(2025, 1 + month % 12, day, self.logs % 24, 0, 0).single();
        at(self.logs).or_else(|| at(self.logs + 1)).unwrap()
    }

    /// A record in each format. Half of the logs repeat one message.
    fn log(&mut self, formats: &[Format]) -> Log {
        let mut time = self.start();
        let repeated = (self.choices.below(2) == 0).then(|| self.choices.below(56));
        let to_record = |format: &Format| {
            self.records += 1;
            time += TimeDelta::milliseconds(1000 + self.choices.below(9000) as i64);
            let texts = format.texts();
            let text = texts[repeated.unwrap_or_else(|| self.choices.below(56)) % texts.len()];
            format.record(self.records, time, text, &mut self.choices)
        };
        formats.iter().map(to_record).collect()
    }

    /// For each format, a log of each length, and then some logs that mix all formats.
    fn logs(&mut self, lengths: &[usize]) -> Vec<Log> {
        let mut logs = Vec::new();
        for format in FORMATS {
            logs.extend(lengths.iter().map(|length| self.log(&vec![*format; *length])));
        }
        for _ in 0..12 {
            let mixed = Vec::from_iter((0..60).map(|_| self.choices.pick(FORMATS)));
            logs.push(self.log(&mixed));
        }
        logs
    }
}

fn text_of(log: &[Record]) -> String {
    log.iter().map(|record| format!("{}\n", record.text)).collect()
}

/// Saves each text as a file, and returns the command that reads them all.
fn on_files(dir: &Path, texts: impl IntoIterator<Item = String>, words: &[&str]) -> Mcpp {
    for (number, text) in texts.into_iter().enumerate() {
        write_file(dir, &format!("log{number}x.txt"), text);
    }
    mcpp(words).args(["log*x.txt"]).env("TZ", "UTC").current_dir(dir)
}

/// Checks that each record has become one event with its values, and that `raw` has its text.
fn assert_read(logs: &[Log], events: &[Value], raw: &str) {
    let mark = regex::Regex::new(r"\br[0-9]+x\b").unwrap();
    let id_of = |text: &str| mark.find(text).map(|found| found.as_str().to_owned());
    let by_id =
        BTreeMap::from_iter(events.iter().filter_map(|event| Some((id_of(&event.to_string())?, event))));
    let raw_lines = std::collections::BTreeSet::from_iter(raw.lines());

    let mut wrong = Vec::new();
    for log in logs {
        let is_right = |record: &&Record| {
            by_id.get(&record.id).is_some_and(|event| record.is_read_as(event))
                && record.text.lines().all(|line| raw_lines.contains(line))
        };
        if let Some(record) = log.iter().find(|record| !is_right(record)) {
            let event = by_id.get(&record.id).map(ToString::to_string).unwrap_or_default();
            wrong.push(format!("in a log of {}: {}\n  {event}", log.len(), record.text));
        }
    }
    assert!(
        wrong.is_empty(),
        "{} logs are misread:\n{}",
        wrong.len(),
        wrong[..wrong.len().min(10)].join("\n")
    );
    assert_eq!(events.len(), logs.iter().map(Vec::len).sum::<usize>());
}

/// The same for a reading command, which gets the format as its last argument.
fn assert_command_reads(logs: &[Log], command: impl Fn() -> Mcpp) {
    let events = command().args(["--format=json"]).output().assert_code(0).json();
    assert_read(logs, &events, command().args(["--format=raw"]).output().text());
}

#[test]
fn a_known_line_reads_the_same_on_every_day() {
    let logs = Generator::new(1).logs(&[5; 31]);
    let dir = test_dir();
    on_files(dir.path(), logs.iter().map(|log| text_of(log)), &[]);
    assert_command_reads(&logs, || on_files(dir.path(), [], &["logs"]));
}

#[test]
fn a_known_line_reads_the_same_alone_and_in_a_file_of_any_length() {
    let logs = Generator::new(2).logs(&[1, 2, 33, 210]);
    let dir = test_dir();
    on_files(dir.path(), logs.iter().map(|log| text_of(log)), &[]);
    assert_command_reads(&logs, || on_files(dir.path(), [], &["logs"]));
}

#[test]
fn a_known_line_reads_the_same_in_a_pipe() {
    for log in Generator::new(3).logs(&[9]) {
        let text = text_of(&log);
        assert_command_reads(&[log], || mcpp(["logs", "-"]).env("TZ", "UTC").stdin(text.clone()));
    }
}

#[test]
fn a_known_line_reads_the_same_in_a_pipeline() {
    let logs = Generator::new(4).logs(&[1, 7, 40]);
    let dir = test_dir();
    on_files(dir.path(), logs.iter().map(|log| text_of(log)), &[]);
    let pipeline = "sources: { in: { file: { paths: ['log*x.txt'] } } }\nstages: [ { parse: auto }, { set: { whole: raw } } ]\n\
                    sinks: { out: { console: { format: json } } }\n";
    let run = mcpp(["run", "--once", &write_file(dir.path(), "app.yaml", pipeline)]).env("TZ", "UTC");

    let events = run.output().assert_code(0).json();
    let raw = Vec::from_iter(events.iter().map(|event| event["whole"].as_str().unwrap()));
    assert_read(&logs, &events, &raw.join("\n"));
}

#[test]
fn a_known_line_reads_the_same_in_a_container() {
    let logs = Generator::new(5).logs(&[7]);
    let names = Vec::from_iter((0..logs.len()).map(|number| format!("shop{number}x")));
    let mut streams = BTreeMap::new();
    for (name, log) in names.iter().zip(&logs) {
        let mut frames = Vec::new();
        for record in log {
            for line in record.text.lines() {
                let line = format!("{} {line}\n", record.time.to_rfc3339_opts(SecondsFormat::Nanos, true));
                frames.extend([&[1, 0, 0, 0], &(line.len() as u32).to_be_bytes(), line.as_bytes()].concat());
            }
        }
        let head = format!("HTTP/1.1 200 OK\r\nContent-Length: {}\r\n\r\n", frames.len());
        streams.insert(name.clone(), [head.into_bytes(), frames].concat());
    }

    let listed =
        names.iter().map(|name| json!({ "Id": name, "Names": [format!("/{name}")], "State": "running" }));
    let engine = MockEngine::with_containers(listed.collect(), move |path| {
        let (name, action) = path.split('?').next()?.strip_prefix("/containers/")?.split_once('/')?;
        if action == "logs" {
            return Some(Reply::Bytes(streams.get(name)?.clone()));
        }
        let config = json!({ "LogConfig": { "Type": "local", "Config": {} } });
        let state = json!({ "Status": "running" });
        Some(Reply::Json(
            200,
            json!({ "Id": name, "Name": format!("/{name}"), "State": state, "HostConfig": config }),
        ))
    });
    assert_command_reads(&logs, || {
        mcpp(["logs"]).args(&names).env("DOCKER_HOST", &engine.host()).env("TZ", "UTC")
    });
}

/// The rows of a log in the layout of a service that the manual lists. A record of several lines is one cell.
fn export_of(log: &[Record], layout: usize) -> String {
    let time = |record: &Record| record.time.to_rfc3339_opts(SecondsFormat::Millis, true);
    let rows = |row: &dyn Fn(&Record) -> Value| Vec::from_iter(log.iter().map(row));
    let lines = |row: &dyn Fn(&Record) -> Value| rows(row).iter().map(|row| format!("{row}\n")).collect();
    let nanos = |record: &Record| record.time.timestamp_nanos_opt().unwrap().to_string();
    let hit = |record: &Record| json!({ "_source": { "@timestamp": time(record), "message": record.text } });
    let table = |header: &str| {
        let row = |record: &Record| format!("{},\"{}\"\n", time(record), record.text.replace('"', "\"\""));
        format!("{header}\n{}", String::from_iter(log.iter().map(row)))
    };

    match layout % 10 {
        0 => json!({ "hits": { "hits": rows(&hit) } }).to_string(),
        1 => lines(&hit),
        2 => {
            let values = rows(&|record| json!([nanos(record), record.text]));
            json!({ "data": { "result": [{ "stream": { "env": "live" }, "values": values }] } }).to_string()
        }
        3 => {
            let row = |record: &Record| json!({ "timestamp": record.time.timestamp_millis(), "message": record.text });
            json!({ "events": rows(&row) }).to_string()
        }
        4 => table("@timestamp,@message"),
        5 => table("@timestamp,message"),
        6 => {
            let row = |record: &Record| json!({ "attributes": { "timestamp": time(record), "message": record.text } });
            json!({ "data": rows(&row) }).to_string()
        }
        7 => format!(
            "{:#}",
            json!(rows(&|record| json!({ "timestamp": time(record), "textPayload": record.text })))
        ),
        8 => {
            let row = |record: &Record| json!({ "timeUnixNano": nanos(record), "body": { "stringValue": record.text } });
            json!({ "resourceLogs": [{ "scopeLogs": [{ "logRecords": rows(&row) }] }] }).to_string()
        }
        _ => lines(
            &|record| json!({ "@timestamp": time(record), "@metadata": { "beat": "filebeat" }, "message": record.text }),
        ),
    }
}

#[test]
fn a_known_line_reads_the_same_in_an_export() {
    let logs = Generator::new(6).logs(&[1, 6, 6]);
    let dir = test_dir();
    on_files(dir.path(), logs.iter().enumerate().map(|(layout, log)| export_of(log, layout)), &[]);
    assert_command_reads(&logs, || on_files(dir.path(), [], &["logs"]));
}

#[test]
fn a_cell_of_several_lines_stays_whole_however_often_it_repeats() {
    let mut generator = Generator::new(7);
    for (layout, trace) in
        (0..30).zip([TRACEBACK, JAVA_TRACE, "cannot pay\nsecond try\nThird try"].into_iter().cycle())
    {
        let mut log = generator.log(&vec![FORMATS[0]; 5 + layout % 7]);
        log.iter_mut().for_each(|record| record.text = trace.to_owned());
        let dir = test_dir();
        let read = |words: &[&str]| on_files(dir.path(), [export_of(&log, layout)], words).output();

        assert_eq!(read(&["logs", "--format=json"]).messages(), vec![trace; log.len()], "layout {layout}");
        assert_eq!(read(&["logs", "--format=raw"]).text(), text_of(&log), "layout {layout}");
    }
}

/// The starts that tools which no catalog lists put before each line. `NAME` differs between logs.
const PREFIXES: [&str; 9] = [
    "%FT%T%.6fZ stderr ",
    "%FT%T%.3fZ ",
    "%FT%T%.6f+00:00 app[NAME.1]: ",
    "%T NAME.1  | ",
    "0|NAME    | ",
    "NAME stdout ",
    "%FT%T%.3fZ\tNAME\t",
    "NAME;%FT%T%.3fZ;",
    "%a %d %b NAME eu-1 : ",
];

/// A log of Python's `logging` with some tracebacks, whose lines have a prefix. Returns it with its records.
fn prefixed_log(generator: &mut Generator, prefix: &str, name: &str) -> (String, Log) {
    let format = FORMATS.iter().find(|format| format.template.starts_with("%F %T,")).unwrap();
    let mut log = generator.log(&[*format; 12]);
    let mut text = String::new();
    for record in &mut log {
        let prefix = record.time.format(prefix).to_string().replace("NAME", name);
        let trace = record.text.contains(" - ERROR - ").then_some(TRACEBACK);
        for line in record.text.lines().chain(trace.into_iter().flat_map(str::lines)) {
            text += &format!("{prefix}{line}\n");
        }
    }
    (text, log)
}

#[test]
fn a_guessed_prefix_gains_the_lines_values_and_stays_in_raw() {
    let mut generator = Generator::new(8);
    for prefix in PREFIXES {
        let name = generator.choices.pick(&["kuqz", "wofb", "bzuk"]);
        let (text, log) = prefixed_log(&mut generator, prefix, name);
        let dir = test_dir();
        let read = |words: &[&str]| on_files(dir.path(), [text.clone()], words).output().assert_code(0);

        let mut events = read(&["logs", "--format=json"]).json();
        assert_eq!(events.len(), log.len(), "{text}");
        for (record, event) in log.iter().zip(&mut events) {
            let message = event["message"].as_str().unwrap();
            event["message"] = json!(message.strip_suffix(&format!("\n{TRACEBACK}")).unwrap_or(message));
            assert!(record.is_read_as(event), "{prefix}{}\n{event}", record.text);
        }
        assert_eq!(read(&["logs", "--format=raw"]).text(), text);
        if prefix.contains("NAME") {
            assert_eq!(read(&["logs", "--format=json", "--filter", name]).json().len(), log.len(), "{text}");
        }
    }
}

#[test]
fn a_secret_in_a_guessed_prefix_is_masked_in_every_field() {
    for secret in ["password: hx7Q5 ", "token=hx7Q5 | "] {
        let (text, _) = prefixed_log(&mut Generator::new(14), &format!("NAME {secret}"), "Gw");
        let dir = test_dir();
        let output =
            on_files(dir.path(), [text], &["logs", "--redact", "--format=json"]).output().assert_code(0);
        assert!(
            output.text().contains("\"prefix\"") && !output.text().contains("hx7Q5"),
            "{}",
            output.text()
        );
    }
}

#[test]
fn a_removed_prefix_leaves_the_text() {
    let mut generator = Generator::new(15);
    for prefix in PREFIXES.iter().filter(|prefix| prefix.contains("NAME")) {
        let (text, log) = prefixed_log(&mut generator, prefix, "kuqz");
        let dir = test_dir();
        write_file(dir.path(), "shop.log", text);
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": ["shop.log"] } } },
            "stages": [{ "parse": { "unwrap": true } }, { "keep": "level" }, { "set": { "whole": "raw" } }],
            "sinks": { "out": { "console": { "format": "json" } } },
        });
        let output =
            mcpp(["run", "--once", &write_file(dir.path(), "app.yaml", pipeline.to_string())]).output();
        assert_eq!(output.json().len(), log.len(), "{prefix}");
        assert!(!output.text().contains("kuqz"), "{}", output.text());
    }
}

#[test]
fn a_guess_leaves_the_known_lines_of_its_log_alone() {
    let mut generator = Generator::new(9);
    let mut texts = Vec::new();
    let mut known = Vec::new();
    for format in FORMATS {
        let prefix = generator.choices.pick(&PREFIXES);
        let (guessed, _) = prefixed_log(&mut generator, prefix, "kuqz");
        let log = generator.log(&[*format; 2]);
        texts.push(format!("{}\n{guessed}{}\n", log[0].text, log[1].text));
        known.push(log);
    }

    let dir = test_dir();
    let mut events = on_files(dir.path(), texts, &["logs", "--format=json"]).output().json();
    events.retain(|event| known.iter().flatten().any(|record| event.to_string().contains(&record.id)));
    assert_read(&known, &events, on_files(dir.path(), [], &["logs", "--format=raw"]).output().text());
}

#[test]
fn a_guessed_message_costs_a_record_no_field_and_no_text() {
    let row = |number: usize| {
        let what = format!("DEBUG: cannot store order {number}");
        json!({ "time": 1_773_111_600 + number, "level": "error", "what": what, "app": "shop" })
    };
    let text = String::from_iter((0..6).map(|number| format!("{}\n", row(number))));
    let dir = test_dir();
    let read = |words: &[&str]| on_files(dir.path(), [text.clone()], words).output();

    for (number, event) in read(&["logs", "--format=json"]).json().iter().enumerate() {
        let found = json!([event["level"], event["message"], event["what"], event["app"]]);
        assert_eq!(found, json!(["ERROR", row(number)["what"], row(number)["what"], "shop"]));
    }
    assert_eq!(read(&["logs", "--format=raw"]).text(), text);
}

#[test]
fn the_users_field_outranks_a_known_format() {
    let text = r#"{"time":1773111600,"level":"info","msg":"2026-03-10 03:00:00,123 - db - ERROR - down"}"#;
    for (flags, expected) in [(&[][..], "INFO"), (&["--message-field=msg"], "ERROR")] {
        let events = mcpp(["logs", "-", "--format=json"]).args(flags).stdin(text).output().json();
        assert_eq!(events[0]["level"], expected);
    }
}

#[test]
fn a_level_is_found_in_any_list_of_labels() {
    let lists: [fn(&str) -> Value; 3] = [
        |level| json!([{ "name": "type", "value": "app" }, { "name": "level", "value": level }]),
        |level| json!([{ "key": "severity", "value": level }]),
        |level| json!(["env:live", format!("level:{level}")]),
    ];
    let levels = ["info", "warning", "error"];
    for list in lists {
        let row = |level| json!({ "timestamp": "2026-03-10T03:00:00Z", "message": "order saved", "tags": list(level) });
        let rows = levels.map(row);
        for text in [json!({ "logs": rows }).to_string(), rows.iter().map(|row| format!("{row}\n")).collect()]
        {
            let events =
                mcpp(["logs", "-", "--level=warn", "--format=json"]).stdin(text.clone()).output().json();
            let found = Vec::from_iter(events.iter().map(|event| json!([event["level"], event["tags"]])));
            assert_eq!(found, [json!(["WARN", list("warning")]), json!(["ERROR", list("error")])], "{text}");
        }
    }
}

#[test]
fn a_trace_in_a_syslog_file_is_one_record_of_its_process() {
    for header in ["Mar 28 06:21:01 web-1 NAME: ", "2025-03-28T06:21:01.123456+00:00 web-1 NAME: "] {
        for trace in [TRACEBACK, JAVA_TRACE] {
            let lines = [("shop[7]", "started")]
                .into_iter()
                .chain([("cron[9]", "job failed")])
                .chain(trace.lines().map(|line| ("shop[7]", line)))
                .chain([("shop[7]", "going on"), ("cron[9]", "  at least")]);
            let text = String::from_iter(
                lines.map(|(name, line)| format!("{}{line}\n", header.replace("NAME", name))),
            );
            let read = |flags: &[&str]| mcpp(["logs", "-"]).args(flags).stdin(text.clone()).output();

            assert_eq!(
                read(&["--format=json"]).messages(),
                ["started", "job failed", trace, "going on", "at least"]
            );
            assert_eq!(read(&["--format=json", "--level=error"]).messages(), [trace]);
            assert_eq!(
                read(&[
                    "--format=json",
                    "--filter",
                    trace.lines().last().unwrap().split('(').next().unwrap()
                ])
                .messages(),
                [trace]
            );
            assert_eq!(read(&["--format=raw"]).text(), text);
        }
    }
}

#[test]
fn a_heading_belongs_to_its_error_only_if_the_logs_records_start_with_a_time() {
    let error = "[2025-05-04T09:00:05.000Z] ERROR: page.click: the button is hidden\n";
    let details = "Call log:\n  - waiting for locator('#pay')\n";
    let info = "[2025-05-04T09:00:01.000Z] INFO: page is open\n";
    for (before, above, records) in [
        (info.to_owned(), error, 2),
        (info.to_owned(), info, 3),
        (format!("Opening a page\n{info}"), error, 4),
        (format!("A banner\n{}", info.repeat(101)), error, 103),
    ] {
        let text = format!("{before}{above}{details}");
        assert_eq!(
            mcpp(["logs", "-", "--format=json"]).stdin(text.clone()).output().json().len(),
            records,
            "{text}"
        );
    }
}
