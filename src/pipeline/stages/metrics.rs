//! `metrics`: counts events for metrics sinks. Other sinks periodically receive one event per label set.
//!
//! * The engine counts each event exactly once and restores the values after a restart; see
//!   [`aggregator`](super::aggregator).
//! * Cardinality and label length are bounded, and the series of removed or idle deployments expire.
//! * Unknown values are omitted instead of reported as 0; see [`tool_metrics`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use serde::Deserialize;
use serde_json::Value as Json;
use serde_json::value::{RawValue, to_raw_value};

use super::StageKind;
use super::aggregator::{Aggregator, EmitEvents, ExistingContainers, Watermark, parse_saved};
use crate::base::config::{Diags, Settings};
use crate::base::event::reducer::Reducer;
use crate::base::event::{
    Batch, CallSignal, Field, FieldDemand, FieldType, NO_TIME, Nanos, Presence, Schema, ServerId,
};
use crate::base::metrics::catalog::{MetricInfo, lookup};
use crate::base::metrics::{CustomMetric, MetricFamily, MetricLabel, MetricValue, MetricsSnapshot, Series};
use crate::base::sorting::IntoMap as _;
use crate::base::text::json_yaml::object;
use crate::mcp::calls::conversation::{RelayCounts, for_each_relay_line};
use crate::mcp::calls::counts::{Merge as _, OTHER};
use crate::mcp::calls::periods::REMOVED_RETENTION;
use crate::pipeline::skipping::{PushdownHint, StageLiterals};
use crate::pipeline::stages::watch::{StepList, Steps};

mod definition;
mod deployment_labels;
mod events;
mod relay_metrics;
mod series;
mod settings;
mod tool_metrics;

use definition::{LabelSet, deployment_of};
pub(super) use definition::{MAX_VALUE_BYTES, truncate};
use deployment_labels::DeploymentLabels;
use series::{SeriesRow, SeriesTable, SeriesValue, values};
use settings::{MeterSettings, MetricsSettings};
use tool_metrics::{DeploymentTools, NEEDED_SIGNALS, SIGNALS};

/// `metrics`
pub const KIND: StageKind = StageKind {
    name: "metrics",
    summary: "counts events and tool calls for metrics sinks",
    schema: || schemars::schema_for!(MetricsSettings),
    build: settings::build,
};

/// Maximum number of series rows that a lane keeps allocated for the next batch.
const MAX_REUSED_ROWS: usize = 1_000;

/// Format version of the saved state.
const VERSION: u64 = 1;

/// The stage.
#[derive(Debug)]
pub struct Metrics {
    groups: Vec<LabelSet>,
    /// Whether the first group contains the tool metrics.
    tools: bool,
    labels: DeploymentLabels,
    custom: Vec<MeterSettings>,
    steps: Steps,
    /// Maximum number of series per metric.
    max_series: usize,
    /// How long an idle deployment's series are kept.
    idle: Nanos,
    /// Interval at which an event sink receives the values.
    every: Nanos,
    /// Whether an earlier stage drops events. Copied from the [`Schema`] during `check`.
    filtered: AtomicBool,
}

/// The values of all series.
#[derive(Debug)]
pub struct SeriesCounts {
    /// One for each group.
    tables: Vec<SeriesTable>,
    /// By the [key](ServerId::to_key) of the deployment.
    deployments: BTreeMap<Arc<str>, DeploymentTools>,
    /// The same for the deployments with a relay.
    relayed: BTreeMap<Arc<str>, RelayCounts>,
    /// Number of non-numeric or negative values per group.
    rejected: Vec<u64>,
    /// When events were last emitted; [`NO_TIME`] in a new run.
    last_emitted: Nanos,
}

impl Default for SeriesCounts {
    fn default() -> SeriesCounts {
        SeriesCounts {
            tables: Vec::new(),
            deployments: BTreeMap::new(),
            relayed: BTreeMap::new(),
            rejected: Vec::new(),
            last_emitted: NO_TIME,
        }
    }
}

impl Metrics {
    fn ensure_tables(&self, counts: &mut SeriesCounts) {
        if counts.tables.len() < self.groups.len() {
            counts.tables.resize_with(self.groups.len(), SeriesTable::default);
            counts.rejected.resize(self.groups.len(), 0);
        }
    }

