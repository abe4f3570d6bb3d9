//! Reads the log of one run of a container, until the run has ended and the log is complete or gone.
//!
//! * A request names a container and not a run. The reader therefore checks, a moment after the response has begun, that
//!   the cache still has the run in the same slot, and that the first line is from the run's time.
//! * An exit, a deletion and a killed kubelet all end a followed response cleanly. Only the cache tells them apart.
//! * Without a stream permit, the reader requests the new lines every few seconds.
//! * The kubelet reports its errors inside a successful response, as a line without a time.

use std::pin::pin;
use std::sync::atomic::{AtomicI64, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use serde::{Deserialize, Serialize};
use serde_json::json;
use tokio::sync::{Semaphore, watch};
use tokio::time::{Instant, Interval, sleep, sleep_until, timeout};

use super::cursor::{Cursor, ResponseScan, Verdict};
use crate::event::time::{TimeReader, to_rfc3339};
use crate::event::{FlushReason, Identity, Nanos, PartitionId, SECOND, SharedOrigin, unix_now};
use crate::input::decode::docker_stream::{HEADER_LEN, time_of};
use crate::input::decode::{DockerStream, SinceFilter, StreamPositions};
use crate::input::file_reader::container_seed;
use crate::input::idle_timer::IdleTimer;
use crate::input::lifecycle::{LifecycleSender, report_gap};
use crate::input::sender::Position;
use crate::input::{DynDecoder, PartitionSender, PartitionStart, RunMode, Shutdown, SourceSender};
use crate::net::backoff::Backoff;
use crate::platform::kubernetes::{Cluster, ClusterError, ClusterState, LogQuery, ResponseBody, RunSlot};
use crate::telemetry::health::SourceHealth;
use crate::telemetry::read_counters::GapCause;

/// The time in which a change of the kubelet's status reaches the cache.
const STATUS_DELAY: Duration = Duration::from_millis(200);

/// How long after the end of a followed response the cache may take to show that the run has ended.
const EXIT_DELAY: Duration = Duration::from_secs(3);

/// A request without a response for this long stops holding up other logs. The API server tries a dead node for 30 s.
const SLOW_RESPONSE: Duration = Duration::from_secs(5);

/// The time between two requests of a reader that does not follow.
const POLL_INTERVAL: Duration = Duration::from_secs(3);

/// After this long without a line, the reader checks that its response is still alive.
const QUIET_TIME: Duration = Duration::from_secs(60);

/// How long lines are collected for a batch. The kubelet sends each by itself.
const LINGER: Duration = Duration::from_millis(10);

/// A log without a delivered line may have been rotated if it was not watched for this long, unless its first line is as
/// early as [`FIRST_LINE_DELAY`] after that began. A start time is in whole seconds.
const MAX_UNWATCHED: Nanos = 5 * SECOND;
const FIRST_LINE_DELAY: Nanos = 2 * SECOND;

/// Failures in a row after which a reader warns, or gives up in `once` mode.
const MAX_FAILURES: u32 = 4;

/// Room for a line's time beside its text.
const TIME_BYTES: usize = 40;

/// Names a run. It is part of the position, so that a run that is gone after a restart can still be reported.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct RunName {
    pub namespace: String,
    pub pod: String,
    pub uid: String,
    pub container: String,
    /// The container runtime's id.
    pub id: String,
    pub number: u32,
    pub deployment: String,
}

impl RunName {
    /// The partition's key. It ends in the deployment's id, as for a container engine.
    pub(super) fn key(&self) -> String {
        format!("{}/{}", self.id, self.uid)
    }

    /// `NAMESPACE/POD/CONTAINER`
    pub(super) fn shown(&self) -> String {
        format!("{}/{}/{}", self.namespace, self.pod, self.container)
    }
}

/// The saved position of a run.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(super) struct RunPosition {
    pub run: RunName,
    pub cursor: Cursor,
    /// Whether the log has been read to its end, or its loss reported.
    pub is_done: bool,
}

impl RunPosition {
    /// Decodes the saved position of the partition `key`. An undecodable one is reported, and its run is read like a
    /// new one.
    pub(super) fn decode(key: &str, saved: serde_json::Value) -> Option<RunPosition> {
        let report = |error: &serde_json::Error| {
            tracing::warn!(
                "cannot decode the saved position of {key}: {error}; lines of that container may be sent again"
            );
        };
        RunPosition::deserialize(saved).inspect_err(report).ok()
    }
}

