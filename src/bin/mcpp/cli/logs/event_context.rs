//! `--events` with `-A`, `-B` or `-C`: a container's log lines are context of its lifecycle events.
//!
//! The `filter` stage takes context from one partition. A container's log and its events are two partitions, and an
//! export is one for many containers. The console therefore selects the records after its time merge.

use std::path::Path;

use mcpp::base::config::flag_sources::FlagSources;
use mcpp::base::config::{Diags, Settings};
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::sinks::console;
use mcpp::pipeline::sinks::shared::AnySink;
use mcpp::pipeline::stages::filter::FilterScratch;

use super::{LogsArgs, LogsEnvironment, OUTPUT};

/// Matches lifecycle events. Used if no flag selects other matches.
pub(super) const LIFECYCLE_EVENTS: &str = "event.kind matches \"^(container_|gap$)\"";

/// Moves the output's last stage, the filter with context, into the console. That stage blocks predicate pushdown, so
/// the rest of the plan does not depend on it.
pub(super) fn filter_after_merge(args: &LogsArgs, env: LogsEnvironment, plan: &mut Plan) {
    // Errors were reported when the plan was built.
    let Some(filter) = args.build_filter() else { return };
    let node = FlagSources::default().to_tree(&args.to_sink(env)["console"]);
    let given = Settings { node: &node, dir: Path::new("") };
    let Some(console) = console::from_settings(&given, &mut Diags::default()) else { return };
    let Some(branch) = plan.branches.iter_mut().find(|branch| branch.name == OUTPUT) else { return };
    if branch.stages.pop().is_none() {
        plan.stages.pop();
    }
    let (before, after) = args.context_counts();
    branch.sink = AnySink::Sink(Box::new(console.with_context(before, after, move |event| {
        filter.keeps(event.batch, event.index, &mut FilterScratch::default())
    })));
}
