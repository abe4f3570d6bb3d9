//! Supervises a started run until its sources end, then drains it.
//!
//! * A source that fails ends the run, so that a service manager restarts it. With `once`, or of a finite source,
//!   only a panic does.
//! * A source that misses the shutdown deadline is abandoned: the batches it has sent are still delivered, and
//!   positions are saved.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError};
use std::sync::{Arc, PoisonError};
use std::time::{Duration, Instant};

use tokio::sync::watch;

use super::kill_marker::KillMarker;
use super::stop_steps::StopSteps;
use super::{DetachedRuntime, Lane, downstream};
use crate::base::telemetry::account::LossCause;
use crate::base::telemetry::health::SourceHealth;
use crate::base::telemetry::{error_chain, failpoint};
use crate::pipeline::engine::lane_totals;
use crate::pipeline::engine::sink_worker::SinkEnd;
use crate::pipeline::engine::tap::TapServer;
use crate::pipeline::engine::threads::ThreadLimitWatch;
use crate::pipeline::engine::{EngineState, Leftover, RunOutcome, StartError, aggregate_state};
use crate::pipeline::sinks::shared::{AnySink, SendError};
use crate::pipeline::sources::shared::SourceError;
use crate::pipeline::stages::watch::Moment;

/// The wait for a report during a stop, or while a source may ask for a final commit. Otherwise the next checkpoint ends it.
const TICK: Duration = Duration::from_millis(100);

/// How often steps without effect are reported. The first report waits this long, so that it knows more than the first events.
const WARNING_INTERVAL: Duration = Duration::from_secs(2);

/// A message to the supervising thread: a source or sink has ended, or the run is to stop.
pub(super) enum ThreadReport {
    StopRequested,
    Source(Arc<SourceHealth>, Result<(), SourceEnd>),
    Sink(usize, SinkEnd),
}

/// Why a source ended abnormally.
pub(super) enum SourceEnd {
    /// A finite source has not read all of its input.
    Incomplete(SourceError),
    Failed(SourceError),
    Panicked(String),
}

/// A started run, owned by the supervising thread.
pub(super) struct Supervisor<'a> {
    pub(super) stop: &'a watch::Sender<bool>,
    pub(super) steps: StopSteps,
    pub(super) saved_at: Instant,
    /// When the steps without effect were last reported; `None` if the run ends by itself, and so can judge all of its input.
    pub(super) warned_at: Option<Instant>,
    pub(super) outcome: RunOutcome,
    pub(super) reported: Receiver<ThreadReport>,
    /// Sources that have not ended.
    pub(super) sources: usize,
    /// Sink threads that have not ended.
    pub(super) sinks: usize,
    pub(super) lanes: Vec<Lane>,
    pub(super) downstream_outcomes: downstream::Outcomes,
    pub(super) tap_server: Option<TapServer>,
    pub(super) kill_marker: Option<KillMarker>,
    pub(super) shared: Arc<EngineState>,
    /// The last field, so that it is dropped after the sinks that use it.
    pub(super) runtime: DetachedRuntime,
}

