//! The engine: lanes, sink threads, aggregation, backpressure and shutdown.
//!
//! * Only sources wait for the memory budget; lanes and sinks never do.
//! * The engine depends on no concrete kind of source, stage or sink.
//! * Shutdown follows the data: sources stop, lanes drain, sinks ack, and the checkpoint is written.

mod aggregate_queue;
mod aggregate_state;
mod checkpointer;
mod dlq_replay;
mod dry_run;
mod external_commits;
mod lane;
mod lane_totals;
mod open_sinks;
mod partition_observer;
mod partition_state;
mod record_filter;
mod replay_filter;
mod run;
mod shutdown;
mod sink_worker;
mod stage_runner;
mod state_dir;
mod threads;

use std::collections::VecDeque;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use crate::checkpoint::data_dir::DataDirError;
use crate::checkpoint::snapshot::SavedPartition;
use crate::checkpoint::{AckTracker, FlushRecord};
use crate::event::{BatchCounts, PartitionId};
use crate::output::SendError;
use crate::output::dead_letter::{DeadLetter, DeadLetters};
use crate::output::delivery::spool::SpoolError;
use crate::plan::{Branch, PlannedStage};
use crate::telemetry::error_chain;
use crate::telemetry::health::SinkHealth;
use crate::telemetry::{BranchCounters, Progress};

pub use dlq_replay::{ReplayResult, resend};
pub use record_filter::RecordFilter;
pub use run::run;
pub use state_dir::{claim_home, has_positions, home};

use external_commits::ExternalCommits;

use aggregate_state::{AggregateStore, PartitionDelta};
use checkpointer::Checkpointer;
use sink_worker::{GivingUp, SinkHandle};

/// Interval between resume points, and between checkpoints.
const SAVE_EVERY: Duration = Duration::from_secs(1);

/// Options for a run.
#[derive(Clone, Debug, Default)]
pub struct EngineOptions {
    /// Stop at the end of the existing input.
    pub once: bool,
    /// The pipeline's directory ([`pipeline_dir`]) for positions, spools and dead letters. Without it nothing is saved,
    /// and dead letters go to stderr.
    pub data_dir: Option<PathBuf>,
    /// Print the output to stdout; send and save nothing.
    pub dry_run: bool,
    /// End the run on a sink error instead of retrying. For interactive commands.
    pub fail_fast: bool,
    /// A user follows the output, so flush possibly incomplete records sooner.
    pub live: bool,
    /// Live counters of the run, for display.
    pub progress: Arc<Progress>,
}

/// How a run ended.
#[derive(Debug, Default)]
pub struct RunOutcome {
    /// Fatal errors, one line each.
    pub failed: Vec<String>,
    /// The reader of a sink's output closed the pipe.
    pub closed: bool,
    /// Events read but not delivered by the shutdown deadline. If positions are saved, the next run reads them again.
    pub left: u64,
    /// Events that became dead letters.
    pub dead_letters: u64,
    /// Dead letters went to stderr, because there is no data directory.
    pub dead_letters_lost: bool,
    /// Events left in spools for the next run.
    pub spooled: u64,
    /// Records truncated at the size limit.
    pub cut: u64,
    /// Name and counters of each branch.
    pub branches: Vec<(String, Arc<BranchCounters>)>,
}

impl RunOutcome {
    /// Merges a downstream run's outcome. Branch counters are already shared.
    fn take(&mut self, behind: RunOutcome) {
        self.failed.extend(behind.failed);
        self.closed |= behind.closed;
        self.dead_letters += behind.dead_letters;
        self.spooled += behind.spooled;
    }
}

/// Hint for thread creation errors.
const THREADS: &str = "raise the limit on processes (`ulimit -u`, a container's `pids_limit`) or on memory";

