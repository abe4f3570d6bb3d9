//! Records samples of the containers that `mcpp run` follows, for `mcpp metrics --duration`.
//!
//! * The recorder runs on its own thread, outside the pipeline. Any failure is retried a minute later.
//! * Containers are sampled as in `mcpp status`; tool call counts come from the pipeline's checkpoint.

use std::collections::{HashMap, VecDeque};
use std::convert::Infallible;
use std::io;
use std::path::PathBuf;
use std::time::Duration;

use tokio::time::Instant;

use super::sample::{TrendSample, now};
use super::store::{self, STEP};
use crate::event::SECOND;
use crate::fleet::tool_counts;
use crate::fleet::tool_metrics::ToolsByDeployment;
use crate::fleet::watch::{EngineWatch, WatchSettings};
use crate::fleet::worker::Worker;
use crate::platform::Deployment;
use crate::platform::discovery::EngineChoice;
use crate::platform::health::{Thresholds, ToolCalls};
use crate::platform::select::Selection;

/// Delay before the first sample, so that containers are discovered and counting has started.
const INITIAL_DELAY: Duration = Duration::from_secs(10);

/// The containers to sample and the location of the samples.
pub struct TrendRecorder {
    /// The pipeline's directory.
    pub home: PathBuf,
    /// The pipeline's name.
    pub pipeline: String,
    /// How long samples are kept.
    pub retention: Duration,
    /// The containers that its sources follow.
    pub containers: Vec<(EngineChoice, Selection)>,
}

impl TrendRecorder {
    /// Records samples until the result is dropped.
    pub fn start(self) -> io::Result<Worker> {
        Worker::start("trends", async move || match self.run().await {})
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
    /// Per-container call totals of recent polls, oldest first. Health depends on the recent error rate.
    history: VecDeque<HashMap<String, ToolCalls>>,
}

impl RecordedContainers {
    fn new((wanted, selection): &(EngineChoice, Selection)) -> RecordedContainers {
        let selection = selection.to_matcher();
        // The watch polls only on request, at each full minute.
        let settings = WatchSettings::new(Duration::MAX, move |one| selection.matches(one));
        RecordedContainers { watch: EngineWatch::start(wanted.clone(), settings), history: VecDeque::new() }
    }

    /// Samples the containers. Returns `None` if the container engine is unreachable, which the source already reports.
    async fn sample(&mut self, state: &TrendRecorder, time: i64) -> Option<Vec<TrendSample>> {
        let limits = Thresholds::default();
        self.watch.refresh();
        self.watch.wait_for_poll(Some(Instant::now())).await;
        let chosen = self.watch.state().deployments();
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
        let (poll, machine) =
            (self.watch.to_poll(|one| recent.get(&one.id).copied()), self.watch.state().machine);
        let row = |one| TrendSample::from_status(time, one, machine, tools.get(&one.deployment.name));
        poll.has_succeeded().then(|| poll.statuses.iter().map(row).collect())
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
