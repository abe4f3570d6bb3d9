//! Notices the steps of a question that have no effect, which `check` cannot see because it has no data.
//!
//! * A *step* is one thing that a stage does: it reads a name, computes, parses or removes. Each has one [`FieldCount`].
//! * A step that has applied once is no longer looked at, and then costs one atomic load.
//! * A warning changes no event, exit code or readiness. Only a [gate](StepWatch::for_gate) fails on what it has counted.
//!
//! The plan lets each stage list its steps ([`StepList`]). The stage shows them its events ([`Steps`]),
//! and the engine asks the [`StepWatch`] for the warnings.
//!
//! [`FieldCount`]: crate::pipeline::expr::field_count::FieldCount

pub mod leaves;
mod name_likeness;
mod probe;
mod step;
mod step_list;
mod warning;

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use memchr::memmem;

use probe::{Need, Probe};
use step::Step;
pub use step::Steps;
pub use step_list::StepList;
use warning::{Author, Wording};

use crate::base::config::diagnostic::Severity;
use crate::base::config::report::Report;
use crate::base::config::secret_masking;
use crate::base::config::source_files::SourceFiles;
use crate::base::event::{Batch, Field};
use crate::base::text::human::blank_controls;
use crate::pipeline::expr::field_count::FieldRole;
use crate::pipeline::expr::field_refs::{no_field, unquoted_word};
use crate::pipeline::expr::{EvalScratch, Expr};
use crate::pipeline::stages::fields::field_path::FieldPath;

/// Until this many records are read, no prefilter hides one from a step that has not applied.
const UNFILTERED_RECORDS: u64 = 1000;

/// When the watch is asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Moment {
    /// More events follow, so a few misses prove nothing.
    During,
    /// The run has ended.
    End,
}

/// The steps of one pipeline. Its clones share them.
#[derive(Clone, Debug, Default)]
pub struct StepWatch {
    /// By their numbers.
    steps: Vec<Arc<Step>>,
    /// The fields that a command's answer depends on; `None` for a pipeline file.
    asked: Option<Steps>,
    /// The gate whose evaluation counts for the steps.
    gate: Option<Expr>,
    /// The files that the steps' places refer to.
    files: Option<Arc<SourceFiles>>,
    /// The files have Filebeat's processors, and the user has never seen the stages.
    is_translated: bool,
    /// A stage masks or removes values, so examples show only their form.
    hides_values: bool,
    /// An expression reads the level, which `parse` may not find in a log.
    tests_level: bool,
    /// The caller reports the warnings, and not the engine.
    is_collected: bool,
    records: Arc<AtomicU64>,
    paths: StepPaths,
}

/// The paths that the steps of a plan name. A stage may keep it, and then also sees those of the later stages.
#[derive(Clone, Debug, Default)]
pub struct StepPaths(Arc<Mutex<NamedPaths>>);

/// The content of [`StepPaths`].
#[derive(Debug, Default)]
pub(crate) struct NamedPaths {
    pub paths: Vec<FieldPath>,
    /// Whether a stage also removes or masks fields that no path names.
    pub hides_others: bool,
}

impl StepPaths {
    pub(crate) fn lock(&self) -> MutexGuard<'_, NamedPaths> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl StepWatch {
    /// Whether no stage has a step that could lack its effect.
    pub fn is_empty(&self) -> bool {
        self.steps.is_empty()
    }

    /// Whether an expression reads the level.
    pub fn tests_level(&self) -> bool {
        self.tests_level
    }

    /// Lets the warnings name their places in these files.
    pub fn locate(&mut self, files: &SourceFiles, is_translated: bool) {
        self.is_translated = is_translated;
        self.files = (!self.steps.is_empty()).then(|| Arc::new(files.clone()));
    }

    /// Leaves the warnings to the caller, who keeps the returned watch.
    pub fn collect(&mut self) -> StepWatch {
        self.is_collected = true;
        self.clone()
    }

