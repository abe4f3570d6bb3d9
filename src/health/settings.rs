//! The settings that a view gives the rules.

use super::Thresholds;
use crate::activity::deployments::WindowRetention;

/// The settings of the rules.
#[derive(Clone, Debug)]
pub struct HealthSettings {
    /// The thresholds.
    pub limits: Thresholds,
    /// Names, globs, ids or templates of the deployments that are expected to run.
    pub targets: Vec<String>,
    /// The container label that names a deployment's team.
    pub team_label: String,
    /// The windows that a view shows, beyond those that the rules need.
    pub shown: WindowRetention,
}

impl Default for HealthSettings {
    fn default() -> Self {
        let (limits, shown) = (Thresholds::default(), WindowRetention::default());
        HealthSettings { limits, targets: Vec::new(), team_label: "team".to_owned(), shown }
    }
}
