//! `mcpp spool inspect`: reports the events spooled to disk.

use std::path::PathBuf;

use clap::{Args, Subcommand};
use serde_json::json;

use mcpp::base::event::Nanos;
use mcpp::base::telemetry::error_chain;
use mcpp::pipeline::sinks::shared::delivery::spool::{Spool, SpoolInfo};

use super::locations::pipeline_dirs;
use super::{CommandResult, DONE, existing_data_dir, fail, print};

const EXAMPLES: &str = "\
Examples:
  mcpp spool inspect
  mcpp spool inspect --data-dir /var/lib/mcpp --json";

/// Arguments of `mcpp spool`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct SpoolArgs {
    #[command(subcommand)]
    command: SpoolSubcommand,
}

#[derive(Clone, Debug, Subcommand)]
enum SpoolSubcommand {
    /// Show the number, time range and files of each sink's spooled events. Read-only and safe while mcpp runs.
    Inspect(SpoolInspectArgs),
}

#[derive(Clone, Debug, Args)]
struct SpoolInspectArgs {
    /// The data directory of `mcpp run`.
    #[arg(long, value_name = "DIR")]
    data_dir: Option<PathBuf>,
    /// Write JSON.
    #[arg(long)]
    json: bool,
}

/// Runs the command.
pub fn run(args: &SpoolArgs) -> CommandResult {
    let SpoolSubcommand::Inspect(args) = &args.command;
    let dir = existing_data_dir(args.data_dir.as_deref())?;
    let (mut code, mut all, mut text) = (DONE, Vec::new(), String::new());
    for (pipeline, sink, directory) in pipeline_dirs(&dir).iter().flat_map(|(_, home)| sink_dirs(home)) {
        match Spool::inspect(&directory) {
            Ok(found) => {
                all.push(to_json(&pipeline, &sink, &directory, &found));
                text += &to_text(&pipeline, &sink, &directory, &found);
            }
            Err(error) => code = fail(error_chain(&error)).print(),
        }
    }
    if all.is_empty() && code == DONE {
        text = "no spools\n".to_owned();
    }
    let printed = print(&if args.json { format!("{:#}\n", json!(all)) } else { text });
    Ok(code.max(printed))
}

/// Lists the `spool/PIPELINE/SINK` directories with these two names, sorted.
fn sink_dirs(home: &std::path::Path) -> Vec<(String, String, PathBuf)> {
    let mut all = Vec::new();
    for (pipeline, dir) in pipeline_dirs(&home.join("spool")) {
        all.extend(pipeline_dirs(&dir).into_iter().map(|(sink, dir)| (pipeline.clone(), sink, dir)));
    }
    all
}

fn to_text(pipeline: &str, sink: &str, directory: &std::path::Path, found: &SpoolInfo) -> String {
    let mut out = format!(
        "{pipeline}/{sink}: {} events wait, {} bytes ({})\n",
        found.events,
        found.bytes,
        directory.display()
    );
    if let (Some(oldest), Some(newest)) = (time(found.oldest), time(found.newest)) {
        out += &format!("  events from {oldest} to {newest}\n");
    }
    if found.broken > 0 {
        out += &format!("  {} entries are corrupt or incomplete and will be skipped\n", found.broken);
    }
    for segment in &found.segments {
        let name = segment.file.file_name().unwrap_or_default().to_string_lossy();
        out += &format!(
            "  {name}: {} of {} events wait, {} bytes\n",
            segment.unacked, segment.events, segment.bytes
        );
    }
    out
}

fn to_json(pipeline: &str, sink: &str, directory: &std::path::Path, found: &SpoolInfo) -> serde_json::Value {
    let segments: Vec<_> = found
        .segments
        .iter()
        .map(|segment| {
            json!({
                "file": segment.file.display().to_string(),
                "entries": segment.entries,
                "events": segment.events,
                "waiting": segment.unacked,
                "bytes": segment.bytes,
                "broken": segment.broken,
            })
        })
        .collect();
    json!({
        "pipeline": pipeline,
        "sink": sink,
        "folder": directory.display().to_string(),
        "events": found.events,
        "bytes": found.bytes,
        "broken": found.broken,
        "oldest": time(found.oldest),
        "newest": time(found.newest),
        "cursor": found.cursor,
        "segments": segments,
    })
}

fn time(time: Nanos) -> Option<String> {
    (time != Nanos::MAX && time != Nanos::MIN).then(|| {
        chrono::DateTime::from_timestamp_nanos(time).to_rfc3339_opts(chrono::SecondsFormat::Millis, true)
    })
}
