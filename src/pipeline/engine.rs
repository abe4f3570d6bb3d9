//! The engine: lanes, sink threads, aggregation, backpressure and shutdown.
//!
//! * Only sources wait for the memory budget; lanes and sinks never do.
//! * The engine depends on no concrete kind of source, stage or sink.
//! * Shutdown follows the data: sources stop, lanes drain, sinks ack, and the checkpoint is written.

mod aggregate_queue;
mod aggregate_state;
mod checkpointer;
pub mod dlq_replay;
pub mod exit_code;
mod external_commits;
mod format_sample;
pub mod input_watch;
mod lane;
mod lane_totals;
mod leftovers;
mod open_sinks;
mod options;
mod partition_observer;
mod partition_state;
mod renamed_sources;
mod replay_filter;
mod run;
mod save_failure;
mod single_record;
mod sink_worker;
mod stage_runner;
mod state_dir;
mod state_owner;
mod stop_schedule;
pub mod tap;
mod threads;
mod trial;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::{Duration, Instant};

use crate::base::event::{BatchCounts, PartitionId};
use crate::base::telemetry::BranchCounters;
use crate::base::telemetry::account::Account;
use crate::base::telemetry::error_chain;
use crate::base::telemetry::health::SinkHealth;
use crate::pipeline::checkpoint::data_dir::DataDirError;
use crate::pipeline::checkpoint::snapshot::SavedPartition;
use crate::pipeline::checkpoint::{AckTracker, FlushRecord};
use crate::pipeline::plan::{Branch, PlannedStage};
use crate::pipeline::sinks::shared::SendError;
use crate::pipeline::sinks::shared::dead_letter::{DeadLetter, DeadLetters};
use crate::pipeline::sinks::shared::delivery::LastRetries;
use crate::pipeline::sinks::shared::delivery::spool::SpoolError;
use crate::pipeline::stages::watch::StepWatch;

pub use leftovers::{Leftover, ReloadLeftovers};
pub use options::{EngineOptions, Extent, Forwarding, Purpose, Reading, SinkErrors};
pub use run::run;
pub use single_record::RecordFilter;
pub use state_dir::{claim_pipeline_dirs, has_checkpoint};
pub use state_owner::{state_name, states_of_file};
pub use stop_schedule::StopSignal;
pub use trial::TrialPlan;

use external_commits::ExternalCommits;

use aggregate_state::{AggregateStore, PartitionDelta};
use checkpointer::{CheckpointError, Checkpointer};
use save_failure::SaveFailure;
use sink_worker::SinkHandle;
use stop_schedule::Arrivals;

/// Interval between resume points, and between checkpoints.
const CHECKPOINT_INTERVAL: Duration = Duration::from_secs(1);

/// Maximum number of distinct sync errors in the outcome.
const MAX_ERRORS: usize = 100;

/// How a run ended.
#[derive(Debug, Default)]
pub struct RunOutcome {
    /// Files and container logs that could not be read, or not to their end.
    pub unreadable: u64,
    /// The losses, faults and waiting events at its end.
    pub account: Account,
    /// Fatal errors, one line each.
    pub failed: Vec<String>,
    /// A source failed before it had opened its input.
    pub has_unstarted_source: bool,
    /// The reader of a sink's output closed the pipe.
    pub closed: bool,
    /// Events that are neither delivered nor in the spool of a network sink.
    pub undelivered: u64,
    /// Events that became dead letters.
    pub dead_letters: u64,
    /// Dead letters went to stderr, because there is no data directory.
    pub dead_letters_lost: bool,
    /// Everything that is not delivered, and where it is.
    pub leftovers: Vec<Leftover>,
    /// The next run reads all undelivered events again.
    pub can_replay: bool,
    /// No run follows, so the leftovers are lost.
    pub is_final: bool,
    /// Joined records that were split at their limit.
    pub split: u64,
    /// Name and counters of each branch.
    pub branches: Vec<(String, Arc<BranchCounters>)>,
}

impl RunOutcome {
    /// Merges a downstream run's outcome. Branch counters are already shared.
    fn merge(&mut self, downstream: RunOutcome) {
        self.failed.extend(downstream.failed);
        self.closed |= downstream.closed;
        self.dead_letters += downstream.dead_letters;
        self.undelivered += downstream.undelivered;
        self.leftovers.extend(downstream.leftovers);
    }
}

/// Hint for thread creation errors.
pub const THREADS: &str =
    "raise the limit on processes (`ulimit -u`, a container's `pids_limit`) or on memory";

