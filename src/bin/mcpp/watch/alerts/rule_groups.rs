//! Translates the `groups` of a Prometheus rule file to mcpp's rules.

use super::settings::{RuleGroup, RuleKind, RuleSettings};
use mcpp::base::config::document::{Node, NodeValue};
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::sorting::IntoMap as _;

/// Reads other scalars as the text that Prometheus takes them for: `priority: 1`, `expr: 1`, `for: 0`.
pub(super) fn quote_scalars(node: &mut Node, key: &str, files: &SourceFiles) {
    let is_time = matches!(key, "for" | "keep_firing_for" | "interval" | "query_offset");
    match &mut node.value {
        NodeValue::List(items) => items.iter_mut().for_each(|item| quote_scalars(item, key, files)),
        NodeValue::Map(entries) => {
            for (name, _, child) in entries {
                quote_scalars(child, if matches!(key, "labels" | "annotations") { "" } else { name }, files);
            }
        }
        NodeValue::Null if !key.is_empty() => {}
        NodeValue::Text { text, .. } if text != "0" || !is_time => {}
        _ if key != "limit" => {
            let text = match files.source(&node.range) {
                _ if node.value == NodeValue::Null => "",
                text if is_time && text.trim_matches(['"', '\'']) == "0" => "0s",
                text => text,
            };
            node.value = NodeValue::text(text, vec![node.range.start; text.len() + 1]);
        }
        _ => {}
    }
}

impl RuleGroup {
    /// Translates the rules, each with its place. `settings` is the group's place.
    pub(super) fn into_rules<'a>(
        self,
        settings: Settings<'a>,
        diags: &mut Diags,
    ) -> Vec<(RuleSettings, Settings<'a>)> {
        for key in ["limit", "query_offset"].into_iter().filter(|key| settings.node.get(key).is_some()) {
            let help = Some("remove it, unless Prometheus reads this file too".into());
            diags.warning(settings.key_at(&[key]), format!("`{key}` has no effect in mcpp"), "ignored", help);
        }
        let mut rules = Vec::new();
        for (rule, settings) in self.rules.into_iter().flatten().zip(items(settings, "rules")) {
            let is_plain = rule.pending_for.or(rule.keep_firing_for).is_none() && rule.annotations.is_empty();
            let (name, kind) = match (rule.alert, rule.record) {
                (Some(name), None) => (name, RuleKind::Alerting),
                (None, Some(name)) if is_plain => (name, RuleKind::Recording),
                _ => {
                    let help =
                        Some("write `alert: NAME`, or `record: NAME` with only `expr` and `labels`".into());
                    diags.error(settings.range(), "a rule must either alert or record", "this rule", help);
                    continue;
                }
            };
            // Prometheus records a number as a series without labels.
            let is_number = rule.expr.trim().parse::<f64>().is_ok();
            let given = RuleSettings {
                name,
                kind,
                condition: Some(if is_number { format!("vector({})", rule.expr) } else { rule.expr }),
                pending_for: rule.pending_for,
                keep_firing_for: rule.keep_firing_for,
                labels: self.labels.clone().into_iter().chain(rule.labels).into_map(),
                annotations: rule.annotations,
                ..RuleSettings::default()
            };
            rules.push((given, settings));
        }
        rules
    }
}

/// The places of the items of the list under `key`.
pub(super) fn items<'a>(settings: Settings<'a>, key: &str) -> impl Iterator<Item = Settings<'a>> + use<'a> {
    let nodes = match settings.node.get(key).map(|node| &node.value) {
        Some(NodeValue::List(nodes)) => nodes.as_slice(),
        _ => &[],
    };
    nodes.iter().map(move |node| Settings { node, ..settings })
}

impl RuleKind {
    /// The keys of a rule's name and of its PromQL.
    pub(super) fn keys(self) -> [&'static str; 2] {
        match self {
            RuleKind::Own => ["name", "condition"],
            RuleKind::Alerting => ["alert", "expr"],
            RuleKind::Recording => ["record", "expr"],
        }
    }
}
