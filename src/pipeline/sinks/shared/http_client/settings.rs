//! Settings shared by all HTTP sinks.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD;
use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};

use crate::base::config::units::Interval;
use crate::base::config::{Diags, Settings};

/// A secret that never appears in messages.
#[derive(Clone, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[schemars(inline)]
pub struct MaskedText(pub String);

impl fmt::Debug for MaskedText {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("***")
    }
}

/// TLS settings for the connection to the destination.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct TlsSettings {
    /// PEM file with the CA certificates used to verify the destination, or with the destination's own, self-signed
    /// certificate. Defaults to the system trust store.
    pub ca: Option<String>,
    /// PEM file with the client certificate and its intermediates.
    pub cert: Option<String>,
    /// PEM file with the private key for `cert`.
    pub key: Option<String>,
    /// Verify the destination's certificate. With `false`, an attacker on the network can read and modify all traffic,
    /// including credentials.
    pub verify: bool,
    /// The name to expect in the destination's certificate, if it differs from the host in the address.
    pub server_name: Option<String>,
    /// The server is one of AWS, so `AWS_CA_BUNDLE` adds to the system trust store.
    #[serde(skip)]
    pub trusts_aws_bundle: bool,
}

impl Default for TlsSettings {
    fn default() -> Self {
        TlsSettings {
            ca: None,
            cert: None,
            key: None,
            verify: true,
            server_name: None,
            trusts_aws_bundle: false,
        }
    }
}

/// `aws`, or the settings of one authentication method.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum AuthChoice {
    /// The settings of one method.
    Settings(Box<AuthSettings>),
    /// A method with its default settings.
    Named(AuthName),
}

/// The authentication methods that need no settings.
#[derive(Clone, Copy, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(rename_all = "snake_case")]
pub enum AuthName {
    /// AWS signatures with the machine's credentials.
    Aws,
}

impl AuthChoice {
    /// The settings, with a name replaced by its defaults.
    pub fn to_settings(&self) -> AuthSettings {
        match self {
            AuthChoice::Settings(settings) => (**settings).clone(),
            AuthChoice::Named(AuthName::Aws) => {
                AuthSettings { aws: Some(AwsSettings::default()), ..AuthSettings::default() }
            }
        }
    }
}

/// AWS Signature Version 4.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AwsSettings {
    /// Region. Default: the one in an AWS host name, else `AWS_REGION`, else the profile's.
    pub region: Option<String>,
    /// The service's signing name, such as `es`, `aoss` or `aps`. Default: the one in an AWS host name, else the sink's.
    pub service: Option<String>,
    /// Use only this profile of `~/.aws`.
    pub profile: Option<String>,
    /// Use only this access key.
    pub access_key_id: Option<String>,
    /// The access key's secret.
    pub secret_access_key: Option<MaskedText>,
    /// The session token of a temporary access key.
    pub session_token: Option<MaskedText>,
    /// Assume this role with those credentials.
    pub role_arn: Option<String>,
    /// The external id that the role requires.
    pub external_id: Option<String>,
}

/// OAuth 2.0 with the client credentials grant.
#[derive(Clone, Debug, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OAuth2Settings {
    /// The token endpoint.
    pub token_url: String,
    /// The client's id.
    pub client_id: String,
    /// The client's secret.
    pub client_secret: MaskedText,
    /// Where the token request has the id and the secret.
    #[serde(default)]
    pub client_auth: ClientAuth,
    /// The scopes to request.
    #[serde(default)]
    pub scopes: Vec<String>,
    /// Further parameters of the token request, such as `audience`.
    #[serde(default)]
    pub params: BTreeMap<String, String>,
    /// TLS settings for the token endpoint. Those of the destination do not apply to it.
    #[serde(default)]
    pub tls: TlsSettings,
}

/// How an OAuth client authenticates.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "snake_case")]
pub enum ClientAuth {
    /// In the header `Authorization` (`client_secret_basic`).
    #[default]
    Basic,
    /// In the form (`client_secret_post`).
    Body,
}

/// Authentication: user and password, a bearer token, an API key, AWS or OAuth 2.0.
#[derive(Clone, Debug, Default, PartialEq, Eq, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct AuthSettings {
    /// User name.
    pub user: Option<String>,
    /// Password. Use `${NAME}` to read it from a variable.
    pub password: Option<MaskedText>,
    /// User and password as one text: `USER:PASSWORD`.
    pub basic: Option<MaskedText>,
    /// Token, sent as `Authorization: Bearer TOKEN`.
    pub bearer: Option<MaskedText>,
    /// API key, sent as `Authorization: ApiKey KEY`. An Elasticsearch `ID:KEY` pair is base64-encoded automatically.
    pub api_key: Option<MaskedText>,
    /// Send the bare API key in this header instead, such as `X-Api-Key`.
    pub header: Option<String>,
    /// Sign requests for AWS; see [Signing in](../reference/destinations.md#aws).
    pub aws: Option<AwsSettings>,
    /// Get bearer tokens from an OAuth 2.0 server, and renew them before they expire.
    pub oauth2: Option<OAuth2Settings>,
}

