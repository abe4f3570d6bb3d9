//! Emits the saved windows that no stage continues, because its settings have changed or it was removed.
//!
//! The saved state describes itself: its fingerprint has the windows, accumulators and groups, and `fields` the outputs.

use regex::Regex;
use serde_json::Value as Json;
use serde_json::value::RawValue;

use super::settings::{AggregateSettings, new_aggregate};
use super::window::WindowKind;
use super::{AggregateFunction, OpenWindows};
use crate::base::event::Nanos;
use crate::pipeline::stages::aggregator::{EmittedEvent, parse_saved};

/// For a state without `fields`: the function that shows each accumulator.
const FUNCTIONS: [(&str, &str); 9] = [
    ("Count", "count"),
    ("Sum", "sum"),
    ("Least", "min"),
    ("Greatest", "max"),
    ("First", "first"),
    ("Last", "last"),
    ("Different", "distinct"),
    ("Often", "top10"),
    ("Percentiles", "p95"),
];

/// The results of all windows in a saved total, as the settings that counted them define them. The total of another
/// aggregator has none.
pub fn close_saved_windows(saved: &RawValue) -> Vec<EmittedEvent> {
    let saved = parse_saved(saved);
    close(&saved).unwrap_or_else(|| {
        if let Some(events) = saved["events"].as_u64().filter(|events| *events > 0) {
            tracing::error!(
                "cannot read the saved windows of `aggregate`; their {events} events are in no result"
            );
        }
        Vec::new()
    })
}

fn close(saved: &Json) -> Option<Vec<EmittedEvent>> {
    let parts =
        Regex::new(r"^\w+ \{ (.*?) \} \[(.*?)\] of \[(.*)\] by \[.*?\] (?:None|Some\((.*)\))$").ok()?;
    let parts = parts.captures(saved["shape"].as_str()?)?;
    let by: Json =
        parts.get(4).map_or(Some(Json::Null), |names| serde_json::from_str(names.as_str()).ok())?;
    let settings: AggregateSettings = serde_json::from_value(serde_json::json!({ "by": by })).ok()?;
    let columns = match saved["fields"].as_object() {
        Some(fields) => {
            let parse = |(name, text): (&String, &Json)| AggregateFunction::parse(name, text.as_str()?).ok();
            fields.iter().map(parse).collect::<Option<_>>()?
        }
        None => columns_for(&parts[2], &parts[3])?,
    };

    let stage = new_aggregate(settings, window_kind(&parts[1])?, columns);
    let mut total: OpenWindows = stage.read_saved(saved)?;
    let mut results = stage.take_corrections(&mut total);
    let open = total.windows.close(&stage.rules, Nanos::MAX, false, &mut total.closed);
    for (key, window) in open {
        let mut result = stage.event(&key, &window, None);
        // The new settings may have a window of the same time and group, which needs another id.
        result.name += &format!("/before {}", total.late_emissions + 1);
        results.push(result);
    }
    Some(results)
}

/// Reads `length: 2, every: 1` or `pause: 3`.
fn window_kind(text: &str) -> Option<WindowKind> {
    let numbers =
        text.split(", ").map(|member| member.split_once(": ")?.1.parse().ok().filter(|time| *time > 0));
    match numbers.collect::<Option<Vec<Nanos>>>()?[..] {
        [length, every] => Some(WindowKind::Grid { length, every }),
        [pause] => Some(WindowKind::Session { pause }),
        _ => None,
    }
}

/// One output for each accumulator, named after its function and input: `sum_bytes`.
fn columns_for(accumulators: &str, inputs: &str) -> Option<Vec<AggregateFunction>> {
    let input = Regex::new(r#"None|Some\(\(.*?, "(.*?)"\)\)"#).ok()?;
    let mut columns = Vec::new();
    for (accumulator, input) in accumulators.split(", ").zip(input.captures_iter(inputs)) {
        let (_, function) = FUNCTIONS.iter().find(|(name, _)| *name == accumulator)?;
        let (name, text) = match input.get(1).map(|field| field.as_str()) {
            Some(field) => {
                (format!("{function}_{}", field.replace('.', "_")), format!("{function}({field})"))
            }
            None => ((*function).to_owned(), (*function).to_owned()),
        };
        columns.push(AggregateFunction::parse(&name, &text).ok()?);
    }
    Some(columns)
}
