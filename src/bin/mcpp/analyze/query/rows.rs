//! Reads the values of a result row from a batch, and stores them compactly with their types.
//!
//! The same bytes serve as a row, as the key of a group and as the last criterion of a sort.

use mcpp::base::event::field::USER;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{
    Batch, Cursor, DAY, Event, Field, FieldDemand, HOUR, Identity, Level, NO_TIME, Nanos, PartitionId,
    RecordField, Row, Span, Text, Value,
};
use mcpp::base::text::ndjson;
use mcpp::pipeline::expr::{EvalScratch, Expr, ValueExpr, id_of_user, plain};

/// The name of the column with the whole record as JSON. No name in a query is empty.
pub(super) const WHOLE_RECORD: &str = "";

/// A bit for each of a group's first keys that is a number or a boolean, but was text in every row.
pub(super) type TextKeys = u64;

/// Where the values of a column come from.
#[derive(Clone, Debug)]
pub(super) enum ValueSource {
    Field(Field),
    Computed(ValueExpr),
    /// The start of the bucket that contains a time.
    Bucket(Box<ValueSource>, Buckets),
    /// The whole record as a JSON object.
    Record,
}

/// Time buckets that start at the multiples of their length on a zone's clock.
#[derive(Clone, Copy, Debug)]
pub(super) struct Buckets {
    pub length: Nanos,
    pub zone: Option<DefaultZone>,
}

impl Buckets {
    /// The start of the bucket that contains a time. An hour that a clock change repeats has two short buckets.
    pub fn start(self, time: Nanos) -> Nanos {
        let local = self.zone.map_or(time, |zone| zone.to_local(time));
        let passed = local.rem_euclid(self.length);
        self.on_clock(local.saturating_sub(passed)).unwrap_or(time.saturating_sub(passed))
    }

    /// The length of the bucket that starts at a time: a day may have 23 or 25 hours.
    pub fn length_at(self, start: Nanos) -> Nanos {
        let local = self.zone.map_or(start, |zone| zone.to_local(start));
        let end = self.on_clock(local.saturating_add(self.length - local.rem_euclid(self.length)));
        end.map_or(self.length, |end| end - start)
    }

    /// The time of a long bucket's local boundary.
    fn on_clock(self, local: Nanos) -> Option<Nanos> {
        let is_safe = local.saturating_abs() < Nanos::MAX - DAY;
        self.zone.filter(|_| self.length > HOUR && is_safe).map(|zone| zone.to_utc(local, NO_TIME))
    }
}

impl From<Field> for ValueSource {
    fn from(field: Field) -> ValueSource {
        match field {
            // An id is not stored; an expression computes it.
            Field::ID => ValueSource::Computed(Expr::parse("id").expect("a name is an expression").into()),
            _ => ValueSource::Field(field),
        }
    }
}

impl From<ValueExpr> for ValueSource {
    fn from(value: ValueExpr) -> ValueSource {
        value.as_field().map_or(ValueSource::Computed(value), ValueSource::from)
    }
}

impl ValueSource {
    pub fn buckets(&self) -> Option<Buckets> {
        if let ValueSource::Bucket(_, buckets) = self { Some(*buckets) } else { None }
    }

    pub fn add_demand(&self, demand: &mut FieldDemand) {
        match self {
            ValueSource::Field(field) => demand.read(field.name()),
            ValueSource::Computed(value) => value.add_demand(demand),
            ValueSource::Bucket(time, _) => time.add_demand(demand),
            ValueSource::Record => demand.merge(FieldDemand::all()),
        }
    }

    pub fn reader<'a>(&'a self, batch: &'a Batch) -> ValueReader<'a> {
        let (cursor, name) = match self {
            ValueSource::Field(field) => (batch.cursor(*field), field.name()),
            ValueSource::Bucket(time, buckets) => {
                return ValueReader { bucket: Some(*buckets), ..time.reader(batch) };
            }
            _ => (Cursor::default(), ""),
        };
        let (scratch, text) = Default::default();
        ValueReader { source: self, batch, cursor, name, is_user: name == USER, bucket: None, scratch, text }
    }
}

/// Reads one source for ascending rows of a batch.
pub(super) struct ValueReader<'a> {
    source: &'a ValueSource,
    batch: &'a Batch,
    cursor: Cursor<'a>,
    name: &'static str,
    is_user: bool,
    bucket: Option<Buckets>,
    scratch: EvalScratch,
    text: Vec<u8>,
}

impl ValueReader<'_> {
    /// The row's value as a group's key, in which an object `user` stands for its id.
    #[inline(always)]
    pub fn read_key(&mut self, row: usize) -> Value<'_> {
        if let (true, ValueSource::Field(field)) = (self.is_user, self.source) {
            let user = id_of_user(self.batch.value_named(row, *field, USER));
            return plain(user, &mut self.text).unwrap_or(Value::Missing);
        }
        self.read(row)
    }

    /// The row's value. Text has no escapes, and JSON is a list, an object or an oversized number.
    #[inline(always)]
    pub fn read(&mut self, row: usize) -> Value<'_> {
        let value = match self.source {
            ValueSource::Field(field) => {
                plain(self.batch.value_with_cursor(&mut self.cursor, row, *field, self.name), &mut self.text)
            }
            ValueSource::Computed(value) => value.eval(self.batch, row, &mut self.scratch),
            ValueSource::Bucket(..) => unreachable!("the reader of a bucket has the source of its time"),
            ValueSource::Record => {
                self.text.clear();
                ndjson::encode(&Event { batch: self.batch, index: row }, None, &mut self.text);
                Some(Value::Json(self.text.trim_ascii_end()))
            }
        };
        match (value, self.bucket) {
            (Some(Value::Time(time)), Some(buckets)) => Value::Time(buckets.start(time)),
            (Some(Value::Float(number)), _) if !number.is_finite() => Value::Missing,
            (Some(value), None) => value,
            _ => Value::Missing,
        }
    }
}

