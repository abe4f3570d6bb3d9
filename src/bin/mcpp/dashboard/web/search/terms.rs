//! Reads the syntax that people know from other search fields:
//!
//! ```text
//! any  = all { ( "OR" | "||" ) all }
//! all  = term { [ "AND" | "&&" ] term }
//! term = ( "NOT " | "-" | "!" ) term | "(" any ")" | quoted | "/" pattern "/" | name ( ":" | comparison ) value | word
//! ```
//!
//! It never fails: a sign that has no place in this grammar is a part of a word.

use std::sync::LazyLock;

use regex::{Captures, Regex, RegexBuilder};

use super::clause::{Clause, FieldTerm, Phrase};
use super::{compile_condition, compose_fields, pattern, quoted};
use crate::dashboard::web::problem::Problem;
use mcpp::base::config::suggest::near_miss;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{Field, Level};

const MAX_DEPTH: usize = 16;

/// Limit on a compiled pattern.
const MAX_PATTERN_BYTES: usize = 4 << 20;

/// One term without its negation. Text, patterns and brackets in it may have blanks.
static TERM: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"(?x) ^(?:
            (?<quoted> "(?:\\.|[^"\\])+" | '[^']+' | “[^”]+” )
          | / (?<pattern> (?:\\.|[^/\\])+ ) / [gim]*
          | (?<name> [A-Za-z_@][A-Za-z0-9_.-]* ) (?: :? \s* (?<operator> [!<>=]=|[<>] ) \s* | [:=] | \ =\x20 )
            (?<value> "(?:\\.|[^"\\])*" | '[^']*' | \([^()]+\) | [^\s/:=]\S* | /[^\s/]\S* )
          | \S+
        ) (?:\s|$)"#,
    )
});

/// The signs that are likelier in a regular expression than in a log.
static PATTERN_SIGN: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"\.[*+?]|\\[dwsb.(\[]|[^\s|]\|[^\s|]|^\^|\$$|^\(\?|\[\w-\w|[\])][*+?{]"));

/// A word with a wildcard, or with a placeholder of an error's pattern. Several asterisks are a masked secret.
static WILDCARD: LazyLock<Regex> = LazyLock::new(|| pattern(r"<\*>|\*+"));

/// A word that also finds the lines of that time.
static DATE_OR_TIME: LazyLock<Regex> =
    LazyLock::new(|| pattern(r"^(?:[0-9]{4}-|[0-9]{2}:)[0-9][0-9TZ:.,-]+$"));

static TOOL_OF_SERVER: LazyLock<Regex> = LazyLock::new(|| pattern(r"^([\w.-]+)/([A-Za-z_][\w.-]*)$"));

/// A value that the expression language compares as a quantity.
static QUANTITY: LazyLock<Regex> = LazyLock::new(|| pattern(r"^-?[0-9]{1,15}(\.[0-9]+)?(ms|s|m|h)?$"));

/// Returns the meaning of a text that has a word, and hints about the signs that were read as words.
pub(super) fn parse(text: &str, zone: Option<DefaultZone>) -> (Clause, Vec<Problem>) {
    let mut parser = Parser { zone, ..Parser::default() };
    let clause = parser.any(text, 0);

    // Without other syntax, the blanks are a part of a regular expression, as for `grep`.
    let whole = (!parser.has_syntax).then(|| bare_pattern(text.trim())).flatten();
    (whole.unwrap_or(clause), parser.hints)
}

#[derive(Default)]
struct Parser {
    /// The browser's.
    zone: Option<DefaultZone>,
    has_syntax: bool,
    hints: Vec<Problem>,
}

impl Parser {
    fn any(&mut self, text: &str, depth: usize) -> Clause {
        let mut alternatives = Vec::new();
        let mut terms = Vec::new();
        let mut rest = text.trim();
        while !rest.is_empty() {
            if let Some((operator @ ("OR" | "||" | "AND" | "&&"), after)) = rest.split_once(' ')
                && !terms.is_empty()
            {
                if matches!(operator, "OR" | "||") {
                    alternatives.push(Clause::all(std::mem::take(&mut terms)));
                }
                self.has_syntax = true;
                rest = after.trim_start();
            }

            let (term, after) = self.term(rest, depth);
            terms.push(term);
            rest = after.trim_start();
        }
        alternatives.push(Clause::all(terms));
        Clause::any(alternatives)
    }

