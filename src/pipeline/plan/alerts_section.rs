//! Passes the `alerts:` of a pipeline file to the watcher. The plan gets one more branch, and knows no rules.

use std::ops::Range;
use std::path::Path;

use super::{Branch, Plan};
use crate::base::config::Diags;
use crate::base::config::document::Node;
use crate::base::config::expand::{Secrets, VariableLookup};
use crate::base::config::source_files::SourceFiles;
use crate::base::event::Schema;
use crate::base::net::web_config::WebConfig;

/// The name of the branch. No sink in a file can have it.
pub const ALERTS_BRANCH: &str = "@alerts";

/// Reads the value of `alerts:`. Returns `None` if it names an unreadable file.
pub type ReadAlerts = fn(AlertsSection<'_>) -> Option<AlertsBranch>;

/// The value of `alerts:` in a pipeline file, with all that is needed to check it.
pub struct AlertsSection<'a> {
    /// The value.
    pub node: &'a Node,
    /// The place of its key.
    pub key: Range<usize>,
    /// Base directory for relative paths.
    pub dir: &'a Path,
    /// The plan so far.
    pub plan: &'a Plan,
    /// The schema after the shared stages.
    pub schema: &'a Schema,
    /// The file's own `web:`, which outranks that of an alerts file. Receives the one that applies.
    pub web: &'a mut Option<WebConfig>,
    /// Resolves `${VAR}`.
    pub variables: VariableLookup<'a>,
    /// Receives the text of each further file.
    pub files: &'a mut SourceFiles,
    /// Receives the values of variables.
    pub secrets: &'a mut Secrets,
    /// Receives the findings.
    pub diags: &'a mut Diags,
}

/// What `alerts:` adds to a plan.
pub struct AlertsBranch {
    /// It counts the events for the rules.
    pub branch: Branch,
    /// The container label that names a server's team, which the page's history must keep.
    pub team_label: String,
}
