//! Metric definitions: their sources and labels.

use std::borrow::Cow;
use std::io::Write as _;
use std::sync::Arc;

use super::series::{SeriesRow, SeriesTable, SeriesValue, TERMINATOR, set_last};
use crate::base::config::units;
use crate::base::event::{
    Batch, Cell as Stored, Column, Cursor, Field, NO_TIME, Nanos, Row, RowFlags, Span, Value,
};
use crate::base::metrics::{ExactSum, Exemplar, Histogram, MetricLabel, MetricType, unit_of};
use crate::base::text::template::write_value;

/// Maximum length of a label value in bytes. Longer values are truncated.
pub const MAX_VALUE_BYTES: usize = 256;

/// Minimum event time between two exemplars of a series.
const EXEMPLAR_INTERVAL: Nanos = 10 * crate::base::event::SECOND;

/// Record fields that identify a request.
const REQUEST_ID_FIELDS: [&[u8]; 6] =
    [b"trace_id", b"traceId", b"request_id", b"requestId", b"req_id", b"correlation_id"];

/// Metrics with the same labels.
#[derive(Debug)]
pub struct LabelSet {
    /// Each label's name and the field that provides its value.
    pub labels: Vec<(Arc<str>, Field)>,
    /// The metrics.
    pub metrics: Vec<MetricDefinition>,
    /// The initial values of a new series row.
    pub empty: Vec<SeriesValue>,
    /// Index of the deployment label.
    pub deployment: Option<usize>,
}

/// One metric.
#[derive(Debug)]
pub struct MetricDefinition {
    /// The metric name.
    pub name: Arc<str>,
    /// The HELP text.
    pub help: Arc<str>,
    /// The unit suffix of the name.
    pub unit: &'static str,
    /// Counter, gauge or histogram.
    pub kind: MetricType,
    source: MetricSource,
    bounds: Arc<[f64]>,
}

/// The value that an event contributes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum MetricSource {
    /// 1 for every event.
    Events,
    /// 1 if the event has the field.
    Having(Field),
    /// The number in the field; 1 for `true`.
    Numbers(Field),
    /// 1 if the event counts a failure that its caller has caused.
    CallersFaults,
}

/// A value converted for a counter, gauge or histogram.
enum Amount {
    One,
    Number(f64),
    Nanos(i64),
}

impl MetricDefinition {
    /// Creates a metric. `bounds` are the bucket bounds of a histogram.
    pub fn new(
        name: &str,
        help: &str,
        kind: MetricType,
        source: MetricSource,
        bounds: &[f64],
    ) -> MetricDefinition {
        let unit = unit_of(name);
        MetricDefinition { name: name.into(), help: help.into(), unit, kind, source, bounds: bounds.into() }
    }

    fn empty(&self) -> SeriesValue {
        match self.kind {
            MetricType::Counter => SeriesValue::Sum(ExactSum::default()),
            MetricType::Gauge => SeriesValue::Last(None),
            MetricType::Histogram => SeriesValue::Values(Some(Box::new(Histogram::new(self.bounds.clone())))),
        }
    }

    /// Identifies the definition that saved values must match to be restored.
    fn fingerprint(&self) -> String {
        format!("{} {:?} {:?} {:?}", self.name, self.kind, self.source, self.bounds)
    }
}

impl LabelSet {
    /// Groups metrics that share `labels`.
    pub fn new(labels: Vec<(Arc<str>, Field)>, metrics: Vec<MetricDefinition>) -> LabelSet {
        let empty = metrics.iter().map(MetricDefinition::empty).collect();
        let deployment = labels.iter().position(|(_, field)| *field == Field::DEPLOYMENT);
        LabelSet { labels, metrics, empty, deployment }
    }

    /// Identifies the definitions that saved values must match to be restored.
    pub fn fingerprint(&self) -> String {
        let labels: Vec<&str> = self.labels.iter().map(|(_, field)| field.name()).collect();
        // Saved tool metrics without the callers' faults stay valid.
        let metrics = self.metrics.iter().filter(|metric| metric.source != MetricSource::CallersFaults);
        let metrics: Vec<String> = metrics.map(MetricDefinition::fingerprint).collect();
        format!("{} by {}", metrics.join(", "), labels.join(", "))
    }

