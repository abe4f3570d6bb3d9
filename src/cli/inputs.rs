//! The logs that `analyze` and `query` read: files, directories, standard input and deployments, to their current end.

use std::io::IsTerminal;
use std::sync::Arc;

use clap::Args;
use serde_json::{Map, Value, json};
use tokio::sync::watch;

use super::deployments::engines::EngineSetFlags;
use super::deployments::selection::SelectionFlags;
use super::input_paths::{is_path, to_pattern};
use super::logs::{LogsArgs, LogsEnvironment};
use super::run_report::{explain_empty_period, explain_input, report};
use super::{
    CommandError, DONE, FAILED, INTERRUPTED, USAGE, archives, check, desktop, fail, progress, signals, usage,
};
use crate::engine::input_watch::InputWatch;
use crate::engine::{self, EngineOptions};
use crate::event::Nanos;
use crate::event::time_resolution::DefaultZone;
use crate::reading::request::{LogReadError, LogRequest, Period};
use crate::reading::s3::Download;
use crate::telemetry::{Progress, error_chain};

/// Flags that select recorded logs.
#[derive(Clone, Debug, Default, Args)]
pub struct InputFlags {
    /// Files, directories, quoted globs, s3://BUCKET/PREFIX, deployment names or templates. `-` reads standard input.
    #[arg(value_name = "FILE|DIR|NAME|-")]
    pub inputs: Vec<String>,
    /// Read the logs of Claude Desktop, Claude Code, Cursor and VS Code on this computer.
    #[arg(long, conflicts_with = "name")]
    pub desktop: bool,
    /// Deployment selection.
    #[command(flatten)]
    pub selection: SelectionFlags,
    /// Container engine selection.
    #[command(flatten)]
    pub engine: EngineSetFlags,
    /// Read records since this time: 5m, 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME")]
    pub since: Option<String>,
    /// Read records up to this time.
    #[arg(long, value_name = "TIME")]
    pub until: Option<String>,
    /// Read --since and --until, and show times, in UTC instead of local time.
    #[arg(long)]
    pub utc: bool,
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
    /// Show times in this time zone, and start days there instead of in UTC: local, +02:00, Europe/Berlin.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true, value_parser = parse_zone)]
    pub zone: Option<DefaultZone>,
    /// Parse on this many threads. Default: one per core.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: Option<u16>,
    /// Suppress the progress bar.
    #[arg(long, short)]
    pub quiet: bool,
}

fn parse_zone(text: &str) -> Result<DefaultZone, &'static str> {
    DefaultZone::parse(text).ok_or("unknown time zone; write local, +02:00 or a name such as Europe/Berlin")
}

impl InputFlags {
    /// The period of `--since` and `--until`.
    pub(super) fn period(&self, now: Nanos) -> Result<Period, CommandError> {
        self.to_logs_args()
            .to_period(LogsEnvironment { now, terminal: false })
            .map_err(|message| usage(&message))?;
        Ok(self.to_logs_args().bounds(now))
    }

    /// The zone of the times that people read: that of `--zone`, or else the one in which `--since` is read.
    pub(super) fn shown_zone(&self) -> Option<DefaultZone> {
        self.zone.or_else(|| (!self.utc).then(DefaultZone::local))
    }

    /// Whether containers are read.
    pub(super) fn reads_deployments(&self) -> bool {
        !self.selection.is_empty()
            || self.inputs.iter().any(|input| input != "-" && !is_path(input, self.engine.kind.is_cluster()))
    }

    /// Whether standard input is read: if it is named, or is a pipe or file and nothing else is named.
    pub(super) fn reads_stdin(&self) -> bool {
        let is_default = self.inputs.is_empty() && !self.desktop && !self.reads_deployments();
        self.inputs.iter().any(|input| input == "-") || is_default && !std::io::stdin().is_terminal()
    }

    /// The inputs as the user has named them.
    pub(super) fn describe(&self) -> String {
        let named = self
            .inputs
            .iter()
            .chain(&self.selection.label)
            .chain(&self.selection.project)
            .filter(|input| *input != "-");
        let others = [
            (self.selection.all, "all deployments"),
            (self.desktop, "desktop clients"),
            (self.reads_stdin(), "standard input"),
        ];
        let others = others.into_iter().filter_map(|(is_read, name)| is_read.then_some(name));
        Vec::from_iter(named.map(String::as_str).chain(others)).join(", ")
    }

    /// Flags that read all of another path in the same way.
    pub(super) fn for_other_file(&self, path: String) -> InputFlags {
        InputFlags {
            inputs: vec![path],
            desktop: false,
            selection: SelectionFlags::default(),
            since: None,
            until: None,
            ..self.clone()
        }
    }

    /// The flags of `mcpp logs` that apply to every input.
    fn to_logs_args(&self) -> LogsArgs {
        LogsArgs {
            since: self.since.clone(),
            until: self.until.clone(),
            utc: self.utc,
            name: self.name.clone(),
            timezone: self.timezone.clone(),
            date_order: self.date_order.clone(),
            no_unwrap: self.no_unwrap,
            desktop: self.desktop,
            ..LogsArgs::default()
        }
    }

