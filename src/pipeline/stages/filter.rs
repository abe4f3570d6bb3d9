//! `filter`: keeps the events that match a condition or a pattern.
//!
//! * Filtering marks rows and moves nothing.
//! * A pattern is tried separately on the normalised level (`WARN` also as `WARNING`), the level as written, and the
//!   whole joined message. `grep` and `shown_fields` add the text that `mcpp logs` prints.
//! * `match` takes a `FATAL` event and a failed tool call for an `ERROR`. `exclude` drops only what it names.

mod context;
pub(super) mod owned_event;
mod shown_text;

use std::collections::BTreeSet;

use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::Deserialize;

use super::{Map, Stage, StageKind};
use crate::base::config::diagnostic::regex_error;
use crate::base::config::document::NodeValue;
use crate::base::config::{Diags, Settings};
use crate::base::event::{Batch, Cell, Field, FieldDemand, Level, Schema, Value, escape};
use crate::base::lexer::encoding::searchable;
use crate::base::lexer::literals;
use crate::base::lexer::short_text::is_short_and_plain;
use crate::pipeline::expr::{EvalScratch, Expr, Upstream, report};
use crate::pipeline::skipping::{PushdownHint, Requirement, SearchTerms, StageLiterals};
use crate::pipeline::stages::watch::{StepList, Steps};
use context::ContextFilter;

/// `filter`
pub const KIND: StageKind = StageKind {
    name: "filter",
    summary: "keeps the events that match a condition or a pattern",
    schema: || schemars::schema_for!(FilterSettings),
    build,
};

/// Keeps the events that match a condition or a pattern.
///
/// Example: `filter: level >= WARN`.
#[derive(Deserialize, JsonSchema, Debug)]
#[serde(untagged)]
pub enum FilterSettings {
    /// Keep events for which the expression is true.
    Expression(String),
    /// Keep events that pass all the given patterns and the expression.
    Patterns(FilterPatterns),
    /// `true` keeps every event. `false` drops every event, which is useful inside `when`.
    Constant(bool),
}

/// Patterns and an expression.
#[derive(Deserialize, JsonSchema, Debug, Default)]
#[serde(deny_unknown_fields)]
pub struct FilterPatterns {
    /// Keep events whose level (normalised or as written) or message matches this regular expression. `FATAL` events and
    /// failed tool calls count as `ERROR`. GNU-style alternation, a `|` preceded by a backslash, also works.
    #[serde(rename = "match")]
    pub matching: Option<String>,
    /// With `match`: also try it on the record's text as it was read, and on the values of its fields. Default: `false`.
    pub whole_record: Option<bool>,
    /// Drop events whose level or message matches this regular expression.
    pub exclude: Option<String>,
    /// Also try `match` and `exclude` on the text that `mcpp logs` prints, with its fields as `key=value`. Default: `false`.
    pub shown_fields: Option<bool>,
    /// Keep events in which this regular expression matches the level or the text that `mcpp logs` prints.
    pub grep: Option<String>,
    /// Keep events for which this expression is true.
    #[serde(rename = "where")]
    pub condition: Option<String>,
    /// Always keep events for which this expression is true, regardless of the other settings.
    pub also: Option<String>,
    /// Also keep this many events before each match, from the same container or file. Default: 0.
    #[schemars(range(max = 1000))]
    pub before: Option<usize>,
    /// Also keep this many events after each match, from the same container or file. Default: 0.
    #[schemars(range(max = 100000))]
    pub after: Option<usize>,
}

/// Path of the `also` setting.
const ALSO: &[&str] = &["also"];

