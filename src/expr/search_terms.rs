//! Derives the terms with which a reader skips the blocks that cannot meet a condition.

use super::required_literals::is_verbatim;
use super::{CompareOp, Comparison, Expr, ExprNode, Literal, LiteralValue};
use crate::event::pod::pod_fields;
use crate::event::{Field, Schema};
use crate::lexer::search_terms::SearchTerms;

impl Expr {
    /// The terms of the records that meet the condition as they are parsed, before any stage assigns fields.
    pub fn search_terms(&self) -> SearchTerms {
        terms(&self.root)
    }
}

fn terms(node: &ExprNode) -> SearchTerms {
    match node {
        ExprNode::And(nodes) => SearchTerms::all(nodes.iter().map(terms)),
        ExprNode::Or(nodes) => SearchTerms::any(nodes.iter().map(terms)),
        ExprNode::Compare(compare) => comparison_terms(compare),
        _ => SearchTerms::default(),
    }
}

fn comparison_terms(compare: &Comparison) -> SearchTerms {
    let of_values = |of: fn(&str) -> SearchTerms| {
        SearchTerms::any(compare.literals.iter().map(|Literal { value, .. }| match value {
            LiteralValue::Text { text, .. } => of(&String::from_utf8_lossy(text)),
            _ => SearchTerms::default(),
        }))
    };
    match compare.op {
        CompareOp::Eq | CompareOp::In if compare.subject.field == Field::DEPLOYMENT => {
            of_values(SearchTerms::of_server)
        }
        _ if !is_in_line(compare) => SearchTerms::default(),
        CompareOp::Matches => {
            compare.regex.as_ref().map(|regex| SearchTerms::of_pattern(regex.as_str())).unwrap_or_default()
        }
        CompareOp::Eq | CompareOp::In | CompareOp::Contains | CompareOp::StartsWith | CompareOp::EndsWith => {
            of_values(|text| SearchTerms::of_text(text, false))
        }
        _ => SearchTerms::default(),
    }
}

/// Whether the compared value is a part of the record's line.
fn is_in_line(compare: &Comparison) -> bool {
    let field = compare.subject.field;
    let mut parsed = Schema::default();
    parsed.open = true;
    is_verbatim(&compare.subject, &parsed)
        && !field.is_export_key()
        && !matches!(field.alias_target(), Some(Field::LEVEL | Field::TIMESTAMP))
        && pod_fields().iter().all(|(of_pod, _)| *of_pod != field)
}