/// Shared by the readers of a source.
pub(super) struct ReaderContext {
    pub cluster: Arc<Cluster>,
    pub sender: Arc<SourceSender>,
    pub lifecycle: Option<LifecycleSender>,
    pub health: Arc<SourceHealth>,
    pub shutdown: Shutdown,
    pub mode: RunMode,
    pub max_line_bytes: usize,
    /// One for each followed response.
    pub streams: Semaphore,
    /// One for each request that waits for its response.
    pub requests: Semaphore,
    /// Limits the rate of all polls.
    pub poll_turns: tokio::sync::Mutex<Interval>,
    /// The longest that a poll waits for its turn.
    pub poll_delay: AtomicI64,
    /// The logs that have just been left without a stream.
    pub polled: Mutex<Vec<String>>,
    /// The time from which the cache agrees with the kubelets; `None` during an outage.
    pub current_from: watch::Sender<Option<Instant>>,
    /// The readers whose requests keep failing.
    pub failing: AtomicU64,
    /// The latest missing permission that was reported.
    pub denial: Mutex<Option<ClusterError>>,
}

impl ReaderContext {
    /// Reports lines of a pod that are lost.
    pub(super) fn report_gap(&self, cause: GapCause, run: &RunName, origin: &SharedOrigin, text: &str) {
        let (name, progress) = (run.shown(), self.sender.progress());
        let text = format!("gap in the log of {name}: {text}");
        report_gap(
            progress,
            cause,
            self.lifecycle.as_ref(),
            &run.uid,
            &name,
            Some(origin.origin.clone()),
            text,
        );
    }
}

/// How a reader has ended.
pub(super) enum ReaderEnd {
    /// Nothing more can be read.
    Done,
    /// The log was not read, for this reason.
    Unreadable(String),
    /// The source or the pipeline is stopping.
    Stopped,
}

/// The pipeline or the source is stopping.
struct Stopped;

/// How a response has ended.
enum ResponseEnd {
    /// The kubelet has ended it without an error.
    Clean,
    /// The reader has closed it, and requests the log again at once.
    Abandoned,
    /// The kubelet does not have the log.
    Gone(ClusterError),
    /// A later request may succeed.
    Failed(ClusterError),
}

/// The cache's view of a run.
#[derive(Clone, Copy, PartialEq, Eq)]
struct RunStatus {
    /// `None` if the API does not serve it.
    slot: Option<RunSlot>,
    has_ended: bool,
    /// The first and the last time that a line of an ended run can have.
    period: Option<(Nanos, Nanos)>,
}

fn status_of(state: &ClusterState, name: &RunName) -> RunStatus {
    let entry = state.pod(&name.uid).filter(|entry| !entry.is_deleted);
    let run = entry.and_then(|entry| entry.pod.runs().find(|run| run.id == name.id));
    let period = run.as_ref().and_then(|run| Some((run.started? - SECOND, run.exit?.0? + 2 * SECOND)));
    RunStatus {
        period,
        slot: run.as_ref().map(|run| run.slot),
        has_ended: run.is_none_or(|run| run.exit.is_some()),
    }
}

/// The reader of one run.
pub(super) struct RunReader {
    shared: Arc<ReaderContext>,
    name: Arc<RunName>,
    origin: Arc<SharedOrigin>,
    /// Lines before this time are not wanted.
    since: Option<Nanos>,
    /// Whether the run had ended before mcpp knew it, so that a log that is gone was never its to read.
    is_history: bool,
    partition: PartitionSender,
    state: watch::Receiver<ClusterState>,
    shutdown: Shutdown,
    idle: IdleTimer,
    clock: TimeReader,
    /// The position after `frames`, and that of the last batch.
    cursor: Cursor,
    sent: Cursor,
    /// The lines for the next batch, as frames of [`DockerStream`].
    frames: Vec<u8>,
    /// Until the first line: the time up to which the log is known to be empty, and that at which it first went unwatched.
    empty_until: Option<Nanos>,
    unwatched_from: Option<Nanos>,
    is_following: bool,
    /// Whether the node has refused a stream for lack of inotify instances.
    must_poll: bool,
    failures: u32,
    /// Whether the latest request has failed only after [`SLOW_RESPONSE`].
    has_failed_slowly: bool,
}

