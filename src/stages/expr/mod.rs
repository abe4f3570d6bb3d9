//! The expression language: conditions on events, for filters, `logs --where` and offline analysis.
//!
//! * Evaluation is pure and does not allocate per row.
//! * A missing field makes a comparison false, including `!=` and `not in`; `not` inverts that result.
//! * The parser recovers from errors, so one run reports all of them.
//!
//! The grammar is in `docs/pipeline.md`. [`parse`] parses, [`check`] type-checks, [`eval`] evaluates,
//! [`required_literals`] derives the prefilter, and [`missing`] warns about missing fields.

pub mod check;
pub mod eval;
mod missing;
pub mod parse;
pub mod required_literals;
mod value;

use std::ops::Range;

use regex::bytes::Regex;

use crate::config::diagnostic::Severity;
use crate::config::{Diags, Settings};
use crate::event::{Field, Level};

pub use crate::stages::prefilter::RequiredLiterals;
pub use eval::EvalScratch;

/// A condition on events.
#[derive(Clone, Debug)]
pub struct Expr {
    pub(crate) root: ExprNode,
    text: String,
}

impl Expr {
    /// Parses a condition, returning all errors on failure.
    pub fn parse(text: &str) -> Result<Expr, Vec<ExprError>> {
        let (root, problems) = parse::parse(text);
        if problems.is_empty() { Ok(Expr { root, text: text.to_owned() }) } else { Err(problems) }
    }

    /// Parses a condition from a setting and reports errors at their location in the file.
    pub fn from_setting(
        text: &str,
        settings: &Settings<'_>,
        path: &[&str],
        diags: &mut Diags,
    ) -> Option<Expr> {
        match Expr::parse(text) {
            Ok(expr) => Some(expr),
            Err(problems) => {
                report(problems, settings, path, diags);
                None
            }
        }
    }

    /// The condition as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// Reports the errors of an expression in a setting at their location in the file.
pub fn report(problems: Vec<ExprError>, settings: &Settings<'_>, path: &[&str], diags: &mut Diags) {
    for problem in problems {
        let range = settings.range_in(path, problem.range);
        match problem.severity {
            Severity::Error => diags.error(range, problem.message, problem.label, problem.help),
            Severity::Warning => diags.warning(range, problem.message, problem.label, problem.help),
        }
    }
}

/// An error or warning about an expression.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ExprError {
    /// An expression with only warnings can still be evaluated.
    pub severity: Severity,
    /// Byte range within the expression.
    pub range: Range<usize>,
    /// Description of the problem.
    pub message: String,
    /// Text shown under the highlighted range.
    pub label: String,
    /// Suggested fix.
    pub help: Option<String>,
}

/// A node of the syntax tree.
#[derive(Clone, Debug)]
pub(crate) enum ExprNode {
    Or(Vec<ExprNode>),
    And(Vec<ExprNode>),
    Not(Box<ExprNode>),
    /// `exists(field)`.
    Exists(FieldRef),
    /// A bare field: present and true.
    Is(FieldRef),
    Compare(Box<Comparison>),
    /// A syntax error that was already reported.
    Bad,
}

/// A field and its location in the expression.
#[derive(Clone, Debug)]
pub(crate) struct FieldRef {
    pub field: Field,
    pub text: Box<str>,
    pub range: Range<usize>,
}

impl FieldRef {
    fn new(text: &str, range: Range<usize>) -> FieldRef {
        FieldRef { field: Field::named(text), text: text.into(), range }
    }
}

/// A comparison of a field with literals.
#[derive(Clone, Debug)]
pub(crate) struct Comparison {
    pub name: FieldRef,
    pub op: CompareOp,
    pub op_range: Range<usize>,
    /// Exactly one, except for `in` and `not in`.
    pub literals: Vec<Literal>,
    pub regex: Option<Regex>,
    pub finder: Option<memchr::memmem::Finder<'static>>,
}

/// How a field is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug)]
pub(crate) enum CompareOp {
    Eq,
    Ne,
    Lt,
    Le,
    Gt,
    Ge,
    In,
    NotIn,
    Contains,
    Matches,
    StartsWith,
    EndsWith,
}

impl CompareOp {
    /// The operator as written.
    pub fn as_str(self) -> &'static str {
        match self {
            CompareOp::Eq => "==",
            CompareOp::Ne => "!=",
            CompareOp::Lt => "<",
            CompareOp::Le => "<=",
            CompareOp::Gt => ">",
            CompareOp::Ge => ">=",
            CompareOp::In => "in",
            CompareOp::NotIn => "not in",
            CompareOp::Contains => "contains",
            CompareOp::Matches => "matches",
            CompareOp::StartsWith => "starts_with",
            CompareOp::EndsWith => "ends_with",
        }
    }

    /// Whether the operator searches within text.
    pub fn is_textual(self) -> bool {
        matches!(self, CompareOp::Contains | CompareOp::Matches | CompareOp::StartsWith | CompareOp::EndsWith)
    }
}

/// A value that a field is compared with.
#[derive(Clone, Debug)]
pub(crate) struct Literal {
    pub value: LiteralValue,
    pub range: Range<usize>,
}

/// The value of a literal.
#[derive(Clone, Debug, PartialEq)]
pub(crate) enum LiteralValue {
    /// Text, with its parsed forms for comparison with non-text fields.
    Text {
        text: Box<[u8]>,
        level: Option<Level>,
        time: Option<i64>,
        number: Option<f64>,
    },
    Level(Level),
    Int(i64),
    Float(f64),
    Bool(bool),
    /// Nanoseconds.
    Duration(i64),
    /// Bytes.
    Size(u64),
    /// Nanoseconds since the epoch.
    Time(i64),
}

#[cfg(test)]
mod tests;
