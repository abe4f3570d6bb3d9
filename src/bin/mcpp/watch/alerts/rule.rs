//! A user's rule, compiled and checked.

use std::collections::BTreeSet;
use std::time::Duration;

use super::known_metrics::{self, KnownMetrics};
use super::promql::{DEPLOYMENT_LABELS, LabelNames, MissingLabel, Query, words};
use super::settings::{RuleKind, RuleSettings};
use super::template::AnnotationTemplate;
use mcpp::base::config::{Diags, Settings, suggest};
use mcpp::base::event::{Field, MINUTE, Nanos, Schema, nanos};
use mcpp::base::metrics::is_label_name;
use mcpp::pipeline::expr::field_refs::check_field;
use mcpp::pipeline::expr::{self, Expr};

/// The labels that Prometheus gives the series of a scrape target.
const TARGET_LABELS: [&str; 2] = ["job", "instance"];
const FOREIGN_HELP: &str = "leave this rule to Prometheus; docs/tables/metrics.md lists mcpp's metrics";

/// A rule from an alerts file.
#[derive(Clone, Debug)]
pub struct Rule {
    pub(super) name: String,
    /// Identifies its alerts in the saved state: the name, with a number for further rules of that name.
    pub(super) key: String,
    /// Whether its result is stored under its name instead of becoming alerts.
    pub(super) is_recording: bool,
    /// The labels of its results that only describe their deployment, and so are no part of an alert's key.
    pub(super) implied_labels: Vec<&'static str>,
    /// The labels that it names although a series has them only within mcpp.
    pub(super) unpublished_labels: Vec<&'static str>,
    /// The sampled series and the longest time window that it depends on, also through recording rules.
    inputs: BTreeSet<String>,
    window: Nanos,
    pub(super) condition: Condition,
    pub(super) pending_for: Duration,
    pub(super) keep_firing_for: Duration,
    pub(super) labels: Vec<(String, AnnotationTemplate)>,
    pub(super) annotations: Vec<(String, AnnotationTemplate)>,
}

#[derive(Clone, Debug)]
pub(super) enum Condition {
    Metrics(Box<Query>),
    Logs(Box<EventCondition>),
}

/// More than a number of matching events within a time window.
#[derive(Clone, Debug)]
pub(super) struct EventCondition {
    pub filter: Expr,
    pub more_than: u64,
    pub within: Nanos,
    pub by: Vec<GroupField>,
    /// Identifies the saved counts, which a changed filter or grouping cannot use.
    pub fingerprint: u64,
}

/// A field of `by`, and the label that it becomes.
#[derive(Clone, Debug)]
pub(super) struct GroupField {
    pub name: String,
    pub field: Field,
    pub label: String,
}

