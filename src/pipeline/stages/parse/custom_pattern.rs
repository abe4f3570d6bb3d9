//! User-defined log formats: a regular expression with named, typed groups, a pattern with placeholders, grok or CSV.
//!
//! * A rule is matched against the whole record, including joined lines. Unmatched records stay plain text.
//! * `timestamp`, `level`, `message` and `logger` set those fields; any other name becomes a record field.
//! * A value that does not parse as its type is omitted and counted.

mod ambiguity;
pub(super) mod columns;
mod grok;
mod grok_library;
mod groups;
mod placeholders;

use std::cell::RefCell;
use std::collections::{BTreeMap, HashMap};
use std::ops::Range;
use std::sync::OnceLock;

use regex::bytes::Regex;

use super::json::ExtraFields;
use crate::base::config::units::{self, Unit};
use crate::base::config::{Diags, Settings};
use crate::base::event::time_resolution::{DefaultZone, ZoneState, set_time};
use crate::base::event::{
    Batch, Cell, Field, FieldType, Level, Presence, RecordField, Row, RowFlags, Schema, Span,
};
use crate::base::lexer::encoding::searchable;
use crate::pipeline::grammar::formats;
use columns::CsvLayout;
use groups::Groups;
use placeholders::Placeholders;

/// The field that a capture group sets.
#[derive(Clone, Debug, PartialEq)]
enum GroupTarget {
    Timestamp,
    Level,
    Message,
    Logger,
    Custom(String, GroupReader),
}

impl GroupTarget {
    fn ty(&self) -> FieldType {
        match self {
            GroupTarget::Timestamp => FieldType::Time,
            GroupTarget::Level => FieldType::Level,
            GroupTarget::Message | GroupTarget::Logger => FieldType::Text,
            GroupTarget::Custom(_, reader) => reader.ty,
        }
    }
}

/// The type and unit used to parse a group's text.
#[derive(Clone, Copy, Debug, PartialEq)]
struct GroupReader {
    ty: FieldType,
    /// Unit of a bare number.
    unit: Option<u64>,
}

thread_local! {
    /// The lane's buffers for a search.
    static GROUPS: RefCell<Groups> = RefCell::default();
}

/// One of a rule's patterns.
#[derive(Clone, Debug)]
struct Alternative {
    search: GroupSearch,
    /// Targets by group number, starting at 1.
    groups: Vec<(usize, GroupTarget)>,
}

#[derive(Clone, Debug)]
enum GroupSearch {
    Regex(Regex),
    /// Grok needs look-around and atomic groups.
    Grok(Box<fancy_regex::Regex>),
    Placeholders(Placeholders),
    Csv(CsvLayout),
}

impl GroupSearch {
    fn find(&self, text: &[u8], groups: &mut Groups) -> Result<bool, Exhausted> {
        match self {
            GroupSearch::Regex(regex) => {
                let text = &*searchable(text);
                let Some(found) = regex.captures(text) else { return Ok(false) };
                groups.set(found.iter().map(|group| Some(group?.range())));
                Ok(true)
            }
            GroupSearch::Grok(regex) => {
                let text = &*searchable(text);
                let Some(found) = regex.captures(text).map_err(|_| Exhausted)? else { return Ok(false) };
                groups.set(found.iter().map(|group| Some(group?.range())));
                Ok(true)
            }
            GroupSearch::Placeholders(pattern) => Ok(pattern.split(text, groups).is_some()),
            GroupSearch::Csv(layout) => Ok(layout.split(text, groups)),
        }
    }
}

/// A search has reached its limit on backtracking.
#[derive(Debug, PartialEq, Eq)]
struct Exhausted;

