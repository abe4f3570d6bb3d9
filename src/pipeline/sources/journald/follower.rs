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
use crate::base::event::{FlushReason, Identity, Nanos, PartitionId, unix_now};
use crate::base::net::backoff::Backoff;
use crate::base::net::http_server::stopped;
use crate::base::telemetry::health::Impact;
use crate::base::telemetry::read_counters::GapCause;
use crate::pipeline::sources::shared::idle_timer::IdleTimer;
use crate::pipeline::sources::shared::{
    PartitionSender, PartitionStart, RunMode, Shutdown, SourceError, SourceSender,
};

const NAME: &str = "the journal";

const USUAL_PIPE_SIZE: usize = 64 << 10;

/// journalctl writes each entry by itself. After a short read, this pause for each usual capacity lets some gather.
const GATHER_TIME: Duration = Duration::from_millis(1);

/// How long `journalctl` may take for its first output, before its silence ends the records that an earlier run has held.
const START_PATIENCE: Duration = Duration::from_secs(10);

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
    /// The entries up to the position that wait for the lane.
    unsent: Vec<u8>,
}

/// Reads until the end (`once`), or until the shutdown and then to the journal's present end.
pub(super) async fn run(
    journalctl: Journalctl,
    decoder: JournalDecoder,
    sender: SourceSender,
    mode: RunMode,
    mut shutdown: Shutdown,
) -> Result<(), SourceError> {
    let mut follower = Follower::open(journalctl, decoder, sender, mode);
    let is_read = tokio::select! {
        ended = follower.follow() => ended.map(|()| true).map_err(SourceError::Nothing)?,
        () = stopped(&mut shutdown) => false,
    };

    if is_read || follower.read_rest().await {
        follower.sender.confirm_last_read();
    } else {
        follower.partition.keep_held_records();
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
        let start = PartitionStart::resuming(Arc::new(decoder), saved, json!(position));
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
            unsent: Vec::new(),
        }
    }

    async fn follow(&mut self) -> Result<(), String> {
        let mut backoff = Backoff::default();
        loop {
            let before = self.position.cursor.clone();
            let why = match self.read_export(!self.mode.once).await {
                Ok(()) => break,
                Err(why) if self.mode.once => return Err(why),
                Err(why) => why,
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

        self.partition.send_marker(unix_now(), json!(self.position), FlushReason::EndOfInput);
        Ok(())
    }

    /// Returns whether a last export has reached the end in time. The silence of one that follows proves nothing.
    async fn read_rest(&mut self) -> bool {
        let last_read = self.sender.last_read().clone();
        let reading = async { self.send_entries().await && self.read_export(false).await.is_ok() };
        last_read.in_time(reading).await == Some(true)
    }

    /// Reads the output of one `journalctl`. It succeeds at the end unless it `follows`, and when the pipeline has ended.
    async fn read_export(&mut self, follows: bool) -> Result<(), String> {
        let hidden = self.journalctl.check().await?;
        if self.position.cursor.is_some() && self.journalctl.ends_before(&self.position).await? {
            // The journal is a new one, whose clock may be behind.
            self.report_lost_cursor(None);
            self.position = JournalPosition::default();
        }

        let directory = self.journalctl.directory_id();
        let (mut child, mut output) = self.journalctl.export(&self.position, follows)?;
        self.is_resuming = self.position.cursor.is_some();
        self.complete_from = hidden.is_none().then(|| if self.is_resuming { 0 } else { unix_now() });
        if let Some(why) = &hidden
            && self.sender.health().failure() != hidden
        {
            tracing::warn!("{why}");
        }
        self.sender.health().set_fault(Impact::Partial, hidden);
        self.sender.ready();

        let mut reader = EntryReader::new(self.max_line_bytes);
        let mut buffer = vec![0; enlarge_pipe(&output)];
        let mut idle = IdleTimer::new(self.mode.live, Instant::now());
        idle.reset(Instant::now() + START_PATIENCE);
        loop {
            let patience =
                idle.due().map_or(CHECK_INTERVAL, |due| due.saturating_duration_since(Instant::now()));
            let Ok(read) = timeout(patience, output.read(&mut buffer)).await else {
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

            if !self.send(&mut reader, &buffer[..length]).await? {
                return Ok(());
            }
            idle.reset(Instant::now());
            if length < buffer.len() / 4 {
                sleep(GATHER_TIME * (buffer.len() / USUAL_PIPE_SIZE) as u32).await;
            }
        }

        let status = child.wait().await.map_err(|cause| cause.to_string())?;
        if follows || !status.success() {
            return Err(format!("journalctl has ended ({status})"));
        }
        Ok(())
    }

    /// Sends the entries that end in a piece of the export. Returns `false` if the pipeline has ended.
    async fn send(&mut self, reader: &mut EntryReader, piece: &[u8]) -> Result<bool, String> {
        self.unsent.reserve(piece.len() + piece.len() / 4);
        let read = reader.push(piece, |record| {
            if self.advance(record) {
                self.unsent.extend_from_slice(record);
            }
        });

        if !self.send_entries().await {
            return Ok(false);
        }
        read.map(|()| true).map_err(|NoExport| {
            "journalctl has written no export; check the journal with `journalctl --verify`".to_owned()
        })
    }

    /// Sends the entries that wait. Returns `false` if the pipeline has ended. Cancelling it loses none.
    async fn send_entries(&mut self) -> bool {
        if self.unsent.is_empty() {
            return true;
        }

        let mut permit = self.partition.acquire(self.unsent.len()).await;
        permit.buffer.clear();
        permit.buffer.extend_from_slice(&std::mem::take(&mut self.unsent));
        self.partition.send(permit, 0, 0, unix_now(), json!(self.position), None)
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