impl RunReader {
    /// Opens the partition, at its saved position if there is one.
    pub(super) fn open(
        shared: Arc<ReaderContext>,
        name: RunName,
        origin: Arc<SharedOrigin>,
        since: Option<Nanos>,
        has_ended_before: bool,
    ) -> RunReader {
        let saved = shared.sender.resume(&name.key());
        let position =
            saved.as_ref().and_then(|saved| RunPosition::decode(&name.key(), saved.position.get()));
        let (is_history, cursor) =
            (has_ended_before && position.is_none(), position.unwrap_or_default().cursor);
        let decoder: Arc<dyn DynDecoder> =
            Arc::new(DockerStream::new(shared.max_line_bytes, false, StreamPositions::default()));
        let start = PartitionStart {
            decoder: since.map_or(decoder.clone(), |since| SinceFilter::wrap(decoder, since)),
            seq: saved.as_ref().map_or(0, |saved| saved.seq),
            saved: saved.map(Box::new),
            start: json!(RunPosition { run: name.clone(), ..RunPosition::default() }),
        };
        let id = PartitionId {
            key: name.key(),
            name: name.shown(),
            path: None,
            identity: Identity::Container,
            origin: origin.clone(),
        };
        RunReader {
            partition: shared.sender.open(id, start),
            state: shared.cluster.subscribe(),
            shutdown: shared.shutdown.clone(),
            idle: IdleTimer::new(shared.mode.live, Instant::now().into_std()),
            name: Arc::new(name),
            shared,
            origin,
            since,
            is_history,
            clock: TimeReader::default(),
            cursor,
            sent: cursor,
            frames: Vec::new(),
            empty_until: None,
            unwatched_from: None,
            is_following: true,
            must_poll: false,
            failures: 0,
            has_failed_slowly: false,
        }
    }

    /// Expects every line from this time on, as opposed to those that the log happens to have.
    pub(super) fn expecting_from(self, time: Option<Nanos>) -> RunReader {
        RunReader { empty_until: time.map(|time| time.max(self.since.unwrap_or(0))), ..self }
    }

    /// Reads until the end.
    pub(super) async fn run(mut self) -> ReaderEnd {
        let end = self.read_all().await;
        self.set_failures(0, None);
        let Ok((end, is_done)) = end else { return ReaderEnd::Stopped };
        if is_done {
            self.partition.send_marker(unix_now(), self.position(true), FlushReason::ContainerExit);
        }
        self.partition.send_marker(unix_now(), self.position(is_done), FlushReason::EndOfInput);
        end
    }

    /// Also returns whether the run's log is over.
    async fn read_all(&mut self) -> Result<(ReaderEnd, bool), Stopped> {
        let (shared, mut backoff) = (self.shared.clone(), Backoff::default());
        // Whether a followed response has lasted until the run's end, so that a further request only confirms it.
        let mut has_seen_end = false;
        if !shared.mode.once && self.state.borrow().failure().is_some() {
            self.idle.reset(Instant::now().into_std());
        }
        let mut is_first = true;
        loop {
            let status = self.current_status().await?;
            let Some(slot) = status.slot else { return Ok((self.give_up(has_seen_end, None), true)) };
            let wants_stream = !shared.mode.once && !status.has_ended && !self.must_poll;
            let stream = wants_stream.then(|| shared.streams.try_acquire().ok()).flatten();
            let follows = stream.is_some();
            if wants_stream && std::mem::replace(&mut self.is_following, follows) && !follows {
                shared.polled.lock().unwrap_or_else(PoisonError::into_inner).push(self.name.shown());
            }
            let end = self.read_response(slot, follows, status.has_ended, has_seen_end).await?;
            drop(stream);
            // A merge in time order waits for each log's lines, or for its first idle marker.
            if std::mem::take(&mut is_first) && self.idle.due().is_none() {
                self.idle.reset(Instant::now().into_std());
            }
            match end {
                ResponseEnd::Abandoned => {}
                ResponseEnd::Clean if status.has_ended || shared.mode.once => {
                    return Ok((ReaderEnd::Done, status.has_ended));
                }
                ResponseEnd::Clean => {
                    self.set_failures(0, None);
                    backoff.reset();
                    let has_ended =
                        self.wait_for_exit(if follows { EXIT_DELAY } else { POLL_INTERVAL }).await?;
                    has_seen_end = has_ended && follows;
                    if !has_ended && !follows {
                        self.wait(async { shared.poll_turns.lock().await.tick().await }).await?;
                    }
                }
                ResponseEnd::Gone(error) if status.has_ended => {
                    return Ok((self.give_up(has_seen_end, Some(error)), true));
                }
                ResponseEnd::Failed(_) if has_seen_end => return Ok((ReaderEnd::Done, true)),
                ResponseEnd::Gone(error) | ResponseEnd::Failed(error) => {
                    if let Some(end) = self.retry(error, &mut backoff).await? {
                        return Ok((end, false));
                    }
                }
            }
        }
    }