impl Supervisor<'_> {
    /// Waits until the sources have ended or run out of time.
    pub(super) fn supervise(&mut self) {
        let handle = self.runtime.handle();
        let mut thread_limit = ThreadLimitWatch::new(&handle);
        while self.sources > 0 && !self.sources_timed_out() {
            match self.reported.recv_timeout(self.time_to_tick()) {
                Ok(ThreadReport::Source(health, result)) => self.source_ended(&health, result),
                Ok(ThreadReport::Sink(at, ended)) => self.sink_ended(at, ended),
                Ok(ThreadReport::StopRequested) | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            if !*self.stop.borrow() && thread_limit.poll_exhausted() {
                self.outcome.failed.push(StartError::ThreadLimit.to_string());
                self.stop.send_replace(true);
            }
            if self.warned_at.is_some_and(|at| at.elapsed() >= WARNING_INTERVAL) {
                self.shared.step_watch.log_warnings(Moment::During);
                self.warned_at = Some(Instant::now());
            }
            self.tick();
        }
        if self.sources > 0 {
            // Their batches are still delivered and positions saved. The sources end with the process.
            let late = format!("{} of the sources did not stop in time and were abandoned", self.sources);
            self.outcome.failed.push(late);
        }
    }

    /// Finishes the lanes, the sinks and the downstream runs, in this order, and saves the last checkpoint.
    pub(super) fn drain(mut self) -> RunOutcome {
        let mut totals = Vec::new();
        for (thread, runner) in self.lanes.drain(..) {
            let ended = if self.sources == 0 { thread.join().ok() } else { runner.close() };
            totals.push(ended.unwrap_or_else(|| {
                self.outcome.failed.push("a lane panicked".to_owned());
                self.shared.branches.iter().map(|_| None).collect()
            }));
        }
        failpoint::point("lanes-done");
        self.steps.end_input(&self.shared);
        self.shared.sinks.iter().for_each(|sink| sink.close());
        // A blocked write, as on a hung mount, holds up this loop beyond `shutdown`.
        while self.sinks > 0 {
            match self.reported.recv_timeout(TICK) {
                Ok(ThreadReport::Sink(at, ended)) => self.sink_ended(at, ended),
                Ok(ThreadReport::Source(..) | ThreadReport::StopRequested)
                | Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => break,
            }
            self.tick();
        }
        failpoint::point("sinks-done");
        let (shared, mut outcome) = (&self.shared, self.outcome);
        for (name, error) in lane_totals::finish(&shared.branches, totals) {
            match error {
                SendError::Closed { .. } => outcome.closed = true,
                error => outcome.failed.push(format!("sink {name}: {}", error_chain(&error))),
            }
        }
        outcome.is_final = self.steps.is_final();
        if outcome.is_final {
            shared.aggregates.last_input_ended();
        } else {
            // A stopped run may have unread input, so its windows stay open for the next run.
            shared.aggregates.input_ended(*self.stop.borrow() && shared.checkpointer.is_some());
        }
        shared.save();
        for (name, error) in aggregate_state::close(&shared.branches, &self.runtime.handle()) {
            outcome.failed.push(format!("sink {name}: {}", error_chain(&error)));
        }
        for downstream in self.downstream_outcomes.lock().unwrap_or_else(PoisonError::into_inner).drain(..) {
            // Remove the events that the downstream run delivered from the checkpoint.
            shared.save();
            outcome.merge(downstream);
        }
        shared.step_watch.log_warnings(Moment::End);
        outcome.failed.append(&mut shared.remains.sync_errors.lock().unwrap_or_else(PoisonError::into_inner));
        let unsaved = shared.save_failure.take().filter(|error| !outcome.failed.contains(error));
        outcome.failed.extend(unsaved);
        outcome.dead_letters += shared.remains.dead_letter_count.load(Ordering::Relaxed);
        outcome.leftovers.append(&mut shared.remains.spooled.lock().unwrap_or_else(PoisonError::into_inner));
        outcome.dead_letters_lost = outcome.dead_letters > 0 && shared.checkpointer.is_none();
        for (branch, counters) in shared.branches.iter().zip(&shared.counters) {
            // A file that cannot be written needs a person, even if its events are safe.
            if let AnySink::Sink(_) = branch.sink {
                outcome.undelivered += counters.spooled.get();
            }
        }
        // A downstream run shares its counters with the upstream run.
        if !shared.is_downstream {
            outcome.undelivered += outcome.branches.iter().map(|(_, c)| c.in_flight.get()).sum::<u64>();
            outcome.undelivered += shared.aggregates.lost_events();
            add_leftover_events(&mut outcome, shared);
            outcome.leftovers.extend(shared.remains.orphaned_spools.iter().cloned());
            outcome.leftovers.extend(self.steps.take_leftovers(shared));
            if outcome.is_final {
                add_final_losses(&mut outcome, shared);
            }
        }
        outcome.split = shared.options.progress.split.get();
        outcome.unreadable = shared.options.progress.read.failed.get();
        outcome.account = shared.options.progress.to_account();
        // Once the directory is unlocked, the socket and the marker belong to the next run.
        drop((self.tap_server, self.kill_marker));
        if let Some(checkpointer) = &shared.checkpointer {
            checkpointer.release();
        }
        outcome
    }

    fn source_ended(&mut self, health: &SourceHealth, result: Result<(), SourceEnd>) {
        self.sources -= 1;
        let (cause, ends_run) = match result {
            Ok(()) => return health.set_failure(None),
            Err(SourceEnd::Incomplete(error))
                if !self.shared.options.ends_by_itself() && self.sources > 0 =>
            {
                let failure = format!("source {}: {}", health.name(), error_chain(&error));
                tracing::warn!("{failure}");
                self.outcome.failed.push(failure);
                self.shared.options.progress.read.failed.add(1);
                return health.set_failure(None);
            }
            Err(SourceEnd::Incomplete(error)) => (error_chain(&error), false),
            Err(SourceEnd::Failed(error)) => (error_chain(&error), !self.shared.options.ends_by_itself()),
            Err(SourceEnd::Panicked(text)) => (format!("panicked: {text}"), true),
        };

        self.outcome.has_unstarted_source |= health.is_starting();
        self.outcome.failed.push(format!("source {}: {cause}", health.name()));
        health.set_failure(Some(cause));
        if ends_run {
            self.stop.send_replace(true);
        }
    }

    fn sink_ended(&mut self, at: usize, ended: SinkEnd) {
        self.sinks -= 1;
        match ended {
            SinkEnd::Done => return,
            SinkEnd::Closed => self.outcome.closed = true,
            SinkEnd::Failed(error) => {
                let name = &self.shared.branches[at].name;
                self.outcome.failed.push(format!("sink {name}: {}", error_chain(&error)));
            }
        }
        self.stop.send_replace(true);
    }

    /// Whether the sources have run out of time to stop. A downstream run has no deadline, because its source ends with
    /// the upstream run.
    fn sources_timed_out(&self) -> bool {
        !self.shared.is_downstream && self.steps.is_overdue()
    }

    fn time_to_tick(&self) -> Duration {
        if *self.stop.borrow() || !self.shared.external_commits.is_unused() {
            return TICK;
        }
        self.shared.checkpoint_interval().saturating_sub(self.saved_at.elapsed()).max(TICK)
    }

    /// Advances a stop, and saves a checkpoint that is due.
    fn tick(&mut self) {
        self.shared.options.progress.observe_sinks(Instant::now());
        if *self.stop.borrow() {
            self.steps.advance(&self.shared, self.sources > 0);
        }
        if self.shared.is_save_due(self.saved_at) {
            self.shared.save();
            self.saved_at = Instant::now();
        }
    }
}

