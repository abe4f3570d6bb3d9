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
use super::lifecycle::lost;
use super::position::{SavedPosition, by_api};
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
const POLL: (Duration, Duration) = (Duration::from_millis(20), Duration::from_secs(1));

mod log_requests;
mod standby;

/// Lifecycle updates for a container's reader.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct ContainerLife {
    /// Incremented on every start, and whenever an event may have been missed.
    pub(super) starts: u64,
    /// The container was removed.
    pub(super) gone: bool,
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
    Astray,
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
    way: HeartbeatSender,
    life: watch::Receiver<ContainerLife>,
    /// Start time if there is no position to resume from.
    begin: Option<Nanos>,
    /// Response bytes after which the engine may have rotated the log.
    rotates_at: Option<u64>,
    /// Bytes sent to the lane.
    sent: u64,
    /// Its log is a file that is never rotated.
    is_one_file: bool,
    /// The last response was large enough for the log to have rotated.
    much: bool,
    /// Poll the log instead of following it.
    polls: bool,
    /// The next request must use a single response, without standbys.
    is_plain: bool,
    /// The `since` of the last request.
    asked: Option<Nanos>,
    failing: bool,
    /// Number of the run that was read to its end.
    whole: Option<u64>,
    /// The run known to have ended. Only a later request is guaranteed to return all of it.
    over: Option<u64>,
    /// The run that the engine followed to its end, so it is complete even if the container was removed. An empty
    /// response does not count: the log may already be deleted.
    kept_up: Option<u64>,
}

impl ApiReader {
    /// Creates a reader for an inspected container and opens its partition. `begin` is the start time if no position is
    /// saved.
    pub(super) fn new(
        shared: Arc<ReaderContext>,
        container: &Deployment,
        life: watch::Receiver<ContainerLife>,
        begin: Option<Nanos>,
    ) -> ApiReader {
        let until_newline = shared.client().product() == EngineProduct::Podman;
        let terminal = container.details.as_ref().is_some_and(|details| details.tty);
        let saved = shared.emit.resume(&container.id);
        let (mut seq, mut streams, mut kept_up) = (0, StreamPositions::default(), None);
        let saved = saved.and_then(|saved| {
            let position = SavedPosition::read(&saved.position);
            kept_up = (position.ended && !container.state.runs()).then_some(0);
            if position.by_file {
                FOLLOW.reader_changes.add(1);
                tracing::info!(container = %container.name, "cannot read the log file; resuming through the API");
            }
            let known = position.streams.filter(|streams| streams.latest != NO_TIME);
            if known.is_some() || saved.is_beginning() || saved.seq == 0 && !position.by_file {
                // Sequence numbers match those the branches have seen only if the log still starts at the same record.
                let first = SavedPosition::read(&saved.furthest).streams.map_or(NO_TIME, |streams| streams.first);
                (seq, streams) = (saved.seq, known.unwrap_or(StreamPositions { first, ..StreamPositions::default() }));
                return Some(saved);
            }
            seq = saved.branches.values().map(|branch| branch.seq).max().unwrap_or(0).max(saved.seq);
            None
        });
        let decoder: Arc<dyn DynDecoder> =
            Arc::new(DockerStream::new(shared.longest, until_newline, streams));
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
        let opened = PartitionStart { decoder, saved, seq, start: by_api(&streams, false) };
        let outlet = shared.emit.open(partition, opened);
        let way = HeartbeatSender::new(outlet, container_seed(&container.id), &shared);
        ApiReader {
            splitter: RecordSplitter::new(terminal, shared.longest),
            cursor: ReplayCursor::after(streams)
                .with_turn(container.details.as_ref().and_then(|details| details.last_turn())),
            id: container.id.clone(),
            way,
            life,
            begin: if begins_at == NO_TIME { begin } else { Some(begins_at.saturating_sub(1)) },
            // A short line takes three times as many bytes in the file as in the response.
            rotates_at: container.details.as_ref().and_then(|details| Some(details.log_rotates_at? / 3)),
            is_one_file: container.details.as_ref().is_some_and(|details| {
                details.log_driver.as_deref() == Some("json-file") && details.log_rotates_at.is_none()
            }),
            sent: 0,
            much: false,
            polls: false,
            is_plain: false,
            asked: None,
            failing: false,
            whole: None,
            over: matches!(container.state, ContainerState::Exited | ContainerState::Dead).then_some(0),
            kept_up,
            shared,
        }
    }

