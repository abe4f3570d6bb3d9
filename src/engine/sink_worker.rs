//! A sink's thread: receives chunks from the lanes, sends them and acks their receipts.
//!
//! * Chunks are sent in order, and each is retried until it is stored or rejected.
//! * A rejected event is acked only after its dead letter is written.
//! * A sink that merges in time order receives no events until it knows all initial partitions.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::checkpoint::AckReceipt;
use crate::event::{Lease, NO_TIME};
use crate::output::dead_letter::DeadLetter;
use crate::output::delivery::in_flight::ChunkPool;
use crate::output::delivery::{self, Delivered, DeliveryStorage, EncodedBatch};
use crate::output::network_sink::NetworkSink;
use crate::output::{AnySink, Chunk, ChunkOrigin, ChunkResult, FrameResult, Rejection, SendError, Sink};
use crate::telemetry::error_chain;
use crate::telemetry::failpoint;

use super::EngineState;

/// Initial retry delay; doubles up to [`MAX_BACKOFF`].
const RETRY_FIRST: Duration = Duration::from_millis(100);
const RETRY_MOST: Duration = Duration::from_secs(10);

/// Maximum empty chunks pooled for the lanes.
const KEPT: usize = 8;

/// A chunk in flight.
pub(super) struct PendingChunk {
    pub(super) chunk: Chunk,
    pub(super) from: ChunkOrigin,
    pub(super) receipt: AckReceipt,
    /// The batch's share of the memory budget, inherited by the encoded bytes.
    pub(super) lease: Option<Arc<dyn Lease>>,
}

/// A message to a sink's thread.
pub(super) enum SinkMessage {
    Parcel(Box<PendingChunk>),
    /// A partition is open.
    Opened(usize),
    /// Every partition known at the start is open.
    Ready,
}

/// The receiving end of a sink's channel.
pub(super) enum SinkInbox {
    /// A local sink, which handles one chunk at a time.
    Local(Receiver<SinkMessage>),
    /// A network sink.
    Remote(UnboundedReceiver<EncodedBatch>),
}

/// The sending end of a sink's channel.
pub(super) enum SinkOutbox {
    Local(Sender<SinkMessage>),
    Remote(UnboundedSender<EncodedBatch>),
}

/// The lanes' handle to one sink.
pub(super) struct SinkHandle {
    outbox: Mutex<Option<SinkOutbox>>,
    empty: Mutex<Vec<Chunk>>,
    pub(super) wants_frontiers: bool,
}

impl SinkHandle {
    pub(super) fn new(outbox: Option<SinkOutbox>, wants_frontiers: bool) -> SinkHandle {
        SinkHandle { outbox: Mutex::new(outbox), empty: Mutex::default(), wants_frontiers }
    }

    /// Queues a chunk. If the sink's thread has exited, the receipt is dropped and correctly counts as lost.
    pub(super) fn send(&self, parcel: PendingChunk) {
        self.tell(SinkMessage::Parcel(Box::new(parcel)));
    }

    pub(super) fn tell(&self, message: SinkMessage) {
        match (&*self.outbox.lock().unwrap_or_else(|e| e.into_inner()), message) {
            (Some(SinkOutbox::Local(sender)), message) => drop(sender.send(message)),
            (Some(SinkOutbox::Remote(sender)), SinkMessage::Parcel(parcel)) => {
                let PendingChunk { chunk, receipt, lease, .. } = *parcel;
                drop(sender.send(EncodedBatch { chunk, receipt, lease }));
            }
            _ => {}
        }
    }

    /// Closes the channel.
    pub(super) fn close(&self) {
        self.outbox.lock().unwrap_or_else(|e| e.into_inner()).take();
    }

    pub(super) fn empty_chunk(&self) -> Chunk {
        self.empty.lock().unwrap_or_else(|e| e.into_inner()).pop().unwrap_or_default()
    }

    fn recycle(&self, mut chunk: Chunk) {
        let mut empty = self.empty.lock().unwrap_or_else(|e| e.into_inner());
        if empty.len() < KEPT && chunk.bytes.capacity() <= 2 << 20 {
            chunk.clear();
            empty.push(chunk);
        }
    }
}

/// How a sink ended.
#[derive(Debug)]
pub(super) enum SinkEnd {
    /// Every chunk was acked.
    Done,
    /// The reader closed the pipe.
    Closed,
    /// It failed permanently, or gave up with undelivered events.
    Failed(SendError),
}

