//! Parses the field names in stage settings and checks them against the schema.
//!
//! * A field that no event can have is an error. The hint gives the closest name or the stage that sets the field.
//! * An open schema allows any name, because record fields are unknown until read. A near miss of a known field gives a
//!   warning.

use std::ops::Range;

use super::Expr;
use crate::base::config::suggest::near_miss;
use crate::base::config::{Diags, Settings};
use crate::base::event::field::{KNOWN, KnownField, RECORD_PREFIX, exported_as};
use crate::base::event::{Field, Schema};

/// One name or several.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum FieldNames {
    /// Name one field.
    One(String),
    /// Name several fields.
    Many(Vec<String>),
}

impl FieldNames {
    /// The names, in order.
    pub fn as_slice(&self) -> &[String] {
        match self {
            FieldNames::One(name) => std::slice::from_ref(name),
            FieldNames::Many(names) => names,
        }
    }

    /// The location of a name in the file. `path` leads to the setting that contains the names.
    pub fn range(&self, settings: &Settings<'_>, path: &[&str], at: usize) -> Range<usize> {
        match self {
            FieldNames::One(_) => settings.range_at(path),
            FieldNames::Many(_) => {
                let index = at.to_string();
                let mut path = path.to_vec();
                path.push(&index);
                settings.range_at(&path)
            }
        }
    }
}

/// A name without the backticks that make it literal.
pub fn without_backticks(name: &str) -> &str {
    name.strip_prefix('`').and_then(|name| name.strip_suffix('`')).unwrap_or(name)
}

/// The parts of a name before its first wildcard. The result is empty if the name starts with one.
pub fn before_wildcard(name: &str) -> &str {
    let len: usize = name.split('.').take_while(|part| *part != "*").map(|part| part.len() + 1).sum();
    &name[..len.saturating_sub(1)]
}

/// The warning about a name that resembles a known field. Only the data shows whether records have it.
pub fn no_field(name: &str) -> String {
    format!("no field `{name}`")
}

/// The same for a value that is one word, and so names a field.
pub fn unquoted_word(name: &str) -> String {
    format!("is `{name}` a field, or a text that lacks its quotes?")
}

/// Characters that occur in conditions but not in field names.
const CONDITION_CHARS: [char; 9] = ['<', '>', '=', '!', '(', ')', '*', ',', '`'];

/// Reports a field that no event has at this point, or that is probably misspelled.
pub fn check_field(name: &str, range: Range<usize>, input: &Schema, diags: &mut Diags) {
    if exists(name, input) {
        return;
    }
    if name.contains(CONDITION_CHARS) {
        let help = match name.trim_matches('`') {
            plain if !plain.contains(CONDITION_CHARS) => {
                format!("write `{plain}`: names need no backticks here")
            }
            _ if name.contains("[*]") => {
                format!("write `{}`: a path leads through lists", name.replace("[*]", ""))
            }
            _ if name.contains('*') => {
                "write `*` only for a whole part, and only in `drop`, `keep` and `redact`".to_owned()
            }
            _ => "name one field; conditions go into a `filter` before this stage".to_owned(),
        };
        let message = format!("`{}` is not a field name", name.replace('`', ""));
        return diags.error(range, message, "not a name", Some(help));
    }
    if input.open {
        // A record's key may have such words, so this is no error.
        if name.contains(' ') && Expr::parse(name).is_ok() {
            let help = "to remove events, write `filter: not (CONDITION)`; to keep them, `filter: CONDITION`";
            let message = format!("`{name}` is read as the name of a field");
            diags.warning(range, message, "not a condition", Some(help.into()));
        } else if let Some((message, help)) = unknown_field_warning(name, input) {
            diags.warning(range, message, "possibly missing from all events", Some(help));
        }
        return;
    }
    let help = match Field::named(name).known() {
        _ if input.removed_by(name).is_some() => {
            input.removed_by(name).map(|stage| format!("put this before `{stage}`, which removes it"))
        }
        Some(known) => Some(format!(
            "`{name}` is set by `{}`: put that before this stage, and do not remove the field in between",
            known.from
        )),
        None => near_miss(name, input.names().iter().map(String::as_str))
            .map(|near| format!("did you mean `{near}`?")),
    };
    diags.error(range, format!("no event has a field `{name}` here"), "unknown field", help);
}

/// Like [`check_field`], for a stage that moves, keeps or removes it. An export's name for a tool field can only be read.
pub fn check_changed_field(name: &str, range: Range<usize>, input: &Schema, diags: &mut Diags) {
    let is_below = |field: Field| {
        field.known().is_none() && field.name().strip_prefix(name).is_some_and(|rest| rest.starts_with('.'))
    };
    if input.iter().any(|other| is_below(other.field)) {
        return;
    }

    match exported_field(name, input).filter(|_| input.get(Field::named(name)).is_none()) {
        Some(field) if input.open => {
            let help = Some(near_miss_help(name, field.name()));
            diags.warning(range, format!("no field `{name}`"), "possibly missing from all events", help);
        }
        Some(field) => {
            let help = Some(format!("did you mean `{}`?", field.name()));
            diags.error(range, format!("no event has a field `{name}` here"), "unknown field", help);
        }
        None => check_field(name, range, input, diags),
    }
}