    /// Reads until the container is removed, the source stops, or (`once`) the log ends.
    pub(super) async fn read(mut self) -> ReadOutcome {
        let mut backoff = Backoff::default();
        let shared = self.shared.clone();
        let Some(_turn) = self.way.during(&self.cursor.streams, shared.turn()).await else {
            return ReadOutcome::Read;
        };
        loop {
            let life = *self.life.borrow_and_update();
            if self.whole != Some(life.starts) && std::mem::take(&mut self.way.ended) {
                self.way.heard(true);
            }
            let before = self.cursor.streams;
            let asked = Instant::now();
            let answered = self.attach().await;
            if self.cursor.streams != before {
                backoff.reset();
            }
            self.splitter.clear();
            let runs = match answered {
                Ok(ResponseEnd::Stop) => return ReadOutcome::Read,
                Ok(ResponseEnd::Astray) => {
                    self.polls = true;
                    true
                }
                Ok(ResponseEnd::Polled { busy }) => {
                    self.polls = busy;
                    true
                }
                Ok(ResponseEnd::Complete) => {
                    self.failing = false;
                    if self.shared.once {
                        return self.end();
                    }
                    let was_over = self.over == Some(life.starts);
                    let more = !was_over || self.cursor.streams != before && !self.has_stepped_back();
                    match self.look(more).await {
                        Ok(Some(state)) => {
                            let (runs, is_going) = (
                                state.runs(),
                                matches!(state, ContainerState::Removing | ContainerState::Dead),
                            );
                            self.over = (!runs).then_some(life.starts);
                            let is_whole = if is_going { self.kept_up == self.over } else { was_over };
                            self.whole = self.over.filter(|_| is_whole);
                            self.way.ended = !runs && !more && self.is_whole();
                            self.way.heard(true);
                            if !runs && more {
                                continue;
                            }
                            runs
                        }
                        Ok(None) => return self.end_gone(),
                        Err(_) => true,
                    }
                }
                Err(ClientError::NotFound { .. } | ClientError::Conflict { .. }) => return self.end_gone(),
                Err(error @ ClientError::Unsupported { .. }) => {
                    return self.give_up(error.message().unwrap_or_default().to_owned());
                }
                Err(error) if self.shared.once => return self.give_up(error.to_string()),
                Err(error) => {
                    if !std::mem::replace(&mut self.failing, true) && !error.is_passing() {
                        tracing::warn!(container = %self.name(), %error, "cannot read a container's log; trying again");
                    }
                    true
                }
            };
            if runs {
                (self.whole, self.kept_up) = (None, None);
            }
            let (id, life_now) = (self.id.clone(), &mut self.life);
            let wait = if self.polls { asked.elapsed().clamp(POLL.0, POLL.1) } else { backoff.next() };
            let streams = self.cursor.streams;
            let again = async move {
                if runs {
                    tokio::time::sleep(wait).await;
                } else if life_now
                    .wait_for(|now| (now.starts, now.gone) != (life.starts, life.gone))
                    .await
                    .is_err()
                {
                    tracing::debug!(id, "container lifecycle channel closed");
                }
            };
            if self.way.during(&streams, again).await.is_none() {
                return ReadOutcome::Read;
            }
            if self.life.borrow().gone && self.is_whole() {
                return self.end();
            }
            failpoint::point("docker-read-again");
        }
    }

    fn end(mut self) -> ReadOutcome {
        self.way.ended |= !self.shared.once;
        if !self.shared.once || self.over.is_some() {
            self.way.say(&self.cursor.streams, FlushReason::Life);
        }
        self.way.say(&self.cursor.streams, FlushReason::Input);
        ReadOutcome::Read
    }

    /// Whether the container's latest run was read to its end.
    fn is_whole(&self) -> bool {
        self.whole == Some(self.life.borrow().starts)
    }

