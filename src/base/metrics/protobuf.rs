//! The length-delimited Prometheus protobuf format (`io.prometheus.client`), with classic and native histograms.
//!
//! Fields and tags follow `metrics.proto` in prometheus/client_model.

use prost::Message as _;

use super::{Exemplar, Histogram, MetricFamily, MetricLabel, MetricType, MetricValue, MetricsSnapshot};
use crate::base::event::{NO_TIME, SECOND};

/// Encodes a snapshot, one message per non-empty family.
pub fn encode(snapshot: &MetricsSnapshot) -> Vec<u8> {
    let mut out = Vec::new();
    for family in snapshot.families.iter().filter(|family| !family.series.is_empty()) {
        proto_family(family).encode_length_delimited(&mut out).expect("writing to a Vec cannot fail");
    }
    out
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoFamily {
    #[prost(string, tag = "1")]
    name: String,
    #[prost(string, tag = "2")]
    help: String,
    #[prost(int32, optional, tag = "3")]
    kind: Option<i32>,
    #[prost(message, repeated, tag = "4")]
    metric: Vec<ProtoMetric>,
    #[prost(string, tag = "5")]
    unit: String,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoMetric {
    #[prost(message, repeated, tag = "1")]
    label: Vec<ProtoLabel>,
    #[prost(message, optional, tag = "2")]
    gauge: Option<ProtoNumber>,
    #[prost(message, optional, tag = "3")]
    counter: Option<ProtoNumber>,
    #[prost(message, optional, tag = "7")]
    histogram: Option<ProtoHistogram>,
}

/// Remote write has the same message.
#[derive(Clone, PartialEq, prost::Message)]
pub(super) struct ProtoLabel {
    #[prost(string, tag = "1")]
    pub name: String,
    #[prost(string, tag = "2")]
    pub value: String,
}

/// A counter, or without an exemplar a gauge.
#[derive(Clone, PartialEq, prost::Message)]
struct ProtoNumber {
    #[prost(double, tag = "1")]
    value: f64,
    #[prost(message, optional, tag = "2")]
    exemplar: Option<ProtoExemplar>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoHistogram {
    #[prost(uint64, tag = "1")]
    sample_count: u64,
    #[prost(double, tag = "2")]
    sample_sum: f64,
    #[prost(message, repeated, tag = "3")]
    bucket: Vec<ProtoBucket>,
    /// The presence of a schema marks the histogram as native too.
    #[prost(sint32, optional, tag = "5")]
    schema: Option<i32>,
    #[prost(double, tag = "6")]
    zero_threshold: f64,
    #[prost(uint64, tag = "7")]
    zero_count: u64,
    #[prost(message, repeated, tag = "12")]
    positive_span: Vec<BucketSpan>,
    #[prost(sint64, repeated, packed = "false", tag = "13")]
    positive_delta: Vec<i64>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoBucket {
    #[prost(uint64, tag = "1")]
    cumulative_count: u64,
    #[prost(double, tag = "2")]
    upper_bound: f64,
    #[prost(message, optional, tag = "3")]
    exemplar: Option<ProtoExemplar>,
}

/// A run of consecutive native buckets.
#[derive(Clone, PartialEq, prost::Message)]
struct BucketSpan {
    /// Number of empty buckets since the previous span; for the first span, the index of its first bucket.
    #[prost(sint32, tag = "1")]
    offset: i32,
    #[prost(uint32, tag = "2")]
    length: u32,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoExemplar {
    #[prost(message, repeated, tag = "1")]
    label: Vec<ProtoLabel>,
    #[prost(double, tag = "2")]
    value: f64,
    #[prost(message, optional, tag = "3")]
    timestamp: Option<ProtoTimestamp>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct ProtoTimestamp {
    #[prost(int64, tag = "1")]
    seconds: i64,
    #[prost(int32, tag = "2")]
    nanos: i32,
}

fn proto_family(family: &MetricFamily) -> ProtoFamily {
    let metric = |series: &super::Series| {
        let exemplar = series.exemplar.as_ref().map(proto_exemplar);
        let mut metric = ProtoMetric { label: proto_labels(&series.labels), ..ProtoMetric::default() };
        match &series.value {
            MetricValue::Number(value) if family.kind == MetricType::Counter => {
                metric.counter = Some(ProtoNumber { value: *value, exemplar });
            }
            MetricValue::Number(value) => metric.gauge = Some(ProtoNumber { value: *value, exemplar: None }),
            MetricValue::Histogram(histogram) => {
                metric.histogram = Some(proto_histogram(histogram, exemplar))
            }
        }
        metric
    };
    ProtoFamily {
        name: family.name.to_string(),
        help: family.help.to_string(),
        kind: Some(match family.kind {
            MetricType::Counter => 0,
            MetricType::Gauge => 1,
            MetricType::Histogram => 4,
        }),
        metric: family.series.iter().map(metric).collect(),
        unit: family.unit.to_owned(),
    }
}

fn proto_labels(labels: &[MetricLabel]) -> Vec<ProtoLabel> {
    let pair =
        |label: &MetricLabel| ProtoLabel { name: label.name.to_string(), value: label.value.to_string() };
    labels.iter().map(pair).collect()
}

fn proto_exemplar(exemplar: &Exemplar) -> ProtoExemplar {
    let time = (exemplar.time != NO_TIME).then(|| ProtoTimestamp {
        seconds: exemplar.time.div_euclid(SECOND),
        nanos: exemplar.time.rem_euclid(SECOND) as i32,
    });
    ProtoExemplar { label: proto_labels(&exemplar.labels), value: exemplar.value, timestamp: time }
}

fn proto_histogram(histogram: &Histogram, mut exemplar: Option<ProtoExemplar>) -> ProtoHistogram {
    let bucket = |(bound, count)| ProtoBucket {
        cumulative_count: count,
        upper_bound: bound,
        exemplar: exemplar.take_if(|exemplar| exemplar.value <= bound),
    };
    let mut buckets = ProtoHistogram {
        sample_count: histogram.count(),
        sample_sum: histogram.sum(),
        bucket: histogram.buckets().map(bucket).collect(),
        schema: Some(histogram.schema()),
        zero_threshold: super::histogram::ZERO_THRESHOLD,
        zero_count: histogram.zero_count(),
        ..ProtoHistogram::default()
    };
    let (mut next, mut before) = (0, 0);
    for (number, count) in histogram.native() {
        match buckets.positive_span.last_mut() {
            Some(span) if *number == next => span.length += 1,
            _ => buckets.positive_span.push(BucketSpan { offset: number - next, length: 1 }),
        }
        next = number + 1;
        buckets.positive_delta.push(*count as i64 - before);
        before = *count as i64;
    }
    if buckets.positive_span.is_empty() && buckets.zero_count == 0 {
        // Prometheus treats a histogram without native buckets as classic; an empty span marks it as native.
        buckets.positive_span.push(BucketSpan { offset: 0, length: 0 });
    }
    buckets
}

#[cfg(test)]
mod tests {
    use super::*;

    fn histogram(values: &[f64]) -> ProtoHistogram {
        let mut histogram = Histogram::new([1.0].into());
        values.iter().for_each(|value| histogram.add_number(*value));
        proto_histogram(&histogram, None)
    }

    #[test]
    fn native_buckets_are_spans_and_deltas() {
        // Bucket 0 ends at 1, 1 at 1.09, 8 at 2, 9 at 2.18, 80 at 1024.
        let found = histogram(&[0.0, 1.0, 1.0, 1.0, 1.05, 2.0, 2.0, 1000.0]);
        let spans: Vec<(i32, u32)> = found.positive_span.iter().map(|s| (s.offset, s.length)).collect();
        assert_eq!(spans, [(0, 2), (6, 1), (71, 1)]);
        assert_eq!(found.positive_delta, [3, -2, 1, -1]);
        assert_eq!((found.schema, found.zero_count, found.sample_count), (Some(3), 1, 8));
        assert_eq!(found.bucket.last().map(|bucket| bucket.cumulative_count), Some(8));
        let empty = histogram(&[]);
        assert_eq!((empty.positive_span.len(), empty.positive_delta.len()), (1, 0));
    }
}
