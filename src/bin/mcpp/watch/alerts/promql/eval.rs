//! Evaluates an expression at one instant.
//!
//! * Every intermediate vector has distinct label sets.
//! * The order of samples depends only on the data, so sums and ties are reproducible.

use std::collections::{BTreeMap, HashMap, HashSet};

use super::functions::{RangeFunction, SampleRange};
use super::statistics::bucket_quantile;
use super::tree::{Aggregator, BinaryNode, Grouping, Matching, Operation, QueryNode, Relabeling};
use super::{EvalError, Query, SelectorUse};
use crate::watch::alerts::alert::Labels;
use crate::watch::alerts::label_set::LabelSet;
use crate::watch::alerts::series_store::{Millis, SeriesStore, StoredSeries, before};
use mcpp::base::event::ServerId;
use mcpp::base::sorting::SharedSort as _;

/// Limit on the samples that one evaluation reads from ranges: the default of Prometheus.
pub const MAX_SAMPLES: usize = 50_000_000;

/// Limit on a computed label value. Nested calls could otherwise grow it exponentially.
pub const MAX_LABEL_BYTES: usize = 4096;

type Vector = Vec<(LabelSet, f64)>;

pub fn evaluate(
    query: &Query,
    store: &SeriesStore,
    now: Millis,
    describe: &dyn Fn(&ServerId) -> Labels,
) -> Result<Vector, EvalError> {
    QueryEvaluator { selectors: &query.selectors, store, describe, now, budget: MAX_SAMPLES }
        .vector(&query.root)
}

struct QueryEvaluator<'a> {
    selectors: &'a [SelectorUse],
    store: &'a SeriesStore,
    describe: &'a dyn Fn(&ServerId) -> Labels,
    now: Millis,
    budget: usize,
}

impl<'a> QueryEvaluator<'a> {
    fn vector(&mut self, node: &QueryNode) -> Result<Vector, EvalError> {
        let unlabelled = |value| vec![(LabelSet::default(), value)];
        Ok(match node {
            QueryNode::Number(number) => unlabelled(*number),
            QueryNode::Time => unlabelled(self.now as f64 / 1000.0),
            QueryNode::Scalar(input) => unlabelled(self.scalar(input)?),
            QueryNode::Select(selector) => {
                let (selected, start, end) = self.select(*selector);
                selected.filter_map(|(labels, series)| Some((labels, series.latest(start, end)?))).collect()
            }
            QueryNode::OverRange { function, selector, parameter } => {
                self.over_range(*function, *selector, parameter)?
            }
            QueryNode::MapValues { function, input, parameters } => {
                let parameters =
                    parameters.iter().map(|node| self.scalar(node)).collect::<Result<Vec<_>, _>>()?;
                map_values(self.vector(input)?, |value| function(value, &parameters))
            }
            QueryNode::Aggregate { aggregator, grouping, parameter, input, .. } => {
                aggregate(*aggregator, grouping, self.scalar(parameter)?, self.vector(input)?)
            }
            QueryNode::HistogramQuantile { quantile, input, .. } => {
                histogram_quantile(self.scalar(quantile)?, self.vector(input)?)
            }
            QueryNode::Absent { input, labels } => {
                Vec::from_iter(self.vector(input)?.is_empty().then(|| (labels.clone(), 1.0)))
            }
            QueryNode::Relabel { input, target, rule } => relabel(self.vector(input)?, target, rule)?,
            QueryNode::Binary(node) => binary(node, self.vector(&node.left)?, self.vector(&node.right)?)?,
        })
    }

    fn scalar(&mut self, node: &QueryNode) -> Result<f64, EvalError> {
        Ok(only_value(&self.vector(node)?))
    }

