//! `project` and `service` in a search: a record's own field, or else what Compose calls its container.

use super::quoted;
use mcpp::pipeline::expr::Expr;

/// The field with the container's value for a name.
pub(in crate::dashboard::web) fn label_of(name: &str) -> Option<&'static str> {
    match name {
        "project" => Some("labels.com.docker.compose.project"),
        "service" => Some("labels.com.docker.compose.service"),
        _ => None,
    }
}

/// The condition with the container's value for each such name that a record lacks.
pub(super) fn complete(condition: &Expr) -> Expr {
    let mut text = condition.as_str().to_owned();
    let mut names = condition.field_names();
    while let Some((name, place)) = names.pop() {
        if let Some(label) = label_of(name) {
            text.replace_range(place, &format!("({name} ?? {label})"));
        }
    }
    Expr::parse(&text).unwrap_or_else(|_| condition.clone())
}

/// The further ways to meet `NAME:VALUE`, as the end of a condition. They hold even if the record has its own field of that name.
pub(super) fn alternatives(name: &str, value: &str) -> String {
    let Some(label) = label_of(name) else { return String::new() };
    let mut text = format!(" or lower({label}) == {}", quoted(&value.to_lowercase()));
    if name == "service" {
        // Without labels, only the container's name shows it.
        let container = format!("(?i)^(?:{0}|.+[-_]{0}[-_][0-9]+)$", regex::escape(value));
        text += &format!(" or (({label} ?? \"\") == \"\" and deployment matches {})", quoted(&container));
    }
    text
}
