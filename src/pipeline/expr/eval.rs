//! Evaluates an expression for one row.

use std::cmp::Ordering;

use super::arithmetic::{self, Operator};
use super::field_count::FieldRole;
use super::functions::{Invocation, MAX_ARGUMENTS, Parameter};
use super::term::{FunctionCall, Selector, Term, TermKind, joins_text};
use super::value::{
    elements, id_of_user, order, order_quantities, order_values, plain, quantity, within_limit,
};
use super::{CompareOp, Comparison, Expr, ExprNode, FieldRef, Literal, LiteralValue, Relation, ValueExpr};
use crate::base::event::field::{USER, exported_as};
use crate::base::event::{Batch, Event, Field, Value, escape, json};
use crate::base::lexer::encoding::searchable;
use crate::base::text::ndjson::hex_digits;
use crate::base::text::template::{write_field, write_value};
use crate::pipeline::expr::json_builder::JsonBuilder;

/// Buffers that are reused across rows. They form a tree like the expression, so a result can borrow from its operands.
#[derive(Debug, Default)]
pub struct EvalScratch {
    text: Vec<u8>,
    operands: Vec<EvalScratch>,
    /// The text that the searches of the current row share.
    searched: Option<String>,
}

impl EvalScratch {
    /// An empty buffer for a result, and the scratch of `count` operands.
    fn split_many(&mut self, count: usize) -> (&mut Vec<u8>, &mut [EvalScratch]) {
        if self.operands.len() < count {
            self.operands.resize_with(count, EvalScratch::default);
        }
        self.text.clear();
        (&mut self.text, &mut self.operands[..count])
    }

    fn split<const N: usize>(&mut self) -> (&mut Vec<u8>, &mut [EvalScratch; N]) {
        let (text, operands) = self.split_many(N);
        (text, operands.try_into().expect("there are N operands"))
    }
}

impl ValueExpr {
    /// Computes the value for a row; `None` if it is missing. Text has no escapes.
    pub fn eval<'a>(
        &'a self,
        batch: &'a Batch,
        row: usize,
        scratch: &'a mut EvalScratch,
    ) -> Option<Value<'a>> {
        let event = Event { batch, index: row };
        let value = eval_term(&self.root, event, scratch);
        if value.is_none() && matches!(self.root.kind, TermKind::Arithmetic(..)) {
            note_operands(&self.root, event);
        }
        value
    }
}

impl Expr {
    /// Whether a row satisfies the condition.
    pub fn eval(&self, batch: &Batch, row: usize, scratch: &mut EvalScratch) -> bool {
        scratch.searched = None;
        eval_node(&self.root, batch, row, scratch)
    }

    /// Whether the evaluation for a row gets as far as a field that `is_wanted`.
    pub fn reaches(
        &self,
        event: Event<'_>,
        scratch: &mut EvalScratch,
        is_wanted: &dyn Fn(Field) -> bool,
    ) -> bool {
        reaches(&self.root, event, scratch, is_wanted)
    }

    /// Like [`Expr::eval`], in three-valued logic: `None` if the result depends on a missing value.
    pub fn decide(&self, batch: &Batch, row: usize, scratch: &mut EvalScratch) -> Option<bool> {
        decide_node(&self.root, Event { batch, index: row }, scratch)
    }
}

fn reaches(
    node: &ExprNode,
    event: Event<'_>,
    scratch: &mut EvalScratch,
    is_wanted: &dyn Fn(Field) -> bool,
) -> bool {
    match node {
        ExprNode::Or(nodes) | ExprNode::And(nodes) => {
            for operand in nodes {
                if reaches(operand, event, scratch, is_wanted) {
                    return true;
                }
                if eval_node(operand, event.batch, event.index, scratch) == matches!(node, ExprNode::Or(_)) {
                    break;
                }
            }
            false
        }
        ExprNode::Not(node) => reaches(node, event, scratch, is_wanted),
        _ => {
            let mut is_reached = false;
            node.visit_fields(&mut |name, _| is_reached |= is_wanted(name.field));
            is_reached
        }
    }
}

