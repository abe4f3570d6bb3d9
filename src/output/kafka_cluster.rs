//! Kafka connection settings shared by the source and the sink, and their librdkafka options.

use std::collections::BTreeMap;
use std::env;
use std::sync::Arc;

use pem::{EncodeConfig, LineEnding, Pem};
use rustls::RootCertStore;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::http_client::sasl_tokens::SaslTokens;
use super::http_client::settings::{AwsSettings, MaskedText, OAuth2Settings};
use crate::config::{Diags, Settings};
use crate::net::kafka::TokenSource;

/// TLS for broker connections.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum TlsChoice {
    /// `true` enables TLS with the system's trusted roots.
    Given(bool),
    /// TLS with custom settings.
    Settings(KafkaTls),
}

/// Certificates, as paths of PEM files.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct KafkaTls {
    /// CA certificates for verifying the brokers, instead of the system's trusted roots.
    pub ca: Option<String>,
    /// Client certificate, for brokers that require one.
    pub cert: Option<String>,
    /// Private key for `cert`.
    pub key: Option<String>,
    /// Password of the private key.
    pub key_password: Option<MaskedText>,
    /// Verify the brokers' certificates. `false` accepts any certificate; use it only for testing.
    #[serde(default = "crate::config::yes")]
    pub verify: bool,
}

/// SASL authentication: a user and a password, or the tokens of `oauth2` or `aws`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct Sasl {
    /// The SASL mechanism.
    #[serde(default)]
    pub mechanism: Mechanism,
    /// User name.
    pub user: Option<String>,
    /// Password. Use `${KAFKA_PASSWORD}` or `${file:/run/secrets/kafka}` to keep it out of the file.
    pub password: Option<MaskedText>,
    /// Get tokens from an OAuth 2.0 server, with the settings of [`auth.oauth2`](sinks.md#shared-settings).
    pub oauth2: Option<OAuth2Settings>,
    /// Sign in to Amazon MSK with the settings of [`auth.aws`](sinks.md#shared-settings). `{}` uses the machine's credentials.
    pub aws: Option<AwsSettings>,
}

/// SASL mechanisms.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, Deserialize, JsonSchema)]
pub enum Mechanism {
    /// Sends the password in clear text; use it only with TLS.
    #[serde(rename = "plain")]
    Plain,
    /// Challenge-response with SHA-256.
    #[serde(rename = "scram-sha-256")]
    ScramSha256,
    /// Challenge-response with SHA-512.
    #[default]
    #[serde(rename = "scram-sha-512")]
    ScramSha512,
    /// The tokens of `oauth2` or `aws`, which imply it.
    #[serde(rename = "oauthbearer")]
    OAuthBearer,
}

/// Connection settings of a cluster.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
pub struct ClusterSettings {
    /// Bootstrap brokers, such as `["kafka-1:9092", "kafka-2:9092"]`.
    #[schemars(length(min = 1))]
    pub brokers: Vec<String>,
    /// Name of this client in the brokers' logs.
    #[serde(default = "client_id")]
    pub client_id: String,
    /// TLS: `true`, or certificates.
    pub tls: Option<TlsChoice>,
    /// SASL authentication.
    pub sasl: Option<Sasl>,
    /// Additional librdkafka options, named as in its documentation.
    #[serde(default)]
    pub librdkafka: BTreeMap<String, Value>,
}

fn client_id() -> String {
    "mcpp".to_owned()
}

impl ClusterSettings {
    /// The librdkafka options derived from the settings, without the raw overrides. `resolve_path` resolves a
    /// configured path.
    pub fn options(&self, resolve_path: impl Fn(&str) -> String) -> Vec<(String, String)> {
        let mut options: Vec<(String, String)> = Vec::new();
        let mut set = |key: &str, value: &str| options.push((key.to_owned(), value.to_owned()));
        set("bootstrap.servers", &self.brokers.join(","));
        set("client.id", &self.client_id);
        set("reconnect.backoff.max.ms", "5000");
        let tls = !matches!(self.tls, None | Some(TlsChoice::Given(false)));
        let protocol = match (tls, self.sasl.is_some()) {
            (false, false) => "plaintext",
            (true, false) => "ssl",
            (false, true) => "sasl_plaintext",
            (true, true) => "sasl_ssl",
        };
        set("security.protocol", protocol);
        if let Some(TlsChoice::Settings(tls)) = &self.tls {
            let paths = [
                ("ssl.ca.location", &tls.ca),
                ("ssl.certificate.location", &tls.cert),
                ("ssl.key.location", &tls.key),
            ];
            for (key, path) in paths {
                if let Some(path) = path {
                    set(key, &resolve_path(path));
                }
            }
            if let Some(password) = &tls.key_password {
                set("ssl.key.password", &password.0);
            }
            if !tls.verify {
                set("enable.ssl.certificate.verification", "false");
            }
        }
        if self.trusts_system_roots(protocol)
            && let Some(roots) = system_roots()
        {
            set("ssl.ca.pem", &roots);
        }
        if let Some(Sasl { mechanism, user: Some(user), password: Some(password), .. }) = &self.sasl {
            let mechanism = match mechanism {
                Mechanism::Plain => "PLAIN",
                Mechanism::ScramSha256 => "SCRAM-SHA-256",
                Mechanism::ScramSha512 => "SCRAM-SHA-512",
                Mechanism::OAuthBearer => "OAUTHBEARER",
            };
            set("sasl.mechanisms", mechanism);
            set("sasl.username", user);
            set("sasl.password", &password.0);
        } else if self.sasl.is_some() {
            set("sasl.mechanisms", "OAUTHBEARER");
        }
        options
    }

