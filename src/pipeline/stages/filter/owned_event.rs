//! An event copied out of its batch, to be inserted into a later one.

use std::collections::VecDeque;
use std::sync::Arc;

use base64::Engine;
use base64::engine::general_purpose::STANDARD_NO_PAD as BASE64;
use serde::{Deserialize, Serialize};

use crate::base::event::{
    Batch, Cell, Column, Constant, EventKey, Field, FileOffset, Level, Nanos, Origin, OutputStream,
    RecordField, Row, RowFlags, SharedOrigin, Span,
};

/// A self-contained event. Its serde form is the saved format.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct OwnedEvent {
    #[serde(with = "text")]
    text: Vec<u8>,
    raw: OwnedCell,
    message: OwnedCell,
    engine_time: Nanos,
    /// The event time.
    pub timestamp: Nanos,
    /// Its key within the partition.
    pub key: EventKey,
    place: u64,
    #[serde(default)]
    offset: FileOffset,
    records: u32,
    flags: u32,
    stream: OutputStream,
    level: Option<Level>,
    seed: (u64, u64),
    origin: Option<Origin>,
    pairs: Vec<(OwnedCell, OwnedCell)>,
    columns: Vec<(String, OwnedCell)>,
}

/// A cell whose text is a range of [`OwnedEvent::text`].
#[derive(Clone, Copy, Debug, PartialEq, Serialize, Deserialize)]
enum OwnedCell {
    Missing,
    Text(u32, u32, bool),
    Json(u32, u32, bool),
    Int(i64),
    /// The bits, since JSON has no NaN.
    Float(u64),
    Bool(bool),
    Level(Level),
    Time(Nanos),
    Duration(i64),
    Bytes(u64),
}

mod text {
    use super::{BASE64, Engine};
    use serde::{Deserialize, Deserializer, Serializer, de::Error};

    pub fn serialize<S: Serializer>(bytes: &[u8], s: S) -> Result<S::Ok, S::Error> {
        s.serialize_str(&BASE64.encode(bytes))
    }

    pub fn deserialize<'de, D: Deserializer<'de>>(d: D) -> Result<Vec<u8>, D::Error> {
        BASE64.decode(String::deserialize(d)?).map_err(D::Error::custom)
    }
}

impl OwnedEvent {
    /// Copies a row out of its batch.
    pub fn from_row(batch: &Batch, at: usize) -> OwnedEvent {
        let row = &batch.rows[at];
        // Parts of the record stay parts of it, so that later stages find their places.
        let mut bytes = batch.text.stored(row.raw).to_vec();
        let mut own_range = |span: Span| {
            if !row.raw.contains(span) {
                return copy(batch.text.stored(span), &mut bytes);
            }
            let start = (span.start() - row.raw.start()) as u32;
            (start, start + span.len() as u32)
        };
        let mut own_cell = |cell: Cell| match cell {
            Cell::Missing => OwnedCell::Missing,
            Cell::Text(span) => {
                let (start, end) = own_range(span);
                OwnedCell::Text(start, end, span.is_escaped())
            }
            Cell::Json(span) => {
                let (start, end) = own_range(span);
                OwnedCell::Json(start, end, span.is_escaped())
            }
            Cell::Int(n) => OwnedCell::Int(n),
            Cell::Float(n) => OwnedCell::Float(n.to_bits()),
            Cell::Bool(b) => OwnedCell::Bool(b),
            Cell::Level(level) => OwnedCell::Level(level),
            Cell::Time(t) => OwnedCell::Time(t),
            Cell::Duration(d) => OwnedCell::Duration(d),
            Cell::Bytes(n) => OwnedCell::Bytes(n),
        };
        let (raw, message) = (own_cell(Cell::Text(row.raw)), own_cell(Cell::Text(row.message)));
        let pairs = batch
            .record_fields(row)
            .iter()
            .map(|pair| (own_cell(Cell::Text(pair.key)), own_cell(pair.value)))
            .collect();
        let mut columns = Vec::new();
        let mut constants = Vec::new();
        for (field, column) in batch.columns() {
            match column {
                Column::Sparse(cells) => {
                    if let Ok(found) = cells.binary_search_by_key(&(at as u32), |(row, _)| *row) {
                        columns.push((field.name().to_owned(), own_cell(cells[found].1)));
                    }
                }
                Column::All(constant) => constants.push((field.name().to_owned(), constant)),
            }
        }
        for (name, constant) in constants {
            let value = match constant {
                Constant::Text(text) => {
                    let (start, end) = copy(text.as_bytes(), &mut bytes);
                    OwnedCell::Text(start, end, false)
                }
                Constant::Json(json) => {
                    let (start, end) = copy(json.as_bytes(), &mut bytes);
                    OwnedCell::Json(start, end, false)
                }
                Constant::Int(n) => OwnedCell::Int(*n),
                Constant::Float(n) => OwnedCell::Float(n.to_bits()),
                Constant::Bool(b) => OwnedCell::Bool(*b),
            };
            columns.push((name, value));
        }
        let seed = batch.seeds[usize::from(row.seed)];
        OwnedEvent {
            text: bytes,
            raw,
            message,
            engine_time: row.engine_time,
            timestamp: row.timestamp,
            key: row.key,
            place: row.position,
            offset: row.offset,
            records: row.records,
            flags: row.flags.bits(),
            stream: row.stream,
            level: row.level,
            seed: ((seed >> 64) as u64, seed as u64),
            origin: (row.origin > 0).then(|| batch.origin(row).origin.clone()),
            pairs,
            columns,
        }
    }