    fn merge_counts(&self, into: &mut SeriesCounts, from: &mut SeriesCounts) {
        self.ensure_tables(into);
        self.ensure_tables(from);
        for (at, group) in self.groups.iter().enumerate() {
            into.tables[at].merge(&mut from.tables[at], &group.empty, self.max_series, MAX_REUSED_ROWS);
            into.rejected[at] += std::mem::take(&mut from.rejected[at]);
        }
        for (name, theirs) in std::mem::take(&mut from.deployments) {
            if into.deployments.len() >= self.max_series && !into.deployments.contains_key(&name) {
                continue;
            }
            into.deployments.entry(name).or_default().merge(theirs);
        }
        for (name, theirs) in std::mem::take(&mut from.relayed) {
            if into.deployments.contains_key(&name) {
                into.relayed.entry(name).or_default().merge(theirs);
            }
        }
    }

    /// The series of one metric.
    fn family(&self, counts: &SeriesCounts, rows: &[&SeriesRow], group: usize, meter: usize) -> MetricFamily {
        let (label_set, is_tools) = (&self.groups[group], self.tools && group == 0);
        let series = rows.iter().filter_map(|row| {
            let covered = || {
                let deployment = values(&row.key).next().and_then(|name| counts.deployments.get(name));
                // A tool with errors or durations was called, so its call count is unknown rather than 0.
                let has_other_signals = || row.cells[1..].iter().any(|cell| !cell.is_empty());
                deployment.is_some_and(|deployment| deployment.covered[NEEDED_SIGNALS[meter]])
                    && (meter > 0 || !has_other_signals())
            };
            let is_empty = row.cells[meter].is_empty();
            let value = match &row.cells[meter] {
                SeriesValue::Sum(sum) => MetricValue::Number(sum.get()),
                SeriesValue::Last(last) => MetricValue::Number(last.as_ref()?.1),
                SeriesValue::Values(values) => MetricValue::Histogram((**values.as_ref()?).clone()),
            };
            if is_empty && is_tools && !covered() {
                return None;
            }
            let names = label_set.labels.iter().map(|(name, _)| name);
            let labels = names.zip(values(&row.key)).filter(|(_, value)| !value.is_empty());
            let labels = labels.map(|(name, value)| MetricLabel { name: name.clone(), value: value.into() });
            let exemplar = row.exemplar.as_deref().filter(|_| !is_empty).cloned();
            Some(Series { labels: labels.collect(), value, exemplar })
        });
        let meter = &label_set.metrics[meter];
        MetricFamily {
            name: meter.name.clone(),
            help: meter.help.clone(),
            unit: meter.unit,
            kind: meter.kind,
            series: series.collect(),
        }
    }

    /// Inserts each deployment's labels after the label `deployment` of a tool metric.
    fn add_deployment_labels(&self, counts: &SeriesCounts, family: &mut MetricFamily) {
        for series in &mut family.series {
            if let Some(deployment) = series.label("deployment").and_then(|name| counts.deployments.get(name))
            {
                series.labels.splice(1..1, self.labels.to_labels(&deployment.labels));
            }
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
            group.metrics.iter().take(1).map(move |meter| series(&meter.name))
        });
        metric.with_series(series.collect())
    }
}

/// Replaces the key of a series' deployment, in one of the labels `names`, with the bare name and labels for its scope.
fn split_scope(series: &mut Series, names: &BTreeSet<&str>) {
    let Some(at) = series.labels.iter().position(|label| names.contains(&*label.name)) else { return };
    let id = ServerId::from(&*series.labels[at].value);
    for (name, value) in id.scope_labels() {
        series.labels[at].value = id.name.as_str().into();
        match series.label(name) {
            Some(own) if own == value => {}
            // The series must stay distinct beside a label of the user's.
            Some(_) => series.labels.push(MetricLabel::new(&format!("mcpp_{name}"), value)),
            None => series.labels.push(MetricLabel::new(name, value)),
        }
    }
}