/// Applies [`check_changed_field`] to the names that are a stage's whole setting, which may have wildcards.
pub fn check_changed_fields(names: &FieldNames, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
    for (at, name) in names.as_slice().iter().enumerate() {
        let range = names.range(settings, &[], at);
        let parent = before_wildcard(without_backticks(name));
        if name == "*" {
            diags.error(
                range,
                "`*` is not a field name",
                "not a name",
                Some("write `keep: []` to remove all fields".into()),
            );
        } else if !name.starts_with("*.") && input.get(Field::named(name)).is_none() {
            check_changed_field(parent, range, input, diags);
        }
    }
}

/// The field of the schema that an export has under this name.
pub(crate) fn exported_field(name: &str, input: &Schema) -> Option<Field> {
    exported_as(name).filter(|field| input.get(*field).is_some())
}

fn near_miss_help(name: &str, near: &str) -> String {
    format!(
        "did you mean `{near}`? `{name}` only matches a field of the record itself: write `{RECORD_PREFIX}{name}` if you mean that"
    )
}

/// Returns a warning and a hint if a name that could only be a record field is probably wrong.
pub(crate) fn unknown_field_warning(name: &str, input: &Schema) -> Option<(String, String)> {
    if exists(name, input) {
        return None;
    }
    if let Some(stage) = input.removed_by(name) {
        let message = format!("no event has a field `{name}` here: `{stage}` has removed it");
        return Some((message, format!("put this before `{stage}`")));
    }
    if name.starts_with(RECORD_PREFIX) {
        return None;
    }
    if let Some(known) = Field::named(name).known() {
        return Some((format!("no source or earlier stage sets `{name}`"), known.help(input.open)));
    }
    let is_meant = |known: &&KnownField| {
        let is_short_form = name == "duration" && known.name == Field::TOOL_DURATION.name();
        (known.json == name || is_short_form) && exists(known.name, input)
    };
    let near = KNOWN.iter().find(is_meant).map(|known| known.name.to_owned());
    let names = input.names();
    let near = near.or_else(|| near_miss(name, names.iter().map(String::as_str)).map(str::to_owned))?;
    Some((no_field(name), near_miss_help(name, &near)))
}

/// Reports every name that no event has.
pub fn check_fields(
    names: &FieldNames,
    path: &[&str],
    input: &Schema,
    settings: &Settings<'_>,
    diags: &mut Diags,
) {
    for (at, name) in names.as_slice().iter().enumerate() {
        check_field(name, names.range(settings, path, at), input, diags);
    }
}

/// Whether the schema knows the field, or an object that may hold it.
fn exists(name: &str, input: &Schema) -> bool {
    let known = |name: &str| input.iter().any(|field| field.field.name() == name);
    input.get(Field::named(name)).is_some()
        || exported_field(name, input).is_some()
        || name.match_indices('.').any(|(dot, _)| known(&name[..dot]))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::{FieldType, Presence};

    #[test]
    fn unknown_field_is_reported_with_help() {
        let mut schema = Schema::default();
        schema.set_known(Field::MESSAGE, Presence::Always, "file");
        schema.set(Field::named("user"), FieldType::Json, Presence::Maybe, "parse");
        let cases: [(&str, Option<&str>); 5] = [
            ("message", None),
            ("user.id", None),
            ("mesage", Some("did you mean `message`?")),
            (
                "tool.name",
                Some(
                    "`tool.name` is set by `extract`: put that before this stage, and do not remove the field in between",
                ),
            ),
            ("qqqqqq", Some("")),
        ];
        for (name, help) in cases {
            let mut diags = Diags::default();
            check_field(name, 0..1, &schema, &mut diags);
            let found = diags.findings.first().map(|f| f.help.clone().unwrap_or_default());
            assert_eq!(found.as_deref(), help, "{name}");
        }
        schema.open = true;
        schema.set_known(Field::TOOL_NAME, Presence::Maybe, "extract");
        schema.set_known(Field::TOOL_DURATION, Presence::Maybe, "extract");
        let filter = "to remove events, write `filter: not (CONDITION)`; to keep them, `filter: CONDITION`";
        let own = |name: &str| {
            format!(
                "`{name}` only matches a field of the record itself: write `record.{name}` if you mean that"
            )
        };
        let cases = [
            ("anything", None),
            ("user id", None),
            ("message contains \"/health\"", Some(filter.to_owned())),
            ("level in [DEBUG]", Some(filter.to_owned())),
            ("duration", Some(format!("did you mean `tool.duration`? {}", own("duration")))),
            ("record.tool", None),
            ("tool", None),
            ("mesage", Some(format!("did you mean `message`? {}", own("mesage")))),
            ("logger", Some("put `parse` before it".to_owned())),
            (
                "level >= ERROR",
                Some("name one field; conditions go into a `filter` before this stage".to_owned()),
            ),
            ("`user id`", Some("write `user id`: names need no backticks here".to_owned())),
        ];
        for (name, help) in cases {
            let mut diags = Diags::default();
            check_field(name, 0..1, &schema, &mut diags);
            assert_eq!(diags.findings.first().and_then(|f| f.help.clone()), help, "{name}");
        }
    }
}
