//! Repairs the invalid JSON that Python, JavaScript and hand-written formats produce.
//!
//! * `NaN` and `Infinity` become `null`, so the field is omitted.
//! * A lone surrogate (`\udce9`, from a non-UTF-8 file name) becomes U+FFFD.
//! * A comma before a closing bracket is removed.

use memchr::memmem;

use super::json;

/// Parses JSON as JavaScript's clients do: they accept half a surrogate pair, and invalid UTF-8.
pub fn parse_leniently(text: &[u8]) -> Option<serde_json::Value> {
    let repaired = || {
        let text = String::from_utf8_lossy(text);
        serde_json::from_slice(repair(text.as_bytes()).as_deref().unwrap_or(text.as_bytes())).ok()
    };
    serde_json::from_slice(text).ok().or_else(repaired)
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
                None if is_surrogate(rest) => {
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

fn is_surrogate(escape: &[u8]) -> bool {
    matches!(escape, [b'\\', b'u', b'd' | b'D', b'8' | b'9' | b'a'..=b'f' | b'A'..=b'F', a, b, ..]
        if a.is_ascii_hexdigit() && b.is_ascii_hexdigit())
}

#[cfg(test)]
mod tests {
    use super::*;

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
