//! The part of the backlog that a run needs, so that sources can skip the rest.
//!
//! A limit applies to the partitions known at startup that have no saved position. [`skipping`](crate::pipeline::skipping) has the
//! decisions that use it.
//!
//! Records cannot be parsed backwards. A source finds its start with *trials*: runs of the stages over a part of a log.
//!
//! `read/` sets the limit. `pipeline/sources/shared/file_reader/tail/skip_backlog.rs` applies it to files, and
//! the `tail_search.rs` of `pipeline/sources/docker/` and `pipeline/sources/kubernetes/` to their APIs.

use std::path::PathBuf;
use std::sync::{Arc, OnceLock};

use tokio::sync::watch;

use super::DynDecoder;
use super::block_index::IndexCache;
use crate::base::event::time_resolution::DefaultZone;
use crate::base::event::{Identity, Nanos};
use crate::pipeline::skipping::block_search::BlockSearch;
use crate::pipeline::skipping::{Dependence, RecordNeed};

/// Size of the first trial at the end of a file, in bytes.
pub const FIRST_WINDOW: u64 = 1 << 20;

/// Factor by which each trial reaches further back than the previous one.
pub const WINDOW_GROWTH: u64 = 4;

/// Maximum number of trials through an API. The log's size is unknown, so this bounds the cost of a filter that rarely matches.
const MAX_API_TRIALS: usize = 4;

/// Nominal number of records before a start inside a log. It keeps decoders from treating the next lines as the first.
pub const SKIPPED_RECORDS: u64 = 1 << 20;

/// The events that a run needs from each partition's backlog.
#[derive(Debug)]
pub struct BacklogLimit {
    /// Only the records of a period, or with certain terms.
    pub need: RecordNeed,
    /// Finds the records in a part of a log.
    pub parser: Box<dyn TrialParser>,
    /// The zone that it gives to times without one.
    pub zone: Option<DefaultZone>,
    /// Whether the run has more than one source.
    pub has_several_sources: bool,
    /// Only the last events.
    pub tail: Option<TailLimit>,
    /// Size of the first trial in a file, normally [`FIRST_WINDOW`]. Blocks and margins are in proportion to it.
    pub first_window: u64,
    /// Cancels a search.
    pub shutdown: watch::Receiver<bool>,
    /// The number of threads for a search.
    pub threads: usize,
    /// Keeps the indexes of archives.
    pub cache: IndexCache,
    /// The folders whose files last only for this run.
    pub temporary: Vec<PathBuf>,
    /// See [`BacklogLimit::search`].
    pub search: OnceLock<Option<BlockSearch>>,
}

impl BacklogLimit {
    /// The search for the rarest of the needed words, if there are any.
    pub fn search(&self) -> Option<&BlockSearch> {
        self.search.get_or_init(|| BlockSearch::new(self.need.terms.rarest_words()?)).as_ref()
    }
}

/// Limits a backlog by count.
#[derive(Debug)]
pub struct TailLimit {
    /// Number of events needed.
    pub events: usize,
    /// [`Dependence::Log`] if they may include a call that never ended, which can have begun anywhere.
    pub dependence: Dependence,
    /// Stages that output the events that count.
    pub stages: Box<dyn TrialStages>,
}

/// The result of a trial on the last lines of a log.
pub struct TailTrial {
    /// The last events.
    pub events: Vec<TrialEvent>,
    /// The number of lines that it got.
    pub lines: u64,
    /// The time of the first of them.
    pub first: Nanos,
}

impl TailLimit {
    /// Tries ever more of a log's last lines, until two trials agree. Returns the number of lines to request, and the time
    /// of the first record that they must include; `None` if the whole log is needed.
    pub async fn find_lines<F>(&self, min_lines: u64, run_trial: impl Fn(u64) -> F) -> Option<(u64, Nanos)>
    where
        F: Future<Output = Option<TailTrial>>,
    {
        if self.dependence == Dependence::Log {
            return None;
        }

        let mut lines = (self.events as u64).checked_mul(2)?.max(min_lines);
        let mut previous: Option<TailTrial> = None;
        for _ in 0..MAX_API_TRIALS {
            let trial = run_trial(lines).await?;
            if let Some(smaller) = previous.filter(|one| self.is_confirmed(Some(&one.events), &trial.events))
            {
                return Some((lines, smaller.first));
            }
            if trial.lines < lines {
                return None;
            }

            previous = Some(trial);
            lines *= WINDOW_GROWTH;
        }
        None
    }

    /// Whether two trials with different starts found the same last events, and enough of them.
    pub fn is_confirmed(&self, previous: Option<&[TrialEvent]>, found: &[TrialEvent]) -> bool {
        found.len() == self.events && previous == Some(found)
    }
}

/// Stages that run outside the lanes, without effect on sinks or counters.
pub trait TrialStages: Send + Sync + std::fmt::Debug {
    /// Starts a trial with empty state, which keeps its last `keep` events.
    fn start(&self, decoder: Arc<dyn DynDecoder>, identity: Identity, keep: usize) -> Box<dyn Trial + '_>;
}

/// One run over a part of a log. The methods return `None` if a stage panics.
pub trait Trial: Send {
    /// Processes complete records that start at `offset` in their file and were written by `read_at`.
    fn push(&mut self, bytes: Vec<u8>, offset: u64, read_at: Nanos) -> Option<()>;

    /// Ends the input and returns the last events, in read order; `None` if they may depend on any earlier line.
    fn finish(self: Box<Self>) -> Option<Vec<TrialEvent>>;
}

/// An event that a trial has output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialEvent {
    /// Hash of all fields and the id.
    pub digest: u64,
    /// The engine time, else the timestamp.
    pub time: Nanos,
}

/// The stages `parse` and, if the answer uses calls, `extract`, outside the lanes.
pub trait TrialParser: Send + Sync + std::fmt::Debug {
    /// Parses whole lines that start at `offset` and were written by `read_at`. Returns `None` if the stage panics.
    fn outline(
        &self,
        decoder: Arc<dyn DynDecoder>,
        lines: Vec<u8>,
        offset: u64,
        read_at: Nanos,
    ) -> Option<Outline>;
}

/// The records of a part of a log.
#[derive(Debug, Default)]
pub struct Outline {
    /// In the order in which `parse` has ended them.
    pub records: Vec<OutlinedRecord>,
    /// Whether a time lacks a part of its date.
    pub has_partial_times: bool,
    /// Whether earlier lines have completed such a time.
    pub has_inherited_dates: bool,
    /// A hash of the way in which the lines are unwrapped, if they are.
    pub layout: Option<u64>,
}

/// The place and the kind of a record.
#[derive(Clone, Copy, Debug)]
pub struct OutlinedRecord {
    /// The offset of its first line.
    pub position: u64,
    /// The number of its lines.
    pub lines: u32,
    /// The engine time, else the timestamp.
    pub time: Nanos,
    /// The engine time.
    pub engine_time: Nanos,
    /// A hash of its origin and its stream.
    pub writer: u64,
    /// Whether its first line starts a record, whatever precedes it.
    pub has_header: bool,
    /// Whether a line after the part could have joined it.
    pub is_open: bool,
    /// Whether any earlier line may decide its call or its level.
    pub is_dependent: bool,
}
