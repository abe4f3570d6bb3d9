//! `mcpp monitor`: evaluates alert rules for deployments, notifies, and restarts failed containers.
//!
//! It runs a pipeline without sinks. [`monitor`] evaluates beside a pipeline, here and in `mcpp run`.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};

use clap::Args;
use serde_json::json;
use tokio::sync::watch;

use super::alert_files::{AlertFiles, counting_plan};
use super::deployments::hints::explain_selection;
use super::deployments::selection::SelectionFlags;
use super::engine_flags::BackendFlags;
use super::run_report::report_watcher;
use super::signals::{self, RunSignal};
use super::timeline::{Timeline, TimelineFormat};
use super::{CommandError, CommandResult, FAILED, fail, in_background, required_data_dir, web};
use crate::watch::alerts::pipeline::PlannedAlerts;
use crate::watch::monitor::{self, MonitorOptions};
use crate::watch::trends::recorder::TrendRecorder;
use mcpp::base::net::tasks;
use mcpp::base::telemetry::{Progress, error_chain};
use mcpp::containers::backend;
use mcpp::pipeline::engine::{self, EngineOptions, Extent, Forwarding, Purpose};
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::plan::web::{PlannedWeb, SharedStages};
use mcpp::read::backend_source;

const EXAMPLES: &str = "\
Examples:
  mcpp monitor
  mcpp monitor --config health-check.json
  mcpp monitor --alerts alerts.yaml --label team=search
  mcpp monitor --config health-check.json --dry-run

The default rules need no file. SIGHUP reloads the files if they are valid.";

/// Arguments of `mcpp monitor`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct MonitorArgs {
    /// Deployment names, patterns, ids, templates or groups. Default: `deployments` in the files, else all MCP deployments.
    #[arg(value_name = "TARGET")]
    pub targets: Vec<String>,
    #[command(flatten)]
    selection: SelectionFlags,
    #[command(flatten)]
    files: AlertFiles,
    /// Print the messages and restarts instead of performing them, and save no state.
    #[arg(long)]
    pub dry_run: bool,
    /// Directory for alert state, history, silences and usage samples. Default: $XDG_STATE_HOME/mcpp, or /var/lib/mcpp for root.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: TimelineFormat,
    #[command(flatten)]
    engine: BackendFlags,
}

/// Runs until a signal arrives.
pub fn run(args: &MonitorArgs) -> CommandResult {
    mcpp::base::event::time::process_start();
    args.engine.to_choice()?;
    let dir = required_data_dir(args.data_dir.as_deref())?;
    let (sender, receiver) = mpsc::channel();
    signals::forward(sender.clone(), FAILED)?;
    let (mut plan, mut progress) = (args.load()?, Arc::<Progress>::default());
    suggest_project(&plan);
    loop {
        match args.run_until_reload(plan, &mut progress, &dir, sender.clone(), &receiver)? {
            (_, Some(next)) => plan = next,
            (code, None) => return Ok(code),
        }
    }
}

/// Names the Compose project of the working directory if nothing is selected. An unreachable engine delays nothing.
fn suggest_project(plan: &Plan) {
    let containers = plan.sources.iter().find_map(|source| source.containers());
    let Some((engine, selection)) =
        containers.filter(|(engine, selection)| selection.is_only_all() && !engine.is_cluster())
    else {
        return;
    };

    let engine = engine.clone();
    let selection = selection.clone();
    in_background(move || {
        let list = async { backend::connect(&engine).await.ok()?.list().await.ok() };
        if let Ok(runtime) = mcpp::base::net::local_runtime()
            && let Some(all) = tasks::block_on(&runtime, list)
        {
            explain_selection(&selection, &all);
        }
    });
}

impl MonitorArgs {
    fn load(&self) -> Result<Plan, CommandError> {
        let mut config = self.files.load()?;
        if !self.targets.is_empty() {
            config.deployments.clone_from(&self.targets);
        }
        let mut settings = self.selection.to_source(&config.deployments);
        if self.selection.all {
            config.deployments.clear();
        }
        // Existing logs provide the history at the first start.
        (settings["events"], settings["since"]) = (json!(true), json!("7d"));
        let source = backend_source(&self.engine.to_choice()?, None, settings);
        let mut plan = counting_plan(&source)?;
        let web = config.web.clone().filter(|_| !self.dry_run);
        plan.web = web.map(|config| PlannedWeb {
            config,
            archive: None,
            sources: vec![source],
            stages: SharedStages::default(),
        });
        plan.branches.push(PlannedAlerts::new(config).to_branch(&plan, false));
        Ok(plan)
    }

    /// Runs a plan, and returns its exit code, and the next plan after SIGHUP.
    fn run_until_reload(
        &self,
        mut plan: Plan,
        progress: &mut Arc<Progress>,
        dir: &Path,
        sender: Sender<RunSignal>,
        signals: &Receiver<RunSignal>,
    ) -> Result<(u8, Option<Plan>), CommandError> {
        let homes =
            (!self.dry_run).then(|| engine::claim_pipeline_dirs(dir, std::slice::from_mut(&mut plan)));
        let data_dir =
            homes.transpose().map_err(|error| fail(error_chain(&error)))?.and_then(|mut homes| homes.pop());
        let _trends = data_dir.as_ref().and_then(|home| TrendRecorder::start(&plan, home));
        let forwarding = Forwarding { data_dir, ..Forwarding::default() };
        let options = EngineOptions::new(Purpose::Forward(forwarding), Extent::Follow);
        let is_reload = progress.branches.get().is_some();
        options.progress.carry_over(progress);
        progress.clone_from(&options.progress);
        let own = MonitorOptions {
            data_dir: Some(dir),
            dry_run: self.dry_run,
            report: Timeline::reporter(self.format),
        };
        let mut monitor = monitor::start(&plan, &options.progress, &own).map_err(fail)?;
        let _web = match web::start_beside(&plan, &options.progress, dir) {
            // A mistake in `web:` must not end the alerts of a running monitor.
            Err(error) if is_reload => {
                error.recover("SIGHUP: continuing without the dashboard");
                None
            }
            started => started?,
        };
        let (stop, _) = watch::channel(false);
        let (stopped, (outcome_sender, outcome)) = (stop.clone(), mpsc::channel());
        in_background(move || {
            // Both receivers outlive this thread.
            let _ =
                outcome_sender.send(catch_unwind(AssertUnwindSafe(|| engine::run(plan, options, &stopped))));
            let _ = sender.send(RunSignal::Ended);
        });
        let (mut next, mut is_stopping) = (None, false);
        for signal in signals.iter().take_while(|signal| *signal != RunSignal::Ended) {
            is_stopping |= matches!(signal, RunSignal::Stop(_));
            match (!is_stopping).then(|| self.load()).transpose() {
                Ok(plan) => {
                    next = plan;
                    drop(monitor.take());
                    stop.send_replace(true);
                }
                Err(error) => error.recover("SIGHUP: the new files are invalid; keeping the old ones"),
            }
        }
        match outcome.recv() {
            Ok(Ok(Ok(outcome))) => Ok((report_watcher(&outcome), next)),
            Ok(Ok(Err(error))) => Err(fail(error_chain(&error))),
            _ => Err(fail("the pipeline panicked")),
        }
    }
}
