//! Several `--host` flags: the engine's name on each record.

use super::{LogFormat, LogsArgs, OUTPUT};
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::{Batch, Column, Constant, Field, Schema, template_of};
use mcpp::pipeline::plan::{Plan, PlannedStage};
use mcpp::pipeline::stages::{Map, Stage};

/// Adds the engines' names to the output. `names` has the start of each one's partition keys.
pub(super) fn name_records(args: &LogsArgs, names: Vec<(String, String)>, plan: &mut Plan) {
    if names.is_empty() {
        return;
    }
    let Some(branch) = plan.branches.iter_mut().find(|branch| branch.name == OUTPUT) else { return };
    let Some(schema) = plan.stages.last().map(|stage| stage.schema.clone()) else { return };
    // With context, the sink evaluates expressions after this stage, and needs the real names.
    let compares_names = args.context_counts() != (0, 0)
        && args.condition_fields().any(|name| name == Field::DEPLOYMENT.name());
    let is_text = args.to.is_none() && args.format != LogFormat::Json;
    let stage = Stage::Map(Box::new(HostNames { names, qualifies: is_text && !compares_names }));
    branch.stages.push(PlannedStage { kind: "enrich", key: format!("{OUTPUT}/hosts"), stage, schema });
}

/// Sets `host` to the name of a record's engine.
struct HostNames {
    /// Each source's prefix of partition keys, and its engine's name.
    names: Vec<(String, String)>,
    /// Whether to show deployments as `NAME@HOST`.
    qualifies: bool,
}

impl Map for HostNames {
    fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        input.clone()
    }

    fn apply(&self, batch: &mut Batch) {
        let own = self.names.iter().find(|(prefix, _)| batch.partition.key.starts_with(prefix));
        let Some((_, host)) = own else { return };
        batch.set_column(Field::HOST, Column::All(Constant::Text(host.as_str().into())));
        if self.qualifies {
            batch.change_origins(|origin| {
                // The platform's generated names are unique across engines, and are shown as their templates.
                if let Some(name) = origin.deployment.as_mut().filter(|name| template_of(name).is_none()) {
                    name.extend(["@", host.as_str()]);
                }
            });
        }
    }
}
