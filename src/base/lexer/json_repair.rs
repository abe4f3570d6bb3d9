//! Repairs the invalid JSON that Python, JavaScript and hand-written formats produce.
//!
//! * `NaN` and `Infinity` become `null`, so the field is omitted.
//! * A lone surrogate (`\udce9`, from a non-UTF-8 file name) becomes U+FFFD.
//! * A comma before a closing bracket is removed.
//!
//! It also [respells](respell_keys) valid keys, so that they can be compared as they are written.

use memchr::memmem;

use super::{escape, json};

/// Parses JSON as JavaScript's clients do: they accept half a surrogate pair, and invalid UTF-8.
pub fn parse_leniently(text: &[u8]) -> Option<serde_json::Value> {
    let repaired = || {
        let text = String::from_utf8_lossy(text);
        serde_json::from_slice(repair(text.as_bytes()).as_deref().unwrap_or(text.as_bytes())).ok()
    };
    serde_json::from_slice(text).ok().or_else(repaired)
}

/// Returns the text with the needless escapes of its keys undone, at any depth, or `None` if it has none.
#[inline]
pub fn respell_keys(text: &[u8]) -> Option<Vec<u8>> {
    if has_escaped_name_byte(text) { respell_any_keys(text) } else { None }
}

/// Whether the text seems to have an escape such as `\u0065`. Encoders escape other characters, such as `<`, routinely.
#[inline]
fn has_escaped_name_byte(text: &[u8]) -> bool {
    let is_name_byte = |byte: u8| byte.is_ascii_alphanumeric() || b"@._".contains(&byte);
    memchr::memchr_iter(b'\\', text).any(|at| {
        let code = text[at..].strip_prefix(b"\\u").and_then(json::hex4);
        code.is_some_and(|code| u8::try_from(code).is_ok_and(is_name_byte))
    })
}

#[cold]
fn respell_any_keys(text: &[u8]) -> Option<Vec<u8>> {
    let mut out = Vec::with_capacity(text.len());
    let mut at = 0;
    while let Some(skipped) = memchr::memchr(b'"', &text[at..]) {
        let start = at + skipped;
        let end = json::string(text, start)?;
        let content = &text[start + 1..end - 1];
        out.extend_from_slice(&text[at..=start]);

        let is_key = text[end..].trim_ascii_start().starts_with(b":");
        if is_key && has_escaped_name_byte(content) && str::from_utf8(content).is_ok() {
            let mut plain = Vec::new();
            escape::unescape_into(content, &mut plain);
            escape::escape_into(&plain, &mut out);
        } else {
            out.extend_from_slice(content);
        }
        out.push(b'"');
        at = end;
    }
    out.extend_from_slice(&text[at..]);
    (out != text).then_some(out)
}

/// Returns the repaired text, or `None` if no repair applies.
pub fn repair(text: &[u8]) -> Option<Vec<u8>> {
    const MARKERS: [&[u8]; 4] = [b"NaN", b"Infinity", b"\\ud", b"\\uD"];
    let is_trailing = |comma: usize| matches!(text[comma + 1..].trim_ascii_start(), [b'}' | b']', ..]);
    if !MARKERS.iter().any(|sign| memmem::find(text, sign).is_some())
        && !memchr::memchr_iter(b',', text).any(is_trailing)
    {
        return None;
    }
    let mut out = Vec::with_capacity(text.len() + 16);
    let (mut at, mut in_string) = (0, false);
    while let Some(&byte) = text.get(at) {
        let rest = &text[at..];
        if in_string && byte == b'\\' {
            let end = match json::escape(text, at) {
                Some(end) => end,
                // Half of a surrogate pair.
                None if json::utf16_unit(text, at).is_some() => {
                    out.extend_from_slice(b"\\ufffd");
                    at += b"\\udce9".len();
                    continue;
                }
                None => return None,
            };
            out.extend_from_slice(&text[at..end]);
            at = end;
            continue;
        }
        let word: Option<&[u8]> = match byte {
            _ if in_string => None,
            b'N' => Some(b"NaN"),
            b'I' => Some(b"Infinity"),
            b'-' => Some(b"-Infinity"),
            _ => None,
        };
        if let Some(word) = word.filter(|word| rest.starts_with(word)) {
            out.extend_from_slice(b"null");
            at += word.len();
            continue;
        }
        in_string ^= byte == b'"';
        if in_string || byte != b',' || !is_trailing(at) {
            out.push(byte);
        }
        at += 1;
    }
    Some(out)
}

#[cfg(test)]
mod tests {
    use super::*;

    proptest::proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn respelt_keys_mean_the_same_and_need_no_second_round(
            parts in proptest::collection::vec(r#"(a|é|:|u0061|\\u0061|\\u0022|\\u005c|\\\\|\\"|\\n){0,5}"#, 3),
        ) {
            let text = format!(r#"{{"{}" :[{{"{}":"{}"}}]}}"#, parts[0], parts[1], parts[2]);
            let respelt = respell_keys(text.as_bytes()).unwrap_or_else(|| text.clone().into_bytes());

            let read = |text: &[u8]| serde_json::from_slice::<serde_json::Value>(text).unwrap();
            proptest::prop_assert_eq!(read(&respelt), read(text.as_bytes()));
            proptest::prop_assert_eq!(respell_keys(&respelt), None);
        }
    }

    #[test]
    fn repairs_values_that_json_cannot_represent() {
        for (text, mended) in [
            (r#"{"a":NaN,"b":[-Infinity,Infinity],"c":-1}"#, r#"{"a":null,"b":[null,null],"c":-1}"#),
            (r#"{"a":"NaN \" Infinity","b":NaN}"#, r#"{"a":"NaN \" Infinity","b":null}"#),
            (r#"{"a":"caf\udce9.txt \ud83d\ude80 \uD83D"}"#, r#"{"a":"caf\ufffd.txt \ud83d\ude80 \ufffd"}"#),
        ] {
            let found = repair(text.as_bytes()).unwrap();
            assert_eq!(String::from_utf8(found.clone()).unwrap(), mended);
            assert!(json::is_object(&found));
        }
        for other in [r#"{"a":1}"#, r#"{"a":"\q NaN"}"#] {
            assert_eq!(repair(other.as_bytes()), None, "{other}");
        }
    }
}
