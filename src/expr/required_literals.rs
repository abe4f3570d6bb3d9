//! Derives the literals that a record must contain to satisfy a condition.

use super::{CompareOp, Comparison, Expr, ExprNode, FieldRef, LiteralValue};
use crate::event::field::root_name;
use crate::event::schema::SchemaField;
use crate::event::{Field, Level, Schema};
use crate::expr::prefilter::{RequiredLiterals, StageLiterals, pattern_literals};

/// Why a condition has no literals.
pub type Reason = String;

impl Expr {
    /// Returns literals of which every matching record contains at least one, or the reason why there are none.
    ///
    /// `schema` names the stage that sets each field, and `stage_literals` returns that stage's required literals.
    pub fn literals(
        &self,
        schema: &Schema,
        stage_literals: StageLiterals<'_>,
    ) -> Result<RequiredLiterals, Reason> {
        literals(&self.root, schema, stage_literals)
    }
}

fn literals(
    node: &ExprNode,
    schema: &Schema,
    stage_literals: StageLiterals<'_>,
) -> Result<RequiredLiterals, Reason> {
    match node {
        ExprNode::Or(nodes) => {
            let mut all = RequiredLiterals::default();
            for node in nodes {
                all.or(&literals(node, schema, stage_literals)?);
            }
            Ok(all)
        }
        ExprNode::And(nodes) => {
            // Every operand must match, so use the most selective one.
            let all = nodes.iter().map(|node| literals(node, schema, stage_literals));
            let (found, reasons): (Vec<_>, Vec<_>) = all.partition(Result::is_ok);
            let best = found.into_iter().flatten().rev().max_by_key(RequiredLiterals::selectivity);
            best.ok_or_else(|| reasons.into_iter().filter_map(Result::err).collect::<Vec<_>>().join("; "))
        }
        ExprNode::Not(_) => Err("`not` matches records that lack a literal".into()),
        ExprNode::Exists(name) | ExprNode::Is(name) => {
            if name.field == Field::LEVEL {
                return Ok(RequiredLiterals::levels(Level::ALL));
            }
            producer_literals(name, schema, stage_literals)
        }
        ExprNode::Compare(compare) => comparison_literals(compare, schema, stage_literals),
        ExprNode::CompareTerm(_) | ExprNode::Relate(_) | ExprNode::Term(_) => {
            Err("a computed value is not in the text".into())
        }
        ExprNode::Bad => Err("the condition is invalid".into()),
    }
}

/// For a field that is not in the line's text, returns the required literals of the stage that sets it.
fn producer_literals(
    name: &FieldRef,
    schema: &Schema,
    stage_literals: StageLiterals<'_>,
) -> Result<RequiredLiterals, Reason> {
    if name.field.is_label() {
        return Err(format!("`{}` comes from the container, not from the text", name.text));
    }
    if name.field.is_pattern() {
        return Err(format!("`{}` is computed from the message", name.text));
    }
    let Some(known) = schema.get(name.field) else {
        return Err(format!("`{}` may be a field of any record", name.text));
    };
    stage_literals(&known.from)
        .ok_or_else(|| format!("`{}` comes from `{}`, not from the text", name.text, known.from))
}

fn comparison_literals(
    compare: &Comparison,
    schema: &Schema,
    stage_literals: StageLiterals<'_>,
) -> Result<RequiredLiterals, Reason> {
    let (name, op) = (&compare.subject, compare.op);
    if name.field == Field::LEVEL {
        return Ok(RequiredLiterals::levels(
            Level::ALL.into_iter().filter(|level| level_passes(*level, compare)),
        ));
    }
    if !is_verbatim(name, schema) {
        return producer_literals(name, schema, stage_literals);
    }
    if matches!(name.field.alias_target(), Some(Field::LEVEL | Field::TIMESTAMP)) {
        return Err(format!("`{}` can be written in many ways", name.text));
    }
    match op {
        CompareOp::Matches => {
            let Some(regex) = &compare.regex else {
                return Err("the pattern is invalid".into());
            };
            pattern_literals(regex.as_str())
        }
        CompareOp::Eq | CompareOp::In | CompareOp::Contains | CompareOp::StartsWith | CompareOp::EndsWith => {
            let mut all = RequiredLiterals::default();
            for literal in &compare.literals {
                let LiteralValue::Text { text, .. } = &literal.value else {
                    return Err(format!(
                        "`{}` is compared with a value that can be written in many ways",
                        name.text
                    ));
                };
                let Some(found) = RequiredLiterals::text(text) else {
                    let text = String::from_utf8_lossy(text);
                    return Err(format!("\"{text}\" is too short, or may be escaped"));
                };
                all.or(&found);
            }
            Ok(all)
        }
        _ => Err(format!("`{}` matches too many records", op.as_str())),
    }
}

fn level_passes(level: Level, compare: &Comparison) -> bool {
    let wanted = |literal: &super::Literal| match literal.value {
        LiteralValue::Level(wanted) | LiteralValue::Text { level: Some(wanted), .. } => Some(wanted),
        _ => None,
    };
    let mut all = compare.literals.iter().filter_map(wanted);
    match compare.op {
        CompareOp::In => all.any(|wanted| level == wanted),
        CompareOp::NotIn => all.all(|wanted| level != wanted),
        op => all.next().is_none_or(|wanted| match op {
            CompareOp::Eq => level == wanted,
            CompareOp::Ne => level != wanted,
            CompareOp::Lt => level < wanted,
            CompareOp::Le => level <= wanted,
            CompareOp::Gt => level > wanted,
            CompareOp::Ge => level >= wanted,
            _ => true,
        }),
    }
}

/// Whether a field's value appears verbatim in the record's text.
pub(super) fn is_verbatim(name: &FieldRef, schema: &Schema) -> bool {
    // A computed field also affects its members, its parent and its `record.` name.
    let is_computed = |other: &SchemaField| {
        other.field.known().is_none()
            && other.from != "parse"
            && root_name(other.field.name()) == root_name(&name.text)
    };
    match schema.get(name.field) {
        _ if name.field.is_label() || name.field.is_pattern() || schema.iter().any(is_computed) => false,
        _ if name.field.name() == crate::event::field::FILE => false,
        _ if matches!(name.field, Field::MESSAGE | Field::RAW | Field::LEVEL_TEXT | Field::LOGGER) => true,
        // The origin and the times are not in the text.
        Some(known) => known.from == "parse" && name.field.known().is_none(),
        None => schema.open && name.field.known().is_none(),
    }
}