impl Rule {
    /// Compiles a rule for events with this schema and this evaluation interval. A recording rule joins `metrics`.
    pub(super) fn build(
        given: &RuleSettings,
        settings: &Settings<'_>,
        schema: &Schema,
        step: Duration,
        metrics: &mut KnownMetrics,
        diags: &mut Diags,
    ) -> Option<Rule> {
        let condition = match (&given.condition, &given.logs) {
            (Some(text), None) => build_query(text, given.kind, settings, step, metrics, diags),
            (None, Some(text)) => build_event_condition(text, given, settings, schema, diags),
            _ => {
                let help = "write `condition:` with PromQL, or `logs:` with a condition on events";
                let message = "a rule needs exactly one of `condition` and `logs`";
                diags.error(settings.range_at(&["name"]), message, "this rule", Some(help.into()));
                None
            }
        };
        if condition.is_none() && given.kind != RuleKind::Own {
            return None;
        }
        let known = condition.as_ref().and_then(|condition| condition.label_names(metrics));
        let [labels, annotations] =
            [("labels", &given.labels), ("annotations", &given.annotations)].map(|(key, texts)| {
                let built = texts.iter().filter_map(|(name, text)| {
                    Some((
                        name.clone(),
                        build_template(text, [key, name], known.as_ref(), given.kind, settings, diags)?,
                    ))
                });
                built.collect()
            });
        let mut rule = Rule {
            name: given.name.clone(),
            key: given.name.clone(),
            is_recording: given.kind == RuleKind::Recording,
            implied_labels: Vec::new(),
            unpublished_labels: Vec::new(),
            inputs: BTreeSet::new(),
            window: 0,
            condition: condition?,
            pending_for: given.pending_for.map_or(Duration::ZERO, |time| time.0),
            keep_firing_for: given.keep_firing_for.map_or(Duration::ZERO, |time| time.0),
            labels,
            annotations,
        };
        rule.derive_inputs(metrics)?;
        if rule.is_recording {
            let on_log_clock = |inputs: &BTreeSet<String>| {
                inputs.is_empty() || inputs.iter().any(|name| known_metrics::uses_log_clock(name))
            };
            if metrics
                .get(&rule.name)
                .is_some_and(|other| on_log_clock(&other.inputs) != rule.uses_log_clock())
            {
                let (message, help) =
                    ("rules about tool calls and other rules cannot record one name", "rename this one");
                diags.error(settings.range_at(&["record"]), message, "this name", Some(help.into()));
            }
            let mut labels = rule.query()?.result_labels(&|name| metrics.describe(name))?;
            labels.extend(given.labels.keys().cloned());
            metrics.add_recorded(&rule.name, labels, &rule.inputs, rule.window);
        }
        Some(rule)
    }

    fn derive_inputs(&mut self, metrics: &KnownMetrics) -> Option<()> {
        match &self.condition {
            Condition::Logs(condition) => self.window = condition.within,
            Condition::Metrics(query) => {
                for selector in query.selectors() {
                    let known = metrics.get(&selector.metric)?;
                    self.inputs.extend(known.inputs.iter().cloned());
                    self.window =
                        self.window.max(known.window.saturating_add(selector.range.map_or(0, nanos)));
                }
                let stored = query.result_labels(&|name| metrics.stored(name))?;
                let is_implied = |name: &&str| stored.contains("deployment") && !stored.contains(*name);
                self.implied_labels = DEPLOYMENT_LABELS.into_iter().filter(is_implied).collect();
                let uses =
                    self.labels.iter().chain(&self.annotations).flat_map(|(_, text)| text.label_uses());
                let named: Vec<_> = words(query.text()).chain(uses.map(|(name, _)| name.as_str())).collect();
                let is_unpublished = |name: &&str| {
                    let mut read = query.selectors().iter().filter_map(|one| metrics.stored(&one.metric));
                    named.contains(name)
                        && read.any(|one| one.labels.contains("deployment") && !one.labels.contains(*name))
                };
                self.unpublished_labels = DEPLOYMENT_LABELS.into_iter().filter(is_unpublished).collect();
            }
        }
        Some(())
    }

    pub(super) fn event_condition(&self) -> Option<&EventCondition> {
        match &self.condition {
            Condition::Logs(condition) => Some(condition),
            Condition::Metrics(_) => None,
        }
    }

    pub(super) fn query(&self) -> Option<&Query> {
        match &self.condition {
            Condition::Metrics(query) => Some(query),
            Condition::Logs(_) => None,
        }
    }

    /// The names of the sampled series that the condition depends on.
    pub(super) fn metrics(&self) -> impl Iterator<Item = &str> {
        self.inputs.iter().map(String::as_str)
    }

    /// Whether the rule is evaluated in the log's own time.
    pub(super) fn uses_log_clock(&self) -> bool {
        // A backtest has only that clock, and needs the recorded constants too.
        let is_constant = self.is_recording && self.inputs.is_empty();
        self.query().is_none() || is_constant || self.metrics().any(known_metrics::uses_log_clock)
    }

    /// Whether missing samples can make the condition hold.
    pub(super) fn tests_absence(&self) -> bool {
        self.query().is_some_and(|query| query.text().contains("absent"))
    }

