//! Visits and edits the members of a JSON value that a path covers.
//!
//! An edit writes valid JSON, and copies the other members as they are.

use super::value::elements;
use crate::base::event::escape::escape_into;
use crate::base::event::key_path::{KeyPath, PathMatch};
use crate::base::event::{Value, json};

/// A value that a path covers.
#[derive(Clone, Copy)]
pub struct CoveredValue<'a> {
    /// The value.
    pub value: Value<'a>,
    /// The rest of a dotted key that is below the path, with its leading dot; otherwise empty.
    pub below: &'a [u8],
    /// Whether the path has led through a list.
    pub is_in_list: bool,
}

/// Receives the values that a path covers.
pub type Visitor<'v> = &'v mut dyn FnMut(CoveredValue<'_>);

/// The text of a JSON value; empty for any other value.
#[inline]
pub fn json_of(value: Value<'_>) -> &[u8] {
    match value {
        Value::Json(json) => json,
        _ => &[],
    }
}

/// Visits what a path covers of one key and its value.
pub fn visit_member(path: KeyPath<'_>, key: &[u8], value: Value<'_>, visit: Visitor<'_>) {
    match path.match_member(key, json_of(value)) {
        PathMatch::Unrelated => {}
        PathMatch::Covers { len } => visit(CoveredValue { value, below: &key[len..], is_in_list: false }),
        PathMatch::Enters(rest) => visit_inside(rest, json_of(value), visit),
    }
}

/// Visits what a path covers inside an object or a list.
pub fn visit_inside(path: KeyPath<'_>, text: &[u8], visit: Visitor<'_>) {
    for element in elements(Value::Json(text)).into_iter().flatten() {
        visit_inside(path, element, &mut |found| visit(CoveredValue { is_in_list: true, ..found }));
    }
    json::members(text, |member| {
        if path.may_match(&text[member.key.0..member.key.1]) {
            visit_member(path, &json::key_of(text, member), json::as_value(text, member), visit);
        }
    });
}

/// What happens to the members that a path covers.
#[derive(Clone, Copy)]
pub enum JsonEdit<'a> {
    /// They are removed.
    Remove,
    /// They get this JSON as their value.
    Replace(&'a [u8]),
    /// The last part of their keys becomes this one. They replace a member that has it.
    Rename(&'a [u8]),
}

/// Appends a value with the edit applied. Returns whether the path covers anything.
pub fn write_edited(text: &[u8], path: KeyPath<'_>, edit: JsonEdit<'_>, out: &mut Vec<u8>) -> bool {
    let mut is_changed = false;
    if let Some(list) = elements(Value::Json(text)) {
        out.push(b'[');
        for element in list {
            write_comma(out);
            is_changed |= write_edited(element, path, edit, out);
        }
        out.push(b']');
        return is_changed;
    }
    if !text.starts_with(b"{") {
        out.extend_from_slice(text);
        return false;
    }

    let new_key = match edit {
        JsonEdit::Rename(last) => renamed_key(text, path, last),
        JsonEdit::Remove | JsonEdit::Replace(_) => None,
    };
    out.push(b'{');
    json::members(text, |member| {
        let written_key = &text[member.key.0..member.key.1];
        let value = &text[member.value.0..member.value.1];
        if new_key.is_none() && !path.may_match(written_key) {
            return write_member(written_key, value, out);
        }

        let key = json::key_of(text, member);
        match path.match_member(&key, value) {
            PathMatch::Unrelated
                if new_key.as_deref().is_some_and(|text| KeyPath { text, ..path }.covers(&key)) => {}
            PathMatch::Unrelated => write_member(written_key, value, out),
            PathMatch::Enters(rest) => {
                write_member(written_key, b"", out);
                is_changed |= write_edited(value, rest, edit, out);
            }
            PathMatch::Covers { len } => {
                is_changed = true;
                match edit {
                    JsonEdit::Remove => {}
                    JsonEdit::Replace(new) => write_member(written_key, new, out),
                    JsonEdit::Rename(_) => {
                        let mut escaped = Vec::new();
                        escape_into(
                            &[new_key.as_deref().unwrap_or_default(), &key[len..]].concat(),
                            &mut escaped,
                        );
                        write_member(&escaped, value, out);
                    }
                }
            }
        }
    });
    out.push(b'}');
    is_changed
}

/// The path with another last part, if it covers a key of the object.
fn renamed_key(object: &[u8], path: KeyPath<'_>, last: &[u8]) -> Option<Vec<u8>> {
    let mut has_key = false;
    json::members(object, |member| has_key |= path.covers(&json::key_of(object, member)));

    let parent_len = path.text.iter().rposition(|byte| *byte == b'.').map_or(0, |dot| dot + 1);
    has_key.then(|| [&path.text[..parent_len], last].concat())
}

/// Appends only what the paths cover of a list or an object. Returns whether they cover anything.
///
/// An object in a list stays even if it becomes empty, so that the others keep their places.
pub fn write_only(text: &[u8], paths: &[KeyPath<'_>], out: &mut Vec<u8>) -> bool {
    let mut has_any = false;
    if let Some(list) = elements(Value::Json(text)) {
        out.push(b'[');
        for element in list.filter(|element| matches!(element, [b'{' | b'[', ..])) {
            write_comma(out);
            has_any |= write_only(element, paths, out);
        }
        out.push(b']');
        return has_any;
    }

    let mut inner = Vec::new();
    out.push(b'{');
    json::members(text, |member| {
        let written_key = &text[member.key.0..member.key.1];
        let value = &text[member.value.0..member.value.1];
        if any_covers(paths, &json::key_of(text, member), value, &mut inner) {
            write_member(written_key, value, out);
            has_any = true;
        } else if !inner.is_empty() {
            let start = out.len();
            write_member(written_key, b"", out);
            if write_only(value, &inner, out) {
                has_any = true;
            } else {
                out.truncate(start);
            }
        }
    });
    out.push(b'}');
    has_any
}

/// Appends a value without its `null`, `""`, `[]` and `{}`; nothing if it has nothing else. Returns whether it has left any out.
pub fn write_without_empty(text: &[u8], out: &mut Vec<u8>) -> bool {
    let (start, mut is_changed) = (out.len(), false);
    let mut write_part = |key: Option<&[u8]>, value: &[u8], out: &mut Vec<u8>| {
        let before = out.len();
        match key {
            Some(key) => write_member(key, b"", out),
            None => write_comma(out),
        }
        let value_start = out.len();
        is_changed |= write_without_empty(value, out);
        if out.len() == value_start {
            out.truncate(before);
        }
    };

    if let Some(list) = elements(Value::Json(text)) {
        out.push(b'[');
        list.for_each(|element| write_part(None, element, out));
        out.push(b']');
    } else if text.starts_with(b"{") {
        out.push(b'{');
        json::members(text, |member| {
            write_part(Some(&text[member.key.0..member.key.1]), &text[member.value.0..member.value.1], out)
        });
        out.push(b'}');
    } else {
        out.extend_from_slice(text);
    }

    let is_empty = matches!(&out[start..], b"null" | b"\"\"" | b"[]" | b"{}");
    if is_empty {
        out.truncate(start);
    }
    is_changed || is_empty
}

/// Whether one of the paths covers a member. Otherwise `inner` has the rest of those that enter it.
#[inline]
pub fn any_covers<'p>(paths: &[KeyPath<'p>], key: &[u8], json: &[u8], inner: &mut Vec<KeyPath<'p>>) -> bool {
    inner.clear();
    for path in paths {
        match path.match_member(key, json) {
            PathMatch::Unrelated => {}
            PathMatch::Covers { .. } => return true,
            PathMatch::Enters(rest) => inner.push(rest),
        }
    }
    false
}

fn write_comma(out: &mut Vec<u8>) {
    if !matches!(out.last(), Some(b'{' | b'[')) {
        out.push(b',');
    }
}

fn write_member(escaped_key: &[u8], value: &[u8], out: &mut Vec<u8>) {
    write_comma(out);
    out.push(b'"');
    out.extend_from_slice(escaped_key);
    out.extend_from_slice(b"\":");
    out.extend_from_slice(value);
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::key_path::PathReach;

    fn path(text: &str) -> KeyPath<'_> {
        KeyPath { text: text.as_bytes(), reach: PathReach::Wildcards }
    }

    #[test]
    fn edits_leave_the_other_members_and_valid_json() {
        for (text, name, edit, expected) in [
            (
                r#"{ "a" : {"b":[1,{}],"c":"x\"y"} , "d":null}"#,
                "a.b",
                JsonEdit::Remove,
                r#"{"a":{"c":"x\"y"},"d":null}"#,
            ),
            (r#"{"a.b":1,"a":{"\u0062":2}}"#, "a.b", JsonEdit::Remove, r#"{"a":{}}"#),
            (
                r#"{"x":{"b":1},"y":[{"b":2,"c":3},4]}"#,
                "*.b",
                JsonEdit::Remove,
                r#"{"x":{},"y":[{"c":3},4]}"#,
            ),
            (r#"[{"a":1},{"b":2}]"#, "a", JsonEdit::Replace(b"0"), r#"[{"a":0},{"b":2}]"#),
            (
                r#"[{"a":1,"b":2},{"b":3},{"a.x":4}]"#,
                "a",
                JsonEdit::Rename(b"b"),
                r#"[{"b":1},{"b":3},{"b.x":4}]"#,
            ),
        ] {
            let mut out = Vec::new();
            assert!(write_edited(text.as_bytes(), path(name), edit, &mut out), "{text}");
            assert_eq!(String::from_utf8(out).unwrap(), expected, "{text}");
        }
        assert!(!write_edited(br#"{"a":{"c":1}}"#, path("a.b"), JsonEdit::Remove, &mut Vec::new()));
    }

    #[test]
    fn only_the_covered_members_are_written() {
        let text = br#"{"a":[{"b":1,"c":2},{"c":3},4],"d":{"e":5},"f.g":6}"#;
        let mut out = Vec::new();
        assert!(write_only(text, &["a.b", "d.x", "f"].map(path), &mut out));
        assert_eq!(String::from_utf8(out).unwrap(), r#"{"a":[{"b":1},{}],"f.g":6}"#);
    }
}
