//! Says what runs, and how to select it, when a selection is empty.

use std::io::IsTerminal as _;

use super::engines::{ListedEngine, all_containers, engine_of};
use crate::cli::print_notice;
use crate::cli::print_to_stderr;
use mcpp::base::masking::mask_text;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::table::pairs;
use mcpp::base::wording::shell_word;
use mcpp::containers::select::{self, ResolvedSelection, Selection};
use mcpp::containers::{Deployment, SharedBackend, compose, mcp_detection};

/// Maximum number of deployments listed in a hint.
pub(in crate::cli) const MAX_LISTED: usize = 30;

/// The command with which a hint ends.
#[derive(Clone, Copy)]
pub(in crate::cli) enum Suggestion {
    /// `mcpp logs --follow`
    Follow,
    /// The command of this name.
    Show(&'static str),
}

/// Whether a person reads the output. A script that asks for a format for programs gets no hint.
fn has_reader(is_table: bool) -> bool {
    is_table || std::io::stderr().is_terminal()
}

fn print_for_empty(rows: &[(&Deployment, bool)], command: &'static str) {
    if has_reader(!rows.is_empty()) {
        print_to_stderr(&format!(
            "mcpp: no MCP deployment is selected; {}",
            table(rows, Suggestion::Show(command))
        ));
    }
}

/// Prints a hint if `selection` matches no container of a reachable engine. `is_table` describes the command's output.
pub(in crate::cli) async fn explain_if_empty(
    engines: &[ListedEngine],
    selection: &ResolvedSelection,
    command: &'static str,
    is_table: bool,
) {
    let all = all_containers(engines);
    let is_reachable = engines.iter().any(|engine| engine.backend().is_some());
    if has_reader(is_table) && is_reachable && !all.iter().any(|one| selection.matches(one)) {
        print_for_empty(&classify(engines, &all).await, command);
    }
}

/// Like [`explain_if_empty`], for one backend on which nothing is selected.
pub(in crate::cli) async fn explain_empty(backend: &SharedBackend, command: &'static str, is_table: bool) {
    if has_reader(is_table)
        && let Ok(all) = backend.list().await
    {
        print_for_empty(&mcp_detection::classify(&all, |_| backend.engine()).await, command);
    }
}

/// Prints the whole command for the Compose project of the working directory, if `selection` is an empty `--all`. For
/// another, prints the names in it that select nothing.
pub(in crate::cli) fn explain_selection(selection: &Selection, all: &[Deployment]) {
    if !selection.is_only_all() {
        selection.describe_unused_exclusions(all).iter().for_each(|text| print_notice(text));
        return selection.describe_unused_names(all).iter().for_each(|text| print_notice(text));
    }

    let labelled = selection.to_matcher();
    if !all.iter().any(|one| labelled.matches(one))
        && let Some(hint) = omitted_project(all)
    {
        print_notice(&hint);
    }
}

/// Names the running command for the Compose project of the working directory, if none of its containers is labelled.
pub(in crate::cli) fn omitted_project(all: &[Deployment]) -> Option<String> {
    let mut projects = compose::local_projects(all);
    projects.retain(|name| !all.iter().any(|one| select::is_mcp(one) && one.project.as_ref() == Some(name)));
    if projects.is_empty() {
        return None;
    }

    // `--project` would only narrow `--all`.
    let mut words = command_words();
    words.retain(|word| word != "--all");
    words.extend(projects.iter().map(|name| format!("--project {}", shell_word(name))));
    Some(format!("this folder's Compose project has no labelled container; select it: {}", words.join(" ")))
}

/// The words of the running command for a shell, with masked secrets.
pub(in crate::cli) fn command_words() -> Vec<String> {
    let mut words = vec!["mcpp".to_owned()];
    for word in std::env::args_os().skip(1) {
        let word = word.to_string_lossy();
        // Any header may hold a password.
        let is_header = word.starts_with("--header=") || words.last().is_some_and(|flag| flag == "--header");
        words.push(shell_word(match word.split_once(':') {
            Some((name, _)) if is_header => format!("{name}: ********"),
            _ => mask_text(&word),
        }));
    }
    words
}

/// Lists the running containers, marks likely MCP servers and suggests a command for them.
pub(in crate::cli) async fn running_here(engines: &[ListedEngine], suggestion: Suggestion) -> String {
    table(&classify(engines, &all_containers(engines)).await, suggestion)
}

async fn classify<'a>(engines: &[ListedEngine], all: &'a [Deployment]) -> Vec<(&'a Deployment, bool)> {
    mcp_detection::classify(all, |one| engine_of(engines, one)).await
}

