//! `mcpp dashboard`: a view of all deployments, worst first, in the terminal or the browser.

mod files;

use std::io::{self, IsTerminal};
use std::path::PathBuf;
use std::time::Duration;

use clap::Args;

use super::alert_files::AlertFiles;
use super::deployments::engines::EngineSetFlags;
use super::deployments::selection::SelectionFlags;
use super::deployments::view_selection::ViewSelection;
use super::inputs::InputFlags;
use super::status::{parse_interval, parse_refresh};
use super::terminal::{ColorFlag, has_colour};
use super::web::WebFlags;
use super::{
    CommandError, CommandResult, DONE, FAILED, INTERRUPTED, engine_flags, fail, locations, print_notice,
    usage,
};
use crate::dashboard::terminal::{Dashboard, Ending, SortOrder};
use crate::dashboard::web::PageHost;
use crate::watch::alerts::config::AlertsConfig;
use crate::watch::fleet::snapshot::live::LiveFleet;
use crate::watch::fleet::snapshot::scope::{EngineScope, FleetScope};
use files::FileFlags;
use mcpp::base::net::tasks;
use mcpp::containers::select::Selection;
use mcpp::mcp::client::ProbeMode;
use mcpp::pipeline::plan::web::SharedStages;
use mcpp::read::arguments::Subject;
use mcpp::read::backend_source;

/// States the default itself, because one given to clap would override the files.
const TEAM_LABEL_HELP: &str =
    "Take each deployment's team from this container label, instead of the files' team_label [default: team]";

const EXAMPLES: &str = "\
Examples:
  mcpp dashboard
  mcpp dashboard --web
  mcpp dashboard export.ndjson.gz --web
  mcpp dashboard github jira --history 24h
  mcpp dashboard --alerts alerts.yaml
  mcpp dashboard --label team=search --sort memory
  mcpp dashboard --host https://web-1 --host https://web-2

Press ? for the keys, and q to quit.";

/// Arguments of `mcpp dashboard`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DashboardArgs {
    /// Deployments by name, pattern, id, template, group or Compose service; with --web, also files, directories or
    /// s3://BUCKET/PREFIX. Default: all MCP deployments.
    #[arg(value_name = "TARGET")]
    targets: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    pub(super) web: WebFlags,
    #[command(flatten)]
    files: FileFlags,
    /// Seconds between refreshes. Exits and log lines appear at once.
    #[arg(long, value_name = "N", default_value = "5", value_parser = parse_refresh)]
    refresh: Duration,
    /// Read this much of each log at the start, for charts and usual durations.
    #[arg(long, value_name = "TIME", default_value = "6h", value_parser = parse_interval)]
    history: Duration,
    /// Read thresholds from this file of `mcpp monitor`, such as health-check.json.
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,
    /// Read thresholds from this file of `mcpp monitor`, such as alerts.yaml; repeatable.
    #[arg(long, value_name = "FILE")]
    alerts: Vec<PathBuf>,
    #[arg(long, value_name = "KEY", help = TEAM_LABEL_HELP)]
    team_label: Option<String>,
    /// Sort the servers in this order. The key s changes it.
    #[arg(long, value_enum, value_name = "ORDER", default_value = "worst")]
    sort: SortOrder,
    /// Probe in a session, like an MCP client. This can break a server that has only one session.
    #[arg(long)]
    probe: bool,
    /// Do not probe the servers. A hung server then looks healthy.
    #[arg(long, conflicts_with = "probe")]
    no_probe: bool,
    /// Disable the keys that restart, stop and silence.
    #[arg(long)]
    read_only: bool,
    /// Read alerts and store silences in this data directory, which must be that of `mcpp monitor`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// When to use colours; auto checks NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    color: ColorFlag,
    #[command(flatten)]
    engine: EngineSetFlags,
}

