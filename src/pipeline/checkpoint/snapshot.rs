//! A pipeline's saved state: each branch's position in each partition.

use std::collections::HashMap;
use std::hash::{BuildHasher as _, RandomState};

use serde_json::Value;

use super::{FlushRecord, RawJson};

/// The saved state of a partition.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize, PartialEq)]
pub struct SavedPartition {
    /// Position of the slowest branch; the source resumes here.
    pub position: RawJson,
    /// Records before that position.
    pub seq: u64,
    /// Another branch's position while the slowest has acked nothing. It identifies the input that the partition
    /// started with.
    #[serde(default, skip_serializing_if = "Value::is_null")]
    pub furthest: Value,
    /// Decoder and stage state at the position, by key.
    pub memory: RawJson<Vec<(String, Value)>>,
    /// Seq and pending keys of each branch, by name.
    pub branches: HashMap<String, SavedBranch>,
    /// Position and seq to resume at if the state is unusable. Precedes all records buffered in the state.
    pub fallback: Option<(RawJson, u64)>,
    /// Number of the last flush record before the position.
    pub cut: u64,
    /// Epoch of the sequence numbers: within one epoch a number always means the same record. Generated when the
    /// partition has no saved state; 0 means not yet assigned.
    #[serde(default)]
    pub epoch: u64,
    /// Flush records after the position, to be replayed. Stored in the journal, not in the checkpoint.
    #[serde(skip)]
    pub cuts: Vec<FlushRecord>,
}

impl SavedPartition {
    /// Whether the partition is at its start, with no records read and no state.
    pub fn is_beginning(&self) -> bool {
        self.seq == 0 && self.memory == RawJson::default()
    }

    /// Whether it has buffered records, which are flushed only if the partition is opened.
    pub fn has_pending(&self) -> bool {
        !self.cuts.is_empty() || self.branches.values().any(|branch| !branch.owed.is_empty())
    }
}

/// A branch's position in a partition. The branch skips keys up to `seq` unless they are pending.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize, PartialEq)]
pub struct SavedBranch {
    /// The resume point's seq.
    pub seq: u64,
    /// Keys pending in stage state at the resume point.
    pub owed: Vec<(u64, u32)>,
}

/// The saved state of one pipeline.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize, PartialEq)]
pub struct Checkpoint {
    /// Partitions by their key.
    pub partitions: HashMap<String, SavedPartition>,
    /// Sink state by name (for the file sink, its durable length).
    pub sinks: HashMap<String, Value>,
    /// Aggregator totals up to those positions, by sink name.
    #[serde(default)]
    pub folds: HashMap<String, SavedAggregate>,
    /// Undelivered events emitted by aggregators, by sink name.
    #[serde(default)]
    pub made: HashMap<String, SavedQueue>,
    /// The last start of each source that skips its backlog. A file created since then is not backlog.
    /// Under a partition's key: the time from which a container is read, until its position has passed it.
    /// Under the hash of a selection: that time for the containers without one.
    #[serde(default, skip_serializing_if = "HashMap::is_empty")]
    pub started: HashMap<String, crate::base::event::Nanos>,
    /// The latest time that each source has read up to in partitions that it has since retired.
    #[serde(default, skip_serializing_if = "HashMap::is_empty")]
    pub retired_until: HashMap<String, crate::base::event::Nanos>,
}

/// Events queued for a sink.
#[derive(Debug, Clone, Default, serde::Serialize, serde::Deserialize, PartialEq, Eq)]
pub struct SavedQueue {
    /// Epoch of the event numbers.
    pub epoch: u64,
    /// Number of the first event.
    pub first: u64,
    /// The events in order, in the queue source's line format.
    pub lines: Vec<String>,
}

/// An aggregator's saved total.
pub type SavedAggregate = RawJson<Box<serde_json::value::RawValue>>;

/// Generates a random, non-zero epoch.
pub fn new_epoch() -> u64 {
    RandomState::new().hash_one(std::process::id()) | 1
}
