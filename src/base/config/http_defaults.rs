//! Defaults for all HTTP clients, and safe display of URLs, errors and responses.
//!
//! * Redirects are not followed, so data goes only to the configured URL.
//! * Credentials and query strings are never shown.

use std::error::Error;
use std::time::Duration;

use reqwest::{ClientBuilder, Url};

use super::secret_masking;

/// Maximum bytes of a response body to show.
const MAX_EXCERPT: usize = 500;

/// A client builder with mcpp's user agent, no redirects and no retries.
pub fn client() -> ClientBuilder {
    reqwest::Client::builder()
        .user_agent(concat!("mcpp/", env!("CARGO_PKG_VERSION")))
        .redirect(reqwest::redirect::Policy::none())
        .retry(reqwest::retry::never())
}

/// A client for the API of another mcpp nearby: without TLS, proxies or idle connections.
pub fn plain_client(timeout: Duration) -> reqwest::Result<reqwest::Client> {
    // The client requires a TLS provider even for plain HTTP.
    let _ = crypto_provider().install_default();
    client().tls_certs_only([]).no_proxy().pool_max_idle_per_host(0).timeout(timeout).build()
}

/// The URL for display, without credentials, its query, or the tokens that some services take in the path.
pub fn without_secrets(url: &Url) -> String {
    let mut url = url.clone();
    url.set_query(None);
    url.set_fragment(None);
    // These fail only for URLs that cannot have credentials.
    let _ = url.set_username("");
    let _ = url.set_password(None);

    let tokens = Vec::from_iter(secret_masking::tokens(url.as_str()));
    let parts = url.path().split('/').map(|part| if tokens.contains(&part) { "***" } else { part });
    let path = secret_masking::mask(&Vec::from_iter(parts).join("/"));
    url.set_path(&path);
    url.into()
}

/// The same without a trailing `/`.
pub fn display_url(url: &Url) -> String {
    without_secrets(url).trim_end_matches('/').to_owned()
}

/// The root cause. The outer errors only state that a request failed.
pub fn root_cause<'a>(error: &'a (dyn Error + 'static)) -> &'a (dyn Error + 'static) {
    let mut last = error;
    while let Some(cause) = last.source() {
        last = cause;
    }
    last
}

/// The start of a response body on one line, without secrets or control characters.
pub fn body_excerpt(body: &[u8]) -> String {
    // Mask before truncating, because a partial secret would not be recognised.
    let text = String::from_utf8_lossy(&body[..body.len().min(8 * MAX_EXCERPT)]);
    let line: String = text.chars().map(|c| if c.is_control() { ' ' } else { c }).collect();
    let mut line = secret_masking::mask(line.trim().trim_end_matches('\u{fffd}'));
    let is_long = line.len() > MAX_EXCERPT || body.len() > 8 * MAX_EXCERPT;
    line.truncate(line.floor_char_boundary(MAX_EXCERPT));
    if is_long { format!("{line}…") } else { line }
}

/// The words of an error's body: the message of JSON-RPC, OAuth or a web framework, or else all of it.
pub fn error_words(body: &[u8]) -> Vec<u8> {
    let json: serde_json::Value = serde_json::from_slice(body).unwrap_or_default();
    if let Some((code, description)) = json["error"].as_str().zip(json["error_description"].as_str()) {
        return format!("{code}: {description}").into_bytes();
    }

    let members = [&json["error"]["message"], &json["error_description"], &json["error"], &json["detail"]];
    members.into_iter().find_map(serde_json::Value::as_str).map_or(body, str::as_bytes).to_vec()
}

/// The cryptography of all TLS clients and servers.
#[expect(deprecated, reason = "ring has no post-quantum key exchange, but builds much faster than aws-lc")]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
