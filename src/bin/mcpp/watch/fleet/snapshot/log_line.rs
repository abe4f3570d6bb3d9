//! Log records as the dashboard stores them, and the pipeline that supplies them.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use crate::watch::fleet::health_tracker::SharedCounts;
use mcpp::base::event::reducer::Reducer;
use mcpp::base::event::{Batch, Event, Field, Level, NO_TIME, Nanos, Value};
use mcpp::base::text::human::{Human, clean};
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::pipeline::engine::tap::BatchObserver;
use mcpp::pipeline::sinks::shared::SummarySink;
use mcpp::read::{LogReadError, LogReader, LogRequest};

/// Longer lines are truncated.
pub(crate) const MAX_LINE_BYTES: usize = 2_000;

/// The origin of a line's text.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum LineKind {
    /// The first line of a record.
    Record,
    /// A further line of a record.
    Continuation,
    FailedCall,
    /// A container event, such as an exit.
    Lifecycle,
}

/// One sanitised line of a log.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct LogLine {
    pub(crate) time: Nanos,
    pub(crate) level: Option<Level>,
    pub(crate) kind: LineKind,
    pub(crate) text: String,
}

impl LogLine {
    /// Creates a line of `event` with the given text.
    pub(crate) fn new(event: &Event<'_>, text: &str) -> LogLine {
        let end = text.floor_char_boundary(MAX_LINE_BYTES);
        let text = if end < text.len() { format!("{}…", &text[..end]) } else { text.to_owned() };
        LogLine { time: time_of(event), level: event.row().level, kind: kind_of(event), text }
    }
}

/// Classifies an event.
pub(crate) fn kind_of(event: &Event<'_>) -> LineKind {
    match (field_text(event, Field::TOOL_ERROR), field_text(event, Field::EVENT_KIND)) {
        (Some(_), _) => LineKind::FailedCall,
        _ if event.batch.lifecycle_kind(event.index).is_some() => LineKind::Lifecycle,
        (None, None | Some(b"tool_call")) => LineKind::Record,
        (None, Some(_)) => LineKind::Lifecycle,
    }
}

/// The text that a stage has assigned to a field.
pub(crate) fn field_text<'a>(event: &Event<'a>, field: Field) -> Option<&'a [u8]> {
    match event.batch.assigned_value(event.index, field) {
        Value::Text(text) | Value::Escaped(text) => Some(text),
        _ => None,
    }
}

/// The container engine's time of an event.
pub(crate) fn time_of(event: &Event<'_>) -> Nanos {
    Some(event.row().engine_time).filter(|time| *time != NO_TIME).unwrap_or(event.batch.read_at)
}

/// An event's text as `mcpp logs` shows it, but without the container's name at the start of a lifecycle event.
pub(crate) fn text_of(event: &Event<'_>) -> String {
    if kind_of(event) != LineKind::Lifecycle {
        return Human { terminal: true, is_unstyled: true, hides_export: true, ..Human::default() }
            .to_text(event);
    }
    // The fields of an exported event repeat its message.
    let mut scratch = Vec::new();
    let text = clean(event.batch.text.plain(event.row().message, &mut scratch), true);
    let name = event.batch.origin(event.row()).origin.deployment.as_deref();
    name.and_then(|name| text.strip_prefix(name)).unwrap_or(&text).trim_start().to_owned()
}

/// Data that a followed log updates while the dashboard reads it.
pub(crate) trait LogStore: Send + 'static {
    /// The contribution of one batch.
    type Update: Send + 'static;

    /// Extracts a batch's contribution, without the store's lock.
    fn extract(batch: &Batch) -> Self::Update;

    /// Adds a contribution.
    fn add(&mut self, update: Self::Update);
}

/// Follows logs into a store until dropped.
pub(crate) struct LogFollower<S> {
    store: Arc<Mutex<S>>,
    pub(super) pipeline: LogReader,
}

impl<S: LogStore> LogFollower<S> {
    /// Follows the logs of a request, with secrets masked. They also feed `counts` and `observer`.
    pub(crate) fn start(
        store: S,
        request: LogRequest,
        counts: Option<SharedCounts>,
        observer: Option<BatchObserver>,
    ) -> Result<Self, LogReadError> {
        let store = Arc::new(Mutex::new(store));
        let pipeline =
            request.redact().reduce(StoreSink { store: store.clone(), counts, observer }).follow()?;
        Ok(LogFollower { pipeline, store })
    }

    /// Locks the store, which pauses the pipeline.
    pub(crate) fn lock(&self) -> MutexGuard<'_, S> {
        self.store.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

struct StoreSink<S> {
    store: Arc<Mutex<S>>,
    counts: Option<SharedCounts>,
    observer: Option<BatchObserver>,
}

impl<S: LogStore> Reducer for StoreSink<S> {
    type Delta = (Vec<S::Update>, LogCounts);

    fn absorb(&self, (updates, counts): &mut Self::Delta, batch: &Batch) {
        updates.extend((!batch.rows.is_empty()).then(|| S::extract(batch)));
        self.counts.iter().for_each(|shared| shared.absorb(counts, batch));
        self.observer.iter().for_each(|observer| observer.0(batch));
    }

    /// Adds to the shared store, because it is read while the pipeline runs.
    fn merge(&self, into: &mut Self::Delta, (updates, counts): &mut Self::Delta) {
        for update in updates.drain(..) {
            self.store.lock().unwrap_or_else(PoisonError::into_inner).add(update);
        }
        self.counts.iter().for_each(|shared| shared.merge(&mut into.1, counts));
    }
}

impl<S: LogStore> SummarySink for StoreSink<S> {}
