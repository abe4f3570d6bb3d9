//! Resends dead letters unchanged to a sink, outside a pipeline run.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::base::net::tasks;
use crate::base::telemetry::BranchCounters;
use crate::base::telemetry::health::SinkHealth;
use crate::pipeline::checkpoint::AckTracker;
use crate::pipeline::plan::Branch;
use crate::pipeline::sinks::shared::dead_letter::files::{self, StoredLetter};
use crate::pipeline::sinks::shared::dead_letter::{DeadLetter, to_line};
use crate::pipeline::sinks::shared::delivery::{
    self, Delivered, DeliveryContext, DeliveryStorage, EncodedBatch,
};
use crate::pipeline::sinks::shared::{AnySink, Chunk};

use super::{RecordFilter, StartError};

/// Why a file's dead letters were not replayed.
#[derive(Debug, thiserror::Error)]
pub enum ReplayError {
    /// The file cannot be read or rewritten.
    #[error(transparent)]
    File(#[from] std::io::Error),
    /// The sink cannot be used.
    #[error(transparent)]
    Sink(#[from] StartError),
}

/// The selected dead letters by their result.
#[derive(Clone, Copy, Debug, Default)]
pub struct ReplayCounts {
    /// Stored by the destination, and removed from their file.
    pub delivered: u64,
    /// Rejected again.
    pub rejected: u64,
    /// Still undelivered when the replay stopped.
    pub left: u64,
    /// Unreadable, or without an encoded event.
    pub unsendable: u64,
}

/// The replay of one sink's dead letters.
pub struct Replay<'a> {
    branch: &'a Branch,
    filter: Option<&'a RecordFilter>,
    cancelled: &'a AtomicBool,
    /// The results so far.
    pub counts: ReplayCounts,
}

impl<'a> Replay<'a> {
    /// Prepares to resend the dead letters that pass `filter`, until `cancelled` is set.
    pub fn new(
        branch: &'a Branch,
        filter: Option<&'a RecordFilter>,
        cancelled: &'a AtomicBool,
    ) -> Replay<'a> {
        Replay { branch, filter, cancelled, counts: ReplayCounts::default() }
    }

    /// Resends a rotated file's dead letters, and removes the delivered ones from it. Calls `on_unsendable` with the
    /// number of each line that cannot be sent, and the reason.
    pub fn resend_file(
        &mut self,
        file: &Path,
        mut on_unsendable: impl FnMut(usize, String),
    ) -> Result<(), ReplayError> {
        let mut chunks = Vec::new();
        // The chunk index of each line.
        let mut sent: Vec<Option<usize>> = Vec::new();
        files::for_each_line(file, |line| {
            let chunk = match StoredLetter::parse(line) {
                Ok(letter) if matches_filter(line, self.filter) => letter.frame(chunks.len() as u64),
                Ok(_) => return sent.push(None),
                Err(why) => Err(why),
            };
            match chunk {
                Ok(chunk) => {
                    sent.push(Some(chunks.len()));
                    chunks.push(chunk);
                }
                Err(why) => {
                    self.counts.unsendable += 1;
                    sent.push(None);
                    on_unsendable(sent.len(), why);
                }
            }
        })?;

        let mut rejected_lines: BTreeMap<usize, Vec<u8>> = BTreeMap::new();
        let mut on_rejected = |at: usize, letter: &DeadLetter<'_>| {
            rejected_lines.insert(at, to_line(letter));
        };
        let results = resend(self.branch, chunks, &mut on_rejected, self.cancelled)?;

        let mut sent = sent.into_iter();
        files::rewrite(file, |line| match sent.next().flatten().map(|at| (at, results[at])) {
            Some((_, ReplayResult::Stored)) => {
                self.counts.delivered += 1;
                None
            }
            Some((at, ReplayResult::Rejected)) => {
                self.counts.rejected += 1;
                Some(rejected_lines.remove(&at).unwrap_or_else(|| line.to_vec()))
            }
            Some((_, ReplayResult::Undelivered)) => {
                self.counts.left += 1;
                Some(line.to_vec())
            }
            None => Some(line.to_vec()),
        })?;
        Ok(())
    }
}

