//! The secrets that the user's rules files describe. Everything in the process that masks log text masks these too.

use std::sync::OnceLock;

use regex::bytes::Regex;

use super::secret_patterns::SecretPatterns;
use super::value_patterns::{AddressKinds, CustomPattern};

/// What is secret beside the built-in rules.
#[derive(Clone, Debug, Default)]
pub struct OwnSecrets {
    /// Whether e-mail addresses are.
    pub email: bool,
    /// Whether IP addresses are.
    pub ip: bool,
    /// Their matches are.
    pub patterns: Vec<Regex>,
    /// Their values are.
    pub names: Vec<String>,
    /// The fields whose values are, in any text of their events.
    pub fields: Vec<String>,
}

static INSTALLED: OnceLock<(OwnSecrets, SecretPatterns)> = OnceLock::new();

impl OwnSecrets {
    /// The secrets of the rules files, if they describe any.
    pub fn installed() -> Option<&'static OwnSecrets> {
        INSTALLED.get().map(|(secrets, _)| secrets)
    }

    /// Makes these the secrets of the rules files. Only the first call has an effect.
    pub fn install(self) {
        if !self.is_empty() {
            let rules = self.to_patterns();
            INSTALLED.get_or_init(|| (self, rules));
        }
    }

    /// Adds other secrets.
    pub fn extend(&mut self, other: OwnSecrets) {
        self.email |= other.email;
        self.ip |= other.ip;
        self.patterns.extend(other.patterns);
        self.names.extend(other.names);
        self.fields.extend(other.fields);
    }

    fn is_empty(&self) -> bool {
        !self.email && !self.ip && self.patterns.is_empty() && self.names.is_empty() && self.fields.is_empty()
    }

    pub(crate) fn addresses(&self) -> AddressKinds {
        AddressKinds::new(self.email, self.ip)
    }

    pub(crate) fn custom_patterns(&self) -> Vec<CustomPattern> {
        self.patterns.iter().cloned().map(CustomPattern::new).collect()
    }

    /// The built-in rules together with all of these but the fields.
    pub(crate) fn to_patterns(&self) -> SecretPatterns {
        SecretPatterns::new(self.addresses(), self.custom_patterns(), &self.names)
    }
}

pub(super) fn installed_patterns() -> Option<&'static SecretPatterns> {
    INSTALLED.get().map(|(_, rules)| rules)
}
