//! The JSON of several logs: the file and the server of each record.
//!
//! * A record gets `@file`, unless it has that key, or is from an export and names its server.
//! * A record without a server gets the name under which reports count its log as its `deployment`. A read of the output
//!   thus finds the same servers.
//! * Conditions see the records as they were read.

use std::path::PathBuf;
use std::sync::Arc;

use super::{LogFormat, LogsArgs, OUTPUT};
use crate::analyze::log_name::log_name;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::field::FILE;
use mcpp::base::event::{
    Batch, Cell, Column, Constant, Field, Identity, Origin, Row, RowFlags, Schema, Value,
};
use mcpp::pipeline::plan::{Plan, PlannedStage};
use mcpp::pipeline::stages::{Map, Stage};
use mcpp::read::inputs::Input;

/// Adds the names to the output, if that is JSON and may have several logs.
pub(super) fn name_records(args: &LogsArgs, inputs: &[Input], plan: &mut Plan) {
    let has_files = inputs.iter().any(|input| matches!(input, Input::Files(_) | Input::Stdin));
    let is_json = args.format == LogFormat::Json || args.to.is_some();
    if !has_files || !is_json || matches!(inputs, [Input::Stdin]) {
        return;
    }
    let Some(branch) = plan.branches.iter_mut().find(|branch| branch.name == OUTPUT) else { return };
    let Some(schema) = plan.stages.last().map(|stage| stage.schema.clone()) else { return };

    let only_path = match inputs {
        [Input::Files(pattern)] => std::path::absolute(pattern).ok(),
        _ => None,
    };
    let stage = Stage::Map(Box::new(FileNames { field: Field::named(FILE), only_path }));
    branch.stages.push(PlannedStage { kind: "enrich", key: format!("{OUTPUT}/files"), stage, schema });
}

struct FileNames {
    field: Field,
    /// The only input. A log with this path is all of it: no pattern has matched that log, and no bundle holds it.
    only_path: Option<PathBuf>,
}

impl FileNames {
    /// Whether a batch is from a file or from standard input, and that is one of several logs.
    fn applies_to(&self, batch: &Batch) -> bool {
        let partition = &batch.partition;
        let is_of_engine =
            partition.identity == Identity::Container && partition.origin.origin.container.is_some();
        let is_alone =
            self.only_path.is_some() && self.only_path == std::path::absolute(&partition.name).ok();
        !is_of_engine && !is_alone
    }

    fn add_files(&self, batch: &mut Batch) {
        let name = batch.partition.name.clone();
        if batch.rows.iter().all(|row| lacks_file(batch, row)) {
            return batch.set_column(self.field, Column::All(Constant::Text(name.into())));
        }

        let cell = Cell::Text(batch.text.push(name.as_bytes()));
        for at in 0..batch.rows.len() {
            if lacks_file(batch, &batch.rows[at]) {
                batch.set(at, self.field, cell);
            }
        }
    }
}

impl Map for FileNames {
    fn check(&self, input: &Schema, _: &Settings<'_>, _: &mut Diags) -> Schema {
        input.clone()
    }

    fn apply(&self, batch: &mut Batch) {
        if self.applies_to(batch) {
            self.add_files(batch);
            add_servers(batch);
        }
    }
}

fn lacks_file(batch: &Batch, row: &Row) -> bool {
    let is_exported = row.flags.has(RowFlags::EXTRACTED) && names_server(&batch.origin(row).origin);
    !is_exported && batch.own_value(row, FILE.as_bytes()) == Value::Missing
}

fn names_server(origin: &Origin) -> bool {
    origin.deployment.is_some() || origin.template.is_some()
}

/// Changes only the rendered origins, because a sink that shows context still evaluates conditions.
fn add_servers(batch: &mut Batch) {
    let server = log_name(batch).to_owned();
    for shared in batch.origins.iter_mut().filter(|shared| !names_server(&shared.origin)) {
        let named = Origin { deployment: Some(server.clone()), ..shared.origin.clone() };
        Arc::make_mut(shared).json = named.to_json_members();
    }
}
