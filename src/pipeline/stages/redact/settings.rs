//! The settings of `redact`, in a pipeline and in a rules file.

use ring::hmac;

use super::chosen_values::Replacement;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Field, FieldType};
use crate::base::masking::own_secrets::OwnSecrets;
use crate::base::masking::secret_names;
use crate::pipeline::stages::fields::field_path::FieldPath;

/// Overwrites secrets with `*`: the values of names such as `password`, the tokens of providers, credentials in addresses,
/// and private keys. [Masking](../concepts/masking.md) shows what it finds. Put it after `parse`. `redact: {}` uses the
/// defaults.
///
/// Example: `redact: { fields: [email], patterns: ["CUST-[0-9]+"] }`.
#[derive(serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct RedactSettings {
    /// Also mask e-mail addresses.
    #[serde(default)]
    email: bool,
    /// Also mask IPv4 and IPv6 addresses.
    #[serde(default)]
    ip: bool,
    /// Regular expressions for additional secrets. The whole match is masked, unless a group is named `secret`:
    /// `'order (?P<secret>\d+)'`. A pattern sees each value by itself, so `^` and `$` mean its start and end.
    #[serde(default)]
    patterns: Vec<String>,
    /// Additional names whose values are secret, such as `x-session`. Case, `_` and `-` are ignored, and each matches the end
    /// of a name: `id` also covers `paid`. Use `fields` for exactly one.
    #[serde(default)]
    names: Vec<String>,
    /// Fields whose values are masked wherever the event has them, also in `message` and `raw`.
    #[serde(default)]
    fields: Vec<String>,
    /// What replaces the values that `fields`, `patterns`, `email` and `ip` select.
    #[serde(default)]
    with: ReplaceWith,
    /// The secret key for `with: hash`, such as `"${HASH_KEY}"`.
    #[serde(default)]
    key: Option<String>,
    /// What happens to the arguments and results in [protocol messages](../concepts/masking.md#arguments-and-results).
    #[serde(default)]
    pub(super) payloads: PayloadSetting,
}

/// The `redact` of a rules file: the secrets that every command and pipeline masks too.
#[derive(Debug, Default, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SecretSettings {
    /// Also mask e-mail addresses.
    #[serde(default)]
    email: bool,
    /// Also mask IPv4 and IPv6 addresses.
    #[serde(default)]
    ip: bool,
    /// Regular expressions for additional secrets.
    #[serde(default)]
    patterns: Vec<String>,
    /// Additional names whose values are secret.
    #[serde(default)]
    names: Vec<String>,
    /// Fields whose values are masked wherever the event has them.
    #[serde(default)]
    fields: Vec<String>,
}

/// What happens to arguments and results.
#[derive(Clone, Copy, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
pub(super) enum PayloadSetting {
    /// They stay.
    #[default]
    Keep,
    /// A message keeps only its method, id, tool, size and error text.
    Remove,
}

impl RedactSettings {
    fn selects_values(&self) -> bool {
        self.email || self.ip || !self.fields.is_empty() || !self.patterns.is_empty()
    }

    pub(super) fn secrets(&self) -> SecretSettings {
        let RedactSettings { email, ip, patterns, names, fields, .. } = self;
        SecretSettings {
            email: *email,
            ip: *ip,
            patterns: patterns.clone(),
            names: names.clone(),
            fields: fields.clone(),
        }
    }

