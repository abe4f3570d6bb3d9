//! Requests only the end of a container's log under a [`TailLimit`].
//!
//! * Trials request ever more lines with `tail`, until two agree on the last events. `since` would not do, because a
//!   container engine decodes the whole log to apply it.
//! * The log may grow between requests, so the final response is used only if it starts before the smaller trial.
//! * After any failure the caller requests the whole log, and reports the errors of that request.

use std::sync::Arc;
use std::time::Duration;

use super::backlog_end::{BacklogEnd, LastRecord};
use super::frames::{RecordSplitter, ReplayCursor};
use crate::base::event::{Identity, NO_TIME, Nanos, unix_now};
use crate::containers::client::{ReadTimeout, ResponseBody};
use crate::containers::{Client, EngineProduct};
use crate::pipeline::sources::shared::DynDecoder;
use crate::pipeline::sources::shared::backlog_limit::{BacklogLimit, TailLimit, TailTrial};

/// Minimum number of lines in the first trial.
const FIRST_LINES: u64 = 1024;

/// Time limit while following. It is well below the time after which a silent partition counts as having no backlog.
const FOLLOW_TIMEOUT: Duration = Duration::from_secs(2);

/// Bytes passed to a trial at a time.
const BATCH_SIZE: usize = 64 << 10;

/// A search in one container's log.
pub(super) struct TailSearch {
    pub(super) limit: Arc<BacklogLimit>,
    pub(super) decoder: Arc<dyn DynDecoder>,
    /// The container has a TTY.
    pub(super) terminal: bool,
    pub(super) max_line_bytes: usize,
}

impl TailSearch {
    /// Starts to ask for the last record of the log at the request path `log`.
    pub(super) fn backlog_end(&self, client: &Client, log: &str) -> BacklogEnd {
        let client = client.clone();
        let path = format!("{log}&tail=1");
        let limit = self.max_line_bytes.max(BATCH_SIZE);
        let mut splitter = self.splitter();

        BacklogEnd::start(async move {
            let body = client.get(&path, ReadTimeout::Enabled).await.ok()?.read_all(limit).await.ok()?;

            let mut cursor = ReplayCursor::default();
            let mut records = Vec::new();
            splitter.buffer(true).extend_from_slice(&body);
            splitter.drain_into(&mut records, usize::MAX, &mut cursor);
            (body.is_empty() || !records.is_empty()).then(|| LastRecord::new(cursor.streams.latest, &records))
        })
    }

    /// Opens a response for the end of the log at the request path `log`. Also returns the bytes already read from it.
    pub(super) async fn open(
        &self,
        client: &Client,
        log: &str,
        follows: bool,
    ) -> Option<(ResponseBody, Vec<u8>)> {
        // Podman reads the last lines first and then follows from the end, which could omit lines written in between.
        if follows && client.product() == EngineProduct::Podman {
            return None;
        }
        let search = async {
            let tail = self.limit.tail.as_ref()?;
            let (lines, needed_from) =
                tail.find_lines(FIRST_LINES, |lines| self.run_trial(tail, client, log, lines)).await?;
            let mut body = request(client, log, lines, follows).await?;
            let (first, buffered) = self.peek(&mut body).await?;
            (first < needed_from).then(|| {
                tracing::debug!(lines, "skipping the start of the log");
                (body, buffered)
            })
        };
        tokio::time::timeout(if follows { FOLLOW_TIMEOUT } else { Duration::MAX }, search).await.ok()?
    }

    async fn run_trial(&self, tail: &TailLimit, client: &Client, log: &str, lines: u64) -> Option<TailTrial> {
        let mut body = request(client, log, lines, false).await?;
        let mut trial = tail.stages.start(self.decoder.clone(), Identity::Container, tail.events);
        let (mut splitter, mut cursor) = (self.splitter(), ReplayCursor::default());
        let mut more = true;
        while more {
            more = body.read(splitter.buffer(true)).await.ok()?;
            if !more || splitter.buffered_len() >= BATCH_SIZE {
                let mut records = Vec::new();
                splitter.drain_into(&mut records, usize::MAX, &mut cursor);
                trial.push(records, 0, unix_now())?;
            }
        }
        let is_intact = !cursor.is_desynced() && cursor.take_engine_error().is_none();
        is_intact.then_some(TailTrial {
            events: trial.finish()?,
            lines: cursor.delivered(),
            first: cursor.streams.first,
        })
    }

    /// Reads up to the first record. Returns its time and the bytes read.
    async fn peek(&self, body: &mut ResponseBody) -> Option<(Nanos, Vec<u8>)> {
        let (mut splitter, mut cursor, mut buffered) = (self.splitter(), ReplayCursor::default(), Vec::new());
        while cursor.streams.first == NO_TIME {
            let known = buffered.len();
            if known > self.max_line_bytes || !body.read(&mut buffered).await.ok()? {
                return None;
            }
            splitter.buffer(true).extend_from_slice(&buffered[known..]);
            splitter.drain_into(&mut Vec::new(), 1, &mut cursor);
        }
        Some((cursor.streams.first, buffered))
    }

    fn splitter(&self) -> RecordSplitter {
        RecordSplitter::new(self.terminal, self.max_line_bytes)
    }
}

async fn request(client: &Client, log: &str, lines: u64, follows: bool) -> Option<ResponseBody> {
    let (follow, timeout) =
        if follows { ("&follow=1", ReadTimeout::Disabled) } else { ("", ReadTimeout::Enabled) };
    client.get(&format!("{log}&tail={lines}{follow}"), timeout).await.ok()
}
