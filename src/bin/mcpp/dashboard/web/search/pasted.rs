//! Finds the line from which a text was copied: on the page, in `docker logs`, or in its file.
//!
//! An archive lacks the server's own header, and the page shows times in the browser's zone. A text with a header is
//! therefore also compared by its parts.

use std::sync::LazyLock;

use regex::Regex;

use super::clause::{Clause, Phrase};
use super::line_text::LineText;
use super::{index_terms, pattern};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{DAY, HOUR, Level, MINUTE, NO_TIME, Nanos, SECOND};
use mcpp::base::lexer::timestamp::parse_rfc3339;
use mcpp::pipeline::skipping::SearchTerms;

/// The offsets of all time zones are multiples of this.
const ZONE_STEP: Nanos = 15 * MINUTE;

/// A time of day, with any date before it and any zone after it.
static TIME: LazyLock<Regex> = LazyLock::new(|| {
    pattern(
        r"(?x) (?: (?<date>[0-9/.-]+)[T\ ] | [0-9]+/[A-Za-z]{3}/[0-9]+: | [A-Z][a-z]{2}\ +[0-9]+\x20 )?
        (?<clock> [0-9]{1,2}:[0-5][0-9]:[0-5][0-9] ) (?:[.,](?<fraction>[0-9]+))? (?: Z | \ ?[+-][0-9]{2}:?[0-9]{2} )?",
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

/// The parts would lose this sign.
static NEGATED_GROUP: LazyLock<Regex> = LazyLock::new(|| pattern(r#"(?:^| )[-!]["(]\w"#));

static SEPARATOR: LazyLock<Regex> = LazyLock::new(|| pattern(r#"\\.|[\s\[\](){}",:|=]"#));

#[derive(Clone)]
pub(super) struct Pasted {
    whole: Phrase,
    parts: Option<Parts>,
}

/// The content of a text with a header.
#[derive(Clone)]
struct Parts {
    time: Option<PastedTime>,
    words: Vec<Phrase>,
}

impl Pasted {
    /// `clause` is the text's other meaning, and `zone` the browser's.
    pub(super) fn new(text: &str, clause: &Clause, zone: Option<DefaultZone>) -> Pasted {
        let is_typed = matches!(clause, Clause::Condition(_) | Clause::Not(_))
            || matches!(clause, Clause::Quoted(phrase) if phrase.text != text)
            || NEGATED_GROUP.is_match(text);
        let parts = Parts::new(text, zone).filter(|_| !is_typed);
        Pasted { whole: Phrase::new(text), parts }
    }

    pub(super) fn finder(&self) -> &Regex {
        &self.whole.finder
    }

    pub(super) fn matches(&self, line: &LineText<'_>) -> bool {
        self.whole.is_anywhere_in(line) || self.parts.as_ref().is_some_and(|parts| parts.are_in(line))
    }

    pub(super) fn index_terms(&self) -> SearchTerms {
        let Some(parts) = &self.parts else { return index_terms::of_shown(&self.whole.text) };
        let own = parts.words.iter().filter(|word| level_of(word).is_none());
        SearchTerms::all(own.map(|word| index_terms::of_shown(&word.text)))
    }
}

impl Parts {
    fn new(text: &str, zone: Option<DefaultZone>) -> Option<Parts> {
        let time = PastedTime::find(text, zone);
        let content = KEY.replace_all(&TIME.replace_all(text, " "), " ").into_owned();
        let words = SEPARATOR.split(&content).filter(|word| word.contains(char::is_alphanumeric));
        let words = Vec::from_iter(words.map(Phrase::new));

        let has_header = time.is_some() || words.len() > 1 && HEADER.is_match(text);
        has_header.then_some(Parts { time, words })
    }

    fn are_in(&self, line: &LineText<'_>) -> bool {
        let row = line.event.row();
        let mut times = [row.timestamp, row.engine_time].into_iter().filter(|time| *time != NO_TIME);
        let is_candidate = match &self.time {
            Some(pasted) => times.any(|time| pasted.fits(time, !self.words.is_empty())),
            None => line.is_exported(),
        };

        let has = |word: &Phrase| {
            word.is_in(line)
                || level_of(word).is_some_and(|level| Some(level) == row.level)
                || self.time.is_some() && (word.finder.is_match(line.raw()) || line.row_has(&word.finder))
        };
        is_candidate && self.words.iter().all(has)
    }
}

/// A time in an unknown zone.
#[derive(Clone)]
struct PastedTime {
    /// The start of its date in UTC.
    day: Option<Nanos>,
    of_day: Nanos,
    /// The value of its last digit, down to a millisecond.
    precision: Nanos,
    browser_zone: Option<DefaultZone>,
}

impl PastedTime {
    fn find(text: &str, browser_zone: Option<DefaultZone>) -> Option<PastedTime> {
        let found = TIME.captures(text)?;
        let fraction = found.name("fraction").map_or("", |digits| &digits.as_str()[..digits.len().min(3)]);
        Some(PastedTime {
            day: found
                .name("date")
                .and_then(|date| parse_rfc3339(format!("{}T00:00:00Z", date.as_str()).as_bytes())),
            of_day: parse_rfc3339(format!("2000-01-01T{:0>8}.{fraction}0Z", &found["clock"]).as_bytes())?
                % DAY,
            precision: SECOND / 10_i64.pow(fraction.len() as u32),
            browser_zone,
        })
    }

    /// Only words can tell the line apart from those that have the time in some other zone.
    fn fits(&self, time: Nanos, has_words: bool) -> bool {
        let is_same =
            |time: Nanos, period| time.saturating_sub(self.of_day).rem_euclid(period) < self.precision;
        let is_near = self
            .day
            .is_none_or(|day| time.abs_diff(day.saturating_add(self.of_day)) < (15 * HOUR).unsigned_abs());
        let is_in_known_zone =
            || is_same(time, DAY) || self.browser_zone.is_some_and(|zone| is_same(zone.to_local(time), DAY));
        is_near && is_same(time, ZONE_STEP) && (has_words || is_in_known_zone())
    }
}

fn level_of(word: &Phrase) -> Option<Level> {
    Level::parse(word.text.as_bytes())
}
