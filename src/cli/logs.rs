//! `mcpp logs`: shows logs from deployments, files or standard input, filtered and merged in time order.
//!
//! The flags are translated to a pipeline, which is checked and run like any other.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::deployments::engines::EngineSetFlags;
use super::deployments::selection::SelectionFlags;
use super::input_paths::take_log_paths;
use super::run_report::{explain_empty_period, explain_input, fields_of, report};
use super::terminal::ColorFlag;
use super::{
    CommandError, CommandResult, DONE, FAILED, INTERRUPTED, MATCHED, USAGE, check, fail, progress, signals,
    usage,
};
use super::{archives, desktop};
use crate::config::flag_sources::{Condition, FlagSources};
use crate::config::units::{self, Interval};
use crate::config::{Diags, Settings};
use crate::engine::input_watch::InputWatch;
use crate::engine::{self, EngineOptions};
use crate::event::time_resolution::DefaultZone;
use crate::event::{Level, Nanos, time, unix_now};
use crate::input::ExportOptions;
use crate::plan::{self, Plan};
use crate::platform::desktop::DesktopLogs;
use crate::platform::select::Selection;
use crate::reading::request::Period;
use crate::stages::filter::Filter;
use crate::stages::parse::DateOrder;
use crate::telemetry::{Progress, error_chain};

mod event_context;
mod fail_on;
mod follow_status;
mod forward;
mod hosts;
mod seek;
pub(super) mod stdout_closed;
mod tail_context;
mod targets;
mod until;

/// Default number of records shown on a terminal.
const DEFAULT_TAIL: usize = 100;

/// How long a new record waits for earlier records of other partitions while following.
const REORDER: &str = "300ms";

/// Name of the output sink.
const OUTPUT: &str = "output";

const EXAMPLES: &str = "\
Examples:
  mcpp logs --all --follow --filter 'ERROR|WARN'
  mcpp logs filesystem github --since 1h --tools
  mcpp logs github --where 'exists(tool.error)' --format json
  mcpp logs --all --since 10m --fail-on 'level >= ERROR'
  docker logs -t NAME 2>&1 | mcpp logs -
  mcpp logs --file 'logs/*.log' old.log.gz --since 24h --format json > export.json
  mcpp logs server.log --where 'tool.duration > 500ms' --tools
  mcpp logs --all --follow --redact --to https://logs.example.com/mcp-platform
  mcpp logs --backend kubernetes --namespace mcp-servers --all --follow --level warn";

/// Matches tool events, with or without a tool name. It is joined to other conditions with `and`.
const TOOL_EVENTS: &str =
    "(exists(tool.name) or exists(tool.call) or exists(tool.error) or exists(tool.duration))";

/// Matches log lines and container events. Excludes emitted tool call events, which have no line and appear only once
/// the call is known to be over.
const LINES: &str = "not event.kind == \"tool_call\"";

/// Like [`LINES`], but keeps failures that no line counts, such as a call lost in a crash.
const LINES_AND_FAILURES: &str = "(not event.kind == \"tool_call\") or exists(tool.error)";