/// A compiled rule.
#[derive(Clone, Debug, Default)]
pub struct PatternRule {
    /// The first that matches counts.
    alternatives: Vec<Alternative>,
    /// In grok, an empty group sets nothing, and the message keeps the lines outside the match.
    is_grok: bool,
    /// Set once an exhausted search was logged.
    gave_up: OnceLock<()>,
    /// Warnings for groups whose matches never parse as their type.
    warnings: Vec<PatternError>,
    /// Set once a type miss was logged.
    warned: OnceLock<()>,
}

/// An error in a rule, with its location.
#[derive(Clone, Debug, PartialEq)]
pub struct PatternError {
    /// Byte range in the rule's text.
    pub part: Range<usize>,
    /// The error message.
    pub message: String,
    /// The suggested fix.
    pub help: String,
}

const TYPES: &str =
    "text, int, float, bool, duration, bytes, time, level, or the unit of a bare number, such as ms or KiB";

fn parse_type_or_unit(name: &str) -> Option<GroupReader> {
    let (ty, unit) = match units::unit(name) {
        Some(Unit::Nanos(by)) => (FieldType::Duration, Some(by)),
        Some(Unit::Bytes(by)) => (FieldType::Bytes, Some(by)),
        None => (parse_type(name)?, None),
    };
    Some(GroupReader { ty, unit })
}

fn parse_type(name: &str) -> Option<FieldType> {
    name.parse::<FieldType>().ok().filter(|ty| *ty != FieldType::Json)
}

fn target(name: &str, ty: GroupReader) -> GroupTarget {
    match name {
        "timestamp" => GroupTarget::Timestamp,
        "level" => GroupTarget::Level,
        "message" => GroupTarget::Message,
        "logger" => GroupTarget::Logger,
        _ => GroupTarget::Custom(name.to_owned(), ty),
    }
}

/// Parses the name and type of a group or placeholder: `status:int`.
fn parse_typed_name(text: &str, at: usize) -> Result<(String, GroupReader), PatternError> {
    let (name, ty) = text.split_once(':').unwrap_or((text, "text"));
    let valid = name.starts_with(|c: char| c.is_ascii_alphabetic() || c == '_')
        && name.chars().all(|c| c.is_ascii_alphanumeric() || matches!(c, '_' | '.'));
    if !valid {
        return Err(PatternError {
            part: at..at + text.len(),
            message: format!("'{name}' is not a valid field name"),
            help: "names are letters, digits, '_' and '.', and begin with a letter".to_owned(),
        });
    }
    let Some(ty) = parse_type_or_unit(ty) else {
        return Err(PatternError {
            part: at + name.len() + 1..at + text.len(),
            message: format!("unknown type '{ty}'"),
            help: format!("write one of {TYPES}"),
        });
    };
    Ok((name.to_owned(), ty))
}

impl PatternRule {
    /// Compiles a regular expression whose named groups may be typed: `(?P<status:int>\d+)`, `(?<tool.name>\w+)`.
    pub fn from_regex(text: &str) -> Result<PatternRule, PatternError> {
        let mut plain = String::with_capacity(text.len());
        let (mut targets, mut locations) = (Vec::new(), Vec::new());
        let (mut rest, mut at) = (text, 0);
        while let Some(open) = rest.find("(?") {
            let escaped = rest[..open].bytes().rev().take_while(|b| *b == b'\\').count() % 2 == 1;
            let after = &rest[open + 2..];
            let start = if after.starts_with("P<") {
                2
            } else if after.starts_with('<') && !after.starts_with("<=") && !after.starts_with("<!") {
                1
            } else {
                0
            };
            if escaped || start == 0 {
                plain.push_str(&rest[..open + 2]);
                (rest, at) = (after, at + open + 2);
                continue;
            }
            let name_at = at + open + 2 + start;
            let Some(close) = after.find('>') else { break };
            let (name, ty) = parse_typed_name(&after[start..close], name_at)?;
            plain.push_str(&rest[..open]);
            plain.push_str(&format!("(?P<g{}>", targets.len()));
            targets.push(target(&name, ty));
            locations.push(name_at..name_at + close - start);
            (rest, at) = (&after[close + 1..], at + open + 2 + close + 1);
        }
        plain.push_str(rest);
        let regex = Regex::new(&plain).map_err(|e| PatternError {
            part: 0..text.len(),
            message: e.to_string().lines().last().unwrap_or("invalid regular expression").to_owned(),
            help: "use the syntax of the Rust regex crate; write groups as (?P<name:type>…)".to_owned(),
        })?;
        if targets.is_empty() {
            return Err(PatternError {
                part: 0..text.len(),
                message: "the regex has no named group, so it extracts nothing".to_owned(),
                help: "write (?P<name>…) around the text to extract".to_owned(),
            });
        }
        let written = targets.iter().zip(locations).enumerate();
        let warnings = written
            .filter_map(|(n, (target, place))| ambiguity::check_group(&plain, n, target, place))
            .collect();
        let groups = targets
            .into_iter()
            .enumerate()
            .filter_map(|(n, target)| {
                let name = format!("g{n}");
                let group = regex.capture_names().position(|c| c == Some(&name))?;
                Some((group, target))
            })
            .collect();
        let alternatives = vec![Alternative { search: GroupSearch::Regex(regex), groups }];
        Ok(PatternRule { alternatives, warnings, ..PatternRule::default() })
    }

