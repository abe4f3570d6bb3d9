//! Checks that a client reaches a server, directly or through its `mcpp proxy`. It calls no tool.

use mcpp::base::wording::count;
use mcpp::containers::Deployment;
use mcpp::containers::listeners;
use mcpp::containers::probe::{self, ProbeError, Prober};
use mcpp::mcp::client::{McpError, ToolListing};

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

/// Checks a server. `proxy` is its own container or the one in front of it, and `logged_port` a port that the server
/// has logged with the address 127.0.0.1.
///
/// Without `mcpp proxy`, it reports only what keeps clients out.
pub async fn check(
    prober: &Prober,
    server: &Deployment,
    proxy: &Deployment,
    logged_port: Option<u16>,
) -> Option<ClientAccess> {
    let Some(port) = proxy.proxy_port() else {
        let listed = prober.list_tools(server, None).await;
        return match listed {
            Ok((_, listing)) => invalid_list(&listing),
            Err(error) => {
                on_loopback(&error, server, server.ports.iter().map(|open| open.container_port), logged_port)
            }
        };
    };

    let label = server.label(probe::LABEL).and_then(|label| probe::split_endpoint(label).ok());
    let endpoint = format!(":{port}{}", label.map_or("", |(_, path)| path));
    let (answered, success) = match prober.list_tools(proxy, Some(&endpoint)).await {
        Ok((_, listing)) => {
            if let Some(closed) = invalid_list(&listing) {
                return Some(closed);
            }
            let tools = count(listing.tools.len() as u64, "tool");
            (listing.endpoint, format!("a client gets through the proxy, and lists {tools}"))
        }
        Err(error) => {
            let Some(answered) = prober.sessionless_endpoint(&error) else {
                let upstream =
                    proxy.relay_flag("--upstream").and_then(|url| url::Url::parse(url).ok()?.port());
                let behind = upstream.filter(|_| proxy.id != server.id);
                let closed = on_loopback(&error, proxy, [port], None)
                    .or_else(|| on_loopback(&error, server, behind, logged_port));
                return closed.or_else(|| Some(explain(&error, proxy, port)));
            };
            (answered, "a request gets through the proxy; --probe also opens a session".to_owned())
        }
    };

    let Some(refusal) = prober.refusal_of_host(&answered, &format!("{}:{port}", proxy.name)).await else {
        return Some(ClientAccess::Open(success));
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

fn invalid_list(listing: &ToolListing) -> Option<ClientAccess> {
    Some(ClientAccess::Closed(format!("{}; correct that in the server", listing.rejection()?.text)))
}

/// Reports a container that has not answered, and listens on one of `ports` only at its own loopback address.
fn on_loopback(
    error: &ProbeError,
    container: &Deployment,
    ports: impl IntoIterator<Item = u16>,
    logged_port: Option<u16>,
) -> Option<ClientAccess> {
    let is_missed = |error: &McpError| match error {
        McpError::Status { status, .. } => status.as_u16() == 502,
        other => matches!(other, McpError::Unreachable(_)),
    };
    let ProbeError::AllFailed(tried) = error else { return None };
    let is_hidden =
        |port: &u16| listeners::is_loopback_only(container, *port).unwrap_or(logged_port == Some(*port));

    let port = ports.into_iter().find(is_hidden).filter(|_| tried.iter().all(|one| is_missed(&one.error)))?;
    Some(ClientAccess::Closed(format!(
        "{} listens on port {port} only at its container's loopback address, which no client outside reaches; make it \
         listen on 0.0.0.0",
        container.name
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
