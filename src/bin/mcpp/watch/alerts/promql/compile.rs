//! Translates the parser's tree into a [`Query`], and refuses unsupported constructs by name.
//!
//! The parser has checked the types and the number of arguments. Its nodes have no positions, so the compiler visits
//! them in the order of the text and advances through the tokens alongside.

use std::collections::HashSet;
use std::ops::Range;
use std::time::Duration;

use promql_parser::label::{METRIC_NAME, MatchOp};
use promql_parser::parser::value::ValueType;
use promql_parser::parser::{
    AggregateExpr, BinModifier, BinaryExpr, Call, Expr, LabelModifier, Offset, VectorMatchCardinality,
    VectorSelector,
};
use regex::{Regex, RegexBuilder};

use super::functions::{AGGREGATIONS, RANGE_FUNCTIONS, RangeFunction, VALUE_FUNCTIONS, ValueFunction, find};
use super::syntax::{self, QueryToken};
use super::tree::{
    Aggregator, BinaryNode, Comparator, Grouping, Matching, Operation, PairOperator, QueryNode, Relabeling,
};
use super::{Matcher, Query, QueryError, SelectorUse};
use crate::watch::alerts::label_set::LabelSet;
use mcpp::base::metrics::is_label_name;
use mcpp::base::metrics::text_format::format_bound;

/// Enough to compare a day with the same day of the week before.
const MAX_LOOK_BACK_DAYS: u64 = 8;
const MAX_REGEX_BYTES: usize = 1 << 20;

pub fn compile(text: &str) -> Result<Query, QueryError> {
    let (expr, tokens) = syntax::parse(text)?;
    let mut compiler =
        QueryCompiler { tokens: &tokens, span: 0..text.len(), selectors: Vec::new(), bounds: Vec::new() };
    if expr.value_type() == ValueType::Scalar {
        return Err(compiler.error("the condition is a plain number; compare a metric, as in `METRIC > 1`"));
    }
    let root = compiler.node(&expr)?;
    Ok(Query { text: text.to_owned(), root, selectors: compiler.selectors, bounds: compiler.bounds })
}

struct QueryCompiler<'a> {
    /// The tokens after `span`.
    tokens: &'a [QueryToken<'a>],
    /// The place of the last name or operator.
    span: Range<usize>,
    selectors: Vec<SelectorUse>,
    bounds: Vec<(Range<usize>, String)>,
}