/// Runs the command and returns the exit code.
pub fn run(args: &DashboardArgs) -> CommandResult {
    let files = AlertFiles { config: args.config.clone(), alerts: args.alerts.clone(), alert_config: None };
    let mut config = files.load_rules(args.web.is_set())?;
    config.team_label = args.team_label.clone().unwrap_or(config.team_label);

    let input = args.files.add_to(InputFlags {
        inputs: args.targets.clone(),
        selection: args.selection.clone(),
        engine: args.engine.clone(),
        ..InputFlags::default()
    });
    let names_files =
        args.files != FileFlags::default() || input.arguments(Subject::Deployments).has_recordings();
    if args.web.is_set() {
        let web = args.web.to_config(config.web.take(), args.read_only)?;
        if !names_files {
            match tasks::block_on(&engine_flags::runtime()?, to_scope(args, &config)) {
                Ok(scope) => return super::web::serve(web, scope, PageHost::Command),
                // A word such as `logs` is a folder only if it is no deployment.
                Err(_)
                    if !args.targets.is_empty()
                        && !input.names_deployments(&input.arguments(Subject::Files)) =>
                {
                    let names = args.targets.join(", ");
                    print_notice(&format!(
                        "showing the files of {names}, because no reachable engine has such a deployment"
                    ));
                }
                Err(error) => return Err(error),
            }
        }
        let scope =
            FleetScope { data_dir: locations::data_dir(args.data_dir.as_deref()), ..FleetScope::default() };
        return super::web::serve(web, scope, PageHost::Files(files::open(&input)?.into()));
    }
    if names_files {
        return Err(usage("only the page in the browser shows files; add --web, or run `mcpp analyze`"));
    }

    let is_dumb = std::env::var_os("TERM").is_some_and(|name| name == "dumb");
    if is_dumb || !io::stdin().is_terminal() || !io::stdout().is_terminal() {
        return Err(usage(
            "the dashboard needs a terminal; use `ssh -t` or `docker run -it`, --web for the browser, or `mcpp status` for plain output",
        ));
    }
    let runtime = engine_flags::runtime()?;
    let ended = tasks::block_on(&runtime, async {
        let live = LiveFleet::start(to_scope(args, &config).await?, |_| None)?;
        match Dashboard::new(live, args.read_only, args.sort).show(has_colour(args.color)).await {
            Ok(Ending::Quit) => Ok(DONE),
            Ok(Ending::Interrupted) => Ok(INTERRUPTED),
            Ok(Ending::TerminalClosed) => Ok(FAILED),
            Err(error) => Err(fail(format!("cannot use the terminal: {error}"))),
        }
    });
    // A pending name lookup must not delay the exit.
    runtime.shutdown_background();
    ended
}

/// Resolves the targets on every engine.
async fn to_scope(args: &DashboardArgs, config: &AlertsConfig) -> Result<FleetScope, CommandError> {
    let engines = args.engine.list().await?;
    let selection = Selection { allow_unmatched_globs: true, ..args.selection.to_selection(&args.targets) };
    let view = ViewSelection::new(&engines, selection).await;
    let resolved = view.resolve(&engines, "dashboard", false).await?;
    let source = args.selection.to_source_of(&view.selection, &resolved.to_targets());
    let engines = engines.into_iter().map(|one| EngineScope {
        sources: vec![(backend_source(&one.choice, None, source.clone()), resolved.clone())],
        name: one.name,
        choice: one.choice,
    });
    Ok(FleetScope {
        engines: engines.collect(),
        selections: vec![view.selection],
        pipeline: None,
        notice: view.probed.as_ref().and(view.notice),
        probed: view.probed,
        stages: SharedStages::default(),
        settings: config.health_settings(),
        refresh: args.refresh,
        history: args.history,
        probes: (!args.no_probe).then(|| if args.probe { ProbeMode::Handshake } else { config.probe_mode() }),
        data_dir: locations::data_dir(args.data_dir.as_deref()),
    })
}
