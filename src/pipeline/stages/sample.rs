//! `sample`: keeps a deterministic fraction of the events.
//!
//! * The choice is a hash of the event id or of a field. It does not depend on batches, lanes or restarts, and events
//!   with the same field value are kept or dropped together.
//! * Errors pass by default.

use xxhash_rust::xxh3::xxh3_64;

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, EventId, Field, Level, Schema, Value};
use crate::pipeline::expr::field_refs;
use crate::pipeline::stages::fields::keyed_state;
use crate::pipeline::stages::watch::{StepList, Steps};

use super::{Map, Stage, StageKind};

/// `sample`
pub const KIND: StageKind = StageKind {
    name: "sample",
    summary: "keeps a fraction of the events, the same ones in every run",
    schema: || schemars::schema_for!(SampleSettings),
    build,
};

/// Keeps a fraction of the events, the same ones in every run.
///
/// Example: `sample: { rate: 0.1, by: request_id }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SampleSettings {
    /// The fraction to keep, from 0 (none) to 1 (all).
    #[schemars(range(min = 0.0, max = 1.0))]
    rate: f64,
    /// The field to sample by, so that events with the same value are kept or dropped together. By default, and for
    /// events without the field, the event id is used.
    #[serde(default)]
    by: Option<String>,
    /// Whether errors (level ERROR and above, failed tool calls) always pass.
    #[serde(default = "crate::base::config::yes")]
    keep_errors: bool,
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: SampleSettings = settings.read(diags)?;
    if !(0.0..=1.0).contains(&config.rate) {
        let help = Some("write 0.1 for every tenth event".to_owned());
        diags.error(settings.range_at(&["rate"]), "`rate` must be between 0 and 1", "out of range", help);
        return None;
    }
    let by = config.by.map(|name| (Field::named(&name), name));
    Some(Stage::Map(Box::new(Sample {
        rate: config.rate,
        by,
        keep_errors: config.keep_errors,
        steps: Steps::default(),
    })))
}

struct Sample {
    rate: f64,
    by: Option<(Field, String)>,
    steps: Steps,
    keep_errors: bool,
}

impl Map for Sample {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        if let Some((_, name)) = &self.by {
            field_refs::check_field(name, settings.range_at(&["by"]), input, diags);
        }
        input.to_filtered()
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        if let Some((_, name)) = &self.by {
            self.steps = list.field(name, &["by"]);
        }
    }

    fn apply(&self, batch: &mut Batch) {
        self.steps.observe(batch);
        let mut scratch = Vec::new();
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() || self.keep_errors && is_error(batch, row) {
                continue;
            }
            scratch.clear();
            if let Some((field, _)) = &self.by {
                keyed_state::write_value(batch.value(row, *field), &mut scratch);
            }
            if scratch.is_empty() {
                scratch.extend_from_slice(&EventId::from_row(batch, &batch.rows[row]).0.to_le_bytes());
            }
            if !passes(xxh3_64(&scratch), self.rate) {
                batch.drop_row(row);
            }
        }
    }
}

fn is_error(batch: &Batch, row: usize) -> bool {
    batch.rows[row].level >= Some(Level::Error) || batch.value(row, Field::TOOL_ERROR) != Value::Missing
}

/// Whether a hash is in the lower `rate` of all hashes.
fn passes(hash: u64, rate: f64) -> bool {
    // 53 bits are exact in an f64, so 1 passes all and 0 none.
    ((hash >> 11) as f64) < rate * (1u64 << 53) as f64
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use serde_json::json;

    fn passed(settings: serde_json::Value, lines: &[String]) -> Vec<String> {
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let mut batch = json_batch(&lines);
        apply(&stage("sample", settings).unwrap(), &mut batch);
        alive(&batch)
    }

    #[test]
    fn sampling_is_deterministic_and_close_to_the_rate() {
        let lines: Vec<String> = (0..10_000).map(|n| format!(r#"{{"n":{n}}}"#)).collect();
        for (rate, low, high) in [(0.0, 0, 0), (0.1, 900, 1_100), (0.5, 4_800, 5_200), (1.0, 10_000, 10_000)]
        {
            let first = passed(json!({"rate": rate}), &lines);
            assert!((low..=high).contains(&first.len()), "{rate}: {}", first.len());
            assert_eq!(first, passed(json!({"rate": rate}), &lines));
        }
    }

    #[test]
    fn events_with_the_same_value_are_sampled_together() {
        let lines: Vec<String> = (0..1_000).map(|n| format!(r#"{{"r":"{}","n":{n}}}"#, n % 10)).collect();
        let left = passed(json!({"rate": 0.5, "by": "r"}), &lines);
        assert!(!left.is_empty() && left.len() < 1_000 && left.len().is_multiple_of(100), "{}", left.len());
    }

    #[test]
    fn errors_pass_by_default() {
        let lines: Vec<String> =
            (0..100).map(|n| format!(r#"{{"level":"{}","n":{n}}}"#, ["ERROR", "INFO"][n % 2])).collect();
        assert_eq!(passed(json!({"rate": 0.0}), &lines).len(), 50);
        assert_eq!(passed(json!({"rate": 0.0, "keep_errors": false}), &lines).len(), 0);
    }

    #[test]
    fn rate_above_one_is_rejected() {
        assert_eq!(stage("sample", json!({"rate": 10})).err().unwrap(), ["`rate` must be between 0 and 1"]);
    }
}
