//! Expands `${VAR}`, `${VAR:-default}`, `${VAR:?message}` and `${file:/path}` in text values.
//!
//! * Expansion runs after parsing, so a value cannot change the document's structure.
//! * Substituted bytes map to their `${…}`; other bytes keep their location.
//! * Substituted values are recorded only to mask them in messages and in the output of `check`.
//! * A value is literal text in every setting: [`variables`] records its bytes, and in a URL it is percent-encoded.
//! * `$${` is an escaped `${`.

use std::io::Read;
use std::ops::Range;
use std::path::Path;

use super::document::{Node, NodeValue};
use super::variables::{self, SettingValues, WrittenText};
use super::{Diags, secret_masking};
use crate::base::sorting::SharedSort as _;

mod address;

/// The label of the error for a variable without a value.
pub const UNSET_LABEL: &str = "not in the environment";

/// Largest file that `${file:…}` reads.
const MAX_FILE_SIZE: u64 = 1 << 20;

/// Limit for references in the defaults of references.
const MAX_DEPTH: usize = 8;

/// Shortest value that is masked inside longer text. Shorter ones would match everywhere.
const MIN_MASKED_LEN: usize = 3;

/// Substrings of variable names that indicate a secret. Every `${file:…}` counts as one.
const SECRET_NAMES: [&str; 8] = ["AUTH", "CREDENTIAL", "KEY", "PASS", "PWD", "SECRET", "TOKEN", "FILE:"];

/// The substituted values, each with its `${…}` reference.
#[derive(Clone, Default)]
pub struct Secrets {
    values: Vec<(String, String)>,
    ranges: Vec<Range<usize>>,
}

impl std::fmt::Debug for Secrets {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Secrets({} hidden)", self.values.len())
    }
}

impl Secrets {
    /// Whether the value at this location is a single reference, as in `port: ${PORT}`.
    pub fn is_expanded(&self, range: &Range<usize>) -> bool {
        self.ranges.contains(range)
    }

    /// Copies the values of `${file:…}`.
    pub fn to_file_secrets(&self) -> Secrets {
        let values = self.values.iter().filter(|(_, reference)| reference.starts_with("${file:"));
        Secrets { values: values.cloned().collect(), ranges: Vec::new() }
    }

    /// Replaces every substituted value in `text` with its `${…}` reference.
    pub fn mask(&self, text: &str) -> String {
        let mut masked = text.to_owned();
        for (value, reference) in &self.values {
            if value.len() < MIN_MASKED_LEN {
                continue;
            }
            for form in [value.clone(), value.escape_debug().to_string(), value.escape_default().to_string()]
            {
                masked = masked.replace(&form, reference);
            }
        }
        self.mask_quoted(&masked)
    }

    /// Masks quoted substrings of a value, because error messages quote the offending part.
    fn mask_quoted(&self, text: &str) -> String {
        let mut out = String::with_capacity(text.len());
        let mut rest = text;
        while let Some(at) = rest.find(['`', '\'', '"']) {
            let quote = rest[at..].chars().next().unwrap_or('`');
            out.push_str(&rest[..=at]);
            rest = &rest[at + 1..];
            let Some(end) = rest.find(quote) else { break };
            let word = &rest[..end];
            let hidden =
                self.values.iter().find(|(value, _)| word.len() >= MIN_MASKED_LEN && value.contains(word));
            let Some((_, reference)) = hidden else {
                continue;
            };
            out.push_str(reference);
            out.push(quote);
            rest = &rest[end + 1..];
        }
        out.push_str(rest);
        out
    }
}

/// Looks up a variable by name.
pub type VariableLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// Expands the references in every text value of a tree.
pub fn expand(
    node: &mut Node,
    dir: &Path,
    variables: VariableLookup<'_>,
    secrets: &mut Secrets,
    diags: &mut Diags,
) {
    Expander { dir, variables, secrets, diags }.expand_node(node, "", false);
}

/// Expands the texts of an expanded tree that name secret files, with the files' current contents.
pub(super) fn expand_again(node: &mut Node, dir: &Path, diags: &mut Diags) {
    let variables = &|name: &str| std::env::var(name).ok();
    Expander { dir, variables, secrets: &mut Secrets::default(), diags }.expand_files(node, "");
}

