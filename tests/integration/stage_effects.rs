//! Every stage that names a field either has its effect on each built-in field, or says that it has none.

use mcpp::base::event::field::KNOWN;
use serde_json::{Value, json};

use crate::harness::{mcpp, test_dir, write_file};

/// The stages that give the events every built-in field.
const SETUP: &str = "parse: auto, extract: tools, enrich: { host: true, image: true, labels: true }, set: { tool.error_text: '\"e\"', event.kind: '\"k\"', own: '\"VALUE\"' }";

/// The events of one run.
struct Outcome {
    /// The field's value in each event, through a template.
    values: Vec<String>,
    json: Vec<Value>,
    messages: String,
}

/// Runs a stage on a container that logged three calls in the same way at the same time.
fn run(stage: &str, field: &str, in_sink: bool) -> Outcome {
    let (dir, id) = (test_dir(), "a".repeat(64));
    let record = json!({ "level": "warning", "logger": "app", "msg": "done", "tool": "echo", "duration_ms": 5, "error": "failed" });
    let line = json!({ "log": format!("{record}\n"), "stream": "stderr", "time": "2026-01-27T16:47:30Z" });
    write_file(dir.path(), &format!("{id}-json.log"), format!("{line}\n").repeat(3));
    let config =
        json!({ "Name": "/shop", "Config": { "Image": "shop:1", "Labels": { "template": "demo" } } });
    write_file(dir.path(), "config.v2.json", config.to_string());
    let setup = SETUP.replace("VALUE", if field == "level" { "ERROR" } else { "2026-02-03T04:05:06Z" });
    let stage = stage.replace("FIELD", field);
    let (shared, own) = if in_sink { ("", stage.as_str()) } else { (stage.as_str(), "") };
    // After a stage that removes the field, a template that names it is reported. That must not count.
    let values = match in_sink || stage.starts_with("drop") || stage.contains("moved") {
        true => String::new(),
        false => format!(", values: {{ file: {{ path: values, format: '={{{field}}}' }} }}"),
    };
    let text = format!(
        "sources: {{ in: {{ container_files: {{ paths: ['*.log'] }} }} }}\nstages: [ {setup}, {shared} ]\n\
         sinks: {{ out: {{ console: {{ format: json }}, stages: [{own}] }}{values} }}"
    );
    write_file(dir.path(), "p.yaml", text);
    let output = mcpp(["run", "p.yaml", "--once"]).current_dir(dir.path()).output();
    let values = std::fs::read_to_string(dir.path().join("values")).unwrap_or_default();
    Outcome {
        values: values.lines().map(|line| line[1..].to_owned()).collect(),
        json: output.json(),
        messages: output.stderr,
    }
}

fn as_text(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}

/// Whether a stage had its effect, given the field's key in JSON and the outcomes before and after it.
type HasEffect = fn(&str, &Outcome, &Outcome) -> bool;

fn is_removed(key: &str, before: &Outcome, after: &Outcome) -> bool {
    after.json.len() == before.json.len() && after.json.iter().all(|event| event.get(key).is_none())
}

fn is_changed(_: &str, before: &Outcome, after: &Outcome) -> bool {
    after.values.len() == before.values.len() && after.values[0] != before.values[0]
}

fn is_copied(name: &str, before: &Outcome, after: &Outcome) -> bool {
    after.json.first().is_some_and(|event| as_text(&event[name]) == before.values[0])
}

/// Equal values leave one event, and only ids differ.
fn is_keyed(key: &str, _: &Outcome, after: &Outcome) -> bool {
    after.json.len() == if key == "id" { 3 } else { 1 }
}

const STAGES: &[(&str, HasEffect)] = &[
    ("drop: FIELD", is_removed),
    ("keep: FIELD", |_, before, after| {
        after.values.first() == before.values.first() && is_removed("own", before, after)
    }),
    ("rename: { FIELD: moved }", |key, before, after| {
        is_removed(key, before, after) && is_copied("moved", before, after)
    }),
    ("rename: { own: FIELD }", is_changed),
    ("set: { FIELD: own }", is_changed),
    ("set: { copy: FIELD }", |_, before, after| is_copied("copy", before, after)),
    ("enrich: { fields: { FIELD: other } }", is_changed),
    ("filter: exists(FIELD)", |_, before, after| after.json.len() == before.json.len()),
    ("filter: 'FIELD == \"x\" or FIELD != \"x\"'", |_, before, after| after.json.len() == before.json.len()),
    ("{ when: exists(FIELD), stages: [ drop: own ] }", |_, before, after| is_removed("own", before, after)),
    ("parse: { field: FIELD, regex: '(?P<copy>.+)' }", |_, before, after| is_copied("copy", before, after)),
    ("unnest: FIELD as copy", |_, before, after| is_copied("copy", before, after)),
    ("dedupe: { by: FIELD, within: 1h }", is_keyed),
    ("throttle: { key: FIELD, limit: 1, per: 1h }", is_keyed),
    ("sample: { by: FIELD, rate: 0.5, keep_errors: false }", |key, _, after| {
        key == "id" || after.json.len() % 3 == 0
    }),
    ("aggregate: { window: 1m, by: FIELD, fields: { n: count() } }", |_, before, after| {
        has_value(before, after)
    }),
    ("metrics: { tools: false, own: [ { counter: n_total, labels: FIELD } ] }", |_, before, after| {
        has_value(before, after)
    }),
];

fn has_value(before: &Outcome, after: &Outcome) -> bool {
    after
        .json
        .iter()
        .flat_map(|event| event.as_object().unwrap().values())
        .any(|value| as_text(value) == before.values[0])
}

#[test]
fn every_kind_of_stage_is_covered() {
    let names_no_field = ["extract", "period", "redact", "dedot", "filebeat_hints"];
    for kind in mcpp::pipeline::stages::KINDS.iter().filter(|kind| !names_no_field.contains(&kind.name)) {
        let start = format!("{}:", kind.name);
        assert!(
            STAGES.iter().any(|(stage, _)| stage.trim_start_matches("{ ").starts_with(&start)),
            "{start}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_stage_works_on_a_built_in_field_or_is_reported() {
    let mut silent = Vec::new();
    for known in KNOWN {
        let before = run("", known.name, false);
        assert!(
            before.values.len() == 3 && !before.values[0].is_empty() && before.messages.is_empty(),
            "{}: {:?} {}",
            known.name,
            before.json,
            before.messages
        );
        for (stage, has_effect) in STAGES {
            let after =
                run(stage, known.name, stage.starts_with("aggregate") || stage.starts_with("metrics"));
            if !after.messages.contains(known.name) && !has_effect(known.json, &before, &after) {
                silent.push(format!(
                    "{}: {:?} {}",
                    stage.replace("FIELD", known.name),
                    after.json.first(),
                    after.messages
                ));
            }
        }
    }
    assert!(silent.is_empty(), "{}", silent.join("\n"));
}
