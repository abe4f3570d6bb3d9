//! The TLS settings of a listening socket.

use schemars::JsonSchema;
use serde::Deserialize;

/// The server's certificate and key.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ServerTlsSettings {
    /// PEM file with the certificate chain.
    pub certificate: String,
    /// PEM file with the private key.
    pub key: String,
}
