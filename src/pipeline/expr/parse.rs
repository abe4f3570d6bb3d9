//! The expression parser. The grammar, from lowest to highest precedence:
//!
//! ```text
//! expression  = conjunction { "or" conjunction }
//! conjunction = negation { "and" negation }
//! negation    = "not" negation | condition
//! condition   = value [ comparison value ]
//! comparison  = "==" | "=" | "!=" | "<" | "<=" | ">" | ">=" | [ "not" ] "in"
//!             | "contains" | "matches" | "starts_with" | "ends_with"
//! value       = sum { "??" sum }
//! sum         = product { ( "+" | " - " ) product }
//! product     = operand { ( "*" | "/" | "%" ) operand }
//! operand     = "-" operand | atom { "." name | "[" ( integer | text ) "]" }
//! atom        = literal | field | "(" expression ")" | "exists" "(" expression ")"
//!             | function "(" expressions ")" | "[" expressions "]"
//!             | "if" expression "then" expression "else" expression
//! field       = letter { letter | digit | "_" | "-" | "." } | "`" any characters "`"
//! literal     = text | number | level | duration | size | time | "true" | "false"
//! text        = '"' … '"' | "'" … "'"
//! ```
//!
//! `operand` parses values. An invalid condition is reported and skipped up to the next `and`, `or` or `)`.

mod call;
mod literal;
mod operand;

use std::cell::{Cell, RefCell};
use std::ops::Range;

use nom::branch::alt;
use nom::bytes::complete::{tag, take_while, take_while1};
use nom::character::complete::{char, one_of, satisfy};
use nom::combinator::{not, recognize, value};
use nom::multi::separated_list1;
use nom::sequence::{delimited, pair, preceded, terminated};
use nom::{IResult, Parser};

use super::term::{Term, TermKind};
use super::{CompareOp, Comparison, ExprError, ExprNode, FieldRef, LiteralValue, Relation};
use crate::base::config::diagnostic::{Severity, regex_error};
use crate::base::config::suggest;
use crate::base::config::variables::TemplateText;

/// Maximum nesting depth of parentheses and `not`.
const MAX_DEPTH: usize = 64;

/// The parser gives up after this many errors.
const MAX_ERRORS: usize = 20;

type ParseResult<'a, T> = IResult<&'a str, T>;

/// Parses an expression and collects all errors.
pub(super) fn parse(variables: TemplateText<'_>) -> (ExprNode, Vec<ExprError>) {
    let text = variables.text;
    let parser = ExprParser { source: text, problems: RefCell::default(), depth: Cell::new(0), variables };
    let mut nodes = Vec::new();
    let mut rest = text;
    loop {
        let (after, node) = parser.chain(rest);
        nodes.push(node);
        rest = after;
        if rest.is_empty() {
            break;
        }
        // Only an unmatched `)` ends a chain early.
        parser.report(rest, 1, "`)` without `(`", "unmatched", Some("remove it".into()));
        rest = skip_space(&rest[1..]);
        if let Ok((after, _)) = alt((keyword("and"), keyword("or"))).parse(rest) {
            rest = after;
        } else if rest.is_empty() {
            break;
        }
    }
    let root = if nodes.len() == 1 { nodes.remove(0) } else { ExprNode::Bad };
    (root, parser.problems.into_inner())
}

struct ExprParser<'a> {
    source: &'a str,
    problems: RefCell<Vec<ExprError>>,
    depth: Cell<usize>,
    /// The parts of the source that are values of variables.
    variables: TemplateText<'a>,
}

fn skip_space(i: &str) -> &str {
    i.trim_start()
}

fn is_word(c: char) -> bool {
    c.is_alphanumeric() || matches!(c, '_' | '.' | '-' | '@' | '$')
}

fn word(i: &str) -> ParseResult<'_, &str> {
    recognize(pair(satisfy(|c| is_word(c) && c != '-' && c != '.'), take_while(is_word))).parse(skip_space(i))
}

fn keyword<'a>(name: &'static str) -> impl Parser<&'a str, Output = (), Error = nom::error::Error<&'a str>> {
    move |i: &'a str| {
        let (rest, found) = word(i)?;
        if found == name { Ok((rest, ())) } else { fail(i) }
    }
}

fn fail<T>(i: &str) -> ParseResult<'_, T> {
    Err(nom::Err::Error(nom::error::Error::new(i, nom::error::ErrorKind::Verify)))
}

impl<'a> ExprParser<'a> {
    fn offset(&self, rest: &str) -> usize {
        self.source.len() - rest.len()
    }

