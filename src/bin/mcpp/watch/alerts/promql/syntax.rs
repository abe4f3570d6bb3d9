//! Runs `promql-parser` within limits, and locates its errors.
//!
//! The parser reports no positions, recurses over its tree and panics on oversized durations. A scan of the tokens
//! supplies the positions and refuses such input first.

use std::ops::Range;
use std::sync::LazyLock;

use promql_parser::parser::{self, Expr};
use regex::Regex;

use super::{QueryError, functions};
use mcpp::base::config::suggest::near_miss;

const MAX_BYTES: usize = 8192;
const MAX_NESTING: usize = 32;
const MAX_OPERATORS: usize = 64;

const OPERATORS: &[&str] = &[
    "+", "-", "*", "/", "%", "^", "==", "!=", "<", "<=", ">", ">=", "=~", "!~", "and", "or", "unless",
    "atan2",
];
const MODIFIERS: &[&str] =
    &["by", "without", "on", "ignoring", "group_left", "group_right", "bool", "offset"];

static TOKEN: LazyLock<Regex> = LazyLock::new(|| {
    Regex::new(r#"(?s)#[^\r\n]*|"(\\.|[^"\\])*"|'(\\.|[^'\\])*'|`[^`]*`|[0-9.]+[eE][+-][0-9]+|[0-9.][0-9A-Za-z_.]*|[A-Za-z_][0-9A-Za-z_:]*|[=!<>]=|[=!]~|&&|\|\||[^ \t\r\n]"#)
        .expect("the pattern is valid")
});

/// A word, number, string or symbol.
pub struct QueryToken<'a> {
    pub text: &'a str,
    pub span: Range<usize>,
}

impl QueryToken<'_> {
    fn is_in(&self, words: &[&str]) -> bool {
        words.iter().any(|word| word.eq_ignore_ascii_case(self.text))
    }

    fn is_operand(&self) -> bool {
        self.text.starts_with(|c: char| c.is_ascii_alphanumeric() || "_.\"'`".contains(c))
            && !self.is_in(OPERATORS)
            && !self.is_in(MODIFIERS)
    }

    fn error(&self, message: impl Into<String>) -> QueryError {
        QueryError::new(&self.span, message)
    }
}

/// Returns the syntax tree, and the tokens without comments.
pub fn parse(text: &str) -> Result<(Expr, Vec<QueryToken<'_>>), QueryError> {
    if text.len() > MAX_BYTES {
        return Err(QueryError::new(
            &(0..0),
            format!("the condition exceeds {MAX_BYTES} bytes; split the rule"),
        ));
    }
    let matches = TOKEN.find_iter(text).filter(|token| !token.as_str().starts_with('#'));
    let tokens: Vec<_> =
        matches.map(|token| QueryToken { text: token.as_str(), span: token.range() }).collect();
    if let Some(excess) = tokens.iter().filter(|token| token.is_in(OPERATORS)).nth(MAX_OPERATORS) {
        return Err(
            excess.error(format!("the condition has more than {MAX_OPERATORS} operators; split the rule"))
        );
    }
    check_tokens(&tokens)?;
    let groups = bracket_groups(&tokens)?;
    match parser::parse(text) {
        Ok(expr) => Ok((expr, tokens)),
        Err(message) => Err(locate(&message, text, &tokens, groups)),
    }
}

/// The tokens of a text, which may be invalid. Strings keep their quotes.
pub fn words(text: &str) -> impl Iterator<Item = &str> {
    TOKEN.find_iter(text).map(|token| token.as_str())
}

/// The place of the first `word` after `start`, or else `start`.
pub fn find_after(text: &str, start: &Range<usize>, word: &str) -> Range<usize> {
    let found = TOKEN.find_iter(text).find(|token| token.start() >= start.end && token.as_str() == word);
    found.map_or(start.clone(), |token| token.range())
}

