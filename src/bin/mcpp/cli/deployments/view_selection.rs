//! The selection of a command that shows containers, with the line that says what it has taken.

use super::engines::{ListedEngine, all_containers, engine_of};
use super::hints;
use crate::cli::{CommandError, print_notice};
use mcpp::base::self_container;
use mcpp::base::wording::{count, shell_word};
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::inferred_selection::InferredSelection;
use mcpp::containers::select::{ResolvedSelection, Selection, is_mcp};
use mcpp::containers::{Deployment, compose};

/// The containers of a view.
pub(in crate::cli) struct ViewSelection {
    pub(in crate::cli) selection: Selection,
    /// The only containers to probe, if the user has not selected them.
    pub(in crate::cli) probed: Option<ResolvedSelection>,
    /// Says what the view has taken or omits, if the user may expect other containers.
    pub(in crate::cli) notice: Option<String>,
}

/// Adds the names of `--exclude-container`, which all engines share.
pub(in crate::cli) fn with_exclusions(mut selection: Selection, engines: &[ListedEngine]) -> Selection {
    let all = all_containers(engines);
    for name in engines.first().into_iter().flat_map(|engine| &engine.choice.excluded) {
        let alone = Selection { exclude: vec![name.clone()], ..Selection::default() }.to_matcher();
        let always = Selection::default().to_matcher();
        if !all.is_empty() && all.iter().all(|one| alone.excludes(one) == always.excludes(one)) {
            print_notice(&format!("nothing is excluded by --exclude-container {}", shell_word(name.clone())));
        }
        selection.exclude.push(name.clone());
    }
    selection
}

impl ViewSelection {
    /// Takes the user's selection, or the [`InferredSelection`] in place of a bare `--all`.
    pub(in crate::cli) async fn new(engines: &[ListedEngine], selection: Selection) -> ViewSelection {
        if !selection.is_only_all() {
            return ViewSelection::exact(engines, selection);
        }

        let all = all_containers(engines);
        match InferredSelection::find(&all, |one| engine_of(engines, one)).await {
            Some(inferred) => ViewSelection {
                selection: with_exclusions(inferred.to_selection(), engines),
                probed: Some(inferred.to_probed()),
                notice: Some(describe(&inferred)),
            },
            None => ViewSelection {
                selection: with_exclusions(selection, engines),
                probed: None,
                notice: hints::omitted_project(&all).or_else(|| describe_omitted(&all)),
            },
        }
    }

    /// Takes the user's selection as it is.
    pub(in crate::cli) fn exact(engines: &[ListedEngine], selection: Selection) -> ViewSelection {
        hints::explain_selection(&selection, &all_containers(engines));
        ViewSelection { selection: with_exclusions(selection, engines), probed: None, notice: None }
    }

    pub(in crate::cli) fn print_notice(&self) {
        self.notice.iter().for_each(|notice| print_notice(notice));
    }

    /// Prints the notice and resolves the targets. If nothing matches, it says how to select what is there with `command`.
    pub(in crate::cli) async fn resolve(
        &self,
        engines: &[ListedEngine],
        command: &'static str,
        is_table: bool,
    ) -> Result<ResolvedSelection, CommandError> {
        self.print_notice();
        let choice = super::resolve(&self.selection, &all_containers(engines))?;
        hints::explain_if_empty(engines, &choice, command, is_table).await;
        Ok(choice)
    }
}

/// Counts the unlabelled containers of this folder's project, so that the view does not seem to show all of it.
fn describe_omitted(all: &[Deployment]) -> Option<String> {
    let project = compose::local_projects(all).pop_first()?;
    let own = all.iter().filter(|one| one.project.as_ref() == Some(&project) && !compose::is_one_off(one));
    let omitted = Vec::from_iter(own.filter(|one| !is_mcp(one) && !self_container::is_own(&one.id)));
    if omitted.is_empty() {
        return None;
    }

    let failing = omitted.iter().filter(|one| one.has_failed() || one.state == ContainerState::Restarting);
    let failing = Vec::from_iter(failing.map(|one| one.service_name().unwrap_or(&one.name))).join(", ");
    let failing = if failing.is_empty() { failing } else { format!(" (failing: {failing})") };
    Some(format!(
        "not showing {}{failing}; add {} for all",
        count(omitted.len() as u64, "unlabelled container"),
        shell_word(format!("project:{project}"))
    ))
}

fn describe(inferred: &InferredSelection) -> String {
    if inferred.projects.is_empty() {
        let servers = count(inferred.servers.len() as u64, "likely MCP server");
        return format!("showing {servers}; choose by name or label mcpp.collect=true");
    }

    let projects = Vec::from_iter(inferred.projects.iter().cloned()).join(", ");
    let others = Vec::from_iter(inferred.outranked.iter().cloned()).join(", ");
    let instead = if others.is_empty() { others } else { format!(", not the labelled servers of {others}") };
    format!("showing Compose project {projects}{instead}; `mcpp doctor --fix` labels its servers")
}
