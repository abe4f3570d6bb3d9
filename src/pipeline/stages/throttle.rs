//! `throttle`: rate-limits events per key.
//!
//! * A key's interval starts with its first event. Events over the limit are dropped as `throttled`.
//! * Intervals are measured per partition (a container, a file) in container engine time, else event time, else
//!   records. The wall clock is never used, so re-reading gives the same events.

use crate::base::config::units::Interval;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Field, nanos};
use crate::pipeline::expr::field_refs::FieldNames;
use crate::pipeline::stages::fields::keyed_state::Retention;
use crate::pipeline::stages::key_limit::{KeyLimit, default_keys, default_records};
use crate::pipeline::stages::watch::Steps;

use super::{Stage, StageKind};

/// `throttle`
pub const KIND: StageKind = StageKind {
    name: "throttle",
    summary: "limits the number of events per key and interval",
    schema: || schemars::schema_for!(ThrottleSettings),
    build,
};

/// Passes at most `limit` events per key and interval, and drops the rest.
///
/// Example: `throttle: { key: [deployment, tool.name], limit: 100, per: 1m }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ThrottleSettings {
    /// Field or fields that form the key. By default all events of a container or file share one limit. Events that
    /// have none of the fields always pass.
    #[serde(default)]
    key: Option<FieldNames>,
    /// Maximum number of events per key and interval.
    #[schemars(range(min = 1))]
    limit: u64,
    /// Length of an interval; it begins with the first event of the key.
    per: Interval,
    /// The interval as a number of records, used if neither the container engine nor the line provides a time.
    #[serde(default = "default_records")]
    #[schemars(range(min = 1))]
    records: u64,
    /// Maximum number of keys tracked per container or file. The least recently used is evicted first.
    #[serde(default = "default_keys")]
    #[schemars(range(min = 1, max = 65536))]
    max_keys: usize,
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: ThrottleSettings = settings.read(diags)?;
    let names = config.key.unwrap_or(FieldNames::Many(Vec::new()));
    Some(Stage::Scan(Box::new(KeyLimit {
        setting: "key",
        fields: names.as_slice().iter().map(|name| Field::named(name)).collect(),
        names,
        limit: config.limit.max(1),
        is_dedupe: false,
        retention: Retention { time: nanos(config.per.0).max(1), records: config.records.max(1) },
        max_keys: config.max_keys.max(1),
        steps: Steps::default(),
    })))
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::base::event::{NO_TIME, SECOND};
    use serde_json::json;

    /// Each line has a container engine time in seconds; a negative one means none.
    fn run(settings: serde_json::Value, lines: &[(i64, &str)], cuts: usize) -> (Vec<String>, u64) {
        let stage = stage("throttle", settings).unwrap();
        let mut state = start(&stage);
        let (mut passed, mut dropped) = (Vec::new(), 0);
        for (part, chunk) in lines.chunks(cuts).enumerate() {
            let texts: Vec<String> = chunk.iter().map(|(_, k)| format!(r#"{{"k":"{k}"}}"#)).collect();
            let texts: Vec<&str> = texts.iter().map(String::as_str).collect();
            let mut batch = json_batch(&texts);
            batch.read_at = 99_999 * SECOND;
            for (at, (t, _)) in chunk.iter().enumerate() {
                batch.rows[at].key.seq = (part * cuts + at) as u64 + 1;
                batch.rows[at].engine_time = if *t < 0 { batch.read_at } else { t * SECOND };
                batch.rows[at].timestamp = NO_TIME;
            }
            apply_with(&stage, &mut state, &mut batch);
            for row in batch.alive() {
                let (t, k) = chunk[row];
                passed.push(format!("{t}{k}"));
            }
            dropped += batch.counts.dropped;
        }
        (passed, dropped)
    }

    #[test]
    fn each_key_has_its_own_interval_however_batches_are_cut() {
        let lines =
            [(0, "a"), (1, "a"), (2, "a"), (3, "b"), (9, "a"), (10, "a"), (11, "a"), (12, "a"), (13, "b")];
        for cuts in 1..=lines.len() {
            let (passed, dropped) = run(json!({"key": "k", "limit": 2, "per": "10s"}), &lines, cuts);
            assert_eq!(passed, ["0a", "1a", "3b", "10a", "11a", "13b"], "cut every {cuts}");
            assert_eq!(dropped, 3);
        }
    }

    #[test]
    fn without_a_time_records_are_counted() {
        let lines: Vec<(i64, &str)> = (0..7).map(|_| (-1, "a")).collect();
        let (passed, _) = run(json!({"key": ["k"], "limit": 1, "per": "10s", "records": 3}), &lines, 2);
        assert_eq!(passed.len(), 3);
    }

    #[test]
    fn no_key_shares_one_limit_and_events_without_key_fields_pass() {
        let lines = [(0, "a"), (0, "b"), (0, "c")];
        assert_eq!(run(json!({"limit": 1, "per": "1m"}), &lines, 3).0, ["0a"]);
        assert_eq!(run(json!({"key": "none", "limit": 1, "per": "1m"}), &lines, 3).0.len(), 3);
    }

    #[test]
    fn a_flood_of_keys_is_bounded_and_counted() {
        let stage = stage("throttle", json!({"key": "k", "limit": 1, "per": "1h", "max_keys": 16})).unwrap();
        let lines: Vec<String> = (0..1_000).map(|k| format!(r#"{{"k":{k}}}"#)).collect();
        let lines: Vec<&str> = lines.iter().map(String::as_str).collect();
        let mut batch = json_batch(&lines);
        let mut state = start(&stage);
        apply_with(&stage, &mut state, &mut batch);
        assert_eq!(batch.alive().count(), 1_000);
        assert!(batch.counts.evicted >= 900);
        let saved = state.unwrap().save();
        assert!(saved["entries"].as_array().unwrap().len() <= 16);
    }
}
