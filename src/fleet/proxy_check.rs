//! Checks that a client gets through a server's `mcpp proxy`. It lists the tools, and calls none.

use crate::platform::Deployment;
use crate::platform::mcp::McpError;
use crate::platform::probe::{self, ProbeError, Prober};
use crate::wording::count;

/// The result of the check, each with a sentence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ClientAccess {
    /// A client gets the tool list.
    Open(String),
    /// Some clients are refused, or the check cannot tell.
    Doubtful(String),
    /// No client gets through.
    Closed(String),
}

/// Checks `proxy`, which is the server's own container or the one in front of it. `None` if it runs no `mcpp proxy`.
pub async fn check(prober: &Prober, server: &Deployment, proxy: &Deployment) -> Option<ClientAccess> {
    let port = proxy.proxy_port()?;
    let label = server.label(probe::LABEL).and_then(|label| probe::split_endpoint(label).ok());
    let endpoint = format!(":{port}{}", label.map_or("", |(_, path)| path));
    let listing = match prober.list_tools(proxy, Some(&endpoint)).await {
        Ok((_, listing)) => listing,
        Err(error) => return Some(explain(&error, proxy, port)),
    };
    let Some(refusal) = prober.refusal_of_host(&listing, &format!("{}:{port}", proxy.name)).await else {
        return Some(ClientAccess::Open(format!(
            "a client gets through the proxy, and lists {}",
            count(listing.tools.len() as u64, "tool")
        )));
    };
    let upstream = proxy.relay_flag("--upstream").unwrap_or_default();
    let remedy = match upstream.replacen("127.0.0.1", "0.0.0.0", 1).replacen("localhost", "0.0.0.0", 1) {
        everywhere if everywhere != upstream => {
            format!("use `--upstream {everywhere}`, or else add --host-header")
        }
        _ => "add the name to the server's allowed hosts, or --host-header to the proxy".to_owned(),
    };
    Some(ClientAccess::Doubtful(format!(
        "only a client that calls it localhost gets through; for the name {} it {refusal}; if clients use a name, {remedy}",
        proxy.name
    )))
}

fn explain(error: &ProbeError, proxy: &Deployment, port: u16) -> ClientAccess {
    let errors = match error {
        ProbeError::NotRunning(_) => {
            return ClientAccess::Closed(format!("the proxy in {} does not run", proxy.name));
        }
        ProbeError::AllFailed(tried) => Vec::from_iter(tried.iter().map(|address| &address.error)),
        _ => Vec::new(),
    };
    let is_published = proxy.ports.iter().any(|open| open.container_port == port && open.published.is_some());
    let (answers, worst) =
        (errors.iter().filter(|error| !matches!(error, McpError::Unreachable(_))), error.worst());
    let needs_credentials = |error: &McpError| {
        matches!(error, McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403))
            && !error.is_refused_host()
    };
    if answers.clone().next().is_none() && !is_published {
        ClientAccess::Doubtful(format!(
            "not checked, because the proxy's port is out of reach from here: {worst}"
        ))
    } else if answers.clone().any(|error| needs_credentials(error)) {
        ClientAccess::Doubtful(format!(
            "the proxy reaches the server, which asks for credentials; with OAuth, its resource URL must be the one \
             that clients use: {worst}"
        ))
    } else if answers.clone().next().is_some() && answers.clone().all(|error| error.is_wrong_path()) {
        ClientAccess::Doubtful(format!(
            "the proxy reaches the server, but the label {} must name its path: {worst}",
            probe::LABEL
        ))
    } else {
        ClientAccess::Closed(format!("no client gets through the proxy: {worst}"))
    }
}
