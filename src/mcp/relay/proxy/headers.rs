//! The changes that the proxy makes to headers, and its check against DNS rebinding.
//!
//! * `Host` and `Origin` are kept, because servers check them and build redirects and OAuth metadata from them.
//! * If `Host` is replaced, the server cannot detect DNS rebinding, so the proxy checks both headers itself.

use std::net::{IpAddr, SocketAddr};

use hyper::header::{self, HeaderName, HeaderValue};
use hyper::http::request::Parts;
use hyper::http::uri::{Authority, PathAndQuery};
use hyper::{HeaderMap, StatusCode, Version};
use ipnet::IpNet;

use super::ProxyOptions;
use crate::base::net::host::{header_value, is_loopback, parse_address, split_origin};

/// Headers that describe one connection (RFC 9110, section 7.6.1).
const HOP_BY_HOP: [&str; 6] =
    ["connection", "keep-alive", "proxy-connection", "te", "transfer-encoding", "upgrade"];

/// The replacement for `Host`, and the names that clients may use for the proxy.
#[derive(Clone, Debug)]
pub struct HostRewrite {
    /// The value that the server gets.
    pub host: Authority,
    /// Host names to accept in `Host` and `Origin`, besides the local ones.
    pub allowed: Vec<Authority>,
}

/// Why the proxy does not forward a request.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
pub(super) enum Refusal {
    #[error(
        "refused a request for the host '{0}'; if that is a name of this proxy, add it with --allow-host"
    )]
    Host(String),
    #[error("refused a request from the origin '{0}'; to accept it, add its host with --allow-host")]
    Origin(String),
}

impl Refusal {
    /// The status that the SDKs use for it.
    pub(super) fn status(&self) -> StatusCode {
        match self {
            Refusal::Host(_) => StatusCode::MISDIRECTED_REQUEST,
            Refusal::Origin(_) => StatusCode::FORBIDDEN,
        }
    }
}

impl HostRewrite {
    fn check(&self, headers: &HeaderMap) -> Result<(), Refusal> {
        let shown = |value: &HeaderValue| {
            String::from_utf8_lossy(&value.as_bytes()[..value.len().min(100)]).into_owned()
        };
        let is_allowed = |host: &str| {
            is_loopback(host) || self.allowed.iter().any(|one| one.host().eq_ignore_ascii_case(host))
        };
        for value in headers.get_all(header::HOST) {
            // Rebinding needs a name in the public DNS, which neither an address nor a container's name is.
            let is_safe =
                |host: &str| is_allowed(host) || parse_address(host).is_some() || !host.contains('.');
            if !Authority::try_from(value.as_bytes()).is_ok_and(|authority| is_safe(authority.host())) {
                return Err(Refusal::Host(shown(value)));
            }
        }
        for value in headers.get_all(header::ORIGIN) {
            let is_own =
                |origin: &Authority| headers.get(header::HOST).is_some_and(|host| host == origin.as_str());
            if !split_origin(value.as_bytes())
                .is_some_and(|(origin, _)| is_allowed(origin.host()) || is_own(&origin))
            {
                return Err(Refusal::Origin(shown(value)));
            }
        }
        Ok(())
    }
}

/// The client's address. Each trusted proxy appends its own peer to `X-Forwarded-For`; earlier entries may be forged.
pub(super) fn client_address(peer: IpAddr, headers: &HeaderMap, trusted: &[IpNet]) -> IpAddr {
    let mut address = peer.to_canonical();
    let lists = headers.get_all("x-forwarded-for").iter().rev();
    let mut entries = lists.flat_map(|list| list.as_bytes().rsplit(|byte| *byte == b','));
    while trusted.iter().any(|network| network.contains(&address))
        && let Some(Ok(entry)) = entries.next().map(|entry| str::from_utf8(entry.trim_ascii()))
        && let Some(next) = parse_address(entry).or_else(|| Some(entry.parse::<SocketAddr>().ok()?.ip()))
    {
        address = next.to_canonical();
    }
    address
}

/// The user that a trusted proxy has named. If it appends its header, the earlier ones are the client's own.
pub(super) fn user(peer: IpAddr, headers: &HeaderMap, options: &ProxyOptions) -> Option<std::sync::Arc<str>> {
    let name = options.user_header.as_ref()?;
    if !options.trusted_proxies.iter().any(|network| network.contains(&peer.to_canonical())) {
        return None;
    }
    crate::mcp::relay::call_table::user_name(headers.get_all(name).iter().next_back()?.as_bytes())
}

