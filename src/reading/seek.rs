//! Builds the limits with which sources skip the start of long logs.

use std::sync::Arc;

use serde_json::{Value, json};

use crate::config::flag_sources::FlagSources;
use crate::engine::TrialPlan;
use crate::event::{Identity, NO_TIME, Nanos};
use crate::input::DynDecoder;
use crate::input::backlog_limit::{SinceLimit, TailLimit, Trial, TrialEvent, TrialStages};
use crate::plan::{CheckOptions, Plan};
use crate::telemetry::{Progress, TimeExtent};

/// The last events that a caller needs of each log.
pub struct TailSearch {
    /// Their number.
    pub events: usize,
    /// A further stage that selects the events which count.
    pub filter: Option<Value>,
    /// The time from which records are new, and never skipped.
    pub now: Nanos,
}

/// The limit for the records of `sources` from `time` on. `parse` has the settings of that stage.
pub(super) fn since_limit(
    sources: &Value,
    parse: &Value,
    time: Nanos,
    progress: Arc<Progress>,
) -> Option<SinceLimit> {
    let stages = trial_stages(sources, &[json!({ "parse": parse })], Nanos::MAX)?;
    Some(SinceLimit { time, stages: Box::new(Sampled { inner: stages, progress }) })
}

/// The limit for the last events of `sources` that leave `stages`.
pub(super) fn tail_limit(sources: &Value, stages: &[Value], tail: TailSearch) -> Option<TailLimit> {
    let stages = Vec::from_iter(stages.iter().cloned().chain(tail.filter));
    Some(TailLimit { events: tail.events, stages: trial_stages(sources, &stages, tail.now)? })
}

/// Builds `stages` for `sources`. The check of the request reports their errors.
fn trial_stages(sources: &Value, stages: &[Value], new_from: Nanos) -> Option<Box<dyn TrialStages>> {
    let sinks = json!({ "out": { "console": { "format": "json" } } });
    let trial = json!({ "name": "logs", "sources": sources, "stages": stages, "sinks": sinks });
    let mut plan = Plan::from_flags("logs", &trial, FlagSources::default(), &CheckOptions::default()).plan?;
    plan.stages.iter_mut().for_each(|planned| planned.stage.serve_reader());
    Some(Box::new(TrialPlan::new(plan, new_from)))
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
