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
    Unknown,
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
            let result = |as_intended| {
                let also =
                    also.map_or(PartialResult::No, |also| eval_without(&also.root, field, as_intended));
                eval_without(&self.root, field, as_intended).max(also)
            };
            // With `or`, some of these events may still pass.
            let drops_all = eval_without(&self.root, field, false) == PartialResult::No;
            if drops_all && result(false) < result(true) {
                problems.push(self.problem(compare));
            }
        }
        problems
    }

    /// The fields without which no event satisfies the condition.
    pub fn required(&self) -> Vec<Field> {
        let mut names = Vec::new();
        collect_names(&self.root, &mut names);
        names.retain(|field| eval_without(&self.root, *field, false) == PartialResult::No);
        names
    }

    /// Whether the input is already narrowed to one kind of record. For example, a record with `method` also has
    /// `path`.
    fn is_narrowed(&self, field: Field, schema: &Schema) -> bool {
        let narrows = |other: &Field| {
            *other != field && (other.known().is_none() && !other.is_label() || *other == Field::LOGGER)
        };
        let mut names = Vec::new();
        collect_names(&self.root, &mut names);
        let is_required = |other: &Field| eval_without(&self.root, *other, true) == PartialResult::No;
        field.known().is_none()
            && (schema.required().iter().any(narrows)
                || names.iter().filter(|name| narrows(name)).any(is_required))
    }

    fn problem(&self, compare: &Comparison) -> ExprError {
        let name = &self.text[compare.name.range.clone()];
        let literals = match compare.literals.as_slice() {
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
            range: compare.name.range.start..compare.op_range.end,
            message: format!("this drops every event without `{}`", compare.name.text),
            label: "false if the field is missing".to_owned(),
            help: Some(format!(
                "write `{suggestion}` to keep them, or add `exists({name}) and` to drop them explicitly"
            )),
        }
    }
}

/// Whether input events may lack the field. Fields that are never set are reported elsewhere.
fn may_be_missing(name: &FieldRef, schema: &Schema) -> bool {
    // Container output always has these fields.
    let is_container_field = matches!(name.field, Field::DEPLOYMENT | Field::CONTAINER | Field::STREAM);
    if is_container_field || schema.required().contains(&name.field) {
        return false;
    }
    match schema.get(name.field) {
        Some(found) => found.presence == Presence::Maybe,
        None => schema.open && name.field.known().is_none() && schema.removed_by(&name.text).is_none(),
    }
}

/// Evaluates the node for events that lack `field`. With `as_intended`, a missing value is unequal to everything.
fn eval_without(node: &ExprNode, field: Field, as_intended: bool) -> PartialResult {
    let result_for =
        |name: &FieldRef| if name.field == field { PartialResult::No } else { PartialResult::Unknown };
    match node {
        ExprNode::Or(nodes) => {
            nodes.iter().map(|node| eval_without(node, field, as_intended)).max().unwrap_or(PartialResult::No)
        }
        ExprNode::And(nodes) => nodes
            .iter()
            .map(|node| eval_without(node, field, as_intended))
            .min()
            .unwrap_or(PartialResult::Yes),
        ExprNode::Not(node) => match eval_without(node, field, as_intended) {
            PartialResult::No => PartialResult::Yes,
            PartialResult::Unknown => PartialResult::Unknown,
            PartialResult::Yes => PartialResult::No,
        },
        ExprNode::Exists(name) | ExprNode::Is(name) => result_for(name),
        ExprNode::Compare(compare)
            if as_intended && matches!(compare.op, CompareOp::Ne | CompareOp::NotIn) =>
        {
            if compare.name.field == field { PartialResult::Yes } else { PartialResult::Unknown }
        }
        ExprNode::Compare(compare) => result_for(&compare.name),
        ExprNode::Bad => PartialResult::Unknown,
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
