//! Sends the journal's entries to the lane, and restarts `journalctl` at the cursor if it ends.

use std::sync::Arc;
use std::time::{Duration, Instant};

use serde_json::json;
use tokio::io::AsyncReadExt as _;
use tokio::process::ChildStdout;
use tokio::time::{sleep, timeout};

use super::cursor::{JournalPosition, count_between, entry_of};
use super::decoder::JournalDecoder;
use super::entries::{self, EntryReader, NoExport};
use super::journalctl::Journalctl;
use crate::event::{FlushReason, Identity, Nanos, PartitionId, unix_now};
use crate::input::idle_timer::IdleTimer;
use crate::input::last_read::UnreadText;
use crate::input::{PartitionSender, PartitionStart, RunMode, Shutdown, SourceError, SourceSender};
use crate::net::backoff::Backoff;
use crate::net::http_server::stopped;
use crate::telemetry::health::Impact;
use crate::telemetry::read_counters::GapCause;

const NAME: &str = "the journal";

const USUAL_PIPE_SIZE: usize = 64 << 10;

/// journalctl writes each entry by itself. After a short read, this pause for each usual capacity lets some gather.
const GATHER_TIME: Duration = Duration::from_millis(1);

/// How often an idle follower looks at its directory.
const CHECK_INTERVAL: Duration = Duration::from_secs(5);

/// journald may use a number up when a file is full.
const MAX_UNUSED_NUMBERS: u64 = 2;

struct Follower {
    journalctl: Journalctl,
    sender: SourceSender,
    partition: PartitionSender,
    mode: RunMode,
    max_line_bytes: usize,
    position: JournalPosition,
    /// Whether the next entry should be the one at the cursor.
    is_resuming: bool,
    /// The time from which entries must have consecutive numbers, unless some are hidden. A first run may find holes in the older ones, which
    /// are no loss of its own.
    complete_from: Option<Nanos>,
    /// Whether the last read has filled its buffer, or its entries still wait for the lane.
    has_backlog: bool,
}

/// Reads until the end (`once`) or the shutdown.
pub(super) async fn run(
    journalctl: Journalctl,
    decoder: JournalDecoder,
    sender: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let mut follower = Follower::open(journalctl, decoder, sender, mode);
    tokio::select! {
        ended = follower.follow() => return ended.map_err(SourceError::Nothing),
        () = stopped(&mut shutdown) => {}
    }

    if follower.has_backlog {
        follower.partition.keep_held_records();
        follower.sender.last_read().report_unread(NAME, UnreadText::Unknown);
    }
    Ok(())
}

/// Returns the pipe's capacity, which the system may limit.
#[cfg(target_os = "linux")]
fn enlarge_pipe(output: &ChildStdout) -> usize {
    const WANTED: usize = 512 << 10;
    if rustix::pipe::fcntl_setpipe_size(output, WANTED).is_ok() { WANTED } else { USUAL_PIPE_SIZE }
}

#[cfg(not(target_os = "linux"))]
fn enlarge_pipe(_output: &ChildStdout) -> usize {
    USUAL_PIPE_SIZE
}

impl Follower {
    fn open(
        journalctl: Journalctl,
        decoder: JournalDecoder,
        sender: SourceSender,
        mode: RunMode,
    ) -> Follower {
        let directory = journalctl.directory.as_ref().and_then(|path| std::path::absolute(path).ok());
        let key = format!("journal{}", directory.unwrap_or_default().display());
        let saved = sender.resume(&key);
        let position: JournalPosition = match &saved {
            Some(saved) => serde_json::from_value(saved.position.get()).unwrap_or_default(),
            None => JournalPosition { cursor: None, since: mode.from_now.then(unix_now) },
        };
        let may_start_elsewhere = saved.is_some() && position.cursor.is_none();

        let max_line_bytes = decoder.max_line_bytes;
        let id = PartitionId {
            key,
            name: NAME.to_owned(),
            path: None,
            identity: Identity::Content,
            origin: Arc::default(),
        };
        let seq = saved.as_ref().map_or(0, |saved| saved.seq);
        let start = PartitionStart {
            decoder: Arc::new(decoder),
            seq,
            saved: saved.map(Box::new),
            start: json!(position),
        };
        let mut partition = sender.open(id, start);
        if may_start_elsewhere {
            // A sink that was ahead must not skip other entries than those that it has.
            partition.skip_gap(unix_now());
        }

        Follower {
            journalctl,
            sender,
            partition,
            mode,
            max_line_bytes,
            position,
            is_resuming: false,
            complete_from: None,
            has_backlog: false,
        }
    }

    async fn follow(&mut self) -> Result<(), String> {
        let mut backoff = Backoff::default();
        loop {
            let before = self.position.cursor.clone();
            let why = match self.read_export().await {
                Err(why) if !self.mode.once => why,
                ended => return ended,
            };

            if self.sender.health().failure().as_ref() != Some(&why) {
                tracing::warn!("{why}\n  trying again");
            }
            self.sender.health().set_failure(Some(why));
            self.sender.ready();
            if self.position.cursor != before {
                backoff.reset();
            }
            sleep(backoff.next_delay()).await;
        }
    }

