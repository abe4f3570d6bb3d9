//! `mcpp analyze`: reports on the tools, errors and exits in recorded logs.

use std::collections::BTreeSet;
use std::io::Write as _;
use std::path::{Path, PathBuf};

use clap::{Args, ValueEnum};

use super::inputs::{InputFlags, InputReader};
use super::run_report::report_obstacles;
use super::terminal::{ColorFlag, has_colour, terminal_width};
use super::{
    CommandError, CommandResult, DONE, USAGE, diagnostics, fail, print_data, print_notice, print_painted,
    print_to_stderr, usage,
};
use crate::analyze::assertion::Assertion;
use crate::analyze::baseline::{Baseline, pair_servers, shifted};
use crate::analyze::collector::Collector;
use crate::analyze::findings::to_report;
use crate::analyze::html;
use crate::analyze::report::Report;
use crate::analyze::text::{self, TextStyle};
use crate::analyze::totals::Totals;
use mcpp::base::event::{CallSignal, Nanos, unix_now};
use mcpp::base::text::json_yaml::to_json;
use mcpp::base::wording::count;
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};
use mcpp::pipeline::engine::input_watch::UnseenSignal;
use mcpp::pipeline::sinks::file::create_output;
use mcpp::read::arguments::{Arguments, Subject};
use mcpp::read::inputs::Inputs;
use mcpp::read::{Completeness, Period, ReadOutcome};

const EXAMPLES: &str = "\
Examples:
  mcpp analyze export.ndjson.gz
  mcpp analyze --all --since 2h --compare yesterday
  mcpp analyze logs/ --where 'template == \"github\"' --format html -o report.html
  mcpp analyze test-run.ndjson --assert 'error_rate <= 1% and p95 < 2s'";

/// Arguments of `mcpp analyze`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct AnalyzeArgs {
    /// The logs to read.
    #[command(flatten)]
    pub input: InputFlags,
    /// Show what is new, slower or gone against: yesterday; the same period a duration such as 7d earlier; a period as
    /// FROM..TO; or other files. Without --since, the last day or duration of the input is analysed.
    #[arg(long, value_name = "yesterday|PERIOD|FILE")]
    pub compare: Option<String>,
    /// Exit with 4 if a tool breaks this condition on server, tool, calls, errors, error_rate, p50, p95, p99 or max, and
    /// with 1 if the logs cannot answer it.
    #[arg(long, value_name = "EXPR")]
    pub assert: Option<String>,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    pub format: ReportFormat,
    /// Show at most N rows per table, in the formats text and markdown.
    #[arg(long, value_name = "N", default_value = "15")]
    pub top: usize,
    /// Write to this file instead of standard output.
    #[arg(long, short, value_name = "FILE")]
    pub output: Option<PathBuf>,
    /// When to use colours.
    #[arg(long, value_enum, default_value = "auto")]
    pub color: ColorFlag,
}

/// The formats of a report.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
pub enum ReportFormat {
    /// Tables for a terminal.
    #[value(alias = "table")]
    Text,
    /// One object with all findings.
    Json,
    /// The tools.
    Csv,
    /// Tables for an issue or a chat.
    Markdown,
    /// One interactive page that needs no network.
    Html,
}

/// The runs of one command.
struct Analysis<'a> {
    args: &'a AnalyzeArgs,
    arguments: Arguments,
    reader: InputReader,
    assertion: Option<&'a Assertion>,
    /// The latest read, which has the period that the assertion is about.
    judged: Option<JudgedRead>,
    account: FinalAccount,
    gaps: u64,
    unknown_logs: BTreeSet<String>,
    completeness: Completeness,
}

/// A finished read, with all that is needed to repeat it.
struct JudgedRead {
    outcome: ReadOutcome,
    inputs: Inputs,
    period: Period,
}

