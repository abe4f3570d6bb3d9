//! `when`: runs stages only for the events that match a condition.
//!
//! * The condition is evaluated once per event, before any nested stage changes it.
//! * Each path runs on the whole batch while the other rows are hidden, so events keep their order.
//! * The stage has state only if a nested stage does.
//!
//! The plan builds and checks the nested stages.

mod hidden_rows;

use std::ops::Range;

use serde_json::Value;

use super::{DynScan, Map, Stage, StageKind, UNKNOWN, filter};
use crate::base::config::{Diags, Settings};
use crate::base::event::field::FILE;
use crate::base::event::stage_state::downcast_state;
use crate::base::event::{
    Batch, DynStageState, EventKey, Field, FieldDemand, FlushReason, NO_TIME, Nanos, Schema, is_from_labels,
};
use crate::pipeline::expr::{EvalScratch, Expr};
use crate::pipeline::skipping::{PushdownHint, StageLiterals};
use crate::pipeline::stages::watch::{StepList, Steps};
use hidden_rows::HiddenRows;

/// `when`. Built without nested stages, as beside a sink, it is a filter.
pub const KIND: StageKind = StageKind {
    name: "when",
    summary: "runs stages only for the events that match a condition",
    schema: || schemars::schema_for!(WhenSettings),
    build: filter::KIND.build,
};

/// Selects events by a condition. As a stage, it has `stages` or `else` beside it; see [Conditions and
/// routes](../reference/shaping.md#conditions-and-routes).
///
/// Example: `when: level < INFO, stages: [ { sample: { rate: 0.1 } } ]`.
#[derive(Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(untagged)]
pub enum WhenSettings {
    /// Select the events for which the expression is true.
    Expression(String),
    /// `true` selects all events, and `false` selects none.
    Constant(bool),
}

/// Parses the condition.
pub fn condition(settings: &Settings<'_>, diags: &mut Diags) -> Option<Expr> {
    let text = match settings.read(diags)? {
        WhenSettings::Expression(text) => text,
        WhenSettings::Constant(yes) => yes.to_string(),
    };
    Expr::from_setting(&text, settings, &[], diags)
}

/// Whether the condition has one result for all lines of a container's stream. Nested stages may then join lines.
pub fn selects_whole_logs(condition: &Expr, input: &Schema) -> bool {
    const ORIGIN: [Field; 6] =
        [Field::DEPLOYMENT, Field::TEMPLATE, Field::CONTAINER, Field::IMAGE, Field::LABELS, Field::STREAM];
    // A parsed record may have its own field of such a name.
    let mut fields = condition.field_names().into_iter().map(|(name, _)| Field::named(name));
    !input.open
        && fields.all(|field| {
            ORIGIN.contains(&field) || field.is_label() || is_from_labels(field) || field.name() == FILE
        })
}

/// Combines the checked stages of `stages:` and `else:`, none of them an aggregator. `output` is the schema after them.
pub fn assemble(condition: Expr, [mut stages, others]: [Vec<Stage>; 2], output: Schema) -> Stage {
    let paths = [0..stages.len(), stages.len()..stages.len() + others.len()];
    stages.extend(others);
    let when = Box::new(When { condition, stages, paths, output, steps: Steps::default() });
    if when.stages.iter().all(|stage| matches!(stage, Stage::Map(_))) {
        Stage::Map(when)
    } else {
        Stage::Scan(when)
    }
}

/// Combines checked stages into one that runs them for every event.
pub fn sequence(stages: Vec<Stage>, output: Schema) -> Box<dyn DynScan> {
    let (condition, end) = (Expr::none_of(Vec::new()), stages.len());
    Box::new(When { condition, stages, paths: [0..end, end..end], output, steps: Steps::default() })
}

struct When {
    condition: Expr,
    stages: Vec<Stage>,
    /// The stages for matching events, and for the others.
    paths: [Range<usize>; 2],
    output: Schema,
    steps: Steps,
}

impl When {
    fn run(&self, state: &mut WhenState, batch: &mut Batch, now: Nanos) {
        self.steps.observe(batch);
        let mut scratch = EvalScratch::default();
        let matches = |row: usize| batch.rows[row].alive() && self.condition.eval(batch, row, &mut scratch);
        let mut selected: Vec<bool> = (0..batch.rows.len()).map(matches).collect();
        for path in &self.paths {
            if path.is_empty() || state.0.is_empty() && !selected.contains(&true) {
                selected
                    .iter_mut()
                    .zip(&batch.rows)
                    .for_each(|(selected, row)| *selected = !*selected && row.alive());
                continue;
            }
            let hidden = HiddenRows::hide(batch, |row| !selected[row]);
            path.clone().for_each(|at| self.apply_stage(at, state, batch, now));
            selected = hidden.restore(batch);
        }
    }

