//! The `parse` stage: joins wrapped and continuation lines into records and parses each record into an event.
//!
//! * Results depend only on the records and their engine times, never on batch boundaries. The exception is the form
//!   of envelopes, which the first rows of a growing log decide as they come.
//! * A line that matches no log format is kept as text and counted.
//! * A joined record is limited in bytes and lines. An oversized record is split, flagged and counted.
//!
//! [`multiline`] groups lines using the rules in [`continuation`]. [`record`] parses each record with [`json`],
//! [`python_rich`](crate::pipeline::grammar::formats::python_rich), [`formats`] or a [`custom_pattern`].

mod continuation;
mod custom_pattern;
mod interleaved;
mod joined_rows;
mod json;
mod literal_filter;
mod multiline;
mod origin_hash;
mod record;
mod row_level;
mod row_link;
mod settings;
mod single_field;
mod state;
mod time_guesses;
mod unwrap;
mod unwrap_decision;

use std::cell::RefCell;
use std::sync::{Arc, OnceLock};

use regex::bytes::Regex;

pub use literal_filter::LiteralFilter;
pub use settings::{
    CsvOptions, CsvSettings, DateOrder, GrokPatterns, Multiline, PairOptions, ParseOptions, ParseSettings,
};
pub use state::ParseState;

use super::{Scan, Stage, StageKind, rename};
use crate::base::config::diagnostic::regex_error;
use crate::base::config::toggle::Toggle;
use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::time_resolution::{DefaultZone, ZoneState, resolve};
use crate::base::event::{
    Batch, Field, FlushReason, Identity, Level, Levels, NO_TIME, Nanos, Presence, Row, RowFlags, Schema,
    Wrapping,
};
use crate::base::lexer::date_order::DateOrders;
use crate::base::masking::secret_names::mentions_secret;
use crate::pipeline::grammar::formats;
use crate::pipeline::grammar::formats::pairs::PairSyntax;
use crate::pipeline::skipping::RequiredLiterals;
use crate::pipeline::skipping::field_need::FieldNeed;
use crate::pipeline::stages::watch::{StepList, Steps};
use custom_pattern::{PatternError, PatternRule};
use multiline::{MultilineBatch, MultilineScratch};
use settings::ParseFormat;
use time_guesses::TimeGuesses;
use unwrap::complete::complete;
use unwrap::split::split;
use unwrap_decision::Unwrap;

/// Registry entry for the stage.
pub const KIND: StageKind = StageKind {
    name: "parse",
    summary: "joins lines into records and extracts their time, level, message and fields",
    schema: || schemars::schema_for!(ParseSettings),
    build,
};

/// Default maximum size of a joined record.
const DEFAULT_MAX_RECORD: usize = crate::pipeline::sources::shared::decode::DEFAULT_LINE_LIMIT;

thread_local! {
    /// Per-lane scratch space. It is kept out of the partition's state, which is cloned for every batch.
    static SCRATCH: RefCell<MultilineScratch> = RefCell::default();
}

/// The configured `parse` stage.
#[derive(Clone, Debug)]
pub struct Parse {
    format: ParseFormat,
    zone: Option<DefaultZone>,
    date_order: Option<DateOrders>,
    max_record: usize,
    multiline: Multiline,
    /// The pattern of a custom multiline rule.
    line_pattern: Option<Regex>,
    /// Matches a line that joins the open record and ends it, whatever the rule says.
    flush_pattern: Option<Regex>,
    prefilter: Option<LiteralFilter>,
    /// The prefilter has all literals of `extract: tools`, which then need not search again.
    searches_for_tools: bool,
    /// Levels that no downstream stage needs. Their records are dropped unless they match the prefilter.
    dropped_levels: Levels,
    /// The settings explicitly enable multiline joining.
    explicit_multiline: bool,
    /// Set if an earlier `parse` precedes this one. Records are then complete and keep its results.
    reparse: OnceLock<()>,
    /// Set if records may have a log line inside.
    unwrap: Option<Unwrap>,
    /// See [`Batch::keeps_text`].
    keeps_text: bool,
    /// See [`Scan::serve_reader`].
    serves_reader: bool,
    /// See [`Scan::narrow`].
    field_need: Option<Arc<FieldNeed>>,
    /// Finds the records that `extract` needs whole, if there is no prefilter that does.
    tool_search: Option<LiteralFilter>,
    /// Whether the format matches any record.
    matches: Steps,
}