/// A compiled filter.
#[derive(Debug, Clone, Default)]
pub struct Filter {
    matching: Option<FilterPattern>,
    /// Whether failed tool calls count as matches of `matching`.
    matches_failed_calls: bool,
    /// Whether `matching` is tried on the whole record.
    searches_whole: bool,
    exclude: Option<FilterPattern>,
    grep: Option<FilterPattern>,
    condition: Option<Expr>,
    also: Option<Expr>,
    /// Path of the condition in the settings.
    path: &'static [&'static str],
    /// Another sink takes the events that do not match.
    has_fallback: bool,
    /// It selects the events of a sink.
    is_route: bool,
    steps: Steps,
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let filter = Filter::from_settings(settings, diags)?;
    let number = |key| match settings.node.get(key).map(|node| &node.value) {
        Some(NodeValue::Int(n)) => usize::try_from(*n).unwrap_or(0),
        _ => 0,
    };
    let (before, after) = (number("before"), number("after"));
    if before + after > 0 {
        return Some(Stage::Scan(Box::new(ContextFilter { filter, before, after })));
    }
    Some(Stage::Map(Box::new(filter)))
}

impl From<Expr> for Filter {
    fn from(condition: Expr) -> Filter {
        Filter { condition: Some(condition), ..Filter::default() }
    }
}