    /// Ends the partition of a removed container, reporting a gap if lines may be missing.
    fn end_gone(self) -> ReadOutcome {
        if !self.is_whole() && self.kept_up != Some(self.life.borrow().starts) {
            let latest = self.cursor.streams.latest;
            let from =
                if latest == NO_TIME { String::new() } else { format!(" after {}", to_rfc3339(latest)) };
            let text = format!(
                "{} was removed before its log could be read to the end: any output{from} is lost",
                self.name()
            );
            lost(self.shared.lives.as_ref(), &self.id, self.name(), Some(self.origin()), text);
        }
        self.end()
    }

    /// Reports lines that a response omitted, once the next response has revealed them.
    fn tell_left_out(&mut self) {
        let Some(lines) = self.cursor.take_left_out() else { return };
        let text = format!(
            "{lines} lines of {} were omitted by the container engine during log rotation, before {}",
            self.name(),
            to_rfc3339(self.cursor.streams.latest)
        );
        lost(self.shared.lives.as_ref(), &self.id, self.name(), Some(self.origin()), text);
    }

    /// The container's name, which may change.
    fn name(&self) -> &str {
        &self.way.outlet.partition().name
    }

    fn origin(&self) -> Origin {
        self.way.outlet.partition().origin.origin.clone()
    }

    fn give_up(mut self, why: String) -> ReadOutcome {
        tracing::warn!(container = %self.name(), why, "cannot get this container's log from the container engine; skipping it");
        READ.failed.add(1);
        self.way.say(&self.cursor.streams, FlushReason::Input);
        ReadOutcome::Unreadable(self.name().to_owned())
    }

    /// Returns the container's state, or `None` if it was removed. Signals the end of a run, unless the container has
    /// stopped and there may be `more` to read.
    async fn look(&mut self, more: bool) -> Result<Option<ContainerState>, ClientError> {
        let state = match self.shared.client().inspect(&self.id).await {
            Ok(container) => Some(container.state),
            Err(ClientError::NotFound { .. }) => None,
            Err(error) => return Err(error),
        };
        if !(more && state.as_ref().is_some_and(|state| !state.runs())) {
            self.way.say(&self.cursor.streams, FlushReason::Life);
        }
        Ok(state)
    }

    /// Whether the clock has stepped back, so that new records may be dated before the last one. Duplicates are
    /// preferred to loss.
    fn has_stepped_back(&self) -> bool {
        let latest = self.cursor.streams.latest;
        latest != NO_TIME && latest > unix_now().saturating_add(2 * SECOND)
    }

    /// Sends buffered records to the lane. Returns `false` if the pipeline has closed.
    async fn deliver(&mut self) -> bool {
        loop {
            let size = self.way.outlet.batch_size();
            let mut room = tokio::select! {
                room = self.way.outlet.room(size.min(self.splitter.waiting().max(1))) => room,
                _ = self.way.shutdown.wait_for(|stop| *stop) => return false,
            };
            room.memory.clear();
            let more = self.splitter.take(&mut room.memory, size, &mut self.cursor);
            if !room.memory.is_empty() && !self.hand_over(room) {
                return false;
            }
            if self.cursor.take_turn() && !self.way.say(&self.cursor.streams, FlushReason::Life) {
                return false;
            }
            if !more {
                return true;
            }
        }
    }

    /// Sends one record to the lane.
    async fn send(&mut self, record: Vec<u8>) -> bool {
        let mut room = self.way.outlet.room(record.len()).await;
        room.memory.clear();
        room.memory.extend_from_slice(&record);
        self.hand_over(room)
    }

    fn hand_over(&mut self, room: crate::input::sender::BufferPermit) -> bool {
        if let Some((from, to)) = self.cursor.take_gap() {
            let text = format!(
                "text of {} was rotated away before it could be read: gap between {} and {}, of \
                 unknown size",
                self.name(),
                to_rfc3339(from),
                to_rfc3339(to)
            );
            lost(self.shared.lives.as_ref(), &self.id, self.name(), Some(self.origin()), text);
            self.way.outlet.skip_gap(unix_now());
        }
        self.sent += room.memory.len() as u64;
        failpoint::point("docker-before-deliver");
        self.way.ended = false;
        let position = by_api(&self.cursor.streams, false);
        if !self.way.outlet.send(room, self.way.seed, 0, unix_now(), position, None) {
            return false;
        }
        failpoint::point("docker-delivered");
        self.shared.delivered.fetch_add(1, Ordering::Relaxed);
        FOLLOW.read(self.name());
        self.way.heard(false);
        true
    }
}
