//! PromQL for alert conditions: instant queries over a [`SeriesStore`], with the semantics of Prometheus 3.
//!
//! * [`Query::parse`] refuses every construct that the evaluator lacks, so only the data can make an evaluation fail.
//! * Each selector names one metric, which tells the store what to retain.
//! * Results have no `__name__`, like the labels of an alert.
//!
//! `syntax` runs the parser, `compile` turns its output into a `tree`, `eval` evaluates the tree, and `analysis`
//! reasons about it without data.
//!
//! Results differ from Prometheus 3 in four ways. `le="1"` also matches the bucket `le="1.0"`; `\w`, `\d` and `\s` also
//! match characters outside ASCII; `label_replace` and `label_join` fail if their results differ only in the metric name;
//! and a comparison with an ambiguous match fails only if several pairs pass it.

mod analysis;
mod compile;
mod eval;
mod functions;
mod statistics;
mod syntax;
mod tree;

use std::collections::BTreeSet;
use std::ops::Range;
use std::time::Duration;

pub use promql_parser::label::Matcher;
pub(super) use syntax::words;

use super::alert::Labels;
use super::series_store::{Retention, SeriesStore, to_millis};
use mcpp::base::event::{Nanos, ServerId};
use mcpp::base::sorting::SharedSort as _;

/// How far an instant selector looks for a sample: the default of Prometheus.
const LOOK_BACK: Duration = Duration::from_secs(300);

/// The labels that describe a deployment. A query adds them to each series with `deployment` as it reads the series, so
/// that stored counters keep their identity when these labels appear or change.
///
/// `without (deployment)` and `ignoring (deployment)` drop these labels too, unless the metric has them as labels of its
/// own.
pub(super) const DEPLOYMENT_LABELS: [&str; 2] = ["template", "team"];

/// A set of label names.
pub type LabelNames = BTreeSet<String>;

/// A checked expression that yields an instant vector.
#[derive(Clone, Debug)]
pub struct Query {
    text: String,
    root: tree::QueryNode,
    selectors: Vec<SelectorUse>,
    /// The place of each bucket's bound in `text`, in order, with the spelling that the series have.
    bounds: Vec<(Range<usize>, String)>,
}

impl Query {
    /// Parses and checks an expression.
    pub fn parse(text: &str) -> Result<Query, QueryError> {
        compile::compile(text)
    }

    /// The expression as written.
    pub fn text(&self) -> &str {
        &self.text
    }

    /// The expression for Prometheus, which compares a bucket's bound as text.
    pub fn to_prometheus_text(&self) -> String {
        let mut text = self.text.clone();
        for (span, bound) in self.bounds.iter().rev() {
            text.replace_range(span.clone(), &format!("\"{bound}\""));
        }
        text
    }

    #[cfg(test)]
    pub fn eval(&self, store: &SeriesStore, time: Nanos) -> Result<Vec<Sample>, EvalError> {
        self.eval_with(store, time, &|_| Labels::new())
    }

    /// Evaluates the expression at `time`. The samples have distinct labels and are sorted by them. Each series with
    /// `deployment` also gets the labels that `describe` gives that server.
    pub fn eval_with(
        &self,
        store: &SeriesStore,
        time: Nanos,
        describe: &dyn Fn(&ServerId) -> Labels,
    ) -> Result<Vec<Sample>, EvalError> {
        let mut vector = eval::evaluate(self, store, to_millis(time), describe)?;
        vector.shared_sort_by(|a, b| a.0.cmp(&b.0));
        Ok(vector.into_iter().map(|(labels, value)| Sample { labels: labels.into(), value }).collect())
    }

    /// The selectors, in the order of the text.
    pub fn selectors(&self) -> &[SelectorUse] {
        &self.selectors
    }

    /// Extends `retention` to cover every sample that the expression reads.
    pub fn extend_retention(&self, retention: &mut Retention) {
        for selector in &self.selectors {
            let duration = retention.entry(selector.metric.clone()).or_default();
            *duration = selector.look_back().max(*duration);
        }
    }

    /// The labels that a result can have; `None` if they depend on a name that `metrics` does not describe.
    pub fn result_labels(&self, metrics: &dyn Fn(&str) -> Option<MetricInfo>) -> Option<LabelNames> {
        analysis::Analyser { selectors: &self.selectors, metrics, step: Duration::ZERO }.labels(&self.root)
    }

