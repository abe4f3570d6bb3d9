//! A dry run: everything is read and encoded, nothing is sent or saved.

use std::borrow::Cow;
use std::io::{IsTerminal, StdoutLock, Write};
use std::sync::{Arc, Mutex};

use super::alerts_section::ALERTS_BRANCH;
use super::{Branch, Plan};
use crate::base::config::{Diags, Settings};
use crate::base::event::{BoxFuture, Event, Schema};
use crate::base::lexer::controls::escape_bytes;
use crate::base::metrics::{ExpositionFormat, MetricsSnapshot};
use crate::pipeline::sinks::console::ConsoleStream;
use crate::pipeline::sinks::shared::metric_sink::MetricSink;
use crate::pipeline::sinks::shared::network_sink::RequestFrame;
use crate::pipeline::sinks::shared::{AnySink, Chunk, ChunkOrigin, ChunkResult, SendError, Sink};

/// Prints to stdout what the wrapped sink would send.
struct DryRunSink {
    name: String,
    real: AnySink,
}

impl Plan {
    /// Makes the sinks print what they would send. The run must get no data directory, so that it saves nothing.
    pub fn print_instead_of_sending(&mut self) {
        let printing = |branch: Branch| Branch { sink: wrap(&branch.name, branch.sink), ..branch };
        self.branches = std::mem::take(&mut self.branches).into_iter().map(printing).collect();
    }
}

/// Summary sinks only print anyway and stay unchanged.
fn wrap(name: &str, sink: AnySink) -> AnySink {
    match sink {
        // It only passes counts to the monitor.
        sink if name == ALERTS_BRANCH => sink,
        real @ (AnySink::Sink(_) | AnySink::Network(_)) => {
            AnySink::Sink(Box::new(DryRunSink { name: name.to_owned(), real }))
        }
        AnySink::Metrics(_) => {
            AnySink::Metrics(Box::new(DryRunMetrics { name: name.to_owned(), last: Mutex::default() }))
        }
        aggregator @ AnySink::Summary(_) => aggregator,
    }
}

/// Prints the final metrics to stdout in place of a metric sink.
struct DryRunMetrics {
    name: String,
    last: Mutex<Arc<MetricsSnapshot>>,
}

impl MetricSink for DryRunMetrics {
    fn publish(&self, metrics: Arc<MetricsSnapshot>) {
        *self.last.lock().unwrap_or_else(|e| e.into_inner()) = metrics;
    }

    fn close(&self) -> BoxFuture<'_, Result<(), SendError>> {
        let last = self.last.lock().unwrap_or_else(|e| e.into_inner()).clone();
        let _guard = ConsoleStream::Stdout.reader().clear_progress();
        let mut out = std::io::stdout().lock();
        let text = ExpositionFormat::Text.encode(&last);
        let written = writeln!(out, "{} <-", self.name).and_then(|()| write_shown(&mut out, &text));
        Box::pin(std::future::ready(written.map_err(stdout_error)))
    }
}

/// Writes exact bytes to a pipe or a file, and escaped ones to a terminal.
fn write_shown(out: &mut StdoutLock<'_>, text: &[u8]) -> std::io::Result<()> {
    if out.is_terminal() { out.write_all(&escape_bytes(text)) } else { out.write_all(text) }
}

/// Converts a stdout write error.
fn stdout_error(cause: std::io::Error) -> SendError {
    SendError::from_write("stdout", cause)
}

impl DryRunSink {
    fn write(&self, chunk: &Chunk) -> std::io::Result<()> {
        let _guard = ConsoleStream::Stdout.reader().clear_progress();
        let mut out = std::io::stdout().lock();
        for at in 0..chunk.frames.len() {
            write!(out, "{} <- ", self.name)?;
            let body = match &self.real {
                AnySink::Network(remote) => {
                    let (frame, head, body) = (&chunk.frames[at], chunk.header(at), chunk.body(at));
                    remote.dead_letter_body(&RequestFrame { frame, header: head, body })
                }
                _ => Cow::Borrowed(chunk.body(at)),
            };
            write_shown(&mut out, &body)?;
            if !body.ends_with(b"\n") {
                out.write_all(b"\n")?;
            }
        }
        out.flush()
    }
}

impl Sink for DryRunSink {
    /// The plan has checked the real sink.
    fn check(&self, _: &Schema, _: &Settings<'_>, _: &mut Diags) {}

    fn encode(&self, event: Event<'_>, chunk: &mut Chunk) {
        match &self.real {
            AnySink::Sink(sink) => sink.encode(event, chunk),
            AnySink::Network(remote) if remote.accepts(&event) => remote.encode(event, chunk),
            _ => chunk.count += 1,
        }
    }

    fn send(&self, _from: &ChunkOrigin, chunk: &Chunk) -> Result<ChunkResult, SendError> {
        self.write(chunk).map(|()| ChunkResult::AllStored).map_err(stdout_error)
    }
}