    /// The run's status, once the cache is up to date. A single read cannot wait for that.
    async fn current_status(&mut self) -> Result<RunStatus, Stopped> {
        let (mut state, name, once) = (self.state.clone(), self.name.clone(), self.shared.mode.once);
        let mut current_from = self.shared.current_from.subscribe();
        let current = async move {
            drop(state.wait_for(|state| once || state.failure().is_none()).await);
            let time = *current_from.wait_for(|time| once || time.is_some()).await.ok()?;
            sleep_until(time.unwrap_or_else(Instant::now)).await;
            let state = state.wait_for(|state| once || state.failure().is_none()).await;
            state.map(|state| status_of(&state, &name)).ok()
        };
        self.wait(current).await?.ok_or(Stopped)
    }

    /// Waits up to `limit` for the cache to show that the run has ended, and returns whether it does.
    async fn wait_for_exit(&mut self, limit: Duration) -> Result<bool, Stopped> {
        let (mut state, name) = (self.state.clone(), self.name.clone());
        let exit = async move { state.wait_for(|state| status_of(state, &name).has_ended).await.is_ok() };
        Ok(self.wait(timeout(limit, exit)).await?.unwrap_or(false))
    }

    /// Counts a failure and waits. Returns the end if the reader gives up.
    async fn retry(
        &mut self,
        error: ClusterError,
        backoff: &mut Backoff,
    ) -> Result<Option<ReaderEnd>, Stopped> {
        let is_denied = matches!(error, ClusterError::Forbidden { .. } | ClusterError::Unauthorized { .. });
        let is_lasting = is_denied || self.has_failed_slowly && self.shared.mode.once;
        let failures = if is_lasting { MAX_FAILURES.max(self.failures + 1) } else { self.failures + 1 };
        let is_news = self.failures < MAX_FAILURES && failures >= MAX_FAILURES;
        // Every pod would report a missing permission in the same words.
        let is_repeated = is_news
            && is_denied
            && self
                .shared
                .denial
                .lock()
                .unwrap_or_else(PoisonError::into_inner)
                .replace(error.clone())
                .as_ref()
                == Some(&error);
        let why = format!("cannot read the log of {}: {error}", self.name.shown());
        if is_news && !is_repeated {
            tracing::warn!("{why}{}", if self.shared.mode.once { "" } else { "; trying again" });
        }
        self.set_failures(failures, Some(&why));
        if failures >= MAX_FAILURES && self.shared.mode.once {
            return Ok(Some(ReaderEnd::Unreadable(why)));
        }
        self.wait(sleep(backoff.next_delay())).await.map(|()| None)
    }

    /// Sets the number of failures in a row. The source is unhealthy while any reader has too many.
    fn set_failures(&mut self, failures: u32, why: Option<&str>) {
        let (was_failing, is_failing) =
            (std::mem::replace(&mut self.failures, failures) >= MAX_FAILURES, failures >= MAX_FAILURES);
        if is_failing && !was_failing {
            self.shared.failing.fetch_add(1, Ordering::Relaxed);
            self.shared.health.set_failure(why.map(str::to_owned));
        } else if was_failing && !is_failing && self.shared.failing.fetch_sub(1, Ordering::Relaxed) == 1 {
            self.shared.health.set_failure(None);
        }
    }

    /// Ends a run whose log is gone. `why` is the kubelet's answer.
    fn give_up(&mut self, has_seen_end: bool, why: Option<ClusterError>) -> ReaderEnd {
        if self.is_history {
            let why = why.map_or_else(|| "it was deleted".to_owned(), |error| error.to_string());
            tracing::info!(log = self.name.shown(), why, "the log of an earlier run is gone");
        } else if !has_seen_end {
            let part = self
                .cursor
                .latest
                .map_or("its lines".to_owned(), |time| format!("any lines after {}", to_rfc3339(time)));
            let text =
                format!("the log of run {} was deleted before {part} could be read", self.name.number + 1);
            self.shared.report_gap(GapCause::Removal, &self.name, &self.origin, &text);
        }
        ReaderEnd::Done
    }

