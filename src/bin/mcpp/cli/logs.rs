//! `mcpp logs`: shows logs from deployments, files or standard input, filtered and merged in time order.
//!
//! The flags are translated to a pipeline, which is checked and run like any other.

use std::io::IsTerminal;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use clap::{Args, ValueEnum};
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::inputs::targets::waiting_message;
use super::inputs::{InputFlags, InputUse, ReadMode, users};
use super::run_report::{explain_empty_period, report, report_holes, report_obstacles};
use super::terminal::ColorFlag;
use super::{CommandError, CommandResult, INTERRUPTED, fail, print_notice, progress, signals, usage};
use crate::analyze::user_search;
use mcpp::base::config::flag_sources::{Condition, FlagSources};
use mcpp::base::config::units::Interval;
use mcpp::base::config::{Diags, Settings};
use mcpp::base::event::field::is_about_calls;
use mcpp::base::event::{Field, Level, Nanos, time, unix_now};
use mcpp::base::telemetry::{Progress, error_chain};
use mcpp::pipeline::engine::exit_code::{Ending, Shortfall};
use mcpp::pipeline::engine::input_watch::UnseenSignal;
use mcpp::pipeline::engine::{Extent, SinkErrors};
use mcpp::pipeline::expr::{Expr, fields_of};
use mcpp::pipeline::stages::filter::Filter;
use mcpp::read::Masking;
use mcpp::read::arguments::Subject;
use mcpp::read::inputs::Inputs;
use mcpp::read::{Effect, LINES, LogRequest, Period, ReadOptions, ReadOutcome};

mod event_context;
mod fail_on;
mod file_names;
mod follow_status;
mod forward;
mod hosts;
mod seek;
pub(super) mod stdout_closed;
mod tail_context;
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
  mcpp logs --all --follow --to https://logs.example.com/mcp-platform
  mcpp logs --backend kubernetes --namespace mcp-servers --all --follow --level warn";

/// Matches tool events, with or without a tool name. It is joined to other conditions with `and`.
const TOOL_EVENTS: &str =
    "(exists(tool.name) or exists(tool.call) or exists(tool.error) or exists(tool.duration))";

/// Like [`LINES`], but keeps failures that no line counts, such as a call lost in a crash.
const LINES_AND_FAILURES: &str = "(not event.kind == \"tool_call\") or exists(tool.error)";

