//! `metrics`: counts events for metrics sinks. Other sinks periodically receive one event per label set.
//!
//! * The engine counts each event exactly once and restores the values after a restart; see
//!   [`aggregator`](super::aggregator).
//! * Cardinality and label length are bounded, and the series of idle deployments expire.
//! * Unknown values are omitted instead of reported as 0; see [`tool_metrics`].

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde_json::{Value as Json, json};

use super::StageKind;
use super::aggregator::{Aggregator, EmittedEvent, Watermark};
use super::prefilter::{PushdownHint, StageLiterals};
use crate::config::{Diags, Settings};
use crate::event::{Batch, Field, FieldType, NO_TIME, Nanos, Presence, Schema};
use crate::metrics::catalog::{MetricInfo, known};
use crate::metrics::{MetricFamily, MetricLabel, MetricValue, MetricsSnapshot, Series};

mod definition;
mod events;
mod series;
mod settings;
mod tool_metrics;

use definition::LabelSet;
pub(super) use definition::{LONGEST, cut};
use series::{OTHER, SeriesRow, SeriesTable, SeriesValue, values};
use settings::{MeterSettings, MetricsSettings};
use tool_metrics::{DeploymentTools, SIGNALS};

/// `metrics`
pub const KIND: StageKind = StageKind {
    name: "metrics",
    summary: "counts events and tool calls for metrics sinks",
    schema: || schemars::schema_for!(MetricsSettings),
    build: settings::build,
};

/// Maximum number of series rows that a lane keeps allocated for the next batch.
const KEPT: usize = 1_000;

/// Format version of the saved state.
const VERSION: u64 = 1;

/// The stage.
#[derive(Debug)]
pub struct Metrics {
    groups: Vec<LabelSet>,
    /// Whether the first group contains the tool metrics.
    tools: bool,
    own: Vec<MeterSettings>,
    /// Maximum number of series per metric.
    most: usize,
    /// How long an idle deployment's series are kept.
    idle: Nanos,
    /// Interval at which an event sink receives the values.
    every: Nanos,
    /// Whether an earlier stage drops events. Copied from the [`Schema`] during `check`.
    sifted: AtomicBool,
}

/// The values of all series.
#[derive(Debug)]
pub struct SeriesCounts {
    /// One for each group.
    tables: Vec<SeriesTable>,
    /// Keyed by deployment name.
    deployments: BTreeMap<Arc<str>, DeploymentTools>,
    /// Number of non-numeric or negative values per group.
    refused: Vec<u64>,
    /// When events were last emitted; [`NO_TIME`] in a new run.
    made: Nanos,
}

impl Default for SeriesCounts {
    fn default() -> SeriesCounts {
        SeriesCounts { tables: Vec::new(), deployments: BTreeMap::new(), refused: Vec::new(), made: NO_TIME }
    }
}

impl Metrics {
    fn sized(&self, counts: &mut SeriesCounts) {
        if counts.tables.len() < self.groups.len() {
            counts.tables.resize_with(self.groups.len(), SeriesTable::default);
            counts.refused.resize(self.groups.len(), 0);
        }
    }

    fn take(&self, into: &mut SeriesCounts, from: &mut SeriesCounts) {
        self.sized(into);
        self.sized(from);
        for (at, group) in self.groups.iter().enumerate() {
            into.tables[at].take(&mut from.tables[at], &group.empty, self.most, KEPT);
            into.refused[at] += std::mem::take(&mut from.refused[at]);
        }
        for (name, theirs) in std::mem::take(&mut from.deployments) {
            if into.deployments.len() >= self.most && !into.deployments.contains_key(&name) {
                continue;
            }
            into.deployments.entry(name).or_default().take(theirs);
        }
    }

    /// The series of one metric.
    fn family(
        &self,
        counts: &SeriesCounts,
        lines: &[&SeriesRow],
        group: usize,
        meter: usize,
    ) -> MetricFamily {
        let (own, is_tools) = (&self.groups[group], self.tools && group == 0);
        let series = lines.iter().filter_map(|line| {
            let covered = || {
                let deployment = values(&line.key).next().and_then(|name| counts.deployments.get(name));
                // A tool with errors or durations was called, so its call count is unknown rather than 0.
                let is_told = || line.cells[1..].iter().any(|cell| !cell.is_nothing());
                deployment.is_some_and(|deployment| deployment.shows[meter]) && (meter > 0 || !is_told())
            };
            let nothing = line.cells[meter].is_nothing();
            let value = match &line.cells[meter] {
                SeriesValue::Sum(sum) => MetricValue::Number(sum.get()),
                SeriesValue::Last(last) => MetricValue::Number(last.as_ref()?.1),
                SeriesValue::Values(values) => MetricValue::Histogram((**values.as_ref()?).clone()),
            };
            if nothing && is_tools && !covered() {
                return None;
            }
            let names = own.labels.iter().map(|(name, _)| name);
            let labels = names.zip(values(&line.key)).filter(|(_, value)| !value.is_empty());
            let labels = labels.map(|(name, value)| MetricLabel { name: name.clone(), value: value.into() });
            let exemplar = line.exemplar.as_deref().filter(|_| !nothing).cloned();
            Some(Series { labels: labels.collect(), value, exemplar })
        });
        let meter = &own.meters[meter];
        MetricFamily {
            name: meter.name.clone(),
            help: meter.help.clone(),
            unit: meter.unit,
            kind: meter.kind,
            series: series.collect(),
        }
    }

