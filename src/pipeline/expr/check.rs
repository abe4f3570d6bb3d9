//! Type-checks an expression against the schema of its input.

mod terms;

use std::ops::Range;

use super::{CompareOp, Comparison, Expr, ExprError, ExprNode, FieldRef, Literal, LiteralValue, ValueExpr};
use crate::base::config::diagnostic::Severity;
use crate::base::config::suggest;
use crate::base::event::pod::pod_fields;
use crate::base::event::schema::SchemaField;
use crate::base::event::{Field, FieldType, Level, Schema};
use crate::pipeline::expr::field_refs::unknown_field_warning;

impl Expr {
    /// Returns the errors and warnings for events of this schema.
    pub fn check(&self, schema: &Schema) -> Vec<ExprError> {
        let mut checker = TypeChecker { schema, source: &self.text, problems: Vec::new() };
        checker.condition(&self.root);
        checker.problems
    }
}

impl ValueExpr {
    /// Returns the type of the result, if it is known, and the errors and warnings for events of this schema.
    pub fn check(&self, schema: &Schema) -> (Option<FieldType>, Vec<ExprError>) {
        let mut checker = TypeChecker { schema, source: &self.text, problems: Vec::new() };
        (checker.term(&self.root), checker.problems)
    }
}

struct TypeChecker<'a> {
    schema: &'a Schema,
    source: &'a str,
    problems: Vec<ExprError>,
}

impl TypeChecker<'_> {
    fn condition(&mut self, node: &ExprNode) {
        let (schema, problems) = (self.schema, &mut self.problems);
        match node {
            ExprNode::Or(nodes) | ExprNode::And(nodes) => nodes.iter().for_each(|node| self.condition(node)),
            ExprNode::Not(node) => self.condition(node),
            ExprNode::Exists(name) => {
                type_of(name, schema, problems);
            }
            ExprNode::Is(name) => {
                if let Some(ty) = type_of(name, schema, problems)
                    && ty != FieldType::Bool
                {
                    let message = format!("`{}` is {}, not true or false", name.text, describe(ty));
                    let help = format!("compare it, or write exists({})", name.text);
                    error(problems, &name.range, message, "a bare field must be a boolean", Some(help));
                }
            }
            ExprNode::Compare(compare) => {
                check_compare(
                    compare,
                    &compare.subject.text,
                    type_of(&compare.subject, schema, problems),
                    problems,
                );
            }
            ExprNode::CompareTerm(compare) => {
                let ty = self.term(&compare.subject);
                check_compare(compare, &self.source[compare.subject.range.clone()], ty, &mut self.problems);
            }
            ExprNode::Relate(relation) => self.relation(relation),
            ExprNode::Term(term) => {
                self.expect(
                    term,
                    &[FieldType::Bool],
                    "compare it, as in level >= WARN or message contains \"text\"",
                );
            }
            ExprNode::Search(_) | ExprNode::Bad => {}
        }
    }
}

fn error(
    problems: &mut Vec<ExprError>,
    range: &Range<usize>,
    message: String,
    label: &str,
    help: Option<String>,
) {
    let (range, label) = (range.clone(), label.to_owned());
    problems.push(ExprError { severity: Severity::Error, range, message, label, help });
}

/// The type of a field, if it is known; an unknown field is reported.
fn type_of(name: &FieldRef, schema: &Schema, problems: &mut Vec<ExprError>) -> Option<FieldType> {
    if let Some(found) = schema.get(name.field) {
        // A JSON value may be of any type, and so may the text of a label.
        return (found.ty != FieldType::Json).then_some(found.ty);
    }
    if super::field_refs::exported_field(&name.text, schema).is_some() {
        // A record's own field of that name may have any type.
        return None;
    }
    if schema.open
        && let Some((message, help)) =
            schema.removed_by(&name.text).and_then(|_| unknown_field_warning(&name.text, schema))
    {
        let (range, label) = (name.range.clone(), "no event has it".to_owned());
        problems.push(ExprError { severity: Severity::Warning, range, message, label, help: Some(help) });
        return None;
    }
    let is_window = schema.get(Field::named("window.end")).is_some();
    if let Some(known) = name.field.known() {
        let message = format!("no source or earlier stage sets `{}`", name.text);
        let help = match known.from {
            _ if is_window => Some(format!("add `{}` to `by:` to keep it in window events", name.text)),
            "source" => None,
            _ => Some(known.help(schema.open)),
        };
        let (range, label) = (name.range.clone(), "no event has it".to_owned());
        // With an open schema, the name may refer to a record field.
        let severity = if schema.open { Severity::Warning } else { Severity::Error };
        problems.push(ExprError { severity, range, message, label, help });
        return Some(known.ty);
    }
    let (range, label) = (name.range.clone(), "unknown field".to_owned());
    if schema.open {
        if let Some((message, help)) = unknown_field_warning(&name.text, schema) {
            let severity = Severity::Warning;
            problems.push(ExprError { severity, range, message, label, help: Some(help) });
        }
        return None;
    }
    let is_parent = |parent: &SchemaField| {
        parent.ty == FieldType::Json
            && name.text.strip_prefix(parent.field.name()).is_some_and(|rest| rest.starts_with('.'))
    };
    if !is_window && !name.field.is_label() && schema.iter().any(is_parent) {
        return None;
    }

    let names = schema.names();
    let names = names.iter().map(String::as_str);
    let message = format!("no field `{}`", name.text);
    let here: Vec<&str> = schema.iter().map(|f| f.field.name()).collect();
    let help = match suggest::near_miss(&name.text, names) {
        Some(near) => Some(format!("did you mean `{near}`?")),
        None if schema.edited_by == Some("keep") => {
            Some("add it to `keep`, or put this before `keep`".to_owned())
        }
        None if !is_window && pod_fields().iter().any(|(field, _)| *field == name.field) => {
            Some("read a pod's log with the source `container_files`; record fields are available after `parse: auto`".to_owned())
        }
        None if !is_window && schema.get(Field::LOGGER).is_none() => {
            Some("record fields are available after `parse: auto`".to_owned())
        }
        None => suggest::help(&name.text, here.iter().copied()),
    };
    problems.push(ExprError { severity: Severity::Error, range, message, label, help });
    None
}

