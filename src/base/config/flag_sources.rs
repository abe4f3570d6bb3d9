//! Source locations for a pipeline built from command-line flags, so that errors point at what the user typed.
//!
//! * Reports treat each flag as a separate file. Settings that come from no flag have no source text.
//! * A possibly secret value is shown by name only. It may come from a shell variable, so its braces are literal unless
//!   they name a field.

use std::collections::HashMap;
use std::ops::Range;
use std::path::Path;

use serde_json::Value;

use super::document::{Node, NodeValue};
use super::secret_masking;
use super::source_files::SourceFiles;
use super::variables::{SettingValues, is_template};

/// Maps a pipeline's text values to the flags they come from.
#[derive(Clone, Debug)]
pub struct FlagSources {
    files: SourceFiles,
    /// Each text value with the source offset of every byte, plus one for the end.
    texts: HashMap<String, Vec<usize>>,
    /// Index in `files` by flag and argument. A shell glob may yield thousands of arguments.
    arguments: HashMap<(String, String), usize>,
    /// Texts that may be secret, each a single value.
    secret: HashMap<String, SettingValues>,
}

/// A filter condition from a flag: the flag, its argument and the expression. The expression is either the argument in
/// parentheses or derived from it.
pub type Condition<'a> = (&'static str, &'a str, String);

impl Default for FlagSources {
    fn default() -> FlagSources {
        let mut files = SourceFiles::default();
        files.add("the command line", Path::new(""), String::new());
        FlagSources { files, texts: HashMap::new(), arguments: HashMap::new(), secret: HashMap::new() }
    }
}

impl FlagSources {
    /// Adds a flag's argument. It replaces an earlier flag with the same text.
    pub fn add(&mut self, flag: &str, text: &str) {
        let range = self.locate(flag, text);
        self.texts.insert(text.to_owned(), (range.start..=range.end).collect());
    }

    /// Adds a possibly secret argument; reports show `name` instead.
    pub fn add_hidden(&mut self, flag: &str, text: &str, name: &str) {
        let range = self.locate(flag, name);
        self.texts.entry(text.to_owned()).or_insert_with(|| opaque_offsets(&range, text));
        secret_masking::add(text, false);
        let parts = vec![(0..text.len(), format!("{flag} {name}").trim_end().to_owned())];
        self.secret
            .insert(text.to_owned(), SettingValues { parts, is_template: is_template(text), written: None });
    }

    /// Adds conditions and returns their conjunction.
    pub fn add_conditions(&mut self, conditions: &[Condition<'_>]) -> String {
        let (mut expression, mut offsets) = (String::new(), vec![0]);
        for (flag, typed, text) in conditions {
            let range = self.locate(flag, typed);
            if !expression.is_empty() {
                expression += " and ";
                offsets.resize(expression.len() + 1, offsets[offsets.len() - 1]);
            }
            offsets.pop();
            match text.strip_prefix('(').and_then(|text| text.strip_suffix(')')) {
                Some(inside) if inside == *typed => {
                    offsets.push(range.start);
                    offsets.extend(range.start..=range.end);
                    offsets.push(range.end);
                }
                _ => offsets.extend(opaque_offsets(&range, text)),
            }
            expression += text;
        }
        self.texts.entry(expression.clone()).or_insert(offsets);
        expression
    }

    /// The location of a flag's argument. Repeated uses share one location, so an error is reported once.
    fn locate(&mut self, flag: &str, text: &str) -> Range<usize> {
        let known = self.arguments.entry((flag.to_owned(), text.to_owned()));
        let file = *known.or_insert_with(|| self.files.add(flag, Path::new(""), text.to_owned()));
        let start = self.files.all()[file].start;
        start..start + text.len()
    }

    /// The flags as files.
    pub fn into_files(self) -> SourceFiles {
        self.files
    }

    /// Converts a value to a tree whose locations point at the flags.
    pub fn to_tree(&self, value: &Value) -> Node {
        let value = match value {
            Value::Null => NodeValue::Null,
            Value::Bool(yes) => NodeValue::Bool(*yes),
            Value::Number(number) => match number.as_i64() {
                Some(whole) => NodeValue::Int(whole),
                None => NodeValue::Float(number.as_f64().unwrap_or_default()),
            },
            Value::String(text) => {
                let offsets = self.texts.get(text).cloned().unwrap_or_else(|| vec![0; text.len() + 1]);
                let range = offsets[0]..offsets[text.len()];
                let values = self.secret.get(text).cloned().unwrap_or_default();
                return Node { value: NodeValue::Text { text: text.clone(), offsets, values }, range };
            }
            Value::Array(items) => NodeValue::List(items.iter().map(|item| self.to_tree(item)).collect()),
            Value::Object(entries) => {
                let entry = |(key, value): (&String, &Value)| (key.clone(), 0..0, self.to_tree(value));
                NodeValue::Map(entries.iter().map(entry).collect())
            }
        };
        Node { value, range: 0..0 }
    }
}

/// Offsets for derived text: every byte maps to the start of `range`, and the end to its end.
fn opaque_offsets(range: &Range<usize>, text: &str) -> Vec<usize> {
    let mut offsets = vec![range.start; text.len()];
    offsets.push(range.end);
    offsets
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn expression_parts_map_to_their_flags() {
        let mut typed = FlagSources::default();
        let expression = typed.add_conditions(&[
            ("--level", "warning", "level >= WARN".to_owned()),
            ("--grep", "a(", "message matches \"a(\"".to_owned()),
            ("--where", "(x) == 1", "((x) == 1)".to_owned()),
        ]);
        assert_eq!(expression, "level >= WARN and message matches \"a(\" and ((x) == 1)");
        let tree = typed.to_tree(&Value::String(expression.clone()));
        let NodeValue::Text { offsets, .. } = &tree.value else { panic!("{tree:?}") };
        assert_eq!(offsets.len(), expression.len() + 1);
        assert!(offsets.is_sorted(), "{offsets:?}");
        let files = typed.into_files();
        for (part, flag, text) in [
            ("level", "--level", ""),
            ("\"a(\"", "--grep", "a("),
            ("x", "--where", "x"),
            ("== 1", "--where", "== 1"),
        ] {
            let start = expression.find(part).unwrap();
            let place = offsets[start]..offsets[start + part.len()];
            assert_eq!(files.file_at(place.start).unwrap().name, flag, "{part}");
            assert_eq!(files.source(&place), text, "{part}");
        }
    }

    #[test]
    fn secret_arguments_are_not_in_source_files() {
        let mut typed = FlagSources::default();
        typed.add_hidden("--header", "Bearer hunter2", "Authorization");
        let tree = typed.to_tree(&serde_json::json!({ "headers": { "Authorization": "Bearer hunter2" } }));
        let header = tree.get("headers").and_then(|headers| headers.get("Authorization")).unwrap();
        let files = typed.into_files();
        assert_eq!(files.source(&header.range), "Authorization");
        assert!(!format!("{files:?}").contains("hunter2"));
    }
}
