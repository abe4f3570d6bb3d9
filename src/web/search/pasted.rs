//! Finds the line from which a text was copied: on the page, in `docker logs`, or in its file.
//!
//! An archive lacks the server's own header, and the page shows times in the browser's zone. A text with a header is
//! therefore also compared by its parts.

use std::sync::LazyLock;

use regex::Regex;

use super::clause::{Clause, Phrase};
use super::line_text::LineText;
use super::{index_terms, pattern};
use crate::event::{Level, NO_TIME, SECOND};
use crate::lexer::search_terms::SearchTerms;

/// Numbers of up to this length occur in the times of many lines.
const SHORT_NUMBER: usize = 5;

/// The length of a container's short id. No key of an export is as long.
const SHORT_ID: usize = 12;

/// The offsets of all time zones are multiples of this many seconds.
const ZONE_STEP: i64 = 900;

/// A time of day, with any date before it and any zone after it.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?x) (?: [0-9/.-]+[T\ ] | [0-9]+/[A-Za-z]{3}/[0-9]+: | [A-Z][a-z]{2}\ +[0-9]+\x20 )?
        [0-9]{1,2} : (?<minute>[0-5][0-9]) : (?<second>[0-5][0-9]) (?:[.,][0-9]+)? (?: Z | \ ?[+-][0-9]{2}:?[0-9]{2} )?",
    )
});

/// The keys of JSON, and those of logfmt's header.
static KEY: LazyLock<Regex> = LazyLock::new(|| pattern(r#""[\w.@-]+":|\b(?:time|ts|level|msg)="#));

/// A level or a message in a spelling that the page does not show.
static HEADER: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r#"\b(?:(?:TRACE|DEBUG|INFO|WARN|ERROR|FATAL)(?: *[\]:]| +[|-] )|WARNING|CRITICAL)|\[(?:debug|info|warn|error)\]|\bmsg=|"(?:msg|message|event)":"#,
    )
});

static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| pattern(r#"\\.|[\s\[\](){}",:|=]"#));

#[derive(Clone)]
pub(super) struct Pasted {
    whole: Phrase,
    shape: Shape,
    parts: Option<Parts>,
}

/// Decides where besides a line's text the pasted text is searched.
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

/// The content of a text with a header.
#[derive(Clone)]
struct Parts {
    /// Its time, as far as that is the same in all zones.
    second: Option<i64>,
    words: Vec<Phrase>,
}

impl Pasted {
    /// `clause` is the text's other meaning.
    pub(super) fn new(text: &str, clause: &Clause) -> Pasted {
        let shape = match text {
            _ if text.len() <= SHORT_NUMBER && text.bytes().all(|byte| byte.is_ascii_digit()) => {
                Shape::ShortNumber
            }
            _ if text.chars().all(char::is_alphanumeric) && text.len() < SHORT_ID => Shape::Word,
            _ if text.contains(char::is_whitespace) => Shape::Phrase,
            _ => Shape::Token,
        };
        let parts = Parts::new(text).filter(|_| !matches!(clause, Clause::Condition(_)));
        Pasted { whole: Phrase::new(text), shape, parts }
    }

    pub(super) fn finder(&self) -> &Regex {
        &self.whole.finder
    }

    pub(super) fn matches(&self, line: &LineText<'_>) -> bool {
        let finder = self.finder();
        let is_found = match self.shape {
            Shape::ShortNumber => false,
            Shape::Word => !line.is_exported() && finder.is_match(line.raw()),
            Shape::Token => finder.is_match(line.raw()),
            Shape::Phrase => finder.is_match(line.raw()) || finder.is_match(&line.to_row()),
        };
        is_found || line.has(finder) || self.parts.as_ref().is_some_and(|parts| parts.are_in(line))
    }

    pub(super) fn index_terms(&self) -> SearchTerms {
        let Some(parts) = &self.parts else { return index_terms::of_shown(&self.whole.text) };
        let own = parts.words.iter().filter(|word| level_of(word).is_none());
        SearchTerms::all(own.map(|word| index_terms::of_shown(&word.text)))
    }
}

impl Parts {
    fn new(text: &str) -> Option<Parts> {
        let second = TIME.captures(text).and_then(|time| {
            Some((time["minute"].parse::<i64>().ok()? * 60 + time["second"].parse::<i64>().ok()?) % ZONE_STEP)
        });
        let content = KEY.replace_all(&TIME.replace_all(text, " "), " ").into_owned();
        let words = SEPARATOR.split(&content).filter(|word| word.contains(char::is_alphanumeric));
        let words = Vec::from_iter(words.map(Phrase::new));

        let has_header = second.is_some() || words.len() > 1 && HEADER.is_match(text);
        has_header.then_some(Parts { second, words })
    }

    fn are_in(&self, line: &LineText<'_>) -> bool {
        let row = line.event.row();
        let mut times = [row.timestamp, row.engine_time].into_iter().filter(|time| *time != NO_TIME);
        let is_candidate = match self.second {
            Some(second) => times.any(|time| (time / SECOND).rem_euclid(ZONE_STEP) == second),
            None => line.is_exported(),
        };

        let has = |word: &Phrase| {
            word.is_in(line)
                || level_of(word).is_some_and(|level| Some(level) == row.level)
                || self.second.is_some()
                    && [line.raw(), &line.to_row()].iter().any(|text| word.finder.is_match(text))
        };
        is_candidate && self.words.iter().all(has)
    }
}

fn level_of(word: &Phrase) -> Option<Level> {
    Level::parse(word.text.as_bytes())
}