/// A segment of a text: literal, or the expansion of a `${…}`.
struct TextPiece {
    text: String,
    /// File offset of each byte.
    offsets: Vec<usize>,
    /// The `${…}` that this value replaced. `None` for literal text, including defaults.
    variable: Option<String>,
}

struct Expander<'a> {
    dir: &'a Path,
    variables: VariableLookup<'a>,
    secrets: &'a mut Secrets,
    diags: &'a mut Diags,
}

impl Expander<'_> {
    fn expand_files(&mut self, node: &mut Node, name: &str) {
        match &mut node.value {
            NodeValue::List(items) => items.iter_mut().for_each(|item| self.expand_files(item, name)),
            NodeValue::Map(entries) => {
                entries.iter_mut().for_each(|(key, _, value)| self.expand_files(value, key))
            }
            // A pipe cannot be read twice.
            NodeValue::Text { text, offsets, values }
                if values.files().all(|path| self.dir.join(path).is_file()) =>
            {
                if let Some(written) = values.written.take() {
                    (*text, *offsets) = (written.text, written.offsets);
                    self.expand_node(node, name, written.is_secret);
                }
            }
            _ => {}
        }
    }

    /// `name` is the node's key. `is_secret`: values in this node are credentials, never templates.
    fn expand_node(&mut self, node: &mut Node, name: &str, is_secret: bool) {
        match &mut node.value {
            NodeValue::List(items) => {
                items.iter_mut().for_each(|item| self.expand_node(item, name, is_secret))
            }
            NodeValue::Map(entries) => {
                for (key, _, value) in entries {
                    let has_credentials = matches!((name, key.as_str()), (_, "headers") | ("http", "body"));
                    self.expand_node(value, key, is_secret || has_credentials);
                }
            }
            NodeValue::Text { text, offsets, .. } if text.contains("${") => {
                let mut pieces = self.pieces(text, offsets, 0);
                let end = offsets[text.len()];
                if text.starts_with("${") && reference_end(text, 0) == Some(text.len()) {
                    self.secrets.ranges.push(node.range.clone());
                }
                self.register_secrets(&pieces, is_secret);
                match &mut pieces[..] {
                    [whole] if name == "url" && !is_secret => address::escape_credentials(whole),
                    pieces => address::escape(pieces),
                }
                self.register_secrets(&pieces, is_secret);
                let mut values = self.value_ranges(&pieces, is_secret);
                if values.files().next().is_some() {
                    values.written = Some(Box::new(WrittenText {
                        text: text.clone(),
                        offsets: offsets.clone(),
                        is_secret,
                    }));
                }
                let text: String = pieces.iter().map(|piece| piece.text.as_str()).collect();
                let mut offsets: Vec<usize> = pieces.into_iter().flat_map(|piece| piece.offsets).collect();
                offsets.push(end);
                node.value = NodeValue::Text { text, offsets, values };
            }
            _ => {}
        }
    }

    /// The byte ranges of the substituted values.
    fn value_ranges(&self, pieces: &[TextPiece], is_secret: bool) -> SettingValues {
        let (mut parts, mut at) = (Vec::new(), 0);
        for piece in pieces {
            let end = at + piece.text.len();
            parts.extend(piece.variable.iter().map(|variable| (at..end, variable.clone())));
            at = end;
        }
        let is_template = pieces.len() == 1 && !is_secret && variables::is_template(&pieces[0].text);
        SettingValues { parts, is_template, written: None }
    }

    /// Registers values to be masked in messages.
    fn register_secrets(&mut self, pieces: &[TextPiece], is_secret: bool) {
        for TextPiece { text, variable, .. } in pieces {
            let Some(reference) = variable else { continue };
            if !text.is_empty() && !self.secrets.values.iter().any(|(known, _)| known == text) {
                let name = reference.to_uppercase();
                secret_masking::add(text, is_secret || SECRET_NAMES.iter().any(|word| name.contains(word)));
                self.secrets.values.push((text.clone(), reference.clone()));
            }
        }
        // Longest first, so that a value that contains another is fully masked.
        self.secrets.values.shared_sort_by_key(|(value, _)| std::cmp::Reverse(value.len()));
    }

    /// `depth` is the number of defaults that enclose the text.
    fn pieces(&mut self, text: &str, offsets: &[usize], depth: usize) -> Vec<TextPiece> {
        let literal = |range: Range<usize>| TextPiece {
            text: text[range.clone()].to_owned(),
            offsets: offsets[range].to_vec(),
            variable: None,
        };
        let mut pieces = Vec::new();
        let mut at = 0;
        while let Some(found) = text[at..].find("${") {
            let start = at + found;
            if text[..start].ends_with('$') && start > at {
                // `$${` is an escape: drop one `$` and do not expand.
                pieces.push(literal(at..start - 1));
                pieces.push(literal(start..start + 2));
                at = start + 2;
                continue;
            }
            pieces.push(literal(at..start));
            let Some(end) = reference_end(text, start) else {
                self.diags.error(
                    offsets[start]..offsets[text.len()],
                    "`${` is not closed",
                    "no `}` follows",
                    Some("write ${VAR}; for a plain `${` write $${".into()),
                );
                at = start;
                break;
            };
            let location = offsets[start]..offsets[end];
            match resolve_reference(&text[start + 2..end - 1], self.dir, self.variables) {
                Ok((default, false)) if default.contains("${") && depth == MAX_DEPTH => self.diags.error(
                    location,
                    format!("defaults are nested more than {MAX_DEPTH} levels deep"),
                    "here",
                    Some("use fewer variables".into()),
                ),
                Ok((default, false)) if default.contains("${") => {
                    pieces.extend(self.pieces(&default, &offsets[end - 1 - default.len()..end], depth + 1));
                }
                Ok((value, is_given)) => pieces.push(TextPiece {
                    offsets: vec![location.start; value.len()],
                    text: value,
                    variable: is_given.then(|| text[start..end].to_owned()),
                }),
                Err((message, label, help)) => self.diags.error(location, message, label, Some(help)),
            }
            at = end;
        }
        pieces.push(literal(at..text.len()));
        pieces.retain(|piece| !piece.text.is_empty() || piece.variable.is_some());
        pieces
    }
}

