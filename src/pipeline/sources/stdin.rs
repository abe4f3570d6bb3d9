//! `stdin`: reads standard input to its end.
//!
//! * Input cannot be replayed, so a kill loses undelivered events. `run` warns about this at startup.
//! * With `id`, event ids derive from it and from the text up to the end of the record. The same input gets the same
//!   ids, and different input gets different ones.
//! * Without `id`, event ids derive from a random per-run seed and the line number.

use std::hash::{BuildHasher, RandomState};
use std::io::Read;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, SyncSender, sync_channel};
use std::time::{Duration, Instant};

use memchr::{memchr, memrchr};
use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::{Value, json};
use tokio::runtime::Handle;
use xxhash_rust::xxh3::xxh3_128;

use crate::base::config::units::Size;
use crate::base::config::{Diags, Settings};
use crate::base::event::log_zone::LogZone;
use crate::base::event::unix_now;
use crate::base::event::{BoxFuture, FlushReason, Identity, Origin, PartitionId, Schema, SharedOrigin};
use crate::base::lexer::date_order::DateOrders;
use crate::base::lexer::encoding::TextEncoding;
use crate::base::net::tasks;
use crate::pipeline::sources::shared::decode::{ContentIds, reserve, sample_dates, sniff, with_encoding};
use crate::pipeline::sources::shared::exports::{Export, MAX_ROW};
use crate::pipeline::sources::shared::file_reader::decode_stream_as;
use crate::pipeline::sources::shared::idle_timer::IdleTimer;
use crate::pipeline::sources::shared::last_read::{LastRead, UnreadText};
use crate::pipeline::sources::shared::path_patterns::{longest, validate_line_limit};
use crate::pipeline::sources::shared::sender::MAX_BATCH_BYTES;
use crate::pipeline::sources::shared::{
    PartitionSender, PartitionStart, RunMode, Shutdown, Source, SourceError, SourceKind, SourceSender,
    stream_schema,
};

mod framing;

/// Entry in the list of source kinds.
pub const KIND: SourceKind = SourceKind {
    name: "stdin",
    summary: "reads standard input",
    schema: || schemars::schema_for!(StdinSettings),
    build,
};

/// Reads standard input to its end: text, NDJSON or container logs, with or without tool prefixes, and optionally
/// compressed like files. Input cannot be replayed: if mcpp is killed, events read but not yet delivered are lost.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StdinSettings {
    /// Name for the input. Piping in the same text again then yields the same event ids, up to the first differing
    /// line, so Elasticsearch and OpenSearch store it once. Without a name, each run has new ids.
    pub id: Option<String>,
    /// Deployment name for lines that do not carry one.
    pub deployment: Option<String>,
    /// Keep each line as it is, including a container engine's framing or a tool's prefix.
    #[serde(default)]
    pub verbatim: bool,
    /// The [encoding](../reference/files.md#long-lines-and-encodings) of input without a byte order mark, such as `windows-1252`. Default: UTF-8.
    pub encoding: Option<String>,
    /// Maximum line length, from `128KiB` to `64MiB`. Longer lines are truncated, marked and counted.
    #[serde(default = "longest")]
    pub longest_line: Size,
}

/// Bytes read at a time.
const READ_BYTES: usize = 64 * 1024;

/// Number of reads that may be queued.
const READ_AHEAD: usize = 4;

/// How long to collect the first lines for format detection.
const SNIFF_TIMEOUT: Duration = Duration::from_millis(100);

/// The same for an indented document, whose first lines show little.
const DOCUMENT_TIMEOUT: Duration = Duration::from_secs(2);

/// How long a stop waits for text that is on its way. It is a sum, so that a busy writer does not prolong the stop.
const LAST_READ_PATIENCE: Duration = Duration::from_millis(300);

/// How often to check for shutdown while waiting for capacity or input.
const POLL_INTERVAL: Duration = Duration::from_millis(100);

fn build(given: &Settings<'_>, diags: &mut Diags) -> Option<Box<dyn Source>> {
    let settings: StdinSettings = given.read(diags)?;
    let longest = validate_line_limit(given, diags, "longest_line", settings.longest_line)?;
    let encoding = given.encoding_at(&["encoding"], settings.encoding.as_deref(), diags)?;
    let StdinSettings { id, deployment, verbatim, .. } = settings;
    Some(Box::new(Stdin { id, deployment, verbatim, encoding, max_line_bytes: longest }))
}

/// The `stdin` source.
#[derive(Debug)]
pub struct Stdin {
    id: Option<String>,
    deployment: Option<String>,
    verbatim: bool,
    encoding: TextEncoding,
    max_line_bytes: usize,
}

impl Source for Stdin {
    fn schema(&self) -> Schema {
        stream_schema("stdin")
    }

    fn is_finite(&self) -> bool {
        true
    }

    fn run(
        self: Box<Self>,
        sender: SourceSender,
        mode: RunMode,
        shutdown: Shutdown,
    ) -> BoxFuture<'static, Result<(), SourceError>> {
        Box::pin(async move {
            let handle = Handle::current();
            let task = move || self.read(std::io::stdin(), sender, mode.live, &shutdown, &handle);
            tasks::run_blocking(task).await
        })
    }
}