    /// Watches for a command that reads these fields. They are looked for in all records, in place of the stages' names.
    pub fn ask(&mut self, names: &[String]) {
        self.files = None;
        // Their values of another type still count.
        self.steps.iter().filter(|step| !step.probe.is_about_values()).for_each(|step| step.count.note(true));

        let mut asked = Steps::default();
        for field in BTreeSet::from_iter(names.iter().map(|name| Field::named(name))) {
            if let Some(probe) = Probe::of_read(field, Need::Required) {
                asked.0.push(self.push(Step::new("", 0, probe)));
            }
        }
        self.asked = Some(asked);
    }

    /// Watches a condition that decides an exit code. Any record may have the name that it was meant to read.
    pub fn for_gate(gate: &Expr) -> StepWatch {
        let counted = gate.clone();
        let mut watch = StepWatch { asked: Some(Steps::default()), ..StepWatch::default() };
        for used in counted.field_uses() {
            let need = if used.role == FieldRole::Alternative { Need::Optional } else { Need::Required };
            let Some(probe @ Probe::Field { .. }) = Probe::of_read(used.field, need) else {
                continue;
            };
            let step =
                Step::new("", 0, probe).of_gate((used.role != FieldRole::Tested).then(|| gate.clone()));
            used.count_in(&watch.push(step).count);
        }
        watch.gate = (!watch.is_empty()).then_some(counted);
        watch.start();
        watch
    }

    /// The reasons why a gate could not match, each with its remedy. An absent field alone is none: a log without errors
    /// has no `error.message`.
    pub fn gate_obstacles(&self) -> Vec<String> {
        let is_alternative = |step: &Step| step.probe.required_name().is_none();
        let has_alternative = self.steps.iter().any(|step| is_alternative(step) && step.count.is_present());
        let steps = self
            .steps
            .iter()
            .filter(|step| step.count.is_present() || !(has_alternative && is_alternative(step)));
        let obstacles = BTreeSet::from_iter(steps.filter_map(|step| warning::gate_obstacle(step)));
        Vec::from_iter(obstacles.iter().map(|text| blank_controls(text)))
    }

    fn push(&mut self, step: Step) -> Arc<Step> {
        if let Probe::Field { path, .. } | Probe::Namesake { path } = &step.probe {
            self.paths.lock().paths.push(*path);
        }
        self.steps.push_mut(Arc::new(step)).clone()
    }

    /// Starts watching. Until then, as in a plan that is only checked, the steps ignore their events.
    pub fn start(&self) {
        self.steps.iter().for_each(|step| step.open());
    }

    /// The names whose absence the watch reports.
    pub fn required_names(&self) -> Vec<String> {
        self.steps.iter().filter_map(|step| step.probe.required_name()).map(str::to_owned).collect()
    }

    /// Whether the next batch must pass all stages whole. A prefilter could hide every event from a misspelt condition.
    pub fn needs_all_records(&self) -> bool {
        self.asked.is_none()
            && self.records.load(Ordering::Relaxed) < UNFILTERED_RECORDS
            && self.steps.iter().any(|step| step.is_open() && step.probe.is_about_reading())
    }

    /// Looks at a batch after the shared stages.
    pub fn observe(&self, batch: &Batch) {
        if self.steps.is_empty() {
            return;
        }
        self.records.fetch_add(batch.counts.read, Ordering::Relaxed);

        if let Some(gate) = &self.gate {
            let mut scratch = EvalScratch::default();
            batch.alive().for_each(|row| _ = gate.eval(batch, row, &mut scratch));
            return self.steps.iter().for_each(|step| step.observe(batch, batch.alive()));
        }

        for step in self.asked.iter().flat_map(|asked| &asked.0) {
            step.observe(batch, 0..batch.rows.len());
            step.count.add_absent(batch.counts.prefiltered);
        }
        if batch.counts.prefiltered > 0 {
            for step in self.steps.iter().filter(|step| step.is_open()) {
                if step.probe.required_name().is_some_and(|name| has_key(batch.text.buf(), name)) {
                    step.count.note(true);
                }
            }
        }
    }

    /// Logs the warnings that are due, unless the caller collects them.
    pub fn log_warnings(&self, moment: Moment) {
        if !self.is_collected {
            StepWatch::log_for_all(std::slice::from_ref(self), moment);
        }
    }

