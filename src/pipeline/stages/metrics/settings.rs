//! Parses and validates the settings of `metrics`.

use std::collections::HashSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use schemars::JsonSchema;
use serde::Deserialize;

use super::definition::{LabelSet, MetricDefinition, MetricSource};
use super::deployment_labels::DeploymentLabels;
use super::{Metrics, tool_metrics};
use crate::base::config::units::{Interval, parse_duration_nanos, parse_size_bytes};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Field, FieldType, SECOND, Schema, nanos};
use crate::base::metrics::{MetricType, histogram, is_label_name, is_metric_name};
use crate::pipeline::expr::field_refs::{self, FieldNames, check_field};
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::watch::{StepList, Steps};

/// Counts events for metrics sinks. `metrics: tools` produces the [tool metrics](metrics.md#tool-calls) from the calls
/// that `extract: tools` has found. If `mcpp_extract_coverage` is 0 for a signal, its series is absent, or too low if
/// only some errors are logged. The metrics of calls in flight need a log with both starts and ends.
///
/// Put it in the `stages:` of the sink that exposes the metrics. Values survive restarts, and each event is counted
/// once. Any other sink, such as `file`, receives one event per label set every minute,
/// with the metrics as fields.
///
/// Example: `metrics: { own: [ { counter: log_events_total, labels: [deployment, level] } ], tools: false }`.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(untagged)]
pub enum MetricsSettings {
    /// Count the tool metrics.
    What(BuiltinMetrics),
    /// Configure the tool metrics, or add custom ones.
    Own(OwnSettings),
}

/// Built-in metrics: `tools` counts tool calls, errors and durations.
// The variant has no doc comment, so that the schema lists it as a plain string and a map is validated against the
// other form.
#[derive(Deserialize, JsonSchema, Debug, Clone, Copy)]
#[serde(rename_all = "lowercase")]
pub enum BuiltinMetrics {
    #[allow(missing_docs)]
    Tools,
}

/// Metrics and their cardinality limit.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields, default)]
pub struct OwnSettings {
    /// Also count the tool metrics.
    tools: bool,
    /// Container labels to add to the tool metrics, such as `[team]`. `com.example.team` becomes `com_example_team`.
    labels: Vec<String>,
    /// Custom metrics, such as `{ counter: log_events_total, labels: [deployment, level] }`.
    own: Vec<MeterSettings>,
    /// Maximum number of series per metric. Further label values are counted in one series whose labels are all
    /// `__other__`.
    #[schemars(range(min = 1, max = 1000000))]
    max_series: usize,
    /// Remove a deployment's series after this long without input from it. This does not apply to a container, which
    /// keeps its series until at most 10 minutes after its removal.
    idle: Interval,
    /// Interval at which an event sink receives the values.
    every: Interval,
}

impl Default for OwnSettings {
    fn default() -> Self {
        let day = Interval(std::time::Duration::from_secs(24 * 60 * 60));
        let minute = Interval(std::time::Duration::from_secs(60));
        OwnSettings {
            tools: true,
            labels: Vec::new(),
            own: Vec::new(),
            max_series: 10_000,
            idle: day,
            every: minute,
        }
    }
}

/// A custom metric. Set exactly one of `counter`, `gauge` and `histogram` to its name.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct MeterSettings {
    /// Name of a counter, ending in `_total`. It sums `field`, or counts events if `field` is not set.
    counter: Option<String>,
    /// Name of a gauge that has the latest value of `field`.
    gauge: Option<String>,
    /// Name of a histogram of the values of `field`.
    histogram: Option<String>,
    /// The numeric field to measure. Durations are in seconds, sizes in bytes.
    field: Option<String>,
    /// Fields to use as labels. `tool.name` becomes the label `tool`, and `user.id` becomes `user_id`.
    labels: Option<FieldNames>,
    /// The metric's HELP text.
    help: Option<String>,
    /// Upper bounds of a histogram's buckets, such as `[0.5, 2s]` or `[1KiB, 1MiB]`. Default: from 1 ms to 5 minutes, or from 64 bytes
    /// to 1 GiB if the name of the metric or of its field has `bytes`, `size` or `length`. Scrapers that support native histograms also
    /// get those, which need no bounds.
    buckets: Option<Vec<BucketBound>>,
}