    /// Awaits `work`, and meanwhile sends the idle markers that are due.
    async fn wait<T>(&mut self, work: impl Future<Output = T>) -> Result<T, Stopped> {
        tokio::pin!(work);
        loop {
            let due = self.idle.due().filter(|_| !self.shared.mode.once && self.frames.is_empty());
            tokio::select! {
                biased;
                _ = self.shutdown.wait_for(|stop| *stop) => return Err(Stopped),
                result = &mut work => return Ok(result),
                () = sleep_until(due.map_or_else(Instant::now, Instant::from_std)), if due.is_some() => {}
            }
            if let Some(reason) = self.idle.poll(Instant::now().into_std()) {
                self.partition
                    .send_marker(unix_now(), self.position(false), reason)
                    .then_some(())
                    .ok_or(Stopped)?;
            }
        }
    }

    fn position(&self, is_done: bool) -> Position {
        let (run, cursor) = (self.name.clone(), self.sent);
        Position::new(move || json!(RunPosition { run: RunName::clone(&run), cursor, is_done }))
    }

    async fn request(&mut self, query: LogQuery) -> Result<Result<ResponseBody, ClusterError>, Stopped> {
        let shared = self.shared.clone();
        let name = self.name.clone();
        let permit = self.wait(shared.requests.acquire()).await?;
        let mut response = pin!(shared.cluster.log([&name.namespace, &name.pod, &name.container], query));
        self.has_failed_slowly = false;
        if let Ok(result) = self.wait(timeout(SLOW_RESPONSE, &mut response)).await? {
            return Ok(result);
        }

        drop(permit);
        self.idle.reset(Instant::now().into_std());
        let lost_node =
            self.state.borrow().pod(&name.uid).and_then(|entry| entry.pod.lost_node()).map(str::to_owned);
        let result = match lost_node {
            Some(node) => Err(ClusterError::NodeLost(node)),
            None => self.wait(response).await?,
        };
        self.has_failed_slowly = result.is_err();
        Ok(result)
    }

    /// Makes one request, and sends its new lines. With `is_confirming`, a rotation at the very end has lost nothing.
    async fn read_response(
        &mut self,
        slot: RunSlot,
        follows: bool,
        has_ended: bool,
        is_confirming: bool,
    ) -> Result<ResponseEnd, Stopped> {
        // A line from before `start: now` proves that no later one was rotated away. The decoder drops it.
        let needs_older_line = self.shared.mode.from_now && self.empty_until.is_some();
        let since = self.cursor.since().or(self.since.filter(|_| !needs_older_line));
        let query = LogQuery { is_previous: slot == RunSlot::Previous, follows, since, only_last: false };
        let response = self.request(query).await?;
        self.wait(sleep(STATUS_DELAY)).await?;
        // A stream that is open keeps its file, even when the pod is deleted.
        let RunStatus { slot: current, period, .. } = status_of(&self.state.borrow(), &self.name);
        let has_moved = current.map_or_else(|| self.has_successor(), |current| current != slot);
        let mut body = match response {
            _ if has_moved => return Ok(ResponseEnd::Abandoned),
            Ok(body) => body,
            Err(error @ ClusterError::Rejected { status: 400 | 404, .. }) => {
                return Ok(ResponseEnd::Gone(error));
            }
            Err(error) => return Ok(ResponseEnd::Failed(error)),
        };
        if follows {
            self.idle.reset(Instant::now().into_std());
        }
        let limit = MAX_UNWATCHED
            + if self.is_following { 0 } else { self.shared.poll_delay.load(Ordering::Relaxed) };
        let unwatched = self
            .empty_until
            .replace(unix_now())
            .filter(|from| self.cursor.latest.is_none() && unix_now() - from > limit);
        self.unwatched_from = self.unwatched_from.or(unwatched);
        let mut lines = ResponseLines {
            scan: self.cursor.scan(follows),
            partial: Vec::new(),
            error: None,
            period,
            is_other_run: false,
        };
        // If the times keep disagreeing, the node's clock has been set.
        lines.period.take_if(|_| self.failures + 1 >= MAX_FAILURES);
        let end = self.read_body(&mut body, &mut lines, query).await?;
        drop(body);
        if lines.is_other_run {
            return Ok(ResponseEnd::Failed(ClusterError::Kubelet("the log of another run".to_owned())));
        }
        if matches!(end, ResponseEnd::Clean) && !lines.partial.is_empty() {
            let last = std::mem::take(&mut lines.partial);
            // A running container may complete its line. An error has no time.
            if has_ended || self.shared.mode.once || time_of(&mut self.clock, &last).is_none() {
                self.add_line(&mut lines, &last, unix_now())?;
            }
        }
        self.send().await?;
        if follows && !matches!(end, ResponseEnd::Abandoned) {
            self.empty_until = Some(unix_now());
        }
        Ok(match (end, lines.error) {
            (ResponseEnd::Clean, Some(error)) if error.contains("fsnotify") => {
                tracing::warn!(
                    log = self.name.shown(),
                    "the node cannot follow another log ({error}); reading it every few seconds"
                );
                self.must_poll = true;
                ResponseEnd::Abandoned
            }
            (ResponseEnd::Clean, Some(error)) => ResponseEnd::Gone(ClusterError::Kubelet(error)),
            (ResponseEnd::Clean, None) => {
                if !follows && !is_confirming && self.cursor.finish(&lines.scan) {
                    self.report_rotation(GapCause::Rotation, self.cursor.latest, None)?;
                } else if has_ended && self.cursor.latest.is_none() && unwatched.is_some() {
                    self.report_rotation(GapCause::SuspectedRotation, unwatched, None)?;
                }
                ResponseEnd::Clean
            }
            (end, _) => end,
        })
    }