fn decide_node(node: &ExprNode, event: Event<'_>, scratch: &mut EvalScratch) -> Option<bool> {
    let is_known = match node {
        ExprNode::Or(nodes) | ExprNode::And(nodes) => {
            let decisive = Some(matches!(node, ExprNode::Or(_)));
            let results = Vec::from_iter(nodes.iter().map(|node| decide_node(node, event, scratch)));
            let opposite = decisive.map(|decisive| !decisive).filter(|_| !results.contains(&None));
            return if results.contains(&decisive) { decisive } else { opposite };
        }
        ExprNode::Not(node) => return decide_node(node, event, scratch).map(|holds| !holds),
        ExprNode::Relate(relation) => {
            [&relation.left, &relation.right].iter().all(|side| eval_term(side, event, scratch).is_some())
        }
        ExprNode::Exists(_) | ExprNode::Search(_) | ExprNode::Bad => true,
        ExprNode::Is(name) => value_of(name, event.batch, event.index) != Value::Missing,
        ExprNode::Compare(compare) if compare.subject.field == Field::ID => true,
        ExprNode::Compare(compare) => value_of(&compare.subject, event.batch, event.index) != Value::Missing,
        ExprNode::CompareTerm(compare) => eval_term(&compare.subject, event, scratch).is_some(),
        ExprNode::Term(term) => eval_term(term, event, scratch).is_some(),
    };
    is_known.then(|| eval_node(node, event.batch, event.index, scratch))
}

fn eval_node(node: &ExprNode, batch: &Batch, row: usize, scratch: &mut EvalScratch) -> bool {
    match node {
        ExprNode::Or(nodes) => nodes.iter().any(|node| eval_node(node, batch, row, scratch)),
        ExprNode::And(nodes) => nodes.iter().all(|node| eval_node(node, batch, row, scratch)),
        ExprNode::Not(node) => !eval_node(node, batch, row, scratch),
        ExprNode::Exists(name) => {
            let exists = batch.has_value(row, name.field, name.name_in_record());
            name.count.get().inspect(|count| count.note(exists));
            exists
        }
        ExprNode::Is(name) => match value_of(name, batch, row) {
            Value::Bool(is) => is,
            Value::Text(text) | Value::Escaped(text) => text == b"true",
            _ => false,
        },
        ExprNode::Compare(compare) if compare.subject.field == Field::ID => {
            let id = hex_digits(Event { batch, index: row }.id());
            eval_comparison(Value::Text(&id), compare, scratch).unwrap_or(compare.op.is_negative())
        }
        ExprNode::Compare(compare) => {
            let value = compared_value(compare, batch, row);
            eval_comparison(value, compare, scratch).unwrap_or_else(|| {
                compare
                    .subject
                    .count
                    .get()
                    .inspect(|count| count.note_other_type(value, wants_quantity(compare)));
                compare.op.is_negative()
            })
        }
        ExprNode::CompareTerm(compare) => {
            let (event, (_, [subject, rest])) = (Event { batch, index: row }, scratch.split());
            let value = eval_term(&compare.subject, event, subject).unwrap_or(Value::Missing);
            let holds = eval_comparison(value, compare, rest);
            if holds.is_none() || value == Value::Missing && wants_quantity(compare) {
                note_other_type(&[&compare.subject], event, wants_quantity(compare));
            }
            holds.unwrap_or(compare.op.is_negative())
        }
        ExprNode::Relate(relation) => {
            let event = Event { batch, index: row };
            eval_relation(relation, event, scratch).unwrap_or_else(|| {
                note_other_type(&[&relation.left, &relation.right], event, true);
                relation.op.is_negative()
            })
        }
        ExprNode::Search(search) => {
            let text = scratch.searched.get_or_insert_with(|| (search.text_of)(&Event { batch, index: row }));
            search.pattern.is_match(text)
        }
        ExprNode::Term(term) => {
            matches!(
                eval_term(term, Event { batch, index: row }, scratch),
                Some(Value::Bool(true) | Value::Text(b"true"))
            )
        }
        ExprNode::Bad => false,
    }
}

#[inline]
fn value_of<'a>(name: &FieldRef, batch: &'a Batch, row: usize) -> Value<'a> {
    let value = batch.value_named(row, name.field, name.name_in_record());
    name.count.get().inspect(|count| count.note(!matches!(value, Value::Missing)));
    value
}