/// Arguments of `mcpp logs`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = EXAMPLES, mut_arg("kube_context", |arg| arg.visible_alias(None)))]
pub struct LogsArgs {
    /// Deployment names, patterns, ids, templates, groups, files or s3://BUCKET/PREFIX. `-` reads standard input.
    #[arg(value_name = "TARGET")]
    pub targets: Vec<String>,
    /// Follow new records, including those of new deployments.
    #[arg(long, short)]
    pub follow: bool,
    /// Deployment selection.
    #[command(flatten)]
    pub selection: SelectionFlags,
    /// Container engine selection.
    #[command(flatten)]
    pub engine: EngineSetFlags,
    /// Indices of the unreachable container engines that are not read.
    #[arg(skip)]
    pub skipped_engines: Vec<usize>,
    /// Read container logs from files if possible (auto), only from files, or only through the API.
    #[arg(long, value_enum, default_value = "auto", hide_short_help = true)]
    pub read: ReadMode,
    /// Also show container starts, exits, restarts and health changes as records. With -A, -B or -C, show only these
    /// and the log lines around them.
    #[arg(long)]
    pub events: bool,
    /// Read these files: text, NDJSON, container engine logs, exports of log services, zip or tar, also as `.gz` or
    /// `.zst`. Quote globs.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub file: Vec<String>,
    /// Read the logs of Claude Desktop, Claude Code, Cursor and VS Code on this computer.
    #[arg(long, conflicts_with_all = ["targets", "all", "name"])]
    pub desktop: bool,
    /// The logs that `--desktop` has found.
    #[arg(skip)]
    pub desktop_logs: DesktopLogs,
    /// Show only records whose level or message matches this regular expression, such as "ERROR|WARN". Failed tool
    /// calls count as ERROR.
    #[arg(long, value_name = "REGEX")]
    pub filter: Option<String>,
    /// Show only records that match this expression, such as "level >= WARN and tool.duration > 1s".
    #[arg(long = "where", value_name = "EXPR")]
    pub where_: Option<String>,
    /// Show records since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Show records up to this time. With --follow, exit once they have been shown.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Show only the last N matching records, plus their -A, -B and -C context, or `all`.
    #[arg(long, short = 'n', visible_alias = "lines", value_name = "N", value_parser = TailCount::parse, allow_negative_numbers = true)]
    pub tail: Option<TailCount>,
    /// Read long logs from their start, instead of searching for the part that --tail or --since selects.
    #[arg(long, hide_short_help = true)]
    pub no_seek: bool,
    /// Show only records of this level or higher.
    #[arg(long, value_name = "LEVEL")]
    pub level: Option<String>,
    /// Show only records whose message matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    pub grep: Option<String>,
    /// Hide records whose level or message matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    pub exclude: Option<String>,
    /// Show only events of this tool.
    #[arg(long, value_name = "NAME")]
    pub tool: Option<String>,
    /// Show only tool calls: one line per call on a terminal, or their records with --tools=full and in a pipe.
    #[arg(long, value_name = "full", num_args = 0..=1, require_equals = true, value_parser = ToolDetail::parse)]
    #[arg(default_value = "false", default_missing_value = "true", hide_default_value = true)]
    pub tools: ToolDetail,
    /// Show N records after each match.
    #[arg(short = 'A', long = "after-context", value_name = "N")]
    pub after: Option<usize>,
    /// Show N records before each match.
    #[arg(short = 'B', long = "before-context", value_name = "N")]
    pub before: Option<usize>,
    /// Show N records before and after each match. With --backend kubernetes, a name is that of --kube-context.
    #[arg(short = 'C', long = "context", value_name = "N")]
    pub context: Vec<String>,
    /// Output format; auto is plain text, with colours on a terminal.
    #[arg(long, value_enum, default_value = "auto")]
    pub format: LogFormat,
    /// Show full timestamps with date and nanoseconds; prefix raw records with the container engine's timestamp.
    #[arg(long, short = 't')]
    pub timestamps: bool,
    /// Show times in UTC instead of local time.
    #[arg(long)]
    pub utc: bool,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    /// The same as --color never.
    #[arg(long, overrides_with = "color")]
    pub no_color: bool,
    /// Write to this file instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Mask API keys, tokens and passwords with `*`, like the stage `redact: {}`. Filters match the masked text.
    #[arg(long)]
    pub redact: bool,
    /// Send records to this HTTP server instead, as NDJSON batches with retries: https://host/path. Add --redact to
    /// mask secrets first.
    #[arg(long, value_name = "URL")]
    pub to: Option<String>,
    /// Add a header to --to requests, such as "Authorization: Bearer TOKEN"; {deployment} and other fields are replaced
    /// by their values.
    #[arg(long, value_name = "NAME: VALUE", requires = "to")]
    pub header: Vec<String>,
    /// Retry a failing server for this long. With --follow, retries never stop.
    #[arg(long, value_name = "DURATION", default_value = forward::RETRY_FOR, hide_short_help = true)]
    pub retry_for: String,
    /// Use this deployment name for lines that have none.
    #[arg(long = "as", value_name = "NAME")]
    pub name: Option<String>,
    /// Assume this time zone for timestamps without one: UTC, +02:00, Europe/Berlin.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    pub timezone: Option<String>,
    /// Read dates such as 03/04/2026 in this order of day, month and year.
    #[arg(long, value_name = "ORDER", value_parser = ["dmy", "mdy", "ymd"], hide_short_help = true)]
    pub date_order: Option<String>,
    /// Read a log service's export as it is, instead of the lines in it.
    #[arg(long, hide_short_help = true)]
    pub no_unwrap: bool,
    /// With --follow, delay new records this long to order them across deployments.
    #[arg(long, value_name = "DURATION", default_value = REORDER, hide_short_help = true)]
    pub reorder: String,
    /// Exit with 4 if any record of the selected targets and period matches this expression; with --follow, exit
    /// immediately. Matches are shown in addition to the filtered records, or alone if there is no filter.
    #[arg(long, value_name = "EXPR")]
    pub fail_on: Option<String>,
    /// Exit with 1 if any input is unreadable, not only if all are.
    #[arg(long)]
    pub strict: bool,
    /// Suppress progress, status and deployment notices on stderr.
    #[arg(long, short)]
    pub quiet: bool,
}

