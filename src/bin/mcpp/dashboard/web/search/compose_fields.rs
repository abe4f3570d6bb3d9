//! `project` and `service` in a search: a record's own field, or else `compose_project` and `compose_service`.

use std::sync::LazyLock;

use regex::Regex;

use mcpp::base::event::compose::{PROJECT_FIELD, SERVICE_FIELD};
use mcpp::pipeline::expr::Expr;

use super::quoted;

/// A comparison with a text, after a name.
static EQUALITY: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"^\s*[=!]=\s*("(?:[^"\\]|\\.)*"|'[^']*')"#).expect("the pattern is valid"));

/// The field with the container's value for a name.
pub(in crate::dashboard::web) fn field_of(name: &str) -> Option<&'static str> {
    match name {
        "project" | PROJECT_FIELD => Some(PROJECT_FIELD),
        "service" | SERVICE_FIELD => Some(SERVICE_FIELD),
        _ => None,
    }
}

/// The condition with the container's value for each such name that a record lacks. As in `NAME:VALUE`, a text is equal to
/// the name if it is to either value.
pub(super) fn complete(condition: &Expr) -> Expr {
    let mut text = condition.as_str().to_owned();
    let mut names = condition.field_names();
    while let Some((name, place)) = names.pop() {
        let Some(field) = field_of(name) else { continue };
        let value = match EQUALITY.captures(&text[place.end..]) {
            Some(found) => format!("(if {field} == {} then {field} else ({name} ?? {field}))", &found[1]),
            None => format!("({name} ?? {field})"),
        };
        text.replace_range(place, &value);
    }
    Expr::parse(&text).unwrap_or_else(|_| condition.clone())
}

/// The further ways to meet `NAME:VALUE`, as the end of a condition. They hold even if the record has its own field of that name.
pub(super) fn alternatives(name: &str, value: &str) -> String {
    let Some(field) = field_of(name) else { return String::new() };
    let mut text = format!(" or lower({field}) == {}", quoted(&value.to_lowercase()));
    if field == SERVICE_FIELD {
        // In an older export, only the container's name shows it.
        let container = format!("(?i)^(?:{0}|.+[-_]{0}[-_][0-9]+)$", regex::escape(value));
        text += &format!(" or (({field} ?? \"\") == \"\" and deployment matches {})", quoted(&container));
    }
    text
}
