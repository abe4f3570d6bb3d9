//! Kafka connection settings shared by the source and the sink, and their librdkafka options.

use std::collections::BTreeMap;
use std::fs;
use std::os::unix::fs::FileTypeExt as _;
use std::sync::Arc;

use pem::{EncodeConfig, LineEnding, Pem};
use rdkafka::client::{Client, DefaultClientContext};
use rdkafka::config::ClientConfig;
use rdkafka::error::KafkaError;
use rdkafka::types::RDKafkaType;
use rustls::RootCertStore;
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value;

use super::http_client::sasl_tokens::SaslTokens;
use super::http_client::settings::{AwsSettings, MaskedText, OAuth2Settings};
use crate::base::config::{Diags, Settings};
use crate::base::net::kafka::TokenSource;
use crate::base::net::private_key::UnusableKey;

/// The options that mcpp sets and that have a second name, each after that name. With both names set, chance would
/// decide which one librdkafka gets last.
const ALIASES: [(&str, &str); 4] = [
    ("metadata.broker.list", "bootstrap.servers"),
    ("sasl.mechanism", "sasl.mechanisms"),
    ("queue.buffering.max.ms", "linger.ms"),
    ("compression.codec", "compression.type"),
];

/// The longest pause between two connection attempts, unless the user's shortest is longer.
const MAX_RECONNECT_BACKOFF_MS: u64 = 5000;

/// The domains of Azure Event Hubs in the public cloud, China and the US government's cloud.
const EVENT_HUBS_DOMAINS: [&str; 3] =
    [".servicebus.windows.net", ".servicebus.chinacloudapi.cn", ".servicebus.usgovcloudapi.net"];