/// Output format for records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    Auto,
    /// NDJSON: one object per record.
    Json,
    /// Human-readable text without colours.
    Plain,
    /// The original text.
    Raw,
}

/// How container logs are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum ReadMode {
    /// From log files if possible, else through the API.
    #[default]
    Auto,
    /// From log files.
    File,
    /// Through the container engine's API.
    Api,
}

impl ReadMode {
    /// Returns the value of the source's `read` setting.
    fn as_str(self) -> &'static str {
        match self {
            ReadMode::Auto => "auto",
            ReadMode::File => "file",
            ReadMode::Api => "api",
        }
    }
}

/// The input that records are read from.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum LogInput {
    Stdin,
    Files,
    Engine,
}

/// How many records are shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum TailCount {
    /// All records.
    All,
    /// The last N records.
    Last(usize),
}

impl TailCount {
    fn parse(text: &str) -> Result<TailCount, String> {
        match text {
            "all" => Ok(TailCount::All),
            _ => text.parse().map(TailCount::Last).map_err(|_| "expected a number or `all`".to_owned()),
        }
    }
}

/// The value of `--tools`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum ToolDetail {
    /// Records are not limited to tool events.
    #[default]
    Off,
    /// One line per call on a terminal, else the records.
    Auto,
    /// The records.
    Full,
}

impl ToolDetail {
    /// Also accepts the booleans of `MCPP_TOOLS`.
    fn parse(text: &str) -> Result<ToolDetail, String> {
        match &*text.to_ascii_lowercase() {
            "full" => Ok(ToolDetail::Full),
            "1" | "t" | "true" | "y" | "yes" | "on" => Ok(ToolDetail::Auto),
            "0" | "f" | "false" | "n" | "no" | "off" => Ok(ToolDetail::Off),
            _ => Err("expected `full`, `true` or `false`".to_owned()),
        }
    }
}

/// Process context that affects how the flags are interpreted.
#[derive(Clone, Copy, Debug)]
pub struct LogsEnvironment {
    /// Current time, in nanoseconds since the Unix epoch.
    pub now: i64,
    /// Whether standard output is a terminal.
    pub terminal: bool,
}

impl LogsEnvironment {
    /// Returns the context of this process.
    pub fn current() -> LogsEnvironment {
        LogsEnvironment { now: unix_now(), terminal: std::io::stdout().is_terminal() }
    }
}

impl LogsArgs {
    /// Whether the output is limited to the last [`DEFAULT_TAIL`] records because no flag sets a range. Never true for
    /// standard input, which may not end.
    pub fn uses_default_tail(&self, env: LogsEnvironment) -> bool {
        let has_range = self.since.is_some() || self.until.is_some() || self.tail.is_some();
        env.terminal && self.writes_to_stdout() && !has_range && !self.is_piped()
    }

    /// Whether each tool call is shown as one line. Context and `--fail-on` ask for other records too.
    fn shows_call_lines(&self, env: LogsEnvironment) -> bool {
        self.tools == ToolDetail::Auto
            && env.terminal
            && self.writes_to_stdout()
            && matches!(self.format, LogFormat::Auto | LogFormat::Plain)
            && self.context_counts() == (0, 0)
            && self.fail_on.is_none()
    }

    /// Whether lifecycle events are printed with context.
    fn shows_event_context(&self) -> bool {
        self.events && self.context_counts() != (0, 0) && self.to.is_none()
    }

    /// Returns the number of context records before and after a match.
    fn context_counts(&self) -> (usize, usize) {
        let both = self.context_records();
        (self.before.or(both).unwrap_or(0), self.after.or(both).unwrap_or(0))
    }

    /// The number that `--context` has.
    fn context_records(&self) -> Option<usize> {
        self.context.iter().rev().find_map(|value| value.parse().ok())
    }