/// A number, a duration or a size.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(untagged)]
enum BucketBound {
    /// In seconds or bytes.
    Number(f64),
    /// With a unit.
    WithUnit(String),
}

impl BucketBound {
    /// NaN for a text that is neither a duration nor a size.
    fn to_number(&self) -> f64 {
        match self {
            BucketBound::Number(number) => *number,
            BucketBound::WithUnit(text) => {
                let seconds = || parse_duration_nanos(text).map(|nanos| nanos as f64 / SECOND as f64);
                parse_size_bytes(text).map(|bytes| bytes as f64).or_else(seconds).unwrap_or(f64::NAN)
            }
        }
    }
}

/// Builds the stage from its settings.
pub fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config = match settings.read(diags)? {
        MetricsSettings::What(BuiltinMetrics::Tools) => OwnSettings::default(),
        MetricsSettings::Own(own) => own,
    };
    if !config.tools && config.own.is_empty() {
        let help = Some("write `metrics: tools`, or add `own:`".to_owned());
        diags.error(settings.range(), "this stage counts nothing", "no tools, no metrics", help);
        return None;
    }
    let before = diags.findings.len();
    let mut labels = DeploymentLabels::default();
    for (at, key) in config.labels.iter().enumerate() {
        let added = if config.tools {
            labels.add(key)
        } else {
            Err("`labels` applies only to the tool metrics".to_owned())
        };
        if let Err(message) = added {
            let range = settings.range_at(&["labels", &at.to_string()]);
            diags.error(range, message, "this label", Some("remove it".to_owned()));
        }
    }
    let mut groups = Vec::new();
    if config.tools {
        groups.push(tool_metrics::group());
    }
    let mut names: HashSet<String> =
        groups.iter().flat_map(|group| &group.metrics).flat_map(sample_names).collect();
    for (at, meter) in config.own.iter().enumerate() {
        let location = MetricRef { settings, at: at.to_string() };
        let Some(group) = build_label_set(meter, &location, diags) else { continue };
        if let Some(taken) =
            sample_names(&group.metrics[0]).iter().find(|name| !names.insert((*name).clone()))
        {
            let message = format!("another metric already uses the name `{taken}`");
            diags.error(
                location.range_of(meter.key()),
                message,
                "duplicate",
                Some("give it another name".into()),
            );
        }
        groups.push(group);
    }
    let (idle, every) = (nanos(config.idle.0), nanos(config.every.0));
    if every < SECOND {
        let help = Some("write at least 1s".to_owned());
        diags.error(settings.range_at(&["every"]), "the interval is too short", "under a second", help);
    }
    let metrics = Metrics {
        groups,
        tools: config.tools,
        labels,
        custom: config.own,
        steps: Steps::default(),
        max_series: config.max_series.max(1),
        idle,
        every,
        filtered: AtomicBool::default(),
    };
    (diags.findings.len() == before).then(|| Stage::Aggregator(Box::new(metrics)))
}

/// The location of a custom metric in the settings.
struct MetricRef<'a> {
    settings: &'a Settings<'a>,
    at: String,
}

impl MetricRef<'_> {
    fn range_of(&self, key: &str) -> std::ops::Range<usize> {
        self.settings.range_at(&["own", &self.at, key])
    }
}