fn check_tokens(tokens: &[QueryToken<'_>]) -> Result<(), QueryError> {
    let (mut in_braces, mut expects_duration) = (false, false);
    for token in tokens {
        let message = match token.text {
            "+" | "-" => continue,
            "@" => "the `@` modifier is not supported; use `offset`",
            ":" => "subqueries are not supported; apply the range to a metric, or use `for`",
            "&&" => "unknown operator `&&`; use `and`",
            "||" => "unknown operator `||`; use `or`",
            "=" if !in_braces => "unknown operator `=`; compare with `==`",
            "\"" | "'" | "`" => "the string is not closed; add the closing quote",
            text if expects_duration && token.is_operand() && !is_duration(text) => {
                "invalid duration; write it like `30s`, `5m` or `1h30m`"
            }
            text => {
                in_braces = text == "{" || (in_braces && text != "}");
                expects_duration = token.is_in(&["[", "offset"]);
                continue;
            }
        };
        return Err(token.error(message));
    }
    Ok(())
}

/// Whether `text` has units, which Prometheus 2 requires, and only numbers that the parser can represent.
fn is_duration(text: &str) -> bool {
    let units = ['y', 'w', 'd', 'h', 'm', 's'];
    text.ends_with(units)
        && text.split(units).all(|number| number.is_empty() || number.parse::<u32>().is_ok())
}

/// The span of each pair of brackets together with the name before it, innermost first.
fn bracket_groups(tokens: &[QueryToken<'_>]) -> Result<Vec<Range<usize>>, QueryError> {
    let (mut open, mut groups) = (Vec::new(), Vec::new());
    for (at, token) in tokens.iter().enumerate() {
        if token.is_in(&["(", "[", "{"]) {
            if open.len() == MAX_NESTING {
                return Err(
                    token.error(format!("brackets nest deeper than {MAX_NESTING} levels; split the rule"))
                );
            }
            let first = tokens[..at].last().filter(|name| name.is_operand()).unwrap_or(token);
            open.push((token, first.span.start));
        } else if token.is_in(&[")", "]", "}"]) {
            let Some((opening, start)) = open.pop() else {
                return Err(token.error(format!("`{}` closes no bracket; remove it", token.text)));
            };
            if !matches!((opening.text, token.text), ("(", ")") | ("[", "]") | ("{", "}")) {
                return Err(unclosed(opening));
            }
            groups.push(start..token.span.end);
        }
    }
    open.pop().map_or(Ok(groups), |(opening, _)| Err(unclosed(opening)))
}

fn unclosed(bracket: &QueryToken<'_>) -> QueryError {
    bracket.error(format!("`{}` is not closed; add the closing bracket", bracket.text))
}

/// Finds the place of a parser error: the smallest part of the text that causes the same error on its own.
fn locate(message: &str, text: &str, tokens: &[QueryToken<'_>], groups: Vec<Range<usize>>) -> QueryError {
    let whole = 0..text.len();
    if message == "invalid promql query" {
        let fallback =
            || QueryError::new(&whole, "invalid PromQL; write a condition like `rate(METRIC[5m]) > 1`");
        return misplaced_token(tokens).unwrap_or_else(fallback);
    }
    if let Some(name) = message.strip_prefix("unknown function with name ")
        && let Some(token) = tokens.iter().find(|token| token.text == name.trim_matches('\''))
    {
        let help = near_miss(token.text, functions::names())
            .map_or("see docs/reference/promql.md".to_owned(), |near| format!("did you mean `{near}`?"));
        return token.error(format!("unknown function `{}`; {help}", token.text));
    }
    let is_same = |result: Option<String>| result.is_some_and(|error| error == message);
    let token = tokens.iter().find(|token| is_same(parser::lexer(token.text).err()));
    let span = token
        .map(|token| token.span.clone())
        .or_else(|| groups.into_iter().find(|span| is_same(parser::parse(&text[span.clone()]).err())));
    QueryError::new(
        &span.unwrap_or(whole),
        format!("{}{}", message.replace(char::is_control, " "), remedy(message)),
    )
}

fn remedy(message: &str) -> &'static str {
    let remedies = [
        ("expected type matrix", "; add a range to the metric, such as `[5m]`"),
        ("got matrix", "; remove the range, or pass it to a function such as `rate`"),
        (
            "only scalar and instant vector",
            "; pass a range to a function such as `rate`, and match text in `{…}`",
        ),
        ("bad number", "; write a number without a unit, such as `1e9`"),
        ("expected string", "; write a matcher like `tool=\"search\"`"),
    ];
    remedies.iter().find(|(part, _)| message.contains(part)).map_or("", |(_, remedy)| remedy)
}

/// Finds an operator that lacks an operand, or two operands that lack an operator.
fn misplaced_token(tokens: &[QueryToken<'_>]) -> Option<QueryError> {
    tokens.iter().enumerate().find_map(|(at, token)| {
        let next = tokens.get(at + 1);
        let ends_operand = |next: &QueryToken<'_>| {
            next.is_in(&[")", "}", ","]) || (next.is_in(OPERATORS) && !next.is_in(&["+", "-"]))
        };
        if token.is_in(OPERATORS) && next.is_none_or(ends_operand) {
            return Some(token.error(format!("`{}` has no right operand; add a value after it", token.text)));
        }
        let next =
            next.filter(|next| next.is_operand() && (token.is_operand() || token.is_in(&["]", "}"])))?;
        Some(next.error("unexpected value; add an operator or a comma before it"))
    })
}