    /// Counts a batch. Returns the number of rejected values: non-numeric, or negative for a counter or histogram.
    pub fn absorb(&self, table: &mut SeriesTable, batch: &Batch) -> u64 {
        let cursors: Vec<Cursor<'_>> = self.labels.iter().map(|(_, field)| batch.cursor(*field)).collect();
        let mut keys = SeriesKeys {
            group: self,
            batch,
            cursors: Vec::new(),
            key: Vec::new(),
            value: Vec::new(),
            cache: [None; 1 << CACHE_BITS],
        };
        let mut rejected = 0;
        for (at, metric) in self.metrics.iter().enumerate() {
            keys.cursors.clone_from(&cursors);
            let mut add = |number: usize, row: &Row, value: Value<'_>| {
                let amount = match metric.source {
                    MetricSource::Events | MetricSource::Having(_) | MetricSource::CallersFaults => {
                        Amount::One
                    }
                    MetricSource::Numbers(_) => {
                        match amount(value).filter(|amount| fits(amount, metric.kind)) {
                            Some(amount) => amount,
                            // `false` is valid and adds nothing.
                            None => return rejected += u64::from(value != Value::Bool(false)),
                        }
                    }
                };
                let index = keys.find(table, number, row);
                let series = table.touch(index);
                series.cells[at].add(&amount, row);
                if metric.kind != MetricType::Gauge && row.fields_len > 0 {
                    update_exemplar(series, batch, row, &amount);
                }
            };
            match metric.source {
                MetricSource::Events => {
                    for number in batch.alive().filter(|at| !batch.rows[*at].flags.has(RowFlags::EMITTED)) {
                        add(number, &batch.rows[number], Value::Missing);
                    }
                }
                MetricSource::Having(field) | MetricSource::Numbers(field) => {
                    for_each_value(batch, field, add)
                }
                MetricSource::CallersFaults => {
                    for_each_value(batch, Field::TOOL_FAULT, |number, row, fault| {
                        if matches!(fault, Value::Text(b"caller") | Value::Escaped(b"caller")) {
                            add(number, row, fault);
                        }
                    })
                }
            }
        }
        rejected
    }
}

/// Calls `f` for every live row that has the field.
fn for_each_value(batch: &Batch, field: Field, mut f: impl FnMut(usize, &Row, Value<'_>)) {
    if field.known().is_some_and(|known| known.from == "extract") {
        // Few rows have this field, and it is always stored in the column.
        let column = batch.columns().iter().find(|(name, _)| *name == field);
        let Some((_, Column::Sparse(cells))) = column else { return };
        for (number, cell) in cells {
            let row = &batch.rows[*number as usize];
            let value = batch.cell_value(*cell);
            if row.alive() && value != Value::Missing {
                f(*number as usize, row, value);
            }
        }
        return;
    }
    let name = field.name();
    for number in batch.alive() {
        let value = batch.value_named(number, field, name);
        if value != Value::Missing {
            f(number, &batch.rows[number], value);
        }
    }
}

/// Converts a value to a number; `None` if it is not a finite number.
fn amount(value: Value<'_>) -> Option<Amount> {
    let number = match value {
        Value::Int(n) => n as f64,
        Value::Float(n) => n,
        Value::Bytes(n) => n as f64,
        Value::Bool(true) => 1.0,
        Value::Time(NO_TIME) => return None,
        Value::Duration(ns) | Value::Time(ns) => return Some(Amount::Nanos(ns)),
        Value::Text(text) | Value::Escaped(text) | Value::Json(text) => {
            let text = std::str::from_utf8(text).ok()?.trim();
            match text.parse() {
                Ok(number) => number,
                Err(_) => match units::parse_duration_nanos(text) {
                    Some(ns) => return i64::try_from(ns).ok().map(Amount::Nanos),
                    None => units::parse_size_bytes(text)? as f64,
                },
            }
        }
        Value::Missing | Value::Bool(false) | Value::Level(_) => return None,
    };
    number.is_finite().then_some(Amount::Number(number))
}

/// Only gauges accept negative values, because sums must never decrease.
fn fits(amount: &Amount, kind: MetricType) -> bool {
    kind == MetricType::Gauge
        || match amount {
            Amount::One => true,
            Amount::Number(number) => *number >= 0.0,
            Amount::Nanos(ns) => *ns >= 0,
        }
}

impl SeriesValue {
    fn add(&mut self, amount: &Amount, row: &Row) {
        match (self, amount) {
            (SeriesValue::Sum(sum), Amount::One) => sum.add_one(),
            (SeriesValue::Sum(sum), Amount::Number(number)) => sum.add_number(*number),
            (SeriesValue::Sum(sum), Amount::Nanos(ns)) => sum.add_nanos(*ns),
            (SeriesValue::Last(last), amount) => set_last(last, (time_of(row), amount.get())),
            (SeriesValue::Values(Some(values)), Amount::One) => values.add_number(1.0),
            (SeriesValue::Values(Some(values)), Amount::Number(number)) => values.add_number(*number),
            (SeriesValue::Values(Some(values)), Amount::Nanos(ns)) => values.add_nanos(*ns),
            (SeriesValue::Values(None), _) => {}
        }
    }
}

impl Amount {
    fn get(&self) -> f64 {
        match self {
            Amount::One => 1.0,
            Amount::Number(number) => *number,
            Amount::Nanos(ns) => *ns as f64 / 1e9,
        }
    }
}

fn time_of(row: &Row) -> Nanos {
    if row.timestamp == NO_TIME { row.engine_time } else { row.timestamp }
}

/// Makes the event the series' exemplar if it has a request id and the previous exemplar is old enough.
fn update_exemplar(series: &mut SeriesRow, batch: &Batch, row: &Row, amount: &Amount) {
    let time = time_of(row);
    if series.exemplar.as_ref().is_some_and(|last| time < last.time.saturating_add(EXEMPLAR_INTERVAL)) {
        return;
    }
    let mut scratch = Vec::new();
    for pair in batch.record_fields(row) {
        let key = batch.text.plain(pair.key, &mut scratch);
        let Some(name) = REQUEST_ID_FIELDS.iter().find(|name| **name == key) else { continue };
        let mut value = Vec::new();
        write_label(batch.cell_value(pair.value), &mut value);
        if !value.is_empty() {
            let label = MetricLabel::new(&String::from_utf8_lossy(name), &String::from_utf8_lossy(&value));
            series.exemplar = Some(Arc::new(Exemplar { labels: vec![label], value: amount.get(), time }));
            return;
        }
    }
}

/// Size of the per-batch series cache, as a power of two.
const CACHE_BITS: u32 = 6;

/// Maximum number of labels in a cache key, besides the deployment.
const MAX_CACHED_LABELS: usize = 2;

/// Maps events to series rows.
struct SeriesKeys<'a> {
    group: &'a LabelSet,
    batch: &'a Batch,
    /// One per label.
    cursors: Vec<Cursor<'a>>,
    key: Vec<u8>,
    value: Vec<u8>,
    /// Series rows by origin and label spans. Stages store each name once per batch, so its span identifies it and
    /// selects the cache slot.
    cache: [Option<(u16, [Span; MAX_CACHED_LABELS], usize)>; 1 << CACHE_BITS],
}

