//! Writes extraction results to existing rows or as synthetic events.

use std::sync::Arc;

use crate::base::event::{
    Batch, CallInFlight, Cell, EventKey, Field, Level, Row, RowFlags, SharedOrigin, Span, ToolCallCoverage,
};

use super::correlation::{ContainerCalls, RecordOutcome};
use super::state::ToolNames;
use super::tool_call::{CallOutcome, NAMELESS, RecordRef, ToolCall};

/// The `event.kind` of a synthetic call event.
pub const TOOL_CALL: &str = "tool_call";

/// An event to insert into the batch.
#[derive(Clone, Debug)]
pub struct SyntheticEvent {
    /// Index of the row to insert it before.
    pub before: usize,
    /// The record that provides its key and times.
    pub record: RecordRef,
    /// The origin of that record.
    pub origin: Arc<SharedOrigin>,
    /// Its contribution to the counts.
    pub outcome: RecordOutcome,
}

impl SyntheticEvent {
    /// Creates the event for a call that no line counts.
    pub fn call(
        before: usize,
        origin: &Arc<SharedOrigin>,
        call: &ToolCall,
        outcome: RecordOutcome,
    ) -> SyntheticEvent {
        let mut record = call.place;
        if call.start.counted {
            // The event that counted the call already uses this key.
            record.key = record.lost_key();
        }
        SyntheticEvent { before, record, origin: origin.clone(), outcome }
    }
}

/// Writes outcomes to rows, storing each name once per batch.
#[derive(Debug, Default)]
pub struct OutcomeWriter {
    /// Indexed by name number; empty if not stored yet.
    names: Vec<Span>,
    words: Vec<(&'static str, Span)>,
    kind: Option<Span>,
}

impl OutcomeWriter {
    /// Writes an outcome to a row's fields.
    #[inline(always)]
    pub fn write(&mut self, batch: &mut Batch, row: usize, outcome: &RecordOutcome, names: &ToolNames) {
        if outcome.name != NAMELESS
            && let Some(name) = names.get(outcome.name)
        {
            let number = outcome.name as usize;
            if self.names.len() <= number {
                self.names.resize(number + 1, Span::EMPTY);
            }
            if self.names[number].is_empty() {
                self.names[number] = batch.text.push(name.as_bytes());
            }
            batch.set(row, Field::TOOL_NAME, Cell::Text(self.names[number]));
        }
        if outcome.call {
            batch.set(row, Field::TOOL_CALL, Cell::Bool(true));
        }
        if let Some(class) = outcome.error {
            let word = self.word(batch, class.as_str());
            batch.set(row, Field::TOOL_ERROR, Cell::Text(word));
        }
        if let Some(result) = outcome.finished {
            let word = match result {
                CallOutcome::Success => "ok",
                CallOutcome::Failure(class) => class.as_str(),
            };
            let word = self.word(batch, word);
            batch.set(row, Field::TOOL_END, Cell::Text(word));
        }
        if let Some(ns) = outcome.duration {
            batch.set(row, Field::TOOL_DURATION, Cell::Duration(ns));
        }
    }

    pub(super) fn word(&mut self, batch: &mut Batch, word: &'static str) -> Span {
        if let Some((_, span)) = self.words.iter().find(|(known, _)| std::ptr::eq(*known, word)) {
            return *span;
        }
        let span = batch.text.push(word.as_bytes());
        self.words.push((word, span));
        span
    }
}

/// Inserts each event before its target row, preserving their order.
pub fn insert(
    batch: &mut Batch,
    mut synthetic: Vec<SyntheticEvent>,
    writer: &mut OutcomeWriter,
    names: &ToolNames,
) {
    if synthetic.is_empty() {
        return;
    }
    synthetic.sort_by_key(|made| made.before);
    let old = std::mem::take(&mut batch.rows);
    let mut rows = Vec::with_capacity(old.len() + synthetic.len());
    // Each existing row shifts by the number of events inserted before it.
    let shift = |row: u32| synthetic.partition_point(|m| m.before <= row as usize) as u32;
    batch.renumber(|row| Some(row + shift(row)));
    let mut events = synthetic.iter().peekable();
    let mut written = Vec::with_capacity(synthetic.len());
    for at in 0..=old.len() {
        while let Some(event) = events.next_if(|event| event.before <= at) {
            written.push((rows.len(), event));
            rows.push(build_row(batch, event));
        }
        rows.extend(old.get(at));
    }
    batch.rows = rows;
    batch.counts.emitted += written.len() as u64;
    for (row, event) in written {
        let kind = *writer.kind.get_or_insert_with(|| batch.text.push(TOOL_CALL.as_bytes()));
        batch.set(row, Field::EVENT_KIND, Cell::Text(kind));
        writer.write(batch, row, &event.outcome, names);
    }
}

/// Returns a container's current signal coverage and in-flight calls.
pub fn call_coverage(origin: usize, container: &ContainerCalls, names: &ToolNames) -> ToolCallCoverage {
    let running = |call: &ToolCall| CallInFlight {
        tool: names.shared(call.name),
        since: call.place.event_time(),
        quiet_since: call.is_watched().then_some(call.last),
    };
    ToolCallCoverage {
        origin: u16::try_from(origin).unwrap_or(0),
        shows: container.covers(),
        formats: container.best_rank,
        running: container.in_flight().map(|calls| calls.map(running).collect()),
    }
}

fn build_row(batch: &mut Batch, event: &SyntheticEvent) -> Row {
    let origin = batch.origin_index(&event.origin);
    let seed = match batch.seeds.iter().position(|seed| *seed == event.record.seed) {
        Some(seed) => seed,
        None => {
            batch.seeds.push(event.record.seed);
            batch.seeds.len() - 1
        }
    };
    let mut row = Row {
        engine_time: event.record.engine_time,
        timestamp: event.record.timestamp,
        key: EventKey { ..event.record.key },
        position: event.record.place,
        records: event.record.records,
        stream: event.record.stream,
        origin: u16::try_from(origin).unwrap_or(0),
        seed: u16::try_from(seed).unwrap_or(0),
        level: event.outcome.error.map(|_| Level::Error),
        ..Row::default()
    };
    row.flags.set(RowFlags::EMITTED);
    if let Some(stream) = event.record.envelope_stream {
        row.stream = stream;
        row.flags.set(RowFlags::STREAM_OF_ENVELOPE);
    }
    row
}
