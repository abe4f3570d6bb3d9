//! Every export and envelope gives the same events by every route.

use std::fs;
use std::path::Path;
use std::process::Command;

use serde_json::{Value, json};

use crate::harness::peers::succeed;
use crate::harness::{mcpp, test_dir, wait_until, write_file};

/// The fields that must agree. `message` is the whole line where rows are read as they arrive.
const COMPARED: [&str; 9] = [
    "timestamp",
    "level",
    "deployment",
    "template",
    "container",
    "stream",
    "tool",
    "tool_call",
    "tool_error",
];

/// The other differences of those routes, which releases have had.
const RELEASED: [(&str, &[&str]); 3] = [
    // The header has whole seconds, and outranks the line's own time.
    ("aws-tail-short.log", &["timestamp"]),
    ("logcli.log", &["timestamp"]),
    // The decoder takes the time off first, and the rest has no listed header.
    ("docker-service-t.log", &["deployment", "template", "container"]),
];

/// A log that grows has these the other way round.
const NEWEST_FIRST: [&str; 4] = ["grafana.txt", "grafana-old.txt", "logcli.log", "logcli.jsonl"];

/// The name and the content of each generated export, and of two shippers' files.
fn all_forms(dir: &Path) -> Vec<(String, Vec<u8>)> {
    succeed(
        Command::new("python3")
            .arg(concat!(env!("CARGO_MANIFEST_DIR"), "/fixtures/exports/generate.py"))
            .arg(dir),
    );
    let hits = fs::read_to_string(dir.join("elasticdump.json")).unwrap();
    let documents =
        Vec::from_iter(hits.lines().map(|hit| serde_json::from_str::<Value>(hit).unwrap()["_source"].take()));
    let to_vector = |document: &Value| json!({ "timestamp": document["@timestamp"], "container_name": document["container"]["name"], "stream": document["stream"], "message": document["message"] });
    write_file(
        dir,
        "filebeat.ndjson",
        String::from_iter(documents.iter().map(|document| format!("{document}\n"))),
    );
    write_file(
        dir,
        "vector.ndjson",
        String::from_iter(documents.iter().map(|document| format!("{}\n", to_vector(document)))),
    );

    let files = fs::read_dir(dir).unwrap().map(Result::unwrap);
    let forms = files.map(|file| (file.file_name().into_string().unwrap(), fs::read(file.path()).unwrap()));
    forms.filter(|(name, _)| !name.starts_with("bundle")).collect()
}

fn has_record_per_line(name: &str) -> bool {
    let has_lines =
        [".log", ".txt", ".jsonl", ".ndjson", "elasticdump.json"].iter().any(|end| name.ends_with(end));
    has_lines && !name.starts_with("otel") && !name.contains("subscription")
}

fn oldest_first(name: &str, content: &[u8]) -> String {
    let mut lines = Vec::from_iter(str::from_utf8(content).unwrap().lines());
    if NEWEST_FIRST.contains(&name) {
        let titles = lines
            .iter()
            .position(|line| line.starts_with(|first: char| first == '{' || first.is_ascii_digit()))
            .unwrap();
        lines[titles..].reverse();
    }
    lines.join("\n") + "\n"
}

/// The values of some keys in each record, sorted. Titles have no time, and the events that `extract` derives no text.
fn facts(events: &[Value], keys: &[&str]) -> Vec<String> {
    let records = events.iter().filter(|event| event["message"] != "" && event["timestamp"].is_string());
    let mut all = Vec::from_iter(
        records.map(|event| Value::from_iter(keys.iter().map(|key| event[key].clone())).to_string()),
    );
    all.sort();
    all
}

#[test]
#[ignore = "needs python"]
fn a_pipe_gives_the_events_of_the_file() {
    let dir = test_dir();
    let keys = [&COMPARED[..], &["message"]].concat();
    for (name, content) in all_forms(dir.path()) {
        let of_file =
            mcpp(["logs", "--format=json", "--file", &name]).current_dir(dir.path()).output().json();
        let of_pipe = mcpp(["logs", "--format=json", "-"]).stdin(content).output().json();
        assert!(of_file.len() >= 90, "{name}");
        assert_eq!(facts(&of_pipe, &keys), facts(&of_file, &keys), "{name}");
    }
}

#[test]
#[ignore = "needs python"]
fn a_pipeline_and_a_follower_give_the_events_of_the_file() {
    let pipeline = "sources: { in: { file: { paths: [shop.log] } } }\nstages: [ parse: auto, extract: tools ]\n\
                    sinks: { out: { console: { format: json } } }\n";
    let mut forms = all_forms(test_dir().path());
    forms.retain(|(name, _)| has_record_per_line(name));
    assert!(forms.len() > 12);

    for (name, content) in forms {
        let dir = test_dir();
        let path = write_file(dir.path(), "shop.log", oldest_first(&name, &content));
        let mut keys = COMPARED.to_vec();
        keys.retain(|key| !RELEASED.iter().any(|(form, differing)| *form == name && differing.contains(key)));
        let expected = facts(&mcpp(["logs", "--format=json", &path]).output().json(), &keys);

        let forwarded =
            mcpp(["run", "--once", &write_file(dir.path(), "app.yaml", pipeline)]).output().json();
        assert_eq!(facts(&forwarded, &keys), expected, "{name}");

        let follower = mcpp(["logs", "--follow", "--lines=1000", "--format=json", &path]).start();
        wait_until("the records", || follower.stdout_so_far().lines().count() >= expected.len());
        assert_eq!(facts(&follower.stop().json(), &keys), expected, "{name}");
    }
}

/// Adds a member that no form knows to the objects of a document.
fn add_unknown(value: &mut Value) {
    match value {
        Value::Array(items) => items.iter_mut().for_each(add_unknown),
        // OTLP's typed values are unions, and a payload is the server's own line.
        Value::Object(members) if !members.keys().any(|key| key.ends_with("Value")) => {
            let inner = members.iter_mut().filter(|(key, _)| *key != "jsonPayload" && *key != "fields");
            inner.for_each(|(_, inner)| add_unknown(inner));
            members.insert("zq".to_owned(), json!("new"));
        }
        _ => {}
    }
}

#[test]
#[ignore = "needs python"]
fn unknown_members_change_no_event_and_no_account() {
    let dir = test_dir();
    let read = |content: &[u8]| {
        let path = write_file(dir.path(), "export", content);
        let account = mcpp(["doctor", "--format=json", &path]).output().json_document()["rows"].take();
        (facts(&mcpp(["logs", "--format=json", &path]).output().json(), &COMPARED), account)
    };

    for (name, content) in all_forms(dir.path()).into_iter().filter(|(name, _)| name.contains("json")) {
        let mut extended = String::new();
        for document in serde_json::Deserializer::from_slice(&content).into_iter() {
            let mut document: Value = document.unwrap();
            add_unknown(&mut document);
            extended += &format!("{document}\n");
        }
        assert_eq!(read(extended.as_bytes()), read(&content), "{name}");
    }
}
