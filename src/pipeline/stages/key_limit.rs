//! Passes a limited number of events per key and interval. `throttle` configures the limit; for `dedupe` it is 1.

use super::fields::keyed_state::{EventInstant, KeyHasher, KeyedState, Retention};
use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Field, Nanos, Schema};
use crate::pipeline::expr::field_refs::{self, FieldNames};
use crate::pipeline::stages::Scan;
use crate::pipeline::stages::watch::{StepList, Steps};

/// The default interval in records.
pub fn default_records() -> u64 {
    1_000
}

/// The default number of keys. An entry takes about 64 bytes and is cloned for every batch.
pub fn default_keys() -> usize {
    4_096
}

/// The stage.
pub struct KeyLimit {
    /// The setting that lists `names`.
    pub setting: &'static str,
    /// The fields that form the key, as configured.
    pub names: FieldNames,
    /// The same fields, resolved.
    pub fields: Vec<Field>,
    /// Events that pass per key and interval.
    pub limit: u64,
    /// The others are dropped as duplicates.
    pub is_dedupe: bool,
    /// The interval.
    pub retention: Retention,
    /// Maximum number of keys per partition.
    pub max_keys: usize,
    /// Empty until the plan watches the stage.
    pub steps: Steps,
}

impl Scan for KeyLimit {
    type State = KeyedState;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        field_refs::check_fields(&self.names, &[self.setting], input, settings, diags);
        if input.unnested && self.is_dedupe && settings.node.get(self.setting).is_none() {
            let help = Some("name the element in `by`".to_owned());
            diags.warning(
                settings.range(),
                "the elements of a list share their level and message",
                "after `unnest`",
                help,
            );
        }
        input.to_filtered()
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.steps = list.fields(&self.names, &[self.setting]);
    }

    fn apply(&self, state: &mut KeyedState, batch: &mut Batch, _now: Nanos) {
        self.steps.observe(batch);
        let mut hasher = KeyHasher::new(&self.fields);
        let mut evicted = 0;
        for row in 0..batch.rows.len() {
            if !batch.rows[row].alive() {
                continue;
            }
            let Some(key) = hasher.hash(batch, row) else { continue };
            let now = EventInstant::from_row(batch, &batch.rows[row]);
            let is_live = |then, now| self.retention.covers(then, now);
            let entry = state.touch(key, now, is_live, self.max_keys, &mut evicted);
            entry.count += 1;
            if entry.count > self.limit {
                batch.drop_row(row);
            }
        }
        batch.counts.evicted += evicted;
    }
}