    /// Resolves the inputs. The request has no period; `period` only spares reading logs and objects outside it.
    pub(super) fn request(&self, command: &'static str, period: Period) -> Result<Inputs, CommandError> {
        let named = self.inputs.iter().filter(|input| *input != "-");
        let (mut paths, targets): (Vec<_>, Vec<_>) =
            named.cloned().partition(|input| is_path(input, self.engine.kind.is_cluster()));
        let mut args = LogsArgs {
            targets,
            selection: self.selection.clone(),
            engine: self.engine.clone(),
            events: true,
            strict: true,
            ..self.to_logs_args()
        };
        let mut sources = Map::new();
        if self.reads_deployments() {
            sources = args.resolve_deployments(period.since)?;
        }
        let mut settings = self.name.as_ref().map_or(json!({}), |name| json!({ "deployment": name }));
        if self.reads_stdin() {
            sources.insert("stdin".to_owned(), json!({ "stdin": settings }));
        }
        let download = archives::fetch(&mut paths, period, self.quiet)?;
        let of_clients = self.desktop.then(desktop::find_logs).transpose()?.unwrap_or_default();
        paths.extend(of_clients.patterns.clone());
        if !paths.is_empty() {
            args.file = paths.iter().map(|path| to_pattern(path)).collect();
            settings["paths"] = json!(args.file);
            sources.insert("files".to_owned(), json!({ "file": settings }));
        }
        if sources.is_empty() {
            return Err(usage("nothing to read; name a file, a directory or a deployment, or use --all"));
        }
        let mut request = LogRequest::from_sources(command, Value::Object(sources), args.parse_settings())
            .stages(desktop::to_stages(&of_clients, false));
        args.add_flag_sources(request.flags());
        Ok(Inputs {
            request,
            fields: Vec::new(),
            lacks_engine: !args.skipped_engines.is_empty(),
            _download: download,
        })
    }
}

/// Resolved inputs.
pub(super) struct Inputs {
    /// The pipeline, to which the command adds its stages and sinks.
    pub(super) request: LogRequest,
    /// The fields of records that the command reads.
    pub(super) fields: Vec<String>,
    /// Whether one of several container engines is unreachable.
    lacks_engine: bool,
    /// Keeps the files of archives until they are read.
    _download: Option<Download>,
}

/// How reading ended.
#[derive(Clone, Debug)]
pub(super) struct ReadOutcome {
    /// The logs whose format was not understood.
    pub(super) unknown_logs: Vec<String>,
    /// [`DONE`]; [`FAILED`] if an input was not read to its end; or [`INTERRUPTED`].
    pub(super) code: u8,
    /// The gaps that the readers found.
    pub(super) gaps: u64,
    /// Whether an export is known to lack records.
    pub(super) is_incomplete: bool,
}

/// Reads inputs with a progress bar. The first Ctrl-C ends the reading, and the second the process.
pub(super) struct InputReader {
    /// Ends the reading early.
    pub(super) stop: watch::Sender<bool>,
    caught: signals::CaughtSignal,
    flags: InputFlags,
}

impl InputReader {
    /// Starts to listen for signals.
    pub(super) fn new(flags: &InputFlags) -> Result<InputReader, CommandError> {
        let stop = watch::Sender::new(false);
        Ok(InputReader { caught: signals::listen(stop.clone(), INTERRUPTED)?, stop, flags: flags.clone() })
    }

    /// Runs the request to the end of its inputs. An invalid flag fails before anything is read.
    pub(super) fn read(&self, inputs: Inputs) -> Result<ReadOutcome, CommandError> {
        let (mut plan, warnings) = inputs.request.into_plan().map_err(|error| match error {
            LogReadError::Invalid(findings) => {
                check::print_report(&findings);
                CommandError::reported(USAGE)
            }
            other => fail(&error_chain(&other)),
        })?;
        check::print_report(&warnings);
        plan.run.lanes = self.flags.threads.map(usize::from);
        let progress = Arc::new(Progress::default());
        let bar = (!self.flags.quiet).then(|| progress::show(vec![progress.clone()]));
        let watch = Arc::new(InputWatch::new(&inputs.fields));
        let options = EngineOptions {
            exports: self.flags.to_logs_args().export_options(),
            input_watch: Some(watch.clone()),
            once: true,
            fail_fast: true,
            splits_exports: true,
            progress: progress.clone(),
            ..EngineOptions::default()
        };
        let result = engine::run(plan, options, &self.stop);
        drop(bar);
        let outcome = result.map_err(|error| fail(&error_chain(&error)))?;
        if !self.caught.any() && !self.flags.reads_deployments() {
            explain_empty_period(&progress, self.flags.since.as_deref(), self.flags.until.as_deref());
        }
        let code = match self.caught.any() {
            true => INTERRUPTED,
            false if report(&outcome) != DONE || outcome.unreadable > 0 || inputs.lacks_engine => FAILED,
            false => DONE,
        };
        if code == FAILED && progress.records.get() == 0 {
            // A result would show an unknown count as 0.
            return Err(CommandError::reported(FAILED));
        }
        Ok(ReadOutcome {
            unknown_logs: explain_input(&watch, &progress),
            code,
            gaps: progress.read.gaps.get(),
            is_incomplete: progress.incomplete_exports.get() > 0,
        })
    }
}
