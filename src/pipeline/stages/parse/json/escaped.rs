//! In-place parsing of flat JSON objects in escaped text, such as an application's JSON line inside a container
//! engine's JSON log.
//!
//! * Every quote is preceded by a backslash. If there are no other backslashes, no inner string has escapes, and the
//!   members can be found without unescaping.
//! * Values must be strings, numbers, `true`, `false` or `null`. Anything else gives `None`; the caller then unescapes
//!   the text and uses the general JSON reader, which is the reference implementation.
//!
//! Without it, the benchmark W2a takes 32 % more CPU time; that includes the loss of the plan of keys.

use crate::base::event::json::{self, JsonMember, JsonType};
use crate::base::lexer::short_text::find_backslash;

/// Calls `f` for each member of the object in the first `length` bytes of `text`, which are the content of a valid JSON
/// string. As in any [`JsonMember`], the range of a string value includes one extra byte at each end.
///
/// `f` may already have been called when `None` is returned.
#[inline(always)]
pub(super) fn members(text: &[u8], length: usize, mut f: impl FnMut(JsonMember)) -> Option<()> {
    if text.first() != Some(&b'{') {
        return None;
    }
    let mut at = skip_spaces(text, 1);
    loop {
        let key = (at + 2, end_of_string(text, at)?);
        at = skip_spaces(text, key.1 + 2);
        if text.get(at) != Some(&b':') {
            return None;
        }
        at = skip_spaces(text, at + 1);
        let (value, kind) = match text.get(at)? {
            b'\\' => ((at + 1, end_of_string(text, at)? + 1), JsonType::String),
            b'{' | b'[' => return None,
            _ => {
                let (end, kind) = json::inlined_value(text, at, 1)?;
                ((at, end), kind)
            }
        };
        f(JsonMember { key, value, kind });
        at = skip_spaces(text, value.1 + usize::from(kind == JsonType::String));
        match text.get(at)? {
            b',' => at = skip_spaces(text, at + 1),
            b'}' => break,
            _ => return None,
        }
    }
    text.get(at + 1..length)?.iter().all(|byte| *byte == b' ').then_some(())
}

/// The offset of the escaped quote that closes the string at `at`, unless the string has other escapes.
#[inline(always)]
fn end_of_string(text: &[u8], at: usize) -> Option<usize> {
    let content = text.get(at..)?.strip_prefix(b"\\\"")?;
    let length = find_backslash(content)?;
    (content.get(length + 1) == Some(&b'"')).then_some(at + 2 + length)
}

#[inline(always)]
fn skip_spaces(text: &[u8], mut at: usize) -> usize {
    while text.get(at) == Some(&b' ') {
        at += 1;
    }
    at
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::event::escape;
    use proptest::prelude::*;

    type Seen = (String, String, JsonType);

    /// Members that the general reader finds in the unescaped text, with strings unquoted.
    fn reference(text: &[u8]) -> Option<Vec<Seen>> {
        let mut plain = Vec::new();
        escape::unescape_into(text, &mut plain);
        let mut seen = Vec::new();
        let end = json::members(&plain, |m| seen.push(describe(&plain, m)))?;
        plain[end..].iter().all(u8::is_ascii_whitespace).then_some(seen)
    }

    fn describe(text: &[u8], m: JsonMember) -> Seen {
        let text = |(from, to): (usize, usize)| String::from_utf8(text[from..to].to_vec()).unwrap();
        let quotes = usize::from(m.kind == JsonType::String);
        (text(m.key), text((m.value.0 + quotes, m.value.1 - quotes)), m.kind)
    }

    fn flat(text: &[u8]) -> Option<Vec<Seen>> {
        let mut seen = Vec::new();
        // The bytes after the text could complete an object.
        let padded = [text, br#"\"}} \":1}"#].concat();
        members(&padded, text.len(), |m| seen.push(describe(&padded, m))).map(|()| seen)
    }

    fn escaped(text: &str) -> Vec<u8> {
        let mut out = Vec::new();
        escape::escape_into(text.as_bytes(), &mut out);
        out
    }

    #[test]
    fn flat_members_are_parsed_in_place() {
        let long = "x".repeat(150);
        for text in [
            r#"{"a":"b","n":-1.5e3, "t": true,"f":false ,"z":null}"#,
            r#"{ "":"" } "#,
            r#"{"größe":"文","a":"{[,:]}"}"#,
            &format!(r#"{{"{long}":"{long}","a":1}}"#),
        ] {
            let text = escaped(text);
            assert!(flat(&text).is_some(), "{}", String::from_utf8_lossy(&text));
            assert_eq!(flat(&text), reference(&text));
        }
    }

    #[test]
    fn other_input_falls_back_to_the_json_reader() {
        for text in [
            "",
            "{",
            "{}",
            "[]",
            r#"{"a":{}}"#,
            r#"{"a":[1]}"#,
            r#"{"a":"b\n"}"#,
            r#"{"a":"b\"c"}"#,
            "{\"a\":1\n}",
            r#"{"a":1}x"#,
            r#"{"a":1"#,
            r#"{"a"}"#,
            r#"{"a":01}"#,
            r#"{"a":1,}"#,
            r#"{a:1}"#,
            r#"{"a":tru}"#,
        ] {
            assert_eq!(flat(&escaped(text)), None, "{text}");
        }
    }

    proptest! {
        #[test]
        fn agrees_with_the_json_reader(pieces in proptest::collection::vec(
            proptest::sample::select(vec![
                "{", "}", "\"", "\"", "\":", "\":\"", "\",\"", "\\", ",", ":", " ", "1", "-2.5", "true", "null", "[", "]", "a", "é",
                "\n", "<", "xxxxxxxxxxxxxxxxxxxxxxxx",
            ]), 0..24))
        {
            let mut text = pieces.concat();
            for text in [text.clone(), { text.insert_str(0, "{\"a\":"); text.push('}'); text }] {
                let text = escaped(&text);
                if let Some(seen) = flat(&text) {
                    prop_assert_eq!(Some(seen), reference(&text));
                }
            }
        }

        #[test]
        fn finds_members_with_arbitrary_text(members in proptest::collection::vec(
            ("[a-z_.é{:,]{0,9}", prop_oneof!["\"[ -!#-\\[\\]-~]{0,70}\"", "-?[1-9][0-9]{0,5}", Just("true".to_owned())]), 1..9))
        {
            let text: Vec<String> = members.iter().map(|(key, value)| format!("\"{key}\":{value}")).collect();
            let text = escaped(&format!("{{{}}}", text.join(",")));
            prop_assert!(flat(&text).is_some());
            prop_assert_eq!(flat(&text), reference(&text));
        }
    }
}