    /// Checks `sasl`, and returns the source of its tokens if it has one.
    pub fn token_source(&self, given: &Settings<'_>, diags: &mut Diags) -> Option<Arc<dyn TokenSource>> {
        self.check_raw_sign_in(given, diags);
        let Sasl { mechanism, user, password, oauth2, aws } = self.sasl.as_ref()?;
        let given = given.at(&["sasl"]);
        let has_tls = !matches!(self.tls, None | Some(TlsChoice::Given(false)));
        if aws.is_some() && !has_tls && !self.librdkafka.contains_key("security.protocol") {
            let help = Some("add `tls: true`".to_owned());
            diags.warning(given.range(), "Amazon MSK accepts tokens only over TLS", "here", help);
        }

        if user.is_none()
            && let Some(key) = self.librdkafka.keys().find(|key| key.contains("sasl.oauthbearer."))
        {
            let help = Some("remove it; `sasl.oauth2.params` adds to the token request".to_owned());
            diags.warning(given.range(), format!("`{key}` has no effect on these tokens"), "here", help);
        }

        let uses_tokens = *mechanism == Mechanism::OAuthBearer;
        let is_other =
            |(key, value): (&String, &Value)| key.starts_with("sasl.mechanism") && value != "OAUTHBEARER";
        let wants_password =
            !uses_tokens && given.node.get("mechanism").is_some() || self.librdkafka.iter().any(is_other);
        let tokens = match (user, password, oauth2, aws) {
            (Some(_), Some(_), None, None) if !uses_tokens => None,
            (None, None, Some(own), None) if !wants_password => {
                SaslTokens::from_oauth2(own, &given.at(&["oauth2"]), diags)
            }
            (None, None, None, Some(own)) if !wants_password => {
                SaslTokens::from_aws(own, self.brokers.first()?, &given.at(&["aws"]), diags)
            }
            _ => {
                let help =
                    Some("write `oauth2` or `aws` for the mechanism `oauthbearer`, and `user` and `password` for the others".to_owned());
                diags.error(given.range(), "`sasl` needs exactly one way to sign in", "here", help);
                None
            }
        };
        Some(Arc::new(tokens?))
    }

    /// Warns of raw options with which the client cannot sign in.
    fn check_raw_sign_in(&self, given: &Settings<'_>, diags: &mut Diags) {
        let has_tokens =
            self.sasl.is_some() || self.librdkafka.contains_key("enable.sasl.oauthbearer.unsecure.jwt");
        for (key, value) in self.overrides() {
            let is_usable = match (key.as_str(), value.as_str()) {
                ("security.protocol", protocol) => {
                    self.sasl.is_none() || protocol.to_ascii_lowercase().starts_with("sasl")
                }
                ("sasl.mechanism" | "sasl.mechanisms", "OAUTHBEARER") => has_tokens,
                ("sasl.mechanism" | "sasl.mechanisms", name) => {
                    matches!(name, "PLAIN" | "GSSAPI") || name.starts_with("SCRAM-")
                }
                _ => true,
            };
            if !is_usable {
                let help = Some("remove it, and write `sasl` with a password, `oauth2` or `aws`".to_owned());
                diags.warning(
                    given.range_at(&["librdkafka", &key]),
                    "mcpp cannot sign in with this option",
                    "here",
                    help,
                );
            }
        }
    }

    /// Whether the connection uses TLS, and neither the settings nor the raw options name a CA.
    fn trusts_system_roots(&self, protocol: &str) -> bool {
        let protocol = self.librdkafka.get("security.protocol").and_then(Value::as_str).unwrap_or(protocol);
        let has_ca = matches!(&self.tls, Some(TlsChoice::Settings(tls)) if tls.ca.is_some());
        let has_raw_ca =
            ["ssl.ca.location", "ssl.ca.pem"].iter().any(|key| self.librdkafka.contains_key(*key));

        protocol.to_ascii_lowercase().ends_with("ssl") && !has_ca && !has_raw_ca
    }