    /// Returns warnings for groups whose matches never parse as their type.
    pub fn warnings(&self) -> Vec<PatternError> {
        self.warnings.clone()
    }

    /// Compiles a pattern with placeholders: `<timestamp> <level> [<logger>] <message>`.
    pub fn from_pattern(text: &str) -> Result<PatternRule, PatternError> {
        let mut pattern = Placeholders::default();
        let mut groups = Vec::new();
        let mut warnings = Vec::new();
        let mut rest = text;
        while let Some((literal, inner)) = rest.split_once('<') {
            pattern.push_literal(literal);
            if let Some(after) = inner.strip_prefix('<') {
                pattern.push_literal("<");
                rest = after;
                continue;
            }

            let at = text.len() - inner.len();
            let Some((name, after)) = inner.split_once('>') else {
                return Err(PatternError {
                    part: at - 1..text.len(),
                    message: "this placeholder is not closed".to_owned(),
                    help: "write <name>, or << for a literal <".to_owned(),
                });
            };
            let Some(group) = pattern.push_placeholder() else {
                return Err(PatternError {
                    part: at - 1..at + name.len() + 1,
                    message: "two placeholders are adjacent, so the end of the first is ambiguous".to_owned(),
                    help: "add the text that separates them in the log lines".to_owned(),
                });
            };
            if name != "_" {
                let (field, ty) = parse_typed_name(name, at)?;
                let target = target(&field, ty);
                if target.ty() == FieldType::Time {
                    pattern.expect_time();
                }
                warnings.extend(ambiguity::check_placeholder(&target, after, at..at + name.len()));
                groups.push((group, target));
            }
            rest = after;
        }
        pattern.push_literal(rest);

        if groups.is_empty() {
            return Err(PatternError {
                part: 0..text.len(),
                message: "the pattern has no placeholder, so it extracts nothing".to_owned(),
                help: "write <timestamp> <level> <message>".to_owned(),
            });
        }
        let alternatives = vec![Alternative { search: GroupSearch::Placeholders(pattern), groups }];
        Ok(PatternRule { alternatives, warnings, ..PatternRule::default() })
    }