/// librdkafka options that users may not override.
pub struct ReservedOptions {
    /// Their names, including aliases.
    pub names: &'static [&'static str],
    /// The reason, for the error.
    pub reason: &'static str,
}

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
    #[serde(default = "crate::base::config::yes")]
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
    /// Additional librdkafka options, named as in its documentation. They replace mcpp's defaults, and `mcpp check`
    /// reports those that librdkafka refuses, alone or together.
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
        let shortest_backoff =
            self.raw_option("reconnect.backoff.ms").and_then(|ms| ms.parse().ok()).unwrap_or(0);
        set("reconnect.backoff.max.ms", &MAX_RECONNECT_BACKOFF_MS.max(shortest_backoff).to_string());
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

    /// Whether the brokers are those of Azure Event Hubs.
    pub fn is_event_hubs(&self) -> bool {
        // The fixed user name also identifies a namespace behind a private name.
        let user = self.sasl.as_ref().and_then(|sasl| sasl.user.as_deref());
        let brokers = self.brokers.join(",").to_ascii_lowercase();
        let mut hosts = brokers.split([',', ':']).map(|host| host.trim().trim_end_matches('.'));

        user == Some("$ConnectionString")
            || hosts.any(|host| EVENT_HUBS_DOMAINS.iter().any(|domain| host.ends_with(domain)))
    }

    /// Replaces the defaults in `config` with the raw options, or reports the first invalid one.
    pub fn with_overrides(
        &self,
        mut config: ClientConfig,
        reserved: &ReservedOptions,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<ClientConfig> {
        for (key, value) in self.overrides() {
            let reason = match ClientConfig::new().set(&key, &value).create_native_config() {
                Ok(_) if reserved.names.contains(&key.as_str()) => reserved.reason.to_owned(),
                Ok(_) => {
                    let alias = ALIASES.iter().find(|(alias, _)| *alias == key);
                    config.set(alias.map_or(key.as_str(), |(_, name)| name), value);
                    continue;
                }
                Err(KafkaError::ClientConfig(..)) => {
                    "librdkafka has no such option, or the value is invalid".to_owned()
                }
                Err(error) => error.to_string(),
            };

            let range = given.range_at(&["librdkafka", &key]);
            diags.error(
                range,
                format!("`{key}` cannot be set: {reason}"),
                "this option",
                help_for_option(&key),
            );
            return None;
        }
        Some(config)
    }

    /// Reports why librdkafka would create no client, such as conflicting options or an unusable key. Does not connect.
    pub fn check_client(
        &self,
        config: &ClientConfig,
        kind: RDKafkaType,
        given: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<()> {
        let Some(reason) = creation_error(config, kind) else { return Some(()) };

        let range = match self.librdkafka.keys().find(|key| reason.contains(*key)) {
            Some(key) => given.range_at(&["librdkafka", key]),
            None if reason.starts_with("ssl.") => given.range_at(&["tls"]),
            None => given.range_at(&["librdkafka"]),
        };
        let help = help_for_key(config, &reason);
        diags.error(range, format!("cannot create a Kafka client: {reason}"), "here", help);
        None
    }

    /// The value of one raw option.
    pub fn raw_option(&self, name: &str) -> Option<String> {
        self.overrides().into_iter().find(|(key, _)| key == name).map(|(_, value)| value)
    }

    /// The raw librdkafka options.
    fn overrides(&self) -> Vec<(String, String)> {
        let text = |value: &Value| match value {
            Value::String(text) => text.clone(),
            other => other.to_string(),
        };
        self.librdkafka.iter().map(|(key, value)| (key.clone(), text(value))).collect()
    }
}

/// Creates a client without brokers and without a group, and returns librdkafka's objection.
fn creation_error(config: &ClientConfig, kind: RDKafkaType) -> Option<String> {
    // A pipeline is often checked where its keys are absent. A pipe can be read only once, and the real client needs it.
    let is_available = |path| {
        fs::metadata(path).is_ok_and(|file| !file.file_type().is_fifo()) && fs::File::open(path).is_ok()
    };
    let mut paths = config
        .config_map()
        .into_keys()
        .filter(|key| key.ends_with(".location"))
        .filter_map(|key| config.get(key));
    if !paths.all(is_available) {
        return None;
    }

    let mut offline = config.clone();
    offline.remove("bootstrap.servers").remove("group.id");
    let created = offline
        .create_native_config()
        .and_then(|native| Client::new(&offline, native, kind, DefaultClientContext));
    Some(match created.err()? {
        KafkaError::ClientCreation(reason) | KafkaError::ClientConfig(_, reason, ..) => {
            reason.trim().to_owned()
        }
        other => other.to_string(),
    })
}

/// The cause and the remedy, if the form of the private key explains librdkafka's `reason`.
fn help_for_key(config: &ClientConfig, reason: &str) -> Option<String> {
    let bytes = fs::read(config.get("ssl.key.location")?).ok()?;
    match UnusableKey::recognise(&bytes)? {
        UnusableKey::Encrypted if reason.starts_with("ssl.key") => {
            Some("the private key is encrypted; set `tls.key_password` to its passphrase".to_owned())
        }
        UnusableKey::Encrypted => None,
        other => Some(other.to_string()),
    }
}

/// The remedy for a raw option that this build of librdkafka refuses.
fn help_for_option(key: &str) -> Option<String> {
    let help = match key.strip_prefix("sasl.oauthbearer.")? {
        "extensions" => {
            "SASL extensions are not supported; sign in with an API key as `sasl.user` and `sasl.password`"
        }
        _ => "mcpp gets the tokens itself; write `sasl.oauth2`",
    };
    Some(help.to_owned())
}

/// The roots that all of mcpp's TLS clients trust, as PEM. An OpenSSL inside the binary would look for them in the
/// directory that was chosen at its build.
fn system_roots() -> Option<String> {
    let mut roots = rustls_native_certs::load_native_certs().certs;
    // One invalid certificate would make librdkafka refuse them all.
    roots.retain(|root| RootCertStore::empty().add(root.clone()).is_ok());
    let blocks = Vec::from_iter(roots.iter().map(|root| Pem::new("CERTIFICATE", root.as_ref())));
    let format = EncodeConfig::new().set_line_ending(LineEnding::LF);

    (!blocks.is_empty()).then(|| pem::encode_many_config(&blocks, format))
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
    fn overrides_are_converted_to_strings() {
        let own =
            [("a".to_owned(), Value::from(5)), ("b".to_owned(), true.into()), ("c".to_owned(), "x".into())];
        let cluster = ClusterSettings { librdkafka: own.into(), ..plain() };
        let options: Vec<String> = cluster.overrides().into_iter().map(|(_, value)| value).collect();
        assert_eq!(options, ["5", "true", "x"]);
    }
}
