//! Removes members from the JSON in a text that no parser has accepted: a torn or truncated line, or a document inside a message.
//!
//! * An object starts at `{` before a key and a colon. It may be inside a string, or printed by Python or Node.js.
//! * A value that is cut off reaches to the end of the text, or to the object that another write has begun inside it.
//! * What is not removed stays byte for byte.

use std::ops::Range;

use crate::base::event::escape::{escape_into, unescape_into};

/// The most objects and strings around a member that a rule enters. A deeper value is removed.
const MAX_DEPTH: usize = 32;

/// Decides about the members of an object.
pub trait MemberRule: Sized {
    /// The rule for a particular object, if that is another one.
    fn for_object(&self, _object: &QuotedObject<'_>) -> Option<Self> {
        None
    }

    /// Whether these last members of a torn object show that the text before them is part of a value to remove.
    fn removes_text_before(&self, _members: &QuotedObject<'_>) -> bool {
        false
    }

    /// Judges a member by its key without escapes, and the text of its value.
    fn judge(&self, key: &[u8], value: &[u8]) -> Verdict<Self>;
}

/// What happens to a member.
pub enum Verdict<R> {
    Keep,
    Remove,
    /// This rule applies to the objects in its value.
    Enter(R),
}

/// An object in a text.
#[derive(Clone, Copy)]
pub struct QuotedObject<'a> {
    /// From its brace to the end of the whole text.
    text: &'a [u8],
}

struct Member {
    start: usize,
    /// Without its quotes.
    key: Range<usize>,
    value: Range<usize>,
}

impl<'a> QuotedObject<'a> {
    /// The keys as they are written, with their values.
    pub fn members(&self) -> impl Iterator<Item = (&'a [u8], &'a [u8])> {
        self.places().map(|member| (&self.text[member.key], &self.text[member.value]))
    }

    /// Whether it lacks its closing brace.
    pub fn is_torn(&self) -> bool {
        let end = self.places().last().map_or(1, |last| last.value.end);
        !self.text[end..].trim_ascii_start().starts_with(b"}")
    }

    fn places(&self) -> impl Iterator<Item = Member> {
        let text = self.text;
        std::iter::successors(member_at(text, 1), move |last| {
            let comma = after_spaces(text, last.value.end);
            if text.get(comma) == Some(&b',') { member_at(text, comma + 1) } else { None }
        })
    }

    /// Appends the edited object up to the end of its last value, and returns the length that this had.
    fn write(&self, rule: &impl MemberRule, depth: usize, out: &mut Vec<u8>) -> usize {
        let own = rule.for_object(self);
        let rule = own.as_ref().unwrap_or(rule);
        let (mut copied, mut is_empty, mut key) = (1, true, Vec::new());
        out.push(self.text[0]);

        for member in self.places() {
            key.clear();
            unescape_into(&self.text[member.key.clone()], &mut key);
            let value = &self.text[member.value.clone()];
            let verdict = if depth < MAX_DEPTH { rule.judge(&key, value) } else { Verdict::Remove };

            if !matches!(verdict, Verdict::Remove) {
                let start = if is_empty && copied > 1 { member.start } else { copied };
                out.extend_from_slice(&self.text[start..member.value.start]);
                is_empty = false;
            }
            match verdict {
                Verdict::Remove => {}
                Verdict::Keep => out.extend_from_slice(value),
                Verdict::Enter(inner) => write_text(value, &inner, &|_| false, depth + 1, out),
            }
            copied = member.value.end;
        }
        copied
    }
}

/// Whether a text may have an object, or the end of one.
#[inline]
pub fn may_have_object(text: &[u8]) -> bool {
    text.ends_with(b"}") || memchr::memchr(b'{', text).is_some()
}

/// The text with a rule applied to each object in it; `None` if that changes nothing. `is_exempt` gets the text from the start of
/// each outermost object on.
pub fn edit(text: &[u8], rule: &impl MemberRule, is_exempt: &dyn Fn(&[u8]) -> bool) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    write_text(text, rule, is_exempt, 0, &mut out);
    (out != text).then_some(out)
}

