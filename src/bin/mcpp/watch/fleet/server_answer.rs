//! Asks a container's port whether an MCP server is behind it, and whether that server could work on another port.
//!
//! No request opens a session or a stream, or calls a tool.

use std::net::Ipv4Addr;
use std::time::Duration;

use reqwest::StatusCode;

use crate::watch::doctor::compose_override::Obstacle;
use mcpp::containers::Deployment;
use mcpp::containers::probe::{self, ProbeError, Prober};
use mcpp::mcp::client::{self, McpEndpoint, McpError};

const REQUEST_TIMEOUT: Duration = Duration::from_secs(3);

/// Returns the URL at which a local container's port has answered as an MCP server.
pub(super) async fn find_server(prober: &Prober, one: &Deployment, port: u16) -> Result<String, Obstacle> {
    let mut one = one.clone();
    if one.details.iter().flat_map(|details| &details.networks).any(|network| network == "host") {
        one.addresses.push(Ipv4Addr::LOCALHOST.into());
    }

    let label = one.label(probe::LABEL).unwrap_or_default().trim();
    let path = match url::Url::parse(label) {
        Ok(url) => url.path().to_owned(),
        Err(_) => probe::split_endpoint(label).map_or("", |(_, path)| path).to_owned(),
    };
    match prober.list_tools(&one, Some(&format!(":{port}{path}"))).await {
        Ok((url, _)) => Ok(url),
        Err(error) => judge_failure(&error, port),
    }
}

fn judge_failure(error: &ProbeError, port: u16) -> Result<String, Obstacle> {
    if let ProbeError::AllFailed(tried) = error
        && let Some(answered) = tried.iter().find(|address| is_from_server(&address.error))
    {
        return Ok(answered.url.clone());
    }

    if error.has_http_answer() {
        Err(Obstacle::NoServer { port, answer: error.worst() })
    } else {
        Err(Obstacle::NoHttp(port))
    }
}

/// Whether a failure is one of an MCP server. Web servers answer an unknown POST with a page, 403, 404, 405 or 501.
fn is_from_server(error: &McpError) -> bool {
    match error {
        McpError::NeedsSession | McpError::UnopenedStream | McpError::TooManyPages | McpError::CutStream => {
            true
        }
        // Other APIs have an `error` too, but not JSON-RPC's codes.
        McpError::Rpc { code, .. } => *code < 0,
        McpError::Status { status, .. } => {
            matches!(*status, StatusCode::UNAUTHORIZED | StatusCode::MISDIRECTED_REQUEST)
                || status.is_server_error() && *status != StatusCode::NOT_IMPLEMENTED
        }
        _ => false,
    }
}

/// Whether the server at `url` may derive its address from its `port`, and would refuse its clients on another one: it
/// checks the port in `Host`, or names it in its OAuth challenge.
pub(super) async fn is_tied_to_port(url: &str, port: u16) -> bool {
    let (Ok(http), Ok(url)) = (client::client(), url::Url::parse(url)) else { return true };
    // The route of an event stream refuses every POST before it looks at the headers.
    let messages = url.join("messages/").ok().filter(|_| url.path().ends_with("/sse"));
    let endpoint = McpEndpoint::sessionless(&http, messages.unwrap_or(url));
    let ask = async |named_port: u16| {
        let named = endpoint.with_host(&format!("localhost:{named_port}"));
        tokio::time::timeout(REQUEST_TIMEOUT, named.ping()).await.ok()?
    };
    let (Some((own, _)), Some((other, challenge))) = (ask(port).await, ask(port ^ 1).await) else {
        return false;
    };
    own != other || challenge.contains(&format!(":{port}"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::containers::probe::FailedAddress;

    #[test]
    fn only_an_answer_of_a_server_allows_a_proxy() {
        let status =
            |code| McpError::Status { status: StatusCode::from_u16(code).unwrap(), said: String::new() };
        let judge = |error: McpError| {
            judge_failure(&ProbeError::AllFailed(vec![FailedAddress { url: "URL".to_owned(), error }]), 80)
        };
        let rpc = |code| McpError::Rpc { code, message: String::new() };

        for error in [McpError::NeedsSession, status(401), status(500), status(503), rpc(-32600)] {
            assert_eq!(judge(error.clone()), Ok("URL".to_owned()), "{error}");
        }
        let page = McpError::InvalidResponse("expected value".to_owned());
        for error in [page, status(302), status(403), status(404), status(405), status(501), rpc(0)] {
            assert!(matches!(judge(error.clone()), Err(Obstacle::NoServer { .. })), "{error}");
        }
        assert_eq!(judge(McpError::Timeout), Err(Obstacle::NoHttp(80)));
        assert_eq!(judge_failure(&ProbeError::NoPort, 80), Err(Obstacle::NoHttp(80)));
    }
}