    /// Takes the name that `--context` has as a cluster's, as the other commands do.
    fn take_cluster_context(&mut self) -> Result<(), CommandError> {
        let Some(name) = self.context.iter().rfind(|value| value.parse::<usize>().is_err()) else {
            return Ok(());
        };
        if !self.engine.kind.is_cluster() {
            return Err(usage(&format!(
                "--context: '{name}' is no number; for a cluster of that name, add --backend kubernetes"
            )));
        }
        self.engine.kind.kube_context = Some(name.clone());
        Ok(())
    }

    /// Whether records go to standard output.
    fn writes_to_stdout(&self) -> bool {
        self.output.is_none() && self.to.is_none()
    }

    /// Returns the number of trailing records to show, or `None` for all.
    fn tail_limit(&self, env: LogsEnvironment) -> Option<usize> {
        match self.tail {
            Some(TailCount::Last(last)) => Some(last),
            Some(TailCount::All) => None,
            None => self.uses_default_tail(env).then_some(DEFAULT_TAIL),
        }
    }

    /// Whether standard input is read.
    fn is_piped(&self) -> bool {
        self.targets.iter().any(|target| target == "-")
    }

    /// Translates the flags to a pipeline, along with their original text for diagnostics. The error is a usage
    /// message.
    pub fn to_pipeline(&self, env: LogsEnvironment) -> Result<(Value, FlagSources), String> {
        let mut flags = FlagSources::default();
        self.add_flag_sources(&mut flags);
        let mut stages = vec![json!({ "parse": self.parse_settings() }), json!({ "extract": "tools" })];
        stages.extend(desktop::to_stages(&self.desktop_logs, self.follow));
        if self.redact {
            stages.push(json!({ "redact": {} }));
        }
        if let Some(period) = self.to_period(env)? {
            stages.push(json!({ "period": period }));
        }
        let mut output = match &self.to {
            Some(url) => self.to_http(url)?,
            None => self.to_sink(env),
        };
        let mut filter = self.to_filter(&mut flags)?;
        let lines = if self.filter.is_some() { LINES_AND_FAILURES } else { LINES };
        let lines = self.hides_call_events(env).then(|| json!({ "where": lines }));
        let filter = lines.into_iter().chain(filter.take()).map(|filter| json!({ "filter": filter }));
        let mut sinks = json!({});
        if let Some(expression) = &self.fail_on {
            output["stages"] = filter.collect();
            sinks[fail_on::SINK] = fail_on::to_sink(expression);
        } else {
            stages.extend(filter);
        }
        sinks[OUTPUT] = output;
        let pipeline = json!({
            "name": "logs",
            "shutdown": if self.to.is_some() && !self.follow { forward::SHUTDOWN_TIMEOUT } else { "20s" },
            "sources": hosts::to_sources(self, self.to_source(env)?),
            "stages": stages,
            "sinks": sinks,
        });
        Ok((pipeline, flags))
    }

    /// Returns the input that the flags select. The error is a usage message.
    fn input(&self) -> Result<LogInput, String> {
        let dash = self.is_piped();
        let engine = !self.selection.is_empty() || self.targets.iter().any(|target| target != "-");
        match (dash, !self.file.is_empty(), engine) {
            (true, true, _) => Err("`-` and --file cannot be read together".to_owned()),
            (true, _, true) => Err("`-` and deployments cannot be read together".to_owned()),
            (_, true, true) => Err("--file and deployments cannot be read together".to_owned()),
            (true, ..) => Ok(LogInput::Stdin),
            (_, true, _) => Ok(LogInput::Files),
            _ => Ok(LogInput::Engine),
        }
    }

    /// Builds the settings of `parse`.
    pub(super) fn parse_settings(&self) -> Value {
        // The editors log local times.
        let timezone = self.timezone.clone().or_else(|| self.desktop.then(|| "local".to_owned()));
        if timezone.is_none() && self.date_order.is_none() {
            return json!("auto");
        }
        let mut settings = json!({ "format": "auto" });
        for (name, value) in [("timezone", &timezone), ("date_order", &self.date_order)] {
            if let Some(value) = value {
                settings[name] = json!(value);
            }
        }
        settings
    }

    /// How the sources unwrap exports.
    pub(super) fn export_options(&self) -> Option<ExportOptions> {
        let order = serde_json::from_value::<DateOrder>(json!(self.date_order)).ok();
        let zone = self.timezone.as_deref().and_then(DefaultZone::parse);
        (!self.no_unwrap).then_some(ExportOptions { zone, date_orders: order.map(DateOrder::to_orders) })
    }

