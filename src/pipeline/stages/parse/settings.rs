//! Settings of `parse`.

use std::collections::BTreeMap;
use std::sync::Arc;

use regex::bytes::Regex;
use schemars::JsonSchema;
use serde::Deserialize;

use super::custom_pattern::{PatternRule, columns};
use crate::base::config::toggle::Toggle;
use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::envelope::EnvelopeFields;
use crate::pipeline::grammar::formats::pairs::PairSyntax;

/// Joins the lines of a record, such as a stack trace, and extracts its time, level, logger, message and fields. [Log
/// formats](../reference/log-formats.md) lists what `auto` detects, and shows how to describe a format of your own.
///
/// In a `regex`, groups called `timestamp`, `level`, `message` and `logger` set those fields. A group's type follows
/// its name: text (default), int, float, bool, duration, bytes, time or level. A duration needs a unit, either in the
/// text (`(?P<took:duration>\d+ms)`) or in place of the type (`(?P<took:ms>\d+)`).
///
/// A second `parse` parses the same text again. Its results extend or override those of the first.
///
/// Example: `parse: { regex: '(?P<client>\S+) (?P<status:int>\d+)', timezone: Europe/Berlin }`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum ParseSettings {
    /// Name the log format: `auto` (detect per line), `json`, `logfmt`, `text` (extract nothing), or another such as
    /// `syslog`, `python` or `klog`.
    Name(String),
    /// Parse a format, a pattern or a regular expression, with options.
    Map(Box<ParseOptions>),
}

/// The long form of `parse`.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields, default)]
pub struct ParseOptions {
    /// The log format. `auto` detects it per line, so one container can mix formats. With any other name, only that
    /// format is tried and other lines stay text. Default: `auto`.
    pub format: Option<String>,
    /// A regular expression with named groups, applied to every record: `(?P<client>\S+) (?P<status:int>\d+)`. Records
    /// that do not match stay text.
    pub regex: Option<String>,
    /// A simpler alternative to `regex`: text with placeholders, such as `<timestamp> <level> [<logger>] <message>`.
    /// `<name>` captures up to the next literal text, `<name:int>` adds a type and `<_>` skips text. A final
    /// placeholder captures the rest. A time is taken whole, also one with blanks.
    pub pattern: Option<String>,
    /// A grok pattern such as `%{IP:peer} %{INT:size:int}`, or a list of which the first match counts; see
    /// [Grok](../reference/log-formats.md#grok).
    pub grok: Option<GrokPatterns>,
    /// Further patterns for `grok`, by name: `{ ORDER: "ORD-[0-9]+" }`.
    pub grok_definitions: Option<BTreeMap<String, String>>,
    /// Read each line as a row of CSV with these columns: `[timestamp, level, "status:int", _, message]`. A map also
    /// sets the separator; see [CSV](../reference/log-formats.md#csv-and-pairs). It changes the default of `multiline` to `off`.
    pub csv: Option<CsvSettings>,
    /// Read keys and values with these separators: `{ separator: "|", assign: ":" }`; see [Pairs](../reference/log-formats.md#csv-and-pairs).
    pub pairs: Option<PairOptions>,
    /// Parse the text of this field instead of the record; see [Parsing one field](../reference/log-formats.md#parsing-one-field).
    pub field: Option<String>,
    /// With `field`: store the result as one object under this name, or with `record` as the record's own fields.
    /// Default: merge it into the event, including time, level and message.
    pub into: Option<String>,
    /// Time zone for timestamps without one: `UTC`, `Local`, `+02:00` or a name such as `Europe/Berlin`. Default: the offset
    /// that the container engine's timestamps indicate, or local time if that makes the log's last line recent, or else `UTC`.
    pub timezone: Option<String>,
    /// Order of the parts of a date such as `03/04/2026`. Default: the order that the log's other dates show.
    pub date_order: Option<DateOrder>,
    /// Maximum size of a joined record. Default: `16MiB`. Longer records are split, marked and counted.
    pub max_record: Option<Size>,
    /// How to join lines into records. A map gives a fixed number of `lines`, or one regular expression: for the first
    /// line (`start`), the following lines (`continuation`), the last line (`end`), or all but the last (`unfinished`).
    pub multiline: Option<Multiline>,
    /// With a map in `multiline`: a line that matches this regular expression is appended to the record and ends it.
    pub flush_pattern: Option<String>,
    /// Find the log line inside each record of a shipper or a log service, and parse it too. A map names the fields
    /// `message`, `time`, `level` and `server` instead of finding them by their content. Default: `true` for the
    /// format `auto`.
    pub unwrap: Option<Toggle<EnvelopeFields>>,
    /// Leave `message` and `raw` as they are when a later stage removes or replaces a field, as Filebeat does. Default:
    /// `false`, so that [the text changes too](../concepts/fields.md#the-text-follows-its-fields).
    pub keep_text: bool,
}

