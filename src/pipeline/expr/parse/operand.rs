//! Parses values. The grammar, from lowest to highest precedence:
//!
//! ```text
//! value   = sum { "??" sum }
//! sum     = product { ( "+" | " - " ) product }
//! product = operand { ( "*" | "/" | "%" ) operand }
//! operand = "-" operand | atom { "." name | "[" ( integer | text ) "]" }
//! atom    = literal | field | call | list | "(" expression ")" | "if" expression "then" expression "else" expression
//! ```
//!
//! A rule that finds no operator returns its operand's node, so a plain condition contains no terms.

use nom::Parser;

use super::{ExprParser, is_boundary, is_keyword, is_word, keyword, recover, skip_space, word};
use crate::base::event::{Level, escape};
use crate::pipeline::expr::arithmetic::Operator;
use crate::pipeline::expr::term::{Selector, Term, TermKind};
use crate::pipeline::expr::{CompareOp, ExprNode, LiteralValue};

const SUM: &[Operator] = &[Operator::Add, Operator::Subtract];
const PRODUCT: &[Operator] = &[Operator::Multiply, Operator::Divide, Operator::Remainder];

type Rule<'a> = fn(&ExprParser<'a>, &'a str) -> (&'a str, ExprNode);

impl<'a> ExprParser<'a> {
    /// Applies a rule and uses its result as a value.
    pub(super) fn term(&self, i: &'a str, rule: Rule<'a>) -> (&'a str, Term) {
        let i = skip_space(i);
        let (rest, node) = if is_boundary(i) { self.missing_value(i) } else { rule(self, i) };
        (rest, Term::from_node(node, self.range(i, rest)))
    }

    /// The node of a value that extends from `i` to `rest`.
    pub(super) fn node(&self, i: &'a str, rest: &'a str, kind: TermKind) -> (&'a str, ExprNode) {
        (rest, ExprNode::Term(Box::new(Term { kind, range: self.range(i, rest) })))
    }

    fn missing_value(&self, i: &'a str) -> (&'a str, ExprNode) {
        let help = Some("write a field, a number, a function call or text in quotes".into());
        self.skip(i, "a value is missing", "expected here", help)
    }

