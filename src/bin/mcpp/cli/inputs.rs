//! The flags that every reading command shares: its inputs, period, zones, condition and masking.

use std::io::IsTerminal;
use std::sync::Arc;

use clap::{Arg, Args, ValueEnum};
use tokio::sync::watch;

use super::deployments::engines::EngineSetFlags;
use super::deployments::selection::SelectionFlags;
use super::engine_flags::BackendFlags;
use super::run_report::{explain_empty_period, report, report_holes};
use super::{CommandError, INTERRUPTED, diagnostics, fail, print_notice, progress, signals, usage};
use mcpp::base::config::units::is_time_without_zone;
use mcpp::base::event::envelope::EnvelopeFields;
use mcpp::base::event::log_zone::assume_local_times;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::{HOUR, MINUTE, Nanos};
use mcpp::base::lexer::encoding::TextEncoding;
use mcpp::base::telemetry::{Progress, error_chain};
use mcpp::mcp::desktop::{DesktopClient, DesktopLogs, UserFolders};
use mcpp::pipeline::engine::Extent;
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount};
use mcpp::pipeline::expr;
use mcpp::pipeline::sources::shared::backlog_limit::TailLimit;
use mcpp::read::arguments::{Arguments, Subject};
use mcpp::read::inputs::{Input, Inputs, LineOptions};
use mcpp::read::s3::ObjectNeed;
use mcpp::read::{Effect, LogRequest, Period, PlannedRead, ReadOptions, ReadOutcome};

mod archives;
pub(super) mod targets;
pub(super) mod users;

/// Flags that select logs.
#[derive(Clone, Debug, Default, Args)]
pub struct InputFlags {
    /// Deployments, files, directories, quoted globs or s3://BUCKET/PREFIX; `-` reads standard input. A deployment is
    /// a name, pattern, id, template, group or Compose service.
    #[arg(value_name = "INPUT")]
    pub inputs: Vec<String>,
    /// Read these inputs as files: text, NDJSON, container engine logs, exports of log services, zip or tar, also
    /// compressed.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    pub file: Vec<String>,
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
    /// Read only records that match this expression, such as "level >= WARN and tool.duration > 1s".
    #[arg(long = "where", value_name = "EXPR")]
    pub where_: Option<String>,
    /// Mask API keys, tokens and passwords with `*`, like the stage `redact: {}`. Conditions see the masked text.
    #[arg(long)]
    pub redact: bool,
    /// The same as --zone UTC.
    #[arg(long)]
    pub utc: bool,
    /// How lines are read.
    #[command(flatten)]
    pub lines: LineFlags,
    /// Use this time zone instead of the local one, for the times that you give and that are shown: +02:00, Europe/Berlin.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true, value_parser = parse_zone)]
    pub zone: Option<DefaultZone>,
    /// Parse on this many threads. Default: one per core.
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=1024))]
    pub threads: Option<u16>,
    /// Suppress the progress bar, the status line and notices about deployments.
    #[arg(long, short)]
    pub quiet: bool,
}

/// Flags that decide how the lines of all inputs are read.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub struct LineFlags {
    /// Use this deployment name for lines that have none.
    #[arg(long = "as", value_name = "NAME")]
    pub name: Option<String>,
    /// Assume this time zone for timestamps without one: UTC, +02:00, Europe/Berlin.
    #[arg(long, value_name = "ZONE", allow_hyphen_values = true)]
    pub timezone: Option<String>,
    /// Read dates such as 03/04/2026 in this order of day, month and year.
    #[arg(long, value_name = "ORDER", value_parser = ["dmy", "mdy", "ymd"], hide_short_help = true)]
    pub date_order: Option<String>,
    /// Read files and standard input without a byte order mark in this encoding: windows-1252, shift_jis, utf-16le.
    #[arg(long, value_name = "NAME", value_parser = TextEncoding::parse, hide_short_help = true)]
    pub encoding: Option<TextEncoding>,
    /// Read the records of a shipper or a log service as they are, instead of the lines in them.
    #[arg(long, hide_short_help = true)]
    pub no_unwrap: bool,
    /// Parse every line, instead of searching for the parts of long logs and archives that can be selected.
    #[arg(long, hide_short_help = true)]
    pub no_seek: bool,
    /// Read each record's log line or message from this field or column, instead of the one that its content suggests.
    #[arg(long, value_name = "NAME", hide_short_help = true, conflicts_with = "no_unwrap")]
    pub message_field: Option<String>,
    /// Read each record's time from this field or column, instead of the one that its content suggests.
    #[arg(long, value_name = "NAME", hide_short_help = true, conflicts_with = "no_unwrap")]
    pub time_field: Option<String>,
    /// Read each record's level from this field or column, instead of the one that its content suggests.
    #[arg(long, value_name = "NAME", hide_short_help = true, conflicts_with = "no_unwrap")]
    pub level_field: Option<String>,
    /// Read the name of each record's server from this field or column, instead of the one that its content suggests.
    #[arg(long, value_name = "NAME", hide_short_help = true, conflicts_with = "no_unwrap")]
    pub server_field: Option<String>,
}

