//! The JSON and YAML output of commands.
//!
//! * Keys keep their written order. Unknown values are omitted, never `null`.
//! * Control characters are escaped, so the output is safe on a terminal.

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_saphyr::DoubleQuoted;

const SERIALISABLE: &str = "keys are strings and raw values are JSON";

/// Declares and fills an anonymous struct that derives `Serialize` and omits its `None` fields. Fields take serde's
/// attributes.
#[macro_export]
macro_rules! object {
    ($($(#[$attribute:meta])* $key:ident: $value:expr),+ $(,)?) => {{
        #[allow(non_camel_case_types, reason = "each field's type is named after the field")]
        let object = {
            #[derive(serde::Serialize)]
            struct Object<$($key),+> {
                $($(#[$attribute])* #[serde(skip_serializing_if = "mcpp::base::text::json_yaml::is_null")] $key: $key),+
            }
            Object { $($key: $value),+ }
        };
        object
    }};
}
pub use object;

/// Whether a value serialises as `null`. Any longer value stops at the end of the buffer.
pub fn is_null(value: &impl Serialize) -> bool {
    let mut start = [0; 4];
    serde_json::to_writer(start.as_mut_slice(), value).is_ok() && start == *b"null"
}

/// An object whose keys are not known at compile time.
pub struct Members<V>(pub Vec<(&'static str, Option<V>)>);

impl<V: Serialize> Serialize for Members<V> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_map(self.0.iter().filter(|(_, value)| value.is_some()).map(|(key, value)| (key, value)))
    }
}

/// Text that YAML quotes unless it is one word, because YAML 1.1 parsers read some plain scalars, such as timestamps,
/// as other types.
pub struct Quoted<T>(pub T);

impl<T: AsRef<str>> Serialize for Quoted<T> {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        let text = self.0.as_ref();
        let is_word = text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
            && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./".contains(&b));
        if is_word { to.serialize_str(text) } else { DoubleQuoted(text).serialize(to) }
    }
}

/// Collects a list; `None` if it is empty.
pub fn non_empty<T>(items: impl IntoIterator<Item = T>) -> Option<Vec<T>> {
    Some(Vec::from_iter(items)).filter(|items| !items.is_empty())
}

/// Rounds a number to two decimals.
pub fn decimal(number: f64) -> f64 {
    Some((number * 100.0).round() / 100.0).filter(|rounded| rounded.is_finite()).unwrap_or(0.0)
}

/// A number with all its digits, and without a fraction if it is whole. For JSON output only.
pub fn exact(number: f64) -> Option<Box<RawValue>> {
    verbatim(&number.to_string())
}

/// Copies JSON onto one line; `None` if it is invalid. For JSON output only.
pub fn verbatim(json: &str) -> Option<Box<RawValue>> {
    RawValue::from_string(json.replace(['\n', '\r', '\t'], "")).ok()
}

/// Compact JSON without a trailing newline.
pub fn to_json_line(value: &impl Serialize) -> String {
    escape_controls(&serde_json::to_string(value).expect(SERIALISABLE))
}

/// Indented JSON with a trailing newline.
pub fn to_json(value: &impl Serialize) -> String {
    escape_controls(&serde_json::to_string_pretty(value).expect(SERIALISABLE)) + "\n"
}

/// Block-style YAML with a trailing newline.
pub fn to_yaml(value: &impl Serialize) -> String {
    let options = serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
    serde_saphyr::to_string_with_options(value, options).expect(SERIALISABLE)
}

/// Escapes DEL, C1 controls and the byte order mark, which serde_json leaves in strings.
fn escape_controls(json: &str) -> String {
    let mut out = String::with_capacity(json.len());
    for c in json.chars() {
        match c {
            '\u{7f}'..='\u{9f}' | '\u{feff}' => out += &format!("\\u{:04x}", u32::from(c)),
            c => out.push(c),
        }
    }
    out
}

#[cfg(test)]
mod tests {
    use super::*;

    fn sample(last: impl Serialize) -> impl Serialize {
        let odd = object! {
            #[serde(rename = "odd: key")] odd: Quoted("a\n\"b\"\u{85}"),
            empty: non_empty([0; 0]),
            l: non_empty(["1", "null"].map(Quoted)),
        };
        object! {
            z: object! { name: Quoted("yes"), gone: None::<i64>, cpu: decimal(12.345) },
            list: (odd, [0; 0], Quoted("x")),
            #[serde(flatten)] more: Members(vec![("whole", Some(decimal(2.0))), ("gone", None)]),
            last: last,
        }
    }

    #[test]
    fn json_is_read_back_and_keeps_the_order() {
        let sample = sample((verbatim("{\"a\":\n\t[0.125, null, \"\u{9b}\"]}"), exact(3.0)));
        let (line, pretty) = (to_json_line(&sample), to_json(&sample));
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read, serde_json::from_str::<serde_json::Value>(&pretty).unwrap());
        assert_eq!(read["list"][0]["odd: key"], "a\n\"b\"\u{85}");
        assert!(line.starts_with(r#"{"z":{"name":"yes","cpu":12.35},"list":[{"#), "{line}");
        assert!(line.ends_with(r#""whole":2.0,"last":[{"a":[0.125, null, "\u009b"]},3]}"#), "{line}");
        assert!(!line.contains("gone") && !line.contains("empty"), "{line}");
    }

    #[test]
    fn yaml_is_block_style_with_quotes_where_needed() {
        let expected = r#"z:
  name: "yes"
  cpu: 12.35
list:
  - "odd: key": "a\n\"b\"\N"
    l:
      - "1"
      - "null"
  - []
  - x
whole: 2.0
last: "2026-01-01T00:00:00Z"
"#;
        assert_eq!(to_yaml(&sample(Quoted("2026-01-01T00:00:00Z"))), expected);
        assert_eq!(to_yaml(&Members::<u8>(Vec::new())), "{}\n");
    }
}