impl Default for Parse {
    fn default() -> Parse {
        Parse {
            format: ParseFormat::Auto,
            zone: None,
            date_order: None,
            max_record: DEFAULT_MAX_RECORD,
            multiline: Multiline::Auto,
            line_pattern: None,
            flush_pattern: None,
            prefilter: None,
            searches_for_tools: false,
            dropped_levels: Levels::default(),
            explicit_multiline: false,
            reparse: OnceLock::new(),
            unwrap: None,
            keeps_text: false,
            serves_reader: false,
            field_need: None,
            tool_search: None,
            matches: Steps::default(),
        }
    }
}

fn build(settings: &Settings<'_>, diags: &mut Diags) -> Option<Stage> {
    let parse = Parse::from_settings(settings, diags)?;
    match settings.decode() {
        Ok(ParseSettings::Map(options)) if options.field.is_some() || options.into.is_some() => {
            single_field::build(parse, *options, settings, diags)
        }
        _ => Some(Stage::Scan(Box::new(parse))),
    }
}

impl Parse {
    /// Builds the stage from its settings and reports each error with its location.
    pub fn from_settings(settings: &Settings<'_>, diags: &mut Diags) -> Option<Parse> {
        let (map, name): (ParseOptions, Option<String>) = match settings.read(diags)? {
            ParseSettings::Name(name) => (ParseOptions::default(), Some(name)),
            ParseSettings::Map(map) => (*map, None),
        };
        let before = diags.findings.len();
        let mut parse = Parse::default();
        let path: &[&str] = if name.is_some() { &[] } else { &["format"] };
        if let Some(name) = name.as_ref().or(map.format.as_ref()) {
            match format_named(name) {
                Some(format) => parse.format = format,
                None => diags.error(
                    settings.range_at(path),
                    format!("unknown log format '{name}'"),
                    "this name",
                    Some(format!("write auto, json, logfmt, text, or one of {}", formats::NAMES.join(", "))),
                ),
            }
        }
        let rules = [("regex", &map.regex), ("pattern", &map.pattern)];
        for (key, text) in rules {
            let Some(text) = text else { continue };
            let rule =
                if key == "regex" { PatternRule::from_regex(text) } else { PatternRule::from_pattern(text) };
            match rule {
                Ok(rule) => {
                    for PatternError { part, message, help } in rule.warnings() {
                        diags.warning(settings.range_in(&[key], part), message, "never parses", Some(help));
                    }
                    parse.format = ParseFormat::Rule(Arc::new(rule));
                }
                Err(PatternError { part, message, help }) => {
                    diags.error(settings.range_in(&[key], part), message, "here", Some(help));
                }
            }
        }
        if map.grok.is_some() || map.grok_definitions.is_some() {
            let patterns = map.grok.as_ref().map(GrokPatterns::as_slice).unwrap_or_default();
            let rule =
                PatternRule::from_grok(patterns, &map.grok_definitions.unwrap_or_default(), settings, diags);
            parse.format = ParseFormat::Rule(Arc::new(rule));
        }

        if let Some(csv) = &map.csv
            && let Some(rule) = csv.compile(settings, diags)
        {
            parse.format = ParseFormat::Rule(Arc::new(rule));
            // A row that starts with padding or a tab would be joined to the previous one.
            parse.multiline = Multiline::Off;
        }

        if let Some(pairs) = &map.pairs {
            let separator = pairs.separator.as_deref().unwrap_or(" ");
            let assign = pairs.assign.as_deref().unwrap_or("=");
            if let Some(syntax) = PairSyntax::new(separator, assign, settings, diags) {
                parse.format = ParseFormat::Pairs(Arc::new(syntax));
            }
        }

        let given = [
            map.format.is_some(),
            map.regex.is_some(),
            map.pattern.is_some(),
            map.grok.is_some(),
            map.csv.is_some(),
            map.pairs.is_some(),
        ];
        if given.iter().filter(|given| **given).count() > 1 {
            diags.error(
                settings.range(),
                "format, regex, pattern, grok, csv and pairs are mutually exclusive",
                "more than one is set",
                Some("keep one".to_owned()),
            );
        }
        if let Some(zone) = &map.timezone {
            match DefaultZone::parse(zone) {
                zone @ Some(_) => parse.zone = zone,
                None => diags.error(
                    settings.range_at(&["timezone"]),
                    format!("unknown time zone '{zone}'"),
                    "this zone",
                    Some("write UTC, +02:00 or a name such as Europe/Berlin".to_owned()),
                ),
            }
        }
        parse.keeps_text = map.keep_text;
        parse.date_order = map.date_order.map(DateOrder::to_orders);
        let can_unwrap = matches!(parse.format, ParseFormat::Auto) && map.field.is_none();
        let named = map.unwrap.clone().unwrap_or(Toggle::Enabled(can_unwrap)).get();
        parse.unwrap = named.map(|named| Unwrap { named, spared: None });
        if parse.unwrap.is_some() && !can_unwrap {
            let help = Some("remove it, or the setting that chooses a format or a field".to_owned());
            diags.error(settings.key_at(&["unwrap"]), "`unwrap` needs the format `auto`", "here", help);
        }
        if let Some(Size(bytes)) = map.max_record {
            if (1024..=64 << 20).contains(&bytes) {
                parse.max_record = bytes as usize;
            } else {
                diags.error(
                    settings.range_at(&["max_record"]),
                    "max_record must be between 1KiB and 64MiB",
                    "this size",
                    None,
                );
            }
        }
        let mut compile = |path: &[&str], pattern: &str| {
            let report = |error: &regex::Error| {
                let (message, help) = regex_error(error);
                diags.error(settings.range_at(path), message, "this pattern", help);
            };
            Regex::new(pattern).inspect_err(report).ok()
        };
        if let Some(multiline) = map.multiline {
            parse.line_pattern =
                multiline.pattern().and_then(|(key, pattern)| compile(&["multiline", key], pattern));
            parse.explicit_multiline = !matches!(multiline, Multiline::Off);
            parse.multiline = multiline;
        }
        parse.flush_pattern =
            map.flush_pattern.as_ref().and_then(|pattern| compile(&["flush_pattern"], pattern));
        if map.flush_pattern.is_some() && parse.multiline.pattern().is_none() {
            let help = Some("add one, such as `multiline: { start: REGEX }`".to_owned());
            diags.error(
                settings.key_at(&["flush_pattern"]),
                "`flush_pattern` needs a multiline rule",
                "here",
                help,
            );
        }
        let is_valid = !diags.has_errors_after(before);
        is_valid.then_some(parse)
    }