type StdinPiece = std::io::Result<Vec<u8>>;

/// Reads ahead on a detached thread, because a read cannot be interrupted. The thread ends with the process.
fn spawn_reader(
    input: impl Read + Send + 'static,
    encoding: TextEncoding,
    last_read: Arc<LastRead>,
) -> std::io::Result<Receiver<StdinPiece>> {
    let (sender, receiver): (SyncSender<StdinPiece>, _) = sync_channel(READ_AHEAD);
    let body = move || {
        let mut input = match decode_stream_as(input, encoding) {
            Ok(input) => input,
            Err(error) => return drop(sender.send(Err(error))),
        };
        loop {
            let mut piece = vec![0; READ_BYTES];
            let got = match input.read(&mut piece) {
                Ok(n) => {
                    piece.truncate(n);
                    Ok(piece)
                }
                Err(e) if e.kind() == std::io::ErrorKind::Interrupted => continue,
                Err(e) => Err(e),
            };
            last_read.growth.add(1);
            let last = !matches!(&got, Ok(piece) if !piece.is_empty());
            if sender.send(got).is_err() || last {
                return;
            }
        }
    };
    std::thread::Builder::new().name("stdin".to_owned()).spawn(body)?;
    Ok(receiver)
}

/// Input that was read but not yet sent.
struct StdinBuffer {
    pieces: Receiver<StdinPiece>,
    pending: Vec<u8>,
    /// The length of the whole lines in `pending`. A long line is thus searched for its end only once.
    lines_len: usize,
    /// Bytes sent or skipped.
    offset: u64,
    skipping: bool,
    ended: bool,
    failed: Option<std::io::Error>,
}

impl StdinBuffer {
    /// Waits for input. Returns `false` on timeout.
    fn wait(&mut self, timeout: Duration) -> bool {
        match self.pieces.recv_timeout(timeout) {
            Ok(piece) => {
                match piece.and_then(|piece| reserve(&mut self.pending, piece.len()).map(|()| piece)) {
                    Ok(piece) => {
                        self.ended = piece.is_empty();
                        self.push(piece);
                    }
                    Err(cause) => {
                        self.ended = true;
                        self.failed = Some(cause);
                    }
                }
            }
            Err(RecvTimeoutError::Timeout) => return false,
            Err(RecvTimeoutError::Disconnected) => self.ended = true,
        }
        true
    }

    /// Waits for input at a stop. The input ends once the pipe has been empty for `patience` in all.
    fn wait_at_stop(&mut self, patience: &mut Duration) {
        if self.wait(Duration::ZERO) {
            return;
        }

        let began = Instant::now();
        if !self.wait(*patience) {
            self.ended = true;
        }
        *patience = patience.saturating_sub(began.elapsed());
    }

    fn push(&mut self, piece: Vec<u8>) {
        let mut new = piece.as_slice();
        if self.skipping {
            let end = memchr(b'\n', new).map(|at| at + 1);
            self.skipping = end.is_none();
            let skipped = end.unwrap_or(new.len());
            self.offset += skipped as u64;
            new = &new[skipped..];
        }
        if let Some(end) = memrchr(b'\n', new) {
            self.lines_len = self.pending.len() + end + 1;
        }
        self.pending.extend_from_slice(new);
    }

    /// Removes the first `length` bytes.
    fn consume(&mut self, length: usize) {
        self.pending.drain(..length);
        self.lines_len = self.lines_len.saturating_sub(length);
        if length > MAX_BATCH_BYTES {
            self.pending.shrink_to_fit();
        }
    }

    /// Bytes ready to send: complete lines, the start of an oversized line, or everything at EOF. After an error, such as the
    /// end of a cut archive, the last line is incomplete.
    fn ready(&self, max_line_bytes: usize) -> usize {
        match self.lines_len {
            0 if self.pending.len() > max_line_bytes => max_line_bytes + 1,
            0 if self.ended && self.failed.is_none() => self.pending.len(),
            lines_len => lines_len,
        }
    }
}

