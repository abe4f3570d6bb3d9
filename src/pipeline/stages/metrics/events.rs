//! Converts metrics to events for event sinks: one event per label set.

use std::collections::BTreeMap;

use crate::base::event::field::KNOWN;
use crate::base::event::{Field, Nanos};
use crate::base::metrics::{MetricValue, MetricsSnapshot};
use crate::pipeline::stages::aggregator::{EmittedEvent, OwnedValue};

/// The percentiles reported for a histogram.
const PERCENTILES: [(&str, f64); 3] = [("p50", 0.5), ("p95", 0.95), ("p99", 0.99)];

/// Converts a snapshot to events, sorted by labels.
pub fn from_snapshot(snapshot: &MetricsSnapshot, time: Nanos) -> Vec<EmittedEvent> {
    let mut events: BTreeMap<String, Vec<(String, OwnedValue)>> = BTreeMap::new();
    for family in &snapshot.families {
        for series in &family.series {
            let labels: Vec<(&str, &str)> =
                series.labels.iter().map(|label| (field_of(&label.name), &*label.value)).collect();
            let fields = events.entry(format!("{labels:?}")).or_insert_with(|| {
                labels
                    .iter()
                    .map(|(name, value)| ((*name).to_owned(), OwnedValue::Text((*value).to_owned())))
                    .collect()
            });
            let mut add = |end: &str, value| fields.push((format!("{}{end}", family.name), value));
            match &series.value {
                MetricValue::Number(number) => add("", OwnedValue::Float(*number)),
                MetricValue::Histogram(histogram) => {
                    add("_count", OwnedValue::Int(histogram.count() as i64));
                    add("_sum", OwnedValue::Float(histogram.sum()));
                    for (name, share) in PERCENTILES {
                        if let Some(value) = histogram.quantile(share) {
                            add(&format!("_{name}"), OwnedValue::Float(value));
                        }
                    }
                }
            }
        }
    }
    let event = |(labels, mut fields): (String, Vec<(String, OwnedValue)>)| {
        fields.push((Field::EVENT_KIND.name().to_owned(), OwnedValue::Text("metric".to_owned())));
        EmittedEvent { name: format!("{time}/{labels}"), time, fields }
    };
    events.into_iter().map(event).collect()
}

/// Maps a label to its built-in field, if any: `tool` to `tool.name`.
fn field_of(label: &str) -> &str {
    KNOWN.iter().find(|known| known.json == label).map_or(label, |known| known.name)
}
