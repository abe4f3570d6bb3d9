//! A pipeline, checked, typed and ready to run: the only thing the engine sees.

mod aggregator_checks;
pub mod alerts_section;
pub mod build;
mod dry_run;
mod examples;
pub mod explain;
mod file_conflicts;
mod filebeat;
pub mod files;
pub mod hinted_input;
pub mod owner;
mod pushdown;
mod routes;
mod source_scope;
pub mod web;

use std::net::SocketAddr;
use std::time::Duration;

use crate::base::event::Schema;
use crate::base::event::reducer::DynReducer;
use crate::containers::discovery::EngineChoice;
use crate::containers::select::Selection;
use crate::pipeline::sinks::shared::AnySink;
use crate::pipeline::sinks::shared::delivery::{DeliverySettings, SpoolChoice};
use crate::pipeline::sources::shared::Source;
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::aggregator::DynAggregator;
use crate::pipeline::stages::watch::StepWatch;

pub use build::{CheckOptions, CheckedPipeline};
pub use file_conflicts::find_output_conflict;
pub use filebeat::is_filebeat;
pub use files::{LoadError, PipelineText};

/// A pipeline that has passed every check.
pub struct Plan {
    /// The name of its state: the file's `name:`, else its stem. A run numbers a stem whose state is another file's.
    pub name: String,
    /// Set if it comes from a pipeline file.
    pub claim: Option<owner::StateClaim>,
    /// The sources, in file order.
    pub sources: Vec<PlannedSource>,
    /// The sources' own stages, then those shared by all branches.
    pub stages: Vec<PlannedStage>,
    /// One branch per sink, each with its own positions.
    pub branches: Vec<Branch>,
    /// Top-level settings from the file.
    pub run: RunSettings,
    /// The dashboard in the browser, which the command serves beside the engine.
    pub web: Option<web::PlannedWeb>,
    /// The steps of all stages, which the engine watches.
    pub watch: StepWatch,
}

impl Plan {
    /// Whether a stage may make many events of one record.
    pub fn multiplies_events(&self) -> bool {
        let mut stages = self.stages.iter().chain(self.branches.iter().flat_map(|branch| &branch.stages));
        stages.any(|planned| planned.schema.unnested)
    }
}

/// A source of a plan.
pub struct PlannedSource {
    /// Its name in the file.
    pub name: String,
    /// Its kind.
    pub kind: &'static str,
    /// Built, not started.
    pub source: Box<dyn Source>,
}

impl PlannedSource {
    /// Whether it reads files or standard input.
    pub fn is_recording(&self) -> bool {
        matches!(self.kind, "file" | "stdin")
    }

    /// The backend and the selection of deployments that it follows.
    pub fn containers(&self) -> Option<(&EngineChoice, &Selection)> {
        use crate::pipeline::sources::{docker, kubernetes};
        docker::containers_of(&*self.source).or_else(|| kubernetes::pods_of(&*self.source))
    }
}

/// A stage of a plan.
pub struct PlannedStage {
    /// Its kind.
    pub kind: &'static str,
    /// Key of its state: path (`main`, `source:NAME` or the sink's name), kind, ordinal of that kind in the path, hash of its settings.
    pub key: String,
    /// The built stage.
    pub stage: Stage,
    /// The schema of its output.
    pub schema: Schema,
}

/// The start of the keys of a source's own stages.
pub(crate) fn source_stage_path(source: &str) -> String {
    format!("source:{source}")
}

/// See [`PlannedStage::key`].
fn stage_key(path: &str, kind: &str, ordinal: usize, settings: &str) -> String {
    format!("{path}/{kind}/{ordinal}/{:016x}", xxhash_rust::xxh3::xxh3_64(settings.as_bytes()))
}

/// The input schemas of a sequence of stages.
struct StageInputs {
    /// One per stage, followed by the last stage's output schema.
    schemas: Vec<Schema>,
}

/// A sink of a plan, with its own stages.
pub struct Branch {
    /// Its name in the file.
    pub name: String,
    /// Its kind.
    pub kind: &'static str,
    /// The branch's stages up to the aggregator, if any.
    pub stages: Vec<PlannedStage>,
    /// The aggregator that consumes the events; the sink then receives its output.
    pub aggregator: Option<PlannedStage>,
    /// Stages after the aggregator, which process its emitted events.
    pub downstream: Vec<PlannedStage>,
    /// If set, this branch receives only the late events of the named sink, and nothing from the sources.
    pub late_of: Option<String>,
    /// Request settings of a network sink.
    pub delivery: DeliverySettings,
    /// Spool settings, if configured.
    pub spool: Option<SpoolChoice>,
    /// Built, not started.
    pub sink: AnySink,
}

impl Branch {
    /// The aggregating stage or summary sink that consumes the branch's events, if any.
    pub fn reducer(&self) -> Option<&dyn DynReducer> {
        match (self.aggregator(), &self.sink) {
            (Some(aggregator), _) => Some(aggregator),
            (None, AnySink::Summary(summary)) => Some(summary.as_ref()),
            (None, _) => None,
        }
    }

    /// Iterates in order over the stages that see source events, including the aggregator.
    pub fn input_stages(&self) -> impl Iterator<Item = &PlannedStage> {
        self.stages.iter().chain(&self.aggregator)
    }

    /// Returns the branch's aggregator, if any.
    pub fn aggregator(&self) -> Option<&dyn DynAggregator> {
        match &self.aggregator.as_ref()?.stage {
            Stage::Aggregator(aggregator) => Some(aggregator.as_ref()),
            Stage::Map(_) | Stage::Scan(_) => None,
        }
    }
}

/// Top-level settings of a pipeline file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RunSettings {
    /// Start at the end of the input if no position is saved (`start: now`).
    pub from_now: bool,
    /// Memory for events in flight, in bytes.
    pub memory: usize,
    /// Lanes; by default one per core.
    pub lanes: Option<usize>,
    /// How long a drain may take.
    pub shutdown: Duration,
    /// Set if no run follows a stop: how long the sources must be quiet before they end.
    pub final_stop: Option<Duration>,
    /// Retention of container trend samples; zero disables recording.
    pub trends: Duration,
    /// Listen address of the health and metrics API.
    pub api: Option<SocketAddr>,
}

impl RunSettings {
    /// The part of the memory for spooled events, which the network sinks share.
    pub fn spool_memory(&self) -> usize {
        self.memory / 4
    }

    /// The part of the memory for batches that are neither acknowledged nor spooled.
    pub fn batch_memory(&self) -> usize {
        self.memory - self.spool_memory()
    }
}

impl Default for RunSettings {
    fn default() -> Self {
        RunSettings {
            from_now: false,
            memory: 64 << 20,
            lanes: None,
            shutdown: Duration::from_secs(20),
            final_stop: None,
            trends: Duration::from_secs(7 * 24 * 60 * 60),
            api: None,
        }
    }
}

#[cfg(test)]
mod tests;
