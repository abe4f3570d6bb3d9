//! The queues in which live lines wait for their browsers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use tokio::sync::Notify;

use super::filter::LineFilter;
use super::line::{line_id, to_line};
use crate::watch::fleet::snapshot::log_line::time_of;
use mcpp::base::event::{Batch, Event, Identity, NO_TIME, Nanos};
use mcpp::pipeline::engine::tap::ViewerQueue;

/// Nearly a second of a flood, and little enough for a browser to parse within a frame or two.
const MAX_QUEUE_BYTES: usize = 2 << 20;

/// The live lines of one stream.
pub(super) struct LineViewer {
    pub(super) filter: LineFilter,
    /// Lines that arrived earlier are a reader's backlog.
    pub(super) after: Nanos,
    /// An archive has a record's own time, but not the engine's.
    pub(super) has_archive: bool,
    /// Each line ends with a comma.
    pub(super) queue: Mutex<ViewerQueue>,
    /// Signals an addition to the queue.
    pub(super) has_lines: Notify,
}

impl LineViewer {
    pub(super) fn queue(&self) -> MutexGuard<'_, ViewerQueue> {
        self.queue.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn copy(&self, batch: &Batch) {
        let mut matches = self.filter.matcher(batch);
        let events = batch.alive().map(|index| Event { batch, index });
        for event in events.filter(|event| time_of(event) >= self.after && matches(event.index)) {
            let row = event.row();
            let own = (self.has_archive || row.engine_time == NO_TIME).then_some(row.written_time());
            let time = own.filter(|time| *time != NO_TIME).unwrap_or(time_of(&event));
            self.queue().add(MAX_QUEUE_BYTES, time, |out| {
                let number = if self.has_archive || batch.partition.identity == Identity::File {
                    row.key.seq
                } else {
                    row.position
                };
                let line = to_line(&event, (time, line_id(number, event.id())), &self.filter.criteria.search);
                serde_json::to_writer(&mut *out, &line).expect("writing to memory cannot fail");
                out.push(b',');
            });
            self.has_lines.notify_one();
        }
    }
}

/// The viewers of one server. Each ends with its stream.
#[derive(Default)]
pub(super) struct Viewers(Mutex<Vec<Weak<LineViewer>>>);

impl Viewers {
    fn lock(&self) -> MutexGuard<'_, Vec<Weak<LineViewer>>> {
        let mut all = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        all.retain(|viewer| viewer.strong_count() > 0);
        all
    }

    pub(super) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(super) fn attach(&self, viewer: LineViewer) -> Arc<LineViewer> {
        let viewer = Arc::new(viewer);
        self.lock().push(Arc::downgrade(&viewer));
        viewer
    }

    /// Copies the selected lines of a masked batch to each viewer. It runs in a lane.
    pub(super) fn offer(&self, engine: usize, batch: &Batch) {
        let all = Vec::from_iter(self.lock().iter().filter_map(Weak::upgrade));
        all.iter()
            .filter(|viewer| viewer.filter.engines.get(engine) == Some(&true))
            .for_each(|viewer| viewer.copy(batch));
    }
}
