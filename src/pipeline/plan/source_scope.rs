//! Limits a stage to the batches of one source.
//!
//! The saved state is that of the wrapped stage, so it stays valid when a second source is added.

use serde_json::Value;

use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, DynStageState, FieldDemand, FlushReason, Nanos, Schema};
use crate::pipeline::skipping::{PushdownHint, RequiredLiterals};
use crate::pipeline::stages::{Concealment, DynScan, Map, Stage};

/// Wraps a stage of the named source.
pub(super) fn wrap(source: &str, stage: Stage) -> Stage {
    let source = source.to_owned();
    match stage {
        Stage::Map(stage) => Stage::Map(Box::new(SourceScope { source, stage })),
        Stage::Scan(stage) => Stage::Scan(Box::new(SourceScope { source, stage })),
        misplaced @ Stage::Aggregator(_) => misplaced,
    }
}

struct SourceScope<S: ?Sized> {
    source: String,
    stage: Box<S>,
}

impl<S: ?Sized> SourceScope<S> {
    fn covers(&self, batch: &Batch) -> bool {
        batch.partition.key.split('/').next() == Some(&self.source)
    }
}

impl Map for SourceScope<dyn Map> {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        self.stage.check(input, settings, diags)
    }

    fn apply(&self, batch: &mut Batch) {
        if self.covers(batch) {
            self.stage.apply(batch);
        }
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        let of_other_sources = demand.clone();
        self.stage.prune(demand);
        demand.merge(of_other_sources);
    }

    fn nested(&self) -> &[Stage] {
        self.stage.nested()
    }

    fn concealment(&self) -> Option<Concealment> {
        self.stage.concealment()
    }
}

impl DynScan for SourceScope<dyn DynScan> {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        self.stage.check(input, settings, diags)
    }

    fn new_state(&self) -> Box<dyn DynStageState> {
        self.stage.new_state()
    }

    fn restore(&self, saved: &Value) -> Result<Box<dyn DynStageState>, String> {
        self.stage.restore(saved)
    }

    fn apply(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos) {
        if self.covers(batch) {
            self.stage.apply(state, batch, now);
        }
    }

    fn flush(&self, state: &mut dyn DynStageState, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        if self.covers(batch) {
            self.stage.flush(state, batch, now, reason);
        }
    }

    fn pushdown_hint(&self, _input: &Schema) -> PushdownHint {
        PushdownHint::Opaque("it belongs to one of several sources")
    }

    /// The literals come from the stages after all sources' own, because each of those blocks pushdown.
    fn push_down(&mut self, literals: &RequiredLiterals) -> bool {
        self.stage.push_down(literals)
    }

    fn search(&self, batch: &mut Batch) {
        if self.covers(batch) {
            self.stage.search(batch);
        }
    }

    fn nested(&self) -> &[Stage] {
        self.stage.nested()
    }
}