impl MeterSettings {
    /// The settings key that contains the metric's name.
    fn key(&self) -> &'static str {
        match (&self.counter, &self.gauge) {
            (Some(_), _) => "counter",
            (None, Some(_)) => "gauge",
            (None, None) => "histogram",
        }
    }

    fn bounds(&self) -> Vec<f64> {
        match &self.buckets {
            Some(buckets) => buckets.iter().map(BucketBound::to_number).collect(),
            None if self.measures_sizes() => histogram::SIZE_BOUNDS.to_vec(),
            None => histogram::DURATION_BOUNDS.to_vec(),
        }
    }

    fn measures_sizes(&self) -> bool {
        let (Some(metric), Some(field)) = (&self.histogram, &self.field) else { return false };
        if let Some(known) = Field::named(field).known() {
            return known.ty == FieldType::Bytes;
        }
        let names_size = |name: &str| {
            ["bytes", "size", "length"].iter().any(|word| name.to_ascii_lowercase().contains(word))
        };
        !metric.ends_with("_seconds") && (names_size(metric) || names_size(field))
    }
}

/// The sample names that a metric occupies.
fn sample_names(meter: &MetricDefinition) -> Vec<String> {
    match meter.kind {
        MetricType::Gauge => vec![meter.name.to_string()],
        // In OpenMetrics, the family name omits the sample's `_total` suffix.
        MetricType::Counter => {
            let short = meter.name.strip_suffix("_total").unwrap_or(&meter.name);
            vec![meter.name.to_string(), short.to_owned()]
        }
        MetricType::Histogram => {
            ["", "_bucket", "_sum", "_count"].iter().map(|end| format!("{}{end}", meter.name)).collect()
        }
    }
}

fn build_label_set(config: &MeterSettings, location: &MetricRef<'_>, diags: &mut Diags) -> Option<LabelSet> {
    let before = diags.findings.len();
    let (name, kind) = match (&config.counter, &config.gauge, &config.histogram) {
        (Some(name), None, None) => (name, MetricType::Counter),
        (None, Some(name), None) => (name, MetricType::Gauge),
        (None, None, Some(name)) => (name, MetricType::Histogram),
        _ => {
            let help = Some("write one of `counter: NAME`, `gauge: NAME` and `histogram: NAME`".into());
            diags.error(
                location.range_of(""),
                "a metric must have exactly one kind",
                "none, or several",
                help,
            );
            return None;
        }
    };
    let mut reject = |key: &str, message: String, help: &str| {
        diags.error(location.range_of(key), message, "here", Some(help.to_owned()));
    };
    if !is_metric_name(name) {
        reject(config.key(), format!("`{name}` is not a valid metric name"), "use letters, digits and `_`");
    } else if (kind == MetricType::Counter) != name.ends_with("_total") {
        let help = match kind {
            MetricType::Counter => format!("write `{name}_total`"),
            _ => "remove the `_total` suffix".to_owned(),
        };
        reject(
            config.key(),
            "counter names must end in `_total`, and other names must not".to_owned(),
            &help,
        );
    }
    if config.field.is_none() && kind != MetricType::Counter {
        let message = format!("a {} needs a numeric field", kind.as_str());
        reject(config.key(), message, "write `field: NAME`");
    }
    let bounds = config.bounds();
    if config.buckets.is_some() && kind != MetricType::Histogram {
        reject("buckets", format!("a {} has no buckets", kind.as_str()), "remove `buckets`");
    }
    if !bounds.iter().all(|bound| bound.is_finite() && *bound >= 0.0)
        || !bounds.is_sorted_by(|a, b| a < b)
        || bounds.len() > 200
    {
        reject(
            "buckets",
            "invalid bucket bounds".to_owned(),
            "write at most 200 non-negative numbers, durations or sizes in strictly ascending order",
        );
    }
    let mut labels: Vec<(Arc<str>, Field)> = Vec::new();
    for (at, field) in config.labels.iter().flat_map(FieldNames::as_slice).enumerate() {
        let label = label_of(field);
        let range = config
            .labels
            .as_ref()
            .map(|names| names.range(location.settings, &["own", &location.at, "labels"], at));
        let taken = labels.iter().any(|(other, _)| **other == *label);
        if taken || !is_label_name(&label) || (kind == MetricType::Histogram && label == "le") {
            let message = match taken {
                true => format!("duplicate label `{label}`"),
                false => format!("`{label}` is not a valid label name"),
            };
            let help = Some("remove it, or `rename` the field in an earlier stage".into());
            diags.error(range.unwrap_or_default(), message, "this label", help);
        }
        labels.push((label.into(), Field::named(field)));
    }
    let source = match &config.field {
        None => MetricSource::Events,
        Some(field) => MetricSource::Numbers(Field::named(field)),
    };
    let help = config.help.clone().unwrap_or_else(|| match &config.field {
        None => "Events counted by mcpp.".to_owned(),
        Some(field) => format!("`{field}` of events, read by mcpp."),
    });
    let meter = MetricDefinition::new(name, &help, kind, source, &bounds);
    (diags.findings.len() == before).then(|| LabelSet::new(labels, vec![meter]))
}