    /// Like [`OwnedEvent::from_row`], but always stores the origin, for use in another partition.
    pub fn from_row_with_origin(batch: &Batch, at: usize) -> OwnedEvent {
        let origin = &batch.origin(&batch.rows[at]).origin;
        let origin = (*origin != Origin::default()).then(|| origin.clone());
        OwnedEvent { origin, ..OwnedEvent::from_row(batch, at) }
    }

    /// Approximate size in bytes.
    pub fn size(&self) -> usize {
        self.text.len() + (self.pairs.len() + self.columns.len()) * 32 + 160
    }

    /// Whether a restored event has the invariants that [`OwnedEvent::from_row`] guarantees.
    pub fn is_valid(&self) -> bool {
        let fits = |piece: &OwnedCell| match piece {
            OwnedCell::Text(start, end, _) | OwnedCell::Json(start, end, _) => {
                start <= end && *end as usize <= self.text.len()
            }
            _ => true,
        };
        let text = |piece: &OwnedCell| matches!(piece, OwnedCell::Text(..)) && fits(piece);
        text(&self.raw)
            && text(&self.message)
            && self.pairs.len() <= usize::from(u16::MAX)
            && self.pairs.iter().all(|(key, value)| text(key) && fits(value))
            && self.columns.iter().all(|(_, piece)| fits(piece))
    }

    /// Copies the event's data into a batch for row `at`. The caller inserts the returned row at that index.
    pub fn insert_into(&self, batch: &mut Batch, at: usize) -> Row {
        let base = batch.text.push(&self.text).start();
        let span = |start: u32, end: u32, escaped| {
            Span::in_side(base + start as usize, base + end as usize).escaped(escaped)
        };
        let cell = |piece: OwnedCell| match piece {
            OwnedCell::Missing => Cell::Missing,
            OwnedCell::Text(start, end, escaped) => Cell::Text(span(start, end, escaped)),
            OwnedCell::Json(start, end, escaped) => Cell::Json(span(start, end, escaped)),
            OwnedCell::Int(n) => Cell::Int(n),
            OwnedCell::Float(bits) => Cell::Float(f64::from_bits(bits)),
            OwnedCell::Bool(b) => Cell::Bool(b),
            OwnedCell::Level(level) => Cell::Level(level),
            OwnedCell::Time(t) => Cell::Time(t),
            OwnedCell::Duration(d) => Cell::Duration(d),
            OwnedCell::Bytes(n) => Cell::Bytes(n),
        };
        let text = |piece: OwnedCell| match cell(piece) {
            Cell::Text(span) => span,
            _ => Span::EMPTY,
        };
        let rest_at = batch.pairs.len() as u32;
        for (key, value) in &self.pairs {
            batch.pairs.push(RecordField { key: text(*key), value: cell(*value) });
        }
        for (name, piece) in &self.columns {
            let field = Field::named(name);
            // A stage that sets a constant column has set it for this batch too.
            let is_constant = batch.columns().iter().any(|(f, c)| *f == field && matches!(c, Column::All(_)));
            if !is_constant {
                batch.set(at, field, cell(*piece));
            }
        }
        Row {
            raw: text(self.raw),
            message: text(self.message),
            engine_time: self.engine_time,
            timestamp: self.timestamp,
            key: self.key,
            position: self.place,
            offset: self.offset,
            records: self.records,
            fields_start: rest_at,
            fields_len: self.pairs.len() as u16,
            flags: RowFlags::from_bits(self.flags),
            origin: self.origin_in(batch),
            seed: self.seed_in(batch),
            stream: self.stream,
            level: self.level,
        }
    }

