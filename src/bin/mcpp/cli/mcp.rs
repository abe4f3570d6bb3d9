//! `mcpp mcp`: serves the tools, and in the process of a call runs that tool's command.

use std::io::{self, IsTerminal as _};
use std::time::Duration;

use clap::Args;

use super::analyze::{self, AnalyzeArgs, ReportFormat};
use super::inputs::{InputFlags, InputReader};
use super::query::{self, QueryArgs};
use super::run_report::report_gaps;
use super::sessions::{self, SessionsArgs, SessionsFormat};
use super::status::{self, parse_interval};
use super::terminal::ColorFlag;
use super::{CommandError, CommandResult, DONE, USAGE, engine_flags, fail, print, print_notice, usage};
use crate::analyze::baseline::Baseline;
use crate::analyze::folded_records::RecordFolder;
use crate::analyze::query::QueryFormat;
use crate::assistant::question::{Question, SearchQuestion, Selection};
use crate::assistant::server::{is_answering, serve, take_question};
use crate::assistant::server_name::{self, ServerSearch};
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::unix_now;
use mcpp::base::net::tasks;
use mcpp::base::telemetry::error_chain;
use mcpp::base::text::json_yaml::to_json_line;
use mcpp::base::wording::count;
use mcpp::pipeline::expr::fields_of;
use mcpp::read::arguments::Subject;
use mcpp::read::{Period, ReadOptions};

const EXAMPLES: &str = "\
Examples:
  claude mcp add mcpp -- mcpp mcp
  mcpp mcp --project shop
  mcpp mcp /var/log/archive/

An assistant starts this command. Without an input, it reads all deployments. Its tools only read, and mask secrets.";

/// The rows of each table in a report, and of a list of sessions, with which an answer usually fits.
const REPORT_ROWS: u16 = 10;
const SESSION_ROWS: u16 = 40;

/// Arguments of `mcpp mcp`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct McpArgs {
    /// The logs that the assistant may read.
    #[command(flatten)]
    pub input: InputFlags,
    /// End a call after this time.
    #[arg(long, value_name = "TIME", default_value = "50s", value_parser = parse_interval)]
    pub time_limit: Duration,
}

/// Runs `mcpp mcp`.
pub fn run(args: &McpArgs) -> CommandResult {
    let mut input = InputFlags { redact: true, ..args.input.clone() };
    let named = input.arguments(Subject::Deployments);
    if named.has_stdin {
        return Err(usage("standard input carries the protocol; name a file instead of `-`"));
    }
    input.selection.all |= !input.names_recordings(&named) && !input.names_deployments(&named);

    if is_answering() {
        return answer(take_question().map_err(fail)?, &input);
    }

    input.period(unix_now())?;
    if io::stdin().is_terminal() {
        print_notice(
            "waiting for an MCP client; `mcpp help mcp` shows how to add this command to an assistant",
        );
    }
    let runtime = engine_flags::runtime()?;
    let result = tasks::block_on(&runtime, serve(args.time_limit));
    // A read of standard input cannot be interrupted.
    runtime.shutdown_background();
    result.map(|()| DONE).map_err(fail)
}

/// The user's inputs within a call's selection. A call cannot widen their period or their condition.
fn narrow(
    input: &InputFlags,
    selection: &Selection,
    conditions: Vec<String>,
) -> Result<InputFlags, CommandError> {
    let now = unix_now();
    let allowed = input.period(now)?;
    let asked =
        Period::parse(selection.since.as_deref(), selection.until.as_deref(), now, input.named_zone())
            .map_err(usage)?;

    let has_files = input.names_recordings(&input.arguments(Subject::Files));
    let of_server = selection.server.as_ref().map(|name| server_name::to_condition(name, has_files));
    if let Some((name, condition)) = selection.server.as_ref().zip(of_server.as_ref()) {
        check_server(input, name, condition, allowed)?;
        if name.contains('@') {
            print_notice("the answer has the servers of this name on all hosts");
        }
    }
    if input.where_.is_some() {
        print_notice("the user has limited all answers to the records that meet a condition");
    }

    let mut input = input.clone();
    if asked.since > allowed.since {
        input.since.clone_from(&selection.since);
    }
    if asked.until.is_some_and(|until| allowed.until.is_none_or(|allowed| until < allowed)) {
        input.until.clone_from(&selection.until);
    }
    for (flag, own, asked) in
        [("--since", &input.since, &selection.since), ("--until", &input.until, &selection.until)]
    {
        if let Some(text) = own
            && own != asked
        {
            print_notice(&format!("the user has limited all answers with {flag} {text}"));
        }
    }

    let all = input.where_.take().into_iter().chain(of_server).chain(conditions);
    input.where_ =
        all.map(|condition| format!("({condition})")).reduce(|first, next| format!("{first} and {next}"));
    Ok(input)
}

