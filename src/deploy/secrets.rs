//! Keeps the secrets of deployments out of plans, messages and quoted log lines.

use std::collections::BTreeMap;

use crate::config::secret_masking;
use crate::output::human::blank_controls;
use crate::stages::redact::mask_text;

/// Stands for a secret value.
pub const HIDDEN: &str = "***";

/// Whether a variable looks like a secret by its name.
pub(super) fn is_secret(name: &str, value: &str) -> bool {
    secret_masking::is_credential(name) && !["true", "false", "none"].contains(&value.to_lowercase().as_str())
}

/// Makes [`mask`] hide a value, also if a log shows one line of it.
pub(super) fn register(value: &str) {
    std::iter::once(value)
        .chain(value.lines().map(str::trim))
        .for_each(|text| secret_masking::add(text, true));
}

/// Registers the variables that look like secrets.
pub(super) fn register_variables(variables: &BTreeMap<String, String>) {
    variables.iter().filter(|(name, value)| is_secret(name, value)).for_each(|(_, value)| register(value));
}

/// Hides registered secrets and control characters.
pub fn mask(text: &str) -> String {
    blank_controls(&secret_masking::mask(text))
}

/// Like [`mask`], for a value or log line, which may also have secrets that only their form reveals.
pub fn mask_value(text: &str) -> String {
    mask_text(&mask(text))
}
