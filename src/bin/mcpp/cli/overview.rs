//! `mcpp` without arguments: a one-screen overview with suggested commands.

use mcpp::base::net::tasks;
use mcpp::containers::deployment::ContainerState;
use mcpp::containers::discovery::{self, EngineChoice, Environment, FailedCandidate, NotFound};
use mcpp::containers::select::is_mcp;
use mcpp::containers::{Client, Deployment, mcp_detection};

use super::terminal::terminal_width;
use super::{CommandResult, engine_flags, print};

/// Prints the overview. Exits with 0 even if no container engine is found.
pub fn run() -> CommandResult {
    let environment = Environment::current();
    let runtime = engine_flags::runtime()?;
    let found = tasks::block_on(&runtime, async {
        let client = discovery::find(&EngineChoice::default(), &environment).await?;
        let deployments = match client.containers(false).await {
            Ok(all) => count(&all, &mcp_detection::classify(&all, |_| Some(&client)).await),
            Err(cause) => cause.to_string(),
        };
        Ok(HostSummary { engine: describe_engine(&client), deployments })
    });
    let fixture = std::path::Path::new("pipelines/quickstart.yaml").exists();
    Ok(print(&screen(&found, fixture)))
}

fn describe_engine(client: &Client) -> String {
    format!("{} Engine {} (API {}) at {}", client.product(), client.version(), client.api(), client.address())
}

/// Descriptions of the container engine and its deployments.
struct HostSummary {
    engine: String,
    deployments: String,
}

/// Summarises the containers: `3 MCP servers, 2 running, among 7 containers`. `classified` has those that look like one.
fn count(all: &[Deployment], classified: &[(&Deployment, bool)]) -> String {
    let unlabelled = classified.iter().filter(|(one, is_likely)| *is_likely && !is_mcp(one)).count();
    let ours: Vec<&Deployment> = all.iter().filter(|one| is_mcp(one)).collect();
    let running = ours.iter().filter(|one| one.state == ContainerState::Running).count();
    match ours.len() {
        0 if unlabelled > 0 => format!(
            "{unlabelled} of {} containers may be MCP servers, but none is labelled; see `mcpp status`",
            all.len()
        ),
        0 => format!("no MCP servers among {} containers", all.len()),
        total => format!("{total} MCP servers, {running} running, among {} containers", all.len()),
    }
}

fn screen(found: &Result<HostSummary, NotFound>, in_checkout: bool) -> String {
    let mut text =
        format!("mcpp {}: a log pipeline for containerised MCP servers\n\n", env!("CARGO_PKG_VERSION"));
    match found {
        Ok(HostSummary { engine, deployments }) => {
            text += &format!("engine        {engine}\ndeployments   {deployments}\n");
        }
        Err(NotFound { tried, .. }) => {
            text += "engine   none found\n";
            for FailedCandidate { address: place, why, .. } in tried {
                text += &format!("           {place}: {why}\n");
            }
        }
    }
    text += "\nTry\n";
    let mut lines = Vec::new();
    if found.is_ok() {
        lines.push(("mcpp logs --all --follow --filter 'ERROR|WARN'", "every deployment in one stream"));
        lines.push(("mcpp status --watch", "health, CPU and memory of each"));
    }
    if in_checkout {
        lines.push((
            "mcpp run pipelines/quickstart.yaml --once",
            "recorded servers: a readable stream and a summary",
        ));
    }
    lines.push((
        "mcpp logs --file server.log --filter 'ERROR|WARN'",
        "files, compressed ones too, merged in time order",
    ));
    lines.push(("mcpp check pipeline.yaml --explain", "validate a pipeline and show its plan"));
    lines.push(("mcpp --help", "every command"));
    lines.truncate(3);
    let width = lines.iter().map(|(command, _)| command.len()).max().unwrap_or(0);
    let widest = lines.iter().map(|(_, meaning)| width + meaning.len() + 5).max().unwrap_or(0);
    let fits = terminal_width().is_none_or(|columns| widest <= columns);
    for (command, meaning) in lines {
        text += &if fits {
            format!("  {command:width$}   {meaning}\n")
        } else {
            format!("  {command}\n      {meaning}\n")
        };
    }
    text
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn overview_suggests_three_commands_with_or_without_engine() {
        let place = "unix:///var/run/docker.sock".to_owned();
        let tried = FailedCandidate { address: place, why: "no such socket".into(), advice: None };
        let not_found = NotFound { by: None, tried: vec![tried; 4] };
        let without = screen(&Err(not_found), true);
        assert!(without.contains("none found\n           unix:///var/run/docker.sock: no such"), "{without}");
        let line = "Docker Engine 20.10.24 (API 1.41) at unix:///run/x.sock";
        let deployment = |label: &str, state| Deployment {
            labels: vec![(label.to_owned(), "demo".to_owned())],
            state,
            ..Deployment::default()
        };
        let all = [
            deployment("template", ContainerState::Running),
            deployment("template", ContainerState::Exited),
            deployment("other", ContainerState::Running),
        ];
        let deployments = count(&all, &[]);
        assert_eq!(deployments, "2 MCP servers, 1 running, among 3 containers");
        assert_eq!(count(&all[2..], &[]), "no MCP servers among 1 containers");
        assert!(count(&all[2..], &[(&all[2], true)]).starts_with("1 of 1 containers may be MCP servers"));
        let with = screen(&Ok(HostSummary { engine: line.to_owned(), deployments }), false);
        assert!(with.contains(line) && with.contains("\ndeployments   2 MCP servers"), "{with}");
        for text in [without, with] {
            assert!(text.lines().count() <= 24);
            let commands = text.lines().skip_while(|line| *line != "Try").skip(1);
            assert_eq!(commands.filter(|line| line.contains("mcpp")).count(), 3, "{text}");
        }
    }
}
