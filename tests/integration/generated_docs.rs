//! Checks that the pages in `docs/tables/` and the JSON Schema match the code.
//!
//! `MCPP_BLESS=1 tests/run generated_docs::` regenerates them.

use std::fs;

use mcpp::pipeline::plan::{CheckOptions, Plan};

mod examples;
mod reference;
mod tables;

fn assert_current(path: &str, wanted: &str) {
    if std::env::var_os("MCPP_BLESS").is_some() {
        fs::write(path, wanted).unwrap();
    }
    let found = fs::read_to_string(path).unwrap_or_default();
    assert!(found == wanted, "{path} is out of date: MCPP_BLESS=1 tests/run generated_docs::");
}

#[test]
fn tables_match_the_code() {
    let pages = tables::pages();
    for (name, text) in &pages {
        assert_current(&format!("docs/tables/{name}"), text);
    }
    assert_eq!(fs::read_dir("docs/tables").unwrap().count(), pages.len(), "docs/tables has a written page");
}

#[test]
fn schema_matches_the_types() {
    let wanted = serde_json::to_string_pretty(&reference::json_schema()).unwrap() + "\n";
    assert_current("docs/pipeline.schema.json", &wanted);
}

#[test]
fn every_setting_with_choices_shows_its_default() {
    let pages = tables::pages().map(|(_, text)| text).concat();
    let is_choice = |values: &str| values.split(", ").all(|value| value.starts_with('`'));
    let rows = pages.lines().filter_map(|line| {
        line.strip_prefix("| `")?.split_once("` | ")?.1.split_once(" | ").map(|row| (line, row.0))
    });
    let choices: Vec<&str> =
        rows.filter(|(_, values)| values.contains(", ") && is_choice(values)).map(|(line, _)| line).collect();
    let silent: Vec<_> =
        choices.iter().filter(|line| !line.contains("efault") && !line.contains("**Required.**")).collect();
    assert!(choices.len() > 50 && silent.is_empty(), "{silent:#?}");
}

#[test]
fn a_sink_accepts_only_the_compressions_that_its_server_reads() {
    for (sink, is_valid) in [
        ("elasticsearch: { endpoints: ['http://a']", false),
        ("loki: { url: 'http://a'", false),
        ("http: { url: 'http://a'", true),
    ] {
        let text = format!(
            "sources: {{ a: {{ stdin: {{}} }} }}\nsinks: {{ b: {{ {sink}, compression: zstd }} }} }}\n"
        );
        let checked = Plan::from_text("example.yaml", &text, &CheckOptions::default());
        let report = checked.report.to_text(Default::default());
        assert_eq!((checked.plan.is_some(), report.contains("gzip")), (is_valid, !is_valid), "{report}");
    }
}

#[test]
fn every_schema_reference_resolves() {
    fn check(value: &serde_json::Value, root: &serde_json::Value) {
        if let Some(target) = value.get("$ref").and_then(|t| t.as_str()) {
            assert!(root.pointer(&target[1..]).is_some(), "{target}");
        }
        match value {
            serde_json::Value::Object(members) => members.values().for_each(|v| check(v, root)),
            serde_json::Value::Array(items) => items.iter().for_each(|v| check(v, root)),
            _ => {}
        }
    }
    let schema = reference::json_schema();
    check(&schema, &schema);
}
