//! The expression language: conditions and computed values, for `filter`, `when`, `set` and `logs --where`.
//!
//! * A result depends on the event alone. Evaluation reuses its buffers.
//! * A computation with a missing or unsuitable value gives a missing value.
//! * `!=` and `not in` are the opposites of `==` and `in`. A missing value equals the empty text, and fails any other test.
//! * The parser recovers from errors, so one run reports all of them.
//!
//! [`parse`] has the grammar and parses, [`check`] type-checks, [`eval`] evaluates,
//! [`requirement`] derives the texts to search for, and [`field_count`] counts what evaluation finds.

mod arithmetic;
pub mod check;
pub mod eval;
pub mod field_count;
pub mod field_refs;
pub mod functions;
pub(crate) mod json_builder;
pub(crate) mod json_edit;
pub mod parse;
pub mod requirement;
mod term;
pub(crate) mod value;

use std::ops::Range;
use std::sync::{Arc, OnceLock};

use regex::bytes::Regex;

use crate::base::config::diagnostic::Severity;
use crate::base::config::variables::TemplateText;
use crate::base::config::{Diags, Settings, units};
use crate::base::event::field::USER;
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Event, Field, FieldDemand, Level, Nanos, Schema};

pub use eval::EvalScratch;
use field_count::{FieldCount, FieldRole};
pub use requirement::Upstream;
use term::{Term, TermKind};
pub use value::{elements, id_of_user, plain, quantity};

/// The value of `now()`. Only a command that reads a log once has it: a pipeline's results must not depend on the clock.
static NOW: OnceLock<Nanos> = OnceLock::new();

/// The zone of a reading command. Pipelines have none, and use UTC.
static ZONE: OnceLock<DefaultZone> = OnceLock::new();

/// Makes `now()` stand for this time in the expressions that are parsed later. Only the first call has an effect.
pub fn set_now(time: Nanos) {
    NOW.get_or_init(|| time);
}

/// Makes this the zone of the times for which an expression names none. Only the first call has an effect.
pub fn set_zone(zone: DefaultZone) {
    ZONE.get_or_init(|| zone);
}

/// Parses a date, or a date and a time.
fn parse_time(text: &str) -> Option<Nanos> {
    let time = units::parse_time(text, true)?;
    match ZONE.get() {
        Some(zone) if units::is_time_without_zone(text) => zone.typed_time(time),
        _ => Some(time),
    }
}

/// A condition on events.
#[derive(Clone, Debug)]
pub struct Expr {
    pub(crate) root: ExprNode,
    text: String,
}

impl Expr {
    /// Parses a condition, returning all errors on failure.
    pub fn parse<'a>(source: impl Into<TemplateText<'a>>) -> Result<Expr, Vec<ExprError>> {
        let source = source.into();
        let (text, (root, problems)) = (source.text, parse::parse(source));
        if problems.is_empty() { Ok(Expr { root, text: text.to_owned() }) } else { Err(problems) }
    }

    /// Parses a condition from a setting and reports errors at their location in the file.
    pub fn from_setting(
        text: &str,
        settings: &Settings<'_>,
        path: &[&str],
        diags: &mut Diags,
    ) -> Option<Expr> {
        Expr::parse(settings.text_at(path, text))
            .map_err(|problems| report(problems, settings, path, diags))
            .ok()
    }

    /// The condition that holds if all of `conditions` do. Like the next three, it has no text, so it cannot be checked.
    pub fn all_of(conditions: Vec<Expr>) -> Expr {
        Expr::from_node(ExprNode::And(conditions.into_iter().map(|condition| condition.root).collect()))
    }

    /// The condition that holds if any of `conditions` does.
    pub fn any_of(conditions: Vec<Expr>) -> Expr {
        Expr::from_node(ExprNode::Or(conditions.into_iter().map(|condition| condition.root).collect()))
    }

    /// The condition that holds if none of `conditions` does.
    pub fn none_of(conditions: Vec<Expr>) -> Expr {
        Expr::from_node(ExprNode::Not(Box::new(Expr::any_of(conditions).root)))
    }

    /// The condition that a pattern is found in a whole record's text. All searches of an expression share one text.
    pub fn search(pattern: regex::Regex, text_of: fn(&Event<'_>) -> String) -> Expr {
        Expr::from_node(ExprNode::Search(Box::new(RecordSearch { pattern, text_of })))
    }

    fn from_node(root: ExprNode) -> Expr {
        Expr { root, text: String::new() }
    }

    /// Adds the fields that the condition reads.
    pub fn add_demand(&self, demand: &mut FieldDemand) {
        self.root.visit_fields(&mut |name, _| demand.read(&name.text));
    }

    /// The names of the fields that the expression reads, each with its location, from left to right.
    pub fn field_names(&self) -> Vec<(&str, Range<usize>)> {
        let mut names = Vec::new();
        match &self.root {
            ExprNode::Is(name) if term::constant(name).is_some() => {}
            root => root.visit_fields(&mut |name, _| names.push((&*name.text, name.range.clone()))),
        }
        names
    }

    /// The condition as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }
}