    fn to_source(&self, env: LogsEnvironment) -> Result<Value, String> {
        let mut settings = Map::new();
        if let Some(name) = &self.name {
            settings.insert("deployment".to_owned(), json!(name));
        }
        match self.input()? {
            LogInput::Stdin => Ok(json!({ "stdin": settings })),
            LogInput::Files => {
                settings.insert("paths".to_owned(), json!(self.file));
                Ok(json!({ "file": settings }))
            }
            LogInput::Engine => {
                let mut settings = self.to_docker();
                if let Some(since) = &self.since {
                    let when = units::parse_time_bound(since, env.now, self.utc)?;
                    settings.insert("since".to_owned(), json!(time::to_rfc3339(when)));
                }
                Ok(json!({ "docker": settings }))
            }
        }
    }

    /// Resolves the targets, and returns one source per reachable container engine.
    pub(super) fn resolve_deployments(
        &mut self,
        since: Option<Nanos>,
    ) -> Result<Map<String, Value>, CommandError> {
        self.engine.check()?;
        targets::resolve(self)?;
        let mut settings = self.to_docker();
        settings.extend(since.map(|since| ("since".to_owned(), json!(time::to_rfc3339(since)))));
        Ok(hosts::to_sources(self, json!({ "docker": settings })))
    }

    /// Whether to hide emitted tool call events. They are kept if a flag refers to tools, and in exports, which may be
    /// counted later.
    fn hides_call_events(&self, env: LogsEnvironment) -> bool {
        let mentions_tools = |expression: &Option<String>| {
            let names = super::run_report::fields_of(expression.as_deref());
            names.iter().any(|name| name.starts_with("tool.") || name == "event.kind")
        };
        let exports = self.to.is_some() || self.format == LogFormat::Json && self.tail_limit(env).is_none();
        !(exports
            || self.tools != ToolDetail::Off
            || self.tool.is_some()
            || mentions_tools(&self.where_)
            || mentions_tools(&self.fail_on))
    }

    /// The times of `--since` and `--until`, as far as they are valid.
    pub(super) fn bounds(&self, now: Nanos) -> Period {
        let read = |text: &Option<String>| units::parse_time_bound(text.as_ref()?, now, self.utc).ok();
        Period { since: read(&self.since), until: read(&self.until) }
    }

    /// Translates `--since` and `--until` to `period` settings. Fails if either is invalid or the range is empty.
    pub(super) fn to_period(&self, env: LogsEnvironment) -> Result<Option<Value>, String> {
        let read = |text: &Option<String>| match text {
            Some(text) => {
                units::parse_time_bound(text, env.now, self.utc).map(|when| Some((when, text.clone())))
            }
            None => Ok(None),
        };
        let (since, until) = (read(&self.since)?, read(&self.until)?);
        if let (Some((from, since)), Some((to, until))) = (&since, &until)
            && from >= to
        {
            return Err(format!("--since {since} is not before --until {until}: the range is empty"));
        }
        if let Some((to, until)) = until.as_ref().filter(|(to, _)| self.follow && *to <= env.now) {
            let to = time::to_rfc3339(*to);
            return Err(format!(
                "--until {until} is in the past ({to}): there is nothing to follow; remove --follow"
            ));
        }
        let mut period = Map::new();
        for (key, when) in [("since", since), ("until", until)] {
            if let Some((when, _)) = when {
                period.insert(key.to_owned(), json!(time::to_rfc3339(when)));
            }
        }
        Ok((!period.is_empty()).then_some(Value::Object(period)))
    }

    /// Translates the remaining flags to `filter` settings and records their text in `flags`.
    fn to_filter(&self, flags: &mut FlagSources) -> Result<Option<Value>, String> {
        let mut filter = Map::new();
        let conditions = self.conditions()?;
        if !conditions.is_empty() {
            filter.insert("where".to_owned(), json!(flags.add_conditions(&conditions)));
        }
        for (key, regex) in [("match", &self.filter), ("exclude", &self.exclude)] {
            if let Some(regex) = regex {
                filter.insert(key.to_owned(), json!(regex));
            }
        }
        if self.filter.is_some() {
            filter.insert("failed_calls".to_owned(), json!(true));
        }
        if let Some(expression) = &self.fail_on {
            let key = if filter.is_empty() { "where" } else { "also" };
            filter.insert(key.to_owned(), json!(expression));
        }
        if filter.is_empty() && self.shows_event_context() {
            filter.insert("where".to_owned(), json!(event_context::LIFECYCLE_EVENTS));
        }
        for (key, own) in [("before", self.before), ("after", self.after)] {
            // Context is meaningless without a filter.
            if let Some(records) = own.or(self.context_records()).filter(|_| !filter.is_empty()) {
                filter.insert(key.to_owned(), json!(records));
            }
        }
        Ok((!filter.is_empty()).then_some(Value::Object(filter)))
    }

