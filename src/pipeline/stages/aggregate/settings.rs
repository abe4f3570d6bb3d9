//! Parses and validates the settings of `aggregate`.

use std::collections::BTreeMap;
use std::time::Duration;

use schemars::JsonSchema;
use serde::Deserialize;

use super::Aggregate;
use super::function::AggregateFunction;
use super::group_key::{GroupKey, OVERFLOW_VALUE};
use super::late_events::LatenessBounds;
use super::window::{WindowKind, WindowRules};
use crate::base::config::units::Interval;
use crate::base::config::{Diags, Settings};
use crate::base::event::{DAY, Field, Nanos, nanos};
use crate::pipeline::expr::field_refs::FieldNames;
use crate::pipeline::stages::Stage;
use crate::pipeline::stages::watch::Steps;

/// Maximum window length in nanoseconds.
const MAX_WINDOW: Nanos = 3650 * DAY;

/// Maximum number of windows that one event can belong to.
const MAX_OVERLAP: i64 = 1_440;

/// Aggregates events into one event per time window and group. Put it in the `stages:` of a sink. In each result, `timestamp`
/// is the start of the window, `window.end` its end, and `message` a summary. If a value is not exact, `window.estimates`
/// lists its name.
///
/// Windows follow the events' own times, so reading the logs again gives the same numbers. They survive restarts, and each
/// event is counted once. A window closes once everything before its end has been read. A run with `--once` closes all
/// windows or, with a data directory, those that have ended by the clock.
///
/// An event that arrives after its window has closed is counted in a second result for that window, which has `late: true`.
/// Add the two for the window's total, or choose another policy with `late`.
///
/// If you change the windows, groups or functions, mcpp emits the open windows with what they have counted.
///
/// | function | gives |
/// |---|---|
/// | `count`, `count(FIELD)` | number of events; number of events that have the field |
/// | `rate`, `rate(FIELD)` | the same per second |
/// | `sum(FIELD)`, `avg(FIELD)`, `min(FIELD)`, `max(FIELD)` | sum, mean, minimum and maximum of the numeric values |
/// | `first(FIELD)`, `last(FIELD)` | the value in the first or last event that has the field |
/// | `stddev(FIELD)` | the standard deviation of the numeric values, as of a sample |
/// | `list(FIELD)` | the first 100 values, in the order of their events; `window.estimates` names a list that was cut |
/// | `distinct(FIELD)` | number of distinct values: exact up to 512, then within about 2 % (HyperLogLog) |
/// | `top5(FIELD)` | the most frequent values and their counts: exact for up to 1000 distinct values |
/// | `p95(FIELD)`, any other percentile, `median(FIELD)` | exact up to 4096 values, then within 1 % (HDR histogram) |
///
/// Durations and sizes keep their type. A field with no input values is omitted.
///
/// Example:
/// `aggregate: { window: 1m, by: [deployment, tool.name], fields: { calls: count(tool.call), p95: p95(tool.duration) } }`.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(deny_unknown_fields)]
pub struct AggregateSettings {
    /// Window length. Windows start at multiples of `every` since 1970 in UTC.
    #[serde(default)]
    window: Option<Interval>,
    /// Interval between window starts. Windows overlap if it is shorter than `window`. It must divide `window` evenly
    /// and be at least 1/1440 of it. Default: the window length.
    #[serde(default)]
    every: Option<Interval>,
    /// Use session windows instead of `window`: a group's window closes after this period of inactivity.
    #[serde(default)]
    session: Option<Interval>,
    /// Field or fields to group by. By default all events form one group.
    #[serde(default)]
    by: Option<FieldNames>,
    /// Output fields and the functions that compute them. Default: `count: count`.
    #[serde(default = "count")]
    fields: BTreeMap<String, String>,
    /// How long a window stays open after its end, for events that lag behind others of their container or file.
    #[serde(default = "lateness")]
    lateness: Interval,
    /// How to handle late events: count them (`keep`, the default), discard them (`drop`), or forward them to another sink
    /// (`{ to: NAME }`).
    #[serde(default)]
    late: LatePolicy,
    /// How long a container or file may be idle before windows close without waiting for it.
    #[serde(default = "idle")]
    idle: Interval,
    /// Maximum number of groups per window or, with `session`, of groups open at once. Further groups are counted in
    /// one group whose values are all `__other__`.
    #[serde(default = "max_groups")]
    #[schemars(range(min = 1, max = 100000))]
    max_groups: usize,
}

/// How to handle late events.
#[derive(Deserialize, JsonSchema, Debug, Clone, PartialEq, Eq)]
#[serde(untagged)]
pub enum LatePolicy {
    /// `drop` or `keep`.
    Here(LateAction),
    /// Forward them to another sink.
    There(LateTarget),
}

/// How to handle late events at this sink.
#[derive(Deserialize, JsonSchema, Debug, Clone, Copy, PartialEq, Eq)]
#[serde(rename_all = "lowercase")]
pub enum LateAction {
    /// Discard them.
    Drop,
    /// Emit extra events with `late: true`, each summarizing the events that one closed window missed. A `filter` after
    /// this stage can separate them from the others.
    Keep,
}