    /// Reads the first term of a trimmed text, and returns the rest too.
    fn term<'a>(&mut self, text: &'a str, depth: usize) -> (Clause, &'a str) {
        if let Some(negated) = after_negation(text).filter(|_| depth < MAX_DEPTH) {
            self.has_syntax = true;
            let (term, rest) = match split_group(negated) {
                Some((inner, rest)) => (self.any(inner, depth + 1), rest),
                None => self.term(negated, depth + 1),
            };
            return (Clause::Not(Box::new(term)), rest);
        }
        if let Some((inner, rest)) =
            split_group(text).filter(|(inner, _)| depth < MAX_DEPTH && has_operator(inner))
        {
            return (self.any(inner, depth + 1), rest);
        }

        let found = TERM.captures(text).expect("any word is a term");
        let written = found[0].trim_end();
        let special = if let Some(text) = found.name("quoted") {
            Some(Clause::Quoted(Phrase::new(&unquoted(text.as_str()))))
        } else if let Some(pattern) = found.name("pattern") {
            self.slashed_pattern(pattern.as_str())
        } else {
            found.name("name").and_then(|name| {
                self.check_name(name.as_str());
                field(&found, written)
            })
        };

        self.has_syntax |= special.is_some();
        match special {
            Some(clause) => (clause, &text[written.len()..]),
            None => {
                let (word, rest) = text.split_once(char::is_whitespace).unwrap_or((text, ""));
                (self.word(word), rest)
            }
        }
    }

    fn word(&mut self, word: &str) -> Clause {
        if matches!(word, "or" | "and" | "not") {
            self.hint(
                format!("`{word}` is searched for as a word"),
                format!("the operator is `{}`", word.to_uppercase()),
            );
        } else if let Some(number) = word.strip_prefix('-').filter(|rest| rest.starts_with(char::is_numeric))
        {
            self.hint(
                format!("`{word}` is searched for as a number"),
                format!("to exclude it, write `NOT {number}`"),
            );
        }

        let with_wildcards = || Some(Clause::Pattern(compile_pattern(&wildcard_pattern(word)?).ok()?, None));
        time_of_line(word, self.zone)
            .or_else(|| bare_pattern(word))
            .or_else(with_wildcards)
            .or_else(|| tool_of_server(word))
            .or_else(|| level_of_header(word))
            .unwrap_or_else(|| Clause::Text(Phrase::new(word)))
    }

    fn check_name(&mut self, name: &str) {
        let known = Vec::from_iter(Field::built_in().flat_map(|(_, known)| [known.name, known.json]));
        if let Some(meant) = near_miss(name, known.iter().copied()).filter(|_| !known.contains(&name)) {
            self.hint(
                format!("`{name}` is read as a field of the server's own"),
                format!("did you mean `{meant}`?"),
            );
        }
    }

    fn slashed_pattern(&mut self, text: &str) -> Option<Clause> {
        if text.chars().all(|letter| letter.is_alphanumeric() || "_-".contains(letter)) {
            self.hint(
                format!("`/{text}/` is searched for as a path"),
                "for the word alone, remove the slashes".to_owned(),
            );
            return None;
        }

        let finder = compile_pattern(text).inspect_err(|error| {
            let reason = error.to_string();
            let reason = reason.rsplit("error: ").next().unwrap_or_default();
            self.hint(
                format!("`/{text}/` is no valid pattern, and is searched for as text"),
                reason.to_owned(),
            );
        });
        finder.ok().map(|finder| Clause::Pattern(finder, None))
    }

    fn hint(&mut self, text: String, help: String) {
        if self.hints.iter().all(|hint| hint.error != text) {
            self.hints.push(Problem::invalid(text).with_help(help));
        }
    }
}