impl Filter {
    /// Builds the filter, reporting errors in patterns and expressions at their locations.
    pub fn from_settings(settings: &Settings<'_>, diags: &mut Diags) -> Option<Filter> {
        let (patterns, path): (FilterPatterns, &'static [&'static str]) = match settings.read(diags)? {
            FilterSettings::Expression(text) => {
                (FilterPatterns { condition: Some(text), ..FilterPatterns::default() }, &[])
            }
            FilterSettings::Constant(keeps) => {
                (FilterPatterns { condition: Some(keeps.to_string()), ..FilterPatterns::default() }, &[])
            }
            FilterSettings::Patterns(patterns) => (patterns, &["where"]),
        };
        let mut filter = Filter { path, ..Filter::default() };
        let before = diags.findings.len();
        let searches_shown = patterns.shown_fields == Some(true);
        for (text, key, slot) in [
            (&patterns.matching, "match", &mut filter.matching),
            (&patterns.exclude, "exclude", &mut filter.exclude),
            (&patterns.grep, "grep", &mut filter.grep),
        ] {
            let Some(text) = text else { continue };
            let pattern =
                if key == "grep" { FilterPattern::verbatim(text) } else { FilterPattern::new(text) };
            match pattern {
                Ok(pattern) if searches_shown || key == "grep" => *slot = Some(pattern.with_shown_text()),
                Ok(pattern) => *slot = Some(pattern),
                Err(error) => {
                    let (message, help) = regex_error(&error);
                    diags.error(settings.range_at(&[key]), message, "this pattern", help);
                }
            }
        }
        if let Some(pattern) = &mut filter.matching
            && pattern.levels[Level::Error as usize - 1]
        {
            pattern.levels[Level::Fatal as usize - 1] = true;
            filter.matches_failed_calls = true;
        }
        filter.searches_whole = patterns.whole_record == Some(true);
        if let Some(text) = &patterns.condition {
            filter.condition = Expr::from_setting(text, settings, path, diags);
        }
        if let Some(text) = &patterns.also {
            filter.also = Expr::from_setting(text, settings, ALSO, diags);
        }
        if [&patterns.matching, &patterns.exclude, &patterns.grep, &patterns.condition]
            .iter()
            .all(|text| text.is_none())
        {
            let help = Some("write match:, exclude: or where:".into());
            diags.error(settings.range(), "this filter keeps everything", "nothing to look for", help);
        }
        (diags.findings.len() == before).then_some(filter)
    }

    /// Declares that another sink takes the other events, so that none is dropped by mistake.
    pub fn with_fallback(self) -> Filter {
        Filter { has_fallback: true, ..self }
    }

    /// Counts the events that do not match as meant for other sinks.
    pub fn into_route(self) -> Filter {
        Filter { is_route: true, ..self }
    }

    /// Whether a row passes the filter.
    pub fn keeps(&self, batch: &Batch, row: usize, scratch: &mut FilterScratch) -> bool {
        self.matches(batch, row, scratch)
            || self.also.as_ref().is_some_and(|also| also.eval(batch, row, &mut scratch.expr))
    }

    /// The terms of the parsed records that it keeps.
    pub fn search_terms(&self) -> SearchTerms {
        Upstream::terms_of(|upstream| self.requirement(upstream))
    }

    fn requirement(&self, upstream: Upstream<'_>) -> Requirement {
        if self.also.is_some() {
            return Requirement::Unknown("`also` keeps additional events".into());
        }

        let mut all = Vec::new();
        all.extend(self.condition.as_ref().map(|condition| condition.requirement(upstream)));
        for pattern in self.matching.iter().chain(&self.grep) {
            if upstream.schema.has_set_text {
                all.push(Requirement::Unknown("`set` may change the text".into()));
            } else {
                all.push(pattern.requirement());
            }
        }
        if all.is_empty() {
            return Requirement::Unknown("an exclusion alone needs no literal".into());
        }
        Requirement::All(all)
    }

    /// Whether it keeps or drops records by their level, which `extract` may raise.
    pub fn reads_levels(&self) -> bool {
        self.patterns().any(|pattern| pattern.levels.contains(&true))
    }

    fn patterns(&self) -> impl Iterator<Item = &FilterPattern> {
        self.matching.iter().chain(&self.exclude).chain(&self.grep)
    }

    /// Whether its pattern matches the name of a level.
    pub fn matches_a_level(&self) -> bool {
        self.matching.as_ref().is_some_and(|pattern| pattern.levels.contains(&true))
    }

    fn matches(&self, batch: &Batch, row: usize, scratch: &mut FilterScratch) -> bool {
        self.meets_condition(batch, row, scratch)
            && self.has_pattern(batch, row, &mut scratch.text)
            && self.meets_grep(batch, row, &mut scratch.text)
            && !self.is_excluded(batch, row, scratch)
    }

    fn meets_condition(&self, batch: &Batch, row: usize, scratch: &mut FilterScratch) -> bool {
        self.condition.as_ref().is_none_or(|condition| condition.eval(batch, row, &mut scratch.expr))
    }

    fn has_pattern(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        let Some(pattern) = &self.matching else { return true };
        pattern.is_match(batch, row, scratch)
            || self.matches_failed_calls && batch.assigned_value(row, Field::TOOL_ERROR) != Value::Missing
            || pattern.selects_shown_text(batch, row, scratch)
            || self.searches_whole
                && (pattern.is_in_text(batch, row, scratch) || pattern.is_in_fields(batch, row, scratch))
    }

    fn meets_grep(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        let Some(pattern) = &self.grep else { return true };
        batch.rows[row].level.is_some_and(|level| pattern.levels[level as usize - 1])
            || pattern.is_in(batch.value_named(row, Field::MESSAGE, "message"), scratch)
            || pattern.selects_shown_text(batch, row, scratch)
    }

    fn is_excluded(&self, batch: &Batch, row: usize, scratch: &mut FilterScratch) -> bool {
        let Some(pattern) = &self.exclude else { return false };
        pattern.is_match(batch, row, &mut scratch.text) || pattern.is_in_shown_text(batch, row)
    }
}

/// Buffers that are reused across rows.
#[derive(Debug, Default)]
pub struct FilterScratch {
    expr: EvalScratch,
    text: Vec<u8>,
}

/// Up to this many words, and bytes of text, one search per word is faster than a regular expression.
const MAX_PLAIN_WORDS: usize = 3;
const MAX_SHORT_TEXT: usize = 128;

/// A regular expression tried on level and message.
#[derive(Debug, Clone)]
pub struct FilterPattern {
    regex: Regex,
    /// Which normalised levels it matches, by number.
    levels: [bool; Level::ALL.len()],
    /// Its alternatives, if they are a few plain words. In a short text they are found before the regex has started.
    words: Option<Vec<String>>,
    /// Set if it is also tried on the printed text: the terms that a record with such a match has.
    shown_terms: Option<SearchTerms>,
}

