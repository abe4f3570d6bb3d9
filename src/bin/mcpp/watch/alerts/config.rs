//! Reads and checks alerts files, and combines them into one configuration.
//!
//! * Rules and receivers add up. For any other key, the last file that has it wins.
//! * A file of notification settings, such as `alert-config.json`, is recognised by its keys and applied first, because
//!   the other files may need its mail server.

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::defaults::DefaultRule;
use super::known_metrics::{KnownMetrics, is_polled};
use super::notify::{NotifyConfig, NotifySettings};
use super::promql::Query;
use super::rule::Rule;
use super::rule_groups::{items, quote_scalars};
use super::settings::{
    Actions, AlertsSettings, DefaultRules, ForwarderSettings, PollInterval, RuleKind, RuleSettings,
};
use crate::watch::health::HealthSettings;
use crate::watch::health::thresholds::NotAnswering;
use crate::watch::health::thresholds::ToolThresholds;
use crate::watch::with_defaults::with_defaults;
use mcpp::base::config::document::{self, Node, NodeValue};
use mcpp::base::config::expand::{Secrets, VariableLookup, expand};
use mcpp::base::config::source_files::SourceFiles;
use mcpp::base::config::toggle::Toggle;
use mcpp::base::config::validate::Validator;
use mcpp::base::config::{Diags, Interval, Settings};
use mcpp::base::event::server_id::DEFAULT_TEAM_LABEL;
use mcpp::base::event::{DAY, MINUTE, Nanos, Schema, nanos};
use mcpp::base::metrics::{CustomMetric, is_metric_name};
use mcpp::base::net::web_config::WebConfig;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::wording::count;
use mcpp::mcp::client::ProbeMode;

const MAX_RULES: usize = 1_000;

with_defaults! {
    /// The checked configuration of a monitor.
    #[derive(Clone, Debug)]
    pub struct AlertsConfig {
        /// The user's rules, with each recording rule before those that read it.
        pub rules: Vec<Rule>,
        /// The names of the derived metrics that rules use.
        pub(super) derived: BTreeSet<String>,
        /// Receivers and routes.
        pub notify: NotifyConfig,
        /// Time between evaluations.
        pub step: Duration = Duration::from_secs(15),
        /// Time between container polls, if it differs from `step`.
        pub poll_interval: Option<Duration>,
        /// The deployments to monitor; all if empty.
        pub deployments: Vec<String>,
        pub(super) defaults: Toggle<DefaultRules>,
        pub(super) tool_thresholds: Vec<ToolThresholds>,
        /// The repairs that the monitor may make.
        pub actions: Option<Actions>,
        /// The container label that names a deployment's team.
        pub team_label: String = DEFAULT_TEAM_LABEL.to_owned(),
        /// The label `host`, instead of the machine's name.
        pub host: Option<String>,
        /// The dashboard in the browser, to which notifications link.
        pub web: Option<WebConfig>,
        /// The agents and aggregators to watch.
        pub forwarders: Option<ForwarderSettings>,
    }
}

impl AlertsConfig {
    /// The fields of records that the rules read.
    pub fn record_fields(&self) -> Vec<String> {
        let mut names = Vec::new();
        for rule in &self.rules {
            let super::rule::Condition::Logs(condition) = &rule.condition else { continue };
            names.extend(condition.filter.field_names().into_iter().map(|(name, _)| name.to_owned()));
            names.extend(condition.by.iter().map(|by| by.name.clone()));
        }
        names
    }

    /// The enabled default rules, and those that `actions` implies.
    pub(super) fn default_rules(&self) -> Vec<DefaultRule> {
        let mut rules = DefaultRule::enabled(self.defaults.get(), self.actions);
        rules.retain(|rule| !self.rules.iter().any(|own| own.name == rule.name() && !own.is_recording));
        rules
    }

    /// The names of all enabled rules.
    pub fn rule_names(&self) -> BTreeSet<&str> {
        let defaults = self.default_rules().into_iter().map(|rule| -> &str { rule.name() });
        self.rules
            .iter()
            .filter(|rule| !rule.is_recording)
            .map(|rule| rule.name.as_str())
            .chain(defaults)
            .collect()
    }

    /// Summarises the rules and receivers in one line.
    pub fn describe(&self) -> String {
        let rules = count(self.rule_names().len() as u64, "alert rule");
        match self.notify.receiver_names().as_slice() {
            [] => format!("{rules}; no receiver is notified until you add `notifications`"),
            names => format!("{rules}; receivers: {}", names.join(", ")),
        }
    }

