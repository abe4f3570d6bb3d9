//! The format of `alerts.yaml` and `health-check.json`. Both files accept every key.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::notify::NotifySettings;
use crate::watch::health::thresholds::{
    Blind, CoverageLost, CrashLoop, Down, LogDisk, NotAnswering, Silent, Slower, ToolFailing, ToolThresholds,
};
use crate::watch::with_defaults::with_defaults;
use mcpp::base::config::Interval;
use mcpp::base::config::expand::VariableLookup;
use mcpp::base::config::toggle::Toggle;
use mcpp::base::config::web::WebSettings;

/// An alerts file.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct AlertsSettings {
    /// Rules in addition to the default rules.
    pub alerts: Option<Vec<RuleSettings>>,
    /// Rules in the format of Prometheus.
    pub groups: Option<Vec<RuleGroup>>,
    /// Thresholds of the default rules; `false` disables all of them.
    pub defaults: Option<Toggle<DefaultRules>>,
    /// Thresholds of `tool_failing` for single servers and tools. A later entry outranks an earlier one.
    pub tool_thresholds: Option<Vec<ToolThresholds>>,
    /// The container label that names a deployment's team.
    pub team_label: Option<String>,
    /// The label `host` of every alert. Defaults to the machine's name.
    pub host: Option<String>,
    /// Time between evaluations, and the length of the windows in which events are counted.
    pub evaluation_interval: Option<Interval>,
    /// Time between container polls.
    pub interval: Option<PollInterval>,
    /// Names, globs, ids or templates of the deployments to monitor.
    pub deployments: Option<Vec<String>>,
    /// Reactions to a deployment's health.
    pub actions: Option<Actions>,
    /// Receivers and routes.
    pub notifications: Option<NotifySettings>,
    /// The dashboard in the browser.
    pub web: Option<WebSettings>,
    /// The agents and aggregators that carry a cluster's logs.
    pub forwarders: Option<ForwarderSettings>,
}

with_defaults! {
    /// The workloads that run mcpp in the monitored cluster.
    #[derive(Clone, Debug, Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields, default)]
    pub struct ForwarderSettings {
        /// Their namespace. Defaults to `MCPP_FORWARDERS_NAMESPACE`.
        pub namespace: Option<String>,
        /// The name of the agents' DaemonSet. Defaults to `MCPP_FORWARDERS_AGENTS`.
        pub agents: Option<String>,
        /// Names or globs of the nodes that need no agent.
        pub exempt_nodes: Vec<String>,
        /// The name of the aggregators' workload. Defaults to `MCPP_FORWARDERS_AGGREGATORS`.
        pub aggregators: Option<String>,
        /// The port of their API.
        pub port: u16 = 9600,
    }
}

impl ForwarderSettings {
    /// Takes the missing names from their variables. `None` if that leaves no workload.
    pub fn completed(self, variables: VariableLookup<'_>) -> Option<ForwarderSettings> {
        let variable = |name| variables(name).filter(|value| !value.is_empty());
        let all = ForwarderSettings {
            namespace: self.namespace.or_else(|| variable("MCPP_FORWARDERS_NAMESPACE")),
            agents: self.agents.or_else(|| variable("MCPP_FORWARDERS_AGENTS")),
            aggregators: self.aggregators.or_else(|| variable("MCPP_FORWARDERS_AGGREGATORS")),
            ..self
        };

        (all.agents.is_some() || all.aggregators.is_some()).then_some(all)
    }
}

/// A number of seconds, or a duration with a unit.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum PollInterval {
    /// Seconds.
    Seconds(u32),
    /// A duration.
    WithUnit(Interval),
}

/// A rule with either `condition` or `logs`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RuleSettings {
    /// The value of the label `alertname`.
    pub name: String,
    /// A PromQL expression. Each series in its result is an alert.
    pub condition: Option<String>,
    /// A condition on events, as in the `filter` stage.
    pub logs: Option<String>,
    /// The number of matching events that is tolerated.
    pub more_than: Option<u64>,
    /// Time window for counting events.
    pub within: Option<Interval>,
    /// Fields whose values are counted separately and become labels.
    pub by: Option<Vec<String>>,
    /// How long the condition must hold before the alert fires.
    #[serde(rename = "for")]
    pub pending_for: Option<Interval>,
    /// How long the alert keeps firing after the condition has ended.
    pub keep_firing_for: Option<Interval>,
    /// Additional labels, as templates.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Texts for messages, as templates.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
    /// Where the rule is written.
    #[serde(skip)]
    pub kind: RuleKind,
}

