//! Encoder for Prometheus remote write, version 1 (`prometheus.WriteRequest`).
//!
//! * Labels are sorted by name, as the protocol requires.
//! * A request contains at most [`MAX_SERIES_PER_REQUEST`] series.
//! * A removed series gets a staleness marker; otherwise its last value would persist for five minutes.

use std::collections::HashSet;

use prost::Message as _;

use super::protobuf::ProtoLabel;
use super::{MetricFamily, MetricLabel, MetricType, MetricsSnapshot, Series};
use crate::base::event::Nanos;

/// Maximum series per request, the same as in Prometheus.
pub const MAX_SERIES_PER_REQUEST: usize = 2_000;

/// The NaN that Prometheus uses as a staleness marker.
const STALE: u64 = 0x7ff0_0000_0000_0002;

#[derive(Clone, PartialEq, prost::Message)]
struct WriteRequest {
    #[prost(message, repeated, tag = "1")]
    timeseries: Vec<TimeSeries>,
    #[prost(message, repeated, tag = "3")]
    metadata: Vec<MetricMetadata>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct TimeSeries {
    #[prost(message, repeated, tag = "1")]
    labels: Vec<ProtoLabel>,
    #[prost(message, repeated, tag = "2")]
    samples: Vec<RemoteSample>,
}

#[derive(Clone, PartialEq, prost::Message)]
struct RemoteSample {
    #[prost(double, tag = "1")]
    value: f64,
    /// Milliseconds since the epoch.
    #[prost(int64, tag = "2")]
    timestamp: i64,
}

#[derive(Clone, PartialEq, prost::Message)]
struct MetricMetadata {
    #[prost(int32, tag = "1")]
    kind: i32,
    #[prost(string, tag = "2")]
    family: String,
    #[prost(string, tag = "4")]
    help: String,
    #[prost(string, tag = "5")]
    unit: String,
}

/// Encodes all series in `current`, plus staleness markers for those only in `previous`. The `external` labels are
/// added to every series that does not already have them.
pub fn encode(
    current: &MetricsSnapshot,
    previous: &MetricsSnapshot,
    time: Nanos,
    external: &[MetricLabel],
) -> Vec<Vec<u8>> {
    let timestamp = time.div_euclid(1_000_000);
    let mut writer =
        WriteRequestBuilder { timestamp, external, request: WriteRequest::default(), encoded: Vec::new() };
    let mut present = HashSet::new();
    for family in &current.families {
        writer.add_metadata(family);
        for series in &family.series {
            present.insert((&family.name, &series.labels));
            writer.series(family, series, false);
        }
    }
    for family in &previous.families {
        for series in family.series.iter().filter(|series| !present.contains(&(&family.name, &series.labels)))
        {
            writer.series(family, series, true);
        }
    }
    writer.finish()
}

struct WriteRequestBuilder<'a> {
    timestamp: i64,
    external: &'a [MetricLabel],
    request: WriteRequest,
    encoded: Vec<Vec<u8>>,
}