    /// The raw librdkafka options. Apply them last, so that they take precedence.
    pub fn overrides(&self) -> Vec<(String, String)> {
        let text = |value: &Value| match value {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        self.librdkafka.iter().map(|(key, value)| (key.clone(), text(value))).collect()
    }
}

/// The remedy for a raw option that this build of librdkafka refuses.
pub fn help_for_option(key: &str) -> Option<String> {
    let help = match key.strip_prefix("sasl.oauthbearer.")? {
        "extensions" => {
            "SASL extensions are not supported; sign in with an API key as `sasl.user` and `sasl.password`"
        }
        _ => "mcpp gets the tokens itself; write `sasl.oauth2`",
    };
    Some(help.to_owned())
}

/// The certificates that the system's OpenSSL trusts, as PEM. An OpenSSL inside the binary would look for them in the
/// directory that was chosen at its build.
fn system_roots() -> Option<String> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    let variables = ["SSL_CERT_FILE", "SSL_CERT_DIR"].map(|name| env::var_os(name).is_some());
    if adds_system_store(variables, option_env!("OPENSSL_STATIC").is_some()) {
        for dir in openssl_probe::candidate_cert_dirs() {
            roots.extend(rustls_native_certs::load_certs_from_paths(None, Some(dir)).certs);
        }
    }

    // One invalid certificate would make librdkafka refuse them all.
    roots.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
    let blocks = Vec::from_iter(roots.iter().map(|root| Pem::new("CERTIFICATE", root.as_ref())));
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);

    (!blocks.is_empty()).then(|| pem::encode_many_config(&blocks, format))
}

/// Whether the system's store counts beside the certificates that `SSL_CERT_FILE` and `SSL_CERT_DIR` name. For OpenSSL,
/// each variable leaves the other's default in effect. The packages' static librdkafka trusts the store in any case.
fn adds_system_store([has_file, has_dir]: [bool; 2], is_static: bool) -> bool {
    match (has_file, has_dir) {
        (false, false) => false,
        (true, true) => is_static,
        _ => true,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn plain() -> ClusterSettings {
        serde_json::from_str(r#"{"brokers": ["a:1", "b:2"]}"#).unwrap()
    }

    #[test]
    fn tls_and_sasl_select_the_protocol() {
        let settings: KafkaTls =
            serde_json::from_value(serde_json::json!({ "ca": "ca.pem", "verify": false })).unwrap();
        let (yes, no, own) = (TlsChoice::Given(true), TlsChoice::Given(false), TlsChoice::Settings(settings));
        let sasl = Sasl { user: Some("u".into()), password: Some(MaskedText("p".into())), ..Sasl::default() };
        for (tls, sasl, protocol) in [
            (None, None, "plaintext"),
            (Some(&no), None, "plaintext"),
            (Some(&yes), None, "ssl"),
            (None, Some(&sasl), "sasl_plaintext"),
            (Some(&own), Some(&sasl), "sasl_ssl"),
        ] {
            let cluster = ClusterSettings { tls: tls.cloned(), sasl: sasl.cloned(), ..plain() };
            let options: BTreeMap<_, _> = cluster.options(|path| format!("/in/{path}")).into_iter().collect();
            assert_eq!(options["security.protocol"], protocol);
            assert_eq!(options["bootstrap.servers"], "a:1,b:2");
            let own = matches!(tls, Some(TlsChoice::Settings(_)));
            assert_eq!(options.get("ssl.ca.location").map(String::as_str), own.then_some("/in/ca.pem"));
            assert_eq!(options.contains_key("enable.ssl.certificate.verification"), own);
            let mechanism = options.get("sasl.mechanisms").map(String::as_str);
            assert_eq!(mechanism, sasl.is_some().then_some("SCRAM-SHA-512"));
        }
    }

    #[test]
    fn a_named_ca_excludes_the_system_roots() {
        for (settings, protocol, expected) in [
            (r#""tls": true"#, "ssl", true),
            (r#""tls": {"cert": "c.pem"}"#, "sasl_ssl", true),
            (r#""librdkafka": {"security.protocol": "SASL_SSL"}"#, "plaintext", true),
            (r#""tls": false"#, "plaintext", false),
            (r#""tls": {"ca": "ca.pem"}"#, "ssl", false),
            (r#""tls": true, "librdkafka": {"ssl.ca.location": "ca.pem"}"#, "ssl", false),
        ] {
            let cluster: ClusterSettings =
                serde_json::from_str(&format!(r#"{{"brokers": [], {settings}}}"#)).unwrap();
            assert_eq!(cluster.trusts_system_roots(protocol), expected, "{settings}");
        }
    }

    #[test]
    fn both_variables_replace_the_system_store_except_in_packages() {
        assert!(!adds_system_store([true, true], false));
        assert!(adds_system_store([true, true], true));
        assert!(adds_system_store([true, false], false));
    }

    #[test]
    fn overrides_are_converted_to_strings() {
        let own =
            [("a".to_owned(), Value::from(5)), ("b".to_owned(), true.into()), ("c".to_owned(), "x".into())];
        let cluster = ClusterSettings { librdkafka: own.into(), ..plain() };
        let options: Vec<String> = cluster.overrides().into_iter().map(|(_, value)| value).collect();
        assert_eq!(options, ["5", "true", "x"]);
    }
}