/// The destination for late events.
#[derive(Deserialize, JsonSchema, Debug, Clone, PartialEq, Eq)]
#[serde(deny_unknown_fields)]
pub struct LateTarget {
    /// Name of another sink. It receives only the late events, unchanged, through its own `stages:`. If it is blocked
    /// and has no spool, reading pauses once 8 MiB are queued.
    to: String,
}

impl Default for LatePolicy {
    fn default() -> LatePolicy {
        LatePolicy::Here(LateAction::Keep)
    }
}

impl LatePolicy {
    /// Whether late events are emitted as extra aggregates.
    pub fn keeps(&self) -> bool {
        *self == LatePolicy::Here(LateAction::Keep)
    }

    /// Whether late events are forwarded to another sink.
    pub fn forwards(&self) -> bool {
        matches!(self, LatePolicy::There(_))
    }
}

fn count() -> BTreeMap<String, String> {
    [("count".to_owned(), "count".to_owned())].into()
}

fn lateness() -> Interval {
    Interval(Duration::from_secs(5))
}

fn idle() -> Interval {
    Interval(Duration::from_secs(10))
}

fn max_groups() -> usize {
    10_000
}

/// Builds the stage from its settings.
pub fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: AggregateSettings = settings.read(diags)?;
    let before = diags.findings.len();
    let shape = window_kind(&config, settings, diags);
    let mut columns = Vec::new();
    for (name, text) in &config.fields {
        let range = settings.range_at(&["fields", name]);
        match AggregateFunction::parse(name, text) {
            Ok(column) => columns.push(column),
            Err((message, help)) => diags.error(range.clone(), message, "this function", help),
        }
        let taken = config.by.as_ref().is_some_and(|by| by.as_slice().contains(name));
        if taken || Field::named(name).known().is_some() || super::RESERVED_FIELDS.contains(&name.as_str()) {
            let message = format!("`{name}` is already a field of the emitted events");
            diags.error(
                range,
                message,
                "name already in use",
                Some("choose another name for the computed field".into()),
            );
        }
    }
    if config.fields.is_empty() {
        diags.error(
            settings.range_at(&["fields"]),
            "no fields to compute",
            "empty",
            Some("write `count: count`".into()),
        );
    }
    let aggregate = new_aggregate(config, shape?, columns);
    (diags.findings.len() == before).then(|| Stage::Aggregator(Box::new(aggregate)))
}

/// Creates the stage from its settings, of which the windows and the fields have been read.
pub fn new_aggregate(
    config: AggregateSettings,
    kind: WindowKind,
    columns: Vec<AggregateFunction>,
) -> Aggregate {
    let by = GroupKey::new(config.by.as_ref().map(FieldNames::as_slice).unwrap_or_default());
    let overflow_key = by.filled_with(OVERFLOW_VALUE).into();
    let (lateness, idle) = (nanos(config.lateness.0), nanos(config.idle.0));
    let accumulators = super::accumulators_for(&columns);
    let rules = WindowRules {
        kind,
        accumulators: accumulators.iter().map(|(keep, _)| *keep).collect(),
        max_groups: config.max_groups.max(1),
        overflow_key,
    };
    let inputs = accumulators.into_iter().map(|(_, field)| field).collect();
    Aggregate {
        rules,
        by,
        names: config.by,
        steps: Steps::default(),
        columns,
        inputs,
        lateness,
        late: config.late,
        idle,
        bounds: LatenessBounds::default(),
    }
}

fn window_kind(config: &AggregateSettings, settings: &Settings<'_>, diags: &mut Diags) -> Option<WindowKind> {
    let mut reject = |key: &str, message: &str, help: &str| {
        diags.error(settings.range_at(&[key]), message, "here", Some(help.to_owned()));
        None
    };
    match (config.window, config.every, config.session) {
        (None, None, None) => {
            diags.error(
                settings.range(),
                "the window length is missing",
                "no `window`",
                Some("write `window: 1m`".into()),
            );
            None
        }
        (Some(_), _, Some(_)) => {
            reject("session", "`session` cannot be combined with `window`", "write `window` or `session`")
        }
        (None, Some(_), _) => reject("every", "`every` requires a fixed window length", "add `window`"),
        (None, None, Some(pause)) if nanos(pause.0) == 0 => {
            reject("session", "a timeout of 0 closes every session immediately", "write `session: 30s`")
        }
        (None, None, Some(pause)) => Some(WindowKind::Session { pause: nanos(pause.0) }),
        (Some(window), every, None) => {
            let (length, every) = (nanos(window.0), nanos(every.unwrap_or(window).0));
            if !(1_000_000..=MAX_WINDOW).contains(&length) {
                return reject("window", "`window` must be between 1ms and 3650d", "write `window: 1m`");
            }
            if every > 0 && length / every > MAX_OVERLAP {
                let help = format!("write at least a {MAX_OVERLAP}th of {window}");
                return reject("every", "an event would be in too many windows", &help);
            }
            if every == 0 || length % every != 0 {
                let help = format!("write a divisor of {window}, such as half of it");
                return reject("every", "`window` must be a multiple of `every`", &help);
            }
            Some(WindowKind::Grid { length, every })
        }
    }
}
