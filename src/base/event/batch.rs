//! A batch: records of one partition over one shared buffer.
//!
//! * Rows are in partition order. A row is one event (before `parse`: one physical record).
//! * Fields common to all events are in the [`Row`], because they are read, written and moved together. Other fields
//!   are columns. A record's own fields are *pairs* of key and value spans, looked up by name on demand.
//! * Filtering only flags and counts rows; it moves no data.
//! * Values are built lazily, so a row needs no allocation.

use std::sync::Arc;

use super::batch_counts::BatchCounts;
use super::compose::{self, compose_fields};
use super::field::{Field, KNOWN, LABEL_PREFIX, RECORD_PREFIX};
use super::file_lead::FileLead;
use super::file_offset::FileOffset;
use super::flags::RowFlags;
use super::json;
use super::level::Level;
use super::log_zone::LogZone;
use super::output_stream::OutputStream;
use super::partition::{Origin, PartitionId, SharedOrigin};
use super::pattern_cache::PatternCache;
use super::pod::{NAMESPACE_LABEL, pod_fields};
use super::prefilter_hits::PrefilterHits;
use super::server_id::ServerId;
use super::span::{Span, Text};
use super::time::{NO_TIME, Nanos};
use super::tool_calls::ToolCallCoverage;
use super::value::{Cell, Column, Constant, Cursor, Value};
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::level::LevelScales;

use memchr::memmem;

/// Identifies an event within its partition. Used to skip already delivered events after a restart.
#[derive(
    Clone, Copy, PartialEq, Eq, PartialOrd, Ord, Hash, Debug, Default, serde::Serialize, serde::Deserialize,
)]
pub struct EventKey {
    /// Number of its first record in the partition, from 1.
    pub seq: u64,
    /// 0: the record's own event; from 1: events derived from it; from [`EventKey::LATE`]: events that may be emitted
    /// at any time, or never.
    pub index: u32,
}

impl EventKey {
    /// Index bit of late events. A pending late event blocks neither the saved position nor later records.
    pub const LATE: u32 = 1 << 31;

    /// The index bits that number the elements of a list. The lower ones are for events that derive from an element.
    const ELEMENT: u32 = 0xfff << 8;

    /// The key of an element of this event's list. The elements of an element share its key.
    pub fn to_element(self, number: u32) -> EventKey {
        if self.index & EventKey::ELEMENT != 0 {
            return self;
        }
        EventKey { index: self.index | number << EventKey::ELEMENT.trailing_zeros(), ..self }
    }

    /// The key of the event whose element this is; otherwise the key itself.
    pub fn to_list(self) -> EventKey {
        EventKey { index: self.index & !EventKey::ELEMENT, ..self }
    }

    /// A number that rises with the record, and with the element of its list.
    pub fn to_ordinal(self) -> u64 {
        let element = (self.index & EventKey::ELEMENT) >> EventKey::ELEMENT.trailing_zeros();
        self.seq.saturating_mul(1 << EventKey::ELEMENT.count_ones()) | u64::from(element)
    }

    /// The late variant of this key.
    pub fn to_late(self) -> EventKey {
        EventKey { index: self.index | EventKey::LATE, ..self }
    }

    /// Whether the late bit is set.
    pub fn is_late(self) -> bool {
        self.index >= EventKey::LATE
    }
}

/// The fields common to all events.
#[derive(Clone, Copy, Debug, Default)]
pub struct Row {
    /// The whole record as it was read, without the source's framing.
    pub raw: Span,
    /// The message. Initially equal to `raw`; `parse` narrows it.
    pub message: Span,
    /// When the container engine (or mcpp, if there is none) received the record, or [`NO_TIME`]. Used for ordering,
    /// `since` and joining.
    pub engine_time: Nanos,
    /// Event time, used for display and windows; [`NO_TIME`] until known.
    pub timestamp: Nanos,
    /// Its key within the partition.
    pub key: EventKey,
    /// Source-defined position within the origin: an offset in the uncompressed text, an ordinal, the seq, or a hash.
    pub position: u64,
    /// Where its first line starts in its file.
    pub offset: FileOffset,
    /// Number of physical records joined into this event, at least 1.
    pub records: u32,
    /// Index of the record's first own field in [`Batch::pairs`].
    pub fields_start: u32,
    /// Number of its own fields.
    pub fields_len: u16,
    /// Boolean properties.
    pub flags: RowFlags,
    /// Index in [`Batch::origins`] of the origin that the line names; 0 is the partition's origin.
    pub origin: u16,
    /// Index in [`Batch::seeds`].
    pub seed: u16,
    /// The output stream.
    pub stream: OutputStream,
    /// Normalised severity.
    pub level: Option<Level>,
}

