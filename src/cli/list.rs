//! `mcpp list` and `mcpp list-deployments`: list the MCP deployments.

use clap::Args;
use futures_util::{StreamExt as _, stream};

use super::deployments::recent_calls::CallPipeline;
use super::deployments::table::{Colour, TableCell, framed};
use super::deployments::{self, DeploymentFormat, humanize, json_output};
use super::engine_flags::{self, EngineFlags};
use super::terminal::{ColorFlag, has_colour, terminal_width};
use super::{print, status};
use crate::platform::Client;
use crate::platform::deployment::{ContainerState, Deployment};
use crate::platform::health::{HealthLevel, Thresholds};
use crate::platform::status_collector::StatusCollector;

const MAX_CONCURRENT_INSPECTS: usize = 16;

const EXAMPLES: &str = "\
Examples:
  mcpp list
  mcpp list --status
  mcpp list --format json | jq -r '.[].id'";

const FLAT_EXAMPLES: &str = "\
Examples:
  mcpp list-deployments
  mcpp list-deployments --format json
  mcpp list-deployments --backend podman";

/// Arguments of `mcpp list`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct ListArgs {
    /// Also show health, CPU and memory usage. Sampling takes two seconds.
    #[arg(long)]
    pub status: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Arguments of `mcpp list-deployments`.
#[derive(Clone, Debug, Args)]
#[command(after_help = FLAT_EXAMPLES)]
pub struct ListDeploymentsArgs {
    /// No effect, as stopped deployments are always listed. Accepted for scripts written for the platform.
    #[arg(long, hide = true)]
    pub all: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "table")]
    pub format: DeploymentFormat,
    #[command(flatten)]
    engine: EngineFlags,
}

/// Lists the deployments.
pub fn run(args: &ListArgs) -> u8 {
    engine_flags::block_on(list(args))
}

/// Lists the deployments in the platform's flat shape.
pub fn run_flat(args: &ListDeploymentsArgs) -> u8 {
    engine_flags::block_on(list_flat(args))
}

/// Lists the deployments, and inspects those whose health depends on their restart policy.
async fn list_with_policies(client: &Client) -> Result<Vec<Deployment>, u8> {
    let mut all = deployments::select(client, &[]).await?;
    let exited = all.iter_mut().filter(|one| one.state == ContainerState::Exited && !one.has_failed());
    stream::iter(exited)
        .for_each_concurrent(MAX_CONCURRENT_INSPECTS, |one| async move {
            one.should_run = client.inspect(&one.id).await.is_ok_and(|inspected| inspected.should_run);
        })
        .await;
    Ok(all)
}

async fn list(args: &ListArgs) -> Result<u8, u8> {
    let client = args.engine.connect().await?;
    let all = list_with_policies(&client).await?;
    let colours = has_colour(args.color);
    if !args.status {
        return Ok(print(&match args.format {
            DeploymentFormat::Json => json_output::list(&all, &client).to_json(),
            DeploymentFormat::Table => to_table(&all, colours),
        }));
    }
    let limits = Thresholds::default();
    let mut collector = StatusCollector::start(&client, limits).await;
    let calls = CallPipeline::read(&args.engine, &all, limits.tool_window);
    let statuses = collector.collect(all, false, calls.finish()).await;
    Ok(print(&match args.format {
        DeploymentFormat::Json => json_output::list_status(&statuses, collector.machine(), &client).to_json(),
        DeploymentFormat::Table => status::to_table(
            &statuses,
            &limits,
            json_output::DetailLevel::default(),
            terminal_width(),
            colours,
        ),
    }))
}

async fn list_flat(args: &ListDeploymentsArgs) -> Result<u8, u8> {
    let client = args.engine.connect().await?;
    let all = list_with_policies(&client).await?;
    if args.format == DeploymentFormat::Json {
        return Ok(print(&json_output::list_deployments(&all, &client).to_json()));
    }
    let rows: Vec<Vec<TableCell>> = all
        .iter()
        .map(|one| {
            let cells = [
                one.short_id(),
                &one.name,
                one.template.as_deref().unwrap_or_default(),
                one.state_name(),
                one.image.as_deref().unwrap_or_default(),
                &humanize::ports(&one.ports),
                client.product().as_str(),
            ];
            cells.map(TableCell::new).to_vec()
        })
        .collect();
    let header = ["ID", "Name", "Template", "State", "Image", "Ports", "Backend"];
    Ok(print(&framed(&header, &rows, &[4, 1], terminal_width(), false)))
}

fn to_table(all: &[Deployment], colours: bool) -> String {
    let rows: Vec<Vec<TableCell>> = all
        .iter()
        .map(|one| {
            let colour = match json_output::listed_health(one).level {
                HealthLevel::Critical => Colour::Red,
                HealthLevel::Warning => Colour::Yellow,
                HealthLevel::Healthy => Colour::Green,
                HealthLevel::Unknown => Colour::Faint,
            };
            let status_text = one.status.as_deref().unwrap_or_default();
            // Drop the redundant "Up" from the container engine's status text.
            let status_text = if one.state == ContainerState::Running {
                status_text.trim_start_matches("Up ")
            } else {
                status_text
            };
            vec![
                TableCell::new(&one.name),
                TableCell::new(one.template.as_deref().unwrap_or_default()),
                TableCell::coloured(one.state_name(), colour),
                TableCell::new(status_text),
                TableCell::new(one.image.as_deref().unwrap_or_default()),
                TableCell::new(&humanize::ports(&one.ports)),
            ]
        })
        .collect();
    let header = ["Deployment", "Template", "State", "Since", "Image", "Ports"];
    framed(&header, &rows, &[4, 0], terminal_width(), colours)
}