/// Reads until a record of the server appears, because an empty answer about a misspelt one would look healthy.
fn check_server(input: &InputFlags, name: &str, condition: &str, period: Period) -> Result<(), CommandError> {
    let input = InputFlags { quiet: true, ..input.clone() };
    let inputs = input.resolve_for_report(&input.arguments(Subject::Files), period)?;
    let search = ServerSearch::new(name, condition).map_err(usage)?;
    let request = input
        .to_request(inputs, "servers", period)
        .reads_fields(fields_of(condition))
        .without_warnings()
        .reduce(search.clone());
    request.check()?.run(ReadOptions::default(), search.stop()).map_err(|error| fail(error_chain(&error)))?;
    search.finish().map_err(usage)
}

fn answer(question: Question, input: &InputFlags) -> CommandResult {
    let zone = input.shown_zone().unwrap_or(DefaultZone::Fixed(0));
    print_notice(&format!("It is now {} {zone}.", zone.show(unix_now()).format("%Y-%m-%d %H:%M")));

    match question {
        Question::Status(_) => present_state(input),
        Question::Report(asked) => {
            let baseline = asked.compare.map(|text| baseline(text, input)).transpose()?;
            report(narrow(input, &asked.selection, Vec::new())?, baseline, asked.top.unwrap_or(REPORT_ROWS))
        }
        Question::SearchLogs(asked) => search(&asked, input),
        Question::Query(asked) => {
            let input = narrow(input, &asked.selection, Vec::new())?;
            if asked.query.contains("tool.") {
                print_notice(
                    "A server may not log its tool calls, and then counts none; `report` says which do.",
                );
            }
            let args = QueryArgs { query: asked.query, format: QueryFormat::Json, input };
            let (code, outcome) = query::run_with_outcome(&args)?;
            // A notice has named the nearest field.
            Ok(if outcome.unknown_fields().is_empty() { code } else { USAGE })
        }
        Question::Sessions(asked) if asked.id.is_some() && asked.failed == Some(true) => {
            Err(usage("--failed selects from the list, and --id shows all calls of a session; omit one"))
        }
        Question::Sessions(asked) => sessions::run(&SessionsArgs {
            input: narrow(input, &asked.selection, Vec::new())?,
            failed: asked.failed.unwrap_or(false),
            user: asked.user,
            id: asked.id,
            format: SessionsFormat::Text,
            top: asked.top.unwrap_or(SESSION_ROWS).clamp(1, 10_000),
            color: ColorFlag::Never,
        }),
    }
}

fn present_state(input: &InputFlags) -> CommandResult {
    let arguments = input.arguments(Subject::Files);
    // A state quotes the latest lines, whatever a flag selects.
    let is_limited = input.where_.is_some() || input.since.is_some() || input.until.is_some();
    if !input.names_deployments(&arguments) || is_limited {
        print_notice(
            "the inputs are recorded logs or a part of logs, so the present state is unknown; this is their report",
        );
        return report(narrow(input, &Selection::default(), Vec::new())?, None, REPORT_ROWS);
    }

    if input.names_recordings(&arguments) {
        print_notice("the recorded logs among the inputs have no present state; ask `report` about them");
    }
    status::print_lines(arguments.targets, input)
}

/// Reads `compare`, which must be a period of the same inputs.
fn baseline(text: String, input: &InputFlags) -> Result<(String, Baseline), CommandError> {
    if input.since.is_some() || input.until.is_some() {
        return Err(usage(
            "--compare would read outside the period that the user has allowed; ask for two reports instead",
        ));
    }
    let baseline = Baseline::parse_period(&text, unix_now(), input.named_zone())
        .map_err(|cause| usage(format!("--compare: {cause}")))?;
    let baseline = baseline.ok_or_else(|| {
        usage("--compare: write yesterday, a duration such as 7d, or two times as FROM..TO")
    })?;
    Ok((text, baseline))
}

fn report(input: InputFlags, baseline: Option<(String, Baseline)>, top: u16) -> CommandResult {
    let (compare, baseline) = baseline.unzip();
    let (format, color, top) = (ReportFormat::Text, ColorFlag::Never, usize::from(top.max(1)));
    analyze::run_against(
        &AnalyzeArgs { input, compare, assert: None, format, top, output: None, color },
        baseline,
    )
}

fn search(asked: &SearchQuestion, input: &InputFlags) -> CommandResult {
    let input = narrow(input, &asked.selection, asked.to_conditions().map_err(usage)?)?;
    let period = input.period(unix_now())?;
    let inputs = input.resolve_for_report(&input.arguments(Subject::Files), period)?;
    let folder = RecordFolder::default();
    let request = input.to_request(inputs, "search", period).within(period).reduce(folder.clone());
    let (outcome, account) = InputReader::new()?.read(&input, input.check(request)?)?;

    let groups = folder.take();
    if groups.has_dropped {
        print_notice(
            "too many records differ, so the earliest groups are dropped, and a count may be too low",
        );
    }
    let (records, rows) = (groups.records, groups.into_rows());
    print_notice(&format!("{} in {}", count(records, "record"), count(rows.len() as u64, "group")));
    report_gaps(&outcome);
    Ok(print(&String::from_iter(rows.iter().map(|row| to_json_line(row) + "\n"))).max(account.exit_code()))
}