/// Adds the events that are outside the spools.
fn add_leftover_events(outcome: &mut RunOutcome, shared: &EngineState) {
    for (sink, counters) in &outcome.branches {
        let events = counters.in_flight.get();
        // Events for a closed pipe do not count as undelivered.
        if events > 0 && !outcome.closed {
            outcome.leftovers.push(Leftover::Undelivered { sink: sink.clone(), events });
        }
    }

    let events = shared.aggregates.queued_events();
    if events > 0 && !outcome.closed {
        outcome.leftovers.push(Leftover::Queued { events });
    }
}

/// Adds the other records that the destinations lack, including those of earlier runs with this data directory.
fn add_final_losses(outcome: &mut RunOutcome, shared: &EngineState) {
    let events = shared.dead_letters.count().unwrap_or(outcome.dead_letters);
    if events > 0 {
        outcome.leftovers.push(Leftover::DeadLetters { events });
    }

    for (sink, health) in shared.options.progress.sinks.get().into_iter().flatten() {
        let events = health.spool_dropped.get();
        if events > 0 {
            outcome.leftovers.push(Leftover::Dropped { sink: sink.clone(), events });
        }
    }

    let account = shared.options.progress.to_account();
    if account.has_losses() {
        let losses =
            account.losses.into_iter().filter(|loss| !matches!(loss.cause, LossCause::DeadLetters(_)));
        outcome.leftovers.extend(losses.map(Leftover::Lost));
    }
}
