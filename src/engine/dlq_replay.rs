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
    Refused,
    /// Still undelivered when the replay stopped.
    Left,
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
    refused: &mut (dyn FnMut(usize, &DeadLetter<'_>) + Send),
    giving_up: &AtomicBool,
) -> Result<Vec<ReplayResult>, StartError> {
    let AnySink::Remote(remote) = &branch.sink else {
        return Err(StartError::NotRemote { name: branch.name.clone(), kind: branch.kind });
    };
    super::threads::need(2)?;
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(1)
        .enable_all()
        .build()
        .map_err(StartError::Thread)?;
    let _inside = runtime.enter();
    remote.open().map_err(|cause| StartError::Sink { name: branch.name.clone(), cause })?;
    let (sender, inbox) = tokio::sync::mpsc::unbounded_channel();
    let counters = BranchCounters::default();
    let mut ledgers = Vec::new();
    for chunk in chunks {
        let ledger = AckTracker::new(1);
        counters.read.add(1);
        counters.in_flight.add(1);
        if let Some(receipt) = ledger.open().pop() {
            // Cannot fail: the receiver is still in scope.
            let _ = sender.send(EncodedBatch { chunk, receipt, lease: None });
        }
        ledgers.push(ledger);
    }
    drop(sender);
    let again = std::sync::Mutex::new((vec![false; ledgers.len()], refused));
    let dead_letter = |letter: &DeadLetter<'_>| {
        let Some(frame) = &letter.frame else { return Ok(()) };
        let at = frame.key.seq as usize;
        let mut again = again.lock().unwrap_or_else(|e| e.into_inner());
        if let Some(mark) = again.0.get_mut(at) {
            *mark = true;
            (again.1)(at, letter);
        }
        Ok(())
    };
    let health = SinkHealth::default();
    let place = DeliveryContext {
        name: &branch.name,
        counters: &counters,
        health: &health,
        dead_letter: &dead_letter,
        keep_letters: &|| Ok(()),
        giving_up,
        stopping: giving_up,
        yard: Arc::default(),
        fail_fast: false,
    };
    let delivery = remote.delivery().with(&branch.delivery);
    let ended =
        runtime.block_on(delivery::run(remote.as_ref(), &delivery, place, DeliveryStorage::default(), inbox));
    if let Delivered::Left(why) = ended {
        tracing::warn!("{}: {why}", branch.name);
    }
    let again = again.into_inner().unwrap_or_else(|e| e.into_inner()).0;
    let outcome = ledgers.iter().zip(again).map(|(ledger, again)| match (again, ledger.is_lost(0)) {
        (true, _) => ReplayResult::Refused,
        (false, false) if ledger.in_flight() == 0 => ReplayResult::Stored,
        _ => ReplayResult::Left,
    });
    Ok(outcome.collect())
}
