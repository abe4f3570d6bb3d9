//! `dedupe`: drops duplicates of recent events.
//!
//! * Duplicates come from the same container or file and have the same values in the configured fields.
//! * The interval starts at the event that passed, so an endlessly repeating event still appears once per interval.
//! * The interval is measured in container engine time, else event time, else records; never by the wall clock.

use crate::base::config::units::Interval;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Field, nanos};
use crate::pipeline::expr::field_refs::FieldNames;
use crate::pipeline::stages::fields::keyed_state::Retention;
use crate::pipeline::stages::key_limit::{KeyLimit, default_keys, default_records};
use crate::pipeline::stages::watch::Steps;

use super::{Stage, StageKind};

/// `dedupe`
pub const KIND: StageKind = StageKind {
    name: "dedupe",
    summary: "drops duplicates of recent events",
    schema: || schemars::schema_for!(DedupeSettings),
    build,
};

/// Drops duplicates of recent events.
///
/// Example: `dedupe: { by: [level, message], within: 5m }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct DedupeSettings {
    /// Field or fields to compare. Events that have none of them always pass. Default: `[level, message]`.
    #[serde(default = "default_by")]
    by: FieldNames,
    /// How long to drop duplicates after an event has passed.
    within: Interval,
    /// The interval as a number of records, used if neither the container engine nor the line provides a time.
    #[serde(default = "default_records")]
    #[schemars(range(min = 1))]
    records: u64,
    /// Maximum number of events remembered per container or file. The least recently used is evicted first.
    #[serde(default = "default_keys")]
    #[schemars(range(min = 1, max = 65536))]
    max_keys: usize,
}

fn default_by() -> FieldNames {
    FieldNames::Many(vec!["level".to_owned(), "message".to_owned()])
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let config: DedupeSettings = settings.read(diags)?;
    if config.by.as_slice().is_empty() {
        let help = "omit `by` to compare level and message".to_owned();
        diags.error(settings.range_at(&["by"]), "no fields to compare", "no field", Some(help));
        return None;
    }
    Some(Stage::Scan(Box::new(KeyLimit {
        setting: "by",
        fields: config.by.as_slice().iter().map(|name| Field::named(name)).collect(),
        names: config.by,
        limit: 1,
        is_dedupe: true,
        retention: Retention { time: nanos(config.within.0).max(1), records: config.records.max(1) },
        max_keys: config.max_keys.max(1),
        steps: Steps::default(),
    })))
}

#[cfg(test)]
mod tests {
    use super::super::testing::*;
    use crate::base::event::{DynStageState, NO_TIME, SECOND};
    use crate::pipeline::stages::Stage;
    use serde_json::json;

    fn at(lines: &[(i64, &str)], seq: u64) -> crate::base::event::Batch {
        let texts: Vec<&str> = lines.iter().map(|(_, text)| *text).collect();
        let mut batch = batch(&texts);
        for (row, (t, _)) in lines.iter().enumerate() {
            batch.rows[row].key.seq = seq + row as u64;
            batch.rows[row].timestamp = if *t < 0 { NO_TIME } else { t * SECOND };
        }
        batch
    }

    #[test]
    fn one_duplicate_passes_per_interval() {
        type Lines<'a> = &'a [(i64, &'a str)];
        let cases: [(Lines<'_>, &[&str]); 4] = [
            (&[(0, "a"), (1, "a"), (2, "b"), (59, "a"), (60, "a"), (61, "a")], &["a", "b", "a"]),
            (&[(60, "a"), (59, "a"), (119, "a")], &["a"]),
            (&[(-1, "a"), (-1, "a"), (-1, "b"), (-1, "a")], &["a", "b", "a"]),
            (&[], &[]),
        ];
        for (lines, expected) in cases {
            let stage = stage("dedupe", json!({"within": "60s", "records": 3})).unwrap();
            let mut batch = at(lines, 1);
            apply(&stage, &mut batch);
            assert_eq!(alive(&batch), expected, "{lines:?}");
            assert_eq!(batch.counts.dropped as usize, lines.len() - expected.len());
        }
    }

    #[test]
    fn restored_state_keeps_dropping_duplicates() {
        let stage = stage("dedupe", json!({"within": "60s", "by": "message"})).unwrap();
        let Stage::Scan(scan) = &stage else { panic!("a Scan") };
        let mut state = start(&stage);
        apply_with(&stage, &mut state, &mut at(&[(0, "a"), (1, "b")], 1));
        let saved = state.unwrap().save();
        let mut state: Option<Box<dyn DynStageState>> = Some(scan.restore(&saved).unwrap());
        let mut later = at(&[(10, "b"), (11, "c"), (70, "a")], 3);
        apply_with(&stage, &mut state, &mut later);
        assert_eq!(alive(&later), ["c", "a"]);
    }

    #[test]
    fn empty_field_list_is_rejected() {
        assert_eq!(
            stage("dedupe", json!({"within": "1m", "by": []})).err().unwrap(),
            ["no fields to compare"]
        );
    }
}