/// The settings needed to build a client. Each HTTP sink has them among its own.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
pub struct ConnectionSettings {
    /// Authentication credentials.
    #[serde(default)]
    pub auth: Option<AuthChoice>,
    /// TLS settings.
    #[serde(default)]
    pub tls: TlsSettings,
    /// Proxy URL. If unset, `HTTPS_PROXY`, `HTTP_PROXY` and `NO_PROXY` apply.
    #[serde(default)]
    pub proxy: Option<String>,
    /// Timeout for opening a connection.
    #[serde(default = "connect_timeout")]
    pub connect_timeout: Interval,
}

impl Default for ConnectionSettings {
    fn default() -> Self {
        ConnectionSettings {
            auth: None,
            tls: TlsSettings::default(),
            proxy: None,
            connect_timeout: connect_timeout(),
        }
    }
}

fn connect_timeout() -> Interval {
    Interval(Duration::from_secs(10))
}

impl AuthSettings {
    /// The values to mask in messages.
    pub(super) fn secrets(&self) -> impl Iterator<Item = &str> {
        [&self.password, &self.basic, &self.bearer, &self.api_key]
            .into_iter()
            .flatten()
            .map(|secret| secret.0.as_str())
    }

    /// Validates the settings and builds the authentication header, if the method has a constant one.
    pub(super) fn to_header(
        &self,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> Option<(HeaderName, HeaderValue)> {
        let mut report = |key: &str, message: &str, help: &str| {
            let help = (!help.is_empty()).then(|| help.to_owned());
            diags.error(settings.range_at(&["auth", key]), message, "here", help);
            None
        };
        let methods = [
            self.user.is_some(),
            self.basic.is_some(),
            self.bearer.is_some(),
            self.api_key.is_some(),
            self.aws.is_some(),
            self.oauth2.is_some(),
        ];
        match methods.iter().filter(|is_set| **is_set).count() {
            0 => {
                return report(
                    "",
                    "no authentication method is set",
                    "write user and password, bearer, api_key, aws or oauth2",
                );
            }
            1 => {}
            _ => {
                return report(
                    "",
                    "only one authentication method can be set",
                    "write user and password, bearer, api_key, aws or oauth2",
                );
            }
        }
        if self.password.is_some() && self.user.is_none() {
            return report("password", "a password without a user", "write user: and the name");
        }
        if self.header.is_some() && self.api_key.is_none() {
            return report("header", "a custom header requires an API key", "");
        }
        if let Some(user) = &self.user {
            if user.contains(':') {
                return report("user", "the user name must not contain a colon", "");
            }
            let password = self.password.as_ref().map_or("", |secret| &secret.0);
            return Some((AUTHORIZATION, basic(user, password)));
        }
        if let Some(MaskedText(pair)) = &self.basic {
            return match pair.split_once(':') {
                Some((user, password)) => Some((AUTHORIZATION, basic(user, password))),
                None => report("basic", "expected a user and a password", "write USER:PASSWORD"),
            };
        }
        if let Some(MaskedText(token)) = &self.bearer {
            return match sensitive_header(&format!("Bearer {token}")) {
                Some(value) => Some((AUTHORIZATION, value)),
                None => report("bearer", "the token must be one line without control characters", ""),
            };
        }
        let Some(MaskedText(key)) = &self.api_key else { return None };
        let (name, text) = match &self.header {
            Some(header) => match HeaderName::from_bytes(header.as_bytes()) {
                Ok(name) => (name, key.clone()),
                Err(_) => return report("header", "invalid header name", ""),
            },
            None if key.contains(':') => (AUTHORIZATION, format!("ApiKey {}", STANDARD.encode(key))),
            None => (AUTHORIZATION, format!("ApiKey {key}")),
        };
        match sensitive_header(&text) {
            Some(value) => Some((name, value)),
            None => report("api_key", "the key must be one line without control characters", ""),
        }
    }
}

/// The header value for basic authentication.
pub(super) fn basic(user: &str, password: &str) -> HeaderValue {
    let text = format!("Basic {}", STANDARD.encode(format!("{user}:{password}")));
    sensitive_header(&text).expect("base64 is valid in a header")
}

pub(super) fn sensitive_header(text: &str) -> Option<HeaderValue> {
    let mut value = HeaderValue::from_str(text.trim_end_matches(['\n', '\r'])).ok()?;
    value.set_sensitive(true);
    Some(value)
}