/// Why a run could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error("data directory")]
    Store(#[from] DataDirError),
    /// The state that a file names belongs to another file.
    #[error(
        "the state `{name}` belongs to {owner}; choose another `name:`, or remove {} to take it over",
        record.display()
    )]
    NameTaken {
        /// The file's `name:`.
        name: String,
        /// The file that has used it.
        owner: String,
        /// Where that is recorded.
        record: PathBuf,
    },
    /// A sink cannot be opened.
    #[error("sink {name}")]
    Sink {
        /// Its name in the pipeline file.
        name: String,
        /// The underlying error.
        #[source]
        cause: SendError,
    },
    /// The spool of a sink cannot be used.
    #[error("sink {name}")]
    Spool {
        /// The sink's name in the pipeline file.
        name: String,
        /// The underlying error.
        #[source]
        cause: SpoolError,
    },
    /// The command requires a network sink.
    #[error("sink {name} is a local `{kind}` sink; dead letters can only be replayed to network sinks")]
    NotNetworkSink {
        /// Its name in the pipeline file.
        name: String,
        /// Its kind.
        kind: &'static str,
    },
    /// A thread could not be spawned.
    #[error("cannot start a thread; {}", THREADS)]
    Thread(#[source] std::io::Error),
    /// Spawning threads kept failing during the run.
    #[error("stopping because no new thread can be started; {}", THREADS)]
    ThreadLimit,
}

/// State shared by lanes, sinks and the checkpointer.
struct EngineState {
    started: Instant,
    options: EngineOptions,
    step_watch: StepWatch,
    tap: Arc<tap::Tap>,
    /// The run reads an aggregator's queue instead of the pipeline's sources.
    is_downstream: bool,
    stages: Vec<PlannedStage>,
    branches: Vec<Branch>,
    sinks: Vec<SinkHandle>,
    counters: Vec<Arc<BranchCounters>>,
    checkpointer: Option<Checkpointer>,
    aggregates: AggregateStore,
    saves_positions: bool,
    external_commits: ExternalCommits,
    dead_letters: DeadLetters,
    health: Vec<Arc<SinkHealth>>,
    remains: Remains,
    stopping: Stopping,
    save_failure: SaveFailure,
}

/// The events that a run has not delivered, for its outcome.
#[derive(Default)]
struct Remains {
    dead_letter_count: AtomicU64,
    /// Poison records, with their branch index, whose dead letters are not written yet.
    poison_records: Mutex<VecDeque<(usize, Vec<u8>)>>,
    /// The events that the sinks have left in their spools.
    spooled: Mutex<Vec<Leftover>>,
    /// The events in the spools of renamed or removed sinks.
    orphaned_spools: Vec<Leftover>,
    /// Failed syncs of acked events.
    sync_errors: Mutex<Vec<String>>,
}

/// How far a stop has come.
struct Stopping {
    is_requested: AtomicBool,
    arrivals: Arrivals,
    last_retries: OnceLock<LastRetries>,
    giving_up: AtomicBool,
}

impl Stopping {
    fn new(gives_up_at_once: bool) -> Stopping {
        Stopping {
            is_requested: AtomicBool::new(false),
            arrivals: Arrivals::default(),
            last_retries: OnceLock::new(),
            giving_up: AtomicBool::new(gives_up_at_once),
        }
    }
}

impl EngineState {
    /// It starts short, so that a process that is repeatedly killed within its first second still makes progress.
    fn checkpoint_interval(&self) -> Duration {
        CHECKPOINT_INTERVAL.min(self.started.elapsed() / 4)
    }

    /// Whether the next checkpoint is due.
    fn is_checkpoint_due(&self, last_saved: Instant) -> bool {
        last_saved.elapsed() >= self.checkpoint_interval()
    }

    /// Whether the supervising thread should save.
    fn is_save_due(&self, last_saved: Instant) -> bool {
        let is_allowed = |checkpointer: &Checkpointer| last_saved.elapsed() >= checkpointer.min_interval();
        self.is_checkpoint_due(last_saved) && self.checkpointer.as_ref().is_none_or(is_allowed)
            || self.external_commits.awaits_final_commit()
    }

    fn record_counts(&self, counts: &BatchCounts, bytes: u64) {
        let progress = &self.options.progress;
        progress.bytes.add(bytes);
        progress.records.add(counts.read);
        progress.unparsed.add(counts.unparsed);
        progress.misframed.add(counts.misframed);
        progress.truncated.add(counts.truncated);
        progress.split.add(counts.split);
        progress.type_misses.add(counts.type_misses);
        progress.implausible_times.add(counts.implausible_times);
        progress.redacted.add(counts.redacted);
        progress.evicted.add(counts.evicted);
        progress.untimed.add(counts.untimed);
        progress.record_period(counts.in_period, counts.outside_period);
    }

    /// Registers a partition with the checkpointer. Returns its saved state.
    fn register(
        &self,
        key: &str,
        tracker: &Arc<AckTracker>,
        delta: &Arc<PartitionDelta>,
        previous: Option<SavedPartition>,
    ) -> Option<SavedPartition> {
        self.checkpointer.as_ref()?.register(key, tracker, delta, previous)
    }

    /// Saves the start positions of new partitions before any of their events are sent. Otherwise a kill would cause
    /// duplicates.
    fn save_start_positions(&self) {
        if self.checkpointer.as_ref().is_some_and(Checkpointer::has_unsaved) {
            self.save();
        }
    }

