//! Derives the possible labels and values of an expression without data.
//!
//! Both are over-estimates, so a condition that can fire is never reported. Bounds ignore NaN, which passes no
//! comparison except `!=`.

use std::fmt;
use std::ops::Range;
use std::time::Duration;

use super::functions::RangeFunction;
use super::statistics::Statistic;
use super::tree::{
    Aggregator, BinaryNode, Comparator, Grouping, Matching, Operation, PairOperator, QueryNode,
};
use super::{DEPLOYMENT_LABELS, LabelNames, MetricInfo, MissingLabel, QueryError, SelectorUse, syntax};
use crate::watch::alerts::alert::Labels;
use mcpp::base::config::suggest;

pub struct Analyser<'a> {
    pub selectors: &'a [SelectorUse],
    pub metrics: &'a dyn Fn(&str) -> Option<MetricInfo>,
    /// The time between samples.
    pub step: Duration,
}

impl Analyser<'_> {
    /// The labels that a result can have, if they are known.
    pub fn labels(&self, node: &QueryNode) -> Option<LabelNames> {
        match node {
            QueryNode::Number(_) | QueryNode::Time | QueryNode::Scalar(_) => Some(LabelNames::new()),
            QueryNode::Select(selector) | QueryNode::OverRange { selector, .. } => {
                Some((self.metrics)(&self.selectors[*selector].metric)?.labels)
            }
            QueryNode::Aggregate { aggregator: Aggregator::Reduce(_), grouping, input, .. } => {
                self.grouped(input, grouping)
            }
            QueryNode::Aggregate { input, .. } | QueryNode::MapValues { input, .. } => self.labels(input),
            QueryNode::HistogramQuantile { input, .. } => {
                self.grouped(input, &Grouping::Without(vec!["le".into()]))
            }
            QueryNode::Absent { labels, .. } => Some(Labels::from(labels.clone()).into_keys().collect()),
            QueryNode::Relabel { input, target, .. } => self.extended(input, [target]),
            QueryNode::Binary(node) => match &node.operation {
                Operation::Or => self.extended(&node.left, &self.labels(&node.right)?),
                Operation::Pairwise(_, Matching::ScalarLeft) => self.labels(&node.right),
                Operation::Pairwise(_, Matching::OneToOne) => self.grouped(&node.left, &node.grouping),
                Operation::Pairwise(_, Matching::GroupLeft(copied)) => self.extended(&node.left, copied),
                Operation::Pairwise(_, Matching::GroupRight(copied)) => self.extended(&node.right, copied),
                _ => self.labels(&node.left),
            },
        }
    }

    fn grouped(&self, node: &QueryNode, grouping: &Grouping) -> Option<LabelNames> {
        Some(self.labels(node)?.into_iter().filter(|name| grouping.keeps(name)).collect())
    }

    fn extended<'n>(
        &self,
        node: &QueryNode,
        names: impl IntoIterator<Item = &'n String>,
    ) -> Option<LabelNames> {
        Some(self.labels(node)?.into_iter().chain(names.into_iter().cloned()).collect())
    }

    /// See [`Query::resolve_labels`](super::Query::resolve_labels).
    pub fn resolve(&self, node: &mut QueryNode, text: &str, stored: &Analyser<'_>) -> Vec<MissingLabel> {
        let children = node.children_mut().into_iter();
        let mut missing: Vec<_> = children.flat_map(|child| self.resolve(child, text, stored)).collect();
        let mut require = |names: &[String], operand: &QueryNode, span: &Range<usize>, groups: bool| {
            let Some(labels) = self.labels(operand) else { return };
            let merges_all = groups && !names.iter().any(|name| labels.contains(name));
            // All series come from one host, which each alert names.
            for name in names.iter().filter(|name| !labels.contains(*name) && *name != "host") {
                let help = suggest::help(name, labels.iter().map(String::as_str));
                let help = help.as_deref().unwrap_or("remove it");
                let message = format!("no series here has the label `{name}`; {help}");
                let error = QueryError::new(&syntax::find_after(text, span, name), message);
                missing.push(MissingLabel { name: name.clone(), merges_all, error });
            }
        };
        // The labels that were added for `deployment` go with it, or they would keep its series apart.
        let drop_added = |dropped: &mut Vec<String>, operand: &QueryNode| {
            let own = stored.labels(operand).filter(|_| dropped.iter().any(|name| name == "deployment"));
            let is_added = |name: &&str| {
                own.as_ref().is_some_and(|own| own.contains("deployment") && !own.contains(*name))
            };
            dropped.extend(DEPLOYMENT_LABELS.into_iter().filter(is_added).map(str::to_owned));
        };
        match node {
            QueryNode::Aggregate { grouping: Grouping::By(names), input, span, .. } => {
                require(names, input, span, true)
            }
            QueryNode::Aggregate { grouping: Grouping::Without(names), input, .. } => {
                drop_added(names, input)
            }
            QueryNode::Binary(node) => {
                let BinaryNode { left, right, operation, grouping, span } = &mut **node;
                match (grouping, self.labels(left).zip(self.labels(right))) {
                    (Grouping::By(names), _) => {
                        require(names, left, span, true);
                        // `or on (…) vector(0)` supplies a default.
                        if !matches!(operation, Operation::Or) {
                            require(names, right, span, true);
                        }
                    }
                    (Grouping::Without(ignored), Some((a, b))) => {
                        let shares = |name: &str| a.contains(name) && b.contains(name);
                        if shares("deployment") {
                            drop_added(ignored, left);
                        }
                        if shares("deployment")
                            || shares("template")
                            || ignored.iter().any(|name| name == "deployment")
                        {
                            ignored.extend(
                                DEPLOYMENT_LABELS.into_iter().filter(|name| !shares(name)).map(str::to_owned),
                            );
                        }
                    }
                    (Grouping::Without(_), None) => {}
                }
                match operation {
                    Operation::Pairwise(_, Matching::GroupLeft(copied)) => {
                        require(copied, right, span, false)
                    }
                    Operation::Pairwise(_, Matching::GroupRight(copied)) => {
                        require(copied, left, span, false)
                    }
                    _ => {}
                }
            }
            _ => {}
        }
        missing.dedup_by(|a, b| a.error.span == b.error.span && a.merges_all == b.merges_all);
        missing
    }

    /// The bounds of a result's values, or the reason why there never is a result.
    pub fn bounds(&self, node: &QueryNode) -> Result<ValueBounds, QueryError> {
        match node {
            QueryNode::Number(number) => Ok(ValueBounds::around(&[*number])),
            QueryNode::Time | QueryNode::Scalar(_) => Ok(ANY),
            QueryNode::Absent { .. } => Ok(ValueBounds::around(&[1.0])),
            QueryNode::Select(selector) => self.selector(&self.selectors[*selector]),
            QueryNode::OverRange { function, selector, .. } => {
                self.over_range(*function, &self.selectors[*selector])
            }
            QueryNode::MapValues { input, .. } => self.bounds(input).map(|_| ANY),
            QueryNode::Aggregate { aggregator: Aggregator::Reduce(statistic), input, .. } => {
                Ok(self.bounds(input)?.reduced(*statistic))
            }
            QueryNode::Aggregate { input, .. } | QueryNode::Relabel { input, .. } => self.bounds(input),
            QueryNode::HistogramQuantile { input, span, .. } => match self.labels(input) {
                Some(labels) if !labels.contains("le") => Err(QueryError::new(
                    span,
                    "`histogram_quantile` needs the label `le`; select a `_bucket` metric and keep `le` in `by (…)`",
                )),
                _ => self.bounds(input).map(|_| ANY),
            },
            QueryNode::Binary(node) => self.binary(node),
        }
    }

    fn selector(&self, selector: &SelectorUse) -> Result<ValueBounds, QueryError> {
        let Some(info) = (self.metrics)(&selector.metric) else { return Ok(ANY) };
        let mut required = selector.matchers.iter().filter(|matcher| !matcher.is_match(""));
        let Some(unknown) = required.find(|matcher| !info.labels.contains(&matcher.name)) else {
            return Ok(ValueBounds { min: info.min, max: info.max });
        };
        let help = suggest::help(&unknown.name, info.labels.iter().map(String::as_str));
        let help = help.as_deref().unwrap_or("remove the matcher");
        let message = format!("`{}` has no label `{}`; {help}", selector.metric, unknown.name.escape_debug());
        Err(QueryError::new(&selector.span, message))
    }

    fn over_range(&self, function: RangeFunction, selector: &SelectorUse) -> Result<ValueBounds, QueryError> {
        let input = self.selector(selector)?;
        if function.min_samples() > 1 && selector.range.is_some_and(|range| range <= self.step) {
            let (step, enough) = (self.step, self.step * 2);
            let message = format!(
                "the range never holds two samples, which are {step:?} apart; use at least [{enough:?}]"
            );
            return Err(QueryError::new(&selector.span, message));
        }
        Ok(match function {
            RangeFunction::Rate | RangeFunction::Increase | RangeFunction::InstantRate
                if input.min >= 0.0 =>
            {
                NOT_NEGATIVE
            }
            RangeFunction::Changes | RangeFunction::Resets => NOT_NEGATIVE,
            RangeFunction::Last => input,
            RangeFunction::Reduce(statistic) => input.reduced(statistic),
            _ => ANY,
        })
    }

    fn binary(&self, node: &BinaryNode) -> Result<ValueBounds, QueryError> {
        let (left, right) = (self.bounds(&node.left), self.bounds(&node.right));
        match node.operation {
            Operation::Unless => left,
            Operation::Or => match (left, right) {
                (Ok(a), Ok(b)) => Ok(ValueBounds::around(&[a.min, a.max, b.min, b.max])),
                (left, right) => right.or(left),
            },
            Operation::And { same_samples: false } => right.and(left),
            Operation::And { same_samples: true } => {
                left?.filtered(Comparator::Equal, right?).ok_or_else(|| {
                    QueryError::new(
                        &node.span,
                        "no value passes both comparisons; use `or`, or change a threshold",
                    )
                })
            }
            Operation::Pairwise(PairOperator::Filter(comparator), _) => {
                let left = left?;
                left.filtered(comparator, right?).ok_or_else(|| {
                    let remedy = "change the threshold, or use `absent` to detect missing series";
                    QueryError::new(&node.span, format!("the compared value is always {left}; {remedy}"))
                })
            }
            Operation::Pairwise(operator, _) => Ok(left?.combined(operator, right?)),
        }
    }
}

