//! The parts of settings that are values of environment variables or secret files.
//!
//! * A value is literal text: its braces name no field. The one exception is [`is_template`].
//! * A value may be secret: [`to_parts`] writes the variable's name instead, and [`TextPart::to_text`] inserts its current value.

use std::ops::Range;
use std::sync::{PoisonError, RwLock};

/// Shorter pieces are not replaced: they occur in ordinary words.
const MIN_PIECE_LEN: usize = 6;

/// Limit on the remembered values of one piece.
const MAX_VERSIONS: usize = 64;

/// Constant pieces of templates that contain values: expanded, and as written in the file. The newest is last.
static PIECES: RwLock<Vec<(String, String)>> = RwLock::new(Vec::new());

/// The values in the text of one setting, in order.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SettingValues {
    /// Byte range of each value, and its reference in the file: `${NAME}`.
    pub(super) parts: Vec<(Range<usize>, String)>,
    /// Whether braces in values name fields.
    pub(super) is_template: bool,
    /// The text before expansion, if it names a file.
    pub(super) written: Option<Box<WrittenText>>,
}

/// A setting as the file has it, for expanding it again.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct WrittenText {
    pub(super) text: String,
    pub(super) offsets: Vec<usize>,
    /// Its values are credentials, never templates.
    pub(super) is_secret: bool,
}

impl SettingValues {
    /// The paths of its `${file:…}` references.
    pub(super) fn files(&self) -> impl Iterator<Item = &str> {
        self.parts.iter().filter_map(|(_, reference)| reference.strip_prefix("${file:")?.strip_suffix('}'))
    }
}

/// The text of a template or expression, with the values in it. [`Settings::text_at`](super::Settings::text_at) returns
/// it for a setting; other text has no values.
#[derive(Clone, Debug)]
pub struct TemplateText<'a> {
    /// The text after substitution.
    pub text: &'a str,
    pub(super) values: SettingValues,
}

impl<'a, T: AsRef<str> + ?Sized> From<&'a T> for TemplateText<'a> {
    fn from(text: &'a T) -> Self {
        TemplateText { text: text.as_ref(), values: SettingValues::default() }
    }
}

impl TemplateText<'_> {
    /// For settings that take date specifiers. A value that is the complete setting may contain them, as in
    /// `mcp-%Y.%m.%d`.
    pub fn with_dates(mut self) -> Self {
        let is_whole = matches!(self.values.parts.as_slice(), [(part, _)] if *part == (0..self.text.len()));
        self.values.is_template |= is_whole && self.text.contains('%');
        self
    }

    /// Whether a byte is from a variable.
    pub fn is_value(&self, at: usize) -> bool {
        self.values.parts.iter().any(|(part, _)| part.contains(&at))
    }

    /// The offset of the first of `chars` at or after byte `from`, skipping literal values.
    pub fn find(&self, from: usize, chars: &[char]) -> Option<usize> {
        let mut found = self.text.get(from..)?.match_indices(chars).map(|(at, _)| from + at);
        found.find(|at| self.values.is_template || !self.is_value(*at))
    }

    /// Registers `piece`, the constant piece that bytes `range` of the text expand to, if it contains values. `number` is its
    /// index in the template.
    pub fn register_piece(&self, range: Range<usize>, number: usize, piece: &str) {
        let TemplateText { text, values } = self;
        let (mut written, mut at, mut has_value) = (String::new(), range.start, false);
        for (part, name) in
            values.parts.iter().filter(|(part, _)| part.start < range.end && part.end > range.start)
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
            // Renewed secrets must not pile up. The first version stays, because the lanes encode with it.
            let versions: Vec<_> = (0..pieces.len()).filter(|at| pieces[*at].1 == written).collect();
            if versions.len() >= MAX_VERSIONS {
                pieces.remove(versions[MAX_VERSIONS / 2]);
            }
            pieces.push((piece.to_owned(), written));
        }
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
        newest.map(|(piece, _)| piece.clone()).ok_or_else(|| describe_missing(setting))
    }
}