    /// Number of sink state polls so far, for resume points.
    fn sink_polls(&self) -> u64 {
        self.checkpointer.as_ref().map_or(0, Checkpointer::sink_polls)
    }

    fn journal_flushes(&self, key: &str, flushes: &[FlushRecord]) {
        if let Some(checkpointer) = &self.checkpointer
            && let Err(error) = checkpointer.journal_flushes(key, flushes)
        {
            self.save_failure.report(format!("data directory: {}", error_chain(&error)));
        }
    }

    fn sync_journal(&self) {
        if let Some(Err(error)) = self.checkpointer.as_ref().map(Checkpointer::sync_journal) {
            self.save_failure.report(format!("data directory: {}", error_chain(&error)));
        }
    }

    /// Writes a dead letter. The event may be acked only afterwards.
    fn write_dead_letter(&self, letter: &DeadLetter<'_>) -> std::io::Result<()> {
        self.dead_letters.write_letter(letter)?;
        self.remains.dead_letter_count.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the dead letters of poison records. Lanes do not retry: on a write error the records stay queued and
    /// block checkpoints until they are written.
    fn write_poison_records(&self) -> std::io::Result<()> {
        let mut records = self.remains.poison_records.lock().unwrap_or_else(|e| e.into_inner());
        while let Some((branch, body)) = records.front() {
            self.write_dead_letter(&DeadLetter::new(&self.branches[*branch].name, body, "panic"))?;
            records.pop_front();
        }
        Ok(())
    }

    /// Dead-letters a poison record, or the `records` that a stage had buffered, in one branch or (`None`) in all.
    fn dead_letter_poison(
        &self,
        partition: &Arc<PartitionId>,
        line: &[u8],
        records: u64,
        branch: Option<usize>,
    ) {
        for (at, counters) in self.counters.iter().enumerate() {
            if branch.is_some_and(|branch| branch != at) {
                continue;
            }
            let stages = self.stages.iter().chain(&self.branches[at].stages);
            let redacted = stage_runner::redact(partition, line, stages);
            self.remains.poison_records.lock().unwrap_or_else(|e| e.into_inner()).push_back((at, redacted));
            counters.dead_lettered.add(records);
        }
        if let Err(error) = self.write_poison_records() {
            self.save_failure.report(format!("cannot write the dead letters: {error}"));
        }
        tracing::error!(partition = %partition.name, size = line.len(), "a stage panicked on this record; moving it to the dead letters");
    }

    /// Whether every event that a sink has spooled before `time` has left its spools.
    fn has_drained(&self, time: Instant) -> bool {
        self.counters.iter().zip(&self.health).all(|(counters, health)| {
            let is_idle = || {
                let counters = counters.snapshot();
                counters.in_flight + counters.spooled == 0
            };
            // Only a network sink has a time.
            health.drained_at().is_none_or(|drained_at| drained_at > time || is_idle())
        })
    }

    /// How long a closed partition waits for the spools before its final commit.
    fn commit_patience(&self) -> Duration {
        const AT_STOP: Duration = Duration::from_secs(3);

        if self.health.iter().any(|health| health.failing().is_some()) {
            Duration::ZERO
        } else if self.stopping.is_requested.load(Ordering::Relaxed) {
            AT_STOP
        } else {
            Duration::MAX
        }
    }

    fn save(&self) {
        let commits = self.external_commits.poll(self.commit_patience(), |time| self.has_drained(time));
        let is_awaited = self.external_commits.awaits_final_commit();
        self.health.iter().for_each(|health| health.is_awaited.store(is_awaited, Ordering::Relaxed));

        if self.checkpointer.is_none() && commits.is_empty() && self.aggregates.is_empty() {
            return;
        }
        // Dead letters are already acked, so they must be durable before any later position.
        if let Err(error) = self.write_poison_records() {
            return self.save_failure.report(format!("cannot write the dead letters: {error}"));
        }
        if let Err(error) = self.dead_letters.sync() {
            return self.report_failed_sync(format!("cannot write the dead letters: {error}"));
        }
        let saved = match &self.checkpointer {
            Some(checkpointer) => checkpointer.save(&self.branches, &self.aggregates),
            None => {
                self.aggregates.snapshot(&self.branches, None).publish(&self.branches);
                checkpointer::sync(&self.branches).map_err(Into::into)
            }
        };
        let Err(error) = saved else {
            self.save_failure.clear();
            return commits.publish();
        };
        let text = format!("cannot write the checkpoint: {}", error_chain(&error));
        match error {
            CheckpointError::Store(_) => self.save_failure.report(text),
            CheckpointError::Sink(_) => self.report_failed_sync(text),
        }
    }

    /// Reports that acked events could not be made durable. This fails the run even if a later sync succeeds, because
    /// the kernel may have discarded them.
    fn report_failed_sync(&self, text: String) {
        let mut errors = self.remains.sync_errors.lock().unwrap_or_else(|e| e.into_inner());
        if errors.len() < MAX_ERRORS && !errors.contains(&text) {
            errors.push(text.clone());
        }
        self.save_failure.report(text);
    }
}