    fn range(&self, from: &str, to: &str) -> Range<usize> {
        let (start, end) = (self.offset(from), self.offset(to));
        start..start + self.source[start..end].trim_end().len()
    }

    fn report(&self, rest: &str, len: usize, message: impl Into<String>, label: &str, help: Option<String>) {
        let start = self.offset(rest);
        let range = start..start + len;
        let (message, label) = (message.into(), label.to_owned());
        self.problems.borrow_mut().push(ExprError { severity: Severity::Error, range, message, label, help });
    }

    /// Reports and skips invalid input.
    fn skip(
        &self,
        i: &'a str,
        message: impl Into<String>,
        label: &str,
        help: Option<String>,
    ) -> (&'a str, ExprNode) {
        let rest = recover(i);
        self.report(i, self.range(i, rest).len(), message, label, help);
        (rest, ExprNode::Bad)
    }

    /// Parses an expression up to `)` or the end, and reports trailing input.
    fn chain(&self, i: &'a str) -> (&'a str, ExprNode) {
        let (mut i, mut node) = self.or(i);
        loop {
            i = skip_space(i);
            if i.is_empty() || i.starts_with(')') {
                return (i, node);
            }
            let (rest, _) = self.skip(i, "unexpected input", "expected `and`, `or` or the end", None);
            node = ExprNode::Bad;
            i = rest;
            if let Ok((rest, _)) = alt((|i| self.logical_op("and", i), |i| self.logical_op("or", i))).parse(i)
            {
                i = self.or(rest).0;
            }
        }
    }

    fn or(&self, i: &'a str) -> (&'a str, ExprNode) {
        let read: ParseResult<'a, Vec<ExprNode>> =
            separated_list1(|i| self.logical_op("or", i), |i| Ok(self.and(i))).parse(i);
        let (i, mut nodes) = read.expect("invalid conditions parse as `Bad`");
        (i, if nodes.len() == 1 { nodes.remove(0) } else { ExprNode::Or(nodes) })
    }

    fn and(&self, i: &'a str) -> (&'a str, ExprNode) {
        let read: ParseResult<'a, Vec<ExprNode>> =
            separated_list1(|i| self.logical_op("and", i), |i| Ok(self.negation(i))).parse(i);
        let (i, mut nodes) = read.expect("invalid conditions parse as `Bad`");
        (i, if nodes.len() == 1 { nodes.remove(0) } else { ExprNode::And(nodes) })
    }

