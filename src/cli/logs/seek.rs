//! Translates `--tail` and `--since` to a [`BacklogLimit`], so that sources skip the start of long logs.

use std::sync::Arc;

use serde_json::json;

use crate::input::Shutdown;
use crate::input::backlog_limit::BacklogLimit;
use crate::reading::{LogRequest, Period, TailSearch};
use crate::telemetry::Progress;

use super::{LogsArgs, LogsEnvironment};

/// Matches the records that call lines are built from.
const CALL_RECORDS: &str = "exists(tool.call) or exists(tool.error) or exists(tool.duration)";

/// A call line combines at most one record each for the call, its error and its duration.
const RECORDS_PER_CALL: usize = 3;

/// Longer tails are taken from a full read, because a trial keeps an entry per event in memory.
const MAX_EVENTS: usize = 1_000_000;

/// Returns the limit for the flags and their `request`, or `None` if every record must be read.
pub(super) fn backlog_limit(
    args: &LogsArgs,
    env: LogsEnvironment,
    request: &LogRequest,
    period: Period,
    progress: &Arc<Progress>,
    shutdown: Shutdown,
) -> Option<BacklogLimit> {
    if args.no_seek || args.is_piped() {
        return None;
    }
    request.to_backlog_limit(period.since, tail_search(args, env), progress, shutdown)
}

fn tail_search(args: &LogsArgs, env: LogsEnvironment) -> Option<TailSearch> {
    // `--fail-on` checks every record, and a container event's context may be anywhere in the log.
    let shown = args.tail_limit(env).filter(|_| args.fail_on.is_none() && !args.shows_event_context())?;
    let filter = args.shows_call_lines(env).then(|| json!({ "filter": { "where": CALL_RECORDS } }));
    let events_per_match = if filter.is_some() {
        RECORDS_PER_CALL
    } else {
        let (before, after) = args.context_counts();
        before.checked_add(after)?.checked_add(1)?
    };
    // One more match completes the first one's context, and shows whether the tail omits any.
    let matches = if shown == 0 { 0 } else { shown.checked_add(1)? };
    let events = matches.checked_mul(events_per_match).filter(|events| *events <= MAX_EVENTS)?;
    Some(TailSearch { events, filter, now: env.now })
}

#[cfg(test)]
mod tests;
