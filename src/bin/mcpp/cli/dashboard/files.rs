//! The files that `mcpp dashboard --web` shows instead of running servers.

use std::path::Path;

use clap::Args;

use crate::cli::inputs::{InputFlags, InputReader, InputUse, LineFlags};
use crate::cli::{CommandError, INTERRUPTED, usage};
use crate::dashboard::web::{Recording, Survey};
use mcpp::base::event::unix_now;
use mcpp::pipeline::engine::exit_code::Ending;
use mcpp::read::arguments::Subject;

/// The flags of `mcpp analyze` that select files.
#[derive(Clone, Debug, Default, PartialEq, Args)]
pub(super) struct FileFlags {
    /// Show these inputs as files, even if a deployment has their name.
    #[arg(long, value_name = "PATH", num_args = 1..)]
    file: Vec<String>,
    /// Show the logs of Claude Desktop, Claude Code, Cursor and VS Code on this computer.
    #[arg(long, conflicts_with = "name")]
    desktop: bool,
    /// Show the files' records since this time: 24h, 2026-01-27, 2026-01-27T16:47Z.
    #[arg(long, value_name = "TIME")]
    since: Option<String>,
    /// Show the files' records up to this time.
    #[arg(long, value_name = "TIME")]
    until: Option<String>,
    #[command(flatten)]
    lines: LineFlags,
}

impl FileFlags {
    /// Adds these flags to those that select deployments.
    pub(super) fn add_to(&self, others: InputFlags) -> InputFlags {
        let FileFlags { file, desktop, since, until, lines } = self.clone();
        InputFlags { file, desktop, since, until, lines, ..others }
    }
}

/// Reads the files once, with the progress bar and the messages of `mcpp analyze`.
pub(super) fn open(flags: &InputFlags) -> Result<Recording, CommandError> {
    let arguments = flags.arguments(Subject::Files);
    let is_named = !flags.inputs.is_empty() || !flags.file.is_empty() || flags.desktop;
    if flags.names_deployments(&arguments) || !is_named {
        return Err(usage(
            "a page shows either files or deployments; name only files that exist, or remove the files and their flags",
        ));
    }
    let is_pipe = |pattern: &String| Path::new(pattern).metadata().is_ok_and(|file| !file.is_file());
    if arguments.has_stdin || arguments.patterns.iter().any(is_pipe) {
        return Err(usage(
            "the page reads its input for each search, which a pipe does not allow; save it as a file",
        ));
    }

    let period = flags.period(unix_now())?;
    let inputs = flags.resolve(&arguments, period, &InputUse::REPORT)?;
    let survey = Survey::default();
    let request = flags.to_request(inputs.clone(), "dashboard", period).within(period).reduce(survey.clone());
    match InputReader::new()?.read(flags, flags.check(request)?)? {
        (_, account) if account.ending == Ending::Interrupted => Err(CommandError::reported(INTERRUPTED)),
        (outcome, _) => Ok(Recording::new(flags.describe(&arguments), inputs, period, &survey, &outcome)),
    }
}