impl Analysis<'_> {
    /// Reads the inputs once, and returns the totals of each period.
    fn read<const N: usize>(
        &mut self,
        input: &InputFlags,
        periods: [Period; N],
    ) -> Result<[Totals; N], CommandError> {
        let since = periods.iter().map(|period| period.since).min().flatten();
        let until = periods.iter().try_fold(Nanos::MIN, |last, period| Some(last.max(period.until?)));
        let whole = Period { since, until };
        let inputs = input.resolve_for_report(&input.arguments(Subject::Files), whole)?;
        let gate = self.assertion.map(Assertion::to_record_condition);
        let mut request = input.to_request(inputs.clone(), "analyze", whole).reads_all_parts().watches(gate);
        let is_html = self.args.format == ReportFormat::Html;
        let collectors: [_; N] = std::array::from_fn(|at| {
            Collector::new(Totals::new(is_html && at == 0), self.reader.stop.clone())
        });
        for ((name, period), collector) in ["period", "baseline"].into_iter().zip(periods).zip(&collectors) {
            request = match N {
                // Stages of a branch work on a copy of each batch.
                1 => request.within(period).reduce(collector.clone()),
                _ => request.reduce_after(name, period.to_stage(), collector.clone()),
            };
        }

        let (outcome, account) = self.reader.read(input, input.check(request)?)?;
        self.account.merge(&account);
        self.gaps = outcome.gaps();
        self.unknown_logs.extend(outcome.unknown_logs());
        self.completeness.merge(&outcome.completeness);
        if self.assertion.is_some() {
            self.judged = Some(JudgedRead { outcome, inputs, period: whole });
        }

        let totals = collectors.map(|collector| collector.take());
        totals.iter().try_for_each(Totals::check).map_err(fail)?;
        for folded in totals.iter().map(|totals| totals.folded_errors).filter(|folded| *folded > 0) {
            print_notice(&format!(
                "too many different errors: {} are folded into one group for each tool, and may be missing from their own; select a part with --since, --until or --where",
                count(folded, "rare one")
            ));
        }
        Ok(totals)
    }

    /// The time at which the input ends. Files are read for it.
    fn end_of_input(&mut self, now: Nanos) -> Result<Nanos, CommandError> {
        let input = &self.args.input;
        if self.arguments.has_stdin {
            return Err(usage("--compare needs --since or --until to read standard input"));
        }
        if input.names_deployments(&self.arguments) {
            return Ok(now);
        }
        let [all] = self.read(input, [Period::default()])?;
        Ok(all.period().0.map_or(now, |(_, last)| last))
    }

    /// Returns the totals of the selected period, and those of the baseline.
    fn read_all(
        &mut self,
        baseline: Option<Baseline>,
        now: Nanos,
    ) -> Result<(Totals, Option<Totals>), CommandError> {
        let input = &self.args.input;
        let mut period = input.period(now)?;
        let earlier = match baseline {
            None => return self.read(input, [period]).map(|[totals]| (totals, None)),
            Some(Baseline::Files(path)) => {
                let [mut earlier] = self.read(&input.for_other_file(path), [Period::default()])?;
                let [totals] = self.read(input, [period])?;
                if !pair_servers(&totals, &mut earlier) {
                    print_notice(
                        "the compared logs have no server in common; give plain logs one name with --as",
                    );
                }
                return Ok((totals, Some(earlier)));
            }
            Some(Baseline::Period(earlier)) => {
                period.since = period.since.or(earlier.until.map(|until| until.saturating_add(1)));
                earlier
            }
            Some(Baseline::Earlier(shift)) => {
                let since = match (period.since, period.until) {
                    (Some(since), _) => since,
                    (None, Some(until)) => until.saturating_sub(shift),
                    (None, None) => self.end_of_input(now)?.saturating_sub(shift),
                };
                period.since = Some(since);
                shifted(
                    since,
                    period.until.or(input.names_deployments(&self.arguments).then_some(now)),
                    shift,
                )
            }
        };
        self.read(input, [period, earlier]).map(|[totals, earlier]| (totals, Some(earlier)))
    }
}

/// Reads the logs, prints the report and checks the assertion.
pub fn run(args: &AnalyzeArgs) -> CommandResult {
    let baseline =
        args.compare.as_ref().map(|text| Baseline::parse(text, unix_now(), args.input.named_zone()));
    run_against(args, baseline.transpose().map_err(|message| usage(format!("--compare: {message}")))?)
}

