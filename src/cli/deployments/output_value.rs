//! Command output as an ordered tree, serialised to JSON or YAML.
//!
//! * Keys keep their insertion order. Unknown values are omitted, never `null`.
//! * Control characters are escaped, so the output is safe on a terminal.

use serde::{Serialize, Serializer};
use serde_json::value::RawValue;
use serde_saphyr::DoubleQuoted;

const SERIALISABLE: &str = "keys are strings and raw values are JSON";

/// A node of the tree.
#[derive(Clone, Debug, PartialEq)]
pub(in crate::cli) enum OutputValue {
    Text(String),
    Integer(i64),
    /// Written with at most two decimals.
    Decimal(f64),
    Bool(bool),
    List(Vec<OutputValue>),
    Object(OutputObject),
    /// Valid JSON, copied verbatim. For JSON output only.
    Json(String),
}

/// An object with ordered members.
#[derive(Clone, Debug, Default, PartialEq)]
pub(in crate::cli) struct OutputObject(Vec<(String, OutputValue)>);

impl From<&str> for OutputValue {
    fn from(text: &str) -> OutputValue {
        OutputValue::Text(text.to_owned())
    }
}

impl From<String> for OutputValue {
    fn from(text: String) -> OutputValue {
        OutputValue::Text(text)
    }
}

impl From<i64> for OutputValue {
    fn from(number: i64) -> OutputValue {
        OutputValue::Integer(number)
    }
}

impl From<u64> for OutputValue {
    fn from(number: u64) -> OutputValue {
        OutputValue::Integer(i64::try_from(number).unwrap_or(i64::MAX))
    }
}

impl From<f64> for OutputValue {
    fn from(number: f64) -> OutputValue {
        OutputValue::Decimal(number)
    }
}

impl From<bool> for OutputValue {
    fn from(flag: bool) -> OutputValue {
        OutputValue::Bool(flag)
    }
}

impl From<OutputObject> for OutputValue {
    fn from(object: OutputObject) -> OutputValue {
        OutputValue::Object(object)
    }
}

impl OutputObject {
    /// Adds a value.
    pub(in crate::cli) fn add(mut self, key: &str, value: impl Into<OutputValue>) -> OutputObject {
        self.0.push((key.to_owned(), value.into()));
        self
    }

    /// Adds a value if it is known.
    pub(in crate::cli) fn maybe(self, key: &str, value: Option<impl Into<OutputValue>>) -> OutputObject {
        match value {
            Some(value) => self.add(key, value),
            None => self,
        }
    }

    /// Adds a list unless it is empty.
    pub(in crate::cli) fn list(
        self,
        key: &str,
        values: impl IntoIterator<Item = impl Into<OutputValue>>,
    ) -> OutputObject {
        let values: Vec<OutputValue> = values.into_iter().map(Into::into).collect();
        if values.is_empty() { self } else { self.add(key, OutputValue::List(values)) }
    }
}

impl OutputValue {
    /// Compact JSON without a trailing newline.
    pub(in crate::cli) fn to_json_line(&self) -> String {
        escape_controls(&serde_json::to_string(self).expect(SERIALISABLE))
    }

    /// Indented JSON with a trailing newline.
    pub(in crate::cli) fn to_json(&self) -> String {
        escape_controls(&serde_json::to_string_pretty(self).expect(SERIALISABLE)) + "\n"
    }

    /// Block-style YAML with a trailing newline.
    pub(in crate::cli) fn to_yaml(&self) -> String {
        let options = serde_saphyr::ser_options! { compact_list_indent: false, prefer_block_scalars: false };
        serde_saphyr::to_string_with_options(self, options).expect(SERIALISABLE)
    }
}

impl Serialize for OutputValue {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        match self {
            OutputValue::Text(text) if is_word(text) => to.serialize_str(text),
            // YAML 1.1 parsers would read some plain scalars, such as timestamps, as other types.
            OutputValue::Text(text) => DoubleQuoted(text).serialize(to),
            OutputValue::Integer(number) => to.serialize_i64(*number),
            OutputValue::Decimal(number) => {
                let rounded = (number * 100.0).round() / 100.0;
                to.serialize_f64(if rounded.is_finite() { rounded } else { 0.0 })
            }
            OutputValue::Bool(flag) => to.serialize_bool(*flag),
            OutputValue::List(items) => to.collect_seq(items),
            OutputValue::Object(object) => to.collect_map(object.0.iter().map(|(key, value)| (key, value))),
            OutputValue::Json(text) => {
                let one_line = RawValue::from_string(text.replace(['\n', '\r', '\t'], ""));
                one_line.map_err(serde::ser::Error::custom)?.serialize(to)
            }
        }
    }
}

fn is_word(text: &str) -> bool {
    text.starts_with(|c: char| c.is_ascii_alphabetic() || c == '/')
        && text.bytes().all(|b| b.is_ascii_alphanumeric() || b"_-./".contains(&b))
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

    fn sample() -> OutputValue {
        let inner = OutputObject::default().add("name", "yes").maybe("gone", None::<i64>).add("cpu", 12.345);
        let odd = OutputObject::default()
            .add("odd: key", "a\n\"b\"\u{85}")
            .list("empty", [""; 0])
            .list("l", ["1", "x"]);
        OutputObject::default()
            .add("z", inner)
            .add("list", OutputValue::List(vec![odd.into(), OutputValue::List(Vec::new()), 3i64.into()]))
            .add("flag", true)
            .add("big", u64::MAX)
            .add("whole", 2.0)
            .add("theirs", OutputValue::Json("{\"a\":\n\t[0.125, null, \"\u{9b}\"]}".to_owned()))
            .into()
    }

    #[test]
    fn json_is_read_back_and_keeps_the_order() {
        let (line, pretty) = (sample().to_json_line(), sample().to_json());
        let read: serde_json::Value = serde_json::from_str(&line).unwrap();
        assert_eq!(read, serde_json::from_str::<serde_json::Value>(&pretty).unwrap());
        assert_eq!(read["list"][0]["odd: key"], "a\n\"b\"\u{85}");
        assert_eq!((&read["z"]["cpu"], &read["whole"]), (&12.35.into(), &2.0.into()));
        assert!(line.starts_with(r#"{"z":{"name":"yes","cpu":12.35},"list":[{"#), "{line}");
        assert_eq!(read["theirs"], serde_json::json!({ "a": [0.125, null, "\u{9b}"] }));
        assert!(!line.contains('\u{9b}') && line.lines().count() == 1, "{line}");
        assert!(!line.contains("gone") && !line.contains("empty"), "{line}");
    }

    #[test]
    fn yaml_is_block_style_with_quotes_where_needed() {
        let expected = "\
z:
  name: \"yes\"
  cpu: 12.35
list:
  - \"odd: key\": \"a\\n\\\"b\\\"\\N\"
    l:
      - \"1\"
      - x
  - []
  - 3
flag: true
big: 9223372036854775807
whole: 2.0
time: \"2026-01-01T00:00:00Z\"
";
        let OutputValue::Object(mut object) = sample() else { panic!("the sample is an object") };
        object.0.pop();
        assert_eq!(OutputValue::from(object.add("time", "2026-01-01T00:00:00Z")).to_yaml(), expected);
        assert_eq!(OutputValue::List(Vec::new()).to_yaml(), "[]\n");
        assert_eq!(OutputValue::from(OutputObject::default()).to_yaml(), "{}\n");
    }
}
