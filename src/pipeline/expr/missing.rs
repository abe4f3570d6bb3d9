//! Warns about conditions that unintentionally drop events with a missing field.
//!
//! Every comparison with a missing field is false, including `!=` and `not in`. So `path != "/healthz"` drops every
//! event without `path`, which is rarely intended. There is no warning if the rest of the condition or an earlier
//! filter requires that field, or another field that only some records have.

use std::collections::BTreeMap;
use std::ops::Range;

use super::term::{Term, TermKind};
use super::{CompareOp, Comparison, Expr, ExprError, ExprNode, FieldRef, Literal};
use crate::base::config::diagnostic::Severity;
use crate::base::event::{Field, Presence, Schema};
use crate::base::sorting::IntoMap as _;

/// The fields whose absence decides a condition, each with the result.
type Outcomes = BTreeMap<Field, bool>;

/// A comparison that is false without one field.
struct FieldComparison<'a> {
    subject: &'a FieldRef,
    /// The left side, which may be a function of the field.
    operand: Range<usize>,
    op: CompareOp,
    op_end: usize,
    literals: &'a [Literal],
}

impl<'a> FieldComparison<'a> {
    fn from_node(node: &'a ExprNode) -> Option<Self> {
        match node {
            ExprNode::Compare(compare) => Some(Self::new(compare, &compare.subject, &compare.subject.range)),
            ExprNode::CompareTerm(compare) => {
                Some(Self::new(compare, first_argument(&compare.subject)?, &compare.subject.range))
            }
            _ => None,
        }
    }

    fn new<S>(compare: &'a Comparison<S>, subject: &'a FieldRef, operand: &Range<usize>) -> Self {
        Self {
            subject,
            operand: operand.clone(),
            op: compare.op,
            op_end: compare.op_range.end,
            literals: &compare.literals,
        }
    }
}

/// The field in `lower(trim(path))`.
fn first_argument(term: &Term) -> Option<&FieldRef> {
    match &term.kind {
        TermKind::Field(name) => Some(name),
        TermKind::Select(term, _) => first_argument(term),
        TermKind::Call(call) => first_argument(call.arguments.first()?),
        _ => None,
    }
}

impl Expr {
    /// Reports comparisons that drop events without the field. Events that match `also` are kept regardless.
    pub fn check_missing(&self, also: Option<&Expr>, schema: &Schema) -> Vec<ExprError> {
        let mut compares = Vec::new();
        collect(&self.root, &mut compares);
        let [actual, intended] = [false, true].map(|as_intended| outcomes(&self.root, as_intended));
        let also = also.map(|also| [false, true].map(|as_intended| outcomes(&also.root, as_intended)));
        let narrowing = narrowing_fields(&intended, schema);
        compares.retain(|compare| {
            let field = compare.subject.field;
            // 0: events without the field are dropped, 1: some pass, 2: all pass.
            let rank = |outcomes: &Outcomes| outcomes.get(&field).map_or(1, |passes| 2 * u8::from(*passes));
            let [also_actual, also_intended] = also.as_ref().map_or([0, 0], |also| also.each_ref().map(rank));
            let is_narrowed = field.known().is_none() && narrowing.iter().any(|other| *other != field);
            is_negative(compare)
                && !is_narrowed
                && may_be_missing(compare.subject, schema)
                && rank(&actual) == 0
                && also_actual < rank(&intended).max(also_intended)
        });
        compares.iter().map(|compare| self.problem(compare)).collect()
    }

    /// Covers the comparisons that [`Expr::check_missing`] trusts, although the lines of a plain file lack their field.
    /// Returns the first such field, and the condition in which a missing one is unequal to every name.
    pub fn with_container_fields(&self) -> Option<(Field, Expr)> {
        let mut compares = Vec::new();
        collect(&self.root, &mut compares);
        compares.retain(|compare| is_negative(compare) && is_container_field(compare.subject.field));
        let field = compares.first()?.subject.field;

        let mut text = self.text.clone();
        for compare in compares.iter().rev() {
            let range = compare.subject.range.clone();
            let with_default = format!("({} ?? \"\")", text.get(range.clone())?);
            text.replace_range(range, &with_default);
        }
        Some((field, Expr::parse(text.as_str()).ok()?))
    }

    /// The fields without which no event satisfies the condition.
    pub fn required(&self) -> Vec<Field> {
        required(&outcomes(&self.root, false)).collect()
    }

    fn problem(&self, compare: &FieldComparison<'_>) -> ExprError {
        let (name, field) = (&self.text[compare.operand.clone()], &self.text[compare.subject.range.clone()]);
        let literals = match compare.literals {
            [first, .., last] => &self.text[first.range.start..last.range.end],
            [only] => &self.text[only.range.clone()],
            [] => "",
        };
        let suggestion = match compare.op {
            CompareOp::NotIn => format!("not {name} in [{literals}]"),
            _ => format!("not {name} == {literals}"),
        };
        ExprError {
            severity: Severity::Warning,
            range: compare.operand.start..compare.op_end,
            message: format!("this drops every event without `{}`", compare.subject.text),
            label: "false if the field is missing".to_owned(),
            help: Some(format!(
                "write `{suggestion}` to keep them, or add `exists({field}) and` to drop them explicitly"
            )),
        }
    }
}

/// Whether input events may lack the field. Fields that are never set are reported elsewhere.
fn may_be_missing(name: &FieldRef, schema: &Schema) -> bool {
    if is_container_field(name.field) || schema.required().contains(&name.field) {
        return false;
    }
    match schema.get(name.field) {
        Some(found) => found.presence == Presence::Maybe,
        None => schema.open && name.field.known().is_none() && schema.removed_by(&name.text).is_none(),
    }
}

