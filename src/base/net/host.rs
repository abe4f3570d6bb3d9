//! The hosts in `Host` and `Origin`, which servers check against DNS rebinding.

use std::net::IpAddr;

use hyper::header::{self, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::Authority;

/// The host that the client has asked for.
pub fn requested_host(head: &Parts) -> Option<HeaderValue> {
    head.uri.authority().map(header_value).or_else(|| head.headers.get(header::HOST).cloned())
}

/// Parses the start of an absolute URL. Returns its authority and the offset of its path.
pub fn split_origin(url: &[u8]) -> Option<(Authority, usize)> {
    let rest = url.strip_prefix(b"http://").or_else(|| url.strip_prefix(b"https://"))?;
    let end = rest.iter().position(|byte| b"/?#".contains(byte)).unwrap_or(rest.len());
    Some((Authority::try_from(&rest[..end]).ok()?, url.len() - rest.len() + end))
}

/// Parses a host that is an IP address, with or without brackets.
pub fn parse_address(host: &str) -> Option<IpAddr> {
    host.trim_matches(['[', ']']).parse().ok()
}

/// Whether a host names this machine without DNS.
pub fn is_loopback(host: &str) -> bool {
    host.eq_ignore_ascii_case("localhost") || parse_address(host).is_some_and(|address| address.is_loopback())
}

/// An authority as the value of `Host`.
pub fn header_value(authority: &Authority) -> HeaderValue {
    HeaderValue::from_str(authority.as_str()).expect("an authority has only visible characters")
}
