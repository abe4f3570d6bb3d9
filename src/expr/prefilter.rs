//! Predicate pushdown: literals that can be searched in raw text before parsing.
//!
//! * [`RequiredLiterals`] never change a result: a record without any of them cannot affect later stages.
//! * They contain only characters that no JSON encoder escapes, so they also match escaped text. A leading quote is
//!   allowed, because its backslash precedes the match.
//! * They describe the record after joining and unwrapping. A byte search must fall back to the normal path if the raw
//!   bytes may differ: wrapped log formats, colour codes, split records, an open record.

use std::collections::BTreeSet;
use std::fmt;

use regex_syntax::hir::Hir;
use regex_syntax::hir::literal::{ExtractKind, Extractor, Seq};

use crate::event::Level;

/// Minimum literal length. Shorter literals occur in nearly every batch.
const MIN_LITERAL_LEN: usize = 3;

/// A record is relevant only if it contains one of the texts or has one of the levels.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RequiredLiterals {
    /// ASCII literals, matched case-sensitively in the record's raw text.
    pub texts: BTreeSet<Box<str>>,
    /// Levels in any spelling, including those the parser infers (crash output is ERROR).
    pub levels: BTreeSet<Level>,
}

impl RequiredLiterals {
    /// Derives the literal for a required text: its longest substring that no encoder escapes.
    pub fn text(text: &[u8]) -> Option<RequiredLiterals> {
        let safe = |b: &u8| b.is_ascii_alphanumeric() || b" _-.:,;=()[]{}#@!?*+|~^%$".contains(b);
        let piece = text.split(|b| !safe(b)).max_by_key(|piece| piece.len())?;
        // Leading and trailing spaces may be line breaks in the raw text.
        let piece = piece.trim_ascii();
        if piece.len() < MIN_LITERAL_LEN {
            return None;
        }
        let piece = std::str::from_utf8(piece).ok()?;
        Some(RequiredLiterals { texts: BTreeSet::from([piece.into()]), levels: BTreeSet::new() })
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
    pub fn selectivity(&self) -> usize {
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

/// Returns the required literals of a regular expression: every match contains one of them.
pub fn pattern_literals(pattern: &str) -> Result<RequiredLiterals, String> {
    let hir =
        regex_syntax::ParserBuilder::new().utf8(false).build().parse(pattern).map_err(|e| e.to_string())?;
    let why = || format!("no literal is in every match of `{pattern}`");
    hir_literals(&hir).ok_or_else(why)
}

/// Returns the most selective of the prefix, suffix and inner literals.
fn hir_literals(hir: &Hir) -> Option<RequiredLiterals> {
    use regex_syntax::hir::HirKind;
    let mut best: Option<RequiredLiterals> = None;
    let mut offer = |found: Option<RequiredLiterals>| {
        if let Some(found) = found
            && best.as_ref().is_none_or(|old| old.selectivity() < found.selectivity())
        {
            best = Some(found);
        }
    };
    for kind in [ExtractKind::Prefix, ExtractKind::Suffix] {
        offer(sequence_literals(&Extractor::new().kind(kind).extract(hir)));
    }
    match hir.kind() {
        HirKind::Concat(parts) => {
            for part in parts {
                offer(hir_literals(part));
            }
        }
        HirKind::Alternation(parts) => {
            let mut all = RequiredLiterals::default();
            let mut whole = true;
            for part in parts {
                match hir_literals(part) {
                    Some(found) => all.or(&found),
                    None => whole = false,
                }
            }
            offer((whole && !all.is_empty()).then_some(all));
        }
        HirKind::Capture(capture) => offer(hir_literals(&capture.sub)),
        HirKind::Repetition(repetition) if repetition.min > 0 => offer(hir_literals(&repetition.sub)),
        _ => {}
    }
    best
}

fn sequence_literals(sequence: &Seq) -> Option<RequiredLiterals> {
    let mut all = RequiredLiterals::default();
    for literal in sequence.literals()? {
        all.or(&RequiredLiterals::text(literal.as_bytes())?);
    }
    (!all.is_empty()).then_some(all)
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
            let found = RequiredLiterals::text(text.as_bytes());
            let found = found.as_ref().and_then(|needles| needles.texts.first()).map(|text| &**text);
            assert_eq!(found, needle, "{text}");
        }
    }
}
