//! The metrics data model and its Prometheus encodings.
//!
//! * A [`MetricsSnapshot`] is complete and immutable. Its producer determines names, labels and order.
//! * A counter's name ends in `_total` in every format.
//! * A series with an unknown value is omitted, never reported as 0.
//!
//! [`text_format`] writes the text formats and [`protobuf`] the format with native histograms. [`negotiation`] picks
//! the format for a scraper, and [`remote_write`] encodes pushed metrics. [`catalog`] lists all metrics, and
//! [`self_metrics`] collects mcpp's internal ones. Events are counted by the `metrics` stage, not here.

pub mod catalog;
pub mod exact_sum;
pub mod histogram;
pub mod negotiation;
pub mod percentiles;
pub mod protobuf;
pub mod remote_write;
pub mod self_metrics;
pub mod text_format;

use std::sync::Arc;

use crate::base::event::Nanos;

pub use exact_sum::ExactSum;
pub use histogram::Histogram;
pub use negotiation::ExpositionFormat;
pub use percentiles::Percentiles;

/// All metrics at one point in time.
#[derive(Clone, Debug, Default, PartialEq)]
pub struct MetricsSnapshot {
    /// Metric families with unique names.
    pub families: Vec<MetricFamily>,
}

impl MetricsSnapshot {
    /// Merges another snapshot. No series may be in both.
    pub fn merge(&mut self, other: MetricsSnapshot) {
        for family in other.families {
            match self.families.iter_mut().find(|own| own.name == family.name) {
                Some(own) => own.series.extend(family.series),
                None => self.families.push(family),
            }
        }
    }
}

/// One metric with all of its series.
#[derive(Clone, Debug, PartialEq)]
pub struct MetricFamily {
    /// The name, including `_total` for a counter.
    pub name: Arc<str>,
    /// The HELP text.
    pub help: Arc<str>,
    /// The unit suffix of the name (before `_total`); empty if there is none.
    pub unit: &'static str,
    /// The metric type.
    pub kind: MetricType,
    /// One series per label set.
    pub series: Vec<Series>,
}

/// The definition of a user's own metric.
#[derive(Clone, Debug)]
pub struct CustomMetric {
    /// The name of the family.
    pub name: Arc<str>,
    /// The metric type.
    pub kind: MetricType,
    /// The labels that its series may have.
    pub labels: Vec<String>,
}

/// The Prometheus metric type.
#[derive(Clone, Copy, Debug, PartialEq, Eq, strum::IntoStaticStr)]
#[strum(serialize_all = "lowercase")]
pub enum MetricType {
    /// Only increases.
    Counter,
    /// Can increase and decrease.
    Gauge,
    /// A distribution of values in buckets.
    Histogram,
}

impl MetricType {
    /// The endings that turn the name of a family into the names of its series.
    pub fn suffixes(self) -> &'static [&'static str] {
        if self == MetricType::Histogram { &["_bucket", "_sum", "_count"] } else { &[""] }
    }

    /// The type's name in the exposition formats.
    pub fn as_str(self) -> &'static str {
        self.into()
    }
}

/// One time series.
#[derive(Clone, Debug, PartialEq)]
pub struct Series {
    /// The identifying labels. Labels without a value are omitted.
    pub labels: Vec<MetricLabel>,
    /// The current value.
    pub value: MetricValue,
    /// A reference to one of the counted events.
    pub exemplar: Option<Exemplar>,
}

impl Series {
    /// The value of a label.
    pub fn label(&self, name: &str) -> Option<&str> {
        self.labels.iter().find(|label| &*label.name == name).map(|label| &*label.value)
    }
}

/// Name and value of a label.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct MetricLabel {
    /// Letters, digits and `_`.
    pub name: Arc<str>,
    /// Any text.
    pub value: Arc<str>,
}

impl MetricLabel {
    /// Creates a label.
    pub fn new(name: &str, value: &str) -> MetricLabel {
        MetricLabel { name: name.into(), value: value.into() }
    }
}

/// The value of a series.
#[derive(Clone, Debug, PartialEq)]
pub enum MetricValue {
    /// A counter or gauge value.
    Number(f64),
    /// A histogram value.
    Histogram(Histogram),
}

impl MetricValue {
    /// Its samples in formats without histograms: the ending of the name, a bucket's bound, and the number.
    pub fn to_samples(&self) -> Vec<(&'static str, Option<f64>, f64)> {
        match self {
            MetricValue::Number(number) => vec![("", None, *number)],
            MetricValue::Histogram(histogram) => {
                let buckets =
                    histogram.buckets().map(|(bound, count)| ("_bucket", Some(bound), count as f64));
                let totals = [("_sum", None, histogram.sum()), ("_count", None, histogram.count() as f64)];
                buckets.chain(totals).collect()
            }
        }
    }
}

/// A sample event that contributed to a series.
#[derive(Clone, Debug, PartialEq)]
pub struct Exemplar {
    /// Labels that identify the event: a request or trace id.
    pub labels: Vec<MetricLabel>,
    /// The observed value.
    pub value: f64,
    /// The event time, or [`NO_TIME`](crate::base::event::NO_TIME) if unknown.
    pub time: Nanos,
}

/// Returns the unit suffix of a metric name, or an empty string.
pub fn unit_of(name: &str) -> &'static str {
    let bare = name.strip_suffix("_total").unwrap_or(name);
    let unit = ["seconds", "bytes", "percent"].into_iter().find(|unit| bare.ends_with(&format!("_{unit}")));
    unit.unwrap_or("")
}

/// Whether `name` is a valid metric name.
pub fn is_metric_name(name: &str) -> bool {
    let letter = |b: u8| b.is_ascii_alphabetic() || b == b'_' || b == b':';
    name.bytes().enumerate().all(|(at, b)| letter(b) || (at > 0 && b.is_ascii_digit())) && !name.is_empty()
}

/// Whether `name` is a valid label name. Prometheus reserves the prefix `__`.
pub fn is_label_name(name: &str) -> bool {
    is_metric_name(name) && !name.contains(':') && !name.starts_with("__")
}

#[cfg(test)]
mod tests;