    /// Whether an action or one of the user's rules needs containers to be polled.
    pub fn needs_containers(&self) -> bool {
        self.actions.is_some() || self.rules.iter().flat_map(Rule::metrics).any(is_polled)
    }

    /// Whether a rule is about tool calls.
    pub fn needs_tool_calls(&self) -> bool {
        self.default_rules().into_iter().any(DefaultRule::uses_log_clock)
            || self.rules.iter().flat_map(Rule::metrics).any(|name| name.starts_with("mcp_tool_"))
    }

    pub(super) fn not_answering(&self) -> Option<NotAnswering> {
        self.defaults.get()?.not_answering.get()
    }

    /// How servers are probed, if a rule or an action needs that.
    pub fn probes(&self) -> Option<ProbeMode> {
        let is_needed =
            self.defaults.get().map_or(self.actions.is_some(), |_| self.not_answering().is_some());
        (is_needed || self.reads_probe_metrics()).then(|| self.probe_mode())
    }

    /// The mode of probes. They open sessions only if the user or a rule asks for that.
    pub fn probe_mode(&self) -> ProbeMode {
        let written = self.not_answering().and_then(|settings| settings.handshake);
        let has_handshake = written.unwrap_or_else(|| self.reads_probe_metrics());
        if has_handshake { ProbeMode::Handshake } else { ProbeMode::Sessionless }
    }

    fn reads_probe_metrics(&self) -> bool {
        let mut metrics = self.rules.iter().flat_map(Rule::metrics);
        metrics.any(|name| name.starts_with("mcp_deployment_probe") || name == "mcp_deployment_tools")
    }

    /// The settings of the health rules. A rule that is turned off has its default thresholds.
    pub fn health_settings(&self) -> HealthSettings {
        let all = self.defaults.get().unwrap_or_default();
        let limits = crate::watch::health::Thresholds {
            crash_loop: all.crash_loop.get().unwrap_or_default(),
            not_answering: all.not_answering.get().unwrap_or_default(),
            tool_failing: all.tool_failing.get().unwrap_or_default(),
            slower: all.slower.get().unwrap_or_default(),
            silent: all.silent.get().unwrap_or_default(),
            coverage_lost: all.coverage_lost.get().unwrap_or_default(),
            log_disk: all.log_disk.get().unwrap_or_default(),
            ..Default::default()
        };
        let (targets, team_label) = (self.deployments.clone(), self.team_label.clone());
        HealthSettings {
            limits,
            tool_thresholds: self.tool_thresholds.clone(),
            targets,
            team_label,
            ..HealthSettings::default()
        }
    }

    /// How much of the past is evaluated after an absence: enough to decide which log rules fire at its end.
    pub(super) fn replay_horizon(&self) -> Nanos {
        let own = self.rules.iter().filter(|rule| rule.uses_log_clock());
        let own = own.map(|rule| rule.window() + nanos(rule.pending_for));
        own.fold(self.health_settings().limits.tool_rule_window(), Nanos::max).min(DAY) + MINUTE
    }
}

/// A parsed alerts file, or the `alerts:` section of a pipeline file.
pub struct AlertsDocument {
    node: Node,
    dir: PathBuf,
    is_expanded: bool,
}

impl AlertsDocument {
    /// Wraps a section of a pipeline file, whose variables are already expanded.
    pub fn inline(node: Node, dir: &Path) -> AlertsDocument {
        AlertsDocument { node, dir: dir.to_owned(), is_expanded: true }
    }

    /// Whether the document consists of notification settings.
    pub fn is_notify_settings(&self) -> bool {
        has_key_of::<NotifySettings>(&self.node) && !has_key_of::<AlertsSettings>(&self.node)
    }

    /// Whether a tree has a key of an alerts file or of notification settings.
    pub fn has_known_key(root: &Node) -> bool {
        has_key_of::<NotifySettings>(root) || has_key_of::<AlertsSettings>(root)
    }

    /// Whether a word is such a key, or a slip for one.
    pub fn resembles_key(word: &str) -> bool {
        let keys = [keys_of::<NotifySettings>(), keys_of::<AlertsSettings>()].concat();
        mcpp::base::config::suggest::near_miss(word, keys.iter().map(String::as_str)).is_some()
    }

