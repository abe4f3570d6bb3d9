//! Merges the summary totals of all lanes.

use crate::base::event::reducer::AnyAggregate;
use crate::pipeline::plan::Branch;
use crate::pipeline::sinks::shared::{AnySink, SendError};

/// One total per branch; `None` if the branch has no summary sink.
pub(super) type LaneTotals = Vec<Option<AnyAggregate>>;

/// Merges the lanes' totals and has each summary sink print its result.
pub(super) fn finish(branches: &[Branch], lanes: Vec<LaneTotals>) -> Vec<(String, SendError)> {
    let mut failed = Vec::new();
    let mut columns: Vec<_> = lanes.into_iter().map(Vec::into_iter).collect();
    for branch in branches {
        let mut parts = columns.iter_mut().filter_map(|lane| lane.next().flatten());
        let (AnySink::Summary(summary), Some(mut total)) = (&branch.sink, parts.next()) else { continue };
        for mut part in parts {
            summary.merge(&mut total, &mut part);
        }
        if let Err(error) = summary.finish(&total) {
            failed.push((branch.name.clone(), error));
        }
    }
    failed
}
