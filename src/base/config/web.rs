//! The format of `web:` in a pipeline or alerts file.

use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

use super::ListenAddress;
use super::server_tls::ServerTlsSettings;

/// The dashboard in the browser.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct WebSettings {
    /// Where to listen: a port for loopback, or an address with a port. Default: `127.0.0.1:8090`. Any other than loopback needs `tls`, `trusted_proxies` or `insecure`.
    pub listen: Option<ListenAddress>,
    /// The page's address as users open it, such as `https://ops.example.com/mcpp/`. Notifications link to it.
    pub url: Option<String>,
    /// The name of the `file` sink whose files are the history. Default: the containers' own logs.
    pub history: Option<String>,
    /// The token for signing in, of at least 16 characters. Default: a random one, in `web-token` in the data directory.
    pub token: Option<String>,
    /// The changes that users may make. Default: none.
    pub allow: Vec<Permission>,
    /// Host names to accept besides `localhost`, IP addresses and the host of `url`.
    pub allow_host: Vec<String>,
    /// Serve HTTPS.
    pub tls: Option<ServerTlsSettings>,
    /// Addresses or networks of the reverse proxies in front of the page.
    pub trusted_proxies: Vec<String>,
    /// The header in which a trusted proxy names the user whom it has signed in. Such a user needs no token.
    pub user_header: Option<String>,
    /// Serve plain HTTP beyond loopback, where others on the network can read the token and the logs.
    pub insecure: bool,
}

/// A kind of change.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema, clap::ValueEnum)]
#[serde(rename_all = "lowercase")]
pub enum Permission {
    /// Add and end silences.
    Silence,
    /// Restart and stop containers.
    Restart,
}
