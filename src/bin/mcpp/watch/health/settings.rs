//! The settings that a view gives the rules.

use super::Thresholds;
use super::thresholds::{ToolFailing, ToolThresholds};
use crate::watch::with_defaults::with_defaults;
use mcpp::base::event::server_id::DEFAULT_TEAM_LABEL;
use mcpp::mcp::calls::counts::Service;
use mcpp::mcp::calls::deployments::WindowRetention;

with_defaults! {
    /// The settings of the rules.
    #[derive(Clone, Debug)]
    pub struct HealthSettings {
        /// The thresholds.
        pub limits: Thresholds,
        /// Those for single servers and tools. A later entry outranks an earlier one.
        pub tool_thresholds: Vec<ToolThresholds>,
        /// Names, globs, ids or templates of the deployments that are expected to run.
        pub targets: Vec<String>,
        /// The container label that names a deployment's team.
        pub team_label: String = DEFAULT_TEAM_LABEL.to_owned(),
        /// The windows that a view shows, beyond those that the rules need.
        pub shown: WindowRetention,
    }
}

impl HealthSettings {
    /// The thresholds for one tool, or for a whole server.
    pub fn tool_limits(&self, service: &Service, tool: Option<&str>) -> ToolFailing {
        let mut limits = self.limits.tool_failing;
        for own in &self.tool_thresholds {
            let has_server = own.server.as_ref().is_none_or(|glob| glob.0.matches(&service.id.name));
            let has_tool = own.tool.as_ref().is_none_or(|glob| tool.is_some_and(|name| glob.0.matches(name)));
            if has_server && has_tool {
                limits.failures = own.failures.unwrap_or(limits.failures);
                limits.percent = own.percent.unwrap_or(limits.percent);
                limits.unanswered_for = own.unanswered_for.unwrap_or(limits.unanswered_for);
            }
        }
        limits
    }
}
