//! The header that a service's command puts before each line.

use std::collections::BTreeSet;
use std::sync::LazyLock;

use regex::{Captures, Regex};

use super::catalog::Form;
use super::fields::{Fields, Value};
use crate::base::event::is_container_id;
use crate::base::lexer::ansi;
use crate::base::lexer::short_text::lossy_str;
use crate::pipeline::grammar::formats::has_known_format;

/// The lines that may precede an export, such as a prompt or a command's messages.
pub(crate) const MAX_LEADING_LINES: usize = 3;

static LABEL: LazyLock<Regex> =
    LazyLock::new(|| Regex::new(r#"([0-9A-Za-z_]+)=("(?:[^"\\]|\\.)*")"#).expect("the pattern is valid"));

/// The number of lines that decide the form.
const SAMPLE_LINES: usize = 50;

/// Whether a line may stand above the first record.
pub(crate) fn is_title(form: &Form, line: &str) -> bool {
    line.trim().is_empty() || form.title.as_ref().is_some_and(|title| title.get().is_match(line))
}

/// Removes the colours of a header. `parse` would remove those of the line anyway.
pub(crate) fn without_colours(text: &str) -> String {
    lossy_str(&ansi::stripped(text.as_bytes())).into_owned()
}

/// Whether one of the first lines has the form, and so does every other one that starts with the same date and `T`.
pub(crate) fn fits(head: &str, pattern: &Regex, form: &Form) -> bool {
    let head = &without_colours(head);
    let lines = head.lines().skip_while(|line| is_title(form, line)).take(SAMPLE_LINES);
    let Some(first) = lines.clone().take(MAX_LEADING_LINES + 1).position(|line| pattern.is_match(line))
    else {
        return false;
    };
    let date = lines.clone().nth(first).and_then(|line| line.get(.."2026-01-27T".len()));
    let Some(date) = date else { return false };
    let all: Option<Vec<_>> =
        lines.filter(|line| line.starts_with(date)).map(|line| pattern.captures(line)).collect();
    let Some(all) = all else { return false };
    // A known format has a host or a logger where these have the name of a stream, which has a slash, repeats or has an id.
    let streams = Vec::from_iter(all.iter().filter_map(|found| Some(found.name("logStream")?.as_str())));
    let repeat = 3 * BTreeSet::from_iter(&streams).len() <= streams.len();
    let is_row = |found: &Captures<'_>| {
        let stream = found.name("logStream").map(|name| name.as_str());
        let is_word = stream.is_some_and(|name| name.chars().all(char::is_alphabetic));
        stream.is_some_and(|name| name.contains('/') || is_container_id(name))
            || !(form.yields && has_known_format(found[0].as_bytes()))
                && (!is_word || repeat || found["line"].starts_with('{'))
    };
    all.iter().all(is_row) && form.evidence.as_ref().is_none_or(|evidence| evidence.get().is_match(head))
}

/// The parts of a line's header, and its rest as `line`.
pub(crate) fn fields_of<'p>(line: &str, pattern: &'p Regex) -> Option<Fields<'p>> {
    let found = pattern.captures(line)?;
    let mut fields = Fields::default();
    for label in LABEL.captures_iter(found.name("labels").map_or("", |labels| labels.as_str())) {
        fields.insert(
            label[1].to_owned(),
            Value::parse(&label[2]).unwrap_or(Value::text(&label[2])).into_owned(),
        );
    }
    let names = pattern.capture_names().flatten().filter(|name| *name != "labels");
    names.for_each(|name| fields.insert(name, Value::text(found[name].to_owned())));
    Some(fields)
}
