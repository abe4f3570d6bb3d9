//! Tells a refusal that keeps a client out from those that every server sends: to strangers, to mcpp's probes, and as
//! the first step of OAuth or of the choice of a transport.

use std::net::IpAddr;
use std::sync::atomic::{AtomicBool, Ordering};

use hyper::header::{AUTHORIZATION, USER_AGENT};
use hyper::{HeaderMap, StatusCode};
use xxhash_rust::xxh3::xxh3_64_with_seed;

use crate::relay::call_table::STATELESS_REVISION;
use crate::relay::scanner::Message;

/// What a request asks for. A batch has the greatest kind of its messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum RequestKind {
    /// Nothing that a client needs: a notification, a test of the revision, or no message at all.
    Other,
    /// An MCP request, such as `initialize`.
    Request,
    /// A request for the tools.
    Listing,
    /// A tool call.
    Call,
}

impl RequestKind {
    pub fn of(message: &Message) -> RequestKind {
        match (&message.method[..], &message.id) {
            (_, None) | (b"" | b"server/discover", _) => RequestKind::Other,
            (b"tools/call", _) => RequestKind::Call,
            (b"tools/list", _) => RequestKind::Listing,
            _ => RequestKind::Request,
        }
    }
}

/// The sender of a request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Requester {
    pub address: IpAddr,
    /// The hash of its credentials; 0 if it has none.
    pub credentials: u64,
    pub is_probe: bool,
    is_stateless: bool,
}

impl Requester {
    pub fn new(address: IpAddr, headers: &HeaderMap) -> Requester {
        let is_key =
            |name: &str| name.ends_with("key") && !name.starts_with("sec-") || name.ends_with("token");
        let keys = headers.iter().filter(|(name, _)| *name == AUTHORIZATION || is_key(name.as_str()));
        Requester {
            address,
            credentials: keys.fold(0, |hash, (_, value)| xxh3_64_with_seed(value.as_bytes(), hash) | 1),
            is_probe: headers.get(USER_AGENT).is_some_and(|agent| agent.as_bytes().starts_with(b"mcpp/")),
            is_stateless: headers
                .get("mcp-protocol-version")
                .is_some_and(|one| one.as_bytes() >= STATELESS_REVISION.as_bytes()),
        }
    }
}

/// Whether the latest request of a client was refused.
#[derive(Debug, Default)]
pub(super) struct Lockout(AtomicBool);

impl Lockout {
    /// Applies a response, which `is_json` or not, and returns whether it keeps a client out: it refuses a call, or a
    /// second request in a row.
    pub fn observe(&self, from: Requester, kind: RequestKind, status: StatusCode, is_json: bool) -> bool {
        let is_challenge = status == StatusCode::UNAUTHORIZED && from.credentials == 0;
        // The stateless revision sends wrong parameters with the status 400, and an unknown method with 404.
        let is_answer = from.is_stateless
            && is_json
            && matches!(
                (status.as_u16(), kind),
                (400 | 404, RequestKind::Request) | (400, RequestKind::Call)
            );
        if from.is_probe || kind == RequestKind::Other || is_challenge || is_answer || status.is_redirection()
        {
            return false;
        }
        let is_refused = status.as_u16() >= 400;
        let was_refused = self.0.swap(is_refused, Ordering::Relaxed);
        is_refused && (was_refused || kind == RequestKind::Call)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_a_client_that_stays_refused_is_locked_out() {
        use RequestKind::{Call, Listing, Other, Request};
        let lockout = Lockout::default();
        let (token, probe, none) =
            (("authorization", "Bearer a"), ("user-agent", "mcpp/1"), ("accept", "*/*"));
        let stateless = ("mcp-protocol-version", "2026-07-28");
        for (at, ((name, value), kind, status, expected)) in [
            (none, Request, 401, false),
            (none, Call, 401, false),
            (token, Request, 401, false),
            (token, Request, 200, false),
            (token, Request, 401, false),
            (probe, Request, 200, false),
            (probe, Request, 500, false),
            (token, Other, 400, false),
            (("x-api-key", "a"), Request, 401, true),
            (none, Request, 502, true),
            (token, Request, 200, false),
            (none, Call, 400, true),
            (stateless, Request, 404, false),
            (stateless, Call, 400, false),
            (stateless, Listing, 404, true),
            (stateless, Call, 404, true),
        ]
        .into_iter()
        .enumerate()
        {
            let headers = HeaderMap::from_iter([(name.parse().unwrap(), value.parse().unwrap())]);
            let from = Requester::new([10, 0, 0, 1].into(), &headers);
            let status = status.try_into().unwrap();
            assert_eq!(lockout.observe(from, kind, status, true), expected, "request {at}");
            if (name, kind) == (stateless.0, Call) {
                assert!(Lockout::default().observe(from, kind, status, false), "request {at} without JSON");
            }
        }
    }
}
