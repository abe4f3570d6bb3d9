//! `mcpp tools`: requests the tool list from a deployment.

use std::collections::BTreeMap;
use std::time::Duration;

use clap::Args;

use crate::platform::deployment::ContainerState;
use crate::platform::mcp::{McpError, ToolListing};
use crate::platform::probe::{LABEL, ProbeError, Prober};
use crate::platform::{Client, Deployment};
use crate::text::human;
use crate::text::human::table::{TableCell, framed, wrap};
use crate::text::json_yaml::{decimal, object, to_json, verbatim};

use super::deployments::{self, DeploymentFormat};
use super::engine_flags::{self, EngineFlags};
use super::status::parse_interval;
use super::terminal::terminal_width;
use super::{CommandError, CommandResult, FAILED, USAGE, fail, print};

const EXAMPLES: &str = "\
Examples:
  mcpp tools filesystem-prod
  mcpp tools github --format json | jq -r '.tools[].name'
  mcpp tools filesystem-prod --url :8000/api/mcp

mcpp connects as an MCP client (streamable HTTP) to /mcp and /mcp/ on the published ports, else on the container's own
address. No tool is called.";

/// Maximum cell width; tool descriptions can be pages long.
const MAX_CELL_WIDTH: usize = 80;

/// Arguments of `mcpp tools`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ToolsArgs {
    /// Deployment name, id or id prefix, or a template (one of its running deployments is queried).
    #[arg(value_name = "NAME")]
    pub name: String,
    /// Use this endpoint: http://HOST:PORT/PATH, or :PORT/PATH or /PATH on the deployment. The container label mcpp.url
    /// sets it permanently.
    #[arg(long)]
    pub url: Option<String>,
    /// Response timeout.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_interval)]
    pub timeout: Duration,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    pub format: DeploymentFormat,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Requests and prints the tool list.
pub fn run(args: &ToolsArgs) -> CommandResult {
    engine_flags::block_on(list_tools(args))
}

async fn list_tools(args: &ToolsArgs) -> CommandResult {
    let client = args.engine.connect().await?;
    let (one, url, offer) = find_server(&client, &args.name, args.url.as_deref(), args.timeout, "").await?;
    Ok(print(&match args.format {
        DeploymentFormat::Json => to_json(&to_output(&one.name, &url, &offer)),
        DeploymentFormat::Table => to_table(&one.name, &url, &offer, terminal_width()),
    }))
}

/// Finds a running deployment of `name`, its URL and its tools. `stdio_hint` has whole lines for one without a port.
pub(super) async fn find_server(
    client: &Client,
    name: &str,
    url: Option<&str>,
    timeout: Duration,
    stdio_hint: &str,
) -> Result<(Deployment, String, ToolListing), CommandError> {
    let chosen = deployments::select(client, &[name.to_owned()]).await?;
    let mut running: Vec<_> = chosen.iter().filter(|one| one.state == ContainerState::Running).collect();
    // A group's clients use its balancer.
    running.sort_by_key(|one| !one.is_balancer());
    let first = running.first().copied().or(chosen.first());
    let mut one = first.ok_or_else(|| fail(&format!("'{name}' is mcpp itself")))?;
    let prober = Prober::new(client, timeout).map_err(|error| fail(&error.to_string()))?;
    let mut response = prober.list_tools(one, url).await;
    // If several deployments match, use the first that has a port.
    for other in running.drain(..).skip(1) {
        if !matches!(response, Err(ProbeError::NoPort)) {
            break;
        }
        (one, response) = (other, prober.list_tools(other, url).await);
    }
    match response {
        Ok((url, offer)) => Ok((one.clone(), url, offer)),
        Err(error) => {
            let advice = advice(&error).map(|advice| format!("  {advice}\n")).unwrap_or_default();
            // An invalid --url is a usage error; an invalid label is not.
            let is_usage = matches!(error, ProbeError::InvalidEndpoint) && url.is_some();
            let code = if is_usage { USAGE } else { FAILED };
            Err(CommandError::new(code, [format!("{}: {error}", one.name)])
                .with_hint(if error == ProbeError::NoPort { stdio_hint } else { "" })
                .with_hint(&advice))
        }
    }
}

/// Returns a hint for resolving the error.
fn advice(error: &ProbeError) -> Option<String> {
    let elsewhere = || format!("if it listens elsewhere: --url http://HOST:PORT/PATH, or the label {LABEL}");
    let tried = match error {
        ProbeError::NotRunning(_) | ProbeError::InvalidEndpoint => return None,
        ProbeError::NoPort => {
            let port = "if it listens on a port that its image does not declare: --url :PORT, such as :8000";
            return Some(format!("{port}\n  {}", elsewhere()));
        }
        ProbeError::AllFailed(tried) => tried,
    };
    let any = |is: fn(&McpError) -> bool| tried.iter().any(|tried| is(&tried.error));
    if any(|error| matches!(error, McpError::Timeout)) {
        Some("increase --timeout to wait longer".to_owned())
    } else if any(
        |error| matches!(error, McpError::Status { status, .. } if matches!(status.as_u16(), 401 | 403)),
    ) {
        Some("the server requires credentials, which mcpp does not have".to_owned())
    } else {
        Some(elsewhere())
    }
}

fn to_output(name: &str, url: &str, offer: &ToolListing) -> impl serde::Serialize {
    let tools = offer.tools.iter().map(|tool| {
        let extra = BTreeMap::from_iter(tool.extra.iter().map(|(key, value)| (key, verbatim(value.get()))));
        object! { name: &tool.name, description: &tool.description, #[serde(flatten)] extra: extra }
    });
    object! {
        tools: Vec::from_iter(tools),
        deployment: name,
        url: url,
        server: object! { name: &offer.server.name, version: &offer.server.version },
        protocol: &offer.protocol,
        duration_ms: decimal(offer.took.as_secs_f64() * 1e3),
    }
}

fn to_table(name: &str, url: &str, offer: &ToolListing, width: Option<usize>) -> String {
    let rows: Vec<Vec<TableCell>> = offer
        .tools
        .iter()
        .map(|tool| {
            let arguments = tool.arguments().into_iter();
            let arguments =
                arguments.map(|(name, required)| if required { name } else { format!("[{name}]") });
            let about = tool.description.as_deref().unwrap_or_default().trim().lines().next();
            let cells = [&tool.name, &arguments.collect::<Vec<_>>().join(" "), about.unwrap_or_default()];
            cells.map(|text| TableCell::new(&truncate(text))).to_vec()
        })
        .collect();
    let table = if rows.is_empty() {
        String::new()
    } else {
        framed(&["Tool", "Arguments", "Description"], &rows, &[2, 1], width, false)
    };
    let server = [&offer.server.name, &offer.server.version].map(|text| text.as_deref().map(truncate));
    let server = server.into_iter().flatten().collect::<Vec<_>>().join(" ");
    let server = if server.is_empty() { server } else { format!(" ({})", human::blank_controls(&server)) };
    let (count, took) = (offer.tools.len(), offer.took.as_millis());
    table + &wrap(&format!("🛠️ {count} tools of {name}{server}, in {took} ms from {url}"), width)
}

/// Truncates text to the maximum cell width.
fn truncate(text: &str) -> String {
    match text.char_indices().nth(MAX_CELL_WIDTH) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}