/// A field's label name: its exported name, with invalid characters replaced by `_`.
fn label_of(field: &str) -> String {
    let known = Field::named(field).known().map(|known| known.json).filter(|json| !json.is_empty());
    let sanitize = |c: char| if c.is_ascii_alphanumeric() { c } else { '_' };
    known.unwrap_or(field).chars().map(sanitize).collect()
}

impl MeterSettings {
    /// Watches the fields that the metric reads.
    pub(super) fn watch(&self, at: usize, list: &mut StepList<'_>) -> Steps {
        let at = at.to_string();
        let mut steps = Steps::default();
        if let Some(field) = &self.field {
            steps.add(list.field(field, &["own", &at, "field"]));
        }
        if let Some(labels) = &self.labels {
            steps.add(list.fields(labels, &["own", &at, "labels"]));
        }
        steps
    }

    /// Reports unknown fields, non-numeric values and unsuitable labels.
    pub(super) fn check(&self, at: usize, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        let at = at.to_string();
        if let Some(field) = &self.field {
            let range = settings.range_at(&["own", &at, "field"]);
            check_field(field, range.clone(), input, diags);
            let found = input.get(Field::named(field)).map(|found| found.ty);
            let kind = self.key();
            let fits = match found {
                None
                | Some(
                    FieldType::Int
                    | FieldType::Float
                    | FieldType::Duration
                    | FieldType::Bytes
                    | FieldType::Json,
                ) => true,
                Some(FieldType::Bool) => kind != "histogram",
                Some(FieldType::Time) => kind == "gauge",
                Some(FieldType::Text | FieldType::Level) => false,
            };
            if let Some(ty) = found.filter(|_| !fits) {
                let message = format!("`{field}` is of type {ty}, and a {kind} needs numbers");
                let help = match kind {
                    "counter" => "omit `field` to count events, or list it in `labels` to count each value",
                    _ => "use a numeric field, such as `tool.duration`",
                };
                diags.error(range, message, "not numeric", Some(help.into()));
            } else if found == Some(FieldType::Bytes)
                && kind == "histogram"
                && self.buckets.is_none()
                && !self.measures_sizes()
            {
                let help = Some("end the histogram's name with `_bytes`, or write `buckets`".into());
                diags.warning(
                    range,
                    format!("`{field}` is a size, and the buckets are for durations"),
                    "a size",
                    help,
                );
            }
        }
        let Some(labels) = &self.labels else { return };
        let path = ["own", at.as_str(), "labels"];
        field_refs::check_fields(labels, &path, input, settings, diags);
        for (number, label) in labels.as_slice().iter().enumerate() {
            let ty = input.get(Field::named(label)).map(|found| found.ty);
            if let Some(ty @ (FieldType::Time | FieldType::Duration | FieldType::Float)) = ty {
                let message = format!("`{label}` is of type {ty}: every event would create its own series");
                let help = Some("remove it".into());
                diags.error(labels.range(settings, &path, number), message, "unsuitable as a label", help);
            } else if Field::named(label) == Field::ID {
                let help = Some("remove it, or write `record.id` for a record's own field".into());
                let range = labels.range(settings, &path, number);
                diags.warning(
                    range,
                    "the event's `id` is unique, so this label stays empty",
                    "has no effect",
                    help,
                );
            }
        }
    }
}