    /// Compiles the filter; `None` if there is none or it is invalid.
    fn build_filter(&self) -> Option<Filter> {
        let settings = self.to_filter(&mut FlagSources::default()).ok()??;
        let node = FlagSources::default().to_tree(&settings);
        Filter::from_settings(&Settings { node: &node, dir: Path::new("") }, &mut Diags::default())
    }

    fn conditions(&self) -> Result<Vec<Condition<'_>>, String> {
        let mut conditions: Vec<Condition<'_>> = Vec::new();
        if let Some(level) = &self.level {
            let known = Level::parse(level.as_bytes());
            let known = known.ok_or_else(|| {
                format!("unknown level '{level}'; expected trace, debug, info, warn, error or fatal")
            })?;
            conditions.push(("--level", level, format!("level >= {known}")));
        }
        if let Some(grep) = &self.grep {
            conditions.push(("--grep", grep, format!("message matches {}", quoted(grep))));
        }
        if let Some(tool) = &self.tool {
            conditions.push(("--tool", tool, format!("tool.name == {}", quoted(tool))));
        }
        if self.tools != ToolDetail::Off {
            conditions.push(("--tools", "", TOOL_EVENTS.to_owned()));
        }
        if let Some(expression) = &self.where_ {
            conditions.push(("--where", expression, format!("({expression})")));
        }
        Ok(conditions)
    }

    /// Records the flag values that appear verbatim in the pipeline.
    pub(super) fn add_flag_sources(&self, flags: &mut FlagSources) {
        let single = [
            ("--filter", &self.filter),
            ("--grep", &self.grep),
            ("--exclude", &self.exclude),
            ("--fail-on", &self.fail_on),
            ("--timezone", &self.timezone),
            ("--as", &self.name),
        ];
        for (flag, text) in single {
            if let Some(text) = text {
                flags.add(flag, text);
            }
        }
        if let Some(path) = &self.output {
            flags.add("--output", &path.to_string_lossy());
        }
        self.engine.host.iter().for_each(|host| flags.add("--host", host));
        self.file.iter().for_each(|path| flags.add("--file", path));
        // Either may hold a password.
        if let Some(url) = &self.to {
            flags.add_hidden("--to", url, "");
        }
        for header in &self.header {
            if let Some((name, value)) = header.split_once(':') {
                flags.add_hidden("--header", value.trim(), name.trim());
            }
        }
    }

    /// Builds the console sink's settings.
    fn to_sink(&self, env: LogsEnvironment) -> Value {
        let format = match self.format {
            _ if self.shows_call_lines(env) => "calls",
            LogFormat::Auto | LogFormat::Plain => "human",
            LogFormat::Json => "json",
            LogFormat::Raw => "raw",
        };
        let color = match (self.color, self.format) {
            _ if self.no_color || self.format == LogFormat::Plain || self.output.is_some() => "never",
            (ColorFlag::Always, _) => "always",
            (ColorFlag::Never, _) => "never",
            (ColorFlag::Auto, _) => "auto",
        };
        let mut console = json!({
            "format": format, "color": color, "utc": self.utc, "order": "time", "timestamps": self.timestamps,
        });
        if self.follow {
            console["window"] = json!(self.reorder);
        }
        if let Some(last) = self.tail_limit(env) {
            console["tail"] = json!(last);
        }
        // A check that has an end must reach it.
        if self.fail_on.is_some() && (!self.follow || self.until.is_some()) {
            console["ignore_closed"] = json!(true);
        }
        if let Some(path) = &self.output {
            console["path"] = json!(path);
        }
        let highlight = self.filter.as_ref().or(self.grep.as_ref());
        if let Some(highlight) = highlight {
            console["highlight"] = json!([highlight]);
        }
        json!({ "console": console })
    }

    /// Builds the sink settings for `--to`. The error is a usage message.
    fn to_http(&self, url: &str) -> Result<Value, String> {
        for (given, flag) in [(self.tail.is_some(), "--tail"), (self.output.is_some(), "--output")] {
            if given {
                return Err(format!(
                    "{flag} applies to printed output and cannot be used with --to; use --since"
                ));
            }
        }
        if matches!(self.format, LogFormat::Raw | LogFormat::Plain) {
            return Err("--to sends JSON; remove --format".to_owned());
        }
        let mut headers = Map::new();
        for header in &self.header {
            let Some((name, value)) = header.split_once(':') else {
                return Err("--header: expected 'NAME: VALUE'".to_owned());
            };
            headers.insert(name.trim().to_owned(), json!(value.trim()));
        }
        Ok(json!({
            "http": { "url": url, "headers": headers },
            // Cap the backoff so that followed records arrive promptly.
            "delivery": { "retry_most": "5s" },
        }))
    }

    fn to_selection(&self) -> Selection {
        Selection { allow_unmatched_globs: self.follow, ..self.selection.to_named(&self.targets) }
    }

    /// Builds the `docker` source settings for the selected containers.
    fn to_docker(&self) -> Map<String, Value> {
        let mut settings = Map::new();
        let mut put = |key: &str, value: Value| drop(settings.insert(key.to_owned(), value));
        put("all", json!(self.selection.all));
        put("targets", json!(self.targets));
        put("labels", json!(self.selection.label));
        put("projects", json!(self.selection.project));
        put("events", json!(self.events));
        put("read", json!(self.read.as_str()));
        settings
    }

    /// Returns `--until` plus the reorder window, or `None` if the run has no end time.
    fn ends_at(&self, env: LogsEnvironment) -> Option<Nanos> {
        let until = self.until.as_ref().filter(|_| self.follow)?;
        let until = units::parse_time_bound(until, env.now, self.utc).ok()?;
        let Interval(reorder) = Interval::parse(&self.reorder).ok()?;
        Some(until.saturating_add(i64::try_from(reorder.as_nanos()).unwrap_or(i64::MAX)))
    }

    /// Returns the message shown once no deployment is left to follow.
    fn waiting_message(&self) -> &'static str {
        let is_id = |target: &String| target.starts_with("id:");
        if self.selection.all || self.targets.is_empty() {
            "waiting for new deployments; press Ctrl-C to exit"
        } else if self.targets.iter().all(is_id) {
            "no other container can have that id; press Ctrl-C to exit"
        } else {
            "waiting for a new container of that name; press Ctrl-C to exit"
        }
    }
}

