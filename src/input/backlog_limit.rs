//! The part of the backlog that a run needs, so that sources can skip the start of a long log.
//!
//! * A limit only saves work. The stages and the sink still select the events, so a source may always read more.
//! * It applies to the partitions known at startup that have no saved position.
//!
//! Records cannot be parsed backwards. A source finds its start with *trials*: runs of the stages over a part of a log.
//!
//! `logs --tail` and `--since` set the limit. `input/file_reader/start_search.rs` applies it to files, and
//! `sources/docker/tail_search.rs` to the API.

use std::sync::Arc;

use tokio::sync::watch;

use super::DynDecoder;
use crate::event::{Identity, Nanos};

/// Size of the first trial at the end of a file, in bytes.
pub const FIRST_WINDOW: u64 = 1 << 20;

/// Factor by which each trial reaches further back than the previous one.
pub const WINDOW_GROWTH: u64 = 4;

/// Nominal number of records before a start inside a log. It keeps decoders from treating the next lines as the first.
pub const SKIPPED_RECORDS: u64 = 1 << 20;

/// The events that a run needs from each partition's backlog.
#[derive(Debug)]
pub struct BacklogLimit {
    /// Only events from a given time on.
    pub since: Option<SinceLimit>,
    /// Only the last events.
    pub tail: Option<TailLimit>,
    /// Size of the first trial in a file, normally [`FIRST_WINDOW`].
    pub first_window: u64,
    /// Cancels a search.
    pub shutdown: watch::Receiver<bool>,
}

/// Limits a backlog by time.
#[derive(Debug)]
pub struct SinceLimit {
    /// Time of the oldest event needed.
    pub time: Nanos,
    /// Stages that find the times of records and drop none.
    pub stages: Box<dyn TrialStages>,
}

/// Limits a backlog by count.
#[derive(Debug)]
pub struct TailLimit {
    /// Number of events needed.
    pub events: usize,
    /// Stages that output the events that count.
    pub stages: Box<dyn TrialStages>,
}

impl TailLimit {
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

    /// Ends the input and returns the last events, in read order.
    fn finish(self: Box<Self>) -> Option<Vec<TrialEvent>>;
}

/// An event that a trial has output.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct TrialEvent {
    /// Hash of all fields and the id.
    pub digest: u64,
    /// The engine time, else the timestamp.
    pub time: Nanos,
    /// With [`Identity::File`], the offset of its first record.
    pub position: u64,
}