/// The error for a stored request that refers to a piece which the pipeline file lacks.
pub fn describe_missing(setting: &str) -> String {
    format!(
        "its request used `{setting}`, which is no longer in the pipeline file; restore that setting to replay it"
    )
}

/// Splits a rendered template, replacing variable values with their references.
pub fn to_parts(text: &str) -> Vec<TextPart> {
    split(text).into_iter().map(|(part, _)| part).collect()
}

/// The parts of [`to_parts`], each with the text that it stands for.
pub fn split(text: &str) -> Vec<(TextPart, &str)> {
    let pieces = PIECES.read().unwrap_or_else(PoisonError::into_inner);
    let (mut parts, mut start, mut rest) = (Vec::new(), 0, text);
    let plain = |text| (TextPart::Text(str::to_owned(text)), text);
    while let Some(letter) = rest.chars().next() {
        // The longest match, because one piece may contain another.
        let found = pieces.iter().filter(|(piece, _)| rest.starts_with(piece.as_str()));
        if let Some((piece, written)) = found.max_by_key(|(piece, _)| piece.len()) {
            let at = text.len() - rest.len();
            parts.extend((start < at).then(|| plain(&text[start..at])));
            parts.push((TextPart::Setting { setting: written.clone() }, &rest[..piece.len()]));
            (start, rest) = (at + piece.len(), &rest[piece.len()..]);
        } else {
            rest = &rest[letter.len_utf8()..];
        }
    }
    parts.extend((start < text.len()).then(|| plain(&text[start..])));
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
        let mut diags = crate::base::config::Diags::default();
        let text = "a: { headers: { x: '${V}' } }\nb: { key: '{team}' }\nc: { headers: { x: '${V}' }, key: '{team}' }";
        let mut root = crate::base::config::document::parse(text, 0, &mut diags).unwrap();
        let (dir, variables) = (std::path::Path::new("."), |_: &str| Some("{team}".to_owned()));
        let mut secrets = crate::base::config::expand::Secrets::default();
        crate::base::config::expand::expand(&mut root, dir, &variables, &mut secrets, &mut diags);
        let settings = crate::base::config::Settings { node: &root, dir };
        for (path, first_brace) in [
            (&["a", "headers", "x"][..], None),
            (&["b", "key"], Some(0)),
            (&["c", "headers", "x"], None),
            (&["c", "key"], Some(0)),
        ] {
            assert_eq!(settings.text_at(path, "{team}").find(0, &['{']), first_brace, "{path:?}");
        }
    }

    /// A text in which `part` is the value of a variable.
    fn given(text: &str, part: Range<usize>) -> TemplateText<'_> {
        let parts = vec![(part, "${A_KEY_OF_THIS_TEST}".to_owned())];
        TemplateText { text, values: SettingValues { parts, is_template: false, written: None } }
    }

    #[test]
    fn date_specifiers_apply_in_a_whole_setting_value() {
        assert_eq!(given("a-%Y", 0..4).with_dates().find(0, &['%']), Some(2));
        assert_eq!(given("%Y-%m", 0..2).with_dates().find(0, &['%']), Some(3));
    }

    #[test]
    fn pieces_are_stored_as_references_and_restored_with_current_values() {
        given("?key=first-1&x", 5..12).register_piece(0..14, 0, "?key=first-1&x");
        let parts = to_parts("/in/blue?key=first-1&x\n");
        let setting = TextPart::Setting { setting: "?key=${A_KEY_OF_THIS_TEST}&x".to_owned() };
        assert_eq!(parts, [TextPart::Text("/in/blue".into()), setting.clone(), TextPart::Text("\n".into())]);
        given("?key=other2&x", 5..11).register_piece(0..13, 0, "?key=other2&x");
        assert_eq!(setting.to_text().as_deref(), Ok("?key=other2&x"));
        // Requests in the spool still contain the previous value.
        assert_eq!(to_parts("/in/blue?key=first-1&x\n"), parts);
        let unknown = TextPart::Setting { setting: "${NO_SUCH_NAME}".to_owned() };
        assert!(unknown.to_text().unwrap_err().contains("${NO_SUCH_NAME}"));
    }
}
