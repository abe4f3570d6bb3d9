//! Translates the flags to the records that the command needs, so that sources can skip the others.

use serde_json::json;

use mcpp::base::event::field::depends_on_calls;
use mcpp::pipeline::skipping::Dependence;
use mcpp::pipeline::sources::shared::backlog_limit::TailLimit;
use mcpp::read::inputs::{Input, Inputs};
use mcpp::read::{LogRequest, Period, TailSearch};

use super::{LogFormat, LogsArgs, LogsEnvironment, ToolDetail};

/// Matches the records that call lines are built from.
const CALL_RECORDS: &str = "exists(tool.call) or exists(tool.error) or exists(tool.duration)";

/// A call line combines at most one record each for the call, its error and its duration.
const RECORDS_PER_CALL: usize = 3;

/// Longer tails are taken from a full read, because a trial keeps an entry per event in memory.
const MAX_EVENTS: usize = 1_000_000;

/// Declares the needed records to a request that has all its stages.
pub(super) fn declare_needs(args: &LogsArgs, env: LogsEnvironment, request: LogRequest) -> LogRequest {
    // `--fail-on` checks every record. In a log of several servers, a match's context may be anywhere.
    let filter = args
        .build_filter()
        .filter(|_| args.fail_on.is_none() && args.context_counts() == (0, 0))
        .unwrap_or_default();

    request.needs_tail(tail_search(args, env)).needs_terms(filter.search_terms()).depends_on(dependence(args))
}

/// How much of the log decides the output and the exit code.
fn dependence(args: &LogsArgs) -> Dependence {
    let selects_by_calls = args.tools != ToolDetail::Off
        || args.tool.is_some()
        || args.level.is_some()
        || args.exclude.is_some()
        || args.context_counts() != (0, 0)
        || args.condition_fields().any(|name| depends_on_calls(&name))
        || args.build_filter().is_some_and(|filter| filter.reads_levels());

    if args.fail_on.is_some() {
        Dependence::Log
    } else if selects_by_calls || args.format != LogFormat::Raw {
        Dependence::Calls
    } else {
        Dependence::Text
    }
}

/// Whether the output may have a call that no line reports, such as one that a crash has ended.
fn shows_derived_calls(args: &LogsArgs, env: LogsEnvironment) -> bool {
    let may_show_failures = args.filter.is_some()
        && (args.context_counts() != (0, 0)
            || args.build_filter().is_none_or(|filter| filter.search_terms().is_empty()));
    may_show_failures || !args.hides_call_events(env)
}

/// The last events that are needed of an archive in S3, which is downloaded before the request is made.
pub(super) fn archive_tail(args: &LogsArgs, env: LogsEnvironment, period: Period) -> Option<TailLimit> {
    let inputs = Inputs { list: vec![Input::Stdin], lines: args.input.line_options() };
    // Context and `@file` depend on the downloaded file.
    let is_local = args.context_counts() == (0, 0)
        && args.condition_fields().all(|name| name != mcpp::base::event::field::FILE);
    args.to_request(inputs, period, env).ok()?.to_tail_limit(tail_search(args, env).filter(|_| is_local)?)
}

fn tail_search(args: &LogsArgs, env: LogsEnvironment) -> Option<TailSearch> {
    if args.input.lines.no_seek || args.is_piped() {
        return None;
    }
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
    let dependence =
        if events > 0 && shows_derived_calls(args, env) { Dependence::Log } else { dependence(args) };
    Some(TailSearch { events, filter, now: env.now, dependence })
}

#[cfg(test)]
mod tests;
