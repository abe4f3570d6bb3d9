//! Records samples of the containers that a pipeline or a monitor follows, for `mcpp metrics --duration`.
//!
//! * The recorder runs on its own thread, outside the pipeline. Any failure is retried a minute later.
//! * Containers are sampled as in `mcpp status`, with the firing alerts; tool call counts come from the pipeline's checkpoint.

use std::collections::HashMap;
use std::convert::Infallible;
use std::path::{Path, PathBuf};
use std::time::Duration;

use tokio::time::Instant;

use super::sample::{TrendSample, now};
use super::store::{self, STEP};
use crate::watch::fleet::tool_metrics::ToolsByDeployment;
use crate::watch::fleet::{monitors, tool_counts};
use crate::watch::health::{DeploymentHealth, Facts, HealthSettings, HealthState};
use crate::watch::polls::{EngineWatch, WatchSettings};
use mcpp::base::event::{ServerId, unix_now};
use mcpp::base::net::worker::Worker;
use mcpp::containers::discovery::EngineChoice;
use mcpp::containers::select::Selection;
use mcpp::mcp::calls::counts::{Emitter, ToolCounts};
use mcpp::pipeline::plan::Plan;

/// Delay before the first sample, so that containers are discovered and counting has started.
const INITIAL_DELAY: Duration = Duration::from_secs(10);

/// The containers to sample and the location of the samples.
pub struct TrendRecorder {
    /// The pipeline's directory.
    home: PathBuf,
    /// The pipeline's name.
    pipeline: String,
    /// How long samples are kept.
    retention: Duration,
    /// The containers that its sources follow.
    containers: Vec<(EngineChoice, Selection)>,
}

impl TrendRecorder {
    /// Records samples in `home` until the result is dropped, if the plan follows containers and keeps trends.
    pub fn start(plan: &Plan, home: &Path) -> Option<Worker> {
        let followed = plan.sources.iter().filter_map(|source| source.containers());
        let recorder = TrendRecorder {
            home: home.to_owned(),
            pipeline: plan.name.clone(),
            retention: plan.run.trends,
            containers: followed.map(|(wanted, selection)| (wanted.clone(), selection.clone())).collect(),
        };
        if recorder.containers.is_empty() || recorder.retention.is_zero() {
            return None;
        }

        let started = Worker::start("trends", async move || match recorder.run().await {});
        started.inspect_err(|cause| tracing::warn!(%cause, "cannot record container trends")).ok()
    }

    async fn run(self) -> Infallible {
        tokio::time::sleep(INITIAL_DELAY).await;
        let mut watched: Vec<RecordedContainers> =
            self.containers.iter().map(RecordedContainers::new).collect();

        loop {
            let time = now().div_euclid(STEP) * STEP;
            let (mut rows, mut reachable) = (Vec::new(), false);
            for one in &mut watched {
                let found = one.sample(&self, time).await;
                reachable |= found.is_some();
                rows.extend(found.into_iter().flatten());
            }
            if reachable && let Err(cause) = store::append(&self.home, time, &rows, self.retention) {
                tracing::warn!(%cause, "cannot record container trends");
            }
            let next = (time + STEP - now()).clamp(1, STEP);
            tokio::time::sleep(Duration::from_secs(next.unsigned_abs())).await;
        }
    }
}

/// The selected containers of one container engine.
struct RecordedContainers {
    watch: EngineWatch,
    health: HealthState,
    /// The calls and errors of each deployment at the previous sample.
    totals: HashMap<ServerId, [u64; 2]>,
}

impl RecordedContainers {
    fn new((wanted, selection): &(EngineChoice, Selection)) -> RecordedContainers {
        let selection = selection.to_matcher();
        // The watch polls only on request, at each full minute.
        let settings = WatchSettings::new(Duration::MAX, move |one| selection.matches(one));
        let watch = EngineWatch::start(wanted.clone(), settings);
        RecordedContainers { watch, health: HealthState::default(), totals: HashMap::new() }
    }

    /// Samples the containers. Returns `None` if the container engine is unreachable, which the source already reports.
    async fn sample(&mut self, state: &TrendRecorder, time: i64) -> Option<Vec<TrendSample>> {
        self.watch.refresh();
        self.watch.wait_for_poll(Some(Instant::now())).await;
        let chosen = self.watch.state().deployments();
        let counted =
            tool_counts::load_saved(&state.home, &state.pipeline, &chosen.iter().collect::<Vec<_>>());
        let tools = ToolsByDeployment::from_snapshot(&counted);
        let (now, polls, settings) = (unix_now(), [self.watch.to_poll()], HealthSettings::default());
        let totals = chosen.iter().filter_map(|one| {
            let own = tools.get(&one.scoped_name())?;
            Some((
                polls[0].id_of(one),
                [own.calls(), own.errors()].map(|number| number.unwrap_or(0.0) as u64),
            ))
        });
        let before = std::mem::replace(&mut self.totals, totals.collect());
        for (name, total) in &self.totals {
            let [calls, errors] =
                [0, 1].map(|at| total[at].saturating_sub(before.get(name).unwrap_or(total)[at]));
            // The totals do not say whose mistake an error was, so no tool counts as failing.
            let counts = ToolCounts { calls, rejected: errors, ..ToolCounts::default() };
            self.health.activity.add(
                now,
                &Emitter { deployment: name.clone(), ..Emitter::default() },
                "",
                &counts,
                false,
            );
        }
        self.health.update(&polls, now, &settings);
        let mut all = Facts { now, settings: &settings, state: &self.health, engines: &polls }.deployments();
        // The monitor also probes the servers, and reads their logs.
        if let Some(data_dir) = state.home.parent() {
            monitors::add_findings(&monitors::read(data_dir, now).alerts, &mut all);
        }
        let row = |one: &DeploymentHealth| {
            TrendSample::new(time, &one.deployment, Some(one), tools.get(&one.deployment.scoped_name()))
        };
        polls[0].has_succeeded().then(|| all.iter().map(row).collect())
    }
}
