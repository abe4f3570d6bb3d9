//! `mcpp list` and `mcpp list-deployments`: list the MCP deployments.

use clap::Args;
use futures_util::future::try_join_all;
use futures_util::{StreamExt as _, stream};

use super::deployments::engines::{EngineSetFlags, ListedEngine, print_result};
use super::deployments::json_output::{DetailLevel, EngineStatuses, Listed};
use super::deployments::selection::{SelectionFlags, TARGETS_HELP};
use super::deployments::view_selection::ViewSelection;
use super::deployments::{self, DeploymentFormat, json_output};
use super::engine_flags::BackendFlags;
use super::terminal::{ColorFlag, has_colour, terminal_width};
use super::{CommandError, CommandResult, fail, print, status};
use crate::watch::fleet::health_tracker::HealthTracker;
use crate::watch::health::status_text;
use crate::watch::health::{HealthLevel, Thresholds, listed_levels};
use crate::watch::polls::ProbeSettings;
use mcpp::base::text::human::table::{Colour, TableCell, framed};
use mcpp::base::text::json_yaml::to_json;
use mcpp::containers::deployment::{ContainerState, Deployment};
use mcpp::containers::row_names::RowNames;
use mcpp::containers::select::ResolvedSelection;
use mcpp::containers::status_collector::StatusCollector;
use mcpp::containers::{EngineProduct, SharedBackend};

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
    #[arg(value_name = "TARGET", help = TARGETS_HELP)]
    targets: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    /// Also show health, CPU and memory usage. Sampling and probing take two seconds.
    #[arg(long)]
    pub status: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    #[command(flatten)]
    engine: EngineSetFlags,
}

/// Arguments of `mcpp list-deployments`.
#[derive(Clone, Debug, Args)]
#[command(after_help = FLAT_EXAMPLES)]
pub struct ListDeploymentsArgs {
    /// No effect, as stopped deployments are always listed. Accepted for scripts written for the platform.
    #[arg(long, hide = true)]
    pub all: bool,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: DeploymentFormat,
    #[command(flatten)]
    engine: BackendFlags,
}

/// The rows of a list. It inspects the containers whose health depends on their restart policy.
async fn to_rows(backend: &SharedBackend, mut all: Vec<Deployment>) -> Vec<Listed> {
    let product = backend.product();
    let exited = all.iter_mut().filter(|one| one.state == ContainerState::Exited && !one.has_failed());
    stream::iter(exited.filter(|_| product != EngineProduct::Kubernetes))
        .for_each_concurrent(MAX_CONCURRENT_INSPECTS, |one| async move {
            let mut inspected = one.clone();
            one.should_run = backend.inspect(&mut inspected, false).await.is_ok() && inspected.should_run;
        })
        .await;
    listed_levels(all)
        .into_iter()
        .map(|(deployment, health)| Listed { deployment, health, product })
        .collect()
}

/// Lists the deployments.
pub async fn run(args: &ListArgs) -> CommandResult {
    let engines = args.engine.list().await?;
    let is_text = args.format == DeploymentFormat::Text;
    let view = ViewSelection::new(&engines, args.selection.to_selection(&args.targets)).await;
    let choice = view.resolve(&engines, "list", is_text).await?;
    if args.status {
        return Ok(print_result(&render_statuses(args, &engines, &view, &choice).await?, &engines));
    }
    let mut all = Vec::new();
    for engine in &engines {
        let Some(backend) = engine.backend() else { continue };
        all.extend(to_rows(backend, engine.selected(&choice)).await);
    }
    let text = match args.format {
        DeploymentFormat::Json => to_json(&json_output::list(&all)),
        DeploymentFormat::Text => to_table(&all, has_colour(args.color)),
    };
    Ok(print_result(&text, &engines))
}

/// Renders the output of `--status`.
async fn render_statuses(
    args: &ListArgs,
    engines: &[ListedEngine],
    view: &ViewSelection,
    choice: &ResolvedSelection,
) -> Result<String, CommandError> {
    let limits = Thresholds::default();
    let collected = try_join_all(engines.iter().map(|engine| async move {
        let Some(backend) = engine.backend() else { return Ok::<_, CommandError>(None) };
        let chosen = engine.selected(choice);
        let prober =
            ProbeSettings::harmless_once().to_prober(backend).map_err(fail)?.limited_to(view.probed.clone());
        let collector = StatusCollector::start(backend).await;
        let mut tracker = HealthTracker::read(&engine.choice, &chosen, limits, None);
        let statuses = tracker.assess_once(&collector, chosen, Some(&prober), false).await;
        Ok(Some(EngineStatuses { product: backend.product(), statuses }))
    }));
    let collected: Vec<EngineStatuses> = collected.await?.into_iter().flatten().collect();
    if args.format == DeploymentFormat::Json {
        return Ok(to_json(&json_output::list_status(&collected)));
    }
    let all: Vec<_> = collected.into_iter().flat_map(|engine| engine.statuses).collect();
    Ok(status::to_table(&all, &limits, DetailLevel::default(), terminal_width(), has_colour(args.color)))
}

/// Lists the deployments in the platform's flat shape.
pub async fn run_flat(args: &ListDeploymentsArgs) -> CommandResult {
    let backend = args.engine.connect().await?;
    let all = to_rows(&backend, deployments::select(&backend, &[]).await?).await;
    if args.format == DeploymentFormat::Json {
        return Ok(print(&to_json(&json_output::list_deployments(&all))));
    }
    let rows: Vec<Vec<TableCell>> = all
        .iter()
        .map(|Listed { deployment: one, product, .. }| {
            let cells = [
                one.short_id(),
                &one.name,
                one.template.as_deref().unwrap_or_default(),
                one.state_name(),
                one.image.as_deref().unwrap_or_default(),
                &status_text::ports(&one.ports),
                product.as_str(),
            ];
            cells.map(TableCell::new).to_vec()
        })
        .collect();
    let header = ["ID", "Name", "Template", "State", "Image", "Ports", "Backend"];
    Ok(print(&framed(&header, &rows, &[4, 1], terminal_width(), false)))
}

fn to_table(all: &[Listed], colours: bool) -> String {
    let names = RowNames::new(all.iter().map(|one| &one.deployment));
    let rows: Vec<Vec<TableCell>> = all
        .iter()
        .map(|Listed { deployment: one, health, .. }| {
            let colour = match health {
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
                TableCell::new(&names.of(one)),
                TableCell::new(names.parent_of(one)),
                TableCell::coloured(one.state_name(), colour),
                TableCell::new(status_text),
                TableCell::new(one.image.as_deref().unwrap_or_default()),
                TableCell::new(&status_text::ports(&one.ports)),
            ]
        })
        .collect();
    let since = if all.iter().any(|one| one.deployment.replica.is_some()) { "Replicas" } else { "Since" };
    let header = ["Deployment", names.parent_title(), "State", since, "Image", "Ports"];
    framed(&header, &rows, &[4, 0], terminal_width(), colours)
}
