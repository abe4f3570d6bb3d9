//! Decides whether a step deserves a warning, and words it.

use std::sync::atomic::Ordering::Relaxed;

use super::Moment;
use super::name_likeness::Likeness;
use super::probe::{NameUse, Need, Probe};
use super::step::Step;
use crate::base::config::suggest::near_miss;
use crate::base::event::Field;
use crate::base::event::field::{FILE, KNOWN};
use crate::base::masking::mask_log_text;
use crate::base::masking::secret_names::mentions_secret;
use crate::base::wording::count;
use crate::pipeline::expr::field_count::ENOUGH_ABSENCES;
use crate::pipeline::stages::fields::field_path::FieldPath;

/// The length of a quoted value, in characters.
const EXAMPLE_LEN: usize = 80;

const SAME_TYPE: &str =
    "give both sides the same type: a plain number has no unit, and no separator of thousands";

/// What the user has written.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Author {
    /// Stages.
    Pipeline,
    /// Flags or a query.
    Command,
    /// Inputs and processors.
    Filebeat,
}

/// How a run's warnings are worded.
#[derive(Clone, Copy)]
pub(super) struct Wording {
    pub author: Author,
    pub hides_values: bool,
}

/// Why a step's field has kept its gate from matching.
pub(super) fn gate_obstacle(step: &Step) -> Option<String> {
    let Probe::Field { path: FieldPath { name, .. }, .. } = &step.probe else { return None };
    if step.count.may_be_quantity() {
        let values = count(step.count.other_type(), "value");
        return Some(format!("it cannot compare {values} of `{name}`; {SAME_TYPE}"));
    }
    let nearest = step.nearest();
    match nearest.found.as_ref().filter(|_| !step.count.is_present())? {
        (Likeness::NearMiss, 0, _) => {
            Some(format!("records have `{name}` only inside a list; name one value, as in `a[0].b`"))
        }
        (Likeness::NearMiss, _, meant) => {
            Some(format!("no record has the field `{name}`, but some have `{meant}`; correct the name"))
        }
        _ => None,
    }
}

impl Wording {
    fn actor(self, step: &Step) -> String {
        match self.author {
            Author::Pipeline => format!("`{}`", step.stage),
            Author::Command => "this command".to_owned(),
            Author::Filebeat => "this setting".to_owned(),
        }
    }

    /// The warning about the values of another type, without its place.
    pub(super) fn other_types(self, step: &Step) -> Option<String> {
        let (actor, values) = (self.actor(step), count(step.count.other_type(), "value"));
        match &step.probe {
            _ if step.count.other_type() == 0 => None,
            Probe::Field { path, .. } => {
                let example = self.quote_example(step, Some(path.field));
                Some(format!("{actor} could not use {values} of `{}`{example}; {SAME_TYPE}", path.name))
            }
            Probe::Conversion { field } => {
                let (name, example) = (field.name(), self.quote_example(step, Some(*field)));
                Some(format!(
                    "{actor} has removed {values} of `{name}` for which it had no result{example}; add `?? {name}` to keep them"
                ))
            }
            _ => None,
        }
    }

    /// The warning that is due about a step that has never applied, without its place.
    pub(super) fn absence(self, step: &Step, moment: Moment) -> Option<String> {
        let (actor, nearest) = (self.actor(step), step.nearest());
        if step.is_reported.load(Relaxed) || step.count.is_present() {
            return None;
        }
        if let Some(text) = step.fault.get() {
            return Some(format!("{actor} {text}"));
        }

        let has_typo = matches!(&step.probe, Probe::Field { path, .. } if nearest.is_typo(path));
        let enough = if moment == Moment::During && !has_typo { ENOUGH_ABSENCES } else { 1 };
        Some(match &step.probe {
            _ if step.count.absent() < enough => return None,
            Probe::Field { path, .. } if nearest.is_compound => format!(
                "{actor} cannot read `{}`, which has fields below it or is inside a list or a constant; name one value, as in `a.b` or `a[0].b`, or use `unnest`",
                path.name
            ),
            Probe::Field { need: Need::Optional, .. } if !has_typo => return None,
            Probe::Field { path, usage, .. } => {
                let remedy = self.suggest(path.own_name(), *usage, nearest.found.as_ref());
                if self.author == Author::Command {
                    format!("no selected record has the field `{}`; {remedy}", path.name)
                } else {
                    format!("{actor}: no event so far has a field `{}`; {remedy}", path.name)
                }
            }
            Probe::Computation { value, inputs } => format!(
                "{actor} has had no result for `{}` so far{}; check the expression's names, formats and patterns",
                value.as_str().trim(),
                self.quote_example(step, inputs.first().copied())
            ),
            Probe::Effect { failure, remedy, input } => {
                format!("{actor}: {failure}{}; {remedy}", self.quote_example(step, input.get().copied()))
            }
            Probe::Conversion { .. } | Probe::Reported | Probe::OwnId | Probe::Namesake { .. } => {
                return None;
            }
        })
    }

    fn suggest(self, name: &str, usage: NameUse, nearest: Option<&(Likeness, usize, String)>) -> String {
        let known = near_miss(name, KNOWN.iter().map(|known| known.name).chain([FILE]));
        let known = known.or((name == "duration").then(|| Field::TOOL_DURATION.name()));
        let meant = match nearest {
            Some((likeness, _, other)) if *likeness == Likeness::NearMiss || known.is_none() => {
                Some(other.as_str())
            }
            _ => known,
        };
        match (meant, self.author) {
            (Some(other), _) => format!("did you mean `{other}`?"),
            _ if name.starts_with("tool.") => {
                "calls have `tool.name` and `tool.duration`, and `exists(tool.error)` finds failed ones"
                    .to_owned()
            }
            (_, Author::Command) => "`mcpp logs --format json` shows the fields".to_owned(),
            (_, Author::Filebeat) => {
                "check its name, and that an earlier setting decodes the line".to_owned()
            }
            _ if usage == NameUse::Copy => format!("write '\"{name}\"' for the text"),
            _ => "check its name, and that `parse` comes first and reads the log's format".to_owned(),
        }
    }

    /// The example as a clause. A value that a stage may be meant to hide keeps only its form.
    fn quote_example(self, step: &Step, field: Option<Field>) -> String {
        let Some((name, value)) = field.map(Field::name).zip(step.count.example()) else {
            return String::new();
        };
        let is_secret = mentions_secret(name);
        let masked = mask_log_text(value);
        let shown = masked.chars().take(EXAMPLE_LEN);
        if !self.hides_values && !is_secret {
            return format!(", as where `{name}` is `{}`", String::from_iter(shown));
        }

        let form = shown.map(|letter| match letter {
            _ if letter.is_numeric() => '0',
            _ if letter.is_alphabetic() => 'x',
            _ => letter,
        });
        format!(", as where `{name}` has the form `{}`", String::from_iter(form))
    }
}