fn parse_zone(text: &str) -> Result<DefaultZone, &'static str> {
    DefaultZone::parse(text).ok_or("unknown time zone; write local, +02:00 or a name such as Europe/Berlin")
}

/// Adapts the help of `--host` to a command that reads one backend.
pub(super) fn one_host(arg: Arg) -> Arg {
    arg.help(
        "Container engine address: unix:///path, tcp://host:port, https://host:port or ssh://user@host. Default: DOCKER_HOST, the \
         Docker context, CONTAINER_HOST, then the usual Docker and Podman sockets",
    )
}

/// A command's needs that affect its inputs.
pub(super) struct InputUse {
    pub(super) extent: Extent,
    /// Whether the records leave this machine, so that only named or labelled containers may be read.
    pub(super) forwards: bool,
    /// Whether the flags ask for records although they select no deployment, which then means `--all`.
    pub(super) implies_all: bool,
    /// Whether an empty selection is a failure. A check or a report that has read nothing must not pass.
    pub(super) needs_records: bool,
    /// Whether containers' starts and exits are records.
    pub(super) has_events: bool,
    /// The `read` setting of a `docker` source.
    pub(super) read_mode: ReadMode,
    /// Set if only the last events of an archive in S3 are needed.
    pub(super) tail: Option<TailLimit>,
    /// The pattern of `--exclude`, which users may take for a container's name.
    pub(super) excluded_text: Option<String>,
}

impl InputUse {
    /// The needs of a command that reduces logs to a result.
    pub(super) const REPORT: InputUse = InputUse {
        extent: Extent::ToEnd,
        forwards: false,
        implies_all: false,
        needs_records: true,
        has_events: true,
        read_mode: ReadMode::Auto,
        tail: None,
        excluded_text: None,
    };
}

/// How container logs are read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum ReadMode {
    /// From log files if possible, else through the API.
    #[default]
    Auto,
    /// From log files.
    File,
    /// Through the container engine's API.
    Api,
}

impl InputFlags {
    /// Sorts the arguments. A command about files reads a pipe or a redirected file if nothing is named.
    pub(super) fn arguments(&self, subject: Subject) -> Arguments {
        let mut arguments =
            Arguments::classify(&self.inputs, &self.file, subject, self.engine.kind.is_cluster());
        let is_unnamed = !self.names_recordings(&arguments) && !self.names_deployments(&arguments);
        arguments.has_stdin |= subject == Subject::Files && is_unnamed && !std::io::stdin().is_terminal();
        arguments
    }

    /// Whether containers are read.
    pub(super) fn names_deployments(&self, arguments: &Arguments) -> bool {
        !self.selection.is_empty() || !arguments.targets.is_empty()
    }

    /// Whether anything but containers is read.
    pub(super) fn names_recordings(&self, arguments: &Arguments) -> bool {
        self.desktop || arguments.has_recordings()
    }

    /// The period of `--since` and `--until`. Says so if one of them is ambiguous.
    pub(super) fn period(&self, now: Nanos) -> Result<Period, CommandError> {
        let period = Period::parse(self.since.as_deref(), self.until.as_deref(), now, self.named_zone());
        let period = period.map_err(usage)?;

        let own = self.named_zone().unwrap_or_else(DefaultZone::local);
        for (flag, text, time) in
            [("--since", &self.since, period.since), ("--until", &self.until, period.until)]
        {
            let is_repeated = |time: Nanos| {
                [-HOUR, -HOUR / 2, HOUR / 2, HOUR]
                    .iter()
                    .any(|shift| own.to_local(time.saturating_add(*shift)) == own.to_local(time))
            };
            if let (Some(text), Some(time)) = (text, time)
                && is_time_without_zone(text)
                && is_repeated(time)
            {
                let offset = own.show(time).format("%:z");
                print_notice(&format!(
                    "a clock change repeats {flag} {text}, which is read as {offset}; an offset after a date and time overrides that"
                ));
            }
        }
        Ok(period)
    }

