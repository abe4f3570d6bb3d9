use std::path::Path;

use serde_json::{Value, json};

use super::*;
use crate::base::config::document as file;
use crate::base::event::{Cell, Column, Constant, Level};
use crate::pipeline::sinks::shared::test_batch::{TIME, TestBatch};

fn read(text: &str) -> Result<Box<dyn NetworkSink>, Vec<(String, String)>> {
    let node = file::parse(text, 0, &mut Diags::default()).unwrap();
    let mut diags = Diags::default();
    match build(&Settings { node: &node, dir: Path::new(".") }, &mut diags) {
        Some(AnySink::Network(remote)) => Ok(remote),
        _ => Err(diags.findings.into_iter().map(|f| (text[f.range].to_owned(), f.message)).collect()),
    }
}

fn sample() -> TestBatch {
    let mut sample = TestBatch::for_deployment("demo", "search");
    sample.log(Level::Warn, "slow").timestamp = TIME;
    sample.tool("read_file", true, Some("tool"), Some(3_000_000));
    sample
}

/// Encodes a batch as documents and asserts that no object has duplicate keys.
fn documents(sample: &TestBatch, shape: DocumentFormat) -> Vec<Value> {
    let mut all = Vec::new();
    for index in 0..sample.batch.rows.len() {
        let event = Event { batch: &sample.batch, index };
        let mut out = Vec::new();
        document::encode(&event, event.id(), shape, &[], || TIME, &mut out);
        let value: Value =
            serde_json::from_slice(&out).unwrap_or_else(|e| panic!("{e}: {}", String::from_utf8_lossy(&out)));
        // Parsing keeps the last duplicate, so the reserialized text would have fewer keys.
        let names = |text: &str| text.matches("\":").count();
        assert_eq!(names(&value.to_string()), names(std::str::from_utf8(&out).unwrap()));
        all.push(value);
    }
    all
}

#[test]
fn a_flat_document_has_the_keys_of_the_export() {
    let document = documents(&sample(), DocumentFormat::Flat).remove(0);
    let id = document["id"].clone();
    assert_eq!(
        document,
        json!({
            "@timestamp": "2026-01-27T16:47:30.124550668Z", "level": "WARN", "message": "slow",
            "deployment": "demo", "template": "search", "container": "0123abc", "stream": "stdout",
            "tool": "read_file", "tool_call": true, "tool_error": "tool", "tool_duration_ms": 3.0, "id": id,
        })
    );
    assert_eq!(id.as_str().unwrap().len(), 32);
}

#[test]
fn ecs_document_is_nested() {
    let document = documents(&sample(), DocumentFormat::Ecs).remove(0);
    let id = document["event"]["id"].clone();
    let created = document["event"]["created"].clone();
    assert_eq!(
        document,
        json!({
            "@timestamp": "2026-01-27T16:47:30.124550668Z", "message": "slow", "stream": "stdout",
            "log": { "level": "WARN" }, "service": { "name": "demo", "type": "search" },
            "container": { "id": "0123abc" },
            "event": { "duration": 3_000_000, "created": created, "id": id },
            "mcp": { "tool": { "name": "read_file", "call": true, "error": "tool" } },
        })
    );
}

