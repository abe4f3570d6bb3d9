//! `mcpp run`: runs a pipeline file.

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::mpsc;

use clap::Args;

use super::signals::{self, RunSignal};
use super::{
    BAD_FILE, CommandError, CommandResult, DONE, UNDELIVERED, check, diagnostics, print_notice,
    required_data_dir,
};
use crate::watch::alerts::pipeline::check_options;
use api::RunningPipelines;
use mcpp::base::config::ListenAddress;
use mcpp::base::config::source_files::SourceFile;
use mcpp::pipeline::plan::{self, CheckedPipeline, PipelineText, Plan};
use mcpp::pipeline::stages::watch::remove_guesses;
use pipelines::PipelineStarter;

mod api;
mod backlog;
mod container_layer;
mod pipelines;
mod status;

const EXAMPLES: &str = "\
Examples:
  mcpp run pipeline.yaml
  mcpp run pipelines/quickstart.yaml --once
  mcpp run pipeline.yaml --dry-run --once
  mcpp run            (reads ./mcpp.yaml, else /etc/mcpp/*.yaml)

A run that ends by itself exits with 1 if records were lost, and with 3 if events remain undelivered or in a spool.
SIGTERM and Ctrl-C deliver what was written and exit 0 (130 with --once), or 3 if events remain undelivered; a second
signal exits immediately. Set `final_stop` in a sidecar that has no next start.
SIGHUP reloads the files: if they are valid, the running pipelines drain and the new ones start.";

/// Arguments of `mcpp run`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct RunArgs {
    /// Pipeline files. Default: ./mcpp.yaml, else /etc/mcpp/*.yaml.
    #[arg(value_name = "FILE")]
    pub files: Vec<PathBuf>,
    /// Read the existing input, then exit, with 0 only if all of it was delivered; resumes only with --data-dir.
    #[arg(long)]
    pub once: bool,
    /// Print the events instead of sending them, and save no state.
    #[arg(long)]
    pub dry_run: bool,
    /// Directory for positions, spools and dead letters. Default without --once: $XDG_STATE_HOME/mcpp, or /var/lib/mcpp
    /// for root.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
    /// Serve /healthz, /readyz and /metrics on this address, overriding `api:` in the files.
    #[arg(long, value_name = "ADDRESS", value_parser = ListenAddress::parse_flag)]
    pub api: Option<SocketAddr>,
    /// Exit with 1 after a signal too, if records were lost or became dead letters.
    #[arg(long)]
    pub strict: bool,
}

/// Runs until the sources end or a signal arrives.
pub fn run(args: &RunArgs) -> CommandResult {
    mcpp::base::event::time::process_start();
    let (mut documents, plans) = load(&args.files)?;
    let keeps_state = args.data_dir.is_some() || !(args.once || args.dry_run);
    let data_dir = keeps_state.then(|| required_data_dir(args.data_dir.as_deref())).transpose()?;
    if let Some(warning) = data_dir.as_deref().and_then(container_layer::warning) {
        print_notice(&warning);
    }
    let (sender, receiver) = mpsc::channel();
    signals::forward(sender.clone(), UNDELIVERED)?;
    let mut starter = PipelineStarter {
        args,
        data_dir,
        signal_sender: sender,
        running: RunningPipelines::default(),
        served: Vec::new(),
        has_losses: false,
        reload_leftovers: Default::default(),
    };
    let mut current = starter.start(plans)?;
    // The configuration before the last SIGHUP, restored if the new one fails to start.
    let mut previous: Option<Vec<PipelineText>> = None;
    let mut stopping = false;
    loop {
        // This function holds a sender, so the channel never closes.
        let next = match receiver.recv() {
            Ok(RunSignal::Stop(signal)) => {
                (previous, stopping) = (None, true);
                current.stop_for_exit(signal);
                continue;
            }
            Ok(RunSignal::Ended) | Err(_) => {
                if !current.one_ended() {
                    continue;
                }
                let finished = starter.finish(current);
                if finished.all_started || previous.is_none() {
                    return Ok(starter.exit_code(finished.account));
                }
                Err(CommandError::reported(finished.account.exit_code()))
            }
            // A shutdown may send both SIGTERM and SIGHUP, in either order.
            Ok(RunSignal::Reload) if stopping => continue,
            Ok(RunSignal::Reload) => {
                let (mut new, mut plans) = match load(&args.files) {
                    Ok(loaded) => loaded,
                    Err(error) => {
                        error.recover("SIGHUP: the new file is invalid; keeping the old one");
                        continue;
                    }
                };
                print_notice("SIGHUP: the new file is valid; draining the running pipelines");
                current.stop();
                let account = starter.finish(current).account;
                let code = account.exit_code();
                // Drain the channel: `Ended` from the old pipelines must not apply to the new ones.
                let mut reload_again = false;
                for signal in Vec::from_iter(receiver.try_iter()) {
                    match signal {
                        // A reload leaves the rest to the new pipelines, so those must get the signal.
                        RunSignal::Stop(_)
                            if code == DONE || plans.iter().any(|plan| plan.run.final_stop.is_some()) =>
                        {
                            starter.signal_sender.send(signal).expect("this function has the receiver");
                        }
                        RunSignal::Stop(_) => return Ok(starter.exit_code(account)),
                        RunSignal::Reload => reload_again = true,
                        RunSignal::Ended => {}
                    }
                }
                if reload_again {
                    match load(&args.files) {
                        Ok(newer) => (new, plans) = newer,
                        Err(error) => {
                            error.recover("SIGHUP: the newest file is invalid; using the previous one")
                        }
                    }
                }
                if code != DONE {
                    print_notice(&format!(
                        "SIGHUP: the old pipelines exited with code {code}; starting the new file"
                    ));
                }
                previous = Some(std::mem::replace(&mut documents, new));
                starter.start(plans)
            }
        };
        current = next.or_else(|error| {
            let Some(old) = previous.take() else { return Err(error) };
            error.recover("SIGHUP: the new file cannot be started; restoring the old one");
            let again = old.iter().map(|document| Plan::build(document, &check_options()));
            let plans = require_valid(again)?;
            documents = old;
            starter.start(plans)
        })?;
    }
}

/// Reads and checks pipeline files, and prints their diagnostics.
fn load(files: &[PathBuf]) -> Result<(Vec<PipelineText>, Vec<Plan>), CommandError> {
    let checked = Plan::load(files, &check_options())?;
    let mut documents = Vec::new();
    for file in checked.iter().filter_map(|one| one.report.files.all().first()) {
        if files.is_empty() {
            print_notice(&format!("running {}", file.name));
        }
        let SourceFile { name, dir: folder, text, .. } = file.clone();
        documents.push(PipelineText { name, folder, text });
    }
    let problems: Vec<_> = checked.iter().flat_map(check::inputs::path_problems).collect();
    let plans = require_valid(checked)?;
    for (source, problem) in problems {
        print_notice(&format!("source {source}: {problem}"));
    }
    Ok((documents, plans))
}

/// Prints the diagnostics and returns the plans if all pipelines are valid.
fn require_valid(checked: impl IntoIterator<Item = CheckedPipeline>) -> Result<Vec<Plan>, CommandError> {
    let (mut plans, mut bad) = (Vec::new(), false);
    for mut one in checked {
        if let Some(plan) = &one.plan {
            remove_guesses(&mut one.report, &plan.watch.required_names());
        }
        diagnostics::print_report(&one.report);
        bad |= one.plan.is_none();
        plans.extend(one.plan);
    }
    if let Some(clash) = plan::find_output_conflict(&plans).filter(|_| !bad) {
        return Err(CommandError::new(BAD_FILE, [clash]));
    }
    if bad { Err(CommandError::reported(BAD_FILE)) } else { Ok(plans) }
}
