//! Evaluates the condition of a user's rule and renders its templates.

use std::collections::BTreeMap;

use super::alert::Labels;
use super::event_groups::EventGroups;
use super::instances::Violation;
use super::promql::{DEPLOYMENT_LABELS, EvalError, Query, Sample};
use super::rule::{Condition, Rule};
use super::series_store::SeriesStore;
use crate::watch::health::phrases::logs_command;
use mcpp::base::event::{Nanos, nanos};
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::text::human::time_span;
use mcpp::base::wording::count;

/// The input of the user's rules.
pub(super) struct RuleInput<'a> {
    pub now: Nanos,
    pub store: &'a SeriesStore,
    /// The evaluation time on the store's clock.
    pub store_time: Nanos,
    /// By the fingerprint of their rule.
    pub events: &'a BTreeMap<u64, EventGroups>,
    /// Adds the labels that describe a deployment and the host.
    pub enrich: &'a dyn Fn(&Labels) -> Labels,
}

impl RuleInput<'_> {
    pub fn evaluate(&self, rule: &Rule) -> Result<Vec<Violation>, EvalError> {
        Ok(match &rule.condition {
            Condition::Metrics(query) => {
                let samples = self.samples(query)?.into_iter();
                samples.map(|sample| self.render(rule, sample.labels, sample.value, "", "")).collect()
            }
            Condition::Logs(condition) => {
                let groups =
                    self.events.get(&condition.fingerprint).into_iter().flat_map(EventGroups::totals);
                let exceeding = groups.filter(|(_, events)| events.count > condition.more_than);
                let found = exceeding.map(|(labels, events)| {
                    let detail =
                        format!(", {} in {}", count(events.count, "event"), time_span(condition.within));
                    self.render(rule, labels.clone(), events.count as f64, &detail, &events.latest.1)
                });
                found.collect()
            }
        })
    }

    /// The series of a recording rule.
    pub fn record(&self, rule: &Rule) -> Result<Vec<(Labels, f64)>, EvalError> {
        let mut samples = rule.query().map_or(Ok(Vec::new()), |query| self.samples(query))?;
        for Sample { labels, .. } in &mut samples {
            labels.extend(rule.labels.iter().map(|(name, value)| (name.clone(), value.text().to_owned())));
            labels.retain(|_, value| !value.is_empty());
        }
        Ok(samples.into_iter().map(|sample| (sample.labels, sample.value)).collect())
    }

    pub fn samples(&self, query: &Query) -> Result<Vec<Sample>, EvalError> {
        query.eval_with(self.store, self.store_time, &|deployment| {
            let own = deployment.scope_labels().chain([("deployment", &*deployment.name)]);
            let mut labels =
                (self.enrich)(&own.map(|(name, value)| (name.to_owned(), value.to_owned())).into_map());
            labels
                .retain(|name, _| !deployment.name.is_empty() && DEPLOYMENT_LABELS.contains(&name.as_str()));
            labels
        })
    }

    /// `detail` and `example` go into the default summary and description.
    fn render(&self, rule: &Rule, mut labels: Labels, value: f64, detail: &str, example: &str) -> Violation {
        let visible = (self.enrich)(&labels);
        if labels.contains_key("deployment") {
            labels.retain(|name, _| !rule.implied_labels.contains(&name.as_str()));
        }
        let target = labels.get("deployment").or_else(|| labels.get("template"));
        let others = labels.iter().filter(|(name, _)| !matches!(name.as_str(), "deployment" | "template"));
        let subject: Vec<&str> =
            target.into_iter().chain(others.map(|(_, value)| value)).map(|v| &**v).collect();
        let separator = if subject.is_empty() { "" } else { ": " };
        let summary = format!("{}{separator}{}{detail}", subject.join("/"), rule.name);
        let pending_for = nanos(rule.pending_for);
        let see = target.map(|target| logs_command(target, self.now - rule.window() - pending_for, self.now));
        let mut found = Violation { labels, pending_for, ..Violation::default() }
            .annotate("summary", summary)
            .annotate("description", example.to_owned())
            .annotate("see", see.unwrap_or_default());
        for (name, template) in &rule.labels {
            found = found.label(name, &template.render(&visible, value));
        }
        for (name, template) in &rule.annotations {
            found = found.annotate(name, template.render(&visible, value));
        }
        found
    }
}