    /// `and` or `or`; other spellings are reported.
    fn logical_op(&self, name: &'static str, i: &'a str) -> ParseResult<'a, ()> {
        let start = skip_space(i);
        if let Ok(read) = keyword(name).parse(start) {
            return Ok(read);
        }
        let sign = if name == "and" { "&&" } else { "||" };
        let found: ParseResult<'a, &str> = alt((tag(sign), word)).parse(start);
        let (rest, found) = found?;
        if found != sign && !(found.eq_ignore_ascii_case(name)) {
            return fail(i);
        }
        let help = Some(format!("write `{name}`"));
        self.report(start, found.len(), format!("`{found}` is not an operator"), "unknown operator", help);
        Ok((rest, ()))
    }

    fn negation(&self, i: &'a str) -> (&'a str, ExprNode) {
        if self.error_count() >= MAX_ERRORS {
            return ("", ExprNode::Bad);
        }
        let i = skip_space(i);
        let sign: ParseResult<'a, ()> = alt((keyword("not"), value((), keyword("NOT")))).parse(i);
        let rest = match sign {
            Ok((rest, ())) if i.starts_with("not") => rest,
            Ok((rest, ())) => {
                self.report(i, 3, "`NOT` is not an operator", "unknown operator", Some("write `not`".into()));
                rest
            }
            Err(_) if i.starts_with('!') => {
                self.report(i, 1, "`!` is not an operator", "unknown operator", Some("write `not`".into()));
                &i[1..]
            }
            Err(_) => return self.condition(i),
        };
        let (rest, node) = self.nested(i, || self.negation(rest));
        (rest, ExprNode::Not(Box::new(node)))
    }

    /// Parses the construct at `i` one level deeper. At the limit, reports it and skips the rest of the expression.
    fn nested(&self, i: &'a str, parse: impl FnOnce() -> (&'a str, ExprNode)) -> (&'a str, ExprNode) {
        if self.depth.get() == MAX_DEPTH {
            let message = format!("the expression is nested more than {MAX_DEPTH} levels deep");
            self.report(i, 0, message, "too deep", Some("split it over several stages".into()));
            return ("", ExprNode::Bad);
        }
        self.depth.set(self.depth.get() + 1);
        let read = parse();
        self.depth.set(self.depth.get() - 1);
        read
    }

    fn error_count(&self) -> usize {
        self.problems.borrow().len()
    }

    fn condition(&self, i: &'a str) -> (&'a str, ExprNode) {
        let i = skip_space(i);
        if is_boundary(i) {
            let start = if i.is_empty() { &self.source[self.source.trim_end().len()..] } else { i };
            let help = Some("a condition is `field op value`, such as level >= WARN".into());
            let len = word(i).map_or(0, |(_, word)| word.len());
            self.report(start, len, "a condition is missing", "expected here", help);
            return (i, ExprNode::Bad);
        }
        let (after, left) = self.coalesce(i);
        let after = skip_space(after);
        match (self.op(after), left) {
            (Err(_), ExprNode::Is(name)) if matches!(name.as_word(), Some("true" | "false")) => {
                (after, ExprNode::Term(Box::new(Term::from_node(ExprNode::Is(name), self.range(i, after)))))
            }
            (Err(_), left) => (after, left),
            (Ok((rest, None)), _) => (recover(rest), ExprNode::Bad),
            (Ok((rest, Some(op))), left) => self.comparison(i, left, op, self.range(after, rest)),
        }
    }

    /// Parses a field name: a dotted word, or any text in backticks.
    fn name(&self, i: &'a str) -> ParseResult<'a, FieldRef> {
        let i = skip_space(i);
        let quoted = delimited(char('`'), take_while1(|c| c != '`'), char('`'));
        let (rest, text) = alt((quoted, word)).parse(i)?;
        if text.starts_with(|c: char| c.is_ascii_digit()) && !i.starts_with('`') {
            return fail(i);
        }
        let range = self.offset(i)..self.offset(rest);
        Ok((rest, FieldRef::new(text, range)))
    }

    /// Parses the right side of the comparison that starts at `i`.
    fn comparison(
        &self,
        i: &'a str,
        left: ExprNode,
        op: CompareOp,
        op_range: Range<usize>,
    ) -> (&'a str, ExprNode) {
        let range = self.range(i, &self.source[op_range.start..]);
        let (written, right) = (&self.source[range.clone()], skip_space(&self.source[op_range.end..]));
        if self.is_computed(right, op) {
            let (rest, right) = self.term(right, Self::coalesce);
            let relation = Relation { left: Term::from_node(left, range), op, op_range, right };
            return (rest, ExprNode::Relate(Box::new(relation)));
        }
        match left {
            ExprNode::Is(name) => self.with_literals(name, written, op, op_range, ExprNode::Compare),
            ExprNode::Term(term) if matches!(term.kind, TermKind::Literal(_)) => {
                let help = Some("write the field on the left, as in level >= WARN".into());
                self.skip(i, "a condition must start with a field", "not a field", help)
            }
            left => {
                self.with_literals(Term::from_node(left, range), written, op, op_range, ExprNode::CompareTerm)
            }
        }
    }

    /// Parses the literals after an operator. `written` is the text of the subject.
    fn with_literals<S>(
        &self,
        subject: S,
        written: &str,
        op: CompareOp,
        op_range: Range<usize>,
        to_node: fn(Box<Comparison<S>>) -> ExprNode,
    ) -> (&'a str, ExprNode) {
        let rest = skip_space(&self.source[op_range.end..]);
        let (after, literals) = match op {
            CompareOp::In | CompareOp::NotIn => self.list(rest),
            _ => {
                let (after, literal) = self.literal(rest, written, op);
                (after, literal.map(|literal| vec![literal]))
            }
        };
        let Some(literals) = literals else {
            return (after, ExprNode::Bad);
        };
        let mut compare = Comparison { subject, op, op_range, literals, regex: None, finder: None };
        match self.prepare(&mut compare) {
            true => (after, to_node(Box::new(compare))),
            false => (after, ExprNode::Bad),
        }
    }

    /// Compiles the pattern of `matches` or `contains`.
    fn prepare<S>(&self, compare: &mut Comparison<S>) -> bool {
        let literal = &compare.literals[0];
        let LiteralValue::Text { text, .. } = &literal.value else {
            return true;
        };
        if compare.op == CompareOp::Contains {
            compare.finder = Some(memchr::memmem::Finder::new(text).into_owned());
        }
        if compare.op == CompareOp::Matches {
            match regex::bytes::Regex::new(&String::from_utf8_lossy(text)) {
                Ok(regex) => compare.regex = Some(regex),
                Err(error) => {
                    let start = &self.source[literal.range.start..];
                    let (message, help) = regex_error(&error);
                    self.report(start, literal.range.len(), message, "this pattern", help);
                    return false;
                }
            }
        }
        true
    }

    /// Parses an operator. An unsupported one is reported and gives `None`.
    fn op(&self, i: &'a str) -> ParseResult<'a, Option<CompareOp>> {
        let signs = alt((
            value(CompareOp::Eq, terminated(tag("=="), not(one_of("=~")))),
            value(CompareOp::Ne, terminated(tag("!="), not(char('=')))),
            value(CompareOp::Le, tag("<=")),
            value(CompareOp::Ge, tag(">=")),
            value(CompareOp::Lt, terminated(tag("<"), not(char('>')))),
            value(CompareOp::Gt, tag(">")),
            value(CompareOp::Eq, terminated(tag("="), not(one_of("=~<>")))),
        ));
        let words = alt((
            value(CompareOp::Contains, keyword("contains")),
            value(CompareOp::Matches, keyword("matches")),
            value(CompareOp::StartsWith, keyword("starts_with")),
            value(CompareOp::EndsWith, keyword("ends_with")),
            value(CompareOp::In, keyword("in")),
            value(CompareOp::NotIn, preceded(keyword("not"), keyword("in"))),
        ));
        if let Ok((rest, op)) = alt((signs, words)).parse(i) {
            return Ok((rest, Some(op)));
        }
        if let Some(rest) = i.strip_prefix('-') {
            self.report(i, 1, "minus needs blanks on both sides", "here", Some("write a - b".into()));
            return Ok((rest, None));
        }
        let sign: ParseResult<'a, &str> = take_while1(|c| "=!<>~^*+%:".contains(c)).parse(i);
        if let Ok((rest, sign)) = sign {
            let help = if sign.contains('~') { "write `matches`" } else { "write == != < <= > >=" };
            self.report(
                i,
                sign.len(),
                format!("`{sign}` is not an operator"),
                "unknown operator",
                Some(help.into()),
            );
            return Ok((rest, None));
        }
        let (rest, found) = word(i)?;
        if matches!(found.to_ascii_lowercase().as_str(), "and" | "or" | "then" | "else") {
            return fail(i);
        }
        let known = ["contains", "matches", "starts_with", "ends_with", "in", "and", "or", "not in"];
        let help = match found.to_ascii_lowercase().as_str() {
            "like" | "has" | "includes" => Some("did you mean `contains`?".into()),
            "is" | "eq" | "equals" => Some("write ==".into()),
            _ => suggest::help(found, known),
        };
        self.report(i, found.len(), format!("`{found}` is not an operator"), "unknown operator", help);
        Ok((rest, None))
    }
}

fn is_keyword(word: &str) -> bool {
    matches!(
        word,
        "and"
            | "or"
            | "not"
            | "in"
            | "contains"
            | "matches"
            | "starts_with"
            | "ends_with"
            | "AND"
            | "OR"
            | "NOT"
    )
}

/// Whether a condition ends at the start of `i`.
fn is_boundary(i: &str) -> bool {
    i.is_empty()
        || [")", "&&", "||"].iter().any(|sign| i.starts_with(sign))
        || matches!(word(i), Ok((_, "and" | "or")))
}

/// Skips to the next `and`, `or`, `&&`, `||` or `)` outside quotes, where parsing can resume.
fn recover(i: &str) -> &str {
    let mut rest = i;
    let mut quote = None;
    let (mut boundary, mut after_blank) = (true, false);
    while let Some(c) = rest.chars().next() {
        // The first blank of a run has already looked past the others.
        if quote.is_none() && !(after_blank && c.is_whitespace()) {
            let joined =
                boundary && (keyword("and").parse(rest).is_ok() || keyword("or").parse(rest).is_ok());
            if joined || c == ')' || rest.starts_with("&&") || rest.starts_with("||") {
                return rest;
            }
        }
        match quote {
            None if matches!(c, '"' | '\'') => quote = Some(c),
            Some(open) if open == c => quote = None,
            _ => {}
        }
        (boundary, after_blank) = (!is_word(c), c.is_whitespace());
        rest = &rest[c.len_utf8()..];
    }
    rest
}
