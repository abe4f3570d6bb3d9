//! Chooses the proxy for an API server as kubectl does.
//!
//! Go's rules differ from those of `kube` and of mcpp's other clients: an entry of `NO_PROXY` may have a port, a leading
//! dot excludes the domain itself, and an entry that makes no sense is ignored.

use hyper::Uri;
use ipnet::IpNet;

use crate::net::host::{is_loopback, parse_address};

/// The proxy for `server`: the kubeconfig's, or else that of the environment, which `variable` reads.
pub(super) fn choose(
    server: &Uri,
    configured: Option<&str>,
    variable: impl Fn(&str) -> Option<String>,
) -> Result<Option<Uri>, String> {
    if let Some(url) = configured.filter(|url| !url.is_empty()) {
        return parse(url, "proxy-url").map(Some);
    }

    let read = |name: &str| {
        [name, &name.to_lowercase()].into_iter().filter_map(&variable).find(|value| !value.trim().is_empty())
    };
    let is_plain = server.scheme_str() == Some("http");
    let host = server.host().unwrap_or_default().to_lowercase();
    let port = server.port_u16().unwrap_or(if is_plain { 80 } else { 443 });
    let exempt = read("NO_PROXY").unwrap_or_default().to_lowercase();
    if is_loopback(&host) || exempt.split(',').any(|entry| covers(entry.trim(), &host, port)) {
        return Ok(None);
    }

    let name = if is_plain { "HTTP_PROXY" } else { "HTTPS_PROXY" };
    read(name).map(|url| parse(url.trim(), name)).transpose()
}

/// The error does not repeat the URL, which may have a password.
fn parse(url: &str, setting: &str) -> Result<Uri, String> {
    let scheme = if url.contains("://") { "" } else { "http://" };
    format!("{scheme}{url}").parse().map_err(|_| format!("{setting} is no URL; write http://HOST:PORT"))
}

/// Whether an entry of `NO_PROXY` applies to a host's port.
fn covers(entry: &str, host: &str, port: u16) -> bool {
    let address = parse_address(host);
    if let Some(network) = entry.parse::<IpNet>().ok().or(parse_address(entry).map(IpNet::from)) {
        return address.is_some_and(|address| network.contains(&address));
    }

    let Ok(listed) = entry.parse::<Uri>() else { return false };
    let Some(name) = listed.host() else { return entry == "*" };
    let is_host = match name.strip_prefix("*.").or(name.strip_prefix('.')) {
        Some(domain) => host.ends_with(&format!(".{domain}")),
        None if address.is_some() => parse_address(name) == address,
        None => host == name || host.ends_with(&format!(".{name}")),
    };
    is_host && listed.port_u16().is_none_or(|own| own == port)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    fn chosen(server: &str, configured: Option<&str>, exempt: &str) -> Option<String> {
        let variable = |name: &str| match name {
            "HTTPS_PROXY" => Some(String::new()),
            "https_proxy" => Some("proxy:3128".to_owned()),
            "NO_PROXY" => Some(exempt.to_owned()),
            _ => None,
        };
        choose(&server.parse().unwrap(), configured, variable).unwrap().map(|url| url.to_string())
    }

    const DIRECT: [(&str, &str); 13] = [
        ("https://127.0.0.2:6443", ""),
        ("https://[::1]:6443", ""),
        ("https://localhost", ""),
        ("http://api.example.com", ""),
        ("https://api.example.com", "*"),
        ("https://api.example.com", "Example.com"),
        ("https://api.example.com", "*.example.com"),
        ("https://api.example.com", ".example.com:443"),
        ("https://api.example.com:6443", "https://api.example.com:6443"),
        ("https://10.1.2.3:6443", "10.0.0.0/8"),
        ("https://10.1.2.3:6443", "10.1.2.3:6443"),
        ("https://[fd00::1]:6443", "fd00:0::1"),
        ("https://[fd00::1]:6443", "[fd00::1]:6443"),
    ];

    proptest! {
        #[test]
        fn other_entries_undo_no_exemption(before in "[ -~]{0,12}", after in "[ -~]{0,12}") {
            for (server, entry) in DIRECT {
                prop_assert_eq!(chosen(server, None, &format!("{before}, {entry} ,{after},")), None, "{}", entry);
            }
        }
    }

    #[test]
    fn similar_entries_exempt_nothing() {
        for (server, entry) in [
            ("https://example.com", ".example.com"),
            ("https://example.com", "ample.com"),
            ("https://example.com", "example.com:6443"),
            ("https://example.com", ",,<local>,/,.,:443"),
            ("https://10.1.2.3", "10.2.0.0/16,10.1.2.30"),
        ] {
            assert_eq!(chosen(server, None, entry).as_deref(), Some("http://proxy:3128/"), "{entry}");
        }
    }

    #[test]
    fn the_kubeconfigs_proxy_has_no_exemptions() {
        let found = chosen("https://127.0.0.1:6443", Some("socks5://localhost:1080"), "*");
        assert_eq!(found.as_deref(), Some("socks5://localhost:1080/"));
    }
}
