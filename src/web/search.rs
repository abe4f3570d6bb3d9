//! The text of the search field: words or a condition, and then any steps of a query, each after a `|`.
//!
//! The first part is a condition if it has an operator outside quotes. A mistake in a condition is therefore reported,
//! and not searched for as words.

use std::sync::LazyLock;

use hyper::body::Bytes;
use regex::{Regex, RegexBuilder};

use super::problem::{Problem, to_body};
use crate::analyze::query::{Query, QueryFormat};
use crate::config::diagnostic::{Finding, Severity};
use crate::event::time_resolution::DefaultZone;
use crate::expr::Expr;
use crate::lexer::search_terms::SearchTerms;
use crate::text::json_yaml::object;

const MAX_BYTES: usize = 2000;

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

/// The page adds signs, escapes, durations and prefixes of names to a line. Longer runs of letters and digits are its own.
fn exported_terms(word: &str) -> SearchTerms {
    let runs = word.split(|letter: char| !letter.is_alphanumeric());
    let is_own = |run: &&str| run.len() > 4 && !"record".contains(&run.to_lowercase());
    SearchTerms::all(runs.filter(is_own).map(|run| SearchTerms::of_text(run, true)))
}

/// A checked search.
#[derive(Clone, Default)]
pub(super) struct Search {
    text: String,
    /// Each must occur in a line, in any case.
    pub(super) words: Vec<Regex>,
    pub(super) condition: Option<Expr>,
    /// The terms of the words in an exported line.
    word_terms: SearchTerms,
    /// The offset of the first step.
    steps: Option<usize>,
    warnings: Vec<Problem>,
}

impl Search {
    pub(super) fn parse(text: &str) -> Result<Search, Problem> {
        if text.len() > MAX_BYTES {
            return Err(Problem::invalid(format!("the search is longer than {MAX_BYTES} bytes"))
                .with_help("search for a part"));
        }
        let mut search = Search { text: text.to_owned(), ..Search::default() };
        let (mut words, mut unquoted) = (Vec::new(), String::new());
        for token in TOKEN.captures_iter(text) {
            if &token[0] == "|" {
                search.steps = Some(token.get_match().end());
                break;
            }
            let quoted = token.name("double").or(token.name("single"));
            unquoted.extend([if quoted.is_some() { "\"" } else { &token[0] }, " "]);
            words.push(
                quoted.map_or_else(|| token[0].to_owned(), |inner| inner.as_str().replace("\\\"", "\"")),
            );
        }
        if !OPERATOR.is_match(&unquoted) {
            let finder =
                |word: &String| RegexBuilder::new(&regex::escape(word)).case_insensitive(true).build();
            search.words = words.iter().map(finder).collect::<Result<_, _>>().map_err(Problem::invalid)?;
            search.word_terms = SearchTerms::all(words.iter().map(|word| exported_terms(word)));
        } else if unquoted.starts_with("stats ") {
            search.steps = Some(0);
        } else {
            search.parse_condition()?;
        }
        if let Some(start) = search.steps {
            let warnings = search.compile("", start..text.len(), QueryFormat::Cells, None)?.1;
            search.warnings.extend(warnings);
        }
        Ok(search)
    }

    /// Checks the first part as a query's `where`, which it may also start with.
    fn parse_condition(&mut self) -> Result<(), Problem> {
        const KEYWORD: &str = "where ";
        let first = &self.text[..self.steps.map_or(self.text.len(), |start| start - 1)];
        let condition = first.trim_start().strip_prefix(KEYWORD).unwrap_or(first);
        let checked =
            self.compile(KEYWORD, first.len() - condition.len()..first.len(), QueryFormat::Cells, None);
        let (_, warnings) = checked.map_err(|problem| {
            let own = problem.help.as_ref().map(|help| format!("{help} ")).unwrap_or_default();
            problem.with_help(format!("{own}(to search for this text, put it in quotes)"))
        })?;
        self.condition =
            Some(Expr::parse(condition).map_err(|_| Problem::invalid("this is not one condition"))?);
        self.warnings = warnings;
        Ok(())
    }

