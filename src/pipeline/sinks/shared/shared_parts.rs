//! Encodes once per batch the part of a frame that many events share, such as Loki's labels or OTLP's resource.
//!
//! * A part is shared if its fields are constants of the batch, or belong to an event's origin, level or stream.
//! * The caller's encoder stays the specification: it writes the first event of each kind, and all events that share nothing.

use std::ops::Range;

use crate::base::event::batch::is_core;
use crate::base::event::{Batch, Column, Event, Field, Level, OutputStream, Value};

/// A batch with more kinds of events encodes the further ones one by one.
const MAX_PARTS: usize = 32;

/// The fields that a part depends on.
#[derive(Clone, Copy)]
pub struct PartFields<'a> {
    /// They are the same for all events of a sink.
    pub all: &'a [Field],
    /// The encoder may take a field that no stage or source has set from this event's record.
    pub may_read_record: bool,
}

/// The parts that one sink has encoded for the current batch.
#[derive(Debug, Default)]
pub struct SharedParts {
    sharing: Sharing,
    parts: Vec<Part>,
    bytes: Vec<u8>,
}

#[derive(Clone, Copy, Debug, Default)]
enum Sharing {
    /// The events may be from several batches, or a field differs by row.
    #[default]
    Off,
    /// The batch has had no event yet.
    Undecided,
    /// Events of one origin share a part, if they also agree in these.
    On { by_level: bool, by_stream: bool },
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct PartKey {
    origin: u16,
    level: Option<Level>,
    stream: OutputStream,
}

#[derive(Debug)]
struct Part {
    key: PartKey,
    /// A stage or the source has set every field, so no record's own field plays a part.
    is_assigned: bool,
    bytes: Range<usize>,
    result: u64,
}

impl SharedParts {
    /// Starts a batch. Until [`SharedParts::end`], all events must be from it.
    pub fn begin(&mut self) {
        // A panic may have ended the previous one.
        self.end();
        self.sharing = Sharing::Undecided;
    }

    /// Forgets the batch.
    pub fn end(&mut self) {
        self.sharing = Sharing::Off;
        self.parts.clear();
        self.bytes.clear();
    }

    /// Appends the bytes that `encode` appends for this event, and returns its result.
    #[inline(always)]
    pub fn write(
        &mut self,
        event: &Event<'_>,
        fields: PartFields<'_>,
        out: &mut Vec<u8>,
        encode: impl FnOnce(&mut Vec<u8>) -> u64,
    ) -> u64 {
        let key = self.key_of(event, fields.all);
        let known = key.and_then(|key| self.parts.iter().find(|part| part.key == key));
        if let Some(part) = known.filter(|part| part.is_assigned || !fields.may_read_record) {
            out.extend_from_slice(&self.bytes[part.bytes.clone()]);
            return part.result;
        }

        let is_new = known.is_none() && self.parts.len() < MAX_PARTS;
        let start = out.len();
        let result = encode(out);
        if let Some(key) = key.filter(|_| is_new) {
            self.remember(key, event, fields, &out[start..], result);
        }
        result
    }

    #[inline(always)]
    fn key_of(&mut self, event: &Event<'_>, fields: &[Field]) -> Option<PartKey> {
        if let Sharing::Undecided = self.sharing {
            self.sharing = Sharing::of(event.batch, fields);
        }
        let Sharing::On { by_level, by_stream } = self.sharing else { return None };

        let row = event.row();
        Some(PartKey {
            origin: row.origin,
            level: row.level.filter(|_| by_level),
            stream: if by_stream && row.written_stream().is_some() { row.stream } else { OutputStream::None },
        })
    }

    #[inline(never)]
    fn remember(
        &mut self,
        key: PartKey,
        event: &Event<'_>,
        fields: PartFields<'_>,
        part: &[u8],
        result: u64,
    ) {
        let is_set = |field: &Field| event.batch.assigned_value(event.index, *field) != Value::Missing;
        let is_assigned = fields.all.iter().all(is_set);
        if !is_assigned && fields.may_read_record {
            return;
        }

        let start = self.bytes.len();
        self.bytes.extend_from_slice(part);
        self.parts.push(Part { key, is_assigned, bytes: start..self.bytes.len(), result });
    }
}

impl Sharing {
    #[cold]
    fn of(batch: &Batch, fields: &[Field]) -> Sharing {
        let differs_by_row = |field: &Field| match *field {
            Field::LEVEL | Field::STREAM => false,
            field => {
                field == Field::ID || is_core(field) || matches!(batch.column(field), Some(Column::Sparse(_)))
            }
        };
        if fields.iter().any(differs_by_row) {
            return Sharing::Off;
        }
        Sharing::On { by_level: fields.contains(&Field::LEVEL), by_stream: fields.contains(&Field::STREAM) }
    }
}
