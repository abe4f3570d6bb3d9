//! Copies events at a point of a running pipeline to the viewers of `mcpp tap`.
//!
//! * Without viewers, a lane reads one flag per batch.
//! * A lane never waits for a viewer's socket. Each viewer has a bounded queue; further events are only counted.

use std::fmt;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, RwLock};

use tokio::sync::Notify;

use crate::base::event::{Batch, Event, Nanos};
use crate::base::telemetry::TimeExtent;
use crate::base::text::ndjson;
use crate::pipeline::expr::{EvalScratch, Expr};
use crate::pipeline::plan::Plan;
use points::TapPoint;

mod points;
pub mod protocol;
mod server;

pub(super) use points::INPUT;
pub(super) use server::TapServer;

/// A viewer's queue accepts events until it has this many bytes.
const MAX_QUEUE_BYTES: usize = 4 << 20;
/// Each viewer costs the lanes one condition and one encoding per event.
const MAX_VIEWERS: usize = 8;

/// The points of one pipeline, and their viewers.
#[derive(Debug, Default)]
pub struct Tap {
    points: Vec<TapPoint>,
    viewers: RwLock<Vec<Arc<Viewer>>>,
    is_watched: AtomicBool,
    /// With the key of its point.
    observer: Option<(String, BatchObserver)>,
}

#[derive(Debug)]
struct Viewer {
    point: TapPoint,
    condition: Option<Expr>,
    queue: Mutex<ViewerQueue>,
    changed: Notify,
}

/// The encoded events that a viewer has not taken yet.
#[derive(Debug, Default)]
pub struct ViewerQueue {
    /// The events.
    pub lines: Vec<u8>,
    /// Events after `lines` that did not fit.
    pub dropped: u64,
    /// Their earliest and latest time.
    pub dropped_times: TimeExtent,
}

impl ViewerQueue {
    /// Appends an event, or only counts it if the queue has `limit` bytes.
    pub fn add(&mut self, limit: usize, time: Nanos, encode: impl FnOnce(&mut Vec<u8>)) {
        if self.lines.len() < limit {
            return encode(&mut self.lines);
        }
        self.dropped += 1;
        self.dropped_times.add(time);
    }
}

/// Receives batches in a lane, within the process. It must not block.
#[derive(Clone)]
pub struct BatchObserver(pub Arc<dyn Fn(&Batch) + Send + Sync>);

impl fmt::Debug for BatchObserver {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("BatchObserver")
    }
}

impl Tap {
    /// Creates a tap with the points of a plan. The default tap has none, and no socket.
    pub fn new(plan: &Plan) -> Tap {
        Tap { points: points::list(plan), ..Tap::default() }
    }

    /// Passes every batch to `observer` after the shared stages.
    pub fn with_observer(self, observer: Option<BatchObserver>) -> Tap {
        let key = points::find(&self.points, None).ok().map(|point| point.key.clone());
        Tap { observer: key.zip(observer), ..self }
    }

    pub(super) fn is_watched(&self) -> bool {
        self.observer.is_some() || self.is_watched.load(Ordering::Relaxed)
    }

    /// Copies a tapped batch to the viewers at `key`: [`INPUT`], the key of a stage or the name of a sink.
    pub(super) fn offer(&self, key: &str, batch: &Batch) {
        if !batch.is_tapped {
            return;
        }
        if let Some((_, observer)) = self.observer.as_ref().filter(|(own, _)| own == key) {
            observer.0(batch);
        }
        for viewer in self.viewers.read().unwrap_or_else(PoisonError::into_inner).iter() {
            if viewer.point.key == key && batch.partition.key.starts_with(&viewer.point.partitions) {
                viewer.copy(batch);
            }
        }
    }

    /// Adds a viewer, unless there are too many.
    fn attach(&self, point: TapPoint, condition: Option<Expr>) -> Option<Arc<Viewer>> {
        let mut viewers = self.viewers.write().unwrap_or_else(PoisonError::into_inner);
        if viewers.len() >= MAX_VIEWERS {
            return None;
        }
        viewers.push(Arc::new(Viewer { point, condition, queue: Mutex::default(), changed: Notify::new() }));
        self.is_watched.store(true, Ordering::Relaxed);
        viewers.last().cloned()
    }

    fn detach(&self, viewer: &Arc<Viewer>) {
        let mut viewers = self.viewers.write().unwrap_or_else(PoisonError::into_inner);
        viewers.retain(|other| !Arc::ptr_eq(other, viewer));
        self.is_watched.store(!viewers.is_empty(), Ordering::Relaxed);
    }
}

impl Viewer {
    fn queue(&self) -> MutexGuard<'_, ViewerQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn copy(&self, batch: &Batch) {
        let mut scratch = EvalScratch::default();
        let is_wanted = |row: &usize| {
            self.condition.as_ref().is_none_or(|condition| condition.eval(batch, *row, &mut scratch))
        };
        let rows: Vec<usize> = batch.alive().filter(is_wanted).collect();
        if rows.is_empty() {
            return;
        }
        let mut queue = self.queue();
        for index in rows {
            let event = Event { batch, index };
            queue.add(MAX_QUEUE_BYTES, event.row().written_time(), |out| ndjson::encode(&event, None, out));
        }
        self.changed.notify_one();
    }
}
