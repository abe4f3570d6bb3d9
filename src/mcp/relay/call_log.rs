//! Formats the relay's JSON lines: one per request, and notices.
//!
//! * A line is shorter than [`ATOMIC_WRITE`] bytes, whatever the client or the server sends.
//! * Keys follow OpenTelemetry's conventions for MCP where those have one.

use std::fmt::Display;
use std::hash::{BuildHasher as _, RandomState};
use std::io::Write as _;
use std::net::IpAddr;
use std::time::Duration;

use hyper::StatusCode;

use super::LogOptions;
use super::call_table::{
    AccessRequest, Call, CallEnd, CallEvent, CallSession, Channel, MAX_TEXT, MAX_USER, Notice, Reporter,
    ServerExit, masked,
};
use super::log_queue::{ATOMIC_WRITE, LogQueue};
use super::scanner::MAX_TOOL_BYTES;
use crate::base::event::time::TimeWriter;
use crate::base::event::tool_calls::{
    ABOUT_INPUT, ARGUMENTS_HASH, DELAY, DROPPED_LINES, ERROR_MARK, INFERRED_SESSION, LISTED_TOOLS,
    LOCKED_OUT, NAME_MAX, NEWER_REVISION, NO_ERROR_TEXT, RESULT_HASH, TIMED_OUT, TOLERATED, VIOLATION,
    session_hash,
};
use crate::base::event::{ErrorClass, Nanos, span_fields, unix_now};
use crate::base::lexer::escape::escape_into;
use crate::base::masking::mask_log_text;
use crate::base::text::human::clean;
use crate::mcp::answer_check::Verdict;
use crate::mcp::calls::conversation::starts::{
    EXITED_ON_DISCOVERY, MAX_STDERR, ProblemKind, describe_exit, last_lines,
};
use crate::mcp::calls::tool_lists::{ChangeKind, MAX_LISTED_TOOLS, ToolChange, ToolList};

/// Maximum escaped length of a short value. A call's arguments come last, and get the room that the other values leave.
const MAX_SHORT: usize = 96;

/// The escaped length of the first line of a result that reads like an error.
const MAX_ERROR_LINE: usize = 200;

/// The escaped length at which a line of a tool list takes no further tool. The longest digest still fits.
const MAX_DIGESTS: usize = 3000;

/// The command that writes the lines.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Transport {
    /// `mcpp wrap`.
    Stdio,
    /// `mcpp proxy`.
    Http,
}

/// Writes lines to the queue.
#[derive(Debug)]
pub struct CallLog {
    queue: LogQueue,
    options: LogOptions,
    transport: Transport,
    /// Makes `mcpp.call` unique among the processes that share a log.
    process_id: u32,
    /// The key of the hashes in the lines. It is random, and never leaves the process.
    key: RandomState,
    time: TimeWriter,
    /// The time of the next lines, in place of the system's.
    pub simulated_time: Option<Nanos>,
}

/// A JSON object under construction.
struct Line(Vec<u8>);

impl Line {
    /// Adds a string, truncated to `limit` escaped bytes. An empty one is omitted.
    fn text(&mut self, key: &str, value: &str, limit: usize) {
        if value.is_empty() {
            return;
        }
        self.raw(key, '"');
        self.end_text(value, limit);
    }

    /// Adds the rest of a string after its opening quote.
    fn end_text(&mut self, value: &str, limit: usize) {
        let start = self.0.len();
        escape_into(value.as_bytes(), &mut self.0);
        if self.0.len() - start > limit {
            self.0.truncate(start);
            for character in value.chars() {
                let before = self.0.len();
                escape_into(character.encode_utf8(&mut [0; 4]).as_bytes(), &mut self.0);
                if self.0.len() - start > limit {
                    self.0.truncate(before);
                    break;
                }
            }
        }
        self.0.push(b'"');
    }

    /// Adds a value that is already JSON.
    fn raw(&mut self, key: &str, value: impl Display) {
        write!(self.0, ",\"{key}\":{value}").expect("a vector accepts all bytes");
    }

    /// Adds a string that needs no escaping.
    fn word(&mut self, key: &str, value: impl Display) {
        self.raw(key, format_args!("\"{value}\""));
    }

    fn milliseconds(&mut self, key: &str, duration: Duration) {
        self.raw(key, format_args!("{}.{:03}", duration.as_millis(), duration.subsec_micros() % 1000));
    }