/// Builds the pipeline from the flags and runs it.
pub fn run(args: &LogsArgs) -> CommandResult {
    let env = LogsEnvironment::current();
    if !args.follow {
        crate::expr::set_now(env.now);
    }
    let mut args = args.clone();
    args.take_cluster_context()?;
    if args.desktop {
        args.desktop_logs = desktop::find_logs()?;
        args.file.extend(args.desktop_logs.patterns.clone());
    }
    args.file.extend(args.targets.extract_if(.., |target| archives::is_archive(target)));
    let is_cluster = args.engine.kind.is_cluster();
    args.file.extend(take_log_paths(&mut args.targets, is_cluster));
    if args.follow && args.file.iter().any(|path| archives::is_archive(path)) {
        return Err(usage("an archive in S3 cannot be followed; remove --follow"));
    }
    let input = args.input().map_err(|message| usage(&message))?;
    for (flag, value) in [("--reorder", &args.reorder), ("--retry-for", &args.retry_for)] {
        Interval::parse(value).map_err(|message| usage(&format!("{flag}: {message}")))?;
    }
    args.engine.check()?;
    // Report usage errors before contacting a container engine.
    args.to_pipeline(env).map_err(|message| usage(&message))?;
    if matches!(input, LogInput::Engine) {
        targets::resolve(&mut args)?;
    }
    let period = args.bounds(env.now);
    let _download = archives::fetch(&mut args.file, period, args.quiet)?;
    let (pipeline, flags) = args.to_pipeline(env).map_err(|message| usage(&message))?;
    run_pipeline(&args, env, &pipeline, flags)
}

