//! Destination URLs: parsing, validation and percent-encoding.

use std::ops::Range;

use reqwest::header::{AUTHORIZATION, HeaderName, HeaderValue};
use reqwest::{Proxy, Url};

use crate::base::config::{Diags, Settings};
use crate::base::lexer::percent;

use super::settings::{MaskedText, basic};

/// The address of a destination.
#[derive(Clone, Debug)]
pub struct EndpointAddress {
    /// The address, without credentials.
    pub url: Url,
    /// The credentials embedded in the URL, as a header.
    pub credentials: Option<(HeaderName, HeaderValue)>,
    /// The password of these credentials, to be masked.
    pub password: Option<MaskedText>,
}

impl EndpointAddress {
    /// Parses a URL and reports errors at `range`.
    pub fn parse(text: &str, range: Range<usize>, diags: &mut Diags) -> Option<EndpointAddress> {
        match parse(text) {
            Ok(endpoint) => Some(endpoint),
            Err((message, help)) => {
                diags.error(range, message, "not an address", Some(help));
                None
            }
        }
    }
}

/// Errors are (message, help). They never quote the input, which may contain a password.
fn parse(text: &str) -> Result<EndpointAddress, (String, String)> {
    let help = || "write http://HOST:PORT/PATH or https://…".to_owned();
    let scheme_error = || Err(("the address must start with http:// or https://".to_owned(), help()));
    if !text.contains("://") {
        return scheme_error();
    }
    let mut url = Url::parse(text).map_err(|why| (format!("invalid address: {why}"), help()))?;
    if !matches!(url.scheme(), "http" | "https") {
        return scheme_error();
    }
    if url.host_str().is_none_or(str::is_empty) {
        return Err(("the address has no host".to_owned(), help()));
    }
    if url.port() == Some(0) {
        return Err(("cannot connect to port 0".to_owned(), help()));
    }
    if url.fragment().is_some() {
        return Err((
            "the fragment after # is never sent".to_owned(),
            "write %23 for a # in the path".to_owned(),
        ));
    }
    let (mut credentials, mut secret) = (None, None);
    if !url.username().is_empty() || url.password().is_some() {
        let (user, password) =
            (percent::decode_lossy(url.username()), percent::decode_lossy(url.password().unwrap_or("")));
        credentials = Some((AUTHORIZATION, basic(&user, &password)));
        secret = Some(MaskedText(password));
        let _ = url.set_username("");
        let _ = url.set_password(None);
    }
    Ok(EndpointAddress { url, credentials, password: secret })
}

/// Parses the `proxy` setting.
pub(super) fn read_proxy(text: &str, settings: &Settings<'_>, diags: &mut Diags) -> Option<Proxy> {
    let is_valid = Url::parse(text).is_ok_and(|url| {
        matches!(url.scheme(), "http" | "https" | "socks5" | "socks5h") && url.host_str().is_some()
    });
    match Proxy::all(text) {
        // `NO_PROXY` also applies to a configured proxy.
        Ok(proxy) if is_valid => Some(proxy.no_proxy(reqwest::NoProxy::from_env())),
        _ => {
            let help = Some("write http://HOST:PORT, https://… or socks5://…".to_owned());
            diags.error(settings.range_at(&["proxy"]), "invalid proxy address", "not an address", help);
            None
        }
    }
}