    /// Whether a request for this run's container would reach a later run, or a later pod of the same name.
    fn has_successor(&self) -> bool {
        let state = self.state.borrow();
        let RunName { namespace, pod, .. } = &*self.name;
        state
            .pods()
            .any(|entry| !entry.is_deleted && entry.pod.name() == pod && entry.pod.namespace() == namespace)
    }

    async fn read_body(
        &mut self,
        body: &mut ResponseBody,
        lines: &mut ResponseLines,
        query: LogQuery,
    ) -> Result<ResponseEnd, Stopped> {
        let mut send_at = None;
        loop {
            let limit = send_at.unwrap_or_else(|| Instant::now() + QUIET_TIME);
            let piece = match self.wait(tokio::time::timeout_at(limit, body.next())).await? {
                Ok(Ok(Some(piece))) => piece,
                Ok(Ok(None)) => return Ok(ResponseEnd::Clean),
                Ok(Err(error)) => return Ok(ResponseEnd::Failed(error)),
                Err(_) if send_at.take().is_some() => {
                    self.send().await?;
                    continue;
                }
                Err(_) if query.follows && self.is_up_to_date(query).await? => continue,
                Err(_) if query.follows => return Ok(ResponseEnd::Abandoned),
                Err(_) => {
                    let (server, why) =
                        (self.shared.cluster.name().to_owned(), "the response has stalled".to_owned());
                    return Ok(ResponseEnd::Failed(ClusterError::Unreachable { server, why }));
                }
            };
            let now = unix_now();
            for part in piece.split_inclusive(|byte| *byte == b'\n') {
                let room = (self.shared.max_line_bytes + TIME_BYTES).saturating_sub(lines.partial.len());
                let text = part.strip_suffix(b"\n");
                lines
                    .partial
                    .extend_from_slice(&text.unwrap_or(part)[..room.min(text.unwrap_or(part).len())]);
                if text.is_some() {
                    let mut line = std::mem::take(&mut lines.partial);
                    if !self.add_line(lines, &line, now)? {
                        return Ok(ResponseEnd::Abandoned);
                    }
                    line.clear();
                    lines.partial = line;
                }
            }
            if self.frames.len() >= self.partition.batch_size()
                || send_at.is_some_and(|due| due <= Instant::now())
            {
                self.send().await?;
            }
            send_at = (!self.frames.is_empty()).then(|| send_at.unwrap_or_else(|| Instant::now() + LINGER));
        }
    }

