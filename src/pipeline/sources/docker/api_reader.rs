//! Reads one container's log through the container engine's API, in its own task, with small buffers while idle.
//!
//! * When a response ends or breaks, the next request starts a second before the last record and skips duplicates.
//! * Reading resumes when an exited container starts, and ends when it is removed.
//! * Only complete records are sent to the lane.
//! * At a [`stop`], a response that does not follow shows the end of the log.
//!
//! Requests work around these container engine bugs:
//!
//! * An engine sends the log as of the request, then starts following. Docker before version 23 omits lines written in
//!   between if the container has exited by then. For a large backlog, the reader therefore opens a standby response at
//!   the end of the log, reads the backlog, and then continues with the standby. If the two do not overlap, it requests
//!   everything in one response.
//! * Those versions also skip the final read when a followed container exits. The reader therefore requests the tail
//!   immediately: an auto-removed container still exists for a few milliseconds. A force-removed one accepts no
//!   requests, so a standby stays open until the container is known to log little (see [`super::standby`]).
//! * An engine loses its position when following a log through many rotations. The reader then polls instead, if
//!   the engine keeps enough rotated text for that. Otherwise it keeps following, and probes for the log's last record to
//!   detect a follower that has stalled or skipped a file.
//!
//! # Rotation
//!
//! A blocked follower loses its position, so a rotated log gets no standby. If its container is removed, the reader
//! reports the missing part; a record newer than the response proves that the engine was following.
//!
//! A follower drains a rotated file and then opens the current one, so it skips a file if it lags by two rotations.
//! Before version 23 it may also stall, and it usually sends the first lines of a new file twice. A request sees only
//! the `max-file` - 1 rotated files, so the remedy after a rotation depends on their total size:
//!
//! * With 512 KiB or more, the reader ends the response, polls while the volume is high, and counts the omitted lines.
//!   It also does so once backpressure has held up the follower, which may be just before the end of its file.
//! * With less, as with `max-size` alone, polling would lose more than following, so the response stays open. The
//!   reader *probes* with `tail=1`, up to four times a second. If the response skips the probed record, that is a gap.
//!   If it does not reach that record and is idle for a second, the reader requests the log again.
//!
//! Before version 23, a follower stalls at most rotations of a small compressed log, so the reader polls such a log
//! whenever it grows.
//!
//! If a container restarts several times while it is not followed, the engine knows only the latest restart. At a quick
//! earlier one, a run's last record may be joined with the next run's first lines.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::backlog_end::LastRecord;
use super::frames::{RecordSplitter, ReplayCursor};
use super::heartbeat::HeartbeatSender;
use super::log_start::ServedSize;
use super::position::{SavedPosition, api_position};
use super::reader_context::ReaderContext;
use super::standby::{self, OPEN_TIMEOUT, StandbyPool, StandbyResponse};
use super::tail_search::TailSearch;
use crate::base::event::time::to_rfc3339;
use crate::base::event::{
    FlushReason, Identity, NO_TIME, Nanos, PartitionId, SECOND, SharedOrigin, unix_now,
};
use crate::base::lexer::percent::percent_encode;
use crate::base::net::backoff::Backoff;
use crate::base::telemetry::failpoint;
use crate::base::telemetry::read_counters::GapCause;
use crate::containers::client::{ReadTimeout, ResponseBody};
use crate::containers::deployment::ContainerState;
use crate::containers::events::to_seconds;
use crate::containers::{Client, ClientError, Deployment, EngineProduct};
use crate::pipeline::sources::shared::decode::{DockerStream, StreamPositions, drop_before};
use crate::pipeline::sources::shared::file_reader::container_seed;
use crate::pipeline::sources::shared::{DynDecoder, PartitionStart};

mod stop;

/// Bounds for the delay between polls. The delay equals the last request's duration, leaving the engine time for other
/// work.
const POLL_DELAY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

/// How long to coalesce records after the first one that follows a quiet time.
const COALESCE_TIME: Duration = Duration::from_millis(8);

/// The same while records keep coming. Less of a pause does not count as a quiet time.
const BUSY_COALESCE_TIME: Duration = Duration::from_millis(40);

/// If a followed log rotates again before the engine has opened the new file, the engine may rewind, skip a file or
/// stall at the end of an old one. The reader switches to polling if the log rotates within `ROTATION_WINDOW`, or is
/// idle for `STALL_TIMEOUT` after a rotation.
const ROTATION_WINDOW: Duration = Duration::from_secs(5);

const STALL_TIMEOUT: Duration = Duration::from_secs(1);

/// How long backpressure may hold up the follower of a rotating log, in all.
const MAX_HELD_UP: Duration = Duration::from_millis(500);

/// Least rotated text that makes polling safer than following: about what the engine reads ahead for a follower. A poll
/// misses whatever was rotated away since the last one, which with a single file happens at every rotation.
const MIN_POLLED_HISTORY: u64 = 512 << 10;

/// Least time between probes while records arrive.
const PROBE_INTERVAL: Duration = Duration::from_millis(250);

/// Limit on the response to a probe, which is one record of at most 16 KiB.
const MAX_PROBE_BYTES: usize = 64 << 10;

/// After this long without backlog data, the engine is assumed to be following.
const CAUGHT_UP_AFTER: Duration = Duration::from_secs(1);