impl QueryCompiler<'_> {
    /// Advances to the next occurrence of `word`, and returns its place.
    fn seek(&mut self, word: &str) -> Range<usize> {
        let is_word =
            |token: &QueryToken<'_>| token.text.trim_matches(['"', '\'']).eq_ignore_ascii_case(word);
        if let Some(at) = self.tokens.iter().position(is_word) {
            self.span = self.tokens[at].span.clone();
            self.tokens = &self.tokens[at + 1..];
        }
        self.span.clone()
    }

    fn error(&self, message: impl Into<String>) -> QueryError {
        QueryError::new(&self.span, message)
    }

    fn unsupported(&self, name: &str) -> QueryError {
        self.error(format!(
            "`{name}` is not supported; see docs/reference/promql.md for the supported PromQL"
        ))
    }

    fn node(&mut self, expr: &Expr) -> Result<QueryNode, QueryError> {
        match unparenthesised(expr) {
            Expr::NumberLiteral(number) => Ok(QueryNode::Number(number.val)),
            Expr::VectorSelector(selector) => self.selector(selector, None).map(QueryNode::Select),
            Expr::Unary(unary) => self.map_values(|value, _| Some(-value), &[&unary.expr]),
            Expr::Binary(binary) => self.binary(binary),
            Expr::Aggregate(aggregate) => self.aggregate(aggregate),
            Expr::Call(call) => self.call(call),
            Expr::StringLiteral(_) => Err(self.error("the condition is a string; remove the inner quotes")),
            _ => Err(self.error("the condition is a range; pass it to a function such as `rate`")),
        }
    }

    fn child(&mut self, expr: &Expr) -> Result<Box<QueryNode>, QueryError> {
        self.node(expr).map(Box::new)
    }

    fn selector(&mut self, selector: &VectorSelector, range: Option<Duration>) -> Result<usize, QueryError> {
        let (names, mut matchers): (Vec<_>, Vec<_>) =
            selector.matchers.matchers.iter().cloned().partition(|matcher| matcher.name == METRIC_NAME);
        let metric = match (&selector.name, &names[..]) {
            (Some(name), []) | (None, [Matcher { op: MatchOp::Equal, value: name, .. }]) => name.clone(),
            _ => {
                return Err(QueryError::new(
                    &self.seek("{"),
                    "a selector must name one metric; write `METRIC{…}`",
                ));
            }
        };
        let rest = self.tokens;
        let span = self.seek(&metric);
        if !selector.matchers.or_matchers.is_empty() {
            return Err(self.error("`or` between matchers is not supported; write `label=~\"a|b\"`"));
        }
        for matcher in &mut matchers {
            if let MatchOp::Re(pattern) | MatchOp::NotRe(pattern) = &mut matcher.op {
                *pattern = self.regex(pattern.as_str())?;
            } else if matcher.name == "le" && metric.contains("bucket") {
                self.respell_bound(matcher, rest);
            }
        }
        let offset = match selector.offset {
            None => Duration::ZERO,
            Some(Offset::Pos(offset)) => offset,
            Some(Offset::Neg(_)) => {
                return Err(self.error("a negative `offset` reads the future; remove the sign"));
            }
        };
        let selector = SelectorUse { metric, span, matchers, range, offset };
        if selector.look_back() > Duration::from_secs(MAX_LOOK_BACK_DAYS * 86_400) {
            return Err(self
                .error(format!("range and offset reach back over {MAX_LOOK_BACK_DAYS} days; shorten them")));
        }
        self.selectors.push(selector);
        Ok(self.selectors.len() - 1)
    }

    /// Gives the bound of a matcher the spelling of the series. `tokens` include the matcher's.
    fn respell_bound(&mut self, matcher: &mut Matcher, tokens: &[QueryToken<'_>]) {
        let Ok(bound) = matcher.value.parse().map(format_bound) else { return };
        let done = self.bounds.last().map_or(0, |(span, _)| span.end);
        let written = ["le", &matcher.op.to_string(), &matcher.value];
        let is_matcher = |three: &&[QueryToken<'_>]| {
            three[0].span.start >= done
                && three.iter().map(|token| token.text.trim_matches(['"', '\'', '`'])).eq(written)
        };
        self.bounds
            .extend(tokens.windows(3).find(is_matcher).map(|three| (three[2].span.clone(), bound.clone())));
        matcher.value = bound;
    }

    fn regex(&self, pattern: &str) -> Result<Regex, QueryError> {
        let build = |pattern: &str| RegexBuilder::new(pattern).size_limit(MAX_REGEX_BYTES).build();
        // The anchoring group would balance a pattern such as `a)(b`.
        build(pattern).and_then(|_| build(&format!("^(?s:{pattern})$"))).map_err(|error| match error {
            regex::Error::CompiledTooBig(_) => self.error("the regular expression is too large; simplify it"),
            _ => self.error(format!("invalid regular expression {pattern:?}; use the syntax of RE2")),
        })
    }

    fn label_names(&self, names: &[String]) -> Result<Vec<String>, QueryError> {
        match names.iter().find(|name| !is_label_name(name)) {
            Some(name) => Err(self.error(format!(
                "the label {name:?} is not supported here; use letters, digits and `_`, without a leading `__`"
            ))),
            None => Ok(names.to_vec()),
        }
    }

    fn grouping(&self, modifier: Option<&LabelModifier>, default: Grouping) -> Result<Grouping, QueryError> {
        match modifier {
            Some(LabelModifier::Include(names)) => self.label_names(&names.labels).map(Grouping::By),
            Some(LabelModifier::Exclude(names)) => self.label_names(&names.labels).map(Grouping::Without),
            None => Ok(default),
        }
    }

    fn aggregate(&mut self, aggregate: &AggregateExpr) -> Result<QueryNode, QueryError> {
        let name = aggregate.op.to_string();
        let span = self.seek(&name);
        let aggregator = match name.as_str() {
            "topk" => Aggregator::Top,
            "bottomk" => Aggregator::Bottom,
            name => Aggregator::Reduce(find(AGGREGATIONS, name).ok_or_else(|| self.unsupported(name))?),
        };
        Ok(QueryNode::Aggregate {
            aggregator,
            grouping: self.grouping(aggregate.modifier.as_ref(), Grouping::By(Vec::new()))?,
            parameter: self.child(aggregate.param.as_deref().unwrap_or(&Expr::from(0.0)))?,
            input: self.child(&aggregate.expr)?,
            span,
        })
    }

    fn binary(&mut self, binary: &BinaryExpr) -> Result<QueryNode, QueryError> {
        let mut left = self.node(&binary.lhs)?;
        let span = self.seek(&binary.op.to_string());
        let modifier = binary.modifier.clone().unwrap_or_default();
        let grouping = self.grouping(modifier.matching.as_ref(), Grouping::Without(Vec::new()))?;
        let mut operation = self.operation(binary, &modifier)?;
        let mut right = self.node(&binary.rhs)?;
        // `1 < x` yields the values of `x`, like `x > 1`.
        if let Operation::Pairwise(PairOperator::Filter(comparator), Matching::ScalarLeft) = operation {
            operation =
                Operation::Pairwise(PairOperator::Filter(comparator.mirrored()), Matching::ScalarRight);
            std::mem::swap(&mut left, &mut right);
        }
        Ok(QueryNode::Binary(Box::new(BinaryNode { left, right, operation, grouping, span })))
    }

    fn operation(&self, binary: &BinaryExpr, modifier: &BinModifier) -> Result<Operation, QueryError> {
        if modifier.fill_values.lhs.or(modifier.fill_values.rhs).is_some() {
            return Err(self.unsupported("fill"));
        }
        let compare = if modifier.return_bool { PairOperator::Bool } else { PairOperator::Filter };
        let operator = match binary.op.to_string().as_str() {
            "and" => {
                let same_samples =
                    modifier.matching.is_none() && unfiltered(&binary.lhs) == unfiltered(&binary.rhs);
                return Ok(Operation::And { same_samples });
            }
            "or" => return Ok(Operation::Or),
            "unless" => return Ok(Operation::Unless),
            "+" => PairOperator::Add,
            "-" => PairOperator::Subtract,
            "*" => PairOperator::Multiply,
            "/" => PairOperator::Divide,
            "%" => PairOperator::Modulo,
            "^" => PairOperator::Power,
            "atan2" => PairOperator::Atan2,
            "==" => compare(Comparator::Equal),
            "!=" => compare(Comparator::NotEqual),
            "<" => compare(Comparator::Less),
            "<=" => compare(Comparator::LessOrEqual),
            ">" => compare(Comparator::Greater),
            ">=" => compare(Comparator::GreaterOrEqual),
            other => return Err(self.unsupported(other)),
        };
        let matching = match &modifier.card {
            _ if binary.rhs.value_type() == ValueType::Scalar => Matching::ScalarRight,
            _ if binary.lhs.value_type() == ValueType::Scalar => Matching::ScalarLeft,
            VectorMatchCardinality::ManyToOne(names) => Matching::GroupLeft(self.label_names(&names.labels)?),
            VectorMatchCardinality::OneToMany(names) => {
                Matching::GroupRight(self.label_names(&names.labels)?)
            }
            _ => Matching::OneToOne,
        };
        Ok(Operation::Pairwise(operator, matching))
    }

    fn call(&mut self, call: &Call) -> Result<QueryNode, QueryError> {
        let name = call.func.name;
        let span = self.seek(name);
        let args: Vec<_> = call.args.args.iter().map(|arg| unparenthesised(arg)).collect();
        if let Some(function) = find(RANGE_FUNCTIONS, name) {
            return self.over_range(function, &args);
        }
        if let Some(function) = find(VALUE_FUNCTIONS, name) {
            return self.map_values(function, &args);
        }
        Ok(match (name, &args[..]) {
            ("time", []) => QueryNode::Time,
            // Alerts have no order.
            ("vector" | "sort" | "sort_desc", [input]) => self.node(input)?,
            ("scalar", [input]) => QueryNode::Scalar(self.child(input)?),
            ("absent", [input]) => {
                QueryNode::Absent { input: self.child(input)?, labels: fixed_labels(input) }
            }
            ("absent_over_time", [input]) => QueryNode::Absent {
                input: Box::new(self.over_range(RangeFunction::Last, &args)?),
                labels: fixed_labels(input),
            },
            ("histogram_quantile", [quantile, input]) => QueryNode::HistogramQuantile {
                quantile: self.child(quantile)?,
                input: self.child(input)?,
                span,
            },
            ("label_replace" | "label_join", [input, strings @ ..]) => self.relabel(name, input, strings)?,
            _ => return Err(self.unsupported(name)),
        })
    }

    fn map_values(&mut self, function: ValueFunction, args: &[&Expr]) -> Result<QueryNode, QueryError> {
        let mut nodes = args.iter().map(|arg| self.node(arg));
        // Only the calendar functions can lack an argument.
        let input = Box::new(nodes.next().unwrap_or(Ok(QueryNode::Time))?);
        Ok(QueryNode::MapValues { function, input, parameters: nodes.collect::<Result<_, _>>()? })
    }

    fn over_range(&mut self, function: RangeFunction, args: &[&Expr]) -> Result<QueryNode, QueryError> {
        let (mut selector, mut parameter) = (None, QueryNode::Number(0.0));
        for arg in args {
            match arg {
                Expr::MatrixSelector(matrix) => {
                    selector = Some(self.selector(&matrix.vs, Some(matrix.range))?)
                }
                scalar => parameter = self.node(scalar)?,
            }
        }
        let selector =
            selector.ok_or_else(|| self.error("the function needs a range; add one, such as `[5m]`"))?;
        Ok(QueryNode::OverRange { function, selector, parameter: Box::new(parameter) })
    }

    fn relabel(&mut self, name: &str, input: &Expr, args: &[&Expr]) -> Result<QueryNode, QueryError> {
        let string =
            |arg: &&Expr| if let Expr::StringLiteral(text) = arg { Some(text.val.clone()) } else { None };
        let strings: Vec<_> = args.iter().filter_map(string).collect();
        let rule = match (name, &strings[..]) {
            ("label_replace", [_, _, source, _]) if source == METRIC_NAME => {
                return Err(self.unsupported(source));
            }
            ("label_replace", [_, replacement, source, pattern]) => Relabeling::Replace {
                replacement: replacement.clone(),
                source: source.clone(),
                pattern: self.regex(pattern)?,
            },
            ("label_join", [_, separator, sources @ ..]) => {
                Relabeling::Join { separator: separator.clone(), sources: self.label_names(sources)? }
            }
            _ => return Err(self.unsupported(name)),
        };
        let target = self.label_names(&strings[..1])?.remove(0);
        Ok(QueryNode::Relabel { input: self.child(input)?, target, rule })
    }
}

