//! Splits a query into its steps:
//!
//! ```text
//! query = step { "|" step }
//! step  = "where" expression | "set" name "=" expression { "," name "=" expression } | "fields" item { "," item }
//!       | "stats" call { "," call } [ "by" key { "," key } ] | "top" integer item { "," item }
//!       | "sort" order { "," order } | "head" integer | "unnest" item
//! call  = function "(" [ expression ] ")" [ "as" name ]
//! item  = expression [ "as" name ]      key = item | duration      order = expression [ "asc" | "desc" ]
//! ```
//!
//! Expressions stay text here, since their meaning depends on the columns of the steps before them.

use std::ops::Range;

use mcpp::base::config::{Diags, suggest};

/// Each step's keyword, and an example.
const STEPS: [(&str, &str); 8] = [
    ("where", "where level >= WARN"),
    ("set", "set share = errors / calls"),
    ("fields", "fields timestamp, tool.name as tool"),
    ("stats", "stats count(), p95(tool.duration) as slow by tool.name"),
    ("top", "top 10 deployment"),
    ("sort", "sort count desc, tool.name"),
    ("head", "head 10"),
    ("unnest", "unnest items as item"),
];

/// The words of other query languages for each step.
const OTHER_WORDS: [(&str, &[&str]); 7] = [
    ("where", &["filter", "search", "grep"]),
    ("set", &["eval", "extend", "parse", "let"]),
    ("fields", &["select", "project", "table", "display", "keep"]),
    ("stats", &["summarize", "count", "group", "timechart", "dedup", "uniq"]),
    ("sort", &["order", "tail"]),
    ("head", &["limit", "take"]),
    ("unnest", &["explode", "unroll", "mvexpand", "mv-expand", "mv_expand", "flatten"]),
];

/// A part of the query.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Piece<'a> {
    pub text: &'a str,
    pub start: usize,
}

impl Piece<'_> {
    pub fn range(self) -> Range<usize> {
        self.start..self.start + self.text.len()
    }
}

/// An expression or a call that becomes a column.
#[derive(Clone, Copy, Debug, PartialEq)]
pub(super) struct Item<'a> {
    pub value: Piece<'a>,
    /// The function and the text between its brackets, if the value is one call.
    pub call: Option<(Piece<'a>, Piece<'a>)>,
    /// The name after `as`.
    pub name: Option<Piece<'a>>,
}

