//! A deployment's health as one short line of JSON, for an assistant.

use serde::Serialize;

use super::ONLY_RUNS;
use crate::analyze::report::Timestamp;
use crate::watch::health::DeploymentHealth;
use crate::watch::health::status_text::{probe_error, recent_calls};
use mcpp::base::text::json_yaml::to_json_line;

#[derive(Serialize)]
struct Line<'a> {
    server: String,
    #[serde(skip_serializing_if = "Option::is_none")]
    template: Option<&'a str>,
    health: &'static str,
    /// The start of its worst finding.
    #[serde(skip_serializing_if = "Option::is_none")]
    since: Option<Timestamp>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    why: Vec<String>,
    #[serde(skip_serializing_if = "Vec::is_empty")]
    causes: Vec<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    recent_calls: Option<String>,
}

/// `hides_calls` is set if its log shows no tool calls.
pub(super) fn to_line(one: &DeploymentHealth, hides_calls: bool) -> String {
    let mut why = Vec::from_iter(one.health.reasons().into_iter().map(str::to_owned));
    if one.only_runs() {
        why.push(ONLY_RUNS.to_owned());
    }
    why.extend(probe_error(one));

    to_json_line(&Line {
        server: one.deployment.with_host(one.deployment.scoped_name()),
        template: one.deployment.template.as_deref(),
        health: if one.only_runs() { "running" } else { one.health.level().as_str() },
        since: one.health.0.first().and_then(|worst| worst.since).map(Timestamp),
        why,
        causes: one.health.causes(),
        recent_calls: recent_calls(one).or(hides_calls.then(|| "not visible in its log".to_owned())),
    }) + "\n"
}