impl WriteRequestBuilder<'_> {
    fn add_metadata(&mut self, family: &MetricFamily) {
        self.request.metadata.push(MetricMetadata {
            kind: match family.kind {
                MetricType::Counter => 1,
                MetricType::Gauge => 2,
                MetricType::Histogram => 3,
            },
            family: family.name.to_string(),
            help: family.help.to_string(),
            unit: family.unit.to_owned(),
        });
    }

    fn series(&mut self, family: &MetricFamily, series: &Series, stale: bool) {
        for (suffix, bound, value) in series.value.to_samples() {
            let value = if stale { f64::from_bits(STALE) } else { value };
            self.sample(format!("{}{suffix}", family.name), series, bound, value);
        }
    }

    fn sample(&mut self, name: String, series: &Series, bound: Option<f64>, value: f64) {
        let pair = |name: &str, value: String| ProtoLabel { name: name.to_owned(), value };
        let is_missing = |label: &&MetricLabel| !series.labels.iter().any(|own| own.name == label.name);
        let all = series.labels.iter().chain(self.external.iter().filter(is_missing));
        // A label with an empty value counts as absent.
        let mut labels: Vec<ProtoLabel> =
            all.filter(|label| !label.value.is_empty()).map(|l| pair(&l.name, l.value.to_string())).collect();
        labels.push(pair("__name__", name));
        labels.extend(bound.map(|bound| pair("le", super::text_format::format_bound(bound))));
        labels.sort_by(|a, b| a.name.cmp(&b.name));
        self.request
            .timeseries
            .push(TimeSeries { labels, samples: vec![RemoteSample { value, timestamp: self.timestamp }] });
        if self.request.timeseries.len() == MAX_SERIES_PER_REQUEST {
            self.flush();
        }
    }

    fn flush(&mut self) {
        self.encoded.push(std::mem::take(&mut self.request).encode_to_vec());
    }

    fn finish(mut self) -> Vec<Vec<u8>> {
        if !self.request.timeseries.is_empty() {
            self.flush();
        }
        self.encoded
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::base::metrics::{Histogram, MetricValue};

    fn snapshot(series: &[(&str, MetricValue)]) -> MetricsSnapshot {
        let kind = if matches!(series[0].1, MetricValue::Number(_)) {
            MetricType::Counter
        } else {
            MetricType::Histogram
        };
        let series = series.iter().map(|(tool, value)| Series {
            labels: vec![MetricLabel::new("tool", tool), MetricLabel::new("deployment", "web")],
            value: value.clone(),
            exemplar: None,
        });
        let family =
            MetricFamily { name: "x".into(), help: "what".into(), unit: "", kind, series: series.collect() };
        MetricsSnapshot { families: vec![family] }
    }

    fn read(messages: &[Vec<u8>]) -> Vec<(String, f64, i64)> {
        let messages = messages.iter().map(|message| WriteRequest::decode(message.as_slice()).unwrap());
        let all = messages.flat_map(|message| message.timeseries);
        all.map(|one| {
            let labels: Vec<String> = one.labels.iter().map(|l| format!("{}={}", l.name, l.value)).collect();
            (labels.join(","), one.samples[0].value, one.samples[0].timestamp)
        })
        .collect()
    }

    #[test]
    fn labels_are_sorted_and_removed_series_are_stale() {
        let before = snapshot(&[("a", MetricValue::Number(1.0)), ("b", MetricValue::Number(2.0))]);
        let now = snapshot(&[("b", MetricValue::Number(3.0))]);
        let external = [MetricLabel::new("cluster", "one"), MetricLabel::new("tool", "no")];
        let found = read(&encode(&now, &before, 1_500_000_000, &external));
        assert_eq!(found[0], ("__name__=x,cluster=one,deployment=web,tool=b".into(), 3.0, 1_500));
        assert_eq!(found[1].0, "__name__=x,cluster=one,deployment=web,tool=a");
        assert_eq!((found[1].1.to_bits(), found.len()), (STALE, 2));
    }

    #[test]
    fn histogram_is_encoded_as_buckets_sum_and_count() {
        let mut histogram = Histogram::new([0.5, 1.0].into());
        histogram.add_number(0.75);
        let found = read(&encode(
            &snapshot(&[("a", MetricValue::Histogram(histogram))]),
            &MetricsSnapshot::default(),
            0,
            &[],
        ));
        let found: Vec<_> = found.iter().map(|(labels, value, _)| (labels.as_str(), *value)).collect();
        assert_eq!(
            found,
            [
                ("__name__=x_bucket,deployment=web,le=0.5,tool=a", 0.0),
                ("__name__=x_bucket,deployment=web,le=1.0,tool=a", 1.0),
                ("__name__=x_bucket,deployment=web,le=+Inf,tool=a", 1.0),
                ("__name__=x_sum,deployment=web,tool=a", 0.75),
                ("__name__=x_count,deployment=web,tool=a", 1.0),
            ]
        );
    }

    #[test]
    fn many_series_are_split_into_requests() {
        let names: Vec<String> = (0..MAX_SERIES_PER_REQUEST + 1).map(|number| number.to_string()).collect();
        let series: Vec<_> = names.iter().map(|name| (name.as_str(), MetricValue::Number(1.0))).collect();
        let messages = encode(&snapshot(&series), &MetricsSnapshot::default(), 0, &[]);
        assert_eq!((messages.len(), read(&messages).len()), (2, MAX_SERIES_PER_REQUEST + 1));
        assert!(encode(&MetricsSnapshot::default(), &MetricsSnapshot::default(), 0, &[]).is_empty());
    }
}
