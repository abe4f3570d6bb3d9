//! Secrets that a regular expression recognises: the tokens of providers, and positions in commands.

use std::ops::Range;
use std::sync::{LazyLock, OnceLock};

use regex::bytes::Regex;
use serde::Deserialize;

use super::value_shapes::may_be_prose;
use crate::base::config::{Diags, document};

/// The entries of both data files.
pub static FORMATS: LazyLock<Vec<KnownFormat>> = LazyLock::new(|| {
    let mut formats = parse(include_str!("provider_tokens.yaml"));
    let positions = parse(include_str!("positions.yaml"));
    formats.extend(positions.into_iter().map(|format| KnownFormat { is_position: true, ..format }));
    formats
});

/// One entry. `provider_tokens.yaml` explains the keys.
#[derive(Deserialize)]
pub struct KnownFormat {
    /// Every match contains one of these.
    pub literals: Vec<String>,
    #[serde(default)]
    word_len: usize,
    pattern: String,
    /// Generates texts that must be masked.
    #[cfg(test)]
    pub example: String,
    #[serde(skip)]
    is_position: bool,
    /// Most runs meet few of the formats.
    #[serde(skip)]
    regex: OnceLock<Regex>,
}

fn parse(text: &str) -> Vec<KnownFormat> {
    let root = document::parse_built_in(text, &mut Diags::default());
    serde_json::from_value(root.expect("the file is YAML").to_json()).expect("the entries are valid")
}

impl KnownFormat {
    /// Whether a text starts with one of the literals, in its letter case.
    pub fn has_literal_at(&self, text: &[u8]) -> bool {
        text.iter().take(self.word_len).all(u8::is_ascii_alphanumeric)
            && self.literals.iter().any(|literal| text.starts_with(literal.as_bytes()))
    }

    /// The secrets of this format in a text.
    pub fn find<'a>(&'a self, text: &'a [u8]) -> impl Iterator<Item = Range<usize>> + 'a {
        let regex = self
            .regex
            .get_or_init(|| Regex::new(&format!("(?-u){}", self.pattern)).expect("the pattern is valid"));
        let secrets = regex.captures_iter(text).filter_map(|groups| groups.iter().flatten().last());
        secrets
            .filter(|secret| self.is_position || !may_be_prose(secret.as_bytes()))
            .map(|secret| secret.range())
    }
}
