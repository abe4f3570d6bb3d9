//! A sink's thread: receives chunks from the lanes, sends them and acks their receipts.
//!
//! * Chunks are sent in order, and each is retried until it is stored or rejected.
//! * A rejected event is acked only after its dead letter is written.
//! * A sink that merges in time order receives no events until it knows all initial partitions.

use std::sync::atomic::Ordering;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use futures_util::future::LocalBoxFuture;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};

use crate::base::event::Lease;
use crate::base::telemetry::error_chain;
use crate::base::telemetry::failpoint;
use crate::pipeline::checkpoint::AckReceipt;
use crate::pipeline::sinks::shared::dead_letter::DeadLetter;
use crate::pipeline::sinks::shared::delivery::{self, Delivered, DeliveryStorage, EncodedBatch, LastRetries};
use crate::pipeline::sinks::shared::local_destination::LocalDestination;
use crate::pipeline::sinks::shared::network_sink::NetworkSink;
use crate::pipeline::sinks::shared::network_sink::in_flight::ChunkPool;
use crate::pipeline::sinks::shared::{
    AnySink, Chunk, ChunkOrigin, ChunkResult, FrameResult, SendError, Sink,
};

use super::{EngineState, Leftover};

/// Initial retry delay; doubles up to [`MAX_BACKOFF`].
const INITIAL_BACKOFF: Duration = Duration::from_millis(100);
const MAX_BACKOFF: Duration = Duration::from_secs(10);

/// Maximum empty chunks pooled for the lanes.
const MAX_POOLED_CHUNKS: usize = 8;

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
    Chunk(Box<PendingChunk>),
    /// A partition is open.
    Opened(usize),
    /// Every partition known at the start is open.
    Ready,
}

/// The receiving end of a sink's channel.
pub(super) enum SinkInbox {
    /// A local sink, which handles one chunk at a time.
    Local(Receiver<SinkMessage>),
    /// A network sink, or a local one with a spool.
    Delivery(UnboundedReceiver<EncodedBatch>),
}

/// The sending end of a sink's channel.
pub(super) enum SinkOutbox {
    Local(Sender<SinkMessage>),
    Delivery(UnboundedSender<EncodedBatch>),
}

/// The lanes' handle to one sink.
pub(super) struct SinkHandle {
    outbox: Mutex<Option<SinkOutbox>>,
    pool: Mutex<Vec<Chunk>>,
    pub(super) wants_watermarks: bool,
}

impl SinkHandle {
    pub(super) fn new(outbox: Option<SinkOutbox>, wants_watermarks: bool) -> SinkHandle {
        SinkHandle { outbox: Mutex::new(outbox), pool: Mutex::default(), wants_watermarks }
    }

    /// Queues a chunk. If the sink's thread has exited, the receipt is dropped and correctly counts as lost.
    pub(super) fn send(&self, pending: PendingChunk) {
        self.send_message(SinkMessage::Chunk(Box::new(pending)));
    }