    /// Reports a position in the pipeline at which lines cannot be joined.
    fn check_joining(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) {
        if input.conditional && !matches!(self.multiline, Multiline::Off) {
            let help = "put a `parse` before `when`, write `multiline: off`, or test only the container and `stream`";
            diags.error(
                settings.range(),
                "`parse` cannot join lines inside `when`",
                "joins lines",
                Some(help.into()),
            );
        } else if let Some(kind) = input.lost_by_joining {
            let message = format!("this stage discards the results of the earlier `{kind}`");
            let help = "put `parse` first; if sources have `stages:`, give each source its own `parse`";
            diags.error(settings.range(), message, format!("after `{kind}`"), Some(help.into()));
        } else if let Some(kind) = input.removed_by(Field::TIMESTAMP.name()).or_else(|| {
            input.iter().any(|field| field.from == rename::KIND.name).then_some(rename::KIND.name)
        }) {
            let (message, help) = (format!("this stage undoes the earlier `{kind}`"), "put `parse` first");
            diags.warning(settings.range(), message, format!("after `{kind}`"), Some(help.into()));
        }
    }

    fn watch_format(&mut self, list: &mut StepList<'_>) {
        let key = ["grok", "regex", "pattern", "csv", "pairs"]
            .into_iter()
            .find(|key| list.settings.node.get(key).is_some())
            .unwrap_or("format");
        // Nothing in a line marks the place that the settings call a password.
        if mentions_secret(&list.settings.node.to_json().to_string()) {
            list.hide_values();
        }
        self.matches = list.effect(
            &[key],
            format!("no text so far matches its `{key}`"),
            "correct it, and try it with `mcpp test`",
        );
    }