impl Row {
    /// Whether no stage has dropped the row.
    pub fn alive(&self) -> bool {
        !self.flags.has(RowFlags::DEAD)
    }

    /// Whether its text lacks the end of its line.
    #[inline]
    pub fn is_fragment(&self) -> bool {
        self.flags.bits() & (RowFlags::TRUNCATED.bits() | RowFlags::PARTIAL.bits()) != 0
    }

    /// The time to write as `timestamp`; [`NO_TIME`] if the event has none.
    #[inline]
    pub fn written_time(&self) -> Nanos {
        let falls_back = self.timestamp == NO_TIME && !self.flags.has(RowFlags::TIMESTAMP_REMOVED);
        if falls_back { self.engine_time } else { self.timestamp }
    }

    /// The stream that ids are derived from.
    #[inline]
    pub fn source_stream(&self) -> OutputStream {
        if self.flags.has(RowFlags::STREAM_OF_ENVELOPE) { OutputStream::None } else { self.stream }
    }

    /// The value of `stream`.
    #[inline]
    pub fn written_stream(&self) -> Option<&'static str> {
        self.stream.as_str().filter(|_| !self.flags.has(RowFlags::STREAM_REMOVED))
    }
}

/// One of a record's own fields.
#[derive(Clone, Copy, Debug)]
pub struct RecordField {
    /// Its name, dots included, as written; may be escaped.
    pub key: Span,
    /// Its value.
    pub value: Cell,
}

/// The records of one partition, in order, over one buffer.
#[derive(Clone, Debug)]
pub struct Batch {
    /// The partition of the records.
    pub partition: Arc<PartitionId>,
    /// All text that the spans point into.
    pub text: Text,
    /// The events.
    pub rows: Vec<Row>,
    /// The records' own fields, indexed by [`Row::fields_start`].
    pub pairs: Vec<RecordField>,
    /// Origins of the rows. Index 0 is the partition's origin; the others are named in the lines.
    pub origins: Vec<Arc<SharedOrigin>>,
    /// Hash seeds for event ids. Index 0 is the seed of the buffer's file or container.
    pub seeds: Vec<u128>,
    /// Offset of the buffer's first byte in the uncompressed text of its source.
    pub offset: u64,
    /// Wall time when the source read it. For a file it is the modification time, which may precede its last records.
    pub read_at: Nanos,
    /// Wall time when a lane first processed it. A replay repeats it if a sink needs stable times. `read_at` cannot
    /// serve: a modification time may be old and changes as the file grows.
    pub processed_at: Nanos,
    /// The partition's latest event time before this batch; [`NO_TIME`] if no event had one.
    pub previous_time: Nanos,
    /// The partition's watermark: the latest of the events' own timestamps, capped at their read time.
    pub watermark: Nanos,
    /// Times far ahead of the watermark that later records have not confirmed yet; unused slots are [`Nanos::MAX`].
    pub unconfirmed_times: [Nanos; 3],
    /// The epoch of [`EventKey::seq`]; 0 if the partition cannot be replayed.
    pub epoch: u64,
    /// Whether the input may contain escapes that hide characters (`\u0041`, `\/`) or terminal codes. False only if the
    /// decoder has checked; searching the raw bytes is then equivalent to searching the decoded text.
    pub unicode_escapes: bool,
    /// The lead of the buffer's first record, if the ids of its file depend on the text.
    pub lead: Option<FileLead>,
    /// The orders of day and month that a sample of the input allows.
    pub date_orders: DateOrders,
    /// Whether the engine times are a shipper's, which may read a line long after it was written.
    pub is_shipped: bool,
    /// The last `parse` was not told the format, so it may have failed to find one.
    pub has_detected_format: bool,
    /// The zone of the times that have none, in lines without an engine time.
    pub log_zone: LogZone,
    /// The scales of levels, as far as `parse` has read the partition.
    pub level_scales: LevelScales,
    /// Prefilter matches in the buffer.
    pub hits: PrefilterHits,
    /// Whether `mcpp tap` or the watch on the steps needs every record at every stage. Predicate pushdown is then off.
    pub is_tapped: bool,
    /// Tool call coverage that this batch changed.
    pub calls: Vec<ToolCallCoverage>,
    /// Event counts by outcome.
    pub counts: BatchCounts,
    /// Describes where the rows have their parts, if `parse` has unwrapped them.
    pub layout: Option<String>,
    /// Whether the stages that remove or replace fields leave `message` and `raw` as they are.
    pub keeps_text: bool,
    /// Whether a `parse` has read the rows' lines.
    pub is_parsed: bool,
    /// The fields whose text a `parse` has read.
    pub parsed_fields: Vec<Field>,
    /// The text of each value that a pattern has converted, after the field's key; in the order of the keys.
    pub converted: Vec<(Span, Span)>,
    columns: Vec<(Field, Column)>,
    /// Maps a known field's number to its column index plus 1; 0 means no column.
    column_index: [u16; KNOWN.len()],
    /// Emptied columns for reuse.
    spare: Vec<Vec<(u32, Cell)>>,
    patterns: PatternCache,
}

