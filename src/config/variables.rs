//! The parts of settings that are values of environment variables or secret files.
//!
//! * A value is literal text: its braces name no field. The one exception is [`is_template`].
//! * A value may be secret: [`to_parts`] writes the variable's name instead, and [`TextPart::to_text`] inserts its current value.
//! * Values are looked up by the complete text of a setting, so templated settings stay plain strings. Only the settings that
//!   this thread decoded last are searched: each kind decodes its settings and then parses their templates. If two of them
//!   have equal texts and one is a template, both are.

use std::cell::RefCell;
use std::collections::HashMap;
use std::ops::Range;
use std::sync::{PoisonError, RwLock};

use super::document::{Node, NodeValue};

/// Shorter pieces are not replaced: they occur in ordinary words.
const MIN_PIECE_LEN: usize = 6;

thread_local! {
    /// Texts with substituted values, from the file that this thread expanded last.
    static FILE: RefCell<SettingTexts> = RefCell::default();
    /// The subset in the settings that this thread decoded last, by text.
    static SETTINGS: RefCell<HashMap<String, SettingValues>> = RefCell::default();
}

/// Constant pieces of templates that contain values: expanded, and as written in the file. The newest is last.
static PIECES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// Texts and their substituted values, by location in the file.
pub(super) type SettingTexts = HashMap<Range<usize>, (String, SettingValues)>;

/// The values in the text of one setting, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingValues {
    /// Byte range of each value, and its reference in the file: `${NAME}`.
    pub(super) parts: Vec<(Range<usize>, String)>,
    /// Whether braces in values name fields.
    pub(super) is_template: bool,
}

impl SettingValues {
    /// The values in a text of the settings that were decoded last.
    pub fn lookup(text: &str) -> SettingValues {
        SETTINGS.with_borrow(|texts| texts.get(text).cloned()).unwrap_or_default()
    }

    /// Like [`SettingValues::lookup`], for settings that take date specifiers. A value that is the complete setting may
    /// contain them, as in `mcp-%Y.%m.%d`.
    pub fn lookup_dated(text: &str) -> SettingValues {
        let mut values = SettingValues::lookup(text);
        let is_whole = matches!(values.parts.as_slice(), [(part, _)] if *part == (0..text.len()));
        values.is_template |= is_whole && text.contains('%');
        values
    }

    /// Whether a byte is from a variable.
    pub fn contains(&self, at: usize) -> bool {
        self.parts.iter().any(|(part, _)| part.contains(&at))
    }

    /// The offset of the first of `chars` at or after byte `from`, skipping literal values.
    pub fn find(&self, text: &str, from: usize, chars: &[char]) -> Option<usize> {
        let mut at = from;
        loop {
            at += text.get(at..)?.find(chars)?;
            let inside = self.parts.iter().find(|(part, _)| !self.is_template && part.contains(&at));
            let Some((part, _)) = inside else { return Some(at) };
            at = part.end;
        }
    }

    /// Registers `piece`, the constant piece that bytes `range` of the text expand to, if it contains values. `number` is its
    /// index in the template.
    pub fn register_piece(&self, text: &str, range: Range<usize>, number: usize, piece: &str) {
        let (mut written, mut at, mut has_value) = (String::new(), range.start, false);
        for (part, name) in
            self.parts.iter().filter(|(part, _)| part.start < range.end && part.end > range.start)
        {
            written.push_str(text.get(at..part.start).unwrap_or_default());
            written.push_str(name);
            if part.start < range.start || part.end > range.end {
                written += &format!("[{number}]");
            }
            at = part.end;
            has_value |= !part.is_empty();
        }
        written.push_str(text.get(at..range.end).unwrap_or_default());
        if has_value && piece.len() >= MIN_PIECE_LEN {
            let mut pieces = PIECES.write().unwrap_or_else(PoisonError::into_inner);
            pieces.retain(|(known, name)| (known.as_str(), name) != (piece, &written));
            pieces.push((piece.to_owned(), written));
        }
    }
}

/// Replaces the texts of the previous file.
pub(super) fn set_file_texts(texts: SettingTexts) {
    FILE.set(texts);
}

/// Selects the settings that [`SettingValues::lookup`] searches.
pub(super) fn select(settings: &Node) {
    let (mut found, mut templates) = (HashMap::new(), Vec::new());
    FILE.with_borrow(|file| collect(settings, file, &mut found, &mut templates));
    for text in templates {
        found.entry(text).and_modify(|values: &mut SettingValues| values.is_template = true);
    }
    SETTINGS.set(found);
}

/// Collects the texts of a node with their values, and the texts that may be templates.
fn collect(
    node: &Node,
    file: &SettingTexts,
    found: &mut HashMap<String, SettingValues>,
    templates: &mut Vec<String>,
) {
    match &node.value {
        NodeValue::List(items) => items.iter().for_each(|item| collect(item, file, found, templates)),
        NodeValue::Map(entries) => {
            entries.iter().for_each(|(_, _, value)| collect(value, file, found, templates));
        }
        NodeValue::Text { text, .. } => match file.get(&node.range).filter(|(known, _)| known == text) {
            Some((_, values)) => {
                if values.is_template {
                    templates.push(text.clone());
                }
                found.insert(text.clone(), values.clone());
            }
            None if text.contains('{') => templates.push(text.clone()),
            None => {}
        },
        _ => {}
    }
}