/// Lines that the engine omits at a followed container's exit were written within this window. If the last record is
/// older, the container was idle, or the engine was lagging and reached the end later.
const EXIT_WINDOW: Nanos = 5 * SECOND;

/// How far the next request rewinds, because stdout and stderr are not ordered relative to each other.
const RESUME_OVERLAP: Nanos = SECOND;

/// More than the engine can write ahead of its reader. If records are still old after this many bytes, it is not
/// following yet.
const LARGE_BACKLOG_BYTES: u64 = 256 << 10;

/// First API version that does not omit lines.
const FIRST_LOSSLESS_API: (u32, u32) = (1, 42);

/// Bytes per [`ROTATION_WINDOW`] that count as high volume.
const HIGH_VOLUME_BYTES: u64 = 64 << 10;

/// Lifecycle updates for a container's reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ContainerLifecycle {
    /// Incremented on every start, and whenever an event may have been missed.
    pub(super) starts: u64,
    /// The container was removed.
    pub(super) removed: bool,
}

/// How reading a container ended.
#[derive(Debug)]
pub(super) enum ReadOutcome {
    /// The available log was read. Has the container's id and the log's size, if that was counted.
    Read(Option<(String, ServedSize)>),
    /// The engine does not serve the named container's log.
    Unreadable(String),
}

/// How the log is requested.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestMode {
    /// Follow the log, with standbys if the engine needs them.
    Follow,
    /// Follow in a single response, because the last ones could not be joined. Applies to one request.
    FollowWithoutStandby,
    /// Poll, because the log rotates too fast for the engine to follow it.
    Poll,
}

/// How a log response ended.
enum ResponseEnd {
    /// The engine sent everything it has.
    Complete,
    /// The log must be requested again, in this mode.
    Again(RequestMode),
    /// The source is shutting down, or the pipeline has closed.
    Stop,
}

/// State shared by the responses of one read attempt.
struct ReadAttempt {
    client: Client,
    /// The log's path, without `since` and `follow`.
    log: String,
    /// The first request's path, for messages.
    path: String,
    since: Option<Nanos>,
    follows: bool,
    /// The standby that continues the backlog.
    backlog_standby: Option<StandbyResponse>,
    last: LastResponse,
    /// A standby was joined.
    is_joined: bool,
    /// The last record was old when the followed response ended.
    was_quiet: bool,
    requested_at: Nanos,
    /// Bytes sent to the lane before the request.
    sent_at_start: u64,
    first_data_at: Option<Nanos>,
    /// When old or high-volume data last arrived.
    last_lagging: Option<Instant>,
    /// Start of the current rate window, and the bytes sent before it.
    window: (Instant, u64),
    /// The engine may omit lines, and no backlog standby has been tried yet.
    needs_standby: bool,
    /// Standby responses for the container's exit, kept while the volume is high.
    standbys: StandbyPool,
    /// How long its records have waited for the lane.
    held_up: Duration,
    /// Earliest time of the next probe.
    next_probe: Instant,
    /// When the response jumped backwards, if it has not caught up since.
    desynced_at: Option<Instant>,
}

/// Which response contains the end of the log.
#[derive(PartialEq, Eq)]
enum LastResponse {
    /// The followed response.
    Followed,
    /// A separate request for the tail.
    Tail,
    /// A standby response.
    Standby,
}

/// Why reading a body stopped.
enum BodyResult {
    /// The body ended.
    Complete,
    /// The backlog is too large to read safely without a standby.
    LargeBacklog,
    /// The volume is high, so a new standby is due.
    StandbyDue,
    /// The read attempt is over.
    Ended(ResponseEnd),
}

/// Reads one container.
pub(super) struct ApiReader {
    shared: Arc<ReaderContext>,
    id: String,
    cursor: ReplayCursor,
    splitter: RecordSplitter,
    sender: HeartbeatSender,
    lifecycle: watch::Receiver<ContainerLifecycle>,
    /// Start time if there is no position to resume from.
    start_time: Option<Nanos>,
    /// Present until the first request, if the run may skip the start of the log.
    tail_search: Option<Box<TailSearch>>,
    /// Time of the first record after the skipped start. Later requests do not go back further.
    tail_start: Option<Nanos>,
    /// Response bytes after which the engine may have rotated the log.
    rotates_at: Option<u64>,
    /// Bytes sent to the lane.
    sent: u64,
    /// Kept if the size must show whether the start of the log is rotated away.
    served: Option<ServedSize>,
    /// Its log is a file that is never rotated.
    is_one_file: bool,
    /// The log is never polled, because the engine keeps less than [`MIN_POLLED_HISTORY`] of rotated text.
    keeps_following: bool,
    /// The last response was large enough for the log to have rotated.
    may_have_rotated: bool,
    mode: RequestMode,
    /// The `since` of the last request.
    requested_since: Option<Nanos>,
    failing: bool,
    /// Number of the run that was read to its end.
    fully_read_run: Option<u64>,
    /// The run known to have ended. Only a later request is guaranteed to return all of it.
    ended_run: Option<u64>,
    /// The run that the engine followed to its end, so it is complete even if the container was removed. An empty
    /// response does not count: the log may already be deleted.
    followed_run: Option<u64>,
}