/// `-32602` and `--force` are words.
pub(super) fn after_negation(text: &str) -> Option<&str> {
    let starts_term =
        |rest: &&str| rest.starts_with(|first: char| first.is_alphabetic() || "\"'“/(".contains(first));
    text.strip_prefix("NOT ").map(str::trim_start).or(text.strip_prefix(['-', '!']).filter(starts_term))
}

/// Brackets without an operator in or before them are text.
pub(super) fn has_operator(text: &str) -> bool {
    text.split(' ').any(|word| matches!(word, "OR" | "||" | "AND" | "&&" | "NOT"))
}

/// Splits after the brackets with which a text starts.
fn split_group(text: &str) -> Option<(&str, &str)> {
    let mut open = 1;
    let (inner, rest) = text.strip_prefix('(')?.split_once(|letter| {
        open += i32::from(letter == '(') - i32::from(letter == ')');
        open == 0
    })?;

    (!inner.trim().is_empty() && rest.chars().next().is_none_or(char::is_whitespace)).then_some((inner, rest))
}

fn unquoted(text: &str) -> String {
    let mut letters = text.chars();
    match (letters.next(), letters.next_back()) {
        (Some('"'), Some('"')) | (Some('\''), Some('\'')) | (Some('“'), Some('”')) => {
            letters.as_str().replace("\\\"", "\"")
        }
        _ => text.to_owned(),
    }
}

fn compile_pattern(text: &str) -> Result<Regex, regex::Error> {
    RegexBuilder::new(text).case_insensitive(true).multi_line(true).size_limit(MAX_PATTERN_BYTES).build()
}

/// Reads a text without slashes as a regular expression if it looks like one, and would not match every line.
fn bare_pattern(text: &str) -> Option<Clause> {
    let finder = PATTERN_SIGN.is_match(text).then(|| compile_pattern(text).ok())??;
    (!finder.is_match(" ") && !text.contains("**")).then(|| Clause::Pattern(finder, Some(Phrase::new(text))))
}

fn wildcard_pattern(word: &str) -> Option<String> {
    let has_wildcard = word.contains('*') && !word.contains("**");
    has_wildcard.then(|| Vec::from_iter(WILDCARD.split(word).map(regex::escape)).join(".*?"))
}

