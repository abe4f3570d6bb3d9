//! The meaning of a search: texts, patterns and conditions, joined by AND, OR and NOT.

use std::fmt;

use regex::{Regex, RegexBuilder};

use super::index_terms;
use super::line_text::LineText;
use crate::expr::{EvalScratch, Expr};
use crate::lexer::search_terms::SearchTerms;

/// A text in any case, whose blanks match any white space.
#[derive(Clone)]
pub(super) struct Phrase {
    pub(super) text: String,
    pub(super) finder: Regex,
}

impl Phrase {
    pub(super) fn new(text: &str) -> Phrase {
        let mut pattern = String::new();
        for (at, word) in text.split(char::is_whitespace).enumerate() {
            if at > 0 && !pattern.ends_with(r"\s+") {
                pattern += r"\s+";
            }
            regex_syntax::escape_into(word, &mut pattern);
        }

        let finder = RegexBuilder::new(&pattern).case_insensitive(true).build();
        Phrase { text: text.to_owned(), finder: finder.expect("a short literal is a valid pattern") }
    }

    /// Whether a line has it, or has it as its level.
    pub(super) fn is_in(&self, line: &LineText<'_>) -> bool {
        line.level().is_some_and(|level| self.text.eq_ignore_ascii_case(level)) || line.has(&self.finder)
    }
}

#[derive(Clone)]
pub(super) enum Clause {
    All(Vec<Clause>),
    Any(Vec<Clause>),
    Not(Box<Clause>),
    Text(Phrase),
    /// It matches a part of a line, or all of its level.
    Pattern(Regex),
    Condition(Expr),
    /// A term such as `user:bob`, which also finds its own text.
    Field(Box<FieldTerm>),
}

#[derive(Clone)]
pub(super) struct FieldTerm {
    pub(super) condition: Expr,
    pub(super) written: Phrase,
    /// Set if a line that meets the condition has this text.
    pub(super) value: Option<Phrase>,
}

impl Clause {
    pub(super) fn all(mut parts: Vec<Clause>) -> Clause {
        if parts.len() == 1 { parts.remove(0) } else { Clause::All(parts) }
    }

    pub(super) fn any(mut parts: Vec<Clause>) -> Clause {
        if parts.len() == 1 { parts.remove(0) } else { Clause::Any(parts) }
    }

    pub(super) fn matches(&self, line: &LineText<'_>, scratch: &mut EvalScratch) -> bool {
        let event = line.event;
        match self {
            Clause::All(parts) => parts.iter().all(|part| part.matches(line, scratch)),
            Clause::Any(parts) => parts.iter().any(|part| part.matches(line, scratch)),
            Clause::Not(part) => !part.matches(line, scratch),
            Clause::Text(phrase) => phrase.is_in(line),
            Clause::Pattern(finder) => {
                // `ERROR.*disk` spans the level and the message, while `rr` must not find all errors.
                let starts_in_level = |level: &str| {
                    let text = [level, line.shown()].join(" ");
                    finder.find(&text).is_some_and(|found| found.start() == 0 && found.len() >= level.len())
                };
                line.has(finder) || line.level().is_some_and(starts_in_level)
            }
            Clause::Condition(condition) => condition.eval(event.batch, event.index, scratch),
            Clause::Field(term) => {
                term.condition.eval(event.batch, event.index, scratch) || term.written.is_in(line)
            }
        }
    }

    /// The patterns of the text that it asks for.
    pub(super) fn finders(&self) -> Vec<&Regex> {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().flat_map(Clause::finders).collect(),
            Clause::Not(_) | Clause::Condition(_) => Vec::new(),
            Clause::Text(phrase) => vec![&phrase.finder],
            Clause::Pattern(finder) => vec![finder],
            Clause::Field(term) => {
                term.value.iter().chain([&term.written]).map(|phrase| &phrase.finder).collect()
            }
        }
    }

    /// The terms of the exported lines that it matches.
    pub(super) fn index_terms(&self) -> SearchTerms {
        match self {
            Clause::All(parts) => SearchTerms::all(parts.iter().map(Clause::index_terms)),
            Clause::Any(parts) => SearchTerms::any(parts.iter().map(Clause::index_terms)),
            Clause::Not(_) => SearchTerms::default(),
            Clause::Text(phrase) => index_terms::of_shown(&phrase.text),
            Clause::Pattern(finder) => {
                SearchTerms::of_pattern(finder.as_str()).map_words(index_terms::of_shown)
            }
            Clause::Condition(condition) => condition.search_terms(),
            Clause::Field(term) => {
                term.value.as_ref().map(|value| index_terms::of_shown(&value.text)).unwrap_or_default()
            }
        }
    }

    /// Whether it only asks for all of some texts.
    pub(super) fn is_words(&self) -> bool {
        match self {
            Clause::All(parts) => parts.iter().all(Clause::is_words),
            other => matches!(other, Clause::Text(_)),
        }
    }

    /// Whether one of its texts passes a test.
    pub(super) fn has_text(&self, test: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().any(|part| part.has_text(test)),
            Clause::Not(part) => part.has_text(test),
            Clause::Text(phrase) => test(&phrase.text),
            Clause::Pattern(_) | Clause::Condition(_) | Clause::Field(_) => false,
        }
    }

    fn to_operand(&self) -> String {
        if matches!(self, Clause::All(_) | Clause::Any(_)) { format!("({self})") } else { self.to_string() }
    }
}

impl fmt::Display for Clause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let joined =
            |parts: &[Clause], operator| Vec::from_iter(parts.iter().map(Clause::to_operand)).join(operator);
        match self {
            Clause::All(parts) => f.write_str(&joined(parts, " AND ")),
            Clause::Any(parts) => f.write_str(&joined(parts, " OR ")),
            Clause::Not(part) => write!(f, "NOT {}", part.to_operand()),
            Clause::Text(phrase) => write!(f, "\"{}\"", phrase.text.replace('"', "\\\"")),
            Clause::Pattern(finder) => write!(f, "/{finder}/"),
            Clause::Condition(condition) => f.write_str(condition.as_str()),
            Clause::Field(term) => f.write_str(term.condition.as_str()),
        }
    }
}
