//! Heuristics for detecting an unlabelled MCP server.

use crate::lexer::percent::percent_encode;
use std::time::Duration;

use super::client::{Client, ReadTimeout};
use super::deployment::{ContainerState, Deployment};
use super::{select, self_container};

/// Log lines to scan.
const LINES: usize = 50;

/// Maximum bytes to scan.
const BYTES: usize = 64 * 1024;

/// Maximum number of containers whose last lines are sampled, and the time limit for that.
const MAX_SAMPLED: usize = 20;
const SAMPLE_TIMEOUT: Duration = Duration::from_secs(2);

/// Strings specific to MCP servers: names of the protocol, its methods and its libraries.
const MARKERS: &[&str] = &[
    "Model Context Protocol",
    "FastMCP",
    "mcp.server",
    "MCP server",
    "MCP Server",
    "tools/call",
    "tools/list",
    "CallToolRequest",
    "ListToolsRequest",
    "tool_call:",
    "POST /mcp",
];

/// The running containers, each with whether it is labelled as an MCP server or looks like one. `engine_of` returns a
/// container's engine.
pub async fn classify<'a, 'e>(
    all: &'a [Deployment],
    engine_of: impl Fn(&Deployment) -> Option<&'e Client>,
) -> Vec<(&'a Deployment, bool)> {
    let running =
        all.iter().filter(|one| one.state == ContainerState::Running && !self_container::is_own(&one.id));
    classify_each(running, engine_of).await
}

/// Like [`classify`], for containers in any state.
pub async fn classify_each<'a, 'e>(
    containers: impl Iterator<Item = &'a Deployment>,
    engine_of: impl Fn(&Deployment) -> Option<&'e Client>,
) -> Vec<(&'a Deployment, bool)> {
    let mut rows = Vec::from_iter(containers.map(|one| (one, is_evident(one))));

    // One after the other and under one timeout, because the user is waiting.
    let sample = async {
        for (one, is_likely) in rows.iter_mut().filter(|(_, is_likely)| !is_likely).take(MAX_SAMPLED) {
            if let Some(client) = engine_of(one) {
                *is_likely = matches_log(client, &one.id).await;
            }
        }
    };
    drop(tokio::time::timeout(SAMPLE_TIMEOUT, sample).await);
    rows
}

/// Whether its labels, its name or its image mark a container as an MCP server.
pub fn is_evident(deployment: &Deployment) -> bool {
    select::is_mcp(deployment) || matches_name(deployment)
}

/// Whether the name or the image has `mcp` as a word.
fn matches_name(deployment: &Deployment) -> bool {
    let has =
        |text: &str| text.split(|c: char| !c.is_ascii_alphanumeric()).any(|w| w.eq_ignore_ascii_case("mcp"));
    has(&deployment.name) || deployment.image.as_deref().is_some_and(has)
}

/// Whether the container's last log lines contain an MCP marker. `false` if they cannot be read.
async fn matches_log(client: &Client, id: &str) -> bool {
    let path = format!("/containers/{}/logs?stdout=1&stderr=1&tail={LINES}", percent_encode(id));
    let read = async {
        let response = client.get(&path, ReadTimeout::Enabled).await.ok()?.error_for_status().await.ok()?;
        Some(response.read_start(BYTES).await)
    };
    let text = read.await.unwrap_or_default();
    let text = String::from_utf8_lossy(&text);
    MARKERS.iter().any(|mark| text.contains(mark))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mcp_is_a_word_in_the_name_or_image() {
        let of = |name: &str, image: &str| {
            matches_name(&Deployment {
                name: name.into(),
                image: Some(image.into()),
                ..Deployment::default()
            })
        };
        assert!(
            of("my-mcp-server", "x") && of("x", "ghcr.io/a/mcp:1") && of("x", "mcp/git") && of("MCP", "x")
        );
        assert!(!of("tmcpx", "redis:7") && !of("mcpp", "x"));
    }
}
