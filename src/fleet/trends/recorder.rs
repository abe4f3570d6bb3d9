//! Records samples of the containers that `mcpp run` follows, for `mcpp metrics --duration`.
//!
//! * The recorder runs on its own thread, outside the pipeline. Any failure is retried a minute later.
//! * Containers are sampled as in `mcpp status`; tool call counts come from the pipeline's checkpoint.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::path::PathBuf;
use std::thread::JoinHandle;
use std::time::Duration;

use tokio::sync::oneshot;

use crate::event::SECOND;
use crate::platform::discovery::{EngineChoice, Environment, find};
use crate::platform::health::{Thresholds, ToolCalls};
use crate::platform::select::{ResolvedSelection, Selection};
use crate::platform::status_collector::StatusCollector;
use crate::platform::{Client, Deployment};

use super::super::deployments;
use super::super::engine_flags::runtime;
use super::tool_counts;
use super::tools::ToolsByDeployment;
use super::trend_sample::{TrendSample, now};
use super::trend_store::{self, STEP};

/// Delay before the first sample, so that containers are discovered and counting has started.
const INITIAL_DELAY: Duration = Duration::from_secs(10);

/// Records samples until dropped.
pub(in crate::cli) struct TrendRecorder {
    stop: Option<oneshot::Sender<()>>,
    thread: Option<JoinHandle<()>>,
}

/// The containers to sample and the location of the samples.
pub(in crate::cli) struct RecorderState {
    /// The pipeline's directory.
    pub(in crate::cli) home: PathBuf,
    /// The pipeline's name.
    pub(in crate::cli) pipeline: String,
    /// How long samples are kept.
    pub(in crate::cli) retention: Duration,
    /// The containers that its sources follow.
    pub(in crate::cli) containers: Vec<(EngineChoice, Selection)>,
}

impl TrendRecorder {
    /// Starts the recorder thread.
    pub(in crate::cli) fn start(state: RecorderState) -> TrendRecorder {
        let (stop, stopped) = oneshot::channel::<()>();
        let work = move || {
            let Ok(runtime) = runtime() else { return };
            runtime.block_on(async {
                tokio::select! {
                    // A message and a dropped sender both mean stop.
                    _ = stopped => {}
                    never = state.run() => match never {},
                }
            });
        };
        let thread = std::thread::Builder::new().name("trends".to_owned()).spawn(work);
        TrendRecorder { stop: Some(stop), thread: thread.ok() }
    }
}

impl Drop for TrendRecorder {
    fn drop(&mut self) {
        drop(self.stop.take());
        if let Some(thread) = self.thread.take() {
            drop(thread.join());
        }
    }
}

impl RecorderState {
    async fn run(self) -> Infallible {
        let mut watched: Vec<RecordedContainers> =
            self.containers.iter().map(RecordedContainers::new).collect();
        tokio::time::sleep(INITIAL_DELAY).await;
        loop {
            let time = now().div_euclid(STEP) * STEP;
            let (mut rows, mut reachable) = (Vec::new(), false);
            for one in &mut watched {
                let found = one.sample(&self, time).await;
                reachable |= found.is_some();
                rows.extend(found.into_iter().flatten());
            }
            if reachable && let Err(cause) = trend_store::append(&self.home, time, &rows, self.retention) {
                tracing::warn!(%cause, "cannot record container trends");
            }
            let next = (time + STEP - now()).clamp(1, STEP);
            tokio::time::sleep(Duration::from_secs(next.unsigned_abs())).await;
        }
    }
}

/// The selected containers of one container engine.
struct RecordedContainers {
    engine_choice: EngineChoice,
    choice: ResolvedSelection,
    engine: Option<(Client, StatusCollector)>,
    /// Per-container call totals of recent polls, oldest first. Health depends on the recent error rate.
    history: VecDeque<HashMap<String, ToolCalls>>,
}

impl RecordedContainers {
    fn new((wanted, selection): &(EngineChoice, Selection)) -> RecordedContainers {
        RecordedContainers {
            engine_choice: wanted.clone(),
            choice: selection.to_matcher(),
            engine: None,
            history: VecDeque::new(),
        }
    }

    /// Samples the containers. Returns `None` if the container engine is unreachable, which the source already reports.
    async fn sample(&mut self, state: &RecorderState, time: i64) -> Option<Vec<TrendSample>> {
        let limits = Thresholds::default();
        if self.engine.is_none() {
            let client = find(&self.engine_choice, &Environment::current()).await.ok()?;
            let collector = StatusCollector::start(&client, limits).await;
            self.engine = Some((client, collector));
        }
        let (client, collector) = self.engine.as_mut()?;
        let Ok(all) = client.containers(false).await else {
            self.engine = None;
            return None;
        };
        let chosen = deployments::filter_selected(all, &self.choice);
        let counted =
            tool_counts::load_saved(&state.home, &state.pipeline, &chosen.iter().collect::<Vec<_>>());
        let tools = ToolsByDeployment::from_snapshot(&counted);
        let count = |one: &Deployment| {
            let own = tools.get(&one.name)?;
            let whole = |number: Option<f64>| number.unwrap_or(0.0) as u64;
            Some((one.id.clone(), ToolCalls::new(whole(own.calls()), whole(own.errors()))))
        };
        self.history.push_back(chosen.iter().filter_map(count).collect());
        while self.history.len() as i64 > limits.tool_window / (STEP * SECOND) + 1 {
            self.history.pop_front();
        }
        let recent = recent_increase(&self.history);
        let statuses = collector.collect(chosen, false, async { Some(recent) }).await;
        let machine = collector.machine();
        let row = |one| TrendSample::from_status(time, one, machine, tools.get(&one.deployment.name));
        Some(statuses.iter().map(row).collect())
    }
}

/// Returns each container's increase from its oldest poll to the latest one.
fn recent_increase(history: &VecDeque<HashMap<String, ToolCalls>>) -> HashMap<String, ToolCalls> {
    let last = history.back().into_iter().flatten();
    let since = last.map(|(id, now)| {
        let then = history.iter().find_map(|then| then.get(id)).copied().unwrap_or_default();
        let calls = now.calls.saturating_sub(then.calls);
        (id.clone(), ToolCalls::new(calls, now.errors.saturating_sub(then.errors)))
    });
    since.collect()
}