    /// Logs the warnings for several runs of one file. A step counts as applied if it has in any of them.
    pub fn log_for_all(runs: &[StepWatch], moment: Moment) {
        let steps = || {
            runs.iter().flat_map(|run| {
                run.steps.iter().enumerate().map(move |(number, step)| (run, step, (number, step.offset)))
            })
        };
        let mut settled =
            BTreeSet::from_iter(steps().filter(|(_, step, _)| step.count.is_present()).map(|(.., id)| id));
        let mut logged = BTreeSet::new();
        for (run, step, id) in steps() {
            let absence = run.describe(step, |wording| wording.absence(step, moment));
            let absence = absence.inspect(|_| step.close()).filter(|_| settled.insert(id));
            let types = run.describe(step, |wording| wording.other_types(step));
            for warning in absence.into_iter().chain(types.filter(|_| step.report_other_types(moment))) {
                if logged.insert(warning.clone()) {
                    tracing::warn!("{warning}");
                }
            }
        }
    }

    /// After a run: the warnings about fields that no record has.
    pub fn unknown_fields(&self) -> Vec<String> {
        self.absences(|probe| probe.required_name().is_some()).collect()
    }

    /// After a run: the other warnings.
    pub fn other_warnings(&self) -> Vec<String> {
        let types =
            self.steps.iter().filter_map(|step| self.describe(step, |wording| wording.other_types(step)));
        self.absences(|probe| probe.required_name().is_none()).chain(BTreeSet::from_iter(types)).collect()
    }

    fn absences(&self, is_wanted: fn(&Probe) -> bool) -> impl Iterator<Item = String> {
        let steps = self.steps.iter().filter(move |step| is_wanted(&step.probe));
        steps.filter_map(|step| self.describe(step, |wording| wording.absence(step, Moment::End)))
    }

    /// Whether a step is about what the user has written. A translation also reads fields of its own.
    fn is_written(&self, step: &Step) -> bool {
        let text =
            self.files.as_ref().and_then(|files| files.file_at(step.offset)).map_or("", |file| &file.text);
        let has = |name: &str| text.contains(name.trim_start_matches("record."));
        match &step.probe {
            Probe::Field { path, need, .. } => *need == Need::Required && has(path.own_name()),
            Probe::Computation { inputs, .. } => {
                inputs.iter().all(|field| field.known().is_some() || has(field.name()))
            }
            Probe::Namesake { .. } | Probe::OwnId | Probe::Conversion { .. } => false,
            Probe::Effect { .. } | Probe::Reported => true,
        }
    }

    fn describe(&self, step: &Step, word: impl Fn(Wording) -> Option<String>) -> Option<String> {
        let author = match self.is_translated {
            _ if self.asked.is_some() => Author::Command,
            true if !self.is_written(step) => return None,
            true => Author::Filebeat,
            false => Author::Pipeline,
        };
        let wording = Wording { author, hides_values: self.hides_values };
        // A name may be a variable's value, and other parts come from the log.
        let text = blank_controls(&secret_masking::mask(&word(wording)?));
        Some(match self.files.as_ref().and_then(|files| files.file_at(step.offset)) {
            Some(file) => format!("{}:{}: {text}", file.name, file.line_column(step.offset).line),
            None => text,
        })
    }
}

/// Removes the guesses of `check` that records lack one of these names. A run judges them by its data.
pub fn remove_guesses(report: &mut Report, names: &[String]) {
    let guesses = BTreeSet::from_iter(names.iter().flat_map(|name| [no_field(name), unquoted_word(name)]));
    report
        .findings
        .retain(|finding| finding.severity == Severity::Error || !guesses.contains(&finding.message));
}

/// Whether unparsed text has the last part of a name as a key.
fn has_key(text: &[u8], name: &str) -> bool {
    let key = name.rsplit('.').next().unwrap_or(name);
    memmem::find_iter(text, key).any(|at| {
        matches!(text.get(at + key.len()), Some(b'"' | b'\\' | b'='))
            && !text[..at].last().is_some_and(u8::is_ascii_alphanumeric)
    })
}
