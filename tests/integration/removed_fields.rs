//! A value that a stage removes or replaces reaches no sink, in whatever format the log had it.

use std::path::{Path, PathBuf};

use proptest::prelude::*;
use proptest::sample::select;
use proptest::strategy::ValueTree as _;
use proptest::test_runner::TestRunner;
use serde_json::{Map, Value, json};

use crate::harness::mock_server::{HttpReply, MockServer};
use crate::harness::{mcpp, read_dead_letters, test_dir, write_file};

/// Both a word and a number, and in no time or id.
const MARK: &str = "918273645";

/// How a layout writes a value.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Spelling {
    /// As JSON, so that it may be any text, or a number.
    Json,
    /// A word or a number.
    Word,
    /// A cell of CSV.
    Cell,
}

/// A line with `$` for the marked value of a field. Each also has the text `other`, which must stay.
#[derive(Clone, Debug)]
struct Layout {
    parse: Value,
    line: String,
    field: String,
    spelling: Spelling,
}

fn layout(line: &str, field: &str, spelling: Spelling) -> Layout {
    Layout { parse: json!("auto"), line: line.to_owned(), field: field.to_owned(), spelling }
}

fn text_layouts() -> Vec<Layout> {
    use Spelling::{Cell, Json, Word};
    let with = |parse: Value, line, spelling| Layout { parse, ..layout(line, "card", spelling) };
    vec![
        layout("time=2026-03-10T10:00:00Z level=info card=$ msg=paid b=other", "card", Json),
        layout("2026-03-10 10:00:00 INFO paid card=$ b=other", "card", Json),
        layout(
            "2026-03-10 10:00:00 ERROR paid b=other card=$\n  at pay (a.js:1:2)\n  at b (b.js:3:4)",
            "card",
            Word,
        ),
        layout("2026-03-10T10:00:00Z [info     ] paid                 b=other card=$", "card", Word),
        layout(
            "2026-03-10T10:00:00.000Z\tINFO\tshop/pay.go:1\tpaid\t{\"card\": $, \"b\": \"other\"}",
            "card",
            Json,
        ),
        layout("2026-03-10T10:00:00.000Z info: paid {\"b\":\"other\",\"card\":$}", "card", Json),
        layout("I0310 10:00:00.000000       1 pay.go:1] \"paid\" card=$ b=\"other\"", "card", Json),
        layout(
            "\x1b[2m2026-03-10T10:00:00.000000Z\x1b[0m \x1b[32m INFO\x1b[0m \x1b[2mshop\x1b[0m\x1b[2m:\x1b[0m paid \
             \x1b[3mcard\x1b[0m\x1b[2m=\x1b[0m$ \x1b[3mb\x1b[0m\x1b[2m=\x1b[0mother",
            "card",
            Word,
        ),
        layout("INFO:     192.0.2.7:5123 - \"POST /other?$ HTTP/1.1\" 200 OK other", "http.path", Word),
        layout(
            "192.0.2.7 - - [10/Mar/2026:10:00:00 +0000] \"GET /other HTTP/1.1\" 200 5 \"-\" \"curl/$\"",
            "user_agent",
            Word,
        ),
        layout("host$ - - [10/Mar/2026:10:00:00 +0000] \"GET /other HTTP/1.1\" 200 5", "client.ip", Word),
        layout("2026-03-10 10:00:00,000 - shop$ - INFO - other", "logger", Word),
        layout("{\"level\":\"info\",\"msg\":\"paid $\",\"b\":\"other\"}", "msg", Word),
        with(json!({ "pattern": "<b> paid with <card> today" }), "other paid with $ today", Word),
        with(json!({ "regex": r#"(?P<b>\w+) "(?P<card>[^"]+)""# }), "other \"$\"", Word),
        with(json!({ "grok": "%{WORD:b} %{NOTSPACE:card}" }), "other $", Word),
        with(json!({ "csv": ["card", "b"] }), "$,other", Cell),
        with(json!({ "pairs": { "separator": "|", "assign": ":" } }), "card:$|b:other", Word),
    ]
}

/// A JSON record that has the value at some depth, in objects, lists and dotted keys.
fn json_layout() -> impl Strategy<Value = Layout> {
    let steps = prop::collection::vec(select(vec!["{\"KEY\":@}", "{\"z\":1,\"KEY\":[@]}", "dotted"]), 0..4);
    let ends = select(vec![
        "{\"level\":\"info\",\"msg\":\"paid\",@,\"b\":\"other\"}",
        "{\"level\": \"info\", \"b\": \"other\", @}",
        "2026-03-10 10:00:00 INFO {@,\"b\":\"other\"}",
    ]);
    (steps, ends).prop_map(|(steps, record)| {
        let mut key = "card".to_owned();
        let mut field = key.clone();
        let mut value = "$".to_owned();
        for (step, parent) in steps.into_iter().zip(["p", "q", "r"]) {
            field = format!("{parent}.{field}");
            if step == "dotted" {
                key = format!("{parent}.{key}");
            } else {
                let object = format!("{{\"{key}\":{value}}}");
                value = if step.contains('[') { format!("[{{\"z\":1}},{object}]") } else { object };
                key = parent.to_owned();
            }
        }
        layout(&record.replace('@', &format!("\"{key}\":{value}")), &field, Spelling::Json)
    })
}

/// Who has stored the lines.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Writer {
    Program,
    Docker,
    Cri,
    Shipper,
}

#[derive(Clone, Debug)]
struct Case {
    layout: Layout,
    writer: Writer,
    value: Value,
    /// The stages, with `FIELD` for the field's name.
    stages: &'static str,
}

fn cases() -> impl Strategy<Value = Case> {
    let value = prop_oneof![
        Just(json!(MARK.parse::<u64>().unwrap())),
        Just(json!(format!("x{MARK}@example.com"))),
        r#"["\\é/ &%<a]{1,4}"#.prop_map(|odd| json!(format!("{odd}{MARK}{odd}"))),
    ];
    let stages = select(vec![
        r#"[{"drop": "FIELD"}]"#,
        r#"[{"keep": ["level", "b"]}]"#,
        r#"[{"set": {"FIELD": "sha256(text(FIELD))"}}]"#,
        r#"[{"set": {"FIELD": "capture(text(FIELD), '^(none)$')"}}]"#,
        r#"[{"set": {"FIELD": "'a \"new\" one'"}}]"#,
        r#"[{"set": {"FIELD": "lower(text(FIELD))"}}, {"drop": "FIELD"}]"#,
        r#"[{"rename": {"FIELD": "moved"}}, {"drop": "moved"}]"#,
        r#"[{"set": {"new": 1}}, {"rename": {"new": "FIELD"}}]"#,
        r#"[{"redact": {}}, {"extract": "tools"}, {"drop": "FIELD"}]"#,
    ]);
    let writer = select(vec![Writer::Program, Writer::Docker, Writer::Cri, Writer::Shipper]);
    (prop_oneof![2 => select(text_layouts()), 1 => json_layout()], writer, value, stages)
        .prop_map(|(layout, writer, value, stages)| Case { layout, writer, value, stages })
        .prop_filter("the stages apply to the field", Case::is_meaningful)
}

impl Case {
    fn is_meaningful(&self) -> bool {
        let Layout { parse, line, field, .. } = &self.layout;
        let renames = self.stages.contains("rename");
        // A built-in field keeps its value if `set` has no result, and `keep` always has the message.
        let is_built_in = matches!(field.as_str(), "logger" | "msg");
        let keeps_built_in =
            renames || self.stages.contains("capture") || field == "msg" && !self.stages.contains("drop");
        let writes_beside_list = line.contains("[{") && self.stages.contains(r#"{"new": "FIELD"}"#);
        // Inside a shipper's record, JSON without a message is text, and has no fields.
        let is_document = line.starts_with('{') && !line.contains("msg");
        let is_unwrapped = self.writer != Writer::Shipper || parse == "auto" && !is_document;
        !(is_built_in && keeps_built_in || writes_beside_list) && is_unwrapped
    }

    fn log(&self) -> String {
        let text = self.value.as_str().map_or(MARK.to_owned(), str::to_owned);
        let value = match self.layout.spelling {
            Spelling::Json => self.value.to_string().replace('é', "\\u00e9"),
            Spelling::Word if self.value.is_number() => text,
            Spelling::Word => format!("x{MARK}"),
            Spelling::Cell => format!("\"{}\"", text.replace('"', "\"\"")),
        };

        let time = "2026-03-10T10:00:00.000000001Z";
        let record = self.layout.line.replace('$', &value);
        let lines = record.lines().map(|line| match self.writer {
            Writer::Program => line.to_owned(),
            Writer::Docker => {
                format!(r#"{{"log":{},"stream":"stdout","time":"{time}"}}"#, json!(format!("{line}\n")))
            }
            Writer::Cri => format!("{time} stdout F {line}"),
            Writer::Shipper => json!({ "@timestamp": time, "log": line, "node": "n1" }).to_string(),
        });
        // A shipper's form is inferred from several records.
        (Vec::from_iter(lines).join("\n") + "\n").repeat(4)
    }

    fn pipeline(&self, stages: &str, sinks: &Value) -> String {
        let parse = if self.writer == Writer::Shipper {
            json!({ "unwrap": true })
        } else {
            self.layout.parse.clone()
        };
        let stages: Vec<Value> = serde_json::from_str(&stages.replace("FIELD", &self.layout.field)).unwrap();
        let stages = Vec::from_iter([json!({ "parse": parse })].into_iter().chain(stages));
        json!({ "sources": { "in": { "file": { "paths": ["in.log"] } } }, "stages": stages, "sinks": sinks })
            .to_string()
    }
}

fn run(dir: &Path, pipeline: String, flags: &[&str]) -> (String, String) {
    write_file(dir, "p.yaml", pipeline);
    let output = mcpp(["run", "p.yaml", "--once"]).args(flags).current_dir(dir).output();
    (output.text().to_owned(), output.stderr)
}

/// The values of an event that do not have the mark, by their paths.
fn unmarked(path: &str, value: &Value, all: &mut Map<String, Value>) {
    match value {
        Value::Object(members) => {
            members.iter().for_each(|(key, one)| unmarked(&format!("{path}.{key}"), one, all))
        }
        Value::Array(list) => list.iter().for_each(|one| unmarked(path, one, all)),
        _ if value.to_string().contains(MARK) => {}
        _ => _ = all.insert(path.to_owned(), value.clone()),
    }
}

#[test]
fn a_removed_or_replaced_value_is_in_no_sink() {
    let url = "http://127.0.0.1:9";
    let sinks = json!({
        "json": { "console": { "format": "json" } },
        "text": { "console": {} },
        "raw": { "file": { "path": "raw", "format": "raw" } },
        "beats": { "logstash": { "hosts": ["127.0.0.1:9"] } },
        "search": { "elasticsearch": { "endpoints": [url] } },
        "otlp": { "otlp": { "url": url, "original": true } },
        "loki": { "loki": { "url": url } },
        "http": { "http": { "url": url } },
    });
    let json_of = |output: &str| {
        let line = output.lines().find_map(|line| line.strip_prefix("json <- ")).unwrap_or("null");
        serde_json::from_str::<Value>(line).unwrap()
    };

    let dir = test_dir();
    let mut runner = TestRunner::deterministic();
    let mut faults = Vec::new();
    for _ in 0..300 {
        let case = cases().new_tree(&mut runner).unwrap().current();
        write_file(dir.path(), "in.log", case.log());
        let (before, _) = run(dir.path(), case.pipeline("[]", &sinks), &["--dry-run"]);
        let (after, warnings) = run(dir.path(), case.pipeline(case.stages, &sinks), &["--dry-run"]);
        assert!(before.contains(MARK), "{case:?}: {warnings}");

        let mut expected = Map::new();
        let mut found = Map::new();
        unmarked("", &json_of(&before), &mut expected);
        unmarked("", &json_of(&after), &mut found);
        if case.stages.contains("keep") {
            expected.retain(|path, _| [".level", ".b"].contains(&path.as_str()));
        }
        expected.remove(".message");
        let keeps_others = expected.iter().all(|(path, value)| found.get(path) == Some(value));
        let keeps_text =
            after.contains("other") || case.stages.contains("keep") && !expected.contains_key(".b");

        if after.contains(MARK) || warnings.contains(MARK) || !keeps_others || !keeps_text {
            faults.push(format!("{}{:?} {}\n{after}{warnings}", case.log(), case.layout.field, case.stages));
        }
    }
    assert!(faults.is_empty(), "{} faults:\n{}", faults.len(), faults.join("\n"));
}

#[test]
fn a_value_is_replaced_although_the_only_sink_writes_just_text() {
    let dir = test_dir();
    write_file(
        dir.path(),
        "in.log",
        format!("{}\n", json!({ "msg": "paid", "payload": format!("card={MARK} b=1") })),
    );
    for format in ["raw", "{raw}", "{payload}"] {
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": ["in.log"] } } },
            "stages": [{ "parse": "auto" }, { "parse": { "field": "payload", "format": "logfmt" } }, { "set": { "card": 0 } }],
            "sinks": { "out": { "file": { "path": "out", "format": format } } },
        });
        let (output, _) = run(dir.path(), pipeline.to_string(), &["--dry-run"]);
        assert!(output.contains("card=0 b=1"), "{format}: {output}");
    }
}

#[test]
fn a_removed_value_is_in_no_dead_letter() {
    let server = MockServer::start(|request| {
        HttpReply::status(if request.lines().iter().any(|event| event["b"] == "bad") { 400 } else { 200 })
    });
    let dir = test_dir();
    write_file(dir.path(), "in.log", format!("INFO paid card={MARK} b=bad\nINFO paid card={MARK} b=good\n"));
    let pipeline = json!({
        "name": "p",
        "sources": { "in": { "file": { "paths": ["in.log"] } } },
        "stages": [{ "parse": "auto" }, { "drop": "card" }],
        "sinks": { "out": { "http": { "url": server.url() } } },
    });
    let (_, warnings) = run(dir.path(), pipeline.to_string(), &["--data-dir", "data"]);

    let letters = json!(read_dead_letters(&dir.path().join("data"), "out")).to_string();
    assert!(letters.contains("paid b=bad") && !letters.contains(MARK), "{letters}");
    assert!(!warnings.contains(MARK), "{warnings}");
}

/// The recorded logs of real servers.
fn samples() -> Vec<PathBuf> {
    let folders = std::fs::read_dir(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/samples")).unwrap();
    let files = folders.filter_map(|folder| folder.unwrap().path().read_dir().ok()).flatten();
    files
        .map(|file| file.unwrap().path())
        .filter(|path| path.extension().is_some_and(|end| end == "log"))
        .collect()
}

#[test]
fn no_field_of_a_real_log_stays_in_its_text() {
    let dir = test_dir();
    let events = |stages: Value| {
        let pipeline = json!({
            "sources": { "in": { "file": { "paths": samples() } } },
            "stages": [{ "parse": "auto" }, stages, { "set": { "whole": "raw" } }],
            "sinks": { "out": { "console": { "format": "json", "id": true } } },
        });
        let (output, _) = run(dir.path(), pipeline.to_string(), &[]);
        let mut events =
            Vec::from_iter(output.lines().map(|line| serde_json::from_str::<Value>(line).unwrap()));
        events.sort_by_key(|event| event["id"].to_string());
        events
    };
    let before = events(json!({ "filter": "true" }));
    let after = events(json!({ "keep": "level" }));
    assert_eq!(before.len(), after.len());

    let mut checked = 0;
    for (before, after) in before.iter().zip(&after) {
        let mut fields = Map::new();
        unmarked("", before, &mut fields);
        for built_in in [".message", ".whole", ".timestamp", ".level", ".stream", ".id"] {
            fields.remove(built_in);
        }

        let text = |event: &Value, name: &str| event[name].as_str().unwrap().to_owned();
        for value in
            fields.values().map(|value| value.as_str().map_or_else(|| value.to_string(), str::to_owned))
        {
            if value.len() >= 3 && text(before, "whole").matches(&value).count() == 1 {
                checked += 1;
                let stays = text(after, "whole").contains(&value) || text(after, "message").contains(&value);
                assert!(!stays, "{value} of\n{before}\nis in\n{after}");
            }
        }
    }
    assert!(checked > 1000, "{checked}");
}