    /// Compiles the setting `grok`, and reports each error with its location.
    pub fn from_grok(
        patterns: &[String],
        definitions: &BTreeMap<String, String>,
        settings: &Settings<'_>,
        diags: &mut Diags,
    ) -> PatternRule {
        let mut rule = PatternRule { is_grok: true, ..PatternRule::default() };
        let mut fallbacks = Vec::new();
        for (at, pattern) in patterns.iter().enumerate() {
            match grok::compile(pattern, definitions) {
                Ok(compiled) => {
                    rule.alternatives.push(compiled.first);
                    fallbacks.extend(compiled.fallback);
                }
                Err(PatternError { part, message, help }) => {
                    diags.error(
                        settings.range_in(&["grok", &at.to_string()], part),
                        message,
                        "here",
                        Some(help),
                    );
                }
            }
        }

        if rule.alternatives.len() == patterns.len()
            && rule.alternatives.iter().all(|one| one.groups.is_empty())
        {
            let help = Some("write grok: \"%{IP:peer}\"".to_owned());
            diags.error(
                settings.range_at(&["grok"]),
                "`grok` names no field, so it extracts nothing",
                "here",
                help,
            );
        }

        rule.alternatives.extend(fallbacks);
        rule
    }

    /// Adds the rule's fields to a schema. A field whose type differs between grok's captures may have any.
    pub fn describe(&self, schema: &mut Schema) {
        let mut types = HashMap::new();
        for (_, target) in self.alternatives.iter().flat_map(|one| &one.groups) {
            let GroupTarget::Custom(name, read) = target else { continue };
            let ty = types.entry(name).or_insert(read.ty);
            *ty = if *ty != read.ty && self.is_grok { FieldType::Json } else { read.ty };
            schema.set(Field::named(name), *ty, Presence::Maybe, "parse");
        }
    }

    /// This rule with `timestamp`, `level`, `message` and `logger` as ordinary text groups.
    pub fn without_built_in_fields(&self) -> PatternRule {
        let mut rule = self.clone();
        for (_, target) in rule.alternatives.iter_mut().flat_map(|one| &mut one.groups) {
            let name = match target {
                GroupTarget::Timestamp => "timestamp",
                GroupTarget::Level => "level",
                GroupTarget::Message => "message",
                GroupTarget::Logger => "logger",
                GroupTarget::Custom(..) => continue,
            };
            *target = GroupTarget::Custom(name.to_owned(), GroupReader { ty: FieldType::Text, unit: None });
        }
        rule
    }

    /// Parses a record whose unescaped text is `span`.
    pub fn parse(
        &self,
        batch: &mut Batch,
        row: &mut Row,
        span: Span,
        zone_state: &mut ZoneState,
        zone: Option<DefaultZone>,
    ) -> ExtraFields {
        let mut extra = ExtraFields::default();
        row.message = span;
        let mut groups = GROUPS.take();
        let Some(matched) = self.find(batch, span, &mut groups) else {
            GROUPS.set(groups);
            return extra;
        };

        let is_csv = matches!(matched.search, GroupSearch::Csv(_));

        row.flags.set(RowFlags::PARSED);
        let start = batch.pairs.len();
        for (group, target) in &matched.groups {
            let Some(range) = groups.get(*group).filter(|range| !self.is_grok || !range.is_empty()) else {
                continue;
            };
            if is_csv && range.is_empty() && target.ty() != FieldType::Text {
                continue;
            }

            let part = if range.end <= span.len() {
                span.slice(range.start, range.end)
            } else {
                batch.text.push(&groups.cells[range.start - span.len()..range.end - span.len()])
            };
            let text = batch.text.stored(part);
            let misfit = match target {
                GroupTarget::Message if self.is_grok => {
                    let Range { start, end } = with_unmatched_lines(
                        batch.text.stored(span),
                        groups.get(0).unwrap_or_default(),
                        range,
                    );
                    row.message = span.slice(start, end);
                    continue;
                }
                GroupTarget::Message => {
                    row.message = part;
                    continue;
                }
                GroupTarget::Logger => {
                    extra.logger = part;
                    continue;
                }
                GroupTarget::Level if let Some(level) = parse_level(text) => {
                    row.level = Some(level);
                    extra.level_text = part;
                    continue;
                }
                GroupTarget::Timestamp if let Some(time) = formats::parse_time(text) => {
                    set_time(batch, row, Some(time), zone_state, zone);
                    continue;
                }
                GroupTarget::Custom(name, reader) if let Some(value) = self.read(text, part, *reader) => {
                    let key = push_field(batch, name, value);
                    if !matches!(value, Cell::Text(_)) {
                        batch.converted.push((key, part));
                    }
                    continue;
                }
                GroupTarget::Level => "level",
                GroupTarget::Timestamp => "timestamp",
                GroupTarget::Custom(name, _) => name,
            };

            self.count_type_miss(batch, misfit, target);
            if self.keeps_misfit(target) {
                push_field(batch, misfit, Cell::Text(part));
            }
        }
        row.fields_start = start as u32;
        row.fields_len = (batch.pairs.len() - start).min(usize::from(u16::MAX)) as u16;
        GROUPS.set(groups);
        extra
    }