    /// Whether the log has no line after those of a quiet response. Load balancers drop idle connections silently.
    async fn is_up_to_date(&mut self, query: LogQuery) -> Result<bool, Stopped> {
        let Ok(mut body) =
            self.request(LogQuery { follows: false, since: self.since, only_last: true, ..query }).await?
        else {
            return Ok(false);
        };
        let (mut last, limit) = (Vec::new(), self.shared.max_line_bytes);
        let read = async {
            while let Some(piece) = body.next().await.ok()?.filter(|_| last.len() < limit) {
                last.extend_from_slice(&piece);
            }
            Some(())
        };
        let is_read = self.wait(timeout(QUIET_TIME, read)).await?.is_ok_and(|read| read.is_some());
        let line = last.split(|byte| *byte == b'\n').next().unwrap_or_default();
        // A file is empty after a rotation.
        let is_known =
            time_of(&mut self.clock, line).map_or(line.is_empty(), |time| self.cursor.ends_with(time, line));
        Ok(is_read && is_known)
    }

    /// Adds a line to the next batch, if it is new. Returns `false` if the response must be abandoned.
    fn add_line(&mut self, lines: &mut ResponseLines, line: &[u8], now: Nanos) -> Result<bool, Stopped> {
        let Some(time) = time_of(&mut self.clock, line) else {
            // Before further lines, it is the rest of a long line whose start is older than the request's.
            lines.error = Some(String::from_utf8_lossy(&line[..line.len().min(500)]).into_owned());
            return Ok(true);
        };
        lines.error = None;
        if lines.period.take().is_some_and(|(start, end)| !(start..=end).contains(&time)) {
            lines.is_other_run = true;
            return Ok(false);
        }
        let after = self.cursor.latest;
        match self.cursor.judge(&mut lines.scan, time, line, now) {
            Verdict::Skip => return Ok(true),
            Verdict::Abandon => return Ok(false),
            Verdict::DeliverAfterGap => self.report_rotation(GapCause::Rotation, after, Some(time))?,
            Verdict::Deliver => {}
        }
        if let Some(from) = self.unwatched_from.take().filter(|from| time - from > FIRST_LINE_DELAY) {
            self.report_rotation(GapCause::SuspectedRotation, Some(from), Some(time))?;
        }
        let mut header = [0; HEADER_LEN];
        header[4..].copy_from_slice(&(line.len() as u32 + 1).to_be_bytes());
        self.frames.extend_from_slice(&header);
        self.frames.extend_from_slice(line);
        self.frames.push(b'\n');
        Ok(true)
    }

    fn report_rotation(
        &mut self,
        cause: GapCause,
        after: Option<Nanos>,
        before: Option<Nanos>,
    ) -> Result<(), Stopped> {
        let [after, before] = [("after", after.max(self.since)), ("and before", before)]
            .map(|(word, time)| time.map(|time| format!(" {word} {}", to_rfc3339(time))).unwrap_or_default());
        let text = format!("any lines{after}{before} were rotated away before they could be read");
        self.shared.report_gap(cause, &self.name, &self.origin, &text);
        self.partition
            .send_marker(unix_now(), self.position(false), FlushReason::EndOfText)
            .then_some(())
            .ok_or(Stopped)
    }

    /// Sends the collected lines, once the pipeline has room for them.
    async fn send(&mut self) -> Result<(), Stopped> {
        if self.frames.is_empty() {
            return Ok(());
        }
        self.set_failures(0, None);
        let mut permit = tokio::select! {
            permit = self.partition.acquire(self.frames.len()) => permit,
            _ = self.shutdown.wait_for(|stop| *stop) => return Err(Stopped),
        };
        permit.buffer.clear();
        permit.buffer.extend_from_slice(&std::mem::take(&mut self.frames));
        self.sent = self.cursor;
        self.shared.sender.progress().follow.record_read(&self.name.deployment);
        self.idle.reset(Instant::now().into_std());
        let (seed, position) = (container_seed(&self.name.id), self.position(false));
        self.partition.send(permit, seed, 0, unix_now(), position, None).then_some(()).ok_or(Stopped)
    }
}

/// The lines of one response, as far as they have arrived.
struct ResponseLines {
    scan: ResponseScan,
    /// The start of the next line.
    partial: Vec<u8>,
    /// The last line, if it has no time.
    error: Option<String>,
    /// The period in which the first line must be, until that has arrived.
    period: Option<(Nanos, Nanos)>,
    is_other_run: bool,
}
