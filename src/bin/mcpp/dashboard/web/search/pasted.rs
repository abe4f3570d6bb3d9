//! Reads a whole line that was copied: from the page, from `docker logs`, or from its file.
//!
//! An archive lacks the server's own header, and the page shows times in the browser's zone. A text with a header therefore
//! stands for its time and its words.

use std::sync::LazyLock;

use regex::Regex;

use super::clause::{Clause, Condition, Phrase};
use super::{pattern, terms};
use mcpp::base::event::time::to_rfc3339;
use mcpp::base::event::{HOUR, Level};
use mcpp::base::lexer::timestamp::parse_rfc3339;
use mcpp::pipeline::expr::Expr;

/// A time of day, with any date before it and any zone after it.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?x) (?: (?<date>[0-9/.-]+)[T\ ] | [0-9]+/[A-Za-z]{3}/[0-9]+: | [A-Z][a-z]{2}\ +[0-9]+\x20 )?
        (?<clock> [0-9]{1,2}:[0-5][0-9]:[0-5][0-9] ) (?:[.,](?<fraction>[0-9]+))? (?: Z | \ ?[+-][0-9]{2}:?[0-9]{2} )?",
    )
});

/// The keys of JSON and those of logfmt's header, with a time or a level that is a number.
static KEY: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r#""(?:time|ts|timestamp|level)": ?[0-9.]+|"[\w.@-]+":|\b(?:time|ts|level|msg)="#)
});

/// A level or a message in a spelling that the page does not show.
static HEADER: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"\b(?:TRACE|DEBUG|INFO|WARN|WARNING|ERROR|FATAL|CRITICAL)(?: *[\]:]| +[|-] )|\[(?:debug|info|warn|error)\]|\bmsg=|"(?:msg|message|event)":"#,
    )
});

/// A level as a term, or an operator next to the time.
static TYPED: LazyLock<Regex> = LazyLock::new(|| {
    pattern(r"\blevel[:<>!]|:[0-9][0-9.,]+Z? (?:OR|AND|NOT) |(?:OR|AND|NOT) [0-9]{2}[0-9:]\S*:")
});

static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| pattern(r#"\\u[0-9a-f]{4}|\\.|[\s\[\](){}",:|=]"#));

/// The number of a line's last words that must be found beside its time. Earlier ones may be of a header that an export lacks.
const LAST_WORDS: usize = 4;

/// `None` unless the text is a JSON record, or has a header that nobody would type.
pub(super) fn parse(text: &str) -> Option<Clause> {
    let time = time_condition(text);
    if let Ok(record) = serde_json::from_str::<serde_json::Map<_, _>>(text)
        && let Some(message) = ["msg", "message", "event"].iter().find_map(|key| record.get(*key)?.as_str())
    {
        return Some(Clause::all(
            time.into_iter().chain([Clause::Quoted(Phrase::new(message.trim()))]).collect(),
        ));
    }

    let content = KEY.replace_all(&TIME.replace_all(text, " "), " ").into_owned();
    let words = Vec::from_iter(SEPARATOR.split(&content).filter(|word| word.contains(char::is_alphanumeric)));
    let is_full_time = TIME.captures(text).is_some_and(|found| found[0].len() > "12:00:00Z".len());
    if is_full_time
        && words.iter().take(LAST_WORDS + 1).any(|word| Level::parse(word.as_bytes()).is_some())
        && !TYPED.is_match(text)
        || is_full_time && words.len() > LAST_WORDS && !terms::has_operator(text)
    {
        let last = &words[words.len().saturating_sub(LAST_WORDS)..];
        return Some(Clause::all(
            time.into_iter().chain(last.iter().map(|word| word_or_level(word))).collect(),
        ));
    }

    let is_negated = text.split(' ').any(|word| terms::after_negation(word).is_some());
    let has_header = words.len() > 1
        && HEADER.is_match(text)
        && !is_negated
        && !terms::has_operator(text)
        && !text.starts_with('"');
    has_header.then(|| Clause::all(words.into_iter().map(word_or_level).collect()))
}

fn condition(text: &str) -> Option<Clause> {
    Some(Clause::Condition(Box::new(Condition::new(Expr::parse(text).ok()?))))
}

fn word_or_level(word: &str) -> Clause {
    let level = Level::parse(word.as_bytes()).and_then(|level| condition(&format!("level == {level}")));
    Clause::any([Clause::Quoted(Phrase::new(word))].into_iter().chain(level).collect())
}

/// The lines that have the text's time in some zone. The offsets of all zones are multiples of 15 minutes.
fn time_condition(text: &str) -> Option<Clause> {
    let found = TIME.captures(text)?;
    let clock = format!("{:0>8}", &found["clock"]);
    let fraction = found.name("fraction").map_or("", |digits| &digits.as_str()[..digits.len().min(3)]);
    let minute = clock[3..5].parse::<u8>().ok()? % 15;
    let pattern = format!(
        "^({minute:02}|{}|{}|{}):{}[.]{fraction}",
        minute + 15,
        minute + 30,
        minute + 45,
        &clock[6..]
    );

    let time =
        found.name("date").and_then(|date| parse_rfc3339(format!("{}T{clock}Z", date.as_str()).as_bytes()));
    let tests = ["timestamp", "engine_time"].map(|field| {
        let near = time.map(|time| {
            let [from, to] = [-15, 15].map(|hours| to_rfc3339(time.saturating_add(hours * HOUR)));
            format!(" and {field} > {from} and {field} < {to}")
        });
        format!(r#"format_time({field}, "%M:%S%.3f") matches "{pattern}"{}"#, near.unwrap_or_default())
    });
    condition(&format!("({})", tests.join(" or ")))
}
