//! Predicate pushdown: finds required literals for prefiltering raw text, and explains conditions that cannot be pushed
//! down.
//!
//! * Pushdown never changes the output: every branch would drop a record without the literals anyway.
//! * A stage that may need every record blocks pushdown, as does a sink that receives every event.
//!
//! `mcpp check --explain` lists the literals and levels. A run uses them as follows:
//!
//! * The lane searches the whole buffer for the literals before decoding
//!   (`pipeline/stages/parse/literal_filter.rs`, `base/event/prefilter_hits.rs`).
//! * A line without a match is only framed. `parse` drops it once the next line shows that it has no continuation
//!   (`pipeline/stages/parse/multiline.rs`).
//! * Levels are not searched as literals, because they appear as words, abbreviations and numbers. Instead `parse`
//!   drops a record of an unwanted level after reading its time and level, before building message and fields. Its
//!   state and counts are unaffected.
//! * `set` skips the assignments that nothing uses (`base/event/demand.rs`).

use std::collections::HashMap;

use super::{Plan, PlannedStage, StageInputs};
use crate::base::event::{FieldDemand, Schema};
use crate::pipeline::sinks::shared::EventInterest;
use crate::pipeline::skipping::{PushdownHint, RequiredLiterals};
use crate::pipeline::stages::parse;

/// The pushdown decision for a plan.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct PushdownPlan {
    /// The zero-based index of the prefiltering stage, and its literals.
    pub prefilter: Option<(usize, RequiredLiterals)>,
    /// Why other conditions are not pushed down.
    pub reasons: Vec<String>,
}

/// Derives the literals required after each shared stage and passes them to the first stage that can use them.
pub(super) fn decide(plan: &mut Plan, inputs: &[StageInputs], watched_text: Option<&str>) -> PushdownPlan {
    let mut decision = PushdownPlan::default();
    let Some((main, branches)) = inputs.split_first() else { return decision };
    if let Some(planned) = plan.sources.iter().find(|planned| planned.source.has_envelopes()) {
        decision.reasons.push(format!("the source `{}` has fields that are not in its lines", planned.kind));
        return decision;
    }
    for at in 0..plan.stages.len() {
        // Only `parse` searches. The first stage is tried anyway, for the reasons.
        if at > 0 && plan.stages[at].kind != parse::KIND.name {
            continue;
        }
        let mut path = PushdownPath::default();
        let literals = match path.walk(plan.stages[at + 1..].iter(), &main.schemas[at + 1..]) {
            PushdownStep::Found(literals) => Some(literals),
            PushdownStep::Blocked => None,
            PushdownStep::Through => in_every_branch(plan, branches, &path),
        };
        let (mut literals, reasons) = match literals {
            Some(literals) => (literals, path.reasons),
            None => (RequiredLiterals::default(), path.reasons_with(plan, branches)),
        };
        if literals.is_empty() {
            if decision.reasons.is_empty() {
                decision.reasons = reasons;
            }
            continue;
        }
        if !literals.texts.is_empty() {
            literals.texts.extend(watched_text.map(Box::from));
        }
        if plan.stages[at].stage.push_down(&literals) {
            return PushdownPlan { prefilter: Some((at, literals)), reasons };
        }
        // Report only the first stage that could not use the literals.
        if decision.reasons.is_empty() {
            decision.reasons.push(format!("{}: does not search for {literals}", plan.stages[at].kind));
        }
    }
    if decision.reasons.is_empty() && !plan.stages.is_empty() {
        decision.reasons.push("no stage searches before it parses".to_owned());
    }
    decision
}

/// Projection pushdown: passes the sinks' demand backwards, so that stages skip the fields that nothing uses.
pub(super) fn prune_fields(plan: &mut Plan) {
    let mut shared = FieldDemand::default();
    for branch in &mut plan.branches {
        let mut demand = branch.sink.demand();
        let stages = branch.stages.iter_mut().chain(&mut branch.aggregator).chain(&mut branch.downstream);
        stages.rev().for_each(|planned| planned.stage.prune(&mut demand));
        shared.merge(demand);
    }
    plan.stages.iter_mut().rev().for_each(|planned| planned.stage.prune(&mut shared));
}

/// Returns the union of all branches' required literals, or `None` if a branch has none.
fn in_every_branch(plan: &Plan, inputs: &[StageInputs], path: &PushdownPath) -> Option<RequiredLiterals> {
    let mut all = RequiredLiterals::default();
    // Late events have passed another branch's stages.
    let branches = plan.branches.iter().zip(inputs).filter(|(branch, _)| branch.late_of.is_none());
    for (branch, input) in branches {
        let mut own = path.clone();
        match own.walk(branch.input_stages(), &input.schemas) {
            PushdownStep::Found(literals) => all.or(&literals),
            PushdownStep::Through
                if branch.aggregator.is_none()
                    && branch.sink.wants() == EventInterest::ToolEvents
                    && !own.passed.is_empty() =>
            {
                all.or(&own.passed);
            }
            PushdownStep::Through | PushdownStep::Blocked => return None,
        }
    }
    (!all.is_empty()).then_some(all)
}

enum PushdownStep {
    /// Every record without these literals is dropped.
    Found(RequiredLiterals),
    /// A stage prevents further analysis.
    Blocked,
    /// All stages were passed without finding required literals.
    Through,
}

/// Analysis state along the stages that follow a candidate stage.
#[derive(Clone, Default)]
struct PushdownPath {
    /// Records containing one of these literals may be modified along the path.
    passed: RequiredLiterals,
    /// The same literals by stage kind, for conditions on the fields that the stage adds.
    by_stage: HashMap<&'static str, RequiredLiterals>,
    reasons: Vec<String>,
}

impl PushdownPath {
    fn walk<'a>(
        &mut self,
        stages: impl Iterator<Item = &'a PlannedStage>,
        schemas: &[Schema],
    ) -> PushdownStep {
        for (stage, input) in stages.zip(schemas) {
            let by_stage = &self.by_stage;
            match stage.stage.pushdown_hint(input, &|kind| by_stage.get(kind).cloned()) {
                PushdownHint::Adds => {}
                PushdownHint::Passes(literals) => {
                    self.passed.or(&literals);
                    self.by_stage.insert(stage.kind, literals);
                }
                PushdownHint::Drops(Ok(mut literals)) => {
                    literals.or(&self.passed);
                    return PushdownStep::Found(literals);
                }
                PushdownHint::Drops(Err(reason)) => self.reasons.push(format!("{}: {reason}", stage.kind)),
                PushdownHint::Opaque(reason) => {
                    self.reasons.push(format!("{}: {reason}", stage.kind));
                    return PushdownStep::Blocked;
                }
            }
        }
        PushdownStep::Through
    }

    /// Returns this path's reasons followed by those of the branches.
    fn reasons_with(mut self, plan: &Plan, inputs: &[StageInputs]) -> Vec<String> {
        let before = self.reasons.len();
        let branches = plan.branches.iter().zip(inputs).filter(|(branch, _)| branch.late_of.is_none());
        for (branch, input) in branches {
            let mut own = PushdownPath { reasons: Vec::new(), ..self.clone() };
            let step = own.walk(branch.input_stages(), &input.schemas);
            self.reasons.extend(own.reasons.into_iter().map(|reason| format!("{}: {reason}", branch.name)));
            if matches!(step, PushdownStep::Through)
                && branch.sink.wants() == EventInterest::Everything
                && before == 0
            {
                self.reasons.push(format!("{}: the sink takes every event", branch.name));
            }
        }
        self.reasons
    }
}