/// Turns a client's request into the one for the upstream.
pub(super) fn prepare_request(head: &mut Parts, options: &ProxyOptions) -> Result<(), Refusal> {
    let headers = &mut head.headers;
    // HTTP/2 has no `Host`, and may split `Cookie`.
    if let Some(authority) = head.uri.authority() {
        headers.insert(header::HOST, header_value(authority));
    }
    if head.version == Version::HTTP_2 && headers.contains_key(header::COOKIE) {
        let cookies: Vec<&[u8]> = headers.get_all(header::COOKIE).iter().map(HeaderValue::as_bytes).collect();
        let joined = HeaderValue::from_bytes(&cookies.join(&b"; "[..])).expect("joined values are a value");
        headers.insert(header::COOKIE, joined);
    }
    if let Some(rewrite) = &options.host {
        rewrite.check(headers)?;
        headers.insert(header::HOST, header_value(&rewrite.host));
    }
    if !is_websocket(headers) {
        // Without this header, hyper would send no body with a GET.
        let framing = headers.remove(header::TRANSFER_ENCODING);
        remove_hop_by_hop(headers);
        headers.extend(framing.map(|framing| (header::TRANSFER_ENCODING, framing)));
    }
    // A compressed answer cannot be scanned.
    headers.insert(header::ACCEPT_ENCODING, HeaderValue::from_static("identity"));
    let target = head.uri.path_and_query().cloned().unwrap_or(PathAndQuery::from_static("/"));
    (head.uri, head.version) = (options.upstream.uri(target), Version::HTTP_11);
    Ok(())
}

/// Whether the request asks for a WebSocket. Other upgrades, such as `h2c`, would hide the calls and are optional.
pub(super) fn is_websocket(headers: &HeaderMap) -> bool {
    headers
        .get(header::UPGRADE)
        .is_some_and(|protocol| protocol.as_bytes().eq_ignore_ascii_case(b"websocket"))
}

/// Whether a body is compressed, and so cannot be scanned.
pub(super) fn is_compressed(headers: &HeaderMap) -> bool {
    headers.get(header::CONTENT_ENCODING).is_some_and(|coding| coding != "identity")
}

/// Removes the standard hop-by-hop headers, and those that `Connection` names.
pub(super) fn remove_hop_by_hop(headers: &mut HeaderMap) {
    // A chunked body has no length, whatever its sender claims.
    if headers.contains_key(header::TRANSFER_ENCODING) {
        headers.remove(header::CONTENT_LENGTH);
    }
    let named = headers
        .get_all(header::CONNECTION)
        .iter()
        .flat_map(|value| value.as_bytes().split(|byte| *byte == b','));
    let mut names: Vec<HeaderName> =
        named.filter_map(|name| HeaderName::from_bytes(name.trim_ascii()).ok()).collect();
    // The server must check the client's `Host` and `Origin`, also if the client calls them hop-by-hop.
    names.retain(|name| name != header::HOST && name != header::ORIGIN);
    names.extend(headers.keys().filter(|name| HOP_BY_HOP.contains(&name.as_str())).cloned());
    for name in names {
        headers.remove(name);
    }
}

/// If the URL points to the upstream itself, returns the length of its scheme and authority.
pub(super) fn own_origin(url: &[u8], options: &ProxyOptions) -> Option<usize> {
    let (authority, length) = split_origin(url)?;
    let upstream = &options.upstream;
    let is_local = is_loopback(authority.host())
        || parse_address(authority.host()).is_some_and(|ip| ip.is_unspecified());
    let is_own = authority == *upstream.authority()
        || options.host.as_ref().is_some_and(|rewrite| rewrite.host == authority)
        || is_local && authority.port_u16() == Some(upstream.port());
    // Without its origin, `//host/path` would name another host.
    (is_own && url[length..].starts_with(b"/") && !url[length..].starts_with(b"//")).then_some(length)
}

#[cfg(test)]
mod tests {
    use super::*;

    fn options(host: Option<&'static str>) -> ProxyOptions {
        let allowed = vec![Authority::from_static("mcp.example")];
        ProxyOptions {
            listen: ([127, 0, 0, 1], 9000).into(),
            upstream: "http://shop:8000/mcp".parse().unwrap(),
            host: host.map(|host| HostRewrite { host: Authority::from_static(host), allowed }),
            trusted_proxies: Vec::new(),
            user_header: None,
            command: Vec::new(),
        }
    }