impl ApiReader {
    /// Creates a reader for an inspected container and opens its partition. `begin` is the start time if no position is
    /// saved.
    pub(super) fn new(
        shared: Arc<ReaderContext>,
        container: &Deployment,
        lifecycle: watch::Receiver<ContainerLifecycle>,
        begin: Option<Nanos>,
    ) -> ApiReader {
        let until_newline = shared.client().product() == EngineProduct::Podman;
        let terminal = container.details.as_ref().is_some_and(|details| details.tty);
        let saved = shared.sender.resume(&container.id);
        let (mut seq, mut streams, mut followed_run) = (0, StreamPositions::default(), None);
        let saved = saved.and_then(|saved| {
            let position = SavedPosition::parse(&saved.position.get());
            followed_run = (position.ended && !container.state.is_active()).then_some(0);
            if position.by_file {
                shared.sender.progress().follow.reader_changes.add(1);
                tracing::info!(container = %container.name, "cannot read the log file; resuming through the API");
            }
            let known = position.streams.filter(|streams| streams.latest != NO_TIME);
            if known.is_some() || saved.is_beginning() || saved.seq == 0 && !position.by_file {
                // Sequence numbers match those the branches have seen only if the log still starts at the same record.
                let first = SavedPosition::parse(&saved.furthest).streams.map_or(NO_TIME, |streams| streams.first);
                (seq, streams) = (saved.seq, known.unwrap_or(StreamPositions { first, ..StreamPositions::default() }));
                return Some(saved);
            }
            seq = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
            None
        });
        let decoder: Arc<dyn DynDecoder> =
            Arc::new(DockerStream::new(shared.max_line_bytes, until_newline, streams));
        let decoder = match shared.since {
            Some(since) => drop_before(decoder, since),
            None => decoder,
        };
        let tail_search = shared.sender.backlog_limit().filter(|_| saved.is_none()).map(|limit| {
            Box::new(TailSearch {
                limit,
                decoder: decoder.clone(),
                terminal,
                max_line_bytes: shared.max_line_bytes,
            })
        });
        let begins_at = if streams.latest == NO_TIME { streams.first } else { NO_TIME };
        let partition = PartitionId {
            key: container.id.clone(),
            name: container.name.clone(),
            path: None,
            identity: Identity::Container,
            origin: SharedOrigin::new(container.to_origin()),
        };
        let opened =
            PartitionStart { decoder, saved: saved.map(Box::new), seq, start: api_position(&streams, false) };
        let partition_sender = shared.sender.open(partition, opened);
        let sender = HeartbeatSender::new(partition_sender, container_seed(&container.id), &shared);
        let details = container.details.as_deref();
        let rotation = details.and_then(|details| details.log_rotation);
        let is_old_engine = may_omit_tail(&shared.client());
        let is_short = rotation.is_some_and(|rotation| rotation.history_bytes() < MIN_POLLED_HISTORY);
        // If a rotated file is compressed and removed at once, the follower of an old engine usually stalls. Such a log
        // is polled whenever it grows.
        let stalls = is_short && is_old_engine && rotation.is_some_and(|rotation| rotation.is_compressed);
        // A short line takes three times as many bytes in the file as in the response.
        let rotates_at = if stalls { Some(1) } else { rotation.map(|rotation| rotation.file_bytes / 3) };
        ApiReader {
            splitter: RecordSplitter::new(terminal, shared.max_line_bytes),
            cursor: ReplayCursor::after(streams)
                .with_run_boundary(container.last_run_boundary())
                .with_rewinds(rotation.is_some() && is_old_engine),
            id: container.id.clone(),
            sender,
            lifecycle,
            start_time: if begins_at == NO_TIME { begin } else { Some(begins_at.saturating_sub(1)) },
            rotates_at,
            keeps_following: is_short && !stalls,
            is_one_file: details.is_some_and(|details| {
                details.log_driver.as_deref() == Some("json-file") && rotation.is_none()
            }),
            tail_search,
            tail_start: None,
            sent: 0,
            served: (rotation.is_some() && shared.reports_coverage()).then(ServedSize::default),
            may_have_rotated: false,
            mode: RequestMode::Follow,
            requested_since: None,
            failing: false,
            fully_read_run: None,
            ended_run: matches!(container.state, ContainerState::Exited | ContainerState::Dead).then_some(0),
            followed_run,
            shared,
        }
    }