    /// Builds a family with one series per metric name.
    fn by_metric(&self, metric: &MetricInfo, number: impl Fn(usize) -> u64) -> MetricFamily {
        let series = self.groups.iter().enumerate().flat_map(|(at, group)| {
            let number = number(at);
            let series = move |name: &Arc<str>| Series {
                labels: vec![MetricLabel { name: "metric".into(), value: name.clone() }],
                value: MetricValue::Number(number as f64),
                exemplar: None,
            };
            // Metrics with the same labels share their series.
            group.meters.iter().take(1).map(move |meter| series(&meter.name))
        });
        metric.with(series.collect())
    }
}

/// Returns the tool metrics from this stage's saved state.
///
/// `None` if the stage does not count tools, or if its input was filtered and so may lack calls.
pub fn saved_tools(saved: &Json) -> Option<MetricsSnapshot> {
    if saved["sifted"] == true {
        return None;
    }
    let groups = vec![tool_metrics::group()];
    saved["groups"].get(groups[0].shape())?;
    let tools = Metrics {
        groups,
        tools: true,
        own: Vec::new(),
        most: usize::MAX,
        idle: Nanos::MAX,
        every: Nanos::MAX,
        sifted: AtomicBool::default(),
    };
    Some(tools.snapshot(&tools.start(Some(saved))))
}