#[inline]
fn compared_value<'a>(compare: &Comparison<FieldRef>, batch: &'a Batch, row: usize) -> Value<'a> {
    if compare.subject.field.is_export_key() {
        return exported_value(compare, batch, row);
    }
    plain_user(&compare.subject, value_of(&compare.subject, batch, row))
}

/// Takes the id in place of an object `user`.
#[inline]
fn plain_user<'a>(name: &FieldRef, value: Value<'a>) -> Value<'a> {
    if matches!(value, Value::Json([b'{', ..])) && name.name_in_record() == USER {
        id_of_user(value)
    } else {
        value
    }
}

fn wants_quantity<S>(compare: &Comparison<S>) -> bool {
    use LiteralValue::{Duration, Float, Int, Size};
    compare.literals.iter().all(|literal| matches!(literal.value, Int(_) | Float(_) | Duration(_) | Size(_)))
}

/// Counts a comparison that has failed although the event has all of its fields. The first watched one takes the blame.
#[cold]
fn note_other_type(sides: &[&Term], event: Event<'_>, wants_quantity: bool) {
    let (mut blamed, mut has_all) = (None, true);
    for side in sides {
        side.visit_fields(&mut |name, role| {
            let value = event.batch.value_named(event.index, name.field, &name.text);
            has_all &= value != Value::Missing || role != FieldRole::Read;
            let count = name.count.get().filter(|_| value != Value::Missing);
            blamed = blamed.or(count.map(|count| (count, value)));
        });
    }
    if let Some((count, value)) = blamed.filter(|_| has_all) {
        count.note_other_type(value, wants_quantity);
    }
}

/// Counts the texts that are no quantities, after a calculation has failed.
#[cold]
fn note_operands(term: &Term, event: Event<'_>) {
    let TermKind::Arithmetic(first, rest) = &term.kind else { return };
    for operand in rest.iter().map(|(_, term)| term).chain([&**first]).filter(|_| !joins_text(first, rest)) {
        if let TermKind::Field(name) = &operand.kind
            && let Some(count) = name.count.get()
            && let Some(value @ Value::Text(_)) =
                plain(value_of(name, event.batch, event.index), &mut Vec::new())
            && quantity(value).is_none()
            && rest.iter().any(|(op, _)| *op != Operator::Add)
        {
            count.note_other_type(value, true);
        }
    }
}

/// `None` if the value is of a type that the literals cannot be compared with.
fn eval_comparison<S>(value: Value<'_>, compare: &Comparison<S>, scratch: &mut EvalScratch) -> Option<bool> {
    let value = match value {
        Value::Missing => return Some(compare.holds_if_missing()),
        Value::Escaped(text) if memchr::memchr(b'\\', text).is_some() => {
            scratch.text.clear();
            escape::unescape_into(text, &mut scratch.text);
            Value::Text(&scratch.text)
        }
        Value::Escaped(text) => Value::Text(text),
        other => other,
    };
    if compare.op.is_textual() {
        let (Value::Text(text) | Value::Json(text)) = value else { return None };
        return Some(matches_text(text, compare));
    }
    if !matches!(compare.op, CompareOp::Eq | CompareOp::Ne | CompareOp::In | CompareOp::NotIn) {
        let literal = &compare.literals.first()?.value;
        let order = order_quantities(value, literal.as_value()).or_else(|| order(value, literal))?;
        return Some(satisfies(compare.op, order));
    }

    let (mut is_comparable, mut may_be_number) = (false, false);
    for literal in &compare.literals {
        match (order(value, &literal.value), &literal.value) {
            (Some(Ordering::Equal), _) => return Some(!compare.op.is_negative()),
            // A list or an object is compared as its JSON, which equals no word. Any other value can differ from a word.
            (_, LiteralValue::Text { text, .. }) => {
                is_comparable |= match (value, text.first()) {
                    (Value::Json([bracket @ (b'[' | b'{'), ..]), Some(first)) => first == bracket,
                    _ => true,
                }
            }
            (Some(_), _) => is_comparable = true,
            (None, _) => may_be_number = matches!(value, Value::Text([b'0'..=b'9', ..])),
        }
    }
    (is_comparable && !may_be_number).then_some(compare.op.is_negative())
}

