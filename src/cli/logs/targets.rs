//! Resolves command-line targets to deployments, and prints a hint if none match.

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

use super::LogsArgs;
use crate::cli::deployments::engines::{ListedEngine, all_containers};
use crate::cli::{CommandError, DONE, FAILED, engine_flags, usage};
use crate::platform::deployment::ContainerState;
use crate::platform::select::{self, UnmatchedTarget};
use crate::platform::{Deployment, mcp_detection, self_container};
use crate::text::human::table::pairs;

/// Maximum number of deployments listed in a hint.
const MAX_LISTED: usize = 30;

/// Maximum number of containers whose last lines are sampled for a hint, and the time limit for that.
const MAX_SAMPLED: usize = 20;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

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
            return Err(usage("no deployment specified").with_hint(&hint(&engines, &all).await));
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
            eprint!("{}", hint(&engines, &all).await);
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

/// Lists the running containers, marks likely MCP servers and suggests a command to follow them.
async fn hint(engines: &[ListedEngine], all: &[Deployment]) -> String {
    let mut rows: Vec<(&Deployment, bool)> = Vec::new();
    for deployment in
        all.iter().filter(|d| d.state == ContainerState::Running && !self_container::is_own(&d.id))
    {
        rows.push((deployment, select::is_mcp(deployment) || mcp_detection::matches_name(deployment)));
    }
    if rows.is_empty() {
        return "no running containers\n".to_owned();
    }
    let unsure = rows.iter_mut().filter(|(_, alike)| !alike).take(MAX_SAMPLED);
    let probes = unsure.map(|(deployment, likely_mcp)| async move {
        let engine = engines.iter().find(|engine| engine.name == deployment.host);
        let Some(client) = engine.and_then(|engine| engine.backend()?.engine()) else { return };
        *likely_mcp = mcp_detection::matches_log(client, &deployment.id, SAMPLE_TIMEOUT).await;
    });
    // Probe sequentially under one shared timeout, because the user is waiting.
    let _ = tokio::time::timeout(SAMPLE_TIMEOUT, async {
        for probe in probes {
            probe.await;
        }
    })
    .await;
    table(&rows)
}

fn table(rows: &[(&Deployment, bool)]) -> String {
    let mut rows = rows.to_vec();
    rows.sort_by_key(|(deployment, alike)| (!alike, deployment.scoped_name()));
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
    let command = if mcp.is_empty() {
        "mcpp logs NAME --follow".to_owned()
    } else if mcp.iter().all(|deployment| select::is_mcp(deployment)) {
        "mcpp logs --all --follow".to_owned()
    } else {
        let names: Vec<String> = mcp.iter().take(5).map(|deployment| deployment.scoped_name()).collect();
        format!("mcpp logs {} --follow", names.join(" "))
    };
    text + &format!("follow them: {command}{backend}\n")
}

#[cfg(test)]
mod tests {
    use super::*;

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
        let text = table(&[(&other, false), (&mcp, true)]);
        assert_eq!(
            text,
            "running here (* looks like an MCP server):\n  * mcp-a  image:1\n    db     image:1\nfollow them: mcpp logs --all --follow\n"
        );
        let text = table(&[(&other, true), (&mcp, true)]);
        assert!(text.ends_with("follow them: mcpp logs db mcp-a --follow\n"), "{text}");
        let text = table(&[(&other, false)]);
        assert!(text.ends_with("follow them: mcpp logs NAME --follow\n"), "{text}");
    }
}
