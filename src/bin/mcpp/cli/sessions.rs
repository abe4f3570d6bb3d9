//! `mcpp sessions`: lists the sessions in logs, or shows the calls of one.

use std::io;
use std::os::unix::fs::FileTypeExt as _;

use clap::builder::NonEmptyStringValueParser;
use clap::{Args, ValueEnum};
use tempfile::NamedTempFile;

use super::inputs::{InputFlags, InputReader, users};
use super::run_report::report_gaps;
use super::terminal::{ColorFlag, has_colour, terminal_width};
use super::{CommandError, CommandResult, DONE, fail, print_data, print_notice, print_painted};
use crate::analyze::sessions::evidence::EvidenceCollector;
use crate::analyze::sessions::{SessionCollector, SessionCounts, SessionFilter, SessionSelector, text};
use crate::analyze::text::TextStyle;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::unix_now;
use mcpp::base::masking::own_secrets::OwnSecrets;
use mcpp::base::wording::{count, grouped};
use mcpp::pipeline::engine::exit_code::{Ending, Shortfall};
use mcpp::read::Masking;
use mcpp::read::Period;
use mcpp::read::arguments::Subject;

const EXAMPLES: &str = "\
Examples:
  mcpp sessions --since 14:00 --failed
  mcpp sessions --id 59ee1e70
  mcpp sessions calls.log --user alice --format json

Without an input, it reads all deployments. `mcpp wrap` and `mcpp proxy` log all that it shows.";

/// A list in JSON is printed in pieces of this size.
const CHUNK_BYTES: usize = 64 << 10;

/// Arguments of `mcpp sessions`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SessionsArgs {
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
    /// List only the sessions with a failed call.
    #[arg(long)]
    pub failed: bool,
    /// List only this user's sessions; with --id, show only their calls. A part of the name is enough if only one fits.
    #[arg(long, value_name = "NAME")]
    pub user: Option<String>,
    /// Show the calls of one session: the start of its id, or the protocol's session id.
    #[arg(long, value_name = "ID", conflicts_with = "failed", value_parser = NonEmptyStringValueParser::new())]
    pub id: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: SessionsFormat,
    /// List at most the latest N sessions, in the format text.
    #[arg(long, value_name = "N", default_value = "50", value_parser = clap::value_parser!(u16).range(1..=10_000))]
    pub top: u16,
    /// When to use colours.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
}

/// The formats of sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum SessionsFormat {
    /// For a terminal.
    Text,
    /// One object a line: a session, or with --id a call.
    Json,
}

/// The inputs with their default. With `--id` or `--user`, standard input is read twice, from a copy.
fn complete_inputs(args: &SessionsArgs) -> io::Result<(InputFlags, Option<NamedTempFile>)> {
    let mut input = args.input.clone();
    let named = input.arguments(Subject::Deployments);
    let is_device = std::fs::metadata("/dev/stdin").is_ok_and(|own| own.file_type().is_char_device());
    input.selection.all |= is_device && !input.names_recordings(&named) && !input.names_deployments(&named);
    if args.id.is_none() && args.user.is_none() || !input.arguments(Subject::Files).has_stdin {
        return Ok((input, None));
    }

    let mut copy = NamedTempFile::new()?;
    io::copy(&mut io::stdin().lock(), &mut copy)?;
    input.inputs.retain(|name| name != "-");
    input.file.retain(|name| name != "-");
    input.file.push(copy.path().to_string_lossy().into_owned());
    input.lines.name.get_or_insert_with(|| "stdin".to_owned());
    Ok((input, Some(copy)))
}

