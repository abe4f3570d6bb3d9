//! Console settings: output format, destination and order.

use std::fs::{File, Metadata};
use std::io::{self, IsTerminal as _, Write};
use std::os::fd::AsFd;
use std::os::unix::fs::FileTypeExt;
use std::sync::MutexGuard;

use crate::base::config::canonical_path::Inode;
use crate::base::config::units::Interval;
use crate::base::telemetry::follow_status::{Terminal, lock_terminal_for_output};

/// Prints events to standard output as readable text, JSON or raw records.
#[derive(Clone, Debug, serde::Deserialize, schemars::JsonSchema)]
#[serde(default, deny_unknown_fields)]
pub struct ConsoleSettings {
    /// Output format: `text` (time, deployment, level, message), `json` (one object per line),
    /// `beats` (JSON in Filebeat's layout), `raw` (the record as it
    /// was read), `calls` (one line per tool call), or a template such as `"{timestamp} {level} {message}"`.
    pub format: String,
    /// When to use colours. `auto`: on a terminal, unless `NO_COLOR` is set; `CLICOLOR_FORCE` enables them for other
    /// outputs.
    pub color: ColorChoice,
    /// Show times in UTC instead of the local time zone.
    pub utc: bool,
    /// Show times in this time zone instead: `+02:00`, `Europe/Berlin`.
    pub zone: Option<String>,
    /// Show full timestamps with nanoseconds. In `text` they replace the time of day; in `raw` each record is prefixed
    /// with the container engine's timestamp.
    pub timestamps: bool,
    /// Stream to write to.
    pub stream: ConsoleStream,
    /// Write to this file instead, overwriting it. To append, use the `file` sink.
    pub path: Option<String>,
    /// Output order. `arrival`: as events arrive, in order within each container or file. `time`: all of them merged
    /// by time.
    pub order: OutputOrder,
    /// With `order: time`: maximum age up to which an event waits for earlier ones from other logs, such as `300ms`. If
    /// unset, it waits until none can arrive: a second or two if the other logs are idle.
    pub window: Option<Interval>,
    /// Show only the last N existing events, then all new ones.
    pub tail: Option<usize>,
    /// Regular expressions to highlight in the `text` format.
    pub highlight: Vec<String>,
    /// Append the event id to JSON output as the last key, `id`.
    pub id: bool,
    /// Keep the pipeline running when the stream's reader exits, as `head` does, and discard the further output.
    pub ignore_closed: bool,
}

impl Default for ConsoleSettings {
    fn default() -> Self {
        ConsoleSettings {
            format: "text".to_owned(),
            color: ColorChoice::Auto,
            utc: false,
            zone: None,
            timestamps: false,
            stream: ConsoleStream::Stdout,
            path: None,
            order: OutputOrder::Arrival,
            window: None,
            tail: None,
            highlight: Vec::new(),
            id: false,
            ignore_closed: false,
        }
    }
}

/// When to use colours.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ColorChoice {
    /// On a terminal.
    #[default]
    Auto,
    /// Always use colours.
    Always,
    /// Never use colours.
    Never,
}

/// The standard stream that a sink prints to.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum ConsoleStream {
    /// Standard output.
    #[default]
    Stdout,
    /// Standard error.
    Stderr,
}

impl ConsoleStream {
    /// Whether the stream is a terminal.
    pub fn is_terminal(self) -> bool {
        match self {
            ConsoleStream::Stdout => io::stdout().is_terminal(),
            ConsoleStream::Stderr => io::stderr().is_terminal(),
        }
    }

    /// Detects whether the stream is a terminal, a pipe or a file.
    pub fn reader(self) -> StreamReader {
        if self.is_terminal() {
            return StreamReader::Terminal;
        }
        match self.metadata() {
            Some(metadata) if metadata.file_type().is_fifo() => StreamReader::Pipe,
            _ => StreamReader::File,
        }
    }

    /// The regular file that the stream is redirected to.
    pub fn redirected_file(self) -> Option<Inode> {
        self.metadata().filter(Metadata::is_file).as_ref().map(Inode::from_metadata)
    }

    fn metadata(self) -> Option<Metadata> {
        let fd = match self {
            ConsoleStream::Stdout => io::stdout().as_fd().try_clone_to_owned(),
            ConsoleStream::Stderr => io::stderr().as_fd().try_clone_to_owned(),
        };
        File::from(fd.ok()?).metadata().ok()
    }

    /// Current terminal width in columns.
    pub(super) fn width(self) -> Option<usize> {
        let size = match self {
            ConsoleStream::Stdout => terminal_size::terminal_size_of(io::stdout()),
            ConsoleStream::Stderr => terminal_size::terminal_size_of(io::stderr()),
        };
        size.map(|(width, _)| usize::from(width.0)).filter(|width| *width > 0)
    }

    /// Returns a writer for the stream.
    pub fn writer(self) -> Box<dyn Write + Send> {
        match self {
            ConsoleStream::Stdout => Box::new(io::stdout()),
            ConsoleStream::Stderr => Box::new(io::stderr()),
        }
    }

    /// Name for messages.
    pub fn name(self) -> &'static str {
        match self {
            ConsoleStream::Stdout => "standard output",
            ConsoleStream::Stderr => "standard error",
        }
    }
}

/// The live consumer of a stream, if any.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StreamReader {
    /// A terminal.
    Terminal,
    /// A pipe to another program, which may print to the same terminal.
    Pipe,
    /// A file, which has no live consumer.
    File,
}

impl StreamReader {
    /// Clears the progress line if output could mix with it. For a terminal, the returned guard locks out other
    /// writers. A pipe gets no guard, because a slow reader would block them.
    pub fn clear_progress(self) -> Option<MutexGuard<'static, Terminal>> {
        match self {
            StreamReader::Terminal => Some(lock_terminal_for_output()),
            StreamReader::Pipe => {
                drop(lock_terminal_for_output());
                None
            }
            StreamReader::File => None,
        }
    }
}

/// Output order of events from several partitions.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize, schemars::JsonSchema,
)]
#[serde(rename_all = "lowercase")]
pub enum OutputOrder {
    /// In order of arrival.
    #[default]
    Arrival,
    /// By time.
    Time,
}

impl ColorChoice {
    /// Whether to use colours, given the output type and the environment variables.
    pub fn is_on(self, terminal: bool, env: impl Fn(&str) -> Option<String>) -> bool {
        let set = |name| env(name).is_some_and(|value| !value.is_empty());
        match self {
            ColorChoice::Always => true,
            ColorChoice::Never => false,
            ColorChoice::Auto if set("NO_COLOR") => false,
            ColorChoice::Auto if env("CLICOLOR_FORCE").is_some_and(|v| !v.is_empty() && v != "0") => true,
            ColorChoice::Auto => terminal && env("TERM").as_deref() != Some("dumb"),
        }
    }
}