/// Checks the literals against the type of the subject.
fn check_compare<S>(
    compare: &Comparison<S>,
    subject: &str,
    ty: Option<FieldType>,
    problems: &mut Vec<ExprError>,
) {
    let op = compare.op;
    if op.is_textual() {
        for literal in &compare.literals {
            if !matches!(literal.value, LiteralValue::Text { .. }) {
                let message = format!("`{}` takes text", op.as_str());
                error(problems, &literal.range, message, "not text", Some("quote it".into()));
            }
        }
        if let Some(ty) = ty
            && ty != FieldType::Text
        {
            let message = format!("`{}` needs text, but `{}` is {}", op.as_str(), subject, describe(ty));
            let help = match ty {
                FieldType::Level => {
                    "write level in [WARN, ERROR], or use level.text, the level as written".to_owned()
                }
                ty => format!("compare it, as in {} {}", subject, example(ty)),
            };
            error(problems, &compare.op_range, message, "for text only", Some(help));
        }
        return;
    }
    let ordered = matches!(op, CompareOp::Lt | CompareOp::Le | CompareOp::Gt | CompareOp::Ge);
    for literal in &compare.literals {
        if let Some(ty) = ty {
            if ordered && ty == FieldType::Bool {
                let message = format!("`{}` is true or false and has no order", subject);
                error(problems, &compare.op_range, message, "needs ordered values", Some("write ==".into()));
                return;
            }
            if !fits(&literal.value, ty) {
                let message = format!(
                    "`{}` is {} and cannot be compared with {}",
                    subject,
                    describe(ty),
                    describe_literal(literal)
                );
                let help = format!("write {} {}", subject, example(ty));
                error(problems, &literal.range, message, &format!("not {}", describe(ty)), Some(help));
            }
        } else if ordered && matches!(literal.value, LiteralValue::Bool(_)) {
            let message = "true and false have no order".to_owned();
            error(problems, &compare.op_range, message, "needs ordered values", Some("write ==".into()));
        } else if fits(&literal.value, FieldType::Int)
            && Field::named(subject).alias_target() == Some(Field::LEVEL)
        {
            problems.push(ExprError {
                severity: Severity::Warning,
                range: literal.range.clone(),
                message: format!("if `{subject}` gives a record its level, it matches no number"),
                label: "a number".to_owned(),
                help: Some("write level >= WARN, or compare int(level.text)".to_owned()),
            });
        }
    }
}

fn fits(literal: &LiteralValue, ty: FieldType) -> bool {
    match ty {
        FieldType::Text => matches!(literal, LiteralValue::Text { .. }),
        FieldType::Level => {
            matches!(literal, LiteralValue::Level(_) | LiteralValue::Text { level: Some(_), .. })
        }
        FieldType::Int | FieldType::Float => matches!(literal, LiteralValue::Int(_) | LiteralValue::Float(_)),
        FieldType::Bool => matches!(literal, LiteralValue::Bool(_)),
        FieldType::Duration => matches!(literal, LiteralValue::Duration(_) | LiteralValue::Int(0)),
        FieldType::Bytes => matches!(literal, LiteralValue::Size(_) | LiteralValue::Int(_)),
        FieldType::Time => {
            matches!(literal, LiteralValue::Time(_) | LiteralValue::Text { time: Some(_), .. })
        }
        FieldType::Json => true,
    }
}

fn describe(ty: FieldType) -> &'static str {
    match ty {
        FieldType::Text => "text",
        FieldType::Int => "a whole number",
        FieldType::Float => "a number",
        FieldType::Bool => "true or false",
        FieldType::Level => "a level",
        FieldType::Time => "a time",
        FieldType::Duration => "a duration",
        FieldType::Bytes => "a size",
        FieldType::Json => "a list or object",
    }
}

fn describe_literal(literal: &Literal) -> String {
    match &literal.value {
        LiteralValue::Text { text, .. } => format!("the text \"{}\"", String::from_utf8_lossy(text)),
        LiteralValue::Level(level) => format!("the level {level}"),
        LiteralValue::Int(n) => format!("the number {n}"),
        LiteralValue::Float(n) => format!("the number {n}"),
        LiteralValue::Bool(b) => b.to_string(),
        LiteralValue::Duration(_) => "a duration".to_owned(),
        LiteralValue::Size(_) => "a size".to_owned(),
        LiteralValue::Time(_) => "a time".to_owned(),
    }
}

fn example(ty: FieldType) -> String {
    match ty {
        FieldType::Text => "== \"text\" (in quotes)".to_owned(),
        FieldType::Int | FieldType::Float => "> 100".to_owned(),
        FieldType::Bool => "== true".to_owned(),
        FieldType::Level => format!(">= {}", Level::Warn),
        FieldType::Time => ">= 2026-01-27T16:47Z".to_owned(),
        FieldType::Duration => "> 500ms".to_owned(),
        FieldType::Bytes => "> 4MiB".to_owned(),
        FieldType::Json => "== \"text\"".to_owned(),
    }
}
