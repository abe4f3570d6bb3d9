//! Builds the tree of a pipeline file, with locations in the Filebeat file, and writes it as YAML.

use std::ops::Range;

use serde::{Serialize, Serializer};

use crate::base::config::document::{Node, NodeValue};

/// Maximum number of values in one file: room for several hundred inputs.
pub(super) const MAX_VALUES: usize = 5_000;

/// The number of values in a tree that have no members.
pub(super) fn count_values(node: &Node) -> usize {
    let nested: usize = match &node.value {
        NodeValue::List(items) => items.iter().map(count_values).sum(),
        NodeValue::Map(entries) => entries.iter().map(|(_, _, value)| count_values(value)).sum(),
        _ => 0,
    };
    nested.max(1)
}

/// Whether a key of a tree has a `${…}`. Only values are expanded.
pub(super) fn has_variable_in_key(node: &Node) -> bool {
    match &node.value {
        NodeValue::List(items) => items.iter().any(has_variable_in_key),
        NodeValue::Map(entries) => {
            entries.iter().any(|(key, _, value)| key.contains("${") || has_variable_in_key(value))
        }
        _ => false,
    }
}

/// A node without a location; see [`locate`].
pub(super) fn node(value: NodeValue) -> Node {
    Node { value, range: 0..0 }
}

pub(super) fn text(text: impl Into<String>) -> Node {
    node(NodeValue::text(text, Vec::new()))
}

pub(super) fn flag(value: bool) -> Node {
    node(NodeValue::Bool(value))
}

pub(super) fn int(value: i64) -> Node {
    node(NodeValue::Int(value))
}

pub(super) fn list(items: impl IntoIterator<Item = Node>) -> Node {
    node(NodeValue::List(items.into_iter().collect()))
}

/// A map without the entries that are `None` or an empty list.
pub(super) fn map(entries: impl IntoIterator<Item = (impl Into<String>, impl Into<Option<Node>>)>) -> Node {
    let is_set = |value: &Node| !matches!(&value.value, NodeValue::List(items) if items.is_empty());
    let entries =
        entries.into_iter().filter_map(|(key, value)| Some((key.into(), 0..0, value.into().filter(is_set)?)));
    node(NodeValue::Map(entries.collect()))
}

/// Gives a location to every part of a tree that has none.
pub(super) fn locate(node: &mut Node, range: &Range<usize>) {
    if node.range != (0..0) {
        return;
    }
    node.range = range.clone();
    match &mut node.value {
        NodeValue::Text { text, offsets, .. } => {
            *offsets = std::iter::repeat_n(range.start, text.len()).chain([range.end]).collect();
        }
        NodeValue::List(items) => items.iter_mut().for_each(|item| locate(item, range)),
        NodeValue::Map(entries) => {
            for (_, key, value) in entries {
                locate(value, range);
                *key = value.range.clone();
            }
        }
        _ => {}
    }
}

/// A text literal of the expression language.
pub(super) fn quote(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

pub(super) fn to_yaml(root: &Node) -> String {
    let options = serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(&YamlNode(root), options)
        .expect("a tree with text keys is valid YAML")
}

/// Serialises maps in their order.
struct YamlNode<'a>(&'a Node);

impl Serialize for YamlNode<'_> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match &self.0.value {
            NodeValue::List(items) => to.collect_seq(items.iter().map(YamlNode)),
            NodeValue::Map(entries) => {
                to.collect_map(entries.iter().map(|(key, _, value)| (key, YamlNode(value))))
            }
            // Single quotes keep the text literals of expressions readable.
            NodeValue::Text { text, .. }
                if text.contains('"') && text.chars().all(|c| matches!(c, ' '..='~')) =>
            {
                serde_saphyr::SingleQuoted(text).serialize(to)
            }
            _ => self.0.to_json().serialize(to),
        }
    }
}