    /// Whether the right side of a comparison is more than a literal. `read_file` and `tools/call` are not: they are
    /// reported as text without quotes.
    pub(super) fn is_computed(&self, i: &'a str, op: CompareOp) -> bool {
        let continues = |rest: &'a str| {
            skip_space(rest).starts_with("??")
                || self.operator(rest, SUM).or(self.operator(rest, PRODUCT)).is_some()
        };
        let unsigned = i.strip_prefix('-').unwrap_or(i);
        if let Some((rest, _)) = self.quoted(i) {
            return continues(rest);
        }
        if unsigned.starts_with(|c: char| c.is_ascii_digit()) {
            let (token, rest) = split_number(unsigned);
            return continues(rest) && self.bare(token, "", op).is_ok();
        }
        let Ok((rest, name)) = word(unsigned) else { return unsigned.starts_with(['(', '`']) };
        let is_list =
            matches!(op, CompareOp::In | CompareOp::NotIn) && Level::parse(name.as_bytes()).is_none();
        is_list
            || rest.starts_with(['(', '['])
            || rest.starts_with(char::is_whitespace) && continues(rest)
            || after_if(i).is_some()
    }

    pub(super) fn coalesce(&self, i: &'a str) -> (&'a str, ExprNode) {
        let (mut rest, first) = self.sum(i);
        if !skip_space(rest).starts_with("??") {
            return (rest, first);
        }
        let mut terms = vec![Term::from_node(first, self.range(i, rest))];
        while let Some(next) = skip_space(rest).strip_prefix("??") {
            let (after, term) = self.term(next, Self::sum);
            terms.push(term);
            rest = after;
        }
        self.node(i, rest, TermKind::Coalesce(terms))
    }

    fn sum(&self, i: &'a str) -> (&'a str, ExprNode) {
        self.arithmetic(i, SUM, |parser, i| parser.arithmetic(i, PRODUCT, Self::operand))
    }

    fn arithmetic(&self, i: &'a str, operators: &[Operator], operand: Rule<'a>) -> (&'a str, ExprNode) {
        let (mut rest, first) = operand(self, i);
        let (range, mut others) = (self.range(i, rest), Vec::new());
        while let Some((next, op)) = self.operator(rest, operators) {
            let (after, term) = self.term(next, operand);
            others.push((op, term));
            rest = after;
        }
        if others.is_empty() {
            return (rest, first);
        }
        self.node(i, rest, TermKind::Arithmetic(Box::new(Term::from_node(first, range)), others))
    }

    fn operator(&self, i: &'a str, operators: &[Operator]) -> Option<(&'a str, Operator)> {
        let i = skip_space(i);
        let (rest, op) = operators.iter().find_map(|op| Some((i.strip_prefix(op.sign())?, *op)))?;
        let has_blanks = self.source[..self.offset(i)].ends_with(char::is_whitespace)
            && rest.starts_with(char::is_whitespace);
        (op != Operator::Subtract || has_blanks).then_some((rest, op))
    }

    fn operand(&self, i: &'a str) -> (&'a str, ExprNode) {
        if let Some(unsigned) = i.strip_prefix('-') {
            return self.nested(i, || {
                let (rest, term) = self.term(unsigned, Self::operand);
                let sign =
                    Term { kind: TermKind::Literal(LiteralValue::Int(-1)), range: self.range(i, unsigned) };
                self.node(i, rest, TermKind::Arithmetic(Box::new(sign), vec![(Operator::Multiply, term)]))
            });
        }
        let (mut rest, atom) = self.atom(i);
        let (range, mut selectors) = (self.range(i, rest), Vec::new());
        while rest.starts_with(['.', '[']) {
            let Some((after, selector)) = self.selector(rest) else {
                return self.skip(
                    rest,
                    "invalid index",
                    "here",
                    Some("write [0], [-1], [\"name\"] or .name".into()),
                );
            };
            selectors.push(selector);
            rest = after;
        }
        if selectors.is_empty() {
            return (rest, atom);
        }
        self.node(i, rest, TermKind::Select(Box::new(Term::from_node(atom, range)), selectors))
    }

    fn selector(&self, i: &'a str) -> Option<(&'a str, Selector)> {
        let Some(inside) = i.strip_prefix('[').map(skip_space) else {
            return word(&i[1..]).ok().map(|(rest, name)| (rest, Selector::Member(name.into())));
        };
        let (rest, selector) = match self.quoted(inside) {
            Some((rest, name)) => {
                let mut path = Vec::new();
                escape::escape_into(name.as_bytes(), &mut path);
                (rest, Selector::Member(path))
            }
            None => {
                let (digits, rest) = split_number(inside);
                (rest, Selector::Index(digits.parse().ok()?))
            }
        };
        Some((skip_space(rest).strip_prefix(']')?, selector))
    }

    fn atom(&self, i: &'a str) -> (&'a str, ExprNode) {
        match i.chars().next() {
            Some('(') => self.nested(i, || self.parenthesised(i)),
            Some('[') => self.nested(i, || match self.items(i, ']') {
                (rest, Some(items)) => self.node(i, rest, TermKind::List(items)),
                (rest, None) => (rest, ExprNode::Bad),
            }),
            Some('"' | '\'') => match self.literal(i, "", CompareOp::Eq) {
                (rest, Some(literal)) => self.node(i, rest, TermKind::Literal(literal.value)),
                (rest, None) => (rest, ExprNode::Bad),
            },
            Some('0'..='9') => self.number(i),
            _ if after_if(i).is_some() => self.nested(i, || self.conditional(i)),
            _ => match word(i) {
                Ok((rest, name)) if is_keyword(name) && !rest.starts_with('(') => self.missing_value(i),
                Ok((rest, "exists")) => self.exists(i, skip_space(rest)),
                Ok((rest, name)) if rest.starts_with('(') => self.nested(i, || self.call(i, name)),
                _ => self
                    .name(i)
                    .map_or_else(|_| self.missing_value(i), |(rest, name)| (rest, ExprNode::Is(name))),
            },
        }
    }

    fn number(&self, i: &'a str) -> (&'a str, ExprNode) {
        let (token, rest) = split_number(i);
        match self.bare(token, "", CompareOp::Lt) {
            Ok(value) => self.node(i, rest, TermKind::Literal(value)),
            Err((message, help)) => {
                self.report(i, token.len(), message, "invalid value", help);
                (rest, ExprNode::Bad)
            }
        }
    }

    fn parenthesised(&self, i: &'a str) -> (&'a str, ExprNode) {
        let before = self.error_count();
        let (rest, node) = self.chain(&i[1..]);
        if let Some(rest) = rest.strip_prefix(')') {
            return (rest, node);
        }
        // Error recovery may have skipped the closing parenthesis.
        if self.error_count() == before {
            self.report(i, 1, "`(` is not closed", "opened here", Some("close it".into()));
        }
        (rest, ExprNode::Bad)
    }

    /// Parses the values between the bracket at `i` and `close`; `None` after an error.
    pub(super) fn items(&self, i: &'a str, close: char) -> (&'a str, Option<Vec<Term>>) {
        let (before, mut items, mut rest) = (self.error_count(), Vec::new(), skip_space(&i[1..]));
        while !rest.starts_with(close) {
            let (after, item) = self.term(rest, Self::or);
            items.push(item);
            rest = skip_space(after);
            let Some(next) = rest.strip_prefix(',') else { break };
            rest = skip_space(next);
        }
        if !rest.starts_with(close) {
            if self.error_count() == before {
                let help = Some(format!("separate values with `,` and end with `{close}`"));
                self.report(i, 1, format!("`{}` is not closed", &i[..1]), "opened here", help);
            }
            rest = recover(rest);
        }
        (rest.strip_prefix(close).unwrap_or(rest), (self.error_count() == before).then_some(items))
    }

    fn conditional(&self, i: &'a str) -> (&'a str, ExprNode) {
        let (before, mut arms, mut rest) = (self.error_count(), Vec::new(), i);
        let incomplete = |start: &str, missing: &str| {
            if self.error_count() == before {
                let help = Some("write if CONDITION then VALUE else VALUE".into());
                self.report(start, 2, format!("`if` without `{missing}`"), "incomplete", help);
            }
            ("", ExprNode::Bad)
        };
        while let Some(next) = after_if(rest) {
            let (after, condition) = self.or(next);
            let Ok((next, ())) = keyword("then").parse(after) else { return incomplete(rest, "then") };
            let (after, result) = self.term(next, Self::or);
            let Ok((next, ())) = keyword("else").parse(after) else { return incomplete(rest, "else") };
            arms.push((condition, result));
            rest = skip_space(next);
        }
        let (rest, otherwise) = self.term(rest, Self::or);
        self.node(i, rest, TermKind::If(arms, Box::new(otherwise)))
    }
}