    /// The zone that a flag names.
    pub(super) fn named_zone(&self) -> Option<DefaultZone> {
        self.zone.or(self.utc.then_some(DefaultZone::Fixed(0)))
    }

    /// Gives the command's expressions its zone, and the value of `now()`.
    pub(super) fn set_clock(&self, now: Option<Nanos>) {
        expr::set_zone(self.named_zone().unwrap_or_else(DefaultZone::local));
        now.inspect(|now| expr::set_now(*now));
    }

    /// The command's zone, in which `--since` is read and times are shown. `None` is UTC.
    pub(super) fn shown_zone(&self) -> Option<DefaultZone> {
        self.zone.or_else(|| (!self.utc).then(DefaultZone::local))
    }

    /// The inputs as the user has named them.
    pub(super) fn describe(&self, arguments: &Arguments) -> String {
        let named =
            self.inputs.iter().chain(&self.file).chain(&self.selection.label).chain(&self.selection.project);
        let others = [
            (self.selection.all, "all deployments"),
            (self.desktop, "desktop clients"),
            (arguments.has_stdin, "standard input"),
        ];
        let others = others.into_iter().filter_map(|(is_read, name)| is_read.then_some(name));
        Vec::from_iter(named.map(String::as_str).filter(|input| *input != "-").chain(others)).join(", ")
    }

    /// Flags that read all of another path in the same way.
    pub(super) fn for_other_file(&self, path: String) -> InputFlags {
        InputFlags {
            inputs: vec![path],
            file: Vec::new(),
            desktop: false,
            selection: SelectionFlags::default(),
            since: None,
            until: None,
            ..self.clone()
        }
    }

    /// The backend of a command that reads only one.
    pub(super) fn one_backend(&self) -> Result<BackendFlags, CommandError> {
        match &self.engine.host[..] {
            [_, _, ..] => Err(usage("this command reads one container engine; give --host once")),
            host => Ok(BackendFlags { host: host.first().cloned(), kind: self.engine.kind.clone() }),
        }
    }

    pub(super) fn line_options(&self) -> LineOptions {
        LineOptions {
            name: self.lines.name.clone(),
            timezone: self.lines.timezone.clone(),
            date_order: self.lines.date_order.clone(),
            encoding: self.lines.encoding,
            keeps_envelopes: self.lines.no_unwrap,
            fields: EnvelopeFields {
                line: self.lines.message_field.clone(),
                time: self.lines.time_field.clone(),
                level: self.lines.level_field.clone(),
                server: self.lines.server_field.clone(),
            },
            masks_secrets: self.redact,
            reads_everything: self.lines.no_seek,
        }
    }

    /// Finds the deployments and desktop logs, and downloads the archives of `period`. If nothing is named, the error
    /// lists the deployments.
    pub(super) fn resolve(
        &self,
        arguments: &Arguments,
        period: Period,
        purpose: &InputUse,
    ) -> Result<Inputs, CommandError> {
        if purpose.extent == Extent::Follow && !arguments.archives.is_empty() {
            return Err(usage("an archive in S3 cannot be followed; remove --follow"));
        }

        let mut list = Vec::new();
        if self.names_deployments(arguments) || !self.names_recordings(arguments) {
            list = targets::resolve(self, &arguments.targets, purpose)?;
        } else if !self.engine.kind.exclude_container.is_empty() {
            print_notice("--exclude-container does not apply to files; use --where 'deployment != \"NAME\"'");
        }
        list.extend(self.resolve_recordings(arguments, period, purpose)?);
        Ok(Inputs { list, lines: self.line_options() })
    }

    fn resolve_recordings(
        &self,
        arguments: &Arguments,
        period: Period,
        purpose: &InputUse,
    ) -> Result<Vec<Input>, CommandError> {
        assume_local_times();
        let mut list = Vec::from_iter(arguments.patterns.iter().cloned().map(Input::Files));
        list.extend(arguments.has_stdin.then_some(Input::Stdin));
        if self.desktop {
            list.push(Input::Desktop(find_desktop_logs()?));
        }
        if !arguments.archives.is_empty() {
            let need = ObjectNeed { period, tail: purpose.tail.as_ref() };
            list.push(Input::Archive(archives::fetch(&arguments.archives, need, self.quiet)?.into()));
        }
        Ok(list)
    }

