//! `mcpp alerts test`: runs the rules over recorded logs.

use std::path::{Path, PathBuf};

use clap::Args;
use serde_json::json;

use crate::cli::alert_files::AlertFiles;
use crate::cli::inputs::{InputFlags, InputReader};
use crate::cli::timeline::{Timeline, TimelineFormat};
use crate::cli::{CommandError, CommandResult, fail, print_notice};
use crate::watch::alerts::backtest::{self, BacktestEntry};
use crate::watch::alerts::config::{AlertsConfig, AlertsDocument};
use crate::watch::alerts::file_kind::FileKind;
use crate::watch::alerts::pipeline::PlannedAlerts;
use mcpp::base::event::time_resolution::DefaultZone;
use mcpp::base::event::unix_now;
use mcpp::base::lexer::json::members;
use mcpp::mcp::calls::log_counts::LogCounts;
use mcpp::pipeline::engine::exit_code::FinalAccount;
use mcpp::pipeline::plan::files::read_file;
use mcpp::pipeline::stages::field_for_key;
use mcpp::read::arguments::Subject;

const EXAMPLES: &str = "\
Examples:
  mcpp alerts test alerts.yaml export.ndjson
  mcpp alerts test alerts.yaml --all --since 24h";

const INPUTS_HELP: &str = "Alerts files, and the logs to read: deployments, files, directories or s3://BUCKET/PREFIX; \
                           `-` reads standard input. Without an alerts file, test the default rules";

#[derive(Debug, Args)]
#[command(after_help = EXAMPLES, mut_arg("inputs", |arg| arg.help(INPUTS_HELP)))]
pub(super) struct BacktestArgs {
    #[command(flatten)]
    input: InputFlags,
    /// Read these inputs, and take every other argument for an alerts file.
    #[arg(long, value_name = "PATH", num_args = 1.., hide_short_help = true)]
    on: Vec<String>,
    #[command(flatten)]
    files: AlertFiles,
    /// Output format.
    #[arg(long, value_enum, default_value = "text")]
    format: TimelineFormat,
}

impl BacktestArgs {
    /// Separates the alerts files among the arguments from the logs.
    fn split(&self) -> (Vec<PathBuf>, InputFlags) {
        let mut input = self.input.clone();
        let is_alerts = |word: &mut String| !self.on.is_empty() || is_alerts_file(Path::new(word));
        let paths = input.inputs.extract_if(.., is_alerts).map(PathBuf::from).collect();
        input.file.extend(self.on.clone());
        (paths, input)
    }
}

/// No log is YAML, so a missing or invalid file of that kind is reported as an alerts file.
fn is_alerts_file(path: &Path) -> bool {
    match path.extension().and_then(|extension| extension.to_str()) {
        Some("yaml" | "yml") => true,
        _ => {
            path.is_file()
                && read_file(path).is_ok_and(|file| {
                    let is_alerts = FileKind::detect(&file) == Some(FileKind::Alerts);
                    (is_alerts || starts_like_alerts(&file.text)) && !is_record(&file.text)
                })
        }
    }
}

/// Whether a text, which may be invalid, is one JSON object whose first member resembles a section of an alerts file.
fn starts_like_alerts(text: &str) -> bool {
    let Some((key, value)) = text.trim_start().strip_prefix('{').and_then(|rest| rest.split_once(':')) else {
        return false;
    };
    let has_more_objects = text.trim_start().contains("\n{");
    !has_more_objects
        && value.trim_start().starts_with(['{', '['])
        && AlertsDocument::resembles_key(key.trim().trim_matches('"'))
}

/// Whether a text is one JSON record, which may have a key of an alerts file among its own.
fn is_record(text: &str) -> bool {
    let mut has_built_in = false;
    members(text.as_bytes(), |member| {
        has_built_in |= field_for_key(&text.as_bytes()[member.key.0..member.key.1]).is_some()
    });
    has_built_in
}

pub(super) fn run(args: &BacktestArgs) -> CommandResult {
    let (paths, input) = args.split();
    let config = args.files.with(&paths).load()?;
    let (recording, account) = read_recording(&input, &config)?;
    let timeline = Timeline::new(args.format, input.shown_zone().unwrap_or(DefaultZone::Fixed(0)));

    let (mut fired, mut messages) = (0, 0);
    let summary = backtest::run(config, recording, |entry| match entry {
        BacktestEntry::Transition(transition) => {
            let is_shown = timeline.print_transition(&transition);
            fired += usize::from(is_shown && transition.alert.ends_at.is_none());
        }
        BacktestEntry::Message(message) => {
            messages += 1;
            timeline.print_message(&message);
        }
    });
    let selects = [&input.since, &input.until, &input.where_].iter().any(|flag| flag.is_some());
    let summary = summary.ok_or_else(|| match selects {
        true => fail("no selected record has a time; check --since, --until and --where"),
        false => fail("no record has a time; export the logs with `mcpp logs --format json`"),
    })?;
    summary.problems.iter().for_each(|problem| print_notice(problem));
    if !summary.skipped.is_empty() {
        print_notice(&format!("not tested, because logs lack their input: {}", summary.skipped.join(", ")));
    }
    let (start, end, left) =
        (timeline.show(summary.span.0), timeline.show(summary.span.1), summary.still_firing);
    print_notice(&format!("{start} to {end}: {fired} fired, {left} still firing, {messages} would be sent"));
    if !account.is_whole() {
        print_notice("the result is partial: not all of the input was read");
    }
    Ok(account.exit_code())
}

/// Counts the logs for the rules. Also returns the account of the read.
fn read_recording(
    input: &InputFlags,
    config: &AlertsConfig,
) -> Result<(LogCounts, FinalAccount), CommandError> {
    let period = input.period(unix_now())?;
    let inputs = input.resolve_for_report(&input.arguments(Subject::Files), period)?;
    let request = input.to_request(inputs, "alerts", period);
    let request = request.within(period).reads_all_parts().reads_fields(config.record_fields());
    let mut read = input.check(request.sink("unused", json!({ "blackhole": {} })))?;
    let alerts = PlannedAlerts::new(config.clone());
    read.plan.branches = vec![alerts.to_branch(&read.plan, true)];
    let (_, account) = InputReader::new()?.read(input, read)?;

    let recording = alerts.handoff.take_recording();
    if recording.dropped > 0 {
        return Err(fail("the recording has too many windows and groups; export a shorter period"));
    }
    if recording.untimed > 0 {
        print_notice(&format!(
            "records without a time, such as damaged lines of an export: {}; \
             each counts at the time of the record before it, if there is one",
            recording.untimed
        ));
    }
    Ok((recording, account))
}