    /// The first pattern that matches.
    fn find(&self, batch: &Batch, span: Span, groups: &mut Groups) -> Option<&Alternative> {
        const WARNING: &str = "`parse` skips a grok pattern for records on which it takes too many steps; start it with ^, \
                               and avoid nested repetition";
        self.alternatives.iter().find(|alternative| {
            let found = alternative.search.find(batch.text.stored(span), groups);
            if found.is_err() && self.gave_up.set(()).is_ok() {
                tracing::warn!(log = %batch.partition.name, "{WARNING}");
            }
            found == Ok(true)
        })
    }

    /// Converts a group's text. As in Logstash, grok's `int` drops a fraction.
    fn read(&self, text: &[u8], part: Span, reader: GroupReader) -> Option<Cell> {
        to_cell(text, part, reader).or_else(|| {
            let (whole, fraction) = str::from_utf8(text).ok()?.split_once('.')?;
            let is_cut = self.is_grok
                && reader.ty == FieldType::Int
                && fraction.bytes().all(|byte| byte.is_ascii_digit());
            whole.parse().ok().filter(|_| is_cut).map(Cell::Int)
        })
    }

    /// Whether a value that does not fit stays as text. Grok's patterns use these names without meaning a type.
    fn keeps_misfit(&self, target: &GroupTarget) -> bool {
        self.is_grok && matches!(target, GroupTarget::Level | GroupTarget::Timestamp)
    }

    /// Counts a value that does not fit its group, and logs the first. The value itself may be secret.
    fn count_type_miss(&self, batch: &mut Batch, name: &str, target: &GroupTarget) {
        batch.counts.type_misses += 1;
        if self.warned.set(()).is_err() {
            return;
        }

        let remedy = match target {
            GroupTarget::Custom(_, GroupReader { ty: FieldType::Duration, .. }) => {
                "check the pattern (a duration needs a unit)"
            }
            GroupTarget::Timestamp | GroupTarget::Custom(_, GroupReader { ty: FieldType::Time, .. }) => {
                "capture it as text under another name, and use `set` with time(NAME, FORMAT)"
            }
            _ => "check the pattern and the type",
        };
        let action = if self.keeps_misfit(target) { "keeps as record fields the" } else { "leaves out" };
        tracing::warn!(log = %batch.partition.name, "`parse` {action} values of `{name}` that do not fit its type; {remedy}");
    }
}

fn push_field(batch: &mut Batch, name: &str, value: Cell) -> Span {
    let key = batch.text.push(name.as_bytes());
    batch.pairs.push(RecordField { key, value });
    key
}

/// Extends the message over the lines of its record that the match has not reached, such as a stack trace.
fn with_unmatched_lines(record: &[u8], matched: Range<usize>, message: Range<usize>) -> Range<usize> {
    let before = &record[..record.len().min(matched.start + 1)];
    let after = &record[matched.end.saturating_sub(1)..];
    let start = if before.trim_ascii_start().contains(&b'\n') { 0 } else { message.start };
    let end = if after.trim_ascii_end().contains(&b'\n') { record.len() } else { message.end };
    start..end
}

