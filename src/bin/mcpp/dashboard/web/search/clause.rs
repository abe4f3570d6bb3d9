//! The meaning of a search: texts, patterns and conditions, joined by AND, OR and NOT.

use std::fmt;

use regex::{Regex, RegexBuilder};

use super::line_text::LineText;
use super::{compose_fields, index_terms};
use mcpp::base::event::Field;
use mcpp::pipeline::expr::{EvalScratch, Expr};
use mcpp::pipeline::skipping::{Requirement, SearchTerms};

/// Numbers of up to this length occur in the times of many lines.
const SHORT_NUMBER: usize = 5;

/// The length of a container's short id. No key of an export is as long.
const SHORT_ID: usize = 12;

/// Decides where besides a line's text an exact text is searched.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Shape {
    /// Nowhere.
    ShortNumber,
    /// In the server's own line. An exported one has words of mcpp, and ids.
    Word,
    /// In any raw line.
    Token,
    /// Also across the columns of a row.
    Phrase,
}

/// A text in any case, whose blanks match any white space. The `<*>` of an error's pattern matches any text.
#[derive(Clone)]
pub(super) struct Phrase {
    pub(super) text: String,
    pub(super) finder: Regex,
    shape: Shape,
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

        let pattern = pattern.replace(r"<\*>", ".*?");
        let finder = RegexBuilder::new(&pattern).case_insensitive(true).build();
        let shape = match text {
            _ if text.len() <= SHORT_NUMBER && text.bytes().all(|byte| byte.is_ascii_digit()) => {
                Shape::ShortNumber
            }
            _ if text.chars().all(char::is_alphanumeric) && text.len() < SHORT_ID => Shape::Word,
            _ if text.contains(char::is_whitespace) => Shape::Phrase,
            _ => Shape::Token,
        };
        Phrase { shape, text: text.to_owned(), finder: finder.expect("a short literal is a valid pattern") }
    }

    /// The same text, but not as a part of a longer word.
    pub(super) fn into_whole_word(self) -> Phrase {
        let pattern = format!(r"(?i)(?-u:\b{{start-half}}){}(?-u:\b{{end-half}})", self.finder);
        Phrase { finder: super::pattern(&pattern), ..self }
    }

    /// Like [`Phrase::is_in`], and also in the line's header.
    pub(super) fn is_anywhere_in(&self, line: &LineText<'_>) -> bool {
        let is_in_header = || match self.shape {
            Shape::ShortNumber => false,
            Shape::Word => !line.is_exported() && self.finder.is_match(line.raw()),
            Shape::Token => self.finder.is_match(line.raw()),
            Shape::Phrase => self.finder.is_match(line.raw()) || line.row_has(&self.finder),
        };
        self.is_in(line) || is_in_header()
    }

    /// Whether a line has it, or has it as its level.
    pub(super) fn is_in(&self, line: &LineText<'_>) -> bool {
        line.level_names().any(|level| self.text.eq_ignore_ascii_case(level)) || line.has(&self.finder)
    }
}

#[derive(Clone)]
pub(super) enum Clause {
    All(Vec<Clause>),
    Any(Vec<Clause>),
    Not(Box<Clause>),
    Text(Phrase),
    /// It may also be in the line's header.
    Quoted(Phrase),
    /// It matches a part of a line, or all of its level.
    Pattern(Regex),
    Condition(Box<Condition>),
    /// A term such as `user:bob`, which also finds its own text.
    Field(Box<FieldTerm>),
}

#[derive(Clone)]
pub(super) struct Condition {
    pub(super) written: Expr,
    complete: Expr,
}

impl Condition {
    pub(super) fn new(written: Expr) -> Condition {
        Condition { complete: compose_fields::complete(&written), written }
    }
}

#[derive(Clone)]
pub(super) struct FieldTerm {
    pub(super) name: String,
    pub(super) condition: Expr,
    /// Its meaning, for the user.
    pub(super) reading: String,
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
            Clause::Quoted(phrase) => phrase.is_anywhere_in(line),
            Clause::Pattern(finder) => {
                // `ERROR.*disk` spans the level and the message, while `rr` must not find all errors.
                let starts_in_level = |level: &str| {
                    let text = [level, line.shown()].join(" ");
                    finder.find(&text).is_some_and(|found| found.start() == 0 && found.len() >= level.len())
                };
                line.has(finder) || line.level_names().any(starts_in_level)
            }
            Clause::Condition(condition) => condition.complete.eval(event.batch, event.index, scratch),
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
            Clause::Text(phrase) | Clause::Quoted(phrase) => vec![&phrase.finder],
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
            Clause::Text(phrase) | Clause::Quoted(phrase) => index_terms::of_shown(&phrase.text),
            Clause::Pattern(finder) => {
                Requirement::of_pattern(finder.as_str()).to_terms().map_words(index_terms::of_shown)
            }
            Clause::Condition(condition) => condition.complete.search_terms(),
            Clause::Field(term) => {
                term.value.as_ref().map(|value| index_terms::of_shown(&value.text)).unwrap_or_default()
            }
        }
    }

    /// The fields of its terms that only a record itself can have.
    pub(super) fn own_fields(&self) -> Vec<String> {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().flat_map(Clause::own_fields).collect(),
            Clause::Field(term) => {
                let has_built_in = term
                    .condition
                    .field_names()
                    .into_iter()
                    .any(|(name, _)| Field::named(name).known().is_some());
                Vec::from_iter((!has_built_in).then(|| term.name.clone()))
            }
            _ => Vec::new(),
        }
    }

    pub(super) fn asks_for_compose(&self) -> bool {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().any(Clause::asks_for_compose),
            Clause::Not(part) => part.asks_for_compose(),
            Clause::Condition(condition) => condition.written.as_str() != condition.complete.as_str(),
            Clause::Field(term) => compose_fields::field_of(&term.name).is_some(),
            Clause::Text(_) | Clause::Quoted(_) | Clause::Pattern(_) => false,
        }
    }

    /// Whether it only asks for all of some texts.
    pub(super) fn is_words(&self) -> bool {
        match self {
            Clause::All(parts) => parts.iter().all(Clause::is_words),
            other => matches!(other, Clause::Text(_) | Clause::Quoted(_)),
        }
    }

    /// Whether one of its texts passes a test.
    pub(super) fn has_text(&self, test: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().any(|part| part.has_text(test)),
            Clause::Not(part) => part.has_text(test),
            Clause::Text(phrase) => test(&phrase.text),
            Clause::Quoted(_) | Clause::Pattern(_) | Clause::Condition(_) | Clause::Field(_) => false,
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
            Clause::Text(phrase) | Clause::Quoted(phrase) => {
                write!(f, "\"{}\"", phrase.text.replace('"', "\\\""))
            }
            Clause::Pattern(finder) => write!(f, "/{finder}/"),
            Clause::Condition(condition) => f.write_str(condition.written.as_str()),
            Clause::Field(term) => f.write_str(&term.reading),
        }
    }
}
