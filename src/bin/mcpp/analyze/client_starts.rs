//! Finds the failed starts in the logs of desktop clients, with the server's last words.
//!
//! Unlike the other totals, this depends on the order of one log's lines, in which its batches arrive.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use mcpp::base::event::{Nanos, SECOND};
use mcpp::base::lexer::client_entry::own_line;
use mcpp::base::sorting::SharedSort as _;
use mcpp::base::text::human::{clean, failure_reason};
use mcpp::mcp::calls::conversation::starts::{ProblemKind, Starts, describe_exit, last_lines};

/// Lines of output that are kept per start.
const MAX_OUTPUT_LINES: usize = 60;

/// Failed starts that are kept per server, until they are summed up.
const MAX_FAILURES: usize = 1000;

/// A start that takes longer hangs. It is the timeout of the clients that have one.
const MAX_WAIT: Nanos = 30 * SECOND;

/// Claude Desktop logs an event in two files within this time.
const SAME_EVENT: Nanos = SECOND / 10;

/// What a line says about the start of a server.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Stage {
    /// The client starts the server.
    Begun,
    /// The server has answered a request.
    Answered,
    /// The server has answered with an error, other than that it lacks the method.
    Refused,
    /// The handshake is complete.
    Connected,
    /// The client ends the server.
    Stopped,
    /// The client still waits for the answer to `initialize`.
    Waiting,
    /// The server has not answered in time.
    TimedOut,
    /// The connection has ended.
    Ended,
    /// The client cannot read a line of the server's stdout.
    StrayText,
    /// Output of the server, or an error that the client reports.
    Output,
}

/// The starts of the clients' sentences. The first that fits decides.
const SENTENCES: [(&str, Stage); 25] = [
    ("Unexpected token", Stage::StrayText),
    ("Failed to parse message", Stage::StrayText),
    ("Initializing server", Stage::Begun),
    ("Using MCP server command", Stage::Begun),
    ("Server started and connected", Stage::Begun),
    ("Starting server", Stage::Begun),
    ("Starting connection", Stage::Begun),
    ("Starting new stdio process", Stage::Begun),
    ("Message from server: ", Stage::Answered),
    ("Discovered ", Stage::Connected),
    ("Successfully connected", Stage::Connected),
    ("Connection established", Stage::Connected),
    ("Found ", Stage::Connected),
    ("Shutting down server", Stage::Stopped),
    ("Client transport closed", Stage::Stopped),
    ("Stopping server", Stage::Stopped),
    (r#"Message from client: {"jsonrpc":"2.0","method":"notifications/cancelled""#, Stage::TimedOut),
    ("Waiting for server to respond", Stage::Waiting),
    ("Connection timeout triggered", Stage::TimedOut),
    ("Server transport closed", Stage::Ended),
    ("Server disconnected", Stage::Ended),
    ("Server exited before responding", Stage::Ended),
    ("Connection state: Error", Stage::Ended),
    ("Connection failed", Stage::Ended),
    ("Client closed for command", Stage::Ended),
];

/// A line of a client's log.
#[derive(Debug)]
pub(super) struct ClientLine {
    time: Nanos,
    stage: Stage,
    /// The output, or the client's reason for an end.
    text: String,
}

impl ClientLine {
    /// Reads a record; `None` for the client's other lines.
    pub(super) fn new(raw: &[u8], time: Nanos) -> Option<ClientLine> {
        let text = |bytes: &[u8]| failure_reason::truncated(&clean(bytes, true));
        let Some(own) = own_line(raw) else {
            let lines = raw.split(|byte| *byte == b'\n').map(text);
            return Some(ClientLine { time, stage: Stage::Output, text: Vec::from_iter(lines).join("\n") });
        };

        let words = own.text.split(|byte| *byte == b'\n').next().unwrap_or_default();
        let known = SENTENCES.iter().find(|(start, _)| words.starts_with(start.as_bytes()));
        let stage = known.map(|(_, stage)| *stage).or(own.is_error.then_some(Stage::Output))?;
        let words = text(words);
        let words = words.split(" { metadata").next().unwrap_or_default();
        let stage = if stage == Stage::Answered { stage_of_message(words)? } else { stage };
        let text = match stage {
            Stage::Output | Stage::StrayText => words,
            Stage::Refused => words.split_once(": ").map_or("", |(_, message)| message),
            Stage::Ended => {
                words.split_once(": ").map_or("", |(_, reason)| reason.trim_start_matches("Error "))
            }
            _ => "",
        };
        Some(ClientLine { time, stage, text: text.to_owned() })
    }
}

/// The stage that a server's message shows, as JSON or in the client's summary; `None` for one that is no answer.
fn stage_of_message(line: &str) -> Option<Stage> {
    let position = |marks: [&str; 2]| marks.into_iter().filter_map(|mark| line.find(mark)).min();
    let kinds = [
        (position(["\"result\":", " result("]), Some(Stage::Answered)),
        (
            position(["\"error\":", " error("]),
            Some(if line.contains("-32601") { Stage::Answered } else { Stage::Refused }),
        ),
        (position(["\"method\":", " method="]), None),
    ];
    let first = kinds.into_iter().filter(|(at, _)| at.is_some()).min_by_key(|(at, _)| *at);
    first.map_or(Some(Stage::Answered), |(_, stage)| stage)
}

/// One start of a server.
#[derive(Debug, Default)]
struct Start {
    begun: Nanos,
    /// The latest time at which the client has waited for longer than [`MAX_WAIT`].
    overdue_at: Option<Nanos>,
    answers: u8,
    has_timed_out: bool,
    is_stopped: bool,
    /// The time of its end, and the client's reason.
    end: Option<(Nanos, String)>,
    output: VecDeque<String>,
}

/// A failed start. Of two reports of one, the greater tells more.
#[derive(Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Failure {
    time: Nanos,
    /// The request that has timed out.
    unanswered: Option<&'static str>,
    output: String,
    reason: String,
}

