//! Predicate pushdown: literals that can be searched in raw text before parsing.
//!
//! * [`RequiredLiterals`] never change a result: a record without any of them cannot affect later stages. The
//!   [module](super) has the one exception.
//! * They contain only characters that no JSON encoder escapes, so they also match escaped text. A leading quote is
//!   allowed, because its backslash precedes the match.
//! * They describe the record after joining and unwrapping. A byte search must fall back to the normal path if the raw
//!   bytes may differ: wrapped log formats, colour codes, split records, an open record.

use std::collections::BTreeSet;
use std::fmt;

use crate::base::event::Level;
use crate::base::requirement::{Case, Letter, Requirement, Spelling};

/// Minimum literal length. Shorter literals occur in nearly every batch.
const MIN_LITERAL_LEN: usize = 3;

/// The most letters of a literal that may have either case. Each doubles the number of texts to search for.
const MAX_FREE_LETTERS: usize = 4;

/// A record is relevant only if it contains one of the texts or has one of the levels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredLiterals {
    /// ASCII literals, matched case-sensitively in the record's raw text.
    pub texts: BTreeSet<Box<str>>,
    /// Levels in any spelling, including those the parser infers (crash output is ERROR).
    pub levels: BTreeSet<Level>,
}

impl Requirement {
    /// The literals of which every selected record has one, or the reason why there are none.
    pub fn to_literals(&self) -> Result<RequiredLiterals, String> {
        match self {
            Requirement::All(parts) => most_selective(parts),
            Requirement::Any(parts) => {
                let mut all = RequiredLiterals::default();
                for part in parts {
                    all.or(&part.to_literals()?);
                }
                Ok(all)
            }
            Requirement::Text(spelling) => RequiredLiterals::of_spelling(spelling)
                .ok_or_else(|| format!("\"{}\" is too short, or may be escaped", spelling.to_text())),
            Requirement::Pattern { source, parts } => {
                parts.to_literals().map_err(|_| format!("no literal is in every match of `{source}`"))
            }
            Requirement::Level(levels) => Ok(RequiredLiterals::levels(levels.iter().copied())),
            Requirement::Stage(texts) => {
                Ok(RequiredLiterals { texts: texts.clone(), levels: BTreeSet::new() })
            }
            Requirement::Server(_) => Err(String::new()),
            Requirement::Unknown(reason) => Err(reason.clone()),
        }
    }
}

/// The best literals of several requirements that all hold.
fn most_selective(parts: &[Requirement]) -> Result<RequiredLiterals, String> {
    let mut best: Option<RequiredLiterals> = None;
    let mut reasons = Vec::new();
    for part in parts {
        match part.to_literals() {
            Ok(found) if best.as_ref().is_none_or(|old| old.selectivity() < found.selectivity()) => {
                best = Some(found);
            }
            Err(reason) if !reason.is_empty() => reasons.push(reason),
            Ok(_) | Err(_) => {}
        }
    }
    best.ok_or_else(|| reasons.join("; "))
}

/// The longest run of letters that no encoder escapes, and of which few may have either case.
fn longest_searchable(letters: &[Letter]) -> &[Letter] {
    let mut longest = &letters[..0];
    let mut start = 0;
    let mut free_letters = 0;
    for (at, letter) in letters.iter().enumerate() {
        let is_verbatim =
            letter.sign.is_ascii_alphanumeric() || " _-.:,;=()[]{}#@!?*+|~^%$".contains(letter.sign);
        if !is_verbatim || letter.case == Case::Unicode {
            start = at + 1;
            free_letters = 0;
            continue;
        }

        free_letters += usize::from(letter.case == Case::Ascii);
        // Leading and trailing spaces may be line breaks in the raw text.
        while start <= at && (free_letters > MAX_FREE_LETTERS || letters[start].sign == ' ') {
            free_letters -= usize::from(letters[start].case == Case::Ascii);
            start += 1;
        }
        if letter.sign != ' ' && at + 1 - start >= longest.len() {
            longest = &letters[start..=at];
        }
    }
    longest
}

