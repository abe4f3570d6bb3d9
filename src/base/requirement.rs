//! The analysis of conditions and patterns: the texts, levels and servers that every selected record has.
//!
//! A requirement describes the decoded record. Each search takes from it the parts that it can find in raw text, and
//! assumes that a record has the others.

use std::collections::BTreeSet;

use regex_syntax::hir::{Class, Hir, HirKind};

use crate::base::event::Level;

/// The letters outside ASCII that `(?i)` takes for ASCII ones: the long s and the Kelvin sign.
pub(crate) const ASCII_VARIANTS: [(char, char); 2] = [('\u{17f}', 's'), ('\u{212a}', 'k')];

/// Something that every selected record has.
#[derive(Clone, Debug)]
pub enum Requirement {
    /// All of these.
    All(Vec<Requirement>),
    /// At least one of these.
    Any(Vec<Requirement>),
    /// This text.
    Text(Spelling),
    /// The parts of a regular expression's match.
    Pattern {
        /// The expression, for messages.
        source: String,
        /// The parts.
        parts: Box<Requirement>,
    },
    /// One of these levels.
    Level(BTreeSet<Level>),
    /// This deployment.
    Server(String),
    /// One of the literals without which a stage does not set a field.
    Stage(BTreeSet<Box<str>>),
    /// Nothing that is known, for this reason.
    Unknown(String),
}

/// A text in which some letters may have any case.
#[derive(Clone, Debug, Default)]
pub struct Spelling(pub(crate) Vec<Letter>);

/// One character of a [`Spelling`].
#[derive(Clone, Copy, Debug)]
pub(crate) struct Letter {
    /// In lower case, unless the case is exact.
    pub sign: char,
    pub case: Case,
}

/// The forms that a letter may have.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Case {
    Exact,
    /// Upper or lower case.
    Ascii,
    /// Also one of the [`ASCII_VARIANTS`].
    Unicode,
}

impl Spelling {
    /// The spelling of exactly this text.
    pub fn exact(text: &[u8]) -> Spelling {
        let text = String::from_utf8_lossy(text);
        Spelling(text.chars().map(|sign| Letter { sign, case: Case::Exact }).collect())
    }

    /// The spelling of a literal, or of a class that has one ASCII letter in any case.
    fn of_hir(hir: &Hir) -> Option<Spelling> {
        let class = match hir.kind() {
            HirKind::Literal(literal) => return Some(Spelling::exact(&literal.0)),
            HirKind::Class(Class::Unicode(class)) => class.clone(),
            HirKind::Class(Class::Bytes(class)) => class.to_unicode_class()?,
            _ => return None,
        };

        let mut letters = class.iter().flat_map(|range| range.start()..=range.end()).map(fold);
        let sign = letters.next().filter(char::is_ascii_alphabetic)?;
        if !letters.all(|letter| letter == sign) {
            return None;
        }

        let case = if class.is_ascii() { Case::Ascii } else { Case::Unicode };
        Some(Spelling(vec![Letter { sign, case }]))
    }

    pub(crate) fn to_text(&self) -> String {
        self.0.iter().map(|letter| letter.sign).collect()
    }

    pub(crate) fn ignores_case(&self) -> bool {
        self.0.iter().any(|letter| letter.case != Case::Exact)
    }
}

impl Requirement {
    /// The requirement of the records that contain a text.
    pub fn of_text(text: &[u8]) -> Requirement {
        Requirement::Text(Spelling::exact(text))
    }

    /// The requirement of the records in which a regular expression matches.
    pub fn of_pattern(pattern: &str) -> Requirement {
        match regex_syntax::ParserBuilder::new().utf8(false).build().parse(pattern) {
            Ok(hir) => Requirement::Pattern {
                source: pattern.to_owned(),
                parts: Box::new(Requirement::of_hir(&hir)),
            },
            Err(error) => Requirement::Unknown(error.to_string()),
        }
    }

    fn of_hir(hir: &Hir) -> Requirement {
        match hir.kind() {
            HirKind::Literal(literal) => Requirement::of_text(&literal.0),
            HirKind::Capture(capture) => Requirement::of_hir(&capture.sub),
            HirKind::Repetition(repetition) if repetition.min > 0 => Requirement::of_hir(&repetition.sub),
            HirKind::Alternation(parts) => Requirement::Any(parts.iter().map(Requirement::of_hir).collect()),
            HirKind::Concat(parts) => Requirement::of_sequence(parts),
            HirKind::Empty | HirKind::Class(_) | HirKind::Look(_) | HirKind::Repetition(_) => {
                Requirement::All(Vec::new())
            }
        }
    }

    /// Joins the parts that spell a text, and requires the others beside those texts.
    fn of_sequence(parts: &[Hir]) -> Requirement {
        let mut all = Vec::new();
        let mut text = Spelling::default();
        for part in parts {
            if let Some(Spelling(letters)) = Spelling::of_hir(part) {
                text.0.extend(letters);
            } else {
                all.push(Requirement::Text(std::mem::take(&mut text)));
                all.push(Requirement::of_hir(part));
            }
        }

        all.push(Requirement::Text(text));
        Requirement::All(all)
    }
}

/// The ASCII letter in lower case that `(?i)` takes a character for, or else the character.
pub(crate) fn fold(letter: char) -> char {
    let variant = ASCII_VARIANTS.iter().find(|(variant, _)| *variant == letter);
    variant.map_or(letter.to_ascii_lowercase(), |(_, ascii)| *ascii)
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;
    use crate::pipeline::skipping::SearchTerm;

    /// A piece of a pattern, and a text that it matches.
    const PIECES: [(&str, &str); 14] = [
        ("quota", "quota"),
        ("(?i:disk full)", "DI\u{17f}\u{212a} Full"),
        ("(?i:timeout)", "TimeOUT"),
        ("(?i-u:task)", "tASK"),
        ("[Ll]ost", "Lost"),
        (r"\d+", "42"),
        ("(abc|defg)", "defg"),
        ("(long|x)", "x"),
        ("(never)?", ""),
        ("(again)+", "againagain"),
        (".*", "a/b"),
        ("größe", "größe"),
        (" ", " "),
        ("|", "|"),
    ];

    proptest! {
        #![proptest_config(crate::base::lexer::seeded())]

        #[test]
        fn a_text_that_matches_has_the_literals_and_the_terms(
            pieces in prop::collection::vec(prop::sample::select(&PIECES[..]), 1..6),
        ) {
            let pattern = String::from_iter(pieces.iter().map(|(pattern, _)| *pattern));
            let texts = String::from_iter(pieces.iter().map(|(_, text)| *text));
            let requirement = Requirement::of_pattern(&pattern);

            for text in texts.split('|') {
                prop_assert!(regex::Regex::new(&pattern).unwrap().is_match(text));
                if let Ok(literals) = requirement.to_literals() {
                    prop_assert!(literals.texts.iter().any(|literal| text.contains(&**literal)), "{literals}");
                }

                let folded = String::from_iter(text.chars().map(fold));
                let has = |term: &SearchTerm| match term {
                    SearchTerm::Word(word) if word.ignores_case => folded.contains(&word.text.to_ascii_lowercase()),
                    SearchTerm::Word(word) => text.contains(&word.text),
                    SearchTerm::Server(_) => false,
                };
                prop_assert!(requirement.to_terms().allow(has));
            }
        }
    }
}