#[derive(Debug, PartialEq)]
pub(super) enum Step<'a> {
    Where(Piece<'a>),
    /// Names and expressions.
    Set(Vec<(Piece<'a>, Piece<'a>)>),
    Fields(Vec<Item<'a>>),
    Stats {
        calls: Vec<Item<'a>>,
        keys: Vec<Item<'a>>,
    },
    Top(usize, Vec<Item<'a>>),
    /// Expressions, each with whether it descends.
    Sort(Vec<(Piece<'a>, bool)>),
    Head(usize),
    Unnest(Item<'a>),
}

/// Returns the steps before the first invalid one, and reports all invalid ones.
pub(super) fn parse<'a>(query: &'a str, diags: &mut Diags) -> Vec<Step<'a>> {
    let (tokens, mut steps) = (tokenize(query), Vec::new());
    for part in split(&tokens, "|", Piece { text: "", start: 0 }) {
        let keyword = part.tokens.first().map_or("", |first| first.text);
        let word = keyword.to_lowercase();
        let meant =
            OTHER_WORDS.iter().find(|(_, words)| words.contains(&&*word)).map_or(keyword, |(step, _)| step);
        let example = STEPS.iter().find(|(name, _)| *name == meant).map(|(_, example)| example);
        match parse_step(query, part) {
            Ok(step) if !diags.has_errors() => steps.push(step),
            Ok(_) => {}
            Err((place, message)) => {
                let help = example.map(|example| format!("write, for example: {example}"));
                let help = help.or_else(|| suggest::help(keyword, STEPS.map(|(name, _)| name)));
                diags.error(place.range(), message, "here", help);
            }
        }
    }
    steps
}

/// A place and a message.
type SyntaxError<'a> = (Piece<'a>, String);

/// Consecutive tokens.
#[derive(Clone, Copy)]
struct Part<'t, 'a> {
    /// The token before them, which marks the place if there are none.
    after: Piece<'a>,
    tokens: &'t [Piece<'a>],
}

impl<'t, 'a> Part<'t, 'a> {
    /// The text from the first token to the last. `what` names it in the error if there is none.
    fn join(self, query: &'a str, what: &str) -> Result<Piece<'a>, SyntaxError<'a>> {
        match (self.tokens.first(), self.tokens.last()) {
            (Some(first), Some(last)) => {
                Ok(Piece { text: &query[first.start..last.range().end], start: first.start })
            }
            _ if self.after.text.is_empty() => Err((self.after, format!("{what} is missing"))),
            _ => Err((self.after, format!("{what} is missing after `{}`", self.after.text))),
        }
    }

    /// Parses the parts between commas.
    fn list<T>(
        self,
        parse: impl FnMut(Part<'t, 'a>) -> Result<T, SyntaxError<'a>>,
    ) -> Result<Vec<T>, SyntaxError<'a>> {
        split(self.tokens, ",", self.after).into_iter().map(parse).collect()
    }

    /// The tokens after the one at `at`.
    fn skip_past(self, at: usize) -> Part<'t, 'a> {
        Part { after: self.tokens[at], tokens: &self.tokens[at + 1..] }
    }

    fn take(self, count: usize) -> Part<'t, 'a> {
        Part { tokens: &self.tokens[..count], ..self }
    }
}

fn split<'t, 'a>(tokens: &'t [Piece<'a>], separator: &str, after: Piece<'a>) -> Vec<Part<'t, 'a>> {
    let (mut parts, mut rest) = (Vec::new(), Part { after, tokens });
    while let Some(at) = rest.tokens.iter().position(|token| token.text == separator) {
        parts.push(rest.take(at));
        rest = rest.skip_past(at);
    }
    parts.push(rest);
    parts
}

fn parse_step<'a>(query: &'a str, part: Part<'_, 'a>) -> Result<Step<'a>, SyntaxError<'a>> {
    part.join(query, "a step")?;
    let rest = part.skip_past(0);
    let items = |part: Part<'_, 'a>| part.list(|part| parse_item(query, part, "a field"));
    Ok(match rest.after.text {
        "where" => Step::Where(rest.join(query, "a condition")?),
        "set" => Step::Set(rest.list(|part| match part.tokens {
            [name, equals, ..] if equals.text == "=" => {
                Ok((parse_name(*name)?, part.skip_past(1).join(query, "a value")?))
            }
            _ => Err((part.join(query, "an assignment")?, "expected NAME = EXPRESSION".to_owned())),
        })?),
        "fields" => Step::Fields(items(rest)?),
        "stats" => {
            let is_by = |at: &usize| rest.tokens[*at].text == "by" && part.tokens[*at].text != "as";
            let by = (0..rest.tokens.len()).find(is_by);
            let calls = rest.take(by.unwrap_or(rest.tokens.len())).list(|part| {
                let item = parse_item(query, part, "a function")?;
                let message = || format!("`{}` is not one call of a function", item.value.text);
                item.call.map(|_| item).ok_or_else(|| (item.value, message()))
            })?;
            Step::Stats { calls, keys: by.map_or(Ok(Vec::new()), |by| items(rest.skip_past(by)))? }
        }
        "top" => {
            let count = parse_count(rest.take(rest.tokens.len().min(1)).join(query, "a number")?)?;
            Step::Top(count, items(rest.skip_past(0))?)
        }
        "sort" => Step::Sort(rest.list(|part| match part.tokens {
            [by, next, ..] if by.text == "by" && !matches!(next.text, "asc" | "desc") => {
                Err((*by, "`sort` takes no `by`".to_owned()))
            }
            [value @ .., _, last] if matches!(last.text, "asc" | "desc") => {
                Ok((part.take(value.len() + 1).join(query, "a field")?, last.text == "desc"))
            }
            _ => Ok((part.join(query, "a field")?, false)),
        })?),
        "unnest" => Step::Unnest(parse_item(query, rest, "a list")?),
        "head" => Step::Head(parse_count(rest.join(query, "a number")?)?),
        other => return Err((rest.after, format!("`{other}` is not a step"))),
    })
}