impl SeriesKeys<'_> {
    /// Returns the index of an event's series row.
    fn find(&mut self, table: &mut SeriesTable, number: usize, row: &Row) -> usize {
        let empty = &self.group.empty;
        let Some(names) = self.label_spans(number) else {
            return table.find_or_insert(self.build_key(number, row), empty);
        };
        let slot = names[0].cache_slot(CACHE_BITS);
        if let Some((origin, known, index)) = &self.cache[slot]
            && (origin, known) == (&row.origin, &names)
        {
            return *index;
        }
        let index = table.find_or_insert(self.build_key(number, row), empty);
        self.cache[slot] = Some((row.origin, names, index));
        index
    }

    /// Returns the spans of the labels other than the deployment. `None` if there are too many, or one is not text set
    /// by a stage.
    fn label_spans(&mut self, number: usize) -> Option<[Span; MAX_CACHED_LABELS]> {
        let mut names = [Span::EMPTY; MAX_CACHED_LABELS];
        let mut slots = names.iter_mut();
        for ((_, field), cursor) in self.group.labels.iter().zip(&mut self.cursors) {
            if *field != Field::DEPLOYMENT {
                let Stored::Text(name) = cursor.at(number as u32) else { return None };
                *slots.next()? = name;
            }
        }
        Some(names)
    }

    fn build_key(&mut self, number: usize, row: &Row) -> &[u8] {
        self.key.clear();
        for ((_, field), cursor) in self.group.labels.iter().zip(&mut self.cursors) {
            if *field == Field::DEPLOYMENT {
                self.key.extend_from_slice(deployment_of(self.batch, usize::from(row.origin)).as_bytes());
            } else {
                self.value.clear();
                write_label(
                    self.batch.value_with_cursor(cursor, number, *field, field.name()),
                    &mut self.value,
                );
                match std::str::from_utf8(&self.value) {
                    Ok(_) => self.key.extend_from_slice(truncate(&self.value)),
                    Err(_) => {
                        self.key.extend_from_slice(truncate(String::from_utf8_lossy(&self.value).as_bytes()));
                    }
                }
            }
            self.key.push(TERMINATOR);
        }
        &self.key
    }
}

/// The [key](crate::base::event::ServerId::to_key) of the deployment under which an origin counts, falling back to the
/// partition's name.
pub fn deployment_of(batch: &Batch, origin: usize) -> Cow<'_, str> {
    let origin = &batch.origins[origin].origin;
    let name = origin.counted_as().unwrap_or(batch.partition.server_name());
    let name = &name[..name.floor_char_boundary(MAX_VALUE_BYTES)];
    // Without a name, the identity allocates only for a scope.
    let scope = batch.server_id(origin, String::new());
    if scope.scope_labels().next().is_none() { name.into() } else { scope.with_name(name).to_key().into() }
}

/// Truncates UTF-8 text to the value limit at a character boundary.
pub fn truncate(text: &[u8]) -> &[u8] {
    if text.len() <= MAX_VALUE_BYTES {
        return text;
    }
    let inside = |at: &usize| text[*at] & 0xc0 != 0x80;
    &text[..(0..=MAX_VALUE_BYTES).rev().find(inside).unwrap_or(0)]
}

fn write_label(value: Value<'_>, out: &mut Vec<u8>) {
    match value {
        Value::Time(n) | Value::Duration(n) => write_value(Value::Int(n), out),
        Value::Float(n) => write!(out, "{n}").expect("writing to a Vec cannot fail"),
        other => write_value(other, out),
    }
}