    /// The longest time window of the condition.
    pub(super) fn window(&self) -> Nanos {
        self.window
    }
}

impl Condition {
    /// The labels that templates can use; `None` if they cannot be known.
    fn label_names(&self, metrics: &KnownMetrics) -> Option<LabelNames> {
        let mut names = match self {
            Condition::Metrics(query) => query.result_labels(&|name| metrics.describe(name))?,
            Condition::Logs(condition) => condition.by.iter().map(|by| by.label.clone()).collect(),
        };
        if names.contains("deployment") {
            names.extend(DEPLOYMENT_LABELS.map(str::to_owned));
        }
        names.insert("host".to_owned());
        Some(names)
    }
}

fn build_query(
    text: &str,
    kind: RuleKind,
    settings: &Settings<'_>,
    step: Duration,
    metrics: &KnownMetrics,
    diags: &mut Diags,
) -> Option<Condition> {
    for key in ["more_than", "within", "by"].into_iter().filter(|key| settings.node.get(key).is_some()) {
        let help = Some("express it in the PromQL condition".into());
        diags.error(settings.key_at(&[key]), format!("`{key}` applies only to `logs`"), "not used", help);
    }
    let place = |span| settings.range_in(&[kind.keys()[1]], span);
    // A file that is shared with Prometheus also has rules about other exporters.
    let is_foreign =
        |name: &str| kind != RuleKind::Own && !name.starts_with("mcp") && metrics.get(name).is_none();
    let mut query = Query::parse(text)
        .map_err(|error| match words(text).all(is_foreign) && kind != RuleKind::Own {
            true => {
                let message = "the rule reads no metric of mcpp, so it is skipped";
                diags.warning(place(error.span), message, error.message, Some(FOREIGN_HELP.into()));
            }
            false => diags.error(place(error.span), error.message, "in this condition", None),
        })
        .ok()?;
    let before = diags.findings.len();
    for selector in query.selectors().iter().filter(|one| metrics.get(&one.metric).is_none()) {
        let longer = metrics.sampled_names().find(|name| name.starts_with(&selector.metric));
        let near = longer.or_else(|| suggest::near_miss(&selector.metric, metrics.sampled_names()));
        let (range, message) =
            (place(selector.span.clone()), format!("unknown metric `{}`", selector.metric));
        let help = match near.filter(|_| !selector.metric.contains(':') && !is_foreign(&selector.metric)) {
            Some(near) => format!("did you mean `{near}`?"),
            None if kind != RuleKind::Own => {
                let help = Some(FOREIGN_HELP.into());
                diags.warning(range, format!("{message}, so the rule is skipped"), "not available to rules", help);
                continue;
            }
            None => "docs/tables/metrics.md lists the metrics; a pipeline's `alerts:` can also use those of its `metrics` stages; \
                     to count events, write a `logs:` rule".to_owned(),
        };
        diags.error(range, message, "not available to rules", Some(help));
    }
    if diags.findings.len() > before {
        return None;
    }
    let describe = &|name: &str| metrics.describe(name);
    let is_target = |name: &str| kind != RuleKind::Own && TARGET_LABELS.contains(&name);
    let warn_of_target = |span, diags: &mut Diags| {
        let message = "mcpp ignores `job` and `instance`, because this host is its only target";
        if !diags.findings.iter().any(|finding| finding.message == message) {
            diags.warning(place(span), message, "here and in later rules", None);
        }
    };
    for selector in query.selectors() {
        let labels = describe(&selector.metric)?.labels;
        for matcher in selector.matchers.iter().filter(|one| !labels.contains(&one.name)) {
            if is_target(&matcher.name) {
                warn_of_target(selector.span.clone(), diags);
            } else if matcher.is_match("") {
                let message = format!("`{}` has no label `{}`", selector.metric, matcher.name.escape_debug());
                let help = suggest::help(&matcher.name, labels.iter().map(String::as_str));
                diags.warning(place(selector.span.clone()), message, "the matcher excludes nothing", help);
            }
        }
    }
    query.retain_matchers(|metric, matcher| {
        !is_target(&matcher.name) || describe(metric).is_some_and(|info| info.labels.contains(&matcher.name))
    });
    for MissingLabel { name, merges_all, error } in
        query.resolve_labels(describe, &|name| metrics.stored(name))
    {
        if is_target(&name) {
            warn_of_target(error.span, diags);
        } else if merges_all {
            diags.error(place(error.span), error.message, "unknown label", None);
            return Some(Condition::Metrics(Box::new(query)));
        } else {
            diags.warning(place(error.span), error.message, "unknown label", None);
        }
    }
    if let Some(reason) = query.never_fires(describe, step) {
        diags.error(place(reason.span), "this rule can never fire", "because of this", Some(reason.message));
    }
    Some(Condition::Metrics(Box::new(query)))
}