/// Whether a value that is the complete setting is a template: it names a field, as in `mcp-{deployment}`. Other braces, as in
/// JSON, are text.
pub(super) fn is_template(value: &str) -> bool {
    let is_name = |name: &str| {
        name.starts_with(|c: char| c.is_alphabetic() || c == '_')
            && name.chars().all(|c| c.is_alphanumeric() || "_-.@/".contains(c))
    };
    let mut rest = value;
    while let Some(at) = rest.find('{') {
        let twice = rest[at + 1..].starts_with('{');
        rest = &rest[at + 1 + usize::from(twice)..];
        if !twice && rest.find('}').is_some_and(|end| is_name(rest[..end].trim())) {
            return true;
        }
    }
    false
}

/// A segment produced by [`to_parts`].
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
#[serde(untagged)]
pub enum TextPart {
    /// Text without values.
    Text(String),
    /// A piece of a setting that contains values.
    Setting {
        /// The piece as written in the file, such as `?key=${API_KEY}`.
        setting: String,
    },
}

impl TextPart {
    /// The text with the current values.
    ///
    /// # Errors
    ///
    /// No setting has this piece any more.
    pub fn to_text(&self) -> Result<String, String> {
        let setting = match self {
            TextPart::Text(text) => return Ok(text.clone()),
            TextPart::Setting { setting } => setting,
        };
        let pieces = PIECES.read().unwrap_or_else(PoisonError::into_inner);
        let newest = pieces.iter().rev().find(|(_, written)| written == setting);
        newest.map(|(piece, _)| piece.clone()).ok_or_else(|| {
            format!(
                "its request used `{setting}`, which is no longer in the pipeline file; restore that setting to replay it"
            )
        })
    }
}

/// Splits a rendered template, replacing variable values with their references.
pub fn to_parts(text: &str) -> Vec<TextPart> {
    let pieces = PIECES.read().unwrap_or_else(PoisonError::into_inner);
    let (mut parts, mut plain, mut rest) = (Vec::new(), String::new(), text);
    while let Some(letter) = rest.chars().next() {
        // The longest match, because one piece may contain another.
        let found = pieces.iter().filter(|(piece, _)| rest.starts_with(piece.as_str()));
        if let Some((piece, written)) = found.max_by_key(|(piece, _)| piece.len()) {
            if !plain.is_empty() {
                parts.push(TextPart::Text(std::mem::take(&mut plain)));
            }
            parts.push(TextPart::Setting { setting: written.clone() });
            rest = &rest[piece.len()..];
        } else {
            plain.push(letter);
            rest = &rest[letter.len_utf8()..];
        }
    }
    if !plain.is_empty() {
        parts.push(TextPart::Text(plain));
    }
    parts
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn value_is_a_template_if_it_names_a_field() {
        for (value, expected) in [
            ("mcp-{deployment}", true),
            ("{{{ tool.name }}}", true),
            ("{timestamp} {message", true),
            ("plain", false),
            ("k{3}y", false),
            ("{{x}}", false),
            ("ab}cd{", false),
            (r#"{"a": {"b": 1}}"#, false),
        ] {
            assert_eq!(is_template(value), expected, "{value}");
        }
    }

    #[test]
    fn values_of_other_settings_do_not_count() {
        let mut diags = crate::config::Diags::default();
        let text = "a: { headers: { x: '${V}' } }\nb: { key: '{team}' }\nc: { headers: { x: '${V}' }, key: '{team}' }";
        let mut root = crate::config::document::parse(text, 0, &mut diags).unwrap();
        let (dir, variables) = (std::path::Path::new("."), |_: &str| Some("{team}".to_owned()));
        let mut secrets = crate::config::expand::Secrets::default();
        crate::config::expand::expand(&mut root, dir, &variables, &mut secrets, &mut diags);
        for (key, first_brace) in [("a", None), ("b", Some(0)), ("c", Some(0))] {
            select(root.get(key).unwrap());
            assert_eq!(SettingValues::lookup("{team}").find("{team}", 0, &['{']), first_brace, "{key}");
        }
    }

    #[test]
    fn date_specifiers_apply_in_a_whole_setting_value() {
        let given = |end| SettingValues { parts: vec![(0..end, "${V}".to_owned())], is_template: false };
        SETTINGS.set([("a-%Y".to_owned(), given(4)), ("%Y-%m".to_owned(), given(2))].into());
        assert_eq!(SettingValues::lookup_dated("a-%Y").find("a-%Y", 0, &['%']), Some(2));
        assert_eq!(SettingValues::lookup_dated("%Y-%m").find("%Y-%m", 0, &['%']), Some(3));
    }

    #[test]
    fn pieces_are_stored_as_references_and_restored_with_current_values() {
        let name = "${A_KEY_OF_THIS_TEST}".to_owned();
        let given = |end| SettingValues { parts: vec![(5..end, name.clone())], is_template: false };
        given(12).register_piece("?key=first-1&x", 0..14, 0, "?key=first-1&x");
        let parts = to_parts("/in/blue?key=first-1&x\n");
        let setting = TextPart::Setting { setting: "?key=${A_KEY_OF_THIS_TEST}&x".to_owned() };
        assert_eq!(parts, [TextPart::Text("/in/blue".into()), setting.clone(), TextPart::Text("\n".into())]);
        given(11).register_piece("?key=other2&x", 0..13, 0, "?key=other2&x");
        assert_eq!(setting.to_text().as_deref(), Ok("?key=other2&x"));
        // Requests in the spool still contain the previous value.
        assert_eq!(to_parts("/in/blue?key=first-1&x\n"), parts);
        let unknown = TextPart::Setting { setting: "${NO_SUCH_NAME}".to_owned() };
        assert!(unknown.to_text().unwrap_err().contains("${NO_SUCH_NAME}"));
    }
}