    fn finish(mut self) -> Box<[u8]> {
        self.0.extend_from_slice(b"}\n");
        debug_assert!(self.0.len() < ATOMIC_WRITE);
        self.0.as_slice().into()
    }
}

impl CallLog {
    /// Writes the start line, from which on `extract` counts only these lines.
    pub fn start(queue: LogQueue, options: LogOptions, transport: Transport) -> CallLog {
        // Each `RandomState` has different keys.
        let process_id = RandomState::new().hash_one(std::process::id()) as u32;
        let mut log = CallLog {
            queue,
            options,
            transport,
            process_id,
            key: RandomState::new(),
            time: TimeWriter::default(),
            simulated_time: None,
        };
        let mut line = log.line("info", "watching tool calls");
        line.word("mcpp.version", env!("CARGO_PKG_VERSION"));
        if transport == Transport::Http {
            line.raw("mcpp.sessions", 0);
        }
        log.queue.push(line.finish(), true);
        log
    }

    /// Writes a warning that counts nothing.
    pub fn warn(&mut self, message: &str) {
        let line = self.line("warn", message);
        self.queue.push(line.finish(), false);
    }

    /// Writes a warning about a refused HTTP request. `is_locked_out` marks a client's request that no other line reports.
    pub fn warn_refused(&mut self, message: &str, status: StatusCode, client: IpAddr, is_locked_out: bool) {
        let mut line = self.line("warn", message);
        line.raw("http.response.status_code", status.as_u16());
        line.word("client.address", client.to_canonical());
        if is_locked_out {
            line.raw(LOCKED_OUT, true);
        }
        self.queue.push(line.finish(), false);
    }

    /// Reports the lines that the queue has dropped, once it accepts lines again.
    pub fn report_dropped(&mut self) {
        let Some(count) = self.queue.take_dropped() else { return };
        let cause =
            if self.options.file.is_some() { "the file was not writable" } else { "stderr was not read" };
        // The word "tool" takes the line through the prefilter of a command that counts calls.
        let message = format!("dropped {count} lines because {cause}; the counts of tool calls are too low");
        let mut line = self.line("warn", &message);
        line.raw(DROPPED_LINES, count);
        self.queue.push_report(line.finish(), count);
    }

    /// Reports the start of a line on a stdio server's stdout that is no message.
    pub fn report_stray_text(&mut self, start: &[u8], follows_call: bool) {
        // A broken message may have a result, and a tool may print its arguments.
        let text = start.split(|byte| *byte == b'{').next().unwrap_or_default().trim_ascii();
        let text = match text {
            _ if follows_call && !self.options.results => "after a tool call; --results logs it".into(),
            [] => "a broken message".into(),
            _ => masked(clean(text, true).as_bytes()),
        };
        let mut line = self.notice(
            "warn",
            &format!("the server wrote text to stdout, where clients expect messages: {text}"),
        );
        line.word("mcpp.problem", ProblemKind::Stdout.as_str());
        self.queue.push(line.finish(), true);
    }

    fn report_exit(&mut self, exit: ServerExit<'_>, is_problem: bool) {
        let stderr = mask_log_text(&clean(exit.stderr, true));
        let stderr = stderr.trim_end();
        let mut line = if is_problem {
            self.notice("error", &describe_exit(Some(exit.code), stderr))
        } else {
            self.notice("info", EXITED_ON_DISCOVERY)
        };
        if is_problem {
            line.word("mcpp.problem", ProblemKind::Exit.as_str());
        }
        line.raw("process.exit.code", exit.code);
        // Escapes at most double these lines.
        line.text("mcpp.stderr", last_lines(stderr), 2 * MAX_STDERR);
        self.queue.push(line.finish(), true);
    }

