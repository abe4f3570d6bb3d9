//! The checked form of an expression.
//!
//! A scalar is a vector with one sample and no labels. [`Matching`] records which operands are scalars.

use std::ops::Range;

use regex::Regex;

use super::functions::{RangeFunction, ValueFunction};
use super::statistics::Statistic;
use crate::watch::alerts::label_set::LabelSet;

/// An expression. A selector is an index into the query's list of selectors.
#[derive(Clone, Debug)]
pub enum QueryNode {
    Number(f64),
    Time,
    Select(usize),
    OverRange {
        function: RangeFunction,
        selector: usize,
        parameter: Box<QueryNode>,
    },
    MapValues {
        function: ValueFunction,
        input: Box<QueryNode>,
        parameters: Vec<QueryNode>,
    },
    Aggregate {
        aggregator: Aggregator,
        grouping: Grouping,
        parameter: Box<QueryNode>,
        input: Box<QueryNode>,
        span: Range<usize>,
    },
    HistogramQuantile {
        quantile: Box<QueryNode>,
        input: Box<QueryNode>,
        span: Range<usize>,
    },
    Absent {
        input: Box<QueryNode>,
        labels: LabelSet,
    },
    Scalar(Box<QueryNode>),
    Relabel {
        input: Box<QueryNode>,
        target: String,
        rule: Relabeling,
    },
    Binary(Box<BinaryNode>),
}

impl QueryNode {
    pub fn children_mut(&mut self) -> Vec<&mut QueryNode> {
        match self {
            QueryNode::Number(_) | QueryNode::Time | QueryNode::Select(_) => Vec::new(),
            QueryNode::OverRange { parameter: input, .. }
            | QueryNode::Absent { input, .. }
            | QueryNode::Scalar(input)
            | QueryNode::Relabel { input, .. } => vec![input],
            QueryNode::MapValues { input, parameters, .. } => {
                parameters.iter_mut().chain([&mut **input]).collect()
            }
            QueryNode::Aggregate { parameter, input, .. }
            | QueryNode::HistogramQuantile { quantile: parameter, input, .. } => vec![parameter, input],
            QueryNode::Binary(node) => vec![&mut node.left, &mut node.right],
        }
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Aggregator {
    Reduce(Statistic),
    Top,
    Bottom,
}

#[derive(Clone, Debug)]
pub enum Relabeling {
    Replace { replacement: String, source: String, pattern: Regex },
    Join { separator: String, sources: Vec<String> },
}

/// The labels that form a group: `by` and `on`, or `without` and `ignoring`.
#[derive(Clone, Debug)]
pub enum Grouping {
    By(Vec<String>),
    Without(Vec<String>),
}

impl Grouping {
    pub fn keeps(&self, label: &str) -> bool {
        match self {
            Grouping::By(names) => names.iter().any(|name| name == label),
            Grouping::Without(names) => names.iter().all(|name| name != label),
        }
    }

    pub fn key(&self, labels: &LabelSet) -> LabelSet {
        labels.filter(|name| self.keeps(name))
    }
}

#[derive(Clone, Debug)]
pub struct BinaryNode {
    pub left: QueryNode,
    pub right: QueryNode,
    pub operation: Operation,
    pub grouping: Grouping,
    /// The place of the operator.
    pub span: Range<usize>,
}

#[derive(Clone, Debug)]
pub enum Operation {
    And {
        /// Whether both sides filter the same samples, as in `x > 1 and x < 5`.
        same_samples: bool,
    },
    Or,
    Unless,
    Pairwise(PairOperator, Matching),
}

/// How the samples of two operands form pairs.
#[derive(Clone, Debug)]
pub enum Matching {
    /// The right operand is a scalar, and the left one may be.
    ScalarRight,
    ScalarLeft,
    OneToOne,
    /// With the labels to copy from the right.
    GroupLeft(Vec<String>),
    /// With the labels to copy from the left.
    GroupRight(Vec<String>),
}

#[derive(Clone, Copy, Debug)]
pub enum PairOperator {
    Add,
    Subtract,
    Multiply,
    Divide,
    Modulo,
    Power,
    Atan2,
    Filter(Comparator),
    Bool(Comparator),
}

impl PairOperator {
    /// The result for one pair; `None` if a comparison drops it.
    pub fn apply(self, left: f64, right: f64) -> Option<f64> {
        Some(match self {
            PairOperator::Add => left + right,
            PairOperator::Subtract => left - right,
            PairOperator::Multiply => left * right,
            PairOperator::Divide => left / right,
            PairOperator::Modulo => left % right,
            PairOperator::Power => left.powf(right),
            PairOperator::Atan2 => left.atan2(right),
            PairOperator::Filter(comparator) => return comparator.holds(left, right).then_some(left),
            PairOperator::Bool(comparator) => f64::from(comparator.holds(left, right)),
        })
    }
}

#[derive(Clone, Copy, Debug)]
pub enum Comparator {
    Equal,
    NotEqual,
    Less,
    LessOrEqual,
    Greater,
    GreaterOrEqual,
}

impl Comparator {
    fn holds(self, left: f64, right: f64) -> bool {
        match self {
            Comparator::Equal => left == right,
            Comparator::NotEqual => left != right,
            Comparator::Less => left < right,
            Comparator::LessOrEqual => left <= right,
            Comparator::Greater => left > right,
            Comparator::GreaterOrEqual => left >= right,
        }
    }

    /// The same comparison with the operands swapped.
    pub fn mirrored(self) -> Comparator {
        match self {
            Comparator::Less => Comparator::Greater,
            Comparator::LessOrEqual => Comparator::GreaterOrEqual,
            Comparator::Greater => Comparator::Less,
            Comparator::GreaterOrEqual => Comparator::LessOrEqual,
            Comparator::Equal | Comparator::NotEqual => self,
        }
    }
}