    fn seed_in(&self, batch: &mut Batch) -> u16 {
        let seed = u128::from(self.seed.0) << 64 | u128::from(self.seed.1);
        if let Some(at) = batch.seeds.iter().position(|s| *s == seed) {
            return at as u16;
        }
        // A batch covers one or two files, or a bounded number of records.
        let at = u16::try_from(batch.seeds.len()).unwrap_or(u16::MAX);
        if batch.seeds.len() <= usize::from(u16::MAX) {
            batch.seeds.push(seed);
        }
        at
    }

    fn origin_in(&self, batch: &mut Batch) -> u16 {
        let Some(origin) = &self.origin else { return 0 };
        if let Some(at) = batch.origins.iter().position(|o| o.origin == *origin) {
            return at as u16;
        }
        let Ok(at) = u16::try_from(batch.origins.len()) else { return 0 };
        batch.origins.push(SharedOrigin::new(origin.clone()));
        at
    }
}

/// Buffered events, oldest first.
pub type BufferedEvents = VecDeque<Arc<OwnedEvent>>;

/// Reads the member `waiting` of a stage's saved state.
pub fn restore_buffered(stage: &str, saved: &serde_json::Value) -> Result<BufferedEvents, String> {
    let waiting = Vec::<OwnedEvent>::deserialize(&saved["waiting"]).map_err(|e| format!("{stage}: {e}"))?;
    if !waiting.iter().all(OwnedEvent::is_valid) {
        return Err(format!("{stage}: saved state is corrupt"));
    }
    Ok(waiting.into_iter().map(Arc::new).collect())
}

fn copy(from: &[u8], to: &mut Vec<u8>) -> (u32, u32) {
    let start = to.len() as u32;
    to.extend_from_slice(from);
    (start, to.len() as u32)
}

/// Removes `rows`, which must be ascending, from a batch and returns them.
pub fn remove_rows(batch: &mut Batch, rows: &VecDeque<usize>) -> Vec<Arc<OwnedEvent>> {
    let events = rows.iter().map(|&row| Arc::new(OwnedEvent::from_row(batch, row))).collect();
    let mut new_numbers = Vec::with_capacity(batch.rows.len());
    let mut next = 0;
    let mut out = rows.iter().peekable();
    for row in 0..batch.rows.len() {
        let is_removed = out.next_if(|index| **index == row).is_some();
        new_numbers.push((!is_removed).then_some(next));
        next += u32::from(!is_removed);
    }
    let mut row = 0;
    batch.rows.retain(|_| {
        row += 1;
        new_numbers[row - 1].is_some()
    });
    batch.renumber(|old| new_numbers.get(old as usize).copied().flatten());
    events
}

/// Inserts buffered events before a batch's rows.
pub fn prepend(events: &[Arc<OwnedEvent>], batch: &mut Batch) {
    if events.is_empty() {
        return;
    }
    let by = events.len() as u32;
    batch.renumber(|old| Some(old + by));
    let mut rows = Vec::with_capacity(events.len() + batch.rows.len());
    for (at, event) in events.iter().enumerate() {
        rows.push(event.insert_into(batch, at));
    }
    rows.append(&mut batch.rows);
    batch.rows = rows;
}