fn write_text(
    text: &[u8],
    rule: &impl MemberRule,
    is_exempt: &dyn Fn(&[u8]) -> bool,
    depth: usize,
    out: &mut Vec<u8>,
) {
    // The second part of a torn line has members without an opening brace.
    let is_remainder = text.ends_with(b"}");
    let (start, mut copied) = (out.len(), 0);
    while let Some(at) = memchr::memchr2(b'{', b',', &text[copied..]).map(|at| copied + at) {
        out.extend_from_slice(&text[copied..at]);
        let rest = &text[at..];
        let may_open = rest[0] == b'{' || is_remainder && rest[1..].trim_ascii_start().starts_with(b"\"");

        let length = if may_open && member_at(rest, 1).is_some() {
            if rest[0] == b',' && rule.removes_text_before(&QuotedObject { text: rest }) {
                out.truncate(start);
            }
            if is_exempt(rest) {
                let end = QuotedObject { text: rest }.places().last().map_or(1, |last| last.value.end);
                out.extend_from_slice(&rest[..end]);
                end
            } else {
                QuotedObject { text: rest }.write(rule, depth, out)
            }
        } else if starts_escaped_object(rest) {
            write_escaped(rest, rule, is_exempt, depth, out)
        } else {
            out.push(rest[0]);
            1
        };
        copied = at + length;
    }
    out.extend_from_slice(&text[copied..]);
}

/// Whether a text starts with an object inside a string, whose quotes and line breaks are escaped.
fn starts_escaped_object(text: &[u8]) -> bool {
    text.strip_prefix(b"{").is_some_and(|rest| rest.trim_ascii_start().starts_with(b"\\"))
}

/// Appends the edited rest of a string, and returns the length that it had.
fn write_escaped(
    text: &[u8],
    rule: &impl MemberRule,
    is_exempt: &dyn Fn(&[u8]) -> bool,
    depth: usize,
    out: &mut Vec<u8>,
) -> usize {
    let escaped = &text[..closing_quote(text, 0, b'"').unwrap_or(text.len())];
    let (mut plain, mut edited) = (Vec::new(), Vec::new());
    unescape_into(escaped, &mut plain);
    if plain.len() >= escaped.len() {
        out.extend_from_slice(escaped);
        return escaped.len();
    }

    if depth < MAX_DEPTH {
        write_text(&plain, rule, is_exempt, depth + 1, &mut edited);
    }
    if edited == plain {
        out.extend_from_slice(escaped);
    } else {
        escape_into(&edited, out);
    }
    escaped.len()
}

fn after_spaces(text: &[u8], at: usize) -> usize {
    text.len() - text[at..].trim_ascii_start().len()
}

fn member_at(text: &[u8], at: usize) -> Option<Member> {
    let start = after_spaces(text, at);
    let (key, colon) = match *text.get(start)? {
        quote @ (b'"' | b'\'') => {
            let close = closing_quote(text, start + 1, quote)?;
            (start + 1..close, after_spaces(text, close + 1))
        }
        _ => {
            let is_in_name = |byte: &&u8| byte.is_ascii_alphanumeric() || b"_$".contains(byte);
            let end = start + text[start..].iter().take_while(is_in_name).count();
            // A placeholder such as `{time:%H}` has no space.
            if end == start || !text[end..].starts_with(b": ") {
                return None;
            }
            (start..end, end)
        }
    };
    if text.get(colon) != Some(&b':') {
        return None;
    }

    let value = after_spaces(text, colon + 1);
    Some(Member { start, key, value: value..value_end(text, value) })
}

/// The offset of the first quote from `from` on that is not escaped.
fn closing_quote(text: &[u8], mut from: usize, quote: u8) -> Option<usize> {
    loop {
        let at = from + memchr::memchr2(quote, b'\\', text.get(from..)?)?;
        if text[at] == quote {
            return Some(at);
        }
        from = at + 2;
    }
}

fn value_end(text: &[u8], start: usize) -> usize {
    // Python prints other values too, such as `<Role.ADMIN: 'admin'>`.
    let is_delimited = matches!(text.get(start), Some(b'"' | b'\'' | b'{' | b'['));
    let (mut at, mut depth) = (start, 0usize);
    while let Some(&byte) = text.get(at) {
        match byte {
            b'"' | b'\'' => {
                let Some(close) = closing_quote(text, at + 1, byte) else { break };
                let follows_key = text.get(close + 1).is_some_and(|next| !b",:}]) \t\r\n".contains(next));
                if follows_key && text[close - 1] == b'{' {
                    return close - 1;
                }
                at = close;
            }
            b'{' | b'[' | b'(' => depth += 1,
            b',' | b'}' | b']' | b')' | b'\n' if depth == 0 => {
                return start + text[start..at].trim_ascii_end().len();
            }
            b'}' | b']' | b')' => depth -= 1,
            _ => {}
        }

        at += 1;
        if depth == 0 && is_delimited {
            return at;
        }
    }
    text.len()
}

