//! A record as a line of the page, and the queues in which live lines wait for their browsers.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use super::filter::LineFilter;
use crate::analyze::report::Timestamp;
use crate::engine::tap::ViewerQueue;
use crate::event::pod::scoped_name;
use crate::event::{Batch, Cell, Event, EventId, NO_TIME, Nanos, RecordField, Row};
use crate::fleet::snapshot::log_line::{LineKind, MAX_LINE_BYTES, kind_of, text_of, time_of};
use crate::sinks::file::SEQUENCE_KEY;
use crate::sinks::file::scope::SCOPE_KEY;
use crate::text::human::headline;
use crate::text::json_yaml::object;

/// Nearly a second of a flood, and little enough for a browser to parse within a frame or two.
const MAX_QUEUE_BYTES: usize = 2 << 20;

/// Identifies and orders lines.
pub(super) type Cursor = (Nanos, EventId);

/// A line's id, which sorts by `number` so that lines with the same time keep their order.
pub(super) fn line_id(number: u64, id: EventId) -> EventId {
    EventId(u128::from(number) << 80 | id.0 >> 48)
}

/// Removes the last fields of each row that only repeat its id or number. Sinks have appended them to the line's text.
pub(super) fn remove_ids(batch: &mut Batch, id_of: fn(&Batch, &Row) -> Option<EventId>) {
    for at in 0..batch.rows.len() {
        let (text, row) = (&batch.text, &batch.rows[at]);
        let Some(id) = id_of(batch, row) else { continue };
        let is_appended = |field: &&RecordField| match field.value {
            Cell::Text(span) => str::from_utf8(text.stored(span)).ok().and_then(EventId::parse) == Some(id),
            _ => [SEQUENCE_KEY, SCOPE_KEY].iter().any(|key| text.stored(field.key) == key.as_bytes()),
        };
        let count = batch.record_fields(row).iter().rev().take_while(is_appended).count();
        batch.rows[at].fields_len -= count as u16;
    }
}

/// Appends a line as JSON.
pub(super) fn encode(event: &Event<'_>, (time, id): Cursor, out: &mut Vec<u8>) {
    fn cut(text: &str, bytes: usize) -> &str {
        &text[..text.floor_char_boundary(bytes)]
    }
    let origin = &event.batch.origin(event.row()).origin;
    let name = origin.counted_as().or(origin.template.as_deref()).unwrap_or_default();
    let text = text_of(event);
    let lines = text.lines().count();
    let line = object! {
        id: id.to_string(),
        time: Timestamp(time),
        server: scoped_name(origin.pod().map(|[namespace, ..]| namespace), cut(name, MAX_LINE_BYTES)),
        container: origin.container.as_deref().map(|id| cut(id, MAX_LINE_BYTES)),
        level: event.row().level.map(|level| level.as_str()),
        kind: match kind_of(event) {
            LineKind::FailedCall => Some("failed_call"),
            LineKind::Lifecycle => Some("lifecycle"),
            LineKind::Record | LineKind::Continuation => None,
        },
        text: cut(&text, MAX_LINE_BYTES),
        is_cut: (text.len() > MAX_LINE_BYTES).then_some(true),
        folded: (lines > 1).then(|| object! { lines: lines, headline: cut(headline(&text), MAX_LINE_BYTES / 4) }),
    };
    serde_json::to_writer(out, &line).expect("writing to memory cannot fail");
}

/// The live lines of one stream.
pub(super) struct LineViewer {
    pub(super) filter: LineFilter,
    /// Lines that arrived earlier are a reader's backlog.
    pub(super) after: Nanos,
    /// An archive has a record's own time, but not the engine's.
    pub(super) has_archive: bool,
    /// Each line ends with a comma.
    pub(super) queue: Mutex<ViewerQueue>,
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
            let own = Some(row.written_time()).filter(|_| self.has_archive || row.engine_time == NO_TIME);
            let time = own.filter(|time| *time != NO_TIME).unwrap_or(time_of(&event));
            self.queue().add(MAX_QUEUE_BYTES, time, |out| {
                let number = if self.has_archive { row.key.seq } else { row.position };
                encode(&event, (time, line_id(number, event.id())), out);
                out.push(b',');
            });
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
