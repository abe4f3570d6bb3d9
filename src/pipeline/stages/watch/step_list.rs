//! The kinds of step that a stage can declare.

use std::ops::Range;

use super::probe::{NameUse, Need, Probe};
use super::step::Steps;
use super::{StepPaths, StepWatch};
use crate::base::config::Settings;

use crate::base::event::{Field, FieldType, Schema};
use crate::pipeline::expr::field_refs::FieldNames;
use crate::pipeline::expr::operations::{Operation, OperationKind};
use crate::pipeline::expr::{Expr, ValueExpr};
use crate::pipeline::stages::fields::field_path::FieldPath;

/// The fields that `parse` makes of a line of an access log. Most logs have none, so a condition may rightly miss them.
const ACCESS_FIELDS: [&str; 9] = [
    "client.ip",
    "client.port",
    "http.bytes",
    "http.duration_ms",
    "http.method",
    "http.path",
    "http.referrer",
    "http.status",
    "http.version",
];

/// Takes the steps of one stage.
///
/// A name that a source or an earlier stage declares is spelt correctly, so most kinds of step do not watch it.
pub struct StepList<'a> {
    /// The stage's settings.
    pub settings: &'a Settings<'a>,
    watch: &'a mut StepWatch,
    stage: &'static str,
    input: &'a Schema,
    /// The fields that the stage's earlier steps write.
    declared: Vec<Field>,
}

