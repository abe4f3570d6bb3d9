//! Masks a sink's secrets in the responses of its destination.
//!
//! * Secrets are credentials, URL queries, path tokens, and `${…}` values in headers, even if a field follows them.
//! * A server may echo a secret verbatim, percent-encoded or JSON-escaped; all three forms are masked.
//!
//! [`secret_masking`] masks long variable values in all of the program's text. This module also masks short and literal
//! secrets, which is safe because it only searches the responses of one destination.

use std::fmt;

use crate::base::config::Settings;
use crate::base::config::secret_masking::{self, is_credential};
use crate::base::sorting::SharedSort as _;

use crate::base::lexer::percent;

/// Shorter values would match parts of ordinary words.
const MIN_SECRET_LEN: usize = 4;

/// Replacement for a secret.
const MASK: &str = "***";

/// Authentication scheme names, which are not secret.
const SCHEMES: [&str; 5] = ["apikey", "basic", "bearer", "digest", "token"];

/// The secrets of one sink.
#[derive(Clone, Default)]
pub struct ResponseSecrets {
    /// Every form of every secret, longest first.
    forms: Vec<String>,
}

impl fmt::Debug for ResponseSecrets {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "Secrets({} forms)", self.forms.len())
    }
}

impl ResponseSecrets {
    /// Adds a secret.
    pub fn add(&mut self, secret: &str) {
        let secret = secret.trim();
        if secret.len() < MIN_SECRET_LEN {
            return;
        }
        let mut percent = Vec::new();
        percent::encode_into(secret.as_bytes(), &mut percent);
        let json = serde_json::Value::from(secret).to_string();
        let forms = [
            secret.to_owned(),
            String::from_utf8_lossy(&percent).into_owned(),
            json.trim_matches('"').to_owned(),
        ];
        for form in forms {
            if !self.forms.contains(&form) {
                self.forms.push(form);
            }
        }
        // Longest first, so that a secret that contains another is fully masked.
        self.forms.shared_sort_by_key(|form| std::cmp::Reverse(form.len()));
    }

    /// Adds the values substituted for `${…}` in the setting at `path`, if they start at or after byte `from`.
    pub fn add_expanded(&mut self, text: &str, from: usize, settings: &Settings<'_>, path: &[&str]) {
        // All bytes of a substituted value map to the same location in the file.
        let locations: Vec<usize> =
            (0..text.len()).map(|at| settings.range_in(path, at..at + 1).start).collect();
        let mut start = 0;
        for run in locations.chunk_by(|a, b| a == b) {
            let end = start + run.len();
            if let Some(value) = text.get(start..end).filter(|_| run.len() > 1 && start >= from) {
                self.add(value);
            }
            start = end;
        }
    }

    /// Adds the secrets of `headers: {NAME: TEXT}`. The text may contain fields in braces.
    pub fn add_header(&mut self, name: &str, text: &str, settings: &Settings<'_>) {
        self.add_expanded(text, 0, settings, &["headers", name]);
        if !is_credential(name) {
            return;
        }
        for literal in text.split('{').enumerate().filter_map(|(at, part)| match at {
            0 => Some(part),
            _ => part.split_once('}').map(|(_, literal)| literal),
        }) {
            for word in literal.split_whitespace() {
                let word = word.trim_matches(|c: char| matches!(c, '/' | ':' | ';' | ',' | '-' | '.'));
                if !SCHEMES.contains(&word.to_ascii_lowercase().as_str()) {
                    self.add(word);
                }
            }
        }
    }

    /// Adds the parts of a URL's path that look like tokens. The URL may contain fields in braces.
    pub fn add_path_tokens(&mut self, url: &str) {
        let url = url.split('?').next().unwrap_or_default().replace(['{', '}'], "/");
        for token in secret_masking::tokens(&url) {
            self.add(token);
            self.add(&percent::decode_lossy(token));
        }
    }

    /// Adds a query parameter. Unless its name suggests a credential, a short value is treated as an option such as
    /// `v=true`.
    pub fn add_parameter(&mut self, name: &str, value: &str) {
        if is_credential(name) || value.len() >= 2 * MIN_SECRET_LEN {
            self.add(value);
        }
    }

    /// Masks this sink's secrets and the global ones in `text`.
    pub fn mask(&self, text: &str) -> String {
        let mut masked = text.to_owned();
        for form in &self.forms {
            if masked.contains(form.as_str()) {
                masked = masked.replace(form.as_str(), MASK);
            }
        }
        secret_masking::mask(&masked)
    }
}
