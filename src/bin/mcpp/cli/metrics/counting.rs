//! Counts tool calls for one output of `mcpp metrics`, and reports where the counts come from.
//!
//! Running pipelines are preferred to the logs, unless a flag selects records.

use std::collections::BTreeSet;
use std::path::PathBuf;

use super::MetricsArgs;
use crate::cli::run_report::{report_holes_of_view, report_missing_records};
use crate::cli::{CommandError, existing_data_dir, print_notice};
use crate::watch::fleet::tool_counts::{SavedCounts, source_settings};
use crate::watch::fleet::tool_metrics::deployment_of;
use mcpp::base::event::pod::scoped_name;
use mcpp::base::event::time;
use mcpp::base::metrics::MetricsSnapshot;
use mcpp::containers::Deployment;
use mcpp::containers::discovery::EngineChoice;
use mcpp::pipeline::checkpoint::locations::{data_dir, pipeline_dirs};
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount};
use mcpp::read::inputs::Inputs;
use mcpp::read::{Effect, LastMetrics, Period};

/// Tool call counts for a set of deployments.
pub(super) struct CountedCalls {
    /// The output of the `metrics` stage.
    pub(super) counted: MetricsSnapshot,
    /// The account of the read of the logs.
    pub(super) account: FinalAccount,
}

/// The directories of the pipelines whose counts may be used.
pub(super) fn pipelines(args: &MetricsArgs) -> Result<Vec<(String, PathBuf)>, CommandError> {
    let dir = match &args.data_dir {
        Some(dir) => Some(existing_data_dir(Some(dir))?),
        None => data_dir(None),
    };
    let selects_records =
        [&args.input.since, &args.input.until, &args.input.where_].iter().any(|flag| flag.is_some());
    Ok(dir.filter(|_| !selects_records).map(|dir| pipeline_dirs(&dir)).unwrap_or_default())
}

/// Counts tool calls and prints the source of the counts to stderr.
pub(super) async fn count(
    args: &MetricsArgs,
    engine: &EngineChoice,
    period: Period,
    chosen: &[Deployment],
    pipelines: &[(String, PathBuf)],
) -> Result<CountedCalls, CommandError> {
    let rows: Vec<_> = chosen.iter().map(|one| one.to_stand_in().unwrap_or_else(|| one.clone())).collect();
    let running = SavedCounts::load(pipelines, &rows);
    let is_covered = |name: &str| running.pipeline_by_deployment.contains_key(name);
    let (covered, mut uncovered): (Vec<_>, Vec<_>) = chosen.iter().cloned().partition(|one| {
        one.to_origin().counted_as().is_some_and(|name| is_covered(&scoped_name(one.namespace(), name)))
    });
    uncovered.retain(|one| !one.is_stand_in());
    let mut all = CountedCalls { counted: running.counted, account: FinalAccount::new(Ending::Finished) };
    if !covered.is_empty() {
        let pipelines: BTreeSet<&str> = running.pipeline_by_deployment.values().map(String::as_str).collect();
        print_notice(&format!(
            "tool calls of {} of {} deployments are counted by mcpp run ({}); --since TIME reads the logs",
            covered.len(),
            chosen.len(),
            pipelines.into_iter().collect::<Vec<_>>().join(", ")
        ));
    }
    if !uncovered.is_empty() {
        let mut read = count_in_logs(args, engine, period, &uncovered, !covered.is_empty()).await?;
        // A proxy's log counts for its target, which a pipeline may cover.
        for family in &mut read.counted.families {
            family.series.retain(|one| !deployment_of(one).is_some_and(|name| is_covered(&name)));
        }
        all.counted.merge(read.counted);
        all.account = read.account;
    }
    Ok(all)
}

/// Counts tool calls in the logs. `others` is set if a running pipeline covers other deployments.
async fn count_in_logs(
    args: &MetricsArgs,
    engine: &EngineChoice,
    period: Period,
    deployments: &[Deployment],
    others: bool,
) -> Result<CountedCalls, CommandError> {
    let last = LastMetrics::default();
    let inputs = Inputs::of_backend(engine, source_settings(deployments), args.input.line_options());
    let request = args.input.to_request(inputs, "metrics", period).within(Period { since: None, ..period });
    let outcome = request.count_tools(&last).read()?.outcome().await?;
    outcome.notes().iter().for_each(|note| print_notice(note));

    report_holes_of_view(&outcome, Effect::Mention);
    let account = outcome.to_account_of_view(deployments.len());
    if !account.is_whole() {
        report_missing_records(&outcome);
    }

    let (all, unreadable) = (deployments.len() as u64, outcome.run.unreadable);
    if unreadable < all {
        let subject = if others { format!("those of the other {all}") } else { "tool calls".to_owned() };
        print_notice(&format!("{subject} are counted in {}", describe_range(period)));
    }
    if unreadable > 0 {
        print_notice(&unreadable_message(deployments, unreadable));
    }
    let counted = last.snapshot();
    Ok(CountedCalls { counted, account })
}

/// Builds the message for counts that are unknown because logs are unreadable.
fn unreadable_message(deployments: &[Deployment], unreadable: u64) -> String {
    match deployments {
        [one] => format!("tool calls of {} are not known: its log cannot be read", one.name),
        _ => format!(
            "tool calls of {unreadable} of {} deployments are not known: their logs cannot be read",
            deployments.len()
        ),
    }
}

/// Describes the range of logs that was read.
fn describe_range(period: Period) -> String {
    let until = period.until.map(|until| format!(" up to {}", time::to_rfc3339(until))).unwrap_or_default();
    match period.since {
        Some(since) => format!("logs since {}{until}", time::to_rfc3339(since)),
        None => format!("all retained logs{until}; use --since TIME to read less"),
    }
}