fn run_pipeline(
    args: &LogsArgs,
    env: LogsEnvironment,
    pipeline: &Value,
    flags: FlagSources,
) -> CommandResult {
    let checked = Plan::from_flags("logs", pipeline, flags, &plan::CheckOptions::default());
    check::print_report(&checked.report);
    let mut plan = checked.plan.ok_or(CommandError::reported(USAGE))?;
    fail_on::reject_findings(&checked.report)?;
    if args.shows_event_context() {
        event_context::filter_after_merge(args, env, &mut plan);
    } else if args.tail_limit(env).is_some() {
        tail_context::count_only_matches(args, &mut plan);
    }
    hosts::name_records(args, &mut plan);
    let uses_default_tail = args.uses_default_tail(env);
    let unit = if args.shows_call_lines(env) {
        "calls at most"
    } else if args.shows_event_context() {
        "matches at most"
    } else {
        "records"
    };
    let print_tail_hint = || {
        eprintln!(
            "mcpp: showing the last {DEFAULT_TAIL} {unit}; use --tail all, --tail N or --since TIME for more"
        );
    };
    if uses_default_tail && args.follow {
        print_tail_hint();
    }
    let (stop, _) = watch::channel(false);
    let caught = signals::listen(stop.clone(), INTERRUPTED)?;
    let progress = Arc::new(Progress::default());
    let line = (!args.follow && !args.quiet).then(|| progress::show(vec![progress.clone()])).flatten();
    let screen = (args.follow && !args.quiet)
        .then(|| follow_status::start(progress.clone(), OUTPUT, args.waiting_message()));
    if args.to.is_some() && !args.follow {
        forward::stop_after_retry_timeout(&args.retry_for, progress.clone(), stop.clone());
    }
    if args.fail_on.is_some() && args.follow {
        fail_on::stop_on_match(progress.clone(), stop.clone());
    }
    if let Some(end) = args.ends_at(env) {
        until::stop_after(end, progress.clone(), stop.clone());
    }
    // A closed stdout must not cut a `--fail-on` check short.
    if (args.follow || args.is_piped()) && args.writes_to_stdout() && args.fail_on.is_none() {
        stdout_closed::stop_when_closed(stop.clone());
    }
    let fail_fast = args.to.is_none();
    let live = args.follow && args.to.is_none();
    let backlog_limit =
        seek::backlog_limit(args, env, pipeline, stop.subscribe(), progress.clone()).map(Arc::new);
    // Any text may be piped in to be shown or searched. Only these flags depend on its format.
    let needs_format = [&args.level, &args.where_, &args.fail_on, &args.since, &args.until]
        .iter()
        .any(|flag| flag.is_some());
    let watch = (!args.follow && !args.quiet && (needs_format || !args.is_piped()))
        .then(|| Arc::new(InputWatch::new(&fields_of(args.where_.as_deref()))));
    let options = EngineOptions {
        exports: args.export_options(),
        input_watch: watch.clone(),
        once: !args.follow,
        fail_fast,
        live,
        backlog_limit,
        progress: progress.clone(),
        ..EngineOptions::default()
    };
    let drain_notice = (args.to.is_some() && !args.quiet).then(|| forward::announce_drain(caught.clone()));
    let result = engine::run(plan, options, &stop);
    drop((line, screen, drain_notice));
    if !args.quiet && !caught.any() && args.input() != Ok(LogInput::Engine) {
        explain_empty_period(&progress, args.since.as_deref(), args.until.as_deref());
    }
    if let Some(watch) = watch.filter(|_| !caught.any()) {
        explain_input(&watch, &progress);
    }
    if let Ok(outcome) = &result
        && env.terminal
        && !args.follow
        && let Some((_, counters)) = outcome.branches.iter().find(|(name, _)| name == OUTPUT)
    {
        let (read, shown) = (counters.read.get(), counters.delivered.get());
        if uses_default_tail && shown > DEFAULT_TAIL as u64 {
            print_tail_hint();
        } else if shown == 0
            && read > 0
            && !args.quiet
            && args.filter.as_ref().or(args.grep.as_ref()).is_some()
        {
            eprintln!(
                "mcpp: none of {read} lines matches; patterns are case-sensitive unless they start with (?i)"
            );
        }
    }
    match result {
        Ok(outcome) if caught.interrupted() => {
            // Console output needs no summary, but undelivered `--to` events must be reported.
            if args.to.is_some() {
                report(&outcome);
            }
            Ok(INTERRUPTED)
        }
        Ok(outcome) => Ok(match report(&outcome).min(FAILED) {
            DONE if fail_on::has_matched(&outcome.branches) => MATCHED,
            DONE if outcome.damaged > 0 && !args.follow => FAILED,
            DONE if (args.strict || args.fail_on.is_some())
                && (outcome.unreadable > 0 || !args.skipped_engines.is_empty()) =>
            {
                FAILED
            }
            code => code,
        }),
        Err(error) => Err(fail(&error_chain(&error))),
    }
}

/// Quotes text as a string literal for an expression.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

#[cfg(test)]
mod tests;