fn unparenthesised(mut expr: &Expr) -> &Expr {
    while let Expr::Paren(inner) = expr {
        expr = &inner.expr;
    }
    expr
}

/// Strips comparisons with scalars, which drop samples but change none.
fn unfiltered(expr: &Expr) -> &Expr {
    match unparenthesised(expr) {
        Expr::Binary(binary)
            if binary.op.is_comparison_operator()
                && !binary.return_bool()
                && binary.rhs.value_type() == ValueType::Scalar =>
        {
            unfiltered(&binary.lhs)
        }
        other => other,
    }
}

/// The labels of the result of `absent`: those that a selector fixes with `=` and does not mention again.
fn fixed_labels(expr: &Expr) -> LabelSet {
    let matchers = match expr {
        Expr::VectorSelector(selector) => &selector.matchers.matchers[..],
        Expr::MatrixSelector(matrix) => &matrix.vs.matchers.matchers,
        _ => &[],
    };
    let (mut labels, mut seen) = (LabelSet::default(), HashSet::from([METRIC_NAME]));
    for matcher in matchers {
        let is_fixed = matcher.op == MatchOp::Equal && seen.insert(&matcher.name);
        labels.set(matcher.name.as_str(), if is_fixed { matcher.value.as_str() } else { "" });
    }
    labels
}