fn build_event_condition(
    text: &str,
    given: &RuleSettings,
    settings: &Settings<'_>,
    schema: &Schema,
    diags: &mut Diags,
) -> Option<Condition> {
    let mut by: Vec<GroupField> = Vec::new();
    for (at, name) in given.by.iter().flatten().enumerate() {
        let range = settings.range_at(&["by", &at.to_string()]);
        let name = if name == "tool" { "tool.name" } else { name };
        if name != "team" {
            check_field(name, range.clone(), schema, diags);
        }
        let short = if name == "tool.name" { "tool" } else { name.strip_prefix("labels.").unwrap_or(name) };
        let label = short.replace(|c: char| !c.is_ascii_alphanumeric(), "_");
        if !is_label_name(&label) || by.iter().any(|other| other.label == label) {
            let help = Some("list each field once; a label starts with a letter".into());
            diags.error(range, format!("`{label}` cannot be a label of this rule"), "this field", help);
        }
        by.push(GroupField { name: name.to_owned(), field: Field::named(name), label });
    }
    let filter = Expr::from_setting(text, settings, &["logs"], diags)?;
    expr::report(filter.check(schema), settings, &["logs"], diags);
    let identity = serde_json::json!([given.name, text, given.by]).to_string();
    Some(Condition::Logs(Box::new(EventCondition {
        filter,
        more_than: given.more_than.unwrap_or(0),
        within: given.within.map_or(5 * MINUTE, |time| nanos(time.0)),
        by,
        fingerprint: xxhash_rust::xxh3::xxh3_64(identity.as_bytes()),
    })))
}

fn build_template(
    text: &str,
    path: [&str; 2],
    known: Option<&LabelNames>,
    kind: RuleKind,
    settings: &Settings<'_>,
    diags: &mut Diags,
) -> Option<AnnotationTemplate> {
    if !is_label_name(path[1]) && (kind == RuleKind::Own || path[0] == "labels") {
        let help = Some("use letters, digits and `_`".into());
        diags.error(settings.key_at(&path), format!("`{}` is not a valid name", path[1]), "this name", help);
    }
    let place = |span| settings.range_in(&path, span);
    let template = AnnotationTemplate::parse(text)
        .map_err(|error| match kind != RuleKind::Own && error.is_unsupported() {
            true => {
                diags.warning(place(error.span), error.message, format!("mcpp omits `{}`", path[1]), None)
            }
            false => diags.error(place(error.span), error.message, "in this template", None),
        })
        .ok()?;
    let Some(known) = known else { return Some(template) };
    for (name, span) in template.label_uses().iter().filter(|(name, _)| !known.contains(name)) {
        let range = place(span.clone());
        let (message, help) = match name.starts_with('$') {
            true => (format!("only Prometheus sets `{name}`"), None),
            false => (
                format!("the condition has no label `{name}`"),
                suggest::help(name, known.iter().map(String::as_str)),
            ),
        };
        match kind {
            RuleKind::Own => diags.error(range, message, "always empty", help),
            // Prometheus accepts it, and adds labels such as `instance`.
            RuleKind::Alerting | RuleKind::Recording => diags.warning(range, message, "always empty", help),
        }
    }
    Some(template)
}