impl FilterPattern {
    /// Compiles a pattern; the GNU spelling `\|` is read as `|`.
    pub fn new(text: &str) -> Result<FilterPattern, regex::Error> {
        FilterPattern::verbatim(&from_gnu(text))
    }

    fn verbatim(text: &str) -> Result<FilterPattern, regex::Error> {
        let regex = Regex::new(text)?;
        let levels = Level::ALL.map(|level| {
            regex.is_match(level.as_str().as_bytes()) || level == Level::Warn && regex.is_match(b"WARNING")
        });
        let words = Vec::from_iter(regex.as_str().split('|').map(str::to_owned));
        let are_plain =
            words.len() <= MAX_PLAIN_WORDS && words.iter().all(|word| regex::escape(word) == *word);
        Ok(FilterPattern { regex, levels, words: are_plain.then_some(words), shown_terms: None })
    }

    fn with_shown_text(self) -> FilterPattern {
        let terms = shown_text::requirement(Requirement::of_pattern(self.regex.as_str())).to_terms();
        FilterPattern { shown_terms: Some(terms), ..self }
    }

    fn is_in_shown_text(&self, batch: &Batch, row: usize) -> bool {
        self.shown_terms.is_some()
            && shown_text::exceeds_message(batch, row)
            && shown_text::is_match(&self.regex, self.levels.contains(&true), batch, row)
    }

    /// Whether the printed text has a match, and the record has the words by which a search finds it.
    fn selects_shown_text(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        let Some(terms) = &self.shown_terms else { return false };
        shown_text::exceeds_message(batch, row)
            && shown_text::has_terms(terms, batch, row, scratch)
            && self.is_in_shown_text(batch, row)
    }

    /// Whether it matches the level or the message of a row.
    pub fn is_match(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        if let Some(level) = batch.rows[row].level {
            if self.levels[level as usize - 1] {
                return true;
            }
            let written = batch.value_named(row, Field::LEVEL_TEXT, "level.text");
            if let Value::Text(text) | Value::Escaped(text) = written
                && text != level.as_str().as_bytes()
                && self.is_in_plain(text)
                // A client disconnect is written as an error, but is none.
                && !(level == Level::Info && text.eq_ignore_ascii_case(b"error"))
            {
                return true;
            }
        }
        self.is_in(batch.value_named(row, Field::MESSAGE, "message"), scratch)
    }

    fn is_in_text(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        self.is_in(batch.cell_value(Cell::Text(batch.rows[row].raw)), scratch)
    }

    fn is_in_fields(&self, batch: &Batch, row: usize, scratch: &mut Vec<u8>) -> bool {
        let mut values = batch.record_fields(&batch.rows[row]).iter().map(|field| match field.value {
            Cell::Json(span) => Value::Text(batch.text.stored(span)),
            cell => batch.cell_value(cell),
        });
        values.any(|value| self.is_in(value, scratch))
            || self.is_in(batch.assigned_value(row, Field::LOGGER), scratch)
    }

    #[inline]
    fn is_in(&self, value: Value<'_>, scratch: &mut Vec<u8>) -> bool {
        match value {
            Value::Escaped(text) if !is_short_and_plain(text) && memchr::memchr(b'\\', text).is_some() => {
                scratch.clear();
                escape::unescape_into(text, scratch);
                self.is_in_plain(scratch)
            }
            Value::Text(text) | Value::Escaped(text) => self.is_in_plain(text),
            _ => false,
        }
    }

    fn is_in_plain(&self, text: &[u8]) -> bool {
        match self.words.as_ref().filter(|_| text.len() <= MAX_SHORT_TEXT) {
            Some(words) => words.iter().any(|word| literals::find(text, word.as_bytes()).is_some()),
            None => self.regex.is_match(&searchable(text)),
        }
    }

