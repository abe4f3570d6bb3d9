//! Formats the relay's JSON lines: one per call, and notices.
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
use super::call_table::{Call, CallEnd, CallEvent, MAX_TEXT, Reporter, Scope, masked};
use super::log_queue::{ATOMIC_WRITE, LogQueue};
use crate::event::time::TimeWriter;
use crate::event::tool_calls::LOCKED_OUT;
use crate::event::tool_calls::NAME_MAX;
use crate::event::unix_now;
use crate::lexer::escape::escape_into;

/// Maximum escaped length of a short value. Three of them, two names and three texts leave 800 bytes for the rest.
const MAX_SHORT: usize = 96;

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
    time: TimeWriter,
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
        let mut log = CallLog { queue, options, transport, process_id, time: TimeWriter::default() };
        let mut line = log.line("info", "watching tool calls");
        line.word("mcpp.version", env!("CARGO_PKG_VERSION"));
        log.queue.push(line.finish(), true);
        log
    }

    /// Writes a warning that counts nothing.
    pub fn warn(&mut self, message: &str) {
        let line = self.line("warn", message);
        self.queue.push(line.finish(), false);
    }

    /// Writes a warning about a refused HTTP request. `is_locked_out` marks it for the health rules: a client has been
    /// refused, and none has been accepted since the previous one.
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
        let mut line =
            self.line("warn", &format!("dropped {count} lines because {cause}; the counts are too low"));
        line.raw("mcpp.dropped", count);
        self.queue.push_report(line.finish(), count);
    }

    fn line(&mut self, level: &str, message: &str) -> Line {
        let mut line = Line(Vec::with_capacity(1024));
        line.0.extend_from_slice(b"{\"time\":\"");
        self.time.write(unix_now(), &mut line.0);
        line.0.push(b'"');
        line.word("level", level);
        line.word("logger", if self.transport == Transport::Stdio { "mcpp.wrap" } else { "mcpp.proxy" });
        line.text("message", message, MAX_TEXT);
        line.text("service.name", self.options.service.as_deref().unwrap_or_default(), NAME_MAX);
        line
    }

    fn add_outcome(&self, line: &mut Line, end: &CallEnd<'_>) {
        if let Some(duration) = end.duration {
            line.milliseconds("duration_ms", duration);
        }
        if let Some(error) = end.error {
            line.word("error.type", error.as_str());
            if self.options.errors {
                line.text("error.message", &masked(end.text), MAX_TEXT);
            }
        }
        if let Some(code) = end.code {
            line.word("rpc.response.status_code", code);
        }
        if let Some(status) = end.status {
            line.raw("http.response.status_code", status.as_u16());
        }
        if let Some(response) = end.response {
            line.raw("mcpp.response.size", response.size);
            line.text("gen_ai.tool.call.result", &masked(&response.excerpt), MAX_TEXT);
        }
    }

    fn add_request(&self, line: &mut Line, call: &Call) {
        line.text("jsonrpc.request.id", &call.id, MAX_SHORT);
        line.text("mcp.protocol.version", call.peer.version.as_deref().unwrap_or_default(), MAX_SHORT);
        if let Scope::Session(hash) = call.scope {
            line.word("mcp.session.id", format_args!("{:012x}", hash >> 16));
        }
        line.word("network.transport", if self.transport == Transport::Stdio { "pipe" } else { "tcp" });
        if let Some(address) = call.address {
            line.word("client.address", address);
        }
        line.text("mcpp.client", call.peer.client.as_deref().unwrap_or_default(), MAX_SHORT);
        line.raw("mcpp.request.size", call.request_size);
        if let Some(id) = call.trace_id {
            line.word("trace_id", format_args!("{id:032x}"));
        }
        line.text("gen_ai.tool.call.arguments", &call.arguments, MAX_TEXT);
    }
}

impl Reporter for CallLog {
    fn report(&mut self, call: &Call, event: CallEvent<'_>) -> bool {
        let mut line = match &event {
            CallEvent::Running(_) => self.line("info", "tool call running"),
            CallEvent::Ended(CallEnd { error: None, .. }) => self.line("info", "tool call finished"),
            CallEvent::Ended(_) => self.line("warn", "tool call failed"),
            CallEvent::Withdrawn => self.line("info", "tool call withdrawn"),
        };
        line.word("mcpp.call", format_args!("{:08x}-{}", self.process_id, call.serial));
        if !matches!(event, CallEvent::Withdrawn) {
            line.word("mcp.method.name", "tools/call");
            line.text("gen_ai.tool.name", &call.tool, NAME_MAX);
            match &event {
                CallEvent::Ended(end) => self.add_outcome(&mut line, end),
                CallEvent::Running(elapsed) => line.milliseconds("mcpp.elapsed_ms", *elapsed),
                CallEvent::Withdrawn => {}
            }
            self.add_request(&mut line, call);
        }
        match event {
            // The table tries again, so the line is not dropped.
            CallEvent::Running(_) if self.queue.is_full() => false,
            // Without its end, an announced call would appear to hang.
            _ => self.queue.push(line.finish(), call.is_announced),
        }
    }
}
