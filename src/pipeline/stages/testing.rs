//! Test utilities for stages. The tests of the binary include this file too, so it names the library as they do.

use std::sync::Arc;

use mcpp::base::config::document::{Node, NodeValue};
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::json::{self, JsonType};
use mcpp::base::event::{
    Batch, Buffer, Cell, DynStageState, EventKey, Field, Identity, Level, NO_TIME, Origin, PartitionId,
    RecordField, Row, Schema, SharedOrigin, Span, Text, Value,
};
use mcpp::pipeline::stages::Stage;

/// A partition of a container called `mcp-demo-0127-164730-abcdef12`.
pub fn partition() -> Arc<PartitionId> {
    let origin = Origin {
        resource: None,
        deployment: Some("mcp-demo-0127-164730-abcdef12".into()),
        template: Some("demo".into()),
        container: Some("c0ffee".into()),
        image: Some("demo:1".into()),
        labels: vec![("template".into(), "demo".into()), ("note".into(), "a \"b\"".into())],
        host: None,
        is_one_call: false,
    };
    Arc::new(PartitionId {
        key: "test/demo".into(),
        name: "demo".into(),
        path: None,
        identity: Identity::Container,
        origin: SharedOrigin::new(origin),
    })
}

/// A batch of one row per line; nothing is parsed, no time is known.
pub fn batch<S: AsRef<[u8]>>(lines: &[S]) -> Batch {
    let mut bytes = Vec::new();
    let mut spans = Vec::new();
    for line in lines {
        let start = bytes.len();
        bytes.extend_from_slice(line.as_ref());
        spans.push(Span::in_buf(start, bytes.len()));
        bytes.push(b'\n');
    }
    let mut batch = Batch::new(partition(), Text::new(Buffer { bytes, lease: None }));
    for (at, span) in spans.into_iter().enumerate() {
        batch.rows.push(Row {
            raw: span,
            message: span,
            engine_time: NO_TIME,
            timestamp: NO_TIME,
            key: EventKey { seq: at as u64 + 1, index: 0 },
            position: at as u64 + 1,
            records: 1,
            fields_start: batch.pairs.len() as u32,
            ..Row::default()
        });
    }
    batch
}

/// A batch of JSON records. `level` and `message` are parsed; all other members become record fields.
pub fn json_batch(lines: &[&str]) -> Batch {
    let mut batch = batch(lines);
    for at in 0..batch.rows.len() {
        let raw = batch.rows[at].raw;
        let text = batch.text.stored(raw).to_vec();
        batch.rows[at].fields_start = batch.pairs.len() as u32;
        let mut pairs = Vec::new();
        let mut row = batch.rows[at];
        json::members(&text, |m| {
            let span = raw.slice(m.value.0, m.value.1);
            let inner = match m.kind {
                JsonType::String => raw.slice(m.value.0 + 1, m.value.1 - 1).escaped(true),
                _ => span,
            };
            match &text[m.key.0..m.key.1] {
                b"message" => row.message = inner,
                b"level" => row.level = Level::parse(batch.text.stored(inner)),
                _ => pairs.push(RecordField {
                    key: raw.slice(m.key.0, m.key.1).escaped(true),
                    value: match json::as_value(&text, m) {
                        Value::Escaped(_) => Cell::Text(inner),
                        Value::Int(n) => Cell::Int(n),
                        Value::Float(n) => Cell::Float(n),
                        Value::Bool(b) => Cell::Bool(b),
                        Value::Json(_) => Cell::Json(span),
                        _ => Cell::Missing,
                    },
                }),
            }
        });
        row.fields_len = pairs.len() as u16;
        batch.pairs.extend(pairs);
        batch.rows[at] = row;
    }
    batch
}

/// A field's value as text.
pub fn show(batch: &Batch, row: usize, name: &str) -> String {
    show_value(batch.value(row, Field::named(name)))
}

/// Formats a value, with `-` for a missing one.
pub fn show_value(value: Value<'_>) -> String {
    let lossy = |bytes: &[u8]| String::from_utf8_lossy(bytes).into_owned();
    match value {
        Value::Missing => "-".into(),
        Value::Text(t) | Value::Json(t) => lossy(t),
        Value::Escaped(t) => {
            let mut out = Vec::new();
            mcpp::base::event::escape::unescape_into(t, &mut out);
            lossy(&out)
        }
        Value::Int(n) => n.to_string(),
        Value::Float(n) => n.to_string(),
        Value::Bool(b) => b.to_string(),
        Value::Level(l) => l.to_string(),
        Value::Time(t) | Value::Duration(t) => t.to_string(),
        Value::Bytes(n) => n.to_string(),
    }
}

