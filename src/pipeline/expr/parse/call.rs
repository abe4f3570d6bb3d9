//! Parses function calls and compiles their literal arguments.

use std::ops::Range;

use super::{ExprParser, recover, skip_space};
use crate::base::config::suggest;
use crate::base::text::template::{Template, TemplatePiece};
use crate::pipeline::expr::functions::{CompiledArguments, ConstantKind, FUNCTIONS, Function, Parameter};
use crate::pipeline::expr::term::{FunctionCall, Term, TermKind};
use crate::pipeline::expr::{ExprNode, FieldRef, LiteralValue};

/// A location, a message and its help.
type ArgumentError = (Range<usize>, (String, Option<String>));

impl<'a> ExprParser<'a> {
    /// Parses the `exists` at `i`; `open` is the input after the keyword.
    pub(super) fn exists(&self, i: &'a str, open: &'a str) -> (&'a str, ExprNode) {
        if let Some(Ok((rest, name))) = open.strip_prefix('(').map(|inside| self.name(inside))
            && let Some(rest) = skip_space(rest).strip_prefix(')')
        {
            return (rest, ExprNode::Exists(name));
        }
        self.nested(i, || {
            let (rest, items) =
                if open.starts_with('(') { self.items(open, ')') } else { (recover(open), Some(Vec::new())) };
            let Some(mut items) = items else { return (rest, ExprNode::Bad) };
            if items.len() == 1 && !matches!(items[0].kind, TermKind::Literal(_)) {
                return self.node(i, rest, TermKind::Exists(Box::new(items.remove(0))));
            }
            let help = Some("write exists(tool.name)".into());
            self.report(i, self.range(i, rest).len(), "`exists` takes one field", "here", help);
            (rest, ExprNode::Bad)
        })
    }

    /// Parses the call of `name` at `i`.
    pub(super) fn call(&self, i: &'a str, name: &str) -> (&'a str, ExprNode) {
        let (rest, arguments) = self.items(&i[name.len()..], ')');
        if let ("now", Some([]), Some(now)) = (name, arguments.as_deref(), crate::pipeline::expr::NOW.get()) {
            return self.node(i, rest, TermKind::Literal(LiteralValue::Time(*now)));
        }
        let Some(function) = FUNCTIONS.iter().find(|function| function.name == name) else {
            let help = match name {
                "contains" | "matches" | "starts_with" | "ends_with" => {
                    Some(format!("write message {name} \"text\""))
                }
                "now" => Some("now() exists in `query`, `analyze`, and `logs` without --follow".to_owned()),
                "ago" => Some("write now() - 1h".to_owned()),
                "bin" | "bucket" | "span" | "time_bucket" | "date_trunc" => {
                    Some("write the duration alone, as in: stats count() by 1h".to_owned())
                }
                "ispresent" | "isnotnull" => Some("write exists(FIELD)".to_owned()),
                _ => suggest::help(name, FUNCTIONS.iter().map(|function| function.name)),
            };
            self.report(i, name.len(), format!("unknown function `{name}`"), "not a function", help);
            return (rest, ExprNode::Bad);
        };
        let Some(arguments) = arguments else { return (rest, ExprNode::Bad) };
        match compile(function, arguments, self.range(i, rest)) {
            Ok(call) => self.node(i, rest, TermKind::Call(Box::new(call))),
            Err((range, (message, help))) => {
                self.report(&self.source[range.start..], range.len(), message, "here", help);
                (rest, ExprNode::Bad)
            }
        }
    }
}

fn compile(
    function: &'static Function,
    mut arguments: Vec<Term>,
    range: Range<usize>,
) -> Result<FunctionCall, ArgumentError> {
    if function
        .parameters
        .len()
        .checked_sub(arguments.len())
        .is_none_or(|omitted| omitted > function.optional)
    {
        let message = format!("wrong number of arguments for `{}`", function.name);
        return Err((range, (message, Some(format!("write {}", function.signature())))));
    }
    let mut compiled = CompiledArguments::default();
    for (at, &(name, parameter)) in function.parameters.iter().enumerate() {
        let not_literal = |term: &Term| {
            let message = format!("the argument `{name}` of `{}` must be text in quotes", function.name);
            (term.range.clone(), (message, Some(format!("for example {}", function.example.0))))
        };
        match (parameter, arguments.get(at)) {
            (Parameter::Template, Some(term)) => {
                arguments[at].kind = template(term.as_text().ok_or_else(|| not_literal(term))?, &term.range)?;
            }
            (Parameter::Constant(kind), Some(argument)) => {
                let terms = match &argument.kind {
                    TermKind::List(items) if kind == ConstantKind::Networks => items,
                    _ => std::slice::from_ref(argument),
                };
                for term in terms {
                    let text = match term.kind {
                        TermKind::Literal(LiteralValue::Int(group)) => &group.to_string(),
                        _ => term.as_text().ok_or_else(|| not_literal(term))?,
                    };
                    compiled.add(kind, text).map_err(|error| (term.range.clone(), error))?;
                }
            }
            (Parameter::Constant(kind @ ConstantKind::Group), None) => {
                compiled.add(kind, "1").map_err(|error| (arguments[at - 1].range.clone(), error))?;
            }
            _ => {}
        }
    }
    Ok(FunctionCall { function, arguments, compiled })
}

/// Splits the text of the literal at `literal` into texts and fields.
fn template(text: &str, literal: &Range<usize>) -> Result<TermKind, ArgumentError> {
    // Escapes shift the offsets, so a literal that has any is underlined as a whole.
    let locate = |part: Range<usize>| match literal.len() == text.len() + 2 {
        true => literal.start + 1 + part.start..literal.start + 1 + part.end,
        false => literal.clone(),
    };
    let template = Template::parse(text).map_err(|(part, message)| (locate(part), (message, None)))?;
    let kinds = template.pieces().iter().map(|piece| match piece {
        TemplatePiece::Text(text) => TermKind::Literal(LiteralValue::text(text.to_owned())),
        TemplatePiece::Field(field, part) => {
            TermKind::Field(FieldRef::new(field.name(), locate(part.clone())))
        }
    });
    Ok(TermKind::Template(kinds.map(|kind| Term { kind, range: literal.clone() }).collect()))
}
