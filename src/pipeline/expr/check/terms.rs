//! Infers the types of computed values. `None` is a type that is unknown before the run, and fits everywhere.

use super::{TypeChecker, describe, error, type_of};
use crate::base::event::FieldType::{self, Bool, Bytes, Duration, Float, Int, Json, Level, Text, Time};
use crate::base::event::{Field, Value};
use crate::pipeline::expr::arithmetic::{self, Operator};
use crate::pipeline::expr::functions::{ConstantKind, Parameter, Returns};
use crate::pipeline::expr::term::{FunctionCall, Term, TermKind, joins_text};
use crate::pipeline::expr::{CompareOp, LiteralValue, Relation, value};

const TO_LIST: &str = "make one with split(…) or parse_json(…)";
const TO_NUMBER: &str = "convert it with int(…) or float(…)";

impl TypeChecker<'_> {
    pub(super) fn term(&mut self, term: &Term) -> Option<FieldType> {
        match &term.kind {
            TermKind::Literal(literal) => Some(value::type_of(literal.as_value())),
            TermKind::Field(name) if name.field == Field::ID && self.schema.get(Field::ID).is_none() => {
                Some(Text)
            }
            TermKind::Field(name) => type_of(name, self.schema, &mut self.problems),
            TermKind::Condition(node) => {
                self.condition(node);
                Some(Bool)
            }
            TermKind::Exists(term) => self.all(std::slice::from_ref(term), Bool),
            TermKind::List(terms) => self.all(terms, Json),
            TermKind::Template(terms) => self.all(terms, Text),
            TermKind::Coalesce(terms) => self.common_type(terms.iter()),
            TermKind::If(arms, otherwise) => {
                arms.iter().for_each(|(condition, _)| self.condition(condition));
                self.common_type(arms.iter().map(|(_, result)| result).chain([&**otherwise]))
            }
            TermKind::Select(term, _) => {
                self.expect(term, &[Json], TO_LIST);
                None
            }
            TermKind::Arithmetic(first, rest) => self.arithmetic(first, rest),
            TermKind::Call(call) => self.call(call),
        }
    }

    /// Checks operands that may have any type.
    fn all(&mut self, terms: &[Term], result: FieldType) -> Option<FieldType> {
        for term in terms {
            self.term(term);
        }
        Some(result)
    }

    /// Reports a term whose type is not allowed. The message names the first allowed type.
    pub(super) fn expect(&mut self, term: &Term, allowed: &[FieldType], help: &str) -> Option<FieldType> {
        let ty = self.term(term)?;
        if !allowed.contains(&ty) {
            self.mismatch(term, ty, allowed[0], help);
            return None;
        }
        Some(ty)
    }

    fn mismatch(&mut self, term: &Term, found: FieldType, wanted: FieldType, help: &str) {
        let message = format!(
            "`{}` is {}, not {}",
            &self.source[term.range.clone()],
            describe(found),
            describe(wanted)
        );
        error(&mut self.problems, &term.range, message, "wrong type", Some(help.to_owned()));
    }

    /// The type of terms that must agree.
    fn common_type<'t>(&mut self, terms: impl Iterator<Item = &'t Term>) -> Option<FieldType> {
        let (mut common, mut is_known) = (None, true);
        for term in terms {
            match (common, self.term(term)) {
                (_, None) => is_known = false,
                (None, ty) => common = ty,
                (a, b) if a == b => {}
                (Some(Int | Float), Some(Int | Float)) => common = Some(Float),
                (Some(Text | Level), Some(Text | Level)) | (Some(Int | Bytes), Some(Int | Bytes)) => {
                    is_known = false
                }
                (Some(wanted), Some(found)) => {
                    self.mismatch(
                        term,
                        found,
                        wanted,
                        "give both values the same type: add a unit, or convert one",
                    );
                }
            }
        }
        common.filter(|_| is_known)
    }

    pub(super) fn relation(&mut self, Relation { left, op, op_range, right }: &Relation) {
        match op {
            CompareOp::Matches => {
                let help = Some("write the pattern in quotes, or use `contains`".to_owned());
                error(
                    &mut self.problems,
                    op_range,
                    "a pattern cannot be computed".to_owned(),
                    "needs a literal",
                    help,
                );
            }
            CompareOp::In | CompareOp::NotIn => {
                self.term(left);
                self.expect(right, &[Json], "use `contains` to search text");
            }
            _ if op.is_textual() => {
                self.argument(left, Parameter::Text);
                self.argument(right, Parameter::Text);
            }
            _ => {
                self.common_type([left, right].into_iter());
            }
        }
    }

    fn arithmetic(&mut self, first: &Term, rest: &[(Operator, Term)]) -> Option<FieldType> {
        let is_text = joins_text(first, rest);
        let mut left = self.term(first);
        for (op, term) in rest {
            let right = self.term(term);
            let is_zero = matches!(
                term.kind,
                TermKind::Literal(
                    LiteralValue::Int(0) | LiteralValue::Float(0.0) | LiteralValue::Duration(0)
                )
            );
            if is_zero && matches!(op, Operator::Divide | Operator::Remainder) {
                let help = Some("divide by another value".to_owned());
                error(&mut self.problems, &term.range, "division by zero".to_owned(), "zero", help);
            }
            let results = if is_text { vec![Text] } else { result_types(left, *op, right) };
            if results.is_empty() {
                let [a, b] = [left, right].map(|ty| ty.map_or("a field's value", describe));
                let message = format!("`{}` is not defined for {a} and {b}", op.sign());
                let help =
                    Some("add a unit, or convert with int(…), float(…), duration(…) or text(…)".to_owned());
                error(&mut self.problems, &(first.range.start..term.range.end), message, "wrong types", help);
            }
            left = results.first().copied().filter(|ty| results.iter().all(|other| other == ty));
        }
        left
    }

    fn argument(&mut self, term: &Term, parameter: Parameter) -> Option<FieldType> {
        match parameter {
            Parameter::Any | Parameter::Template | Parameter::Constant(_) => self.term(term),
            Parameter::Text => self.expect(term, &[Text, Level], "convert it with text(…)"),
            Parameter::Sequence => self.expect(term, &[Text, Json], "convert it with text(…)"),
            Parameter::Number => self.expect(term, &[Float, Int], TO_NUMBER),
            Parameter::Quantity => self.expect(term, &[Float, Int, Duration, Bytes, Time], TO_NUMBER),
            Parameter::Time => self.expect(term, &[Time], "convert it with time(…)"),
            Parameter::List => self.expect(term, &[Json], TO_LIST),
        }
    }

    fn call(&mut self, FunctionCall { function, arguments, .. }: &FunctionCall) -> Option<FieldType> {
        let given = arguments.iter().zip(function.parameters);
        let types: Vec<_> = given.map(|(term, (_, parameter))| self.argument(term, *parameter)).collect();
        match (function.parameters, types.as_slice()) {
            ([_, (_, Parameter::Quantity)], &[Some(a), Some(b)]) if a != b => {
                if [a, b].iter().any(|ty| matches!(ty, Duration | Time)) {
                    self.mismatch(&arguments[1], b, a, "give both values the same type");
                }
                return None;
            }
            ([_, (_, Parameter::Constant(ConstantKind::Unit))], &[Some(ty @ (Int | Float))]) => {
                self.mismatch(&arguments[0], ty, Duration, "give its unit, as in duration(took, \"ms\")");
            }
            _ => {}
        }
        match function.returns {
            Returns::Type(ty) => Some(ty),
            Returns::Argument => types[0],
            Returns::Unknown => None,
        }
    }
}

/// The types that an operation can have. They are found by calculating with samples, so they agree with the evaluator.
fn result_types(left: Option<FieldType>, op: Operator, right: Option<FieldType>) -> Vec<FieldType> {
    let may_be = |ty: Option<FieldType>, wanted| ty.is_none_or(|ty| ty == wanted);
    let samples = |ty| {
        let all = [Value::Int(1), Value::Float(1.0), Value::Duration(1), Value::Bytes(1), Value::Time(1)];
        all.into_iter().filter(move |sample| may_be(ty, value::type_of(*sample)))
    };
    let calculated =
        samples(left).flat_map(|a| samples(right).filter_map(move |b| arithmetic::apply(a, op, b)));
    let joined =
        [Text, Json].into_iter().filter(|ty| op == Operator::Add && may_be(left, *ty) && may_be(right, *ty));
    calculated.map(value::type_of).chain(joined).collect()
}
