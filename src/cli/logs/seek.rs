//! Translates `--tail` and `--since` to a [`BacklogLimit`], so that sources skip the start of long logs.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::config::units;
use crate::event::{Identity, NO_TIME, Nanos};
use crate::input::backlog_limit::{
    BacklogLimit, FIRST_WINDOW, SinceLimit, TailLimit, Trial, TrialEvent, TrialStages,
};
use crate::input::{DynDecoder, Shutdown};
use crate::reading::request::trial_stages;
use crate::telemetry::{Progress, TimeExtent};

use super::{LogsArgs, LogsEnvironment};

/// Matches the records that call lines are built from.
const CALL_RECORDS: &str = "exists(tool.call) or exists(tool.error) or exists(tool.duration)";

/// A call line combines at most one record each for the call, its error and its duration.
const RECORDS_PER_CALL: usize = 3;

/// Longer tails are taken from a full read, because a trial keeps an entry per event in memory.
const MAX_EVENTS: usize = 1_000_000;

/// Returns the limit for the flags and their `pipeline`, or `None` if every record must be read.
pub(super) fn backlog_limit(
    args: &LogsArgs,
    env: LogsEnvironment,
    pipeline: &Value,
    shutdown: Shutdown,
    progress: Arc<Progress>,
) -> Option<BacklogLimit> {
    if args.no_seek || args.is_piped() {
        return None;
    }
    let (since, tail) = (since_limit(args, env, pipeline, progress), tail_limit(args, env, pipeline));
    (since.is_some() || tail.is_some()).then_some(BacklogLimit {
        since,
        tail,
        first_window: FIRST_WINDOW,
        shutdown,
    })
}

fn since_limit(
    args: &LogsArgs,
    env: LogsEnvironment,
    pipeline: &Value,
    progress: Arc<Progress>,
) -> Option<SinceLimit> {
    let time = units::parse_time_bound(args.since.as_ref()?, env.now, args.utc).ok()?;
    let stages = trial_stages(pipeline, &[json!({ "parse": args.parse_settings() })], Nanos::MAX)?;
    Some(SinceLimit { time, stages: Box::new(Sampled { inner: stages, progress }) })
}

/// Reports the times that the search samples. They include the start of a log, which `period` then never sees.
#[derive(Debug)]
struct Sampled<T> {
    inner: T,
    progress: Arc<Progress>,
}

impl TrialStages for Sampled<Box<dyn TrialStages>> {
    fn start(&self, decoder: Arc<dyn DynDecoder>, identity: Identity, keep: usize) -> Box<dyn Trial + '_> {
        Box::new(Sampled {
            inner: self.inner.start(decoder, identity, keep),
            progress: self.progress.clone(),
        })
    }
}

impl Trial for Sampled<Box<dyn Trial + '_>> {
    fn push(&mut self, bytes: Vec<u8>, offset: u64, read_at: Nanos) -> Option<()> {
        self.inner.push(bytes, offset, read_at)
    }

    fn finish(self: Box<Self>) -> Option<Vec<TrialEvent>> {
        let (events, mut times) = (self.inner.finish()?, TimeExtent::default());
        events.iter().filter(|event| event.time != NO_TIME).for_each(|event| times.add(event.time));
        self.progress.record_period(0, times);
        Some(events)
    }
}

fn tail_limit(args: &LogsArgs, env: LogsEnvironment, pipeline: &Value) -> Option<TailLimit> {
    // `--fail-on` checks every record, and a container event's context may be anywhere in the log.
    let shown = args.tail_limit(env).filter(|_| args.fail_on.is_none() && !args.shows_event_context())?;
    let mut stages = pipeline["stages"].as_array()?.clone();
    let events_per_match = if args.shows_call_lines(env) {
        stages.push(json!({ "filter": { "where": CALL_RECORDS } }));
        RECORDS_PER_CALL
    } else {
        let (before, after) = args.context_counts();
        before.checked_add(after)?.checked_add(1)?
    };
    // One more match completes the first one's context, and shows whether the tail omits any.
    let matches = if shown == 0 { 0 } else { shown.checked_add(1)? };
    let events = matches.checked_mul(events_per_match).filter(|events| *events <= MAX_EVENTS)?;
    Some(TailLimit { events, stages: trial_stages(pipeline, &stages, env.now)? })
}

#[cfg(test)]
mod tests;
