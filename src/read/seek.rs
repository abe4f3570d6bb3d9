//! Builds the limit with which sources skip the parts of logs that a read does not need.

use std::path::PathBuf;

use serde_json::{Value, json};

use crate::base::config::flag_sources::FlagSources;
use crate::base::event::Nanos;
use crate::base::event::time_resolution::DefaultZone;
use crate::pipeline::engine::TrialPlan;
use crate::pipeline::plan::{CheckOptions, Plan};
use crate::pipeline::skipping::{Dependence, RecordNeed};
use crate::pipeline::sources::shared::Shutdown;
use crate::pipeline::sources::shared::backlog_limit::{BacklogLimit, FIRST_WINDOW, TailLimit};
use crate::pipeline::sources::shared::block_index::IndexCache;

/// The last events that a caller needs of each log.
pub struct TailSearch {
    /// Their number.
    pub events: usize,
    /// A further stage that selects the events which count.
    pub filter: Option<Value>,
    /// The time from which records are new, and never skipped.
    pub now: Nanos,
    /// See [`TailLimit::dependence`].
    pub dependence: Dependence,
}

/// The facts that let a read skip text.
pub struct Seek {
    /// See [`BacklogLimit::first_window`].
    pub first_window: u64,
    /// Keeps the indexes of archives.
    pub cache: IndexCache,
    /// `None` reads everything.
    pub(super) need: Option<RecordNeed>,
    pub(super) tail: Option<TailLimit>,
    /// The settings of `parse`.
    pub(super) parse: Value,
}

impl Default for Seek {
    fn default() -> Seek {
        Seek {
            first_window: FIRST_WINDOW,
            cache: IndexCache::of_user(),
            need: Some(RecordNeed::default()),
            tail: None,
            parse: json!("auto"),
        }
    }
}

impl Seek {
    /// Returns `None` if every record must be read.
    pub(super) fn into_limit(
        self,
        plan: &Plan,
        temporary: Vec<PathBuf>,
        shutdown: Shutdown,
    ) -> Option<BacklogLimit> {
        let Seek { first_window, cache, need, tail, parse } = self;
        let need = need.filter(|need| need.has_period() || !need.terms.is_empty() || tail.is_some())?;
        let zone = parse["timezone"].as_str().and_then(DefaultZone::parse);

        let mut stages = vec![json!({ "parse": parse })];
        if need.dependence > Dependence::Text {
            stages.push(json!({ "extract": "tools" }));
        }
        let parser =
            Box::new(trial_plan(&json!({ "input": { "stdin": {} } }), &stages, Nanos::MAX, need.dependence)?);
        let threads =
            plan.run.lanes.unwrap_or_else(|| std::thread::available_parallelism().map_or(1, usize::from));
        Some(BacklogLimit {
            need,
            parser,
            zone,
            has_several_sources: plan.sources.len() > 1,
            tail,
            first_window,
            shutdown,
            threads,
            cache,
            temporary,
            search: Default::default(),
        })
    }
}

/// The limit for the last events of `sources` that leave `stages`.
pub(super) fn tail_limit(sources: &Value, stages: &[Value], tail: TailSearch) -> Option<TailLimit> {
    let stages = Vec::from_iter(stages.iter().cloned().chain(tail.filter));
    let stages = Box::new(trial_plan(sources, &stages, tail.now, tail.dependence)?);
    Some(TailLimit { events: tail.events, dependence: tail.dependence, stages })
}

/// Builds `stages` for `sources`. The check of the request reports their errors.
fn trial_plan(
    sources: &Value,
    stages: &[Value],
    new_from: Nanos,
    dependence: Dependence,
) -> Option<TrialPlan> {
    let sinks = json!({ "out": { "console": { "format": "json" } } });
    let trial = json!({ "name": "logs", "sources": sources, "stages": stages, "sinks": sinks });
    let mut plan = Plan::from_flags("logs", &trial, FlagSources::default(), &CheckOptions::default()).plan?;
    plan.stages.iter_mut().for_each(|planned| planned.stage.serve_reader());
    Some(TrialPlan::new(plan, new_from, dependence))
}