/// Why a run could not start or continue.
#[derive(Debug, thiserror::Error)]
pub enum StartError {
    /// The data directory cannot be used.
    #[error("data directory")]
    Store(#[from] DataDirError),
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
    NotRemote {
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
    Refused,
}

/// State shared by lanes, sinks and the checkpointer.
struct EngineState {
    started: Instant,
    stages: Vec<PlannedStage>,
    branches: Vec<Branch>,
    ways: Vec<SinkHandle>,
    counters: Vec<Arc<BranchCounters>>,
    progress: Arc<Progress>,
    saver: Option<Checkpointer>,
    kept: AggregateStore,
    keeps_positions: bool,
    elsewhere: ExternalCommits,
    dead_letters: DeadLetters,
    dead: AtomicU64,
    /// Poison records, with their branch index, whose dead letters are not written yet.
    panics: Mutex<VecDeque<(usize, Vec<u8>)>>,
    /// Events left in spools for the next run.
    spooled: AtomicU64,
    health: Vec<Arc<SinkHealth>>,
    fail_fast: bool,
    giving_up: GivingUp,
    /// Shutdown was requested.
    stopping: AtomicBool,
    troubles: Mutex<Vec<String>>,
}

impl EngineState {
    /// Whether the next checkpoint is due. The interval starts short, so that a process that is repeatedly killed
    /// within its first second still makes progress.
    fn is_due(&self, saved: Instant) -> bool {
        saved.elapsed() >= SAVE_EVERY.min(self.started.elapsed() / 4)
    }

    fn count(&self, tally: &BatchCounts, bytes: u64) {
        let progress = &self.progress;
        progress.bytes.add(bytes);
        progress.records.add(tally.read);
        progress.unparsed.add(tally.unparsed);
        progress.misframed.add(tally.misframed);
        progress.cut.add(tally.cut);
        progress.type_misses.add(tally.type_misses);
        progress.implausible_times.add(tally.implausible_times);
        progress.redacted.add(tally.redacted);
        progress.evicted.add(tally.evicted);
        progress.in_period.add(tally.in_period);
    }

    /// Registers a partition with the checkpointer. Returns its saved epoch, or 0.
    fn register(
        &self,
        key: &str,
        ledger: &Arc<AckTracker>,
        counted: &Arc<PartitionDelta>,
        before: Option<SavedPartition>,
    ) -> u64 {
        self.saver.as_ref().map_or(0, |saver| saver.register(key, ledger, counted, before))
    }

    /// Saves the start positions of new partitions before any of their events are sent. Otherwise a kill would cause
    /// duplicates.
    fn save_beginnings(&self) {
        if self.saver.as_ref().is_some_and(Checkpointer::has_unsaved) {
            self.save();
        }
    }

    /// Number of sink state polls so far, for resume points.
    fn looks(&self) -> u64 {
        self.saver.as_ref().map_or(0, Checkpointer::looks)
    }

    fn store_cuts(&self, key: &str, cuts: &[FlushRecord]) {
        if let Some(saver) = &self.saver
            && let Err(error) = saver.store_cuts(key, cuts)
        {
            self.trouble(format!("data directory: {}", error_chain(&error)));
        }
    }

    /// Writes a dead letter. The event may be acked only afterwards.
    fn write_letter(&self, letter: &DeadLetter<'_>) -> std::io::Result<()> {
        self.dead_letters.write_letter(letter)?;
        self.dead.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes the dead letters of poison records. Lanes do not retry: on a write error the records stay queued and
    /// block checkpoints until they are written.
    fn write_panics(&self) -> std::io::Result<()> {
        let mut panics = self.panics.lock().unwrap_or_else(|e| e.into_inner());
        while let Some((branch, body)) = panics.front() {
            self.write_letter(&DeadLetter::new(&self.branches[*branch].name, body, "panic"))?;
            panics.pop_front();
        }
        Ok(())
    }

    /// Dead-letters a poison record, or the `records` that a stage had buffered, in one branch or (`None`) in all.
    fn panicked(&self, partition: &Arc<PartitionId>, line: &[u8], records: u64, branch: Option<usize>) {
        for (at, counters) in self.counters.iter().enumerate() {
            if branch.is_some_and(|branch| branch != at) {
                continue;
            }
            let stages = self.stages.iter().chain(&self.branches[at].stages);
            let shown = stage_runner::shown(partition, line, stages);
            self.panics.lock().unwrap_or_else(|e| e.into_inner()).push_back((at, shown));
            counters.dead_lettered.add(records);
        }
        if let Err(error) = self.write_panics() {
            self.trouble(format!("cannot write the dead letters: {error}"));
        }
        tracing::error!(partition = %partition.name, size = line.len(), "a stage panicked on this record; moving it to the dead letters");
    }

    fn trouble(&self, text: String) {
        let mut troubles = self.troubles.lock().unwrap_or_else(|e| e.into_inner());
        if troubles.last() != Some(&text) {
            tracing::error!("{text}");
            troubles.push(text);
            troubles.truncate(100);
        }
    }

    fn save(&self) {
        let look = self.elsewhere.look();
        if self.saver.is_none() && look.is_empty() && self.kept.is_empty() {
            return;
        }
        // Dead letters are already acked, so they must be durable before any later position.
        if let Err(error) = self.write_panics().and_then(|()| self.dead_letters.sync()) {
            self.trouble(format!("cannot write the dead letters: {error}"));
            return;
        }
        let saved = match &self.saver {
            Some(saver) => saver.save(&self.branches, &self.kept),
            None => {
                self.kept.compose(&self.branches, None).show(&self.branches);
                checkpointer::sync(&self.branches).map_err(Into::into)
            }
        };
        match saved {
            Ok(()) => look.publish(),
            Err(error) => {
                self.trouble(format!("cannot write the checkpoint: {}", error_chain(&error)));
            }
        }
    }
}
