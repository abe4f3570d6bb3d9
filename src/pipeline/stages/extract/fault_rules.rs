//! The entries of `faults` in a rules file, which assign errors to the caller or the server.

use std::sync::OnceLock;

use glob::Pattern;
use regex::Regex;
use schemars::JsonSchema;
use serde::Deserialize;

use crate::base::config::{Diags, Settings};
use crate::mcp::calls::outcome::AssignedFault;

/// Assigns some errors to one side. The first entry that fits an error applies.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct FaultSettings {
    /// A glob for the server's template or deployment. Default: all.
    pub server: Option<String>,
    /// A glob for the tool. Default: all.
    pub tool: Option<String>,
    /// A regular expression that the error's text or its value of `tool.error` must contain. Default: all.
    pub error: Option<String>,
    /// The side that has caused it.
    pub fault: AssignedFault,
}

/// A compiled entry.
#[derive(Debug)]
pub struct FaultRule {
    server: Option<Pattern>,
    tool: Option<Pattern>,
    error: Option<Regex>,
    pub(super) fault: AssignedFault,
}

impl FaultRule {
    /// Whether it fits an error that has one of `texts`, of a server with one of the `servers` as its name.
    pub(super) fn matches(&self, servers: &[&str], tool: &str, texts: &[&str]) -> bool {
        self.server.as_ref().is_none_or(|glob| servers.iter().any(|name| glob.matches(name)))
            && self.tool.as_ref().is_none_or(|glob| glob.matches(tool))
            && self.error.as_ref().is_none_or(|regex| texts.iter().any(|text| regex.is_match(text)))
    }
}

/// Builds the entries of a list, and reports invalid ones.
pub fn compile(settings: &Settings<'_>, diags: &mut Diags) -> Vec<FaultRule> {
    let mut rules = Vec::new();
    for (at, entry) in settings.read::<Vec<FaultSettings>>(diags).unwrap_or_default().iter().enumerate() {
        let mut report = |key: &str, message: String| {
            diags.error(settings.range_at(&[&at.to_string(), key]), message, "in this entry", None);
        };
        let mut glob = |key, text: &Option<String>| {
            Pattern::new(text.as_ref()?).map_err(|error| report(key, format!("invalid glob: {error}"))).ok()
        };
        let server = glob("server", &entry.server);
        let tool = glob("tool", &entry.tool);
        let error = entry.error.as_deref().map(Regex::new).transpose();
        let error = error.map_err(|error| report("error", format!("invalid regular expression: {error}")));
        rules.extend(error.ok().map(|error| FaultRule { server, tool, error, fault: entry.fault }));
    }
    rules
}

static INSTALLED: OnceLock<Vec<FaultRule>> = OnceLock::new();

/// Sets the entries of the user's rules files. Only the first call has an effect.
pub fn install(rules: Vec<FaultRule>) {
    INSTALLED.get_or_init(|| rules);
}

pub(super) fn installed() -> &'static [FaultRule] {
    INSTALLED.get().map_or(&[], Vec::as_slice)
}