/// Arguments of `mcpp logs`.
#[derive(Clone, Debug, Default, Args)]
#[command(after_help = EXAMPLES, mut_arg("kube_context", |arg| arg.visible_alias(None)))]
#[command(mut_arg("until", |arg| arg.help("Read records up to this time. With --follow, exit once they have been shown")))]
pub struct LogsArgs {
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
    /// Follow new records, including those of new deployments.
    #[arg(long, short)]
    pub follow: bool,
    /// Read container logs from files if possible (auto), only from files, or only through the API.
    #[arg(long, value_enum, default_value = "auto", hide_short_help = true)]
    pub read: ReadMode,
    /// Also show container starts, exits, restarts and health changes as records. With -A, -B or -C, show only these
    /// and the log lines around them.
    #[arg(long)]
    pub events: bool,
    /// Show only records whose level or text matches this regular expression, such as "ERROR|WARN". FATAL records and
    /// failed tool calls count as ERROR.
    #[arg(long, value_name = "REGEX")]
    pub filter: Option<String>,
    /// Let --filter search the whole record, also its hidden fields.
    #[arg(long, short = 'w', requires = "filter")]
    pub whole_record: bool,
    /// Show only the last N matching records, plus their -A, -B and -C context, or `all`.
    #[arg(long, short = 'n', visible_alias = "lines", value_name = "N", value_parser = TailCount::parse, allow_negative_numbers = true)]
    pub tail: Option<TailCount>,
    /// Show only records of this level or higher.
    #[arg(long, value_name = "LEVEL")]
    pub level: Option<String>,
    /// Show only records whose level or text matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    pub grep: Option<String>,
    /// Hide records whose level or text matches this regular expression.
    #[arg(long, value_name = "REGEX")]
    pub exclude: Option<String>,
    /// Show only events of this tool.
    #[arg(long, value_name = "NAME")]
    pub tool: Option<String>,
    /// Show only records of this user. A part of the name is enough if only one fits.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// The full name that the inputs have for `user`.
    #[arg(skip)]
    pub full_user: Option<String>,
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
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: LogFormat,
    /// Show full timestamps with date and nanoseconds; prefix raw records with the container engine's timestamp.
    #[arg(long, short = 't')]
    pub timestamps: bool,
    /// When to use colours; auto checks the terminal, NO_COLOR and CLICOLOR_FORCE.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
    /// The same as --color never.
    #[arg(long, overrides_with = "color")]
    pub no_color: bool,
    /// Write to this file instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// Send records to this HTTP server instead, as NDJSON batches with retries: https://host/path. Secrets are
    /// masked as with --redact.
    #[arg(long, value_name = "URL")]
    pub to: Option<String>,
    /// Send secrets to the server of --to unmasked.
    #[arg(long, requires = "to", conflicts_with = "redact", hide_short_help = true)]
    pub no_redact: bool,
    /// Add a header to --to requests, such as "Authorization: Bearer TOKEN"; {deployment} and other fields are replaced
    /// by their values.
    #[arg(long, value_name = "NAME: VALUE", requires = "to")]
    pub header: Vec<String>,
    /// Retry a failing server for this long. With --follow, retries never stop.
    #[arg(long, value_name = "DURATION", default_value = forward::RETRY_FOR, hide_short_help = true)]
    pub retry_for: String,
    /// With --follow, delay new records this long to order them across deployments.
    #[arg(long, value_name = "DURATION", default_value = REORDER, hide_short_help = true)]
    pub reorder: String,
    /// Exit with 4 if any record of the selected targets and period matches this expression; with --follow, exit
    /// immediately. Exit with 1 if the logs cannot answer it. Matches are shown in addition to the filtered records, or
    /// alone if there is no filter.
    #[arg(long, value_name = "EXPR")]
    pub fail_on: Option<String>,
    /// Also exit with 1 if no container matches, and if a followed input was unreadable.
    #[arg(long)]
    pub strict: bool,
}

