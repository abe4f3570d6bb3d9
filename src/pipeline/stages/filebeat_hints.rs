//! `filebeat_hints`: runs the stages that the labels of a container ask for.
//!
//! * Containers with the same hints share one chain of stages, which lives as long as their partitions.
//! * The saved state includes the hints, so a record that is open at a restart continues under the same rules.
//!
//! The plan translates hints to stages.

use std::collections::HashMap;
use std::sync::{Arc, Mutex, PoisonError, Weak};

use serde_json::{Map as JsonMap, Value, json};

use super::{DynScan, Stage, StageKind};
use crate::base::config::{Diags, Settings};
use crate::base::event::stage_state::downcast_state;
use crate::base::event::{Batch, DynStageState, EventKey, FlushReason, Nanos, Schema};
use crate::base::sorting::SharedSort as _;

/// `filebeat_hints`. Only the plan can build it, because it has nested stages.
pub const KIND: StageKind = StageKind {
    name: "filebeat_hints",
    summary: "reads each container as its Filebeat hints say",
    schema: || schemars::schema_for!(HintsSettings),
    build: |_, _| None,
};

/// Turns the lines of each container into events as a Filebeat input does, with the hints in the container's labels
/// applied to that input; see [Autodiscover](../reference/migrate.md#autodiscover). It takes the place of `parse`, and `mcpp import`
/// writes it.
///
/// Example: `filebeat_hints: { input: { exclude_lines: [healthz] } }`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct HintsSettings {
    /// The start of the labels that are hints. For pods, it begins with `annotation.`.
    #[serde(default = "prefix")]
    pub prefix: String,
    /// The input's name, by which sinks select its events.
    pub name: Option<String>,
    /// The input that hints change, in Filebeat's syntax: its `hints.default_config`.
    #[serde(default)]
    pub input: JsonMap<String, Value>,
    /// Filebeat's top-level settings `name`, `fields`, `fields_under_root` and `tags`.
    #[serde(default)]
    pub general: JsonMap<String, Value>,
}

fn prefix() -> String {
    "co.elastic.logs/".to_owned()
}

/// The labels of a container that are hints, without their prefix and sorted by name.
pub type Hints = Vec<(String, String)>;

/// Builds the stages for hints. The text names the container in messages.
pub type ChainBuilder = Box<dyn Fn(&Hints, &str) -> Box<dyn DynScan> + Send + Sync>;

/// Creates the stage. `output` is the schema after it.
pub fn assemble(prefix: String, build: ChainBuilder, output: Schema) -> Stage {
    Stage::Scan(Box::new(FilebeatHints { prefix, build, chains: Mutex::default(), output }))
}

struct FilebeatHints {
    prefix: String,
    build: ChainBuilder,
    chains: Mutex<HashMap<Hints, Weak<HintedChain>>>,
    output: Schema,
}

struct HintedChain {
    hints: Hints,
    stages: Box<dyn DynScan>,
}

impl FilebeatHints {
    fn chain(&self, hints: Hints, container: &str) -> Arc<HintedChain> {
        let mut chains = self.chains.lock().unwrap_or_else(PoisonError::into_inner);
        chains.get(&hints).and_then(Weak::upgrade).unwrap_or_else(|| {
            chains.retain(|_, chain| chain.strong_count() > 0);
            let chain =
                Arc::new(HintedChain { stages: (self.build)(&hints, container), hints: hints.clone() });
            chains.insert(hints, Arc::downgrade(&chain));
            chain
        })
    }
}

impl DynScan for FilebeatHints {
    fn check(&self, _input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        self.output.clone()
    }

    fn new_state(&self) -> Box<dyn DynStageState> {
        Box::new(HintsState(None))
    }

    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        if saved.is_null() {
            return Ok(self.new_state());
        }
        let hints = serde_json::from_value(saved["hints"].clone())
            .map_err(|error| format!("{}: {error}", KIND.name))?;
        let chain = self.chain(hints, "a container of the previous run");
        let state = chain.stages.restore(&saved["stages"])?;
        Ok(Box::new(HintsState(Some((chain, state)))))
    }

    fn apply(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos) {
        let state = &mut downcast_state::<HintsState>(state).0;
        // The hints of a container that is not selected do not matter.
        if state.is_none() && batch.alive().next().is_none() {
            return;
        }
        let (chain, state) = state.get_or_insert_with(|| {
            let labels = batch.partition.origin.origin.labels.iter();
            let hints = labels.filter_map(|(name, value)| {
                Some((name.strip_prefix(&self.prefix)?.to_owned(), value.clone()))
            });
            let mut hints: Hints = hints.collect();
            hints.shared_sort();
            let chain = self.chain(hints, &batch.partition.name);
            let state = chain.stages.new_state();
            (chain, state)
        });
        chain.stages.apply(state.as_mut(), batch, now);
    }

    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        if let Some((chain, state)) = &mut downcast_state::<HintsState>(state).0 {
            chain.stages.flush(state.as_mut(), batch, now, reason);
        }
    }
}

/// The partition's chain and its state, from the first line on.
struct HintsState(Option<(Arc<HintedChain>, Box<dyn DynStageState>)>);

impl DynStageState for HintsState {
    fn snapshot(&self) -> Box<dyn DynStageState> {
        Box::new(HintsState(self.0.as_ref().map(|(chain, state)| (chain.clone(), state.snapshot()))))
    }

    fn pending_keys(&self) -> Vec<EventKey> {
        self.0.iter().flat_map(|(_, state)| state.pending_keys()).collect()
    }

    fn save(&self) -> Value {
        self.0
            .as_ref()
            .map_or(Value::Null, |(chain, state)| json!({ "hints": chain.hints, "stages": state.save() }))
    }
}
