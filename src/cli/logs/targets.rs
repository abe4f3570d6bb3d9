//! Resolves command-line targets to deployments, and prints a hint if none match.

use std::collections::BTreeSet;
use std::path::Path;

use super::LogsArgs;
use crate::cli::deployments::engines::all_containers;
use crate::cli::deployments::hints::{MAX_LISTED, Suggestion, running_here};
use crate::cli::{CommandError, DONE, FAILED, engine_flags, usage};
use crate::platform::Deployment;
use crate::platform::deployment::ContainerState;
use crate::platform::select::UnmatchedTarget;

/// Resolves the targets against the container engine and replaces them with their resolved form. If there is nothing to
/// read, returns an error.
pub(super) fn resolve(args: &mut LogsArgs) -> Result<(), CommandError> {
    let runtime = engine_flags::runtime()?;
    runtime.block_on(async {
        let engines = args.engine.list().await?;
        // A followed source waits for its engine.
        if !args.follow {
            args.skipped_engines = (0..engines.len()).filter(|at| engines[*at].error().is_some()).collect();
        }
        let all = all_containers(&engines);
        let selection = args.to_selection();
        if selection.is_empty() {
            return Err(usage("no deployment specified").with_hint(&running_here(&engines, Suggestion::Follow).await));
        }
        let choice = selection.resolve(&all).map_err(|misses| {
            let describe = |miss: &UnmatchedTarget| match miss {
                UnmatchedTarget::NotFound { target, .. } if Path::new(target).is_file() => {
                    format!("no deployment '{target}'; to read the file, use --file {target}")
                }
                _ => miss.to_string(),
            };
            CommandError::new(FAILED, misses.iter().map(describe))
        })?;
        args.targets = choice.to_targets();
        let chosen: Vec<&Deployment> = all.iter().filter(|deployment| choice.matches(deployment)).collect();
        if args.follow
            && !args.quiet
            && !chosen.is_empty()
            && chosen.iter().all(|d| d.state == ContainerState::Exited)
        {
            let (who, it) = match chosen[..] {
                [one] => (format!("{} has", one.name), "it starts"),
                _ => (format!("all {} have", chosen.len()), "one of them starts"),
            };
            eprintln!("mcpp: {who} exited; waiting until {it} again; press Ctrl-C to exit");
        }
        let waiting = chosen.iter().filter(|one| !args.quiet && one.state == ContainerState::Waiting);
        let waiting = BTreeSet::from_iter(waiting.map(|one| one.scoped_name()));
        if !waiting.is_empty() {
            let names = Vec::from_iter(waiting.into_iter().take(MAX_LISTED)).join(", ");
            eprintln!("mcpp: a pod is not running, and may have no log: {names}; `mcpp status --backend kubernetes` shows why");
        }
        if chosen.is_empty() {
            let then = if args.follow { format!("; {}", args.waiting_message()) } else { String::new() };
            eprintln!("mcpp: no container matches{then}");
            eprint!("{}", running_here(&engines, Suggestion::Follow).await);
            if !args.follow {
                // A check that read nothing must not pass.
                return Err(CommandError::reported(if args.strict || args.fail_on.is_some() {
                    FAILED
                } else {
                    DONE
                }));
            }
        }
        Ok(())
    })
}
