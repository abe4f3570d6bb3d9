//! Hand-built batches for sink tests.

use crate::base::event::{
    Batch, Buffer, Cell, EventKey, Field, Identity, Level, NO_TIME, Nanos, Origin, OutputStream, PartitionId,
    RecordField, Row, RowFlags, SharedOrigin, Span, Text,
};
use std::sync::Arc;

mod varied;

pub use varied::{VARIED_CASES, varied_batch};

/// Builds a batch row by row.
pub struct TestBatch {
    /// The batch built so far.
    pub batch: Batch,
}

/// Nanoseconds of 2026-01-27T16:47:30.124550668Z.
pub const TIME: Nanos = 1_769_532_450_124_550_668;

impl TestBatch {
    /// Creates a batch from a deployment's container.
    pub fn for_deployment(deployment: &str, template: &str) -> TestBatch {
        TestBatch::from(Origin {
            deployment: Some(deployment.to_owned()).filter(|name| !name.is_empty()),
            template: Some(template.to_owned()).filter(|name| !name.is_empty()),
            container: (!deployment.is_empty()).then_some("0123abc".to_owned()),
            ..Origin::default()
        })
    }

    /// Creates a batch with the given origin.
    pub fn from(origin: Origin) -> TestBatch {
        let name = origin.deployment.clone().unwrap_or_else(|| "logs/app.log".to_owned());
        let partition = PartitionId {
            key: format!("test/{name}"),
            name,
            path: None,
            identity: Identity::File,
            origin: SharedOrigin::new(origin),
        };
        let text = Text::new(Buffer::default());
        TestBatch { batch: Batch::new(Arc::new(partition), text) }
    }

    /// Adds an event and returns its row for changes.
    pub fn row(&mut self, message: &[u8]) -> &mut Row {
        let span = self.batch.text.push(message);
        let seq = self.batch.rows.len() as u64 + 1;
        self.batch.rows.push(Row {
            raw: span,
            message: span,
            engine_time: TIME,
            timestamp: NO_TIME,
            key: EventKey { seq, index: 0 },
            position: seq,
            records: 1,
            fields_start: self.batch.pairs.len() as u32,
            flags: RowFlags::PARSED,
            stream: OutputStream::Stdout,
            ..Row::default()
        });
        self.batch.rows.last_mut().unwrap()
    }

    /// Adds an event with a level and message.
    pub fn log(&mut self, level: Level, message: &str) -> &mut Row {
        let row = self.row(message.as_bytes());
        row.level = Some(level);
        row
    }

    /// Adds a record field to the last row.
    pub fn pair(&mut self, key: Span, value: Cell) {
        self.batch.pairs.push(RecordField { key, value });
        self.batch.rows.last_mut().unwrap().fields_len += 1;
    }

    /// Adds a text record field to the last row.
    pub fn text_field(&mut self, key: &str, value: &str) {
        let (key, value) = (self.span(key), self.span(value));
        self.pair(key, Cell::Text(value));
    }

    /// Adds a JSON record field to the last row.
    pub fn json_field(&mut self, key: &str, value: &str) {
        let (key, value) = (self.span(key), self.span(value));
        self.pair(key, Cell::Json(value));
    }

    /// Stores text in the batch and returns its span.
    pub fn span(&mut self, text: &str) -> Span {
        self.batch.text.push(text.as_bytes())
    }

    /// Sets a column of the last row.
    pub fn set(&mut self, field: Field, cell: Cell) {
        let row = self.batch.rows.len() - 1;
        self.batch.set(row, field, cell);
    }

    /// Sets the tool fields of the last row. `duration` is in nanoseconds.
    pub fn tool(&mut self, name: &str, call: bool, error: Option<&str>, duration: Option<i64>) {
        let name = self.span(name);
        self.set(Field::TOOL_NAME, Cell::Text(name));
        if call {
            self.set(Field::TOOL_CALL, Cell::Bool(true));
        }
        if let Some(error) = error {
            let error = self.span(error);
            self.set(Field::TOOL_ERROR, Cell::Text(error));
        }
        if let Some(duration) = duration {
            self.set(Field::TOOL_DURATION, Cell::Duration(duration));
        }
    }
}