    /// Removes these keys. `None` if the document consists of notification settings.
    pub fn without(mut self, keys: &[&str]) -> Option<AlertsDocument> {
        if let NodeValue::Map(entries) = &mut self.node.value {
            entries.retain(|(key, ..)| !keys.contains(&key.as_str()));
        }
        (!self.is_notify_settings()).then_some(self)
    }

    fn settings<'a>(&'a self, node: &'a Node) -> Settings<'a> {
        Settings { node, dir: &self.dir }
    }
}

fn has_key_of<T: schemars::JsonSchema>(root: &Node) -> bool {
    keys_of::<T>().iter().any(|key| root.get(key).is_some())
}

fn keys_of<T: schemars::JsonSchema>() -> Vec<String> {
    let schema = schemars::schema_for!(T);
    let keys = schema.get("properties").and_then(|keys| keys.as_object());
    keys.into_iter().flat_map(|keys| keys.keys().cloned()).collect()
}

/// Builds an [`AlertsConfig`], and reports errors with their locations.
pub struct AlertsReader<'a> {
    /// Receives the text of each file.
    pub files: &'a mut SourceFiles,
    /// Receives the values of variables.
    pub secrets: &'a mut Secrets,
    /// Receives the findings.
    pub diags: &'a mut Diags,
    /// Resolves `${VAR}`.
    pub variables: VariableLookup<'a>,
}

