//! The settings of `extract`.

use schemars::JsonSchema;
use serde::Deserialize;

use super::Extract;
use super::custom_rule::{RuleSettings, compile_rules};
use crate::base::config::{Diags, Settings};
use crate::pipeline::stages::Stage;

/// Finds [tool calls](../reference/tool-calls.md), their errors and durations in MCP server logs. Write `extract: tools`, or add
/// rules for custom log lines.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(untagged)]
pub enum ExtractSettings {
    /// Recognise all built-in formats.
    What(ExtractTarget),
    /// Apply custom rules, with or without the built-in formats.
    Rules(ExtractRules),
}

/// What to find.
#[derive(Deserialize, JsonSchema, Debug, Clone, Copy)]
#[serde(rename_all = "lowercase")]
pub enum ExtractTarget {
    /// Tool calls.
    Tools,
}

/// What to find, with rules.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct ExtractRules {
    /// Also recognise all built-in formats. Default: true.
    pub tools: Option<bool>,
    /// Rules for custom log lines. The first matching rule applies and takes precedence over the built-in formats.
    #[serde(default)]
    pub rules: Vec<RuleSettings>,
}

/// Builds the stage from its settings.
pub fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let (tools, rules) = match settings.read(diags)? {
        ExtractSettings::What(ExtractTarget::Tools) => (true, Vec::new()),
        ExtractSettings::Rules(rules) => (rules.tools.unwrap_or(true), rules.rules),
    };
    if !tools && rules.is_empty() {
        let help = Some("write `extract: tools`, or add `rules:`".to_owned());
        diags.error(settings.range(), "this stage finds nothing", "no tools, no rules", help);
        return None;
    }
    let before = diags.findings.len();
    let ready = compile_rules(&rules, settings, &["rules"], diags);
    (diags.findings.len() == before).then(|| Stage::Scan(Box::new(Extract::new(tools, ready))))
}
