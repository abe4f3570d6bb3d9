//! `mcpp query`: answers a query about files, standard input or deployments.

use std::io;

use clap::Args;

use super::inputs::{InputFlags, InputReader};
use super::logs::stdout_closed::stop_when_closed;
use super::terminal::terminal_width;
use super::{CommandError, CommandResult, USAGE, diagnostics, fail, print_notice};
use crate::analyze::query::{Query, QueryError, QueryFormat};
use mcpp::base::event::unix_now;
use mcpp::pipeline::engine::exit_code::Ending;
use mcpp::pipeline::stages::watch::remove_guesses;
use mcpp::read::arguments::Subject;
use mcpp::read::{Masking, ReadOutcome};

const EXAMPLES: &str = "\
Steps, joined by |:
  where CONDITION             set NAME = VALUE, …       fields VALUE [as NAME], …
  stats FUNCTION(…), … [by VALUE|DURATION, …]           top N VALUE, …
  sort VALUE [desc], …        head N                    unnest LIST [as NAME]
Functions of stats: count rate sum avg stddev min max first last list distinct median p95 (any percentile) top5 (any N)

Examples:
  mcpp query 'stats count() by level' export.ndjson
  mcpp query 'where level >= ERROR | stats count() by 1h' logs/ --format bars
  mcpp query 'stats p95(tool.duration) by tool.name | sort p95 desc | head 10' --all --since 1h
  mcpp query 'where exists(tool.error) | top 10 pattern' github --format csv";

/// Arguments of `mcpp query`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct QueryArgs {
    /// The steps to run, in quotes.
    #[arg(value_name = "QUERY")]
    pub query: String,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: QueryFormat,
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
}

/// Runs `mcpp query`.
pub fn run(args: &QueryArgs) -> CommandResult {
    run_with_outcome(args).map(|(code, _)| code)
}

/// Like [`run`], and also returns the outcome of the read.
pub(super) fn run_with_outcome(args: &QueryArgs) -> Result<(u8, ReadOutcome), CommandError> {
    args.input.set_clock(Some(unix_now()));
    let (query, mut report) = Query::parse(&args.query, args.format, args.input.shown_zone());
    if let Some(query) = &query {
        remove_guesses(&mut report, query.record_fields());
    }
    diagnostics::print_report(&report);
    let query = query.ok_or_else(|| CommandError::reported(USAGE))?.exported_in(args.input.zone);
    let arguments = args.input.arguments(Subject::Files);
    // A pipe may never end.
    let query = if arguments.has_stdin && arguments.patterns.is_empty() && arguments.targets.is_empty() {
        query
    } else {
        query.in_time_order()
    };
    let period = args.input.period(unix_now())?;
    let inputs = args.input.resolve_for_report(&arguments, period)?;
    let request = args.input.to_request(inputs, "query", period).masking(Masking::Off);
    let request = query.declare_needs(request).with_calls_if_asked();

    let reader = InputReader::new()?;
    stop_when_closed(reader.stop.clone());
    let run = query.start(period, Box::new(io::stdout()), terminal_width(), reader.stop.clone());
    let (outcome, account) = reader.read(&args.input, args.input.check(run.attach(request))?)?;

    match run.print_result() {
        Ok(notes) => notes.to_texts().for_each(|note| print_notice(&note)),
        Err(QueryError::Write(error)) if error.kind() == io::ErrorKind::BrokenPipe => {
            return Ok((account.exit_code(), outcome));
        }
        Err(error) => return Err(fail(error)),
    }
    super::run_report::report_gaps(&outcome);
    if account.ending == Ending::Interrupted {
        print_notice("interrupted: the result is partial");
    } else if !account.is_whole() {
        print_notice("the result is partial: not all of the input was read");
    }
    Ok((account.exit_code(), outcome))
}