impl AlertsReader<'_> {
    /// Parses a file's text.
    pub fn parse(&mut self, name: &str, dir: &Path, text: &str) -> Option<AlertsDocument> {
        let index = self.files.add(name, dir, text.to_owned());
        let start = self.files.all()[index].start;
        let is_empty =
            text.lines().map(str::trim).all(|line| matches!(line, "" | "---") || line.starts_with('#'));
        if is_empty {
            self.diags.warning(start..start, "the file is empty", "nothing here", None);
        }
        let node = document::parse(if is_empty { "{}" } else { text }, start, self.diags)?;
        Some(AlertsDocument { node, dir: dir.to_owned(), is_expanded: false })
    }

    /// Combines documents for events with this schema. The result is usable only if no error was reported.
    pub fn build(&mut self, documents: Vec<AlertsDocument>, schema: &Schema) -> AlertsConfig {
        self.build_with(documents, schema, &[], &[])
    }

    /// Like [`build`](Self::build), for a pipeline whose `metrics` stages derive these metrics, and whose
    /// deployments may have the labels `scope`.
    pub fn build_with(
        &mut self,
        mut documents: Vec<AlertsDocument>,
        schema: &Schema,
        derived: &[CustomMetric],
        scope: &[&str],
    ) -> AlertsConfig {
        let forwarders = ForwarderSettings::default().completed(self.variables);
        let mut config = AlertsConfig { forwarders, ..AlertsConfig::default() };
        documents.shared_sort_by_key(|document| !document.is_notify_settings());
        let (mut rules, mut group_step, mut has_step) = (Vec::new(), config.step, false);
        let mut notifications = Vec::new();
        for document in &mut documents {
            if document.is_notify_settings() {
                if self.validate(document, schemars::schema_for!(NotifySettings)).is_some() {
                    notifications.push(document.settings(&document.node));
                }
                continue;
            }
            let Some(given) = self.apply(document, &mut config) else { continue };
            let root = document.settings(&document.node);
            if let Some(node) = document.node.get("notifications").filter(|_| given.notifications.is_some()) {
                notifications.push(document.settings(node));
            }
            has_step |= given.evaluation_interval.is_some();
            rules.extend(given.alerts.into_iter().flatten().zip(items(root, "alerts")));
            for (group, settings) in given.groups.into_iter().flatten().zip(items(root, "groups")) {
                group_step = group
                    .interval
                    .filter(|time| !time.0.is_zero())
                    .map_or(group_step, |time| time.0.min(group_step));
                rules.extend(group.into_rules(settings, self.diags));
            }
        }
        if !has_step {
            config.step = group_step.max(Duration::from_secs(1));
        }
        config.notify = NotifyConfig::build(&notifications, self.diags);
        config.notify.patience =
            config.defaults.get().and_then(|all| all.mcpp_blind.get()).unwrap_or_default().sink_for.0;
        if let Some((_, settings)) = rules.get(MAX_RULES) {
            let help = Some("combine rules that differ only in a label".into());
            self.diags.error(settings.range(), format!("more than {MAX_RULES} rules"), "one too many", help);
            return config;
        }
        let (built_in, mut metrics) = (KnownMetrics::new(&[], scope), KnownMetrics::new(derived, scope));
        sort_by_dependency(&mut rules);
        for (given, settings) in &rules {
            if !self.check_name(given, settings.range_at(&[given.kind.keys()[0]]), &config, &metrics) {
                continue;
            }
            self.check_interval(settings.node.get("within"), config.step, DAY);
            let Some(mut rule) = Rule::build(given, settings, schema, config.step, &mut metrics, self.diags)
            else {
                continue;
            };
            if let number @ 1.. = config
                .rules
                .iter()
                .filter(|other| other.name == rule.name && other.is_recording == rule.is_recording)
                .count()
            {
                rule.key = format!("{}\0{number}", rule.name);
            }
            config.rules.push(rule);
        }
        let read: BTreeSet<_> = config
            .rules
            .iter()
            .filter_map(Rule::query)
            .flat_map(Query::selectors)
            .map(|one| &one.metric)
            .collect();
        for (given, settings) in rules.iter().filter(|(given, _)| given.kind == RuleKind::Recording) {
            if !read.contains(&given.name) && config.rules.iter().any(|rule| rule.name == given.name) {
                let help =
                    Some("mcpp does not publish recorded series; leave this rule to Prometheus".into());
                self.diags.warning(
                    settings.range_at(&["record"]),
                    "no rule reads this series",
                    "has no effect",
                    help,
                );
            }
        }
        let is_read = |metric: &&CustomMetric| {
            let mut names = metric.kind.suffixes().iter().map(|suffix| format!("{}{suffix}", metric.name));
            names.any(|name| read.contains(&name) && built_in.get(&name).is_none())
        };
        config.derived = derived.iter().filter(is_read).map(|metric| metric.name.to_string()).collect();
        config
    }

    /// Validates a document and applies all but its rules and notifications, which depend on the other documents.
    fn apply(&mut self, document: &mut AlertsDocument, config: &mut AlertsConfig) -> Option<AlertsSettings> {
        if document.node.get("sources").is_some() {
            let range = document.settings(&document.node).key_at(&["sources"]);
            let help = Some("check it with `mcpp check`, and run it with `mcpp run`".into());
            self.diags.error(range, "this is a pipeline file, not an alerts file", "a pipeline's key", help);
            return None;
        }
        self.validate(document, schemars::schema_for!(AlertsSettings))?;
        let root = &document.node;
        let mut given: AlertsSettings = document.settings(root).read(self.diags)?;
        if let Some(node) = root.get("web") {
            let settings = given.web.take().unwrap_or_default();
            config.web = Some(WebConfig::build(settings, &document.settings(node), self.diags));
        }
        let second = Duration::from_secs(1);
        self.check_interval(root.get("evaluation_interval"), second, MINUTE);
        self.check_interval(root.get("interval"), second, 60 * MINUTE);
        if let Some(NodeValue::Map(rules)) = root.get("defaults").map(|node| &node.value) {
            rules.iter().for_each(|(_, _, rule)| self.check_interval(rule.get("within"), second, DAY));
        }
        config.step = given.evaluation_interval.map_or(config.step, |time| time.0);
        config.poll_interval = match given.interval {
            Some(PollInterval::Seconds(seconds)) => Some(second * seconds),
            Some(PollInterval::WithUnit(time)) => Some(time.0),
            None => config.poll_interval,
        };

        config.defaults = given.defaults.unwrap_or(config.defaults);
        config.tool_thresholds.extend(given.tool_thresholds.take().unwrap_or_default());

        if let Some((node, named)) = root.get("forwarders").zip(given.forwarders.take()) {
            if let Some(error) = named.exempt_nodes.iter().find_map(|glob| glob::Pattern::new(glob).err()) {
                self.diags.error(node.range.clone(), "invalid glob in `exempt_nodes`", error.msg, None);
            }

            config.forwarders = named.completed(self.variables);
            if config.forwarders.is_none() {
                let help = Some("add `agents` or `aggregators`".into());
                self.diags.error(
                    node.range.clone(),
                    "no forwarder is watched",
                    "this names no workload",
                    help,
                );
            }
        }
        config.host = given.host.take().or(config.host.take());
        config.actions = given.actions.or(config.actions);
        if let Some(deployments) = given.deployments.take() {
            config.deployments = deployments;
        }
        if let Some(label) = given.team_label.take() {
            config.team_label = label;
        }
        Some(given)
    }

    fn validate(&mut self, document: &mut AlertsDocument, schema: schemars::Schema) -> Option<()> {
        let before = self.diags.findings.len();
        if let NodeValue::Map(entries) = &mut document.node.value {
            entries.retain(|(key, ..)| !key.starts_with("x-"));
            for (key, _, groups) in entries.iter_mut().filter(|(key, ..)| key == "groups") {
                quote_scalars(groups, key, self.files);
            }
            // A Prometheus rule file has no variables: `${1}` refers to a regular expression.
            document.is_expanded |= entries.iter().all(|(key, ..)| key == "groups");
        }
        if !document.is_expanded {
            expand(&mut document.node, &document.dir, self.variables, self.secrets, self.diags);
        }
        unquote_ports(&mut document.node);
        let range = document.node.range.clone();
        let validator = Validator { files: self.files, secrets: self.secrets };
        validator.validate(&schema.to_value(), &mut document.node, &range, self.diags);
        (self.diags.findings.len() == before).then_some(())
    }

    /// Returns whether the name is usable.
    fn check_name(
        &mut self,
        given: &RuleSettings,
        range: Range<usize>,
        config: &AlertsConfig,
        metrics: &KnownMetrics,
    ) -> bool {
        let name = given.name.as_str();
        let is_built_in = config.default_rules().iter().any(|rule| rule.name() == name);
        let help = if name.trim().is_empty() || name.len() > 200 || name.contains(char::is_control) {
            "use one line of 1 to 200 characters"
        } else if given.kind == RuleKind::Recording {
            if is_metric_name(name) && !metrics.sampled_names().any(|known| known == name) {
                return true;
            }
            "use letters, digits, `_` and `:`, and a name that no metric has"
        } else if given.kind == RuleKind::Alerting {
            if is_built_in {
                let help = Some("rename it to keep both, or turn the built-in rule off".into());
                self.diags.warning(
                    range,
                    format!("this rule replaces the built-in rule `{name}`"),
                    "same name",
                    help,
                );
            }
            return true;
        } else if config.rules.iter().any(|rule| rule.name == name && !rule.is_recording) {
            "another rule has this name; rename one of them"
        } else if is_built_in {
            "a built-in rule has this name; rename this rule, or turn that one off"
        } else {
            return true;
        };
        self.diags.error(range, "this rule needs another name", "this name", Some(help.into()));
        false
    }

    fn check_interval(&mut self, node: Option<&Node>, min: Duration, max: Nanos) {
        let Some(node) = node else { return };
        let value = match &node.value {
            NodeValue::Text { text, .. } => Interval::parse(text).map_or(min, |time| time.0),
            NodeValue::Int(seconds) => Duration::from_secs(seconds.unsigned_abs()),
            _ => return,
        };
        let max = Duration::from_nanos(max.unsigned_abs());
        if value < min || value > max {
            let help = Some(format!("use {} to {}", Interval(min), Interval(max)));
            self.diags.error(node.range.clone(), "this time is out of range", "this time", help);
        }
    }
}