impl Batch {
    /// A batch without rows: decoders add them.
    pub fn new(partition: Arc<PartitionId>, text: Text) -> Batch {
        let origins = vec![partition.origin.clone()];
        Batch {
            partition,
            text,
            rows: Vec::new(),
            pairs: Vec::new(),
            origins,
            seeds: vec![0],
            offset: 0,
            lead: None,
            read_at: NO_TIME,
            processed_at: NO_TIME,
            previous_time: NO_TIME,
            watermark: NO_TIME,
            unconfirmed_times: [Nanos::MAX; 3],
            epoch: 0,
            unicode_escapes: true,
            date_orders: DateOrders::ANY,
            is_shipped: false,
            has_detected_format: false,
            log_zone: LogZone::Unknown,
            level_scales: LevelScales::default(),
            hits: PrefilterHits::default(),
            is_tapped: false,
            calls: Vec::new(),
            counts: BatchCounts::default(),
            layout: None,
            keeps_text: false,
            is_parsed: false,
            parsed_fields: Vec::new(),
            converted: Vec::new(),
            columns: Vec::new(),
            column_index: [0; KNOWN.len()],
            spare: Vec::new(),
            patterns: PatternCache::default(),
        }
    }

    /// Prepares a cleared batch (see [`Batch::clear`]) for another partition.
    pub fn reset(&mut self, partition: Arc<PartitionId>, text: Text) {
        let mut side = std::mem::take(&mut self.text.side);
        side.clear();
        self.text = text;
        self.text.side = side;
        self.clear_rows();
        self.origins.clear();
        self.origins.push(partition.origin.clone());
        self.seeds.clear();
        self.seeds.push(0);
        self.offset = 0;
        self.lead = None;
        (self.previous_time, self.watermark, self.unconfirmed_times) = (NO_TIME, NO_TIME, [Nanos::MAX; 3]);
        self.unicode_escapes = true;
        self.keeps_text = false;
        self.is_parsed = false;
        self.parsed_fields.clear();
        self.date_orders = DateOrders::ANY;
        self.is_shipped = false;
        self.has_detected_format = false;
        self.log_zone = LogZone::Unknown;
        self.level_scales = LevelScales::default();
        self.hits.clear();
        self.calls.clear();
        self.counts = BatchCounts::default();
        self.partition = partition;
    }

    /// Returns the index of an origin, adding it if missing.
    pub fn origin_index(&mut self, origin: &Arc<SharedOrigin>) -> usize {
        let same = |own: &Arc<SharedOrigin>| Arc::ptr_eq(own, origin) || own.origin == origin.origin;
        self.origins.iter().position(same).unwrap_or_else(|| {
            self.origins.push(origin.clone());
            self.origins.len() - 1
        })
    }

    /// Gives every row the namespace, pod and node of its partition's pod, or the project and service of its container.
    pub fn add_origin_fields(&mut self) {
        if self.partition.origin.origin.labels.is_empty() {
            return;
        }

        let shared = self.partition.origin.clone();
        let origin = &shared.origin;
        let mut set = |field: Field, value: Option<&str>| {
            if let Some(value) = value {
                self.set_column(field, Column::All(Constant::Text(value.into())));
            }
        };
        if origin.pod().is_some() {
            for (field, label) in pod_fields() {
                set(field, origin.label(label));
            }
        } else {
            for (field, value) in compose_fields().into_iter().zip(compose::field_values(&origin.labels)) {
                set(field, value);
            }
        }
    }