    fn apply_stage(&self, at: usize, state: &mut WhenState, batch: &mut Batch, now: Nanos) {
        match (&self.stages[at], state.0.get_mut(at)) {
            (Stage::Map(stage), _) => stage.apply(batch),
            (Stage::Scan(stage), Some(Some(state))) => stage.apply(state.as_mut(), batch, now),
            _ => unreachable!("a nested stage is stateless or has state"),
        }
    }

    /// Each nested stage, if it has state.
    fn scans(&self) -> impl Iterator<Item = Option<&dyn DynScan>> {
        self.stages.iter().map(|stage| match stage {
            Stage::Scan(stage) => Some(stage.as_ref()),
            Stage::Map(_) | Stage::Aggregator(_) => None,
        })
    }
}

impl Map for When {
    fn check(&self, _input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        self.output.clone()
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        self.steps = list.condition(&self.condition, &[]);
    }

    fn apply(&self, batch: &mut Batch) {
        self.run(&mut WhenState(Vec::new()), batch, NO_TIME);
    }

    fn pushdown_hint(&self, input: &Schema, stage_literals: StageLiterals<'_>) -> PushdownHint {
        // A nested filter sees only some events, so its literals are not required.
        let mut hints = self.stages.iter().map(|stage| stage.pushdown_hint(input, stage_literals));
        if hints.all(|hint| matches!(hint, PushdownHint::Adds | PushdownHint::Drops(_))) {
            PushdownHint::Adds
        } else {
            UNKNOWN
        }
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        let after = std::mem::take(demand);
        for path in &self.paths {
            let mut own = after.clone();
            self.stages[path.clone()].iter_mut().rev().for_each(|stage| stage.prune(&mut own));
            demand.merge(own);
        }
        self.condition.add_demand(demand);
    }

    fn nested(&self) -> &[Stage] {
        &self.stages
    }
}

impl DynScan for When {
    fn check(&self, _input: &Schema, _settings: &Settings<'_>, _diags: &mut Diags) -> Schema {
        self.output.clone()
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        Map::watch(self, list);
    }

    fn new_state(&self) -> Box<dyn DynStageState> {
        Box::new(WhenState(self.scans().map(|scan| Some(scan?.new_state())).collect()))
    }

    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        let states =
            self.scans().enumerate().map(|(at, scan)| scan.map(|scan| scan.restore(&saved[at])).transpose());
        Ok(Box::new(WhenState(states.collect::<Result<_, _>>()?)))
    }

    fn apply(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos) {
        self.run(downcast_state(state), batch, now);
    }

    /// A flushed event passes the rest of its path.
    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        let state: &mut WhenState = downcast_state(state);
        for path in self.paths.iter().filter(|path| !path.is_empty()) {
            let hidden = HiddenRows::hide(batch, |_| true);
            for at in path.clone() {
                if batch.alive().next().is_some() {
                    self.apply_stage(at, state, batch, now);
                }
                if let (Stage::Scan(stage), Some(state)) = (&self.stages[at], &mut state.0[at]) {
                    stage.flush(state.as_mut(), batch, now, reason);
                }
            }
            hidden.restore(batch);
        }
    }

    fn nested(&self) -> &[Stage] {
        &self.stages
    }
}

/// The state of each nested stage, which carries its own version. Empty if all are stateless.
struct WhenState(Vec<Option<Box<dyn DynStageState>>>);

impl DynStageState for WhenState {
    fn snapshot(&self) -> Box<dyn DynStageState> {
        Box::new(WhenState(self.0.iter().map(|state| Some(state.as_ref()?.snapshot())).collect()))
    }

    fn pending_keys(&self) -> Vec<EventKey> {
        self.0.iter().flatten().flat_map(|state| state.pending_keys()).collect()
    }

    fn save(&self) -> Value {
        let saved = Vec::from_iter(
            self.0.iter().map(|state| state.as_ref().map_or(Value::Null, |state| state.save())),
        );
        if saved.iter().all(Value::is_null) { Value::Null } else { Value::Array(saved) }
    }
}
