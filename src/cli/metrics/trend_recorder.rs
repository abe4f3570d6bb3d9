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
const FIRST: Duration = Duration::from_secs(10);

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
    pub(in crate::cli) keep: Duration,
    /// The containers that its sources follow.
    pub(in crate::cli) containers: Vec<(EngineChoice, Selection)>,
}

impl TrendRecorder {
    /// Starts the recorder thread.
    pub(in crate::cli) fn start(what: RecorderState) -> TrendRecorder {
        let (stop, stopped) = oneshot::channel::<()>();
        let work = move || {
            let Ok(runtime) = runtime() else { return };
            runtime.block_on(async {
                tokio::select! {
                    // A message and a dropped sender both mean stop.
                    _ = stopped => {}
                    never = what.go_on() => match never {},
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
    async fn go_on(self) -> Infallible {
        let mut watched: Vec<RecordedContainers> =
            self.containers.iter().map(RecordedContainers::new).collect();
        tokio::time::sleep(FIRST).await;
        loop {
            let time = now().div_euclid(STEP) * STEP;
            let (mut rows, mut answers) = (Vec::new(), false);
            for one in &mut watched {
                let found = one.look(&self, time).await;
                answers |= found.is_some();
                rows.extend(found.into_iter().flatten());
            }
            if answers && let Err(cause) = trend_store::add(&self.home, time, &rows, self.keep) {
                tracing::warn!(%cause, "cannot record container trends");
            }
            let next = (time + STEP - now()).clamp(1, STEP);
            tokio::time::sleep(Duration::from_secs(next.unsigned_abs())).await;
        }
    }
}

/// The selected containers of one container engine.
struct RecordedContainers {
    wanted: EngineChoice,
    choice: ResolvedSelection,
    engine: Option<(Client, StatusCollector)>,
    /// Per-container call totals of recent polls, oldest first. Health depends on the recent error rate.
    past: VecDeque<HashMap<String, ToolCalls>>,
}

impl RecordedContainers {
    fn new((wanted, selection): &(EngineChoice, Selection)) -> RecordedContainers {
        RecordedContainers {
            wanted: wanted.clone(),
            choice: selection.to_choice(),
            engine: None,
            past: VecDeque::new(),
        }
    }

    /// Samples the containers. Returns `None` if the container engine is unreachable, which the source already reports.
    async fn look(&mut self, whose: &RecorderState, time: i64) -> Option<Vec<TrendSample>> {
        let limits = Thresholds::default();
        if self.engine.is_none() {
            let client = find(&self.wanted, &Environment::here()).await.ok()?;
            let survey = StatusCollector::start(&client, limits).await;
            self.engine = Some((client, survey));
        }
        let (client, survey) = self.engine.as_mut()?;
        let Ok(all) = client.containers(false).await else {
            self.engine = None;
            return None;
        };
        let chosen = deployments::pick(all, &self.choice);
        let counted = tool_counts::saved(&whose.home, &whose.pipeline, &chosen.iter().collect::<Vec<_>>());
        let tools = ToolsByDeployment::of(&counted);
        let count = |one: &Deployment| {
            let own = tools.get(&one.name)?;
            let whole = |number: Option<f64>| number.unwrap_or(0.0) as u64;
            Some((one.id.clone(), ToolCalls { calls: whole(own.calls()), errors: whole(own.errors()) }))
        };
        self.past.push_back(chosen.iter().filter_map(count).collect());
        while self.past.len() as i64 > limits.tool_window / (STEP * SECOND) + 1 {
            self.past.pop_front();
        }
        let lately = lately(&self.past);
        let seen = survey.look(chosen, false, async { Some(lately) }).await;
        let machine = survey.machine();
        let row = |one| TrendSample::of(time, one, machine, tools.get(&one.deployment.name));
        Some(seen.iter().map(row).collect())
    }
}

/// Returns each container's increase from its oldest poll to the latest one.
fn lately(past: &VecDeque<HashMap<String, ToolCalls>>) -> HashMap<String, ToolCalls> {
    let last = past.back().into_iter().flatten();
    let since = last.map(|(id, now)| {
        let then = past.iter().find_map(|then| then.get(id)).copied().unwrap_or_default();
        let calls = now.calls.saturating_sub(then.calls);
        (id.clone(), ToolCalls { calls, errors: now.errors.saturating_sub(then.errors) })
    });
    since.collect()
}