fn parse_level(text: &[u8]) -> Option<Level> {
    let text = text.trim_ascii();
    Level::parse(text).or_else(|| {
        // The user declared this group a level, so single letters and numbers are accepted too.
        Some(match text {
            b"T" | b"V" => Level::Trace,
            b"D" => Level::Debug,
            b"I" | b"N" => Level::Info,
            b"W" => Level::Warn,
            b"E" => Level::Error,
            b"F" | b"C" => Level::Fatal,
            _ => {
                let number: i64 = std::str::from_utf8(text).ok()?.parse().ok()?;
                return match number {
                    0..=7 => Level::from_syslog(number as u8),
                    _ => Level::from_pino(number),
                };
            }
        })
    })
}

fn to_cell(text: &[u8], part: Span, GroupReader { ty, unit }: GroupReader) -> Option<Cell> {
    if ty == FieldType::Text {
        return Some(Cell::Text(part));
    }
    let text = std::str::from_utf8(text).ok()?.trim();
    let scaled = unit.and_then(|unit| units::scale(text, unit));
    Some(match ty {
        FieldType::Int => Cell::Int(text.parse().ok()?),
        FieldType::Float => Cell::Float(text.parse::<f64>().ok().filter(|n| n.is_finite())?),
        FieldType::Bool => Cell::Bool(match text {
            "true" | "True" | "TRUE" | "yes" | "1" => true,
            "false" | "False" | "FALSE" | "no" | "0" => false,
            _ => return None,
        }),
        FieldType::Duration => {
            Cell::Duration(i64::try_from(scaled.or_else(|| units::parse_duration_nanos(text))?).ok()?)
        }
        FieldType::Bytes => {
            Cell::Bytes(scaled.or_else(|| text.parse().ok()).or_else(|| units::parse_size_bytes(text))?)
        }
        FieldType::Level => Cell::Level(parse_level(text.as_bytes())?),
        FieldType::Time => match formats::parse_time(text.as_bytes())?.in_usual_order() {
            formats::LineTime::Known(time) | formats::LineTime::Local(time) => Cell::Time(time),
            _ => return None,
        },
        FieldType::Text | FieldType::Json => return None,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rule_errors_have_locations() {
        for (rule, part, word) in [
            ("<level> <status:number>", 16..22, "unknown type"),
            ("<a><b>", 3..6, "adjacent"),
            ("<open", 0..5, "not closed"),
            ("no placeholder", 0..14, "no placeholder"),
        ] {
            let error = PatternRule::from_pattern(rule).unwrap_err();
            assert_eq!(error.part, part, "{rule}");
            assert!(error.message.contains(word), "{rule}: {}", error.message);
        }
        for (rule, part, word) in [
            (r"(?P<n:integer>\d+)", 6..13, "unknown type"),
            (r"(\d+)", 0..5, "no named group"),
            (r"(?P<a>[)", 0..8, ""),
        ] {
            let error = PatternRule::from_regex(rule).unwrap_err();
            assert_eq!(error.part, part, "{rule}");
            assert!(error.message.contains(word), "{rule}: {}", error.message);
        }
    }

    #[test]
    fn bare_number_uses_the_group_unit() {
        let read =
            |text: &str, ty: &str| to_cell(text.as_bytes(), Span::EMPTY, parse_type_or_unit(ty).unwrap());
        for (text, ty, value) in [
            ("12", "ms", Some(Cell::Duration(12_000_000))),
            ("1.5", "s", Some(Cell::Duration(1_500_000_000))),
            ("12s", "ms", Some(Cell::Duration(12_000_000_000))),
            ("12", "duration", None),
            ("3", "KiB", Some(Cell::Bytes(3072))),
            ("3", "bytes", Some(Cell::Bytes(3))),
        ] {
            assert_eq!(read(text, ty), value, "{text} as {ty}");
        }
    }
}
