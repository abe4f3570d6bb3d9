//! The kinds of step that a stage can declare.

use std::ops::Range;
use std::sync::OnceLock;

use super::probe::{NameUse, Need, Probe};
use super::step::{Step, Steps};
use super::{StepPaths, StepWatch};
use crate::base::config::Settings;

use crate::base::event::{Field, Schema};
use crate::pipeline::expr::field_count::{FieldRole, FieldUse};
use crate::pipeline::expr::field_refs::FieldNames;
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
        Steps(vec![self.watch.push(Step::new(self.stage, range.start, probe))])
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
        let is_filter = self.stage == "filter";
        self.uses(condition.field_uses(), path, &|field| {
            // Without a field that it requires, a filter discards every event.
            (field.is_label() || ACCESS_FIELDS.contains(&field.name()))
                && !(is_filter && condition.requires(field))
        })
    }

    /// The stage computes the expression of the setting at `path`. With `needs_result`, it must have one sometimes.
    pub fn value(&mut self, value: &ValueExpr, path: &[&str], needs_result: bool) -> Steps {
        let mut steps = Steps::default();
        if needs_result && !value.is_always_present(self.input) && value.as_field().is_none() {
            let reads = value.field_uses().into_iter().filter(|used| used.role == FieldRole::Read);
            let probe =
                Probe::Computation { value: value.clone(), inputs: reads.map(|used| used.field).collect() };
            steps = self.push(self.settings.range_at(path), probe);
        }

        // A copy in parentheses, as translated from Filebeat, is of a field that a log may lack.
        let is_optional = value.as_field().is_some() && value.as_str().starts_with('(');
        steps.add(self.uses(value.field_uses(), path, &|_| is_optional));
        steps
    }

    fn uses(&mut self, uses: Vec<FieldUse<'_>>, path: &[&str], is_optional: &dyn Fn(Field) -> bool) -> Steps {
        let mut steps = Steps::default();
        for used in uses {
            let is_read = used.role == FieldRole::Read;
            self.watch.tests_level |= is_read && used.field == Field::LEVEL;
            let need = if is_read && !is_optional(used.field) { Need::Required } else { Need::Optional };
            let Some(probe) = Probe::of_read(used.field, need) else { continue };

            let mut step =
                Step::new(self.stage, self.settings.range_in(path, used.range.clone()).start, probe);
            step.is_in_expression = true;
            if self.is_declared(used.field) || used.role == FieldRole::Alternative {
                step.count.note(true);
            }
            used.count_in(&step.count);
            steps.0.push(self.watch.push(step));
        }
        steps
    }

    /// The stage converts a field, and [counts](Steps::count_removed) the values that it removes instead.
    pub fn conversion(&mut self, field: Field, range: Range<usize>) -> Steps {
        self.push(range, Probe::Conversion { field })
    }

    /// The setting at `path` has an effect that the stage [reports](Steps::report) itself.
    pub fn effect(&mut self, path: &[&str], failure: String, remedy: &'static str) -> Steps {
        self.push(self.settings.range_at(path), Probe::Effect { failure, remedy, input: OnceLock::new() })
    }

    /// The stage [reports](Steps::report_fault) a mistake that one event shows.
    pub fn fault(&mut self, range: Range<usize>) -> Steps {
        self.push(range, Probe::Reported)
    }
}
