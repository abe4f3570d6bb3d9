//! Finds the name that was meant in place of one that no record has.

use std::collections::BTreeMap;

use super::leaves::to_shown;
use super::probe::{NameUse, Need, Probe};
use crate::base::config::suggest::near_miss;
use crate::base::event::{Batch, Field};
use crate::pipeline::expr::{EvalScratch, Expr};
use crate::pipeline::stages::fields::field_path::FieldPath;

/// The number of related names of a batch with which a gate is tried.
const MAX_TRIALS: usize = 64;

/// In a shorter word, one other letter makes another word: `code` and `node`.
const MIN_MISSPELT_LEN: usize = 5;

/// The starts of the words for a failure. Only failures have such a field, so a clean log rightly lacks it.
const FAILURE_WORDS: [&str; 6] = ["err", "exc", "fail", "fault", "panic", "stack"];

/// How a record's name resembles the one that was asked for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Likeness {
    /// It is the same name in another spelling, or with further parts around it.
    NearMiss,
    /// It may be meant, but may also be another field.
    Related,
    Unrelated,
}

/// The nearest of the names that records have had.
#[derive(Debug, Default)]
pub(super) struct NearestName {
    /// With the number of letters by which it differs, and as a warning may show it.
    pub found: Option<(Likeness, usize, String)>,
    /// The asked name covers values that cannot be read as one.
    pub is_compound: bool,
    /// A related name is a near miss if this gate would match with it.
    gate: Option<Expr>,
}

impl NearestName {
    pub(super) fn for_gate(gate: Option<Expr>) -> NearestName {
        NearestName { gate, ..NearestName::default() }
    }

    pub(super) fn offer(
        &mut self,
        asked: &FieldPath,
        usage: NameUse,
        names: &BTreeMap<Vec<u8>, bool>,
        batch: &Batch,
    ) {
        let mut trials = 0..MAX_TRIALS;
        for name in names.keys().filter_map(|name| str::from_utf8(name).ok()) {
            let likeness = match (likeness(asked.own_name(), name), &self.gate) {
                (Likeness::Unrelated, _) => continue,
                (Likeness::Related, Some(gate))
                    if trials.next().is_some() && matches_with(gate, asked.name, name, batch) =>
                {
                    Likeness::NearMiss
                }
                (likeness, _) => likeness,
            };
            // An expression reads one element of a list.
            let mut shown = to_shown(name);
            let is_read = matches!(usage, NameUse::Value | NameUse::Copy) && shown == name;
            for (dot, _) in name.rmatch_indices('.').filter(|_| is_read) {
                if names.get(&name.as_bytes()[..dot]) == Some(&true) {
                    shown.insert_str(dot, "[0]");
                }
            }
            let offered = (likeness, strsim::osa_distance(asked.own_name(), name), shown);
            self.found = self.found.take().into_iter().chain([offered]).min();
        }
    }

    /// Whether it differs from the asked name by a single letter.
    pub(super) fn is_typo(&self, asked: &FieldPath) -> bool {
        asked.own_name().len() > 3 && matches!(self.found, Some((_, 1, _)))
    }
}

/// Whether a gate would match a record if it read `new` in place of `old`. mcpp's own names are never meant.
fn matches_with(gate: &Expr, old: &str, new: &str, batch: &Batch) -> bool {
    let field = Field::named(new);
    if Probe::of_read(field, Need::Required).is_none() || field.alias_target().is_some() {
        return false;
    }

    let mut text = gate.as_str().to_owned();
    for (_, range) in gate.field_names().into_iter().rev().filter(|(name, _)| *name == old) {
        if text.get(range.clone()).is_some() {
            text.replace_range(range, new);
        }
    }
    let mut scratch = EvalScratch::default();
    Expr::parse(text.as_str())
        .is_ok_and(|variant| batch.alive().any(|row| variant.eval(batch, row, &mut scratch)))
}

fn likeness(asked: &str, found: &str) -> Likeness {
    let parts = Vec::from_iter(found.split('.'));
    for start in 0..parts.len() {
        if (start + 1..=parts.len()).any(|end| is_same_name(asked, &parts[start..end].join("."))) {
            return Likeness::NearMiss;
        }
    }

    let (mut asked_words, found_words) = (words(asked), words(found));
    if names_a_failure(&asked_words) && !names_a_failure(&found_words) {
        return Likeness::Unrelated;
    }
    // The names that mcpp gives to an access log's fields start with it, and those of other programs rarely do.
    asked_words.retain(|word| word != "http");

    let shares_words = contains(&found_words, &asked_words) || contains(&asked_words, &found_words);
    if shares_words || near_miss(asked, [found, last_part(found)]).is_some() {
        Likeness::Related
    } else {
        Likeness::Unrelated
    }
}

/// Whether two names differ only in case, in separators, or by one slip of the keyboard.
fn is_same_name(asked: &str, found: &str) -> bool {
    let (last, other_last) = (last_part(asked), last_part(found));
    let may_be_misspelt = last.len().max(other_last.len()) >= MIN_MISSPELT_LEN
        || last == other_last && asked.len() >= last.len() + MIN_MISSPELT_LEN;
    strsim::osa_distance(&words(asked).concat(), &words(found).concat()) <= usize::from(may_be_misspelt)
}

fn last_part(name: &str) -> &str {
    name.rsplit('.').next().unwrap_or(name)
}

/// The words of a name in lower case: `http`, `status` and `code` for `http.statusCode`.
fn words(name: &str) -> Vec<String> {
    let mut spaced = String::new();
    let mut follows_lower = false;
    for letter in name.chars() {
        if letter.is_uppercase() && follows_lower {
            spaced.push(' ');
        }
        follows_lower = letter.is_lowercase();
        spaced.extend(letter.to_lowercase());
    }
    spaced
        .split(|sign: char| !sign.is_alphanumeric())
        .filter(|word| !word.is_empty())
        .map(str::to_owned)
        .collect()
}

fn names_a_failure(words: &[String]) -> bool {
    words.iter().any(|word| FAILURE_WORDS.iter().any(|start| word.starts_with(start)))
}

fn contains(whole: &[String], part: &[String]) -> bool {
    !part.is_empty() && whole.windows(part.len()).any(|window| window == part)
}

#[cfg(test)]
mod tests {
    use super::Likeness::{NearMiss, Related, Unrelated};
    use super::*;

    #[test]
    fn only_another_form_of_the_same_name_is_a_near_miss() {
        for (asked, found, expected) in [
            ("status", "http.status", NearMiss),
            ("stauts", "http.status", NearMiss),
            ("htp.status", "http.status", NearMiss),
            ("statusCode", "status_code", NearMiss),
            ("error", "error.message", NearMiss),
            ("http.status", "status", Related),
            ("http.status", "res.statusCode", Related),
            ("duration", "duration_ms", Related),
            ("code", "node", Related),
            ("user.id", "user.ip", Related),
            ("error.message", "message", Unrelated),
            ("error.message", "user.message", Unrelated),
            ("queue.size", "response.size", Unrelated),
            ("status", "path", Unrelated),
        ] {
            assert_eq!(likeness(asked, found), expected, "{asked}, {found}");
        }
    }
}