/// Whether a dead letter's event passes the filter. An unreadable line fails every filter.
pub fn matches_filter(line: &[u8], filter: Option<&RecordFilter>) -> bool {
    filter.is_none_or(|filter| StoredLetter::parse(line).is_ok_and(|letter| filter.passes(&letter.text())))
}

/// The result of replaying one dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum ReplayResult {
    /// Stored by the destination.
    Stored,
    /// Rejected again.
    Rejected,
    /// Still undelivered when the replay stopped.
    Undelivered,
}

/// Sends single-frame chunks, each keyed by its index in `chunks`, and returns one result per chunk. Passes the new
/// dead letter of each rejected chunk to `on_rejected`. Runs until all have a result or `giving_up` is set.
///
/// # Errors
///
/// The sink cannot be opened or is not a network sink.
fn resend(
    branch: &Branch,
    chunks: Vec<Chunk>,
    on_rejected: &mut (dyn FnMut(usize, &DeadLetter<'_>) + Send),
    giving_up: &AtomicBool,
) -> Result<Vec<ReplayResult>, StartError> {
    let AnySink::Network(remote) = &branch.sink else {
        return Err(StartError::NotNetworkSink { name: branch.name.clone(), kind: branch.kind });
    };
    super::threads::check_available(2)?;
    let runtime = super::threads::start_runtime(1)?;
    let _guard = runtime.enter();
    remote.open().map_err(|cause| StartError::Sink { name: branch.name.clone(), cause })?;
    let (sender, inbox) = tokio::sync::mpsc::unbounded_channel();
    let counters = BranchCounters::default();
    let mut trackers = Vec::new();
    for chunk in chunks {
        let tracker = AckTracker::new(1);
        counters.read.add(1);
        counters.in_flight.add(1);
        if let Some(receipt) = tracker.open().pop() {
            // Cannot fail: the receiver is still in scope.
            let _ = sender.send(EncodedBatch { chunk, receipt, lease: None });
        }
        trackers.push(tracker);
    }
    drop(sender);
    let rejected = std::sync::Mutex::new((vec![false; trackers.len()], on_rejected));
    let dead_letter = |letter: &DeadLetter<'_>| {
        let Some(frame) = &letter.frame else { return Ok(()) };
        let at = frame.key.seq as usize;
        let mut rejected = rejected.lock().unwrap_or_else(|e| e.into_inner());
        if let Some(flag) = rejected.0.get_mut(at) {
            *flag = true;
            (rejected.1)(at, letter);
        }
        Ok(())
    };
    let health = SinkHealth::default();
    let context = DeliveryContext {
        name: &branch.name,
        counters: &counters,
        health: &health,
        dead_letter: &dead_letter,
        sync_dead_letters: &|| Ok(()),
        dead_letter_bytes: &|| 0,
        giving_up,
        stopping: giving_up,
        last_retries: &|| None,
        pool: Arc::default(),
        fail_fast: false,
        has_retry_limit: true,
    };
    let delivery = remote.delivery().with_settings(&branch.delivery);
    let ended = tasks::block_on(
        &runtime,
        delivery::run(remote.as_ref(), &delivery, context, DeliveryStorage::default(), inbox),
    );
    if let Delivered::Left(why) = ended {
        tracing::warn!("{}: {why}", branch.name);
    }
    let rejected = rejected.into_inner().unwrap_or_else(|e| e.into_inner()).0;
    let outcome = trackers.iter().zip(rejected).map(|(tracker, again)| match (again, tracker.is_lost(0)) {
        (true, _) => ReplayResult::Rejected,
        (false, false) if tracker.in_flight() == 0 => ReplayResult::Stored,
        _ => ReplayResult::Undelivered,
    });
    Ok(outcome.collect())
}
