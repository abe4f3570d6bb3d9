//! Adds usage examples to settings errors that have no more specific hint.
//!
//! The examples come from the manual: `KIND: …` or `SETTING: …` in the doc comments of the settings types.

use std::ops::Range;

use serde_json::Value;

use crate::base::config::Diags;
use crate::base::config::diagnostic::Severity;
use crate::base::config::document::{Node, NodeValue};
use crate::base::config::pipeline_file::{Component, ComponentKind, ComponentKinds, PipelineFile};
use crate::base::config::report::MAX_SHOWN_FINDINGS;

/// Returns the longest example for a kind or one of its settings.
pub(super) fn example(kind: &ComponentKind, key: &str) -> Option<String> {
    let mut texts = Vec::new();
    descriptions(&(kind.schema)().to_value(), &mut texts);
    let begin = format!("{key}: ");
    let quoted = texts.iter().flat_map(|text| text.split('`').skip(1).step_by(2));
    quoted.filter(|quoted| quoted.starts_with(&begin)).max_by_key(|example| example.len()).map(str::to_owned)
}

fn descriptions(schema: &Value, texts: &mut Vec<String>) {
    match schema {
        Value::Object(members) => {
            if let Some(Value::String(text)) = members.get("description") {
                texts.push(text.split_whitespace().collect::<Vec<_>>().join(" "));
            }
            members.values().for_each(|member| descriptions(member, texts));
        }
        Value::Array(items) => items.iter().for_each(|item| descriptions(item, texts)),
        _ => {}
    }
}

/// Adds examples to the findings of components with invalid settings.
pub(super) fn add(shape: &PipelineFile, kinds: &ComponentKinds, diags: &mut Diags) {
    let nested =
        shape.sources.iter().chain(&shape.stages).chain(&shape.sinks).flat_map(Component::nested_stages);
    let stages = shape.stages.iter().chain(nested).map(|entry| (entry, &kinds.stages));
    let sources = shape.sources.iter().map(|entry| (entry, &kinds.sources));
    let sinks = shape.sinks.iter().map(|entry| (entry, &kinds.sinks));
    let invalid = stages.chain(sources).chain(sinks).filter(|(entry, _)| !entry.valid);
    for (entry, kinds) in invalid.take(MAX_SHOWN_FINDINGS) {
        add_to(entry, &kinds[entry.kind], diags);
    }
}

/// Adds an example only to the first error whose hint is missing or just lists the valid keys.
fn add_to(entry: &Component, kind: &ComponentKind, diags: &mut Diags) {
    let is_open =
        |help: &Option<String>| help.as_ref().is_none_or(|help| help.starts_with("expected one of: "));
    let finding = diags.findings.iter_mut().find(|finding| {
        let is_open = finding.severity == Severity::Error && is_open(&finding.help);
        is_open && contains(&entry.settings.range, &finding.range)
    });
    if let Some(finding) = finding
        && let Some(example) = nearest(entry, kind, &finding.range)
    {
        let keys = finding.help.take().map(|keys| format!("{keys}; ")).unwrap_or_default();
        finding.help = Some(format!("{keys}for example `{example}`"));
    }
}

/// Returns the example for the innermost setting around `location`. An outer setting's example must contain the inner
/// keys.
fn nearest(entry: &Component, kind: &ComponentKind, location: &Range<usize>) -> Option<String> {
    let mut path = vec![kind.name];
    keys_to(&entry.settings, location, &mut path);
    // Within a kind, only nested settings need an example.
    let is_useful = |at: usize, example: &String| at == 0 || example.contains(['{', '[']);
    let found = path
        .iter()
        .enumerate()
        .rev()
        .find_map(|(at, key)| Some((at, example(kind, key).filter(|example| is_useful(at, example))?)));
    let (at, example) = found?;
    path[at + 1..].iter().all(|key| example.contains(&format!("{key}:"))).then_some(example)
}

/// Collects the keys whose values contain `location`, outermost first.
fn keys_to<'a>(node: &'a Node, location: &Range<usize>, path: &mut Vec<&'a str>) {
    match &node.value {
        NodeValue::Map(entries) => {
            if let Some((key, _, value)) =
                entries.iter().find(|(_, _, value)| contains(&value.range, location))
            {
                path.push(key);
                keys_to(value, location, path);
            }
        }
        NodeValue::List(items) => {
            if let Some(item) = items.iter().find(|item| contains(&item.range, location)) {
                keys_to(item, location, path);
            }
        }
        _ => {}
    }
}

fn contains(outer: &Range<usize>, inner: &Range<usize>) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}