    /// Compiles a part of the text after `prefix`. Returns its warnings too.
    fn compile(
        &self,
        prefix: &str,
        part: std::ops::Range<usize>,
        format: QueryFormat,
        zone: Option<DefaultZone>,
    ) -> Result<(Query, Vec<Problem>), Problem> {
        let (query, report) = Query::parse(&format!("{prefix}{}", &self.text[part.clone()]), format, zone);
        let units = |offset: usize| {
            let end = self.text.floor_char_boundary(part.start + offset.saturating_sub(prefix.len()));
            self.text[..end].encode_utf16().count()
        };
        let to_problem = |finding: &Finding| Problem {
            span: Some([finding.range.start, finding.range.end].map(units)),
            help: finding.help.clone(),
            ..Problem::invalid(&finding.message)
        };
        if let Some(error) = report.findings.iter().find(|finding| finding.severity == Severity::Error) {
            return Err(to_problem(error));
        }
        Ok((
            query.expect("a query without errors is returned"),
            report.findings.iter().map(to_problem).collect(),
        ))
    }

    /// The query of its steps. Without any, the query lists the records.
    pub(super) fn to_query(&self, format: QueryFormat, zone: Option<DefaultZone>) -> Result<Query, Problem> {
        let (prefix, part) = self.steps.map_or(("where true", 0..0), |start| ("", start..self.text.len()));
        Ok(self.compile(prefix, part, format, zone)?.0)
    }

    /// The terms of the archived lines that it selects.
    pub(super) fn archived_terms(&self) -> SearchTerms {
        self.condition.as_ref().map_or_else(|| self.word_terms.clone(), Expr::search_terms)
    }

    /// Fails if it has steps, which a list of lines would ignore.
    pub(super) fn for_lines(self) -> Result<Search, Problem> {
        match self.steps {
            Some(_) => Err(Problem::invalid("a search with steps gives a table, not lines")
                .with_help("request api/query")),
            None => Ok(self),
        }
    }

    fn kind(&self) -> &'static str {
        match (self.steps, &self.condition) {
            (Some(_), _) => "table",
            (None, Some(_)) => "condition",
            (None, None) => "words",
        }
    }

    /// The body of `GET search`.
    pub(super) fn describe(&self) -> Bytes {
        to_body(&object! { kind: self.kind(), warnings: &self.warnings })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_operator_outside_quotes_makes_a_condition() {
        for (text, kind, words) in [
            ("", "words", ""),
            ("not found in cache", "words", "not,found,in,cache"),
            ("can't stop, won't", "words", "can't,stop,,won't"),
            (r#""user=bob" 'a b' "say \"x\"" "open"#, "words", r#"user=bob,a b,say "x",",open"#),
            (r#""a|b" stats"#, "words", r"a\|b,stats"),
            ("level>=WARN", "condition", ""),
            ("where tool.call", "condition", ""),
            ("message matches 'a|b'", "condition", ""),
            ("exists(tool.error)", "condition", ""),
            ("level in [WARN, ERROR]", "condition", ""),
            ("didn't work | stats count() by level", "table", "didn't,work"),
            ("| top 3 pattern", "table", ""),
            ("stats count() | head 1", "table", ""),
        ] {
            let search = Search::parse(text).unwrap();
            let found = Vec::from_iter(search.words.iter().map(Regex::as_str)).join(",");
            assert_eq!((search.kind(), &*found), (kind, words), "{text}");
        }
    }

    #[test]
    fn a_mistake_has_its_place_in_the_units_of_a_browser() {
        for (text, marked) in [
            (r#"message == "😀" and tool.duration > "slow""#, r#""slow""#),
            (r#" where tool.duration > "slow" | head 1"#, r#""slow""#),
            ("😀 é | stat count()", "stat"),
        ] {
            let [start, end] = Search::parse(text).err().unwrap().span.unwrap();
            assert_eq!(String::from_utf16_lossy(&Vec::from_iter(text.encode_utf16())[start..end]), marked);
        }
    }

    proptest::proptest! {
        #[test]
        fn any_text_gives_a_query_or_a_place_within_it(
            text in r#"(where |stats |count\(\)|level|head 1|[ "'`|=<()\[\]\\é😀a1]){0,12}"#,
        ) {
            match Search::parse(&text) {
                Ok(search) => assert!(search.to_query(QueryFormat::Csv, None).is_ok()),
                Err(problem) => {
                    let [start, end] = problem.span.unwrap_or_default();
                    assert!(start <= end && end <= text.encode_utf16().count());
                }
            }
        }
    }
}
