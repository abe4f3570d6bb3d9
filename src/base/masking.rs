//! Finds and masks secrets in text, for the stage `redact` and for every message that quotes a log or a setting.

use std::sync::LazyLock;

mod addresses;
mod ip_addresses;
pub(crate) mod json_layout;
mod known_formats;
mod literal_index;
pub(crate) mod mask;
mod nearby_words;
pub mod own_secrets;
mod pattern_search;
pub(crate) mod private_keys;
mod prose;
pub(crate) mod secret_names;
pub(crate) mod secret_patterns;
pub(crate) mod secret_values;
mod value_extent;
pub(crate) mod value_patterns;
mod value_shapes;

use mask::{SecretSpan, UnescapedLayers};
use secret_patterns::SecretPatterns;

static BUILT_IN: LazyLock<SecretPatterns> = LazyLock::new(SecretPatterns::default);

/// Masks the secrets in a text that is not part of an event.
pub fn mask_text(text: &str) -> String {
    overwritten(text, find_secrets(text))
}

/// The same without the secrets of the rules files.
pub(crate) fn mask_built_in(text: &str) -> String {
    mask_with(&BUILT_IN, text)
}

/// The same with a stage's rules.
pub(crate) fn mask_with(rules: &SecretPatterns, text: &str) -> String {
    overwritten(text, find_with(rules, text))
}

/// Masks a text from a log as `redact` does, which includes the copies of its secrets. In mcpp's own messages, a password
/// such as `postgres` would hide the names that the reader needs.
pub fn mask_log_text(text: &str) -> String {
    let mut found = find_secrets(text);
    if found.is_empty() {
        return text.to_owned();
    }

    let mut secrets = Vec::new();
    mask::merge(&mut found.clone(), &mut secrets);
    mask::find_copies(text.as_bytes(), false, &secrets, false, &mut UnescapedLayers::default(), &mut found);
    overwritten(text, found)
}

fn find_secrets(text: &str) -> Vec<SecretSpan> {
    find_with(own_secrets::installed_patterns().unwrap_or_else(|| &BUILT_IN), text)
}

fn find_with(rules: &SecretPatterns, text: &str) -> Vec<SecretSpan> {
    let (mut found, mut layers) = (Vec::new(), UnescapedLayers::default());
    mask::search(rules, text.as_bytes(), false, &|_| false, &mut layers, &mut found);
    for pattern in rules.patterns() {
        pattern.search(text.as_bytes(), false, &mut layers, &mut found);
    }
    found
}

fn overwritten(text: &str, mut found: Vec<SecretSpan>) -> String {
    let mut bytes = text.as_bytes().to_vec();
    for (range, how) in mask::merge(&mut found, &mut Vec::new()) {
        mask::overwrite(&mut bytes[range], how);
    }
    String::from_utf8_lossy(&bytes).into_owned()
}
