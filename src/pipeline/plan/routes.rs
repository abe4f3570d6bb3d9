//! Turns `when:` and `otherwise:` of sinks into filters at the start of their branches.

use super::{PlannedStage, stage_key};
use crate::base::config::Diags;
use crate::base::config::document::NodeValue;
use crate::base::config::pipeline_file::Component;
use crate::base::event::Schema;
use crate::pipeline::expr::Expr;
use crate::pipeline::stages::filter::Filter;
use crate::pipeline::stages::watch::{StepList, StepWatch};
use crate::pipeline::stages::{Stage, when};

const OTHERWISE: &str = "otherwise";

/// Builds the filter of sink `at`, if it has one. Sinks with an entry in `late_of` get nothing from the sources.
pub(super) fn build(
    sinks: &[Component],
    late_of: &[Option<usize>],
    at: usize,
    input: &Schema,
    watch: &mut StepWatch,
    diags: &mut Diags,
) -> Option<PlannedStage> {
    let sink = &sinks[at];
    let planned = |kind, settings: &str, stage, schema| PlannedStage {
        kind,
        key: stage_key(&sink.name, kind, 0, settings),
        stage,
        schema,
    };
    if !takes_the_rest(sink) {
        let settings = sink.sink_option(when::KIND.name)?;
        let filter = Filter::from_settings(&settings, diags)?.into_route();
        let mut stage = Stage::Map(Box::new(if sinks.iter().any(takes_the_rest) {
            filter.with_fallback()
        } else {
            filter
        }));
        let schema = stage.check(input, &settings, diags);
        stage.watch(&mut StepList::new(watch, when::KIND.name, input, &settings));
        return Some(planned(when::KIND.name, &settings.node.to_json().to_string(), stage, schema));
    }
    let from_sources = sinks.iter().zip(late_of).filter(|(_, of)| of.is_none());
    let routes: Vec<_> = from_sources.filter_map(|(sink, _)| sink.sink_option(when::KIND.name)).collect();
    let range = sink.sink_option(OTHERWISE)?.range();
    if let Some(message) = conflict(sink, &sinks[..at], late_of[at].is_some()) {
        diags.error(range, message, "not allowed here", Some("remove `otherwise`".into()));
    } else if routes.is_empty() {
        let help = Some("add `when:` to the other sinks; a `filter` in their stages does not count".into());
        diags.warning(range, "no sink has `when:`", "takes every event", help);
    }
    // Each sink reports the errors of its own condition.
    let conditions: Vec<Expr> =
        routes.iter().filter_map(|route| when::condition(route, &mut Diags::default())).collect();
    let settings = conditions.iter().map(Expr::as_str).collect::<Vec<_>>().join("\n");
    let stage = Stage::Map(Box::new(Filter::from(Expr::none_of(conditions)).into_route()));
    Some(planned(OTHERWISE, &settings, stage, input.to_filtered()))
}

fn takes_the_rest(sink: &Component) -> bool {
    sink.sink_option(OTHERWISE).is_some_and(|option| option.node.value == NodeValue::Bool(true))
}

/// Why a sink cannot take the remaining events.
fn conflict(sink: &Component, earlier: &[Component], gets_late: bool) -> Option<String> {
    if sink.sink_option(when::KIND.name).is_some() {
        return Some("a sink cannot have both `when` and `otherwise`".to_owned());
    }
    if gets_late {
        return Some(format!("`{}` receives only late events", sink.name));
    }
    let other = earlier.iter().find(|other| takes_the_rest(other))?;
    Some(format!("`{}` already takes the remaining events", other.name))
}