/// Formats a row's record fields as space-separated `name=value`.
pub fn show_own(batch: &Batch, row: usize) -> String {
    let mut scratch = Vec::new();
    let shown: Vec<String> = batch
        .record_fields(&batch.rows[row])
        .iter()
        .map(|pair| {
            let key = String::from_utf8_lossy(batch.text.plain(pair.key, &mut scratch)).into_owned();
            format!("{key}={}", show_value(batch.cell_value(pair.value)))
        })
        .collect();
    shown.join(" ")
}

/// Converts JSON to a configuration node.
pub fn node(json: &serde_json::Value) -> Node {
    use serde_json::Value as Json;
    let value = match json {
        Json::Null => NodeValue::Null,
        Json::Bool(b) => NodeValue::Bool(*b),
        Json::Number(n) => {
            n.as_i64().map_or_else(|| NodeValue::Float(n.as_f64().expect("a number")), NodeValue::Int)
        }
        Json::String(s) => NodeValue::text(s, (0..=s.len()).collect()),
        Json::Array(items) => NodeValue::List(items.iter().map(node).collect()),
        Json::Object(members) => {
            NodeValue::Map(members.iter().map(|(k, v)| (k.clone(), 0..0, node(v))).collect())
        }
    };
    Node { value, range: 0..1 }
}

/// Builds a stage from settings, or returns the diagnostic messages.
pub fn stage(kind: &str, settings: serde_json::Value) -> Result<Stage, Vec<String>> {
    stage_in(kind, settings, std::path::Path::new("."), &open_schema()).map(|(stage, _)| stage)
}

/// Builds and checks a stage. Returns it with its output schema, or the diagnostic messages.
pub fn stage_in(
    kind: &str,
    settings: serde_json::Value,
    directory: &std::path::Path,
    input: &Schema,
) -> Result<(Stage, Schema), Vec<String>> {
    let node = node(&settings);
    let settings = Settings { node: &node, dir: directory };
    let kind = mcpp::pipeline::stages::KINDS.iter().find(|k| k.name == kind).expect("a kind");
    let mut diags = Diags::default();
    let built = (kind.build)(&settings, &mut diags);
    let checked = built.map(|stage| {
        let schema = stage.check(input, &settings, &mut diags);
        (stage, schema)
    });
    if diags.has_errors() || checked.is_none() {
        return Err(diags.findings.into_iter().map(|f| f.message).collect());
    }
    Ok(checked.expect("checked above"))
}

/// The schema after `parse`: the source's fields, and open to any others.
pub fn open_schema() -> Schema {
    let mut schema = Schema::default();
    schema.open = true;
    for known in mcpp::base::event::field::KNOWN.iter().filter(|k| k.from == "source" || k.from == "parse") {
        schema.set_known(Field::named(known.name), mcpp::base::event::Presence::Maybe, known.from);
    }
    schema
}

/// Runs a stage over a batch, starting with an empty state if it needs one.
pub fn apply(stage: &Stage, batch: &mut Batch) {
    let mut state = start(stage);
    apply_with(stage, &mut state, batch);
}

/// An empty state, for [`apply_with`].
pub fn start(stage: &Stage) -> Option<Box<dyn DynStageState>> {
    match stage {
        Stage::Map(_) | Stage::Aggregator(_) => None,
        Stage::Scan(scan) => Some(scan.new_state()),
    }
}

/// Runs a stage over a batch with a state.
pub fn apply_with(stage: &Stage, state: &mut Option<Box<dyn DynStageState>>, batch: &mut Batch) {
    match stage {
        Stage::Map(map) => map.apply(batch),
        Stage::Scan(scan) => scan.apply(state.as_mut().expect("a stage state").as_mut(), batch, 0),
        Stage::Aggregator(_) => unreachable!("an aggregator does not modify batches"),
    }
}

/// The raw text of the rows that are alive.
pub fn alive(batch: &Batch) -> Vec<String> {
    batch
        .alive()
        .map(|row| String::from_utf8_lossy(batch.text.stored(batch.rows[row].raw)).into_owned())
        .collect()
}
