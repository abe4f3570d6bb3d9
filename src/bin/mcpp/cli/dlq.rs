//! `mcpp dlq`: lists, shows, replays or purges dead letters.

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use clap::{Args, Subcommand, ValueEnum};
use serde_json::json;

use mcpp::base::config::Interval;
use mcpp::base::config::flag_sources::FlagSources;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::telemetry::error_chain;
use mcpp::base::text::human::blank_controls;
use mcpp::base::wording::truncate;
use mcpp::pipeline::engine::RecordFilter;
use mcpp::pipeline::engine::dlq_replay::{Replay, ReplayCounts, ReplayError, matches_filter};
use mcpp::pipeline::engine::exit_code::{Ending, FinalAccount, Shortfall};
use mcpp::pipeline::plan::{CheckOptions, Plan};
use mcpp::pipeline::sinks::shared::dead_letter::files::{self, StoredLetter};

use super::{
    CommandError, CommandResult, DONE, UNDELIVERED, USAGE, diagnostics, existing_data_dir, fail, print,
    print_notice, signals, usage,
};
use locations::{DlqDirectory, DlqScope, directories, directory_of, load, report_io_error, warn_if_none};

mod locations;

const EXAMPLES: &str = "\
Examples:
  mcpp dlq list
  mcpp dlq show elastic --where 'level >= ERROR' --limit 5
  mcpp dlq replay elastic --pipeline pipeline.yaml
  mcpp dlq purge elastic --pipeline sidecar --older-than 30d --yes";

/// Arguments of `mcpp dlq`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct DlqArgs {
    #[command(subcommand)]
    command: DlqCommand,
}

#[derive(Clone, Debug, Subcommand)]
enum DlqCommand {
    /// List the number, time range and reasons of each sink's dead letters.
    List(DlqListArgs),
    /// Print dead letters as JSON, one per line, without request URLs and headers.
    Show(DlqShowArgs),
    /// Resend dead letters to their sink and remove those that are delivered.
    Replay(DlqReplayArgs),
    /// Delete dead letters permanently.
    Purge(DlqPurgeArgs),
}

#[derive(Clone, Debug, Args)]
struct DlqListArgs {
    #[command(flatten)]
    whose: DlqScope,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: DlqFormat,
}

/// Output format of `mcpp dlq list`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum DlqFormat {
    #[value(alias = "table")]
    Text,
    Json,
}

#[derive(Clone, Debug, Args)]
struct DlqShowArgs {
    /// Sink name. Default: all sinks.
    sink: Option<String>,
    #[command(flatten)]
    whose: DlqScope,
    /// Show only events that match this expression.
    #[arg(long = "where", value_name = "EXPR")]
    condition: Option<String>,
    /// Show at most N dead letters.
    #[arg(long, value_name = "N")]
    limit: Option<usize>,
}

#[derive(Clone, Debug, Args)]
struct DlqReplayArgs {
    /// Sink name, as in the pipeline file.
    sink: String,
    /// The data directory of `mcpp run`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Pipeline file that defines the sink. Default: ./mcpp.yaml, else /etc/mcpp/*.yaml.
    #[arg(long, value_name = "FILE")]
    pipeline: Vec<PathBuf>,
    /// Replay only events that match this expression.
    #[arg(long = "where", value_name = "EXPR")]
    condition: Option<String>,
}

#[derive(Clone, Debug, Args)]
struct DlqPurgeArgs {
    /// Sink name.
    sink: String,
    #[command(flatten)]
    whose: DlqScope,
    /// Delete only events that match this expression.
    #[arg(long = "where", value_name = "EXPR")]
    condition: Option<String>,
    /// Delete only dead letters older than this.
    #[arg(long, value_name = "TIME")]
    older_than: Option<String>,
    /// Confirm the deletion; without this flag, only print the count.
    #[arg(long)]
    yes: bool,
}

/// Runs the command.
pub fn run(args: &DlqArgs) -> CommandResult {
    match &args.command {
        DlqCommand::List(args) => list(args),
        DlqCommand::Show(args) => show(args),
        DlqCommand::Replay(args) => replay(args),
        DlqCommand::Purge(args) => purge(args),
    }
}

#[derive(Default)]
struct DlqSummary {
    letters: u64,
    bytes: u64,
    unreadable: u64,
    oldest: Option<String>,
    newest: Option<String>,
    reasons: BTreeMap<String, u64>,
}

