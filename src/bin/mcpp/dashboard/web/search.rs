//! The text of the search field: terms or a condition, and then any steps of a query, each after a `|`.
//!
//! * No text is an error, because any may be pasted from a line. A condition or a step with a mistake is read as terms,
//!   and the mistake becomes a hint.
//! * The text compiles to one expression. A term matches the same records wherever it stands, so `OR` is the union, `AND` the
//!   intersection, and `NOT` the rest.

mod clause;
pub(super) mod compose_fields;
mod index_terms;
mod line_text;
mod pasted;
mod terms;

use std::ops::Range;
use std::sync::LazyLock;

use regex::Regex;

use super::params::Params;
use super::problem::Problem;
use super::protocol::{SearchKind, SearchReading};
use crate::analyze::query::{Query, QueryFormat};
use clause::{Clause, Condition};
use mcpp::base::config::diagnostic::{Finding, Severity};
use mcpp::base::event::Event;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::sorting::SharedSort as _;
pub(super) use mcpp::pipeline::expr::quoted;
use mcpp::pipeline::expr::{EvalScratch, Expr};
use mcpp::pipeline::skipping::SearchTerms;

/// The rest of a longer text is not searched for.
const MAX_BYTES: usize = 2000;

/// Limit on the marked matches of one text.
const MAX_MARKS: usize = 50;

const WHERE: &str = "where ";

fn pattern(text: &str) -> Regex {
    Regex::new(text).expect("the pattern is valid")
}

/// Quoted text, or a word. An apostrophe inside a word starts no quotation.
static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r#""(?<double>(?:\\.|[^"\\])*)"|\B'(?<single>(?:\\.|[^'\\])*)'|\|+|(?:[^\s"'|]|\b')+|\S"#)
});

/// A comparison, a call, or the field that is a condition by itself.
static OPERATOR: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"[<>=]|\w\(|\s(?:contains|matches|starts_with|ends_with)\s*"|\sin\s*\[|(?:^|\s)tool\.call(?:\s|$)"#,
    )
});

/// A text with its meaning.
#[derive(Clone, Default)]
pub(super) struct Search {
    text: String,
    /// `None` selects all lines.
    clause: Option<Clause>,
    /// What `clause` compiles to.
    selector: Option<Expr>,
    /// Set if the text is a condition as it is written.
    condition: Option<Expr>,
    /// The offset of the first step.
    steps: Option<usize>,
    /// Why the text after a `|` is no step.
    step_mistake: Option<Problem>,
    warnings: Vec<Problem>,
}

impl Search {
    /// Reads `q` and `zone`.
    pub(super) fn from_params(params: &Params) -> Search {
        Search::parse(params.get("q").unwrap_or_default(), params.zone().unwrap_or_default())
    }

    fn parse(whole: &str, zone: Option<DefaultZone>) -> Search {
        let text = &whole[..whole.floor_char_boundary(MAX_BYTES)];
        let mut search = Search { text: text.to_owned(), ..Search::default() };
        if text.len() < whole.len() {
            search
                .warnings
                .push(Problem::invalid(format!("only the first {MAX_BYTES} bytes are searched for")));
        }

        let first = &text[..search.find_steps()];
        if first.trim().is_empty() {
            return search;
        }

        let unquoted = without_phrases(first);
        // As a condition, `-status=200` would compare a negative number.
        let is_negated = terms::after_negation(first.trim_start()).is_some();
        let condition = (OPERATOR.is_match(&unquoted) && !is_negated).then(|| compile_condition(first));
        let (terms, hints) = terms::parse(first, zone);
        let clause = match condition {
            // A single comparison must mean the same as within other terms.
            Some(Ok((condition, warnings))) => {
                search.warnings.extend(warnings);
                search.condition = Some(condition.clone());
                if matches!(terms, Clause::Field(_)) {
                    terms
                } else {
                    Clause::Condition(Box::new(Condition::new(condition)))
                }
            }
            _ if let Some(line) = pasted::parse(first.trim()) => line,
            _ => {
                let mistake = condition.and_then(Result::err).filter(|_| terms.has_text(&is_of_expression));
                let of_step =
                    search.step_mistake.clone().filter(|_| terms.has_text(&|word| word.contains(['|', '('])));
                let hints = of_step.or(mistake).into_iter().chain(hints);
                search.warnings.extend(hints.map(|hint| Problem { is_hint: Some(true), ..hint }));
                terms
            }
        };
        search.selector = Some(clause.to_expr());
        search.clause = Some(clause);
        search
    }

    /// Finds the first `|` that only valid steps follow. Returns the end of the text before it.
    fn find_steps(&mut self) -> usize {
        let text = &self.text;
        let bars = TOKEN.find_iter(text).filter(|token| token.as_str() == "|").map(|token| token.range());
        for bar in text.trim_start().starts_with("stats ").then_some(0..0).into_iter().chain(bars) {
            match compile(text, "", bar.end..text.len(), QueryFormat::Cells, None) {
                Ok((_, warnings)) => {
                    self.warnings.extend(warnings);
                    self.steps = Some(bar.end);
                    return bar.start;
                }
                Err(mistake) => self.step_mistake = Some(mistake),
            }
            // Only a bar inside a word, as in `ERROR|WARN`, may precede the steps.
            if bar.start == 0 || text[bar.end..].starts_with(' ') || text[..bar.start].ends_with(' ') {
                break;
            }
        }
        text.len()
    }

