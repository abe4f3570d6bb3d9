//! `mcpp tools`: requests a server's tool list, and compares it with a saved one.

mod saved;

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use serde_json::Value;

use mcpp::base::sorting::IntoMap as _;
use mcpp::base::text::human;
use mcpp::base::text::human::table::{TableCell, framed, wrap};
use mcpp::base::text::json_yaml::{decimal, object, to_json, verbatim};
use mcpp::base::wording::{grouped, truncate};
use mcpp::mcp::calls::tool_lists::estimated_tokens;
use mcpp::mcp::client::ToolInfo;
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};

use super::deployments::DeploymentFormat;
use super::engine_flags::BackendFlags;
use super::server_flags::{FoundServer, ServerFlags, usage_lines};
use super::status::parse_interval;
use super::terminal::terminal_width;
use super::{CommandResult, DONE, print};

const EXAMPLES: &str = "\
Examples:
  mcpp tools filesystem-prod
  mcpp tools github --format json | jq -r '.tools[].name'
  mcpp tools filesystem-prod --url :8000/api/mcp
  mcpp tools https://mcp.example.com/mcp --save tools.json
  mcpp tools --diff tools.json -- node server.js

For a deployment, mcpp connects as an MCP client to /mcp, /mcp/ and /sse on the published ports, else on the container's
own address. It speaks streamable HTTP and the old SSE transport. No tool is called, but the session can break a server
that has only one. Tokens are estimated at 4 bytes each.";

/// Maximum cell width; tool descriptions can be pages long.
const MAX_CELL_WIDTH: usize = 80;

/// Arguments of `mcpp tools`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES, override_usage = usage_lines("tools"))]
pub struct ToolsArgs {
    #[command(flatten)]
    server: ServerFlags,
    /// Write the tools to this file.
    #[arg(long, value_name = "FILE")]
    pub save: Option<PathBuf>,
    /// Show how the tools differ from those in a saved file, and exit with 4 if they do.
    #[arg(long, value_name = "FILE")]
    pub diff: Option<PathBuf>,
    /// Response timeout. A COMMAND gets at least a minute.
    #[arg(long, value_name = "TIME", default_value = "5s", value_parser = parse_interval)]
    pub timeout: Duration,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    #[command(flatten)]
    engine: BackendFlags,
}

/// Requests and prints the tool list.
pub async fn run(args: &ToolsArgs) -> CommandResult {
    let before = args.diff.as_deref().map(saved::load).transpose()?;
    let server = args.server.find(&args.engine, args.timeout).await?;
    if let Some(rejection) = server.offer.rejection() {
        tracing::warn!("{}: {}", server.name, rejection.text);
    }
    for (tool, reason) in &server.offer.unusable {
        tracing::warn!("{}: clients leave out the tool {tool:?}: {reason}", server.name);
    }

    let tools = Vec::from_iter(server.offer.tools.iter().map(ToolInfo::to_value));
    if let Some(path) = &args.save {
        saved::save(path, &tools)?;
    }
    let Some((path, before)) = args.diff.as_ref().zip(before) else {
        let sizes = Vec::from_iter(tools.iter().map(|tool: &Value| tool.to_string().len() as u64));
        return Ok(print(&match args.format {
            DeploymentFormat::Json => to_json(&to_output(&server, sizes.iter().sum())),
            DeploymentFormat::Text => to_table(&server, &sizes, terminal_width()),
        }));
    };
    let differences = saved::differences(&before, &tools);
    let code = print(&match args.format {
        DeploymentFormat::Json => to_json(&saved::to_output(&differences)),
        DeploymentFormat::Text => saved::to_text(&differences, path),
    });
    let mut account = FinalAccount::new(Ending::Finished);
    account.has_match = !differences.is_empty();
    account.add_if(code != DONE, Shortfall::Failure);
    Ok(account.exit_code())
}

fn to_output(FoundServer { name, url, offer, .. }: &FoundServer, size: u64) -> impl serde::Serialize {
    let tools = offer.tools.iter().map(|tool| {
        let extra = tool.extra.iter().map(|(key, value)| (key, verbatim(value.get()))).into_map();
        object! { name: &tool.name, description: &tool.description, #[serde(flatten)] extra: extra }
    });
    object! {
        tools: Vec::from_iter(tools),
        deployment: name,
        url: url,
        server: object! { name: &offer.server.name, version: &offer.server.version },
        protocol: &offer.protocol,
        duration_ms: decimal(offer.took.as_secs_f64() * 1e3),
        bytes: size,
        tokens: estimated_tokens(size),
    }
}

fn to_table(
    FoundServer { name, url, offer, .. }: &FoundServer,
    sizes: &[u64],
    width: Option<usize>,
) -> String {
    let rows: Vec<Vec<TableCell>> = offer
        .tools
        .iter()
        .zip(sizes)
        .map(|(tool, size)| {
            let arguments = tool.arguments().into_iter();
            let arguments =
                arguments.map(|(name, required)| if required { name } else { format!("[{name}]") });
            let about = tool.description.as_deref().unwrap_or_default().trim().lines().next();
            let cells = [
                &tool.name,
                &arguments.collect::<Vec<_>>().join(" "),
                about.unwrap_or_default(),
                &grouped(estimated_tokens(*size)),
            ];
            cells.map(|text| TableCell::new(&truncate(text, MAX_CELL_WIDTH))).to_vec()
        })
        .collect();
    let table = if rows.is_empty() {
        String::new()
    } else {
        framed(&["Tool", "Arguments", "Description", "Tokens"], &rows, &[2, 1], width, false)
    };
    let server = [&offer.server.name, &offer.server.version]
        .map(|text| text.as_deref().map(|text| truncate(text, MAX_CELL_WIDTH)));
    let server = server.into_iter().flatten().collect::<Vec<_>>().join(" ");
    let server = if server.is_empty() { server } else { format!(" ({server})") };
    let (count, took) = (offer.tools.len(), offer.took.as_millis());
    let (size, source) =
        (sizes.iter().sum(), url.as_ref().map(|url| format!(" from {url}")).unwrap_or_default());
    let cost = format!(
        "Their definitions have {}, about {} tokens",
        human::bytes(size),
        grouped(estimated_tokens(size))
    );
    table
        + &wrap(&format!("🛠️ {count} tools of {name}{server}, in {took} ms{source}"), width)
        + &wrap(&cost, width)
}
