//! Names the points of a plan at which events can be watched.

use std::collections::HashMap;

use crate::base::config::suggest;
use crate::base::event::Schema;
use crate::pipeline::plan::alerts_section::ALERTS_BRANCH;
use crate::pipeline::plan::{Plan, PlannedStage};
use crate::pipeline::sinks::shared::AnySink;

/// The key of the records before any stage.
pub(in crate::pipeline::engine) const INPUT: &str = "@input";
/// The name of the point after the shared stages.
const SHARED: &str = "stages";

#[derive(Clone, Debug)]
pub(super) struct TapPoint {
    pub(super) name: String,
    /// The key under which lanes offer the events.
    pub(super) key: String,
    /// The prefix of the partition keys that pass this point.
    pub(super) partitions: String,
    pub(super) schema: Schema,
}

/// Lists the points in the order in which events pass them.
pub(super) fn list(plan: &Plan) -> Vec<TapPoint> {
    let stages_of = |path: String| plan.stages.iter().filter(move |stage| stage.key.starts_with(&path));
    let mut points = Vec::new();
    for source in &plan.sources {
        let mut schema = source.source.schema();
        schema.set_labels(source.kind);
        let (name, partitions) = (format!("sources.{}", source.name), format!("{}/", source.name));
        let input = TapPoint { name, key: INPUT.into(), partitions, schema };
        points.push(input.clone());
        add_stages(&mut points, input, stages_of(format!("source:{}/", source.name)));
    }
    let (key, schema) = match plan.stages.last() {
        Some(last) => (last.key.clone(), last.schema.clone()),
        None => (INPUT.into(), points.iter().fold(Schema::default(), |all, point| all.union(&point.schema))),
    };
    let shared = TapPoint { name: SHARED.into(), key, partitions: String::new(), schema };
    add_stages(&mut points, shared.clone(), stages_of("main/".into()));
    points.push(shared.clone());
    for branch in plan.branches.iter().filter(|branch| branch.name != ALERTS_BRANCH) {
        let start = TapPoint { name: format!("sinks.{}", branch.name), ..shared.clone() };
        let mut end = add_stages(&mut points, start, branch.stages.iter().chain(&branch.downstream));
        // A metrics sink receives no events, so its point shows those that are counted.
        if !matches!(branch.sink, AnySink::Metrics(_)) {
            end.key.clone_from(&branch.name);
            if let Some(aggregator) = branch.aggregator.as_ref().filter(|_| branch.downstream.is_empty()) {
                end.schema = aggregator.schema.clone();
            }
        }
        points.push(end);
    }
    points
}

/// Adds a point after each stage, named below `parent`. Returns `parent`, moved behind the last stage.
fn add_stages<'a>(
    points: &mut Vec<TapPoint>,
    mut parent: TapPoint,
    stages: impl Iterator<Item = &'a PlannedStage>,
) -> TapPoint {
    let mut counts: HashMap<&str, usize> = HashMap::new();
    for stage in stages {
        let name = match *counts.entry(stage.kind).and_modify(|count| *count += 1).or_insert(1) {
            1 => format!("{}.{}", parent.name, stage.kind),
            ordinal => format!("{}.{}.{ordinal}", parent.name, stage.kind),
        };
        (parent.key, parent.schema) = (stage.key.clone(), stage.schema.clone());
        points.push(TapPoint { name, ..parent.clone() });
    }
    parent
}

/// Finds a point by its name, whose first part is optional.
pub(super) fn find<'a>(points: &'a [TapPoint], name: Option<&str>) -> Result<&'a TapPoint, String> {
    let name = name.unwrap_or(SHARED);
    let short = |point: &'a TapPoint| point.name.split_once('.').map_or(SHARED, |(_, rest)| rest);
    if let Some(point) = points.iter().find(|point| point.name == name) {
        return Ok(point);
    }
    let found: Vec<&TapPoint> = points.iter().filter(|&point| short(point) == name).collect();
    match found[..] {
        [point] => Ok(point),
        [first, second, ..] => {
            Err(format!("`{name}` is ambiguous; write `{}` or `{}`", first.name, second.name))
        }
        [] => {
            let help = suggest::help(name, points.iter().map(short)).unwrap_or_default();
            Err(format!("unknown stage `{name}`; {help}"))
        }
    }
}