    pub(super) fn read_replacement(&self, settings: &Settings<'_>, diags: &mut Diags) -> Option<Replacement> {
        let (setting, message, help) = match (self.with, self.key.as_deref()) {
            (ReplaceWith::Stars, None) => return Some(Replacement::Stars),
            (ReplaceWith::Stars, Some(_)) => ("key", "`key` applies only to hashes", "add `with: hash`"),
            (ReplaceWith::Hash, None | Some("")) => (
                "with",
                "a hash needs a key, or anyone could test a guess",
                "add `key: \"${HASH_KEY}\"`, with the output of `openssl rand -hex 32`",
            ),
            (ReplaceWith::Hash, _) if !self.selects_values() => (
                "with",
                "there is nothing to hash",
                "add `fields`, `patterns`, `email` or `ip`; secrets always become stars",
            ),
            (ReplaceWith::Hash, Some(key)) => {
                return Some(Replacement::Hash(hmac::Key::new(hmac::HMAC_SHA256, key.as_bytes())));
            }
        };
        diags.error(settings.range_at(&[setting]), message, "here", Some(help.to_owned()));
        None
    }
}

/// What replaces a value.
#[derive(Clone, Copy, Default, serde::Serialize, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "lowercase")]
enum ReplaceWith {
    /// Stars.
    #[default]
    Stars,
    /// A keyed hash, which is the same for the same value.
    Hash,
}

/// Reports the fields that are no text of the event itself.
fn check_fields(names: &[String], settings: &Settings<'_>, diags: &mut Diags) {
    for (at, name) in names.iter().enumerate() {
        if name.split('.').any(|part| part.contains('*') && part != "*") {
            let help = "write `*` for a whole part, as in `headers.*`; a list needs none, as in `items.sku`"
                .to_owned();
            diags.error(
                settings.range_at(&["fields", &at.to_string()]),
                "a wildcard cannot stand for a part of a key",
                "this field",
                Some(help),
            );
        }

        let field = FieldPath::new(name).field;
        let is_of_source = field.is_label()
            || matches!(
                field,
                Field::ID | Field::STREAM | Field::DEPLOYMENT | Field::TEMPLATE | Field::CONTAINER
            );
        if is_of_source || field.known().is_some_and(|known| known.ty != FieldType::Text) {
            let help = format!("write `record.{name}` for the record's own field, or use `drop` or `set`");
            let range = settings.range_at(&["fields", &at.to_string()]);
            diags.error(
                range,
                format!("the built-in field `{name}` cannot be masked"),
                "this field",
                Some(help),
            );
        }
    }
}

impl SecretSettings {
    /// Reports mistakes at their places in `settings`, and leaves out the invalid patterns.
    pub fn compile(self, settings: &Settings<'_>, diags: &mut Diags) -> OwnSecrets {
        let mut patterns = Vec::new();
        for (at, pattern) in self.patterns.iter().enumerate() {
            match regex::bytes::Regex::new(pattern) {
                Ok(regex) if regex.is_match(b"") => {
                    let range = settings.range_at(&["patterns", &at.to_string()]);
                    let help = Some("write `+` or `{1,}` instead of `*`".to_owned());
                    diags.error(range, "this pattern matches the empty string", "this pattern", help);
                }
                Ok(regex) => patterns.push(regex),
                Err(error) => {
                    let range = settings.range_at(&["patterns", &at.to_string()]);
                    let reason = error.to_string();
                    let last =
                        reason.lines().last().unwrap_or_default().trim_start_matches("error: ").to_owned();
                    diags.error(range, format!("not a regular expression: {last}"), "this pattern", None);
                }
            }
        }
        for (at, name) in self.names.iter().enumerate() {
            if secret_names::normalize(name).len() < 2 {
                let range = settings.range_at(&["names", &at.to_string()]);
                diags.error(range, format!("`{name}` is not a valid secret name"), "too short", None);
            } else if let Some((_, key)) = name.rsplit_once('.') {
                let range = settings.range_at(&["names", &at.to_string()]);
                let help = format!(
                    "write `{key}` to mask it in nested objects too, or `{}` for the single key",
                    name.replace('.', "_")
                );
                diags.warning(
                    range,
                    format!("`{name}` matches one key, not a path"),
                    "nested values stay readable",
                    Some(help),
                );
            }
        }
        check_fields(&self.fields, settings, diags);
        OwnSecrets { email: self.email, ip: self.ip, patterns, names: self.names, fields: self.fields }
    }
}