    fn with_batch(
        &self,
        state: &mut ParseState,
        batch: &mut Batch,
        now: Nanos,
        f: impl FnOnce(MultilineBatch<'_>),
    ) {
        batch.keeps_text |= self.keeps_text;
        batch.is_parsed = true;
        batch.has_detected_format = matches!(self.format, ParseFormat::Auto);

        // Take the scratch out while in use, so that a panic leaves it empty rather than inconsistent.
        let mut scratch = SCRATCH.with(|scratch| scratch.take());
        let known = TimeGuesses::of(state);
        f(MultilineBatch::new(self, state, batch, &mut scratch, now));
        TimeGuesses::of(state).warn_of_new(known, &batch.partition.name);
        SCRATCH.with(|cell| cell.replace(scratch));
    }

    /// Completes the parsed rows from `first` on with what surrounded their lines.
    fn add_envelopes(&self, state: &mut ParseState, batch: &mut Batch, first: usize) {
        let known = TimeGuesses::of(state);
        complete(state, batch, first, self.zone);
        TimeGuesses::of(state).warn_of_new(known, &batch.partition.name);
        // A container's log is no service's, and a field that the user has named decides.
        let is_automatic = self.unwrap.as_ref().is_some_and(|unwrap| unwrap.named.level.is_none());
        if is_automatic && batch.partition.identity != Identity::Container {
            row_level::prefer_lines(batch, first);
        }

        batch.level_scales = state.level_scales();

        let is_parsed = |row: &Row| row.flags.has(RowFlags::PARSED);
        self.matches
            .report(batch, Field::RAW, |_| batch.counts.prefiltered > 0 || batch.rows.iter().any(is_parsed));
    }
}

/// Converts the local times that a desktop client has put before its server's lines.
fn apply_zone_to_engine_times(batch: &mut Batch, zone: DefaultZone) {
    for row in batch.rows.iter_mut().filter(|row| row.origin != 0 && row.engine_time != NO_TIME) {
        if batch.origins[usize::from(row.origin)].wrapping == Some(Wrapping::Client { has_local_times: true })
        {
            let local = formats::LineTime::Local(row.engine_time);
            row.engine_time =
                resolve(local, NO_TIME, NO_TIME, Some(zone), &mut ZoneState::default()).0.unwrap_or(NO_TIME);
            row.timestamp = row.engine_time;
        }
    }
}

impl DateOrder {
    /// The order as a set of one.
    pub fn to_orders(self) -> DateOrders {
        match self {
            DateOrder::Dmy => DateOrders::DAY_FIRST,
            DateOrder::Mdy => DateOrders::MONTH_FIRST,
            DateOrder::Ymd => DateOrders::YEAR_FIRST,
        }
    }
}

fn format_named(name: &str) -> Option<ParseFormat> {
    Some(match name {
        "auto" => ParseFormat::Auto,
        "json" => ParseFormat::Json,
        "logfmt" => ParseFormat::Logfmt,
        "text" => ParseFormat::Text,
        _ => ParseFormat::Named((*formats::NAMES.iter().find(|n| **n == name)?).to_owned()),
    })
}

impl Scan for Parse {
    type State = ParseState;

    fn check(&self, input: &Schema, settings: &Settings<'_>, diags: &mut Diags) -> Schema {
        let is_reparse = input.parsed && !self.explicit_multiline;
        if !is_reparse {
            self.check_joining(input, settings, diags);
        }
        if !is_reparse && input.get(Field::TOOL_CALL).is_some_and(|field| field.from == "extract") {
            let message = "this stage discards the results of the earlier `extract`";
            diags.error(settings.range(), message, "after `extract`", Some("put `parse` before it".into()));
        }
        if input.parsed && self.explicit_multiline {
            let message = "joining lines again discards the results of the earlier `parse`";
            let help = "move `multiline` to the first `parse`";
            diags.warning(settings.range_at(&["multiline"]), message, "joins again", Some(help.into()));
        } else if is_reparse {
            self.reparse.get_or_init(|| ());
        }
        if let Some(kind) = input
            .edited_by
            .filter(|_| is_reparse && !matches!(self.format, ParseFormat::Rule(_) | ParseFormat::Text))
        {
            let help = format!("remove this stage, or put it before `{kind}`");
            diags.warning(
                settings.range(),
                format!("parsing the record again undoes the earlier `{kind}`"),
                "restores the original values",
                Some(help),
            );
        }
        let mut schema = input.clone();
        schema.mark_parsed();
        schema.keeps_text |= self.keeps_text;
        for field in [Field::TIMESTAMP, Field::LEVEL, Field::LEVEL_TEXT, Field::LOGGER] {
            schema.set_known(field, Presence::Maybe, "parse");
        }
        schema.set_known(Field::MESSAGE, Presence::Always, "parse");
        match &self.format {
            ParseFormat::Rule(rule) => rule.describe(&mut schema),
            ParseFormat::Text => {}
            _ => schema.open = true,
        }
        schema
    }

