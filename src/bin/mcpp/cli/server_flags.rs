//! The flags with which `tools` and `benchmark` name an MCP server: a deployment, a URL or a command.

use std::collections::BTreeSet;
use std::ffi::OsString;
use std::time::Duration;

use clap::Args;
use reqwest::Url;
use reqwest::header::{HeaderMap, HeaderName, HeaderValue};
use tokio::time::Instant;

use super::engine_flags::BackendFlags;
use super::{CommandError, FAILED, USAGE, deployments, fail, usage};
use mcpp::base::config::http_defaults::without_secrets;
use mcpp::base::sorting::SharedSort as _;
use mcpp::containers::deployment::{ContainerState, has_several_namespaces};
use mcpp::containers::probe::{LABEL, ProbeError, Prober};
use mcpp::containers::{Deployment, SharedBackend};
use mcpp::mcp::client::{self, McpError, ToolListing};

/// The id of `--header`, whose variable is not that of `logs --to`.
pub(super) const SERVER_HEADER: &str = "server_header";

/// The least time that a command gets for its first answer, because it may have to be downloaded.
const START_TIMEOUT: Duration = Duration::from_secs(60);

/// The usage lines of a command with these flags.
pub(super) fn usage_lines(command: &str) -> String {
    ["<NAME>", "<URL>", "-- <COMMAND>..."]
        .map(|server| format!("mcpp {command} [OPTIONS] {server}"))
        .join("\n       ")
}

/// Names a server.
#[derive(Clone, Debug, Args)]
pub struct ServerFlags {
    /// Deployment name, id or id prefix; a template, for one of its running deployments; or a server's URL.
    #[arg(value_name = "NAME", required_unless_present = "command")]
    name: Option<String>,
    /// Use this endpoint of the deployment: http://HOST:PORT/PATH, :PORT/PATH or /PATH. The container label mcpp.url sets
    /// it permanently.
    #[arg(long)]
    url: Option<String>,
    /// Send this header to a server that is named by its URL, such as "Authorization: Bearer TOKEN"; repeatable.
    #[arg(id = SERVER_HEADER, long = "header", value_name = "HEADER")]
    headers: Vec<String>,
    /// Start a stdio server with this program and arguments.
    #[arg(value_name = "COMMAND", last = true, conflicts_with = "name")]
    command: Vec<OsString>,
}

/// A server that has listed its tools.
pub(super) struct FoundServer {
    /// The deployment, the URL's host or the program.
    pub name: String,
    /// Its URL without secrets; `None` for a command.
    pub url: Option<String>,
    pub offer: ToolListing,
    /// Its container, if it is a deployment.
    pub container: Option<(SharedBackend, Deployment)>,
}

impl ServerFlags {
    /// Finds the server and lists its tools.
    pub(super) async fn find(
        &self,
        engine: &BackendFlags,
        timeout: Duration,
    ) -> Result<FoundServer, CommandError> {
        let target = self.name.as_deref().unwrap_or_default();
        let is_url = target.contains("://");
        if !is_url && !self.headers.is_empty() {
            return Err(usage("--header needs the server's URL in place of its name"));
        }
        let (name, url, listed) = if let Some(program) = self.command.first() {
            let listed =
                client::list_tools_of_command(&self.command, Instant::now() + timeout.max(START_TIMEOUT))
                    .await;
            (program.to_string_lossy().into_owned(), None, listed)
        } else if is_url {
            let url = Url::parse(target).ok().filter(|url| matches!(url.scheme(), "http" | "https"));
            let url = url.ok_or_else(|| usage("invalid URL; write http://HOST:PORT/PATH"))?;
            let listed = client::list_tools_at(&url, self.headers()?, Instant::now() + timeout).await;
            (url.host_str().unwrap_or_default().to_owned(), Some(without_secrets(&url)), listed)
        } else {
            return self.find_deployment(engine.connect().await?, target, timeout).await;
        };
        match listed {
            Ok(offer) => Ok(FoundServer { name, url, offer, container: None }),
            Err(error) => {
                let message = format!("{} {error}", url.unwrap_or(name));
                let hint = advice(&error, "add them with --header").map(|advice| format!("  {advice}\n"));
                Err(CommandError::new(FAILED, [message]).with_hint(&hint.unwrap_or_default()))
            }
        }
    }