/// The input after a leading `if` that starts a conditional. Before an operator, `if` is a field.
fn after_if(i: &str) -> Option<&str> {
    let rest = skip_space(keyword("if").parse(i).ok()?.0);
    let starts_condition = match word(rest) {
        Ok((after, "not")) => keyword("in").parse(after).is_err(),
        Ok((_, next)) => !is_keyword(next),
        Err(_) => rest.starts_with(['(', '`', '"', '\'', '-']) && !rest.starts_with("- "),
    };
    starts_condition.then_some(rest)
}

/// Splits off a number with its unit, or a time. `+` belongs to it only in an exponent or a zone.
fn split_number(i: &str) -> (&str, &str) {
    let (mut previous, mut has_clock) = (' ', false);
    let end = i.find(|c| {
        has_clock |= c == ':';
        let is_part = is_word(c) || c == ':' || c == '+' && (has_clock || matches!(previous, 'e' | 'E'));
        previous = c;
        !is_part
    });
    let end = end.unwrap_or(i.len());
    i.split_at(end + usize::from(is_percent_sign(&i[end..])))
}

/// Whether the input after a number starts with its unit `%`. Before an operand, `%` is the remainder.
pub(super) fn is_percent_sign(i: &str) -> bool {
    let Some(rest) = i.strip_prefix('%') else { return false };
    match word(rest) {
        Ok((_, next)) => is_keyword(next) || matches!(next, "then" | "else"),
        Err(_) => rest.starts_with(" - ") || !skip_space(rest).starts_with(['(', '[', '`', '"', '\'', '-']),
    }
}