    /// Removes all rows without counting them, once they have been consumed. Keeps the text.
    pub fn clear_rows(&mut self) {
        self.rows.clear();
        self.pairs.clear();
        self.layout = None;
        self.converted.clear();
        self.patterns = PatternCache::default();
        for (_, column) in self.columns.drain(..) {
            if let Column::Sparse(mut cells) = column {
                cells.clear();
                self.spare.push(cells);
            }
        }
        self.column_index = [0; KNOWN.len()];
    }

    /// Puts the rows into the order of their lines.
    pub fn sort_by_key(&mut self) {
        if self.rows.is_sorted_by_key(|row| row.key) {
            return;
        }
        let mut order = Vec::from_iter(0..self.rows.len());
        order.sort_by_key(|at| self.rows[*at].key);
        let mut places = vec![0; order.len()];
        order.iter().enumerate().for_each(|(to, from)| places[*from] = to as u32);

        self.rows = order.iter().map(|from| self.rows[*from]).collect();
        for (_, column) in &mut self.columns {
            if let Column::Sparse(cells) = column {
                cells.iter_mut().for_each(|(row, _)| *row = places[*row as usize]);
                cells.sort_unstable_by_key(|(row, _)| *row);
            }
        }
    }

    /// Releases the buffer and keeps the allocations for the next batch.
    pub fn clear(&mut self) {
        let partition = self.partition.clone();
        self.reset(partition, Text::default());
    }

