//! Translates the hints in a container's labels, together with the default input, to stages.
//!
//! Anyone who builds an image can set labels, so their text is literal: it names no variable and no setting.

use crate::base::config::Diags;
use crate::base::config::document::{self, Node, NodeValue};
use crate::base::event::pod::ANNOTATION_PREFIX;
use crate::base::sorting::SharedSort as _;

use super::inputs::{Discovery, FilebeatInput};
use super::setting::Setting;
use super::tree::{MAX_VALUES, count_values, list, map, node, text};
use super::variables::ReferenceScope;

/// Whether a hint may remove or mask data, so that lines must not be sent without it.
pub(in crate::pipeline::plan) fn is_restrictive(name: &str) -> bool {
    matches!(name.split('.').next(), Some("processors" | "include_lines" | "exclude_lines" | "raw"))
}

/// The list of stages for the settings of `filebeat_hints` and a container's hints, whose names have no prefix.
pub(in crate::pipeline::plan) fn hinted_stages(
    settings: &Node,
    hints: &[(String, String)],
    diags: &mut Diags,
) -> Option<Node> {
    let empty = node(NodeValue::Map(Vec::new()));
    let mut input = settings.get("input").unwrap_or(&empty).clone();
    let mut processors = empty.clone();
    for (name, value) in hints {
        let path: Vec<&str> = name.splitn(document::DEPTH / 4, '.').collect();
        match path[..] {
            ["enabled" | "disable" | "raw"] => {}
            [key @ ("multiline" | "json"), _, ..] => {
                remove_parser(&mut input, if key == "json" { "ndjson" } else { key });
                *entry(&mut input, &path) = text(value);
            }
            ["include_lines" | "exclude_lines"] => {
                append(entry(&mut input, &path), value.split(',').map(|pattern| text(pattern.trim())));
            }
            ["processors", first, ..] => {
                // A processor without a number follows the others.
                let place =
                    if first.parse::<u32>().is_ok() { &path[1..] } else { &[&[first], &path[1..]].concat() };
                let json = (place.len() == 2).then(|| parse_json(value)).flatten();
                *entry(&mut processors, place) = json.unwrap_or_else(|| text(value));
            }
            _ => diags
                .note(0..0, format!("the hint `{:.60}` is not supported", name.escape_debug().to_string())),
        }
    }
    append(entry(&mut input, &["processors"]), in_numbered_order(processors).into_iter().map(with_lists));
    if let Some((_, raw)) = hints.iter().find(|(name, _)| name == "raw") {
        input = match parse_json(raw) {
            Some(Node { value: NodeValue::List(mut inputs), .. }) if inputs.len() == 1 => inputs.remove(0),
            Some(one @ Node { value: NodeValue::Map(_), .. }) => one,
            _ => text(raw),
        };
    }
    if count_values(&input) > MAX_VALUES {
        diags.error(0..0, format!("the hints have more than {MAX_VALUES} values"), "", None);
        return None;
    }
    let scope = ReferenceScope::new(&empty, &|_| None);
    let [input, general] =
        [&input, settings.get("general").unwrap_or(&empty)].map(|node| Setting::from_document(node, &scope));
    input.accept(&["enabled", "index", "pipeline", "tail_files", "ignore_older"]);
    let prefix = settings.get("prefix").map(Node::to_json).unwrap_or_default();
    let is_of_pods = prefix.as_str().is_some_and(|prefix| prefix.starts_with(ANNOTATION_PREFIX));
    let discovery = if is_of_pods { Discovery::Kubernetes } else { Discovery::Docker };
    let stages = FilebeatInput::read(&input, None, Some(discovery)).map(|mut hinted| {
        if let Some(NodeValue::Text { text, .. }) = settings.get("name").map(|name| &name.value) {
            hinted.name.clone_from(text);
        }
        input.locate(list(hinted.stages(&general).stages))
    });
    Setting::report_files([&input, &general], diags);
    stages.filter(|_| !diags.has_errors())
}

fn parse_json(value: &str) -> Option<Node> {
    let is_json = serde_json::from_str::<serde::de::IgnoredAny>(value).is_ok()
        && value.trim_start().starts_with(['{', '[']);
    is_json.then(|| document::parse(value, 0, &mut Diags::default())).flatten()
}

/// The value at a path of keys, which is created if necessary.
fn entry<'a>(node: &'a mut Node, path: &[&str]) -> &'a mut Node {
    let Some((key, rest)) = path.split_first() else { return node };
    if !matches!(node.value, NodeValue::Map(_)) {
        node.value = NodeValue::Map(Vec::new());
    }
    let NodeValue::Map(entries) = &mut node.value else { unreachable!("the value was made a map") };
    let at = entries.iter().position(|(name, ..)| name == key).unwrap_or_else(|| {
        entries.push(((*key).to_owned(), 0..0, list([])));
        entries.len() - 1
    });
    entry(&mut entries[at].2, rest)
}

fn append(node: &mut Node, more: impl Iterator<Item = Node>) {
    let old = std::mem::replace(node, list([]));
    *node =
        list(if let NodeValue::List(items) = old.value { items } else { vec![old] }.into_iter().chain(more));
}

/// Removes a parser of the default input that a hint replaces.
fn remove_parser(input: &mut Node, name: &str) {
    if let NodeValue::List(parsers) = &mut entry(input, &["parsers"]).value {
        parsers.retain(|parser| parser.get(name).is_none());
    }
}

/// The values of a map: those with numbers as keys in their order, then the others.
fn in_numbered_order(node: Node) -> Vec<Node> {
    let NodeValue::Map(mut entries) = node.value else { return Vec::new() };
    entries.shared_sort_by_key(|(key, ..)| key.parse().unwrap_or(u32::MAX));
    entries.into_iter().map(|(.., value)| value).collect()
}

/// Turns maps with keys such as `0` and `1` into lists, because a label holds only one value.
fn with_lists(node: Node) -> Node {
    match &node.value {
        NodeValue::Map(entries)
            if !entries.is_empty() && entries.iter().all(|(key, ..)| key.parse::<u32>().is_ok()) =>
        {
            list(in_numbered_order(node).into_iter().map(with_lists))
        }
        NodeValue::Map(entries) => {
            map(entries.iter().map(|(key, _, value)| (key, with_lists(value.clone()))))
        }
        _ => node,
    }
}