fn list(args: &DlqListArgs) -> CommandResult {
    let mut rows: Vec<(String, DlqDirectory, DlqSummary)> = Vec::new();
    for dir in directories(&args.whose)? {
        let path = &dir.path;
        for sink in files::sinks(path).map_err(report_io_error(path))? {
            let mut summary = DlqSummary::default();
            for file in files::files(path, &sink).map_err(report_io_error(path))? {
                summary.bytes += std::fs::metadata(&file).map_or(0, |metadata| metadata.len());
                files::for_each_line(&file, |line| summary.add(line)).map_err(report_io_error(&file))?;
            }
            rows.push((sink, dir.clone(), summary));
        }
    }
    if args.format == DlqFormat::Json {
        let all: Vec<_> = rows.iter().map(|(sink, dir, summary)| summary.to_json(sink, dir)).collect();
        return Ok(print(&format!("{:#}\n", json!(all))));
    }
    if rows.is_empty() {
        return Ok(print("no dead letters\n"));
    }
    let mut out = String::new();
    for (sink, dir, summary) in &rows {
        let times = match (&summary.oldest, &summary.newest) {
            (Some(oldest), Some(newest)) => {
                format!(", {} to {}", truncate_to_seconds(oldest), truncate_to_seconds(newest))
            }
            _ => String::new(),
        };
        out += &format!(
            "{}: {} dead letters, {} bytes{times} ({})\n",
            dir.name(sink),
            summary.letters,
            summary.bytes,
            dir.path.display()
        );
        let mut reasons: Vec<_> = summary.reasons.iter().collect();
        reasons.shared_sort_by_key(|(_, count)| std::cmp::Reverse(**count));
        for (reason, count) in reasons.iter().take(5) {
            out += &format!("  {count:>7}  {}\n", one_line(reason));
        }
        if reasons.len() > 5 {
            out += &format!("  {:>7}  other reasons; see --format json\n", reasons.len() - 5);
        }
        if summary.unreadable > 0 {
            out += &format!("  {:>7}  unreadable lines\n", summary.unreadable);
        }
    }
    Ok(print(&out))
}

impl DlqSummary {
    fn add(&mut self, line: &[u8]) {
        let Ok(letter) = StoredLetter::parse(line) else {
            self.unreadable += 1;
            return;
        };
        self.letters += 1;
        if self.oldest.as_ref().is_none_or(|oldest| letter.time < *oldest) {
            self.oldest = Some(letter.time.clone());
        }
        if self.newest.as_ref().is_none_or(|newest| letter.time > *newest) {
            self.newest = Some(letter.time);
        }
        // Strip ids, or every dead letter would have a distinct reason.
        let reason = files::without_ids(&letter.reason);
        let known = self.reasons.len() < 1000 || self.reasons.contains_key(&reason);
        *self.reasons.entry(if known { reason } else { "others".to_owned() }).or_default() += 1;
    }

    fn to_json(&self, sink: &str, dir: &DlqDirectory) -> serde_json::Value {
        json!({
            "pipeline": dir.pipeline,
            "sink": sink,
            "folder": dir.path.display().to_string(),
            "letters": self.letters,
            "bytes": self.bytes,
            "unreadable": self.unreadable,
            "oldest": self.oldest,
            "newest": self.newest,
            "reasons": self.reasons,
        })
    }
}

fn show(args: &DlqShowArgs) -> CommandResult {
    let filter = compile_filter(args.condition.as_deref())?;
    let mut left = args.limit.unwrap_or(usize::MAX);
    let mut code = DONE;
    let folders = directories(&args.whose)?;
    if let Some(sink) = &args.sink {
        warn_if_none(&folders, sink)?;
    }
    for DlqDirectory { path: dir, .. } in folders {
        let sinks = match &args.sink {
            Some(sink) => vec![sink.clone()],
            None => files::sinks(&dir).map_err(report_io_error(&dir))?,
        };
        for sink in sinks {
            for file in files::files(&dir, &sink).map_err(report_io_error(&dir))? {
                let each = |line: &[u8]| {
                    if left > 0 && code == DONE && matches_filter(line, filter.as_ref()) {
                        left -= 1;
                        code = print(&format!("{}\n", files::redact_for_display(line)));
                    }
                };
                files::for_each_line(&file, each).map_err(report_io_error(&file))?;
            }
        }
    }
    Ok(code)
}