    /// Lists the labels in `by`, `on` and `group_left` that do not exist. `stored` describes series without the labels
    /// that a query adds. These go wherever `deployment` is dropped, and operands match without them if one lacks them.
    pub fn resolve_labels(
        &mut self,
        metrics: &dyn Fn(&str) -> Option<MetricInfo>,
        stored: &dyn Fn(&str) -> Option<MetricInfo>,
    ) -> Vec<MissingLabel> {
        let analyser = analysis::Analyser { selectors: &self.selectors, metrics, step: Duration::ZERO };
        analyser.resolve(&mut self.root, &self.text, &analysis::Analyser { metrics: stored, ..analyser })
    }

    /// Keeps the matchers that `keep` accepts, given their metric.
    pub fn retain_matchers(&mut self, keep: impl Fn(&str, &Matcher) -> bool) {
        for SelectorUse { metric, matchers, .. } in &mut self.selectors {
            matchers.retain(|matcher| keep(metric, matcher));
        }
    }

    /// Explains why the result is always empty, if a simple analysis proves that. Samples are `step` apart.
    pub fn never_fires(
        &self,
        metrics: &dyn Fn(&str) -> Option<MetricInfo>,
        step: Duration,
    ) -> Option<QueryError> {
        analysis::Analyser { selectors: &self.selectors, metrics, step }.bounds(&self.root).err()
    }
}

/// A label in a grouping that no series has.
#[derive(Clone, Debug)]
pub struct MissingLabel {
    /// Its name.
    pub name: String,
    /// Whether no label of the grouping exists, so that all series form one group.
    pub merges_all: bool,
    /// Its place and the remedy.
    pub error: QueryError,
}

/// One element of a result.
#[derive(Clone, Debug, PartialEq)]
pub struct Sample {
    /// The labels, without `__name__`.
    pub labels: Labels,
    /// The value, which may be infinite or NaN.
    pub value: f64,
}

/// A selector in an expression.
#[derive(Clone, Debug)]
pub struct SelectorUse {
    /// The series name, such as `x_bucket`.
    pub metric: String,
    /// The byte range of the name in the expression.
    pub span: Range<usize>,
    /// The conditions on labels other than `__name__`.
    pub matchers: Vec<Matcher>,
    /// The duration in brackets.
    pub range: Option<Duration>,
    /// The duration after `offset`, or zero.
    pub offset: Duration,
}

impl SelectorUse {
    /// The age of the oldest sample that the selector can read.
    pub fn look_back(&self) -> Duration {
        self.offset.saturating_add(self.range.unwrap_or(LOOK_BACK))
    }
}

/// The facts about a series name that hold for all data.
#[derive(Clone, Debug)]
pub struct MetricInfo {
    /// Every label that a series can have.
    pub labels: LabelNames,
    /// The lowest possible value.
    pub min: f64,
    /// The highest possible value.
    pub max: f64,
}

/// A mistake in an expression.
#[derive(Clone, Debug, thiserror::Error)]
#[error("{message}")]
pub struct QueryError {
    /// The mistake and its remedy.
    pub message: String,
    /// The byte range in the expression.
    pub span: Range<usize>,
}

impl QueryError {
    fn new(span: &Range<usize>, message: impl Into<String>) -> QueryError {
        QueryError { message: message.into(), span: span.clone() }
    }
}

/// Why an expression has no result for the current data.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum EvalError {
    /// An operator found several series where it needs one.
    #[error(
        "several series on one side of an operator match {0}; aggregate that side, or use group_left or group_right"
    )]
    AmbiguousMatch(String),
    /// Two results have the same labels.
    #[error("several results have the labels {0}; keep a label that distinguishes them")]
    DuplicateLabels(String),
    /// The evaluation would take too long.
    #[error(
        "the condition reads more than {} samples; select fewer series or a shorter range",
        eval::MAX_SAMPLES
    )]
    TooManySamples,
    /// `label_replace` or `label_join` produced an oversized value.
    #[error("the value of label `{0}` exceeds {max} bytes; build it from fewer parts", max = eval::MAX_LABEL_BYTES)]
    LabelTooLong(String),
}

#[cfg(test)]
mod tests;