fn parse_count(piece: Piece<'_>) -> Result<usize, SyntaxError<'_>> {
    piece.text.parse().map_err(|_| (piece, format!("`{}` is not a number of rows", piece.text)))
}

/// Parses a word, or any text in backticks.
fn parse_name(token: Piece<'_>) -> Result<Piece<'_>, SyntaxError<'_>> {
    let is_word = token.text.starts_with(|c: char| c.is_alphabetic() || "_@".contains(c))
        && token.text.chars().all(|c| c.is_alphanumeric() || "_@.-".contains(c));
    match token.text.strip_prefix('`').and_then(|rest| rest.strip_suffix('`')) {
        Some(text) if !text.is_empty() => Ok(Piece { text, start: token.start + 1 }),
        _ if is_word => Ok(token),
        _ => Err((token, format!("{} is not a name: use a word, or text in backticks", token.text))),
    }
}

fn parse_item<'a>(query: &'a str, part: Part<'_, 'a>, what: &str) -> Result<Item<'a>, SyntaxError<'a>> {
    let (part, name) = match part.tokens {
        [_, .., last] if last.text == "as" => return Err((*last, "a name is missing after `as`".to_owned())),
        [_, .., keyword, name] if keyword.text == "as" => {
            (part.take(part.tokens.len() - 2), Some(parse_name(*name)?))
        }
        _ => (part, None),
    };
    let call = match part.tokens {
        [function, brackets] if function.text.starts_with(char::is_alphabetic) && function.text != "not" => {
            let inside = brackets.text.strip_prefix('(').and_then(|rest| rest.strip_suffix(')'));
            inside.map(|text| {
                let start = brackets.start + 1 + text.len() - text.trim_start().len();
                (*function, Piece { text: text.trim(), start })
            })
        }
        _ => None,
    };
    Ok(Item { value: part.join(query, what)?, call, name })
}

/// Splits a query into words and signs. Quotes and brackets with their contents are one token, to the end of the query
/// if they are not closed.
fn tokenize(query: &str) -> Vec<Piece<'_>> {
    let (mut tokens, mut rest) = (Vec::new(), query.trim_start());
    while let Some(first) = rest.chars().next() {
        let len = match first {
            // The expression parser explains that this is not an operator.
            '|' if rest.starts_with("||") => 2,
            '|' | ',' | '=' => 1,
            '(' | '[' | '"' | '\'' | '`' => group_len(rest),
            _ => rest.find(|c: char| c.is_whitespace() || "|,=([\"'`".contains(c)).unwrap_or(rest.len()),
        };
        tokens.push(Piece { text: &rest[..len], start: query.len() - rest.len() });
        rest = rest[len..].trim_start();
    }
    tokens
}

/// The length of the quotes or brackets at the start of `text`, with their contents.
fn group_len(text: &str) -> usize {
    let (mut depth, mut quote, mut chars) = (0, None, text.char_indices());
    while let Some((at, c)) = chars.next() {
        match (quote, c) {
            (Some('"' | '\''), '\\') => _ = chars.next(),
            (Some(open), _) if open == c => quote = None,
            (None, '"' | '\'' | '`') => quote = Some(c),
            (None, '(' | '[') => depth += 1,
            (None, ')' | ']') => depth -= 1,
            _ => {}
        }
        if depth == 0 && quote.is_none() {
            return at + 1;
        }
    }
    text.len()
}