impl Stdin {
    fn read(
        mut self,
        input: impl Read + Send + 'static,
        sender: SourceSender,
        live: bool,
        shutdown: &Shutdown,
        handle: &Handle,
    ) -> Result<(), SourceError> {
        let failed = |cause| SourceError::Read { name: "standard input".to_owned(), cause };
        let pieces = spawn_reader(input, self.encoding, sender.last_read().clone()).map_err(failed)?;
        sender.health().record_start();
        let last_read = sender.last_read();
        let mut input = self.read_head(pieces, shutdown);
        if let Some(options) = sender.exports()
            && let Some(export) = Export::detect(&input.pending, &options)
        {
            self.max_line_bytes = MAX_ROW;
            let lines = framing::spawn(export, options, input, sender.progress().clone());
            input = self.read_head(lines.map_err(failed)?, shutdown);
        }
        if input.pending.is_empty() {
            sender.confirm_last_read();
            return input.failed.map_or(Ok(()), |cause| Err(failed(cause)));
        }
        let seed = self.seed();
        let mut partition = self.open(&sender, &input.pending);
        sender.ready();
        let mut idle = IdleTimer::new(live, Instant::now());
        let mut patience = LAST_READ_PATIENCE;
        let is_over = || last_read.is_over(shutdown);
        while !is_over() {
            let ready = input.ready(self.max_line_bytes);
            if ready > 0 {
                if !self.send_batch(&mut input, &mut partition, ready, seed, &is_over, handle) {
                    break;
                }
                idle.reset(Instant::now());
            } else if input.ended {
                break;
            }
            let now = Instant::now();
            if let Some(end) = idle.poll(now) {
                partition.send_marker(unix_now(), position(&input), end);
            }
            if input.ended || input.ready(self.max_line_bytes) > 0 {
                continue;
            }
            if last_read.has_begun() {
                input.wait_at_stop(&mut patience);
            } else {
                let due = idle.due().map_or(POLL_INTERVAL, |due| due.saturating_duration_since(now));
                input.wait(due.min(POLL_INTERVAL));
            }
        }

        // No later run can complete a held record.
        partition.send_marker(unix_now(), position(&input), FlushReason::EndOfInput);
        if last_read.has_begun() && (!input.ended || input.ready(self.max_line_bytes) > 0) {
            last_read.report_unread("standard input", UnreadText::Unknown);
        }
        sender.confirm_last_read();
        input.failed.map_or(Ok(()), |cause| Err(failed(cause)))
    }

    /// Collects the first lines.
    fn read_head(&self, pieces: Receiver<StdinPiece>, shutdown: &Shutdown) -> StdinBuffer {
        let mut input = StdinBuffer {
            pieces,
            pending: Vec::new(),
            lines_len: 0,
            offset: 0,
            skipping: false,
            ended: false,
            failed: None,
        };
        // Delaying readiness is harmless: a time-ordered merge has to wait for the first line anyway.
        while !input.ended && input.ready(self.max_line_bytes) == 0 && !*shutdown.borrow() {
            input.wait(POLL_INTERVAL);
        }
        let first = Instant::now();
        while !input.ended && input.pending.len() < READ_BYTES {
            let is_open =
                input.pending.starts_with(b"{\n") && memchr::memmem::find(&input.pending, b"\n}").is_none();
            let Some(left) =
                if is_open { DOCUMENT_TIMEOUT } else { SNIFF_TIMEOUT }.checked_sub(first.elapsed())
            else {
                break;
            };
            input.wait(left);
        }
        input
    }

    fn send_batch(
        &self,
        input: &mut StdinBuffer,
        sender: &mut PartitionSender,
        ready: usize,
        seed: u128,
        is_over: &dyn Fn() -> bool,
        handle: &Handle,
    ) -> bool {
        let mut permit = loop {
            if let Some(permit) = sender.try_acquire(ready) {
                break permit;
            }
            let wait = sender.acquire(ready);
            if let Ok(permit) = handle.block_on(async { tokio::time::timeout(POLL_INTERVAL, wait).await }) {
                break permit;
            }
            if is_over() {
                return false;
            }
        };
        permit.buffer.clear();
        permit.buffer.extend_from_slice(&input.pending[..ready]);
        let offset = input.offset;
        input.consume(ready);
        input.offset += ready as u64;
        if permit.buffer.last() != Some(&b'\n') && !input.ended {
            input.skipping = true;
            let rest = std::mem::take(&mut input.pending);
            input.push(rest);
        }
        sender.send(permit, seed, offset, unix_now(), position(input), None)
    }

    fn seed(&self) -> u128 {
        match &self.id {
            Some(id) => xxh3_128(format!("stream1\0{id}").as_bytes()),
            None => {
                let random = RandomState::new();
                let half = |n: u64| u128::from(random.hash_one((n, unix_now(), std::process::id())));
                half(1) << 64 | half(2)
            }
        }
    }

    fn open(&self, sender: &SourceSender, head: &[u8]) -> PartitionSender {
        let origin = Origin::of_deployment(self.deployment.clone());
        let partition = PartitionId {
            key: "stdin".to_owned(),
            name: "stdin".to_owned(),
            path: None,
            identity: if self.id.is_some() { Identity::Content } else { Identity::Stream },
            origin: SharedOrigin::new(origin),
        };
        let decoder = match self.verbatim {
            true => sniff(head).verbatim_decoder(self.max_line_bytes),
            false => sniff(head).sampling_decoder(self.max_line_bytes, Some(LogZone::Unknown), || {
                sample_dates(head, DateOrders::ANY)
            }),
        };
        // The reader has decoded the stream.
        let decoder = with_encoding(decoder, sniff(head), TextEncoding::default());
        let decoder = if self.id.is_some() { ContentIds::wrap(decoder) } else { decoder };
        sender.open(partition, PartitionStart { decoder, saved: None, seq: 0, start: Value::Null })
    }
}

fn position(input: &StdinBuffer) -> Value {
    json!({ "offset": input.offset })
}

#[cfg(test)]
mod tests;
