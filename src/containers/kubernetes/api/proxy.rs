//! Chooses the proxy for an API server: from kubectl's settings, with the rules for `NO_PROXY` of mcpp's other clients.

use hyper::Uri;
use hyper_util::client::proxy::matcher::Matcher;

use crate::base::net::host::is_loopback;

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
    if is_exempt(server, &read("NO_PROXY").unwrap_or_default()) {
        return Ok(None);
    }

    let name = if server.scheme_str() == Some("http") { "HTTP_PROXY" } else { "HTTPS_PROXY" };
    read(name).map(|url| parse(url.trim(), name)).transpose()
}

/// The error does not repeat the URL, which may have a password.
fn parse(url: &str, setting: &str) -> Result<Uri, String> {
    let scheme = if url.contains("://") { "" } else { "http://" };
    format!("{scheme}{url}").parse().map_err(|_| format!("{setting} is no URL; write http://HOST:PORT"))
}

/// An entry of `NO_PROXY` must have no port.
fn is_exempt(server: &Uri, no_proxy: &str) -> bool {
    // The matcher's `*` covers only names. It gets a placeholder, because it would drop the password that `kube` needs.
    let matcher = Matcher::builder().all("placeholder").no(no_proxy).build_lossy();
    let has_wildcard = no_proxy.split(',').any(|entry| entry.trim() == "*");
    has_wildcard || server.host().is_some_and(is_loopback) || matcher.intercept(server).is_none()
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

    const DIRECT: [(&str, &str); 11] = [
        ("https://127.0.0.2:6443", ""),
        ("https://[::1]:6443", ""),
        ("https://localhost", ""),
        ("http://api.example.com", ""),
        ("https://api.example.com", "*"),
        ("https://api.example.com", "Example.com"),
        ("https://api.example.com:6443", ".example.com"),
        ("https://10.1.2.3:6443", "*"),
        ("https://10.1.2.3:6443", "10.0.0.0/8"),
        ("https://10.1.2.3:6443", "10.1.2.3"),
        ("https://[fd00::1]:6443", "fd00:0::1"),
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