    fn prepare(headers: &[(&str, &str)], options: &ProxyOptions) -> Result<Parts, StatusCode> {
        let request = headers
            .iter()
            .fold(hyper::Request::post("/a%20b?x&&y"), |request, (k, v)| request.header(*k, *v));
        let (mut head, ()) = request.body(()).unwrap().into_parts();
        prepare_request(&mut head, options).map(|()| head).map_err(|refusal| refusal.status())
    }

    #[test]
    fn only_hop_by_hop_headers_and_compression_are_removed() {
        let sent = [
            ("host", "evil.example"),
            ("origin", "https://evil.example"),
            ("connection", "Upgrade, HTTP2-Settings, Host, Origin"),
            ("upgrade", "h2c"),
            ("http2-settings", "x"),
            ("accept-encoding", "gzip"),
        ];
        let head = prepare(&sent, &options(None)).unwrap();
        assert_eq!(head.uri, "http://shop:8000/a%20b?x&&y");
        let kept: Vec<_> =
            head.headers.iter().map(|(name, value)| (name.as_str(), value.to_str().unwrap())).collect();
        assert_eq!(kept.len(), 3, "{kept:?}");
        assert!([sent[0], sent[1], ("accept-encoding", "identity")].iter().all(|one| kept.contains(one)));
    }

    #[test]
    fn replaced_host_is_checked_against_rebinding() {
        for (host, origin, status) in [
            ("localhost:9000", "http://localhost:6274", 200),
            ("[::1]:9000", "", 200),
            ("shop-proxy:9000", "", 200),
            ("10.0.0.7:9000", "http://10.0.0.7:9000", 200),
            ("MCP.example", "https://mcp.example", 200),
            ("evil.example:9000", "", 421),
            ("localhost.evil.example", "", 421),
            ("localhost:9000", "https://evil.example", 403),
            ("localhost:9000", "http://203.0.113.9", 403),
            ("localhost:9000", "null", 403),
        ] {
            let headers = [("host", host), ("origin", origin)];
            let found =
                prepare(&headers[..1 + usize::from(!origin.is_empty())], &options(Some("localhost:8000")));
            let found = found.map(|head| assert_eq!(head.headers["host"], "localhost:8000"));
            assert_eq!(found.map_or_else(|status| status.as_u16(), |()| 200), status, "{host} {origin}");
        }
    }

    #[test]
    fn only_a_trusted_proxy_names_the_user() {
        let name = HeaderName::from_static("x-user");
        let trusted_proxies = vec!["10.0.0.0/8".parse().unwrap()];
        let options = ProxyOptions { trusted_proxies, user_header: Some(name.clone()), ..options(None) };
        let headers = HeaderMap::from_iter(
            ["forged", "alice"].map(|user| (name.clone(), HeaderValue::from_static(user))),
        );

        for (peer, expected) in
            [("10.0.0.1", Some("alice")), ("::ffff:10.0.0.1", Some("alice")), ("192.0.2.1", None)]
        {
            assert_eq!(user(peer.parse().unwrap(), &headers, &options).as_deref(), expected);
        }
    }

    #[test]
    fn only_trusted_proxies_name_the_client() {
        let trusted = ["10.0.0.0/8".parse().unwrap()];
        for (peer, forwarded, client) in [
            ("10.0.0.1", "203.0.113.7", "203.0.113.7"),
            ("::ffff:10.0.0.1", "198.51.100.1, 203.0.113.7:4711, 10.0.0.2", "203.0.113.7"),
            ("10.0.0.1", "198.51.100.1|[2001:db8::1]:80", "2001:db8::1"),
            ("10.0.0.1", "198.51.100.1, unknown", "10.0.0.1"),
            ("192.0.2.1", "203.0.113.7", "192.0.2.1"),
        ] {
            let lines =
                forwarded.split('|').map(|line| ("x-forwarded-for".parse().unwrap(), line.parse().unwrap()));
            let found = client_address(peer.parse().unwrap(), &HeaderMap::from_iter(lines), &trusted);
            assert_eq!(found.to_string(), client, "{peer} {forwarded}");
        }
    }

    #[test]
    fn only_urls_of_the_upstream_become_relative() {
        for (url, relative) in [
            ("http://shop:8000/message?a=1", Some("/message?a=1")),
            ("http://0.0.0.0:8000/m", Some("/m")),
            ("https://api.example/mcp/", Some("/mcp/")),
            ("http://shop:8001/m", None),
            ("http://localhost:6274/callback", None),
            ("http://shop:8000//evil.example/", None),
            ("/message", None),
        ] {
            let found =
                own_origin(url.as_bytes(), &options(Some("api.example"))).map(|length| &url[length..]);
            assert_eq!(found, relative, "{url}");
        }
    }
}