/// Runs one sink until its channel closes.
pub(super) fn run(
    shared: &Arc<EngineState>,
    at: usize,
    inbox: SinkInbox,
    disk: DeliveryStorage,
    runtime: &Handle,
) -> SinkEnd {
    match (&shared.branches[at].sink, inbox) {
        (AnySink::Sink(sink), SinkInbox::Local(messages)) => {
            run_local(shared, at, sink.as_ref(), messages, runtime)
        }
        (AnySink::Remote(remote), SinkInbox::Remote(inbox)) => {
            // Drive connections and timers on this thread: waking another would cost more than the work itself.
            let own = match tokio::runtime::Builder::new_current_thread().enable_all().build() {
                Ok(own) => own,
                Err(cause) => {
                    let destination = shared.branches[at].name.clone();
                    return SinkEnd::Failed(SendError::Unreachable { destination, cause });
                }
            };
            let ended = own.block_on(run_remote(shared, at, remote.as_ref(), inbox, disk));
            // A pending DNS lookup must not delay the exit.
            own.shutdown_background();
            ended
        }
        _ => SinkEnd::Done,
    }
}

async fn run_remote(
    shared: &Arc<EngineState>,
    at: usize,
    remote: &dyn NetworkSink,
    inbox: UnboundedReceiver<EncodedBatch>,
    disk: DeliveryStorage,
) -> SinkEnd {
    let branch = &shared.branches[at];
    let yard = {
        let shared = shared.clone();
        ChunkPool::new(move |chunk| shared.ways[at].recycle(chunk))
    };
    let place = delivery::DeliveryContext {
        name: &branch.name,
        counters: &shared.counters[at],
        health: &shared.health[at],
        dead_letter: &|letter| shared.write_letter(letter),
        keep_letters: &|| shared.dead_letters.sync(),
        giving_up: &shared.giving_up,
        stopping: &shared.stopping,
        yard,
        fail_fast: shared.fail_fast,
    };
    let delivery = remote.delivery().with(&branch.delivery);
    match delivery::run(remote, &delivery, place, disk, inbox).await {
        Delivered::All => SinkEnd::Done,
        Delivered::Spooled(events) => {
            shared.spooled.fetch_add(events, Ordering::Relaxed);
            SinkEnd::Done
        }
        Delivered::Left(reason) => {
            SinkEnd::Failed(SendError::Refused { destination: branch.name.clone(), reason })
        }
    }
}

fn run_local(
    shared: &Arc<EngineState>,
    at: usize,
    sink: &dyn Sink,
    messages: Receiver<SinkMessage>,
    runtime: &Handle,
) -> SinkEnd {
    let mut worker = SinkWorker { shared, at, sink, runtime, waiting: Some(Vec::new()) };
    if !shared.ways[at].wants_frontiers {
        worker.waiting = None;
    }
    loop {
        let wait = sink.due().map(|due| due.saturating_duration_since(Instant::now()));
        let message = match wait {
            Some(wait) => messages.recv_timeout(wait),
            None => messages.recv().map_err(|_| RecvTimeoutError::Disconnected),
        };
        let taken = match message {
            Ok(message) => worker.take(message),
            Err(RecvTimeoutError::Timeout) => worker.tick(),
            Err(RecvTimeoutError::Disconnected) => break,
        };
        if let Err(ended) = taken {
            return ended;
        }
    }
    for parcel in worker.waiting.take().unwrap_or_default() {
        if let Err(ended) = worker.send(parcel) {
            return ended;
        }
    }
    match runtime.block_on(sink.close()) {
        Ok(()) => SinkEnd::Done,
        Err(SendError::Closed { .. }) => SinkEnd::Closed,
        Err(error) => SinkEnd::Failed(error),
    }
}

struct SinkWorker<'a> {
    shared: &'a Arc<EngineState>,
    at: usize,
    sink: &'a dyn Sink,
    runtime: &'a Handle,
    /// Chunks received before all initial partitions were known.
    waiting: Option<Vec<PendingChunk>>,
}