    /// The indices of the rows that are alive.
    pub fn alive(&self) -> impl Iterator<Item = usize> + '_ {
        (0..self.rows.len()).filter(|&row| self.rows[row].alive())
    }

    /// Drops a row and counts it.
    pub fn drop_row(&mut self, row: usize) {
        let row = &mut self.rows[row];
        if row.alive() {
            row.flags.set(RowFlags::DEAD);
            self.counts.dropped += 1;
        }
    }

    /// The origin of a row.
    pub fn origin(&self, row: &Row) -> &SharedOrigin {
        &self.origins[usize::from(row.origin)]
    }

    /// The identity of the server `name` in the scope of one of the batch's origins.
    pub fn server_id(&self, origin: &Origin, name: String) -> ServerId {
        let host = origin.host.as_ref().or(self.partition.origin.origin.host.as_ref());
        ServerId {
            name,
            namespace: origin.label(NAMESPACE_LABEL).unwrap_or_default().to_owned(),
            host: host.cloned().unwrap_or_default(),
        }
    }

    /// A record's own fields.
    pub fn record_fields(&self, row: &Row) -> &[RecordField] {
        let at = row.fields_start as usize;
        &self.pairs[at..at + usize::from(row.fields_len)]
    }

    /// The columns in creation order.
    #[inline]
    pub fn columns(&self) -> &[(Field, Column)] {
        &self.columns
    }

    /// A row's own cells in the columns, without the values that all rows share.
    pub fn column_cells(&self, row: usize) -> Vec<(Field, Cell)> {
        let cell_in = |(field, column): &(Field, Column)| {
            let Column::Sparse(cells) = column else { return None };
            Some((*field, cells[cells.binary_search_by_key(&(row as u32), |(row, _)| *row).ok()?].1))
        };
        self.columns.iter().filter_map(cell_in).collect()
    }

    /// A cursor over a field's column, for reading rows in ascending order.
    pub fn cursor(&self, field: Field) -> Cursor<'_> {
        Cursor::new(self.column_of(field).map(|at| &self.columns[at].1))
    }

    /// [`Batch::value_named`] for rows that are read in ascending order. It does not search the field's column.
    #[inline(always)]
    pub fn value_with_cursor(
        &self,
        cursor: &mut Cursor<'_>,
        row: usize,
        field: Field,
        name: &str,
    ) -> Value<'_> {
        match cursor.at(row as u32) {
            Cell::Missing if cursor.next_row() == Cursor::END => self.value_named(row, field, name),
            Cell::Missing => match self.origin_value(&self.rows[row], field) {
                Value::Missing => self.unassigned_value(row, field, name),
                value => value,
            },
            cell => self.cell_value(cell),
        }
    }

    /// Sets a field that is not part of [`Row`]. The fast path expects ascending rows, each set once per field.
    /// Repeated and out-of-order rows take a slower path.
    #[inline(always)]
    pub fn set(&mut self, row: usize, field: Field, cell: Cell) {
        debug_assert!(!is_core(field), "{field:?} is set in the row");
        let row = row as u32;
        if let Some(at) = self.column_of(field)
            && let Column::Sparse(cells) = &mut self.columns[at].1
            && cells.last().is_some_and(|(last, _)| *last < row)
        {
            return cells.push((row, cell));
        }
        // Borrowing `cell` itself would force it onto the stack on the fast path too, which would dominate the cost.
        let copy = cell;
        self.set_slow(row, field, &copy);
    }

    /// The index of a field's column.
    #[inline]
    fn column_of(&self, field: Field) -> Option<usize> {
        match self.column_index.get(field.number()) {
            Some(index) => usize::from(*index).checked_sub(1),
            None => self.columns.iter().position(|(name, _)| *name == field),
        }
    }

    fn add_column(&mut self, field: Field, column: Column) -> usize {
        self.columns.push((field, column));
        if let Some(index) = self.column_index.get_mut(field.number()) {
            // Each known field has at most one column.
            *index = self.columns.len() as u16;
        }
        self.columns.len() - 1
    }

    #[cold]
    fn set_slow(&mut self, row: u32, field: Field, cell: &Cell) {
        let at = match self.column_of(field) {
            Some(at) => at,
            None => {
                let cells = self.spare.pop().unwrap_or_default();
                self.add_column(field, Column::Sparse(cells))
            }
        };
        match &mut self.columns[at].1 {
            Column::Sparse(cells) => match cells.last() {
                Some((last, _)) if *last >= row => match cells.binary_search_by_key(&row, |(r, _)| *r) {
                    Ok(at) => cells[at].1 = *cell,
                    Err(at) => cells.insert(at, (row, *cell)),
                },
                _ => cells.push((row, *cell)),
            },
            column @ Column::All(_) => *column = Column::Sparse(vec![(row, *cell)]),
        }
    }

    /// A field's column.
    #[inline]
    pub fn column(&self, field: Field) -> Option<&Column> {
        self.column_of(field).map(|at| &self.columns[at].1)
    }

    /// Expands a constant to one cell per row.
    pub fn spread(&mut self, constant: &Constant) -> Vec<(u32, Cell)> {
        let cell = constant.as_value().to_cell(&mut self.text.side);
        (0..self.rows.len() as u32).map(|row| (row, cell)).collect()
    }

    /// Prepares a field's column, if it has one, for values that differ by row.
    pub fn spread_column(&mut self, field: Field) {
        if let Some(Column::All(constant)) = self.column(field) {
            let cells = self.spread(&constant.clone());
            self.set_column(field, Column::Sparse(cells));
        }
    }

    /// Replaces a whole column.
    pub fn set_column(&mut self, field: Field, column: Column) {
        debug_assert!(!is_core(field));
        match self.column_of(field) {
            Some(at) => self.columns[at].1 = column,
            None => {
                self.add_column(field, column);
            }
        }
    }

    /// Removes a column. This uncovers a record's own field of the same name: see `drop`.
    pub fn remove_column(&mut self, field: Field) -> Option<Column> {
        let at = self.column_of(field)?;
        let column = self.columns.remove(at).1;
        self.column_index = [0; KNOWN.len()];
        for (at, (field, _)) in self.columns.iter().enumerate() {
            if let Some(index) = self.column_index.get_mut(field.number()) {
                *index = at as u16 + 1;
            }
        }
        Some(column)
    }

    /// Renumbers the rows of every column after rows were joined or inserted.
    ///
    /// `to` maps an old index to the new one and must preserve order; `None` removes the cell.
    pub fn renumber(&mut self, to: impl Fn(u32) -> Option<u32>) {
        for (_, column) in &mut self.columns {
            if let Column::Sparse(cells) = column {
                cells.retain_mut(|(row, _)| match to(*row) {
                    Some(new) => {
                        *row = new;
                        true
                    }
                    None => false,
                });
            }
        }
    }

    /// Applies `change` to every origin of a self.
    pub fn change_origins(&mut self, change: impl Fn(&mut Origin)) {
        for shared in &mut self.origins {
            let mut origin = shared.origin.clone();
            change(&mut origin);
            if origin != shared.origin {
                *shared = SharedOrigin::with_envelope(origin, shared.envelope.clone());
            }
        }
    }
}