    /// Writes the changes and then the list, all with one time, by which a reader finds the parts of a long list.
    fn report_list(&mut self, request: &Call, list: &ToolList, changes: &[ToolChange]) {
        let time = self.now();
        let client = request.peer.client.as_deref().unwrap_or_default();
        for change in changes {
            let level = if change.kind == ChangeKind::Changed { "warn" } else { "info" };
            let mut line = self.line_at(time, level, &format!("tool {}", change.kind.as_str()));
            line.text("mcpp.tool.name", &change.tool, NAME_MAX);
            line.word("mcpp.tool.fingerprint", &change.fingerprint);
            line.text("mcpp.client", client, MAX_SHORT);
            self.queue.push(line.finish(), false);
        }
        let (mut tools, fingerprint) = (list.0.iter().peekable(), list.fingerprint());
        loop {
            let mut line = self.line_at(time, "info", "tools listed");
            line.raw("mcpp.tools.count", list.0.len());
            line.raw("mcpp.tools.size", list.size());
            line.word("mcpp.tools.fingerprint", &fingerprint);
            line.text("mcpp.client", client, MAX_SHORT);
            if request.credentials != 0 {
                line.raw("mcpp.tools.personal", true);
            }
            line.raw("mcpp.tools.digests", '[');
            while let Some((name, tool)) = tools.next_if(|_| line.0.len() < MAX_DIGESTS) {
                line.0.extend_from_slice(if line.0.ends_with(b"[") { b"\"" } else { b",\"" });
                line.end_text(&format!("{} {} {name}", tool.fingerprint, tool.size), 2 * NAME_MAX);
            }
            line.0.push(b']');
            self.queue.push(line.finish(), false);
            if tools.peek().is_none() {
                return;
            }
        }
    }

    /// Starts a line that names neither a tool nor a request id. The protocol's name lets it pass the prefilter of `extract`.
    fn notice(&mut self, level: &str, message: &str) -> Line {
        let mut line = self.line(level, message);
        line.word("rpc.system.name", "jsonrpc");
        line
    }

    fn report_access(&mut self, request: AccessRequest, channel: &Channel, has_failed: bool) {
        let mut line = match (request, has_failed) {
            (AccessRequest::Stream, _) => self.notice("warn", "event stream failed"),
            (_, true) => self.notice("warn", "sign-in failed"),
            (_, false) => self.notice("info", "sign-in finished"),
        };
        if let Some(status) = channel.status {
            line.raw("http.response.status_code", status.as_u16());
        }
        if self.options.errors {
            line.text("error.message", &masked(&channel.error_text), MAX_TEXT);
        }
        if let Some(address) = channel.address {
            line.word("client.address", address);
        }
        if has_failed {
            line.raw(LOCKED_OUT, true);
        }
        self.queue.push(line.finish(), false);
    }

    /// The line of a request that is no tool call.
    fn report_request(&mut self, call: &Call, event: &CallEvent<'_>) -> bool {
        let (mut line, problem) = match event {
            // A monitor probes every few seconds.
            _ if call.is_probe => return true,
            CallEvent::Withdrawn | CallEvent::Refused(..) => return true,
            CallEvent::Progress => (self.line("info", "request progress"), None),
            CallEvent::Running(_) => {
                (self.line("warn", "request running"), call.is_handshake().then_some(ProblemKind::Handshake))
            }
            CallEvent::Ended(CallEnd { error: None, .. }) => (self.line("info", "request finished"), None),
            CallEvent::Ended(end) => (self.line("warn", "request failed"), end.problem),
        };
        line.word("mcpp.call", format_args!("{:08x}-{}", self.process_id, call.serial));
        line.text("mcp.method.name", &call.method, MAX_SHORT);
        problem.into_iter().for_each(|problem| line.word("mcpp.problem", problem.as_str()));
        if call.method == "prompts/get" {
            line.text("gen_ai.prompt.name", &call.tool, NAME_MAX);
        }
        if self.options.arguments {
            line.text("mcp.resource.uri", &masked(&call.uri), MAX_TEXT);
        }
        match event {
            CallEvent::Ended(end) => {
                add_outcome(&mut line, end, self.options.errors || problem.is_some());
                if end.error.is_none()
                    && let Some(tools) = end.response.and_then(|answer| call.listed_tools(answer))
                {
                    line.raw(LISTED_TOOLS, tools);
                }
                if let Some(revision) = end.response.and_then(|answer| call.newer_revision(answer)) {
                    line.text(NEWER_REVISION, &revision, MAX_SHORT);
                }
            }
            CallEvent::Running(elapsed) => line.milliseconds("mcpp.elapsed_ms", *elapsed),
            _ => {}
        }
        self.add_request(&mut line, call);
        self.queue.push(line.finish(), false)
    }

    fn line(&mut self, level: &str, message: &str) -> Line {
        self.line_at(self.now(), level, message)
    }

