//! The queue between an aggregator that emits events and its sink.
//!
//! * Each such aggregator has a downstream run: the [`AggregateQueue`] as source, the stages after the aggregator, and
//!   the branch's sink. Emitted events are therefore delivered like all others.
//! * An event moves from the aggregator to the queue atomically, and is sent only after one checkpoint has saved both.
//!   It is dequeued once the downstream run has delivered and committed it. So it is emitted once, and a resend after a
//!   kill has the same content and id.
//! * Late events take the same path to their sink, whose branch exists only in a downstream run. They enter their own
//!   queue in the checkpoint that counts them.
//! * A full queue stops windows from closing and applies backpressure to sources: see [`AggregateQueue::is_full`].
//! * Events for a removed sink stay in the checkpoint until a sink has that name again: see [`OrphanedEvents`]. Every
//!   start warns about them.

use std::collections::{HashMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tokio::sync::Notify;
use xxhash_rust::xxh3::xxh3_128;

use crate::base::event::EventId;
use crate::pipeline::checkpoint::machine_id::machine_id;
use crate::pipeline::checkpoint::snapshot::{Checkpoint, SavedQueue, new_epoch};
use crate::pipeline::sources::shared::sender::CommittedOffset;
use crate::pipeline::stages::aggregator::{EmittedEvent, LateEvent, OwnedEvent};

mod source;

pub(super) use source::QueueSource;
use source::QueuedEvent;

/// Queue capacity in bytes. Every checkpoint contains the whole queue.
const MAX_QUEUE_BYTES: usize = 8 << 20;

/// Undelivered events, numbered consecutively.
#[derive(Debug)]
pub(super) struct AggregateQueue {
    /// Name of the target sink.
    pub(super) sink: String,
    /// Seed of the event ids.
    origin: String,
    /// Generated if there is no saved queue. Within one epoch a number always means the same event.
    epoch: u64,
    state: Mutex<QueueState>,
    changed: Notify,
}

#[derive(Debug, Default)]
struct QueueState {
    /// Number of the first queued event.
    first: u64,
    /// One line per event, as the source sends it.
    lines: VecDeque<Arc<str>>,
    bytes: usize,
    /// Events below this number are checkpointed.
    saved: u64,
    /// The queue is closed.
    ended: bool,
    /// The downstream run's committed offset.
    committed: Option<Arc<CommittedOffset>>,
}

impl QueueState {
    fn add(&mut self, id: EventId, emitted: Option<EmittedEvent>, read: Option<OwnedEvent>) {
        let number = self.first + self.lines.len() as u64;
        let line = QueuedEvent { number, id: id.to_string(), made: emitted, read }.to_line();
        self.bytes += line.len();
        self.lines.push_back(line.into());
    }
}

impl AggregateQueue {
    pub(super) fn new(
        pipeline: &str,
        sink: &str,
        persistent: bool,
        saved: Option<&SavedQueue>,
    ) -> AggregateQueue {
        let mut state = QueueState::default();
        if let Some(saved) = saved {
            state.first = saved.first;
            state.lines = saved.lines.iter().map(|line| line.as_str().into()).collect();
            state.bytes = saved.lines.iter().map(String::len).sum();
            state.saved = saved.first + state.lines.len() as u64;
        }
        let epoch = saved.map_or_else(new_epoch, |saved| saved.epoch);
        // Ids must differ between machines that run the same pipeline. Without checkpoints, the same logs give the same
        // ids in every run.
        let instance = if persistent { format!("{epoch:x}") } else { machine_id() };
        let origin = format!("{instance}\0{pipeline}\0{sink}");
        AggregateQueue {
            sink: sink.to_owned(),
            origin,
            epoch,
            state: Mutex::new(state),
            changed: Notify::new(),
        }
    }

    fn lock(&self) -> MutexGuard<'_, QueueState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Enqueues events emitted by an aggregator.
    pub(super) fn push_emitted(&self, events: Vec<EmittedEvent>) {
        let mut state = self.lock();
        for event in events {
            let id = EventId(xxh3_128(["mcpp1 made", &self.origin, &event.name].join("\0").as_bytes()));
            state.add(id, Some(event), None);
        }
    }

    /// Enqueues late events, which the aggregator forwards unchanged.
    pub(super) fn push_late(&self, events: Vec<LateEvent>) {
        let mut state = self.lock();
        for LateEvent { id, event } in events {
            state.add(id, None, Some(event));
        }
    }

    /// Removes the events that the downstream run has committed.
    pub(super) fn remove_committed(&self) {
        let mut state = self.lock();
        let committed = state.committed.as_ref().map_or(0, |safe| safe.offset());
        while state.first < committed
            && let Some(line) = state.lines.pop_front()
        {
            state.first += 1;
            state.bytes -= line.len();
        }
    }

    /// Number of queued events.
    pub(super) fn len(&self) -> u64 {
        self.lock().lines.len() as u64
    }

    /// Whether the queue is at capacity. While it is, no window closes and sources pause.
    pub(super) fn is_full(&self) -> bool {
        self.lock().bytes >= MAX_QUEUE_BYTES
    }

    /// Adds the queue to the checkpoint.
    pub(super) fn save(&self, saved: &mut Checkpoint) {
        let state = self.lock();
        let queue = SavedQueue {
            epoch: self.epoch,
            first: state.first,
            lines: state.lines.iter().map(|line| line.to_string()).collect(),
        };
        saved.made.insert(self.sink.clone(), queue);
    }

    /// Allows all queued events to be sent. Call it once they are checkpointed, or if there is no checkpoint.
    pub(super) fn publish(&self) {
        let mut state = self.lock();
        state.saved = state.first + state.lines.len() as u64;
        drop(state);
        self.changed.notify_one();
    }

    /// Signals that no more events will be added.
    pub(super) fn close(&self) {
        self.lock().ended = true;
        self.changed.notify_one();
    }
}

/// The output queues of one aggregator.
#[derive(Clone, Debug, Default)]
pub(super) struct AggregateQueues {
    /// Emitted events.
    pub(super) emitted: Option<Arc<AggregateQueue>>,
    /// Late events, if they have a sink.
    pub(super) late: Option<Arc<AggregateQueue>>,
}

impl AggregateQueues {
    /// The queues that exist.
    pub(super) fn all(&self) -> impl Iterator<Item = &Arc<AggregateQueue>> {
        self.emitted.iter().chain(&self.late)
    }
}

/// Queued events whose sink was removed or does not follow an aggregator any more.
#[derive(Debug, Default)]
pub(super) struct OrphanedEvents(HashMap<String, SavedQueue>);

impl OrphanedEvents {
    /// Finds orphaned events and warns about them. `results` are those of windows that no stage continues, by the name of
    /// their sink, and join that sink's queue. `branches` names all branches.
    pub(super) fn find(
        saved: &Checkpoint,
        queues: &[AggregateQueues],
        results: Vec<(&str, Vec<EmittedEvent>)>,
        branches: &[&str],
    ) -> OrphanedEvents {
        let queue_of =
            |name: &str| queues.iter().flat_map(AggregateQueues::all).find(|queue| queue.sink == name);
        let mut orphaned = Checkpoint { made: saved.made.clone(), ..Checkpoint::default() };
        for (name, events) in results {
            if let Some(queue) = queue_of(name) {
                queue.push_emitted(events);
            } else {
                // The queue's epoch alone makes the ids unique.
                let queue = AggregateQueue::new("", name, true, saved.made.get(name));
                queue.push_emitted(events);
                queue.save(&mut orphaned);
            }
        }

        let mut orphaned = orphaned.made;
        orphaned.retain(|name, queue| !queue.lines.is_empty() && queue_of(name).is_none());
        for (name, queue) in &orphaned {
            let events = queue.lines.len();
            let why = match branches.contains(&name.as_str()) {
                true => {
                    "which no longer follows an aggregating stage; they are kept, restore the stage to deliver them"
                }
                false => "which is not configured; they are kept, restore the sink to deliver them",
            };
            tracing::warn!("{events} events from an aggregating stage are queued for sink `{name}`, {why}");
        }
        OrphanedEvents(orphaned)
    }

    /// Carries the events over into the next checkpoint.
    pub(super) fn save(&self, saved: &mut Checkpoint) {
        saved.made.extend(self.0.clone());
    }
}