/// Whether a field lives in [`Row`] or in the origin and cannot be a column of its own.
#[inline(always)]
pub fn is_core(field: Field) -> bool {
    matches!(
        field,
        Field::MESSAGE
            | Field::RAW
            | Field::LEVEL
            | Field::TIMESTAMP
            | Field::ENGINE_TIME
            | Field::STREAM
            | Field::ID
    )
}

/// Values of a batch's fields, by name.
impl Batch {
    /// The value of a row's field: the one set by a stage, else the container's label, else the record's own field.
    /// `record.NAME` always means the record's own field.
    ///
    /// Resolves all field references: in conditions, templates and settings.
    pub fn value(&self, row: usize, field: Field) -> Value<'_> {
        self.value_named(row, field, field.name())
    }

    /// [`Batch::value`] for per-row callers that already have the field's name.
    #[inline]
    pub fn value_named(&self, row: usize, field: Field, name: &str) -> Value<'_> {
        let assigned = self.assigned_value(row, field);
        if assigned != Value::Missing || is_core(field) {
            return assigned;
        }
        self.unassigned_value(row, field, name)
    }

    /// The kind of a container's lifecycle event or gap, also if it is read from an export.
    #[inline(always)]
    pub fn lifecycle_kind(&self, index: usize) -> Option<&[u8]> {
        let row = &self.rows[index];
        // Only a container's own lines have a stream.
        if row.stream.as_str().is_some() || row.fields_len == 0 && !row.flags.has(RowFlags::EMITTED) {
            return None;
        }
        match self.value_named(index, Field::EVENT_KIND, "event.kind") {
            Value::Text(kind) | Value::Escaped(kind) if kind == b"gap" || kind.starts_with(b"container_") => {
                Some(kind)
            }
            _ => None,
        }
    }

    /// Whether a row is a call that `extract` has derived and no line of the log, also if it is read from an export.
    #[inline(always)]
    pub fn is_derived_call(&self, index: usize) -> bool {
        let Row { flags, message, raw, .. } = self.rows[index];
        // An exported call has no message of its own.
        (flags.has(RowFlags::EMITTED)
            || flags.has(RowFlags::EXTRACTED) && (message.is_empty() || message == raw))
            && matches!(
                self.value_named(index, Field::EVENT_KIND, "event.kind"),
                Value::Text(b"tool_call") | Value::Escaped(b"tool_call")
            )
    }

    /// Whether a row has a field. The masked message does not count as `pattern`, since every row has one.
    pub fn has_value(&self, row: usize, field: Field, name: &str) -> bool {
        match field.is_pattern() {
            true => {
                self.assigned_value(row, field) != Value::Missing
                    || self.own_value(&self.rows[row], name.as_bytes()) != Value::Missing
            }
            false => field == Field::ID || self.value_named(row, field, name) != Value::Missing,
        }
    }

    /// The value of a field that neither a stage nor the source has set.
    fn unassigned_value(&self, row: usize, field: Field, name: &str) -> Value<'_> {
        let r = &self.rows[row];
        if field.is_label() {
            let label = self.label(row, name);
            if label != Value::Missing {
                return label;
            }
        }
        if r.fields_len > 0 {
            let own = match (self.own_value(r, name.as_bytes()), name.strip_prefix(RECORD_PREFIX)) {
                (Value::Missing, Some(name)) => self.own_value(r, name.as_bytes()),
                (own, _) => own,
            };
            if own != Value::Missing {
                return own;
            }
        }
        self.derived_value(row, field, name)
    }

    /// The value of a name that stands for a built-in or computed field.
    #[inline(always)]
    fn derived_value(&self, row: usize, field: Field, name: &str) -> Value<'_> {
        let r = &self.rows[row];
        match field.alias_target() {
            Some(field) if self.has_raw_key(r, name.strip_prefix(RECORD_PREFIX).unwrap_or(name)) => {
                self.assigned_value(row, field)
            }
            None if name == super::field::FILE => Value::Text(self.partition.name.as_bytes()),
            None if name == super::field::USER => self.own_value(r, super::field::USER_ID.as_bytes()),
            None if field.is_export_key() => {
                match super::field::exported_as(name).map(|field| self.assigned_value(row, field)) {
                    Some(Value::Duration(nanos)) => Value::Float(nanos as f64 / 1e6),
                    value => value.unwrap_or(Value::Missing),
                }
            }
            None if field.is_pattern() => {
                Value::Text(self.patterns.get(&self.text, r.message, self.rows.len()).as_bytes())
            }
            _ => Value::Missing,
        }
    }

    /// A label of the row's container; `name` is the full field name, `labels.NAME`.
    ///
    /// A `labels` field set by a stage takes precedence.
    pub fn label(&self, row: usize, name: &str) -> Value<'_> {
        let Some(name) = name.strip_prefix(LABEL_PREFIX) else { return Value::Missing };
        match self.column_value(row as u32, Field::LABELS) {
            Value::Json(labels) => json::get_path(labels, name.as_bytes()),
            _ => {
                let labels = &self.origin(&self.rows[row]).origin.labels;
                text_or_missing(labels.iter().find(|(key, _)| key == name).map(|(_, value)| value.as_str()))
            }
        }
    }

    /// Whether a parsed record's raw text contains this key: `"NAME":`, escaped or not, or `NAME=`.
    pub fn has_raw_key(&self, row: &Row, name: &str) -> bool {
        let raw = self.text.stored(row.raw);
        row.flags.has(RowFlags::PARSED)
            && memmem::find_iter(raw, name).any(|at| {
                let after = &raw[at + name.len()..];
                match at.checked_sub(1).map_or(b' ', |at| raw[at]) {
                    b'"' => {
                        let quote = after.strip_prefix(b"\\").unwrap_or(after).strip_prefix(b"\"");
                        quote.is_some_and(|rest| rest.trim_ascii_start().starts_with(b":"))
                    }
                    b' ' => after.starts_with(b"="),
                    _ => false,
                }
            })
    }

    /// The value that a stage or the source assigned to a field. Ignores the record's own field of that name.
    #[inline(always)]
    pub fn assigned_value(&self, row: usize, field: Field) -> Value<'_> {
        // Encoders ask for every built-in field, and a batch has few of them.
        let is_column =
            !is_core(field) && !matches!(field, Field::DEPLOYMENT | Field::TEMPLATE | Field::CONTAINER);
        match self.column_index.get(field.number()) == Some(&0) {
            true if is_column => Value::Missing,
            true if !is_core(field) => self.origin_value(&self.rows[row], field),
            _ => self.find_assigned(row, field),
        }
    }

    fn find_assigned(&self, row: usize, field: Field) -> Value<'_> {
        let r = &self.rows[row];
        let assigned = match field {
            Field::MESSAGE => return self.text_value(r.message),
            Field::RAW => return self.text_value(r.raw),
            Field::LEVEL => return r.level.map_or(Value::Missing, Value::Level),
            Field::TIMESTAMP => return time_value(r.timestamp),
            Field::ENGINE_TIME => return time_value(r.engine_time),
            Field::STREAM => return text_or_missing(r.written_stream()),
            _ => self.column_value(row as u32, field),
        };
        if !matches!(assigned, Value::Missing) {
            return assigned;
        }
        self.origin_value(r, field)
    }

    #[inline]
    fn origin_value(&self, row: &Row, field: Field) -> Value<'_> {
        let origin = &self.origin(row).origin;
        match field {
            Field::DEPLOYMENT => text_or_missing(origin.deployment.as_deref()),
            Field::TEMPLATE => text_or_missing(origin.template.as_deref()),
            Field::CONTAINER => text_or_missing(origin.container.as_deref()),
            _ => Value::Missing,
        }
    }

    /// The values of several [own fields](Batch::own_value), in the order of `names` and without the missing ones.
    pub fn own_values<'n>(
        &self,
        row: &Row,
        names: impl IntoIterator<Item = &'n [u8]>,
    ) -> impl Iterator<Item = Value<'_>> {
        // A key is a name, or the part of one before a dot.
        let bit_of = |name: &[u8]| {
            let mut hash = 0_u8;
            for &byte in name.iter().take(3) {
                match byte {
                    b'\\' => return u64::MAX,
                    b'.' => break,
                    _ => hash = hash.wrapping_mul(5).wrapping_add(byte),
                }
            }
            1 << (hash % 64)
        };
        let keys = self.record_fields(row).iter().map(|pair| self.text.stored(pair.key));
        let initials = keys.fold(0, |all, key| all | bit_of(key));

        let possible = names.into_iter().filter(move |name| initials & bit_of(name) != 0);
        possible.map(move |name| self.own_value(row, name)).filter(|value| !matches!(value, Value::Missing))
    }

    /// The value of one of the record's own fields, by name; `a.b` also finds `b` inside an object `a`.
    pub fn own_value(&self, row: &Row, name: &[u8]) -> Value<'_> {
        let text = self.text.view();
        let pairs = self.record_fields(row);
        let mut has_object = false;
        // The last duplicate key wins, as in other JSON parsers.
        for pair in pairs.iter().rev().filter(|pair| text.may_start(pair.key, name)) {
            if text.equals(pair.key, name) {
                return self.cell_value(pair.value);
            }
            has_object |= matches!(pair.value, Cell::Json(_));
        }
        if !has_object {
            return Value::Missing;
        }

        for (dot, _) in name.iter().enumerate().filter(|(_, c)| **c == b'.') {
            for pair in pairs.iter().rev() {
                if let Cell::Json(object) = pair.value
                    && text.equals(pair.key, &name[..dot])
                {
                    match json::get_path(self.text.stored(object), &name[dot + 1..]) {
                        // A longer dotted key may have it.
                        Value::Missing => break,
                        found => return found,
                    }
                }
            }
        }
        Value::Missing
    }

    #[inline(always)]
    fn column_value(&self, row: u32, field: Field) -> Value<'_> {
        let Some(at) = self.column_of(field) else { return Value::Missing };
        self.value_in(&self.columns[at].1, row)
    }

    /// A row's value in one of the batch's columns.
    #[inline(always)]
    pub fn value_in<'a>(&'a self, column: &'a Column, row: u32) -> Value<'a> {
        match column {
            Column::All(constant) => constant.as_value(),
            // A column in which every row has a cell needs no search.
            Column::Sparse(cells) if cells.get(row as usize).is_some_and(|(own, _)| *own == row) => {
                self.cell_value(cells[row as usize].1)
            }
            Column::Sparse(cells) => match cells.binary_search_by_key(&row, |(r, _)| *r) {
                Ok(at) => self.cell_value(cells[at].1),
                Err(_) => Value::Missing,
            },
        }
    }

    /// Resolves a cell to its value.
    #[inline(always)]
    pub fn cell_value(&self, cell: Cell) -> Value<'_> {
        match cell {
            Cell::Missing => Value::Missing,
            Cell::Text(span) => self.text_value(span),
            Cell::Json(span) => Value::Json(self.text.stored(span)),
            Cell::Int(n) => Value::Int(n),
            Cell::Float(n) => Value::Float(n),
            Cell::Bool(b) => Value::Bool(b),
            Cell::Level(level) => Value::Level(level),
            Cell::Time(t) => Value::Time(t),
            Cell::Duration(d) => Value::Duration(d),
            Cell::Bytes(n) => Value::Bytes(n),
        }
    }

    /// The cell of a text that is borrowed from this batch, without a copy.
    pub fn cell_of(&self, value: Value<'_>) -> Option<Cell> {
        match value {
            Value::Text(text) => self.text.span_of(text).map(Cell::Text),
            Value::Escaped(text) => self.text.span_of(text).map(|span| Cell::Text(span.escaped(true))),
            Value::Json(text) => self.text.span_of(text).map(Cell::Json),
            _ => None,
        }
    }

    /// The text that a pattern has converted to the value of the field with this key.
    pub fn converted_text(&self, key: Span) -> Option<Span> {
        let at = self.converted.partition_point(|(other, _)| other.start() < key.start());
        self.converted.get(at).filter(|(other, _)| *other == key).map(|(_, text)| *text)
    }

    fn text_value(&self, span: Span) -> Value<'_> {
        if span.is_escaped() {
            Value::Escaped(self.text.stored(span))
        } else {
            Value::Text(self.text.stored(span))
        }
    }
}

fn time_value(t: Nanos) -> Value<'static> {
    if t == NO_TIME { Value::Missing } else { Value::Time(t) }
}

fn text_or_missing(text: Option<&str>) -> Value<'_> {
    text.map_or(Value::Missing, |text| Value::Text(text.as_bytes()))
}