/// The end of the `${…}` at `start`. A default may contain pairs of braces: `${INDEX:-mcp-{deployment}}`.
fn reference_end(text: &str, start: usize) -> Option<usize> {
    let first = start + text[start..].find('}')? + 1;
    if !text[start..first].contains(":-") && !text[start..first].contains(":?") {
        return Some(first);
    }
    let mut open = 0;
    let pair = text[start..].char_indices().find(|(_, letter)| {
        open += match letter {
            '{' => 1,
            '}' => -1,
            _ => 0,
        };
        *letter == '}' && open == 0
    });
    Some(pair.map_or(first, |(at, _)| start + at + 1))
}

/// Message, label and help.
type ExpansionError = (String, String, String);

/// Resolves a reference. The flag is false if the default was used.
fn resolve_reference(
    inside: &str,
    dir: &Path,
    variables: VariableLookup<'_>,
) -> Result<(String, bool), ExpansionError> {
    if let Some(path) = inside.strip_prefix("file:") {
        // A pipeline's test can stand in for the file.
        if let Some(value) = variables(inside) {
            return Ok((value, true));
        }
        return read_secret(&dir.join(path)).map(|value| (value, true)).map_err(|error| {
            (
                format!("cannot read {path}: {error}"),
                "read from here".into(),
                "check the path and its permissions".into(),
            )
        });
    }
    let (name, default, message) = match inside.split_once(':') {
        Some((name, rest)) if rest.starts_with(['-', '?']) => {
            (name, rest.strip_prefix('-'), rest.strip_prefix('?'))
        }
        _ => (inside, None, None),
    };
    let valid = !name.is_empty()
        && !name.starts_with(|c: char| c.is_ascii_digit())
        && name.bytes().all(|b| b.is_ascii_alphanumeric() || b == b'_');
    if !valid {
        return Err((
            format!("`{name}` is not a valid variable name"),
            "here".into(),
            "write ${VAR}, ${VAR:-default}, ${VAR:?message} or ${file:/path}; a plain `${` is $${".into(),
        ));
    }
    let value = variables(name);
    if let Some(message) = message.filter(|_| value.as_deref().is_none_or(str::is_empty)) {
        let state = if value.is_some() { "empty" } else { "not set" };
        let help = if message.is_empty() { "give it a value" } else { message };
        return Err((
            format!("the variable {name} is {state}"),
            UNSET_LABEL.into(),
            help.replace(char::is_control, " "),
        ));
    }
    match (value, default) {
        (Some(value), Some(default)) if value.is_empty() => Ok((default.to_owned(), false)),
        (Some(value), _) => Ok((value, true)),
        (None, Some(default)) => Ok((default.to_owned(), false)),
        (None, None) => Err((
            format!("the variable {name} is not set"),
            UNSET_LABEL.into(),
            format!("set it, or write ${{{name}:-default}}"),
        )),
    }
}