/// Appends a value to a row: a tag, then one byte, eight bytes, or a length and text.
#[inline(always)]
pub(super) fn encode(value: Value<'_>, out: &mut Vec<u8>) {
    let (tag, number, text) = match value {
        Value::Missing => return out.push(b'-'),
        Value::Bool(yes) => return out.extend_from_slice(&[b'b', yes.into()]),
        Value::Level(level) => return out.extend_from_slice(&[b'l', level as u8]),
        Value::Text(text) | Value::Escaped(text) => (b's', text.len() as u64, text),
        Value::Json(text) => (b'j', text.len() as u64, text),
        Value::Int(n) => (b'i', n.cast_unsigned(), &[][..]),
        Value::Float(n) => (b'f', n.to_bits(), &[][..]),
        Value::Time(time) => (b't', time.cast_unsigned(), &[][..]),
        Value::Duration(nanos) => (b'd', nanos.cast_unsigned(), &[][..]),
        Value::Bytes(n) => (b'z', n, &[][..]),
    };
    out.push(tag);
    out.extend_from_slice(&number.to_be_bytes());
    out.extend_from_slice(text);
}

/// The values that [`encode`] has written.
pub(super) fn decode(mut row: &[u8]) -> impl Iterator<Item = Value<'_>> {
    std::iter::from_fn(move || {
        let tag = *row.split_off_first()?;
        match tag {
            b'-' => return Some(Value::Missing),
            b'b' => return Some(Value::Bool(*row.split_off_first()? == 1)),
            b'l' => return Some(Value::Level(Level::ALL[usize::from(*row.split_off_first()?) - 1])),
            _ => {}
        }
        let number = u64::from_be_bytes(row.split_off(..8)?.try_into().ok()?);
        Some(match tag {
            b's' => Value::Text(row.split_off(..number as usize)?),
            b'j' => Value::Json(row.split_off(..number as usize)?),
            b'i' => Value::Int(number.cast_signed()),
            b'f' => Value::Float(f64::from_bits(number)),
            b't' => Value::Time(number.cast_signed()),
            b'd' => Value::Duration(number.cast_signed()),
            _ => Value::Bytes(number),
        })
    })
}

/// A result row. Rows compare by their sort key, and then by their values.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct ResultRow {
    /// The sort key, followed by the encoded values.
    bytes: Box<[u8]>,
    key_len: usize,
}

impl ResultRow {
    pub fn new(key: &[u8], values: &[u8]) -> ResultRow {
        ResultRow { bytes: [key, values].concat().into(), key_len: key.len() }
    }

    pub fn values(&self) -> impl Iterator<Item = Value<'_>> {
        decode(&self.bytes[self.key_len..])
    }

    /// The sort key with the encoded values, and the length of the key.
    pub fn as_parts(&self) -> (&[u8], usize) {
        (&self.bytes, self.key_len)
    }

    /// Bytes of memory, with the allocator's share and the spare capacity of a list of rows.
    pub fn size(&self) -> usize {
        self.bytes.len() + 64
    }
}

/// Collects result rows in batches, as the record fields `names`. A row's position is its number in the result.
pub(super) struct RowBatches<'a> {
    names: &'a [String],
    /// With the spans of the names.
    open: Option<(Batch, Vec<Span>)>,
    position: u64,
}

impl<'a> RowBatches<'a> {
    const MAX_ROWS: usize = 1024;
    const MAX_TEXT: usize = 1 << 20;

    pub fn new(names: &'a [String]) -> RowBatches<'a> {
        RowBatches { names, open: None, position: 0 }
    }

    /// Adds a row's encoded values. Returns whether the batch is full.
    pub fn push(&mut self, values: &[u8]) -> bool {
        let (batch, keys) = self.open.get_or_insert_with(|| {
            let mut batch = Batch::new(PartitionId::unnamed(Identity::Stream), Text::default());
            batch.rows.reserve(Self::MAX_ROWS);
            let keys = self.names.iter().map(|name| batch.text.push(name.as_bytes())).collect();
            (batch, keys)
        });

        let start = batch.pairs.len();
        for (key, value) in
            keys.iter().zip(decode(values)).filter(|(_, value)| !matches!(value, Value::Missing))
        {
            batch.pairs.push(RecordField { key: *key, value: value.to_cell(&mut batch.text.side) });
        }
        batch.rows.push(Row {
            timestamp: NO_TIME,
            engine_time: NO_TIME,
            position: self.position,
            fields_start: start as u32,
            fields_len: (batch.pairs.len() - start) as u16,
            ..Row::default()
        });
        self.position += 1;
        batch.rows.len() == Self::MAX_ROWS || batch.text.side.len() > Self::MAX_TEXT
    }

    /// Takes the batch, unless it has no rows.
    pub fn take(&mut self) -> Option<Batch> {
        self.open.take().map(|(batch, _)| batch)
    }
}