    fn headers(&self) -> Result<HeaderMap, CommandError> {
        let parse = |header: &String| {
            let (name, value) = header.split_once(':')?;
            HeaderName::try_from(name.trim()).ok().zip(HeaderValue::try_from(value.trim()).ok())
        };
        self.headers
            .iter()
            .map(parse)
            .collect::<Option<_>>()
            .ok_or_else(|| usage("--header: expected 'NAME: VALUE'"))
    }

    async fn find_deployment(
        &self,
        backend: SharedBackend,
        name: &str,
        timeout: Duration,
    ) -> Result<FoundServer, CommandError> {
        let url = self.url.as_deref();
        let chosen = deployments::select(&backend, &[name.to_owned()]).await?;
        if has_several_namespaces(&chosen) {
            let names = BTreeSet::from_iter(chosen.iter().map(Deployment::scoped_name));
            return Err(fail(format!(
                "'{name}' is in several namespaces; name one of {}",
                Vec::from_iter(names).join(", ")
            )));
        }
        let mut running: Vec<_> = chosen.iter().filter(|one| one.state == ContainerState::Running).collect();
        // A group's clients use its balancer, and a workload's its ready pods.
        running.shared_sort_by_key(|one| {
            (!one.is_balancer(), one.replica.as_ref().is_some_and(|own| !own.is_ready))
        });
        let first = running.first().copied().or(chosen.first());
        let mut one = first.ok_or_else(|| fail(format!("'{name}' is mcpp itself")))?;
        let prober = Prober::new(&backend, timeout).map_err(fail)?.with_mode(client::ProbeMode::Handshake);
        let mut response = prober.list_tools(one, url).await;
        // If several deployments match, use the first that has a port.
        for other in running.drain(..).skip(1) {
            if !matches!(response, Err(ProbeError::NoPort)) {
                break;
            }
            (one, response) = (other, prober.list_tools(other, url).await);
        }
        match response {
            Ok((url, offer)) => Ok(FoundServer {
                name: one.name.clone(),
                url: Some(url),
                offer,
                container: Some((backend, one.clone())),
            }),
            Err(error) => {
                let kind = if one.replica.is_some() { "annotation" } else { "label" };
                let advice =
                    probe_advice(&error, kind).map(|advice| format!("  {advice}\n")).unwrap_or_default();
                // An invalid --url is a usage error; an invalid label is not.
                let is_usage = matches!(error, ProbeError::InvalidEndpoint) && url.is_some();
                let code = if is_usage { USAGE } else { FAILED };
                Err(CommandError::new(code, [format!("{}: {error}", one.scoped_name())]).with_hint(&advice))
            }
        }
    }
}

/// A hint for an error; `remedy` is that for missing credentials.
fn advice(error: &McpError, remedy: &str) -> Option<String> {
    match error {
        McpError::Timeout => Some("increase --timeout to wait longer".to_owned()),
        McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403) => {
            Some(format!("the server requires credentials; {remedy}"))
        }
        _ => None,
    }
}

/// `kind` is the kind of metadata that names an endpoint.
fn probe_advice(error: &ProbeError, kind: &str) -> Option<String> {
    let elsewhere = format!("if it listens elsewhere: --url http://HOST:PORT/PATH, or the {kind} {LABEL}");
    match error {
        ProbeError::NotRunning(_) | ProbeError::InvalidEndpoint | ProbeError::NoTunnel(_) => None,
        ProbeError::NoPort => Some(format!(
            "for a stdio server, give its command instead: -- docker run -i --rm IMAGE\n  \
             if it listens on a port that its image does not declare: --url :PORT, such as :8000\n  {elsewhere}"
        )),
        ProbeError::AllFailed(tried) => tried
            .iter()
            .find_map(|one| advice(&one.error, "name it by its URL, and add --header"))
            .or(Some(elsewhere)),
    }
}
