//! Tool call counts of deployments, taken from a running pipeline if possible, else from their logs.
//!
//! * A running pipeline's counts survive log rotation. Those of a stopped pipeline are stale and ignored.
//! * A pipeline's counts apply only to containers whose position it has saved, not to namesakes on another container
//!   engine. Those of a template's one-call containers apply to its stand-in.

use std::collections::{BTreeMap, BTreeSet, HashSet};
use std::path::{Path, PathBuf};

use serde_json::json;

use mcpp::base::event::Nanos;
use mcpp::base::metrics::MetricsSnapshot;
use mcpp::base::sorting::IntoMap as _;
use mcpp::base::telemetry::error_chain;
use mcpp::containers::Deployment;
use mcpp::containers::deployment::TEMPLATE;
use mcpp::pipeline::checkpoint::data_dir;
use mcpp::pipeline::stages::metrics::{saved_templates, saved_tools};

use super::tool_metrics::deployment_of;
use mcpp::containers::discovery::EngineChoice;
use mcpp::read::{LastMetrics, LogRequest, backend_source};

/// Requests the logs of these deployments from `since`, to count their tool calls in `last`.
pub fn request_logs(
    engine: &EngineChoice,
    deployments: &[Deployment],
    since: Option<Nanos>,
    last: &LastMetrics,
) -> LogRequest {
    LogRequest::new("metrics", backend_source(engine, since, source_settings(deployments))).count_tools(last)
}

/// The settings of a `docker` source that reads exactly these deployments.
pub fn source_settings(deployments: &[Deployment]) -> serde_json::Value {
    json!({ "targets": Vec::from_iter(deployments.iter().map(|one| format!("id:{}", one.id))) })
}

/// Counts from the checkpoints of running pipelines.
#[derive(Default)]
pub struct SavedCounts {
    /// The output of their `metrics` stages.
    pub counted: MetricsSnapshot,
    /// Names of the pipelines, by deployment.
    pub pipeline_by_deployment: BTreeMap<String, String>,
}

impl SavedCounts {
    /// Loads the counts of `deployments` from those of the pipeline directories `homes` that are in use.
    pub fn load(homes: &[(String, PathBuf)], deployments: &[Deployment]) -> SavedCounts {
        let mut all = SavedCounts::default();
        for (name, home) in running(homes) {
            let left: Vec<&Deployment> = deployments
                .iter()
                .filter(|one| !all.pipeline_by_deployment.contains_key(&one.scoped_name()))
                .collect();
            let counted = load_saved(home, name, &left);
            all.pipeline_by_deployment
                .extend(deployment_names(&counted).into_iter().map(|one| (one, name.clone())));
            all.counted.merge(counted);
        }
        all
    }
}

fn running(homes: &[(String, PathBuf)]) -> impl Iterator<Item = &(String, PathBuf)> {
    homes.iter().filter(|(name, home)| data_dir::is_running(home, name))
}

/// The stand-ins of the templates whose one-call containers a running pipeline has counted. The container engine shows
/// them only during a call.
pub fn counted_stand_ins(homes: &[(String, PathBuf)]) -> Vec<Deployment> {
    let mut templates = BTreeSet::new();
    for saved in running(homes).filter_map(|(name, home)| data_dir::peek(home, name).ok()?) {
        saved.folds.values().for_each(|totals| templates.extend(saved_templates(&totals.get())));
    }
    let stand_in = |name: &String| Deployment::stand_in(name, vec![(TEMPLATE.to_owned(), name.clone())]);
    templates.iter().map(stand_in).collect()
}

/// Loads a pipeline's checkpointed tool metrics for those of `deployments` that it reads.
pub fn load_saved(home: &Path, pipeline: &str, deployments: &[&Deployment]) -> MetricsSnapshot {
    let saved = data_dir::peek(home, pipeline).unwrap_or_else(|error| {
        tracing::warn!("cannot read the saved counts of pipeline {pipeline}: {}", error_chain(&error));
        None
    });
    let saved = saved.unwrap_or_default();
    let read: HashSet<&str> = saved.partitions.keys().filter_map(|key| key.rsplit('/').next()).collect();
    let counted = deployments.iter().filter(|one| read.contains(&*one.id) || one.is_stand_in());
    let mut left: HashSet<String> = counted.map(|one| one.scoped_name()).collect();
    let is_wanted = |id: &str| deployments.iter().any(|one| one.id == id);
    let mut all = MetricsSnapshot::default();
    // Two sinks may count the same deployment; use the first.
    for aggregator in saved.folds.into_map().values() {
        let Some(mut counted) = saved_tools(&aggregator.get(), is_wanted) else { continue };
        for family in &mut counted.families {
            family.series.retain(|one| deployment_of(one).is_some_and(|name| left.contains(&name)));
        }
        let names = deployment_names(&counted);
        left.retain(|name| !names.contains(name));
        all.merge(counted);
    }
    all
}

/// Returns the deployment names that occur in the metrics.
fn deployment_names(metrics: &MetricsSnapshot) -> BTreeSet<String> {
    let series = metrics.families.iter().flat_map(|family| &family.series);
    series.filter_map(deployment_of).collect()
}