    /// Like [`InputFlags::to_request`], for the inputs that are named.
    pub(super) fn request(
        &self,
        command: &'static str,
        arguments: &Arguments,
        period: Period,
    ) -> Result<LogRequest, CommandError> {
        Ok(self.to_request(self.resolve_for_report(arguments, period)?, command, period))
    }

    /// Resolves the inputs of a command that reduces logs to a result.
    pub(super) fn resolve_for_report(
        &self,
        arguments: &Arguments,
        period: Period,
    ) -> Result<Inputs, CommandError> {
        if !self.names_recordings(arguments) && !self.names_deployments(arguments) {
            return Err(usage("nothing to read; name a file, a directory or a deployment, or use --all"));
        }
        self.resolve(arguments, period, &InputUse::REPORT)
    }

    /// Requests the records that match `--where`, to the current end of the inputs. The request has no period;
    /// `period` only spares reading logs and objects outside it.
    pub(super) fn to_request(&self, inputs: Inputs, command: &'static str, period: Period) -> LogRequest {
        // A command's default period reaches back as far as the logs do.
        let asked = Period { since: period.since.filter(|_| self.since.is_some()), ..period };
        // A private key that has begun before the period is masked only if its first line is read.
        let lead = if self.redact { MINUTE } else { 0 };
        let period = Period { since: period.since.map(|since| since.saturating_sub(lead)), ..period };
        let mut request = inputs.into_request(command, period.since, Extent::ToEnd);
        self.engine.host.iter().for_each(|host| request.flags().add("--host", host));
        request.covering(asked).summarising().needs_period(period).matching(self.where_.as_deref())
    }

    /// Checks a request and prints its warnings. An invalid flag fails here, before anything is read.
    pub(super) fn check(&self, request: LogRequest) -> Result<PlannedRead, CommandError> {
        let mut read = request.check()?;
        diagnostics::print_report(&read.certain_warnings());
        read.plan.run.lanes = self.threads.map(usize::from).or(read.plan.run.lanes);
        Ok(read)
    }
}

fn find_desktop_logs() -> Result<DesktopLogs, CommandError> {
    let logs = UserFolders::current().logs();
    if logs.patterns.is_empty() {
        let clients = DesktopClient::NAMES;
        return Err(fail(format!("no logs of {clients} in this user's folders; name the files instead")));
    }
    Ok(logs)
}

/// Reads to the end with a progress bar, and prints the reasons why the result may be incomplete. The first Ctrl-C ends the
/// reading, and the second the process.
pub(super) struct InputReader {
    /// Ends the reading early.
    pub(super) stop: watch::Sender<bool>,
    caught: signals::CaughtSignal,
}

impl InputReader {
    /// Starts to listen for signals.
    pub(super) fn new() -> Result<InputReader, CommandError> {
        let stop = watch::Sender::new(false);
        Ok(InputReader { caught: signals::listen(stop.clone(), INTERRUPTED)?, stop })
    }

    /// The ending of the reads so far.
    pub(super) fn ending(&self) -> Ending {
        if self.caught.any() { Ending::Interrupted } else { Ending::Finished }
    }

    /// Runs a read of the inputs in `flags`. Fails if it is not whole and has no record, because its result would
    /// show unknown counts as 0.
    pub(super) fn read(
        &self,
        flags: &InputFlags,
        read: PlannedRead,
    ) -> Result<(ReadOutcome, FinalAccount), CommandError> {
        let has_deployments = read.reads_deployments();
        let progress = Arc::new(Progress::default());
        let bar = (!flags.quiet).then(|| progress::show(vec![progress.clone()]));
        let result =
            read.run(ReadOptions { explains_input: true, progress, ..ReadOptions::default() }, &self.stop);
        drop(bar);
        let outcome = result.map_err(|error| fail(error_chain(&error)))?;

        let account = outcome.to_final_account(self.ending());
        if account.ending == Ending::Finished {
            if !has_deployments {
                explain_empty_period(&outcome.progress, flags.since.as_deref(), flags.until.as_deref());
            }
            report(&outcome.run);
            report_holes(&outcome, Effect::Mention);
            if !account.is_whole() && outcome.is_empty() {
                return Err(CommandError::reported(account.exit_code()));
            }
        }

        outcome.notes().iter().for_each(|note| print_notice(note));
        Ok((outcome, account))
    }
}