    /// The text or the level that a matching record has.
    fn requirement(&self) -> Requirement {
        let mut text = Requirement::of_pattern(self.regex.as_str());
        if self.shown_terms.is_some() {
            text = shown_text::requirement(text);
        }

        let levels =
            BTreeSet::from_iter(Level::ALL.into_iter().filter(|level| self.levels[*level as usize - 1]));
        if levels.is_empty() { text } else { Requirement::Any(vec![text, Requirement::Level(levels)]) }
    }
}

/// Converts `\|` of GNU basic regular expressions to `|`. Escaped backslashes are preserved.
fn from_gnu(text: &str) -> String {
    let mut out = String::with_capacity(text.len());
    let mut chars = text.chars().peekable();
    while let Some(c) = chars.next() {
        if c != '\\' {
            out.push(c);
            continue;
        }
        match chars.next() {
            Some('|') => out.push('|'),
            Some(other) => out.extend(['\\', other]),
            None => out.push('\\'),
        }
    }
    out
}

impl Map for Filter {
    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        if let Some(condition) = &self.condition {
            report(condition.check(input), settings, self.path, diags);
        }
        if let Some(also) = &self.also {
            report(also.check(input), settings, ALSO, diags);
        }
        let needs_level =
            self.also.is_none() && self.condition.as_ref().is_some_and(|own| own.requires(Field::LEVEL));
        if needs_level && input.partly_parsed && !self.has_fallback {
            let help = Some("give each source its own `parse`".to_owned());
            diags.warning(
                settings.range_at(self.path),
                "this drops every event that was not parsed",
                "needs a level",
                help,
            );
        }
        input.to_filtered()
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        if let Some(condition) = &self.condition {
            self.steps.add(list.condition(condition, self.path));
        }
        if let Some(also) = &self.also {
            self.steps.add(list.condition(also, ALSO));
        }
    }

    fn prune(&mut self, demand: &mut FieldDemand) {
        if self.patterns().next().is_some() {
            demand.read(Field::RAW.name());
        }
        self.condition.iter().chain(&self.also).for_each(|condition| condition.add_demand(demand));
    }

    fn apply(&self, batch: &mut Batch) {
        self.steps.observe(batch);
        let mut scratch = FilterScratch::default();
        for row in 0..batch.rows.len() {
            if batch.rows[row].alive() && !self.keeps(batch, row, &mut scratch) {
                batch.drop_row(row);
                batch.counts.unrouted += u64::from(self.is_route);
            }
        }
    }

    fn pushdown_hint(&self, input: &Schema, stage_literals: StageLiterals<'_>) -> PushdownHint {
        // Records with the literals of `extract` always pass the prefilter, and those include all failed calls.
        if self.matches_failed_calls && stage_literals("extract").is_none() {
            return PushdownHint::Drops(Err("an exported record of any level may be a failed call".into()));
        }
        PushdownHint::Drops(self.requirement(Upstream { schema: input, stage_literals }).to_literals())
    }
}

#[cfg(test)]
mod tests {
    use std::path::Path;
    use std::sync::Arc;

    use super::*;
    use crate::base::config::document;
    use crate::base::event::{Identity, PartitionId, Row, SharedOrigin, Text};