/// The columns of `csv`, alone or with a separator.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum CsvSettings {
    /// The columns of rows with commas.
    Columns(Vec<String>),
    /// The columns and their separator.
    Map(CsvOptions),
}

/// The long form of `csv`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CsvOptions {
    /// One name for each cell of a row. As in `pattern`, `name:int` adds a type and `_` skips the cell.
    pub columns: Vec<String>,
    /// The ASCII character between two cells, such as `";"` or `"\t"`. Default: `","`.
    pub separator: Option<String>,
}

impl CsvSettings {
    /// Compiles the rule, and reports each error with its location.
    pub(super) fn compile(&self, settings: &Settings<'_>, diags: &mut Diags) -> Option<PatternRule> {
        match self {
            CsvSettings::Columns(names) => columns::compile(names, &["csv"], ",", settings, diags),
            CsvSettings::Map(options) => {
                let separator = options.separator.as_deref().unwrap_or(",");
                columns::compile(&options.columns, &["csv", "columns"], separator, settings, diags)
            }
        }
    }
}

/// The separators of `pairs`.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct PairOptions {
    /// The text between two pairs, of one or more characters. Default: a space.
    pub separator: Option<String>,
    /// The text between a key and its value, of one or more characters. Default: `=`.
    pub assign: Option<String>,
}

/// One grok pattern, or several.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(untagged)]
pub enum GrokPatterns {
    /// One pattern.
    One(String),
    /// Patterns that are tried in order.
    Many(Vec<String>),
}

impl GrokPatterns {
    pub(super) fn as_slice(&self) -> &[String] {
        match self {
            GrokPatterns::One(pattern) => std::slice::from_ref(pattern),
            GrokPatterns::Many(patterns) => patterns,
        }
    }
}

/// Order of the parts of a date.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum DateOrder {
    /// Day, month, year.
    Dmy,
    /// Month, day, year.
    Mdy,
    /// Two-digit year, month, day.
    Ymd,
}

/// How to join lines into records.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Multiline {
    /// Join stack traces, wrapped lines and indented lines (default).
    Auto,
    /// Treat each line as one event.
    Off,
    /// Start a record at each line that matches this regular expression. Append other lines to the previous record.
    Start(String),
    /// Append each line that matches this regular expression to the previous record.
    Continuation(String),
    /// End a record at each line that matches this regular expression.
    End(String),
    /// Append the next line to each line that matches this regular expression.
    Unfinished(String),
    /// End a record after this many lines.
    Lines(#[schemars(range(min = 1, max = 10_000))] u32),
}

impl Multiline {
    /// The key and the regular expression of a custom rule.
    pub(super) fn pattern(&self) -> Option<(&'static str, &str)> {
        match self {
            Multiline::Auto | Multiline::Off => None,
            Multiline::Start(pattern) => Some(("start", pattern)),
            Multiline::Continuation(pattern) => Some(("continuation", pattern)),
            Multiline::End(pattern) => Some(("end", pattern)),
            Multiline::Unfinished(pattern) => Some(("unfinished", pattern)),
            Multiline::Lines(_) => Some(("lines", "")),
        }
    }

    /// Whether a custom rule appends a line to the open record.
    pub(super) fn joins(&self, pattern: &Regex, line: &[u8]) -> bool {
        match self {
            Multiline::Start(_) => !pattern.is_match(line),
            Multiline::Continuation(_) => pattern.is_match(line),
            _ => true,
        }
    }

    /// Whether a custom rule ends the record after a line, which is its `number`th.
    pub(super) fn ends(&self, pattern: &Regex, line: &[u8], number: u32) -> bool {
        match self {
            Multiline::Lines(count) => number >= *count,
            Multiline::End(_) => pattern.is_match(line),
            Multiline::Unfinished(_) => !pattern.is_match(line),
            _ => false,
        }
    }
}

/// The configured log format.
#[derive(Clone, Debug, Default)]
pub enum ParseFormat {
    /// Detected per line.
    #[default]
    Auto,
    /// JSON objects.
    Json,
    /// `key=value`.
    Logfmt,
    /// Pairs with configured separators.
    Pairs(Arc<PairSyntax>),
    /// Lines are joined but not parsed.
    Text,
    /// A named log format.
    Named(String),
    /// A user-defined regex, pattern or list of CSV columns.
    Rule(Arc<PatternRule>),
}