impl SinkWorker<'_> {
    fn take(&mut self, message: SinkMessage) -> Result<(), SinkEnd> {
        match message {
            SinkMessage::Opened(partition) => {
                let from = ChunkOrigin {
                    partition,
                    frontier: NO_TIME,
                    held: None,
                    ended: false,
                    lease: None,
                    caught_up: false,
                    backlog: None,
                };
                let empty = Chunk::default();
                match self.runtime.block_on(self.sink.send(&from, &empty)) {
                    Ok(_) => Ok(()),
                    Err(SendError::Closed { .. }) => Err(SinkEnd::Closed),
                    Err(error) => Err(SinkEnd::Failed(error)),
                }
            }
            SinkMessage::Ready => {
                for parcel in self.waiting.take().unwrap_or_default() {
                    self.send(parcel)?;
                }
                Ok(())
            }
            SinkMessage::Parcel(parcel) => match &mut self.waiting {
                Some(waiting) => {
                    waiting.push(*parcel);
                    Ok(())
                }
                None => self.send(*parcel),
            },
        }
    }

    fn tick(&mut self) -> Result<(), SinkEnd> {
        match self.runtime.block_on(self.sink.tick()) {
            Ok(()) => Ok(()),
            Err(SendError::Closed { .. }) => Err(SinkEnd::Closed),
            Err(error) if self.shared.giving_up.load(Ordering::Relaxed) => Err(SinkEnd::Failed(error)),
            Err(error) => {
                tracing::warn!(sink = %self.shared.branches[self.at].name, "{}", error_chain(&error));
                self.pause(RETRY_FIRST);
                Ok(())
            }
        }
    }

    /// Retries a chunk until each event is stored or dead-lettered.
    fn send(&mut self, parcel: PendingChunk) -> Result<(), SinkEnd> {
        let PendingChunk { mut chunk, from, receipt, lease } = parcel;
        let counters = &self.shared.counters[self.at];
        let mut wait = RETRY_FIRST;
        let mut told = false;
        loop {
            let mut unwritten = None;
            failpoint::point("before-send");
            let answer = self.runtime.block_on(self.sink.send(&from, &chunk));
            failpoint::point("after-send");
            let events = chunk.frames.len() as u64 + chunk.count;
            let left = match answer {
                Ok(ChunkResult::AllStored) => {
                    let _moving = counters.moving();
                    counters.delivered.add(events);
                    counters.in_flight.sub(events);
                    None
                }
                Ok(ChunkResult::Each(verdicts)) => self.judge(&chunk, &verdicts, &mut unwritten),
                Err(SendError::Closed { .. }) => return Err(SinkEnd::Closed),
                Err(SendError::Refused { reason, .. }) => {
                    let all = vec![FrameResult::Rejected(Rejection::because(reason)); chunk.frames.len()];
                    self.judge(&chunk, &all, &mut unwritten)
                }
                Err(error @ (SendError::Unreachable { .. } | SendError::Deaf { .. })) => {
                    if self.shared.giving_up.load(Ordering::Relaxed) {
                        return Err(SinkEnd::Failed(error));
                    }
                    tracing::warn!(sink = %self.shared.branches[self.at].name, delay = ?wait, "{}", error_chain(&error));
                    Some(None)
                }
            };
            let Some(left) = left else { break };
            if let Some(left) = left {
                chunk = left;
            }
            if let Some(error) = unwritten {
                let name = &self.shared.branches[self.at].name;
                let reason = format!("dead letters cannot be written: {error}");
                if self.shared.giving_up.load(Ordering::Relaxed) {
                    return Err(SinkEnd::Failed(SendError::Refused { destination: name.clone(), reason }));
                }
                if !std::mem::replace(&mut told, true) {
                    tracing::error!(sink = %name, "{reason}; sources are paused until the write succeeds");
                }
            }
            self.pause(wait);
            wait = (wait * 2).min(RETRY_MOST);
        }
        receipt.delivered();
        failpoint::point("after-settle");
        drop(lease);
        self.shared.ways[self.at].recycle(chunk);
        Ok(())
    }

    /// Counts stored events, dead-letters rejected ones, and returns those to retry. A rejected event whose dead letter
    /// cannot be written is retried too, and the error is stored in `dlq_error`.
    fn judge(
        &self,
        chunk: &Chunk,
        verdicts: &[FrameResult],
        unwritten: &mut Option<std::io::Error>,
    ) -> Option<Option<Chunk>> {
        let counters = &self.shared.counters[self.at];
        let name = &self.shared.branches[self.at].name;
        let mut again = Chunk { groups: chunk.groups.clone(), ..Chunk::default() };
        for (at, frame) in chunk.frames.iter().enumerate() {
            let settled = match verdicts.get(at).unwrap_or(&FrameResult::Busy) {
                FrameResult::Stored => Some(&counters.delivered),
                FrameResult::Rejected(refusal) => {
                    match self.shared.write_letter(&DeadLetter::new(name, chunk.body(at), &refusal.reason)) {
                        Ok(()) => Some(&counters.dead_lettered),
                        Err(error) => {
                            *unwritten = Some(error);
                            None
                        }
                    }
                }
                FrameResult::Busy | FrameResult::Retry(_) => None,
            };
            if let Some(settled) = settled {
                let _moving = counters.moving();
                settled.add(1);
                counters.in_flight.sub(1);
            } else {
                again.bytes.extend_from_slice(chunk.body(at));
                again.frames.push(crate::output::Frame { end: again.bytes.len() as u32, ..*frame });
            }
        }
        (!again.frames.is_empty()).then_some(Some(again))
    }

    /// Sleeps, returning early if the pipeline gives up.
    fn pause(&self, wait: Duration) {
        let step = Duration::from_millis(50);
        let mut left = wait;
        while !left.is_zero() && !self.shared.giving_up.load(Ordering::Relaxed) {
            let now = left.min(step);
            std::thread::park_timeout(now);
            left = left.saturating_sub(now);
        }
    }
}

/// Set at the shutdown deadline to stop sink retries.
pub(super) type GivingUp = AtomicBool;
