//! Warns about conditions that unintentionally drop events with a missing field.
//!
//! Every comparison with a missing field is false, including `!=` and `not in`. So `path != "/healthz"` drops every
//! event without `path`, which is rarely intended. There is no warning if the rest of the condition or an earlier
//! filter requires that field, or another field that only some records have.

use super::{CompareOp, Comparison, Expr, ExprError, ExprNode, FieldRef};
use crate::config::diagnostic::Severity;
use crate::event::{Field, Presence, Schema};

/// Three-valued result of a condition when only one field is known.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum PartialResult {
    No,
    Open,
    Yes,
}

impl Expr {
    /// Reports comparisons that drop events without the field. Events that match `also` are kept regardless.
    pub fn check_missing(&self, also: Option<&Expr>, schema: &Schema) -> Vec<ExprError> {
        let mut compares = Vec::new();
        collect(&self.root, &mut compares);
        let mut problems: Vec<ExprError> = Vec::new();
        for compare in &compares {
            let field = compare.name.field;
            let is_negative = matches!(compare.op, CompareOp::Ne | CompareOp::NotIn);
            if !is_negative || !may_be_missing(&compare.name, schema) || self.is_narrowed(field, schema) {
                continue;
            }
            let answer = |as_meant| {
                let also = also.map_or(PartialResult::No, |also| without(&also.root, field, as_meant));
                without(&self.root, field, as_meant).max(also)
            };
            // With `or`, some of these events may still pass.
            let drops_all = without(&self.root, field, false) == PartialResult::No;
            if drops_all && answer(false) < answer(true) {
                problems.push(self.problem(compare));
            }
        }
        problems
    }

    /// The fields without which no event satisfies the condition.
    pub fn required(&self) -> Vec<Field> {
        let mut names = Vec::new();
        collect_names(&self.root, &mut names);
        names.retain(|field| without(&self.root, *field, false) == PartialResult::No);
        names
    }

    /// Whether the input is already narrowed to one kind of record. For example, a record with `method` also has
    /// `path`.
    fn is_narrowed(&self, field: Field, schema: &Schema) -> bool {
        let tells = |other: &Field| {
            *other != field && (other.known().is_none() && !other.is_label() || *other == Field::LOGGER)
        };
        let mut names = Vec::new();
        collect_names(&self.root, &mut names);
        let asks = |other: &Field| without(&self.root, *other, true) == PartialResult::No;
        field.known().is_none()
            && (schema.required().iter().any(tells) || names.iter().filter(|name| tells(name)).any(asks))
    }

    fn problem(&self, compare: &Comparison) -> ExprError {
        let name = &self.text[compare.name.range.clone()];
        let literals = match compare.literals.as_slice() {
            [first, .., last] => &self.text[first.range.start..last.range.end],
            [only] => &self.text[only.range.clone()],
            [] => "",
        };
        let kept = match compare.op {
            CompareOp::NotIn => format!("not {name} in [{literals}]"),
            _ => format!("not {name} == {literals}"),
        };
        ExprError {
            severity: Severity::Warning,
            range: compare.name.range.start..compare.op_range.end,
            message: format!("this drops every event without `{}`", compare.name.text),
            label: "false if the field is missing".to_owned(),
            help: Some(format!("write `{kept}` to keep them, or add `exists({name}) and` to drop them explicitly")),
        }
    }
}

/// Whether input events may lack the field. Fields that are never set are reported elsewhere.
fn may_be_missing(name: &FieldRef, schema: &Schema) -> bool {
    // Container output always has these fields.
    let of_container = matches!(name.field, Field::DEPLOYMENT | Field::CONTAINER | Field::STREAM);
    if of_container || schema.required().contains(&name.field) {
        return false;
    }
    match schema.get(name.field) {
        Some(found) => found.presence == Presence::Maybe,
        None => schema.open && name.field.known().is_none() && schema.removed_by(&name.text).is_none(),
    }
}

/// Evaluates the node for events that lack `field`. With `as_intended`, a missing value is unequal to everything.
fn without(node: &ExprNode, field: Field, as_meant: bool) -> PartialResult {
    let of = |name: &FieldRef| if name.field == field { PartialResult::No } else { PartialResult::Open };
    match node {
        ExprNode::Or(nodes) => {
            nodes.iter().map(|node| without(node, field, as_meant)).max().unwrap_or(PartialResult::No)
        }
        ExprNode::And(nodes) => {
            nodes.iter().map(|node| without(node, field, as_meant)).min().unwrap_or(PartialResult::Yes)
        }
        ExprNode::Not(node) => match without(node, field, as_meant) {
            PartialResult::No => PartialResult::Yes,
            PartialResult::Open => PartialResult::Open,
            PartialResult::Yes => PartialResult::No,
        },
        ExprNode::Exists(name) | ExprNode::Is(name) => of(name),
        ExprNode::Compare(compare) if as_meant && matches!(compare.op, CompareOp::Ne | CompareOp::NotIn) => {
            if compare.name.field == field {
                PartialResult::Yes
            } else {
                PartialResult::Open
            }
        }
        ExprNode::Compare(compare) => of(&compare.name),
        ExprNode::Bad => PartialResult::Open,
    }
}

fn collect<'a>(node: &'a ExprNode, compares: &mut Vec<&'a Comparison>) {
    match node {
        ExprNode::Or(nodes) | ExprNode::And(nodes) => nodes.iter().for_each(|node| collect(node, compares)),
        ExprNode::Not(node) => collect(node, compares),
        ExprNode::Compare(compare) => compares.push(compare),
        ExprNode::Exists(_) | ExprNode::Is(_) | ExprNode::Bad => {}
    }
}

fn collect_names(node: &ExprNode, names: &mut Vec<Field>) {
    match node {
        ExprNode::Or(nodes) | ExprNode::And(nodes) => {
            nodes.iter().for_each(|node| collect_names(node, names))
        }
        ExprNode::Not(node) => collect_names(node, names),
        ExprNode::Exists(name) | ExprNode::Is(name) => names.push(name.field),
        ExprNode::Compare(compare) => names.push(compare.name.field),
        ExprNode::Bad => {}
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
    fn instead(text: &str, also: Option<&str>, schema: &Schema) -> Vec<String> {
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
            assert_eq!(instead(text, None, &schema()), expected, "{text}");
        }
        assert!(instead("path != 'x'", Some("not exists(path)"), &schema()).is_empty());
        assert_eq!(instead("path != 'x'", Some("level >= ERROR"), &schema()).len(), 1);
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
            assert_eq!(!instead("path != 'x'", None, &schema).is_empty(), reported, "{before}");
        }
    }
}
