//! Resends dead letters unchanged to a sink, outside a pipeline run.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use crate::checkpoint::AckTracker;
use crate::output::dead_letter::DeadLetter;
use crate::output::delivery::{self, Delivered, DeliveryContext, DeliveryStorage, EncodedBatch};
use crate::output::{AnySink, Chunk};
use crate::plan::Branch;
use crate::telemetry::BranchCounters;
use crate::telemetry::health::SinkHealth;

use super::StartError;

/// The result of replaying one dead letter.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReplayResult {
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
pub fn resend(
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
        pool: Arc::default(),
        fail_fast: false,
    };
    let delivery = remote.delivery().with_settings(&branch.delivery);
    let ended = runtime.block_on(delivery::run(
        remote.as_ref(),
        &delivery,
        context,
        DeliveryStorage::default(),
        inbox,
    ));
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