#[cfg(test)]
mod tests {
    use serde_json::{Value, json};

    use super::*;

    /// Removes `email` at any depth.
    struct WithoutEmail;

    impl MemberRule for WithoutEmail {
        fn judge(&self, key: &[u8], _value: &[u8]) -> Verdict<Self> {
            if key == b"email" { Verdict::Remove } else { Verdict::Enter(WithoutEmail) }
        }
    }

    fn edited(text: &str) -> String {
        let edited = edit(text.as_bytes(), &WithoutEmail, &|_| false);
        edited.map_or_else(|| text.to_owned(), |bytes| String::from_utf8(bytes).unwrap())
    }

    /// A random value, and the same without its addresses.
    fn generate(random: &mut fastrand::Rng, depth: usize) -> (Value, Value) {
        match random.usize(..if depth == 0 { 1 } else { 4 }) {
            0 => {
                let leaves = [json!("it's, {a} \"b\" \\"), json!(""), json!(-1.5), json!(null), json!({})];
                let leaf = leaves[random.usize(..leaves.len())].clone();
                (leaf.clone(), leaf)
            }
            1 => {
                let (all, left): (Vec<_>, Vec<_>) = (0..2).map(|_| generate(random, depth - 1)).unzip();
                (all.into(), left.into())
            }
            _ => {
                let (mut all, mut left) = (json!({}), json!({}));
                for key in ["a", "email", "z"] {
                    if key == "email" {
                        all[key] = [json!("@@"), json!(["@@", { "b": "@@" }])][random.usize(..2)].clone();
                    } else if random.bool() {
                        (all[key], left[key]) = generate(random, depth - 1);
                    }
                }
                (all, left)
            }
        }
    }

    #[test]
    fn a_document_loses_the_same_members_whole_torn_and_inside_a_string() {
        for seed in 0..300 {
            let (all, left) = generate(&mut fastrand::Rng::with_seed(seed), 3);
            let (all, left) = (all.to_string(), left.to_string());
            assert_eq!(edited(&format!("got {all} at last")), format!("got {left} at last"));
            assert_eq!(edited(&json!({ "msg": all }).to_string()), json!({ "msg": left }).to_string());

            for end in 0..all.len() {
                assert!(!edited(&all[..end]).contains('@'), "{}", &all[..end]);
            }
        }
    }

    #[test]
    fn other_notations_and_damage_do_not_hide_a_member() {
        for (text, expected) in [
            ("{'at': date(2026, 1, 2), 'email': 'a@b', 'n': 1}", "{'at': date(2026, 1, 2), 'n': 1}"),
            ("{\n  \"email\": \"a@b\",\n  \"n\": 1\n}", "{\"n\": 1\n}"),
            (r#"{"items":["ke{"email":"a@b","n":1}"#, r#"{"items":["ke{"n":1}"#),
            (r#"ttle"],"email":"a@b"}"#, r#"ttle"],}"#),
            ("{1: <Role.A: 'a'>, 'email': 'a@b'}", "{1: <Role.A: 'a'>}"),
            ("{ n: 1, email: 'a@b', at: 2 }", "{ n: 1, at: 2 }"),
            (r#"{"em\u0061il":"a@b"}"#, "{}"),
            (r#"body="{\"email\":\"a@b\",\"n\":1}" n=2"#, r#"body="{\"n\":1}" n=2"#),
        ] {
            assert_eq!(edited(text), expected);
        }
    }

    #[test]
    fn a_text_without_the_member_stays_as_it_is() {
        let random = &mut fastrand::Rng::with_seed(1);
        let parts = ["{", "}", "[", "]", "\"", "'", "\\", ":", ",", " ", "a", "\n", "{\"a\":", "\\u00"];
        for _ in 0..20_000 {
            let text = String::from_iter((0..12).map(|_| parts[random.usize(..parts.len())]));
            assert_eq!(edited(&text), text);
        }
    }
}
