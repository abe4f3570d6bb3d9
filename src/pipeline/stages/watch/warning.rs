//! Decides whether a step deserves a warning, and words it.

use super::Moment;
use super::probe::{NameUse, Need, Probe};
use super::step::{ENOUGH_MISSES, Sightings, Step, StepState};
use crate::base::config::suggest::near_miss;
use crate::base::event::field::{FILE, KNOWN};
use crate::base::masking::mask_log_text;
use crate::base::masking::secret_names::mentions_secret;
use crate::pipeline::stages::fields::field_path::FieldPath;

/// The length of a quoted value, in characters.
const EXAMPLE_LEN: usize = 80;

/// The number of other fields that a warning lists.
const LISTED_NAMES: usize = 8;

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

impl Wording {
    /// The warning that is due, without its place.
    pub(super) fn describe(self, step: &Step, moment: Moment) -> Option<String> {
        let sightings = step.sightings();
        let actor = match self.author {
            Author::Pipeline => format!("`{}`", step.stage),
            Author::Command => "this command".to_owned(),
            Author::Filebeat => "this setting".to_owned(),
        };
        match &sightings.state {
            StepState::Faulty(text) => return Some(format!("{actor} {text}")),
            StepState::Undecided if step.misses() > 0 => {}
            _ => return None,
        }

        let has_typo = matches!(&step.probe, Probe::Field { path, .. } if sightings.find_typo(path.own_name()).is_some());
        if moment == Moment::During && step.misses() < ENOUGH_MISSES && !has_typo {
            return None;
        }

        let example = self.quote_example(&sightings);
        Some(match &step.probe {
            Probe::Field { path, .. } if sightings.is_compound => {
                format!(
                    "{actor} cannot read `{}`, which has fields below it or is inside a list or a constant; name one value, as in `a.b` or `a[0].b`, or use `unnest`",
                    path.name
                )
            }
            Probe::Field { need: Need::Optional, .. } if !has_typo => return None,
            Probe::Field { path, usage, .. } => {
                let remedy = self.suggest(path, *usage, &sightings);
                if self.author == Author::Command {
                    format!("no selected record has the field `{}`; {remedy}", path.name)
                } else {
                    format!("{actor}: no event so far has a field `{}`; {remedy}", path.name)
                }
            }
            Probe::Comparison { comparison, wants_unit, .. } => {
                let remedy = if *wants_unit {
                    "a plain number has no unit, so compare it with a number"
                } else {
                    "give both sides the same type"
                };
                format!("{actor} could never evaluate `{}`{example}; {remedy}", comparison.as_str())
            }
            Probe::Computation { value, .. } => {
                let expression = value.as_str().trim();
                format!(
                    "{actor} has had no result for `{expression}` so far{example}; check the expression's names, formats and patterns"
                )
            }
            Probe::Effect { failure, remedy } => format!("{actor}: {failure}{example}; {remedy}"),
            Probe::Reported | Probe::OwnId | Probe::Namesake { .. } => return None,
        })
    }

    fn suggest(self, path: &FieldPath, usage: NameUse, sightings: &Sightings) -> String {
        let name = path.own_name();
        // A name with `*` stands for keys that may be data.
        let seen = sightings.names.iter().map(String::as_str).filter(|other| !other.contains('*'));
        let all = seen.clone().chain(KNOWN.iter().map(|known| known.name)).chain([FILE]);
        let near = near_miss(name, all.filter(|other| *other != name));
        let ending = format!(".{name}");
        let nested = seen.clone().chain(["tool.duration"]).find(|other| other.ends_with(&ending));

        let last_part = |name: &str| name.rsplit('.').next().unwrap_or_default().to_owned();
        let elsewhere = || {
            let parts = Vec::from_iter(seen.clone().map(last_part));
            let part = near_miss(&last_part(name), parts.iter().map(String::as_str))?;
            seen.clone().find(|other| *other != name && last_part(other) == part)
        };

        if let Some(other) = near.or(nested).or_else(elsewhere) {
            let is_read = matches!(usage, NameUse::Value | NameUse::Copy);
            let other = if is_read { sightings.to_readable(other) } else { other.to_owned() };
            format!("did you mean `{other}`?")
        } else if let Some(other) = sightings.names.iter().find(|other| other.ends_with(&ending)) {
            format!("write `{other}` with a key in place of `*`")
        } else if name.starts_with("tool.") {
            "calls have `tool.name` and `tool.duration`, and `exists(tool.error)` finds failed ones"
                .to_owned()
        } else if self.author == Author::Command {
            "`mcpp logs --format json` shows the fields".to_owned()
        } else if self.author == Author::Filebeat && sightings.names.is_empty() {
            "check its name, and that an earlier setting decodes the line".to_owned()
        } else if usage == NameUse::Copy && self.author == Author::Pipeline {
            format!("write '\"{name}\"' for the text")
        } else if sightings.names.is_empty() {
            "check its name, and that `parse` comes first and reads the log's format".to_owned()
        } else {
            let listed = Vec::from_iter(seen.filter(|other| !other.contains('.')).take(LISTED_NAMES));
            format!("check its name: records have `{}`", listed.join("`, `"))
        }
    }

    /// The example as a clause. A value that a stage may be meant to hide keeps only its form.
    fn quote_example(self, sightings: &Sightings) -> String {
        let Some((field, value)) = &sightings.example else { return String::new() };
        let name = field.name();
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
