//! Reads deployment logs for a command, in an internal pipeline with the command's sinks on a background thread.

use serde_json::{Map, Value, json};
use tokio::sync::{oneshot, watch};

use crate::config::flag_sources::FlagSources;
use crate::engine::{self, EngineOptions, RunOutcome, StartError};
use crate::output::AnySink;
use crate::plan::{self, Plan};

use super::super::{CommandError, USAGE, check};

/// A running pipeline; it stops when this is dropped.
pub(in crate::cli) struct LogPipeline {
    stop: watch::Sender<bool>,
    ended: oneshot::Receiver<Result<RunOutcome, StartError>>,
}

impl LogPipeline {
    /// Starts a `docker` source with the settings in `source`. Reads the existing logs if `once`, else follows them.
    /// `sinks` uses pipeline file syntax; `replace` substitutes the command's own sinks by name.
    pub(in crate::cli) fn start(
        command: &str,
        source: Map<String, Value>,
        sinks: &Value,
        mut replace: impl FnMut(&str, AnySink) -> AnySink,
        once: bool,
    ) -> Result<LogPipeline, CommandError> {
        let pipeline = json!({
            "name": command,
            "sources": { "input": { "docker": source } },
            "stages": [{ "parse": "auto" }, { "extract": "tools" }],
            "sinks": sinks,
        });
        let checked =
            Plan::from_flags(command, &pipeline, FlagSources::default(), &plan::CheckOptions::default());
        let Some(mut plan) = checked.plan else {
            check::print_report(&checked.report);
            return Err(CommandError::reported(USAGE));
        };
        let replaced = plan.branches.into_iter().map(|branch| {
            let sink = replace(&branch.name, branch.sink);
            plan::Branch { sink, ..branch }
        });
        plan.branches = replaced.collect();
        let (stop, _) = watch::channel(false);
        let (sender, ended) = oneshot::channel();
        let stopped = stop.clone();
        crate::cli::in_background(move || {
            let options = EngineOptions { once, fail_fast: once, ..EngineOptions::default() };
            // The receiver may have been dropped.
            drop(sender.send(engine::run(plan, options, &stopped)));
        });
        Ok(LogPipeline { stop, ended })
    }

    /// Waits until the pipeline finishes or fails. Returns `None` after a panic, which has already been reported.
    pub(in crate::cli) async fn wait(&mut self) -> Option<Result<RunOutcome, StartError>> {
        (&mut self.ended).await.ok()
    }
}

impl Drop for LogPipeline {
    fn drop(&mut self) {
        self.stop.send_replace(true);
    }
}