    fn now(&self) -> Nanos {
        self.simulated_time.unwrap_or_else(unix_now)
    }

    fn line_at(&mut self, time: Nanos, level: &str, message: &str) -> Line {
        let mut line = Line(Vec::with_capacity(1024));
        line.0.extend_from_slice(b"{\"time\":\"");
        self.time.write(time, &mut line.0);
        line.0.push(b'"');
        line.word("level", level);
        line.word("logger", if self.transport == Transport::Stdio { "mcpp.wrap" } else { "mcpp.proxy" });
        line.text("message", message, MAX_TEXT);
        line.text("service.name", self.options.service.as_deref().unwrap_or_default(), NAME_MAX);
        line
    }

    fn add_request(&self, line: &mut Line, call: &Call) {
        line.text("jsonrpc.request.id", &call.id, MAX_SHORT);
        line.text("mcp.protocol.version", call.peer.version.as_deref().unwrap_or_default(), MAX_SHORT);
        match call.session {
            Some(CallSession::Stated(hash)) => line.word("mcp.session.id", session_hash(hash)),
            Some(own) => line.word("mcp.session.id", session_hash(self.key.hash_one(own))),
            None => {}
        }
        if let Some(CallSession::Inferred(_)) = call.session {
            line.raw(INFERRED_SESSION, true);
        }
        line.text("user.id", call.user.as_deref().unwrap_or_default(), MAX_USER);
        line.word("network.transport", if self.transport == Transport::Stdio { "pipe" } else { "tcp" });
        if let Some(address) = call.address {
            line.word("client.address", address);
        }
        line.text("mcpp.client", call.peer.client.as_deref().unwrap_or_default(), MAX_SHORT);
        line.raw("mcpp.request.size", call.request_size);
        if let Some(parent) = call.parent {
            line.word("trace_id", format_args!("{:032x}", parent.trace_id));
            if parent.span_id != 0 {
                line.word(span_fields::PARENT_ID, format_args!("{:016x}", parent.span_id));
            }
        }
        if call.is_tool_call() {
            const KEY: &str = "gen_ai.tool.call.arguments";
            self.add_hash(line, ARGUMENTS_HASH, call.arguments_hash);
            let room = ATOMIC_WRITE.saturating_sub(line.0.len() + KEY.len() + r#","":""}"#.len() + 2);
            line.text(KEY, &call.arguments, room.min(MAX_TEXT));
        }
    }

    fn add_hash(&self, line: &mut Line, key: &str, hash: u64) {
        line.word(key, format_args!("{:016x}", self.key.hash_one((key, hash))));
    }
}

fn add_outcome(line: &mut Line, end: &CallEnd<'_>, has_error_text: bool) {
    if let Some(duration) = end.duration {
        line.milliseconds("duration_ms", duration);
    }
    if let Some(delay) = end.delay {
        line.milliseconds(DELAY, delay);
    }
    if let Some(error) = end.error {
        line.word("error.type", error.as_str());
    }
    if has_error_text && (end.error.is_some() || end.is_locked_out) {
        line.text("error.message", &masked(end.text), MAX_TEXT);
        let is_answered = !matches!(end.error, Some(ErrorClass::Lost | ErrorClass::Cancelled));
        if end.text.is_empty() && is_answered && !matches!(end.verdict, Verdict::Rejected(_)) {
            line.raw(NO_ERROR_TEXT, true);
        }
    }
    if end.has_timed_out {
        line.raw(TIMED_OUT, true);
    }
    match &end.verdict {
        Verdict::Accepted => {}
        Verdict::Unchecked(reason) => line.word("mcpp.unchecked", reason.as_str()),
        Verdict::Rejected(violation) => {
            line.text("error.message", &violation.text, MAX_TEXT);
            line.raw(VIOLATION, true);
            if violation.is_tolerated {
                line.raw(TOLERATED, true);
            }
        }
    }
    if let Some(code) = end.code {
        line.word("rpc.response.status_code", code);
    }
    if let Some(status) = end.status {
        line.raw("http.response.status_code", status.as_u16());
    }
    if end.is_locked_out {
        line.raw(LOCKED_OUT, true);
    }
    if let Some(response) = end.response {
        line.raw("mcpp.response.size", response.size);
    }
}

/// Adds what the text of a tool's answer shows, which is not logged by default.
fn add_marks(line: &mut Line, call: &Call, end: &CallEnd<'_>, has_error_text: bool) {
    let Some(response) = end.response else { return };
    let Some(answer) = response.task.answer.as_ref().or(response.answer.as_ref()) else { return };
    let denies_success = end.error.is_none() && answer.reports_failure();
    let is_error_text = denies_success || end.error.is_none() && answer.has_error_mark();

    if denies_success {
        line.raw("mcpp.result.success", false);
    }
    if is_error_text {
        line.raw(ERROR_MARK, true);
    }
    // It may be an ordinary result after all, so less of it is logged.
    if is_error_text && has_error_text {
        let text = masked(answer.text.trim_ascii_start());
        line.text("error.message", text.lines().next().unwrap_or_default(), MAX_ERROR_LINE);
    }
    if (is_error_text || matches!(end.error, Some(ErrorClass::Tool | ErrorClass::Protocol)))
        && call.is_subject_of(end.text)
    {
        line.raw(ABOUT_INPUT, true);
    }
}

impl Reporter for CallLog {
    fn report(&mut self, call: &Call, event: CallEvent<'_>) -> bool {
        if !call.is_tool_call() {
            return self.report_request(call, &event);
        }
        let mut line = match &event {
            CallEvent::Running(_) => self.line("info", "tool call running"),
            CallEvent::Ended(CallEnd { error: None, .. }) => self.line("info", "tool call finished"),
            CallEvent::Ended(_) => self.line("warn", "tool call failed"),
            CallEvent::Progress => self.line("info", "tool call progress"),
            CallEvent::Refused(..) => self.line("warn", "tool call refused"),
            CallEvent::Withdrawn => self.line("info", "tool call withdrawn"),
        };
        line.word("mcpp.call", format_args!("{:08x}-{}", self.process_id, call.serial));
        if !matches!(event, CallEvent::Withdrawn) {
            line.word("mcp.method.name", "tools/call");
            // A stranger may have invented the name of a refused call.
            if !matches!(event, CallEvent::Refused(..)) {
                line.text("gen_ai.tool.name", &call.tool, NAME_MAX);
            }
            match &event {
                CallEvent::Ended(end) => {
                    add_outcome(&mut line, end, self.options.errors);
                    add_marks(&mut line, call, end, self.options.errors);
                    if let Some(hash) = end.response.and_then(|response| response.result_hash) {
                        self.add_hash(&mut line, RESULT_HASH, hash);
                    }
                    let result = end.response.map(|response| masked(&response.excerpt));
                    line.text("gen_ai.tool.call.result", &result.unwrap_or_default(), MAX_TEXT);
                }
                CallEvent::Running(elapsed) => line.milliseconds("mcpp.elapsed_ms", *elapsed),
                CallEvent::Refused(status, text) => add_outcome(
                    &mut line,
                    &CallEnd { status: *status, text, is_locked_out: true, ..CallEnd::default() },
                    self.options.errors,
                ),
                CallEvent::Progress | CallEvent::Withdrawn => {}
            }
            self.add_request(&mut line, call);
        }
        match event {
            // The table tries again, so the line is not dropped.
            CallEvent::Running(_) if self.queue.is_full() => false,
            CallEvent::Progress => self.queue.push(line.finish(), false),
            // Without its end, an announced call would appear to hang.
            _ => self.queue.push(line.finish(), call.is_announced),
        }
    }

    fn notify(&mut self, notice: Notice<'_>) {
        match notice {
            Notice::Listed { request, list, changes } => self.report_list(request, list, changes),
            Notice::Access { request, channel, has_failed } => {
                self.report_access(request, channel, has_failed)
            }
            Notice::Exited(exit) => self.report_exit(exit, true),
            Notice::ExitedOnDiscovery(exit) => self.report_exit(exit, false),
            Notice::UnreadList => {
                let text = format!(
                    "cannot watch the tool list for changes: it is invalid, or has over {MAX_LISTED_TOOLS} tools or one of over {} KiB",
                    MAX_TOOL_BYTES >> 10
                );
                let line = self.notice("error", &text);
                self.queue.push(line.finish(), true);
            }
            Notice::Sessions(count) => {
                let mut line = self.notice("info", "sessions open");
                line.raw("mcpp.sessions", count);
                self.queue.push(line.finish(), false);
            }
        }
    }
}