/// A closed interval.
#[derive(Clone, Copy)]
pub struct ValueBounds {
    min: f64,
    max: f64,
}

const ANY: ValueBounds = ValueBounds { min: f64::NEG_INFINITY, max: f64::INFINITY };
const NOT_NEGATIVE: ValueBounds = ValueBounds { min: 0.0, ..ANY };

impl ValueBounds {
    fn around(values: &[f64]) -> ValueBounds {
        if values.iter().any(|value| value.is_nan()) {
            return ANY;
        }
        let values = values.iter().copied();
        ValueBounds { min: values.clone().fold(ANY.max, f64::min), max: values.fold(ANY.min, f64::max) }
    }

    fn reduced(self, statistic: Statistic) -> ValueBounds {
        match statistic {
            Statistic::Min | Statistic::Max | Statistic::Mean => self,
            Statistic::Count => ValueBounds { min: 1.0, ..ANY },
            Statistic::Present => ValueBounds::around(&[1.0]),
            Statistic::Variance | Statistic::Deviation => NOT_NEGATIVE,
            Statistic::Sum if self.min >= 0.0 => NOT_NEGATIVE,
            Statistic::Sum | Statistic::Quantile => ANY,
        }
    }

    /// The values that pass a comparison with some value of `other`.
    fn filtered(self, comparator: Comparator, other: ValueBounds) -> Option<ValueBounds> {
        let passing = match comparator {
            Comparator::Equal => other,
            Comparator::NotEqual => ANY,
            Comparator::Less => ValueBounds { max: other.max.next_down(), ..ANY },
            Comparator::LessOrEqual => ValueBounds { max: other.max, ..ANY },
            Comparator::Greater => ValueBounds { min: other.min.next_up(), ..ANY },
            Comparator::GreaterOrEqual => ValueBounds { min: other.min, ..ANY },
        };
        let (min, max) = (self.min.max(passing.min), self.max.min(passing.max));
        (min <= max).then_some(ValueBounds { min, max })
    }

    fn combined(self, operator: PairOperator, other: ValueBounds) -> ValueBounds {
        match operator {
            PairOperator::Bool(_) => ValueBounds { min: 0.0, max: 1.0 },
            PairOperator::Divide if (other.min..=other.max).contains(&0.0) => ANY,
            // These are monotonic in each operand, so the extremes are at the corners.
            PairOperator::Add | PairOperator::Subtract | PairOperator::Multiply | PairOperator::Divide => {
                let corners = |left| {
                    [other.min, other.max].map(|right| operator.apply(left, right).unwrap_or(f64::NAN))
                };
                ValueBounds::around([self.min, self.max].map(corners).as_flattened())
            }
            _ => ANY,
        }
    }
}

impl fmt::Display for ValueBounds {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        // Single precision hides the last bit, by which a strict comparison moves a bound.
        match (self.min as f32, self.max as f32) {
            (min, max) if min == max => write!(f, "{min}"),
            (min, f32::INFINITY) => write!(f, "at least {min}"),
            (f32::NEG_INFINITY, max) => write!(f, "at most {max}"),
            (min, max) => write!(f, "between {min} and {max}"),
        }
    }
}