    /// Reads the output of one `journalctl`. It succeeds at the end of a one-off run, and when the pipeline has ended.
    async fn read_export(&mut self) -> Result<(), String> {
        let hidden = self.journalctl.check().await?;
        if self.position.cursor.is_some() && self.journalctl.ends_before(&self.position).await? {
            // The journal is a new one, whose clock may be behind.
            self.report_lost_cursor(None);
            self.position = JournalPosition::default();
        }

        let directory = self.journalctl.directory_id();
        let (mut child, mut output) = self.journalctl.export(&self.position, !self.mode.once)?;
        self.is_resuming = self.position.cursor.is_some();
        self.complete_from = hidden.is_none().then(|| if self.is_resuming { 0 } else { unix_now() });
        hidden.iter().for_each(|why| tracing::warn!("{why}"));
        self.sender.health().set_fault(Impact::Partial, hidden);
        self.sender.ready();

        let mut reader = EntryReader::new(self.max_line_bytes);
        let mut buffer = vec![0; enlarge_pipe(&output)];
        let mut idle = IdleTimer::new(self.mode.live, Instant::now());
        idle.reset(Instant::now());
        loop {
            let patience =
                idle.due().map_or(CHECK_INTERVAL, |due| due.saturating_duration_since(Instant::now()));
            let Ok(read) = timeout(patience, output.read(&mut buffer)).await else {
                self.has_backlog = false;
                if let Some(reason) = idle.poll(Instant::now()) {
                    self.partition.send_marker(unix_now(), json!(self.position), reason);
                }
                if self.journalctl.directory_id() != directory {
                    return Err("the journal's directory was removed or replaced".to_owned());
                }
                continue;
            };
            let length = read.map_err(|cause| format!("cannot read from journalctl: {cause}"))?;
            if length == 0 {
                break;
            }

            self.has_backlog = true;
            if !self.send(&mut reader, &buffer[..length]).await? {
                return Ok(());
            }
            idle.reset(Instant::now());
            if length < buffer.len() / 4 {
                self.has_backlog = false;
                sleep(GATHER_TIME * (buffer.len() / USUAL_PIPE_SIZE) as u32).await;
            }
        }

        let status = child.wait().await.map_err(|cause| cause.to_string())?;
        if !self.mode.once || !status.success() {
            return Err(format!("journalctl has ended ({status})"));
        }

        self.partition.send_marker(unix_now(), json!(self.position), FlushReason::EndOfInput);
        Ok(())
    }

    /// Sends the entries that end in a piece of the export. Returns `false` if the pipeline has ended.
    async fn send(&mut self, reader: &mut EntryReader, piece: &[u8]) -> Result<bool, String> {
        let mut records = Vec::with_capacity(piece.len() + piece.len() / 4);
        let read = reader.push(piece, |record| {
            if self.advance(record) {
                records.extend_from_slice(record);
            }
        });

        if !records.is_empty() {
            let mut permit = self.partition.acquire(records.len()).await;
            permit.buffer.clear();
            permit.buffer.extend_from_slice(&records);
            if !self.partition.send(permit, 0, 0, unix_now(), json!(self.position), None) {
                return Ok(false);
            }
        }
        read.map(|()| true).map_err(|NoExport| {
            "journalctl has written no export; check the journal with `journalctl --verify`".to_owned()
        })
    }

    /// Moves the position to an entry, and reports a gap before it. Returns whether the entry is new.
    fn advance(&mut self, record: &[u8]) -> bool {
        let Some(cursor) = entries::text(record, "__CURSOR") else { return true };
        let Some(previous) = self.position.cursor.replace(cursor.to_owned()) else { return true };
        let missing = count_between(&previous, cursor);

        if std::mem::take(&mut self.is_resuming) {
            if entry_of(cursor) == entry_of(&previous) {
                return false;
            }
            if missing != Some(0) {
                self.report_lost_cursor(missing);
            }
        } else if let Some(missing) = missing
            && missing > MAX_UNUSED_NUMBERS
            && self.complete_from.is_some()
            && entries::time(record) >= self.complete_from
        {
            self.sender.progress().read.record_gap(GapCause::SuspectedRotation, NAME);
            tracing::warn!(
                "gap in the journal: its numbers skip {missing} entries, which may have been vacuumed unread"
            );
        }
        true
    }

    fn report_lost_cursor(&mut self, missing: Option<u64>) {
        let (cause, what) = match missing {
            Some(missing) => (GapCause::Rotation, format!("entries that were vacuumed unread: {missing}")),
            None => (
                GapCause::LostPosition,
                "the last entry that was read has been vacuumed, with any that followed it".to_owned(),
            ),
        };
        self.sender.progress().read.record_gap(cause, NAME);
        tracing::warn!("gap in the journal: {what}; raise SystemMaxUse in journald.conf");
        self.partition.skip_gap(unix_now());
    }
}