/// The names of the fields that a condition reads; none if it is invalid.
pub fn fields_of(condition: &str) -> Vec<String> {
    let Ok(condition) = Expr::parse(condition) else { return Vec::new() };
    condition.field_names().into_iter().map(|(name, _)| name.to_owned()).collect()
}

/// An expression that computes a value.
#[derive(Clone, Debug)]
pub struct ValueExpr {
    root: Term,
    text: String,
}

impl From<Expr> for ValueExpr {
    fn from(Expr { root, text }: Expr) -> ValueExpr {
        ValueExpr { root: Term::from_node(root, 0..text.trim_end().len()), text }
    }
}

impl ValueExpr {
    /// The expression as it was written.
    pub fn as_str(&self) -> &str {
        &self.text
    }

    /// The field, if the expression is only a name without backticks.
    pub fn as_bare_field(&self) -> Option<Field> {
        self.as_field().filter(|field| field.name() == self.text)
    }

    /// The field, if the expression is only its name.
    pub fn as_field(&self) -> Option<Field> {
        match &self.root.kind {
            TermKind::Field(name) => Some(name.field),
            _ => None,
        }
    }

    /// The field, if the expression ends with `?? NAME`, or is only the name.
    pub fn last_resort(&self) -> Option<Field> {
        let mut term = &self.root;
        loop {
            term = match &term.kind {
                TermKind::Field(name) => return Some(name.field),
                TermKind::Coalesce(terms) => terms.last()?,
                _ => return None,
            };
        }
    }

    /// Lets `user` mean only itself, and never `user.id`.
    pub fn without_user_alias(self) -> ValueExpr {
        self.root.visit_fields(&mut |name, _| {
            if &*name.text == USER {
                name.own_name.get_or_init(|| "record.user");
            }
        });
        self
    }

    /// Whether every event of this schema is known to get a value.
    pub fn is_always_present(&self, schema: &Schema) -> bool {
        self.root.is_always_present(schema)
    }

