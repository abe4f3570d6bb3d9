//! Compares a new version's tools with the live one's, before any traffic moves.

use std::collections::BTreeMap;
use std::time::Duration;

use crate::deploy::readiness::Launched;
use crate::deploy::{DeployError, Deployer};
use mcpp::base::event::{DAY, Nanos, unix_now};
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::wording::count;
use mcpp::containers::Deployment;
use mcpp::containers::probe::Prober;
use mcpp::mcp::client::ProbeMode;
use mcpp::mcp::client::{McpSession, ToolInfo, ToolListing};

const PROBE_TIMEOUT: Duration = Duration::from_secs(10);

/// The number of calls of each tool.
pub type CallsByTool = BTreeMap<String, u64>;

/// A comparison to make.
pub(super) struct ToolCheck {
    /// The running containers of the live version.
    pub live: Vec<Deployment>,
    /// The name of a replica of the new version.
    pub candidate: String,
    /// The container whose log shows which tools are in use, if removing one is refused.
    pub usage_log: Option<String>,
    /// Whether both versions get new sessions for long, so that a client may discover one and call the other.
    pub is_mixed: bool,
}

/// The names of the tools that `new` lacks, and a line about each argument that it newly requires.
pub(super) fn differences<'a>(old: &'a [ToolInfo], new: &[ToolInfo]) -> (Vec<&'a str>, Vec<String>) {
    let new: BTreeMap<&str, &ToolInfo> = new.iter().map(|tool| (tool.name.as_str(), tool)).into_map();
    let (mut removed, mut required) = (Vec::new(), Vec::new());
    for tool in old {
        let Some(next) = new.get(tool.name.as_str()) else {
            removed.push(tool.name.as_str());
            continue;
        };
        let before = tool.arguments();
        let added = next.arguments().into_iter().filter(|argument| argument.1 && !before.contains(argument));
        required.extend(
            added.map(|(name, _)| format!("the tool {} newly requires the argument {name}", tool.name)),
        );
    }
    (removed, required)
}

async fn discover(listing: &ToolListing) -> Option<Vec<String>> {
    let mut session = McpSession::new(&listing.endpoint);
    let versions = tokio::time::timeout(PROBE_TIMEOUT, session.discover()).await;
    session.close().await;
    versions.ok().flatten()
}

impl Deployer {
    /// The tools of the live version, if there is one that lists them.
    pub(super) async fn list_live_tools(
        &self,
        check: &ToolCheck,
    ) -> Result<Option<ToolListing>, DeployError> {
        let prober = Prober::for_engine(&self.client, PROBE_TIMEOUT)
            .map(|prober| prober.with_mode(ProbeMode::Handshake))
            .map_err(|error| DeployError::Failed(error.to_string()))?;
        for container in check.live.iter().take(3) {
            match prober.list_tools(container, None).await {
                Ok((_, listing)) => return Ok(Some(listing)),
                Err(error) if error.needs_credentials() => return Ok(None),
                Err(_) => {}
            }
        }
        if !check.live.is_empty() {
            self.reporter.notice("the live version does not list its tools, so they are not compared");
        }
        Ok(None)
    }

    /// Reports the differences from the `old` tools, and refuses those that would break clients.
    pub(super) async fn check_tools(
        &self,
        check: &ToolCheck,
        old: &ToolListing,
        launched: &[Launched],
        force: bool,
        calls: &impl AsyncFn(&str, Nanos) -> Result<CallsByTool, String>,
    ) -> Result<(), DeployError> {
        let new =
            launched.iter().find(|one| one.name == check.candidate).and_then(|one| one.listing.as_deref());
        let Some(new) = new else { return Ok(()) };
        let (removed, required) = differences(&old.tools, &new.tools);
        let lines = removed.iter().map(|tool| format!("the tool {tool} is removed")).chain(required);
        lines.for_each(|line| self.reporter.notice(&line));
        let mut problems = Vec::new();
        if let Some(log) = check.usage_log.as_ref().filter(|_| !removed.is_empty() && !force) {
            match calls(log, unix_now() - DAY).await {
                Ok(calls) => problems.extend(removed.iter().filter_map(|tool| {
                    let calls = count(*calls.get(*tool).filter(|calls| **calls > 0)?, "call");
                    Some(format!(
                        "the new version removes the tool {tool}, which had {calls} in the last 24 hours; \
                         keep it, or add --force"
                    ))
                })),
                Err(why) => {
                    problems.push(format!("cannot tell whether removed tools are in use: {why}; add --force"))
                }
            }
        }
        if check.is_mixed && !force && discover(old).await != discover(new).await {
            problems.push(
                "the canary supports other protocol versions in server/discover than the live version, so a client could \
                 discover one and call the other; deploy it as a colour, or with --strategy rolling"
                    .to_owned(),
            );
        }
        if problems.is_empty() { Ok(()) } else { Err(DeployError::Refused(problems)) }
    }
}