/// A group of rules in the format of Prometheus.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
#[allow(dead_code, reason = "the schema must know the keys that change nothing")]
pub struct RuleGroup {
    /// The group's name.
    pub name: String,
    /// Longest time between evaluations.
    pub interval: Option<Interval>,
    /// Labels for all of its rules.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// The rules.
    pub rules: Option<Vec<GroupRule>>,
    /// Ignored with a warning.
    pub limit: Option<u64>,
    /// Ignored with a warning.
    pub query_offset: Option<Interval>,
}

/// A rule with either `alert` or `record`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct GroupRule {
    /// The value of the label `alertname`.
    pub alert: Option<String>,
    /// The name under which other rules read the result.
    pub record: Option<String>,
    /// A PromQL expression.
    pub expr: String,
    /// How long the condition must hold before the alert fires.
    #[serde(rename = "for")]
    pub pending_for: Option<Interval>,
    /// How long the alert keeps firing after the condition has ended.
    pub keep_firing_for: Option<Interval>,
    /// Additional labels.
    #[serde(default)]
    pub labels: BTreeMap<String, String>,
    /// Texts for messages, as templates.
    #[serde(default)]
    pub annotations: BTreeMap<String, String>,
}

/// The format and purpose of a rule.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum RuleKind {
    /// An entry of `alerts`.
    #[default]
    Own,
    /// An `alert` in `groups`.
    Alerting,
    /// A `record` in `groups`.
    Recording,
}

with_defaults! {
    /// Reactions to a deployment's health.
    #[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
    #[serde(deny_unknown_fields, default)]
    pub struct Actions {
        /// The reaction to critical health.
        pub on_failure: FailureAction = FailureAction::Alert,
        /// The reaction to a health warning.
        pub on_warning: WarningAction = WarningAction::Ignore,
        /// Restarts of one container before the monitor gives up.
        #[schemars(range(max = 1000))]
        pub max_restarts: u32 = 3,
        /// The pause before the first restart. It doubles with each restart.
        pub restart_delay: Interval = Interval(Duration::from_secs(10)),
    }
}

/// The reaction to critical health.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FailureAction {
    /// Alert, and restart the container where that is safe.
    Restart,
    /// Alert.
    Alert,
    /// Leave it to the rules.
    Ignore,
}

/// The reaction to a health warning.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum WarningAction {
    /// Alert.
    Alert,
    /// Leave it to the rules.
    Ignore,
}

/// The settings of each default rule.
#[derive(Clone, Copy, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct DefaultRules {
    pub(super) crash_loop: Toggle<CrashLoop>,
    pub(super) down: Toggle<Down>,
    /// A running server was recently killed for lack of memory. Default: true.
    pub(super) out_of_memory: Option<bool>,
    /// A group has lacked live replicas for a minute. Default: true.
    pub(super) replicas_missing: Option<bool>,
    /// A canary was taken out of traffic. Default: true.
    pub(super) canary_failing: Option<bool>,
    pub(super) not_answering: Toggle<NotAnswering>,
    pub(super) tool_failing: Toggle<ToolFailing>,
    /// Clients try, and a server serves none of them. Default: true.
    pub(super) requests_refused: Option<bool>,
    /// A relay reports that its server does not start, fails its handshake or writes text to stdout. Default: true.
    pub(super) start_failing: Option<bool>,
    /// A relay reports that a tool was added, removed or changed.
    pub(super) tools_changed: bool,
    pub(super) slower: Toggle<Slower>,
    pub(super) silent: Toggle<Silent>,
    pub(super) log_disk: Toggle<LogDisk>,
    pub(super) coverage_lost: Toggle<CoverageLost>,
    pub(super) mcpp_blind: Toggle<Blind>,
}
