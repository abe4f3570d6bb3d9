//! Prints the advice of `mcpp doctor --desktop`.

use crate::cli::deployments::DeploymentFormat;
use crate::cli::{CommandResult, DONE, FAILED, fail, print};
use crate::watch::doctor::{EntryAdvice, Installation, advise_entry, how_to_read};
use mcpp::base::text::human::blank_controls;
use mcpp::base::text::json_yaml::{object, to_json};
use mcpp::mcp::desktop::{ClientConfig, DesktopClient, UserFolders};

/// Fails if there is no configuration, or an invalid one.
pub(super) fn show(format: DeploymentFormat, installation: &Installation) -> CommandResult {
    let configs = UserFolders::current().configurations();
    if configs.is_empty() {
        return Err(fail(format!(
            "no servers in a configuration of {}; for a project's servers, run this in its directory",
            DesktopClient::NAMES
        )));
    }
    let code = print(&match format {
        DeploymentFormat::Json => to_json(
            &object! { configurations: Vec::from_iter(configs.iter().map(|config| to_object(config, installation))) },
        ),
        DeploymentFormat::Text => {
            let files = String::from_iter(configs.iter().map(|config| to_text(config, installation) + "\n"));
            format!(
                "{files}No file was changed. Restart a client after a change; {}.\n",
                how_to_read(installation)
            )
        }
    });
    Ok(if code == DONE && configs.iter().any(|config| config.servers.is_err()) { FAILED } else { code })
}

fn to_text(config: &ClientConfig, installation: &Installation) -> String {
    let mut lines = vec![format!("{}: {}", config.client.as_str(), config.path.display())];
    lines.extend(config.servers.as_ref().err().map(|error| format!("  ❌ {error}")));
    for entry in config.servers.iter().flatten() {
        let name = entry
            .project
            .as_ref()
            .map_or_else(|| entry.name.clone(), |project| format!("{} (project {project})", entry.name));
        match advise_entry(entry, config.is_on_windows, installation) {
            EntryAdvice::Wrapped => lines.push(format!("  ✅ {name}: runs through `mcpp wrap`")),
            EntryAdvice::Unavailable(why) => lines.push(format!("  ⚠️ {name}: {why}")),
            EntryAdvice::Replace(members) => {
                lines.push(format!(
                    "  To do, in the entry of {name}: replace these members, and keep the others"
                ));
                lines.extend(
                    members.contains("***").then(|| "  Put your own values back where it has ***".to_owned()),
                );
                lines.extend(members.lines().map(|line| format!("      {line}")));
            }
        }
    }
    lines.iter().map(|line| blank_controls(line) + "\n").collect()
}

fn to_object(config: &ClientConfig, installation: &Installation) -> impl serde::Serialize {
    let servers = config.servers.iter().flatten().map(|entry| {
        let (paste, why) = match advise_entry(entry, config.is_on_windows, installation) {
            EntryAdvice::Wrapped => (None, None),
            EntryAdvice::Replace(members) => (Some(members), None),
            EntryAdvice::Unavailable(why) => (None, Some(why)),
        };
        object! { name: &entry.name, project: &entry.project, wrapped: paste.is_none() && why.is_none(), paste: paste, why: why }
    });
    object! { client: config.client, path: config.path.to_string_lossy(), error: config.servers.as_ref().err(), servers: Vec::from_iter(servers) }
}
