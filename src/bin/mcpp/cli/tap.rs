//! `mcpp tap`: prints the events at one point of a running pipeline.

use std::io::{self, BufRead, BufReader, ErrorKind, IsTerminal, Write};
use std::num::NonZeroU64;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};

use clap::Args;

use super::locations::pipeline_dirs;
use super::{CommandResult, DONE, existing_data_dir, fail, print, print_notice, usage};
use crate::watch::alerts::pipeline::check_options;
use mcpp::base::config::suggest;
use mcpp::base::lexer::controls::escape_bytes;
use mcpp::pipeline::checkpoint::data_dir::is_running;
use mcpp::pipeline::engine;
use mcpp::pipeline::engine::tap::protocol::{
    CONTROL, MAX_REQUEST_BYTES, TapReply, TapRequest, with_socket_path,
};
use mcpp::pipeline::plan::Plan;
use mcpp::pipeline::plan::files::read_file;

const EXAMPLES: &str = "\
Examples:
  mcpp tap mcpp.yaml --list
  mcpp tap mcpp.yaml parse --where 'level >= WARN'
  mcpp tap sidecar errors --limit 10
  mcpp tap sidecar | mcpp logs - --follow

Events are printed as NDJSON. A viewer that falls behind misses events; their number goes to stderr.";

/// Arguments of `mcpp tap`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub struct TapArgs {
    /// The name of a running pipeline, or its file.
    pub pipeline: String,
    /// Show the output of this stage or source, or the input of this sink. Default: the output of the shared stages.
    pub stage: Option<String>,
    /// Show only the events that match this expression.
    #[arg(long = "where", value_name = "EXPRESSION")]
    pub condition: Option<String>,
    /// Exit after N events.
    #[arg(long, value_name = "N")]
    pub limit: Option<NonZeroU64>,
    /// List the values of STAGE.
    #[arg(long)]
    pub list: bool,
    /// The data directory of `mcpp run`. Default: $XDG_STATE_HOME/mcpp, or /var/lib/mcpp for root.
    #[arg(long, value_name = "DIR")]
    pub data_dir: Option<PathBuf>,
}

/// Prints events until the limit or the pipeline's end, and returns the exit code.
pub fn run(args: &TapArgs) -> CommandResult {
    let request = match args.list {
        true => TapRequest::List,
        false => TapRequest::Watch { stage: args.stage.clone(), condition: args.condition.clone() },
    };
    let request = serde_json::to_string(&request).expect("strings always serialise") + "\n";
    if request.len() > MAX_REQUEST_BYTES {
        return Err(usage(format!("STAGE and --where exceed {MAX_REQUEST_BYTES} bytes; shorten them")));
    }
    let dir = existing_data_dir(args.data_dir.as_deref())?;
    let name = pipeline_name(&args.pipeline, &dir);
    let stream = connect(&dir.join(&name))
        .and_then(|mut stream| stream.write_all(request.as_bytes()).map(|()| stream))
        .map_err(|cause| fail(describe_failure(&name, &dir, &cause)))?;
    match print_events(stream, args.limit.map_or(u64::MAX, NonZeroU64::get)) {
        Ok(ended) => ended,
        Err(cause) if cause.kind() == ErrorKind::BrokenPipe => Ok(DONE),
        Err(cause) => Err(fail(format!("cannot show the events of `{name}`: {cause}"))),
    }
}

/// Resolves a file to the name of its pipeline. Errors in the file, such as unset variables, do not matter.
fn pipeline_name(given: &str, dir: &Path) -> String {
    let path = Path::new(given);
    if !path.is_file() || dir.join(given).is_dir() {
        return given.to_owned();
    }
    if let Some(running) =
        engine::states_of_file(dir, path).into_iter().find(|name| is_running(&dir.join(name), name))
    {
        return running;
    }

    let Ok(document) = read_file(path) else { return given.to_owned() };
    let checked = Plan::build(&document, &check_options());
    let name = checked.plan.and_then(|plan| engine::state_name(dir, &plan).ok());
    name.unwrap_or_else(|| checked.explain.name().to_owned())
}

fn connect(pipeline_dir: &Path) -> io::Result<UnixStream> {
    with_socket_path(pipeline_dir, |path| UnixStream::connect(path))
}

fn describe_failure(name: &str, dir: &Path, cause: &io::Error) -> String {
    if !matches!(cause.kind(), ErrorKind::NotFound | ErrorKind::ConnectionRefused) {
        return format!(
            "cannot connect to `{name}` in {}: {cause}; run as the pipeline's user",
            dir.display()
        );
    }
    let running: Vec<String> = pipeline_dirs(dir)
        .into_iter()
        .filter_map(|(name, path)| connect(&path).is_ok().then_some(name))
        .collect();
    let help = suggest::help(name, running.iter().map(String::as_str));
    let help = help.as_deref().unwrap_or("start it with `mcpp run`, or pass its --data-dir");
    format!("no pipeline `{name}` is running in {}; {help}", dir.display())
}

fn print_events(stream: UnixStream, mut remaining: u64) -> io::Result<CommandResult> {
    let (mut reader, mut line, is_terminal) =
        (BufReader::new(stream), Vec::new(), io::stdout().is_terminal());
    while remaining > 0 {
        line.clear();
        reader.read_until(b'\n', &mut line)?;
        if !line.ends_with(b"\n") {
            print_notice("the pipeline has stopped or was reloaded");
            break;
        }
        if line[0] == CONTROL {
            match print_reply(serde_json::from_slice(&line[1..])?) {
                Some(ended) => return Ok(ended),
                None => continue,
            }
        }
        if is_terminal {
            line = escape_bytes(&line);
        }
        io::stdout().write_all(&line)?;
        remaining -= 1;
    }
    Ok(Ok(DONE))
}

/// Returns the command's result if this is the last reply.
fn print_reply(reply: TapReply) -> Option<CommandResult> {
    match reply {
        TapReply::Attached(point) => print_notice(&format!("watching {point}")),
        TapReply::Warning(text) => print_notice(&text),
        TapReply::Dropped(events) => {
            print_notice(&format!("missed {events} events; select fewer with --where"))
        }
        TapReply::Points(names) => return Some(Ok(print(&(names.join("\n") + "\n")))),
        TapReply::Busy(viewers) => {
            return Some(Err(fail(format!("the pipeline already has {viewers} viewers; stop one"))));
        }
        TapReply::Invalid(text) => return Some(Err(usage(text))),
    }
    None
}