fn table(rows: &[(&Deployment, bool)], suggestion: Suggestion) -> String {
    // An assistant learns only of what the user has named.
    if crate::assistant::server::is_answering() {
        return "ask the user to start the servers, or to give `mcpp mcp` other inputs\n".to_owned();
    }
    if rows.is_empty() {
        return "no running containers\n".to_owned();
    }
    let mut rows = rows.to_vec();
    rows.shared_sort_by_key(|(deployment, alike)| (!alike, deployment.scoped_name()));
    rows.dedup_by_key(|(deployment, _)| deployment.row_id());
    let backend =
        if rows.iter().any(|(one, _)| one.replica.is_some()) { " --backend kubernetes" } else { "" };
    let mut text = "running here (* looks like an MCP server):\n".to_owned();
    let shown = rows.iter().take(MAX_LISTED).map(|(one, alike)| {
        (
            format!("{} {}", if *alike { '*' } else { ' ' }, one.scoped_name()),
            one.image.as_deref().unwrap_or(""),
        )
    });
    text += &pairs(shown, "  ");
    if rows.len() > MAX_LISTED {
        text += &format!("    and {} more\n", rows.len() - MAX_LISTED);
    }
    let mcp: Vec<&Deployment> = rows.iter().filter(|(_, alike)| *alike).map(|(d, _)| *d).collect();
    let is_labelled = !mcp.is_empty() && mcp.iter().all(|one| select::is_mcp(one));
    let targets = match (&mcp[..], is_labelled) {
        ([], _) => "NAME".to_owned(),
        (_, true) => "--all".to_owned(),
        (_, false) => Vec::from_iter(mcp.iter().take(5).map(|one| one.scoped_name())).join(" "),
    };
    match suggestion {
        Suggestion::Follow => text + &format!("follow them: mcpp logs {targets} --follow{backend}\n"),
        Suggestion::Show(command) => {
            let label =
                if is_labelled { "" } else { "; the label mcpp.collect=true selects a container by default" };
            text + &format!("select them: mcpp {command} {targets}{backend}{label}\n")
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use mcpp::containers::deployment::ContainerState;

    fn deployment(name: &str, label: Option<&str>) -> Deployment {
        Deployment {
            id: format!("{name:0<64}"),
            name: name.to_owned(),
            image: Some("image:1".to_owned()),
            labels: label.map(|key| (key.to_owned(), "mcp-template".to_owned())).into_iter().collect(),
            state: ContainerState::Running,
            ..Deployment::default()
        }
    }

    #[test]
    fn the_hint_marks_mcp_servers_and_ends_in_a_command() {
        let (mcp, other) = (deployment("mcp-a", Some("managed-by")), deployment("db", None));
        let text = table(&[(&other, false), (&mcp, true)], Suggestion::Follow);
        assert_eq!(
            text,
            "running here (* looks like an MCP server):\n  * mcp-a  image:1\n    db     image:1\nfollow them: mcpp logs --all --follow\n"
        );
        let text = table(&[(&other, true), (&mcp, true)], Suggestion::Follow);
        assert!(text.ends_with("follow them: mcpp logs db mcp-a --follow\n"), "{text}");
        let text = table(&[(&other, false)], Suggestion::Follow);
        assert!(text.ends_with("follow them: mcpp logs NAME --follow\n"), "{text}");
        let text = table(&[(&other, true)], Suggestion::Show("status"));
        assert!(text.contains("select them: mcpp status db; the label mcpp.collect=true"), "{text}");
    }
}