/// Moves the recording rules to the front, each after those that it reads. In a cycle, a series stays unknown.
fn sort_by_dependency(rules: &mut Vec<(RuleSettings, Settings<'_>)>) {
    let mut waiting: Vec<_> = rules
        .extract_if(.., |(rule, _)| rule.kind == RuleKind::Recording)
        .map(|entry| (entry.0.condition.as_deref().and_then(|text| Query::parse(text).ok()), entry))
        .collect();
    let mut sorted = Vec::new();
    while !waiting.is_empty() {
        let names: BTreeSet<_> = waiting.iter().map(|(_, (rule, _))| &rule.name).collect();
        let is_ready = |query: &Option<Query>| {
            query.iter().flat_map(Query::selectors).all(|one| !names.contains(&one.metric))
        };
        sorted.push(waiting.remove(waiting.iter().position(|(query, _)| is_ready(query)).unwrap_or(0)).1);
    }
    rules.splice(..0, sorted);
}

/// Accepts `"smtp_port": "587"`, which also works in the Python scripts that share `alert-config.json`.
fn unquote_ports(node: &mut Node) {
    let NodeValue::Map(entries) = &mut node.value else { return };
    for (key, _, child) in entries {
        if let ("smtp_port", NodeValue::Text { text, .. }) = (key.as_str(), &child.value)
            && let Ok(port) = text.parse()
        {
            child.value = NodeValue::Int(port);
        }
        unquote_ports(child);
    }
}