/// Like [`run`], with the meaning of `--compare`.
pub(super) fn run_against(args: &AnalyzeArgs, baseline: Option<Baseline>) -> CommandResult {
    args.input.set_clock(Some(unix_now()));
    let assertion = args.assert.as_deref().map(Assertion::parse).transpose().map_err(|findings| {
        diagnostics::print_report(&findings);
        CommandError::reported(USAGE)
    })?;
    let output = args.output.as_ref().and_then(|path| path.canonicalize().ok());
    let is_output = |input: &&String| output.is_some() && Path::new(input).canonicalize().ok() == output;
    if let Some(input) = args.input.inputs.iter().chain(&args.input.file).chain(&args.compare).find(is_output)
    {
        return Err(usage(format!("--output would overwrite the input {input}; name another file")));
    }
    let mut analysis = Analysis {
        args,
        arguments: args.input.arguments(Subject::Files),
        reader: InputReader::new()?,
        assertion: assertion.as_ref(),
        judged: None,
        account: FinalAccount::new(Ending::Finished),
        gaps: 0,
        unknown_logs: BTreeSet::new(),
        completeness: Completeness::default(),
    };
    let (totals, earlier) = analysis.read_all(baseline, unix_now())?;
    let mut report = to_report(totals, args.compare.as_deref().zip(earlier));
    report.zone = match args.format {
        ReportFormat::Json | ReportFormat::Csv => args.input.zone,
        ReportFormat::Text | ReportFormat::Markdown | ReportFormat::Html => args.input.shown_zone(),
    };
    report.not_understood = Vec::from_iter(std::mem::take(&mut analysis.unknown_logs));
    report.add_completeness(&analysis.completeness, analysis.gaps, !analysis.account.is_whole());
    let written = write(args, &report, &args.input.describe(&analysis.arguments))?;
    analysis.account.add_if(written != DONE, Shortfall::Failure);

    if analysis.account.ending == Ending::Interrupted {
        print_notice("interrupted; the report is partial");
    } else if let Some(assertion) = &assertion {
        judge(assertion, &report, &mut analysis);
    }
    Ok(analysis.account.exit_code())
}

fn write(args: &AnalyzeArgs, report: &Report, title: &str) -> CommandResult {
    let is_stdout = args.output.is_none();
    let width = terminal_width().filter(|_| is_stdout);
    let colours = is_stdout && args.format == ReportFormat::Text && has_colour(args.color);
    let text = match args.format {
        ReportFormat::Text => text::to_table(report, TextStyle { top: args.top, width, colours }),
        ReportFormat::Json => to_json(report),
        ReportFormat::Csv => text::to_csv(report),
        ReportFormat::Markdown => text::to_markdown(report, args.top),
        ReportFormat::Html => html::render(report, title),
    };
    let Some(path) = &args.output else {
        return Ok(if colours { print_painted(&text) } else { print_data(&text) });
    };
    let written = create_output(path).and_then(|mut file| file.write_all(text.as_bytes()));
    written.map_err(|cause| fail(format!("cannot write {}: {cause}", path.display())))?;
    Ok(DONE)
}

/// Prints the tools that break the assertion, or else the reasons why it cannot pass, and records that.
fn judge(assertion: &Assertion, report: &Report, analysis: &mut Analysis<'_>) {
    let verdict = assertion.check(&report.tools);
    if !verdict.broken.is_empty() {
        let tools = count(verdict.broken.len() as u64, "tool");
        let title = format!("mcpp: {} is false for {tools}", assertion.as_str());
        let style = TextStyle { top: usize::MAX, width: None, colours: false };
        print_to_stderr(&text::tools_table(&title, &verdict.broken, style));
        analysis.account.has_match = true;
        return;
    }

    let mut obstacles = Vec::new();
    if let Some(first) = verdict.unknown.first() {
        let tools = count(verdict.unknown.len() as u64, "tool");
        let example = format!("{} of {}", first.tool.as_deref().unwrap_or("an unnamed one"), first.server);
        obstacles.push(format!(
            "it is not decided for {tools}, such as {example}, whose log lacks a value; `mcpp doctor` says how to log it, or allow that as in `not exists(p95) or p95 < 2s`"
        ));
    }
    if let Some(read) = analysis.judged.take() {
        if analysis.args.input.where_.is_some()
            && report.records == 0
            && report.tools.is_empty()
            && !read.outcome.is_empty()
        {
            obstacles.push("--where selects no record; check its names and values".to_owned());
        }
        obstacles.extend(read.outcome.gate_obstacles());

        // The tools' rows have shown which other signals are missing.
        let mut unseen = read.outcome.unseen_signals(read.inputs, read.period, &analysis.reader.stop);
        unseen.retain(|one| one.signal == CallSignal::Calls && !assertion.exempts(one.server()));
        obstacles.extend(UnseenSignal::describe_all(&unseen));
    }
    report_obstacles("--assert", &obstacles, &mut analysis.account);
}