    /// Which of these (level, level as written, message) a filter keeps.
    fn kept(settings: &str) -> Vec<usize> {
        let mut diags = Diags::default();
        let node = document::parse(settings, 0, &mut diags).unwrap();
        let settings = Settings { node: &node, dir: Path::new(".") };
        let filter = Filter::from_settings(&settings, &mut diags).unwrap_or_else(|| panic!("{diags:?}"));
        let partition = PartitionId {
            key: "s/p".into(),
            name: "p".into(),
            path: None,
            identity: Identity::Stream,
            origin: SharedOrigin::new(Default::default()),
        };
        let mut batch = Batch::new(Arc::new(partition), Text::default());
        for (at, (level, written, message)) in [
            (Some(Level::Warn), "warning", "disk is filling"),
            (Some(Level::Error), "50", "ERR: \\\"no\\\" space"),
            (Some(Level::Info), "INFO", "Tool 'x' failed\\n  ERROR below"),
            (None, "", "plain|text"),
            (Some(Level::Fatal), "CRITICAL", "out of memory"),
            (Some(Level::Info), "INFO", "answered"),
        ]
        .into_iter()
        .enumerate()
        {
            let message = batch.text.push(message.as_bytes()).escaped(true);
            batch.rows.push(Row { raw: message, message, level, ..Row::default() });
            if level.is_some() {
                let written = batch.text.push(written.as_bytes());
                batch.set(at, Field::LEVEL_TEXT, Cell::Text(written));
            }
        }
        let class = batch.text.push(b"error");
        batch.set(5, Field::TOOL_ERROR, Cell::Text(class));
        filter.apply(&mut batch);
        assert_eq!(batch.alive().count() as u64 + batch.counts.dropped, 6);
        batch.alive().collect()
    }

    #[test]
    fn filters_keep_matching_events() {
        for (settings, rows) in [
            ("level >= WARN", vec![0, 1, 4]),
            ("match: ERROR|WARN", vec![0, 1, 2, 4, 5]),
            (r"match: 'ERROR\|WARN'", vec![0, 1, 2, 4, 5]),
            ("match: WARNING", vec![0]),
            ("match: ^WARN$", vec![0]),
            ("match: ^warning$", vec![0]),
            ("match: '^50$'", vec![1]),
            (r#"{match: '"no" space'}"#, vec![1]),
            (r"match: 'failed\n +ERROR'", vec![2]),
            ("match: 'plain[|]text'", vec![3]),
            ("exclude: ERROR", vec![0, 3, 4, 5]),
            ("{match: WARN|ERROR, exclude: filling, where: level < ERROR}", vec![2, 5]),
            ("{match: plain, exclude: '[|]', also: level >= WARN}", vec![0, 1, 4]),
        ] {
            assert_eq!(kept(settings), rows, "{settings}");
        }
    }

    #[test]
    fn a_pattern_needs_its_literals_or_the_levels_it_matches() {
        for (pattern, needles) in [
            ("ERROR|WARN", Some("\"ERROR\", \"WARN\", level WARN, level ERROR")),
            ("quota", Some("\"quota\"")),
            (".*", None),
        ] {
            let found = FilterPattern::new(pattern)
                .unwrap()
                .requirement()
                .to_literals()
                .ok()
                .map(|needles| needles.to_string());
            assert_eq!(found.as_deref(), needles, "{pattern}");
        }
    }

    #[test]
    fn a_pattern_for_the_printed_text_needs_no_literal_across_fields() {
        for (pattern, needles) in [
            ("ERROR|WARN", Some("\"ERROR\", \"WARN\", level WARN, level ERROR")),
            ("path=/health", Some("\"health\"")),
            ("request meth", Some("\"request\"")),
            ("id=7", None),
        ] {
            let requirement = FilterPattern::new(pattern).unwrap().with_shown_text().requirement();
            let found = requirement.to_literals().ok().map(|needles| needles.to_string());
            assert_eq!(found.as_deref(), needles, "{pattern}");
        }
    }

    proptest::proptest! {
        #[test]
        fn plain_words_match_like_their_regular_expression(pattern in r"[abé |.^\\]{0,7}", text in "[abé |]{0,140}") {
            if let Ok(pattern) = FilterPattern::new(&pattern) {
                assert_eq!(pattern.is_in_plain(text.as_bytes()), pattern.regex.is_match(text.as_bytes()));
            }
        }
    }
}