    /// Adds the fields that the expression reads.
    pub fn add_demand(&self, demand: &mut FieldDemand) {
        self.root.visit_fields(&mut |name, _| demand.read(&name.text));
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
    /// A computed value compared with literals.
    CompareTerm(Box<Comparison<Term>>),
    Relate(Box<Relation>),
    /// A value; as a condition, it must be true.
    Term(Box<Term>),
    Search(Box<RecordSearch>),
    /// A syntax error that was already reported.
    Bad,
}

impl ExprNode {
    /// Calls `visit` for each field that is read, from left to right.
    fn visit_fields<'a>(&'a self, visit: &mut dyn FnMut(&'a FieldRef, FieldRole)) {
        match self {
            ExprNode::Or(nodes) | ExprNode::And(nodes) => {
                nodes.iter().for_each(|node| node.visit_fields(visit))
            }
            ExprNode::Not(node) => node.visit_fields(visit),
            ExprNode::Exists(name) => visit(name, FieldRole::Tested),
            ExprNode::Is(name) => visit(name, FieldRole::Read),
            ExprNode::Compare(compare) => visit(&compare.subject, FieldRole::Read),
            ExprNode::CompareTerm(compare) => compare.subject.visit_fields(visit),
            ExprNode::Relate(relation) => {
                relation.left.visit_fields(visit);
                relation.right.visit_fields(visit);
            }
            ExprNode::Term(term) => term.visit_fields(visit),
            ExprNode::Search(_) | ExprNode::Bad => {}
        }
    }
}

/// A search in the text of a whole record.
#[derive(Clone, Debug)]
pub(crate) struct RecordSearch {
    pattern: regex::Regex,
    text_of: fn(&Event<'_>) -> String,
}

/// A comparison whose right side depends on the event.
#[derive(Clone, Debug)]
pub(crate) struct Relation {
    pub left: Term,
    pub op: CompareOp,
    pub op_range: Range<usize>,
    pub right: Term,
}

/// A field and its location in the expression.
#[derive(Clone, Debug)]
pub(crate) struct FieldRef {
    pub field: Field,
    pub text: Box<str>,
    pub range: Range<usize>,
    /// Set if somebody watches the field.
    count: OnceLock<Arc<FieldCount>>,
    /// The name to look up in a record, if that is not `text`.
    own_name: OnceLock<&'static str>,
}

impl FieldRef {
    fn new(text: &str, range: Range<usize>) -> FieldRef {
        FieldRef {
            field: Field::named(text),
            text: text.into(),
            range,
            count: OnceLock::new(),
            own_name: OnceLock::new(),
        }
    }

    #[inline]
    fn name_in_record(&self) -> &str {
        self.own_name.get().map_or(&self.text, |name| name)
    }

    /// The name, unless it is written in backticks.
    fn as_word(&self) -> Option<&str> {
        (self.range.len() == self.text.len()).then_some(&self.text)
    }
}

/// A comparison of a field or a computed value with literals.
#[derive(Clone, Debug)]
pub(crate) struct Comparison<Subject = FieldRef> {
    pub subject: Subject,
    pub op: CompareOp,
    pub op_range: Range<usize>,
    /// Exactly one, except for `in` and `not in`.
    pub literals: Vec<Literal>,
    pub regex: Option<Regex>,
    pub finder: Option<memchr::memmem::Finder<'static>>,
}

impl<Subject> Comparison<Subject> {
    /// The result for a missing subject, which equals the empty text.
    fn holds_if_missing(&self) -> bool {
        let is_empty =
            |literal: &Literal| matches!(&literal.value, LiteralValue::Text { text, .. } if text.is_empty());
        match self.op {
            CompareOp::Eq | CompareOp::In => self.literals.iter().any(is_empty),
            CompareOp::Ne | CompareOp::NotIn => !self.literals.iter().any(is_empty),
            _ => false,
        }
    }
}

/// How a field is compared.
#[derive(Clone, Copy, PartialEq, Eq, Debug, strum::IntoStaticStr)]
#[strum(serialize_all = "snake_case")]
pub(crate) enum CompareOp {
    #[strum(serialize = "==")]
    Eq,
    #[strum(serialize = "!=")]
    Ne,
    #[strum(serialize = "<")]
    Lt,
    #[strum(serialize = "<=")]
    Le,
    #[strum(serialize = ">")]
    Gt,
    #[strum(serialize = ">=")]
    Ge,
    In,
    #[strum(serialize = "not in")]
    NotIn,
    Contains,
    Matches,
    StartsWith,
    EndsWith,
}

impl CompareOp {
    /// The operator as written.
    pub fn as_str(self) -> &'static str {
        self.into()
    }

    /// Whether the operator is the opposite of another, and so holds wherever that one does not.
    pub fn is_negative(self) -> bool {
        matches!(self, CompareOp::Ne | CompareOp::NotIn)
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

/// A text as a literal of an expression.
pub fn quoted(text: &str) -> String {
    format!("\"{}\"", text.replace('\\', "\\\\").replace('"', "\\\"").replace('\n', "\\n"))
}

#[cfg(test)]
mod tests;
