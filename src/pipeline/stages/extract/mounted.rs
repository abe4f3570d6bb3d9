//! Counts the failure of a tool in a mounted FastMCP server once.
//!
//! The mounted server logs `Error calling tool 'get_issue'`. Each server around it repeats the line at once, with its
//! prefix: `Error calling tool 'jira_get_issue'`. Calls are logged under the outermost name.

use super::correlation::ContainerCalls;
use super::observation::{CallFormat, ErrorReporter, Observation, Wording};
use super::state::ToolNames;
use super::tool_call::{MAX_LINE_GAP, RecordRef, ToolCall};
use crate::base::event::{ErrorClass, NO_FORMAT};

/// How to count a failure.
pub enum MountedFailure {
    /// It is a failure of this tool.
    Of(u32),
    /// It repeats the previous line, which was counted for the same tool.
    Repeated,
    /// It repeats the previous line, which was counted under the inner name. Later lines must still find it.
    CountedAsInner,
}

fn is_mounted_as(names: &ToolNames, inner: u32, outer: u32) -> bool {
    let prefix = names.get(outer).zip(names.get(inner)).and_then(|(outer, inner)| outer.strip_suffix(inner));
    prefix.is_some_and(|prefix| prefix.ends_with(['_', '/', '.']))
}

impl ContainerCalls {
    /// Decides which tool a line about a failure belongs to, and whether it repeats the previous line.
    #[inline(never)]
    pub fn resolve_mounted(
        &mut self,
        seen: &Observation,
        name: u32,
        record: &RecordRef,
        names: &ToolNames,
    ) -> MountedFailure {
        let is_framework =
            seen.format == CallFormat::Error && seen.wording == Wording::Reporter(ErrorReporter::Framework);
        let previous =
            std::mem::replace(&mut self.last_failure, is_framework.then(|| ToolCall::new(*record, name)));
        let inner = previous.filter(|previous| {
            let is_adjacent = previous.last_seq >= self.last_used && previous.is_near(record, MAX_LINE_GAP);
            is_framework && is_adjacent && is_mounted_as(names, previous.name, name)
        });
        match inner {
            Some(inner) if self.called_as(inner.name, names).is_some() => MountedFailure::Repeated,
            Some(inner) if !self.has_calls(inner.name) => MountedFailure::CountedAsInner,
            _ if seen.error == Some(ErrorClass::UnknownTool) => MountedFailure::Of(name),
            _ => MountedFailure::Of(self.called_as(name, names).unwrap_or(name)),
        }
    }

    /// The outer name under which a tool without calls of its own was last called.
    fn called_as(&self, inner: u32, names: &ToolNames) -> Option<u32> {
        let is_outer = |call: &&ToolCall| !call.stub && is_mounted_as(names, inner, call.name);
        let call = self.done.iter().chain(&self.open).rfind(is_outer)?;
        (!self.has_calls(inner)).then_some(call.name)
    }

    fn has_calls(&self, name: u32) -> bool {
        self.tools.get(&name).is_some_and(|ranks| ranks.calls != NO_FORMAT)
    }
}
