//! Derives what a record must have to satisfy a condition.

use super::eval::satisfies;
use super::{CompareOp, Comparison, Expr, ExprNode, FieldRef, Literal, LiteralValue};
use crate::base::event::field::root_name;
use crate::base::event::schema::SchemaField;
use crate::base::event::{Field, Level, Schema, is_from_labels};
use crate::pipeline::skipping::{Requirement, SearchTerms, StageLiterals};

/// The stages between `parse` and a condition.
#[derive(Clone, Copy)]
pub struct Upstream<'a> {
    /// Names the stage that sets each field.
    pub schema: &'a Schema,
    /// Returns such a stage's required literals.
    pub stage_literals: StageLiterals<'a>,
}

impl Upstream<'_> {
    /// The search terms of a requirement for records as they are parsed, before any stage assigns fields.
    pub fn terms_of(requirement: impl FnOnce(Upstream<'_>) -> Requirement) -> SearchTerms {
        let mut parsed = Schema::default();
        parsed.open = true;
        requirement(Upstream { schema: &parsed, stage_literals: &|_| None }).to_terms()
    }
}

impl Expr {
    /// The requirement of the records that meet the condition.
    pub fn requirement(&self, upstream: Upstream<'_>) -> Requirement {
        of_node(&self.root, upstream)
    }

    /// The terms of the parsed records that meet the condition.
    pub fn search_terms(&self) -> SearchTerms {
        Upstream::terms_of(|upstream| self.requirement(upstream))
    }
}

fn of_node(node: &ExprNode, upstream: Upstream<'_>) -> Requirement {
    match node {
        ExprNode::Or(nodes) => Requirement::Any(nodes.iter().map(|node| of_node(node, upstream)).collect()),
        ExprNode::And(nodes) => Requirement::All(nodes.iter().map(|node| of_node(node, upstream)).collect()),
        ExprNode::Not(_) => Requirement::Unknown("`not` matches records that lack a literal".into()),
        ExprNode::Exists(name) | ExprNode::Is(name) if name.field == Field::LEVEL => {
            Requirement::Level(Level::ALL.into())
        }
        ExprNode::Exists(name) | ExprNode::Is(name) => of_producer(name, upstream),
        ExprNode::Compare(compare) => of_comparison(compare, upstream),
        ExprNode::CompareTerm(_) | ExprNode::Relate(_) | ExprNode::Term(_) | ExprNode::Search(_) => {
            Requirement::Unknown("a computed value is not in the text".into())
        }
        ExprNode::Bad => Requirement::Unknown("the condition is invalid".into()),
    }
}

/// For a field that is not in the line's text, the requirement of the stage that sets it.
fn of_producer(name: &FieldRef, upstream: Upstream<'_>) -> Requirement {
    if name.field.is_label() {
        return Requirement::Unknown(format!("`{}` comes from the container, not from the text", name.text));
    }
    if name.field.is_pattern() {
        return Requirement::Unknown(format!("`{}` is computed from the message", name.text));
    }
    let Some(known) = upstream.schema.get(name.field) else {
        return Requirement::Unknown(format!("`{}` may be a field of any record", name.text));
    };

    match (upstream.stage_literals)(&known.from) {
        Some(literals) => {
            Requirement::Any(vec![Requirement::Stage(literals.texts), Requirement::Level(literals.levels)])
        }
        None => {
            Requirement::Unknown(format!("`{}` comes from `{}`, not from the text", name.text, known.from))
        }
    }
}

fn of_comparison(compare: &Comparison, upstream: Upstream<'_>) -> Requirement {
    let name = &compare.subject;
    if compare.holds_if_missing() {
        return Requirement::Unknown(format!("a record without `{}` matches", name.text));
    }
    if name.field == Field::LEVEL {
        return Requirement::Level(
            Level::ALL.into_iter().filter(|level| level_passes(*level, compare)).collect(),
        );
    }
    if name.field == Field::DEPLOYMENT && matches!(compare.op, CompareOp::Eq | CompareOp::In) {
        let servers =
            of_values(compare, |name| Requirement::Server(String::from_utf8_lossy(name).into_owned()));
        return Requirement::All(vec![servers, of_producer(name, upstream)]);
    }
    if !is_verbatim(name, upstream.schema) {
        return of_producer(name, upstream);
    }
    if matches!(name.field.alias_target(), Some(Field::LEVEL | Field::TIMESTAMP)) {
        return Requirement::Unknown(format!("`{}` can be written in many ways", name.text));
    }

    match compare.op {
        CompareOp::Matches => match &compare.regex {
            Some(regex) => Requirement::of_pattern(regex.as_str()),
            None => Requirement::Unknown("the pattern is invalid".into()),
        },
        CompareOp::Eq | CompareOp::In | CompareOp::Contains | CompareOp::StartsWith | CompareOp::EndsWith => {
            of_values(compare, Requirement::of_text)
        }
        op => Requirement::Unknown(format!("`{}` matches too many records", op.as_str())),
    }
}

/// Requires one of the texts that a field is compared with.
fn of_values(compare: &Comparison, of_text: fn(&[u8]) -> Requirement) -> Requirement {
    let of_literal = |literal: &Literal| match &literal.value {
        LiteralValue::Text { text, .. } => of_text(text),
        _ => Requirement::Unknown(format!(
            "`{}` is compared with a value that can be written in many ways",
            compare.subject.text
        )),
    };
    Requirement::Any(compare.literals.iter().map(of_literal).collect())
}

fn level_passes(level: Level, compare: &Comparison) -> bool {
    let wanted = |literal: &Literal| match literal.value {
        LiteralValue::Level(wanted) | LiteralValue::Text { level: Some(wanted), .. } => Some(wanted),
        _ => None,
    };
    let mut all = compare.literals.iter().filter_map(wanted);
    match compare.op {
        CompareOp::In => all.any(|wanted| level == wanted),
        CompareOp::NotIn => all.all(|wanted| level != wanted),
        op => op.is_textual() || all.next().is_none_or(|wanted| satisfies(op, level.cmp(&wanted))),
    }
}

/// Whether a field's value appears verbatim in the record's text.
fn is_verbatim(name: &FieldRef, schema: &Schema) -> bool {
    // A computed field also affects its members, its parent and its `record.` name.
    let is_computed = |other: &SchemaField| {
        other.field.known().is_none()
            && other.from != "parse"
            && root_name(other.field.name()) == root_name(&name.text)
    };
    match schema.get(name.field) {
        _ if name.field.is_label() || name.field.is_pattern() || schema.iter().any(is_computed) => false,
        _ if name.field.name() == crate::base::event::field::FILE => false,
        // `parse` derives these from an export or a container.
        _ if name.field.is_export_key() || is_from_labels(name.field) => false,
        _ if matches!(name.field, Field::MESSAGE | Field::RAW) => !schema.has_set_text,
        _ if matches!(name.field, Field::LEVEL_TEXT | Field::LOGGER) => true,
        // The origin and the times are not in the text.
        Some(known) => known.from == "parse" && name.field.known().is_none(),
        None => schema.open && name.field.known().is_none(),
    }
}
