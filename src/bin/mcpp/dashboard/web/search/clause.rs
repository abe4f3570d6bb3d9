//! The syntax tree of a search: texts, patterns and conditions, joined by AND, OR and NOT. It compiles to an expression.

use std::fmt;

use regex::{Regex, RegexBuilder};

use super::line_text::record_text;
use super::{compose_fields, index_terms};
use mcpp::base::event::Field;
use mcpp::pipeline::expr::Expr;
use mcpp::pipeline::skipping::{Requirement, SearchTerms};

/// A text in any case, whose blanks match any white space. The `<*>` of an error's pattern matches any text.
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

        let pattern = pattern.replace(r"<\*>", ".*?");
        let finder = RegexBuilder::new(&pattern).case_insensitive(true).build();
        Phrase { text: text.to_owned(), finder: finder.expect("a short literal is a valid pattern") }
    }

    /// The same text, but not as a part of a longer word.
    pub(super) fn into_whole_word(self) -> Phrase {
        let pattern = format!(r"(?i)(?-u:\b{{start-half}}){}(?-u:\b{{end-half}})", self.finder);
        Phrase { finder: super::pattern(&pattern), ..self }
    }

    fn to_expr(&self) -> Expr {
        Expr::search(self.finder.clone(), record_text)
    }
}

#[derive(Clone)]
pub(super) enum Clause {
    All(Vec<Clause>),
    Any(Vec<Clause>),
    Not(Box<Clause>),
    Text(Phrase),
    Quoted(Phrase),
    /// One that has no slashes around it also finds its own text.
    Pattern(Regex, Option<Phrase>),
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

    pub(super) fn to_expr(&self) -> Expr {
        let of_all = |parts: &[Clause]| parts.iter().map(Clause::to_expr).collect();
        match self {
            Clause::All(parts) => Expr::all_of(of_all(parts)),
            Clause::Any(parts) => Expr::any_of(of_all(parts)),
            Clause::Not(part) => Expr::none_of(vec![part.to_expr()]),
            Clause::Text(phrase) | Clause::Quoted(phrase) => phrase.to_expr(),
            Clause::Pattern(finder, written) => Expr::any_of(
                written
                    .iter()
                    .map(Phrase::to_expr)
                    .chain([Expr::search(finder.clone(), record_text)])
                    .collect(),
            ),
            Clause::Condition(condition) => condition.complete.clone(),
            Clause::Field(term) => Expr::any_of(vec![term.condition.clone(), term.written.to_expr()]),
        }
    }

    /// The patterns of the text that it asks for.
    pub(super) fn finders(&self) -> Vec<&Regex> {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().flat_map(Clause::finders).collect(),
            Clause::Not(_) | Clause::Condition(_) => Vec::new(),
            Clause::Text(phrase) | Clause::Quoted(phrase) => vec![&phrase.finder],
            Clause::Pattern(finder, written) => {
                written.iter().map(|phrase| &phrase.finder).chain([finder]).collect()
            }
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
            Clause::Pattern(finder, written) => {
                let terms =
                    Requirement::of_pattern(finder.as_str()).to_terms().map_words(index_terms::of_shown);
                SearchTerms::any(
                    written.iter().map(|phrase| index_terms::of_shown(&phrase.text)).chain([terms]),
                )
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
            Clause::Text(_) | Clause::Quoted(_) | Clause::Pattern(..) => false,
        }
    }

    /// Whether a term that has another meaning also finds its own text.
    pub(super) fn includes_text(&self) -> bool {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().any(Clause::includes_text),
            other => matches!(other, Clause::Field(_) | Clause::Pattern(_, Some(_))),
        }
    }

    /// Whether one of its texts passes a test.
    pub(super) fn has_text(&self, test: &dyn Fn(&str) -> bool) -> bool {
        match self {
            Clause::All(parts) | Clause::Any(parts) => parts.iter().any(|part| part.has_text(test)),
            Clause::Not(part) => part.has_text(test),
            Clause::Text(phrase) => test(&phrase.text),
            Clause::Quoted(_) | Clause::Pattern(..) | Clause::Condition(_) | Clause::Field(_) => false,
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
            Clause::Pattern(finder, _) => write!(f, "/{finder}/"),
            Clause::Condition(condition) => f.write_str(condition.written.as_str()),
            Clause::Field(term) => f.write_str(&term.reading),
        }
    }
}