fn replay(args: &DlqReplayArgs) -> CommandResult {
    let filter = compile_filter(args.condition.as_deref())?;
    let mut found = None;
    for plan in load(&args.pipeline)? {
        let Some(at) = plan.branches.iter().position(|branch| branch.name == args.sink) else {
            continue;
        };
        if found.is_some() {
            return Err(fail(format!("two pipelines have a sink `{}`: name one with --pipeline", args.sink)));
        }
        found = Some((plan, at));
    }
    let Some((plan, at)) = found else {
        return Err(fail(format!("no pipeline has a sink `{}`", args.sink)));
    };
    let cancelled = Arc::new(AtomicBool::new(false));
    cancel_on_signal(&cancelled)?;
    let mut replay = Replay::new(&plan.branches[at], filter.as_ref(), &cancelled);
    let dir = directory_of(&existing_data_dir(args.data_dir.as_deref())?, &plan)?.path;
    files::rotate(&dir, &args.sink).map_err(report_io_error(&dir))?;
    for file in files::files(&dir, &args.sink).map_err(report_io_error(&dir))? {
        let on_unsendable = |number, why| {
            print_notice(&format!("{}: cannot replay dead letter {number}: {why}", file.display()));
        };
        replay.resend_file(&file, on_unsendable).map_err(|error| match error {
            ReplayError::File(cause) => report_io_error(&file)(cause),
            ReplayError::Sink(cause) => fail(error_chain(&cause)),
        })?;
    }

    let ReplayCounts { delivered, rejected, left, unsendable } = replay.counts;
    let code = print(&format!("{delivered} delivered, {rejected} rejected again, {left} not sent\n"));
    let mut account = FinalAccount::new(Ending::Finished);
    account.add_if(left > 0, Shortfall::Undelivered);
    account.add_if(rejected + unsendable > 0, Shortfall::Loss);
    Ok(code.max(account.exit_code()))
}

fn purge(args: &DlqPurgeArgs) -> CommandResult {
    let filter = compile_filter(args.condition.as_deref())?;
    let before = match &args.older_than {
        None => None,
        Some(text) => {
            let Ok(age) = text.parse::<Interval>() else {
                return Err(usage(format!("--older-than {text}: expected a duration such as 12h or 30d")));
            };
            let age = chrono::Duration::from_std(age.0).unwrap_or(chrono::Duration::MAX);
            Some(chrono::Utc::now() - age)
        }
    };
    let should_purge = |line: &[u8]| {
        let old = before.is_none_or(|before| {
            let written = StoredLetter::parse(line).ok().and_then(|letter| letter.time.parse().ok());
            written.is_some_and(|time: chrono::DateTime<chrono::Utc>| time < before)
        });
        old && matches_filter(line, filter.as_ref())
    };
    let mut folders = directories(&args.whose)?;
    warn_if_none(&folders, &args.sink)?;
    folders.retain(|dir| files::files(&dir.path, &args.sink).is_ok_and(|files| !files.is_empty()));
    if folders.len() > 1 {
        let names: Vec<String> = folders.iter().map(|dir| dir.name(&args.sink)).collect();
        return Err(fail(format!(
            "found dead letters for {}; select a pipeline with --pipeline",
            names.join(" and ")
        )));
    }
    let mut count = 0;
    for DlqDirectory { path: dir, .. } in folders {
        if args.yes {
            files::rotate(&dir, &args.sink).map_err(report_io_error(&dir))?;
        }
        for file in files::files(&dir, &args.sink).map_err(report_io_error(&dir))? {
            let mut each = |line: &[u8]| {
                let purged = should_purge(line);
                count += u64::from(purged);
                purged
            };
            if args.yes {
                files::rewrite(&file, |line| (!each(line)).then(|| line.to_vec()))
                    .map_err(report_io_error(&file))?;
            } else {
                files::for_each_line(&file, |line| {
                    each(line);
                })
                .map_err(report_io_error(&file))?;
            }
        }
    }
    Ok(print(&match args.yes {
        true => format!("{count} dead letters removed\n"),
        false => format!("{count} dead letters would be removed permanently; pass --yes to confirm\n"),
    }))
}

/// Compiles the `--where` expression like a pipeline's filter.
fn compile_filter(condition: Option<&str>) -> Result<Option<RecordFilter>, CommandError> {
    let Some(condition) = condition else { return Ok(None) };
    let pipeline = json!({
        "sources": { "letters": { "stdin": {} } },
        "stages": [{ "parse": { "unwrap": false } }, { "filter": condition }],
        "sinks": { "nowhere": { "blackhole": {} } },
    });
    let options = CheckOptions { pushdown: false, ..CheckOptions::default() };
    let mut flags = FlagSources::default();
    flags.add("--where", condition);
    let checked = Plan::from_flags("letters", &pipeline, flags, &options);
    diagnostics::print_report(&checked.report);
    checked.plan.map(|plan| Some(RecordFilter::new(plan))).ok_or(CommandError::reported(USAGE))
}

/// Cancels the replay on Ctrl-C; unsent dead letters are kept.
fn cancel_on_signal(cancelled: &Arc<AtomicBool>) -> Result<(), CommandError> {
    let (sender, receiver) = std::sync::mpsc::channel();
    signals::forward(sender, UNDELIVERED)?;
    let cancelled = cancelled.clone();
    super::in_background(move || {
        while let Ok(signal) = receiver.recv() {
            if let signals::RunSignal::Stop(_) = signal {
                cancelled.store(true, std::sync::atomic::Ordering::SeqCst);
            }
        }
    });
    Ok(())
}

fn truncate_to_seconds(time: &str) -> &str {
    time.get(..19).unwrap_or(time)
}

fn one_line(text: &str) -> String {
    truncate(&blank_controls(text), 200)
}