/// Runs `mcpp sessions`.
pub fn run(args: &SessionsArgs) -> CommandResult {
    args.input.set_clock(Some(unix_now()));
    let (input, _copy) = complete_inputs(args)
        .map_err(|cause| fail(format!("cannot copy standard input: {cause}; name a file instead")))?;
    let period = input.period(unix_now())?;
    let is_text = args.format == SessionsFormat::Text;
    let inputs = input.resolve_for_report(&input.arguments(Subject::Files), period)?;
    let full_name = |name: &String| users::full_name(name, &input, inputs.clone(), period, Masking::All);
    let user = args.user.as_ref().map(full_name).transpose()?.flatten().or(args.user.clone());
    let args = &SessionsArgs { user, ..args.clone() };
    let request = |period| {
        input
            .to_request(inputs.clone(), "sessions", period)
            .masking(Masking::All)
            .reads_all_parts()
            .within(period)
    };

    let reader = InputReader::new()?;
    let collector = SessionCollector::new(
        args.id.as_deref().map(|id| SessionSelector::new(id, args.user.clone(), period.since)),
    );
    let (outcome, mut account) =
        reader.read(&input, input.check(request(period).reduce(collector.clone()))?)?;

    let zone = input.shown_zone().unwrap_or(DefaultZone::Fixed(0));
    let style = TextStyle {
        top: args.top.into(),
        width: terminal_width(),
        colours: is_text && has_colour(args.color),
    };
    let written = if args.id.is_some() {
        let mut detail = collector.detail().map_err(fail)?;
        if detail.has_failed_calls() && account.ending == Ending::Finished {
            let evidence = EvidenceCollector::new(detail);
            // A period would drop a file's line without a time, if the line before it is older.
            let since = period.since.filter(|_| !input.names_recordings(&input.arguments(Subject::Files)));
            let read = input
                .check(request(Period { since, ..period }).without_warnings().reduce(evidence.clone()))?;
            account.merge(&reader.read(&input, read)?.1);
            detail = evidence.take();
            if input.where_.is_some() && detail.calls.iter().all(|call| call.lines.is_empty()) {
                print_notice(
                    "the selection applies to the server's lines too, and has left none under a failed call",
                );
            }
        }
        if is_text {
            print_painted(&text::detail(&detail, zone, style))
        } else {
            if detail.omitted_calls > 0 {
                print_notice(&format!(
                    "{} omitted; select them with --since",
                    count(detail.omitted_calls, "later call")
                ));
            }
            let line = |call| serde_json::to_string(call).expect("a call has only text keys") + "\n";
            print_data(&String::from_iter(detail.calls.iter().map(line)))
        }
    } else {
        print_list(args, &collector, zone, style)?
    };
    account.add_if(written != DONE, Shortfall::Failure);

    report_gaps(&outcome);
    if account.ending == Ending::Interrupted {
        print_notice("interrupted: the result is partial");
    } else if !account.is_whole() {
        print_notice("the result is partial: not all of the input was read");
    }
    Ok(account.exit_code())
}

fn print_list(
    args: &SessionsArgs,
    collector: &SessionCollector,
    zone: DefaultZone,
    style: TextStyle,
) -> Result<u8, CommandError> {
    let filter = SessionFilter { has_failed: args.failed, user: args.user.clone() };
    if args.format == SessionsFormat::Json {
        let (mut pending, mut written) = (String::new(), DONE);
        let counts = collector.write_json(&filter, |line| {
            if written == DONE {
                pending += line;
            }
            if pending.len() >= CHUNK_BYTES {
                written = print_data(&std::mem::take(&mut pending));
            }
        });
        explain(&filter, counts.map_err(fail)?);
        return Ok(written.max(print_data(&pending)));
    }

    let (rows, counts) = collector.latest(&filter, style.top).map_err(fail)?;
    let written = if rows.is_empty() { DONE } else { print_painted(&text::list(&rows, zone, style)) };
    if counts.selected > rows.len() as u64 {
        let all = grouped(counts.selected);
        print_notice(&format!(
            "these are the latest {} of {all} sessions; narrow the period, or raise --top",
            rows.len()
        ));
    }
    explain(&filter, counts);
    Ok(written)
}

/// Says what the list cannot show.
fn explain(filter: &SessionFilter, counts: SessionCounts) {
    counts.to_notes(filter).iter().for_each(|note| print_notice(note));
    if counts.all == 0 {
        return;
    }

    if filter.user.is_some() && counts.with_user == 0 {
        print_notice("no session has a user; `mcpp proxy --user-header` logs it");
    } else if counts.selected == 0 {
        print_notice(&format!("none of {} is selected", count(counts.all, "session")));
        if filter.user.is_some() && OwnSecrets::installed().is_some() {
            print_notice("if the rules file masks that name, select it with --where instead");
        }
    }
}