/// Reads a file and strips one trailing newline.
pub(super) fn read_secret(path: &Path) -> Result<String, String> {
    let file = std::fs::File::open(path).map_err(|e| e.to_string())?;
    let mut text = String::new();
    file.take(MAX_FILE_SIZE + 1).read_to_string(&mut text).map_err(|e| e.to_string())?;
    if text.len() as u64 > MAX_FILE_SIZE {
        return Err("it is larger than 1MiB".into());
    }
    if text.ends_with('\n') {
        text.pop();
        if text.ends_with('\r') {
            text.pop();
        }
    }
    Ok(text)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::config::document;

    fn run(text: &str) -> (Node, Secrets, Diags) {
        let mut diags = Diags::default();
        let mut node = document::parse(text, 0, &mut diags).unwrap();
        let mut secrets = Secrets::default();
        let variables = |name: &str| match name {
            "USER" => Some("anna".to_owned()),
            "EMPTY" => Some(String::new()),
            "PW" => Some("hunter2 \"x\"".to_owned()),
            _ => None,
        };
        expand(&mut node, Path::new("."), &variables, &mut secrets, &mut diags);
        (node, secrets, diags)
    }

    #[test]
    fn expands_variables_and_keeps_locations() {
        let text = "a: x ${USER} y\nb: '${NONE:-dflt}'\nc: ${EMPTY:-e}\nd: $${USER}\ne: plain";
        let (node, _, diags) = run(text);
        assert_eq!(diags.findings, []);
        assert_eq!(
            node.to_json(),
            serde_json::json!({"a": "x anna y", "b": "dflt", "c": "e", "d": "${USER}", "e": "plain"})
        );
        let NodeValue::Text { offsets, .. } = &node.get("a").unwrap().value else { panic!() };
        assert_eq!(offsets.len(), "x anna y".len() + 1);
        assert_eq!(&text[offsets[2]..offsets[6]], "${USER}");
        assert_eq!(&text[offsets[7]..offsets[8]], "y");
    }

    /// Expands a setting with `V` set to `value`. Returns the text and its literal ranges.
    fn with_value(text: &str, value: &str) -> (String, SettingValues) {
        let mut diags = Diags::default();
        let mut node = document::parse(text, 0, &mut diags).unwrap();
        let variables = |name: &str| (name == "V").then(|| value.to_owned());
        expand(&mut node, Path::new("."), &variables, &mut Secrets::default(), &mut diags);
        assert_eq!(diags.findings, [], "{text}");
        let mut found = &node;
        while let NodeValue::Map(entries) = &found.value {
            found = &entries[0].2;
        }
        let NodeValue::Text { text, offsets, values } = &found.value else { panic!("{found:?}") };
        assert_eq!(offsets.len(), text.len() + 1);
        (text.clone(), values.clone())
    }

    #[test]
    fn braces_of_a_value_are_text_unless_the_whole_setting_is_a_template() {
        for (text, value, expanded, first_brace) in [
            ("a: '{x}${V}{y}'", "{z}", "{x}{z}{y}", Some(6)),
            ("a: '${V}/{y}'", "{z}", "{z}/{y}", Some(4)),
            ("a: '${V}'", "mcp-{deployment}", "mcp-{deployment}", Some(4)),
            ("a: '${V}'", "k{3}y", "k{3}y", None),
            ("headers: { a: '${V}' }", "k{deployment}y", "k{deployment}y", None),
            ("a: '${V:-mcp-{deployment}}'", "", "mcp-{deployment}", Some(4)),
            ("a: '${V:-{deployment}}-x'", "y", "y-x", None),
            ("a: '${NONE:-a${V:?why}}-{x}'", "{y}", "a{y}-{x}", Some(5)),
            ("a: '${V:-${NONE}}'", "y", "y", None),
            ("a: '${V:-{}-{x}'", "", "{-{x}", Some(0)),
        ] {
            let (found, values) = with_value(text, value);
            assert_eq!(found, expanded, "{text}");
            let from = if text.starts_with("a: '{x}") { 1 } else { 0 };
            assert_eq!(
                variables::TemplateText { text: &found, values }.find(from, &['{']),
                first_brace,
                "{text}"
            );
        }
    }

    #[test]
    fn values_are_escaped_only_in_urls() {
        for (text, value, expanded) in [
            ("url: 'https://me:${V}@h:9200/'", "p/w#{1}", "https://me:p%2Fw%23%7B1%7D@h:9200/"),
            ("url: 'https://h/in/{team}?key=${V}'", "a&b c", "https://h/in/{team}?key=a%26b%20c"),
            ("url: '${V}'", "https://h/{team}?a b", "https://h/{team}?a b"),
            ("a: 'see https://h/${V}'", "a b", "see https://h/a b"),
        ] {
            assert_eq!(with_value(text, value).0, expanded);
        }
    }

    #[test]
    fn whole_setting_variable_can_be_used_repeatedly() {
        let (node, secrets, _) = run("a: ${USER}\nb: ${USER}\nc: ${NONE:-2}\nd: x${USER}");
        let is_expanded = |key| secrets.is_expanded(&node.get(key).unwrap().range);
        assert_eq!(["a", "b", "c", "d"].map(is_expanded), [true, true, true, false]);
    }

    #[test]
    fn expansion_errors_have_locations() {
        for (text, message) in [
            ("a: ${NONE}", "the variable NONE is not set"),
            ("a: ${1x}", "`1x` is not a valid variable name"),
            ("a: ${USER", "`${` is not closed"),
            ("a: ${file:/none/such}", "cannot read /none/such: No such file or directory (os error 2)"),
        ] {
            let (_, _, diags) = run(text);
            assert_eq!(diags.findings[0].message, message);
            assert_eq!(&text[diags.findings[0].range.clone()], &text[3..]);
        }
    }

    #[test]
    fn a_reference_in_a_default_is_checked_where_it_stands() {
        let text = "a: ${NONE:-x${OTHER}}";
        let (_, _, diags) = run(text);
        assert_eq!(&text[diags.findings[0].range.clone()], "${OTHER}");
        let (_, _, diags) = run(&format!("a: {}x{}", "${NONE:-".repeat(10_000), "}".repeat(10_000)));
        assert_eq!(diags.findings[0].message, "defaults are nested more than 8 levels deep");
    }

    #[test]
    fn values_are_masked_whole_and_in_part() {
        let (_, secrets, _) = run("a: ${PW}");
        assert_eq!(secrets.mask("bad hunter2 \"x\" here"), "bad ${PW} here");
        assert_eq!(secrets.mask("bad \"hunter2 \\\"x\\\"\" here"), "bad \"${PW}\" here");
        assert_eq!(secrets.mask("unknown field `hunter2`, don't"), "unknown field `${PW}`, don't");
        assert_eq!(format!("{secrets:?}"), "Secrets(1 hidden)");
    }

    #[test]
    fn file_reference_strips_the_trailing_newline() {
        let dir = tempfile::tempdir().unwrap();
        std::fs::write(dir.path().join("s"), "top secret\n").unwrap();
        let mut diags = Diags::default();
        let mut node = document::parse("a: ${file:s}", 0, &mut diags).unwrap();
        let mut secrets = Secrets::default();
        expand(&mut node, dir.path(), &|_| None, &mut secrets, &mut diags);
        assert_eq!(node.to_json(), serde_json::json!({"a": "top secret"}));
    }
}