    /// The series that match a selector with all their labels, and the start and end of the time that it reads.
    fn select(
        &self,
        index: usize,
    ) -> (impl Iterator<Item = (LabelSet, StoredSeries<'a>)> + use<'a>, Millis, Millis) {
        let (selector, describe, mut described) = (&self.selectors[index], self.describe, HashMap::new());
        let selected = self.store.series(&selector.metric).filter_map(move |series| {
            let (mut labels, deployment) = (series.labels.clone(), series.labels.get("deployment"));
            let deployment = ServerId::from_labels(deployment, |key| Some(series.labels.get(key)));
            labels.add_missing(described.entry(deployment).or_insert_with_key(|id| describe(id).into()));
            let is_match =
                selector.matchers.iter().all(|matcher| matcher.is_match(labels.get(&matcher.name)));
            is_match.then_some((labels, series))
        });
        (selected, before(self.now, selector.look_back()), before(self.now, selector.offset))
    }

    fn over_range(
        &mut self,
        function: RangeFunction,
        selector: usize,
        parameter: &QueryNode,
    ) -> Result<Vector, EvalError> {
        let parameter = self.scalar(parameter)?;
        let (selected, start, end) = self.select(selector);
        let mut result = Vec::new();
        for (labels, series) in selected {
            let range = SampleRange { runs: series.runs(start, end), start, end };
            self.budget = self.budget.checked_sub(function.cost(&range)).ok_or(EvalError::TooManySamples)?;
            result.extend(function.apply(&range, parameter, self.now).map(|value| (labels, value)));
        }
        Ok(result)
    }
}

fn only_value(vector: &Vector) -> f64 {
    if let [(_, value)] = vector[..] { value } else { f64::NAN }
}

fn map_values(vector: Vector, function: impl Fn(f64) -> Option<f64>) -> Vector {
    vector.into_iter().filter_map(|(labels, value)| Some((labels, function(value)?))).collect()
}

fn aggregate(aggregator: Aggregator, grouping: &Grouping, parameter: f64, input: Vector) -> Vector {
    let mut groups: BTreeMap<LabelSet, Vector> = BTreeMap::new();
    for (labels, value) in input {
        groups.entry(grouping.key(&labels)).or_default().push((labels, value));
    }
    let mut result = Vec::new();
    for (key, mut members) in groups {
        if let Aggregator::Reduce(statistic) = aggregator {
            let values: Vec<_> = members.iter().map(|&(_, value)| (value, 1)).collect();
            result.push((key, statistic.of(&values, parameter)));
            continue;
        }
        members.shared_sort_by(|(_, a), (_, b)| {
            let order = if matches!(aggregator, Aggregator::Top) { b.total_cmp(a) } else { a.total_cmp(b) };
            a.is_nan().cmp(&b.is_nan()).then(order)
        });
        result.extend(members.into_iter().take(parameter as usize));
    }
    result
}

fn histogram_quantile(quantile: f64, input: Vector) -> Vector {
    let mut histograms: BTreeMap<LabelSet, Vec<(f64, f64)>> = BTreeMap::new();
    for (labels, count) in input {
        if let Ok(bound) = labels.get("le").parse() {
            histograms.entry(labels.filter(|name| name != "le")).or_default().push((bound, count));
        }
    }
    histograms.into_iter().map(|(labels, buckets)| (labels, bucket_quantile(quantile, buckets))).collect()
}

fn relabel(mut vector: Vector, target: &str, rule: &Relabeling) -> Result<Vector, EvalError> {
    for (labels, _) in &mut vector {
        let value = match rule {
            Relabeling::Replace { replacement, source, pattern } => {
                let Some(captures) = pattern.captures(labels.get(source)) else { continue };
                let mut value = String::new();
                captures.expand(replacement, &mut value);
                value
            }
            Relabeling::Join { separator, sources } => {
                sources.iter().map(|source| labels.get(source)).collect::<Vec<_>>().join(separator)
            }
        };
        if value.len() > MAX_LABEL_BYTES {
            return Err(EvalError::LabelTooLong(target.to_owned()));
        }
        labels.set(target, value);
    }
    require_distinct(vector, EvalError::DuplicateLabels)
}

fn require_distinct(vector: Vector, error: fn(String) -> EvalError) -> Result<Vector, EvalError> {
    let mut seen = HashSet::with_capacity(vector.len());
    match vector.iter().find(|(labels, _)| !seen.insert(labels)) {
        Some((labels, _)) => Err(error(labels.to_string())),
        None => Ok(vector),
    }
}

fn binary(node: &BinaryNode, mut left: Vector, right: Vector) -> Result<Vector, EvalError> {
    let grouping = &node.grouping;
    let (operator, matching) = match &node.operation {
        Operation::And { .. } => return Ok(semi_join(left, &right, grouping, true)),
        Operation::Unless => return Ok(semi_join(left, &right, grouping, false)),
        Operation::Or => {
            left.extend(semi_join(right, &left, grouping, false));
            return Ok(left);
        }
        Operation::Pairwise(operator, matching) => (operator, matching),
    };
    match matching {
        Matching::ScalarRight => Ok(map_values(left, |value| operator.apply(value, only_value(&right)))),
        Matching::ScalarLeft => Ok(map_values(right, |value| operator.apply(only_value(&left), value))),
        Matching::OneToOne => join(left, &right, grouping, None, |a, b| operator.apply(a, b)),
        Matching::GroupLeft(copied) => {
            join(left, &right, grouping, Some(copied), |a, b| operator.apply(a, b))
        }
        Matching::GroupRight(copied) => {
            join(right, &left, grouping, Some(copied), |a, b| operator.apply(b, a))
        }
    }
}

/// Keeps the samples that have a partner in `other`, or those that have none.
fn semi_join(mut vector: Vector, other: &Vector, grouping: &Grouping, has_partner: bool) -> Vector {
    let keys: HashSet<_> = other.iter().map(|(labels, _)| grouping.key(labels)).collect();
    vector.retain(|(labels, _)| keys.contains(&grouping.key(labels)) == has_partner);
    vector
}

/// Combines each sample of `many` with its partner in `one`. A result has its own labels plus those `copied` from the
/// partner; in a one-to-one match it has only the matching labels.
fn join(
    many: Vector,
    one: &Vector,
    grouping: &Grouping,
    copied: Option<&[String]>,
    combine: impl Fn(f64, f64) -> Option<f64>,
) -> Result<Vector, EvalError> {
    if many.is_empty() {
        return Ok(many);
    }
    let mut partners = HashMap::with_capacity(one.len());
    for (labels, value) in one {
        if partners.insert(grouping.key(labels), (labels, *value)).is_some() {
            return Err(EvalError::AmbiguousMatch(grouping.key(labels).to_string()));
        }
    }
    let results = many.into_iter().filter_map(|(mut labels, value)| {
        let key = grouping.key(&labels);
        let &(partner, partner_value) = partners.get(&key)?;
        for name in copied.unwrap_or_default() {
            labels.set(name.as_str(), partner.get(name));
        }
        Some((if copied.is_some() { labels } else { key }, combine(value, partner_value)?))
    });
    let error = if copied.is_some() { EvalError::DuplicateLabels } else { EvalError::AmbiguousMatch };
    require_distinct(results.collect(), error)
}