    fn watch(&mut self, list: &mut StepList<'_>) {
        if let Some(unwrap) = &mut self.unwrap
            && list.settings.node.get("unwrap").is_none()
        {
            unwrap.spared = Some(list.paths());
        }
        // Any log may be plain text.
        if !matches!(self.format, ParseFormat::Auto | ParseFormat::Text) {
            self.watch_format(list);
        }
    }

    fn apply(&self, state: &mut ParseState, batch: &mut Batch, now: Nanos) {
        if self.reparse.get().is_some() {
            let unparsed = batch.counts.unparsed;
            self.with_batch(state, batch, now, |work| work.reparse());
            return self
                .matches
                .report(batch, Field::RAW, |tried| batch.counts.unparsed - unparsed < tried as u64);
        }
        for row in batch.rows_in_envelopes(0) {
            batch.rows[row].fields_len = 0;
        }
        if let Some(zone) = self.zone {
            apply_zone_to_engine_times(batch, zone);
        }
        if let Some(unwrap) = &self.unwrap {
            let known = TimeGuesses::of(state);
            split(self, unwrap, state, batch);
            TimeGuesses::of(state).warn_of_new(known, &batch.partition.name);
        }
        self.with_batch(state, batch, now, |work| work.apply());
        self.add_envelopes(state, batch, 0);

        if self.serves_reader && interleaved::is_interleaved(state, batch) {
            let first = batch.rows.len();
            batch.sort_by_key();
            self.with_batch(state, batch, now, |work| work.flush_ended());
            self.add_envelopes(state, batch, first);
            batch.sort_by_key();
        }
    }

    fn flush(&self, state: &mut ParseState, batch: &mut Batch, now: Nanos, reason: FlushReason) {
        let first = batch.rows.len();
        self.with_batch(state, batch, now, |work| work.flush(reason));
        self.add_envelopes(state, batch, first);
    }

    fn serve_reader(&mut self) {
        self.serves_reader = true;
    }

    fn narrow(&mut self, need: &Arc<FieldNeed>) {
        // A user's rules have literals of their own.
        if need.depends_on_extract && !super::extract::program_catalog::installed().is_empty() {
            return;
        }
        if need.depends_on_extract && self.prefilter.is_none() {
            self.tool_search = LiteralFilter::new(&super::extract::prefilter::built_in_literals());
        }
        self.field_need = Some(need.clone());
    }

    fn push_down(&mut self, required: &RequiredLiterals) -> bool {
        if matches!(self.format, ParseFormat::Rule(_) | ParseFormat::Pairs(_) | ParseFormat::Text)
            || self.reparse.get().is_some()
        {
            return false;
        }
        // Levels have too many spellings to search for (numbers, letters, implied by crash reports). Instead, unwanted
        // records are dropped as soon as their level is parsed.
        let dropped_levels = match required.levels.is_empty() {
            true => Levels::default(),
            // A client disconnect, and a service's row from stderr, are errors until their messages are parsed.
            false if required.levels.contains(&Level::Info) || self.unwrap.is_some() => required
                .levels
                .iter()
                .fold(Levels::ALL.without(Level::Error), |dropped, level| dropped.without(*level)),
            false => required.levels.iter().fold(Levels::ALL, |dropped, level| dropped.without(*level)),
        };
        let texts: Vec<&str> = required.texts.iter().map(|text| &**text).collect();
        let prefilter = LiteralFilter::new(&texts);
        if prefilter.is_none() && (!texts.is_empty() || dropped_levels.is_empty()) {
            return false;
        }
        let is_covered = |literal: &&str| texts.iter().any(|text| literal.contains(text));
        self.searches_for_tools = super::extract::prefilter::built_in_literals().iter().all(is_covered);
        (self.prefilter, self.dropped_levels) = (prefilter, dropped_levels);
        true
    }

    fn search(&self, batch: &mut Batch) {
        if let Some(prefilter) = &self.prefilter
            && !batch.is_tapped
        {
            batch.hits.search(|at| prefilter.search(batch.text.buf(), at));
        }
    }
}

#[cfg(test)]
mod tests;
