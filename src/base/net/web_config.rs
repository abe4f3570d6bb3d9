//! The checked settings of the dashboard in the browser.

use std::fmt;
use std::net::{Ipv4Addr, SocketAddr};
use std::ops::Range;

use hyper::header::HeaderName;
use hyper::http::uri::Authority;
use ipnet::IpNet;
use tokio_rustls::TlsAcceptor;
use url::Url;

use super::server_tls;
use crate::base::config::web::{Permission, WebSettings};
use crate::base::config::{Diags, Settings, units};

/// Attempts are not limited, so a token must be too long to guess.
pub const MIN_TOKEN_CHARS: usize = 16;

/// The checked form of [`WebSettings`].
#[derive(Clone)]
#[allow(missing_docs, reason = "each is the setting of the same name")]
pub struct WebConfig {
    pub listen: SocketAddr,
    /// Its path ends with a slash.
    pub url: Option<Url>,
    /// With its location, because only a pipeline knows its sinks.
    pub history: Option<(String, Range<usize>)>,
    pub token: Option<String>,
    pub allow: Vec<Permission>,
    pub allow_host: Vec<Authority>,
    pub tls: Option<TlsAcceptor>,
    pub trusted_proxies: Vec<IpNet>,
    pub user_header: Option<HeaderName>,
    pub insecure: bool,
}

impl Default for WebConfig {
    fn default() -> WebConfig {
        WebConfig {
            listen: (Ipv4Addr::LOCALHOST, 8090).into(),
            url: None,
            history: None,
            token: None,
            allow: Vec::new(),
            allow_host: Vec::new(),
            tls: None,
            trusted_proxies: Vec::new(),
            user_header: None,
            insecure: false,
        }
    }
}

/// Omits the token.
impl fmt::Debug for WebConfig {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WebConfig").field("listen", &self.listen).finish_non_exhaustive()
    }
}

impl WebConfig {
    /// Checks the value of `web:`. The result is usable only if no error was reported.
    pub fn build(settings: WebSettings, given: &Settings<'_>, diags: &mut Diags) -> WebConfig {
        let tls = settings.tls.as_ref().and_then(|_| server_tls::acceptor(&given.at(&["tls"]), diags));
        let listen = settings.listen.and_then(|listen| listen.check(given.range_at(&["listen"]), diags));
        let mut values = Values { given, diags };
        let config = WebConfig {
            listen: listen.unwrap_or(WebConfig::default().listen),
            url: values.parse("url", settings.url, parse_url, "https://ops.example.com/mcpp/").pop(),
            history: settings.history.map(|name| (name, given.range_at(&["history"]))),
            token: settings.token.map(|token| token.trim().to_owned()),
            allow: settings.allow,
            allow_host: values.parse(
                "allow_host",
                settings.allow_host,
                |text| text.parse().ok(),
                "ops.example.com",
            ),
            tls,
            trusted_proxies: values.parse(
                "trusted_proxies",
                settings.trusted_proxies,
                units::parse_network,
                "10.0.0.0/8",
            ),
            user_header: values
                .parse("user_header", settings.user_header, |text| text.parse().ok(), "X-Forwarded-User")
                .pop(),
            insecure: settings.insecure,
        };
        let mut refuse = |key, message: &str, help: &str| {
            diags.error(given.key_at(&[key]), message, "this setting", Some(help.to_owned()));
        };
        if config.token.as_ref().is_some_and(|token| token.chars().count() < MIN_TOKEN_CHARS) {
            let message = format!("the token has fewer than {MIN_TOKEN_CHARS} characters");
            refuse(
                "token",
                &message,
                "use the output of `openssl rand -hex 16`, or omit it for a random one",
            );
        }
        if config.user_header.is_some() && config.trusted_proxies.is_empty() {
            refuse(
                "user_header",
                "any client could send this header",
                "name your proxy in `trusted_proxies`",
            );
        }
        if config.is_exposed() && settings.tls.is_none() {
            let help = "add `tls`, `trusted_proxies` or `insecure: true`";
            refuse("listen", "the token and the logs would cross the network unencrypted", help);
        }
        config
    }

    /// Whether it would serve plain HTTP to the network without the user's consent.
    pub fn is_exposed(&self) -> bool {
        !self.listen.ip().is_loopback()
            && self.tls.is_none()
            && self.trusted_proxies.is_empty()
            && !self.insecure
    }
}

/// Parses settings, and reports the invalid ones.
struct Values<'a> {
    given: &'a Settings<'a>,
    diags: &'a mut Diags,
}

impl Values<'_> {
    fn parse<T>(
        &mut self,
        key: &str,
        texts: impl IntoIterator<Item = String>,
        parse: fn(&str) -> Option<T>,
        example: &str,
    ) -> Vec<T> {
        let mut all = Vec::new();
        for (at, text) in texts.into_iter().enumerate() {
            let value = parse(&text);
            if value.is_none() {
                let (range, help) =
                    (self.given.range_at(&[key, &at.to_string()]), format!("write it like {example}"));
                self.diags.error(range, format!("invalid value of `{key}`"), "this value", Some(help));
            }
            all.extend(value);
        }
        all
    }
}

/// Refuses credentials and parameters, because the address goes into notifications.
fn parse_url(text: &str) -> Option<Url> {
    let url = Url::parse(&format!("{}/", text.trim_end_matches('/'))).ok()?;
    let is_plain = !url.authority().contains('@') && url.query().is_none() && url.fragment().is_none();
    (is_plain && matches!(url.scheme(), "http" | "https")).then_some(url)
}