/// Output format for records.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum LogFormat {
    /// Human-readable text.
    #[default]
    #[value(alias = "table")]
    Text,
    /// NDJSON: one object per record.
    #[value(aliases = ["ndjson", "jsonl"])]
    Json,
    /// The original text.
    Raw,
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
        let has_range = self.input.since.is_some() || self.input.until.is_some() || self.tail.is_some();
        env.terminal && self.writes_to_stdout() && !has_range && !self.is_piped()
    }

    /// Whether each tool call is shown as one line. Context and `--fail-on` ask for other records too.
    fn shows_call_lines(&self, env: LogsEnvironment) -> bool {
        self.tools == ToolDetail::Auto
            && env.terminal
            && self.writes_to_stdout()
            && self.format == LogFormat::Text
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
        if !self.input.engine.kind.is_cluster() {
            return Err(usage(format!(
                "--context: '{name}' is no number; for a cluster of that name, add --backend kubernetes"
            )));
        }
        self.input.engine.kind.kube_context = Some(name.clone());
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

    /// Takes `--filter 'level >= ERROR'` for the condition that it is in a pipeline. As a pattern it would find nothing.
    fn take_level_condition(&mut self) {
        let compares_level = |text: &mut String| {
            let words = Vec::from_iter(text.split_whitespace());
            matches!(words[..], ["level", ">=" | ">" | "<=" | "<" | "==" | "!=", level] if Level::parse(level.as_bytes()).is_some())
        };
        if let Some(condition) = self.filter.take_if(compares_level) {
            let other = self.input.where_.take();
            self.input.where_ =
                Some(other.map_or(condition.clone(), |other| format!("({other}) and {condition}")));
        }
    }

    /// Whether standard input is read.
    fn is_piped(&self) -> bool {
        self.input.inputs.iter().chain(&self.input.file).any(|input| input == "-")
    }

    /// Whether the exit code must show that there was nothing to read, or that a follower has missed something.
    fn is_check(&self) -> bool {
        self.strict || self.fail_on.is_some()
    }

    /// A follower without an end is a service, for which SIGTERM or a closed pipe is the usual way to stop.
    fn ending(&self, caught: &signals::CaughtSignal) -> Ending {
        let is_service = self.follow && self.input.until.is_none();
        if is_service && !caught.interrupted() {
            Ending::of_service(self.is_check())
        } else if caught.any() {
            Ending::Interrupted
        } else {
            Ending::Finished
        }
    }

    fn extent(&self) -> Extent {
        if self.follow { Extent::Follow } else { Extent::ToEnd }
    }

    /// The period of `--since` and `--until`. Fails if there is nothing to follow in it.
    fn period(&self, env: LogsEnvironment) -> Result<Period, CommandError> {
        let period = self.input.period(env.now)?;
        match period.until.zip(self.input.until.as_ref()) {
            Some((end, until)) if self.follow && end <= env.now => Err(usage(format!(
                "--until {until} is in the past ({}): there is nothing to follow; remove --follow",
                time::to_rfc3339(end)
            ))),
            _ => Ok(period),
        }
    }

    /// The fields that `--where` and `--fail-on` read.
    fn condition_fields(&self) -> impl Iterator<Item = String> {
        self.input.where_.iter().chain(&self.fail_on).flat_map(|condition| fields_of(condition))
    }

    /// Translates the flags to a request for the records of `inputs`. The error is a usage message.
    fn to_request(
        &self,
        mut inputs: Inputs,
        period: Period,
        env: LogsEnvironment,
    ) -> Result<LogRequest, String> {
        inputs.lines.masks_secrets |= self.to.is_some() && !self.no_redact;
        let shutdown = if self.to.is_some() && !self.follow { forward::SHUTDOWN_TIMEOUT } else { "20s" };
        let request = inputs.into_request("logs", period.since, self.extent()).masking(Masking::Off);
        let mut request =
            self.declare_question(request.within(period).covering(period).shutdown_timeout(shutdown));
        self.add_flag_sources(request.flags());

        let mut output = match &self.to {
            Some(url) => self.to_http(url)?,
            None => self.to_sink(env),
        };
        let filter = self.to_filter(request.flags())?;
        let lines = if self.filter.is_some() { LINES_AND_FAILURES } else { LINES };
        let lines = self.hides_call_events(env).then(|| json!({ "where": lines }));
        let filters = lines.into_iter().chain(filter).map(|filter| json!({ "filter": filter }));

        let request = match &self.fail_on {
            Some(expression) => {
                output["stages"] = filters.collect();
                request.sink(fail_on::SINK, fail_on::to_sink(expression))
            }
            None => request.stages(filters),
        };
        Ok(request.sink(OUTPUT, output))
    }

    /// Tells a request what the output and the exit code depend on.
    fn declare_question(&self, request: LogRequest) -> LogRequest {
        let filter = self.filter.as_ref().and_then(|_| self.build_filter());
        let reads_level = self.level.is_some() || filter.as_ref().is_some_and(Filter::matches_a_level);
        let fields = self.condition_fields().chain(reads_level.then(|| Field::LEVEL.name().to_owned()));
        let check = self.fail_on.as_deref().and_then(|condition| Expr::parse(condition).ok());

        let request = request.reads_fields(fields).watches(check);
        if self.format == LogFormat::Json { request.reads_all_parts() } else { request }
    }

    /// Whether to hide emitted tool call events. They are kept if a flag refers to tools, and in exports, which may be
    /// counted later.
    fn hides_call_events(&self, env: LogsEnvironment) -> bool {
        let exports = self.to.is_some() || self.format == LogFormat::Json && self.tail_limit(env).is_none();
        !(exports
            || self.tools != ToolDetail::Off
            || self.tool.is_some()
            || self.condition_fields().any(|name| is_about_calls(&name)))
    }

    /// Translates the remaining flags to `filter` settings and records their text in `flags`.
    fn to_filter(&self, flags: &mut FlagSources) -> Result<Option<Value>, String> {
        let mut filter = Map::new();
        let conditions = self.conditions()?;
        if !conditions.is_empty() {
            filter.insert("where".to_owned(), json!(flags.add_conditions(&conditions)));
        }
        for (key, regex) in [("match", &self.filter), ("exclude", &self.exclude), ("grep", &self.grep)] {
            if let Some(regex) = regex {
                filter.insert(key.to_owned(), json!(regex));
            }
        }
        if self.filter.is_some() || self.exclude.is_some() {
            filter.insert("shown_fields".to_owned(), json!(true));
        }
        if self.whole_record {
            filter.insert("whole_record".to_owned(), json!(true));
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
        if let Some(tool) = &self.tool {
            conditions.push(("--tool", tool, format!("tool.name == {}", quoted(tool))));
        }
        if let Some(user) = &self.user {
            let for_any_domain = || user_search::condition_for_any_domain(user);
            conditions.push((
                "--user",
                user,
                self.full_user.as_deref().map_or_else(for_any_domain, user_search::condition),
            ));
        }
        if self.tools != ToolDetail::Off {
            conditions.push(("--tools", "", TOOL_EVENTS.to_owned()));
        }
        if let Some(expression) = &self.input.where_ {
            conditions.push(("--where", expression, format!("({expression})")));
        }
        Ok(conditions)
    }

    /// Records the flag values that appear verbatim in the pipeline.
    fn add_flag_sources(&self, flags: &mut FlagSources) {
        let single = [
            ("--filter", &self.filter),
            ("--grep", &self.grep),
            ("--exclude", &self.exclude),
            ("--fail-on", &self.fail_on),
        ];
        for (flag, text) in single {
            if let Some(text) = text {
                flags.add(flag, text);
            }
        }
        if let Some(path) = &self.output {
            flags.add("--output", &path.to_string_lossy());
        }
        self.input.engine.host.iter().for_each(|host| flags.add("--host", host));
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
            LogFormat::Text => "text",
            LogFormat::Json => "json",
            LogFormat::Raw => "raw",
        };
        let color = if self.no_color || self.output.is_some() { ColorFlag::Never } else { self.color };
        let mut console = json!({
            "format": format, "color": color, "utc": self.input.utc, "order": "time", "timestamps": self.timestamps,
        });
        if let Some(zone) = self.input.zone {
            console["zone"] = json!(zone.to_string());
        }
        if self.follow {
            console["window"] = json!(self.reorder);
        }
        if let Some(last) = self.tail_limit(env) {
            console["tail"] = json!(last);
        }
        // A check that has an end must reach it.
        if self.fail_on.is_some() && (!self.follow || self.input.until.is_some()) {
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
        if self.format == LogFormat::Raw {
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

    /// Returns `--until` plus the reorder window, or `None` if the run has no end time.
    fn ends_at(&self, period: Period) -> Option<Nanos> {
        let until = period.until.filter(|_| self.follow)?;
        let Interval(reorder) = Interval::parse(&self.reorder).ok()?;
        Some(until.saturating_add(i64::try_from(reorder.as_nanos()).unwrap_or(i64::MAX)))
    }
}

/// Builds the pipeline from the flags and runs it.
pub fn run(args: &LogsArgs) -> CommandResult {
    let env = LogsEnvironment::current();
    args.input.set_clock((!args.follow).then_some(env.now));
    let mut args = args.clone();
    args.take_cluster_context()?;
    args.take_level_condition();

    // Report usage errors before contacting a container engine.
    for (flag, value) in [("--reorder", &args.reorder), ("--retry-for", &args.retry_for)] {
        Interval::parse(value).map_err(|message| usage(format!("{flag}: {message}")))?;
    }
    args.input.engine.check()?;
    let period = args.period(env)?;
    args.to_request(Inputs::default(), period, env).map_err(usage)?;

    let arguments = args.input.arguments(Subject::Deployments);
    let purpose = InputUse {
        extent: args.extent(),
        forwards: args.to.is_some(),
        implies_all: args.follow || args.build_filter().is_some(),
        needs_records: args.is_check(),
        has_events: args.events,
        read_mode: args.read,
        tail: arguments.archives.first().and_then(|_| seek::archive_tail(&args, env, period)),
        excluded_text: args.exclude.clone(),
    };
    let inputs = args.input.resolve(&arguments, period, &purpose)?;
    if let Some(user) = args.user.as_ref().filter(|_| !args.is_piped()) {
        args.full_user = users::full_name(user, &args.input, inputs.clone(), period, Masking::Off)?;
        if args.full_user.is_none() && !args.input.quiet {
            print_notice("no record so far has such a user; `mcpp proxy --user-header` logs users");
        }
    }
    show(&args, inputs, period, env)
}

fn show(args: &LogsArgs, inputs: Inputs, period: Period, env: LogsEnvironment) -> CommandResult {
    let flags = &args.input;
    let host_names = inputs.host_names();
    let waiting = waiting_message(flags.selection.all || flags.inputs.is_empty(), &inputs.targets());
    let request = args.to_request(inputs.clone(), period, env).map_err(usage)?;

    let stop = watch::Sender::new(false);
    let progress = Arc::new(Progress::default());
    let mut read = flags.check(seek::declare_needs(args, env, request))?;
    fail_on::reject_findings(&read.warnings)?;
    if args.shows_event_context() {
        event_context::filter_after_merge(args, env, &mut read.plan);
    } else if args.tail_limit(env).is_some() {
        tail_context::count_only_matches(args, &mut read.plan);
    }
    hosts::name_records(args, host_names, &mut read.plan);
    file_names::name_records(args, &inputs.list, &mut read.plan);

    if args.uses_default_tail(env) && args.follow {
        print_tail_hint(args, env);
    }
    let caught = signals::listen(stop.clone(), INTERRUPTED)?;
    let line = (!args.follow && !flags.quiet).then(|| progress::show(vec![progress.clone()])).flatten();
    let screen =
        (args.follow && !flags.quiet).then(|| follow_status::start(progress.clone(), OUTPUT, waiting));
    let drain_notice = (args.to.is_some() && !flags.quiet).then(|| forward::announce_drain(caught.clone()));
    let last_faults = until::LastFaults::default();
    stop_when_done(args, period, &progress, &stop, &last_faults);

    // Any text may be piped in to be shown or searched. Only these flags depend on its format.
    let needs_format = [&args.level, &flags.where_, &args.fail_on, &flags.since, &flags.until]
        .iter()
        .any(|flag| flag.is_some());
    let explains_input = !flags.quiet && (needs_format || !args.is_piped());
    let options = ReadOptions {
        extent: args.extent(),
        sink_errors: if args.to.is_some() { SinkErrors::Retry } else { SinkErrors::End },
        explains_input,
        progress,
    };
    let has_deployments = read.reads_deployments();
    let result = read.run(options, &stop);
    drop((line, screen, drain_notice));
    let outcome = result.map_err(|error| fail(error_chain(&error)))?;

    if !caught.any() {
        if !flags.quiet && !has_deployments {
            explain_empty_period(&outcome.progress, flags.since.as_deref(), flags.until.as_deref());
        }
        let notes =
            if explains_input && !args.follow { outcome.notes() } else { outcome.doubts_about_check() };
        notes.iter().for_each(|note| print_notice(note));
    }
    if env.terminal && !args.follow {
        explain_output(args, env, &outcome);
    }

    let mut account = outcome.to_final_account(args.ending(&caught));
    // Console output needs no summary after Ctrl-C, but undelivered `--to` events must be reported.
    if !caught.interrupted() || args.to.is_some() {
        report(&outcome.run);
    }
    if account.ending == Ending::Interrupted {
        return Ok(account.exit_code());
    }

    report_holes(&outcome, if flags.quiet { Effect::Doubt } else { Effect::Mention });
    for fault in last_faults.get().into_iter().flatten() {
        print_notice(&format!(
            "{} could not read at the end of the period: {}",
            fault.component, fault.reason
        ));
        account.add(Shortfall::Loss);
    }
    // Only its retry timeout stops a read for `--to`, and the rest of the input is then unread.
    account.add_if(args.to.is_some() && !args.follow && *stop.borrow(), Shortfall::Failure);
    account.has_match = fail_on::has_matched(&outcome.run.branches);
    if args.fail_on.is_some() && !account.has_match {
        stop.send_replace(false);
        let mut obstacles = outcome.gate_obstacles();
        obstacles.extend(UnseenSignal::describe_all(&outcome.unseen_signals(inputs, period, &stop)));
        if args.follow && has_deployments && fail_on::has_followed_nothing(&outcome.progress) {
            obstacles.push("no selected container ran".to_owned());
        }
        report_obstacles("--fail-on", &obstacles, &mut account);
    }
    Ok(account.exit_code())
}

/// Starts the watchers that set `stop` before the end of the input.
fn stop_when_done(
    args: &LogsArgs,
    period: Period,
    progress: &Arc<Progress>,
    stop: &watch::Sender<bool>,
    last_faults: &until::LastFaults,
) {
    if args.to.is_some() && !args.follow {
        forward::stop_after_retry_timeout(&args.retry_for, progress.clone(), stop.clone());
    }
    if args.fail_on.is_some() && args.follow {
        fail_on::stop_on_match(progress.clone(), stop.clone());
    }
    if let Some(end) = args.ends_at(period) {
        until::stop_after(end, progress.clone(), stop.clone(), last_faults.clone());
    }
    // A closed stdout must not cut a `--fail-on` check short.
    if (args.follow || args.is_piped()) && args.writes_to_stdout() && args.fail_on.is_none() {
        stdout_closed::stop_when_closed(stop.clone());
    }
}

fn print_tail_hint(args: &LogsArgs, env: LogsEnvironment) {
    let unit = if args.shows_call_lines(env) {
        "calls at most"
    } else if args.shows_event_context() {
        "matches at most"
    } else {
        "records"
    };
    print_notice(&format!(
        "showing the last {DEFAULT_TAIL} {unit}; use --tail all, --tail N or --since TIME for more"
    ));
}

/// Says why a terminal shows fewer records than its user may expect.
fn explain_output(args: &LogsArgs, env: LogsEnvironment, outcome: &ReadOutcome) {
    let Some((_, counters)) = outcome.run.branches.iter().find(|(name, _)| name == OUTPUT) else { return };
    let read = counters.read.get();
    let has_skipped = outcome.progress.read.ruled_out.get() > 0;
    let shown = counters.delivered.get();
    let has_pattern = args.filter.is_some() || args.grep.is_some();

    if args.uses_default_tail(env) && shown > DEFAULT_TAIL as u64 {
        print_tail_hint(args, env);
    } else if shown == 0 && (read > 0 || has_skipped) && has_pattern && !args.input.quiet {
        let lines = if has_skipped { "the".to_owned() } else { read.to_string() };
        print_notice(&format!(
            "none of {lines} lines matches; patterns are case-sensitive unless they start with (?i)"
        ));
    }
}

/// Quotes text as a string literal for an expression.
fn quoted(text: &str) -> String {
    json!(text).to_string()
}

#[cfg(test)]
mod tests;