#[test]
fn record_fields_never_collide_with_builtin_fields() {
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.row(b"x");
    for (key, value) in [
        ("host", "h"),
        ("event", "e"),
        ("tool.name", "t"),
        ("@timestamp", "never"),
        ("_id", "1"),
        ("record", "r"),
        ("user", "u"),
        ("user.name", "n"),
        ("user_name", "m"),
        ("a", "first"),
        ("a", "last"),
        ("", "empty"),
        (".b.", "dots"),
        ("environment", "own"),
    ] {
        sample.text_field(key, value);
    }
    let labels = sample.span(r#"{"com.docker.a":"1","com.docker.a.b":"2"}"#);
    sample.set(Field::LABELS, Cell::Json(labels));
    sample.batch.set_column(Field::named("environment"), Column::All(Constant::Text("test".into())));
    let flat = documents(&sample, DocumentFormat::Flat).remove(0);
    assert_eq!(
        flat["record"],
        json!({
            "host": "h", "event": "e", "tool.name": "t", "@timestamp": "never", "_id": "1", "record": "r",
            "_": "empty", "_b_": "dots", "environment": "own",
        })
    );
    for (key, value) in
        [("user", "u"), ("user_name", "m"), ("user_name_", "n"), ("a", "last"), ("environment", "test")]
    {
        assert_eq!(flat[key], value, "{key} in {flat}");
    }
    assert_eq!(flat["labels"], json!({ "com_docker_a": "1", "com_docker_a_b": "2" }));
    let ecs = documents(&sample, DocumentFormat::Ecs).remove(0);
    assert_eq!(ecs["mcp"]["fields"]["host"], "h");
    assert_eq!(ecs["mcp"]["fields"]["a"], "last");
    assert_eq!((&ecs["environment"], &ecs["mcp"]["fields"]["environment"]), (&json!("test"), &json!("own")));
    assert_eq!(ecs["container"]["labels"]["com_docker_a"], "1");
}

#[test]
fn rewriting_invalid_keys_loses_no_value() {
    let keys =
        ["", " ", ".", "..", "_", "__", "a.", "a_", "a..b", "a._b", "a", "a.b", "a_b", "raw", "raw.base64"];
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.row(b"x");
    for (at, key) in keys.iter().enumerate() {
        sample.text_field(key, &format!("value {at}"));
    }
    sample.batch.set_column(Field::named("made.b"), Column::All(Constant::Text("test".into())));
    let long = "a.".repeat(300_000) + "a";
    sample.text_field(&long, "path");
    sample.text_field("made", "above");
    sample.text_field("made.b.c", "below");
    for shape in [DocumentFormat::Flat, DocumentFormat::Ecs] {
        // `documents` checks for duplicate keys.
        let document = documents(&sample, shape).remove(0).to_string();
        for value in (0..keys.len())
            .map(|at| format!("value {at}"))
            .chain(["path", "above", "below"].map(str::to_owned))
        {
            assert_eq!(document.matches(&format!(":\"{value}\"")).count(), 1, "{value} in {document}");
        }
    }
}

#[test]
fn invalid_utf8_is_preserved_as_base64() {
    let mut sample = TestBatch::for_deployment("demo", "");
    sample.row(b"caf\xe9");
    for (shape, place) in [(DocumentFormat::Flat, "/raw_base64"), (DocumentFormat::Ecs, "/mcp/raw_base64")] {
        let document = documents(&sample, shape).remove(0);
        assert_eq!(document["message"], "caf\u{fffd}");
        assert_eq!(document.pointer(place), Some(&json!("Y2Fm6Q==")));
    }
}

#[test]
fn bulk_body_alternates_actions_and_documents() {
    let sink =
        read("endpoints: [http://a:9200]\nindex: 'logs-{deployment}-%Y'").unwrap_or_else(|e| panic!("{e:?}"));
    let (sample, mut chunk) = (sample(), Chunk::default());
    sink.encode(Event { batch: &sample.batch, index: 0 }, &mut chunk);
    let id = chunk.frames[0].id.unwrap().0;
    let request = Request::from_chunk(chunk);
    let body = sink.build_body(&request).unwrap().to_bytes();
    let lines: Vec<Value> = body
        .split(|b| *b == b'\n')
        .filter(|l| !l.is_empty())
        .map(|l| serde_json::from_slice(l).unwrap())
        .collect();
    assert_eq!(lines[0], json!({ "create": { "_index": "logs-demo-2026", "_id": format!("{id:032x}") } }));
    assert_eq!((lines.len(), &lines[1]["message"]), (2, &json!("slow")));
    assert!(body.ends_with(b"}\n"));
    // A dead letter holds only the document.
    let piece = request.iter_frames().next().unwrap();
    assert_eq!(serde_json::from_slice::<Value>(&sink.dead_letter_body(&piece)).unwrap(), lines[1]);
}

#[test]
fn invalid_settings_are_reported_with_their_location() {
    for (text, place, part) in [
        ("endpoints: [localhost]", "localhost", "must start with http://"),
        ("endpoints: [http://a]\nindex: Logs", "L", "cannot contain `L`"),
        ("endpoints: [http://a]\nindex: 'a-%{[x]}'", "%{[x]}", "field as {x}"),
        ("endpoints: [http://a]\nindex: a\ndata_stream: true\noperation: index", "index", "only the create"),
        ("endpoints: [http://a]\ndata_stream: true\nindex: a-%Y", "a-%Y", "rolls over"),
        ("endpoints: [http://a]\ntemplate: true\nindex: '{deployment}'", "'{deployment}'", "every index"),
        ("endpoints: [http://a]\noperation: index\nid: false", "index", "requires document ids"),
    ] {
        let findings = read(text).err().unwrap_or_else(|| panic!("{text} is good"));
        assert_eq!(findings[0].0, place, "{findings:?}");
        assert!(findings[0].1.contains(part), "{findings:?}");
    }
}