/// Whether a container's output always has the field.
fn is_container_field(field: Field) -> bool {
    matches!(field, Field::DEPLOYMENT | Field::CONTAINER | Field::STREAM)
}

fn is_negative(compare: &FieldComparison<'_>) -> bool {
    matches!(compare.op, CompareOp::Ne | CompareOp::NotIn)
}

fn required(outcomes: &Outcomes) -> impl Iterator<Item = Field> {
    outcomes.iter().filter(|(_, passes)| !**passes).map(|(field, _)| *field)
}

/// The required fields that narrow the input to one kind of record. For example, a record with `method` also has `path`.
fn narrowing_fields(outcomes: &Outcomes, schema: &Schema) -> Vec<Field> {
    let narrows = |field: &Field| field.known().is_none() && !field.is_label() || *field == Field::LOGGER;
    schema.required().iter().copied().chain(required(outcomes)).filter(narrows).collect()
}

/// Evaluates the node for the absence of each field. With `as_intended`, a missing value is unequal to everything.
fn outcomes(node: &ExprNode, as_intended: bool) -> Outcomes {
    match node {
        ExprNode::Or(nodes) => chain_outcomes(nodes, true, as_intended),
        ExprNode::And(nodes) => chain_outcomes(nodes, false, as_intended),
        ExprNode::Not(node) => {
            outcomes(node, as_intended).into_iter().map(|(field, passes)| (field, !passes)).into_map()
        }
        ExprNode::Exists(name) | ExprNode::Is(name) => [(name.field, false)].into(),
        _ => FieldComparison::from_node(node)
            .iter()
            .map(|compare| (compare.subject.field, as_intended && is_negative(compare)))
            .into_map(),
    }
}

/// One operand with the result `decisive` decides a chain. The opposite result needs all operands.
fn chain_outcomes(nodes: &[ExprNode], decisive: bool, as_intended: bool) -> Outcomes {
    let (mut decided, mut counts) = (Outcomes::new(), BTreeMap::new());
    for (field, passes) in nodes.iter().flat_map(|node| outcomes(node, as_intended)) {
        let count = counts.entry(field).or_insert(0);
        *count += 1;
        if passes == decisive {
            decided.insert(field, passes);
        } else if *count == nodes.len() {
            decided.entry(field).or_insert(passes);
        }
    }
    decided
}

fn collect<'a>(node: &'a ExprNode, compares: &mut Vec<FieldComparison<'a>>) {
    match node {
        ExprNode::Or(nodes) | ExprNode::And(nodes) => nodes.iter().for_each(|node| collect(node, compares)),
        ExprNode::Not(node) => collect(node, compares),
        _ => compares.extend(FieldComparison::from_node(node)),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn schema() -> Schema {
        let mut schema = Schema::default();
        schema.open = true;
        schema.set_known(Field::MESSAGE, Presence::Always, "file");
        for field in [Field::LEVEL, Field::LOGGER] {
            schema.set_known(field, Presence::Maybe, "parse");
        }
        schema.set_known(Field::TOOL_ERROR, Presence::Maybe, "extract");
        schema.set_labels("docker");
        schema
    }

    /// Returns the suggested replacement for each reported comparison.
    fn suggestions(text: &str, also: Option<&str>, schema: &Schema) -> Vec<String> {
        let also = also.map(|also| Expr::parse(also).unwrap());
        let help = |problem: ExprError| {
            let help = problem.help.unwrap();
            help.strip_prefix("write `").unwrap().split("` to keep them").next().unwrap().to_owned()
        };
        Expr::parse(text).unwrap().check_missing(also.as_ref(), schema).into_iter().map(help).collect()
    }

    #[test]
    fn a_comparison_that_drops_events_without_the_field_is_reported() {
        for (text, expected) in [
            (r#"path != "/healthz""#, vec![r#"not path == "/healthz""#]),
            (r#"path not in ["/healthz", "/ready"]"#, vec![r#"not path in ["/healthz", "/ready"]"#]),
            ("`user id` != 7 and level >= WARN", vec!["not `user id` == 7"]),
            ("level != DEBUG", vec!["not level == DEBUG"]),
            ("level >= ERROR or path != 'x'", vec![]),
            ("labels.team != 'core'", vec!["not labels.team == 'core'"]),
            ("not (path == 'x' or code != 2)", vec![]),
            // No event is dropped unintentionally.
            ("not path == 'x'", vec![]),
            ("message != 'x'", vec![]),
            ("exists(path) and path != 'x'", vec![]),
            ("path starts_with '/api' and path != '/api/ok'", vec![]),
            ("not exists(path) or path != 'x'", vec![]),
            ("not (path != 'x')", vec![]),
            // Only request records have these fields.
            ("method == 'GET' and path != 'x'", vec![]),
            ("logger == 'uvicorn.access' and path != 'x'", vec![]),
            ("method == 'GET' and tool.error != 'lost'", vec!["not tool.error == 'lost'"]),
        ] {
            assert_eq!(suggestions(text, None, &schema()), expected, "{text}");
        }
        assert!(suggestions("path != 'x'", Some("not exists(path)"), &schema()).is_empty());
        assert_eq!(suggestions("path != 'x'", Some("level >= ERROR"), &schema()).len(), 1);
    }

    #[test]
    fn fields_required_by_an_earlier_filter_are_present() {
        for (before, reported) in
            [("exists(path)", false), ("path == 'a' or path == 'b'", false), ("level >= WARN", true)]
        {
            let mut schema = schema();
            for field in Expr::parse(before).unwrap().required() {
                schema.require(field);
            }
            assert_eq!(!suggestions("path != 'x'", None, &schema).is_empty(), reported, "{before}");
        }
    }
}