/// The subject of a comparison that uses a name of the JSON output, whose milliseconds also compare with a duration.
fn exported_value<'a>(compare: &Comparison<FieldRef>, batch: &'a Batch, row: usize) -> Value<'a> {
    let value = value_of(&compare.subject, batch, row);
    let has_unit = compare.literals.iter().all(|literal| matches!(literal.value, LiteralValue::Duration(_)));
    if !has_unit || exported_as(&compare.subject.text) != Some(Field::TOOL_DURATION) {
        return value;
    }

    let millis = match value {
        Value::Float(millis) => Some(millis),
        Value::Int(millis) => Some(millis as f64),
        Value::Json(text) | Value::Text(text) => str::from_utf8(text).ok().and_then(|text| text.parse().ok()),
        _ => None,
    };
    millis.map_or(value, |millis| Value::Duration((millis * 1e6).round() as i64))
}

pub(super) fn satisfies(op: CompareOp, order: Ordering) -> bool {
    match op {
        CompareOp::Eq => order.is_eq(),
        CompareOp::Ne => order.is_ne(),
        CompareOp::Lt => order.is_lt(),
        CompareOp::Le => order.is_le(),
        CompareOp::Gt => order.is_gt(),
        _ => order.is_ge(),
    }
}

fn matches_text<S>(text: &[u8], compare: &Comparison<S>) -> bool {
    if let Some(finder) = &compare.finder {
        return finder.find(text).is_some();
    }
    if let Some(regex) = &compare.regex {
        return regex.is_match(&searchable(text));
    }
    let Some(Literal { value: LiteralValue::Text { text: part, .. }, .. }) = compare.literals.first() else {
        return false;
    };
    match compare.op {
        CompareOp::StartsWith => text.starts_with(part),
        _ => text.ends_with(part),
    }
}

/// `None` if the sides cannot be compared.
#[inline(never)]
fn eval_relation(relation: &Relation, event: Event<'_>, scratch: &mut EvalScratch) -> Option<bool> {
    let (buffer, [left, right]) = scratch.split();
    if relation.op.is_textual() {
        let (text, part) =
            (eval_text(&relation.left, event, left)?, eval_text(&relation.right, event, right)?);
        return Some(match relation.op {
            CompareOp::StartsWith => text.starts_with(part),
            CompareOp::EndsWith => text.ends_with(part),
            _ => memchr::memmem::find(text, part).is_some(),
        });
    }

    let (left, right) = (eval_term(&relation.left, event, left), eval_term(&relation.right, event, right));
    let empty = Value::Text(b"");
    match relation.op {
        CompareOp::In | CompareOp::NotIn => {
            let found = elements(right?)?.any(|element| {
                let element = plain(Value::Json(element), buffer).unwrap_or(empty);
                order_values(left.unwrap_or(empty), element) == Some(Ordering::Equal)
            });
            Some(found != relation.op.is_negative())
        }
        // The version 1.10 is not 1.1.
        op @ (CompareOp::Eq | CompareOp::Ne) => {
            Some(satisfies(op, order_values(left.unwrap_or(empty), right.unwrap_or(empty))?))
        }
        op => Some(satisfies(op, order_quantities(left?, right?).or_else(|| order_values(left?, right?))?)),
    }
}

fn eval_term<'a>(term: &'a Term, event: Event<'a>, scratch: &'a mut EvalScratch) -> Option<Value<'a>> {
    match &term.kind {
        TermKind::Literal(literal) => Some(literal.as_value()),
        TermKind::Field(name) if name.field == Field::ID => {
            scratch.text.clear();
            write_field(&event, Field::ID, &mut scratch.text);
            Some(Value::Text(&scratch.text))
        }
        TermKind::Field(name) => plain(value_of(name, event.batch, event.index), &mut scratch.text),
        TermKind::Condition(node) => Some(Value::Bool(eval_node(node, event.batch, event.index, scratch))),
        TermKind::Exists(term) => Some(Value::Bool(eval_term(term, event, scratch).is_some())),
        TermKind::Coalesce(terms) => {
            let (_, operands) = scratch.split_many(terms.len());
            terms.iter().zip(operands).find_map(|(term, scratch)| eval_term(term, event, scratch))
        }
        TermKind::If(arms, otherwise) => {
            let arm =
                arms.iter().find(|(condition, _)| eval_node(condition, event.batch, event.index, scratch));
            eval_term(arm.map_or(otherwise, |(_, result)| result), event, scratch)
        }
        TermKind::Select(term, selectors) => {
            let (buffer, [operand]) = scratch.split();
            plain(selectors.iter().try_fold(eval_term(term, event, operand)?, select)?, buffer)
        }
        TermKind::List(terms) => {
            let (out, [operand]) = scratch.split();
            let mut list = JsonBuilder::list(out);
            for term in terms {
                list.push(eval_term(term, event, operand).unwrap_or(Value::Missing))?;
            }
            Some(list.finish())
        }
        TermKind::Template(terms) => {
            let (out, [operand]) = scratch.split();
            for term in terms {
                write_value(eval_term(term, event, operand).unwrap_or(Value::Missing), out);
                within_limit(out)?;
            }
            Some(Value::Text(out))
        }
        TermKind::Arithmetic(first, rest) => eval_arithmetic(first, rest, event, scratch),
        TermKind::Call(call) => eval_call(call, event, scratch),
    }
}