impl Aggregator for Metrics {
    type Part = SeriesCounts;
    type Total = SeriesCounts;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        self.sifted.store(input.sifted, Ordering::Relaxed);
        let has = |field| input.get(field).is_some();
        if self.tools && !has(Field::TOOL_CALL) && !has(Field::TOOL_ERROR) {
            let help = match self.own.is_empty() {
                true => "put the stage `extract: tools` before it",
                false => "put the stage `extract: tools` before it, or write `tools: false`",
            };
            let message = "no event has tool fields here";
            diags.error(settings.range(), message, "counts nothing", Some(help.to_owned()));
        }
        for (at, meter) in self.own.iter().enumerate() {
            meter.check(at, input, settings, diags);
        }
        let mut output = Schema::default();
        let always = [Field::TIMESTAMP, Field::MESSAGE, Field::ID, Field::EVENT_KIND];
        always.into_iter().for_each(|field| output.set_known(field, Presence::Always, KIND.name));
        for (_, label) in self.groups.iter().flat_map(|group| &group.labels) {
            output.set(*label, FieldType::Text, Presence::Maybe, KIND.name);
        }
        output.open = true;
        output
    }

    fn makes_metrics(&self) -> bool {
        true
    }

    fn pushdown_hint(&self, _input: &Schema, made_by: StageLiterals<'_>) -> PushdownHint {
        if !self.own.is_empty() {
            return PushdownHint::Opaque("it counts every event");
        }
        // Only `extract` sets the fields that are counted here.
        let tools = made_by("extract");
        PushdownHint::Drops(tools.ok_or_else(|| "the required literals of `extract` are unknown".to_owned()))
    }

    fn absorb(&self, part: &mut SeriesCounts, batch: &Batch) {
        self.sized(part);
        for (at, group) in self.groups.iter().enumerate() {
            part.refused[at] += group.absorb(&mut part.tables[at], batch);
        }
        tool_metrics::look(batch, |name, found| {
            let name = std::str::from_utf8(cut(name.as_bytes())).unwrap_or_default();
            match part.deployments.get_mut(name) {
                Some(known) => known.take(found),
                None => drop(part.deployments.insert(name.into(), found)),
            }
        });
    }

    fn merge(&self, into: &mut SeriesCounts, from: &mut SeriesCounts) {
        self.take(into, from);
    }

    fn start(&self, saved: Option<&Json>) -> SeriesCounts {
        let mut counts = SeriesCounts::default();
        self.sized(&mut counts);
        let Some(saved) = saved.filter(|saved| saved["version"] == VERSION) else { return counts };
        for (at, group) in self.groups.iter().enumerate() {
            let found = &saved["groups"][group.shape()];
            match SeriesTable::from_json(found, &group.empty) {
                Some(table) => {
                    counts.tables[at] = table;
                    counts.refused[at] = found["refused"].as_u64().unwrap_or(0);
                }
                None => {
                    let name = &group.meters[0].name;
                    tracing::warn!(metric = %name, "metric is new or its definition changed: starting at 0");
                }
            }
        }
        for (name, known) in saved["deployments"].as_object().into_iter().flatten() {
            counts.deployments.insert(name.as_str().into(), DeploymentTools::from_json(known));
        }
        counts
    }

    fn add(&self, total: &mut SeriesCounts, mut part: SeriesCounts) {
        self.take(total, &mut part);
    }

    fn take_due(&self, total: &mut SeriesCounts, clock: &Watermark<'_>) -> Vec<EmittedEvent> {
        let due = clock.now.div_euclid(self.every).saturating_mul(self.every);
        let time = if clock.ended { clock.now } else { due };
        if time <= total.made {
            return Vec::new();
        }
        // Skip the first interval, because a new run has not caught up yet. Emit the final values only once.
        let made = if clock.ended { Nanos::MAX } else { time };
        let first = std::mem::replace(&mut total.made, made) == NO_TIME && !clock.ended;
        if first { Vec::new() } else { events::of(&self.snapshot(total), time) }
    }

    fn tidy(&self, total: &mut SeriesCounts, now: Nanos) -> bool {
        // A timestamp far in the future would freeze a gauge until then.
        total.tables.iter_mut().for_each(|table| table.end_at(now));
        // A deployment restored from the last run may still be read, so start its idle timer here.
        total.deployments.values_mut().filter(|one| one.read == NO_TIME).for_each(|one| one.read = now);
        let before = total.deployments.len();
        total.deployments.retain(|_, one| now.saturating_sub(one.read) < self.idle);
        if total.deployments.len() == before {
            return false;
        }
        for (group, table) in self.groups.iter().zip(&mut total.tables) {
            let Some(label) = group.deployment else { continue };
            table.retain(|key| {
                let name = values(key).nth(label).unwrap_or_default();
                name == OTHER || total.deployments.contains_key(name)
            });
        }
        true
    }

    fn save(&self, total: &SeriesCounts) -> Json {
        let mut groups = serde_json::Map::new();
        for (at, group) in self.groups.iter().enumerate() {
            let mut table = total.tables[at].to_json();
            table["refused"] = total.refused[at].into();
            groups.insert(group.shape(), table);
        }
        let deployments = total.deployments.iter().map(|(name, one)| (name.to_string(), one.to_json()));
        let deployments: serde_json::Map<String, Json> = deployments.collect();
        let sifted = self.sifted.load(Ordering::Relaxed);
        json!({ "version": VERSION, "groups": groups, "deployments": deployments, "sifted": sifted })
    }

    fn snapshot(&self, total: &SeriesCounts) -> MetricsSnapshot {
        let mut families = Vec::new();
        for (at, group) in self.groups.iter().enumerate() {
            let mut lines: Vec<&SeriesRow> = total.tables[at].lines.iter().collect();
            lines.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            families.extend((0..group.meters.len()).map(|meter| self.family(total, &lines, at, meter)));
        }
        if self.tools {
            let lines = total.tables[0].lines.iter().map(|line| {
                let mut values = values(&line.key);
                (values.next().unwrap_or_default(), values.next().unwrap_or_default())
            });
            families.extend(tool_metrics::in_flight(
                total.deployments.iter().map(|(name, one)| (&**name, one)),
                lines,
            ));
            let series = total.deployments.iter().flat_map(|(name, one)| {
                SIGNALS.iter().zip(one.shows).map(|(signal, shows)| Series {
                    labels: vec![
                        MetricLabel { name: "deployment".into(), value: name.clone() },
                        MetricLabel::new("signal", signal),
                    ],
                    value: MetricValue::Number(f64::from(u8::from(shows))),
                    exemplar: None,
                })
            });
            families.push(const { known("mcpp_extract_coverage") }.with(series.collect()));
        }
        let overflow = const { known("mcpp_metrics_overflow_total") };
        families.push(self.by_metric(overflow, |at| total.tables[at].over));
        let refused = const { known("mcpp_metrics_refused_total") };
        families.push(self.by_metric(refused, |at| total.refused[at]));
        MetricsSnapshot { families }
    }
}

#[cfg(test)]
mod tests;
