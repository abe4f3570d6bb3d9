//! Lists the reads and comparisons of an expression, for the watch on the steps.
//!
//! Each comes with the condition under which it is evaluated, so `exists(a) and a > 1` never misses `a`.

use std::ops::Range;

use super::term::{Term, TermKind};
use super::{Comparison, Expr, ExprNode, FieldRef, LiteralValue, ValueExpr};
use crate::base::event::Field;

/// The rest of a longer expression is not listed, because each operation has a copy of those before it.
const MAX_OPERATIONS: usize = 64;

/// A part of an expression that may lack its input.
pub struct Operation {
    /// What it does.
    pub kind: OperationKind,
    /// The condition under which it is evaluated.
    pub guard: Expr,
    /// Its place in the expression.
    pub range: Range<usize>,
}

/// What an operation does.
pub enum OperationKind {
    /// It needs a field's value.
    Read(Field),
    /// It expects that a field may be missing, as `exists` and `??` do.
    Test(Field),
    /// It compares two values.
    Compare {
        /// The comparison alone, with its text.
        comparison: Expr,
        /// Whether the right side is a duration.
        wants_unit: bool,
    },
}

impl Expr {
    /// The operations, from left to right.
    pub fn operations(&self) -> Vec<Operation> {
        let mut list = OperationList { text: &self.text, guards: Vec::new(), all: Vec::new() };
        list.add_node(&self.root);
        list.all
    }
}

impl ValueExpr {
    /// The operations, from left to right.
    pub fn operations(&self) -> Vec<Operation> {
        let mut list = OperationList { text: &self.text, guards: Vec::new(), all: Vec::new() };
        list.add_term(&self.root);
        list.all
    }
}

struct OperationList<'a> {
    text: &'a str,
    /// The conditions that lead to the current part, each with its result.
    guards: Vec<(&'a ExprNode, bool)>,
    all: Vec<Operation>,
}

impl<'a> OperationList<'a> {
    fn push(&mut self, kind: OperationKind, range: Range<usize>) {
        if self.all.len() < MAX_OPERATIONS {
            let guards = self.guards.iter().map(|&(node, holds)| {
                if holds { node.clone() } else { ExprNode::Not(Box::new(node.clone())) }
            });
            let guard = Expr { root: ExprNode::And(guards.collect()), text: String::new() };
            self.all.push(Operation { kind, guard, range });
        }
    }

    fn add_read(&mut self, name: &FieldRef) {
        self.push(OperationKind::Read(name.field), name.range.clone());
    }

    fn add_comparison(&mut self, node: &ExprNode, range: Range<usize>, wants_unit: bool) {
        let mut text = self.text.get(range.clone()).unwrap_or_default().to_owned();
        // The range ends with the last value of a list.
        if text.matches('[').count() > text.matches(']').count() {
            text.push(']');
        }
        self.push(
            OperationKind::Compare { comparison: Expr { root: node.clone(), text }, wants_unit },
            range,
        );
    }

    fn add_with_literals<S>(&mut self, node: &ExprNode, start: usize, compare: &Comparison<S>) {
        if let Some(last) = compare.literals.last() {
            self.add_comparison(node, start..last.range.end, matches!(last.value, LiteralValue::Duration(_)));
        }
    }

    fn add_node(&mut self, node: &'a ExprNode) {
        match node {
            ExprNode::And(operands) | ExprNode::Or(operands) => {
                let outer = self.guards.len();
                for operand in operands {
                    self.add_node(operand);
                    self.guards.push((operand, matches!(node, ExprNode::And(_))));
                }
                self.guards.truncate(outer);
            }
            ExprNode::Not(inner) => self.add_node(inner),
            ExprNode::Exists(name) => self.push(OperationKind::Test(name.field), name.range.clone()),
            ExprNode::Is(name) => self.add_read(name),
            ExprNode::Compare(compare) => {
                self.add_read(&compare.subject);
                self.add_with_literals(node, compare.subject.range.start, compare);
            }
            ExprNode::CompareTerm(compare) => {
                self.add_term(&compare.subject);
                self.add_with_literals(node, compare.subject.range.start, compare);
            }
            ExprNode::Relate(relation) => {
                self.add_term(&relation.left);
                self.add_term(&relation.right);
                self.add_comparison(node, relation.left.range.start..relation.right.range.end, false);
            }
            ExprNode::Term(term) => self.add_term(term),
            ExprNode::Bad => {}
        }
    }

    fn add_term(&mut self, term: &'a Term) {
        match &term.kind {
            TermKind::Literal(_) => {}
            TermKind::Field(name) => self.add_read(name),
            TermKind::Condition(node) => self.add_node(node),
            TermKind::Select(inner, _) => self.add_term(inner),
            TermKind::List(terms) | TermKind::Template(terms) => {
                terms.iter().for_each(|term| self.add_term(term))
            }
            TermKind::Call(call) => call.arguments.iter().for_each(|term| self.add_term(term)),
            TermKind::Exists(_) | TermKind::Coalesce(_) => {
                // Several names are alternative spellings, of which most are meant to be missing.
                let mut names = Vec::new();
                term.visit_fields(&mut |name| names.push(name));
                if let [name] = names[..] {
                    self.push(OperationKind::Test(name.field), name.range.clone());
                }
            }
            TermKind::Arithmetic(first, rest) => {
                self.add_term(first);
                rest.iter().for_each(|(_, term)| self.add_term(term));
            }
            TermKind::If(arms, otherwise) => {
                let outer = self.guards.len();
                for (condition, result) in arms {
                    self.add_node(condition);
                    self.guards.push((condition, true));
                    self.add_term(result);
                    self.guards.pop();
                    self.guards.push((condition, false));
                }
                self.add_term(otherwise);
                self.guards.truncate(outer);
            }
        }
    }
}