impl<'a> StepList<'a> {
    /// Starts the list for a stage of this kind and with this input.
    pub fn new(
        watch: &'a mut StepWatch,
        stage: &'static str,
        input: &'a Schema,
        settings: &'a Settings<'a>,
    ) -> StepList<'a> {
        StepList { settings, watch, stage, input, declared: Vec::new() }
    }

    /// Notes that the stage writes a field before its next steps.
    pub fn declare(&mut self, field: Field) {
        self.declared.push(field);
    }

    /// Notes that the stage masks or removes values, which no example may then show.
    pub fn hide_values(&mut self) {
        self.watch.hides_values = true;
    }

    /// The paths that all stages name.
    pub fn paths(&self) -> StepPaths {
        self.watch.paths.clone()
    }

    fn is_declared(&self, field: Field) -> bool {
        field != Field::ID
            && (self.declared.contains(&field) || self.input.iter().any(|other| other.field == field))
    }

    fn push(&mut self, range: Range<usize>, probe: Probe) -> Steps {
        self.watch.push(self.stage, range.start, probe, None)
    }

    /// The stage reads a field that the setting at `path` names.
    pub fn field(&mut self, name: &str, path: &[&str]) -> Steps {
        let field = Field::named(name);
        match Probe::of_read(field, Need::Required) {
            Some(probe) if !self.is_declared(field) => self.push(self.settings.range_at(path), probe),
            _ => Steps::default(),
        }
    }

    /// The same for several fields.
    pub fn fields(&mut self, names: &FieldNames, path: &[&str]) -> Steps {
        Steps(names.as_slice().iter().flat_map(|name| self.field(name, path).0).collect())
    }

    /// The stage removes or keeps what these names cover. They are its whole setting.
    pub fn selection(&mut self, paths: &[FieldPath], names: &FieldNames) -> Steps {
        self.hide_values();
        let mut steps = Steps::default();
        for (at, path) in paths.iter().enumerate() {
            let range = names.range(self.settings, &[], at);
            steps.add(self.namesake(*path, range.clone()));
            if !self.is_declared(path.field) && !path.field.is_export_key() && !path.is_literal() {
                steps.add(self.source(*path, range));
            }
        }
        steps
    }

    /// The stage needs values that a path covers. `record.` declares a field that only some logs have.
    pub fn source(&mut self, path: FieldPath, range: Range<usize>) -> Steps {
        let need = if path.is_of_record() { Need::Optional } else { Need::Required };
        let usage = if self.stage == "drop" { NameUse::Removal } else { NameUse::Path };
        self.push(range, Probe::Field { path, need, usage })
    }

    /// The same for a stage that can take only one value.
    pub fn single_source(&mut self, path: FieldPath, range: Range<usize>) -> Steps {
        if path.is_of_record() || path.field.known().is_some() {
            return self.source(path, range);
        }
        self.push(range, Probe::Field { path, need: Need::Required, usage: NameUse::Value })
    }

    /// Whether a source or an earlier stage keeps the field outside the record.
    pub fn is_outside_record(&self, field: Field) -> bool {
        field.known().is_some()
            || field.is_label()
            || self.input.get(field).is_some_and(|found| found.from == "enrich")
    }

    /// The stage copies what a path covers.
    pub fn copy(&mut self, path: FieldPath, range: Range<usize>) -> Steps {
        if self.is_declared(path.field) || path.field.is_pattern() {
            return Steps::default();
        }
        self.push(range, Probe::Field { path, need: Need::Required, usage: NameUse::Copy })
    }

    /// The stage edits a path, which may name two fields of an event.
    pub fn namesake(&mut self, path: FieldPath, range: Range<usize>) -> Steps {
        if path.is_literal() || path.has_wildcards() {
            return Steps::default();
        }
        self.push(range, Probe::Namesake { path })
    }

    /// The stage evaluates the condition of the setting at `path`.
    pub fn condition(&mut self, condition: &Expr, path: &[&str]) -> Steps {
        // Without these, a filter discards every event.
        let decisive = if self.stage == "filter" { condition.required() } else { Vec::new() };
        self.operations(condition.operations(), path, &|field| {
            (field.is_label() || ACCESS_FIELDS.contains(&field.name())) && !decisive.contains(&field)
        })
    }

    /// The stage computes the expression of the setting at `path`.
    pub fn value(&mut self, value: &ValueExpr, path: &[&str]) -> Steps {
        let operations = value.operations();
        let inputs = Vec::from_iter(operations.iter().filter_map(|operation| match operation.kind {
            OperationKind::Read(field) => Some(field),
            _ => None,
        }));

        // A copy in parentheses, as translated from Filebeat, is of a field that a log may lack.
        let is_optional = value.as_field().is_some() && value.as_str().starts_with('(');
        let mut steps = self.operations(operations, path, &|_| is_optional);
        if !value.is_always_present(self.input) && value.as_field().is_none() {
            steps.add(
                self.push(self.settings.range_at(path), Probe::Computation { value: value.clone(), inputs }),
            );
        }
        steps
    }

    fn operations(
        &mut self,
        operations: Vec<Operation>,
        path: &[&str],
        is_optional: &dyn Fn(Field) -> bool,
    ) -> Steps {
        let mut steps = Steps::default();
        for Operation { kind, guard, range } in operations {
            self.watch.tests_level |= matches!(kind, OperationKind::Read(Field::LEVEL));
            let probe = match kind {
                OperationKind::Read(field) | OperationKind::Test(field) if self.is_declared(field) => None,
                OperationKind::Read(field) if !is_optional(field) => Probe::of_read(field, Need::Required),
                OperationKind::Read(field) | OperationKind::Test(field) => {
                    Probe::of_read(field, Need::Optional)
                }
                OperationKind::Compare { comparison, wants_unit } => self.comparison(comparison, wants_unit),
            };
            if let Some(probe) = probe {
                steps.add(self.watch.push(
                    self.stage,
                    self.settings.range_in(path, range).start,
                    probe,
                    Some(guard),
                ));
            }
        }
        steps
    }

    /// `None` if `check` knows the types of all its fields.
    fn comparison(&self, comparison: Expr, wants_unit: bool) -> Option<Probe> {
        let inputs = Vec::from_iter(comparison.field_names().into_iter().map(|(name, _)| Field::named(name)));
        let is_typed = |field: &Field| {
            field.known().is_some() || self.input.get(*field).is_some_and(|known| known.ty != FieldType::Json)
        };
        (!inputs.iter().all(is_typed)).then_some(Probe::Comparison { comparison, inputs, wants_unit })
    }

    /// The setting at `path` has an effect that the stage [reports](Steps::report) itself.
    pub fn effect(&mut self, path: &[&str], failure: String, remedy: &'static str) -> Steps {
        self.push(self.settings.range_at(path), Probe::Effect { failure, remedy })
    }

    /// The stage [reports](Steps::report_fault) a mistake that one event shows.
    pub fn fault(&mut self, range: Range<usize>) -> Steps {
        self.push(range, Probe::Reported)
    }
}
