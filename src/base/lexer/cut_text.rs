//! Closes the JSON object or the quoted value in which a truncated line ends, so that its start can be parsed.
//!
//! * Only whole values are kept, and the start of a long string. A cut number or name would be another one.
//! * The result is a start of the text, followed by closing signs.
//!
//! It does not validate the text; the parser of the result does.

use memchr::{memchr, memmem};

use super::json::{self, MAX_DEPTH};
use super::key_value::closing_quote;

/// A shorter piece of a string may be a piece of a name, such as a level's or a tool's.
const MIN_KEPT_STRING: usize = 256;

/// The length of the longest escape, a surrogate pair.
const MAX_ESCAPE_LEN: usize = br"\ud83d\ude80".len();

/// How to complete a cut text.
#[derive(Debug, PartialEq, Eq)]
pub struct Closing {
    /// The length of the start that is kept.
    pub kept: usize,
    /// The quote and the brackets that follow it.
    pub signs: Vec<u8>,
}

impl Closing {
    /// Returns `None` unless the text ends within a JSON object or within the quotes of `key="value"`.
    pub fn find(text: &[u8]) -> Option<Closing> {
        let mut at = 0;
        while let Some(skipped) = find_object(&text[at..]) {
            match walk_object(text, at + skipped) {
                Walk::EndsAt(end) => at = end,
                Walk::Cut(closing) => return Some(closing),
            }
        }

        let start = at + memmem::rfind(&text[at..], b"=\"")? + 2;
        let is_open = closing_quote(text, start, text.len(), b'"').is_none();
        is_open.then(|| Closing { kept: start + whole_escapes_len(&text[start..]), signs: vec![b'"'] })
    }

    /// The completed text.
    pub fn apply(&self, text: &[u8]) -> Vec<u8> {
        [&text[..self.kept], &self.signs].concat()
    }
}

/// What becomes of an object.
enum Walk {
    /// It is closed, or turns out to be no JSON, before this offset.
    EndsAt(usize),
    Cut(Closing),
}

/// The offset of the first brace that a key follows.
fn find_object(text: &[u8]) -> Option<usize> {
    memchr::memchr_iter(b'{', text).find(|brace| text[brace + 1..].trim_ascii_start().starts_with(b"\""))
}

fn walk_object(text: &[u8], mut at: usize) -> Walk {
    // The closing brackets, the innermost last. They change only where `kept` moves.
    let mut signs = Vec::new();
    let mut kept = at;
    let mut follows_colon = false;

    while let Some(&byte) = text.get(at) {
        at += 1;
        match byte {
            b'{' | b'[' if signs.len() == MAX_DEPTH => return Walk::EndsAt(at),
            b'{' | b'[' => {
                signs.push(if byte == b'{' { b'}' } else { b']' });
                kept = at;
            }
            b'}' | b']' => {
                if signs.pop() != Some(byte) || signs.is_empty() {
                    return Walk::EndsAt(at);
                }
                kept = at;
            }
            b',' => kept = at - 1,
            b'"' => {
                let is_value = follows_colon || signs.last() == Some(&b']');
                let Some(quote) = closing_quote(text, at, text.len(), b'"') else {
                    if is_value && text.len() - at >= MIN_KEPT_STRING {
                        kept = at + whole_escapes_len(&text[at..]);
                        signs.push(b'"');
                    }
                    break;
                };
                at = quote + 1;
                if is_value {
                    kept = at;
                }
            }
            b' ' | b'\t' | b'\r' | b'\n' => continue,
            _ => {}
        }
        follows_colon = byte == b':';
    }

    signs.reverse();
    Walk::Cut(Closing { kept, signs })
}

/// The length of the cut content of a JSON string, without an escape that the cut has split.
pub fn whole_escapes_len(content: &[u8]) -> usize {
    let mut at = 0;
    while let Some(skipped) = memchr(b'\\', &content[at..]) {
        let start = at + skipped;
        at = match json::escape(content, start) {
            Some(end) => end,
            None if content.len() - start < MAX_ESCAPE_LEN => return start,
            None => start + 2,
        };
    }
    content.len()
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;
    use serde_json::{Value, json};

    use super::*;

    fn values() -> impl Strategy<Value = Value> {
        let leaf = prop_oneof![
            any::<i32>().prop_map(Value::from),
            any::<bool>().prop_map(Value::from),
            r#"[a-z{}\[\]:,"\\\n =]{0,8}"#.prop_map(Value::from),
            r#"[a"\\\x01]{260,280}"#.prop_map(Value::from),
        ];
        leaf.prop_recursive(3, 12, 3, |inner| {
            prop_oneof![
                prop::collection::vec(inner.clone(), 0..3).prop_map(Value::from),
                prop::collection::btree_map("[a-c\"]{1,2}", inner, 0..3).prop_map(|members| json!(members)),
            ]
        })
    }

    /// Whether a value has nothing that the whole one lacks, and no cut number or name.
    fn is_start_of(part: &Value, whole: &Value) -> bool {
        match (part, whole) {
            (Value::Object(part), Value::Object(whole)) => {
                part.iter().all(|(key, value)| whole.get(key).is_some_and(|own| is_start_of(value, own)))
            }
            (Value::Array(part), Value::Array(whole)) => {
                part.len() <= whole.len()
                    && part.iter().zip(whole).all(|(value, own)| is_start_of(value, own))
            }
            (Value::String(part), Value::String(whole)) if part.len() > 8 => whole.starts_with(part),
            _ => part == whole,
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig { cases: 32, ..crate::base::lexer::seeded() })]

        #[test]
        fn an_object_that_is_cut_anywhere_keeps_its_whole_members(first in values(), second in values()) {
            let head = format!(r#"{{"first": {first},"#);
            let text = format!(r#"{head} "second":{second}}}"#);
            let whole = json!({ "first": first, "second": second });

            prop_assert_eq!(Closing::find(text.as_bytes()), None);
            for length in 2..text.len() {
                let cut = &text.as_bytes()[..length];
                let closed: Value = serde_json::from_slice(&Closing::find(cut).unwrap().apply(cut)).unwrap();
                prop_assert!(is_start_of(&closed, &whole), "{closed} of {whole}");
                prop_assert!(length < head.len() || closed["first"] == whole["first"], "{closed} of {whole}");
            }
        }
    }

    #[test]
    fn only_the_open_end_of_a_line_is_closed() {
        for (text, expected) in [
            (r#"ERROR {"a":1} then {"b":[2,3"#, Some(r#"ERROR {"a":1} then {"b":[2]}"#)),
            (r#"level=error msg="x" result="{\"a\":\"#, Some(r#"level=error msg="x" result="{\"a\":""#)),
            (r#"{ "a": { "b": true, "c": "d"#, Some(r#"{ "a": { "b": true}}"#)),
            (r#"level=error msg="x" result=AAAA"#, None),
            (r#"INFO "quoted {text"#, None),
        ] {
            let closed = Closing::find(text.as_bytes()).map(|closing| closing.apply(text.as_bytes()));
            assert_eq!(closed.as_deref(), expected.map(str::as_bytes), "{text}");
        }
    }
}
