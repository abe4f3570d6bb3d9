//! The syntax tree of computed values.
//!
//! Chains are flat lists, so the parser's nesting limit also bounds the depth of the tree.

use std::ops::Range;

use super::arithmetic::Operator;
use super::field_count::FieldRole;
use super::functions::{CompiledArguments, Function};
use super::{ExprNode, FieldRef, LiteralValue};
use crate::base::event::{Level, Presence, Schema};

/// A value and its location in the expression.
#[derive(Clone, Debug)]
pub(crate) struct Term {
    pub kind: TermKind,
    pub range: Range<usize>,
}

#[derive(Clone, Debug)]
pub(crate) enum TermKind {
    Literal(LiteralValue),
    Field(FieldRef),
    Condition(ExprNode),
    /// `exists` of a computed value.
    Exists(Box<Term>),
    List(Vec<Term>),
    /// `a ?? b`.
    Coalesce(Vec<Term>),
    /// Operations of equal precedence, applied from the left.
    Arithmetic(Box<Term>, Vec<(Operator, Term)>),
    /// The conditions and results of `if` and each `else if`, then the result of `else`.
    If(Vec<(ExprNode, Term)>, Box<Term>),
    /// `value[0].name`.
    Select(Box<Term>, Vec<Selector>),
    /// The literals and fields of a template.
    Template(Vec<Term>),
    Call(Box<FunctionCall>),
}

/// A step into a list or an object.
#[derive(Clone, Debug)]
pub(crate) enum Selector {
    /// Counts from the end if negative.
    Index(i64),
    /// A dotted path, JSON-escaped.
    Member(Vec<u8>),
}

#[derive(Clone, Debug)]
pub(crate) struct FunctionCall {
    pub function: &'static Function,
    pub arguments: Vec<Term>,
    pub compiled: CompiledArguments,
}

impl Term {
    /// Uses a node as a value. Only there are the upper-case level names constants; elsewhere they are fields.
    pub fn from_node(node: ExprNode, range: Range<usize>) -> Term {
        let kind = match node {
            ExprNode::Term(term) => term.kind,
            ExprNode::Is(name) => constant(&name).map_or(TermKind::Field(name), TermKind::Literal),
            condition => TermKind::Condition(condition),
        };
        Term { kind, range }
    }

    /// The text, if this is a text literal.
    pub fn as_text(&self) -> Option<&str> {
        match &self.kind {
            TermKind::Literal(LiteralValue::Text { text, .. }) => std::str::from_utf8(text).ok(),
            _ => None,
        }
    }

    pub fn is_always_present(&self, schema: &Schema) -> bool {
        let is_present = |term: &Term| term.is_always_present(schema);
        match &self.kind {
            TermKind::Field(name) => {
                schema.get(name.field).is_some_and(|found| found.presence == Presence::Always)
            }
            TermKind::Coalesce(terms) => terms.iter().any(is_present),
            TermKind::If(arms, otherwise) => {
                is_present(otherwise) && arms.iter().all(|(_, result)| is_present(result))
            }
            TermKind::Arithmetic(..) | TermKind::Select(..) | TermKind::Call(_) => false,
            _ => true,
        }
    }

    pub fn visit_fields<'a>(&'a self, visit: &mut dyn FnMut(&'a FieldRef, FieldRole)) {
        match &self.kind {
            TermKind::Literal(_) => {}
            TermKind::Field(name) => visit(name, FieldRole::Read),
            TermKind::Condition(node) => node.visit_fields(visit),
            TermKind::Exists(term) => visit_optional(std::slice::from_ref(term), visit),
            TermKind::Coalesce(terms) => visit_optional(terms, visit),
            TermKind::Select(term, _) => term.visit_fields(visit),
            TermKind::List(terms) | TermKind::Template(terms) => {
                terms.iter().for_each(|term| term.visit_fields(visit));
            }
            TermKind::Arithmetic(first, rest) => {
                first.visit_fields(visit);
                rest.iter().for_each(|(_, term)| term.visit_fields(visit));
            }
            TermKind::If(arms, otherwise) => {
                for (condition, result) in arms {
                    condition.visit_fields(visit);
                    result.visit_fields(visit);
                }
                otherwise.visit_fields(visit);
            }
            TermKind::Call(call) => call.arguments.iter().for_each(|term| term.visit_fields(visit)),
        }
    }
}

fn visit_optional<'a>(terms: &'a [Term], visit: &mut dyn FnMut(&'a FieldRef, FieldRole)) {
    let mut names = Vec::new();
    terms.iter().for_each(|term| term.visit_fields(&mut |name, _| names.push(name)));
    let role = if names.len() == 1 { FieldRole::Tested } else { FieldRole::Alternative };
    names.into_iter().for_each(|name| visit(name, role));
}

/// Whether a sum has a text literal, and so joins all its operands as text.
pub(super) fn joins_text(first: &Term, rest: &[(Operator, Term)]) -> bool {
    let is_text = |term: &Term| matches!(term.kind, TermKind::Literal(LiteralValue::Text { .. }));
    rest.iter().all(|(op, _)| *op == Operator::Add)
        && (is_text(first) || rest.iter().any(|(_, term)| is_text(term)))
}

pub(super) fn constant(name: &FieldRef) -> Option<LiteralValue> {
    let word = name.as_word()?;
    let level = Level::ALL.into_iter().find(|level| level.as_str() == word);
    level.map(LiteralValue::Level).or(word.parse().ok().map(LiteralValue::Bool))
}