impl RequiredLiterals {
    /// Every way to write the longest searchable part of a text.
    fn of_spelling(spelling: &Spelling) -> Option<RequiredLiterals> {
        let letters = longest_searchable(&spelling.0);
        if letters.len() < MIN_LITERAL_LEN {
            return None;
        }

        let mut texts = vec![String::new()];
        for letter in letters {
            let mut capitalised = if letter.case == Case::Ascii { texts.clone() } else { Vec::new() };
            capitalised.iter_mut().for_each(|text| text.push(letter.sign.to_ascii_uppercase()));
            texts.iter_mut().for_each(|text| text.push(letter.sign));
            texts.extend(capitalised);
        }
        Some(RequiredLiterals { texts: texts.into_iter().map(Box::from).collect(), levels: BTreeSet::new() })
    }

    /// Requires one of these texts.
    pub fn texts(texts: &[&str]) -> RequiredLiterals {
        RequiredLiterals { texts: texts.iter().map(|&text| text.into()).collect(), levels: BTreeSet::new() }
    }

    /// Requires one of these levels.
    pub fn levels(levels: impl IntoIterator<Item = Level>) -> RequiredLiterals {
        RequiredLiterals { texts: BTreeSet::new(), levels: levels.into_iter().collect() }
    }

    /// Whether there is nothing to search for.
    pub fn is_empty(&self) -> bool {
        self.texts.is_empty() && self.levels.is_empty()
    }

    /// Adds another condition's literals as alternatives.
    pub fn or(&mut self, other: &RequiredLiterals) {
        self.texts.extend(other.texts.iter().cloned());
        self.levels.extend(other.levels.iter().copied());
    }

    /// Estimates how rare the literals are. If two sets are both required, the one with the higher score is searched.
    fn selectivity(&self) -> usize {
        // A level has many spellings; any text is better.
        if !self.levels.is_empty() {
            return 0;
        }
        let shortest = self.texts.iter().map(|text| text.len()).min().unwrap_or(0);
        (shortest * 4).saturating_sub(self.texts.len()).max(1)
    }
}

impl fmt::Display for RequiredLiterals {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let mut separator = "";
        for text in &self.texts {
            write!(f, "{separator}{text:?}")?;
            separator = ", ";
        }
        for level in &self.levels {
            write!(f, "{separator}level {level}")?;
            separator = ", ";
        }
        Ok(())
    }
}

/// Maps a stage kind to the literals that a record needs to get fields from it; `None` if it needs none.
pub type StageLiterals<'a> = &'a dyn Fn(&str) -> Option<RequiredLiterals>;

/// How a stage affects predicate pushdown.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum PushdownHint {
    /// Blocks pushdown for the given reason: the stage depends on every record, or changes the input of later stages.
    Opaque(&'static str),
    /// Passes every event, and leaves text and level unchanged for records without these literals.
    ///
    /// The schema lists the fields that it sets. Only records with one of the literals get them.
    Passes(RequiredLiterals),
    /// Passes every event and adds fields, without changing text or level.
    Adds,
    /// Drops every record without these literals. The error explains why they are unknown.
    Drops(Result<RequiredLiterals, String>),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn literal_is_the_longest_substring_that_is_never_escaped() {
        for (text, needle) in [
            ("quota exceeded", Some("quota exceeded")),
            ("say \"hello there\"", Some("hello there")),
            ("a/b/path_to", Some("path_to")),
            ("größe", None),
            ("a", None),
            ("", None),
        ] {
            let found = Requirement::of_text(text.as_bytes()).to_literals().ok();
            let found = found.as_ref().and_then(|needles| needles.texts.first()).map(|text| &**text);
            assert_eq!(found, needle, "{text}");
        }
    }

    #[test]
    fn a_letter_in_any_case_gives_a_literal_for_each() {
        let texts = |pattern| Requirement::of_pattern(pattern).to_literals().unwrap_or_default().texts;
        assert_eq!(texts("[Tt]imeout"), RequiredLiterals::texts(&["Timeout", "timeout"]).texts);
        assert_eq!(texts("(?i)timeout").len(), 1 << MAX_FREE_LETTERS);
        assert_eq!(texts("(?i)disks").len(), 0);
    }
}
