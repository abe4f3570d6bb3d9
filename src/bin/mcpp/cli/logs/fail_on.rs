//! `--fail-on`: fails the command if any record matches an expression.
//!
//! The expression sees all records of the selected targets and period, before the filters. Its matches are shown in
//! addition to the filtered records.

use std::sync::Arc;
use std::time::Duration;

use serde_json::{Value, json};
use tokio::sync::watch;

use crate::cli::{CommandError, usage};
use mcpp::base::config::diagnostic::Finding;
use mcpp::base::config::report::Report;
use mcpp::base::telemetry::{BranchCounters, Progress};

/// Name of the sink that counts matches.
pub(super) const SINK: &str = "fail_on";

/// How often the match count is polled while following.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Builds the settings of the counting sink.
pub(super) fn to_sink(expression: &str) -> Value {
    json!({ "stages": [{ "filter": { "where": expression } }], "blackhole": {} })
}

/// Fails if the expression caused any diagnostic, because a check that cannot fail is useless.
pub(super) fn reject_findings(report: &Report) -> Result<(), CommandError> {
    let is_own = |finding: &Finding| {
        report.files.file_at(finding.range.start).is_some_and(|file| file.name == "--fail-on")
    };
    if report.findings.iter().any(is_own) {
        return Err(usage(
            "--fail-on: the expression may never match, so the check would always pass; correct it first",
        ));
    }
    Ok(())
}

/// Whether any record matched.
pub(super) fn has_matched(branches: &[(String, Arc<BranchCounters>)]) -> bool {
    branches.iter().any(|(name, counters)| name == SINK && counters.delivered.get() > 0)
}

/// Whether a check that follows has ended without a deployment and without a record.
pub(super) fn has_followed_nothing(progress: &Progress) -> bool {
    let mut branches = progress.branches.get().into_iter().flatten();
    progress.follow.starts.get() == 0
        && branches.any(|(name, counters)| name == SINK && counters.read.get() == 0)
}

/// Stops the run at the first match.
pub(super) fn stop_on_match(progress: Arc<Progress>, stop: watch::Sender<bool>) {
    crate::cli::in_background(move || {
        while !has_matched(progress.branches.get().map_or(&[], |branches| branches)) {
            std::thread::sleep(POLL_INTERVAL);
        }
        stop.send_replace(true);
    });
}