    /// Whether it selects an event, whose secrets are masked.
    pub(super) fn matches(&self, event: Event<'_>, scratch: &mut EvalScratch) -> bool {
        self.selector.as_ref().is_none_or(|selector| selector.eval(event.batch, event.index, scratch))
    }

    /// The places in a text that the search asks for, in order and without overlaps.
    pub(super) fn find_in(&self, text: &str) -> Vec<Range<usize>> {
        let find = |finder: &Regex| {
            let places = finder.find_iter(text).take(MAX_MARKS).map(|found| found.range());
            Vec::from_iter(places.filter(|place| !place.is_empty()))
        };
        let mut places = Vec::from_iter(self.clause.iter().flat_map(Clause::finders).flat_map(find));
        places.shared_sort_by_key(|place| place.start);
        places.dedup_by(|next, kept| {
            let overlaps = next.start <= kept.end;
            if overlaps {
                kept.end = kept.end.max(next.end);
            }
            overlaps
        });
        places.truncate(MAX_MARKS);
        places
    }

    /// The condition, if the text is one.
    pub(super) fn condition(&self) -> Option<&Expr> {
        self.condition.as_ref()
    }

    /// Whether it names a Compose project or service.
    pub(super) fn asks_for_compose(&self) -> bool {
        self.clause.as_ref().is_some_and(Clause::asks_for_compose)
    }

    /// The fields of its terms, such as `user` in `user:bob`, that a log may lack.
    pub(super) fn term_fields(&self) -> Vec<String> {
        self.clause.iter().filter(|_| self.condition.is_none()).flat_map(Clause::own_fields).collect()
    }

    /// The query of its steps. Without any, the query lists the records.
    pub(super) fn to_query(&self, format: QueryFormat, zone: Option<DefaultZone>) -> Result<Query, Problem> {
        let compiled = match (self.steps, &self.step_mistake) {
            (Some(start), _) => compile(&self.text, "", start..self.text.len(), format, zone),
            (None, Some(mistake)) => Err(mistake.clone()),
            (None, None) => compile("", "where true", 0..0, format, zone),
        };
        Ok(compiled?.0.in_time_order())
    }

    /// The terms of the exported lines that it selects.
    pub(super) fn index_terms(&self) -> SearchTerms {
        self.clause.as_ref().map(Clause::index_terms).unwrap_or_default()
    }

    /// Fails if it has steps, which a list of lines would ignore.
    pub(super) fn for_lines(self) -> Result<Search, Problem> {
        match self.steps {
            Some(_) => Err(Problem::invalid("a search with steps gives a table, not lines")
                .with_help("request api/query")),
            None => Ok(self),
        }
    }

    /// The body of `GET search`.
    pub(super) fn describe(&self) -> SearchReading {
        SearchReading {
            kind: match (self.steps, self.condition()) {
                (Some(_), _) => SearchKind::Table,
                (None, Some(_)) => SearchKind::Condition,
                (None, None) => SearchKind::Words,
            },
            expression: self.clause.as_ref().map(ToString::to_string),
            includes_text: self.clause.as_ref().is_some_and(Clause::includes_text),
            warnings: self.warnings.clone(),
        }
    }
}

/// Whether a word is a remnant of a condition.
fn is_of_expression(word: &str) -> bool {
    word.contains(['<', '>', '=', '(', '['])
        || matches!(
            word,
            "and" | "or" | "not" | "contains" | "matches" | "starts_with" | "ends_with" | "tool.call"
        )
}

/// The tokens of a text, with one quote in place of each quoted phrase.
fn without_phrases(text: &str) -> String {
    let mut unquoted = String::new();
    for token in TOKEN.captures_iter(text) {
        let is_quoted = token.name("double").or(token.name("single")).is_some();
        unquoted.extend([if is_quoted { "\"" } else { &token[0] }, " "]);
    }
    unquoted
}

/// Checks a text as a query's `where`, which it may also start with. Returns its warnings too.
pub(super) fn compile_condition(text: &str) -> Result<(Expr, Vec<Problem>), Problem> {
    let condition = text.trim_start().strip_prefix(WHERE).unwrap_or(text);
    let (_, warnings) =
        compile(text, WHERE, text.len() - condition.len()..text.len(), QueryFormat::Cells, None)?;
    let condition =
        Expr::parse(condition.trim()).map_err(|_| Problem::invalid("this is not one condition"))?;
    Ok((condition, warnings))
}

/// Compiles a part of a text after `prefix`. Returns its warnings too.
fn compile(
    text: &str,
    prefix: &str,
    part: Range<usize>,
    format: QueryFormat,
    zone: Option<DefaultZone>,
) -> Result<(Query, Vec<Problem>), Problem> {
    let (query, report) = Query::parse(&format!("{prefix}{}", &text[part.clone()]), format, zone);
    let units = |offset: usize| {
        let end = text.floor_char_boundary(part.start + offset.saturating_sub(prefix.len()));
        text[..end].encode_utf16().count()
    };
    let to_problem = |finding: &Finding| Problem {
        span: Some([finding.range.start, finding.range.end].map(units)),
        help: finding.help.clone(),
        ..Problem::invalid(&finding.message)
    };

    if let Some(error) = report.findings.iter().find(|finding| finding.severity == Severity::Error) {
        return Err(to_problem(error));
    }
    Ok((query.expect("a query without errors is returned"), report.findings.iter().map(to_problem).collect()))
}

#[cfg(test)]
mod tests;