/// Evaluates a term and converts the result to text.
fn eval_text<'a>(term: &'a Term, event: Event<'a>, scratch: &'a mut EvalScratch) -> Option<&'a [u8]> {
    let (out, [operand, unescaped]) = scratch.split();
    let value = match (&term.kind, eval_term(term, event, operand)?) {
        (TermKind::Field(name), object @ Value::Json(_)) => {
            plain(plain_user(name, object), &mut unescaped.text)?
        }
        (_, value) => value,
    };
    match value {
        Value::Text(text) | Value::Json(text) => Some(text),
        other => {
            write_value(other, out);
            Some(out)
        }
    }
}

fn select<'a>(value: Value<'a>, selector: &Selector) -> Option<Value<'a>> {
    match (selector, value) {
        (Selector::Member(path), Value::Json(object)) => Some(json::get_path(object, path)),
        (Selector::Member(_), _) => None,
        (Selector::Index(index), _) => {
            let mut elements = elements(value)?;
            let base = if *index < 0 { elements.clone().count() as i64 } else { 0 };
            elements.nth(usize::try_from(base + index).ok()?).map(Value::Json)
        }
    }
}

/// The first two operands decide whether a chain joins texts, joins lists or calculates.
fn eval_arithmetic<'a>(
    first: &'a Term,
    rest: &'a [(Operator, Term)],
    event: Event<'a>,
    scratch: &'a mut EvalScratch,
) -> Option<Value<'a>> {
    let (out, [left, right]) = scratch.split();
    let ((op, second), others) = rest.split_first()?;
    let (a, b) = (eval_term(first, event, left)?, eval_term(second, event, right)?);
    let is_sum = rest.iter().all(|(op, _)| *op == Operator::Add);
    if is_sum && (matches!((a, b), (Value::Text(_), Value::Text(_))) || joins_text(first, rest)) {
        write_value(a, out);
        write_value(b, out);
        for (_, term) in others {
            within_limit(out)?;
            write_value(eval_term(term, event, right)?, out);
        }
        return within_limit(out).map(Value::Text);
    }
    if is_sum && matches!(a, Value::Json([b'[', ..])) {
        let mut list = JsonBuilder::list(out);
        list.extend(elements(a)?.chain(elements(b)?).map(Value::Json))?;
        for (_, term) in others {
            list.extend(elements(eval_term(term, event, right)?)?.map(Value::Json))?;
        }
        return Some(list.finish());
    }
    let mut result = arithmetic::apply(a, *op, b)?;
    for (op, term) in others {
        result = arithmetic::apply(result, *op, eval_term(term, event, right)?)?;
    }
    Some(result)
}

fn eval_call<'a>(
    call: &'a FunctionCall,
    event: Event<'a>,
    scratch: &'a mut EvalScratch,
) -> Option<Value<'a>> {
    let (out, operands) = scratch.split_many(call.arguments.len());
    let mut values = [Value::Missing; MAX_ARGUMENTS];
    for (at, (term, scratch)) in call.arguments.iter().zip(operands).enumerate() {
        values[at] = match call.function.parameters[at].1 {
            Parameter::Text => Value::Text(eval_text(term, event, scratch)?),
            Parameter::Constant(_) => continue,
            _ => eval_term(term, event, scratch)?,
        };
    }
    (call.function.run)(&Invocation { values, compiled: &call.compiled, event }, out)
}