/// The starts of one server.
#[derive(Debug, Default)]
pub(super) struct ClientStarts {
    /// The start in progress, by log.
    open: FxHashMap<String, Start>,
    failures: Vec<Failure>,
    last_success: Option<Nanos>,
}

impl ClientStarts {
    /// Applies the next line of a log.
    pub(super) fn add(&mut self, log: &str, line: ClientLine, starts: &mut Starts) {
        if line.stage == Stage::Begun {
            let previous = self.open.insert(log.to_owned(), Start { begun: line.time, ..Start::default() });
            self.failures.extend(previous.and_then(Start::into_failure));
            if self.failures.len() >= MAX_FAILURES {
                self.sum_up(starts);
            }
            return;
        }

        let Some(start) = self.open.get_mut(log) else { return };
        match line.stage {
            // A server may answer `initialize`, and then exit.
            Stage::Answered if start.answers == 0 => start.answers = 1,
            Stage::Answered | Stage::Connected => {
                self.open.remove(log);
                self.last_success = self.last_success.max(Some(line.time));
            }
            Stage::Refused => {
                self.open.remove(log);
                let text = format!("the server refused the handshake: {}", line.text);
                starts.add_failure(ProblemKind::Refused, line.time, text, String::new());
            }
            Stage::Stopped => start.is_stopped |= start.end.is_none(),
            Stage::StrayText => {
                let text =
                    format!("the server wrote text to stdout, where clients expect messages: {}", line.text);
                starts.add_failure(ProblemKind::Stdout, line.time, text, String::new());
            }
            Stage::Waiting if line.time.saturating_sub(start.begun) >= MAX_WAIT => {
                start.overdue_at = Some(line.time)
            }
            Stage::Waiting => {}
            Stage::TimedOut => start.has_timed_out = true,
            Stage::Ended => drop(start.end.get_or_insert((line.time, line.text))),
            // The last output may be logged after the end.
            Stage::Output | Stage::Begun => {
                start.output.extend(line.text.lines().map(str::to_owned));
                start.output.drain(..start.output.len().saturating_sub(MAX_OUTPUT_LINES));
            }
        }
    }

    /// Adds all starts to `starts`, at the end of the input.
    pub(super) fn finish(&mut self, starts: &mut Starts) {
        self.failures.extend(self.open.drain().filter_map(|(_, start)| start.into_failure()));
        self.sum_up(starts);
        self.last_success.into_iter().for_each(|time| starts.add_success(time));
    }

    fn sum_up(&mut self, starts: &mut Starts) {
        self.failures.shared_sort();
        for same in self.failures.chunk_by(|a, b| b.time.saturating_sub(a.time) <= SAME_EVENT) {
            let Some(failure) = same.iter().max_by_key(|one| one.output.len()) else { continue };
            let words = if failure.output.is_empty() { &failure.reason } else { &failure.output };
            let (kind, text) = match failure.unanswered {
                Some(request) => (ProblemKind::Handshake, format!("the server did not answer {request}")),
                None => (ProblemKind::Exit, describe_exit(None, words)),
            };
            starts.add_failure(kind, failure.time, text, last_lines(&failure.output).to_owned());
        }
        self.failures.clear();
    }
}

impl Start {
    fn into_failure(self) -> Option<Failure> {
        let end = self.end.filter(|_| self.has_timed_out || !self.is_stopped);
        let is_unanswered = self.has_timed_out || end.is_none();
        let (time, reason) = end.or(self.overdue_at.map(|time| (time, String::new())))?;
        let output = Vec::from(self.output).join("\n").trim().to_owned();
        let request = if self.answers == 0 { "`initialize`" } else { "the request after `initialize`" };
        Some(Failure { time, unanswered: is_unanswered.then_some(request), output, reason })
    }
}