/// A date or a time of day finds the lines that have it in UTC or in the browser's zone.
fn time_of_line(word: &str, zone: Option<DefaultZone>) -> Option<Clause> {
    let start = DATE_OR_TIME
        .is_match(word)
        .then(|| quoted(&format!(" {}", word.replace(',', ".").trim_end_matches('Z'))))?;
    let mut tests = Vec::new();
    for zone in zone.into_iter().chain([DefaultZone::Fixed(0)]) {
        for field in ["timestamp", "engine_time"] {
            tests.push(format!(r#"format_time({field}, " %FT%T%.9f %T%.9f", "{zone}") contains {start}"#));
        }
    }
    Some(Clause::Field(Box::new(FieldTerm {
        name: Field::TIMESTAMP.name().to_owned(),
        condition: compile_condition(&tests.join(" or ")).ok()?.0,
        reading: quoted(word),
        written: Phrase::new(word),
        value: None,
    })))
}

/// `ERROR:` and `[warn]` also find the lines of that level, because an export lacks their header.
fn level_of_header(word: &str) -> Option<Clause> {
    let name = word.strip_suffix([':', ']'])?.trim_start_matches('[');
    Some(Clause::Field(Box::new(FieldTerm {
        name: Field::LEVEL.name().to_owned(),
        condition: compile_condition(&format!("level == {}", Level::parse(name.as_bytes())?)).ok()?.0,
        reading: quoted(word),
        written: Phrase::new(word),
        value: None,
    })))
}

/// `SERVER/TOOL`, as a report names a tool, also finds the lines of its calls.
fn tool_of_server(word: &str) -> Option<Clause> {
    let (_, [server, tool]) = TOOL_OF_SERVER.captures(word)?.extract();
    let name = quoted(server);
    let of_service = compose_fields::alternatives("service", server);
    let text =
        format!("tool.name == {} and (deployment == {name} or template == {name}{of_service})", quoted(tool));
    Some(Clause::Field(Box::new(FieldTerm {
        name: Field::TOOL_NAME.name().to_owned(),
        condition: compile_condition(&text).ok()?.0,
        reading: quoted(word),
        written: Phrase::new(word),
        value: Some(Phrase::new(tool)),
    })))
}

/// Translates `NAME:VALUE` or a comparison to a condition. `NAME:(A OR B)` and `NAME:A|B` have several values.
fn field(found: &Captures<'_>, written: &str) -> Option<Clause> {
    let operator = found.name("operator").map_or("==", |operator| operator.as_str());
    let value = &found["value"];
    let values = match value.strip_prefix('(').and_then(|rest| rest.strip_suffix(')')) {
        _ if operator != "==" || value.starts_with(['"', '\'', '/']) => vec![value],
        Some(list) => list.split(" OR ").flat_map(|part| part.split('|')).map(str::trim).collect(),
        None if &found["name"] == "level" => value.split(['|', ',']).collect(),
        None => value.split('|').collect(),
    };

    // A comparison that is valid as it is written means the same as in an expression.
    let is_comparison =
        found.name("operator").is_some() && values.len() == 1 && compile_condition(written).is_ok();
    let written = Phrase::new(written).into_whole_word();
    let to_clause = |value: &str| {
        let name = found["name"].trim_start_matches('@');
        let (mut text, is_in_line) = match is_comparison {
            true => (written.text.clone(), false),
            false => to_condition(&found["name"], operator, value),
        };
        let reading = text.clone();
        if operator == "==" && !is_comparison {
            text += &compose_fields::alternatives(name, &unquoted(value));
        }

        let condition = compose_fields::complete(&compile_condition(&text).ok()?.0);
        let value = is_in_line.then(|| Phrase::new(&unquoted(value)));
        Some(Clause::Field(Box::new(FieldTerm {
            name: name.to_owned(),
            condition,
            reading,
            written: written.clone(),
            value,
        })))
    };
    values.into_iter().map(to_clause).collect::<Option<_>>().map(Clause::any)
}

/// Returns the text of a condition, and whether the lines that meet it have the value in this spelling.
fn to_condition(name: &str, operator: &str, written: &str) -> (String, bool) {
    let value = unquoted(written);
    let lower = quoted(&value.to_lowercase());
    let level =
        Level::parse(value.as_bytes()).filter(|_| matches!(&*name.to_lowercase(), "level" | "severity"));
    let slashed = written.strip_prefix('/').and_then(|rest| rest.strip_suffix('/'));
    let pattern = slashed.filter(|text| PATTERN_SIGN.is_match(text)).map(str::to_owned);
    let pattern = pattern.or_else(|| Some(format!("^{}$", wildcard_pattern(&value)?)));

    let subject = match name.trim_start_matches('@') {
        "msg" => "message",
        "server" => "server ?? deployment",
        other => other,
    };
    let is_prose = matches!(name, "message" | "msg" | "raw" | "server");
    let condition = match (level, pattern, operator) {
        (Some(level), ..) => format!("level {operator} {}", level.as_str()),
        (_, Some(pattern), "==") => format!("text({subject}) matches {}", quoted(&format!("(?i){pattern}"))),
        (.., "==") if is_prose => return (format!("lower({subject}) contains {lower}"), true),
        (.., "==" | "!=") if !QUANTITY.is_match(written) => {
            return (format!("lower({subject}) {operator} {lower}"), operator == "==" && name != "pattern");
        }
        _ => format!("{subject} {operator} {written}"),
    };
    (
        condition,
        operator == "=="
            && level.is_none()
            && written.parse::<u64>().is_ok_and(|number| number.to_string() == written),
    )
}
