//! The sender and the purpose of a request, as far as its head shows them.

use std::net::IpAddr;
use std::sync::Arc;

use hyper::header::{ACCEPT, AUTHORIZATION, CONTENT_TYPE, USER_AGENT};
use hyper::http::request;
use hyper::{HeaderMap, Method};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::mcp::relay::call_table::AccessRequest;

/// The sender of a request.
#[derive(Clone, Debug)]
pub(super) struct Requester {
    pub address: IpAddr,
    pub user: Option<Arc<str>>,
    /// The hash of its credentials; 0 if it has none.
    pub credentials: u64,
    pub is_probe: bool,
}

impl Requester {
    pub fn new(address: IpAddr, user: Option<Arc<str>>, headers: &HeaderMap) -> Requester {
        let is_key =
            |name: &str| name.ends_with("key") && !name.starts_with("sec-") || name.ends_with("token");
        let keys = headers.iter().filter(|(name, _)| *name == AUTHORIZATION || is_key(name.as_str()));
        Requester {
            address,
            user,
            credentials: keys.fold(0, |hash, (_, value)| xxh3_64_with_seed(value.as_bytes(), hash) | 1),
            is_probe: headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"mcpp/")),
        }
    }
}

fn accepts_stream(head: &request::Parts) -> bool {
    let mut values = head.headers.get_all(ACCEPT).iter().filter_map(|value| value.to_str().ok());
    values.any(|value| value.to_ascii_lowercase().contains("text/event-stream"))
}

/// Whether the request opens an event stream.
pub(super) fn asks_for_stream(head: &request::Parts) -> bool {
    head.method == Method::GET && accepts_stream(head)
}

/// The step before the handshake that a request takes, if it is one.
pub(super) fn access_request(head: &request::Parts) -> Option<AccessRequest> {
    let path = head.uri.path().trim_end_matches('/');
    let name = path.rsplit('/').next().unwrap_or_default();
    let content_type = head.headers.get(CONTENT_TYPE).map_or(&[][..], |value| value.as_bytes());
    let is_form = content_type.starts_with(b"application/x-www-form-urlencoded");

    if head.method == Method::POST && name.ends_with("token") && (is_form || !accepts_stream(head)) {
        Some(AccessRequest::Token)
    } else if matches!(name, "register" | "authorize" | "consent" | "callback")
        || path.contains("/.well-known/oauth-")
        || path.contains("/.well-known/openid-")
    {
        Some(AccessRequest::Authorization)
    } else {
        // Only the old SSE transport opens its stream before it has a session.
        let is_first = !head.headers.contains_key("mcp-session-id")
            && !head.headers.contains_key("mcp-protocol-version");
        (is_first && asks_for_stream(head)).then_some(AccessRequest::Stream)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_the_steps_of_oauth_and_a_first_stream_are_requests_for_access() {
        use AccessRequest::{Authorization, Stream, Token};
        let stream = ("accept", "text/event-stream");
        let any = ("accept", "*/*");

        for (method, path, headers, expected) in [
            ("POST", "/token", &[any][..], Some(Token)),
            ("POST", "/oauth/access_token/", &[any], Some(Token)),
            ("POST", "/token", &[stream, ("content-type", "application/x-www-form-urlencoded")], Some(Token)),
            ("POST", "/mcp/token", &[("accept", "application/json, text/event-stream")], None),
            ("GET", "/.well-known/oauth-protected-resource/mcp", &[any], Some(Authorization)),
            ("GET", "/auth/callback?code=1", &[any], Some(Authorization)),
            ("GET", "/sse", &[stream], Some(Stream)),
            ("GET", "/mcp", &[stream, ("mcp-session-id", "1")], None),
            ("GET", "/health", &[any], None),
        ] {
            let request = hyper::Request::builder().method(method).uri(path);
            let request =
                headers.iter().fold(request, |request, (name, value)| request.header(*name, *value));

            assert_eq!(
                access_request(&request.body(()).unwrap().into_parts().0),
                expected,
                "{method} {path}"
            );
        }
    }
}