    /// Reads until the container is removed, the source stops, or (`once`) the log ends.
    pub(super) async fn read(mut self) -> ReadOutcome {
        let mut backoff = Backoff::default();
        let shared = self.shared.clone();
        let Some(_permit) =
            self.sender.with_heartbeats(&self.cursor.streams, shared.acquire_read_permit()).await
        else {
            return Box::pin(self.stop()).await;
        };
        loop {
            let lifecycle = *self.lifecycle.borrow_and_update();
            if self.fully_read_run != Some(lifecycle.starts) && std::mem::take(&mut self.sender.ended) {
                self.sender.reset_idle(true);
            }
            let before = self.cursor.streams;
            let polled_at = (self.mode == RequestMode::Poll).then(Instant::now);
            let result = self.request_log().await;
            if self.cursor.streams != before {
                backoff.reset();
            }
            self.splitter.clear();
            let runs = match result {
                Ok(ResponseEnd::Stop) => return Box::pin(self.stop()).await,
                Ok(ResponseEnd::Again(mode)) => {
                    self.mode = mode;
                    true
                }
                Ok(ResponseEnd::Complete) => {
                    self.failing = false;
                    if self.shared.once {
                        return self.end();
                    }
                    let was_over = self.ended_run == Some(lifecycle.starts);
                    let more = !was_over || self.cursor.streams != before && !self.clock_stepped_back();
                    match self.poll_state(more).await {
                        Ok(Some(state)) => {
                            let (runs, is_removing) = (
                                state.is_active(),
                                matches!(state, ContainerState::Removing | ContainerState::Dead),
                            );
                            self.ended_run = (!runs).then_some(lifecycle.starts);
                            let is_whole =
                                if is_removing { self.followed_run == self.ended_run } else { was_over };
                            self.fully_read_run = self.ended_run.filter(|_| is_whole);
                            self.sender.ended = !runs && !more && self.is_fully_read();
                            self.sender.reset_idle(true);
                            if !runs && more {
                                continue;
                            }
                            runs
                        }
                        Ok(None) => return self.end_removed(),
                        Err(_) => true,
                    }
                }
                Err(ClientError::NotFound { .. } | ClientError::Conflict { .. }) => {
                    return self.end_removed();
                }
                Err(error @ ClientError::Unsupported { .. }) => {
                    self.shared.report_no_log(self.name());
                    return self.give_up(error.message().unwrap_or_default().to_owned());
                }
                Err(error) if self.shared.once => return self.give_up(error.to_string()),
                Err(error) => {
                    if !std::mem::replace(&mut self.failing, true) && !error.is_transient() {
                        tracing::warn!(container = %self.name(), %error, "cannot read a container's log; trying again");
                    }
                    self.shared
                        .refusals
                        .send_modify(|all| drop(all.insert(self.id.clone(), error.to_string())));
                    true
                }
            };
            if runs {
                (self.fully_read_run, self.followed_run) = (None, None);
            }
            let (id, lifecycle_rx) = (self.id.clone(), &mut self.lifecycle);
            let wait = if self.mode == RequestMode::Poll {
                // The duration of a followed response says nothing about the engine's load.
                polled_at.map_or(Duration::ZERO, |at| at.elapsed()).clamp(POLL_DELAY.0, POLL_DELAY.1)
            } else {
                backoff.next_delay()
            };
            let streams = self.cursor.streams;
            let again = async move {
                if runs {
                    tokio::time::sleep(wait).await;
                } else if lifecycle_rx
                    .wait_for(|now| (now.starts, now.removed) != (lifecycle.starts, lifecycle.removed))
                    .await
                    .is_err()
                {
                    tracing::debug!(id, "container lifecycle channel closed");
                }
            };
            if self.sender.with_heartbeats(&streams, again).await.is_none() {
                return Box::pin(self.stop()).await;
            }
            if self.lifecycle.borrow().removed && self.is_fully_read() {
                return self.end();
            }
            failpoint::point("docker-read-again");
        }
    }

    fn end(mut self) -> ReadOutcome {
        self.sender.ended |= !self.shared.once;
        if !self.shared.once || self.ended_run.is_some() {
            self.sender.send_marker(&self.cursor.streams, FlushReason::ContainerExit);
        }
        self.sender.send_marker(&self.cursor.streams, FlushReason::EndOfInput);
        ReadOutcome::Read(self.served.map(|size| (self.id, size)))
    }

    /// Whether the container's latest run was read to its end.
    fn is_fully_read(&self) -> bool {
        self.fully_read_run == Some(self.lifecycle.borrow().starts)
    }

    /// Ends the partition of a removed container, reporting a gap if lines may be missing.
    fn end_removed(self) -> ReadOutcome {
        if !self.is_fully_read() && self.followed_run != Some(self.lifecycle.borrow().starts) {
            let latest = self.cursor.streams.latest;
            let from =
                if latest == NO_TIME { String::new() } else { format!(" after {}", to_rfc3339(latest)) };
            let text = format!(
                "{} was removed before its log could be read to the end: any output{from} is lost",
                self.name()
            );
            self.report_gap(GapCause::Removal, text);
        }
        self.end()
    }

    /// Reports lines that a response omitted, once the next response has revealed them.
    fn report_omitted(&mut self) {
        let Some(lines) = self.cursor.take_omitted() else { return };
        let text = format!(
            "{lines} lines of {} were omitted by the container engine during log rotation, before {}",
            self.name(),
            to_rfc3339(self.cursor.streams.latest)
        );
        self.report_gap(GapCause::Rotation, text);
    }

    /// The container's name, which may change.
    fn name(&self) -> &str {
        &self.sender.inner.partition().name
    }

    fn report_gap(&self, cause: GapCause, text: String) {
        let origin = self.sender.inner.partition().origin.origin.clone();
        self.shared.report_gap(cause, &self.id, self.name(), origin, text);
    }

    fn give_up(mut self, why: String) -> ReadOutcome {
        tracing::warn!(container = %self.name(), why, "cannot get this container's log from the container engine; skipping it");
        self.shared.sender.progress().read.record_failed_container(&self.id, self.name(), &why);
        self.sender.send_marker(&self.cursor.streams, FlushReason::EndOfInput);
        ReadOutcome::Unreadable(self.name().to_owned())
    }