/// The small parts of this stage's saved state.
#[derive(Deserialize)]
struct SavedOutline {
    groups: BTreeMap<String, serde::de::IgnoredAny>,
    deployments: BTreeMap<String, Json>,
    #[serde(default)]
    sifted: bool,
}

impl SavedOutline {
    /// `None` for another aggregator's state, or if the input was filtered.
    fn read(saved: &RawValue) -> Option<SavedOutline> {
        serde_json::from_str(saved.get()).ok().filter(|outline: &SavedOutline| !outline.sifted)
    }
}

/// Returns the tool metrics from this stage's saved state.
///
/// `None` if the stage does not count tools, or if its input was filtered and so may lack calls. Namesakes on several
/// container engines are limited to those whose container id passes `is_wanted`.
pub fn saved_tools(saved: &RawValue, is_wanted: impl Fn(&str) -> bool) -> Option<MetricsSnapshot> {
    let groups = vec![tool_metrics::group()];
    SavedOutline::read(saved)?.groups.get(&groups[0].fingerprint())?;
    let tools = Metrics {
        groups,
        tools: true,
        labels: DeploymentLabels::default(),
        custom: Vec::new(),
        steps: Steps::default(),
        max_series: usize::MAX,
        idle: Nanos::MAX,
        every: Nanos::MAX,
        filtered: AtomicBool::default(),
    };
    let mut counts = tools.restore(Some(saved));
    let mut uses = BTreeMap::<String, usize>::new();
    counts.deployments.keys().for_each(|key| *uses.entry(ServerId::from(&**key).name).or_default() += 1);
    let is_other = |key: &str, one: &DeploymentTools| {
        uses[&ServerId::from(key).name] > 1 && one.container_id().is_some_and(|id| !is_wanted(id))
    };
    let others = counts.deployments.extract_if(.., |key, one| is_other(key, one)).into_map();
    counts.relayed.retain(|key, _| !others.contains_key(key));
    counts.tables[0].retain(|key| values(key).next().is_none_or(|key| !others.contains_key(key)));
    Some(tools.snapshot(&counts))
}

/// Returns the templates whose one-call containers this stage's saved state has counted.
pub fn saved_templates(saved: &RawValue) -> impl Iterator<Item = String> + use<> {
    let all = SavedOutline::read(saved).into_iter().flat_map(|outline| outline.deployments);
    all.filter(|(name, one)| DeploymentTools::from_json(name, one).is_one_call)
        .map(|(key, _)| ServerId::from(key).name)
}

impl Reducer for Metrics {
    type Delta = SeriesCounts;

    fn absorb(&self, delta: &mut SeriesCounts, batch: &Batch) {
        self.steps.observe(batch);
        self.ensure_tables(delta);
        for (at, group) in self.groups.iter().enumerate() {
            delta.rejected[at] += group.absorb(&mut delta.tables[at], batch);
        }
        if self.tools {
            let mut by_origin = BTreeMap::<_, RelayCounts>::new();
            for_each_relay_line(batch, |line| {
                by_origin.entry(batch.rows[line.index].origin).or_default().add(&line)
            });
            for (origin, counts) in by_origin {
                delta.relayed.entry(deployment_of(batch, origin.into()).into()).or_default().merge(counts);
            }
        }
        tool_metrics::for_each_deployment(batch, &self.labels, |name, found| {
            match delta.deployments.get_mut(name) {
                Some(known) => known.merge(found),
                None => drop(delta.deployments.insert(name.into(), found)),
            }
        });
    }

    fn merge(&self, into: &mut SeriesCounts, from: &mut SeriesCounts) {
        self.merge_counts(into, from);
    }
}

