//! Resolves the named deployments on each backend, and prints a hint if none match.

use std::collections::BTreeSet;
use std::path::Path;

use super::{InputFlags, InputUse};
use crate::cli::deployments::engines::{ListedEngine, all_containers};
use crate::cli::deployments::hints::{MAX_LISTED, Suggestion, running_here};
use crate::cli::deployments::view_selection::ViewSelection;
use crate::cli::{CommandError, DONE, FAILED, engine_flags, fail, print_notice, print_to_stderr, usage};
use mcpp::base::net::tasks;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::replica::PodLogs;
use mcpp::containers::select::{Selection, UnmatchedTarget};
use mcpp::pipeline::engine::Extent;
use mcpp::read::arguments::may_be_path;
use mcpp::read::inputs::{DeploymentInput, Input};

/// Returns one input for each backend. Fails if there is nothing to read.
pub(super) fn resolve(
    flags: &InputFlags,
    targets: &[String],
    purpose: &InputUse,
) -> Result<Vec<Input>, CommandError> {
    let follows = purpose.extent == Extent::Follow;
    tasks::block_on(&engine_flags::runtime()?, async {
        let engines = flags.engine.list().await.map_err(|error| explain_paths(error, targets))?;
        let mut named = Selection { allow_unmatched_globs: follows, ..flags.selection.to_named(targets) };
        let is_unnamed = named.is_empty();
        named.all |= is_unnamed && purpose.implies_all;
        let view = if purpose.forwards {
            ViewSelection::exact(&engines, named)
        } else {
            ViewSelection::new(&engines, named).await
        };

        let all = all_containers(&engines);
        let choice = view.selection.resolve(&all).map_err(describe_misses)?;
        let targets = choice.to_targets();
        let chosen = Vec::from_iter(all.iter().filter(|deployment| choice.matches(deployment)));
        if is_unnamed && (chosen.is_empty() || purpose.forwards) {
            let hint = running_here(&engines, Suggestion::Follow).await;
            return Err(usage("no deployment specified").with_hint(&hint));
        }

        if !flags.quiet {
            view.print_notice();
            explain_silence(&chosen, follows);
            purpose.excluded_text.iter().for_each(|text| explain_exclusion(text, &chosen));
        }
        if chosen.is_empty() {
            let waiting = follows.then(|| format!("; {}", waiting_message(flags.selection.all, &targets)));
            print_notice(&format!("no container matches{}", waiting.unwrap_or_default()));
            print_to_stderr(&running_here(&engines, Suggestion::Follow).await);
            if !follows {
                return Err(CommandError::reported(if purpose.needs_records { FAILED } else { DONE }));
            }
        }

        if let Some(why) = explain_missing_logs(&chosen, flags.engine.kind.container.as_deref()) {
            if purpose.needs_records && !follows {
                return Err(fail(why));
            }
            print_notice(&why);
        }

        let mut settings = flags.selection.to_source_of(&view.selection, &targets);
        settings["events"] = purpose.has_events.into();
        settings["read"] = serde_json::json!(purpose.read_mode);
        let to_input = |engine: ListedEngine| match engine.error() {
            // A followed source waits for its engine.
            Some(_) if !follows => Input::UnreachableEngine,
            _ => Input::Deployments(Box::new(DeploymentInput {
                engine: engine.choice,
                host: engine.name,
                settings: settings.clone(),
            })),
        };
        Ok(engines.into_iter().map(to_input).collect())
    })
}

/// The error for targets without a match.
pub(in crate::cli) fn describe_misses(misses: Vec<UnmatchedTarget>) -> CommandError {
    let describe = |miss: UnmatchedTarget| match &miss {
        UnmatchedTarget::NotFound { target, .. } if Path::new(target).exists() => {
            format!("no deployment '{target}'; to read the file, use --file {target}")
        }
        UnmatchedTarget::NotFound { target, .. } if may_be_path(target) => {
            format!("no such file, and {miss}")
        }
        _ => miss.to_string(),
    };
    CommandError::new(FAILED, misses.into_iter().map(describe))
}