    /// Returns the container's state, or `None` if it was removed. Signals the end of a run, unless the container has
    /// stopped and there may be `more` to read.
    async fn poll_state(&mut self, more: bool) -> Result<Option<ContainerState>, ClientError> {
        let state = match self.shared.client().inspect(&self.id).await {
            Ok(container) => Some(container.state),
            Err(ClientError::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };
        if !(more && state.as_ref().is_some_and(|state| !state.is_active())) {
            self.sender.send_marker(&self.cursor.streams, FlushReason::ContainerExit);
        }
        Ok(state)
    }

    /// Whether the clock has stepped back, so that new records may be dated before the last one. Duplicates are
    /// preferred to loss.
    fn clock_stepped_back(&self) -> bool {
        let latest = self.cursor.streams.latest;
        latest != NO_TIME && latest > unix_now().saturating_add(2 * SECOND)
    }

    /// Sends buffered records to the lane. Returns `false` if the pipeline has closed.
    async fn deliver(&mut self) -> bool {
        loop {
            let size = self.sender.inner.batch_size();
            let mut permit = tokio::select! {
                permit = self.sender.inner.acquire(size.min(self.splitter.buffered_len().max(1))) => permit,
                _ = self.sender.shutdown.wait_for(|stop| *stop) => return false,
            };
            permit.buffer.clear();
            let more = self.splitter.drain_into(&mut permit.buffer, size, &mut self.cursor);
            if !permit.buffer.is_empty() && !self.send_batch(permit) {
                return false;
            }
            if self.cursor.take_run_boundary()
                && !self.sender.send_marker(&self.cursor.streams, FlushReason::ContainerExit)
            {
                return false;
            }
            if !more {
                return true;
            }
        }
    }

    /// Sends one record to the lane.
    async fn send(&mut self, record: Vec<u8>) -> bool {
        let mut permit = self.sender.inner.acquire(record.len()).await;
        permit.buffer.clear();
        permit.buffer.extend_from_slice(&record);
        self.send_batch(permit)
    }

    fn send_batch(&mut self, permit: crate::pipeline::sources::shared::sender::BufferPermit) -> bool {
        if let Some((from, to)) = self.cursor.take_gap() {
            let text = format!(
                "text of {} was rotated away before it could be read: gap between {} and {}, of \
                 unknown size",
                self.name(),
                to_rfc3339(from),
                to_rfc3339(to)
            );
            self.report_gap(GapCause::Rotation, text);
            self.sender.inner.skip_gap(unix_now());
        }
        if let Some(end) = &mut self.sender.backlog_end {
            end.read = LastRecord::new(self.cursor.streams.latest, &permit.buffer);
        }
        self.sent += permit.buffer.len() as u64;
        if let Some(served) = &mut self.served {
            served.add(&permit.buffer);
        }
        failpoint::point("docker-before-deliver");
        self.sender.ended = false;
        let position = api_position(&self.cursor.streams, false);
        if !self.sender.inner.send(permit, self.sender.seed, 0, unix_now(), position, None) {
            return false;
        }
        failpoint::point("docker-delivered");
        self.shared.delivered.fetch_add(1, Ordering::Relaxed);
        self.shared.sender.progress().follow.record_read(self.name());
        self.sender.reset_idle(false);
        true
    }

    // Log requests and responses.

    /// Whether the last record is old, suggesting that the engine has more to send.
    fn is_behind(&self) -> bool {
        let latest = self.cursor.streams.latest;
        // Podman's timestamps have one-second resolution.
        let coarse = if latest % SECOND == 0 { SECOND } else { 0 };
        self.is_old(SECOND + coarse)
    }

    /// Whether the last record is older than `age`.
    fn is_old(&self, age: Nanos) -> bool {
        unix_now().saturating_sub(self.cursor.streams.latest) > age
    }

    /// Whether a standby should guard against omitted last lines. Never for rotated logs, in which a blocked follower
    /// loses its position.
    fn should_use_standby(&self, client: &Client) -> bool {
        may_omit_tail(client) && self.is_one_file && self.ended_run != Some(self.lifecycle.borrow().starts)
    }

    /// Requests the tail of an exited container's log; `None` if the request fails.
    async fn request_tail(&mut self, client: &Client, log: &str) -> Option<ResponseBody> {
        let known = self.cursor.streams;
        let since = to_seconds(known.latest.saturating_sub(RESUME_OVERLAP));
        let path = format!("{log}&since={since}");
        let request = client.get(&path, ReadTimeout::Enabled);
        let body = self.sender.with_heartbeats(&known, request).await?.ok()?;
        self.cursor.begin(true, false);
        Some(body)
    }

    /// The log's path, without `since` and `follow`.
    fn log_path(&self) -> String {
        format!("/containers/{}/logs?stdout=1&stderr=1&timestamps=1", percent_encode(&self.id))
    }

    /// Requests the log and reads the response.
    async fn request_log(&mut self) -> Result<ResponseEnd, ClientError> {
        let starts = self.lifecycle.borrow().starts;
        let resumes = self.begin_request();
        let since = self.requested_since;
        let log = self.log_path();
        let follows = !self.shared.once && self.mode != RequestMode::Poll;
        let client = self.shared.client();
        let use_standby = follows && self.mode == RequestMode::Follow && self.should_use_standby(&client);
        if follows {
            self.mode = RequestMode::Follow;
        }
        let mut attempt = ReadAttempt {
            client,
            path: log.clone() + &since_query(since),
            log,
            since,
            follows,
            backlog_standby: None,
            last: LastResponse::Followed,
            is_joined: false,
            was_quiet: true,
            requested_at: unix_now(),
            sent_at_start: self.sent,
            first_data_at: None,
            last_lagging: None,
            window: (Instant::now(), self.sent),
            needs_standby: use_standby,
            standbys: StandbyPool::default(),
            held_up: Duration::ZERO,
            next_probe: Instant::now(),
            desynced_at: None,
        };
        failpoint::point("docker-before-attach");
        let Some(body) = self.open_response(resumes, &mut attempt).await? else {
            return Ok(ResponseEnd::Stop);
        };
        self.sender.on_response();
        self.shared.refusals.send_if_modified(|all| all.remove(&self.id).is_some());
        self.may_have_rotated = false;
        if use_standby && !self.renew_standby(&mut attempt).await {
            return Ok(ResponseEnd::Stop);
        }
        Ok(match self.read_responses(body, &mut attempt).await? {
            ResponseEnd::Complete => self.conclude(&attempt, starts),
            ended => ended,
        })
    }

    /// Prepares the cursor and chooses the request's `since`. Returns whether it resumes after a known record.
    fn begin_request(&mut self) -> bool {
        let known = self.cursor.streams;
        // If timestamps went backwards in a response, repeat the whole request: the records after that point are older
        // than the position.
        let again = self.cursor.is_desynced();
        let stepped = self.clock_stepped_back() && !again;
        if stepped {
            tracing::warn!(container = %self.name(), "the clock has stepped back: the log is read again from its start");
        }
        let resumes = known.latest != NO_TIME && !stepped;
        // If the previous response may have desynced, count the lines it should have contained.
        let counts = resumes && self.may_have_rotated;
        let before = if counts { self.cursor.resume_time() } else { known.latest };
        self.cursor.begin(resumes, counts);
        if !again {
            let resume_from =
                (resumes && before != NO_TIME).then(|| before.min(unix_now()).saturating_sub(RESUME_OVERLAP));
            let tail_start = self.tail_start.filter(|start| resumes && *start <= known.latest);
            self.requested_since = resume_from.or(self.start_time).max(self.shared.since).max(tail_start);
        }
        resumes
    }

    /// Opens the first response of an attempt; `None` on shutdown.
    async fn open_response(
        &mut self,
        resumes: bool,
        attempt: &mut ReadAttempt,
    ) -> Result<Option<ResponseBody>, ClientError> {
        let (known, mut body) = (self.cursor.streams, None);
        if resumes && std::mem::take(&mut attempt.needs_standby) {
            let opening = open_with_standby(&attempt.client, &attempt.log, attempt.since);
            let Some(both) = self.sender.with_heartbeats(&known, opening).await else { return Ok(None) };
            (body, attempt.backlog_standby) = both.unzip();
        }
        if let Some(search) = self.tail_search.take() {
            if attempt.follows && search.limit.tail.is_some() {
                self.sender.backlog_end = Some(Box::new(search.backlog_end(&attempt.client, &attempt.path)));
            }

            let opening = Box::pin(search.open(&attempt.client, &attempt.path, attempt.follows));
            let Some(opened) = self.sender.with_heartbeats(&known, opening).await else { return Ok(None) };
            if let Some((end, buffered)) = opened {
                // A backlog standby would request the whole log again.
                (body, attempt.needs_standby, attempt.first_data_at) = (Some(end), false, Some(unix_now()));
                self.splitter.buffer(true).extend_from_slice(&buffered);
                if !self.deliver().await {
                    return Ok(None);
                }
                self.tail_start = Some(self.cursor.streams.first);
                self.requested_since = self.tail_start;
            }
        }
        if body.is_some() {
            return Ok(body);
        }
        let wait = if attempt.follows { ReadTimeout::Disabled } else { ReadTimeout::Enabled };
        attempt.path += if attempt.follows { "&follow=1" } else { "" };
        let request = attempt.client.get(&attempt.path, wait);
        self.sender.with_heartbeats(&known, request).await.transpose()
    }

    /// Reads a response, and then the standby or tail responses that continue it.
    async fn read_responses(
        &mut self,
        mut body: ResponseBody,
        attempt: &mut ReadAttempt,
    ) -> Result<ResponseEnd, ClientError> {
        loop {
            let may_idle = attempt.follows
                && attempt.backlog_standby.is_none()
                && attempt.last == LastResponse::Followed;
            match self.read_body(&mut body, may_idle, attempt).await? {
                BodyResult::Ended(ended) => return Ok(ended),
                BodyResult::LargeBacklog => {
                    // Reuse this response's `since`: records after a clock step have older timestamps. Data is waiting,
                    // so send no idle heartbeats.
                    let both = tokio::select! {
                        both = open_with_standby(&attempt.client, &attempt.log, attempt.since) => both,
                        _ = self.sender.shutdown.wait_for(|stop| *stop) => return Ok(ResponseEnd::Stop),
                    };
                    // Without a standby, continue with this response.
                    if let Some((history, ahead)) = both {
                        (body, attempt.backlog_standby) = (history, Some(ahead));
                        self.splitter.clear();
                        self.cursor.begin(true, false);
                        attempt.sent_at_start = self.sent;
                    }
                    continue;
                }
                BodyResult::StandbyDue => {
                    if !self.renew_standby(attempt).await {
                        return Ok(ResponseEnd::Stop);
                    }
                    continue;
                }
                BodyResult::Complete => {}
            }
            let mut rest = Vec::new();
            self.splitter.finish(&mut rest, &mut self.cursor);
            self.report_omitted();
            if self.cursor.take_run_boundary() {
                self.sender.send_marker(&self.cursor.streams, FlushReason::ContainerExit);
            }
            if !rest.is_empty() && !self.send(rest).await {
                return Ok(ResponseEnd::Stop);
            }
            if let Some(message) = self.cursor.take_engine_error() {
                let (host, resource) = (attempt.client.address().to_string(), attempt.path.clone());
                return Err(ClientError::Rejected { host, resource, status: 200, message });
            }
            let next = match attempt.backlog_standby.take() {
                Some(next) => next,
                None if !may_idle || !may_omit_tail(&attempt.client) => break,
                None if self.cursor.streams.latest == NO_TIME => break,
                None => {
                    attempt.was_quiet = self.is_old(EXIT_WINDOW);
                    if self.may_have_rotated && !self.keeps_following || self.cursor.is_desynced() {
                        // The next response must reveal any lines this one omitted.
                        break;
                    }
                    if let Some(end) = self.request_tail(&attempt.client, &attempt.log).await {
                        (body, attempt.last, attempt.needs_standby) = (end, LastResponse::Tail, false);
                        continue;
                    }
                    let Some(next) = attempt.standbys.take() else { break };
                    attempt.last = LastResponse::Standby;
                    next
                }
            };
            if self.cursor.is_desynced() {
                return Ok(ResponseEnd::Again(RequestMode::FollowWithoutStandby));
            }
            (body, attempt.is_joined) = (next.body, true);
            self.cursor.join(attempt.since, standby::transport_buffer_bytes(&attempt.client));
            self.splitter.buffer(true).extend_from_slice(&next.buffered);
            if !self.deliver().await {
                return Ok(ResponseEnd::Stop);
            }
        }
        Ok(ResponseEnd::Complete)
    }

    /// Decides what follows the attempt's last response, and whether the engine followed run number `starts` to its end.
    fn conclude(&mut self, attempt: &ReadAttempt, starts: u64) -> ResponseEnd {
        if self.cursor.is_joining() {
            return ResponseEnd::Again(RequestMode::FollowWithoutStandby);
        }
        if !attempt.follows && !self.shared.once {
            let busy = std::mem::take(&mut self.may_have_rotated);
            return ResponseEnd::Again(if busy { RequestMode::Poll } else { RequestMode::Follow });
        }
        if let Some(first) = attempt.first_data_at {
            let is_quiet = attempt.last_lagging.is_none_or(|behind| behind.elapsed() >= CAUGHT_UP_AFTER);
            // A record newer than the start of the response proves that the engine was following.
            let followed = attempt.is_joined || is_quiet || self.cursor.streams.latest > first;
            let is_whole = match attempt.last {
                LastResponse::Followed => followed && attempt.was_quiet,
                LastResponse::Tail => self.cursor.overlaps(),
                LastResponse::Standby => standby::engine_was_blocked(self.cursor.standby_lag()),
            };
            self.followed_run = is_whole.then_some(starts);
        }
        ResponseEnd::Complete
    }

    /// Opens another standby. Returns `false` on shutdown.
    async fn renew_standby(&mut self, attempt: &mut ReadAttempt) -> bool {
        let length = (self.sent - attempt.sent_at_start) / self.cursor.delivered().max(1);
        let renew = attempt.standbys.renew(&self.shared, &attempt.log, self.sent, length);
        self.sender.with_heartbeats(&self.cursor.streams, renew).await.is_some()
    }

    /// Requests the log's last record, which the followed response must then reach. Returns `false` on shutdown.
    async fn probe(&mut self, attempt: &mut ReadAttempt) -> bool {
        let request = request_last_record(&attempt.client, &attempt.log, Some(self.cursor.streams.latest));
        let request = Box::pin(tokio::time::timeout(STALL_TIMEOUT, request));
        let Some(response) = self.sender.with_heartbeats(&self.cursor.streams, request).await else {
            return false;
        };
        if let Ok(Ok(response)) = response {
            self.cursor.await_last_of(&self.splitter.skim(response));
        }
        attempt.next_probe = Instant::now() + PROBE_INTERVAL;
        true
    }

    /// Whether the follower has been held up for so long that its next file may not be the current one. Only it can still read
    /// the log of a removed container.
    fn may_lag_behind_rotation(&self, attempt: &ReadAttempt) -> bool {
        self.rotates_at.is_some() && attempt.held_up >= MAX_HELD_UP && !self.lifecycle.borrow().removed
    }

    /// Reads a body and sends its records to the lane. If `follows` is set, the body may idle.
    async fn read_body(
        &mut self,
        body: &mut ResponseBody,
        follows: bool,
        attempt: &mut ReadAttempt,
    ) -> Result<BodyResult, ClientError> {
        let size = self.rotates_at;
        let exceeds_rotation_size = |bytes: u64| size.is_some_and(|size| bytes >= size);
        let mode = if self.keeps_following { RequestMode::Follow } else { RequestMode::Poll };
        let again = BodyResult::Ended(ResponseEnd::Again(mode));
        let mut has_delivered = false;
        loop {
            if self.cursor.join_failed() {
                return Ok(BodyResult::Ended(ResponseEnd::Again(RequestMode::FollowWithoutStandby)));
            }
            let timeout = match attempt.standbys.is_empty() {
                _ if follows && (self.may_have_rotated || self.cursor.is_desynced()) => STALL_TIMEOUT,
                true => Duration::MAX,
                false => ROTATION_WINDOW,
            };
            let soon = body.is_high_volume();
            let idle_since = Instant::now();
            let next = tokio::time::timeout(timeout, body.read(self.splitter.buffer(soon)));
            let more = self.sender.with_heartbeats(&self.cursor.streams, next).await;
            let Some(more) = more else { return Ok(BodyResult::Ended(ResponseEnd::Stop)) };
            let Ok(more) = more else {
                if attempt.standbys.take().is_some() {
                    continue;
                }
                if !self.keeps_following || self.cursor.is_desynced() || self.cursor.is_awaiting() {
                    return Ok(again);
                }
                if !self.probe(attempt).await {
                    return Ok(BodyResult::Ended(ResponseEnd::Stop));
                }
                if !self.cursor.is_awaiting() {
                    // The log is idle, not the follower.
                    (self.may_have_rotated, attempt.sent_at_start) = (false, self.sent);
                }
                continue;
            };
            if !more? {
                return Ok(BodyResult::Complete);
            }
            attempt.first_data_at.get_or_insert_with(unix_now);
            // Coalesce records to amortise the per-batch cost.
            self.sender.inner.preview(self.splitter.buffer(true));
            let size = self.sender.inner.batch_size();
            let is_busy = body.is_high_volume() || has_delivered && idle_since.elapsed() < BUSY_COALESCE_TIME;
            let time = if is_busy { BUSY_COALESCE_TIME } else { COALESCE_TIME };
            let more = body.read_coalesced(self.splitter.buffer(true), size, time).await;
            let arrived_at = Instant::now();
            if !self.deliver().await {
                return Ok(BodyResult::Ended(ResponseEnd::Stop));
            }
            has_delivered = true;
            attempt.held_up += arrived_at.elapsed();
            if self.is_behind() || body.is_high_volume() {
                attempt.last_lagging = Some(Instant::now());
            }
            self.may_have_rotated = exceeds_rotation_size(self.sent - attempt.sent_at_start);
            if attempt.window.0.elapsed() > ROTATION_WINDOW {
                if self.sent - attempt.window.1 < HIGH_VOLUME_BYTES {
                    attempt.standbys = StandbyPool::default();
                }
                attempt.window = (Instant::now(), self.sent);
            }
            let (now, is_fast) = (Instant::now(), exceeds_rotation_size(self.sent - attempt.window.1));
            attempt.desynced_at = self.cursor.is_desynced().then(|| attempt.desynced_at.unwrap_or(now));
            let is_lost = match attempt.desynced_at {
                // A rewound follower soon returns to the last record.
                since if self.keeps_following => since.is_some_and(|since| now - since > STALL_TIMEOUT),
                since => since.is_some() || is_fast || self.may_lag_behind_rotation(attempt),
            };
            if follows && is_lost {
                self.may_have_rotated = true;
                return Ok(again);
            }
            let is_probe_due = follows && is_fast && now >= attempt.next_probe && !self.cursor.is_awaiting();
            if is_probe_due && !self.probe(attempt).await {
                return Ok(BodyResult::Ended(ResponseEnd::Stop));
            }
            if !more? {
                return Ok(BodyResult::Complete);
            }
            let is_old = self.cursor.streams.latest < attempt.requested_at;
            if attempt.needs_standby && is_old && self.sent - attempt.sent_at_start >= LARGE_BACKLOG_BYTES {
                attempt.needs_standby = false;
                return Ok(BodyResult::LargeBacklog);
            }
            let is_high_volume = self.sent - attempt.window.1 >= HIGH_VOLUME_BYTES;
            if follows
                && is_high_volume
                && attempt.standbys.is_due(self.sent)
                && self.should_use_standby(&self.shared.client())
            {
                return Ok(BodyResult::StandbyDue);
            }
        }
    }
}

/// Opens a standby at the end of the log, then an overlapping response for the backlog. Returns `None` if the log is
/// empty or the engine does not respond.
async fn open_with_standby(
    client: &Client,
    log: &str,
    since: Option<Nanos>,
) -> Option<(ResponseBody, StandbyResponse)> {
    let standby = StandbyResponse::open(client, log).await?;
    let path = format!("{log}{}", since_query(since));
    let history = client.get(&path, ReadTimeout::Disabled);
    let history = tokio::time::timeout(OPEN_TIMEOUT, history).await.ok()?.ok()?;
    Some((history, standby))
}

/// Requests the last record of a log, unless it is from before `since`.
async fn request_last_record(
    client: &Client,
    log: &str,
    since: Option<Nanos>,
) -> Result<Vec<u8>, ClientError> {
    let path = format!("{log}&tail=1{}", since_query(since));
    client.get(&path, ReadTimeout::Enabled).await?.read_all(MAX_PROBE_BYTES).await
}

/// The query parameter for a start time.
fn since_query(since: Option<Nanos>) -> String {
    since.map_or_else(String::new, |since| format!("&since={}", to_seconds(since)))
}

/// Whether this engine version may omit a container's last lines, and repeat lines after a rotation.
fn may_omit_tail(client: &Client) -> bool {
    let api = client.api();
    client.product() == EngineProduct::Docker && (api.major, api.minor) < FIRST_LOSSLESS_API
}