impl Aggregator for Metrics {
    type Total = SeriesCounts;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        self.filtered.store(input.filtered, Ordering::Relaxed);
        let has = |field| input.get(field).is_some();
        if self.tools && !has(Field::TOOL_CALL) && !has(Field::TOOL_ERROR) {
            let help = match self.custom.is_empty() {
                true => "put the stage `extract: tools` before it",
                false => "put the stage `extract: tools` before it, or write `tools: false`",
            };
            let message = "no event has tool fields here";
            diags.error(settings.range(), message, "counts nothing", Some(help.to_owned()));
        }
        for (at, meter) in self.custom.iter().enumerate() {
            meter.check(at, input, settings, diags);
        }
        let mut output = Schema::default();
        let always = [Field::TIMESTAMP, Field::MESSAGE, Field::ID, Field::EVENT_KIND];
        always.into_iter().for_each(|field| output.set_known(field, Presence::Always, KIND.name));
        for (_, label) in self.groups.iter().flat_map(|group| &group.labels) {
            output.set(*label, FieldType::Text, Presence::Maybe, KIND.name);
        }
        if self.tools {
            output.set(Field::TEMPLATE, FieldType::Text, Presence::Maybe, KIND.name);
        }
        output.open = true;
        output
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        for (at, meter) in self.custom.iter().enumerate() {
            self.steps.add(meter.watch(at, list));
        }
    }

    fn demand(&self) -> FieldDemand {
        let labels = self.groups.iter().flat_map(|group| &group.labels).map(|(_, field)| *field);
        if self.custom.is_empty() { FieldDemand::only(labels) } else { FieldDemand::all() }
    }

    fn emits_metrics(&self) -> bool {
        true
    }

    fn custom_metrics(&self) -> Vec<CustomMetric> {
        let describe = |group: &LabelSet| CustomMetric {
            name: group.metrics[0].name.clone(),
            kind: group.metrics[0].kind,
            labels: group.labels.iter().map(|(name, _)| name.to_string()).collect(),
        };
        self.groups.iter().skip(usize::from(self.tools)).map(describe).collect()
    }

    fn pushdown_hint(&self, _input: &Schema, stage_literals: StageLiterals<'_>) -> PushdownHint {
        if !self.custom.is_empty() {
            return PushdownHint::Opaque("it counts every event");
        }
        // Only `extract` sets the fields that are counted here.
        let tools = stage_literals("extract");
        PushdownHint::Drops(tools.ok_or_else(|| "the required literals of `extract` are unknown".to_owned()))
    }

    fn restore(&self, saved: Option<&RawValue>) -> SeriesCounts {
        let mut counts = SeriesCounts::default();
        self.ensure_tables(&mut counts);
        let Some(saved) = saved.map(parse_saved).filter(|saved| saved["version"] == VERSION) else {
            return counts;
        };
        for (at, group) in self.groups.iter().enumerate() {
            let found = &saved["groups"][group.fingerprint()];
            match SeriesTable::from_json(found, &group.empty) {
                Some(table) => {
                    counts.tables[at] = table;
                    counts.rejected[at] = found["refused"].as_u64().unwrap_or(0);
                }
                None => {
                    let name = &group.metrics[0].name;
                    tracing::warn!(metric = %name, "metric is new or its definition changed: starting at 0");
                }
            }
        }
        for (name, known) in saved["deployments"].as_object().into_iter().flatten() {
            counts.deployments.insert(name.as_str().into(), DeploymentTools::from_json(name, known));
        }
        for (name, known) in saved["relayed"].as_object().into_iter().flatten() {
            counts
                .relayed
                .extend(RelayCounts::deserialize(known).ok().map(|known| (name.as_str().into(), known)));
        }
        counts
    }

    fn add(&self, total: &mut SeriesCounts, mut delta: SeriesCounts) {
        self.merge_counts(total, &mut delta);
    }

    fn take_due(&self, total: &mut SeriesCounts, watermark: &Watermark<'_>, emit: EmitEvents<'_>) {
        let due = watermark.now.div_euclid(self.every).saturating_mul(self.every);
        let time = if watermark.ended { watermark.now } else { due };
        if time <= total.last_emitted {
            return;
        }
        // Skip the first interval, because a new run has not caught up yet. Emit the final values only once.
        let emitted_at = if watermark.ended { Nanos::MAX } else { time };
        let first = std::mem::replace(&mut total.last_emitted, emitted_at) == NO_TIME && !watermark.ended;
        if !first {
            emit(events::from_snapshot(&self.snapshot(total), time));
        }
    }

    fn expire(&self, total: &mut SeriesCounts, now: Nanos, existing: &ExistingContainers) -> bool {
        // A timestamp far in the future would freeze a gauge until then.
        total.tables.iter_mut().for_each(|table| table.clamp_gauge_times(now));
        let before = total.deployments.len();
        total.deployments.retain(|_, one| {
            one.replicas.retain(|_, calls| !calls.is_empty());
            let exists = one.container_id().map(|id| existing.contains(id));
            // A deployment restored from the last run may still be read, so its idle timer starts here too.
            if one.idle_since == NO_TIME || exists == Some(true) {
                one.idle_since = now;
            }
            let limit = if exists == Some(false) { self.idle.min(REMOVED_RETENTION) } else { self.idle };
            exists == Some(true) || now.saturating_sub(one.idle_since) < limit
        });
        if total.deployments.len() == before {
            return false;
        }
        total.relayed.retain(|name, _| total.deployments.contains_key(name));
        for (group, table) in self.groups.iter().zip(&mut total.tables) {
            let Some(label) = group.deployment else { continue };
            table.retain(|key| {
                let name = values(key).nth(label).unwrap_or_default();
                name == OTHER || total.deployments.contains_key(name)
            });
        }
        true
    }

    fn save(&self, total: &SeriesCounts) -> Box<RawValue> {
        let groups = self.groups.iter().enumerate();
        let groups =
            groups.map(|(at, group)| (group.fingerprint(), total.tables[at].to_json(total.rejected[at])));
        let deployments = total.deployments.iter().map(|(name, one)| (&**name, one.to_json()));
        let saved = object! {
            version: VERSION,
            groups: groups.into_map(),
            deployments: deployments.into_map(),
            relayed: total.relayed.iter().map(|(name, counts)| (&**name, counts)).into_map(),
            sifted: self.filtered.load(Ordering::Relaxed),
        };
        to_raw_value(&saved).expect("all map keys are texts")
    }

    fn snapshot(&self, total: &SeriesCounts) -> MetricsSnapshot {
        let mut families = Vec::new();
        for (at, group) in self.groups.iter().enumerate() {
            let mut rows: Vec<&SeriesRow> = total.tables[at].rows.iter().collect();
            rows.sort_unstable_by(|a, b| a.key.cmp(&b.key));
            families.extend((0..group.metrics.len()).map(|meter| self.family(total, &rows, at, meter)));
        }
        if self.tools {
            let rows = total.tables[0].rows.iter().map(|row| {
                let mut values = values(&row.key);
                (values.next().unwrap_or_default(), values.next().unwrap_or_default())
            });
            let mut in_flight =
                tool_metrics::in_flight(total.deployments.iter().map(|(name, one)| (&**name, one)), rows);
            let mut relayed = relay_metrics::families(&total.relayed);
            for family in
                families.iter_mut().take(NEEDED_SIGNALS.len()).chain(&mut in_flight).chain(&mut relayed)
            {
                self.add_deployment_labels(total, family);
            }
            families.extend(in_flight.into_iter().chain(relayed));
            let series = total.deployments.iter().flat_map(|(name, one)| {
                SIGNALS.iter().zip(CallSignal::ALL).map(|(label, signal)| Series {
                    labels: vec![
                        MetricLabel { name: "deployment".into(), value: name.clone() },
                        MetricLabel::new("signal", label),
                    ],
                    value: MetricValue::Number(f64::from(u8::from(one.covered[signal]))),
                    exemplar: None,
                })
            });
            families.push(const { lookup("mcpp_extract_coverage") }.with_series(series.collect()));
        }
        let custom = self.groups.iter().filter_map(|group| Some(&*group.labels[group.deployment?].0));
        let names: BTreeSet<&str> = custom.chain(["deployment"]).collect();
        families
            .iter_mut()
            .flat_map(|family| &mut family.series)
            .for_each(|series| split_scope(series, &names));
        let overflow = const { lookup("mcpp_metrics_overflow_total") };
        families.push(self.by_metric(overflow, |at| total.tables[at].overflowed));
        let refused = const { lookup("mcpp_metrics_refused_total") };
        families.push(self.by_metric(refused, |at| total.rejected[at]));
        MetricsSnapshot { families }
    }
}

#[cfg(test)]
mod tests;
