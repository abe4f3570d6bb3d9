//! Counts the tool calls in a balancer's log, for the decisions about its group.

use std::collections::BTreeMap;

use serde_json::json;

use crate::deploy::group::{CallsByTool, Group};
use crate::watch::fleet::health_tracker::SharedCounts;
use crate::watch::health::HealthSettings;
use crate::watch::health::canary::CanaryTrial;
use mcpp::base::event::{DAY, Nanos};
use mcpp::base::telemetry::error_chain;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::group::Role;
use mcpp::mcp::calls::counts::{Merge as _, ToolCounts};
use mcpp::read::{LogRequest, backend_source};

/// The calls in a container's log by deployment and tool, from `since` to before `until`.
async fn read(
    engine: &EngineChoice,
    container: &str,
    since: Nanos,
    until: Option<Nanos>,
) -> Result<BTreeMap<(String, String), ToolCounts>, String> {
    let counts = SharedCounts::recording(&HealthSettings::default(), DAY, until);
    let source = backend_source(engine, Some(since), json!({ "targets": [format!("id:{container}")] }));
    let read = async { LogRequest::new("rollout", source).reduce(counts.clone()).read()?.wait().await };
    if let Some(why) = read.await.map_err(|error| error_chain(&error))?.failed.first() {
        return Err(why.to_string());
    }
    let (mut windows, mut all) = (counts.take().tools, BTreeMap::<_, ToolCounts>::new());
    while let Some(((_, (emitter, tool)), counts)) = windows.pop_until(Nanos::MAX) {
        all.entry((emitter.deployment.name, tool)).or_default().merge(counts);
    }
    Ok(all)
}

/// The number of calls of each tool in a container's log, from `since` on.
pub async fn by_tool(engine: &EngineChoice, container: &str, since: Nanos) -> Result<CallsByTool, String> {
    let mut all = CallsByTool::new();
    for ((_, tool), counts) in read(engine, container, since, None).await? {
        *all.entry(tool).or_default() += counts.calls;
    }
    Ok(all)
}

/// The calls of a group's canary and live replicas. Each update reads only the new part of the log.
#[derive(Default)]
pub struct CanaryWatch {
    /// The calls so far.
    pub trial: CanaryTrial,
    /// The canary's name, and the time up to which the log is read.
    position: Option<(String, Nanos)>,
}

impl CanaryWatch {
    /// Reads the log up to `until`, or to its end. Returns the canary's revision, if there is one.
    pub async fn update(
        &mut self,
        engine: &EngineChoice,
        group: &Group,
        until: Option<Nanos>,
    ) -> Result<Option<u32>, String> {
        let state = &group.status.state;
        let Some((member, canary)) = state.with_role(Role::Canary).next().zip(state.canary.as_ref()) else {
            *self = CanaryWatch::default();
            return Ok(None);
        };
        let position = self.position.as_ref().filter(|(name, _)| *name == member.name).map(|(_, time)| *time);
        if position.is_none() {
            *self = CanaryWatch::default();
        }
        let since = position.unwrap_or(canary.since);
        for ((name, tool), counts) in read(engine, &group.balancer.id, since, until).await? {
            if name == member.name || state.with_role(Role::Live).any(|one| one.name == name) {
                self.trial.add(&tool, counts, name == member.name);
            }
        }
        self.position = until.map(|until| (member.name.clone(), until.max(since)));
        Ok(Some(member.revision))
    }
}
