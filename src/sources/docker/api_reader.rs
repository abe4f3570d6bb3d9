//! Reads one container's log through the container engine's API, in its own task, with small buffers while idle.
//!
//! * When a response ends or breaks, the next request starts a second before the last record and skips duplicates.
//! * Reading resumes when an exited container starts, and ends when it is removed.
//! * Only complete records are sent to the lane.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::watch;
use tokio::time::Instant;

use super::backoff::Backoff;
use super::frames::{RecordSplitter, ReplayCursor};
use super::heartbeat::HeartbeatSender;
use super::lifecycle::report_gap;
use super::position::{SavedPosition, api_position};
use super::reader_context::ReaderContext;
use crate::event::time::to_rfc3339;
use crate::event::unix_now;
use crate::event::{FlushReason, Identity, NO_TIME, Nanos, Origin, PartitionId, SECOND, SharedOrigin};
use crate::input::decode::{DockerStream, SinceFilter, StreamPositions};
use crate::input::file_reader::container_seed;
use crate::input::{DynDecoder, PartitionStart};
use crate::platform::deployment::ContainerState;
use crate::platform::{ClientError, Deployment, EngineProduct};
use crate::telemetry::failpoint;
use crate::telemetry::follow_status::FOLLOW;
use crate::telemetry::read_counters::READ;

/// Bounds for the delay between polls. The delay equals the last request's duration, leaving the engine time for other
/// work.
const POLL_DELAY: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

mod log_requests;
mod standby;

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
    /// The available log was read.
    Read,
    /// The engine does not serve the named container's log.
    Unreadable(String),
}

/// How a log response ended.
enum ResponseEnd {
    /// The engine sent everything it has.
    Complete,
    /// The followed stream is unreliable; switch to polling.
    Desynced,
    /// A poll completed; `busy` if the log may have rotated meanwhile.
    Polled { busy: bool },
    /// The source is shutting down, or the pipeline has closed.
    Stop,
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
    /// Response bytes after which the engine may have rotated the log.
    rotates_at: Option<u64>,
    /// Bytes sent to the lane.
    sent: u64,
    /// Its log is a file that is never rotated.
    is_one_file: bool,
    /// The last response was large enough for the log to have rotated.
    may_have_rotated: bool,
    /// Poll the log instead of following it.
    polling: bool,
    /// The next request must use a single response, without standbys.
    single_response: bool,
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
            let position = SavedPosition::parse(&saved.position);
            followed_run = (position.ended && !container.state.is_active()).then_some(0);
            if position.by_file {
                FOLLOW.reader_changes.add(1);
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
            Some(since) => SinceFilter::wrap(decoder, since),
            None => decoder,
        };
        let begins_at = if streams.latest == NO_TIME { streams.first } else { NO_TIME };
        let partition = PartitionId {
            key: container.id.clone(),
            name: container.name.clone(),
            identity: Identity::Container,
            origin: SharedOrigin::new(container.to_origin()),
        };
        let opened = PartitionStart { decoder, saved, seq, start: api_position(&streams, false) };
        let partition_sender = shared.sender.open(partition, opened);
        let sender = HeartbeatSender::new(partition_sender, container_seed(&container.id), &shared);
        ApiReader {
            splitter: RecordSplitter::new(terminal, shared.max_line_bytes),
            cursor: ReplayCursor::after(streams).with_run_boundary(
                container.details.as_ref().and_then(|details| details.last_run_boundary()),
            ),
            id: container.id.clone(),
            sender,
            lifecycle,
            start_time: if begins_at == NO_TIME { begin } else { Some(begins_at.saturating_sub(1)) },
            // A short line takes three times as many bytes in the file as in the response.
            rotates_at: container.details.as_ref().and_then(|details| Some(details.log_rotates_at? / 3)),
            is_one_file: container.details.as_ref().is_some_and(|details| {
                details.log_driver.as_deref() == Some("json-file") && details.log_rotates_at.is_none()
            }),
            sent: 0,
            may_have_rotated: false,
            polling: false,
            single_response: false,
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
            return ReadOutcome::Read;
        };
        loop {
            let lifecycle = *self.lifecycle.borrow_and_update();
            if self.fully_read_run != Some(lifecycle.starts) && std::mem::take(&mut self.sender.ended) {
                self.sender.reset_idle(true);
            }
            let before = self.cursor.streams;
            let requested_at = Instant::now();
            let result = self.request_log().await;
            if self.cursor.streams != before {
                backoff.reset();
            }
            self.splitter.clear();
            let runs = match result {
                Ok(ResponseEnd::Stop) => return ReadOutcome::Read,
                Ok(ResponseEnd::Desynced) => {
                    self.polling = true;
                    true
                }
                Ok(ResponseEnd::Polled { busy }) => {
                    self.polling = busy;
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
                    return self.give_up(error.message().unwrap_or_default().to_owned());
                }
                Err(error) if self.shared.once => return self.give_up(error.to_string()),
                Err(error) => {
                    if !std::mem::replace(&mut self.failing, true) && !error.is_transient() {
                        tracing::warn!(container = %self.name(), %error, "cannot read a container's log; trying again");
                    }
                    true
                }
            };
            if runs {
                (self.fully_read_run, self.followed_run) = (None, None);
            }
            let (id, lifecycle_rx) = (self.id.clone(), &mut self.lifecycle);
            let wait = if self.polling {
                requested_at.elapsed().clamp(POLL_DELAY.0, POLL_DELAY.1)
            } else {
                backoff.next()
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
                return ReadOutcome::Read;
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
        ReadOutcome::Read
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
            report_gap(self.shared.lifecycle.as_ref(), &self.id, self.name(), Some(self.origin()), text);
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
        report_gap(self.shared.lifecycle.as_ref(), &self.id, self.name(), Some(self.origin()), text);
    }

    /// The container's name, which may change.
    fn name(&self) -> &str {
        &self.sender.inner.partition().name
    }

    fn origin(&self) -> Origin {
        self.sender.inner.partition().origin.origin.clone()
    }

    fn give_up(mut self, why: String) -> ReadOutcome {
        tracing::warn!(container = %self.name(), why, "cannot get this container's log from the container engine; skipping it");
        READ.failed.add(1);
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

    fn send_batch(&mut self, permit: crate::input::sender::BufferPermit) -> bool {
        if let Some((from, to)) = self.cursor.take_gap() {
            let text = format!(
                "text of {} was rotated away before it could be read: gap between {} and {}, of \
                 unknown size",
                self.name(),
                to_rfc3339(from),
                to_rfc3339(to)
            );
            report_gap(self.shared.lifecycle.as_ref(), &self.id, self.name(), Some(self.origin()), text);
            self.sender.inner.skip_gap(unix_now());
        }
        self.sent += permit.buffer.len() as u64;
        failpoint::point("docker-before-deliver");
        self.sender.ended = false;
        let position = api_position(&self.cursor.streams, false);
        if !self.sender.inner.send(permit, self.sender.seed, 0, unix_now(), position, None) {
            return false;
        }
        failpoint::point("docker-delivered");
        self.shared.delivered.fetch_add(1, Ordering::Relaxed);
        FOLLOW.record_read(self.name());
        self.sender.reset_idle(false);
        true
    }
}