    pub(super) fn send_message(&self, message: SinkMessage) {
        match (&*self.outbox.lock().unwrap_or_else(|e| e.into_inner()), message) {
            (Some(SinkOutbox::Local(sender)), message) => drop(sender.send(message)),
            (Some(SinkOutbox::Delivery(sender)), SinkMessage::Chunk(pending)) => {
                let PendingChunk { chunk, receipt, lease, .. } = *pending;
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
        self.pool.lock().unwrap_or_else(|e| e.into_inner()).pop().unwrap_or_default()
    }

    fn recycle(&self, mut chunk: Chunk) {
        let mut pool = self.pool.lock().unwrap_or_else(|e| e.into_inner());
        if pool.len() < MAX_POOLED_CHUNKS && chunk.bytes.capacity() <= 2 << 20 {
            chunk.clear();
            pool.push(chunk);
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

impl From<SendError> for SinkEnd {
    fn from(error: SendError) -> SinkEnd {
        if let SendError::Closed { .. } = error { SinkEnd::Closed } else { SinkEnd::Failed(error) }
    }
}

/// Runs one sink until its channel closes.
pub(super) fn run(
    shared: &Arc<EngineState>,
    at: usize,
    inbox: SinkInbox,
    storage: DeliveryStorage,
) -> SinkEnd {
    let name = &shared.branches[at].name;
    match (&shared.branches[at].sink, inbox) {
        (AnySink::Sink(sink), SinkInbox::Local(messages)) => {
            let waiting = shared.sinks[at].wants_watermarks.then(Vec::new);
            let mut worker = SinkWorker { shared, at, sink: sink.as_ref(), waiting };
            worker.run(messages).err().unwrap_or_else(|| close(sink.as_ref()))
        }
        (AnySink::Sink(sink), SinkInbox::Delivery(inbox)) => {
            run_on_thread(name, Box::pin(deliver_locally(shared, at, sink.as_ref(), inbox, storage)))
        }
        (AnySink::Network(remote), SinkInbox::Delivery(inbox)) => {
            run_on_thread(name, Box::pin(deliver(shared, at, remote.as_ref(), inbox, storage)))
        }
        _ => SinkEnd::Done,
    }
}

/// Drives a sink's connections and timers on this thread: waking another would cost more than the work itself.
fn run_on_thread(name: &str, delivery: LocalBoxFuture<'_, SinkEnd>) -> SinkEnd {
    let local_runtime = match crate::base::net::local_runtime() {
        Ok(built) => built,
        Err(cause) => return SinkEnd::Failed(SendError::Unreachable { destination: name.to_owned(), cause }),
    };
    let ended = local_runtime.block_on(delivery);
    // A pending DNS lookup must not delay the exit.
    local_runtime.shutdown_background();
    ended
}

async fn deliver(
    shared: &Arc<EngineState>,
    at: usize,
    sink: &dyn NetworkSink,
    inbox: UnboundedReceiver<EncodedBatch>,
    storage: DeliveryStorage,
) -> SinkEnd {
    let branch = &shared.branches[at];
    let pool = {
        let shared = shared.clone();
        ChunkPool::new(move |chunk| shared.sinks[at].recycle(chunk))
    };
    let context = delivery::DeliveryContext {
        name: &branch.name,
        counters: &shared.counters[at],
        health: &shared.health[at],
        dead_letter: &|letter| shared.write_dead_letter(letter),
        sync_dead_letters: &|| shared.dead_letters.sync(),
        dead_letter_bytes: &|| shared.dead_letters.size(&branch.name),
        giving_up: &shared.stopping.giving_up,
        stopping: &shared.stopping.is_requested,
        last_retries: &|| last_retries(shared, &branch.sink),
        pool,
        fail_fast: shared.options.has_waiting_user(),
        has_retry_limit: shared.options.reading().is_some(),
    };
    let delivery = sink.delivery().with_settings(&branch.delivery);
    let dir = storage.spool.as_ref().map(|spool| spool.dir().to_owned());
    let delivered = delivery::run(sink, &delivery, context, storage, inbox).await;

    let events = shared.counters[at].spooled.get();
    if events > 0 {
        let spooled = Leftover::Spooled { sink: branch.name.clone(), events, dir: dir.unwrap_or_default() };
        shared.remains.spooled.lock().unwrap_or_else(|e| e.into_inner()).push(spooled);
    }
    match delivered {
        Delivered::All | Delivered::Spooled(_) => SinkEnd::Done,
        Delivered::Left(reason) => {
            SinkEnd::Failed(SendError::Refused { destination: branch.name.clone(), reason })
        }
    }
}

fn last_retries(shared: &EngineState, sink: &AnySink) -> Option<LastRetries> {
    // A job must not end before its files are written.
    if shared.options.ends_by_itself() && matches!(sink, AnySink::Sink(_)) {
        return Some(LastRetries::UntilDeadline);
    }
    shared.stopping.last_retries.get().copied()
}

/// Runs a local sink that has a spool.
async fn deliver_locally(
    shared: &Arc<EngineState>,
    at: usize,
    sink: &dyn Sink,
    inbox: UnboundedReceiver<EncodedBatch>,
    storage: DeliveryStorage,
) -> SinkEnd {
    let destination = LocalDestination::new(sink, &shared.counters[at]);
    let ticks = async {
        while let Some(due) = sink.next_tick() {
            // A timer would let a short run end before its first tick.
            if due > Instant::now() {
                tokio::time::sleep_until(due.into()).await;
            }
            if let Err(error) = sink.tick() {
                tracing::warn!(sink = %shared.branches[at].name, "{}", error_chain(&error));
            }
        }
        std::future::pending().await
    };

    let ended = tokio::select! {
        biased;
        never = ticks => never,
        () = destination.closed() => SinkEnd::Closed,
        ended = deliver(shared, at, &destination, inbox, storage) => ended,
    };
    if let SinkEnd::Done = ended { close(sink) } else { ended }
}

fn close(sink: &dyn Sink) -> SinkEnd {
    sink.close().map_or_else(SinkEnd::from, |()| SinkEnd::Done)
}

/// Runs a local sink that has no spool.
struct SinkWorker<'a> {
    shared: &'a Arc<EngineState>,
    at: usize,
    sink: &'a dyn Sink,
    /// Chunks received before all initial partitions were known.
    waiting: Option<Vec<PendingChunk>>,
}

impl SinkWorker<'_> {
    fn run(&mut self, messages: Receiver<SinkMessage>) -> Result<(), SinkEnd> {
        loop {
            // A source may search for its start for long, and a merge must not time out before reading begins.
            let message = match self.sink.next_tick().filter(|_| self.waiting.is_none()) {
                Some(due) => messages.recv_timeout(due.saturating_duration_since(Instant::now())),
                None => messages.recv().map_err(RecvTimeoutError::from),
            };
            match message {
                Ok(SinkMessage::Opened(partition)) => {
                    self.sink.send(&ChunkOrigin::new(partition), &Chunk::default())?;
                }
                Ok(SinkMessage::Ready) => self.send_waiting()?,
                Ok(SinkMessage::Chunk(pending)) => match &mut self.waiting {
                    Some(waiting) => waiting.push(*pending),
                    None => self.send(*pending)?,
                },
                Err(RecvTimeoutError::Timeout) => self.tick()?,
                Err(RecvTimeoutError::Disconnected) => return self.send_waiting(),
            }
        }
    }

    fn send_waiting(&mut self) -> Result<(), SinkEnd> {
        self.waiting.take().into_iter().flatten().try_for_each(|pending| self.send(pending))
    }

    fn tick(&mut self) -> Result<(), SinkEnd> {
        match self.sink.tick() {
            Ok(()) => Ok(()),
            Err(SendError::Closed { .. }) => Err(SinkEnd::Closed),
            Err(error) if self.shared.stopping.giving_up.load(Ordering::Relaxed) => {
                Err(SinkEnd::Failed(error))
            }
            Err(error) => {
                tracing::warn!(sink = %self.shared.branches[self.at].name, "{}", error_chain(&error));
                self.pause(INITIAL_BACKOFF);
                Ok(())
            }
        }
    }

    /// Retries a chunk until each event is stored or dead-lettered.
    fn send(&mut self, pending: PendingChunk) -> Result<(), SinkEnd> {
        let PendingChunk { mut chunk, from, receipt, lease } = pending;
        let counters = &self.shared.counters[self.at];
        let health = &self.shared.health[self.at];
        let name = &self.shared.branches[self.at].name;
        let mut backoff = INITIAL_BACKOFF;
        let mut logged = false;
        loop {
            failpoint::point("before-send");
            let response = self.sink.send(&from, &chunk);
            failpoint::point("after-send");
            match response {
                Ok(ChunkResult::AllStored) => {
                    let events = chunk.frames.len() as u64 + chunk.count;
                    let _moving = counters.update_guard();
                    counters.delivered.add(events);
                    counters.in_flight.sub(events);
                    break;
                }
                Ok(ChunkResult::Each(results)) => {
                    let (retry, dlq_error) = self.apply_results(&chunk, &results);
                    if retry.is_empty() {
                        break;
                    }
                    chunk = Chunk { groups: chunk.groups.clone(), ..chunk.select(&retry) };
                    if let Some(error) = dlq_error {
                        let reason = format!("dead letters cannot be written: {error}");
                        health.record_failure(&reason);
                        if self.shared.stopping.giving_up.load(Ordering::Relaxed) {
                            return Err(SinkEnd::Failed(SendError::Refused {
                                destination: name.clone(),
                                reason,
                            }));
                        }
                        if !std::mem::replace(&mut logged, true) {
                            tracing::error!(sink = %name, "{reason}; sources are paused until the write succeeds");
                        }
                    }
                }
                Err(SendError::Closed { .. }) => return Err(SinkEnd::Closed),
                Err(error) => {
                    health.record_failure(&error_chain(&error));
                    if self.shared.stopping.giving_up.load(Ordering::Relaxed) {
                        return Err(SinkEnd::Failed(error));
                    }
                    tracing::warn!(sink = %name, delay = ?backoff, "{}", error_chain(&error));
                }
            }
            self.pause(backoff);
            backoff = (backoff * 2).min(MAX_BACKOFF);
        }
        health.record_success();
        receipt.ack();
        failpoint::point("deliver-settled");
        drop(lease);
        self.shared.sinks[self.at].recycle(chunk);
        Ok(())
    }

    /// Counts stored events, dead-letters rejected ones, and returns those to retry. A rejected event whose dead letter
    /// cannot be written is retried too, and the error is returned.
    fn apply_results(&self, chunk: &Chunk, results: &[FrameResult]) -> (Vec<usize>, Option<std::io::Error>) {
        let counters = &self.shared.counters[self.at];
        let name = &self.shared.branches[self.at].name;
        let (mut retry, mut dlq_error) = (Vec::new(), None);
        for at in 0..chunk.frames.len() {
            let counter = match results.get(at).unwrap_or(&FrameResult::Busy) {
                FrameResult::Stored => Some(&counters.delivered),
                FrameResult::Rejected(rejection) => {
                    self.shared.health[self.at].record_rejection(&rejection.reason);
                    let letter = DeadLetter::new(name, chunk.body(at), &rejection.reason);
                    let written = self.shared.write_dead_letter(&letter);
                    written.map_err(|error| dlq_error = Some(error)).ok().map(|()| &counters.dead_lettered)
                }
                FrameResult::Busy | FrameResult::Retry(_) => None,
            };
            if let Some(counter) = counter {
                let _moving = counters.update_guard();
                counter.add(1);
                counters.in_flight.sub(1);
            } else {
                retry.push(at);
            }
        }
        (retry, dlq_error)
    }

    /// Sleeps, returning early if the pipeline gives up.
    fn pause(&self, wait: Duration) {
        let step = Duration::from_millis(50);
        let mut left = wait;
        while !left.is_zero() && !self.shared.stopping.giving_up.load(Ordering::Relaxed) {
            let now = left.min(step);
            std::thread::park_timeout(now);
            left = left.saturating_sub(now);
        }
    }
}
