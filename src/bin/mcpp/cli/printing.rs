//! Writes the commands' output, their messages and mcpp's own log.
//!
//! Any text may quote a log, so these functions escape its [control characters](mcpp::base::lexer::controls), and their
//! callers need not.

use std::fmt;
use std::io::{self, IsTerminal, Write};

use tracing::field::Field;
use tracing_subscriber::EnvFilter;
use tracing_subscriber::field::MakeExt as _;
use tracing_subscriber::fmt::format::{Writer, debug_fn};
use unicode_width::UnicodeWidthChar;

use super::{DONE, fail};
use mcpp::base::lexer::controls::{escape, escape_message, escape_painted};
use mcpp::base::telemetry::follow_status::{Terminal, clear_status_line};

/// Writes text or JSON to stdout. A closed pipe counts as success.
pub(super) fn print(text: &str) -> u8 {
    write_stdout(&escape(text))
}

/// Like [`print()`], but keeps the colours of tables.
pub(super) fn print_painted(text: &str) -> u8 {
    write_stdout(&escape_painted(text))
}

/// Like [`print()`], but a pipe or a file gets the exact text, because an escape would change CSV or HTML.
pub(super) fn print_data(text: &str) -> u8 {
    if io::stdout().is_terminal() { print(text) } else { write_stdout(text) }
}

fn write_stdout(text: &str) -> u8 {
    match io::stdout().lock().write_all(text.as_bytes()) {
        Ok(()) => DONE,
        Err(error) if error.kind() == io::ErrorKind::BrokenPipe => DONE,
        Err(error) => fail(format!("cannot write to stdout: {error}")).print(),
    }
}

/// A message as its lines on stderr.
pub(super) fn to_notice(message: &str) -> String {
    format!("mcpp: {}\n", escape_message(message))
}

/// Prints a message to stderr.
pub(super) fn print_notice(message: &str) {
    print_to_stderr(&to_notice(message));
}

/// Writes text to stderr, clearing the status line first.
pub(super) fn print_to_stderr(text: &str) {
    let _guard = clear_status_line();
    // A closed terminal must not keep a command from undoing its changes.
    drop(io::stderr().write_all(escape(text).as_bytes()));
}

/// Draws the status line on stderr, in place of the last one.
pub(super) fn draw_status_line(terminal: &mut Terminal, text: &str) {
    let columns = terminal_size::terminal_size_of(io::stderr()).map(|(width, _)| usize::from(width.0));
    let columns = columns.filter(|columns| *columns > 0).unwrap_or(80);
    drop(write!(io::stderr(), "\r{}\x1b[K", fit_to_line(text, columns - 1)));
    terminal.has_status_line = true;
}

/// Text as one line of at most this display width.
fn fit_to_line(text: &str, columns: usize) -> String {
    let mut width = 0;
    let fits = |letter: &char| {
        width += letter.width().unwrap_or(0);
        width <= columns
    };
    escape(&text.replace(['\r', '\n', '\t'], " ")).chars().take_while(fits).collect()
}

/// Initialises mcpp's own log: one line per entry on stderr.
pub(super) fn init_logging(filter: &str) {
    // A filter names the parts of a pipeline without their wing, as in `mcpp::sources=debug`.
    let filter = ["sources", "stages", "sinks", "engine"].iter().fold(filter.to_owned(), |filter, part| {
        filter.replace(&format!("mcpp::{part}"), &format!("mcpp::pipeline::{part}"))
    });
    let filter = EnvFilter::try_new(filter).unwrap_or_else(|_| EnvFilter::new("warn"));
    // kube warns at each connection to a cluster whose certificate is not verified, and logs the errors that it returns.
    let filter = "kube_client=off".parse().into_iter().fold(filter, EnvFilter::add_directive);
    let colour = io::stderr().is_terminal() && std::env::var_os("NO_COLOR").is_none();
    let started = tracing_subscriber::fmt()
        .with_env_filter(filter)
        .fmt_fields(debug_fn(write_log_field).delimited(" "))
        .with_writer(|| LogWriter)
        .with_ansi(colour)
        .with_target(false)
        .try_init();
    // Only a second call in one process (in tests) fails; the first subscriber then stays.
    drop(started);
}

fn write_log_field(out: &mut Writer<'_>, field: &Field, value: &dyn fmt::Debug) -> fmt::Result {
    let value = escape_message(&format!("{value:?}"));
    match field.name() {
        "message" => out.write_str(&value),
        name if out.has_ansi_escapes() => write!(out, "\x1b[3m{name}\x1b[0m\x1b[2m=\x1b[0m{value}"),
        name => write!(out, "{name}={value}"),
    }
}

/// Writes log entries to stderr; on a terminal each takes the place of a status line.
struct LogWriter;

impl Write for LogWriter {
    fn write(&mut self, entry: &[u8]) -> io::Result<usize> {
        let stderr = io::stderr();
        // A blocked terminal must not block a redirected log.
        let _guard = stderr.is_terminal().then(clear_status_line);
        stderr.lock().write_all(entry)?;
        Ok(entry.len())
    }

    fn flush(&mut self) -> io::Result<()> {
        io::stderr().flush()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn status_line_fits_and_has_no_control_characters() {
        assert_eq!(fit_to_line("a\x1b[2J\n\u{202e}b", 80), "a␛[2J \\u202eb");
        assert_eq!(
            [fit_to_line("日本語", 5), fit_to_line("abc", 3), fit_to_line("abc", 2)],
            ["日本", "abc", "ab"]
        );
    }
}