/// Adds to a backend's error why it was asked for the targets that resemble files.
pub(in crate::cli) fn explain_paths(error: CommandError, targets: &[String]) -> CommandError {
    let explain = |target: &String| match Path::new(target).exists() {
        true => {
            format!("mcpp: '{target}' is taken for a deployment; to read the file, use --file {target}\n")
        }
        false => format!("mcpp: there is no file '{target}', so it is taken for a deployment\n"),
    };
    error.with_hint(&String::from_iter(targets.iter().filter(|target| may_be_path(target)).map(explain)))
}

/// Why there is nothing to read, if pods are selected and none has a log.
fn explain_missing_logs(chosen: &[&Deployment], container: Option<&str>) -> Option<String> {
    let logs = Vec::from_iter(chosen.iter().filter_map(|one| Some(one.replica.as_ref()?.logs)));
    if logs.is_empty() || logs.contains(&PodLogs::Present) {
        return None;
    }
    Some(match container {
        Some(name) if !logs.contains(&PodLogs::NotStarted) => {
            format!("there is no log to read: --container '{name}' selects nothing in these pods")
        }
        _ => "there is no log to read: no selected container has started".to_owned(),
    })
}

/// Names the other flag if `--exclude` has been given the name of a selected container.
fn explain_exclusion(text: &str, chosen: &[&Deployment]) {
    let named = Selection { targets: vec![text.to_owned()], ..Selection::default() };
    let all = Vec::from_iter(chosen.iter().map(|one| (*one).clone()));
    let Ok(named) = named.resolve(&all) else { return };
    // A short text may be the start of an id by chance.
    if let Some(one) = all.iter().find(|one| named.matches(one) && !one.id.starts_with(text)) {
        print_notice(&format!(
            "--exclude hides lines by their text; to leave out a container, use --exclude-container {}",
            one.name
        ));
    }
}

/// Says why the selected deployments may show nothing.
fn explain_silence(chosen: &[&Deployment], follows: bool) {
    if follows && !chosen.is_empty() && chosen.iter().all(|one| one.state == ContainerState::Exited) {
        let (who, it) = match chosen {
            [one] => (format!("{} has", one.name), "it starts"),
            _ => (format!("all {} have", chosen.len()), "one of them starts"),
        };
        print_notice(&format!("{who} exited; waiting until {it} again; press Ctrl-C to exit"));
    }

    let lacks_container =
        |one: &&&Deployment| one.replica.as_ref().is_some_and(|pod| pod.logs == PodLogs::NotChosen);
    let unread = BTreeSet::from_iter(chosen.iter().filter(lacks_container).map(|one| one.scoped_name()));
    if !unread.is_empty() {
        let names = Vec::from_iter(unread.into_iter().take(MAX_LISTED)).join(", ");
        print_notice(&format!("not reading the pods without that container: {names}"));
    }

    let waiting = chosen.iter().filter(|one| one.state == ContainerState::Waiting);
    let waiting = BTreeSet::from_iter(waiting.map(|one| one.scoped_name()));
    if !waiting.is_empty() {
        let names = Vec::from_iter(waiting.into_iter().take(MAX_LISTED)).join(", ");
        print_notice(&format!(
            "a pod is not running, and may have no log: {names}; `mcpp status --backend kubernetes` shows why"
        ));
    }
}

/// The message for a follower without deployments. `targets` are in their resolved form.
pub(in crate::cli) fn waiting_message(selects_all: bool, targets: &[String]) -> &'static str {
    if selects_all || targets.is_empty() {
        "waiting for new deployments; press Ctrl-C to exit"
    } else if targets.iter().all(|target| target.starts_with("id:")) {
        "no other container can have that id; press Ctrl-C to exit"
    } else {
        "waiting for a new container of that name; press Ctrl-C to exit"
    }
}
